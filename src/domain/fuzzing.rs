//! Entry points for the fuzz targets in `fuzz/`.

use llm_config_values::json::{self, RawValue, Tree};

use crate::limits::VALUE_BYTES_MAX;
use crate::value::JsonValue;

/// Checks that any accepted value is compact, within the size limit, and that all JSON readers
/// agree on it.
pub fn json_value(data: &[u8]) {
    let value = match JsonValue::parse(data) {
        Ok(value) => value,
        Err(error) => return assert!(error.to_string().len() <= 1024, "error too long: {error}"),
    };
    assert!(value.as_bytes().len() <= data.len().min(VALUE_BYTES_MAX));
    assert_eq!(JsonValue::parse(value.as_bytes()).as_ref(), Ok(&value));
    let expected = json::parse(data).ok();
    assert_eq!(expected, Some(value.to_json()));
    let raw = serde_json::from_slice::<&RawValue>(data).ok();
    assert_eq!(raw.map(json::compact).as_deref(), Some(value.as_str()));
    let tree = raw.and_then(Tree::of);
    assert_eq!(tree.and_then(|tree| json::parse(tree.pretty().as_bytes()).ok()), expected);
}

#[cfg(test)]
mod tests {
    #[test]
    fn corpus_passes() {
        llm_config_fuzz_replay::run("json_value", super::json_value);
    }
}
