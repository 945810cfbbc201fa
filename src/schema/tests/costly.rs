//! Compiles and validates the costliest known schemas and values, and compares the real allocations
//! with the crate's estimates. A new version of the `jsonschema` crate can invalidate those.
#![allow(unsafe_code, reason = "a global allocator is the only way to measure the library")]
#![allow(clippy::unwrap_used, reason = "test-only code")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use llm_config_schema::{Contract, too_costly};
use serde_json::{Map, Value, json};

const SCHEMA_BYTES: usize = 64 << 10;
const VALUE_BYTES: usize = 1 << 20;
const PEAK_BYTES: usize = 256 << 20;
/// The stack of an async runtime thread.
const STACK_BYTES: usize = 2 << 20;
const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);
/// The counters are global, so only one test can measure at a time.
static MEASURING: Mutex<()> = Mutex::new(());

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: Every call is passed to the system allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let allocated = ALLOCATED.fetch_add(layout.size(), Relaxed) + layout.size();
        // Fail the allocation, so that a regression doesn't exhaust the machine's memory.
        if allocated > 4 * PEAK_BYTES {
            return std::ptr::null_mut();
        }
        PEAK.fetch_max(allocated, Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[derive(Debug, PartialEq)]
enum Outcome {
    SchemaTooLarge,
    TooCostly,
    Invalid,
    Valid,
}

/// Runs a test's cases on a thread with a node's stack size.
fn measured(cases: impl FnOnce() + Send + 'static) {
    let _only_test = MEASURING.lock();
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(cases).unwrap().join().unwrap();
}

#[track_caller]
fn outcome(schema: Value, value: Value) -> Outcome {
    let text = schema.to_string();
    assert!(text.len() <= SCHEMA_BYTES, "the schema has {} bytes", text.len());
    assert!(value.to_string().len() <= VALUE_BYTES, "the value is too large");
    let before = ALLOCATED.load(Relaxed);
    PEAK.store(before, Relaxed);
    let outcome = match Contract::read(text.as_bytes()) {
        Err(reason) => {
            assert!(reason.contains("the compiled schema exceeds the limit"), "{reason}");
            Outcome::SchemaTooLarge
        }
        Ok(contract) => {
            let violations = contract.violations(&value);
            let kept = ALLOCATED.load(Relaxed).saturating_sub(before);
            // The library compiles its meta-schemas once.
            let estimate = contract.memory_bytes() + (1 << 20);
            assert!(kept <= estimate, "kept {kept} bytes, but estimated {estimate}");
            match &violations[..] {
                [] => Outcome::Valid,
                [only] if *only == too_costly() => Outcome::TooCostly,
                _ => Outcome::Invalid,
            }
        }
    };
    let peak = PEAK.load(Relaxed) - before;
    assert!(peak <= PEAK_BYTES, "allocated {} MiB", peak >> 20);
    outcome
}

fn all_of(count: usize, schema: impl Fn(usize) -> Value) -> Value {
    json!({"allOf": (0..count).map(schema).collect::<Vec<_>>()})
}

fn nested(depth: usize, innermost: Value, wrap: impl Fn(Value) -> Value) -> Value {
    (0..depth).fold(innermost, |inner, _| wrap(inner))
}

fn reference(number: usize) -> Value {
    json!({"$ref": format!("#/$defs/{number}")})
}

/// Returns a schema that starts a chain of definitions. `link` wraps the reference to the next one.
fn chain(length: usize, link: impl Fn(Value) -> Value) -> Value {
    let links = (0..length).map(|number| (number.to_string(), link(reference(number + 1))));
    let mut definitions: Map<String, Value> = links.collect();
    definitions.insert(length.to_string(), json!({"type": "null"}));
    json!({"$ref": "#/$defs/0", "$defs": definitions})
}

/// Returns a string of `a` and `b` in which few substrings repeat.
fn non_repeating(length: usize) -> String {
    let digits: String = (0..length).map(|number| format!("{number:b}")).collect();
    digits[..length].replace('0', "a").replace('1', "b")
}

#[test]
fn rejects_many_large_patterns() {
    measured(|| {
        let schema =
            all_of(1_500, |number| json!({"pattern": format!(r"^\p{{L}}{{1,18}}{number}")}));
        assert_eq!(outcome(schema, json!("a")), Outcome::SchemaTooLarge);
        // Copies of one pattern are compiled once.
        let schema = all_of(1_500, |_| json!({"pattern": r"^\p{L}{1,18}1"}));
        assert_eq!(outcome(schema, json!("a1")), Outcome::Valid);
    });
}

#[test]
fn rejects_patterns_that_are_costly_to_parse_or_simulate() {
    measured(|| {
        for pattern in [
            r"\pL".repeat(16_000),
            r"\cA".repeat(16_000),
            format!("(?i){}", r"[a\S]".repeat(10_000)),
            format!(r"\b{}", "(.)".repeat(500)),
        ] {
            assert_eq!(outcome(json!({"pattern": pattern}), json!("é")), Outcome::SchemaTooLarge);
        }
    });
}

#[test]
fn counts_the_caches_that_regexes_keep() {
    measured(|| {
        // The engine matches these from the end, where every byte needs a new state.
        let pattern = |number| format!("{number}[ab]{{20}}a[ab]*$");
        let schema = all_of(100, |number| json!({"patternProperties": {pattern(number): false}}));
        assert_eq!(outcome(schema, json!({non_repeating(1_000): 1})), Outcome::Valid);
    });
}

#[test]
fn rejects_schemas_that_multiply_when_compiled() {
    measured(|| {
        let long_name = "n".repeat(30_000);
        let many = all_of(10_000, |_| json!({}));
        let mut fan_out = chain(7, |next| all_of(10, |_| next.clone()));
        fan_out["unevaluatedProperties"] = json!(false);
        let anchor = json!({"$dynamicAnchor": "a"});
        let anchors: Map<_, _> =
            (0..900).map(|number| (number.to_string(), anchor.clone())).collect();
        let mut ambiguous = all_of(1_500, |_| json!({"$dynamicRef": "#a"}));
        ambiguous["$defs"] = anchors.into();
        let names = (0..2_000).map(|number| (number.to_string(), json!({})));
        let mut merged = all_of(1_500, |_| reference(0));
        merged["$defs"] = json!({"0": {"properties": names.collect::<Map<_, _>>()}});
        // Each order in which these definitions can reference each other is compiled separately.
        let mut closed = all_of(11, reference);
        closed["unevaluatedProperties"] = json!(false);
        let orders = chain(11, |_| json!({"additionalProperties": closed}));
        for schema in [
            orders,
            merged,
            json!({"properties": {&long_name: many}}),
            json!({"$id": format!("https://example.org/{long_name}"), "items": many}),
            fan_out,
            ambiguous,
        ] {
            assert_eq!(outcome(schema, json!({})), Outcome::SchemaTooLarge);
        }
    });
}

#[test]
fn error_in_a_deep_schema_stays_small() {
    measured(|| {
        let invalid = json!({"type": vec![0; 15_000]});
        let mut schema = nested(60, invalid, |inner| json!({"items": inner}));
        schema["$schema"] = json!(DRAFT_7);
        let before = ALLOCATED.load(Relaxed);
        PEAK.store(before, Relaxed);
        let error = Contract::read(schema.to_string().as_bytes()).unwrap_err();
        assert!(error.starts_with("/items"), "{error}");
        assert!(PEAK.load(Relaxed) - before <= PEAK_BYTES);
    });
}

#[test]
fn deep_schemas_fit_the_stack() {
    measured(|| {
        let deep = |next| nested(60, next, |inner| json!({"items": inner}));
        assert_eq!(outcome(chain(60, deep), json!([])), Outcome::Valid);
        // Compiled from the end, each definition owns the next one, and drops it recursively.
        let mut reversed = chain(90, deep);
        reversed["allOf"] = (0..90).rev().map(reference).collect();
        let root = json!({"allOf": reversed["allOf"], "$defs": reversed["$defs"]});
        assert_eq!(outcome(root, json!([])), Outcome::Valid);
        let closed = |next| json!({"unevaluatedItems": false, "allOf": [{"contains": next}]});
        assert_eq!(outcome(chain(40, closed), json!(1)), Outcome::Valid);
    });
}

#[test]
fn deep_values_fit_the_stack() {
    measured(|| {
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let innermost = json!({"type": "array", "items": {"$ref": "#"}});
            let schema = nested(15, innermost, |inner| json!({keyword: [inner]}));
            let value = nested(64, json!(1), |inner| json!([inner]));
            assert_eq!(outcome(schema, value), Outcome::Invalid, "{keyword}");
        }
    });
}

#[test]
fn errors_stay_within_the_memory_limit() {
    measured(|| {
        let digits = || json!(vec![1; 100_000]);
        // Each error of an alternative has a copy of the value.
        let copies = json!({"anyOf": vec![json!({"type": "null"}); 3_000]});
        assert_eq!(outcome(copies, digits()), Outcome::Invalid);
        // Each error has a path.
        let long_path = json!({"n".repeat(500_000): digits()});
        let schema = json!({"additionalProperties": {"items": false}});
        assert_eq!(outcome(schema, long_path), Outcome::Invalid);
        // Each error has a copy of the subschema.
        let schema = json!({"items": {"not": {"examples": vec![0; 10_000]}}});
        assert_eq!(outcome(schema, digits()), Outcome::Invalid);
        let names: Vec<_> = (0..200).map(|number| number.to_string()).collect();
        let objects = json!(vec![json!({}); 50_000]);
        assert_eq!(outcome(json!({"items": {"required": names}}), objects), Outcome::Invalid);
    });
}

#[test]
fn references_stay_within_the_memory_limit() {
    measured(|| {
        let schema = all_of(1_000, |_| json!({"x-entry": "model/"}));
        assert_eq!(outcome(schema, json!("n".repeat(1_000_000))), Outcome::TooCostly);
        let schema = json!({"additionalProperties": {"items": {"x-entry": "model/"}}});
        let long_path = json!({"n".repeat(900_000): vec!["a"; 1_000]});
        assert_eq!(outcome(schema, long_path), Outcome::TooCostly);
    });
}

/// Without a limit or a linear algorithm, each of these runs for minutes.
#[test]
fn work_is_linear_in_the_counted_steps() {
    measured(|| {
        let digits = || json!(vec![1; 100_000]);
        let mut empty = all_of(15_000, |_| json!({}));
        empty["x-entry"] = json!("model/");
        assert_eq!(outcome(empty, digits()), Outcome::Valid);
        let unique = all_of(2_000, |_| json!({"uniqueItems": true}));
        assert_eq!(outcome(unique, json!([digits(), 1])), Outcome::TooCostly);
        // These items differ only in their nesting.
        let item = |number: usize| -> Value {
            (0..14)
                .map(|bit| if number >> bit & 1 == 1 { json!([[]]) } else { json!([]) })
                .collect()
        };
        let items = (0..16_384).map(item).collect();
        assert_eq!(outcome(json!({"uniqueItems": true}), items), Outcome::Valid);
        let routes = chain(6, |next| all_of(30, |_| next.clone()));
        let branches = json!({"oneOf": vec![reference(0); 3], "$defs": routes["$defs"]});
        assert_eq!(outcome(branches, json!({})), Outcome::TooCostly);
        // Read forward, these need one DFA state. Read backward, they need one for every byte.
        for ending in ["$", "END", "END[0-9]"] {
            let pattern = |number| format!("[c-z]{{{}}}[ab]{{2000}}a[ab]*{ending}", number + 1);
            let schema = all_of(5, |number| json!({"not": {"pattern": pattern(number)}}));
            let text = non_repeating(1_000_000) + ending.trim_end_matches(['$']);
            assert_eq!(outcome(schema, json!(text)), Outcome::Valid, "{ending}");
        }
        let tiny = json!({"items": {"multipleOf": 3e-300}});
        assert_eq!(outcome(tiny, json!(vec![1e300; 100_000])), Outcome::TooCostly);
    });
}
