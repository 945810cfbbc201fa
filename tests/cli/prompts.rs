//! Tests text prompts, the warnings about prompts, and `preview`.

use std::fs::File;
use std::io::{BufRead as _, BufReader};

use rustix::pty::{self, OpenptFlags};
use serde_json::json;

use super::harness::{Cli, column};

#[test]
fn text_file_is_stored_as_written() {
    let cli = Cli::start();
    cli.ok("schema put n prompt/* --kind prompt");
    cli.fails("set n prompt/greet \"Hi\"", 1, "--kind any-prompt");
    cli.ok("schema put n prompt/* --kind any-prompt");
    for (file, content) in
        [("a.md", "# Hi\n\n{{name}}\n"), ("b.TXT", "\u{feff}# Hi\r\n\r\n{{name}}\r\n")]
    {
        cli.write(file, content);
        cli.ok(&format!("set n prompt/greet {file}"));
        assert_eq!(cli.json("get n prompt/greet")["value"], "# Hi\n\n{{name}}\n");
    }
    cli.write("new.txt", "One\n{{tone}}\n");
    cli.ok("rollout start n prompt/greet new.txt").says("requires the new variable tone");
    assert_eq!(cli.json("rollout get n prompt/greet")["value"], "One\n{{tone}}\n");
    cli.ok("set n name a.md --string").says("storing the literal string");
    assert_eq!(cli.value("name"), "\"a.md\"");
    cli.write("plain.txt", "One\nTwo\n");
    cli.ok("rollout start n name plain.txt");
    assert_eq!(cli.json("rollout get n name")["value"], "One\nTwo\n");
}

#[test]
fn text_that_would_be_misread_is_rejected() {
    let cli = Cli::start();
    for (content, problem) in [
        ("---\nmodel: m\n---\nHi", "front matter"),
        ("Hi\n{% for a in b %}", "line 2: unsupported template syntax"),
        ("{\"messages\": []}", "--format json"),
        (" \n", "empty"),
    ] {
        cli.write("a.md", content);
        cli.fails("set n prompt/greet a.md", 2, problem);
    }
    cli.write("a.md", "---\na: 1\n---\n{% if a %}");
    cli.fails("set n template/greet a.md", 2, "to keep it, pass `--format text`");
    cli.ok("set n template/greet a.md --format text");
    cli.fails("import n a.md --format text", 2, "llm-config set");
    cli.ok("schema put n prompt/* --kind any-prompt");
    cli.fails("set n prompt/greet {#hidden#} --string --secret", 1, "line 1").omits("hidden");
    let chat = r#"{"messages":[{"role":"user","content":"{{#if}}"}]}"#;
    cli.fails(&format!("set n prompt/greet {chat}"), 1, "line 1").says("prompt-files.md");
}

#[test]
fn every_write_warns_about_a_prompt_without_a_schema() {
    let cli = Cli::start();
    let prompt = r#"{"system":"Never-refund.","params":{"maxToken":5},"messages":[{"role":"user","content":"Hi"}]}"#;
    cli.write("p.json", prompt);
    cli.write("all.json", format!(r#"{{"prompt/b": {prompt}}}"#));
    for write in [
        "set n prompt/a p.json",
        "import n all.json",
        "rollout start n prompt/a p.json",
        "set n prompt/c p.json --propose why",
    ] {
        cli.ok(write).says("is not a valid prompt").says("`system`").says("max_tokens");
    }
    cli.ok("set n prompt/d p.json --dry-run").prints("`system`");
    cli.pipe("set n prompt/e - --string", "---\na: 1\n---\nHi").ok().says("front matter");
    cli.pipe("schema put n prompt/* -", "true").ok();
    for write in ["set n prompt/f p.json", "set n other p.json"] {
        assert!(!cli.ok(write).stderr.contains("warning"));
    }
}

#[test]
fn one_schema_covers_all_tenants() {
    let cli = Cli::secured();
    cli.add_token("acme", "--role editor --namespace tenants/acme");
    cli.ok("set tenants/old prompt/a \"{{q}\"");
    cli.ok("set shop limit 1");
    cli.pipe("schema put shop limit -", "type: integer").ok();
    let put = "schema put tenants/* prompt/* --kind any-prompt";
    cli.fails(&format!("{put} --token-file acme"), 1, "write in namespace tenants");
    cli.ok(put);
    cli.ok("schema list tenants/*").prints("prompt/*");
    cli.ok("schema list tenants/acme").says("schema list 'tenants/*'");
    cli.pipe("schema put other * -", "true").ok().says("only covers the key named `*`");
    for namespace in ["tenants/acme", "tenants/acme/eu"] {
        cli.fails(
            &format!("set {namespace} prompt/a \"{{{{q}}\" --token-file acme"),
            1,
            "prompt/* in tenants/*",
        );
    }
    cli.ok("set tenants prompt/a 1");
    cli.fails("set tenants/* prompt/a \"a\"", 1, "invalid character");
    cli.pipe("schema put tenants/own prompt/* -", "true").ok();
    cli.ok("set tenants/own prompt/a 1");

    cli.ok("set tenants/acme model/m []");
    cli.ok(
        r#"set tenants/acme prompt/b {"model":"m","messages":[{"role":"user","content":"Hi"}]}"#,
    );
    cli.ok("set tenants/acme model/other []");
    cli.fails("delete tenants/acme model/m", 1, "prompt/b");

    cli.ok("set tenants/acme limit \"many\"");
    cli.fails("check tenants/*", 1, "invalid").prints("tenants/old").omits("limit");
    cli.fails("check tenants/*,shop", 1, "invalid")
        .prints("tenants/old")
        .prints("limit")
        .omits("contributes");
    cli.fails("check tenant/*", 1, "found no namespaces");
    cli.ok("schema delete tenants/* prompt/*");
    cli.ok("set tenants/acme prompt/a 1");
}

#[test]
fn preview_renders_what_a_user_gets_and_pauses_nothing() {
    let cli = Cli::start();
    cli.ok(r#"set n prompt/a {"messages":[{"type":"placeholder","name":"past"},{"role":"user","content":"{{q}}"}]}"#);
    cli.write("vars.yaml", "past: [{role: user, content: earlier}]\nq: replaced\n");
    cli.fails("preview n prompt/a --var q=Hi", 1, "missing value for variable past");
    let request = cli.json("preview acme,n prompt/a --vars vars.yaml --var q=a=b --env prod");
    assert_eq!(column(&request["messages"], "content"), json!(["earlier", "a=b"]));

    cli.ok("set n prompt/b \"old-{{q}}\"");
    cli.ok("rollout start n prompt/b \"new-{{question}}\" --user ada");
    cli.ok("preview n prompt/b --user ada --var question=1")
        .prints_only("new-1\n")
        .says("rollout@1");
    cli.ok("preview n prompt/b --user ada --var q=1").prints("old-1").says("variable question");
    let step = cli.json("rollout advance n prompt/b --dry-run");
    assert_eq!(step["effects"][0]["after"]["rollout"]["rollout_users"], json!(["ada"]));
    cli.ok("rollout advance n prompt/b");
    cli.ok("set n prompt/c hidden --string --secret");
    cli.fails("preview n prompt/c", 1, "prompt/c").omits("hidden");
}

#[test]
fn search_spans_namespaces_and_environments() {
    let cli = Cli::start();
    cli.ok("set a model \"GPT-4o\"");
    cli.ok("set b other \"gpt-4o\" --env prod");
    cli.ok("set b key gpt-4o --string --secret");
    cli.ok("set b model \"gpt-4o\" --propose why");
    assert_eq!(column(&cli.json("search gpt-4o"), "key"), json!(["model", "other"]));
    cli.ok("search gpt-4o --env prod").prints("other").omits("model");
    cli.ok("search gpt-4o --namespace-prefix c").says("no entries match");
    cli.ok("delete a model");
    cli.ok("search model --deleted").prints("(deleted)");
}

#[test]
fn search_counts_or_includes_inherited_matches() {
    let cli = Cli::start();
    cli.ok("set a inherited gpt-4o --string");
    cli.ok("set a overridden gpt-4o --string");
    cli.ok("set a overridden claude --string --env prod");
    cli.ok("set a own gpt-4o --string --env prod");
    cli.ok("search gpt-4o --env prod").says("omitted 1 entry that production inherits");
    assert_eq!(column(&cli.json("search gpt-4o --env prod"), "key"), json!(["own"]));
    for environment in ["prod", "edge"] {
        let found = cli.json(&format!("search gpt-4o --env {environment} --resolve"));
        assert_eq!(column(&found, "key"), json!(["inherited", "own"]));
    }
    cli.ok("search claude --env prod").omits("omitted");
}

#[test]
fn resolved_search_follows_overrides_and_permissions() {
    let cli = Cli::secured();
    cli.ok("set n model gpt-4 --string");
    cli.ok(r#"rollout start n model "gpt-5""#);
    cli.ok("set n model gpt-4o --string --env prod");
    cli.ok("role put narrow --grant read@n:production --grant read@n:edge");
    cli.add_token("ada", "--role narrow");
    for options in ["--resolve", "--resolve --token-file ada"] {
        let found = cli.json(&format!("search gpt --env edge {options}"));
        assert_eq!(column(&found, "value"), json!(["gpt-4o"]), "{options}");
    }
}

#[test]
fn notes_do_not_count_many_inherited_entries() {
    let cli = Cli::start();
    let fields: Vec<_> = (0..600).map(|n| format!(r#""k{n:03}":"gpt""#)).collect();
    cli.write("all.json", format!("{{{}}}", fields.join(",")));
    cli.ok("import n all.json");
    cli.ok("list n --env prod").says("omitted any entries");
    cli.ok("list n --env prod --prefix k00").says("omitted 10 entries");
    cli.ok("search gpt --env prod").says("--env skips inherited values");
}

#[test]
fn langfuse_replace_keeps_a_skipped_prompt() {
    let cli = Cli::start();
    cli.ok("set n prompt/draft \"Stored\"");
    cli.ok("set n prompt/gone \"Stored\"");
    let prompt = |name, label| {
        format!(
            r#"{{"name":"{name}","type":"text","prompt":"Hi","version":1,"labels":["{label}"]}}"#
        )
    };
    cli.write(
        "all.json",
        format!("[{},{}]", prompt("draft", "latest"), prompt("live", "production")),
    );
    cli.ok("import n all.json --format langfuse --replace --yes").says("skipped").says("1 deleted");
    cli.ok("list n").prints("prompt/draft").omits("prompt/gone");
}

#[test]
fn langfuse_label_selects_the_versions() {
    let cli = Cli::start();
    let prompt = |name: &str, version: u64, label: &str| {
        format!(
            r#"{{"name":"{name}","prompt":"v{version}","version":{version},"labels":["{label}"]}}"#
        )
    };
    let import = "import n all.json --format langfuse";
    cli.write("all.json", format!("[{}]", prompt("a", 1, "latest")));
    cli.ok(import).says("pass --label latest");

    let all = [prompt("a", 1, "production"), prompt("a", 2, "latest"), prompt("b", 3, "latest")];
    cli.write("all.json", format!("[{}]", all.join(",")));
    cli.fails(import, 2, "pass --label latest");
    cli.fails(&format!("{import} --label typo"), 2, "no version is labeled typo");
    cli.fails("import n all.json --label latest", 2, "requires --format langfuse");
    cli.ok(&format!("{import} --label latest")).says("2 added");
    assert!(cli.value("prompt/a").contains("v2"));
}

#[test]
fn set_shows_how_a_text_prompt_was_understood() {
    let cli = Cli::start();
    cli.write("a.md", "Review $ARGUMENTS\n`run: ${{ github.sha }}`\n");
    cli.ok("set n prompt/a a.md").says("variables: github.sha").says("$ARGUMENTS is sent as is");
    cli.ok("set n prompt/b a.md --secret").omits("github.sha");
}

#[test]
fn preview_replaces_control_characters_only_on_a_terminal() {
    let cli = Cli::start();
    cli.ok(r#"set n prompt/a "a\u001b[2Jb""#);
    assert_eq!(cli.ok("preview n prompt/a").stdout, "a\u{1b}[2Jb\n");

    let terminal = pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    pty::unlockpt(&terminal).unwrap();
    let device = pty::ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    let mut command = cli.command("preview n prompt/a");
    command.stdout(File::options().write(true).open(device).unwrap());
    assert!(command.output().unwrap().status.success());
    let mut line = String::new();
    BufReader::new(File::from(terminal)).read_line(&mut line).unwrap();
    assert!(line.contains("[2Jb") && !line.contains('\u{1b}'), "{line:?}");
}
