//! Selects the namespaces and environments of `rollout list` and `change list`.

use clap::Args;
use llm_config_client::Environment;

use super::Format;
use super::global::Global;
use crate::error::Usage;

#[derive(Debug, Args)]
pub(crate) struct ListScope {
    /// Namespace [default: all namespaces, and all environments unless --env is set].
    #[arg(value_name = "NS")]
    pub(crate) namespace: Option<String>,
    /// Include what the environment inherits in JSON and YAML output. Tables always include it.
    #[arg(long)]
    pub(crate) include_inherited: bool,
}

/// Whether a list for one environment includes the rollouts or proposals that it inherits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Inherited {
    Excluded,
    Included,
}

impl Inherited {
    /// A script may act on every item that it lists, so only tables include them by default.
    pub(crate) fn for_output(format: Format, is_requested: bool) -> Self {
        if is_requested || format == Format::Table { Self::Included } else { Self::Excluded }
    }

    /// Returns true if a list for this environment can be missing inherited items.
    pub(crate) fn omits_from(self, environment: &str) -> bool {
        self == Self::Excluded && Environment::fallback_of(environment).len() > 1
    }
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
