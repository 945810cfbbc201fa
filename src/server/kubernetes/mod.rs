//! The decisions that the Helm chart leaves until run time, so that its manifests never depend on the
//! state of the cluster.
//!
//! Servers generate the join token and follow the StatefulSet's replica count (`tasks`). The
//! bootstrap Job checks whether this installation has created a cluster before (`record`).
//! Resource names are derived from the StatefulSet's name, and must match the chart's `rbac.yaml`.

mod api;
mod record;
pub(crate) mod tasks;

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use llm_config_replica::StartError;

use crate::logging::say;
use api::Api;
use record::{Action, Event};

const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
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
    /// Runs the step and returns its output. Fails if the Kubernetes API stays unavailable.
    pub async fn run(&self) -> Result<String, StartError> {
        let api = Api::in_cluster(&self.statefulset).map_err(StartError::Usage)?;
        match self.step {
            Step::Prepare => match retry(|| self.prepare(&api)).await? {
                Action::Bootstrap => Ok("bootstrap\n".to_owned()),
                Action::Skip | Action::Adopt => Ok("skip\n".to_owned()),
            },
            Step::Record => {
                let event = Event::Created { restore_from: &self.restore_from };
                retry(|| record::write(&api, event)).await?;
                Ok(String::new())
            }
        }
    }

    async fn prepare(&self, api: &Api) -> Result<Action, String> {
        if self.generate_join_token {
            tasks::ensure_join_token(api).await?;
        }
        let record = record::read(api).await?;
        let action = record::decide(record.as_ref(), &self.restore_from);
        if action == Action::Adopt {
            record::write(api, Event::Adopted).await?;
        }
        Ok(action)
    }
}

/// The Job can start before its Role exists.
async fn retry<T, F>(attempt: impl Fn() -> F) -> Result<T, StartError>
where
    F: Future<Output = Result<T, String>>,
{
    let started_at = Instant::now();
    let mut last_reason = None;
    loop {
        let reason = match attempt().await {
            Ok(value) => return Ok(value),
            Err(reason) => reason,
        };
        if started_at.elapsed() >= RETRY_TIMEOUT {
            return Err(StartError::Runtime(format!(
                "timed out waiting for {reason}; check that the chart's Role and RoleBinding exist"
            )));
        }
        if last_reason.as_ref() != Some(&reason) {
            say(&format!("waiting for {reason}"));
            last_reason = Some(reason);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
