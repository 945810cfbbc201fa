//! This node's copy of the access policy, and the callers that were built from it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use llm_config_domain::access_index::{AccessIndex, Holder};
use llm_config_domain::identity::{self, Binding, BindingKind, Owner, UserId};
use llm_config_domain::{Action, Credential, Environment, Meta, Need, Permissions, Scope, Token};
use parking_lot::RwLock;

use super::Caller;
use super::history::History;
use super::issuers::Issuers;
use super::peer::ClientCertificate;
use super::token::{fingerprint, id_of, is_generated};

/// The maximum number of tokens whose callers are kept between requests.
const PRINCIPALS_MAX: usize = 20_000;

/// A token and its permissions at one policy revision.
pub(super) struct Principal {
    pub(super) token: Token,
    /// The caller, or the reason that the token's owner has no access.
    pub(super) caller: Result<Caller, String>,
    revision: u64,
}

#[derive(Default)]
pub(crate) struct Policy {
    pub(crate) index: AccessIndex,
    /// The metadata of the state that `index` is a copy of, or `None` until it is loaded.
    pub(super) meta: Option<Meta>,
    pub(super) issuers: Issuers,
    /// Sorted by name.
    pub(crate) custom_environments: Vec<Environment>,
    principals: RwLock<HashMap<String, Arc<Principal>>>,
    /// Applications keep sending a revoked token until they are reconfigured.
    pub(super) history: History,
    /// The revoked token IDs in the audit log, which can be older than the history.
    pub(super) audited_revocations: HashSet<String>,
}

impl Policy {
    pub(super) fn revision(&self) -> u64 {
        self.meta.as_ref().map_or(u64::MAX, |meta| meta.policy_revision)
    }

    pub(crate) fn binding_rights(&self, binding: &Binding) -> Permissions {
        self.index.permissions(&binding.roles, binding.scope.clone()).with_inherited_reads()
    }

    pub(crate) fn token_rights(&self, token: &Token) -> Permissions {
        token.permissions(self.index.permissions(&token.roles, Scope::default()).grants)
    }

    pub(crate) fn effective_permissions(&self, token: &Token, now_ms: u64) -> Permissions {
        self.token_caller(token, now_ms)
            .map(|caller| Permissions::clone(&caller.rights))
            .unwrap_or_default()
    }

    /// Describes a token or a binding, if it can use all of these permissions.
    pub(super) fn holder_name(
        &self,
        holder: &Holder,
        needs: &[Need],
        now_ms: u64,
    ) -> Option<String> {
        let is_blocked = |user: &UserId| identity::block(&self.index, &user.key()) != Ok(None);
        match holder {
            Holder::Token(id) => {
                let token = self.index.token(id)?;
                let is_approval = needs.iter().any(|need| need.action() == Action::Approve);
                let is_disabled = is_approval && token.personal_owner().is_some()
                    || matches!(&token.owner, Owner::User(user) if is_blocked(user));
                if is_disabled {
                    return None;
                }
                let caller = self.token_caller(&token, now_ms).ok()?;
                caller.lacks(needs).is_none().then(|| format!("token {}", caller.name))
            }
            Holder::Binding(name) => {
                let binding = identity::binding(&self.index, name).ok()??;
                let issuer = binding.issuer.clone();
                let subject = binding.subject.clone();
                let permissions = self.binding_rights(&binding);
                let is_holder = needs.iter().all(|need| permissions.satisfies(need))
                    && (binding.kind == BindingKind::Group
                        || !is_blocked(&UserId { issuer, subject }));
                // A policy refers to a workload by its binding's name.
                is_holder.then(|| match binding.kind {
                    BindingKind::Workload => format!("workload {name}"),
                    BindingKind::User | BindingKind::Group => binding.grantee(),
                })
            }
        }
    }

    pub(super) fn was_revoked(&self, id: &str) -> bool {
        let is_recorded = self.history.by_id(id).is_some() || self.audited_revocations.contains(id);
        is_recorded && !self.index.has_token(id)
    }

    /// Returns whether this cluster generated a token, even if it was revoked or has expired.
    pub(crate) fn is_generated_token(&self, text: &str, now_ms: u64) -> bool {
        let Some(id) = id_of(text) else { return false };
        if let Some(principal) = self.by_id(id, now_ms) {
            return is_generated(text, &principal.token);
        }
        self.history.by_id(id).is_some_and(|revoked| is_generated(text, &revoked.token))
    }

    /// Returns the ID and name of a token that this cluster issued, even if it was revoked or has
    /// expired. The name is unknown if the revocation is not in the history.
    pub(crate) fn issued_token(&self, text: &str, now_ms: u64) -> Option<(String, Option<String>)> {
        if let Some(principal) = self.by_bearer_token(text, now_ms) {
            return Some((principal.token.id.clone(), Some(principal.token.name.clone())));
        }
        let id = id_of(text)?;
        let name = self.history.by_id(id).map(|revoked| revoked.token.name.clone());
        self.was_revoked(id).then(|| (id.to_owned(), name))
    }

    /// Drops the cached callers of tokens that were removed or replaced.
    pub(super) fn forget_callers(&mut self, ids: &[String]) {
        for id in ids {
            self.principals.get_mut().remove(id);
        }
    }

    /// Looks up a token. The first request after a policy change computes its permissions.
    pub(super) fn by_id(&self, id: &str, now_ms: u64) -> Option<Arc<Principal>> {
        let revision = self.revision();
        if let Some(known) = self.principals.read().get(id)
            && known.revision == revision
            && !known.caller.as_ref().is_ok_and(|caller| caller.valid_until_ms <= now_ms)
        {
            return Some(Arc::clone(known));
        }
        let token = self.index.token(id)?;
        let caller = self.token_caller(&token, now_ms);
        let principal = Arc::new(Principal { token, caller, revision });
        let mut principals = self.principals.write();
        if principals.len() >= PRINCIPALS_MAX {
            principals.clear();
        }
        principals.insert(id.to_owned(), Arc::clone(&principal));
        Some(principal)
    }

    /// Looks up a token by its hash. Callers cannot choose the hash, so lookup timing leaks nothing
    /// about other tokens.
    pub(super) fn by_bearer_token(&self, text: &str, now_ms: u64) -> Option<Arc<Principal>> {
        let hash = fingerprint(text);
        let principal = self.by_id(self.index.token_id(&Credential::Hash(hash))?, now_ms)?;
        let Credential::Hash(stored) = &principal.token.credential else { return None };
        verify_slices_are_equal(stored, &hash).is_ok().then_some(principal)
    }

    /// Returns the token bound to the first certificate name that has a binding.
    pub(super) fn by_certificate(
        &self,
        certificate: &ClientCertificate,
        now_ms: u64,
    ) -> Option<Arc<Principal>> {
        let id =
            certificate_credentials(certificate).find_map(|name| self.index.token_id(&name))?;
        self.by_id(id, now_ms)
    }
}

/// Returns the names that a token can be bound to, in order of priority.
pub(super) fn certificate_credentials(
    certificate: &ClientCertificate,
) -> impl Iterator<Item = Credential> {
    let names = certificate.names();
    let all = names.common_name.iter().chain(&names.dns).chain(&names.uris);
    all.cloned().map(Credential::Certificate)
}
