//! Lists, filters and counts show what an environment serves.

use super::*;

fn long_prompt(days: u32) -> Value {
    let filler = "Be kind to every customer. ".repeat(20);
    json!(format!("{filler}Refund within {days} days. {filler}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_and_counts_follow_inheritance() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/prompt%2Fkept", "base", json!("gpt-4o")).await;
    let replaced = json!({"value": "gpt-4o", "description": "legacy"});
    node.put("/api/v1/configs/app/prompt%2Freplaced", replaced).await.expect(201);
    node.create("app/prompt%2Freplaced", "production", json!("claude")).await;
    let rollout = json!({"value": "gpt-4o-mini", "from": 1, "share": 5});
    node.create("app/rollout%2Fprompt%2Freplaced", "base", rollout).await;

    for path in ["search?all=1&env=production", "search?env=edge", "prompts?env=production"] {
        let page = user.open(&format!("/console/{path}&q=gpt-4o")).await;
        contains_all(&page, &[">prompt/kept<", "Inherited from base"]);
        assert!(!page.contains("prompt/replaced"), "{path}: {page}");
    }
    let candidates = "/console/search?q=gpt-4o-mini";
    assert_contains(&user.open(&format!("{candidates}&env=staging")).await, "1 result");
    assert_contains(&user.open(candidates).await, "to see 1 more result");
    let filtered = user.open("/console/ns/app?env=production&contains=legacy").await;
    assert_contains(&filtered, "No entries match");
    contains_all(&user.open("/console/namespaces").await, &["2 in base", "2 in production"]);
    let production = user.open("/console/ns/app?env=production&check=1").await;
    assert_contains(&production, "Validated 2 values in production");
    assert!(!production.contains("rollout@"), "{production}");
    assert_contains(&user.open("/console/ns/app?env=staging").await, "rollout@1 at 5%");
    let transfer = user.open("/console/import/app?env=production").await;
    contains_all(&transfer, &["omitted by default", "2 in staging", "1 in production"]);
    assert!(!transfer.contains(" checked"), "{transfer}");
    let export = user.send(Method::GET, "/console/export/app?env=production&resolve=1", "").await;
    assert_eq!(export.json(), json!({"prompt/kept": "gpt-4o", "prompt/replaced": "claude"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn inherited_entries_require_permission_to_resolve() {
    let node = secured().await;
    node.put_as(ROOT, "/api/v1/configs/app/prompt%2Fa", &json!({"value": "hi"})).await.expect(201);
    for environment in ["base", "production"] {
        let role = json!({"grants": [{"actions": ["read"], "environments": [environment]}]});
        node.put_as(ROOT, &format!("/api/v1/auth/roles/{environment}"), &role).await.expect(200);
    }
    for (role, scope, is_visible) in [
        ("viewer", json!({"environments": ["production"]}), true),
        ("production", json!({}), false),
        ("base", json!({}), false),
    ] {
        let token = node.make_token(role, scope).await.1;
        node.wait_until_token_accepted(&token).await;
        let user = User::signed_in(&node, &token).await;
        for path in ["search?q=hi&env=production", "prompts?env=production"] {
            let page = user.open(&format!("/console/{path}")).await;
            assert_eq!(page.contains(">prompt/a<"), is_visible, "{role}: {path}");
        }
        let page = user.open("/console/namespaces").await;
        assert_eq!(page.contains("1 in production"), is_visible, "{role}");
        if role == "production" {
            let page = user.open("/console/ns/app?env=production&check=1").await;
            assert_contains(&page, "Skipped any values that production inherits from base");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_prompt_has_one_row_across_pages() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for (env, numbers) in [("base", 0..110), ("production", 60..130)] {
        let set =
            |n: u32| merged(set_op(&format!("prompt/p{n:03}"), json!("hi")), &json!({"env": env}));
        let sets: Vec<_> = numbers.map(set).collect();
        node.post("/api/v1/txn", json!({"success": sets})).await.expect(200);
    }
    for path in ["prompts", "prompts?env=production", "search?q=hi&env=production"] {
        let first = user.open(&format!("/console/{path}")).await;
        let second = user.open(&href(&first, "Next page")).await;
        let both = first + &second;
        for n in 0..130 {
            assert_eq!(both.matches(&format!(">prompt/p{n:03}<")).count(), 1, "{path}: {n}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn matrix_shows_differences_and_leaves_variants_to_the_entry() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for (env, days) in [("base", 30), ("staging", 60), ("production", 60)] {
        node.create("app/prompt%2Frefund", env, long_prompt(days)).await;
    }
    for path in ["/console/ns/app", "/console/prompts"] {
        let page = user.open(path).await;
        contains_all(&page, &["differs from base", "Refund within", "Same as staging<"]);
        assert!(!page.contains("Variant"), "{page}");
    }
    assert_contains(&user.open("/console/e/app/prompt%2Frefund?env=edge").await, ">production@1<");
}

#[tokio::test(flavor = "multi_thread")]
async fn matrix_does_not_compare_secrets() {
    let node = secured().await;
    for (env, value) in [("base", "one"), ("staging", "one"), ("production", "two")] {
        let body = json!({"value": value, "secret": true, "env": env});
        node.put_as(ROOT, "/api/v1/configs/app/key", &body).await.expect(201);
    }
    let page = User::signed_in(&node, ROOT).await.open("/console/ns/app").await;
    assert!(!page.contains("Same as") && !page.contains("differs from"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_show_trailing_spaces() {
    let node = single_node().await;
    node.create("app/model%20", "base", json!(1)).await;
    for path in ["", "ns/app", "search?q=model", "history/app", "e/app/model%20"] {
        let page = User::anonymous(&node).open(&format!("/console/{path}")).await;
        assert_contains(&page, r#"model<span class="sign">␣</span>"#);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_counts_are_lower_bounds() {
    let node = single_node().await;
    for env in ["base", "production"] {
        let set = |n: u32| merged(set_op(&format!("{env}{n}"), json!(1)), &json!({"env": env}));
        let sets: Vec<_> = (0..600).map(set).collect();
        node.post("/api/v1/txn", json!({"success": sets})).await.expect(200);
    }
    let page = User::anonymous(&node).open("/console/namespaces").await;
    contains_all(&page, &["600 in base", "1100+ in production"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn matrix_has_no_excerpt_for_large_values() {
    let node = single_node().await;
    for env in ["base", "production"] {
        node.create("app/large", env, json!("filler ".repeat(10_000) + env)).await;
    }
    let page = User::anonymous(&node).open("/console/ns/app").await;
    assert!(page.contains("differs from base") && !page.contains("filler"), "{page}");
}
