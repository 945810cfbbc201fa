//! Validates the values that an environment serves against the current schemas, and warns about
//! plaintext credentials.

use std::collections::BTreeMap;

use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Action, Entry, Environment, Namespace, Value};
use llm_config_service::error::{Result, ServiceError, Violation};
use llm_config_service::{ListRequest, SetRequest, Target, TxnOpRequest, TxnRequest};
use llm_config_values::credentials::{has_credential, mentions_credential};
use maud::{Markup, html};
use tokio::task::block_in_place;

use crate::links::entry_link;
use crate::request::{ConsoleCall, from_cursor, in_environment};
use crate::ui::value;
use crate::ui::widgets::{count, key_name, table, text};

/// Maximum bytes of values per batch. Each batch is validated as a transaction and must fit within
/// the transaction size limit.
const BATCH_BYTES_MAX: usize = 2 << 20;

/// Reports schema violations by rewriting the existing values in batched dry-run transactions.
pub(crate) async fn report(
    call: &ConsoleCall,
    namespace: &str,
    environment: &str,
) -> Result<Markup> {
    let mut errors = Vec::new();
    let mut credentials = Vec::new();
    let mut inherited = BTreeMap::new();
    let (mut cursor, mut checked) = (None, 0);
    loop {
        let request = ListRequest {
            namespace: namespace.to_owned(),
            environment: environment.to_owned(),
            resolve: true,
            page: from_cursor(cursor, 1_000),
            ..ListRequest::default()
        };
        let page = call.service.list(&call.context(), request).await?;
        for entry in &page.items {
            if entry.address.environment.as_str() != environment {
                inherited.insert(entry.address.key.to_string(), entry.address.environment);
            }
        }
        // This reads every value of the page, which can take longer than a heartbeat interval.
        block_in_place(|| {
            let exposed = page.items.iter().filter(|entry| exposes_credential(entry));
            credentials.extend(exposed.map(|entry| Target::of(&entry.address)));
        });
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for entry in page.items.iter().filter(|entry| rollout(entry).is_none()) {
            let Some(json) = entry.value.as_ref().and_then(Value::json) else { continue };
            if bytes + json.as_bytes().len() > BATCH_BYTES_MAX {
                errors.extend(violations(call, std::mem::take(&mut batch)).await?);
                bytes = 0;
            }
            bytes += json.as_bytes().len();
            checked += 1;
            // An inherited value's references resolve in the environment that serves it.
            let target = in_environment(&Target::of(&entry.address), environment);
            batch.push(SetRequest { target, value: json.bytes(), ..SetRequest::default() });
        }
        errors.extend(violations(call, batch).await?);
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    let name = |target: &Target| {
        html! {
            a href=(entry_link("e", target, &[])) { (key_name(&target.key)) }
            @if let Some(source) = inherited.get(&target.key) { small { "Inherited from " (source) } }
        }
    };
    let rows = errors.iter().map(|(target, violation)| {
        [name(target), html! { code { (text(&violation.path)) } }, text(&violation.message)]
    });
    let skipped =
        skipped_sources(call, &Namespace::parse(namespace)?, Environment::parse(environment)?);
    Ok(html! {
        (skipped)
        @if !credentials.is_empty() {
            div.notice.warn {
                "These entries in " (environment) " appear to contain plaintext credentials. Rotate the credentials, and save the new ones as secrets."
                ul { @for target in &credentials { li { (name(target)) } } }
            }
        }
        @if errors.is_empty() {
            p.notice.good role="status" { "Validated " (count(checked, "value")) " in " (environment) " with no errors. Secrets were skipped." }
        } @else {
            (table(&format!("Schema violations in {environment}"), ["Key", "Path", "Error"], rows))
        }
    })
}

fn exposes_credential(entry: &Entry) -> bool {
    let key = entry.address.key.as_str();
    value::json(entry)
        .is_some_and(|json| has_credential(key, json) || mentions_credential(key, json))
}

/// Warns if the caller's permissions exclude inherited values from the report.
fn skipped_sources(call: &ConsoleCall, namespace: &Namespace, environment: Environment) -> Markup {
    html! {
        @for source in environment.lookup_order() {
            @if !call.can(Action::Read, namespace, source) {
                p.notice.warn { "Skipped any values that " (environment) " inherits from " (source) ", which you are not allowed to read." }
            }
        }
    }
}

async fn violations(call: &ConsoleCall, sets: Vec<SetRequest>) -> Result<Vec<(Target, Violation)>> {
    if sets.is_empty() {
        return Ok(Vec::new());
    }
    let targets: Vec<_> = sets.iter().map(|set| set.target.clone()).collect();
    let success = sets.into_iter().map(TxnOpRequest::Set).collect();
    let request = TxnRequest { success, dry_run: true, ..TxnRequest::default() };
    match call.service.txn(&call.context(), request).await {
        Err(ServiceError::SchemaViolation { violations, .. }) => Ok(violations
            .into_iter()
            .filter_map(|violation| locate_violation(&targets, violation))
            .collect()),
        result => result.map(|_| Vec::new()),
    }
}

/// Resolves a violation path such as `/success/7/value/model` to an entry and a path within its
/// value.
fn locate_violation(targets: &[Target], violation: Violation) -> Option<(Target, Violation)> {
    let (index, path) = violation.path.splitn(3, '/').nth(2)?.split_once("/value")?;
    let target = targets.get(index.parse::<usize>().ok()?)?.clone();
    Some((target, Violation { path: path.to_owned(), ..violation.clone() }))
}
