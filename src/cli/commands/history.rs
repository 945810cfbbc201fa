//! The `history` command, which lists an entry's versions or an environment's revisions.

use comfy_table::Table;
use llm_config_api_types::Revision;
use llm_config_client::v1;
use llm_config_client::v1::plan_request::Intent;
use llm_config_domain::approvals::ALL_NAMESPACES;
use serde::Serialize;

use crate::args::{Format, History};
use crate::commands::rollouts;
use crate::output::history::{
    Inherited, KEYS_SHOWN, Sources, is_truncated, omits_edits, revisions_table, versions_table,
};
use crate::output::view::{EntryView, views};
use crate::output::{count, effects};
use crate::session::Session;
use crate::session::hints::{self, Lookup};
use crate::session::pagination::{self, PAGE_LIMIT};

/// The number of revisions that are listed without `--since`.
const REVISIONS_DEFAULT: usize = 100;
/// The number of overrides that are compared with an inherited value. Each costs a request.
const OVERRIDES_COMPARED: usize = 5;
/// The number of pages of revisions that are searched for the sources of an entry's versions.
const SOURCE_PAGES: usize = 3;

pub(crate) async fn run(session: &Session, args: History) -> anyhow::Result<()> {
    match &args.key {
        Some(key) => versions(session, &args, key).await,
        None => revisions(session, &args).await,
    }
}

async fn versions(session: &Session, args: &History, key: &str) -> anyhow::Result<()> {
    let read = args.read.options();
    let result = pagination::all(async |cursor| {
        let request = v1::HistoryRequest {
            namespace: args.namespace.clone(),
            key: key.to_owned(),
            environment: session.global.environment(),
            limit: PAGE_LIMIT,
            cursor,
            read,
        };
        let page = session.client.history(request).await?;
        Ok((page.items, page.next_cursor))
    })
    .await;
    let result =
        hints::explain_missing(session, result, (&args.namespace, key), Lookup::History).await;
    let versions = EntryView::all(result?)?;
    let (inherited, sources) = match session.output.format {
        Format::Table => {
            (inherited(session, args, &versions).await, sources(session, args, &versions).await)
        }
        Format::Json | Format::Yaml => (Inherited::new(), Sources::new()),
    };
    print(session, args, &versions, || versions_table(&versions, &inherited, &sources))?;
    rollouts::list::mention(session, &args.namespace, Some(key), read).await;
    Ok(())
}

/// Fetches what the environment served before each version that created a long override.
async fn inherited(session: &Session, args: &History, versions: &[EntryView]) -> Inherited {
    let overrides = versions.iter().take_while(|entry| !entry.secret).filter(|entry| {
        let is_created = entry.created_at == entry.updated_at;
        is_created && entry.env != "base" && is_truncated(entry.value_text())
    });
    let overrides: Vec<_> = overrides.take(OVERRIDES_COMPARED).collect();
    let mut inherited = Inherited::new();
    for entry in overrides {
        let intent = Some(Intent::Revision(entry.revision));
        let request = v1::PlanRequest { intent, read: args.read.options(), ..Default::default() };
        // The revision may have been compacted. The table then shows the value.
        let Ok(plan) = session.client.get_plan(request).await else { break };
        let effect = plan.effects.iter().find(|effect| {
            effect.namespace == entry.namespace
                && effect.key == entry.key
                && effect.environments.contains(&entry.env)
        });
        if let Some(effect) = effect
            && !effect.secret
            && let [Some(before), _] = effects::stable(effect)
        {
            inherited.insert(entry.version, String::from_utf8_lossy(&before.value).into_owned());
        }
    }
    inherited
}

/// Fetches the sources of long promoted values, which only the environment's revisions report.
async fn sources(session: &Session, args: &History, versions: &[EntryView]) -> Sources {
    let mut sources = Sources::new();
    let comparable = versions.iter().take_while(|entry| !entry.secret);
    let Some(oldest) = comparable.filter(|entry| is_truncated(entry.value_text())).last() else {
        return sources;
    };
    let since = v1::point::At::Revision(oldest.revision.saturating_sub(1));
    let mut request = v1::ListRevisionsRequest {
        namespace: args.namespace.clone(),
        environment: session.global.environment(),
        since: Some(v1::Point { at: Some(since) }),
        read: args.read.options(),
        ..Default::default()
    };
    for _ in 0..SOURCE_PAGES {
        // The table is still useful without sources.
        let Ok(page) = session.client.list_revisions(request.clone()).await else { break };
        for item in page.items {
            if let Some(source) = item.sources.into_iter().find(|source| source.key == oldest.key) {
                sources.insert(item.revision, source);
            }
        }
        if page.next_cursor.is_empty() {
            break;
        }
        request.cursor = page.next_cursor;
    }
    sources
}

async fn revisions(session: &Session, args: &History) -> anyhow::Result<()> {
    let mut request = v1::ListRevisionsRequest {
        namespace: args.namespace.clone(),
        environment: session.global.environment(),
        since: args.since,
        read: args.read.options(),
        ..Default::default()
    };
    let is_all = args.namespace == ALL_NAMESPACES;
    let limit = if args.since.is_some() { usize::MAX } else { REVISIONS_DEFAULT };
    let (mut items, mut is_incomplete, mut has_more) = (Vec::new(), false, true);
    while has_more && items.len() < limit {
        request.limit = u32::try_from(limit - items.len()).unwrap_or(PAGE_LIMIT).min(PAGE_LIMIT);
        let page = session.client.list_revisions(request.clone()).await?;
        items.extend(page.items);
        is_incomplete |= page.incomplete;
        has_more = pagination::advance(&mut request.cursor, page.next_cursor)?;
    }
    items.iter_mut().flat_map(|item| &mut item.effects).for_each(effects::mask);
    print(session, args, &views::<_, Revision>(items.clone()), || revisions_table(&items, is_all))?;
    if session.output.format == Format::Table {
        for item in &items {
            if let more @ 1.. = item.effects.len().saturating_sub(KEYS_SHOWN) {
                let more = count(more, "more key");
                say!("revision {} changed {more}; use --output json to list all", item.revision);
            }
        }
    }
    if items.is_empty() {
        let subject = if is_all { "any namespace that you can read" } else { &args.namespace };
        say!("no changes to {subject} in {}", request.environment);
    }
    hints::mention_base(session, "history");
    if !is_all {
        hints::mention_children(session, &args.namespace).await;
    }
    if has_more {
        say!("use --since to list older revisions");
    }
    if is_incomplete {
        say!("warning: some history was removed, so changes or earlier values may be missing");
    }
    if !is_all {
        rollouts::list::mention(session, &args.namespace, None, request.read).await;
    }
    Ok(())
}

/// Prints a history. If its table leaves out some edits, explains how to see them.
fn print(
    session: &Session,
    args: &History,
    data: &impl Serialize,
    build_table: impl FnOnce() -> Table,
) -> anyhow::Result<()> {
    let mut is_partial = false;
    session.output.print(data, |_| {
        let table = build_table();
        is_partial = omits_edits(&table);
        table
    })?;
    if is_partial {
        // `diff` can't compare a first override with the value that was inherited at the time.
        let namespace = if args.namespace == ALL_NAMESPACES { "NS" } else { &args.namespace };
        say!(
            "to see every edit, compare two versions with `diff`, or print the values before and \
             after each change with `history {namespace} --output json` in the same environment"
        );
    }
    Ok(())
}
