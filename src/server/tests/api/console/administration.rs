//! Roles, policies, schemas and the audit log.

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
    node.wait_until_upgraded().await;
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
