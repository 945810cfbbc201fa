//! Lists the tokens and role bindings that can change what an environment serves.

use std::collections::BTreeSet;

use llm_config_domain::{Action, Address, Environment, Key, Need, approvals, environments};
use llm_config_replica::View;

use crate::access::Access;
use crate::error::Result;

pub(super) struct Holders<'a> {
    /// If `None`, every list is empty.
    pub(super) access: Option<Access>,
    pub(super) view: &'a View,
    /// The namespace and environment, with a key that no environment overrides.
    pub(super) address: Address,
    /// Whether a policy covers the environment, and therefore also the values that it inherits.
    pub(super) is_protected: bool,
}

impl Holders<'_> {
    /// Returns who can approve a proposal for `keys`, and who else can approve an inherited one.
    pub(super) fn approvers(&self, keys: &[Key]) -> Result<(Vec<String>, Vec<String>)> {
        let mut inherited = Vec::new();
        for at in self.address.lookup_order().skip(1) {
            inherited.extend(self.approval_needs(&at, keys)?);
        }
        let own = self.with_any(self.approval_needs(&self.address, keys)?);
        let mut others = self.with_any(inherited);
        others.retain(|name| own.binary_search(name).is_err());
        Ok((own, others))
    }

    pub(super) fn bypassers(&self) -> Result<Vec<String>> {
        let sources =
            self.address.lookup_order().filter(|at| self.is_protected || *at == self.address);
        let needs = sources.map(|at| approvals::bypass_needs(self.view, &at));
        Ok(self.with_any(needs.collect::<Result<Vec<_>, _>>()?))
    }

    pub(super) fn writers(&self) -> Vec<String> {
        if self.is_protected {
            return Vec::new();
        }
        self.with_action(&[Action::Write, Action::Delete, Action::Rollback])
    }

    pub(super) fn secret_rotators(&self) -> Result<Vec<String>> {
        if !self.is_protected {
            return Ok(self.with_action(&[Action::Write, Action::Rollback]));
        }
        // Another protected environment doesn't count, because it might override the secret.
        let policies = approvals::above(self.view, &self.address.namespace)?;
        let covering =
            || policies.iter().filter(|policy| policy.scope.covers(self.address.environment));
        let sources = self.address.lookup_order();
        let sources =
            sources.filter(|at| covering().all(|policy| policy.scope.covers(at.environment)));
        Ok(self.with_any(sources.map(|at| vec![Need::at(Action::Write, &at)])))
    }

    pub(super) fn aborters(&self) -> Result<Vec<String>> {
        let environment = self.address.environment;
        let guarded = approvals::production_or_protected(self.view, &self.address.namespace)?;
        let can_abort = |at: &Environment| {
            if environment.reads(*at) {
                return true;
            }
            // Other environments' alerts can abort a rollout in base, unless production serves it.
            if environment.reads(Environment::Production) || *at == Environment::Edge {
                return false;
            }
            // An unprotected environment's alerts can't abort what a protected one serves.
            guarded.contains(at) || !guarded.contains(&environment)
        };
        let aborts = environments::all(self.view)?
            .into_iter()
            .filter(can_abort)
            .map(|at| vec![self.need(Action::Abort, at)]);
        let rollbacks = self.address.lookup_order().map(|at| vec![Need::at(Action::Rollback, &at)]);
        Ok(self.with_any(rollbacks.chain(aborts)))
    }

    pub(super) fn schema_writers(&self) -> Vec<String> {
        self.with_any([Environment::BUILT_IN.map(|at| self.need(Action::Write, at)).to_vec()])
    }

    /// Returns each set of permissions that makes an approval count for a proposal at `address`.
    fn approval_needs(&self, address: &Address, keys: &[Key]) -> Result<Vec<Vec<Need>>> {
        let mut environments = BTreeSet::new();
        for key in keys.iter().chain(keys.is_empty().then_some(&address.key)) {
            let edited = Address { key: key.clone(), ..address.clone() };
            let needs = approvals::bypass_needs(self.view, &edited)?;
            environments.extend(needs.iter().filter_map(Need::address).map(|at| at.environment));
        }
        if environments.is_empty() {
            environments.insert(address.environment);
        }
        let needs = |at| vec![self.need(Action::Approve, at), Need::at(Action::Read, address)];
        Ok(environments.into_iter().map(needs).collect())
    }

    fn need(&self, action: Action, environment: Environment) -> Need {
        Need::at(action, &self.address.in_environment(environment))
    }

    /// Lists who has one of `actions` in the environment, or in one that it inherits from.
    fn with_action(&self, actions: &[Action]) -> Vec<String> {
        let needs = |at| actions.iter().map(move |action| vec![Need::at(*action, &at)]);
        self.with_any(self.address.lookup_order().flat_map(needs))
    }

    /// Lists who has all the permissions in at least one of `alternatives`, sorted by name.
    fn with_any(&self, alternatives: impl IntoIterator<Item = Vec<Need>>) -> Vec<String> {
        let Some(access) = &self.access else { return Vec::new() };
        let names = alternatives.into_iter().flat_map(|needs| access.holders(&needs));
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }
}
