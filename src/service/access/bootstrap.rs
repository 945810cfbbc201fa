//! Creates the initial admin token for a new cluster, either from a file or by generating one.
//!
//! This task runs on every node that has authentication enabled, but only the leader submits a
//! token. A generated token is written to the local disk before it is submitted, and is deleted if
//! another node's token is committed first.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use llm_config_crypto::private_file;
use llm_config_domain::{
    Command, Credential, Operation, Origin, Rejection, Role, Scope, Token, query,
};
use llm_config_replica::{Replica, Role as ReplicaRole, StartError};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::token::{NewToken, fingerprint, new_token};
use super::token_file::read_token_file;
use crate::util::ticks::next_round;

const FILE: &str = "bootstrap-token";
/// The name and creator recorded for the bootstrap token.
const NAME: &str = "bootstrap";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct Bootstrap {
    token_file: Option<PathBuf>,
    data_dir: PathBuf,
}

impl Bootstrap {
    /// Validates the token file, if one is configured. The file is optional once the node belongs
    /// to a cluster.
    pub fn new(token_file: Option<PathBuf>, data_dir: &Path) -> Result<Self, StartError> {
        if let Some(path) = &token_file {
            match read_token_file(path) {
                Ok(_) => {}
                Err(_) if !Replica::is_unclaimed(data_dir) => {}
                Err(reason) => {
                    return Err(StartError::Usage(format!(
                        "--bootstrap-token-file {}: {reason}",
                        path.display()
                    )));
                }
            }
        }
        Ok(Bootstrap { token_file, data_dir: data_dir.to_owned() })
    }

    /// Waits until the cluster has a bootstrap token, submitting one if this node is the leader.
    pub async fn run(self, replica: Replica, closing: CancellationToken) {
        let mut path_to_delete = None;
        while next_round(POLL_INTERVAL, &closing).await {
            let Ok(meta) = query::meta(&replica.view()) else { continue };
            if meta.bootstrapped {
                break;
            }
            let is_leader = || {
                let status = replica.status();
                status.role == ReplicaRole::Leader && status.has_quorum
            };
            if meta.cluster_id.is_none() || !is_leader() {
                continue;
            }
            let this = self.clone();
            let token = match tokio::task::spawn_blocking(move || this.load_token()).await {
                Ok(Ok(token)) => token,
                Ok(Err(reason)) => {
                    tracing::error!("failed to load bootstrap token: {reason}");
                    continue;
                }
                Err(error) => {
                    tracing::error!(%error, "failed to load bootstrap token");
                    continue;
                }
            };
            path_to_delete = path_to_delete.or(token.generated_path.clone());
            if self.submit(&replica, token).await {
                return;
            }
        }
        if let Some(path) = path_to_delete {
            // The panic hook already logs any panic.
            drop(
                tokio::task::spawn_blocking(move || self.remove_unused_token(&replica, &path))
                    .await,
            );
        }
    }

    /// Submits the token and returns whether it became the cluster's bootstrap token.
    async fn submit(&self, replica: &Replica, bootstrap: BootstrapToken) -> bool {
        let NewToken { id, prefix, hash, .. } = bootstrap.token;
        let token = Token {
            id,
            name: NAME.into(),
            prefix,
            credential: Credential::Hash(hash),
            owner: Default::default(),
            inherits: false,
            roles: Role::built_in().into_iter().take(1).map(|role| role.name).collect(),
            scope: Scope::default(),
            created_at_ms: 0,
            created_by: String::new(),
            expires_at_ms: 0,
        };
        let request_id = Uuid::now_v7().to_string();
        let origin =
            Origin { request_id: request_id.clone(), node: replica.node_id(), ..Origin::default() };
        let command = Command::new(NAME, Operation::Bootstrap(token))
            .from_origin(origin)
            .with_request_id(request_id);
        match replica.propose(command, Instant::now() + SUBMIT_TIMEOUT).await {
            Ok(applied) => match applied.result {
                Ok(_) => {
                    match &bootstrap.generated_path {
                        Some(path) => tracing::info!(
                            "wrote bootstrap admin token to {}; create your own token with `llm-config token create`, then revoke the bootstrap token",
                            path.display()
                        ),
                        None => tracing::info!(
                            "using bootstrap admin token from --bootstrap-token-file"
                        ),
                    }
                    true
                }
                Err(Rejection::AlreadyBootstrapped) => false,
                Err(rejection) => {
                    tracing::error!(%rejection, "bootstrap token was rejected");
                    false
                }
            },
            // The caller retries on the next tick.
            Err(error) => {
                tracing::warn!(reason = %error, "failed to commit bootstrap token; retrying");
                false
            }
        }
    }

    fn load_token(&self) -> Result<BootstrapToken, String> {
        let Some(path) = &self.token_file else {
            let path = self.data_dir.join(FILE);
            let token =
                load_or_generate(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            return Ok(BootstrapToken { token, generated_path: Some(path) });
        };
        let text = read_token_file(path)
            .map_err(|reason| format!("--bootstrap-token-file {}: {reason}", path.display()))?;
        let random = new_token().map_err(|error| error.to_string())?;
        let hash = fingerprint(&text);
        // Don't store a prefix for a user-supplied token, since it could make the token easier to
        // guess.
        let token = NewToken { prefix: String::new(), text, hash, ..random };
        Ok(BootstrapToken { token, generated_path: None })
    }

    /// Deletes this node's generated token file if the cluster ended up using a different token.
    fn remove_unused_token(&self, replica: &Replica, path: &Path) {
        let Ok(text) = read_token_file(path) else { return };
        let all_tokens = llm_config_domain::policy::tokens(&replica.view());
        let matches_file = |token: &Token| token.credential == Credential::Hash(fingerprint(&text));
        if all_tokens.is_ok_and(|tokens| !tokens.iter().any(matches_file))
            && let Err(error) = fs::remove_file(path)
        {
            tracing::warn!(reason = %error, path = %path.display(), "failed to delete unused bootstrap token");
        }
    }
}

struct BootstrapToken {
    token: NewToken,
    generated_path: Option<PathBuf>,
}

fn load_or_generate(path: &Path) -> io::Result<NewToken> {
    let token = new_token().map_err(|error| io::Error::other(error.to_string()))?;
    if private_file::create(path, &[token.text.as_bytes(), b"\n"])? {
        return Ok(token);
    }
    let text = read_token_file(path).map_err(io::Error::other)?;
    let hash = fingerprint(&text);
    Ok(NewToken { prefix: prefix_of(&text), text, hash, ..token })
}

/// Returns the non-secret prefix of a token.
fn prefix_of(text: &str) -> String {
    let parts: Vec<&str> = text.splitn(3, '_').collect();
    match parts[..] {
        [scheme, id, _] => format!("{scheme}_{id}"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn generates_private_token_file_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let first = load_or_generate(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let again = load_or_generate(&path).unwrap();
        assert_eq!((again.hash, again.text), (first.hash, first.text));
    }

    #[test]
    fn validates_token_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let token_file = || Bootstrap::new(Some(path.clone()), dir.path());
        assert!(token_file().unwrap_err().to_string().contains("--bootstrap-token-file"));
        for bad in
            ["", "short", &"x".repeat(257), &format!("{} y", "x".repeat(40)), &"a.".repeat(20)]
        {
            fs::write(&path, bad).unwrap();
            assert!(token_file().unwrap_err().to_string().contains("32 to 256"), "{bad}");
        }
        fs::write(&path, format!("{}\n", "x".repeat(32))).unwrap();
        assert!(token_file().is_ok());
    }
}
