//! Membership changes. Each request is validated locally and executed by the leader.

use std::time::{Duration, Instant};

use llm_config_domain::{Action, AuditKind, Namespace, Need, UpdateMembership};
use llm_config_replica::{Advertise, Member, MemberChange, MemberError, Role, Status};
use serde::Deserialize;
use utoipa::ToSchema;

use super::size::LearnerState::{Manual, ReadReplica, Unavailable};
use crate::error::{Result, ServiceError};
use crate::settings::address::advertised;
use crate::{Context, Service};

/// How long to wait for a membership change to become visible on this node.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The node to add. It must have been started with `--join`.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AddBody)]
pub struct AddMemberRequest {
    /// The node's `--node-id`.
    pub id: u64,
    /// The node's advertised peer address (HOST:PORT).
    pub raft: String,
    /// The node's HTTP address (HOST:PORT).
    pub http: String,
    /// The node's client gRPC address (HOST:PORT).
    pub grpc: String,
    /// Proceed even if the cluster could lose quorum.
    #[serde(default)]
    pub force: bool,
}

impl Service {
    pub async fn cluster(&self, context: &Context) -> Result<Status> {
        let authorized = self.authorize(context, &[]).await;
        self.count(context, "cluster", authorized.map(|()| self.replica.status()))
    }

    /// Returns the largest namespaces while space is short. The sizes include secrets and every
    /// environment, so a caller without the `cluster` permission gets an empty list.
    pub fn largest_namespaces(&self, context: &Context) -> Vec<(Namespace, u64)> {
        if !context.caller.rights.allow_everywhere(Action::Cluster) {
            return Vec::new();
        }
        self.replica.largest_namespaces()
    }

    pub async fn add_member(&self, context: &Context, request: AddMemberRequest) -> Result<Member> {
        let work = async {
            let id = member_id("id", request.id)?;
            let address = |field: &'static str, text: &str| {
                advertised(text).map_err(|reason| ServiceError::invalid(field, reason))
            };
            let addresses = Advertise {
                raft: address("raft", &request.raft)?,
                http: address("http", &request.http)?,
                grpc: address("grpc", &request.grpc)?,
            };
            let change = MemberChange::Add { id, addresses: addresses.clone() };
            self.change(context, change, request.force).await?;
            // If the request is a retry, the member may already be a voter.
            match self.poll_status(context, |status| find(status, id)).await {
                Some(member) => Ok(member),
                None => Ok(self.wait_for_member(context, id, false, addresses).await),
            }
        };
        self.counted(context, "member_add", work).await
    }

    pub async fn promote_member(&self, context: &Context, id: u64, force: bool) -> Result<Member> {
        let work = self.change_voter_status(context, MemberChange::Promote { id }, id, force);
        self.counted(context, "member_promote", work).await
    }

    pub async fn demote_member(&self, context: &Context, id: u64, force: bool) -> Result<Member> {
        let work = async {
            let state = self.learner_states(&self.replica().status()).remove(&id);
            let member =
                self.change_voter_status(context, MemberChange::Demote { id }, id, force).await?;
            // Only the mark keeps the leader from promoting a learner that joined automatically.
            if !matches!(state, None | Some(Manual | ReadReplica | Unavailable)) {
                let update = UpdateMembership { mark: Some(id), ..Default::default() };
                self.store_membership(context, update).await?;
            }
            Ok(member)
        };
        self.counted(context, "member_demote", work).await
    }

    async fn change_voter_status(
        &self,
        context: &Context,
        change: MemberChange,
        id: u64,
        force: bool,
    ) -> Result<Member> {
        let is_voter = matches!(change, MemberChange::Promote { .. });
        member_id("id", id)?;
        self.change(context, change, force).await?;
        Ok(self.wait_for_member(context, id, is_voter, Advertise::default()).await)
    }

    pub async fn remove_member(&self, context: &Context, id: u64, force: bool) -> Result<()> {
        let work = async {
            member_id("id", id)?;
            self.change(context, MemberChange::Remove { id }, force).await?;
            // A node that removes itself may never observe the removal.
            self.poll_status(context, |status| find(status, id).is_none().then_some(())).await;
            Ok(())
        };
        self.counted(context, "member_remove", work).await
    }

    pub async fn replace_member(
        &self,
        context: &Context,
        old: u64,
        new: u64,
        force: bool,
    ) -> Result<Member> {
        let work = async {
            member_id("id", old)?;
            member_id("with", new)?;
            if old == new {
                return Err(ServiceError::invalid(
                    "with",
                    "must differ from the member being replaced",
                ));
            }
            self.change(context, MemberChange::Replace { old, new }, force).await?;
            Ok(self.wait_for_member(context, new, true, Advertise::default()).await)
        };
        self.counted(context, "member_replace", work).await
    }

    /// Transfers leadership to `to`, or to the best candidate if it is `None`. Returns the new
    /// leader's ID.
    pub async fn transfer_leader(
        &self,
        context: &Context,
        to: Option<u64>,
        force: bool,
    ) -> Result<u64> {
        let work = async {
            to.map(|to| member_id("to", to)).transpose()?;
            let before = self.replica().leader_id();
            self.change(context, MemberChange::TransferLeader { to }, force).await?;
            let new_leader = |status: &Status| match to {
                Some(_) => status.leader_id.filter(|leader| Some(*leader) == to),
                None => status.leader_id.filter(|leader| Some(*leader) != before),
            };
            match self.poll_status(context, new_leader).await.or(to) {
                Some(leader) => Ok(leader),
                None => Err(ServiceError::MembershipUnknown {
                    reason: "timed out waiting for a new leader".into(),
                }),
            }
        };
        self.counted(context, "transfer_leader", work).await
    }

    async fn change(&self, context: &Context, change: MemberChange, force: bool) -> Result<()> {
        self.authorize(context, &[Need::Everywhere(Action::Cluster)]).await?;
        self.audited_change(context, change, force).await
    }

    /// Records a change in the audit log and executes it, without checking any permission.
    pub(super) async fn audited_change(
        &self,
        context: &Context,
        change: MemberChange,
        force: bool,
    ) -> Result<()> {
        let (kind, mut detail) = audit_record(&change);
        if force {
            detail.push_str(", forced");
        }
        self.audit_before(context, kind, Vec::new(), detail).await?;
        let actor = &context.caller.name;
        let result = self.replica().change_members(change, force, actor, context.deadline).await;
        result.map_err(membership_error)
    }

    /// Waits for this node to observe the change and returns the member. On timeout, returns the
    /// member's expected state.
    async fn wait_for_member(
        &self,
        context: &Context,
        id: u64,
        is_voter: bool,
        addresses: Advertise,
    ) -> Member {
        let find_member = |status: &Status| {
            find(status, id).filter(|member| (member.role != Role::Learner) == is_voter)
        };
        match self.poll_status(context, find_member).await {
            Some(member) => member,
            None => Member {
                id,
                role: if is_voter { Role::Follower } else { Role::Learner },
                addresses,
                reachable: false,
                disk_full: false,
                matched_index: None,
                version: String::new(),
            },
        }
    }

    /// Polls the local cluster status until `check` returns a value or the timeout expires.
    async fn poll_status<T>(
        &self,
        context: &Context,
        check: impl Fn(&Status) -> Option<T>,
    ) -> Option<T> {
        let deadline = context.deadline.min(Instant::now() + OBSERVE_TIMEOUT);
        loop {
            if let Some(value) = check(&self.replica().status()) {
                return Some(value);
            }
            if Instant::now() >= deadline {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn audit_record(change: &MemberChange) -> (AuditKind, String) {
    match change {
        MemberChange::Add { id, addresses } => {
            (AuditKind::ClusterMemberAdd, format!("node {id} at {}", addresses.raft))
        }
        MemberChange::Promote { id } => (AuditKind::ClusterMemberPromote, format!("node {id}")),
        MemberChange::Demote { id } => (AuditKind::ClusterMemberDemote, format!("node {id}")),
        MemberChange::Remove { id } => (AuditKind::ClusterMemberRemove, format!("node {id}")),
        MemberChange::Replace { old, new } => {
            (AuditKind::ClusterMemberReplace, format!("node {old} by node {new}"))
        }
        MemberChange::Swap { old, new } => (
            AuditKind::ClusterMemberReplace,
            format!("node {old} by node {new}; node {old} becomes a standby"),
        ),
        MemberChange::TransferLeader { to } => (
            AuditKind::ClusterTransferLeader,
            to.map_or_else(|| "to the best candidate".into(), |to| format!("to node {to}")),
        ),
    }
}

pub(super) fn conflict<T>(reason: String) -> Result<T> {
    Err(ServiceError::MembershipConflict { reason })
}

fn find(status: &Status, id: u64) -> Option<Member> {
    status.members.iter().find(|member| member.id == id).cloned()
}

fn member_id(field: &'static str, id: u64) -> Result<u64> {
    if id == 0 {
        return Err(ServiceError::invalid(field, "node ID must be at least 1"));
    }
    Ok(id)
}

fn membership_error(error: MemberError) -> ServiceError {
    match error {
        MemberError::NoLeader => ServiceError::NoLeader,
        MemberError::NotReady => {
            ServiceError::not_ready("it has not joined a bootstrapped cluster yet")
        }
        MemberError::Overloaded => ServiceError::overloaded("too many writes in flight"),
        MemberError::StorageFull(reason) => ServiceError::StorageFull { reason },
        MemberError::OutcomeUnknown => {
            ServiceError::MembershipUnknown { reason: "the request timed out".into() }
        }
        MemberError::Failed(reason) => {
            ServiceError::not_ready(format!("it is shutting down: {reason}"))
        }
        MemberError::Invalid(reason) => ServiceError::invalid("member", reason),
        MemberError::Unknown { id } => ServiceError::NotFound {
            what: format!(
                "node {id} is not a member of this cluster; see `llm-config cluster list`"
            ),
            revision: None,
        },
        MemberError::Conflict(reason) => ServiceError::MembershipConflict { reason },
        MemberError::QuorumAtRisk(reason) => ServiceError::QuorumAtRisk { reason },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_errors_have_codes() {
        let table = [
            (MemberError::NoLeader, "NO_LEADER", "no"),
            (MemberError::NotReady, "NOT_READY", "no"),
            (MemberError::Overloaded, "OVERLOADED", "no"),
            (MemberError::StorageFull("disk".into()), "STORAGE_FULL", "no"),
            (MemberError::OutcomeUnknown, "OUTCOME_UNKNOWN", "unknown"),
            (MemberError::Failed("disk".into()), "NOT_READY", "no"),
            (MemberError::Invalid("x".into()), "INVALID_ARGUMENT", "no"),
            (MemberError::Unknown { id: 7 }, "NOT_FOUND", "no"),
            (MemberError::Conflict("x".into()), "MEMBERSHIP_CONFLICT", "no"),
            (MemberError::QuorumAtRisk("x".into()), "QUORUM_AT_RISK", "no"),
        ];
        for (error, code, applied) in table {
            let service_error = membership_error(error);
            assert_eq!((service_error.code(), service_error.effect().as_str()), (code, applied));
        }
    }

    #[test]
    fn unknown_outcome_is_retryable_without_key() {
        let error = membership_error(MemberError::OutcomeUnknown);
        assert!(error.retryable());
        assert!(!error.to_string().contains("Idempotency-Key"), "{error}");
    }
}
