//! Tracks the storage quota and free disk space for this node and its peers.
//!
//! Usage is measured by `log_retention`. Between measurements, it is estimated from the number of
//! bytes appended to the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use llm_config_domain::{Namespace, Operation, TxnOp};

use crate::config::Tuning;
use crate::status::SpaceStats;

/// The percentage of the quota at which a node warns and starts reclaiming space.
const NEAR_PERCENT: u64 = 90;
/// The hysteresis margin, as a divisor of the limit. To avoid flapping, a full node must clear the
/// limit by this margin before it accepts writes again.
const MARGIN_DIVISOR: u64 = 16;
/// The assumed number of on-disk copies of each entry: one in the log and one in the state.
const COPIES: u64 = 2;
/// How long a peer's out-of-space report remains valid. Peers are pinged every second.
const PEER_TTL: Duration = Duration::from_secs(5);
/// The part of the disk reserve that is kept for flushing the state, even if the quorum needs this
/// node. It is limited to half of the reserve.
const FLOOR_BYTES: u64 = 32 << 20;

/// A disk usage measurement.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Measurement {
    pub(crate) used_bytes: u64,
    /// The size of the log, which is included in `used_bytes`.
    pub(crate) log_bytes: u64,
    /// The disk capacity, or 0 if unknown.
    pub(crate) disk_capacity_bytes: u64,
    pub(crate) disk_free_bytes: u64,
    /// The number of bytes appended to the log since the process started.
    pub(crate) appended_bytes: u64,
}

impl Measurement {
    /// Estimates the used and free bytes, given the total appended since the process started.
    fn estimate(&self, appended_bytes: u64) -> (u64, u64) {
        let since = appended_bytes.saturating_sub(self.appended_bytes).saturating_mul(COPIES);
        let free = match self.disk_capacity_bytes {
            0 => u64::MAX,
            _ => self.disk_free_bytes.saturating_sub(since),
        };
        (self.used_bytes.saturating_add(since), free)
    }
}

/// Disk space accounting for a node.
pub(crate) struct Space {
    quota_bytes: u64,
    reserve_bytes: u64,
    measured: ArcSwap<Measurement>,
    /// The results of the previous check, used to apply the hysteresis margin.
    quota_full: AtomicBool,
    disk_full: AtomicBool,
    /// The free space needed for a snapshot that didn't fit, or 0.
    snapshot_bytes: AtomicU64,
    /// Set while this node transfers leadership because it is out of space.
    pub(crate) is_handing_over: AtomicBool,
    rejected: AtomicU64,
    /// When each peer last reported being out of space, and whether the cause was its disk. Read
    /// before every write, and updated at most once per second.
    peers: ArcSwap<BTreeMap<u64, (Instant, bool)>>,
    /// The largest namespaces and their sizes. Empty unless space is short.
    pub(crate) largest_namespaces: ArcSwap<Vec<(Namespace, u64)>>,
}

/// Returns whether an operation consumes space. Operations that free space or keep the cluster
/// running are always allowed.
pub(crate) fn grows(operation: &Operation) -> bool {
    match operation {
        Operation::Set(_) | Operation::Rollback(_) => true,
        Operation::Txn(txn) => {
            txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Set(_)))
        }
        _ => false,
    }
}

impl Space {
    pub(crate) fn new(tuning: &Tuning) -> Self {
        Self {
            quota_bytes: tuning.storage_quota_bytes,
            reserve_bytes: tuning.disk_reserve_bytes,
            measured: ArcSwap::default(),
            largest_namespaces: ArcSwap::default(),
            quota_full: AtomicBool::new(false),
            disk_full: AtomicBool::new(false),
            snapshot_bytes: AtomicU64::new(0),
            is_handing_over: AtomicBool::new(false),
            rejected: AtomicU64::new(0),
            peers: ArcSwap::default(),
        }
    }

    pub(crate) fn record(&self, measurement: Measurement) {
        self.measured.store(Arc::new(measurement));
        // Refresh both flags, even if there are no writes.
        if self.full(measurement.appended_bytes).is_none() {
            self.snapshot_bytes.store(0, Ordering::Relaxed);
        }
    }

    pub(crate) fn measured(&self) -> Measurement {
        **self.measured.load()
    }

    /// Returns the reason this node is full, or `None` if it is not. `appended_bytes` is the total
    /// appended since the process started.
    pub(crate) fn full(&self, appended_bytes: u64) -> Option<String> {
        let (used_bytes, free) = self.measured().estimate(appended_bytes);
        let quota = self.quota_bytes;
        let reserve = self.reserve();
        let quota_full = self.used_bytes_limit().is_some_and(|limit| used_bytes >= limit);
        let disk_full = free < self.required_free_bytes();
        self.quota_full.store(quota_full, Ordering::Relaxed);
        self.disk_full.store(disk_full, Ordering::Relaxed);
        let usage = if disk_full {
            format!("has {free} bytes of free disk space and reserves {reserve} bytes")
        } else if quota_full {
            format!("is using {used_bytes} bytes of its {quota}-byte quota")
        } else {
            return None;
        };
        let shortfall = self.shortfall_at(used_bytes, free);
        Some(format!("{usage} (free more than {shortfall} bytes to resume writes)"))
    }

    /// Returns how much the store must shrink before this node is no longer full.
    pub(crate) fn shortfall_bytes(&self) -> u64 {
        let measurement = self.measured();
        let (used_bytes, free_bytes) = measurement.estimate(measurement.appended_bytes);
        self.shortfall_at(used_bytes, free_bytes)
    }

    fn shortfall_at(&self, used_bytes: u64, free_bytes: u64) -> u64 {
        let over_quota =
            self.used_bytes_limit().map_or(0, |limit| used_bytes.saturating_sub(limit));
        over_quota.max(self.required_free_bytes().saturating_sub(free_bytes))
    }

    /// Returns the usage at which the quota is full, or `None` if there is no quota.
    fn used_bytes_limit(&self) -> Option<u64> {
        let quota = self.quota_bytes;
        (quota > 0).then(|| quota - margin(&self.quota_full, quota))
    }

    fn required_free_bytes(&self) -> u64 {
        let reserve = self.reserve();
        reserve.saturating_add(margin(&self.disk_full, reserve))
    }

    fn reserve(&self) -> u64 {
        self.reserve_bytes.max(self.snapshot_bytes.load(Ordering::Relaxed))
    }

    fn floor(&self) -> u64 {
        FLOOR_BYTES.min(self.reserve_bytes / 2)
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk_full.load(Ordering::Relaxed)
    }

    pub(crate) fn is_quota_full(&self) -> bool {
        self.quota_full.load(Ordering::Relaxed)
    }

    /// Returns whether the reserve is nearly used up, so that more entries could stop the node.
    pub(crate) fn is_exhausted(&self, appended_bytes: u64) -> bool {
        self.measured().estimate(appended_bytes).1 < self.floor()
    }

    /// Returns whether a snapshot fits next to the current state. If not, the disk counts as full
    /// until the snapshot fits, because the node can't catch up without it.
    pub(crate) fn admit_snapshot(&self, bytes: u64, appended_bytes: u64) -> bool {
        let needed = bytes.saturating_add(self.floor());
        let fits = self.measured().estimate(appended_bytes).1 >= needed;
        self.snapshot_bytes.store(if fits { 0 } else { needed }, Ordering::Relaxed);
        fits
    }

    /// Returns whether usage is close enough to a limit to justify reclaiming space.
    pub(crate) fn near(&self) -> bool {
        let measurement = self.measured();
        let low = measurement.disk_capacity_bytes > 0
            && measurement.disk_free_bytes < self.reserve_bytes.saturating_mul(2);
        low || self.quota_near(&measurement) || self.quota_full.load(Ordering::Relaxed)
    }

    fn quota_near(&self, measurement: &Measurement) -> bool {
        self.quota_bytes > 0
            && u128::from(measurement.used_bytes) * 100
                >= u128::from(self.quota_bytes) * u128::from(NEAR_PERCENT)
    }

    /// Records whether a peer reports being out of space.
    pub(crate) fn record_peer(&self, id: u64, full: bool, disk_full: bool) {
        if !full && !self.peers.load().contains_key(&id) {
            return;
        }
        self.peers.rcu(|peers| {
            let mut peers = BTreeMap::clone(peers);
            if full {
                peers.insert(id, (Instant::now(), disk_full));
            } else {
                peers.remove(&id);
            }
            peers
        });
    }

    /// Returns the peers that recently reported being out of space. Reports expire so that an
    /// unreachable peer doesn't block writes.
    pub(crate) fn full_peers(&self) -> Vec<u64> {
        let peers = self.peers.load();
        peers.iter().filter(|(_, (at, _))| at.elapsed() <= PEER_TTL).map(|(id, _)| *id).collect()
    }

    pub(crate) fn is_peer_full(&self, id: u64) -> bool {
        self.peers.load().contains_key(&id)
    }

    pub(crate) fn is_peer_disk_full(&self, id: u64) -> bool {
        self.peers.load().get(&id).is_some_and(|(_, disk_full)| *disk_full)
    }

    /// Records a rejected write.
    pub(crate) fn rejected(&self) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn stats(&self) -> SpaceStats {
        let measurement = self.measured();
        let quota_full = self.quota_full.load(Ordering::Relaxed);
        SpaceStats {
            used_bytes: measurement.used_bytes,
            quota_bytes: self.quota_bytes,
            disk_capacity_bytes: measurement.disk_capacity_bytes,
            disk_free_bytes: measurement.disk_free_bytes,
            disk_reserve_bytes: self.reserve(),
            quota_near: quota_full || self.quota_near(&measurement),
            quota_full,
            disk_full: self.is_disk_full(),
            full_peer: self.full_peers().first().copied(),
            rejected: self.rejected.load(Ordering::Relaxed),
        }
    }
}

fn margin(was_full: &AtomicBool, bound: u64) -> u64 {
    if was_full.load(Ordering::Relaxed) { bound / MARGIN_DIVISOR } else { 0 }
}

#[cfg(test)]
mod tests {
    use llm_config_domain::{Address, Compact, Delete, Txn};

    use super::*;

    fn space() -> Space {
        Space::new(&Tuning {
            storage_quota_bytes: 1600,
            disk_reserve_bytes: 160,
            ..Tuning::default()
        })
    }

    fn measured(used_bytes: u64, disk_free_bytes: u64) -> Measurement {
        Measurement {
            used_bytes,
            disk_free_bytes,
            disk_capacity_bytes: 10_000,
            ..Measurement::default()
        }
    }

    #[test]
    fn enforces_quota_with_hysteresis() {
        let space = space();
        space.record(measured(1599, 5000));
        assert_eq!(space.full(0), None);
        assert!(space.stats().quota_near && !space.stats().quota_full);
        assert!(
            space
                .full(1)
                .is_some_and(|reason| reason.contains("1601 bytes of its 1600-byte quota"))
        );
        space.record(measured(1510, 5000));
        assert!(space.full(0).is_some());
        space.record(measured(1400, 5000));
        assert_eq!(space.full(0), None);
        assert!(!space.stats().quota_near);
    }

    #[test]
    fn reason_includes_the_margin_in_the_shortfall() {
        let space = space();
        space.record(measured(1650, 5000));
        assert!(space.full(0).is_some_and(|reason| reason.contains("free more than 150 bytes")));
        space.record(measured(1650 - 151, 5000));
        assert_eq!(space.full(0), None);
    }

    #[test]
    fn enforces_disk_reserve() {
        let space = space();
        space.record(measured(0, 170));
        assert_eq!(space.full(4), None);
        assert!(space.full(6).is_some_and(|reason| reason.contains("reserves 160 bytes")));
        assert!(space.stats().disk_full && space.near());
        space.record(measured(0, 171));
        assert_eq!(space.full(0), None);
    }

    #[test]
    fn catching_up_leaves_part_of_the_reserve() {
        let space = space();
        space.record(measured(0, 100));
        assert!(space.is_disk_full() && !space.is_exhausted(10) && space.is_exhausted(11));
    }

    #[test]
    fn disk_is_full_until_snapshot_fits() {
        let space = space();
        space.record(measured(0, 1000));
        assert!(space.admit_snapshot(920, 0) && !space.admit_snapshot(921, 0));
        assert!(space.full(0).is_some_and(|reason| reason.contains("reserves 1001 bytes")));
        for free_bytes in [1100, 200] {
            space.record(measured(0, free_bytes));
            assert!(!space.is_disk_full());
        }
    }

    #[test]
    fn oversized_reserve_rejects_writes() {
        let space = Space::new(&Tuning { disk_reserve_bytes: u64::MAX, ..Tuning::default() });
        space.record(measured(0, 9000));
        assert!(space.full(0).is_some());
        assert!(space.full(0).is_some());
    }

    #[test]
    fn zero_quota_is_unlimited() {
        let space = Space::new(&Tuning { storage_quota_bytes: 0, ..Tuning::default() });
        space.record(Measurement { used_bytes: u64::MAX, ..Measurement::default() });
        assert_eq!(space.full(u64::MAX), None, "unknown disk capacity should not block writes");
        assert!(!space.near());
    }

    #[test]
    fn only_value_writes_need_space() {
        let address = Address::parse("ns", "k", "base").unwrap();
        let delete =
            Delete { address: address.clone(), expected_version: None, comment: String::new() };
        let txn = Txn {
            success: vec![TxnOp::Delete(delete.clone()), TxnOp::Get(address)],
            ..Txn::default()
        };
        for operation in [
            Operation::Delete(delete),
            Operation::Txn(txn),
            Operation::Compact(Compact { revision: 1 }),
        ] {
            assert!(!grows(&operation), "{operation:?}");
        }
    }

    #[test]
    fn peer_recovery_takes_effect_immediately() {
        let space = space();
        space.record_peer(3, true, false);
        assert_eq!(space.full_peers(), [3]);
        space.record_peer(3, false, false);
        assert!(space.full_peers().is_empty());
    }
}
