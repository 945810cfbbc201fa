//! Tests for member discovery, read balancing and background task cleanup.

use tonic::Code;

use crate::support::*;

fn builder(node: &Fake) -> ClientBuilder {
    Client::builder()
        .endpoint(node.endpoint())
        .members_interval(Duration::from_millis(20))
        .timeout(Duration::from_secs(10))
        .attempt_timeout(Duration::from_millis(500))
}

async fn read(client: &Client, count: usize) {
    for _ in 0..count {
        client.namespace("n").get::<u8>("k").await.unwrap();
    }
}

/// Issues reads until `node` has received `more` additional requests.
async fn read_until_routed_to(client: &Client, node: &Fake, more: usize) {
    let target = node.gets().len() + more;
    with_timeout(async {
        while node.gets().len() < target {
            read(client, 1).await;
        }
    })
    .await;
}

#[tokio::test]
async fn reads_follow_membership_changes() {
    let (one, two, three) = (Fake::start().await, Fake::start().await, Fake::start().await);
    let (a, b, c) = (one.endpoint(), two.endpoint(), three.endpoint());
    let set_members = |members: &[(u64, &str)]| {
        for (id, node) in [(1, &one), (2, &two), (3, &three)] {
            node.set_membership(id, members);
        }
    };
    set_members(&[(1, &a), (2, &b)]);
    let client = builder(&one).build().unwrap();
    read_until_routed_to(&client, &two, 3).await;
    assert!(three.gets().is_empty());

    set_members(&[(1, &a), (3, &c)]);
    read_until_routed_to(&client, &three, 3).await;
    let left = two.gets().len();
    read(&client, 20).await;
    assert_eq!(two.gets().len(), left, "a removed member should receive no reads");
    assert!(!one.gets().is_empty());

    // Remove the configured endpoint too. It should get no reads while other members are healthy.
    set_members(&[(3, &c)]);
    let receives_reads = async || {
        let before = one.gets().len();
        read(&client, 10).await;
        one.gets().len() > before
    };
    with_timeout(async { while receives_reads().await {} }).await;
}

#[tokio::test]
async fn node_from_different_cluster_gets_no_reads() {
    let (one, other) = (Fake::start().await, Fake::start().await);
    let (a, b) = (one.endpoint(), other.endpoint());
    one.set_membership(1, &[(1, &a), (2, &b)]);
    // The address now belongs to a node in a different cluster.
    other.set_membership(2, &[(2, &b)]);
    other.script(|script| script.status.cluster_id = "another".into());
    let client = builder(&one).build().unwrap();
    read(&client, 1).await;
    let status_requests = || other.script(|script| script.statuses);
    wait_until("the node's identity is checked", || status_requests() > 0).await;
    read(&client, 20).await;
    assert!(other.gets().is_empty());
}

#[tokio::test]
async fn unreachable_members_do_not_slow_down_reads() {
    let one = Fake::start().await;
    let proxy = Proxy::start(one.address, Mode::HalfOpen).await;
    let a = one.endpoint();
    one.set_membership(1, &[(1, &a), (2, &proxy.endpoint()), (3, "127.0.0.1:1")]);
    let client = builder(&one).build().unwrap();
    read(&client, 1).await;
    wait_until("discovery contacts the other members", || proxy.accepted() > 0).await;
    let started_at = std::time::Instant::now();
    read(&client, 50).await;
    assert!(started_at.elapsed() < Duration::from_secs(5), "{:?}", started_at.elapsed());
    assert_eq!(one.gets().len(), 51, "each read should take one attempt");
}

#[tokio::test]
async fn discovery_backs_off_on_permission_denied() {
    let node = Fake::start().await;
    node.script(|script| {
        script.status_error = Some((Code::PermissionDenied, "PERMISSION_DENIED"));
    });
    let client = builder(&node).build().unwrap();
    read(&client, 1).await;
    wait_until("discovery runs", || node.script(|script| script.statuses) > 0).await;
    for _ in 0..10 {
        read(&client, 5).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(node.script(|script| script.statuses), 1);
}

#[tokio::test]
async fn pinned_client_skips_discovery() {
    let node = Fake::start().await;
    let (a, other) = (node.endpoint(), Fake::start().await);
    node.set_membership(1, &[(1, &a), (2, &other.endpoint())]);
    for builder in [builder(&node).follow_members(false), builder(&node).follow_leader(false)] {
        let client = builder.build().unwrap();
        for _ in 0..10 {
            read(&client, 2).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    assert_eq!(node.script(|script| script.statuses), 0);
}

#[tokio::test]
async fn dropping_client_stops_background_tasks() {
    let node = Fake::start().await;
    let a = node.endpoint();
    node.set_membership(1, &[(1, &a), (2, "127.0.0.1:1")]).store(5, "k", "1");
    let alive = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = alive();
    let client = builder(&node).build().unwrap();
    let config =
        client.namespace("n").live::<std::collections::BTreeMap<String, u8>>().await.unwrap();
    read(&client, 3).await;
    wait_until("discovery runs", || node.script(|script| script.statuses) > 0).await;
    wait_until("the watch opens", || !node.watched().is_empty()).await;
    assert!(alive() > before);
    drop((client, config));
    wait_until("all tasks have exited", || alive() <= before).await;
}

#[tokio::test]
async fn short_lived_client_skips_discovery() {
    let node = Fake::start().await;
    let client = node.client(Options::default());
    read(&client, 1).await;
    drop(client);
    // Discovery would have started 500 ms after the call.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(node.script(|script| script.statuses), 0);
}

#[tokio::test]
async fn discovers_members_after_announcement_and_after_failover() {
    let announce: fn(&Fake) = |node| {
        node.notify(v1::WatchResponse { report: true, ..bookmark(5) });
    };
    for trigger in [announce, Fake::disconnect_watches] {
        let old = Fake::start().await;
        let new = Fake::start().await;
        old.set_membership(1, &[(1, &old.endpoint())]).store(5, "k", "1");
        let client = builder(&old).members_interval(Duration::from_secs(3_600)).build().unwrap();
        let _config = client.namespace("n").live::<serde_json::Value>().await.unwrap();
        wait_until("the watch opens", || !old.watched().is_empty()).await;
        // Discovery lists the members and verifies the node.
        wait_until("the first round ends", || old.script(|script| script.statuses) >= 2).await;

        old.set_membership(1, &[(2, &new.endpoint())]);
        new.set_membership(2, &[(2, &new.endpoint())]).store(5, "k", "1");
        trigger(&old);
        read_until_routed_to(&client, &new, 1).await;
    }
}
