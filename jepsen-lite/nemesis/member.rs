//! Replaces a member with a new node.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::seq::IndexedRandom as _;

use super::{ActiveFault, Evidence, Nemesis, Outcome};
use crate::lab::{Expectation, Lab, control};

/// The timeout for each replacement attempt while other faults may be active.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// The replacement timeout once all other faults are healed.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// A member replacement in progress. Every step is safe to retry.
#[derive(Debug)]
struct Replacement {
    old: u8,
    old_id: u64,
    new: u8,
    new_id: u64,
    done: bool,
}

pub(super) fn install(nemesis: &mut Nemesis<'_>) -> anyhow::Result<Outcome> {
    let Some(old) = nemesis.pick_one() else { return Nemesis::skipped() };
    let spares = nemesis.lab.nodes.iter().filter(|node| !node.member && node.server.is_none());
    let spares: Vec<u8> =
        spares.map(|node| node.slot).filter(|slot| !nemesis.busy.contains(slot)).collect();
    let Some(new) = spares.choose(nemesis.rng).copied() else {
        return Ok(Outcome::Skipped("no spare slot available".to_owned()));
    };
    let was_leader = nemesis.lab.leader().is_some_and(|(leader, _)| leader == old);
    let mut replacement = Replacement::start(nemesis.lab, old, new)?;
    replacement.advance(nemesis.lab, ATTEMPT_TIMEOUT)?;
    let Replacement { old_id, new_id, .. } = replacement;
    let role_suffix = if was_leader { " (leader)" } else { "" };
    Outcome::installed(
        format!("replace node {old_id}{role_suffix} with {new_id}"),
        &[old, new],
        replacement,
    )
}

impl Replacement {
    fn start(lab: &mut Lab, old: u8, new: u8) -> anyhow::Result<Self> {
        let new_id = lab.new_id();
        let old_id = lab.node(old)?.id;
        let node = lab.node(new)?;
        node.disk.wipe()?;
        node.id = new_id;
        node.suspect = false;
        lab.start(new)?;
        Ok(Self { old, old_id, new, new_id, done: false })
    }

    /// Performs the remaining steps until the timeout expires, trying another node after each
    /// error. Returns the last error.
    fn advance(&mut self, lab: &mut Lab, timeout: Duration) -> anyhow::Result<String> {
        let deadline = Instant::now() + timeout;
        let mut last_error = String::new();
        while !self.done {
            lab.supervise()?;
            for (slot, view) in lab.views() {
                if slot == self.new || self.done {
                    continue;
                }
                match self.step(lab, slot, &view) {
                    Ok(done) => self.done = done,
                    Err(error) => last_error = format!("{error:#}"),
                }
            }
            if !self.done && Instant::now() > deadline {
                return Ok(last_error);
            }
            if !self.done {
                std::thread::sleep(PAUSE);
            }
        }
        self.settle(lab)?;
        Ok(last_error)
    }

    fn violation(&self, lab: &Lab, last_error: &str) -> Option<String> {
        (!self.done).then(|| {
            let (old, new, views) = (self.old_id, self.new_id, lab.views());
            format!(
                "node {old} was not replaced by {new} within {TIMEOUT:?}: {last_error}: {views:#?}"
            )
        })
    }

    /// Sends the request for the next step to the node in `slot`. Returns true if the replacement
    /// is complete.
    fn step(&self, lab: &mut Lab, slot: u8, view: &control::View) -> anyhow::Result<bool> {
        let http = lab.node(slot)?.http();
        let (new, old) = (view.member(self.new_id), view.member(self.old_id));
        match (new, old) {
            (None, _) => {
                let node = lab.node(self.new)?;
                let body = serde_json::json!({
                    "id": self.new_id,
                    "raft": node.raft(),
                    "http": node.http().to_string(),
                    "grpc": node.grpc().to_string(),
                });
                control::change(http, "POST", "/api/v1/cluster/members", Some(&body))?;
            }
            (Some(new), _) if !new.votes() => {
                let path = format!("/api/v1/cluster/members/{}/promote", self.new_id);
                control::change(http, "POST", &path, Some(&serde_json::json!({})))?;
            }
            (Some(_), Some(_)) => {
                let node = lab.node(self.new)?;
                node.member = true;
                // A removed node exits on its own.
                lab.node(self.old)?.expectation = Expectation::MayExit;
                let path = format!("/api/v1/cluster/members/{}", self.old_id);
                control::change(http, "DELETE", &path, None)?;
            }
            (Some(_), None) => return Ok(true),
        }
        Ok(false)
    }

    fn settle(&self, lab: &mut Lab) -> anyhow::Result<()> {
        lab.node(self.new)?.member = true;
        if lab.settings().automatic_membership {
            // The node started without the join token, which it needs to accept wiped nodes.
            lab.kill(self.new)?;
            lab.start(self.new)?;
        }
        lab.kill(self.old)?;
        let old = lab.node(self.old)?;
        old.member = false;
        old.suspect = false;
        lab.publish_targets();
        Ok(())
    }
}

impl ActiveFault for Replacement {
    fn is_due(&mut self, lab: &mut Lab) -> anyhow::Result<bool> {
        if !self.done {
            self.advance(lab, ATTEMPT_TIMEOUT)?;
        }
        Ok(self.done)
    }

    fn heal(mut self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        let last_error = if self.done { String::new() } else { self.advance(lab, TIMEOUT)? };
        let violation = self.violation(lab, &last_error);
        let detail = if self.done { "membership changed" } else { "membership unchanged" };
        Ok(Evidence { effective: self.done, detail: detail.to_owned(), violation })
    }
}

/// Replaces all nodes with corrupt disks. Returns a violation if a replacement fails.
pub fn replace_suspects(lab: &mut Lab) -> anyhow::Result<Option<String>> {
    let suspect = |node: &&crate::lab::Node| node.suspect && node.member;
    let suspects: Vec<u8> = lab.nodes.iter().filter(suspect).map(|node| node.slot).collect();
    for old in suspects {
        let spare = lab.nodes.iter().find(|node| !node.member && node.server.is_none());
        let new = spare.map(|node| node.slot).context("no spare slot to replace a corrupt node")?;
        let mut replacement = Replacement::start(lab, old, new)?;
        let last_error = replacement.advance(lab, TIMEOUT)?;
        if let Some(violation) = replacement.violation(lab, &last_error) {
            return Ok(Some(violation));
        }
    }
    Ok(None)
}
