//! The keywords `uniqueItems` and `const`, whose implementations in the library have no useful bound.
//!
//! For `uniqueItems`, the library's hash ignores how arrays are nested, so it compares every pair of
//! items such as `[[], [[]]]` and `[[[]], []]`. One value has room for a billion such pairs.
//!
//! With its own `const`, the library also searches the branches of `anyOf` and `oneOf` for a field
//! that distinguishes them. That search follows every route through `allOf`, in exponential time.
//! Replacing the keyword is the only way to turn it off.

use std::collections::HashSet;

use jsonschema::paths::Location;
use jsonschema::{Keyword, ValidationError};
use serde_json::{Map, Number, Value};

use crate::truncate;

struct UniqueItems {
    is_required: bool,
}

pub(crate) fn unique_items<'s>(
    _schema: &'s Map<String, Value>,
    operand: &'s Value,
    _location: Location,
) -> Result<Box<dyn for<'v> Keyword<'v>>, ValidationError<'s>> {
    Ok(Box::new(UniqueItems { is_required: *operand == Value::Bool(true) }))
}

impl<'v> Keyword<'v> for UniqueItems {
    fn validate(&self, value: &'v Value) -> Result<(), ValidationError<'v>> {
        if self.is_valid(value) {
            return Ok(());
        }
        Err(ValidationError::custom("value has non-unique elements"))
    }

    fn is_valid(&self, value: &'v Value) -> bool {
        match value {
            Value::Array(items) if self.is_required => {
                let mut seen = HashSet::new();
                items.iter().all(|item| seen.insert(Canonical::of(item)))
            }
            _ => true,
        }
    }
}

struct Const {
    expected: Value,
}

pub(crate) fn constant<'s>(
    _schema: &'s Map<String, Value>,
    operand: &'s Value,
    _location: Location,
) -> Result<Box<dyn for<'v> Keyword<'v>>, ValidationError<'s>> {
    Ok(Box::new(Const { expected: operand.clone() }))
}

impl<'v> Keyword<'v> for Const {
    fn validate(&self, value: &'v Value) -> Result<(), ValidationError<'v>> {
        if self.is_valid(value) {
            return Ok(());
        }
        Err(ValidationError::custom(truncate(format!("{} was expected", self.expected))))
    }

    fn is_valid(&self, value: &'v Value) -> bool {
        is_equal(&self.expected, value)
    }
}

/// Compares two values as [`Canonical`] does, but reads no more of `value` than `expected` has.
fn is_equal(expected: &Value, value: &Value) -> bool {
    match (expected, value) {
        (Value::Array(expected), Value::Array(items)) => {
            expected.len() == items.len() && expected.iter().zip(items).all(|(a, b)| is_equal(a, b))
        }
        (Value::Object(expected), Value::Object(fields)) => {
            let has_field = |(name, a)| fields.get::<String>(name).is_some_and(|b| is_equal(a, b));
            expected.len() == fields.len() && expected.iter().all(has_field)
        }
        (Value::Number(a), Value::Number(b)) => Canonical::of_number(a) == Canonical::of_number(b),
        _ => expected == value,
    }
}

/// A value as JSON Schema compares it: `1.0` equals `1`, and the order of fields doesn't matter.
#[derive(PartialEq, Eq, Hash)]
enum Canonical<'v> {
    Null,
    Bool(bool),
    Integer(i128),
    FloatBits(u64),
    String(&'v str),
    Array(Vec<Self>),
    Object(Vec<(&'v str, Self)>),
}

impl<'v> Canonical<'v> {
    fn of(value: &'v Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(boolean) => Self::Bool(*boolean),
            Value::Number(number) => Self::of_number(number),
            Value::String(text) => Self::String(text),
            Value::Array(items) => Self::Array(items.iter().map(Self::of).collect()),
            Value::Object(fields) => {
                let fields = fields.iter().map(|(name, value)| (name.as_str(), Self::of(value)));
                let mut fields: Vec<_> = fields.collect();
                fields.sort_unstable_by_key(|(name, _)| *name);
                Self::Object(fields)
            }
        }
    }

    fn of_number(number: &Number) -> Self {
        if let Some(integer) = number.as_i128() {
            return Self::Integer(integer);
        }
        let float = number.as_f64().unwrap_or_default();
        if float.fract() == 0.0 && float.abs() < i128::MAX as f64 {
            Self::Integer(float as i128)
        } else {
            Self::FloatBits(float.to_bits())
        }
    }
}

#[cfg(test)]
mod tests {
    use llm_config_values::json;

    use crate::Contract;

    #[test]
    fn compares_items_as_json_schema_does() {
        let contract = Contract::read(br#"{"uniqueItems": true}"#).unwrap();
        for (items, is_unique) in [
            ("[1, 1.0]", false),
            ("[0, -0.0]", false),
            ("[0.5, 5e-1]", false),
            (r#"[{"a": [1], "b": 2}, {"b": 2.0, "a": [1]}]"#, false),
            ("[9007199254740992, 9007199254740993]", true),
            ("[1e300, 1e301]", true),
            (r#"[0, false, null, "", [], {}, "0"]"#, true),
            ("[[[], [[]]], [[[]], []]]", true),
        ] {
            let violations = contract.violations(&json::parse(items.as_bytes()).unwrap());
            let messages: Vec<_> = violations.iter().map(|it| it.message.as_str()).collect();
            let expected: &[&str] =
                if is_unique { &[] } else { &["value has non-unique elements"] };
            assert_eq!(messages, expected, "{items}");
            // `const` agrees about the first two items.
            let items = json::parse(items.as_bytes()).unwrap();
            let schema = serde_json::json!({"const": items[0]}).to_string();
            let violations = Contract::read(schema.as_bytes()).unwrap().violations(&items[1]);
            let message = is_unique.then(|| format!("{} was expected", items[0]));
            assert_eq!(violations.first().map(|it| it.message.clone()), message, "{items}");
        }
        let lenient = Contract::read(br#"{"uniqueItems": false}"#).unwrap();
        assert_eq!(lenient.violations(&serde_json::json!([1, 1])), []);
    }
}
