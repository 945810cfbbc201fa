//! Fetches a live config's namespace and manages its cache file.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tonic::metadata::MetadataMap;

use super::cache_file::{Body, CacheFile, Saved, Unusable};
use super::state::Resolution;
use super::{Clock, Values};
use crate::client::cluster;
use crate::error::Error;
use crate::namespace::{Freshness, Namespace};
use crate::v1::WatchRequest;
use crate::watch::Watch;

#[derive(Clone)]
pub(super) struct Reader {
    pub(super) namespace: Namespace,
    pub(super) reveal: bool,
    pub(super) file: Option<Arc<CacheFile>>,
    pub(super) clock: Arc<Clock>,
}

impl Reader {
    /// Returns the reader for the first load, which doesn't wait for unreachable nodes if the config
    /// can start without them.
    pub(super) fn for_start(&self, can_start_offline: bool) -> Self {
        let mut reader = self.clone();
        if can_start_offline {
            reader.namespace.client = reader.namespace.client.fail_fast();
        }
        reader
    }

    /// Resolves the namespace, without retries if `once` is set. The node omits the values if they
    /// match the ETag in `known`.
    pub(super) async fn resolve(
        &self,
        freshness: Freshness,
        once: bool,
        known: Option<&Resolution>,
    ) -> Result<Resolution, Error> {
        let mut namespace = self.namespace.clone();
        if once {
            namespace.client = namespace.client.once();
        }
        let if_none_match = known.and_then(|known| known.etag.as_ref());
        let response = namespace.resolved(freshness, self.reveal, if_none_match).await?;
        let cluster = self.record_contact(response.metadata());
        let etag = response.metadata().get("etag").cloned();
        let mut resolved = Values::from(response.into_inner());
        if let Some(known) = known.filter(|known| etag.is_some() && known.etag == etag) {
            resolved.values.clone_from(&known.resolved.values);
        }
        let masked = resolved.values.iter().filter(|value| value.secret && !self.reveal);
        let masked: Vec<&str> = masked.map(|value| value.key.as_str()).collect();
        if !masked.is_empty() {
            tracing::warn!(keys = ?masked, "secrets are masked; use `reveal` to read their values");
        }
        Ok(Resolution { resolved, cluster, revealed: self.reveal, etag })
    }

    /// Records how current a response is, and returns the ID of its cluster.
    pub(super) fn record_contact(&self, metadata: &MetadataMap) -> String {
        let staleness_ms = metadata.get("x-config-staleness-ms");
        self.clock.record_contact(
            staleness_ms.and_then(|ms| ms.to_str().ok()?.parse().ok()).unwrap_or(0),
        );
        cluster(metadata).unwrap_or_default().to_owned()
    }

    pub(super) fn watch(&self, after: u64) -> Watch {
        self.namespace.client.follow(WatchRequest {
            namespace: self.namespace.name().to_owned(),
            from_revision: after.saturating_add(1),
            ..Default::default()
        })
    }

    /// Loads the cache file. If it is a foreign file, caching is disabled so that it is never
    /// overwritten.
    pub(super) async fn load<B: Body>(&mut self) -> Result<Option<Saved<B>>, Error> {
        let Some(file) = self.file.clone() else { return Ok(None) };
        let path = file.path.clone();
        let unusable = match run_blocking(move || file.load()).await? {
            Ok(saved) => return Ok(Some(saved)),
            Err(unusable) => unusable,
        };
        let reason = match unusable {
            Unusable::Missing => return Ok(None),
            Unusable::Corrupt(reason) => reason,
            Unusable::Foreign(reason) => {
                self.file = None;
                reason
            }
        };
        tracing::warn!(file = %path.display(), %reason, "ignoring cache file");
        Err(Error::CacheFile { path, reason })
    }

    pub(super) fn confirmed_at(&self) -> SystemTime {
        SystemTime::now().checked_sub(self.clock.age()).unwrap_or(UNIX_EPOCH)
    }

    pub(super) async fn save(&self, values: &Arc<impl Body>) -> Option<Error> {
        let (file, values) = (self.file.clone()?, Arc::clone(values));
        let path = file.path.clone();
        let confirmed_at = self.confirmed_at();
        let result = run_blocking(move || file.save(&*values, confirmed_at)).await;
        let reason = match result {
            Ok(Ok(())) => return None,
            Ok(Err(reason)) => reason,
            Err(error) => error.to_string(),
        };
        tracing::warn!(file = %path.display(), %reason, "failed to write cache file");
        Some(Error::CacheFile { path, reason })
    }
}

async fn run_blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, Error> {
    let error = |_| Error::Stopped { what: "the runtime" };
    tokio::task::spawn_blocking(work).await.map_err(error)
}
