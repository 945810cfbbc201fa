//! The entry page, which shows an entry's value, version history and other environments.

use http::StatusCode;
use llm_config_api::http::HandlerResult;
use llm_config_api::http::path::entry_url;
use llm_config_domain::{Action, Address, Entry};
use llm_config_service::error::Result;
use llm_config_service::{DeleteRequest, GetRequest, Target, TxnOpRequest};
use llm_config_values::json::Tree;
use llm_config_values::yaml;
use maud::{Markup, html};

use super::search;
use crate::links::{entry_link, link, proposal_link, redirect, rollout_link, version_diff_link};
use crate::parts::history::{roll_back_form, versions};
use crate::parts::policy::{self, Protection};
use crate::parts::{proposals, rollouts};
use crate::request::{ConsoleCall, in_environment};
use crate::ui::advice::schema_warnings;
use crate::ui::page::Page;
use crate::ui::widgets::{
    absolute_time, badge, button, comment_input, hidden, idempotency_input, listing, next_page,
    table, text, updated_by,
};
use crate::ui::{details, value};

/// Values larger than this are truncated until the user asks to see the full value.
const FULL_VALUE_BYTES_MAX: usize = 256 << 10;
const TRUNCATED_BYTES: usize = 32 << 10;

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    if let Some(change) = proposal_link(&target.parse()?) {
        return redirect(&change);
    }
    let entry = match call.query.number("version")? {
        None => call.effective(&target).await?,
        version => call.entry(&target, version).await?.filter(|entry| !entry.deleted()),
    };
    render_page(&call, entry.as_deref(), entry.as_deref().and_then(value::json)).await
}

/// Renders the entry page with the secret revealed. This requires a POST and is recorded in the
/// audit log.
pub(crate) async fn reveal(call: ConsoleCall) -> HandlerResult {
    let version = call.query.number("version")?;
    let request =
        GetRequest { target: call.target()?, version, reveal: true, ..GetRequest::default() };
    let response = call.service.get(&call.context(), request).await?;
    let plaintext = response.revealed.as_ref().and_then(|text| str::from_utf8(text.expose()).ok());
    render_page(&call, Some(&response.entry), plaintext.or(value::json(&response.entry))).await
}

async fn render_page(
    call: &ConsoleCall,
    entry: Option<&Entry>,
    json: Option<&str>,
) -> HandlerResult {
    let target = call.target()?;
    let (at, version) = (target.parse()?, call.query.text("version"));
    let page_url = |page: &str| entry_link(page, &target, &[]);
    let can = |action| call.can(action, &at.namespace, at.environment);
    let value = json.and_then(Tree::parse);
    let inherited = entry.map(|entry| &entry.address).filter(|from| **from != at);
    let (versions, older) = versions(call, &at).await?;
    let actions = html! {
        @if !version.is_empty() {
            a.button href=(entry_link("difference", &target, &[("from", version)])) { "Compare with current" }
        } @else {
            @if value.as_ref().and_then(value::messages).is_some() && !entry.is_some_and(Entry::is_secret) {
                a.button href={ (page_url("edit")) "#preview" } { "Playground" }
            }
            @if (can(Action::Delete) || can(Action::Propose)) && entry.is_some() && inherited.is_none() { a.button href=(page_url("delete")) { "Delete" } }
            @if can(if entry.is_some_and(Entry::is_secret) { Action::Write } else { Action::Propose }) {
                a.button.main href=(entry_link("edit", &target, &[("kind", call.query.text("kind"))])) {
                    @if entry.is_none() { "Create" } @else if inherited.is_some() { "Override" } @else { "Edit" }
                }
            }
        }
    };
    let main = html! {
        nav.tabs aria-label="Environment" {
            @for environment in call.readable() {
                a href=(entry_link("e", &in_environment(&target, environment), &[])) aria-current=[(environment == at.environment).then_some("true")] { (environment) }
            }
        }
        @if let Some(saved) = call.query.number("saved")? { p.notice.good role="status" { "Saved version " (saved) "." } }
        @if !version.is_empty() {
            p.notice { "You are viewing version " (version) ". " a href=(page_url("e")) { "View current version" } }
        } @else if let [deletion, rest @ ..] = versions.as_slice() {
            @if deletion.deleted() && !call.query.has("cursor") {
                p.notice.warn role="status" { "Deleted in " (at.environment) " " (updated_by(deletion)) ". " (text(&deletion.comment)) }
                @if let Some(last) = rest.first() { (roll_back_form(call, last, 0)) }
            }
        }
        @if let Some(from) = inherited {
            p.notice {
                "Inherited from " a href=(entry_link("e", &Target::of(from), &[])) { (from.environment) } ". "
                "No override is set in " (at.environment) "."
            }
        }
        (proposals::pending(call, &target.namespace, &target.environment, Some(&target.key)).await?)
        (rollouts::for_entry(call, &at, inherited).await?)
        div.columns {
            div {
                @match (entry, &value) {
                    (None, _) => p.card { "No value is set in " (at.environment) "." },
                    (Some(entry), None) => (secret(call, &entry.address)),
                    (Some(entry), Some(value)) if entry.is_secret() => (value::render(value)),
                    (Some(_), Some(value)) => { (schema_warnings(call, &target, value).await) (value_panel(call, &target, value, json.map_or(0, str::len))) }
                }
            }
            div {
                @if let Some(entry) = entry { (metadata(call, &target, entry, value.as_ref()).await?) }
                (other_environments(call, &at).await?)
            }
        }
        @if !versions.is_empty() { (history(&target, &versions)) }
        (next_page("Older versions", older.map(|cursor| entry_link("e", &target, &[("cursor", &cursor)]) + "#versions")))
    };
    let page = Page::new(&target.key).in_namespace(&target.namespace, &target.environment);
    let mut page = page
        .actions(actions)
        .script(call.query.has("draft"))
        .preserve_input(entry.is_none())
        .render(call, &main);
    if entry.is_none() {
        *page.status_mut() = StatusCode::NOT_FOUND;
    }
    Ok(page)
}

fn secret(call: &ConsoleCall, at: &Address) -> Markup {
    let address = entry_link("e", &Target::of(at), &[("version", call.query.text("version"))]);
    html! {
        div.card {
            p { "Secret value: ********" }
            @if call.can(Action::Reveal, &at.namespace, at.environment) {
                (button(&address, &[], "Reveal", "secret")) span.hint { " This action is recorded in the audit log." }
            }
        }
    }
}

fn value_panel(call: &ConsoleCall, target: &Target, value: &Tree, bytes: usize) -> Markup {
    let with =
        |field| entry_link("e", target, &[("version", call.query.text("version")), (field, "1")]);
    html! {
        @if call.query.has("json") {
            (listing("Value", &value.pretty()))
        } @else if bytes > FULL_VALUE_BYTES_MAX && !call.query.has("whole") {
            @let lines = value.as_str().map_or_else(|| yaml::shown(value), str::to_owned);
            (listing("Value", &lines[..lines.floor_char_boundary(TRUNCATED_BYTES)]))
            p { "This value has been truncated. " a href=(with("whole")) { "Show all " (bytes >> 10) " KiB" } }
        } @else {
            (value::render(value))
            p { a href=(with("json")) { "View as JSON" } }
        }
    }
}

async fn metadata(
    call: &ConsoleCall,
    target: &Target,
    entry: &Entry,
    value: Option<&Tree>,
) -> Result<Markup> {
    let schema = call.service.schema_for(&call.context(), target).await?;
    let source = Target::of(&entry.address);
    let is_local = source.environment == target.environment;
    let history =
        if is_local { String::new() } else { entry_link("e", &source, &[]) } + "#versions";
    Ok(html! {
        dl.card {
            dt { "Type" } dd { (value.map_or("secret", value::kind)) }
            dt { "Version" }
            dd { (entry.version) ", revision " (entry.revision) br; a href=(version_diff_link(entry)) { "Diff" } " · " a href=(history) { "History" } }
            dt { "Updated" } dd { (updated_by(entry)) (source_rollout(entry)) }
            @if !entry.comment.is_empty() { dt { "Comment" } dd { (text(&entry.comment)) } }
            (details::render(&entry.details))
            @if let Some(name) = search::reference(target) {
                dt { "Used by" } dd { a href=(link(&["search"], &[("q", &name), ("namespace", &target.namespace)])) { "Find references" } }
            }
            dt { "Schema" }
            dd { @if let Some(schema) = schema { a href=(entry_link("schema", target, &[])) { (text(schema.key)) } } @else { "none" } }
            dt { "API" }
            dd { code { (entry_url(&target.namespace, &target.key, &target.environment)) @if !is_local { "&resolve=true" } } }
        }
    })
}

/// Renders the other environments in which this key is set.
async fn other_environments(call: &ConsoleCall, at: &Address) -> Result<Markup> {
    let mut entries = call.service.everywhere(&call.context(), &Target::of(at)).await?;
    entries.retain(|entry| entry.address != *at);
    let rows = entries.iter().map(|entry| {
        let environment = entry.address.environment;
        let diff_url = entry_link("difference", &Target::of(at), &[("env_from", environment.as_str())]);
        [
            html! { a href=(entry_link("e", &Target::of(&entry.address), &[])) { (environment) } small { "version " (entry.version) ", " (updated_by(entry)) } },
            html! { a href=(diff_url) aria-label={ "Compare with " (environment) } { "Compare" } },
        ]
    });
    Ok(
        html! { @if !entries.is_empty() { (table("Other environments", ["Environment", "Action"], rows)) } },
    )
}

/// Renders a link to the rollout that wrote this version, if any.
fn source_rollout(entry: &Entry) -> Markup {
    html! {
        @if let Some(id) = entry.rollout_id() {
            small { "From " a href=(rollout_link(&entry.address, Some(id))) { "rollout " (id) } }
        }
    }
}

fn history(target: &Target, versions: &[Entry]) -> Markup {
    let rows = versions.iter().map(|entry| {
        let version = entry.version.to_string();
        [
            html! {
                @if entry.deleted() { "Version " (version) " " (badge("bad", "deleted")) }
                @else { a.word href=(entry_link("e", target, &[("version", &version)])) { "Version " (version) } }
            },
            absolute_time(entry.updated_at_ms),
            text(&entry.updated_by),
            html! { (text(&entry.comment)) (source_rollout(entry)) },
            text(entry.revision),
            html! {
                a href=(version_diff_link(entry)) aria-label={ "Diff for version " (version) } { "Diff" } " · "
                a.word href=(entry_link("difference", target, &[("from", &version)])) aria-label={ "Compare with current: version " (version) } { "Compare with current" }
            },
        ]
    });
    html! { div #versions { (table("History", ["Version", "Time", "Author", "Comment", "Revision", "Actions"], rows)) } }
}

pub(crate) async fn schema(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    let main = html! {
        @if let Some(schema) = call.service.schema_for(&call.context(), &target).await? {
            p { "New values are validated against schema " code { (text(&schema.key)) } " (version " (schema.version) ")." }
            (listing("Schema", &Tree::parse(schema.schema.as_str()).as_ref().map(yaml::shown).unwrap_or_default()))
        } @else {
            p.card { "No schema is configured for this key. Run " code { "llm-config schema put" } " to add one." }
        }
    };
    Ok(Page::new("Schema").for_entry(&target).render(&call, &main))
}

pub(crate) async fn confirm_delete(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    let request = GetRequest { target: target.clone(), ..GetRequest::default() };
    let entry = call.service.get(&call.context(), request).await?.entry;
    let can = |action| call.can(action, &entry.address.namespace, entry.address.environment);
    let protection = Protection::of(&call, &entry.address);
    let main = html! {
        (policy::notice(&call, &entry.address))
        (rollouts::warning(&call, &target).await?)
        (search::referrers(&call, &target).await?)
        form.card method="post" action=(entry_link("delete", &target, &[])) {
            p {
                "This will delete version " (entry.version) " in " (target.environment) ". "
                @if let Some(next) = entry.address.environment.lookup_order().get(1) { "Applications will fall back to the value in " (next) ", if set. " }
                "You can restore it from “Deleted entries”."
            }
            p { (value::summary(&entry)) }
            (hidden([("expected", &*entry.version.to_string())])) (idempotency_input())
            (comment_input(""))
            div.actions {
                @if can(Action::Delete) && protection.is_none() { button.danger { "Delete" } }
                @if can(Action::Propose) { button name="do" value="propose" { "Propose deletion" } }
            }
            @if can(Action::Delete) { (protection.bypass(&html! { button.danger { "Delete without approval" } })) }
        }
    };
    Ok(Page::new("Delete").for_entry(&target).preserve_input(true).render(&call, &main))
}

pub(crate) async fn delete(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    let request = DeleteRequest {
        target: target.clone(),
        expected_version: call.form.number("expected")?,
        comment: call.form.text("comment").to_owned(),
        idempotency_key: call.form.non_empty("once"),
    };
    if call.form.text("do") == "propose" {
        return proposals::propose(&call, &target, vec![TxnOpRequest::Delete(request)]).await;
    }
    let revision = call.service.delete(&call.context(), request).await?.revision;
    redirect(&entry_link("e", &target, &[("revision", &revision.to_string())]))
}
