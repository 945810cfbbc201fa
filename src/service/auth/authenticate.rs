//! Request admission: bans, rate limits and authentication. Denied requests are recorded.
//!
//! Checks run in this order: flood bans, the per-address rate limit, credentials, and the
//! per-caller rate limit. Each handler then calls `authorize` to check permissions before it reads
//! any data.
//!
//! A ban for failed authentication exists to stop guessing, so it doesn't apply to valid credentials
//! that can't be guessed: generated tokens and sessions. Other credentials are not checked during
//! the ban, so the response to a correct guess is the same as to a wrong one.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use http::HeaderMap;
use llm_config_domain::{AuditKind, Command, Operation, Outcome};

use super::jwt::{JwtVerifier, SignIn};
use super::limits::{BanOrder, BanReason, ClientAddress, Decision};
use super::peer::ClientCertificate;
use super::sessions::is_session_token;
use crate::Service;
use crate::access::{
    Application, Caller, Credentials, LockoutSign, Refusal, Verified, bearer, presents_token,
    read_token_file,
};
use crate::error::{Result, ServiceError};
use crate::request_log::{Stage, Wait, note_caller, note_source};
use crate::settings::BAN_DURATION_MAX;

/// The actor that the audit log records for automatic joins.
pub(crate) const JOIN_ACTOR: &str = "join-token";

const WHO_AM_I: [&str; 2] = ["/api/v1/auth/whoami", "/llmconfig.v1.SecurityService/WhoAmI"];
const BAN_TIMEOUT: Duration = Duration::from_secs(2);

pub struct AuthRequest<'a> {
    pub peer: IpAddr,
    pub headers: &'a HeaderMap,
    pub certificate: Option<&'a ClientCertificate>,
    pub request_id: &'a Arc<str>,
    /// The HTTP method, for the audit log. Empty for gRPC requests.
    pub verb: &'a str,
    /// The request path, without the query string.
    pub path: &'a str,
}

impl AuthRequest<'_> {
    fn credentials(&self) -> Credentials<'_> {
        Credentials {
            authorization: self.headers.get(http::header::AUTHORIZATION).map(|v| v.as_bytes()),
            certificate: self.certificate,
        }
    }

    fn bearer_token(&self) -> Option<&str> {
        self.credentials().authorization.and_then(bearer)
    }
}

/// A request that has passed the ban and the rate limit of its address.
struct AddressAdmission {
    rate_limit: Option<Decision>,
    /// The caller, if the address is banned and the request passed because of its credentials.
    verified: Option<Caller>,
}

pub struct Admitted {
    pub caller: Caller,
    pub rate_limit: Option<Decision>,
}

pub struct Denied {
    pub error: ServiceError,
    pub rate_limit: Option<Decision>,
}

impl Service {
    /// Identifies the caller and charges the request to its rate limits. Handlers must still call
    /// `authorize`. Fails if a ban or rate limit applies, the credentials are invalid or can't be
    /// verified yet, or the caller has no role.
    pub async fn authenticate(&self, request: AuthRequest<'_>) -> Result<Admitted, Denied> {
        let _wait = Wait::start(Stage::Auth);
        let guards = &self.inner.guards;
        let client = guards.limits.client(request.peer, request.headers);
        note_source(client.ip());
        let now = Instant::now();
        let AddressAdmission { rate_limit: address_limit, verified } =
            self.admit_address(&request, client, now, self.now_ms()).await?;
        let source = Some(client.ip());
        let credentials = request.credentials();
        let now_ms = match self.time_for(&credentials).await {
            Ok(now_ms) => now_ms,
            Err(error) => return Err(Denied { error, rate_limit: address_limit }),
        };
        let identified = match verified {
            Some(caller) => Ok(caller),
            None => self.identify(&credentials, now_ms).await,
        };
        let mut caller = match identified {
            Ok(caller) => caller.on(source, request.request_id),
            Err(Refusal { error: error @ ServiceError::Unauthenticated { .. }, is_guess }) => {
                let has_policy = self.replica().recovered() && guards.access.knows_somebody();
                if !credentials.is_empty() && !has_policy {
                    let error = self.policy_not_loaded();
                    return Err(Denied { error, rate_limit: address_limit });
                }
                self.note_rejected_application(&request, client, now, now_ms);
                let guess = is_guess.then_some(credentials.authorization);
                self.record_auth_failure(&request, client, guess, &error).await;
                return Err(Denied { error, rate_limit: address_limit });
            }
            // The credentials could not be verified either way, so this is not an authentication
            // failure.
            Err(Refusal { error, .. }) => return Err(Denied { error, rate_limit: address_limit }),
        };
        note_caller(&caller.name);
        caller.application = Application::of(request.headers, request.path);
        let caller_limit = guards.limits.take_of_principal(&caller.principal, client, now);
        if let Some(error) = caller_limit.and_then(|decision| decision.refusal()) {
            self.ban(guards.limits.note_limited(client, now), &request).await;
            return Err(Denied { error, rate_limit: caller_limit });
        }
        let rate_limit = match (address_limit, caller_limit) {
            (Some(one), Some(other)) => Some(one.tighter(other)),
            (one, other) => one.or(other),
        };
        // A token whose roles were deleted can only find out that it has no permissions.
        if caller.rights.grants.is_empty() && !WHO_AM_I.contains(&request.path) {
            let error = self.deny(&caller, None, "use the cluster without a role".into()).await;
            return Err(Denied { error, rate_limit });
        }
        Ok(Admitted { caller, rate_limit })
    }

    /// Returns the time against which to check `credentials`. A starting node may have a wrong clock,
    /// so it first waits for the cluster time, unless the result can't depend on the time.
    async fn time_for(&self, credentials: &Credentials<'_>) -> Result<u64> {
        let is_settled = self.replica().clock().is_settled();
        if is_settled || !self.access.is_required() || credentials.is_empty() {
            return Ok(self.now_ms());
        }
        if !self.access.knows_somebody() {
            return Err(self.policy_not_loaded());
        }
        if self.access.is_permanent_token(credentials) {
            return Ok(self.now_ms());
        }
        self.settled_now_ms().await
    }

    fn policy_not_loaded(&self) -> ServiceError {
        let mut reason = "the access policy has not been loaded yet".to_owned();
        if self.replica().cluster_id().is_none() {
            reason += ", because the node is waiting for a cluster";
        }
        ServiceError::NotReady { reason }
    }

    /// Like [`Self::authenticate`], but doesn't record missing credentials as a failure, because
    /// every console user arrives signed out.
    pub async fn authenticate_visitor(&self, request: AuthRequest<'_>) -> Result<Admitted, Denied> {
        let has_credentials = request.headers.contains_key(http::header::AUTHORIZATION)
            || request.certificate.is_some();
        if has_credentials || !self.access.is_required() {
            return self.authenticate(request).await;
        }
        let rate_limit = self.admit_anonymous(&request).await?.rate_limit;
        let error = ServiceError::Unauthenticated { reason: "sign in to continue".into() };
        Err(Denied { error, rate_limit })
    }

    async fn identify(
        &self,
        credentials: &Credentials<'_>,
        now_ms: u64,
    ) -> Result<Caller, Refusal> {
        let access = &self.access;
        // The futures are boxed to keep the common case, a built-in token, small.
        let claims = match credentials.authorization.and_then(bearer) {
            Some(text) if is_session_token(text) && access.is_required() => {
                self.session_claims(text, now_ms).boxed().await?
            }
            _ => match access.verify(credentials, now_ms).await? {
                Verified::Caller(caller) => return Ok(caller),
                Verified::User(claims) => claims,
            },
        };
        self.remember_user(&claims).boxed().await;
        access.admit_user(claims, now_ms)
    }

    /// Returns the caller for a valid generated token or session. A banned address must not cause
    /// work elsewhere, so this doesn't contact the issuer or the leader, and records nothing.
    fn identify_during_ban(&self, request: &AuthRequest<'_>, now_ms: u64) -> Option<Caller> {
        if !self.access.is_required() {
            return None;
        }
        let text = request.bearer_token()?;
        if !is_session_token(text) {
            return self.access.generated_token_caller(text, now_ms);
        }
        let Ok(Some(claims)) = self.local_session(text) else { return None };
        if claims.expires_at_ms <= now_ms {
            return None;
        }
        self.access.user_caller(Arc::new(claims), now_ms).ok()
    }

    /// Lists the request's application as locked out if its rejected credentials are recognized.
    fn note_rejected_application(
        &self,
        request: &AuthRequest<'_>,
        client: ClientAddress,
        now: Instant,
        now_ms: u64,
    ) {
        let Some(application) = Application::of(request.headers, request.path) else { return };
        let token = self.access.former_access(&request.credentials(), now_ms);
        let jwt = || self.access.expired_jwt_access(request.bearer_token()?, &application, now_ms);
        if let Some(former) = token.or_else(jwt) {
            let sign = LockoutSign::RejectedRequest;
            self.access.lockouts().record(former, &application, Some(client.ip()), sign, now);
        }
    }

    /// Admits a request that needs no credentials. The caller has no permissions.
    pub async fn admit_anonymous(&self, request: &AuthRequest<'_>) -> Result<Admitted, Denied> {
        let client = self.inner.guards.limits.client(request.peer, request.headers);
        let AddressAdmission { rate_limit, .. } =
            self.admit_address(request, client, Instant::now(), self.now_ms()).await?;
        let mut caller = Caller::anyone().on(Some(client.ip()), request.request_id);
        caller.rights = Arc::default();
        Ok(Admitted { caller, rate_limit })
    }

    /// Authenticates a joining node. The join token is required even if authentication is
    /// disabled, and no other route accepts it.
    pub async fn authenticate_join(&self, request: AuthRequest<'_>) -> Result<Admitted, Denied> {
        let client = self.inner.guards.limits.client(request.peer, request.headers);
        let rate_limit = self.admit_unless_banned(&request, client).await?;
        let expected = match self.inner.join_token_file.get() {
            Some(file) => tokio::task::block_in_place(|| read_token_file(file)),
            None => Err("the option is not set".to_owned()),
        };
        let expected = expected.map_err(|reason| {
            let reason = format!("this member doesn't accept joins: --join-token-file: {reason}");
            Denied { error: ServiceError::MembershipConflict { reason }, rate_limit }
        })?;
        if !presents_token(request.headers, &expected) {
            self.metrics.auth_failure("unknown");
            let reason = "invalid join token; use the same --join-token-file on every node".into();
            let error = ServiceError::Unauthenticated { reason };
            let guess = request.headers.get(http::header::AUTHORIZATION);
            self.record_auth_failure(&request, client, guess, &error).await;
            return Err(Denied { error, rate_limit });
        }
        let mut caller = Caller::anyone().on(Some(client.ip()), request.request_id);
        caller.name = JOIN_ACTOR.into();
        caller.rights = Arc::default();
        Ok(Admitted { caller, rate_limit })
    }

    /// Applies the address's ban and rate limit without the exception for valid credentials.
    pub(super) async fn admit_unless_banned(
        &self,
        request: &AuthRequest<'_>,
        client: ClientAddress,
    ) -> Result<Option<Decision>, Denied> {
        let no_headers = HeaderMap::new();
        let request = AuthRequest { headers: &no_headers, ..*request };
        let admission = self.admit_address(&request, client, Instant::now(), self.now_ms()).await?;
        Ok(admission.rate_limit)
    }

    async fn admit_address(
        &self,
        request: &AuthRequest<'_>,
        client: ClientAddress,
        now: Instant,
        now_ms: u64,
    ) -> Result<AddressAdmission, Denied> {
        let guards = &self.inner.guards;
        let ban =
            if client.is_exempt() { None } else { guards.access.ban(client.bucket_key(), now_ms) };
        // A ban for flooding also applies to valid credentials.
        if let Some(ban) = &ban
            && ban.reason != BanReason::FailedAuthentication.as_str()
        {
            return Err(self.reject_banned(request, client, ban.until_ms, now, now_ms));
        }
        let rate_limit = guards.limits.take_of_address(client, now);
        if let Some(error) = rate_limit.and_then(|decision| decision.refusal()) {
            self.ban(guards.limits.note_limited(client, now), request).await;
            return Err(Denied { error, rate_limit });
        }
        let Some(ban) = ban else { return Ok(AddressAdmission { rate_limit, verified: None }) };
        match self.identify_during_ban(request, now_ms) {
            Some(caller) => Ok(AddressAdmission { rate_limit, verified: Some(caller) }),
            None => Err(self.reject_banned(request, client, ban.until_ms, now, now_ms)),
        }
    }

    fn reject_banned(
        &self,
        request: &AuthRequest<'_>,
        client: ClientAddress,
        until_ms: u64,
        now: Instant,
        now_ms: u64,
    ) -> Denied {
        self.metrics.auth_failure("banned");
        // Listing a token that an operator chose would confirm a guess.
        let is_generated = request
            .bearer_token()
            .is_some_and(|text| self.access.policy().is_generated_token(text, now_ms));
        if is_generated {
            self.note_rejected_application(request, client, now, now_ms);
        }
        let retry_after_s = until_ms.saturating_sub(now_ms).div_ceil(1_000).max(1);
        Denied { error: ServiceError::Banned { until_ms, retry_after_s }, rate_limit: None }
    }

    /// Records an authentication failure. It only counts toward a ban if `guess` is set.
    pub(super) async fn record_auth_failure(
        &self,
        request: &AuthRequest<'_>,
        client: ClientAddress,
        guess: Option<impl std::hash::Hash>,
        error: &ServiceError,
    ) {
        let limits = &self.inner.guards.limits;
        let order = guess.and_then(|guess| limits.note_failure(client, guess, Instant::now()));
        self.ban(order, request).await;
        let mut anonymous = Caller::anyone().on(Some(client.ip()), request.request_id);
        let mut what = format!("{} {}", request.verb, request.path).trim_start().to_owned();
        let text = request.bearer_token();
        let token = text.and_then(|text| self.access.policy().issued_token(text, self.now_ms()));
        // The actor stays anonymous, because a revoked token can no longer be verified.
        if let Some((id, name)) = token {
            let name = name.map_or_else(String::new, |name| format!(" ({name})"));
            what = format!("token {id}{name}: {what}");
            anonymous.principal = id.into();
        }
        self.record_denial(&anonymous, &what, error, None).await;
    }

    pub fn issuer(&self) -> Option<&JwtVerifier> {
        self.access.issuer()
    }

    pub fn sign_in(&self) -> Option<&SignIn> {
        self.issuer()?.sign_in()
    }

    async fn ban(&self, order: Option<BanOrder>, request: &AuthRequest<'_>) {
        let Some(order) = order else { return };
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let first_ms = ms(self.inner.guards.limits.first_ban());
        let ban = llm_config_domain::BanOrder {
            address: order.address.to_string(),
            first_ms,
            longest_ms: ms(BAN_DURATION_MAX).max(first_ms),
            reason: order.reason.as_str().into(),
        };
        let origin = Caller::anyone().on(None, request.request_id).origin(self.replica().node_id());
        let command = Command::new("system", Operation::Ban(ban))
            .from_origin(origin)
            .with_request_id(uuid::Uuid::now_v7().to_string());
        tracing::warn!(
            address = %order.address,
            reason = order.reason.as_str(),
            "banning address; use `llm-config ban lift` to undo"
        );
        match self.replica().propose(command, Instant::now() + BAN_TIMEOUT).await {
            Ok(applied) if matches!(applied.result, Ok(Outcome::Banned { .. })) => {
                self.metrics.audit_event(AuditKind::SecurityBan.as_str());
            }
            Ok(applied) => {
                tracing::warn!(answer = ?applied.result, "ban was rejected");
            }
            Err(error) => tracing::warn!(reason = %error, "failed to commit ban"),
        }
    }
}
