//! Estimates the cost of validating a value.
//!
//! Validation can take exponential time, because subschemas that reference each other multiply at
//! each level of the value. To guard against this, [`Counter`] follows the validator's route and
//! stops at the step limit. It also bounds the memory for errors, because the library builds all of
//! them before it returns the first.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::{Document, Link, Node, NodeId};
use crate::pattern::{Meter, Patterns};
use crate::size::{heap_bytes, segment_bytes};

/// The number of bytes that can be read or compared in one step.
pub(crate) const STEP_BYTES: usize = 64;
/// The number of fields or items that can be skipped in one step.
const STEP_ELEMENTS: usize = 4;
/// The size of an error, excluding its paths and its copy of the value.
const ERROR_BYTES: u64 = 320;
/// To report an error, each enclosing `anyOf` or `oneOf` repeats the steps inside it. Counting a
/// repeated step as this many bytes lets one limit bound both time and memory.
const REPEATED_STEP_BYTES: u64 = 16;
/// The number of copies of a string in a [`Name`](super::keywords::Name).
const NAME_COPIES: usize = 3;

/// Validation would take too many steps.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TooCostly;

/// Upper bounds for validating one value.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) steps: u64,
    /// The memory for a list of all errors.
    pub(crate) all_errors_bytes: u64,
    /// The memory for the first error, which includes the errors of its alternatives.
    pub(crate) first_error_bytes: u64,
    /// The memory that the validator's regexes can keep afterwards.
    pub(crate) retained_bytes: usize,
}

impl Document {
    /// Returns the cost of validating `value`, or an error if it takes more than `steps_max` steps.
    pub(crate) fn cost(
        &self,
        patterns: &Patterns,
        value: &Value,
        steps_max: u64,
    ) -> Result<Cost, TooCostly> {
        let mut counter = Counter {
            nodes: &self.nodes,
            steps_max,
            meter: Meter::new(patterns, steps_max),
            sizes: HashMap::new(),
            cost: Cost::default(),
        };
        counter.visit(0, value, Place::default())?;
        Ok(Cost { retained_bytes: counter.meter.retained_bytes(), ..counter.cost })
    }
}

/// The route to a subschema and a part of the value.
#[derive(Clone, Copy, Default)]
struct Place {
    /// The combined length of the path through the schema and the path through the value.
    path_bytes: usize,
    /// The number of enclosing `anyOf` and `oneOf` keywords.
    alternatives: u64,
}

impl Place {
    fn below(self, segment_bytes: usize) -> Self {
        Self { path_bytes: self.path_bytes + segment_bytes, ..self }
    }
}

struct Counter<'d> {
    nodes: &'d [Node],
    steps_max: u64,
    meter: Meter<'d>,
    /// The sizes of arrays and objects by memory address, which is stable while counting.
    sizes: HashMap<*const Value, usize>,
    cost: Cost,
}

impl Counter<'_> {
    fn visit(&mut self, id: NodeId, value: &Value, place: Place) -> Result<(), TooCostly> {
        let nodes = self.nodes;
        let Some(node) = nodes.get(id) else { return Ok(()) };
        let place = place.below(node.segment_bytes);
        self.charge(node.weight, place)?;
        self.count_errors(node, value, place);
        self.visit_in_place(node, value, place)?;
        match value {
            Value::Number(number) => self.visit_number(node, number.as_f64(), place)?,
            Value::String(text) => self.visit_text(node, text, place)?,
            Value::Object(members) => self.visit_members(node, members, place)?,
            Value::Array(elements) => {
                if node.compares_elements {
                    let bytes = self.size(value);
                    self.charge_bytes(bytes, place)?;
                }
                self.visit_elements(node, elements, place)?;
            }
            _ => {}
        }
        if node.has_unevaluated() && (value.is_object() || value.is_array()) {
            self.find_evaluated(node, value, place)?;
        }
        Ok(())
    }

    fn visit_in_place(&mut self, node: &Node, value: &Value, at: Place) -> Result<(), TooCostly> {
        let mut alternatives_bytes = 0;
        for &(link, next) in &node.in_place {
            if link == Link::Alternative {
                let before = self.cost.all_errors_bytes;
                self.visit(next, value, Place { alternatives: at.alternatives + 1, ..at })?;
                alternatives_bytes += self.cost.all_errors_bytes - before;
            } else {
                self.visit(next, value, at)?;
            }
        }
        self.cost.first_error_bytes = self.cost.first_error_bytes.max(alternatives_bytes);
        Ok(())
    }

    /// `multipleOf` divides exactly, so its time grows with the exponents of both numbers.
    fn visit_number(
        &mut self,
        node: &Node,
        number: Option<f64>,
        at: Place,
    ) -> Result<(), TooCostly> {
        let (Some(number), Some(divisor)) = (number, node.fractional_divisor) else {
            return Ok(());
        };
        let digits = |float: f64| if float == 0.0 { 0 } else { float.abs().log10().abs() as u64 };
        self.charge(digits(number) + digits(divisor), at)
    }

    fn visit_text(&mut self, node: &Node, text: &str, place: Place) -> Result<(), TooCostly> {
        if node.reads_text {
            self.charge_bytes(text.len(), place)?;
        }
        if let Some(pattern) = node.pattern {
            let steps = self.meter.steps(pattern, text)?;
            self.charge(steps, place)?;
        }
        if node.entry.is_some() {
            self.charge_bytes(NAME_COPIES * text.len() + place.path_bytes, place)?;
        }
        Ok(())
    }

    fn visit_members(
        &mut self,
        node: &Node,
        members: &Map<String, Value>,
        place: Place,
    ) -> Result<(), TooCostly> {
        if !node.has_member_schemas() {
            return Ok(());
        }
        self.read_names(node, members, place)?;
        for (name, member) in members {
            let place = place.below(segment_bytes(name));
            for next in node.of_member(name) {
                self.visit(*next, member, place)?;
            }
            if let Some(next) = node.names {
                self.visit(next, &Value::from(name.as_str()), place)?;
            }
        }
        Ok(())
    }

    /// Counts the steps to look up each field name, and to match it against `patternProperties`.
    fn read_names(
        &mut self,
        node: &Node,
        members: &Map<String, Value>,
        place: Place,
    ) -> Result<(), TooCostly> {
        self.charge((members.len() / STEP_ELEMENTS) as u64, place)?;
        for name in members.keys() {
            self.charge_bytes(name.len(), place)?;
            for &pattern in &node.name_patterns {
                let steps = self.meter.steps(pattern, name)?;
                self.charge(steps + (name.len() / STEP_BYTES) as u64, place)?;
            }
        }
        Ok(())
    }

    fn visit_elements(
        &mut self,
        node: &Node,
        elements: &[Value],
        place: Place,
    ) -> Result<(), TooCostly> {
        let place = place.below("/123456".len());
        for (index, element) in elements.iter().enumerate().take(node.elements_described()) {
            for next in node.of_element(index) {
                self.visit(*next, element, place)?;
            }
        }
        Ok(())
    }

    /// To find the unevaluated fields or items, the validator applies each subschema again. A
    /// subschema with its own `unevaluatedProperties` therefore doubles the work.
    fn find_evaluated(&mut self, node: &Node, value: &Value, at: Place) -> Result<(), TooCostly> {
        self.charge(1, at)?;
        match value {
            Value::Object(members) => {
                self.read_names(node, members, at)?;
                self.charge((members.len() * node.name_patterns.len()) as u64, at)?;
                self.recheck(node.unevaluated_members.as_slice(), members.values(), at)?;
            }
            Value::Array(elements) => {
                self.charge((elements.len() / STEP_ELEMENTS) as u64, at)?;
                self.recheck(&node.any_element, elements.iter(), at)?;
            }
            _ => {}
        }
        let nodes = self.nodes;
        for &(link, id) in &node.in_place {
            let Some(next) = nodes.get(id) else { continue };
            if link != Link::Reference {
                self.recheck(&[id], [value].into_iter(), at)?;
            }
            self.find_evaluated(next, value, at)?;
        }
        Ok(())
    }

    /// Counts the steps for a check whose errors the validator never builds.
    fn recheck<'v>(
        &mut self,
        ids: &[NodeId],
        values: impl Iterator<Item = &'v Value> + Clone,
        place: Place,
    ) -> Result<(), TooCostly> {
        let Cost { steps, all_errors_bytes, first_error_bytes, .. } = self.cost;
        for id in ids {
            for value in values.clone() {
                self.visit(*id, value, place)?;
            }
        }
        let repeated = (self.cost.steps - steps) * place.alternatives * REPEATED_STEP_BYTES;
        self.cost.all_errors_bytes = all_errors_bytes + repeated;
        self.cost.first_error_bytes = first_error_bytes;
        Ok(())
    }

    /// Assumes that every assertion fails.
    fn count_errors(&mut self, node: &Node, value: &Value, place: Place) {
        if node.assertions == 0 {
            return;
        }
        // Every error of an alternative owns a copy of the value.
        let copies = if place.alternatives > 0 { node.assertions } else { node.copying_assertions };
        let copy_bytes = if copies > 0 { self.size(value) as u64 } else { 0 };
        let error_bytes = ERROR_BYTES + place.path_bytes as u64;
        self.cost.all_errors_bytes +=
            node.assertions * error_bytes + copies * copy_bytes + node.quoted_bytes;
    }

    fn size(&mut self, value: &Value) -> usize {
        if !(value.is_array() || value.is_object()) {
            return heap_bytes(value);
        }
        *self.sizes.entry(std::ptr::from_ref(value)).or_insert_with(|| heap_bytes(value))
    }

    fn charge_bytes(&mut self, bytes: usize, place: Place) -> Result<(), TooCostly> {
        self.charge((bytes / STEP_BYTES) as u64, place)
    }

    fn charge(&mut self, steps: u64, place: Place) -> Result<(), TooCostly> {
        self.cost.steps += steps;
        if self.cost.steps > self.steps_max {
            return Err(TooCostly);
        }
        self.cost.all_errors_bytes += steps * place.alternatives * REPEATED_STEP_BYTES;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Contract;

    fn cost(schema: &Value, value: &Value) -> Result<u64, TooCostly> {
        let contract = Contract::read(schema.to_string().as_bytes()).unwrap();
        contract.cost(value, 100_000).map(|cost| cost.steps)
    }

    #[test]
    fn unconstrained_values_are_free() {
        let schema =
            json!({"properties": {"a": {"type": "number"}, "b": {"items": {"minimum": 1}}}});
        let small = cost(&schema, &json!({})).unwrap();
        assert_eq!(cost(&schema, &json!({"c": [1, 2, 3]})).unwrap(), small);
        let single = cost(&schema, &json!({"a": 1})).unwrap();
        assert!(single > small);
        let few = json!({"b": vec![1; 10]});
        let many = json!({"b": vec![1; 1000]});
        assert!(cost(&schema, &many).unwrap() > 50 * cost(&schema, &few).unwrap());
    }

    #[test]
    fn counts_exponential_subschemas() {
        let schema = json!({"properties": {"a": {"allOf": [{"$ref": "#"}, {"$ref": "#"}]}}});
        let deep_value = |depth| (0..depth).fold(json!(1), |inner, _| json!({"a": inner}));
        let (ten, eleven) =
            (cost(&schema, &deep_value(10)).unwrap(), cost(&schema, &deep_value(11)).unwrap());
        assert!(eleven > 2 * ten - 100, "{ten} {eleven}");
        assert_eq!(cost(&schema, &deep_value(60)), Err(TooCostly));
        // For a simple recursive schema, the cost is linear in the size of the value.
        let tree = json!({"properties": {"a": {"$ref": "#"}}});
        assert!(cost(&tree, &deep_value(60)).unwrap() < 500);
    }

    #[test]
    fn cost_scales_with_size() {
        let more = |schema: Value, small: Value, large: Value| {
            assert!(
                cost(&schema, &large).unwrap() > cost(&schema, &small).unwrap() + 100,
                "{schema}"
            );
        };
        more(json!({"pattern": "a"}), json!("a"), json!("a".repeat(64_000)));
        more(json!({"uniqueItems": true}), json!([1]), json!(vec![1; 1000]));
        let names = (0..1000).map(|n| (n.to_string(), json!(1))).collect::<Map<_, _>>();
        more(json!({"propertyNames": {"maxLength": 5}}), json!({"a": 1}), Value::Object(names));
        let choices: Vec<String> = (0..1000).map(|n| format!("choice number {n}")).collect();
        assert!(cost(&json!({"enum": choices}), &json!(1)).unwrap() > 100);
    }

    #[test]
    fn counts_subschemas_of_dependencies() {
        let twice = json!({"allOf": [{"$ref": "#"}, {"$ref": "#"}]});
        let schema = json!({"dependencies": {"a": {"properties": {"a": twice}}}});
        let deep_value = (0..60).fold(json!(1), |inner, _| json!({"a": inner}));
        assert_eq!(cost(&schema, &deep_value), Err(TooCostly));
    }

    #[test]
    fn counts_repeated_checks_for_unevaluated_fields() {
        let nest = |extra: &str| {
            (0..15).fold(json!({}), |inner, _| json!({"anyOf": [inner], extra: false}))
        };
        assert!(cost(&nest("additionalProperties"), &json!({})).is_ok());
        assert_eq!(cost(&nest("unevaluatedProperties"), &json!({})), Err(TooCostly));
    }
}
