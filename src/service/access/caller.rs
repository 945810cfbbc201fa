//! The authenticated caller of a request.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use llm_config_domain::identity::{Owner, UserId};
use llm_config_domain::{
    Action, Authorization, Environment, Grant, Namespace, Need, Origin, Permissions, Role, Scope,
    Token,
};

use super::Application;
use super::users::Claims;
use crate::error::ServiceError;

/// The actor name recorded when authentication is disabled.
pub(crate) const ANONYMOUS: &str = "anonymous";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    Anonymous,
    /// A built-in token, presented as a bearer token or a client certificate.
    Token {
        id: Arc<str>,
    },
    /// A JWT from an external issuer, or a session.
    Issuer(Arc<Claims>),
}

/// Who is behind a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallerKind {
    Person,
    /// A tool that uses a person's personal token.
    Agent,
    /// A workload or a service token.
    Service,
}

#[derive(Clone, Debug)]
pub struct Caller {
    pub name: Arc<str>,
    /// The caller's stable identifier: a token ID or a JWT's `sub` claim. Empty if authentication
    /// is disabled.
    pub principal: Arc<str>,
    pub rights: Arc<Permissions>,
    pub(super) proof: Proof,
    pub(super) authority: Option<Arc<Authorization>>,
    pub(crate) kind: CallerKind,
    /// The user or workload, or the owner of a personal token.
    pub(crate) user: Option<Arc<UserId>>,
    /// Whether the caller could not have chosen `name`.
    pub(crate) has_assigned_name: bool,
    /// The time at which `rights` must be recomputed because a binding expires.
    pub(super) valid_until_ms: u64,
    pub source: Option<IpAddr>,
    pub request_id: Arc<str>,
    /// Set if the request loads or watches an application's values.
    pub(crate) application: Option<Application>,
}

impl Caller {
    /// Returns the anonymous caller used when authentication is disabled. It has all permissions.
    pub fn anyone() -> Self {
        // Built once, because it is needed for every request.
        static CALLER: LazyLock<Caller> = LazyLock::new(|| {
            let admin = Role::built_in().into_iter().take(1);
            let grants: Vec<Grant> = admin.flat_map(|role| role.grants).collect();
            Caller {
                name: ANONYMOUS.into(),
                principal: "".into(),
                rights: Arc::new(Permissions::new(grants, Scope::default())),
                proof: Proof::Anonymous,
                authority: None,
                kind: CallerKind::Person,
                user: None,
                has_assigned_name: true,
                valid_until_ms: u64::MAX,
                source: None,
                request_id: "".into(),
                application: None,
            }
        });
        CALLER.clone()
    }

    pub(super) fn from_token(
        token: &Token,
        permissions: Permissions,
        policy_revision: u64,
    ) -> Self {
        Caller {
            name: token.name.as_str().into(),
            principal: token.id.as_str().into(),
            rights: Arc::new(permissions),
            proof: Proof::Token { id: token.id.as_str().into() },
            authority: Some(Arc::new(Authorization {
                policy_revision,
                token_id: Some(token.id.clone()),
                expires_at_ms: token.expires_at_ms,
                ..Authorization::default()
            })),
            kind: if token.owner == Owner::Service {
                CallerKind::Service
            } else {
                CallerKind::Person
            },
            user: None,
            has_assigned_name: true,
            valid_until_ms: u64::MAX,
            source: None,
            request_id: "".into(),
            application: None,
        }
    }

    pub(crate) fn claims(&self) -> Option<&Claims> {
        match &self.proof {
            Proof::Issuer(claims) => Some(claims),
            Proof::Anonymous | Proof::Token { .. } => None,
        }
    }

    /// Returns whether the caller sent a JWT that has access through a subject token.
    pub(crate) fn is_jwt_with_subject_token(&self) -> bool {
        self.claims().is_some_and(|claims| claims.session.is_none()) && self.token_id().is_some()
    }

    /// Returns the user if the caller is a person with a console session or a CLI login.
    pub fn signed_in_user(&self) -> Option<&UserId> {
        let has_session = self.claims().is_some_and(|claims| claims.session.is_some());
        if !has_session || self.kind != CallerKind::Person {
            return None;
        }
        self.user.as_deref()
    }

    pub fn on(self, source: Option<IpAddr>, request_id: &Arc<str>) -> Self {
        Caller { source, request_id: Arc::clone(request_id), ..self }
    }

    pub(super) fn renewed(&self, current: Self) -> Self {
        Caller {
            source: self.source,
            request_id: Arc::clone(&self.request_id),
            application: self.application.clone(),
            ..current
        }
    }

    /// Returns whether authentication is turned off.
    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self.proof, Proof::Anonymous)
    }

    pub fn is_service(&self) -> bool {
        self.kind == CallerKind::Service
    }

    pub fn method(&self) -> &'static str {
        match self.proof {
            Proof::Anonymous => "none",
            Proof::Token { .. } => "token",
            Proof::Issuer(_) => "issuer",
        }
    }

    /// Returns the authorization data that the state machine checks, or `None` if authentication is
    /// disabled.
    pub fn authority(&self) -> Option<&Authorization> {
        self.authority.as_deref()
    }

    /// Returns the ID of the built-in token that grants the caller's permissions.
    pub fn token_id(&self) -> Option<&str> {
        self.authority()?.token_id.as_deref()
    }

    /// Returns the expiration time in milliseconds since the Unix epoch.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.authority.as_ref().map(|authority| authority.expires_at_ms).filter(|at| *at != 0)
    }

    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms().is_some_and(|at| at <= now_ms)
    }

    pub fn lacks<'n>(&self, needs: &'n [Need]) -> Option<&'n Need> {
        needs.iter().find(|need| !self.rights.satisfies(need))
    }

    pub(crate) fn missing_permission(&self, need: &Need) -> ServiceError {
        let Need::Everywhere(action) = *need else {
            return self.missing_scoped_permission(need.action(), &need.to_string());
        };
        let reason = format!("{} needs the cluster-wide `{action}` permission", self.name);
        ServiceError::PermissionDenied { reason, action: Some(action) }
    }

    pub(crate) fn missing_scoped_permission(&self, action: Action, need: &str) -> ServiceError {
        let reason = format!("{} is missing a permission: {need}", self.name);
        ServiceError::PermissionDenied { reason, action: Some(action) }
    }

    /// Warns a caller who resolves `base`, but can only read it through inheritance. Such an
    /// application has probably omitted its environment.
    pub(crate) fn environment_warning(
        &self,
        namespace: &Namespace,
        resolved: Environment,
    ) -> Option<String> {
        let direct = self.rights.without_inherited();
        let can_read =
            |environment: &Environment| direct.allow(Action::Read, namespace, *environment);
        if resolved != Environment::Base || can_read(&resolved) {
            return None;
        }
        let own = direct.environments().find(can_read)?;
        Some(format!(
            "reading base with a token for {own}; set the environment to get the values of {own}"
        ))
    }

    /// Returns the client address for the audit log, or an empty string if it is unknown.
    pub fn source_text(&self) -> String {
        self.source.map_or_else(String::new, |source| source.to_string())
    }

    pub fn origin(&self, node: u64) -> Origin {
        Origin {
            principal: self.principal.to_string(),
            source: self.source_text(),
            request_id: self.request_id.to_string(),
            node,
            basis: None,
            clearance: None,
            authority: self.authority.as_deref().cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(need: &Need) -> ServiceError {
        Caller { name: "ada".into(), ..Caller::anyone() }.missing_permission(need)
    }

    #[test]
    fn reports_missing_cluster_wide_permission() {
        let error = denial(&Need::Everywhere(Action::Auth));
        assert_eq!(error.to_string(), "ada needs the cluster-wide `auth` permission");
        assert_eq!(error.action(), Some("auth"));
    }

    #[test]
    fn reports_missing_scoped_permission() {
        let error = denial(&Need::At {
            action: Action::Write,
            namespace: Namespace::parse("shop").unwrap(),
            environment: Environment::Base,
        });
        assert_eq!(
            error.to_string(),
            "ada is missing a permission: write in namespace shop, environment base"
        );
        assert_eq!(error.action(), Some("write"));
    }
}
