//! Authentication and authorization against an in-memory copy of the replicated access policy.
//!
//! The copy is updated after every command that modifies the policy, before the modification
//! becomes visible. Decisions are not cached across requests, so revoking a token takes effect on
//! the next request.

pub(crate) mod application;
mod bootstrap;
mod caller;
mod former;
mod history;
mod issuers;
mod lockouts;
pub mod peer;
mod policy;
mod subscribers;
#[cfg(test)]
mod tests;
mod token;
mod token_file;
mod update;
mod users;
mod watch_scope;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use llm_config_domain::{Need, Reader, identity};
use llm_config_oidc::JwtVerifier;
use llm_config_replica::ClusterClock;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::watch;

use crate::error::{Result, ServiceError};
use crate::metrics::Metrics;
use crate::util::clock::Clock;
use caller::Proof;
pub(crate) use lockouts::LockoutSign;
use lockouts::Lockouts;
use peer::ClientCertificate;
use policy::{Policy, Principal};
use subscribers::Subscribers;

pub(crate) use application::Application;
pub use bootstrap::Bootstrap;
pub use caller::Caller;
pub(crate) use caller::{ANONYMOUS, CallerKind};
pub(crate) use former::FormerAccess;
pub use token::{NewToken, TOKEN_TEXT_BYTES_MAX, bearer, fingerprint, new_token};
pub use token_file::{presents_token, read_token_file};
pub(crate) use users::Claims;
pub use watch_scope::WatchScope;

#[derive(Clone, Copy, Debug, Default)]
pub struct Credentials<'a> {
    pub authorization: Option<&'a [u8]>,
    pub certificate: Option<&'a ClientCertificate>,
}

impl Credentials<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.authorization.is_none() && self.certificate.is_none()
    }
}

/// An authentication failure.
#[derive(Debug)]
pub struct Refusal {
    pub error: ServiceError,
    /// Whether the credentials appear to be guessed or forged. Only these failures count toward a
    /// ban, so an application that keeps sending an expired or revoked token is not banned.
    pub is_guess: bool,
}

/// Credentials that are authentic, but might not grant any access.
pub(crate) enum Verified {
    Caller(Caller),
    User(Claims),
}

/// This node's view of the access policy. Clones share the same state.
#[derive(Clone)]
pub struct Access {
    inner: Arc<Inner>,
}

struct Inner {
    /// Whether authentication is enabled. If not, every caller has all permissions.
    required: bool,
    policy: RwLock<Policy>,
    /// Serializes updates so that an older policy cannot overwrite a newer one.
    update_lock: Mutex<()>,
    subscribers: Arc<Subscribers>,
    lockouts: Lockouts,
    revision: watch::Sender<u64>,
    jwt: Option<Arc<JwtVerifier>>,
    metrics: Arc<Metrics>,
    clock: Clock,
}

impl Access {
    /// Creates an empty policy, which rejects all callers until [`Self::reload`] is called.
    pub fn new(required: bool, jwt: Option<Arc<JwtVerifier>>, metrics: Arc<Metrics>) -> Self {
        Access {
            inner: Arc::new(Inner {
                required,
                policy: RwLock::default(),
                update_lock: Mutex::new(()),
                subscribers: Arc::default(),
                lockouts: Lockouts::default(),
                revision: watch::Sender::new(0),
                jwt,
                metrics,
                clock: Clock::default(),
            }),
        }
    }

    pub(crate) fn attach_clock(&self, clock: &ClusterClock) {
        self.inner.clock.attach(clock);
        if let Some(verifier) = self.issuer() {
            let clock = clock.clone();
            verifier.set_clock(move || clock.now_ms());
        }
    }

    /// Returns the cluster time in milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.inner.clock.now_ms()
    }

    /// Lists the unexpired tokens and bindings that have all of these permissions, such as
    /// `token ci` and `group Platform Team`.
    pub(crate) fn holders(&self, needs: &[Need]) -> Vec<String> {
        let Some(need) = needs.first() else { return Vec::new() };
        if !self.is_required() {
            return vec!["anyone (authentication is disabled)".into()];
        }
        let now_ms = self.now_ms();
        let candidates = self.policy().index.possible_holders(need, now_ms);
        let name = |holder| self.policy().holder_name(holder, needs, now_ms);
        candidates.iter().filter_map(name).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(crate) fn is_required(&self) -> bool {
        self.inner.required
    }

    pub fn knows_somebody(&self) -> bool {
        // With an issuer, a cluster can work without tokens once its bootstrap token is revoked.
        let has_issuer = self.inner.jwt.is_some();
        self.policy()
            .meta
            .as_ref()
            .is_some_and(|meta| meta.tokens > 0 || has_issuer && meta.bootstrapped)
    }

    /// Returns whether the policy has been loaded. No caller can be authenticated until then.
    pub fn ready(&self) -> bool {
        !self.inner.required || self.knows_somebody()
    }

    /// Locks the policy. The apply thread waits for this lock, so hold it briefly. Locking it twice on
    /// one thread can deadlock.
    pub(crate) fn policy(&self) -> RwLockReadGuard<'_, Policy> {
        self.inner.policy.read()
    }

    pub fn issuer(&self) -> Option<&JwtVerifier> {
        self.inner.jwt.as_deref()
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.revision.subscribe()
    }

    pub fn ban(&self, address: IpAddr, now_ms: u64) -> Option<llm_config_domain::Ban> {
        let policy = self.policy();
        // Fast path: this runs on every request, and the table is usually empty.
        policy.meta.as_ref().filter(|meta| meta.bans > 0)?;
        policy.index.active_ban(&address.to_string(), now_ms)
    }

    /// Authenticates a token, a client certificate or a JWT without reading or writing storage.
    pub async fn identify(
        &self,
        credentials: &Credentials<'_>,
        now_ms: u64,
    ) -> Result<Caller, Refusal> {
        match self.verify(credentials, now_ms).await? {
            Verified::Caller(caller) => Ok(caller),
            Verified::User(claims) => self.admit_user(claims, now_ms),
        }
    }

    /// Returns the caller for a valid token that this cluster generated. Counts no failure.
    pub(crate) fn generated_token_caller(&self, text: &str, now_ms: u64) -> Option<Caller> {
        let principal = self.policy().by_id(token::id_of(text)?, now_ms)?;
        if !token::is_generated(text, &principal.token) || principal.token.is_expired(now_ms) {
            return None;
        }
        principal.caller.as_ref().ok().cloned()
    }

    /// Returns whether the credentials belong to a token whose access doesn't depend on the time. A
    /// user's token does, because the user's bindings can expire.
    pub(crate) fn is_permanent_token(&self, credentials: &Credentials<'_>) -> bool {
        let now_ms = self.now_ms();
        let principal = match (credentials.authorization, credentials.certificate) {
            (Some(header), _) => {
                token::bearer(header).and_then(|text| self.policy().by_bearer_token(text, now_ms))
            }
            (None, Some(certificate)) => self.policy().by_certificate(certificate, now_ms),
            (None, None) => None,
        };
        principal.is_some_and(|principal| {
            principal.token.expires_at_ms == 0 && principal.token.personal_owner().is_none()
        })
    }

    pub(crate) fn admit_user(&self, claims: Claims, now_ms: u64) -> Result<Caller, Refusal> {
        self.user_caller(Arc::new(claims), now_ms).map_err(|reason| self.reject("jwt", &reason))
    }

    /// Counts an authentication failure under the metric label `reason`.
    pub(crate) fn reject(&self, reason: &str, message: &str) -> Refusal {
        self.inner.metrics.auth_failure(reason);
        Refusal { error: ServiceError::Unauthenticated { reason: message.into() }, is_guess: false }
    }

    pub(crate) async fn verify(
        &self,
        credentials: &Credentials<'_>,
        now_ms: u64,
    ) -> Result<Verified, Refusal> {
        if !self.inner.required {
            return Ok(Verified::Caller(Caller::anyone()));
        }
        let reject = |reason: &str, message: &str| Err(self.reject(reason, message));
        let accept = |principal: &Principal| match &principal.caller {
            Ok(caller) => Ok(Verified::Caller(caller.clone())),
            Err(message) => reject("revoked", message),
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
            return match self.policy().by_certificate(certificate, now_ms) {
                Some(owner) if !owner.token.is_expired(now_ms) => accept(&owner),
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
        if let Some(verifier) = &self.inner.jwt
            && token::looks_like_jwt(text)
        {
            return match verifier.verify(text).await {
                Ok(identity) => Ok(Verified::User(self.claims(identity))),
                // Fail only this request. An unreachable issuer must not affect built-in tokens.
                Err(error) if error.is_of_node() => {
                    let error = ServiceError::NotReady { reason: error.to_string() };
                    Err(Refusal { error, is_guess: false })
                }
                Err(error) if error.is_guess() => reject_guess("jwt", &error.to_string()),
                Err(error) => reject("jwt", &error.to_string()),
            };
        }
        let policy = self.policy();
        match policy.by_bearer_token(text, now_ms) {
            Some(owner) if !owner.token.is_expired(now_ms) => accept(&owner),
            Some(_) => reject("expired", "the token has expired"),
            None if token::id_of(text).is_some_and(|id| policy.was_revoked(id)) => {
                reject("revoked", "the token was revoked")
            }
            None => reject_guess("unknown", "unknown token; it may have been revoked"),
        }
    }

    pub fn again<'c>(&self, caller: &'c Caller, now_ms: u64) -> Result<Cow<'c, Caller>> {
        if caller.is_expired(now_ms) {
            return Err(revoked_or_expired());
        }
        let Some(authority) = caller.authority() else { return Ok(Cow::Borrowed(caller)) };
        let policy = self.policy();
        if authority.policy_revision == policy.revision() && now_ms < caller.valid_until_ms {
            return Ok(Cow::Borrowed(caller));
        }
        let current = match &caller.proof {
            Proof::Anonymous => return Ok(Cow::Borrowed(caller)),
            Proof::Token { id } => {
                policy.by_id(id, now_ms).ok_or_else(revoked_or_expired)?.caller.clone()
            }
            Proof::Issuer(_) if caller.token_id().is_some_and(|id| !policy.index.has_token(id)) => {
                return Err(revoked_or_expired());
            }
            Proof::Issuer(claims) => {
                drop(policy);
                self.user_caller(Arc::clone(claims), now_ms)
            }
        };
        let current = current.map_err(|reason| ServiceError::Unauthenticated { reason })?;
        Ok(Cow::Owned(caller.renewed(current)))
    }

    /// Rereads the caller's session and groups from `state`.
    fn refresh_session(&self, caller: &Caller, state: &dyn Reader, now_ms: u64) -> Result<Caller> {
        let Some(claims @ Claims { session: Some(session), .. }) = caller.claims() else {
            return Ok(caller.clone());
        };
        let user = identity::user(state, &claims.profile.id.key())?.unwrap_or_default();
        user.session(&session.hash).ok_or_else(revoked_or_expired)?;
        let claims = Arc::new(Claims { profile: user.profile, ..claims.clone() });
        let current = self.user_caller(claims, now_ms);
        Ok(caller.renewed(current.map_err(|reason| ServiceError::Unauthenticated { reason })?))
    }
}

fn revoked_or_expired() -> ServiceError {
    ServiceError::Unauthenticated { reason: "the token was revoked or has expired".into() }
}
