//! `llmconfig.v1.ClusterService` and `llmconfig.v1.MembershipService`.

use llm_config_proto::v1;
use llm_config_proto::v1::cluster_service_server::ClusterService;
use llm_config_proto::v1::membership_service_server::MembershipService;
use llm_config_service::{AddMemberRequest, UpdateMembershipRequest};
use tonic::{Request, Response};

use super::call::{Handlers, Reply};
use crate::convert::cluster as convert;

impl Handlers {
    /// Returns this node's current view of the membership.
    fn members(&self) -> Vec<v1::Member> {
        self.0.replica().status().members.into_iter().map(convert::member).collect()
    }
}

#[tonic::async_trait]
impl ClusterService for Handlers {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Reply<v1::StatusResponse> {
        let (context, _) = self.open(request)?;
        let status = self.ok(self.0.cluster(&context).await)?;
        Ok(Response::new(convert::status(&self.0, &context, status)))
    }

    async fn member_add(
        &self,
        request: Request<v1::MemberAddRequest>,
    ) -> Reply<v1::MemberAddResponse> {
        let (context, message) = self.open(request)?;
        let v1::MemberAddRequest { id, raft, http, grpc, force } = message;
        let request = AddMemberRequest { id, raft, http, grpc, force };
        self.ok(self.0.add_member(&context, request).await)?;
        Ok(Response::new(v1::MemberAddResponse { members: self.members() }))
    }

    async fn member_promote(
        &self,
        request: Request<v1::MemberPromoteRequest>,
    ) -> Reply<v1::MemberPromoteResponse> {
        let (context, message) = self.open(request)?;
        self.ok(self.0.promote_member(&context, message.id, message.force).await)?;
        Ok(Response::new(v1::MemberPromoteResponse { members: self.members() }))
    }

    async fn member_demote(
        &self,
        request: Request<v1::MemberDemoteRequest>,
    ) -> Reply<v1::MemberDemoteResponse> {
        let (context, message) = self.open(request)?;
        self.ok(self.0.demote_member(&context, message.id, message.force).await)?;
        Ok(Response::new(v1::MemberDemoteResponse { members: self.members() }))
    }

    async fn member_remove(
        &self,
        request: Request<v1::MemberRemoveRequest>,
    ) -> Reply<v1::MemberRemoveResponse> {
        let (context, message) = self.open(request)?;
        self.ok(self.0.remove_member(&context, message.id, message.force).await)?;
        Ok(Response::new(v1::MemberRemoveResponse { members: self.members() }))
    }

    async fn member_replace(
        &self,
        request: Request<v1::MemberReplaceRequest>,
    ) -> Reply<v1::MemberReplaceResponse> {
        let (context, message) = self.open(request)?;
        let v1::MemberReplaceRequest { old_id, new_id, force } = message;
        self.ok(self.0.replace_member(&context, old_id, new_id, force).await)?;
        Ok(Response::new(v1::MemberReplaceResponse { members: self.members() }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Reply<v1::TransferLeaderResponse> {
        let (context, message) = self.open(request)?;
        let new_leader =
            self.ok(self.0.transfer_leader(&context, message.to, message.force).await)?;
        let leader_id = Some(new_leader);
        Ok(Response::new(v1::TransferLeaderResponse { members: self.members(), leader_id }))
    }

    async fn clear_cache(
        &self,
        request: Request<v1::ClearCacheRequest>,
    ) -> Reply<v1::ClearCacheResponse> {
        let (context, _) = self.open(request)?;
        let local = self.ok(self.0.clear_cache(&context, true).await)?;
        let mut nodes = vec![v1::ClearedCache {
            node_id: local.node_id,
            entries: Some(local.entries),
            error: None,
        }];
        nodes.extend(local.others.into_iter().flatten().map(|other| v1::ClearedCache {
            node_id: other.node_id,
            entries: other.entries,
            error: other.error,
        }));
        Ok(Response::new(v1::ClearCacheResponse { nodes }))
    }
}

#[tonic::async_trait]
impl MembershipService for Handlers {
    async fn update_membership(
        &self,
        request: Request<v1::UpdateMembershipRequest>,
    ) -> Reply<v1::StatusResponse> {
        let (context, v1::UpdateMembershipRequest { target_voters, read_replica }) =
            self.open(request)?;
        let request = UpdateMembershipRequest { target_voters, read_replica };
        let status = self.ok(self.0.update_membership(&context, request).await)?;
        Ok(Response::new(convert::status(&self.0, &context, status)))
    }
}
