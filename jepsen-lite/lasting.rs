//! Leaves one partial fault in place, and checks that the cluster reports it and works around it.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use jepsen_lite::liveness::{Fault, Observations, REPORT_MS, RESUME_MS, Sample, length};

use crate::lab::net::{self, Port};
use crate::lab::{self, Lab};
use crate::nemesis::partial::{self, Partial};
use crate::nemesis::{ActiveFault as _, Class};
use crate::observer::{self, Observer};
use crate::report::Verdict;
use crate::run::{self, class_name};

pub const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
/// Lets the nodes open all of their connections, as in a cluster that has been running.
const WARM_UP: Duration = Duration::from_secs(2);
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
pub const BUSY_INTERVAL: Duration = Duration::from_millis(20);
const QUIET_INTERVAL: Duration = Duration::from_secs(60);
const ELECTIONS_PER_FIVE_MINUTES: u64 = 5;
/// An election can make a node unready for a moment.
const UNREADY_MS_MAX: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Place {
    Leader,
    Follower,
    /// Every node, so that no leader can cure the fault.
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Load {
    /// Continuous writes through every node.
    Busy,
    /// One write per minute.
    Quiet,
    /// One write per minute, never through the first leader.
    Forwarded,
}

#[derive(Debug, Args)]
pub struct Options {
    /// Partial faults to test
    #[arg(long, value_delimiter = ',', value_enum, hide_possible_values = true, default_values_t = Class::PARTIAL)]
    faults: Vec<Class>,
    /// Where to inject each fault
    #[arg(long, value_delimiter = ',', value_enum, default_value = "leader,follower")]
    on: Vec<Place>,
    /// Write loads to test
    #[arg(long, value_delimiter = ',', value_enum, default_value = "busy,quiet")]
    loads: Vec<Load>,
    /// How long each fault stays in place
    #[arg(long, default_value_t = partial::DURATION.as_secs(), value_name = "SECONDS")]
    time: u64,
    /// Path to the server binary
    #[arg(long, env = "LLM_CONFIG_SERVER", value_name = "FILE")]
    server: PathBuf,
    /// Directory for node logs and observations
    #[arg(long, default_value = "jepsen-runs", value_name = "DIR")]
    out: PathBuf,
}

struct Scenario<'a> {
    options: &'a Options,
    class: Class,
    place: Place,
    load: Load,
    interrupted: &'a AtomicBool,
}

/// Runs each combination on a new cluster, and returns the worst verdict.
pub fn check(options: &Options) -> anyhow::Result<Verdict> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let interrupted = &run::listen(&runtime)?;
    let mut worst = Verdict::Pass;
    for &class in &options.faults {
        for &place in &options.on {
            for &load in &options.loads {
                println!("{} on {place:?}, {load:?}", class_name(class));
                let verdict = Scenario { options, class, place, load, interrupted }.run()?;
                println!("  {}", verdict.word());
                if verdict == Verdict::Fail || worst == Verdict::Pass {
                    worst = verdict;
                }
            }
        }
    }
    Ok(worst)
}

impl Scenario<'_> {
    fn run(&self) -> anyhow::Result<Verdict> {
        let mut lab = self.start()?;
        let leader = lab.wait_leader(HEALTHY_TIMEOUT)?;
        let slots = match self.place {
            Place::Leader => vec![leader],
            Place::Follower => vec![leader % 3 + 1],
            Place::All => lab.members(),
        };
        let mut observer = Observer::new();
        observer.sample(&lab, SAMPLE_INTERVAL);
        if self.load == Load::Busy {
            observer.write_everywhere(&lab, BUSY_INTERVAL);
        }
        self.wait(WARM_UP, || false)?;

        let fault = Box::new(Partial::inject(&mut lab, self.class, &slots)?);
        let from_ms = observer.now_ms();
        let first_term = term(&lab);
        // An initial member's ID is its slot.
        let nodes: Vec<u64> = slots.iter().copied().map(u64::from).collect();
        let mut targets = lab.targets.now();
        targets.sort_by_key(|target| target.id != nodes[0]);
        if self.load == Load::Forwarded {
            targets.retain(|target| target.id != u64::from(leader));
        }
        if self.load != Load::Busy {
            observer.write_rarely(targets, QUIET_INTERVAL);
        }
        self.wait(Duration::from_secs(self.options.time), || false)?;
        let period = Fault { time: from_ms..u64::MAX, nodes, is_slow: false, hangs_disk: false };
        observer.record_fault(period.clone());
        let observed = observer.finish(&lab.settings().out)?;

        let mut violations = observed.check();
        violations.extend(self.check_report(&observed, &period));
        violations.extend(self.check_readiness(&observed, &period));
        violations
            .extend(check_elections(term(&lab).saturating_sub(first_term), self.options.time));
        let voters = lab.members();
        violations.extend(check_tolerance(&mut lab, &voters, &slots, self.interrupted)?);
        let evidence = fault.heal(&mut lab)?;
        let is_healthy = |target| {
            observer::claims(&target)
                .is_ok_and(|it| it.problems.is_empty() && it.failure_tolerance == 1)
        };
        if !self.wait(HEALTHY_TIMEOUT, || lab.targets.now().into_iter().all(is_healthy))? {
            violations.push("the cluster did not become healthy after the fault ended".to_owned());
        }
        lab.supervise()?;
        violations.extend(lab.crashes.iter().map(|crash| format!("node {} exited", crash.id)));

        let outage_ms = observed.outages().iter().map(length).max().unwrap_or(0);
        println!("  longest outage: {outage_ms} ms; {}", evidence.detail);
        violations.iter().for_each(|violation| println!("  violation: {violation}"));
        Ok(if !evidence.effective {
            Verdict::Invalid
        } else if violations.is_empty() {
            Verdict::Pass
        } else {
            Verdict::Fail
        })
    }

    fn start(&self) -> anyhow::Result<Lab> {
        let (run, out) = new_run(&self.options.out)?;
        let mut lab = Lab::create(lab::Settings {
            run,
            initial_members: 3,
            server: std::path::absolute(&self.options.server)?,
            peer_tls: self.class == Class::BadCertificate,
            out,
            ..lab::Settings::default()
        })?;
        net::enter(&lab.namespace(Port::Control))?;
        lab.bootstrap(HEALTHY_TIMEOUT)?;
        Ok(lab)
    }

    fn wait(&self, timeout: Duration, condition: impl Fn() -> bool) -> anyhow::Result<bool> {
        wait(self.interrupted, timeout, condition)
    }

    /// Checks that a health message points to the faulty node in time.
    fn check_report(&self, observed: &Observations, fault: &Fault) -> Option<String> {
        let blames = |sample: &&Sample| {
            let mentions = |id: &u64| sample.problems.contains(&format!("node {id}"));
            let is_own = fault.nodes.contains(&sample.node) && !sample.problems.is_empty();
            // The harness's own leader change is not a report of the fault.
            let is_election = sample.problems.contains("no leader available");
            (is_own || fault.nodes.iter().any(mentions)) && !is_election
        };
        let mut samples = observed.samples.iter().filter(|it| fault.time.contains(&it.at_ms));
        let Some(report) = samples.find(blames) else {
            // A reopened connection leaves nothing to report. The other checks verify the repair.
            let is_lasting = self.class != Class::DeadConnection;
            return is_lasting.then(|| "no node reported the fault".to_owned());
        };
        let delay_ms = report.at_ms - fault.time.start;
        println!("  reported after {delay_ms} ms by node {}: {}", report.node, report.problems);
        (delay_ms > REPORT_MS).then(|| "the fault was reported too late".to_owned())
    }

    /// Checks that nodes stay ready, unless they have the fault and are missing writes.
    fn check_readiness(&self, observed: &Observations, fault: &Fault) -> Option<String> {
        let is_excused = |sample: &Sample| {
            fault.nodes.contains(&sample.node)
                && sample.applied < observed.cluster_applied(sample.at_ms)
        };
        observed.nodes().find_map(|node| {
            let unready = observed.streaks(node, |sample| !sample.is_ready && !is_excused(sample));
            let time = unready.iter().find(|time| length(time) > UNREADY_MS_MAX)?;
            Some(format!("{time:?} ms: node {node} was unready"))
        })
    }
}

/// Names a run, and creates the directory for its logs in `parent`.
pub(crate) fn new_run(parent: &Path) -> anyhow::Result<(String, PathBuf)> {
    let run = crate::run_name()?;
    let out = std::path::absolute(parent.join(&run))?;
    fs::create_dir_all(&out).with_context(|| format!("failed to create {}", out.display()))?;
    println!("  logs: {}", out.display());
    Ok((run, out))
}

/// Polls a condition. Returns false on timeout.
pub fn wait(
    interrupted: &AtomicBool,
    timeout: Duration,
    condition: impl Fn() -> bool,
) -> anyhow::Result<bool> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        ensure!(!interrupted.load(Ordering::Relaxed), "interrupted");
        if condition() {
            return Ok(true);
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
    Ok(false)
}

pub fn check_elections(elections: u64, seconds: u64) -> Option<String> {
    println!("  elections: {elections}");
    let limit = ELECTIONS_PER_FIVE_MINUTES * seconds.div_ceil(300);
    (elections > limit).then(|| format!("more than {limit} elections"))
}

/// If any node claims that a voter can fail, stops the one that is needed most, and writes.
pub fn check_tolerance(
    lab: &mut Lab,
    voters: &[u8],
    faulty: &[u8],
    interrupted: &AtomicBool,
) -> anyhow::Result<Option<String>> {
    if lab.views().iter().all(|(_, view)| view.failure_tolerance == 0) {
        return Ok(None);
    }
    let leader = lab.leader().map(|(slot, _)| slot);
    let need = |slot: &u8| (!faulty.contains(slot), Some(*slot) == leader);
    let victim = voters.iter().copied().max_by_key(need).context("no voters")?;
    lab.kill(victim)?;
    let writes = || lab.targets.now().iter().any(observer::write);
    let has_resumed = wait(interrupted, Duration::from_millis(RESUME_MS), writes)?;
    lab.start(victim)?;
    Ok((!has_resumed).then(|| format!("failure tolerance 1, but writes need node {victim}")))
}

pub fn term(lab: &Lab) -> u64 {
    lab.views().iter().map(|(_, view)| view.term).max().unwrap_or(0)
}
