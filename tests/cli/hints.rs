//! Tests for the hints that explain empty results, missing keys and invalid input.

use super::harness::Cli;

#[test]
fn suggests_only_readable_namespaces() {
    let cli = Cli::secured();
    cli.ok("set shop/assistant k 1");
    cli.add_token("ada", "--role viewer --namespace shop/asistant");
    let suggestion = "did you mean \"shop/assistant\"?";
    for command in ["resolve", "list", "export", "check"] {
        cli.ok(&format!("{command} shop/asistant")).says(suggestion);
    }
    cli.fails("get shop/asistant k", 1, suggestion);
    cli.fails("get shop/assistant absent", 1, "NOT_FOUND").omits("hint");
    let hidden = cli.ok("list shop/asistant -o json --token-file ada");
    hidden.prints_only("[]\n").says("found no entries").omits("assistant");
}

#[test]
fn explains_inherited_entries() {
    let cli = Cli::secured();
    cli.ok("set n k 1");
    for command in ["get n k", "history n k", "delete n k", "rollback n k 1"] {
        cli.fails(&format!("{command} -e production"), 1, "inherited from base");
    }
    cli.add_token("ada", "--role viewer -e production");
    cli.fails("get n k -e production --token-file ada", 1, "add `--resolve`");
    cli.ok("list n -e production").says("run `resolve`");
    cli.ok("export n -e production").prints_only("{}\n").says("add `--resolve`");
}

#[test]
fn missing_history_mentions_compaction() {
    Cli::start().fails("history n k", 1, "if it was deleted, compaction has removed its history");
}

#[test]
fn rejects_input_before_connecting() {
    let cli = Cli::offline(1);
    for name in ["f.json", "f.yaml"] {
        cli.write(name, format!("{{\"k\": \"{}\"}}", "x".repeat(3 << 20)));
        cli.fails(&format!("import n {name}"), 1, "exceeds the limit");
    }
    cli.fails("import f.json n", 2, "namespace first");
}

#[test]
fn counts_omitted_inherited_entries() {
    let cli = Cli::secured();
    for entry in ["a 1", "b 1", "c 1", "c 2 -e production", "s text --string --secret"] {
        cli.ok(&format!("set n {entry}"));
    }
    cli.ok("list n -e prod").says("omitted 3 entries that production inherits; run `resolve`");
    cli.ok("list n -e prod --prefix a").says("omitted 1 entry that");
    cli.ok("list n -e edge").says("omitted 4 entries that edge inherits");
    cli.ok("export n -e prod").prints_only("{\n  \"c\": 2\n}\n").says("omitted 2 entries that");
    for command in ["list n", "list n -e prod --prefix c", "export n -e prod --resolve"] {
        cli.ok(command).omits("inherits");
    }

    cli.ok("role put narrow --grant read@n:production");
    cli.add_token("ada", "--role narrow");
    cli.ok("list n -e prod --token-file ada");
    cli.ok("audit list").omits("access.denied");
}
