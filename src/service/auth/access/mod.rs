//! Authentication and authorization against an in-memory copy of the replicated access policy.
//!
//! The copy is refreshed after every command that modifies the policy, before the modification
//! becomes visible. Decisions are not cached across requests, so revoking a token takes effect on
//! the next request.

mod bootstrap;
mod caller;
mod policy;
mod token;
mod token_file;
mod watch_scope;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use llm_config_domain::{Reader, Scope, Token, limits};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::jwt::{JwtIdentity, JwtVerifier};
use super::peer::ClientCertificate;
use crate::error::{Result, ServiceError};
use crate::metrics::Metrics;
use caller::Proof;
use policy::{BanTable, Policy};

pub use bootstrap::Bootstrap;
pub use caller::Caller;
pub(crate) use caller::subject;
pub use token::{NewToken, TOKEN_TEXT_BYTES_MAX, fingerprint, new_token};
pub use token_file::{presents_token, read_token_file};
pub use watch_scope::WatchScope;

#[derive(Clone, Copy, Debug, Default)]
pub struct Credentials<'a> {
    pub authorization: Option<&'a [u8]>,
    pub certificate: Option<&'a ClientCertificate>,
}

/// An authentication failure.
#[derive(Debug)]
pub struct Refusal {
    pub error: ServiceError,
    /// Whether the credentials appear to be guessed or forged. Only these failures count toward a
    /// ban, so an application that keeps sending an expired or revoked token is not banned.
    pub is_guess: bool,
}

/// This node's view of the access policy. Clones share the same state.
#[derive(Clone)]
pub struct Access {
    inner: Arc<Inner>,
}

struct Inner {
    /// Whether authentication is enabled. If not, every caller has all permissions.
    required: bool,
    policy: RwLock<Arc<Policy>>,
    bans: RwLock<Arc<BanTable>>,
    /// Serializes reloads so that an older policy cannot overwrite a newer one.
    reload_lock: Mutex<()>,
    revision: watch::Sender<u64>,
    jwt: Option<Arc<JwtVerifier>>,
    metrics: Arc<Metrics>,
}

impl Access {
    /// Creates an empty policy, which rejects all callers until [`Self::reload`] is called.
    pub fn new(required: bool, jwt: Option<Arc<JwtVerifier>>, metrics: Arc<Metrics>) -> Self {
        Access {
            inner: Arc::new(Inner {
                required,
                policy: RwLock::default(),
                bans: RwLock::default(),
                reload_lock: Mutex::new(()),
                revision: watch::Sender::new(0),
                jwt,
                metrics,
            }),
        }
    }

    /// Reloads the policy. If the state cannot be read, all access is denied; such an error also
    /// shuts down the node.
    pub fn reload(&self, state: &dyn Reader) {
        let _guard = self.inner.reload_lock.lock();
        let previous = self.policy();
        let read =
            Policy::read(state, &previous).and_then(|policy| Ok((policy, BanTable::read(state)?)));
        let (policy, bans) = read.unwrap_or_else(|error| {
            tracing::error!(%error, "failed to load tokens and roles; rejecting all requests");
            (Policy::deny_all(), BanTable::default())
        });
        if policy.revision < previous.revision {
            return;
        }
        self.inner.metrics.bans(bans.all());
        self.inner.metrics.tokens(policy.tokens());
        let revision = policy.revision;
        *self.inner.bans.write() = Arc::new(bans);
        *self.inner.policy.write() = Arc::new(policy);
        self.inner.revision.send_replace(revision);
    }

    pub fn knows_somebody(&self) -> bool {
        self.inner.jwt.is_some() || self.policy().has_tokens()
    }

    /// Returns whether the policy has been loaded. No caller can be authenticated until then.
    pub fn ready(&self) -> bool {
        !self.inner.required || self.knows_somebody()
    }

    pub(crate) fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.inner.policy.read())
    }

    pub fn issuer(&self) -> Option<&JwtVerifier> {
        self.inner.jwt.as_deref()
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.revision.subscribe()
    }

    pub fn ban(&self, address: IpAddr, now_ms: u64) -> Option<llm_config_domain::Ban> {
        self.inner.bans.read().active(address, now_ms)
    }

    pub async fn identify(
        &self,
        credentials: &Credentials<'_>,
        now_ms: u64,
    ) -> Result<Caller, Refusal> {
        if !self.inner.required {
            return Ok(Caller::anyone());
        }
        let policy = self.policy();
        let reject = |reason: &str, message: &str| {
            self.inner.metrics.auth_failure(reason);
            let error = ServiceError::Unauthenticated { reason: message.into() };
            Err(Refusal { error, is_guess: false })
        };
        let reject_guess = |reason: &str, message: &str| {
            reject(reason, message).map_err(|failure| Refusal { is_guess: true, ..failure })
        };
        let Some(header) = credentials.authorization else {
            let Some(certificate) = credentials.certificate else {
                return reject(
                    "missing",
                    "authentication required: send a token in the `Authorization: Bearer TOKEN` \
                     header; an administrator can create one with `llm-config token create`",
                );
            };
            return match policy.by_certificate(certificate) {
                Some(owner) if !owner.token.is_expired(now_ms) => {
                    Ok(Caller::from_token(&owner, policy.revision))
                }
                Some(_) => {
                    reject("expired", "the token bound to this client certificate has expired")
                }
                None => reject("certificate", "no token is registered for this client certificate"),
            };
        };
        let Some(text) = token::bearer(header) else {
            return reject(
                "malformed",
                "invalid Authorization header: expected `Bearer TOKEN` with a token of at most 16 KiB",
            );
        };
        if let Some(verifier) = self.inner.jwt.as_ref().filter(|_| token::looks_like_jwt(text)) {
            return match verifier.verify(text).await {
                Ok(identity) => {
                    // Re-read the policy, which may have changed while the issuer's keys were being
                    // fetched.
                    let caller =
                        self.resolve_jwt_caller(Arc::new(identity), &self.policy(), now_ms);
                    caller.or_else(|message| reject("jwt", &message))
                }
                // Fail only this request. An unreachable issuer must not affect built-in tokens.
                Err(error) if error.is_of_node() => {
                    let error = ServiceError::NotReady { reason: error.to_string() };
                    Err(Refusal { error, is_guess: false })
                }
                Err(error) if error.is_guess() => reject_guess("jwt", &error.to_string()),
                Err(error) => reject("jwt", &error.to_string()),
            };
        }
        match policy.by_bearer_token(text) {
            Some(owner) if !owner.token.is_expired(now_ms) => {
                Ok(Caller::from_token(&owner, policy.revision))
            }
            Some(_) => reject("expired", "the token has expired"),
            None if token::id_of(text).is_some_and(|id| policy.was_revoked(id)) => {
                reject("revoked", "the token was revoked")
            }
            None => reject_guess("unknown", "unknown token; it may have been revoked"),
        }
    }

    /// Resolves a JWT identity to a caller. A built-in token bound to the user takes precedence
    /// even if it has expired, so that JWT roles cannot bypass its restrictions.
    fn resolve_jwt_caller(
        &self,
        identity: Arc<JwtIdentity>,
        policy: &Policy,
        now_ms: u64,
    ) -> Result<Caller, String> {
        if let Some(owner) = identity.name.as_ref().and_then(|name| policy.by_subject(name)) {
            if owner.token.is_expired(now_ms) {
                let Token { id, name, .. } = &owner.token;
                return Err(format!(
                    "access for {name} has expired (token {id}); contact an administrator"
                ));
            }
            return Ok(Caller::from_subject(identity, owner, policy.revision));
        }
        // Unknown roles grant nothing, so ignore them.
        let mut roles: Vec<String> =
            identity.roles.iter().filter(|role| policy.has_role(role)).cloned().collect();
        // Treat a string claim as a list only if every word is a known role. Otherwise it is a
        // single group name, which cannot match because role names have no spaces.
        if identity.roles_may_be_one_name && roles.len() < identity.roles.len() {
            roles.clear();
        }
        // With single sign-on, anyone might have an account at the issuer, so require at least one
        // role.
        if let Some(issuer) = self.issuer().filter(|issuer| issuer.sign_in().is_some())
            && roles.is_empty()
        {
            return Err(match &identity.name {
                Some(name) => format!(
                    "{name} has no role assigned; an administrator can assign one on the Access page or with `llm-config token create --subject`"
                ),
                None => format!(
                    "the token contains no known roles and its `{}` claim is missing or unverified; see --jwt-name-claim",
                    issuer.name_claim()
                ),
            });
        }
        if roles.len() > limits::PRINCIPAL_ROLES_MAX {
            return Err(format!(
                "the token has too many roles: {} (maximum {})",
                roles.len(),
                limits::PRINCIPAL_ROLES_MAX
            ));
        }
        let rights = policy.rights(&roles, Scope::default());
        Ok(Caller::from_jwt(identity, roles, rights, policy.revision))
    }

    pub fn again<'c>(&self, caller: &'c Caller, now_ms: u64) -> Result<Cow<'c, Caller>> {
        if caller.is_expired(now_ms) {
            return Err(revoked_or_expired());
        }
        let Some(authority) = caller.authority() else { return Ok(Cow::Borrowed(caller)) };
        let policy = self.policy();
        if authority.policy_revision == policy.revision {
            return Ok(Cow::Borrowed(caller));
        }
        match &caller.proof {
            Proof::Anonymous => Ok(Cow::Borrowed(caller)),
            Proof::Token { id } => match policy.by_id(id) {
                Some(owner) => {
                    Ok(Cow::Owned(caller.renewed(Caller::from_token(&owner, policy.revision))))
                }
                None => Err(revoked_or_expired()),
            },
            Proof::Issuer(_) if caller.token_id().is_some_and(|id| policy.by_id(id).is_none()) => {
                Err(revoked_or_expired())
            }
            Proof::Issuer(identity) => {
                match self.resolve_jwt_caller(Arc::clone(identity), &policy, now_ms) {
                    Ok(current) => Ok(Cow::Owned(caller.renewed(current))),
                    Err(reason) => Err(ServiceError::Unauthenticated { reason }),
                }
            }
        }
    }
}

fn revoked_or_expired() -> ServiceError {
    ServiceError::Unauthenticated { reason: "the token was revoked or has expired".into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_token_error_explains_how_to_authenticate() {
        let access = Access::new(true, None, Arc::default());
        let failure = access.identify(&Credentials::default(), 0).await.unwrap_err();
        let message = failure.error.to_string();
        assert!(message.starts_with("authentication required: "), "{message}");
        assert!(message.contains("`Authorization: Bearer TOKEN`"), "{message}");
        assert!(!failure.is_guess);
    }
}
