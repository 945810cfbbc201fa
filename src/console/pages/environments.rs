//! Handlers for comparing two environments and promoting entries between them in a single
//! transaction.

use std::collections::BTreeMap;

use llm_config_api::http::HandlerResult;
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Action, Entry, Environment};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{ListRequest, SetRequest, Target, TxnOpRequest, TxnRequest, environment};
use maud::{Markup, html};

use super::check::locate_violation;
use crate::links::{entry_link, link, redirect, revision_link};
use crate::parts::policy::{self, Protection};
use crate::parts::{confirmation, proposals, rollouts};
use crate::request::{ConsoleCall, from_cursor, in_environment};
use crate::ui::advice::schema_warnings;
use crate::ui::difference::DiffView;
use crate::ui::page::Page;
use crate::ui::prompt::new_variable_warning;
use crate::ui::value;
use crate::ui::widgets::{comment_input, idempotency_input, input, next_page, select, text};

/// Maximum number of differing entries shown per page.
const SHOWN_MAX: usize = 50;
/// Values larger than this link to a separate diff page instead of being compared inline.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of bytes read from each environment.
const READ_BYTES_MAX: usize = 32 << 20;

fn selected_environments(call: &ConsoleCall) -> Result<[Environment; 2]> {
    let side = |field, default, other: Option<&Environment>| match call.query.text(field) {
        "" if call.readable().contains(&default) => Ok(default),
        "" => Ok(other.copied().unwrap_or(default)),
        name => environment(name),
    };
    Ok([
        side("from", Environment::Staging, call.readable().first())?,
        side("to", Environment::Production, call.readable().last())?,
    ])
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    render_page(call, &[]).await
}

/// Renders the comparison. After a failed promotion, also shows `errors` and preserves the
/// selection.
async fn render_page(call: ConsoleCall, errors: &[String]) -> HandlerResult {
    let selected = call.form.all("entry");
    let (namespace, [from, to]) = (call.namespace()?, selected_environments(&call)?);
    let (name, prefix) = (namespace.as_str(), call.query.text("in"));
    let mut pairs = BTreeMap::<String, [Option<Entry>; 2]>::new();
    for (side, env) in [from, to].into_iter().enumerate() {
        for entry in effective(&call, name, env).await? {
            let key = entry.address.key.to_string();
            pairs.entry(key).or_default()[side] = Some(entry);
        }
    }
    let all = pairs.len();
    pairs.retain(|_, pair| match pair {
        [Some(left), Some(right)] => {
            left.value != right.value
                && !value::tree(left)
                    .zip(value::tree(right))
                    .is_some_and(|(left, right)| left.same(&right))
        }
        _ => true,
    });
    let differing = pairs.len();
    let pairs = pairs.split_off(call.query.text("start"));
    let page_url = |start| {
        link(
            &["compare", name],
            &[("from", from.as_str()), ("to", to.as_str()), ("in", prefix), ("start", start)],
        )
    };
    let environments = || call.readable().into_iter().map(|env| (env.as_str(), env.as_str()));
    let [has_write, can_propose] =
        [Action::Write, Action::Propose].map(|action| call.can(action, &namespace, to));
    let protection = Protection::of(&call, &namespace.any_key(to));
    let can_write = has_write && protection.is_none();
    let main = html! {
        @if let Some(revision) = call.query.number("revision")? { p.notice.good role="status" { "Promoted in " a href=(revision_link(revision)) { "revision " (revision) } "." } }
        @if !errors.is_empty() {
            div.notice.bad role="alert" { strong { "No entries were promoted." } ul { @for error in errors { li { (text(error)) } } } }
        }
        form.row {
            (select("From", "from", from.as_str(), environments())) (select("To", "to", to.as_str(), environments()))
            (input("Key prefix", "in", prefix))
            button { "Compare" }
        }
        (policy::notice(&call, &namespace.any_key(to)))
        p { (differing) " of " (all) " entries differ, including inherited values." }
        form method="post" action=(page_url("")) {
            @for (key, pair) in pairs.iter().take(SHOWN_MAX) {
                @let target = Target { namespace: name.to_owned(), key: key.clone(), environment: to.to_string() };
                div.card {
                    (row(&target, from, pair, can_propose, &selected))
                    (rollouts::warning(&call, &target).await?)
                    @if let Some(source) = pair[0].as_ref().and_then(value::tree) {
                        (schema_warnings(&call, &target, &source).await)
                        (new_variable_warning(pair[1].as_ref().and_then(value::tree).as_ref(), &source, "").unwrap_or_default())
                    }
                }
            }
            @if can_propose && !pairs.is_empty() {
                div.card {
                    // Pressing Enter in the bypass reason must not create a proposal.
                    button hidden disabled { "Select an action" }
                    (confirmation::request(to)) (idempotency_input()) (comment_input(call.form.text("comment")))
                    div.actions {
                        @if can_write { button.main { "Promote selected to " (to) } }
                        button.main[!can_write] name="do" value="propose" { "Propose selected" }
                    }
                    @if has_write { (protection.bypass(&html! { button.danger { "Promote without approval" } })) }
                }
            }
        }
        (next_page("Next page", pairs.keys().nth(SHOWN_MAX).map(|key| page_url(key))))
    };
    Ok(Page::new("Compare environments")
        .in_namespace(name, to.as_str())
        .preserve_input(true)
        .render(&call, &main))
}

/// Returns the effective entries in an environment, including inherited entries.
async fn effective(call: &ConsoleCall, namespace: &str, env: Environment) -> Result<Vec<Entry>> {
    let (mut entries, mut cursor) = (Vec::new(), None);
    while entries.iter().map(Entry::size).sum::<usize>() <= READ_BYTES_MAX {
        let request = ListRequest {
            namespace: namespace.to_owned(),
            environment: env.to_string(),
            prefix: call.query.text("in").to_owned(),
            resolve: true,
            page: from_cursor(cursor, 1_000),
            ..ListRequest::default()
        };
        let page = call.service.list(&call.context(), request).await?;
        entries.extend(page.items.into_iter().filter(|entry| rollout(entry).is_none()));
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(entries);
        }
    }
    Err(ServiceError::invalid(
        "namespace",
        "too large to compare; open a directory in the namespace and compare that instead",
    ))
}

fn row(
    target: &Target,
    from: Environment,
    pair: &[Option<Entry>; 2],
    can_propose: bool,
    selected: &[String],
) -> Markup {
    let [source, current] = pair.each_ref().map(Option::as_ref);
    let existing = current.filter(|entry| entry.address.environment.as_str() == target.environment);
    let can_copy = can_propose && !pair.iter().flatten().any(Entry::is_secret);
    let page = entry_link("difference", target, &[("env_from", from.as_str())]);
    html! {
        div.heading {
            h2 { a href=(page) { (text(&target.key)) } }
            @if source.is_none() { span.badge.warn { "not in " (from) } }
            @if current.is_none() { span.badge.warn { "not in " (target.environment) } }
            @if let Some(source) = source.filter(|_| can_copy) {
                label.actions {
                    // Include both versions so that the promotion applies exactly the diff shown.
                    @let choice = format!("{} {} {} {}", source.address.environment, source.version, existing.map_or(0, |existing| existing.version), target.key);
                    input type="checkbox" name="entry" aria-label={ "Promote " (target.key) } value=(choice) checked[selected.contains(&choice)];
                    "Promote"
                }
            }
        }
        @if pair.iter().flatten().all(|entry| entry.size() <= INLINE_BYTES_MAX) {
            (DiffView([&format!("{} (current)", target.environment), &format!("from {from}")], false).entries([current, source]))
        } @else {
            p { "This value is too large to display inline. " a href=(page) { "View diff" } }
        }
    }
}

pub(crate) async fn promote(call: ConsoleCall) -> HandlerResult {
    let (namespace, [from, to], selected) =
        (call.namespace()?, selected_environments(&call)?, call.form.all("entry"));
    let invalid_selection =
        || ServiceError::invalid("entry", format!("select between 1 and {SHOWN_MAX} entries"));
    if !(1..=SHOWN_MAX).contains(&selected.len()) {
        return render_page(call, &["Select the entries to promote.".into()]).await;
    }
    let (mut success, mut targets) = (Vec::new(), Vec::new());
    for choice in &selected {
        let [env, version, expected, key] = choice.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            return Err(invalid_selection().into());
        };
        let [version, expected] =
            [version, expected].map(|number| number.parse().map_err(|_| invalid_selection()));
        let target = Target {
            namespace: namespace.to_string(),
            key: key.to_owned(),
            environment: to.to_string(),
        };
        let source = call
            .entry(&in_environment(&target, env), Some(version?))
            .await?
            .ok_or_else(invalid_selection)?;
        let expected = expected?;
        let existing = if expected > 0 { call.entry(&target, Some(expected)).await? } else { None };
        targets.push(target.clone());
        success.push(TxnOpRequest::Set(SetRequest {
            value: value::json(&source).ok_or_else(invalid_selection)?.to_owned().into(),
            details: existing.unwrap_or(source).details.clone(),
            comment: call
                .form
                .non_empty("comment")
                .unwrap_or_else(|| format!("promoted from {from}")),
            expected_version: Some(expected),
            target,
            ..SetRequest::default()
        }));
    }
    let promoted = async {
        if call.form.text("do") == "propose" {
            return proposals::propose(&call, &targets[0], success).await;
        }
        let query = [("from", from.as_str()), ("to", to.as_str()), ("in", call.query.text("in"))];
        let url = link(&["compare", namespace.as_str()], &query);
        if confirmation::is_requested(&call) {
            let label = format!("Promote to {to}");
            let summary = html! {
                p { "These entries in " (to) " will get their values from " (from) ":" }
                ul { @for target in &targets { li { code { (text(&target.key)) } } } }
            };
            let page = Page::new(format!("{label}?")).in_namespace(namespace.as_str(), to.as_str());
            return Ok(page.render(&call, &confirmation::form(&call, &url, to, &summary, &label)));
        }
        let idempotency_key = call.form.non_empty("once");
        let request = TxnRequest { success, idempotency_key, ..TxnRequest::default() };
        let revision = call.service.txn(&call.context(), request).await?.revision;
        redirect(&format!("{url}&revision={revision}"))
    };
    let errors = match promoted.await.map_err(|failure| failure.0) {
        Err(ServiceError::SchemaViolation { violations, .. }) => {
            let locate_violation = violations
                .into_iter()
                .filter_map(|violation| locate_violation(&targets, violation));
            locate_violation
                .map(|(target, violation)| {
                    format!("{} {}: {}", target.key, violation.path, violation.message)
                })
                .collect()
        }
        Err(ServiceError::VersionConflict { .. }) => {
            vec!["An entry was updated after you loaded this page. Review the new diff and select it again.".into()]
        }
        Err(error @ ServiceError::InvalidArgument { .. }) => vec![error.to_string()],
        result => return Ok(result?),
    };
    render_page(call, &errors).await
}
