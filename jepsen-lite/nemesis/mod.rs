//! The nemesis injects and heals faults on a schedule derived from the seed. Every fault must
//! provide evidence that it had an effect, or the run is invalid.

mod clock;
mod copies;
mod corruption;
mod cuts;
mod damage;
mod delay;
mod diverged;
mod dns;
mod full_minority;
mod member;
mod outage;
pub mod partial;
mod partition;
mod plan;
mod process;
mod read;
mod relocate;
mod replace_all;
mod rollback;
mod snapshot;
mod stall;
mod starve;
mod storage;
mod thin;
mod upgrade;
pub mod wipe;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use crate::lab::doctor::Capability;
use crate::lab::shim::Field;
use crate::lab::{Lab, Node};
pub use cuts::cut_during_bootstrap;
pub use member::replace_suspects;
pub use plan::{Plan, Planned};
use replace_all::Ending;

const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for a fault to take effect. Another fault may have isolated or stopped the
/// node.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Class {
    /// Kill and restart processes.
    Kill,
    /// Kill processes and discard their unsynced data.
    Power,
    /// Pause processes with SIGSTOP.
    Pause,
    /// Repeatedly pause the leader until a new leader is elected.
    Depose,
    /// Partition nodes from each other or from clients (isolated leader, minority, halves, ring,
    /// bridge).
    Partition,
    /// Drop packets or RPCs in one direction only.
    OneWay,
    /// Drop packets, throttle links and reset connections.
    Network,
    /// Delay, reorder and duplicate packets.
    Delay,
    /// Shift wall clocks forward and backward.
    Clock,
    /// Move the leader's wall clock more than a year ahead.
    ClockAhead,
    /// Speed up or slow down monotonic clocks.
    ClockRate,
    /// Fill disks.
    DiskFull,
    /// Start nodes on full disks, then free up space.
    DiskFullStart,
    /// Fill the disk of the leader or a follower to below its reserve.
    FullMinority,
    /// Slow down disks.
    DiskSlow,
    /// Make syncs fail.
    DiskError,
    /// Make syncs hang on one node.
    Hang,
    /// Slow down all disks and kill the leader.
    SlowDisks,
    /// Make disk reads fail.
    ReadError,
    /// Corrupt, delete or roll back a stopped node's files.
    Corruption,
    /// Replace a stopped node's data directory with a stale copy.
    OldDisk,
    /// Make one node store a different value than its peers, with valid checksums.
    Diverged,
    /// Interrupt a snapshot transfer to a follower.
    Snapshot,
    /// Throttle a follower until it falls behind and needs a snapshot.
    ThinLink,
    /// Replace members with new nodes.
    Member,
    /// Erase a node's disk and restart the node, which must rejoin automatically.
    Wipe,
    /// Destroy a node and start an empty one at another address, which must replace it automatically.
    Replace,
    /// Replace every machine, as fast as readiness allows, under Python, Node and Rust applications.
    ReplaceAll,
    /// Like `replace-all`, but with SIGKILL and 30 seconds between machines.
    ReplaceAllKilled,
    /// Restart a node with a different IP address.
    Move,
    /// Delay DNS lookups by 450 ms to 5 s during a leader change.
    SlowDns,
    /// Fail DNS lookups during a leader change.
    FailingDns,
    /// Restart nodes with each other's IP addresses while DNS still returns the old ones.
    SwappedAddresses,
    /// Perform a rolling restart and transfer leadership.
    Rolling,
    /// Perform a rolling upgrade from --previous-server, including a rollback. Runs once, before
    /// any other fault.
    Upgrade,
    /// Starve a node of CPU, memory or file descriptors, or block its log output.
    Starve,
    /// Drop a node's large peer packets, as a mismatched MTU does.
    LargePackets,
    /// Drop a node's new peer connections, as a stateful firewall does, and change the leader.
    NewConnections,
    /// Silently drop the packets of one peer connection.
    DeadConnection,
    /// Block a node's state machine.
    StuckApply,
    /// Give a node a certificate that its peers reject, and change the leader.
    BadCertificate,
    /// Make syncs report success without writing anything. This breaks the store's durability
    /// assumptions, so the run is expected to fail.
    LyingSync,
}

impl Class {
    /// The faults that the store must tolerate, except those that need another release or the SDKs.
    pub const TOLERATED: [Self; 38] = [
        Self::Kill,
        Self::Power,
        Self::Pause,
        Self::Depose,
        Self::Partition,
        Self::OneWay,
        Self::Network,
        Self::Delay,
        Self::Clock,
        Self::ClockAhead,
        Self::ClockRate,
        Self::DiskFull,
        Self::DiskFullStart,
        Self::FullMinority,
        Self::DiskSlow,
        Self::DiskError,
        Self::Hang,
        Self::SlowDisks,
        Self::ReadError,
        Self::Corruption,
        Self::OldDisk,
        Self::Diverged,
        Self::Snapshot,
        Self::ThinLink,
        Self::Member,
        Self::Wipe,
        Self::Replace,
        Self::Move,
        Self::SlowDns,
        Self::FailingDns,
        Self::SwappedAddresses,
        Self::Rolling,
        Self::Starve,
        Self::LargePackets,
        Self::NewConnections,
        Self::DeadConnection,
        Self::StuckApply,
        Self::BadCertificate,
    ];

    /// The faults that let heartbeats through.
    pub const PARTIAL: [Self; 5] = [
        Self::LargePackets,
        Self::NewConnections,
        Self::DeadConnection,
        Self::StuckApply,
        Self::BadCertificate,
    ];

    pub fn needs(self) -> &'static [Capability] {
        match self {
            Self::Partition | Self::OneWay | Self::Wipe | Self::Replace => &[Capability::Rules],
            Self::LargePackets | Self::NewConnections | Self::DeadConnection => {
                &[Capability::Rules]
            }
            Self::Network => &[Capability::Rules, Capability::Throttle, Capability::Reset],
            Self::Delay => &[Capability::Wire],
            Self::Snapshot => &[Capability::Rules, Capability::Throttle],
            Self::ThinLink => &[Capability::Throttle],
            Self::DiskSlow => &[Capability::Shim, Capability::Groups],
            Self::Power
            | Self::Clock
            | Self::ClockAhead
            | Self::ClockRate
            | Self::DiskError
            | Self::Hang
            | Self::SlowDisks
            | Self::ReadError
            | Self::Diverged
            | Self::SlowDns
            | Self::FailingDns
            | Self::SwappedAddresses
            | Self::LyingSync => &[Capability::Shim],
            Self::Starve => &[Capability::Groups, Capability::Rules],
            _ => &[],
        }
    }

    /// Returns whether the fault needs frequent snapshots, either to send one to a follower or to
    /// have files to read.
    pub fn needs_snapshots(self) -> bool {
        matches!(self, Self::Snapshot | Self::ThinLink | Self::ReadError | Self::Upgrade)
    }

    /// Returns whether the fault slows nodes down instead of stopping them.
    pub fn is_slow(self) -> bool {
        matches!(
            self,
            Self::Network
                | Self::Snapshot
                | Self::ThinLink
                | Self::DiskSlow
                | Self::SlowDisks
                | Self::ClockRate
                | Self::Starve
        )
    }

    /// Returns whether nodes must address each other by DNS name.
    pub fn needs_dns(self) -> bool {
        matches!(self, Self::SlowDns | Self::FailingDns | Self::SwappedAddresses)
    }

    /// Returns whether healing the fault requires a working cluster. These faults are healed last.
    pub fn needs_cluster(self) -> bool {
        matches!(self, Self::Member | Self::Wipe | Self::Move | Self::OldDisk)
    }
}

#[derive(Debug)]
pub enum Outcome {
    Installed(Installed),
    /// The fault could not be injected, usually because other faults already affect all nodes.
    Skipped(String),
}

#[derive(Debug)]
pub struct Installed {
    pub name: String,
    /// The affected nodes, which other faults must not target.
    pub affected: BTreeSet<u8>,
    pub fault: Box<dyn ActiveFault>,
}

impl Outcome {
    fn installed(
        name: impl Into<String>,
        affected: &[u8],
        fault: impl ActiveFault + 'static,
    ) -> anyhow::Result<Self> {
        let affected = affected.iter().copied().collect();
        Ok(Self::Installed(Installed { name: name.into(), affected, fault: Box::new(fault) }))
    }
}

pub trait ActiveFault: std::fmt::Debug {
    /// Returns whether the fault is ready to be healed. A fault may wait until it has had an effect
    /// or the cluster has made progress.
    fn is_due(&mut self, _lab: &mut Lab) -> anyhow::Result<bool> {
        Ok(true)
    }
    /// Heals the fault and returns evidence of its effect.
    fn heal(self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence>;
}

/// Waits until a fault is ready to be healed. Returns false on timeout.
fn wait_due(fault: &mut impl ActiveFault, lab: &mut Lab, time: Duration) -> anyhow::Result<bool> {
    wait_until(lab, time, |lab| fault.is_due(lab))
}

/// Polls a condition. Returns false on timeout.
fn wait_until(
    lab: &mut Lab,
    timeout: Duration,
    mut condition: impl FnMut(&mut Lab) -> anyhow::Result<bool>,
) -> anyhow::Result<bool> {
    let deadline = Instant::now() + timeout;
    while !condition(lab)? {
        if Instant::now() > deadline {
            return Ok(false);
        }
        std::thread::sleep(POLL);
    }
    Ok(true)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence {
    pub effective: bool,
    pub detail: String,
    /// A violation that is not visible in the history.
    pub violation: Option<String>,
}

impl Evidence {
    fn of(effective: bool, detail: impl Into<String>) -> Self {
        Self { effective, detail: detail.into(), violation: None }
    }
}

/// Represents a fault that has already finished by the time injection returns.
impl ActiveFault for Evidence {
    fn heal(self: Box<Self>, _lab: &mut Lab) -> anyhow::Result<Evidence> {
        Ok(*self)
    }
}

/// Injects a fault. `busy` contains the nodes affected by other faults, and `alone` is true if no
/// other fault is active.
pub fn install(
    lab: &mut Lab,
    planned: &Planned,
    rng: &mut StdRng,
    busy: &BTreeSet<u8>,
    alone: bool,
) -> anyhow::Result<Outcome> {
    lab.supervise()?;
    let mut nemesis = Nemesis { lab, rng, busy, alone };
    match planned.class {
        Class::Kill => process::kill(&mut nemesis),
        Class::Power => process::power(&mut nemesis),
        Class::Pause => process::pause(&mut nemesis),
        Class::Depose => process::depose(&mut nemesis),
        Class::Rolling => process::rolling(&mut nemesis),
        Class::Upgrade => upgrade::install(&mut nemesis),
        Class::Partition => partition::install(&mut nemesis),
        Class::OneWay => partition::one_way(&mut nemesis),
        Class::Network => partition::network(&mut nemesis),
        Class::Delay => delay::install(&mut nemesis),
        Class::Clock => clock::install(&mut nemesis),
        Class::ClockAhead => clock::ahead(&mut nemesis),
        Class::ClockRate => clock::rate(&mut nemesis),
        Class::DiskFull => storage::full(&mut nemesis),
        Class::DiskFullStart => storage::full_start(&mut nemesis),
        Class::FullMinority => full_minority::install(&mut nemesis),
        Class::DiskSlow => storage::slow(&mut nemesis),
        Class::DiskError => storage::error(&mut nemesis),
        Class::Hang => stall::hang(&mut nemesis),
        Class::SlowDisks => stall::slow_disks(&mut nemesis),
        Class::LyingSync => storage::lie(&mut nemesis),
        Class::ReadError => read::install(&mut nemesis),
        Class::Corruption => corruption::install(&mut nemesis),
        Class::OldDisk => rollback::install(&mut nemesis),
        Class::Diverged => diverged::install(&mut nemesis),
        Class::Snapshot => snapshot::install(&mut nemesis),
        Class::ThinLink => thin::install(&mut nemesis),
        Class::Member => member::install(&mut nemesis),
        Class::Wipe => wipe::install(&mut nemesis),
        Class::Replace => wipe::replace(&mut nemesis),
        Class::ReplaceAll => replace_all::install(&mut nemesis, Ending::Stop),
        Class::ReplaceAllKilled => replace_all::install(&mut nemesis, Ending::Kill),
        Class::Move => relocate::install(&mut nemesis),
        Class::SlowDns => dns::slow(&mut nemesis),
        Class::FailingDns => dns::failing(&mut nemesis),
        Class::SwappedAddresses => dns::swap_addresses(&mut nemesis),
        Class::Starve => starve::install(&mut nemesis),
        Class::LargePackets
        | Class::NewConnections
        | Class::DeadConnection
        | Class::StuckApply
        | Class::BadCertificate => partial::install(&mut nemesis, planned.class),
    }
}

struct Nemesis<'a> {
    lab: &'a mut Lab,
    rng: &'a mut StdRng,
    busy: &'a BTreeSet<u8>,
    alone: bool,
}

impl Nemesis<'_> {
    /// Returns the running members that aren't affected by another fault.
    fn free(&self) -> Vec<u8> {
        let free = |slot: &u8| {
            let suspect = |node: &Node| node.slot == *slot && node.suspect;
            !self.busy.contains(slot) && !self.lab.nodes.iter().any(suspect)
        };
        self.lab.running().into_iter().filter(free).collect()
    }

    /// Returns the leader, unless it is affected by another fault.
    fn leader(&self) -> Option<u8> {
        let (leader, _) = self.lab.leader()?;
        self.free().contains(&leader).then_some(leader)
    }

    fn leader_and_follower(&mut self) -> Option<(u8, u8)> {
        let leader = self.leader()?;
        let mut followers = self.free();
        followers.retain(|slot| *slot != leader);
        Some((leader, *followers.choose(self.rng)?))
    }

    /// Picks an unaffected node, preferring the leader half of the time.
    fn pick_one(&mut self) -> Option<u8> {
        let leader = self.leader();
        if self.rng.random_bool(0.5) && leader.is_some() {
            return leader;
        }
        self.free().choose(self.rng).copied()
    }

    /// Picks one node, a majority or all nodes, excluding any affected by another fault.
    fn pick_some(&mut self) -> Option<Vec<u8>> {
        let free = self.free();
        let members = self.lab.members().len();
        let count = match self.rng.random_range(0..10) {
            0..7 => return self.pick_one().map(|slot| vec![slot]),
            7..9 => members / 2 + 1,
            _ => members,
        };
        let picked: Vec<u8> = free.choose_multiple(self.rng, count).copied().collect();
        (!picked.is_empty()).then_some(picked)
    }

    /// Randomly either kills a node or stops it gracefully.
    fn take_down(&mut self, slot: u8) -> anyhow::Result<()> {
        if self.rng.random_bool(0.5) { self.lab.kill(slot) } else { self.lab.stop(slot) }
    }

    fn skipped() -> anyhow::Result<Outcome> {
        Ok(Outcome::Skipped("all nodes are affected by other faults".to_owned()))
    }
}

/// Sums a shim counter across nodes.
fn sum(lab: &mut Lab, slots: &[u8], field: Field) -> anyhow::Result<i64> {
    slots.iter().map(|slot| lab.page(*slot)?.get(field)).sum()
}

fn format_slots(slots: &[u8]) -> String {
    let slots: Vec<_> = slots.iter().map(u8::to_string).collect();
    slots.join("+")
}
