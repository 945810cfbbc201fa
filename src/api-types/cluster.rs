//! Cluster membership and backup types.

use llm_config_proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{all, document, non_empty, optional_time, time};

/// The cluster status as seen by this node.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ClusterView {
    /// The cluster ID. Null until the cluster is bootstrapped.
    pub cluster_id: Option<String>,
    pub node_id: u64,
    /// One of `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// The leader's node ID, or null if unknown.
    pub leader_id: Option<u64>,
    /// The leader's addresses, or null if unknown.
    pub leader: Option<Addresses>,
    pub term: u64,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// The latest revision applied by this node.
    pub revision: u64,
    /// Whether this node can reach a quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = bool, required)]
    pub has_quorum: Option<bool>,
    pub version: String,
    pub members: Vec<MemberView>,
    /// The intended number of voters. Omitted if the cluster has no target size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_voters: Option<u32>,
    /// How many more voters can fail before writes stop. A voter with a full disk has already failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_tolerance: Option<u32>,
    /// The zones whose loss would end the quorum. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub critical_zones: Vec<String>,
    /// The namespaces that use the most space, largest first. Only present while space is short, and
    /// for callers with the `cluster` permission.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub largest_namespaces: Vec<NamespaceUsageView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeView>,
}

#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Addresses {
    pub http: String,
    pub grpc: String,
    pub raft: String,
}

#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct MemberView {
    pub id: u64,
    /// The member's last known role: `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    #[serde(flatten)]
    pub addresses: Addresses,
    /// Whether this node has recently been in contact with the member.
    pub reachable: bool,
    /// The highest log index replicated to this member. Only set in responses from the leader.
    pub matched_index: Option<u64>,
    /// The member's release version. Empty until the member has registered.
    pub version: String,
    /// Why a learner doesn't vote: `read_replica`, `standby`, `manual`, `promoting`, `catching_up`,
    /// `unavailable`, `recovering`, `broken_link`, `disk_full`, `quota_full` or `wrong_master_key`.
    /// Only set in the cluster status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub learner_state: Option<String>,
    /// The member's `--zone`. Only set in the cluster status, and only while the member responds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

impl From<v1::Member> for MemberView {
    fn from(member: v1::Member) -> Self {
        Self {
            id: member.id,
            role: member.role,
            addresses: Addresses { http: member.http, grpc: member.grpc, raft: member.raft },
            reachable: member.reachable,
            matched_index: member.matched_index,
            version: member.version,
            learner_state: member.learner_state,
            zone: member.zone,
        }
    }
}

/// Leaves `has_quorum` and `upgrade` unset, since only the HTTP API returns them in this document.
impl From<v1::StatusResponse> for ClusterView {
    fn from(status: v1::StatusResponse) -> Self {
        let members: Vec<MemberView> = all(status.members);
        let leader = members.iter().find(|member| Some(member.id) == status.leader_id);
        Self {
            cluster_id: non_empty(status.cluster_id),
            node_id: status.node_id,
            role: status.role,
            leader_id: status.leader_id,
            leader: leader.map(|leader| leader.addresses.clone()),
            term: status.term,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            revision: status.revision,
            has_quorum: None,
            version: status.version,
            members,
            target_voters: status.target_voters,
            failure_tolerance: status.failure_tolerance,
            largest_namespaces: status.largest_namespaces.into_iter().map(Into::into).collect(),
            critical_zones: status.critical_zones,
            upgrade: None,
        }
    }
}

document! {
    /// The space that a namespace uses.
    NamespaceUsageView of NamespaceUsage {
        namespace: String,
        /// The uncompressed size of all stored versions, including those of deleted entries.
        bytes: u64,
    }
}

document! {
    /// A backup in this node's data directory.
    BackupView of KeptBackup {
        /// The file name in the `backups` subdirectory of the data directory. Names sort
        /// chronologically.
        name: String,
        bytes: u64,
        /// The store revision at which the backup was taken.
        revision: u64,
        /// The creation time, as an RFC 3339 timestamp in UTC.
        created_at: String => time,
    }
}

document! {
    /// The state of an upgrade. Until it is finalized, nodes can go back to the previous release.
    UpgradeView of Upgrade {
        /// One of `pending`, `finalizing` or `finalized`.
        state: String,
        /// The format that the cluster uses.
        active_format: u32,
        /// The newest format of the responding node's release.
        supported_format: u32,
        /// The members that prevent finalization, each with the reason.
        blockers: Vec<String>,
        /// The time until automatic finalization, or null if it is turned off or blocked.
        finalize_in_seconds: Option<u64>,
        /// The file that this request saved in the responding node's `backups` directory.
        #[serde(skip_serializing_if = "Option::is_none")]
        backup: Option<String>,
        node_id: u64,
    }
}

impl UpgradeView {
    pub fn is_finalized(&self) -> bool {
        self.active_format >= self.supported_format
    }

    /// Describes the state and the next step, for the CLI and the console.
    pub fn summary(&self) -> String {
        let Self { active_format, supported_format, .. } = self;
        let next = match self.finalize_in_seconds.map(|seconds| seconds.div_ceil(60)) {
            _ if self.is_finalized() => return format!("format {active_format}, finalized"),
            _ if !self.blockers.is_empty() => self.blockers.join(", "),
            _ if self.state == "finalizing" => "finalization is in progress".into(),
            None => "automatic finalization is off, so run `llm-config cluster finalize`".into(),
            Some(0) => "automatic finalization is due; if this persists, `llm-config cluster finalize` reports why".into(),
            Some(minutes) => format!("automatic finalization in {}h {}m, or run `llm-config cluster finalize`", minutes / 60, minutes % 60),
        };
        format!(
            "format {active_format}, upgrade to {supported_format} not finalized (downgrade is possible): {next}"
        )
    }
}

document! {
    /// The state of the backups that the leader uploads.
    OffSiteBackups of OffSiteBackups {
        /// One of `off`, `starting`, `ok`, `failing` or `needs_consent`.
        state: String,
        summary: String,
        /// Null without the `backup` permission, which is also needed to see the store's errors.
        location: Option<String>,
        /// The newest verified backup that a reachable node knows of.
        latest: Option<String>,
        verified_at: Option<String> => optional_time,
        /// The age of the oldest change without an off-site backup, or 0 if there is none.
        lag_seconds: Option<u64>,
        problems: Vec<String>,
        /// Conditions that don't prevent uploads.
        notes: Vec<String>,
    }
}

impl OffSiteBackups {
    pub fn is_enabled(&self) -> bool {
        self.state != "off"
    }

    pub fn is_ok(&self) -> bool {
        self.state == "ok"
    }
}
