//! Request and response types for configuration entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use llm_config_proto::v1;
use llm_config_proto::v1::txn_op;
use llm_config_values::json::RawValue;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Json, document, non_empty, present, some, time};

/// A configuration entry.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Entry {
    pub namespace: String,
    pub key: String,
    /// `base`, `development`, `staging`, `production`, `edge` or a custom environment.
    pub env: String,
    /// The value. Omitted for a deleted version. Secrets are masked as `********` unless
    /// `reveal=true` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value, required = false)]
    pub value: Option<Json>,
    /// True for a deleted version, and omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = bool, required = false)]
    pub deleted: Option<bool>,
    pub secret: bool,
    /// The entry version. It starts at 1, increases with each write, and is not reset by a delete.
    pub version: u64,
    /// The store revision at which this version was written.
    pub revision: u64,
    /// The creation time, as an RFC 3339 timestamp in UTC.
    pub created_at: String,
    pub created_by: String,
    pub updated_at: String,
    pub updated_by: String,
    pub description: String,
    pub tags: Vec<String>,
    /// The reason for this change.
    pub comment: String,
    /// On a version of `rollout/KEY`, the ID of its rollout. On a version that a promotion wrote,
    /// the ID of the promoted rollout. Otherwise omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = u64, required = false)]
    pub rollout_id: Option<u64>,
    /// On a version of `rollout/KEY`, the users who get the candidate at any percentage. Omitted if
    /// empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub rollout_users: Vec<String>,
    /// On a version of `rollout/KEY`, true if clients should count the rollout's outcomes. Otherwise
    /// omitted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub rollout_guarded: bool,
    /// Omitted unless a proposal or a bypass wrote this version.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Review, required = false)]
    pub review: Option<Review>,
    /// True if an administrator erased the value, which is now masked. Otherwise omitted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub erased: bool,
    /// In a watch event, true if the version is not a secret, a rollback or a revert. A client that
    /// fails to use its value can then fall back to the value that it replaced. Otherwise omitted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub allows_fallback: bool,
}

document! {
    /// The result of erasing an entry's old values.
    Erasure of Erasure {
        /// The number of erased versions of the entry and of its ended rollouts.
        versions: u64,
        /// The IDs of the closed proposals that set the entry.
        proposals: Vec<String>,
        /// The version that keeps its value, or 0 if the entry is deleted.
        current_version: u64,
        /// The other environments in which the key has a history. They are not affected.
        other_environments: Vec<String>,
        revision: u64,
    }
}

document! {
    /// The proposal or the bypass that wrote a version. Unlike a comment, a writer can't forge it.
    Review of Review {
        /// The proposal's ID. Null for a bypass.
        proposal: Option<String> => non_empty,
        proposed_by: Option<String> => non_empty,
        /// The people and checks that approved the proposal.
        approved_by: Vec<String>,
        /// The reason for bypassing an approval policy. Null for a proposal.
        bypass: Option<String> => non_empty,
    }
}

impl From<v1::Entry> for Entry {
    fn from(entry: v1::Entry) -> Self {
        // Destructure exhaustively so that adding a field causes a compile error here.
        let v1::Entry {
            namespace,
            key,
            environment,
            value,
            version,
            revision,
            deleted,
            secret,
            created_at,
            created_by,
            updated_at,
            updated_by,
            description,
            tags,
            comment,
            rollout_id,
            rollout_users,
            rollout_guarded,
            review,
            erased,
            allows_fallback,
        } = entry;
        // A version that is only planned has no timestamps.
        let time =
            |at: Option<_>| if revision == 0 && at.is_none() { String::new() } else { time(at) };
        Self {
            namespace,
            key,
            env: environment,
            value: (!deleted).then(|| value.into()),
            deleted: deleted.then_some(true),
            secret,
            version,
            revision,
            created_at: time(created_at),
            created_by,
            updated_at: time(updated_at),
            updated_by,
            description,
            tags,
            comment,
            rollout_id: (rollout_id > 0).then_some(rollout_id),
            rollout_users,
            rollout_guarded,
            review: some(review),
            erased,
            allows_fallback,
        }
    }
}

/// A request to write a new version of an entry.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetBody<'a> {
    /// Any JSON value up to 1 MiB, including `null`. Numbers are stored exactly as written.
    #[serde(borrow, default, deserialize_with = "present")]
    #[schema(value_type = serde_json::Value, required)]
    pub value: Option<&'a RawValue>,
    /// The environment. Defaults to `base`.
    pub env: Option<String>,
    /// If true, the value must be a string, and is encrypted at rest and masked in responses. If
    /// false, the value is stored in plaintext, even if the entry was a secret. If omitted, the
    /// entry keeps its current setting.
    ///
    /// A new string that overrides an inherited secret is a secret by default. To rotate a protected
    /// secret without approval, set this field to true.
    pub secret: Option<bool>,
    pub description: Option<String>,
    pub tags: Option<Vec<String>>,
    /// If true, an omitted `description` or `tags` keeps its current value instead of being removed.
    /// Requires the `read` permission.
    pub keep_metadata: Option<bool>,
    /// The reason for this change.
    pub comment: Option<String>,
    /// If set, the request fails with 409 unless the entry is at this version. Use 0 to require
    /// that the entry does not exist.
    pub expected_version: Option<u64>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum OpName {
    Set,
    Delete,
    #[default]
    Get,
}

/// A single operation. `value`, `secret`, `description` and `tags` are only valid for `set`.
/// `comment` and `expected_version` are valid for `set` and `delete`.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OpBody<'a> {
    pub op: OpName,
    /// The namespace. Required in transactions and optional in proposals.
    #[serde(default)]
    pub namespace: String,
    pub key: String,
    /// The environment. Defaults to `base`.
    pub env: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub value: Option<&'a RawValue>,
    pub secret: Option<bool>,
    pub description: Option<String>,
    pub tags: Option<Vec<String>>,
    pub comment: Option<String>,
    pub expected_version: Option<u64>,
}

/// The name of an invalid field and the reason it is invalid.
pub type FieldError = (&'static str, &'static str);

impl<'a> SetBody<'a> {
    /// Returns the raw value.
    ///
    /// # Errors
    /// Returns an error if the value is missing.
    pub fn value(&self) -> Result<&'a RawValue, FieldError> {
        self.value.ok_or(("value", "is required (null is allowed)"))
    }

    /// Converts the body to a protobuf operation, using `to_bytes` to encode the value.
    ///
    /// # Errors
    /// Returns an error if the value is missing.
    pub fn message(
        self,
        namespace: String,
        key: String,
        to_bytes: impl FnOnce(&RawValue) -> Bytes,
    ) -> Result<txn_op::Set, FieldError> {
        Ok(txn_op::Set {
            namespace,
            key,
            value: to_bytes(self.value()?),
            environment: self.env.unwrap_or_default(),
            description: self.description.unwrap_or_default(),
            tags: self.tags.unwrap_or_default(),
            comment: self.comment.unwrap_or_default(),
            expected_version: self.expected_version,
            secret: self.secret,
        })
    }
}

impl OpBody<'_> {
    /// Converts the body to a protobuf operation, using `to_bytes` to encode the value.
    ///
    /// # Errors
    /// Returns an error if a required field is missing or a field is not valid for the operation.
    pub fn message(
        self,
        to_bytes: impl FnOnce(&RawValue) -> Bytes,
    ) -> Result<v1::TxnOp, FieldError> {
        let Self { op, namespace, key, env, value, secret, .. } = self;
        let Self { description, tags, comment, expected_version, .. } = self;
        let set_only = [
            ("value", value.is_some()),
            ("secret", secret.is_some()),
            ("description", description.is_some()),
            ("tags", tags.is_some()),
        ];
        let write_only =
            [("comment", comment.is_some()), ("expected_version", expected_version.is_some())];
        let reject = |fields: &[(&'static str, bool)], reason| {
            fields
                .iter()
                .find(|(_, is_set)| *is_set)
                .map_or(Ok(()), |(name, _)| Err((*name, reason)))
        };
        if op != OpName::Set {
            reject(&set_only, "is only valid for set")?;
        }
        if op == OpName::Get {
            reject(&write_only, "is only valid for set and delete")?;
        }
        let environment = env.clone().unwrap_or_default();
        let op = match op {
            OpName::Set => {
                let set = SetBody {
                    value,
                    env,
                    secret,
                    description,
                    tags,
                    comment,
                    expected_version,
                    keep_metadata: None,
                };
                txn_op::Op::Set(set.message(namespace, key, to_bytes)?)
            }
            OpName::Delete => txn_op::Op::Delete(txn_op::Delete {
                namespace,
                key,
                environment,
                expected_version,
                comment: comment.unwrap_or_default(),
            }),
            OpName::Get => txn_op::Op::Get(txn_op::Get { namespace, key, environment }),
        };
        Ok(v1::TxnOp { op: Some(op) })
    }
}

/// Builds an operation that replaces an entry's value while preserving its description and tags.
pub fn replace_value(entry: v1::Entry, value: impl Into<Bytes>) -> txn_op::Set {
    txn_op::Set {
        namespace: entry.namespace,
        key: entry.key,
        environment: entry.environment,
        value: value.into(),
        description: entry.description,
        tags: entry.tags,
        comment: String::new(),
        expected_version: None,
        secret: None,
    }
}

/// Converts a transaction operation to a standalone request.
pub fn set_request(set: txn_op::Set) -> v1::SetRequest {
    v1::SetRequest {
        namespace: set.namespace,
        key: set.key,
        environment: set.environment,
        value: set.value,
        description: set.description,
        tags: set.tags,
        comment: set.comment,
        expected_version: set.expected_version,
        secret: set.secret,
        idempotency_key: String::new(),
    }
}

document! {
    NamespaceItem of NamespaceSummary {
        namespace: String,
        /// The number of entries across all environments.
        entries: u64,
    }
}

document! {
    /// A diff between two versions of an entry.
    Diff of DiffResponse {
        #[schema(value_type = Entry)]
        from: Option<Entry> => some,
        #[schema(value_type = Entry)]
        to: Option<Entry> => some,
        /// A JSON Patch (RFC 6902) that transforms `from` into `to`.
        #[schema(value_type = Vec<serde_json::Value>)]
        patch: Json,
    }
}

/// The effective values of a namespace.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Resolved {
    pub namespace: String,
    pub environment: String,
    #[schema(value_type = BTreeMap<String, serde_json::Value>)]
    pub values: BTreeMap<String, Json>,
    /// The environment that defines each key.
    pub sources: BTreeMap<String, String>,
    /// The entry version of each key. Together with `sources`, this forms the variant name used in
    /// OpenFeature responses, such as `production@7`.
    pub versions: BTreeMap<String, u64>,
    /// The rollout ID of each `rollout/KEY` entry, and of each value that a promotion wrote. A
    /// candidate's variant is `rollout@ID`. Omitted if empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    pub rollout_ids: BTreeMap<String, u64>,
    /// The users that each `rollout/KEY` entry names. Omitted if empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    pub rollout_users: BTreeMap<String, Vec<String>>,
    /// The `rollout/KEY` entries whose outcomes clients should count. Omitted if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub guarded_rollouts: Vec<String>,
    /// The layer that defines each key. Omitted unless layers were requested.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    pub namespaces: BTreeMap<String, String>,
    /// The entries in these layers and environments that are not served. Omitted unless the request
    /// has the header `X-Config-Overridden: true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overridden: Option<Vec<OverriddenView>>,
    /// The keys that are secrets. A withheld secret's value is null. Omitted if empty, and unless the
    /// request reveals secrets with the header `X-Config-Secrets` or `X-Config-Withhold`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub secret_keys: Vec<String>,
    pub revision: u64,
}

document! {
    /// An entry that a nearer environment or layer overrides.
    OverriddenView of OverriddenEntry {
        namespace: String,
        environment: String,
        key: String,
        version: u64,
        secret: bool,
    }
}

impl From<v1::ResolveResponse> for Resolved {
    fn from(response: v1::ResolveResponse) -> Self {
        let v1::ResolveResponse { namespace, environment, values, revision, overridden } = response;
        let sources = values.iter().map(|item| (item.key.clone(), item.source.clone())).collect();
        let versions = values.iter().filter(|item| item.version > 0);
        let versions = versions.map(|item| (item.key.clone(), item.version)).collect();
        let linked = values.iter().filter(|item| item.rollout_id > 0);
        let rollout_ids = linked.map(|item| (item.key.clone(), item.rollout_id)).collect();
        let named = values.iter().filter(|item| !item.rollout_users.is_empty());
        let rollout_users =
            named.map(|item| (item.key.clone(), item.rollout_users.clone())).collect();
        let guarded = values.iter().filter(|item| item.rollout_guarded);
        let guarded_rollouts = guarded.map(|item| item.key.clone()).collect();
        let layered = values.iter().filter(|item| !item.namespace.is_empty());
        let namespaces = layered.map(|item| (item.key.clone(), item.namespace.clone())).collect();
        let values = values.into_iter().map(|item| (item.key, item.value.into())).collect();
        Self {
            namespace,
            environment,
            values,
            sources,
            versions,
            rollout_ids,
            rollout_users,
            guarded_rollouts,
            namespaces,
            overridden: overridden.map(|overridden| crate::all(overridden.items)),
            secret_keys: Vec::new(),
            revision,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> v1::Entry {
        v1::Entry {
            key: "a\"b".into(),
            value: r#"{"n":1.10,"big":123456789012345678901234567890}"#.into(),
            created_at: Some(prost_types::Timestamp { seconds: 1_700_000_000, nanos: 1_000_000 }),
            description: "line\nbreak".into(),
            tags: vec!["x".into()],
            version: 3,
            ..Default::default()
        }
    }

    #[test]
    fn preserves_number_formatting() {
        let text = serde_json::to_string(&Entry::from(sample())).unwrap();
        assert!(
            text.contains(r#""value":{"n":1.10,"big":123456789012345678901234567890},"#),
            "{text}"
        );
        assert!(text.contains(r#""created_at":"2023-11-14T22:13:20.001Z""#), "{text}");
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&json["key"], &json["env"]), (&"a\"b".into(), &"".into()));
        assert!(json.get("deleted").is_none());
    }

    #[test]
    fn distinguishes_deleted_from_null() {
        let json = |entry: v1::Entry| serde_json::to_value(Entry::from(entry)).unwrap();
        let tombstone = json(v1::Entry { deleted: true, value: Bytes::new(), ..sample() });
        assert_eq!((&tombstone["deleted"], tombstone.get("value")), (&true.into(), None));
        let null_entry = json(v1::Entry { value: "null".into(), ..sample() });
        assert_eq!(null_entry.get("value"), Some(&serde_json::Value::Null));
    }

    #[test]
    fn replacing_value_preserves_metadata() {
        let set = set_request(replace_value(sample(), "2"));
        assert_eq!((&set.value[..], set.key.as_str()), (&b"2"[..], "a\"b"));
        assert_eq!((set.description.as_str(), set.tags), ("line\nbreak", vec!["x".to_owned()]));
    }
}
