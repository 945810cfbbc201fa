//! The `history` command, which lists an entry's versions or an environment's revisions.

use comfy_table::Table;
use llm_config_api_types::{Revision, time};
use llm_config_client::v1;
use llm_config_values::rollout::Rollout;

use crate::args::{Format, History};
use crate::commands::rollouts;
use crate::output::view::{EntryView, hide_unused, history_table, review_cell, views};
use crate::output::{cell, count, effects, name, or_dash, table};
use crate::session::Session;
use crate::session::hints::{self, Lookup};
use crate::session::pagination::{self, PAGE_LIMIT};

/// The number of revisions that are listed without `--since`.
const REVISIONS_DEFAULT: usize = 100;
/// The number of keys that the table shows for each revision.
const KEYS_SHOWN: usize = 20;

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
    session.output.print(&EntryView::all(result?)?, |versions| history_table(versions))?;
    rollouts::list::mention(session, &args.namespace, Some(key), read).await;
    Ok(())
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
    for item in items.iter().filter(|_| session.output.format == Format::Table) {
        if let more @ 1.. = item.effects.len().saturating_sub(KEYS_SHOWN) {
            let more = count(more, "more key");
            say!("revision {} changed {more}; use --output json to list all", item.revision);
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

fn revisions_table(revisions: &[v1::Revision]) -> Table {
    let rows = revisions
        .iter()
        .flat_map(|item| item.effects.iter().take(KEYS_SHOWN).map(move |effect| (item, effect)));
    let header = ["REVISION", "KEY", "CHANGE", "SOURCE", "UPDATED", "BY", "COMMENT", "REVIEW"];
    let table = table(header, rows, |(item, effect)| {
        let [before, after] = [&effect.before, &effect.after]
            .map(|side| side.as_ref().map(served).unwrap_or_default());
        let source = effects::changed_entries(effect).next();
        [
            item.revision.to_string(),
            name(&effect.key),
            format!("{before} → {after}"),
            or_dash(source.map_or("", |entry| &entry.environment)),
            time(item.time),
            or_dash(&item.author),
            cell(&item.comment),
            review_cell(item.review.clone().map(Into::into).as_ref()),
        ]
    });
    hide_unused(table, &["REVIEW"])
}

/// Formats the stable value and the candidate, such as `100 (10%: 200)`.
fn served(served: &v1::Served) -> String {
    let stable = served.entry.as_ref().map(|entry| cell(&String::from_utf8_lossy(&entry.value)));
    let stable = stable.unwrap_or_else(|| "(not set)".to_owned());
    match served.rollout.as_ref().and_then(|entry| Rollout::read(&entry.value)) {
        Some(rollout) => format!("{stable} ({}%: {})", rollout.share, cell(rollout.value.get())),
        None => stable,
    }
}
