//! Token, role and ban management. Callers can only grant permissions that they have themselves.

use futures::future::join_all;
use llm_config_domain::{
    Action, AuditKind, Ban, Credential, Environment, Grant, Namespace, Need, Operation,
    Permissions, Role, Scope, Token, bans, limits,
};
use llm_config_replica::wall_clock_ms;
use serde::Deserialize;
use utoipa::ToSchema;

use super::access::{Caller, NewToken, new_token, subject};
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// The maximum lifetime of an expiring token (100 years).
const EXPIRY_SECONDS_MAX: u64 = 100 * 366 * 24 * 3_600;
/// How long an expired token remains listed, unless the token table is full (30 days).
const EXPIRED_RETENTION_MS: u64 = 30 * 24 * 3_600_000;
/// Slots reserved in the token table for tokens created concurrently on other nodes or by requests
/// that timed out.
const TOKEN_RESERVE: u64 = 64;
/// The maximum number of expired tokens to revoke concurrently.
const REVOCATIONS_MAX: usize = 32;

/// A request to create a token.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TokenBody)]
pub struct CreateTokenRequest {
    /// The token's name, which is recorded as the author of its writes.
    pub name: String,
    /// The roles to assign to the token (1 to 16).
    pub roles: Vec<String>,
    /// Restricts the token to these namespaces and their descendants. Omit or use `*` for all
    /// namespaces.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// Restricts the token to these environments. Omit or use `*` for all environments.
    #[serde(default)]
    pub environments: Vec<String>,
    /// The token's lifetime in seconds. If omitted, the token never expires.
    pub expires_in_seconds: Option<u64>,
    /// Binds the token to client certificates with this name instead of generating a bearer token.
    pub certificate: Option<String>,
    /// Binds the token to an OpenID Connect user instead of generating a bearer token. The user is
    /// identified by the claim set with `--jwt-name-claim`.
    pub subject: Option<String>,
}

pub struct CreatedToken {
    pub token: Token,
    /// The bearer token, which is only shown once. `None` if the token is bound to a certificate or
    /// subject.
    pub text: Option<String>,
}

/// A request to create or replace a role.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = RoleBody)]
pub struct PutRoleRequest {
    #[serde(skip)]
    pub name: String,
    #[serde(default)]
    pub description: String,
    /// The role's grants (1 to 32).
    pub grants: Vec<GrantRequest>,
}

#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = GrantBody)]
pub struct GrantRequest {
    /// The allowed actions: `read`, `write`, `delete`, `rollback`, `propose`, `approve`, `abort`,
    /// `reveal`, `audit`, `auth`, `cluster` or `backup`.
    pub actions: Vec<String>,
    /// The namespaces that the grant applies to, including their descendants. Omit or use `*` for
    /// all namespaces.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The environments that the grant applies to. Omit or use `*` for all environments.
    #[serde(default)]
    pub environments: Vec<String>,
}

impl Service {
    pub async fn create_token(
        &self,
        context: &Context,
        request: CreateTokenRequest,
    ) -> Result<CreatedToken> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            let scope = scope(&request.namespaces, &request.environments)?;
            // Create one token at a time per node so that concurrent requests can't exhaust the
            // reserve.
            let _creating = self.inner.token_creation.lock().await;
            self.make_room_for_token(context).await?;
            let policy = self.inner.guards.access.policy();
            if let Some(unknown) = request.roles.iter().find(|role| !policy.has_role(role)) {
                let names: Vec<_> = policy.roles().map(|role| role.name.clone()).collect();
                let reason =
                    format!("unknown role {unknown:?}; expected one of: {}", names.join(", "));
                return Err(ServiceError::invalid("roles", reason));
            }
            self.check_can_grant(context, &policy.rights(&request.roles, scope.clone())).await?;
            let expires_at_ms = match request.expires_in_seconds {
                None => 0,
                Some(seconds) if (1..=EXPIRY_SECONDS_MAX).contains(&seconds) => {
                    wall_clock_ms().saturating_add(seconds * 1_000)
                }
                Some(_) => {
                    let reason = format!(
                        "must be between 1 and {EXPIRY_SECONDS_MAX}; omit it for a token that never expires"
                    );
                    return Err(ServiceError::invalid("expires_in_seconds", reason));
                }
            };
            let NewToken { id, prefix, text, hash } = new_token()?;
            let bound = match (request.certificate, request.subject) {
                (None, None) => None,
                (Some(name), None) => Some(("certificate", Credential::Certificate(name))),
                (None, Some(name)) => Some(("subject", Credential::Subject(subject(&name)))),
                (Some(_), Some(_)) => {
                    let reason =
                        "cannot be combined with certificate; create a separate token for each";
                    return Err(ServiceError::invalid("subject", reason));
                }
            };
            let (credential, prefix, text) = match bound {
                None => (Credential::Hash(hash), prefix, Some(text)),
                Some((field, credential)) => {
                    let mut all = policy.principals().into_iter();
                    if let Some(existing) =
                        all.find(|principal| principal.token.credential == credential)
                    {
                        let reason = format!(
                            "already bound to token {}; revoke that token first",
                            existing.token.id
                        );
                        return Err(ServiceError::invalid(field, reason));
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
                scope,
                created_at_ms: 0,
                created_by: context.caller.name.to_string(),
                expires_at_ms,
            };
            let operation = Operation::CreateToken(token.clone());
            self.administer(context, operation, AuditKind::AuthTokenCreate, "").await?;
            match self.inner.guards.access.policy().by_id(&token.id) {
                Some(principal) => token = principal.token.clone(),
                // The token was created, but this node has not applied the command yet.
                None => token.created_at_ms = wall_clock_ms(),
            }
            Ok(CreatedToken { token, text })
        };
        self.counted(context, "token_create", work).await
    }

    /// Revokes old expired tokens to keep the token table from filling up.
    ///
    /// When the table is full, the state machine evicts any expired token. That is unsafe for a
    /// token bound to a subject or certificate, because the caller would then fall back to the
    /// issuer's roles or to another name in the certificate.
    async fn make_room_for_token(&self, context: &Context) -> Result<()> {
        let limit = limits::TOKENS_MAX - TOKEN_RESERVE;
        let system = Context { deadline: context.deadline, ..self.as_system() };
        loop {
            self.catch_up(context.deadline).await?;
            let principals = self.inner.guards.access.policy().principals();
            let is_full = principals.len() as u64 >= limit;
            let retention_ms = if is_full { 0 } else { EXPIRED_RETENTION_MS };
            let cutoff_ms = wall_clock_ms().saturating_sub(retention_ms);
            let (mut unbound, bound): (Vec<&Token>, Vec<&Token>) = principals
                .iter()
                .map(|principal| &principal.token)
                .partition(|token| matches!(token.credential, Credential::Hash(_)));
            unbound.retain(|token| token.is_expired(cutoff_ms));
            unbound.sort_by_key(|token| token.expires_at_ms);
            let revocations = unbound.iter().take(REVOCATIONS_MAX).map(|token| {
                let operation = Operation::RevokeToken(token.id.clone());
                self.administer(&system, operation, AuditKind::AuthTokenRevoke, "")
            });
            for result in join_all(revocations).await {
                match result {
                    // Another node may have revoked the token first.
                    Ok(()) | Err(ServiceError::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            if is_full && !unbound.is_empty() {
                continue;
            }
            if is_full && bound.iter().any(|token| token.expires_at_ms != 0) {
                return Err(ServiceError::LimitReached {
                    what: "the table of tokens".into(),
                    limit,
                });
            }
            return Ok(());
        }
    }

    pub async fn tokens(&self, context: &Context) -> Result<Vec<Token>> {
        let authorization = self.authorize(context, &[AUTH]).await;
        let result = authorization.map(|()| {
            let principals = self.inner.guards.access.policy().principals();
            principals.iter().map(|principal| principal.token.clone()).collect()
        });
        self.count(context, "tokens", result)
    }

    pub async fn revoke_token(&self, context: &Context, id: &str) -> Result<()> {
        let work = async {
            let operation = Operation::RevokeToken(id.to_owned());
            self.ensure_admin_remains(context, &operation).await?;
            let what = format!("token {id} not found");
            self.administer(context, operation, AuditKind::AuthTokenRevoke, &what).await
        };
        self.counted(context, "token_revoke", work).await
    }

    /// Rejects an operation that would leave no token able to manage tokens, unless `force` is set.
    async fn ensure_admin_remains(&self, context: &Context, operation: &Operation) -> Result<()> {
        self.authorize(context, &[AUTH]).await?;
        if context.force {
            return Ok(());
        }
        self.catch_up(context.deadline).await?;
        if !self.inner.guards.access.policy().leaves_no_administrator(operation, wall_clock_ms()) {
            return Ok(());
        }
        let reason = "this would leave no token that can manage tokens; create another admin token \
                      first with `llm-config token create NAME --role admin`";
        Err(ServiceError::AccessAtRisk { reason: reason.into() })
    }

    pub async fn put_role(&self, context: &Context, request: PutRoleRequest) -> Result<Role> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            let grants = request.grants.iter().map(grant).collect::<Result<Vec<_>, _>>()?;
            let role = Role { name: request.name, description: request.description, grants };
            let requested = Permissions { grants: role.grants.clone(), within: Scope::default() };
            self.check_can_grant(context, &requested).await?;
            let operation = Operation::PutRole(role.clone());
            self.ensure_admin_remains(context, &operation).await?;
            self.administer(context, operation, AuditKind::AuthRolePut, "").await?;
            Ok(role)
        };
        self.counted(context, "role_put", work).await
    }

    pub async fn roles(&self, context: &Context) -> Result<Vec<Role>> {
        let authorization = self.authorize(context, &[AUTH]).await;
        let result =
            authorization.map(|()| self.inner.guards.access.policy().roles().cloned().collect());
        self.count(context, "roles", result)
    }

    pub async fn role(&self, context: &Context, name: &str) -> Result<Role> {
        let authorization = self.authorize(context, &[AUTH]).await;
        let result = authorization.and_then(|()| {
            self.inner.guards.access.policy().role(name).cloned().ok_or_else(|| {
                ServiceError::NotFound { what: format!("role {name} not found"), revision: None }
            })
        });
        self.count(context, "roles", result)
    }

    pub async fn delete_role(&self, context: &Context, name: &str) -> Result<()> {
        let work = async {
            let operation = Operation::DeleteRole(name.to_owned());
            self.ensure_admin_remains(context, &operation).await?;
            let what = format!("role {name} not found");
            self.administer(context, operation, AuditKind::AuthRoleDelete, &what).await
        };
        self.counted(context, "role_delete", work).await
    }

    pub async fn who_am_i(&self, context: &Context) -> Result<Caller> {
        let authorization = self.authorize(context, &[]).await;
        self.count(context, "whoami", authorization.map(|()| context.caller.clone()))
    }

    pub async fn bans(&self, context: &Context) -> Result<Vec<Ban>> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            let now_ms = wall_clock_ms();
            self.on_view(context, move |view, _| {
                let all = bans::all(view)?;
                Ok(all.into_iter().filter(|ban| ban.until_ms > now_ms).collect())
            })
            .await
        };
        self.counted(context, "bans", work).await
    }

    pub async fn lift_ban(&self, context: &Context, address: &str) -> Result<()> {
        let what = format!("{address} is not banned");
        let operation = Operation::LiftBan(address.to_owned());
        let work = self.administer(context, operation, AuditKind::SecurityBanLift, &what);
        self.counted(context, "ban_lift", work).await
    }

    /// Submits an administrative operation with an idempotency key, so that automatic retries apply
    /// it at most once.
    pub(crate) async fn administer(
        &self,
        context: &Context,
        operation: Operation,
        kind: AuditKind,
        what: &str,
    ) -> Result<()> {
        let key = uuid::Uuid::now_v7().to_string();
        self.execute(context, operation, Some(key), what.to_owned()).await?;
        // Wait for this node to apply the operation. It is already committed, so a timeout is
        // harmless.
        drop(self.catch_up(context.deadline).await);
        self.inner.metrics.audit_event(kind.as_str());
        Ok(())
    }

    async fn check_can_grant(&self, context: &Context, requested: &Permissions) -> Result<()> {
        match context.caller.rights.first_missing(requested) {
            None => Ok(()),
            Some(excess) => {
                let need = format!("grant a permission they do not have: {excess}");
                Err(self.deny(&context.caller, None, need).await)
            }
        }
    }
}

fn grant(request: &GrantRequest) -> Result<Grant> {
    let actions = request.actions.iter().map(|word| Action::parse(word));
    Ok(Grant {
        actions: actions.collect::<Result<_, _>>()?,
        scope: scope(&request.namespaces, &request.environments)?,
    })
}

/// Parses a scope. An empty list or `*` matches everything.
fn scope(namespaces: &[String], environments: &[String]) -> Result<Scope> {
    let all = |list: &[String]| list.iter().any(|text| text == "*");
    let names = |list: &[String]| if all(list) { Vec::new() } else { list.to_vec() };
    let namespaces: Result<_> =
        names(namespaces).iter().map(|text| Ok(Namespace::parse(text)?)).collect();
    let environments: Result<_> =
        names(environments).iter().map(|text| Ok(Environment::parse(text)?)).collect();
    Ok(Scope {
        namespaces: namespaces.map_err(|error| error.in_field("namespaces"))?,
        environments: environments.map_err(|error| error.in_field("environments"))?,
    })
}

/// The permission required to manage tokens, roles, bans and keys.
pub(crate) const AUTH: Need = Need::Everywhere(Action::Auth);
