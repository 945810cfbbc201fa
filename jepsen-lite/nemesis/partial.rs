//! Partial faults, which let heartbeats through but break something else.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use super::outage::is_healthy;
use super::process::transfer_leadership;
use super::{ActiveFault, Class, EFFECT_TIMEOUT, Evidence, LEADER_TIMEOUT, Nemesis, Outcome};
use crate::lab::net::{Cut, Port};
use crate::lab::{Lab, RAFT, ballast, control};
use crate::run::class_name;

/// Longer than the liveness checker's deadlines, so that the cluster can't just wait for the end.
pub const DURATION: Duration = Duration::from_secs(13);
/// The MTU of a typical overlay network.
const MTU: u16 = 1_450;
const RELOADS: &str = "tls_reloads_total{result=\"ok\"}";
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
enum Cause {
    Rules(Cut),
    Gate,
    Certificate { was_loaded: bool },
}

#[derive(Debug)]
pub struct Partial {
    slots: Vec<u8>,
    cause: Cause,
    started_at: Instant,
}

pub(super) fn install(nemesis: &mut Nemesis<'_>, class: Class) -> anyhow::Result<Outcome> {
    if !is_healthy(nemesis) {
        return Ok(Outcome::Skipped("the cluster already has a fault".to_owned()));
    }
    let Some(slot) = nemesis.pick_one() else { return Nemesis::skipped() };
    let fault = Partial::inject(nemesis.lab, class, &[slot])?;
    Outcome::installed(format!("{} on {slot}", class_name(class)), &[slot], fault)
}

impl Partial {
    pub fn inject(lab: &mut Lab, class: Class, slots: &[u8]) -> anyhow::Result<Self> {
        let cause = match class {
            Class::LargePackets => {
                let rule = |side| format!("tcp {side} {RAFT} meta length > {MTU}");
                drop_packets(lab, slots, &["sport", "dport"].map(rule))?
            }
            Class::NewConnections => {
                let rule = format!("tcp dport {RAFT} tcp flags & (syn|ack) == syn");
                drop_packets(lab, slots, &[rule])?
            }
            Class::DeadConnection => {
                let port = write_connection(lab, slots[0])?;
                drop_packets(
                    lab,
                    slots,
                    &["sport", "dport"].map(|side| format!("tcp {side} {port}")),
                )?
            }
            Class::StuckApply => {
                slots.iter().try_for_each(|slot| fs::write(lab.apply_gate(*slot), ""))?;
                Cause::Gate
            }
            // If every node had the foreign certificate, they would all trust it.
            Class::BadCertificate => {
                Cause::Certificate { was_loaded: replace_certificate(lab, slots[0], false)? }
            }
            _ => bail!("{} is not a partial fault", class_name(class)),
        };
        if matches!(class, Class::NewConnections | Class::BadCertificate) {
            // These faults spare open connections, and a leader change needs other ones.
            let leader = lab.wait_leader(LEADER_TIMEOUT)?;
            let mut candidates = slots.iter().copied().chain(lab.members());
            let successor = candidates.find(|slot| *slot != leader).context("no follower")?;
            transfer_leadership(lab, successor, TRANSFER_TIMEOUT)?;
        }
        Ok(Self { slots: slots.to_vec(), cause, started_at: Instant::now() })
    }
}

fn drop_packets(lab: &mut Lab, slots: &[u8], conditions: &[String]) -> anyhow::Result<Cause> {
    let mut rules = Vec::new();
    for veth in slots.iter().map(|slot| Port::Node(*slot).veth()) {
        for condition in conditions {
            rules.extend(["iifname", "oifname"].map(|side| format!("{side} {veth} {condition}")));
        }
    }
    Ok(Cause::Rules(lab.network.cut(&rules)?))
}

/// Returns the local port of a connection on which the node replicates or forwards writes.
fn write_connection(lab: &mut Lab, slot: u8) -> anyhow::Result<u16> {
    // A large value makes that connection stand out, whether or not the write succeeds.
    let value = "x".repeat(500_000);
    drop(ballast::put(lab.node(slot)?.http(), "w", &value, control::CHANGE_TIMEOUT));
    lab.network.busiest_connection(Port::Node(slot), RAFT)?.context("no peer connection found")
}

/// Returns whether the node loaded the certificate.
fn replace_certificate(lab: &mut Lab, slot: u8, is_trusted: bool) -> anyhow::Result<bool> {
    let metrics = lab.node(slot)?.metrics();
    let before = control::metric(metrics, RELOADS);
    lab.install_certificate(slot, is_trusted)?;
    // Another fault may have stopped the node.
    let Ok(before) = before else { return Ok(false) };
    let has_reloaded = |_: &mut Lab| Ok(control::metric(metrics, RELOADS).ok() > Some(before));
    super::wait_until(lab, EFFECT_TIMEOUT, has_reloaded)
}

impl ActiveFault for Partial {
    fn is_due(&mut self, _lab: &mut Lab) -> anyhow::Result<bool> {
        Ok(self.started_at.elapsed() >= DURATION)
    }

    fn heal(self: Box<Self>, lab: &mut Lab) -> anyhow::Result<Evidence> {
        match self.cause {
            Cause::Rules(cut) => {
                let dropped = lab.network.dropped(&cut)?;
                lab.network.heal(cut)?;
                Ok(Evidence::of(dropped > 0, format!("dropped {dropped} packets")))
            }
            Cause::Gate => {
                let http = lab.node(self.slots[0])?.http();
                let before = control::view(http).map_or(0, |view| view.last_log_index);
                // A working node applies its entries well within this time.
                let has_applied = |_: &mut Lab| {
                    Ok(control::view(http).is_ok_and(|view| view.applied_index >= before))
                };
                let is_stuck = !super::wait_until(lab, Duration::from_secs(1), has_applied)?;
                self.slots.iter().try_for_each(|slot| fs::remove_file(lab.apply_gate(*slot)))?;
                Ok(Evidence::of(is_stuck, format!("stuck before entry {before}: {is_stuck}")))
            }
            Cause::Certificate { was_loaded } => {
                replace_certificate(lab, self.slots[0], true)?;
                Ok(Evidence::of(was_loaded, format!("certificate was loaded: {was_loaded}")))
            }
        }
    }
}
