//! Tests for proposals, approvals and layers, using the CLI and the SDK against a real node.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use llm_config_client::{Client, Environment};
use serde_json::{Value, json};
use tempfile::TempDir;

use llm_config_tests::{Cluster, Process, assert_contains, finish, has, succeed, wait_for};

const ROOT: &str = "a-token-for-the-tests-0123456789-abcdefgh";

/// A node with four users. `root` is the admin, `ada` can propose in `shop` and write to `acme`,
/// and `ben` and `evals` are approvers.
struct Team {
    cluster: Cluster,
    dir: TempDir,
}

impl Team {
    fn start() -> Self {
        let mut team = Self { cluster: Cluster::new(1), dir: tempfile::tempdir().unwrap() };
        let token = team.file("root", ROOT);
        let key = team.file("master-key", &format!("{}=", "A".repeat(43)));
        let node = &mut team.cluster.nodes[0];
        node.auth = true;
        node.extra_args = vec![
            format!("--bootstrap-token-file={}", token.display()),
            format!("--master-key-file={}", key.display()),
            "--ban-failures=0".to_owned(),
        ];
        node.serve();
        let role = "role put author --grant read,propose@shop --grant read,write,delete@acme";
        team.ok("root", role);
        team.ok("root", "role put owner --grant read,approve@shop --grant read@acme");
        for (name, role) in [("ada", "author"), ("ben", "owner"), ("evals", "owner")] {
            let created = team.json("root", &format!("token create {name} --role {role}"));
            team.file(name, created["token"].as_str().unwrap());
        }
        team
    }

    fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    }

    fn command(&self, caller: &str, line: &str) -> std::process::Command {
        let mut command = self.cluster.cli();
        command
            .current_dir(self.dir.path())
            .env("VISUAL", "sed -i s/1/7/")
            .env("TMPDIR", self.dir.path())
            .args(["--token-file", caller])
            .args(line.split_whitespace());
        command
    }

    fn run(&self, caller: &str, line: &str) -> (Option<i32>, String, String) {
        finish(&mut self.command(caller, line))
    }

    fn ok(&self, caller: &str, line: &str) -> String {
        succeed(&mut self.command(caller, line)).trim().to_owned()
    }

    fn json(&self, caller: &str, line: &str) -> Value {
        serde_json::from_str(&self.ok(caller, &format!("{line} --output json"))).unwrap()
    }

    fn fails(&self, caller: &str, line: &str, expected: &str) -> String {
        let (code, stdout, stderr) = self.run(caller, line);
        assert!(code != Some(0) && stderr.contains(expected), "{line}: {stdout}{stderr}");
        stdout
    }
}

fn assert_contains_all(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert_contains(text, part));
}

#[test]
fn proposal_lifecycle() {
    let team = Team::start();
    team.ok("root", r#"set shop/.changes rule {"approvals":1,"checks":["evals"]}"#);
    team.ok("root", "set shop limit 1 --env production");
    team.fails("ada", "set shop limit 2 --env production", "--propose WHY");
    let id = team.ok("ada", "set shop limit 2 --env production --propose more");
    let proposal = format!("shop {id} --env production");
    assert_contains_all(
        &team.ok("ben", "change list shop --env prod"),
        &[&id, "evals, 1 approval"],
    );
    let after = team.json("evals", &format!("resolve shop --env production --change {id}"));
    assert_eq!(after["values"], json!({"limit": 2}));
    team.fails("ada", &format!("change approve {proposal}"), "PERMISSION_DENIED");
    let state = team.ok("evals", &format!("change approve {proposal} --comment 0.93"));
    assert_eq!(state, format!("{id} is waiting for 1 approval"));
    let diff = "changes version 1\n    - 1\n    + 2";
    let output = team.ok("ben", &format!("change show {proposal}"));
    assert_contains_all(&output, &["proposed by ada", "approved by evals", ": 0.93", diff]);

    let outdated = team.ok("ada", "delete shop limit --env production --propose unused");
    has(&team.json("ben", &format!("change approve {proposal}")), json!({"state": "done"}));
    assert_eq!(team.ok("ada", "get shop limit --env production"), "2");
    assert_contains_all(
        &team.ok("ben", &format!("change show {proposal}")),
        &["was applied", diff],
    );

    let outdated = format!("shop {outdated} --env production");
    assert_contains_all(
        &team.ok("ben", &format!("change show {outdated}")),
        &["outdated because limit", "- 1"],
    );
    team.fails("ben", &format!("change approve {outdated}"), "VERSION_CONFLICT");
    assert_contains_all(
        &team.ok("ben", &format!("change decline {outdated}")),
        &["was declined by ben"],
    );
    assert_eq!(team.json("ben", "change list shop --env production"), json!([]));
    assert_contains_all(&team.ok("root", "namespaces --all"), &["shop/.changes"]);
}

#[test]
fn proposal_shows_inherited_values_and_rollouts() {
    let team = Team::start();
    team.file("new.json", "9");
    for line in [
        "set shop a 1",
        "set shop b 2",
        "set shop b 3 --env prod",
        "rollout start shop a new.json --env prod",
    ] {
        team.ok("root", line);
    }
    let id = team.ok("ada", "txn --set shop a 4 --delete shop b --env prod --propose why");
    let output = team.ok("ben", &format!("change show shop {id} --env prod"));
    assert_contains_all(
        &output,
        &[
            "- 1\n    + 4",
            "overrides the value from base",
            "pauses the entry's rollout",
            "- 3\n    + 2",
        ],
    );
}

#[test]
fn all_write_commands_support_propose() {
    let team = Team::start();
    team.ok("root", "set shop a 1 --description kept");
    team.file("values.json", r#"{"a": 3, "old/x": 1, "old/y": 1}"#);
    team.file("new.json", "4");
    let values = || team.json("ada", "resolve shop")["values"].clone();
    let rollout =
        |from: u64, share: u64| json!({"value": 4, "from": from, "share": share, "steps": [5]});
    for (line, after) in [
        ("edit shop a", json!({"a": 7})),
        ("txn --compare shop a 2 --set shop b 2", json!({"a": 7, "b": 2})),
        ("import values.json --namespace shop --replace", json!({"a": 3, "old/x": 1, "old/y": 1})),
        ("delete shop --prefix old/", json!({"a": 3})),
        ("rollback shop a 1", json!({"a": 1})),
        ("rollout start shop a new.json --steps 5", json!({"a": 1, "rollout/a": rollout(4, 5)})),
        ("rollout advance shop a --percent 20", json!({"a": 1, "rollout/a": rollout(4, 20)})),
        ("rollout promote shop a", json!({"a": 4})),
        ("rollout start shop a new.json --steps 5", json!({"a": 4, "rollout/a": rollout(5, 5)})),
        ("rollout abort shop a", json!({"a": 4})),
    ] {
        let before = values();
        let id = team.ok("ada", &format!("{line} --propose why"));
        assert_eq!(values(), before, "{line}");
        team.ok("ben", &format!("change approve shop {id}"));
        assert_eq!(values(), after, "{line}");
    }
    assert_eq!(team.json("ada", "get shop a")["description"], "kept");
    assert_eq!(team.ok("ada", "delete shop --prefix none/ --propose why"), "");

    team.ok("root", "set shop key hunter2 --string --secret");
    team.ok("root", "rollout start shop a new.json");
    team.ok("ada", "set shop/app a 1 --propose below");
    assert_contains_all(&team.ok("ben", "change list shop"), &["shop/app", "below"]);
    for (line, expected) in [
        ("rollout start shop a new.json", "already has rollout"),
        ("txn --set shop a 1 --set acme a 1", "this proposal is limited to shop"),
        ("set shop key 1", "secret"),
        ("edit shop key", "secret"),
        ("rollback shop key 1", "secret"),
        ("set acme,shop a 1", "expected a single namespace"),
    ] {
        team.fails("ada", &format!("{line} --propose why"), expected);
    }
}

#[test]
fn proposed_rollout_is_outdated_when_entry_changes() {
    let team = Team::start();
    team.ok("root", "set shop a 1");
    team.fails("ada", "rollout start shop a 2", "--propose WHY");
    let id = team.ok("ada", "rollout start shop a 2 --propose why");
    team.ok("root", "set shop a 3");
    team.fails("ben", &format!("change approve shop {id}"), "VERSION_CONFLICT");
    assert_contains_all(&team.ok("ben", "change list"), &[&id, "(outdated)"]);

    team.ok("root", "rollout start shop a 2");
    for command in ["advance", "promote", "abort"] {
        team.fails("ada", &format!("rollout {command} shop a"), "--propose WHY");
    }
}

#[test]
fn sdk_proposes_approves_and_declines() {
    let team = Team::start();
    let [ada, ben] = ["ada", "ben"].map(|name| {
        let builder = Client::builder().endpoint(team.cluster.grpc_addresses());
        builder.token_file(team.dir.path().join(name)).build().unwrap()
    });
    let shop = |client: &Client| client.namespace("shop").environment(Environment::Production);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let propose = |limit: u8| ada.transaction().then(shop(&ada).key("limit").set(&limit));
        let first = propose(1).idempotency_key("k").propose("why").await.unwrap();
        assert_eq!(propose(1).idempotency_key("k").propose("why").await.unwrap().id, first.id);
        assert!(propose(2).dry_run().propose("why").await.is_err());
        let second = propose(2).propose("why").await.unwrap();
        let app = shop(&ben);
        assert_eq!(app.changes().collect_at_most(9).await.unwrap().len(), 2);

        let layers = ada.namespace("acme,shop").environment(Environment::Production);
        let after = layers.resolve::<Value>().change(&first.id).await.unwrap();
        assert_eq!((after.value, &*after.namespaces["limit"]), (json!({"limit": 1}), "shop"));
        assert_eq!(app.approve(&first.id).await.unwrap().state, "done");
        let limit = layers.get::<u8>("limit").with_fallback().await.unwrap().unwrap();
        assert_eq!((limit.value, &*limit.namespace), (1, "shop"));

        assert!(app.approve(&second.id).await.unwrap_err().is_version_conflict());
        app.decline(&second.id).comment("late").await.unwrap();
        let declined = app.change(&second.id).await.unwrap().unwrap();
        assert_eq!(declined.decision, "declined by ben: late");
        assert_eq!(app.change("bcdfghjk").await.unwrap(), None);
    });
}

#[test]
fn layers_use_schemas_from_last_layer() {
    let team = Team::start();
    team.file("use.json", r#"{"type": "string", "x-entry": "model/"}"#);
    team.file("model.json", r#"{"type": "number"}"#);
    team.file("new.json", r#""gone""#);
    for line in [
        "schema put shop use/* use.json",
        "schema put shop model/* model.json",
        "set shop model/small 1",
        "set shop use/a small --string",
        "set acme model/large 2 --env production",
        "set acme model/own hunter2 --string --secret",
        "set acme use/b small --string",
        "set acme use/c large --string",
        "set acme use/d own --string",
    ] {
        team.ok("root", line);
    }
    let check = "check acme,shop --env production";
    team.ok("ada", check);
    team.fails("ben", check, "`write` or `propose` permission in shop");

    team.fails("ada", "check acme,shop --env production --change none", "proposal none not found");
    team.ok("root", "set shop model/spare 3");
    team.ok("root", "set acme use/e spare --string");
    let id = team.ok("ada", "delete shop model/spare --propose unused");
    team.ok("ada", &format!("check shop --change {id}"));
    assert_contains_all(
        &team.fails("ada", &format!("{check} --change {id}"), "entries are invalid"),
        &["use/e"],
    );
    team.ok("root", "set shop key hunter2 --string --secret");
    team.ok("root", "set acme key hunter3 --string");
    assert_contains_all(&team.fails("ada", check, "entries are invalid"), &["in plaintext"]);
    team.ok("root", "delete acme key");
    assert_contains_all(
        &team.run("root", "resolve acne,shop").2,
        &["layer acne contributes no values"],
    );

    team.ok("ada", "set acme use/a 5");
    team.ok("ada", "rollout start acme use/b new.json");
    let problems = team.fails("ada", &format!("{check} --output json"), "entries are invalid");
    let problems: Vec<Value> = serde_json::from_str(&problems).unwrap();
    assert_eq!(problems.len(), 2, "{problems:?}");
    has(&problems[0], json!({"key": "rollout/use/b", "namespace": "acme", "path": "/value"}));
    has(&problems[1], json!({"key": "use/a", "namespace": "acme"}));
}

#[test]
fn file_sync_resolves_layers() {
    let team = Team::start();
    team.ok("root", "set shop model 1 --env production");
    let export = "export --namespace acme,shop --env production";
    team.fails("ada", export, "add --resolve");
    team.fails("ada", "resolve shop --env qa", "env add qa");
    let mut follow = team.command("ada", &format!("{export} --resolve --follow file"));
    let _running = Process::spawn(follow.stdin(Stdio::null()).stderr(Stdio::null()));
    for (line, expected) in [
        ("set shop other 0", json!({"model": 1, "other": 0})),
        ("set acme model 2", json!({"model": 2, "other": 0})),
        (
            "txn --set shop model 3 --set shop other 1 --env production",
            json!({"model": 2, "other": 1}),
        ),
        ("delete acme model", json!({"model": 3, "other": 1})),
    ] {
        team.ok("root", line);
        wait_for(line, || {
            let text = fs::read(team.dir.path().join("file")).ok()?;
            (serde_json::from_slice::<Value>(&text).ok()? == expected).then_some(())
        });
    }
    let table = team.ok("ada", "resolve acme,shop --env production");
    let rows: Vec<Vec<_>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(
        rows[..2],
        [["KEY", "VALUE", "SOURCE", "LAYER"], ["model", "3", "production", "shop"]]
    );
}

#[test]
fn entry_stays_secret_after_rollback_delete_and_import() {
    let team = Team::start();
    team.ok("root", "set shop key first --string");
    team.ok("root", "set shop key second --string --secret");
    let assert_rejected = || {
        team.fails("root", "rollback shop key 1 --dry-run", "version 1 is plaintext");
        team.fails("root", "rollback shop key 1", "version 1 is plaintext");
    };
    assert_rejected();
    team.ok("root", "delete shop key");
    assert_rejected();
    team.ok("root", "rollback shop key 2 --dry-run");
    team.file("values.json", r#"{"key": "third"}"#);
    team.ok("root", "import values.json --namespace shop");
    assert_eq!(team.json("root", "get shop key")["value"], "********");
}
