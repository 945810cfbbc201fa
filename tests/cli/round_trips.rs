//! Tests that imports and exports preserve values, including their field order.

use super::harness::Cli;

#[test]
fn import_writes_reordered_fields() {
    let cli = Cli::start();
    for (format, key, template) in [
        ("json", "j", r#"{"j": @}"#),
        ("yaml", "y", "y: @"),
        ("dotenv", "d", "d='@' # llm-config: json"),
        ("litellm", "model/m", "model_list: [{model_info: @, model_name: m}]"),
        ("langfuse", "prompt/p", r#"{"name": "p", "prompt": "x", "config": {"metadata": @}}"#),
    ] {
        for (fields, summary) in [
            (r#"{"answer":1,"reasoning":2}"#, "1 added"),
            (r#"{"reasoning":2,"answer":1}"#, "1 changed"),
            (r#"{"reasoning":2,"answer":1}"#, "1 unchanged"),
        ] {
            let file = template.replace('@', fields);
            cli.pipe(&format!("import n - --format {format}"), &file).exits(0, summary);
            assert!(cli.value(key).contains(fields), "{format}");
        }
    }
}

#[test]
fn importing_an_export_changes_nothing() {
    let cli = Cli::start();
    cli.ok(r#"set n k {"z":1.10,"2":[{"b":1e-6,"a":"it's$5"}],"1":null}"#);
    cli.ok("set n key hidden --string --secret");
    let round_trip = |export_options: &str, format: &str| {
        let export = cli.ok(&format!("export n {export_options}")).omits("hidden").omits("***");
        let import = cli.pipe(&format!("import n - --format {format}"), &export.stdout);
        import.exits(0, "0 added, 0 changed");
    };
    round_trip("--format dotenv", "dotenv");
    cli.ok(r#"set n model/m [{"model_info":{},"litellm_params":{"rpm":1,"model":"a"}}]"#);
    cli.fails("export n --format dotenv", 1, "\"model/m\"").prints_only("");
    round_trip("", "json");
    round_trip("-o yaml", "yaml");
    round_trip("--format litellm", "litellm");
    round_trip("--format litellm -o json", "litellm");
}

#[test]
fn dotenv_file_sync_keeps_last_valid_file() {
    let cli = Cli::start();
    cli.write(".env", "A='old'\n");
    let _sync = cli.spawn(&mut cli.command("export n --format dotenv --follow .env"));
    cli.wait_for_text("stderr", "the file would be empty");
    cli.ok("set n A new --string");
    cli.wait_for_text(".env", "new");
    cli.ok("txn --set n a-b 1 --set n B 2");
    cli.wait_for_text("stderr", "\"a-b\" is not a valid variable name");
    assert_eq!(cli.read(".env"), "A='new'\n");
    cli.ok("delete n a-b");
    cli.wait_for_text(".env", "B='2'");
}

#[test]
fn variable_that_runs_code_is_exported_only_if_allowed() {
    let cli = Cli::start();
    cli.ok("set n OPTIND stored --string");
    for format in ["dotenv", "env-file"] {
        cli.fails(&format!("export n --format {format}"), 1, "--allow OPTIND").prints_only("");
        cli.ok(&format!("export n --format {format} --allow PATH,OPTIND")).prints("stored");
    }
    cli.ok("run n -- env").says("\"OPTIND\": can load code").omits("stored");
    cli.write(".env", "A='old'\n");
    let _sync = cli.spawn(&mut cli.command("export n --format dotenv --follow .env"));
    cli.wait_for_text("stderr", "--allow OPTIND");
    assert_eq!(cli.read(".env"), "A='old'\n");
}

#[test]
fn replacing_with_an_export_keeps_secrets() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    cli.ok("set n key hidden --string --secret");
    for (options, format) in [("", "json"), ("-o yaml", "yaml"), ("--format dotenv", "dotenv")] {
        let export = cli.ok(&format!("export n {options}")).stdout;
        for mode in ["--yes", "--propose why"] {
            let import =
                cli.pipe(&format!("import n - --format {format} --replace {mode}"), &export);
            import.exits(0, "0 deleted").says("kept the secrets that are not in the file: \"key\"");
        }
    }
    cli.ok("get n key --reveal").prints("hidden");

    cli.pipe("import n - --replace --yes --secret", r#"{"other":"x"}"#).exits(0, "2 deleted");
    cli.ok("delete n --prefix other --yes").says("1 deleted");
}
