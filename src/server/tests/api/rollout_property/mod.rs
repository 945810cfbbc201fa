//! Runs random operations against a three-node cluster, and checks that a value that was aborted,
//! or that a client rejects, never becomes the entry's value without an explicit action.
//!
//! `operations` generates the operations from a seed. `world` sends each one to a random node and
//! then compares the cluster with `model`, which shares no code with the service. The model changes
//! a value only for an explicit action, or for a timed step that it has checked.
//!
//! Set `LLM_CONFIG_ROLLOUT_SEEDS` to run more seeds, and `LLM_CONFIG_ROLLOUT_SEED` to choose the
//! first one. A seed's operations can vary between runs, because they depend on the rollouts' state
//! and the timer waits for a while after a restore.

mod model;
mod operations;
mod world;

use std::collections::BTreeSet;

use operations::{Operation, Random};
use world::World;

use crate::support::Cluster;

const OPERATIONS_PER_SEED: usize = 150;
/// The number of additional seeds that may run until every situation has occurred.
const EXTRA_SEEDS_MAX: u64 = 30;

/// A situation that the test must reach, because a check would otherwise pass without effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    TimerPromoted,
    RejectionPaused,
    RejectionPausedOnNewLeader,
    RejectionBlockedAction,
    ForceOverrodePause,
    OverrideHidRejection,
    HeldAfterOwnChange,
    HeldAfterInheritedChange,
    HeldAfterRestore,
    Resumed,
    WebhookAborted,
    ImportRejected,
    ReformattedImportRejected,
    RollbackRejected,
    DirectRestart,
}

impl Situation {
    const ALL: [Self; 15] = [
        Self::TimerPromoted,
        Self::RejectionPaused,
        Self::RejectionPausedOnNewLeader,
        Self::RejectionBlockedAction,
        Self::ForceOverrodePause,
        Self::OverrideHidRejection,
        Self::HeldAfterOwnChange,
        Self::HeldAfterInheritedChange,
        Self::HeldAfterRestore,
        Self::Resumed,
        Self::WebhookAborted,
        Self::ImportRejected,
        Self::ReformattedImportRejected,
        Self::RollbackRejected,
        Self::DirectRestart,
    ];
}

/// The operations of one seed, which are printed if the test fails.
struct Log {
    seed: u64,
    operations: Vec<Operation>,
}

impl Drop for Log {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (index, operation) in self.operations.iter().enumerate() {
                eprintln!("{index:4} {operation:?}");
            }
            eprintln!("to start with this seed, set LLM_CONFIG_ROLLOUT_SEED={}", self.seed);
        }
    }
}

fn variable(name: &str, default: u64) -> u64 {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("{name} must be a number"));
    std::env::var(name).map_or(default, parse)
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_or_rejected_value_needs_explicit_action() {
    let first = variable("LLM_CONFIG_ROLLOUT_SEED", 1);
    let end = first + variable("LLM_CONFIG_ROLLOUT_SEEDS", 2);
    let mut cluster = Cluster::unscheduled().await;
    let mut missing = BTreeSet::from(Situation::ALL);
    for seed in first..end + EXTRA_SEEDS_MAX {
        if seed >= end && missing.is_empty() {
            break;
        }
        let (mut random, mut log) = (Random::new(seed), Log { seed, operations: Vec::new() });
        let mut world = World::new(cluster, seed).await;
        for index in 0..=OPERATIONS_PER_SEED {
            let operation = match index {
                OPERATIONS_PER_SEED => Operation::Settle,
                _ => operations::generate(&mut random, &world.model),
            };
            log.operations.push(operation);
            world.run(operation, random.below(3)).await;
        }
        println!("seed {seed}: {:?}", world.situations);
        missing.retain(|situation| !world.situations.contains_key(situation));
        cluster = world.finish().await;
    }
    assert!(missing.is_empty(), "these situations never occurred: {missing:?}");
}
