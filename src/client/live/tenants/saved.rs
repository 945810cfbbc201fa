//! Encodes all tenants as the body of a cache file. Lists of entries that tenants share in memory
//! are stored once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use prost::Message;

use super::store::{Store, Version, is_fallback};
use crate::live::cache_file::{Body, CacheFile};
use crate::live::entries::Entries;
use crate::v1::ResolvedValue;

#[derive(Message)]
struct SavedStore {
    #[prost(string, tag = "1")]
    cluster: String,
    #[prost(uint64, tag = "2")]
    revision: u64,
    /// The first list contains the current shared entries.
    #[prost(message, repeated, tag = "3")]
    lists: Vec<SavedEntries>,
    #[prost(message, repeated, tag = "4")]
    tenants: Vec<SavedTenant>,
}

#[derive(Message)]
struct SavedEntries {
    #[prost(message, repeated, tag = "1")]
    values: Vec<ResolvedValue>,
}

/// Refers to entries by their index in [`SavedStore::lists`].
#[derive(Message)]
struct SavedTenant {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    own: u64,
    #[prost(message, optional, tag = "3")]
    last_valid: Option<SavedVersion>,
}

#[derive(Message)]
struct SavedVersion {
    #[prost(uint64, tag = "1")]
    own: u64,
    #[prost(uint64, tag = "2")]
    shared: u64,
    #[prost(uint64, tag = "3")]
    revision: u64,
    #[prost(string, repeated, tag = "4")]
    aborted: Vec<String>,
}

impl Body for Store {
    fn revision(&self) -> u64 {
        self.revision
    }

    fn entries(&self) -> impl Iterator<Item = &ResolvedValue> {
        let current = self.tenants.values().map(|tenant| &tenant.own).chain([&self.shared]);
        let last_valid = self.tenants.values().flat_map(|tenant| &tenant.last_valid);
        let lists = current.chain(last_valid.flat_map(|version| [&version.own, &version.shared]));
        let mut seen = HashSet::new();
        let distinct = lists.filter(move |list| seen.insert(Arc::as_ptr(list)));
        distinct.flat_map(|list| list.iter().map(AsRef::as_ref))
    }

    fn to_bytes(&self) -> Vec<u8> {
        let (mut lists, mut indices) = (Vec::new(), HashMap::new());
        let mut index = |entries: &Entries| {
            *indices.entry(Arc::as_ptr(entries)).or_insert_with(|| {
                let values = entries.iter().map(|value| ResolvedValue::clone(value)).collect();
                lists.push(SavedEntries { values });
                lists.len() as u64 - 1
            })
        };
        index(&self.shared);
        let tenants = self.tenants.iter().map(|(name, tenant)| SavedTenant {
            name: name.clone(),
            own: index(&tenant.own),
            last_valid: tenant
                .last_valid
                .as_ref()
                .filter(|version| !is_fallback(&version.shared) && !is_fallback(&version.own))
                .map(|version| SavedVersion {
                    own: index(&version.own),
                    shared: index(&version.shared),
                    revision: version.revision,
                    aborted: version.aborted.clone(),
                }),
        });
        let (tenants, cluster) = (tenants.collect(), self.cluster.clone());
        SavedStore { cluster, revision: self.revision, lists, tenants }.encode_to_vec()
    }

    fn from_bytes(bytes: &[u8], file: &CacheFile) -> Option<Self> {
        let SavedStore { cluster, revision, lists, tenants } = SavedStore::decode(bytes).ok()?;
        let share = |list: SavedEntries| {
            let mut entries: Vec<_> = list.values.into_iter().map(Arc::new).collect();
            file.secrets.restrict(&mut entries);
            Arc::new(entries)
        };
        let lists: Vec<Entries> = lists.into_iter().map(share).collect();
        let list = |index: u64| lists.get(usize::try_from(index).ok()?).cloned();
        let mut store = Self::new(cluster);
        (store.revision, store.shared) = (revision, list(0)?);
        for saved in tenants {
            let tenant = store.tenants.entry(saved.name.clone()).or_default();
            tenant.own = list(saved.own)?;
            if let Some(SavedVersion { own, shared, revision, aborted }) = saved.last_valid {
                tenant.last_valid =
                    Some(Version { own: list(own)?, shared: list(shared)?, revision, aborted });
            }
            store.index(&saved.name, &file.secrets);
        }
        Some(store)
    }
}
