//! Combines a lasting fault with a routine operation, and checks where the votes and the lead go.

mod faults;

use std::cell::Cell;
use std::iter;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use jepsen_lite::liveness::{RESUME_MS, length};

use crate::lab::net::{self, Port};
use crate::lab::{self, Lab, ballast, control};
use crate::lasting::{self, BUSY_INTERVAL, HEALTHY_TIMEOUT, SAMPLE_INTERVAL, term};
use crate::nemesis::wipe::set_target_size;
use crate::observer::Observer;
use crate::report::Verdict;
use crate::run;
use faults::{Fault, Kind};

const STANDBY: u8 = 4;
const NEW_MACHINE: u8 = 5;
/// A node with a fault may never become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// By this time, the cluster knows about the fault, but hasn't moved a vote yet.
const DETECTION: Duration = Duration::from_secs(8);
/// Shorter than the harness's timeout for a stop.
const QUORUM_WAIT: &str = "--shutdown-quorum-wait=20s";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Operation {
    /// Restart a voter without the fault, preferably the leader.
    Restart,
    /// Start a new machine, and then stop that voter for good.
    Replace,
    /// Restart every node with the current release. Requires --previous-server.
    Upgrade,
}

#[derive(Debug, Args)]
pub struct Options {
    /// Lasting faults to test [default: all]
    #[arg(long, value_delimiter = ',', value_enum)]
    faults: Vec<Kind>,
    /// Operations to run during each fault
    #[arg(long, value_delimiter = ',', value_enum, default_value = "restart,replace")]
    operations: Vec<Operation>,
    /// How long each fault stays in place after the operation
    #[arg(long, default_value_t = 25, value_name = "SECONDS")]
    time: u64,
    /// Path to the server binary
    #[arg(long, env = "LLM_CONFIG_SERVER", value_name = "FILE")]
    server: PathBuf,
    /// Path to the previous release's server binary, for the `upgrade` operation
    #[arg(long, env = "LLM_CONFIG_PREVIOUS_SERVER", value_name = "FILE")]
    previous_server: Option<PathBuf>,
    /// Directory for node logs and observations
    #[arg(long, default_value = "jepsen-runs", value_name = "DIR")]
    out: PathBuf,
}

struct Pair<'a> {
    options: &'a Options,
    kind: Kind,
    operation: Operation,
    interrupted: &'a AtomicBool,
}

/// Runs each pair on a new cluster, and returns the worst verdict.
pub fn check(options: &Options) -> anyhow::Result<Verdict> {
    let needs_previous = options.operations.contains(&Operation::Upgrade);
    ensure!(
        !needs_previous || options.previous_server.is_some(),
        "upgrade requires --previous-server"
    );
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let interrupted = &run::listen(&runtime)?;
    let kinds = if options.faults.is_empty() { Kind::value_variants() } else { &options.faults };
    let mut worst = Verdict::Pass;
    for &kind in kinds {
        for &operation in &options.operations {
            println!("{kind:?} and {operation:?}");
            let violations = Pair { options, kind, operation, interrupted }.run()?;
            violations.iter().for_each(|violation| println!("  violation: {violation}"));
            if !violations.is_empty() {
                worst = Verdict::Fail;
            }
        }
    }
    println!("{}", worst.word());
    Ok(worst)
}

impl Pair<'_> {
    fn run(&self) -> anyhow::Result<Vec<String>> {
        let mut lab = self.start()?;
        let mut observer = Observer::new();
        observer.sample(&lab, SAMPLE_INTERVAL * 4);
        observer.write_everywhere(&lab, BUSY_INTERVAL * 10);
        let leader = lab.wait_leader(HEALTHY_TIMEOUT)?;
        let fault = Fault::inject(&mut lab, self.kind, leader)?;
        let first_term = term(&lab);
        self.wait(DETECTION, || false)?;
        self.operate(&mut lab, &fault)?;
        let has_overcounted = Cell::new(false);
        self.wait(Duration::from_secs(self.options.time), || {
            has_overcounted.set(has_overcounted.get() || counts_faulty_voter(&lab, &fault));
            false
        })?;
        let observed = observer.finish(&lab.settings().out)?;

        let elections = term(&lab).saturating_sub(first_term);
        let mut violations = Vec::from_iter(lasting::check_elections(elections, self.options.time));
        let outage_ms = observed.outages().iter().map(length).max().unwrap_or(0);
        println!("  longest outage: {outage_ms} ms; voters: {:?}", voters(&lab));
        if fault.leaves_three_good_nodes() {
            if outage_ms > RESUME_MS {
                violations.push(format!("no write completed for {outage_ms} ms"));
            }
            violations.extend(check_votes(&lab, &fault));
            // An upgrade restarts the faulty node too, and its fault takes a moment to show again.
            if has_overcounted.get() && self.operation != Operation::Upgrade {
                violations.push("the failure tolerance counted the faulty voter".to_owned());
            }
        }
        let voters = voters(&lab);
        violations.extend(lasting::check_tolerance(
            &mut lab,
            &voters,
            &fault.slots,
            self.interrupted,
        )?);

        fault.heal(&mut lab)?;
        if !self.wait(HEALTHY_TIMEOUT, || tolerates_a_failure(&lab))? {
            violations.push("the failure tolerance did not return to 1 after the fault".to_owned());
        }
        lab.supervise()?;
        violations.extend(lab.crashes.iter().map(|crash| format!("node {} exited", crash.id)));
        Ok(violations)
    }

    fn wait(&self, timeout: Duration, condition: impl Fn() -> bool) -> anyhow::Result<bool> {
        lasting::wait(self.interrupted, timeout, condition)
    }

    fn start(&self) -> anyhow::Result<Lab> {
        let (run, out) = lasting::new_run(&self.options.out)?;
        let mut lab = Lab::create(lab::Settings {
            run,
            initial_members: 3,
            spares: 2,
            server: std::path::absolute(&self.options.server)?,
            server_options: vec![QUORUM_WAIT.to_owned()],
            shim: true,
            automatic_membership: true,
            peer_tls: self.kind == Kind::BadCertificate,
            out,
            ..lab::Settings::default()
        })?;
        if let (Operation::Upgrade, Some(previous)) =
            (self.operation, &self.options.previous_server)
        {
            let previous = std::path::absolute(previous)?;
            lab.nodes.iter_mut().for_each(|node| node.binary.clone_from(&previous));
        }
        net::enter(&lab.namespace(Port::Control))?;
        lab.bootstrap(HEALTHY_TIMEOUT)?;
        set_target_size(&lab, 3)?;
        join(&mut lab, STANDBY)?;
        ensure!(
            self.wait(HEALTHY_TIMEOUT, || tolerates_a_failure(&lab))?,
            "the cluster is not healthy"
        );
        Ok(lab)
    }

    fn operate(&self, lab: &mut Lab, fault: &Fault) -> anyhow::Result<()> {
        let leader = lab.wait_leader(HEALTHY_TIMEOUT)?;
        let running = lab.running();
        let is_good = |slot: &u8| running.contains(slot) && !fault.slots.contains(slot);
        let voter = iter::once(leader).chain(voters(lab)).find(is_good).context("no good voter")?;
        match self.operation {
            Operation::Restart => restart(lab, voter, fault),
            Operation::Replace => {
                join(lab, NEW_MACHINE)?;
                lab.stop(voter)?;
                lab.node(voter)?.member = false;
                lab.publish_targets();
                Ok(())
            }
            Operation::Upgrade => {
                let current = lab.settings().server.clone();
                lab.nodes.iter_mut().for_each(|node| node.binary.clone_from(&current));
                running.iter().try_for_each(|slot| restart(lab, *slot, fault))
            }
        }
    }
}

fn restart(lab: &mut Lab, slot: u8, fault: &Fault) -> anyhow::Result<()> {
    // A faulty node may be unable to stop in time, which would count as a crash.
    if fault.slots.contains(&slot) { lab.kill(slot) } else { lab.stop(slot) }?;
    lab.start(slot)?;
    lab.settle(slot, READY_TIMEOUT)
}

/// Starts an empty node, and waits until it is ready.
fn join(lab: &mut Lab, slot: u8) -> anyhow::Result<()> {
    lab.node(slot)?.member = true;
    lab.wipe(slot)?;
    lab.start(slot)?;
    lab.settle(slot, HEALTHY_TIMEOUT)?;
    lab.discover_id(slot)?.with_context(|| format!("the node in slot {slot} did not join"))?;
    Ok(())
}

/// Returns the slots of the members that the leader lists as voters.
fn voters(lab: &Lab) -> Vec<u8> {
    let Some((_, view)) = lab.leader_view() else { return Vec::new() };
    let votes = |node: &&lab::Node| view.member(node.id).is_some_and(control::Member::votes);
    lab.nodes.iter().filter(votes).map(|node| node.slot).collect()
}

fn counts_faulty_voter(lab: &Lab, fault: &Fault) -> bool {
    let Some((_, view)) = lab.leader_view() else { return false };
    let mut faulty = lab.nodes.iter().filter(|node| fault.slots.contains(&node.slot));
    let all_vote = faulty.all(|node| view.member(node.id).is_some_and(control::Member::votes));
    all_vote && view.failure_tolerance > 0
}

fn tolerates_a_failure(lab: &Lab) -> bool {
    let views = lab.views();
    views.len() == lab.members().len() && views.iter().all(|(_, view)| view.failure_tolerance == 1)
}

/// Checks that the three good nodes have the votes, and accept new values.
fn check_votes(lab: &Lab, fault: &Fault) -> Vec<String> {
    let Some((leader, view)) = lab.leader_view() else { return vec!["no leader".to_owned()] };
    let mut violations = Vec::new();
    let voters = voters(lab);
    if fault.slots.iter().all(|slot| voters.contains(slot)) {
        violations.push(format!("the nodes in slots {:?} vote despite their fault", fault.slots));
    }
    if view.failure_tolerance == 0 {
        violations.push("the failure tolerance is 0, although three nodes work".to_owned());
    }
    let leader = lab.nodes.iter().filter(|node| node.slot == leader);
    let write =
        |node: &lab::Node| ballast::put(node.http(), "w", "1", control::CHANGE_TIMEOUT).err();
    violations.extend(leader.filter_map(write).map(|error| format!("a write failed: {error}")));
    violations
}
