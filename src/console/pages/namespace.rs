//! The entries of a namespace, in all environments side by side or in a single one.

use llm_config_api::http::HandlerResult;
use llm_config_domain::query::parent_prefix;
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Action, Entry, Environment, KeyFilter, Namespace, PerEnvironment};
use llm_config_service::error::Result;
use llm_config_service::{ListRequest, Listed, ServedEntry, Target};
use maud::{Markup, html};

use super::check;
use crate::links::{entry_link, link, policy_link};
use crate::parts::matrix::{self, Row};
use crate::parts::{attention, policy, proposals, rollouts};
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::icons::{Icon, icon};
use crate::ui::page::Page;
use crate::ui::widgets::{
    empty_state, environment_tabs, hidden, input, key_name, next_page, short_on_phones, table,
    text, truncate, updated_by,
};
use crate::ui::{value, variant};

const LISTED: u64 = 100;

struct View<'c> {
    call: &'c ConsoleCall,
    namespace: Namespace,
    /// The selected environment, or `None` for all of them.
    environment: Option<Environment>,
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let (namespace, default) = (call.namespace()?, call.environment()?);
    let view =
        View { call: &call, namespace, environment: call.query.has("env").then_some(default) };
    let counts = call.used().await?;
    let (name, env) = (view.namespace.as_str(), view.environment_name());
    let columns = matrix::columns(&call, std::slice::from_ref(&counts));
    let sections = [
        ("proposals", "Pending proposals", proposals::pending(&call, name, env, None).await?),
        ("rollouts", "Rollouts", rollouts::for_namespace(&call, name, env).await?),
    ];
    let sections = sections.iter().filter(|(.., content)| !content.0.is_empty());
    let main = html! {
        (view.tabs(&counts).await?)
        (view.notices(&columns).await?)
        form.row {
            (hidden([("env", env), ("in", call.query.text("in"))]))
            (input("Key, description or tag", "contains", call.query.text("contains")))
            button { "Filter" }
            @for (id, title, _) in sections.clone() { a.badge.staging.desktop[*id == "rollouts"] href={ "#" (id) } { (title) " ↓" } }
        }
        (view.entries(&columns).await?)
        @for (id, _, content) in sections { div id=(id) { (content) } }
    };
    Ok(view.page().actions(view.actions(default)).render(&call, &main))
}

impl View<'_> {
    fn environment_name(&self) -> &str {
        self.environment.as_ref().map_or("", Environment::as_str)
    }

    fn url(&self, query: &[(&str, &str)]) -> String {
        link(
            &["ns", self.namespace.as_str()],
            &[&[("env", self.environment_name())], query].concat(),
        )
    }

    /// Returns the page with a breadcrumb for each parent of the key prefix.
    fn page(&self) -> Page {
        let (name, prefix) = (self.namespace.as_str(), self.call.query.text("in"));
        let page = match prefix {
            "" => Page::new(name).under_namespaces(),
            directory => Page::new(directory).in_namespace(name, self.environment_name()),
        };
        let parents = prefix.match_indices('/').map(|(at, _)| &prefix[..=at]);
        let parents = parents.filter(|parent| *parent != prefix);
        parents.fold(page, |page, parent| page.breadcrumb(parent, self.url(&[("in", parent)])))
    }

    async fn tabs(&self, used: &PerEnvironment) -> Result<Markup> {
        let Self { call, namespace, .. } = self;
        let readable = call.readable();
        let mut counts = call
            .service
            .served_counts(&call.context(), vec![namespace.clone()], readable.clone())
            .await?;
        let counts = counts.pop().unwrap_or_default();
        let url = |other: &str| {
            let [prefix, filter] =
                ["in", "contains"].map(|name| (name, self.call.query.text(name)));
            link(&["ns", self.namespace.as_str()], &[("env", other), prefix, filter])
        };
        let all = (short_on_phones("All environments", "All"), url(""), self.environment.is_none());
        Ok(environment_tabs(Some(all), (&readable, used), self.environment, |other| {
            let label = html! { (other) @if let Some(entries) = counts.get(&other) { " " span.badge title="Entries served, including inherited ones" { (entries) } } };
            (label, url(other.as_str()))
        }))
    }

    /// Renders client problems, the requested validation results and the approval policy.
    async fn notices(&self, columns: &[Environment]) -> Result<Markup> {
        let Self { call, namespace, environment } = self;
        let checked = environment.as_ref().map_or(columns, std::slice::from_ref);
        Ok(html! {
            (attention::for_namespace(call, namespace, *environment).await?)
            @for checked in checked.iter().filter(|_| call.query.has("check")) { (check::report(call, namespace.as_str(), checked.as_str()).await?) }
            @if let Some(environment) = *environment {
                @if !call.service.bypass_needs(&namespace.any_key(environment))?.is_empty() { (policy::notice(namespace, environment)) }
            }
        })
    }

    fn actions(&self, default: Environment) -> Markup {
        let Self { call, namespace, environment } = self;
        let (name, env, prefix) =
            (namespace.as_str(), self.environment_name(), call.query.text("in"));
        let shown = environment.map_or_else(|| call.readable(), |only| vec![only]);
        let can_propose = |other: &Environment| call.can(Action::Propose, namespace, *other);
        let main = shown
            .iter()
            .copied()
            .find(|other| *other == Environment::Production)
            .or(shown.first().copied())
            .unwrap_or(default);
        // On phones, these links move into the menu.
        let secondary = |class: &str| {
            html! {
                @if call.readable().len() > 1 { a class=(class) href=(link(&["compare", name], &[("in", prefix)])) { "Compare environments" } }
                a class=(class) href=(link(&["schemas", name], &[])) { "Schemas" }
                a class=(class) href=(policy_link(namespace, main)) { "Approval policy" }
            }
        };
        html! {
            a.button href=(link(&["history", name], &[("env", main.as_str())])) { "History" }
            (secondary("button desktop"))
            details.menu {
                summary.button { "More…" }
                div.card {
                    (secondary("phone"))
                    a href=(link(&["import", name], &[("env", default.as_str())])) { "Import and export" }
                    a href=(link(&["layers"], &[("layers", name), ("env", main.as_str())])) { "Resolve layers" }
                    a href=(link(&["clients"], &[("namespace", name), ("env", env)])) { "Clients" }
                    a href=(link(&["search"], &[("namespace", name), ("deleted", "1")])) { "Deleted entries" }
                    @if call.can_cluster_wide(Action::Audit) { a href=(link(&["audit"], &[("namespace", name)])) { "Audit log" } }
                    @if shown.iter().all(can_propose) { a href=(self.url(&[("check", "1")])) { "Validate" } }
                }
            }
            @if let Some(writable) = shown.iter().copied().find(can_propose) {
                a.button.main href=(link(&["new"], &[("namespace", name), ("env", writable.as_str()), ("in", prefix)])) { (icon(Icon::Plus)) "New entry" }
            }
        }
    }

    async fn list(
        &self,
        prefix: &str,
        pick: KeyFilter,
        cursor: Option<String>,
    ) -> Result<Listed<Entry>> {
        let request = ListRequest {
            namespace: self.namespace.to_string(),
            environment: self.call.environment()?.to_string(),
            prefix: prefix.to_owned(),
            pick,
            resolve: true,
            all_environments: self.environment.is_none(),
            page: from_cursor(cursor, LISTED),
        };
        self.call.service.list(&self.call.context(), request).await
    }

    async fn entries(&self, columns: &[Environment]) -> Result<Markup> {
        let query = &self.call.query;
        let (filter, prefix, cursor) =
            (query.text("contains"), query.text("in"), query.non_empty("cursor"));
        // Show all entries if they fit on one page. Otherwise, group them by key prefix.
        let (listing, is_grouped) = match (filter, &cursor) {
            ("", None) => match self.list(prefix, KeyFilter::All, None).await? {
                all if all.next_cursor.is_none() => (all, false),
                _ => (self.list(prefix, KeyFilter::Level, None).await?, true),
            },
            ("", Some(_)) => (self.list(prefix, KeyFilter::Level, cursor).await?, true),
            _ => {
                (self.list(prefix, KeyFilter::Containing(filter.to_owned()), cursor).await?, false)
            }
        };
        let headings = match self.environment {
            Some(_) => vec!["Key", "Value", "Version", "Updated"],
            None => {
                ["Key"].into_iter().chain(columns.iter().map(|column| column.as_str())).collect()
            }
        };
        let mut rows = Vec::new();
        for entry in &listing.items {
            let directory = parent_prefix(&entry.address.key, prefix).filter(|_| is_grouped);
            if !self.is_listed(entry, directory).await? {
                continue;
            }
            let mut row = match (directory, self.environment) {
                (Some(directory), _) => vec![
                    html! { (icon(Icon::Folder)) " " a href=(self.url(&[("in", directory)])) { (key_name(directory)) } },
                ],
                (None, Some(environment)) => {
                    let row = Row::load(self.call, &entry.address, &[environment]).await?;
                    match row.served(environment) {
                        Some(served) if served.entry.address == entry.address => {
                            single_row(served, environment)
                        }
                        // The filter matched an inherited entry, but not its override.
                        _ => continue,
                    }
                }
                (None, None) => {
                    let row = Row::load(self.call, &entry.address, columns).await?;
                    let main = row.main().unwrap_or(entry);
                    [key_cell(main, main.address.environment)]
                        .into_iter()
                        .chain(row.cells())
                        .collect()
                }
            };
            row.resize(headings.len(), html! {});
            rows.push(row);
        }
        let next = listing
            .next_cursor
            .map(|cursor| self.url(&[("in", prefix), ("contains", filter), ("cursor", &cursor)]));
        Ok(html! {
            @if !rows.is_empty() { div.matrix[self.environment.is_none()] { (table("Entries", headings, rows)) } }
            @else if filter.is_empty() {
                (empty_state("No entries", &html! { "Select “New entry”, or " a href=(link(&["import", self.namespace.as_str()], &[("env", self.environment_name())])) { "import a file" } "." }, "guides/import-export"))
            } @else { p.card { "No entries match this filter." } }
            (next_page("Next page", next))
            @if !filter.is_empty() { p { a href=(link(&["search"], &[("q", filter), ("namespace", self.namespace.as_str())])) { "Search in values" } } }
        })
    }

    /// Returns whether the table has a row for `entry`, or for the `directory` that starts with it.
    /// Rollouts have their own table.
    async fn is_listed(&self, entry: &Entry, directory: Option<&str>) -> Result<bool> {
        let is_ordinary = |entry: &Entry| rollout(entry).is_none();
        let Some(directory) = directory.filter(|_| !is_ordinary(entry)) else {
            return Ok(is_ordinary(entry));
        };
        let contents = self.list(directory, KeyFilter::All, None).await?;
        Ok(contents.next_cursor.is_some() || contents.items.iter().any(is_ordinary))
    }
}

fn key_cell(entry: &Entry, environment: Environment) -> Markup {
    let url = entry_link("e", &Target::of(&entry.address.in_environment(environment)), &[]);
    html! { a href=(url) { (key_name(&entry.address.key)) } small { (text(truncate(&entry.details.description, 80))) } }
}

fn single_row(served: &ServedEntry, environment: Environment) -> Vec<Markup> {
    let entry = &served.entry;
    let from = entry.address.environment;
    vec![
        key_cell(entry, environment),
        html! { (value::summary(entry)) (matrix::rollout_marker(served)) },
        html! { (entry.version) @if from != environment { small.word { "from " (from) } } (variant::line(entry)) },
        updated_by(entry),
    ]
}
