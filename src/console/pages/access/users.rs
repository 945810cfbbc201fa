//! The role bindings and blocked users on the Access page.

use llm_config_api::http::HandlerResult;
use llm_config_domain::identity::Binding;
use llm_config_replica::wall_clock_ms;
use llm_config_service::CreateTokenRequest;
use llm_config_service::auth::bindings::CreateBindingRequest;
use llm_config_service::auth::users::{BlockRequest, UserStatus};
use llm_config_service::error::Result;
use maud::{Markup, html};

use super::Notice;
use super::fields::{format_scope, grant_fields};
use crate::request::{ConsoleCall, Fields};
use crate::ui::page::Page;
use crate::ui::widgets::{button, input, relative_time, select, table, text};

const PAGE: &str = "/console/access";
const KINDS: [(&str, &str); 3] = [("user", "User"), ("group", "Group"), ("workload", "Workload")];

pub(super) async fn sections(
    call: &ConsoleCall,
    roles: &[String],
    binding_form: Option<&Fields>,
    block_form: Option<&Fields>,
) -> Result<Markup> {
    let bindings = call.service.bindings(&call.context()).await?;
    let blocked = call.service.blocked_users(&call.context()).await?;
    let issuers = call.service.issuer().into_iter().flat_map(|jwt| jwt.issuers());
    let empty = Fields::default();
    let (form, block_form) = (binding_form.unwrap_or(&empty), block_form.unwrap_or(&empty));
    Ok(html! {
        @if bindings.is_empty() {
            p { "No role bindings." }
        } @else {
            (table("Role bindings", ["Name", "Applies to", "Roles", "Scope", "Expires", "Action"], bindings.iter().map(binding_row)))
        }
        form.card method="post" action=(PAGE) {
            h2 { "New role binding" }
            (input("Binding name", "binding", form.text("binding")))
            (select("Issuer", "issuer", form.text("issuer"), issuers.map(|(name, _)| (name, name))))
            (select("Type", "kind", form.text("kind"), KINDS))
            (input("Email address, group or subject", "grantee", form.text("grantee")))
            (grant_fields(call, "binding-", form, roles))
            button.main name="do" value="bind" { "Create binding" }
        }
        @if !blocked.is_empty() {
            (table("Blocked users", ["User", "Reason", "Blocked", "Action"], blocked.iter().filter_map(block_row)))
        }
        form.card method="post" action=(PAGE) {
            h2 { "Block a user" }
            p.hint { "The user is signed out everywhere, and their personal tokens stop working." }
            (input("User name or subject", "user", block_form.text("user")))
            (input("Reason", "reason", block_form.text("reason")))
            button name="do" value="block" { "Block user" }
        }
    })
}

fn binding_row(binding: &Binding) -> [Markup; 6] {
    [
        text(&binding.name),
        html! {
            (text(binding.grantee()))
            small { (text(&binding.issuer)) @if binding.subject.is_empty() { ", has not signed in yet" } }
        },
        text(binding.roles.join(", ")),
        text(format_scope(&binding.scope)),
        match binding.expires_at_ms {
            0 => text("never"),
            at_ms if binding.is_expired(wall_clock_ms()) => {
                html! { span.error { "expired " (relative_time(at_ms)) } }
            }
            at_ms => relative_time(at_ms),
        },
        button(PAGE, &[("do", "unbind"), ("name", &binding.name)], "Delete", &binding.name),
    ]
}

fn block_row(UserStatus { profile, block }: &UserStatus) -> Option<[Markup; 4]> {
    let (block, id, name) = (block.as_ref()?, &profile.id, profile.display_name());
    Some([
        html! { (text(name)) small { (text(&id.subject)) " at " (text(&id.issuer)) } },
        text(&block.reason),
        html! { (relative_time(block.created_at_ms)) " by " (text(&block.created_by)) },
        button(
            PAGE,
            &[("do", "unblock"), ("user", &id.subject), ("issuer", &id.issuer)],
            "Unblock",
            name,
        ),
    ])
}

/// Creates a binding with the roles, scope and expiration of `grant`.
pub(super) async fn bind(call: &ConsoleCall, grant: CreateTokenRequest) -> Result<Notice> {
    let field = |name| call.form.text(name).trim().to_owned();
    let [user, group, workload] =
        KINDS.map(|(kind, _)| (field("kind") == kind).then(|| field("grantee")));
    let request = CreateBindingRequest {
        name: field("binding"),
        user,
        group,
        workload,
        issuer: field("issuer"),
        roles: grant.roles,
        namespaces: grant.namespaces,
        environments: grant.environments,
        expires_in_seconds: grant.expires_in_seconds,
    };
    let (binding, notes) = call.service.create_binding(&call.context(), request).await?;
    Ok(Notice::Done(format!("Created the binding {}.", binding.name), notes))
}

pub(super) fn confirm_unbind(call: &ConsoleCall) -> HandlerResult {
    let name = call.form.text("name");
    let main = html! {
        p { "Everyone who has roles through the binding " strong { (text(name)) } " will immediately lose them." }
        (button(PAGE, &[("do", "unbind"), ("sure", "yes"), ("name", name)], "Delete binding", name))
    };
    Ok(Page::new("Delete binding").breadcrumb("Access", PAGE.to_owned()).render(call, &main))
}

pub(super) fn block_request(form: &Fields) -> BlockRequest {
    let [user, issuer, reason] =
        ["user", "issuer", "reason"].map(|name| form.text(name).trim().to_owned());
    BlockRequest { user, issuer, reason, ..BlockRequest::default() }
}

pub(super) async fn block(call: &ConsoleCall) -> Result<Notice> {
    let (user, tokens) =
        call.service.block_user(&call.context(), block_request(&call.form)).await?;
    let notes = tokens.iter().map(|name| format!("the personal token {name} no longer works"));
    Ok(Notice::Done(format!("Blocked {}.", user.profile.display_name()), notes.collect()))
}
