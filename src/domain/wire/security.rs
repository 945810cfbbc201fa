//! Encodings for tokens, roles, secrets and audit events. Most are also used as stored records (see
//! `record.rs`).

use prost::Message;

use super::{Address, Versioned, address, required};
use crate::access::{self, Action, Credential};
use crate::command::{self, DecodeError};
use crate::event::{self, AuditKind, AuditTarget};
use crate::identity::{Owner, UserId};
use crate::names::{self, Environment, InvalidArgument, Key, Namespace};
use crate::record::Record;
use crate::sealed::{DataKey, ResealedVersion};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reseal {
    #[prost(message, optional, tag = "1")]
    address: Option<Address>,
    #[prost(uint32, tag = "2")]
    from_key_version: u32,
    #[prost(message, repeated, tag = "3")]
    versions: Vec<ResealedVersion>,
}

impl From<&command::Reseal> for Reseal {
    fn from(reseal: &command::Reseal) -> Self {
        Self {
            address: Some((&reseal.address).into()),
            from_key_version: reseal.from_key_version,
            versions: reseal.versions.clone(),
        }
    }
}

impl TryFrom<Reseal> for command::Reseal {
    type Error = DecodeError;

    fn try_from(reseal: Reseal) -> Result<Self, DecodeError> {
        let version = |resealed: ResealedVersion| {
            let sealed = resealed.sealed.validated()?;
            Ok::<_, DecodeError>(ResealedVersion { sealed, ..resealed })
        };
        Ok(Self {
            address: address(reseal.address)?,
            from_key_version: reseal.from_key_version,
            versions: reseal.versions.into_iter().map(version).collect::<Result<_, _>>()?,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DataKeys {
    #[prost(message, repeated, tag = "1")]
    pub(crate) keys: Vec<DataKey>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scope {
    #[prost(string, repeated, tag = "1")]
    namespaces: Vec<String>,
    #[prost(uint32, repeated, tag = "2")]
    environments: Vec<u32>,
    /// One name for each custom code in `environments`.
    #[prost(string, repeated, tag = "3")]
    custom_environments: Vec<String>,
}

impl From<&access::Scope> for Scope {
    fn from(scope: &access::Scope) -> Self {
        let namespaces = scope.namespaces.iter().map(|name| name.as_str().to_owned());
        let environments = scope.environments.iter().map(|environment| environment.code().into());
        let custom = scope.environments.iter().filter_map(Environment::custom_name);
        Self {
            namespaces: namespaces.collect(),
            environments: environments.collect(),
            custom_environments: custom.map(str::to_owned).collect(),
        }
    }
}

impl TryFrom<Scope> for access::Scope {
    type Error = InvalidArgument;

    fn try_from(scope: Scope) -> Result<Self, InvalidArgument> {
        let mut names = scope.custom_environments.iter().map(String::as_str);
        let environment = |code: u32| {
            let variant = Environment::decode(code, || names.next());
            let unknown =
                || InvalidArgument::new("environments", format!("unknown environment code {code}"));
            variant.ok_or_else(unknown)
        };
        let namespaces = scope.namespaces.iter().map(|name| Namespace::parse(name));
        Ok(Self {
            namespaces: namespaces.collect::<Result<_, _>>()?,
            environments: scope
                .environments
                .into_iter()
                .map(environment)
                .collect::<Result<_, _>>()?,
        })
    }
}

/// A token, as encoded in both commands and storage.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Token {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    prefix: String,
    #[prost(bytes = "vec", tag = "4")]
    hash: Vec<u8>,
    #[prost(string, tag = "5")]
    certificate: String,
    #[prost(string, repeated, tag = "6")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "7")]
    scope: Option<Scope>,
    #[prost(uint64, tag = "8")]
    created_at_ms: u64,
    #[prost(string, tag = "9")]
    created_by: String,
    #[prost(uint64, tag = "10")]
    expires_at_ms: u64,
    #[prost(string, tag = "11")]
    subject: String,
    #[prost(message, optional, tag = "12")]
    owner: Option<UserId>,
    #[prost(bool, tag = "13")]
    service: bool,
    #[prost(bool, tag = "14")]
    inherits: bool,
}

impl Record for Token {
    const TABLE: &'static str = "tokens";

    fn format(&self) -> u8 {
        access::Token::try_from(self.clone()).map_or(Self::FORMAT, |token| token.format())
    }
}

impl From<&access::Token> for Token {
    fn from(token: &access::Token) -> Self {
        let (hash, certificate, subject) = match &token.credential {
            Credential::Hash(hash) => (hash.to_vec(), String::new(), String::new()),
            Credential::Certificate(name) => (Vec::new(), name.clone(), String::new()),
            Credential::Subject(name) => (Vec::new(), String::new(), name.clone()),
        };
        Self {
            id: token.id.clone(),
            name: token.name.clone(),
            prefix: token.prefix.clone(),
            hash,
            certificate,
            subject,
            owner: match &token.owner {
                Owner::User(user) => Some(user.clone()),
                Owner::Unowned | Owner::Service => None,
            },
            service: token.owner == Owner::Service,
            inherits: token.inherits,
            roles: token.roles.clone(),
            scope: Some((&token.scope).into()),
            created_at_ms: token.created_at_ms,
            created_by: token.created_by.clone(),
            expires_at_ms: token.expires_at_ms,
        }
    }
}

impl TryFrom<Token> for access::Token {
    type Error = InvalidArgument;

    fn try_from(token: Token) -> Result<Self, InvalidArgument> {
        let has_name = (!token.certificate.is_empty(), !token.subject.is_empty());
        let credential = match (<[u8; 32]>::try_from(token.hash), has_name) {
            (Ok(hash), (false, false)) => Credential::Hash(hash),
            (Err(hash), (true, false)) if hash.is_empty() => {
                Credential::Certificate(token.certificate)
            }
            (Err(hash), (false, true)) if hash.is_empty() => Credential::Subject(token.subject),
            _ => return Err(InvalidArgument::new("id", "token has no valid credential")),
        };
        Ok(Self {
            id: token.id,
            name: token.name,
            prefix: token.prefix,
            credential,
            owner: match token.owner {
                Some(user) => Owner::User(user),
                None if token.service => Owner::Service,
                None => Owner::Unowned,
            },
            inherits: token.inherits,
            roles: token.roles,
            scope: token.scope.unwrap_or_default().try_into()?,
            created_at_ms: token.created_at_ms,
            created_by: token.created_by,
            expires_at_ms: token.expires_at_ms,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Grant {
    #[prost(uint32, repeated, tag = "1")]
    actions: Vec<u32>,
    #[prost(message, optional, tag = "2")]
    scope: Option<Scope>,
}

/// A role, as encoded in both commands and storage.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Role {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    description: String,
    #[prost(message, repeated, tag = "3")]
    grants: Vec<Grant>,
}

impl Record for Role {
    const TABLE: &'static str = "roles";

    fn format(&self) -> u8 {
        access::Role::try_from(self.clone()).map_or(Self::FORMAT, |role| role.format())
    }
}

impl From<&access::Role> for Role {
    fn from(role: &access::Role) -> Self {
        let grant = |grant: &access::Grant| Grant {
            actions: grant.actions.iter().map(|action| action.code()).collect(),
            scope: Some((&grant.scope).into()),
        };
        Self {
            name: role.name.clone(),
            description: role.description.clone(),
            grants: role.grants.iter().map(grant).collect(),
        }
    }
}

impl TryFrom<Role> for access::Role {
    type Error = InvalidArgument;

    fn try_from(role: Role) -> Result<Self, InvalidArgument> {
        let action = |code: u32| {
            let unknown = || InvalidArgument::new("actions", format!("unknown action code {code}"));
            Action::from_code(code).ok_or_else(unknown)
        };
        let grant = |grant: Grant| {
            Ok::<_, InvalidArgument>(access::Grant {
                actions: grant.actions.into_iter().map(action).collect::<Result<_, _>>()?,
                scope: grant.scope.unwrap_or_default().try_into()?,
            })
        };
        Ok(Self {
            name: role.name,
            description: role.description,
            grants: role.grants.into_iter().map(grant).collect::<Result<_, _>>()?,
        })
    }
}

/// An audit event, as encoded in both commands and stored audit records.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AuditEvent {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(string, tag = "2")]
    actor: String,
    #[prost(string, tag = "3")]
    principal: String,
    #[prost(string, tag = "4")]
    source: String,
    #[prost(string, tag = "5")]
    request_id: String,
    #[prost(uint64, tag = "6")]
    node: u64,
    #[prost(message, repeated, tag = "7")]
    targets: Vec<Versioned>,
    #[prost(string, tag = "8")]
    comment: String,
    #[prost(string, tag = "9")]
    detail: String,
}

impl From<event::AuditEvent> for AuditEvent {
    fn from(event: event::AuditEvent) -> Self {
        let target = |target: AuditTarget| Versioned::new(&target.address, target.version);
        Self {
            kind: event.kind.code(),
            actor: event.actor,
            principal: event.principal,
            source: event.source,
            request_id: event.request_id,
            node: event.node,
            targets: event.targets.into_iter().map(target).collect(),
            comment: event.comment,
            detail: event.detail,
        }
    }
}

/// Decodes the place of a schema, whose namespace can be `PARENT/*`.
fn schema_target(target: Versioned) -> Result<AuditTarget, DecodeError> {
    let Address { namespace, key, .. } = required(target.address, "address")?;
    let address = names::Address {
        namespace: Namespace::parse_schema_scope(&namespace)?,
        key: Key::parse(&key)?,
        environment: Environment::Base,
    };
    Ok(address.into())
}

impl TryFrom<AuditEvent> for event::AuditEvent {
    type Error = DecodeError;

    fn try_from(event: AuditEvent) -> Result<Self, DecodeError> {
        let unknown = || DecodeError::Malformed(format!("unknown audit event kind {}", event.kind));
        let kind = AuditKind::from_code(event.kind).ok_or_else(unknown)?;
        let target = |target: Versioned| {
            if kind.is_schema_change() {
                return schema_target(target);
            }
            let (address, version) = target.read()?;
            Ok(AuditTarget { address, version })
        };
        Ok(Self {
            kind,
            actor: event.actor,
            principal: event.principal,
            source: event.source,
            request_id: event.request_id,
            node: event.node,
            targets: event.targets.into_iter().map(target).collect::<Result<_, _>>()?,
            comment: event.comment,
            detail: event.detail,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AuditEvents {
    #[prost(message, repeated, tag = "1")]
    pub(crate) events: Vec<AuditEvent>,
}
