//! Runs the same workloads against LLM Config Manager and etcd, one at a time. Each round uses
//! fresh clusters.

mod chart;
mod table;
mod workloads;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clap::Args;
use clap::builder::PossibleValuesParser;

use self::workloads::Workload;
use crate::REPOSITORY;
use crate::cluster::{Cluster, ClusterArgs};
use crate::drive::{Scale, positive};
use crate::report::Measures;
use crate::rows::is_selected;
use crate::system::System;

const SYSTEMS: [System; 2] = [System::LlmConfig, System::Etcd];

#[derive(Debug, Args)]
#[command(mut_arg("seconds", |arg| arg.default_value("1")))]
#[command(mut_arg("warmup", |arg| arg.default_value("1")))]
pub struct Options {
    #[command(flatten)]
    cluster_args: ClusterArgs,
    #[command(flatten)]
    scale: Scale,
    /// Benchmarks to run [default: all]
    #[arg(long, value_name = "ROW[,…]", value_delimiter = ',', value_parser = PossibleValuesParser::new(Workload::all().map(|(name, _)| name)))]
    rows: Vec<String>,
    /// Number of clusters per system. Short workloads measure each cluster five times
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = positive)]
    rounds: usize,
    /// Number of 1 KiB keys for the full-store benchmark
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = positive)]
    store_keys: usize,
    /// Number of watches for the idle-watchers benchmark
    #[arg(long, value_name = "N", default_value_t = 9000)]
    idle_watchers: usize,
    /// Replace the results in this Markdown file, and write benchmarks.svg next to it
    #[arg(long, value_name = "FILE", conflicts_with = "rows")]
    publish: Option<PathBuf>,
}

/// Runs the selected benchmarks and prints the results. A failed request stops the run.
pub async fn run(options: &Options) -> anyhow::Result<()> {
    if let Some(path) = &options.publish {
        // Reject a wrong file now, instead of after the long run.
        with_results(path, "")?;
    }
    let caption = caption(&options.cluster_args).await?;
    let (mut lines, mut order) = (Vec::new(), [0, 1]);
    for (name, workload) in Workload::all().filter(|(name, _)| is_selected(&options.rows, name)) {
        let mut rounds = Vec::with_capacity(options.rounds);
        for round in 1..=options.rounds {
            let (mut clusters, turns) = ([None, None], workload.turns(name));
            for turn in 1..=turns {
                let mut samples = [Measures::new(), Measures::new()];
                for index in order {
                    let system = SYSTEMS[index];
                    let label = format!("{name}, round {round}.{turn}, {system:?}");
                    let mut cluster = match clusters[index].take() {
                        Some(cluster) => cluster,
                        None => {
                            workload.prepare(name, system, options).await.context(label.clone())?
                        }
                    };
                    let sample = workload.measure(name, &mut cluster, system, options).await;
                    samples[index] = sample.context(label.clone())?;
                    eprintln!("{label}: {:.2?}", samples[index]);
                    clusters[index] = (turn < turns).then_some(cluster);
                }
                // The second system can inherit disk activity from the first, so they take turns.
                order.reverse();
                rounds.push(samples);
            }
        }
        lines.extend(table::lines(name, &rounds));
    }
    let results = format!("{caption}\n\n{}\n{}", table::summary(&lines), table::details(&lines));
    println!("{results}");
    if let Some(path) = &options.publish {
        fs::write(path, with_results(path, &results)?)?;
        fs::write(path.with_file_name("benchmarks.svg"), chart::svg(&lines))?;
    }
    Ok(())
}

/// Returns the page at `path` with its results replaced.
fn with_results(path: &Path, results: &str) -> anyhow::Result<String> {
    let page = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    table::replace_results(&page, results)
}

/// Identifies the versions, the commit and the machine.
async fn caption(cluster_args: &ClusterArgs) -> anyhow::Result<String> {
    let describe = async |system| {
        let cluster = Cluster::start(system, cluster_args).await?;
        anyhow::Ok((
            cluster.link(0).await?.status().await?.version,
            cluster.describe_environment()?,
        ))
    };
    let (version, machine) = describe(System::LlmConfig).await?;
    let (etcd_version, _) = describe(System::Etcd).await?;
    let git =
        Command::new("git").args(["-C", REPOSITORY, "describe", "--always", "--dirty"]).output()?;
    let commit = String::from_utf8(git.stdout)?;
    Ok(format!(
        "Version {version} (commit `{}`) and etcd {etcd_version}.\n{machine}.",
        commit.trim()
    ))
}
