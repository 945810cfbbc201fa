//! The `revert` command, which undoes a revision or returns an environment to an earlier point.

use llm_config_client::v1;
use llm_config_client::v1::plan_request::{self, Intent};

use crate::args::{Revert, full_name};
use crate::commands::plans::{self, Conflicts};
use crate::error::{Usage, rejection};
use crate::session::{Session, hints};

pub(crate) async fn run(session: &Session, args: Revert) -> anyhow::Result<()> {
    let namespace = args.namespace.clone().unwrap_or_default();
    let exclude = args.exclude;
    let keys = args.keys.into_iter().map(String::from).collect();
    let mut intent = match args.revision {
        Some(revision) => {
            Intent::Revert(plan_request::Revert { revision, namespace, keys, exclude })
        }
        None => Intent::RevertTo(plan_request::RevertTo {
            namespace,
            environment: session.global.environment(),
            point: args.to,
            keys,
            exclude,
            restore_rotated: false,
        }),
    };
    let result = plans::get(&session.client, intent.clone()).await;
    let matches_nothing = match &result {
        Ok(plan) => plan.writes.is_empty(),
        Err(error) => rejection(error).is_some_and(|rejection| rejection.code == "NOT_FOUND"),
    };
    if matches_nothing && let Some(namespace) = &args.namespace {
        if args.to.is_some() {
            hints::mention_base(session, "revert");
        }
        hints::explain_no_match(session, namespace).await;
    }
    let mut plan = result?;
    if let Some(revision) = args.revision
        && let Some(environment) = &session.global.env
    {
        check_environment(&plan, revision, &full_name(environment))?;
    }
    // A 0.6 node rejects a request with `restore_rotated`, so set it only if it changes the plan.
    let skips_secrets =
        plans::notices(&plan, "skipped").iter().any(|notice| notice.topic == "withdrawn");
    if args.force
        && skips_secrets
        && let Intent::RevertTo(revert) = &mut intent
    {
        revert.restore_rotated = true;
        plan = plans::get(&session.client, intent.clone()).await?;
    }
    let conflicts = if args.force { Conflicts::Accept } else { Conflicts::Reject };
    plans::run(session, plan, intent, conflicts, args.apply).await
}

/// Rejects a plan that writes outside the environment in `--env`. A revision is undone in every
/// environment that it wrote to, so the option can't select a part of it.
fn check_environment(plan: &v1::Plan, revision: u64, environment: &str) -> Result<(), Usage> {
    let mut written = plan.writes.iter().filter_map(|write| write.after.as_ref());
    if let Some(outside) = written.find(|entry| entry.environment != environment) {
        return Err(Usage(format!(
            "--env is {environment}, but reverting revision {revision} writes to {}; nothing was \
             written. Check the revision, or remove --env",
            outside.environment
        )));
    }
    Ok(())
}
