//! Rollbacks, and confirmations for actions that reach all of production.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_steps_that_reach_all_production_users_need_confirmation() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/greeting", "base", json!("hello")).await;
    let rollout = json!({"value": "hi", "from": 0, "share": 5, "steps": [5, 50, 100]});
    for env in ["staging", "production"] {
        node.create("app/rollout%2Fgreeting", env, rollout.clone()).await;
        let status = async || node.get(&format!("{ROLLOUT}?env={env}")).await.json();
        for (button, label) in [
            ("do=advance", ""),
            ("do=advance", "Advance to 100%"),
            ("do=promote", "Promote to all users"),
        ] {
            let (page, before) =
                (user.open(&format!("{ROLLOUT_PAGE}?env={env}")).await, status().await);
            let mut response = user.press(&page, button, &[]).await;
            if env == "production" && !label.is_empty() {
                contains_all(&response.text(), &["in <strong>production", "hi</ins>"]);
                assert_eq!(status().await, before);
                response = user.press(&response.text(), label, &[]).await;
            }
            assert_eq!(response.status, 303, "{env} {button}");
        }
        assert_eq!(status().await["state"], "promoted");
        let undo = user.open(&href(&user.open("/console/").await, "Revert")).await;
        contains_all(&undo, &["<del>hi</del>", "After: inherited from base"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_back_a_new_override_restores_the_inherited_value() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/greeting", "base", json!("be kind")).await;
    assert!(!user.open("/console/e/app/greeting").await.contains("Roll back"));
    // In the second round, the previous version is a deletion.
    for _ in 0..2 {
        node.create("app/greeting", "production", json!("be curt")).await;
        let entry = user.open("/console/e/app/greeting?env=production").await;
        let preview = user.open(&href(&entry, "Roll back")).await;
        contains_all(
            &preview,
            &["<del>curt</del>", "<ins>kind</ins>", "After: inherited from base"],
        );
        user.press(&preview, "Delete", &[]).await;
        assert_eq!(
            value(&node, &format!("{GREETING}?env=production&resolve=true")).await,
            "be kind"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_respects_policies_and_concurrent_writes() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    let put = async |value: u32| node.put_as(ROOT, GREETING, &json!({"value": value})).await;
    let path = "/console/rollback/app/greeting?version=1";
    put(1).await;
    put(2).await;
    let outdated = admin.open(path).await;
    put(3).await;
    assert_eq!(admin.press(&outdated, "Roll back to version 1", &[]).await.status, 409);

    node.put_as(ROOT, "/api/v1/policies/app?env=production", &json!({"approvals": 1}))
        .await
        .expect(204);
    let editor = User::signed_in(&node, &node.make_token("editor", json!({})).await.1).await;
    let page = editor.open(path).await;
    assert!(!page.contains(">Roll back to version 1<"));
    let proposal =
        admin.open(editor.press(&page, "do=propose", &[]).await.header("location")).await;
    let confirmation = admin.press(&proposal, "do=approve", &[]).await.text();
    assert_eq!(node.get_as(ROOT, GREETING).await.json()["value"], 3);
    admin.press(&confirmation, "Approve and apply", &[]).await;
    assert_eq!(node.get_as(ROOT, GREETING).await.json()["value"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_protected_entry_offers_bypass_or_explains_why_not() {
    let node = secured().await;
    node.put_as(ROOT, GREETING, &json!({"value": 1})).await.expect(201);
    node.put_as(ROOT, "/api/v1/policies/app?env=production", &json!({"approvals": 1}))
        .await
        .expect(204);
    let path = "/console/rollback/app/greeting";
    let open_as = async |role| {
        User::signed_in(&node, &node.make_token(role, json!({})).await.1).await.open(path).await
    };
    let page = open_as("viewer").await;
    let reason = page.split_once("You can't apply this directly").unwrap().1;
    assert_contains(reason.split_once("</p>").unwrap().0, "delete");
    // An editor can propose the removal, which is the usual way.
    let page = open_as("editor").await;
    assert_eq!(actions(&page), ["propose"]);
    assert!(!page.contains("permission"), "{page}");
    let admin = User::signed_in(&node, ROOT).await;
    admin.press(&admin.open(path).await, "Delete without approval", &[("bypass", "outage")]).await;
    node.get_as(ROOT, GREETING).await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn custom_environment_needs_confirmation_once_it_is_protected() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put("/api/v1/environments/prod-eu", "").await.expect(200);
    node.create("app/greeting", "base", json!("hello")).await;
    let rollout = json!({"value": "hi", "from": 0, "share": 5, "steps": [5, 100]});
    node.create("app/rollout%2Fgreeting", "prod-eu", rollout).await;
    let page = format!("{ROLLOUT_PAGE}?env=prod-eu");
    assert!(!user.open(&page).await.contains("needs_confirmation"));
    node.put("/api/v1/policies/app?env=prod-eu", json!({})).await.expect(204);
    assert_contains(&user.open(&page).await, "needs_confirmation");
}
