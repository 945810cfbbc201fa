//! The list of namespaces.

use llm_config_api::http::HandlerResult;
use llm_config_domain::Action;
use llm_config_service::NamespacesRequest;
use maud::{Markup, html};

use crate::links::link;
use crate::parts::matrix;
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::icons::{Icon, icon};
use crate::ui::page::Page;
use crate::ui::widgets::{checkbox, empty_state, input, next_page, table, text};

pub(crate) async fn namespaces(call: ConsoleCall) -> HandlerResult {
    let (prefix, all) = (call.query.text("prefix"), call.query.text("all"));
    let request = NamespacesRequest {
        prefix: prefix.to_owned(),
        page: from_cursor(call.query.non_empty("cursor"), 100),
    };
    let listing = call.service.namespaces(&call.context(), request).await?;
    let mut names: Vec<_> = listing.items.into_iter().map(|item| item.namespace).collect();
    names.retain(|name| !all.is_empty() || name.proposal_target().is_none());
    let stored = call.service.counts(&call.context(), names.clone()).await?;
    let environments = matrix::columns(&call, &stored);
    let counts =
        call.service.served_counts(&call.context(), names.clone(), environments.clone()).await?;
    let rows = names.iter().zip(counts).map(|(name, counts)| {
        let address = |env| link(&["ns", name.as_str()], &[("env", env)]);
        let cells = environments.iter().map(|env| html! {
            @if let Some(entries) = counts.get(env) {
                a href=(address(env.as_str())) aria-label={ (entries) " in " (env) } { (entries) }
            }
        });
        [html! { a href=(address("")) { (text(name)) } }]
            .into_iter()
            .chain(cells)
            .collect::<Vec<_>>()
    });
    let heads: Vec<_> =
        ["Namespace"].into_iter().chain(environments.iter().map(|env| env.as_str())).collect();
    let main = html! {
        form.row {
            (input("Name prefix", "prefix", prefix)) (checkbox("Include internal namespaces", "all", !all.is_empty()))
            button { "Filter" }
        }
        @if !names.is_empty() {
            (table("Entries by environment, including inherited ones", heads, rows))
        } @else if listing.next_cursor.is_some() || call.query.has("cursor") {
            p.card { "No namespaces on this page." }
        } @else {
            @let title = if prefix.is_empty() { "No namespaces yet" } else { "No namespaces match this prefix" };
            (empty_state(title, &html! { "A namespace contains one application's prompts, models and settings. To create one, add its first entry." }, "concepts/data-model"))
        }
        (next_page("Next page", listing.next_cursor.map(|cursor| link(&["namespaces"], &[("prefix", prefix), ("all", all), ("cursor", &cursor)]))))
    };
    let actions = html! {
        @if call.can_cluster_wide(Action::Bypass) { a.button href=(link(&["policy", "*"], &[("env", "production")])) { "Approval policy" } }
        a.button href=(link(&["environments"], &[])) { "Environments" }
        a.button href=(link(&["layers"], &[])) { (icon(Icon::Layers)) "Resolve layers" }
        a.button href=(link(&["search"], &[("deleted", "1")])) { "Deleted entries" }
        (new_entry(&call))
    };
    Ok(Page::new("Namespaces").actions(actions).render(&call, &main))
}

pub(crate) fn new_entry(call: &ConsoleCall) -> Markup {
    html! { @if call.caller.rights.allow_anywhere(Action::Propose, None) { a.button.main href=(link(&["new"], &[])) { (icon(Icon::Plus)) "New entry" } } }
}
