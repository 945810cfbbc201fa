//! Compares a poll of a large, unchanged namespace with a cached get over the same protocol.

use anyhow::{Context as _, ensure};
use hyper::StatusCode;
use llm_config_client::v1;

use super::{Measure, PROMPTS, RESOLVE};
use crate::api::drain;
use crate::deployment::Deployment;
use crate::meter::{Sample, sample};

const FLAGS: &str = concat!(
    "POST /api/v1/openfeature/prompts/base/ofrep/v1/evaluate/flags ",
    r#"{"context":{"targetingKey":"ada"}}"#
);
const GET_VALUE_BYTES: usize = 256;
const ROUNDS: usize = 15;
const BATCH: u32 = 50;
const RATIO_MAX: f64 = 2.0;

pub async fn measure(deployment: &Deployment) -> anyhow::Result<Vec<Measure>> {
    let (api, mut measures) = (&deployment.api, Vec::new());
    deployment.fill("small", 1, GET_VALUE_BYTES).await?;
    for (name, request) in [("HTTP resolve", RESOLVE), ("OpenFeature", FLAGS)] {
        let first = api.open(request, &[]).await?;
        let tag = first.headers().get("etag").context("missing ETag")?.to_str()?.to_owned();
        drain(first).await?;
        let get = async || api.send("GET /api/v1/configs/small/key-0").await;
        let poll = async || {
            let response = api.open(request, &[("if-none-match", &tag)]).await?;
            ensure!(response.status() == StatusCode::NOT_MODIFIED, "{name} returned the values");
            drain(response).await
        };
        measures.extend(compare(deployment, name, get, poll).await?);
    }

    let client = api.grpc().await?;
    let resolve = v1::ResolveRequest { namespace: PROMPTS.into(), ..Default::default() };
    let first = client.clone().resolve(api.grpc_request(resolve.clone())?).await?;
    let tag = first.metadata().get("etag").context("missing ETag")?;
    let get = async || {
        let (namespace, key) = ("small".into(), "key-0".into());
        let request = api.grpc_request(v1::GetRequest { namespace, key, ..Default::default() })?;
        Ok(client.clone().get(request).await.map(|_| 0)?)
    };
    let poll = async || {
        let mut request = api.grpc_request(resolve.clone())?;
        request.metadata_mut().insert("if-none-match", tag.clone());
        let response = client.clone().resolve(request).await?.into_inner();
        ensure!(response.values.is_empty(), "gRPC resolve returned the values");
        Ok(0)
    };
    measures.extend(compare(deployment, "gRPC resolve", get, poll).await?);
    Ok(measures)
}

async fn compare(
    deployment: &Deployment,
    name: &str,
    get: impl AsyncFn() -> anyhow::Result<usize>,
    poll: impl AsyncFn() -> anyhow::Result<usize>,
) -> anyhow::Result<[Measure; 2]> {
    let (mut gets, mut polls) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        // A write to another namespace must not make the next poll expensive.
        deployment.fill("unrelated", 1, GET_VALUE_BYTES).await?;
        gets.push(sample(deployment.pid(), BATCH, &get).await?);
        polls.push(sample(deployment.pid(), BATCH, &poll).await?);
    }
    let [get_ms, poll_ms] = [gets, polls].map(|samples| Sample::summarize(&samples).cost);
    Ok([
        (format!("{name}, server CPU µs"), poll_ms * 1e3, None),
        (format!("{name}, ratio to a cached get"), poll_ms / get_ms, Some(RATIO_MAX)),
    ])
}
