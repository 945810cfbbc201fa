//! Lists, creates and revokes tokens.

use llm_config_api::http::HandlerResult;
use llm_config_domain::identity::Owner;
use llm_config_domain::{Action, Credential, Token, query};
use llm_config_service::CreateTokenRequest;
use llm_config_service::error::{Result, ServiceError};
use maud::{Markup, html};

use super::fields::{grant_fields, grants, parse_token_form};
use super::paging::{filter_form, more, page, prefix};
use super::{Notice, confirm, tab_link};
use crate::request::{ConsoleCall, Fields};
use crate::ui::widgets::{badge, button, checkbox, empty_state, relative_time, table, text};

pub(super) async fn section(call: &ConsoleCall, failed_form: Option<&Fields>) -> Result<Markup> {
    let tokens =
        call.service.token_page(&call.context(), prefix(call), page(call, "tokens")).await?;
    let newest_ms = newest_ms(call)?;
    let defaults =
        Fields::parse(if call.can_cluster_wide(Action::Auth) { b"days=365" } else { b"days=30" });
    let (page_url, columns) =
        (tab_link(""), ["Name", "Roles", "Effective access", "Expires", "Created", "Action"]);
    Ok(html! {
        @if failed_form.is_none() {
            @if call.caller.signed_in_user().is_some() { p { "To use the CLI with your account, run " code { "llm-config login" } "." } }
            (filter_form(call, "tokens"))
            @if tokens.items.is_empty() {
                (empty_state("No tokens found", &html! { "Applications and scripts authenticate with a token." }, "operations/access#tokens"))
            } @else { (table("Tokens", columns, tokens.items.iter().map(|existing| token(call, existing, &page_url)))) }
            (more(call, "tokens", tokens.next_cursor.as_deref()))
        }
        (new_token(call, failed_form.unwrap_or(&defaults), &page_url, newest_ms))
    })
}

fn token(call: &ConsoleCall, token: &Token, page_url: &str) -> [Markup; 6] {
    let label = match &token.credential {
        Credential::Hash(_) if token.prefix.is_empty() => String::new(),
        Credential::Hash(_) => format!("{}…", token.prefix),
        Credential::Certificate(name) => format!("certificate {name}"),
        Credential::Subject(name) => format!("signs in as {name}"),
    };
    let expiry = relative_time(token.expires_at_ms);
    let now_ms = call.service.now_ms();
    [
        html! {
            (text(&token.name))
            @if call.caller.token_id() == Some(&token.id) { " " (badge("good", "current")) }
            @if token.owner == Owner::Service { " " (badge("", "service")) }
            @if token.personal_owner().is_some() { " " (badge("", "personal")) }
            small { (text(label)) }
        },
        text(token.roles.join(", ")),
        grants(&call.service.token_permissions(token).scoped_grants()),
        if token.expires_at_ms == 0 {
            text("never")
        } else if token.is_expired(now_ms) {
            html! { span.error { "expired " (expiry) } }
        } else if token.warn_from_ms().is_some_and(|from_ms| from_ms <= now_ms) {
            html! { span.error { (expiry) } }
        } else {
            expiry
        },
        html! { (relative_time(token.created_at_ms)) " by " (text(&token.created_by)) },
        button(page_url, &[("do", "revoke"), ("id", &token.id)], "Revoke", &token.name),
    ]
}

fn new_token(call: &ConsoleCall, form: &Fields, page_url: &str, newest_ms: u64) -> Markup {
    html! {
        form.card.narrow #new method="post" action=(page_url) {
            h2 { "New token" }
            input type="hidden" name="newest" value=(newest_ms);
            div.field {
                label for="name" { "Name" }
                input id="name" name="name" value=(form.text("name")) required maxlength="128";
            }
            @if call.caller.signed_in_user().is_some() {
                p.hint { "A personal token acts for you, for example in an agent. It stops working when you lose access." }
            }
            @if call.can_cluster_wide(Action::Auth) {
                p { (checkbox("Service token: for an application, independent of you, and never counted as a person", "service", form.has("service"))) }
            }
            (grant_fields(call, form))
            button.main name="do" value="create" { "Create token" }
        }
    }
}

pub(super) async fn create(call: &ConsoleCall) -> Result<Notice> {
    reject_resubmission(call).await?;
    issue(call, parse_token_form(call)?).await
}

pub(super) async fn issue(call: &ConsoleCall, request: CreateTokenRequest) -> Result<Notice> {
    let token = call.service.create_token(&call.context(), request).await?;
    let has_access = !call.service.token_permissions(&token.token).scoped_grants().is_empty();
    Ok(token.text.map_or(Notice::None, |token| Notice::NewToken { token, has_access }))
}

/// Returns the value of a form's `newest` field, which [`reject_resubmission`] checks.
pub(super) fn newest_ms(call: &ConsoleCall) -> Result<u64> {
    Ok(query::meta(&call.service.replica().view())?.last_time_ms)
}

/// Rejects a resubmitted form, so that reloading the page does not create a duplicate token.
pub(super) async fn reject_resubmission(call: &ConsoleCall) -> Result<()> {
    let (name, newest_ms) =
        (call.form.text("name").trim(), call.form.number("newest")?.unwrap_or(u64::MAX));
    if call.service.has_newer_token(&call.context(), name, newest_ms).await? {
        let reason = "this token has already been created and cannot be shown again; if you lost it, revoke it and create a new token";
        return Err(ServiceError::invalid("name", reason));
    }
    Ok(())
}

pub(super) async fn confirm_revoke(call: &ConsoleCall) -> HandlerResult {
    let token = call.service.token(&call.context(), call.form.text("id")).await?;
    confirm(
        call,
        "",
        "Revoke token",
        &html! {
            "Any client using the token " strong { (text(&token.name)) } " will immediately lose access."
            @if call.caller.token_id() == Some(&token.id) { " You are currently using this token and will be signed out." }
            @if matches!(token.credential, Credential::Subject(_)) { " The user will then have only the roles that bindings grant." }
        },
    )
}
