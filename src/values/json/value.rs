//! Reads JSON into a [`Value`], treating every key as an ordinary key.
//!
//! `Value`'s own `Deserialize` replaces an object whose first key is [`super::RESERVED_KEY`] with the
//! JSON in that key's string. A schema would then judge another value than applications receive. Read
//! text with [`parse`], and declare a field as [`Any`] or [`Object`] instead of `Value` or `Map`.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Number, Value};

const NUMBER_KEY: &str = "$serde_json::private::Number";

/// Parses JSON text. Fails if it is invalid or nested more than 128 levels deep.
pub fn parse(json: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(json).map(|Any(value)| value)
}

/// Any JSON value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Any(pub Value);

/// A JSON object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Object(pub Map<String, Value>);

impl<'de> Deserialize<'de> for Any {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyVisitor).map(Self)
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ObjectVisitor).map(Self)
    }
}

// Both visitors return containers without spare capacity. A value can consist of 500,000 nested
// containers, and the spare capacity would triple its size.
struct AnyVisitor;
struct ObjectVisitor;

impl<'de> Visitor<'de> for AnyVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let mut items = Vec::with_capacity(1);
        while let Some(Any(item)) = sequence.next_element()? {
            items.push(item);
        }
        items.shrink_to_fit();
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Value, A::Error> {
        let object = ObjectVisitor.visit_map(map)?;
        // An application that uses the Rust SDK can enable `arbitrary_precision`, which makes
        // `serde_json` pass numbers as objects. Without that feature, no object converts to a number.
        if object.len() == 1
            && object.contains_key(NUMBER_KEY)
            && let Ok(number) = Number::deserialize(&object)
        {
            return Ok(number.into());
        }
        Ok(object.into())
    }
}

impl<'de> Visitor<'de> for ObjectVisitor {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::new();
        while let Some((name, Any(value))) = map.next_entry()? {
            fields.push((name, value));
        }
        Ok(fields.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::json::RESERVED_KEY;

    #[test]
    fn agrees_with_serde_json_on_ordinary_keys() {
        let text = r#"{"z":[1,-2,0.1,1e3,18446744073709551616],"a":{"":null,"b":"\n"},"z2":true}"#;
        let expected: Value = serde_json::from_str(text).unwrap();
        assert_eq!(parse(text.as_bytes()).unwrap().to_string(), expected.to_string());
    }

    #[test]
    fn reserved_keys_are_ordinary_keys() {
        for key in [RESERVED_KEY, NUMBER_KEY] {
            for value in [json!({key: "0.5"}), json!([{key: 1, "b": {key: "["}}])] {
                assert_eq!(parse(value.to_string().as_bytes()).unwrap(), value);
                assert_eq!(Any::deserialize(&value).unwrap().0, value);
            }
        }
    }

    #[test]
    fn nesting_is_limited() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(parse(deep.as_bytes()).unwrap_err().to_string().contains("recursion limit"));
    }
}
