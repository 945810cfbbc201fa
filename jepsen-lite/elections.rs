//! Checks that a slow network or a busy machine doesn't cause spurious elections or false alarms.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, hint, io, thread};

use anyhow::{Context as _, bail, ensure};
use clap::Args;

use crate::lab::net::{self, Port};
use crate::lab::shim::Field;
use crate::lab::wire::LinkProfile;
use crate::lab::{self, Lab, ballast, control};
use crate::lasting::wait;
use crate::observer::{self, Observer};
use crate::report::Verdict;
use crate::run;

const NODES: u8 = 3;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter than a member's recovery time, so that the wait can't hide a wrong verdict.
const FIRST_PINGS_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than the election timeout, because frequent writes would act as heartbeats and mask
/// heartbeat failures.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// At 2 Mbit/s, one value takes longer than the server's progress timeout.
const IMPORT_BYTES: usize = 1_000_000;
const BUSY_THREADS_PER_CORE: usize = 2;

#[derive(Debug, Args)]
pub struct Options {
    /// How long to observe the cluster
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    time: u64,
    /// Round-trip time between any two nodes
    #[arg(long, default_value_t = 0, value_name = "MILLISECONDS")]
    rtt: u64,
    /// Keep all CPU cores busy with other threads
    #[arg(long)]
    saturate: bool,
    /// Delay every disk sync on every node
    #[arg(long, default_value_t = 0, value_name = "MILLISECONDS")]
    sync_delay: i64,
    /// Limit each follower's link to this rate, such as 2mbit, and keep importing large values
    #[arg(long, value_name = "RATE", conflicts_with = "rtt")]
    thin_link: Option<String>,
    /// Path to the server binary
    #[arg(long, env = "LLM_CONFIG_SERVER", value_name = "FILE")]
    server: PathBuf,
    /// Directory for node logs
    #[arg(long, default_value = "jepsen-runs", value_name = "DIR")]
    out: PathBuf,
    /// Extra arguments to pass to each server
    #[arg(last = true)]
    server_options: Vec<String>,
}

#[derive(Debug, Default)]
struct Attempts {
    total: u64,
    failed: u64,
}

impl Attempts {
    fn record(&mut self, succeeded: bool) {
        self.total += 1;
        self.failed += u64::from(!succeeded);
    }
}

#[derive(Debug, Default)]
struct Observations {
    term_changes: u64,
    leader_changes: u64,
    probes: Attempts,
}

pub fn check(options: &Options, run: String) -> anyhow::Result<Verdict> {
    let out = std::path::absolute(options.out.join(&run))?;
    fs::create_dir_all(&out).with_context(|| format!("failed to create {}", out.display()))?;
    println!("logs: {}", out.display());
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let interrupted = run::listen(&runtime)?;
    let mut lab = Lab::create(lab::Settings {
        run,
        initial_members: NODES,
        server: std::path::absolute(&options.server)?,
        server_options: options.server_options.clone(),
        out,
        shim: options.sync_delay > 0,
        ..lab::Settings::default()
    })?;
    net::enter(&lab.namespace(Port::Control))?;
    // A round trip passes through each node's wire twice.
    let delay = Duration::from_millis(options.rtt) / 4;
    let profile = LinkProfile { percent: 100, delay, jitter: Duration::ZERO, duplicated: 0 };
    let delayed = lab.members().into_iter().filter(|_| options.rtt > 0);
    let wires = delayed.map(|slot| lab.network.attach_wire(Port::Node(slot), profile, 0));
    let _wires = wires.collect::<anyhow::Result<Vec<_>>>()?;
    println!("measured round-trip time: {:.1?}", round_trip_time(&lab)?);
    lab.bootstrap(START_TIMEOUT)?;
    let leader = lab.wait_leader(START_TIMEOUT)?;
    // A node only counts the peers that it has pinged. If this times out, the samples fail the run.
    let counts_all = |target| observer::claims(&target).is_ok_and(|it| it.has_full_tolerance());
    wait(&interrupted, FIRST_PINGS_TIMEOUT, || lab.targets.now().into_iter().all(counts_all))?;
    for slot in lab.members() {
        if options.sync_delay > 0 {
            lab.page(slot)?.set(Field::SyncDelay, options.sync_delay * 1_000)?;
        }
        if let Some(rate) = &options.thin_link
            && slot != leader
        {
            lab.network.throttle(Port::Node(slot), rate)?;
        }
    }
    let importer = lab.node(leader)?.http();

    let nodes: Vec<_> = lab.nodes.iter().map(lab::Node::http).collect();
    let cores = if options.saturate { thread::available_parallelism()?.get() } else { 0 };
    let mut observer = Observer::new();
    observer.sample(&lab, PROBE_INTERVAL * 2);
    let done = AtomicBool::new(false);
    let (observed, writes) = thread::scope(|scope| {
        for _ in 0..cores * BUSY_THREADS_PER_CORE {
            scope.spawn(|| while !hint::black_box(&done).load(Ordering::Relaxed) {});
        }
        let writer = scope.spawn(|| match options.thin_link {
            Some(_) => import_until(&done, importer),
            None => write_until(&done, &nodes),
        });
        let observed = observe(&mut lab, Duration::from_secs(options.time), &interrupted);
        done.store(true, Ordering::Relaxed);
        (observed, writer.join())
    });
    let Observations { term_changes, leader_changes, probes } = observed?;
    let Ok(writes) = writes else { bail!("the writer panicked") };
    println!("term changes: {term_changes}\nleader changes: {leader_changes}");
    println!("failed readiness probes: {} of {}", probes.failed, probes.total);
    println!("failed writes: {} of {}", writes.failed, writes.total);
    let false_alarm = observer.finish(&lab.settings().out)?.false_alarm();
    println!("{}", false_alarm.as_deref().unwrap_or("no false alarms"));
    for crash in &lab.crashes {
        println!("node {} exited with {}:\n{}", crash.id, crash.status, crash.log);
    }
    Ok(if term_changes + leader_changes > 0 || false_alarm.is_some() || !lab.crashes.is_empty() {
        Verdict::Fail
    } else if writes.failed == writes.total {
        Verdict::Invalid
    } else {
        Verdict::Pass
    })
}

/// Times a connection attempt to a closed port, which takes one round trip.
fn round_trip_time(lab: &Lab) -> anyhow::Result<Duration> {
    net::inside(&lab.namespace(Port::Node(1)), || {
        let closed_port = SocketAddr::from((Port::Node(2).address(), 1));
        let attempt = || {
            let started_at = Instant::now();
            match TcpStream::connect_timeout(&closed_port, REQUEST_TIMEOUT) {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    Ok(started_at.elapsed())
                }
                other => bail!("node 1 cannot reach node 2: {other:?}"),
            }
        };
        // The first attempt also waits for ARP.
        attempt().and_then(|_| attempt())
    })
}

fn write_until(done: &AtomicBool, nodes: &[SocketAddr]) -> Attempts {
    let mut writes = Attempts::default();
    for node in nodes.iter().cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
        writes.record(ballast::put(*node, "w", &writes.total.to_string(), REQUEST_TIMEOUT).is_ok());
        thread::sleep(WRITE_INTERVAL);
    }
    writes
}

fn import_until(done: &AtomicBool, node: SocketAddr) -> Attempts {
    let mut writes = Attempts::default();
    while !done.load(Ordering::Relaxed) {
        let value = writes.total.to_string() + &"x".repeat(IMPORT_BYTES);
        writes.record(ballast::put(node, "w", &value, control::CHANGE_TIMEOUT).is_ok());
    }
    writes
}

fn observe(
    lab: &mut Lab,
    time: Duration,
    interrupted: &AtomicBool,
) -> anyhow::Result<Observations> {
    let mut observed = Observations::default();
    let (mut leader, mut term) = lab.leader().context("no leader after startup")?;
    let started_at = Instant::now();
    while started_at.elapsed() < time {
        ensure!(!interrupted.load(Ordering::Relaxed), "interrupted");
        thread::sleep(PROBE_INTERVAL);
        lab.supervise()?;
        for node in &lab.nodes {
            observed.probes.record(control::is_ready(node.http()));
        }
        // Terms never decrease, so an election between two probes still counts.
        for (slot, view) in lab.views() {
            if view.term > term {
                println!("{:.1?}: node {slot} is in term {}", started_at.elapsed(), view.term);
                observed.term_changes += view.term - term;
                term = view.term;
            }
            if view.term == term && view.role == "leader" && slot != leader {
                observed.leader_changes += 1;
                leader = slot;
            }
        }
    }
    Ok(observed)
}
