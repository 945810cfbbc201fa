//! An Alertmanager webhook that aborts rollouts when alerts fire.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::HandlerResult;
use super::body::{JsonBody, TXN_BODY_BYTES_MAX};
use super::call::Call;
use super::params::{ENV, EnvOnly, NamespacePath};
use super::problem::WriteErrors;

pub(super) const ROUTE: &str = "/api/v1/rollouts/{ns}/alerts";

/// An Alertmanager webhook payload. Unknown fields are ignored.
#[derive(Deserialize, ToSchema)]
pub(super) struct AlertsBody {
    alerts: Vec<Alert>,
}

#[derive(Deserialize, ToSchema)]
pub(super) struct Alert {
    /// The alert status. Alerts that are not `firing` are ignored.
    status: String,
    labels: BTreeMap<String, String>,
}

/// The aborted rollouts.
#[derive(Serialize, ToSchema)]
pub(super) struct AbortedView {
    /// The keys whose rollouts were aborted.
    aborted: Vec<String>,
}

/// Abort rollouts on alerts
///
/// Receives Alertmanager webhooks (payload version 4). Aborts every rollout that the environment
/// has or inherits, if a firing alert matches one of its `abort_on` label sets. Requires the
/// `abort` permission on the namespace and environment.
#[utoipa::path(
    post, path = ROUTE, tag = "configs", operation_id = "abortRollouts",
    params(NamespacePath, EnvOnly),
    request_body = AlertsBody,
    responses((status = 200, description = "The aborted rollouts, if any", body = AbortedView), WriteErrors)
)]
pub(super) async fn webhook(
    call: Call<EnvOnly>,
    body: JsonBody<TXN_BODY_BYTES_MAX>,
) -> HandlerResult {
    let AlertsBody { alerts } = body.required()?;
    let firing = alerts.into_iter().filter(|alert| alert.status == "firing");
    let labels = firing.map(|alert| alert.labels).collect();
    let (namespace, environment) = (call.path.namespace()?, call.query.text(ENV));
    let context = call.context();
    let keys = call.service.abort_rollouts(&context, &namespace, &environment, labels).await?;
    Ok(call.respond(StatusCode::OK, &AbortedView { aborted: keys }))
}
