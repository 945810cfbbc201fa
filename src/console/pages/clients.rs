//! The page listing connected clients and their sync status.

use llm_config_api::http::HandlerResult;
use llm_config_api_types::{ClientList, ClientView, LockedOutClient};
use llm_config_domain::{Environment, Namespace};
use llm_config_service::clients::{ProblemFilter, State};
use llm_config_service::{ListClientsRequest, ReadOptions};
use maud::{Markup, html};

use crate::links::link;
use crate::parts::attention;
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{
    badge, empty_state, environment_options, input, next_page, select, table, text,
};

/// The page size. Clients that need attention are sorted first.
const ROWS_MAX: usize = 100;
const BANNERS: usize = 10;
/// The values and labels of the status filter. Except for `stale`, the values are the API's states.
const STATES: [(&str, &str); 5] = [
    ("", "all"),
    ("refused", "rejecting"),
    ("stale", "stale"),
    ("behind", "behind or stale"),
    ("current", "current"),
];

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let [namespace, environment, state] =
        ["namespace", "env", "state"].map(|name| call.query.text(name));
    let start = usize::try_from(call.query.number("start")?.unwrap_or(0)).unwrap_or(usize::MAX);
    let request = ListClientsRequest {
        namespace: namespace.trim().to_owned(),
        environment: environment.to_owned(),
        state: if state == "stale" { State::Behind.as_str() } else { state }.to_owned(),
        read: ReadOptions::default(),
    };
    let list = call.service.clients(&call.context(), request).await?;
    let filter = Namespace::parse(namespace.trim()).map_or(ProblemFilter::All, |namespace| {
        ProblemFilter::Namespace(namespace, Environment::parse(environment).ok())
    });
    let problems = call.service.client_problems(&call.context(), filter).await?;
    let mut list = ClientList::from(list);
    list.items = list.reporting().cloned().collect();
    list.items.retain(|client| state != "stale" || Status::of(client) == Status::Stale);
    list.items.sort_by_cached_key(Status::of);
    // Clients come and go, so a link can point past the last page.
    let start = start.min(list.items.len().saturating_sub(1)) / ROWS_MAX * ROWS_MAX;
    let end = list.items.len().min(start + ROWS_MAX);
    let rows = list.items[start..end].iter().map(|client| {
        let (tone, label) = Status::of(client).badge();
        [
            html! { (text(&client.name)) small { (text(&client.sdk)) ", " (text(&client.principal)) " at " (text(&client.address)) } },
            html! {
                @for layer in client.namespace.split(',') {
                    @if layer.ends_with('*') { (text(layer)) " " } @else {
                        a href=(link(&["ns", layer], &[("env", &client.environment)])) { (text(layer)) } " "
                    }
                }
                (badge(&client.environment, &client.environment))
            },
            html! { (badge(tone, label)) small.word { "for " (client.duration()) } },
            html! { (client.revision) @if client.revision < client.wanted_revision { small.word { "of " (client.wanted_revision) } } },
            text(list.problem(client)),
        ]
    });
    let groups = list.items.chunk_by(|one, other| Status::of(one) == Status::of(other));
    let summary: Vec<_> = groups
        .map(|group| format!("{} {}", group.len(), Status::of(&group[0]).badge().1))
        .collect();
    let filters = [("namespace", namespace), ("env", environment), ("state", state)];
    let is_filtered = filters.iter().any(|(_, value)| !value.is_empty());
    let next = link(&["clients"], &[&filters[..], &[("start", end.to_string().as_str())]].concat());
    let environments = call.service.environments();
    let main = html! {
        @for banner in attention::clients(&call, &problems, BANNERS).iter().take(BANNERS) { (banner) }
        form.row {
            (input("Namespace", "namespace", namespace))
            (select("Environment", "env", environment, [("", "all")].into_iter().chain(environment_options(&environments))))
            (select("Status", "state", state, STATES))
            button { "Filter" }
        }
        @for gap in &list.unanswered {
            p.notice.warn { "Clients connected to node " (gap.node) " may be missing: " (text(&gap.reason)) "." }
        }
        (locked_out(&list.locked_out))
        @if !list.items.is_empty() {
            (table(&summary.join(", "), ["Client", "Namespaces", "Status", "Revision", "Problem"], rows))
        } @else if !list.locked_out.is_empty() {
            p.hint { "No other clients are connected." }
        } @else if is_filtered {
            (empty_state("No clients match these filters", &html! { a href=(link(&["clients"], &[])) { "Show all clients" } }, "guides/client-status"))
        } @else {
            (empty_state("No clients are connected", &html! {
                "Start an SDK live config or run " code { "llm-config export --follow" } " to see whether your changes are applied. "
                "Applications that only use " code { "get" } " or OpenFeature are not listed."
            }, "guides/client-status"))
        }
        @if list.items.len() > ROWS_MAX { p.hint { "Showing " (start + 1) " to " (end) " of " (list.items.len()) " clients." } }
        (next_page("Next page", (end < list.items.len()).then_some(next)))
        (departed(&list.departed))
    };
    Ok(Page::new("Clients").render(&call, &main))
}

fn locked_out(clients: &[LockedOutClient]) -> Markup {
    let rows = clients.iter().take(ROWS_MAX).map(|client| {
        [
            html! { (text(client.label())) @if client.name.is_some() { small { (text(&client.address)) } } },
            html! {
                (text(client.namespace.as_deref().unwrap_or("unknown"))) " "
                @if let Some(environment) = &client.environment { (badge(environment, environment)) }
            },
            html! { (badge("bad", "locked out")) small.word { "for " (client.duration()) } },
            text(client.problem()),
        ]
    });
    let caption = format!("{} locked out", clients.len());
    html! { @if !clients.is_empty() { (table(&caption, ["Client", "Namespaces", "Status", "Problem"], rows)) } }
}

fn departed(clients: &[ClientView]) -> Markup {
    let rows = clients.iter().take(ROWS_MAX).map(|client| {
        [
            text(&client.name),
            html! { (text(&client.namespace)) " " (badge(&client.environment, &client.environment)) },
            html! { (client.silence()) " ago" },
            text(client.last_problems()),
        ]
    });
    let header = ["Client", "Namespaces", "Last report", "Problem"];
    html! { @if !clients.is_empty() { (table("Exited with a problem", header, rows)) } }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    Rejecting,
    Stale,
    Behind,
    Current,
}

impl Status {
    fn of(client: &ClientView) -> Self {
        match State::parse(&client.state) {
            Ok(State::Refused) => Self::Rejecting,
            Ok(State::Current) => Self::Current,
            Ok(state) if state.is_stale(client.state_ms) => Self::Stale,
            _ => Self::Behind,
        }
    }

    /// Returns the badge's tone and label.
    fn badge(self) -> (&'static str, &'static str) {
        match self {
            Self::Rejecting => ("bad", "rejecting"),
            Self::Stale => ("warn", "stale"),
            Self::Behind => ("", "behind"),
            Self::Current => ("good", "current"),
        }
    }
}
