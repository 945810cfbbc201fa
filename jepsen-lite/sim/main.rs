//! Deterministic simulation of a replica cluster. Each process runs a single seed, which controls
//! all randomness and timing.

#[cfg(not(tokio_unstable))]
compile_error!(
    "build from jepsen-lite/sim: deterministic replay requires the flag set in .cargo/config.toml"
);

mod clients;
mod cluster;
mod counters;
mod counts;
mod history;
mod invariants;
mod nemesis;
mod node;
mod partial;
mod plan;
mod run;
mod sweep;
mod trace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::plan::Mistake;

/// Deterministic simulation of a replica cluster.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Run one seed and print its plan, result and trace hash
    Run {
        /// Seed that controls all randomness and timing
        #[arg(long)]
        seed: u64,
        /// Inject a bug that the run is expected to detect
        #[arg(long, value_enum)]
        mistake: Option<Mistake>,
        /// Write the trace to this file
        #[arg(long)]
        trace: Option<PathBuf>,
        /// Print node logs at this level and above
        #[arg(long)]
        log: Option<tracing::Level>,
    },
    /// Run a range of seeds, each in a separate process
    Sweep {
        /// First seed to run
        #[arg(long, default_value_t = 1)]
        from: u64,
        /// Number of seeds to run
        #[arg(long, default_value_t = 50)]
        seeds: u64,
        /// Number of processes to run in parallel
        #[arg(long, default_value_t = 1)]
        jobs: usize,
    },
    /// Run a seed twice and check that the traces are identical
    ReplayCheck {
        /// Seed that controls all randomness and timing
        #[arg(long)]
        seed: u64,
    },
    /// Count the steps of a put, and compare them with counts.txt
    Count {
        /// Record the counts instead
        #[arg(long)]
        update: bool,
    },
    /// Inject each bug in turn and check that the simulation detects it
    Prove {
        /// Maximum number of seeds to try per bug
        #[arg(long, default_value_t = 20)]
        seeds: u64,
    },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().action {
        Action::Run { seed, mistake, trace, log } => run::run(seed, mistake, trace, log),
        Action::Sweep { from, seeds, jobs } => sweep::sweep(from, seeds, jobs),
        Action::ReplayCheck { seed } => sweep::replay_check(seed),
        Action::Count { update } => counts::run(update),
        Action::Prove { seeds } => sweep::prove(seeds),
    };
    match outcome {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
