//! The decisions that the Helm chart leaves until run time, so that its manifests never depend on the
//! state of the cluster.
//!
//! Servers generate the join token and follow the StatefulSet's replica count (`tasks`). The
//! bootstrap Job checks whether this installation has created a cluster before (`record`). Resource
//! names are derived from the StatefulSet's name, and must match the chart's `rbac.yaml`.

mod api;
mod record;
pub(crate) mod tasks;

use std::time::Duration;

use clap::{Args, ValueEnum};
use llm_config_replica::StartError;

use api::Api;

const ATTEMPTS: u32 = 15;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Arguments for the `kubernetes` command, which only the chart's bootstrap Job runs.
#[derive(Debug, Args)]
pub struct JobStep {
    step: Step,
    /// Name of the StatefulSet
    #[arg(long, value_name = "NAME")]
    statefulset: String,
    /// The chart's `restore.from` value
    #[arg(long, value_name = "BACKUP", default_value = "")]
    restore_from: String,
    /// Generate the join token if its Secret is empty
    #[arg(long)]
    generate_join_token: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Step {
    /// Print `bootstrap` if the Job must create the cluster, and `skip` otherwise
    Prepare,
    /// Record that the Job has created the cluster
    Record,
}

impl JobStep {
    /// Runs the step and returns its output. Retries, because the Job can start before its Role exists.
    pub async fn run(&self) -> Result<String, StartError> {
        let api = Api::in_cluster(&self.statefulset).map_err(StartError::Usage)?;
        for _ in 1..ATTEMPTS {
            match self.attempt(&api).await {
                Ok(output) => return Ok(output),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
        self.attempt(&api).await.map_err(StartError::Runtime)
    }

    async fn attempt(&self, api: &Api) -> Result<String, String> {
        if self.generate_join_token {
            tasks::ensure_join_token(api).await?;
        }
        let output = match self.step {
            Step::Prepare if record::needs_bootstrap(api, &self.restore_from).await? => {
                "bootstrap\n"
            }
            Step::Prepare => "skip\n",
            Step::Record => record::write(api, Some(&self.restore_from)).await.map(|()| "")?,
        };
        Ok(output.to_owned())
    }
}
