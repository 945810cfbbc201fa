//! The review step. Shows a draft's diff and lets the user save it, propose it or start a rollout.

use std::slice;

use llm_config_api::http::HandlerResult;
use llm_config_domain::Action;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{SetRequest, StartRolloutRequest, TxnOpRequest};
use llm_config_values::rollout::{Labels, PREFIX, Rollout, labels};
use maud::{Markup, html};
use serde_json::Number;

use super::draft::Draft;
use super::preview;
use crate::assets::Script;
use crate::parts::policy::{self, Protection};
use crate::parts::{confirmation, history, proposals, rollouts};
use crate::request::ConsoleCall;
use crate::ui::advice::schema_warnings;
use crate::ui::difference::DiffView;
use crate::ui::page::Page;
use crate::ui::prompt::{likely_mistakes, new_variable_warning};
use crate::ui::widgets::{comment_input, hidden, idempotency_input, input, text};
use crate::ui::{details, value};

/// Name prefix of the rollout form fields.
pub(crate) const FIELDS: &str = "rollout-";
// Each rollout field is described by its name, label and default value.
const STEPS: [&str; 3] = ["rollout-steps", "Steps (% of users)", "1, 10, 50, 100"];
const EVERY: [&str; 3] =
    ["rollout-every", "Minutes per step (leave blank to advance manually)", "10"];
const BAKE: [&str; 3] = ["rollout-bake", "Minutes at 100% (defaults to the step duration)", ""];
const ALERT: [&str; 3] = ["rollout-alert", "Abort on alerts matching", ""];

pub(crate) async fn act(call: &ConsoleCall, draft: &Draft, action: &str) -> HandlerResult {
    let set = SetRequest {
        expected_version: Some(draft.version),
        idempotency_key: call.form.non_empty("once"),
        ..draft.set()
    };
    // Pages rendered by older nodes request a rollout with `do=save&for=share`.
    if action == "save" && call.form.text("for") != "share" || draft.secret {
        return history::saved(call, &call.service.set(&call.context(), set).await?.entry);
    }
    if action == "review" {
        return show(call, draft, None).await;
    }
    let submit = async {
        if action == "propose" {
            return proposals::propose(call, &draft.target, vec![TxnOpRequest::Set(set)]).await;
        }
        // A rollout starts from the current value, so check that the draft is based on it.
        draft.dry_run(call).await?;
        let propose =
            (action == "propose-rollout").then(|| proposals::comment(call)).transpose()?;
        let request = start_request(call, draft, propose)?;
        rollouts::open(call, call.service.start_rollout(&call.context(), request).await?)
    };
    match submit.await.map_err(|failure| failure.0) {
        Ok(page) => Ok(page),
        Err(
            error @ (ServiceError::InvalidArgument { .. }
            | ServiceError::SchemaViolation { .. }
            | ServiceError::RolloutConflict { .. }),
        ) => show(call, draft, Some(&error.to_string())).await,
        Err(error) => Err(error.into()),
    }
}

fn field_value<'a>(call: &'a ConsoleCall, [name, _, default]: [&'a str; 3]) -> &'a str {
    call.form.pairs().find(|(known, _)| *known == name).map_or(default, |(_, text)| text.trim())
}

/// Returns the form field values that reproduce a rollout.
pub(crate) fn fields(rollout: &Rollout<'_>) -> [(&'static str, String); 4] {
    let steps =
        if rollout.steps.is_empty() { slice::from_ref(&rollout.share) } else { &rollout.steps };
    let steps: Vec<_> = steps.iter().map(Number::to_string).collect();
    let minutes =
        |time: Option<u64>| time.map_or_else(String::new, |time| time.div_ceil(60).to_string());
    let alert = |labels: &Labels| {
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
    };
    let alerts: Vec<_> = rollout.abort_on.iter().map(alert).collect();
    [
        (STEPS[0], steps.join(", ")),
        (EVERY[0], minutes(rollout.every)),
        (BAKE[0], minutes(rollout.bake)),
        (ALERT[0], alerts.join(";")),
    ]
}

fn start_request(
    call: &ConsoleCall,
    draft: &Draft,
    propose: Option<String>,
) -> Result<StartRolloutRequest> {
    let invalid =
        |[_, label, _]: [&'static str; 3], reason: &str| ServiceError::invalid(label, reason);
    let tokens = field_value(call, STEPS).split([',', ' ', '%']).filter(|word| !word.is_empty());
    let steps: Vec<f64> = tokens.map(str::parse).collect::<Result<_, _>>().unwrap_or_default();
    if steps.is_empty() {
        return Err(invalid(STEPS, "must be a list of percentages, such as 1, 10, 50, 100"));
    }
    let seconds = |field| match field_value(call, field) {
        "" => Ok(None),
        text => match text.parse::<u32>() {
            Ok(minutes @ 1..) => Ok(Some(u64::from(minutes) * 60)),
            _ => Err(invalid(field, "must be a positive integer")),
        },
    };
    let alerts = field_value(call, ALERT).split(';').filter(|set| !set.is_empty()).map(labels);
    Ok(StartRolloutRequest {
        target: draft.target.clone(),
        value: draft.value.compact().into(),
        details: draft.details.clone(),
        steps,
        every_seconds: seconds(EVERY)?,
        bake_seconds: seconds(BAKE)?,
        abort_on: alerts.collect::<Result<_, _>>().map_err(|reason| invalid(ALERT, &reason))?,
        comment: draft.comment.clone(),
        propose,
        idempotency_key: call.form.non_empty("once"),
    })
}

async fn show(call: &ConsoleCall, draft: &Draft, error: Option<&str>) -> HandlerResult {
    draft.dry_run(call).await?;
    let (target, before) = (&draft.target, draft.before(call).await?);
    let name = before.as_ref().map_or_else(
        || "No value".to_owned(),
        |entry| format!("{}, version {}", entry.address.environment, entry.version),
    );
    let diff_view = DiffView([&name, "Your draft"], false);
    let can_roll_out = before.is_some()
        && !target.key.starts_with(PREFIX)
        && rollouts::active(call, target).await?.is_none();
    let at = target.parse()?;
    let (has_write, protection) =
        (call.can(Action::Write, &at.namespace, at.environment), Protection::of(call, &at));
    let can_write = has_write && protection.is_none();
    let overrides = policy::effective(call, &at, vec![target.key.clone()]).await?.overrides;
    let old_value = before.as_deref().and_then(value::tree);
    let advice = if can_roll_out {
        "Update them first, or roll out gradually to limit the impact."
    } else {
        "Update them first."
    };
    let warning = new_variable_warning(old_value.as_ref(), &draft.value, advice);
    let prefer_rollout = can_roll_out && warning.is_some();
    let content = html! {
        // Disable implicit submission, so that pressing Enter in a rollout field doesn't save the
        // value for all users.
        button hidden disabled { "Select an action" }
        (hidden([("whole-json", &*draft.value.compact())])) (idempotency_input())
        (hidden(details::fields(&draft.details).iter().map(|(_, name, text)| (*name, text.as_str()))))
        (comment_input(&draft.comment))
        div.card {
            h2 { "Apply to all users" }
            p {
                @if can_write { (confirmation::effect(at.environment)) " To get a review first, propose the change." }
                @else { "The change takes effect in " (at.environment) " once it's approved. The comment is required, and becomes the proposal's title." }
            }
            div.actions {
                @if can_write { button.main[!prefer_rollout] name="do" value="save" { "Save to " (target.environment) } }
                button.main[!can_write && !prefer_rollout] name="do" value="propose" { "Propose" }
            }
            @if has_write { (protection.bypass(&html! { button.danger name="do" value="save" { "Save without approval" } })) }
        }
        @if can_roll_out { (rollout_fields(call, can_write, prefer_rollout)) }
        button name="do" value="edit" { "Back to editing" }
    };
    let main = html! {
        div.columns {
            div {
                @if let Some(error) = error { p.notice.bad role="alert" { (text(error)) } }
                (warning.unwrap_or_default()) (likely_mistakes(&draft.value))
                (policy::notice(call, &at)) (policy::override_warnings(&overrides))
                (schema_warnings(call, target, &draft.value).await)
                (rollouts::warning(call, target).await?)
                (diff_view.values([old_value.as_ref(), Some(&draft.value)]))
                (details::render_diff(diff_view, [&before.map(|entry| entry.details.clone()).unwrap_or_default(), &draft.details]))
                p.hint { "This draft has not been saved yet. " (draft.validation_result()) }
            }
            div.sticky { (draft.form(call, preview::FIELDS, &content)) }
        }
    };
    Ok(Page::new("Review changes")
        .for_entry(target)
        .script(Script::Editor)
        .preserve_input(true)
        .render(call, &main))
}

fn rollout_fields(call: &ConsoleCall, can_write: bool, is_recommended: bool) -> Markup {
    let field = |field: [&str; 3]| input(field[1], field[0], field_value(call, field));
    html! {
        div.card {
            h2 { "Roll out gradually" @if is_recommended { " " span.badge.good { "Recommended" } } }
            (field(STEPS))
            // A timer would take a prompt that fails to render to all users.
            (field(if is_recommended { [EVERY[0], EVERY[1], ""] } else { EVERY }))
            details open[call.form.has(BAKE[0]) || call.form.has(ALERT[0])] {
                summary { "Promotion and automatic abort" }
                (field(BAKE)) (field(ALERT))
                p.hint { "For example, " code { "alertname=LlmErrorRateHigh,app=assistant" } ". Separate multiple alerts with " code { ";" } "." }
            }
            p.actions {
                @if can_write { button.main[is_recommended] name="do" value="roll-out" { "Start rollout" } }
                button.main[is_recommended && !can_write] name="do" value="propose-rollout" { "Propose rollout" }
            }
        }
    }
}
