//! Tests for parsing handwritten input files. Errors must report the cause and location without
//! leaking the file contents.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use serde_json::json;

use super::harness::{Cli, Run, run};

fn import(cli: &Cli, name: impl AsRef<OsStr>, content: &str) -> Run {
    let file = cli.write(name.as_ref(), content);
    run(cli.command("import --namespace n").arg(file), "")
}

#[test]
fn import_warns_about_plaintext_credentials_and_corrupt_values() {
    let cli = Cli::start();
    let result = import(&cli, ".env", "ANTHROPIC_API_KEY=sk-SECRET\nMAX_TOKENS=7\n").omits("sk-");
    result
        .exits(0, "\"ANTHROPIC_API_KEY\"; rotate them and import them with --detect-secrets")
        .omits("MAX_TOKENS");
    cli.ok("import .env --namespace n --secret").omits("ANTHROPIC_API_KEY");

    let file = "{\"keystore\":\"0\u{fffd}\",\"nested\":[\"\\ufffd\"],\"good\":\"\\\\ufffd\"}";
    import(&cli, "a.json", file)
        .exits(0, ": \"keystore\", \"nested\"; store binary data")
        .says("U+FFFD");
}

#[test]
fn accepts_unusual_arguments() {
    let cli = Cli::start();
    import(&cli, OsStr::from_bytes(b"caf\xe9.yaml"), "a: 1\n").ok();

    cli.write("prompt.txt", "Be kind.");
    cli.ok("set n prompt --string @prompt.txt").says("`- < prompt.txt`");

    run(cli.command("set n k 1").args(["--comment", "- reverts May"]), "").ok();
    assert_eq!(cli.get("k").json()["comment"], "- reverts May");
    cli.fails("set n k 2 --comment --dry-run", 2, "a value is required");
}

#[test]
fn yaml_import_preserves_digits_and_warns_about_ambiguous_values() {
    let cli = Cli::start();
    let yaml = "zip: 01234\nmode: 0644\nversion: 01.20\nanswer: no\nlimit: 1_000\nprice: +0.10\n\
                rate: 1e6\ntime: 12:30\nquoted: 'no'\nplain: 5\n";
    let result = import(&cli, "n.yaml", yaml).ok().omits("line 9").omits("01234");
    let locations = ["lines 1, 2, 3: ", "line 4: ", "line 5: ", "line 6: ", "line 7: ", "line 8: "];
    locations.into_iter().fold(result, Run::says);
    for (key, expected) in [
        ("zip", "\"01234\""),
        ("mode", "\"0644\""),
        ("version", "\"01.20\""),
        ("answer", "\"no\""),
        ("limit", "1000"),
        ("price", "0.10"),
        ("rate", "1e6"),
        ("time", "\"12:30\""),
        ("quoted", "\"no\""),
    ] {
        assert_eq!(cli.value(key), expected, "{key}");
    }
}

#[test]
fn parse_errors_do_not_leak_file_contents() {
    let cli = Cli::offline(1);
    for (name, content, cause) in [
        ("text.yaml", "sk-SECRET", "expected an object"),
        ("text.json", "\"sk-SECRET\"", "expected an object"),
        ("slip.yaml", "key: sk-SECRET\nregion: [eu\n", "line"),
        ("slip.json", "{\"key\": \"sk-SECRET\" \"b\": 1}", "line 1"),
        ("slip.env", "OK=1\nsk-SECRET\n", "line 2"),
        ("open.env", "KEY=\"sk-SECRET\n", "line 1"),
        ("fence.json", "```json\n{\"key\": \"sk-SECRET\"}\n```\n", "Markdown"),
        ("comment.json", "{\n  // why\n  \"key\": \"sk-SECRET\"\n}\n", "comment"),
        ("space.yaml", "key:\u{a0}sk-SECRET\nb: 1\n", "no-break space"),
        ("empty.json", "", "is empty"),
    ] {
        import(&cli, name, content).exits(2, cause).says(name).omits("SECRET");
    }
    let txn = r#"{"compare":[{"namespace":"n","key":"k","version":"sk-SECRET"}]}"#;
    cli.pipe("txn -", txn).exits(2, "compare[0].version").omits("SECRET");
    let role = r#"{"grants":"sk-SECRET"}"#;
    cli.pipe("role put ops --file -", role).exits(2, "grants").omits("SECRET");
}

#[test]
fn detects_dotenv_by_name_or_content() {
    let cli = Cli::start();
    let env = "# models\r\nexport MODEL=claude  # the newest\r\nLIMIT = 010\r\nEMPTY=\r\n\
               PROMPT=\"Be \\\"kind\\\".\r\nBe brief.\\n\" # two lines\r\nRAW='a # $b\\n'\r\nURL=http://h/#x=${Y}\r\n";
    for name in [".env", ".env.production", "prod.env"] {
        import(&cli, name, env).exits(0, "line 8: ").says("variables are not expanded");
        for (key, expected) in [
            ("MODEL", r#""claude""#),
            ("LIMIT", r#""010""#),
            ("EMPTY", r#""""#),
            ("PROMPT", r#""Be \"kind\".\nBe brief.\n""#),
            ("RAW", r#""a # $b\\n""#),
            ("URL", r#""http://h/#x=${Y}""#),
        ] {
            assert_eq!(cli.value(key), expected, "{key}");
        }
        cli.pipe("import - --namespace n --replace --yes", "{}").ok();
    }
    cli.pipe("import - --namespace n --format dotenv", "A=1").ok();
    cli.pipe("import - --namespace n", "export B=1").ok();
    assert_eq!([cli.value("A"), cli.value("B")], ["\"1\""; 2]);
}

#[test]
fn strips_trailing_newline_from_secrets_only() {
    let cli = Cli::start();
    cli.pipe("set n key - --string --secret", "sk-1\r\n").ok();
    cli.ok("get n key --reveal --string").prints_only("sk-1");
    cli.pipe("set n prompt - --string", "Be brief.\n").ok();
    let prompt = cli.ok("get n prompt --string").prints_only("Be brief.\n");
    cli.pipe("set n copy - --string", &prompt.stdout).ok();
    assert_eq!(cli.value("copy"), cli.value("prompt"));
    cli.ok("set n number 5");
    cli.fails("get n number --string", 2, "");
}

#[test]
fn list_escapes_invisible_characters() {
    let cli = Cli::start();
    import(&cli, "a.json", "{\"model\":1,\"model \":2,\"model\u{200b}\":3}").ok();
    cli.ok("list n").prints("\"model \"").prints("\"model\\u{200b}\"");
}

#[test]
fn exponent_round_trips_through_yaml() {
    let cli = Cli::start();
    cli.ok("set n price 3e-07");
    let yaml = cli.ok("export --namespace n --output yaml").prints_only("price: 3.0e-07\n");
    cli.ok("get n price --output yaml").prints("value: 3.0e-07\n");
    cli.pipe("import - --namespace n", &yaml.stdout).exits(0, "0 changed, 0 deleted, 1 unchanged");
    assert_eq!(cli.value("price"), "3e-07");
}

#[test]
fn litellm_import_matches_litellm_parser() {
    let cli = Cli::start();
    let file = "model_list: [{model_name: a, litellm_params: {api_key: sk-SECRET}}]\n\
                litellm_settings: {drop_params: yes, callbacks: [x], callbacks: [z]}\n";
    let import = "import - --format litellm --namespace n";
    let result = cli.pipe(import, file).exits(0, "line 2: duplicate key");
    result.says("model_list[0].litellm_params.api_key: this credential is visible").omits("SECRET");
    cli.ok("set n prompt/greet 1");
    let export = cli.ok("export --namespace n --format litellm --output yaml");
    export.prints("drop_params: true\n  callbacks:\n    - z\n");

    let replace = cli.pipe(&format!("{import} --replace --yes"), "general_settings: {a: 1}\n");
    replace.exits(0, "1 added, 0 changed, 2 deleted");
    assert_eq!(cli.get("prompt/greet").status, 200);
}

#[test]
fn dry_runs_mask_plaintext_credentials() {
    let cli = Cli::start();
    let models = "model_list: [{model_name: m, litellm_params: {model: gpt, api_key: SECRET}}]";
    for (format, file) in [
        ("litellm", models),
        ("dotenv", "MODEL=gpt\nOPENAI_API_KEY=SECRET\nDB=postgres://u:SECRET@db/x"),
        ("json", r#"{"client": {"model": "gpt", "headers": {"x-api-key": "SECRET"}}}"#),
    ] {
        let import = |options: &str, file: &str| {
            cli.pipe(&format!("import n - --format {format} {options}"), file).ok().omits("SECRET")
        };
        for output in ["table", "json", "yaml"] {
            import(&format!("--dry-run -o {output}"), file).prints("gpt").prints("********");
        }
        import("", file).says("visible to anyone");
        import("--dry-run", &file.replace("SECRET", "SECRET2")).prints("******** (changed)");
    }
    cli.pipe("import n - --replace --dry-run", "{}").ok().prints("5 deleted").omits("SECRET");
}

#[test]
fn set_and_rollout_start_read_values_alike() {
    let cli = Cli::start();
    let prompt = "# Role\nYou help customers of {{shop}}.\n\
                  Send refunds to channel #billing and never promise one.\n";
    cli.write("support.md", prompt);
    cli.write("support", prompt);
    cli.write("model.toml", "stream = false\n");
    cli.write("model.yaml", "content: !include system.md\n");
    cli.write("model.properties", "stream=false\n");
    cli.ok("set n k 0");
    for (arguments, stdin, expected) in [
        ("- --string", prompt, Ok(json!(prompt))),
        ("support.md", "", Ok(json!(prompt))),
        ("model.toml", "", Ok(json!({"stream": false}))),
        ("- --format toml", "stream = true", Ok(json!({"stream": true}))),
        ("-", prompt, Err("add --string")),
        ("-", "Role: Send refunds to #billing.", Err("add --string")),
        ("-", "- Be brief.\n- Be kind.", Err("add --string")),
        ("-", "stream = false", Err("stdin is not valid JSON")),
        ("support", "", Err("--format text")),
        ("model.yaml", "", Err("line 1: unsupported YAML tag !include")),
        ("model.properties", "", Err("Java properties files are not supported")),
    ] {
        let start = cli.pipe(&format!("rollout start n k {arguments}"), stdin);
        let set = cli.pipe(&format!("set n other {arguments}"), stdin);
        match expected {
            Ok(value) => {
                start.ok();
                set.ok();
                assert_eq!(cli.json("rollout abort n k")["value"], value, "{arguments}");
                assert_eq!(cli.json("get n other")["value"], value, "{arguments}");
            }
            Err(message) => {
                start.exits(2, message);
                set.exits(2, message);
            }
        }
    }
}

#[test]
fn rejects_a_huge_file_by_its_size() {
    let cli = Cli::offline(1);
    let file = std::fs::File::create(cli.dir().join("huge.json")).unwrap();
    file.set_len(2 << 30).unwrap();
    // Reading the file up to the limit would exceed this cap on the heap.
    let script = "ulimit -d 200000 && exec \"$0\" import n huge.json";
    let mut command = std::process::Command::new("sh");
    command.args(["-c", script]).arg(cli.command("").get_program()).current_dir(cli.dir());
    let output = command.env("TOKIO_WORKER_THREADS", "1").output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("huge.json: file is larger than 268435456 bytes"), "{stderr}");
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn rejects_a_file_in_a_legacy_encoding() {
    let cli = Cli::offline(1);
    cli.write(".env", b"A=1\nDB_PASSWORD=caf\xe9\n");
    cli.fails("import n .env", 2, "line 2 is not UTF-8");
}
