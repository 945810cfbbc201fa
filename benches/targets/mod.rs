//! Runs large scenarios, each on a new cluster, and checks the results against fixed targets.

mod polls;
mod rotation;
mod starts;
mod tenants;

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::cluster::ClusterArgs;
use crate::deployment::Deployment;
use crate::drive::positive;
use crate::report::verdict;
use crate::rows::is_selected;
use starts::Protocol;

const APPLICATIONS: usize = 1000;
const NAMESPACES: usize = 10_000;
/// A namespace with 2 MB of prompts.
const PROMPTS: &str = "prompts";
const PROMPT_COUNT: usize = 400;
const PROMPT_BYTES: usize = 5000;
const RESOLVE: &str = "GET /api/v1/resolve/prompts";

#[derive(Debug, Clone, Copy)]
enum Scenario {
    Tenants,
    Polls,
    Rotation,
    Starts(Protocol),
}

/// `tenants` runs first, because it measures the memory of this process.
const ROWS: [(&str, Scenario); 7] = [
    ("tenants", Scenario::Tenants),
    ("polls", Scenario::Polls),
    ("rotation", Scenario::Rotation),
    ("starts-http", Scenario::Starts(Protocol::Http { encoding: "identity" })),
    ("starts-gzip", Scenario::Starts(Protocol::Http { encoding: "gzip" })),
    ("starts-grpc", Scenario::Starts(Protocol::Grpc)),
    ("starts-sdk", Scenario::Starts(Protocol::Sdk)),
];

/// A name, a value, and the highest acceptable value if there is a target.
type Measure = (String, f64, Option<f64>);

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    cluster_args: ClusterArgs,
    /// Scenarios to run [default: all]
    #[arg(long, value_name = "ROW[,…]", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(ROWS.map(|row| row.0)))]
    rows: Vec<String>,
    /// Divide the numbers of applications, namespaces and tenants by this number
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = positive)]
    shrink: usize,
}

pub async fn run(options: &Options) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    println!("| Scenario | Measure | Value | Target |\n|---|---|--:|---|");
    for (row, scenario) in ROWS.into_iter().filter(|row| is_selected(&options.rows, row.0)) {
        let measures = measure(scenario, options).await.unwrap_or_else(|error| {
            eprintln!("{row}: {error:#}");
            vec![("errors".into(), 1.0, Some(0.0))]
        });
        for (name, value, max) in measures {
            let passed = max.is_none_or(|max| (0.0..=max).contains(&value));
            let target = max.map_or("–".into(), |max| format!("≤ {max}: {}", verdict(passed)));
            println!("| {row} | {name} | {} | {target} |", (value * 100.0).round() / 100.0);
            failed.extend((!passed).then_some(row));
        }
    }
    failed.dedup();
    anyhow::ensure!(failed.is_empty(), "failed rows: {}", failed.join(","));
    Ok(())
}

async fn measure(scenario: Scenario, options: &Options) -> anyhow::Result<Vec<Measure>> {
    let [applications, namespaces] =
        [APPLICATIONS, NAMESPACES].map(|count| count.div_ceil(options.shrink));
    let start = async |nodes| Deployment::start(nodes, &options.cluster_args).await;
    let with_prompts = async {
        let deployment = start(1).await?;
        deployment.fill(PROMPTS, PROMPT_COUNT, PROMPT_BYTES).await?;
        deployment.settle().await.map(|()| deployment)
    };
    match scenario {
        Scenario::Tenants => tenants::measure(&start(1).await?, namespaces).await,
        Scenario::Polls => polls::measure(&with_prompts.await?).await,
        Scenario::Rotation => rotation::measure(start(3).await?, namespaces).await,
        Scenario::Starts(protocol) => {
            starts::measure(&with_prompts.await?, protocol, applications).await
        }
    }
}
