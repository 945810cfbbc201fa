//! Tests plans and the guards that follow their effects, in the namespace `team`.

mod guards;
mod hidden_writes;
mod hotfixes;
mod notices;
mod old_store;
mod proposed_promotions;
mod repeated_writes;
mod restored_secrets;
mod revert;
mod routine;
mod stored_notices;
mod unrenderable;

use crate::support::*;

/// One caller of a node.
struct User<'a>(&'a Api, String);

fn admin(node: &Api) -> User<'_> {
    User(node, ROOT.into())
}

impl<'a> User<'a> {
    /// Creates a token. `actions` and `environments` are separated by spaces.
    async fn new(node: &'a Api, name: &str, actions: &str, environments: &str) -> Self {
        let role = json!({"grants": [{"actions": Vec::from_iter(actions.split(' '))}]});
        assert!(
            node.put_as(ROOT, &format!("/api/v1/auth/roles/{name}"), &role)
                .await
                .status
                .is_success()
        );
        let scope = json!({"environments": Vec::from_iter(environments.split(' '))});
        let token = node.make_token(name, scope).await.1;
        node.wait_until_token_accepted(&token).await;
        Self(node, token)
    }

    async fn get(&self, path: &str) -> Value {
        self.0.get_as(&self.1, &format!("/api/v1/{path}")).await.expect(200)
    }

    async fn post(&self, path: &str, body: Value) -> TestResponse {
        self.0.post_as(&self.1, &format!("/api/v1/{path}"), &body).await
    }

    async fn put(&self, key: &str, env: &str, body: Value) -> TestResponse {
        self.0
            .put_as(
                &self.1,
                &format!("/api/v1/configs/team/{key}"),
                &merged(body, &json!({"env": env})),
            )
            .await
    }

    /// Writes the values in one transaction, and returns its revision. `null` deletes an entry.
    async fn write(&self, env: &str, values: Value) -> Value {
        self.post("txn", json!({"success": operations(env, &values)})).await.expect(200)["revision"]
            .take()
    }

    async fn start(&self, key: &str, env: &str) {
        let body = json!({"value": "bad", "steps": [100], "abort_on": [{"alertname": "Errors"}]});
        assert!(
            self.post(&format!("rollouts/team/{key}/start?env={env}"), body)
                .await
                .status
                .is_success()
        );
    }

    async fn protect(&self, env: &str) {
        let path = format!("/api/v1/policies/team?env={env}");
        assert_eq!(self.0.put_as(&self.1, &path, &json!({})).await.status, 204);
    }

    async fn served(&self, env: &str) -> Value {
        self.get(&format!("resolve/team?env={env}&reveal=true")).await["values"].take()
    }

    async fn plan(&self, intent: &Value) -> Value {
        self.post("plan", intent.clone()).await.expect(200)
    }

    async fn apply(&self, intent: &Value, options: Value) -> TestResponse {
        self.post("plan/apply", merged(json!({"plan": intent}), &options)).await
    }

    /// Applies a plan with a bypass, and returns the response.
    async fn bypass(&self, intent: &Value) -> Value {
        let authorization = format!("Bearer {}", self.1);
        let headers = [
            ("authorization", &*authorization),
            ("content-type", "application/json"),
            ("x-config-bypass", "outage"),
        ];
        let body = json!({"plan": intent}).to_string();
        self.0.fetch(Method::POST, "/api/v1/plan/apply", &headers, &body).await.expect(200)
    }

    async fn propose(&self, intent: &Value) -> Value {
        self.apply(intent, json!({"propose": "why"})).await.expect(200)["proposal"]["id"].take()
    }

    async fn decide(&self, id: &Value, decision: &str) -> TestResponse {
        self.post(&format!("changes/*/{}", id.as_str().unwrap()), json!({"decision": decision}))
            .await
    }
}

fn operations(env: &str, values: &Value) -> Value {
    let operation = |(key, value): (&String, &Value)| match value {
        Value::Null => json!({"op": "delete", "namespace": "team", "env": env, "key": key}),
        _ => json!({"op": "set", "namespace": "team", "env": env, "key": key, "value": value}),
    };
    values.as_object().unwrap().iter().map(operation).collect()
}

fn write(env: &str, values: Value) -> Value {
    json!({"write": {"operations": operations(env, &values)}})
}

fn secret(value: &str) -> Value {
    json!({"value": value, "secret": true})
}

fn promotion() -> Value {
    json!({"promote": {"namespace": "team", "from": "staging", "to": "production", "accept_routine": true}})
}

fn undo(key: &str) -> Value {
    json!({"rollback": {"namespace": "team", "env": "production", "key": key, "previous": true}})
}

/// Returns the kind, topic and key of each notice that has a topic.
fn topics(plan: &Value) -> Vec<String> {
    let notices =
        plan["notices"].as_array().unwrap().iter().filter(|notice| notice["topic"].is_string());
    notices
        .map(|notice| {
            ["kind", "topic", "key"].map(|field| notice[field].as_str().unwrap()).join(" ")
        })
        .collect()
}

/// Returns the keys of a plan's notices of one kind.
fn notices(plan: &Value, kind: &str) -> Value {
    let all = plan["notices"].as_array().unwrap().iter();
    all.filter(|notice| notice["kind"] == kind).map(|notice| notice["key"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_shows_only_what_the_caller_can_read() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"k": 1})).await;
    root.write("development", json!({"k": 2})).await;
    root.start("k", "production").await;
    root.protect("production").await;
    let intent = write("base", json!({"k": 3}));

    let plan = root.plan(&intent).await;
    assert_eq!(
        column(&plan["effects"], "environments"),
        [json!(["base", "staging"]), json!(["production", "edge"])]
    );
    assert_eq!(plan["effects"][1]["protected_environments"], json!(["production", "edge"]));
    assert_eq!((&plan["needs_approval"], notices(&plan, "warning")), (&json!(true), json!(["k"])));

    let plan = User::new(&node, "tester", "read", "staging").await.plan(&intent).await;
    assert_eq!(column(&plan["effects"], "environments"), [json!(["base", "staging"])]);
    assert_eq!(plan["notices"], json!([]));
    assert_contains(plan["missing_permission"].as_str().unwrap(), "write");
    let plan = User::new(&node, "blind", "write", "base").await.plan(&intent).await;
    assert_eq!([&plan["writes"], &plan["effects"]], [&json!([]); 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fingerprint_ignores_a_rollout_that_the_caller_can_neither_read_nor_abort() {
    let node = secured().await;
    let root = admin(&node);
    let staging = User::new(&node, "stan", "read rollback", "base staging").await;
    root.write("base", json!({"k": 1})).await;
    let rollback = json!({"rollback": {"namespace": "team", "key": "k", "version": 1}});
    let before = [staging.plan(&rollback).await, root.plan(&rollback).await];
    root.start("k", "production").await;
    assert_eq!(staging.plan(&rollback).await["fingerprint"], before[0]["fingerprint"]);
    assert_ne!(root.plan(&rollback).await["fingerprint"], before[1]["fingerprint"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_fails_if_the_plan_changed_and_replays_a_retry() {
    let node = secured().await;
    let (root, intent) = (admin(&node), write("production", json!({"k": null})));
    root.write("production", json!({"k": 1})).await;
    let seen = json!({"fingerprint": root.plan(&intent).await["fingerprint"]});
    root.write("base", json!({"k": 999})).await;
    root.apply(&intent, seen).await.problem(409, "VERSION_CONFLICT");

    let body = json!({"plan": intent, "fingerprint": root.plan(&intent).await["fingerprint"]});
    root.write("production", json!({"unrelated": 1})).await;
    let send = async || {
        node.call_idempotent(Method::POST, "/api/v1/plan/apply", "once", &body).await.expect(200)
    };
    let (first, retry) = (send().await, send().await);
    assert_eq!(
        (&first["revision"], &first["plan"]["writes"]),
        (&retry["revision"], &retry["plan"]["writes"])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_ships_inherited_values_but_no_secrets() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"model": "new", "same": 1})).await;
    root.write("staging", json!({"key": "placeholder"})).await;
    root.put("added", "staging", json!({"value": 1, "description": "d", "tags": ["t"]}))
        .await
        .expect(201);
    root.write("production", json!({"model": "old", "extra": 1})).await;
    root.put("key", "production", secret("live")).await.expect(201);
    let promote = |prune| json!({"promote": {"namespace": "team", "from": "staging", "to": "production", "prune": prune}});

    assert_eq!(notices(&root.plan(&promote(false)).await, "skipped"), json!(["extra", "key"]));
    assert_eq!(notices(&root.plan(&promote(true)).await, "conflict"), json!(["extra", "model"]));
    let mut named = promote(false);
    named["promote"]["keys"] = json!(["added", "key"]);
    root.apply(&named, json!({"force": true})).await.problem(400, "INVALID_ARGUMENT");
    root.apply(&promote(true), json!({})).await.problem(409, "VERSION_CONFLICT");
    root.apply(&promote(true), json!({"force": true})).await.expect(200);
    assert_eq!(
        root.served("production").await,
        json!({"added": 1, "key": "live", "model": "new", "same": 1})
    );
    let added = root.get("configs/team/added?env=production").await;
    assert_eq!((&added["description"], &added["tags"]), (&json!("d"), &json!(["t"])));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_supersedes_only_its_authors_overlapping_imports() {
    let node = secured().await;
    let (root, ci) = (admin(&node), User::new(&node, "ci", "read propose", "base").await);
    let import = |values: Value, keys: Value| json!({"write": {"operations": operations("base", &values), "import_scope": {"namespace": "team", "keys": keys}}});
    let added = import(json!({"new": 1}), json!(["limit", "new"]));
    let reverted = ci.propose(&added).await;
    assert_eq!(ci.propose(&added).await, reverted);
    root.propose(&added).await;
    ci.propose(&import(json!({"other": 1}), json!(["other"]))).await;
    ci.propose(&write("base", json!({"limit": 1}))).await;

    let result = ci.apply(&import(json!({}), json!(["limit"])), json!({"propose": "sync"})).await;
    assert_eq!(result.expect(200)["plan"]["supersedes"], json!([reverted]));
    assert_eq!(column(&root.get("changes/team").await["items"], "id").len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_warns_when_more_users_need_a_new_variable() {
    let node = secured().await;
    let root = admin(&node);
    let prompt = |text: &str| json!({"messages": [{"role": "user", "content": text}]});
    let added = async |intent: Value| {
        let lists = column(&root.plan(&intent).await["notices"], "new_variables");
        Value::from_iter(lists.iter().flat_map(|names| names.as_array().unwrap().clone()))
    };
    root.write("base", json!({"p": prompt("{{a}} {{b}}")})).await;
    for (values, expected) in [
        (json!({"p": prompt("{{a}} {{c}} {{c}}")}), json!(["c"])),
        (json!({"p": {"messages": [{"type": "placeholder", "name": "a"}]}}), json!(["a"])),
        (json!({"p": prompt(r"{{a}} \{{c}}")}), json!([])),
        (json!({"new": prompt("{{c}}")}), json!([])),
    ] {
        assert_eq!(added(write("production", values)).await, expected);
    }

    root.post("rollouts/team/p/start", json!({"value": prompt("{{c}}")})).await.expect(200);
    for (action, warns) in
        [("advance", true), ("promote", true), ("pause", false), ("abort", false)]
    {
        let update = json!({"update_rollout": {"namespace": "team", "key": "p", "action": action}});
        assert_eq!(added(update).await == json!(["c"]), warns, "{action}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_reports_a_failure_without_a_quorum() {
    let cluster = Cluster::start(2, |_| ()).await;
    let node = cluster.leader().await;
    node.create("team/k", "base", json!(1)).await;
    cluster.others(node)[0].stop().await;
    wait_until("the quorum is lost", async || !node.service.replica().status().has_quorum).await;
    node.post("/api/v1/plan", write("base", json!({"k": null}))).await.expect(200);
    node.post("/api/v1/plan", write("base", json!({"absent": null}))).await.expect(404);
}
