//! The stored records that track deleted entries.

use prost::Message;

use crate::entry::Entry;
use crate::feature::Feature;
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::Address;
use crate::overlay::Overlay;
use crate::record::Record;
use crate::store::{Reader, StoreError};

/// The revision and time of a write.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Moment {
    #[prost(uint64, tag = "1")]
    pub(crate) revision: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) time_ms: u64,
}

impl Moment {
    pub(crate) fn of(entry: &Entry) -> Self {
        Self { revision: entry.revision, time_ms: entry.updated_at_ms }
    }
}

/// What one namespace and environment keeps of its deleted entries, and what it has lost.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Deletions {
    /// The highest purged version. New entries start above it.
    #[prost(uint64, tag = "1")]
    pub(crate) purged_version: u64,
    /// The latest deletion that was purged. Not set by the purges before format 9.
    #[prost(message, optional, tag = "2")]
    pub(crate) last_purged: Option<Moment>,
    /// The number of entries in the queue.
    #[prost(uint64, tag = "3")]
    pub(crate) entries: u64,
    /// The total size of their records.
    #[prost(uint64, tag = "4")]
    pub(super) bytes: u64,
    /// The queue's positions are in `first..next`. An entry that is written again leaves a gap.
    #[prost(uint64, tag = "5")]
    pub(super) first: u64,
    #[prost(uint64, tag = "6")]
    pub(super) next: u64,
    /// The deletions before this revision are purged, or are waiting to be.
    #[prost(uint64, tag = "7")]
    pub(super) purge_before: u64,
}

impl Record for Deletions {
    const TABLE: &'static str = "deletions";

    fn format(&self) -> u8 {
        let has_only_version = *self == Self::with_purged_version(self.purged_version);
        if has_only_version { Feature::Purging.format() } else { Feature::DeletedHistory.format() }
    }
}

impl Deletions {
    /// Returns the record that formats 3 to 8 store.
    pub(crate) fn with_purged_version(purged_version: u64) -> Self {
        Self { purged_version, ..Self::default() }
    }

    /// Loads the record for the namespace and environment of `scope`.
    pub(crate) fn load<R: Reader + ?Sized>(
        reader: &R,
        scope: &Address,
    ) -> Result<Self, StoreError> {
        let bytes = reader.get(&keys::deletions(scope))?;
        Ok(bytes.map(Self::from_bytes).transpose()?.unwrap_or_default())
    }

    pub(crate) fn store<R: Reader + ?Sized>(&self, store: &mut Overlay<'_, R>, scope: &Address) {
        store.put(keys::deletions(scope), self.to_bytes());
    }

    /// Returns the revision before which a request, for this scope or for all, purges deletions.
    pub(super) fn unwanted_before(&self, meta: &Meta) -> u64 {
        self.purge_before.max(meta.history.purge_before)
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.entries > limits::DELETED_ENTRIES_MAX || self.bytes > limits::DELETED_BYTES_MAX
    }
}

/// A deleted entry in its scope's queue.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Queued {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(message, required, tag = "2")]
    pub(super) deleted_at: Moment,
    /// The total size of the entry's records.
    #[prost(uint64, tag = "3")]
    pub(super) bytes: u64,
}

impl Record for Queued {
    const TABLE: &'static str = "deletion queue";
    const FORMAT: u8 = Feature::DeletedHistory.format();
}
