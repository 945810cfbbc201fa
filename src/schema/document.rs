//! A schema as a graph of subschemas, which is used to estimate costs and to evaluate the custom
//! keywords. The `jsonschema` crate performs the actual validation.

mod copies;
pub(super) mod cost;
pub(super) mod keywords;
mod parse;

use std::collections::{HashMap, HashSet};

use jsonschema::Draft;
use llm_config_values::template::Checks;
use serde_json::Value;

use crate::pattern::{PatternId, Source};
use crate::size::{Budget, Size};

/// Maximum length of a chain of subschemas applied to the same value. Each one uses a stack frame.
const IN_PLACE_MAX: u32 = 16;

type NodeId = usize;

/// How a subschema that applies to the same value is attached to its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    Reference,
    /// A branch of `anyOf` or `oneOf`.
    Alternative,
    /// A branch of `allOf`.
    Conjunct,
    Nested,
}

#[derive(Debug, Default)]
struct Node {
    /// The steps for this schema's own keywords.
    weight: u64,
    /// The maximum number of errors from this schema's own keywords.
    assertions: u64,
    /// The size of the operands that those errors copy.
    quoted_bytes: u64,
    /// The length that this schema adds to its parent's path.
    segment_bytes: usize,
    /// The length of this schema's JSON Pointer.
    pointer_bytes: usize,
    /// The compiled size of this schema and the subschemas nested in it.
    size: Size,
    /// How many of those errors copy the value, even outside an alternative.
    copying_assertions: u64,
    reads_text: bool,
    pattern: Option<PatternId>,
    /// The `multipleOf` keyword, unless it is an integer.
    fractional_divisor: Option<f64>,
    compares_elements: bool,
    has_unevaluated_items: bool,
    in_place: Vec<(Link, NodeId)>,
    properties: HashMap<String, NodeId>,
    /// The keys of `patternProperties`.
    name_patterns: Vec<PatternId>,
    /// The values of `patternProperties`.
    pattern_members: Vec<NodeId>,
    /// The schema for fields that are not listed in `properties`.
    other_members: Option<NodeId>,
    unevaluated_members: Option<NodeId>,
    names: Option<NodeId>,
    prefix: Vec<NodeId>,
    /// The schema for the items after `prefix`.
    other_elements: Option<NodeId>,
    /// Schemas that can apply to an item at any index, such as `contains`.
    any_element: Vec<NodeId>,
    /// The `x-entry` keyword, which is the key prefix of the referenced entry.
    entry: Option<String>,
    /// The `x-entry-id` keyword, which points to an element ID that can also be used to reference
    /// the entry.
    entry_id: Option<String>,
    /// The `x-entry-optional` keyword.
    entry_is_optional: bool,
    /// The `x-entry-litellm` keyword.
    entry_is_litellm_model: bool,
    /// The `x-prompt` and `x-prompt-version` keywords.
    prompt: Option<Checks>,
    /// Whether `type` includes `number`.
    number: bool,
}

impl Node {
    fn has_member_schemas(&self) -> bool {
        !self.properties.is_empty()
            || self.unnamed_members().next().is_some()
            || self.names.is_some()
    }

    /// Returns the schemas that apply to fields without naming them.
    fn unnamed_members(&self) -> impl Iterator<Item = &NodeId> {
        self.pattern_members.iter().chain(&self.other_members).chain(&self.unevaluated_members)
    }

    /// Returns the schemas that may apply to a field.
    fn of_member(&self, name: &str) -> impl Iterator<Item = &NodeId> {
        let own = self.properties.get(name).or(self.other_members.as_ref());
        own.into_iter().chain(&self.pattern_members).chain(&self.unevaluated_members)
    }

    /// Returns the schema that is certain to apply to a field. `patternProperties` are not
    /// evaluated.
    fn surely_of_member(&self, name: &str) -> Option<NodeId> {
        let own = self.properties.get(name).copied();
        let has_only_names = self.pattern_members.is_empty() && self.unevaluated_members.is_none();
        if has_only_names { own.or(self.other_members) } else { own }
    }

    /// Returns the number of leading array items that have a schema.
    fn elements_described(&self) -> usize {
        let describes_all = self.other_elements.is_some() || !self.any_element.is_empty();
        if describes_all { usize::MAX } else { self.prefix.len() }
    }

    fn of_element(&self, index: usize) -> impl Iterator<Item = &NodeId> {
        let own = self.prefix.get(index).or(self.other_elements.as_ref());
        own.into_iter().chain(&self.any_element)
    }

    fn in_place_ids(&self) -> impl Iterator<Item = NodeId> {
        self.in_place.iter().map(|(_, id)| *id)
    }

    fn has_unevaluated(&self) -> bool {
        self.unevaluated_members.is_some() || self.has_unevaluated_items
    }
}

#[derive(Debug)]
pub(super) struct Document {
    pub(super) draft: Draft,
    /// The root is first.
    nodes: Vec<Node>,
}

impl Document {
    /// Reads a schema, and charges `budget` for everything except its patterns. Also returns the distinct
    /// patterns, indexed by [`PatternId`].
    pub(super) fn read(schema: &Value, budget: &mut Budget) -> Result<(Self, Vec<Source>), String> {
        let (document, patterns) = parse::Parser::new(schema, budget)?.document()?;
        let mut lengths = HashMap::new();
        for id in 0..document.nodes.len() {
            document.chain_length(id, 0, &mut lengths)?;
        }
        document.charge_copies(budget)?;
        Ok((document, patterns))
    }

    /// Returns the names under `params`, or `None` if the schema doesn't describe a prompt.
    pub(super) fn prompt_params(&self) -> Option<Vec<&str>> {
        let is_prompt =
            |root: &&Node| root.prompt.is_some() && root.properties.contains_key("messages");
        let params = self.nodes.first().filter(is_prompt)?.properties.get("params")?;
        Some(self.nodes.get(*params)?.properties.keys().map(String::as_str).collect())
    }

    /// Returns whether the schema allows non-integer numbers.
    pub(super) fn takes_fractions(&self) -> bool {
        let (mut queue, mut seen) = (vec![0], HashSet::new());
        while let Some(id) = queue.pop() {
            let Some(node) = self.nodes.get(id).filter(|_| seen.insert(id)) else { continue };
            if node.number {
                return true;
            }
            queue.extend(node.in_place_ids());
        }
        false
    }

    /// Returns the length of the longest chain of subschemas that `id` applies to the same value,
    /// and rejects cycles and overly long chains. In `lengths`, `None` marks a schema that is still
    /// being visited.
    fn chain_length(
        &self,
        id: NodeId,
        depth: u32,
        lengths: &mut HashMap<NodeId, Option<u32>>,
    ) -> Result<u32, String> {
        match lengths.get(&id) {
            Some(Some(length)) => return Ok(*length),
            Some(None) => {
                return Err("contains a reference cycle that never descends into the value".into());
            }
            None => {}
        }
        // This check also bounds the recursion depth.
        if depth > IN_PLACE_MAX {
            return Err(too_long());
        }
        lengths.insert(id, None);
        let mut length = 0;
        for next in self.nodes.get(id).into_iter().flat_map(Node::in_place_ids) {
            length = length.max(1 + self.chain_length(next, depth + 1, lengths)?);
        }
        if length > IN_PLACE_MAX {
            return Err(too_long());
        }
        lengths.insert(id, Some(length));
        Ok(length)
    }
}

fn too_long() -> String {
    format!("has a chain of more than {IN_PLACE_MAX} subschemas applied to the same value")
}

/// Appends a name to a JSON Pointer.
pub fn below(pointer: &str, name: &str) -> String {
    format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, json};

    use super::*;

    fn read(schema: &Value) -> Result<Document, String> {
        Document::read(schema, &mut Budget::default()).map(|(document, _)| document)
    }

    #[test]
    fn rejects_cycles_and_long_chains() {
        for schema in [
            json!({"$ref": "#"}),
            json!({"allOf": [{"$ref": "#/$defs/a"}], "$defs": {"a": {"not": {"$ref": "#"}}}}),
            json!({"$dynamicAnchor": "x", "anyOf": [{"$dynamicRef": "#x"}]}),
        ] {
            let error = read(&schema).unwrap_err();
            assert!(error.contains("reference cycle"), "{error}");
        }
        let chain = |length: usize| {
            let defs = (0..length)
                .map(|at| (format!("d{at}"), json!({"$ref": format!("#/$defs/d{}", at + 1)})));
            let mut defs: Map<String, Value> = defs.collect();
            defs.insert(format!("d{length}"), json!(true));
            json!({"$ref": "#/$defs/d0", "$defs": defs})
        };
        assert!(read(&chain(10)).is_ok());
        for length in [20, 2_500] {
            let error = read(&chain(length)).unwrap_err();
            assert!(error.contains("applied to the same value"), "{error}");
        }
    }

    #[test]
    fn rejects_external_references() {
        for (schema, part) in [
            (json!({"$ref": "https://example.org/a.json"}), "external reference"),
            (json!({"items": {"$ref": "other.json#/a"}}), "/items: $ref"),
            (json!({"$ref": "#/$defs/none"}), "not found"),
            (json!({"$ref": "#none"}), "not found"),
            (json!({"properties": {"a": {"$id": "b"}}}), "only allowed at the root"),
            (json!({"$schema": "http://json-schema.org/draft-04/schema#"}), "$schema"),
            (json!({"dependencies": {"a": {"$ref": "other.json"}}}), "external reference"),
            (
                json!({"$ref": "#/$defs/a/items", "$defs": {"a": {"$id": "b", "items": {}}}}),
                "only allowed at the root",
            ),
        ] {
            let error = read(&schema).unwrap_err();
            assert!(error.contains(part), "{schema}: {error}");
        }
        for schema in [
            json!({"$schema": "https://json-schema.org/draft/2020-12/schema",
                   "$id": "https://example.org/model", "items": {"$ref": "#/$defs/a~1b%25"},
                   "$defs": {"a/b%": {"type": "number"}}}),
            json!({"items": {"$ref": "#here"}, "$defs": {"x": {"$anchor": "here"}}}),
            json!(true),
        ] {
            assert!(read(&schema).is_ok(), "{schema}");
        }
    }
}
