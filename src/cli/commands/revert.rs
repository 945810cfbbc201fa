//! The `revert` command, which undoes a revision or returns an environment to an earlier point.

use llm_config_client::v1::plan_request::{self, Intent};

use crate::args::Revert;
use crate::commands::plans::{self, Conflicts};
use crate::session::Session;

pub(crate) async fn run(session: &Session, args: Revert) -> anyhow::Result<()> {
    let (namespace, exclude) = (args.namespace.unwrap_or_default(), args.exclude);
    let keys = args.keys.into_iter().map(String::from).collect();
    let intent = match args.revision {
        Some(revision) => {
            Intent::Revert(plan_request::Revert { revision, namespace, keys, exclude })
        }
        None => Intent::RevertTo(plan_request::RevertTo {
            namespace,
            environment: session.global.environment(),
            point: args.to,
            keys,
            exclude,
        }),
    };
    let conflicts = if args.force { Conflicts::Accept } else { Conflicts::Reject };
    plans::run(session, intent, conflicts, args.apply).await
}
