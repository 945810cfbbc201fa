//! Chooses the secrets that a request reveals, so that a secret that an application doesn't use
//! can't fail its request.

use std::collections::BTreeSet;

use http::HeaderMap;
use llm_config_domain::{
    Action, Address, Entry, Environment, Key, Need, Permissions, Sealed, Value,
};
use percent_encoding::percent_decode;

use super::Plaintext;
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

const SECRETS_HEADER: &str = "x-config-secrets";
const WITHHOLD_HEADER: &str = "x-config-withhold";
/// The value of a withheld secret. Unlike a mask, it can't be mistaken for a secret, which is always
/// a string.
const WITHHELD: &[u8] = b"null";

/// By default, a request reveals all secrets or fails.
#[derive(Debug, Clone, Default)]
pub struct SecretSelection {
    wanted: Option<Wanted>,
    /// Whether to withhold a secret that the caller isn't allowed to reveal.
    withholds_denied: bool,
}

#[derive(Debug, Clone)]
enum Wanted {
    All,
    Keys(BTreeSet<Key>),
}

impl SecretSelection {
    /// Reads the selection from the request headers.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self> {
        let wanted = match headers.get(SECRETS_HEADER).map(|value| value.as_bytes()) {
            None => None,
            Some(b"*") => Some(Wanted::All),
            Some(list) => {
                let keys = list.split(|byte| *byte == b',').map(parse_key);
                Some(Wanted::Keys(keys.collect::<Result<_>>()?))
            }
        };
        let withholds_denied = headers.get(WITHHOLD_HEADER).is_some_and(|value| value == "true");
        Ok(Self { wanted, withholds_denied })
    }

    /// Returns whether the request has either header.
    pub fn is_explicit(&self) -> bool {
        self.wanted.is_some() || self.withholds_denied
    }

    /// Returns whether the request fails unless the caller can reveal every secret.
    pub(crate) fn requires_all(&self) -> bool {
        !self.withholds_denied && !matches!(self.wanted, Some(Wanted::Keys(_)))
    }

    pub(crate) fn withholds(&self, permissions: &Permissions, address: &Address) -> bool {
        if let Some(Wanted::Keys(keys)) = &self.wanted
            && !keys.contains(&address.key)
        {
            return true;
        }
        // An outdated version of an inherited secret is still denied. That error makes the client
        // read again, whereas it would drop a withheld key.
        self.withholds_denied && !permissions.satisfies(&Need::at(Action::Reveal, address))
    }
}

fn parse_key(encoded: &[u8]) -> Result<Key> {
    let decoded = percent_decode(encoded.trim_ascii()).decode_utf8().ok();
    decoded.and_then(|key| Key::parse(&key).ok()).ok_or_else(|| {
        let reason = "must be `*` or a comma-separated list of percent-encoded keys";
        ServiceError::invalid(SECRETS_HEADER, reason)
    })
}

impl Service {
    /// Decrypts a single entry. Returns `None` if it is not a secret.
    pub(crate) async fn reveal_entry(
        &self,
        context: &Context,
        entry: &Entry,
        resolved_in: Environment,
        selection: &SecretSelection,
    ) -> Result<Option<Plaintext>> {
        let Some(sealed) = entry.value.as_ref().and_then(Value::sealed) else { return Ok(None) };
        let secrets = vec![(entry.address.clone(), sealed.clone())];
        let permissions = self.rights(context)?;
        let is_withheld = |address: &Address| selection.withholds(&permissions, address);
        Ok(self.reveal_except(context, secrets, Some(resolved_in), is_withheld).await?.pop())
    }

    /// Like [`Self::reveal`], but returns JSON `null` for the withheld secrets, which are neither
    /// decrypted nor audited.
    pub(crate) async fn reveal_except(
        &self,
        context: &Context,
        mut secrets: Vec<(Address, Sealed)>,
        resolved_in: Option<Environment>,
        is_withheld: impl Fn(&Address) -> bool,
    ) -> Result<Vec<Plaintext>> {
        let withheld: Vec<bool> = secrets.iter().map(|(address, _)| is_withheld(address)).collect();
        secrets.retain(|(address, _)| !is_withheld(address));
        let mut revealed = self.reveal(context, &secrets, resolved_in).await?.into_iter();
        let values = withheld.into_iter().filter_map(|is_withheld| {
            if is_withheld { Some(Plaintext::copy_of(WITHHELD)) } else { revealed.next() }
        });
        Ok(values.collect())
    }
}
