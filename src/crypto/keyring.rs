//! Generates data keys and wraps them with a master key for storage in the replicated key ring.

use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;

use super::digest::name_of;
use super::envelope::{self, Context, DecryptError, FORMAT, Fault, KeyBytes, OVERHEAD_BYTES};
use super::master::{MasterKey, MasterKeyId, MasterKeys};

const LABEL: &str = "llm-config data key v1";
/// The maximum number of unwrapped keys to cache. A cache miss costs only microseconds.
const CACHED_MAX: NonZeroUsize = NonZeroUsize::MIN.saturating_add(1023);

#[derive(Debug)]
pub struct DataKey {
    version: u32,
    bytes: KeyBytes,
}

impl DataKey {
    /// Generates a random key. Version numbers must never be reused for the same owner.
    pub fn random(version: u32) -> Result<Self, Fault> {
        Ok(Self { version, bytes: KeyBytes::random()? })
    }

    pub fn version(&self) -> u32 {
        self.version
    }

    pub(super) fn bytes(&self) -> &KeyBytes {
        &self.bytes
    }

    #[cfg(test)]
    pub(super) fn fixed(version: u32, bytes: [u8; envelope::KEY_BYTES]) -> Self {
        Self { version, bytes: KeyBytes::copy_of(&bytes).unwrap() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrappedKey {
    pub master_id: MasterKeyId,
    pub bytes: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The node has no master keys.
    #[error(
        "this node has no master key, so it cannot write or reveal secrets; start it with \
         --master-key-file, using the same keys as the other nodes"
    )]
    NoMasterKey,
    /// This node does not have the required master key.
    #[error(
        "data key {version} for {} requires master key {needed}, but this node's --master-key-file \
         only contains {}; add the missing key to the file. If the key is lost, its secrets are \
         unrecoverable and can be discarded with `llm-config keys rotate data --force`",
        name_of(.owner), join_ids(.present)
    )]
    OtherMasterKey { owner: String, version: u32, needed: MasterKeyId, present: Vec<MasterKeyId> },
    /// The master key is correct, but the wrapped key failed authentication.
    #[error(
        "failed to decrypt data key {version} for {} with master key {master_id}: the key was \
         altered or belongs to a different owner or version; restore from a backup",
        name_of(.owner)
    )]
    NotAuthentic { owner: String, version: u32, master_id: MasterKeyId },
    #[error(
        "data key {version} for {} has format {found}, but this release only supports format \
         {FORMAT}; upgrade to the release that wrote it or a later one",
        name_of(.owner)
    )]
    Newer { owner: String, version: u32, found: u8 },
    #[error(transparent)]
    Fault(#[from] Fault),
}

fn join_ids(ids: &[MasterKeyId]) -> String {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    ids.join(", ")
}

fn context(owner: &str, version: u32, master_id: MasterKeyId) -> Context {
    Context::new(LABEL).text(owner).fixed(version.to_be_bytes()).fixed(master_id.to_bytes())
}

pub fn wrap(master: &MasterKey, owner: &str, key: &DataKey) -> Result<WrappedKey, Fault> {
    let context = context(owner, key.version, master.id());
    let bytes = envelope::encrypt(master.bytes(), &context, key.bytes.expose())?;
    Ok(WrappedKey { master_id: master.id(), bytes })
}

pub fn unwrap(
    masters: Option<&MasterKeys>,
    owner: &str,
    version: u32,
    wrapped: &WrappedKey,
) -> Result<DataKey, KeyError> {
    unwrap_with(&*find(masters, owner, version, wrapped)?, owner, version, wrapped)
}

fn find(
    masters: Option<&MasterKeys>,
    owner: &str,
    version: u32,
    wrapped: &WrappedKey,
) -> Result<Arc<MasterKey>, KeyError> {
    let masters = masters.ok_or(KeyError::NoMasterKey)?;
    masters.by_id(wrapped.master_id).ok_or_else(|| KeyError::OtherMasterKey {
        owner: owner.to_owned(),
        version,
        needed: wrapped.master_id,
        present: masters.ids(),
    })
}

fn unwrap_with(
    master: &MasterKey,
    owner: &str,
    version: u32,
    wrapped: &WrappedKey,
) -> Result<DataKey, KeyError> {
    let error = |error| match error {
        DecryptError::Newer(found) => KeyError::Newer { owner: owner.to_owned(), version, found },
        DecryptError::Fault(fault) => KeyError::Fault(fault),
        DecryptError::TooShort(_) | DecryptError::NotAuthentic => {
            KeyError::NotAuthentic { owner: owner.to_owned(), version, master_id: master.id() }
        }
    };
    // Anything longer cannot be a wrapped key.
    if wrapped.bytes.len() > envelope::KEY_BYTES + OVERHEAD_BYTES {
        return Err(error(DecryptError::NotAuthentic));
    }
    let context = context(owner, version, master.id());
    let bytes = envelope::open(master.bytes(), &context, &wrapped.bytes).map_err(error)?;
    let bytes = KeyBytes::copy_of(&bytes).ok_or_else(|| error(DecryptError::NotAuthentic))?;
    Ok(DataKey { version, bytes })
}

struct Cached {
    record: WrappedKey,
    key: Arc<DataKey>,
}

pub struct DataKeys {
    masters: Option<Arc<MasterKeys>>,
    /// Unwrapped keys, indexed by owner and version. An entry is only used if its record still
    /// matches.
    cached: Mutex<LruCache<(Box<str>, u32), Cached>>,
}

impl DataKeys {
    /// Creates the key cache. If `masters` is `None`, secrets are unavailable but everything else
    /// works.
    pub fn new(masters: Option<Arc<MasterKeys>>) -> Self {
        Self { masters, cached: Mutex::new(LruCache::new(CACHED_MAX)) }
    }

    pub fn masters(&self) -> Option<&Arc<MasterKeys>> {
        self.masters.as_ref()
    }

    /// Returns the master key IDs, starting with the current key.
    pub fn names_of_masters(&self) -> Vec<String> {
        let ids = self.masters.as_ref().map_or_else(Vec::new, |masters| masters.ids());
        ids.iter().map(ToString::to_string).collect()
    }

    /// Unwraps the data key in `record`, using the cached key if the record has not changed.
    pub fn get(
        &self,
        owner: &str,
        version: u32,
        record: &WrappedKey,
    ) -> Result<Arc<DataKey>, KeyError> {
        let master = find(self.masters.as_deref(), owner, version, record)?;
        let name = (Box::from(owner), version);
        if let Some(entry) = self.cached.lock().get(&name)
            && entry.record == *record
        {
            return Ok(Arc::clone(&entry.key));
        }
        let key = Arc::new(unwrap_with(&master, owner, version, record)?);
        let entry = Cached { record: record.clone(), key: Arc::clone(&key) };
        self.cached.lock().put(name, entry);
        Ok(key)
    }

    /// Generates a data key and its wrapped record. Only for tests, because this node's current
    /// master key may exist on no other node.
    #[cfg(test)]
    fn make(&self, owner: &str, version: u32) -> Result<(DataKey, WrappedKey), KeyError> {
        let masters = self.masters.as_ref().ok_or(KeyError::NoMasterKey)?;
        let key = DataKey::random(version)?;
        let record = wrap(&masters.current(), owner, &key)?;
        Ok((key, record))
    }

    /// Rewraps a data key with the current master key. Returns `None` if it already uses that key.
    pub fn rewrap(
        &self,
        owner: &str,
        version: u32,
        record: &WrappedKey,
    ) -> Result<Option<WrappedKey>, KeyError> {
        let masters = self.masters.as_ref().ok_or(KeyError::NoMasterKey)?;
        let current = masters.current();
        if record.master_id == current.id() {
            return Ok(None);
        }
        let key = self.get(owner, version, record)?;
        Ok(Some(wrap(&current, owner, &key)?))
    }

    /// Removes one key from the cache, so that a deleted key doesn't stay in memory.
    pub fn evict(&self, owner: &str, version: u32) {
        self.cached.lock().pop(&(Box::from(owner), version));
    }

    /// Clears the cache. Called when the entire state is replaced.
    pub fn forget(&self) {
        self.cached.lock().clear();
    }
}

impl std::fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataKeys")
            .field("masters", &self.masters)
            .field("cached", &self.cached.lock().len())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::testing::{KeyFile, master};

    const OWNER: &str = "team/app";
    /// Data key version 3 for [`OWNER`] (all bytes 0x42), wrapped with a master key of all 0x11 and
    /// the nonce 00 01 … 0b.
    const KNOWN_KEY: &str = "01000102030405060708090a0b51a1f45139e177b656fa91dd86edb5648be3422a5737106deba2fd3dbf02216c39eba9513ebf4c02960939a720408197";

    fn not_authentic(error: &KeyError) -> bool {
        matches!(error, KeyError::NotAuthentic { .. })
    }

    /// The test vector comes from an independent AES-GCM implementation. A failure means that
    /// stored secrets can no longer be decrypted.
    #[test]
    fn format_matches_older_releases() {
        let (master, key) = (master(0x11), DataKey::fixed(3, [0x42; 32]));
        let nonce = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11];
        let context = context(OWNER, 3, master.id());
        let bytes =
            envelope::encrypt_with_nonce(master.bytes(), nonce, &context, key.bytes.expose())
                .unwrap();
        assert_eq!(hex::encode(&bytes), KNOWN_KEY);
        let record = WrappedKey { master_id: master.id(), bytes };
        let key = unwrap_with(&master, OWNER, 3, &record).unwrap();
        assert_eq!((key.version(), key.bytes.expose()), (3, &[0x42; 32]));
    }

    #[test]
    fn wrapped_key_round_trips() {
        let key_file = KeyFile::new(&[1, 2]);
        let masters = key_file.load();
        let key = DataKey::random(5).unwrap();
        let record = wrap(&masters.current(), OWNER, &key).unwrap();
        assert_eq!(record.master_id, master(1).id());
        let unwrapped = unwrap(Some(&masters), OWNER, 5, &record).unwrap();
        assert_eq!(unwrapped.bytes.expose(), key.bytes.expose());
        // Older master keys work too.
        let record = wrap(&master(2), OWNER, &key).unwrap();
        let unwrapped = unwrap(Some(&masters), OWNER, 5, &record).unwrap();
        assert_eq!(unwrapped.bytes.expose(), key.bytes.expose());
        assert!(!format!("{key:?} {record:?}").contains(&hex::encode(key.bytes.expose())));
    }

    #[test]
    fn rejects_wrong_owner_or_version() {
        let master = master(1);
        let record = wrap(&master, OWNER, &DataKey::fixed(3, [7; 32])).unwrap();
        for (owner, version) in [("team/app2", 3), (OWNER, 4)] {
            assert!(not_authentic(&unwrap_with(&master, owner, version, &record).unwrap_err()));
        }
        let newer = WrappedKey { bytes: vec![FORMAT + 1; 60], ..record };
        let error = unwrap_with(&master, OWNER, 3, &newer).unwrap_err();
        assert!(matches!(error, KeyError::Newer { found: 2, .. }), "{error}");
        let context = context(OWNER, 3, master.id());
        for content in [&b"short"[..], &[0; 4096]] {
            let bytes = envelope::encrypt(master.bytes(), &context, content).unwrap();
            let no_key = WrappedKey { master_id: master.id(), bytes };
            assert!(not_authentic(&unwrap_with(&master, OWNER, 3, &no_key).unwrap_err()));
        }
    }

    #[test]
    fn errors_distinguish_missing_wrong_and_altered_keys() {
        let key_file = KeyFile::new(&[1, 2]);
        let masters = key_file.load();
        let record = wrap(&master(3), OWNER, &DataKey::fixed(4, [7; 32])).unwrap();

        let error = unwrap(None, OWNER, 4, &record).unwrap_err();
        assert_eq!(error, KeyError::NoMasterKey);
        assert!(error.to_string().contains("--master-key-file"), "{error}");

        let text = unwrap(Some(&masters), OWNER, 4, &record).unwrap_err().to_string();
        let ids = [3, 1, 2].map(|byte| master(byte).id().to_string());
        for part in ["data key 4 for team/app", "--master-key-file", &ids[0], &ids[1], &ids[2]] {
            assert!(text.contains(part), "{text}");
        }

        // The record references an available master key but was wrapped with a different one.
        let forgery = WrappedKey { master_id: master(1).id(), ..record };
        let error = unwrap(Some(&masters), OWNER, 4, &forgery).unwrap_err();
        assert!(not_authentic(&error), "{error}");
        assert!(error.to_string().contains("altered"), "{error}");
    }

    #[test]
    fn cache_requires_matching_record() {
        let key_file = KeyFile::new(&[1]);
        let keys = DataKeys::new(Some(Arc::new(key_file.load())));
        let (key, record) = keys.make(OWNER, 1).unwrap();
        let first = keys.get(OWNER, 1, &record).unwrap();
        assert_eq!(first.bytes.expose(), key.bytes.expose());
        assert!(Arc::ptr_eq(&first, &keys.get(OWNER, 1, &record).unwrap()));
        // Simulate a restore or another node replacing the record.
        let (other, other_record) = keys.make(OWNER, 1).unwrap();
        let second = keys.get(OWNER, 1, &other_record).unwrap();
        assert_eq!(second.bytes.expose(), other.bytes.expose());
        // The cached key must not be returned for a different owner or version.
        assert!(not_authentic(&keys.get("team/other", 1, &record).unwrap_err()));
        assert!(not_authentic(&keys.get(OWNER, 2, &record).unwrap_err()));
        keys.forget();
        assert!(!Arc::ptr_eq(&second, &keys.get(OWNER, 1, &other_record).unwrap()));
    }

    #[test]
    fn cache_is_bounded() {
        let key_file = KeyFile::new(&[1]);
        let keys = DataKeys::new(Some(Arc::new(key_file.load())));
        for number in 0..CACHED_MAX.get() + 50 {
            let owner = format!("owner-{number}");
            let (_, record) = keys.make(&owner, 1).unwrap();
            keys.get(&owner, 1, &record).unwrap();
        }
        assert_eq!(keys.cached.lock().len(), CACHED_MAX.get());
    }

    #[test]
    fn rotates_and_removes_master_key() {
        let key_file = KeyFile::new(&[1]);
        let masters = Arc::new(key_file.load());
        let keys = DataKeys::new(Some(Arc::clone(&masters)));
        let (key, old_record) = keys.make(OWNER, 1).unwrap();
        assert_eq!(keys.rewrap(OWNER, 1, &old_record).unwrap(), None);

        key_file.write(&[2, 1]);
        assert!(masters.reload().unwrap());
        let record = keys.rewrap(OWNER, 1, &old_record).unwrap().unwrap();
        assert_eq!(record.master_id, master(2).id());
        assert_eq!(keys.rewrap(OWNER, 1, &record).unwrap(), None);
        assert_eq!(keys.get(OWNER, 1, &record).unwrap().bytes.expose(), key.bytes.expose());

        keys.get(OWNER, 1, &old_record).unwrap();
        key_file.write(&[2]);
        assert!(masters.reload().unwrap());
        let error = keys.get(OWNER, 1, &old_record).unwrap_err();
        assert!(
            matches!(error, KeyError::OtherMasterKey { .. }),
            "a cached data key still requires its master key: {error}"
        );
        assert!(keys.get(OWNER, 1, &record).is_ok());
    }

    #[test]
    fn data_keys_require_master_key() {
        let keys = DataKeys::new(None);
        assert!(keys.masters().is_none());
        assert_eq!(keys.make(OWNER, 1).unwrap_err(), KeyError::NoMasterKey);
        let record = wrap(&master(1), OWNER, &DataKey::fixed(1, [7; 32])).unwrap();
        assert_eq!(keys.get(OWNER, 1, &record).unwrap_err(), KeyError::NoMasterKey);
        assert_eq!(keys.rewrap(OWNER, 1, &record).unwrap_err(), KeyError::NoMasterKey);
    }
}
