//! Valid JSON text that serde passes through unchanged.
//!
//! This type replaces `serde_json`'s own `RawValue`, which rejects any text with an object whose first
//! key is [`RESERVED_KEY`]. Stores and logs can contain such values. They must stay readable, and
//! `apply` must keep its results for them.

use std::fmt;

use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// `serde_json` passes the text of a value through serde as a struct with this name, and with one
/// field of this name.
pub const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// The text of one valid JSON value, without whitespace around it.
#[derive(Debug)]
#[repr(transparent)]
pub struct RawValue(str);

impl RawValue {
    pub const NULL: &'static Self = Self::from_valid("null");

    /// Validates `json`, and removes the whitespace around it.
    pub fn parse(json: &str) -> serde_json::Result<&Self> {
        serde_json::from_str::<IgnoredAny>(json)?;
        Ok(Self::from_valid(json.trim_ascii()))
    }

    /// Like [`RawValue::parse`], but returns an owned value.
    pub fn from_string(json: String) -> serde_json::Result<Box<Self>> {
        Self::parse(&json).map(Self::to_owned)
    }

    /// Returns the JSON text.
    #[must_use]
    pub fn get(&self) -> &str {
        &self.0
    }

    #[expect(unsafe_code, reason = "there is no safe way to construct an unsized wrapper")]
    const fn from_valid(json: &str) -> &Self {
        // SAFETY: `RawValue` is a transparent wrapper around `str`.
        unsafe { &*(std::ptr::from_ref(json) as *const Self) }
    }

    #[expect(unsafe_code, reason = "there is no safe way to construct an unsized wrapper")]
    fn from_valid_box(json: Box<str>) -> Box<Self> {
        // SAFETY: `RawValue` is a transparent wrapper around `str`.
        unsafe { Box::from_raw(Box::into_raw(json) as *mut Self) }
    }
}

/// Serializes `data` as JSON text.
pub fn to_raw_value<T: Serialize + ?Sized>(data: &T) -> serde_json::Result<Box<RawValue>> {
    Ok(RawValue::from_valid_box(serde_json::to_string(data)?.into()))
}

impl ToOwned for RawValue {
    type Owned = Box<Self>;

    fn to_owned(&self) -> Box<Self> {
        Self::from_valid_box(self.0.into())
    }
}

impl Clone for Box<RawValue> {
    fn clone(&self) -> Self {
        (**self).to_owned()
    }
}

impl fmt::Display for RawValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for RawValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut wrapper = serializer.serialize_struct(RESERVED_KEY, 1)?;
        wrapper.serialize_field(RESERVED_KEY, &self.0)?;
        wrapper.end()
    }
}

/// Receives the text of a value from `serde_json`, as a borrowed or an owned string.
fn deserialize_text<'de, D, Text>(deserializer: D) -> Result<Text, D::Error>
where
    D: Deserializer<'de>,
    Text: Deserialize<'de>,
{
    struct Wrapper<Text>(std::marker::PhantomData<Text>);

    impl<'de, Text: Deserialize<'de>> Visitor<'de> for Wrapper<Text> {
        type Value = Text;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("any valid JSON value")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Text, A::Error> {
            match map.next_entry::<&str, Text>()? {
                Some((RESERVED_KEY, text)) => Ok(text),
                _ => Err(A::Error::custom("expected JSON text")),
            }
        }
    }

    deserializer.deserialize_newtype_struct(RESERVED_KEY, Wrapper(std::marker::PhantomData))
}

// The text is validated again, because a deserializer of another format could pass any string.
impl<'de: 'a, 'a> Deserialize<'de> for &'a RawValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        RawValue::parse(deserialize_text(deserializer)?).map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Box<RawValue> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        RawValue::from_string(deserialize_text(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Envelope<'a> {
        #[serde(borrow)]
        borrowed: &'a RawValue,
        owned: Box<RawValue>,
    }

    #[test]
    fn passes_text_through_serde_unchanged() {
        for json in [
            "1.10",
            r#"[ "a" , {} ]"#,
            r#"{"$serde_json::private::RawValue":"0.5"}"#,
            r#"[{"\u0024serde_json::private::RawValue":1,"b":2}]"#,
            r#"{"$serde_json::private::Number":"1"}"#,
        ] {
            let text = format!(r#"{{"borrowed":{json},"owned":{json}}}"#);
            let envelope: Envelope = serde_json::from_str(&text).unwrap();
            assert_eq!([envelope.borrowed.get(), envelope.owned.get()], [json, json]);
            assert_eq!(to_raw_value(&envelope).unwrap().get(), text);
        }
    }

    #[test]
    fn contains_exactly_one_value() {
        assert_eq!(RawValue::parse(" [1] \r\n").unwrap().get(), "[1]");
        assert!(RawValue::parse("1,2").is_err());
        let forged = serde_json::Map::from_iter([(RESERVED_KEY.to_owned(), "1,2".into())]);
        assert!(<Box<RawValue>>::deserialize(&forged).is_err());
    }
}
