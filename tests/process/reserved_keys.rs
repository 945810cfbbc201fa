//! Checks that the keys which `serde_json` reserves are ordinary keys in the server and the CLI.

use llm_config_tests::{Cluster, assert_contains, finish, succeed};

const VALUES: [&str; 3] = [
    r#"{"$serde_json::private::RawValue":"0.5"}"#,
    r#"{"$serde_json::private::RawValue":1,"b":2}"#,
    r#"{"$serde_json::private::Number":"0.5"}"#,
];

#[test]
fn schema_judges_what_applications_receive() {
    let cluster = Cluster::started(1);
    let put_schema = |key: &str, schema: &str| {
        let file = cluster.dir.path().join("schema.json");
        std::fs::write(&file, schema).unwrap();
        succeed(cluster.cli().args(["schema", "put", "app", key]).arg(file));
    };
    put_schema("number", r#"{"type":"number"}"#);
    for (index, value) in VALUES.into_iter().enumerate() {
        let (code, _, error) = finish(cluster.cli().args(["set", "app", "number", value]));
        assert_ne!(code, Some(0), "{value}");
        assert_contains(&error, "SCHEMA_VIOLATION");

        let key = index.to_string();
        put_schema(&key, &format!(r#"{{"type":"object","const":{value}}}"#));
        succeed(cluster.cli().args(["set", "app", &key, value]));
    }
    succeed(cluster.cli().args(["check", "app"]));
}

#[test]
fn values_are_stored_and_served_unchanged() {
    let mut cluster = Cluster::started(1);
    for (index, value) in VALUES.into_iter().enumerate() {
        let key = index.to_string();
        succeed(cluster.cli().args(["set", "app", &key, "1"]));
        succeed(cluster.cli().args(["rollout", "start", "app", &key, value]));
    }
    // The node replays its log, and must still recognize the rollouts.
    cluster.nodes[0].kill();
    cluster.nodes[0].serve();
    for index in 0..VALUES.len() {
        succeed(cluster.cli().args(["rollout", "promote", "app", &index.to_string()]));
    }
    let file = cluster.dir.path().join("app.json");
    std::fs::write(&file, succeed(cluster.cli().args(["export", "app"]))).unwrap();
    succeed(cluster.cli().args(["import", "copy"]).arg(&file));

    let resolved = cluster.nodes[0].get_ok("/api/v1/resolve/copy").unwrap().body;
    for value in VALUES {
        assert_contains(&resolved, value);
    }
}
