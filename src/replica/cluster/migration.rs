//! Activates the base format in a new cluster, a restored backup, or data from an older release.
//!
//! The format changes through the log, so that every node switches rules at the same index. A node
//! that migrated its state at startup would replay its log with the wrong rules, and could lose an
//! acknowledged write. Until the format is active, the node replicates and serves reads, but
//! [`propose`] rejects every other command.

use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{Applied, BASE_FORMAT, Command, Operation, Origin};

use crate::cluster::sweep::ACTOR;
use crate::cluster::upgrade::Replies;
use crate::node::Node;
use crate::requests::{propose, read};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes the base format if it is due. The caller retries after the next round of pings.
pub(crate) async fn activate(node: &Arc<Node>, replies: &Replies<'_>) {
    // An existing cluster's leader may run 0.6, which never proposes the format by itself.
    let is_new = || node.local.state.cluster_id().is_none();
    let is_responsible = node.leads() || !is_new();
    if !node.is_migrating() || !is_responsible || has_older_member(replies) {
        return;
    }
    // The format may already be active in the entries that this node has yet to apply.
    let deadline = Instant::now() + TIMEOUT;
    if read::apply_committed(node, deadline).await.is_err() || !node.is_migrating() {
        return;
    }
    let mut command = Command::new(ACTOR, Operation::Upgrade(BASE_FORMAT));
    if !is_new() {
        // A migration can't be undone, and only commands with an origin are audited.
        command = command.from_origin(Origin { node: node.local.node_id(), ..Origin::default() });
    }
    if let Ok(Applied { result: Ok(_), .. }) =
        propose::propose(node, &command.into(), deadline).await
    {
        tracing::info!(format = BASE_FORMAT, "upgraded cluster command format");
    }
}

/// Returns whether a running member would exit on the base format. A member that doesn't respond
/// must not block writes, and can be upgraded before it returns.
fn has_older_member(replies: &Replies<'_>) -> bool {
    replies.values().flatten().any(|reply| reply.command_format < BASE_FORMAT.into())
}

#[cfg(test)]
mod tests {
    use llm_config_proto::internal::IdentifyReply;

    use super::*;

    #[test]
    fn only_a_responding_older_member_blocks_activation() {
        let reply =
            |format: u8| IdentifyReply { command_format: format.into(), ..Default::default() };
        let (current, older) = (reply(BASE_FORMAT), reply(BASE_FORMAT - 1));
        assert!(!has_older_member(&[(2, Some(&current)), (3, None)].into()));
        assert!(has_older_member(&[(2, Some(&current)), (3, Some(&older))].into()));
    }
}
