//! The `history` command, which lists an entry's versions or an environment's revisions.

use llm_config_api_types::Revision;
use llm_config_client::v1;
use llm_config_client::v1::plan_request::Intent;

use crate::args::{Format, History};
use crate::commands::rollouts;
use crate::output::history::{
    Inherited, KEYS_SHOWN, is_truncated, revisions_table, versions_table,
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
    let inherited = match session.output.format {
        Format::Table => inherited(session, args, &versions).await,
        Format::Json | Format::Yaml => Inherited::new(),
    };
    session.output.print(&versions, |versions| versions_table(versions, &inherited))?;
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
        let request = v1::PlanRequest { intent, read: args.read.options() };
        // The server may be too old, or the revision compacted. The table then shows the value.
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

async fn revisions(session: &Session, args: &History) -> anyhow::Result<()> {
    let mut request = v1::ListRevisionsRequest {
        namespace: args.namespace.clone(),
        environment: session.global.environment(),
        since: args.since,
        read: args.read.options(),
        ..Default::default()
    };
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
    session.output.print(&views::<_, Revision>(items.clone()), |_| revisions_table(&items))?;
    if session.output.format == Format::Table {
        for item in &items {
            if let more @ 1.. = item.effects.len().saturating_sub(KEYS_SHOWN) {
                let more = count(more, "more key");
                say!("revision {} changed {more}; use --output json to list all", item.revision);
            }
        }
    }
    if items.is_empty() {
        say!("no changes to {} in {}", request.namespace, request.environment);
    }
    hints::mention_base(session, "history");
    hints::mention_children(session, &args.namespace).await;
    if has_more {
        say!("use --since to list older revisions");
    }
    if is_incomplete {
        say!("warning: some history was removed, so changes or earlier values may be missing");
    }
    rollouts::list::mention(session, &args.namespace, None, request.read).await;
    Ok(())
}
