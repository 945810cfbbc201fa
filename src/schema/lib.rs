//! Validates values against JSON Schemas (draft 2020-12 and draft-07).
//!
//! A [`Contract`] is a compiled schema. The `jsonschema` crate compiles and validates. Neither can be
//! interrupted, so this crate estimates the cost of each first, and rejects what is past a limit.
//! `size` and `document` do that for subschemas, and `pattern` for regular expressions. The estimates
//! depend on how the library works, so `tests/costly.rs` compares them with real allocations.
//! `messages` describes errors without revealing the value.
//!
//! This crate does no I/O, and never fetches a referenced schema.

#[cfg(test)]
mod builtin_tests;
mod document;
#[cfg(test)]
mod draft_7_tests;
mod equality;
mod messages;
mod pattern;
mod prompt_hints;
mod size;

use std::sync::atomic::{AtomicUsize, Ordering};

use jsonschema::error::ValidationErrorKind as Kind;
use jsonschema::{Draft, PatternOptions, ValidationError, Validator};
use llm_config_values::json;
use serde_json::Value;

use document::Document;
use document::cost::{Cost, TooCostly};
use pattern::{PATTERN_BYTES_MAX, Patterns};
use size::Budget;

pub use document::below;
pub use document::keywords::{Element, Ids, Name};
pub use size::COMPILED_BYTES_MAX;

/// Maximum number of steps to validate a value (roughly 100 ms).
const STEPS_MAX: u64 = 2_000_000;
/// Maximum memory for the errors of one value, if every assertion were to fail.
const ERRORS_BYTES_MAX: u64 = 128 << 20;
/// Limits for running inline on an async runtime thread.
const INLINE_STEPS_MAX: u64 = 10_000;
const INLINE_ERRORS_BYTES_MAX: u64 = 8 << 20;
/// The library compiles nested subschemas and references recursively.
const COMPILER_STACK_BYTES: usize = 64 << 20;
pub const VIOLATIONS_MAX: usize = 20;
const MESSAGE_BYTES_MAX: usize = 256;

/// A validation error in a value.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, utoipa::ToSchema)]
pub struct Violation {
    /// JSON Pointer (RFC 6901) to the invalid part of the value, or empty for the value itself. In
    /// a transaction, the pointer is relative to the request body.
    pub path: String,
    /// A description of the error. It never includes the value.
    pub message: String,
    #[serde(skip)]
    pub cause: Option<Cause>,
}

/// A mistake for which an interface can suggest a next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The schema only accepts chat prompts.
    NotChatPrompt,
    /// A chat prompt is written in a template language such as Jinja.
    OtherTemplateLanguage,
}

impl Violation {
    pub fn new(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self { path: path.into(), message: message.into(), cause: None }
    }
}

/// Prefixes a message with a JSON Pointer, unless the pointer is empty.
pub fn with_path(path: &str, message: &str) -> String {
    if path.is_empty() { message.to_owned() } else { format!("{path}: {message}") }
}

/// A compiled schema.
#[derive(Debug)]
pub struct Contract {
    validator: Validator,
    document: Document,
    patterns: Patterns,
    /// The compiled size, plus what the regexes may have cached since.
    bytes: AtomicUsize,
}

impl Contract {
    /// Compiles a schema, which can block the thread for most of a second. Fails if the schema is
    /// invalid or past a limit.
    pub fn read(text: &[u8]) -> Result<Self, String> {
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(COMPILER_STACK_BYTES);
            // An error would blame the schema, so panic as `thread::spawn` does.
            let compiling = thread
                .spawn_scoped(scope, || Self::compile(text))
                .unwrap_or_else(|error| panic!("failed to spawn thread: {error}"));
            compiling.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn compile(text: &[u8]) -> Result<Self, String> {
        let mut schema = json::parse(text).map_err(|error| error.to_string())?;
        if !(schema.is_object() || schema.is_boolean()) {
            return Err("must be an object or a boolean".into());
        }
        let mut budget = Budget::default();
        let (document, sources) = Document::read(&schema, &mut budget)?;
        let patterns = Patterns::compile(&sources, &mut budget)?;
        patterns.prevent_backward_search(sources, &mut schema);
        let validator = build_validator(&schema, &document, &patterns)?;
        Ok(Self { validator, document, patterns, bytes: budget.used().into() })
    }

    /// Returns an estimate of the memory in use. It starts below [`COMPILED_BYTES_MAX`], and grows
    /// as patterns are matched, because regexes keep their caches.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn cost(&self, value: &Value, steps_max: u64) -> Result<Cost, TooCostly> {
        self.document.cost(&self.patterns, value, steps_max)
    }

    /// Returns whether validation is cheap enough to run on an async runtime thread, or `None` if
    /// it would exceed the step limit.
    pub fn is_quick(&self, value: &Value) -> Option<bool> {
        self.cost(value, STEPS_MAX).ok().map(|cost| is_inline(&cost))
    }

    /// Returns whether [`Self::is_quick`] is `Some(true)`. This stops counting much earlier, so it
    /// is safe to call on an async runtime thread.
    pub fn can_run_inline(&self, value: &Value) -> bool {
        self.cost(value, INLINE_STEPS_MAX).is_ok_and(|cost| is_inline(&cost))
    }

    /// Returns whether a value could depend on the entry `key`, which may be a wildcard.
    pub fn may_reference(&self, key: &str) -> bool {
        self.document.entry_prefixes().any(|prefix| {
            key.starts_with(prefix)
                || key.strip_suffix('*').is_some_and(|stem| prefix.starts_with(stem))
        })
    }

    pub fn violations(&self, value: &Value) -> Vec<Violation> {
        self.judge(value).0
    }

    /// Validates a value and returns its violations and the entries it references. A value that is
    /// past the step limit gets [`too_costly`].
    pub fn judge(&self, value: &Value) -> (Vec<Violation>, Vec<Name>) {
        let Ok(cost) = self.cost(value, STEPS_MAX) else {
            return (vec![too_costly()], Vec::new());
        };
        self.bytes.fetch_add(cost.retained_bytes, Ordering::Relaxed);
        let mut violations =
            if self.validator.is_valid(value) { Vec::new() } else { self.explain(value, &cost) };
        let meaning = self.document.meaning(value);
        violations.extend(meaning.problems);
        violations.truncate(VIOLATIONS_MAX);
        (violations, meaning.names)
    }

    /// Describes an invalid value in as much detail as the memory limit allows.
    fn explain(&self, value: &Value, cost: &Cost) -> Vec<Violation> {
        let errors: Vec<_> = if cost.all_errors_bytes <= ERRORS_BYTES_MAX {
            self.validator.iter_errors(value).take(VIOLATIONS_MAX).collect()
        } else if cost.first_error_bytes <= ERRORS_BYTES_MAX {
            self.validator.validate(value).err().into_iter().collect()
        } else {
            Vec::new()
        };
        if errors.is_empty() {
            let message = "value doesn't match the schema, and is too large to list the errors; \
                           validate a smaller part of it to find them";
            return vec![Violation::new("", message)];
        }
        let params = self.document.prompt_params();
        let each = errors.iter().flat_map(|error| messages::violations(error, params.as_deref()));
        each.take(VIOLATIONS_MAX).collect()
    }

    /// Returns the entries that a stored value references.
    pub fn names(&self, value: &Value) -> Vec<Name> {
        // The value may predate the schema, so its cost has not necessarily been checked.
        let is_bounded = self.is_quick(value).is_some();
        if is_bounded { self.document.meaning(value).names } else { Vec::new() }
    }
}

fn is_inline(cost: &Cost) -> bool {
    cost.steps <= INLINE_STEPS_MAX && cost.all_errors_bytes <= INLINE_ERRORS_BYTES_MAX
}

/// Checks a schema against its draft's meta-schema, and compiles it.
fn build_validator(
    schema: &Value,
    document: &Document,
    patterns: &Patterns,
) -> Result<Validator, String> {
    let limits =
        PatternOptions::regex().size_limit(PATTERN_BYTES_MAX).dfa_size_limit(patterns.cache_bytes);
    // The library would enforce `format` and the `content` keywords in draft-07 only. Their cost
    // isn't counted, and its check for embedded JSON doesn't use `json::parse`.
    let mut options = jsonschema::options()
        .with_draft(document.draft)
        .with_pattern_options(limits)
        .with_keyword("uniqueItems", equality::unique_items)
        .with_keyword("const", equality::constant)
        .should_validate_formats(false)
        .without_content_media_type_support("application/json");
    for encoding in ["base16", "base32", "base32hex", "base64", "base64url"] {
        options = options.without_content_encoding_support(encoding);
    }
    options.build(schema).map_err(|error: ValidationError<'_>| {
        // The library reports every pattern that it can't compile as `not a "regex"`.
        let is_pattern = matches!(error.kind(), Kind::Format { format } if format == "regex");
        if is_pattern && let Some(reason) = &patterns.error {
            return reason.clone();
        }
        let path = truncate(error.instance_path().to_string());
        let reason = with_path(&path, &truncate(error.masked().to_string()));
        let is_tuple = path.ends_with("/items") && error.instance().is_array();
        if is_tuple && document.draft != Draft::Draft7 {
            return format!(
                "{reason}; use `prefixItems` for a tuple, or set `$schema` to draft-07"
            );
        }
        reason
    })
}

/// Returns whether a schema allows non-integer numbers. This doesn't compile the schema.
pub fn takes_fractions(text: &[u8]) -> bool {
    let Ok(schema) = json::parse(text) else { return false };
    Document::read(&schema, &mut Budget::default())
        .is_ok_and(|(document, _)| document.takes_fractions())
}

pub fn too_costly() -> Violation {
    let message = format!(
        "validation would take more than {STEPS_MAX} steps; use a smaller value or a simpler schema or pattern"
    );
    Violation::new("", message)
}

fn truncate(mut text: String) -> String {
    if text.len() > MESSAGE_BYTES_MAX {
        let end = (0..=MESSAGE_BYTES_MAX).rev().find(|at| text.is_char_boundary(*at));
        text.truncate(end.unwrap_or_default());
        text.push('…');
        text.shrink_to_fit();
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn contract(schema: &Value) -> Contract {
        Contract::read(schema.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn violation_has_path_and_hides_value() {
        let schema = json!({
            "type": "object",
            "required": ["model"],
            "properties": {
                "model": {"type": "string"},
                "temperature": {"type": "number", "maximum": 2},
                "stop": {"items": {"type": "string"}},
            },
            "additionalProperties": false,
        });
        let contract = contract(&schema);
        assert_eq!(contract.violations(&json!({"model": "m", "temperature": 0.2})), []);
        let errors = contract.violations(&json!({"temperature": 31337, "stop": ["a", 41], "x": 1}));
        let paths: Vec<&str> = errors.iter().map(|violation| violation.path.as_str()).collect();
        assert_eq!(errors.len(), 4, "{errors:?}");
        assert!(paths.contains(&"/temperature") && paths.contains(&"/stop/1"), "{paths:?}");
        assert!(errors.iter().all(|violation| !violation.message.contains("31337")), "{errors:?}");
        let long = json!({"temperature": "x".repeat(10_000), "model": 1});
        assert!(contract.violations(&long)[0].message.len() <= MESSAGE_BYTES_MAX + 3);
    }

    #[test]
    fn detects_fractional_schemas() {
        for (schema, expected) in [
            (json!({"type": "number", "minimum": 0}), true),
            (json!({"type": ["null", "number"]}), true),
            (json!({"$ref": "#/$defs/a", "$defs": {"a": {"type": "number"}}}), true),
            (json!({"type": "integer"}), false),
            (json!({"properties": {"a": {"type": "number"}}}), false),
            (json!(true), false),
        ] {
            assert_eq!(takes_fractions(schema.to_string().as_bytes()), expected, "{schema}");
        }
    }

    #[test]
    fn reports_forbidden_fields() {
        let closed = json!({"properties": {"a": {}}, "additionalProperties": false});
        let unevaluated = json!({"properties": {"a": {}}, "unevaluatedProperties": false});
        let forbidden = json!({"properties": {"b": false}, "prefixItems": [{}, false]});
        for (schema, value, message) in [
            (&closed, json!({"a": 1, "b": 2}), "`b` is not allowed"),
            (&closed, json!({"b": 1, "c": 2}), "`b`, `c` are not allowed"),
            (&unevaluated, json!({"b": 1}), "`b` is not allowed"),
            (&forbidden, json!({"b": 1}), "`b` is not allowed"),
            (&forbidden, json!([1, 2]), "item 1 is not allowed"),
        ] {
            assert_eq!(contract(schema).violations(&value)[0].message, message, "{schema}");
        }
    }

    #[test]
    fn object_comparisons_ignore_key_order() {
        let (object, reordered) = (json!({"a": 1, "b": 2}), json!({"b": 2, "a": 1}));
        for schema in
            [json!({"const": object}), json!({"enum": [object]}), json!({"enum": [1, object]})]
        {
            assert_eq!(contract(&schema).violations(&reordered), [], "{schema}");
        }
        for padding in [0, 100] {
            let items = (0..padding).map(Value::from).chain([object.clone(), reordered.clone()]);
            assert_eq!(
                contract(&json!({"uniqueItems": true})).violations(&items.collect()).len(),
                1
            );
        }
    }

    #[test]
    fn limits_number_of_violations() {
        let contract = contract(&json!({"items": {"type": "string"}}));
        assert_eq!(contract.violations(&json!(vec![1; 1000])).len(), VIOLATIONS_MAX);
    }

    #[test]
    fn rejects_invalid_schema_with_path() {
        for (schema, part) in [
            (json!(1), "must be an object"),
            (json!({"type": "text"}), "/type"),
            (json!({"properties": {"a": {"minimum": "x"}}}), "/properties/a/minimum"),
            (json!({"items": [{}]}), "use `prefixItems` for a tuple"),
            (json!({"pattern": "("}), "pattern"),
            (json!({"pattern": "(?=a)"}), "pattern"),
            (json!({"pattern": "(a{1000}){1000}"}), "pattern"),
            (json!({"$ref": "http://127.0.0.1/a"}), "external reference"),
        ] {
            let error = Contract::read(schema.to_string().as_bytes()).unwrap_err();
            assert!(error.contains(part) && error.len() < 1024, "{schema}: {error}");
        }
    }

    #[test]
    fn patterns_run_in_linear_time() {
        let contract = contract(&json!({"pattern": "^(a+)+$"}));
        let value = json!(format!("{}b", "a".repeat(100_000)));
        assert!(contract.is_quick(&value).is_some());
        assert_eq!(contract.violations(&value).len(), 1);
    }

    #[test]
    fn rejects_too_costly_value() {
        let contract =
            contract(&json!({"properties": {"a": {"allOf": [{"$ref": "#"}, {"$ref": "#"}]}}}));
        let deep_value = (0..60).fold(json!(1), |inner, _| json!({"a": inner}));
        assert_eq!(contract.is_quick(&deep_value), None);
        assert_eq!(contract.is_quick(&json!({"a": 1})), Some(true));
    }

    #[test]
    fn maximum_depth_does_not_overflow_stack() {
        // Combine the maximum value depth with the longest allowed subschema chain.
        let mut defs: serde_json::Map<String, Value> = (0..15)
            .map(|at| (format!("d{at}"), json!({"$ref": format!("#/$defs/d{}", at + 1)})))
            .collect();
        defs.insert("d15".into(), json!({"properties": {"a": {"$ref": "#/$defs/d0"}}}));
        let contract = contract(&json!({"$ref": "#/$defs/d0", "$defs": defs}));
        let deep = (0..63).fold(json!(1), |inner, _| json!({"a": inner}));
        assert_eq!(contract.is_quick(&deep), Some(true));
        assert_eq!(contract.violations(&deep), []);
    }

    #[test]
    fn compiles_in_linear_time() {
        let mut defs: serde_json::Map<String, Value> = (0..14)
            .map(|at| {
                let next = json!({"$ref": format!("#/$defs/d{}", at + 1)});
                (format!("d{at}"), json!({"properties": {"a": next, "b": next, "c": next}}))
            })
            .collect();
        defs.insert("d14".into(), json!({"type": "number"}));
        let contract = contract(&json!({"$ref": "#/$defs/d0", "$defs": defs}));
        assert_eq!(contract.violations(&json!({"a": {"b": {"c": 1}}})), []);
    }

    #[test]
    fn keys_reserved_by_serde_json_are_ordinary() {
        for key in ["$serde_json::private::RawValue", "$serde_json::private::Number"] {
            let object = json!({key: "0.5"});
            assert_eq!(contract(&json!({"type": "number"})).violations(&object).len(), 1, "{key}");
            for schema in [json!({"const": object}), json!({"enum": [object]})] {
                assert_eq!(contract(&schema).violations(&object), [], "{schema}");
                assert_eq!(contract(&schema).violations(&json!(0.5)).len(), 1, "{schema}");
            }
            let field = contract(&json!({"properties": {key: {"maxLength": 1}}}));
            assert_eq!(field.violations(&object)[0].path, format!("/{key}"));
            // This is an unknown keyword, and not the schema `false`.
            assert_eq!(contract(&json!({key: "false"})).violations(&json!(1)), [], "{key}");
            let unique = contract(&json!({"uniqueItems": true}));
            assert_eq!(unique.violations(&json!([object, 0.5])), [], "{key}");
        }
    }

    #[test]
    fn large_value_gets_fewer_details_but_is_still_rejected() {
        let name = "n".repeat(100_000);
        let value = json!({&name: vec![1; 2_000]});
        let strings = json!({"additionalProperties": {"items": {"type": "string"}}});
        let first = contract(&strings).violations(&value);
        assert_eq!(first.len(), 1);
        assert_eq!(first[0].message, r#"value is not of type "string""#);
        let summary = contract(&json!({"anyOf": [strings]})).violations(&value);
        assert!(summary[0].message.contains("too large to list the errors"), "{summary:?}");
        let numbers = json!({"additionalProperties": {"items": {"type": "number"}}});
        assert_eq!(contract(&json!({"anyOf": [strings, numbers]})).violations(&value), []);
    }

    #[test]
    fn knows_which_keys_can_be_referenced() {
        let contract = contract(&json!({"items": {"x-entry": "model/eu/"}}));
        for key in ["model/eu/chat", "model/eu/*", "model/*"] {
            assert!(contract.may_reference(key), "{key}");
        }
        for key in ["model/us/chat", "model/us/*", "prompt/a", "model"] {
            assert!(!contract.may_reference(key), "{key}");
        }
    }
}
