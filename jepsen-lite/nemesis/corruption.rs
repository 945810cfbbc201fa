//! Corrupts a stopped node's files or replaces them with stale copies. The node must either fail to
//! start with an error that identifies the file, or serve correct data.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::Rng as _;

use super::damage::{age, copy, corrupt, is_explained, save};
use super::{ActiveFault, Evidence, Nemesis, Outcome, copies};
use crate::lab::{Expectation, Lab};

const START_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Corrupted {
    slot: u8,
    saved: PathBuf,
}

/// A fault that replaces some of a node's files with stale copies when it is healed.
#[derive(Debug)]
struct Aging {
    slot: u8,
    old: PathBuf,
    log: bool,
}

pub(super) fn install(nemesis: &mut Nemesis<'_>) -> anyhow::Result<Outcome> {
    // Limit corruption to one disk, because the cluster can't recover if a majority is corrupt.
    if nemesis.lab.nodes.iter().any(|node| node.suspect) {
        return Ok(Outcome::Skipped("another disk is already corrupt".to_owned()));
    }
    let Some(slot) = nemesis.pick_one() else { return Nemesis::skipped() };
    if nemesis.lab.members().len() == 1 {
        return copies::install(nemesis, slot);
    }
    nemesis.take_down(slot)?;
    if nemesis.rng.random_bool(0.2) {
        let old = save(nemesis.lab, slot, "old")?;
        nemesis.lab.start(slot)?;
        // Mark the node now, so that no other disk is corrupted in the meantime.
        nemesis.lab.node(slot)?.suspect = true;
        let log = nemesis.rng.random_bool(0.5);
        let name = format!("stale copy of the {} on {slot}", if log { "log" } else { "state" });
        return Outcome::installed(name, &[slot], Aging { slot, old, log });
    }
    let saved = save(nemesis.lab, slot, "saved")?;
    let node = nemesis.lab.node(slot)?;
    let description = corrupt(&node.data(), None, nemesis.rng)?.description;
    node.suspect = true;
    nemesis.lab.start(slot)?;
    let name = format!("corrupt files on {slot}: {description}");
    Outcome::installed(name, &[slot], Corrupted { slot, saved })
}

fn check_node(lab: &mut Lab, slot: u8, saved: &Path) -> anyhow::Result<Evidence> {
    // Other faults may delay startup. A timeout still shows that the node didn't reject its files.
    lab.settle(slot, START_TIMEOUT)?;
    let node = lab.node(slot)?;
    let Some(status) = node.exit_status.filter(|_| node.server.is_none()) else {
        // The checkers verify the node's responses, and it is replaced at the end of the run.
        node.expectation = Expectation::MayExit;
        return Ok(Evidence::of(true, "node kept running"));
    };
    let log = node.log_tail(4);
    let violation = (!is_explained(status, true, &log, &node.data()))
        .then(|| format!("node {slot} exited on corrupt files with {status}: {log}"));
    copy(saved, &node.data())?;
    lab.start(slot)?;
    lab.settle(slot, START_TIMEOUT)?;
    // A node can acknowledge entries before it reads the corrupt block. It must then reject the saved
    // files, and is replaced at the end of the run.
    let node = lab.node(slot)?;
    let is_outdated = node.server.is_none() && node.log_tail(1).contains("stale copy");
    if !is_outdated {
        node.suspect = false;
        node.expectation = Expectation::Running;
        if node.server.is_none() {
            // The second exit is recorded as a crash.
            lab.start(slot)?;
        }
    }
    let last = log.lines().last().unwrap_or_default();
    Ok(Evidence { effective: true, detail: format!("rejected, {status}: {last}"), violation })
}

impl ActiveFault for Corrupted {
    fn heal(self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        check_node(lab, self.slot, &self.saved)
    }
}

impl ActiveFault for Aging {
    fn heal(self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        lab.kill(self.slot)?;
        let saved = save(lab, self.slot, "saved")?;
        let description = age(&lab.node(self.slot)?.data(), &self.old, self.log)?;
        lab.start(self.slot)?;
        let mut evidence = check_node(lab, self.slot, &saved)?;
        evidence.detail = format!("{description}; {}", evidence.detail);
        Ok(evidence)
    }
}
