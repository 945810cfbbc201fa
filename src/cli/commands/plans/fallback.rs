//! Substitutes for plans that are too large, or that omit unreadable entries. These plans have writes,
//! but no effects.

use std::collections::HashMap;

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _};
use llm_config_api_types::{Change, replace_value};
use llm_config_client::v1::txn_op::{Op, Set};
use llm_config_client::{Client, Environment, v1};

use super::report;
use crate::commands::clients::Written;
use crate::error::rejection;
use crate::output::name;
use crate::session::dry_run::address;
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::stored::{self, READS_IN_FLIGHT};

const INCOMPLETE: &str =
    "the server can't plan this change, so inherited values and rollouts are not shown";

fn of(writes: Vec<v1::PlannedWrite>) -> v1::Plan {
    let notice =
        v1::Notice { kind: "warning".into(), message: INCOMPLETE.into(), ..Default::default() };
    v1::Plan { writes, notices: vec![notice], ..Default::default() }
}

pub(super) async fn plan(client: &Client, operations: &[v1::TxnOp]) -> anyhow::Result<v1::Plan> {
    let mut entries: HashMap<_, _> = futures::stream::iter(operations.iter().filter_map(address))
        .map(async |at| stored::get(client, &at, None).await.map(|entry| (at, entry)))
        .buffer_unordered(READS_IN_FLIGHT)
        .try_collect()
        .await?;
    let mut writes = Vec::new();
    for (op, at) in operations.iter().filter_map(|op| op.op.clone().zip(address(op))) {
        let stored = entries.entry(at.clone()).or_default();
        let (version, was_secret) =
            stored.as_ref().map_or((0, false), |old| (old.version, old.secret));
        let (namespace, key, environment) = at;
        let new =
            v1::Entry { namespace, key, environment, version: version + 1, ..Default::default() };
        let (after, expected) = match op {
            Op::Set(Set { value, description, tags, secret, expected_version, .. }) => {
                let secret = secret.unwrap_or(was_secret);
                (v1::Entry { value, description, tags, secret, ..new }, expected_version)
            }
            Op::Delete(delete) => (v1::Entry { deleted: true, ..new }, delete.expected_version),
            Op::Get(_) => continue,
        };
        let (key, expected) = (&after.key, expected.unwrap_or(version));
        ensure!(expected == version, "{key:?} is at version {version}, expected {expected}");
        ensure!(version > 0 || !after.deleted, "{key:?} does not exist");
        let before = std::mem::replace(stored, (!after.deleted).then(|| after.clone()));
        writes.push(v1::PlannedWrite { before, after: Some(after) });
    }
    Ok(of(writes))
}

pub(crate) async fn proposal(client: &Client, change: &Change) -> anyhow::Result<v1::Plan> {
    let mut writes = Vec::new();
    for op in &change.operations {
        let at = (change.namespace.clone(), op.key.clone(), change.environment.clone());
        let before = match op.expected_version {
            0 => None,
            version => match stored::get(client, &at, Some(version)).await {
                Err(error) if rejection(&error).is_none() => return Err(error),
                // The version may have been compacted.
                old => old.ok().flatten().or(Some(v1::Entry { version, ..Default::default() })),
            },
        };
        let after = v1::Entry {
            namespace: at.0,
            key: at.1,
            environment: at.2,
            value: op.value.as_ref().map_or("", |value| value.as_str()).to_owned().into(),
            deleted: op.value.is_none(),
            description: op.description.clone(),
            tags: op.tags.clone(),
            comment: op.comment.clone(),
            ..Default::default()
        };
        writes.push(v1::PlannedWrite { before, after: Some(after) });
    }
    Ok(of(writes))
}

/// Expresses a rollback as a write of the old value, which is masked if it is a secret.
pub(crate) async fn rollback(client: &Client, request: v1::RollbackRequest) -> anyhow::Result<Set> {
    let v1::RollbackRequest { namespace, key, environment, version, mut comment, .. } = request;
    let get = v1::GetRequest { namespace, key, environment, ..Default::default() };
    let old = client.get(v1::GetRequest { version: Some(version), ..get.clone() }).await?;
    ensure!(!old.deleted, "version {version} is a deletion; use `delete` instead");
    let v1::GetRequest { namespace, key, environment, .. } = get;
    let recent = v1::HistoryRequest { namespace, key, environment, limit: 2, ..Default::default() };
    let latest = client.history(recent).await?.items.into_iter().find(|entry| !entry.deleted);
    ensure!(
        old.secret || latest.is_none_or(|entry| !entry.secret),
        "the entry is a secret and version {version} is plaintext"
    );
    if comment.is_empty() {
        comment = format!("rollback to version {version}");
    }
    let (secret, expected_version) = (old.secret.then_some(true), request.expected_version);
    Ok(Set { comment, secret, expected_version, ..replace_value(old.clone(), old.value) })
}

pub(super) async fn warn_about_rollouts(client: &Client, written: &Written) -> anyhow::Result<()> {
    let source = Environment::fallback_of(&written.environment)[0];
    let active = pagination::all(async |cursor| {
        let namespace = written.namespace.clone();
        let request =
            v1::ListRolloutsRequest { namespace, limit: PAGE_LIMIT, cursor, ..Default::default() };
        let page = client.list_rollouts(request).await?;
        Ok((page.items, page.next_cursor))
    });
    for rollout in active.await? {
        let v1::Rollout { id, key, environment, percent, state, .. } = &rollout;
        if state == "paused"
            && written.keys.iter().any(|(written, _)| written == key)
            && Environment::fallback_of(environment).contains(&source)
        {
            let label = format!("rollout {id} of {} in {environment}", name(key));
            say!("{}", report::rollout_warning(&label, &format!("{percent}%")));
        }
    }
    Ok(())
}
