//! Combines the approval policies that apply to a proposal, and counts its approvals.

use llm_config_domain::{
    Address, ApprovalPolicy, Approvals, Environment, Namespace, Reader, approvals,
};

use super::advisory;
use super::people::Approval;
use crate::error::Result;

/// What a proposal in one namespace and environment needs.
#[derive(Debug, Default)]
pub(crate) struct Requirements {
    pub(crate) combined: Approvals,
    pub(crate) enforced: Vec<ApprovalPolicy>,
    pub(crate) advisory: Vec<ApprovalPolicy>,
    /// An advisory policy that can't be parsed, which blocks all proposals.
    invalid: Option<Address>,
    /// The checks of all advisory policies above the namespace, including overridden policies.
    advisory_checks: Vec<String>,
}

impl Requirements {
    /// Combines the policies of every environment that a proposal affects. Otherwise, a proposal in
    /// base could bypass the production policy.
    pub(crate) fn of<R: Reader + ?Sized>(
        state: &R,
        namespace: &Namespace,
        environment: Environment,
    ) -> Result<Self> {
        let mut found = Self { enforced: approvals::above(state, namespace)?, ..Self::default() };
        found.enforced.retain(|policy| policy.scope.is_reached_from(environment));
        for affected in Environment::ALL {
            if !affected.lookup_order().contains(&environment) {
                continue;
            }
            let entries = advisory::entries(state, namespace, affected)?;
            let policies = entries.iter().filter_map(advisory::read);
            found.advisory_checks.extend(policies.flat_map(|policy| policy.required.checks));
            match entries.first().map(|entry| advisory::read(entry).ok_or(&entry.address)) {
                Some(Ok(policy)) if found.advisory.contains(&policy) => {}
                Some(Ok(policy)) => found.advisory.push(policy),
                Some(Err(address)) => found.invalid = found.invalid.or(Some(address.clone())),
                None if found.enforced.iter().any(|policy| policy.scope.covers(affected)) => {}
                None => found.combined.people = 1,
            }
        }
        for policy in found.enforced.iter().chain(&found.advisory) {
            found.combined.combine(&policy.required);
        }
        Ok(found)
    }

    /// Counts the approvals that haven't lapsed, and marks those that came from a check. The mark is
    /// stored with the proposal, so removing the check from a policy doesn't turn it into a person.
    pub(crate) fn count<R: Reader + ?Sized>(
        &self,
        state: &R,
        given: &mut [Approval],
    ) -> Result<Approvals> {
        let mut received = Approvals::default();
        for approval in given.iter_mut().filter(|approval| !approval.lapsed) {
            let check = self.check_name(approval).map(str::to_owned);
            if let Some(name) = check {
                approval.is_check |=
                    self.advisory_checks.contains(&name) || approvals::is_check(state, &name)?;
                received.checks.extend(approval.is_check.then_some(name));
            }
            received.people += u32::from(!approval.is_check && !approval.is_automated());
        }
        Ok(received)
    }

    /// Returns the check that an approval can satisfy. Only an advisory policy can list an SSO user
    /// as a check, because users may be able to choose their own names.
    fn check_name<'a>(&self, approval: &'a Approval) -> Option<&'a str> {
        let name = &approval.by.name;
        let is_required_user = !approval.is_automated()
            && self.advisory_checks.contains(name)
            && !self.enforced.iter().any(|policy| policy.required.checks.contains(name));
        approval.check_name().or(is_required_user.then_some(name))
    }

    pub(crate) fn missing(&self, received: &Approvals) -> Vec<String> {
        if let Some(address) = &self.invalid {
            return vec![format!("a valid {address}")];
        }
        let mut missing = self.combined.clone();
        missing.people = missing.people.saturating_sub(received.people);
        missing.checks.retain(|check| !received.checks.contains(check));
        missing.items()
    }
}
