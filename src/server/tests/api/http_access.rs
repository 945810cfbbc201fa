//! Tests tokens, roles, secrets, the audit log, rate limits and bans over HTTP.

use std::net::SocketAddr;

use futures::future::join_all;
use llm_config_domain::{Command, Credential, Operation, Scope, Token};
use llm_config_net::tls::Names;
use llm_config_replica::{Role, wall_clock_ms};
use llm_config_service::auth::peer::{ClientCertificate, PeerAddress};
use llm_config_service::settings::LimitSettings;

use crate::support::*;

const ENTRY: &str = "/api/v1/configs/app/key";
const SECRET: &str = "sk-live-4f0c1a9e-do-not-show";
const AUDIT: &str = "/api/v1/audit";

async fn audit_records(node: &Api, query: &str) -> Vec<Value> {
    let list = node.get_as(ROOT, &format!("{AUDIT}?order=oldest&limit=1000{query}")).await;
    list.expect(200)["items"].as_array().unwrap().clone()
}

async fn rotate(node: &Api, query: &str, target: &str) -> TestResponse {
    let path = format!("/api/v1/admin/keys/rotate{query}");
    node.post_as(ROOT, &path, &json!({"target": target})).await
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_shown_once_and_revocable() {
    let node = secured().await;
    let reply = node.get_as("", ENTRY).await;
    reply.problem(401, "UNAUTHENTICATED");
    assert_eq!(reply.header("www-authenticate"), "Bearer");
    node.get_as("unknown-token", ENTRY).await.problem(401, "UNAUTHENTICATED");

    let (id, bearer) = node.make_token("editor", json!({"namespaces": ["app"]})).await;
    node.put_as(&bearer, ENTRY, &json!({"value": 1})).await.expect(201);
    let tokens = node.get_as(ROOT, "/api/v1/auth/tokens").await;
    assert!(!tokens.text().contains(&bearer), "token list must not contain the secret");
    let tokens = tokens.expect(200);
    let tokens = tokens["items"].as_array().unwrap();
    let item = tokens.iter().find(|token| token["id"] == id.as_str()).unwrap();
    assert!(bearer.starts_with(item["prefix"].as_str().unwrap()), "{item}");
    has(item, json!({"roles": ["editor"], "namespaces": ["app"]}));

    let entry = node.get_as(&bearer, ENTRY).await.expect(200);
    assert_eq!(entry["updated_by"], "test editor");
    node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);
    node.get_as(&bearer, ENTRY).await.problem(401, "UNAUTHENTICATED");
    node.put_as(&bearer, ENTRY, &json!({"value": 2})).await.problem(401, "UNAUTHENTICATED");
    node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_expired_token() {
    let node = secured().await;
    let (_, bearer) = node.make_token("viewer", json!({"expires_in_seconds": 1})).await;
    node.wait_until_token_rejected(&bearer).await;
    for invalid in [json!(0), json!(-1), json!("soon")] {
        let body = json!({"name": "x", "roles": ["viewer"], "expires_in_seconds": invalid});
        node.post_as(ROOT, "/api/v1/auth/tokens", &body).await.problem(400, "INVALID_ARGUMENT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn prevents_privilege_escalation() {
    let node = secured().await;
    let clerk = json!({"grants": [{"actions": ["auth", "read"]}]});
    node.put_as(ROOT, "/api/v1/auth/roles/clerk", &clerk).await.expect(200);
    let (_, clerk) = node.make_token("clerk", json!({})).await;
    let token = |role: &str| json!({"name": "x", "roles": [role]});
    node.post_as(&clerk, "/api/v1/auth/tokens", &token("viewer")).await.expect(201);
    for role in ["editor", "admin"] {
        let reply = node.post_as(&clerk, "/api/v1/auth/tokens", &token(role)).await;
        reply.problem(403, "PERMISSION_DENIED");
    }
    let broader_role = json!({"grants": [{"actions": ["reveal"]}]});
    node.put_as(&clerk, "/api/v1/auth/roles/clerk", &broader_role)
        .await
        .problem(403, "PERMISSION_DENIED");
    node.put_as(ROOT, "/api/v1/auth/roles/admin", &broader_role)
        .await
        .problem(400, "INVALID_ARGUMENT");
    let unknown = node.post_as(ROOT, "/api/v1/auth/tokens", &token("unknown")).await;
    assert!(unknown.problem(400, "INVALID_ARGUMENT")["detail"].to_string().contains("editor"));
}

#[tokio::test(flavor = "multi_thread")]
async fn role_update_applies_to_existing_tokens() {
    let node = secured().await;
    let role = |actions: &[&str]| json!({"grants": [{"actions": actions, "namespaces": ["app"]}]});
    let path = "/api/v1/auth/roles/writer";
    node.put_as(ROOT, path, &role(&["write"])).await.expect(200);
    let (_, bearer) = node.make_token("writer", json!({})).await;
    node.put_as(&bearer, ENTRY, &json!({"value": 1})).await.expect(201);
    node.get_as(&bearer, ENTRY).await.problem(403, "PERMISSION_DENIED");
    node.put_as(ROOT, path, &role(&["read"])).await.expect(200);
    node.put_as(&bearer, ENTRY, &json!({"value": 2})).await.problem(403, "PERMISSION_DENIED");
    node.get_as(&bearer, ENTRY).await.expect(200);
    node.delete_as(ROOT, path).await.expect(204);
    node.get_as(&bearer, ENTRY).await.problem(403, "PERMISSION_DENIED");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_only_contain_readable_items() {
    let node = secured().await;
    for namespace in ["team", "team%2Fapp", "teams", "zoo"] {
        let path = format!("/api/v1/configs/{namespace}/key");
        node.put_as(ROOT, &path, &json!({"value": 1})).await.expect(201);
    }
    let (_, bearer) = node.make_token("viewer", json!({"namespaces": ["team"]})).await;
    let list = node.get_as(&bearer, "/api/v1/namespaces").await.expect(200);
    assert_eq!(column(&list["items"], "namespace"), ["team", "team/app"]);
    // Check that the page limit is applied.
    let first = node.get_as(ROOT, "/api/v1/namespaces?limit=1").await.expect(200);
    assert_eq!(first["items"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_filters_by_scope_and_closes_on_revocation() {
    let node = secured().await;
    let (id, bearer) = node.make_token("viewer", json!({"namespaces": ["app"]})).await;
    let mut body = node.watch_as(&bearer, "").await;
    read_until(&mut body, "bookmark").await;
    node.put_as(ROOT, "/api/v1/configs/other/key", &json!({"value": "hidden"})).await.expect(201);
    node.put_as(ROOT, ENTRY, &json!({"value": "shown"})).await.expect(201);
    let events = read_until(&mut body, "shown").await;
    assert!(!events.contains("hidden"), "{events}");
    node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);
    let end = read_until(&mut body, "UNAUTHENTICATED").await;
    assert!(end.contains("event: error"), "{end}");
    assert!(with_timeout(body.frame()).await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn authenticates_with_client_certificate() {
    let node = secured().await;
    let body = json!({"name": "robot", "roles": ["viewer"], "certificate": "robot.example.com"});
    let reply = node.post_as(ROOT, "/api/v1/auth/tokens", &body).await.expect(201);
    assert!(reply.get("token").is_none(), "{reply}");
    node.post_as(ROOT, "/api/v1/auth/tokens", &body).await.problem(400, "INVALID_ARGUMENT");
    let who_am_i = async |method: Method, name: &str, token: &str| {
        let mut request = with_token(method, "/api/v1/auth/whoami", token, "");
        let names = Names { dns: vec!["other".into(), name.into()], ..Names::default() };
        request.extensions_mut().insert(ClientCertificate::new(names));
        node.call(request).await
    };
    let caller = who_am_i(Method::GET, "robot.example.com", "").await.expect(200);
    assert_eq!((&caller["name"], &caller["principal"]), (&json!("robot"), &reply["id"]));
    who_am_i(Method::GET, "stranger.example.com", "").await.problem(401, "UNAUTHENTICATED");
    // A token takes precedence over the client certificate.
    let caller = who_am_i(Method::GET, "robot.example.com", ROOT).await.expect(200);
    assert_eq!(caller["name"], "bootstrap");
    let id = reply["id"].as_str().unwrap();
    node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);
    who_am_i(Method::GET, "robot.example.com", "").await.problem(401, "UNAUTHENTICATED");
}

async fn create_secret(node: &SingleNode) {
    let set = json!({"value": SECRET, "secret": true, "comment": "the live key"});
    let reply = node.put_as(ROOT, ENTRY, &set).await;
    assert!(!reply.text().contains(SECRET));
    let reply = reply.expect(201);
    has(&reply, json!({"value": "********", "secret": true}));
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_masked_unless_revealed() {
    let node = secured().await;
    let mut stream = node.watch_as(ROOT, "").await;
    create_secret(&node).await;
    let another = json!({"value": "another-secret-value", "secret": true});
    node.put_as(ROOT, ENTRY, &another).await.expect(200);
    for path in [
        ENTRY.to_owned(),
        format!("{ENTRY}?version=1"),
        format!("{ENTRY}?env=production&resolve=true"),
        format!("{ENTRY}/history"),
        format!("{ENTRY}/diff?from=1&to=2"),
        "/api/v1/configs/app".to_owned(),
        "/api/v1/resolve/app".to_owned(),
        AUDIT.to_owned(),
    ] {
        let response = node.get_as(ROOT, &path).await;
        response.expect(200);
        assert!(!response.text().contains(SECRET), "{path}");
        assert!(!response.text().contains("another-secret-value"), "{path}");
        assert!(
            path == AUDIT || response.text().contains("********"),
            "{path}: {}",
            response.text()
        );
    }
    let txn = json!({"success": [{"op": "get", "namespace": "app", "key": "key"}]});
    assert!(!node.post_as(ROOT, "/api/v1/txn", &txn).await.text().contains("another-secret"));
    let events = read_until(&mut stream, "\"version\":2").await;
    assert!(events.contains("********") && !events.contains(SECRET), "{events}");

    let before = audit_records(&node, "&type=secret.reveal").await.len();
    let reply = node.get_as(ROOT, &format!("{ENTRY}?reveal=true&version=1")).await.expect(200);
    assert_eq!(reply["value"], SECRET);
    let reply = node.get_as(ROOT, "/api/v1/resolve/app?reveal=true").await;
    assert_eq!(reply.header("cache-control"), "no-store");
    assert_eq!(reply.expect(200)["values"]["key"], "another-secret-value");
    let records = audit_records(&node, "&type=secret.reveal").await;
    assert_eq!(records.len(), before + 2);
    has(&records[before]["targets"][0], json!({"key": "key", "version": 1}));
    assert_eq!(records[before]["actor"], "bootstrap");

    let (_, editor) = node.make_token("editor", json!({})).await;
    node.get_as(&editor, ENTRY).await.expect(200);
    node.get_as(&editor, &format!("{ENTRY}?reveal=true")).await.problem(403, "PERMISSION_DENIED");
}

#[tokio::test(flavor = "multi_thread")]
async fn update_preserves_secret_flag() {
    let node = secured().await;
    create_secret(&node).await;
    let update = node.put_as(ROOT, ENTRY, &json!({"value": "changed-quietly"})).await.expect(200);
    has(&update, json!({"value": "********", "secret": true}));
    for invalid_value in [json!(7), json!("********")] {
        let reply = node.put_as(ROOT, ENTRY, &json!({"value": invalid_value})).await;
        reply.problem(400, "INVALID_ARGUMENT");
    }
    // Reject the mask itself, which was probably copied from a read of another secret.
    let (copy, mask) = ("/api/v1/configs/app/copy", json!("********"));
    node.put_as(ROOT, copy, &json!({"value": mask})).await.problem(400, "INVALID_ARGUMENT");
    node.put_as(ROOT, copy, &json!({"value": mask, "secret": false})).await.expect(201);
    let restored =
        node.post_as(ROOT, &format!("{ENTRY}/rollback/1"), &Value::Null).await.expect(200);
    has(&restored, json!({"value": "********", "version": 3}));
    let entry = node.get_as(ROOT, &format!("{ENTRY}?reveal=true")).await.expect(200);
    assert_eq!(entry["value"], SECRET);
    let plain = json!({"value": {"plain": true}, "secret": false});
    let plain = node.put_as(ROOT, ENTRY, &plain).await.expect(200);
    has(&plain, json!({"value": {"plain": true}, "secret": false}));
    let op = |key: &str, value: &str| json!({"op": "set", "namespace": "app", "key": key, "value": value, "secret": true});
    let txn = json!({"success": [op("a", "first-of-two"), op("a", "second-of-two"), op("b", "other-one")]});
    node.post_as(ROOT, "/api/v1/txn", &txn).await.expect(200);
    let entry = node.get_as(ROOT, "/api/v1/configs/app/a?reveal=true").await.expect(200);
    has(&entry, json!({"value": "second-of-two", "version": 2}));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_rollback_from_secret_to_plaintext() {
    let node = secured().await;
    let roll_back = async |version: u64, key: &str| {
        node.call_idempotent(Method::POST, &format!("{ENTRY}/rollback/{version}"), key, &json!({}))
            .await
    };
    node.put_as(ROOT, ENTRY, &json!({"value": "first"})).await.expect(201);
    let response = roll_back(1, "early").await.expect(200);
    node.put_as(ROOT, ENTRY, &json!({"value": SECRET, "secret": true})).await.expect(200);
    roll_back(1, "live").await.problem(400, "INVALID_ARGUMENT");
    assert_eq!(
        roll_back(1, "early").await.expect(200),
        response,
        "retry should replay the original response"
    );
    node.delete_as(ROOT, ENTRY).await.expect(204);
    roll_back(1, "deleted").await.problem(400, "INVALID_ARGUMENT");
    has(&roll_back(3, "restore").await.expect(200), json!({"secret": true, "version": 5}));
    node.put_as(ROOT, ENTRY, &json!({"value": 1, "secret": false})).await.expect(200);
    has(&roll_back(1, "unmasked").await.expect(200), json!({"value": "first", "secret": false}));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_rollbacks_never_overwrite_new_secret() {
    let node = secured().await;
    let (plain, secret) =
        (json!({"value": "plain", "secret": false}), json!({"value": SECRET, "secret": true}));
    for round in 0..5 {
        let entry = format!("{ENTRY}-{round}");
        let rollback = format!("{entry}/rollback/1");
        let rollbacks = || join_all((0..12).map(|_| node.post_as(ROOT, &rollback, &Value::Null)));
        node.put_as(ROOT, &entry, &plain).await.expect(201);
        for response in rollbacks().await {
            response.expect(200);
        }
        let (write, _) = tokio::join!(node.put_as(ROOT, &entry, &secret), rollbacks());
        // The write may fail if it conflicts with too many rollbacks.
        let is_secret = node.get_as(ROOT, &entry).await.expect(200)["secret"] == true;
        assert_eq!(is_secret, write.status.is_success());
        node.put_as(ROOT, &entry, &plain).await.expect(200);
        let (write, _) = tokio::join!(
            node.put_as(ROOT, &entry, &secret),
            node.post_as(ROOT, &rollback, &Value::Null)
        );
        write.expect(200);
        has(&node.get_as(ROOT, &entry).await.expect(200), json!({"secret": true}));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recreated_entry_preserves_secret_flag() {
    let node = secured().await;
    let delete = async || node.delete_as(ROOT, ENTRY).await.expect(204);
    create_secret(&node).await;
    delete().await;
    node.get_as(ROOT, ENTRY).await.expect(404);
    let created = node.put_as(ROOT, ENTRY, &json!({"value": "next"})).await.expect(201);
    has(&created, json!({"value": "********", "secret": true}));
    delete().await;
    node.put_as(ROOT, ENTRY, &json!({"value": 1})).await.problem(400, "INVALID_ARGUMENT");
    node.put_as(ROOT, ENTRY, &json!({"value": 1, "secret": false})).await.expect(201);
    delete().await;
    let created = node.put_as(ROOT, ENTRY, &json!({"value": 2})).await.expect(201);
    has(&created, json!({"value": 2, "secret": false}));
}

#[tokio::test(flavor = "multi_thread")]
async fn txn_branch_preserves_secret_flag() {
    let node = secured().await;
    let set = |key, secret: Option<bool>| json!({"op": "set", "namespace": "app", "key": key, "value": SECRET, "secret": secret});
    let delete = |key| json!({"op": "delete", "namespace": "app", "key": key});
    let failing_compare = json!([{"namespace": "app", "key": "absent", "version": 1}]);
    let (secret, plain, unset) = (Some(true), Some(false), None);
    let other_branch = json!({"compare": failing_compare, "success": [set("d", secret)], "failure": [set("d", unset)]});
    for (key, txn, is_secret) in [
        ("a", json!({"success": [set("a", secret), delete("a"), set("a", unset)]}), true),
        ("b", json!({"success": [set("b", secret), set("b", unset)]}), true),
        ("c", json!({"success": [set("c", secret), set("c", plain), set("c", unset)]}), false),
        ("d", other_branch, false),
    ] {
        node.post_as(ROOT, "/api/v1/txn", &txn).await.expect(200);
        let entry = node.get_as(ROOT, &format!("/api/v1/configs/app/{key}")).await.expect(200);
        assert_eq!(entry["secret"], is_secret, "{txn}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_writes_are_idempotent() {
    let node = secured().await;
    let put = async |value: &str| {
        node.call_idempotent(Method::PUT, ENTRY, "once", &json!({"value": value, "secret": true}))
            .await
    };
    put(SECRET).await.expect(201);
    let retry = put(SECRET).await;
    assert_eq!(retry.header("idempotency-replayed"), "true");
    assert_eq!(retry.expect(201)["version"], 1);
    put("quite-another").await.problem(409, "IDEMPOTENCY_KEY_REUSED");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_master_key_only_disables_secrets() {
    let node = secured_with(|options| options.security.master_key_file = None).await;
    let reply = node.put_as(ROOT, ENTRY, &json!({"value": SECRET, "secret": true})).await;
    let problem = reply.problem(503, "SECRETS_UNAVAILABLE");
    assert_contains(detail(&problem), "master-key-file");
    node.put_as(ROOT, ENTRY, &json!({"value": "plain"})).await.expect(201);
    node.get_as(ROOT, &format!("{ENTRY}?reveal=true")).await.expect(200);
    rotate(&node, "", "data").await.problem(503, "SECRETS_UNAVAILABLE");
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_remain_readable_after_key_rotation() {
    let node = secured().await;
    create_secret(&node).await;
    node.put_as(ROOT, ENTRY, &json!({"value": "the-second", "secret": true})).await.expect(200);
    let versions = async || {
        let keys = node.get_as(ROOT, "/api/v1/admin/keys").await.expect(200);
        let keys = keys["data_keys"].as_array().unwrap().clone();
        let app_keys = keys.into_iter().filter(|key| key["namespace"] == "app");
        app_keys.map(|key| key["version"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(versions().await, [1]);
    let body = json!({"target": "data", "namespace": "app"});
    node.post_as(ROOT, "/api/v1/admin/keys/rotate", &body).await.expect(200);
    wait_until("the old key to be removed", async || versions().await == [2]).await;
    for (version, value) in [(1, SECRET), (2, "the-second")] {
        let path = format!("{ENTRY}?reveal=true&version={version}");
        assert_eq!(node.get_as(ROOT, &path).await.expect(200)["value"], value);
    }
    let file = node.dir.path().join("master-key");
    let old = std::fs::read_to_string(&file).unwrap();
    let new_key = new_master_key(node.dir.path());
    std::fs::write(&file, format!("{new_key}{old}")).unwrap();
    node.master_keys().reload().unwrap();
    assert_eq!(rotate(&node, "", "master").await.expect(200)["keys"], 1);
    std::fs::write(&file, new_key).unwrap();
    node.master_keys().reload().unwrap();
    let reply = node.get_as(ROOT, &format!("{ENTRY}?reveal=true")).await.expect(200);
    assert_eq!(reply["value"], "the-second");
    let keys = node.get_as(ROOT, "/api/v1/admin/keys").await.expect(200);
    let current = &keys["master_keys"][0];
    assert!(keys["data_keys"].as_array().unwrap().iter().all(|key| key["master_key"] == *current));
}

/// Replaces a node's master keys, discarding any retained keys as a restart would. The first key
/// becomes the current key.
fn use_master_keys(node: &Api, file: &std::path::Path, keys: &[&str]) {
    std::fs::write(file, keys.concat()).unwrap();
    node.master_keys().need([].into());
    node.master_keys().reload().unwrap();
}

fn new_master_key(dir: &std::path::Path) -> String {
    let file = dir.join("new-master-key");
    llm_config_service::secrets::generate_file(&file).unwrap();
    let key = std::fs::read_to_string(&file).unwrap();
    std::fs::remove_file(file).unwrap();
    key
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_rotation_discards_lost_master_key() {
    let node = secured().await;
    let set = async |key: &str, value: &str| {
        let body = json!({"value": value, "secret": true});
        node.call_idempotent(Method::PUT, &format!("/api/v1/configs/app/{key}"), value, &body).await
    };
    let reveal = async |key: &str| {
        node.get_as(ROOT, &format!("/api/v1/configs/app/{key}?reveal=true")).await
    };
    set("old", "one").await.expect(201);
    let file = node.dir.path().join("master-key");
    let (second, third) = (new_master_key(node.dir.path()), new_master_key(node.dir.path()));
    use_master_keys(&node, &file, &[&second]);
    let problem = set("new", "two").await.problem(503, "SECRETS_UNAVAILABLE");
    contains_all(detail(&problem), &["request digests", "--force"]);
    let rotate = |query, target| rotate(&node, query, target);
    rotate("", "data").await.problem(503, "SECRETS_UNAVAILABLE");
    // Both the namespace key and the request digest key are rotated.
    assert_eq!(rotate("?force=true", "data").await.expect(200)["keys"], 2);
    set("new", "two").await.expect(201);
    assert_eq!(reveal("new").await.expect(200)["value"], "two");
    reveal("old").await.problem(503, "SECRETS_UNAVAILABLE");
    // The lost key does not prevent later rotations.
    use_master_keys(&node, &file, &[&third, &second]);
    assert_eq!(rotate("", "master").await.expect(200)["keys"], 2);
    use_master_keys(&node, &file, &[&third]);
    assert_eq!(reveal("new").await.expect(200)["value"], "two");
    set("old", "three").await.expect(200);
    assert_eq!(reveal("old").await.expect(200)["value"], "three");
}

#[tokio::test(flavor = "multi_thread")]
async fn master_key_rotation_requires_key_on_all_nodes() {
    let cluster = secured_cluster().await;
    let file = cluster.dir.path().join("master-key");
    let [one, two, three] = &cluster.nodes[..] else { panic!("expected three nodes") };
    one.put_as(ROOT, ENTRY, &json!({"value": SECRET, "secret": true})).await.expect(201);
    let rotate = |query, target| rotate(one, query, target);
    let problem = rotate("", "master").await.problem(400, "INVALID_ARGUMENT");
    assert_contains(detail(&problem), "this node only has master key");
    let old = std::fs::read_to_string(&file).unwrap();
    let new = new_master_key(cluster.dir.path());
    use_master_keys(one, &file, &[&new, &old]);
    two.master_keys().reload().unwrap();
    let problem = rotate("", "master").await.problem(409, "ACCESS_AT_RISK");
    let third = three.service.replica().node_id();
    assert_contains(detail(&problem), &format!("node {third} is missing the key"));
    three.master_keys().reload().unwrap();
    assert_eq!(rotate("", "master").await.expect(200)["keys"], 1);
    // A key that is still available on another node cannot be discarded.
    use_master_keys(one, &file, &[&old]);
    let problem = rotate("?force=true", "data").await.problem(503, "SECRETS_UNAVAILABLE");
    assert_contains(detail(&problem), "is still available on node");
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_last_admin_requires_force() {
    let node = secured().await;
    let clerk = |action: &str| json!({"grants": [{"actions": [action]}]});
    let tokens = async || node.get_as(ROOT, "/api/v1/auth/tokens").await.expect(200);
    let first = tokens().await["items"][0]["id"].as_str().unwrap().to_owned();
    let revoke = format!("/api/v1/auth/tokens/{first}");
    node.make_token("viewer", json!({})).await;
    let problem = node.delete_as(ROOT, &revoke).await.problem(409, "ACCESS_AT_RISK");
    assert_contains(detail(&problem), "token create");

    // If the only remaining admin token relies on a custom role, that role cannot be deleted.
    let role = "/api/v1/auth/roles/clerk";
    node.put_as(ROOT, role, &clerk("auth")).await.expect(200);
    let (_, bearer) = node.make_token("clerk", json!({})).await;
    node.delete_as(ROOT, &revoke).await.expect(204);
    node.put_as(&bearer, role, &clerk("auth")).await.expect(200);
    node.delete_as(&bearer, role).await.problem(409, "ACCESS_AT_RISK");
    node.delete_as(&bearer, &format!("{role}?force=true")).await.expect(204);
    node.get_as(&bearer, "/api/v1/auth/tokens").await.problem(403, "PERMISSION_DENIED");
}

#[tokio::test(flavor = "multi_thread")]
async fn audits_every_action() {
    let node = secured_with(|options| options.schedules_backups = false).await;
    let (id, bearer) = node.make_token("viewer", json!({})).await;
    let set = node.put_as(ROOT, ENTRY, &json!({"value": 1, "comment": "why not"})).await;
    let request_id = set.header("x-request-id").to_owned();
    let revision = set.expect(201)["revision"].clone();
    node.put_as(&bearer, ENTRY, &json!({"value": 2})).await.problem(403, "PERMISSION_DENIED");
    node.get_as("wrong", ENTRY).await.problem(401, "UNAUTHENTICATED");
    node.get_as("", ENTRY).await.problem(401, "UNAUTHENTICATED");
    node.post_as(ROOT, &format!("{ENTRY}/rollback/1"), &Value::Null).await.expect(200);
    node.delete_as(ROOT, ENTRY).await.expect(204);
    node.post_as(ROOT, "/api/v1/admin/backups", &Value::Null).await.expect(201);
    let transfer = node.post_as(ROOT, "/api/v1/cluster/transfer-leader", &json!({"to": 9})).await;
    transfer.problem(404, "NOT_FOUND");
    node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);

    let records = audit_records(&node, "").await;
    let kinds: Vec<&str> = records.iter().map(|record| record["type"].as_str().unwrap()).collect();
    assert_eq!(
        kinds,
        [
            "auth.bootstrap",
            "auth.token_create",
            "config.set",
            "access.denied",
            "access.denied",
            "access.denied",
            "config.rollback",
            "config.delete",
            "admin.backup",
            "cluster.transfer_leader",
            "auth.token_revoke",
        ]
    );
    let set = &records[2];
    has(set, json!({"actor": "bootstrap", "comment": "why not", "revision": revision}));
    has(set, json!({"source": "127.0.0.1", "request_id": request_id}));
    let target = json!({"namespace": "app", "key": "key", "env": "base", "version": 1});
    assert_eq!(set["targets"], json!([target]));
    assert!(records[3]["detail"].as_str().unwrap().starts_with("403"), "{}", records[3]);
    assert_eq!(records[3]["principal"], id.as_str());
    assert!(records[4]["detail"].as_str().unwrap().starts_with("401"), "{}", records[4]);
    for (record, next) in records.iter().zip(&records[1..]) {
        assert_eq!(record["hash"], next["previous_hash"]);
    }

    let filtered =
        audit_records(&node, "&type=config.set&actor=bootstrap&namespace=app&key=key").await;
    assert_eq!(filtered.len(), 1);
    assert!(audit_records(&node, "&namespace=elsewhere").await.is_empty());
    assert!(audit_records(&node, "&to=2020-01-01T00:00:00Z").await.is_empty());
    node.get_as(ROOT, &format!("{AUDIT}?from=yesterday")).await.problem(400, "INVALID_ARGUMENT");
    let first = node.get_as(ROOT, &format!("{AUDIT}?limit=2")).await.expect(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    let second = node.get_as(ROOT, &format!("{AUDIT}?limit=2&cursor={cursor}")).await.expect(200);
    let sequence = |page: &Value, index: usize| page["items"][index]["sequence"].as_u64().unwrap();
    assert_eq!(sequence(&second, 0) + 1, sequence(&first, 1));
    let verdict = node.get_as(ROOT, "/api/v1/audit/verify").await.expect(200);
    has(&verdict, json!({"whole": true, "records": records.len()}));
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_log_is_verifiable_after_pruning() {
    let node = secured().await;
    let path = "/api/v1/audit/retention";
    let retention = node.get_as(ROOT, path).await.expect(200);
    let reduced = json!({"max_age_ms": retention["max_age_ms"], "max_bytes": 1_048_576});
    node.put_as(ROOT, path, &reduced).await.expect(200);
    assert_eq!(node.get_as(ROOT, path).await.expect(200)["max_bytes"], 1_048_576);
    let tiny = json!({"max_age_ms": 1, "max_bytes": 1});
    node.put_as(ROOT, path, &tiny).await.problem(400, "INVALID_ARGUMENT");
    let body = json!({"value": 1, "comment": "x".repeat(4_000)});
    for _ in 0..300 {
        node.put_as(ROOT, ENTRY, &body).await;
    }
    let verdict = node.get_as(ROOT, "/api/v1/audit/verify").await.expect(200);
    assert!(verdict["first_sequence"].as_u64().unwrap() > 1, "{verdict}");
}

fn request_from(address: &str, token: &str) -> axum::extract::Request {
    let mut request = with_token(Method::GET, ENTRY, token, "");
    let peer: SocketAddr = format!("{address}:4000").parse().unwrap();
    request.extensions_mut().insert(PeerAddress::new(peer));
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn bans_and_unbans_address_after_auth_failures() {
    let node = secured_with(|options| {
        options.security.bans.failures = 3;
        options.security.limit_exempt = vec!["198.51.100.0/24".parse().unwrap()];
    });
    let node = node.await;
    node.put_as(ROOT, ENTRY, &json!({"value": 1})).await.expect(201);
    let call_from =
        async |address: &str| -> TestResponse { node.call(request_from(address, ROOT)).await };
    for guess in ["one", "two", "three"] {
        node.call(request_from("192.0.2.1", guess)).await.problem(401, "UNAUTHENTICATED");
        node.call(request_from("198.51.100.1", guess)).await.problem(401, "UNAUTHENTICATED");
        // Repeating the same invalid token does not count as guessing.
        node.call(request_from("192.0.2.2", "old")).await.problem(401, "UNAUTHENTICATED");
        // Requests without credentials don't count either.
        node.call(request_from("192.0.2.3", "")).await.problem(401, "UNAUTHENTICATED");
    }
    let reply = call_from("192.0.2.1").await;
    reply.problem(403, "BANNED");
    assert!(reply.header("retry-after").parse::<u64>().unwrap() > 500);
    for other in ["192.0.2.2", "192.0.2.3", "198.51.100.1"] {
        call_from(other).await.expect(200);
    }
    let bans = node.get_as(ROOT, "/api/v1/security/bans").await.expect(200);
    assert_eq!(column(&bans["items"], "ip"), ["192.0.2.1"]);
    assert_eq!(audit_records(&node, "&type=security.ban").await.len(), 1);
    node.delete_as(ROOT, "/api/v1/security/bans/192.0.2.1").await.expect(204);
    call_from("192.0.2.1").await.expect(200);
    node.delete_as(ROOT, "/api/v1/security/bans/192.0.2.1").await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_and_revoked_tokens_do_not_trigger_ban() {
    let node = secured_with(|options| options.security.bans.failures = 3).await;
    let mut bearers = Vec::new();
    for expiry in [json!({}), json!({"expires_in_seconds": 1})] {
        for _ in 0..20 {
            let (id, bearer) = node.make_token("viewer", expiry.clone()).await;
            if expiry == json!({}) {
                node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);
            }
            bearers.push(bearer);
        }
    }
    node.wait_until_token_rejected(bearers.last().unwrap()).await;
    for bearer in &bearers {
        node.call(request_from("192.0.2.1", bearer)).await.problem(401, "UNAUTHENTICATED");
    }
    node.call(request_from("192.0.2.1", ROOT)).await.problem(404, "NOT_FOUND");
    for guess in ["one", "two", "three"] {
        node.call(request_from("192.0.2.1", guess)).await.problem(401, "UNAUTHENTICATED");
    }
    node.call(request_from("192.0.2.1", ROOT)).await.problem(403, "BANNED");
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_sets_retry_after() {
    let limits = LimitSettings { principal: 2, address: 0 };
    let node = secured_with(|options| options.security.limits = limits).await;
    let (_, bearer) = node.make_token("viewer", json!({})).await;
    let limited = async || {
        let response = node.get_as(&bearer, "/api/v1/auth/whoami").await;
        for header in ["ratelimit-limit", "ratelimit-remaining", "ratelimit-reset"] {
            assert!(response.header(header).parse::<u64>().is_ok(), "{header}");
        }
        (response.status != 200).then_some(response)
    };
    let reply = wait_for("the rate limit", limited).await;
    assert_eq!(reply.problem(429, "RATE_LIMITED")["retryable"], true);
    assert!(reply.header("retry-after").parse::<u64>().unwrap() >= 1);
    for _ in 0..20 {
        let health = node.get("/health/live").await;
        health.expect(200);
        assert!(!health.headers.contains_key("ratelimit-limit"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_applies_on_all_nodes_and_after_failover() {
    let cluster = secured_cluster().await;
    let [one, two, three] = &cluster.nodes[..] else { panic!("expected three nodes") };
    one.put_as(ROOT, ENTRY, &json!({"value": 1})).await.expect(201);
    let (other_id, other) = one.make_token("editor", json!({})).await;
    let (id, bearer) = one.make_token("editor", json!({})).await;
    for node in [one, two, three] {
        node.wait_until_token_accepted(&bearer).await;
        node.wait_until_token_accepted(&other).await;
    }
    // After a revocation, linearizable requests on any node reject the token.
    three.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);
    for node in [two, one, three] {
        let read = format!("{ENTRY}?consistency=linearizable");
        node.get_as(&bearer, &read).await.problem(401, "UNAUTHENTICATED");
    }
    // Writes are rejected at apply time, even if the node admitted them before the revocation.
    for node in [two, one, three] {
        node.put_as(&bearer, ENTRY, &json!({"value": 2})).await.problem(401, "UNAUTHENTICATED");
        node.wait_until_token_rejected(&bearer).await;
    }
    let leader = cluster.leader().await;
    leader.stop().await;
    let survivors = cluster.others(leader);
    let is_leader = |node: &&Api| node.service.replica().status().role == Role::Leader;
    wait_until("a new leader", async || survivors.iter().any(is_leader)).await;
    for node in &survivors {
        wait_until("ready", async || node.service.ready()).await;
        node.put_as(&bearer, ENTRY, &json!({"value": 3})).await.problem(401, "UNAUTHENTICATED");
        node.put_as(&other, ENTRY, &json!({"value": 3})).await.expect(200);
    }
    survivors[0].delete_as(ROOT, &format!("/api/v1/auth/tokens/{other_id}")).await.expect(204);
    for node in &survivors {
        let read = format!("{ENTRY}?consistency=linearizable");
        node.get_as(&other, &read).await.problem(401, "UNAUTHENTICATED");
    }
}

/// Stores tokens directly through the replica, because the service rejects past expiry times.
async fn store_tokens(node: &Api, tokens: &[(String, Credential, u64)]) {
    let store = async |(id, credential, expires_at_ms): (String, Credential, u64)| {
        let token = Token {
            name: id.clone(),
            id,
            prefix: String::new(),
            credential,
            owner: Default::default(),
            inherits: false,
            roles: vec!["viewer".into()],
            scope: Scope::default(),
            created_at_ms: 0,
            created_by: String::new(),
            expires_at_ms,
        };
        let command = Command::new("test", Operation::CreateToken(token));
        let applied = node.service.replica().propose(command, node.service.deadline(None)).await;
        applied.unwrap().result.unwrap();
    };
    for chunk in tokens.chunks(1_000) {
        join_all(chunk.iter().cloned().map(store)).await;
    }
}

async fn token_ids(node: &Api) -> Vec<Value> {
    column(&node.get_as(ROOT, "/api/v1/auth/tokens").await.expect(200)["items"], "id")
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_roles_are_paged_on_request() {
    let node = secured().await;
    let jobs = (0..101).map(|job| (format!("job-{job:03}"), Credential::Hash([job; 32]), 0));
    store_tokens(&node, &jobs.collect::<Vec<_>>()).await;
    assert_eq!(token_ids(&node).await.len(), 102);
    for (query, last) in [("tokens?prefix=job", "job-100"), ("roles?limit=3", "viewer")] {
        let first = node.get_as(ROOT, &format!("/api/v1/auth/{query}")).await.expect(200);
        let cursor = first["next_cursor"].as_str().unwrap();
        let path = format!("/api/v1/auth/{query}&cursor={cursor}");
        let second = node.get_as(ROOT, &path).await.expect(200);
        assert_eq!(column(&second["items"], "name"), [last]);
        assert!(second["next_cursor"].is_null());
    }
    for query in ["tokens?limit=0", "roles?cursor=00"] {
        node.get_as(ROOT, &format!("/api/v1/auth/{query}")).await.problem(400, "INVALID_ARGUMENT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_creation_prunes_long_expired_tokens() {
    let node = secured().await;
    let tokens = [
        ("!blocked".to_owned(), Credential::Subject("ada@example.com".into()), 1),
        ("!old".to_owned(), Credential::Hash([1; 32]), 1),
        ("!recent".to_owned(), Credential::Hash([2; 32]), wall_clock_ms()),
    ];
    store_tokens(&node, &tokens).await;
    node.make_token("viewer", json!({})).await;
    assert_eq!(token_ids(&node).await[..2], ["!blocked", "!recent"]);
    let records = audit_records(&node, "&type=auth.token_revoke").await;
    has(&records[0], json!({"actor": "system", "detail": "token !old"}));
}
