//! Tests proposals and approval policies.

use std::collections::BTreeMap;

use crate::support::*;

const CHANGES: &str = "/api/v1/changes/shop%2Fapp";
const ENTRY: &str = "/api/v1/configs/shop%2Fapp/greet";
const POLICY: &str = "/api/v1/configs/shop%2F.changes/rule";

/// A node with `greet` at version 1 in production, and a set of test tokens keyed by label.
struct Team {
    node: SingleNode,
    tokens: BTreeMap<&'static str, (String, String)>,
}

impl Team {
    async fn new() -> Self {
        let node = secured().await;
        let mut team = Team { node, tokens: BTreeMap::new() };
        team.role("author", "propose", "shop", "production").await;
        team.role("owner", "approve", "shop", "production").await;
        team.role("staging-approver", "approve", "shop", "staging").await;
        team.role("bank-approver", "approve", "bank", "production").await;
        for (label, name, role) in [
            ("ada", "ada", "author"),
            ("ada again", "Ada", "owner"),
            ("al", "al", "author"),
            ("ben", "ben", "owner"),
            ("ben again", "ben", "owner"),
            ("cleo", "cleo", "owner"),
            ("evals", "evals", "owner"),
            ("editor", "ed", "editor"),
            ("viewer", "vi", "viewer"),
            ("staging approver", "stan", "staging-approver"),
            ("bank approver", "bo", "bank-approver"),
        ] {
            team.tokens.insert(label, team.node.make_token(role, json!({"name": name})).await);
        }
        team.put(ENTRY, json!("hello")).await.expect(201);
        team
    }

    async fn role(&self, name: &str, action: &str, namespace: &str, environment: &str) {
        let grant =
            json!({"actions": [action], "namespaces": [namespace], "environments": [environment]});
        let body = json!({"grants": [{"actions": ["read"]}, grant]});
        self.node.put_as(ROOT, &format!("/api/v1/auth/roles/{name}"), &body).await.expect(200);
    }

    async fn put(&self, path: &str, value: Value) -> TestResponse {
        self.node.put_as(ROOT, path, &json!({"value": value, "env": "production"})).await
    }

    async fn get(&self, path: &str) -> TestResponse {
        let separator = if path.contains('?') { '&' } else { '?' };
        self.node.get_as(ROOT, &format!("{path}{separator}env=production")).await
    }

    async fn post(&self, caller: &str, path: &str, body: Value, key: Option<&str>) -> TestResponse {
        let path = format!("{path}?env=production");
        let mut request =
            with_token(Method::POST, &path, &self.tokens[caller].1, &body.to_string());
        if let Some(key) = key {
            request.headers_mut().insert("idempotency-key", key.parse().unwrap());
        }
        self.node.call(request).await
    }

    async fn propose(&self, caller: &str, operations: Value) -> TestResponse {
        self.post(caller, CHANGES, json!({"comment": "shorter", "operations": operations}), None)
            .await
    }

    /// Proposes a new value for `greet` as Ada and returns the proposal's path.
    async fn new_proposal(&self) -> String {
        let text = uuid::Uuid::new_v4().to_string();
        proposal_path(&self.propose("ada", greet(&text)).await.expect(201))
    }

    async fn decide(&self, caller: &str, proposal: &str, decision: &str) -> TestResponse {
        self.post(caller, proposal, json!({"decision": decision, "comment": "seen"}), None).await
    }
}

fn greet(value: &str) -> Value {
    json!([{"op": "set", "key": "greet", "value": value}])
}

fn proposal_path(proposal: &Value) -> String {
    format!("{CHANGES}/{}", proposal["id"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enforces_propose_and_approve_permissions() {
    let team = Team::new().await;
    // Expected statuses for proposing, approving Ada's proposal, and rejecting Ada's proposal.
    for (caller, statuses) in [
        ("ada", [201, 403, 200]),
        ("ada again", [403, 403, 200]),
        ("al", [201, 403, 403]),
        ("ben", [403, 200, 200]),
        ("editor", [201, 200, 200]),
        ("viewer", [403, 403, 403]),
        ("staging approver", [403, 403, 403]),
        ("bank approver", [403, 403, 403]),
    ] {
        let responses = [
            team.propose(caller, greet("hi")).await,
            team.decide(caller, &team.new_proposal().await, "approve").await,
            team.decide(caller, &team.new_proposal().await, "decline").await,
        ];
        assert_eq!(responses.map(|response| response.status.as_u16()), statuses, "{caller}");
    }
    assert_eq!(
        team.get(ENTRY).await.expect(200)["version"],
        3,
        "two proposals should have been applied"
    );
    let own = proposal_path(&team.propose("editor", greet("mine")).await.expect(201));
    let problem = team.decide("editor", &own, "approve").await.problem(403, "PERMISSION_DENIED");
    assert_contains(detail(&problem), "approve their own proposal");
    let body = json!({"value": 1, "env": "production"});
    for caller in ["ada", "ben"] {
        team.node.put_as(&team.tokens[caller].1, ENTRY, &body).await.expect(403);
        team.node.put_as(&team.tokens[caller].1, POLICY, &body).await.expect(403);
    }
    for other_scope in [json!({"namespace": "bank"}), json!({"env": "base"})] {
        let operations = json!([merged(greet("hi")[0].clone(), &other_scope)]);
        team.propose("editor", operations).await.problem(400, "INVALID_ARGUMENT");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applies_proposal_once_policy_is_met() {
    let team = Team::new().await;
    team.put(POLICY, json!({"approvals": 2, "checks": ["evals"]})).await.expect(201);
    team.put("/api/v1/configs/shop%2Fapp/old", json!(1)).await.expect(201);
    let operations = json!([
        {"op": "set", "key": "greet", "value": "hi", "tags": ["short"]},
        {"op": "set", "key": "new", "value": null},
        {"op": "delete", "key": "old"},
    ]);
    let proposed = team.propose("ada", operations).await.expect(201);
    has(&proposed, json!({"state": "waits", "waits_for": ["evals", "2 approvals"]}));
    let (proposal, id) = (proposal_path(&proposed), proposed["id"].as_str().unwrap());
    let resolve = "/api/v1/resolve/acme,shop%2Fapp";
    let (before, after) =
        (team.get(resolve).await, team.get(&format!("{resolve}?change={id}")).await);
    assert_eq!(before.expect(200)["values"], json!({"greet": "hello", "old": 1}));
    assert_eq!(after.expect(200)["values"], json!({"greet": "hi", "new": null}));
    assert_eq!(after.json()["revision"], before.json()["revision"]);
    assert_eq!(team.get(CHANGES).await.expect(200)["items"], json!([proposed]));

    let waits_for = async |caller| {
        team.decide(caller, &proposal, "approve").await.expect(200)["waits_for"].clone()
    };
    assert_eq!(waits_for("ben").await, json!(["evals", "1 approval"]));
    for duplicate in ["ben", "ben again"] {
        team.decide(duplicate, &proposal, "approve").await.problem(403, "PERMISSION_DENIED");
    }
    assert_eq!(waits_for("evals").await, json!(["1 approval"]));
    assert_eq!(team.get(ENTRY).await.json()["value"], "hello");
    let done = team.decide("cleo", &proposal, "approve").await.expect(200);
    let decision = "approved by ben (seen), evals (seen), cleo (seen)";
    has(&done, json!({"state": "done", "decision": decision}));
    let comment = format!("shorter ({id} by ada; approved by ben, evals, cleo)");
    let expected = json!({"comment": comment, "updated_by": "cleo", "tags": ["short"], "revision": done["revision"]});
    has(&team.get(ENTRY).await.json(), expected);
    assert_eq!(team.get(resolve).await.json()["values"], after.json()["values"]);
    has(&team.get(&proposal).await.expect(200), json!({"state": "done", "proposed_by": "ada"}));
    assert_eq!(team.get(CHANGES).await.json()["items"], json!([]));
    let audit =
        team.node.get_as(ROOT, "/api/v1/audit?namespace=shop/app&order=oldest").await.json();
    let records = audit["items"].as_array().unwrap().iter().skip(2);
    let records: Vec<_> = records.map(|record| json!([record["type"], record["actor"]])).collect();
    let expected = json!([
        ["change.propose", "ada"],
        ["change.approve", "ben"],
        ["access.denied", "ben"],
        ["access.denied", "ben"],
        ["change.approve", "evals"],
        ["change.approve", "cleo"],
        ["config.txn", "cleo"],
    ]);
    assert_eq!(json!(records), expected);
    let problem = team.decide("editor", &proposal, "approve").await.problem(404, "NOT_FOUND");
    assert!(detail(&problem).contains(decision), "{problem}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn approval_lapses_when_permission_is_lost() {
    let team = Team::new().await;
    team.put(POLICY, json!({"approvals": 2})).await.expect(201);
    let proposal = team.new_proposal().await;
    team.decide("ben", &proposal, "approve").await.expect(200);
    let revoke = format!("/api/v1/auth/tokens/{}", team.tokens["ben"].0);
    team.node.delete_as(ROOT, &revoke).await.expect(204);
    let details = team.get(&proposal).await.json();
    assert_eq!(details["approvals"][0]["lapsed"], true);
    assert_eq!(details["waits_for"], json!(["2 approvals"]));
    assert_eq!(team.decide("cleo", &proposal, "approve").await.expect(200)["state"], "waits");
    team.role("owner", "approve", "shop", "staging").await;
    team.decide("ben again", &proposal, "approve").await.expect(403);
    assert_eq!(team.decide("editor", &proposal, "approve").await.expect(200)["state"], "waits");
    // Once the policy is relaxed, an existing approver can apply the proposal by approving again.
    team.put(POLICY, json!({"approvals": 1})).await.expect(200);
    let done = team.decide("editor", &proposal, "approve").await.expect(200);
    assert_eq!(done["decision"], "approved by ed (seen)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_secret_mentions_its_schema() {
    let team = Team::new().await;
    let set = json!({"op": "set", "namespace": "shop/app", "key": "key", "env": "production", "value": "sk-1", "secret": true});
    let body = json!({"plan": {"write": {"operations": [set]}}, "propose": "new key"});
    let proposed = team
        .node
        .call(with_token(Method::POST, "/api/v1/plan/apply", ROOT, &body.to_string()))
        .await;
    assert!(proposed.status.is_success(), "{}", proposed.text());
    let proposal = proposal_path(&team.get("/api/v1/changes").await.expect(200)["items"][0]);
    let schema = json!({"schema": {"type": "string"}});
    team.node.put_as(ROOT, "/api/v1/schemas/shop%2Fapp/key", &schema).await.expect(201);
    let problem = team.decide("ben", &proposal, "approve").await.problem(409, "VERSION_CONFLICT");
    assert_contains(detail(&problem), "a new schema or data key");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_proposal_stays_pending_until_withdrawn() {
    let team = Team::new().await;
    let body = json!({
        "comment": "only if greet is unchanged",
        "operations": [{"op": "set", "key": "other", "value": 1}],
        "compare": [{"key": "greet", "version": 1}],
    });
    let conditional =
        proposal_path(&team.post("ada", CHANGES, body.clone(), None).await.expect(201));
    let [first, second] = [team.new_proposal().await, team.new_proposal().await];
    team.decide("ben", &first, "approve").await.expect(200);
    for proposal in [&second, &conditional] {
        let problem =
            team.decide("ben", proposal, "approve").await.problem(409, "VERSION_CONFLICT");
        assert!(
            detail(&problem).starts_with("greet or the value it inherits has changed"),
            "{problem}"
        );
        has(&team.get(proposal).await.json(), json!({"state": "waits", "outdated": ["greet"]}));
    }
    team.post("ada", CHANGES, body, None).await.problem(409, "VERSION_CONFLICT");
    let declined = team.decide("ada", &second, "decline").await.expect(200);
    has(&declined, json!({"state": "declined", "decision": "withdrawn by ada: seen"}));
    assert_eq!(team.get(ENTRY).await.json()["version"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_and_decisions_are_idempotent() {
    let team = Team::new().await;
    team.put(POLICY, json!({"approvals": 2})).await.expect(201);
    let body = json!({"comment": "shorter", "operations": greet("hi")});
    let propose = async || team.post("ada", CHANGES, body.clone(), Some("p")).await.expect(201);
    let proposal = proposal_path(&propose().await);
    assert_eq!(proposal_path(&propose().await), proposal);
    let without_key = team.propose("ada", greet("hi")).await.expect(201);
    assert_eq!(proposal_path(&without_key), proposal);
    for (caller, state) in [("ben", "waits"), ("ben", "waits"), ("cleo", "done"), ("cleo", "done")]
    {
        let response =
            team.post(caller, &proposal, json!({"decision": "approve"}), Some("d")).await;
        assert_eq!(response.expect(200)["state"], state, "{caller}");
    }
    assert_eq!(propose().await["state"], "done");
    let other = team.post("ben", &proposal, json!({"decision": "decline"}), Some("d")).await;
    assert_eq!(other.json()["code"], "IDEMPOTENCY_KEY_REUSED");
    assert_eq!(team.get(ENTRY).await.json()["version"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validates_proposal_on_create_and_apply() {
    let team = Team::new().await;
    let proposal = team.new_proposal().await;
    let schema = json!({"schema": {"type": "string", "minLength": 99}});
    team.node.put_as(ROOT, "/api/v1/schemas/shop%2Fapp/greet", &schema).await.expect(201);
    for response in
        [team.propose("ada", greet("hi")).await, team.decide("ben", &proposal, "approve").await]
    {
        let problem = response.problem(422, "SCHEMA_VIOLATION");
        assert_contains(detail(&problem), "/operations/0/value");
    }
    let secret = json!({"value": "sk-1", "secret": true});
    team.node.put_as(ROOT, "/api/v1/configs/shop%2Fapp/key", &secret).await.expect(201);
    let set = |key: &str| json!({"op": "set", "key": key, "value": "sk-2"});
    let large = |key| json!({"op": "set", "key": key, "value": "x".repeat(600_000)});
    for (operations, status, reason) in [
        (json!([set("key")]), 400, "cannot contain secrets"),
        (json!([merged(set("k"), &json!({"secret": true}))]), 400, "cannot contain secrets"),
        (json!([set("a"), set("a")]), 400, "a is modified more than once"),
        (json!([{"op": "get", "key": "a"}]), 400, "only set and delete"),
        (json!([]), 400, "between 1 and 1000"),
        (json!([{"op": "delete", "key": "a"}]), 404, "not found"),
        (json!([large("a"), large("b")]), 413, "operations: exceeds the limit"),
    ] {
        let problem = team.propose("ada", operations).await.expect(status);
        assert_contains(detail(&problem), reason);
        assert!(!detail(&problem).contains("sk-2"), "{problem}");
    }
    assert_eq!(team.get(CHANGES).await.json()["items"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protects_stored_proposals_and_policy() {
    let team = Team::new().await;
    for invalid in [json!({"approval": 2}), json!({"approvals": 0}), json!([1, []]), json!(2)] {
        team.put(POLICY, invalid).await.problem(422, "SCHEMA_VIOLATION");
    }
    team.put("/api/v1/configs/shop%2Fapp%2F.changes/rule", json!({})).await.expect(201);
    team.decide("ben", &format!("{CHANGES}/rule"), "decline").await.expect(404);
    team.put(&format!("{POLICY}s"), json!({"approvals": 2})).await.problem(422, "SCHEMA_VIOLATION");
    team.put(POLICY, json!({})).await.expect(201);
    team.role("bank-approver", "rollback", "shop", "production").await;
    team.post("bank approver", &format!("{POLICY}/rollback/1"), json!({}), None).await.expect(403);
    team.role("bank-approver", "delete", "shop", "production").await;
    team.node
        .delete_as(&team.tokens["bank approver"].1, &format!("{POLICY}?env=prod"))
        .await
        .expect(403);
    let proposal = team.new_proposal().await;
    let entry = proposal.replace(CHANGES, "/api/v1/configs/shop%2Fapp%2F.changes");
    let stored = team.get(&entry).await.expect(200);
    team.put(&entry, stored["value"].clone()).await.problem(422, "SCHEMA_VIOLATION");
    team.decide("ben", &proposal, "decline").await.expect(200);
    let restore = format!("{entry}/rollback/{}", stored["version"]);
    team.post("editor", &restore, json!({}), None).await.problem(422, "SCHEMA_VIOLATION");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_pending_proposals_per_author() {
    let team = Team::new().await;
    for _ in 0..100 {
        team.new_proposal().await;
    }
    team.propose("ada", greet("hi")).await.problem(413, "PAYLOAD_TOO_LARGE");
    team.propose("al", greet("hi")).await.expect(201);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn approved_rollout_advances_automatically() {
    let team = Team::new().await;
    let rollout = json!({"value": "hi", "from": 1, "share": 50, "steps": [50, 100], "every": 1});
    let operations = json!([{"op": "set", "key": "rollout/greet", "value": rollout}]);
    let proposal = proposal_path(&team.propose("ada", operations).await.expect(201));
    team.decide("ben", &proposal, "approve").await.expect(200);
    let is_promoted = async || team.get(ENTRY).await.json()["value"] == "hi";
    wait_until("the promotion", is_promoted).await;
    let comment = team.get(ENTRY).await.json()["comment"].to_string();
    assert!(comment.contains("by ada; approved by ben"), "{comment}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn allows_self_approval_without_auth() {
    let node = single_node().await;
    let body = json!({"comment": "test", "operations": greet("hi")}).to_string();
    let proposal = proposal_path(&node.post(CHANGES, &body).await.expect(201));
    assert_eq!(
        node.post(&proposal, r#"{"decision": "approve"}"#).await.expect(200)["state"],
        "done"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fails_without_leader() {
    let timeout = Duration::from_millis(200);
    let cluster = Cluster::start(1, |options| options.service.request_timeout = timeout).await;
    let proposal = json!({"comment": "test", "operations": greet("hi")});
    for (path, body) in [("", proposal), ("/k3f9q2", json!({"decision": "approve"}))] {
        let response = cluster.nodes[0].post(&format!("{CHANGES}{path}"), body).await;
        has(&response.expect(503), json!({"retryable": true, "applied": "no"}));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inherited_value_change_outdates_proposal() {
    let team = Team::new().await;
    let rollout = json!({"value": 2, "from": 0, "share": 5});
    for (key, operation) in [
        ("limit", json!({"op": "set", "key": "limit", "value": 2})),
        ("limit", json!({"op": "set", "key": "rollout/limit", "value": rollout})),
        ("greet", json!({"op": "delete", "key": "greet"})),
    ] {
        let base = format!("/api/v1/configs/shop%2Fapp/{key}");
        team.node.put_as(ROOT, &base, &json!({"value": 1})).await;
        let proposal = team.propose("ada", json!([operation])).await.expect(201);
        assert_eq!(proposal["outdated"], json!([]));
        team.node.put_as(ROOT, &base, &json!({"value": "hotfix"})).await.expect(200);
        team.decide("ben", &proposal_path(&proposal), "approve")
            .await
            .problem(409, "VERSION_CONFLICT");
        assert_eq!(team.get(&proposal_path(&proposal)).await.json()["outdated"], json!([key]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abort_proposal_is_outdated_by_new_value_but_not_by_step() {
    let team = Team::new().await;
    let path = "/api/v1/configs/shop%2Fapp/rollout%2Fgreet";
    for (first, later, status) in [("hi", "hi", 200), ("howdy", "hey", 409)] {
        team.put(path, json!({"value": first, "from": 1, "share": 5})).await.expect(201);
        let abort = json!([{"op": "delete", "key": "rollout/greet"}]);
        let proposal = proposal_path(&team.propose("ada", abort).await.expect(201));
        team.put(path, json!({"value": later, "from": 1, "share": 50})).await.expect(200);
        team.decide("ben", &proposal, "approve").await.expect(status);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applies_policies_of_inheriting_environments() {
    let team = Team::new().await;
    team.put(POLICY, json!({"approvals": 2, "checks": ["evals"]})).await.expect(201);
    let body = json!({"comment": "why", "operations": greet("hi")});
    for (env, missing) in
        [("base", json!(["evals", "2 approvals"])), ("staging", json!(["1 approval"]))]
    {
        let proposal = team.node.post_as(ROOT, &format!("{CHANGES}?env={env}"), &body).await;
        assert_eq!(proposal.expect(201)["waits_for"], missing, "{env}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_cannot_recreate_secret_as_plaintext() {
    let team = Team::new().await;
    let entry = "/api/v1/configs/shop%2Fapp/key";
    let operations = json!([{"op": "set", "key": "key", "value": "plain"}]);
    let earlier = proposal_path(&team.propose("ada", operations.clone()).await.expect(201));
    let secret = json!({"value": "sk-1", "secret": true, "env": "production"});
    team.node.put_as(ROOT, entry, &secret).await.expect(201);
    team.node.delete_as(ROOT, &format!("{entry}?env=production")).await.expect(204);
    team.decide("ben", &earlier, "approve").await.problem(409, "VERSION_CONFLICT");
    team.propose("al", operations).await.problem(400, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_state_ignores_comment_text() {
    let team = Team::new().await;
    let (deleted, applied) = (team.new_proposal().await, team.new_proposal().await);
    let id = deleted.rsplit('/').next().unwrap();
    let path = format!(
        "/api/v1/configs/shop%2Fapp%2F.changes/{id}?env=production&comment=approved+by+phone"
    );
    team.node.call(with_token(Method::DELETE, &path, ROOT, "")).await.expect(204);
    has(&team.decide("ben", &applied, "approve").await.expect(200), json!({"state": "done"}));
    for later_value in 0..3 {
        let declined = json!({"state": "declined", "decision": "approved by phone"});
        has(&team.get(&deleted).await.expect(200), declined);
        has(&team.get(&applied).await.expect(200), json!({"state": "done"}));
        team.put(ENTRY, json!(later_value)).await.expect(200);
    }
    // Push the applied version out of the history, which keeps 100 versions by default.
    for later_value in 0..100 {
        team.put(ENTRY, json!(later_value)).await.expect(200);
    }
    has(&team.get(&applied).await.expect(200), json!({"state": "done"}));
}

/// The 0.6 CLI and SDKs match these phrases in error messages. New code should use the structured
/// fields instead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_keep_the_phrases_that_released_clients_match() {
    let team = Team::new().await;
    let send = async |method, path: &str, caller: &str, body: Value| {
        team.node.call_as(method, path, &team.tokens[caller].1, &body).await
    };
    // The CLI suggests `--propose`.
    for (action, method, path, body) in [
        ("write", Method::PUT, ENTRY.to_owned(), json!({"value": 1})),
        ("delete", Method::DELETE, ENTRY.to_owned(), Value::Null),
        ("rollback", Method::POST, format!("{ENTRY}/rollback/1"), json!({})),
    ] {
        let problem = send(method, &path, "viewer", body).await.expect(403);
        assert!(detail(&problem).contains(&format!(": {action} in namespace")), "{problem}");
        assert_eq!(problem["action"], action);
    }
    // `llm-config import` reports the key of the rejected operation.
    let get = |key| json!({"op": "get", "namespace": "shop", "key": key});
    let txn = json!({"success": [get("greet"), get("")]});
    let problem = send(Method::POST, "/api/v1/txn", "editor", txn).await.expect(400);
    assert_contains(detail(&problem), "success[1]");
    assert_eq!(problem["field"], "success[1].key");
    // The Python and Node SDKs detect a missing route.
    let problem = team.get(&format!("{CHANGES}/id/unknown")).await.expect(404);
    assert_contains(detail(&problem), "there is no path");
    // They also detect query parameters that an older server does not support.
    let problem = team.get("/api/v1/resolve/shop?unknown=1").await.expect(400);
    assert!(detail(&problem).starts_with("unknown: is not a query parameter"), "{problem}");
}
