//! Status and statistics types that are independent of openraft.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::Advertise;
use crate::timings::{DurationSample, PeerSample, SnapshotSample};

/// The status of the log replay that runs at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replay {
    /// The node is waiting for a leader or replaying its log.
    Running,
    /// No leader has reported a commit index for some time. The state reflects what was on disk, so
    /// everything in it is committed, but newer entries may be missing.
    WithoutLeader,
    /// All entries committed before startup have been applied.
    Complete,
}

/// A node's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Accepts and replicates writes.
    Leader,
    /// Replicates the leader's log and votes in elections.
    Follower,
    /// Campaigns to become the leader.
    Candidate,
    /// Replicates the leader's log but does not vote.
    Learner,
}

impl Role {
    /// Returns the role name used in the APIs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
        }
    }
}

/// A cluster member, as seen by the local node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node ID.
    pub id: u64,
    /// The member's role. This is exact for the local node. Other members are reported as leader,
    /// follower, or learner.
    pub role: Role,
    /// The member's addresses. The HTTP and gRPC addresses are empty until it has registered.
    pub addresses: Advertise,
    /// Whether the local node has recently exchanged a message with the member.
    pub reachable: bool,
    /// Whether the member last reported less free space than its disk reserve.
    pub disk_full: bool,
    /// The highest log index known to be replicated to the member. Only available on the leader.
    pub matched_index: Option<u64>,
    /// The version the member is running. Empty until it has registered.
    pub version: String,
}

/// A node's point-in-time view of the cluster.
#[derive(Debug, Clone)]
pub struct Status {
    /// The cluster ID, or `None` before the cluster is bootstrapped.
    pub cluster_id: Option<String>,
    /// This node's ID.
    pub node_id: u64,
    /// This node's role.
    pub role: Role,
    /// The leader's ID, if known.
    pub leader_id: Option<u64>,
    /// The leader's addresses, if known.
    pub leader: Option<Advertise>,
    /// The current Raft term.
    pub term: u64,
    /// The index of this node's last log entry, or 0 if the log is empty.
    pub last_log_index: u64,
    /// The index of the last purged log entry, or 0 if nothing has been purged.
    pub purged_index: u64,
    /// The highest index known to be committed.
    pub committed_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// The latest applied revision.
    pub revision: u64,
    /// Whether the node has a leader that completes writes.
    pub has_quorum: bool,
    /// All voters and learners, ordered by ID.
    pub members: Vec<Member>,
}

impl Status {
    /// Returns the leader's ID if the leader is not responding to this node. Messages from the
    /// leader may still be arriving.
    #[must_use]
    pub fn unreachable_leader(&self) -> Option<u64> {
        let leader = self.leader_id.filter(|id| *id != self.node_id)?;
        let is_unreachable = |member: &Member| member.id == leader && !member.reachable;
        self.members.iter().any(is_unreachable).then_some(leader)
    }
}

/// Counters and gauges. Counters start at zero when the process starts.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Stats {
    /// The command format that the cluster uses.
    pub active_format: u8,
    /// See [`crate::UpgradeStatus::finalize_in`].
    pub finalize_in: Option<Duration>,
    /// The number of log fsyncs.
    pub log_fsyncs: u64,
    /// The number of log entries persisted.
    pub log_entries_appended: u64,
    /// The total size of the log entries persisted.
    pub log_bytes_appended: u64,
    /// The number of entries applied to the state.
    pub entries_applied: u64,
    /// The number of writes this node proposed as leader, including forwarded writes.
    pub proposals: u64,
    /// The number of writes forwarded to the leader.
    pub proposals_forwarded: u64,
    /// The number of failed client writes by reason, including writes with an unknown outcome.
    pub proposals_failed: [(&'static str, u64); 4],
    /// The number of writes currently in flight.
    pub proposals_in_flight: u64,
    /// The number of ReadIndex rounds. Each round serves all reads waiting on it.
    pub read_index_rounds: u64,
    /// The number of linearizable reads served through ReadIndex.
    pub read_index_reads: u64,
    /// The number of failed ReadIndex confirmations.
    pub read_index_failures: u64,
    /// The number of leader changes observed.
    pub leader_changes: u64,
    /// The number of elections this node has started.
    pub elections: u64,
    /// How far this node's wall clock is ahead of cluster time, or 0 if they agree.
    pub clock_ahead_ms: i64,
    /// The number of failed TLS handshakes on inbound connections.
    pub tls_handshake_failures: u64,
    /// The number of snapshots built.
    pub snapshots_built: u64,
    /// The number of snapshots received and installed.
    pub snapshots_installed: u64,
    /// Disk usage and limits.
    pub space: SpaceStats,
    /// The number of RocksDB block cache hits.
    pub block_cache_hits: u64,
    /// The number of RocksDB block cache misses.
    pub block_cache_misses: u64,
    /// The number of blocks evicted from the RocksDB block cache.
    pub block_cache_evictions: u64,
    /// The memory used by the RocksDB block cache.
    pub block_cache_bytes: u64,
    /// The capacity of the RocksDB block cache.
    pub block_cache_capacity_bytes: u64,
}

/// Statistics for a single RocksDB database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// The memory used by unflushed writes.
    pub memtable_bytes: u64,
    /// The number of files in level 0.
    pub level0_files: u64,
    /// The estimated number of bytes that compaction still needs to rewrite.
    pub pending_compaction_bytes: u64,
    /// The number of running compactions.
    pub running_compactions: u64,
    /// The number of running flushes.
    pub running_flushes: u64,
    /// Whether RocksDB has stopped writes until compaction catches up.
    pub write_stopped: bool,
    /// Whether RocksDB is throttling writes.
    pub write_delayed: bool,
    /// The number of background flush and compaction errors.
    pub background_errors: u64,
    /// The estimated number of keys.
    pub estimated_keys: u64,
    /// The estimated size of live data, excluding deleted and overwritten versions.
    pub live_data_bytes: u64,
}

/// Monitoring metrics that supplement [`Status`] and [`Stats`].
#[derive(Debug, Clone, PartialEq)]
pub struct Readings {
    /// The number of voting members.
    pub voters: usize,
    /// The number of non-voting members.
    pub learners: usize,
    /// The last index included in the latest snapshot, or 0 if there is no snapshot.
    pub snapshot_index: u64,
    /// The size of the log on disk.
    pub log_bytes: u64,
    /// The time since the last quorum acknowledgment. Only set on the leader.
    pub quorum_ack_age: Option<Duration>,
    /// How long the oldest pending write has been waiting for the disk.
    pub disk_wait: Duration,
    /// See [`crate::Replica::differing`].
    pub differing: BTreeMap<u64, u64>,
    /// The last time this node's state matched a majority of voters, in Unix milliseconds.
    pub state_agreed_at_ms: Option<u64>,
    /// The time since the last message exchanged with each peer.
    pub contact_ages: Vec<(u64, Duration)>,
    /// Log fsync latency.
    pub log_fsync: DurationSample,
    /// Apply latency per batch of entries.
    pub apply: DurationSample,
    /// Client write latency on this node, from proposal to response.
    pub proposal: DurationSample,
    /// ReadIndex latency for linearizable reads.
    pub read_index: DurationSample,
    /// Metrics for building, sending, and installing snapshots.
    pub snapshots: [SnapshotSample; 3],
    /// Message metrics for each peer.
    pub peers: Vec<PeerSample>,
    /// Storage engine statistics, by engine name.
    pub engines: [(&'static str, EngineStats); 2],
}

/// Disk usage, limits, and the conditions that cause writes to be rejected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceStats {
    /// The total size of the log, state, and snapshots. Hard-linked files are counted once, and
    /// backups are excluded.
    pub used_bytes: u64,
    /// The limit on `used_bytes`, or 0 if unlimited.
    pub quota_bytes: u64,
    /// The capacity of the file system containing the data directory.
    pub disk_capacity_bytes: u64,
    /// The free space on the file system containing the data directory.
    pub disk_free_bytes: u64,
    /// The minimum free space. Writes are rejected below this threshold.
    pub disk_reserve_bytes: u64,
    /// Whether at least 90% of the quota is used.
    pub quota_near: bool,
    /// Whether the quota has been reached. If so, the cluster rejects writes.
    pub quota_full: bool,
    /// Whether the disk is nearly full. If so, this node rejects writes.
    pub disk_full: bool,
    /// The ID of a peer that blocks writes because it is out of space, if any.
    pub full_peer: Option<u64>,
    /// The number of writes rejected due to insufficient space.
    pub rejected: u64,
}

/// A peer's response to [`crate::Replica::probe`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// The random ID of the peer's data directory.
    pub incarnation: String,
    /// Whether the peer was told to stop.
    pub is_stopping: bool,
}
