//! The `promote` command, which makes one environment serve the values of another.

use llm_config_client::v1::plan_request::{self, Intent};

use crate::args::Promote;
use crate::commands::plans::{self, Conflicts};
use crate::session::Session;

pub(crate) async fn run(session: &Session, args: Promote) -> anyhow::Result<()> {
    let intent = Intent::Promote(plan_request::Promote {
        namespace: args.namespace,
        from: args.from.to_string(),
        to: args.to.to_string(),
        keys: args.keys.into_iter().map(String::from).collect(),
        prefix: args.prefix.unwrap_or_default(),
        prune: args.prune,
    });
    // A proposal needs no confirmation, since approvers review what it overwrites.
    let is_confirmed = args.yes || args.apply.delivery.propose.why.is_some();
    let conflicts = if is_confirmed { Conflicts::Accept } else { Conflicts::Prompt };
    plans::run(session, intent, conflicts, args.apply).await
}
