//! Rollouts: the entry `rollout/KEY` serves a new value of `KEY` to a percentage of users.
//!
//! `vectors.json` checks that the Rust, Python and Node SDKs choose the same users.

use std::collections::BTreeMap;

use crate::json::RawValue;
use serde::{Deserialize, Serialize};
use serde_json::Number;
use sha2::{Digest as _, Sha256};

/// The key prefix for rollouts. The rest of the key identifies the target entry.
const PREFIX: &str = "rollout/";

/// Returns the key that stores the rollout of `key`. For a key prefix, which can be empty, it
/// returns the prefix of those keys' rollouts.
#[must_use]
pub fn key_for(key: &str) -> String {
    format!("{PREFIX}{key}")
}

/// Returns the key whose rollout would be stored under `key`. An entry with such a key can also be a
/// regular entry, so use [`Rollout::of`] or [`is_rollout`] if the value is known.
#[must_use]
pub fn target_key(key: &str) -> Option<&str> {
    key.strip_prefix(PREFIX)
}

/// The JSON Schema of a rollout.
pub const SCHEMA: &str = include_str!("rollout.json");

/// Alert labels.
pub type Labels = BTreeMap<String, String>;

/// A rollout. See `rollout.json` for field descriptions.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rollout<'a> {
    #[serde(borrow)]
    pub value: &'a RawValue,
    pub from: u64,
    pub share: Number,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Number>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bake: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abort_on: Vec<Labels>,
}

/// The next step of a rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    Share(Number),
    /// Write the new value to the target entry.
    Promotion,
}

impl<'a> Rollout<'a> {
    /// Returns the target key and the rollout, or `None` if the entry with this key and JSON value is
    /// a regular entry.
    #[must_use]
    pub fn of<'k>(key: &'k str, json: &'a [u8]) -> Option<(&'k str, Self)> {
        Some((target_key(key)?, Self::read(json)?))
    }

    /// Parses a rollout. Returns `None` for any other value, which is then treated as a regular
    /// entry.
    #[must_use]
    pub fn read(json: &'a [u8]) -> Option<Self> {
        // Require an object, since serde would also deserialize the struct from an array.
        json.starts_with(b"{").then(|| serde_json::from_slice(json).ok()).flatten()
    }

    /// Returns the next step and its delay in seconds since the last update, or `None` if the
    /// rollout must be advanced manually.
    #[must_use]
    pub fn next(&self) -> Option<(u64, Next)> {
        if percent(&self.share) >= 100.0 {
            return Some((self.bake.or(self.every)?, Next::Promotion));
        }
        Some((self.every?, Next::Share(self.next_share()?.clone())))
    }

    /// Returns the lowest step above the current percentage.
    #[must_use]
    pub fn next_share(&self) -> Option<&Number> {
        let later = self.steps.iter().filter(|step| percent(step) > percent(&self.share));
        later.min_by(|a, b| percent(a).total_cmp(&percent(b)))
    }

    /// Returns true if an alert with these labels aborts the rollout.
    #[must_use]
    pub fn aborts_on(&self, labels: &Labels) -> bool {
        let is_match = |(name, value): (&String, &String)| labels.get(name) == Some(value);
        self.abort_on.iter().any(|matchers| matchers.iter().all(is_match))
    }
}

/// Returns true if the entry with this key and JSON value is a rollout.
#[must_use]
pub fn is_rollout(key: &str, json: &[u8]) -> bool {
    Rollout::of(key, json).is_some()
}

/// Parses labels such as `alertname=LlmErrorRateHigh,app=assistant`.
pub fn labels(text: &str) -> Result<Labels, String> {
    let pair = |pair: &str| {
        pair.split_once('=').map(|(name, value)| (name.trim().into(), value.trim().into()))
    };
    let pairs = text.split(',').map(pair).collect::<Option<Labels>>();
    pairs.ok_or_else(|| {
        "expected labels such as alertname=LlmErrorRateHigh,app=assistant".to_owned()
    })
}

/// Extracts the author's original reason from the comment on any rollout step.
#[must_use]
pub fn reason<'c>(comment: &'c str, by: &str) -> &'c str {
    match comment.strip_prefix(&format!("rollout by {by}, ")) {
        Some(step) => step.split_once(": ").map_or("", |(_, reason)| reason),
        None => comment,
    }
}

/// Describes a step for [`step_comment`]. `id` is the rollout's ID.
#[must_use]
pub fn step_name(step: &Next, id: u64) -> String {
    match step {
        Next::Share(share) => format!("step {share} %"),
        Next::Promotion => format!("for everybody (rollout@{id})"),
    }
}

/// Builds the comment for a step of the rollout that `by` started. It carries over the reason from
/// the previous comment, and adds `note` if that isn't empty.
#[must_use]
pub fn step_comment(previous: &str, by: &str, step: &str, note: &str) -> String {
    /// Leaves room for the prefix within the comment size limit.
    const REASON_BYTES_MAX: usize = 3_500;
    let mut reasons = vec![reason(previous, by), note];
    reasons.retain(|reason| !reason.is_empty());
    let reason = reasons.join("; ");
    match &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)] {
        "" => format!("rollout by {by}, {step}"),
        reason => format!("rollout by {by}, {step}: {reason}"),
    }
}

/// Returns true if `comment` was generated by [`step_comment`] for a promotion.
#[must_use]
pub fn is_promotion_comment(comment: &str) -> bool {
    comment.starts_with("rollout by ") && comment.contains(", for everybody")
}

/// Returns true if the user `target` receives the new value of `key` at this percentage. Raising
/// the percentage never removes a user.
#[must_use]
pub fn in_share(share: &Number, key: &str, target: &str) -> bool {
    f64::from(bucket(key, target)) < percent(share) * 100.0
}

/// Like [`in_share`], but also true for the users that the rollout names.
#[must_use]
pub fn is_selected(share: &Number, named: &[String], key: &str, target: &str) -> bool {
    named.iter().any(|user| user == target) || in_share(share, key, target)
}

/// Converts a stored percentage to a float.
#[must_use]
pub fn percent(share: &Number) -> f64 {
    share.as_f64().unwrap_or_default()
}

/// Hashes a user into one of 10,000 buckets.
fn bucket(key: &str, target: &str) -> u32 {
    let hash = Sha256::new().chain_update(key).chain_update([0]).chain_update(target).finalize();
    let first = hash.iter().take(4).fold(0, |number, byte| (number << 8) | u64::from(*byte));
    u32::try_from((first * 10_000) >> 32).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn vectors() -> Value {
        serde_json::from_str(include_str!("vectors.json")).unwrap()
    }

    #[test]
    fn buckets_match_shared_vectors() {
        let vectors = vectors();
        for vector in vectors["buckets"].as_array().unwrap() {
            let (key, target) = (vector[0].as_str().unwrap(), vector[1].as_str().unwrap());
            assert_eq!(json!(bucket(key, target)), vector[2], "{vector}");
        }
        let sample = &vectors["taken"];
        let (key, share) = (sample["key"].as_str().unwrap(), sample["share"].as_number().unwrap());
        let targets = (0..sample["of"].as_u64().unwrap()).map(|n| format!("u{n}"));
        assert_eq!(
            json!(targets.filter(|target| in_share(share, key, target)).count()),
            sample["count"]
        );
    }

    #[test]
    fn parses_only_rollouts_and_round_trips() {
        let vectors = vectors();
        for (list, expected) in [("rollouts", true), ("others", false)] {
            for value in vectors[list].as_array().unwrap() {
                let text = value.to_string();
                assert_eq!(Rollout::read(text.as_bytes()).is_some(), expected, "{value}");
            }
        }
        let text = r#"{"value":{"a":1.10},"from":7,"share":10,"steps":[10,50.5],"every":1}"#;
        let rollout = Rollout::read(text.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&rollout).unwrap(), text);
    }

    #[test]
    fn next_step_depends_on_percentage() {
        let next = |mut rollout: Value| {
            rollout["value"] = json!(1);
            rollout["from"] = json!(1);
            Rollout::read(rollout.to_string().as_bytes()).unwrap().next()
        };
        let share = |share: u64| Next::Share(share.into());
        for (rollout, expected) in [
            (json!({"share": 1, "steps": [1, 10, 100], "every": 60}), Some((60, share(10)))),
            (json!({"share": 20, "steps": [100, 50, 1], "every": 60}), Some((60, share(50)))),
            (json!({"share": 100, "every": 60}), Some((60, Next::Promotion))),
            (json!({"share": 100, "every": 60, "bake": 90}), Some((90, Next::Promotion))),
            (json!({"share": 50, "steps": [1, 50], "every": 60}), None),
            (json!({"share": 1, "steps": [1, 10]}), None),
            (json!({"share": 100}), None),
        ] {
            assert_eq!(next(rollout.clone()), expected, "{rollout}");
        }
    }

    #[test]
    fn steps_keep_the_reason() {
        for why in ["", "shorter: fewer tokens"] {
            let step = step_comment(why, "ada", &step_name(&Next::Share(10.into()), 3), "");
            let promotion = step_comment(&step, "ada", &step_name(&Next::Promotion, 3), "");
            assert_eq!(reason(&promotion, "ada"), why);
            assert!(is_promotion_comment(&promotion) && !is_promotion_comment(&step));
        }
    }

    #[test]
    fn aborts_when_alert_matches_a_label_set() {
        let text = json!({"value": 1, "from": 0, "share": 1, "abort_on": [{"a": "1", "b": "2"}, {"c": "3"}]});
        let text = text.to_string();
        let rollout = Rollout::read(text.as_bytes()).unwrap();
        let aborts = |labels: Value| rollout.aborts_on(&serde_json::from_value(labels).unwrap());
        assert!(aborts(json!({"a": "1", "b": "2", "x": "y"})) && aborts(json!({"c": "3"})));
        assert!(
            !aborts(json!({"a": "1"}))
                && !aborts(json!({"a": "1", "b": "3"}))
                && !aborts(json!({}))
        );
    }
}
