//! The lifecycle of a rollout.
//!
//! A rollout is stored as the entry `rollout/KEY`, because that is what the SDKs read. Released
//! SDKs reject unknown fields in its value, so its ID and state are stored next to the value, in a
//! [`Lifecycle`]. The state machine maintains the lifecycle on every write to the entry (`write`),
//! so the rules also apply to imports, rollbacks and programs that write the entry directly.
//!
//! Versions written before command format 5 have no lifecycle. [`lifecycle`] derives one from their
//! history.

mod details;
mod ended;
pub(crate) mod write;

use std::fmt;

use llm_config_values::rollout::{Rollout, target_key};
use prost::Message;

use crate::approvals::Review;
use crate::command::{Txn, TxnOp};
use crate::entry::Entry;
use crate::feature::Feature;
use crate::limits;
use crate::names::{Address, Environment, InvalidArgument, Key, check_line};
use crate::query::{self, QueryResult};
use crate::sealed::Value;
use crate::store::{Reader, StoreError};

/// Earlier pauses have stored these phrases, so they can't change.
const RESTORED: &str = "the cluster was restored from a backup";
const AT_VERSION: &str = "the entry is at version";

pub use details::{Evidence, PauseKind, RolloutDetails, check_ignored_tokens};

/// The number of earlier versions that are searched for a rollout that has no lifecycle.
const LOOKBACK_VERSIONS: u64 = 100;

/// The identity and state of the rollout that an entry version belongs to.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Lifecycle {
    /// The version of `rollout/KEY` that started the rollout.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The revision at which the rollout started.
    #[prost(uint64, tag = "2")]
    pub started_revision: u64,
    /// The revision at which the rollout started or was last resumed. A later restore, or a later
    /// change to the stable value, pauses the rollout.
    #[prost(uint64, tag = "3")]
    pub resumed_revision: u64,
    /// The reason that the rollout was paused, or empty. See also [`pause_reason`].
    #[prost(string, tag = "4")]
    pub paused: String,
    /// The version of the stable entry that the promotion wrote, or 0.
    #[prost(uint64, tag = "5")]
    pub promoted_version: u64,
    /// The users who get the candidate at any percentage. Fixed when the rollout starts.
    #[prost(string, repeated, tag = "6")]
    pub users: Vec<String>,
    /// The approval or bypass that started the rollout. The history may not reach back that far.
    #[prost(message, optional, boxed, tag = "7")]
    pub review: Option<Box<Review>>,
    /// If the pause is a [hold](Transition::Hold), the ID of the client that it waits for.
    #[prost(string, optional, tag = "8")]
    pub held_by: Option<String>,
    /// Whether timed steps need evidence, and bad evidence aborts the rollout. Fixed when it starts.
    #[prost(bool, tag = "9")]
    pub is_guarded: bool,
    /// The cause of the pause in `paused`.
    #[prost(enumeration = "PauseKind", tag = "10")]
    pub pause_kind: i32,
    /// The names or IDs of the tokens whose clients can't pause the rollout.
    #[prost(string, repeated, tag = "11")]
    pub ignored_tokens: Vec<String>,
    /// The evidence at the last step of a guarded rollout.
    #[prost(message, optional, tag = "12")]
    pub evidence: Option<Evidence>,
}

impl Lifecycle {
    /// Returns whether a user has overruled the clients of the identity with this name and token.
    pub fn ignores(&self, name: &str, token_id: Option<&str>) -> bool {
        self.ignored_tokens.iter().any(|token| token == name || Some(&**token) == token_id)
    }

    /// Returns whether the lifecycle has a field that needs [`Feature::GuardedRollouts`].
    pub(crate) fn has_details(&self) -> bool {
        self.is_guarded
            || self.pause_kind() != PauseKind::Unspecified
            || !self.ignored_tokens.is_empty()
            || self.evidence.is_some()
    }
}

/// Checks the users that a rollout names.
pub fn check_users(users: &[String]) -> Result<(), InvalidArgument> {
    if users.len() > limits::ROLLOUT_USERS_MAX {
        let (count, max) = (users.len(), limits::ROLLOUT_USERS_MAX);
        return Err(InvalidArgument::new(
            "users",
            format!("must have at most {max} items, got {count}"),
        ));
    }
    users.iter().try_for_each(|user| check_line("users", user, limits::ROLLOUT_USER_BYTES_MAX))
}

/// A lifecycle change that a transaction performs with its only operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transition {
    /// Starts a rollout, even if it repeats one that has ended.
    Start,
    /// Pauses a rollout for this reason.
    Pause(String),
    /// Resumes a rollout on top of the current stable value.
    Resume,
    /// Pauses a rollout until a client withdraws its prediction that the candidate will fail.
    Hold {
        /// The reason for the pause.
        reason: String,
        /// The client's ID.
        client: String,
    },
    /// Ends a hold. Unlike [`Self::Resume`], this accepts no restore and no change to the stable
    /// value, so those still pause the rollout.
    Release,
    /// Aborts a rollout. Requires the `abort` permission instead of `delete`.
    Abort,
}

impl Transition {
    /// Returns whether the transition leaves the value unchanged. It must then also succeed if that
    /// value is no longer valid.
    pub fn keeps_value(&self) -> bool {
        matches!(self, Self::Pause(_) | Self::Hold { .. } | Self::Release)
    }

    pub(crate) fn feature(&self) -> Feature {
        match self {
            Self::Hold { .. } | Self::Release => Feature::RolloutHolds,
            Self::Start | Self::Pause(_) | Self::Resume | Self::Abort => Feature::RolloutLifecycles,
        }
    }

    pub(crate) fn validate(&self, txn: &Txn) -> Result<(), InvalidArgument> {
        if let Self::Pause(reason) | Self::Hold { reason, .. } = self {
            check_line("reason", reason, limits::PAUSE_REASON_BYTES_MAX)?;
        }
        if matches!(self, Self::Hold { client, .. } if client.len() > limits::PAUSE_REASON_BYTES_MAX)
        {
            return Err(InvalidArgument::new("client", "is too long"));
        }
        let is_valid = match txn.success.as_slice() {
            [TxnOp::Delete(delete)] => *self == Self::Abort && subject(&delete.address).is_some(),
            [TxnOp::Set(set)] => *self != Self::Abort && plan(&set.address, &set.value).is_some(),
            _ => false,
        };
        if is_valid && txn.compare.is_empty() && txn.failure.is_empty() && txn.step.is_none() {
            return Ok(());
        }
        Err(InvalidArgument::new("success", "must be a single operation on a rollout"))
    }
}

/// Returns the address of the stable entry for the rollout at `address`.
pub fn subject(address: &Address) -> Option<Address> {
    let name = target_key(address.key.as_str())?;
    if target_key(name).is_some() {
        return None;
    }
    let key = Key::parse(name).ok()?;
    Some(Address { key, ..address.clone() })
}

/// Returns whether two values are the same rollout, regardless of their step and schedule.
pub fn is_same(one: &Rollout<'_>, other: &Rollout<'_>) -> bool {
    ended::fingerprint(one) == ended::fingerprint(other)
}

/// Parses an entry as a rollout.
pub fn rollout(entry: &Entry) -> Option<Rollout<'_>> {
    plan(&entry.address, entry.value.as_ref()?)
}

fn plan<'v>(address: &Address, value: &'v Value) -> Option<Rollout<'v>> {
    subject(address)?;
    Rollout::of(address.key.as_str(), value.json()?.as_bytes()).map(|(_, rollout)| rollout)
}

/// Returns the lifecycle of a version that contains a rollout.
pub fn lifecycle<R: Reader + ?Sized>(reader: &R, entry: &Entry) -> Result<Lifecycle, StoreError> {
    if let Some(lifecycle) = &entry.rollout {
        return Ok(Lifecycle::clone(lifecycle));
    }
    let (fingerprint, mut revision) = (ended::fingerprint_of(entry), entry.revision);
    let versions = query::numbering(reader, &entry.address)?.down_from(entry.version);
    for version in versions.skip(1).take(LOOKBACK_VERSIONS as usize) {
        match query::stored_version(reader, &entry.address, version)? {
            Some(step) if ended::fingerprint_of(&step) == fingerprint => revision = step.revision,
            _ => break,
        }
    }
    // The SDKs label this version with its own number, so keep that label from now on.
    let id = entry.version;
    Ok(Lifecycle {
        id,
        started_revision: revision,
        resumed_revision: revision,
        ..Default::default()
    })
}

/// Returns the approval or bypass that started the rollout at `address`.
pub(crate) fn start_review<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    lifecycle: &Lifecycle,
) -> Result<Option<Box<Review>>, StoreError> {
    if lifecycle.review.is_some() {
        return Ok(lifecycle.review.clone());
    }
    // Before format 9, only the rollout's first version stored the review.
    Ok(query::stored_version(reader, address, lifecycle.id)?.and_then(|start| start.review))
}

/// The latest state of a rollout.
#[derive(Clone, Debug)]
pub struct Found {
    /// The rollout's last version that has a value.
    pub step: Entry,
    /// The version that ended the rollout: a tombstone, or a write that replaced it.
    pub end: Option<Entry>,
}

/// Finds the rollout with this ID at `address`, or the most recent one.
pub fn find<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    id: Option<u64>,
) -> QueryResult<Option<Found>> {
    let (mut end, latest) = (None, query::latest_version(reader, address)?);
    for version in query::numbering(reader, address)?.down_from(latest) {
        let Some(entry) = query::stored_version(reader, address, version)? else { break };
        let entry_id = entry.rollout_id().unwrap_or(version);
        if rollout(&entry).is_some() && id.is_none_or(|id| id == entry_id) {
            return Ok(Some(Found { step: entry, end }));
        }
        if id.map_or(end.is_some(), |id| version <= id) {
            break;
        }
        end = Some(entry);
    }
    Ok(None)
}

/// Returns the reason that a rollout is paused, if it is. A restore or a change to the stable value
/// pauses a rollout without writing to it.
pub fn pause_reason<R: Reader + ?Sized>(
    reader: &R,
    entry: &Entry,
    lifecycle: &Lifecycle,
) -> QueryResult<Option<String>> {
    let change = stable_change(reader, entry, lifecycle)?;
    let mut stored = Vec::from_iter(lifecycle.paused.split("; ").filter(|part| !part.is_empty()));
    // Report every cause, so that no one resumes a rollout without knowing about a later fix.
    let mut causes = Vec::new();
    if is_restored(reader, lifecycle)? && !lifecycle.paused.contains(RESTORED) {
        causes.push(RESTORED.to_owned());
    }
    if let Some(change) = change
        && !lifecycle.paused.contains(&change.to_string())
    {
        // The stored reason is only text, and can mention a version that has been replaced since.
        if matches!(change, StableChange::Version { .. }) {
            stored.retain(|part| !part.starts_with(AT_VERSION));
        }
        causes.push(change.to_string());
    }
    let all = stored.into_iter().map(str::to_owned).chain(causes);
    Ok(all.reduce(|all, cause| format!("{all}; {cause}")))
}

/// Returns the cause of the pause that [`pause_reason`] lists first.
pub fn pause_kind<R: Reader + ?Sized>(reader: &R, lifecycle: &Lifecycle) -> QueryResult<PauseKind> {
    if !lifecycle.paused.is_empty() {
        return Ok(lifecycle.pause_kind());
    }
    Ok(if is_restored(reader, lifecycle)? { PauseKind::Restore } else { PauseKind::StableChanged })
}

fn is_restored<R: Reader + ?Sized>(reader: &R, lifecycle: &Lifecycle) -> QueryResult<bool> {
    Ok(lifecycle.resumed_revision <= query::meta(reader)?.restored_revision)
}

/// A change to the stable value that pauses a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StableChange {
    /// The entry is no longer at the version that the rollout started from.
    Version {
        /// The entry's version now.
        current: u64,
        /// The rollout's `from`.
        expected: u64,
    },
    /// The value was written in this environment, which the rollout's can inherit from.
    Written(Environment),
    /// The key has no value.
    Deleted,
}

impl fmt::Display for StableChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version { current, expected } => {
                write!(f, "{AT_VERSION} {current}, not {expected}")
            }
            Self::Written(environment) => write!(f, "the stable value changed in {environment}"),
            Self::Deleted => f.write_str("the entry was deleted"),
        }
    }
}

/// Finds out how the stable value has changed since the rollout started or was last resumed.
pub fn stable_change<R: Reader + ?Sized>(
    reader: &R,
    entry: &Entry,
    lifecycle: &Lifecycle,
) -> QueryResult<Option<StableChange>> {
    let Some((rollout, stable)) = rollout(entry).zip(subject(&entry.address)) else {
        return Ok(None);
    };
    let current = query::current_version(reader, &stable)?;
    let expected = rollout.from;
    let mut change = (current != expected).then_some(StableChange::Version { current, expected });
    for environment in stable.environment.lookup_order() {
        let address = Address { environment, ..stable.clone() };
        let Some(head) = query::head(reader, &address)? else { continue };
        let latest = query::referenced_version(reader, &address, head.latest_version)?;
        if latest.revision > lifecycle.resumed_revision {
            change.get_or_insert(StableChange::Written(environment));
        }
        if head.live {
            return Ok(change);
        }
    }
    Ok(Some(StableChange::Deleted))
}
