//! Explains missing keys and incomplete results: inherited keys, or a misspelled namespace.
//!
//! Hints come from normal reads with the caller's credentials, so they reveal nothing that the
//! caller cannot already read. A hint is omitted if its reads fail.

use std::collections::HashMap;
use std::time::Duration;

use llm_config_client::{Client, Environment, Error, v1};
use llm_config_values::closest_name;
use llm_config_values::rollout::is_rollout;
use tokio::time::timeout;

use crate::args::Consistency;
use crate::output;
use crate::session::{Session, permissions};

const TIMEOUT: Duration = Duration::from_secs(3);
/// Limits the reads that add a note to a command that has already succeeded.
pub(crate) const NOTE_TIMEOUT: Duration = Duration::from_secs(2);
/// Shorter than [`NOTE_TIMEOUT`], because the note is still useful without its count.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// A note has no count if an environment has more matching entries than this.
const ENTRIES_COUNTED: u32 = 500;
const NAMESPACES_COMPARED: u32 = 1000;

/// The request that failed, which determines the hint.
#[derive(Clone, Copy)]
pub(crate) enum Lookup {
    Value,
    History,
    Write,
}

/// Appends a hint to a `NOT_FOUND` error.
pub(crate) async fn explain_missing<T>(
    session: &Session,
    result: Result<T, impl Into<anyhow::Error>>,
    (namespace, key): (&str, &str),
    lookup: Lookup,
) -> anyhow::Result<T> {
    let hint = async {
        let Some(source) = source_environment(session, namespace, key).await else {
            return unknown_namespace(&session.client, namespace).await.ok()?;
        };
        let advice = match lookup {
            Lookup::Value => "add `--resolve` to read it".to_owned(),
            Lookup::History => format!("use `--env {source}` to see its history"),
            Lookup::Write => format!("use `set` to override it, or `--env {source}` to change it"),
        };
        Some(format!("this key is inherited from {source}; {advice}"))
    };
    let mut result: anyhow::Result<T> = result.map_err(Into::into);
    if let Err(error) = &mut result
        && let Some(Error::Rejected(rejection)) = error.downcast_mut()
        && rejection.code == "NOT_FOUND"
        && let Ok(Some(hint)) = timeout(TIMEOUT, Box::pin(hint)).await
    {
        rejection.message.push_str(&format!("\nhint: {hint}"));
    }
    result
}

/// Prints the hints for a namespace that returned no entries.
pub(crate) async fn explain_empty(session: &Session, namespace: &str) {
    let Ok(Ok(hint)) = timeout(TIMEOUT, unknown_namespace(&session.client, namespace)).await else {
        return;
    };
    let hint = hint.unwrap_or_else(|| {
        let environment = session.global.environment();
        format!(
            "{namespace:?} has no entries in {environment}; use --env to select another environment"
        )
    });
    say!("hint: {hint}");
    mention_children(session, namespace).await;
}

/// Reports how many inherited entries a command omitted, if any. `how_to_include` is an instruction
/// such as "add `--resolve`".
pub(crate) fn mention_omitted(count: usize, environment: &str, how_to_include: &str) {
    mention_omitted_items(count, &output::entries(count), environment, how_to_include);
}

/// Like [`mention_omitted`], for a list of rollouts or proposals.
pub(crate) fn mention_omitted_workflows(count: usize, noun: &str, environment: &str) {
    let items = output::count(count, noun);
    mention_omitted_items(count, &items, environment, "add `--include-inherited`");
}

fn mention_omitted_items(count: usize, items: &str, environment: &str, how_to_include: &str) {
    if count > 0 {
        let pronoun = if count == 1 { "it" } else { "them" };
        say!(
            "note: omitted {items} that {environment} inherits; {how_to_include} to include {pronoun}"
        );
    }
}

/// Counts and reports the inherited entries of a namespace, for a command that reads only the
/// environment's own entries. `is_selected` applies the command's other filters.
pub(crate) async fn mention_inherited(
    session: &Session,
    namespace: &str,
    prefix: &str,
    how_to_include: &str,
    is_selected: impl Fn(&v1::Entry) -> bool,
) {
    let environment = session.global.environment_name();
    if environment == Environment::Base.as_str() {
        return;
    }
    let values = Box::pin(inherited_values(&session.client, namespace, &environment, prefix));
    if let Ok(Ok(Some(values))) = timeout(COUNT_TIMEOUT, values).await {
        let count = values.into_iter().filter(is_selected).count();
        mention_omitted(count, &environment, how_to_include);
    } else {
        say!(
            "note: omitted any entries that {environment} inherits; {how_to_include} to include them"
        );
    }
}

/// Reports the entries with a key prefix that are still served after the environment's own entries
/// were deleted.
pub(crate) async fn mention_still_inherited(session: &Session, namespace: &str, prefix: &str) {
    let environment = session.global.environment_name();
    if environment == Environment::Base.as_str() {
        return;
    }
    let values = Box::pin(inherited_values(&session.client, namespace, &environment, prefix));
    let Ok(Ok(values)) = timeout(NOTE_TIMEOUT, values).await else { return };
    let Some(values) = values else {
        say!(
            "note: {environment} still serves any entries that it inherits; see `llm-config resolve`"
        );
        return;
    };
    let count = values.len();
    if count > 0 {
        say!(
            "note: {environment} still inherits {}; see `llm-config resolve`",
            output::entries(count)
        );
    }
}

/// Returns the readable inherited entries with a key prefix, without rollouts. Returns `None` if an
/// environment has more than one page of entries.
async fn inherited_values(
    client: &Client,
    namespace: &str,
    environment: &str,
    prefix: &str,
) -> Result<Option<Vec<v1::Entry>>, Error> {
    let sources = permissions::readable_sources(client, namespace, environment).await?;
    let mut served: HashMap<String, v1::Entry> = HashMap::new();
    // Nearer environments come last, so that their entries replace the ones that they override.
    for source in sources.into_iter().rev() {
        if source == environment && served.is_empty() {
            break;
        }
        let request = v1::ListRequest {
            namespace: namespace.to_owned(),
            environment: source.to_owned(),
            prefix: prefix.to_owned(),
            limit: ENTRIES_COUNTED,
            cursor: String::new(),
            // A note must not wait for a quorum.
            read: Some(Consistency::Cached.options()),
        };
        let page = client.list(request).await?;
        if !page.next_cursor.is_empty() {
            return Ok(None);
        }
        served.extend(page.items.into_iter().map(|entry| (entry.key.clone(), entry)));
    }
    let is_inherited = |entry: &v1::Entry| {
        entry.environment != environment && !is_rollout(&entry.key, &entry.value)
    };
    Ok(Some(served.into_values().filter(is_inherited).collect()))
}

/// Prints the hints for a command that selected no key in a namespace.
pub(crate) async fn explain_no_match(session: &Session, namespace: &str) {
    if let Ok(Ok(Some(hint))) =
        timeout(TIMEOUT, unknown_namespace(&session.client, namespace)).await
    {
        say!("hint: {hint}");
    }
    mention_children(session, namespace).await;
}

/// Reminds a user who may have forgotten `--env`.
pub(crate) fn mention_base(session: &Session, command: &str) {
    if session.global.environment_name() == Environment::Base.as_str() {
        say!("this {command} covers only base; use --env to select another environment");
    }
}

/// Names a child namespace, for commands that don't cover those.
pub(crate) async fn mention_children(session: &Session, namespace: &str) {
    let children = namespaces(&session.client, &format!("{namespace}/"), 2).await;
    if let Some(child) = children.iter().find(|item| !item.namespace.ends_with("/.changes")) {
        say!("child namespaces, such as {}, are not included", child.namespace);
    }
}

/// Mentions the entries that a namespace still has after one of its environments was emptied.
pub(crate) async fn mention_remaining(session: &Session, namespace: &str) {
    let found = namespaces(&session.client, namespace, 1).await;
    if found.iter().any(|item| item.namespace == namespace && item.entries > 0) {
        say!("{namespace} still has entries in other environments; use --env to delete those");
    }
}

async fn namespaces(client: &Client, prefix: &str, limit: u32) -> Vec<v1::NamespaceSummary> {
    let request =
        v1::ListNamespacesRequest { prefix: prefix.to_owned(), limit, ..Default::default() };
    let page = timeout(NOTE_TIMEOUT, client.list_namespaces(request)).await;
    page.ok().and_then(Result::ok).map(|page| page.items).unwrap_or_default()
}

/// Returns a hint for the first layer that has no readable entries in any environment.
async fn unknown_namespace(client: &Client, layers: &str) -> Result<Option<String>, Error> {
    let list = async |prefix: &str, limit| {
        let request =
            v1::ListNamespacesRequest { prefix: prefix.to_owned(), limit, ..Default::default() };
        client.list_namespaces(request).await.map(|page| page.items)
    };
    for namespace in layers.split(',') {
        if list(namespace, 1).await?.iter().any(|item| item.namespace == namespace) {
            continue;
        }
        let problem = format!("found no entries in namespace {namespace:?}");
        // Try similar prefixes first, because a large cluster has more than one page of names.
        for prefix in [namespace.get(..namespace.len() / 2).unwrap_or_default(), ""] {
            let items = list(prefix, NAMESPACES_COMPARED).await?;
            let names = items.iter().map(|item| item.namespace.as_str());
            let names: Vec<&str> = names.filter(|name| !name.ends_with("/.changes")).collect();
            if let Some(name) = closest_name(namespace, &names) {
                return Ok(Some(format!("{problem}; did you mean {name:?}?")));
            }
        }
        return Ok(Some(format!("{problem}; see `llm-config namespaces`")));
    }
    Ok(None)
}

/// Returns the environment that a key is inherited from.
async fn source_environment(session: &Session, namespace: &str, key: &str) -> Option<String> {
    let environment = session.global.environment_name();
    if environment == Environment::Base.as_str()
        || !permissions::can_read(&session.client, namespace, environment.as_str()).await.ok()?
    {
        return None;
    }
    let request = v1::GetRequest {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        environment: environment.to_string(),
        resolve: true,
        ..Default::default()
    };
    let entry = session.client.get(request).await.ok()?;
    (entry.environment != environment.as_str()).then_some(entry.environment)
}
