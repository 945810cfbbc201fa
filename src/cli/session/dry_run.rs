//! Validates a transaction with a server-side dry run and maps the violations back to entry keys.

use anyhow::bail;
use bytes::Bytes;
use llm_config_client::v1::txn_op::{Op, Set};
use llm_config_client::{Client, v1};
use serde::Serialize;

use crate::error::at_path;

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) key: String,
    /// A JSON Pointer into the value.
    pub(crate) path: String,
    pub(crate) message: String,
    /// The operation's index in the `success` or `failure` list.
    #[serde(skip)]
    pub(crate) index: Option<usize>,
}

/// An entry's address, as `(namespace, key, environment)`.
pub(crate) type EntryAddress = (String, String, String);

pub(crate) fn address(op: &v1::TxnOp) -> Option<EntryAddress> {
    let (namespace, key, environment) = match op.op.as_ref()? {
        Op::Set(set) => (&set.namespace, &set.key, &set.environment),
        Op::Delete(delete) => (&delete.namespace, &delete.key, &delete.environment),
        Op::Get(get) => (&get.namespace, &get.key, &get.environment),
    };
    Some((namespace.clone(), key.clone(), environment.clone()))
}

/// Runs a dry run, and prints the violations and fails if the server would reject the transaction.
pub(crate) async fn validate(client: &Client, request: v1::TxnRequest) -> anyhow::Result<()> {
    let problems = findings(client, request).await?;
    for Finding { key, path, message, .. } in &problems {
        say!("{key:?}{}: {message}", at_path(path));
    }
    if !problems.is_empty() {
        bail!("the server would reject this write");
    }
    Ok(())
}

pub(crate) fn set(
    (namespace, key, environment): (&str, &str, &str),
    value: Bytes,
    secret: bool,
) -> v1::TxnOp {
    let set = Set {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        environment: environment.to_owned(),
        value,
        secret: Some(secret),
        ..Default::default()
    };
    v1::TxnOp { op: Some(Op::Set(set)) }
}

/// Returns a transaction's schema violations. The server reports only the first few.
pub(crate) async fn findings(
    client: &Client,
    request: v1::TxnRequest,
) -> anyhow::Result<Vec<Finding>> {
    let lists = [request.success.clone(), request.failure.clone()];
    let Err(error) = client.dry_run(request).await else { return Ok(Vec::new()) };
    let schema_rejection =
        error.rejection().filter(|rejection| rejection.code == "SCHEMA_VIOLATION");
    let Some(rejection) = schema_rejection else { return Err(error.into()) };
    // Paths look like `/success/7/value/model`.
    let parse_path = |path: &str| {
        let (list, rest) = path.strip_prefix('/')?.split_once('/')?;
        let (index, rest) = rest.split_once('/').unwrap_or((rest, ""));
        let [success, failure] = &lists;
        let ops = if list == "success" { success } else { failure };
        let index: usize = index.parse().ok()?;
        let (_, key, _) = address(ops.get(index)?)?;
        Some((key, rest.strip_prefix("value").unwrap_or(rest).to_owned(), Some(index)))
    };
    let finding = |violation: &llm_config_client::Violation| {
        let (key, path, index) = parse_path(&violation.path)
            .unwrap_or_else(|| (String::new(), violation.path.clone(), None));
        Finding { key, path, message: violation.message.clone(), index }
    };
    Ok(rejection.violations.iter().map(finding).collect())
}
