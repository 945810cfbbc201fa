//! Tests that a schema discloses nothing about a stored secret to a caller without `reveal`.

use super::*;

const EDITOR: &str = "read write delete rollback propose approve";
const ALL: &str = "base development staging production edge";

async fn put_schema(user: &User<'_>, schema: Value) {
    let body = json!({"schema": schema});
    assert!(user.0.put_as(&user.1, "/api/v1/schemas/team/key", &body).await.status.is_success());
}

fn rollback(version: u64) -> Value {
    json!({"rollback": {"namespace": "team", "key": "key", "version": version}})
}

/// Returns the actors of the records about secrets.
async fn secret_readers(node: &Api) -> Vec<Value> {
    let records = admin(node).get("audit?namespace=team&key=key").await["items"].take();
    let records = records.as_array().unwrap().iter();
    let about_secrets =
        records.filter(|record| record["type"].as_str().unwrap().starts_with("secret."));
    about_secrets.map(|record| record["actor"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_without_reveal_restores_a_secret_without_validation() {
    let node = &secured().await;
    let root = admin(node);
    let editor = User::new(node, "ed", EDITOR, ALL).await;
    root.put("key", "base", secret("sk-first")).await.expect(201);
    let rotation = root.put("key", "base", secret("sk-second")).await.expect(200);

    let mut plans = Vec::new();
    for pattern in ["^sk-f", "^sk-x"] {
        put_schema(&editor, json!({"pattern": pattern})).await;
        plans.push(editor.plan(&rollback(1)).await["notices"].take());
    }
    assert_eq!(plans[0], plans[1]);
    assert_contains(&plans[0].to_string(), "is not checked against its schema");

    let revert = json!({"revert": {"revision": rotation["revision"]}});
    editor.apply(&revert, json!({})).await.expect(200);
    editor.post("configs/team/key/rollback/1", json!({})).await.expect(200);
    assert_eq!(secret_readers(node).await, [""; 0]);
    assert_eq!(root.served("base").await, json!({"key": "sk-first"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validating_a_restored_secret_is_audited() {
    let node = &secured().await;
    let root = admin(node);
    root.put("key", "base", secret("sk-first")).await.expect(201);
    root.post("configs/team/key/rollback/1", json!({})).await.expect(200);
    assert_eq!(secret_readers(node).await, [""; 0], "the key has no schema");

    put_schema(&root, json!({"pattern": "^sk-x"})).await;
    assert_eq!(notices(&root.plan(&rollback(1)).await, "error"), json!(["key"]));
    root.apply(&rollback(1), json!({})).await.problem(422, "SCHEMA_VIOLATION");
    assert_eq!(secret_readers(node).await, ["bootstrap"; 2]);
}

/// With a reference, the result depends on other entries, which an editor can change at any time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposed_secret_is_only_validated_when_it_is_proposed() {
    let node = secured().await;
    let root = admin(&node);
    let editor = User::new(&node, "ed", EDITOR, ALL).await;
    put_schema(&root, json!({"x-entry": "allowed/"})).await;
    root.write("base", json!({"allowed/sk-first": 1})).await;
    let set = |value| {
        let set = json!({"op": "set", "namespace": "team", "key": "key"});
        json!({"write": {"operations": [merged(set, &secret(value))]}})
    };
    root.apply(&set("sk-other"), json!({"propose": "why"})).await.problem(422, "SCHEMA_VIOLATION");
    let id = root.propose(&set("sk-first")).await;

    editor.write("base", json!({"allowed/sk-first": null})).await;
    let review = json!({"proposal": {"namespace": "*", "id": id}});
    assert_eq!(editor.plan(&review).await["notices"], json!([]));
    assert_eq!(editor.decide(&id, "approve").await.expect(200)["state"], "done");
    assert_eq!(root.served("base").await, json!({"key": "sk-first"}));
}
