//! Replica metrics, built from a single sample per scrape.

use std::time::Duration;

use llm_config_domain::audit::AuditUsage;
use llm_config_domain::{COMMAND_FORMAT, Environment, PerEnvironment};
use llm_config_replica::{EngineStats, Readings, Role, Stats, Status};
use prometheus::proto::MetricFamily;

use super::family::{counter, counters, counters_of, gauge, gauges, histogram, histograms_of};
use crate::cache::CacheSize;

#[derive(Debug, Clone)]
pub struct NodeSample {
    pub status: Status,
    pub stats: Stats,
    pub readings: Readings,
    /// Whether the node has completed its initial catch-up and has a known leader.
    pub ready: bool,
    pub leader_contact_age: Option<Duration>,
    /// Entry counts, or `None` if storage could not be read.
    pub active: Option<PerEnvironment>,
    pub audit: Option<AuditUsage>,
    pub health: Option<HealthSample>,
    /// `(current, limit)` for in-flight requests and for in-flight bytes.
    pub admitted: [(usize, usize); 2],
    pub watchers_max: usize,
    pub cache: CacheSize,
}

/// The `/health` result as numeric levels: 2 is healthy, 1 is degraded and 0 is unhealthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthSample {
    pub whole: u8,
    pub parts: [(&'static str, u8); 5],
}

impl NodeSample {
    pub(super) fn families(&self, now_ms: u64) -> Vec<MetricFamily> {
        let mut families = self.raft();
        families.extend(self.log());
        families.extend(self.storage());
        families.extend(self.audit(now_ms));
        families.extend(self.peers());
        families.extend(self.messages());
        families.extend(self.engines());
        families.extend(self.usage());
        families.extend(self.caches());
        families.extend(self.health());
        families.push(self.differing());
        families.push(self.active());
        families
    }

    fn is_leader(&self) -> bool {
        self.status.role == Role::Leader && self.status.leader_id.is_some()
    }

    fn raft(&self) -> Vec<MetricFamily> {
        let (status, stats) = (&self.status, &self.stats);
        let mut families = vec![
            gauge("llm_config_ready", flag(self.ready)),
            gauge("llm_config_revision", status.revision as f64),
            gauge("llm_config_format_active", stats.active_format.into()),
            gauge("llm_config_format_supported", COMMAND_FORMAT.into()),
            gauge(
                "llm_config_upgrade_finalize_in_seconds",
                stats.finalize_in.map_or(-1.0, |time| time.as_secs_f64()),
            ),
            gauge("llm_config_raft_has_leader", flag(status.leader_id.is_some())),
            gauge("llm_config_raft_is_leader", flag(status.role == Role::Leader)),
            gauge("llm_config_raft_has_quorum", flag(status.has_quorum)),
            gauge("llm_config_raft_term", status.term as f64),
            gauge("llm_config_raft_members", status.members.len() as f64),
            gauge("llm_config_raft_last_log_index", status.last_log_index as f64),
            gauge("llm_config_raft_committed_index", status.committed_index as f64),
            gauge("llm_config_raft_applied_index", status.applied_index as f64),
            counter("llm_config_raft_leader_changes_total", stats.leader_changes as f64),
            counter("llm_config_raft_proposals_total", stats.proposals as f64),
            counter("llm_config_raft_proposals_forwarded_total", stats.proposals_forwarded as f64),
            counters(
                "llm_config_raft_proposals_failed_total",
                "reason",
                stats.proposals_failed.map(|(reason, count)| (reason, count as f64)),
            ),
            histogram("llm_config_raft_proposal_duration_seconds", &self.readings.proposal),
            gauge("llm_config_raft_voters", self.readings.voters as f64),
            gauge("llm_config_raft_learners", self.readings.learners as f64),
            counter("llm_config_raft_elections_total", stats.elections as f64),
            gauge("llm_config_clock_ahead_seconds", stats.clock_ahead_ms as f64 / 1_000.0),
            gauge("llm_config_raft_proposals_in_flight", stats.proposals_in_flight as f64),
            counter("llm_config_raft_read_index_rounds_total", stats.read_index_rounds as f64),
            counter("llm_config_raft_read_index_reads_total", stats.read_index_reads as f64),
            counter("llm_config_raft_read_index_failures_total", stats.read_index_failures as f64),
            histogram("llm_config_raft_read_index_duration_seconds", &self.readings.read_index),
        ];
        if let Some(age) = self.readings.quorum_ack_age {
            families.push(gauge("llm_config_raft_quorum_ack_age_seconds", age.as_secs_f64()));
        }
        if let Some(age) = self.leader_contact_age {
            families.push(gauge("llm_config_raft_leader_contact_age_seconds", age.as_secs_f64()));
        }
        families
    }

    fn log(&self) -> Vec<MetricFamily> {
        let (stats, readings) = (&self.stats, &self.readings);
        let op = |op: &'static str| vec![("op", op.to_owned())];
        vec![
            histogram("llm_config_raft_log_fsync_duration_seconds", &readings.log_fsync),
            gauge("llm_config_disk_wait_seconds", readings.disk_wait.as_secs_f64()),
            gauge(
                "llm_config_raft_log_entries",
                self.status.last_log_index.saturating_sub(self.status.purged_index) as f64,
            ),
            gauge("llm_config_raft_log_size_bytes", readings.log_bytes as f64),
            gauge("llm_config_raft_purged_index", self.status.purged_index as f64),
            gauge("llm_config_raft_snapshot_index", readings.snapshot_index as f64),
            counter(
                "llm_config_raft_log_entries_appended_total",
                stats.log_entries_appended as f64,
            ),
            counter("llm_config_raft_log_appended_bytes_total", stats.log_bytes_appended as f64),
            counter("llm_config_raft_entries_applied_total", stats.entries_applied as f64),
            histogram("llm_config_raft_apply_duration_seconds", &readings.apply),
            histograms_of(
                "llm_config_raft_snapshot_duration_seconds",
                readings.snapshots.iter().map(|snapshot| (op(snapshot.op), &snapshot.durations)),
            ),
            counters_of(
                "llm_config_raft_snapshot_failures_total",
                readings
                    .snapshots
                    .iter()
                    .map(|snapshot| (op(snapshot.op), snapshot.failures as f64)),
            ),
        ]
    }

    fn storage(&self) -> Vec<MetricFamily> {
        let space = &self.stats.space;
        let causes = [
            ("quota", flag(space.quota_full)),
            ("disk", flag(space.disk_full)),
            ("peer", flag(space.full_peer.is_some())),
        ];
        vec![
            gauge(
                "llm_config_state_agreed_timestamp_seconds",
                (self.readings.state_agreed_at_ms.unwrap_or(0) / 1000) as f64,
            ),
            gauge("storage_size_bytes", space.used_bytes as f64),
            gauge("storage_quota_bytes", space.quota_bytes as f64),
            gauge("storage_quota_near", flag(space.quota_near)),
            gauges("llm_config_storage_full", "cause", causes),
            counter("llm_config_storage_refused_total", space.rejected as f64),
            gauge("storage_capacity_bytes", space.disk_capacity_bytes as f64),
            gauge("llm_config_storage_free_bytes", space.disk_free_bytes as f64),
        ]
    }

    fn audit(&self, now_ms: u64) -> Vec<MetricFamily> {
        let Some(AuditUsage { bytes, oldest_ms, retention }) = self.audit else {
            return Vec::new();
        };
        let age_ms = oldest_ms.map_or(0, |time_ms| now_ms.saturating_sub(time_ms));
        vec![
            gauge("audit_oldest_record_age_seconds", (age_ms / 1000) as f64),
            gauge("audit_retention_seconds", (retention.max_age_ms / 1000) as f64),
            gauge("audit_size_bytes", bytes as f64),
            gauge("audit_capacity_bytes", retention.max_bytes as f64),
        ]
    }

    fn differing(&self) -> MetricFamily {
        let differs = |id: &u64| flag(self.readings.differing.contains_key(id));
        let members = self.status.members.iter().map(|member| member.id);
        gauges("llm_config_state_differs", "node", members.map(|id| (id.to_string(), differs(&id))))
    }

    /// Builds the peer metrics from this node's point of view. Only the leader reports replication
    /// lag.
    fn peers(&self) -> Vec<MetricFamily> {
        let others =
            || self.status.members.iter().filter(|member| member.id != self.status.node_id);
        let reachable = others().map(|member| (member.id.to_string(), flag(member.reachable)));
        let last = self.status.last_log_index;
        let lag = others().filter_map(|member| {
            let match_index = member.matched_index.filter(|_| self.is_leader())?;
            Some((member.id.to_string(), last.saturating_sub(match_index) as f64))
        });
        vec![
            gauges("llm_config_raft_peer_reachable", "peer", reachable),
            gauges("llm_config_raft_peer_lag_entries", "peer", lag),
            gauges(
                "llm_config_raft_peer_contact_age_seconds",
                "peer",
                self.readings
                    .contact_ages
                    .iter()
                    .map(|(id, age)| (id.to_string(), age.as_secs_f64())),
            ),
        ]
    }

    fn messages(&self) -> Vec<MetricFamily> {
        let peers = &self.readings.peers;
        let labels = |rpc: &'static str, peer: u64| {
            vec![("rpc", rpc.to_owned()), ("peer", peer.to_string())]
        };
        let samples = peers.iter().flat_map(|peer| {
            peer.responded.iter().map(move |(rpc, sample)| (labels(rpc, peer.id), sample))
        });
        let failures = peers.iter().flat_map(|peer| {
            peer.failed.iter().map(move |(rpc, count)| (labels(rpc, peer.id), *count as f64))
        });
        vec![
            histograms_of("llm_config_raft_rpc_duration_seconds", samples),
            counters_of("llm_config_raft_rpc_failures_total", failures),
        ]
    }

    fn engines(&self) -> Vec<MetricFamily> {
        let each = |name, value: fn(&EngineStats) -> f64| {
            let engines = self.readings.engines.iter();
            gauges(name, "database", engines.map(|(name, stats)| (*name, value(stats))))
        };
        vec![
            each("rocksdb_memtable_bytes", |stats| stats.memtable_bytes as f64),
            each("rocksdb_level0_files", |stats| stats.level0_files as f64),
            each("rocksdb_pending_compaction_bytes", |stats| stats.pending_compaction_bytes as f64),
            each("rocksdb_running_compactions", |stats| stats.running_compactions as f64),
            each("rocksdb_running_flushes", |stats| stats.running_flushes as f64),
            each("rocksdb_write_stopped", |stats| flag(stats.write_stopped)),
            each("rocksdb_write_delayed", |stats| flag(stats.write_delayed)),
            each("rocksdb_background_errors", |stats| stats.background_errors as f64),
            each("rocksdb_estimated_keys", |stats| stats.estimated_keys as f64),
            each("rocksdb_live_data_bytes", |stats| stats.live_data_bytes as f64),
        ]
    }

    fn usage(&self) -> Vec<MetricFamily> {
        let [(requests, requests_max), (bytes, bytes_max)] = self.admitted;
        vec![
            gauge("llm_config_requests_in_flight", requests as f64),
            gauge("llm_config_requests_in_flight_max", requests_max as f64),
            gauge("llm_config_request_bytes_in_flight", bytes as f64),
            gauge("llm_config_request_bytes_in_flight_max", bytes_max as f64),
            gauge("llm_config_watchers_max", self.watchers_max as f64),
        ]
    }

    /// Builds the cache size metrics. RocksDB reports the size of the `l2` tier, but not its block
    /// count.
    fn caches(&self) -> Vec<MetricFamily> {
        let (cache, stats) = (&self.cache, &self.stats);
        let tiers = |l1: usize, l2: u64| [("l1", l1 as f64), ("l2", l2 as f64)];
        vec![
            gauges("cache_entries", "tier", [("l1", cache.entries as f64)]),
            gauges("cache_size_bytes", "tier", tiers(cache.bytes, stats.block_cache_bytes)),
            gauges(
                "cache_capacity_bytes",
                "tier",
                tiers(cache.bytes_max, stats.block_cache_capacity_bytes),
            ),
        ]
    }

    fn health(&self) -> Vec<MetricFamily> {
        let Some(health) = &self.health else { return Vec::new() };
        vec![
            gauge("health_status", f64::from(health.whole)),
            gauges(
                "health_check_status",
                "component",
                health.parts.map(|(part, level)| (part, f64::from(level))),
            ),
        ]
    }

    /// Builds the entry count metric. Followers export 0, so that summing over all nodes counts
    /// each entry once.
    fn active(&self) -> MetricFamily {
        let unknown = Environment::BUILT_IN.map(|environment| (environment, 0)).into();
        let samples =
            self.active.as_ref().unwrap_or(&unknown).iter().map(|(environment, count)| {
                (environment.as_str(), if self.is_leader() { *count as f64 } else { 0.0 })
            });
        gauges("config_active_total", "environment", samples)
    }
}

fn flag(value: bool) -> f64 {
    f64::from(u8::from(value))
}
