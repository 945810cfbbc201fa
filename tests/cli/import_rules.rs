//! Runs one table of imports into production through the CLI, the console and the plan API.

use llm_config_tests::{Reply, http_with};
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
