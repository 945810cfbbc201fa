//! A minimal client for the Kubernetes API, authenticated as the pod's service account.

use std::path::Path;

use http::{Method, StatusCode};
use serde_json::Value;

use crate::node_client::{Call, Failed, NodeClient};

const CREDENTIALS_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
pub(super) const MERGE_PATCH: &str = "application/merge-patch+json";
pub(super) const SERVER_SIDE_APPLY: &str = "application/apply-patch+yaml";

pub(super) struct Api {
    client: NodeClient,
    origin: String,
    pub(super) namespace: String,
    pub(super) statefulset: String,
}

impl Api {
    pub(super) fn in_cluster(statefulset: &str) -> Result<Self, String> {
        let variable = |name| {
            std::env::var(name).map_err(|_| format!("{name} is not set; is this a Kubernetes pod?"))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let origin = format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT")?);
        let namespace = credential("namespace")?;
        let ca = Path::new(CREDENTIALS_DIR).join("ca.crt");
        let client = NodeClient::new(&[], Some(&ca)).map_err(|error| error.to_string())?;
        Ok(Self { client, origin, namespace, statefulset: statefulset.to_owned() })
    }

    /// Returns the path of the resource whose name is the StatefulSet's name plus `suffix`.
    pub(super) fn path(&self, group: &str, resource: &str, suffix: &str) -> String {
        format!("/{group}/v1/namespaces/{}/{resource}/{}{suffix}", self.namespace, self.statefulset)
    }

    /// Returns `None` if the resource doesn't exist.
    pub(super) async fn find(&self, path: &str) -> Result<Option<Value>, String> {
        self.send(path, Call::get(None), StatusCode::NOT_FOUND).await
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, String> {
        self.find(path).await?.ok_or_else(|| format!("GET {path}: not found"))
    }

    /// Returns the headless Service and the Role.
    pub(super) async fn service_and_role(&self) -> Result<[Value; 2], String> {
        let service = self.get(&self.path("api", "services", "-headless")).await?;
        Ok([service, self.get(&self.path("apis/rbac.authorization.k8s.io", "roles", "")).await?])
    }

    /// Returns `None` after a conflict, such as an outdated `resourceVersion`.
    pub(super) async fn patch(
        &self,
        path: &str,
        content_type: &'static str,
        patch: Value,
    ) -> Result<Option<Value>, String> {
        let body = patch.to_string().into();
        let call = Call { method: Method::PATCH, content_type, body, ..Call::get(None) };
        self.send(path, call, StatusCode::CONFLICT).await
    }

    async fn send(
        &self,
        path: &str,
        call: Call<'_>,
        tolerated: StatusCode,
    ) -> Result<Option<Value>, String> {
        // The kubelet rotates the token.
        let token = credential("token")?;
        let request = format!("{} {path}", call.method);
        let call = Call { token: Some(&token), ..call };
        match self.client.call(&format!("{}{path}", self.origin), call).await {
            Ok(body) => {
                serde_json::from_slice(&body).map_err(|error| format!("{request}: {error}"))
            }
            Err(Failed { status, .. }) if status == Some(tolerated) => Ok(None),
            Err(Failed { reason, .. }) => Err(format!("{request}: {reason}")),
        }
    }
}

/// Reads from a tmpfs, so it doesn't block.
fn credential(name: &str) -> Result<String, String> {
    let text = std::fs::read_to_string(Path::new(CREDENTIALS_DIR).join(name));
    Ok(text.map_err(|error| format!("{CREDENTIALS_DIR}/{name}: {error}"))?.trim().to_owned())
}
