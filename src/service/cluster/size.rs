//! Sets and reports the intended membership, which `reconcile` acts on.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use llm_config_domain::{Action, AuditKind, Need, Operation, UpdateMembership};
pub use llm_config_proto::internal::LearnerState;
use llm_config_replica::{Role, Status};
use serde::Deserialize;
use utoipa::ToSchema;

use super::members::conflict;
use crate::error::Result;
use crate::{Context, Service};

/// The size that an orchestrator runs the cluster at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrchestratedSize {
    pub voters: NonZeroU32,
    /// The Raft addresses of the members to remove once they are stopping or down.
    pub retired: Vec<String>,
}

/// A change to the intended membership. At least one field is required.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MembershipBody)]
pub struct UpdateMembershipRequest {
    /// The intended number of voters, or 0 to clear the target.
    pub target_voters: Option<u32>,
    /// The ID of a learner to mark as a read replica. Promoting the learner clears the mark.
    pub read_replica: Option<u64>,
}

impl Service {
    /// Overrides the stored target size and `--retired-members-file` on this node.
    pub fn set_orchestrated_size(&self, size: Option<OrchestratedSize>) {
        *self.inner.orchestrated_size.lock() = size;
    }

    /// Returns the intended number of voters, if the cluster has a target size.
    pub fn target_voters(&self) -> Option<u32> {
        let orchestrated =
            self.inner.orchestrated_size.lock().as_ref().map(|size| size.voters.get());
        let stored = self.replica().intended_membership().target_voters;
        // The initial members report `bootstrap --voters` until the cluster has stored it.
        let initial = || {
            let reports = self.replica().node_reports().into_values();
            reports.filter_map(|report| Some(report.membership?.initial_target)).max()
        };
        let is_set = |voters: &u32| *voters > 0;
        orchestrated.or(Some(stored)).filter(is_set).or_else(initial).filter(is_set)
    }

    /// Returns why each learner doesn't vote, as last reported by the leader.
    pub fn learner_states(&self, status: &Status) -> BTreeMap<u64, LearnerState> {
        let read_replicas = self.replica().intended_membership().read_replicas;
        let report =
            status.leader_id.and_then(|id| self.replica().node_reports().remove(&id)?.membership);
        let state = |id| match read_replicas.contains(&id) {
            true => Some(LearnerState::ReadReplica),
            false => report.as_ref()?.get_learners(id),
        };
        let learners = status.members.iter().filter(|member| member.role == Role::Learner);
        learners.filter_map(|member| Some((member.id, state(member.id)?))).collect()
    }

    pub async fn update_membership(
        &self,
        context: &Context,
        request: UpdateMembershipRequest,
    ) -> Result<Status> {
        let work = async {
            let UpdateMembershipRequest { target_voters, read_replica: mark } = request;
            self.authorize(context, &[Need::Everywhere(Action::Cluster)]).await?;
            self.catch_up(context.deadline).await?;
            if target_voters.is_some() && self.inner.orchestrated_size.lock().is_some() {
                return conflict(
                    "Kubernetes sets the size of this cluster; scale the StatefulSet instead"
                        .into(),
                );
            }
            let members = self.replica().status().members;
            if let Some(id) = mark
                && !members.iter().any(|member| member.id == id && member.role == Role::Learner)
            {
                return conflict(format!("node {id} is not a learner; add or demote it first"));
            }
            self.store_membership(
                context,
                UpdateMembership { target_voters, mark, ..Default::default() },
            )
            .await?;
            Ok(self.replica().status())
        };
        self.counted(context, "cluster", work).await
    }

    pub(super) async fn store_membership(
        &self,
        context: &Context,
        update: UpdateMembership,
    ) -> Result<()> {
        let operation = Operation::UpdateMembership(update);
        self.administer(context, operation, AuditKind::ClusterMembershipUpdate, "").await
    }
}
