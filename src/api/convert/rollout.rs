//! Protobuf conversions for rollouts.

use llm_config_domain::Details;
use llm_config_domain::rollouts::Evidence;
use llm_config_proto::v1;
use llm_config_service::{RolloutAnswer, RolloutStatus, StartRolloutRequest, UpdateRolloutRequest};
use serde_json::Number;

use super::change::change;
use super::{non_empty, target, timestamp};

pub(crate) fn start_request(message: v1::StartRolloutRequest) -> StartRolloutRequest {
    let labels = |set: v1::AlertLabels| set.labels.into_iter().collect();
    StartRolloutRequest {
        target: target(message.namespace, message.key, message.environment),
        value: message.value,
        steps: message.steps,
        every_seconds: message.every_seconds,
        bake_seconds: message.bake_seconds,
        abort_on: message.abort_on.into_iter().map(labels).collect(),
        users: message.users,
        guarded: message.guarded,
        details: Details { description: message.description, tags: message.tags },
        comment: message.comment,
        propose: message.propose,
        idempotency_key: non_empty(message.idempotency_key),
    }
}

pub(crate) fn planned_start_request(
    message: v1::plan_request::StartRollout,
) -> StartRolloutRequest {
    let mut rollout = message.rollout.unwrap_or_default();
    if !message.description.is_empty() {
        rollout.description = message.description;
    }
    if !message.tags.is_empty() {
        rollout.tags = message.tags;
    }
    if !message.users.is_empty() {
        rollout.users = message.users;
    }
    start_request(rollout)
}

pub(crate) fn update_request(message: v1::UpdateRolloutRequest) -> UpdateRolloutRequest {
    UpdateRolloutRequest {
        target: target(message.namespace, message.key, message.environment),
        id: message.id,
        expected_version: message.expected_version,
        percent: message.percent,
        force: message.force,
        ignored_tokens: message.ignored_tokens,
        comment: message.comment,
        propose: message.propose,
        idempotency_key: non_empty(message.idempotency_key),
    }
}

pub(crate) fn response(result: RolloutAnswer) -> v1::RolloutResponse {
    match result {
        RolloutAnswer::Applied { rollout: status, revision, replayed } => {
            let rollout = Some(rollout(*status));
            v1::RolloutResponse { rollout, proposal: None, revision, replayed }
        }
        RolloutAnswer::Proposed(proposal) => {
            let proposal = change(*proposal);
            let revision = proposal.revision;
            v1::RolloutResponse { proposal: Some(proposal), revision, ..Default::default() }
        }
    }
}

pub(crate) fn rollout(status: RolloutStatus) -> v1::Rollout {
    let percent = |number: &Number| number.as_f64().unwrap_or_default();
    let label_sets = status.abort_on.into_iter();
    let abort_on = label_sets.map(|set| v1::AlertLabels { labels: set.into_iter().collect() });
    v1::Rollout {
        id: status.id,
        users: status.step.rollout_users().to_vec(),
        namespace: status.address.namespace.to_string(),
        key: status.address.key.to_string(),
        environment: status.address.environment.to_string(),
        state: status.state.as_str().to_owned(),
        reason: status.reason,
        value: status.value.get().to_owned().into(),
        percent: percent(&status.percent),
        steps: status.steps.iter().map(percent).collect(),
        every_seconds: status.every_seconds,
        bake_seconds: status.bake_seconds,
        abort_on: abort_on.collect(),
        next_percent: status.next_percent.as_ref().map(percent),
        next_at: status.next_at_ms.map(timestamp),
        started_by: status.started_by,
        started_at: Some(timestamp(status.started_at_ms)),
        updated_by: status.updated_by,
        updated_at: Some(timestamp(status.updated_at_ms)),
        comment: status.comment,
        promoted_version: status.promoted_version,
        version: status.version,
        revision: status.revision,
        guarded: status.guarded,
        evidence: status.evidence.map(evidence),
        waiting_for: status.waiting_for,
        pause_kind: status.pause_kind.as_str().to_owned(),
        ignored_tokens: status.ignored_tokens,
    }
}

fn evidence(stored: Evidence) -> v1::Evidence {
    let Evidence { stable_uses, stable_failures, candidate_uses, candidate_failures, crashes } =
        stored;
    v1::Evidence { stable_uses, stable_failures, candidate_uses, candidate_failures, crashes }
}
