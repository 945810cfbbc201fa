//! Runs the same workloads against LLM Config Manager and etcd, one at a time. Each round uses
//! fresh clusters.

mod chart;
mod table;
mod workloads;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clap::Args;
use clap::builder::PossibleValuesParser;

use self::workloads::Workload;
use crate::REPOSITORY;
use crate::cluster::{Cluster, ClusterArgs};
use crate::drive::{Load, Scale, positive};
use crate::report::Measures;
use crate::rows::{CAPACITY, PUT_ALL, TAIL, is_selected};
use crate::system::System;

/// A system under test, and its binary.
struct Candidate {
    name: &'static str,
    system: System,
    args: ClusterArgs,
}

/// The positions of the candidates, and of their samples.
const OURS: usize = 0;
const ETCD: usize = 1;
const BASELINE: usize = 2;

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
    /// Number of writes that make a store old. The default fills every history, and then the change log
    #[arg(long, value_name = "N", default_value_t = 210_000)]
    old_store_writes: usize,
    /// Number of watches for the idle-watchers benchmark
    #[arg(long, value_name = "N", default_value_t = 9000)]
    idle_watchers: usize,
    /// Another server binary to compare with etcd in the same run. Its results are not published
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Replace the results in this Markdown file, and write benchmarks.svg next to it
    #[arg(long, value_name = "FILE", conflicts_with = "rows")]
    publish: Option<PathBuf>,
}

/// Runs the selected benchmarks and prints the results. A failed request ends its workload. The
/// others still run and are printed, but the run then fails without publishing.
pub async fn run(options: &Options) -> anyhow::Result<()> {
    if let Some(path) = &options.publish {
        // Reject a wrong file now, instead of after the long run.
        with_results(path, "")?;
    }
    let caption = caption(&options.cluster_args).await?;
    let candidates = candidates(options);
    let run_one = |name, workload| measure(name, workload, &candidates, options);
    let Comparison { lines, baseline_lines, failures } =
        compare(&options.rows, options.baseline.is_some(), run_one).await;
    let results = format!("{caption}\n\n{}\n{}", table::summary(&lines), table::details(&lines));
    println!("{results}");
    if let Some(baseline) = &options.baseline {
        println!("## Baseline: {}\n\n{}", baseline.display(), table::details(&baseline_lines));
    }
    anyhow::ensure!(failures.is_empty(), "the results are incomplete:\n{}", failures.join("\n"));
    if let Some(path) = &options.publish {
        fs::write(path, with_results(path, &results)?)?;
        fs::write(path.with_file_name("benchmarks.svg"), chart::svg(&lines))?;
    }
    Ok(())
}

#[derive(Default)]
struct Comparison {
    lines: Vec<table::Line>,
    baseline_lines: Vec<table::Line>,
    failures: Vec<String>,
}

/// Runs each selected workload, even if an earlier one has failed.
async fn compare<F: Future<Output = anyhow::Result<Vec<Vec<Measures>>>>>(
    rows: &[String],
    has_baseline: bool,
    run_one: impl Fn(&'static str, Workload) -> F,
) -> Comparison {
    let mut comparison = Comparison::default();
    for (name, mut workload) in Workload::all() {
        let is_needed = name == CAPACITY && is_selected(rows, TAIL);
        if !is_selected(rows, name) && !is_needed {
            continue;
        }
        let attempt = async {
            if name == TAIL {
                let rate = Some(tail_rate(&comparison.lines).context(TAIL)?);
                workload = Workload::Load(Load { rate, ..PUT_ALL });
            }
            run_one(name, workload).await
        };
        let result = attempt.await;
        let turns = match result {
            Ok(turns) => turns,
            Err(error) => {
                eprintln!("error: {error:#}");
                comparison.failures.push(format!("{error:#}"));
                continue;
            }
        };
        let against_etcd = |index: usize| {
            let pairs = turns.iter().map(|samples| [samples[index].clone(), samples[ETCD].clone()]);
            table::lines(name, &Vec::from_iter(pairs))
        };
        comparison.lines.extend(against_etcd(OURS));
        if has_baseline {
            comparison.baseline_lines.extend(against_etcd(BASELINE));
        }
    }
    comparison
}

fn candidates(options: &Options) -> Vec<Candidate> {
    let args = &options.cluster_args;
    let mut candidates = vec![
        Candidate { name: "LlmConfig", system: System::LlmConfig, args: args.clone() },
        Candidate { name: "Etcd", system: System::Etcd, args: args.clone() },
    ];
    if let Some(server) = &options.baseline {
        let args = args.with_server(server.clone());
        candidates.push(Candidate { name: "Baseline", system: System::LlmConfig, args });
    }
    candidates
}

/// Returns half of the slower system's capacity. Near saturation, latency only measures the queue.
fn tail_rate(lines: &[table::Line]) -> anyhow::Result<u32> {
    let is_capacity =
        |line: &&table::Line| line.workload == CAPACITY && line.measure == table::THROUGHPUT;
    let capacity = lines.iter().find(is_capacity).context("the capacity was not measured")?;
    Ok((capacity.lower_value() / 2.0).ceil() as u32)
}

/// Runs one workload. Returns each turn's samples, in the order of `candidates`.
async fn measure(
    name: &str,
    workload: Workload,
    candidates: &[Candidate],
    options: &Options,
) -> anyhow::Result<Vec<Vec<Measures>>> {
    let turns = workload.turns(name);
    let mut order = Vec::from_iter(0..candidates.len());
    let mut results = Vec::new();
    for round in 1..=options.rounds {
        let mut clusters = BTreeMap::new();
        for turn in 1..=turns {
            let mut samples = vec![Measures::new(); candidates.len()];
            for &index in &order {
                let Candidate { name: candidate, system, args } = &candidates[index];
                let label = format!("{name}, round {round}.{turn}, {candidate}");
                let mut cluster = match clusters.remove(&index) {
                    Some(cluster) => cluster,
                    None => workload
                        .prepare(name, *system, args, options)
                        .await
                        .context(label.clone())?,
                };
                let sample = workload.measure(name, &mut cluster, *system, options).await;
                samples[index] = sample.context(label.clone())?;
                eprintln!("{label}: {:.2?}", samples[index]);
                if turn < turns {
                    clusters.insert(index, cluster);
                }
            }
            // A system can inherit disk activity from the previous one, so they take turns.
            order.reverse();
            results.push(samples);
        }
    }
    Ok(results)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_workload_keeps_the_other_rows() {
        let run_one = |name: &'static str, _| async move {
            anyhow::ensure!(name != CAPACITY, "timed out");
            Ok(vec![vec![vec![("ms", 1.0)]; 2]])
        };
        let comparison = compare(&[], false, run_one).await;
        assert_eq!(comparison.failures, ["timed out", "tail: the capacity was not measured"]);
        assert_eq!(comparison.lines.len(), Workload::all().count() - 2);
    }
}
