//! Runs the same imports through the CLI, the console and the plan API.

use llm_config_tests::{Reply, assert_contains, http_with};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::harness::{Cli, TOKEN};

/// The earlier writes, the key and its value in the file, the caller's role, and the result.
const CASES: &str = r#"
    base secret                | API_KEY | ""               | admin  | rejected: empty
    base secret                | K       | " "              | editor | rejected: empty
    production secret          | K       | ""               | admin  | rejected: empty
    production secret, deleted | K       | ""               | admin  | rejected: empty
    base secret, production    | K       | ""               | admin  | plaintext
                               | API_KEY | ""               | admin  | plaintext
    production secret          | K       | "********"       | editor | skipped
    base secret                | K       | "********"       | editor | skipped
    production secret, deleted | K       | "********"       | admin  | rejected: masked
    production                 | K       | "********"       | admin  | rejected: masked
                               | K       | "********"       | admin  | rejected: masked
    production                 | K       | "old"            | editor | skipped
    production                 | K       | "old"            | viewer | skipped
    production                 | K       | "new"            | viewer | rejected: PERMISSION_DENIED
    base                       | K       | "old"            | editor | plaintext
    production secret          | K       | "old"            | admin  | skipped
    production secret          | API_KEY | "\u006fld"       | admin  | skipped
    production secret          | API_KEY | "old"            | editor | secret
    production secret          | K       | "new"            | admin  | secret
    base secret                | K       | "old"            | admin  | secret
                               | API_KEY | "new"            | editor | secret
    production                 | API_KEY | "old"            | editor | secret
    production salt            | A_SALT  | "checkout-v2"    | editor | skipped
    production salt            | A_SALT  | "checkout-v3"    | editor | secret
    base salt                  | A_SALT  | "checkout-v2"    | editor | secret
                               | A_SALT  | "checkout-v2"    | editor | secret
                               | K       | {"api_key":"x"}  | admin  | rejected: encrypt
    production secret          | API_KEY | "${API_KEY}"     | admin  | skipped
    base secret                | K       | "{{env.K}}"      | editor | skipped
    production secret, deleted | K       | "os.environ/K"   | admin  | skipped
                               | API_KEY | "${API_KEY}"     | admin  | plaintext
                               | K       | {"secret":"$K"}  | admin  | plaintext
    production secret          | K       | 1                | admin  | rejected: string
"#;

struct Import<'a> {
    cli: &'a Cli,
    namespace: String,
    key: &'a str,
    json: &'a str,
    role: &'a str,
}

impl Import<'_> {
    fn request(&self, token: &str, method: &str, path: &str, body: Option<&str>) -> Reply {
        let address = self.cli.cluster.nodes[0].ports.http;
        let headers = if path.starts_with("/console") {
            vec![format!("cookie: __Host-llm-config={token}"), format!("origin: http://{address}")]
        } else {
            vec![format!("authorization: Bearer {token}")]
        };
        http_with(address, method, path, &Vec::from_iter(headers.iter().map(String::as_str)), body)
            .unwrap()
    }

    fn prepare(&self, writes: &str) {
        let path = format!("/api/v1/configs/{}/{}", self.namespace, self.key);
        for write in writes.split_terminator(", ") {
            let reply = if write == "deleted" {
                self.request(TOKEN, "DELETE", &format!("{path}?env=production"), None)
            } else {
                let value = if write.ends_with("salt") { "checkout-v2" } else { "old" };
                let body = json!({"value": value, "env": write.split(' ').next(), "secret": write.ends_with("secret")});
                self.request(TOKEN, "PUT", &path, Some(&body.to_string()))
            };
            assert!(reply.status < 300, "{}", reply.body);
        }
    }

    /// Returns the version, secrecy and value of production's own entry.
    fn stored(&self) -> [Value; 3] {
        let path =
            format!("/api/v1/configs/{}/{}?env=production&reveal=true", self.namespace, self.key);
        let entry = self.request(TOKEN, "GET", &path, None).json();
        ["version", "secret", "value"].map(|field| entry[field].clone())
    }

    fn send(&self, interface: &str) -> Result<(), String> {
        let Self { cli, namespace, key, json, role } = self;
        let file = format!("{{\"{key}\": {json}}}");
        let post =
            |path: &str, body: String| self.request(&cli.read(role), "POST", path, Some(&body));
        let (is_ok, message) = match interface {
            "cli" => {
                cli.write("file.json", file);
                let run = cli.pipe(&format!("import {namespace} file.json -e production --detect-secrets --token-file {role}"), "");
                (run.code == Some(0), run.stderr)
            }
            "console" => {
                let encoded =
                    Vec::from_iter(file.bytes().map(|byte| format!("%{byte:02x}"))).concat();
                let reply = post(
                    &format!("/console/import/{namespace}?env=production"),
                    format!("do=save&document={encoded}"),
                );
                (reply.status == 303, reply.body)
            }
            _ => {
                let set = json!({"op": "set", "namespace": namespace, "key": key, "env": "production", "value": null});
                let body = json!({"plan": {"write": {"operations": [set], "import": {"detect_secrets": true}}}});
                let reply = post("/api/v1/plan/apply", body.to_string().replace("null", json));
                (reply.status == 200, reply.body)
            }
        };
        if is_ok { Ok(()) } else { Err(message) }
    }
}

#[test]
fn every_interface_applies_the_same_import_rules() {
    let cli = &Cli::secured();
    for role in ["admin", "editor", "viewer"] {
        cli.add_token(role, &format!("--role {role}"));
    }
    for (number, line) in CASES.trim().lines().enumerate() {
        let [writes, key, json, role, expected] =
            Vec::from_iter(line.split('|').map(str::trim)).try_into().unwrap();
        for interface in ["cli", "console", "api"] {
            let import = Import { cli, namespace: format!("{interface}{number}"), key, json, role };
            import.prepare(writes);
            let before = import.stored();
            let result = import.send(interface);
            let after = import.stored();
            let case = format!("{interface}: {line}: {result:?}");
            match expected.strip_prefix("rejected: ") {
                Some(cause) => assert!(result.is_err_and(|error| error.contains(cause)), "{case}"),
                None => assert!(result.is_ok(), "{case}"),
            }
            if matches!(expected, "plaintext" | "secret") {
                assert_ne!(after[0], before[0], "{case}");
                assert_eq!(after[1] == true, expected == "secret", "{case}");
                assert_eq!(after[2].to_string(), json, "{case}");
            } else {
                assert_eq!(after, before, "{case}");
            }
        }
    }
}

#[test]
fn no_command_empties_an_inherited_secret_by_default() {
    let cli = Cli::secured();
    cli.ok("role put blind --grant write@n:production");
    cli.add_token("blind", "--role blind");
    cli.ok("set n K live --string --secret");
    cli.write(".env", "K=\n");
    for line in [
        "set n K \"\"",
        "set n K \"\" --token-file blind",
        "txn --set n K \"\"",
        "import n .env --dry-run",
    ] {
        cli.fails(&format!("{line} -e production"), 2, "--allow-empty");
    }
    cli.ok("import n .env -e production --allow-empty");
    cli.ok("get n K -e production --reveal").prints_only("\"\"\n");
}

#[test]
fn cli_and_console_expand_variables_on_request() {
    let cli = &Cli::secured();
    cli.write(".env", "\u{feff}HOST=db\r\nURL=${HOST}/v1\r\n");
    cli.ok("import literal .env").says("--expand");
    cli.ok("import cli .env --expand").omits("expand");
    let import = Import { cli, namespace: "console".into(), key: "URL", json: "", role: "admin" };
    let form = "do=save&expand=1&document=HOST%3Ddb%0AURL%3D$HOST/v1";
    assert_eq!(import.request(TOKEN, "POST", "/console/import/console", Some(form)).status, 303);
    for (namespace, url) in [("literal", "${HOST}/v1"), ("cli", "db/v1"), ("console", "db/v1")] {
        assert_eq!(cli.json(&format!("get {namespace} URL"))["value"], url);
    }
    cli.pipe("import n - --expand", "{}").exits(2, "requires a .env file");
}

#[test]
fn an_ambiguous_dotenv_line_never_becomes_a_secret() {
    let cli = &Cli::secured();
    cli.ok("set n LOGIN live --string --secret");
    let import = Import { cli, namespace: "n".into(), key: "", json: "", role: "admin" };
    for (text, value) in [
        (r"pa\$USER", "pa$USER"),
        ("`it's \"x\" #1`", "it's \"x\" #1"),
        ("pa$$word", "pa$$word"),
        ("pa#word", "pa#word"),
    ] {
        // The first name is detected, and the second inherits a secret.
        for (name, is_secret) in [("DB_PASSWORD", true), ("LOGIN", true), ("NOTE", false)] {
            let file = format!("USER=app\n{name}={text}\n");
            let run = cli.pipe("import n - --expand --detect-secrets -e staging", &file);
            run.exits(if is_secret { 2 } else { 0 }, "line 2: ").omits(value);
            let form = format!(
                "do=save&expand=1&document={}",
                utf8_percent_encode(&file, NON_ALPHANUMERIC)
            );
            let reply =
                import.request(TOKEN, "POST", "/console/import/n?env=production", Some(&form));
            if is_secret {
                assert_contains(&reply.body, "line 2: the secret");
            }
            for environment in ["staging", "production"] {
                let get = format!("get n {name} -e {environment}");
                if is_secret {
                    cli.fails(&get, 1, "NOT_FOUND");
                } else {
                    assert_eq!(cli.json(&get)["value"], value);
                }
            }
        }
    }
}

/// The file name, `--format`, the contents, and a warning or an error that both interfaces report.
const FILES: [(&str, &str, &str, &str); 15] = [
    (
        "a.toml",
        "",
        "a = false\r\nb = '''x\r\ny'''\r\n[c]\r\nd = 2026-05-27",
        "line 5: dates and times",
    ),
    ("a", "", "stream = false", "TOML and .env would read this file differently"),
    ("a.properties", "", "system=Ask in #help first", "Java properties files are not supported"),
    ("a.yaml", "", "a: 1\nmodel: !ENV [MODEL, gpt-4o]", "line 2: unsupported YAML tag !ENV"),
    ("a.env", "", "A=1\nB=$A\nC=a#b", "line 2: variables are not expanded"),
    (
        "a.json",
        "",
        r#"{"prompt/a": "Try postgres://user:password@host/db"}"#,
        "mentions a key or a URL",
    ),
    (
        "a.json",
        "",
        "\u{feff}{\r\n\"a\": 1.10, \"API_KEY\": \"sk-1\", \"b\": \"\u{fffd}\"}",
        "contain U+FFFD",
    ),
    (
        "a.yml",
        "",
        "{a: no, b: &b [0644, 1e3], c: *b, rollout/waves: [1]}",
        "line 1: yes, no, on, off",
    ),
    (".env.local", "", "export A='x y'\r\nDB_PASSWORD='$ecret'\r\nB=2 # llm-config: json\r\n", ""),
    (
        "config.yaml",
        "litellm",
        "model_list:\n- {model_name: a, litellm_params: {model: openai/a, api_key: sk-1}}\n\
         - {model_name: a, litellm_params: {model: azure/a, api_key: sk-2}}\n\
         general_settings: {master_key: 1234, x: on}\ninclude: [other.yaml]\n",
        "include: included files are not imported",
    ),
    (
        "prompts.json",
        "langfuse",
        r#"[{"name": "a", "version": 1, "prompt": "Be {{tone}}", "config": {"tags": 1}},
            {"name": "b", "prompt": "@@@langfusePrompt:name=a|version=1@@@!"}]"#,
        "config.tags of prompt/a: skipped",
    ),
    (
        "a.json",
        "",
        r#"{"a": 1, "rollout/a": {"value": 2, "from": 1, "share": 5}}"#,
        "skipped 1 rollout",
    ),
    ("a.json", "", "{\n\"a\": 1,\n}", "line 2 ends with a trailing comma"),
    ("a.yaml", "", "a: 1\n---\nb: 2\n", "found 2 documents"),
    ("a.yaml", "", "client: {api_key: sk-1}", "because a secret is a string with its own key"),
];

#[test]
fn cli_and_console_import_each_format_alike() {
    let cli = &Cli::secured();
    let import = Import { cli, namespace: String::new(), key: "", json: "", role: "admin" };
    for (number, (name, format, contents, message)) in FILES.into_iter().enumerate() {
        cli.write(name, contents);
        let option = if format.is_empty() { String::new() } else { format!(" --format {format}") };
        let line = format!("import cli{number} {name} --detect-secrets{option}");
        let run = cli.pipe(&line, "").says(message);

        let document = utf8_percent_encode(contents, NON_ALPHANUMERIC);
        let post = |action: &str| {
            let form = format!("do={action}&file={name}&format={format}&document={document}");
            import.request(TOKEN, "POST", &format!("/console/import/console{number}"), Some(&form))
        };
        assert_contains(&post("review").body, message);
        assert_eq!(post("save").status == 303, run.code == Some(0), "{line}");

        let stored = |interface: &str| {
            ["", "?reveal=true"].map(|query| {
                let path = format!("/api/v1/resolve/{interface}{number}{query}");
                import.request(TOKEN, "GET", &path, None).json()["values"].take()
            })
        };
        assert_eq!(stored("console"), stored("cli"), "{line}");
        assert_eq!(stored("cli")[0] != json!({}), run.code == Some(0), "{line}");
    }
}

#[test]
fn every_kind_of_import_warns_once_about_hotfixes_and_overrides() {
    let cli = Cli::secured();
    // Secrets are planned an extra time, and these entries need a second transaction.
    cli.write("small.env", "LIMIT=2\nAPI_KEY=sk-2\n");
    let padding = String::from_iter((0..5).map(|n| format!("P{n}={}\n", "x".repeat(900_000))));
    cli.write("large.env", format!("{padding}LIMIT=2\nAPI_KEY=sk-2\n"));
    for (number, options) in [
        "small.env --bypass sync",
        "small.env --bypass sync --replace --yes",
        "small.env --propose sync",
        "small.env --dry-run",
        "large.env --bypass sync --in-parts",
        "large.env --dry-run",
    ]
    .into_iter()
    .enumerate()
    {
        let namespace = format!("n{number}");
        cli.ok(&format!("set {namespace} API_KEY sk-1 --string --secret -e production"));
        cli.ok(&format!("policy set {namespace} --approvals 1 -e production"));
        cli.ok(&format!("set {namespace} LIMIT 1 -e production --bypass outage"));
        for (environment, warning) in [("base", "keeps its own value of"), ("production", "outage")]
        {
            let line = format!("import {namespace} {options} --detect-secrets -e {environment}");
            let run = cli.ok(&line);
            let output = format!("{}{}", run.stderr, run.stdout);
            let shown = Vec::from_iter(output.lines().filter(|line| line.len() < 1_000));
            assert_eq!(output.matches(warning).count(), 1, "{line}: {shown:#?}");
        }
    }
}
