//! Arguments for the `run` command.

use std::ffi::OsString;

use clap::Args;

use super::shared::Read;

pub(super) const EXAMPLES: &str = "\
Examples:
  llm-config run shop/assistant -e production -- python app.py
  llm-config run acme,shop --only 'OPENAI_*,MODEL' -- npm start
  llm-config run gateway -e production -- litellm --config config.yaml";

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Namespace, or layers such as `acme,shop` with the highest priority first.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Pass only these keys, separated by commas. Each can contain one `*`, and must match a key.
    /// Fails if a matching key can't be passed, or is already set to another value.
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Replace variables that are already set.
    #[arg(long = "override")]
    pub(crate) overrides: bool,
    /// Set these variables even though they can load code or choose proxies and CAs, as
    /// NODE_OPTIONS and HTTPS_PROXY do.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) allow: Vec<String>,
    #[command(flatten)]
    pub(crate) read: Read,
    /// Program and its arguments.
    #[arg(value_name = "COMMAND", last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}
