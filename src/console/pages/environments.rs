//! Handlers for comparing two environments and promoting entries between them in a single
//! transaction.

use llm_config_api::http::HandlerResult;
use llm_config_domain::{Action, Environment};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Intent, Plan, Promotion, SetRequest, Target, TxnOpRequest, environment};
use maud::{Markup, html};

use crate::links::{link, redirect};
use crate::parts::confirmation;
use crate::parts::errors::correctable;
use crate::parts::plan::{self, PlanForm, PlanView};
use crate::request::{ConsoleCall, in_environment};
use crate::ui::page::Page;
use crate::ui::value;
use crate::ui::widgets::{count, environment_options, hidden, input, select, text};

/// The number of entries that the form of an older node can select.
const PINNED_MAX: usize = 50;

fn selected_environments(call: &ConsoleCall) -> Result<[Environment; 2]> {
    let side = |field, default, other: Option<&Environment>| match call.query.text(field) {
        "" if call.readable().contains(&default) => Ok(default),
        "" => Ok(other.copied().unwrap_or(default)),
        name => environment(name),
    };
    Ok([
        side("from", Environment::Staging, call.readable().first())?,
        side(
            "to",
            Environment::Production,
            call.readable().iter().rfind(|at| !at.is_custom()).or(call.readable().last()),
        )?,
    ])
}

fn promotion(call: &ConsoleCall) -> Result<Promotion> {
    let [from, to] = selected_environments(call)?.map(|environment| environment.to_string());
    Ok(Promotion {
        namespace: call.namespace()?.to_string(),
        from,
        to,
        keys: [call.query.all("key"), call.form.all("key")].concat(),
        prefix: call.query.text("in").to_owned(),
        prune: call.query.has("prune") || call.form.has("prune"),
        exclude: Vec::new(),
        // The review page is the confirmation, so only the other conflicts need a checkbox.
        accept_routine: true,
    })
}

/// Returns the promotion of the selected keys. An empty selection must not mean all keys.
fn selection(call: &ConsoleCall) -> Result<Promotion> {
    let promotion = promotion(call)?;
    match (promotion.keys.is_empty(), call.query.has("all") || call.form.has("all")) {
        (true, false) => Err(ServiceError::invalid("key", "select the entries to promote")),
        (true, true) => Ok(promotion),
        (false, _) => Ok(Promotion { prefix: String::new(), ..promotion }),
    }
}

fn scope(promotion: &Promotion) -> [(&str, &str); 3] {
    [("from", &promotion.from), ("to", &promotion.to), ("in", &promotion.prefix)]
}

fn url(page: &str, promotion: &Promotion, query: &[(&str, &str)]) -> String {
    link(&[page, &promotion.namespace], &[&scope(promotion), query].concat())
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let all = Promotion { prune: true, ..promotion(&call)? };
    let readable = call.readable();
    let environments = || environment_options(&readable);
    let main = html! {
        form.row {
            (select("From", "from", &all.from, environments())) (select("To", "to", &all.to, environments()))
            (input("Key prefix", "in", &all.prefix))
            button { "Compare" }
        }
        @if all.from == all.to { p.card { "Select two different environments." } } @else {
            @match plan::preview(&call, Intent::Promote(all.clone())).await {
                Ok(plan) => (comparison(&call, &all, &plan).await?),
                Err(error) => p.notice.bad role="alert" { (text(correctable(error)?)) },
            }
        }
    };
    let page = Page::new("Compare environments").in_namespace(&all.namespace, &all.to);
    Ok(page.preserve_input(true).render(&call, &main))
}

async fn comparison(call: &ConsoleCall, all: &Promotion, plan: &Plan) -> Result<Markup> {
    let to = environment(&all.to)?;
    let effects = || plan.effects.iter().filter(|effect| effect.environments.contains(&to));
    let keys = effects().count();
    let deletions = effects().filter(|effect| effect.after.entry.is_none()).count();
    let can_promote = keys > 0 && call.can(Action::Propose, &call.namespace()?, to);
    let controls = |target: &Target| {
        html! {
            @if can_promote { label.actions { input type="checkbox" name="key" aria-label={ "Promote " (target.key) } value=(target.key); "Promote" } }
        }
    };
    let view = PlanView { controls: &controls, ..PlanView::new(plan) };
    Ok(html! {
        form action=(link(&["promote", &all.namespace], &[])) {
            (hidden(scope(all))) (hidden([("prune", "1")]))
            div.heading {
                span { (count(keys, "key")) " to promote and " (plan.unchanged) " unchanged, including inherited values." }
                @if can_promote {
                    div.actions {
                        @if deletions < keys { a.button href=(url("promote", all, &[("all", "1")])) { "Promote all…" } }
                        @if deletions > 0 { a.button href=(url("promote", all, &[("all", "1"), ("prune", "1")])) { "Promote all, with " (count(deletions, "deletion")) "…" } }
                    }
                }
            }
            (view.render(call).await)
            @if can_promote { button.main { "Promote selected to " (all.to) } }
        }
    })
}

pub(crate) async fn confirm(call: ConsoleCall) -> HandlerResult {
    let selected = selection(&call)?;
    let plan = plan::preview(&call, Intent::Promote(selected.clone())).await?;
    let Promotion { namespace, from, to, .. } = &selected;
    let (label, comment) = (format!("Promote to {to}"), format!("promoted from {from}"));
    let form = PlanForm {
        action_url: call.url_with("start", "0"),
        cancel_url: url("compare", &selected, &[]),
        label: &label,
        comment: &comment,
        content: html! { p { "These keys will get their values from " (from) " in one transaction." } },
    };
    let main = form.render(&call, &plan).await;
    Ok(Page::new("Review promotion")
        .in_namespace(namespace, to)
        .preserve_input(true)
        .render(&call, &main))
}

pub(crate) async fn promote(call: ConsoleCall) -> HandlerResult {
    let selected = selection(&call)?;
    let previous = url("compare", &selected, &[]);
    plan::submit(&call, Intent::Promote(selected), &previous).await
}

/// Accepts the form of an older node, whose entries are `ENVIRONMENT VERSION EXPECTED KEY`.
pub(crate) async fn promote_pinned(call: ConsoleCall) -> HandlerResult {
    let (all, selected) = (promotion(&call)?, call.form.all("entry"));
    let invalid =
        || ServiceError::invalid("entry", format!("select between 1 and {PINNED_MAX} entries"));
    if !(1..=PINNED_MAX).contains(&selected.len()) {
        return Err(invalid().into());
    }
    let (mut operations, mut keys) = (Vec::new(), Vec::new());
    for choice in &selected {
        let [env, version, expected, key] = choice.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            return Err(invalid().into());
        };
        let [version, expected] =
            [version, expected].map(|number| number.parse().map_err(|_| invalid()));
        let (namespace, environment) = (all.namespace.clone(), all.to.clone());
        let target = Target { namespace, key: key.to_owned(), environment };
        let source = call.entry(&in_environment(&target, env), Some(version?)).await?;
        let (source, existing) = (source.ok_or_else(invalid)?, call.entry(&target, None).await?);
        keys.push(("key", key));
        operations.push(TxnOpRequest::Set(SetRequest {
            value: value::json(&source).ok_or_else(invalid)?.to_owned().into(),
            details: existing.unwrap_or(source).details.clone(),
            comment: call
                .form
                .non_empty("comment")
                .unwrap_or(format!("promoted from {}", all.from)),
            expected_version: Some(expected?),
            target,
            ..SetRequest::default()
        }));
    }
    if confirmation::is_requested(&call) && call.form.text("do") != "propose" {
        return redirect(&url("promote", &all, &keys));
    }
    plan::submit(&call, plan::write(operations), &url("compare", &all, &[])).await
}
