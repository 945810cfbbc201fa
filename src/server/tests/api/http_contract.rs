//! Tests the HTTP API contract: response bodies, headers, statuses and error codes.

use std::collections::{BTreeMap, BTreeSet};

use crate::support::*;

const ENTRY: &str = "/api/v1/configs/llm%2Fmodels/bedrock%2Fus.anthropic.claude-3:0";

/// Checking other environments for the hint must not affect the cache metrics.
#[tokio::test(flavor = "multi_thread")]
async fn not_found_error_lists_other_environments() {
    let node = single_node().await;
    node.put(ENTRY, r#"{"value": 1, "env": "production"}"#).await.expect(201);
    let lookups = || {
        let page = node.metrics();
        let lines = page.lines().filter(|line| {
            line.starts_with("cache_")
                && line.contains("_total{tier=\"l1\"}")
                && !line.contains("evictions")
        });
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    let before = lookups();
    let problem = node.get(ENTRY).await.problem(404, "NOT_FOUND");
    assert!(detail(&problem).ends_with("it exists in production"), "{problem}");
    assert_eq!(lookups(), before + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn entry_lifecycle() {
    let node = single_node().await;
    node.get(ENTRY).await.problem(404, "NOT_FOUND");

    let put_reply = node.put(ENTRY, r#"{"value": {"n": 1.10, "big": 123456789012345678901234567890}, "tags": ["a"], "comment": "why"}"#).await;
    let entry = put_reply.expect(201);
    assert_eq!(put_reply.header("etag"), "\"1\"");
    assert_contains(
        &put_reply.text(),
        r#""value":{"n":1.10,"big":123456789012345678901234567890}"#,
    );
    has(&entry, json!({"namespace": "llm/models", "key": "bedrock/us.anthropic.claude-3:0"}));
    has(&entry, json!({"env": "base", "version": 1, "secret": false}));
    has(&entry, json!({"tags": ["a"], "comment": "why"}));
    for field in ["created_at", "updated_at"] {
        let time = entry[field].as_str().unwrap();
        assert!(time.ends_with('Z') && time.len() == "2026-01-01T00:00:00.000Z".len(), "{time}");
    }

    // `Location` points to the entry, which is immediately visible to cached reads on this node.
    let reply = node.get(put_reply.header("location")).await;
    assert_eq!(reply.expect(200), entry);
    assert_eq!(reply.header("x-config-revision"), entry["revision"].to_string());

    // POST works like PUT, and null is a valid value.
    let update = node.post(ENTRY, r#"{"value": null}"#).await.expect(200);
    assert_eq!((&update["version"], update.get("value")), (&json!(2), Some(&Value::Null)));
    assert_eq!(update["created_at"], entry["created_at"]);
    assert!(update["revision"].as_u64() > entry["revision"].as_u64());
    assert_eq!(node.get(&format!("{ENTRY}?version=1")).await.expect(200), entry);

    let delete_reply = node.delete(ENTRY).await;
    assert_eq!((delete_reply.status.as_u16(), delete_reply.body.len()), (204, 0));
    node.get(ENTRY).await.problem(404, "NOT_FOUND");
    node.delete(ENTRY).await.problem(404, "NOT_FOUND");

    // Versions are never reused.
    let recreated = node.put(ENTRY, r#"{"value": 1}"#).await.expect(201);
    assert_eq!(recreated["version"], 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn sets_common_headers() {
    let node = single_node().await;
    node.put(ENTRY, r#"{"value": 1}"#).await.expect(201);
    let cases = [
        (Method::GET, ENTRY, 200),
        (Method::GET, "/api/v1/configs/a/absent", 404),
        (Method::GET, "/api/v1/nowhere", 404),
        (Method::GET, "/nowhere", 404),
        (Method::GET, "/", 303),
        (Method::GET, "/api/v1/configs/app/key?env=nowhere", 400),
        (Method::PATCH, ENTRY, 405),
        (Method::PUT, ENTRY, 400),
        (Method::GET, "/api/v1/cluster", 200),
        (Method::GET, "/health", 200),
        (Method::GET, "/health/live", 200),
        (Method::GET, "/health/ready", 200),
        (Method::GET, "/health/leader", 200),
        (Method::GET, "/openapi.json", 200),
        (Method::GET, "/docs/", 200),
        (Method::GET, "/docs", 303),
    ];
    for (method, path, status) in cases {
        let response = node.fetch(method.clone(), path, &[("x-request-id", "mine-1")], "").await;
        assert_eq!(response.status.as_u16(), status, "{method} {path}");
        assert!(
            response.header("x-config-revision").parse::<u64>().unwrap() >= 1,
            "{method} {path}"
        );
        for (name, value) in [
            ("x-request-id", "mine-1"),
            ("x-config-node", "1"),
            ("x-config-leader", "1"),
            ("x-content-type-options", "nosniff"),
            ("x-frame-options", "DENY"),
            ("referrer-policy", "no-referrer"),
        ] {
            assert_eq!(response.header(name), value, "{method} {path}");
        }
        let policy = response.header("content-security-policy");
        contains_all(policy, &["default-src 'none'", "frame-ancestors 'none'"]);
        assert_eq!(policy.contains("script-src"), path.starts_with("/docs"), "{path}: {policy}");
        assert!(!response.headers.contains_key("strict-transport-security"), "{method} {path}");
    }
    let without_id = node.get(ENTRY).await;
    assert_eq!(without_id.header("x-request-id").len(), 36);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_method_returns_allow_header() {
    let node = single_node().await;
    let response = node.fetch(Method::PATCH, ENTRY, &[], "").await;
    let problem = response.problem(405, "INVALID_ARGUMENT");
    assert!(detail(&problem).starts_with("method: "));
    let methods: BTreeSet<_> = response.header("allow").split(',').map(str::trim).collect();
    assert_eq!(methods, ["DELETE", "GET", "HEAD", "POST", "PUT"].into());
    node.fetch(Method::POST, "/health", &[], "").await.problem(405, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread")]
async fn preconditions_protect_against_lost_updates() {
    let node = single_node().await;
    let put = async |header, value: u64| {
        node.fetch(Method::PUT, ENTRY, &[header], &json!({"value": value}).to_string()).await
    };
    let delete = async |header| node.fetch(Method::DELETE, ENTRY, &[header], "").await;
    let expecting =
        |version: u64| node.put(ENTRY, json!({"value": 1, "expected_version": version}));
    let (exists, is_first) = (("if-match", "*"), ("if-match", "\"1\""));

    let conflict = expecting(1).await.problem(409, "VERSION_CONFLICT");
    has(&conflict, json!({"current_version": 0, "applied": "no"}));
    put(exists, 1).await.problem(412, "VERSION_CONFLICT");
    expecting(0).await.expect(201);
    assert_eq!(expecting(0).await.problem(409, "VERSION_CONFLICT")["current_version"], 1);
    let conflict = expecting(7).await.problem(409, "VERSION_CONFLICT");
    assert_eq!(detail(&conflict), "version conflict: expected 7, found 1");

    put(is_first, 2).await.expect(200);
    let conflict = put(is_first, 3).await.problem(412, "VERSION_CONFLICT");
    assert_eq!(detail(&conflict), "version conflict: expected 1, found 2");
    put(("if-none-match", "*"), 3).await.problem(412, "VERSION_CONFLICT");
    let rollback = node.fetch(Method::POST, &format!("{ENTRY}/rollback/1"), &[is_first], "").await;
    let conflict = rollback.problem(412, "VERSION_CONFLICT");
    assert_eq!(detail(&conflict), "version conflict: expected 1, found 2");
    let stale_delete = node.delete(&format!("{ENTRY}?expected_version=1")).await;
    let conflict = stale_delete.problem(409, "VERSION_CONFLICT");
    assert_eq!(detail(&conflict), "version conflict: expected 1, found 2");
    delete(("if-match", "\"2\"")).await.expect(204);

    delete(exists).await.problem(404, "NOT_FOUND");
    put(exists, 4).await.problem(412, "VERSION_CONFLICT");
    node.put(ENTRY, r#"{"value": 4}"#).await.expect(201);
    has(&put(exists, 5).await.expect(200), json!({"value": 5, "version": 5}));
    delete(exists).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn matching_etag_returns_not_modified() {
    let node = single_node().await;
    let schema = ENTRY.replace("/configs/", "/schemas/");
    node.put(ENTRY, r#"{"value": 1}"#).await.expect(201);
    node.put(&schema, r#"{"schema": true}"#).await.expect(201);
    for path in [ENTRY, &schema] {
        for (tag, status) in [("\"1\"", 304), ("\"2\"", 200)] {
            let response = node.fetch(Method::GET, path, &[("if-none-match", tag)], "").await;
            assert_eq!(
                (response.status.as_u16(), response.body.is_empty()),
                (status, status == 304)
            );
            assert_eq!(response.header("etag"), "\"1\"");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotency_key_replays_response() {
    let node = single_node().await;
    let key = [("idempotency-key", "k-1")];
    let first = node.fetch(Method::PUT, ENTRY, &key, r#"{"value": 1}"#).await;
    let entry = first.expect(201);
    assert!(!first.headers.contains_key("idempotency-replayed"));
    // Whitespace and field order don't affect request matching.
    let retry = node.fetch(Method::PUT, ENTRY, &key, r#"{ "env": "base", "value":  1 }"#).await;
    assert_eq!((retry.expect(201), retry.header("idempotency-replayed")), (entry, "true"));
    let other = node.fetch(Method::PUT, ENTRY, &key, r#"{"value": 2}"#).await;
    assert_eq!(other.problem(409, "IDEMPOTENCY_KEY_REUSED")["applied"], "no");
    assert_eq!(node.get(ENTRY).await.expect(200)["version"], 1);

    let key = [("idempotency-key", "k-2")];
    assert_eq!(node.fetch(Method::DELETE, ENTRY, &key, "").await.status, 204);
    assert_eq!(node.fetch(Method::DELETE, ENTRY, &key, "").await.status, 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_paginated() {
    let node = single_node().await;
    for n in 0..25 {
        node.create(&format!("app/k{n:02}"), "base", json!(n)).await;
    }
    node.put("/api/v1/configs/app/other", r#"{"value": 0, "env": "prod"}"#).await.expect(201);
    let mut keys = Vec::new();
    let mut cursor = String::new();
    loop {
        let page =
            node.get(&format!("/api/v1/configs/app?prefix=k&limit=10&cursor={cursor}")).await;
        let page = page.expect(200);
        assert_eq!(page["revision"], 26);
        keys.extend(column(&page["items"], "key"));
        match page["next_cursor"].as_str() {
            Some(next) => cursor = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(keys, (0..25).map(|n| format!("k{n:02}")).collect::<Vec<_>>());
    for listing in ["app?prefix=k1", "app?env=prod&prefix=k", "other?prefix=k", "app/k00/history?x"]
    {
        let path = format!("/api/v1/configs/{}&cursor={cursor}", listing.replace("?x", "?limit=1"));
        let problem = node.get(&path).await.problem(400, "INVALID_ARGUMENT");
        assert!(detail(&problem).starts_with("cursor: "), "{listing}");
    }
    let empty = node.get("/api/v1/configs/nothing").await.expect(200);
    has(&empty, json!({"items": [], "next_cursor": null}));
    // This recorded cursor points after key `a`. It must remain valid because
    // clients can paginate across nodes during a rolling upgrade.
    let next_page = "/api/v1/configs/app?limit=1&cursor=011152074f1456dd9461";
    assert_eq!(node.get(next_page).await.expect(200)["items"][0]["key"], "k00");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_namespaces_with_entry_counts() {
    let node = single_node().await;
    for (path, env) in [("a/x", "base"), ("a/x", "prod"), ("b%2Fc/x", "base"), ("b%2Fd/x", "base")]
    {
        node.create(path, env, json!(1)).await;
    }
    let all = node.get("/api/v1/namespaces").await.expect(200);
    assert_eq!(column(&all["items"], "namespace"), ["a", "b/c", "b/d"]);
    assert_eq!(column(&all["items"], "entries"), [2, 1, 1]);
    let first = node.get("/api/v1/namespaces?prefix=b&limit=1").await.expect(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    let second =
        node.get(&format!("/api/v1/namespaces?prefix=b&limit=1&cursor={cursor}")).await.expect(200);
    assert_eq!(second["items"][0]["namespace"], json!("b/d"));
    assert_eq!(second["next_cursor"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_diff_and_rollback() {
    let node = single_node_with(|options| options.history_limit = 4).await;
    node.put(ENTRY, r#"{"value": {"a": 1}}"#).await.expect(201);
    node.put(ENTRY, r#"{"value": {"a": 2, "b": true}}"#).await.expect(200);
    node.delete(ENTRY).await.expect(204);
    node.put(ENTRY, r#"{"value": {"a": 3}, "comment": "back"}"#).await.expect(201);

    let page = node.get(&format!("{ENTRY}/history?limit=3")).await.expect(200);
    assert_eq!(column(&page["items"], "version"), [4, 3, 2]);
    assert_eq!((&page["items"][1]["deleted"], page["items"][1].get("value")), (&json!(true), None));
    let cursor = page["next_cursor"].as_str().unwrap();
    let next_page = node.get(&format!("{ENTRY}/history?limit=3&cursor={cursor}")).await.expect(200);
    assert_eq!(
        (&next_page["items"][0]["version"], &next_page["next_cursor"]),
        (&json!(1), &Value::Null)
    );
    node.get("/api/v1/configs/app/never/history").await.problem(404, "NOT_FOUND");

    let diff = node.get(&format!("{ENTRY}/diff?from=1&to=2")).await.expect(200);
    let patch = json!([{"op": "replace", "path": "/a", "value": 2}, {"op": "add", "path": "/b", "value": true}]);
    assert_eq!(diff["from"]["version"], 1);
    assert_eq!(diff["to"]["version"], 2);
    assert_eq!(diff["patch"], patch);
    assert_eq!(node.get(&format!("{ENTRY}/diff?from=1")).await.expect(200)["to"]["version"], 4);
    node.get(&format!("{ENTRY}/diff?from=1&to=9")).await.problem(404, "NOT_FOUND");
    let inherited = node.get(&format!("{ENTRY}/diff?env_from=base&env_to=prod")).await.expect(200);
    assert_eq!(inherited["patch"], json!([]));
    node.put(ENTRY, r#"{"value": {"a": 9}, "env": "prod"}"#).await.expect(201);
    let diff = node.get(&format!("{ENTRY}/diff?env_from=base&env_to=prod")).await.expect(200);
    assert_eq!(diff["patch"], json!([{"op": "replace", "path": "/a", "value": 9}]));

    let restored =
        node.post(&format!("{ENTRY}/rollback/2"), r#"{"comment": "undo"}"#).await.expect(200);
    has(&restored, json!({"version": 5, "value": {"a": 2, "b": true}, "comment": "undo"}));
    node.post(&format!("{ENTRY}/rollback/77"), "").await.problem(404, "NOT_FOUND");

    // Version 1 has been pruned because the history limit is 4.
    let problem = node.get(&format!("{ENTRY}?version=1")).await.problem(410, "REVISION_COMPACTED");
    assert!(problem["oldest_revision"].is_u64(), "{problem}");
    node.post(&format!("{ENTRY}/rollback/1"), "").await.problem(410, "REVISION_COMPACTED");
}

#[tokio::test(flavor = "multi_thread")]
async fn resolves_environment_fallbacks() {
    let node = single_node().await;
    for (key, env, value) in [
        ("a", "base", 1),
        ("a", "prod", 2),
        ("b", "base", 3),
        ("c", "prod", 4),
        ("d", "staging", 5),
        ("e", "edge", 6),
    ] {
        node.create(&format!("app/{key}"), env, json!(value)).await;
    }
    for (key, env, status, expected) in [
        ("a", "edge", 200, json!({"value": 2, "env": "production"})),
        ("b", "edge", 200, json!({"value": 3, "env": "base"})),
        ("a", "dev", 200, json!({"value": 1, "env": "base"})),
        ("d", "prod", 404, json!({"value": null})),
    ] {
        let path = format!("/api/v1/configs/app/{key}?env={env}&resolve=true");
        // The first read goes to storage and the second hits the cache.
        for _ in 0..2 {
            has(&node.get(&path).await.expect(status), expected.clone());
        }
    }
    node.get("/api/v1/configs/app/b?env=prod").await.problem(404, "NOT_FOUND");

    let reply = node.get("/api/v1/resolve/app?env=edge").await;
    let body = reply.expect(200);
    assert_eq!(body["values"], json!({"a": 2, "b": 3, "c": 4, "e": 6}));
    let sources = json!({"a": "production", "b": "base", "c": "production", "e": "edge"});
    assert_eq!(body["sources"], sources);
    assert_eq!(body["versions"], json!({"a": 1, "b": 1, "c": 1, "e": 1}));
    has(&body, json!({"namespace": "app", "environment": "edge", "revision": 6}));

    // The ETag depends only on the content of this namespace and environment.
    let tag = reply.header("etag");
    // It is weak because the revision in the body can still change.
    assert!(tag.starts_with("W/\""), "{tag}");
    let headers = [("if-none-match", tag)];
    let revalidate = || node.fetch(Method::GET, "/api/v1/resolve/app?env=edge", &headers, "");
    node.put("/api/v1/configs/other/a", r#"{"value": 1}"#).await.expect(201);
    node.put("/api/v1/configs/app/d", r#"{"value": 7, "env": "staging"}"#).await.expect(200);
    let revalidation = revalidate().await;
    assert_eq!((revalidation.expect(304), revalidation.header("etag")), (Value::Null, tag));
    node.delete("/api/v1/configs/app/e?env=edge").await.expect(204);
    let fresh_reply = revalidate().await;
    assert_ne!(fresh_reply.header("etag"), tag);
    assert_eq!(fresh_reply.expect(200)["values"], json!({"a": 2, "b": 3, "c": 4}));
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_atomic() {
    let node = single_node().await;
    let txn = json!({
        "compare": [{"namespace": "app", "key": "a", "version": 0}],
        "success": [
            {"op": "set", "namespace": "app", "key": "a", "value": 1},
            {"op": "set", "namespace": "app", "key": "b", "env": "prod", "value": null, "comment": "with a"},
            {"op": "get", "namespace": "app", "key": "c"},
        ],
        "failure": [{"op": "get", "namespace": "app", "key": "a"}],
    });
    let reply = node.post("/api/v1/txn", &txn).await.expect(200);
    has(&reply, json!({"succeeded": true, "revision": 1}));
    assert_eq!(column(&reply["results"], "op"), ["set", "set", "get"]);
    assert_eq!(reply["results"][0]["entry"]["revision"], 1);
    assert_eq!(reply["results"][1]["entry"]["revision"], 1);
    assert_eq!(reply["results"][2].get("entry"), Some(&Value::Null));

    let second = node.post("/api/v1/txn", &txn).await.expect(200);
    assert_eq!(second["succeeded"], false);
    assert_eq!(second["results"][0]["entry"]["value"], 1);

    let stale = json!({"op": "delete", "namespace": "app", "key": "a", "expected_version": 9});
    let absent = json!({"op": "delete", "namespace": "app", "key": "absent"});
    for (delete, status, code) in [(stale, 409, "VERSION_CONFLICT"), (absent, 404, "NOT_FOUND")] {
        let txn = json!({"success": [set_op("x", json!(1)), delete]});
        node.post("/api/v1/txn", txn).await.problem(status, code);
    }
    node.get("/api/v1/configs/app/x").await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_respect_consistency_options() {
    let node =
        single_node_with(|options| options.service.request_timeout = Duration::from_secs(3)).await;
    let revision =
        node.put(ENTRY, r#"{"value": 1}"#).await.expect(201)["revision"].as_u64().unwrap();
    for query in [
        "consistency=cached".to_owned(),
        "consistency=linearizable".into(),
        format!("min_revision={revision}"),
        "max_staleness_ms=60000".into(),
    ] {
        let response = node.get(&format!("{ENTRY}?{query}")).await;
        assert_eq!(response.expect(200)["value"], 1, "{query}");
        assert!(response.header("x-config-revision").parse::<u64>().unwrap() >= revision);
    }
    let behind = node.get(&format!("{ENTRY}?min_revision={}", revision + 1)).await;
    has(&behind.problem(503, "STALE"), json!({"retryable": true, "applied": "no"}));
    assert_eq!(behind.header("retry-after"), "1");

    // A read with a future `min_revision` returns as soon as that revision is applied.
    let path = format!("{ENTRY}?min_revision={}", revision + 1);
    let (reply, written) = tokio::join!(node.get(&path), node.put(ENTRY, r#"{"value": 2}"#));
    written.expect(200);
    assert_eq!(reply.expect(200)["value"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_requests_when_overloaded() {
    let node = single_node_with(|options| options.service.requests = 0).await;
    let reply = node.put(ENTRY, r#"{"value": 1}"#).await;
    has(&reply.problem(503, "OVERLOADED"), json!({"applied": "no", "retryable": true}));
    assert_eq!(reply.header("retry-after"), "1");
    // Health checks bypass admission control.
    node.get("/health").await.expect(200);

    let node = single_node_with(|options| options.service.request_bytes = 100).await;
    node.put(ENTRY, r#"{"value": 1}"#).await.expect(201);
    node.put(ENTRY, json!({"value": "x".repeat(100)})).await.problem(503, "OVERLOADED");
}

#[tokio::test(flavor = "multi_thread")]
async fn enforces_size_limits() {
    let node = single_node().await;
    let body = |bytes: usize| format!(r#"{{"value": "{}"}}"#, "x".repeat(bytes - 2));
    node.put(ENTRY, &body(1 << 20)).await.expect(201);
    assert_eq!(node.get(ENTRY).await.expect(200)["value"].as_str().unwrap().len(), (1 << 20) - 2);
    for bytes in [(1 << 20) + 1, 2 << 20, 30 << 20] {
        let problem = node.put(ENTRY, &body(bytes)).await.problem(413, "PAYLOAD_TOO_LARGE");
        assert_eq!(problem["applied"], "no", "{bytes}");
    }
    // Each value is within the value limit, but together they exceed the command size limit.
    let op = |key: usize| json!({"op": "set", "namespace": "a", "key": key.to_string(), "value": "x".repeat(1_040_000)});
    let txn =
        |count| node.post("/api/v1/txn", json!({"success": Vec::from_iter((0..count).map(op))}));
    txn(4).await.expect(200);
    txn(5).await.problem(413, "PAYLOAD_TOO_LARGE");
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_cluster_status() {
    let node = single_node().await;
    let cluster = node.get("/api/v1/cluster").await.expect(200);
    has(&cluster, json!({"node_id": 1, "role": "leader", "leader_id": 1}));
    assert!(is_non_empty_string(&cluster["cluster_id"]), "{cluster}");
    assert_eq!(cluster["leader"]["http"], "127.0.0.1:8080");
    let members = cluster["members"].as_array().unwrap();
    assert_eq!(members.len(), 1);
    for field in ["id", "role", "http", "grpc", "raft", "reachable", "matched_index"] {
        assert!(members[0].get(field).is_some(), "{field} in {cluster}");
    }
    for number in ["term", "last_log_index", "committed_index", "applied_index"] {
        assert!(cluster[number].is_u64(), "{number} in {cluster}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_only_rejects_writes() {
    let SingleNode { api, dir } = single_node().await;
    api.put(ENTRY, r#"{"value": 1}"#).await.expect(201);
    drop(api);

    let options = Options::with(|options| options.tuning.disk_reserve_bytes = u64::MAX);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let api = Api::start(1, listener, BTreeMap::new(), dir.path(), &options).await;
    api.wait_until_ready().await;
    let problem = api.put(ENTRY, r#"{"value": 2}"#).await.problem(507, "STORAGE_FULL");
    assert_eq!(problem["applied"], "no");
    // After a restart, reads must work with a cold cache.
    for query in ["", "?consistency=linearizable", "?min_revision=1"] {
        assert_eq!(api.get(&format!("{ENTRY}{query}")).await.expect(200)["value"], 1, "{query}");
    }
    // Deletes are allowed, because they free space.
    api.delete(ENTRY).await.expect(204);
}
