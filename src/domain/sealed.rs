//! Encrypted secrets and wrapped data keys.
//!
//! The state machine treats ciphertext as opaque bytes and only tracks key and entry versions.
//! Encryption and decryption happen in the server, so this crate never handles plaintext keys.

use std::fmt;

use bytes::Bytes;
use prost::Message;

use crate::limits;
use crate::names::InvalidArgument;
use crate::value::JsonValue;

/// An encrypted secret, bound to a specific version of an entry.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct Sealed {
    /// The version of the namespace's data key used for encryption, starting at 1.
    #[prost(uint32, tag = "1")]
    pub key_version: u32,
    /// The entry version that the ciphertext is bound to. Decryption fails for any other version.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The encrypted value.
    #[prost(bytes = "bytes", tag = "3")]
    pub bytes: Bytes,
}

impl Sealed {
    /// Validates a decoded secret. Copies the ciphertext so that it does not keep the whole source
    /// buffer alive.
    pub(crate) fn validated(self) -> Result<Self, InvalidArgument> {
        validate_sealed(&self)?;
        Ok(Self { bytes: Bytes::copy_from_slice(&self.bytes), ..self })
    }
}

/// Omits the ciphertext to keep logs readable.
impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key_version, version, bytes } = self;
        write!(f, "Sealed(key {key_version}, version {version}, {} bytes)", bytes.len())
    }
}

/// The value of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A plaintext JSON value, visible to anyone who can read the entry.
    Json(JsonValue),
    /// An encrypted secret.
    Sealed(Sealed),
}

impl Value {
    /// Returns the size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Json(json) => json.as_bytes().len(),
            Self::Sealed(sealed) => sealed.bytes.len(),
        }
    }

    /// Copies the value out of its record, so that it uses no more memory than [`Self::size`].
    pub(crate) fn detached(self) -> Self {
        match self {
            Self::Json(json) => Self::Json(json.copied()),
            sealed @ Self::Sealed(_) => sealed,
        }
    }

    /// Returns the JSON value, or `None` for a secret.
    pub fn json(&self) -> Option<&JsonValue> {
        match self {
            Self::Json(json) => Some(json),
            Self::Sealed(_) => None,
        }
    }

    /// Returns the encrypted secret, or `None` for a plaintext value.
    pub fn sealed(&self) -> Option<&Sealed> {
        match self {
            Self::Sealed(sealed) => Some(sealed),
            Self::Json(_) => None,
        }
    }

    /// Returns whether the value is a secret.
    pub fn is_secret(&self) -> bool {
        self.sealed().is_some()
    }
}

impl From<JsonValue> for Value {
    fn from(json: JsonValue) -> Self {
        Self::Json(json)
    }
}

/// A data key, wrapped with a master key. The master key is never part of the stored state.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct DataKey {
    /// The namespace whose secrets this key encrypts. Empty for the key used to compute idempotency
    /// digests for secrets.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// The key version, starting at 1 for each owner.
    #[prost(uint32, tag = "2")]
    pub version: u32,
    /// The ID of the master key that wraps this key.
    #[prost(bytes = "bytes", tag = "3")]
    pub master_id: Bytes,
    /// The encrypted key.
    #[prost(bytes = "bytes", tag = "4")]
    pub wrapped: Bytes,
    /// The creation time, set by `apply`.
    #[prost(uint64, tag = "5")]
    pub created_at_ms: u64,
    /// The [`KeyRotation::generation`] at the time of creation, set by `apply`.
    #[prost(uint64, tag = "75")]
    pub generation: u64,
}

impl DataKey {
    /// Returns whether the rotation to `generation` must replace this key. The digest key is never
    /// due, because digests computed with different keys are not comparable.
    pub fn is_due(&self, generation: u64) -> bool {
        self.generation < generation && !self.owner.is_empty()
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({:?}, version {})", self.owner, self.version)
    }
}

/// A rotation of the data keys of all namespaces.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyRotation {
    /// The number of rotations so far, including this one.
    #[prost(uint64, tag = "1")]
    pub generation: u64,
    /// The ID of the current master key on the node that received the request.
    #[prost(bytes = "bytes", tag = "2")]
    pub master_id: Bytes,
    /// The start time, set by `apply`.
    #[prost(uint64, tag = "3")]
    pub started_at_ms: u64,
}

impl KeyRotation {
    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        if !(1..=limits::WRAPPED_KEY_BYTES_MAX).contains(&self.master_id.len()) {
            return Err(InvalidArgument::new("key", "malformed master key ID"));
        }
        Ok(())
    }
}

/// A secret version that has been re-encrypted with a different data key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResealedVersion {
    /// The entry version.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The re-encrypted secret.
    #[prost(message, required, tag = "2")]
    pub sealed: Sealed,
}

pub(crate) fn validate_sealed(sealed: &Sealed) -> Result<(), InvalidArgument> {
    let limit = limits::VALUE_BYTES_MAX + limits::SEAL_OVERHEAD_BYTES_MAX;
    if sealed.bytes.is_empty() || sealed.bytes.len() > limit {
        let reason =
            format!("encrypted secret must be 1 to {limit} bytes, got {}", sealed.bytes.len());
        return Err(InvalidArgument::new("value", reason));
    }
    if sealed.key_version == 0 || sealed.version == 0 {
        return Err(InvalidArgument::new("value", "secret is missing its key or entry version"));
    }
    Ok(())
}

pub(crate) fn validate_data_key(key: &DataKey) -> Result<(), InvalidArgument> {
    if !key.owner.is_empty() {
        crate::names::Namespace::parse(&key.owner)?;
    }
    let has_valid_length =
        |bytes: &Bytes| (1..=limits::WRAPPED_KEY_BYTES_MAX).contains(&bytes.len());
    if key.version == 0 || !has_valid_length(&key.master_id) || !has_valid_length(&key.wrapped) {
        return Err(InvalidArgument::new("key", "malformed data key"));
    }
    Ok(())
}
