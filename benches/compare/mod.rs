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

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    LlmConfig,
    Etcd,
    Unoptimized,
    Baseline,
}

/// A system under test, and its binary.
struct Candidate {
    role: Role,
    system: System,
    args: ClusterArgs,
}

/// One measurement of each candidate.
type Turn = BTreeMap<Role, Measures>;

/// The write workloads whose results depend on the CPU, and therefore on the build.
const UNOPTIMIZED_ROWS: [&str; 7] = [
    "put-1-leader",
    "put-1-followers",
    "put-64-all",
    "put-64-all-old",
    CAPACITY,
    TAIL,
    "full-store",
];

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
    /// The server binary from `make release`. It gets a separate table, with the write workloads
    #[arg(long, value_name = "FILE")]
    unoptimized: Option<PathBuf>,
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
    let caption = caption(&options.cluster_args, options.rounds).await?;
    let run_one = |name, workload| measure(name, workload, options);
    let comparison = compare(&options.rows, run_one).await;

    let lines = comparison.lines(Role::LlmConfig);
    let mut sections =
        vec![format!("{caption}\n"), table::summary(lines), table::details("All results", lines)];
    let unoptimized = comparison.lines(Role::Unoptimized);
    if !unoptimized.is_empty() {
        sections.push(table::details("Writes with `make release`", unoptimized));
    }
    let results = sections.join("\n");
    println!("{results}");
    if let Some(baseline) = &options.baseline {
        let title = format!("Baseline: {}", baseline.display());
        println!("{}", table::details(&title, comparison.lines(Role::Baseline)));
    }
    let failures = &comparison.failures;
    anyhow::ensure!(failures.is_empty(), "the results are incomplete:\n{}", failures.join("\n"));
    if let Some(path) = &options.publish {
        fs::write(path, with_results(path, &results)?)?;
        fs::write(path.with_file_name("benchmarks.svg"), chart::svg(lines))?;
    }
    Ok(())
}

#[derive(Default)]
struct Comparison {
    against_etcd: BTreeMap<Role, Vec<table::Line>>,
    failures: Vec<String>,
}

impl Comparison {
    fn lines(&self, role: Role) -> &[table::Line] {
        self.against_etcd.get(&role).map_or(&[], Vec::as_slice)
    }

    fn add(&mut self, name: &'static str, turns: &[Turn]) {
        let roles = turns.first().into_iter().flat_map(Turn::keys);
        for &role in roles.filter(|role| **role != Role::Etcd) {
            let pairs = turns.iter().map(|turn| [turn[&role].clone(), turn[&Role::Etcd].clone()]);
            let lines = table::lines(name, &Vec::from_iter(pairs));
            self.against_etcd.entry(role).or_default().extend(lines);
        }
    }
}

/// Runs each selected workload, even if an earlier one has failed.
async fn compare<F: Future<Output = anyhow::Result<Vec<Turn>>>>(
    rows: &[String],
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
                let rate = Some(tail_rate(comparison.lines(Role::LlmConfig)).context(TAIL)?);
                workload = Workload::Load(Load { rate, ..PUT_ALL });
            }
            run_one(name, workload).await
        };
        match attempt.await {
            Ok(turns) => comparison.add(name, &turns),
            Err(error) => {
                eprintln!("error: {error:#}");
                comparison.failures.push(format!("{error:#}"));
            }
        }
    }
    comparison
}

fn candidates(name: &str, options: &Options) -> Vec<Candidate> {
    let args = &options.cluster_args;
    let mut candidates = vec![
        Candidate { role: Role::LlmConfig, system: System::LlmConfig, args: args.clone() },
        Candidate { role: Role::Etcd, system: System::Etcd, args: args.clone() },
    ];
    let other_build = |role, server: &PathBuf| Candidate {
        role,
        system: System::LlmConfig,
        args: args.with_server(server.clone()),
    };
    if let Some(server) = &options.unoptimized
        && UNOPTIMIZED_ROWS.contains(&name)
    {
        candidates.push(other_build(Role::Unoptimized, server));
    }
    if let Some(server) = &options.baseline {
        candidates.push(other_build(Role::Baseline, server));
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

/// Runs one workload.
async fn measure(name: &str, workload: Workload, options: &Options) -> anyhow::Result<Vec<Turn>> {
    let turns = workload.turns(name);
    let mut candidates = candidates(name, options);
    let mut results = Vec::new();
    for round in 1..=options.rounds {
        let mut clusters = BTreeMap::new();
        for turn in 1..=turns {
            let mut samples = Turn::new();
            for Candidate { role, system, args } in &candidates {
                let label = format!("{name}, round {round}.{turn}, {role:?}");
                let mut cluster = match clusters.remove(role) {
                    Some(cluster) => cluster,
                    None => workload
                        .prepare(name, *system, args, options)
                        .await
                        .context(label.clone())?,
                };
                let sample = workload.measure(name, &mut cluster, *system, options).await;
                let sample = sample.context(label.clone())?;
                eprintln!("{label}: {sample:.2?}");
                samples.insert(*role, sample);
                if turn < turns {
                    clusters.insert(*role, cluster);
                }
            }
            // A system can inherit disk activity from the previous one, so they take turns.
            candidates.reverse();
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

/// Identifies the versions, the commit, the machine and the number of rounds.
async fn caption(cluster_args: &ClusterArgs, rounds: usize) -> anyhow::Result<String> {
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
        "Version {version} (commit `{}`) and etcd {etcd_version}.\n{machine}. Rounds: {rounds}.",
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
            Ok(vec![Turn::from(
                [Role::LlmConfig, Role::Etcd].map(|role| (role, vec![("ms", 1.0)])),
            )])
        };
        let comparison = compare(&[], run_one).await;
        assert_eq!(comparison.failures, ["timed out", "tail: the capacity was not measured"]);
        assert_eq!(comparison.lines(Role::LlmConfig).len(), Workload::all().count() - 2);
    }

    #[test]
    fn each_build_is_compared_with_etcd() {
        let samples = [(Role::LlmConfig, 1.0), (Role::Etcd, 4.0), (Role::Unoptimized, 2.0)];
        let mut comparison = Comparison::default();
        comparison.add("put", &[Turn::from(samples.map(|(role, ms)| (role, vec![("ms", ms)])))]);
        assert_eq!(comparison.lines(Role::LlmConfig)[0].ratios[1].to_string(), "0.25");
        assert_eq!(comparison.lines(Role::Unoptimized)[0].ratios[1].to_string(), "0.5");
        assert!(comparison.lines(Role::Baseline).is_empty());
        for row in UNOPTIMIZED_ROWS {
            assert!(Workload::all().any(|(name, _)| name == row), "{row}");
        }
    }
}
