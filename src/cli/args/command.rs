//! The top-level parser and its subcommands.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use super::changes::{self, Changes, Propose};
use super::clients::{self, Clients};
use super::cluster::{self, Backup, Cluster, DebugArchive, Status};
use super::contexts::Contexts;
use super::documents::{self, Check, Edit, Export, Import, Schemas, Txn};
use super::entries::{
    self, DeleteEntries, Erase, Get, ListEntries, Namespaces, Preview, Resolve, Rollback, Search,
    Set, Watch,
};
use super::environments::{self, Environments};
use super::global::Global;
use super::identity::{Bindings, Users};
use super::operations::{Baseline, Ops};
use super::plans::{self, Diff, History, Promote, Revert};
use super::policies::{self, Policies};
use super::rollouts::Rollouts;
use super::run::{self, Run};
use super::security::{Audit, Bans, Keys, Roles, Tokens};

/// Command-line interface for LLM Config Manager.
///
/// Select a cluster with --endpoints, LLM_CONFIG_ENDPOINTS or a context (see `llm-config help
/// context`). Data is written to stdout and messages to stderr.
///
/// Exit codes: 0 on success; 1 if the request was rejected, timed out or found nothing; 2 for a
/// usage error; 3 if --wait failed because clients did not apply the new values.
#[derive(Debug, Parser)]
#[command(name = "llm-config", version, after_help = FIRST_STEPS)]
pub struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const FIRST_STEPS: &str = "\
Examples:
  llm-config context set prod --endpoints a:50051,b:50051 --token-file ~/.token --env production
  llm-config status
  llm-config set shop/assistant model '{\"name\": \"claude\"}' --comment 'initial model'
  llm-config get shop/assistant model
  llm-config edit shop/assistant model
  llm-config history shop/assistant model
  llm-config import shop/assistant models.yaml --dry-run
  llm-config watch shop/assistant";

const MAN_EXAMPLES: &str = "\
Examples:
  llm-config man ~/.local/share/man/man1
  llm-config man | man -l -";

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  llm-config completions bash > ~/.local/share/bash-completion/completions/llm-config
  llm-config completions zsh > \"${fpath[1]}/_llm-config\"
  llm-config completions fish > ~/.config/fish/completions/llm-config.fish";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the value of an entry.
    ///
    /// Use --output json or --output yaml to include the entry's metadata.
    #[command(after_help = entries::GET_EXAMPLES)]
    Get(Get),
    /// Create or update an entry.
    ///
    /// The value is parsed as JSON unless --string is set. Numbers are stored exactly as written.
    #[command(after_help = entries::SET_EXAMPLES)]
    Set(Set),
    /// Edit an entry in your editor ($VISUAL, $EDITOR or vi).
    ///
    /// Prints the diff and writes the new value. If the entry was modified in the meantime, your
    /// edits are saved to a file instead. Nothing is written if you make no changes. If the JSON is
    /// invalid, the editor reopens; save without changes to cancel. Editing an inherited value
    /// creates an override.
    #[command(after_help = documents::EDIT_EXAMPLES)]
    Edit(Edit),
    /// Delete an entry, the entries with a key prefix, or all entries.
    ///
    /// The history of deleted entries is preserved.
    #[command(after_help = entries::DELETE_EXAMPLES)]
    Delete(DeleteEntries),
    /// List the entries in a namespace and environment, sorted by key.
    ///
    /// Omits inherited entries and child namespaces. Use `resolve` to see what the environment serves.
    #[command(after_help = entries::LIST_EXAMPLES)]
    List(ListEntries),
    /// Find entries in all namespaces. Secret values are not searched.
    ///
    /// Searches all environments unless you pass --env.
    Search(Search),
    /// List namespaces.
    Namespaces(Namespaces),
    /// List, add and remove environments.
    #[command(subcommand, alias = "environment", after_help = environments::EXAMPLES)]
    Env(Environments),
    /// List the versions of an entry, or the changes to a namespace, newest first.
    ///
    /// Without KEY, lists the changes to what the environment serves, including inherited values.
    /// Child namespaces are not included. Without NS, lists them for every namespace that you can read.
    #[command(after_help = plans::HISTORY_EXAMPLES)]
    History(History),
    /// Restore an earlier value of an entry as a new version.
    ///
    /// Also aborts the rollouts that would hide the restored value. Without VERSION, fails if that
    /// value was withdrawn by an undo, an abort or a secret rotation.
    #[command(after_help = entries::ROLLBACK_EXAMPLES)]
    Rollback(Rollback),
    /// Undo a revision, or return a namespace's environment to an earlier point.
    ///
    /// Restores all entries in one transaction, and aborts the rollouts that would hide them.
    #[command(after_help = plans::REVERT_EXAMPLES)]
    Revert(Revert),
    /// Permanently erase the values of an entry's old versions, such as a leaked credential.
    ///
    /// Also erases their copies in ended rollouts and closed proposals. The current value keeps
    /// serving, and the history keeps its authors and comments. Requires the `auth` and `delete`
    /// permissions, and is audited.
    Erase(Erase),
    /// Compare two environments, or two versions of an entry.
    ///
    /// Environments include their inherited values. With KEY, prints a line diff, or a JSON Patch
    /// with --output json or --output yaml. Without KEY, prints what `promote --prune` would change.
    /// So `+` marks the values of --to with KEY, and the values of --from without KEY.
    #[command(after_help = plans::DIFF_EXAMPLES)]
    Diff(Diff),
    /// Copy values from one environment to another in a single transaction.
    ///
    /// Includes inherited values, descriptions and tags. Secrets and rollouts are never copied.
    /// Prompts before overwriting or deleting the target environment's own entries.
    #[command(after_help = plans::PROMOTE_EXAMPLES)]
    Promote(Promote),
    /// Print the effective values of a namespace, including inherited ones.
    ///
    /// To merge layers, pass a comma-separated list of up to four namespaces, highest priority
    /// first. Use layers to override values for a customer or a region.
    #[command(after_help = entries::RESOLVE_EXAMPLES)]
    Resolve(Resolve),
    /// Render a prompt as an application would, without calling a model.
    ///
    /// Prints a text prompt's text, or a chat prompt's request. NS can be a list of layers.
    Preview(Preview),
    /// Stream changes until interrupted.
    ///
    /// Watches all environments. With --env, omits the changes that the environment inherits.
    #[command(after_help = entries::WATCH_EXAMPLES)]
    Watch(Watch),
    /// Run several operations in one atomic transaction.
    ///
    /// Runs the `success` operations if every version comparison succeeds, and the `failure`
    /// operations otherwise. Specify them with options, or in a file with the same format as the
    /// `POST /txn` body. Exits with code 1 if a comparison fails.
    #[command(after_help = documents::TXN_EXAMPLES)]
    Txn(Txn),
    /// Import entries from a file in a single transaction.
    ///
    /// Supports JSON or YAML maps of keys to values, .env files, LiteLLM config.yaml files and
    /// Langfuse prompts. Only entries that differ are written, and their descriptions are
    /// preserved. If another client modifies one of the entries concurrently, the import is
    /// retried. Secrets remain secret and are rewritten, unless they are masked in the file, or are
    /// unchanged and you have the `reveal` permission.
    /// Rollouts and proposals in the file are skipped with a warning. A transaction is limited to
    /// 10,000 entries and 4 MiB.
    #[command(after_help = documents::IMPORT_EXAMPLES)]
    Import(Import),
    /// Export a namespace as a map of keys to values.
    ///
    /// All entries are read at the same revision. Secrets, rollouts and proposals are omitted, and
    /// so are child namespaces. Inherited entries require --resolve or --follow.
    #[command(after_help = documents::EXPORT_EXAMPLES)]
    Export(Export),
    /// Run a program with a namespace's values and secrets as environment variables.
    ///
    /// The program replaces this process, and nothing is written to disk. Secrets require the
    /// `reveal` permission. Anyone who can write to the namespace controls the program. Exits with
    /// code 127 if the program doesn't exist, or 126 if it can't be started.
    #[command(after_help = run::EXAMPLES)]
    Run(Run),
    /// List, review, approve and reject proposals.
    ///
    /// To create a proposal, add `--propose WHY` to set, edit, delete, rollback, txn, import,
    /// promote, revert, or to rollout start, advance, promote or abort. A proposal needs one
    /// approval, unless a policy says otherwise (see `llm-config help policy`).
    #[command(subcommand, visible_alias = "proposal", after_help = changes::EXAMPLES)]
    Change(Changes),
    /// Protect environments with approval policies.
    ///
    /// A protected environment changes only through approved proposals, or with `--bypass REASON`.
    /// Rotating a secret with --secret and aborting a rollout need neither.
    #[command(subcommand, after_help = policies::EXAMPLES)]
    Policy(Policies),
    /// Roll out a new value gradually to a percentage of users.
    ///
    /// A rollout pauses if a client rejects the new value, if the stable value changes, or after a
    /// backup is restored. `rollout get` shows the reason.
    #[command(subcommand)]
    Rollout(Rollouts),
    /// Show which clients are up to date, behind or rejecting new values.
    ///
    /// Lists SDK live configs and `export --follow` processes. With --env, only shows clients that
    /// read the environment, directly or by fallback. The context's default environment is ignored.
    #[command(after_help = clients::EXAMPLES)]
    Clients(Clients),
    /// Manage the JSON Schemas (2020-12 or draft-07) that validate new values.
    ///
    /// Pass `PARENT/*` as NS for a schema that covers every namespace below PARENT.
    #[command(subcommand)]
    Schema(Schemas),
    /// Find entries that violate their schema or reference missing entries.
    ///
    /// Entries written before their schema was set can be invalid. Exits with code 1 if problems
    /// are found. Includes inherited values. Requires the `write` or `propose` permission.
    ///
    /// Even without a schema, warns about plaintext credentials and prompts that can't be rendered.
    /// Warnings don't affect the exit code.
    ///
    /// With layers, the resolved values are validated against the last layer's schemas and can
    /// reference entries in any layer.
    Check(Check),
    /// Create, list, verify and restore backups.
    #[command(subcommand)]
    Backup(Backup),
    /// Show the leader, quorum, and each node's health and lag.
    #[command(after_help = cluster::STATUS_EXAMPLES)]
    Status(Status),
    /// Save every reachable node's status, health, metrics, options and recent log in an archive.
    ///
    /// Works without a quorum, and requires the `cluster` permission. The archive contains names
    /// and addresses, but no values or credentials. Prints the archive's path.
    #[command(after_help = cluster::DEBUG_EXAMPLES)]
    Debug(DebugArchive),
    /// Manage cluster membership.
    ///
    /// Membership changes are safe to retry. A retry completes any earlier attempt.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Sign in with SSO through your browser.
    ///
    /// The login lasts 8 hours. Later commands use it for the same endpoints, unless a token is set.
    /// To choose a browser, set BROWSER.
    Login {
        /// Print a URL to open on any device, and read the login code from stdin.
        #[arg(long)]
        no_browser: bool,
    },
    /// Revoke and delete the saved login.
    Logout,
    /// Show your identity and permissions.
    Whoami,
    /// Create, list and revoke tokens.
    #[command(subcommand)]
    Token(Tokens),
    /// Grant roles to SSO users, groups and workloads.
    #[command(subcommand)]
    Binding(Bindings),
    /// List, block, unblock and delete SSO users.
    #[command(subcommand)]
    User(Users),
    /// Manage roles and their permissions.
    #[command(subcommand)]
    Role(Roles),
    /// List and lift IP address bans.
    #[command(subcommand)]
    Ban(Bans),
    /// Read and verify the audit log.
    ///
    /// With --env, `list` and `export` omit the records about other environments, except for those
    /// that it inherits from.
    #[command(subcommand)]
    Audit(Audit),
    /// List and rotate encryption keys.
    #[command(subcommand)]
    Keys(Keys),
    /// Record a baseline of Prometheus metrics and compare against it.
    #[command(subcommand)]
    Baseline(Baseline),
    /// Run daily or weekly health checks.
    #[command(subcommand)]
    Ops(Ops),
    /// Run a Model Context Protocol (MCP) server over stdio.
    ///
    /// Exposes prompt/NAME entries as prompts, and provides tools to read, compare and check
    /// entries and to create proposals. The tools use your token's permissions. They cannot write
    /// entries, approve proposals or reveal secrets.
    Mcp {
        /// Namespace or layers to serve prompts from. Also the default namespace for tools.
        #[arg(value_name = "NS")]
        namespace: String,
    },
    /// Manage contexts (saved endpoints, credentials and defaults).
    ///
    /// Contexts are stored in $XDG_CONFIG_HOME/llm-config/config.yaml, under ~/.config by default.
    /// Set LLM_CONFIG_FILE to use another file. Command-line options override environment
    /// variables, which override the context.
    #[command(subcommand)]
    Context(Contexts),
    /// Print the man page, or write all man pages to a directory.
    #[command(after_help = MAN_EXAMPLES)]
    Man {
        /// Output directory. Created if it does not exist.
        #[arg(value_name = "DIR")]
        directory: Option<PathBuf>,
    },
    /// Print a shell completion script.
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// Shell to generate completions for.
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// Returns true if the command supports `--propose` but was run without it.
    pub(crate) fn could_propose(&self) -> bool {
        self.propose().is_some_and(|propose| propose.why.is_none())
    }

    /// Returns true if `--idempotency-key` can be added to this command line.
    pub(crate) fn accepts_idempotency_key(&self) -> bool {
        match self {
            Self::Delete(args) => args.key.is_some(),
            Self::Rollback(args) => args.version.is_some(),
            Self::Set(_)
            | Self::Txn(_)
            | Self::Change(Changes::Approve { .. } | Changes::Decline(_))
            | Self::Schema(Schemas::Put(_) | Schemas::Delete(_)) => true,
            _ => false,
        }
    }

    /// Returns the value of `--bypass`.
    pub(crate) fn bypass_reason(&self) -> Option<&str> {
        let bypass = match self {
            Self::Policy(Policies::Set { bypass, .. } | Policies::Delete { bypass, .. })
            | Self::Rollout(Rollouts::Resume { bypass, .. }) => bypass,
            _ => &self.propose()?.bypass,
        };
        bypass.reason.as_deref()
    }

    fn propose(&self) -> Option<&Propose> {
        let propose = match self {
            Self::Set(args) => &args.propose,
            Self::Delete(args) => &args.propose,
            Self::Edit(args) => &args.propose,
            Self::Rollback(args) => &args.propose,
            Self::Promote(Promote { apply, .. }) | Self::Revert(Revert { apply, .. }) => {
                &apply.delivery.propose
            }
            Self::Txn(args) => &args.propose,
            Self::Import(args) => &args.propose,
            Self::Rollout(command) if let Some(propose) = command.propose() => propose,
            _ => return None,
        };
        Some(propose)
    }
}
