//! Takes one sample of an operation. Its preparation is not measured.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use llm_config_tests::{Node, command};
use serde_json::Value;

use super::rows::{Operation, PUT};
use super::store::{KEYS_PER_NAMESPACE, Store, VALUE_BYTES};
use crate::api::Api;
use crate::deployment::{ROTATE, poll, text, wait_for_rotation};
use crate::idle_watchers::BOOKMARK_INTERVAL;
use crate::meter::{Sample, cpu_percent, quiet_cpu_ms, sample};
use crate::process::{MIB, rss_mib};

const BATCH: u32 = 10;
const WRITES_BEFORE_KILL: usize = 100;
/// Separates the timestamps of two audit records.
const CLOCK_STEP: Duration = Duration::from_millis(2);

impl Store {
    pub async fn sample(&mut self, operation: Operation) -> anyhow::Result<Sample> {
        let (pid, api) = (self.deployment.pid(), &self.deployment.api);
        let send = async |request| api.send(&self.numbered(request)).await;
        match operation {
            Operation::Http(request) => sample(pid, BATCH, async || send(request).await).await,
            Operation::Once(request) => sample(pid, 1, async || send(request).await).await,
            Operation::Cli(arguments) => self.sample_cli(arguments).await,
            Operation::Import => {
                let entry = |n| (format!("key-{n}"), text(VALUE_BYTES));
                let document: Value = (0..KEYS_PER_NAMESPACE).map(entry).collect();
                std::fs::write(self.deployment.path("import.json"), document.to_string())?;
                self.sample_cli("import import.json --namespace imported").await
            }
            Operation::PlanRevert => {
                // This key's history grows with the store.
                let put = self.numbered(r#"PUT /api/v1/configs/bot/count {"value":$N}"#);
                let revision = api.json(&put).await?["revision"].take();
                let plan = format!(r#"POST /api/v1/plan {{"revert":{{"revision":{revision}}}}}"#);
                sample(pid, BATCH, async || api.send(&plan).await).await
            }
            Operation::Approve => {
                let approval = self.propose("app-0").await?;
                sample(pid, 1, async || self.reviewer.send(&approval).await).await
            }
            Operation::AuditFrom => {
                tokio::time::sleep(CLOCK_STEP).await;
                let time = api.field(&self.numbered(PUT), "/updated_at").await?;
                self.sample_cli(&format!("audit list --from {time}")).await
            }
            Operation::Rotate => {
                let rotate = async || {
                    let bytes = api.send(ROTATE).await?;
                    wait_for_rotation(api).await.map(|()| bytes)
                };
                sample(pid, 1, rotate).await
            }
            Operation::Idle => cpu_percent(&[pid], BOOKMARK_INTERVAL).await.map(Sample::of),
            Operation::Memory => rss_mib(pid).map(Sample::of),
            Operation::Disk => Ok(Sample::of(self.deployment.metric("storage_size_bytes")? / MIB)),
            Operation::Restart { kill } => self.restart(kill).await,
            Operation::Join { measure_leader } => self.join(measure_leader).await,
        }
    }

    async fn sample_cli(&self, arguments: &str) -> anyhow::Result<Sample> {
        let api = &self.deployment.api;
        let mut cli = command(std::path::absolute(&self.cli)?);
        cli.current_dir(self.deployment.path(""));
        cli.envs([("LLM_CONFIG_FILE", "no-contexts"), ("LLM_CONFIG_TOKEN", &api.token)]);
        cli.args(["--endpoints", &api.ports.grpc.to_string()]).args(arguments.split(' '));
        let run = async || {
            let output = cli.output().context("failed to run the CLI")?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(output.stdout.len())
        };
        sample(self.deployment.pid(), 1, run).await
    }

    pub async fn restart(&mut self, kill: bool) -> anyhow::Result<Sample> {
        let deployment = &mut self.deployment;
        if kill {
            deployment.repeat(WRITES_BEFORE_KILL, PUT).await?;
            deployment.node().kill();
        } else {
            deployment.node().stop();
        }
        deployment.node().serve();
        quiet_cpu_ms(deployment.pid()).await.map(Sample::of)
    }

    /// Adds a learner, waits until it has the latest write, and removes it again.
    async fn join(&self, measure_leader: bool) -> anyhow::Result<Sample> {
        let (api, nodes) = (&self.deployment.api, &self.deployment.servers.nodes);
        let dir = tempfile::tempdir_in(self.deployment.path(""))?;
        let mut node = Node::joining(self.next_number() as u64, dir.path(), nodes);
        (node.auth, node.binary) = (true, nodes[0].binary.clone());
        node.extra_args.clone_from(&nodes[0].extra_args);
        node.start();
        node.wait_until_joinable();
        let revision = api.json(&self.numbered(PUT)).await?["revision"].take();
        let read = format!("GET /api/v1/configs/app-0/key-0?min_revision={revision}");
        let learner = Api::new(&node.ports, &api.token);
        let pid = if measure_leader { self.deployment.pid() } else { node.pid().cast_signed() };
        let add = async || {
            api.send(&format!("POST /api/v1/cluster/members {}", node.description())).await?;
            // The learner doesn't know the token before it has the data.
            let has_data = async || {
                learner.send("GET /health/ready").await?;
                learner.send(&read).await.map(|_| true)
            };
            poll("the new node catches up", has_data).await.map(|()| 0)
        };
        let sample = sample(pid, 1, add).await?;
        api.send(&format!("DELETE /api/v1/cluster/members/{}", node.id)).await?;
        Ok(sample)
    }
}
