//! The nemesis, which injects faults during a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use llm_config_replica::{Advertise, MemberChange};
use llm_config_simdisk::{self as disk, Rng};

use crate::cluster::Cluster;
use crate::node::{Request, Response, Submission, address, name, set_skew};
use crate::plan::{Fault, Plan};
use crate::trace::Trace;

/// The base for nemesis request IDs, chosen to avoid client request IDs, which start at 1.
const REQUEST_ID_BASE: u64 = 1 << 40;

#[derive(Debug, Clone, Copy)]
enum Recovery {
    Start(u64),
    RestoreDiskLatency(u64),
    UnblockDisk(u64),
    NoLoss,
}

fn leader(cluster: &Cluster) -> Option<u64> {
    let leads = |id: &u64| cluster.replica(*id).is_some_and(|node| node.raft_state().leads);
    cluster.running().into_iter().find(leads)
}

pub struct Nemesis {
    plan: Plan,
    rng: Rng,
    /// The tick at which each fault type is next due.
    next: BTreeMap<Fault, u64>,
    recoveries: BTreeMap<u64, Vec<Recovery>>,
    numbers: u64,
    /// Nodes with a requested removal, which are allowed to exit.
    leaving: BTreeSet<u64>,
    /// Nodes that exited after being removed from the cluster.
    pub removed: BTreeSet<u64>,
    counts: BTreeMap<Fault, u64>,
    pub violations: Vec<String>,
}

impl Nemesis {
    pub fn new(plan: &Plan, rng: &mut Rng) -> Self {
        let mut nemesis = Self {
            plan: plan.clone(),
            rng: rng.fork(),
            next: BTreeMap::new(),
            recoveries: BTreeMap::new(),
            numbers: REQUEST_ID_BASE,
            leaving: BTreeSet::new(),
            removed: BTreeSet::new(),
            counts: BTreeMap::new(),
            violations: Vec::new(),
        };
        for id in 1..=plan.nodes() {
            nemesis.skew(id);
        }
        for fault in plan.rates.keys() {
            nemesis.schedule(*fault, 0);
        }
        nemesis
    }

    /// Returns a summary of how many faults of each type were injected.
    pub fn summary(&self) -> String {
        let counts = self.counts.iter().map(|(fault, count)| format!("{fault:?} {count}"));
        counts.collect::<Vec<_>>().join(", ")
    }

    fn schedule(&mut self, fault: Fault, now: u64) {
        if let Some(twice_the_mean) = 120_000_u64.checked_div(self.plan.rates[&fault]) {
            let gap = self.rng.between(1, twice_the_mean);
            self.next.insert(fault, now + gap);
        }
    }

    fn skew(&mut self, id: u64) {
        let max = self.plan.skew_ms;
        let ahead = i64::try_from(self.rng.between(0, max)).unwrap_or(0);
        set_skew(id, if self.rng.percent(50) { ahead } else { -ahead });
    }

    fn after(&mut self, tick: u64, recovery: Recovery) {
        self.recoveries.entry(tick).or_default().push(recovery);
    }

    /// Picks how long a machine stays down. This is usually shorter than an election, but
    /// occasionally much longer.
    fn outage(&mut self) -> u64 {
        if self.rng.percent(70) { self.rng.between(5, 400) } else { self.rng.between(1_000, 4_000) }
    }

    pub fn turn(&mut self, cluster: &mut Cluster, trace: &mut Trace) {
        self.handle_exits(cluster, trace);
        while let Some(due) = self.recoveries.first_entry().filter(|due| *due.key() <= cluster.tick)
        {
            for recovery in due.remove() {
                trace.line(cluster.tick, format_args!("{recovery:?}"));
                match recovery {
                    Recovery::Start(id) => cluster.start(id),
                    Recovery::RestoreDiskLatency(id) => cluster.reset_disk_latency(id),
                    Recovery::UnblockDisk(id) => disk::set_hanging(&name(id), false),
                    Recovery::NoLoss => cluster.set_loss(0.0),
                }
            }
        }
        if cluster.tick <= self.plan.faults_ms {
            let mut due = self.next.clone();
            due.retain(|_, next| *next <= cluster.tick);
            for fault in due.into_keys() {
                self.schedule(fault, cluster.tick);
                self.inject(fault, cluster, trace);
            }
        }
        cluster.shape_links();
    }

    /// Restarts machines whose disk is frozen or whose process has exited.
    fn handle_exits(&mut self, cluster: &mut Cluster, trace: &mut Trace) {
        for id in cluster.running() {
            let exit_reason = cluster.exit_reason(id);
            if disk::is_frozen(&name(id)) {
                let power = self.rng.percent(70);
                self.stop(cluster, id, power, trace);
                continue;
            }
            let Some(reason) = exit_reason else { continue };
            trace.line(cluster.tick, format_args!("n{id} exited: {reason}"));
            if self.leaving.contains(&id) && reason.contains("was removed from cluster") {
                cluster.stop(id, false);
                self.removed.insert(id);
            } else {
                let disk_hangs = disk::is_hanging(&name(id)) && reason.contains("the disk");
                if !disk_hangs && !cluster.disk_failed(id) {
                    self.violations.push(format!("n{id} exited unexpectedly: {reason}"));
                }
                let power = self.rng.percent(50);
                self.stop(cluster, id, power, trace);
            }
        }
    }

    fn stop(&mut self, cluster: &mut Cluster, id: u64, power: bool, trace: &mut Trace) {
        trace.line(cluster.tick, format_args!("n{id} stopped, power cut: {power}"));
        cluster.stop(id, power);
        let outage = self.outage();
        self.after(cluster.tick + outage, Recovery::Start(id));
    }

    fn inject(&mut self, fault: Fault, cluster: &mut Cluster, trace: &mut Trace) {
        let running = cluster.running();
        let Some(node) = self.rng.pick(&running).copied() else { return };
        let until = cluster.tick
            + if self.rng.percent(70) {
                self.rng.between(50, 1_000)
            } else {
                self.rng.between(1_000, 4_000)
            };
        *self.counts.entry(fault).or_default() += 1;
        trace.line(cluster.tick, format_args!("{fault:?} at n{node}, until {until}"));
        match fault {
            Fault::Kill => self.stop(cluster, node, false, trace),
            Fault::Power => self.stop(cluster, node, true, trace),
            Fault::PowerAll => {
                for id in running {
                    self.stop(cluster, id, true, trace);
                }
            }
            Fault::CrashWithin => disk::freeze_after(&name(node), self.rng.below(40)),
            Fault::SyncError => disk::fail_sync_after(&name(node), self.rng.below(10)),
            Fault::SlowDisk => {
                let max = Duration::from_millis(self.rng.between(20, 300));
                disk::set_latency(&name(node), max / 4, max);
                self.after(until, Recovery::RestoreDiskLatency(node));
            }
            Fault::SlowDisks => {
                let until = cluster.tick + self.rng.between(2_000, 6_000);
                self.slow_disks(cluster);
                for id in cluster.ids() {
                    self.after(until, Recovery::RestoreDiskLatency(id));
                }
                if let Some(leader) = leader(cluster) {
                    self.stop(cluster, leader, false, trace);
                }
            }
            Fault::Hang => {
                let leader = leader(cluster).filter(|_| self.rng.percent(80));
                let node = leader.unwrap_or(node);
                let (min, max) =
                    if self.rng.percent(70) { (1_000, 6_000) } else { (10_000, 20_000) };
                let until = cluster.tick + self.rng.between(min, max);
                trace.line(cluster.tick, format_args!("n{node}'s disk hangs until {until}"));
                disk::set_hanging(&name(node), true);
                self.after(until, Recovery::UnblockDisk(node));
            }
            Fault::Partition => self.partition(cluster, until),
            Fault::OneWay => self.one_way(cluster, node, until),
            Fault::Stall => cluster.stall(node, until),
            Fault::Depose => {
                let Some(leader) = leader(cluster) else { return };
                // Stall long enough to trigger an election, but not so long that the old leader
                // stops waiting for the delayed responses.
                let election = self.plan.tuning.election_timeout_min.as_millis() as u64;
                let until = cluster.tick + self.rng.between(election, election * 2);
                cluster.stall(leader, until);
            }
            Fault::Loss => {
                cluster.set_loss(0.002);
                self.after(until, Recovery::NoLoss);
            }
            Fault::Snapshot => {
                self.submit(cluster, node, Request::Snapshot(self.plan.tuning.log_entries_kept))
            }
            Fault::Election => self.submit(cluster, node, Request::Election),
            Fault::Transfer => {
                if let Some(target) = self.rng.pick(&running).copied() {
                    for id in running {
                        self.submit(cluster, id, Request::Transfer(target));
                    }
                }
            }
            Fault::Clock => self.skew(node),
            Fault::Members => self.change_members(cluster, node, trace),
        }
    }

    pub fn slow_disks(&self, cluster: &Cluster) {
        for id in cluster.ids() {
            disk::set_latency(&name(id), self.plan.slow_disk, self.plan.slow_disk);
        }
    }

    /// Splits the cluster into two groups, or isolates every node.
    fn partition(&mut self, cluster: &mut Cluster, until: u64) {
        let ids = cluster.ids();
        let sides: BTreeMap<u64, u64> = if self.rng.percent(85) {
            ids.iter().map(|id| (*id, self.rng.below(2))).collect()
        } else {
            ids.iter().map(|id| (*id, *id)).collect()
        };
        for a in &ids {
            for b in ids.iter().filter(|b| sides[*b] != sides[a]) {
                cluster.cut(*a, *b, until);
            }
        }
    }

    /// Blocks either inbound or outbound traffic between a node and one or all of its peers.
    fn one_way(&mut self, cluster: &mut Cluster, node: u64, until: u64) {
        let all = self.rng.percent(50);
        let block_inbound = self.rng.percent(50);
        let others: Vec<u64> = cluster.ids().into_iter().filter(|other| *other != node).collect();
        let one = self.rng.pick(&others).copied();
        for other in others.into_iter().filter(|other| all || Some(*other) == one) {
            let (from, to) = if block_inbound { (other, node) } else { (node, other) };
            cluster.cut(from, to, until);
        }
    }

    fn submit(&mut self, cluster: &Cluster, node: u64, request: Request) {
        self.numbers += 1;
        let submission =
            Submission { number: self.numbers, request, timeout: Duration::from_secs(5) };
        // Best effort: the response is ignored, and the node might be down.
        let _submitted = cluster.submit(node, submission);
    }

    fn change_members(&mut self, cluster: &mut Cluster, node: u64, trace: &mut Trace) {
        let Some(raft_state) = cluster.replica(node).map(|replica| replica.raft_state()) else {
            return;
        };
        let voters: BTreeSet<u64> = raft_state.voters.iter().flatten().copied().collect();
        let learners: Vec<u64> = raft_state.members.difference(&voters).copied().collect();
        let mut choices = Vec::new();
        let fresh = (self.plan.initial_members + 1..=self.plan.nodes())
            .find(|id| !raft_state.members.contains(id) && !self.leaving.contains(id));
        if let Some(id) = fresh {
            let addresses = Advertise { raft: address(id), ..Advertise::default() };
            choices.push(MemberChange::Add { id, addresses });
        }
        choices.extend(learners.iter().map(|id| MemberChange::Promote { id: *id }));
        if voters.len() > 3 {
            choices.extend(voters.iter().map(|id| MemberChange::Demote { id: *id }));
        }
        if raft_state.members.len() > 3 {
            choices.extend(raft_state.members.iter().map(|id| MemberChange::Remove { id: *id }));
        }
        if let Some(new) = learners.first() {
            choices.extend(voters.iter().map(|old| MemberChange::Replace { old: *old, new: *new }));
            choices.extend(voters.iter().map(|old| MemberChange::Swap { old: *old, new: *new }));
        }
        let Some(change) = self.rng.pick(&choices).cloned() else { return };
        match &change {
            MemberChange::Add { id, .. } if !cluster.contains(*id) => cluster.add(*id),
            MemberChange::Remove { id } | MemberChange::Replace { old: id, .. } => {
                self.leaving.insert(*id);
            }
            _ => {}
        }
        trace.line(cluster.tick, format_args!("sending {change:?} to n{node}"));
        self.submit(cluster, node, Request::Members(change));
    }

    /// Writes the responses to nemesis requests to the trace.
    pub fn take(&mut self, cluster: &Cluster, responses: &[(u64, Response)], trace: &mut Trace) {
        for (number, response) in responses.iter().filter(|(number, _)| *number > REQUEST_ID_BASE) {
            trace.line(cluster.tick, format_args!("nemesis request {number}: {response:?}"));
        }
    }

    /// Heals all faults and restarts any stopped machines.
    pub fn end(&mut self, cluster: &mut Cluster, trace: &mut Trace) {
        trace.line(cluster.tick, format_args!("healing all faults"));
        self.recoveries.clear();
        self.next.clear();
        cluster.heal_network();
        for id in cluster.ids() {
            disk::disarm(&name(id));
            cluster.reset_disk_latency(id);
            if !self.removed.contains(&id) {
                cluster.start(id);
            }
        }
    }
}
