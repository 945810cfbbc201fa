//! Data types for entries and changes.

use std::sync::Arc;

use crate::approvals::{self, Review};
use crate::details::Details;
use crate::names::Address;
use crate::rollouts::Lifecycle;
use crate::sealed::Value;

/// A single version of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's address.
    pub address: Address,
    /// The version number. Starts at 1 for each address and keeps increasing after a deletion.
    pub version: u64,
    /// The revision at which this version was written.
    pub revision: u64,
    /// The value, or `None` if this version is a tombstone.
    pub value: Option<Value>,
    /// The time at which the entry was created, or recreated after a deletion.
    pub created_at_ms: u64,
    /// The actor that created or recreated the entry.
    pub created_by: String,
    /// The time at which this version was written.
    pub updated_at_ms: u64,
    /// The actor that wrote this version.
    pub updated_by: String,
    /// The description and tags.
    pub details: Details,
    /// The reason for this change.
    pub comment: String,
    /// The rollout that this version belongs to, or whose promotion wrote it.
    pub rollout: Option<Box<Lifecycle>>,
    /// The proposal or the bypass that wrote this version.
    pub review: Option<Box<Review>>,
    /// Whether the value was [erased](crate::erasure), and is now a placeholder.
    pub is_erased: bool,
    /// The kind of operation that wrote this version.
    pub origin: ValueOrigin,
    /// Data for the service, which no API returns. Everyone who can read the entry sees its value.
    pub attachment: Option<Arc<str>>,
}

/// The kind of operation that wrote a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ValueOrigin {
    /// An ordinary write, or any write before [`crate::Feature::ValueOrigins`] was active.
    Edit = 0,
    /// A promotion from another environment.
    Promotion = 1,
    /// A rollback or a revert.
    Undo = 2,
}

impl Entry {
    /// Returns the size of what applications load besides the key, or `None` for a tombstone.
    pub fn served_bytes(&self) -> Option<usize> {
        let user_bytes: usize = self.rollout_users().iter().map(String::len).sum();
        Some(self.value.as_ref()?.size() + user_bytes)
    }

    /// Returns the ID of the rollout that this version belongs to, or whose promotion wrote it.
    pub fn rollout_id(&self) -> Option<u64> {
        self.rollout.as_ref().map(|lifecycle| lifecycle.id).filter(|id| *id > 0)
    }

    /// Returns the users who get this rollout's candidate at any percentage.
    pub fn rollout_users(&self) -> &[String] {
        self.rollout.as_ref().map_or(&[], |lifecycle| &lifecycle.users)
    }

    /// Returns whether this version is a step of a guarded rollout.
    pub fn rollout_guarded(&self) -> bool {
        let is_running =
            |lifecycle: &Lifecycle| lifecycle.is_guarded && lifecycle.promoted_version == 0;
        !self.deleted() && self.rollout.as_deref().is_some_and(is_running)
    }

    /// Returns the reason that the writer bypassed an approval policy, if the writer did.
    pub fn bypass(&self) -> Option<&str> {
        self.review.as_ref().map(|review| &*review.bypass).filter(|reason| !reason.is_empty())
    }

    /// Returns who requested this version. If a proposal wrote it, `updated_by` is the last approver.
    pub fn author(&self) -> &str {
        approvals::author(&self.updated_by, self.review.as_ref().map(|review| &*review.author))
    }

    /// Returns whether this version is a tombstone.
    pub fn deleted(&self) -> bool {
        self.value.is_none()
    }

    /// Returns whether this version is a secret.
    pub fn is_secret(&self) -> bool {
        self.value.as_ref().is_some_and(Value::is_secret)
    }

    /// Returns the approximate size in bytes, used to limit page and cache sizes.
    pub fn size(&self) -> usize {
        let users = self.rollout_users().iter().map(String::len).sum::<usize>();
        let value = self.value.as_ref().map_or(0, Value::size) + users;
        let names = self.address.namespace.as_str().len() + self.address.key.as_str().len();
        let authors = self.created_by.len() + self.updated_by.len();
        let strings = self.details.strings().map(str::len).sum::<usize>() + self.comment.len();
        let review = self.review.as_ref().map_or(0, prost::Message::encoded_len);
        let attachment = self.attachment.as_deref().map_or(0, str::len);
        size_of::<Self>() + value + names + authors + strings + review + attachment
    }
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The entry was written.
    Set,
    /// The entry was deleted.
    Delete,
}

/// A change to a single entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The kind of change.
    pub kind: ChangeKind,
    /// The new version, shared between results, caches and watches.
    pub entry: Arc<Entry>,
}

impl Change {
    /// Returns the change that produced `entry`.
    pub fn of(entry: impl Into<Arc<Entry>>) -> Self {
        let entry = entry.into();
        let kind = if entry.deleted() { ChangeKind::Delete } else { ChangeKind::Set };
        Self { kind, entry }
    }
}
