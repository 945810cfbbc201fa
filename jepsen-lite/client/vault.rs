//! Stores secret plaintexts and bearer tokens, so that the history only needs to contain their
//! names.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use jepsen_lite::history::{self, Entry, MASK, Reply, TxnResult, Value};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;

use crate::lab::ADMINISTRATOR;

const PREFIX_CHARS: usize = 24;
/// A suffix of characters that are escaped differently in different encodings.
const SUFFIX: &str = "/\"<ü🦀>+\n";

#[derive(Clone)]
pub struct Credential {
    name: Option<String>,
    id: String,
    text: Arc<str>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Credential {
    pub fn administrator() -> Self {
        Self { name: None, id: String::new(), text: ADMINISTRATOR.into() }
    }

    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn id(&self) -> &str {
        &self.id
    }
}

pub struct Vault {
    /// A random prefix shared by all plaintexts.
    prefix: String,
    credentials: Mutex<HashMap<String, Credential>>,
}

impl fmt::Debug for Vault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Vault")
    }
}

impl Vault {
    pub fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x005e_c4e7);
        let prefix = Alphanumeric.sample_string(&mut rng, PREFIX_CHARS);
        Self { prefix, credentials: Mutex::default() }
    }

    /// Returns the JSON to send for `value`, and the request's `secret` flag.
    pub fn encode(&self, value: &Value) -> (String, Option<bool>) {
        match history::secret_name(value) {
            Some(name) => {
                (Value::from(format!("{}:{name}{SUFFIX}", self.prefix)).to_string(), Some(true))
            }
            None => (value.to_string(), None),
        }
    }

    /// Replaces the plaintexts in a response with their names.
    pub fn redact(&self, reply: &mut Reply, reveal: bool) {
        let entry = |entry: &mut Entry| {
            if let Some(value) = &mut entry.value {
                self.redact_value(value, reveal);
            }
        };
        match reply {
            Reply::Entry { entry: Some(current) } => entry(current),
            Reply::Written { value: Some(value), .. } => self.redact_value(value, reveal),
            Reply::Txn { results, .. } => {
                for result in results {
                    if let TxnResult::Got { entry: Some(current) } = result {
                        entry(current);
                    }
                }
            }
            Reply::Entries { entries } | Reply::Events { events: entries, .. } => {
                entries.iter_mut().for_each(|keyed| entry(&mut keyed.entry));
            }
            Reply::Values { values } => {
                values.values_mut().for_each(|(_, value)| self.redact_value(value, reveal));
            }
            Reply::Versions { versions } => versions.iter_mut().for_each(entry),
            Reply::Entry { entry: None }
            | Reply::Written { value: None, .. }
            | Reply::Conflict { .. }
            | Reply::Compacted { .. }
            | Reply::Audit { .. }
            | Reply::Chain { .. }
            | Reply::Members { .. } => {}
        }
    }

    fn redact_value(&self, value: &mut Value, reveal: bool) {
        let Some(text) = value.as_str() else { return };
        let Some(rest) = text.strip_prefix(&self.prefix) else {
            // The value isn't a secret that this run wrote.
            if reveal && text != MASK {
                *value = history::secret(&format!("unknown plaintext ({} bytes)", text.len()));
            }
            return;
        };
        let name = rest.strip_prefix(':').and_then(|rest| rest.strip_suffix(SUFFIX));
        let name = name.unwrap_or("corrupt plaintext");
        *value = if reveal { history::secret(name) } else { history::shown(name) };
    }

    pub fn insert_token(&self, name: &str, id: String, text: &str) {
        let credential = Credential { name: Some(name.to_owned()), id, text: text.into() };
        let mut credentials = self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
        credentials.insert(name.to_owned(), credential);
    }

    pub fn credential(&self, name: &str) -> Option<Credential> {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    /// Returns the strings that must never leak: the plaintext prefix and every token.
    pub fn hidden(&self) -> Vec<String> {
        let credentials = self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
        let tokens = credentials.values().map(|credential| credential.text.to_string());
        tokens.chain([self.prefix.clone(), ADMINISTRATOR.to_owned()]).collect()
    }
}
