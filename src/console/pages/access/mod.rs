//! Pages for tokens, role bindings, blocked users, roles and bans.

mod fields;
mod users;

use llm_config_api::http::HandlerResult;
use llm_config_domain::identity::Owner;
use llm_config_domain::{Action, Credential, Role, Token};
use llm_config_replica::wall_clock_ms;
use llm_config_service::CreateTokenRequest;
use llm_config_service::error::{Result, ServiceError};
use maud::{Markup, html};

use crate::links::{link, redirect};
use crate::request::{ConsoleCall, Fields};
use crate::ui::page::Page;
use crate::ui::widgets::{badge, button, checkbox, relative_time, table, text};
use fields::{format_scope, grant_fields};

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    render_page(&call, Notice::None).await
}

/// The result of the submitted form.
enum Notice {
    None,
    NewToken(String),
    Done(String, Vec<String>),
    Failed(String),
}

async fn render_page(call: &ConsoleCall, notice: Notice) -> HandlerResult {
    let is_admin = call.can_cluster_wide(Action::Auth);
    let context = call.context();
    let mut tokens = call.service.tokens(&context).await?;
    tokens.sort_by(|a, b| (&a.name, a.created_at_ms).cmp(&(&b.name, b.created_at_ms)));
    let (roles, bans) = match is_admin {
        true => (call.service.roles(&context).await?, call.service.bans(&context).await?),
        false => Default::default(),
    };
    let role_names = call.service.grantable_roles(&context);
    let page_url = link(&["access"], &[]);
    let defaults = Fields::parse(if is_admin { b"days=365" } else { b"days=30" });
    let failed_form = |action| {
        Some(&call.form)
            .filter(|form| matches!(notice, Notice::Failed(_)) && form.text("do") == action)
    };
    let users = match is_admin && call.service.issuer().is_some() {
        true => {
            users::sections(call, &role_names, failed_form("bind"), failed_form("block")).await?
        }
        false => Markup::default(),
    };
    let bans: Vec<_> = bans
        .iter()
        .map(|ban| {
            let lift = button(
                &page_url,
                &[("do", "lift"), ("address", &ban.address)],
                "Unban",
                &ban.address,
            );
            [text(&ban.address), text(&ban.reason), relative_time(ban.until_ms), lift]
        })
        .collect();
    let main = html! {
        @if let Notice::Failed(error) = &notice { p.notice.bad role="alert" { (text(error)) } }
        @if let Notice::Done(summary, notes) = &notice {
            div.notice.good role="status" { p { (text(summary)) } @for note in notes { p { "Note: " (text(note)) "." } } }
        }
        @if let Notice::NewToken(new_token_text) = &notice {
            div.notice.good role="status" {
                p { "Token created. Copy it now, because you won't be able to see it again." }
                pre tabindex="0" { (new_token_text) }
            }
        }
        @if call.caller.signed_in_user().is_some() { p { "To use the CLI with your account, run " code { "llm-config login" } "." } }
        (table("Tokens", ["Name", "Roles", "Scope", "Expires", "Created", "Action"], tokens.iter().map(|existing| token(call, existing, &page_url))))
        (new_token(call, failed_form("create").unwrap_or(&defaults), &role_names, &page_url, tokens.iter().map(|token| token.created_at_ms).max().unwrap_or(0)))
        (users)
        @if is_admin {
            (table("Roles", ["Name", "Grants", "Description"], roles.iter().map(role)))
            @if bans.is_empty() {
                p { "No banned addresses." }
            } @else {
                (table("Banned addresses", ["Address", "Reason", "Expires", "Action"], bans))
            }
        }
    };
    Ok(Page::new("Access")
        .preserve_input(!matches!(notice, Notice::NewToken(_)))
        .render(call, &main))
}

fn token(call: &ConsoleCall, token: &Token, page_url: &str) -> [Markup; 6] {
    let label = match &token.credential {
        Credential::Hash(_) if token.prefix.is_empty() => String::new(),
        Credential::Hash(_) => format!("{}…", token.prefix),
        Credential::Certificate(name) => format!("certificate {name}"),
        Credential::Subject(name) => format!("signs in as {name}"),
    };
    let expiry = relative_time(token.expires_at_ms);
    let now_ms = wall_clock_ms();
    [
        html! {
            (text(&token.name))
            @if call.caller.token_id() == Some(&token.id) { " " (badge("good", "current")) }
            @if token.owner == Owner::Service { " " (badge("", "service")) }
            @if token.personal_owner().is_some() { " " (badge("", "personal")) }
            small { (text(label)) }
        },
        text(token.roles.join(", ")),
        text(format_scope(&token.scope)),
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

fn role(role: &Role) -> [Markup; 3] {
    let grants = html! {
        @for grant in &role.grants {
            @let actions: Vec<_> = grant.actions.iter().map(|action| action.as_str()).collect();
            (actions.join(", ")) " (" (text(format_scope(&grant.scope))) ") "
        }
    };
    [text(&role.name), grants, text(&role.description)]
}

fn new_token(
    call: &ConsoleCall,
    form: &Fields,
    roles: &[String],
    page_url: &str,
    newest_ms: u64,
) -> Markup {
    html! {
        form.card method="post" action=(page_url) {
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
            (grant_fields(call, "", form, roles))
            button.main name="do" value="create" { "Create token" }
        }
    }
}

/// Shows the result of a form. If the user can correct an error, the form keeps its input.
async fn report(call: &ConsoleCall, action: &str, result: Result<Notice>) -> HandlerResult {
    let notice = match result {
        Err(
            error @ (ServiceError::InvalidArgument { .. }
            | ServiceError::NotFound { .. }
            | ServiceError::PermissionDenied { action: None, .. }),
        ) => Notice::Failed(format!("Failed to {action}. {error}")),
        result => result?,
    };
    render_page(call, notice).await
}

pub(crate) async fn act(call: ConsoleCall) -> HandlerResult {
    let context = call.context();
    match call.form.text("do") {
        "create" => {
            let create = async {
                reject_resubmission(&call).await?;
                let token = call.service.create_token(&context, parse_token_form(&call)?).await?;
                Ok(token.text.map_or(Notice::None, Notice::NewToken))
            };
            return report(&call, "create token", create.await).await;
        }
        "bind" => {
            let bind = async { users::bind(&call, parse_token_form(&call)?).await };
            return report(&call, "create binding", bind.await).await;
        }
        "block" => return report(&call, "block user", users::block(&call).await).await,
        "unblock" => {
            drop(call.service.unblock_user(&context, users::block_request(&call.form)).await?)
        }
        "unbind" if !call.form.has("sure") => return users::confirm_unbind(&call),
        "unbind" => call.service.delete_binding(&context, call.form.text("name")).await?,
        "revoke" if call.form.text("sure").is_empty() => return confirm_revoke(&call).await,
        "revoke" => call.service.revoke_token(&context, call.form.text("id")).await?,
        "lift" => call.service.lift_ban(&context, call.form.text("address")).await?,
        _ => {
            return Err(ServiceError::invalid(
                "do",
                "expected one of: create, revoke, bind, unbind, block, unblock, lift",
            )
            .into());
        }
    }
    redirect(&link(&["access"], &[]))
}

/// Rejects a resubmitted form, so that reloading the page does not create a duplicate token.
async fn reject_resubmission(call: &ConsoleCall) -> Result<()> {
    let (name, newest_ms) =
        (call.form.text("name").trim(), call.form.number("newest")?.unwrap_or(u64::MAX));
    let tokens = call.service.tokens(&call.context()).await?;
    if tokens.iter().any(|token| token.name == name && token.created_at_ms > newest_ms) {
        let reason = "this token has already been created and cannot be shown again; if you lost it, revoke it and create a new token";
        return Err(ServiceError::invalid("name", reason));
    }
    Ok(())
}

async fn confirm_revoke(call: &ConsoleCall) -> HandlerResult {
    let id = call.form.text("id");
    let tokens = call.service.tokens(&call.context()).await?;
    let Some(token) = tokens.iter().find(|token| token.id == id) else {
        let what = format!("token {id} not found");
        return Err(ServiceError::NotFound { what, revision: None }.into());
    };
    let page_url = link(&["access"], &[]);
    let main = html! {
        p {
            "Any client using the token " strong { (text(&token.name)) } " will immediately lose access."
            @if call.caller.token_id() == Some(&token.id) { " You are currently using this token and will be signed out." }
            @if matches!(token.credential, Credential::Subject(_)) { " The user will fall back to any roles assigned by the identity provider." }
        }
        (button(&page_url, &[("do", "revoke"), ("sure", "yes"), ("id", id)], "Revoke token", &token.name))
    };
    Ok(Page::new("Revoke token").breadcrumb("Access", page_url).render(call, &main))
}

fn parse_token_form(call: &ConsoleCall) -> Result<CreateTokenRequest> {
    if !call.form.has("role") {
        return Err(ServiceError::invalid("roles", "select at least one role"));
    }
    let namespaces = call.form.text("namespaces").split_whitespace();
    Ok(CreateTokenRequest {
        name: call.form.text("name").trim().to_owned(),
        roles: call.form.all("role"),
        namespaces: namespaces.map(str::to_owned).collect(),
        environments: call.form.all("environment"),
        expires_in_seconds: call.form.number("days")?.map(|days| days.saturating_mul(86_400)),
        certificate: None,
        service: call.form.has("service"),
        // Pages from nodes of older releases have this field.
        subject: call.form.non_empty("subject").map(|name| name.trim().to_owned()),
    })
}
