//! Endpoints to start, read and update rollouts.

use std::collections::BTreeMap;

use axum::response::Response;
use http::StatusCode;
use llm_config_api_types::{RolloutResult, RolloutView, present};
use llm_config_domain::Details;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    ListRolloutsRequest, RolloutAction, RolloutAnswer, StartRolloutRequest, Target,
    UpdateRolloutRequest,
};
use llm_config_values::json::RawValue;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::body::JsonBody;
use super::call::Call;
use super::configs::target;
use super::headers::Headers;
use super::params::{
    Bypass, ENDED, ENV, ENV_FILTER, EnvOnly, IdempotencyKey, KeyPath, NAMESPACE_FILTER, ROLLOUT_ID,
    parameters,
};
use super::problem::{ReadErrors, WriteErrors};
use super::{HandlerResult, render};
use crate::convert::rollout::{response, rollout};

parameters! {
    GetParameters: [ENV, ROLLOUT_ID, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    ListParameters: [
        NAMESPACE_FILTER, ENV_FILTER, INCLUDE_INHERITED, ENDED, LIMIT, CURSOR, CONSISTENCY,
        MIN_REVISION, MAX_STALENESS,
    ]
}

/// A request to start a rollout.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct StartRolloutBody<'a> {
    /// The candidate, which can be any JSON value, including `null`.
    #[serde(borrow, default, deserialize_with = "present")]
    #[schema(value_type = serde_json::Value, required)]
    value: Option<&'a RawValue>,
    /// Up to 20 increasing percentages. Defaults to 1, 10, 50 and 100.
    steps: Option<Vec<f64>>,
    /// The duration of each step. If omitted, the rollout only advances manually.
    every_seconds: Option<u64>,
    /// The time at 100% before the promotion. Defaults to `every_seconds`.
    bake_seconds: Option<u64>,
    /// The rollout is aborted when a firing alert has all the labels in any of these sets.
    abort_on: Option<Vec<BTreeMap<String, String>>>,
    /// Up to 100 user IDs that get the candidate at any percentage. The first step can then be 0, and
    /// is by default.
    users: Option<Vec<String>>,
    /// Takes a timed step only after applications have used the candidate successfully, and aborts the
    /// rollout if the candidate fails or crashes them. The first step must be below 100.
    guarded: Option<bool>,
    /// If this or `tags` is not empty, the promotion replaces the entry's description and tags.
    description: Option<String>,
    /// The entry's tags after the promotion.
    tags: Option<Vec<String>>,
    /// The reason for the rollout.
    comment: Option<String>,
    /// If set, creates a proposal with this reason instead. Requires the `read` and `propose`
    /// permissions.
    propose: Option<String>,
}

impl StartRolloutBody<'_> {
    pub(super) fn request<const MAX: usize>(
        self,
        target: Target,
        idempotency_key: Option<String>,
        body: &JsonBody<MAX>,
    ) -> Result<StartRolloutRequest> {
        let missing = || ServiceError::invalid("value", "is required (null is allowed)");
        Ok(StartRolloutRequest {
            target,
            value: body.text(self.value.ok_or_else(missing)?),
            steps: self.steps.unwrap_or_default(),
            every_seconds: self.every_seconds,
            bake_seconds: self.bake_seconds,
            abort_on: self.abort_on.unwrap_or_default(),
            users: self.users.unwrap_or_default(),
            guarded: self.guarded.unwrap_or_default(),
            details: Details {
                description: self.description.unwrap_or_default(),
                tags: self.tags.unwrap_or_default(),
            },
            comment: self.comment.unwrap_or_default(),
            propose: self.propose,
            idempotency_key,
        })
    }
}

/// A request to advance, pause, resume, promote or abort a rollout.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UpdateRolloutBody {
    /// If set, the request fails with `ROLLOUT_CONFLICT` unless the entry's current rollout has
    /// this ID.
    id: Option<u64>,
    /// If set, the request fails with `VERSION_CONFLICT` unless the rollout is at this version.
    expected_version: Option<u64>,
    /// For `advance` only. The new percentage. Defaults to the next step.
    percent: Option<f64>,
    /// Advances or promotes a rollout even if it is paused or a client rejects the candidate. Resumes
    /// a rollout even if the stable value has changed. Not supported by other actions.
    force: Option<bool>,
    /// For `resume` only. The names or IDs of tokens. The rest of the rollout ignores their
    /// clients' rejections.
    ignored_tokens: Option<Vec<String>>,
    /// The reason for this update. For `pause` and `abort`, it becomes the rollout's `reason`.
    comment: Option<String>,
    /// If set, creates a proposal with this reason instead. Requires the `read` and `propose`
    /// permissions. Not supported by `pause` and `resume`.
    propose: Option<String>,
}

impl UpdateRolloutBody {
    pub(super) fn request(
        self,
        target: Target,
        idempotency_key: Option<String>,
    ) -> UpdateRolloutRequest {
        UpdateRolloutRequest {
            target,
            id: self.id,
            expected_version: self.expected_version,
            percent: self.percent,
            force: self.force.unwrap_or_default(),
            ignored_tokens: self.ignored_tokens.unwrap_or_default(),
            comment: self.comment.unwrap_or_default(),
            propose: self.propose,
            idempotency_key,
        }
    }
}

/// A page of rollouts.
#[derive(Serialize, ToSchema)]
pub(super) struct RolloutList {
    items: Vec<RolloutView>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
    /// The revision at which the page was read.
    revision: u64,
}

/// List rollouts
///
/// Lists the running and paused rollouts that the caller can read, sorted by namespace, key and
/// environment.
#[utoipa::path(
    get, path = "/api/v1/rollouts", tag = "rollouts", operation_id = "listRollouts",
    params(ListParameters),
    responses((status = 200, description = "A page of rollouts", body = RolloutList), ReadErrors)
)]
pub(super) async fn list(call: Call<ListParameters>) -> HandlerResult {
    let request = ListRolloutsRequest {
        namespace: call.query.text(NAMESPACE_FILTER),
        environment: call.query.text(ENV_FILTER),
        ended: call.query.flag(ENDED)?,
        page: call.query.page()?,
    };
    let inherited = call.query.inherited()?;
    let result = call.service.list_rollouts_with(&call.context(), request, inherited).await?;
    let items = result.items.into_iter().map(|item| rollout(item).into()).collect();
    let list = RolloutList { items, next_cursor: result.next_cursor, revision: result.revision };
    Ok(render::serialized(StatusCode::OK, result.revision, &list))
}

/// Get a rollout
///
/// An ended rollout remains available until it is purged, like a deleted entry.
#[utoipa::path(
    get, path = "/api/v1/rollouts/{ns}/{key}", tag = "rollouts", operation_id = "getRollout",
    params(KeyPath, GetParameters),
    responses((status = 200, description = "The rollout", body = RolloutView), ReadErrors)
)]
pub(super) async fn get(call: Call<GetParameters>) -> HandlerResult {
    let target = target(&call.path, call.query.text(ENV))?;
    let (id, read) = (call.query.number(ROLLOUT_ID)?, call.query.read_options()?);
    let status = call.service.get_rollout(&call.context(), &target, id, &read).await?;
    Ok(call.respond(StatusCode::OK, &RolloutView::from(rollout(status))))
}

/// Start a rollout
///
/// Starts a rollout at its first step. The entry must have a stable value, which can be inherited.
/// Requires the `read` and `write` permissions.
#[utoipa::path(
    post, path = "/api/v1/rollouts/{ns}/{key}/start", tag = "rollouts", operation_id = "startRollout",
    params(KeyPath, IdempotencyKey, Bypass, EnvOnly),
    request_body = StartRolloutBody,
    responses((status = 200, description = "The new rollout or proposal", body = RolloutResult), WriteErrors)
)]
pub(super) async fn start(call: Call<EnvOnly>, headers: Headers, body: JsonBody) -> HandlerResult {
    let input: StartRolloutBody<'_> = body.required()?;
    let target = target(&call.path, call.query.text(ENV))?;
    let request = input.request(target, headers.idempotency_key()?, &body)?;
    Ok(write_response(call.service.start_rollout(&call.context(), request).await?))
}

/// Declares a handler for each action, with its route, operation ID and response description.
macro_rules! actions {
    ($($(#[doc = $doc:tt])* $name:ident: $action:ident, $path:tt, $id:tt, $result:tt;)*) => {$(
        $(#[doc = $doc])*
        #[utoipa::path(
            post, path = $path, tag = "rollouts", operation_id = $id,
            params(KeyPath, IdempotencyKey, Bypass, EnvOnly),
            request_body = Option<UpdateRolloutBody>,
            responses((status = 200, description = $result, body = RolloutResult), WriteErrors)
        )]
        pub(super) async fn $name(call: Call<EnvOnly>, headers: Headers, body: JsonBody) -> HandlerResult {
            update(RolloutAction::$action, call, headers, body).await
        }
    )*};
}

actions! {
    /// Advance a rollout
    ///
    /// Raises the percentage. Requires the `read` and `write` permissions.
    advance: Advance, "/api/v1/rollouts/{ns}/{key}/advance", "advanceRollout", "The rollout or proposal";
    /// Pause a rollout
    ///
    /// Stops the timed steps. Users who have the candidate keep it. Requires the `read` and `write`
    /// permissions.
    pause: Pause, "/api/v1/rollouts/{ns}/{key}/pause", "pauseRollout", "The rollout";
    /// Resume a rollout
    ///
    /// Resumes a paused rollout on top of the current stable value, and restarts the timer of the
    /// current step. Requires the `read` and `write` permissions, and `force` if the stable value
    /// has changed since the rollout was started or last resumed.
    resume: Resume, "/api/v1/rollouts/{ns}/{key}/resume", "resumeRollout", "The rollout";
    /// Promote a rollout
    ///
    /// Writes the candidate to the entry and ends the rollout. Requires the `read`, `write` and
    /// `delete` permissions.
    promote: Promote, "/api/v1/rollouts/{ns}/{key}/promote", "promoteRollout", "The rollout or proposal";
    /// Abort a rollout
    ///
    /// Returns all users to the stable value and ends the rollout. Requires the `abort` permission.
    abort: Abort, "/api/v1/rollouts/{ns}/{key}/abort", "abortRollout", "The rollout or proposal";
}

async fn update(
    action: RolloutAction,
    call: Call<EnvOnly>,
    headers: Headers,
    body: JsonBody,
) -> HandlerResult {
    let input: UpdateRolloutBody = body.optional()?;
    let target = target(&call.path, call.query.text(ENV))?;
    let request = input.request(target, headers.idempotency_key()?);
    Ok(write_response(call.service.update_rollout(&call.context(), action, request).await?))
}

fn write_response(result: RolloutAnswer) -> Response {
    let message = response(result);
    let (revision, replayed) = (message.revision, message.replayed);
    let body = RolloutResult::from(message);
    render::written(render::serialized(StatusCode::OK, revision, &body), replayed)
}
