//! Computes the diff between two values as a JSON Patch (RFC 6902).
//!
//! Numbers are compared and copied as strings, because distinct numbers can round to the same
//! floating-point value. JSON Patch can't reorder keys, so a reordered object is replaced as a whole.

use std::collections::BTreeMap;

use llm_config_values::json::{Tree, quoted};

use crate::entry::Entry;
use crate::query::MASK;
use crate::sealed::Value;

/// Every operation repeats its path, so a patch can be thousands of times as large as the values. A
/// larger patch than this replaces the whole value instead.
const PATCH_BYTES_MAX: usize = 4 << 20;

/// Returns the patch that transforms the value of `from` into the value of `to`. Tombstones are
/// treated as null and secrets as [`MASK`], so a changed secret is only detectable by its version.
pub fn diff(from: &Entry, to: &Entry) -> String {
    let tree = |entry: &Entry| match entry.value.as_ref()? {
        Value::Json(json) => Tree::parse(json.as_str()),
        Value::Sealed(_) => Some(Tree::String(MASK.to_owned())),
    };
    let [from, to] =
        [from, to].map(|entry| tree(entry).unwrap_or_else(|| Tree::Plain("null".to_owned())));
    let mut patch = Patch::default();
    patch.compare(&from, &to);
    if patch.is_too_large() {
        patch = Patch::default();
        patch.push("replace", Some(&to));
    }
    format!("[{}]", patch.operations.join(","))
}

#[derive(Default)]
struct Patch {
    operations: Vec<String>,
    operation_bytes: usize,
    /// The JSON Pointer of the values being compared.
    path: String,
}

impl Patch {
    fn is_too_large(&self) -> bool {
        self.operation_bytes > PATCH_BYTES_MAX
    }

    fn compare(&mut self, from: &Tree, to: &Tree) {
        match (from, to) {
            (Tree::Object(_), Tree::Object(_)) => self.compare_objects(from, to),
            (Tree::Array(old), Tree::Array(new)) => {
                for index in 0..old.len().max(new.len()) {
                    // Each removal shifts the remaining items.
                    let position = index.min(new.len()).to_string();
                    self.compare_child(&position, old.get(index), new.get(index));
                }
            }
            _ if from == to => {}
            _ => self.push("replace", Some(to)),
        }
    }

    fn compare_objects(&mut self, from: &Tree, to: &Tree) {
        let [old, new]: [BTreeMap<&String, &Tree>; 2] = [from, to]
            .map(|object| object.members().iter().map(|field| (&field.0, &field.1)).collect());
        let [old_order, new_order] = [from, to].map(|object| {
            let names = object.members().iter().map(|(name, _)| name);
            names.filter(|name| old.contains_key(name) && new.contains_key(name))
        });
        if !old_order.eq(new_order) {
            return self.push("replace", Some(to));
        }
        for name in new.keys().chain(old.keys().filter(|name| !new.contains_key(*name))) {
            self.compare_child(name, old.get(name).copied(), new.get(name).copied());
        }
    }

    fn compare_child(&mut self, name: &str, from: Option<&Tree>, to: Option<&Tree>) {
        if self.is_too_large() {
            return;
        }
        let parent_length = self.path.len();
        self.path.push('/');
        self.path.push_str(&name.replace('~', "~0").replace('/', "~1"));
        match (from, to) {
            (Some(from), Some(to)) => self.compare(from, to),
            (None, _) => self.push("add", to),
            (_, None) => self.push("remove", None),
        }
        self.path.truncate(parent_length);
    }

    fn push(&mut self, op: &str, value: Option<&Tree>) {
        let value =
            value.map(|value| format!(r#","value":{}"#, value.compact())).unwrap_or_default();
        let operation = format!(r#"{{"op":"{op}","path":{}{value}}}"#, quoted(&self.path));
        self.operation_bytes += operation.len();
        self.operations.push(operation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::details::Details;
    use crate::names::Address;
    use crate::value::JsonValue;

    fn entry(value: &str) -> Entry {
        Entry {
            address: Address::parse("ns", "k", "base").unwrap(),
            version: 1,
            revision: 1,
            value: Some(JsonValue::parse(value.as_bytes()).unwrap().into()),
            created_at_ms: 0,
            created_by: String::new(),
            updated_at_ms: 0,
            updated_by: String::new(),
            details: Details::default(),
            comment: String::new(),
            rollout: None,
            review: None,
            is_erased: false,
            attachment: None,
            origin: crate::ValueOrigin::Edit,
        }
    }

    #[test]
    fn preserves_number_precision() {
        let patch = |from, to| diff(&entry(from), &entry(to));
        assert_eq!(
            patch("12345678901234567890123", "12345678901234567890124"),
            r#"[{"op":"replace","path":"","value":12345678901234567890124}]"#
        );
        assert_eq!(patch("{\"a\":1}", "{\"a\":1}"), "[]");
        assert_eq!(
            patch(r##"{"a":[1.10,"#1"]}"##, r##"{"a":[1.10,"#1"],"b":{"c":["=x",1e99,null]}}"##),
            r#"[{"op":"add","path":"/b","value":{"c":["=x",1e99,null]}}]"#
        );
    }

    #[test]
    fn replaces_the_value_if_paths_would_make_the_patch_huge() {
        let value =
            |digit| format!(r#"{{"{}":[{}]}}"#, "k".repeat(10_000), [digit; 1_000].join(","));
        let expected = format!(r#"[{{"op":"replace","path":"","value":{}}}]"#, value("1"));
        assert_eq!(diff(&entry(&value("0")), &entry(&value("1"))), expected);
    }

    #[test]
    fn replaces_reordered_objects() {
        let from = entry(r#"{"a/~":{"x":1,"y":2},"b":[1,2,3]}"#);
        assert_eq!(
            diff(&from, &entry(r#"{"a/~":{"y":2,"x":1},"b":[1]}"#)),
            r#"[{"op":"replace","path":"/a~1~0","value":{"y":2,"x":1}},{"op":"remove","path":"/b/1"},{"op":"remove","path":"/b/1"}]"#
        );
    }
}
