//! Combines the approval policies that apply to a proposal, and counts its approvals.

use llm_config_domain::{
    Address, ApprovalPolicy, Approvals, Environment, Namespace, Reader, approvals, environments,
};

use super::advisory;
use super::people::{Approval, ReviewContext};
use super::stored::Change;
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
        for affected in environments::all(state)? {
            if !affected.reads(environment) {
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
    fn count<'a, R: Reader + ?Sized>(
        &self,
        state: &R,
        given: impl Iterator<Item = &'a mut Approval>,
    ) -> Result<Approvals> {
        let mut received = Approvals::default();
        for approval in given.filter(|approval| !approval.lapsed) {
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

    /// Counts a pending proposal's approvals. A policy that the proposal's edits reach counts only
    /// the reviewers of the environment that it protects.
    pub(crate) fn review<R: Reader + ?Sized>(
        &self,
        state: &R,
        change: &mut Change,
        review: ReviewContext,
    ) -> Result<()> {
        let mut reached = Vec::new();
        for policy in &self.enforced {
            for edit in &change.proposal.operations {
                let address = change.address(&edit.key)?;
                if let Some(environment) = approvals::affected(state, &policy.scope, &address)? {
                    reached.push((environment, &policy.required));
                    change.protected.push(environment);
                    break;
                }
            }
        }
        let deciding = Vec::from_iter(change.deciding());
        let mut reviewers = Vec::new();
        for approval in &mut change.proposal.approvals {
            let environments = approval.environments(state, &change.namespace, review)?;
            approval.lapsed = !deciding.iter().any(|at| environments.contains(at));
            reviewers.push((approval, environments));
        }
        change.received =
            self.count(state, reviewers.iter_mut().map(|(approval, _)| &mut **approval))?;
        let mut missing = self.combined.without(&change.received);
        for (environment, required) in reached {
            let counted =
                reviewers.iter_mut().filter(|(_, allowed)| allowed.contains(&environment));
            let received = self.count(state, counted.map(|(approval, _)| &mut **approval))?;
            missing.combine(&required.without(&received));
        }
        change.waits_for = match &self.invalid {
            Some(address) => vec![format!("a valid {address}")],
            None => missing.items(),
        };
        Ok(())
    }
}
