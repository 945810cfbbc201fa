//! Protobuf conversions for cluster members and backups.

use llm_config_domain::Namespace;
use llm_config_proto::v1;
use llm_config_replica::{Member, Status};
use llm_config_service::Context;
use llm_config_service::Service;
use llm_config_service::backups::Kept;

use super::timestamp;

pub(crate) fn status(service: &Service, context: &Context, status: Status) -> v1::StatusResponse {
    let usage = |(namespace, bytes): (Namespace, u64)| v1::NamespaceUsage {
        namespace: namespace.to_string(),
        bytes,
    };
    let states = service.learner_states(&status);
    let zones = service.zones();
    let with_state = |member: v1::Member| v1::Member {
        learner_state: states.get(&member.id).map(|state| state.name()),
        zone: zones.get(&member.id).cloned(),
        ..member
    };
    v1::StatusResponse {
        failure_tolerance: service.replica().progress().failure_tolerance.try_into().ok(),
        critical_zones: service.critical_zones(&status, &zones),
        largest_namespaces: service.largest_namespaces(context).into_iter().map(usage).collect(),
        has_quorum: Some(status.has_quorum),
        cluster_id: status.cluster_id.unwrap_or_default(),
        node_id: status.node_id,
        role: status.role.as_str().to_owned(),
        leader_id: status.leader_id,
        term: status.term,
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        revision: status.revision,
        members: status.members.into_iter().map(member).map(with_state).collect(),
        target_voters: service.target_voters(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

pub(crate) fn member(member: Member) -> v1::Member {
    v1::Member {
        id: member.id,
        role: member.role.as_str().to_owned(),
        http: member.addresses.http,
        grpc: member.addresses.grpc,
        raft: member.addresses.raft,
        reachable: member.reachable,
        matched_index: member.matched_index,
        version: member.version,
        learner_state: None,
        zone: None,
    }
}

pub(crate) fn backup(backup: Kept) -> v1::KeptBackup {
    v1::KeptBackup {
        name: backup.name,
        bytes: backup.bytes,
        revision: backup.revision,
        created_at: Some(timestamp(backup.created_at_s.saturating_mul(1000))),
    }
}
