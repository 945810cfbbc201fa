//! Tests listing, watching and reporting with a tenant pattern.

use std::collections::BTreeMap;

use llm_config_service::RolloutState::{Paused, Running};
use llm_config_service::{RolloutScheduler, StartRolloutRequest};

use crate::support::rollouts::target;
use crate::support::*;

const LIST: &str = "/api/v1/tenants/t%2F*,shop,zoo?env=production";
const REPORT: &str = "/api/v1/clients/t%2F*,shop/1";

fn apply(entries: &mut BTreeMap<String, Value>, page: &Value) {
    for item in page["items"].as_array().unwrap() {
        let address = ["namespace", "key", "env"].map(|field| item[field].as_str().unwrap());
        match item.get("value") {
            Some(value) => entries.insert(address.join(" "), value.clone()),
            None => entries.remove(&address.join(" ")),
        };
    }
}

fn next(page: &Value) -> Option<String> {
    Some(format!("{LIST}&limit=2&cursor={}", page["next_cursor"].as_str()?))
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_add_up_to_a_snapshot_despite_writes() {
    let node = single_node().await;
    for namespace in ["shop", "shop%2Fx", "t", "t%2Fb", "t%2Fb%2Feu", "t%2Fc", "tx", "zoo"] {
        for environment in ["base", "staging"] {
            node.create(&format!("{namespace}/k"), environment, json!(1)).await;
        }
    }
    let first = node.get(&format!("{LIST}&limit=2")).await.expect(200);
    assert_eq!(column(&first["items"], "namespace"), ["shop", "t/b"]);
    node.delete("/api/v1/configs/t%2Fb/k").await;
    for entry in ["t%2Fa/k", "shop/k", "tx/k", "t%2Fd/k"] {
        node.create(entry, "production", json!(2)).await;
    }
    let (mut entries, mut page) = (BTreeMap::new(), first.clone());
    apply(&mut entries, &page);
    while let Some(path) = next(&page) {
        page = node.get(&path).await.expect(200);
        apply(&mut entries, &page);
    }
    let expected = json!({
        "shop k base": 1, "shop k production": 2, "t/a k production": 2, "t/b/eu k base": 1,
        "t/c k base": 1, "t/d k production": 2, "zoo k base": 1,
    });
    assert_eq!(json!(entries), expected);
    let changes = node.get(&format!("{LIST}&after_revision={}", first["revision"])).await;
    assert_eq!(column(&changes.expect(200)["items"], "namespace"), ["t/b", "t/a", "shop", "t/d"]);

    node.post("/api/v1/admin/compact", json!({"revision": page["revision"]})).await.expect(200);
    node.get(&next(&first).unwrap()).await.problem(410, "REVISION_COMPACTED");
    single_node().await.get(&next(&first).unwrap()).await.problem(410, "REVISION_COMPACTED");
    for pattern in ["t", "t%2F*", "*,shop", "t%2F*,t%2Fa", "t%2F*,a,b,c,d", "t%2F*,u%2F*,a"] {
        node.get(&format!("/api/v1/tenants/{pattern}")).await.problem(400, "INVALID_ARGUMENT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_must_cover_all_tenants() {
    let node = secured().await;
    let secret = json!({"value": "hunter2", "secret": true});
    node.put_as(ROOT, "/api/v1/configs/t%2Fa/key", &secret).await.expect(201);
    let report = json!({"name": "n", "cluster": "c", "revision": 1});
    for namespaces in [["t/a", "shop", "zoo"], ["t", "other", "zoo"]] {
        let (_, token) = node.make_token("viewer", json!({"namespaces": namespaces})).await;
        for path in [LIST, "/api/v1/watch?namespace=t/*,shop"] {
            node.get_as(&token, path).await.problem(403, "PERMISSION_DENIED");
        }
        node.put_as(&token, REPORT, &report).await.problem(403, "PERMISSION_DENIED");
    }
    let (_, token) = node.make_token("viewer", json!({"namespaces": ["t", "shop", "zoo"]})).await;
    assert_eq!(node.get_as(&token, LIST).await.expect(200)["items"][0]["value"], "********");
    let reveal = format!("{LIST}&reveal=true");
    node.get_as(&token, &reveal).await.problem(403, "PERMISSION_DENIED");
    assert_eq!(node.get_as(ROOT, &reveal).await.expect(200)["items"][0]["value"], "hunter2");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejection_counts_only_against_the_layers_of_its_tenant() {
    let cluster = Cluster::unscheduled().await;
    let leader = cluster.leader().await;
    let rollouts = ["t/a", "t/b", "shop"].map(|namespace| target(namespace, "k", "base"));
    for target in rollouts.clone() {
        leader.set_value(target.clone(), "1").await;
        let request = StartRolloutRequest { target, value: "2".into(), ..Default::default() };
        leader.service.start_rollout(&leader.context(), request).await.unwrap();
    }
    let (replica, follower) = (leader.service.replica(), cluster.others(leader)[0]);
    let report = async |tenants: &[&str], problem: &str| {
        let revision = replica.view().revision().unwrap();
        let rejection =
            |name| json!({"tenant": name, "problem": "rollout/k: bad", "revision": revision});
        let body = json!({
            "name": "gateway", "cluster": replica.cluster_id(), "revision": revision,
            "problem": problem, "rejections": Vec::from_iter(tenants.iter().map(rejection)),
        });
        let send =
            async || Some(follower.put(REPORT, &body).await).filter(|reply| reply.status != 503);
        wait_for("the follower to accept reports", send).await
    };
    let listed = async |namespace: &str, field: &str| {
        let list = leader.get(&format!("/api/v1/clients?namespace={namespace}")).await;
        column(&list.expect(200)["items"], field)
    };
    let mut scheduler = RolloutScheduler::default();
    // Only the tenant `c` receives the shared rollout.
    for (tenants, expected) in
        [(&["a"][..], [Paused, Running, Running]), (&["a", "c"], [Paused, Running, Paused])]
    {
        report(tenants, "").await.expect(200);
        let round = async || {
            leader.run_round(&mut scheduler, Duration::ZERO).await;
            let mut states = Vec::new();
            for target in &rollouts {
                states.push(leader.rollout(target, None).await.state);
            }
            states == expected
        };
        wait_until("the rejected rollouts to be paused", round).await;
    }
    // Pausing the rollouts created new revisions.
    report(&["a", "c"], "").await.expect(200);
    for (namespace, state) in [("t/a", "refused"), ("t/b", "current"), ("shop", "refused")] {
        assert_eq!(listed(namespace, "state").await, [state], "{namespace}");
    }
    assert_eq!(listed("t/b", "namespace").await, ["t/b,shop"]);
    assert!(listed("t", "state").await.is_empty());

    report(&["a"; 32], "private: bad").await.expect(200);
    assert!(listed("t/b", "problem").await[0].as_str().unwrap().starts_with("more than 32"));
    for tenants in [&["a"; 33][..], &["a,b"]] {
        report(tenants, "").await.problem(400, "INVALID_ARGUMENT");
    }
}
