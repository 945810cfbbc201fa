//! Arguments for the commands that read or write files.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};

use super::changes::Propose;
use super::clients::Wait;
use super::entries::{Delete, List, ReadTarget};
use super::shared::{Comment, Namespace, POSITIONAL_NAMESPACE, Target, Write};

pub(super) const EDIT_EXAMPLES: &str = "\
Examples:
  llm-config edit shop/assistant model
  llm-config edit shop/assistant greeting --text
  EDITOR='code --wait' llm-config edit shop/assistant model --env production";

pub(super) const TXN_EXAMPLES: &str = "\
Examples:
  llm-config txn --compare shop/assistant model 4 --set shop/assistant model '{\"name\": \"claude\"}' \\
      --delete shop/assistant fallback
  llm-config txn change.yaml --dry-run
  llm-config txn - < change.json

change.yaml:
  compare:
    - {namespace: shop/assistant, key: model, env: production, version: 4}
  success:
    - {op: set, namespace: shop/assistant, key: model, env: production, value: {name: claude}}
    - {op: delete, namespace: shop/assistant, key: fallback, env: production}
  failure:
    - {op: get, namespace: shop/assistant, key: model, env: production}";

pub(super) const IMPORT_EXAMPLES: &str = "\
Examples:
  llm-config import shop/assistant models.yaml --env production --dry-run
  llm-config import shop/assistant models.yaml --env production --comment 'May prices' --wait
  llm-config import shop/assistant .env --env production --detect-secrets --replace
  llm-config import shop/assistant models.yaml --replace --prefix bedrock/
  llm-config import gateway config.yaml --env production --format litellm --detect-secrets";

pub(super) const EXPORT_EXAMPLES: &str = "\
Examples:
  llm-config export shop/assistant --env production > models.json
  llm-config export shop/assistant --output yaml > models.yaml
  llm-config export app -e production --resolve --format dotenv > .env
  llm-config export gateway --env production --format litellm \\
      --follow /etc/litellm/config.yaml --run 'systemctl restart litellm'";

const SCHEMA_EXAMPLES: &str = "\
Examples:
  llm-config schema put shop/assistant temperature - <<< '{\"type\": \"number\", \"maximum\": 2}'
  llm-config schema put shop/assistant model model.schema.yaml --comment 'max_tokens is required'
  llm-config schema put shop/assistant 'prompt/*' --kind prompt";

#[derive(Debug, Args)]
#[command(override_usage = "llm-config import [OPTIONS] <NS> <FILE>")]
#[command(mut_arg("wait", |arg| arg.conflicts_with_all(["dry_run", "propose"])))]
pub(crate) struct Import {
    /// Namespace to import into.
    #[arg(value_name = "NS")]
    first: PathBuf,
    /// JSON, YAML, TOML or .env file, or `-` for stdin.
    #[arg(value_name = "FILE", required_unless_present = "namespace")]
    second: Option<PathBuf>,
    /// Alternative to the NS argument.
    #[arg(long, value_name = "NS", conflicts_with = "second")]
    namespace: Option<String>,
    /// File format [default: detected from the file name or content].
    #[arg(long, value_enum)]
    pub(crate) format: Option<FileFormat>,
    /// With --format langfuse, import the versions that have this label instead of `production`.
    #[arg(long)]
    pub(crate) label: Option<String>,
    /// In a .env file, replace `$NAME`, `${NAME}` and `${NAME:-DEFAULT}` with values from earlier lines.
    #[arg(long)]
    pub(crate) expand: bool,
    #[command(flatten)]
    pub(crate) comment: Comment,
    /// Preview the changes without writing them.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) propose: Propose,
    /// Encrypt the credentials in the file as secrets, and leave the other values readable.
    ///
    /// With --format litellm, each credential moves to a secret and is replaced with
    /// `os.environ/NAME`. Without this option, you are asked if a terminal is attached. Pass
    /// --detect-secrets=false to store credentials in plaintext without being asked.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", conflicts_with = "secret")]
    pub(crate) detect_secrets: Option<bool>,
    /// Store all values as encrypted secrets. All values must be strings.
    #[arg(long)]
    pub(crate) secret: bool,
    /// Allow empty secrets.
    #[arg(long)]
    pub(crate) allow_empty: bool,
    /// Delete keys that are not in the file. Prompts for confirmation.
    ///
    /// Secrets are deleted only with --secret. A rollout is deleted only if its entry is deleted, and
    /// proposals are never deleted. With --format, only keys that the format can represent are deleted.
    #[arg(long, alias = "prune")]
    pub(crate) replace: bool,
    /// Limit --replace to keys with this prefix.
    #[arg(long, requires = "replace", default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Skip the prompts. Credentials are stored in plaintext unless you pass --detect-secrets.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Split a large import into multiple transactions. The import as a whole is then not atomic.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) in_parts: bool,
    /// Import the rollouts in the file instead of skipping them, which starts or updates them.
    ///
    /// The import fails if a rollout has ended or is based on a different version of its entry.
    /// With `--replace --prefix rollout/`, rollouts that are not in the file are aborted.
    #[arg(long)]
    pub(crate) include_rollouts: bool,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

impl Import {
    pub(crate) fn namespace(&self) -> Cow<'_, str> {
        self.namespace.as_deref().map_or_else(|| self.first.to_string_lossy(), Cow::from)
    }

    pub(crate) fn file(&self) -> &Path {
        self.second.as_ref().unwrap_or(&self.first)
    }

    /// Returns true if the arguments look like `FILE NS`.
    pub(crate) fn is_swapped(&self) -> bool {
        let is_input = |path: &Path| path == Path::new("-") || (path.exists() && !path.is_dir());
        is_input(&self.first) && !is_input(self.file())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum FileFormat {
    Json,
    Yaml,
    Toml,
    /// NAME=VALUE lines. Values are imported as strings.
    Dotenv,
    /// LiteLLM config.yaml. Each section becomes an entry, and each model becomes model/NAME.
    Litellm,
    /// Prompts from Langfuse's export or API. Each becomes prompt/NAME.
    Langfuse,
    /// The whole file as one string, such as a text prompt.
    Text,
}

#[derive(Debug, Args)]
#[command(mut_arg(POSITIONAL_NAMESPACE, |arg| {
    arg.required_unless_present("namespace")
        .help("Namespace to export. With --resolve or --follow, also accepts layers such as `acme,shop`")
}))]
pub(crate) struct Export {
    #[command(flatten)]
    pub(crate) namespace: Namespace,
    /// Export in another tool's format instead of a map of keys to values.
    #[arg(long, value_enum)]
    pub(crate) format: Option<ExportFormat>,
    /// With --format dotenv or env-file, export these variables even though they can load code or
    /// choose proxies and CAs, as NODE_OPTIONS and HTTPS_PROXY do.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "format")]
    pub(crate) allow: Vec<String>,
    /// Include entries inherited from other environments [default: true with --follow, and otherwise
    /// false].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    resolve: Option<bool>,
    /// Include running and paused rollouts as `rollout/KEY`, for applications that read them from
    /// the file.
    #[arg(long, conflicts_with = "format")]
    pub(crate) include_rollouts: bool,
    /// Write to this file instead of stdout, and keep it in sync until interrupted. The file is
    /// left unchanged while the cluster is unreachable.
    #[arg(long, value_name = "FILE")]
    pub(crate) follow: Option<PathBuf>,
    /// Shell command to run after each file update. Retried until it succeeds.
    #[arg(long, value_name = "COMMAND", requires = "follow")]
    pub(crate) run: Option<String>,
    /// Name shown in `llm-config clients` [env: LLM_CONFIG_CLIENT_NAME] [default: llm-config/HOST].
    #[arg(long, value_name = "NAME", requires = "follow")]
    pub(crate) name: Option<String>,
}

impl Export {
    /// Returns whether to include inherited values. An application needs them in a synced file, but
    /// importing a plain export would turn them into overrides.
    pub(crate) fn resolves(&self) -> bool {
        self.resolve.unwrap_or(self.follow.is_some())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExportFormat {
    /// LiteLLM config.yaml.
    Litellm,
    /// Quoted NAME=VALUE lines for sh, python-dotenv and Docker Compose.
    Dotenv,
    /// Unquoted NAME=VALUE lines for `docker run --env-file` and `kubectl --from-env-file`.
    EnvFile,
}

#[derive(Debug, Args)]
pub(crate) struct Txn {
    /// JSON or YAML file with `compare`, `success` and `failure` lists, or `-` for stdin.
    #[arg(value_name = "FILE", required_unless_present_any = ["set", "delete", "read"])]
    pub(crate) file: Option<PathBuf>,
    /// File format, `json` or `yaml` [default: detected from the file name or content].
    #[arg(long, value_enum, requires = "file", hide_possible_values = true)]
    pub(crate) format: Option<FileFormat>,
    /// Require an entry to be at this version, or use 0 to require that it does not exist. Can be
    /// repeated.
    #[arg(
        long,
        num_args = 3,
        value_names = ["NS", "KEY", "VERSION"],
        conflicts_with = "file"
    )]
    pub(crate) compare: Vec<String>,
    /// Write a JSON value. Can be repeated. Writes run first, then deletes, then reads.
    #[arg(
        long,
        num_args = 3,
        value_names = ["NS", "KEY", "VALUE"],
        conflicts_with = "file",
        allow_negative_numbers = true
    )]
    pub(crate) set: Vec<String>,
    /// Delete an entry. Can be repeated.
    #[arg(long, num_args = 2, value_names = ["NS", "KEY"], conflicts_with = "file")]
    pub(crate) delete: Vec<String>,
    /// Read an entry. Can be repeated.
    #[arg(long, num_args = 2, value_names = ["NS", "KEY"], conflicts_with = "file")]
    pub(crate) read: Vec<String>,
    #[command(flatten)]
    pub(crate) comment: Comment,
    /// Preview the changes without writing them.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) propose: Propose,
    /// Allow empty secrets.
    #[arg(long)]
    pub(crate) allow_empty: bool,
    /// Idempotency key. Retries with the same key within 10 minutes are applied only once.
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    pub(crate) idempotency_key: String,
}

#[derive(Debug, Args)]
pub(crate) struct Edit {
    /// Namespace. `NS/KEY` is also accepted if neither part contains a `/`.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Entry key.
    #[arg(value_name = "KEY")]
    pub(crate) key: Option<String>,
    /// Edit a string value as plain text, without quotes or escapes.
    #[arg(long, alias = "string")]
    pub(crate) text: bool,
    /// Edit a secret in plaintext. Requires the `reveal` permission and is audited.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) reveal: bool,
    #[command(flatten)]
    pub(crate) comment: Comment,
    /// Preview the change without writing it.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) propose: Propose,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Schemas {
    /// Set the schema for a key in all environments. Existing values are not validated.
    ///
    /// A schema for `NAME/*` applies to every key that starts with `NAME/` and has no schema of its
    /// own.
    #[command(after_help = SCHEMA_EXAMPLES)]
    Put(PutSchema),
    /// Print a key's schema.
    #[command(alias = "show")]
    Get(ReadTarget),
    /// List the schemas in a namespace, sorted by key.
    List(List),
    /// Delete a key's schema.
    Delete(Delete),
}

#[derive(Debug, Args)]
pub(crate) struct PutSchema {
    #[command(flatten)]
    pub(crate) target: Target,
    /// JSON or YAML schema file, or `-` for stdin.
    #[arg(value_name = "FILE", required_unless_present = "kind")]
    pub(crate) file: Option<PathBuf>,
    /// File format, `json` or `yaml` [default: detected from the file name or content].
    #[arg(long, value_enum, requires = "file", hide_possible_values = true)]
    pub(crate) format: Option<FileFormat>,
    /// Use a built-in schema instead of a file.
    #[arg(long, value_enum, conflicts_with = "file")]
    pub(crate) kind: Option<Kind>,
    #[command(flatten)]
    pub(crate) write: Write,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// LiteLLM model deployments. Use for `model/*`.
    Model,
    /// LiteLLM router settings, whose fallbacks must reference existing models. Use for
    /// `router_settings`.
    Router,
    /// Message templates with a model and parameters. Use for `prompt/*`.
    Prompt,
    /// Like `prompt`, but also accepts text prompts.
    AnyPrompt,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Namespace, layers such as `acme,shop`, or all tenants as `tenants/*` or `tenants/*,shop`.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Check the resolved values as if this proposal were applied.
    #[arg(long, value_name = "ID")]
    pub(crate) change: Option<String>,
}
