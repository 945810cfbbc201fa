//! The simulated machines and the network that connects them.

use std::collections::BTreeMap;
use std::time::Duration;

use llm_config_replica::Replica;
use llm_config_simdisk as disk;

use crate::node::{NodeProcess, Seen, Shared, Submission, lock, name};
use crate::plan::Plan;

/// Maximum number of in-flight segments per connection. Set high because HTTP/2 does its own flow
/// control.
const TCP_SEGMENTS: usize = 65_536;
/// Probability that a failed link recovers on the next message.
const REPAIR_RATE: f64 = 0.02;

struct Machine {
    process: NodeProcess,
    running: bool,
    /// Incremented on every restart. Requests sent to an earlier incarnation are lost.
    incarnation: u64,
    failed_syncs: u64,
}

/// The active faults on a link, each stored as the tick at which it expires.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Link {
    /// Partitions in each direction: lower to higher node ID, then higher to lower.
    cut_until: [u64; 2],
    /// Until this tick, messages are delayed but not dropped.
    held_until: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    Open,
    Held,
    Cut(bool, bool),
}

pub struct Cluster {
    sim: turmoil::Sim<'static>,
    machines: BTreeMap<u64, Machine>,
    plan: Plan,
    pub seen: Shared<Seen>,
    pub tick: u64,
    links: BTreeMap<(u64, u64), Link>,
    shapes: BTreeMap<(u64, u64), Shape>,
}

impl Cluster {
    pub fn new(plan: &Plan) -> Self {
        let (min, max) = plan.latency_ms;
        let sim = turmoil::Builder::new()
            .rng_seed(plan.seed)
            .tick_duration(Duration::from_millis(1))
            .simulation_duration(Duration::from_secs(3_600))
            .min_message_latency(Duration::from_millis(min))
            .max_message_latency(Duration::from_millis(max))
            .repair_rate(REPAIR_RATE)
            .tcp_capacity(TCP_SEGMENTS)
            .enable_random_order()
            .build();
        let mut cluster = Self {
            sim,
            machines: BTreeMap::new(),
            plan: plan.clone(),
            seen: Shared::default(),
            tick: 0,
            links: BTreeMap::new(),
            shapes: BTreeMap::new(),
        };
        for id in 1..=plan.initial_members {
            cluster.add(id);
        }
        cluster
    }

    pub fn add(&mut self, id: u64) {
        disk::add(&name(id));
        self.reset_disk_latency(id);
        let process = NodeProcess::new(&self.plan, id, &self.seen);
        let factory = process.clone();
        self.sim.host(name(id), move || factory.clone().run());
        for other in self.machines.keys() {
            self.links.insert((*other.min(&id), *other.max(&id)), Link::default());
        }
        self.machines
            .insert(id, Machine { process, running: true, incarnation: 1, failed_syncs: 0 });
    }

    pub fn ids(&self) -> Vec<u64> {
        self.machines.keys().copied().collect()
    }

    pub fn contains(&self, id: u64) -> bool {
        self.machines.contains_key(&id)
    }

    pub fn is_running(&self, id: u64) -> bool {
        self.machines.get(&id).is_some_and(|machine| machine.running)
    }

    pub fn running(&self) -> Vec<u64> {
        self.ids().into_iter().filter(|id| self.is_running(*id)).collect()
    }

    pub fn incarnation(&self, id: u64) -> u64 {
        self.machines.get(&id).map_or(0, |machine| machine.incarnation)
    }

    pub fn replica(&self, id: u64) -> Option<Replica> {
        lock(&self.machines.get(&id)?.process.slot).replica.clone()
    }

    /// Returns the nodes that are accepting requests.
    pub fn open(&self) -> Vec<u64> {
        self.running().into_iter().filter(|id| self.replica(*id).is_some()).collect()
    }

    pub fn submit(&self, id: u64, submission: Submission) -> bool {
        self.machines.get(&id).is_some_and(|machine| lock(&machine.process.slot).submit(submission))
    }

    /// Drains the responses produced since the last call.
    pub fn responses(&self) -> Vec<(u64, crate::node::Response)> {
        let slots = self.machines.values().map(|machine| &machine.process.slot);
        slots.flat_map(|slot| std::mem::take(&mut lock(slot).responses)).collect()
    }

    /// Returns the exit reason if the node's process exited on its own.
    pub fn exit_reason(&self, id: u64) -> Option<String> {
        lock(&self.machines.get(&id)?.process.slot).exit_reason.clone()
    }

    /// Returns true if the node's disk is frozen or has failed a sync since the node last started.
    pub fn disk_failed(&self, id: u64) -> bool {
        let failed = disk::counters(&name(id)).failed_syncs;
        disk::is_frozen(&name(id))
            || self.machines.get(&id).is_some_and(|machine| failed > machine.failed_syncs)
    }

    pub fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| error.to_string())?;
        self.tick += 1;
        Ok(())
    }

    pub fn stop(&mut self, id: u64, power: bool) {
        let Some(machine) = self.machines.get_mut(&id) else { return };
        if !std::mem::replace(&mut machine.running, false) {
            return;
        }
        machine.incarnation += 1;
        // Freeze the disk first so that destructors can't write to it.
        disk::freeze(&name(id));
        lock(&machine.process.slot).clear();
        self.sim.crash(name(id));
        if power {
            disk::power_cut(&name(id));
        } else {
            disk::restart(&name(id));
        }
    }

    pub fn start(&mut self, id: u64) {
        let Some(machine) = self.machines.get_mut(&id) else { return };
        if std::mem::replace(&mut machine.running, true) {
            return;
        }
        machine.failed_syncs = disk::counters(&name(id)).failed_syncs;
        self.sim.bounce(name(id));
    }

    pub fn reset_disk_latency(&self, id: u64) {
        let (min, max) = self.plan.disk_us;
        disk::set_latency(&name(id), Duration::from_micros(min), Duration::from_micros(max));
    }

    /// Gives every link a fixed one-way delay.
    pub fn set_delay(&mut self, delay: Duration) {
        for (a, b) in self.links.keys() {
            self.sim.set_link_latency(name(*a), name(*b), delay);
        }
    }

    pub fn set_loss(&mut self, rate: f64) {
        self.sim.set_fail_rate(rate);
        if rate == 0.0 {
            // Force the links to be reapplied, or randomly failed links would never recover.
            self.shapes.retain(|_, shape| *shape == Shape::Held);
        }
    }

    /// Partitions a link in one direction.
    pub fn cut(&mut self, from: u64, to: u64, until: u64) {
        if let Some(link) = self.links.get_mut(&(from.min(to), from.max(to))) {
            let way = &mut link.cut_until[usize::from(from > to)];
            *way = (*way).max(until);
        }
    }

    /// Delays all messages to and from a machine.
    pub fn stall(&mut self, id: u64, until: u64) {
        for (_, link) in self.links.iter_mut().filter(|((a, b), _)| [*a, *b].contains(&id)) {
            link.held_until = link.held_until.max(until);
        }
    }

    pub fn heal_network(&mut self) {
        for link in self.links.values_mut() {
            *link = Link::default();
        }
        self.set_loss(0.0);
    }

    /// Updates the simulated links to match the faults that are active in this tick.
    pub fn shape_links(&mut self) {
        let now = self.tick;
        for (pair, link) in &self.links {
            let shape = match link.cut_until.map(|until| until > now) {
                _ if link.held_until > now => Shape::Held,
                [false, false] => Shape::Open,
                [forward, backward] => Shape::Cut(forward, backward),
            };
            let before = self.shapes.insert(*pair, shape);
            if before == Some(shape) {
                continue;
            }
            let (a, b) = (name(pair.0), name(pair.1));
            if before == Some(Shape::Held) {
                self.sim.release(a.as_str(), b.as_str());
            }
            self.sim.repair(a.as_str(), b.as_str());
            match shape {
                Shape::Open => {}
                Shape::Held => self.sim.hold(a.as_str(), b.as_str()),
                Shape::Cut(true, true) => self.sim.partition(a.as_str(), b.as_str()),
                Shape::Cut(forward, _) => {
                    let (from, to) = if forward { (a, b) } else { (b, a) };
                    self.sim.partition_oneway(from.as_str(), to.as_str());
                }
            }
        }
    }
}
