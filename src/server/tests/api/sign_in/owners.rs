//! Tests personal and service tokens, and who counts as a proposal's author.

use super::*;

async fn request_token(node: &Api, creator: &str, fields: Value) -> TestResponse {
    node.post_as(creator, TOKENS, &merged(json!({"name": "agent", "roles": ["editor"]}), &fields))
        .await
}

async fn create_token(node: &Api, creator: &str, fields: Value) -> String {
    request_token(node, creator, fields).await.expect(201)["token"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn users_manage_only_their_own_tokens() {
    let (issuer, node) = start().await;
    let ada = session(&node, &issuer, json!({})).await;
    let ben = session(&node, &issuer, json!({"sub": "u-2"})).await;
    let agent = create_token(&node, &ada, json!({})).await;
    assert_eq!(node.get_as(&agent, WHOAMI).await.json()["name"], "ada@example.com via agent");
    for (creator, fields, status) in [
        (&ada, json!({"roles": ["admin"]}), 403),
        (&ada, json!({"service": true}), 403),
        (&ada, json!({"subject": "ben"}), 400),
        (&ada, json!({"certificate": "ben"}), 403),
        (&ada, json!({"expires_in_seconds": 31 * 86_400}), 400),
        (&agent, json!({}), 403),
        (&issuer.token(&json!({})), json!({}), 403),
    ] {
        request_token(&node, creator, fields).await.expect(status);
    }
    let page = Browser::with_session(&ada).open(&node, "/console/access").await.text();
    assert!(page.contains("New token") && !page.contains("bootstrap"), "{page}");
    assert_eq!(node.get_as(&ben, TOKENS).await.json()["items"], json!([]));
    let listed = &node.get_as(&ada, TOKENS).await.json()["items"][0];
    assert!(listed["expires_at"].is_string());
    let path = format!("{TOKENS}/{}", listed["id"].as_str().unwrap());
    node.delete_as(&ben, &path).await.problem(404, "NOT_FOUND");
    node.delete_as(&ada, &path).await.expect(204);
    assert_eq!(role_of(&node, &agent).await, "none");

    for _ in 0..20 {
        create_token(&node, &ada, json!({})).await;
    }
    request_token(&node, &ada, json!({})).await.problem(400, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread")]
async fn personal_token_follows_its_owner() {
    let (issuer, node) = start().await;
    let ada = session(&node, &issuer, json!({})).await;
    let agent = create_token(&node, &ada, json!({})).await;
    for (group, role) in
        [("viewer", "viewer"), ("other", "none"), ("admin", "editor"), ("editor", "editor")]
    {
        Browser::default().sign_in(&node, &issuer, json!({"groups": [group]})).await;
        assert_eq!(role_of(&node, &agent).await, role, "{group}");
    }
    let user = json!({"user": "ada@example.com"});
    assert_eq!(
        node.post_as(ROOT, BLOCK, &user).await.expect(200)["disabled_tokens"],
        json!(["agent"])
    );
    for token in [&ada, &agent, &issuer.token(&json!({"email": null}))] {
        assert_eq!(role_of(&node, token).await, "none");
    }
    assert_sign_in_page(
        &Browser::default().sign_in(&node, &issuer, json!({})).await,
        401,
        "is blocked",
    );
    node.post_as(ROOT, UNBLOCK, &user).await.expect(200);
    assert_eq!([role_of(&node, &ada).await, role_of(&node, &agent).await], ["none", "editor"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn offboarding_an_administrator_does_not_silently_stop_applications() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "ada", "admin", json!({"user": "u-1"})).await;
    let ada = session(&node, &issuer, json!({})).await;
    let personal = create_token(&node, &ada, json!({"name": "checkout"})).await;
    let service = create_token(&node, &ada, json!({"service": true})).await;
    let user = json!({"user": "u-1"});
    for response in [
        node.post_as(ROOT, BLOCK, &user).await,
        node.delete_as(ROOT, &format!("{BINDINGS}/ada")).await,
    ] {
        assert_contains(
            &response.problem(409, "ACCESS_AT_RISK").to_string(),
            "including: checkout;",
        );
    }
    node.post_as(ROOT, &format!("{BLOCK}?force=true"), &user).await.expect(200);
    assert_eq!(
        [role_of(&node, &personal).await, role_of(&node, &service).await],
        ["none", "editor"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn authors_cannot_approve_with_another_credential() {
    let (issuer, node) = start().await;
    let ada = session(&node, &issuer, json!({"groups": ["admin"]})).await;
    let agent = create_token(&node, &ada, json!({"name": "carol", "roles": ["admin"]})).await;
    let nested = create_token(&node, &agent, json!({})).await;
    let credentials = [ada, agent, nested, issuer.token(&json!({"email": null}))];
    for author in &credentials {
        let proposal = propose(&node, author).await;
        for approver in &credentials {
            assert_contains(
                &approve(&node, approver, &proposal).await.text(),
                "their own proposal",
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unowned_token_is_the_person_with_its_name_or_mailbox() {
    let (issuer, node) = start().await;
    let alex = || create_token(&node, ROOT, json!({"name": "alex"}));
    let proposal = propose(&node, &alex().await).await;
    approve(&node, &alex().await, &proposal).await.problem(403, "PERMISSION_DENIED");
    let partner = issuer.token(&json!({"email": "alex@partner.example"}));
    approve(&node, &partner, &proposal).await.problem(403, "PERMISSION_DENIED");

    let proposal = propose(&node, &partner).await;
    approve(&node, &alex().await, &proposal).await.problem(403, "PERMISSION_DENIED");
    let namesake = issuer.token(&json!({"sub": "u-2", "email": "alex@example.com"}));
    approve(&node, &namesake, &proposal).await.expect(200);

    let proposal = propose(&node, ROOT).await;
    approve(&node, &partner, &proposal).await.expect(200);
    assert_contains(&approve(&node, &alex().await, &proposal).await.text(), "twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn provisioning_job_with_a_subject_token_creates_unowned_tokens() {
    let (issuer, node) = start_unbound().await;
    store_token(&node, subject_token("admin")).await;
    let app = create_token(&node, &issuer.token(&json!({})), json!({"name": "app"})).await;
    node.post_as(ROOT, BLOCK, &json!({"user": "u-1"})).await.expect(200);
    assert_eq!(node.get_as(&app, WHOAMI).await.expect(200)["name"], "app");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_people_count_and_only_assigned_names_are_checks() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    bind(&node, "evals", "editor", json!({"workload": "job"})).await;
    let ada = session(&node, &issuer, json!({})).await;
    let proposal = propose(&node, ROOT).await;
    let agent = create_token(&node, &ada, json!({"name": "evals"})).await;
    assert_contains(&approve(&node, &agent, &proposal).await.text(), "with a personal token");
    for (approver, missing) in [
        (
            create_token(&node, ROOT, json!({"service": true})).await,
            json!(["evals", "2 approvals"]),
        ),
        (issuer.token(&json!({"sub": "evals", "email": null})), json!(["evals", "2 approvals"])),
        (ada, json!(["evals", "1 approval"])),
        (issuer.token(&json!({"sub": "job"})), json!(["1 approval"])),
    ] {
        assert_eq!(approve(&node, &approver, &proposal).await.expect(200)["waits_for"], missing);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn development_binding_and_its_tokens_cannot_reveal_the_overridden_key() {
    let (issuer, node) = start_unbound().await;
    for (role, actions) in [("app", json!(["read", "reveal"])), ("issuer", json!(["auth"]))] {
        let body = json!({"grants": [{"actions": actions}]});
        node.put_as(ROOT, &format!("/api/v1/auth/roles/{role}"), &body).await.expect(200);
    }
    bind(&node, "app", "app", json!({"user": "u-1", "environments": ["development"]})).await;
    bind(&node, "issuer", "issuer", json!({"user": "u-1"})).await;
    for (key, env) in [("key", "base"), ("key", "development"), ("shared", "base")] {
        let secret = json!({"value": env, "secret": true, "env": env});
        node.put_as(ROOT, &format!("/api/v1/configs/app/{key}"), &secret).await.expect(201);
    }
    let ada = session(&node, &issuer, json!({})).await;
    let with_base = json!({"roles": ["app"], "environments": ["base", "development"]});
    request_token(&node, &ada, merged(json!({"service": true}), &with_base)).await.expect(403);
    let service = json!({"roles": ["app"], "environments": ["development"], "service": true});
    for token in
        [create_token(&node, &ada, with_base).await, create_token(&node, &ada, service).await, ada]
    {
        node.get_as(&token, "/api/v1/configs/app/key?reveal=true").await.expect(403);
        node.get_as(&token, "/api/v1/configs/app/shared?reveal=true").await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_with_one_name_have_separate_proposals() {
    let (issuer, node) = start_unbound().await;
    let role = json!({"grants": [{"actions": ["read", "propose"]}]});
    assert!(node.put_as(ROOT, "/api/v1/auth/roles/drafter", &role).await.status.is_success());
    bind(&node, "team", "drafter", json!({"group": "editor"})).await;
    let ada = session(&node, &issuer, json!({})).await;
    let proposal = propose(&node, &ada).await;

    let account = session(&node, &issuer, json!({"sub": "u-2"})).await;
    let token = create_token(&node, ROOT, json!({"name": "ada", "roles": ["drafter"]})).await;
    let decline = json!({"decision": "decline"});
    for namesake in [account, token] {
        assert_ne!(propose(&node, &namesake).await, proposal);
        node.post_as(&namesake, &proposal, &decline).await.problem(403, "PERMISSION_DENIED");
    }
    let renamed = session(&node, &issuer, json!({"email": "lovelace@example.com"})).await;
    assert_contains(&node.post_as(&renamed, &proposal, &decline).await.text(), "withdrawn by");
}
