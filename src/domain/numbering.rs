//! Counts an entry's versions across the gaps that [restores](crate::restore) leave in their numbers.

use prost::Message;

/// Converts between an entry's version numbers and *positions*, which are consecutive. The two are
/// equal until the first gap.
#[derive(Clone, Debug)]
pub struct Numbering(pub(crate) Vec<Gap>);

/// The `length` unused numbers that follow version `after`. An entry lists its gaps in ascending order.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Gap {
    #[prost(uint64, tag = "1")]
    pub(crate) after: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) length: u64,
}

impl Numbering {
    /// Returns a version's position. A number in a gap has the position of the preceding version.
    pub fn position(&self, version: u64) -> u64 {
        let skipped = self.0.iter().map(|gap| version.saturating_sub(gap.after).min(gap.length));
        version - skipped.sum::<u64>()
    }

    /// Returns the version at a position.
    pub fn version(&self, position: u64) -> u64 {
        let skip =
            |number, gap: &Gap| if number > gap.after { number + gap.length } else { number };
        self.0.iter().fold(position, skip)
    }

    /// Returns the version that was written `count` writes before `version`, or 0.
    pub fn before(&self, version: u64, count: u64) -> u64 {
        self.version(self.position(version).saturating_sub(count))
    }

    /// Returns `version` and all earlier versions, newest first.
    pub(crate) fn down_from(self, version: u64) -> impl Iterator<Item = u64> {
        (1..=self.position(version)).rev().map(move |position| self.version(position))
    }

    /// Returns the version that a client means by `number`, or 0 if there is none. Clients subtract 1
    /// to get the previous version, so a gap's last number, which no write ever had, refers to it.
    pub(crate) fn resolve(&self, number: u64) -> u64 {
        match self.0.iter().rfind(|gap| gap.after < number) {
            Some(gap) if number - gap.after < gap.length => 0,
            _ => self.before(number, 0),
        }
    }
}
