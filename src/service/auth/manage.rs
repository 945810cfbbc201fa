//! Role and ban management, and the requests and checks for granting access.
//! Callers can only grant permissions that they have themselves.

use llm_config_domain::access_index::PageQuery;
use llm_config_domain::{
    Action, AuditKind, Environment, Grant, Namespace, Need, Operation, Permissions, Reader, Role,
    Scope, Token, approvals,
};
use serde::Deserialize;
use utoipa::ToSchema;

use crate::access::{Caller, CallerKind};
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// The maximum lifetime of an expiring token (100 years).
const EXPIRY_SECONDS_MAX: u64 = 100 * 366 * 24 * 3_600;
/// The maximum number of role names in an error message.
const NAMES_MAX: usize = 20;

/// A request to create a token.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TokenBody)]
pub struct CreateTokenRequest {
    /// The token's name, which is recorded as the author of its writes.
    pub name: String,
    /// The roles to assign to the token (1 to 64).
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
    /// Always rejected. To grant a role to a user, create a role binding.
    pub subject: Option<String>,
    /// Creates a token for an application. It doesn't depend on its creator and never counts as a
    /// person. Otherwise, a token that a signed-in user creates belongs to that user.
    #[serde(default)]
    pub service: bool,
}

pub struct CreatedToken {
    pub token: Token,
    /// The bearer token, which is only shown once. `None` if the token is bound to a certificate.
    pub text: Option<String>,
}

/// A request to create or replace a role.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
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
    /// `bypass`, `reveal`, `audit`, `auth`, `cluster` or `backup`.
    pub actions: Vec<String>,
    /// The namespaces that the grant applies to, including their descendants. Omit or use `*` for
    /// all namespaces.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The environments that the grant applies to. Omit or use `*` for all environments.
    #[serde(default)]
    pub environments: Vec<String>,
}

/// Returns how a caller's approval counts: as a `reviewer`, as a `check`, or `none`.
fn approval_kind<R: Reader + ?Sized>(state: &R, caller: &Caller) -> Result<&'static str> {
    let can_approve = caller.rights.grants.iter().any(|grant| grant.includes(Action::Approve));
    Ok(match (caller.kind, caller.has_assigned_name) {
        _ if !can_approve => "none",
        (CallerKind::Service, true) => "check",
        (CallerKind::Person, true) if is_always_check(state, caller)? => "check",
        (CallerKind::Person, _) => "reviewer",
        (CallerKind::Service | CallerKind::Agent, _) => "none",
    })
}

/// Returns whether the caller's name is a check in every namespace whose proposals they can read.
fn is_always_check<R: Reader + ?Sized>(state: &R, caller: &Caller) -> Result<bool> {
    let Some(roots) = caller.rights.readable_roots().filter(|roots| !roots.is_empty()) else {
        return Ok(approvals::is_check_everywhere(state, &caller.name)?);
    };
    for root in &roots {
        if !approvals::is_check(state, &caller.name, root)? {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Service {
    /// Creates or replaces a role. Fails if the caller is missing `auth` or can't grant the role's
    /// permissions, or if the change would cause a lockout and isn't forced.
    pub async fn put_role(&self, context: &Context, request: PutRoleRequest) -> Result<Role> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            let grants = request.grants.iter().map(grant).collect::<Result<Vec<_>, _>>()?;
            let role = Role { name: request.name, description: request.description, grants };
            let requested = Permissions::new(role.grants.clone(), Scope::default());
            self.check_can_grant(context, &requested).await?;
            let operation = Operation::PutRole(role.clone());
            self.prevent_lockout(context, &operation).await?;
            self.administer(context, operation, AuditKind::AuthRolePut, "").await?;
            Ok(role)
        };
        self.counted(context, "role_put", work).await
    }

    pub async fn role(&self, context: &Context, name: &str) -> Result<Role> {
        self.try_catch_up(context).await?;
        let authorization = self.authorize(context, &[AUTH]).await;
        let result = authorization.and_then(|()| {
            self.access.policy().index.role(name).ok_or_else(|| ServiceError::NotFound {
                what: format!("role {name} not found"),
                revision: None,
            })
        });
        self.count(context, "roles", result)
    }

    pub async fn delete_role(&self, context: &Context, name: &str) -> Result<()> {
        let work = async {
            let operation = Operation::DeleteRole(name.to_owned());
            self.prevent_lockout(context, &operation).await?;
            let what = format!("role {name} not found");
            self.administer(context, operation, AuditKind::AuthRoleDelete, &what).await
        };
        self.counted(context, "role_delete", work).await
    }

    /// Returns the caller, and how the caller's approval counts.
    pub async fn who_am_i(&self, context: &Context) -> Result<(Caller, &'static str)> {
        let work = async {
            self.authorize(context, &[]).await?;
            Ok((context.caller.clone(), approval_kind(&self.replica().view(), &context.caller)?))
        };
        self.counted(context, "whoami", work).await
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
        let commit = self.execute(context, operation, Some(key), what.to_owned()).await?;
        // Wait for this node to apply the operation. It is already committed, so a timeout is
        // harmless.
        drop(self.catch_up(context.deadline).await);
        // The key is new, so a replay can only be this request's own retry.
        if !commit.is_unchanged {
            self.metrics.audit_event(kind.as_str());
        }
        Ok(())
    }

    pub(super) fn check_roles_exist(&self, roles: &[String]) -> Result<()> {
        let policy = self.access.policy();
        let Some(unknown) = roles.iter().find(|role| !policy.index.has_role(role)) else {
            return Ok(());
        };
        let known = policy.index.role_page("", PageQuery { after: None, limit: NAMES_MAX });
        let names: Vec<_> = known.items.into_iter().map(|role| role.name).collect();
        let reason = match known.next {
            None => format!("unknown role {unknown:?}; expected one of: {}", names.join(", ")),
            Some(_) => format!("unknown role {unknown:?}; see `llm-config role list`"),
        };
        Err(ServiceError::invalid("roles", reason))
    }

    pub(super) async fn check_can_grant(
        &self,
        context: &Context,
        requested: &Permissions,
    ) -> Result<()> {
        let own = &context.caller.rights;
        let missing = own.first_missing_in(requested, &self.environments());
        match missing.or_else(|| own.first_missing_reveal(requested)) {
            None => Ok(()),
            Some(excess) => {
                let need = format!(
                    "grant a permission they do not have: {excess}; choose fewer permissions, namespaces or environments"
                );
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

impl Service {
    /// Returns the expiration time for a lifetime in seconds, or 0 if there is none.
    pub(super) async fn expiration(&self, seconds: Option<u64>) -> Result<u64> {
        match seconds {
            None => Ok(0),
            Some(seconds @ 1..=EXPIRY_SECONDS_MAX) => {
                Ok(self.settled_now_ms().await?.saturating_add(seconds * 1_000))
            }
            Some(_) => {
                let reason = format!(
                    "must be between 1 and {EXPIRY_SECONDS_MAX}; omit it for access that never expires"
                );
                Err(ServiceError::invalid("expires_in_seconds", reason))
            }
        }
    }
}

/// Parses a scope. An empty list or `*` matches everything.
pub(super) fn scope(namespaces: &[String], environments: &[String]) -> Result<Scope> {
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
