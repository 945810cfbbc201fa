//! Disk stalls: either syncs hang on one node, or all disks are slow when the leader is killed. In
//! both cases, writes must resume quickly.

use std::time::Duration;

use rand::Rng as _;

use super::outage::{Writes, is_healthy};
use super::{ActiveFault, Evidence, Nemesis, Outcome, format_slots, sum};
use crate::lab::shim::Field;
use crate::lab::{Expectation, Lab};
use crate::observer;

const HOUR_US: i64 = 3_600_000_000;
/// How long syncs hang before other faults can be injected.
const HANG_TIME: Duration = Duration::from_secs(5);
/// The disk space needed for the large values, in both the log and the state.
const LARGE_ROOM_BYTES: u64 = 160 << 20;

#[derive(Debug)]
struct Hung {
    slot: u8,
    before: i64,
    gap: Duration,
    outage_violation: Option<String>,
    /// Whether the disk recovers when the fault is healed. If not, its power is cut.
    recovers: bool,
}

pub(super) fn hang(nemesis: &mut Nemesis<'_>) -> anyhow::Result<Outcome> {
    if nemesis.lab.members().len() < 2 {
        return Ok(Outcome::Skipped("no other node to write through".to_owned()));
    }
    let healthy = is_healthy(nemesis);
    let leader = nemesis.leader();
    let first = leader.filter(|_| nemesis.rng.random_bool(0.5));
    let Some(slot) = first.or_else(|| nemesis.pick_one()) else { return Nemesis::skipped() };
    let [large, recovers] = [(); 2].map(|()| nemesis.rng.random_bool(0.5));
    let lab = &mut *nemesis.lab;
    let large = large && lab.node(slot)?.disk.free()? > LARGE_ROOM_BYTES;
    let before = sum(lab, &[slot], Field::SyncsAffected)?;
    // The node can't make progress, so it is allowed to exit.
    lab.node(slot)?.expectation = Expectation::MayExit;
    lab.page(slot)?.set(Field::SyncDelay, HOUR_US)?;
    let (timeout, limit) = (Duration::from_secs(1), Duration::from_secs(5));
    let writes = Writes { except: slot, large, timeout, limit };
    let gap = writes.longest_gap(lab, HANG_TIME)?;
    let role = if leader == Some(slot) { "leader " } else { "" };
    let suffix = if large { " during large writes" } else { "" };
    let name = format!("hang syncs on {role}{slot}{suffix}");
    let outage_violation = writes.too_long(gap, &name).filter(|_| healthy);
    Outcome::installed(name, &[slot], Hung { slot, before, gap, outage_violation, recovers })
}

impl ActiveFault for Hung {
    fn heal(self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        let Self { slot, before, gap, outage_violation, recovers } = *self;
        let affected_syncs = sum(lab, &[slot], Field::SyncsAffected)? - before;
        lab.supervise()?;
        let status = lab.node(slot)?.exit_status;
        let violation = status.filter(|status| status.code() != Some(1));
        let violation = violation.map(|status| {
            format!("node {slot} exited with {status} after its syncs hung; expected exit code 1")
        });
        let unsynced = if recovers { Vec::new() } else { lab.cut_power(&[slot])? };
        lab.page(slot)?.set(Field::SyncDelay, 0)?;
        lab.recover(slot)?;
        let exit_status =
            status.map_or_else(|| "kept running".to_owned(), |status| status.to_string());
        let recovery = if recovers { "disk recovered".to_owned() } else { format!("{unsynced:?}") };
        let detail = format!(
            "{affected_syncs} syncs hung; {gap:.1?} without a write; {exit_status}; then {recovery}"
        );
        Ok(Evidence {
            effective: affected_syncs > 0,
            detail,
            violation: violation.or(outage_violation),
        })
    }
}

#[derive(Debug)]
struct SlowDisks {
    slots: Vec<u8>,
    before: i64,
    gap: Duration,
    violation: Option<String>,
}

pub(super) fn slow_disks(nemesis: &mut Nemesis<'_>) -> anyhow::Result<Outcome> {
    let healthy = is_healthy(nemesis);
    let slots = nemesis.free();
    let Some(leader) = nemesis.leader().filter(|_| slots.len() == nemesis.lab.members().len())
    else {
        return Nemesis::skipped();
    };
    let millis = [300, 600, 1000][nemesis.rng.random_range(0..3)];
    let lab = &mut *nemesis.lab;
    let before = sum(lab, &slots, Field::SyncsAffected)?;
    for slot in &slots {
        lab.page(*slot)?.set(Field::SyncDelay, millis * 1000)?;
    }
    lab.kill(leader)?;
    // Allow for an election, plus queued writes that each wait up to a second for a sync.
    let (timeout, limit) = (Duration::from_secs(5), Duration::from_secs(25));
    let writes = Writes { except: leader, large: false, timeout, limit };
    let gap = writes.longest_gap(lab, Duration::ZERO)?;
    let append_timeout = reported_append_timeout(lab);
    lab.start(leader)?;
    let name =
        format!("delay syncs on {} by {millis} ms and kill leader {leader}", format_slots(&slots));
    let violation = writes.too_long(gap, &name).or(append_timeout).filter(|_| healthy);
    Outcome::installed(name, &slots.clone(), SlowDisks { slots, before, gap, violation })
}

/// Returns a violation if the leader has given up on an append to a slow disk. That restarts the
/// stream and blames the connection, which the probe's writes don't show.
fn reported_append_timeout(lab: &Lab) -> Option<String> {
    let targets = lab.targets.now();
    let mut samples = targets.iter().filter_map(|target| observer::claims(target).ok());
    let sample = samples.find(|sample| sample.problems.contains("append request timed out"))?;
    Some(format!("node {} didn't wait for a slow disk: {}", sample.node, sample.problems))
}

impl ActiveFault for SlowDisks {
    fn heal(self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        for slot in &self.slots {
            lab.page(*slot)?.set(Field::SyncDelay, 0)?;
        }
        let affected_syncs = sum(lab, &self.slots, Field::SyncsAffected)? - self.before;
        let detail = format!("{affected_syncs} syncs delayed; {:.1?} without a write", self.gap);
        Ok(Evidence { effective: affected_syncs > 0, detail, violation: self.violation })
    }
}
