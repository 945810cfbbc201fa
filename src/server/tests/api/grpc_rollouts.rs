//! Tests the rollout API over gRPC. `http_rollouts` covers the behavior that both APIs share.

use llm_config_proto::v1::change_service_client::ChangeServiceClient;
use llm_config_proto::v1::rollout_service_client::RolloutServiceClient;
use tonic::Request;
use tonic::transport::Channel;

use crate::support::grpc::*;
use crate::support::*;

/// Starts a node on which `model` is "small" in base.
async fn connect() -> (ListeningNode, ConfigServiceClient<Channel>, RolloutServiceClient<Channel>) {
    let (node, mut configs) = ListeningNode::connect().await;
    ok(configs.set(set("model", r#""small""#))).await;
    let rollouts = RolloutServiceClient::new(channel(node.ports.grpc).await);
    (node, configs, rollouts)
}

fn start() -> v1::StartRolloutRequest {
    key_request!(StartRolloutRequest, "model", environment: "edge".into(), value: r#""large""#.into())
}

fn update() -> v1::UpdateRolloutRequest {
    key_request!(UpdateRolloutRequest, "model", environment: "edge".into())
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_every_action() {
    let (_node, _, mut client) = connect().await;
    let labels = [("alertname".to_owned(), "Errors".to_owned())];
    let abort_on = vec![v1::AlertLabels { labels: labels.into() }];
    let request = v1::StartRolloutRequest {
        steps: vec![0.5, 20.0],
        every_seconds: Some(600),
        bake_seconds: Some(60),
        abort_on: abort_on.clone(),
        comment: "better".into(),
        ..start()
    };
    let started = ok(client.start_rollout(request)).await.rollout.unwrap();
    assert_eq!((started.id, started.percent, started.next_percent), (1, 0.5, Some(20.0)));
    assert_eq!((started.every_seconds, started.bake_seconds), (Some(600), Some(60)));
    assert_eq!((&started.abort_on, started.comment.as_str()), (&abort_on, "better"));
    assert_eq!((started.environment.as_str(), &started.value), ("edge", &start().value));
    let list = ok(client.list_rollouts(message!(ListRolloutsRequest))).await;
    assert_eq!(list.items, [started]);

    let advance = v1::UpdateRolloutRequest { idempotency_key: "once".into(), ..update() };
    let first = ok(client.advance_rollout(advance.clone())).await;
    let retry = ok(client.advance_rollout(advance)).await;
    assert_eq!((first.replayed, first.rollout.as_ref().unwrap().percent), (false, 20.0));
    assert_eq!(retry, v1::RolloutResponse { replayed: true, ..first });

    let state = |response: v1::RolloutResponse| response.rollout.unwrap().state;
    assert_eq!(state(ok(client.pause_rollout(update())).await), "paused");
    let force = v1::UpdateRolloutRequest { percent: Some(30.0), force: true, ..update() };
    assert_eq!(ok(client.advance_rollout(force)).await.rollout.unwrap().percent, 30.0);
    assert_eq!(state(ok(client.resume_rollout(update())).await), "running");
    let abort = v1::UpdateRolloutRequest { comment: "too slow".into(), ..update() };
    let aborted = ok(client.abort_rollout(abort)).await.rollout.unwrap();
    assert_eq!((aborted.state.as_str(), aborted.reason.as_str()), ("aborted", "too slow"));

    ok(client.start_rollout(start())).await;
    let promoted = ok(client.promote_rollout(update())).await.rollout.unwrap();
    assert_eq!((promoted.state.as_str(), promoted.promoted_version), ("promoted", Some(1)));
    let get = |id| key_request!(GetRolloutRequest, "model", environment: "edge".into(), id: id);
    assert_eq!(ok(client.get_rollout(get(Some(1)))).await, aborted);
    assert_eq!(ok(client.get_rollout(get(None))).await, promoted);
    let ended = message!(ListRolloutsRequest, namespace: "ns", environment: "edge", ended: true);
    assert_eq!(ok(client.list_rollouts(ended)).await.items, [promoted]);
}

#[tokio::test(flavor = "multi_thread")]
async fn error_codes_match_http_api() {
    let (_node, _, mut client) = connect().await;
    for (request, field) in [
        (v1::StartRolloutRequest { steps: vec![50.0, 10.0], ..start() }, "steps"),
        (v1::StartRolloutRequest { steps: vec![f64::NAN], ..start() }, "steps"),
        (v1::StartRolloutRequest { value: "large".into(), ..start() }, "value"),
    ] {
        let status = client.start_rollout(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert_eq!(status.get_details_error_info().unwrap().metadata["field"], field);
    }
    assert_eq!(client.advance_rollout(update()).await.unwrap_err().code(), Code::NotFound);
    ok(client.start_rollout(start())).await;
    let not_a_number = v1::UpdateRolloutRequest { percent: Some(f64::NAN), ..update() };
    let other_rollout = v1::UpdateRolloutRequest { id: Some(7), ..update() };
    let outdated = v1::UpdateRolloutRequest { expected_version: Some(7), ..update() };
    for (request, code, name) in [
        (not_a_number, Code::InvalidArgument, "INVALID_ARGUMENT"),
        (other_rollout, Code::FailedPrecondition, "ROLLOUT_CONFLICT"),
        (outdated, Code::Aborted, "VERSION_CONFLICT"),
    ] {
        let status = client.advance_rollout(request).await.unwrap_err();
        assert_eq!((status.code(), reason(&status).as_str()), (code, name));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_proposed_rollout_without_namespace() {
    let (node, _, mut client) = connect().await;
    let request = v1::StartRolloutRequest { propose: Some("why".into()), ..start() };
    let response = ok(client.start_rollout(request)).await;
    assert_eq!(response.rollout, None);
    let mut changes = ChangeServiceClient::new(channel(node.ports.grpc).await);
    let list = ok(changes.list_changes(message!(ListChangesRequest))).await;
    assert_eq!(list.items, [response.proposal.unwrap()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_watches_include_rollout_id() {
    let (_node, mut configs, mut client) = connect().await;
    ok(client.start_rollout(start())).await;
    let from_revision = ok(client.advance_rollout(update())).await.revision;
    let resolve = message!(ResolveRequest, namespace: "ns", environment: "edge");
    let values = ok(configs.resolve(resolve)).await.values;
    let ids: Vec<_> = values.iter().map(|value| (value.version, value.rollout_id)).collect();
    assert_eq!(ids, [(1, 0), (2, 1)]);
    for is_brief in ["false", "true"] {
        let mut request = Request::new(message!(WatchRequest, from_revision: from_revision));
        request.metadata_mut().insert("x-config-brief", is_brief.parse().unwrap());
        let mut watch = ok(configs.watch(request)).await;
        let next_event = async || with_timeout(watch.message()).await.unwrap()?.events.pop();
        let entry = wait_for("the step", next_event).await.entry.unwrap();
        assert_eq!((entry.version, entry.rollout_id), (2, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_applies_description_and_tags() {
    let (_node, mut configs, mut client) = connect().await;
    let request = v1::StartRolloutRequest {
        description: "Larger".into(),
        tags: vec!["costly".into()],
        ..start()
    };
    ok(client.start_rollout(request.clone())).await;
    ok(client.promote_rollout(update())).await;
    let get = v1::GetRequest { environment: "edge".into(), ..get("model") };
    let entry = ok(configs.get(get)).await.entry.unwrap();
    assert_eq!((entry.description, entry.tags), (request.description, request.tags));
}
