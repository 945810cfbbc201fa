//! Selects the secrets that a read reveals.
//!
//! The other secrets are *withheld*. A withheld secret has the value `null` and keeps its place in
//! the layers, so that a lower layer's value is never served instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::client::Client;
use crate::error::Error;
use crate::headers::percent_encode;
use crate::v1::{Entry, ResolvedValue};

const WITHHELD: &[u8] = b"null";
const HEADER_BYTES_MAX: usize = 4 << 10;

/// The secrets that an application wants.
#[derive(Debug, Clone)]
pub(crate) enum Secrets {
    /// Secrets are served as masks.
    Masked,
    All,
    Listed(Arc<BTreeSet<String>>),
}

impl Secrets {
    pub(crate) fn listed(keys: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::Listed(Arc::new(keys.into_iter().map(Into::into).collect()))
    }

    pub(crate) fn are_revealed(&self) -> bool {
        !matches!(self, Self::Masked)
    }

    pub(crate) fn excludes(&self, key: &str) -> bool {
        matches!(self, Self::Listed(keys) if !keys.contains(key))
    }

    /// Returns whether a secret is withheld although the application wants it.
    pub(crate) fn is_denied(&self, value: &ResolvedValue) -> bool {
        is_withheld(value) && !self.excludes(&value.key)
    }

    /// Withholds the secrets that aren't listed. A cache file can contain them.
    pub(crate) fn restrict(&self, values: &mut [Arc<ResolvedValue>]) {
        for value in values.iter_mut().filter(|value| value.secret && self.excludes(&value.key)) {
            Arc::make_mut(value).value = Bytes::from_static(WITHHELD);
        }
    }

    /// Like [`Secrets::restrict`], but for a watch event or a listing.
    pub(crate) fn restrict_entry(&self, mut entry: Entry) -> Entry {
        if entry.secret && self.excludes(&entry.key) {
            entry.value = Bytes::from_static(WITHHELD);
        }
        entry
    }

    /// Returns a client that requests these secrets. Fails if the list is invalid.
    pub(crate) fn select(&self, client: &Client) -> Result<Client, Error> {
        let invalid =
            |reason: &str| Error::InvalidArgument { field: "secrets", reason: reason.to_owned() };
        let header = match self {
            Self::Masked => return Ok(client.clone()),
            Self::All => "*".to_owned(),
            Self::Listed(keys) if keys.is_empty() || keys.contains("") => {
                return Err(invalid("must list at least one key, and no empty key"));
            }
            Self::Listed(keys) => {
                Vec::from_iter(keys.iter().map(|key| percent_encode(key))).join(",")
            }
        };
        if header.len() > HEADER_BYTES_MAX {
            return Err(invalid("the keys exceed 4 KiB; list fewer keys, or use `reveal`"));
        }
        let header = header.parse().map_err(|_| invalid("not a valid header value"))?;
        Ok(client.with_header("x-config-secrets", header))
    }
}

impl Client {
    /// Returns a clone of this client that reveals only the listed secrets. Fails if the list is
    /// empty or too long.
    #[doc(hidden)] // for `run --only`
    pub fn with_secrets(&self, keys: &[&str]) -> Result<Self, Error> {
        Secrets::listed(keys.iter().copied()).select(self)
    }
}

pub(crate) fn is_withheld(value: &ResolvedValue) -> bool {
    value.secret && value.value == WITHHELD
}

pub(crate) fn is_withheld_entry(entry: &Entry) -> bool {
    entry.secret && !entry.deleted && entry.value == WITHHELD
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_limit_applies_to_the_encoded_keys() {
        let client = Client::connect(["127.0.0.1:1"]).unwrap();
        let key = "k".repeat(HEADER_BYTES_MAX - 2);
        assert!(client.with_secrets(&[&key, "a"]).is_ok());
        assert!(client.with_secrets(&[&key, "/"]).unwrap_err().to_string().contains("4 KiB"));
    }
}
