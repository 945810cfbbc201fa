//! Tests proposals that contain secrets.

use super::harness::Cli;

const SECRET: &str = "sk-proposed";

fn propose(cli: &Cli) -> String {
    let line = format!("set n key {SECRET} --string --secret --env production --propose why");
    cli.ok(&line).omits(SECRET).stdout.trim().to_owned()
}

#[test]
fn approved_secret_needs_no_bypass_and_is_never_readable() {
    let cli = Cli::secured();
    cli.add_token("ben", "--role editor");
    cli.ok("policy set n --env production --approvals 1");
    let id = propose(&cli);
    let reads = [
        format!("change show {id}"),
        format!("get n/.changes {id} --reveal"),
        format!("resolve n --change {id} --reveal"),
    ];
    for read in &reads {
        cli.ok(&format!("{read} --env production")).prints("key").omits(SECRET);
    }
    cli.ok(&format!("change approve {id} --token-file ben")).omits(SECRET);
    cli.ok("get n key --env production").prints("********");
    cli.ok("get n key --env production --reveal").prints(SECRET);
    cli.ok("history n key --env production").prints("approved by ben");
    cli.ok(&reads[0]).prints("was applied").omits(SECRET);
    cli.ok("audit list --type policy.bypass").omits("policy.bypass");
    cli.fails("set n key other --string --env production --propose why", 1, "with `--secret`");
}

#[test]
fn proposal_is_outdated_by_another_schema_or_data_key() {
    let cli = Cli::start();
    for change in ["schema put n key -", "keys rotate data --wait"] {
        let id = propose(&cli);
        cli.pipe(change, r#"{"pattern": "^sk-"}"#).ok();
        cli.ok(&format!("change show {id}")).prints("is outdated");
        cli.fails(&format!("change approve {id}"), 1, "create a new proposal");
    }
    let invalid = "set n key invalid-key --string --secret --propose why";
    cli.fails(invalid, 1, "SCHEMA_VIOLATION").omits("invalid-key");
    cli.ok(&format!("change approve {}", propose(&cli)));
}

#[test]
fn proposal_and_its_approvals_survive_repeated_puts() {
    let cli = Cli::secured();
    let apply = |commit: &str| {
        cli.ok("role put reviewer --grant read,approve@n");
        cli.ok("policy set n --env production --approvals 2");
        cli.pipe(&format!("schema put n key - --comment {commit}"), r#"{"pattern": "^sk-"}"#).ok();
    };
    apply("first");
    cli.add_token("ben", "--role reviewer");
    cli.add_token("eve", "--role editor");
    let id = propose(&cli);
    cli.ok(&format!("change approve n {id} --env production --token-file ben"));
    apply("second");
    cli.ok(&format!("change approve {id} --token-file eve"));
    cli.ok("get n key --env production --reveal").prints(SECRET);
}
