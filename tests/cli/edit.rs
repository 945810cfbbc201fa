//! Tests for `edit`, using shell scripts as the editor.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;

use llm_config_tests::{cli_path, has, wait_for, wait_until};
use serde_json::json;

use super::harness::{Cli, Run, run};
use super::proxy::{self, Fault};

/// Builds a command that uses `script` as its editor. In the script, `$1` is the file to edit and
/// `$CLI` is the path to the CLI.
fn command(cli: &Cli, line: &str, script: &str) -> Command {
    cli.write("editor", script);
    let mut command = cli.command(line);
    command.env("EDITOR", "sh -e editor").env("CLI", cli_path());
    command
}

fn edit(cli: &Cli, line: &str, script: &str) -> Run {
    run(&mut command(cli, line, script), "")
}

/// Returns the temporary files that `edit` left behind.
fn leftovers(cli: &Cli) -> Vec<String> {
    let files = std::fs::read_dir(cli.dir()).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("llm-config")).collect()
}

#[test]
fn prints_diff_and_preserves_metadata() {
    let cli = Cli::start();
    cli.ok(r#"set n k {"a":1.0,"b":[2]} --description what --tag t"#);
    let script = "cp -p \"$1\" seen; sed -i 's/1.0/1.00/' \"$1\"";
    edit(&cli, "edit n/k --comment why", script).exits(0, "-   \"a\": 1.0,\n+   \"a\": 1.00,");
    assert_eq!(cli.read("seen"), "{\n  \"a\": 1.0,\n  \"b\": [\n    2\n  ]\n}\n");
    assert_eq!(cli.mode("seen"), 0o600);
    assert_eq!(cli.value("k"), r#"{"a":1.00,"b":[2]}"#);
    let fields = json!({"version": 2, "description": "what", "comment": "why", "tags": ["t"]});
    has(&cli.get("k").json(), fields);
    assert!(leftovers(&cli).is_empty());
}

#[test]
fn writes_reordered_fields() {
    let cli = Cli::start();
    cli.ok(r#"set n k {"a":1,"b":2}"#);
    edit(&cli, "edit n k", r#"echo '{"b":2,"a":1}' > "$1""#).exits(0, "+   \"b\": 2,");
    assert_eq!(cli.value("k"), r#"{"b":2,"a":1}"#);
}

#[test]
fn unchanged_or_canceled_edit_writes_nothing() {
    let cli = Cli::start();
    cli.ok(r#"set n k {"a":1,"b":2}"#);
    for (line, script, code, message) in [
        ("edit n k", "true", 0, "no changes"),
        ("edit n k", "echo '{ \"a\":1, \"b\":2 }' > \"$1\"", 0, "no changes"),
        ("edit n k", ": > \"$1\"", 1, "nothing was written"),
        ("edit n k", "exit 3", 1, "nothing was written"),
        ("edit n k --dry-run", "echo 7 > \"$1\"", 0, "nothing was written"),
        ("edit n k --text", "true", 2, "--text"),
        ("edit n", "true", 2, "key"),
        ("edit n/a/k", "true", 2, "ambiguous"),
        ("edit n absent", "true", 1, "NOT_FOUND"),
    ] {
        edit(&cli, line, script).exits(code, message);
    }
    assert_eq!(cli.revision(), 1);
    assert!(leftovers(&cli).is_empty());
}

#[test]
fn invalid_json_reopens_editor() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    // The script saves invalid JSON on the first run and fixes it on the second.
    let script = "if [ -e once ]; then cp \"$1\" seen; sed -i 's/:}/:1}/' \"$1\"; else echo '{\"a\":}' > \"$1\"; touch once; fi";
    edit(&cli, "edit n k", script).ok();
    let buffer = cli.read("seen");
    assert!(buffer.starts_with("# invalid JSON") && buffer.ends_with("{\"a\":}\n"), "{buffer}");
    assert_eq!(cli.value("k"), r#"{"a":1}"#);

    // Saving the invalid text unchanged cancels the edit and keeps the file.
    let result = edit(&cli, "edit n k", "[ -e twice ] || echo '{\"a\":}' > \"$1\"; touch twice");
    let [file] = leftovers(&cli).try_into().unwrap();
    result.exits(1, &file);
    assert_eq!(cli.revision(), 2);
}

#[test]
fn conflict_saves_edits_to_file() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    let result = edit(&cli, "edit n k", "\"$CLI\" set n k 2 > out; echo 3 > \"$1\"");
    let [file] = leftovers(&cli).try_into().unwrap();
    let diff = "llm-config diff n k --env base --from 1 --to 2";
    result.exits(1, "VERSION_CONFLICT").says(&file).says(diff);
    assert_eq!((cli.read(&file), cli.mode(&file)), ("3\n".to_owned(), 0o600));
    assert_eq!(cli.value("k"), "2");
}

#[test]
fn editing_secret_requires_reveal_and_removes_temp_file() {
    let cli = Cli::start();
    cli.ok("set n key hunter2 --string --secret");
    edit(&cli, "edit n key", "true").exits(2, "--reveal");
    let script = "sed -i s/hunter2/hunter3/ \"$1\"";
    edit(&cli, "edit n key --reveal --text", script).ok().omits("hunter");
    has(&cli.json("get n key --reveal"), json!({"value": "hunter3", "secret": true}));

    // The temporary file must also be removed after a conflict.
    let script = "echo \"$1\" > path; \"$CLI\" set n key hunter4 --string > out; echo '\"hunter5\"' > \"$1\"";
    edit(&cli, "edit n key --reveal", script).exits(1, "").omits("hunter");
    let path = cli.read("path");
    assert!(leftovers(&cli).is_empty() && !Path::new(path.trim()).exists(), "{path}");
    assert!(path.starts_with("/dev/shm/") || !Path::new("/dev/shm").is_dir(), "{path}");
}

#[test]
fn edits_string_as_plain_text() {
    let cli = Cli::start();
    cli.pipe("set n prompt - --string", "You are \"kind\".\nBe brief.").ok();
    let script = "cp \"$1\" seen; sed -i s/brief/short/ \"$1\"";
    edit(&cli, "edit n prompt --text", script).exits(0, "- Be brief.\n+ Be short.");
    assert_eq!(cli.read("seen"), "You are \"kind\".\nBe brief.\n");
    assert_eq!(cli.value("prompt"), r#""You are \"kind\".\nBe short.""#);
}

#[test]
fn sigint_cancels_hung_write() {
    let hang_later = |number, _| if number > 1 { Fault::Hang } else { Fault::None };
    let (cli, writes) = proxy::start("/Set", hang_later);
    cli.ok("set n k 1");
    let mut editing = cli.spawn(&mut command(&cli, "edit n k --timeout 600", "echo 2 > \"$1\""));
    wait_until("the write is sent", || writes.load(Ordering::SeqCst) > 1);
    assert!(cli.read("stderr").contains("+ 2\n"), "the diff should be printed before the write");
    editing.signal("INT");
    assert_eq!(wait_for("the CLI exits", || editing.0.try_wait().unwrap()).code(), Some(1));
    let stderr = cli.read("stderr");
    assert!(stderr.contains("interrupted") && stderr.contains(&leftovers(&cli)[0]), "{stderr}");
}
