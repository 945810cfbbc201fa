//! The entry page, which shows an entry's value, version history and other environments.

use http::StatusCode;
use llm_config_api::http::HandlerResult;
use llm_config_api::http::path::entry_url;
use llm_config_domain::{Action, Address, Entry, Environment};
use llm_config_service::error::Result;
use llm_config_service::{GetRequest, Target};
use llm_config_values::json::Tree;
use llm_config_values::variables::{Declared, is_prompt};
use llm_config_values::yaml;
use maud::{Markup, html};

use super::{environments, search};
use crate::assets::Script;
use crate::links::{entry_link, link, proposal_link, redirect};
use crate::parts::{attention, history, proposals, rollouts};
use crate::request::{ConsoleCall, in_environment};
use crate::ui::advice::schema_warnings;
use crate::ui::icons::{Icon, icon};
use crate::ui::page::Page;
use crate::ui::widgets::{
    button, copyable, environment_tabs, key_name, listing, next_page, table, text, updated_by,
};
use crate::ui::{details, prompt, snippets, value, variant};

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

/// What the page shows about one key in one environment.
struct View<'c> {
    call: &'c ConsoleCall,
    target: Target,
    at: Address,
    /// The requested version, or the effective entry.
    entry: Option<&'c Entry>,
    /// A page of the history, and the cursor for the next page.
    versions: Vec<Entry>,
    older: Option<String>,
    /// The key's entries in other environments.
    others: Vec<Entry>,
}

async fn render_page(
    call: &ConsoleCall,
    entry: Option<&Entry>,
    json: Option<&str>,
) -> HandlerResult {
    let view = View::load(call, entry).await?;
    let View { target, at, .. } = &view;
    let value = json.and_then(Tree::parse);
    let (readable, used) = (call.readable(), call.used().await?);
    let environments = environment_tabs(None, (&readable, &used), Some(at.environment), |other| {
        (text(other), entry_link("e", &in_environment(target, other), &[]))
    });
    let main = html! {
        (environments)
        (view.notices()?)
        (attention::for_entry(call, at).await?)
        (proposals::pending(call, &target.namespace, &target.environment, Some(&target.key)).await?)
        (rollouts::for_entry(call, at, view.inherited()).await?)
        div.columns {
            div { (view.content(value.as_ref(), json.map_or(0, str::len)).await) }
            div { (view.sidebar(value.as_ref()).await?) }
        }
    };
    let actions = match view.version() {
        "" => view.actions().await?,
        _ => view.version_actions(),
    };
    let is_revealed = entry.is_some_and(Entry::is_secret) && value.is_some();
    let mut page = Page::new(&target.key)
        .in_namespace(&target.namespace, &target.environment)
        .actions(actions)
        .script(if is_revealed { Script::None } else { Script::Console })
        .preserve_input(entry.is_none())
        .render(call, &main);
    if entry.is_none() {
        *page.status_mut() = StatusCode::NOT_FOUND;
    }
    Ok(page)
}

impl<'c> View<'c> {
    async fn load(call: &'c ConsoleCall, entry: Option<&'c Entry>) -> Result<Self> {
        let target = call.target()?;
        let at = target.parse()?;
        let (versions, older) = history::versions(call, &at).await?;
        let mut others = call.service.everywhere(&call.context(), &target).await?;
        others.retain(|other| other.address != at);
        Ok(Self { call, target, at, entry, versions, older, others })
    }

    fn version(&self) -> &str {
        self.call.query.text("version")
    }

    fn url(&self, page: &str, query: &[(&str, &str)]) -> String {
        entry_link(page, &self.target, query)
    }

    fn inherited(&self) -> Option<&Address> {
        self.entry.map(|entry| &entry.address).filter(|from| **from != self.at)
    }

    fn can(&self, action: Action) -> bool {
        self.call.can(action, &self.at.namespace, self.at.environment)
    }

    fn revertible(&self) -> Option<&Entry> {
        self.entry.filter(|entry| history::can_roll_back(self.call, &entry.address))
    }

    /// Returns the entry if the caller can roll it back. Rolling back the first version of an override
    /// returns to the inherited value.
    async fn with_previous(&self) -> Result<Option<&Entry>> {
        let Some(entry) = self.revertible() else { return Ok(None) };
        let has_previous = self.call.service.previous_version(entry)? > 0
            || self.call.inherited(&Target::of(&entry.address)).await?.is_some();
        Ok(has_previous.then_some(entry))
    }

    async fn actions(&self) -> Result<Markup> {
        let Self { call, entry, .. } = *self;
        let is_own = entry.is_some() && self.inherited().is_none();
        let can_delete = is_own && (self.can(Action::Delete) || self.can(Action::Propose));
        let can_edit = self.can(if entry.is_some_and(Entry::is_secret) {
            Action::Write
        } else {
            Action::Propose
        });
        let can_preview =
            || entry.and_then(value::tree).is_some_and(|value| is_prompt(&self.target.key, &value));
        let promotion =
            entry.and_then(|entry| promotion_link(call, entry, Environment::Production));
        Ok(html! {
            @if entry.is_some() { a.button href="#code" { "Use in code" } }
            @if let Some(url) = promotion { a.button href=(url) { "Promote to production…" } }
            @if can_delete { a.button href=(self.url("delete", &[])) { (icon(Icon::Trash)) "Delete" } }
            @if let Some(entry) = self.with_previous().await? {
                a.button href=(entry_link("rollback", &Target::of(&entry.address), &[])) {
                    (icon(Icon::Undo)) "Roll back" @if let Some(from) = self.inherited() { " in " (from.environment) }
                }
            }
            @if can_edit {
                a.button.main href=(self.url("edit", &[("kind", call.query.text("kind"))])) {
                    (icon(Icon::Edit)) @if entry.is_none() { "Create" } @else if is_own { "Edit" } @else { "Override" }
                }
            } @else if can_preview() { a.button href=(self.url("edit", &[])) { "Preview" } }
        })
    }

    fn version_actions(&self) -> Markup {
        let is_old = |old: &&Entry| {
            self.versions.first().is_some_and(|latest| latest.version != old.version)
        };
        html! {
            a.button href=(self.url("difference", &[("from", self.version())])) { "Compare with current" }
            @if let Some(old) = self.revertible().filter(is_old) {
                a.button href=(history::rollback_link(old)) { (icon(Icon::Undo)) "Roll back to this version" }
            }
        }
    }

    fn notices(&self) -> Result<Markup> {
        let Self { call, at, .. } = self;
        let deletion =
            self.versions.first().filter(|latest| latest.deleted() && !call.query.has("cursor"));
        let restorable = self.versions.get(1).filter(|_| history::can_roll_back(call, at));
        Ok(html! {
            @if let Some(saved) = call.query.number("saved")? { p.notice.good role="status" { "Saved version " (saved) "." } }
            @if call.query.has("earlier_secret") {
                p.notice.warn role="alert" { "The value that you saved is an earlier secret, which may have been revoked." }
            }
            @if !self.version().is_empty() {
                p.notice { "You are viewing version " (self.version()) ". " a href=(self.url("e", &[])) { "View current version" } }
            } @else if let Some(deletion) = deletion {
                div.notice.warn role="status" {
                    div { "Deleted in " (at.environment) " " (updated_by(deletion)) ". " (text(history::comment(deletion))) }
                    @if let Some(last) = restorable {
                        div.actions { a.button href=(history::rollback_link(last)) { (icon(Icon::Undo)) "Restore…" } }
                    }
                }
            }
            @if let Some(from) = self.inherited() {
                p.notice {
                    "Inherited from " a href=(entry_link("e", &Target::of(from), &[])) { (from.environment) } ". "
                    "No override is set in " (at.environment) "."
                }
            }
        })
    }

    async fn content(&self, value: Option<&Tree>, bytes: usize) -> Markup {
        let Self { call, target, at, .. } = self;
        html! {
            @match (self.entry, value) {
                (None, _) => p.card.actions {
                    "No value is set in " (at.environment) "."
                    @for other in &self.others {
                        @if let Some(url) = promotion_link(call, other, at.environment) { a.button href=(url) { "Promote from " (other.address.environment) "…" } }
                    }
                },
                (Some(entry), None) => (secret(call, &entry.address)),
                (Some(entry), Some(value)) if entry.is_secret() => (value::render(value)),
                (Some(_), Some(value)) => { (schema_warnings(call, target, value).await) (value_panel(call, target, value, bytes)) }
            }
            @if let Some(entry) = self.entry.filter(|_| self.version().is_empty()) { (snippets::render(at, entry, call.query.text("sdk"))) }
        }
    }

    async fn sidebar(&self, value: Option<&Tree>) -> Result<Markup> {
        let older =
            self.older.as_ref().map(|cursor| self.url("e", &[("cursor", cursor)]) + "#versions");
        Ok(html! {
            @if let Some(entry) = self.entry { (metadata(self.call, &self.target, entry, value).await?) }
            (other_environments(&self.at, &self.others))
            @if !self.versions.is_empty() {
                div.card #versions { h2 { "History" } (history::list(self.call, &self.versions).await?) (next_page("Older versions", older)) }
            }
        })
    }
}

/// Returns the URL of the plan that promotes an entry, unless one of the two environments inherits
/// from the other.
fn promotion_link(call: &ConsoleCall, source: &Entry, to: Environment) -> Option<String> {
    let at = &source.address;
    let is_related = to.reads(at.environment) || at.environment.reads(to);
    let can_promote =
        !is_related && !source.is_secret() && call.can(Action::Propose, &at.namespace, to);
    can_promote.then(|| environments::key_promotion_link(&Target::of(at), to))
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
            (copyable("value", &value.pretty()))
        } @else if bytes > FULL_VALUE_BYTES_MAX && !call.query.has("whole") {
            @let lines = value.as_str().map_or_else(|| yaml::shown(value), str::to_owned);
            (listing("Value", &lines[..lines.floor_char_boundary(TRUNCATED_BYTES)]))
            p { "This value has been truncated. " a href=(with("whole")) { "Show all " (bytes >> 10) " KiB" } }
        } @else {
            @match value.as_str().filter(|_| is_prompt(&target.key, value)) {
                Some(lines) => div.card.prose { (prompt::highlight_variables(lines, Some(&Declared::of(value)))) },
                None => (value::render(value)),
            }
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
    Ok(html! {
        dl.card {
            dt { "Type" } dd { (value.map_or("secret", value::kind)) }
            dt { "Version" }
            dd { (entry.version) ", revision " (entry.revision) @if !is_local { " · " a href={ (entry_link("e", &source, &[])) "#versions" } { "History" } } }
            @if let Some(variant) = variant::of(entry) { dt { "Variant" } dd { code { (variant) } small { "Identifies this version in SDK traces." } } }
            dt { "Updated" } dd { (updated_by(entry)) }
            @let comment = history::comment(entry);
            @if !comment.is_empty() { dt { "Comment" } dd { (text(comment)) } }
            (details::render(&entry.details))
            @if let Some(name) = search::reference(target) {
                dt { "Used by" } dd { a href=(link(&["search"], &[("q", &name), ("namespace", &target.namespace)])) { "Find references" } }
            }
            dt { "Schema" }
            dd { @if let Some(schema) = schema { a href=(entry_link("schema", target, &[])) { (key_name(schema.key)) } } @else { "none" } }
            dt { "API" }
            dd { code { (entry_url(&target.namespace, &target.key, &target.environment)) @if !is_local { "&resolve=true" } } }
        }
    })
}

/// Renders the other environments in which this key is set.
fn other_environments(at: &Address, entries: &[Entry]) -> Markup {
    let rows = entries.iter().map(|entry| {
        let environment = entry.address.environment;
        let diff_url = entry_link("difference", &Target::of(at), &[("env_from", environment.as_str())]);
        [
            html! { a href=(entry_link("e", &Target::of(&entry.address), &[])) { (environment) } small { "version " (entry.version) ", " (updated_by(entry)) } },
            html! { a href=(diff_url) aria-label={ "Compare with " (environment) } { "Compare" } },
        ]
    });
    html! { @if !entries.is_empty() { (table("Other environments", ["Environment", "Action"], rows)) } }
}

/// Redirects to the schema that applies to an entry.
pub(crate) async fn schema(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    redirect(&match call.service.schema_for(&call.context(), &target).await? {
        Some(schema) => {
            link(&["schemas", schema.namespace.as_str()], &[("key", schema.key.as_str())])
        }
        None => link(&["schemas", &target.namespace], &[]),
    })
}
