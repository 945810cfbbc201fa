//! The `check` command, which validates stored values against the current schemas using a
//! server-side dry run, and warns about plaintext credentials and prompts that can't be rendered.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use llm_config_client::{Client, Environment, v1};
use llm_config_values::credentials::{has_credential, mentions_credential};
use llm_config_values::rollout::{Rollout, is_rollout};
use llm_config_values::template::Syntax;
use serde::Serialize;

use crate::args::{Check, Consistency};
use crate::commands::import::{Step, parts, parts_beside};
use crate::commands::workflow::is_proposal_namespace;
use crate::commands::{export, schema};
use crate::error::{Usage, is_too_large, is_write_denied};
use crate::output::{self, cell, name, one_line, table};
use crate::session::dry_run::{Finding, findings, set};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, hints, layers, permissions};

/// Each check is an export, and a node allows only a few of those at a time.
const TENANTS_IN_FLIGHT: usize = 4;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Problem {
    key: String,
    /// A JSON Pointer into the value.
    path: String,
    message: String,
    /// The layer that contains the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
}

pub(crate) struct Verdict {
    pub(crate) problems: Vec<Problem>,
    pub(crate) checked: usize,
    pub(crate) secrets: usize,
    warnings: Warnings,
}

impl Verdict {
    /// Describes the prompts that can't be rendered, unless a schema has already rejected them.
    pub(crate) fn prompt_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for ((namespace, key), message) in &self.warnings.prompts {
            let is_rejected = self.problems.iter().any(|problem| {
                problem.key == *key && problem.namespace.iter().all(|layer| layer == namespace)
            });
            if !is_rejected {
                warnings.push(format!("{key:?} in {} {}", name(namespace), one_line(message)));
            }
        }
        warnings
    }
}

/// The mistakes that can be found without a schema, by namespace and key.
#[derive(Default)]
struct Warnings {
    credentials: BTreeSet<(String, String)>,
    prompts: BTreeMap<(String, String), String>,
    /// The prompts that only an application's own template engine can render.
    foreign_prompts: BTreeSet<(String, String)>,
}

impl Warnings {
    /// Inspects a value that is not a secret.
    fn inspect(&mut self, namespace: &str, key: &str, json: &[u8]) {
        let Ok(json) = str::from_utf8(json) else { return };
        let address = || (namespace.to_owned(), key.to_owned());
        if has_credential(key, json) || mentions_credential(key, json) {
            self.credentials.insert(address());
        }
        if let Some(message) = prompt_problem(key, json) {
            self.prompts.insert(address(), message);
        }
        if Syntax::of(key, json).is_some_and(|it| it.is_other_language && it.error.is_some()) {
            self.foreign_prompts.insert(address());
        }
    }

    fn merge(&mut self, other: Self) {
        self.credentials.extend(other.credentials);
        self.prompts.extend(other.prompts);
        self.foreign_prompts.extend(other.foreign_prompts);
    }
}

/// Says why a prompt or a candidate can't be rendered. An application renders other template
/// languages itself, so those have no problem.
fn prompt_problem(key: &str, json: &str) -> Option<String> {
    let parse = |key, json| Syntax::of(key, json).filter(|syntax| !syntax.is_other_language);
    let Some((target, rollout)) = Rollout::of(key, json.as_bytes()) else {
        return parse(key, json)?.outage();
    };
    let error = parse(target, rollout.value.get())?.error?;
    Some(format!("has a candidate that is not a valid prompt: {error}"))
}

pub(crate) async fn run(session: &Session, args: Check) -> anyhow::Result<()> {
    let (client, environment) = (&session.client, &session.global.environment());
    let is_layered = args.namespace.contains([',', '*']);
    let pattern = args.namespace.split_once("/*");
    let verdict = match (is_layered, args.change) {
        (_, Some(_)) if pattern.is_some() => bail!(Usage("--change needs a single tenant".into())),
        _ if let Some((parent, shared)) = pattern => {
            tenants(client, parent, shared, environment).await
        }
        (false, None) => served(client, &args.namespace, environment).await,
        (_, change) => resolved(client, &args.namespace, environment, change).await,
    };
    let verdict = verdict.map_err(|error| explain_permission_error(error, &args.namespace))?;
    let prompts = verdict.prompt_warnings();
    let Verdict { problems, checked, secrets, warnings } = verdict;
    let Warnings { credentials, foreign_prompts, .. } = warnings;
    session.output.print(&problems, |problems| match is_layered {
        false => table(["KEY", "PATH", "PROBLEM"], problems, |problem| {
            [name(&problem.key), cell(&problem.path), cell(&problem.message)]
        }),
        true => table(["KEY", "LAYER", "PATH", "PROBLEM"], problems, |problem| {
            let layer = problem.namespace.as_deref().unwrap_or_default();
            [name(&problem.key), name(layer), cell(&problem.path), cell(&problem.message)]
        }),
    })?;
    if checked + secrets == 0 && pattern.is_none() {
        hints::explain_empty(session, &args.namespace).await;
    }
    if secrets > 0 {
        say!("skipped {} (secrets are not checked)", output::entries(secrets));
    }
    for (namespace, key) in &credentials {
        say!("warning: {key:?} in {} appears to contain a plaintext credential", name(namespace));
    }
    if !credentials.is_empty() {
        say!("hint: rotate each credential, and store the new one with `llm-config set --secret`");
    }
    for warning in &prompts {
        say!("warning: {warning}");
    }
    if let Some((_, key)) = foreign_prompts.first() {
        say!(
            "note: the SDKs can't render {} in another template language, such as {key:?}",
            output::count(foreign_prompts.len(), "prompt")
        );
    }
    ensure!(
        problems.is_empty(),
        "some entries are invalid; the list of problems may be incomplete"
    );
    if checked == 0 {
        say!("no entries to check in this environment; use --env to select another");
    } else {
        let result = match prompts.len() {
            0 => "no problems found".to_owned(),
            count => format!("{} can't be rendered", output::count(count, "prompt")),
        };
        say!("checked {}, {result} in {environment}", output::entries(checked));
        if !is_layered && schema::has_none(client, &args.namespace).await {
            say!("note: found no schema to check against; add one with `llm-config schema put`");
        }
    }
    Ok(())
}

/// Adds context to a permission error, since `check` needs more than read access.
pub(crate) fn explain_permission_error(error: anyhow::Error, layers: &str) -> anyhow::Error {
    let last = layers.rsplit(',').next().unwrap_or(layers);
    match is_write_denied(&error) {
        true => error.context(format!(
            "checking uses a dry run, which requires the `write` or `propose` permission in {last}"
        )),
        false => error,
    }
}

/// Checks every namespace below `parent`. `shared` is empty, or a comma and the layers below them.
async fn tenants(
    client: &Client,
    parent: &str,
    shared: &str,
    environment: &str,
) -> anyhow::Result<Verdict> {
    ensure!(
        shared.is_empty() || shared.starts_with(','),
        Usage("expected a pattern such as tenants/* or tenants/*,shop".into())
    );
    let namespaces = pagination::all(async |cursor| {
        let (prefix, read) = (format!("{parent}/"), Some(Consistency::Linearizable.options()));
        let page = client
            .list_namespaces(v1::ListNamespacesRequest { prefix, limit: PAGE_LIMIT, cursor, read })
            .await?;
        Ok((page.items, page.next_cursor))
    });
    let mut names = Vec::from_iter(namespaces.await?.into_iter().map(|item| item.namespace));
    names.retain(|name| !is_proposal_namespace(name));
    ensure!(!names.is_empty(), "found no namespaces below {parent:?}; see `llm-config namespaces`");
    let verdicts = futures::stream::iter(names).map(async |name| {
        let mut own = served(client, &name, environment).await.context(name.clone())?;
        own.problems.iter_mut().for_each(|problem| problem.namespace = Some(name.clone()));
        if !shared.is_empty() {
            let layered = resolved(client, &format!("{name}{shared}"), environment, None).await?;
            own.problems.extend(layered.problems);
            own.warnings.merge(layered.warnings);
        }
        anyhow::Ok(own)
    });
    let verdicts: Vec<Verdict> = verdicts.buffer_unordered(TENANTS_IN_FLIGHT).try_collect().await?;
    let checked = verdicts.iter().map(|verdict| verdict.checked).sum();
    let secrets = verdicts.iter().map(|verdict| verdict.secrets).sum();
    let mut problems = BTreeSet::new();
    let mut warnings = Warnings::default();
    for verdict in verdicts {
        problems.extend(verdict.problems);
        warnings.merge(verdict.warnings);
    }
    Ok(Verdict { problems: Vec::from_iter(problems), checked, secrets, warnings })
}

/// Checks the entries that one environment stores or inherits.
async fn served(client: &Client, namespace: &str, environment: &str) -> anyhow::Result<Verdict> {
    let stored = export::snapshot(client, namespace, environment).await?.entries;
    let inherited = inherited(client, namespace, environment).await?;
    let mut warnings = Warnings::default();
    for (key, entry) in stored.iter().filter(|(_, entry)| !entry.secret) {
        warnings.inspect(namespace, key, &entry.value);
    }
    for value in inherited.iter().filter(|value| !value.secret) {
        warnings.inspect(namespace, &value.key, &value.value);
    }
    let step = |key: &str, (target, value): (&str, Bytes)| Step {
        key: key.to_owned(),
        compare: v1::Compare::default(),
        op: set((namespace, target, environment), value, false),
    };
    let stored = stored
        .into_iter()
        .map(|(key, entry)| (!entry.secret).then(|| step(&key, (&key, entry.value))));
    let inherited = inherited.into_iter().map(|value| {
        // A rollout's starting version is meaningless in another environment.
        let written = candidate(&value).unwrap_or((&value.key, value.value.clone()));
        (!value.secret).then(|| step(&value.key, written))
    });
    let steps: Vec<_> = stored.chain(inherited).collect();
    let checked = steps.iter().flatten().count();
    let secrets = steps.len() - checked;
    let mut problems = Vec::new();
    for part in parts(steps.into_iter().flatten().collect()) {
        for Finding { mut key, mut path, message, index } in validate(client, &part).await? {
            if let Some(rollout) = index.and_then(|at| part.get(at)).filter(|step| step.key != key)
            {
                (key, path) = (rollout.key.clone(), format!("/value{path}"));
            }
            problems.push(Problem { key, path, message, namespace: None });
        }
    }
    Ok(Verdict { problems, checked, secrets, warnings })
}

/// Returns the values that an environment inherits, and the inherited rollouts that apply to it.
async fn inherited(
    client: &Client,
    namespace: &str,
    environment: &str,
) -> anyhow::Result<Vec<v1::ResolvedValue>> {
    let order = Environment::fallback_of(environment);
    if order.len() <= 1 {
        return Ok(Vec::new());
    }
    let values = readable_values(client, namespace, &order).await?;
    let distance = |value: &v1::ResolvedValue| order.iter().position(|at| *at == value.source);
    let stable: HashMap<_, _> = values.iter().map(|value| (value.key.as_str(), value)).collect();
    let applies = |value: &&v1::ResolvedValue| {
        candidate(value).is_none_or(|(key, _)| {
            stable
                .get(key)
                .is_some_and(|stable| !stable.secret && distance(value) <= distance(stable))
        })
    };
    Ok(values.iter().filter(|value| distance(value) > Some(0)).filter(applies).cloned().collect())
}

/// Resolves the environments in `order` as far as the caller can read them, and warns about the rest.
async fn readable_values(
    client: &Client,
    namespace: &str,
    order: &[&str],
) -> anyhow::Result<Vec<v1::ResolvedValue>> {
    let readable = permissions::readable_sources(client, namespace, order[0]).await?;
    if let Some(denied) = order.get(readable.len()) {
        say!(
            "warning: skipped the values that {namespace} inherits from {}; checking them requires the `read` permission in {denied}",
            order[readable.len()..].join(" and ")
        );
        // The server only resolves for callers who can read every environment in the order.
        let mut values = BTreeMap::new();
        for source in readable {
            for (key, entry) in export::snapshot(client, namespace, source).await?.entries {
                values.entry(key).or_insert_with(|| export::stored_value(entry));
            }
        }
        return Ok(values.into_values().collect());
    }
    let request = v1::ResolveRequest {
        namespace: namespace.to_owned(),
        environment: order[0].to_owned(),
        ..Default::default()
    };
    match layers::resolve(client, request, None).await {
        Err(error) if is_too_large(&error) => {
            say!("warning: inherited values were not checked: {error}");
            Ok(Vec::new())
        }
        resolved => Ok(resolved?.values),
    }
}

/// Checks the resolved values as if they were written to the last layer.
pub(crate) async fn resolved(
    client: &Client,
    layers: &str,
    environment: &str,
    change: Option<String>,
) -> anyhow::Result<Verdict> {
    let last = layers.rsplit(',').next().unwrap_or(layers);
    let request = |namespace: &str| v1::ResolveRequest {
        namespace: namespace.to_owned(),
        environment: environment.to_owned(),
        read: Some(Consistency::Linearizable.options()),
        reveal: false,
    };
    let mut values = layers::resolve(client, request(layers), change).await?.values;
    values
        .iter_mut()
        .filter(|value| value.namespace.is_empty())
        .for_each(|value| value.namespace = last.to_owned());
    let shared = client.resolve(request(last)).await?.values;
    let find = |key: &str| {
        values.binary_search_by(|value| value.key.as_str().cmp(key)).ok().map(|at| &values[at])
    };
    // Hide the entries that the proposal deletes from the dry run.
    let deletes = shared
        .iter()
        .filter(|value| find(&value.key).is_none() && !is_rollout(&value.key, &value.value));
    let deletes = deletes.map(|value| {
        let (namespace, key, environment) =
            (last.to_owned(), value.key.clone(), value.source.clone());
        let delete = v1::txn_op::Delete { namespace, key, environment, ..Default::default() };
        let op = v1::TxnOp { op: Some(v1::txn_op::Op::Delete(delete)) };
        Step { key: value.key.clone(), compare: v1::Compare::default(), op }
    });
    let step = |value: &v1::ResolvedValue| {
        // A rollout's starting version is meaningless in another layer, so check only its candidate
        // value.
        let (key, json) = candidate(value).unwrap_or((&value.key, value.value.clone()));
        let op = set((last, key, environment), json, false);
        Step { key: value.key.clone(), compare: v1::Compare::default(), op }
    };
    // Any value can reference an entry in a higher-priority layer, so include those entries in
    // every transaction. A masked secret is enough to satisfy a reference.
    let (referenced, others): (Vec<_>, Vec<_>) = values
        .iter()
        .filter(|value| value.namespace != last || !value.secret)
        .partition(|value| value.namespace != last && candidate(value).is_none());
    let referenced: Vec<Step> = referenced.into_iter().map(step).chain(deletes).collect();
    let mut parts = parts_beside(others.into_iter().map(step).collect(), &referenced)
        .with_context(|| format!("the layers before {last} exceed 10,000 entries or 4 MiB"))?;
    if parts.is_empty() && !referenced.is_empty() {
        parts.push(Vec::new());
    }
    let overrides = shared.iter().filter(|value| value.secret).filter_map(|value| find(&value.key));
    let plaintext_overrides = overrides.filter(|value| !value.secret).map(|value| Problem {
        key: value.key.clone(),
        path: String::new(),
        message: format!("is a secret in {last}, but is overridden in plaintext here; rotate the secret and set it with --secret"),
        namespace: Some(value.namespace.clone()),
    });
    let mut problems: BTreeSet<_> = plaintext_overrides.collect();
    for mut part in parts {
        part.extend(referenced.iter().cloned());
        for Finding { key, mut path, message, index } in validate(client, &part).await? {
            let key = index.and_then(|index| part.get(index)).map_or(key, |step| step.key.clone());
            let value = find(&key);
            if value.is_some_and(|value| value.secret) {
                continue;
            }
            if value.and_then(candidate).is_some() {
                path.insert_str(0, "/value");
            }
            let namespace = value.map(|value| value.namespace.clone());
            problems.insert(Problem { key, path, message, namespace });
        }
    }
    let secrets = values.iter().filter(|value| value.secret).count();
    let checked = values.len() - secrets;
    let mut warnings = Warnings::default();
    for value in values.iter().filter(|value| !value.secret) {
        warnings.inspect(&value.namespace, &value.key, &value.value);
    }
    Ok(Verdict { problems: Vec::from_iter(problems), checked, secrets, warnings })
}

/// Returns a rollout's target key and candidate value.
fn candidate(value: &v1::ResolvedValue) -> Option<(&str, Bytes)> {
    let (key, rollout) = Rollout::of(&value.key, &value.value)?;
    Some((key, value.value.slice_ref(rollout.value.get().as_bytes())))
}

async fn validate(client: &Client, steps: &[Step]) -> anyhow::Result<Vec<Finding>> {
    let success = steps.iter().map(|step| step.op.clone()).collect();
    findings(client, v1::TxnRequest { success, ..Default::default() }).await
}
