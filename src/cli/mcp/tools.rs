//! Tool implementations. No tool requests secret plaintext, and the only writes are proposals.

use std::collections::HashSet;

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use llm_config_api_types::{
    Change, Entry, Json, JsonObject, NamespaceItem, Schema, WhoAmIView, replace_value,
};
use llm_config_client::v1::txn_op::{Delete, Op, Set};
use llm_config_client::{proposal, v1};
use llm_config_values::json::{MASK, RawValue};
use llm_config_values::rollout::{Rollout, is_rollout, key_for, target_key};
use serde::Serialize;
use serde_json::{Map, Value};

use super::catalog::{Arguments, Name, Operation, Tool, Verb};
use super::scope::Scope;
use super::{parts, prompts, rollouts};
use crate::args::names::quoted;
use crate::args::{Consistency, Format, Inherited, full_name};
use crate::commands::{changes, check, clients, plans, schema};
use crate::output::notices::{is_expected, is_risk};
use crate::output::plan::Preview;
use crate::output::view::{EntryView, views};
use crate::output::{self, Paint, diff};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::stored::READS_IN_FLIGHT;
use crate::session::{dry_run, layers, plaintext_history};

/// Longer values are omitted from lists so that they don't crowd out other entries.
const LISTED_BYTES_MAX: usize = 2 << 10;
const VERSIONS_DEFAULT: usize = 20;
/// The server's limit on operations per proposal. Proposals have no server-side dry run, so `check`
/// enforces it here.
const OPERATIONS_MAX: usize = 1_000;
/// The server's 960 KiB proposal limit, minus room for the reason and the author.
const PROPOSAL_BYTES_MAX: usize = 950 << 10;
/// Warnings are capped because the `propose` response can't be paginated.
const WARNINGS_MAX: usize = 20;
const PLAIN: Paint = Paint(false);

pub(super) async fn call(
    default: &Scope<'_>,
    tool: &Tool,
    arguments: Map<String, Value>,
) -> anyhow::Result<String> {
    let mut args = tool.read(arguments)?;
    let environment = full_name(args.env.as_ref().unwrap_or(&default.environment));
    let scope = &Scope {
        client: default.client,
        namespace: args.namespace.take().unwrap_or_else(|| default.namespace.clone()),
        environment,
    };
    // Entries in `.changes` contain proposed values, which may since have become secrets.
    ensure!(
        !scope.namespace.split(',').any(|layer| layer.ends_with("/.changes")),
        "namespace: .changes is reserved for the approval policy and proposals; use `changes` to view proposals, or ask the user to change the policy"
    );
    let cursor = args.cursor.take();
    let text = match tool.name {
        Name::Whoami => line(WhoAmIView::from(scope.client.who_am_i(v1::WhoAmIRequest {}).await?)),
        Name::Namespaces => namespaces(scope, args).await,
        Name::Resolve => resolve(scope, args).await,
        Name::Get => get(scope, args).await,
        Name::History => history(scope, args).await,
        Name::Difference => difference(scope, args).await,
        Name::Schemas => schemas(scope, args).await,
        Name::Render => render(scope, args).await,
        Name::Check if args.operations.is_empty() => check_resolved(scope, args).await,
        Name::Check => check_operations(scope, args).await,
        Name::Propose => propose(scope, args).await,
        Name::Changes => proposed(scope, args).await,
        Name::Rollouts => {
            let state = if args.ended { "ended" } else { "running or paused" };
            let inherited = Inherited::for_output(Format::Json, args.include_inherited);
            let rows = rollouts::rows(scope, inherited, args.ended).await?;
            lines(rows, format!("No {state} rollouts in {}.", scope.label()))
        }
        Name::ProposeRollout => propose_rollout(scope, args).await,
    };
    parts::part(&text?, cursor.as_deref(), &tool.narrowing_hint())
}

impl Scope<'_> {
    /// Returns the resolved entry, or a specific version in this environment.
    pub(super) async fn get(
        &self,
        key: &str,
        version: Option<u64>,
    ) -> Result<v1::Entry, llm_config_client::Error> {
        let request = v1::GetRequest {
            namespace: self.namespace.clone(),
            key: key.to_owned(),
            environment: self.environment.clone(),
            resolve: version.is_none(),
            version,
            ..Default::default()
        };
        self.client.get(request).await
    }

    pub(super) async fn resolve(
        &self,
        prefix: &str,
        change: Option<String>,
    ) -> anyhow::Result<Vec<v1::ResolvedValue>> {
        let (namespace, environment) = (self.namespace.clone(), self.environment.clone());
        let request = v1::ResolveRequest { namespace, environment, ..Default::default() };
        let mut values = layers::resolve(self.client, request, change).await?.values;
        values.retain(|value| value.key.starts_with(prefix));
        Ok(values)
    }

    /// See [`plaintext_history::mask_threshold`].
    async fn exposed(&self, key: &str, oldest: u64) -> anyhow::Result<u64> {
        let address = (self.namespace.clone(), key.to_owned(), self.environment.clone());
        plaintext_history::mask_threshold(self.client, address, oldest).await
    }

    fn label(&self) -> String {
        format!("{} ({})", self.namespace, self.environment)
    }
}

fn line(document: impl Serialize) -> anyhow::Result<String> {
    Ok(serde_json::to_string(&document)? + "\n")
}

/// Formats items as JSON lines. If there are none, returns `empty_message` so that the model can
/// see what was searched.
fn lines<T: Serialize>(
    items: impl IntoIterator<Item = T>,
    empty_message: String,
) -> anyhow::Result<String> {
    let text = items.into_iter().map(line).collect::<anyhow::Result<String>>()?;
    Ok(if text.is_empty() { empty_message } else { text })
}

/// A value in a list. Omitted values use a separate field so that the note can't be mistaken for a
/// value.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Listed {
    Value(Json),
    LeftOut(String),
    Deleted(bool),
}

impl From<Bytes> for Listed {
    fn from(value: Bytes) -> Self {
        match value.len() {
            0 => Self::Deleted(true),
            1..=LISTED_BYTES_MAX => Self::Value(value.into()),
            bytes => Self::LeftOut(format!("value is {bytes} bytes; use `get` to read it")),
        }
    }
}

async fn namespaces(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    let items = pagination::all(async |cursor| {
        let prefix = args.prefix.clone();
        let request = v1::ListNamespacesRequest { prefix, limit: PAGE_LIMIT, cursor, read: None };
        let page = scope.client.list_namespaces(request).await?;
        Ok((views::<_, NamespaceItem>(page.items), page.next_cursor))
    });
    lines(items.await?, format!("No readable namespaces start with {:?}.", args.prefix))
}

async fn resolve(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    #[derive(Serialize)]
    struct Row {
        key: String,
        #[serde(flatten)]
        value: Listed,
        #[serde(skip_serializing_if = "String::is_empty")]
        namespace: String,
        env: String,
        version: u64,
    }
    let values = scope.resolve(&args.prefix, args.change).await?;
    let rows = values.into_iter().map(|item| Row {
        key: item.key,
        value: item.value.into(),
        namespace: item.namespace,
        env: item.source,
        version: item.version,
    });
    lines(rows, format!("No keys in {} start with {:?}.", scope.label(), args.prefix))
}

async fn get(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    let mut entry = scope.get(&args.key, args.version).await?;
    if let Some(version) = args.version {
        entry = plaintext_history::masked(entry, scope.exposed(&args.key, version).await?);
    }
    line(Entry::from(entry))
}

async fn history(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    #[derive(Serialize)]
    struct Row {
        version: u64,
        #[serde(flatten)]
        value: Listed,
        updated_at: String,
        updated_by: String,
        comment: String,
    }
    let limit = args.limit.filter(|limit| *limit > 0).unwrap_or(VERSIONS_DEFAULT);
    let (mut rows, mut cursor, mut has_more) = (Vec::new(), String::new(), true);
    while has_more && rows.len() < limit {
        let request = v1::HistoryRequest {
            namespace: scope.namespace.clone(),
            key: args.key.clone(),
            environment: scope.environment.clone(),
            limit: u32::try_from(limit - rows.len()).unwrap_or(PAGE_LIMIT).min(PAGE_LIMIT),
            cursor: cursor.clone(),
            read: None,
        };
        let page = scope.client.history(request).await.map_err(with_inheritance_hint)?;
        rows.extend(page.items);
        has_more = pagination::advance(&mut cursor, page.next_cursor)?;
    }
    let below = scope.exposed(&args.key, rows.last().map_or(0, |entry| entry.version)).await?;
    let rows =
        rows.into_iter().map(|entry| plaintext_history::masked(entry, below)).map(|entry| Row {
            version: entry.version,
            value: entry.value.into(),
            updated_at: llm_config_api_types::time(entry.updated_at),
            updated_by: entry.updated_by,
            comment: entry.comment,
        });
    let older = if has_more { "[Increase `limit` to see older versions.]" } else { "" };
    Ok(lines(rows, format!("{} has no versions in {}.", args.key, scope.label()))? + older)
}

/// Adds a hint to not-found errors, since `resolve` also lists keys inherited from other
/// environments.
fn with_inheritance_hint(error: llm_config_client::Error) -> anyhow::Error {
    match error.is_not_found() {
        true => {
            anyhow!("{error}\nIf the entry is inherited, retry with the `env` returned by `get`.")
        }
        false => error.into(),
    }
}

async fn difference(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    if args.from.or(args.to).is_none() && !args.env_from.is_empty() && !args.env_to.is_empty() {
        return between_environments(scope, args).await;
    }
    let request = v1::DiffRequest {
        namespace: scope.namespace.clone(),
        key: args.key.clone(),
        environment: scope.environment.clone(),
        from: args.from,
        to: args.to,
        environment_from: args.env_from,
        environment_to: args.env_to,
        read: None,
    };
    let v1::DiffResponse { from, to, .. } =
        scope.client.diff(request).await.map_err(with_inheritance_hint)?;
    let oldest = from.iter().chain(&to).map(|entry| entry.version).min().unwrap_or(0);
    let below = scope.exposed(&args.key, oldest).await?;
    let view = |side: Option<_>| {
        side.map(|item| EntryView::new(plaintext_history::masked(item, below))).transpose()
    };
    Ok(diff::entries(view(from)?.as_ref(), view(to)?.as_ref(), PLAIN))
}

/// Compares resolved values on the client, because the server's diff doesn't accept layers.
async fn between_environments(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    let side = async |field: &'static str, name: &str| {
        let environment = full_name(name);
        let entry = match (Scope { environment, ..scope.clone() }).get(&args.key, None).await {
            Err(error) if error.is_not_found() => return Ok((None, format!("not set in {name}"))),
            entry => entry.context(field)?,
        };
        let source =
            format!("{name} uses the value from {} ({})", entry.namespace, entry.environment);
        anyhow::Ok((Some(EntryView::new(entry)?), source))
    };
    let (from, first) = side("env_from", &args.env_from).await?;
    let (to, second) = side("env_to", &args.env_to).await?;
    ensure!(
        from.is_some() || to.is_some(),
        "{} not found in either environment; use `resolve` to list keys",
        args.key
    );
    Ok(format!("{first}; {second}.\n{}", diff::entries(from.as_ref(), to.as_ref(), PLAIN)))
}

async fn schemas(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    let mut namespaces = schema::patterns(scope.client, &scope.namespace).await;
    namespaces.push(scope.namespace.clone());
    let mut items = Vec::new();
    // The nearest schema takes precedence, so list it first.
    while let Some(namespace) = namespaces.pop() {
        let found = pagination::all(async |cursor| {
            let (namespace, prefix) = (namespace.clone(), args.prefix.clone());
            let request =
                v1::ListSchemasRequest { namespace, prefix, limit: PAGE_LIMIT, cursor, read: None };
            let page = scope.client.list_schemas(request).await?;
            Ok((views::<_, Schema>(page.items), page.next_cursor))
        });
        items.extend(found.await?);
    }
    let empty_message =
        format!("No schema keys in {} start with {:?}.", scope.namespace, args.prefix);
    lines(items, empty_message)
}

async fn render(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    let Arguments { key, change, variables, .. } = args;
    let values = scope.resolve("", change).await?;
    let find = |key: &str| values.iter().find(|item| item.key == key).map(|item| &item.value[..]);
    let value = find(&key).with_context(|| {
        format!(
            "{key} not found in {}; use `resolve` with the prefix prompt/ to list prompts",
            scope.label()
        )
    })?;
    if let Some((target, rollout)) = Rollout::of(&key, value) {
        return line(prompts::render(target, rollout.value.get().as_bytes(), variables.0)?);
    }
    let mut text = line(prompts::render(&key, value, variables.0)?)?;
    let rollout_key = key_for(&key);
    if find(&rollout_key).is_some_and(|json| is_rollout(&rollout_key, json)) {
        text += &format!(
            "[This is the stable value of {key}. Use the key {rollout_key} to render the rollout's new value.]"
        );
    }
    Ok(text)
}

async fn check_resolved(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    let verdict = check::resolved(scope.client, &scope.namespace, &scope.environment, args.change);
    let verdict =
        verdict.await.map_err(|error| check::explain_permission_error(error, &scope.namespace))?;
    let checked = output::entries(verdict.checked);
    let mut text =
        format!("Checked {checked} in {}; secrets skipped: {}.\n", scope.label(), verdict.secrets);
    let warnings = verdict.prompt_warnings();
    for warning in &warnings {
        text += &format!("Warning: {warning}.\n");
    }
    let verdict_line = if warnings.is_empty() { "No problems found." } else { "" };
    Ok(text + &lines(verdict.problems, verdict_line.to_owned())?)
}

async fn check_operations(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    ensure!(args.change.is_none(), "specify `operations` or `change`, not both");
    let mut request = transaction(scope, args.operations).await?;
    // Drop the conditions: the dry run also detects a stale rollout `from`, with a clearer error.
    request.compare.clear();
    let plan = plans::of_operations(scope.client, &request.success).await?;
    let findings = dry_run::findings(scope.client, request).await?;
    if !findings.is_empty() {
        bail!("schema validation failed:\n{}", lines(findings, String::new())?);
    }
    let diff = Preview::review(&plan).text(PLAIN);
    Ok(format!(
        "Schema validation passed. Nothing was stored.\n{}{diff}",
        empty_namespace_warning(scope).await
    ))
}

/// Returns a warning if the namespace is empty, since a misspelled namespace doesn't cause an
/// error.
async fn empty_namespace_warning(scope: &Scope<'_>) -> String {
    let namespace = &scope.namespace;
    let request =
        v1::ListNamespacesRequest { prefix: namespace.clone(), limit: 1, ..Default::default() };
    match scope.client.list_namespaces(request).await {
        Ok(page) if page.items.iter().all(|item| item.namespace != *namespace) => {
            format!(
                "Warning: {namespace} has no entries yet. Use `namespaces` to check the spelling.\n"
            )
        }
        _ => String::new(),
    }
}

async fn propose(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    ensure!(!args.operations.is_empty(), "operations: at least one operation is required");
    let request = transaction(scope, args.operations).await?;
    let warning = empty_namespace_warning(scope).await;
    let change = Change::from(scope.client.propose(proposal(request, args.why)?).await?);
    Ok(next_steps(&change, &(warning + &plan_warnings(scope, &change).await)))
}

async fn propose_rollout(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    let change = rollouts::propose(scope, args).await?;
    Ok(next_steps(&change, &plan_warnings(scope, &change).await))
}

/// Lists the warnings of a new proposal, with the risks first so that the limit doesn't cut them off.
async fn plan_warnings(scope: &Scope<'_>, change: &Change) -> String {
    // A failed read must not mask a successfully stored proposal.
    let plan = changes::plan(scope.client, change).await.unwrap_or_default();
    let mut notices = plans::notices(&plan, "warning");
    notices.retain(|notice| !is_expected(notice));
    notices.sort_by_key(|notice| !is_risk(notice));
    let mut warnings = String::new();
    for v1::Notice { key, message, .. } in notices.into_iter().take(WARNINGS_MAX) {
        let subject = if key.is_empty() { String::new() } else { output::name(key) + ": " };
        warnings += &format!("Warning: {subject}{message}.\n");
    }
    warnings
}

/// Tells the model how a new proposal can be reviewed and tracked.
fn next_steps(change: &Change, warnings: &str) -> String {
    let cli_args =
        format!("{} {} --env {}", quoted(&change.namespace), change.id, change.environment);
    format!(
        "{}. Nothing has changed yet.\nA user can review it in the console or with `llm-config change show {cli_args}`.\n\
         {warnings}Call `changes` with this ID to see all warnings and the proposal's status.",
        crate::output::proposal::state(change)
    )
}

/// Builds a transaction that fits in a proposal.
async fn transaction(
    scope: &Scope<'_>,
    operations: Vec<JsonObject<Operation>>,
) -> anyhow::Result<v1::TxnRequest> {
    ensure!(
        !scope.namespace.contains(','),
        "namespace: specify a single layer of {}",
        scope.namespace
    );
    // Each rollout also adds a version condition on its target entry.
    let writes_rollout = |item: &Operation| {
        item.json.as_ref().is_some_and(|json| is_rollout(&item.key, json.trim_start().as_bytes()))
    };
    let rollouts = operations.iter().filter(|JsonObject(item)| writes_rollout(item)).count();
    ensure!(
        operations.len() + rollouts <= OPERATIONS_MAX,
        "operations: a proposal is limited to {OPERATIONS_MAX} operations (rollouts count twice); split it up"
    );
    let mut keys = HashSet::new();
    if let Some(JsonObject(duplicate)) = operations.iter().find(|item| !keys.insert(&item.0.key)) {
        bail!("operations: duplicate key {}; keep only the last operation", duplicate.key);
    }
    let success: Vec<_> = futures::stream::iter(operations.into_iter().enumerate())
        .map(async |(index, JsonObject(item))| match operation(scope, item).await {
            Ok(op) => Ok(v1::TxnOp { op: Some(op) }),
            Err(error) if is_general(&error) => Err(error),
            Err(error) => Err(error.context(format!("operations[{index}]"))),
        })
        .buffered(READS_IN_FLIGHT)
        .try_collect()
        .await?;
    let (namespace, environment) = (scope.namespace.clone(), scope.environment.clone());
    let operations = success.clone();
    let draft =
        Change::from(v1::Change { namespace, environment, operations, ..Default::default() });
    ensure!(
        line(&draft.operations)?.len() <= PROPOSAL_BYTES_MAX,
        "operations: a proposal is limited to {} KiB; split it up, or ask the user to set large values directly",
        PROPOSAL_BYTES_MAX >> 10
    );
    // The proposal becomes outdated if a rollout's target entry is modified.
    let compare = draft.operations.iter().filter_map(changes::rollout).map(|(key, rollout)| {
        let (namespace, environment) = (scope.namespace.clone(), scope.environment.clone());
        v1::Compare { namespace, key: key.to_owned(), environment, version: rollout.from }
    });
    Ok(v1::TxnRequest { compare: compare.collect(), success, ..Default::default() })
}

/// Returns true for errors that aren't specific to one operation, such as connection or
/// authentication failures.
fn is_general(error: &anyhow::Error) -> bool {
    let code = crate::error::rejection(error).map(|rejection| rejection.code.as_str());
    error.is::<llm_config_client::Error>() && code != Some("INVALID_ARGUMENT")
}

async fn operation(scope: &Scope<'_>, operation: Operation) -> anyhow::Result<Op> {
    let Operation { op, key, json, description, tags, expected_version } = operation;
    let (namespace, environment) = (scope.namespace.clone(), scope.environment.clone());
    let request = v1::GetRequest {
        namespace: namespace.clone(),
        key: key.clone(),
        environment: environment.clone(),
        read: Some(Consistency::Linearizable.options()),
        resolve: true,
        ..Default::default()
    };
    let entry = match scope.client.get(request).await {
        Err(error) if error.is_not_found() => v1::Entry::default(),
        entry => entry?,
    };
    let version = if entry.environment == environment { entry.version } else { 0 };
    let expected_version = expected_version.or(Some(version));
    let json = json.unwrap_or_default();
    if op == Verb::Delete {
        ensure!(json.is_empty(), "json: only valid for set");
        ensure!(version > 0, "cannot delete {key}: it is not set directly in {}", scope.label());
        let comment = String::new();
        return Ok(Op::Delete(Delete { namespace, key, environment, expected_version, comment }));
    }
    ensure!(!json.is_empty(), "json: required for set");
    let json = serde_json::from_str::<&RawValue>(&json)
        .context("json: invalid JSON; strings must be wrapped in double quotes")?;
    // The server accepts any value under this prefix. Unless a regular entry already has the key, the
    // agent meant to write a rollout.
    let is_regular = entry.version > 0 && !is_rollout(&key, &entry.value);
    ensure!(
        target_key(&key).is_none() || is_regular || is_rollout(&key, json.get().as_bytes()),
        "json: not a valid rollout, so {key} would have no effect; use `propose_rollout` instead"
    );
    let is_secret = entry.secret || json.get() == MASK;
    ensure!(
        !is_secret,
        "{key} is a secret, and agents' proposals cannot contain secrets; ask the user to set it"
    );
    // The server's error would suggest rereading the entry, which would return the same version.
    ensure!(
        entry.version == version || expected_version == Some(0),
        "expected_version: {key} is inherited from {}; pass 0 to override it in {environment}",
        entry.environment
    );
    // A set also replaces the description and tags. Keep them unless the agent specified new ones.
    let mut set = replace_value(entry, json.get().to_owned());
    set.description = description.unwrap_or(set.description);
    set.tags = tags.unwrap_or(set.tags);
    Ok(Op::Set(Set { namespace, key, environment, expected_version, ..set }))
}

async fn proposed(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<String> {
    #[derive(Serialize)]
    struct Row<'c> {
        namespace: &'c str,
        env: &'c str,
        id: &'c str,
        state: String,
        keys: String,
        proposed_by: &'c str,
        comment: &'c str,
    }
    let (namespace, environment) = (scope.namespace.clone(), scope.environment.clone());
    if let Some(id) = args.id {
        let change = changes::find(scope.client, &namespace, &environment, &id).await?;
        let review = changes::review(scope.client, &change, PLAIN).await?;
        if change.state != "done" {
            return Ok(review);
        }
        let replaced = match changes::written(&change).replaced(scope.client).await? {
            none if none.is_empty() => none,
            keys => format!("A later write has replaced {keys}; see `history`.\n"),
        };
        let state =
            clients::namespace_summary(scope.client, change.namespace, change.environment).await;
        let state = state.unwrap_or_else(|error| format!("{error:#}"));
        return Ok(format!(
            "{review}{replaced}Current client status, including later changes (rejected values are listed by key):\n{state}"
        ));
    }
    let inherited = Inherited::for_output(Format::Json, args.include_inherited);
    let pending = changes::pending(scope.client, &namespace, &environment, inherited).await?;
    let rows = pending.iter().map(|change| Row {
        namespace: &change.namespace,
        env: &change.environment,
        id: &change.id,
        state: crate::output::proposal::state(change),
        keys: output::list(change.operations.iter().map(|op| op.key.clone())),
        proposed_by: &change.proposed_by,
        comment: &change.comment,
    });
    lines(
        rows,
        format!(
            "No pending proposals in {}. Pass `id` to look up a closed proposal.",
            scope.label()
        ),
    )
}
