//! The changes to what one environment of a namespace serves, including inherited values.

use llm_config_api::http::HandlerResult;
use llm_config_service::{Revision, RevisionsRequest};
use maud::{Markup, html};

use crate::links::{link, revert_link, revision_link};
use crate::parts::history;
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::change;
use crate::ui::page::Page;
use crate::ui::widgets::{
    byline, count, environment_tabs, key_name, next_page, relative_time, table, text, truncate,
};

const REVISIONS: u64 = 30;
const KEYS_SHOWN: usize = 5;
const COLUMNS: [&str; 5] = ["Changes", "Comment", "Updated", "Revision", "Action"];

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let (namespace, environment) = (call.namespace()?, call.environment()?);
    let request = RevisionsRequest {
        namespace: namespace.to_string(),
        environment: environment.to_string(),
        since: None,
        page: from_cursor(call.query.non_empty("cursor"), REVISIONS),
    };
    let found = call.service.revisions(&call.context(), request).await?;
    let can_revert = history::can_roll_back(&call, &namespace.any_key(environment));
    let url = |env: &str, cursor: &str| {
        link(&["history", namespace.as_str()], &[("env", env), ("cursor", cursor)])
    };
    let (readable, used) = (call.readable(), call.used().await?);
    let rows = found.page.items.iter().map(|revision| row(revision, can_revert));
    let main = html! {
        (environment_tabs(None, (&readable, &used), Some(environment), |other| (text(other), url(other.as_str(), ""))))
        @if !found.page.items.is_empty() { (table("Newest first, including inherited values", COLUMNS, rows)) }
        @else if found.page.next_cursor.is_some() { p.card { "The writes that were searched so far didn't change this environment. Continue with the older changes." } }
        @else if call.query.non_empty("cursor").is_some() { p.card { "No older changes." } }
        @else { p.card { "No changes in this environment." } }
        @if found.incomplete { p.hint { "Some older changes are no longer in the history." } }
        (next_page("Older changes", found.page.next_cursor.as_ref().map(|cursor| url(environment.as_str(), cursor))))
    };
    Ok(Page::new("History")
        .in_namespace(namespace.as_str(), environment.as_str())
        .render(&call, &main))
}

fn row(found: &Revision, can_revert: bool) -> [Markup; 5] {
    let Revision { revision, effects, .. } = found;
    let changes = html! {
        @for effect in effects.iter().take(KEYS_SHOWN) {
            div {
                (key_name(truncate(effect.key.as_str(), 100))) ": "
                (change::summary(effect))
                @if let Some(source) = found.sources.iter().find(|source| source.address.key == effect.key) { (history::same_as(source)) }
            }
        }
        @if effects.len() > KEYS_SHOWN { small { "and " (count(effects.len() - KEYS_SHOWN, "other change")) } }
    };
    let has_value = effects.iter().any(|effect| effect.before.entry != effect.after.entry);
    [
        changes,
        text(truncate(&found.comment, 200)),
        html! { (relative_time(found.time_ms)) " by " (byline(&found.author, found.review.as_ref())) },
        html! { a href=(revision_link(*revision)) aria-label={ "Revision " (revision) } { (revision) } },
        html! { @if can_revert && has_value { a href=(revert_link(*revision)) aria-label={ "Revert revision " (revision) } { "Revert" } } },
    ]
}
