//! Streams all entries in a namespace and environment at a single revision.
//!
//! Chunks are read on demand from one RocksDB snapshot. An open snapshot keeps old versions on
//! disk, so both the number and the duration of exports are limited.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use llm_config_domain::{
    Action, Entry, Environment, Key, KeyFilter, ListQuery, Namespace, Need, query,
};
use llm_config_replica::View;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::requests::ExportRequest;
use crate::error::{Result, ServiceError};
use crate::request::paging::collect;
use crate::request::{environment, named};
use crate::{Context, Service};

pub const EXPORTS_MAX: usize = 8;
pub const TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum number of entries per chunk. Chunks are also limited in bytes.
const CHUNK_ENTRIES: usize = 1_000;

pub struct Export {
    service: Service,
    view: View,
    pub revision: u64,
    namespace: Namespace,
    environment: Environment,
    after: Option<Key>,
    more: bool,
    deadline: Instant,
    _slot: OwnedSemaphorePermit,
}

impl Service {
    /// Starts an export. Errors that occur after the export has started are returned by the stream.
    pub async fn export(&self, context: &Context, request: ExportRequest) -> Result<Export> {
        let env_label = named(&request.environment);
        let work = async {
            let namespace = Namespace::parse(&request.namespace)?;
            let environment = environment(&request.environment)?;
            let need = Need::At { action: Action::Read, namespace: namespace.clone(), environment };
            self.fresh(context, &request.read, &[need]).await?;
            let slot = Arc::clone(&self.inner.exports).try_acquire_owned().map_err(|_| {
                self.metrics.overloaded("exports");
                ServiceError::overloaded(format!(
                    "too many concurrent exports (limit: {EXPORTS_MAX})"
                ))
            })?;
            let (view, revision) = self.view()?;
            self.await_published(context, revision).await?;
            Ok(Export {
                service: self.clone(),
                view,
                revision,
                namespace,
                environment,
                after: None,
                more: true,
                deadline: Instant::now() + TIME_MAX,
                _slot: slot,
            })
        };
        self.counted_in(context, "export", env_label, work.boxed()).await
    }
}

impl Export {
    /// Returns the next chunk, or `None` when the export is complete. The last chunk may be empty.
    pub async fn next(&mut self) -> Result<Option<Vec<Entry>>> {
        if !self.more {
            return Ok(None);
        }
        let query = ListQuery {
            namespace: self.namespace.clone(),
            environment: self.environment,
            prefix: String::new(),
            pick: KeyFilter::All,
            after: self.after.take(),
            limit: 0,
        };
        let view = self.view.clone();
        let reading = tokio::task::spawn_blocking(move || {
            collect(
                CHUNK_ENTRIES,
                query.after.clone(),
                Entry::size,
                |entry| entry.address.key.clone(),
                |after, limit| {
                    let part = ListQuery { after, limit, ..query.clone() };
                    Ok(query::list(&view, &part)?)
                },
            )
        });
        let timed_out = |_| {
            let text = format!("export timed out after {}s", TIME_MAX.as_secs());
            self.service.metrics().overloaded("exports");
            ServiceError::Overloaded { reason: text }
        };
        let read = tokio::time::timeout_at(self.deadline, reading).await.map_err(timed_out)?;
        let page =
            read.map_err(|error| ServiceError::internal(format!("export failed: {error}")))??;
        self.after = page.items.last().map(|entry| entry.address.key.clone());
        self.more = page.more;
        Ok(Some(page.items))
    }
}
