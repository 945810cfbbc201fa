//! Selects the namespaces and environments of `rollout list` and `change list`.

use clap::Args;
use llm_config_client::Environment;

use super::global::Global;
use crate::error::Usage;

#[derive(Debug, Args)]
pub(crate) struct ListScope {
    /// Namespace [default: all namespaces, and all environments unless --env is set].
    #[arg(value_name = "NS")]
    pub(crate) namespace: Option<String>,
}

impl ListScope {
    /// Returns the namespace and the environment. An empty string matches all of them.
    pub(crate) fn resolve(self, global: &Global) -> Result<(String, String), Usage> {
        match (self.namespace, global.environment()) {
            (None, _) => Ok((String::new(), global.env.clone().unwrap_or_default())),
            (Some(namespace), _) if namespace.is_empty() => {
                Err(Usage("NS is empty; omit it to list all namespaces".to_owned()))
            }
            (Some(namespace), environment) if environment.is_empty() => {
                Ok((namespace, Environment::Base.to_string()))
            }
            (Some(namespace), environment) => Ok((namespace, environment)),
        }
    }
}
