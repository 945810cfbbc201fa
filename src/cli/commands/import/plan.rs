//! Computes the operations for an import. Only the server can compare secrets, so `secrets` removes
//! the unchanged ones afterward.

use std::collections::{BTreeSet, HashSet};

use llm_config_api_types::replace_value;
use llm_config_client::v1;
use llm_config_client::v1::txn_op::Op;
use llm_config_values::import::{self, Current, Decision, Encryption};
use llm_config_values::json::{self, RawValue};
use llm_config_values::rollout::target_key;
use prost::Message as _;

use crate::commands::export::Snapshot;
use crate::commands::plans::secrets::Implied;
use crate::commands::txn::{BYTES_MAX, OPERATIONS_MAX};
use crate::commands::workflow::Workflow;
use crate::formats::document::{Entries, Format};
use crate::formats::size::VALUE_BYTES_MAX;
use crate::output::plan::Preview;

#[derive(Debug, Clone, Copy)]
pub(super) struct Destination<'a> {
    pub(super) namespace: &'a str,
    pub(super) environment: &'a str,
    pub(super) comment: &'a str,
    /// Whether to store the values as secrets.
    pub(super) secret: bool,
    /// The keys of the credentials to store as secrets.
    pub(super) detected: &'a BTreeSet<String>,
    /// The keys that have no entry, but whose value would be a secret, such as inherited secrets.
    pub(super) implied: &'a Implied,
    pub(super) allow_empty: bool,
    pub(super) is_proposed: bool,
}

/// A write or delete that is conditional on the entry's version in the snapshot.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub(crate) key: String,
    pub(crate) compare: v1::Compare,
    pub(crate) op: v1::TxnOp,
}

impl Step {
    /// Returns the operation with the comparison folded into `expected_version`.
    pub(super) fn expecting(mut self) -> v1::TxnOp {
        match &mut self.op.op {
            Some(Op::Set(set)) => set.expected_version = Some(self.compare.version),
            Some(Op::Delete(delete)) => delete.expected_version = Some(self.compare.version),
            _ => {}
        }
        self.op
    }

    pub(super) fn is_oversized(&self) -> bool {
        matches!(&self.op.op, Some(Op::Set(set)) if set.value.len() > VALUE_BYTES_MAX)
    }

    fn bytes(&self) -> usize {
        // Allow 32 bytes for the framing of both messages.
        self.compare.encoded_len() + self.op.encoded_len() + 32
    }
}

/// The set of stored entries that a document replaces.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) prefix: &'a str,
    pub(super) format: Option<Format>,
    /// Whether a prefix that starts with `rollout/` deletes rollouts. Otherwise, a rollout is only
    /// deleted along with its entry.
    pub(super) rollouts: bool,
    /// Whether every rollout is deleted, including those of inherited entries.
    pub(super) all_rollouts: bool,
    /// The keys that the file contains, but that are not imported.
    pub(super) skipped: &'a [String],
    /// Whether pending proposals are deleted.
    pub(super) proposals: bool,
    /// Whether secrets are deleted. Exports omit secrets, so a missing secret is normally not a
    /// deletion.
    pub(super) secrets: bool,
}

impl Scope<'_> {
    /// Returns the prefix of the keys that are all replaced, if there is one.
    pub(super) fn replaced_prefix(self) -> Option<String> {
        let format = self.format.map_or("", Format::replaced_prefix);
        let narrower = self.prefix.max(format);
        narrower.starts_with(self.prefix.min(format)).then(|| narrower.to_owned())
    }

    fn contains(self, key: &str, current: &v1::Entry) -> bool {
        key.starts_with(self.prefix)
            && !self.skipped.iter().any(|skipped| skipped == key)
            && (self.secrets || !current.secret)
            && self.format.is_none_or(|format| format.can_contain(key, current.secret))
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) preview: Preview,
    /// The number of secrets that are masked in the file.
    pub(super) masked: usize,
    /// Keys of secrets that are references in the file.
    pub(super) references: Vec<String>,
    /// Keys that are masked in the file but are not secrets, so their values are unknown.
    pub(super) unknown: Vec<String>,
    /// Keys of secrets that are missing from the file, but are not deleted.
    pub(super) kept: Vec<String>,
    /// Keys of secrets that would be empty.
    pub(super) blank: Vec<String>,
}

impl Plan {
    pub(super) fn deletes(&self) -> impl Iterator<Item = &str> {
        let changes = self.preview.changes.iter().filter(|change| change.action == "delete");
        changes.map(|change| change.key.as_str())
    }

    /// Returns the keys of the secrets that the plan writes.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &str> {
        let changes = self.preview.changes.iter();
        let secrets = changes.filter(|change| change.secret && change.action != "delete");
        secrets.map(|change| change.key.as_str())
    }

    fn add_value(
        &mut self,
        key: &str,
        value: &RawValue,
        stored: Option<&v1::Entry>,
        destination: Destination<'_>,
    ) {
        let decision = decide(key, &json::compact(value), stored, destination);
        match decision {
            Decision::Unchanged => self.preview.unchanged += 1,
            Decision::KeepSecret => self.masked += 1,
            Decision::SkipReference => self.references.push(key.to_owned()),
            Decision::RejectMask => self.unknown.push(key.to_owned()),
            Decision::RejectEmpty => self.blank.push(key.to_owned()),
            Decision::WritePlaintext | Decision::WriteSecret { .. } => {
                let new = v1::Entry {
                    namespace: destination.namespace.to_owned(),
                    key: key.to_owned(),
                    environment: destination.environment.to_owned(),
                    value: value.get().to_owned().into(),
                    secret: decision != Decision::WritePlaintext,
                    ..stored.cloned().unwrap_or_default()
                };
                let is_declared = decision == Decision::WriteSecret { is_declared: true };
                let set = v1::txn_op::Set {
                    comment: destination.comment.to_owned(),
                    secret: is_declared.then_some(true),
                    ..replace_value(new.clone(), json::compact(value))
                };
                self.preview.add(stored, new);
                self.steps.push(step(destination, key, stored, Op::Set(set)));
            }
        }
    }

    /// Deletes the entries in `scope` that are not among the file's `keys`.
    fn add_deletes(
        &mut self,
        keys: &HashSet<&str>,
        stored: &Snapshot,
        destination: Destination<'_>,
        scope: Scope<'_>,
        done: &HashSet<String>,
    ) {
        let is_dropped = |key: &str| {
            let is_in_scope =
                stored.entries.get(key).is_some_and(|current| scope.contains(key, current));
            // An earlier part may have deleted the entry, but not its rollout.
            !keys.contains(key) && (is_in_scope || done.contains(key))
        };
        let targets_rollouts =
            scope.all_rollouts || scope.rollouts && target_key(scope.prefix).is_some();
        let with_secrets = Scope { secrets: true, ..scope };
        for (key, current) in &stored.entries {
            if keys.contains(key.as_str()) || done.contains(key) {
                continue;
            }
            let should_delete = match Workflow::of(destination.namespace, key, &current.value) {
                Some(Workflow::Rollout) if !targets_rollouts => {
                    target_key(key).is_some_and(is_dropped)
                }
                Some(Workflow::Proposal) if !scope.proposals => false,
                _ => is_dropped(key),
            };
            if !should_delete {
                if current.secret && with_secrets.contains(key, current) {
                    self.kept.push(key.clone());
                }
                continue;
            }
            self.preview.add(Some(current), v1::Entry { deleted: true, ..current.clone() });
            let delete = v1::txn_op::Delete {
                namespace: destination.namespace.to_owned(),
                key: key.clone(),
                environment: destination.environment.to_owned(),
                comment: destination.comment.to_owned(),
                ..Default::default()
            };
            self.steps.push(step(destination, key, Some(current), Op::Delete(delete)));
        }
    }
}

/// Plans an import, skipping the keys in `done`. Entries that match `deletes` and are missing from
/// the file are deleted.
pub(super) fn plan(
    entries: &Entries,
    stored: &Snapshot,
    destination: Destination<'_>,
    deletes: Option<Scope<'_>>,
    done: &HashSet<String>,
) -> Plan {
    let mut plan = Plan::default();
    for (key, value) in entries.iter().filter(|(key, _)| !done.contains(key)) {
        plan.add_value(key, value, stored.entries.get(key), destination);
    }
    if let Some(scope) = deletes {
        let keys = entries.iter().map(|(key, _)| key.as_str()).collect();
        plan.add_deletes(&keys, stored, destination, scope, done);
    }
    plan
}

fn decide(
    key: &str,
    json: &str,
    stored: Option<&v1::Entry>,
    destination: Destination<'_>,
) -> Decision {
    let current = match stored {
        Some(entry) if entry.secret => Current::Secret,
        Some(entry) => str::from_utf8(&entry.value).map_or(Current::Unset, Current::Plaintext),
        None => destination.implied.get(key).copied().unwrap_or(Current::Unset),
    };
    let is_detected = destination.detected.contains(key);
    // A proposal can only contain declared secrets, and never skips approval.
    let encryption = if destination.secret || is_detected && destination.is_proposed {
        Encryption::Requested
    } else if is_detected {
        Encryption::Detected
    } else {
        Encryption::Inherited
    };
    import::decide(key, json, current, encryption, destination.allow_empty)
}

fn step(destination: Destination<'_>, key: &str, current: Option<&v1::Entry>, op: Op) -> Step {
    Step {
        key: key.to_owned(),
        compare: v1::Compare {
            namespace: destination.namespace.to_owned(),
            key: key.to_owned(),
            environment: destination.environment.to_owned(),
            version: current.map_or(0, |current| current.version),
        },
        op: v1::TxnOp { op: Some(op) },
    }
}

/// Splits the steps into transactions.
pub(crate) fn parts(steps: Vec<Step>) -> Vec<Vec<Step>> {
    parts_within(steps, OPERATIONS_MAX, BYTES_MAX)
}

/// Splits the steps into transactions, reserving room for `others` in each. Returns `None` if
/// `others` alone fills a transaction.
pub(crate) fn parts_beside(steps: Vec<Step>, others: &[Step]) -> Option<Vec<Vec<Step>>> {
    let operations = OPERATIONS_MAX.checked_sub(others.len() + 1)? + 1;
    let bytes = BYTES_MAX.checked_sub(others.iter().map(Step::bytes).sum())?;
    Some(parts_within(steps, operations, bytes))
}

fn parts_within(steps: Vec<Step>, operations_max: usize, bytes_max: usize) -> Vec<Vec<Step>> {
    let mut parts: Vec<Vec<Step>> = Vec::new();
    let mut bytes = 0;
    for step in steps {
        let size = step.bytes();
        match parts.last_mut() {
            Some(part) if part.len() < operations_max && bytes + size <= bytes_max => {
                bytes += size;
                part.push(step);
            }
            _ => {
                bytes = size;
                parts.push(vec![step]);
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    const DESTINATION: Destination<'_> = Destination {
        namespace: "n",
        environment: "base",
        comment: "why",
        secret: false,
        detected: &BTreeSet::new(),
        implied: &Implied::new(),
        allow_empty: false,
        is_proposed: false,
    };

    const ALL: Scope<'_> = Scope {
        prefix: "",
        format: None,
        rollouts: false,
        all_rollouts: false,
        skipped: &[],
        proposals: false,
        secrets: true,
    };

    fn raw(text: &str) -> Box<RawValue> {
        serde_json::from_str(text).unwrap()
    }

    fn stored(entries: &[(&str, &str, bool)]) -> Snapshot {
        let entry = |(index, (key, value, secret)): (usize, &(&str, &str, bool))| {
            let entry = v1::Entry {
                key: (*key).to_owned(),
                secret: *secret,
                version: index as u64 + 1,
                value: (*value).to_owned().into(),
                description: "kept".into(),
                tags: vec!["t".into()],
                ..Default::default()
            };
            ((*key).to_owned(), entry)
        };
        Snapshot { revision: 9, entries: entries.iter().enumerate().map(entry).collect() }
    }

    fn file(entries: &[(&str, &str)]) -> Entries {
        entries.iter().map(|(key, value)| ((*key).to_owned(), raw(value))).collect()
    }

    fn keys(plan: &Plan) -> Vec<(&str, u64)> {
        plan.steps.iter().map(|step| (step.key.as_str(), step.compare.version)).collect()
    }

    #[test]
    fn writes_only_changed_entries() {
        let stored = stored(&[
            ("same", "{\"a\":1,\"b\":2}", false),
            ("other", "1", false),
            ("x", "1.0", false),
            ("text", "1.0", false),
        ]);
        let entries = file(&[
            ("same", "{ \"a\": 1, \"b\": 2 }"),
            ("other", "2"),
            ("new", "[ 1 ]"),
            ("text", "1.00"),
        ]);
        let plan = plan(&entries, &stored, DESTINATION, None, &HashSet::new());
        assert_eq!(keys(&plan), [("other", 2), ("new", 0), ("text", 4)]);
        assert_eq!(plan.preview.counts(), "1 added, 2 changed, 0 deleted, 1 unchanged");
        let Some(Op::Set(set)) = &plan.steps[0].op.op else { panic!("expected a set") };
        assert_eq!(
            (set.description.as_str(), set.tags.len(), set.comment.as_str()),
            ("kept", 1, "why")
        );
        let Some(Op::Set(set)) = &plan.steps[1].op.op else { panic!("expected a set") };
        assert_eq!(&set.value[..], b"[1]");
    }

    #[test]
    fn replace_deletes_missing_keys() {
        let stored = stored(&[("a", "1", false), ("b", "1", false), ("c", "1", false)]);
        let entries = file(&[("a", "1")]);
        assert!(plan(&entries, &stored, DESTINATION, None, &HashSet::new()).steps.is_empty());
        let written_keys = HashSet::from(["c".to_owned()]);
        let plan = plan(&entries, &stored, DESTINATION, Some(ALL), &written_keys);
        assert_eq!((keys(&plan), plan.deletes().count()), (vec![("b", 2)], 1));
        assert!(
            matches!(&plan.steps[0].op.op, Some(Op::Delete(delete)) if delete.comment == "why")
        );
    }

    #[test]
    fn deletes_rollout_only_with_its_entry() {
        let rollout = "{\"value\":2,\"from\":1,\"share\":10}";
        let stored = stored(&[
            ("a", "1", false),
            ("old", "1", false),
            ("rollout/a", rollout, false),
            ("rollout/inherited", rollout, false),
            ("rollout/none", "1", false),
            ("rollout/old", rollout, false),
        ]);
        let deleted = |prefix, rollouts, file: &[(&str, &str)]| -> Vec<String> {
            let entries = self::file(file);
            let plan = plan(
                &entries,
                &stored,
                DESTINATION,
                Some(Scope { prefix, rollouts, ..ALL }),
                &HashSet::new(),
            );
            plan.deletes().map(str::to_owned).collect()
        };
        for rollouts in [false, true] {
            let replaced = deleted("", rollouts, &[("a", "5")]);
            assert_eq!(replaced, ["old", "rollout/none", "rollout/old"]);
            assert_eq!(deleted("old", rollouts, &[]), ["old", "rollout/old"]);
        }
        assert_eq!(deleted("rollout/", false, &[]), ["rollout/none"]);
        assert_eq!(deleted("rollout/a", true, &[]), ["rollout/a"]);
    }

    #[test]
    fn format_limits_delete_scope() {
        let stored = stored(&[
            ("api-key", "1", true),
            ("model/a", "1", false),
            ("model_list", "1", false),
            ("prompt/a", "1", false),
            ("team/a", "1", false),
        ]);
        let deleted = |format| -> Vec<String> {
            let scope = Some(Scope { format: Some(format), ..ALL });
            let plan = plan(&Entries::new(), &stored, DESTINATION, scope, &HashSet::new());
            plan.deletes().map(str::to_owned).collect()
        };
        assert_eq!(deleted(Format::Litellm), ["model/a", "model_list"]);
        assert_eq!(deleted(Format::Langfuse), ["prompt/a"]);
        assert_eq!(deleted(Format::Yaml).len(), 5);
    }

    #[test]
    fn splits_steps_into_transactions() {
        let entries: Entries = (0..25).map(|i| (format!("k{i:02}"), raw("1"))).collect();
        let steps = plan(&entries, &Snapshot::default(), DESTINATION, None, &HashSet::new()).steps;
        let sizes = |operations, bytes| -> Vec<usize> {
            parts_within(steps.clone(), operations, bytes).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(10, usize::MAX), [10, 10, 5]);
        assert_eq!(sizes(usize::MAX, 1), vec![1; 25]);
        assert_eq!(sizes(usize::MAX, usize::MAX), [25]);
        let by_bytes = sizes(usize::MAX, 400);
        assert!(by_bytes.len() > 1 && by_bytes.iter().sum::<usize>() == 25, "{by_bytes:?}");
        assert!(parts(Vec::new()).is_empty());
    }
}
