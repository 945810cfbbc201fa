//! Tests that diffs and effective policies take inheritance into account.

use crate::support::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diff_uses_the_inherited_values_that_the_caller_can_read() {
    let node = secured().await;
    for body in [json!({"value": 1}), json!({"value": 2, "env": "production"})] {
        node.put_as(ROOT, "/api/v1/configs/shop/k", &body).await.expect(201);
    }
    let path = "/api/v1/configs/shop/k/diff?env_from=staging&env_to=edge";
    let diff = node.get_as(ROOT, path).await.expect(200);
    assert_eq!([&diff["from"]["env"], &diff["to"]["env"]], ["base", "production"]);

    let grant = json!({"actions": ["read"], "environments": ["base", "staging", "edge"]});
    node.put_as(ROOT, "/api/v1/auth/roles/partial", &json!({"grants": [grant]})).await.expect(200);
    let (_, token) = node.make_token("partial", json!({})).await;
    node.get_as(&token, path).await.problem(404, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_lists_everyone_who_can_change_an_environment() {
    let node = secured().await;
    node.make_token("editor", json!({"name": "in all"})).await;
    for env in ["base", "staging", "production"] {
        node.make_token("editor", json!({"name": format!("in {env}"), "environments": [env]}))
            .await;
    }
    let own = json!({"value": 1, "env": "production"});
    node.put_as(ROOT, "/api/v1/configs/shop/own", &own).await.expect(201);
    node.put_as(ROOT, "/api/v1/policies/shop?env=production", &json!({})).await.expect(204);
    for (query, field, expected) in [
        ("production", "can_approve", "all production"),
        ("production", "can_approve_inherited", ""),
        ("production", "can_write", ""),
        ("production", "can_rotate_secrets", "all production"),
        ("production", "can_abort", "all base production"),
        ("staging", "can_abort", "all base production staging"),
        ("production", "can_change_schemas", "all"),
        ("edge", "can_approve_inherited", "production"),
        ("edge", "can_rotate_secrets", "all production"),
        ("staging", "can_approve", "all staging"),
        ("staging", "can_write", "all base staging"),
        ("staging", "can_rotate_secrets", "all base staging"),
        ("base", "can_approve", "all production"),
        ("base&key=own", "can_approve", "all base"),
    ] {
        let policy = node.get_as(ROOT, &format!("/api/v1/policies/shop?env={query}")).await.json();
        let names = policy[field].as_array().unwrap().iter();
        let names = names.filter_map(|name| name.as_str()?.strip_prefix("token in "));
        assert_eq!(names.collect::<Vec<_>>().join(" "), expected, "{field} in {query}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alert_needs_a_permission_in_the_protected_environment_that_serves_a_rollout() {
    let node = secured().await;
    node.put_as(ROOT, "/api/v1/environments/prod-eu", &json!({})).await.expect(200);
    for (key, env) in [("shared", "base"), ("eu", "base"), ("eu", "production")] {
        let path = format!("/api/v1/configs/shop/{key}");
        node.put_as(ROOT, &path, &json!({"value": 1, "env": env})).await.expect(201);
    }
    let rollout = json!({"value": 2, "steps": [100], "abort_on": [{"alertname": "Errors"}]});
    for key in ["shared", "eu"] {
        let path = format!("/api/v1/rollouts/shop/{key}/start");
        assert!(node.post_as(ROOT, &path, &rollout).await.status.is_success());
    }
    let policy = "/api/v1/policies/shop?env=prod-eu";
    node.put_as(ROOT, policy, &json!({})).await.expect(204);

    let alerts = json!({"alerts": [{"status": "firing", "labels": {"alertname": "Errors"}}]});
    for (env, aborted) in
        [("staging", json!([])), ("prod-eu", json!(["eu"])), ("production", json!(["shared"]))]
    {
        let fields = json!({"name": format!("in {env}"), "environments": [env]});
        let token = node.make_token("editor", fields).await.1;
        node.wait_until_token_accepted(&token).await;
        let path = format!("/api/v1/rollouts/shop/alerts?env={env}");
        assert_eq!(node.post_as(&token, &path, &alerts).await.expect(200)["aborted"], aborted);
    }
    let aborters = node.get_as(ROOT, policy).await.json()["can_abort"].to_string();
    contains_all(&aborters, &["in prod-eu", "in production"]);
    assert!(!aborters.contains("in staging"), "{aborters}");
}
