//! Custom environments in a cluster and in the metrics.

use llm_config_domain::limits::CUSTOM_ENVIRONMENTS_MAX;

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn every_node_accepts_a_new_environment_immediately() {
    let cluster = Cluster::unscheduled().await;
    let leader = cluster.leader().await;
    for (index, follower) in cluster.others(leader).into_iter().enumerate() {
        leader.put(&format!("/api/v1/environments/qa{index}"), "").await.expect(200);
        follower.create("app/key", &format!("qa{index}"), json!(index)).await;
    }
    let leader = cluster.change_leader().await;
    let path = "/api/v1/configs/app/key?env=qa1&consistency=linearizable";
    assert_eq!(leader.get(path).await.expect(200)["value"], 1);
    leader.get("/api/v1/configs/app/key?env=typo").await.problem(400, "INVALID_ARGUMENT");
    let metrics = leader.metrics();
    contains_all(&metrics, &["config_changes_total{environment=\"qa1\"} 1"]);
    assert!(!metrics.contains("typo"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_covers_the_maximum_number_of_environments() {
    let node = single_node().await;
    for index in 0..CUSTOM_ENVIRONMENTS_MAX {
        node.put(&format!("/api/v1/environments/e{index}"), "").await.expect(200);
    }
    assert!(
        node.put("/api/v1/environments/more", "")
            .await
            .text()
            .contains("number of custom environments")
    );
    node.create("app/key-0", "e7", json!("own")).await;
    let operations =
        Vec::from_iter((0..100).map(|index| set_op(&format!("key-{index}"), json!(1))));
    let plan =
        node.post("/api/v1/plan", json!({"write": {"operations": operations}})).await.expect(200);
    let counts = column(&plan["effects"], "environments");
    let counts = Vec::from_iter(counts.iter().map(|names| names.as_array().unwrap().len()));
    assert_eq!((counts.len(), counts[0], counts[1]), (100, 104, 105));
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_the_built_in_environments_does_not_allow_granting_all() {
    let node = secured().await;
    let built_in = ["base", "development", "staging", "production", "edge"];
    let role =
        json!({"grants": [{"actions": ["auth"]}, {"actions": ["read"], "environments": built_in}]});
    node.put_as(ROOT, "/api/v1/auth/roles/granter", &role).await.expect(200);
    let (_, granter) = node.make_token("granter", json!({})).await;
    let token = json!({"name": "app", "roles": ["viewer"], "namespaces": ["app"]});
    node.post_as(&granter, "/api/v1/auth/tokens", &token).await.expect(201);
    node.put_as(ROOT, "/api/v1/environments/qa", &Value::Null).await.expect(200);
    node.post_as(&granter, "/api/v1/auth/tokens", &token).await.problem(403, "PERMISSION_DENIED");
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_needs_the_clients_of_every_node() {
    let cluster = Cluster::unscheduled().await;
    let leader = cluster.leader().await;
    leader.put("/api/v1/environments/qa", "").await.expect(200);
    cluster.others(leader)[0].stop().await;
    let problem = leader.delete("/api/v1/environments/qa").await.problem(400, "INVALID_ARGUMENT");
    contains_all(detail(&problem), &["cannot check whether a client uses qa"]);
}
