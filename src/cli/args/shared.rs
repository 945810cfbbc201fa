//! Arguments shared by several commands.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use llm_config_client::v1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Consistency {
    /// Read the node's local state, which can be stale.
    Cached,
    /// Confirm with the leader that the data is up to date.
    Linearizable,
}

impl From<Consistency> for v1::Consistency {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::Cached => Self::Cached,
            Consistency::Linearizable => Self::Linearizable,
        }
    }
}

impl Consistency {
    pub(crate) fn options(self) -> v1::ReadOptions {
        let consistency = v1::Consistency::from(self).into();
        v1::ReadOptions { consistency, ..Default::default() }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Read {
    /// Read consistency. By default, reads are linearizable, and fall back to cached with a warning
    /// if the cluster has no quorum.
    #[arg(long, value_enum)]
    consistency: Option<Consistency>,
}

impl Read {
    pub(crate) fn options(&self) -> Option<v1::ReadOptions> {
        self.consistency.map(Consistency::options)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Namespace, such as `shop/assistant`.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Entry key.
    #[arg(value_name = "KEY")]
    pub(crate) key: String,
}

pub(super) const POSITIONAL_NAMESPACE: &str = "positional_namespace";

#[derive(Debug, Default, Args)]
pub(crate) struct Namespace {
    /// Only include this namespace, without its children.
    #[arg(id = POSITIONAL_NAMESPACE, value_name = "NS", value_parser = NonEmptyStringValueParser::new())]
    positional: Option<String>,
    /// Alternative to the NS argument.
    #[arg(long, value_name = "NS", conflicts_with = POSITIONAL_NAMESPACE)]
    namespace: Option<String>,
}

impl Namespace {
    /// Returns an empty string if no namespace was specified.
    pub(crate) fn name(&self) -> &str {
        self.positional.as_deref().or(self.namespace.as_deref()).unwrap_or_default()
    }
}

#[derive(Debug, Args)]
pub(crate) struct Comment {
    /// Comment to record in the entry's history.
    #[arg(
        id = "comment",
        long = "comment",
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) text: String,
}

#[derive(Debug, Args)]
pub(crate) struct Write {
    #[command(flatten)]
    pub(crate) comment: Comment,
    /// Only write if the entry is at this version. Use 0 to require that it does not exist.
    #[arg(long, value_name = "N")]
    pub(crate) expected_version: Option<u64>,
    /// Idempotency key. Retries with the same key within 10 minutes are applied only once.
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    pub(crate) idempotency_key: String,
}
