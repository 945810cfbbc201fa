//! Tests for server option validation, error messages and precedence.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use llm_config_tests::{finish, run, server};

const SERVE: [&str; 3] = ["serve", "--auth=off", "--print-config"];

fn serve(extra: &[&str]) -> (Option<i32>, String, String) {
    run(&[&SERVE, extra].concat())
}

fn config_file(dir: &tempfile::TempDir, text: &str) -> PathBuf {
    let path = dir.path().join("node.yaml");
    std::fs::write(&path, text).unwrap();
    path
}

fn with_file(text: &str, extra: &[&str]) -> (Option<i32>, String, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = config_file(&dir, text);
    finish(server().args(["serve", "--print-config"]).arg("--config").arg(path).args(extra))
}

#[test]
fn invalid_values_report_flag_and_hint() {
    for (flags, parts) in [
        (&[][..], &["--node-id is required", "unique positive integer"][..]),
        (&["--node-id=0"], &["--node-id", "invalid node ID 0"]),
        (&["--node-id=x"], &["--node-id", "positive integer"]),
        (&["--node-id=1", "--http-addr=8080"], &["--http-addr", "HOST:PORT"]),
        (&["--node-id=1", "--grpc-addr=127.0.0.1:99999"], &["--grpc-addr", "65535"]),
        (&["--node-id=1", "--data-dir="], &["--data-dir", "must not be empty"]),
        (&["--node-id=1", "--initial-cluster=1=a:1,1=b:1"], &["--initial-cluster", "listed twice"]),
        (
            &["--node-id=1", "--initial-cluster=0=a:1,1=b:1"],
            &["--initial-cluster", "invalid node ID 0"],
        ),
        (
            &["--node-id=1", "--initial-cluster=2=a:1"],
            &["--initial-cluster", "node 1 is not in the list"],
        ),
        (&["--node-id=1", "--initial-cluster=1=a:1,2=a:1"], &["--initial-cluster", "same address"]),
        (&["--node-id=1", "--join=a"], &["--join", "http://HOST:PORT"]),
        (&["--node-id=1", "--join=ftp://a:1"], &["--join", "https://HOST:PORT"]),
        (&["--node-id=1", "--join=a:1,http://a:1"], &["--join", "listed twice"]),
        (
            &["--node-id=1", "--join=a:1", "--initial-cluster=1=b:1"],
            &["--join", "--initial-cluster", "cannot be used together", "to bootstrap"],
        ),
        (&["--node-id=1", "--history-limit=0"], &["--history-limit", "between 1 and"]),
        (&["--node-id=1", "--cache-bytes=lots"], &["--cache-bytes", "64MiB"]),
        (&["--node-id=1", "--request-timeout=5"], &["--request-timeout", "5s"]),
        (&["--node-id=1", "--heartbeat-interval=1ms"], &["--heartbeat-interval", "50ms"]),
        (
            &["--node-id=1", "--heartbeat-interval=250ms", "--election-timeout=1s"],
            &["--election-timeout", "1.25s", "5 times --heartbeat-interval"],
        ),
        (
            &["--node-id=1", "--backup-interval=daily"],
            &["--backup-interval", "0 to disable scheduled backups"],
        ),
        (&["--node-id=1", "--backup-interval=1ms"], &["--backup-interval", "1s"]),
        (&["--node-id=1", "--backup-keep=0"], &["--backup-keep", "between 1 and"]),
        (
            &["--node-id=1", "--storage-quota=full"],
            &["--storage-quota", "or 0 to disable the quota"],
        ),
        (&["--node-id=1", "--storage-quota=1MiB"], &["--storage-quota", "expected 67108864"]),
        (&["--node-id=1", "--disk-reserve=-1"], &["--disk-reserve", "64MiB"]),
        (&["--node-id=1", "--log-format=xml"], &["--log-format", "text or json"]),
        (&["--node-id=1", "--log-level=loud"], &["--log-level", "info"]),
        (&["--node-id=1", "--insecure=maybe"], &["--insecure", "expected on or off"]),
        (&["--node-id=1", "--advertise-http=http://a:1"], &["--advertise-http", "HOST:PORT"]),
        (&["--node-id=1", "--advertise-grpc=0.0.0.0:1"], &["--advertise-grpc", "hostname or IP"]),
        (
            &["--node-id=1", "--jwt-name-claim=email"],
            &["--jwt-name-claim", "requires --jwt-issuer"],
        ),
        (&["--node-id=1", "--jwt-issuer=https://a"], &["--jwt-audience or --sign-in-client"]),
        (&["--node-id=1", "--jwt-issuer=http://a", "--jwt-audience=b"], &["--jwt-issuer", "https"]),
        (
            &["--node-id=1", "--console-url=https://a/health"],
            &["--console-url", "choose another path"],
        ),
        (&["--node-id=1", "--sign-in-client=a"], &["--sign-in-client", "requires --console-url"]),
        (
            &["--node-id=1", "--sign-in-client=a", "--console-url=http://a"],
            &["--console-url", "https"],
        ),
        (
            &["--node-id=1", "--sign-in-client=a", "--console-url=https://a/console"],
            &["remove /console"],
        ),
        (
            &["--node-id=1", "--sign-in-client=a", "--console-url=https://a"],
            &["requires --jwt-issuer"],
        ),
        (&["--node-id=1", "--config=/nowhere.yaml"], &["--config /nowhere.yaml", "readable YAML"]),
    ] {
        let (code, _, stderr) = serve(flags);
        assert_eq!(code, Some(2), "{flags:?}: {stderr}");
        assert!(stderr.starts_with("error: "), "{flags:?}: {stderr}");
        assert_eq!(stderr.lines().count(), 1, "{flags:?}: {stderr}");
        for part in parts {
            assert!(stderr.contains(part), "{flags:?}: expected {part:?} in {stderr}");
        }
    }
}

#[test]
fn issuer_options_round_trip() {
    let sign_in = "jwt-issuer: https://id.example/\njwt-ca: ca.pem\nsign-in-client: console\n\
                   sign-in-secret-file: secret\nconsole-url: https://config.example\n";
    // With local keys, the issuer is never contacted and doesn't have to be a URL.
    let with_keys = "jwt-issuer: kubernetes\njwt-keys: keys.json\njwt-audience: store\n";
    for text in [sign_in, with_keys] {
        let (code, printed, stderr) = with_file(text, &["--node-id=1"]);
        assert_eq!(code, Some(0), "{stderr}");
        assert!(text.lines().all(|line| printed.replace('"', "").contains(line)), "{printed}");
        assert_eq!(with_file(&printed, &[]).1, printed);
    }
}

#[test]
fn rejects_invalid_usage() {
    for args in [
        &["serve", "--no-such-flag"][..],
        &["no-such-command"],
        &["dev", "--nodes=0"],
        &["dev", "--nodes=99"],
        &["dev", "--base-port=1023"],
        &["dev", "--base-port=65500"],
        &["backup"],
        &["backup", "verify"],
        &["restore", "f.backup", "--data-dir=d", "--node-id=1"],
        &["restore", "f.backup", "--data-dir=d", "--node-id=0", "--initial-cluster=1=a:1"],
        &["restore", "f.backup", "--data-dir=d", "--node-id=1", "--initial-cluster=a:1"],
        &["recover"],
        &["recover", "--data-dir=d", "--yes"],
        &[],
    ] {
        let (code, _, stderr) = run(args);
        assert_eq!(code, Some(2), "{args:?}: {stderr}");
    }
    assert_eq!(run(&["--version"]).0, Some(0));
    assert_eq!(run(&["--help"]).0, Some(0));
}

#[test]
fn auth_is_enabled_by_default() {
    // With authentication enabled, a node can listen on non-loopback addresses.
    let public_addresses = ["--http-addr=192.0.2.1:7000", "--grpc-addr=192.0.2.1:7001"];
    for (auth, printed) in [(&[][..], "auth: \"on\""), (&["--auth=on"], "auth: \"on\"")] {
        let args =
            [&["serve", "--print-config", "--node-id=1"][..], &public_addresses, auth].concat();
        let (code, stdout, stderr) = run(&args);
        assert_eq!(code, Some(0), "{stderr}");
        assert!(stdout.lines().any(|line| line == printed), "{stdout}");
    }
}

#[test]
fn auth_off_requires_loopback_or_insecure() {
    for listener in ["http", "metrics", "grpc", "raft"] {
        let flag = format!("--{listener}-addr=192.0.2.1:7000");
        let (code, _, stderr) = serve(&["--node-id=1", &flag]);
        assert_eq!(code, Some(2), "{stderr}");
        assert!(
            stderr.contains(&format!("--{listener}-addr")) && stderr.contains("--insecure"),
            "{stderr}"
        );
        assert_eq!(serve(&["--node-id=1", &flag, "--insecure"]).0, Some(0));
    }
}

#[test]
fn wildcard_listener_requires_advertise_address() {
    for listener in ["http", "grpc", "raft"] {
        let bind = format!("--{listener}-addr=0.0.0.0:7000");
        let (code, _, stderr) = serve(&["--node-id=1", "--insecure", &bind]);
        assert_eq!(code, Some(2), "{stderr}");
        assert!(stderr.contains(&format!("--advertise-{listener} HOST:7000")), "{stderr}");
        let advertise = format!("--advertise-{listener}=node1:7000");
        assert_eq!(serve(&["--node-id=1", "--insecure", &bind, &advertise]).0, Some(0));
    }
    // The advertised addresses default to the host in --initial-cluster.
    let (code, printed, stderr) = serve(&[
        "--node-id=1",
        "--insecure",
        "--raft-addr=0.0.0.0:7000",
        "--http-addr=0.0.0.0:8080",
        "--initial-cluster=1=node1:7000,2=node2:7000",
    ]);
    assert_eq!(code, Some(0), "{stderr}");
    for line in ["advertise-raft: node1:7000", "advertise-http: node1:8080"] {
        assert!(printed.contains(line), "{printed}");
    }
}

#[test]
fn flags_override_env_file_and_defaults() {
    let dir = tempfile::tempdir().unwrap();
    let path = config_file(
        &dir,
        "node-id: 1\nhistory-limit: 11\nlog-format: json\nauth: off\ncache-bytes: 32MiB\n",
    );
    let (code, printed, stderr) = finish(
        server()
            .args(["serve", "--print-config", "--history-limit=33"])
            .env("LLM_CONFIG_CONFIG", &path)
            .env("LLM_CONFIG_HISTORY_LIMIT", "22")
            .env("LLM_CONFIG_LOG_FORMAT", "text")
            .env("LLM_CONFIG_LOG_LEVEL", ""),
    );
    assert_eq!(code, Some(0), "{stderr}");
    for line in [
        "history-limit: 33",
        "log-format: text",
        "cache-bytes: 33554432",
        "log-level: info",
        "node-id: 1",
    ] {
        assert!(printed.lines().any(|printed| printed == line), "expected {line} in\n{printed}");
    }
}

#[test]
fn reports_invalid_environment_variable() {
    let (code, _, stderr) = finish(
        server().args(["serve", "--auth=off", "--node-id=1"]).env("LLM_CONFIG_CACHE_BYTES", "lots"),
    );
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("LLM_CONFIG_CACHE_BYTES"), "{stderr}");
}

#[test]
fn config_file_errors_include_line_and_field() {
    for (text, parts) in [
        (
            "node-id: 1\nauth: off\n\nhttp-addr: nonsense\n",
            &["node.yaml line 4", "field http-addr"][..],
        ),
        ("node-id: 1\nno-such-field: 1\n", &["node.yaml: line 2", "no-such-field"]),
        ("node-id: 1\nnode-id: 2\n", &["node.yaml: line 2, field node-id", "twice"]),
        ("node-id: [1\n", &["node.yaml: line"]),
        ("node-id: {a: b}\n", &["node.yaml: line 1, field node-id", "single string"]),
        ("- a\n", &["node.yaml: line 1"]),
        ("# one\nnode-id:\u{a0}1\nlog-level: info\n", &["line 2 has a no-break space"]),
    ] {
        let (code, _, stderr) = with_file(text, &["--auth=off"]);
        assert_eq!(code, Some(2), "{text:?}: {stderr}");
        assert_eq!(stderr.lines().count(), 1, "{text:?}: {stderr}");
        for part in parts {
            assert!(stderr.contains(part), "{text:?}: expected {part:?} in {stderr}");
        }
    }
    for (text, flags) in [
        ("# nothing is set\n", &["--auth=off", "--node-id=1"][..]),
        ("# classic Mac line endings\rnode-id: 1\r", &["--auth=off"]),
    ] {
        let (code, _, stderr) = with_file(text, flags);
        assert_eq!(code, Some(0), "{text:?}: {stderr}");
    }
}

#[test]
fn print_config_round_trips() {
    let flags = [
        "--node-id=7",
        "--data-dir=/tmp/with space",
        "--initial-cluster=7=a:1,8=[::1]:2",
        "--request-timeout=1500ms",
        "--backup-interval=0",
        "--backup-keep=3",
        "--cache-bytes=2MiB",
        "--storage-quota=0",
        "--disk-reserve=1GiB",
        "--advertise-http=node7:80",
        "--metrics-addr=[::1]:9",
    ];
    let (code, first, stderr) = serve(&flags);
    assert_eq!(code, Some(0), "{stderr}");
    let (code, second, stderr) = with_file(&first, &[]);
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(first, second);
}

#[test]
fn print_config_round_trips_with_join() {
    let (code, first, stderr) = serve(&["--node-id=4", "--join=a:1, http://b:2/"]);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(first.contains("http://a:1,http://b:2"), "{first}");
    let (code, second, stderr) = with_file(&first, &[]);
    assert_eq!((code, second), (Some(0), first), "{stderr}");
    // If the config file conflicts with a flag, the error mentions both sources.
    let (code, _, stderr) =
        with_file("node-id: 4\nauth: off\ninitial-cluster: 4=a:1\n", &["--join=b:1"]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(
        stderr.contains("--join") && stderr.contains("line 3, field initial-cluster"),
        "{stderr}"
    );
}

/// Returns the field names in a config file, including commented-out fields (`#name: …`).
fn fields(text: &str) -> BTreeSet<String> {
    let name = |line: &str| {
        let line = line.strip_prefix('#').unwrap_or(line);
        let (name, _) = line.split_once(':')?;
        let plain = !name.is_empty() && name.bytes().all(|b| b.is_ascii_lowercase() || b == b'-');
        plain.then(|| name.to_owned())
    };
    text.lines().filter_map(name).collect()
}

#[test]
fn example_config_is_valid_and_complete() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster/llm-config.example.yaml");
    let example = std::fs::read_to_string(&path).unwrap();
    let help = run(&["serve", "--help"]).1;
    let options: BTreeSet<String> = help
        .lines()
        .filter_map(|line| line.strip_prefix("      --")?.split([' ', '[', '=']).next())
        .filter(|flag| !["config", "print-config"].contains(flag))
        .map(str::to_owned)
        .collect();
    assert_eq!(fields(&example), options);

    let (code, printed, stderr) =
        finish(server().args(["serve", "--print-config", "--config"]).arg(&path));
    assert_eq!(code, Some(0), "{stderr}");
    // The commented-out values in the example must match the defaults.
    let all_set: String = example
        .lines()
        .map(|line| match line.strip_prefix('#') {
            Some(rest) if !fields(rest).is_empty() => format!("{rest}\n"),
            _ => format!("{line}\n"),
        })
        .collect();
    let (code, printed_all, stderr) = with_file(&all_set, &[]);
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(printed_all, printed);
    assert_eq!(fields(&printed), options);
}
