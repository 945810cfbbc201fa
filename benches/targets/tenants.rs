//! Serves many tenants from this process with the Rust SDK.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Measure;
use crate::deployment::{Deployment, poll};
use crate::meter::millis;
use crate::process::{connections_to, peak_rss_mib, rss_mib};

const SHARED_KEYS: usize = 100;
const TENANT_KEYS: usize = 3;
const VALUE_BYTES: usize = 460;
const LOAD_CONCURRENCY: usize = 32;
const CHANGES: usize = 5;
const RSS_MIB_MAX: f64 = 200.0;
const DELIVERY_MS_MAX: f64 = 1000.0;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Owns a copy of every value, which is the most expensive way to read a configuration.
type Settings = BTreeMap<String, String>;

pub async fn measure(deployment: &Deployment, count: usize) -> anyhow::Result<Vec<Measure>> {
    let api = &deployment.api;
    deployment.fill("shared", SHARED_KEYS, VALUE_BYTES).await?;
    let fill = async |n| deployment.fill(&format!("tenants/{n}"), TENANT_KEYS, VALUE_BYTES).await;
    stream::iter(0..count).map(Ok).try_for_each_concurrent(LOAD_CONCURRENCY, fill).await?;

    let (client, started_at) = (deployment.client(&api.token)?, Instant::now());
    let mut tenants = client.namespace("tenants/*,shared").live::<Settings>().tenants().await?;
    let (start_time, names) = (started_at.elapsed(), tenants.names());
    ensure!(names.len() == count, "expected {count} tenants, found {}", names.len());
    let is_watching = async || Ok(deployment.metric("llm_config_watchers")? > 0.0);
    poll("the watch opens", is_watching).await?;

    let (mut delivery, mut read_time) = (Duration::ZERO, Duration::ZERO);
    for model in (0..CHANGES).map(|n| format!("model-{n}")) {
        let written_at = Instant::now();
        api.send(&format!(r#"PUT /api/v1/configs/shared/model {{"value":"{model}"}}"#)).await?;
        while tenants.get(&names[count - 1])?.get("model") != Some(&model) {
            let changed = tokio::time::timeout(DELIVERY_TIMEOUT, tenants.changed()).await;
            changed.context("timed out waiting for the shared change")??;
        }
        let delivered_at = Instant::now();
        delivery = delivery.max(delivered_at - written_at);
        for name in &names {
            ensure!(tenants.get(name)?.get("model") == Some(&model), "tenant {name} is stale");
        }
        read_time = read_time.max(delivered_at.elapsed());
    }
    let pid = std::process::id().cast_signed();
    Ok(vec![
        (format!("start with {count} tenants, ms"), millis(start_time), None),
        ("slowest shared change, ms".into(), millis(delivery), Some(DELIVERY_MS_MAX)),
        ("reading all tenants after a change, ms".into(), millis(read_time), None),
        ("process RSS, MiB".into(), rss_mib(pid)?, Some(RSS_MIB_MAX)),
        ("peak process RSS, MiB".into(), peak_rss_mib(pid)?, None),
        ("connections".into(), connections_to(api.ports.grpc)? as f64, Some(1.0)),
        ("watches".into(), deployment.metric("llm_config_watchers")?, Some(1.0)),
    ])
}
