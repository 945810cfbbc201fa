//! The commands that use a real cluster as its administrator. The SDK reaches its nodes through a
//! [`balancer`].

use llm_config_client::{Client, Error, v1};
use llm_config_tests::{Cluster, finish, wait_until, write_master_key};
use serde_json::{Value, json};

use super::balancer;
use super::client::Session;
use super::responses::{client_report, locked_out_client};
use super::syntax::Arguments;

const ROOT_TOKEN: &str = "root-token-0123456789-abcdefghijklmnopqrst";

pub(super) struct RealNode {
    cluster: Cluster,
    root_token: Option<&'static str>,
}

impl RealNode {
    pub(super) fn start(auth: bool) -> Self {
        let mut cluster = Cluster::new(3);
        if auth {
            let [token, key] = ["token", "key"].map(|name| cluster.dir.path().join(name));
            std::fs::write(&token, ROOT_TOKEN).unwrap();
            write_master_key(&key, 1);
            for node in &mut cluster.nodes {
                node.auth = true;
                node.extra_args = vec![
                    format!("--bootstrap-token-file={}", token.display()),
                    format!("--master-key-file={}", key.display()),
                    "--limit-exempt=127.0.0.0/8".to_owned(),
                ];
            }
        }
        cluster.serve();
        let node = Self { cluster, root_token: auth.then_some(ROOT_TOKEN) };
        if auth {
            wait_until("the root token is accepted", || node.cli(&["whoami"])["exit_code"] == 0);
        }
        node
    }

    /// The fake node at `recorder` receives a copy of the session's reports.
    pub(super) fn connect(&self, recorder: &str) -> Session {
        self.connect_with(self.root_token, recorder)
    }

    /// Connects with a new token, which is named after its role.
    pub(super) fn connect_as(&self, role: &str, recorder: &str) -> Session {
        let created = self.cli(&["token", "create", role, "--role", role]);
        self.connect_with(created["stdout"].as_str().map(str::trim), recorder)
    }

    fn connect_with(&self, token: Option<&str>, recorder: &str) -> Session {
        let balancer = balancer::start(&self.cluster.grpc_addresses(), recorder);
        let mut options =
            Arguments::parse("timeout: 60, follow_leader: false, follow_members: false");
        options.named.extend(token.map(|token| ("token".to_owned(), token.into())));
        Session::connect_to(vec![balancer], &mut options)
    }

    /// Returns a client that connects to the nodes directly.
    fn administrator(&self) -> Client {
        let mut options = Arguments::parse("timeout: 60");
        options.named.extend(self.root_token.map(|token| ("token".to_owned(), token.into())));
        let nodes = self.cluster.grpc_addresses().split(',').map(str::to_owned).collect();
        Session::connect_to(nodes, &mut options).client
    }

    pub(super) fn cli(&self, arguments: &[impl AsRef<std::ffi::OsStr>]) -> Value {
        let token = self.root_token.map(|token| ("LLM_CONFIG_TOKEN", token));
        let (exit_code, stdout, stderr) =
            finish(self.cluster.cli().envs(token).arg("--timeout=60").args(arguments));
        // A failed step only shows the fields that it compares.
        if exit_code != Some(0) {
            eprintln!("{}: {stderr}", std::thread::current().name().unwrap_or_default());
        }
        json!({"exit_code": exit_code, "stdout": stdout, "stderr": stderr})
    }

    /// Returns the list `clients` or `locked_out`.
    pub(super) async fn list(&self, name: &str, namespace: Option<String>) -> Result<Value, Error> {
        let request = v1::ListClientsRequest {
            namespace: namespace.unwrap_or_else(|| "n".to_owned()),
            environment: "production".into(),
            ..Default::default()
        };
        let response = self.administrator().list_clients(request).await?;
        Ok(match name {
            "clients" => response.items.iter().map(client_report).collect(),
            _ => response.locked_out.iter().map(locked_out_client).collect(),
        })
    }
}
