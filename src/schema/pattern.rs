//! Measures the cost of matching a regular expression, and explains why one fails to compile.
//!
//! The regex engine builds DFA states as it reads a string. Most patterns need only a few states,
//! after which each byte costs one table lookup. A pattern such as `[ab]*a[ab]{200}c` can need a new
//! state for every byte, which is a thousand times slower. The size of a pattern doesn't predict
//! this, so [`Meter`] runs the same automaton on the string and charges for the states it builds.

use std::collections::HashMap;
use std::error::Error;
use std::sync::OnceLock;

use jsonschema_regex::{Search, search_form, to_rust_regex};
use regex_automata::Input;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::NFA;

use crate::document::TooCostly;
use crate::{truncate, with_path};

/// Size limit for each compiled regex and for its DFA cache.
pub(crate) const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The unit of work is one visit to an NFA state.
const WORK_PER_STEP: u64 = 16;
/// The work to compute a DFA transition, for each NFA state that it leads to.
const TRANSITION_WORK: u64 = 4;
/// The approximate cache memory for an empty DFA state, excluding its transitions.
const STATE_OVERHEAD_BYTES: usize = 45;

#[derive(Debug)]
pub(crate) struct Pattern {
    /// JSON Pointer into the schema.
    path: String,
    source: String,
    /// Built on first use.
    automaton: OnceLock<Option<Box<Automaton>>>,
}

#[derive(Debug)]
struct Automaton {
    dfa: DFA,
    has_word_boundary: bool,
}

impl Pattern {
    pub(crate) fn new(path: String, source: String) -> Self {
        Self { path: truncate(path), source, automaton: OnceLock::new() }
    }

    /// Returns the regex that the validator compiles, or `None` if it only counts characters.
    fn regex(&self) -> Option<String> {
        let Ok(translated) = to_rust_regex(&self.source) else { return Some(self.source.clone()) };
        match search_form(&self.source, &translated) {
            Some(Search::RepeatedClass(_)) => None,
            Some(Search::Collapsed(regex)) => Some(regex),
            None => Some(translated.into_owned()),
        }
    }

    /// Returns the reason that the pattern fails to compile, if it does.
    pub(crate) fn error(&self) -> Option<String> {
        use regex_automata::meta::Regex;

        let config = Regex::config().nfa_size_limit(Some(PATTERN_BYTES_MAX));
        let error = Regex::builder().configure(config).build(&self.regex()?).err()?;
        let message = if error.size_limit().is_some() {
            format!(
                "the compiled pattern exceeds the limit of {} MiB; use smaller repetition counts, or `maxLength`",
                PATTERN_BYTES_MAX >> 20
            )
        } else {
            // The lines before the last one repeat the pattern.
            let report = error.source()?.to_string();
            format!("invalid pattern: {}", report.lines().last()?.trim_start_matches("error: "))
        };
        Some(with_path(&self.path, &message))
    }

    fn automaton(&self) -> Option<&Automaton> {
        let build = || {
            let dfa = DFA::builder()
                .configure(
                    DFA::config().cache_capacity(PATTERN_BYTES_MAX).skip_cache_capacity_check(true),
                )
                .thompson(NFA::config().nfa_size_limit(Some(PATTERN_BYTES_MAX)))
                .build(&with_ascii_boundaries(&self.regex()?))
                .ok()?;
            let has_word_boundary = dfa.get_nfa().look_set_any().contains_word();
            Some(Box::new(Automaton { dfa, has_word_boundary }))
        };
        self.automaton.get_or_init(build).as_deref()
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
pub(crate) struct Meter {
    remaining_work: u64,
    states: HashMap<*const Pattern, States>,
}

/// The DFA states that have been built for one pattern.
struct States {
    cache: Cache,
    /// The approximate number of NFA states in each DFA state.
    sizes: HashMap<LazyStateID, u64>,
}

impl States {
    fn size(&self, state: LazyStateID) -> u64 {
        self.sizes.get(&state).copied().unwrap_or(1)
    }

    fn compute(
        &mut self,
        dfa: &DFA,
        from: LazyStateID,
        byte: u8,
    ) -> Result<LazyStateID, TooCostly> {
        let bytes_before = self.cache.memory_usage();
        let next = dfa.next_state(&mut self.cache, from, byte).map_err(|_| TooCostly)?;
        // The library doesn't expose a state's size, but stores about one byte per NFA state.
        let transitions = dfa.byte_classes().alphabet_len().next_power_of_two();
        let empty_bytes = STATE_OVERHEAD_BYTES + transitions * size_of::<LazyStateID>();
        if let Some(size) = self.cache.memory_usage().checked_sub(bytes_before + empty_bytes) {
            self.sizes.insert(next, size as u64);
        }
        Ok(next)
    }
}

impl Meter {
    pub(crate) fn new(steps_max: u64) -> Self {
        Self { remaining_work: steps_max.saturating_mul(WORK_PER_STEP), states: HashMap::new() }
    }

    /// Returns the steps needed to match `text`, in addition to the steps for reading it.
    pub(crate) fn steps(&mut self, pattern: &Pattern, text: &str) -> Result<u64, TooCostly> {
        let Some(Automaton { dfa, has_word_boundary }) = pattern.automaton() else { return Ok(0) };
        let states = self
            .states
            .entry(std::ptr::from_ref(pattern))
            .or_insert_with(|| States { cache: dfa.create_cache(), sizes: HashMap::new() });
        // In this case, the regex engine can't use its DFA and visits the NFA states for every byte.
        let simulates_nfa = *has_word_boundary && !text.is_ascii();
        let start = dfa.start_state_forward(&mut states.cache, &Input::new(text));
        let (mut state, mut work) = (start.map_err(|_| TooCostly)?, 0);
        for byte in text.bytes() {
            // A tagged state means that the pattern has matched, or can no longer match.
            if state.is_tagged() || work > self.remaining_work {
                break;
            }
            let mut next = dfa.next_state_untagged(&states.cache, state, byte);
            if next.is_unknown() {
                next = states.compute(dfa, state, byte)?;
                work += WORK_PER_STEP + TRANSITION_WORK * states.size(next);
            } else if simulates_nfa {
                work += states.size(next);
            }
            state = next;
        }
        self.remaining_work = self.remaining_work.checked_sub(work).ok_or(TooCostly)?;
        Ok(work / WORK_PER_STEP)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::document::Document;
    use crate::{Contract, STEPS_MAX};

    const SLOW: &str = "[ab]*a[ab]{200}c";

    /// Uses a twentieth of the step limit, so that 50 kB stands for a value of the maximum size.
    fn is_accepted(schema: &Value, value: &Value) -> bool {
        Document::read(schema).unwrap().cost(value, STEPS_MAX / 20).is_ok()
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
