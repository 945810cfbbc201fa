//! The `txn` command, which runs or previews a transaction specified by a file or by options.

use anyhow::bail;
use futures::{StreamExt as _, TryStreamExt as _};
use llm_config_api_types::{CompareBody, JsonObject, OpBody, OpName, TxnBody};
use llm_config_client::v1;
use llm_config_client::v1::txn_op::Op;
use prost::Message as _;
use serde::Serialize;

use crate::args::Txn;
use crate::commands::clients::Written;
use crate::commands::plans::{self, report, secrets};
use crate::commands::{changes, value};
use crate::error::Usage;
use crate::formats::document;
use crate::formats::size::Layout;
use crate::output::plan::Preview;
use crate::output::view::EntryView;
use crate::output::{cell, name, table};
use crate::session::Session;
use crate::session::dry_run::address;
use crate::session::stored::{self, READS_IN_FLIGHT};

/// The maximum number of operations or comparisons in each list.
pub(crate) const OPERATIONS_MAX: usize = 10_000;
/// The 4 MiB transaction limit, minus room for server-side overhead.
pub(crate) const BYTES_MAX: usize = (4 << 20) - (64 << 10);

const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Serialize)]
struct TxnView {
    succeeded: bool,
    revision: u64,
    results: Vec<ResultView>,
}

#[derive(Debug, Serialize)]
struct ResultView {
    op: String,
    entry: Option<EntryView>,
}

pub(crate) async fn run(session: &Session, args: Txn) -> anyhow::Result<()> {
    let environment = &session.global.environment();
    let defaults = Defaults { environment, comment: &args.comment.text };
    let mut request = match &args.file {
        Some(file) => document::read(
            file,
            args.format.map(Into::into),
            Layout::Transaction,
            FILE_BYTES_MAX,
            |json| read(json, defaults),
        )?,
        None => from_options(&args, defaults)?,
    };
    request.idempotency_key.clone_from(&args.idempotency_key);
    check_size(&request)?;
    check_secrets(session, &mut request, &args).await?;
    if let Some(why) = args.propose.why {
        return changes::propose(session, request, why).await;
    }
    if args.dry_run {
        return dry_run(session, request).await;
    }
    let response = session.client.txn(request.clone()).await?;
    let operations = if response.succeeded { &request.success } else { &request.failure };
    let mut writes = operations.iter().filter(|op| !matches!(op.op, Some(Op::Get(_))));
    if let Some((namespace, _, environment)) = writes.find_map(address) {
        let written =
            Written { namespace, environment, revision: response.revision, keys: Vec::new() };
        let has_secrets =
            response.results.iter().flat_map(|result| &result.entry).any(|entry| entry.secret);
        let plan = report::revision_with_secrets(session, &written, has_secrets).await;
        report::advice(&plan, &["credential", "metadata"]);
    }
    let results = response.results.into_iter().map(|result| {
        Ok(ResultView { op: result.op, entry: result.entry.map(EntryView::new).transpose()? })
    });
    let view = TxnView {
        succeeded: response.succeeded,
        revision: response.revision,
        results: results.collect::<anyhow::Result<_>>()?,
    };
    session.output.print(&view, results_table)?;
    if !view.succeeded {
        bail!("a comparison failed, so the `success` operations were not run");
    }
    Ok(())
}

/// Rejects empty secrets, and offers to encrypt the credentials that were typed as options.
async fn check_secrets(
    session: &Session,
    request: &mut v1::TxnRequest,
    args: &Txn,
) -> anyhow::Result<()> {
    for op in request.success.iter_mut().chain(&mut request.failure) {
        let Some(address) = address(op) else { continue };
        let Some(Op::Set(set)) = &mut op.op else { continue };
        let json = String::from_utf8_lossy(&set.value);
        if !args.allow_empty {
            secrets::reject_empty(&session.client, &address, &json, set.secret).await?;
        }
        // A file can mark its secrets itself.
        let is_undecided = set.secret.is_none() && args.file.is_none() && !args.dry_run;
        if is_undecided && secrets::offer_encryption(session, &address, &json).await? {
            set.secret = Some(true);
        }
    }
    Ok(())
}

fn results_table(view: &TxnView) -> comfy_table::Table {
    let header = ["OP", "NAMESPACE", "ENVIRONMENT", "KEY", "VERSION", "VALUE"];
    table(header, &view.results, |result| match &result.entry {
        None => [result.op.as_str(), "-", "-", "(not found)", "", ""].map(cell),
        Some(entry) => [
            cell(&result.op),
            name(&entry.namespace),
            cell(&entry.env),
            name(&entry.key),
            entry.version.to_string(),
            cell(entry.value_text()),
        ],
    })
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Defaults<'a> {
    pub(crate) environment: &'a str,
    pub(crate) comment: &'a str,
}

pub(crate) fn read(json: &str, defaults: Defaults<'_>) -> anyhow::Result<v1::TxnRequest> {
    let JsonObject::<TxnBody<'_>>(body) = document::typed(json)?;
    request(body, defaults)
}

fn request(body: TxnBody<'_>, defaults: Defaults<'_>) -> anyhow::Result<v1::TxnRequest> {
    let compare = body.compare.into_iter().map(|JsonObject(mut compare)| {
        compare.env.get_or_insert_with(|| defaults.environment.to_owned());
        compare.into()
    });
    Ok(v1::TxnRequest {
        compare: compare.collect(),
        success: operations("success", body.success, defaults)?,
        failure: operations("failure", body.failure, defaults)?,
        ..Default::default()
    })
}

fn operations(
    list: &str,
    ops: Vec<JsonObject<OpBody<'_>>>,
    defaults: Defaults<'_>,
) -> anyhow::Result<Vec<v1::TxnOp>> {
    let convert = |(index, JsonObject(mut op)): (usize, JsonObject<OpBody<'_>>)| {
        op.env.get_or_insert_with(|| defaults.environment.to_owned());
        if op.op != OpName::Get {
            op.comment.get_or_insert_with(|| defaults.comment.to_owned());
        }
        op.message(|value| value.get().to_owned().into())
            .map_err(|(field, reason)| anyhow::anyhow!("{list}[{index}].{field}: {reason}"))
    };
    ops.into_iter().enumerate().map(convert).collect()
}

fn from_options(args: &Txn, defaults: Defaults<'_>) -> anyhow::Result<v1::TxnRequest> {
    let mut body = TxnBody::default();
    for compare in args.compare.as_chunks().0 {
        let [namespace, key, version] = compare;
        let version = version.parse().map_err(|_| {
            Usage(format!("--compare {namespace} {key} {version}: the version is not a number"))
        })?;
        let (namespace, key) = (namespace.clone(), key.clone());
        body.compare.push(JsonObject(CompareBody { namespace, key, env: None, version }));
    }
    let mut add = |op, namespace: &String, key: &String, value| {
        let (namespace, key) = (namespace.clone(), key.clone());
        body.success.push(JsonObject(OpBody { op, namespace, key, value, ..Default::default() }));
    };
    for [namespace, key, value] in args.set.as_chunks().0 {
        let value = value::json(value, "wrap strings in double quotes")
            .map_err(|reason| Usage(format!("--set {namespace} {key}: the value {reason}")))?;
        add(OpName::Set, namespace, key, Some(value));
    }
    for [namespace, key] in args.delete.as_chunks().0 {
        add(OpName::Delete, namespace, key, None);
    }
    for [namespace, key] in args.read.as_chunks().0 {
        add(OpName::Get, namespace, key, None);
    }
    request(body, defaults)
}

fn check_size(request: &v1::TxnRequest) -> anyhow::Result<()> {
    for (name, count) in [
        ("compare", request.compare.len()),
        ("success", request.success.len()),
        ("failure", request.failure.len()),
    ] {
        if count > OPERATIONS_MAX {
            bail!("{name} has {count} items; the limit is {OPERATIONS_MAX}");
        }
    }
    let bytes = request.encoded_len();
    if bytes > BYTES_MAX {
        bail!(
            "the transaction is {bytes} bytes, over the 4 MiB limit; split it into smaller transactions"
        );
    }
    Ok(())
}

/// Previews the operations that the comparisons select.
async fn dry_run(session: &Session, request: v1::TxnRequest) -> anyhow::Result<()> {
    let mut versions = futures::stream::iter(request.compare.clone())
        .map(async |v1::Compare { namespace, key, environment, version }| {
            let address = (namespace, key, environment);
            let entry = stored::get(&session.client, &address, None).await?;
            anyhow::Ok((address, entry.map_or(0, |entry| entry.version), version))
        })
        .buffered(READS_IN_FLIGHT);
    while let Some(((namespace, key, _), found, expected)) = versions.try_next().await? {
        if found != expected {
            let plan = plans::of_operations(&session.client, &request.failure).await?;
            Preview::of(&plan).print_dry_run(session.output)?;
            bail!(
                "the comparison on {namespace:?} {key:?} would fail (found version {found}, expected {expected}), \
                 so the `failure` operations would run"
            );
        }
    }
    plans::dry_run_txn(session, request).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::warnings::Warnings;

    const DEFAULTS: Defaults<'_> = Defaults { environment: "staging", comment: "why" };

    fn parse(text: &str) -> anyhow::Result<v1::TxnRequest> {
        let file = std::path::Path::new("-");
        read(
            &document::json(text, None, Layout::Transaction, file, &mut Warnings::default())?,
            DEFAULTS,
        )
    }

    fn fails(text: &str) -> String {
        format!("{:#}", parse(text).unwrap_err())
    }

    #[test]
    fn parses_json_and_yaml() {
        let json = r#"{"compare":[{"namespace":"n","key":"a","version":3}],
            "success":[{"op":"set","namespace":"n","key":"a","env":"prod","value":1.10,"comment":"c"},
                       {"op":"set","namespace":"n","key":"b","value":null},
                       {"op":"delete","namespace":"n","key":"c","expected_version":2}],
            "failure":[{"op":"get","namespace":"n","key":"a"}]}"#;
        let yaml = "compare:\n- {namespace: n, key: a, version: 3}\nsuccess:\n- {op: set, namespace: n, key: a, env: prod, value: 1.10, comment: c}\n- {op: set, namespace: n, key: b, value: null}\n- {op: delete, namespace: n, key: c, expected_version: 2}\nfailure:\n- {op: get, namespace: n, key: a}\n";
        let request = parse(json).unwrap();
        assert_eq!(request, parse(yaml).unwrap());
        assert_eq!(request.compare[0].environment, "staging");
        let Some(Op::Set(set)) = &request.success[0].op else { panic!("expected a set") };
        assert_eq!(
            (&set.value[..], set.environment.as_str(), set.comment.as_str()),
            (&b"1.10"[..], "prod", "c")
        );
        let Some(Op::Set(set)) = &request.success[1].op else { panic!("expected a set") };
        assert_eq!((&set.value[..], set.comment.as_str()), (&b"null"[..], "why"));
    }

    #[test]
    fn errors_include_field_path() {
        for (text, expected) in [
            (r#"{"succes":[]}"#, "succes"),
            (r#"{"success":[{"op":"put","namespace":"n","key":"k"}]}"#, "success[0].op"),
            (r#"{"success":[{"op":"set","namespace":"n","key":"k"}]}"#, "success[0].value"),
            (
                r#"{"failure":[{"op":"get","namespace":"n","key":"k","value":1}]}"#,
                "failure[0].value",
            ),
            (r#"{"failure":[{"op":"get","namespace":"n","key":"k","comment":"c"}]}"#, "comment"),
            (r#"{"compare":[{"namespace":"n","key":"k","version":-1}]}"#, "compare[0].version"),
            ("[]", "expected a JSON object"),
            (r#"{"compare":[["n","k",null,1]]}"#, "compare[0]"),
            ("{} {}", "trailing"),
        ] {
            let error = fails(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn rejects_oversized_transaction() {
        let compare = v1::Compare { namespace: "n".into(), ..Default::default() };
        let many =
            v1::TxnRequest { compare: vec![compare; OPERATIONS_MAX + 1], ..Default::default() };
        assert!(check_size(&many).unwrap_err().to_string().contains("compare has 10001"));
        let set = v1::txn_op::Set { value: vec![b'1'; 1 << 20].into(), ..Default::default() };
        let op = v1::TxnOp { op: Some(Op::Set(set)) };
        let mut request = v1::TxnRequest { success: vec![op.clone(); 3], ..Default::default() };
        assert!(check_size(&request).is_ok());
        request.success.push(op);
        assert!(check_size(&request).unwrap_err().to_string().contains("4 MiB"));
    }
}
