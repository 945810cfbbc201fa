//! Combines the approval policies that apply to a proposal, and counts its approvals.

use llm_config_domain::{
    Address, ApprovalPolicy, Approvals, Environment, Namespace, Reader, approvals, environments,
};
use llm_config_values::shell_quoted;

use super::advisory;
use super::people::Approval;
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

    /// Marks an approval that came from a check. The mark is stored with the proposal, so removing
    /// the check from an advisory policy doesn't turn it into a person.
    fn mark_check<R: Reader + ?Sized>(
        &self,
        state: &R,
        namespace: &Namespace,
        approval: &mut Approval,
    ) -> Result<()> {
        let Some(name) = self.check_name(approval) else { return Ok(()) };
        let is_advisory_check = self.advisory_checks.iter().any(|check| check == name);
        if is_advisory_check || approvals::is_check(state, name, namespace)? {
            approval.is_check = true;
        }
        Ok(())
    }

    /// Counts the approvals that haven't lapsed.
    fn count<'a>(&self, approvals: impl IntoIterator<Item = &'a Approval>) -> Approvals {
        let mut received = Approvals::default();
        for approval in approvals.into_iter().filter(|approval| !approval.lapsed) {
            if approval.is_check {
                received.checks.extend(self.check_name(approval).map(str::to_owned));
            } else if !approval.is_automated() {
                received.people += 1;
            }
        }
        received
    }

    /// Explains why an approval that hasn't lapsed satisfies no requirement.
    fn warning<R: Reader + ?Sized>(
        &self,
        state: &R,
        namespace: &Namespace,
        approval: &Approval,
    ) -> Result<Option<String>> {
        let received = self.count([approval]);
        let is_required = received.checks.iter().any(|name| self.combined.checks.contains(name));
        if received.people > 0 || is_required {
            return Ok(None);
        }
        let name = &approval.by.name;
        let reason = if approval.is_automated() {
            "is a service, and not a required check".to_owned()
        } else if approvals::is_check(state, name, namespace)? {
            format!(
                "counts only as a check, because a policy has listed that name as one; if {name} is a person, an \
                 administrator can remove it from the policy, and then run `llm-config policy forget-check {}`",
                shell_quoted(name)
            )
        } else {
            "approved as a check, which this proposal doesn't require; ask another reviewer, or withdraw the \
             proposal and create it again"
                .to_owned()
        };
        Ok(Some(format!("{name} {reason}")))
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
        now_ms: u64,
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
            let environments = approval.environments(state, &change.namespace, now_ms)?;
            approval.lapsed = !deciding.iter().any(|at| environments.contains(at));
            approval.warning = None;
            if !approval.lapsed {
                self.mark_check(state, &change.namespace, approval)?;
                approval.warning = self.warning(state, &change.namespace, approval)?;
            }
            reviewers.push((&*approval, environments));
        }
        change.received = self.count(reviewers.iter().map(|(approval, _)| *approval));
        let mut missing = self.combined.without(&change.received);
        for (environment, required) in reached {
            let counted = reviewers.iter().filter(|(_, allowed)| allowed.contains(&environment));
            let received = self.count(counted.map(|(approval, _)| *approval));
            missing.combine(&required.without(&received));
        }
        change.waits_for = match &self.invalid {
            Some(address) => vec![format!("a valid {address}")],
            None => missing.items(),
        };
        Ok(())
    }
}
