//! Uses an entry's history to determine how a revision modified it.

use llm_config_domain::{Address, QueryError, Reader, Value, query};

use crate::error::Result;

/// Returns whether `revision` set the entry to the JSON `value`, or deleted it if `value` is
/// `None`.
///
/// Returns `None` if the result is unknown, because the revision hasn't been applied yet or has
/// been pruned from the history.
pub(crate) fn wrote<R: Reader + ?Sized>(
    state: &R,
    revision: u64,
    address: &Address,
    value: Option<&str>,
) -> Result<Option<bool>> {
    if query::revision(state)? < revision {
        return Ok(None);
    }
    // Binary search for the last version at or before `revision`. Versions are pruned oldest first,
    // so a missing version is treated as earlier.
    let numbering = query::numbering(state, address)?;
    let (mut low, mut high) = (1, numbering.position(query::latest_version(state, address)?));
    let mut result = Some(false);
    while low <= high {
        let middle = low.midpoint(high);
        match query::get_version(state, address, numbering.version(middle)) {
            Ok(entry) if entry.revision > revision => high = middle - 1,
            Ok(entry) => {
                let stored = entry.value.as_ref().and_then(Value::json).map(|json| json.as_str());
                result = Some(entry.revision == revision && !entry.is_secret() && stored == value);
                low = middle + 1;
            }
            Err(QueryError::Rejected(_)) => (result, low) = (None, middle + 1),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(result)
}
