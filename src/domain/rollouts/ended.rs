//! Remembers the rollouts of a key that have ended. The history can't serve this purpose, because a
//! deleted entry is purged long before the last file that contains it is imported.

use llm_config_values::json::Tree;
use llm_config_values::rollout::Rollout;
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::{LOOKBACK_VERSIONS, rollout};
use crate::entry::Entry;
use crate::feature::Feature;
use crate::keys;
use crate::limits;
use crate::names::Address;
use crate::overlay::Overlay;
use crate::query::{self, QueryResult};
use crate::record::Record;
use crate::store::Reader;

/// Identifies a rollout regardless of its step and schedule. Fingerprints are stored, so the way
/// they are computed is part of the format.
pub(super) type Fingerprint = Vec<u8>;

pub(super) fn fingerprint(rollout: &Rollout<'_>) -> Fingerprint {
    let mut hash = Sha256::new_with_prefix(rollout.from.to_be_bytes());
    hash.update(canonical(rollout.value.get()));
    hash.finalize().to_vec()
}

pub(super) fn fingerprint_of(entry: &Entry) -> Option<Fingerprint> {
    rollout(entry).as_ref().map(fingerprint)
}

/// Rewrites JSON so that field order, escapes and number notation don't matter. Files lose these
/// details when they pass through other tools.
pub(super) fn canonical(json: &str) -> String {
    fn normalize(value: &mut Tree) {
        match value {
            Tree::Plain(text) => {
                if let Ok(number) = text.parse::<f64>() {
                    *text = number.to_bits().to_string();
                }
            }
            Tree::String(_) => {}
            Tree::Array(items) => items.iter_mut().for_each(normalize),
            Tree::Object(fields) => {
                fields.sort_by(|(one, _), (other, _)| one.cmp(other));
                fields.iter_mut().for_each(|(_, value)| normalize(value));
            }
        }
    }
    let Some(mut value) = Tree::parse(json) else { return json.to_owned() };
    normalize(&mut value);
    value.compact()
}

/// The ended rollouts of one key, newest first.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Ended {
    #[prost(message, repeated, tag = "1")]
    rollouts: Vec<EndedRollout>,
}

#[derive(Clone, PartialEq, Message)]
struct EndedRollout {
    #[prost(bytes = "vec", tag = "1")]
    fingerprint: Fingerprint,
    #[prost(uint64, tag = "2")]
    id: u64,
}

impl Record for Ended {
    const TABLE: &'static str = "ended rollouts";
    const FORMAT: u8 = Feature::RolloutLifecycles.format();
}

impl Ended {
    /// Loads the record. If there is none, builds it from the history, which has the rollouts that
    /// ended before the format was active.
    pub(super) fn load<R: Reader + ?Sized>(reader: &R, address: &Address) -> QueryResult<Self> {
        if let Some(bytes) = reader.get(&keys::ended_rollouts(address))? {
            return Ok(Self::from_bytes(bytes)?);
        }
        let (mut ended, latest) = (Self::default(), query::latest_version(reader, address)?);
        let versions = query::numbering(reader, address)?.down_from(latest);
        for version in Vec::from_iter(versions.take(LOOKBACK_VERSIONS as usize)).into_iter().rev() {
            let entry = query::stored_version(reader, address, version)?;
            if let Some(fingerprint) = entry.as_ref().and_then(fingerprint_of) {
                ended.add(fingerprint, version);
            }
        }
        Ok(ended)
    }

    pub(super) fn store<R: Reader + ?Sized>(&self, store: &mut Overlay<'_, R>, address: &Address) {
        if !self.rollouts.is_empty() {
            store.put(keys::ended_rollouts(address), self.to_bytes());
        }
    }

    pub(super) fn add(&mut self, fingerprint: Fingerprint, id: u64) {
        self.rollouts.retain(|ended| ended.fingerprint != fingerprint);
        self.rollouts.insert(0, EndedRollout { fingerprint, id });
        self.rollouts.truncate(limits::ENDED_ROLLOUTS_MAX);
    }

    /// Returns the ID of the ended rollout that has this fingerprint.
    pub(super) fn id_of(&self, fingerprint: &Fingerprint) -> Option<u64> {
        self.rollouts.iter().find(|ended| ended.fingerprint == *fingerprint).map(|ended| ended.id)
    }
}
