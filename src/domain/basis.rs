//! What the server relied on when it built a command. `apply` checks that it is still true.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use crate::access::{Action, Need};
use crate::command::Command;
use crate::entry::ValueOrigin;
use crate::environments;
use crate::feature::Feature;
use crate::meta::Meta;
use crate::names::{Environment, InvalidArgument, Namespace};
use crate::outcome::Rejection;
use crate::query::{self, QueryResult};
use crate::rollouts::subject;
use crate::store::Reader;

/// The part of a request's meaning that its operation doesn't express.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Basis {
    /// If not empty, replaces the permissions that the operation requires. For example, a revert
    /// consists of ordinary writes, but requires `rollback`.
    #[prost(message, repeated, tag = "1")]
    permissions: Vec<Permission>,
    /// The revision at which the command's effects were computed.
    #[prost(uint64, optional, tag = "2")]
    revision: Option<u64>,
    /// Whether a value is encrypted although its writer didn't say that it is a secret.
    #[prost(bool, tag = "3")]
    pub(crate) has_implicit_secret: bool,
    /// The origin of the versions that the command writes.
    #[prost(enumeration = "ValueOrigin", tag = "4")]
    value_origin: i32,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
struct Permission {
    #[prost(string, tag = "1")]
    action: String,
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(string, tag = "3")]
    environment: String,
}

impl Basis {
    /// Creates a basis. Each of `needs` must be for a namespace and environment.
    pub fn new(needs: &[Need], revision: Option<u64>) -> Self {
        let permission = |need: &Need| {
            need.address().map(|address| Permission {
                action: need.action().to_string(),
                namespace: address.namespace.to_string(),
                environment: address.environment.to_string(),
            })
        };
        let permissions: BTreeSet<_> = needs.iter().filter_map(permission).collect();
        Self { permissions: Vec::from_iter(permissions), revision, ..Self::default() }
    }

    /// Records which values are encrypted, and what their writer requested.
    pub fn with_secrets(self, is_secret: &[bool], requested: &[Option<bool>]) -> Self {
        let has_implicit_secret =
            is_secret.iter().zip(requested).any(|pair| pair == (&true, &None));
        Self { has_implicit_secret, ..self }
    }

    /// Records the origin of the command's versions.
    pub fn with_origin(mut self, origin: ValueOrigin) -> Self {
        self.set_value_origin(origin);
        self
    }

    /// Returns the oldest command format that can represent this basis.
    pub(crate) fn format(&self) -> u8 {
        match self.value_origin() {
            ValueOrigin::Edit => Feature::Effects.format(),
            ValueOrigin::Promotion | ValueOrigin::Undo => Feature::ValueOrigins.format(),
        }
    }

    /// Returns whether the command restores earlier values.
    pub fn is_rollback(&self) -> bool {
        self.permissions.iter().any(|permission| permission.action == Action::Rollback.as_str())
    }

    pub(crate) fn needs(&self) -> Result<Vec<Need>, InvalidArgument> {
        let need = |permission: &Permission| {
            Ok(Need::At {
                action: Action::parse(&permission.action)?,
                namespace: Namespace::parse(&permission.namespace)?,
                environment: Environment::parse(&permission.environment)?,
            })
        };
        self.permissions.iter().map(need).collect()
    }
}

impl Command {
    /// Returns what the server relied on when it built the command.
    pub fn basis(&self) -> Option<&Basis> {
        self.origin.as_ref()?.basis.as_deref()
    }

    /// Returns the permissions that a valid command requires.
    pub fn needs(&self) -> Vec<Need> {
        let needs = self.basis().and_then(|basis| basis.needs().ok());
        needs.filter(|needs| !needs.is_empty()).unwrap_or_else(|| self.operation.needs())
    }
}

/// Rejects a command whose effects may have changed since they were computed.
pub(crate) fn check<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
    command: &Command,
) -> QueryResult<()> {
    let revision = command.basis().and_then(|basis| basis.revision);
    let Some(revision) = revision.filter(|revision| *revision < meta.revision) else {
        return Ok(());
    };
    let mut used = BTreeMap::new();
    for (written, _) in command.operation.writes() {
        let is_related = |other: &&Environment| {
            other.reads(written.environment) || written.environment.reads(**other)
        };
        if !used.contains_key(&written.namespace) {
            used.insert(&written.namespace, environments::used_by(reader, &written.namespace)?);
        }
        for &environment in used[&written.namespace].iter().filter(is_related) {
            let address = written.in_environment(environment);
            for address in [subject(&address), address.rollout(), Some(address)].iter().flatten() {
                let Some(head) = query::head(reader, address)? else { continue };
                let latest = query::referenced_version(reader, address, head.latest_version)?;
                if latest.revision > revision {
                    let current_version = query::current_version(reader, written)?;
                    return Err(Rejection::VersionConflict { current_version }.into());
                }
            }
        }
    }
    Ok(())
}
