//! Keeps a 0.6 node from ignoring a field, for example by starting an unguarded rollout.
//!
//! A load balancer can send any request to such a node, so checking the members' versions wouldn't
//! help. Instead, a request with a field that 0.6 doesn't have goes to `/SERVICE/METHOD.strict`.
//! Later nodes serve that path and reject unknown fields, and 0.6 responds with `UNIMPLEMENTED`.

use std::any::Any;
use std::collections::HashMap;

use tonic::codegen::http;
use tonic::codegen::http::uri::{PathAndQuery, Uri};

use crate::error::Rejection;
use crate::retry::Failure;
use crate::v1;
use crate::v1::plan_request::Intent;

const UPGRADE_PENDING: &str = "UPGRADE_PENDING";

/// Returns whether `request` sets a field that 0.6 doesn't have. `LeaveRequest` is exempt, because a
/// goodbye without its sequence number is better than none.
pub(crate) fn is_needed(request: &dyn Any) -> bool {
    macro_rules! check {
        ($($type:ident: $has_new_field:expr,)*) => {$(
            if let Some(request) = request.downcast_ref::<v1::$type>() {
                let has_new_field: fn(&v1::$type) -> bool = $has_new_field;
                return has_new_field(request);
            }
        )*};
    }
    check! {
        ApplyPlanRequest: |request| request.plan.as_ref().is_some_and(has_plan_options),
        BlockUserRequest: |request| request.force,
        CreateBackupRequest: |request| request.will_confirm,
        CreateBindingRequest: |request| request.force || !request.claims.is_empty(),
        CreateTokenRequest: |request| request.service,
        DeleteBindingRequest: |request| request.force,
        DeleteRoleRequest: |request| request.force,
        DeleteUserRequest: |request| request.force,
        ListRolesRequest: |request| *request != v1::ListRolesRequest::default(),
        ListTokensRequest: |request| *request != v1::ListTokensRequest::default(),
        PlanRequest: has_plan_options,
        PutBindingRequest: |request| request.force,
        PutRoleRequest: |request| request.force,
        RevokeTokenRequest: |request| request.force,
        RotateKeysRequest: |request| request.force,
        SetTokenSuspensionRequest: |request| request.force,
        StartRolloutRequest: has_start_options,
        UpdateRolloutRequest: has_update_options,
    }
    false
}

fn has_plan_options(request: &v1::PlanRequest) -> bool {
    if request.compare_secrets {
        return true;
    }
    match &request.intent {
        Some(Intent::Write(write)) => write.import.is_some(),
        Some(Intent::Rollback(rollback)) => rollback.previous,
        Some(Intent::Promote(promote)) => promote.accept_routine || !promote.exclude.is_empty(),
        Some(Intent::RevertTo(revert)) => revert.restore_rotated,
        Some(Intent::StartRollout(start)) => start.rollout.as_ref().is_some_and(has_start_options),
        Some(Intent::UpdateRollout(update)) => {
            update.request.as_ref().is_some_and(has_update_options)
        }
        Some(Intent::Revert(_) | Intent::Proposal(_) | Intent::Revision(_)) | None => false,
    }
}

fn has_start_options(request: &v1::StartRolloutRequest) -> bool {
    request.guarded
        || !request.users.is_empty()
        || !request.description.is_empty()
        || !request.tags.is_empty()
}

fn has_update_options(request: &v1::UpdateRolloutRequest) -> bool {
    !request.ignored_tokens.is_empty()
}

/// Returns the strict path of the method at `plain`.
pub(crate) fn uri(plain: &Uri) -> Result<Uri, http::Error> {
    let mut parts = plain.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(format!("{}.strict", plain.path()))?);
    Ok(Uri::from_parts(parts)?)
}

/// Explains the failure of a strict request, if the node at `address` doesn't know the strict path.
pub(crate) fn explain(failure: Failure, address: &str) -> Failure {
    if !matches!(&failure, Failure::Rejected(rejection) if rejection.code == "UNIMPLEMENTED") {
        return failure;
    }
    let message = format!(
        "the node at {address} runs a release that would ignore an option of this request; upgrade \
         the nodes"
    );
    Failure::Rejected(Rejection::new(UPGRADE_PENDING, message, HashMap::new()))
}

/// Returns whether [`explain`] produced this failure, so that another node may accept the request.
pub(crate) fn is_outdated_node(failure: &Failure) -> bool {
    let Failure::Rejected(rejection) = failure else { return false };
    rejection.code == UPGRADE_PENDING && !rejection.is_from_node()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::plan_request::{Rollback, StartRollout};

    fn apply(intent: Intent) -> v1::ApplyPlanRequest {
        let plan = v1::PlanRequest { intent: Some(intent), ..Default::default() };
        v1::ApplyPlanRequest { plan: Some(plan), force: true, ..Default::default() }
    }

    #[test]
    fn only_requests_with_new_fields_are_strict() {
        for is_set in [false, true] {
            let start = v1::StartRolloutRequest { guarded: is_set, ..Default::default() };
            assert_eq!(is_needed(&start), is_set);
            let planned_start = StartRollout { rollout: Some(start), ..Default::default() };
            assert_eq!(is_needed(&apply(Intent::StartRollout(planned_start))), is_set);
            let rollback = Rollback { previous: is_set, ..Default::default() };
            assert_eq!(is_needed(&apply(Intent::Rollback(rollback))), is_set);
            let list = v1::ListTokensRequest { limit: u32::from(is_set), ..Default::default() };
            assert_eq!(is_needed(&list), is_set);
            let revoke = v1::RevokeTokenRequest { id: "1".to_owned(), force: is_set };
            assert_eq!(is_needed(&revoke), is_set);
        }
        assert!(!is_needed(&v1::SetRequest::default()));
    }

    #[test]
    fn appends_the_suffix_to_the_path() {
        let plain = Uri::from_static("/llmconfig.v1.PlanService/GetPlan");
        assert_eq!(uri(&plain).unwrap().path(), "/llmconfig.v1.PlanService/GetPlan.strict");
    }

    #[test]
    fn only_an_unknown_path_marks_a_node_as_outdated() {
        let rejected = |code: &str, details| Failure::Rejected(Rejection::new(code, "", details));
        let outdated = explain(rejected("UNIMPLEMENTED", HashMap::new()), "node:1");
        assert!(is_outdated_node(&outdated));
        assert!(outdated.reason().ends_with("upgrade the nodes"), "{outdated:?}");
        let details = HashMap::from([("applied".to_owned(), "no".to_owned())]);
        assert!(!is_outdated_node(&explain(rejected(UPGRADE_PENDING, details), "node:1")));
    }
}
