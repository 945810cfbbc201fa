//! Tests `erase`, and every way to read an old value afterward.

use super::harness::{Cli, column};

const LEAK: &str = "sk-leaked";

/// Stores the leaked value in a version, an aborted rollout and a declined proposal, then replaces it.
fn with_leak() -> Cli {
    let cli = Cli::start();
    cli.ok(&format!("set n key {LEAK}-1 --string --comment first"));
    cli.ok("set n other 1");
    cli.ok(&format!("rollout start n key \"{LEAK}-2\""));
    cli.ok("rollout abort n key");
    let txn = format!("txn --set n key \"{LEAK}-3\" --set n other 7777 --propose why");
    cli.write("id", cli.ok(&txn).stdout.trim());
    cli.ok(&format!("change decline {}", cli.read("id")));
    cli.ok("set n key current --string --secret");
    cli
}

#[test]
fn no_interface_or_new_backup_has_an_erased_value() {
    let cli = with_leak();
    let (id, revision) = (cli.read("id"), cli.revision());
    let backup = |name: &str| {
        cli.ok(&format!("backup create {name}"));
        let file = std::fs::File::open(cli.dir().join(name)).unwrap();
        let (mut reader, mut count) = (llm_config_archive::Reader::open(file).unwrap().1, 0);
        while let Some(pair) = reader.next_pair().unwrap() {
            count += String::from_utf8_lossy(pair.value).matches(LEAK).count();
        }
        count
    };
    assert_eq!(backup("before"), 3);
    cli.ok("erase n key --reason leak --dry-run")
        .prints("would erase the values in 2 old versions");
    cli.fails("erase n key --reason leak", 1, "nothing was erased. Use --yes");
    cli.ok("history n key").prints(LEAK);

    cli.ok("erase n key --reason leak --yes").prints("1 closed proposal").says("Raft log");
    assert_eq!((backup("after"), cli.revision()), (0, revision));
    cli.ok("get n key --reveal").prints("current");
    cli.ok("history n key").prints("(erased)").prints("first");
    for read in ["history n", "history n rollout/key", &format!("history n/.changes {id}")] {
        cli.ok(&format!("{read} --output json")).omits(LEAK);
    }
    cli.ok("rollout get n key").prints("aborted").omits(LEAK);
    cli.ok(&format!("change show {id}")).prints("declined").prints("7777").omits(LEAK);
    for read in ["get n key --version 1", "diff n key --from 1 --to 2", "rollback n key 1"] {
        cli.fails(read, 1, "erased").omits(LEAK);
    }
    cli.fails("watch n --from-revision 1", 1, "erased").omits(LEAK);
    cli.ok("audit verify");
    assert_eq!(column(&cli.json("audit list --type config.erase"), "comment")[0], "leak");
}

#[test]
fn revert_never_restores_the_placeholder() {
    let cli = Cli::start();
    for value in 1..=3 {
        cli.ok(&format!("txn --set n key {value} --set n other {value}"));
    }
    cli.ok("erase n key --reason leak --yes");
    for revert in ["revert n --to 1", "revert --revision 2"] {
        cli.fails(revert, 1, "the earlier value was erased");
    }
    cli.ok("revert n --to 1 --force");
    assert_eq!([cli.value("key"), cli.value("other")], ["3", "1"]);
}

#[test]
fn fails_while_a_copy_is_in_use() {
    let cli = Cli::start();
    cli.ok("set n key 1");
    cli.ok("set n key 2 --env staging");
    cli.ok("rollout start n key 3");
    cli.fails("erase n key --reason leak --yes", 1, "promote or abort it first");
    cli.ok("rollout abort n key");
    let id = cli.ok("set n key 4 --propose why").stdout;
    cli.fails("erase n key --reason leak --yes", 1, &format!("pending proposal {}", id.trim()));
    cli.ok(&format!("change approve {id}"));
    cli.ok("erase n key --reason leak --yes").says("also has a history in staging");
    cli.ok(&format!("change show {id}")).prints("was applied");
    cli.fails("erase n key --reason leak --yes --env edge", 1, "it has a history in base, staging");
}

#[test]
fn erased_secret_stays_secret_and_does_not_block_key_rotation() {
    let cli = Cli::start();
    cli.ok("set n key old --string --secret");
    cli.ok("delete n key");
    cli.ok("erase n key --reason leak --yes");
    cli.fails("get n key --version 1 --reveal", 1, "erased");
    cli.ok("keys rotate data --wait");
    assert_eq!(cli.json("set n key new --string")["secret"], true);
}
