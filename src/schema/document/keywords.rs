//! Custom schema keywords. `x-entry` and `x-entry-id` mark a string as a reference to an entry, and
//! `x-prompt` marks an object as a prompt.

use std::collections::HashSet;

use llm_config_values::template::{self, Problem, Syntax};
use serde_json::Value;

use super::{Document, Node, NodeId, below};
use crate::{Cause, VIOLATIONS_MAX, Violation, truncate};

/// Maximum number of references in a value.
pub const NAMES_MAX: usize = 1_000;

/// A reference to an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    /// JSON Pointer into the value.
    pub path: String,
    pub key: String,
    /// Set if the reference may also be an element ID.
    pub element: Option<Element>,
    /// If set, the entry is only required in a namespace that has entries with this prefix.
    pub optional_prefix: Option<String>,
    /// Set if the reference may also be another name that LiteLLM routes, such as an alias.
    pub litellm_model: Option<String>,
}

/// A reference to an element of a list-valued entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Element {
    /// Where to look for element IDs.
    pub ids: Ids,
    pub id: String,
}

/// The location of element IDs in all entries with a key prefix.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ids {
    pub prefix: String,
    /// JSON Pointer into an element.
    pub pointer: String,
}

/// The references and prompt errors found by the custom keywords.
#[derive(Debug, Default)]
pub struct Meaning {
    pub names: Vec<Name>,
    pub problems: Vec<Violation>,
}

impl Document {
    /// Returns the value of each `x-entry` keyword.
    pub(crate) fn entry_prefixes(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter_map(|node| node.entry.as_deref())
    }

    /// Evaluates the custom keywords. This never takes more steps than validation does.
    pub(crate) fn meaning(&self, value: &Value) -> Meaning {
        let mut reader = Reader {
            nodes: &self.nodes,
            seen: HashSet::new(),
            path: String::new(),
            result: Meaning::default(),
        };
        if self.nodes.iter().any(|node| node.prompt.is_some() || node.entry.is_some()) {
            reader.visit(0, value);
        }
        let mut result = reader.result;
        if result.names.len() > NAMES_MAX {
            let message =
                format!("references more than {NAMES_MAX} entries; split it into several values");
            result.problems.push(Violation::new("", message));
            result.names.clear();
        }
        result
    }
}

struct Reader<'d> {
    nodes: &'d [Node],
    /// Visited pairs of a schema and a value's memory address. Prompts use `None` as the schema,
    /// so each is parsed only once.
    seen: HashSet<(Option<NodeId>, *const Value)>,
    path: String,
    result: Meaning,
}

impl Reader<'_> {
    fn visit(&mut self, id: NodeId, value: &Value) {
        let nodes = self.nodes;
        let Some(node) = nodes.get(id) else { return };
        if !self.seen.insert((Some(id), std::ptr::from_ref(value))) {
            return;
        }
        if let Some(checks) = node.prompt
            && self.seen.insert((None, std::ptr::from_ref(value)))
        {
            let problems = template::problems(value, checks);
            let is_foreign = !problems.is_empty()
                && Syntax::of_chat(value).is_some_and(|it| it.is_other_language);
            let cause = is_foreign.then_some(Cause::OtherTemplateLanguage);
            let room = VIOLATIONS_MAX - self.result.problems.len();
            for Problem { path, message } in problems.into_iter().take(room) {
                let path = truncate(format!("{}{path}", self.path));
                self.result.problems.push(Violation { path, message: truncate(message), cause });
            }
        }
        if let Value::String(text) = value {
            self.add(node, text);
        }
        for next in node.in_place_ids() {
            self.visit(next, value);
        }
        match value {
            Value::Object(members) if node.has_member_schemas() => {
                for (name, member) in members {
                    self.inside(name, |reader| {
                        if let Some(next) = node.surely_of_member(name) {
                            reader.visit(next, member);
                        }
                        if let Some(next) = node.names {
                            reader.visit_name(next, name);
                        }
                    });
                }
            }
            Value::Array(elements) => {
                for (index, element) in elements.iter().enumerate().take(node.elements_described())
                {
                    self.inside(&index.to_string(), |reader| {
                        for next in node.of_element(index) {
                            reader.visit(*next, element);
                        }
                    });
                }
            }
            _ => {}
        }
    }

    fn visit_name(&mut self, id: NodeId, name: &str) {
        let nodes = self.nodes;
        let Some(node) = nodes.get(id) else { return };
        self.add(node, name);
        for next in node.in_place_ids() {
            self.visit_name(next, name);
        }
    }

    fn add(&mut self, node: &Node, text: &str) {
        if let Some(prefix) = &node.entry
            && self.result.names.len() <= NAMES_MAX
        {
            let (path, key) = (self.path.clone(), format!("{prefix}{text}"));
            let element = node.entry_id.clone().map(|pointer| {
                let ids = Ids { prefix: prefix.clone(), pointer };
                Element { ids, id: text.to_owned() }
            });
            let optional_prefix = node.entry_is_optional.then(|| prefix.clone());
            let litellm_model = node.entry_is_litellm_model.then(|| text.to_owned());
            self.result.names.push(Name { path, key, element, optional_prefix, litellm_model });
        }
    }

    fn inside(&mut self, name: &str, visit: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        self.path.push_str(&below("", name));
        visit(self);
        self.path.truncate(length);
    }
}
