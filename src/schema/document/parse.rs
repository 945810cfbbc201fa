//! Reads the subschemas that the validator would compile, in either supported draft.

use std::collections::{HashMap, VecDeque};

use jsonschema::Draft;
use llm_config_values::template::Checks;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::cost::STEP_BYTES;
use super::{Document, Link, Node, NodeId, below};
use crate::pattern::{PatternId, Source, Subject};
use crate::size::{Budget, Size, heap_bytes};
use crate::{truncate, with_path};

/// Keywords whose operands are compared against the value.
const COMPARED: [&str; 5] = ["enum", "const", "required", "dependentRequired", "dependencies"];
const STRING_KEYWORDS: [&str; 3] = ["pattern", "minLength", "maxLength"];
/// Keywords whose errors contain a copy of the value.
const COPYING: [&str; 3] = ["const", "uniqueItems", "unevaluatedItems"];
/// Draft-07 ignores these keywords.
const ADDED_AFTER_DRAFT_7: [&str; 5] =
    ["$dynamicRef", "dependentSchemas", "prefixItems", "unevaluatedItems", "unevaluatedProperties"];
/// Common keywords that cause no error of their own.
const WITHOUT_ERRORS: [&str; 11] = [
    "$comment",
    "$defs",
    "$ref",
    "$schema",
    "allOf",
    "default",
    "definitions",
    "description",
    "examples",
    "properties",
    "title",
];
const NESTED_RESOURCE: &str = "$id and $schema are only allowed at the root";

/// Returns the draft that a schema declares. The default is 2020-12.
fn draft_of(schema: &Value) -> Result<Draft, String> {
    let Some(declared) = schema.get("$schema") else { return Ok(Draft::Draft202012) };
    match declared.as_str().map(Draft::from_schema_uri) {
        Some(draft @ (Draft::Draft202012 | Draft::Draft7)) => Ok(draft),
        _ => Err("$schema: only https://json-schema.org/draft/2020-12/schema and \
                  http://json-schema.org/draft-07/schema# are supported; change or remove the keyword"
            .into()),
    }
}

/// A subschema's location and keywords.
#[derive(Clone, Copy)]
struct Part<'p, 's> {
    pointer: &'p str,
    keywords: &'s Map<String, Value>,
}

pub(super) struct Parser<'s> {
    root: &'s Value,
    draft: Draft,
    /// The length of the root's `$id`, which is part of every location.
    base_bytes: usize,
    budget: &'s mut Budget,
    /// Node IDs, keyed by the schema's JSON Pointer (RFC 6901).
    ids: HashMap<String, NodeId>,
    queue: VecDeque<(String, &'s Value)>,
    anchors: HashMap<&'s str, Vec<String>>,
    pattern_ids: HashMap<(&'s str, Subject), PatternId>,
    patterns: Vec<Source>,
}

impl<'s> Parser<'s> {
    pub(super) fn new(root: &'s Value, budget: &'s mut Budget) -> Result<Self, String> {
        Ok(Self {
            root,
            draft: draft_of(root)?,
            base_bytes: root.get("$id").and_then(Value::as_str).map_or(0, str::len),
            budget,
            ids: HashMap::new(),
            queue: VecDeque::new(),
            anchors: HashMap::new(),
            pattern_ids: HashMap::new(),
            patterns: Vec::new(),
        })
    }

    pub(super) fn document(mut self) -> Result<(Document, Vec<Source>), String> {
        // This comes first, because it also bounds the pointers that the parser builds.
        let fix = "use shorter property names, or move nested subschemas to `$defs`";
        self.budget.charge(Size::of(self.root, self.base_bytes).bytes, fix)?;
        self.find_anchors();
        self.id(String::new(), self.root);
        let mut nodes = Vec::new();
        while let Some((pointer, schema)) = self.queue.pop_front() {
            self.budget.charge(2 * size_of::<Node>(), "use fewer subschemas")?;
            let node = self.node(&pointer, schema);
            nodes.push(node.map_err(|reason| with_path(&truncate(pointer), &reason))?);
        }
        Ok((Document { draft: self.draft, nodes }, self.patterns))
    }

    fn find_anchors(&mut self) {
        let mut queue = vec![(String::new(), self.root)];
        while let Some((pointer, value)) = queue.pop() {
            match value {
                Value::Object(members) => {
                    for name in self.anchors_of(members).into_iter().flatten() {
                        self.anchors.entry(name).or_default().push(pointer.clone());
                    }
                    queue
                        .extend(members.iter().map(|(name, value)| (below(&pointer, name), value)));
                }
                Value::Array(elements) => queue.extend(
                    elements
                        .iter()
                        .enumerate()
                        .map(|(at, v)| (below(&pointer, &at.to_string()), v)),
                ),
                _ => {}
            }
        }
    }

    fn anchors_of(&self, keywords: &'s Map<String, Value>) -> [Option<&'s str>; 2] {
        let text = |keyword: &str| keywords.get(keyword).and_then(Value::as_str);
        if self.draft == Draft::Draft7 {
            [text("$id").and_then(|id| id.strip_prefix('#')), None]
        } else {
            [text("$anchor"), text("$dynamicAnchor")]
        }
    }

    /// Returns whether a subschema changes the base URI or the draft. The validator would then
    /// follow other references than this parser does.
    fn starts_resource(&self, schema: &Value) -> bool {
        let is_anchor = |id: &str| self.draft == Draft::Draft7 && id.starts_with('#');
        let has_own_uri =
            schema.get("$id").and_then(Value::as_str).is_some_and(|id| !is_anchor(id));
        has_own_uri || self.draft.detect(schema) != self.draft
    }

    fn id(&mut self, pointer: String, schema: &'s Value) -> NodeId {
        let next = self.ids.len();
        match self.ids.get(&pointer) {
            Some(id) => *id,
            None => {
                self.ids.insert(pointer.clone(), next);
                self.queue.push_back((pointer, schema));
                next
            }
        }
    }

    fn node(&mut self, pointer: &str, schema: &'s Value) -> Result<Node, String> {
        let mut node = Node {
            weight: 1,
            assertions: u64::from(*schema == Value::Bool(false)),
            segment_bytes: pointer.rsplit('/').take(2).map(|segment| segment.len() + 1).sum(),
            pointer_bytes: pointer.len(),
            size: Size::of(schema, self.base_bytes + pointer.len()),
            ..Node::default()
        };
        let Value::Object(keywords) = schema else { return Ok(node) };
        if !pointer.is_empty() && self.starts_resource(schema) {
            return Err(NESTED_RESOURCE.into());
        }
        let part = Part { pointer, keywords };
        node.weight += keywords.len() as u64;
        read_custom_keywords(&mut node, keywords);
        // Draft-07 ignores the standard keywords next to `$ref`.
        let is_only_reference = self.draft == Draft::Draft7 && keywords.contains_key("$ref");
        if !is_only_reference {
            self.read_assertions(&mut node, part);
            self.read_in_place(&mut node, part);
            self.read_members(&mut node, part);
            self.read_elements(&mut node, part);
        }
        for keyword in ["$ref", "$dynamicRef"] {
            if let Some(Value::String(reference)) = self.get(part, keyword) {
                let targets = self.resolve(reference).map_err(|why| format!("{keyword}: {why}"))?;
                node.in_place.extend(targets.into_iter().map(|id| (Link::Reference, id)));
            }
        }
        Ok(node)
    }

    fn read_assertions(&mut self, node: &mut Node, part: Part<'_, 's>) {
        let Part { pointer, keywords } = part;
        for keyword in COMPARED {
            let bytes = keywords.get(keyword).map_or(0, |compared| compared.to_string().len());
            node.weight += (bytes / STEP_BYTES) as u64;
        }
        node.assertions = keywords.iter().map(|(name, operand)| errors_max(name, operand)).sum();
        let copying = COPYING.iter().filter(|keyword| keywords.contains_key(**keyword));
        node.copying_assertions = copying.count() as u64;
        for keyword in ["not", "pattern", "required", "dependentRequired", "dependencies"] {
            node.quoted_bytes += keywords.get(keyword).map_or(0, heap_bytes) as u64;
        }
        node.reads_text = STRING_KEYWORDS.iter().any(|keyword| keywords.contains_key(*keyword));
        node.compares_elements = keywords.get("uniqueItems") == Some(&Value::Bool(true));
        let divisor = keywords.get("multipleOf").and_then(Value::as_f64);
        node.fractional_divisor = divisor.filter(|divisor| divisor.fract() != 0.0);
        if let Some(Value::String(source)) = keywords.get("pattern") {
            node.pattern = Some(self.pattern(below(pointer, "pattern"), source, Subject::String));
        }
        node.number = keywords.get("type").is_some_and(|types| {
            let types = types.as_array().map_or(std::slice::from_ref(types), Vec::as_slice);
            types.iter().any(|name| name == "number")
        });
    }

    fn read_in_place(&mut self, node: &mut Node, part: Part<'_, 's>) {
        let mut add = |link, id| node.in_place.push((link, id));
        for keyword in ["not", "if", "then", "else"] {
            if let Some(id) = self.single(part, keyword) {
                add(Link::Nested, id);
            }
        }
        for (keyword, link) in
            [("allOf", Link::Conjunct), ("anyOf", Link::Alternative), ("oneOf", Link::Alternative)]
        {
            for id in self.list(part, keyword) {
                add(link, id);
            }
        }
        // The validator applies draft-07's `dependencies` in every draft.
        for keyword in ["dependentSchemas", "dependencies"] {
            for (_, id) in self.named(part, keyword) {
                add(Link::Nested, id);
            }
        }
    }

    fn read_members(&mut self, node: &mut Node, part: Part<'_, 's>) {
        let properties = self.named(part, "properties").into_iter();
        node.properties = properties.map(|(name, id)| (name.to_owned(), id)).collect();
        for (source, id) in self.named(part, "patternProperties") {
            let path = below(&below(part.pointer, "patternProperties"), source);
            node.name_patterns.push(self.pattern(path, source, Subject::FieldName));
            node.pattern_members.push(id);
        }
        node.weight += node.name_patterns.len() as u64;
        node.other_members = self.single(part, "additionalProperties");
        node.unevaluated_members = self.single(part, "unevaluatedProperties");
        node.names = self.single(part, "propertyNames");
    }

    fn read_elements(&mut self, node: &mut Node, part: Part<'_, 's>) {
        // Draft-07 writes a tuple as a list under `items`.
        let is_tuple = matches!(self.get(part, "items"), Some(Value::Array(_)));
        let [prefix, rest] =
            if is_tuple { ["items", "additionalItems"] } else { ["prefixItems", "items"] };
        node.prefix = self.list(part, prefix);
        node.other_elements = self.single(part, rest);
        if is_tuple {
            // A mix of both spellings is invalid, but the validator would apply each of them.
            node.any_element = self.list(part, "prefixItems");
        }
        node.any_element.extend(self.single(part, "contains"));
        let unevaluated = self.single(part, "unevaluatedItems");
        node.has_unevaluated_items = unevaluated.is_some();
        node.any_element.extend(unevaluated);
    }

    /// The validator compiles each distinct pattern once.
    fn pattern(&mut self, path: String, source: &'s str, subject: Subject) -> PatternId {
        let id = *self.pattern_ids.entry((source, subject)).or_insert_with(|| {
            self.patterns.push(Source::new(&path, source, subject));
            self.patterns.len() - 1
        });
        self.patterns[id].add_use(path);
        id
    }

    /// Returns the operand of a keyword, unless the draft ignores it.
    fn get(&self, part: Part<'_, 's>, keyword: &str) -> Option<&'s Value> {
        if self.draft == Draft::Draft7 && ADDED_AFTER_DRAFT_7.contains(&keyword) {
            return None;
        }
        part.keywords.get(keyword)
    }

    fn single(&mut self, part: Part<'_, 's>, keyword: &str) -> Option<NodeId> {
        let schema = self.get(part, keyword)?;
        Some(self.id(below(part.pointer, keyword), schema))
    }

    fn list(&mut self, part: Part<'_, 's>, keyword: &str) -> Vec<NodeId> {
        let Some(Value::Array(schemas)) = self.get(part, keyword) else { return Vec::new() };
        let pointer = below(part.pointer, keyword);
        let each = schemas.iter().enumerate();
        each.map(|(at, schema)| self.id(below(&pointer, &at.to_string()), schema)).collect()
    }

    fn named(&mut self, part: Part<'_, 's>, keyword: &str) -> Vec<(&'s str, NodeId)> {
        let Some(Value::Object(schemas)) = self.get(part, keyword) else { return Vec::new() };
        let pointer = below(part.pointer, keyword);
        let each = schemas.iter();
        each.map(|(name, schema)| (name.as_str(), self.id(below(&pointer, name), schema))).collect()
    }

    /// Resolves a reference. A dynamic reference resolves to every anchor with that name.
    fn resolve(&mut self, reference: &str) -> Result<Vec<NodeId>, String> {
        let short_reference: String = reference.chars().take(100).collect();
        let outside = || {
            format!(
                "{short_reference:?} is an external reference; only local references such as \
                 \"#/$defs/name\" are supported"
            )
        };
        let fragment = reference.strip_prefix('#').ok_or_else(outside)?;
        let fragment = percent_decode_str(fragment).decode_utf8().map_err(|_| outside())?;
        let pointers = if fragment.is_empty() || fragment.starts_with('/') {
            vec![fragment.into_owned()]
        } else {
            self.anchors.get(&*fragment).cloned().unwrap_or_default()
        };
        let mut targets = Vec::new();
        for pointer in pointers {
            // The validator stores the target's location for every reference.
            let bytes = Size::of(&Value::Null, self.base_bytes + pointer.len()).bytes;
            self.budget.charge(bytes, "use fewer references")?;
            if let Some(schema) = self.target(&pointer)? {
                targets.push(self.id(pointer, schema));
            }
        }
        if targets.is_empty() {
            return Err(format!("{short_reference:?} not found in the schema"));
        }
        Ok(targets)
    }

    fn target(&self, pointer: &str) -> Result<Option<&'s Value>, String> {
        let mut current = self.root;
        for segment in pointer.split('/').skip(1) {
            let Some(next) = current.pointer(&format!("/{segment}")) else { return Ok(None) };
            if self.starts_resource(next) {
                return Err(NESTED_RESOURCE.into());
            }
            current = next;
        }
        Ok(Some(current))
    }
}

fn read_custom_keywords(node: &mut Node, keywords: &Map<String, Value>) {
    let text = |keyword| keywords.get(keyword).and_then(Value::as_str).map(str::to_owned);
    let is_set = |keyword: &str| keywords.get(keyword) == Some(&Value::Bool(true));
    node.entry = text("x-entry");
    node.entry_id = text("x-entry-id");
    node.entry_is_optional = is_set("x-entry-optional");
    node.entry_is_litellm_model = is_set("x-entry-litellm");
    // Each reference copies these strings.
    for copied in node.entry.iter().chain(&node.entry_id) {
        node.weight += (copied.len() / STEP_BYTES) as u64;
    }
    // The version is a separate keyword so that older nodes still run the checks they know.
    let version = keywords.get("x-prompt-version").and_then(Value::as_u64);
    node.prompt = is_set("x-prompt").then_some(match version {
        Some(3..) => Checks::V3,
        Some(2) => Checks::V2,
        _ => Checks::V1,
    });
}

/// Returns how many errors a keyword can report for one value, excluding those of its subschemas.
fn errors_max(keyword: &str, operand: &Value) -> u64 {
    let names = |list: &Value| list.as_array().map_or(0, Vec::len) as u64;
    match (keyword, operand) {
        ("required", _) => names(operand),
        ("dependentRequired" | "dependencies", Value::Object(lists)) => {
            lists.values().map(names).sum()
        }
        _ => u64::from(!WITHOUT_ERRORS.contains(&keyword)),
    }
}
