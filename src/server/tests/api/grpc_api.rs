//! Tests the gRPC API on both ports: results, errors and metadata.

use std::collections::BTreeSet;

use llm_config_proto::v1::cluster_service_client::ClusterServiceClient;
use tonic::Request;

use crate::support::grpc::*;
use crate::support::*;

const SERVICES: [&str; 21] = [
    "llmconfig.v1.BackupCopyService",
    "llmconfig.v1.BackupService",
    "llmconfig.v1.ChangeService",
    "llmconfig.v1.ClientService",
    "llmconfig.v1.ClusterService",
    "llmconfig.v1.ConfigService",
    "llmconfig.v1.DebugService",
    "llmconfig.v1.EnvironmentService",
    "llmconfig.v1.ErasureService",
    "llmconfig.v1.IdentityService",
    "llmconfig.v1.MembershipService",
    "llmconfig.v1.OffSiteBackupService",
    "llmconfig.v1.PlanService",
    "llmconfig.v1.PolicyService",
    "llmconfig.v1.ReportService",
    "llmconfig.v1.RolloutService",
    "llmconfig.v1.SchemaService",
    "llmconfig.v1.SearchService",
    "llmconfig.v1.SecurityService",
    "llmconfig.v1.TenantService",
    "llmconfig.v1.UpgradeService",
];

#[tokio::test(flavor = "multi_thread")]
async fn serves_all_methods_on_both_ports() {
    let (node, _) = ListeningNode::connect().await;
    for (n, address) in [node.ports.grpc, node.ports.http].into_iter().enumerate() {
        let mut client = ConfigServiceClient::new(channel(address).await);
        let key = &format!("model-{n}");
        let response = client.set(set(key, r#"{"name": "a"}"#)).await.unwrap();
        let (metadata, reply) = (response.metadata().clone(), response.into_inner());
        let first = reply.entry.unwrap();
        assert!(reply.created);
        assert_eq!(first.version, 1);
        assert_eq!(&first.value[..], &br#"{"name":"a"}"#[..]);
        assert_eq!(first.environment, "base");
        assert!(revision(&metadata) >= first.revision);

        let second = ok(client.set(set(key, r#"{"name":"b"}"#))).await;
        assert!(!second.created);
        let response = client.get(get(key)).await.unwrap();
        assert!(revision(response.metadata()) >= second.entry.as_ref().unwrap().revision);
        assert_eq!(response.into_inner().entry, second.entry);

        let target = key_request!(HistoryRequest, key);
        let history = ok(client.history(target)).await.items;
        assert_eq!(history.iter().map(|entry| entry.version).collect::<Vec<_>>(), [2, 1]);

        let diff = key_request!(DiffRequest, key, from: Some(1), to: Some(2));
        let patch: Value = serde_json::from_slice(&ok(client.diff(diff)).await.patch).unwrap();
        assert_eq!(patch, json!([{"op": "replace", "path": "/name", "value": "b"}]));

        let rollback = key_request!(RollbackRequest, key, version: 1);
        let restored = ok(client.rollback(rollback)).await.entry.unwrap();
        assert_eq!((restored.version, restored.value), (3, first.value));

        let list = message!(ListRequest, namespace: "ns", prefix: key);
        assert_eq!(ok(client.list(list)).await.items.len(), 1);
        let namespaces = ok(client.list_namespaces(message!(ListNamespacesRequest))).await.items;
        assert_eq!((namespaces[0].namespace.as_str(), namespaces[0].entries), ("ns", 1));
        let resolve = message!(ResolveRequest, namespace: "ns", environment: "production");
        let values = ok(client.resolve(resolve)).await.values;
        assert_eq!((&values[0].key, &*values[0].source), (key, "base"));

        let compare = [key_request!(Compare, key, version: 3)];
        let success = [op(v1::txn_op::Op::Get(key_request!(txn_op::Get, key)))];
        let txn = message!(TxnRequest, compare: compare, success: success);
        let txn = ok(client.txn(txn)).await;
        assert!(txn.succeeded);
        assert_eq!(txn.results[0].op, "get");
        assert_eq!(txn.results[0].entry.as_ref().unwrap().version, 3);

        let delete = key_request!(DeleteRequest, key);
        assert_eq!(ok(client.delete(delete)).await.version, 4);
        assert_eq!(reason(&client.get(get(key)).await.unwrap_err()), "NOT_FOUND");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_include_error_code_and_leader() {
    let (node, mut client) = ListeningNode::connect().await;
    client.set(set("k", "1")).await.unwrap();

    let create = v1::SetRequest { expected_version: Some(0), ..set("k", "2") };
    let conflict = client.set(create).await.unwrap_err();
    assert_eq!((conflict.code(), reason(&conflict).as_str()), (Code::Aborted, "VERSION_CONFLICT"));
    assert_eq!(conflict.get_details_error_info().unwrap().metadata["current_version"], "1");

    let unknown_environment = v1::GetRequest { environment: "moon".to_owned(), ..get("k") };
    let read = Some(v1::ReadOptions { consistency: 9, ..Default::default() });
    let invalid_consistency = v1::GetRequest { read, ..get("k") };
    let empty_operation =
        v1::TxnRequest { success: vec![v1::TxnOp { op: None }], ..Default::default() };
    let secret = v1::SetRequest { secret: Some(true), ..set("k", "\"x\"") };
    let large = |mebibytes: usize| set("k", &format!("\"{}\"", "x".repeat(mebibytes << 20)));
    let cases = [
        (client.set(set("k", "{")).await.unwrap_err(), "INVALID_ARGUMENT"),
        (client.set(set("", "1")).await.unwrap_err(), "INVALID_ARGUMENT"),
        (client.set(secret).await.unwrap_err(), "SECRETS_UNAVAILABLE"),
        (client.get(get("absent")).await.unwrap_err(), "NOT_FOUND"),
        (client.get(unknown_environment).await.unwrap_err(), "INVALID_ARGUMENT"),
        (client.get(invalid_consistency).await.unwrap_err(), "INVALID_ARGUMENT"),
        (client.txn(empty_operation).await.unwrap_err(), "INVALID_ARGUMENT"),
        (client.set(large(2)).await.unwrap_err(), "PAYLOAD_TOO_LARGE"),
        (client.set(large(6)).await.unwrap_err(), "PAYLOAD_TOO_LARGE"),
    ];
    let leader = node.ports.grpc.to_string();
    for (status, expected) in &cases {
        assert_eq!(reason(status), *expected, "{status:?}");
        assert_eq!(status.metadata().get("x-config-leader").unwrap(), &leader, "{status:?}");
        assert!(revision(status.metadata()) >= 1);
    }
    let response = client.get(get("k")).await.unwrap();
    assert_eq!(response.metadata().get("x-config-leader").unwrap().to_str().unwrap(), leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_malformed_message() {
    let (node, _) = ListeningNode::connect().await;
    let channel = channel(node.ports.grpc).await;
    let invalid_request = || Request::new(RawGet { namespace: b"\xff\xfe".to_vec() });
    let status = raw(channel.clone(), "/llmconfig.v1.ConfigService/Get", invalid_request()).await;
    let status = status.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(reason(&status), "INVALID_ARGUMENT");
    let unknown = raw(channel, "/llmconfig.v1.ConfigService/NoSuchMethod", invalid_request()).await;
    let unknown = unknown.unwrap_err();
    assert_eq!(unknown.code(), Code::Unimplemented);
    assert!(unknown.metadata().contains_key("x-config-revision"));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_is_ordered_and_reports_shutdown() {
    let (mut node, mut client) = ListeningNode::connect().await;
    let first = ok(client.set(set("k", "1"))).await.entry.unwrap().revision;
    let request = message!(WatchRequest, namespace: "ns", from_revision: first);
    let mut watch = ok(client.watch(request)).await;
    client.set(set("k", "2")).await.unwrap();
    client.delete(key_request!(DeleteRequest, "k")).await.unwrap();
    let mut changes = Vec::new();
    while changes.len() < 3 {
        let events = with_timeout(watch.message()).await.unwrap().unwrap().events;
        changes
            .extend(events.into_iter().map(|event| (event.kind(), event.entry.unwrap().version)));
    }
    use v1::watch_event::Kind;
    assert_eq!(changes, [(Kind::Set, 1), (Kind::Set, 2), (Kind::Delete, 3)]);

    node.stop().await;
    assert_eq!(reason(&watch_error(&mut watch).await), "NOT_READY");
}

#[tokio::test(flavor = "multi_thread")]
async fn brief_watch_omits_authors_and_timestamps() {
    let (_node, mut client) = ListeningNode::connect().await;
    let full_entry = ok(client.set(set("k", "1"))).await.entry.unwrap();
    let mut request = Request::new(message!(WatchRequest, from_revision: full_entry.revision));
    request.metadata_mut().insert("x-config-brief", "true".parse().unwrap());
    let mut watch = ok(client.watch(request)).await;
    let event = wait_for("an event", async || {
        with_timeout(watch.message()).await.unwrap().unwrap().events.pop()
    })
    .await;
    let v1::Entry { namespace, key, environment, value, version, revision, .. } = full_entry;
    let brief =
        v1::Entry { namespace, key, environment, value, version, revision, ..Default::default() };
    // This flag depends on whether the new cluster has activated its format yet.
    let entry = event.entry.map(|entry| v1::Entry { allows_fallback: false, ..entry });
    assert_eq!(entry, Some(brief));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_respects_deadline() {
    let (_node, mut client) = ListeningNode::connect().await;
    let mut request = Request::new(v1::WatchRequest::default());
    request.metadata_mut().insert("grpc-timeout", "300m".parse().unwrap());
    let mut watch = ok(client.watch(request)).await;
    assert_eq!(watch_error(&mut watch).await.code(), Code::DeadlineExceeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_status_health_and_reflection() {
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_check_response::ServingStatus;
    use tonic_health::pb::health_client::HealthClient;
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

    let (node, _) = ListeningNode::connect().await;
    let channel = channel(node.ports.grpc).await;
    let status = ok(ClusterServiceClient::new(channel.clone()).status(v1::StatusRequest {})).await;
    assert_eq!((status.node_id, status.role.as_str(), status.leader_id), (1, "leader", Some(1)));
    assert_eq!(status.members[0].grpc, node.ports.grpc.to_string());
    assert!(!status.cluster_id.is_empty());

    let mut health = HealthClient::new(channel.clone());
    for service in [""].into_iter().chain(SERVICES) {
        let request = HealthCheckRequest { service: service.to_owned() };
        let mut status = async || ok(health.check(request.clone())).await.status();
        wait_until(service, async || status().await == ServingStatus::Serving).await;
    }

    let message_request = Some(MessageRequest::ListServices(String::new()));
    let request = ServerReflectionRequest { host: String::new(), message_request };
    let mut reflection = ServerReflectionClient::new(channel);
    let mut responses = ok(reflection.server_reflection_info(tokio_stream::once(request))).await;
    let Some(MessageResponse::ListServicesResponse(list)) =
        responses.message().await.unwrap().unwrap().message_response
    else {
        panic!("expected a service list");
    };
    let names: BTreeSet<_> = list.service.iter().map(|service| service.name.as_str()).collect();
    let standard = ["grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection"];
    assert_eq!(names, standard.into_iter().chain(SERVICES).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn membership_error_codes_match_http_api() {
    let (node, _) = ListeningNode::connect().await;
    let mut cluster = ClusterServiceClient::new(channel(node.ports.grpc).await);
    let add_request =
        message!(MemberAddRequest, id: 2_u64, raft: "127.0.0.1:1", http: "h:1", grpc: "h:1");
    let invalid_address = v1::MemberAddRequest { raft: "h".to_owned(), ..add_request.clone() };
    let unknown = v1::MemberPromoteRequest { id: 9, force: false };
    let demote = v1::MemberDemoteRequest { id: 1, force: true };
    let remove = v1::MemberRemoveRequest { id: 1, force: true };
    let replace = v1::MemberReplaceRequest { old_id: 1, new_id: 9, force: false };
    let cases = [
        (cluster.member_add(invalid_address).await.unwrap_err(), "INVALID_ARGUMENT"),
        (cluster.member_add(add_request).await.unwrap_err(), "MEMBERSHIP_CONFLICT"),
        (cluster.member_promote(unknown).await.unwrap_err(), "NOT_FOUND"),
        (cluster.member_demote(demote).await.unwrap_err(), "MEMBERSHIP_CONFLICT"),
        (cluster.member_remove(remove).await.unwrap_err(), "MEMBERSHIP_CONFLICT"),
        (cluster.member_replace(replace).await.unwrap_err(), "NOT_FOUND"),
    ];
    for (status, expected) in &cases {
        assert_eq!(reason(status), *expected, "{status:?}");
    }
    let promotion = cluster.member_promote(v1::MemberPromoteRequest { id: 1, force: false }).await;
    let members = promotion.unwrap().into_inner().members;
    assert_eq!((members.len(), members[0].version.as_str()), (1, env!("CARGO_PKG_VERSION")));
    let transfer =
        cluster.transfer_leader(v1::TransferLeaderRequest { to: Some(1), force: false }).await;
    assert_eq!(transfer.unwrap().into_inner().leader_id, Some(1));
    let page = node.metrics();
    for line in [
        "grpc_requests_total{code=\"NOT_FOUND\",method=\"/llmconfig.v1.ClusterService/MemberPromote\"} 1",
        "config_operations_total{operation=\"member_add\"} 2",
        "config_refusals_total{code=\"MEMBERSHIP_CONFLICT\",operation=\"member_remove\"} 1",
        "config_operations_total{operation=\"transfer_leader\"} 1",
    ] {
        assert!(page.contains(line), "{line} not found in\n{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_calls_by_method_and_code() {
    let (node, mut client) = ListeningNode::connect().await;
    client.set(set("k", "1")).await.unwrap();
    client.get(get("absent")).await.unwrap_err();
    let page = node.metrics();
    for line in [
        "grpc_requests_total{code=\"OK\",method=\"/llmconfig.v1.ConfigService/Set\"} 1",
        "grpc_requests_total{code=\"NOT_FOUND\",method=\"/llmconfig.v1.ConfigService/Get\"} 1",
        "config_operations_total{operation=\"set\"} 1",
        "config_refusals_total{code=\"NOT_FOUND\",operation=\"get\"} 1",
        "config_changes_total{environment=\"base\"} 1",
        "config_reads_total{consistency=\"linearizable\"} 1",
        "config_operation_duration_seconds_count{operation=\"get\"} 1",
        "llm_config_raft_proposal_duration_seconds_count 1",
    ] {
        assert!(page.contains(line), "{line} not found in\n{page}");
    }
    // These metrics are computed in the background so that scrapes don't read from storage.
    wait_until("the entry count and the health sample", async || {
        let page = node.metrics();
        // The node reports degraded health if the test machine is low on disk space.
        let disk = if page.contains("health_check_status{component=\"disk\"} 1") { 1 } else { 2 };
        page.contains("config_active_total{environment=\"base\"} 1")
            && page.contains(&format!("health_status {disk}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_node_releases_ports_and_data_dir() {
    let (mut node, mut client) = ListeningNode::connect().await;
    client.set(set("k", "1")).await.unwrap();
    node.stop().await;
    let entry = ok(node.start().await.get(get("k"))).await.entry.unwrap();
    assert_eq!(&entry.value[..], b"1");
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_applies_and_lists_a_revert() {
    use v1::plan_request::{Intent, RevertTo};
    let (node, mut config) = ListeningNode::connect().await;
    let mut plans = v1::plan_service_client::PlanServiceClient::new(channel(node.ports.grpc).await);
    ok(config.set(set("k", "1"))).await;
    ok(config.set(set("k", "2"))).await;
    let first = v1::Point { at: Some(v1::point::At::Revision(1)) };
    let revert = |point| {
        let revert = RevertTo { namespace: "ns".into(), point, ..Default::default() };
        message!(PlanRequest, intent: Intent::RevertTo(revert))
    };
    for invalid in [v1::PlanRequest::default(), revert(None)] {
        assert_eq!(reason(&plans.get_plan(invalid).await.unwrap_err()), "INVALID_ARGUMENT");
    }

    let plan = ok(plans.get_plan(revert(Some(first)))).await;
    let after = plan.writes[0].after.clone().unwrap();
    assert_eq!((after.value, after.revision, after.updated_at), ("1".into(), 0, None));
    let apply = |id: &str| message!(ApplyPlanRequest, plan: revert(Some(first)), fingerprint: id);
    assert_eq!(reason(&plans.apply_plan(apply("other")).await.unwrap_err()), "VERSION_CONFLICT");
    assert_eq!(ok(plans.apply_plan(apply(&plan.fingerprint))).await.revision, 3);

    let request = message!(ListRevisionsRequest, namespace: "ns", since: first);
    let items = ok(plans.list_revisions(request)).await.items;
    assert_eq!(items.iter().map(|item| item.revision).collect::<Vec<_>>(), [3, 2]);
}
