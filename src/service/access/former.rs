//! Identifies the token of a locked-out application, and what that token used to be able to read.
//!
//! The result only limits where a lockout is listed. It must never authorize a request.

use std::sync::Arc;

use llm_config_domain::access_history::read_grants;
use llm_config_domain::{Credential, Permissions, Scope, Token};

use super::caller::Proof;
use super::history::RevokedToken;
use super::policy::{Policy, Principal, certificate_credentials};
use super::token::{bearer, fingerprint};
use super::{Access, Application, Caller, Credentials};

/// A recognized token that was rejected or denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FormerAccess {
    pub(crate) token_id: String,
    pub(crate) token_name: String,
    pub(crate) reason: LockoutReason,
    /// What the token can read, or could read at some time while it was valid.
    pub(crate) permissions: Permissions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum LockoutReason {
    Expired,
    /// The token was revoked, or its owner has lost access.
    Revoked,
    /// The token is valid, but is missing a permission.
    Insufficient,
}

impl LockoutReason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Insufficient => "insufficient",
        }
    }
}

impl Access {
    /// Identifies rejected credentials. Returns `None` if they are unknown or still valid.
    pub(crate) fn former_access(
        &self,
        credentials: &Credentials<'_>,
        now_ms: u64,
    ) -> Option<FormerAccess> {
        let policy = self.policy();
        let revoked = if let Some(header) = credentials.authorization {
            let text = bearer(header)?;
            if let Some(principal) = policy.by_bearer_token(text, now_ms) {
                return policy.rejected_access(&principal, now_ms);
            }
            // Token IDs are not secret, so only the hash proves that the client has the token.
            policy.history.by_credential(&Credential::Hash(fingerprint(text)))?
        } else {
            let certificate = credentials.certificate?;
            if let Some(principal) = policy.by_certificate(certificate, now_ms) {
                return policy.rejected_access(&principal, now_ms);
            }
            let mut names = certificate_credentials(certificate);
            names.find_map(|name| policy.history.by_credential(&name))?
        };
        Some(policy.revoked_access(revoked))
    }

    /// Identifies an application whose JWT would be accepted if it hadn't expired.
    pub(crate) fn expired_jwt_access(
        &self,
        text: &str,
        application: &Application,
        now_ms: u64,
    ) -> Option<FormerAccess> {
        // JWTs expire routinely, and only a client with an ID is cleared by its next report.
        application.description()?;
        let identity = self.issuer()?.expired_identity(text)?;
        let caller = self.user_caller(Arc::new(self.claims(identity)), now_ms).ok()?;
        let former = self.former_access_of(&caller, now_ms)?;
        Some(FormerAccess { reason: LockoutReason::Expired, ..former })
    }

    /// Returns what a token can or could read, or `None` if the cluster has no record of the token.
    pub(crate) fn former_permissions(&self, token_id: &str, now_ms: u64) -> Option<Permissions> {
        self.policy().denied_access(token_id, now_ms).map(|former| former.permissions)
    }

    /// Identifies an authenticated caller that was denied. Returns `None` for an anonymous caller.
    pub(crate) fn former_access_of(&self, caller: &Caller, now_ms: u64) -> Option<FormerAccess> {
        let mut former = match &caller.proof {
            Proof::Anonymous => return None,
            Proof::Token { id } => self.policy().denied_access(id, now_ms)?,
            // Bindings have no history, so only the caller's own permissions are known.
            Proof::Issuer(_) => FormerAccess {
                token_id: caller.principal.to_string(),
                token_name: caller.name.to_string(),
                reason: if caller.is_expired(now_ms) {
                    LockoutReason::Expired
                } else {
                    LockoutReason::Insufficient
                },
                permissions: Permissions::default(),
            },
        };
        former.permissions.grants.extend(read_grants(caller.rights.scoped_grants()));
        Some(former)
    }
}

impl Policy {
    /// Describes a token that was valid when its request or watch started.
    fn denied_access(&self, id: &str, now_ms: u64) -> Option<FormerAccess> {
        let Some(principal) = self.by_id(id, now_ms) else {
            return Some(self.revoked_access(self.history.by_id(id)?));
        };
        if let Some(former) = self.rejected_access(&principal, now_ms) {
            return Some(former);
        }
        Some(self.access_until(&principal.token, u64::MAX, LockoutReason::Insufficient))
    }

    /// Describes a token that still exists, unless it is valid.
    fn rejected_access(&self, principal: &Principal, now_ms: u64) -> Option<FormerAccess> {
        let token = &principal.token;
        if token.is_expired(now_ms) {
            return Some(self.access_until(token, token.expires_at_ms, LockoutReason::Expired));
        }
        if principal.caller.is_err() {
            return Some(self.access_until(token, now_ms, LockoutReason::Revoked));
        }
        None
    }

    fn revoked_access(&self, revoked: &RevokedToken) -> FormerAccess {
        let token = &revoked.token;
        // The cluster also revokes expired tokens to make room for new ones.
        if token.is_expired(revoked.revoked_at_ms) {
            return self.access_until(token, token.expires_at_ms, LockoutReason::Expired);
        }
        self.access_until(token, revoked.revoked_at_ms, LockoutReason::Revoked)
    }

    /// Collects what a token could read between its creation and `until_ms`.
    fn access_until(&self, token: &Token, until_ms: u64, reason: LockoutReason) -> FormerAccess {
        let from_ms = token.created_at_ms;
        // A personal token is limited to its owner's permissions, which have no history. They are
        // only known to have covered the token's roles when it was created.
        let until_ms = if token.personal_owner().is_some() { from_ms } else { until_ms };
        let mut grants = Vec::new();
        for name in &token.roles {
            let current = self.index.role(name).map(|role| role.grants).unwrap_or_default();
            grants.extend(self.history.grants_between(name, current, from_ms, until_ms));
        }
        let grants = token.permissions(read_grants(grants)).scoped_grants();
        FormerAccess {
            token_id: token.id.clone(),
            token_name: token.name.clone(),
            reason,
            permissions: Permissions::new(grants, Scope::default()),
        }
    }
}
