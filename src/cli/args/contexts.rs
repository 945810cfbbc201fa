//! Arguments for `context`.

use clap::{Args, Subcommand, ValueEnum};

const CONTEXT_EXAMPLES: &str = "\
Examples:
  llm-config context set prod --endpoints https://a:50051,https://b:50051 \\
      --token-file ~/.token --env production
  llm-config context set prod --output json
  llm-config context set prod --unset output";

#[derive(Debug, Subcommand)]
pub(crate) enum Contexts {
    /// List contexts.
    List,
    /// Show a context with its token masked.
    #[command(alias = "get")]
    Show {
        /// Context name [default: the current context].
        #[arg(value_name = "NAME")]
        name: Option<String>,
    },
    /// Set the current context.
    Use {
        /// Context name.
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Create or update a context.
    ///
    /// Saves the values of --endpoints, --token-file, --tls-ca, --tls-cert, --tls-key, --env and
    /// --output. The first context you create becomes the current context.
    #[command(after_help = CONTEXT_EXAMPLES)]
    Set(SetContext),
    /// Delete a context.
    Delete {
        /// Context name.
        #[arg(value_name = "NAME")]
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetContext {
    /// Context name (1 to 64 letters, digits, '.', '_' or '-').
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Also make this the current context.
    #[arg(long)]
    pub(crate) r#use: bool,
    /// Save --token in the context file, which is readable only by you.
    #[arg(long)]
    pub(crate) store_token: bool,
    /// Remove a field from the context. Can be repeated.
    #[arg(long, value_name = "FIELD", value_enum)]
    pub(crate) unset: Vec<ContextField>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ContextField {
    Endpoints,
    /// Both the token and the token file.
    Token,
    TlsCa,
    TlsCert,
    TlsKey,
    Env,
    Output,
}
