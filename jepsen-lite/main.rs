//! `jepsen-lite` injects faults into a real cluster and checks the resulting history.

mod applications;
mod child;
mod client;
mod elections;
mod lab;
mod lasting;
mod matrix;
mod nemesis;
mod observer;
mod pairs;
mod report;
mod run;
mod seeded;
mod tally;
mod workload;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use clap::{Args, Parser, Subcommand};
use jepsen_lite::check::Overall;
use jepsen_lite::judge;

use lab::doctor::{self, Capability};
use nemesis::Class;
use report::Verdict;
use workload::Workload;

const HEAL_SECONDS: u64 = 60;

/// Inject faults into a real cluster and check the resulting history
#[derive(Debug, Parser)]
#[command(name = "jepsen-lite", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check which faults this machine supports
    Doctor,
    /// Run one test (exit codes: 0 pass, 1 violation, 2 harness error, 3 invalid, 4 unknown)
    Run(Run),
    /// Run a series of tests and exit with the worst result
    Matrix(matrix::Options),
    /// Check for spurious elections and false alarms on slow machines (same exit codes as `run`)
    Elections(elections::Options),
    /// Leave partial faults in place, and check health reports and writes (same exit codes as `run`)
    Liveness(lasting::Options),
    /// Combine each lasting fault with a routine operation (same exit codes as `run`)
    Pairs(pairs::Options),
    /// Verify that the checkers catch each seeded bug (exits with 1 if any bug is missed)
    Bugs(Bugs),
    /// Summarize reports and exit with the worst result
    Sum {
        /// Report files, `runs.jsonl` files from a matrix, or directories to search for reports
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
    /// Check a recorded history (same exit codes as `run`)
    Check(Check),
    /// Remove resources left behind by killed runs
    Clean,
    /// Run the Rust application of the `replace-all` faults
    #[command(hide = true)]
    Application { endpoints: String, namespace: String },
}

#[derive(Debug, Args)]
struct Run {
    /// Random seed for the fault schedule and client operations
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of initial members
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: u8,
    /// How long to inject faults
    #[arg(long, default_value_t = 40, value_name = "SECONDS")]
    time: u64,
    /// Faults to inject
    #[arg(long, value_delimiter = ',', value_enum, default_value = "kill,power,pause,partition")]
    faults: Vec<Class>,
    /// Workloads to run [default: all]
    #[arg(long, value_delimiter = ',', value_enum)]
    workloads: Vec<Workload>,
    /// Seeded bug to enable; requires a server built with `make seeded-server`
    #[arg(long, value_name = "NAME", value_parser = seeded::named)]
    seeded_bug: Option<&'static seeded::Bug>,
    /// How long to wait for the cluster to converge after healing
    #[arg(long, default_value_t = HEAL_SECONDS, value_name = "SECONDS")]
    heal: u64,
    /// Maximum time to spend minimizing a failing history; 0 disables minimization
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    shrink: u64,
    /// Path to the server binary
    #[arg(long, env = "LLM_CONFIG_SERVER", value_name = "FILE")]
    server: PathBuf,
    /// Path to the previous release's server binary, for the `upgrade` fault
    #[arg(long, env = "LLM_CONFIG_PREVIOUS_SERVER", value_name = "FILE")]
    previous_server: Option<PathBuf>,
    /// Output directory
    #[arg(long, default_value = "jepsen-runs", value_name = "DIR")]
    out: PathBuf,
}

#[derive(Debug, Args)]
struct Bugs {
    /// Test only the specified bugs
    #[arg(long, value_delimiter = ',', value_name = "NAME", value_parser = seeded::named)]
    only: Vec<&'static seeded::Bug>,
    /// Test only the three bugs that are quickest to detect
    #[arg(long, conflicts_with = "only")]
    short: bool,
    /// Path to a server binary built with `make seeded-server`
    #[arg(long, env = "LLM_CONFIG_SERVER", value_name = "FILE")]
    server: PathBuf,
    /// Output directory; each run's history, logs and report are written to a subdirectory
    #[arg(long, default_value = "jepsen-runs", value_name = "DIR")]
    out: PathBuf,
}

#[derive(Debug, Args)]
struct Check {
    /// Path to the history file
    file: PathBuf,
    /// Maximum time to spend minimizing a failing history; 0 disables minimization
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    shrink: u64,
}

fn check_bugs(args: Bugs) -> anyhow::Result<u8> {
    let bugs = match (args.short, args.only.is_empty()) {
        (true, _) => seeded::BUGS[..seeded::SHORT].iter().collect(),
        (false, false) => args.only,
        (false, true) => seeded::BUGS.iter().collect(),
    };
    seeded::run(&bugs, &args.server, &args.out)
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Doctor => probe_capabilities(),
        Command::Run(run) => run_once(&run),
        Command::Matrix(options) => matrix::matrix(&options),
        Command::Elections(options) => check_elections(&options),
        Command::Liveness(options) => lasting::check(&options).map(Verdict::code),
        Command::Pairs(options) => pairs::check(&options).map(Verdict::code),
        Command::Bugs(args) => check_bugs(args),
        Command::Sum { paths } => sum(&paths),
        Command::Check(args) => check(&args),
        Command::Clean => clean(),
        Command::Application { endpoints, namespace } => {
            applications::application::run(&endpoints, &namespace)
        }
    };
    match result {
        Ok(code) => code.into(),
        Err(error) => {
            eprintln!("jepsen-lite: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns a run name that is unique on this machine.
fn run_name() -> anyhow::Result<String> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).context("clock is set before 1970")?;
    Ok(format!("lcjl-{:x}{:x}", since.as_secs() & 0xff_ffff, std::process::id()))
}

fn probe_capabilities() -> anyhow::Result<u8> {
    let mut missing = false;
    for (capability, result) in doctor::probe_capabilities(&run_name()?)? {
        match result {
            Ok(()) => println!("yes  {}", capability.description()),
            Err(error) => {
                missing = true;
                println!("NO   {}: {error:#}", capability.description());
            }
        }
    }
    Ok(if missing { Verdict::Invalid.code() } else { 0 })
}

/// Returns the capabilities that the faults require but this machine doesn't have.
fn missing_capabilities(faults: &[Class]) -> anyhow::Result<Vec<String>> {
    let always = [Capability::Network, Capability::Power];
    let needed: BTreeSet<Capability> =
        faults.iter().flat_map(|class| class.needs()).copied().chain(always).collect();
    let results = doctor::probe_capabilities(&run_name()?)?;
    let failed = results.into_iter().filter(|(capability, _)| needed.contains(capability));
    let failed = failed.filter_map(|(capability, result)| Some((capability, result.err()?)));
    Ok(failed
        .map(|(capability, error)| format!("{}: {error:#}", capability.description()))
        .collect())
}

fn run_once(args: &Run) -> anyhow::Result<u8> {
    ensure!(args.server.is_file(), "server binary not found at {}", args.server.display());
    let environment = environment(args)?;
    let faults = if args.time == 0 { Vec::new() } else { args.faults.clone() };
    let previous_server = faults.contains(&Class::Upgrade).then(|| {
        let path = args.previous_server.as_ref().context("`upgrade` requires --previous-server")?;
        path.canonicalize()
            .with_context(|| format!("server binary not found at {}", path.display()))
    });
    let previous_server = previous_server.transpose()?;
    let missing = missing_capabilities(&faults)?;
    if !missing.is_empty() {
        missing.iter().for_each(|capability| println!("missing capability: {capability}"));
        println!("INVALID");
        return Ok(Verdict::Invalid.code());
    }
    let run = run_name()?;
    let workloads = if args.workloads.is_empty() {
        use clap::ValueEnum as _;
        Workload::value_variants().iter().copied().collect()
    } else {
        args.workloads.iter().copied().collect()
    };
    let config = run::Config {
        out: std::path::absolute(args.out.join(&run))?,
        run,
        seed: args.seed,
        nodes: args.nodes,
        time: Duration::from_secs(args.time),
        faults,
        workloads,
        server: std::path::absolute(&args.server)?,
        previous_server,
        environment,
        heal: Duration::from_secs(args.heal),
        shrink: Duration::from_secs(args.shrink),
        command: std::env::args().collect::<Vec<_>>().join(" "),
    };
    let report = run::run(&config)?;
    println!("{}", report.text());
    println!("{}", config.out.display());
    Ok(report.verdict().code())
}

fn check_elections(options: &elections::Options) -> anyhow::Result<u8> {
    let verdict = elections::check(options, run_name()?)?;
    println!("{}", verdict.word());
    Ok(verdict.code())
}

/// Returns the environment variables to set for the servers.
fn environment(args: &Run) -> anyhow::Result<Vec<(&'static str, String)>> {
    let mut environment = Vec::new();
    if let Some(bug) = args.seeded_bug {
        seeded::ensure_known(&args.server, bug)?;
        environment.push((seeded::VARIABLE, bug.name.to_owned()));
    }
    Ok(environment)
}

fn check(args: &Check) -> anyhow::Result<u8> {
    let shrink = Duration::from_secs(args.shrink);
    let overall = judge::judge_file(&args.file, shrink, &mut std::io::stdout())?;
    Ok(match overall {
        Overall::Pass => Verdict::Pass,
        Overall::Fail => Verdict::Fail,
        Overall::Unknown => Verdict::Unknown,
    }
    .code())
}

fn sum(paths: &[PathBuf]) -> anyhow::Result<u8> {
    let mut tally = tally::Tally::default();
    paths.iter().try_for_each(|path| tally.read(path))?;
    println!("{}", tally.text());
    Ok(tally.worst())
}

fn clean() -> anyhow::Result<u8> {
    let cleaned = lab::run_file::clean()?;
    let mut code = 0;
    for (run, result) in &cleaned {
        match result {
            Ok(()) => println!("{run}: cleaned up"),
            Err(error) => {
                code = 2;
                println!("{run}: {error:#}");
            }
        }
    }
    println!("found {} abandoned runs", cleaned.len());
    Ok(code)
}
