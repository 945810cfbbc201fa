//! The form fields that schedule a new rollout, for an edit or a promotion.

use std::slice;

use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Intent, Plan, StartRolloutRequest, Target};
use llm_config_units::parse_seconds;
use llm_config_values::rollout::{Labels, Rollout, labels};
use maud::{Markup, html};
use serde_json::Number;

use super::Access;
use crate::request::ConsoleCall;
use crate::ui::widgets::{checkbox, input};

/// Name prefix of the rollout form fields.
pub(crate) const FIELDS: &str = "rollout-";
// Each rollout field is described by its name, label and default value.
const STEPS: [&str; 3] = ["rollout-steps", "Steps (% of users)", "1, 10, 50, 100"];
const USERS: [&str; 3] = ["rollout-users", "User IDs that get it first (comma-separated)", ""];
const EVERY: [&str; 3] =
    ["rollout-every", "Minutes per step (leave blank to advance manually)", "10"];
const BAKE: [&str; 3] = ["rollout-bake", "Minutes at 100% (defaults to the step duration)", ""];
const ALERT: [&str; 3] = ["rollout-alert", "Abort on alerts matching", ""];
const GUARDED: &str = "rollout-guarded";

/// Returns the plan of a rollout of `json`, or `None` if the entry can't have one now.
pub(crate) async fn preview(call: &ConsoleCall, target: Target, json: String) -> Option<Plan> {
    let start = StartRolloutRequest { target, value: json.into(), ..Default::default() };
    super::preview(call, Intent::StartRollout(start)).await.ok()
}

/// Returns whether the submitted form has these fields.
pub(crate) fn is_submitted(call: &ConsoleCall) -> bool {
    call.form.pairs().any(|(name, _)| name == STEPS[0])
}

/// Returns whether the user selected one of the buttons below these fields.
pub(crate) fn is_selected(call: &ConsoleCall) -> bool {
    matches!(call.form.text("do"), "roll-out" | "propose-rollout")
}

fn field_value<'a>(call: &'a ConsoleCall, [name, _, default]: [&'a str; 3]) -> &'a str {
    call.form.pairs().find(|(known, _)| *known == name).map_or(default, |(_, text)| text.trim())
}

/// Returns the form field values that reproduce a rollout.
pub(crate) fn fields(
    rollout: &Rollout<'_>,
    users: &[String],
    is_guarded: bool,
) -> [(&'static str, String); 6] {
    let steps =
        if rollout.steps.is_empty() { slice::from_ref(&rollout.share) } else { &rollout.steps };
    let steps: Vec<_> = steps.iter().map(Number::to_string).collect();
    let minutes = |seconds: Option<u64>| match seconds {
        None => String::new(),
        Some(seconds) if seconds % 60 == 0 => (seconds / 60).to_string(),
        Some(seconds) => format!("{seconds}s"),
    };
    let alert = |labels: &Labels| {
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
    };
    let alerts: Vec<_> = rollout.abort_on.iter().map(alert).collect();
    [
        (STEPS[0], steps.join(", ")),
        (USERS[0], users.join(", ")),
        (EVERY[0], minutes(rollout.every)),
        (BAKE[0], minutes(rollout.bake)),
        (ALERT[0], alerts.join(";")),
        (GUARDED, if is_guarded { "1" } else { "" }.to_owned()),
    ]
}

/// Parses the submitted fields. The caller adds what is rolled out, and why.
pub(crate) fn read(call: &ConsoleCall) -> Result<StartRolloutRequest> {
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
            _ => parse_seconds(text).map(Some).ok_or_else(|| {
                invalid(field, "must be a positive integer, or a duration such as 30s or 2h")
            }),
        },
    };
    let alerts = field_value(call, ALERT).split(';').filter(|set| !set.is_empty()).map(labels);
    let users = field_value(call, USERS).split(',').map(str::trim).filter(|user| !user.is_empty());
    Ok(StartRolloutRequest {
        users: users.map(str::to_owned).collect(),
        guarded: call.form.has(GUARDED),
        steps,
        every_seconds: seconds(EVERY)?,
        bake_seconds: seconds(BAKE)?,
        abort_on: alerts.collect::<Result<_, _>>().map_err(|reason| invalid(ALERT, &reason))?,
        ..StartRolloutRequest::default()
    })
}

/// Renders the fields, and the buttons that start or propose the rollout in `plan`.
pub(super) fn render(call: &ConsoleCall, plan: &Plan, is_recommended: bool) -> Markup {
    let can_write = Access::of(plan) == Access::Direct;
    // A browser omits a cleared checkbox, so the default applies only until the fields are submitted.
    let is_guarded = !is_submitted(call) || call.form.has(GUARDED);
    let field = |field: [&str; 3]| input(field[1], field[0], field_value(call, field));
    html! {
        div.card {
            h2 { "Roll out gradually" @if is_recommended { " " span.badge.good { "Recommended" } } }
            (field(STEPS))
            // A timer would take a prompt that fails to render to all users.
            (field(if is_recommended { [EVERY[0], EVERY[1], ""] } else { EVERY }))
            p {
                (checkbox("Guard: abort if applications fail or crash", GUARDED, is_guarded))
                small { "Needs a first step below 100%. Timed steps wait until applications report successful uses with " code { "track" } "." }
            }
            details open[[USERS, BAKE, ALERT].iter().any(|field| call.form.has(field[0]))] {
                summary { "First users, time at 100% and alerts" }
                (field(USERS))
                p.hint { "To try the value on these users alone, add 0 as the first step." }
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
