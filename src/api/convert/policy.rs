//! Protobuf conversions for approval policies.

use llm_config_domain::{ApprovalPolicy, Approvals};
use llm_config_proto::v1;
use llm_config_service::{EffectivePolicy, Policies};

use super::timestamp;

pub(crate) fn required(approvals: Option<u32>, checks: Vec<String>) -> Option<Approvals> {
    Some(Approvals { people: approvals.unwrap_or(1), checks })
}

pub(crate) fn policies(policies: Policies) -> v1::ListPoliciesResponse {
    let convert = |mode: &str, policy: ApprovalPolicy| v1::Policy {
        namespace: policy.scope.name().to_owned(),
        environment: policy.scope.environment.to_string(),
        mode: mode.to_owned(),
        approvals: policy.required.people,
        checks: policy.required.checks,
        updated_by: policy.updated_by,
        updated_at: Some(timestamp(policy.updated_at_ms)),
    };
    let enforced = policies.enforced.into_iter().map(|policy| convert("enforced", policy));
    let advisory = policies.advisory.into_iter().map(|policy| convert("advisory", policy));
    v1::ListPoliciesResponse {
        items: enforced.chain(advisory).collect(),
        revision: policies.revision,
    }
}

pub fn effective_policy(policy: EffectivePolicy) -> v1::EffectivePolicy {
    let overrides = policy.overrides.iter().map(|found| v1::ProtectedOverride {
        key: found.key.to_string(),
        namespace: found.namespace.to_string(),
        message: found.warning(),
    });
    v1::EffectivePolicy {
        namespace: policy.namespace.to_string(),
        environment: policy.environment.to_string(),
        enforced: !policy.sources.enforced.is_empty(),
        approvals: policy.required.people,
        checks: policy.required.checks,
        revision: policy.sources.revision,
        policies: policies(policy.sources).items,
        can_approve: policy.can_approve,
        can_bypass: policy.can_bypass,
        can_approve_inherited: policy.can_approve_inherited,
        can_write: policy.can_write,
        can_rotate_secrets: policy.can_rotate_secrets,
        can_abort: policy.can_abort,
        can_change_schemas: policy.can_change_schemas,
        overrides: overrides.collect(),
    }
}
