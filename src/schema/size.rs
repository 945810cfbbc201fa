//! Estimates the memory that a compiled schema needs, before the library allocates it.
//!
//! The size of the source says little about that. A short pattern can compile to a megabyte, and
//! every keyword stores its own JSON Pointer, which repeats the names of all enclosing properties.

use serde_json::Value;

/// Maximum estimated size of a compiled schema.
pub const COMPILED_BYTES_MAX: usize = 32 << 20;
/// The compiled size of one JSON value in a schema, excluding its text and its location.
const VALUE_BYTES: usize = 256;
/// The number of copies of each string and location. A location is also stored as a URI.
const COPIES: usize = 4;
/// The hash and index that an object stores for each field.
const FIELD_BYTES: usize = 32;

/// Adds up the compiled size of a schema, and fails as soon as it passes the limit.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    used: usize,
}

impl Budget {
    pub(crate) fn used(&self) -> usize {
        self.used
    }

    /// `fix` explains how to make this part of the schema smaller.
    pub(crate) fn charge(&mut self, bytes: usize, fix: &str) -> Result<(), String> {
        self.used = self.used.saturating_add(bytes);
        if self.used > COMPILED_BYTES_MAX {
            let limit = COMPILED_BYTES_MAX >> 20;
            return Err(format!("the compiled schema exceeds the limit of {limit} MiB; {fix}"));
        }
        Ok(())
    }
}

/// The estimated compiled size of a part of a schema, excluding its patterns.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Size {
    pub(crate) bytes: usize,
    /// The number of JSON values, each of which can store its location.
    values: usize,
}

impl Size {
    /// `location_bytes` is the length of the part's URI.
    pub(crate) fn of(part: &Value, location_bytes: usize) -> Self {
        let mut size = Self::default();
        size.add(part, location_bytes);
        size
    }

    /// Returns the size of a copy whose locations all have a prefix of this length.
    pub(crate) fn below(self, prefix_bytes: usize) -> usize {
        self.bytes + COPIES * prefix_bytes * self.values
    }

    fn add(&mut self, part: &Value, location_bytes: usize) {
        self.values += 1;
        self.bytes += VALUE_BYTES + COPIES * location_bytes;
        match part {
            Value::String(text) => self.bytes += COPIES * text.len(),
            Value::Array(items) => {
                for item in items {
                    self.add(item, location_bytes + "/1234".len());
                }
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    self.add(value, location_bytes + segment_bytes(name));
                }
                // `not` keeps a copy of its subschema for error messages.
                self.bytes += fields.get("not").map_or(0, heap_bytes);
            }
            _ => {}
        }
    }
}

/// Returns the length that a name adds to a JSON Pointer.
pub(crate) fn segment_bytes(name: &str) -> usize {
    let escapes = name.bytes().filter(|byte| matches!(byte, b'/' | b'~')).count();
    1 + name.len() + escapes
}

/// Estimates the memory for a copy of a value.
pub(crate) fn heap_bytes(value: &Value) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(heap_bytes).sum(),
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                FIELD_BYTES + size_of::<String>() + name.len() + heap_bytes(value)
            };
            fields.iter().map(field).sum()
        }
        _ => 0,
    };
    size_of::<Value>() + content
}
