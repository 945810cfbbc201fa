//! Global options.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use llm_config_client::Environment;
use serde::{Deserialize, Serialize};

use super::units::seconds;

const CONNECTION: &str = "Connection options";
const AUTHENTICATION: &str = "Authentication options";
const GLOBAL: &str = "Global options";

#[derive(Debug, Args)]
pub(crate) struct Global {
    /// gRPC or HTTP addresses of one or more nodes [env: LLM_CONFIG_ENDPOINTS] [default:
    /// 127.0.0.1:50051].
    #[arg(help_heading = CONNECTION)]
    #[arg(long, global = true, value_name = "URL[,URL…]", value_delimiter = ',')]
    pub(crate) endpoints: Vec<String>,
    /// Context to use for endpoints, credentials and defaults [env: LLM_CONFIG_CONTEXT] [default:
    /// the current context].
    #[arg(long, global = true, help_heading = CONNECTION, value_name = "NAME")]
    pub(crate) context: Option<String>,
    #[command(flatten)]
    pub(crate) tls: Tls,
    #[command(flatten)]
    pub(crate) credentials: Credentials,
    /// Environment: base, development (dev), staging (stage), production (prod), edge or a custom
    /// environment (see `llm-config help env`) [default: from the context, or base; all for `watch`].
    #[arg(short, long, global = true, help_heading = GLOBAL, value_name = "ENV")]
    pub(crate) env: Option<String>,
    /// The context's default environment.
    #[arg(skip)]
    pub(crate) context_environment: Option<String>,
    /// Whether the token comes from the current context or from `login`, rather than from an option.
    #[arg(skip)]
    pub(crate) has_implicit_token: bool,
    /// Output format [default: from the context, or table].
    #[arg(short, long, global = true, help_heading = GLOBAL, value_enum)]
    pub(crate) output: Option<Format>,
    /// When to use color. `auto` enables color on a terminal unless NO_COLOR is set.
    #[arg(help_heading = GLOBAL)]
    #[arg(long, global = true, value_enum, value_name = "WHEN", default_value_t = Color::Auto)]
    pub(crate) color: Color,
    /// Timeout for each request, including retries, in seconds or such as 2m. Raising it gives each attempt at a
    /// large plan or history half of this time [default: 10, or 60 for import, txn, check,
    /// promote, revert, cluster, baseline and ops].
    #[arg(help_heading = CONNECTION)]
    #[arg(long, global = true, value_name = "TIME", value_parser = seconds)]
    pub(crate) timeout: Option<Duration>,
}

/// TLS options. The `tls_` prefix avoids clashes with subcommand fields, because clap identifies
/// arguments by field name.
#[derive(Debug, Default, Args)]
pub(crate) struct Tls {
    /// PEM file with the CA certificates used to verify nodes. Enables TLS [env: LLM_CONFIG_TLS_CA]
    /// [default: system roots].
    #[arg(long, global = true, help_heading = CONNECTION, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// PEM file with the client certificate chain. Enables TLS [env: LLM_CONFIG_TLS_CERT].
    #[arg(long, global = true, help_heading = AUTHENTICATION, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// PEM file with the private key for --tls-cert [env: LLM_CONFIG_TLS_KEY].
    #[arg(long, global = true, help_heading = AUTHENTICATION, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Credentials {
    /// Access token. Prefer --token-file, because arguments are visible in the process list [env:
    /// LLM_CONFIG_TOKEN].
    #[arg(help_heading = AUTHENTICATION)]
    #[arg(long, global = true, value_name = "TOKEN", conflicts_with = "token_file")]
    pub(crate) token: Option<TokenText>,
    /// File containing the access token. Reloaded when it changes [env: LLM_CONFIG_TOKEN_FILE].
    #[arg(long, global = true, help_heading = AUTHENTICATION, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

/// An access token that is redacted in debug output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct TokenText(pub(crate) String);

impl From<String> for TokenText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for TokenText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenText(..)")
    }
}

/// Expands the alias of an environment.
pub(crate) fn full_name(environment: &str) -> String {
    Environment::fallback_of(environment)[0].to_owned()
}

impl Global {
    pub(crate) fn environment(&self) -> String {
        let environment = self.env.clone().or_else(|| self.context_environment.clone());
        environment.unwrap_or_else(|| "base".to_owned())
    }

    /// Returns the environment as responses spell it, such as `production` for `prod`.
    pub(crate) fn environment_name(&self) -> String {
        full_name(&self.environment())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    /// Human-readable output.
    Table,
    /// JSON, in the same format as the HTTP API.
    Json,
    /// YAML, with the same fields as JSON.
    Yaml,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    Auto,
    Always,
    Never,
}
