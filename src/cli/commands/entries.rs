//! The commands that read or write entries: `get`, `delete`, `list`, `history`, `rollback`, `diff` and `resolve`.

use llm_config_api_types::{Json, NamespaceItem, Resolved, replace_value, set_request};
use llm_config_client::v1;
use llm_config_client::v1::txn_op::Op;
use llm_config_values::json::Tree;
use llm_config_values::rollout::is_rollout;
use serde::Serialize;

use crate::args::{self, Format, names};
use crate::commands::clients::{self, Written};
use crate::commands::{changes, import, rollouts, workflow};
use crate::error::Usage;
use crate::output::view::{EntryView, entries_table, history_table, raw, views};
use crate::output::{self, Output, cell, diff, name, table};
use crate::session::hints::{self, Lookup};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, dry_run, layers, stored};

const NAMESPACES_PAGE_LIMIT: u32 = 1000;

pub(crate) async fn get(session: &Session, args: args::Get) -> anyhow::Result<()> {
    let is_layered = args.target.namespace.contains(',');
    names::check_layers(&args.target.namespace, args.resolve)?;
    let request = v1::GetRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        environment: session.global.environment(),
        read: args.read.options(),
        resolve: args.resolve,
        version: args.version,
        reveal: args.reveal,
    };
    let result = session.client.get(request.clone()).await;
    let lookup = if args.version.is_some() { Lookup::History } else { Lookup::Value };
    let entry =
        hints::explain_missing(session, result, (&request.namespace, &request.key), lookup).await?;
    let entry = EntryView::new(entry)?;
    if args.string {
        let value = entry.raw().as_deref().and_then(Tree::of);
        let Some(Tree::String(text)) = value else {
            return Err(Usage("the value is not a string; remove --string".to_owned()).into());
        };
        return output::text(&text);
    }
    session.output.print_text(&entry, |entry| format!("{}\n", entry.value_text()))?;
    if session.output.format == Format::Table {
        let layer = if is_layered { format!("{}:", entry.namespace) } else { String::new() };
        let rollout = entry.rollout_id.map(|id| format!(", rollout {id}")).unwrap_or_default();
        output::say_if_terminal(&format!(
            "version {}{rollout}, revision {}, {layer}{}, updated {} by {}",
            entry.version, entry.revision, entry.env, entry.updated_at, entry.updated_by,
        ));
    }
    Ok(())
}

pub(crate) async fn delete(session: &Session, args: args::DeleteEntries) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct Deleted {
        version: u64,
        revision: u64,
    }
    let Some(key) = args.key else { return import::delete(session, &args).await };
    if let Some(why) = args.propose.why {
        let delete = Op::Delete(v1::txn_op::Delete {
            namespace: args.namespace,
            key,
            environment: session.global.environment(),
            expected_version: args.write.expected_version,
            comment: args.write.comment.text,
        });
        let txn = changes::single(delete, args.write.idempotency_key);
        return changes::propose(session, txn, why).await;
    }
    let request = v1::DeleteRequest {
        namespace: args.namespace,
        key,
        environment: session.global.environment(),
        expected_version: args.write.expected_version,
        comment: args.write.comment.text,
        idempotency_key: args.write.idempotency_key,
    };
    let result = session.client.delete(request.clone()).await;
    let v1::DeleteResponse { version, revision } =
        hints::explain_missing(session, result, (&request.namespace, &request.key), Lookup::Write)
            .await?;
    let deletion = Deleted { version, revision };
    session.output.print(&deletion, |deletion| {
        let row = [deletion.version, deletion.revision];
        table(["DELETED AS VERSION", "REVISION"], [row], |row| row.map(|n| n.to_string()))
    })
}

pub(crate) async fn list(session: &Session, args: args::ListEntries) -> anyhow::Result<()> {
    let args::ListEntries { list: args, all } = args;
    let read = args.read.options();
    let mut entries = pagination::all(async |cursor| {
        let request = v1::ListRequest {
            namespace: args.namespace.clone(),
            environment: session.global.environment(),
            prefix: args.prefix.clone(),
            limit: PAGE_LIMIT,
            cursor,
            read,
        };
        let page = session.client.list(request).await?;
        Ok((page.items, page.next_cursor))
    })
    .await?;
    if entries.is_empty() && args.prefix.is_empty() {
        hints::explain_empty(session, &args.namespace, Some("run `resolve`")).await;
    }
    if !all && !workflow::selects_rollouts(&args.prefix) {
        hide_rows(session.output, &mut entries, "rollout", |entry| {
            is_rollout(&entry.key, &entry.value)
        });
    }
    session.output.print(&EntryView::all(entries)?, |entries| entries_table(entries))
}

pub(crate) async fn namespaces(session: &Session, args: args::Namespaces) -> anyhow::Result<()> {
    let read = args.read.options();
    let items = pagination::all(async |cursor| {
        let request = v1::ListNamespacesRequest {
            prefix: args.prefix.clone(),
            limit: NAMESPACES_PAGE_LIMIT,
            cursor,
            read,
        };
        let page = session.client.list_namespaces(request).await?;
        Ok((page.items, page.next_cursor))
    })
    .await?;
    let mut rows: Vec<NamespaceItem> = views(items);
    if !args.all {
        hide_rows(session.output, &mut rows, ".changes namespace", |row| {
            workflow::is_proposal_namespace(&row.namespace)
                && !workflow::selects_proposal_namespace(&args.prefix, &row.namespace)
        });
    }
    session.output.print(&rows, |rows| {
        let row = |row: &NamespaceItem| [name(&row.namespace), row.entries.to_string()];
        table(["NAMESPACE", "ENTRIES"], rows, row)
    })
}

pub(crate) async fn history(session: &Session, args: args::ReadTarget) -> anyhow::Result<()> {
    let read = args.read.options();
    let result = pagination::all(async |cursor| {
        let request = v1::HistoryRequest {
            namespace: args.target.namespace.clone(),
            key: args.target.key.clone(),
            environment: session.global.environment(),
            limit: PAGE_LIMIT,
            cursor,
            read,
        };
        let page = session.client.history(request).await?;
        Ok((page.items, page.next_cursor))
    })
    .await;
    let args::Target { namespace, key } = &args.target;
    let result = hints::explain_missing(session, result, (namespace, key), Lookup::History).await;
    session.output.print(&EntryView::all(result?)?, |versions| history_table(versions))
}

pub(crate) async fn rollback(session: &Session, args: args::Rollback) -> anyhow::Result<()> {
    if args.dry_run {
        return rollback_preview(session, args).await;
    }
    if let Some(why) = args.propose.why.clone() {
        return changes::propose(session, rollback_as_set(session, args).await?, why).await;
    }
    let request = v1::RollbackRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        environment: session.global.environment(),
        version: args.version,
        comment: args.write.comment.text,
        expected_version: args.write.expected_version,
        idempotency_key: args.write.idempotency_key,
    };
    let result = session.client.rollback(request.clone()).await;
    let entry =
        hints::explain_missing(session, result, (&request.namespace, &request.key), Lookup::Write)
            .await?;
    rollouts::warn(session, &entry.namespace, |key| key == entry.key).await;
    let written = Written {
        namespace: entry.namespace.clone(),
        environment: entry.environment.clone(),
        revision: entry.revision,
        keys: vec![(entry.key.clone(), true)],
    };
    print_entry(EntryView::new(entry)?, session.output)?;
    clients::wait(session, written, args.wait).await
}

/// Expresses a rollback as a set of the old value, description and tags, because proposals have no
/// rollback operation.
async fn rollback_as_set(
    session: &Session,
    args: args::Rollback,
) -> anyhow::Result<v1::TxnRequest> {
    let request = v1::GetRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        environment: session.global.environment(),
        read: Some(args::Consistency::Linearizable.options()),
        ..Default::default()
    };
    let version = args.version;
    let old = session.client.get(v1::GetRequest { version: Some(version), ..request }).await?;
    anyhow::ensure!(!old.deleted, "version {version} is a deletion; propose `delete` instead");
    anyhow::ensure!(!old.secret, "version {version} is a secret; proposals cannot contain secrets");
    let comment = match args.write.comment.text {
        text if text.is_empty() => format!("rollback to version {version}"),
        text => text,
    };
    Ok(changes::txn_from_set(v1::SetRequest {
        comment,
        expected_version: args.write.expected_version,
        idempotency_key: args.write.idempotency_key,
        ..set_request(replace_value(old.clone(), old.value))
    }))
}

async fn rollback_preview(session: &Session, args: args::Rollback) -> anyhow::Result<()> {
    let args::Target { namespace, key } = args.target;
    let address = (namespace, key, session.global.environment());
    let current = stored::current(&session.client, &address).await?;
    let (namespace, key, environment) = address;
    let version = current.as_ref().map_or(0, |current| current.version);
    if let Some(expected) = args.write.expected_version
        && expected != version
    {
        anyhow::bail!("the rollback would fail: expected version {expected}, found {version}");
    }
    let request = v1::GetRequest {
        namespace: namespace.clone(),
        key: key.clone(),
        environment: environment.clone(),
        version: Some(args.version),
        ..Default::default()
    };
    let old = session.client.get(request).await?;
    anyhow::ensure!(
        !old.deleted,
        "the rollback would fail: version {} is a deletion",
        args.version
    );
    let is_secret = match &current {
        Some(current) => current.secret,
        None => {
            let (namespace, key, environment) =
                (namespace.clone(), key.clone(), environment.clone());
            let request =
                v1::HistoryRequest { namespace, key, environment, limit: 2, ..Default::default() };
            session.client.history(request).await?.items.iter().any(|entry| entry.secret)
        }
    };
    anyhow::ensure!(
        old.secret || !is_secret,
        "the rollback would fail: the entry is a secret and version {} is plaintext",
        args.version
    );
    let value = raw(&old.value)?;
    let mut preview = diff::Preview::default();
    preview.add((&namespace, &key, &environment), current.as_ref(), Some((&value, old.secret)));
    preview.print(session.output)?;
    if old.secret {
        return Ok(());
    }
    let success = vec![dry_run::set((&namespace, &key, &environment), old.value, false)];
    dry_run::validate(&session.client, v1::TxnRequest { success, ..Default::default() }).await
}

pub(crate) async fn diff(session: &Session, args: args::Diff) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct DiffView {
        from: Option<EntryView>,
        to: Option<EntryView>,
        patch: Json,
    }
    let request = v1::DiffRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        environment: session.global.environment(),
        from: args.from,
        to: args.to,
        environment_from: args.env_from.unwrap_or_default(),
        environment_to: args.env_to.unwrap_or_default(),
        read: args.read.options(),
    };
    let response = session.client.diff(request).await?;
    let view = DiffView {
        from: response.from.map(EntryView::new).transpose()?,
        to: response.to.map(EntryView::new).transpose()?,
        patch: response.patch.into(),
    };
    session.output.print_text(&view, |DiffView { from, to, .. }| {
        diff::entries(from.as_ref(), to.as_ref(), session.output.paint)
    })
}

pub(crate) async fn resolve(session: &Session, args: args::Resolve) -> anyhow::Result<()> {
    let request = v1::ResolveRequest {
        namespace: args.namespace,
        environment: session.global.environment(),
        read: args.read.options(),
        reveal: args.reveal,
    };
    // The previewed proposal may be the one that starts a rollout.
    let shows_rollouts = args.all || args.change.is_some();
    let mut response = layers::resolve(&session.client, request, args.change).await?;
    if response.values.is_empty() {
        hints::explain_empty(session, &response.namespace, None).await;
    }
    if !shows_rollouts {
        hide_rows(session.output, &mut response.values, "rollout", |resolved| {
            is_rollout(&resolved.key, &resolved.value)
        });
    }
    session.output.print(&Resolved::from(response), |config| {
        let values = config.values.iter().zip(config.sources.values());
        if config.namespaces.is_empty() {
            return table(["KEY", "VALUE", "SOURCE"], values, |((key, value), source)| {
                [name(key), cell(value.as_str()), cell(source)]
            });
        }
        let values = values.zip(config.namespaces.values());
        table(["KEY", "VALUE", "SOURCE", "LAYER"], values, |(((key, value), source), layer)| {
            [name(key), cell(value.as_str()), cell(source), name(layer)]
        })
    })
}

/// Removes rows from table output and reports how many are hidden. Scripts read JSON and YAML
/// output, so those formats keep every row.
fn hide_rows<T>(output: Output, rows: &mut Vec<T>, noun: &str, is_hidden: impl Fn(&T) -> bool) {
    if output.format != Format::Table {
        return;
    }
    let count = rows.len();
    rows.retain(|row| !is_hidden(row));
    if rows.len() < count {
        say!("{} hidden; use --all to show everything", output::count(count - rows.len(), noun));
    }
}

pub(super) fn print_entry(entry: EntryView, output: Output) -> anyhow::Result<()> {
    output.print(&entry, |entry| entries_table(std::slice::from_ref(entry)))
}
