//! Encodings for role bindings and identity operations.

use std::collections::BTreeMap;

use prost::Message;

use super::{Scope, required};
use crate::command::DecodeError;
use crate::feature::Feature;
use crate::identity::{self, BindingKind, Block, IdentityOperation, PutUser, UserId, UserSession};
use crate::names::InvalidArgument;
use crate::record::Record;

/// A binding, as encoded in both commands and storage.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Binding {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    issuer: String,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(string, tag = "4")]
    subject: String,
    #[prost(string, tag = "5")]
    user_name: String,
    #[prost(string, repeated, tag = "6")]
    roles: Vec<String>,
    #[prost(message, required, tag = "7")]
    scope: Scope,
    #[prost(uint64, tag = "8")]
    expires_at_ms: u64,
    #[prost(uint64, tag = "9")]
    created_at_ms: u64,
    #[prost(string, tag = "10")]
    created_by: String,
    #[prost(btree_map = "string, string", tag = "11")]
    claims: BTreeMap<String, String>,
}

impl Record for Binding {
    const TABLE: &'static str = "bindings";
    const FORMAT: u8 = Feature::Users.format();

    fn format(&self) -> u8 {
        if self.claims.is_empty() { Self::FORMAT } else { Feature::WorkloadClaims.format() }
    }
}

impl From<&identity::Binding> for Binding {
    fn from(binding: &identity::Binding) -> Self {
        Self {
            kind: binding.kind as u32,
            scope: (&binding.scope).into(),
            name: binding.name.clone(),
            issuer: binding.issuer.clone(),
            subject: binding.subject.clone(),
            claims: binding.claims.clone(),
            user_name: binding.user_name.clone(),
            roles: binding.roles.clone(),
            expires_at_ms: binding.expires_at_ms,
            created_at_ms: binding.created_at_ms,
            created_by: binding.created_by.clone(),
        }
    }
}

impl TryFrom<Binding> for identity::Binding {
    type Error = InvalidArgument;

    fn try_from(binding: Binding) -> Result<Self, InvalidArgument> {
        let kind = match binding.kind {
            1 => BindingKind::User,
            2 => BindingKind::Group,
            3 => BindingKind::Workload,
            code => return Err(InvalidArgument::new("kind", format!("unknown code {code}"))),
        };
        Ok(Self {
            kind,
            scope: binding.scope.try_into()?,
            name: binding.name,
            issuer: binding.issuer,
            subject: binding.subject,
            claims: binding.claims,
            user_name: binding.user_name,
            roles: binding.roles,
            expires_at_ms: binding.expires_at_ms,
            created_at_ms: binding.created_at_ms,
            created_by: binding.created_by,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Identity {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13")]
    kind: Option<Kind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Kind {
    #[prost(message, tag = "1")]
    CreateBinding(Binding),
    #[prost(string, tag = "2")]
    DeleteBinding(String),
    #[prost(message, tag = "3")]
    Block(Block),
    #[prost(message, tag = "4")]
    Unblock(UserId),
    #[prost(message, tag = "5")]
    PutUser(PutUser),
    #[prost(message, tag = "6")]
    OpenSession(UserSession),
    #[prost(message, tag = "7")]
    CloseSession(UserSession),
    #[prost(string, tag = "8")]
    RevokeOwnToken(String),
    #[prost(message, tag = "9")]
    UpdateBinding(Binding),
    #[prost(message, tag = "10")]
    RecordSignIn(UserId),
    #[prost(uint64, tag = "11")]
    SetSuspension(u64),
    #[prost(message, tag = "12")]
    DeleteUser(UserId),
    #[prost(message, tag = "13")]
    PutBinding(Binding),
}

impl From<&IdentityOperation> for Identity {
    fn from(operation: &IdentityOperation) -> Self {
        let kind = match operation.clone() {
            IdentityOperation::CreateBinding(binding) => Kind::CreateBinding((&binding).into()),
            IdentityOperation::UpdateBinding(binding) => Kind::UpdateBinding((&binding).into()),
            IdentityOperation::PutBinding(binding) => Kind::PutBinding((&binding).into()),
            IdentityOperation::DeleteBinding(value) => Kind::DeleteBinding(value),
            IdentityOperation::Block(value) => Kind::Block(value),
            IdentityOperation::Unblock(value) => Kind::Unblock(value),
            IdentityOperation::PutUser(value) => Kind::PutUser(value),
            IdentityOperation::OpenSession(value) => Kind::OpenSession(value),
            IdentityOperation::CloseSession(value) => Kind::CloseSession(value),
            IdentityOperation::RevokeOwnToken(value) => Kind::RevokeOwnToken(value),
            IdentityOperation::RecordSignIn(value) => Kind::RecordSignIn(value),
            IdentityOperation::SetSuspension(value) => Kind::SetSuspension(value),
            IdentityOperation::DeleteUser(value) => Kind::DeleteUser(value),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<Identity> for IdentityOperation {
    type Error = DecodeError;

    fn try_from(identity: Identity) -> Result<Self, DecodeError> {
        Ok(match required(identity.kind, "identity operation")? {
            Kind::CreateBinding(binding) => Self::CreateBinding(binding.try_into()?),
            Kind::UpdateBinding(binding) => Self::UpdateBinding(binding.try_into()?),
            Kind::PutBinding(binding) => Self::PutBinding(binding.try_into()?),
            Kind::DeleteBinding(value) => Self::DeleteBinding(value),
            Kind::Block(value) => Self::Block(value),
            Kind::Unblock(value) => Self::Unblock(value),
            Kind::PutUser(value) => Self::PutUser(value),
            Kind::OpenSession(value) => Self::OpenSession(value),
            Kind::CloseSession(value) => Self::CloseSession(value),
            Kind::RevokeOwnToken(value) => Self::RevokeOwnToken(value),
            Kind::RecordSignIn(value) => Self::RecordSignIn(value),
            Kind::SetSuspension(value) => Self::SetSuspension(value),
            Kind::DeleteUser(value) => Self::DeleteUser(value),
        })
    }
}
