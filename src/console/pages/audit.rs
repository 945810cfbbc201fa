//! Lists, exports and verifies the audit log.

use axum::body::Body;
use axum::response::IntoResponse as _;
use futures::{StreamExt as _, stream};
use http::header;
use llm_config_api::audit_record;
use llm_config_api::http::HandlerResult;
use llm_config_api_types::AuditRecordView;
use llm_config_domain::{AuditKind, AuditRecord, AuditTarget};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{AuditRequest, Consistency, PageOptions, Target};
use maud::{Markup, html};

use crate::links::{entry_link, link, manual_link};
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::page::Page;
use crate::ui::widgets::{
    absolute_time, input, key_name, next_page, select, table, text, truncate,
};

/// Maximum number of entries listed per audit record.
const TARGETS: usize = 5;
const EXPORT_PAGE: u64 = 250;
const FILTERS: [(&str, &str); 3] = [("actor", "Actor"), ("namespace", "Namespace"), ("key", "Key")];

fn request(call: &ConsoleCall) -> Result<AuditRequest> {
    let field = |name| call.query.non_empty(name);
    Ok(AuditRequest {
        kind: field("type"),
        actor: field("actor"),
        namespace: field("namespace"),
        key: field("key"),
        from_ms: time_ms(call, "from")?,
        to_ms: time_ms(call, "to")?,
        page: PageOptions { cursor: field("cursor"), ..PageOptions::default() },
        ..AuditRequest::default()
    })
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    render_page(&call, html! {}).await
}

/// Verifies this node's hash chain. This reads the whole log, so it requires a POST.
pub(crate) async fn verify(call: ConsoleCall) -> HandlerResult {
    let chain = call.service.verify_audit(&call.context()).await?.chain;
    let node = call.service.replica().node_id();
    let notice = html! {
        @match chain {
            Ok(chain) => div.notice.good role="status" {
                strong { "The audit log on node " (node) " is intact. " }
                "Verified " ((chain.last + 1).saturating_sub(chain.first)) " records. Latest hash: " code.long { (hex::encode(chain.head)) }
                small { "To verify every node and compare their hashes, run " code { "llm-config audit verify" } "." }
            },
            Err(failure) => p.notice.bad role="alert" {
                strong { "The audit log on node " (node) " is corrupt. " } "Record " (failure.sequence) ": " (failure.reason) ". "
                a href=(manual_link("operations/access#audit-log")) { "What to do next" }
            },
        }
    };
    render_page(&call, notice).await
}

/// Streams the matching records as JSON Lines, oldest first, like `llm-config audit export`.
pub(crate) async fn export(call: ConsoleCall) -> HandlerResult {
    // An error in the first page gets an error page. A later one aborts the download.
    let (first, cursor) = export_page(&call, None).await?;
    let rest = stream::try_unfold((call, cursor), |(call, cursor)| async move {
        let Some(cursor) = cursor else { return Ok(None) };
        let (lines, next) = export_page(&call, Some(cursor)).await?;
        Ok::<_, ServiceError>(Some((lines, (call, next))))
    });
    let headers = [
        (header::CONTENT_TYPE, "application/x-ndjson"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"audit.jsonl\""),
    ];
    Ok((headers, Body::from_stream(stream::iter([Ok(first)]).chain(rest))).into_response())
}

async fn export_page(
    call: &ConsoleCall,
    cursor: Option<String>,
) -> Result<(Vec<u8>, Option<String>)> {
    let mut page = from_cursor(cursor, EXPORT_PAGE);
    page.read.consistency = Consistency::Linearizable;
    let records = call
        .service
        .audit(&call.context(), AuditRequest { oldest_first: true, page, ..request(call)? })
        .await?;
    let mut lines = Vec::new();
    for record in records.items {
        serde_json::to_writer(&mut lines, &AuditRecordView::from(audit_record(record)))
            .map_err(|error| ServiceError::internal(error.to_string()))?;
        lines.push(b'\n');
    }
    Ok((lines, records.next_cursor))
}

async fn render_page(call: &ConsoleCall, notice: Markup) -> HandlerResult {
    let (records, truncated_at_ms) =
        call.service.audit_page(&call.context(), request(call)?).await?;
    let filters: Vec<_> =
        call.query.pairs().filter(|(name, value)| *name != "cursor" && !value.is_empty()).collect();
    let kinds = AuditKind::ALL.into_iter().map(|kind| (kind.as_str(), kind.as_str()));
    let main = html! {
        (notice)
        form.row {
            (select("Event type", "type", call.query.text("type"), [("", "all")].into_iter().chain(kinds)))
            @for (name, label) in FILTERS { (input(label, name, call.query.text(name))) }
            @for (name, label) in [("from", "From (UTC)"), ("to", "To (UTC)")] {
                div.field { label for=(name) { (label) } input type="datetime-local" id=(name) name=(name) value=(call.query.text(name)); }
            }
            button { "Filter" }
        }
        @if let Some(time_ms) = truncated_at_ms {
            p.hint { "The audit log starts at " (absolute_time(time_ms)) ". Earlier records were deleted, so results and exports may be incomplete." }
        }
        @if records.items.is_empty() {
            p.card { "No matching records" @if records.next_cursor.is_some() { " on this page" } "." }
        } @else {
            (table("Records", ["Time", "Actor", "Event", "Entry", "Details", "Source"], records.items.iter().map(|record| row(call, record))))
        }
        (next_page("Older records", records.next_cursor.as_deref().map(|next| link(&["audit"], &[&filters[..], &[("cursor", next)]].concat()))))
    };
    let actions = html! {
        form method="post" action=(link(&["audit"], &filters)) { button { "Verify integrity" } }
        a.button href=(link(&["audit-export"], &filters)) { "Export" @if !filters.is_empty() { " matching records" } }
    };
    Ok(Page::new("Audit log").actions(actions).render(call, &main))
}

fn time_ms(call: &ConsoleCall, field: &'static str) -> Result<Option<u64>> {
    let Some(text) = call.query.non_empty(field) else { return Ok(None) };
    let time = format!("{text}Z").parse::<jiff::Timestamp>();
    let time = time.map_err(|_| {
        ServiceError::invalid(field, "expected a timestamp such as 2026-01-31T03:00")
    })?;
    Ok(Some(time.as_millisecond().try_into().unwrap_or(0)))
}

fn row(call: &ConsoleCall, record: &AuditRecord) -> [Markup; 6] {
    let event = &record.event;
    // A row has room for only a few entries, so start with those that the user searched for.
    let mut targets = Vec::from_iter(&event.targets);
    targets.sort_by_key(|AuditTarget { address, .. }| {
        let has_other_namespace = address.namespace.as_str() != call.query.text("namespace");
        let has_other_key = address.key.as_str() != call.query.text("key");
        u8::from(has_other_namespace) + u8::from(has_other_key)
    });
    let entries = html! {
        @for audit_target in targets.into_iter().take(TARGETS) {
            @let target = Target::of(&audit_target.address);
            a href=(target_link(event.kind, &target)) { (text(&target.namespace)) " " (key_name(&target.key)) }
            @if !event.kind.is_schema_change() {
                small { (target.environment) @if audit_target.version > 0 { ", version " (audit_target.version) } }
            }
        }
        @if event.targets.len() > TARGETS { "and " (event.targets.len() - TARGETS) " more" }
    };
    let details =
        [event.comment.as_str(), &event.detail].into_iter().filter(|text| !text.is_empty());
    let details = details.collect::<Vec<_>>().join("; ");
    let excerpt = truncate(&details, 80);
    [
        absolute_time(record.time_ms),
        text(&event.actor),
        html! { code { (event.kind.as_str()) } },
        entries,
        html! { @if excerpt == details { (text(details)) } @else { details { summary { (text(excerpt)) } (text(details)) } } },
        text(if event.source.is_empty() { "internal" } else { &event.source }),
    ]
}

fn target_link(kind: AuditKind, target: &Target) -> String {
    if kind.is_schema_change() {
        link(&["schemas", &target.namespace], &[])
    } else if target.key == "*" {
        link(&["ns", &target.namespace], &[])
    } else {
        entry_link("e", target, &[])
    }
}
