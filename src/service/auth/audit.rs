//! Reads and verifies the audit log.

use std::time::{Duration, Instant};

use llm_config_domain::audit::{self, AuditBreak, AuditChain};
use llm_config_domain::{
    Action, AuditKind, AuditQuery, AuditRecord, AuditRetention, Namespace, Need, Operation, limits,
    query,
};

use crate::error::{Result, ServiceError};
use crate::request::cursor::Listing;
use crate::request::paging::page_limit;
use crate::request::{Listed, PageOptions};
use crate::{Context, Service};

const NEED: Need = Need::Everywhere(Action::Audit);
/// The timeout for verifying the hash chain, which can take longer than a regular request.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(120);

/// Filters for audit records. Unset filters match everything.
#[derive(Debug, Clone, Default)]
pub struct AuditRequest {
    pub kind: Option<String>,
    pub actor: Option<String>,
    pub namespace: Option<String>,
    pub key: Option<String>,
    pub from_ms: Option<u64>,
    pub to_ms: Option<u64>,
    pub oldest_first: bool,
    pub page: PageOptions,
}

#[derive(Debug, Clone)]
pub struct AuditVerdict {
    pub chain: Result<AuditChain, AuditBreak>,
    pub revision: u64,
}

impl Service {
    pub async fn audit(
        &self,
        context: &Context,
        request: AuditRequest,
    ) -> Result<Listed<AuditRecord>> {
        Ok(self.audit_page(context, request).await?.0)
    }

    /// Like [`Self::audit`], but also returns the time of the oldest record if the requested period
    /// starts earlier, and its first records were deleted.
    pub async fn audit_page(
        &self,
        context: &Context,
        request: AuditRequest,
    ) -> Result<(Listed<AuditRecord>, Option<u64>)> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            let kind = request.kind.as_deref().map(AuditKind::parse).transpose()?;
            if let Some(namespace) = &request.namespace {
                Namespace::parse(namespace)?;
            }
            let limit = page_limit(request.page.limit)?;
            let listing = listing(&request);
            let cursor = request.page.cursor.as_deref();
            let after = listing.position(cursor, |text| text.parse().ok())?;
            self.fresh(context, &request.page.read, &[NEED]).await?;
            let query = AuditQuery {
                kind,
                actor: request.actor,
                namespace: request.namespace,
                key: request.key,
                from_ms: request.from_ms,
                to_ms: request.to_ms,
                oldest_first: request.oldest_first,
                after,
                limit,
            };
            self.on_view(context, move |view, revision| {
                let result = audit::records(view, &query)?;
                let next = if result.page.more { result.last_scanned } else { None };
                let next_cursor = next.map(|at| listing.cursor(&at));
                let truncated_at_ms = audit::truncated_at(view, query.from_ms)?;
                Ok((Listed { items: result.page.items, next_cursor, revision }, truncated_at_ms))
            })
            .await
        };
        self.counted(context, "audit", work).await
    }

    pub async fn verify_audit(&self, context: &Context) -> Result<AuditVerdict> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            let permit = self.inner.audit_verification.acquire();
            let permit = tokio::time::timeout_at(context.deadline.into(), permit).await;
            let Ok(Ok(_permit)) = permit else {
                return Err(ServiceError::overloaded("the audit log is already being verified"));
            };
            let deadline = Instant::now() + VERIFY_TIMEOUT;
            let verify_context = Context { deadline, ..context.clone() };
            self.on_view(&verify_context, move |view, revision| {
                let verdict = audit::verify(view, &|| Instant::now() < deadline)?;
                match verdict {
                    Some(chain) => Ok(AuditVerdict { chain, revision }),
                    None => Err(ServiceError::overloaded("audit log verification timed out")),
                }
            })
            .await
        };
        self.counted(context, "audit_verify", work).await
    }

    pub async fn audit_retention(&self, context: &Context) -> Result<AuditRetention> {
        let work = async {
            self.authorize(context, &[NEED]).await?;
            self.try_catch_up(context).await?;
            let meta = query::meta(&self.replica().view())?;
            Ok(AuditRetention {
                max_age_ms: meta.audit.max_age_ms,
                max_bytes: meta.audit.max_bytes,
            })
        };
        self.counted(context, "audit_retention", work).await
    }

    pub async fn set_audit_retention(
        &self,
        context: &Context,
        retention: AuditRetention,
    ) -> Result<AuditRetention> {
        let operation = Operation::SetAuditRetention(retention);
        let result = self.administer(context, operation, AuditKind::AdminAuditRetention, "").await;
        self.count(context, "audit_retention", result.map(|()| retention))
    }
}

/// Builds the listing identity from all filters, since a cursor is only valid with the filters that
/// produced it.
fn listing(request: &AuditRequest) -> Listing {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let number = |number: Option<u64>| number.map_or_else(String::new, |n| n.to_string());
    Listing::of(&[
        "audit".to_owned(),
        text(&request.kind),
        text(&request.actor),
        text(&request.namespace),
        text(&request.key),
        number(request.from_ms),
        number(request.to_ms),
        request.oldest_first.to_string(),
    ])
}

/// Ensures that the audit log supports the same page sizes as other list endpoints.
const _: () = assert!(limits::PAGE_LIMIT_MAX <= limits::AUDIT_SCAN_MAX);
