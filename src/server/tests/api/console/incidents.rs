//! Tests the list of an environment's changes in all namespaces, and the pages that revert them.

use llm_config_service::StartRolloutRequest;

use super::*;
use crate::support::rollouts::target;

const ALL: &str = "/api/v1/revisions/*?env=production";

/// Writes one transaction of `(namespace, environment, limit)` items. Returns its revision.
async fn set_limits(node: &Api, limits: &[(&str, &str, u64)]) -> u64 {
    let set = |(namespace, env, value): &(&str, &str, u64)| json!({"op": "set", "namespace": namespace, "env": env, "key": "limit", "value": value});
    let body = json!({"success": Vec::from_iter(limits.iter().map(set))});
    node.post_as(ROOT, "/api/v1/txn", &body).await.expect(200)["revision"].as_u64().unwrap()
}

/// Returns each item of a list of revisions as `REVISION NAMESPACE`.
fn places(page: &Value) -> Vec<String> {
    let place = |item: &Value| {
        format!("{} {}", item["revision"], item["effects"][0]["namespace"].as_str().unwrap())
    };
    page["items"].as_array().unwrap().iter().map(place).collect()
}

async fn limit(node: &Api, namespace: &str) -> Value {
    let path = format!("/api/v1/configs/{namespace}/limit?env=production");
    node.get_as(ROOT, &path).await.expect(200)["value"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_all_namespaces_newest_first_with_any_page_size() {
    let node = secured().await;
    set_limits(&node, &[("bank", "base", 1), ("gone", "production", 1), ("shop", "production", 1)])
        .await;
    set_limits(&node, &[("shop", "base", 2), ("bank", "staging", 2)]).await;
    set_limits(&node, &[("bank", "base", 3), ("shop", "production", 3)]).await;
    node.delete_as(ROOT, "/api/v1/configs/gone/limit?env=production").await;
    let proposal =
        json!({"comment": "why", "operations": [{"op": "set", "key": "limit", "value": 9}]});
    node.post_as(ROOT, "/api/v1/changes/shop?env=production", &proposal).await.expect(201);

    let expected = ["4 gone", "3 bank", "3 shop", "1 bank", "1 gone", "1 shop"];
    for size in 1..=expected.len() {
        let (mut listed, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = node.get_as(ROOT, &format!("{ALL}&limit={size}{cursor}")).await.expect(200);
            assert!(places(&page).len() <= size);
            listed.extend(places(&page));
            let Some(next) = page["next_cursor"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        assert_eq!(listed, expected, "pages of {size}");
    }
    let recent = node.get_as(ROOT, &format!("{ALL}&since=2")).await.expect(200);
    assert_eq!(places(&recent), expected[..3]);
    let future = node.get_as(ROOT, &format!("{ALL}&since=2999-01-01T00:00:00Z")).await.expect(200);
    assert_eq!(future["items"], json!([]));
    node.get_as(ROOT, "/api/v1/revisions/*?env=prod-xx").await.problem(400, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_only_what_the_caller_can_read() {
    let node = secured().await;
    set_limits(&node, &[("bank", "production", 1), ("shop", "base", 1)]).await;
    set_limits(&node, &[("bank", "production", 2)]).await;
    let scope = json!({"namespaces": ["shop"], "environments": ["production"]});
    let (_, token) = node.make_token("viewer", scope).await;
    let page = node.get_as(&token, &format!("{ALL}&limit=1")).await.expect(200);
    assert_eq!(places(&page), ["1 shop"]);
    assert_eq!(page["next_cursor"], Value::Null);
    node.get_as(&token, "/api/v1/revisions/*?env=staging").await.problem(403, "PERMISSION_DENIED");

    let history = User::signed_in(&node, &token).await.open("/console/history").await;
    assert_contains(&history, ">shop</a>");
    assert!(!history.contains("bank") && !history.contains("Revert"), "{history}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reverts_each_namespace_that_changed_since_a_revision() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    set_limits(
        &node,
        &[("bank", "production", 1), ("quiet", "base", 1), ("shop", "production", 1)],
    )
    .await;
    set_limits(&node, &[("bank", "production", 2), ("shop", "production", 2)]).await;
    assert_contains(&user.open("/console/").await, r#"action="/console/history""#);
    let changes = user.open("/console/history?env=production&since=1h").await;
    let mut list = href(&changes, "Revert all since");
    set_limits(&node, &[("shop", "production", 3)]).await;

    for namespace in ["bank", "shop"] {
        let namespaces = user.open(&list).await;
        assert!(!namespaces.contains("quiet"), "{namespaces}");
        let plan = user.open(&href(&namespaces, "Review revert")).await;
        let saved = user.press(&plan, "do=save", &[]).await;
        assert_eq!(limit(&node, namespace).await, 1);
        let saved = user.open(saved.header("location")).await;
        list = href(&saved, "Check the other namespaces in production");
    }
    assert_eq!(user.open(&list).await.matches("nothing left").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn revert_to_a_duration_is_pinned_and_follows_the_approval_policy() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    set_limits(&node, &[("shop", "production", 1)]).await;
    let policy = "/api/v1/policies/shop?env=production";
    node.put_as(ROOT, policy, &json!({"approvals": 1})).await.expect(204);

    let plan = user.open("/console/revert-to/shop?env=production&time=1h").await;
    contains_all(&plan, &["production was empty at", "Accept 1 conflict", "without approval"]);
    let (action, _) = form(&plan, "do=propose");
    assert!(action.contains("time=20") && action.ends_with('Z'), "{action}");
    let send = async |fields: &str| user.send(Method::POST, &action, fields).await;
    assert!(send("do=save&force=1").await.status.is_client_error());
    let proposed = send("do=propose&force=1&comment=undo").await;
    assert_contains(proposed.header("location"), "/console/change/shop/");
    assert_eq!(limit(&node, "shop").await, 1);
    assert_contains(send("do=save&force=1&bypass=outage").await.header("location"), "saved=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_time_says_what_is_expected() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for (path, message) in [
        ("history?since=yesterday", "since: expected a time in UTC"),
        ("history/shop?since=15", "or a duration such as"),
        ("revert-to?time=2999-01-01", "is in the future; times are in UTC"),
    ] {
        let response = user.send(Method::GET, &format!("/console/{path}"), "").await;
        assert_eq!(response.status, 400, "{path}");
        assert_contains(&response.text(), message);
    }
    assert_eq!(href(&user.open("/console/").await, "import a file"), "/console/import");
}

#[tokio::test(flavor = "multi_thread")]
async fn histories_show_typed_comments() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    node.post(&format!("{ROLLOUT}/promote"), json!({"comment": "ship it"})).await.expect(200);
    for page in ["", "history/app", "history", "e/app/greeting", "revision?revision=3"] {
        let page = user.open(&format!("/console/{page}")).await;
        assert!(page.contains("ship it") && !page.contains("for everybody"), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_in_right_to_left_text_keeps_its_direction() {
    let node = single_node().await;
    for days in [30, 60] {
        let text = format!("{} {days} يومًا", "يمكن استرداد المبلغ خلال ".repeat(8));
        node.put(GREETING, json!({"value": text})).await;
    }
    let page = User::anonymous(&node).open("/console/history/app").await;
    assert_contains(
        &page,
        r#"<span dir="ltr"><bdi><del>30</del></bdi> → <bdi><ins>60</ins></bdi></span>"#,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_reports_an_overdue_guarded_step() {
    let node = single_node().await;
    node.create("app/greeting", "base", json!("hello")).await;
    let request = StartRolloutRequest {
        target: target("app", "greeting", "base"),
        value: "\"hi\"".into(),
        every_seconds: Some(1),
        guarded: true,
        ..Default::default()
    };
    node.service.start_rollout(&node.context(), request).await.unwrap();
    let user = User::anonymous(&node);
    let overdue =
        async || Some(user.open("/console/").await).filter(|page| page.contains("Overdue: "));
    let page = wait_for("the banner", overdue).await;
    assert_contains(&page, "It is waiting for 20 successful uses");
    assert!(!page.contains("No problems found"), "{page}");
}
