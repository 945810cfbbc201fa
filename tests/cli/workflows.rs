//! Tests that export, import and tables don't treat rollouts and proposals as configuration.

use serde_json::json;

use super::harness::{Cli, column};

const IMPORT: &str = "import - --namespace n";
const ROLLOUT: &str = r#"{"value":"trial","from":1,"share":50}"#;
const STABLE: &str = "{\n  \"greeting\": \"stable\"\n}\n";
const SKIPPED: &str = "warning: skipped 1 rollout: \"rollout/greeting\"; use --include-rollouts";

/// Starts a node with a rollout of `greeting` in namespace `n`.
fn with_rollout(environment: &str) -> Cli {
    let cli = Cli::start();
    cli.ok(&format!("set n greeting \"stable\" --env {environment}"));
    cli.ok(&format!("set n rollout/greeting {ROLLOUT} --env {environment}"));
    cli
}

/// Returns a file that contains a rollout, as `export --include-rollouts` writes it.
fn export_with_rollout() -> String {
    format!(r#"{{"greeting": "stable", "rollout/greeting": {ROLLOUT}}}"#)
}

#[test]
fn import_does_not_restart_aborted_rollout() {
    let cli = with_rollout("base");
    let export = cli.ok("export --namespace n").stdout;
    cli.ok("rollout abort n greeting");
    let revision = cli.revision();

    cli.pipe(IMPORT, &export).exits(0, "0 added, 0 changed").omits("warning");
    cli.pipe(IMPORT, &export_with_rollout()).exits(0, "0 added, 0 changed").says(SKIPPED);
    cli.pipe(&format!("{IMPORT} --include-rollouts"), &export_with_rollout()).exits(1, "has ended");
    assert_eq!((cli.revision(), cli.get("rollout/greeting").status), (revision, 404));
}

#[test]
fn copying_staging_does_not_start_rollout_in_production() {
    let cli = with_rollout("staging");
    let import = format!("{IMPORT} --env production");
    let export = cli.ok("export --namespace n --env staging").stdout;
    cli.pipe(&import, &export).exits(0, "1 added");
    cli.pipe(&import, &export_with_rollout()).exits(0, "0 added").says(SKIPPED);
    assert_eq!(column(&cli.json("list n --env production"), "key"), json!(["greeting"]));

    // The rollout's starting version doesn't match the entry in this namespace.
    cli.ok("set other greeting 1");
    cli.pipe("import - --namespace other", &export_with_rollout())
        .exits(0, "1 changed")
        .says(SKIPPED);
    assert_eq!(column(&cli.json("list other"), "key"), json!(["greeting"]));

    cli.pipe(&format!("{import} --include-rollouts"), &export_with_rollout()).exits(0, "1 added");
    cli.ok("get n rollout/greeting --env production").prints("trial");
}

#[test]
fn export_omits_rollouts_unless_included() {
    let cli = with_rollout("base");
    for options in ["n", "n --env production --resolve", "acme,n --resolve"] {
        let export = format!("export --namespace {options}");
        cli.ok(&export).prints_only(STABLE).says("omitted 1 rollout");
        let included = cli.ok(&format!("{export} --include-rollouts")).omits("omitted").json();
        assert_eq!(included["rollout/greeting"]["value"], "trial");
    }
    for options in ["--output yaml", "--format litellm"] {
        cli.ok(&format!("export --namespace n {options}")).prints_only("greeting: stable\n");
    }
}

#[test]
fn dry_run_and_proposal_skip_rollouts() {
    let cli = Cli::start();
    let dry_run = cli.pipe(&format!("{IMPORT} --dry-run"), &export_with_rollout());
    dry_run.exits(0, SKIPPED).prints("1 added").omits("trial");
    let proposal =
        cli.pipe(&format!("{IMPORT} --propose why"), &export_with_rollout()).exits(0, SKIPPED);
    cli.ok(&format!("change show n {}", proposal.stdout)).prints("stable").omits("trial");
}

#[test]
fn ordinary_entry_under_rollout_prefix_is_configuration() {
    let cli = Cli::start();
    let file = "{\n  \"rollout/regions\": [\"eu\"]\n}\n";
    cli.pipe(IMPORT, file).exits(0, "1 added").omits("warning");
    cli.ok("export --namespace n").prints_only(file);
    cli.ok("list n").prints("rollout/regions");
    cli.ok("resolve n").prints("rollout/regions");
}

#[test]
fn replace_aborts_rollout_only_with_its_entry() {
    let cli = with_rollout("base");
    let replace = |options, file: &str| {
        cli.pipe(&format!("{IMPORT} --replace --yes {options}"), file).ok();
        cli.get("rollout/greeting").status
    };
    assert_eq!(replace("", STABLE), 200);
    assert_eq!(replace("", &export_with_rollout()), 200);
    assert_eq!(replace("--prefix rollout/", STABLE), 200);
    cli.ok("delete n --prefix rollout/ --dry-run").prints("1 deleted");
    assert_eq!(replace("", &format!(r#"{{"rollout/greeting": {ROLLOUT}}}"#)), 404);
}

#[test]
fn approval_policy_is_copied_without_proposals() {
    let cli = Cli::start();
    cli.ok(r#"set n/.changes rule {"approvals":2}"#);
    let id = cli.ok("set n k 1 --propose why").stdout.trim().to_owned();
    let policy = "{\n  \"rule\": {\"approvals\":2}\n}\n";
    cli.ok("export --namespace n/.changes").prints_only(policy).says("omitted 1 proposal");
    cli.pipe("import - --namespace n/.changes --replace --yes", policy).exits(0, "0 deleted");

    let proposal = cli.ok(&format!("get n/.changes {id}")).stdout;
    let file = format!(r#"{{"rule": {{"approvals":2}}, "{id}": {proposal}}}"#);
    let import = cli.pipe("import - --namespace other/.changes", &file);
    import.exits(0, "1 added").says(&format!("skipped 1 proposal: \"{id}\""));
}

#[test]
fn tables_hide_rollouts_and_proposal_namespaces() {
    let cli = with_rollout("base");
    let id = cli.ok("set n k 1 --propose why").stdout;
    for line in ["list n", "list n --prefix r", "resolve n", "resolve acme,n"] {
        cli.ok(line).omits("rollout/greeting").says("1 rollout hidden; use --all");
        for options in ["--all", "--output json", "--output yaml"] {
            cli.ok(&format!("{line} {options}")).prints("rollout/greeting").omits("hidden");
        }
    }
    cli.ok("list n --prefix rollout/").prints("rollout/greeting");
    cli.ok(&format!("resolve n --change {id}")).prints("rollout/greeting");

    cli.ok("namespaces").omits("n/.changes").says("1 .changes namespace hidden");
    for options in ["--all", "--prefix n/.", "--output json"] {
        cli.ok(&format!("namespaces {options}")).prints("n/.changes");
    }
    cli.ok("list n/.changes").prints(id.trim());
}

#[test]
fn history_links_promoted_version_to_rollout() {
    let cli = with_rollout("base");
    cli.ok("history n greeting").omits("ROLLOUT");
    cli.ok("rollout promote n greeting");
    cli.ok("history n greeting").prints("ROLLOUT");
    assert_eq!(column(&cli.json("history n greeting"), "rollout_id"), json!([1, null]));
    assert_eq!(cli.json("get n greeting")["rollout_id"], 1);
}

#[test]
fn create_only_write_repeats_an_aborted_rollout_as_paused() {
    let cli = with_rollout("base");
    cli.ok("rollout abort n greeting");
    let write = format!("set n rollout/greeting {ROLLOUT}");
    let start = format!("{write} --expected-version 0 --idempotency-key start");
    cli.fails(&write, 1, "has ended");
    assert_eq!(cli.json(&start), cli.json(&start));
    assert_eq!(cli.json("rollout get n greeting")["state"], "paused");

    cli.ok("rollout abort n greeting");
    cli.ok("rollout start n greeting 2 --steps 10,10,100");
    assert_eq!(cli.get("rollout/greeting").json()["value"]["steps"], json!([10, 100]));
}

#[test]
fn import_lowers_a_running_rollout_but_does_not_raise_it() {
    let cli = with_rollout("base");
    let percent = || cli.json("rollout get n greeting")["percent"].as_f64().unwrap();
    let lowered = export_with_rollout().replace("50", "0");
    cli.pipe(IMPORT, &lowered.replace("trial", "another")).exits(0, SKIPPED);
    cli.pipe(&format!("{IMPORT} --dry-run"), &lowered).ok().prints("1 changed");
    assert_eq!(percent(), 50.0);
    cli.pipe(IMPORT, &lowered).exits(0, "from 50% to 0%").omits("skipped");
    assert_eq!(percent(), 0.0);

    let revision = cli.revision();
    cli.pipe(IMPORT, &export_with_rollout().replace("stable", "new")).exits(1, "from 0% to 50%");
    assert_eq!(cli.revision(), revision);
    cli.pipe(&format!("{IMPORT} --include-rollouts"), &export_with_rollout()).ok();
    assert_eq!(percent(), 50.0);
}
