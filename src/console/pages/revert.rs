//! Pages that roll back, restore or delete an entry. Their diffs show what will happen.

use llm_config_api::http::HandlerResult;
use llm_config_domain::{Action, Entry};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    DeleteRequest, GetRequest, RollbackRequest, SetRequest, Target, TxnOpRequest,
};
use maud::{Markup, html};

use super::search;
use crate::links::{entry_link, redirect};
use crate::parts::policy::{self, Protection};
use crate::parts::{confirmation, history, proposals, rollouts};
use crate::request::ConsoleCall;
use crate::ui::difference::DiffView;
use crate::ui::page::Page;
use crate::ui::prompt::new_variable_warning;
use crate::ui::widgets::{comment_input, hidden, idempotency_input, text, updated_by};
use crate::ui::{details, value};

/// Previews a rollback to `version`, which defaults to the previous one. If the entry didn't exist
/// at that version, the rollback deletes it.
pub(crate) async fn confirm_rollback(call: ConsoleCall) -> HandlerResult {
    let target = call.target()?;
    let at = target.parse()?;
    let versions = history::versions(&call, &at).await?.0;
    let Some(latest) = versions.first() else { return redirect(&entry_link("e", &target, &[])) };
    let version = call.query.number("version")?.unwrap_or(latest.version - 1);
    if version == 0 || versions.iter().any(|old| old.version == version && old.deleted()) {
        return deletion_page(&call, true).await;
    }
    let request =
        GetRequest { target: target.clone(), version: Some(version), ..GetRequest::default() };
    let old = call.service.get(&call.context(), request).await?.entry;
    let current = call.effective(&target).await?;
    let (title, verb, expected) = match latest.deleted() {
        true => ("Restore", "Restore", 0),
        false => ("Roll back", "Roll back to", latest.version),
    };
    let can = |action| call.can(action, &at.namespace, at.environment);
    let protection =
        if can(Action::Rollback) { Protection::of(&call, &at) } else { Protection::Enforced };
    let can_propose = !protection.is_none() && can(Action::Propose) && !old.is_secret();
    let form = html! {
        form.card method="post" action=(entry_link("difference", &target, &[])) {
            p { "The value from version " (version) " will be saved as version " (latest.version + 1) "." }
            (hidden([("version", &*version.to_string()), ("expected", &expected.to_string())])) (idempotency_input())
            (actions(&call, &target, protection, &Labels {
                comment: &format!("{verb} version {version}"),
                apply: html! { button.main { (verb) " version " (version) } },
                propose: can_propose.then_some("Propose rollback"),
                permission: Action::Rollback,
            })?)
        }
    };
    let main = html! {
        (policy::notice(&call, &at)) (rollouts::warning(&call, &target).await?)
        div.columns {
            div {
                p.card {
                    "The latest change was made " (updated_by(latest))
                    @if latest.comment.is_empty() { "." } @else { ": " (text(&latest.comment)) }
                }
                (outcome(&target, current.as_deref(), Some(&old)))
            }
            div { (form) div.card { h2 { "History" } (history::list(&call, &versions)) } }
        }
    };
    Ok(Page::new(title).for_entry(&target).preserve_input(true).render(&call, &main))
}

struct Labels<'a> {
    comment: &'a str,
    /// The button that applies the change directly.
    apply: Markup,
    propose: Option<&'a str>,
    /// The permission that the direct change needs.
    permission: Action,
}

/// Renders the ways in which the caller can make the change, or the permission that is missing.
fn actions(
    call: &ConsoleCall,
    target: &Target,
    protection: Protection,
    labels: &Labels<'_>,
) -> Result<Markup> {
    let (at, is_direct) = (target.parse()?, protection != Protection::Enforced);
    let missing = if call.can(labels.permission, &at.namespace, at.environment) {
        Action::Bypass
    } else {
        labels.permission
    };
    Ok(html! {
        @if is_direct { p { (confirmation::effect(at.environment)) @if labels.propose.is_some() { " A proposal waits for approval instead." } } }
        @else { p.notice.warn { "To do this immediately, you need the " code { (missing) } " permission. Ask an administrator" @if labels.propose.is_some() { ", or submit a proposal" } "." } }
        @if is_direct || labels.propose.is_some() { (comment_input(labels.comment)) }
        @if protection == Protection::Bypassable { (policy::reason_input()) }
        div.actions {
            @if is_direct { (labels.apply) }
            @if let Some(label) = labels.propose { button.main[!is_direct] name="do" value="propose" formnovalidate { (label) } }
            a.button href=(entry_link("e", target, &[])) { "Cancel" }
        }
    })
}

/// Renders the diff from what applications read now to what they will read.
fn outcome(target: &Target, now: Option<&Entry>, after: Option<&Entry>) -> Markup {
    let name = |when: &str, entry: Option<&Entry>| match entry {
        None => format!("{when}: no value"),
        Some(entry) if entry.address.environment.as_str() == target.environment => {
            format!("{when}: version {}", entry.version)
        }
        Some(entry) => format!("{when}: inherited from {}", entry.address.environment),
    };
    let names = [name("Now", now), name("After", after)];
    let diff_view = DiffView([&names[0], &names[1]], false);
    html! {
        @if let Some(after) = after.and_then(value::tree) { (new_variable_warning(now.and_then(value::tree).as_ref(), &after, "").unwrap_or_default()) }
        (diff_view.entries([now, after]))
        @if let (Some(now), Some(after)) = (now, after) { (details::render_diff(diff_view, [&now.details, &after.details])) }
    }
}

pub(crate) async fn roll_back(call: ConsoleCall) -> HandlerResult {
    let (target, expected_version) = (call.target()?, call.form.number("expected")?);
    let version = call
        .form
        .number("version")?
        .ok_or_else(|| ServiceError::invalid("version", "is required"))?;
    let comment = call
        .form
        .non_empty("comment")
        .unwrap_or_else(|| format!("rolled back to version {version}"));
    if call.form.text("do") == "propose" {
        let unavailable = || ServiceError::invalid("version", "has no value that can be proposed");
        let old = call.entry(&target, Some(version)).await?.ok_or_else(unavailable)?;
        let set = SetRequest {
            target: target.clone(),
            value: value::json(&old).ok_or_else(unavailable)?.to_owned().into(),
            details: old.details.clone(),
            comment,
            expected_version,
            ..SetRequest::default()
        };
        return proposals::propose(&call, &target, vec![TxnOpRequest::Set(set)]).await;
    }
    let idempotency_key = call.form.non_empty("once");
    let request = RollbackRequest { target, version, expected_version, comment, idempotency_key };
    history::saved(&call, &call.service.rollback(&call.context(), request).await?.entry)
}

pub(crate) async fn confirm_delete(call: ConsoleCall) -> HandlerResult {
    deletion_page(&call, false).await
}

async fn deletion_page(call: &ConsoleCall, is_rollback: bool) -> HandlerResult {
    let target = call.target()?;
    let request = GetRequest { target: target.clone(), ..GetRequest::default() };
    let entry = call.service.get(&call.context(), request).await?.entry;
    let (at, inherited) = (&entry.address, call.inherited(&target).await?);
    let can = |action| call.can(action, &at.namespace, at.environment);
    let protection =
        if can(Action::Delete) { Protection::of(call, at) } else { Protection::Enforced };
    let title = if is_rollback { "Roll back" } else { "Delete" };
    let main = html! {
        (policy::notice(call, at))
        (rollouts::warning(call, &target).await?)
        (search::referrers(call, &target).await?)
        div.columns {
            div { (outcome(&target, Some(&entry), inherited.as_deref())) }
            form.card.sticky method="post" action=(entry_link("delete", &target, &[])) {
                p {
                    @if is_rollback { "This entry didn't exist before, so there is no earlier version. " }
                    "This will delete version " (entry.version) " in " (at.environment) ". "
                    @if let Some(next) = &inherited { "Applications will fall back to the value in " (next.address.environment) ". " }
                    "You can restore it from “Deleted entries”."
                }
                (hidden([("expected", &*entry.version.to_string())])) (idempotency_input())
                (actions(call, &target, protection, &Labels {
                    comment: if is_rollback { "Roll back the new entry" } else { "" },
                    apply: html! { button.danger { "Delete" } },
                    propose: can(Action::Propose).then_some("Propose deletion"),
                    permission: Action::Delete,
                })?)
            }
        }
    };
    Ok(Page::new(title).for_entry(&target).preserve_input(true).render(call, &main))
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
