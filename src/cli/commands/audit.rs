//! The `audit` command, which reads the audit log and verifies its hash chain.

use std::cell::Cell;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use comfy_table::Table;
use futures::future::join_all;
use llm_config_api_types::{AuditRecordView, AuditVerdictView, RetentionView, time};
use llm_config_client::{Environment, Error, v1};
use prost_types::Timestamp;
use serde::Serialize;

use crate::args::{Audit, AuditFilter, Consistency, ListAudit, Retention, age};
use crate::error::Usage;
use crate::output::view::views;
use crate::output::{cell, display_or_dash, or_dash, table};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, credentials, endpoints};

/// Exceeds the time a node spends verifying its chain.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(150);
/// The maximum page size that the server allows.
const EXPORT_PAGE_LIMIT: u32 = 1000;

/// Formats a record's first target, followed by a count of the remaining targets.
fn format_targets(record: &AuditRecordView) -> String {
    match record.targets.as_slice() {
        [] => String::new(),
        [one] => format!("{} {} {}", one.namespace, one.env, one.key),
        [first, others @ ..] => {
            let first = format!("{} {} {}", first.namespace, first.env, first.key);
            format!("{first} and {} more", others.len())
        }
    }
}

pub(crate) async fn run(session: &Session, command: Audit) -> anyhow::Result<()> {
    if session.global.env.is_some() && matches!(command, Audit::List(_) | Audit::Export(_)) {
        session.checked_environment().await?;
    }
    match command {
        Audit::List(args) => list(session, args).await,
        Audit::Export(filter) => export(session, filter).await,
        Audit::Verify => verify(session).await,
        Audit::Retention(args) => retention(session, args).await,
    }
}

fn request(filter: AuditFilter) -> Result<v1::ListAuditRequest, Usage> {
    let AuditFilter { kind, actor, namespace, key, from, to } = filter;
    let namespace = namespace.name().to_owned();
    let mut request =
        v1::ListAuditRequest { r#type: kind, actor, namespace, key, ..Default::default() };
    let time = |option, text: String| {
        let ago = || SystemTime::now().checked_sub(age(&text).ok()?).map(Into::into);
        text.parse().ok().or_else(ago).ok_or(Usage(format!(
            "{option}: expected a timestamp such as 2026-01-31T12:00:00Z, or a duration such as 1h"
        )))
    };
    request.from = from.map(|text| time("--from", text)).transpose()?;
    request.to = to.map(|text| time("--to", text)).transpose()?;
    Ok(request)
}

async fn list(session: &Session, args: ListAudit) -> anyhow::Result<()> {
    let ListAudit { filter, oldest_first, limit, read } = args;
    let max_records = usize::try_from(limit)?;
    let request = v1::ListAuditRequest {
        oldest_first,
        limit: if session.global.env.is_some() { PAGE_LIMIT } else { limit.min(PAGE_LIMIT) },
        read: read.options(),
        ..request(filter)?
    };
    let mut records: Vec<AuditRecordView> = Vec::new();
    let collect = |page| {
        records.extend(page);
        Ok(records.len() < max_records)
    };
    let truncated_at = Cell::new(None);
    pagination::each(|cursor| page(session, &request, cursor, &truncated_at), collect).await?;
    // The newest records are complete if there are enough of them.
    let has_reached_start = oldest_first || records.len() < max_records;
    records.truncate(max_records);
    if has_reached_start {
        warn_if_truncated(truncated_at.get());
    }
    if records.is_empty() && !request.namespace.is_empty() {
        say!("no records match; {:?} doesn't include its child namespaces", request.namespace);
    }
    session.output.print(&records, |records| records_table(records, &request))
}

async fn export(session: &Session, filter: AuditFilter) -> anyhow::Result<()> {
    let request = v1::ListAuditRequest {
        oldest_first: true,
        limit: EXPORT_PAGE_LIMIT,
        read: Some(Consistency::Linearizable.options()),
        ..request(filter)?
    };
    let print = |page: Vec<_>| {
        page.iter().try_for_each(|record| session.output.print_one_of_many(record, line))?;
        Ok(true)
    };
    let truncated_at = Cell::new(None);
    pagination::each(|cursor| page(session, &request, cursor, &truncated_at), print).await?;
    warn_if_truncated(truncated_at.get());
    Ok(())
}

fn warn_if_truncated(oldest: Option<Timestamp>) {
    if oldest.is_some() {
        say!(
            "warning: the audit log starts at {}, and earlier records were deleted; see `llm-config audit retention`",
            time(oldest)
        );
    }
}

/// Reads a page, and stores where the node says that the log was cut.
async fn page(
    session: &Session,
    request: &v1::ListAuditRequest,
    cursor: String,
    truncated_at: &Cell<Option<Timestamp>>,
) -> Result<(Vec<AuditRecordView>, String), Error> {
    let mut page =
        session.client.list_audit(v1::ListAuditRequest { cursor, ..request.clone() }).await?;
    truncated_at.set(page.truncated_at.or(truncated_at.get()));
    if let Some(environment) = &session.global.env {
        let applies = |target: &v1::AuditTarget| {
            target.environment.is_empty()
                || Environment::fallback_of(environment).contains(&&*target.environment)
        };
        page.items.retain(|record| record.targets.is_empty() || record.targets.iter().any(applies));
    }
    Ok((views(page.items), page.next_cursor))
}

fn line(record: &AuditRecordView) -> String {
    let text = format!(
        "{} {} {} {} {} {}",
        record.sequence,
        record.time,
        cell(&record.r#type),
        or_dash(&record.actor),
        or_dash(&record.source),
        cell(&[format_targets(record), record.detail.clone()].join(" ")),
    );
    text.trim_end().to_owned()
}

fn records_table(records: &[AuditRecordView], request: &v1::ListAuditRequest) -> Table {
    // A row shows only its first entry, which should be the one that the user searched for.
    let mut records = records.to_vec();
    for record in &mut records {
        record.targets.sort_by_key(|target| {
            u8::from(target.namespace != request.namespace) + u8::from(target.key != request.key)
        });
    }
    let header = ["SEQUENCE", "TIME", "TYPE", "ACTOR", "SOURCE", "TARGET", "COMMENT", "DETAIL"];
    table(header, &records, |record| {
        [
            record.sequence.to_string(),
            record.time.to_string(),
            cell(&record.r#type),
            or_dash(&record.actor),
            or_dash(&record.source),
            or_dash(&format_targets(record)),
            or_dash(&record.comment),
            or_dash(&record.detail),
        ]
    })
}

#[derive(Debug, Serialize)]
struct VerdictView {
    endpoint: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    chain: Option<AuditVerdictView>,
}

async fn verify(session: &Session) -> anyhow::Result<()> {
    let timeout = session.global.timeout.unwrap_or(VERIFY_TIMEOUT);
    // Each endpoint must verify its own log, so don't redirect to the leader.
    let options =
        session.options.clone().timeout(timeout).attempt_timeout(timeout).follow_leader(false);
    let clients = endpoints::each(&session.global, &options)?;
    let probe_clients = endpoints::each(&session.global, &session.options)?;
    let requests =
        clients.iter().zip(&probe_clients).map(|((endpoint, client), (_, probe))| async {
            // Probe with the short timeout first, so that a hung node fails fast.
            let mut result = match probe.status().await {
                Ok(_) => client.verify_audit(v1::VerifyAuditRequest {}).await,
                Err(error) => Err(error),
            };
            credentials::add_token_hint(result.as_mut().err(), &session.global);
            verdict((*endpoint).clone(), result)
        });
    let verdicts = join_all(requests).await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    session.output.print(&verdicts, |verdicts| verdicts_table(verdicts))?;
    let failures: Vec<String> = verdicts.iter().filter_map(failure_message).collect();
    if !failures.is_empty() {
        let is_broken = |verdict: &VerdictView| verdict.chain.as_ref().is_some_and(|c| !c.whole);
        let state = if verdicts.iter().any(is_broken) { "is corrupt" } else { "was not verified" };
        bail!("the audit log {state} on some endpoints:\n{}", failures.join("\n"));
    }
    Ok(())
}

fn verdict(
    endpoint: String,
    result: Result<v1::VerifyAuditResponse, Error>,
) -> anyhow::Result<VerdictView> {
    let (error, chain) = match result {
        Ok(response) => {
            response.verdict.as_ref().context("the response is missing the verdict")?;
            (None, Some(response.into()))
        }
        Err(error) => (Some(error.to_string()), None),
    };
    Ok(VerdictView { endpoint, error, chain })
}

fn failure_message(verdict: &VerdictView) -> Option<String> {
    let message = match (&verdict.error, &verdict.chain) {
        (Some(error), _) => error.clone(),
        (None, Some(AuditVerdictView { node_id, broken: Some(at), .. })) => {
            let reason = cell(&at.reason);
            format!(
                "the hash chain on node {node_id} is broken at record {}: {reason}",
                at.sequence
            )
        }
        (None, _) => return None,
    };
    Some(format!("  {}: {message}", verdict.endpoint))
}

fn verdicts_table(verdicts: &[VerdictView]) -> Table {
    table(["ENDPOINT", "NODE", "CHAIN", "FIRST", "LAST", "HEAD"], verdicts, |verdict| {
        let chain = verdict.chain.as_ref();
        let state = chain.map(|chain| match &chain.broken {
            Some(at) => format!("broken at {}", at.sequence),
            None => "intact".to_owned(),
        });
        [
            cell(&verdict.endpoint),
            display_or_dash(chain.map(|chain| chain.node_id)),
            display_or_dash(state),
            display_or_dash(chain.and_then(|chain| chain.first_sequence)),
            display_or_dash(chain.and_then(|chain| chain.last_sequence)),
            display_or_dash(chain.and_then(|chain| chain.head.as_deref()).map(cell)),
        ]
    })
}

async fn retention(session: &Session, args: Retention) -> anyhow::Result<()> {
    let response = session.client.get_audit_retention(v1::GetAuditRetentionRequest {}).await?;
    let mut limits = response.retention.context("the response is missing the retention")?;
    let Retention { max_age, max_bytes } = args;
    if max_age.is_some() || max_bytes.is_some() {
        let ms = |age: Duration| u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let new_limits = v1::AuditRetention {
            max_age_ms: max_age.map_or(limits.max_age_ms, ms),
            max_bytes: max_bytes.unwrap_or(limits.max_bytes),
        };
        let request = v1::SetAuditRetentionRequest { retention: Some(new_limits) };
        let set = session.client.set_audit_retention(request).await?;
        limits = set.retention.context("the response is missing the retention")?;
    }
    session.output.print(&RetentionView::from(limits), |view| {
        let row = [days(view.max_age_ms), view.max_bytes.to_string()];
        table(["MAX DAYS", "MAX BYTES"], [row], |row| row)
    })
}

fn days(ms: u64) -> String {
    const DAY_MS: u64 = 24 * 3_600_000;
    if ms.is_multiple_of(DAY_MS) {
        return (ms / DAY_MS).to_string();
    }
    format!("{:.2}", Duration::from_millis(ms).as_secs_f64() / 86_400.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(from: Option<&str>) -> AuditFilter {
        AuditFilter {
            kind: "config.set".into(),
            actor: String::new(),
            namespace: crate::args::Namespace::default(),
            key: String::new(),
            from: from.map(str::to_owned),
            to: None,
        }
    }

    fn record(targets: usize) -> AuditRecordView {
        let target = v1::AuditTarget {
            namespace: "n".into(),
            key: "k".into(),
            environment: "base".into(),
            version: 1,
        };
        v1::AuditRecord {
            sequence: 7,
            r#type: "config.set".into(),
            actor: "ann".into(),
            targets: vec![target; targets],
            hash: vec![0xab; 32].into(),
            ..Default::default()
        }
        .into()
    }

    #[test]
    fn invalid_time_error_includes_option() {
        let list_request = request(filter(Some("2026-01-31T12:00:00Z"))).unwrap();
        assert_eq!(list_request.from.unwrap().seconds, 1_769_860_800);
        let error = request(filter(Some("yesterday"))).unwrap_err();
        assert!(error.0.starts_with("--from: "), "{}", error.0);
    }

    #[test]
    fn formats_record_on_one_line() {
        assert_eq!(line(&record(1)), "7 1970-01-01T00:00:00.000Z config.set ann - n base k");
        assert!(line(&record(3)).ends_with("n base k and 2 more"), "{}", line(&record(3)));
        assert_eq!(record(0).hash, "ab".repeat(32));
    }

    #[test]
    fn reports_broken_chain() {
        let at = v1::AuditBreak { sequence: 2, reason: "it was altered".into() };
        let broken = Some(v1::verify_audit_response::Verdict::Broken(at));
        let response = v1::VerifyAuditResponse { verdict: broken, ..Default::default() };
        let view = verdict("a:1".into(), Ok(response)).unwrap();
        assert!(failure_message(&view).unwrap().ends_with("broken at record 2: it was altered"));
        let json = serde_json::to_value(&view).unwrap();
        assert_eq!((&json["whole"], &json["broken"]["sequence"]), (&false.into(), &2.into()));
    }

    #[test]
    fn formats_fractional_days() {
        assert_eq!(days(400 * 86_400_000), "400");
        assert_eq!(days(36 * 3_600_000), "1.50");
    }
}
