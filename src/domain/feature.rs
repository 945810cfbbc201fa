//! The table of what each command and record format introduced.
//!
//! A cluster uses a feature only when its format is active, because an older node would fail to decode
//! it or would compute a different state. Formats 1 and 2 need no activation: format 1 has entries and
//! membership, and format 2 adds secrets, access control, schemas and the audit log.
//!
//! Clients only write at [`BASE_FORMAT`] or above, so other crates can assume every feature up to it.
//! A stored log is replayed with the rules of its time, so a released row never changes.

use crate::meta::Meta;

/// The format that a cluster activates before it accepts a client write. A newer format waits until
/// the upgrade is finalized.
pub const BASE_FORMAT: u8 = 9;

macro_rules! features {
    ($($format:literal: $($(#[$doc:meta])* $name:ident),+;)+) => {
        /// A command, record or rule that needs a minimum format.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Feature {
            $($($(#[$doc])* $name,)+)+
        }

        impl Feature {
            #[cfg(test)]
            const ALL: &[Self] = &[$($(Self::$name,)+)+];

            /// Returns the format that introduced the feature.
            pub(crate) const fn format(self) -> u8 {
                match self {
                    $($(Self::$name)|+ => $format,)+
                }
            }
        }
    };
}

features! {
    3:
    /// [`crate::Operation::Upgrade`] activates formats.
    Upgrades,
    /// Log time recovers from a clock jump, and credentials expire by the time of the command.
    ClockRecovery,
    /// A deleted entry is purged when its deletion leaves the change log.
    Purging,
    /// A full idempotency table evicts old keys.
    RequestEviction,
    /// A schema can apply to a key prefix.
    WildcardSchemas;

    4:
    /// Proposal steps, and the `propose` and `approve` actions.
    Proposals,
    /// Tokens that are bound to a JWT subject.
    SubjectTokens;

    5:
    /// Rollout lifecycles and transitions, the `abort` action, and the restored revision.
    RolloutLifecycles;

    6:
    /// Enforced approval policies, clearances and the `bypass` action.
    ApprovalPolicies,
    /// Users, role bindings, blocks and sessions.
    Users,
    /// Tokens have owners, can inherit reads, are indexed by subject, and are never evicted.
    TokenOwners,
    /// Higher limits for tokens, roles and schemas.
    LargeTables,
    /// Data keys are rotated in the background.
    KeyRotation,
    /// The audit index and [`crate::Operation::Sweep`].
    AuditIndex,
    /// Bans are indexed by expiration time.
    BanIndex,
    /// The webhook's position is replicated.
    Notifications;

    7:
    /// Activating a format requires the `cluster` permission and is audited.
    Finalization,
    /// The first command after a restore raises the revision, and version numbers can have gaps.
    RestoreJumps,
    /// The cluster stores its target size and its read replicas.
    TargetSize,
    /// Backups are compressed, and the state tracks which changes have a verified copy.
    BackupCopies,
    /// A command can have a [`crate::Basis`]. Only an explicit secret rotation is exempt from
    /// approval, and a string that overrides a secret must be a secret.
    Effects,
    /// A version records its approvers or its bypass reason.
    Reviews,
    /// The values of old versions can be erased.
    Erasure,
    /// Users have a last sign-in, and the personal tokens of inactive users are suspended.
    TokenSuspension,
    /// Users can be deleted.
    UserDeletion,
    /// A workload binding can require claims.
    WorkloadClaims,
    /// The webhook's position in the audit log is replicated.
    AuditNotifications,
    /// Environments can be added and removed.
    CustomEnvironments,
    /// A rollout can name the users who get its candidate first.
    RolloutUsers,
    /// A schema can apply to all child namespaces.
    ChildSchemas;

    8:
    /// The cluster stores which members are standbys, so that the leader can swap and evict them.
    Standbys,
    /// A restore has its own audit event type.
    RestoreEvents,
    /// The cluster stores which account created a token or a role binding.
    Creators,
    /// A version records whether a promotion or an undo wrote it.
    ValueOrigins,
    /// Comparing a secret has its own audit event type.
    SecretComparisons,
    /// A ban for flooding replaces an active ban for failed authentication.
    BanEscalation,
    /// Putting an unchanged role, binding, approval policy or schema has no effect.
    UnchangedPuts,
    /// One command can move a role binding to another grantee.
    BindingReplacement,
    /// The cluster stores recently revoked tokens and what roles used to be able to read.
    AccessHistory;

    9:
    /// The audit log lists every entry of a change, only the bypassed entries of a bypass, and the
    /// namespace and key of a schema.
    CompleteAudit,
    /// A rollout keeps the review of its start, and a timed promotion stores that review.
    RolloutReviews,
    /// A policy makes a name a check only in its own namespaces, and a check can be forgotten.
    ScopedChecks,
    /// A version can have an attachment, in which a proposal keeps its author's notices.
    Attachments,
    /// A rollout can be paused for a client's prediction, and then resumes without a user.
    RolloutHolds,
    /// A deleted entry outlives the change log, and a row of that log says what its eviction removes.
    DeletedHistory,
    /// Idempotency keys are evicted in batches.
    RequestBatches,
    /// A rollout can be guarded, and stores its evidence, its ignored tokens and the kind of its pause.
    GuardedRollouts;
}

impl Feature {
    /// Returns whether `format` includes the feature.
    pub(crate) const fn is_in(self, format: u8) -> bool {
        format >= self.format()
    }
}

impl Meta {
    /// Returns whether the cluster's active format includes a feature.
    pub(crate) fn supports(&self, feature: Feature) -> bool {
        feature.is_in(self.active_format)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_formats_never_change() {
        let introduced_by = |format| {
            let features = Feature::ALL.iter().filter(|feature| feature.format() == format);
            format!("{:?}", Vec::from_iter(features))
        };
        let released = [
            "[Upgrades, ClockRecovery, Purging, RequestEviction, WildcardSchemas]",
            "[Proposals, SubjectTokens]",
            "[RolloutLifecycles]",
            "[ApprovalPolicies, Users, TokenOwners, LargeTables, KeyRotation, AuditIndex, BanIndex, Notifications]",
            "[Finalization, RestoreJumps, TargetSize, BackupCopies, Effects, Reviews, Erasure, \
             TokenSuspension, UserDeletion, WorkloadClaims, AuditNotifications, CustomEnvironments, RolloutUsers, \
             ChildSchemas]",
            "[Standbys, RestoreEvents, Creators, ValueOrigins, SecretComparisons, BanEscalation, UnchangedPuts, \
             BindingReplacement, AccessHistory]",
            "[CompleteAudit, RolloutReviews, ScopedChecks, Attachments, RolloutHolds, DeletedHistory, \
             RequestBatches, GuardedRollouts]",
        ];
        assert_eq!([3, 4, 5, 6, 7, 8, 9].map(introduced_by), released);
        assert_eq!(Feature::ALL.last().unwrap().format(), crate::COMMAND_FORMAT);
    }
}
