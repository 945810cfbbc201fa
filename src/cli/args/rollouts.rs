//! Arguments for `rollout`.

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand};
use llm_config_values::rollout::{Labels, labels};

use super::changes::{Propose, ProposeOrWait};
use super::clients::pattern;
use super::documents::FileFormat;
use super::policies::Bypass;
use super::scope::ListScope;
use super::shared::{Comment, Target};
use super::units::age;

const START_EXAMPLES: &str = "\
Examples:
  llm-config rollout start shop/assistant model --string gpt-5 --env production --guarded --every 10m
  llm-config rollout start shop/assistant temperature 0.7 --env production --steps 10,50,100
  llm-config rollout start shop/assistant greeting --string 'Hi!' --env production --wait
  llm-config rollout start shop/assistant prompt/greet greet.json --env production --every 10m
  llm-config rollout start shop/assistant prompt/greet greet.json --env production \\
      --steps 1,10,50,100 --every 10m --bake 30m \\
      --abort-on alertname=LlmErrorRateHigh,app=assistant --comment 'shorter'";

const LIST_EXAMPLES: &str = "\
Examples:
  llm-config rollout list
  llm-config rollout list shop/assistant --env production --ended";

const ADVANCE_EXAMPLES: &str = "\
Examples:
  llm-config rollout advance shop/assistant temperature --env production --wait
  llm-config rollout advance shop/assistant temperature --env production --percent 25 --id 3";

#[derive(Debug, Subcommand)]
pub(crate) enum Rollouts {
    /// Start rolling out a new value to an increasing percentage of users.
    #[command(after_help = START_EXAMPLES)]
    Start(StartRollout),
    /// Show a rollout's state, steps and candidate value.
    #[command(alias = "show")]
    Get {
        #[command(flatten)]
        target: Target,
        /// Rollout ID [default: the entry's most recent rollout].
        #[arg(long, value_name = "ID")]
        id: Option<u64>,
    },
    /// List running and paused rollouts, with their next step.
    ///
    /// A table also includes the rollouts that the environment inherits. Child namespaces are not
    /// included.
    #[command(after_help = LIST_EXAMPLES)]
    List {
        #[command(flatten)]
        scope: ListScope,
        /// List each entry's last promoted or aborted rollout instead, newest first.
        #[arg(long)]
        ended: bool,
    },
    /// Raise the percentage of users who receive the new value.
    #[command(after_help = ADVANCE_EXAMPLES)]
    Advance {
        #[command(flatten)]
        update: UpdateRollout,
        /// New percentage, higher than the current one [default: the next step].
        #[arg(long, value_name = "PERCENT", value_parser = percent)]
        percent: Option<f64>,
        /// Advance even if the rollout is paused or a client rejects the new value.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        delivery: ProposeOrWait,
    },
    /// Stop the timed steps. Users who have the new value keep it.
    Pause(UpdateRollout),
    /// Resume a paused rollout.
    ///
    /// Restarts the timer of the current step. Fails while a client rejects the new value.
    Resume {
        #[command(flatten)]
        update: UpdateRollout,
        /// Resume even if the stable value has changed. The promotion then overwrites that change.
        #[arg(long)]
        force: bool,
        /// For the rest of this rollout, ignore rejections by the clients whose token has this name or
        /// ID, such as an idle notebook. Can be repeated.
        #[arg(long = "ignore-token", value_name = "TOKEN", allow_hyphen_values = true)]
        #[arg(value_parser = pattern)]
        ignored_tokens: Vec<Box<str>>,
        #[command(flatten)]
        bypass: Bypass,
    },
    /// Promote the new value to all users immediately.
    Promote {
        #[command(flatten)]
        update: UpdateRollout,
        /// Promote even if the rollout is paused or a client rejects the new value.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        delivery: ProposeOrWait,
    },
    /// Abort the rollout and return all users to the stable value.
    Abort {
        #[command(flatten)]
        update: UpdateRollout,
        #[command(flatten)]
        delivery: ProposeOrWait,
    },
}

impl Rollouts {
    /// Returns the `--propose` option, if the subcommand has one.
    pub(super) fn propose(&self) -> Option<&Propose> {
        match self {
            Self::Start(StartRollout { delivery, .. })
            | Self::Advance { delivery, .. }
            | Self::Promote { delivery, .. }
            | Self::Abort { delivery, .. } => Some(&delivery.propose),
            Self::Get { .. } | Self::List { .. } | Self::Pause(_) | Self::Resume { .. } => None,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct StartRollout {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    pub(crate) candidate: Candidate,
    /// Increasing percentages of users, one for each step. With --user, the first step can be 0, and is
    /// by default.
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', value_parser = percent, default_values = ["1", "10", "50", "100"])]
    #[arg(default_values_if("users", ArgPredicate::IsPresent, ["0", "1", "10", "50", "100"]))]
    pub(crate) steps: Vec<f64>,
    /// User ID that gets the new value at any percentage. Can be repeated up to 100 times.
    #[arg(long = "user", value_name = "ID", value_delimiter = ',')]
    pub(crate) users: Vec<String>,
    /// Duration of each step [default: until advanced manually].
    #[arg(long, value_name = "TIME", value_parser = age)]
    pub(crate) every: Option<Duration>,
    /// How long to stay at 100% before promoting the new value [default: same as --every].
    #[arg(long, value_name = "TIME", value_parser = age)]
    pub(crate) bake: Option<Duration>,
    /// Take a timed step only after applications have used the new value successfully, and abort if it
    /// makes them fail or crash. Applications report their work with the SDK's `track`.
    #[arg(long)]
    pub(crate) guarded: bool,
    /// Abort if an alert matching all of these labels fires. Can be repeated.
    #[arg(long, value_name = "LABEL=VALUE[,…]", value_parser = labels)]
    pub(crate) abort_on: Vec<Labels>,
    #[command(flatten)]
    pub(crate) comment: Comment,
    /// Preview the change without writing it.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) delivery: ProposeOrWait,
}

#[derive(Debug, Args)]
pub(crate) struct Candidate {
    /// JSON value, a .json, .yaml or .toml file that contains the value, a .md or .txt file to store
    /// as a string, or `-` for stdin.
    #[arg(value_name = "VALUE|FILE", allow_negative_numbers = true)]
    pub(crate) value: OsString,
    /// Treat VALUE, or the text on stdin, as a plain string.
    #[arg(long, conflicts_with = "format")]
    pub(crate) string: bool,
    /// Format of the file or stdin [default: from the file name, or json].
    #[arg(long, value_enum)]
    pub(crate) format: Option<FileFormat>,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateRollout {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Only proceed if the entry's current rollout has this ID.
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<u64>,
    #[command(flatten)]
    pub(crate) comment: Comment,
    /// Preview the change without writing it.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

fn percent(text: &str) -> Result<f64, String> {
    serde_json::from_str(text).map_err(|_| "expected a number such as 10 or 0.5".to_owned())
}
