//! A history index shared by the checkers. It contains the reads and writes of each entry and the
//! change log inferred from them.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

use crate::history::{
    Call, Entry, Header, History, MASK, Operation, Outcome, Reply, Scope, TxnOp, TxnResult, Value,
};

pub(super) type KeyId = u32;
/// An interned value. Equal values have the same ID.
pub(super) type ValueId = u32;
/// The ID of the placeholder returned for a masked secret.
pub(super) const MASKED: ValueId = 0;
static MASKED_VALUE: LazyLock<Value> = LazyLock::new(|| Value::from(MASK));
/// An index into [`Facts::operations`].
pub(super) type Index = usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Value(ValueId),
    Delete,
    /// A write whose value isn't recorded in the history.
    Any,
}

impl Effect {
    pub(super) fn can_be(self, value: Option<ValueId>) -> bool {
        match self {
            Self::Value(id) => value == Some(id) || value == Some(MASKED),
            Self::Delete => value.is_none(),
            Self::Any => value.is_some(),
        }
    }
}

/// A change to one entry that an operation applied or attempted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change {
    pub(super) key: KeyId,
    pub(super) effect: Effect,
    pub(super) version: Option<u64>,
    pub(super) revision: Option<u64>,
    /// The operation's outcome, or `Fail` for steps in a transaction branch that wasn't executed.
    pub(super) outcome: Outcome,
    pub(super) op_index: Index,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Observation {
    pub(super) key: KeyId,
    pub(super) version: u64,
    pub(super) revision: u64,
    pub(super) value: Option<ValueId>,
    /// A revision at which this version is known to have been the latest.
    pub(super) current_at: Option<u64>,
    pub(super) op_index: Index,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Point {
    pub(super) version: u64,
    pub(super) revision: u64,
    pub(super) value: Option<ValueId>,
    /// The acknowledged write that created this version, if any.
    pub(super) writer: Option<Index>,
    /// The first operation that observed this version.
    pub(super) witness: Index,
    /// The highest revision at which this version is known to have been the latest.
    pub(super) current_until: u64,
}

impl Point {
    fn is_masked_of(&self, other: &Self) -> bool {
        self.value == Some(MASKED) && other.value.is_some()
    }
}

#[derive(Debug, Clone)]
pub(super) struct Contradiction {
    pub(super) key: KeyId,
    pub(super) first: Point,
    pub(super) second: Point,
}

#[derive(Debug)]
pub struct Facts<'h> {
    pub(super) history: &'h History,
    /// Operations in invocation order. Attempts that share an idempotency key are merged.
    pub(super) operations: Vec<Cow<'h, Operation>>,
    pub(super) changes: Vec<Change>,
    pub(super) observations: Vec<Observation>,
    /// The known versions of each key, sorted by revision.
    pub(super) log: Vec<Vec<Point>>,
    pub(super) contradictions: Vec<Contradiction>,
    keys: HashMap<&'h str, KeyId>,
    names: Vec<&'h str>,
    values: HashMap<&'h Value, ValueId>,
    /// Indices into `changes` for each key.
    changes_of: Vec<Vec<usize>>,
}

impl<'h> Facts<'h> {
    pub fn new(history: &'h History) -> Self {
        let mut facts = Self {
            history,
            operations: merge(&history.operations),
            changes: Vec::new(),
            observations: Vec::new(),
            log: Vec::new(),
            contradictions: Vec::new(),
            keys: HashMap::new(),
            names: Vec::new(),
            values: HashMap::new(),
            changes_of: Vec::new(),
        };
        facts.value(&MASKED_VALUE);
        for operation in &history.operations {
            for key in operation.call.keys() {
                facts.key(key);
            }
        }
        for operation in &history.operations {
            facts.intern(operation);
        }
        for index in 0..facts.operations.len() {
            facts.index_operation(index);
        }
        facts.changes_of = vec![Vec::new(); facts.names.len()];
        for (position, change) in facts.changes.iter().enumerate() {
            facts.changes_of[change.key as usize].push(position);
        }
        facts.build_log();
        facts
    }

    pub(super) fn header(&self) -> &Header {
        &self.history.header
    }

    pub(super) fn partial(&self) -> bool {
        self.history.header.partial
    }

    /// Returns true if a recreated entry is allowed to skip version numbers.
    pub(super) fn forgets(&self) -> bool {
        self.history.header.forgets
    }

    pub(super) fn id(&self, index: Index) -> u64 {
        self.operations[index].id
    }

    pub(super) fn name(&self, key: KeyId) -> &'h str {
        self.names[key as usize]
    }

    pub(super) fn key_ids(&self) -> impl Iterator<Item = KeyId> + use<> {
        0..u32::try_from(self.names.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn key_id(&self, name: &str) -> Option<KeyId> {
        self.keys.get(name).copied()
    }

    pub(super) fn value_id(&self, value: &Value) -> Option<ValueId> {
        self.values.get(value).copied()
    }

    pub(super) fn changes_of(&self, key: KeyId) -> impl Iterator<Item = &Change> {
        self.changes_of[key as usize].iter().map(|position| &self.changes[*position])
    }

    /// Returns the value of an entry in a response. A masked secret resolves to its actual value if
    /// another operation reveals it.
    pub(super) fn resolved_value(&self, key: KeyId, entry: &Entry) -> Option<ValueId> {
        let value = self.value_id(entry.value.as_ref()?)?;
        let known = || self.version(key, entry.version).and_then(|point| point.value);
        if value == MASKED { known().or(Some(value)) } else { Some(value) }
    }

    pub(super) fn in_scope(&self, scope: &Scope) -> Vec<KeyId> {
        self.key_ids().filter(|key| scope.contains(self.name(*key))).collect()
    }

    /// Returns the state of a key at the given revision.
    pub(super) fn at(&self, key: KeyId, revision: u64) -> State<'_> {
        let log = &self.log[key as usize];
        let after = log.partition_point(|point| point.revision <= revision);
        State { point: after.checked_sub(1).map(|last| &log[last]), next: log.get(after), revision }
    }

    pub(super) fn version(&self, key: KeyId, version: u64) -> Option<&Point> {
        let log = &self.log[key as usize];
        match log.binary_search_by_key(&version, |point| point.version) {
            Ok(position) => log.get(position),
            Err(_) => log.iter().find(|point| point.version == version),
        }
    }

    pub(super) fn change_at(&self, key: KeyId, revision: u64) -> Option<&Point> {
        let log = &self.log[key as usize];
        log.binary_search_by_key(&revision, |point| point.revision).ok().and_then(|at| log.get(at))
    }

    fn key(&mut self, name: &'h str) -> KeyId {
        if let Some(id) = self.keys.get(name) {
            return *id;
        }
        let id = u32::try_from(self.names.len()).unwrap_or(u32::MAX);
        self.keys.insert(name, id);
        self.names.push(name);
        id
    }

    fn value(&mut self, value: &'h Value) {
        let next = u32::try_from(self.values.len()).unwrap_or(u32::MAX);
        self.values.entry(value).or_insert(next);
    }

    fn entry(&mut self, entry: &'h Entry) {
        if let Some(value) = &entry.value {
            self.value(value);
        }
    }

    fn intern(&mut self, operation: &'h Operation) {
        match &operation.call {
            Call::Set { value, .. } => self.value(value),
            Call::Txn { success, failure, .. } => {
                for op in success.iter().chain(failure) {
                    if let TxnOp::Set { value, .. } = op {
                        self.value(value);
                    }
                }
            }
            _ => {}
        }
        match &operation.reply {
            Some(Reply::Entry { entry: Some(entry) }) => self.entry(entry),
            Some(Reply::Written { value: Some(value), .. }) => self.value(value),
            Some(Reply::Txn { results, .. }) => {
                for result in results {
                    if let TxnResult::Got { entry: Some(entry) } = result {
                        self.entry(entry);
                    }
                }
            }
            Some(Reply::Entries { entries } | Reply::Events { events: entries, .. }) => {
                for keyed in entries {
                    self.key(&keyed.key);
                    self.entry(&keyed.entry);
                }
            }
            Some(Reply::Values { values }) => {
                for (key, (_, value)) in values {
                    self.key(key);
                    self.value(value);
                }
            }
            Some(Reply::Versions { versions }) => {
                for entry in versions {
                    self.entry(entry);
                }
            }
            Some(
                Reply::Entry { entry: None }
                | Reply::Written { value: None, .. }
                | Reply::Conflict { .. }
                | Reply::Compacted { .. }
                | Reply::Audit { .. }
                | Reply::Chain { .. }
                | Reply::Members { .. },
            )
            | None => {}
        }
    }

    fn index_operation(&mut self, op_index: Index) {
        let operation = self.operations[op_index].clone();
        match &operation.call {
            Call::Set { key, value, .. } => {
                let effect = self.effect(value);
                self.index_write(op_index, &operation, key, effect);
            }
            Call::Delete { key, .. } => self.index_write(op_index, &operation, key, Effect::Delete),
            Call::Rollback { key, .. } | Call::Increment { key, .. } => {
                let effect = match &operation.reply {
                    Some(Reply::Written { value: Some(value), .. }) => self.effect(value),
                    _ => Effect::Any,
                };
                self.index_write(op_index, &operation, key, effect);
            }
            Call::Txn { success, failure, .. } => {
                self.index_transaction(op_index, &operation, success, failure);
            }
            Call::Get { key, version, .. } => {
                if let Some(Reply::Entry { entry: Some(entry) }) = &operation.reply {
                    let current = version.is_none().then_some(operation.revision).flatten();
                    self.observation(op_index, key, entry, current);
                }
            }
            Call::List { .. } => {
                if let Some(Reply::Entries { entries }) = &operation.reply {
                    for keyed in entries {
                        self.observation(op_index, &keyed.key, &keyed.entry, operation.revision);
                    }
                }
            }
            Call::History { key, .. } => {
                if let Some(Reply::Versions { versions }) = &operation.reply {
                    for (position, entry) in versions.iter().enumerate() {
                        let current = (position == 0).then_some(operation.revision).flatten();
                        self.observation(op_index, key, entry, current);
                    }
                }
            }
            Call::WatchBatch { .. } => {
                if let Some(Reply::Events { events, .. }) = &operation.reply {
                    for keyed in events {
                        self.observation(op_index, &keyed.key, &keyed.entry, None);
                    }
                }
            }
            Call::Resolve { .. }
            | Call::WatchOpen { .. }
            | Call::WatchEnd { .. }
            | Call::Policy { .. }
            | Call::RotateKeys
            | Call::Audit { .. }
            | Call::VerifyAudit
            | Call::Members
            | Call::Other { .. } => {}
        }
    }

    fn effect(&self, value: &Value) -> Effect {
        let unmasked = self.value_id(value).filter(|value| *value != MASKED);
        unmasked.map_or(Effect::Any, Effect::Value)
    }

    fn index_write(&mut self, op_index: Index, operation: &Operation, key: &str, effect: Effect) {
        let Some(key) = self.key_id(key) else { return };
        let version = match &operation.reply {
            Some(Reply::Written { version, .. }) => Some(*version),
            _ => None,
        };
        self.changes.push(Change {
            key,
            effect,
            version,
            revision: operation.revision.filter(|_| version.is_some()),
            outcome: operation.outcome,
            op_index,
        });
    }

    fn index_transaction(
        &mut self,
        op_index: Index,
        operation: &Operation,
        success: &[TxnOp],
        failure: &[TxnOp],
    ) {
        let executed = match &operation.reply {
            Some(Reply::Txn { succeeded, results }) => Some((*succeeded, results)),
            _ => None,
        };
        for (list, succeeds) in [(success, true), (failure, false)] {
            for (position, op) in list.iter().enumerate() {
                let result = executed
                    .filter(|(succeeded, _)| *succeeded == succeeds)
                    .and_then(|(_, results)| results.get(position));
                let effect = match op {
                    TxnOp::Set { value, .. } => self.effect(value),
                    TxnOp::Delete { .. } => Effect::Delete,
                    TxnOp::Get { key } => {
                        if let Some(TxnResult::Got { entry: Some(entry) }) = result {
                            self.observation(op_index, key, entry, None);
                        }
                        continue;
                    }
                };
                let Some(key) = self.key_id(op.key()) else { continue };
                let outcome = match (executed, result) {
                    (Some(_), Some(_)) => Outcome::Ok,
                    (Some(_), None) => Outcome::Fail,
                    (None, _) => operation.outcome,
                };
                let version = match result {
                    Some(TxnResult::Written { version }) => Some(*version),
                    _ => None,
                };
                let revision = operation.revision.filter(|_| version.is_some());
                self.changes.push(Change { key, effect, version, revision, outcome, op_index });
            }
        }
    }

    fn observation(&mut self, op_index: Index, key: &str, entry: &Entry, current_at: Option<u64>) {
        let Some(key) = self.key_id(key) else { return };
        let value = entry.value.as_ref().and_then(|value| self.value_id(value));
        self.observations.push(Observation {
            key,
            version: entry.version,
            revision: entry.revision,
            value,
            current_at,
            op_index,
        });
    }

    fn build_log(&mut self) {
        let mut points: Vec<Vec<Point>> = vec![Vec::new(); self.names.len()];
        for change in &self.changes {
            let (Some(version), Some(revision)) = (change.version, change.revision) else {
                continue;
            };
            let value = match change.effect {
                Effect::Value(value) => Some(value),
                Effect::Delete => None,
                Effect::Any => Some(MASKED),
            };
            points[change.key as usize].push(Point {
                version,
                revision,
                value,
                writer: Some(change.op_index),
                witness: change.op_index,
                current_until: revision,
            });
        }
        for observation in &self.observations {
            points[observation.key as usize].push(Point {
                version: observation.version,
                revision: observation.revision,
                value: observation.value,
                writer: None,
                witness: observation.op_index,
                current_until: observation.current_at.unwrap_or(0).max(observation.revision),
            });
        }
        for (key, mut points) in self.key_ids().zip(points) {
            // Sort acknowledged writes first so that observations are compared against them.
            points.sort_by_key(|point| (point.revision, point.version, point.writer.is_none()));
            let mut log: Vec<Point> = Vec::new();
            let mut by_version: HashMap<u64, usize> = HashMap::new();
            for point in points {
                let known = by_version.get(&point.version).copied();
                let same_revision = log
                    .last()
                    .filter(|last| last.revision == point.revision)
                    .map(|_| log.len() - 1);
                match known.or(same_revision) {
                    None => {
                        by_version.insert(point.version, log.len());
                        log.push(point);
                    }
                    Some(position) => {
                        let known = &mut log[position];
                        let same = |a: &Point, b: &Point| {
                            (a.version, a.revision) == (b.version, b.revision)
                                && (a.value == b.value || a.is_masked_of(b) || b.is_masked_of(a))
                        };
                        if same(known, &point) && (known.writer.is_none() || point.writer.is_none())
                        {
                            if known.is_masked_of(&point) {
                                known.value = point.value;
                            }
                            known.current_until = known.current_until.max(point.current_until);
                            known.writer = known.writer.or(point.writer);
                        } else {
                            let first = *known;
                            self.contradictions.push(Contradiction { key, first, second: point });
                        }
                    }
                }
            }
            self.log.push(log);
        }
    }

    pub(super) fn show(&self, value: Option<ValueId>) -> String {
        let Some(id) = value else { return "deleted".to_owned() };
        let text =
            self.values.iter().find(|(_, known)| **known == id).map(|(value, _)| value.to_string());
        let text = text.unwrap_or_default();
        if text.chars().count() <= 40 {
            return text;
        }
        let start: String = text.chars().take(40).collect();
        format!("{start}…")
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct State<'f> {
    pub(super) point: Option<&'f Point>,
    pub(super) next: Option<&'f Point>,
    revision: u64,
}

impl State<'_> {
    /// Returns true if there can't be an unobserved change between the last known change and this
    /// revision.
    pub(super) fn is_certain(&self) -> bool {
        let before = self.point.map_or(0, |point| point.version);
        self.point.is_some_and(|point| point.current_until >= self.revision)
            || self.next.is_some_and(|next| next.version == before + 1)
    }

    /// Returns the current version, or 0 if the entry doesn't exist.
    pub(super) fn version(&self) -> u64 {
        self.point.filter(|point| point.value.is_some()).map_or(0, |point| point.version)
    }
}

/// Merges all attempts of a request into one operation that spans from the first invocation to the
/// first successful response. Failed attempts are ignored.
fn merge(operations: &[Operation]) -> Vec<Cow<'_, Operation>> {
    let mut merged: Vec<Cow<'_, Operation>> = Vec::with_capacity(operations.len());
    let mut known: HashMap<&str, usize> = HashMap::new();
    for operation in operations {
        let Some(request) = operation.call.idempotency_key() else {
            merged.push(Cow::Borrowed(operation));
            continue;
        };
        let Some(position) = known.get(request).copied() else {
            known.insert(request, merged.len());
            merged.push(Cow::Borrowed(operation));
            continue;
        };
        if merged[position].call != operation.call {
            // This is a different request that reuses the idempotency key. The counter checker
            // verifies that it was rejected.
            merged.push(Cow::Borrowed(operation));
            continue;
        }
        let (existing, other) = (merged[position].as_ref(), operation);
        let rank = |operation: &Operation| match operation.outcome {
            Outcome::Ok => (0, operation.completed_ns),
            Outcome::Unknown => (1, None),
            Outcome::Fail => (2, None),
        };
        let better = if rank(other) < rank(existing) { other } else { existing };
        let failed = |operation: &Operation| operation.outcome == Outcome::Fail;
        let invoked_ns = match (failed(existing), failed(other)) {
            (false, true) => existing.invoked_ns,
            (true, false) => other.invoked_ns,
            _ => existing.invoked_ns.min(other.invoked_ns),
        };
        merged[position] = Cow::Owned(Operation { invoked_ns, ..better.clone() });
    }
    merged.sort_by_key(|operation| (operation.invoked_ns, operation.id));
    merged
}
