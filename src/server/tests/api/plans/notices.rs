//! Tests which notices a plan has, and that reviewers get them too.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reviewer_sees_the_notices_of_a_promotion() {
    let node = secured().await;
    let root = admin(&node);
    root.write("staging", json!({"aborted": "a", "canary": "a", "deleted": "a", "routine": "a"}))
        .await;
    root.apply(&promotion(), json!({})).await.expect(200);
    for (key, action) in [("aborted", "abort"), ("canary", "promote")] {
        root.start(key, "production").await;
        root.post(&format!("rollouts/team/{key}/{action}?env=production"), json!({}))
            .await
            .expect(200);
    }
    root.write("production", json!({"deleted": null, "own": "x"})).await;
    root.write("staging", json!({"aborted": "bad", "own": "b", "routine": "b"})).await;
    root.put("key", "staging", secret("test")).await.expect(201);

    let expected = [
        "conflict override canary",
        "conflict override deleted",
        "conflict override own",
        "conflict withdrawn aborted",
    ];
    let plan = root.plan(&promotion()).await;
    assert_eq!(topics(&plan), expected);
    assert_contains(&plan["notices"][0].to_string(), "promoted from rollout 1 by");
    let applied =
        root.apply(&promotion(), json!({"propose": "why", "force": true})).await.expect(200);
    let review =
        root.plan(&json!({"proposal": {"namespace": "*", "id": applied["proposal"]["id"]}})).await;
    assert_eq!(topics(&review), expected);
    assert_eq!(super::notices(&review, "skipped"), json!(["key"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn approved_undo_withdraws_a_value_only_for_those_who_can_read_it() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"k": 1})).await;
    root.write("production", json!({"k": 2})).await;
    let author = User::new(&node, "author", "read propose", "production").await;
    root.decide(&author.propose(&undo("k")).await, "approve").await.expect(200);

    let through_base = write("base", json!({"k": 2}));
    assert_eq!(topics(&root.plan(&through_base).await), ["warning withdrawn k"]);
    let tester = User::new(&node, "tester", "read write", "base").await;
    assert_eq!(tester.plan(&through_base).await["notices"], json!([]));
    let blind = User::new(&node, "blind", "rollback", "production").await;
    let problem = blind.apply(&undo("k"), json!({})).await.problem(409, "VERSION_CONFLICT");
    assert!(!detail(&problem).contains("author"), "{problem}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_to_base_cannot_guess_a_value_that_production_withdrew() {
    let node = secured().await;
    let root = admin(&node);
    root.write("production", json!({"k": 2})).await;
    root.apply(&undo("k"), json!({})).await.expect(200);
    root.write("staging", json!({"k": 2})).await;

    let guess = json!({"promote": {"namespace": "team", "from": "staging", "to": "base"}});
    assert_eq!(topics(&root.plan(&guess).await), ["conflict withdrawn k"]);
    let tester = User::new(&node, "tester", "read write", "base staging").await;
    assert_eq!(tester.plan(&guess).await["notices"], json!([]));
    tester.apply(&guess, json!({})).await.expect(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revert_of_a_default_and_its_override_adds_no_override() {
    let node = secured().await;
    let root = admin(&node);
    root.write("base", json!({"k": 1})).await;
    let sets = ["production", "base"].map(|env| operations(env, &json!({"k": 2}))[0].take());
    let written = root.post("txn", json!({"success": sets})).await.expect(200);
    root.apply(&json!({"revert": {"revision": written["revision"]}}), json!({})).await.expect(200);
    assert_eq!(root.served("production").await, json!({"k": 1}));
    assert_eq!(root.get("configs/team?env=production").await["items"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_warns_about_a_new_type_and_what_a_prompt_loses() {
    let node = secured().await;
    let root = admin(&node);
    let chat = |text: &str| json!({"messages": [{"role": "user", "content": text}]});
    let with_model = merged(chat("Hi"), &json!({"model": "m"}));
    for (old, new, expected) in [
        (json!("Hi {{a}}"), chat("Hi {{a}}"), Some("from a string to an object")),
        (with_model.clone(), chat("Hi"), Some("loses its model")),
        (json!("{{a}} {{b}}"), json!("{{a}}"), Some("no longer uses the variable b")),
        (chat("Hello"), with_model, None),
        (json!(1), json!(-0.5), None),
    ] {
        root.write("base", json!({"prompt/p": old})).await;
        let plan = root.plan(&write("base", json!({"prompt/p": new}))).await;
        assert_eq!(topics(&plan), Vec::from_iter(expected.map(|_| "warning type prompt/p")));
        assert_contains(&plan["notices"].to_string(), expected.unwrap_or("[]"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_predicts_whether_a_proposal_fits() {
    let node = secured().await;
    let root = admin(&node);
    let values = |length| Value::from_iter((0..300).map(|n| (format!("k{n}"), "x".repeat(length))));
    root.write("production", values(1)).await;
    root.write("staging", values(4_000)).await;
    assert_contains(
        root.plan(&promotion()).await["cannot_propose"].as_str().unwrap(),
        "operations",
    );

    // The operations fit, but not all of their notices.
    root.write("staging", values(3_100)).await;
    let applied =
        root.apply(&promotion(), json!({"propose": "why", "force": true})).await.expect(200);
    let review =
        root.plan(&json!({"proposal": {"namespace": "*", "id": applied["proposal"]["id"]}})).await;
    let omitted = 300 - topics(&review).len();
    assert_contains(&review["notices"].to_string(), &format!("too large to store {omitted} more"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_protected_from_undo_and_compared_on_import() {
    let node = secured().await;
    let root = admin(&node);
    root.put("key", "production", secret("leaked")).await.expect(201);
    root.put("key", "production", secret("new")).await.expect(200);
    root.apply(&undo("key"), json!({})).await.problem(409, "VERSION_CONFLICT");
    let mut import = write("production", json!({"key": "new"}));
    import["write"]["import"] = json!({});
    assert_eq!(root.apply(&import, json!({})).await.expect(200)["plan"]["unchanged"], 1);
    assert_contains(&root.get("audit?type=secret.compare").await.to_string(), "1 secrets compared");

    let applied = root.apply(&write("production", json!({"key": ""})), json!({})).await.expect(200);
    assert_eq!(topics(&applied["plan"]), ["warning empty key"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plaintext_warns_if_a_readable_environment_has_a_secret_with_that_key() {
    let node = secured().await;
    let root = admin(&node);
    let staging = User::new(&node, "stan", "read write", "base staging").await;
    root.put("gateway", "production", secret("old")).await.expect(201);
    let intent = write("base", json!({"gateway": "new", "other": "text"}));

    let plan = root.plan(&intent).await;
    assert_eq!(column(&plan["notices"], "topic"), ["plaintext", "hidden"]);
    assert_contains(&plan["notices"].to_string(), "is a secret in production");
    assert_eq!(staging.plan(&intent).await["notices"], json!([]));
    let number = root.plan(&write("base", json!({"gateway": 1}))).await;
    assert_eq!(column(&number["notices"], "topic"), ["hidden"]);
    root.write("production", json!({"gateway": null, "other": "text"})).await;
    assert_eq!(root.plan(&intent).await["notices"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applied_proposal_keeps_the_version_numbers_of_its_review() {
    let node = secured().await;
    let root = admin(&node);
    root.write("production", json!({"changed": "a", "recreated": "a"})).await;
    root.write("production", json!({"recreated": null})).await;
    root.write("staging", json!({"changed": "b", "new": "b", "recreated": "b"})).await;
    let author = User::new(&node, "author", "read propose", "production staging").await;
    let options = json!({"propose": "why", "force": true});
    let id = author.apply(&promotion(), options).await.expect(200)["proposal"]["id"].take();
    let versions = async || {
        let plan = root.plan(&json!({"proposal": {"namespace": "*", "id": id}})).await;
        let writes = plan["writes"].as_array().unwrap().iter();
        writes.map(|write| write["after"]["version"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(versions().await, [2, 1, 3]);

    root.decide(&id, "approve").await.expect(200);
    root.write("production", json!({"changed": "c", "new": "c", "recreated": "c"})).await;
    assert_eq!(versions().await, [2, 1, 3]);
}
