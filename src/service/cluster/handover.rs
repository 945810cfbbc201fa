//! Keeps a stopping node running until the cluster and its clients can do without it.
//!
//! The node only announces that it is stopping. The leader then moves its vote (see `next_change`),
//! so two nodes that stop together never choose the same standby.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use llm_config_replica::Role;
use llm_config_replica::fitness::Verdict;

use crate::Service;

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Service {
    /// Waits for at most five seconds until a standby has taken this node's vote. Doesn't wait if
    /// the node has no vote, or if no standby could take it.
    pub async fn hand_over_vote(&self) {
        if tokio::time::timeout(HANDOVER_TIMEOUT, self.wait_for_swap()).await.is_err() {
            tracing::warn!("no standby took this node's vote within {HANDOVER_TIMEOUT:?}");
        }
    }

    /// Waits until watching clients have had time to fetch the member list after its latest change.
    /// This node may be the last one that they know.
    pub async fn wait_for_discovery(&self) {
        self.inner.shared.hub.wait_for_discovery().await;
    }

    async fn wait_for_swap(&self) {
        let replica = self.replica();
        let is_voter = || replica.status().role != Role::Learner;
        // A node with a hung disk would never see the swap.
        if !is_voter() || replica.hung_disk().is_some() || !self.has_standby().await {
            return;
        }
        tracing::info!("handing this node's vote to a standby");
        // Otherwise, both this leader and the next one would start the swap.
        replica.hand_over().await;
        replica.announce_stop();
        loop {
            // The standby may be stopping too, or may have taken another node's vote.
            let expects_swap = is_voter() && self.has_standby().await;
            // Joint consensus can need this node until the final membership is committed.
            if !expects_swap && replica.is_membership_settled() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether a standby is fit to vote, or may become fit in time.
    async fn has_standby(&self) -> bool {
        let replica = self.replica();
        let intended = replica.intended_membership();
        let mut standbys = replica.status().members;
        standbys.retain(|member| member.role == Role::Learner && intended.is_standby(member.id));
        let ping = |member| async move { (replica.ping(&member).await, member) };
        let mut pings: FuturesUnordered<_> = standbys.into_iter().map(ping).collect();
        while let Some((reply, member)) = pings.next().await {
            // Every node is unproven for a moment during a leader change. The master keys aren't
            // compared, because this node's key may be the wrong one.
            if reply.is_some()
                && matches!(self.member_verdict(member.id), Verdict::Fit | Verdict::Unproven)
            {
                return true;
            }
        }
        false
    }
}
