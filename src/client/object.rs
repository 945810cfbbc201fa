//! A serde deserializer that presents a resolved namespace as a JSON object.
//!
//! Applications often use only a few values from a large namespace. When deserializing a struct,
//! the needed values are parsed in place and the rest are skipped.

use std::cell::{Cell, OnceCell};
use std::fmt;
use std::slice::Iter;
use std::sync::Arc;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::Error;
use serde_json::de::SliceRead;

use crate::v1::ResolvedValue;

thread_local! {
    static CURRENT_INDEX: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Returns the index of the value that this thread is deserializing, if that is known.
pub(crate) fn current_index() -> Option<usize> {
    CURRENT_INDEX.get()
}

pub(crate) struct Object<'de> {
    pub(crate) values: &'de [Arc<ResolvedValue>],
    /// The full object as JSON, built lazily for non-struct types.
    pub(crate) text: &'de OnceCell<Vec<u8>>,
}

/// Generates methods that forward to a serde_json deserializer over `self.text()`.
macro_rules! from_text {
    ($($method:ident($($argument:ident: $type:ty),*))+) => {
        $(fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Error> {
            let mut text = self.text();
            let value = text.$method($($argument,)* visitor)?;
            text.end()?;
            Ok(value)
        })+
    };
}

macro_rules! common_methods {
    () => {
        from_text! {
            deserialize_any() deserialize_bool() deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
            deserialize_i128() deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
            deserialize_f32() deserialize_f64() deserialize_char() deserialize_str() deserialize_string()
            deserialize_bytes() deserialize_byte_buf() deserialize_option() deserialize_unit() deserialize_seq()
            deserialize_identifier()
            deserialize_unit_struct(name: &'static str)
            deserialize_newtype_struct(name: &'static str)
            deserialize_tuple(length: usize)
            deserialize_tuple_struct(name: &'static str, length: usize)
            deserialize_enum(name: &'static str, variants: &'static [&'static str])
        }
    };
}

impl<'de> Object<'de> {
    fn text(&self) -> serde_json::Deserializer<SliceRead<'de>> {
        serde_json::Deserializer::from_slice(self.text.get_or_init(|| object(self.values)))
    }
}

/// Serializes the values as a JSON object.
fn object(values: &[Arc<ResolvedValue>]) -> Vec<u8> {
    let mut text = vec![b'{'];
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            text.push(b',');
        }
        text.extend_from_slice(serde_json::Value::from(value.key.as_str()).to_string().as_bytes());
        text.push(b':');
        text.extend_from_slice(&value.value);
    }
    text.push(b'}');
    text
}

impl<'de> Deserializer<'de> for Object<'de> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        Indexed(visitor).visit_map(Fields { rest: self.values.iter(), value: None })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut text = self.text();
        let value = text.deserialize_map(Indexed(visitor))?;
        text.end()?;
        Ok(value)
    }

    from_text! { deserialize_ignored_any() }
    common_methods!();
}

/// Wraps the visitor of a whole namespace, and maintains [`current_index`] while it reads the values.
struct Indexed<V>(V);

impl<'de, V: Visitor<'de>> Visitor<'de> for Indexed<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(IndexedMap { map, index: 0 })
    }
}

struct IndexedMap<A> {
    map: A,
    index: usize,
}

/// Restores [`current_index`], even after a panic.
struct IndexGuard(Option<usize>);

impl Drop for IndexGuard {
    fn drop(&mut self) {
        CURRENT_INDEX.set(self.0);
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for IndexedMap<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        self.map.next_key_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        let _guard = IndexGuard(CURRENT_INDEX.replace(Some(self.index)));
        self.index += 1;
        self.map.next_value_seed(seed)
    }
}

struct Fields<'de> {
    rest: Iter<'de, Arc<ResolvedValue>>,
    value: Option<&'de [u8]>,
}

impl<'de> MapAccess<'de> for Fields<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let Some(next) = self.rest.next() else { return Ok(None) };
        self.value = Some(&next.value);
        seed.deserialize(BorrowedStrDeserializer::new(&next.key)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let text = self.value.take().ok_or_else(|| Error::custom("value requested before key"))?;
        seed.deserialize(Value(text))
    }
}

struct Value<'de>(&'de [u8]);

impl<'de> Value<'de> {
    fn text(&self) -> serde_json::Deserializer<SliceRead<'de>> {
        serde_json::Deserializer::from_slice(self.0)
    }
}

impl<'de> Deserializer<'de> for Value<'de> {
    type Error = Error;

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    from_text! { deserialize_map() deserialize_struct(name: &'static str, fields: &'static [&'static str]) }
    common_methods!();
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "applications can ask for serde_json's RawValue")]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde::de::DeserializeOwned;
    use serde_json::value::RawValue;

    use super::*;

    fn read<T: DeserializeOwned>(values: &[(&str, &str)]) -> Result<T, Error> {
        let value = |(key, text): &(&str, &str)| ResolvedValue {
            key: (*key).to_owned(),
            value: (*text).to_owned().into(),
            ..Default::default()
        };
        let values: Vec<_> = values.iter().map(value).map(Arc::new).collect();
        T::deserialize(Object { values: &values, text: &OnceCell::new() })
    }

    #[derive(Debug, Deserialize, PartialEq)]
    struct Settings {
        limit: Option<u32>,
        #[serde(default, rename = "a \" b")]
        quoted: Vec<String>,
    }

    #[test]
    fn struct_skips_unknown_fields() {
        let values = [("a \" b", "[\"x\"]"), ("broken", "{"), ("limit", "7")];
        let quoted = vec!["x".to_owned()];
        assert_eq!(read::<Settings>(&values).unwrap(), Settings { limit: Some(7), quoted });
        assert_eq!(read::<Settings>(&[("limit", "null")]).unwrap().limit, None);
        for text in ["7 8", "-1", ""] {
            assert!(read::<Settings>(&[("limit", text)]).is_err(), "{text}");
        }
    }

    #[test]
    fn other_types_read_the_whole_object() {
        #[derive(Deserialize)]
        struct Flat {
            limit: u32,
            #[serde(flatten)]
            rest: BTreeMap<String, u8>,
        }
        #[derive(Debug, Deserialize, PartialEq)]
        #[serde(rename_all = "lowercase")]
        enum Only {
            Limit(u32),
        }
        #[derive(Deserialize)]
        struct Whole(Settings);
        let values = [("1", "2"), ("limit", "7")];
        let flat: Flat = read(&values).unwrap();
        assert_eq!((flat.limit, flat.rest["1"]), (7, 2));
        assert_eq!(read::<Only>(&values[1..]).unwrap(), Only::Limit(7));
        assert_eq!(read::<Whole>(&values).unwrap().0.limit, Some(7));
        assert_eq!(
            read::<BTreeMap<u8, u8>>(&values[..1]).unwrap()[&1],
            2,
            "keys should be deserialized too"
        );
        assert_eq!(read::<Box<RawValue>>(&values).unwrap().get(), r#"{"1":2,"limit":7}"#);
        assert_eq!(read::<serde_json::Value>(&values).unwrap()["limit"], 7);
        assert_eq!(read::<Option<Settings>>(&values).unwrap().unwrap().limit, Some(7));
    }
}
