//! Reverts, promotions and reviews, which all show the service's plan.

use super::*;

const REVERT: &str = "/console/revert?revision=2";

#[tokio::test(flavor = "multi_thread")]
async fn reverts_exactly_the_plan_that_was_shown() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for limit in [100, 0] {
        let sets: Vec<_> = (0..60).map(|n| set_op(&format!("k{n:02}"), json!(limit))).collect();
        node.post("/api/v1/txn", json!({"success": sets})).await.expect(200);
    }
    let page = user.open("/console/revision?revision=2").await;
    let changes = |page: &str| page.matches("<code>100</code> → <code>0</code>").count();
    assert_eq!([changes(&page), changes(&user.open(&href(&page, "Next page")).await)], [50, 10]);
    let outdated = user.open(&href(&page, "Revert")).await;

    node.put("/api/v1/configs/app/k59", json!({"value": 7})).await.expect(200);
    assert_contains(&user.open("/console/").await, "<code>0</code> → <code>7</code>");
    assert_eq!(user.press(&outdated, "do=save", &[]).await.status, 409);
    let page = user.open(REVERT).await;
    contains_all(&page, &[">k59<", "Accept 1 conflict", "60 keys"]);
    assert_eq!(user.press(&page, "do=save", &[]).await.status, 409);
    node.put("/api/v1/configs/app/k59", json!({"value": 8})).await.expect(200);
    assert_eq!(user.press(&accept_conflicts(&page), "do=save", &[]).await.status, 409);

    let page = accept_conflicts(&user.open(REVERT).await);
    for _ in 0..2 {
        let response = user.press(&page, "do=save", &[]).await;
        assert_eq!(response.header("location"), "/console/revision?revision=5&saved=1");
    }
    assert_eq!(value(&node, "/api/v1/configs/app/k59").await, 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn production_reviewer_approves_a_revert_in_base() {
    let node = secured().await;
    for limit in [100, 0] {
        node.put_as(ROOT, GREETING, &json!({"value": limit})).await;
    }
    protect_production(&node).await;
    let editor = User::signed_in(&node, &node.make_token("editor", json!({})).await.1).await;
    let page = editor.open(REVERT).await;
    assert_eq!(actions(&page), ["propose"]);
    let proposal = editor.press(&page, "do=propose", &[]).await;

    let approve = json!({"actions": ["approve"], "environments": ["production"]});
    let role = json!({"grants": [{"actions": ["read"]}, approve]});
    node.put_as(ROOT, "/api/v1/auth/roles/release", &role).await.expect(200);
    let reviewer = User::signed_in(&node, &node.make_token("release", json!({})).await.1).await;
    let page = reviewer.open(proposal.header("location")).await;
    contains_all(&page, &[">production<", "<code>0</code> → <code>100</code>", "test release"]);
    assert_eq!(actions(&page), ["approve", "decline"]);
    reviewer.confirm(&page, "do=approve", &[], "Approve and apply").await;
    assert_eq!(node.get_as(ROOT, GREETING).await.json()["value"], 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn promotes_deletions_only_when_selected() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/greeting", "staging", json!("hi")).await;
    node.create("app/old", "production", json!(1)).await;
    assert_eq!(user.send(Method::POST, "/console/promote/app", "prune=1").await.status, 400);
    for (link, status) in [("Promote all…", 200), ("Promote all, with 1 deletion…", 404)] {
        let review = user.open(&href(&user.open("/console/compare/app").await, link)).await;
        assert_eq!(user.press(&accept_conflicts(&review), "do=save", &[]).await.status, 303);
        assert_eq!(value(&node, &format!("{GREETING}?env=production")).await, "hi");
        assert_eq!(node.get("/api/v1/configs/app/old?env=production").await.status, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_shows_schema_violations_instead_of_buttons() {
    let node = single_node().await;
    node.create("app/limit", "staging", json!(9)).await;
    node.put("/api/v1/schemas/app/limit", json!({"schema": {"maximum": 5}})).await.expect(201);
    let page = User::anonymous(&node).open("/console/promote/app?key=limit").await;
    contains_all(&page, &["Error: ", "maximum"]);
    assert!(actions(&page).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_over_a_hotfix_requires_confirmation() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    let resume = async |hotfix: &str| {
        node.put(GREETING, json!({"value": hotfix})).await.expect(200);
        let page = user.press(&user.open(ROLLOUT_PAGE).await, "do=resume", &[]).await.text();
        assert_contains(&page, &format!("<del>{hotfix}</del>"));
        page
    };
    let pages = [(resume("first").await, "paused"), (resume("second").await, "running")];
    for (page, state) in pages {
        user.press(&page, "Resume anyway", &[]).await;
        assert_eq!(node.get(ROLLOUT).await.json()["state"], state);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rotates_a_protected_secret_and_hides_its_earlier_plaintext() {
    let node = secured().await;
    for secret in [false, true] {
        node.put_as(ROOT, GREETING, &json!({"value": "sk-planted", "secret": secret})).await;
    }
    protect_production(&node).await;
    let editor = User::signed_in(&node, &node.make_token("editor", json!({})).await.1).await;
    for path in ["", "revision?revision=1", "revision?revision=2"] {
        assert!(!editor.open(&format!("/console/{path}")).await.contains("planted"), "{path}");
    }
    let page = editor.open("/console/edit/app/greeting").await;
    assert!(!page.contains("bypass"), "{page}");
    assert_eq!(editor.press(&page, "do=save", &[("whole-text", "sk-new")]).await.status, 303);
    let page = editor.open("/console/edit/app/other?kind=secret").await;
    assert_contains(&page, "requires the bypass permission");
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_of_a_first_version_aborts_its_rollout() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    let page = user.open("/console/rollback/app/greeting").await;
    assert_contains(&page, "aborts rollout 1");
    assert_eq!(user.press(&page, "do=save", &[]).await.status, 303);
    assert_eq!(node.get(GREETING).await.status, 404);
    assert_eq!(node.get(ROLLOUT).await.json()["state"], "aborted");
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_an_export_through_a_plan() {
    let node = secured().await;
    for (key, body) in [
        ("limit", json!({"value": 1, "description": "kept"})),
        ("old", json!({"value": 1})),
        ("rollout%2Fold", json!({"value": {"value": 2, "from": 1, "share": 5}})),
        ("key", json!({"value": "hidden", "secret": true})),
    ] {
        node.put_as(ROOT, &format!("/api/v1/configs/app/{key}"), &body).await.expect(201);
    }
    let user = User::signed_in(&node, ROOT).await;
    let export = user.send(Method::GET, "/console/export/app?env=base", "").await;
    assert_eq!(export.json(), json!({"limit": 1, "old": 1}));
    let form = user.open("/console/import/app").await;
    let form = form.replace(r#"name="replace" value="1""#, r#"name="replace" value="1" checked"#);
    let review = async |document: &str| {
        user.press(&form, "do=review", &[("document", document)]).await.text()
    };
    assert_contains(&review(&export.text()).await, "There is nothing to change");
    for (document, problem) in [
        (r#"{"a": 1,}"#, "invalid JSON"),
        (r#"{"a": 1, "a": 2}"#, "duplicate key"),
        (r#"{"new": "********"}"#, "is a masked secret"),
        (r#"{"model": {"api_key": "x"}}"#, "cannot encrypt"),
        ("A=1\nB_PASSWORD=pa$A", "is ambiguous: variables are not expanded unless you select"),
    ] {
        assert_contains(&review(document).await, problem);
    }
    let page = review("\u{feff}{\"limit\": 2.50, \"prompt/a\": \"Hi\"}").await;
    assert_eq!(user.press(&page, "Import into base", &[]).await.status.as_u16(), 303);
    let items = node.get_as(ROOT, "/api/v1/configs/app").await.expect(200)["items"].take();
    assert_eq!(column(&items, "key"), ["key", "limit", "prompt/a"]);
    assert_eq!(items[1]["description"], "kept");
    let prompts = user.open("/console/prompts").await;
    assert!(prompts.contains("prompt/a") && !prompts.contains(">limit<"));
}

#[tokio::test(flavor = "multi_thread")]
async fn second_rollback_needs_a_confirmation() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for greeting in ["good", "bad"] {
        node.put(GREETING, json!({"value": greeting})).await;
    }
    for status in [303, 409] {
        let page = user.open("/console/rollback/app/greeting").await;
        assert_eq!(page.contains("withdrawn from base"), status == 409);
        assert_eq!(user.press(&page, "do=save", &[]).await.status, status);
        assert_eq!(value(&node, GREETING).await, "good");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_page_of_a_plan_has_every_warning() {
    let node = single_node().await;
    for limit in [json!(1), json!("1")] {
        let sets: Vec<_> = (0..60).map(|n| set_op(&format!("k{n:02}"), limit.clone())).collect();
        node.post("/api/v1/txn", json!({"success": sets})).await.expect(200);
    }
    let page = User::anonymous(&node).open(REVERT).await;
    assert_eq!(page.matches("from a string to a number").count(), 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_show_the_words_that_an_override_changed() {
    let node = secured().await;
    for (days, env) in [(30, "base"), (60, "production")] {
        let prompt = format!("{}Refund within {days} days.", "Be kind. ".repeat(20));
        node.put_as(ROOT, GREETING, &json!({"value": prompt, "env": env})).await.expect(201);
    }
    let user = User::signed_in(&node, ROOT).await;
    let paths =
        ["", "history/app?env=production", "e/app/greeting?env=production", "revision?revision=2"];
    for path in paths {
        let page = user.open(&format!("/console/{path}")).await;
        assert_contains(&page, "within <del>30</del> → <ins>60</ins> days.");
    }

    let secret = json!({"value": "hidden", "env": "production", "secret": true});
    node.put_as(ROOT, GREETING, &secret).await.expect(200);
    for path in paths {
        assert!(!user.open(&format!("/console/{path}")).await.contains("<ins>"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_label_edge_once_it_has_entries() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for (env, is_labeled) in [("production", false), ("edge", true)] {
        let path = format!("/api/v1/configs/app/in-{env}");
        node.put(&path, json!({"value": 1, "env": env})).await.expect(201);
        let page = user.open("/console/revision?revision=1").await;
        assert_eq!(page.contains(">edge<"), is_labeled, "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_page_skips_repeated_versions() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for greeting in ["good", "bad", "bad"] {
        node.put(GREETING, json!({"value": greeting})).await;
    }
    let page = user.open("/console/rollback/app/greeting").await;
    assert!(page.contains("The value from version 1 will be saved"));
    assert_eq!(user.press(&page, "do=save", &[]).await.status, 303);
    assert_eq!(value(&node, GREETING).await, "good");
}
