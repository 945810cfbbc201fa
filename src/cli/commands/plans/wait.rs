//! Chooses what `--wait` waits for after a promotion or a revert.

use std::collections::BTreeMap;

use llm_config_client::v1::plan_request::Intent;
use llm_config_client::{Client, v1};

use crate::args::Wait;
use crate::commands::clients::{self, Written};
use crate::session::Session;

/// Waits for the clients of every namespace and environment that the plan applies to.
pub(super) async fn for_plan(
    session: &Session,
    plan: v1::Plan,
    intent: Intent,
    revision: u64,
    wait: &Wait,
) -> anyhow::Result<()> {
    if wait.limit.is_none() {
        return Ok(());
    }
    // A command that is retried after a failed wait writes nothing, but must still wait.
    let scopes = if plan.writes.is_empty() {
        targets(&session.client, intent, plan.revision).await?
    } else {
        written(plan, revision).collect()
    };
    for scope in scopes {
        clients::wait(session, scope, wait.clone()).await?;
    }
    Ok(())
}

/// Returns where `intent` would write if the values weren't already up to date.
async fn targets(client: &Client, intent: Intent, revision: u64) -> anyhow::Result<Vec<Written>> {
    let target =
        |namespace, environment| Written { namespace, environment, revision, keys: Vec::new() };
    Ok(match intent {
        Intent::Promote(promote) => vec![target(promote.namespace, promote.to)],
        Intent::RevertTo(revert) => vec![target(revert.namespace, revert.environment)],
        Intent::Revert(revert) => {
            let reverted = super::get(client, Intent::Revision(revert.revision)).await?;
            written(reverted, revision)
                .filter(|scope| revert.namespace.is_empty() || scope.namespace == revert.namespace)
                .map(|scope| target(scope.namespace, scope.environment))
                .collect()
        }
        _ => Vec::new(),
    })
}

/// Groups the writes by namespace and environment.
fn written(plan: v1::Plan, revision: u64) -> impl Iterator<Item = Written> {
    let mut scopes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in plan.writes.into_iter().filter_map(|write| write.after) {
        let keys = scopes.entry((entry.namespace, entry.environment)).or_default();
        keys.push((entry.key, !entry.deleted));
    }
    let scopes = scopes.into_iter();
    scopes.map(move |((namespace, environment), keys)| Written {
        namespace,
        environment,
        revision,
        keys,
    })
}
