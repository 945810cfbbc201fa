//! Console sessions and CLI logins.
//!
//! A session token consists of a *code* and a *verifier*. The code contains the user's key and a
//! random secret. For the console, the verifier is empty. For `llm-config login`, the CLI picks a
//! random verifier and sends only its hash, the *challenge*, through the browser. The code returns
//! through the browser too, and is useless without the verifier.
//!
//! The cluster stores a hash of the code and the challenge. That hash includes the cluster ID, so
//! restoring a backup doesn't bring back sessions that were closed.

use std::time::Duration;

use llm_config_domain::identity::{
    self, BindingKind, IdentityOperation, Session, UserId, UserKey, UserSession,
};
use llm_config_domain::{AuditKind, Operation};

use super::authenticate::AuthRequest;
use super::jwt::{Attempt, ProfileGroups, Scopes, SignIn, SignInError, SignedIn};
use crate::access::{Claims, Refusal, fingerprint, new_token};
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

pub use llm_config_domain::identity::suspension::SESSION_LIFETIME_MS;

const PREFIX: &str = "lcs_";
const KEY_END: usize = PREFIX.len() + 32;
const CODE_BYTES: usize = KEY_END + 40;
/// How long authentication waits for the leader.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a sign-in attempt that the issuer has approved.
pub enum SignInOutcome {
    /// The value of the session cookie.
    Token(String),
    /// Nothing was stored, because another attempt with these scopes might get the user's groups.
    Retry(Scopes),
}

/// Returns whether `text` has the form of a session token.
pub fn is_session_token(text: &str) -> bool {
    parse(text).is_some()
}

/// Splits a session token into the user's key, the code and the verifier.
fn parse(text: &str) -> Option<(UserKey, &str, &str)> {
    text.strip_prefix(PREFIX)?;
    let (code, verifier) = text.split_at_checked(CODE_BYTES)?;
    let key = hex::decode(code.get(PREFIX.len()..KEY_END)?).ok()?;
    Some((key.try_into().ok()?, code, verifier))
}

fn challenge_for(verifier: &str) -> String {
    hex::encode(fingerprint(verifier))
}

impl Service {
    /// Returns the console page that authorizes a CLI login.
    pub fn login_url(&self) -> Result<String> {
        let sign_in = self.sign_in().ok_or_else(|| ServiceError::NotFound {
            what: "single sign-on is not configured on this cluster; use a token instead".into(),
            revision: None,
        })?;
        Ok(format!("{}/console/login", sign_in.console_url()))
    }

    /// Returns the scopes of a sign-in's first attempt.
    pub async fn first_sign_in_scopes(&self, sign_in: &SignIn) -> Scopes {
        // authentik's consent page would appear twice in each sign-in if it took two attempts.
        if sign_in.profile_groups().await == ProfileGroups::Yes && self.has_group_bindings() {
            Scopes::WithProfile
        } else {
            Scopes::Default
        }
    }

    /// Returns whether `--jwt-issuer` has a group binding. Until then, sign-in doesn't add `profile`
    /// to get groups, because they would grant nothing.
    fn has_group_bindings(&self) -> bool {
        let bindings = identity::bindings(&self.replica().view()).unwrap_or_default();
        bindings.iter().any(|binding| {
            binding.kind == BindingKind::Group && self.access.is_default_issuer(&binding.issuer)
        })
    }

    /// Completes an attempt to sign in at the issuer with `scopes`. If the issuer did not return a
    /// code, `code` contains the reason. `response_issuer` is the `iss` parameter.
    pub async fn complete_attempt(
        &self,
        request: AuthRequest<'_>,
        attempt: &Attempt<'_>,
        scopes: Scopes,
        code: Result<&str, String>,
        response_issuer: Option<&str>,
    ) -> Result<SignInOutcome> {
        let Some((issuer, sign_in)) = self.issuer().zip(self.sign_in()) else {
            return Err(ServiceError::internal("single sign-on is not configured on this node"));
        };
        let access = &self.access;
        let limits = &self.inner.guards.limits;
        let client = limits.client(request.peer, request.headers);
        self.admit_unless_banned(&request, client).await.map_err(|denied| denied.error)?;
        // The ID token and the session both depend on the time.
        self.settled_now_ms().await?;
        // Don't count these toward a ban, or a malicious site could get its visitors banned with a
        // crafted link.
        let reject = |reason| SignInError::Refused { reason, is_guess: false };
        let signed_in = async {
            let code = code.clone().map_err(reject)?;
            sign_in.check_response_issuer(response_issuer).await?;
            let SignedIn { identity, id_token, omits_groups } =
                sign_in.complete(issuer, attempt, code).await?;
            // Storing the user without groups would interrupt their sessions and personal tokens.
            if omits_groups
                && scopes == Scopes::Default
                && sign_in.profile_groups().await != ProfileGroups::No
                && self.has_group_bindings()
            {
                return Ok(None);
            }
            let claims = access.claims(identity);
            let stored = self.update_user(&claims).await;
            let caller = access.user_caller(claims.into(), self.now_ms()).map_err(reject)?;
            Ok(Some((caller, stored, id_token)))
        };
        let (caller, stored, id_token) = match signed_in.await {
            Ok(Some(signed_in)) => signed_in,
            Ok(None) => return Ok(SignInOutcome::Retry(Scopes::WithProfile)),
            Err(SignInError::Unavailable(reason)) => return Err(ServiceError::NotReady { reason }),
            Err(SignInError::Refused { reason, is_guess }) => {
                let error = access.reject("jwt", &reason).error;
                self.record_auth_failure(&request, client, is_guess.then_some(code), &error).await;
                return Err(error);
            }
        };
        let context = self.context(caller.on(Some(client.ip()), request.request_id), None);
        let expires_at_ms = self.now_ms() + SESSION_LIFETIME_MS;
        let session = async { self.open_session(&context, stored?, None, expires_at_ms).await };
        match session.await {
            Err(error) if !matches!(error, ServiceError::Unauthenticated { .. }) => {
                // Operators need the console most when the cluster can't accept writes.
                tracing::info!(
                    reason = %error,
                    "cannot store the session; using the ID token instead"
                );
                Ok(SignInOutcome::Token(id_token))
            }
            result => result.map(SignInOutcome::Token),
        }
    }

    /// Audits a console sign-in that doesn't create a session.
    pub async fn record_sign_in(&self, context: &Context) {
        self.record_audit_event(context, AuditKind::AuthSignIn, "console".into()).await;
    }

    /// Creates a CLI login that expires with the caller's console session, and returns its code.
    pub async fn authorize_login(&self, context: &Context, challenge: &str) -> Result<String> {
        let is_hash = hex::decode(challenge).is_ok_and(|hash| hash.len() == 32);
        // With an empty verifier, the code alone would be a token.
        if !is_hash || challenge == challenge_for("") {
            return Err(ServiceError::invalid(
                "challenge",
                "is invalid; run `llm-config login` again",
            ));
        }
        match context.caller.claims() {
            Some(Claims { profile, session: Some(session), .. }) if !session.is_cli => {
                self.open_session(
                    context,
                    profile.id.clone(),
                    Some(challenge),
                    session.expires_at_ms,
                )
                .await
            }
            Some(Claims { session: None, .. }) => Err(ServiceError::not_ready(
                "the session could not be stored; run `llm-config login` again when the cluster accepts writes",
            )),
            _ => Err(self
                .deny(&context.caller, None, "authorize the CLI without single sign-on".into())
                .await),
        }
    }

    async fn open_session(
        &self,
        context: &Context,
        user: UserId,
        challenge: Option<&str>,
        expires_at_ms: u64,
    ) -> Result<String> {
        let mut code =
            format!("{PREFIX}{}{}", hex::encode(user.key()), hex::encode(new_token()?.hash));
        code.truncate(CODE_BYTES);
        let hash = self.session_hash(&code, challenge.unwrap_or(&challenge_for("")));
        let session = Session { hash, expires_at_ms, is_cli: challenge.is_some() };
        let operation = IdentityOperation::OpenSession(UserSession { user, session });
        self.administer(
            context,
            Operation::Identity(operation),
            AuditKind::AuthSignIn,
            "user not found",
        )
        .await?;
        Ok(code)
    }

    /// Closes the session of `token`, even if its user currently has no role.
    /// Does nothing if there is no such session.
    pub async fn sign_out(&self, context: &Context, token: &str) -> Result<()> {
        let Some(Claims { profile, session: Some(session), .. }) = self.find_session(token).await?
        else {
            return Ok(());
        };
        let mut context = context.clone();
        context.caller.name = profile.display_name().into();
        context.caller.principal = format!("jwt:{}", profile.id.subject).into();
        let operation = IdentityOperation::CloseSession(UserSession { user: profile.id, session });
        match self
            .administer(&context, Operation::Identity(operation), AuditKind::AuthSignOut, "")
            .await
        {
            Err(ServiceError::NotFound { .. }) => Ok(()),
            result => result,
        }
    }

    fn session_hash(&self, code: &str, challenge: &str) -> Vec<u8> {
        let cluster = self.replica().cluster_id().unwrap_or_default();
        fingerprint(&format!("{cluster} {code} {challenge}")).to_vec()
    }

    /// Looks up a session in this node's state, even if it has expired.
    pub(super) fn local_session(&self, token: &str) -> Result<Option<Claims>> {
        let Some((key, code, verifier)) = parse(token) else { return Ok(None) };
        let user = identity::user(&self.replica().view(), &key)?.unwrap_or_default();
        let session = user.session(&self.session_hash(code, &challenge_for(verifier))).cloned();
        Ok(session.map(|session| Claims {
            profile: user.profile,
            expires_at_ms: session.expires_at_ms,
            session: Some(session),
            groups_overage: false,
            has_no_groups: false,
            holder: llm_config_oidc::Holder::Person,
        }))
    }

    async fn find_session(&self, token: &str) -> Result<Option<Claims>> {
        if !is_session_token(token) {
            return Ok(None);
        }
        if let Some(claims) = self.local_session(token)? {
            return Ok(Some(claims));
        }
        // Another node may have created the session a moment ago.
        self.catch_up(self.deadline(Some(LEADER_TIMEOUT))).await?;
        self.local_session(token)
    }

    pub(super) async fn session_claims(&self, token: &str, now_ms: u64) -> Result<Claims, Refusal> {
        let claims =
            self.find_session(token).await.map_err(|error| Refusal { error, is_guess: false })?;
        claims.filter(|claims| now_ms < claims.expires_at_ms).ok_or_else(|| {
            let message = "the session has expired or was revoked; run `llm-config login` again";
            self.access.reject("expired", message)
        })
    }
}
