//! Measures the size of regular expressions and the cost of matching them.
//!
//! The regex engine builds DFA states as it reads a string. Most patterns need only a few states,
//! after which each byte costs one table lookup. A pattern such as `[ab]*a[ab]{200}c` can need a new
//! state for every byte, which is a thousand times slower. The size of a pattern doesn't predict
//! this, so [`Meter`] runs the same automaton on the string and charges for the states it builds.
//!
//! The meter reads forward. Unless a pattern starts with `^`, the engine may read backward instead,
//! and build entirely different states. [`FORWARD_ONLY`] prevents that for the `pattern` keyword. The
//! keys of `patternProperties` can't be changed, because a `$ref` can point through them, so the meter
//! charges their worst case.

use std::collections::HashMap;
use std::error::Error;

use jsonschema_regex::{Search, search_form, to_rust_regex};
use regex_automata::Input;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::NFA;
use serde_json::Value;

use crate::document::cost::{STEP_BYTES, TooCostly};
use crate::size::Budget;
use crate::{truncate, with_path};

/// Size limit for each compiled regex and for its DFA cache.
pub(crate) const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The DFA cache size that all patterns of a schema share.
const DFA_CACHES_BYTES_MAX: usize = 24 << 20;
/// A regex has one DFA cache for searching forward, and up to two for searching backward.
const DFA_CACHES: usize = 3;
/// The memory for a pattern, apart from its automata.
const PATTERN_OVERHEAD_BYTES: usize = 8 << 10;
/// The unit of work is one visit to an NFA state.
const WORK_PER_STEP: u64 = 16;
/// The work to compute a DFA transition, for each NFA state that it leads to.
const TRANSITION_WORK: u64 = 4;
/// The approximate cache memory for an empty DFA state, excluding its transitions.
const STATE_OVERHEAD_BYTES: usize = 45;
const FIX: &str = "use fewer patterns, or replace repetition counts with `maxLength`";
/// An alternative that never matches. The engine only searches backward from an anchor or a literal
/// that all alternatives share, and this one has neither.
const FORWARD_ONLY: &str = ".^|";

pub(crate) type PatternId = usize;

/// A pattern as it is written in the schema.
#[derive(Debug)]
pub(crate) struct Source {
    /// JSON Pointer into the schema.
    path: String,
    text: String,
    subject: Subject,
    /// JSON Pointers to the `pattern` keywords that have this text.
    keywords: Vec<String>,
}

/// What a pattern is matched against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    /// The string under a `pattern` keyword.
    String,
    /// The field names under `patternProperties`.
    FieldName,
}

impl Source {
    pub(crate) fn new(path: &str, text: &str, subject: Subject) -> Self {
        let path = truncate(path.to_owned());
        Self { path, text: text.to_owned(), subject, keywords: Vec::new() }
    }

    pub(crate) fn add_use(&mut self, path: String) {
        if self.subject == Subject::String {
            self.keywords.push(path);
        }
    }

    /// Returns the regex that the validator compiles, or `None` if it only counts characters.
    fn regex(&self) -> Option<String> {
        let Ok(translated) = to_rust_regex(&self.text) else { return Some(self.text.clone()) };
        match search_form(&self.text, &translated) {
            Some(Search::RepeatedClass(_)) => None,
            Some(Search::Collapsed(regex)) => Some(regex),
            None => Some(translated.into_owned()),
        }
    }

    /// Estimates the cost of parsing, which the library doesn't limit. Time is counted as the number
    /// of bytes that could be compiled in that time.
    fn parsing_bytes(&self) -> usize {
        let count = |parts: &[&str]| -> usize {
            parts.iter().map(|part| self.text.matches(part).count()).sum()
        };
        // A Unicode class expands to hundreds of ranges.
        let unicode_classes = count(&[r"\p", r"\P"]);
        let mut bytes = unicode_classes * (16 << 10);
        // Each control escape restarts the parser.
        bytes += count(&[r"\c"]) * self.text.len() * 16;
        if self.ignores_case() {
            // Case folding visits every character of a class, and these can have a million.
            let is_wide_end = |end: &&str| end.starts_with(|it: char| it == '\\' || !it.is_ascii());
            let wide_ranges = self.text.split('-').skip(1).filter(is_wide_end).count();
            bytes += (unicode_classes + wide_ranges + count(&[r"\D", r"\S", r"\W"])) * (1 << 20);
        }
        bytes
    }

    fn ignores_case(&self) -> bool {
        self.text.split("(?").skip(1).any(|group| {
            group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i')
        })
    }
}

/// The compiled patterns of a schema.
#[derive(Debug)]
pub(crate) struct Patterns {
    /// Indexed by [`PatternId`].
    all: Vec<Pattern>,
    /// The size limit for each DFA cache.
    pub(crate) cache_bytes: usize,
    /// Describes the first pattern that failed to compile. That is only an error if the validator
    /// needs a regex for it.
    pub(crate) error: Option<String>,
}

#[derive(Debug)]
struct Pattern {
    /// The validator compares a string with each alternative of a pattern such as `^(a|b)$`.
    steps: u64,
    subject: Subject,
    automaton: Option<Box<Automaton>>,
}

#[derive(Debug)]
struct Automaton {
    dfa: DFA,
    has_word_boundary: bool,
    /// Whether the validator's DFA fits in its cache.
    fits_cache: bool,
    /// The memory that each thread needs to simulate the NFA.
    scratch_bytes: usize,
}

impl Patterns {
    /// Compiles one pattern after another, and stops as soon as they exceed the budget.
    pub(crate) fn compile(sources: &[Source], budget: &mut Budget) -> Result<Self, String> {
        let cache_bytes = PATTERN_BYTES_MAX.min(DFA_CACHES_BYTES_MAX / sources.len().max(1));
        let mut patterns = Self { all: Vec::new(), cache_bytes, error: None };
        for source in sources {
            let automaton = patterns.measure(source, budget);
            let automaton = automaton.map_err(|reason| with_path(&source.path, &reason))?;
            let steps = (source.text.len() / STEP_BYTES) as u64;
            let automaton = automaton.map(Box::new);
            patterns.all.push(Pattern { steps, subject: source.subject, automaton });
        }
        Ok(patterns)
    }

    /// Rewrites the `pattern` keywords of `schema`, so that the validator searches as the meter does.
    pub(crate) fn prevent_backward_search(&self, sources: Vec<Source>, schema: &mut Value) {
        for (pattern, source) in self.all.iter().zip(sources) {
            if pattern.automaton.as_ref().is_none_or(|automaton| automaton.is_anchored()) {
                continue;
            }
            for pointer in &source.keywords {
                if let Some(Value::String(text)) = schema.pointer_mut(pointer) {
                    text.insert_str(0, FORWARD_ONLY);
                }
            }
        }
    }

    /// The validator doesn't expose the size of its regexes, so this builds the same regex first.
    fn measure(
        &mut self,
        source: &Source,
        budget: &mut Budget,
    ) -> Result<Option<Automaton>, String> {
        budget.charge(PATTERN_OVERHEAD_BYTES + source.parsing_bytes(), FIX)?;
        let Some(regex) = source.regex() else { return Ok(None) };
        let config = Regex::config()
            .nfa_size_limit(Some(PATTERN_BYTES_MAX))
            .hybrid_cache_capacity(self.cache_bytes);
        let compiled = match Regex::builder().configure(config).build(&regex) {
            Ok(compiled) => compiled,
            Err(error) => {
                self.error.get_or_insert_with(|| with_path(&source.path, &describe(&error)));
                budget.charge(error.size_limit().unwrap_or(0), FIX)?;
                return Ok(None);
            }
        };
        budget.charge(compiled.memory_usage(), FIX)?;
        let automaton = Automaton::build(&regex, &compiled, self.cache_bytes);
        if let Some(Automaton { dfa, scratch_bytes, .. }) = &automaton {
            budget.charge(dfa.get_nfa().memory_usage() + scratch_bytes, FIX)?;
        }
        Ok(automaton)
    }
}

/// Restores the patterns that an error message quotes.
pub(crate) fn as_written(message: &str) -> String {
    message.replace(&format!("\"{FORWARD_ONLY}"), "\"")
}

fn describe(error: &regex_automata::meta::BuildError) -> String {
    if error.size_limit().is_some() {
        return format!(
            "the compiled pattern exceeds the limit of {} MiB; use smaller repetition counts, or `maxLength`",
            PATTERN_BYTES_MAX >> 20
        );
    }
    // The lines before the last one repeat the pattern.
    let report = error.source().map_or_else(|| error.to_string(), ToString::to_string);
    let reason = report.lines().last().unwrap_or_default();
    format!("invalid pattern: {}", reason.trim_start_matches("error: "))
}

impl Automaton {
    fn build(regex: &str, compiled: &Regex, cache_bytes: usize) -> Option<Self> {
        let dfa = DFA::builder()
            .configure(DFA::config().cache_capacity(cache_bytes).skip_cache_capacity_check(true))
            .thompson(NFA::config().nfa_size_limit(Some(PATTERN_BYTES_MAX)))
            .build(&with_ascii_boundaries(regex))
            .ok()?;
        let nfa = dfa.get_nfa();
        let has_word_boundary = nfa.look_set_any().contains_word();
        // The simulation has two tables, each with a row per state and a column per capture slot.
        // Each slot also adds a state, which the DFA's own NFA omits.
        let slots = compiled.group_info().slot_len();
        let scratch_bytes = 2 * (nfa.states().len() + slots) * (1 + slots) * size_of::<usize>();
        // The smallest usable cache is less than twice as large as the NFA.
        let fits_cache = 2 * compiled.memory_usage() <= cache_bytes;
        Some(Self { dfa, has_word_boundary, fits_cache, scratch_bytes })
    }

    fn is_anchored(&self) -> bool {
        self.dfa.get_nfa().is_always_start_anchored()
    }

    /// Returns the cache memory for a DFA state that has no NFA states.
    fn empty_state_bytes(&self) -> usize {
        let transitions = self.dfa.byte_classes().alphabet_len().next_power_of_two();
        STATE_OVERHEAD_BYTES + transitions * size_of::<LazyStateID>()
    }
}

/// Replaces Unicode word boundaries, which a DFA can't evaluate, with ASCII word boundaries.
fn with_ascii_boundaries(regex: &str) -> String {
    const BOUNDARIES: [&str; 8] =
        ["b{start}", "b{end}", "b{start-half}", "b{end-half}", "b", "B", "<", ">"];
    let (mut result, mut rest) = (String::new(), regex);
    while let Some((before, escaped)) = rest.split_once('\\') {
        result.push_str(before);
        if let Some(boundary) = BOUNDARIES.iter().find(|name| escaped.starts_with(**name)) {
            result.extend([r"(?-u:\", boundary, ")"]);
            rest = &escaped[boundary.len()..];
        } else {
            let mut chars = escaped.chars();
            result.push('\\');
            result.extend(chars.next());
            rest = chars.as_str();
        }
    }
    result + rest
}

/// Measures all matches for one value. It starts without any DFA states, so the result doesn't
/// depend on what the node has validated before.
pub(crate) struct Meter<'p> {
    patterns: &'p Patterns,
    remaining_work: u64,
    states: HashMap<PatternId, States>,
}

/// The DFA states that have been built for one pattern.
struct States {
    cache: Cache,
    /// The approximate number of NFA states in each DFA state.
    sizes: HashMap<LazyStateID, u64>,
    /// The total length of the matched strings, plus one for the end of each.
    bytes_read: usize,
}

impl States {
    fn size(&self, state: LazyStateID) -> u64 {
        self.sizes.get(&state).copied().unwrap_or(1)
    }

    fn compute(
        &mut self,
        automaton: &Automaton,
        from: LazyStateID,
        byte: u8,
    ) -> Result<LazyStateID, TooCostly> {
        let bytes_before = self.cache.memory_usage();
        let next = automaton.dfa.next_state(&mut self.cache, from, byte).map_err(|_| TooCostly)?;
        // The library doesn't expose a state's size, but stores about one byte per NFA state.
        let empty_bytes = automaton.empty_state_bytes();
        if let Some(size) = self.cache.memory_usage().checked_sub(bytes_before + empty_bytes) {
            self.sizes.insert(next, size as u64);
        }
        Ok(next)
    }
}

impl<'p> Meter<'p> {
    pub(crate) fn new(patterns: &'p Patterns, steps_max: u64) -> Self {
        let remaining_work = steps_max.saturating_mul(WORK_PER_STEP);
        Self { patterns, remaining_work, states: HashMap::new() }
    }

    /// Returns how much the validator's caches can grow if it repeats these matches. It may search
    /// backward and build other states than the meter did, so assume one new state for each byte.
    pub(crate) fn retained_bytes(&self) -> usize {
        let retained = |(id, states): (&PatternId, &States)| {
            let automaton = self.patterns.all.get(*id)?.automaton.as_ref()?;
            let state_bytes =
                automaton.empty_state_bytes() + automaton.dfa.get_nfa().states().len();
            let cache_bytes = self.patterns.cache_bytes.min(states.bytes_read * state_bytes);
            Some(automaton.scratch_bytes + DFA_CACHES * cache_bytes)
        };
        self.states.iter().filter_map(retained).sum()
    }

    /// Returns the steps needed to match `text`, in addition to the steps for reading it.
    pub(crate) fn steps(&mut self, id: PatternId, text: &str) -> Result<u64, TooCostly> {
        let Some(pattern) = self.patterns.all.get(id) else { return Ok(0) };
        let Some(automaton) = &pattern.automaton else { return Ok(pattern.steps) };
        let dfa = &automaton.dfa;
        let states = self.states.entry(id).or_insert_with(|| States {
            cache: dfa.create_cache(),
            sizes: HashMap::new(),
            bytes_read: 0,
        });
        states.bytes_read += text.len() + 1;
        // In these cases, the regex engine can't use its DFA and visits the NFA states for every byte.
        let simulates_nfa =
            !automaton.fits_cache || (automaton.has_word_boundary && !text.is_ascii());
        let start = dfa.start_state_forward(&mut states.cache, &Input::new(text));
        let mut state = start.map_err(|_| TooCostly)?;
        let mut work = 0;
        if pattern.subject == Subject::FieldName && !automaton.is_anchored() {
            // At worst, a backward search visits every NFA state for every byte.
            work += (dfa.get_nfa().states().len() * text.len()) as u64;
        }
        for byte in text.bytes() {
            // A tagged state means that the pattern has matched, or can no longer match.
            if state.is_tagged() || work > self.remaining_work {
                break;
            }
            let mut next = dfa.next_state_untagged(&states.cache, state, byte);
            if next.is_unknown() {
                next = states.compute(automaton, state, byte)?;
                work += WORK_PER_STEP + TRANSITION_WORK * states.size(next);
            } else if simulates_nfa {
                work += states.size(next);
            }
            state = next;
        }
        self.remaining_work = self.remaining_work.checked_sub(work).ok_or(TooCostly)?;
        Ok(pattern.steps + work / WORK_PER_STEP)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{Contract, STEPS_MAX, Violation};

    const SLOW: &str = "[ab]*a[ab]{200}c";

    /// Uses a twentieth of the step limit, so that 50 kB stands for a value of the maximum size.
    fn is_accepted(schema: &Value, value: &Value) -> bool {
        let contract = Contract::read(schema.to_string().as_bytes()).unwrap();
        contract.cost(value, STEPS_MAX / 20).is_ok()
    }

    fn non_repeating(length: usize) -> String {
        let digits: String = (0..length).map(|number| format!("{number:b}")).collect();
        digits[..length].replace('0', "a").replace('1', "b")
    }

    #[test]
    fn rejects_slow_match_under_every_keyword() {
        let text = non_repeating(50_000);
        for (schema, value) in [
            (json!({"pattern": SLOW}), json!(text)),
            (json!({"pattern": format!(r"\b{SLOW}")}), json!(format!("é {}", "a".repeat(50_000)))),
            (json!({"patternProperties": {SLOW: true}}), json!({&text: 1})),
            (json!({"propertyNames": {"not": {"pattern": SLOW}}}), json!({&text: 1})),
        ] {
            assert!(!is_accepted(&schema, &value), "{schema}");
        }
        assert!(is_accepted(&json!({"pattern": SLOW}), &json!(non_repeating(500))));
    }

    #[test]
    fn charges_worst_case_for_unanchored_name_pattern() {
        let value = json!({non_repeating(50_000): 1});
        assert!(!is_accepted(&json!({"patternProperties": {"c[ab]{200}a[ab]*$": true}}), &value));
        assert!(is_accepted(&json!({"patternProperties": {"^c[ab]{200}a[ab]*$": true}}), &value));
        assert!(is_accepted(&json!({"patternProperties": {".+": true}}), &value));
    }

    #[test]
    fn forward_search_has_the_same_results_and_messages() {
        for (pattern, matching, other) in [
            (r"\.json$", "a.json", "a.json\n"),
            ("^a|b$", "cb", "ca"),
            ("(?m)^b", "a\nb", "\nab"),
            ("a{2,9}@", "baaa@", "a@"),
        ] {
            let schema = json!({"items": {"pattern": pattern}, "contains": {"pattern": pattern}});
            let contract = Contract::read(schema.to_string().as_bytes()).unwrap();
            let violations = contract.violations(&json!([matching, other]));
            assert_eq!(
                violations,
                [Violation::new("/1", format!("value does not match \"{pattern}\""))]
            );
        }
    }

    #[test]
    fn accepts_ordinary_patterns_on_large_values() {
        let prose = json!("Reply to the café's 12 customers in a kind way. ".repeat(1_000));
        for pattern in [
            r"^[\s\S]{1,1000000}$",
            r"^[\p{L}\p{N}\p{P} ]+$",
            r"(?i)\b(password|secret|api[_-]?key|token)\b",
            r"sk-[A-Za-z0-9]{48}",
            r"[\w.+-]{1,64}@[\w-]{1,63}\.[a-z]{2,24}",
            r"\{\{\s*\w+\s*\}\}",
            r"^(\S+\s*)*$",
        ] {
            assert!(is_accepted(&json!({"pattern": pattern}), &prose), "{pattern}");
        }
        let hosts: Vec<String> = (0..2_500).map(|n| format!("host-{n}.example.org")).collect();
        let schema = json!({"items": {"pattern": r"^([a-z0-9-]{1,63}\.){1,8}[a-z]{2,63}$"}});
        assert!(is_accepted(&schema, &json!(hosts)));
    }

    #[test]
    fn explains_why_a_pattern_is_rejected() {
        for (pattern, reason) in [
            ("(a{1000}){1000}", "the compiled pattern exceeds the limit of 1 MiB"),
            ("(", "invalid pattern: unclosed group"),
            ("(?=a)", "invalid pattern: look-around"),
            (r"(a)\1", "invalid pattern: backreferences are not supported"),
        ] {
            let in_names = format!("/patternProperties/{pattern}");
            for (schema, path) in [
                (json!({"items": {"pattern": pattern}}), "/items/pattern"),
                (json!({"patternProperties": {pattern: false}}), &in_names),
                (
                    json!({"patternProperties": {pattern: {}}, "additionalProperties": false}),
                    &in_names,
                ),
            ] {
                let error = Contract::read(schema.to_string().as_bytes()).unwrap_err();
                assert!(error.starts_with(&format!("{path}: {reason}")), "{schema}: {error}");
            }
        }
    }

    #[test]
    fn escaped_backslash_is_not_a_boundary() {
        assert_eq!(with_ascii_boundaries(r"\ba\\b\.\b{end}"), r"(?-u:\b)a\\b\.(?-u:\b{end})");
    }
}
