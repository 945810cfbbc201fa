//! `llm-config-load`, a load generator for LLM Config Manager and etcd.

mod api;
mod application;
mod clients;
mod cluster;
mod compare;
mod delay;
mod delivery;
mod deployment;
mod drive;
mod failover;
mod fan_out;
mod growth;
mod histogram;
mod idle_watchers;
mod meter;
mod pace;
mod process;
mod propagation;
mod relay;
mod report;
mod rows;
mod security;
mod startup;
mod system;
mod targets;
mod values;

use clap::{Args, Parser, Subcommand};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cluster::{Cluster, ClusterArgs};
use crate::drive::{Load, Outcome, Scale};
use crate::report::Record;
use crate::system::{Link, Remote, System};

/// The checkout that this binary was built from. Some benchmarks run its scripts and SDKs.
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Generate load on a cluster and report throughput, latency and server resource usage
///
/// Prints one line of JSON per run, followed by a summary table.
#[derive(Debug, Parser)]
#[command(name = "llm-config-load", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the standard workloads on a new three-node cluster
    Table(Table),
    /// Run a single workload on an existing or new cluster
    Run(Run),
    /// Compare LLM Config Manager with etcd
    Compare(compare::Options),
    /// Measure the server overhead of client reports
    Clients(clients::Options),
    /// Compare the cost of each operation at the usual size and at ten times that size
    Growth(growth::Options),
    /// Check large scenarios, such as simultaneous starts, against their targets
    Targets(targets::Options),
}

#[derive(Debug, Args)]
struct Table {
    /// System to benchmark
    #[arg(long, value_enum, default_value_t = System::LlmConfig)]
    system: System,
    #[command(flatten)]
    cluster_args: ClusterArgs,
    #[command(flatten)]
    scale: Scale,
}

#[derive(Debug, Args)]
struct Run {
    /// System to benchmark
    #[arg(long, value_enum, default_value_t = System::LlmConfig)]
    system: System,
    /// Client addresses of an existing cluster [default: start a new cluster]
    #[arg(long, value_name = "HOST:PORT[,…]", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// PIDs of local server processes, for measuring CPU and memory usage
    #[arg(long, value_name = "PID[,…]", value_delimiter = ',', requires = "endpoints")]
    pids: Vec<i32>,
    #[command(flatten)]
    cluster_args: ClusterArgs,
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    scale: Scale,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    // `fan-out` needs more than the default limit of 1,024 open files. The servers inherit the
    // raised limit.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let work = async {
        match cli.command {
            Command::Table(table) => measure_all(table).await,
            Command::Run(run) => measure_one(run).await,
            Command::Growth(options) => growth::run(&options).await,
            Command::Targets(options) => targets::run(&options).await,
            Command::Clients(options) => {
                clients::run(&options).await.map(|cost| println!("{cost}"))
            }
            Command::Compare(options) => compare::run(&options).await,
        }
    };
    // On Ctrl-C, dropping the future stops the servers and removes their data.
    tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
    }
}

async fn measure_all(Table { system, cluster_args, scale }: Table) -> anyhow::Result<()> {
    let cluster = Cluster::start(system, &cluster_args).await?;
    let mut rows = Vec::new();
    for (name, load) in rows::LOADS {
        if load.watchers > 0 && system == System::LlmConfigHttp {
            continue;
        }
        let scale = rows::scale(name, scale);
        let outcome =
            measure(name, system, &cluster.addresses(), load, scale, &cluster.pids()).await?;
        rows.push(report::row(name, &outcome));
    }
    println!("\n{}\n\n{}\n{}", cluster.describe_environment()?, report::HEAD, rows.join("\n"));
    Ok(())
}

async fn measure_one(run: Run) -> anyhow::Result<()> {
    let Run { system, endpoints, pids, cluster_args, load, scale } = run;
    let outcome = if endpoints.is_empty() {
        let cluster = Cluster::start(system, &cluster_args).await?;
        measure("run", system, &cluster.addresses(), load, scale, &cluster.pids()).await?
    } else {
        let endpoints: Vec<_> = endpoints.iter().map(Remote::plaintext).collect();
        measure("run", system, &endpoints, load, scale, &pids).await?
    };
    println!("\n{}\n{}", report::HEAD, report::row("run", &outcome));
    Ok(())
}

async fn measure(
    name: &str,
    system: System,
    nodes: &[Remote],
    load: Load,
    scale: Scale,
    pids: &[i32],
) -> anyhow::Result<Outcome> {
    drive::preload(system, nodes, scale).await?;
    let outcome = drive::run(system, nodes, load, scale, pids).await?;
    let version = match nodes.first() {
        Some(node) => Link::open(system, node).await?.status().await?.version,
        None => String::new(),
    };
    let record = Record { name, system, version: &version, load, scale, outcome: &outcome };
    println!("{}", serde_json::to_string(&record)?);
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn verify_cli() {
        Cli::command().debug_assert();
    }
}
