//! The operations on users, bindings and sessions, with their limits and audit events.

use prost::Message;

use super::{Binding, BindingKind, Block, Profile, Session, UserId};
use crate::access::{Action, Need, check_role_name, check_roles};
use crate::event::{AuditKind, REVOKED_TOKEN};
use crate::feature::Feature;
use crate::limits;
use crate::names::{InvalidArgument, check_line, check_text};

/// An operation on users, bindings or sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityOperation {
    /// Creates a binding. Creating an identical binding again has no effect.
    CreateBinding(Binding),
    /// Replaces the roles, scope and expiration of the binding with this name and creation time.
    UpdateBinding(Binding),
    /// Creates a binding, and deletes any other binding with its name in the same step.
    PutBinding(Binding),
    /// Deletes a binding by name.
    DeleteBinding(String),
    /// Blocks a user and closes the user's sessions.
    Block(Block),
    /// Unblocks a user.
    Unblock(UserId),
    /// Stores a user's claims.
    PutUser(PutUser),
    /// Opens a session for a stored user.
    OpenSession(UserSession),
    /// Closes a session.
    CloseSession(UserSession),
    /// Revokes a personal token by ID. The receiving node checks the owner, which never changes.
    RevokeOwnToken(String),
    /// Records that a stored user has authenticated with the issuer.
    RecordSignIn(UserId),
    /// Sets [`super::suspension::Suspension::after_ms`].
    SetSuspension(u64),
    /// Deletes a user's claims and sessions. A block stays, for the subject alone.
    DeleteUser(UserId),
}

/// Stores a user's claims, and pins the bindings that were created for the user's name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PutUser {
    /// The claims.
    #[prost(message, required, tag = "1")]
    pub profile: Profile,
    /// The ID of a subject token to pin to the user, unless the token is already pinned.
    #[prost(string, optional, tag = "2")]
    pub subject_token: Option<String>,
}

/// A session and its user.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserSession {
    /// The user.
    #[prost(message, required, tag = "1")]
    pub user: UserId,
    /// The session.
    #[prost(message, required, tag = "2")]
    pub session: Session,
}

impl IdentityOperation {
    pub(crate) fn needs(&self) -> Vec<Need> {
        match self {
            Self::CreateBinding(_)
            | Self::UpdateBinding(_)
            | Self::PutBinding(_)
            | Self::DeleteBinding(_)
            | Self::Block(_)
            | Self::SetSuspension(_)
            | Self::DeleteUser(_)
            | Self::Unblock(_) => {
                vec![Need::Everywhere(Action::Auth)]
            }
            Self::PutUser(_)
            | Self::OpenSession(_)
            | Self::CloseSession(_)
            | Self::RecordSignIn(_)
            | Self::RevokeOwnToken(_) => Vec::new(),
        }
    }

    /// Returns the oldest command format that can represent the operation.
    pub(crate) fn format(&self) -> u8 {
        let feature = match self {
            Self::RecordSignIn(_) | Self::SetSuspension(_) => Feature::TokenSuspension,
            Self::DeleteUser(_) => Feature::UserDeletion,
            Self::CreateBinding(binding) if !binding.claims.is_empty() => Feature::WorkloadClaims,
            Self::PutBinding(_) => Feature::BindingReplacement,
            _ => Feature::Users,
        };
        feature.format()
    }

    /// Returns whether the operation increments the policy revision.
    pub(crate) fn changes_policy(&self) -> bool {
        !matches!(self, Self::OpenSession(_) | Self::CloseSession(_))
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        let check_token_id = |id| check_line("id", id, limits::TOKEN_ID_BYTES_MAX);
        match self {
            Self::CreateBinding(binding)
            | Self::UpdateBinding(binding)
            | Self::PutBinding(binding) => binding.validate(),
            Self::DeleteBinding(name) => check_role_name("name", name),
            Self::Block(block) => {
                check_text("reason", &block.reason, limits::BLOCK_REASON_BYTES_MAX)?;
                block.user.validate()
            }
            Self::Unblock(user) | Self::RecordSignIn(user) | Self::DeleteUser(user) => {
                user.validate()
            }
            Self::SetSuspension(_) => Ok(()),
            Self::PutUser(put) => {
                put.subject_token.as_deref().map_or(Ok(()), check_token_id)?;
                put.profile.validate()
            }
            Self::OpenSession(target) | Self::CloseSession(target) => {
                if target.session.hash.len() != 32 {
                    return Err(InvalidArgument::new("session", "hash must be 32 bytes long"));
                }
                target.user.validate()
            }
            Self::RevokeOwnToken(id) => check_token_id(id),
        }
    }

    /// Returns the kind and detail of the audit event. Details are hashed into the audit chain, so
    /// they must not be reworded.
    pub(crate) fn audit(&self) -> Option<(AuditKind, String)> {
        let describe = |user: &UserId| format!("user {} of {}", user.subject, user.issuer);
        let client = |target: &UserSession| if target.session.is_cli { "CLI" } else { "console" };
        Some(match self {
            Self::CreateBinding(binding) | Self::PutBinding(binding) => {
                let Binding { name, issuer, roles, .. } = binding;
                let (grantee, roles) = (binding.grantee(), roles.join(", "));
                (
                    AuditKind::AuthBindingCreate,
                    format!("binding {name} for {grantee} of {issuer}, roles {roles}"),
                )
            }
            Self::UpdateBinding(Binding { name, roles, .. }) => (
                AuditKind::AuthBindingCreate,
                format!("binding {name} updated, roles {}", roles.join(", ")),
            ),
            Self::DeleteBinding(name) => (AuditKind::AuthBindingDelete, format!("binding {name}")),
            Self::Block(block) => (AuditKind::AuthUserBlock, describe(&block.user)),
            Self::Unblock(user) => (AuditKind::AuthUserUnblock, describe(user)),
            Self::DeleteUser(user) => (AuditKind::AuthUserDelete, describe(user)),
            Self::SetSuspension(0) => (AuditKind::AuthTokenSuspension, "off".into()),
            Self::SetSuspension(ms) => (AuditKind::AuthTokenSuspension, format!("after {ms} ms")),
            Self::PutUser(_) | Self::RecordSignIn(_) => return None,
            Self::OpenSession(target) => (AuditKind::AuthSignIn, client(target).into()),
            Self::CloseSession(target) => (AuditKind::AuthSignOut, client(target).into()),
            Self::RevokeOwnToken(id) => {
                (AuditKind::AuthTokenRevoke, format!("{REVOKED_TOKEN}{id}"))
            }
        })
    }
}

impl UserId {
    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        check_line("issuer", &self.issuer, limits::CLAIM_BYTES_MAX)?;
        check_line("user", &self.subject, limits::CLAIM_BYTES_MAX)
    }
}

impl Profile {
    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        if self.groups.len() > limits::USER_GROUPS_MAX
            || self.roles.len() > limits::PRINCIPAL_ROLES_MAX
        {
            return Err(InvalidArgument::new("user", "has too many groups or roles"));
        }
        for claim in self.groups.iter().chain(&self.roles).chain([&self.name]) {
            check_text("user", claim, limits::CLAIM_BYTES_MAX)?;
        }
        self.id.validate()
    }
}

impl Binding {
    fn validate(&self) -> Result<(), InvalidArgument> {
        check_role_name("name", &self.name)?;
        check_line("issuer", &self.issuer, limits::CLAIM_BYTES_MAX)?;
        check_text("user", &self.user_name, limits::CLAIM_BYTES_MAX)?;
        let is_pending = self.kind == BindingKind::User && self.subject.is_empty();
        let value = if is_pending { &self.user_name } else { &self.subject };
        check_line(self.kind.as_str(), value, limits::CLAIM_BYTES_MAX)?;
        let max = if self.kind == BindingKind::Workload { limits::BINDING_CLAIMS_MAX } else { 0 };
        if self.claims.len() > max {
            let reason = format!(
                "only a workload binding can have claims, at most {}",
                limits::BINDING_CLAIMS_MAX
            );
            return Err(InvalidArgument::new("claims", reason));
        }
        for text in self.claims.iter().flat_map(|(claim, value)| [claim, value]) {
            check_line("claims", text, limits::BINDING_CLAIM_BYTES_MAX)?;
        }
        check_roles(&self.roles)?;
        self.scope.validate()
    }
}
