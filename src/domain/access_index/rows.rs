//! The rows that each record is filed under.

use std::ops::Bound;
use std::sync::Arc;

use super::AccessIndex;
use crate::access::{Action, Credential, Role, Scope, Token};
use crate::identity::{Binding, Profile, normalize_name};
use crate::names::Namespace;

/// The term for a scope that isn't restricted to namespaces.
pub(super) const ANY_NAMESPACE: &str = "";
/// A token or binding with more combinations of roles and namespaces is filed under
/// [`ANY_NAMESPACE`], which limits its memory usage.
const HOLDER_ROWS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    /// Tokens by the first half of their hash.
    Hash,
    /// Tokens by certificate name.
    Certificate,
    /// Tokens by the user name that they were created for.
    Subject,
    /// Tokens by name and creation time.
    Name,
    /// Personal tokens by owner, name and creation time.
    Owner,
    /// Bearer tokens by expiration time.
    Expiry,
    /// Tokens by role, namespace and expiration time.
    TokenRole,
    /// Bindings by role, namespace and expiration time.
    BindingRole,
    /// Roles by the namespace in which they grant an action.
    Grant(Action),
    /// Blocked users by subject and by name.
    Blocked,
    /// Bans by expiration time.
    Ban,
}

impl Kind {
    /// Only the actions whose holders are looked up have their own rows. The others share one.
    pub(super) fn grant(action: Action) -> Self {
        match action {
            Action::Approve | Action::Bypass | Action::Auth => Self::Grant(action),
            _ => Self::Grant(Action::Read),
        }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    kind: Kind,
    pub(super) term: Box<[u8]>,
    pub(super) time_ms: u64,
    /// The ID, name or address of the record.
    pub(super) id: Arc<str>,
}

impl Row {
    pub(super) fn new(kind: Kind, term: &[u8], time_ms: u64, id: Arc<str>) -> Self {
        Self { kind, term: term.into(), time_ms, id }
    }
}

impl AccessIndex {
    /// Returns the rows for a term whose time is at least `from_ms`.
    pub(super) fn with_term<'a>(
        &'a self,
        kind: Kind,
        term: &[u8],
        from_ms: u64,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        let start = Row::new(kind, term, from_ms, Arc::default());
        let rows = self.rows.range::<Row, _>(&start..);
        rows.take_while(move |row| row.kind == kind && row.term == start.term)
    }

    /// Returns the rows whose term starts with `prefix`, resuming after `after`.
    pub(super) fn with_prefix<'a>(
        &'a self,
        kind: Kind,
        prefix: &[u8],
        after: Option<Row>,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        let start = Row::new(kind, prefix, 0, Arc::default());
        let from = after.as_ref().map_or(Bound::Included(&start), Bound::Excluded);
        let rows = self.rows.range::<Row, _>((from, Bound::Unbounded));
        rows.take_while(move |row| row.kind == kind && row.term.starts_with(&start.term))
    }
}

pub(super) fn credential_term(credential: &Credential) -> (Kind, &[u8]) {
    match credential {
        Credential::Hash(hash) => (Kind::Hash, &hash[..16]),
        Credential::Certificate(name) => (Kind::Certificate, name.as_bytes()),
        Credential::Subject(name) => (Kind::Subject, name.as_bytes()),
    }
}

pub(super) fn holder_term(role: &str, namespace: &str) -> Vec<u8> {
    [role, " ", namespace].concat().into_bytes()
}

fn namespaces(scope: &Scope) -> impl Iterator<Item = &str> {
    let any = scope.namespaces.is_empty().then_some(ANY_NAMESPACE);
    scope.namespaces.iter().map(Namespace::as_str).chain(any)
}

fn for_holder(
    kind: Kind,
    id: &Arc<str>,
    roles: &[String],
    scope: &Scope,
    expires_at_ms: u64,
) -> Vec<Row> {
    let is_large = roles.len() * scope.namespaces.len() > HOLDER_ROWS_MAX;
    let scope = if is_large { &Scope::default() } else { scope };
    let time_ms = if expires_at_ms == 0 { u64::MAX } else { expires_at_ms };
    let terms = roles.iter().flat_map(|role| namespaces(scope).map(|name| holder_term(role, name)));
    terms.map(|term| Row::new(kind, &term, time_ms, Arc::clone(id))).collect()
}

pub(super) fn for_token(token: &Token) -> Vec<Row> {
    let (id, name) = (token.id.as_str().into(), token.name.as_bytes());
    let mut rows =
        for_holder(Kind::TokenRole, &id, &token.roles, &token.scope, token.expires_at_ms);
    let mut add =
        |kind, term: &[u8], at_ms| rows.push(Row::new(kind, term, at_ms, Arc::clone(&id)));
    let (kind, term) = credential_term(&token.credential);
    add(kind, term, 0);
    add(Kind::Name, name, token.created_at_ms);
    if let Some(owner) = token.personal_owner() {
        add(Kind::Owner, &[&owner.key()[..], name].concat(), token.created_at_ms);
    }
    if kind == Kind::Hash && token.expires_at_ms != 0 {
        add(Kind::Expiry, b"", token.expires_at_ms);
    }
    rows
}

pub(super) fn for_binding(binding: &Binding) -> Vec<Row> {
    let Binding { name, roles, scope, expires_at_ms, .. } = binding;
    for_holder(Kind::BindingRole, &name.as_str().into(), roles, scope, *expires_at_ms)
}

/// Returns the names that a user is known by.
pub(super) fn aliases(profile: &Profile) -> impl Iterator<Item = String> {
    let names = [&profile.id.subject, &profile.name].into_iter().filter(|name| !name.is_empty());
    names.map(|name| normalize_name(name))
}

pub(super) fn for_role(role: &Role) -> Vec<Row> {
    let (id, mut rows) = (role.name.as_str().into(), Vec::new());
    for grant in &role.grants {
        let actions = Action::ALL.into_iter().filter(|action| grant.includes(*action));
        let mut kinds: Vec<_> = actions.map(Kind::grant).collect();
        kinds.dedup();
        for kind in kinds {
            let row = |name: &str| Row::new(kind, name.as_bytes(), 0, Arc::clone(&id));
            rows.extend(namespaces(&grant.scope).map(row));
        }
    }
    rows
}
