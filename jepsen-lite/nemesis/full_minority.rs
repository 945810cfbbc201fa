//! Fills one disk to below its reserve. Writes must continue without that node, which must keep
//! running and catch up when space returns.

use std::time::Duration;

use rand::Rng as _;

use super::outage::{Writes, is_healthy};
use super::{ActiveFault, EFFECT_TIMEOUT, Evidence, Nemesis, Outcome, wait_until};
use crate::lab::{Expectation, Lab, Node, control};

/// Slightly less than the lab's disk reserve.
const FREE_BYTES: u64 = 24 << 20;
const DISK_FULL: &str = "llm_config_storage_full{cause=\"disk\"}";
const OUTAGE_LIMIT: Duration = Duration::from_secs(5);

pub(super) fn install(nemesis: &mut Nemesis<'_>) -> anyhow::Result<Outcome> {
    let is_low = |node: &Node| node.disk.free().is_ok_and(|free| free < FREE_BYTES * 2);
    if nemesis.lab.nodes.iter().any(is_low) {
        return Ok(Outcome::Skipped("a disk is already full".to_owned()));
    }
    let healthy = is_healthy(nemesis);
    let Some((leader, follower)) = nemesis.leader_and_follower() else { return Nemesis::skipped() };
    let (role, slot) =
        if nemesis.rng.random_bool(0.5) { ("leader", leader) } else { ("follower", follower) };
    let (lab, name) = (&mut *nemesis.lab, format!("fill disk to its reserve on {role} {slot}"));
    let http = lab.node(slot)?.http();
    let filled = lab.node(slot)?.disk.fill(FREE_BYTES)?;
    // No node hangs in this fault, so a shorter timeout would only count slow writes as an outage.
    let writes = Writes { except: slot, large: false, timeout: OUTAGE_LIMIT, limit: OUTAGE_LIMIT };
    let gap = writes.longest_gap(lab, OUTAGE_LIMIT)?;
    let last_index = lab.leader_view().map_or(0, |(_, view)| view.last_log_index);
    let lag = || control::view(http).map(|view| last_index.saturating_sub(view.applied_index));
    let missed = lag().unwrap_or(0);
    let is_ready = control::is_ready(http);
    // The node's own cleanup may have freed enough space.
    let is_full =
        control::metric(lab.node(slot)?.metrics(), DISK_FULL).is_ok_and(|full| full > 0.0);
    let not_paused = (is_ready && is_full).then(|| format!("{name}: the node did not pause"));
    let violation = writes.too_long(gap, &name).or(not_paused).filter(|_| healthy);
    let detail = format!("{gap:.1?} without a write; the node missed {missed} entries");
    let mut evidence = Evidence { effective: filled > 0, detail, violation };
    if !healthy || nemesis.rng.random_bool(0.5) {
        // Other faults can make the quorum depend on this node until it runs out of space.
        lab.node(slot)?.expectation = Expectation::MayExit;
        return Outcome::installed(name, &[slot], StillFull { slot, evidence });
    }
    lab.node(slot)?.disk.free_filler()?;
    let has_caught_up = || lag().is_ok_and(|lag| lag == 0) && control::is_ready(http);
    if !wait_until(lab, EFFECT_TIMEOUT, |_| Ok(has_caught_up()))? {
        evidence.violation = Some(format!("{name}: the node did not catch up"));
    }
    Outcome::installed(name, &[], evidence)
}

/// A disk that stays full while other faults are injected.
#[derive(Debug)]
struct StillFull {
    slot: u8,
    evidence: Evidence,
}

impl ActiveFault for StillFull {
    fn heal(self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        lab.supervise()?;
        lab.node(self.slot)?.disk.free_filler()?;
        lab.recover(self.slot)?;
        Ok(self.evidence)
    }
}
