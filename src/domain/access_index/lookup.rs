//! Finds tokens, roles and bans. Every record was decoded when it was copied, so lookups can't fail.

use std::sync::Arc;

use super::AccessIndex;
use super::rows::{ANY_NAMESPACE, Kind, aliases, credential_term, holder_term};
use crate::access::{Action, Credential, Need, Permissions, Role, Scope, Token};
use crate::command::{Ban, Operation};
use crate::identity::{Profile, UserId, normalize_name};
use crate::store::Reader as _;
use crate::{bans, keys, policy};

/// A record that assigns roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The token with this ID.
    Token(Arc<str>),
    /// The binding with this name.
    Binding(Arc<str>),
}

impl AccessIndex {
    /// Looks up a token by ID.
    pub fn token(&self, id: &str) -> Option<Token> {
        policy::token(self, id).ok().flatten()
    }

    /// Returns whether a token exists.
    pub fn has_token(&self, id: &str) -> bool {
        matches!(self.get(&keys::token(id)), Ok(Some(_)))
    }

    /// Returns the IDs of all tokens.
    pub fn token_ids(&self) -> impl Iterator<Item = &str> {
        self.with_prefix(Kind::Name, b"", None).map(|row| &*row.id)
    }

    /// Returns the ID of the token with this credential. Only half of a hash is compared, so the
    /// caller must verify the whole hash, in constant time.
    pub fn token_id(&self, credential: &Credential) -> Option<&str> {
        let (kind, term) = credential_term(credential);
        self.with_term(kind, term, 0).last().map(|row| &*row.id)
    }

    /// Returns the subject token that was created for a user's name.
    pub fn subject_token(&self, name: &str) -> Option<Token> {
        self.token(self.token_id(&Credential::Subject(normalize_name(name)))?)
    }

    /// Returns the tokens that are bound to a subject or a certificate.
    pub fn bound_tokens(&self) -> impl Iterator<Item = Token> {
        let rows = [Kind::Subject, Kind::Certificate].map(|kind| self.with_prefix(kind, b"", None));
        rows.into_iter().flatten().filter_map(|row| self.token(&row.id))
    }

    /// Returns the tokens with this name that were created after `time_ms`.
    pub fn tokens_named(&self, name: &str, time_ms: u64) -> impl Iterator<Item = Token> {
        let rows = self.with_term(Kind::Name, name.as_bytes(), time_ms.saturating_add(1));
        rows.filter_map(|row| self.token(&row.id))
    }

    /// Returns the IDs of the personal tokens of one user, or of all users.
    pub fn personal_token_ids(&self, owner: Option<&UserId>) -> Vec<Arc<str>> {
        let prefix = owner.map(|owner| owner.key().to_vec()).unwrap_or_default();
        self.with_prefix(Kind::Owner, &prefix, None).map(|row| Arc::clone(&row.id)).collect()
    }

    /// Returns the IDs of the bearer tokens that had expired at `time_ms`, oldest first. Other expired
    /// tokens must be kept, because they block their subject or certificate.
    pub fn removable_token_ids(&self, time_ms: u64) -> impl Iterator<Item = &str> {
        let rows = self.with_term(Kind::Expiry, b"", 0);
        rows.take_while(move |row| row.time_ms <= time_ms).map(|row| &*row.id)
    }

    /// Returns the blocked users whose name or subject is this user's name or subject, each with that
    /// name or subject.
    pub fn blocked_namesakes(&self, profile: &Profile) -> impl Iterator<Item = (String, UserId)> {
        aliases(profile).flat_map(|alias| {
            self.with_term(Kind::Blocked, alias.as_bytes(), 0).filter_map(move |row| {
                let (issuer, subject) = row.id.split_once('\n')?;
                Some((alias.clone(), UserId { issuer: issuer.into(), subject: subject.into() }))
            })
        })
    }

    /// Looks up a built-in or custom role.
    pub fn role(&self, name: &str) -> Option<Role> {
        policy::role(self, name).ok().flatten()
    }

    /// Returns whether a built-in or custom role exists.
    pub fn has_role(&self, name: &str) -> bool {
        matches!(self.get(&keys::role(name)), Ok(Some(_)))
    }

    /// Returns the permissions that roles grant within a scope. Unknown roles are ignored.
    pub fn permissions(&self, roles: &[String], within: Scope) -> Permissions {
        let roles = roles.iter().filter_map(|name| self.role(name));
        Permissions::new(roles.flat_map(|role| role.grants).collect(), within)
    }

    /// Returns the address's ban if it is active.
    pub fn active_ban(&self, address: &str, now_ms: u64) -> Option<Ban> {
        bans::get(self, address).ok().flatten().filter(|ban| ban.until_ms > now_ms)
    }

    /// Returns the unexpired tokens and bindings whose roles and namespaces might satisfy `need`,
    /// possibly with duplicates. The caller must check their permissions.
    pub fn possible_holders(&self, need: &Need, now_ms: u64) -> Vec<Holder> {
        let address = need.address();
        let ancestors = address.iter().flat_map(|address| address.namespace.ancestors());
        let namespaces: Vec<_> = ancestors.chain([ANY_NAMESPACE]).collect();
        let ids = |kind| self.holder_ids(kind, need.action(), &namespaces, now_ms).cloned();
        let tokens = ids(Kind::TokenRole).map(Holder::Token);
        tokens.chain(ids(Kind::BindingRole).map(Holder::Binding)).collect()
    }

    fn holder_ids<'a>(
        &'a self,
        kind: Kind,
        action: Action,
        namespaces: &'a [&'a str],
        now_ms: u64,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        namespaces
            .iter()
            .flat_map(move |name| self.with_term(Kind::grant(action), name.as_bytes(), 0))
            .flat_map(move |role| namespaces.iter().map(move |name| holder_term(&role.id, name)))
            .flat_map(move |term| self.with_term(kind, &term, now_ms.saturating_add(1)))
            .map(|row| &row.id)
    }

    /// Returns whether the operation would leave no token with permission to manage tokens.
    pub fn leaves_no_administrator(&self, operation: &Operation, now_ms: u64) -> bool {
        let grants_auth = |role: Role| {
            Permissions::new(role.grants, Scope::default()).allow_everywhere(Action::Auth)
        };
        let is_admin_role = |name: &str| self.role(name).is_some_and(grants_auth);
        let is_admin_without = |token: &Token, lost_role: &str| {
            token.personal_owner().is_none()
                && token.scope.is_everywhere()
                && token.roles.iter().any(|role| role != lost_role && is_admin_role(role))
        };
        let is_admin = |token: &Token| is_admin_without(token, "");
        let (lost_token, lost_role) = match operation {
            Operation::RevokeToken(id) if self.token(id).as_ref().is_some_and(is_admin) => {
                (id.as_str(), "")
            }
            Operation::PutRole(role) if grants_auth(role.clone()) => return false,
            Operation::PutRole(Role { name, .. }) | Operation::DeleteRole(name)
                if is_admin_role(name) =>
            {
                ("", name.as_str())
            }
            _ => return false,
        };
        let ids = self.holder_ids(Kind::TokenRole, Action::Auth, &[ANY_NAMESPACE], now_ms);
        let mut admins = ids.filter_map(|id| self.token(id)).filter(is_admin).peekable();
        admins.peek().is_some()
            && !admins.any(|token| token.id != lost_token && is_admin_without(&token, lost_role))
    }
}
