//! In-memory indexes of the replicated tokens, roles, bindings and bans.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use llm_config_domain::identity::{self, Binding, BindingKind, Owner, UserId};
use llm_config_domain::{
    Action, AuditKind, AuditQuery, Ban, Credential, MemoryStore, Need, Operation, Permissions,
    QueryError, Reader, Role, Scope, StoreError, Token, audit, bans, limits, policy, query,
};

use super::Caller;
use super::token::fingerprint;
use crate::auth::peer::ClientCertificate;

/// The maximum number of revoked token IDs to remember.
const REVOKED_MAX: usize = 10_000;

#[derive(Debug)]
pub struct Principal {
    pub token: Token,
    pub rights: Arc<Permissions>,
    /// The caller for a personal token, computed on first use.
    pub(super) agent: OnceLock<Result<Caller, String>>,
}

#[derive(Debug, Default)]
pub(crate) struct Policy {
    pub(crate) revision: u64,
    /// Whether the active format has bindings, sessions and token owners.
    pub(crate) supports_users: bool,
    /// A copy of the records that determine the permissions of users.
    pub(crate) identities: MemoryStore,
    pub(crate) bindings: Vec<Binding>,
    by_hash: HashMap<[u8; 32], Arc<Principal>>,
    by_certificate: HashMap<String, Arc<Principal>>,
    by_subject: HashMap<String, Arc<Principal>>,
    by_id: HashMap<String, Arc<Principal>>,
    roles: BTreeMap<String, Role>,
    /// Revoked token IDs, oldest first. Applications keep sending a revoked token until they are
    /// reconfigured.
    revoked: VecDeque<String>,
}

impl Policy {
    /// Returns a policy that denies all access.
    pub(super) fn deny_all() -> Self {
        Policy { revision: u64::MAX, ..Policy::default() }
    }

    /// Loads the policy from `state`. `previous` is the policy being replaced, and is used to
    /// detect revoked tokens.
    pub(super) fn read(state: &dyn Reader, previous: &Self) -> Result<Self, StoreError> {
        let (meta, tokens) = (query::meta(state).map_err(store_error)?, policy::tokens(state)?);
        let identities = identity::snapshot(state, &tokens)?;
        let mut read = Policy {
            revision: meta.policy_revision,
            supports_users: meta.active_format >= identity::FORMAT,
            bindings: identity::bindings(&identities)?,
            identities,
            ..Policy::default()
        };
        let custom_roles = policy::roles(state)?.into_iter();
        read.roles = Role::built_in()
            .into_iter()
            .chain(custom_roles)
            .map(|role| (role.name.clone(), role))
            .collect();
        for token in tokens {
            let rights = token.permissions(read.rights(&token.roles, Scope::default()).grants);
            let principal =
                Arc::new(Principal { token, rights: Arc::new(rights), agent: OnceLock::new() });
            match &principal.token.credential {
                Credential::Hash(hash) => read.by_hash.insert(*hash, Arc::clone(&principal)),
                Credential::Certificate(name) => {
                    read.by_certificate.insert(name.clone(), Arc::clone(&principal))
                }
                Credential::Subject(name) => {
                    read.by_subject.insert(name.clone(), Arc::clone(&principal))
                }
            };
            read.by_id.insert(principal.token.id.clone(), principal);
        }
        // This runs on the apply path, so scan the audit log only when the first tokens appear.
        // Until then, the list of revoked tokens is not needed.
        if previous.by_id.is_empty() && !read.by_id.is_empty() {
            read.revoked = revoked(state)?;
        } else {
            let removed = previous.by_id.keys().filter(|id| !read.by_id.contains_key(*id));
            read.revoked = previous.revoked.iter().chain(removed).cloned().collect();
        }
        let excess = read.revoked.len().saturating_sub(REVOKED_MAX);
        read.revoked.drain(..excess);
        Ok(read)
    }

    pub(crate) fn rights(&self, roles: &[String], within: Scope) -> Permissions {
        let known_roles = roles.iter().filter_map(|name| self.roles.get(name));
        Permissions { grants: known_roles.flat_map(|role| role.grants.clone()).collect(), within }
    }

    pub(super) fn has_tokens(&self) -> bool {
        !self.by_id.is_empty()
    }

    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.roles.contains_key(role)
    }

    pub(crate) fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values()
    }

    pub(crate) fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<Arc<Principal>> {
        self.by_id.get(id).cloned()
    }

    pub(super) fn by_subject(&self, name: &str) -> Option<&Token> {
        self.by_subject.get(&identity::normalize_name(name)).map(|principal| &principal.token)
    }

    pub(crate) fn has_had_bindings(&self, issuer: &str) -> bool {
        identity::has_had_bindings(&self.identities, issuer) != Ok(false)
    }

    pub(crate) fn binding_rights(&self, binding: &Binding) -> Permissions {
        self.rights(&binding.roles, binding.scope.clone()).with_inherited_reads()
    }

    pub(super) fn holders(&self, need: &Need, now_ms: u64) -> Vec<String> {
        let is_blocked = |user: &UserId| identity::block(&self.identities, &user.key()) != Ok(None);
        let tokens = self.by_id.values().filter_map(|principal| {
            let token = &principal.token;
            let is_disabled = token.is_expired(now_ms)
                || need.action() == Action::Approve && token.personal_owner().is_some()
                || matches!(&token.owner, Owner::User(user) if is_blocked(user));
            let caller = self.token_caller(principal, now_ms).ok().filter(|_| !is_disabled)?;
            caller.rights.satisfies(need).then(|| format!("token {}", caller.name))
        });
        let bindings = self.bindings.iter().filter(|binding| {
            let user = UserId { issuer: binding.issuer.clone(), subject: binding.subject.clone() };
            !binding.is_expired(now_ms)
                && (binding.kind == BindingKind::Group || !is_blocked(&user))
                && self.binding_rights(binding).satisfies(need)
        });
        // A policy refers to a workload by its binding's name.
        let name = |binding: &Binding| match binding.kind {
            BindingKind::Workload => format!("workload {}", binding.name),
            BindingKind::User | BindingKind::Group => binding.grantee(),
        };
        let names: BTreeSet<_> = tokens.chain(bindings.map(name)).collect();
        names.into_iter().collect()
    }

    pub(crate) fn tokens(&self) -> impl Iterator<Item = &Token> {
        self.by_id.values().map(|owner| &owner.token)
    }

    pub(crate) fn principals(&self) -> Vec<Arc<Principal>> {
        let mut all: Vec<_> = self.by_id.values().cloned().collect();
        all.sort_by(|a, b| a.token.id.cmp(&b.token.id));
        all
    }

    /// Returns whether the operation would leave no token with permission to manage tokens.
    pub(crate) fn leaves_no_administrator(&self, operation: &Operation, now_ms: u64) -> bool {
        let mut after = Policy { roles: self.roles.clone(), ..Policy::default() };
        let mut revoked = "";
        match operation {
            Operation::RevokeToken(id) => revoked = id,
            Operation::DeleteRole(name) => drop(after.roles.remove(name)),
            Operation::PutRole(role) => {
                after.roles.insert(role.name.clone(), role.clone());
            }
            _ => return false,
        }
        let mut administrators = self
            .by_id
            .values()
            .filter(|owner| {
                !owner.token.is_expired(now_ms) && owner.token.personal_owner().is_none()
            })
            .filter(|owner| owner.rights.allow_everywhere(Action::Auth))
            .peekable();
        administrators.peek().is_some()
            && !administrators.any(|owner| {
                let Token { id, roles, scope, .. } = &owner.token;
                id != revoked && after.rights(roles, scope.clone()).allow_everywhere(Action::Auth)
            })
    }

    pub(super) fn was_revoked(&self, id: &str) -> bool {
        self.revoked.iter().any(|revoked| revoked == id)
    }

    /// Looks up a token by its hash. Callers cannot choose the hash, so lookup timing leaks nothing
    /// about other tokens.
    pub(super) fn by_bearer_token(&self, text: &str) -> Option<Arc<Principal>> {
        let hash = fingerprint(text);
        let principal = self.by_hash.get(&hash)?;
        let Credential::Hash(stored) = &principal.token.credential else { return None };
        verify_slices_are_equal(stored, &hash).is_ok().then(|| Arc::clone(principal))
    }

    /// Returns the token bound to the first certificate name that has a binding.
    pub(super) fn by_certificate(&self, certificate: &ClientCertificate) -> Option<Arc<Principal>> {
        let names = certificate.names();
        let all = names.common_name.iter().chain(&names.dns).chain(&names.uris);
        all.into_iter().find_map(|name| self.by_certificate.get(name)).cloned()
    }
}

fn store_error(error: QueryError) -> StoreError {
    match error {
        QueryError::Store(error) => error,
        QueryError::Rejected(rejection) => StoreError::Corrupt(rejection.to_string()),
    }
}

/// Reads the IDs of recently revoked tokens from the audit log.
fn revoked(state: &dyn Reader) -> Result<VecDeque<String>, StoreError> {
    let query = AuditQuery {
        kind: Some(AuditKind::AuthTokenRevoke),
        limit: limits::PAGE_LIMIT_MAX,
        ..AuditQuery::default()
    };
    let records = audit::records(state, &query).map_err(store_error)?.page.items;
    Ok(records
        .iter()
        .rev()
        .filter_map(|record| record.event.revoked_token().map(str::to_owned))
        .collect())
}

#[derive(Debug, Default)]
pub(super) struct BanTable(HashMap<String, Ban>);

impl BanTable {
    pub(super) fn read(state: &dyn Reader) -> Result<Self, StoreError> {
        let all = bans::all(state)?.into_iter();
        Ok(Self(all.map(|ban| (ban.address.clone(), ban)).collect()))
    }

    pub(super) fn active(&self, address: IpAddr, now_ms: u64) -> Option<Ban> {
        // Fast path: this runs on every request, and the table is usually empty.
        if self.0.is_empty() {
            return None;
        }
        self.0.get(&address.to_string()).filter(|ban| ban.until_ms > now_ms).cloned()
    }

    pub(super) fn all(&self) -> Vec<Ban> {
        self.0.values().cloned().collect()
    }
}
