//! The parameters of a run, derived from its seed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use llm_config_replica::Tuning;
use llm_config_simdisk::Rng;

use crate::partial::Partial;

/// A deliberately injected bug that the simulation must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mistake {
    /// The disk acknowledges syncs without persisting anything.
    DiskSyncsNothing,
    VoteNotSynced,
    SnapshotsLackValues,
    /// Linearizable reads skip the leadership check.
    ReadsUnconfirmed,
    /// Retries use a new request ID.
    RetriesUnmarked,
    /// Writes are acknowledged before they are committed.
    AnswersEarly,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Kill,
    Power,
    PowerAll,
    CrashWithin,
    SyncError,
    SlowDisk,
    /// Slows down all disks and kills the leader.
    SlowDisks,
    /// Hangs one disk, usually the leader's.
    Hang,
    Partition,
    OneWay,
    Stall,
    Depose,
    Loss,
    Snapshot,
    Election,
    Transfer,
    Clock,
    Members,
}

/// The maximum rate of each fault type, in faults per minute.
const MAX_RATES: [(Fault, u64); 18] = [
    (Fault::Kill, 60),
    (Fault::Power, 60),
    (Fault::PowerAll, 20),
    (Fault::CrashWithin, 60),
    (Fault::SyncError, 25),
    (Fault::SlowDisk, 30),
    (Fault::SlowDisks, 10),
    (Fault::Hang, 10),
    (Fault::Partition, 50),
    (Fault::OneWay, 40),
    (Fault::Stall, 40),
    (Fault::Depose, 60),
    (Fault::Loss, 30),
    (Fault::Snapshot, 80),
    (Fault::Election, 40),
    (Fault::Transfer, 40),
    (Fault::Clock, 30),
    (Fault::Members, 60),
];

#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub mistake: Option<Mistake>,
    pub initial_members: u64,
    pub joiners: u64,
    pub latency_ms: (u64, u64),
    pub disk_us: (u64, u64),
    pub tuning: Tuning,
    pub history_limit: u64,
    pub clients: u64,
    pub keys: u64,
    /// Maximum time a client waits between requests.
    pub think_ms: u64,
    /// Duration of the fault injection phase.
    pub faults_ms: u64,
    /// Maximum wall-clock skew.
    pub skew_ms: u64,
    /// The rate of each fault type, in faults per minute.
    pub rates: BTreeMap<Fault, u64>,
    /// Latency of a slow disk, roughly one election timeout.
    pub slow_disk: Duration,
    /// An optional leader fault and its duration, injected after all other faults have healed.
    pub last: Option<(Fault, u64)>,
    /// The partial fault for runs without a `last` fault, and whether it affects the leader.
    pub partial: (Partial, bool),
}

impl Plan {
    pub fn of(seed: u64, mistake: Option<Mistake>) -> Self {
        let rng = &mut Rng::new(seed ^ 0x5eed);
        let latency_min = rng.between(1, 3);
        let latency = (latency_min, latency_min + [1, 4, 10, 30][pick(rng, 4)]);
        let heartbeat = rng.between(40, 100).max(latency.1 * 3);
        let election = heartbeat * rng.between(3, 5);
        let snapshot = [20, 60, 150, 400][pick(rng, 4)];
        // Disable about a third of the fault types, since runs with fewer faults make more
        // progress.
        let rates = MAX_RATES
            .map(|(fault, max)| (fault, if rng.percent(65) { rng.between(1, max) } else { 0 }));
        let rates = BTreeMap::from(rates);
        let some_ms = rng.between(2_000, 12_000);
        // Occasionally hang long enough to exceed the node's disk stall timeout.
        let hang_ms = if rng.percent(5) { 70_000 } else { some_ms };
        let initial_members = if rng.percent(35) { 5 } else { 3 };
        Self {
            seed,
            mistake,
            initial_members,
            joiners: if rates[&Fault::Members] > 0 { 2 } else { 0 },
            latency_ms: latency,
            disk_us: (100, [500, 2_000, 8_000][pick(rng, 3)]),
            history_limit: 10_000,
            tuning: Tuning {
                heartbeat_interval: Duration::from_millis(heartbeat),
                election_timeout_min: Duration::from_millis(election),
                election_timeout_max: Duration::from_millis(election * 2),
                snapshot_log_entries: snapshot,
                log_entries_kept: snapshot / rng.between(1, 10),
                log_cache_bytes: [1 << 10, 16 << 10, 1 << 20][pick(rng, 3)],
                storage_quota_bytes: 0,
                disk_reserve_bytes: 0,
                snapshot_chunk_bytes: [512, 4096, 65_536][pick(rng, 3)],
                comparison_interval: Duration::from_millis(500),
                ..Tuning::default()
            },
            clients: rng.between(3, 6),
            keys: rng.between(2, 6),
            think_ms: [10, 40, 120][pick(rng, 3)],
            faults_ms: rng.between(6_000, 12_000),
            skew_ms: [0, 50, 5_000][pick(rng, 3)],
            rates,
            slow_disk: Duration::from_millis(election) * [50, 100, 170][pick(rng, 3)] / 100,
            last: [Some((Fault::SlowDisks, some_ms)), Some((Fault::Hang, hang_ms)), None, None]
                [pick(rng, 4)],
            partial: (
                [Partial::LargePackets, Partial::DeadConnections, Partial::NewConnections]
                    [pick(rng, 3)],
                rng.percent(70),
            ),
        }
    }

    pub fn nodes(&self) -> u64 {
        self.initial_members + self.joiners
    }
}

fn pick(rng: &mut Rng, choices: u64) -> usize {
    usize::try_from(rng.below(choices)).unwrap_or(0)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tuning = &self.tuning;
        writeln!(
            f,
            "seed {}: {} initial members, up to {} joining",
            self.seed, self.initial_members, self.joiners
        )?;
        writeln!(
            f,
            "  network {:?} ms, disk {:?} us, clock skew up to {} ms",
            self.latency_ms, self.disk_us, self.skew_ms
        )?;
        writeln!(
            f,
            "  heartbeat {:?}, election {:?}..{:?}, snapshot after {} entries, {} retained, cache \
             {} B, chunks {} B",
            tuning.heartbeat_interval,
            tuning.election_timeout_min,
            tuning.election_timeout_max,
            tuning.snapshot_log_entries,
            tuning.log_entries_kept,
            tuning.log_cache_bytes,
            tuning.snapshot_chunk_bytes,
        )?;
        writeln!(
            f,
            "  {} clients, {} keys, think time up to {} ms, faults for {} ms",
            self.clients, self.keys, self.think_ms, self.faults_ms
        )?;
        writeln!(f, "  faults per minute: {:?}", self.rates)?;
        write!(f, "  slow disks {:?}, last fault {:?}", self.slow_disk, self.last)?;
        if self.last.is_none() {
            write!(f, ", partial fault {:?}", self.partial)?;
        }
        if let Some(mistake) = self.mistake {
            write!(f, "\n  injected bug: {mistake:?}")?;
        }
        Ok(())
    }
}
