//! Counts elections, wakes the requests that wait for a leader change, and logs its term and reason.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::node::{Counters, Node};

/// If the leader outlasts a reason by this long, that election or transfer has failed.
const REASON_LIFETIME: Duration = Duration::from_secs(15);

/// Records why this node expects another leader. The next leader change logs the latest reason.
pub(crate) fn expect(node: &Node, reason: String) {
    *node.local.leader_change_reason.lock() = Some((reason, Instant::now()));
}

/// Keeps the reason from expiring while the leader is silent, because an outage can last any time.
pub(crate) fn extend(node: &Node) {
    if let Some((_, at)) = &mut *node.local.leader_change_reason.lock()
        && !node.leads()
    {
        *at = Instant::now();
    }
}

/// Follows the Raft core's view of the leader until the core exits.
pub(crate) async fn watch(node: &Node) {
    let mut server = node.raft.server_metrics();
    let mut known_leader = None;
    // The last leader and its term, which are kept while there is no leader.
    let mut previous: Option<(u64, u64)> = None;
    // The term of the last election counted. The leader state counts too, in case the candidate
    // state was too brief to observe.
    let mut last_term = 0;
    let mut published = None;
    loop {
        let leadership = {
            let server = server.borrow_watched();
            // The membership matters because it contains the leader's address.
            let membership = *server.membership_config.log_id();
            (server.current_leader, server.state, server.vote.leader_id.term, membership)
        };
        if published.replace(leadership) != Some(leadership) {
            // The writes that were held under another leadership may never be appended.
            node.local.expected_index.store(0, Ordering::Relaxed);
            node.leader_changed.send_replace(());
        }
        let (current_leader, state, term, _) = leadership;
        if matches!(state, ServerState::Candidate | ServerState::Leader) && term > last_term {
            last_term = term;
            Counters::add(&node.counters.elections);
        }
        if current_leader.is_some() && current_leader != known_leader {
            Counters::add(&node.counters.leader_changes);
        }
        known_leader = current_leader;
        if let Some(leader) = current_leader
            && previous != Some((leader, term))
        {
            let expected = node.local.leader_change_reason.lock().take();
            let expected = expected.filter(|(_, at)| at.elapsed() < REASON_LIFETIME);
            let reason = match (expected, previous.replace((leader, term))) {
                (Some((reason, _)), _) => reason,
                (None, None) => "first leader since this node started".to_owned(),
                (None, Some((old, _))) if leader == node.local.node_id() => {
                    format!("node {old} lost contact with a quorum")
                }
                (None, Some(_)) => {
                    format!("node {leader} started an election; its log has the reason")
                }
            };
            tracing::info!(leader, term, reason, "leader changed");
        }
        if server.changed().await.is_err() {
            return;
        }
    }
}
