//! A single test run. It bootstraps a cluster, runs the workloads without faults, injects and heals
//! faults, and waits for the cluster to converge. Finally, it cuts power to all nodes and reads
//! everything back.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use jepsen_lite::history::{self, Fault, Header};
use jepsen_lite::{check, judge, liveness};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::client::Recorder;
use crate::lab::disk::Unsynced;
use crate::lab::leak::Needles;
use crate::lab::net::Port;
use crate::lab::{self, Lab, ballast, command, net};
use crate::nemesis::{self, Class, Installed, Outcome, Plan, Planned};
use crate::observer::Observer;
use crate::report::{CheckReport, FaultReport, Report, Verdict};
use crate::workload::{self, Work, Workload};

const WARM_UP: Duration = Duration::from_secs(5);
/// The minimum operations per second. Below this, faults would affect too few operations.
const RATE_MIN: u64 = 50;
/// How long to wait after the last injection for faults that depend on the cluster making progress.
const WAIT_MAX: Duration = Duration::from_secs(45);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(50);
const PROGRESS: Duration = Duration::from_secs(10);
/// The server's default history limit.
const HISTORY_LIMIT: u64 = 100;
/// The interval between the liveness checker's samples and writes. Shorter ones slow the clients down.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(1);
const SPARES: u8 = 2;

#[derive(Debug, Clone)]
pub struct Config {
    pub run: String,
    pub seed: u64,
    pub nodes: u8,
    pub time: Duration,
    pub faults: Vec<Class>,
    pub workloads: BTreeSet<Workload>,
    pub server: PathBuf,
    pub previous_server: Option<PathBuf>,
    pub environment: Vec<(&'static str, String)>,
    pub heal: Duration,
    pub shrink: Duration,
    pub out: PathBuf,
    pub command: String,
}

pub fn run(config: &Config) -> anyhow::Result<Report> {
    let mut config = config.clone();
    if config.faults.contains(&Class::ClockRate) {
        // Staleness is measured with the node's clock, so the bound doesn't apply under this fault.
        config.workloads.remove(&Workload::Staleness);
    }
    ensure!(!config.workloads.is_empty(), "no selected workload is compatible with these faults");
    let config = &config;
    fs::create_dir_all(&config.out)
        .with_context(|| format!("failed to create {}", config.out.display()))?;
    let version = command::run(&config.server.to_string_lossy(), ["--version"])?.trim().to_owned();
    let needs = |capability| config.faults.iter().any(|class| class.needs().contains(&capability));
    let has_any = |classes: [Class; 2]| config.faults.iter().any(|class| classes.contains(class));
    let quick_eviction = has_any([Class::Wipe, Class::Replace]);
    let lab = Lab::create(lab::Settings {
        run: config.run.clone(),
        initial_members: config.nodes,
        spares: SPARES,
        server: config.server.clone(),
        previous_server: config.previous_server.clone(),
        server_options: Vec::new(),
        out: config.out.clone(),
        shim: needs(lab::doctor::Capability::Shim),
        dns: config.faults.iter().any(|class| class.needs_dns()),
        groups: needs(lab::doctor::Capability::Groups),
        environment: config.environment.clone(),
        snapshots: config.nodes == 1 || config.faults.iter().any(|class| class.needs_snapshots()),
        automatic_membership: quick_eviction
            || has_any([Class::ReplaceAll, Class::ReplaceAllKilled]),
        quick_eviction,
        peer_tls: config.faults.contains(&Class::BadCertificate),
    })?;
    net::enter(&lab.namespace(Port::Control))?;
    let runtime = clients_runtime(&lab)?;
    let header = Header {
        workload: names(config),
        seed: config.seed,
        closing: true,
        audited: true,
        history_limit: if may_compact(config) { 1 } else { HISTORY_LIMIT },
        sums: config.workloads.iter().flat_map(|workload| workload.sums()).collect(),
        ..Header::default()
    };
    let path = config.out.join("history.jsonl");
    let recorder = Arc::new(Recorder::create(&path, &header)?);
    let mut runner = Runner {
        config,
        interrupted: listen(&runtime)?,
        runtime,
        recorder,
        observer: Observer::new(),
        started_at: Instant::now(),
        report: Report {
            run: config.run.clone(),
            command: config.command.clone(),
            seed: config.seed,
            nodes: config.nodes,
            server: version,
            ..Report::default()
        },
        canceled: false,
        lab,
    };
    let scan_completed = runner.run()?;
    let Runner { mut report, lab, runtime, recorder, started_at, canceled, .. } = runner;
    [report.power_cuts, report.power_cuts_of_all] = lab.power_cuts;
    let nodes = lab.targets.now().iter().map(|target| target.id).collect();
    drop(lab);
    drop(runtime);
    report.seconds = started_at.elapsed().as_secs();
    let counts = recorder.counts();
    (report.ok, report.failed, report.unknown) = (counts.ok, counts.failed, counts.unknown);
    report.problems.extend(alarms(config)?);
    if recorder.compacted() > 0 && !may_compact(config) {
        let times = recorder.compacted();
        report.problems.push(format!("{times} watches failed because of unexpected compaction"));
    }
    recorder.finish()?;
    report.problems.extend(leaks(&config.out, &Needles::of(&recorder.vault().hidden()))?);
    let mut history = history::read_file(&path)?;
    history.header.nodes = nodes;
    history.header.closing = scan_completed;
    history.header.partial = canceled;
    history.header.audited = scan_completed;
    history.header.forgets = may_compact(config);
    history.header.notes.insert("command".to_owned(), config.command.clone());
    history.header.notes.insert("server".to_owned(), report.server.clone());
    history::write_file(&path, &history)?;
    let verdicts = check::check(&history, &check::Limits::default());
    report.checks.extend(check_reports(&verdicts));
    for file in judge::explain(&history, &verdicts, config.shrink, &path)? {
        println!("see {}", file.display());
    }
    report.save(&config.out.join("report.json"))?;
    fs::write(config.out.join("report.txt"), report.text())?;
    Ok(report)
}

/// Returns whether nodes may discard the change log and the history of deleted entries, which
/// happens when storage is full.
fn may_compact(config: &Config) -> bool {
    config.faults.iter().any(|class| match class {
        Class::DiskFull | Class::DiskFullStart => true,
        // Another fault can leave the cluster without a majority that has space.
        Class::FullMinority => config.faults.len() > 1,
        _ => false,
    })
}

fn names(config: &Config) -> String {
    let names = config.workloads.iter().map(|workload| format!("{workload:?}").to_lowercase());
    names.collect::<Vec<_>>().join(",")
}

/// Builds a runtime whose threads all run in the clients' network namespace.
fn clients_runtime(lab: &Lab) -> anyhow::Result<Runtime> {
    let namespace = lab.namespace(Port::Clients);
    let thread_namespace = namespace.clone();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        // Errors are caught by the namespace check below.
        .on_thread_start(move || drop(net::enter(&thread_namespace)))
        .enable_all()
        .build()?;
    let inode = |path: &str| fs::metadata(path).map(|metadata| metadata.ino());
    let actual =
        runtime.block_on(runtime.spawn(async move { inode("/proc/thread-self/ns/net") }))??;
    let expected = inode(&format!("/run/netns/{namespace}"))?;
    ensure!(actual == expected, "clients are not in the namespace {namespace}");
    Ok(runtime)
}

/// Returns a flag that is set on SIGINT, SIGTERM or SIGHUP.
pub fn listen(runtime: &Runtime) -> anyhow::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    let _inside = runtime.enter();
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let (mut signals, flag) = (signal(kind)?, interrupted.clone());
        runtime.spawn(async move {
            while signals.recv().await.is_some() {
                flag.store(true, Ordering::Relaxed);
            }
        });
    }
    Ok(interrupted)
}

const PANIC: &str = "panicked at";
const STATE_MISMATCHES: [&str; 2] = ["state mismatch detected", "has diverged from the majority"];

/// Returns node log lines that report a panic or an unexpected state mismatch.
fn alarms(config: &Config) -> anyhow::Result<Vec<String>> {
    // With `diverged`, a false mismatch still fails the run, because it makes a healthy node exit.
    let diverges = config.faults.contains(&Class::Diverged);
    let mut alarms = Vec::new();
    for file in fs::read_dir(&config.out)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let text = fs::read(&path)?;
            let text = String::from_utf8_lossy(&text);
            let alarm = |line: &&str| {
                line.contains(PANIC)
                    || !diverges && STATE_MISMATCHES.iter().any(|text| line.contains(text))
            };
            let lines = text.lines().filter(alarm);
            alarms.extend(lines.map(|line| format!("{}: {line}", path.display())));
        }
    }
    Ok(alarms)
}

/// Scans the logs and the history for leaked secrets.
fn leaks(out: &Path, needles: &Needles) -> anyhow::Result<Vec<String>> {
    let mut leaks = Vec::new();
    for file in fs::read_dir(out)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "log" || extension == "jsonl") {
            leaks.extend(needles.file(&path)?);
        }
    }
    Ok(leaks)
}

struct Runner<'a> {
    config: &'a Config,
    lab: Lab,
    runtime: Runtime,
    recorder: Arc<Recorder>,
    observer: Observer,
    interrupted: Arc<AtomicBool>,
    started_at: Instant,
    report: Report,
    /// Whether any operations were canceled and are therefore missing from the history.
    canceled: bool,
}

struct ActiveEntry {
    installed: Installed,
    class: Class,
    due: Instant,
    from_ns: u64,
    nodes: Vec<u64>,
}

impl Runner<'_> {
    /// Runs all phases. Returns whether the final scan completed.
    fn run(&mut self) -> anyhow::Result<bool> {
        if self.config.nodes == 1 && self.config.faults.contains(&Class::Power) {
            let mut rng = StdRng::seed_from_u64(self.config.seed);
            nemesis::cut_during_bootstrap(&mut self.lab, &mut rng)?;
        }
        if let Err(error) = self.lab.bootstrap(self.config.heal) {
            self.record_crashes();
            // If no node crashed, report a harness error, because the machine may just be too slow.
            ensure!(!self.report.problems.is_empty(), error);
            return Ok(false);
        }
        if self.config.faults.contains(&Class::Snapshot) {
            let mut rng = StdRng::seed_from_u64(self.config.seed);
            let leader = self.lab.wait_leader(self.config.heal)?;
            ballast::load(self.lab.node(leader)?.http(), || rng.random())?;
        }
        self.log("cluster is ready");
        let mut work = {
            let _inside = self.runtime.enter();
            let (config, targets) = (self.config, &self.lab.targets);
            Work::start(&config.workloads, &self.recorder, targets, config.seed)
        };
        self.warm_up()?;
        self.observer.sample(&self.lab, OBSERVE_INTERVAL);
        self.observer.write_everywhere(&self.lab, OBSERVE_INTERVAL);
        // Observe the healthy cluster first.
        self.pause(OBSERVE_INTERVAL)?;
        self.run_nemesis()?;
        let healed = self.heal_cluster()?;
        self.check_liveness()?;
        if healed {
            self.check_service()?;
        }
        let stopped = self.runtime.block_on(work.stop(STOP_TIMEOUT));
        if !healed {
            // Canceled operations are not recorded in the history.
            self.canceled = stopped.is_err();
            return Ok(false);
        }
        stopped?;
        self.log("clients stopped");
        let revision = self.recorder.revision();
        self.runtime.block_on(work.drain_watches(revision))?;
        let completed = self.final_scan()?;
        self.record_crashes();
        Ok(completed)
    }

    fn check_liveness(&mut self) -> anyhow::Result<()> {
        let observed = self.observer.finish(&self.config.out)?;
        let mut violations = observed.check();
        if self.config.faults.is_empty() || self.config.faults == [Class::Upgrade] {
            violations.extend(observed.false_alarm());
        }
        let (verdict, description) = if violations.is_empty() {
            let samples = observed.samples.len();
            (Verdict::Pass, format!("pass ({samples} samples, {} writes)", observed.writes.len()))
        } else {
            (Verdict::Fail, violations.join("; "))
        };
        self.report.checks.push(CheckReport { name: "liveness".to_owned(), verdict, description });
        Ok(())
    }

    fn log(&self, message: &str) {
        let counts = self.recorder.counts();
        println!(
            "{:>7.1} s  {message}  [{} ok, {} failed, {} indeterminate]",
            self.started_at.elapsed().as_secs_f64(),
            counts.ok,
            counts.failed,
            counts.unknown
        );
    }

    fn check_interrupted(&self) -> anyhow::Result<()> {
        ensure!(!self.interrupted.load(Ordering::Relaxed), "interrupted");
        Ok(())
    }

    fn pause(&self, time: Duration) -> anyhow::Result<()> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.check_interrupted()?;
            thread::sleep(TICK.min(until.saturating_duration_since(Instant::now())));
        }
        Ok(())
    }

    fn warm_up(&mut self) -> anyhow::Result<()> {
        let before = self.recorder.counts();
        self.pause(WARM_UP)?;
        let after = self.recorder.counts();
        let rate = (after.ok - before.ok) / WARM_UP.as_secs();
        self.report.healthy_rate = rate;
        if rate < RATE_MIN {
            let invalid = format!("only {rate} ops/s before the first fault");
            self.report.invalid.push(invalid);
        }
        self.log("starting nemesis");
        Ok(())
    }

    fn run_nemesis(&mut self) -> anyhow::Result<()> {
        let plan = Plan::of(self.config.seed, &self.config.faults, self.config.time);
        let mut pending: VecDeque<Planned> = plan.0.into();
        let mut active: Vec<ActiveEntry> = Vec::new();
        let started_at = Instant::now();
        // Injecting a fault can be slow, so shift the rest of the schedule by the time it takes.
        let mut delay = Duration::ZERO;
        let mut last_progress = Instant::now();
        while !pending.is_empty() || !active.is_empty() {
            self.check_interrupted()?;
            self.lab.supervise()?;
            self.record_crashes();
            let mut at = 0;
            while at < active.len() {
                if Instant::now() >= active[at].due
                    && active[at].installed.fault.is_due(&mut self.lab)?
                {
                    let entry = active.swap_remove(at);
                    self.heal_fault(entry)?;
                } else {
                    at += 1;
                }
            }
            if pending.front().is_some_and(|next| started_at.elapsed() >= next.at + delay)
                && let Some(next) = pending.pop_front()
            {
                let started = Instant::now();
                active.extend(self.install(&next, &active)?);
                delay += started.elapsed();
            }
            // The remaining faults are waiting for the cluster to make progress.
            if pending.is_empty()
                && started_at.elapsed() > self.config.time + WAIT_MAX.max(self.config.time) + delay
            {
                break;
            }
            if last_progress.elapsed() > PROGRESS {
                last_progress = Instant::now();
                self.log("…");
            }
            thread::sleep(TICK);
        }
        active.sort_by_key(|entry| entry.class.needs_cluster());
        active.into_iter().try_for_each(|entry| self.heal_fault(entry))
    }

    fn install(
        &mut self,
        planned: &Planned,
        active: &[ActiveEntry],
    ) -> anyhow::Result<Option<ActiveEntry>> {
        let busy = active.iter().flat_map(|entry| &entry.installed.affected).copied().collect();
        let mut rng = StdRng::seed_from_u64(planned.seed);
        let from_ns = self.recorder.now();
        let alone = active.is_empty();
        let outcome = nemesis::install(&mut self.lab, planned, &mut rng, &busy, alone);
        let outcome = outcome.with_context(|| format!("failed to inject {:?}", planned.class))?;
        match outcome {
            Outcome::Installed(installed) => {
                self.log(&format!("+ {}", installed.name));
                let affected = |node: &&lab::Node| installed.affected.contains(&node.slot);
                let affected = self.lab.nodes.iter().filter(affected);
                Ok(Some(ActiveEntry {
                    nodes: affected.map(|node| node.id).collect(),
                    installed,
                    class: planned.class,
                    due: Instant::now() + planned.duration,
                    from_ns,
                }))
            }
            Outcome::Skipped(reason) => {
                self.report.faults.push(FaultReport {
                    class: class_name(planned.class),
                    name: String::new(),
                    from_ms: from_ns / 1_000_000,
                    to_ms: from_ns / 1_000_000,
                    effective: None,
                    description: reason,
                });
                Ok(None)
            }
        }
    }

    fn heal_fault(&mut self, entry: ActiveEntry) -> anyhow::Result<()> {
        let ActiveEntry { installed: Installed { name, fault, .. }, class, from_ns, nodes, .. } =
            entry;
        let evidence =
            fault.heal(&mut self.lab).with_context(|| format!("failed to heal fault: {name}"))?;
        let to_ns = self.recorder.now();
        let effect = if evidence.effective { "" } else { "NO EFFECT: " };
        self.log(&format!("- {name}: {effect}{}", evidence.detail));
        if !evidence.effective {
            self.report.invalid.push(format!("{name} had no effect: {}", evidence.detail));
        }
        self.report.problems.extend(evidence.violation);
        let fault_report = FaultReport {
            class: class_name(class),
            name: name.clone(),
            from_ms: from_ns / 1_000_000,
            to_ms: to_ns / 1_000_000,
            effective: Some(evidence.effective),
            description: evidence.detail.clone(),
        };
        self.observer.record_fault(liveness::Fault {
            time: fault_report.from_ms..fault_report.to_ms,
            nodes: nodes.clone(),
            is_slow: class.is_slow(),
            hangs_disk: class == Class::Hang,
        });
        self.report.faults.push(fault_report);
        let detail = evidence.detail;
        self.recorder.fault(&Fault { name, nodes, from_ns, to_ns: Some(to_ns), detail });
        Ok(())
    }

    fn record_crashes(&mut self) {
        for crash in self.lab.crashes.drain(..) {
            let problems =
                format!("node {} exited with {}:\n{}", crash.id, crash.status, crash.log);
            println!("{problems}");
            self.report.problems.push(problems);
        }
    }

    fn heal_cluster(&mut self) -> anyhow::Result<bool> {
        let started_at = Instant::now();
        self.lab.supervise()?;
        self.record_crashes();
        let exited: Vec<u8> = {
            let exited = |node: &&lab::Node| node.member && node.server.is_none() && !node.suspect;
            self.lab.nodes.iter().filter(exited).map(|node| node.slot).collect()
        };
        exited.iter().try_for_each(|slot| self.lab.start(*slot))?;
        if let Some(problems) = nemesis::replace_suspects(&mut self.lab)? {
            self.report.problems.push(problems);
            return Ok(false);
        }
        let converged = self.lab.wait_converged(self.config.heal);
        self.report.healed_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.report.term = self.lab.leader().map_or(0, |(_, term)| term);
        self.record_crashes();
        match converged {
            Ok(()) => self.log("all faults healed; cluster converged"),
            Err(error) => {
                self.report.problems.push(format!("cluster did not recover: {error:#}"));
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn block_on(
        &self,
        task: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) -> anyhow::Result<()> {
        // Spawn the task, because only the runtime's threads are in the clients' namespace.
        self.runtime.block_on(self.runtime.spawn(task))?
    }

    fn check_service(&mut self) -> anyhow::Result<()> {
        let (recorder, targets) = (self.recorder.clone(), self.lab.targets.clone());
        if let Err(error) = self.block_on(workload::serve(recorder, targets, 1)) {
            self.report.problems.push(format!("request failed after healing: {error:#}"));
        }
        Ok(())
    }

    /// Cuts power to all nodes and reads everything back.
    fn final_scan(&mut self) -> anyhow::Result<bool> {
        let read_all = |runner: &Self| {
            let (recorder, targets) = (runner.recorder.clone(), runner.lab.targets.clone());
            runner.block_on(workload::read_all(
                recorder,
                targets,
                runner.config.workloads.clone(),
                false,
            ))
        };
        if let Err(error) = read_all(self) {
            self.report.problems.push(format!("request failed after healing: {error:#}"));
            return Ok(false);
        }
        let slots = self.lab.members();
        let from_ns = self.recorder.now();
        let unsynced = self.lab.cut_power(&slots)?;
        let lost = unsynced.iter().all(|unsynced| *unsynced == Unsynced::Lost);
        if !lost {
            self.report.invalid.push(format!("final power cut had no effect: {unsynced:?}"));
        }
        slots.iter().try_for_each(|slot| self.lab.start(*slot))?;
        let name = "power cut on all nodes".to_owned();
        let nodes = self.lab.targets.now().iter().map(|target| target.id).collect();
        let to_ns = Some(self.recorder.now());
        let detail = format!("{unsynced:?}");
        self.recorder.fault(&Fault { name, nodes, from_ns, to_ns, detail });
        self.log("cut power to all nodes; restarting");
        if let Err(error) = self.lab.wait_converged(self.config.heal) {
            self.record_crashes();
            let problems = format!("cluster did not recover from the final power cut: {error:#}");
            self.report.problems.push(problems);
            return Ok(false);
        }
        self.check_interrupted()?;
        let (recorder, targets) = (self.recorder.clone(), self.lab.targets.clone());
        let scan = workload::scan(recorder, targets, self.config.workloads.clone());
        if let Err(error) = self.block_on(scan) {
            self.report.problems.push(format!("final scan failed: {error:#}"));
            return Ok(false);
        }
        self.log("final scan complete");
        let hidden = Needles::of(&self.recorder.vault().hidden());
        let plain = Needles::of(&[workload::PLAIN.to_owned()]);
        let (leaks, inconclusive) = self.lab.leaks(&hidden, &plain)?;
        self.report.problems.extend(leaks);
        self.report.invalid.extend(inconclusive);
        self.lab.supervise()?;
        Ok(true)
    }
}

/// Returns the command-line name of a fault class.
pub fn class_name(class: Class) -> String {
    use clap::ValueEnum as _;
    class.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

fn check_reports(report: &check::Report) -> Vec<CheckReport> {
    let checked = |(name, verdict): &(&'static str, check::Verdict)| CheckReport {
        name: (*name).to_owned(),
        verdict: match verdict {
            check::Verdict::Pass { .. } => Verdict::Pass,
            check::Verdict::Fail { .. } => Verdict::Fail,
            check::Verdict::Unknown { .. } => Verdict::Unknown,
        },
        description: verdict.to_string(),
    };
    report.verdicts.iter().map(checked).collect()
}
