//! Runs a single seed. A run injects random faults, then one lasting fault, then a
//! cluster-wide power failure. The cluster must recover after each phase, and the history is
//! checked at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use llm_config_domain::{QueryError, RevisionChanges, query};
use llm_config_replica::Replica;
use llm_config_replica::simulation::set_world;
use llm_config_simdisk as disk;
use llm_config_simdisk::Rng;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::clients::{Clients, large_probe, probe};
use crate::cluster::Cluster;
use crate::history::Totals;
use crate::invariants::Invariants;
use crate::nemesis::Nemesis;
use crate::node::{Request, Response, SimWorld, Submission, name};
use crate::partial::{self, Partial};
use crate::plan::{Fault, Mistake, Plan};
use crate::trace::Trace;

/// Maximum time for a healed cluster to resume serving and converge.
const RECOVERY_MS: u64 = 60_000;
/// Maximum time for a healthy majority to resume writes during a partial fault.
const RESUME_MS: u64 = 10_000;
const PROBE_MS: u64 = 250;
/// Interval between state comparisons across nodes.
const COMPARE_MS: u64 = 250;
/// The base for the request IDs of recovery probes.
const PROBE_ID_BASE: u64 = 1 << 50;
const SHOWN_MAX: usize = 10;

struct Run {
    plan: Plan,
    cluster: Cluster,
    clients: Clients,
    nemesis: Nemesis,
    invariants: Invariants,
    trace: Trace,
    violations: Vec<String>,
    probes: u64,
}

struct Verdict {
    totals: Totals,
    violations: Vec<String>,
}

pub fn run(
    seed: u64,
    mistake: Option<Mistake>,
    trace: Option<PathBuf>,
    log: Option<tracing::Level>,
) -> Result<ExitCode, String> {
    if let Some(level) = log {
        tracing_subscriber::fmt().with_max_level(level).without_time().with_ansi(false).init();
    }
    let plan = Plan::of(seed, mistake);
    println!("{plan}");
    let _clocks = seed_process(seed);
    inject_bug(mistake);
    let trace =
        Trace::new(trace).map_err(|error| format!("failed to create trace file: {error}"))?;
    let mut run = Run::new(plan, trace);
    let verdict = match std::panic::catch_unwind(AssertUnwindSafe(|| run.all())) {
        Ok(verdict) => verdict,
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
            Verdict { totals: Totals::default(), violations: vec![format!("panic: {text}")] }
        }
    };
    println!("faults: {}", run.nemesis.summary());
    println!(
        "{} ms, {} entries committed, {} elections, {} snapshots installed, disks {:?}",
        run.cluster.tick,
        run.invariants.committed_entries(),
        run.invariants.elections,
        run.invariants.installs,
        disks(&run.cluster),
    );
    println!("{:?}", verdict.totals);
    let (hash, lines) =
        run.trace.finish().map_err(|error| format!("failed to write trace: {error}"))?;
    println!("trace: {hash:016x}, {lines} lines");
    if verdict.violations.is_empty() {
        println!("verdict: pass");
        return Ok(ExitCode::SUCCESS);
    }
    for violation in verdict.violations.iter().take(SHOWN_MAX) {
        println!("violation: {violation}");
    }
    println!("verdict: VIOLATION ({})", verdict.violations.len());
    Ok(ExitCode::FAILURE)
}

/// Makes this process deterministic until the guard is dropped.
pub fn seed_process(seed: u64) -> mad_turmoil::time::SimClocksGuard {
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let clocks = mad_turmoil::time::SimClocksGuard::init();
    set_world(Box::new(SimWorld));
    disk::seed(seed);
    clocks
}

fn inject_bug(mistake: Option<Mistake>) {
    match mistake {
        Some(Mistake::DiskSyncsNothing) => disk::set_lying(Some(|_| true)),
        Some(Mistake::VoteNotSynced) => {
            disk::set_lying(Some(|bytes| bytes.windows(5).any(|key| key == b"\0vote")));
        }
        Some(Mistake::SnapshotsLackValues) => rocksdb::simulated::corrupt_checkpoints(),
        // These bugs are implemented in `node` and `clients`.
        Some(Mistake::ReadsUnconfirmed | Mistake::RetriesUnmarked | Mistake::AnswersEarly)
        | None => {}
    }
}

fn disks(cluster: &Cluster) -> disk::Counters {
    cluster.ids().into_iter().fold(disk::Counters::default(), |sum, id| {
        let one = disk::counters(&name(id));
        disk::Counters {
            operations: sum.operations + one.operations,
            failed_syncs: sum.failed_syncs + one.failed_syncs,
            lost: sum.lost + one.lost,
            torn: sum.torn + one.torn,
        }
    })
}

impl Run {
    fn new(plan: Plan, trace: Trace) -> Self {
        let mut rng = Rng::new(plan.seed);
        Self {
            clients: Clients::new(&plan, &mut rng),
            nemesis: Nemesis::new(&plan, &mut rng),
            cluster: Cluster::new(&plan),
            invariants: Invariants::default(),
            trace,
            violations: Vec::new(),
            probes: PROBE_ID_BASE,
            plan,
        }
    }

    fn all(&mut self) -> Verdict {
        let totals = self.phases().unwrap_or_else(|violation| {
            self.violations.push(violation);
            Totals::default()
        });
        let mut violations = std::mem::take(&mut self.invariants.violations);
        violations.append(&mut self.nemesis.violations);
        violations.append(&mut self.violations);
        Verdict { totals, violations }
    }

    /// Runs all phases. Returns an error if a violation aborts the run.
    fn phases(&mut self) -> Result<Totals, String> {
        while self.cluster.tick < self.plan.faults_ms {
            self.tick()?;
        }
        self.nemesis.end(&mut self.cluster, &mut self.trace);
        self.recover("after the faults")?;
        if let Some((fault, duration_ms)) = self.plan.last {
            self.lose_leader(fault, duration_ms)?;
        } else {
            self.survive_partial_fault()?;
        }
        for id in self.cluster.running() {
            self.cluster.stop(id, true);
        }
        self.trace.line(self.cluster.tick, format_args!("cutting power to all nodes"));
        for _ in 0..self.plan.tuning.election_timeout_max.as_millis() {
            self.step()?;
        }
        for id in self.cluster.ids() {
            if !self.nemesis.removed.contains(&id) {
                self.cluster.start(id);
            }
        }
        self.recover("after the cluster-wide power failure")?;
        self.check_history()
    }

    fn step(&mut self) -> Result<Vec<(u64, Response)>, String> {
        self.cluster.step()?;
        let responses = self.cluster.responses();
        self.invariants.check(&self.cluster, &mut self.trace);
        if self.invariants.violations.is_empty() && self.nemesis.violations.is_empty() {
            Ok(responses)
        } else {
            Err(format!("run aborted at tick {}", self.cluster.tick))
        }
    }

    fn tick(&mut self) -> Result<Vec<(u64, Response)>, String> {
        let responses = self.step()?;
        self.clients.turn(&self.cluster, &responses, &mut self.trace);
        self.nemesis.take(&self.cluster, &responses, &mut self.trace);
        self.nemesis.turn(&mut self.cluster, &mut self.trace);
        if self.cluster.tick.is_multiple_of(COMPARE_MS) {
            self.compare_states();
        }
        Ok(responses)
    }

    /// Hangs the leader's disk, or kills the leader while all disks are slow, and checks that
    /// clients can still write.
    fn lose_leader(&mut self, fault: Fault, duration_ms: u64) -> Result<(), String> {
        let Some(raft_state) = self.leader().map(|leader| leader.raft_state()) else {
            return Ok(());
        };
        if raft_state.voters.iter().any(|voters| voters.len() < 3) {
            // The remaining voters couldn't form a quorum.
            return Ok(());
        }
        let (leader, started) = (raft_state.vote.node, self.cluster.tick);
        self.trace.line(started, format_args!("injecting {fault:?} on leader n{leader}"));
        let pause_max_ms = if fault == Fault::Hang {
            disk::set_hanging(&name(leader), true);
            8_000
        } else {
            self.nemesis.slow_disks(&self.cluster);
            self.cluster.stop(leader, false);
            15_000
        };
        self.clients.paused = false;
        let mut written = started;
        while written < started + duration_ms {
            let responses = self.tick()?;
            if responses.iter().any(|(_, response)| matches!(response, Response::Written { .. })) {
                written = self.cluster.tick;
            }
            if self.cluster.tick > written + pause_max_ms {
                return Err(format!(
                    "no write succeeded for {pause_max_ms} ms during {fault:?} on leader \
                     n{leader}: {}",
                    self.describe()
                ));
            }
        }
        self.nemesis.end(&mut self.cluster, &mut self.trace);
        self.recover("after the last fault")
    }

    /// Leaves a partial fault in place, and checks that every other voter completes a large write.
    fn survive_partial_fault(&mut self) -> Result<(), String> {
        let Some(raft_state) = self.leader().map(|leader| leader.raft_state()) else {
            return Ok(());
        };
        let running = BTreeSet::from_iter(self.cluster.open());
        let can_lose_one = |set: &BTreeSet<u64>| (set & &running).len() > set.len() / 2 + 1;
        if !raft_state.voters.iter().all(can_lose_one) {
            return Ok(());
        }
        let leader = raft_state.vote.node;
        let mut waiting = &raft_state.voters[0] & &running;
        let follower = waiting.iter().copied().find(|id| *id != leader).ok_or("no follower")?;
        let (fault, is_on_leader) = self.plan.partial;
        let faulty = if is_on_leader { leader } else { follower };
        waiting.remove(&faulty);
        let started = self.cluster.tick;
        self.trace.line(started, format_args!("injecting {fault:?} on n{faulty}"));
        partial::set(Some((fault, faulty)));
        if fault == Partial::NewConnections {
            // The fault spares open connections, and a leader change needs other ones.
            self.submit(leader, Request::Transfer(follower));
        }
        self.clients.paused = false;
        let mut probes = BTreeMap::new();
        while !waiting.is_empty() {
            if self.cluster.tick.is_multiple_of(PROBE_MS) {
                // The link check can replace a connection before the fault has broken it.
                if partial::effects() == 0 {
                    partial::set(Some((fault, faulty)));
                }
                for &id in &waiting {
                    probes.insert(self.submit(id, large_probe()), id);
                }
            }
            for (number, response) in self.tick()? {
                // A write only counts once the fault has had an effect, unless an earlier membership
                // change has removed the node first.
                if let (Some(id), Response::Rejected(_)) = (probes.get(&number), response)
                    && (partial::effects() > 0 || self.nemesis.removed.contains(&faulty))
                {
                    waiting.remove(id);
                }
            }
            waiting.retain(|id| !self.nemesis.removed.contains(id));
            if self.cluster.tick > started + RESUME_MS {
                return Err(format!(
                    "no write through {waiting:?} for {RESUME_MS} ms during {fault:?} on n{faulty}: {}",
                    self.describe()
                ));
            }
        }
        partial::set(None);
        self.recover("after the partial fault")
    }

    /// Sends a request if the node is running, and returns the request's number.
    fn submit(&mut self, id: u64, request: Request) -> u64 {
        self.probes += 1;
        let timeout = Duration::from_secs(2);
        self.cluster.submit(id, Submission { number: self.probes, request, timeout });
        self.probes
    }

    fn compare_states(&mut self) {
        for id in self.cluster.open() {
            if let Some(replica) = self.cluster.replica(id) {
                self.invariants.compare_state(id, &replica);
            }
        }
    }

    /// Waits until all members are serving requests and have converged.
    fn recover(&mut self, when: &str) -> Result<(), String> {
        let limit = self.cluster.tick + RECOVERY_MS;
        let mut unconfirmed = self.members();
        let mut pending_probes: Vec<(u64, u64, u64)> = Vec::new();
        let mut turn = 0_u64;
        self.clients.paused = false;
        loop {
            let responses = self.tick()?;
            if self.cluster.tick > limit {
                return Err(format!(
                    "{when}, members {unconfirmed:?} did not serve within {RECOVERY_MS} ms: {}",
                    self.describe()
                ));
            }
            for (number, response) in &responses {
                if matches!(response, Response::Written { .. } | Response::Rejected(_))
                    && let Some((_, id, _)) =
                        pending_probes.iter().find(|(probe_id, _, _)| probe_id == number)
                {
                    unconfirmed.remove(id);
                }
            }
            let now = self.cluster.tick;
            pending_probes.retain(|(_, _, until)| *until > now);
            turn += 1;
            if turn.is_multiple_of(100) {
                let members = self.members();
                if unconfirmed.is_empty() && !members.is_empty() {
                    break;
                }
                if unconfirmed.is_empty() {
                    unconfirmed = members;
                }
                let targets: Vec<u64> = unconfirmed.iter().copied().collect();
                for id in targets {
                    if self.nemesis.removed.contains(&id) {
                        unconfirmed.remove(&id);
                    } else if !pending_probes.iter().any(|(_, waiting, _)| *waiting == id) {
                        self.probes += 1;
                        let timeout = Duration::from_millis(2_000);
                        let submission =
                            Submission { number: self.probes, request: probe(), timeout };
                        if self.cluster.submit(id, submission) {
                            pending_probes.push((self.probes, id, now + 2_500));
                        }
                    }
                }
            }
        }
        self.clients.paused = true;
        loop {
            self.tick()?;
            if self.clients.idle() && self.converged() {
                break;
            }
            if self.cluster.tick > limit {
                return Err(format!(
                    "{when}, members did not converge within {RECOVERY_MS} ms: {}",
                    self.describe()
                ));
            }
        }
        self.compare_states();
        Ok(())
    }

    fn leader(&self) -> Option<Replica> {
        let replicas = self.cluster.open().into_iter().filter_map(|id| self.cluster.replica(id));
        replicas
            .filter(|replica| replica.raft_state().leads)
            .max_by_key(|replica| replica.raft_state().vote)
    }

    fn members(&self) -> BTreeSet<u64> {
        self.leader().map(|leader| leader.raft_state().members).unwrap_or_default()
    }

    /// Returns true if every member has applied all committed entries.
    fn converged(&self) -> bool {
        let Some(leader) = self.leader().map(|leader| leader.raft_state()) else { return false };
        leader.members.iter().filter(|id| !self.nemesis.removed.contains(id)).all(|id| {
            self.cluster.replica(*id).is_some_and(|replica| {
                let raft_state = replica.raft_state();
                raft_state.applied == leader.committed
                    && raft_state.committed == leader.committed
                    && self.invariants.has_compared(*id)
            })
        })
    }

    fn describe(&self) -> String {
        let nodes = self.cluster.ids().into_iter().map(|id| {
            let raft_state = self.cluster.replica(id).map(|replica| replica.raft_state());
            format!("n{id} running {}: {raft_state:?}", self.cluster.is_running(id))
        });
        nodes.collect::<Vec<_>>().join("; ")
    }

    /// Checks the history against the leader's change log.
    fn check_history(&mut self) -> Result<Totals, String> {
        let leader = self.leader().ok_or("no leader at the end of the run")?;
        let changes =
            changes(&leader).map_err(|error| format!("failed to read change log: {error}"))?;
        let (totals, mut anomalies) = self.clients.history.check(&changes);
        self.violations.append(&mut anomalies);
        if totals.written == 0 {
            return Err("invalid run: no writes were acknowledged".into());
        }
        Ok(totals)
    }
}

fn changes(replica: &Replica) -> Result<Vec<RevisionChanges>, QueryError> {
    let view = replica.view();
    let mut all: Vec<RevisionChanges> = Vec::new();
    loop {
        let from = all.last().map_or(1, |last| last.revision + 1);
        let page = query::changes(&view, from, 1_000)?;
        if page.is_empty() {
            return Ok(all);
        }
        all.extend(page);
    }
}
