//! Helpers for running the CLI in a temporary directory and checking its writes over the HTTP API.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use llm_config_tests::{
    Cluster, Process, Reply, free_port, http, own_ip, wait_for, wait_until, write_master_key,
};
use llm_config_values::json::RawValue;
use serde_json::Value;

pub const TOKEN: &str = "a-token-for-the-tests-0123456789-abcdefgh";

pub struct Cli {
    pub cluster: Cluster,
    /// The default for `--endpoints`.
    pub endpoints: String,
}

impl Cli {
    /// Configures a cluster without starting it, so nothing listens on the endpoints.
    pub fn offline(size: u64) -> Self {
        let mut cluster = Cluster::new(size);
        let key = cluster.dir.path().join("master-key");
        write_master_key(&key, 1);
        for node in &mut cluster.nodes {
            node.extra_args.push(format!("--master-key-file={}", key.display()));
        }
        Self { endpoints: cluster.grpc_addresses(), cluster }
    }

    pub fn start() -> Self {
        let mut cli = Self::offline(1);
        cli.cluster.serve();
        cli
    }

    /// Starts a node with authentication enabled. Commands authenticate with [`TOKEN`], which is
    /// written to the file `token`.
    pub fn secured() -> Self {
        let mut cli = Self::offline(1);
        let token = cli.write("token", format!("{TOKEN}\n"));
        let node = &mut cli.cluster.nodes[0];
        node.auth = true;
        node.extra_args.push(format!("--bootstrap-token-file={}", token.display()));
        node.extra_args.push("--limit-exempt=127.0.0.0/8".to_owned());
        node.extra_args.push("--trusted-proxies=127.0.0.0/8".to_owned());
        node.serve();
        cli.eventually("whoami");
        cli
    }

    /// Creates a token and writes it to the file `name`, for use with `--token-file`.
    pub fn add_token(&self, name: &str, options: &str) {
        let created = self.json(&format!("token create {name} {options}"));
        self.write(name, created["token"].as_str().unwrap());
    }

    pub fn dir(&self) -> &Path {
        self.cluster.dir.path()
    }

    pub fn write(&self, name: impl AsRef<Path>, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir().join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    }

    /// Returns the contents of a file, or an empty string if it does not exist.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir().join(name)).unwrap_or_default()
    }

    pub fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.dir().join(name)).unwrap().permissions().mode() & 0o777
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = llm_config_tests::cli();
        command.args(line.split_whitespace()).current_dir(self.dir()).env("TMPDIR", self.dir());
        command.env("LLM_CONFIG_ENDPOINTS", &self.endpoints);
        command.env("LLM_CONFIG_FILE", "config/contexts.yaml");
        command.envs(self.cluster.nodes[0].auth.then_some(("LLM_CONFIG_TOKEN_FILE", "token")));
        command.env_remove("NO_COLOR").env_remove("VISUAL").env("EDITOR", "false");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    #[must_use]
    pub fn pipe(&self, line: &str, stdin: &str) -> Run {
        run(&mut self.command(line), stdin)
    }

    #[track_caller]
    pub fn ok(&self, line: &str) -> Run {
        self.pipe(line, "").ok()
    }

    #[track_caller]
    pub fn fails(&self, line: &str, code: i32, message: &str) -> Run {
        self.pipe(line, "").exits(code, message)
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        self.ok(&format!("{line} --output json")).json()
    }

    /// Retries a command until it succeeds.
    #[track_caller]
    pub fn eventually(&self, line: &str) -> Run {
        wait_for(line, || Some(self.pipe(line, "")).filter(|run| run.code == Some(0)))
    }

    /// Starts a command in the background, redirecting its output to the files `stdout` and
    /// `stderr`.
    pub fn spawn(&self, command: &mut Command) -> Process {
        let file = |name| File::create(self.dir().join(name)).unwrap();
        Process::spawn(command.stdout(file("stdout")).stderr(file("stderr")))
    }

    #[track_caller]
    pub fn wait_for_text(&self, file: &str, text: &str) {
        wait_until(&format!("{file} contains {text:?}"), || self.read(file).contains(text));
    }

    /// Reads a key from namespace `n`.
    pub fn get(&self, key: &str) -> Reply {
        let key = key.replace('/', "%2F");
        let path = format!("/api/v1/configs/n/{key}?consistency=linearizable");
        self.cluster.nodes[0].get(&path).unwrap()
    }

    /// Returns the raw JSON of a value, exactly as stored.
    pub fn value(&self, key: &str) -> String {
        let entry: HashMap<String, Box<RawValue>> =
            serde_json::from_str(&self.get(key).body).unwrap();
        entry.get("value").unwrap_or_else(|| panic!("{key}: {entry:?}")).to_string()
    }

    pub fn revision(&self) -> u64 {
        self.get("any").header("x-config-revision").unwrap().parse().unwrap()
    }
}

/// Sends a PUT request to the HTTP API and asserts that it succeeds.
pub fn put(node: SocketAddr, path: &str, body: &str) {
    let reply = http(node, "PUT", &format!("/api/v1/{path}"), Some(body)).unwrap();
    assert!(reply.status < 300, "{path}: {}", reply.body);
}

/// Returns an address that nothing listens on.
pub fn closed_port() -> SocketAddr {
    free_port(own_ip())
}

#[must_use]
pub fn run(command: &mut Command, stdin: &str) -> Run {
    let mut child = command.spawn().unwrap();
    // The command may exit without reading its input.
    let _closed = child.stdin.take().unwrap().write_all(stdin.as_bytes());
    let output = child.wait_with_output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|b| String::from_utf8(b).unwrap());
    let line = format!("{:?}", command.get_args().collect::<Vec<_>>());
    Run { line, code: output.status.code(), stdout, stderr }
}

/// The output of a finished command, with chainable assertions.
#[derive(Debug)]
pub struct Run {
    line: String,
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Run {
    #[track_caller]
    fn check(self, passed: bool, expected: &str) -> Self {
        let Self { line, code, stdout, stderr } = &self;
        assert!(passed, "{line}: expected {expected}; exit code {code:?}\n{stdout}\n{stderr}");
        self
    }

    #[track_caller]
    pub fn ok(self) -> Self {
        self.exits(0, "")
    }

    #[track_caller]
    pub fn exits(self, code: i32, message: &str) -> Self {
        let passed = self.code == Some(code);
        self.check(passed, &format!("exit code {code}")).says(message)
    }

    #[track_caller]
    pub fn says(self, message: &str) -> Self {
        let passed = self.stderr.contains(message);
        self.check(passed, &format!("{message:?} on stderr"))
    }

    #[track_caller]
    pub fn prints(self, text: &str) -> Self {
        let passed = self.stdout.contains(text);
        self.check(passed, &format!("{text:?} on stdout"))
    }

    #[track_caller]
    pub fn prints_only(self, text: &str) -> Self {
        let passed = self.stdout == text;
        self.check(passed, &format!("exactly {text:?} on stdout"))
    }

    #[track_caller]
    pub fn omits(self, text: &str) -> Self {
        let passed = !self.stdout.contains(text) && !self.stderr.contains(text);
        self.check(passed, &format!("no {text:?}"))
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap()
    }

    pub fn json_lines(&self) -> Vec<Value> {
        self.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Extracts `field` from each object in an array.
pub fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}
