//! Checks that writes can't make a namespace too large for applications to load.

use std::thread;

use llm_config_tests::{Cluster, Node, Reply, assert_contains, http, wait_for};

/// 64 of these values and their keys are just below the limit.
fn large_value() -> String {
    format!(r#""{}""#, "v".repeat((1 << 20) - 100))
}

/// Retries like an SDK, which gives up on a 4xx status.
fn send(node: &Node, method: &str, path: &str, body: &str) -> Reply {
    wait_for(path, || {
        http(node.ports.http, method, path, Some(body)).filter(|reply| reply.status < 500)
    })
}

fn put(node: &Node, key: &str, environment: &str, value: &str) -> Reply {
    let body = format!(r#"{{"value":{value},"env":"{environment}"}}"#);
    send(node, "PUT", &format!("/api/v1/configs/app/{key}"), &body)
}

#[track_caller]
fn assert_full(reply: &Reply) {
    assert_eq!(reply.status, 413, "{}", &reply.body[..reply.body.len().min(200)]);
    assert_contains(&reply.body, "that one environment of app has or inherits");
}

#[test]
fn every_way_to_grow_a_full_namespace_is_rejected() {
    let mut cluster = Cluster::started(1);
    let value = large_value();
    for small in [value.as_str(), "1"] {
        assert!(put(&cluster.nodes[0], "small", "production", small).status < 300);
    }
    for key in 0..64 {
        assert_eq!(put(&cluster.nodes[0], &key.to_string(), "production", &value).status, 201);
    }
    assert_full(&put(&cluster.nodes[0], "extra", "production", &value));

    // After a restart, the node has to measure the namespace.
    let node = &mut cluster.nodes[0];
    node.kill();
    node.serve();
    assert_full(&put(node, "extra", "base", &value));
    assert_full(&put(node, "small", "edge", &value));
    let set = format!(r#"{{"op":"set","namespace":"app","key":"extra","value":{value}}}"#);
    let txn = format!(r#"{{"success":[{set}]}}"#);
    let medium = format!(r#""{}""#, "v".repeat(10_000));
    let proposal = format!(
        r#"{{"comment":"grow","operations":[{{"op":"set","key":"extra","value":{medium}}}]}}"#
    );
    for (path, body) in [
        ("txn", txn.clone()),
        ("txn?dry_run=true", txn),
        ("plan/apply", format!(r#"{{"plan":{{"write":{{"operations":[{set}]}}}}}}"#)),
        ("changes/app", proposal),
        ("rollouts/app/small/start?env=production", format!(r#"{{"value":{medium}}}"#)),
        ("configs/app/small/rollback/1?env=production", "{}".to_owned()),
    ] {
        assert_full(&send(node, "POST", &format!("/api/v1/{path}"), &body));
    }

    // These don't add to what production serves.
    assert_eq!(put(node, "0", "production", &value.replace('v', "w")).status, 200);
    assert_eq!(put(node, "0", "base", &value).status, 201);
    assert_eq!(put(node, "extra", "staging", &value).status, 201);
    let deleted = send(node, "DELETE", "/api/v1/configs/app/1?env=production", "");
    assert!(deleted.status < 300, "{}", deleted.body);
    assert_eq!(put(node, "extra", "production", &value).status, 201);
    assert_eq!(node.get("/api/v1/resolve/app?env=edge").unwrap().status, 200);
}

#[test]
fn namespace_stays_readable_when_all_nodes_fill_it_concurrently() {
    let cluster = Cluster::started(3);
    let value = &large_value();
    let fill = |writer: usize| {
        let node = &cluster.nodes[writer % 3];
        let replies = (0..70).map(|key| put(node, &format!("{writer}-{key}"), "base", value));
        let (accepted, reply) = replies.enumerate().find(|(_, reply)| reply.status >= 300).unwrap();
        assert_full(&reply);
        accepted
    };
    let accepted: usize = thread::scope(|scope| {
        let writers = Vec::from_iter((0..6).map(|writer| scope.spawn(move || fill(writer))));
        writers.into_iter().map(|writer| writer.join().unwrap()).sum()
    });
    assert!((64..=66).contains(&accepted), "{accepted}");
    assert_eq!(cluster.nodes[0].get("/api/v1/resolve/app").unwrap().status, 200);
}
