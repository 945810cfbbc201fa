//! Approval policies, and the checks that protect policies and proposals from ordinary writes.

use std::iter;

use llm_config_domain::{
    APPROVAL_POLICY_KEY, Action, Address, Environment, JsonValue, Key, Namespace, Need, Operation,
    Reader, Value, query,
};
use serde::Deserialize;

use super::people::Approval;
use super::stored::Proposal;
use crate::error::{Result, Violation};

pub const APPROVALS_MAX: usize = 16;

/// The approvals required to apply a proposal.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(super) struct ApprovalPolicy {
    #[serde(default = "one")]
    approvals: usize,
    /// Names of required approvers. Their approvals don't count toward `approvals`.
    #[serde(default)]
    checks: Vec<String>,
}

fn one() -> usize {
    1
}

/// Validates an ordinary write to a `.changes` namespace. Proposals can only be written by proposal
/// steps; otherwise a proposal could be edited after it was approved.
pub fn violations(address: &Address, value: &JsonValue) -> Vec<Violation> {
    let message = match address.namespace.proposal_target() {
        None => None,
        Some(_) if address.key.as_str() == APPROVAL_POLICY_KEY => ApprovalPolicy::read(value).err(),
        Some(_) if ApprovalPolicy::read(value).is_ok() => {
            Some(format!("an approval policy must be stored under the key `{APPROVAL_POLICY_KEY}`"))
        }
        Some(_) => Proposal::read(value)
            .map(|_| "proposals cannot be edited; create a new proposal".into()),
    };
    message.map(|message| Violation { path: String::new(), message }).into_iter().collect()
}

/// Returns the permissions required for a write. Deleting or rolling back an approval policy also
/// requires `write`; otherwise an owner could relax the policy without review.
pub fn needs(operation: &Operation) -> Vec<Need> {
    let mut needs = operation.needs();
    let policy_needs = needs.iter().filter_map(|need| match need {
        Need::At { action: Action::Delete | Action::Rollback, namespace, environment }
            if namespace.proposal_target().is_some() =>
        {
            Some(Need::At {
                action: Action::Write,
                namespace: namespace.clone(),
                environment: *environment,
            })
        }
        _ => None,
    });
    needs.extend(policy_needs.collect::<Vec<_>>());
    needs
}

impl ApprovalPolicy {
    fn read(value: &JsonValue) -> Result<Self, String> {
        let usage = r#"invalid approval policy; expected an object such as {"approvals": 1, "checks": ["evals"]}"#;
        let policy = serde_json::from_str::<llm_config_api_types::JsonObject<Self>>(value.as_str());
        // Discard the parser's error message, since it could include the value.
        let policy = policy.map_err(|_| usage)?.0;
        if !(1..=APPROVALS_MAX).contains(&policy.approvals.saturating_add(policy.checks.len())) {
            return Err(format!(
                "the total number of approvals and checks must be between 1 and {APPROVALS_MAX}"
            ));
        }
        Ok(policy)
    }

    /// Combines the policies of every environment that a proposal affects. Otherwise, a proposal in
    /// base could bypass the production policy.
    pub(super) fn effective<R: Reader + ?Sized>(
        state: &R,
        namespace: &Namespace,
        environment: Environment,
    ) -> Result<Result<Self, Address>> {
        let mut combined = Self { approvals: 0, checks: Vec::new() };
        for affected in Environment::ALL
            .into_iter()
            .filter(|candidate| candidate.lookup_order().contains(&environment))
        {
            let policy = match Self::at(state, namespace, affected)? {
                Ok(policy) => policy,
                Err(address) => return Ok(Err(address)),
            };
            combined.approvals = combined.approvals.max(policy.approvals);
            for check in policy.checks {
                if !combined.checks.contains(&check) {
                    combined.checks.push(check);
                }
            }
        }
        Ok(Ok(combined))
    }

    /// Returns the policy of a namespace or its nearest ancestor. If that policy is invalid, the
    /// inner error is its address.
    fn at<R: Reader + ?Sized>(
        state: &R,
        namespace: &Namespace,
        environment: Environment,
    ) -> Result<Result<Self, Address>> {
        let name = namespace.as_str();
        let ancestors = name.rmatch_indices('/').map(|(slash, _)| &name[..slash]);
        let key = Key::parse(APPROVAL_POLICY_KEY)?;
        for name in iter::once(name).chain(ancestors) {
            let Ok(changes) =
                Namespace::parse(name).and_then(|namespace| namespace.proposal_namespace())
            else {
                continue;
            };
            if let Some(entry) = query::resolve_entry(state, &changes, &key, environment)? {
                let value = entry.value.as_ref().and_then(Value::json);
                return Ok(value.and_then(|value| Self::read(value).ok()).ok_or(entry.address));
            }
        }
        Ok(Ok(Self { approvals: one(), checks: Vec::new() }))
    }

    pub(super) fn missing(&self, approvals: &[Approval]) -> Vec<String> {
        let names = || {
            approvals.iter().filter(|approval| !approval.lapsed).map(|approval| &approval.by.name)
        };
        let is_missing = |check: &&String| !names().any(|name| name == *check);
        let mut missing: Vec<String> = self.checks.iter().filter(is_missing).cloned().collect();
        let approvers = names().filter(|name| !self.checks.contains(name)).count();
        match self.approvals.saturating_sub(approvers) {
            0 => {}
            1 => missing.push("1 approval".into()),
            count => missing.push(format!("{count} approvals")),
        }
        missing
    }
}
