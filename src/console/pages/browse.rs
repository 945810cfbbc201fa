//! Pages for namespaces and their entries.

use llm_config_api::http::HandlerResult;
use llm_config_domain::query::parent_prefix;
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Action, Entry, KeyFilter};
use llm_config_service::error::Result;
use llm_config_service::{ListRequest, NamespacesRequest, Target};
use maud::{Markup, html};

use super::check;
use crate::links::{entry_link, link, policy_link};
use crate::parts::{policy, proposals, rollouts};
use crate::request::{ConsoleCall, from_cursor, in_environment};
use crate::ui::page::Page;
use crate::ui::value;
use crate::ui::widgets::{checkbox, hidden, input, next_page, table, text, truncate, updated_by};

pub(crate) async fn namespaces(call: ConsoleCall) -> HandlerResult {
    let (prefix, all) = (call.query.text("prefix"), call.query.text("all"));
    let request = NamespacesRequest {
        prefix: prefix.to_owned(),
        page: from_cursor(call.query.non_empty("cursor"), 100),
    };
    let listing = call.service.namespaces(&call.context(), request).await?;
    let mut names: Vec<_> = listing.items.into_iter().map(|item| item.namespace).collect();
    names.retain(|name| !all.is_empty() || name.proposal_target().is_none());
    let (counts, environments) =
        (call.service.counts(&call.context(), names.clone()).await?, call.readable());
    let rows = names.iter().zip(counts).map(|(name, counts)| {
        let address = |env| link(&["ns", name.as_str()], &[("env", env)]);
        let cells = environments.iter().map(|env| html! {
            @if let Some((_, entries @ 1..)) = counts.iter().find(|(counted, _)| counted == env) {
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
            (input("Name prefix", "prefix", prefix)) (checkbox("Include .changes namespaces", "all", !all.is_empty()))
            button { "Filter" }
        }
        @if !names.is_empty() {
            (table("Entries by environment", heads, rows))
        } @else if listing.next_cursor.is_some() || call.query.has("cursor") {
            p.card { "No namespaces on this page." }
        } @else {
            p.card { "No namespaces" @if !prefix.is_empty() { " match this prefix" } ". Namespaces are created automatically when you add an entry." }
        }
        (next_page("Next page", listing.next_cursor.map(|cursor| link(&["namespaces"], &[("prefix", prefix), ("all", all), ("cursor", &cursor)]))))
    };
    let actions = html! { a.button href=(link(&["search"], &[("deleted", "1")])) { "Deleted entries" } (new_entry(&call)) };
    Ok(Page::new("Namespaces").actions(actions).render(&call, &main))
}

pub(crate) fn new_entry(call: &ConsoleCall) -> Markup {
    html! { @if call.caller.rights.allow_anywhere(Action::Propose, None) { a.button.main href=(link(&["new"], &[])) { "New entry" } } }
}

pub(crate) async fn entries(call: ConsoleCall) -> HandlerResult {
    let namespace = call.namespace()?;
    let counts = call.service.counts(&call.context(), vec![namespace.clone()]).await?.concat();
    let environment = match counts.iter().find(|(_, entries)| *entries > 0) {
        Some((first, _)) if !call.query.has("env") => *first,
        _ => call.environment()?,
    };
    let (name, env) = (namespace.as_str(), environment.as_str());
    let (filter, prefix, cursor) =
        (call.query.text("contains"), call.query.text("in"), call.query.non_empty("cursor"));
    let list = async |pick, cursor| {
        let request = ListRequest {
            namespace: name.to_owned(),
            environment: env.to_owned(),
            prefix: prefix.to_owned(),
            pick,
            resolve: true,
            page: from_cursor(cursor, 100),
        };
        call.service.list(&call.context(), request).await
    };
    // Show all entries if they fit on one page. Otherwise, group them by key prefix.
    let (listing, is_grouped) = match (filter, &cursor) {
        ("", None) => match list(KeyFilter::All, None).await? {
            all if all.next_cursor.is_none() => (all, false),
            _ => (list(KeyFilter::Level, None).await?, true),
        },
        ("", Some(_)) => (list(KeyFilter::Level, cursor).await?, true),
        _ => (list(KeyFilter::Containing(filter.to_owned()), cursor).await?, false),
    };
    let can_propose = call.can(Action::Propose, &namespace, environment);
    let page_url = |fields: &[(&str, &str)]| link(&["ns", name], fields);
    let directory_link = |directory| page_url(&[("env", env), ("in", directory)]);
    let mut listed = Vec::new();
    for entry in &listing.items {
        let directory = parent_prefix(&entry.address.key, prefix).filter(|_| is_grouped);
        if is_listed(&call, entry, env, directory).await? {
            listed.push((entry, directory));
        }
    }
    let rows = listed.into_iter().map(|(entry, directory)| {
        if let Some(directory) = directory {
            return [html! { a href=(directory_link(directory)) { (text(directory)) } }, html! { span.hint { "directory" } }, html! {}, html! {}];
        }
        let (target, from) = (in_environment(&Target::of(&entry.address), env), entry.address.environment);
        [
            html! { a href=(entry_link("e", &target, &[])) { (text(&target.key)) } small { (text(truncate(&entry.details.description, 80))) } },
            value::summary(entry),
            html! { (entry.version) @if from != environment { small.word { "from " (from) } } },
            updated_by(entry),
        ]
    });
    let rows: Vec<_> = rows.collect();
    let main = html! {
        nav.tabs aria-label="Environment" {
            @for (other, entries) in &counts {
                a href=(page_url(&[("env", other.as_str()), ("in", prefix), ("contains", filter)])) aria-current=[(*other == environment).then_some("true")] {
                    (other) @if *entries > 0 { " " span.badge title="Entries defined in this environment" { (entries) } }
                }
            }
        }
        @if call.query.has("check") { (check::report(&call, name, env).await?) }
        (policy::notice(&call, &namespace.any_key(environment)))
        (proposals::pending(&call, name, env, None).await?)
        (rollouts::for_namespace(&call, name, env).await?)
        form.row {
            (hidden([("env", env), ("in", prefix)])) (input("Key, description or tag", "contains", filter))
            button { "Filter" }
        }
        @if rows.is_empty() {
            p.card { "No entries" @if !filter.is_empty() { " match this filter" } " in " (env) "." }
        } @else {
            (table("Entries", ["Key", "Value", "Version", "Updated"], rows))
        }
        @if !filter.is_empty() { p { a href=(link(&["search"], &[("q", filter), ("namespace", name)])) { "Search in values" } } }
        (next_page("Next page", listing.next_cursor.as_ref().map(|cursor| {
            page_url(&[("env", env), ("in", prefix), ("contains", filter), ("cursor", cursor)])
        })))
    };
    let actions = html! {
        @if counts.len() > 1 { a.button href=(link(&["compare", name], &[("in", prefix)])) { "Compare environments" } }
        a.button href=(policy_link(&namespace, environment)) { "Approval policy" }
        a.button href=(link(&["clients"], &[("namespace", name), ("env", env)])) { "Clients" }
        a.button href=(link(&["search"], &[("namespace", name), ("deleted", "1")])) { "Deleted entries" }
        @if call.can_cluster_wide(Action::Audit) { a.button href=(link(&["audit"], &[("namespace", name)])) { "Audit log" } }
        @if can_propose {
            a.button href=(page_url(&[("env", env), ("check", "1")])) { "Validate" }
            a.button.main href=(link(&["new"], &[("namespace", name), ("env", env), ("in", prefix)])) { "New entry" }
        }
    };
    let mut page = match prefix {
        "" => Page::new(name).under_namespaces(),
        directory => Page::new(directory).in_namespace(name, env),
    };
    for parent in
        prefix.match_indices('/').map(|(at, _)| &prefix[..=at]).filter(|parent| *parent != prefix)
    {
        page = page.breadcrumb(parent, directory_link(parent));
    }
    Ok(page.actions(actions).render(&call, &main))
}

/// Returns whether the entries table has a row for `entry`, or for the `directory` that starts with
/// it. Rollouts have their own table.
async fn is_listed(
    call: &ConsoleCall,
    entry: &Entry,
    environment: &str,
    directory: Option<&str>,
) -> Result<bool> {
    let is_ordinary = |entry: &Entry| rollout(entry).is_none();
    let Some(directory) = directory.filter(|_| !is_ordinary(entry)) else {
        return Ok(is_ordinary(entry));
    };
    let request = ListRequest {
        namespace: entry.address.namespace.to_string(),
        environment: environment.to_owned(),
        prefix: directory.to_owned(),
        pick: KeyFilter::All,
        resolve: true,
        page: from_cursor(None, 100),
    };
    let contents = call.service.list(&call.context(), request).await?;
    Ok(contents.next_cursor.is_some() || contents.items.iter().any(is_ordinary))
}
