//! The tools that list rollouts and propose changes to them.

use anyhow::{Context as _, anyhow, bail, ensure};
use llm_config_api_types::{Change, Evidence, optional_time};
use llm_config_client::{Error, v1};
use llm_config_values::json::RawValue;
use llm_config_values::rollout::labels;
use serde::Serialize;

use super::catalog::{Arguments, RolloutAction};
use super::scope::Scope;
use crate::args::Inherited;
use crate::commands::rollouts::{alert_labels, list};

/// A rollout without its candidate, which can be large, and which may have become a secret.
#[derive(Serialize)]
pub(super) struct Row {
    key: String,
    env: String,
    id: u64,
    state: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    waiting_for: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    evidence: Option<Evidence>,
    percent: f64,
    steps: Vec<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    promoted_version: Option<u64>,
    started_by: String,
    comment: String,
}

pub(super) async fn rows(
    scope: &Scope<'_>,
    inherited: Inherited,
    ended: bool,
) -> anyhow::Result<Vec<Row>> {
    let rollouts =
        list::fetch(scope.client, &scope.namespace, &scope.environment, inherited, ended, None)
            .await?;
    let row = |rollout: v1::Rollout| Row {
        key: rollout.key,
        env: rollout.environment,
        id: rollout.id,
        state: rollout.state,
        reason: rollout.reason,
        waiting_for: rollout.waiting_for,
        evidence: rollout.evidence.map(Evidence::from),
        percent: rollout.percent,
        steps: rollout.steps,
        next_at: optional_time(rollout.next_at),
        promoted_version: rollout.promoted_version,
        started_by: rollout.started_by,
        comment: rollout.comment,
    };
    Ok(rollouts.into_iter().map(row).collect())
}

pub(super) async fn propose(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<Change> {
    check_arguments(&args)?;
    let client = scope.client;
    let update = v1::UpdateRolloutRequest {
        namespace: scope.namespace.clone(),
        key: args.key.clone(),
        environment: scope.environment.clone(),
        percent: args.percent,
        propose: Some(args.why.clone()),
        ..Default::default()
    };
    let response = match args.action {
        RolloutAction::Start => client.start_rollout(start_request(scope, args)?).await,
        RolloutAction::Advance => client.advance_rollout(update).await,
        RolloutAction::Promote => client.promote_rollout(update).await,
        RolloutAction::Abort => client.abort_rollout(update).await,
    };
    Ok(response?.proposal.ok_or(Error::Malformed { missing: "proposal" })?.into())
}

/// Rejects the arguments that would have no effect on the action.
fn check_arguments(args: &Arguments) -> anyhow::Result<()> {
    ensure!(
        args.percent.is_none() || args.action == RolloutAction::Advance,
        "percent: only valid for advance"
    );
    let start_only = [
        ("json", args.json.is_some()),
        ("steps", !args.steps.is_empty()),
        ("every_seconds", args.every_seconds.is_some()),
        ("bake_seconds", args.bake_seconds.is_some()),
        ("guarded", args.guarded),
        ("abort_on", !args.abort_on.is_empty()),
    ];
    match start_only.into_iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) if args.action != RolloutAction::Start => {
            bail!("{name}: only valid for start")
        }
        _ => Ok(()),
    }
}

fn start_request(scope: &Scope<'_>, args: Arguments) -> anyhow::Result<v1::StartRolloutRequest> {
    let json = args.json.context("json: required for start")?;
    serde_json::from_str::<&RawValue>(&json)
        .context("json: invalid JSON; strings must be wrapped in double quotes")?;
    let abort_on = args.abort_on.iter().map(|text| labels(text).map(alert_labels));
    let abort_on = abort_on.collect::<Result<_, _>>();
    Ok(v1::StartRolloutRequest {
        namespace: scope.namespace.clone(),
        key: args.key,
        environment: scope.environment.clone(),
        value: json.into(),
        steps: args.steps,
        every_seconds: args.every_seconds,
        bake_seconds: args.bake_seconds,
        abort_on: abort_on.map_err(|reason| anyhow!("abort_on: {reason}"))?,
        guarded: args.guarded,
        propose: Some(args.why),
        ..Default::default()
    })
}
