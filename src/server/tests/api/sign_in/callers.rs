//! Tests who counts as a person, and as which person.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn service_account_never_counts_as_a_reviewer() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    bind(&node, "bot", "editor", json!({"user": "u-2"})).await;
    let proposal = propose(&node, ROOT).await;
    for claims in [
        json!({"email": "ci@shop.iam.gserviceaccount.com"}),
        json!({"sub": "u-2", "client_id": "u-2", "email": null}),
    ] {
        let approved = approve(&node, &issuer.token(&claims), &proposal).await.expect(200);
        assert_eq!(approved["waits_for"], json!(["evals", "2 approvals"]), "{claims}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn person_with_two_subjects_counts_once() {
    let (issuer, node) = start().await;
    // A token without a name claim only counts as a person if it has a user binding.
    let binding = json!({"kind": "user", "subject": "Ada@example.com", "roles": ["editor"]});
    node.put_as(ROOT, &format!("{BINDINGS}/ada"), &binding).await.expect(201);
    let signed_in = session(&node, &issuer, json!({})).await;
    let access_token = issuer.token(&json!({"sub": "Ada@example.com", "email": null}));
    let own = propose(&node, &access_token).await;
    assert_contains(&approve(&node, &signed_in, &own).await.text(), "their own proposal");
    let other = propose(&node, ROOT).await;
    approve(&node, &signed_in, &other).await.expect(200);
    assert_contains(&approve(&node, &access_token, &other).await.text(), "twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn whoami_says_how_an_approval_counts() {
    let (issuer, node) = start().await;
    let ada = session(&node, &issuer, json!({})).await;
    let create = async |creator: &str, body: Value| {
        let body = merged(json!({"name": "token", "roles": ["editor"]}), &body);
        let created = node.post_as(creator, TOKENS, &body).await.expect(201);
        created["token"].as_str().unwrap().to_owned()
    };
    for (token, kind, approval) in [
        (ada.clone(), "person", "reviewer"),
        (create(&ada, json!({})).await, "person", "none"),
        (issuer.token(&json!({"groups": ["viewer"]})), "person", "none"),
        (create(ROOT, json!({"service": true})).await, "service", "check"),
        (issuer.token(&json!({"sub": "u-2", "idtyp": "app"})), "service", "none"),
    ] {
        has(&node.get_as(&token, WHOAMI).await.json(), json!({"kind": kind, "approval": approval}));
    }
}

const REPOSITORY: &str = "repo:acme@1/shop@2:ref:refs/heads/main";

#[tokio::test(flavor = "multi_thread")]
async fn workflows_with_one_subject_are_distinct_callers() {
    let (issuer, node) = start_unbound().await;
    for name in ["evals", "sync"] {
        let fields = json!({"workload": REPOSITORY, "claims": {"job.file": name}});
        assert!(
            !bind(&node, name, "editor", fields).await["notes"].to_string().contains("same jobs")
        );
    }
    let [evals, sync, other] = ["evals", "sync", "other"]
        .map(|name| issuer.token(&json!({"sub": REPOSITORY, "job": {"file": name}})));
    assert_contains(&node.get_as(&other, WHOAMI).await.text(), "require other claims");
    let proposal = propose(&node, &sync).await;
    assert_contains(&approve(&node, &sync, &proposal).await.text(), "their own proposal");
    approve(&node, &evals, &proposal).await.expect(200);
    assert_eq!(node.get_as(ROOT, &proposal).await.json()["waits_for"], json!(["2 approvals"]));
    node.delete_as(ROOT, &format!("{BINDINGS}/evals")).await.expect(204);
    assert_contains(&node.get_as(ROOT, &proposal).await.json()["waits_for"].to_string(), "evals");
}

#[tokio::test(flavor = "multi_thread")]
async fn second_binding_cannot_silently_rename_a_required_check() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "evals", "editor", json!({"workload": REPOSITORY})).await;
    let policy = json!({"approvals": 1, "checks": ["evals"]});
    assert!(
        node.put_as(ROOT, "/api/v1/policies/shop?env=production", &policy)
            .await
            .status
            .is_success()
    );
    let deploy = json!({"name": "deploy", "roles": ["viewer"], "workload": REPOSITORY});
    node.post_as(ROOT, BINDINGS, &deploy).await.problem(409, "ACCESS_AT_RISK");
    let claims = json!({"claims": {"workflow": "deploy"}});
    node.post_as(ROOT, BINDINGS, &merged(deploy, &claims)).await.expect(201);
    for name in ["deploy", "evals"] {
        let job = issuer.token(&json!({"sub": REPOSITORY, "workflow": name}));
        assert_eq!(node.get_as(&job, WHOAMI).await.json()["name"], name);
    }
    let group = merged(json!({"name": "g", "roles": ["viewer"], "group": "g"}), &claims);
    assert_contains(&node.post_as(ROOT, BINDINGS, &group).await.text(), "only a workload binding");
}
