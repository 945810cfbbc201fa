//! The `promote` command, which makes one environment serve the values of another.

use llm_config_client::v1::plan_request::{self, Intent};

use crate::args::Promote;
use crate::commands::plans::{self, Conflicts};
use crate::session::{Session, hints};

pub(crate) async fn run(session: &Session, args: Promote) -> anyhow::Result<()> {
    let intent = Intent::Promote(plan_request::Promote {
        namespace: args.namespace.clone(),
        from: args.from.to_string(),
        to: args.to.to_string(),
        keys: args.keys.into_iter().map(String::from).collect(),
        prefix: args.prefix.clone().unwrap_or_default(),
        prune: args.prune,
        exclude: args.exclude,
        accept_routine: args.accept_routine,
    });
    let plan = plans::get(&session.client, intent.clone()).await?;
    if plan.writes.is_empty() && plan.notices.is_empty() && plan.unchanged == 0 {
        let prefix =
            args.prefix.map(|prefix| format!(" with the prefix {prefix:?}")).unwrap_or_default();
        say!("warning: found no keys to promote{prefix} in {}", args.namespace);
        hints::explain_no_match(session, &args.namespace).await;
    }
    // Approvers see a proposal's conflicts, so its author only confirms them after asking to.
    let is_left_to_approvers = args.apply.delivery.propose.why.is_some() && !args.accept_routine;
    let conflicts =
        if args.yes || is_left_to_approvers { Conflicts::Accept } else { Conflicts::Prompt };
    plans::run(session, plan, intent, conflicts, args.apply).await
}
