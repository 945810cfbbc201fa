//! The paths that the gateway accepts or explains, although the `.proto` files don't define them.

use bytes::Bytes;
use http::Uri;
use llm_config_proto::v1;
use llm_config_service::error::{Result, ServiceError};
use prost::Message as _;

/// A 0.6 node responds to a path with this suffix with `UNIMPLEMENTED`. Clients use it for the fields
/// that such a node would ignore.
const STRICT_SUFFIX: &str = ".strict";
const LEAVE: &str = "/llmconfig.v1.ClientService/Leave";

/// How a request addresses its method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PathKind {
    Plain,
    /// The caller wants unknown fields to be rejected, even in a read.
    Strict,
    /// `Leave` as the 0.6 Rust SDK sends it. See [`flatten_leave`].
    NestedLeave,
    /// A method of 0.6 that no longer exists.
    Removed {
        replacement: &'static str,
    },
}

/// Replaces `uri` with the plain path of its method, so that routing, access checks and metrics see
/// one path per method.
pub(super) fn normalize(uri: &mut Uri) -> PathKind {
    let Some(method) = uri.path().strip_prefix("/llmconfig.v1.") else { return PathKind::Plain };
    if method == "ClientService/LeaveWithOptions" {
        *uri = Uri::from_static(LEAVE);
        return PathKind::NestedLeave;
    }
    if let Some(replacement) = replacement(method) {
        return PathKind::Removed { replacement };
    }
    if let Some(path) = uri.path().strip_suffix(STRICT_SUFFIX)
        && let Ok(plain) = path.parse::<Uri>()
    {
        *uri = plain;
        return PathKind::Strict;
    }
    PathKind::Plain
}

fn replacement(method: &str) -> Option<&'static str> {
    Some(match method {
        "BackupCopyService/StreamBackup" => "BackupService.Create with `will_confirm`",
        "IdentityService/CreateServiceToken" => "SecurityService.CreateToken with `service`",
        "IdentityService/CreateWorkloadBinding" => "CreateBinding",
        "PlanService/ApplyPlanWithOptions" => "ApplyPlan",
        "PlanService/GetPlanWithOptions" => "GetPlan",
        "RolloutService/ResumeRolloutWithOptions" => "ResumeRollout",
        "RolloutService/StartRolloutWithDetails" | "RolloutService/StartRolloutWithOptions" => {
            "StartRollout"
        }
        "SecurityService/CreateSubjectToken" => {
            "IdentityService.CreateBinding (`llm-config binding create --user`)"
        }
        "SecurityService/ListRolePage" => "ListRoles",
        "SecurityService/ListTokenPage" => "ListTokens",
        _ => return None,
    })
}

/// Returns the error for a removed method. The code matters: the 0.6 CLI falls back to other rules
/// after `UNIMPLEMENTED`, and its `import` rewrites secrets after `INVALID_ARGUMENT`.
pub(super) fn removed(path: &str, replacement: &str) -> ServiceError {
    let method = path.rsplit('/').next().unwrap_or(path);
    ServiceError::UpgradePending {
        reason: format!(
            "{method} was removed, so this client needs an upgrade; replace the CLI, or regenerate \
             the client and call {replacement}"
        ),
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct NestedLeave {
    #[prost(message, optional, tag = "1")]
    request: Option<v1::LeaveRequest>,
    #[prost(uint64, tag = "2")]
    sequence: u64,
}

/// Converts the request of `LeaveWithOptions` to a `LeaveRequest`, including its length prefix.
/// Otherwise, an application with the 0.6 Rust SDK would stay in the client list after it exits.
pub(super) fn flatten_leave(request: &[u8]) -> Result<Bytes> {
    let nested = NestedLeave::decode(request)
        .map_err(|error| ServiceError::invalid("request", error.to_string()))?;
    let id = nested.request.unwrap_or_default().id;
    let flat = v1::LeaveRequest { id, sequence: nested.sequence }.encode_to_vec();
    let length = (flat.len() as u32).to_be_bytes();
    Ok([&[0][..], &length[..], &flat[..]].concat().into())
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn normalized(path: &str) -> (PathKind, String) {
        let mut uri: Uri = format!("http://node{path}").parse().unwrap();
        let kind = normalize(&mut uri);
        (kind, uri.path().to_owned())
    }

    #[test]
    fn strict_path_addresses_the_same_method() {
        let plain = "/llmconfig.v1.PlanService/GetPlan";
        assert_eq!(normalized(plain), (PathKind::Plain, plain.to_owned()));
        assert_eq!(normalized(&format!("{plain}.strict")), (PathKind::Strict, plain.to_owned()));
        let health = "/grpc.health.v1.Health/Check.strict";
        assert_eq!(normalized(health), (PathKind::Plain, health.to_owned()));
    }

    #[test]
    fn removed_method_names_the_upgrade_step() {
        for (method, step) in [
            ("PlanService/GetPlanWithOptions", "call GetPlan"),
            ("SecurityService/CreateSubjectToken", "binding create --user"),
        ] {
            let (kind, path) = normalized(&format!("/llmconfig.v1.{method}"));
            let PathKind::Removed { replacement } = kind else { panic!("{method}: {kind:?}") };
            let error = removed(&path, replacement);
            assert_eq!(error.grpc(), Code::FailedPrecondition);
            let message = error.to_string();
            assert!(message.contains("upgrade") && message.contains(step), "{message}");
        }
    }

    #[test]
    fn nested_leave_keeps_its_id_and_sequence() {
        let path = "/llmconfig.v1.ClientService/LeaveWithOptions";
        assert_eq!(normalized(path), (PathKind::NestedLeave, LEAVE.to_owned()));
        let flat = flatten_leave(b"\x0a\x04\x0a\x02c1\x10\x07").unwrap();
        assert_eq!(&flat[..], b"\0\0\0\0\x06\x0a\x02c1\x10\x07");
        assert!(flatten_leave(b"\x0a\x04").is_err());
    }
}
