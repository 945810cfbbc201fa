//! Rotates the data keys of many namespaces, and kills the leader halfway through.

use std::time::Instant;

use anyhow::{Context as _, ensure};

use super::Measure;
use crate::api::Api;
use crate::deployment::{Deployment, KEY_STATUS, ROTATE, SET_SECRET, poll, wait_for_rotation};
use crate::meter::millis;

const REVEAL: &str = "GET /api/v1/configs/app-$N/api-key?reveal=true";

pub async fn measure(mut deployment: Deployment, count: usize) -> anyhow::Result<Vec<Measure>> {
    deployment.repeat(count, SET_SECRET).await?;
    let leader_id = deployment.api.json("GET /api/v1/cluster").await?["leader_id"].take();
    let nodes = &mut deployment.servers.nodes;
    let leader = nodes.iter().position(|node| leader_id == node.id);
    let mut leader = nodes.remove(leader.context("the cluster has no leader")?);
    deployment.api = Api::new(&nodes[0].ports, &deployment.api.token);
    let api = &deployment.api;
    let remaining = async || {
        api.json(KEY_STATUS).await?["keys_to_rotate"].as_f64().context("missing keys_to_rotate")
    };

    let started_at = Instant::now();
    api.send(ROTATE).await?;
    let request_time = started_at.elapsed();
    let is_halfway = async || Ok(remaining().await? <= count as f64 / 2.0);
    poll("half of the keys are rotated", is_halfway).await?;
    let remaining_at_kill = remaining().await?;
    leader.kill();
    ensure!(remaining_at_kill > 0.0, "the rotation finished before the kill; reduce --shrink");
    wait_for_rotation(api).await?;
    let elapsed = started_at.elapsed();

    let ring = api.json("GET /api/v1/admin/keys").await?;
    let keys = ring["data_keys"].as_array().context("response is missing data_keys")?.iter();
    let keys = keys.filter(|key| key["namespace"].as_str().is_some_and(|name| !name.is_empty()));
    let (rotated, others): (Vec<_>, Vec<_>) = keys.partition(|key| key["version"] == 2);
    let secrets = deployment.repeat(count, REVEAL).await?.into_iter().enumerate();
    let wrong = secrets.filter(|(n, secret)| secret["value"] != format!("s-{n}")).count();
    Ok(vec![
        ("request, ms".into(), millis(request_time), None),
        (format!("keys remaining at the kill, of {count}"), remaining_at_kill, None),
        ("total, s".into(), elapsed.as_secs_f64(), None),
        ("keys not rotated exactly once".into(), count.abs_diff(rotated.len()) as f64, Some(0.0)),
        ("leftover keys".into(), others.len() as f64, Some(0.0)),
        ("wrong secrets".into(), wrong as f64, Some(0.0)),
    ])
}
