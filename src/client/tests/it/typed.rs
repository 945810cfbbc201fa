//! Tests for the typed API's request building and response decoding.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use llm_config_values::json::RawValue;
use serde::{Deserialize, Serialize};

use crate::support::*;

const DIGITS: &str = "12345678901234567890123456789.000000000000000001";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Model {
    name: String,
    max_tokens: u32,
}

async fn app() -> (Fake, Namespace) {
    let node = Fake::start().await;
    let client =
        node.client(Options::default().timeout(Duration::from_secs(3)).follow_members(false));
    (node, client.namespace("shop/assistant").environment(Environment::Production))
}

fn stub_entry(node: &Fake, entry: v1::Entry) {
    node.script(|script| script.entry = Some(entry));
}

fn model() -> v1::Entry {
    v1::Entry {
        namespace: "shop/assistant".into(),
        key: "model".into(),
        environment: "production".into(),
        value: r#"{"name":"claude","max_tokens":1024}"#.into(),
        version: 3,
        revision: 9,
        updated_at: Some(prost_types::Timestamp { seconds: 60, nanos: 0 }),
        updated_by: "ann".into(),
        tags: vec!["a".into()],
        comment: "why".into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn get_returns_value_and_metadata() {
    let (node, app) = app().await;
    stub_entry(&node, model());
    let item = app.get::<Model>("model").await.unwrap().unwrap();
    assert_eq!(item.value, Model { name: "claude".into(), max_tokens: 1024 });
    assert_eq!((item.version, item.revision, &*item.updated_by), (3, 9, "ann"));
    let at = std::time::UNIX_EPOCH + Duration::from_secs(60);
    assert_eq!((item.updated_at, item.created_at), (Some(at), None));
    let request = &node.gets()[0];
    assert_eq!((&*request.namespace, &*request.environment), ("shop/assistant", "production"));
    assert!(!request.reveal && !request.resolve);
}

#[tokio::test]
async fn get_maps_only_not_found_to_none() {
    let (node, app) = app().await;
    node.reply([Reply::Reject("NOT_FOUND"), Reply::Reject("PERMISSION_DENIED")]);
    assert!(app.get::<Model>("model").await.unwrap().is_none());
    let error = app.get::<Model>("model").await.unwrap_err();
    assert_eq!(code(&error), "PERMISSION_DENIED");
}

#[tokio::test]
async fn deserialize_error_includes_path() {
    let (node, app) = app().await;
    stub_entry(&node, v1::Entry { value: r#"{"name":"x","max_tokens":-1}"#.into(), ..model() });
    let error = app.get::<Model>("model").await.unwrap_err();
    let Error::Deserialize { namespace, key, path, .. } = &error else { panic!("{error}") };
    assert_eq!((&**namespace, &**key, &**path), ("shop/assistant", "model", "max_tokens"));
    assert!(error.to_string().contains("max_tokens"), "{error}");
    assert!(!error.is_outage());
}

#[tokio::test]
async fn get_sends_consistency_options() {
    let (node, app) = app().await;
    stub_entry(&node, model());
    app.get::<Model>("model").linearizable().await.unwrap();
    app.get::<Model>("model").cached().min_revision(77).await.unwrap();
    app.get::<Model>("model").max_staleness(Duration::from_secs(2)).await.unwrap();
    app.clone().linearizable().get::<Model>("model").with_fallback().version(2).await.unwrap();
    app.reveal::<Model>("model").await.unwrap();
    let gets = node.gets();
    let read = |index: usize| gets[index].read.unwrap();
    assert_eq!(read(0).consistency(), v1::Consistency::Linearizable);
    assert_eq!(read(0).min_revision, None);
    assert_eq!(read(1).consistency(), v1::Consistency::Cached);
    assert_eq!(read(1).min_revision, Some(77));
    assert_eq!(read(2).max_staleness_ms, Some(2000));
    assert_eq!(read(3).consistency(), v1::Consistency::Linearizable);
    assert!(gets[3].resolve && gets[3].version == Some(2));
    assert!(gets[4].reveal && !gets[3].reveal);
}

#[tokio::test]
async fn set_sends_all_options() {
    let (node, app) = app().await;
    node.at_revision(5);
    let digits: Box<RawValue> = serde_json::from_str(DIGITS).unwrap();
    let response = app
        .set("limit", &digits)
        .comment("why")
        .description("what")
        .tags(["a", "b"])
        .secret(false)
        .expected_version(4)
        .idempotency_key("mine")
        .await
        .unwrap();
    assert_eq!((response.version, response.revision, response.created), (5, 5, true));
    let expected = v1::SetRequest {
        namespace: "shop/assistant".into(),
        key: "limit".into(),
        environment: "production".into(),
        value: DIGITS.into(),
        description: "what".into(),
        tags: vec!["a".into(), "b".into()],
        comment: "why".into(),
        expected_version: Some(4),
        idempotency_key: "mine".into(),
        secret: Some(false),
    };
    assert_eq!(node.sets(), [expected]);
    app.set("new", "text").if_absent().await.unwrap();
    assert_eq!(node.sets()[1].expected_version, Some(0));
    assert_eq!(&node.sets()[1].value[..], &b"\"text\""[..]);
}

#[tokio::test]
async fn preserves_number_precision() {
    let (node, app) = app().await;
    stub_entry(&node, v1::Entry { value: DIGITS.into(), ..model() });
    let item = app.get::<Box<RawValue>>("limit").await.unwrap().unwrap();
    assert_eq!(item.value.get(), DIGITS);
    node.store(1, "limit", DIGITS).store(1, "other", "1");
    let all = app.resolve::<BTreeMap<String, Box<RawValue>>>().await.unwrap();
    assert_eq!(all.value["limit"].get(), DIGITS);
    assert_eq!(all.sources["limit"], "base");
}

#[tokio::test]
async fn invalid_requests_are_not_sent() {
    let (node, app) = app().await;
    let error = app.set("k", &BTreeMap::from([((1, 2), 3)])).await.unwrap_err();
    assert!(matches!(error, Error::Serialize { .. }), "{error}");
    let transaction = app.key("k").set(&BTreeMap::from([((1, 2), 3)]));
    let client = node.client(Options::default());
    assert!(client.transaction().then(transaction).await.is_err());
    let rejection = client.transaction().then(app.key("k").get().comment("x")).await.unwrap_err();
    assert!(matches!(rejection, Error::InvalidArgument { field: "comment", .. }), "{rejection}");
    assert!(node.sets().is_empty() && node.script(|script| script.txned.is_empty()));
}

#[tokio::test]
async fn conflict_reports_current_version() {
    let (node, app) = app().await;
    node.reply([Reply::Reject("VERSION_CONFLICT")]);
    let error = app.set("k", &1).expected_version(1).await.unwrap_err();
    assert!(error.is_version_conflict());
    assert_eq!(error.rejection().unwrap().current_version(), Some(7));
    assert_eq!(node.sets().len(), 1, "a conflict should not be retried");
}

#[tokio::test]
async fn delete_and_rollback_reuse_idempotency_key() {
    let (node, app) = app().await;
    node.at_revision(8).reply([Reply::Break]);
    let response = app.delete("k").expected_version(3).comment("old").await.unwrap();
    assert_eq!((response.version, response.revision), (4, 8));
    node.reply([Reply::Break]);
    app.rollback("k", 2).comment("back").await.unwrap();
    node.script(|script| {
        let keys = |list: Vec<&String>| list.windows(2).all(|two| two[0] == two[1]);
        assert_eq!((script.deleted.len(), script.rolled_back.len()), (2, 2));
        assert!(keys(script.deleted.iter().map(|sent| &sent.idempotency_key).collect()));
        assert!(keys(script.rolled_back.iter().map(|sent| &sent.idempotency_key).collect()));
        assert_eq!((script.rolled_back[0].version, &*script.deleted[0].comment), (2, "old"));
    });
}

fn page(keys: &[&str], next: &str) -> v1::ListResponse {
    let items = keys.iter().map(|key| v1::Entry { key: (*key).to_owned(), ..entry(1) });
    v1::ListResponse { items: items.collect(), next_cursor: next.into(), revision: 1 }
}

#[tokio::test]
async fn list_streams_all_pages() {
    let (node, app) = app().await;
    let pages = [page(&["a", "b"], "1"), page(&[], "2"), page(&["c"], "")];
    node.script(|script| script.lists.extend(pages.clone()));
    let stream = app.list::<u8>().key_prefix("x").page_size(2).stream();
    let keys: Vec<String> = stream.map(|entry| entry.unwrap().key).collect().await;
    assert_eq!(keys, ["a", "b", "c"]);
    node.script(|script| {
        let requests: Vec<_> =
            script.listed.iter().map(|list| (list.cursor.as_str(), list.limit)).collect();
        assert_eq!(requests, [("", 2), ("1", 2), ("2", 2)]);
        script.lists.extend(pages);
    });
    let error = app.list::<u8>().stream().collect_at_most(2).await.unwrap_err();
    assert!(matches!(error, Error::InvalidArgument { .. }), "{error}");
}

#[tokio::test]
async fn list_stops_on_error_or_repeated_cursor() {
    let (node, app) = app().await;
    node.script(|script| {
        script.lists.extend([page(&["a"], "1"), page(&["b"], "1"), page(&["c"], "")])
    });
    let mut stream = app.list::<u8>().stream();
    assert_eq!(stream.next().await.unwrap().unwrap().key, "a");
    assert!(stream.next().await.unwrap().is_err(), "a repeated cursor should be an error");
    assert!(stream.next().await.is_none());

    node.script(|script| script.lists.clear());
    node.script(|script| script.lists.extend([page(&["a", "b"], "1")]));
    let mut stream = app.list::<bool>().stream();
    assert!(matches!(stream.next().await, Some(Err(Error::Deserialize { .. }))));
    assert!(stream.next().await.is_none());
}

#[tokio::test]
async fn history_includes_deletions() {
    let (node, app) = app().await;
    let tombstone = v1::Entry { deleted: true, value: "".into(), ..entry(2) };
    let items = vec![entry(3), tombstone, entry(1)];
    let history = v1::HistoryResponse { items, next_cursor: String::new() };
    node.script(|script| script.histories.push_back(history));
    let versions = app.history::<u8>("k").stream().collect_at_most(10).await.unwrap();
    let rows: Vec<_> = versions.iter().map(|item| (item.version, item.value)).collect();
    assert_eq!(rows, [(3, Some(1)), (2, None), (1, Some(1))]);
}

#[tokio::test]
async fn history_marks_erased_versions() {
    let (node, app) = app().await;
    let erased = v1::Entry { erased: true, value: r#""********""#.into(), ..entry(1) };
    let history = v1::HistoryResponse { items: vec![entry(2), erased], next_cursor: String::new() };
    node.script(|script| script.histories.push_back(history));
    let versions = app.history::<u8>("k").stream().collect_at_most(10).await.unwrap();
    let rows: Vec<_> = versions.iter().map(|item| (item.erased, item.value)).collect();
    assert_eq!(rows, [(false, Some(1)), (true, None)]);
}

#[tokio::test]
async fn history_has_the_review_of_each_version() {
    let (node, app) = app().await;
    let mut review = v1::Review::default();
    review.approved_by.push("ben".into());
    let approved = v1::Entry { review: Some(review.clone()), ..entry(2) };
    let history = v1::HistoryResponse { items: vec![approved, entry(1)], ..Default::default() };
    node.script(|script| script.histories.push_back(history));
    let versions = app.history::<u8>("k").stream().collect_at_most(10).await.unwrap();
    assert_eq!(Vec::from_iter(versions.into_iter().map(|item| item.review)), [Some(review), None]);
}

#[tokio::test]
async fn transaction_round_trips() {
    let (node, app) = app().await;
    let got = v1::TxnResult { op: "get".into(), entry: Some(model()) };
    let absent = v1::TxnResult { op: "get".into(), entry: None };
    let set = |version, created_at, updated_at| {
        let [created_at, updated_at] = [created_at, updated_at]
            .map(|seconds| Some(prost_types::Timestamp { seconds, nanos: 0 }));
        let entry = v1::Entry { created_at, updated_at, ..entry(version) };
        v1::TxnResult { op: "set".into(), entry: Some(entry) }
    };
    // The last result is a previously deleted entry that was recreated.
    let results = vec![got, absent, set(1, 60, 60), set(2, 60, 90), set(5, 90, 90)];
    let response = v1::TxnResponse { succeeded: true, revision: 12, results };
    node.script(|script| script.txns.push_back(response));
    node.reply([Reply::Break]);
    let client = node.client(Options::default());
    let outcome = client
        .transaction()
        .when(app.key("model").version_is(3))
        .when(app.key("lock").is_absent())
        .then(app.key("lock").set("me").comment("mine").secret(true).tags(["t"]).description("d"))
        .then(app.key("draft").delete().comment("done"))
        .otherwise(app.key("model").get())
        .await
        .unwrap();
    assert!(outcome.succeeded && outcome.revision == 12);
    assert_eq!(client.revision(), 12);
    assert_eq!(outcome.value::<Model>(0).unwrap().unwrap().value.max_tokens, 1024);
    assert!(outcome.value::<Model>(1).unwrap().is_none());
    assert!(outcome.value::<Model>(2).is_err() && outcome.value::<Model>(9).is_err());
    let flags = [2, 3, 4].map(|index| outcome.written(index).unwrap().created);
    assert_eq!(flags, [true, false, true]);
    assert!(matches!(outcome.results[1], OperationResult::Got(None)));
    node.script(|script| {
        let [first, second] = &script.txned[..] else { panic!("expected two attempts") };
        assert_eq!(first, second);
        assert!(!first.idempotency_key.is_empty());
        let conditions: Vec<_> =
            first.compare.iter().map(|compare| (compare.key.as_str(), compare.version)).collect();
        assert_eq!(conditions, [("model", 3), ("lock", 0)]);
        let Some(v1::txn_op::Op::Set(set)) = &first.success[0].op else {
            panic!("expected a set operation")
        };
        assert_eq!(&set.value[..], &b"\"me\""[..]);
        assert_eq!(set.secret, Some(true));
        assert_eq!(&*set.comment, "mine");
        assert_eq!((first.success.len(), first.failure.len()), (2, 1));
    });
}

#[tokio::test]
async fn failed_dry_run_is_not_applied() {
    let (node, app) = app().await;
    let client = node.client(Options::default());
    let result = client.transaction().then(app.key("k").set(&1)).dry_run().await;
    assert_eq!(result.unwrap_err().rejection().unwrap().code, "UNIMPLEMENTED");
    assert!(node.script(|script| script.txned.is_empty()));
}

#[tokio::test]
async fn watch_sends_filters() {
    let (node, app) = app().await;
    for _ in 0..3 {
        node.stream(vec![crate::fake::bookmark(9)], End::Open);
    }
    app.watch().key_prefix("p").from_revision(9).start().next().await.unwrap().unwrap();
    app.watch().all_environments().from_revision(9).start().next().await.unwrap().unwrap();
    let client = node.client(Options::default());
    let watch = client.watch_namespaces("shop/").environment(Environment::Edge).from_revision(9);
    watch.start().next().await.unwrap().unwrap();
    let requests = node.watched();
    let of = |index: usize| {
        let v1::WatchRequest { namespace, prefix, environment, namespace_prefix, .. } =
            requests[index].clone();
        [namespace, prefix, environment, namespace_prefix]
    };
    assert_eq!(of(0), ["shop/assistant", "p", "production", ""]);
    assert_eq!(of(1), ["shop/assistant", "", "", ""]);
    assert_eq!(of(2), ["", "", "edge", "shop/"]);
}

fn part(revision: u64, keys: &[&str]) -> v1::ExportResponse {
    let items = keys.iter().map(|key| v1::Entry { key: (*key).to_owned(), ..entry(1) });
    v1::ExportResponse { revision, items: items.collect() }
}

#[tokio::test]
async fn export_rejects_incomplete_or_inconsistent_stream() {
    let (node, _) = app().await;
    let client = node.client(Options::default());
    let export = async |parts: Vec<v1::ExportResponse>, end: End| {
        node.script(|script| script.exports.push_back((parts, end)));
        client.export(v1::ExportRequest { namespace: "n".into(), ..Default::default() }).await
    };
    let whole = export(vec![part(7, &["a", "b"]), part(7, &["c"])], End::Close).await.unwrap();
    assert_eq!((whole.revision, whole.entries.len()), (7, 3));
    assert_eq!(client.revision(), 7);
    let error = export(vec![part(7, &["a"])], End::Break).await.unwrap_err();
    assert!(matches!(error, Error::BrokenOff { .. }), "{error}");
    let rejection = export(vec![part(7, &["a"])], End::Reject("PERMISSION_DENIED")).await;
    assert!(matches!(rejection.unwrap_err(), Error::Rejected(_)));
    let mismatch = export(vec![part(7, &["a"]), part(8, &["b"])], End::Close).await.unwrap_err();
    assert!(matches!(mismatch, Error::Malformed { .. }), "{mismatch}");
    let twice = export(vec![part(7, &["a", "a"])], End::Close).await.unwrap_err();
    assert!(matches!(twice, Error::Malformed { .. }), "{twice}");
    assert!(export(Vec::new(), End::Close).await.unwrap().entries.is_empty());
    // The export uses the session's revision.
    let last = node.script(|script| script.exported.last().cloned()).unwrap();
    assert_eq!(last.read.unwrap().min_revision, Some(7));
}

#[tokio::test]
async fn schema_reads_are_linearizable_and_writes_idempotent() {
    let (node, _) = app().await;
    node.at_revision(3);
    let client = node.client(Options::default());
    node.reply([Reply::Break]);
    let put = v1::PutSchemaRequest { schema: "true".into(), ..Default::default() };
    assert!(client.put_schema(put).await.unwrap().created);
    node.reply([Reply::Break]);
    client.delete_schema(v1::DeleteSchemaRequest::default()).await.unwrap();
    client.get_schema(v1::GetSchemaRequest::default()).await.unwrap();
    client.list_schemas(v1::ListSchemasRequest::default()).await.unwrap();
    node.script(|script| {
        let [first, second] = &script.schemas_put[..] else { panic!("expected two attempts") };
        assert!(first == second && !first.idempotency_key.is_empty());
        let [first, second] = &script.schemas_deleted[..] else { panic!("expected two attempts") };
        assert!(first == second && !first.idempotency_key.is_empty());
        // Schemas have no revision to wait for, so reads must be linearizable.
        let linearizable = v1::Consistency::Linearizable;
        assert_eq!(script.schemas_got[0].read.unwrap().consistency(), linearizable);
        assert_eq!(script.schemas_listed[0].read.unwrap().consistency(), linearizable);
    });
    let read =
        v1::ReadOptions { consistency: v1::Consistency::Cached.into(), ..Default::default() };
    let request = v1::GetSchemaRequest { read: Some(read), ..Default::default() };
    client.get_schema(request).await.unwrap();
    node.script(|script| {
        let read = script.schemas_got[1].read.unwrap();
        assert_eq!((read.consistency(), read.min_revision), (v1::Consistency::Cached, Some(3)));
    });
}
