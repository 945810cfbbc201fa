//! The `get`, `delete`, `list`, `namespaces` and `resolve` commands.

use llm_config_api_types::{NamespaceItem, Resolved};
use llm_config_client::v1;
use llm_config_client::v1::txn_op::Op;
use llm_config_values::json::Tree;
use llm_config_values::rollout::is_rollout;
use serde::Serialize;

use crate::args::{self, Format, names};
use crate::commands::clients::Written;
use crate::commands::plans::{self, report};
use crate::commands::{changes, import, rollouts, workflow};
use crate::error::Usage;
use crate::output::view::{EntryView, entries_table, views};
use crate::output::{self, Output, cell, name, table};
use crate::session::hints::{self, Lookup};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, layers};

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
    // A value hides the rollouts in the layers below it.
    let higher = request.namespace.split(',').take_while(|layer| *layer != entry.namespace);
    for layer in higher.chain([entry.namespace.as_str()]) {
        rollouts::list::mention(session, layer, Some(&request.key), request.read).await;
    }
    if args.string {
        let value = entry.raw().as_deref().and_then(Tree::of);
        let Some(Tree::String(text)) = value else {
            return Err(Usage("the value is not a string; remove --string".to_owned()).into());
        };
        if entry.secret && !args.reveal {
            say!("warning: this is a secret, so the output is a mask; add --reveal to read it");
        }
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
    if args.dry_run || args.propose.why.is_some() {
        let delete = Op::Delete(v1::txn_op::Delete {
            namespace: args.namespace,
            key,
            environment: session.global.environment(),
            expected_version: args.write.expected_version,
            comment: args.write.comment.text,
        });
        let txn = changes::single(delete, args.write.idempotency_key);
        return match args.propose.why {
            Some(why) => changes::propose(session, txn, why).await,
            None => plans::dry_run_txn(session, txn).await,
        };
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
    let v1::DeleteRequest { namespace, key, environment, .. } = request;
    let written = Written { namespace, environment, revision, keys: vec![(key, false)] };
    report::inherited_value(&report::revision(session, &written).await);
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
        hints::explain_empty(session, &args.namespace).await;
    }
    if !all && !workflow::selects_rollouts(&args.prefix) {
        hide_rows(session.output, &mut entries, "rollout", |entry| {
            is_rollout(&entry.key, &entry.value)
        });
    }
    session.output.print(&EntryView::all(entries)?, |entries| entries_table(entries))?;
    hints::mention_inherited(session, &args.namespace, &args.prefix, "run `resolve`", |_| true)
        .await;
    Ok(())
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
        hints::explain_empty(session, &response.namespace).await;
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
