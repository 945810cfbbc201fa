//! Handlers for comparing two environments and promoting entries between them, in a single
//! transaction or as a rollout.

use llm_config_api::http::HandlerResult;
use llm_config_domain::{Action, Environment};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Intent, Plan, Promotion, Target, environment};
use maud::{Markup, html};

use crate::links::link;
use crate::parts::errors::correctable;
use crate::parts::plan::{self, PlanForm, PlanView, schedule};
use crate::parts::rollouts;
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::value;
use crate::ui::widgets::{count, environment_options, hidden, input, select, text};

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

/// Returns the URL of the plan that promotes what `source` serves.
pub(super) fn key_promotion_link(source: &Target, to: Environment) -> String {
    let query = [("from", &*source.environment), ("to", to.as_str()), ("key", &source.key)];
    link(&["promote", &source.namespace], &query)
}

/// Renders a link from a plan of many keys to the plan of one, which can start a rollout.
fn only_key(promotion: &Promotion, target: &Target) -> Markup {
    let query = [("key", &*target.key), ("prune", if promotion.prune { "1" } else { "" })];
    html! {
        a href=(url("promote", promotion, &query)) aria-label={ "Promote only this key: " (target.key) } { "Promote only this key…" }
    }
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
            @if can_promote {
                div.actions {
                    (only_key(all, target))
                    label.actions { input type="checkbox" name="key" aria-label={ "Promote " (target.key) } value=(target.key); "Promote" }
                }
            }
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
    review(&call, &selection(&call)?, None).await
}

/// Renders a promotion's plan and its form. `error` is why the submitted form was rejected.
async fn review(
    call: &ConsoleCall,
    selected: &Promotion,
    error: Option<&ServiceError>,
) -> HandlerResult {
    let plan = plan::preview(call, Intent::Promote(selected.clone())).await?;
    let Promotion { namespace, from, to, .. } = selected;
    let can_promote = call.can(Action::Propose, &call.namespace()?, environment(to)?);
    let rollout = if can_promote { rollout_plan(call, &plan).await } else { None };
    let has_many_keys = plan.effects.iter().any(|effect| effect.key != plan.effects[0].key);
    let controls = |target: &Target| {
        html! { @if can_promote && has_many_keys { div.actions { (only_key(selected, target)) } } }
    };
    let default_comment = format!("promoted from {from}");
    let form = PlanForm {
        action_url: call.url_with("start", "0"),
        cancel_url: url("compare", selected, &[]),
        label: &format!("Promote to {to}"),
        comment: if error.is_some() { call.form.text("comment") } else { &default_comment },
        content: html! {
            @if let Some(error) = error { p.notice.bad role="alert" { (text(error)) } }
            @if has_many_keys { p { "These keys will get their values from " (from) " in one transaction." } }
        },
    };
    let view = PlanView { controls: &controls, ..PlanView::new(&plan) };
    let main = form.render_with(call, view, rollout.as_ref()).await;
    let page = Page::new(format!("Review promotion from {from}")).in_namespace(namespace, to);
    Ok(page.preserve_input(true).render(call, &main))
}

/// Returns the plan of a rollout that makes the same change, if the promotion sets one key.
async fn rollout_plan(call: &ConsoleCall, promotion: &Plan) -> Option<Plan> {
    let [write] = promotion.writes.as_slice() else { return None };
    let json = value::json(&write.after)?.to_owned();
    schedule::preview(call, Target::of(&write.after.address), json).await
}

pub(crate) async fn promote(call: ConsoleCall) -> HandlerResult {
    let selected = selection(&call)?;
    let result = if schedule::is_selected(&call) {
        start_rollout(&call, selected.clone()).await
    } else {
        let previous = url("compare", &selected, &[]);
        plan::submit(&call, Intent::Promote(selected.clone()), &previous).await
    };
    match result {
        // The error page would keep the comment, but not the rollout's fields.
        Err(failure) if schedule::is_submitted(&call) && plan::is_correctable(&failure.0) => {
            let mut page = review(&call, &selected, Some(&failure.0)).await?;
            *page.status_mut() = failure.0.status();
            Ok(page)
        }
        result => result,
    }
}

async fn start_rollout(call: &ConsoleCall, promotion: Promotion) -> HandlerResult {
    let options = plan::options(call)?;
    let schedule = schedule::read(call)?;
    let context = call.context();
    let response = call.service.promote_gradually(&context, promotion, options, schedule).await?;
    rollouts::open(call, response)
}
