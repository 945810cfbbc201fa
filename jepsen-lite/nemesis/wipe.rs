//! Kills a node, erases its disk and starts an empty node with the join token. The
//! cluster must replace the old member without a command, even if the join is interrupted.

use std::thread;
use std::time::{Duration, Instant};

use rand::Rng as _;
use rand::seq::IndexedRandom as _;

use super::outage::{self, Writes};
use super::{ActiveFault, Evidence, Nemesis, Outcome, partition, wait_due};
use crate::lab::control::{self, View};
use crate::lab::{Expectation, Lab};

/// How long to wait for a stage of the join while other faults may be active.
const STAGE_TIMEOUT: Duration = Duration::from_secs(4);
/// A stage can last for only a few milliseconds.
const STAGE_POLL: Duration = Duration::from_millis(5);
/// The join timeout once all other faults are healed.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the leader needs to notice a dead voter, wait for `--dead-voter-timeout` and replace it.
const REPLACEMENT_MS: u64 = 11_000;
/// A promotion commits up to two log entries: a joint configuration and the final one.
const PROMOTION_ENTRIES: u8 = 2;

/// The progress of a join, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Waiting,
    HasId,
    OldMemberRemoved,
    Learner,
    Voter,
}

#[derive(Debug, Clone, Copy)]
enum Interruption {
    KillJoiner,
    CutJoinerPower,
    WipeJoiner,
    KillLeader,
    CutLeaderPower,
    IsolateLeader,
}

const INTERRUPTIONS: [Interruption; 6] = [
    Interruption::KillJoiner,
    Interruption::CutJoinerPower,
    Interruption::WipeJoiner,
    Interruption::KillLeader,
    Interruption::CutLeaderPower,
    Interruption::IsolateLeader,
];

#[derive(Debug)]
struct Rejoin {
    slot: u8,
    old_id: u64,
    /// The log index that the leader must apply before the next promotion entry is counted.
    awaited_index: Option<u64>,
    committed_entries: u8,
}

pub(super) fn install(nemesis: &mut Nemesis<'_>) -> anyhow::Result<Outcome> {
    if let Some(reason) = reason_to_skip(nemesis.lab) {
        return Ok(Outcome::Skipped(reason.to_owned()));
    }
    let Some(slot) = nemesis.pick_one() else { return Nemesis::skipped() };
    let role_suffix = if nemesis.leader() == Some(slot) { " (leader)" } else { "" };
    let old_id = nemesis.lab.node(slot)?.id;
    let mut name = format!("wipe node {old_id}{role_suffix} on {slot}");
    let rejoin = Rejoin { slot, old_id, awaited_index: None, committed_entries: 0 };
    nemesis.lab.wipe(slot)?;
    rejoin.start(nemesis.lab, slot)?;

    let interruption = INTERRUPTIONS.choose(nemesis.rng).filter(|_| nemesis.rng.random_bool(0.75));
    if let Some(interruption) = interruption {
        let stages = [Stage::HasId, Stage::OldMemberRemoved, Stage::Learner];
        let goal = stages[nemesis.rng.random_range(0..stages.len())];
        let stage = rejoin.wait_for(nemesis.lab, goal)?;
        if rejoin.interrupt(nemesis, *interruption)? {
            name += &format!(", {interruption:?} at stage {stage:?}");
        }
    }
    // Clients can use the node as soon as it has an ID, so they also test it while it catches up.
    rejoin.wait_for(nemesis.lab, Stage::HasId)?;
    Outcome::installed(name, &[slot], rejoin)
}

/// Starts the empty node at a new address. No other fault runs in the meantime, because the cluster
/// could then rightly replace a different node.
pub(super) fn replace(nemesis: &mut Nemesis<'_>) -> anyhow::Result<Outcome> {
    let unhealthy = (!outage::is_healthy(nemesis)).then_some("the cluster is not healthy");
    if let Some(reason) = unhealthy.or_else(|| reason_to_skip(nemesis.lab)) {
        return Ok(Outcome::Skipped(reason.to_owned()));
    }
    let spare = nemesis.lab.nodes.iter().find(|node| !node.member && node.server.is_none());
    let spare = spare.map(|node| node.slot);
    let Some((slot, old)) = spare.zip(nemesis.pick_one()) else { return Nemesis::skipped() };
    let role = if nemesis.leader() == Some(old) { "leader" } else { "follower" };
    let lab = &mut *nemesis.lab;
    let size = lab.members().len();
    set_target_size(lab, size)?;
    let old_id = lab.node(old)?.id;
    let mut name = format!("replace node {old_id} ({role}) on {old} with an empty node on {slot}");
    let rejoin = Rejoin { slot, old_id, awaited_index: None, committed_entries: 0 };
    lab.kill(old)?;
    lab.node(old)?.member = false;
    lab.node(slot)?.member = true;
    lab.wipe(slot)?;
    rejoin.start(lab, slot)?;

    let interruption = INTERRUPTIONS.choose(nemesis.rng).filter(|_| nemesis.rng.random_bool(0.5));
    // Measure across the whole replacement, or interrupt it at a random point.
    let time_ms =
        interruption.map_or(REPLACEMENT_MS, |_| nemesis.rng.random_range(0..REPLACEMENT_MS));
    let (timeout, limit) = (Duration::from_secs(1), Duration::from_secs(5));
    let writes = Writes { except: slot, large: false, timeout, limit };
    let gap = writes.longest_gap(nemesis.lab, Duration::from_millis(time_ms))?;
    if let Some(interruption) = interruption
        && rejoin.interrupt(nemesis, *interruption)?
    {
        name += &format!(", {interruption:?} after {time_ms} ms");
    }
    let mut evidence = Box::new(rejoin).heal(nemesis.lab)?;
    evidence.detail += &format!(", longest write gap {gap:.1?}");
    evidence.violation = evidence.violation.or_else(|| writes.too_long(gap, &name));
    if evidence.violation.is_none() {
        // Other faults add a voter before they remove one.
        set_target_size(nemesis.lab, 0)?;
    }
    Outcome::installed(name, &[], evidence)
}

pub fn set_target_size(lab: &Lab, voters: usize) -> anyhow::Result<()> {
    let body = serde_json::json!({"target_voters": voters});
    let mut members = lab.nodes.iter().filter(|node| node.member);
    let is_set = members.any(|node| {
        control::change(node.http(), "POST", "/api/v1/cluster/membership", Some(&body)).is_ok()
    });
    anyhow::ensure!(is_set, "no node accepted the target size {voters}");
    Ok(())
}

/// Returns a reason if losing a disk now could cost the cluster its majority permanently.
pub(super) fn reason_to_skip(lab: &Lab) -> Option<&'static str> {
    if lab.members().len() < 3 {
        return Some("a lost disk requires at least three nodes");
    }
    if lab.nodes.iter().any(|node| node.suspect) {
        return Some("another disk is already corrupt or lost");
    }
    let newest_view = lab.views().into_iter().max_by_key(|(_, view)| view.applied_index);
    let is_settled = newest_view.is_some_and(|(_, view)| is_settled(lab, &view));
    (!is_settled).then_some("no node reports the expected members")
}

/// Returns whether a view lists exactly the lab's members, as voters at their current addresses.
fn is_settled(lab: &Lab, view: &View) -> bool {
    view.members.len() == lab.members().len()
        && lab.nodes.iter().filter(|node| node.member).all(|node| {
            view.member(node.id).is_some_and(|member| member.votes() && member.raft == node.raft())
        })
}

impl Rejoin {
    /// Starts the joiner or the leader.
    fn start(&self, lab: &mut Lab, slot: u8) -> anyhow::Result<()> {
        // Keep other faults from damaging a second disk until the join is complete.
        lab.node(self.slot)?.suspect = true;
        lab.start(slot)?;
        // Unlike other suspect nodes, the joiner is not allowed to exit.
        lab.node(slot)?.expectation = Expectation::Running;
        Ok(())
    }

    fn stage(&self, lab: &mut Lab, view: Option<&View>) -> anyhow::Result<Stage> {
        let Some(id) = lab.discover_id(self.slot)? else { return Ok(Stage::Waiting) };
        Ok(match view.map(|view| (view.member(self.old_id), view.member(id))) {
            Some((None, Some(new))) if new.votes() => Stage::Voter,
            Some((None, Some(_))) => Stage::Learner,
            Some((None, None)) => Stage::OldMemberRemoved,
            Some((Some(_), _)) | None => Stage::HasId,
        })
    }

    /// Waits for a stage of the join. Returns the last stage seen, which is earlier on timeout.
    fn wait_for(&self, lab: &mut Lab, goal: Stage) -> anyhow::Result<Stage> {
        let deadline = Instant::now() + STAGE_TIMEOUT;
        loop {
            let view = lab.leader_view().map(|(_, view)| view);
            let stage = self.stage(lab, view.as_ref())?;
            if stage >= goal || Instant::now() > deadline {
                return Ok(stage);
            }
            thread::sleep(STAGE_POLL);
        }
    }

    /// Injects and heals a brief fault. Returns false if there is no leader to inject it into.
    fn interrupt(
        &self,
        nemesis: &mut Nemesis<'_>,
        interruption: Interruption,
    ) -> anyhow::Result<bool> {
        use Interruption::{
            CutJoinerPower, CutLeaderPower, IsolateLeader, KillJoiner, KillLeader, WipeJoiner,
        };
        let victim = match interruption {
            KillJoiner | CutJoinerPower | WipeJoiner => Some(self.slot),
            KillLeader | CutLeaderPower | IsolateLeader => nemesis.leader(),
        };
        let Some(victim) = victim else { return Ok(false) };
        // The longer interruptions exceed the election timeout.
        let duration = Duration::from_millis(nemesis.rng.random_range(0..2000));
        let lab = &mut *nemesis.lab;
        match interruption {
            KillJoiner | KillLeader => lab.kill(victim)?,
            CutJoinerPower | CutLeaderPower => drop(lab.cut_power(&[victim])?),
            WipeJoiner => lab.wipe(victim)?,
            IsolateLeader => {
                let cut = partition::cut_off(lab, victim)?;
                thread::sleep(duration);
                lab.network.heal(cut)?;
                return Ok(true);
            }
        }
        thread::sleep(duration);
        self.start(lab, victim)?;
        Ok(true)
    }
}

impl ActiveFault for Rejoin {
    /// Waits until the promotion is committed. The leader lists the joiner as a voter before that,
    /// while the cluster can't yet survive the loss of another disk.
    fn is_due(&mut self, lab: &mut Lab) -> anyhow::Result<bool> {
        let view = lab.leader_view().map(|(_, view)| view);
        let stage = self.stage(lab, view.as_ref())?;
        if let (Stage::Voter, Some(view)) = (stage, view)
            && self.committed_entries < PROMOTION_ENTRIES
            && view.applied_index >= *self.awaited_index.get_or_insert(view.last_log_index)
        {
            self.awaited_index = None;
            self.committed_entries += 1;
        }
        Ok(self.committed_entries == PROMOTION_ENTRIES)
    }

    fn heal(mut self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        let rejoined = wait_due(&mut *self, lab, TIMEOUT)?;
        let views = lab.views();
        let (old_id, node) = (self.old_id, lab.node(self.slot)?);
        node.suspect = false;
        let violation = (!rejoined).then(|| {
            let log = node.log_tail(4);
            format!("wiped node {old_id} was not replaced within {TIMEOUT:?}:\n{log}\n{views:#?}")
        });
        let detail =
            if rejoined { format!("rejoined as node {}", node.id) } else { "not replaced".into() };
        Ok(Evidence { effective: true, detail, violation })
    }
}
