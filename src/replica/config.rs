//! Replica configuration and tuning parameters.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use llm_config_net::tls::NodeTls;

use crate::platform::Listener;

/// The addresses that a node advertises to clients and peers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Advertise {
    /// The REST API address, as `host:port`.
    pub http: String,
    /// The client gRPC address, as `host:port`.
    pub grpc: String,
    /// The peer gRPC address, as `host:port`.
    pub raft: String,
}

/// Options for starting a new node that waits to be added to an existing cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Join {
    /// The ID of the only cluster allowed to add the node. If `None`, any cluster can add it.
    pub cluster_id: Option<String>,
}

/// The configuration passed to [`crate::Replica::start`].
#[derive(Debug)]
pub struct Config {
    /// The node ID. It must be nonzero and must never be reused with a different disk.
    pub node_id: u64,
    /// The directory where this node stores all of its data.
    pub data_dir: PathBuf,
    /// The peer listener. The caller binds it, so that a port conflict is detected before any files
    /// are modified.
    pub raft_listener: Listener,
    /// This node's advertised addresses.
    pub advertise: Advertise,
    /// The initial members, as a map from node ID to peer address (`host:port`). Empty if the node
    /// already belongs to a cluster.
    pub initial_cluster: BTreeMap<u64, String>,
    /// Address overrides for members that have moved, used until the membership is updated.
    pub peer_addresses: BTreeMap<u64, String>,
    /// If set, the node waits to be added to an existing cluster. If the data directory already
    /// belongs to a cluster, only the cluster ID is checked.
    pub join: Option<Join>,
    /// The mutual TLS configuration for peer connections, or `None` for plaintext. The caller is
    /// responsible for watching the certificate files for changes.
    pub tls: Option<Arc<NodeTls>>,
    /// The number of versions to retain per entry. The value is replicated at cluster bootstrap.
    pub history_limit: u64,
    /// The binary version reported to other nodes.
    pub version: String,
    /// Timeouts and size limits.
    pub tuning: Tuning,
}

/// Timeouts and size limits. The defaults assume a single-region cluster with local disks.
#[derive(Debug, Clone)]
pub struct Tuning {
    /// The interval between leader heartbeats. A heartbeat times out after two intervals.
    pub heartbeat_interval: Duration,
    /// The minimum time before a candidate retries an election. See also
    /// [`Self::election_timeout`].
    pub election_timeout_min: Duration,
    /// The maximum time before a candidate retries an election. This is also the leader lease
    /// duration.
    pub election_timeout_max: Duration,
    /// The number of log entries between snapshots.
    pub snapshot_log_entries: u64,
    /// The number of log entries to retain after taking a snapshot, so that a briefly unavailable
    /// follower can catch up from the log.
    pub log_entries_kept: u64,
    /// The size of the in-memory cache of recent log entries, in bytes.
    pub log_cache_bytes: u64,
    /// The size of the RocksDB block cache, in bytes.
    pub block_cache_bytes: usize,
    /// The maximum number of in-flight writes on this node, including forwarded writes. Additional
    /// writes are rejected.
    pub proposals_in_flight_max: usize,
    /// The maximum total size of in-flight commands on this node. Additional writes are rejected.
    pub proposal_bytes_in_flight_max: usize,
    /// The number of bytes this node can store before the cluster rejects writes. 0 means
    /// unlimited.
    pub storage_quota_bytes: u64,
    /// The minimum free disk space, in bytes. Below this threshold, the disk counts as full.
    pub disk_reserve_bytes: u64,
    /// The log size that triggers a snapshot and a log purge.
    pub log_bytes_max: u64,
    /// The chunk size used when sending a snapshot.
    pub snapshot_chunk_bytes: usize,
    /// The interval between state comparisons across nodes, measured in log time. Zero disables
    /// them.
    pub comparison_interval: Duration,
    /// How long every member must run this release before the upgrade is due for finalization, or
    /// `None` to wait for an operator.
    pub auto_finalize_after: Option<Duration>,
    /// Lowers the cluster's limit on the number of changes in the change log. Only for tests.
    pub change_log_entries_max: Option<u64>,
}

impl Tuning {
    /// Returns how long a follower waits without hearing from the leader before starting an
    /// election.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.election_timeout_min * 5 / 4
    }

    /// Returns how long pending work can go without progress before it counts as stuck. This outlasts
    /// an election and a reconnection.
    #[must_use]
    pub fn progress_timeout(&self) -> Duration {
        self.election_timeout() * 4
    }

    /// Sets [`Self::election_timeout`] and scales the lease and retry timeouts proportionally.
    #[must_use]
    pub fn with_election_timeout(self, timeout: Duration) -> Self {
        Self {
            election_timeout_min: timeout * 4 / 5,
            election_timeout_max: timeout * 8 / 5,
            ..self
        }
    }
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(150),
            election_timeout_min: Duration::from_millis(600),
            election_timeout_max: Duration::from_millis(1200),
            snapshot_log_entries: 50_000,
            log_entries_kept: 10_000,
            log_cache_bytes: 8 << 20,
            block_cache_bytes: 32 << 20,
            proposals_in_flight_max: 5_000,
            proposal_bytes_in_flight_max: 64 << 20,
            storage_quota_bytes: 8 << 30,
            disk_reserve_bytes: 256 << 20,
            log_bytes_max: 1 << 30,
            snapshot_chunk_bytes: 512 << 10,
            comparison_interval: Duration::from_secs(600),
            auto_finalize_after: None,
            change_log_entries_max: None,
        }
    }
}
