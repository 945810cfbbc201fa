//! Roles, tokens, policies, schemas and the audit log.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn edits_role_and_shows_effective_scope() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    let new = admin.open("/console/access?tab=roles&new=1").await;
    let input = [("name", "shop"), ("namespaces0", "shop, billing")];
    assert_contains(&admin.press(&new, "do=save-role", &input).await.text(), "Saved the role");
    contains_all(
        &admin.press(&new, "do=save-role", &input).await.text(),
        &["already exists", "shop, billing"],
    );
    node.make_token("shop", json!({"namespaces": ["shop/eu", "other"]})).await;
    assert_contains(
        &admin.open("/console/access").await,
        "read<small>shop/eu in all environments<",
    );

    let editor = admin.open("/console/access?tab=roles&edit=shop").await;
    admin.press(&editor, "do=save-role", &[("namespaces0", "billing")]).await;
    assert_contains(
        &admin.press(&editor, "do=save-role", &[]).await.text(),
        "changed after you opened it",
    );
    assert_contains(&admin.open("/console/access").await, ">None<");

    let roles = admin.open("/console/access?tab=roles").await;
    admin.confirm(&roles, "do=delete-role", &[], "Delete role").await;
    node.get_as(ROOT, "/api/v1/auth/roles/shop").await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn weakening_a_policy_needs_a_reason() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    let is_writable = async || {
        node.put_as(ROOT, GREETING, &json!({"value": 1, "env": "production"}))
            .await
            .status
            .is_success()
    };
    for path in ["/console/policy/app?env=production", "/console/policy/*?env=production"] {
        let page = admin.open(path).await;
        contains_all(
            &admin.press(&page, "do=save", &[("approvals", "two")]).await.text(),
            &["was not saved", "\"two\""],
        );
        let saved = admin.press(&page, "do=save", &[("approvals", "2")]).await;
        let page = admin.open(saved.header("location")).await;
        assert_contains(
            &admin.press(&page, "do=save", &[("approvals", "1")]).await.text(),
            "Lower requirements?",
        );
        let confirmation = admin.press(&page, "do=remove", &[]).await.text();
        admin.press(&confirmation, "Remove policy", &[("once", "")]).await;
        assert!(!is_writable().await);
        admin.press(&confirmation, "Remove policy", &[("bypass", "closed")]).await;
        assert!(is_writable().await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_schemas() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let new = user.open("/console/schemas/app?new=Custom").await;
    let invalid =
        user.press(&new, "do=save", &[("key", "greeting"), ("schema", "{oops")]).await.text();
    contains_all(&invalid, &["was not saved", "{oops</textarea>"]);
    user.press(&invalid, "do=save", &[("schema", r#"{"type": "string"}"#)]).await;
    let conflict = user.press(&new, "do=save", &[("key", "greeting")]).await.text();
    contains_all(&conflict, &["Saving again will replace it", "string</del>"]);
    node.put(GREETING, json!({"value": 1})).await.problem(422, "SCHEMA_VIOLATION");

    let redirect = user.send(Method::GET, "/console/schema/app/greeting", "").await;
    user.confirm(&user.open(redirect.header("location")).await, "do=delete", &[], "Delete schema")
        .await;
    node.put(GREETING, json!({"value": 1})).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_and_verifies_audit_log() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for value in 0..260 {
        node.put(GREETING, json!({"value": value})).await;
    }
    let page = user.open("/console/audit?type=config.set").await;
    let export = user.send(Method::GET, &href(&page, "Export matching records"), "").await.text();
    let records: Vec<Value> = export.lines().rev().map(|line| line.parse().unwrap()).collect();
    assert_eq!(records.len(), 260);
    assert_eq!(
        json!(records),
        node.get("/api/v1/audit?type=config.set&limit=1000").await.expect(200)["items"]
    );
    assert_contains(&user.press(&page, "Verify integrity", &[]).await.text(), "is intact");
}

#[tokio::test(flavor = "multi_thread")]
async fn points_out_permissions_that_fall_short() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    let submit = async |form| admin.send(Method::POST, "/console/access", form).await.text();
    let role = "do=save-role&name=on-call&grant=1&action0=read&action0=rollback&action0=audit&environment0=production";
    contains_all(
        &submit(role).await,
        &["without delete", "without read in base", "audit has no effect"],
    );
    assert_contains(
        &submit("do=create&name=a&role=on-call&environment=staging").await,
        "has no access",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn application_token_reads_one_environment_and_shares_its_role() {
    let node = secured().await;
    for (key, env) in [("inherited", "base"), ("other", "staging")] {
        let body = json!({"value": "hidden", "secret": true, "env": env});
        node.put_as(ROOT, &format!("/api/v1/configs/app/{key}"), &body).await.expect(201);
    }
    let admin = User::signed_in(&node, ROOT).await;
    let url = href(&admin.open("/console/access").await, "New application token");
    let form = admin.open(&url).await;
    let create = async |name, namespaces, environment| {
        let input = [("name", name), ("namespaces", namespaces), ("environment", environment)];
        admin.press(&form, "do=create-app", &input).await.text()
    };
    contains_all(&create("shop", "app", "").await, &["Failed to create", "value=\"shop\""]);
    assert_contains(&create("shop", " , ", "production").await, "at least one namespace");
    assert_contains(&create("shop", "*", "production").await, "Failed to create");

    let page = create("shop", "app, tenants/*", "production").await;
    let token = page.split_once("aria-label=\"new token\">").unwrap().1.split('<').next().unwrap();
    let values = node.get_as(token, "/api/v1/resolve/app?env=production&reveal=true").await;
    assert_eq!(values.expect(200)["values"], json!({"inherited": "hidden"}));
    node.get_as(token, "/api/v1/configs/app/other?env=staging").await.expect(403);
    node.put_as(token, GREETING, &json!({"value": 1, "env": "production"})).await.expect(403);
    assert_contains(&page, ">service<");
    assert_contains(&create("shop", "app", "production").await, "already been created");

    assert_contains(&create("rotated", "tenants app", "production").await, "Token created");
    let roles = node.get_as(ROOT, "/api/v1/auth/roles").await.expect(200).to_string();
    assert_eq!(roles.matches("\"app-").count(), 1, "{roles}");
}

#[tokio::test(flavor = "multi_thread")]
async fn application_token_needs_the_permissions_that_it_grants() {
    let node = secured().await;
    let grants = json!([
        {"actions": ["auth", "read"]},
        {"actions": ["reveal"], "environments": ["production"]},
    ]);
    let role = node.put_as(ROOT, "/api/v1/auth/roles/tokens", &json!({"grants": grants})).await;
    assert!(role.status.is_success(), "{}", role.text());
    let user = User::signed_in(&node, &node.make_token("tokens", json!({})).await.1).await;
    let form = user.open("/console/access?app=1").await;
    let input = [("name", "shop"), ("namespaces", "app"), ("environment", "production")];
    assert_contains(
        &user.press(&form, "do=create-app", &input).await.text(),
        "needs `reveal` in namespace app, environment base",
    );

    let editor = User::signed_in(&node, &node.make_token("editor", json!({})).await.1).await;
    assert_eq!(editor.send(Method::GET, "/console/access?app=1", "").await.status, 403);
    assert_eq!(editor.press(&form, "do=create-app", &input).await.status, 403);
}
