//! Checks whether a membership change preserves quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{ReadPolicy, ServerState};

use super::MemberError;
use crate::cluster::leader_transfer::LAG_MAX;
use crate::fitness::{self, Verdict};
use crate::node::Node;
use crate::types::LogId;

const POLL: Duration = Duration::from_millis(10);

/// A point-in-time view of the membership and of member liveness.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub(super) own: u64,
    pub(super) leads: bool,
    pub(super) log_id: Option<LogId>,
    /// Whether the membership is committed, which is required before proposing another change.
    pub(super) committed: bool,
    /// Whether the cluster is in joint consensus.
    pub(super) joint: bool,
    /// The voter set that results from the current change.
    pub(super) voters: BTreeSet<u64>,
    /// The voters being demoted by the current change.
    leaving: BTreeSet<u64>,
    /// Raft addresses of all voters and learners.
    pub(super) nodes: BTreeMap<u64, String>,
    live: BTreeSet<u64>,
    /// Set by [`Self::confirm_live`].
    verdicts: BTreeMap<u64, Verdict>,
    matched: BTreeMap<u64, u64>,
    last_log_index: u64,
}

impl View {
    pub(super) fn of(node: &Node) -> Self {
        Self::within(node, node.local.tuning.election_timeout_max * 2, Duration::MAX)
    }

    /// Builds a view in which a node is live if it acknowledged a heartbeat sent within the last
    /// `age`. A node that has acknowledged none in this term must have responded to a ping within
    /// the last `ping_age`.
    fn within(node: &Node, age: Duration, ping_age: Duration) -> Self {
        let metrics = node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let configs = membership.membership().get_joint_config();
        let voters = configs.last().cloned().unwrap_or_default();
        let own = node.local.node_id();
        let last_contact = |id| node.local.followers.accepted(id, metrics.current_term);
        let is_recent = |id: u64| match last_contact(id) {
            Some(at) => at.elapsed() <= age,
            None => node.local.contacts.age(id).is_some_and(|since| since <= ping_age),
        };
        let live = |id: u64| id == own || node.local.reachable(id) && is_recent(id);
        let nodes: BTreeMap<u64, String> =
            membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
        let replication = metrics.replication.iter().flatten();
        Self {
            own,
            leads: metrics.state == ServerState::Leader,
            log_id: *membership.log_id(),
            committed: *membership.log_id()
                <= metrics.cluster_committed.max(metrics.local_committed),
            joint: configs.len() > 1,
            leaving: configs.iter().flatten().filter(|id| !voters.contains(id)).copied().collect(),
            live: nodes.keys().copied().filter(|id| live(*id)).collect(),
            verdicts: BTreeMap::new(),
            matched: replication.filter_map(|(id, at)| Some((*id, at.as_ref()?.index))).collect(),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            voters,
            nodes,
        }
    }

    /// Waits for a fresh response from every member that appears to be live, in case one has just
    /// failed. A verdict takes seconds to notice that, and a wrong change can't be undone.
    pub(super) async fn confirm_live(&mut self, node: &Node, deadline: Instant) {
        self.verdicts = fitness::verdicts(node);
        let started_at = Instant::now();
        let wait_until = deadline.min(started_at + node.local.tuning.election_timeout_max);
        // ReadIndex sends heartbeats to all members immediately instead of at the next interval.
        // The loop below checks the responses.
        let heartbeats = node.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        drop(tokio::time::timeout_at(wait_until.into(), heartbeats).await);
        loop {
            let waited = started_at.elapsed();
            self.live = Self::within(node, waited, waited).live;
            if self.live == Self::of(node).live || Instant::now() >= wait_until {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits briefly for the match index of a live member. A new leader knows no member's progress
    /// until that member acknowledges the first entry of the term.
    pub(super) async fn await_progress(&mut self, node: &Node, id: u64, deadline: Instant) {
        let wait_until = deadline.min(Instant::now() + node.local.tuning.election_timeout_max);
        while id != self.own && !self.matched.contains_key(&id) && Instant::now() < wait_until {
            tokio::time::sleep(POLL).await;
            let current = Self::of(node);
            if !current.is_live(id) {
                return;
            }
            (self.matched, self.last_log_index) = (current.matched, current.last_log_index);
        }
    }

    /// Returns whether `id` is a voter in either the old or the new configuration.
    pub(super) fn votes(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.leaving.contains(&id)
    }

    pub(super) fn is_live(&self, id: u64) -> bool {
        self.live.contains(&id)
    }

    /// Checks that a learner is live and caught up, so that promoting it won't delay commits.
    pub(super) fn check_caught_up(&self, id: u64) -> Result<(), MemberError> {
        if !self.is_live(id) {
            return Err(MemberError::Conflict(format!(
                "node {id} is not responding; start it, wait until `llm-config cluster list` shows \
                it as reachable, then try again"
            )));
        }
        let Some(&match_index) = self.matched.get(&id) else {
            return Err(MemberError::Conflict(format!(
                "node {id} has not caught up: it is still receiving its initial data; wait until it \
                is ready, then try again"
            )));
        };
        if match_index + LAG_MAX < self.last_log_index {
            return Err(MemberError::Conflict(format!(
                "node {id} has not caught up: it has {match_index} of {} log entries; wait for it to \
                catch up, then try again",
                self.last_log_index
            )));
        }
        Ok(())
    }

    /// Checks that a majority of `voters` are live and keep up. Otherwise, the cluster would stop
    /// accepting writes.
    pub(super) fn check_quorum(
        &self,
        voters: &BTreeSet<u64>,
        force: bool,
    ) -> Result<(), MemberError> {
        if voters.is_empty() {
            return Err(MemberError::Conflict(
                "cannot remove or demote the last voter; promote another node first".into(),
            ));
        }
        let live = voters.iter().filter(|id| self.is_live(**id)).count();
        let quorum = voters.len() / 2 + 1;
        let live_with = |verdicts: &[Verdict]| -> Vec<u64> {
            let matches = |id: &u64| self.verdicts.get(id).is_some_and(|it| verdicts.contains(it));
            voters.iter().copied().filter(|id| self.is_live(*id) && matches(id)).collect()
        };
        let full = live_with(&[Verdict::Paused]);
        let stuck = live_with(&[Verdict::Corrupt, Verdict::Stuck]);
        if live - full.len() - stuck.len() >= quorum || force {
            return Ok(());
        }
        if live - full.len() >= quorum {
            return Err(MemberError::QuorumAtRisk(format!(
                "this change would block writes, because nodes {stuck:?} are missing committed \
                writes; see `llm-config status`, and fix or replace those nodes first"
            )));
        }
        if live >= quorum {
            return Err(MemberError::QuorumAtRisk(format!(
                "this change would block writes, because nodes {full:?} are out of space; \
                free up space or replace those nodes first"
            )));
        }
        let dead: Vec<String> =
            voters.iter().filter(|id| !self.is_live(**id)).map(u64::to_string).collect();
        Err(MemberError::QuorumAtRisk(format!(
            "this change would lose quorum: {quorum} of {} voters must be up, but only {live} would \
            be (unreachable: {}); bring the unreachable nodes back first, or remove or replace \
            them if they are lost",
            voters.len(),
            dead.join(", ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(voters: &[u64], live: &[u64]) -> View {
        View {
            own: 1,
            leads: true,
            log_id: None,
            committed: true,
            joint: false,
            voters: voters.iter().copied().collect(),
            leaving: BTreeSet::new(),
            nodes: voters.iter().map(|id| (*id, format!("h:{id}"))).collect(),
            live: live.iter().copied().collect(),
            verdicts: BTreeMap::new(),
            matched: BTreeMap::from([(4, 5_000)]),
            last_log_index: 6_000,
        }
    }

    fn check(voters: &[u64], live: &[u64], force: bool) -> Result<(), MemberError> {
        view(voters, live).check_quorum(&voters.iter().copied().collect(), force)
    }

    #[test]
    fn requires_live_majority_of_new_voters() {
        check(&[1, 2, 3], &[1, 2], false).unwrap();
        check(&[1, 2, 3, 4], &[1, 2, 3], false).unwrap();
        check(&[1], &[1], false).unwrap();
        for (voters, live) in
            [(&[1, 2][..], &[1][..]), (&[1, 2, 3, 4], &[1, 2]), (&[1, 2, 3], &[3])]
        {
            let error = check(voters, live, false).unwrap_err();
            assert!(matches!(error, MemberError::QuorumAtRisk(_)), "{error}");
            check(voters, live, true).unwrap();
        }
        let none = check(&[], &[1], true).unwrap_err();
        assert!(matches!(none, MemberError::Conflict(_)), "{none}");
    }

    #[test]
    fn promotion_requires_live_caught_up_learner() {
        let mut view = view(&[1, 2, 3], &[1, 2, 3, 4]);
        view.check_caught_up(4).unwrap();
        view.last_log_index = 6_001;
        assert!(view.check_caught_up(4).unwrap_err().to_string().contains("5000 of 6001"));
        view.last_log_index = 500;
        assert!(view.check_caught_up(3).unwrap_err().to_string().contains("its initial data"));
        view.live.remove(&4);
        assert!(view.check_caught_up(4).unwrap_err().to_string().contains("is not responding"));
        assert!(view.check_caught_up(9).is_err());
    }
}
