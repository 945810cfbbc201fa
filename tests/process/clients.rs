//! Tests for status reports from live configs and file sync, and for the `clients` command.

use std::process::Stdio;

use llm_config_client::{Client, Config};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::runtime::Runtime;

use llm_config_tests::{Cluster, Node, Process, cli, finish, wait_for};

#[derive(Deserialize)]
struct Settings {
    #[serde(deserialize_with = "validate_limit")]
    limit: u64,
}

fn validate_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let limit = u64::deserialize(deserializer)?;
    if limit < 100 { Ok(limit) } else { Err(D::Error::custom(format!("{limit} is too large"))) }
}

fn live(runtime: &Runtime, node: &Node, name: &str, report: bool) -> Config<Settings> {
    let client = Client::builder()
        .endpoint(node.ports.grpc.to_string())
        .follow_members(false)
        .follow_leader(false);
    let live = client.build().unwrap().namespace("app").live().name(name).report(report);
    runtime.block_on(live.into_future()).unwrap()
}

fn command(node: &Node, line: &str) -> std::process::Command {
    let mut command = cli();
    command
        .env("LLM_CONFIG_FILE", "no-contexts")
        .args(["--endpoints", &node.ports.grpc.to_string()]);
    command.args(line.split_whitespace());
    command
}

/// Runs a CLI command and returns stdout followed by stderr.
fn run(node: &Node, line: &str, expected_code: i32) -> String {
    let (code, stdout, stderr) = finish(&mut command(node, line));
    assert_eq!(code, Some(expected_code), "{line}: {stdout}{stderr}");
    stdout + &stderr
}

fn wait_for_clients(node: &Node, expected: &[&str]) {
    wait_for(&format!("the clients are {expected:?}"), || {
        let list = node.get("/api/v1/clients")?.json();
        let names: Vec<&Value> =
            list["items"].as_array()?.iter().map(|item| &item["name"]).collect();
        (names == expected).then_some(())
    });
}

#[test]
fn every_node_lists_client_rejections() {
    let mut cluster = Cluster::started(3);
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    run(first, "set app limit 1", 0);
    run(second, "get app limit --consistency linearizable", 0);
    let strict = live(&runtime, second, "strict", true);
    let _silent = live(&runtime, second, "silent", false);
    let mut file_sync = command(first, "export --namespace app --follow app.json --name file");
    let mut file_sync = Process::spawn(file_sync.current_dir(&dir).stderr(Stdio::null()));
    wait_for_clients(third, &["file", "strict"]);

    // The first listing after a write requests fresh reports from clients on other nodes and waits
    // for them.
    let mut limits = (3..100).cycle();
    wait_for("a single listing shows the write as applied", || {
        run(first, &format!("set app limit {}", limits.next()?), 0);
        run(third, "get app limit --consistency linearizable", 0);
        run(third, "clients", 0).ends_with("clients: 2 current\n").then_some(())
    });

    run(first, "set app limit 777777", 0);
    let output = run(third, "clients app --wait=1m", 3);
    assert!(output.ends_with("error: rejected by strict (limit: failed validation)\n"), "{output}");
    for node in &cluster.nodes {
        let output = run(node, "clients", 0);
        assert!(output.contains("1 current, 1 refused") && !output.contains("777777"), "{output}");
        let page = node.get("/console/clients?namespace=app&state=refused").unwrap().body;
        assert!(page.contains("limit: failed validation") && !page.contains(">file<"), "{page}");
    }
    wait_for("the metric shows the rejection", || {
        let page = second.metrics()?;
        assert!(
            !page.contains("route=\"/api/v1/clients/"),
            "reports should not be counted as requests"
        );
        page.contains("llm_config_clients{state=\"refused\"} 1\n").then_some(())
    });

    // The earlier rejection must not make `--wait` fail for the write that fixes it.
    let id = run(first, "set app limit 2 --propose smaller", 0);
    let output =
        run(first, &format!("change approve app {} --wait", id.lines().next().unwrap()), 0);
    assert!(output.ends_with("clients: 2 current\n"), "{output}");
    assert_eq!(strict.get().limit, 2);
    assert_eq!(
        std::fs::read_to_string(dir.path().join("app.json")).unwrap(),
        "{\n  \"limit\": 2\n}\n"
    );

    let value = dir.path().join("value.json");
    std::fs::write(&value, "\"text\"").unwrap();
    run(first, &format!("rollout start app limit {}", value.display()), 0);
    let output = run(first, "clients app --wait", 3);
    assert!(output.contains("strict (rollout/limit: invalid type, expected u64)"), "{output}");
    assert!(output.contains("a rollout is paused when a client rejects it"), "{output}");
    let id = run(first, "set app other 1 --propose unrelated", 0);
    let approve = format!("change approve app {} --wait --expect 2", id.lines().next().unwrap());
    assert!(run(first, &approve, 0).contains("all clients applied this write"));
    assert!(run(first, "rollout abort app limit --wait", 0).ends_with("clients: 2 current\n"));

    let output = run(first, "clients app --wait=1s --expect 3", 3);
    assert!(output.ends_with("applied by only 2 of the 3 expected clients\n"), "{output}");

    // Pause the file sync process so that `--wait` blocks.
    file_sync.signal("STOP");
    let id = run(first, "set app limit 500 --propose undone", 0);
    let mut approval =
        command(first, &format!("change approve app {} --wait", id.lines().next().unwrap()));
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| finish(&mut approval));
        wait_for("the proposal is applied", || {
            run(first, "get app limit", 0).starts_with("500").then_some(())
        });
        run(first, "set app limit 2", 0);
        file_sync.signal("CONT");
        let (code, _, output) = waiting.join().unwrap();
        assert!(
            code == Some(3) && output.contains("limit was overwritten by a later write"),
            "{output}"
        );
    });
    run(first, "clients app --wait --expect 2", 0);

    run(first, "set app/.changes rule {\"checks\":[\"evals\"]}", 0);
    let id = run(first, "set app other 2 --propose unchecked", 0);
    let output =
        run(first, &format!("change approve app {} --wait", id.lines().next().unwrap()), 3);
    assert!(output.ends_with("so no client has applied it\n"), "{output}");

    file_sync.signal("STOP");
    run(first, "set app limit 3", 0);
    let output = run(first, "clients app --wait=1s", 3);
    assert!(output.contains("not applied within 1s by file"), "{output}");
    file_sync.signal("CONT");
    run(first, "clients app --wait --expect 2", 0);
    file_sync.signal("TERM");
    assert!(file_sync.0.wait().unwrap().success());
    runtime.block_on(async { drop(strict) });
    wait_for_clients(third, &[]);

    cluster.nodes[2].kill();
    let output = run(&cluster.nodes[0], "clients", 0);
    assert!(
        output.ends_with("clients connected to node 3 may be missing: no response\n"),
        "{output}"
    );
    cluster.nodes[2].serve();
    let output = run(&cluster.nodes[2], "clients --wait=1s", 3);
    assert!(output.contains("pass --wait=35s or longer"), "{output}");
    assert!(
        output.contains("just restarted") && output.ends_with("clients connected to node 3\n"),
        "{output}"
    );
}

#[test]
fn client_reports_fail_over_to_another_node() {
    let mut cluster = Cluster::started(3);
    let runtime = Runtime::new().unwrap();
    let client = Client::connect(cluster.grpc_addresses().split(',')).unwrap();
    let app = client.namespace("app");
    let set = |limit: u64| runtime.block_on(app.set("limit", &limit).into_future()).unwrap();
    set(1);
    let _live: Config<Settings> = runtime.block_on(app.live().into_future()).unwrap();
    let reporting_node = |cluster: &Cluster, index: usize| {
        wait_for("a client is up to date", || {
            let list = cluster.nodes[index]
                .get("/api/v1/clients?state=current&consistency=linearizable")?;
            list.json()["items"][0]["node"].as_u64()
        })
    };
    let first = reporting_node(&cluster, 0);
    let index = usize::try_from(first - 1).unwrap();
    cluster.nodes[index].kill();
    set(2);
    assert_ne!(reporting_node(&cluster, (index + 1) % 3), first);
}
