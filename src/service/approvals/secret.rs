//! A secret in a proposal. It is encrypted for the entry's next version, like a secret in a write.

use llm_config_domain::{Address, Reader, Sealed, key_ring, schemas};
use serde::{Deserialize, Serialize};

use crate::error::Result;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ProposedSecret {
    key_version: u32,
    version: u64,
    /// In hexadecimal.
    ciphertext: String,
    /// The version of the schema that accepted the plaintext, or 0.
    schema_version: u64,
}

fn schema_version<R: Reader + ?Sized>(state: &R, address: &Address) -> Result<u64> {
    let schema = schemas::governing(state, &address.namespace, &address.key)?;
    Ok(schema.map_or(0, |schema| schema.version))
}

impl ProposedSecret {
    pub(super) fn new<R: Reader + ?Sized>(
        state: &R,
        address: &Address,
        sealed: &Sealed,
    ) -> Result<Self> {
        Ok(Self {
            key_version: sealed.key_version,
            version: sealed.version,
            ciphertext: hex::encode(&sealed.bytes),
            schema_version: schema_version(state, address)?,
        })
    }

    pub(super) fn sealed(&self) -> Sealed {
        let Self { key_version, version, ciphertext, .. } = self.clone();
        Sealed { key_version, version, bytes: hex::decode(ciphertext).unwrap_or_default().into() }
    }

    /// A key rotation deletes the data key. The secret is only validated when it is proposed, so a
    /// later schema might not accept it.
    pub(super) fn is_outdated<R: Reader + ?Sized>(
        &self,
        state: &R,
        address: &Address,
    ) -> Result<bool> {
        Ok(key_ring::data_key(state, address.namespace.as_str(), self.key_version)?.is_none()
            || ![0, self.schema_version].contains(&schema_version(state, address)?))
    }
}
