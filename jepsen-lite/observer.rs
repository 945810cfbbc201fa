//! Records what every node claims, and whether writes complete, for the liveness checker.
//!
//! The requests come from the harness, which no fault partitions from the nodes.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::ensure;
use jepsen_lite::liveness::{Fault, Observations, Sample, Write};
use serde_json::Value;

use crate::lab::{Lab, Target, ballast, control};

/// About the size of a prompt, which needs several full packets.
const VALUE_BYTES: usize = 4_000;
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

struct Shared {
    started_at: Instant,
    is_stopped: AtomicBool,
    observations: Mutex<Observations>,
}

pub struct Observer {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Observer {
    pub fn new() -> Self {
        let shared = Shared {
            started_at: Instant::now(),
            is_stopped: AtomicBool::new(false),
            observations: Mutex::default(),
        };
        Self { shared: Arc::new(shared), threads: Vec::new() }
    }

    /// Starts sampling every member. Each has its own thread, so that a hung one delays no other.
    pub fn sample(&mut self, lab: &Lab, interval: Duration) {
        for index in 0..lab.nodes.len() {
            let members = lab.all_targets.clone();
            self.repeat(move |shared| {
                // A node that doesn't respond claims nothing.
                if let Some(Ok(sample)) = members.now().get(index).map(claims) {
                    shared.lock().samples.push(Sample { at_ms: shared.now_ms(), ..sample });
                }
                interval
            });
        }
    }

    /// Starts writing through every node that clients use.
    pub fn write_everywhere(&mut self, lab: &Lab, interval: Duration) {
        for index in 0..lab.nodes.len() {
            let targets = lab.targets.clone();
            self.repeat(move |shared| {
                if let Some(target) = targets.now().get(index) {
                    shared.write(target);
                }
                interval
            });
        }
    }

    /// Starts one write per `interval`. Like an SDK, it tries `targets` in order until one succeeds.
    pub fn write_rarely(&mut self, targets: Vec<Target>, interval: Duration) {
        self.repeat(move |shared| {
            if targets.iter().any(|target| shared.write(target)) { interval } else { POLL }
        });
    }

    /// Calls `step` until the observer stops. `step` returns the time until its next call.
    fn repeat(&mut self, step: impl Fn(&Shared) -> Duration + Send + 'static) {
        let shared = Arc::clone(&self.shared);
        self.threads.push(thread::spawn(move || {
            let mut due = Instant::now();
            while !shared.is_stopped.load(Ordering::Relaxed) {
                if Instant::now() >= due {
                    let delay = step(&shared);
                    due = Instant::now() + delay;
                }
                thread::sleep(POLL);
            }
        }));
    }

    pub fn now_ms(&self) -> u64 {
        self.shared.now_ms()
    }

    pub fn record_fault(&self, fault: Fault) {
        self.shared.lock().faults.push(fault);
    }

    /// Stops observing, and saves the observations in the directory `out`.
    pub fn finish(&mut self, out: &Path) -> anyhow::Result<Observations> {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            ensure!(thread.join().is_ok(), "an observer thread panicked");
        }
        let observations = std::mem::take(&mut *self.shared.lock());
        ensure!(!observations.samples.is_empty(), "no node could be sampled");
        std::fs::write(out.join("liveness.json"), serde_json::to_vec(&observations)?)?;
        Ok(observations)
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    /// Callers read the time while they hold the lock, which keeps the records sorted.
    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        self.started_at.elapsed().as_millis().try_into().unwrap_or(u64::MAX)
    }

    fn write(&self, target: &Target) -> bool {
        let from_ms = self.now_ms();
        let completed = write(target);
        self.lock().writes.push(Write { node: target.id, time: from_ms..self.now_ms(), completed });
        completed
    }
}

/// Writes a new value, and returns whether the write completed.
pub fn write(target: &Target) -> bool {
    let value = format!("{:x<VALUE_BYTES$}", rand::random::<u64>());
    match ballast::put(target.http(), "liveness", &value, WRITE_TIMEOUT) {
        Ok(()) => true,
        Err(error) => error.to_string().contains("STORAGE_FULL"),
    }
}

/// Returns a node's claims, without a time.
pub fn claims(target: &Target) -> anyhow::Result<Sample> {
    let has_quorum = control::metric(target.metrics(), "llm_config_raft_has_quorum")? > 0.0;
    let view = control::view(target.http())?;
    let (ready_status, _) = control::get(target.http(), "/health/ready")?;
    let (health_status, body) = control::get(target.http(), "/health")?;
    let health: Value = serde_json::from_slice(&body)?;
    ensure!(health["node_id"] == target.id, "another node has this address");
    let checks = health["checks"].as_object().into_iter().flat_map(|checks| checks.values());
    let problems: Vec<_> = checks.filter_map(Value::as_str).filter(|it| *it != "healthy").collect();
    let warnings = health["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Ok(Sample {
        at_ms: 0,
        node: target.id,
        voters: view.members.iter().filter(|member| member.votes()).count(),
        role: view.role,
        applied: view.applied_index,
        is_ready: ready_status == 200,
        is_healthy: health_status == 200,
        has_quorum,
        failure_tolerance: view.failure_tolerance,
        problems: problems.join("; "),
        warnings: warnings.map(str::to_owned).collect(),
    })
}
