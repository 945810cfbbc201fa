//! Namespace and layer views.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn namespace_opens_on_all_environments() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let set = |n: usize| {
        let env = ["base", "staging", "production"][n % 3];
        merged(set_op(&format!("key-{n:03}"), json!(n)), &json!({"env": env}))
    };
    node.post("/api/v1/txn", json!({"success": (0..150).map(set).collect::<Vec<_>>()}))
        .await
        .expect(200);
    node.create("app/rollout%2Fkey-002", "production", json!({"value": 7, "from": 1, "share": 5}))
        .await;
    let first = user.open("/console/ns/app").await;
    assert_eq!(href(&first, "key-002"), "/console/e/app/key-002?env=production");
    contains_all(&first, &["Inherited from base", "Not set", "Rollout 1 of key-002"]);
    let second = user.open(&href(&first, "Next page")).await;
    assert_eq!([first, second].map(|page| page.matches(">key-").count()), [100, 50]);
}

#[tokio::test(flavor = "multi_thread")]
async fn resolves_layers() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/model", "production", json!("small")).await;
    node.create("app/limit", "production", json!(5)).await;
    node.create("acme/model", "base", json!("large")).await;
    let page = user.open("/console/layers?layers=acme,+amce,+app").await;
    assert_eq!(href(&page, "model"), "/console/e/acme/model?env=base");
    assert_eq!(href(&page, "limit"), "/console/e/app/limit?env=production");
    assert_contains(&page, "No values come from <code>amce<");
    assert_contains(&user.open("/console/layers?layers=a,b,c,d,e,f").await, "at most");
}

#[tokio::test(flavor = "multi_thread")]
async fn adds_an_environment_and_hides_it_until_it_is_used() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let page = user.open("/console/environments").await;
    assert_contains(
        &user.press(&page, "Add environment", &[("name", "Q A")]).await.text(),
        "lowercase",
    );
    user.press(&page, "Add environment", &[("name", "qa")]).await;
    node.create("app/model", "base", json!("small")).await;
    let has_tab = async || {
        let page = user.open("/console/ns/app").await;
        assert_contains(&page, "env=qa");
        page.split("Other environments").next().unwrap().contains("env=qa")
    };
    assert!(!has_tab().await);
    node.create("app/model", "qa", json!("large")).await;
    assert!(has_tab().await);
    let page = user.open("/console/environments").await;
    assert_contains(&user.press(&page, "Remove", &[]).await.text(), "the entries in app");
}
