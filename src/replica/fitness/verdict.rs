//! Ranks the members. This module has no I/O and no clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::History;

/// How far the cluster can rely on a member, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The member doesn't respond.
    Down,
    /// The member has diverged or lost its files, and is about to exit.
    Corrupt,
    /// The member is out of space, and the cluster continues without it.
    Paused,
    /// The member is missing committed writes, has stopped applying entries, or has a hung disk.
    Stuck,
    /// The disk is full, but the quorum needs the member. New values are rejected.
    DiskFull,
    /// The member has reached its quota, and another voter or standby has room in a larger one.
    QuotaFull,
    /// The member and a voter can't connect. That has no effect until one of them has to lead.
    Unlinked,
    /// The member works now, but failed recently.
    Recovering,
    /// The member was told to stop.
    Stopping,
    /// The member has no known fault, but hasn't shown yet that it is current and connected.
    Unproven,
    /// The member's clock is wrong. That is harmless until a majority of the voters' clocks are.
    WrongClock,
    Fit,
}

impl Verdict {
    /// Returns whether the member helps the current leader to commit.
    #[must_use]
    pub fn stores_entries(self) -> bool {
        self > Self::Stuck
    }

    /// Returns whether the member has a fault, or has had one recently.
    #[must_use]
    pub fn has_failed(self) -> bool {
        self < Self::Stopping
    }

    /// Returns whether the member would help the next leader to commit.
    #[must_use]
    pub fn is_available(self) -> bool {
        self > Self::Stopping
    }

    /// Returns whether the member has shown that it can take over another node's work immediately.
    #[must_use]
    pub fn is_dependable(self) -> bool {
        self > Self::Unproven
    }
}

/// A member's place in the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Seat {
    Leader,
    #[default]
    Voter,
    /// A learner that can be given a vote in a swap.
    Standby,
    Learner,
}

impl Seat {
    #[must_use]
    pub fn votes(self) -> bool {
        matches!(self, Self::Leader | Self::Voter)
    }
}

/// The evidence about every member, by node ID.
pub type Members = BTreeMap<u64, Evidence>;

/// What a node currently knows about a member. The default describes a voter that it hasn't heard from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    pub seat: Seat,
    pub responds: bool,
    pub is_corrupt: bool,
    pub is_paused: bool,
    pub is_stuck: bool,
    /// Whether the member has shown that it would acknowledge a write promptly.
    pub is_current: bool,
    pub is_disk_full: bool,
    /// `None` until the member has reported its quota. No quota is `u64::MAX`.
    pub quota_bytes: Option<u64>,
    pub is_quota_full: bool,
    pub is_stopping: bool,
    pub has_wrong_clock: bool,
    /// The members that this member can't connect to.
    pub unreachable: BTreeSet<u64>,
}

impl Evidence {
    /// Returns whether this member can store more than `other`'s quota allows.
    pub(crate) fn has_room_beyond(&self, other: &Self) -> bool {
        let is_larger = other.quota_bytes.is_some() && self.quota_bytes > other.quota_bytes;
        is_larger && !self.is_quota_full && !self.is_disk_full
    }
}

/// Returns the verdict on each member.
#[must_use]
pub fn judge(members: &Members, history: &History) -> BTreeMap<u64, Verdict> {
    let judge_member = |id: &u64| (*id, judge_alone(*id, members, history));
    let mut verdicts: BTreeMap<_, _> = members.keys().map(judge_member).collect();
    let links = failing_links(members);
    judge_links_between_voters(&mut verdicts, members, &links, history);

    // A learner is judged by what it would be worth as a voter. A link to a voter that has failed
    // anyway doesn't matter, and that voter may be the one to replace.
    for &(from, to) in &links {
        for (learner, voter) in [(from, to), (to, from)] {
            let is_to_voter = !members[&learner].seat.votes() && members[&voter].seat.votes();
            if is_to_voter && verdicts[&voter].is_available() {
                blame(&mut verdicts, learner, history.is_broken((from, to)));
            }
        }
    }
    verdicts
}

/// Returns the verdict on a member before its links are considered.
fn judge_alone(id: u64, members: &Members, history: &History) -> Verdict {
    let member = &members[&id];
    // With equal quotas, the store is too large for every node, and none is worse than another.
    let has_room = |other: &Evidence| other.seat != Seat::Learner && other.has_room_beyond(member);
    let has_smaller_quota = members.values().any(has_room);
    let findings = [
        (!member.responds, Verdict::Down),
        (member.is_corrupt, Verdict::Corrupt),
        (member.is_paused, Verdict::Paused),
        (member.is_stuck, Verdict::Stuck),
        (member.is_disk_full, Verdict::DiskFull),
        (member.is_quota_full && has_smaller_quota, Verdict::QuotaFull),
        (history.has_failed_recently(id), Verdict::Recovering),
        (member.is_stopping, Verdict::Stopping),
        (!member.is_current, Verdict::Unproven),
        (member.has_wrong_clock, Verdict::WrongClock),
    ];
    let worst = findings.into_iter().find(|(applies, _)| *applies);
    worst.map_or(Verdict::Fit, |(_, verdict)| verdict)
}

/// Returns the pairs of running members in which the first can't connect to the second.
pub(super) fn failing_links(members: &Members) -> BTreeSet<(u64, u64)> {
    let is_running = |id: &u64| members.get(id).is_some_and(|member| member.responds);
    let mut links = BTreeSet::new();
    for (from, member) in members.iter().filter(|(id, _)| is_running(id)) {
        links.extend(member.unreachable.iter().filter(|to| is_running(to)).map(|to| (*from, *to)));
    }
    links
}

/// Blames as few voters as it can, so that the others can all connect to each other.
fn judge_links_between_voters(
    verdicts: &mut BTreeMap<u64, Verdict>,
    members: &Members,
    all_links: &BTreeSet<(u64, u64)>,
    history: &History,
) {
    // The links of a recovering voter count, or it would recover from a link that is still broken.
    let is_candidate = |id: &u64| {
        members[id].seat.votes() && !members[id].is_stopping && verdicts[id] > Verdict::Unlinked
    };
    let mut links = all_links.clone();
    links.retain(|(from, to)| is_candidate(from) && is_candidate(to));
    loop {
        // The node with the most failing links is the likely cause. A leader is the last choice,
        // because moving its vote needs an election.
        let suspicion = |id: &u64| {
            let is_follower = members[id].seat != Seat::Leader;
            let counts = (count_peers(&links, *id), count_peers(all_links, *id));
            (counts, Reverse(verdicts[id]), is_follower, *id)
        };
        let ends = links.iter().flat_map(|(from, to)| [*from, *to]);
        let Some(suspect) = ends.max_by_key(suspicion) else { return };
        let involves_suspect = |(from, to): &(u64, u64)| *from == suspect || *to == suspect;
        for link in links.extract_if(.., involves_suspect) {
            blame(verdicts, suspect, history.is_broken(link));
        }
    }
}

/// Counts the members with which `id` has one of the `links`, in either direction.
fn count_peers(links: &BTreeSet<(u64, u64)>, id: u64) -> usize {
    let both_directions = links.iter().flat_map(|&(from, to)| [(from, to), (to, from)]);
    both_directions.filter(|(from, _)| *from == id).collect::<BTreeSet<_>>().len()
}

fn blame(verdicts: &mut BTreeMap<u64, Verdict>, id: u64, is_link_broken: bool) {
    // A link that has only just failed may lead to a node that is starting.
    let finding = if is_link_broken { Verdict::Unlinked } else { Verdict::Unproven };
    verdicts.entry(id).and_modify(|verdict| *verdict = finding.min(*verdict));
}
