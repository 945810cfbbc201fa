//! Tests for exit codes and admin commands: members, tokens, roles, bans, keys and the audit log.

use llm_config_tests::{Node, has, http_with, own_ip, wait_for, wait_until};
use serde_json::json;

use super::harness::{Cli, TOKEN, closed_port, column, put, run};
use super::proxy::{self, Fault};

#[test]
fn exit_codes_distinguish_not_found_from_usage_errors() {
    let cli = Cli::start();
    cli.pipe("set n k - --string", "say \"hi\"").ok();
    cli.ok("get n k").prints_only("\"say \\\"hi\\\"\"\n");
    cli.ok("get n k --output json").prints("\"version\": 1");
    cli.fails("get n other", 1, "NOT_FOUND").prints_only("");
    let without_port = format!("get n k --endpoints {}", own_ip());
    for line in ["set n k hello", "get n", &without_port, "import absent --namespace n"] {
        cli.fails(line, 2, "");
    }
    cli.pipe("backup verify -", "no backup").exits(1, "error: -: ").prints_only("");
}

#[test]
fn lists_and_updates_members() {
    let mut cli = Cli::offline(3);
    cli.cluster.serve();
    let ids = || {
        let table = cli.ok("cluster list").stdout;
        table.lines().flat_map(|row| row.split_whitespace().next()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(ids(), "ID 1 2 3");
    let id = cli.json("status")["cluster"]["cluster_id"].as_str().unwrap().to_owned();
    cli.ok("cluster list --output yaml").prints("cluster_id: ").prints(&id);

    let mut fourth = Node::joining(4, cli.dir(), &cli.cluster.nodes);
    fourth.start();
    fourth.wait_until_joinable();
    let (raft, http, grpc) = (fourth.ports.raft, fourth.ports.http, fourth.ports.grpc);
    let add = format!("cluster add --id 4 --raft {raft} --http {http} --grpc {grpc} --output json");
    let members = cli.eventually(&add).says("cluster promote 4").says("--with 4").json();
    has(&members[3], json!({"id": 4, "raft": raft}));
    for (line, message) in [
        ("cluster promote 4", "node 4 is a voter"),
        ("cluster demote 2", "cluster promote 2"),
        ("cluster transfer-leader --to 3", "node 3 is the leader"),
        ("cluster transfer-leader", " is the leader"),
        ("cluster replace 3 --with 2", "node 2 is a voter; node 3 was removed"),
        ("cluster remove 4 --force", "its ID cannot be reused"),
    ] {
        cli.eventually(line).says(message);
    }
    wait_until("two members remain", || ids() == "ID 1 2");
    wait_until("--force is audited", || cli.ok("audit export").stdout.contains(", forced"));
    cli.fails("cluster promote 9", 1, "NOT_FOUND").prints_only("");
    cli.fails("cluster promote 0", 2, "0").prints_only("");
    cli.fails("cluster add --id 5", 2, "--raft").prints_only("");
}

#[test]
fn reports_down_node_and_protects_quorum() {
    let mut cli = Cli::offline(3);
    cli.cluster.serve();
    let wait_for_status = |cli: &Cli, text| {
        wait_for(text, || Some(cli.ok("status")).filter(|run| run.stdout.contains(text)))
    };
    wait_for_status(&cli, "3 of 3 voters reachable, 2 needed: failure tolerance 1");
    assert_eq!(cli.json("status")["cluster"]["survives_one_more_loss"], true);

    cli.cluster.nodes[2].kill();
    let problem = "raft: degraded: cannot reach node 3";
    wait_for_status(&cli, problem);
    assert_eq!(column(&cli.json("status")["nodes"], "health")[2], json!(null));
    let report = cli.fails("ops daily", 1, "1 check failed").stdout;
    assert!(
        report.lines().any(|row| row.contains("attention") && row.contains(problem)),
        "{report}"
    );
    assert!(report.contains("1 failed, ") && !report.contains(" 0 attention"), "{report}");
    let nodes =
        cli.fails("cluster clear-cache --output json", 1, "failed to clear the cache").json();
    assert!(nodes[0]["entries"].is_u64() && nodes[2]["error"].is_string(), "{nodes}");

    cli.fails("cluster remove 2", 1, "QUORUM_AT_RISK").prints_only("");
}

#[test]
fn reads_token_from_flag_file_or_env_without_printing_it() {
    let cli = Cli::secured();
    let whoami = |options: &str, variable: Option<(&str, &str)>| {
        let mut command = cli.command(&format!("whoami {options}"));
        run(command.env_remove("LLM_CONFIG_TOKEN_FILE").envs(variable), "").omits(TOKEN)
    };
    whoami(&format!("--token {TOKEN}"), None).ok().prints("bootstrap");
    whoami("--token-file token", None).ok().prints("bootstrap");
    whoami("", Some(("LLM_CONFIG_TOKEN", TOKEN))).ok();
    whoami("", Some(("LLM_CONFIG_TOKEN_FILE", "token"))).ok();
    whoami("", None).exits(1, "UNAUTHENTICATED");
    whoami("--token lcm_wrong", None).exits(1, "UNAUTHENTICATED").omits("lcm_wrong");
    whoami("--token-file absent/token", None).exits(2, "absent/token");
    whoami("--token a --token-file b", None).exits(2, "--token-file");
}

#[test]
fn token_create_prints_token_once() {
    let cli = Cli::secured();
    let created = cli.ok("token create ci --role viewer --namespace team --env prod");
    let token = created.stdout.strip_suffix('\n').unwrap();
    assert!(!created.stderr.contains(token), "{created:?}");
    assert_eq!(cli.json(&format!("whoami --token {token}"))["name"], "ci");
    let tokens = cli.ok("token list --output json").omits(token).json();
    let listed = tokens.as_array().unwrap().iter().find(|token| token["name"] == "ci").unwrap();
    assert_eq!(listed["environments"], json!(["production"]));
    let id = listed["id"].as_str().unwrap();
    created.says(&format!("token {id}"));
    cli.ok(&format!("token revoke -- {id}"));
    cli.fails(&format!("token revoke -- {id}"), 1, "NOT_FOUND");
    cli.fails("token create ci --role viewer --environments edge --env prod", 2, "not both");

    let created = cli.json("token create ci --role viewer");
    assert!(created["token"].is_string() && created["certificate"].is_null(), "{created}");
    cli.ok("token create ci --role viewer --certificate ci.example --output json")
        .omits("\"token\"");
}

#[test]
fn subject_option_points_to_bindings_and_creates_nothing() {
    let cli = Cli::secured();
    for options in ["", "--role viewer", "--role viewer --service", "--app shop --env prod"] {
        let create = format!("token create ada --subject ada@example.com {options}");
        cli.fails(&create, 2, "binding create --user");
    }
    assert_eq!(column(&cli.json("token list"), "name"), json!(["bootstrap"]));
}

#[test]
fn role_put_accepts_flags_or_file() {
    let cli = Cli::secured();
    cli.ok("role put ops --grant read,write@team:prod --grant read --description x");
    let role = cli.ok("role get ops --output json");
    cli.pipe("role put copy --file -", &role.stdout).ok();
    let roles = cli.json("role list");
    let copy = roles.as_array().unwrap().iter().find(|role| role["name"] == "copy").unwrap();
    assert_eq!(copy["grants"], role.json()["grants"]);
    cli.ok("role delete ops");
    cli.fails("role get ops", 1, "NOT_FOUND");
    cli.fails("role put x --grant read --env prod", 2, "");
    cli.pipe("role put x --file -", "{").exits(2, "");
}

#[test]
fn lists_and_lifts_ban() {
    let cli = Cli::secured();
    let headers = ["authorization: Bearer lcm_wrong", "x-forwarded-for: 192.0.2.1"];
    let mut guess = 0..;
    wait_until("the address is banned", || {
        let token = format!("{}{}", headers[0], guess.next().unwrap());
        let node = cli.cluster.nodes[0].ports.http;
        http_with(node, "GET", "/api/v1/auth/whoami", &[&token, headers[1]], None);
        column(&cli.json("ban list"), "ip") == json!(["192.0.2.1"])
    });
    cli.ok("ban lift 192.0.2.1");
    assert_eq!(cli.json("ban list"), json!([]));
}

#[test]
fn administrator_lifts_ban_from_the_banned_address() {
    let mut cli = Cli::offline(1);
    let token = cli.write("token", TOKEN);
    let node = &mut cli.cluster.nodes[0];
    node.auth = true;
    node.extra_args.push(format!("--bootstrap-token-file={}", token.display()));
    node.extra_args.push("--ban-duration=10m".to_owned());
    node.serve();
    cli.eventually("whoami");
    cli.add_token("admin", "--role admin");

    // After a restore, applications have tokens that the cluster doesn't know.
    for number in 0..12 {
        cli.fails(&format!("whoami --token lcm_{number:012}_stale"), 1, "");
    }
    cli.fails("whoami", 1, "BANNED");
    cli.ok("status --token-file admin");
    let bans = cli.json("ban list --token-file admin");
    cli.ok(&format!("ban lift {} --token-file admin", bans[0]["ip"].as_str().unwrap()));
    cli.ok("whoami");
}

#[test]
fn rotates_data_key_for_one_namespace() {
    let cli = Cli::start();
    cli.ok("set other k x --string --secret");
    cli.ok("set team k x --string --secret");
    cli.ok("keys rotate data --namespace team");
    let keys = cli.json("keys list");
    let newest = |namespace: &str| {
        let mut keys = keys["data_keys"].as_array().unwrap().iter();
        keys.find(|key| key["namespace"] == namespace && key["newest"] == true).unwrap()
    };
    has(newest("team"), json!({"version": 2, "master_key": keys["master_keys"][0]}));
    has(newest("other"), json!({"version": 1}));
    assert_eq!(cli.json("keys rotate data --wait"), json!({"keys": 2}));
    has(&cli.json("keys status"), json!({"rotating": false, "namespaces": 2}));
}

#[test]
fn audit_says_when_the_period_starts_before_the_oldest_record() {
    const WARNING: &str = "earlier records were deleted";
    let cli = Cli::start();
    cli.ok("audit retention --max-bytes 1MiB");
    cli.ok("set pay k 1");
    assert!(!cli.ok("audit list pay --from 1h").stderr.contains(WARNING));
    let body = json!({"value": 1, "comment": "x".repeat(4_000)}).to_string();
    for _ in 0..300 {
        put(cli.cluster.nodes[0].ports.http, "configs/busy/k", &body);
    }
    for command in ["list pay --from 1h", "list pay", "export pay --from 1h"] {
        cli.ok(&format!("audit {command}")).says(WARNING);
    }
    for command in ["list busy --limit 3", "list pay --from 2999-01-01T00:00:00Z"] {
        assert!(!cli.ok(&format!("audit {command}")).stderr.contains(WARNING), "{command}");
    }
}

#[test]
fn paginates_filters_and_verifies_audit_log() {
    let cli = Cli::start();
    for number in 0..101 {
        put(cli.cluster.nodes[0].ports.http, &format!("configs/n/{number}"), r#"{"value":1}"#);
    }
    let list = |options| column(&cli.json(&format!("audit list {options}")), "sequence");
    let mut records = cli.ok("audit export --type config.set --output json").json_lines();
    assert_eq!((records.len(), records[0]["hash"].as_str().unwrap().len()), (101, 64));
    records.reverse();
    assert_eq!(list("--type config.set --limit 200"), column(&json!(records), "sequence"));
    assert_eq!(list("--type config.set --limit 2"), column(&json!(records[..2]), "sequence"));
    assert_eq!(list("--type config.delete"), json!([]));
    cli.fails("audit list --from yesterday", 2, "--from");

    cli.ok("audit retention --max-age 400d --max-bytes 512MiB");
    let retention = cli.json("audit retention --max-age 30d");
    has(&retention, json!({"max_age_ms": 2_592_000_000_u64, "max_bytes": 512 << 20}));

    let closed = closed_port();
    let verify = format!("audit verify --endpoints {},{closed}", cli.endpoints);
    cli.fails(&verify, 1, &format!("cannot connect to {closed}")).prints("intact");
}

#[test]
fn revokes_token_by_name_after_a_slow_lookup() {
    let (cli, _) = proxy::start(
        "/ListTokens",
        |number, _| if number == 1 { Fault::Hang } else { Fault::None },
    );
    cli.add_token("app", "--role viewer");
    cli.ok("token revoke app");
    cli.fails("token revoke app", 1, "NOT_FOUND");
}
