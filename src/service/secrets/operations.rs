//! Identifies and encrypts the secret values in a write.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap};

use llm_config_domain::effects::inherits_secret;
use llm_config_domain::{Address, JsonValue, Operation, Set, TxnOp, Value, query};

use super::values::{is_mask, next_version, seal_version};
use crate::cache::Slot;
use crate::error::Result;
use crate::{Context, Service};

impl Service {
    /// Encrypts each secret in the operation for the next version of its entry. That includes the
    /// restored and proposed secrets, whose version or data key is outdated.
    pub(crate) async fn sealed(
        &self,
        context: &Context,
        mut operation: Operation,
        secret: &[bool],
    ) -> Result<Operation> {
        let owners = (sets(&operation).into_iter().zip(secret))
            .filter_map(|(set, secret)| secret.then_some(set.address.namespace.as_str()))
            .collect();
        let keys = self.current_keys(context.deadline, owners).await?;
        let earlier = earlier_write_counts(&operation);
        for ((set, secret), earlier) in
            sets_mut(&mut operation).into_iter().zip(secret).zip(earlier)
        {
            if !secret {
                continue;
            }
            let version = next_version(self, &set.address)? + earlier;
            let key = self.unwrapped(&keys[set.address.namespace.as_str()])?;
            set.value = Value::Sealed(match &set.value {
                Value::Json(json) => {
                    seal_version(&key, &set.address, version, &Self::plaintext(json.as_bytes())?)?
                }
                Value::Sealed(sealed) => self.reencrypt(&set.address, sealed, &key, version)?,
            });
        }
        Ok(operation)
    }

    /// Returns whether each set in the operation writes a secret, based on this node's local state.
    pub(crate) fn secrets_in(&self, operation: &Operation, choices: &Choices) -> Result<Vec<bool>> {
        let branches = match operation {
            Operation::Txn(txn) => [&txn.success, &txn.failure]
                .map(|ops| ops.iter().filter_map(TxnOp::write).collect()),
            _ => [operation.writes(), Vec::new()],
        };
        let (view, mut secret) = (LazyCell::new(|| self.replica().view()), Vec::new());
        for writes in branches {
            // The secrecy of the entries that the branch has written, and of their last values.
            let (mut pending, mut last) = (BTreeMap::new(), BTreeMap::new());
            for (index, &(address, value)) in writes.iter().enumerate() {
                let Some(value) = value else {
                    pending.insert(address, None);
                    continue;
                };
                let own = match (choices[secret.len()], pending.get(address)) {
                    (Some(choice), _) => Some(choice),
                    _ if last.get(address) == Some(&true) => Some(true),
                    (None, Some(_)) if query::is_secret(&*view, address)? => Some(true),
                    (None, Some(written)) => *written,
                    (None, None) => match self.is_cached_secret(address) {
                        None => query::own_secrecy(&*view, address)?,
                        cached => cached,
                    },
                };
                let is_new_string = own.is_none() && value.json().is_some_and(JsonValue::is_string);
                let is_secret = own == Some(true)
                    || is_new_string && inherits_secret(&*view, address, &pending)?;
                secret.push(is_secret);
                if index + 1 < writes.len() {
                    pending.insert(address, Some(is_secret));
                    last.insert(address, is_secret);
                }
            }
        }
        Ok(secret)
    }

    /// Returns whether the cached entry is a secret. Returns `None` if the entry is absent or not
    /// cached, since it could be a deleted secret.
    fn is_cached_secret(&self, address: &Address) -> Option<bool> {
        let shared = &self.inner.shared;
        shared.caught_up(self.replica().applied_revision())?;
        match shared.cache.peek(address)? {
            Slot::Present(entry) => Some(entry.is_secret()),
            Slot::Absent { .. } => None,
        }
    }
}

/// The requested `secret` flag for each set in an operation. `None` keeps the entry's current
/// setting.
pub(crate) type Choices = Vec<Option<bool>>;

/// Validates the plaintext of every value that will be encrypted. Also rejects a masked value
/// copied to a non-secret entry, which would otherwise silently replace the real secret with the
/// mask.
pub(crate) fn check_plaintexts(
    operation: &Operation,
    choices: &Choices,
    secret: &[bool],
) -> Result<()> {
    for ((set, choice), secret) in sets(operation).into_iter().zip(choices).zip(secret) {
        if let Some(json) = set.value.json()
            && (*secret || choice.is_none() && is_mask(json))
        {
            Service::plaintext(json.as_bytes())?;
        }
    }
    Ok(())
}

pub(crate) fn sets(operation: &Operation) -> Vec<&Set> {
    match operation {
        Operation::Set(set) => vec![set],
        Operation::Txn(txn) => {
            let ops = txn.success.iter().chain(&txn.failure);
            ops.filter_map(|op| if let TxnOp::Set(set) = op { Some(set) } else { None }).collect()
        }
        _ => Vec::new(),
    }
}

pub(crate) fn sets_mut(operation: &mut Operation) -> Vec<&mut Set> {
    match operation {
        Operation::Set(set) => vec![set],
        Operation::Txn(txn) => {
            let ops = txn.success.iter_mut().chain(&mut txn.failure);
            ops.filter_map(|op| if let TxnOp::Set(set) = op { Some(set) } else { None }).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns, for each set in the operation, the number of earlier writes to the same entry in the
/// same transaction branch.
fn earlier_write_counts(operation: &Operation) -> Vec<u64> {
    let Operation::Txn(txn) = operation else { return vec![0] };
    let mut counts = Vec::new();
    for list in [&txn.success, &txn.failure] {
        let mut write_counts: HashMap<&Address, u64> = HashMap::new();
        for op in list {
            let (address, is_set) = match op {
                TxnOp::Set(set) => (&set.address, true),
                TxnOp::Delete(delete) => (&delete.address, false),
                TxnOp::Get(_) => continue,
            };
            let count = write_counts.entry(address).or_default();
            if is_set {
                counts.push(*count);
            }
            *count += 1;
        }
    }
    counts
}
