//! Creates, lists and revokes tokens. Signed-in users manage their personal tokens without the
//! `auth` permission.

use futures::future::join_all;
use llm_config_domain::identity::{IdentityOperation, Owner, UserId};
use llm_config_domain::{AuditKind, Credential, Operation, Token, limits, query};

use super::manage::{AUTH, CreateTokenRequest, CreatedToken, scope};
use crate::access::{CallerKind, NewToken, new_token};
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// The maximum number of unexpired personal tokens for a user without the `auth` permission.
pub const PERSONAL_TOKENS_MAX: usize = 20;
/// The default and maximum lifetime of those tokens. The owner's groups are only updated at sign-in,
/// so this limits how long a token can outlive a group membership.
pub const PERSONAL_TOKEN_DAYS: u64 = 30;
/// How long an expired token remains listed, unless the token table is full (30 days).
const EXPIRED_RETENTION_MS: u64 = 30 * 24 * 3_600_000;
/// Slots reserved in the token table for tokens created concurrently on other nodes or by requests
/// that timed out.
const TOKEN_RESERVE: u64 = 64;
/// The maximum number of expired tokens to revoke concurrently.
const REVOCATIONS_MAX: usize = 32;

impl Service {
    /// Creates a token. Its text is returned once and never stored. Fails if the caller can't grant
    /// its permissions. Without `auth`, a signed-in user can only create personal tokens.
    pub async fn create_token(
        &self,
        context: &Context,
        request: CreateTokenRequest,
    ) -> Result<CreatedToken> {
        let work = async {
            if request.subject.is_some() {
                let reason = "subject tokens cannot be created; grant the role with `llm-config binding create --user`";
                return Err(ServiceError::invalid("subject", reason));
            }
            let is_personal = !request.service && request.certificate.is_none();
            if !is_personal {
                self.authorize(context, &[AUTH]).await?;
            }
            let restricted_to = self.authorize_tokens(context).await?;
            let scope = scope(&request.namespaces, &request.environments)?;
            // Create one token at a time per node so that concurrent requests can't exhaust the
            // reserve.
            let _creating = self.inner.token_creation.lock().await;
            self.make_room_for_token(context).await?;
            self.check_roles_exist(&request.roles)?;
            let lifetime_seconds = match restricted_to {
                Some(user) => Some(self.check_personal_limits(user, request.expires_in_seconds)?),
                None => request.expires_in_seconds,
            };
            let expires_at_ms = self.expiration(lifetime_seconds).await?;
            let owner = self.new_token_owner(context, &request).await?;
            let access = &self.access;
            let NewToken { id, prefix, text, hash } = new_token()?;
            let (credential, prefix, text) = match request.certificate {
                None => (Credential::Hash(hash), prefix, Some(text)),
                Some(name) => {
                    let credential = Credential::Certificate(name);
                    if let Some(id) = access.policy().index.token_id(&credential) {
                        let reason =
                            format!("already bound to token {id}; revoke that token first");
                        return Err(ServiceError::invalid("certificate", reason));
                    }
                    (credential, String::new(), None)
                }
            };
            let mut token = Token {
                id,
                name: request.name,
                prefix,
                credential,
                roles: request.roles,
                inherits: !scope.inherited_environments().is_empty(),
                scope,
                created_at_ms: 0,
                created_by: context.caller.name.to_string(),
                expires_at_ms,
                owner,
            };
            self.valid_command(context, Operation::CreateToken(token.clone()), None)?;
            let mut granted = access.policy().token_rights(&token);
            // A creator without access to the inherited environments can still grant the requested ones.
            if context.caller.rights.first_missing(&granted).is_some() {
                token.inherits = false;
                granted = granted.without_inherited().clone();
            }
            if token.personal_owner().is_some() {
                // The owner's limit on inherited secrets applies whenever the token is used.
                granted.direct = Some(Box::default());
            }
            self.check_can_grant(context, &granted).await?;
            let operation = Operation::CreateToken(token.clone());
            self.administer(context, operation, AuditKind::AuthTokenCreate, "").await?;
            match self.stored_token(&token.id) {
                Some(stored) => token = stored,
                // The token was created, but this node has not applied the command yet.
                None => token.created_at_ms = self.now_ms(),
            }
            Ok(CreatedToken { token, text })
        };
        self.counted(context, "token_create", work).await
    }

    /// Returns the user if the caller is only allowed to manage their own tokens.
    pub(super) async fn authorize_tokens<'c>(
        &self,
        context: &'c Context,
    ) -> Result<Option<&'c UserId>> {
        let caller = &context.caller;
        if let Some(user) = caller.signed_in_user()
            && !caller.rights.satisfies(&AUTH)
        {
            // Users don't need a permission to manage their own tokens.
            self.authorize(context, &[]).await?;
            return Ok(Some(user));
        }
        self.authorize(context, &[AUTH]).await?;
        Ok(None)
    }

    /// Returns the lifetime of a new personal token, in seconds.
    fn check_personal_limits(&self, user: &UserId, requested_seconds: Option<u64>) -> Result<u64> {
        let seconds_max = PERSONAL_TOKEN_DAYS * 86_400;
        if self.personal_tokens(Some(user)).count() >= PERSONAL_TOKENS_MAX {
            let reason =
                format!("you already have {PERSONAL_TOKENS_MAX} personal tokens; revoke one first");
            return Err(ServiceError::invalid("name", reason));
        }
        if requested_seconds > Some(seconds_max) {
            let reason = format!("a personal token must expire within {PERSONAL_TOKEN_DAYS} days");
            return Err(ServiceError::invalid("expires_in_seconds", reason));
        }
        Ok(requested_seconds.unwrap_or(seconds_max))
    }

    async fn new_token_owner(
        &self,
        context: &Context,
        request: &CreateTokenRequest,
    ) -> Result<Owner> {
        let caller = &context.caller;
        // A service must not create a token that counts as a person.
        if request.service || caller.kind == CallerKind::Service {
            return Ok(Owner::Service);
        }
        // A provisioning job with a subject token expects its tokens to be independent of it.
        if caller.is_jwt_with_subject_token() {
            return Ok(Owner::Unowned);
        }
        let Some(user) = &caller.user else { return Ok(Owner::Unowned) };
        if let Some(claims) = caller.claims().filter(|claims| claims.session.is_none()) {
            self.update_user(claims).await?;
        }
        Ok(Owner::User(UserId::clone(user)))
    }

    /// Revokes old expired tokens to keep the token table from filling up.
    async fn make_room_for_token(&self, context: &Context) -> Result<()> {
        let access = &self.access;
        let system = Context { deadline: context.deadline, ..self.as_system() };
        loop {
            self.catch_up(context.deadline).await?;
            let meta = query::meta(&self.replica().view())?;
            let is_full = meta.tokens >= limits::TOKENS_MAX - TOKEN_RESERVE;
            let retention_ms = if is_full { 0 } else { EXPIRED_RETENTION_MS };
            let is_time_agreed = self.replica().clock().is_agreed();
            let cutoff_ms = self.now_ms().saturating_sub(retention_ms);
            let mut expired = Vec::new();
            // A revocation can't be undone, so a guess of the time isn't enough.
            if is_time_agreed {
                let policy = access.policy();
                let ids = policy.index.removable_token_ids(cutoff_ms);
                expired.extend(ids.take(REVOCATIONS_MAX).map(str::to_owned));
            }
            let revocations = expired.iter().map(|id| {
                let operation = Operation::RevokeToken(id.clone());
                self.administer(&system, operation, AuditKind::AuthTokenRevoke, "")
            });
            for result in join_all(revocations).await {
                match result {
                    // Another node may have revoked the token first.
                    Ok(()) | Err(ServiceError::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            if !is_full || expired.is_empty() {
                return Ok(());
            }
        }
    }

    pub(super) fn stored_token(&self, id: &str) -> Option<Token> {
        self.access.policy().index.token(id)
    }

    /// Returns the unexpired personal tokens of one user, or of all users.
    pub(super) fn personal_tokens(
        &self,
        owner: Option<&UserId>,
    ) -> impl Iterator<Item = Token> + use<> {
        let access = self.access.clone();
        let now_ms = self.now_ms();
        let ids = access.policy().index.personal_token_ids(owner);
        let tokens = ids.into_iter().filter_map(move |id| access.policy().index.token(&id));
        tokens.filter(move |token| !token.is_expired(now_ms))
    }

    /// Revokes a token. Without the `auth` permission, a signed-in user can only revoke their
    /// personal tokens, and any other token is reported as not found.
    pub async fn revoke_token(&self, context: &Context, id: &str) -> Result<()> {
        let work = async {
            let what = format!("token {id} not found");
            let operation = if let Some(user) = self.authorize_tokens(context).await? {
                self.catch_up(context.deadline).await?;
                if self.stored_token(id).as_ref().and_then(Token::personal_owner) != Some(user) {
                    return Err(ServiceError::NotFound { what, revision: None });
                }
                Operation::Identity(IdentityOperation::RevokeOwnToken(id.to_owned()))
            } else {
                let operation = Operation::RevokeToken(id.to_owned());
                self.prevent_lockout(context, &operation).await?;
                operation
            };
            self.administer(context, operation, AuditKind::AuthTokenRevoke, &what).await
        };
        self.counted(context, "token_revoke", work).await
    }
}
