//! Executes membership changes on the leader. Every step is safe to repeat after a crash.
//!
//! A new node is registered in the state machine before it receives any data, so that no other data
//! directory can claim its ID. A node is marked as removed in the state machine before it leaves
//! the Raft membership, so that its ID is never reused.

mod swap;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{AddNode, Command, Node as Registration, Operation, Rejection, RemoveNode};
use llm_config_proto::internal as pb;
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::impls::BasicNode;
use openraft::raft::Precondition;

use super::view::View;
use super::{Attempt, MemberChange, MemberError};
use crate::cluster::{leader_transfer, log_retention, ping};
use crate::config::Advertise;
use crate::error::ProposeError;
use crate::failpoint::crash_point;
use crate::fitness::{self, Verdict};
use crate::node::Node;
use crate::requests::propose;

/// Timeout for a membership change, independent of the caller's deadline.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a previous change to commit before rejecting a new one.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the `Identify` call to a new node.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(10);

/// The reason a change did not complete on this node.
enum Stop {
    /// The change was rejected.
    Rejected(MemberError),
    /// This node is not the leader, and the change was not started.
    NotLeader,
    /// The change was started, but its outcome is unknown.
    Unknown,
}

impl From<MemberError> for Stop {
    fn from(error: MemberError) -> Self {
        Self::Rejected(error)
    }
}

type Step<T = ()> = Result<T, Stop>;

fn conflict<T>(reason: String) -> Step<T> {
    Err(Stop::Rejected(MemberError::Conflict(reason)))
}

/// Executes a membership change if this node is the leader.
pub(crate) async fn on_leader(
    node: &Arc<Node>,
    change: MemberChange,
    force: bool,
    actor: String,
    deadline: Instant,
) -> Attempt {
    if !node.leads() {
        return Attempt::NotStarted;
    }
    let Ok(lock) = Arc::clone(&node.changing).try_lock_owned() else {
        return Attempt::Final(Err(MemberError::Conflict(
            "another membership change is in progress; wait for it to finish, check the member \
            list, then try again"
                .into(),
        )));
    };
    let active = ActiveChange { node: Arc::clone(node), force, actor, caller_deadline: deadline };
    // Spawn a separate task so that a canceled request cannot leave the change half done. The lock
    // is held until the task completes or times out.
    let task = tokio::spawn(async move {
        let _lock = lock;
        let execution = tokio::time::timeout(CHANGE_TIMEOUT, active.execute(change));
        execution.await.unwrap_or(Err(Stop::Unknown))
    });
    match tokio::time::timeout_at(deadline.into(), task).await {
        Ok(Ok(Ok(()))) => Attempt::Final(Ok(())),
        Ok(Ok(Err(Stop::Rejected(error)))) => Attempt::Final(Err(error)),
        Ok(Ok(Err(Stop::NotLeader))) => Attempt::NotStarted,
        Ok(Ok(Err(Stop::Unknown)) | Err(_)) | Err(_) => Attempt::Unknown,
    }
}

/// Completes changes started by a previous leader and updates member addresses that have changed.
/// Does nothing while another change is in progress.
pub(crate) async fn resume_changes(node: &Arc<Node>) {
    let view = View::of(node);
    let registry = node.local.state.registry();
    let pending_removal =
        registry.removed.keys().find(|id| view.nodes.contains_key(id) && !view.votes(**id));
    let mut new_addresses = node.local.addresses.moved(&view.nodes);
    // In a single-node cluster, there is no peer to report this node's new address.
    let (own_id, address) = (node.local.node_id(), &node.local.addresses.own);
    if view.nodes.len() == 1 && view.nodes.get(&own_id).is_some_and(|current| current != address) {
        new_addresses.insert(own_id, address.clone());
    }
    // This node may have been elected while it was being demoted.
    let is_demoted = !view.voters.contains(&own_id);
    let idle = !view.joint && pending_removal.is_none() && new_addresses.is_empty() && !is_demoted;
    if !view.leads || !view.committed || idle {
        return;
    }
    let Ok(_lock) = Arc::clone(&node.changing).try_lock_owned() else { return };
    let active = ActiveChange {
        node: Arc::clone(node),
        force: false,
        actor: "system".into(),
        caller_deadline: Instant::now() + CHANGE_TIMEOUT,
    };
    let steps = async {
        if is_demoted {
            active.transfer_if_leader(&view, own_id).await?;
        }
        if view.joint {
            tracing::info!(voters = ?view.voters, "resuming interrupted voter change");
            active.set_voters(&view.voters).await?;
        }
        if let Some(id) = pending_removal {
            tracing::info!(node = id, "resuming node removal");
            active.remove_learner(*id).await?;
        }
        for (id, address) in new_addresses {
            active.update_address(id, &view.nodes[&id], address).await?;
        }
        Ok::<_, Stop>(())
    };
    if tokio::time::timeout(CHANGE_TIMEOUT, steps).await.is_err() {
        tracing::warn!("membership change timed out; retrying");
    }
}

/// A membership change in progress.
struct ActiveChange {
    node: Arc<Node>,
    force: bool,
    actor: String,
    /// The caller's deadline. No new step is started after it.
    caller_deadline: Instant,
}

impl ActiveChange {
    async fn execute(&self, change: MemberChange) -> Step {
        let mut view = self.committed_view().await?;
        if let MemberChange::Promote { id }
        | MemberChange::Replace { new: id, .. }
        | MemberChange::Swap { new: id, .. }
        | MemberChange::TransferLeader { to: Some(id) } = change
        {
            view.await_progress(&self.node, id, self.caller_deadline).await;
        }
        if !matches!(change, MemberChange::Add { .. } | MemberChange::TransferLeader { .. }) {
            view.confirm_live(&self.node, self.caller_deadline).await;
        }
        match change {
            MemberChange::Add { id, addresses } => self.add(&view, id, addresses).await,
            MemberChange::Promote { id } => self.promote(&view, id).await,
            MemberChange::Demote { id } => self.demote(&view, id).await,
            MemberChange::Remove { id } => self.remove(&view, id).await,
            MemberChange::Replace { old, new } => self.replace(&view, old, new).await,
            MemberChange::Swap { old, new } => self.swap(&view, old, new).await,
            MemberChange::TransferLeader { to } => self.transfer(&view, to).await,
        }
    }

    /// Waits for the latest membership entry to be committed. A previous leader may have left it
    /// uncommitted.
    async fn committed_view(&self) -> Step<View> {
        let deadline = self.caller_deadline.min(Instant::now() + SETTLE_TIMEOUT);
        loop {
            let view = View::of(&self.node);
            if !view.leads {
                return Err(Stop::NotLeader);
            }
            if view.committed && view.log_id.is_some() {
                return Ok(view);
            }
            if Instant::now() >= deadline {
                return conflict(
                    "a previous membership change is not committed yet; make sure that a majority \
                    of voters are up, then try again"
                        .into(),
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn is_removed(&self, id: u64) -> bool {
        self.node.local.state.registry().removed.contains_key(&id)
    }

    /// Checks that `id` is a member and is not being removed.
    fn check_active_member(&self, view: &View, id: u64) -> Step {
        if self.is_removed(id) && view.nodes.contains_key(&id) {
            return conflict(format!(
                "removal of node {id} is incomplete; remove the node again to finish"
            ));
        }
        if self.is_removed(id) {
            return conflict(format!(
                "node {id} was removed and cannot rejoin; add the machine with a new node ID"
            ));
        }
        if !view.nodes.contains_key(&id) {
            return Err(MemberError::Unknown { id }.into());
        }
        Ok(())
    }

    /// Checks that a node is eligible to become a voter or the leader. An operator can choose any node
    /// that stores entries, because it may be the best one that is left.
    fn check_eligible(&self, view: &View, id: u64) -> Step {
        let verdict = fitness::verdicts(&self.node).remove(&id).unwrap_or(Verdict::Down);
        let quota_error = format!("node {id} has reached its quota; raise its --storage-quota");
        match verdict {
            Verdict::Corrupt => conflict(format!(
                "node {id} has diverged from the majority or lost its files; replace the node"
            )),
            Verdict::Paused if self.node.is_disk_full(id) => {
                conflict(format!("the disk of node {id} is full; free up space, then try again"))
            }
            Verdict::Paused => conflict(quota_error),
            // With a vote, the learner would pause or block writes.
            Verdict::QuotaFull if !view.votes(id) => conflict(quota_error),
            Verdict::Stuck => {
                view.check_caught_up(id)?;
                conflict(format!(
                    "node {id} has not caught up: it is missing committed writes; see `llm-config status`"
                ))
            }
            _ => Ok(view.check_caught_up(id)?),
        }
    }

    async fn add(&self, view: &View, id: u64, addresses: Advertise) -> Step {
        if self.is_removed(id) {
            return conflict(format!(
                "node ID {id} belonged to a removed node and cannot be reused; choose a different \
                ID for the new node"
            ));
        }
        let current = view.nodes.get(&id);
        if let Some(address) = current.filter(|address| **address != addresses.raft) {
            return conflict(format!(
                "node {id} is already a member at {address}; choose a different ID for the new node"
            ));
        }
        if let Some((other, _)) =
            view.nodes.iter().find(|(other, address)| **other != id && **address == addresses.raft)
        {
            return conflict(format!(
                "address {} is already used by node {other}; each node needs a unique address",
                addresses.raft
            ));
        }
        let reply = match (self.identify(id, &addresses.raft).await, current) {
            (Ok(reply), _) => reply,
            // The node is already a member, but is currently down.
            (Err(_), Some(_)) => return Ok(()),
            (Err(reason), None) => return conflict(reason),
        };
        self.check_can_join(id, &addresses.raft, &reply)?;
        if current.is_some() {
            return Ok(());
        }
        crash_point("members.add.before-node");
        let registration = Registration {
            id,
            incarnation: reply.incarnation,
            http: addresses.http,
            grpc: addresses.grpc,
            raft: addresses.raft.clone(),
            version: reply.release,
        };
        self.propose(Operation::AddNode(AddNode { node: registration })).await?;
        crash_point("members.add.after-node");
        log_retention::refresh_snapshot(&self.node).await;
        let learner = ChangeMembers::AddNodes([(id, BasicNode::new(addresses.raft))].into());
        self.change(|view| (!view.nodes.contains_key(&id)).then(|| learner.clone())).await?;
        crash_point("members.add.after-learner");
        tracing::info!(node = id, "added learner");
        Ok(())
    }

    /// Requests the identity of the node at `address`. Errors are user-facing messages.
    async fn identify(&self, id: u64, address: &str) -> Result<pb::IdentifyReply, String> {
        let mut peer = self.node.peer(id, address).map_err(|error| {
            format!("{error}; specify the new node's Raft address as host:port")
        })?;
        let message = ping::request(&self.node);
        let request = self.node.request(id, message, IDENTIFY_TIMEOUT);
        let unreachable = |error: &str| {
            format!(
                "cannot reach a node at {address} ({error}); start the new node with --join, check \
                the address, then try again"
            )
        };
        match tokio::time::timeout(IDENTIFY_TIMEOUT, peer.identify(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) if status.message().is_empty() => {
                Err(unreachable("not a Raft listener; --raft must use the --raft-addr port"))
            }
            Ok(Err(status)) => Err(unreachable(status.message())),
            Err(_) => Err(unreachable("request timed out")),
        }
    }

    /// Checks that the responding node is the one being added and is ready to join this cluster.
    fn check_can_join(&self, id: u64, address: &str, reply: &pb::IdentifyReply) -> Step {
        if reply.node_id != id {
            return conflict(format!(
                "the node at {address} has ID {}, not {id}; check the ID and the address",
                reply.node_id
            ));
        }
        let active_format = self.node.local.state.active_format();
        if reply.command_format < active_format.into() {
            return conflict(format!(
                "the node at {address} runs a release that cannot read this cluster's format ({active_format}); upgrade that node first"
            ));
        }
        let cluster_id = self.node.local.cluster_id().unwrap_or_default();
        let incarnation = self.node.local.state.incarnation(id);
        if let Some(incarnation) =
            incarnation.filter(|incarnation| *incarnation != reply.incarnation)
        {
            return conflict(format!(
                "node ID {id} is registered with a different data directory ({incarnation}); a node ID \
                cannot be reused after its data is lost or wiped, so choose a new ID for this node"
            ));
        }
        if reply.cluster_id == cluster_id {
            return Ok(());
        }
        if !reply.cluster_id.is_empty() {
            return conflict(format!(
                "the node at {address} belongs to another cluster ({}); restart it with --join and \
                an empty data directory",
                reply.cluster_id
            ));
        }
        if !reply.awaits || reply.incarnation.is_empty() {
            return conflict(format!(
                "the node at {address} is not waiting to join a cluster; restart it with --join and \
                an empty data directory"
            ));
        }
        if !reply.wants.is_empty() && reply.wants != cluster_id {
            return conflict(format!(
                "the node at {address} is waiting to join cluster {}, but this is cluster {cluster_id}; \
                check its --join value",
                reply.wants
            ));
        }
        Ok(())
    }

    async fn promote(&self, view: &View, id: u64) -> Step {
        self.check_active_member(view, id)?;
        let voters: BTreeSet<u64> = view.voters.iter().copied().chain([id]).collect();
        if !view.votes(id) {
            self.check_eligible(view, id)?;
        }
        if voters != view.voters {
            view.check_quorum(&voters, self.force)?;
        }
        self.set_voters(&voters).await?;
        tracing::info!(node = id, "promoted learner to voter");
        Ok(())
    }

    async fn demote(&self, view: &View, id: u64) -> Step {
        self.check_active_member(view, id)?;
        let voters = voters_without(view, id);
        if view.votes(id) {
            view.check_quorum(&voters, self.force)?;
            self.transfer_if_leader(view, id).await?;
        }
        self.unmark_standby(id).await?;
        self.set_voters(&voters).await?;
        tracing::info!(node = id, "demoted voter to learner");
        Ok(())
    }

    async fn remove(&self, view: &View, id: u64) -> Step {
        let member = view.nodes.contains_key(&id);
        if !member && !self.is_removed(id) && self.node.local.state.registered(id).is_none() {
            return Err(MemberError::Unknown { id }.into());
        }
        let voters = voters_without(view, id);
        if view.votes(id) {
            view.check_quorum(&voters, self.force)?;
            self.transfer_if_leader(view, id).await?;
        }
        self.mark_removed(id).await?;
        self.set_voters(&voters).await?;
        self.remove_learner(id).await?;
        tracing::info!(node = id, "removed member");
        Ok(())
    }

    async fn replace(&self, view: &View, old: u64, new: u64) -> Step {
        if old == new {
            return Err(MemberError::Invalid(format!(
                "with: node {new} cannot replace itself; add the new node with a new ID first"
            ))
            .into());
        }
        self.check_active_member(view, new)?;
        let member = view.nodes.contains_key(&old);
        if !member && !self.is_removed(old) {
            return Err(MemberError::Unknown { id: old }.into());
        }
        if view.voters.contains(&old) && view.voters.contains(&new) {
            return conflict(format!(
                "node {new} is already a voter; remove node {old} instead, or specify a learner"
            ));
        }
        let mut voters = voters_without(view, old);
        voters.insert(new);
        if !view.votes(old) && !view.voters.contains(&new) {
            return conflict(format!(
                "node {old} is not a voter; promote node {new} and remove node {old} instead"
            ));
        }
        if !view.votes(new) {
            self.check_eligible(view, new)?;
        }
        if voters != view.voters {
            view.check_quorum(&voters, self.force)?;
            self.transfer_if_leader(view, old).await?;
        }
        // No operator retries an automatic replacement. The mark lets the next leader complete it.
        if view.votes(old) && !view.is_live(old) {
            self.mark_removed(old).await?;
        }
        self.set_voters(&voters).await?;
        // The voter set has already changed, so a failure here must not be reported as a rejection.
        // Retrying the same change completes the remaining steps.
        self.mark_removed(old).await.map_err(|_| Stop::Unknown)?;
        self.remove_learner(old).await?;
        tracing::info!(old, new, "replaced member");
        Ok(())
    }

    async fn transfer(&self, view: &View, to: Option<u64>) -> Step {
        let transfer_result = |taken_over: bool| {
            if taken_over {
                return Ok(());
            }
            conflict(
                "leadership transfer timed out and the voters are electing a leader; check which \
                node is the leader, then try again"
                    .into(),
            )
        };
        crash_point("members.transfer.before");
        let (reason, deadline) = ("an operator requested it", self.caller_deadline);
        let Some(to) = to else {
            if view.voters.len() < 2 {
                return conflict(
                    "no other voter to transfer leadership to; promote a learner first".into(),
                );
            }
            leader_transfer::hand_over(&self.node, reason, deadline).await;
            return transfer_result(self.node.leader().is_some_and(|(id, _)| id != view.own));
        };
        if to == view.own {
            return Ok(());
        }
        self.check_active_member(view, to)?;
        if !view.voters.contains(&to) {
            return conflict(format!(
                "node {to} is not a voter and cannot become leader; promote it first"
            ));
        }
        self.check_eligible(view, to)?;
        let taken_over = leader_transfer::transfer_to(&self.node, to, reason, deadline).await;
        crash_point("members.transfer.after");
        transfer_result(taken_over)
    }

    /// Transfers leadership if `id`, the node being demoted, is this node. The new leader continues
    /// the change.
    async fn transfer_if_leader(&self, view: &View, id: u64) -> Step {
        if id != view.own {
            return Ok(());
        }
        leader_transfer::hand_over(&self.node, "it is being demoted", self.caller_deadline).await;
        if self.node.leads() {
            return conflict(format!(
                "node {id} is the leader and no other voter took over; check that the other voters \
                are up, then try again"
            ));
        }
        crash_point("members.handed-over");
        Err(Stop::NotLeader)
    }

    /// Marks a node as removed so that its ID is never reused.
    async fn mark_removed(&self, id: u64) -> Step {
        if self.is_removed(id) {
            return Ok(());
        }
        crash_point("members.mark.before");
        self.propose(Operation::RemoveNode(RemoveNode { id })).await?;
        crash_point("members.mark.after");
        Ok(())
    }

    /// Replaces the voter set. Voters that are not in the new set become learners.
    async fn set_voters(&self, voters: &BTreeSet<u64>) -> Step {
        let raft_change = self.change(|view| {
            let differ = view.joint || view.voters != *voters;
            differ.then(|| ChangeMembers::ReplaceAllVoters(voters.clone()))
        });
        crash_point("members.voters.before");
        raft_change.await?;
        crash_point("members.voters.after");
        Ok(())
    }

    /// Removes a learner from the membership.
    async fn remove_learner(&self, id: u64) -> Step {
        let raft_change = self.change(|view| {
            view.nodes.contains_key(&id).then(|| ChangeMembers::RemoveNodes(BTreeSet::from([id])))
        });
        crash_point("members.drop.before");
        raft_change.await?;
        crash_point("members.drop.after");
        Ok(())
    }

    /// Updates a member's address after verifying that the node at the new address has the member's
    /// data directory. Otherwise, two members could share an address, and one node would count as
    /// two votes.
    async fn update_address(&self, id: u64, registered: &str, address: String) -> Step {
        // If the member still advertises its registered address, the other node is a disk clone.
        if self
            .identify(id, registered)
            .await
            .is_ok_and(|reply| reply.node_id == id && reply.address == registered)
        {
            return Ok(());
        }
        let reply_or_error = self.identify(id, &address).await;
        let incarnation = self.node.local.state.incarnation(id);
        let cluster_id = self.node.local.cluster_id();
        let is_same_node = reply_or_error.is_ok_and(|reply| {
            reply.node_id == id
                && Some(reply.incarnation) == incarnation
                && Some(reply.cluster_id) == cluster_id
        });
        if !is_same_node {
            return Ok(());
        }
        tracing::info!(node = id, address, "updating member address");
        let node = ChangeMembers::SetNodes([(id, BasicNode::new(&address))].into());
        self.change(|view| {
            let current = view.nodes.get(&id)?;
            (*current != address).then(|| node.clone())
        })
        .await
    }

    /// Applies Raft membership changes until `next` returns `None`. Each step is conditional on the
    /// membership it was computed from, and is recomputed if a concurrent change wins the race.
    async fn change(&self, next: impl Fn(&View) -> Option<ChangeMembers<u64, BasicNode>>) -> Step {
        loop {
            let view = View::of(&self.node);
            if !view.leads || self.node.local.failure().is_some() {
                return Err(Stop::Unknown);
            }
            let Some(change) = next(&view) else { return Ok(()) };
            let preconditions =
                [Precondition::LastMembershipLogId { last_membership_log_id: view.log_id }];
            // With `retain` set, a demoted voter remains a learner until it is explicitly removed.
            match self.node.raft.change_membership_if(change, true, preconditions).await {
                Ok(_) => {}
                Err(RaftError::APIError(
                    ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
                )) => return Err(Stop::Unknown),
                Err(RaftError::APIError(
                    ClientWriteError::PreconditionFailed(_)
                    | ClientWriteError::ChangeMembershipError(
                        ChangeMembershipError::InProgress(_)
                        | ChangeMembershipError::UncommittedLeaderLog(_),
                    ),
                )) => tokio::time::sleep(POLL).await,
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                    return Err(MemberError::Failed(format!(
                        "failed to change membership: {error}"
                    ))
                    .into());
                }
                Err(RaftError::Fatal(error)) => {
                    tracing::error!(%error, "membership change interrupted; the next leader will complete it");
                    return Err(Stop::Unknown);
                }
            }
        }
    }

    async fn propose(&self, operation: Operation) -> Step {
        let command = Command::new(self.actor.clone(), operation);
        let deadline = self.caller_deadline;
        let response =
            propose::propose(&self.node, &command.into(), deadline).await.map_err(|error| {
                match error {
                    ProposeError::NoLeader | ProposeError::NotReady => Stop::NotLeader,
                    ProposeError::OutcomeUnknown => Stop::Unknown,
                    ProposeError::Overloaded => MemberError::Overloaded.into(),
                    ProposeError::Invalid(reason) => MemberError::Invalid(reason).into(),
                    ProposeError::Failed(reason) => MemberError::Failed(reason).into(),
                    full => MemberError::StorageFull(full.to_string()).into(),
                }
            })?;
        match response.result {
            Ok(_) => Ok(()),
            Err(Rejection::InvalidArgument(invalid)) => {
                Err(MemberError::Invalid(invalid.to_string()).into())
            }
            Err(rejection) => conflict(rejection.to_string()),
        }
    }
}

fn voters_without(view: &View, id: u64) -> BTreeSet<u64> {
    view.voters.iter().copied().filter(|voter| *voter != id).collect()
}
