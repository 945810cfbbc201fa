//! Tests authentication and authorization over gRPC.

use http::HeaderValue;
use llm_config_api::grpc::{Gateway, gateway};
use llm_config_proto::v1::security_service_client::SecurityServiceClient;
use llm_config_proto::v1::verify_audit_response::Verdict;
use llm_config_service::auth::peer::PeerAddress;
use llm_config_service::settings::LimitSettings;
use tonic::body::Body;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::util::MapRequest;

use crate::support::grpc::*;
use crate::support::*;

const SECRET: &str = "hunter2-the-secret";

/// Returns an in-process gRPC transport that adds `token` to every request.
fn with_token(
    node: &Api,
    token: &str,
) -> MapRequest<Gateway, impl FnMut(http::Request<Body>) -> http::Request<Body> + use<>> {
    let bearer: HeaderValue = format!("Bearer {token}").parse().unwrap();
    MapRequest::new(gateway(&node.service).0, move |mut request: http::Request<Body>| {
        request.headers_mut().insert("authorization", bearer.clone());
        request
    })
}

async fn token(node: &Api, request: v1::CreateTokenRequest) -> v1::CreateTokenResponse {
    let mut admin = SecurityServiceClient::new(with_token(node, ROOT));
    ok(admin.create_token(request)).await
}

async fn records(node: &Api, kind: &str) -> Vec<v1::AuditRecord> {
    let request = v1::ListAuditRequest { r#type: kind.to_owned(), ..Default::default() };
    let mut admin = SecurityServiceClient::new(with_token(node, ROOT));
    ok(admin.list_audit(request)).await.items
}

fn with_roles(name: &str, roles: &[&str]) -> v1::CreateTokenRequest {
    let roles: Vec<_> = roles.iter().map(|role| (*role).to_owned()).collect();
    message!(CreateTokenRequest, name: name, roles: roles)
}

#[tokio::test(flavor = "multi_thread")]
async fn token_grants_role_permissions_until_revoked() {
    let limits = LimitSettings { principal: 1_000, address: 1_000 };
    let node = secured_with(|options| options.security.limits = limits).await;
    let scoped = v1::CreateTokenRequest {
        namespaces: vec!["ns".to_owned()],
        environments: vec!["base".to_owned()],
        ..with_roles("ci", &["editor"])
    };
    let reply = token(&node, scoped).await;
    let info = reply.info.clone().unwrap();
    assert!(reply.token.starts_with(&info.prefix) && !format!("{reply:?}").contains(&reply.token));
    let mut client = ConfigServiceClient::new(with_token(&node, &reply.token));
    let entry = ok(client.set(set("k", "1"))).await.entry.unwrap();
    assert_eq!((entry.updated_by.as_str(), entry.secret), ("ci", false));
    let response = client.get(get("k")).await.unwrap();
    assert!(response.metadata().contains_key("ratelimit-remaining"), "{response:?}");

    let other_namespace = v1::SetRequest { namespace: "other".to_owned(), ..set("k", "1") };
    let in_production = v1::SetRequest { environment: "production".to_owned(), ..set("k", "1") };
    for request in [other_namespace, in_production] {
        let status = client.set(request).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied);
        assert_eq!(reason(&status), "PERMISSION_DENIED");
    }
    let mut security = SecurityServiceClient::new(with_token(&node, &reply.token));
    let escalation = security.create_token(with_roles("more", &["admin"])).await.unwrap_err();
    assert_eq!(escalation.code(), Code::PermissionDenied);
    let caller = ok(security.who_am_i(v1::WhoAmIRequest {})).await;
    assert_eq!(caller.name, "ci");
    assert_eq!(caller.method, "token");
    assert_eq!(caller.principal, info.id.clone());
    assert_eq!(caller.namespaces, info.namespaces.clone());
    assert_eq!(caller.environments, info.environments.clone());

    let mut admin = SecurityServiceClient::new(with_token(&node, ROOT));
    let tokens = ok(admin.list_tokens(v1::ListTokensRequest::default())).await.items;
    assert!(tokens.contains(&info), "{tokens:?}");
    let request = message!(WatchRequest, namespace: "ns", environment: "base");
    let mut watch = ok(client.watch(request)).await;
    admin.revoke_token(message!(RevokeTokenRequest, id: info.id.clone())).await.unwrap();
    let status = client.get(get("k")).await.unwrap_err();
    assert_eq!((status.code(), reason(&status)), (Code::Unauthenticated, "UNAUTHENTICATED".into()));
    assert!(status.metadata().contains_key("ratelimit-remaining"), "{status:?}");
    let denials = records(&node, "access.denied").await;
    let is_get = |record: &v1::AuditRecord| record.detail.contains("ConfigService/Get");
    assert!(denials.iter().any(is_get), "{denials:?}");
    let mut health = HealthClient::new(gateway(&node.service).0);
    health
        .check(HealthCheckRequest::default())
        .await
        .expect("health checks should not require a token");
    assert_eq!(reason(&watch_error(&mut watch).await), "UNAUTHENTICATED");
    let status = admin.revoke_token(message!(RevokeTokenRequest, id: info.id)).await.unwrap_err();
    assert_eq!(reason(&status), "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn manages_roles() {
    let node = secured().await;
    let mut admin = SecurityServiceClient::new(with_token(&node, ROOT));
    let grant = |actions: &[&str]| v1::Grant {
        actions: actions.iter().map(|action| (*action).to_owned()).collect(),
        namespaces: vec!["ns".to_owned()],
        environments: Vec::new(),
    };
    let grants = [grant(&["read", "write"]), grant(&["delete"])];
    let role = message!(Role, name: "ops", description: "x", grants: grants);
    let put = message!(PutRoleRequest, role: role.clone());
    let new_role = ok(admin.put_role(put)).await.role;
    assert_eq!(new_role, Some(role.clone()));
    let name = || "ops".to_owned();
    let response = ok(admin.get_role(v1::GetRoleRequest { name: name() })).await;
    assert_eq!(response.role, Some(role));
    let roles = ok(admin.list_roles(v1::ListRolesRequest::default())).await.items;
    let names: Vec<_> = roles.iter().map(|role| (role.name.as_str(), role.built_in)).collect();
    assert!(names.contains(&("ops", false)) && names.contains(&("admin", true)), "{names:?}");

    let reply = token(&node, with_roles("o", &["ops"])).await;
    let mut client = ConfigServiceClient::new(with_token(&node, &reply.token));
    client.set(set("k", "1")).await.unwrap();
    admin.delete_role(message!(DeleteRoleRequest, name: name())).await.unwrap();
    assert_eq!(client.set(set("k", "2")).await.unwrap_err().code(), Code::PermissionDenied);

    let cases = [
        (admin.put_role(v1::PutRoleRequest::default()).await.unwrap_err(), "INVALID_ARGUMENT"),
        (admin.get_role(v1::GetRoleRequest { name: name() }).await.unwrap_err(), "NOT_FOUND"),
        (admin.create_token(with_roles("x", &["unknown"])).await.unwrap_err(), "INVALID_ARGUMENT"),
    ];
    for (status, expected) in &cases {
        assert_eq!(reason(status), *expected, "{status:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_masked_unless_revealed() {
    let node = secured().await;
    let mut admin = ConfigServiceClient::new(with_token(&node, ROOT));
    let text = format!("\"{SECRET}\"");
    let first = admin.set(v1::SetRequest { secret: Some(true), ..set("k", &text) }).await.unwrap();
    let first = first.into_inner().entry.unwrap();
    assert_eq!((&first.value[..], first.secret), (&br#""********""#[..], true));
    // Omitting `secret` keeps the entry secret.
    let success = [
        op(v1::txn_op::Op::Set(key_request!(txn_op::Set, "k", value: text.clone().into()))),
        op(v1::txn_op::Op::Get(key_request!(txn_op::Get, "k"))),
    ];
    let results = ok(admin.txn(message!(TxnRequest, success: success))).await.results;
    let ns = || "ns".to_owned();
    let mut entries: Vec<_> = results.into_iter().filter_map(|result| result.entry).collect();
    entries.push(ok(admin.get(get("k"))).await.entry.unwrap());
    let list = v1::ListRequest { namespace: ns(), ..Default::default() };
    entries.extend(ok(admin.list(list)).await.items);
    let history = key_request!(HistoryRequest, "k");
    entries.extend(ok(admin.history(history)).await.items);
    let diff = key_request!(DiffRequest, "k", from: Some(1), to: Some(2));
    let diff = ok(admin.diff(diff)).await;
    assert!(!String::from_utf8_lossy(&diff.patch).contains(SECRET));
    entries.extend([diff.from.unwrap(), diff.to.unwrap()]);
    let rollback = key_request!(RollbackRequest, "k", version: 1);
    entries.push(ok(admin.rollback(rollback)).await.entry.unwrap());
    let request = message!(WatchRequest, namespace: "ns", from_revision: first.revision);
    let mut watch = ok(admin.watch(request)).await;
    let event = with_timeout(watch.message()).await.unwrap();
    entries.extend(event.unwrap().events.into_iter().filter_map(|event| event.entry));
    assert!(entries.len() >= 9, "{entries:?}");
    for entry in &entries {
        assert_eq!((&entry.value[..], entry.secret), (&br#""********""#[..], true), "{entry:?}");
    }
    let resolve = |reveal| v1::ResolveRequest { namespace: ns(), reveal, ..Default::default() };
    let values = ok(admin.resolve(resolve(false))).await.values;
    assert_eq!((&values[0].value[..], values[0].secret), (&br#""********""#[..], true));

    let viewer = token(&node, with_roles("v", &["viewer"])).await.token;
    let mut viewer = ConfigServiceClient::new(with_token(&node, &viewer));
    let reveal = || v1::GetRequest { reveal: true, ..get("k") };
    assert_eq!(ok(viewer.get(get("k"))).await.entry.unwrap().value, first.value);
    assert_eq!(viewer.get(reveal()).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(viewer.resolve(resolve(true)).await.unwrap_err().code(), Code::PermissionDenied);
    assert!(records(&node, "secret.reveal").await.is_empty());

    let secret_entry = ok(admin.get(reveal())).await.entry.unwrap();
    assert_eq!((&secret_entry.value[..], secret_entry.secret), (text.as_bytes(), true));
    let plaintexts = ok(admin.resolve(resolve(true))).await.values;
    assert_eq!(&plaintexts[0].value[..], text.as_bytes());
    let records = records(&node, "secret.reveal").await;
    assert_eq!(records.len(), 2, "{records:?}");
    assert_eq!((records[0].targets[0].key.as_str(), records[0].actor.as_str()), ("k", "bootstrap"));

    let mut security = SecurityServiceClient::new(with_token(&node, ROOT));
    let keyring = ok(security.list_keys(v1::ListKeysRequest {})).await;
    assert_eq!((keyring.node_id, keyring.master_keys.len()), (1, 1));
    assert!(keyring.data_keys.iter().any(|key| key.namespace == "ns" && key.newest && key.usable));
    let rotate = v1::RotateKeysRequest { namespace: ns(), ..Default::default() };
    assert_eq!(ok(security.rotate_keys(rotate)).await.keys, 1);
    assert_eq!(&ok(admin.get(reveal())).await.entry.unwrap().value[..], text.as_bytes());
    let unknown = v1::RotateKeysRequest { target: 9, ..Default::default() };
    assert_eq!(reason(&security.rotate_keys(unknown).await.unwrap_err()), "INVALID_ARGUMENT");

    // Setting `secret` to false converts the entry to a plain value.
    let plain = v1::SetRequest { secret: Some(false), ..set("k", "5") };
    let plain = ok(admin.set(plain)).await.entry.unwrap();
    assert_eq!((&plain.value[..], plain.secret), (&b"5"[..], false));
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_verifies_and_limits_audit_log() {
    let node = secured().await;
    let mut client = ConfigServiceClient::new(with_token(&node, ROOT));
    for n in 0..3 {
        client.set(v1::SetRequest { comment: format!("c{n}"), ..set("k", "1") }).await.unwrap();
    }
    let mut admin = SecurityServiceClient::new(with_token(&node, ROOT));
    let mut request = v1::ListAuditRequest {
        r#type: "config.set".to_owned(),
        actor: "bootstrap".to_owned(),
        namespace: "ns".to_owned(),
        key: "k".to_owned(),
        from: Some(prost_types::Timestamp { seconds: 1, nanos: 0 }),
        oldest_first: true,
        limit: 2,
        ..Default::default()
    };
    let mut comments = Vec::new();
    loop {
        let page = ok(admin.list_audit(request.clone())).await;
        assert!(page.items.len() <= 2 && page.revision > 0);
        comments.extend(page.items.into_iter().map(|record| record.comment));
        if page.next_cursor.is_empty() {
            break;
        }
        request.cursor = page.next_cursor;
    }
    assert_eq!(comments, ["c0", "c1", "c2"]);
    let past = prost_types::Timestamp { seconds: 2, nanos: 0 };
    let empty_range = v1::ListAuditRequest { to: Some(past), ..Default::default() };
    assert!(ok(admin.list_audit(empty_range)).await.items.is_empty());
    let invalid = v1::ListAuditRequest { r#type: "no.such".to_owned(), ..Default::default() };
    assert_eq!(reason(&admin.list_audit(invalid).await.unwrap_err()), "INVALID_ARGUMENT");

    let reply = ok(admin.verify_audit(v1::VerifyAuditRequest {})).await;
    let Some(Verdict::Whole(chain)) = reply.verdict else { panic!("{reply:?}") };
    assert!(chain.last_sequence >= 4 && chain.head.len() == 32, "{chain:?}");

    let old = admin.get_audit_retention(v1::GetAuditRetentionRequest {}).await.unwrap();
    let limits =
        v1::AuditRetention { max_age_ms: 7_200_000, ..old.into_inner().retention.unwrap() };
    let set = v1::SetAuditRetentionRequest { retention: Some(limits) };
    assert_eq!(ok(admin.set_audit_retention(set)).await.retention, Some(limits));
    let short = v1::AuditRetention { max_age_ms: 1, ..limits };
    for retention in [None, Some(short)] {
        let status = admin.set_audit_retention(v1::SetAuditRetentionRequest { retention }).await;
        assert_eq!(reason(&status.unwrap_err()), "INVALID_ARGUMENT");
    }
    let auditor = token(&node, with_roles("a", &["auditor"])).await.token;
    let mut auditor = SecurityServiceClient::new(with_token(&node, &auditor));
    auditor.verify_audit(v1::VerifyAuditRequest {}).await.unwrap();
    let set = v1::SetAuditRetentionRequest { retention: Some(limits) };
    assert_eq!(auditor.set_audit_retention(set).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn bans_and_unbans_address_after_auth_failures() {
    let node = secured_with(|options| options.security.bans.failures = 3).await;
    let guesser = PeerAddress::new("192.0.2.77:4000".parse().unwrap());
    let guesser_client = |token: &str| {
        let set_peer = move |mut request: http::Request<Body>| {
            request.extensions_mut().insert(guesser);
            request
        };
        ConfigServiceClient::new(MapRequest::new(with_token(&node, token), set_peer))
    };
    let guesses = async {
        for number in 0_u64.. {
            let mut client = guesser_client(&format!("lcm_guess{number}"));
            let status = client.get(get("k")).await.unwrap_err();
            if reason(&status) == "BANNED" {
                return status;
            }
            assert_eq!(status.code(), Code::Unauthenticated);
        }
        unreachable!("the loop only exits by returning")
    };
    let status = with_timeout(guesses).await;
    assert_eq!(status.code(), Code::PermissionDenied);
    // An operator chose this token, so it could be a correct guess.
    let mut banned_admin = guesser_client(ROOT);
    assert_eq!(reason(&banned_admin.get(get("k")).await.unwrap_err()), "BANNED");

    let mut admin = SecurityServiceClient::new(with_token(&node, ROOT));
    let bans = ok(admin.list_bans(v1::ListBansRequest {})).await.items;
    assert_eq!((bans.len(), bans[0].ip.as_str(), bans[0].strikes), (1, "192.0.2.77", 1));
    assert!(bans[0].until.unwrap().seconds > bans[0].since.unwrap().seconds);
    admin.lift_ban(v1::LiftBanRequest { ip: bans[0].ip.clone() }).await.unwrap();
    assert_eq!(reason(&banned_admin.get(get("k")).await.unwrap_err()), "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_tokens_and_roles_by_name() {
    let node = secured().await;
    for name in ["ci-c", "ci-a", "other", "ci-b"] {
        token(&node, with_roles(name, &["viewer"])).await;
    }
    let mut admin = SecurityServiceClient::new(with_token(&node, ROOT));
    let tokens = |cursor: &str| v1::ListTokensRequest {
        prefix: "ci-".into(),
        limit: 2,
        cursor: cursor.into(),
    };
    let first = ok(admin.list_tokens(tokens(""))).await;
    let last = ok(admin.list_tokens(tokens(&first.next_cursor))).await;
    let names: Vec<_> = first.items.iter().chain(&last.items).map(|token| &token.name).collect();
    assert_eq!(names, ["ci-a", "ci-b", "ci-c"]);
    assert_eq!((first.items.len(), last.next_cursor.as_str()), (2, ""));

    let page = |prefix: &str, limit, cursor: &str| v1::ListRolesRequest {
        prefix: prefix.into(),
        limit,
        cursor: cursor.into(),
    };
    let foreign_cursor = admin.list_roles(page("ci-", 2, &first.next_cursor)).await;
    assert_eq!(reason(&foreign_cursor.unwrap_err()), "INVALID_ARGUMENT");
    let first = ok(admin.list_roles(page("", 1, ""))).await;
    let rest = ok(admin.list_roles(page("", 0, &first.next_cursor))).await;
    let all = ok(admin.list_roles(v1::ListRolesRequest::default())).await;
    assert_eq!([first.items, rest.items].concat(), all.items);
}
