//! Tests how the console reports problems with clients, nodes, disks and backups.

use llm_config_replica::wall_clock_ms;

use super::*;

const GREEN: &str = "notice good";
const REVIEW: &str = "Review rollback";

/// Writes an entry and returns its revision.
async fn set(node: &Api, entry: &str, env: &str, value: u64) -> u64 {
    let (path, body) = (format!("/api/v1/configs/{entry}"), json!({"value": value, "env": env}));
    node.put_as(ROOT, &path, &body).await.json()["revision"].as_u64().unwrap()
}

/// Reports a production client. `client` is `LAYERS/ID`.
async fn report(node: &Api, client: &str, fields: Value) {
    let replica = node.service.replica();
    let body = json!({"name": "", "cluster": replica.cluster_id(), "refused_revision": replica.applied_revision()});
    let (path, body) = (format!("/api/v1/clients/{client}?env=production"), merged(body, &fields));
    wait_until("an accepted report", async || node.put_as(ROOT, &path, &body).await.status == 200)
        .await;
}

/// Reloads a page on a node without authentication until it contains `text`.
async fn page_with(node: &Api, path: &str, text: &str) -> String {
    wait_for(text, async || {
        let page = node.fetch(Method::GET, path, &[HOST], "").await.text();
        page.contains(text).then_some(page)
    })
    .await
}

/// Reports a rejection, and returns the overview once it shows the rejection.
async fn reject(node: &Api, client: &str, revision: u64, problem: &str) -> String {
    report(node, client, json!({"revision": revision, "problem": problem})).await;
    page_with(node, "/console/", problem).await
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_clients_and_links_to_accepted_version() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    contains_all(&user.open("/console/").await, &["No recent changes", "0 clients"]);
    assert_contains(&user.open("/console/clients").await, "No clients are connected");
    set(&node, "app/unchanged", "base", 1).await;
    set(&node, "app/limit", "base", 1).await;
    let revision = set(&node, "app/limit", "base", 2).await;
    for (entry, value) in [("app/limit", 3), ("app/limit", 4), ("app/other", 1)] {
        set(&node, entry, "base", value).await;
    }
    set(&node, "app/limit", "staging", 5).await;
    for pod in 0..101 {
        let fields = json!({"revision": revision, "problem": "limit.max[0]: too large"});
        report(&node, &format!("team-{pod},app/pod-{pod}"), fields).await;
    }
    report(&node, "app/briefly-behind", json!({"revision": revision})).await;
    for path in ["", "clients", "ns/app", "e/app/limit?env=base", "e/app/limit?env=production"] {
        let page = page_with(&node, &format!("/console/{path}"), "101 clients are rejecting").await;
        assert_eq!(href(&page, REVIEW), "/console/rollback/app/limit?env=base&version=2");
        assert!(!page.contains(GREEN) && !page.contains("is stale"), "{page}");
    }
    for path in ["ns/app?env=staging", "e/app/limit?env=staging", "e/app/unchanged"] {
        assert!(!user.open(&format!("/console/{path}")).await.contains("rejecting"), "{path}");
    }
    let clients = user.open("/console/clients?state=refused").await;
    assert_contains(&user.open(&href(&clients, "Next page")).await, "101 to 101 of 101");
    assert_contains(&user.open("/console/clients?start=9999").await, "101 rejecting, 1 behind");
    assert_contains(&user.open("/console/clients?state=stale").await, "No clients match");

    // Until the clients report again, the unrelated write must not be blamed.
    set(&node, "app/limit", "base", 2).await;
    let page = user.open("/console/").await;
    assert!(page.contains("has been undone") && !page.contains(REVIEW), "{page}");
    assert_eq!(href(&page, "Revert"), "/console/revert?revision=8");
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_prompts_that_fail_to_render() {
    let node = single_node().await;
    let revision = set(&node, "app/greet", "base", 1).await;
    let failure = json!({"namespace": "app", "key": "greet", "problem": "city has no value"});
    for client in ["app/1", "team,app/2"] {
        report(&node, client, json!({"revision": revision, "render_failures": [failure]})).await;
    }
    for path in ["", "clients", "ns/app", "e/app/greet?env=production"] {
        let page = page_with(&node, &format!("/console/{path}"), "2 clients").await;
        contains_all(&page, &["fails to render", "city has no value"]);
        assert_eq!(href(&page, "View prompt"), "/console/e/app/greet?env=production");
        assert!(!page.contains(GREEN), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn finds_overrides_deletions_and_unreported_keys() {
    let node = single_node().await;
    let revision = set(&node, "app/a.b", "base", 1).await;
    let overridden = set(&node, "team/a.b", "production", 2).await;
    let page = reject(&node, "team,app/pod", revision, "a.b.c: too large").await;
    assert_eq!(href(&page, REVIEW), "/console/rollback/team/a.b?env=production&version=0");

    node.delete("/api/v1/configs/team/a.b?env=production").await.expect(204);
    let page = reject(&node, "team,app/pod", overridden, "a.b: too small").await;
    assert_eq!(href(&page, REVIEW), "/console/rollback/team/a.b?env=production&version=1");

    let revision = set(&node, "team/shadowed", "base", 1).await;
    for entry in ["app/shadowed", "elsewhere/key", "app/z", "app/later"] {
        set(&node, entry, "base", 2).await;
    }
    for problem in ["on_change: ValueError", "later, z: TypeError"] {
        let page = reject(&node, "team,app/pod", revision, problem).await;
        assert_eq!(href(&page, REVIEW), "/console/rollback/app/z?env=base&version=0");
        assert_eq!(page.matches("Possible cause").count(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn never_offers_removal_when_accepted_version_is_pruned() {
    let node = single_node_with(|options| options.history_limit = 2).await;
    let revision = set(&node, "app/limit", "base", 1).await;
    for value in 2..6 {
        set(&node, "app/limit", "base", value).await;
    }
    let page = reject(&node, "app/pod", revision, "limit: too large").await;
    assert_eq!(href(&page, REVIEW), "/console/rollback/app/limit?env=base");
}

#[tokio::test(flavor = "multi_thread")]
async fn finds_candidates_and_tenant_entries() {
    let node = node_with_rollout().await;
    let revision = set(&node, "t%2Facme/limit", "base", 1).await;
    for problem in ["rollout/greeting: too short", "rollout/.: invalid combination"] {
        let page = reject(&node, "app/pod", revision, problem).await;
        assert_eq!(href(&page, "View rollout"), format!("{ROLLOUT_PAGE}?env=base&id=1"));
        assert!(!page.contains(REVIEW), "{page}");
    }
    let latest = set(&node, "t%2Facme/limit", "base", 2).await;
    let rejection = json!({"tenant": "acme", "problem": "limit: too large", "revision": revision});
    report(&node, "t%2F*,app/pod", json!({"revision": latest, "rejections": [rejection]})).await;
    let page = page_with(&node, "/console/", "limit: too large").await;
    assert_eq!(href(&page, REVIEW), "/console/rollback/t%2Facme/limit?env=base&version=1");
    assert!(!User::anonymous(&node).open("/console/ns/t%2Fother").await.contains("rejecting"));
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_only_what_the_caller_can_read() {
    let node = secured().await;
    let revision = set(&node, "app/limit", "base", 1).await;
    set(&node, "app/limit", "base", 2).await;
    for (client, problem) in [
        ("app/pod", "limit: too large"),
        ("payroll,app/payroll-1", "payroll: invalid"),
        ("payroll/payroll-2", "payroll: invalid"),
    ] {
        report(&node, client, json!({"revision": revision, "problem": problem})).await;
    }
    let (_, token) = node.make_token("viewer", json!({"namespaces": ["app"]})).await;
    let user = User::signed_in(&node, &token).await;
    let page = user.open("/console/").await;
    contains_all(&page, &["2 clients", "limit: too large", "Cause:", "a layer you cannot read"]);
    for hidden in ["payroll", REVIEW, ">Revert<", "Latest backup"] {
        assert!(!page.contains(hidden), "{hidden}: {page}");
    }
    let cluster = user.open("/console/cluster").await;
    assert!(!cluster.contains("Latest backup") && !cluster.contains(GREEN), "{cluster}");

    // Restrict the role, because a token that is restricted to production can read base.
    let role = json!({"grants": [{"actions": ["read"], "environments": ["production"]}]});
    node.put_as(ROOT, "/api/v1/auth/roles/production", &role).await.expect(200);
    let (_, token) = node.make_token("production", json!({})).await;
    let page = User::signed_in(&node, &token).await.open("/console/").await;
    assert!(page.contains("limit: too large") && !page.contains("/e/app/limit"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_reports_problems_of_other_nodes() {
    let cluster = Cluster::start(3, |options| options.schedules_backups = false).await;
    let leader = cluster.leader().await;
    let [follower, other] = cluster.others(leader)[..] else { panic!("expected two followers") };
    let wait_for_count = async |path, text, count| {
        wait_until(text, async || {
            page_with(follower, path, "<main").await.matches(text).count() == count
        })
        .await;
    };
    wait_for_count("/console/cluster", ">0 entries<", 3).await;
    wait_for_count("/console/cluster", "Disk usage of node", 3).await;
    assert!(!page_with(follower, "/console/", "None yet").await.contains("No recent backup"));

    // A client that recovers on another node leaves its old report behind.
    report(other, "app/pod", json!({"revision": 0, "problem": "limit: missing"})).await;
    page_with(follower, "/console/", "limit: missing").await;
    report(leader, "app/pod", json!({"revision": 0})).await;
    wait_for_count("/console/", "limit: missing", 0).await;

    let id = other.service.replica().node_id();
    other.service.metrics().backup_found(wall_clock_ms() / 1_000 - 27 * 3_600, 1);
    page_with(follower, "/console/", "No recent backup").await;
    let obstacle = other.service.replica().data_dir().join("backups");
    std::fs::write(&obstacle, "").unwrap();
    other.service.backups().keep().await.unwrap_err();
    page_with(follower, "/console/", &format!("The last backup failed on node {id}")).await;
    std::fs::remove_file(obstacle).unwrap();
    other.service.backups().keep().await.unwrap();
    wait_for_count("/console/", "#backuptooold", 0).await;

    other.stop().await;
    set(leader, "app/limit", "base", 1).await;
    wait_for_count("/console/cluster", ">0 entries<", 2).await;
    let page = page_with(follower, "/console/", &format!("Cannot reach node {id}")).await;
    assert!(page.contains("Client status is incomplete") && !page.contains(GREEN), "{page}");
    leader.stop().await;
    page_with(follower, "/console/", "No quorum").await;
    page_with(follower, "/console/ns/app", "Client status is incomplete").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_full_disk_and_quota() {
    let node = single_node_with(|options| {
        options.tuning.storage_quota_bytes = 1;
        options.tuning.disk_reserve_bytes = 1 << 60;
    })
    .await;
    let page = page_with(&node, "/console/", "Storage quota is full on node 1").await;
    contains_all(&page, &["Disk is full on node 1", "#storagenearcapacity"]);
    assert!(!page.contains(GREEN) && !page.contains("check is failing"), "{page}");
}
