//! Admits nodes that present the join token.
//!
//! The joining node drives the process and repeats each step until it succeeds, so no member keeps
//! any state about a join. The node first claims an ID for its disk and starts with that ID. It then
//! asks to be added, which removes the member that it replaces. The leader decides when to
//! promote it (see `reconcile`).

use std::iter::successors;
use std::path::PathBuf;

use llm_config_domain::{AddNode, CheckedCommand, Command, Node as Registration, Operation};
use llm_config_replica::{Advertise, MemberChange, Role};
use serde::{Deserialize, Serialize};

use super::members::conflict;
use crate::error::{Result, ServiceError};
use crate::settings::address::advertised;
use crate::{Context, Service};

/// The route for [`JoinRequest`]. Only nodes call it, so it is not part of the public API.
pub const JOIN_ROUTE: &str = "/internal/v1/join";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JoinStep {
    /// Registers the node's disk under an unused ID.
    Claim,
    /// Adds the node as a learner.
    Add,
    /// Only checks whether the node was removed.
    Check,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    pub step: JoinStep,
    /// The node's ID. In a claim, this is the preferred ID, or 0 if there is no preference.
    pub node_id: u64,
    /// The random ID of the node's data directory.
    pub incarnation: String,
    /// The cluster whose data the node has, if any.
    pub cluster_id: Option<String>,
    pub raft: String,
    pub http: String,
    pub grpc: String,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct JoinResponse {
    pub node_id: u64,
    /// Whether the node is no longer part of the cluster and must claim a new ID.
    pub removed: bool,
    /// Whether the node was removed because another node took its Raft address or its vote.
    #[serde(default)]
    pub has_successor: bool,
}

/// Returns the first unused ID of `preferred`, `preferred + 100` and so on, or else the lowest one.
/// A replacement then doesn't take another node's preferred ID.
fn unused_id(preferred: u64, used: &[u64]) -> u64 {
    let related = successors(Some(preferred).filter(|id| *id != 0), |id| id.checked_add(100));
    related.chain(1..).find(|id| !used.contains(id)).unwrap_or_default()
}

impl Service {
    /// Accepts joins from nodes that present the token in `token_file`.
    pub fn enable_joins(&self, token_file: PathBuf) {
        self.inner.join_token_file.get_or_init(|| token_file);
    }

    /// Sets the reason that this node has not finished joining. The node is not ready until the
    /// reason is cleared.
    pub fn set_joining(&self, reason: Option<String>) {
        *self.inner.joining.lock() = reason;
    }

    pub fn joining(&self) -> Option<String> {
        self.inner.joining.lock().clone()
    }

    /// Sets whether the leader is allowed to promote this node.
    pub fn set_candidate(&self, is_candidate: bool) {
        self.inner.shared.membership.lock().is_candidate = is_candidate;
    }

    /// Executes one step of a join. The caller must have passed [`Self::authenticate_join`].
    pub async fn join(&self, context: &Context, request: JoinRequest) -> Result<JoinResponse> {
        for (field, address) in
            [("raft", &request.raft), ("http", &request.http), ("grpc", &request.grpc)]
        {
            advertised(address).map_err(|reason| ServiceError::invalid(field, reason))?;
        }
        let replica = self.replica();
        self.catch_up(context.deadline).await?;
        let cluster_id = replica.cluster_id().unwrap_or_default();
        if let Some(other) = request.cluster_id.as_ref().filter(|other| **other != cluster_id) {
            return conflict(format!(
                "the node's data belongs to cluster {other}, but this is cluster {cluster_id}; \
                 delete the node's data to join this cluster"
            ));
        }
        if request.step == JoinStep::Claim {
            let node_id = self.claim_id(context, request).await?;
            return Ok(JoinResponse { node_id, removed: false, has_successor: false });
        }
        let (id, (registered, removed)) = (request.node_id, replica.registrations());
        if registered.get(&id).is_none_or(|node| node.incarnation != request.incarnation) {
            // A node that is being removed is still needed until it has left the membership.
            let members = replica.status().members;
            let is_member = members.iter().any(|member| member.id == id);
            let was_removed = removed.get(&id) == Some(&request.incarnation) && !is_member;
            if was_removed || request.cluster_id.is_none() {
                let has_successor =
                    members.iter().any(|member| member.addresses.raft == request.raft)
                        || replica.intended_membership().replaced.contains(&id);
                return Ok(JoinResponse { node_id: id, removed: true, has_successor });
            }
            return conflict(format!("node {id} is not registered with this data directory"));
        }
        if request.step == JoinStep::Add {
            self.add_in_place(context, request).await?;
        }
        Ok(JoinResponse { node_id: id, removed: false, has_successor: false })
    }

    /// Registers the disk. If two nodes race for an ID, the state machine rejects the second one.
    async fn claim_id(&self, context: &Context, request: JoinRequest) -> Result<u64> {
        let JoinRequest { node_id: preferred, incarnation, raft, http, grpc, .. } = request;
        let (registered, removed) = self.replica().registrations();
        if let Some(node) = registered.values().find(|node| node.incarnation == incarnation) {
            return Ok(node.id);
        }
        // An initial member that has never started is not registered.
        let members = self.replica().status().members.into_iter().map(|member| member.id);
        let used: Vec<u64> =
            members.chain(registered.into_keys()).chain(removed.into_keys()).collect();
        let id = unused_id(preferred, &used);
        // The node reports its release when it is added.
        let node = Registration { id, incarnation, http, grpc, raft, version: "unknown".into() };
        let command = Command::new(&*context.caller.name, Operation::AddNode(AddNode { node }));
        match self.submit(context, CheckedCommand::new(command)?).await? {
            Ok(_) => Ok(id),
            Err(rejection) => conflict(rejection.to_string()),
        }
    }

    /// Adds the node as a learner, after removing any node that it has replaced at its address.
    async fn add_in_place(&self, context: &Context, request: JoinRequest) -> Result<()> {
        let JoinRequest { node_id: id, incarnation, raft, http, grpc, .. } = request;
        let replica = self.replica();
        // A member's disk is only known to be gone if the new disk responds at its address.
        match replica.probe(id, &raft).await {
            Ok(peer) if peer.incarnation == incarnation => {}
            Ok(_) => return conflict(format!("another node responds at {raft}")),
            Err(error) => {
                return conflict(format!("the cluster cannot reach this node at {raft}: {error}"));
            }
        }
        let members = replica.status().members;
        if members.iter().any(|member| member.id == id && member.role != Role::Learner) {
            return Ok(());
        }
        // A node that lost its disk while it was joining can be registered without being a member.
        let is_member = |id: &u64| members.iter().any(|member| member.id == *id);
        let registered = replica.registrations().0.into_values();
        let abandoned = registered.filter(|node| node.raft == raft && !is_member(&node.id));
        let replaced = members.iter().filter(|member| member.addresses.raft == raft);
        for old in replaced.map(|member| member.id).chain(abandoned.map(|node| node.id)) {
            if old == id {
                continue;
            }
            if old == replica.node_id() || replica.probe(old, &raft).await.is_ok() {
                return conflict(format!("node {old} is still running at {raft}"));
            }
            self.audited_change(context, MemberChange::Remove { id: old }, false).await?;
        }
        let addresses = Advertise { http, grpc, raft };
        self.audited_change(context, MemberChange::Add { id, addresses }, false).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn always_finds_unused_id() {
        let used = [1, 2, 102, u64::MAX];
        assert_eq!([0, 4, 1, 2, u64::MAX].map(|id| unused_id(id, &used)), [3, 4, 101, 202, 3]);
    }
}
