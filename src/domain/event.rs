//! Data types for audit events. The hash chain is implemented in `audit`.

use crate::access::{Action, Need};
use crate::feature::Feature;
use crate::limits;
use crate::names::{Address, InvalidArgument, check_line};

/// The kind of an audit event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditKind {
    /// An entry was written.
    ConfigSet = 1,
    /// An entry was deleted.
    ConfigDelete,
    /// An entry was rolled back.
    ConfigRollback,
    /// A transaction modified entries.
    ConfigTxn,
    /// An authorized request to reveal a secret.
    SecretReveal,
    /// The bootstrap token was created.
    AuthBootstrap,
    /// A token was created.
    AuthTokenCreate,
    /// A token was revoked.
    AuthTokenRevoke,
    /// A role was created or updated.
    AuthRolePut,
    /// A role was deleted.
    AuthRoleDelete,
    /// An authorized request to add a member.
    ClusterMemberAdd,
    /// An authorized request to promote a learner.
    ClusterMemberPromote,
    /// An authorized request to demote a voter.
    ClusterMemberDemote,
    /// An authorized request to remove a member.
    ClusterMemberRemove,
    /// An authorized request to replace a member.
    ClusterMemberReplace,
    /// An authorized request to transfer leadership.
    ClusterTransferLeader,
    /// The change log or a node's storage was compacted.
    AdminCompact,
    /// An authorized request to create a backup.
    AdminBackup,
    /// An authorized request to rotate keys.
    AdminKeysRotate,
    /// The audit log retention limits were updated.
    AdminAuditRetention,
    /// An address was banned.
    SecurityBan,
    /// A ban was lifted.
    SecurityBanLift,
    /// A request failed authentication (401) or authorization (403).
    AccessDenied,
    /// A schema was created or updated.
    SchemaPut,
    /// A schema was deleted.
    SchemaDelete,
    /// A proposal was created.
    ChangePropose,
    /// A proposal was approved.
    ChangeApprove,
    /// A proposal was rejected or withdrawn.
    ChangeDecline,
    /// A role binding was created.
    AuthBindingCreate,
    /// A role binding was deleted.
    AuthBindingDelete,
    /// A user was blocked.
    AuthUserBlock,
    /// A user was unblocked.
    AuthUserUnblock,
    /// A user signed in to the console or the CLI.
    AuthSignIn,
    /// A user signed out.
    AuthSignOut,
    /// An approval policy was created or updated.
    PolicySet,
    /// An approval policy was deleted.
    PolicyDelete,
    /// A command bypassed an approval policy. The comment is the reason.
    PolicyBypass,
    /// An upgrade was finalized.
    ClusterFinalize,
    /// The target size or the read replicas changed.
    ClusterMembershipUpdate,
    /// The values of the versions below each target's version were erased.
    ConfigErase,
    /// The period after which personal tokens are suspended was set.
    AuthTokenSuspension,
    /// A user was deleted.
    AuthUserDelete,
    /// A custom environment was added.
    EnvironmentAdd,
    /// A custom environment was removed.
    EnvironmentRemove,
    /// The cluster was restored from a backup.
    ClusterRestore,
    /// A secret was compared with another value or with a schema, which can confirm a guess.
    SecretCompare,
    /// A name that was a check counts as a person again.
    PolicyForgetCheck,
}

impl AuditKind {
    /// All kinds, ordered by code.
    pub const ALL: [Self; 47] = [
        Self::ConfigSet,
        Self::ConfigDelete,
        Self::ConfigRollback,
        Self::ConfigTxn,
        Self::SecretReveal,
        Self::AuthBootstrap,
        Self::AuthTokenCreate,
        Self::AuthTokenRevoke,
        Self::AuthRolePut,
        Self::AuthRoleDelete,
        Self::ClusterMemberAdd,
        Self::ClusterMemberPromote,
        Self::ClusterMemberDemote,
        Self::ClusterMemberRemove,
        Self::ClusterMemberReplace,
        Self::ClusterTransferLeader,
        Self::AdminCompact,
        Self::AdminBackup,
        Self::AdminKeysRotate,
        Self::AdminAuditRetention,
        Self::SecurityBan,
        Self::SecurityBanLift,
        Self::AccessDenied,
        Self::SchemaPut,
        Self::SchemaDelete,
        Self::ChangePropose,
        Self::ChangeApprove,
        Self::ChangeDecline,
        Self::AuthBindingCreate,
        Self::AuthBindingDelete,
        Self::AuthUserBlock,
        Self::AuthUserUnblock,
        Self::AuthSignIn,
        Self::AuthSignOut,
        Self::PolicySet,
        Self::PolicyDelete,
        Self::PolicyBypass,
        Self::ClusterFinalize,
        Self::ClusterMembershipUpdate,
        Self::ConfigErase,
        Self::AuthTokenSuspension,
        Self::AuthUserDelete,
        Self::EnvironmentAdd,
        Self::EnvironmentRemove,
        Self::ClusterRestore,
        Self::SecretCompare,
        Self::PolicyForgetCheck,
    ];

    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ConfigSet => "config.set",
            Self::ConfigDelete => "config.delete",
            Self::ConfigRollback => "config.rollback",
            Self::ConfigTxn => "config.txn",
            Self::SecretReveal => "secret.reveal",
            Self::AuthBootstrap => "auth.bootstrap",
            Self::AuthTokenCreate => "auth.token_create",
            Self::AuthTokenRevoke => "auth.token_revoke",
            Self::AuthRolePut => "auth.role_put",
            Self::AuthRoleDelete => "auth.role_delete",
            Self::ClusterMemberAdd => "cluster.member_add",
            Self::ClusterMemberPromote => "cluster.member_promote",
            Self::ClusterMemberDemote => "cluster.member_demote",
            Self::ClusterMemberRemove => "cluster.member_remove",
            Self::ClusterMemberReplace => "cluster.member_replace",
            Self::ClusterTransferLeader => "cluster.transfer_leader",
            Self::AdminCompact => "admin.compact",
            Self::AdminBackup => "admin.backup",
            Self::AdminKeysRotate => "admin.keys_rotate",
            Self::AdminAuditRetention => "admin.audit_retention",
            Self::SecurityBan => "security.ban",
            Self::SecurityBanLift => "security.ban_lift",
            Self::AccessDenied => "access.denied",
            Self::SchemaPut => "schema.put",
            Self::SchemaDelete => "schema.delete",
            Self::ChangePropose => "change.propose",
            Self::ChangeApprove => "change.approve",
            Self::ChangeDecline => "change.decline",
            Self::AuthBindingCreate => "auth.binding_create",
            Self::AuthBindingDelete => "auth.binding_delete",
            Self::AuthUserBlock => "auth.user_block",
            Self::AuthUserUnblock => "auth.user_unblock",
            Self::AuthSignIn => "auth.sign_in",
            Self::AuthSignOut => "auth.sign_out",
            Self::PolicySet => "policy.set",
            Self::PolicyDelete => "policy.delete",
            Self::PolicyBypass => "policy.bypass",
            Self::ClusterFinalize => "cluster.finalize",
            Self::ClusterMembershipUpdate => "cluster.membership_update",
            Self::ConfigErase => "config.erase",
            Self::AuthTokenSuspension => "auth.token_suspension",
            Self::AuthUserDelete => "auth.user_delete",
            Self::EnvironmentAdd => "environment.add",
            Self::EnvironmentRemove => "environment.remove",
            Self::ClusterRestore => "cluster.restore",
            Self::SecretCompare => "secret.compare",
            Self::PolicyForgetCheck => "policy.forget_check",
        }
    }

    /// Parses an event kind from its API name.
    pub fn parse(name: &str) -> Result<Self, InvalidArgument> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name).ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|kind| kind.as_str()).collect();
            let reason =
                format!("unknown event type {name:?}; expected one of: {}", names.join(", "));
            InvalidArgument::new("type", reason)
        })
    }

    /// Returns the numeric code used in storage. New variants must be added at the end.
    pub fn code(self) -> u32 {
        self as u32
    }

    /// Returns the kind for a numeric code.
    pub fn from_code(code: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// Returns whether the event's target is a schema, whose namespace and key can be wildcards.
    pub fn is_schema_change(self) -> bool {
        matches!(self, Self::SchemaPut | Self::SchemaDelete)
    }

    fn format(self) -> u8 {
        match self {
            Self::ClusterFinalize => Feature::Finalization.format(),
            Self::ClusterMembershipUpdate => Feature::TargetSize.format(),
            Self::ClusterRestore => Feature::RestoreEvents.format(),
            Self::SecretCompare => Feature::SecretComparisons.format(),
            Self::AuthSignIn => Feature::Users.format(),
            _ => 2,
        }
    }

    /// Returns the required action for events that are recorded before their operation runs, and
    /// `None` for all other events.
    fn action(self) -> Option<Action> {
        match self {
            Self::SecretReveal | Self::SecretCompare => Some(Action::Reveal),
            Self::ClusterMemberAdd
            | Self::ClusterMemberPromote
            | Self::ClusterMemberDemote
            | Self::ClusterMemberRemove
            | Self::ClusterMemberReplace
            | Self::ClusterTransferLeader
            | Self::AdminCompact => Some(Action::Cluster),
            Self::AdminBackup => Some(Action::Backup),
            Self::AdminKeysRotate => Some(Action::Auth),
            _ => None,
        }
    }
}

/// An entry affected by an audit event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditTarget {
    /// The entry's address.
    pub address: Address,
    /// The entry's version at the time of the event, or 0 if not applicable.
    pub version: u64,
}

impl From<Address> for AuditTarget {
    fn from(address: Address) -> Self {
        Self { address, version: 0 }
    }
}

/// An audit event, before it is appended to the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    /// The kind of event.
    pub kind: AuditKind,
    /// The actor's name.
    pub actor: String,
    /// The actor's stable ID: a token ID or a JWT `sub` claim. Empty if authentication is disabled.
    pub principal: String,
    /// The actor's network address. Empty for internal operations.
    pub source: String,
    /// The request ID, which is also returned in the response.
    pub request_id: String,
    /// The node that received the request.
    pub node: u64,
    /// The affected entries.
    pub targets: Vec<AuditTarget>,
    /// The comment supplied by the actor.
    pub comment: String,
    /// Additional information about the event.
    pub detail: String,
}

/// The prefix before the token ID in a revocation event's detail. Details are hashed into the
/// chain, so this must never change.
pub(crate) const REVOKED_TOKEN: &str = "token ";

impl AuditEvent {
    /// Returns the oldest format in which [`crate::Operation::Record`] can contain this event.
    pub(crate) fn format(&self) -> u8 {
        match self.targets.iter().any(|target| target.address.environment.is_custom()) {
            true => Feature::CustomEnvironments.format(),
            false => self.kind.format(),
        }
    }

    /// Returns the ID of the revoked token if this is a revocation event.
    pub fn revoked_token(&self) -> Option<&str> {
        self.detail.strip_prefix(REVOKED_TOKEN).filter(|_| self.kind == AuditKind::AuthTokenRevoke)
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        check_line("actor", &self.actor, limits::ACTOR_BYTES_MAX)?;
        for (text, max) in [
            (&self.principal, limits::ACTOR_BYTES_MAX),
            (&self.source, limits::SOURCE_BYTES_MAX),
            (&self.request_id, limits::AUDIT_REQUEST_ID_BYTES_MAX),
            (&self.comment, limits::COMMENT_BYTES_MAX),
            (&self.detail, limits::AUDIT_DETAIL_BYTES_MAX),
        ] {
            if text.len() > max {
                let reason = format!("audit record field exceeds {max} bytes");
                return Err(InvalidArgument::new("request", reason));
            }
        }
        if self.targets.len() > limits::AUDIT_TARGETS_MAX {
            let reason =
                format!("audit record has more than {} targets", limits::AUDIT_TARGETS_MAX);
            return Err(InvalidArgument::new("request", reason));
        }
        Ok(())
    }

    /// Returns an upper bound on the event's encoded size.
    pub(crate) fn size(&self) -> usize {
        let target_size = |target: &AuditTarget| {
            64 + target.address.namespace.as_str().len() + target.address.key.as_str().len()
        };
        let strings = [&self.actor, &self.principal, &self.source, &self.request_id];
        let strings = strings.iter().map(|text| text.len()).sum::<usize>();
        64 + strings
            + self.comment.len()
            + self.detail.len()
            + self.targets.iter().map(target_size).sum::<usize>()
    }

    /// Returns the permissions required for the operation that this event precedes.
    pub(crate) fn needs(&self) -> Vec<Need> {
        match self.kind.action() {
            None => Vec::new(),
            Some(action) if self.targets.is_empty() => vec![Need::Everywhere(action)],
            Some(action) => {
                self.targets.iter().map(|target| Need::at(action, &target.address)).collect()
            }
        }
    }
}

/// A record in the audit chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditRecord {
    /// The sequence number. Starts at 1 and has no gaps.
    pub sequence: u64,
    /// The timestamp assigned by the leader.
    pub time_ms: u64,
    /// The store revision at the time of the event. For a write, this is the revision that it
    /// created.
    pub revision: u64,
    /// The event.
    pub event: AuditEvent,
    /// The hash of the previous record, or all zeros for the first record.
    pub previous: [u8; 32],
    /// The SHA-256 hash of the stored record, excluding this field.
    pub hash: [u8; 32],
}
