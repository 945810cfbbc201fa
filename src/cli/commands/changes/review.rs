//! Formats a proposal for reviewers: its status, diff and warnings.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _};
use llm_config_api_types::{Change, ChangeOperation};
use llm_config_client::{Client, Environment, v1};
use llm_config_values::rollout::{PREFIX, Rollout};
use serde_json::value::{RawValue, to_raw_value};

use crate::output::view::raw;
use crate::output::{self, Paint, diff, name, one_line};
use crate::session::plaintext_history;
use crate::session::stored::READS_IN_FLIGHT;

/// Formats a proposal's status and diff.
pub(crate) async fn review(
    client: &Client,
    change: &Change,
    paint: Paint,
) -> anyhow::Result<String> {
    Ok(format!("{}\n{}", format_header(change), format_diff(client, change, paint).await?))
}

pub(crate) async fn format_diff(
    client: &Client,
    change: &Change,
    paint: Paint,
) -> anyhow::Result<String> {
    Ok(map_operations(client, change, |op, context| format_operation(change, op, context, paint))
        .await?
        .concat())
}

/// Returns the warnings for a proposal, each prefixed with its key.
pub(crate) async fn warnings(client: &Client, change: &Change) -> anyhow::Result<Vec<String>> {
    let lines = map_operations(client, change, |op, context| {
        Vec::from_iter(context.warnings(op).iter().map(|text| format!("{}: {text}", name(&op.key))))
    });
    Ok(lines.await?.concat())
}

async fn map_operations<T>(
    client: &Client,
    change: &Change,
    show: impl Fn(&ChangeOperation, ReviewContext) -> T,
) -> anyhow::Result<Vec<T>> {
    let overrides = protected_overrides(client, change).await?;
    futures::stream::iter(&change.operations)
        .map(|op| async {
            let overrides = overrides.iter().filter(|found| found.key == op.key);
            let overrides = overrides.map(|found| found.message.clone()).collect();
            Ok(show(op, ReviewContext { overrides, ..review_context(client, change, op).await? }))
        })
        .buffered(READS_IN_FLIGHT)
        .try_collect()
        .await
}

/// Returns the protected entries that a pending proposal overrides as a layer.
async fn protected_overrides(
    client: &Client,
    change: &Change,
) -> anyhow::Result<Vec<v1::ProtectedOverride>> {
    let sets =
        change.operations.iter().filter(|op| op.value.is_some() && change.decision.is_none());
    let request = v1::GetEffectivePolicyRequest {
        namespace: change.namespace.clone(),
        environment: change.environment.clone(),
        keys: sets.map(|op| op.key.clone()).collect(),
        read: None,
    };
    match client.get_effective_policy(request).await {
        // Nothing is protected until all nodes are upgraded.
        Err(error) if error.rejection().is_some_and(|r| r.code == "UNIMPLEMENTED") => {
            Ok(Vec::new())
        }
        result => Ok(result?.overrides),
    }
}

/// If the operation writes a rollout, returns the target key and the rollout.
pub(crate) fn rollout(op: &ChangeOperation) -> Option<(&str, Rollout<'_>)> {
    Some((op.key.strip_prefix(PREFIX)?, Rollout::read(op.value.as_ref()?.as_str().as_bytes())?))
}

/// The stored state that a reviewer needs to understand an operation.
#[derive(Default)]
struct ReviewContext {
    /// The version being replaced. `None` if the entry is new or the version was compacted.
    replaced: Option<v1::Entry>,
    /// The entry that applications fall back to if the key is not set in this environment.
    inherited: Option<v1::Entry>,
    has_rollout: bool,
    /// The stable entry, if the operation writes a rollout.
    stable: Option<v1::Entry>,
    became_secret: bool,
    /// Warnings about the protected entries that the operation overrides as a layer.
    overrides: Vec<String>,
}

impl ReviewContext {
    fn warnings(&self, op: &ChangeOperation) -> Vec<String> {
        let rollout = "this pauses the entry's rollout; users in the rollout keep its value";
        let inherited =
            self.inherited.as_ref().map(|v1::Entry { environment, .. }| match op.value {
                None => format!("applications will fall back to the value from {environment}"),
                _ => format!(
                    "overrides the value from {environment}; later changes there will not be inherited"
                ),
            });
        let rollout = self.has_rollout.then(|| rollout.to_owned());
        self.overrides.iter().cloned().chain(rollout).chain(inherited).collect()
    }
}

async fn review_context(
    client: &Client,
    change: &Change,
    op: &ChangeOperation,
) -> anyhow::Result<ReviewContext> {
    let get = async |request| {
        let is_absent = |code: &str| {
            matches!(
                code,
                "NOT_FOUND" | "REVISION_COMPACTED" | "PERMISSION_DENIED" | "INVALID_ARGUMENT"
            )
        };
        match client.get(request).await {
            Err(error) if error.rejection().is_some_and(|rejection| is_absent(&rejection.code)) => {
                Ok(None)
            }
            result => result.map(Some),
        }
    };
    let base_request = v1::GetRequest {
        namespace: change.namespace.clone(),
        key: op.key.clone(),
        environment: change.environment.clone(),
        ..Default::default()
    };
    let mut context = ReviewContext::default();
    if op.expected_version > 0 {
        context.replaced =
            get(v1::GetRequest { version: Some(op.expected_version), ..base_request.clone() })
                .await?;
    }
    let environment: Environment = change.environment.parse()?;
    let inherited = async |key: &str| {
        let Some(next) = environment.fallback().get(1) else { return Ok(None) };
        let (key, environment) = (key.to_owned(), next.as_str().to_owned());
        get(v1::GetRequest { key, environment, resolve: true, ..base_request.clone() }).await
    };
    if op.expected_version == 0 || op.value.is_none() {
        context.inherited = inherited(&op.key).await?;
    }
    let stable = rollout(op).map(|(key, rollout)| (key, rollout.from));
    context.stable = match stable {
        None => None,
        Some((key, 0)) => inherited(key).await?,
        Some((key, from)) => {
            get(v1::GetRequest { key: key.to_owned(), version: Some(from), ..base_request.clone() })
                .await?
        }
    };
    // The entry can only have become a secret in these cases. Otherwise it is unchanged.
    if change.decision.is_some() || !change.outdated.is_empty() || op.key.starts_with(PREFIX) {
        let (key, version) = stable.unwrap_or((&op.key, op.expected_version));
        let address = (change.namespace.clone(), key.to_owned(), change.environment.clone());
        context.became_secret =
            version < plaintext_history::mask_threshold(client, address, version).await?;
    }
    let key = format!("{PREFIX}{}", op.key);
    context.has_rollout = match change.operations.iter().find(|other| other.key == key) {
        _ if change.decision.is_some() => false,
        Some(other) => {
            rollout(other).is_some_and(|(_, rollout)| rollout.from <= op.expected_version)
        }
        None => get(v1::GetRequest { key, ..base_request }).await?.is_some(),
    };
    Ok(context)
}

fn format_operation(
    change: &Change,
    op: &ChangeOperation,
    context: ReviewContext,
    paint: Paint,
) -> String {
    let mut notes = Vec::new();
    if context.replaced.is_none() && op.expected_version > 0 {
        notes.push("(the previous version is no longer in the history)".to_owned());
    }
    notes.extend(context.warnings(op).iter().map(|text| format!("({text})")));
    let mut before = context.replaced.unwrap_or_default();
    let mut after = op.value.as_ref().and_then(|value| raw(value.as_str().as_bytes()).ok());
    match context.inherited {
        Some(inherited) if op.value.is_none() => after = raw(&inherited.value).ok(),
        Some(inherited) => before = inherited,
        None => {}
    }
    let secret = before.secret || context.became_secret;
    let mut effect = String::new();
    if let Some(((key, rollout), entry)) = rollout(op).zip(context.stable).filter(|_| !secret) {
        let lines = diff::values(raw(&entry.value).ok().as_deref(), Some(rollout.value), paint);
        let lines = if lines.is_empty() { "(no changes)" } else { &lines };
        effect = format!("    changes to {} for users in the rollout:\n", name(key));
        effect.extend(lines.lines().map(|line| format!("    {line}\n")));
        // The promotion writes a rollout's description and tags to the stable entry.
        if !op.description.is_empty() || !op.tags.is_empty() {
            (before.description, before.tags) = (entry.description, entry.tags);
        }
        if before.value.is_empty() {
            after = after.as_deref().and_then(without_value);
        }
    }
    let values = diff::Change {
        action: match (&op.value, op.expected_version) {
            (None, _) => "delete",
            (_, 0) => "add",
            _ => "change",
        },
        namespace: change.namespace.clone(),
        key: op.key.clone(),
        environment: change.environment.clone(),
        version: op.expected_version,
        secret,
        before: raw(&before.value).ok(),
        after,
    };
    // A set also replaces the description and tags.
    if op.value.is_some() && before.description != op.description {
        notes.push(format!("description: {:?} -> {:?}", before.description, op.description));
    }
    if op.value.is_some() && before.tags != op.tags {
        notes.push(format!("tags: {:?} -> {:?}", before.tags, op.tags));
    }
    if !op.comment.is_empty() {
        notes.push(format!("comment: {}", op.comment));
    }
    let notes: String = notes.iter().map(|note| format!("    {}\n", one_line(note))).collect();
    values.text(paint) + &effect + &notes
}

/// Returns the rollout's JSON without the `value` field.
fn without_value(rollout: &RawValue) -> Option<Box<RawValue>> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(rollout.get()).ok()?;
    fields.remove("value");
    to_raw_value(&fields).ok()
}

pub(super) fn format_header(change: &Change) -> String {
    let Change { proposed_by, proposed_at, comment, .. } = change;
    let mut lines =
        vec![state(change), format!("proposed by {proposed_by} at {proposed_at}: {comment}")];
    for approval in &change.approvals {
        let lapsed = if approval.lapsed { " (no longer counts)" } else { "" };
        let colon = if approval.comment.is_empty() { "" } else { ": " };
        let (name, time, comment) = (&approval.name, &approval.time, &approval.comment);
        lines.push(format!("approved by {name} at {time}{lapsed}{colon}{comment}"));
    }
    lines.extend(change.compare.iter().map(|condition| match condition.version {
        0 => format!("requires {} to be unset in this environment", condition.key),
        version => format!("requires {} to be at version {version}", condition.key),
    }));
    lines.iter().map(|line| one_line(line) + "\n").collect()
}

/// Returns a one-line summary of a proposal's status.
pub(crate) fn state(change: &Change) -> String {
    let id = &change.id;
    one_line(&match (&change.decision, change.outdated.is_empty()) {
        (Some(decision), _) if change.state == "done" => {
            format!("{id} was applied at revision {}: {decision}", change.revision)
        }
        (Some(decision), _) => format!("{id} was {decision}"),
        (None, true) => format!("{id} is waiting for {}", missing_approvals(change)),
        (None, false) => {
            let keys = output::list(change.outdated.iter().cloned());
            format!("{id} is outdated because {keys} changed; decline it and create a new proposal")
        }
    })
}

pub(super) fn missing_approvals(change: &Change) -> String {
    // This happens if the approval policy was relaxed after the last approval.
    if change.waits_for.is_empty() {
        return "an approver to apply it".to_owned();
    }
    change.waits_for.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::changes::{Op, single};

    fn change(message: v1::Change) -> Change {
        let set = v1::txn_op::Set {
            key: "k".into(),
            value: "2".into(),
            expected_version: Some(3),
            ..Default::default()
        };
        let operations = single(Op::Set(set), String::new()).success;
        v1::Change { id: "k3f9".into(), operations, ..message }.into()
    }

    #[test]
    fn diff_includes_description_and_tags() {
        let change = change(v1::Change::default());
        let text = |replaced| {
            format_operation(
                &change,
                &change.operations[0],
                ReviewContext { replaced, ..ReviewContext::default() },
                Paint(false),
            )
        };
        let before = v1::Entry {
            value: "1".into(),
            description: "limit".into(),
            tags: vec!["a".into()],
            ..Default::default()
        };
        let lines = "- 1\n    + 2\n    description: \"limit\" -> \"\"\n    tags: [\"a\"] -> []\n";
        assert!(text(Some(before)).ends_with(lines));
        assert!(text(None).contains("changes version 3\n    + 2\n    (the previous version"));
    }

    #[test]
    fn rollout_diff_shows_the_details_that_it_replaces() {
        let set = v1::txn_op::Set {
            key: "rollout/k".into(),
            value: r#"{"value":2,"from":1,"share":10}"#.into(),
            description: "new".into(),
            ..Default::default()
        };
        let operations = single(Op::Set(set), String::new()).success;
        let change = Change::from(v1::Change { operations, ..Default::default() });
        let stable =
            v1::Entry { description: "old".into(), tags: vec!["a".into()], ..Default::default() };
        let context = ReviewContext { stable: Some(stable), ..ReviewContext::default() };
        let text = format_operation(&change, &change.operations[0], context, Paint(false));
        assert!(text.contains("\"old\" -> \"new\"\n    tags: [\"a\"] -> []"), "{text}");
    }

    #[test]
    fn comment_cannot_spoof_approval() {
        let lapsed = v1::Approval { name: "eve".into(), lapsed: true, ..Default::default() };
        let comment = "why\napproved by ben".to_owned();
        let text = format_header(&change(v1::Change {
            comment,
            approvals: vec![lapsed],
            ..Default::default()
        }));
        let approvals: Vec<_> = text.lines().filter(|line| line.starts_with("approved")).collect();
        assert_eq!(approvals, ["approved by eve at 1970-01-01T00:00:00.000Z (no longer counts)"]);
    }
}
