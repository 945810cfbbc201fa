//! The lasting faults of a cluster with three voters and a standby.

use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::ValueEnum;

use super::{READY_TIMEOUT, STANDBY};
use crate::lab::net::{Cut, Network, Port};
use crate::lab::shim::Field;
use crate::lab::{Lab, ballast, control};
use crate::nemesis::partial::Partial;
use crate::nemesis::{ActiveFault as _, Class};

/// Slightly longer than a disk write can take before the server calls the disk hung.
const SLOW_SYNC_MICROS: i64 = 3_000_000;
const QUOTA_FULL: &str = "llm_config_storage_full{cause=\"quota\"}";
/// The smallest quota that the server accepts.
const SMALL_QUOTA_BYTES: u64 = 64 << 20;
const BALLAST_VERSIONS: u64 = SMALL_QUOTA_BYTES * 5 / 4 / ballast::BYTES;
const CLOCK_OFFSET_NS: i64 = 60_000_000_000;
/// A flapping node is cut off for less than the swap delay, and returns for long enough to catch up.
const FLAP: [(bool, Duration); 2] =
    [(false, Duration::from_secs(8)), (true, Duration::from_secs(2))];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    LargePackets,
    NewConnections,
    StuckApply,
    BadCertificate,
    /// Each sync of a voter takes three seconds.
    SlowVoter,
    /// A voter is cut off for eight of every ten seconds.
    FlappingVoter,
    /// The data has outgrown the standby's quota.
    SmallStandby,
    /// The standby and one voter can't connect.
    UnlinkedStandby,
    /// One voter and the standby are down, and another voter's clock is ahead.
    NoSpareAndWrongClock,
}

enum Cause {
    Partial(Partial),
    Shim(Field),
    Flapping(SyncSender<()>, JoinHandle<anyhow::Result<()>>),
    Quota,
    Link(Cut),
}

pub struct Fault {
    cause: Cause,
    /// The nodes that an operation leaves alone, if it can choose.
    pub slots: Vec<u8>,
    /// The nodes that the fault has stopped.
    stopped: Vec<u8>,
}

impl Fault {
    pub fn inject(lab: &mut Lab, kind: Kind, leader: u8) -> anyhow::Result<Self> {
        let follower = leader % 3 + 1;
        let mut slots = vec![follower];
        let mut stopped = Vec::new();
        let mut partial = |class| Partial::inject(lab, class, &[follower]).map(Cause::Partial);
        let cause = match kind {
            Kind::LargePackets => partial(Class::LargePackets)?,
            Kind::NewConnections => partial(Class::NewConnections)?,
            Kind::StuckApply => partial(Class::StuckApply)?,
            Kind::BadCertificate => partial(Class::BadCertificate)?,
            Kind::SlowVoter => {
                lab.page(follower)?.set(Field::SyncDelay, SLOW_SYNC_MICROS)?;
                Cause::Shim(Field::SyncDelay)
            }
            Kind::FlappingVoter => flap(lab.network.clone(), follower),
            Kind::SmallStandby => {
                let http = lab.node(leader)?.http();
                (0..BALLAST_VERSIONS).try_for_each(|_| ballast::load(http, rand::random))?;
                slots = vec![STANDBY];
                restart_standby(lab, vec![format!("--storage-quota={SMALL_QUOTA_BYTES}")])?;
                Cause::Quota
            }
            Kind::UnlinkedStandby => {
                slots.push(STANDBY);
                let [a, b] = [follower, STANDBY].map(|slot| Port::Node(slot).veth());
                let rules =
                    [format!("iifname {a} oifname {b}"), format!("iifname {b} oifname {a}")];
                Cause::Link(lab.network.cut(&rules)?)
            }
            Kind::NoSpareAndWrongClock => {
                stopped = vec![STANDBY, follower % 3 + 1];
                stopped.iter().try_for_each(|slot| lab.kill(*slot))?;
                lab.page(follower)?.set(Field::WallOffset, CLOCK_OFFSET_NS)?;
                Cause::Shim(Field::WallOffset)
            }
        };
        Ok(Self { cause, slots, stopped })
    }

    /// Returns whether the cluster has three nodes that work and can connect to each other.
    pub fn leaves_three_good_nodes(&self) -> bool {
        self.stopped.is_empty()
    }

    pub fn heal(self, lab: &mut Lab) -> anyhow::Result<()> {
        match self.cause {
            Cause::Partial(partial) => drop(Box::new(partial).heal(lab)?),
            Cause::Shim(field) => lab.page(self.slots[0])?.set(field, 0)?,
            Cause::Flapping(stop, thread) => {
                drop(stop);
                let Ok(result) = thread.join() else { bail!("the flapping thread panicked") };
                result?;
            }
            Cause::Quota => {
                let is_full = control::metric(lab.node(STANDBY)?.metrics(), QUOTA_FULL)? > 0.0;
                ensure!(is_full, "the standby's quota is not full");
                restart_standby(lab, Vec::new())?;
            }
            Cause::Link(cut) => lab.network.heal(cut)?,
        }
        self.stopped.iter().try_for_each(|slot| lab.start(*slot))
    }
}

fn restart_standby(lab: &mut Lab, options: Vec<String>) -> anyhow::Result<()> {
    lab.stop(STANDBY)?;
    lab.node(STANDBY)?.options = options;
    lab.start(STANDBY)?;
    lab.settle(STANDBY, READY_TIMEOUT)
}

fn flap(network: Network, slot: u8) -> Cause {
    let (stop, stopped) = mpsc::sync_channel(1);
    let thread = thread::spawn(move || {
        for (is_connected, duration) in FLAP.into_iter().cycle() {
            network.set_connected(Port::Node(slot), is_connected)?;
            if stopped.recv_timeout(duration) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        network.set_connected(Port::Node(slot), true)
    });
    Cause::Flapping(stop, thread)
}
