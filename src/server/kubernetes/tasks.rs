//! A server's background tasks. They only log errors, so a server keeps running without the API.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_service::util::ticks::next_round;
use llm_config_service::{OrchestratedSize, Service};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::api::{Api, MERGE_PATCH};
use super::record;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const RECORD_INTERVAL: Duration = Duration::from_secs(600);
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// Fills the join token's Secret whenever `file`, where the kubelet mounts it, is missing.
pub(crate) async fn provide_join_token(name: String, file: PathBuf, closing: CancellationToken) {
    let file = &file;
    let round = |api: Arc<Api>| async move {
        if tokio::fs::metadata(file).await.is_ok() { Ok(()) } else { ensure_join_token(&api).await }
    };
    repeat("generate the join token", &name, POLL_INTERVAL, &closing, round).await;
}

pub(super) async fn ensure_join_token(api: &Api) -> Result<(), String> {
    let path = api.path("api", "secrets", "-join-token");
    let secret = api.get(&path).await?;
    if secret["data"]["token"].is_string() {
        return Ok(());
    }
    let token = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
    // With the resource version, only the first of several pods succeeds.
    let patch = json!({"stringData": {"token": token}, "metadata": {
        "resourceVersion": secret["metadata"]["resourceVersion"],
        "annotations": {"llm-config/generated": "true"},
    }});
    api.patch(&path, MERGE_PATCH, patch).await.map(drop)
}

/// Records that the cluster exists, which covers clusters that the Job didn't create.
pub(crate) async fn record_cluster(name: String, closing: CancellationToken) {
    let round = |api: Arc<Api>| async move { record::write(&api, record::Event::Running).await };
    repeat("record that the cluster exists", &name, RECORD_INTERVAL, &closing, round).await;
}

/// Passes the StatefulSet's replica count to the membership loop.
pub(crate) async fn follow_replicas(name: String, service: Service, closing: CancellationToken) {
    let (service, last_count) = (&service, &Mutex::new(None));
    let round = |api: Arc<Api>| async move {
        let scale = api.get(&api.path("apis/apps", "statefulsets", "/scale")).await;
        let members = service.replica().status().members;
        let addresses = members.into_iter().map(|member| member.addresses.raft).collect();
        let size = size(&api.statefulset, scale.as_ref().ok(), &mut last_count.lock(), addresses);
        service.set_orchestrated_size(size);
        scale.map(drop)
    };
    repeat("read the replica count", &name, POLL_INTERVAL, &closing, round).await;
}

/// A count that is zero or unreadable keeps the last size, and retires no member.
fn size(
    statefulset: &str,
    scale: Option<&Value>,
    last_count: &mut Option<NonZeroU32>,
    mut addresses: Vec<String>,
) -> Option<OrchestratedSize> {
    let count = scale.and_then(|scale| scale["spec"]["replicas"].as_u64());
    let count = count.and_then(|count| NonZeroU32::new(count.try_into().ok()?));
    let (prefix, domain) = (format!("{statefulset}-"), format!(".{statefulset}-headless."));
    let ordinal = |address: &str| -> Option<u32> {
        address.strip_prefix(&prefix)?.split_once(&domain)?.0.parse().ok()
    };
    addresses.retain(|address| count.is_some_and(|count| ordinal(address) >= Some(count.get())));
    *last_count = count.or(*last_count);
    last_count.map(|voters| OrchestratedSize { voters, retired: addresses })
}

async fn repeat<F: Future<Output = Result<(), String>>>(
    action: &str,
    statefulset: &str,
    interval: Duration,
    closing: &CancellationToken,
    round: impl Fn(Arc<Api>) -> F,
) {
    let (mut connection, mut delay) = (None, Duration::ZERO);
    let mut logged_at: Option<Instant> = None;
    while next_round(delay, closing).await {
        // Reconnect after an error, in case the CA has changed.
        let api = connection.take().map_or_else(|| Api::in_cluster(statefulset).map(Arc::new), Ok);
        let attempt = async {
            let api = api?;
            round(Arc::clone(&api)).await.map(|()| api)
        };
        delay = POLL_INTERVAL;
        match closing.run_until_cancelled(attempt).await {
            Some(Ok(api)) => (connection, delay) = (Some(api), interval),
            Some(Err(reason)) if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) => {
                logged_at = Some(Instant::now());
                tracing::warn!(reason, "failed to {action}; check access to the Kubernetes API");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retires_only_pods_beyond_a_readable_count() {
        let pod = |ordinal| format!("a-{ordinal}.a-headless.ns.svc.cluster.local:50061");
        let members = vec![pod(2), pod(3), pod(10), "a-7.example:50061".to_owned()];
        let mut last_count = None;
        let mut observe = |scale: Option<Value>| {
            let size = size("a", scale.as_ref(), &mut last_count, members.clone());
            size.map(|size| (size.voters.get(), size.retired))
        };
        assert_eq!(observe(None), None);
        assert_eq!(
            observe(Some(json!({"spec": {"replicas": 3}}))),
            Some((3, vec![pod(3), pod(10)]))
        );
        for scale in [None, Some(json!({"spec": {}})), Some(json!({"spec": {"replicas": 0}}))] {
            assert_eq!(observe(scale), Some((3, Vec::new())));
        }
    }
}
