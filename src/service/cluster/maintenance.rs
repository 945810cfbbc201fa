//! Change log compaction, storage compaction and cache clearing.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use llm_config_domain::{Action, AuditKind, Compact, Need, Operation, query};
use llm_config_replica::Observer as _;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Result, ServiceError};
use crate::{Context, Service};

impl Service {
    pub async fn compact(
        &self,
        context: &Context,
        request: CompactRequest,
    ) -> Result<CompactAnswer> {
        let work = async {
            match request.revision {
                Some(revision) => {
                    let operation = Operation::Compact(Compact { revision });
                    let not_found = format!("revision {revision} not found");
                    let commit = self.execute(context, operation, None, not_found).await?;
                    self.changed(AuditKind::AdminCompact, &commit);
                }
                None => {
                    self.authorize(context, &[Need::Everywhere(Action::Cluster)]).await?;
                    let detail = format!("the storage of node {}", self.replica().node_id());
                    self.record_audit_event(context, AuditKind::AdminCompact, detail).await;
                }
            }
            let storage = self.compact_storage(context).await?;
            let (view, revision) = self.view()?;
            let meta = query::meta(&view)?;
            Ok(CompactAnswer { revision, oldest_revision: meta.oldest_revision, storage })
        };
        self.counted(context, "compact", work).await
    }

    /// Clears the cache on this node, or on every node if `all_nodes` is set.
    pub async fn clear_cache(&self, context: &Context, all_nodes: bool) -> Result<CacheCleared> {
        let work = async {
            self.authorize(context, &[Need::Everywhere(Action::Cluster)]).await?;
            let actor = &context.caller.name;
            let entries = self.inner.shared.clear_cache(actor);
            let others = if all_nodes {
                let replies = self.replica().clear_other_caches(actor).await;
                Some(replies.into_iter().map(OtherCacheCleared::from).collect())
            } else {
                None
            };
            Ok(CacheCleared { node_id: self.replica().node_id(), entries, others })
        };
        self.counted(context, "cache_clear", work).await
    }

    /// Compacts this node's storage. Only one compaction runs at a time, and it continues in the
    /// background if it outlasts the request.
    async fn compact_storage(&self, context: &Context) -> Result<&'static str> {
        if self.inner.compacting.swap(true, Ordering::SeqCst) {
            return Ok("running");
        }
        let inner = Arc::clone(&self.inner);
        let task = tokio::task::spawn_blocking(move || {
            inner.core.replica.compact();
            inner.compacting.store(false, Ordering::SeqCst);
        });
        match tokio::time::timeout_at(context.deadline.into(), task).await {
            Err(_) => Ok("running"),
            Ok(Ok(())) => Ok("compacted"),
            Ok(Err(error)) => Err(ServiceError::internal(format!("compaction failed: {error}"))),
        }
    }
}

/// The result of clearing the cache.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = CacheClearedView)]
pub struct CacheCleared {
    pub node_id: u64,
    /// Number of cache entries that were removed, including cached misses.
    pub entries: u64,
    /// Results for the other nodes. Only present if `all_nodes` was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub others: Option<Vec<OtherCacheCleared>>,
}

#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = OtherCacheClearedView)]
pub struct OtherCacheCleared {
    pub node_id: u64,
    /// Number of cache entries that were removed, or null on error.
    pub entries: Option<u64>,
    /// The error message, if clearing the cache failed or could not be confirmed.
    pub error: Option<String>,
}

impl From<(u64, Result<u64, String>)> for OtherCacheCleared {
    fn from((node_id, cleared): (u64, Result<u64, String>)) -> Self {
        let (entries, error) = match cleared {
            Ok(entries) => (Some(entries), None),
            Err(error) => (None, Some(error)),
        };
        OtherCacheCleared { node_id, entries, error }
    }
}

#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = CompactBody)]
pub struct CompactRequest {
    /// Discard changes before this revision from every node's change log, so watches can no longer
    /// start before it, and purge the entries that were deleted before it. Existing entries keep their
    /// history. If omitted, only this node's storage is compacted.
    pub revision: Option<u64>,
}

/// The result of a compaction.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = CompactView)]
pub struct CompactAnswer {
    /// The latest revision applied by this node.
    pub revision: u64,
    /// The oldest revision that a watch can start from.
    pub oldest_revision: u64,
    /// `compacted`, or `running` if this node's storage compaction is still in progress.
    pub storage: &'static str,
}
