//! Checks that revision order is consistent with real time, that each revision belongs to exactly
//! one write, and that replaying the writes in revision order reproduces every read, including
//! cached reads.
//!
//! This checker trusts the revisions reported by the server. The linearizability checker ignores
//! them, so the two don't share a blind spot.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::facts::{Effect, Facts, Index, KeyId, Point};
use super::{Findings, Limits, Verdict};
use crate::history::{Call, Entry, Operation, Outcome, Reply, Scope, TxnResult, Value};

pub(super) fn check(facts: &Facts<'_>, _: &Limits) -> Verdict {
    let mut findings = Findings::default();
    let attributed = attribute_changes(facts, &mut findings);
    check_real_time_order(facts, &attributed, &mut findings);
    check_unique_revisions(facts, &mut findings);
    replay(facts, &mut findings);
    findings.verdict()
}

pub(super) fn revision_of(operation: &Operation) -> Option<u64> {
    if operation.outcome != Outcome::Ok {
        return None;
    }
    let observed = match &operation.reply {
        Some(Reply::Events { revision, .. }) => Some(*revision),
        Some(Reply::Entry { entry: Some(entry) }) => Some(entry.revision),
        Some(Reply::Entries { entries }) => entries.iter().map(|keyed| keyed.entry.revision).max(),
        Some(Reply::Versions { versions }) => versions.iter().map(|entry| entry.revision).max(),
        _ => None,
    };
    operation.revision.max(observed)
}

/// Attributes unacknowledged changes to indeterminate writes, and reports changes that no write
/// accounts for.
fn attribute_changes(facts: &Facts<'_>, findings: &mut Findings) -> HashMap<Index, u64> {
    let mut revisions: HashMap<Index, u64> = HashMap::new();
    for key in facts.key_ids() {
        let unknown: Vec<_> =
            facts.changes_of(key).filter(|change| change.outcome == Outcome::Unknown).collect();
        // If the history never writes to an entry, the entry existed before the run.
        if facts.partial() || facts.changes_of(key).next().is_none() {
            continue;
        }
        let log = &facts.log[key as usize];
        let mut used: HashSet<Index> = HashSet::new();
        for point in log.iter().filter(|point| point.writer.is_none()) {
            let candidates: Vec<_> =
                unknown.iter().filter(|change| change.effect.can_be(point.value)).collect();
            match candidates.as_slice() {
                [] => {
                    let original = acknowledged(facts, key, point);
                    let related = original.map(|(op_index, _)| facts.id(op_index));
                    let message = match original {
                        Some((op_index, revision)) => format!(
                            "version {} at revision {} duplicates operation {}, which was already \
                             applied at revision {revision}",
                            point.version,
                            point.revision,
                            facts.id(op_index)
                        ),
                        None => format!(
                            "version {} at revision {} ({}) does not match any write",
                            point.version,
                            point.revision,
                            facts.show(point.value)
                        ),
                    };
                    let rule =
                        if original.is_some() { "applied twice" } else { "unexpected write" };
                    let ids = std::iter::once(facts.id(point.witness)).chain(related);
                    findings.fail(rule, Some(facts.name(key)), ids, message);
                }
                [only] if only.effect != Effect::Any => {
                    if !used.insert(only.op_index) {
                        findings.fail(
                            "applied twice",
                            Some(facts.name(key)),
                            [only.op_index, point.witness].map(|op_index| facts.id(op_index)),
                            format!(
                                "operation {} was sent once but created multiple versions, most \
                                 recently version {}",
                                facts.id(only.op_index),
                                point.version
                            ),
                        );
                    }
                    revisions.insert(only.op_index, point.revision);
                }
                _ => {}
            }
            findings.checked += 1;
        }
        // Each unobserved version must come from an indeterminate write.
        let highest = log.iter().map(|point| point.version).max().unwrap_or(0);
        let unseen = highest.saturating_sub(log.len() as u64);
        let writers: HashSet<Index> = unknown.iter().map(|change| change.op_index).collect();
        let seen = log.iter().filter(|point| point.writer.is_none()).count();
        let possible = writers.len().saturating_sub(seen) as u64;
        if unseen > possible && !facts.forgets() {
            let last = log.iter().max_by_key(|point| point.version);
            findings.fail(
                "unexpected write",
                Some(facts.name(key)),
                last.map(|point| facts.id(point.witness)),
                format!(
                    "{unseen} of {highest} versions were never observed, but only {possible} \
                     indeterminate writes could have created them"
                ),
            );
        }
    }
    revisions
}

fn acknowledged(facts: &Facts<'_>, key: KeyId, point: &Point) -> Option<(Index, u64)> {
    let mut candidates = facts.changes_of(key).filter(|change| {
        change.outcome == Outcome::Ok
            && point.value.is_some_and(|value| change.effect == Effect::Value(value))
    });
    let change = candidates.next()?;
    candidates.next().is_none().then_some((change.op_index, change.revision?))
}

/// Checks that revisions respect real-time order: an operation can't be ordered before one that
/// completed before it was invoked.
fn check_real_time_order(
    facts: &Facts<'_>,
    attributed: &HashMap<Index, u64>,
    findings: &mut Findings,
) {
    let mut events: Vec<(u64, bool, Index)> = Vec::new();
    for (op_index, operation) in facts.operations.iter().enumerate() {
        if operation.outcome == Outcome::Ok {
            events.push((operation.invoked_ns, false, op_index));
            events.extend(operation.completed_ns.map(|completed| (completed, true, op_index)));
        } else if attributed.contains_key(&op_index) {
            events.push((operation.invoked_ns, false, op_index));
        }
    }
    // Invocations sort first, so operations that meet at the same timestamp count as concurrent.
    events.sort_unstable();
    let mut highest: Option<(u64, Index)> = None;
    for (_, is_completion, op_index) in events {
        let operation = &facts.operations[op_index];
        if is_completion {
            if let Some(revision) = revision_of(operation)
                && highest.is_none_or(|(highest, _)| revision > highest)
            {
                highest = Some((revision, op_index));
            }
            continue;
        }
        let writes = operation.writes();
        let linearizable = writes
            || matches!(operation.call, Call::Txn { .. })
            || operation.call.read().is_some_and(|read| read.linearizable);
        let revision = attributed.get(&op_index).copied().or(operation.revision);
        let (Some((floor, floor_by)), Some(revision), true) = (highest, revision, linearizable)
        else {
            continue;
        };
        findings.checked += 1;
        if revision < floor || (writes && revision == floor) {
            let (rule, verb) =
                if writes { ("real-time order", "wrote") } else { ("stale read", "read at") };
            findings.fail(
                rule,
                None,
                [facts.id(op_index), facts.id(floor_by)],
                format!(
                    "operation {} ({}) {verb} revision {revision}, but was invoked after \
                     operation {} returned revision {floor}",
                    facts.id(op_index),
                    operation.call.kind(),
                    facts.id(floor_by)
                ),
            );
        }
    }
}

fn check_unique_revisions(facts: &Facts<'_>, findings: &mut Findings) {
    let mut writes: HashMap<u64, Index> = HashMap::new();
    for (op_index, operation) in facts.operations.iter().enumerate() {
        if operation.outcome != Outcome::Ok || !operation.writes() {
            continue;
        }
        let Some(revision) = operation.revision else { continue };
        findings.checked += 1;
        if let Some(other) = writes.insert(revision, op_index) {
            findings.fail(
                "duplicate revision",
                None,
                [facts.id(other), facts.id(op_index)],
                format!("two writes share revision {revision}"),
            );
        }
    }
}

fn replay(facts: &Facts<'_>, findings: &mut Findings) {
    let mut scopes: BTreeMap<&Scope, Vec<KeyId>> = BTreeMap::new();
    for (op_index, operation) in facts.operations.iter().enumerate() {
        let (Outcome::Ok, Some(revision)) = (operation.outcome, operation.revision) else {
            continue;
        };
        match (&operation.call, &operation.reply) {
            (Call::Get { key, version: None, .. }, Some(Reply::Entry { entry })) => {
                let Some(key) = facts.key_id(key) else { continue };
                check_read(facts, op_index, key, entry.as_ref(), revision, findings);
            }
            (
                Call::Get { key, version: Some(requested_version), .. },
                Some(Reply::Entry { entry }),
            ) => {
                let Some(entry) = entry else { continue };
                if entry.version != *requested_version || entry.revision > revision {
                    findings.fail(
                        "replay",
                        Some(key),
                        [facts.id(op_index)],
                        format!(
                            "requested version {requested_version} at revision {revision}, got \
                             version {} from revision {}",
                            entry.version, entry.revision
                        ),
                    );
                }
            }
            (Call::History { key, .. }, Some(Reply::Versions { versions })) => {
                let Some(key) = facts.key_id(key) else { continue };
                match versions.first() {
                    Some(newest) if newest.value.is_some() => {
                        check_read(facts, op_index, key, Some(newest), revision, findings);
                    }
                    newest => check_absent(facts, op_index, key, newest, revision, findings),
                }
            }
            (Call::List { scope, .. }, Some(Reply::Entries { entries })) => {
                let keys = scopes.entry(scope).or_insert_with(|| facts.in_scope(scope));
                let mut listed: HashMap<KeyId, &Entry> = HashMap::new();
                for keyed in entries {
                    let Some(key) = facts.key_id(&keyed.key) else { continue };
                    if !scope.contains(&keyed.key) || listed.insert(key, &keyed.entry).is_some() {
                        findings.fail(
                            "replay",
                            Some(&keyed.key),
                            [facts.id(op_index)],
                            "list contains a duplicate or out-of-scope entry".to_owned(),
                        );
                    }
                }
                for key in keys.iter() {
                    check_read(facts, op_index, *key, listed.get(key).copied(), revision, findings);
                }
            }
            (Call::Resolve { scope, .. }, Some(Reply::Values { values })) => {
                for &key in scopes.entry(scope).or_insert_with(|| facts.in_scope(scope)).iter() {
                    check_resolved(
                        facts,
                        op_index,
                        key,
                        values.get(facts.name(key)),
                        revision,
                        findings,
                    );
                }
            }
            (Call::Txn { success, failure, .. }, Some(Reply::Txn { succeeded, results })) => {
                let branch = if *succeeded { success } else { failure };
                let before = if operation.writes() { revision.saturating_sub(1) } else { revision };
                let mut written: HashSet<&str> = HashSet::new();
                for (op, result) in branch.iter().zip(results) {
                    match result {
                        TxnResult::Written { .. } => {
                            written.insert(op.key());
                        }
                        TxnResult::Got { entry } if !written.contains(op.key()) => {
                            let Some(key) = facts.key_id(op.key()) else { continue };
                            check_read(facts, op_index, key, entry.as_ref(), before, findings);
                        }
                        TxnResult::Got { .. } => {}
                    }
                }
            }
            _ => {}
        }
    }
}

fn check_resolved(
    facts: &Facts<'_>,
    op_index: Index,
    key: KeyId,
    resolved: Option<&(u64, Value)>,
    revision: u64,
    findings: &mut Findings,
) {
    let Some((version, value)) = resolved.cloned() else {
        return check_absent(facts, op_index, key, None, revision, findings);
    };
    let known = facts.version(key, version);
    // A version that nothing else observed is valid unless it had already been replaced.
    if known.is_some() || facts.at(key, revision).point.is_some_and(|at| at.version > version) {
        let written_at = known.map_or(0, |point| point.revision);
        let entry = Entry { version, revision: written_at, value: Some(value) };
        check_read(facts, op_index, key, Some(&entry), revision, findings);
    }
}

fn check_read(
    facts: &Facts<'_>,
    op_index: Index,
    key: KeyId,
    entry: Option<&Entry>,
    revision: u64,
    findings: &mut Findings,
) {
    let Some(entry) = entry else {
        return check_absent(facts, op_index, key, None, revision, findings);
    };
    findings.checked += 1;
    let name = Some(facts.name(key));
    if entry.revision > revision {
        return findings.fail(
            "replay",
            name,
            [facts.id(op_index)],
            format!(
                "read at revision {revision} returned a version from later revision {}",
                entry.revision
            ),
        );
    }
    let Some(point) = facts.at(key, revision).point else { return };
    if (point.version, point.revision) == (entry.version, entry.revision) {
        let value = facts.resolved_value(key, entry);
        if point.value != value {
            findings.fail(
                "replay",
                name,
                [facts.id(op_index), facts.id(point.witness)],
                format!(
                    "read of version {} returned {}, expected {}",
                    entry.version,
                    facts.show(value),
                    facts.show(point.value)
                ),
            );
        }
        return;
    }
    findings.fail(
        "replay",
        name,
        [facts.id(op_index), facts.id(point.witness)],
        format!(
            "read at revision {revision} returned version {}, expected version {} from revision {}",
            entry.version, point.version, point.revision
        ),
    );
}

fn check_absent(
    facts: &Facts<'_>,
    op_index: Index,
    key: KeyId,
    newest: Option<&Entry>,
    revision: u64,
    findings: &mut Findings,
) {
    findings.checked += 1;
    let state = facts.at(key, revision);
    let Some(point) = state.point else { return };
    if point.value.is_none() && newest.is_none_or(|newest| newest.version == point.version) {
        return;
    }
    // An indeterminate delete could explain the missing entry.
    let completed_ns = facts.operations[op_index].completed_ns.unwrap_or(u64::MAX);
    let may_be_deleted = facts.partial()
        || facts.changes_of(key).any(|change| {
            change.outcome == Outcome::Unknown
                && change.effect == Effect::Delete
                && facts.operations[change.op_index].invoked_ns <= completed_ns
        });
    if may_be_deleted && !state.is_certain() {
        return;
    }
    findings.fail(
        "replay",
        Some(facts.name(key)),
        [facts.id(op_index), facts.id(point.witness)],
        format!(
            "read at revision {revision} returned no entry, expected version {} from revision {} \
             ({})",
            point.version,
            point.revision,
            facts.show(point.value)
        ),
    );
}
