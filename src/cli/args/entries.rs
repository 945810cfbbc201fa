//! Arguments for the commands that read or write entries.

use clap::Args;

use super::changes::Propose;
use super::clients::Wait;
use super::documents::FileFormat;
use super::shared::{Read, Target, Write};

pub(super) const GET_EXAMPLES: &str = "\
Examples:
  llm-config get shop/assistant model --version 3
  llm-config get shop/assistant model --env production --resolve --output json
  llm-config get shop/assistant greeting --string > prompt.txt
  llm-config get shop/assistant api-key --reveal";

pub(super) const SET_EXAMPLES: &str = "\
Examples:
  llm-config set shop/assistant temperature 0.2
  llm-config set shop/assistant greeting --string 'Hello there'
  llm-config set shop/assistant greeting - --string < greeting.txt
  llm-config set shop/assistant prompt/greet greet.yaml --env production --wait
  llm-config set shop/assistant temperature 0.3 --expected-version 4
  llm-config set shop/assistant api-key - --string --secret --env production < key.txt";

pub(super) const DELETE_EXAMPLES: &str = "\
Examples:
  llm-config delete shop/assistant temperature --env production --comment 'use the default'
  llm-config delete shop/assistant --prefix old/ --dry-run";

pub(super) const LIST_EXAMPLES: &str = "\
Examples:
  llm-config list shop/assistant --env production
  llm-config list shop/assistant --prefix bedrock/ --output json";

pub(super) const ROLLBACK_EXAMPLES: &str = "\
Examples:
  llm-config rollback shop/assistant model 3 --dry-run
  llm-config rollback shop/assistant model 3 --comment 'version 4 was too slow'
  llm-config rollback shop/assistant model 3 --env production --wait --client 'assistant/*'";

pub(super) const RESOLVE_EXAMPLES: &str = "\
Examples:
  llm-config resolve shop/assistant --env production
  llm-config resolve acme/assistant,shop/assistant --env production";

pub(super) const WATCH_EXAMPLES: &str = "\
Examples:
  llm-config watch shop/assistant --env production --from-revision 120 --output json
  llm-config watch --namespace-prefix shop/
  llm-config watch --all-namespaces";

#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Read a specific version.
    #[arg(long, value_name = "N", conflicts_with = "resolve")]
    pub(crate) version: Option<u64>,
    /// Fall back to inherited values, as applications do. Also allows layers in NS, such as
    /// `acme,shop`.
    #[arg(long)]
    pub(crate) resolve: bool,
    /// Show a secret in plaintext. Requires the `reveal` permission and is audited.
    #[arg(long)]
    pub(crate) reveal: bool,
    /// Print a string value without quotes or escapes.
    #[arg(long, alias = "text")]
    pub(crate) string: bool,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
#[command(mut_arg("wait", |arg| arg.conflicts_with_all(["dry_run", "propose"])))]
pub(crate) struct Set {
    #[command(flatten)]
    pub(crate) target: Target,
    /// JSON value, a .json, .yaml or .toml file that contains the value, a .md or .txt file to store
    /// as a string, or `-` for stdin.
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Treat VALUE as a plain string instead of JSON. Never reads a file.
    #[arg(long)]
    pub(crate) string: bool,
    /// Format of the file or stdin [default: from the file name, or json].
    #[arg(long, value_enum, conflicts_with = "string")]
    pub(crate) format: Option<FileFormat>,
    /// Store a string as an encrypted secret. Use `--secret=false` to store it in plaintext
    /// [default: the setting of the current or inherited value].
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) secret: Option<bool>,
    /// Allow an empty secret, and don't warn about empty input.
    #[arg(long)]
    pub(crate) allow_empty: bool,
    #[command(flatten)]
    pub(crate) details: Details,
    /// Preview the change without writing it.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) propose: Propose,
    #[command(flatten)]
    pub(crate) write: Write,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// Entry metadata.
#[derive(Debug, Args)]
pub(crate) struct Details {
    /// Description of the entry. Pass '' to remove it [default: the current description].
    #[arg(long)]
    pub(crate) description: Option<String>,
    /// Replace the entry's tags. Can be repeated [default: the current tags].
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Remove all of the entry's tags.
    #[arg(long, conflicts_with = "tags")]
    no_tags: bool,
}

impl Details {
    /// Returns the new tags, or `None` to keep the current tags.
    pub(crate) fn tags(&self) -> Option<&[String]> {
        (self.no_tags || !self.tags.is_empty()).then_some(&self.tags)
    }
}

#[derive(Debug, Args)]
pub(crate) struct DeleteEntries {
    /// Namespace.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Entry key.
    #[arg(value_name = "KEY", required_unless_present_any = ["prefix", "all"], conflicts_with = "prefix")]
    pub(crate) key: Option<String>,
    /// Delete all entries with this key prefix, including secrets. Prompts for confirmation.
    #[arg(long, conflicts_with_all = ["expected_version", "idempotency_key"])]
    pub(crate) prefix: Option<String>,
    /// Delete all of the namespace's entries in this environment, including secrets. Prompts for
    /// confirmation.
    #[arg(long, conflicts_with_all = ["key", "prefix", "expected_version", "idempotency_key"])]
    pub(crate) all: bool,
    /// Preview the changes without writing them.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, conflicts_with = "key")]
    pub(crate) yes: bool,
    /// Split a large delete into multiple transactions. The delete as a whole is then not atomic.
    #[arg(long, conflicts_with_all = ["key", "propose"])]
    pub(crate) in_parts: bool,
    #[command(flatten)]
    pub(crate) propose: Propose,
    #[command(flatten)]
    pub(crate) write: Write,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    pub(crate) write: Write,
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Namespace.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Only list keys with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
pub(crate) struct ListEntries {
    #[command(flatten)]
    pub(crate) list: List,
    /// Show rollouts in the table. Implied by `--prefix rollout/`. JSON and YAML output always
    /// include them.
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Namespaces {
    /// Only list namespaces with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Show the NS/.changes namespaces, which store proposals and advisory policies, in the table.
    /// JSON and YAML output always include them.
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
pub(crate) struct Search {
    /// Text to find in keys, values, descriptions and tags, ignoring case.
    #[arg(value_name = "TEXT")]
    pub(crate) text: String,
    /// Only search namespaces with this prefix.
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(crate) namespace_prefix: String,
    /// Search what the environment serves, including inherited entries.
    #[arg(long, conflicts_with = "deleted")]
    pub(crate) resolve: bool,
    /// Search the keys of deleted entries instead.
    #[arg(long)]
    pub(crate) deleted: bool,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
pub(crate) struct Preview {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Text for a variable. Can be repeated.
    #[arg(long = "var", value_name = "NAME=TEXT", value_parser = variable)]
    pub(crate) variables: Vec<(String, String)>,
    /// JSON or YAML file with variables, including lists of messages for placeholders.
    #[arg(long = "vars", value_name = "FILE")]
    pub(crate) file: Option<std::path::PathBuf>,
    /// Apply the rollouts that this user is in.
    #[arg(long, value_name = "ID")]
    pub(crate) user: Option<String>,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=TEXT")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[derive(Debug, Args)]
pub(crate) struct ReadTarget {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
#[command(mut_arg("wait", |arg| arg.conflicts_with_all(["dry_run", "propose"])))]
pub(crate) struct Rollback {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Version to restore [default: what was served before the latest change].
    #[arg(value_name = "VERSION")]
    pub(crate) version: Option<u64>,
    /// Preview the change without writing it.
    #[arg(long, conflicts_with = "propose")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) propose: Propose,
    #[command(flatten)]
    pub(crate) write: Write,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct Resolve {
    /// Namespace, or layers such as `acme,shop` with the highest priority first.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Show the values as if this proposal were applied. Uses a linearizable read.
    #[arg(long, value_name = "ID", conflicts_with = "consistency")]
    pub(crate) change: Option<String>,
    /// Show secrets in plaintext. Requires the `reveal` permission and is audited.
    #[arg(long)]
    pub(crate) reveal: bool,
    /// Show rollouts in the table. Implied by --change. JSON and YAML output always include them.
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// Namespace, or layers such as `acme,shop`.
    #[arg(value_name = "NS", required_unless_present_any = ["namespace_prefix", "all_namespaces"])]
    pub(crate) namespace: Option<String>,
    /// Watch all namespaces with this prefix.
    #[arg(long, value_name = "PREFIX", conflicts_with = "namespace")]
    pub(crate) namespace_prefix: Option<String>,
    /// Watch all namespaces.
    #[arg(long, conflicts_with_all = ["namespace", "namespace_prefix"])]
    pub(crate) all_namespaces: bool,
    /// Only watch keys with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Start at this revision instead of the next change.
    #[arg(long, value_name = "R", default_value_t = 0, hide_default_value = true)]
    pub(crate) from_revision: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Erase {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Reason to record in the audit log.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
    /// Show what would be erased, without erasing it.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
}
