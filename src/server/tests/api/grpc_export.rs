//! Tests gRPC exports, prefix watches, schema violations and compression.

use llm_config_proto::v1::schema_service_client::SchemaServiceClient;

use crate::support::grpc::*;
use crate::support::*;

async fn export(node: &ListeningNode, namespace: &str) -> (Vec<u64>, Vec<v1::Entry>) {
    let mut client = ConfigServiceClient::new(channel(node.ports.grpc).await);
    let mut stream = ok(client.export(message!(ExportRequest, namespace: namespace))).await;
    let (mut revisions, mut entries) = (Vec::new(), Vec::new());
    while let Some(chunk) = stream.message().await.unwrap() {
        revisions.push(chunk.revision);
        entries.extend(chunk.items);
    }
    (revisions, entries)
}

#[tokio::test(flavor = "multi_thread")]
async fn export_is_isolated_from_concurrent_writes() {
    let (node, mut config) = ListeningNode::connect().await;
    let ops = (0..2_500).map(|index| {
        let set =
            key_request!(txn_op::Set, format!("k{index:05}"), value: index.to_string().into());
        op(v1::txn_op::Op::Set(set))
    });
    let txn = v1::TxnRequest { success: ops.collect(), ..Default::default() };
    let revision = ok(config.txn(txn)).await.revision;

    let request = v1::ExportRequest { namespace: "ns".into(), ..Default::default() };
    let mut stream = ok(config.export(request)).await;
    let first = stream.message().await.unwrap().unwrap();
    assert!(first.revision == revision && first.items.len() <= 1_000);
    // Writes made while the export is streaming must not appear in it.
    config.set(set("k02000", "\"new\"")).await.unwrap();
    config.set(set("k99999", "1")).await.unwrap();
    let mut entries = first.items;
    while let Some(chunk) = stream.message().await.unwrap() {
        assert_eq!(chunk.revision, revision);
        entries.extend(chunk.items);
    }
    assert_eq!(entries.len(), 2_500);
    assert!(entries.iter().all(|entry| entry.revision == revision));
    assert!(entries.is_sorted_by(|previous, next| previous.key < next.key));
    let (revisions, entries) = export(&node, "ns").await;
    assert!(entries.len() == 2_501 && revisions.iter().all(|later| *later > revision));
    let (revisions, entries) = export(&node, "empty").await;
    assert_eq!((revisions.len(), entries.len()), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_namespace_prefix() {
    let (_node, mut config) = ListeningNode::connect().await;
    let request = message!(WatchRequest, namespace_prefix: "team/", from_revision: 1_u64);
    let mut watch = ok(config.watch(request.clone())).await;
    for namespace in ["team", "team/a", "other", "team/b", "teams"] {
        let request = v1::SetRequest { namespace: namespace.into(), ..set("k", "1") };
        config.set(request).await.unwrap();
    }
    let mut namespaces = Vec::new();
    while namespaces.len() < 2 {
        let batch = watch.message().await.unwrap().unwrap();
        namespaces
            .extend(batch.events.into_iter().filter_map(|event| Some(event.entry?.namespace)));
    }
    assert_eq!(namespaces, ["team/a", "team/b"]);
    let both = v1::WatchRequest { namespace: "team".into(), ..request };
    let error = config.watch(both).await.unwrap_err();
    assert_eq!(reason(&error), "INVALID_ARGUMENT");
    let violations = error.get_details_bad_request().unwrap().field_violations;
    assert_eq!(violations[0].field, "namespace_prefix");
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_violation_reports_paths() {
    let (node, mut config) = ListeningNode::connect().await;
    let mut schemas = SchemaServiceClient::new(channel(node.ports.grpc).await);
    let text = r#"{"properties": {"a": {"type": "string"}, "b": {"type": "string"}}}"#;
    let put = key_request!(PutSchemaRequest, "k", schema: text.into(), expected_version: Some(0));
    let put_schema = ok(schemas.put_schema(put)).await;
    let schema = put_schema.schema.unwrap();
    assert!(put_schema.created && schema.version == 1);
    let error = config.set(set("k", r#"{"a": 1, "b": 2}"#)).await.unwrap_err();
    assert_eq!(reason(&error), "SCHEMA_VIOLATION");
    assert_eq!(error.code(), tonic::Code::InvalidArgument);
    let violations = error.get_details_bad_request().unwrap().field_violations;
    assert_eq!(
        violations.iter().map(|violation| violation.field.as_str()).collect::<Vec<_>>(),
        ["/a", "/b"]
    );
    assert_eq!(config.get(get("k")).await.unwrap_err().code(), tonic::Code::NotFound);
    config.set(set("k", r#"{"a": "1"}"#)).await.unwrap();

    let get_request = key_request!(GetSchemaRequest, "k");
    assert_eq!(ok(schemas.get_schema(get_request)).await.schema, Some(schema.clone()));
    let list = v1::ListSchemasRequest { namespace: "ns".into(), ..Default::default() };
    assert_eq!(ok(schemas.list_schemas(list)).await.items, [schema]);
    let delete = |version| key_request!(DeleteSchemaRequest, "k", expected_version: Some(version));
    let conflict = schemas.delete_schema(delete(7)).await.unwrap_err();
    assert_eq!(reason(&conflict), "VERSION_CONFLICT");
    assert_eq!(ok(schemas.delete_schema(delete(1))).await.version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn resolve_supports_compression_and_etags() {
    let _exclusive = crate::support::COMPRESSION.lock().await;
    let (_node, config) = ListeningNode::connect().await;
    let mut config = config.accept_compressed(tonic::codec::CompressionEncoding::Gzip);
    let value = format!("{:?}", "Be brief. ".repeat(2_000));
    config.set(set("prompt", &value)).await.unwrap();
    let resolve = async |reveal, tag: &str| {
        let message = v1::ResolveRequest { namespace: "ns".into(), reveal, ..Default::default() };
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("if-none-match", tag.parse().unwrap());
        config.clone().resolve(request).await.unwrap()
    };
    // Retry, because concurrent tests may be using all compression slots.
    let is_compressed =
        |response: &tonic::Response<_>| response.metadata().contains_key("grpc-encoding");
    let compressed = async || Some(resolve(false, "other").await).filter(is_compressed);
    let first = wait_for("a compressed response", compressed).await;
    assert_eq!(first.get_ref().values[0].value, value);
    assert!(!is_compressed(&resolve(true, "other").await));
    let tag = first.metadata().get("etag").unwrap().to_str().unwrap();
    assert!(resolve(false, tag).await.get_ref().values.is_empty());
    config.clone().set(set("more", "1")).await.unwrap();
    assert_eq!(resolve(false, tag).await.get_ref().values.len(), 2);
}
