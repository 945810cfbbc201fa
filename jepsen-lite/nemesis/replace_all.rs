//! Replaces every machine as an instance group does: starts a node at a new address, waits until it
//! is ready, and destroys an old machine. Applications that only know the old addresses must not notice.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use jepsen_lite::history::BALLAST;
use rand::Rng as _;
use rand::seq::SliceRandom as _;
use serde_json::json;

use super::wipe::{reason_to_skip, set_target_size};
use super::{Evidence, Nemesis, Outcome, outage, wait_until};
use crate::applications::Application;
use crate::lab::{Lab, control};

const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE_AFTER_KILL: Duration = Duration::from_secs(30);

/// How the old nodes end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Stop,
    Kill,
}

impl Ending {
    fn write_gap_limit(self) -> Duration {
        match self {
            Self::Stop => Duration::from_secs(2),
            // This allows for an election, and for a request that times out at a dead address.
            Self::Kill => Duration::from_secs(8),
        }
    }
}

pub(super) fn install(nemesis: &mut Nemesis<'_>, ending: Ending) -> anyhow::Result<Outcome> {
    let unhealthy = (!outage::is_healthy(nemesis)).then_some("the cluster is not healthy");
    if let Some(reason) = unhealthy.or_else(|| reason_to_skip(nemesis.lab)) {
        return Ok(Outcome::Skipped(reason.to_owned()));
    }
    let lab = &mut *nemesis.lab;
    let mut order = lab.members();
    order.shuffle(nemesis.rng);
    set_target_size(lab, order.len())?;
    let namespace = format!("{BALLAST}/{:08x}", nemesis.rng.random::<u32>());
    put(lab, &namespace, "start")?;
    let applications = Application::start_all(lab, &namespace)?;
    wait_for_writes(lab, &applications)?;

    let name = format!("{ending:?} and replace the machines {order:?}").to_lowercase();
    let result = replace_machines(lab, &order, ending)
        .and_then(|()| check_applications(lab, &applications, &namespace, ending));
    let evidence = match result {
        Ok(detail) => {
            remove_old_members(lab)?;
            Evidence::of(true, detail)
        }
        Err(error) => Evidence {
            violation: Some(format!("{name}: {error:#}")),
            ..Evidence::of(true, "failed")
        },
    };
    Outcome::installed(name, &[], evidence)
}

fn replace_machines(lab: &mut Lab, order: &[u8], ending: Ending) -> anyhow::Result<()> {
    for &old in order {
        let spare = lab.nodes.iter().find(|node| !node.member && node.server.is_none());
        let new = spare.context("no spare machine")?.slot;
        lab.node(new)?.member = true;
        lab.wipe(new)?;
        lab.start(new)?;
        let address = lab.node(new)?.http();
        let is_ready = wait_until(lab, TIMEOUT, |_| Ok(control::is_ready(address)))?;
        ensure!(is_ready, "the node on {new} is not ready:\n{}", lab.node(new)?.log_tail(4));
        lab.discover_id(new)?;

        match ending {
            Ending::Stop => lab.stop(old)?,
            Ending::Kill => lab.kill(old)?,
        }
        lab.node(old)?.member = false;
        // Packets for the old address are now dropped, and the slot can be reused at a new one.
        lab.relocate(old)?;
        lab.wipe(old)?;
        if ending == Ending::Kill {
            thread::sleep(PAUSE_AFTER_KILL);
        }
    }
    let (_, view) = lab.leader_view().context("the new nodes have no leader")?;
    let voters = view.members.iter().filter(|member| member.votes()).map(|member| member.id);
    let voters: BTreeSet<u64> = voters.collect();
    let expected: BTreeSet<u64> = lab.targets.now().iter().map(|target| target.id).collect();
    ensure!(voters == expected, "the voters are {voters:?} instead of {expected:?}");
    Ok(())
}

/// Waits until each application has both started and completed another write.
fn wait_for_writes(lab: &mut Lab, applications: &[Application]) -> anyhow::Result<()> {
    for application in applications {
        let count = || application.progress().written.len();
        let goal = count() + 2;
        let is_writing = wait_until(lab, TIMEOUT, |_| Ok(count() >= goal))?;
        ensure!(is_writing, "an application is not writing; see {}", application.log.display());
    }
    Ok(())
}

/// Checks the applications' writes and live configs, and returns a summary.
fn check_applications(
    lab: &mut Lab,
    applications: &[Application],
    namespace: &str,
    ending: Ending,
) -> anyhow::Result<String> {
    wait_for_writes(lab, applications)?;
    put(lab, namespace, "stop")?;
    for application in applications {
        let has_stopped = wait_until(lab, TIMEOUT, |_| Ok(application.progress().seen.is_some()))?;
        ensure!(has_stopped, "the {} live config gets no updates", application.name);
    }
    let path =
        format!("/api/v1/resolve/{}?env=production&consistency=linearizable", encode(namespace));
    let response = control::read(any_member(lab)?, &path)?;
    let stored = response["values"].as_object().context("the response has no values")?;
    let mut summary = Vec::new();
    for application in applications {
        let name = application.name;
        let is_current = |_: &mut Lab| Ok(application.progress().seen == Some(stored.len()));
        ensure!(wait_until(lab, TIMEOUT, is_current)?, "the {name} live config is missing keys");
        let progress = application.progress();
        let lost = Vec::from_iter(progress.written.iter().filter(|key| !stored.contains_key(*key)));
        ensure!(lost.is_empty(), "acknowledged writes were lost: {lost:?}");
        let gap = progress.longest_gap;
        ensure!(
            gap <= ending.write_gap_limit(),
            "the {name} application couldn't write for {gap:?}"
        );
        summary.push(format!("{name}: {} writes, longest gap {gap:?}", progress.written.len()));
    }
    Ok(summary.join("; "))
}

/// Prepares the cluster for other faults, which can't wait five minutes for the eviction.
fn remove_old_members(lab: &mut Lab) -> anyhow::Result<()> {
    let node = any_member(lab)?;
    for member in control::view(node)?.members.iter().filter(|member| !member.votes()) {
        let path = format!("/api/v1/cluster/members/{}", member.id);
        let remove = |_: &mut Lab| Ok(control::change(node, "DELETE", &path, None).is_ok());
        ensure!(wait_until(lab, TIMEOUT, remove)?, "failed to remove node {}", member.id);
    }
    set_target_size(lab, 0)
}

fn put(lab: &Lab, namespace: &str, key: &str) -> anyhow::Result<()> {
    let path = format!("/api/v1/configs/{}/{key}", encode(namespace));
    control::change(any_member(lab)?, "PUT", &path, Some(&json!({"value": 1, "env": "production"})))
}

fn encode(namespace: &str) -> String {
    namespace.replace('/', "%2F")
}

fn any_member(lab: &Lab) -> anyhow::Result<SocketAddr> {
    Ok(lab.targets.now().first().context("the cluster has no members")?.http())
}
