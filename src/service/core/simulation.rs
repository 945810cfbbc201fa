//! Applies transactions to a temporary copy of the state, without checking schemas, permissions or
//! approval policies.

use llm_config_domain::{
    CheckedSchema, Command, Compare, JsonValue, Operation, Overlay, Reader, Schema, StoreError,
    Txn, TxnOp, apply, query, schemas,
};
use llm_config_values::json::MASK;

use crate::error::{Result, ServiceError};

/// Returns the conflict that makes a transaction run its `failure` branch, if there is one.
pub(crate) fn failed_comparison<R: Reader + ?Sized>(
    state: &R,
    txn: &Txn,
) -> Result<Option<ServiceError>, StoreError> {
    for Compare { address, version } in &txn.compare {
        let current_version = query::current_version(state, address)?;
        if current_version != *version {
            return Ok(Some(ServiceError::conflict(current_version).expecting(Some(*version))));
        }
    }
    Ok(None)
}

/// Returns the state after the `success` branch. Fails if a comparison does.
pub(crate) fn simulate<'s, R: Reader + ?Sized>(state: &'s R, txn: &Txn) -> Result<Overlay<'s, R>> {
    failed_comparison(state, txn)?.map_or_else(|| simulate_either_branch(state, txn.clone()), Err)
}

pub(crate) fn simulate_either_branch<R: Reader + ?Sized>(
    state: &R,
    mut txn: Txn,
) -> Result<Overlay<'_, R>> {
    let mut checked = Vec::new();
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        let TxnOp::Set(set) = op else { continue };
        // Nothing is stored, so nothing needs to be encrypted.
        set.declassify = true;
        if set.value.is_secret() {
            set.value = JsonValue::parse(MASK.as_bytes())?.into();
        }
        let schema = schemas::governing(state, &set.address.namespace, &set.address.key)?;
        checked.extend(schema.map(|Schema { namespace, key, version, .. }| CheckedSchema {
            namespace,
            key,
            version,
        }));
    }
    let command = Command::new("preview", Operation::Txn(txn)).checked_by(checked);
    let mut copy = Overlay::new(state);
    let missing = || "the transaction deletes an entry that does not exist".into();
    let result = apply(&mut copy, 0, &command)?.0.result;
    result.map(|_| copy).map_err(|rejection| ServiceError::from_rejection(rejection, missing))
}
