//! A rollout's candidate: which entry it replaces, how it is labeled, and why it was rejected.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use llm_config_values::rollout::{Rollout, is_selected, target_key};
use serde_json::Number;

use super::entries::{address, layer_of};
use super::prediction::{Requirements, Verdict};
use super::recorder::Offer;
use super::{FALLBACK, Problem, Values};
use crate::environment::Environment;
use crate::error::Error;
use crate::report::Counter;
use crate::secrets::is_withheld;
use crate::v1::{ResolvedValue, RolloutOutcomes};
use crate::value::public_reason;

pub(super) struct Candidate<T> {
    /// The rollout's entry.
    pub(super) entry: Arc<ResolvedValue>,
    /// The index of the stable value that the candidate replaces.
    pub(super) index: usize,
    pub(super) value: Bytes,
    share: Number,
    /// The config with only this candidate applied.
    pub(super) config: OnceLock<Result<Arc<T>, Error>>,
    pub(super) requirements: OnceLock<Requirements>,
    pub(super) counter: OnceLock<Arc<Counter>>,
}

/// A rollout whose candidate failed to deserialize or render, or is expected to.
#[derive(Clone)]
pub(super) struct Rejected {
    pub(super) entry: Arc<ResolvedValue>,
    /// The layers of the config or tenant that rejected the rollout.
    pub(super) layers: String,
    pub(super) problem: Problem,
    /// The problem as it is reported to the cluster.
    pub(super) text: String,
    pub(super) verdict: Verdict,
}

impl Rejected {
    pub(super) fn unrenderable(
        entry: &Arc<ResolvedValue>,
        layers: &str,
        revision: u64,
        reason: String,
    ) -> Self {
        let text = format!("{}: {reason}", entry.key);
        let problem = render_problem(entry, layers, revision, reason);
        Self {
            entry: Arc::clone(entry),
            layers: layers.to_owned(),
            problem,
            text,
            verdict: Verdict::Failed,
        }
    }
}

pub(super) fn render_problem(
    entry: &ResolvedValue,
    layers: &str,
    revision: u64,
    reason: String,
) -> Problem {
    let key = entry.key.clone();
    let error = Error::Deserialize { namespace: layers.into(), key, path: ".".into(), reason };
    Problem { error, revision }
}

impl<T> Candidate<T> {
    /// Returns the candidate of the rollout `entry`, if it applies to one of the stable `values`.
    fn of(
        entry: &Arc<ResolvedValue>,
        rollout: Rollout<'_>,
        values: &[Arc<ResolvedValue>],
        resolved: &Values,
    ) -> Option<Self> {
        let index = position(values, target_key(&entry.key)?)?;
        let order = Environment::fallback_of(&resolved.environment);
        let distance = |source: &str| order.iter().position(|name| *name == source);
        // A rollout doesn't apply if a more specific environment of its own layer overrides its
        // entry. Rollouts that a higher-priority layer overrides are not in `resolved`.
        let is_overridden = values[index].namespace == entry.namespace
            && distance(&values[index].source) < distance(&entry.source);
        (!values[index].secret && !is_overridden).then(|| Self {
            entry: Arc::clone(entry),
            index,
            value: entry.value.slice_ref(rollout.value.get().as_bytes()),
            share: rollout.share,
            config: OnceLock::new(),
            requirements: OnceLock::new(),
            counter: OnceLock::new(),
        })
    }

    /// Returns the key of the entry that the candidate replaces.
    pub(super) fn key(&self) -> &str {
        target_key(&self.entry.key).unwrap_or_default()
    }

    pub(super) fn selects(&self, target: &str) -> bool {
        is_selected(&self.share, &self.entry.rollout_users, self.key(), target)
    }

    pub(super) fn offer(&self) -> Offer {
        Offer { entry: Arc::clone(&self.entry), value: self.value.clone() }
    }

    /// Returns the rollout's item in a report, without counts.
    pub(super) fn outcomes(&self, layers: &str) -> RolloutOutcomes {
        RolloutOutcomes {
            namespace: layer_of(&self.entry, layers).to_owned(),
            environment: self.entry.source.clone(),
            key: self.key().to_owned(),
            id: self.entry.rollout_id,
            ..Default::default()
        }
    }

    /// Attributes a deserialization error to this rollout.
    pub(super) fn reject(&self, error: &Error, resolved: &Values) -> Rejected {
        let (mut error, mut text) = (error.clone(), self.entry.key.clone());
        if let Error::Deserialize { key, path, reason, .. } = &mut error {
            key.clone_from(&self.entry.key);
            text = format!("{}: {}", candidate_location(key, path), public_reason(reason));
        }
        let problem = Problem { error, revision: resolved.revision };
        Rejected {
            entry: Arc::clone(&self.entry),
            layers: resolved.namespace.clone(),
            problem,
            text,
            verdict: Verdict::Failed,
        }
    }
}

/// Returns a namespace's stable values and the candidates that apply to them, without the withheld
/// secrets.
pub(super) fn split<T>(resolved: &Values) -> (Vec<Arc<ResolvedValue>>, Vec<Candidate<T>>) {
    let (mut values, mut rollouts) = (Vec::with_capacity(resolved.values.len()), Vec::new());
    for entry in resolved.values.iter().filter(|entry| !is_withheld(entry)) {
        match Rollout::of(&entry.key, &entry.value) {
            Some((_, rollout)) => rollouts.push((entry, rollout)),
            None => values.push(Arc::clone(entry)),
        }
    }
    let candidate = |(entry, rollout)| Candidate::of(entry, rollout, &values, resolved);
    let candidates = rollouts.into_iter().filter_map(candidate).collect();
    (values, candidates)
}

/// Returns the guarded rollouts among the candidates, as the items of a report.
pub(super) fn guarded<T>(candidates: &[Candidate<T>], layers: &str) -> Vec<RolloutOutcomes> {
    let guarded = candidates.iter().filter(|candidate| candidate.entry.rollout_guarded);
    guarded.map(|candidate| candidate.outcomes(layers)).collect()
}

pub(super) fn position(values: &[Arc<ResolvedValue>], key: &str) -> Option<usize> {
    values.binary_search_by(|value| value.key.as_str().cmp(key)).ok()
}

/// Returns whether two entries are steps of the same rollout, with the same candidate.
pub(super) fn is_same_rollout(a: &ResolvedValue, b: &ResolvedValue) -> bool {
    let candidate = |json| Rollout::read(json).map(|rollout| rollout.value.get());
    (address(a), a.rollout_id) == (address(b), b.rollout_id)
        && (a.value == b.value || candidate(&a.value) == candidate(&b.value))
}

pub(super) fn variant(stable: &ResolvedValue, rollout: Option<&ResolvedValue>) -> Option<String> {
    let (layer, source, version) = match rollout {
        _ if stable.source == FALLBACK => return Some(FALLBACK.to_owned()),
        // A rollout that is stored as a plain entry has no ID.
        Some(entry) if entry.rollout_id == 0 => (&entry.namespace, "rollout", entry.version),
        Some(entry) => (&entry.namespace, "rollout", entry.rollout_id),
        None => (&stable.namespace, &*stable.source, stable.version),
    };
    let colon = if layer.is_empty() { "" } else { ":" };
    (version > 0).then(|| format!("{layer}{colon}{source}@{version}"))
}

/// Returns the location of an error at `path` that the candidate of `rollout_key` causes. It always
/// starts with `rollout_key`, which is how nodes find the rollout in a problem.
fn candidate_location(rollout_key: &str, path: &str) -> String {
    match target_key(rollout_key).and_then(|key| path.strip_prefix(key)) {
        Some(inner) if inner.is_empty() || inner.starts_with(['.', '[']) => {
            format!("{rollout_key}{inner}")
        }
        _ if path == "." => rollout_key.to_owned(),
        _ => format!("{rollout_key}: {path}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::ResolveResponse;

    #[test]
    fn environment_overrides_a_rollout_only_within_its_layer() {
        let value = |layer: &str, source: &str, key: &str, json: &'static str| ResolvedValue {
            namespace: layer.into(),
            source: source.into(),
            key: key.into(),
            value: json.into(),
            ..Default::default()
        };
        let resolved = ResolveResponse { environment: "production".into(), ..Default::default() };
        let resolved = Values::from(resolved);
        let rollout =
            Arc::new(value("acme", "base", "rollout/k", r#"{"value":2,"from":1,"share":100}"#));
        for (layer, applies) in [("acme", false), ("shop", true)] {
            let stable = [Arc::new(value(layer, "production", "k", "1"))];
            assert_eq!(
                Candidate::<()>::of(
                    &rollout,
                    Rollout::read(&rollout.value).unwrap(),
                    &stable,
                    &resolved
                )
                .is_some(),
                applies,
                "{layer}"
            );
        }
    }

    #[test]
    fn candidate_location_starts_with_rollout_key() {
        for (path, expected) in [
            ("model", "rollout/model"),
            ("model.name", "rollout/model.name"),
            (".", "rollout/model"),
            ("models[0]", "rollout/model: models[0]"),
            ("limit", "rollout/model: limit"),
        ] {
            assert_eq!(candidate_location("rollout/model", path), expected);
        }
    }
}
