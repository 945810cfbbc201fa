//! Compares the cost of each operation at the usual size and at ten times that size.
//!
//! Both stores run side by side and are sampled in turn, so they see the same machine load.

mod operations;
mod rows;
mod store;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::cluster::ClusterArgs;
use crate::drive::positive;
use crate::meter::Sample;
use crate::report::verdict;
use crate::rows::is_selected;
use rows::{Growth, MEMORY_RESTARTED, Operation, ROWS, WATCHED};
use store::Store;

const FACTOR: usize = 10;
const RATIO_MAX: f64 = 2.0;
const SAMPLES_MIN: usize = 3;
const SAMPLES_MAX: usize = 21;
/// After this time, a row stops as soon as it has the minimum number of samples.
const ROW_TIME: Duration = Duration::from_secs(2);
const HEAD: &str = "| Operation | Unit | 1x | 10x | Bytes, 1x | Bytes, 10x | Ratio | Ratio per unit \
    | Result |\n|---|---|--:|--:|--:|--:|--:|---|---|";

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    cluster_args: ClusterArgs,
    /// Path to the `llm-config` binary
    #[arg(long, env = "LLM_CONFIG_CLI", value_name = "FILE")]
    cli: PathBuf,
    /// Operations to measure [default: all]
    #[arg(long, value_name = "ROW[,…]", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(ROWS.iter().map(|row| row.0)))]
    rows: Vec<String>,
    /// Divide both sizes by this number
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = positive)]
    shrink: usize,
}

pub async fn run(options: &Options) -> anyhow::Result<()> {
    eprintln!("filling both stores");
    let (usual, large) =
        tokio::try_join!(Store::create(options, 1), Store::create(options, FACTOR))?;
    let (mut stores, mut failed) = ([usual, large], Vec::new());
    println!("{HEAD}");
    for &(name, growth, operation) in ROWS.iter().filter(|row| is_selected(&options.rows, row.0)) {
        let (cells, passed) = match measure(&mut stores, name, operation).await {
            Ok(sizes) => judge(growth, sizes),
            Err(error) => {
                eprintln!("{name}: {error:#}");
                (["–"; 6].join(" | "), false)
            }
        };
        println!("| {name} | {} | {cells} | {} |", operation.unit(), verdict(passed));
        failed.extend((!passed).then_some(name));
    }
    anyhow::ensure!(failed.is_empty(), "failed rows: {}", failed.join(","));
    Ok(())
}

async fn measure(
    stores: &mut [Store; 2],
    name: &str,
    operation: Operation,
) -> anyhow::Result<[Sample; 2]> {
    for store in &mut *stores {
        store.run_applications(name.ends_with(WATCHED)).await?;
        if name == MEMORY_RESTARTED {
            store.restart(false).await?;
        }
        store.deployment.settle().await?;
    }
    let [usual, large] = stores;
    let (mut pairs, started_at) = (Vec::new(), Instant::now());
    while pairs.len() < SAMPLES_MIN || pairs.len() < SAMPLES_MAX && started_at.elapsed() < ROW_TIME
    {
        pairs.push(match operation {
            Operation::Idle => tokio::try_join!(usual.sample(operation), large.sample(operation))?,
            _ => (usual.sample(operation).await?, large.sample(operation).await?),
        });
    }
    let (usual, large): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    Ok([Sample::summarize(&usual), Sample::summarize(&large)])
}

/// Returns the table cells of a row, and whether its growth is acceptable.
fn judge(growth: Growth, [usual, large]: [Sample; 2]) -> (String, bool) {
    let ratio = large.cost / usual.cost;
    let (unit, units) = match growth {
        Growth::Flat => (None, 1.0),
        Growth::Output => (Some("byte"), (large.response_bytes / usual.response_bytes).max(1.0)),
        Growth::Job(unit) => (Some(unit), FACTOR as f64),
    };
    let per_unit = unit.map_or("–".into(), |unit| format!("{:.2} per {unit}", ratio / units));
    let cells = format!(
        "{:.2} | {:.2} | {:.0} | {:.0} | {ratio:.2} | {per_unit}",
        usual.cost, large.cost, usual.response_bytes, large.response_bytes
    );
    (cells, usual.cost > 0.0 && large.cost > 0.0 && ratio / units <= RATIO_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_growth_only_in_proportion_to_the_output_or_job() {
        for (growth, cost, response_bytes, passes) in [
            (Growth::Flat, 2.0, 1.0, true),
            (Growth::Flat, 2.1, 10.0, false),
            (Growth::Flat, -1.0, 1.0, false),
            (Growth::Flat, f64::NAN, 1.0, false),
            (Growth::Output, 9.0, 5.0, true),
            (Growth::Output, 2.1, 1.0, false),
            (Growth::Job("key"), 20.0, 1.0, true),
            (Growth::Job("key"), 21.0, 1.0, false),
        ] {
            let usual = Sample { response_bytes: 1.0, ..Sample::of(1.0) };
            let large = Sample { response_bytes, ..Sample::of(cost) };
            assert_eq!(judge(growth, [usual, large]).1, passes, "{growth:?} {large:?}");
        }
    }
}
