//! Arguments for `diff`, `history`, `promote` and `revert`.

use std::time::SystemTime;

use clap::Args;
use llm_config_client::v1;
use llm_config_client::v1::point::At;
use llm_config_domain::approvals::ALL_NAMESPACES;

use super::changes::ProposeOrWait;
use super::global::full_name;
use super::shared::{Comment, Read};
use super::units::age;

pub(super) const DIFF_EXAMPLES: &str = "\
Examples:
  llm-config diff shop/assistant --from staging --to production
  llm-config diff shop/assistant model --from staging --to production
  llm-config diff shop/assistant model --from 3 --to 4";

pub(super) const HISTORY_EXAMPLES: &str = "\
Examples:
  llm-config history shop/assistant model
  llm-config history shop/assistant --env production --since 1h
  llm-config history --env production --since 1d";

pub(super) const PROMOTE_EXAMPLES: &str = "\
Examples:
  llm-config promote shop/assistant --from staging --to production --dry-run
  llm-config promote shop/assistant --from staging --to production model temperature
  llm-config promote shop/assistant --from staging --to production --accept-routine --exclude api_url
  llm-config promote shop/assistant --from staging --to production --prefix prompt/ --propose 'new prompts'";

pub(super) const REVERT_EXAMPLES: &str = "\
Examples:
  llm-config revert --revision 42 --dry-run
  llm-config revert shop/assistant --revision 42 --exclude api-key --propose 'bad import'
  llm-config revert shop/assistant --env production --to 1h --wait";

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub(crate) struct Diff {
    /// Namespace, such as `shop/assistant`.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Entry key [default: all keys].
    #[arg(value_name = "KEY")]
    pub(crate) key: Option<String>,
    /// Version or environment to compare from.
    #[arg(long, value_name = "N|ENV", value_parser = side, requires = "to", group = "what")]
    #[arg(conflicts_with_all = ["env_from", "env_to"])]
    from: Option<Side>,
    /// Version or environment to compare to. After a version, `latest` is the current one.
    #[arg(long, value_name = "N|latest|ENV", value_parser = side, requires = "from", group = "what")]
    to: Option<Side>,
    /// Alternative to `--from ENV`.
    #[arg(long, value_name = "ENV", requires = "env_to", group = "what")]
    env_from: Option<String>,
    /// Alternative to `--to ENV`.
    #[arg(long, value_name = "ENV", requires = "env_from", group = "what")]
    env_to: Option<String>,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Clone)]
enum Side {
    Version(u64),
    Environment(String),
}

impl Diff {
    pub(crate) fn versions(&self) -> Option<(u64, Option<u64>)> {
        match (self.from.as_ref()?, self.to.as_ref()?) {
            (Side::Version(from), Side::Version(to)) => Some((*from, Some(*to))),
            (Side::Version(from), Side::Environment(to)) if to == "latest" => Some((*from, None)),
            _ => None,
        }
    }

    pub(crate) fn environments(&self) -> Option<(String, String)> {
        match self.from.clone().zip(self.to.clone()) {
            Some((Side::Environment(from), Side::Environment(to))) => Some((from, to)),
            _ => self.env_from.clone().zip(self.env_to.clone()),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct History {
    /// Namespace, such as `shop/assistant` [default: all namespaces].
    #[arg(value_name = "NS", default_value = ALL_NAMESPACES, hide_default_value = true)]
    pub(crate) namespace: String,
    /// Entry key [default: all keys].
    #[arg(value_name = "KEY")]
    pub(crate) key: Option<String>,
    /// List the changes after a revision, an RFC 3339 timestamp or a duration ago, such as 1h
    /// [default: the last 100 revisions].
    #[arg(long, value_name = "REVISION|TIME", value_parser = point, conflicts_with = "key")]
    pub(crate) since: Option<v1::Point>,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Namespace, such as `shop/assistant`.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Keys to promote [default: all keys].
    #[arg(value_name = "KEY", conflicts_with = "prefix")]
    // With `String`, `dashes` would make this list capture the options that follow it.
    pub(crate) keys: Vec<Box<str>>,
    /// Environment to copy from.
    #[arg(long, value_name = "ENV", value_parser = environment)]
    pub(crate) from: String,
    /// Environment to write to.
    #[arg(long, value_name = "ENV", value_parser = environment)]
    pub(crate) to: String,
    /// Only promote keys with this prefix.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Also delete the entries that have no value in the source environment.
    #[arg(long)]
    pub(crate) prune: bool,
    /// Leave this key as it is. Can be repeated.
    #[arg(long, value_name = "KEY")]
    pub(crate) exclude: Vec<String>,
    /// Replace a value without prompting if it was promoted, or if the source environment has served
    /// it since it was set and hasn't undone it. Stop at any other conflict, even with --propose.
    #[arg(long)]
    pub(crate) accept_routine: bool,
    /// Accept all conflicts without prompting, including hotfixes and withdrawn values.
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) apply: Apply,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true))]
pub(crate) struct Revert {
    /// Namespace to revert [default: with --revision, all namespaces].
    #[arg(value_name = "NS")]
    pub(crate) namespace: Option<String>,
    /// Keys to revert [default: all keys].
    #[arg(value_name = "KEY")]
    pub(crate) keys: Vec<Box<str>>,
    /// Point to return to: a revision, an RFC 3339 timestamp or a duration ago, such as 1h.
    #[arg(long, value_name = "REVISION|TIME", value_parser = point)]
    #[arg(group = "what", requires = "namespace")]
    pub(crate) to: Option<v1::Point>,
    /// Undo this revision, in every environment that it wrote to. With --env, fails if that would
    /// write to another environment.
    #[arg(long, value_name = "N", group = "what")]
    pub(crate) revision: Option<u64>,
    /// Leave this key as it is. Can be repeated.
    #[arg(long, value_name = "KEY")]
    pub(crate) exclude: Vec<String>,
    /// Accept conflicts, such as overwriting later edits, and restore rotated secrets.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) apply: Apply,
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// Preview the changes without writing them.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) comment: Comment,
    #[command(flatten)]
    pub(crate) delivery: ProposeOrWait,
}

fn environment(text: &str) -> Result<String, &'static str> {
    let is_name = text.starts_with(|first: char| first.is_ascii_alphabetic());
    is_name.then(|| full_name(text)).ok_or("expected an environment")
}

fn side(text: &str) -> Result<Side, &'static str> {
    let side =
        text.parse().map(Side::Version).or_else(|_| environment(text).map(Side::Environment));
    side.map_err(|_| "expected a version number or an environment")
}

fn point(text: &str) -> Result<v1::Point, &'static str> {
    let ago = || SystemTime::now().checked_sub(age(text).ok()?);
    let time = || text.parse::<jiff::Timestamp>().ok().map(SystemTime::from).or_else(ago);
    let at = text.parse().ok().map(At::Revision).or_else(|| Some(At::Time(time()?.into())));
    at.map(|at| v1::Point { at: Some(at) }).ok_or(
        "expected a revision, a timestamp such as 2026-01-31T12:00:00Z, or a duration such as 1h",
    )
}
