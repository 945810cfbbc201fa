//! The `revert` command, which undoes a revision or returns an environment to an earlier point.

use llm_config_client::v1::plan_request::{self, Intent};

use crate::args::Revert;
use crate::commands::plans::{self, Conflicts};
use crate::session::Session;

pub(crate) async fn run(session: &Session, args: Revert) -> anyhow::Result<()> {
    let intent = match args.revision {
        Some(revision) => Intent::Revert(plan_request::Revert { revision }),
        None => Intent::RevertTo(plan_request::RevertTo {
            namespace: args.namespace.unwrap_or_default(),
            environment: session.global.environment(),
            point: args.to,
        }),
    };
    let conflicts = if args.force { Conflicts::Accept } else { Conflicts::Reject };
    plans::run(session, intent, conflicts, args.apply).await
}
