//! The intended membership, such as the target size and the read replicas. A restore drops this record,
//! because the new cluster has its own members.

use prost::Message;

use crate::feature::Feature;
use crate::limits::TARGET_VOTERS_MAX;
use crate::record::Record;
use crate::{InvalidArgument, Outcome, Overlay, Reader, StoreError, keys};

/// The membership that operators have declared.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IntendedMembership {
    /// The intended number of voters, or 0 if there is no target.
    #[prost(uint32, tag = "1")]
    pub target_voters: u32,
    /// The learners that are not meant to vote.
    #[prost(uint64, repeated, tag = "2")]
    pub read_replicas: Vec<u64>,
    /// The latest members that the leader evicted because they were down, newest first. Unlike a node
    /// that an operator removed, they join again when they return.
    #[prost(uint64, repeated, tag = "3")]
    pub replaced: Vec<u64>,
    /// The members that are standbys whenever they don't vote. A voter is listed before it loses its
    /// vote in a swap, so that an interrupted swap can't turn it into a manual learner.
    #[prost(uint64, repeated, tag = "4")]
    pub standbys: Vec<u64>,
}

impl Record for IntendedMembership {
    const TABLE: &'static str = "membership";
    const FORMAT: u8 = Feature::TargetSize.format();

    fn format(&self) -> u8 {
        if self.standbys.is_empty() { Self::FORMAT } else { Feature::Standbys.format() }
    }
}

impl IntendedMembership {
    /// Reads the record, which is empty until the first update.
    pub fn load<R: Reader + ?Sized>(reader: &R) -> Result<Self, StoreError> {
        reader.get(&[keys::MEMBERSHIP])?.map_or_else(|| Ok(Self::default()), Self::from_bytes)
    }

    /// Returns whether the leader is allowed to swap and evict learner `id`.
    pub fn is_standby(&self, id: u64) -> bool {
        self.standbys.contains(&id) && !self.read_replicas.contains(&id)
    }
}

/// Drops a removed node from the standbys. Before format 8, this never writes anything.
pub(crate) fn forget_standby<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    id: u64,
) -> Result<(), StoreError> {
    if IntendedMembership::load(&*store)?.standbys.contains(&id) {
        UpdateMembership { unmark_standby: Some(id), ..Default::default() }.apply(store)?;
    }
    Ok(())
}

/// A change to the [`IntendedMembership`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct UpdateMembership {
    /// The new target size, or 0 to clear it.
    #[prost(uint32, optional, tag = "1")]
    pub target_voters: Option<u32>,
    /// A node to mark as a read replica.
    #[prost(uint64, optional, tag = "2")]
    pub mark: Option<u64>,
    /// A node that is no longer a read replica.
    #[prost(uint64, optional, tag = "3")]
    pub unmark: Option<u64>,
    /// A member that the leader has evicted.
    #[prost(uint64, optional, tag = "4")]
    pub replaced: Option<u64>,
    /// A node to add to the standbys.
    #[prost(uint64, optional, tag = "5")]
    pub mark_standby: Option<u64>,
    /// A node to remove from the standbys.
    #[prost(uint64, optional, tag = "6")]
    pub unmark_standby: Option<u64>,
}

impl UpdateMembership {
    /// Checks that the update changes something and is within the limits.
    pub fn validate(&self) -> Result<(), InvalidArgument> {
        let reason = match self.target_voters {
            Some(voters) if voters > TARGET_VOTERS_MAX => {
                format!("must be at most {TARGET_VOTERS_MAX}")
            }
            None if *self == Self::default() => "is required unless read_replica is set".into(),
            _ => return Ok(()),
        };
        Err(InvalidArgument::new("target_voters", reason))
    }

    pub(crate) fn format(&self) -> u8 {
        if self.mark_standby.is_some() || self.unmark_standby.is_some() {
            return Feature::Standbys.format();
        }
        Feature::TargetSize.format()
    }

    pub(crate) fn apply<R: Reader + ?Sized>(
        &self,
        store: &mut Overlay<'_, R>,
    ) -> Result<Outcome, StoreError> {
        let mut record = IntendedMembership::load(&*store)?;
        record.target_voters = self.target_voters.unwrap_or(record.target_voters);
        record.read_replicas.retain(|id| ![self.mark, self.unmark].contains(&Some(*id)));
        record.read_replicas.extend(self.mark);
        record.standbys.retain(|id| ![self.mark_standby, self.unmark_standby].contains(&Some(*id)));
        record.standbys.extend(self.mark_standby);
        let replaced = self.replaced.into_iter().chain(record.replaced);
        record.replaced = replaced.take(TARGET_VOTERS_MAX as usize).collect();
        store.put(vec![keys::MEMBERSHIP], record.to_bytes());
        Ok(Outcome::Done)
    }

    pub(crate) fn audit_detail(&self) -> String {
        let parts = [
            self.target_voters.map(|voters| format!("target size {voters}")),
            self.mark.map(|id| format!("node {id} is a read replica")),
            self.unmark.map(|id| format!("node {id} is no longer a read replica")),
            self.replaced.map(|id| format!("node {id} joins again if it returns")),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(", ")
    }
}
