//! Charges for the subschemas that the validator compiles more than once.
//!
//! It may compile each target of a reference separately, and it merges the properties of the
//! branches of each `allOf`. In addition, `unevaluatedProperties` and `unevaluatedItems` need their
//! own copy of every target that applies to the same value, once for each route to it. A copy can
//! contain these keywords again, so the routes multiply until each one returns to a target that it
//! has already passed.

use super::{Document, Link, Node, NodeId};
use crate::size::Budget;

const FIX: &str = "replace `unevaluatedProperties` with `additionalProperties`, and \
                   `unevaluatedItems` with `items`";

/// The size of a name in the merged properties of an `allOf`.
const MERGED_NAME_BYTES: usize = 128;
/// The number of names that can be compared in the time that it takes to compile one byte.
const COMPARISONS_PER_BYTE: usize = 4;

/// The validator tracks the routes of the two keywords separately.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unevaluated {
    Properties,
    Items,
}

/// The references that lead to a copy.
#[derive(Clone, Default)]
struct Route {
    targets: Vec<(NodeId, Unevaluated)>,
    /// A copy is located below the reference, so each step adds to the length of its locations.
    location_bytes: usize,
}

enum Task {
    /// Compile a schema and the subschemas nested in it.
    Compile(NodeId),
    /// Copy the targets that apply to the same value as a schema.
    CopyTargets(NodeId, Unevaluated),
}

impl Document {
    pub(super) fn charge_copies(&self, budget: &mut Budget) -> Result<(), String> {
        let mut targets: Vec<NodeId> = self.nodes.iter().flat_map(Node::targets).collect();
        targets.sort_unstable();
        targets.dedup();
        for node in &self.nodes {
            budget.charge(self.merged_bytes(node), "use fewer `allOf` branches")?;
        }
        // The parser has already charged for the root.
        self.charge_routes(0, budget)?;
        for target in targets.into_iter().filter(|target| *target != 0) {
            budget
                .charge(self.nodes[target].size.bytes, "move the targets of `$ref` to `$defs`")?;
            self.charge_routes(target, budget)?;
        }
        Ok(())
    }

    /// Merging compares each name with the distinct names before it.
    fn merged_bytes(&self, node: &Node) -> usize {
        let branches = node.in_place.iter().filter(|(link, _)| *link == Link::Conjunct);
        let with_targets = branches.flat_map(|(_, id)| {
            let target = |schema: &&Node| schema.targets().next().map(|id| &self.nodes[id]);
            std::iter::successors(Some(&self.nodes[*id]), target)
        });
        let names: usize = with_targets.map(|schema| schema.properties.len()).sum();
        let distinct_names = names.min(self.nodes.len());
        names * (MERGED_NAME_BYTES + distinct_names / COMPARISONS_PER_BYTE)
    }

    fn charge_routes(&self, start: NodeId, budget: &mut Budget) -> Result<(), String> {
        let mut pending = vec![(Route::default(), vec![Task::Compile(start)])];
        while let Some((route, mut tasks)) = pending.pop() {
            while let Some(task) = tasks.pop() {
                match task {
                    Task::Compile(id) => {
                        let node = &self.nodes[id];
                        tasks.extend(node.nested().map(Task::Compile));
                        for keyword in node.unevaluated_keywords() {
                            budget.charge(node.size.below(route.location_bytes), FIX)?;
                            tasks.push(Task::CopyTargets(id, keyword));
                        }
                    }
                    Task::CopyTargets(id, keyword) => {
                        let node = &self.nodes[id];
                        let inner = node.nested_in_place();
                        tasks.extend(inner.map(|inner| Task::CopyTargets(inner, keyword)));
                        for target in node.targets() {
                            if route.targets.contains(&(target, keyword)) {
                                continue;
                            }
                            let mut longer = route.clone();
                            longer.targets.push((target, keyword));
                            longer.location_bytes += node.pointer_bytes;
                            let copied = &self.nodes[target];
                            budget.charge(copied.size.below(longer.location_bytes), FIX)?;
                            let parts = copied.parts_of_copy().map(Task::Compile);
                            let next = parts.chain([Task::CopyTargets(target, keyword)]);
                            pending.push((longer, next.collect()));
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

impl Node {
    fn unevaluated_keywords(&self) -> impl Iterator<Item = Unevaluated> {
        let properties = self.unevaluated_members.map(|_| Unevaluated::Properties);
        properties.into_iter().chain(self.has_unevaluated_items.then_some(Unevaluated::Items))
    }

    fn targets(&self) -> impl Iterator<Item = NodeId> {
        self.in_place.iter().filter(|(link, _)| *link == Link::Reference).map(|(_, id)| *id)
    }

    fn nested_in_place(&self) -> impl Iterator<Item = NodeId> {
        self.in_place.iter().filter(|(link, _)| *link != Link::Reference).map(|(_, id)| *id)
    }

    /// Returns the subschemas that a copy compiles, because they decide what is evaluated.
    fn parts_of_copy(&self) -> impl Iterator<Item = NodeId> {
        self.nested_in_place().chain(self.unnamed_members().chain(&self.any_element).copied())
    }

    /// Returns the subschemas that are written inside this one.
    fn nested(&self) -> impl Iterator<Item = NodeId> {
        let members = self.properties.values().chain(&self.names);
        let elements = self.prefix.iter().chain(&self.other_elements);
        self.parts_of_copy().chain(members.chain(elements).copied())
    }
}
