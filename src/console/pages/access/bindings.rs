//! Lists, creates and edits role bindings.

use llm_config_domain::identity::Binding;
use llm_config_service::auth::bindings::{CreateBindingRequest, UpdateBindingRequest};
use llm_config_service::error::Result;
use maud::{Markup, html};

use super::fields::{KEEP, grant_fields, grants, parse_token_form, scope_values};
use super::paging::{filter_form, more, page, prefix};
use super::{Notice, tab_link};
use crate::links::link;
use crate::request::{ConsoleCall, Fields};
use crate::ui::widgets::{button, empty_state, hidden, input, relative_time, select, table, text};

const KINDS: [(&str, &str); 3] = [("user", "User"), ("group", "Group"), ("workload", "Workload")];

pub(super) async fn section(call: &ConsoleCall, failed_form: Option<&Fields>) -> Result<Markup> {
    if let Some(failed) = failed_form {
        return Ok(form(call, failed));
    }
    if let Some(name) = call.query.non_empty("edit") {
        let binding = call.service.binding(&call.context(), &name).await?;
        let fixed = [
            ("binding", name),
            ("grantee", binding.grantee()),
            ("created", binding.created_at_ms.to_string()),
            ("days", KEEP.into()),
        ];
        let values = fixed.into_iter().chain(binding.roles.into_iter().map(|role| ("role", role)));
        let values = values.map(|(name, value)| (name.to_owned(), value));
        return Ok(form(call, &Fields(values.chain(scope_values(&binding.scope, "")).collect())));
    }
    let bindings =
        call.service.binding_page(&call.context(), prefix(call), page(call, "bindings")).await?;
    let columns = ["Name", "Applies to", "Roles", "Effective access", "Expires", "Actions"];
    Ok(html! {
        (filter_form(call, "bindings"))
        @if bindings.items.is_empty() {
            (empty_state("No role bindings found", &html! { "A binding grants roles to a user, a group or a workload." }, "operations/access#role-bindings"))
        } @else { (table("Role bindings", columns, bindings.items.iter().map(|binding| row(call, binding)))) }
        (more(call, "bindings", bindings.next_cursor.as_deref()))
        (form(call, &Fields::default()))
    })
}

fn form(call: &ConsoleCall, form: &Fields) -> Markup {
    let issuers = call.service.issuer().into_iter().flat_map(|jwt| jwt.issuers());
    html! {
        form.card.narrow #new method="post" action=(tab_link("bindings")) {
            @if form.has("created") {
                h2 { "Edit " (text(form.text("binding"))) }
                p { "Changes apply to " (text(form.text("grantee"))) " immediately." }
                (hidden(["binding", "grantee", "created"].map(|name| (name, form.text(name)))))
                (grant_fields(call, form))
                button.main name="do" value="rebind" { "Save binding" }
            } @else {
                h2 { "New role binding" }
                (input("Binding name", "binding", form.text("binding")))
                div.halves {
                    (select("Issuer", "issuer", form.text("issuer"), issuers.map(|(name, _)| (name, name))))
                    (select("Type", "kind", form.text("kind"), KINDS))
                }
                (input("Email address, group or subject", "grantee", form.text("grantee")))
                (input("Required claim of a workload (optional, NAME=VALUE)", "claim", form.text("claim")))
                (grant_fields(call, form))
                button.main name="do" value="bind" { "Create binding" }
            }
        }
    }
}

fn row(call: &ConsoleCall, binding: &Binding) -> [Markup; 6] {
    [
        text(&binding.name),
        html! {
            (text(binding.grantee()))
            small { (text(&binding.issuer)) @if binding.subject.is_empty() { ", has not signed in yet" } }
        },
        text(binding.roles.join(", ")),
        grants(&call.service.binding_permissions(binding).scoped_grants()),
        match binding.expires_at_ms {
            0 => text("never"),
            at_ms if binding.is_expired(call.service.now_ms()) => {
                html! { span.error { "expired " (relative_time(at_ms)) } }
            }
            at_ms => relative_time(at_ms),
        },
        html! {
            div.actions {
                a.button href=(link(&["access"], &[("tab", "bindings"), ("edit", &binding.name)])) aria-label={ "Edit " (binding.name) } { "Edit" }
                (button(&tab_link("bindings"), &[("do", "unbind"), ("name", &binding.name)], "Delete", &binding.name))
            }
        },
    ]
}

pub(super) async fn create(call: &ConsoleCall) -> Result<Notice> {
    let grant = parse_token_form(call)?;
    let field = |name| call.form.text(name).trim().to_owned();
    let [user, group, workload] =
        KINDS.map(|(kind, _)| (field("kind") == kind).then(|| field("grantee")));
    let claim = Some(field("claim")).filter(|claim| !claim.is_empty()).map(|claim| {
        let (name, value) = claim.split_once('=').unwrap_or((&claim, ""));
        (name.to_owned(), value.to_owned())
    });
    let request = CreateBindingRequest {
        claims: claim.into_iter().collect(),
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

pub(super) async fn update(call: &ConsoleCall) -> Result<Notice> {
    let (grant, name) = (parse_token_form(call)?, call.form.text("binding"));
    let request = UpdateBindingRequest {
        name: name.to_owned(),
        created_at_ms: call.form.number("created")?.unwrap_or(0),
        roles: grant.roles,
        namespaces: grant.namespaces,
        environments: grant.environments,
        expires_in_seconds: (call.form.text("days") != KEEP).then_some(grant.expires_in_seconds),
    };
    call.service.update_binding(&call.context(), request).await?;
    Ok(Notice::Done(format!("Saved the binding {name}."), Vec::new()))
}
