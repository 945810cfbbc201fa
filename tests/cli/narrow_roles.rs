//! Tests that commands work for a role that can't read the environments that it inherits from.

use super::harness::{Cli, Run, run};

fn with_deployer() -> Cli {
    let cli = Cli::secured();
    cli.ok("role put deploy --grant read,write,delete,rollback,propose,abort@n:production,edge");
    cli.add_token("ci", "--service --role deploy");
    cli.ok("set n shared 1");
    cli.ok("set n own 1 --env production");
    cli.write("editor", "echo 7 >$1");
    cli
}

fn deploy(cli: &Cli, line: &str) -> Run {
    run(cli.command(&format!("{line} --token-file ci")).env("EDITOR", "sh -e editor"), "")
}

#[test]
fn check_uses_the_readable_environments() {
    let cli = with_deployer();
    cli.write("string.json", r#"{"type": "string"}"#);
    cli.ok("schema put n shared string.json");
    deploy(&cli, "check n --env production").exits(0, "inherits from base").says("checked 1 ");
    cli.ok("audit list --type access.denied").omits("access.denied");

    cli.ok("schema put n own string.json");
    deploy(&cli, "check n --env edge").exits(1, "invalid").prints("own").omits("shared");
    // Unlike a role, a token for one environment can read what that environment inherits.
    cli.add_token("scoped", "--role editor --env production");
    cli.fails("check n --env production --token-file scoped", 1, "invalid").prints("shared");
}

#[test]
fn edit_uses_the_readable_environments() {
    let cli = with_deployer();
    deploy(&cli, "edit n own --env edge").exits(0, "inherited from production");
    deploy(&cli, "edit n own --env production").ok();
    assert_eq!(cli.json("get n own --env production")["value"], 7);
    deploy(&cli, "edit n shared --env production").exits(1, "NOT_FOUND").says("permission in base");
}

#[test]
fn other_commands_need_no_inherited_environment() {
    let cli = with_deployer();
    cli.write("values.json", r#"{"own": 3, "new": 1}"#);
    for line in [
        "get n own",
        "set n shared 2 --dry-run",
        "set n own 2",
        "history n own",
        "diff n own --from 1 --to 2",
        "rollback n own 1 --dry-run",
        "rollback n own 1 --propose why",
        "rollback n own 1",
        "import n values.json --dry-run",
        "import n values.json --propose why",
        "import n values.json",
        "export n",
        "change list n",
        "rollout start n own 4",
        "rollout list n",
        "rollout promote n own",
        "delete n own --dry-run",
        "delete n own",
    ] {
        deploy(&cli, &format!("{line} --env production")).ok();
    }
}
