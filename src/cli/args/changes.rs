//! Arguments for `change` and `--propose`.

use clap::{Args, Subcommand};

use super::clients::Wait;
use super::scope::ListScope;

pub(super) const EXAMPLES: &str = "\
Examples:
  llm-config set shop/assistant temperature 0.3 --env production --propose 'more varied replies'
  llm-config change list
  llm-config change list shop/assistant --env production
  llm-config change show shop/assistant k3f9q2bd --env production
  llm-config resolve shop/assistant --env production --change k3f9q2bd
  llm-config change approve shop/assistant k3f9q2bd --env production --comment 'score 0.93' --wait";

#[derive(Debug, Args)]
pub(crate) struct Propose {
    /// Create a proposal with this reason instead of writing, and print its ID (see `llm-config
    /// help change`).
    #[arg(id = "propose", long = "propose", value_name = "WHY")]
    pub(crate) why: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Changes {
    /// List pending proposals, oldest first.
    ///
    /// With NS, lists the namespace and its children in one environment.
    List(ListScope),
    /// Show a proposal's diff, its approvals and the approvals it still needs.
    Show(ChangeTarget),
    /// Approve another user's proposal. The final required approval applies it.
    Approve {
        #[command(flatten)]
        decision: Decide,
        #[command(flatten)]
        wait: Wait,
    },
    /// Reject a proposal, or withdraw your own.
    Decline(Decide),
}

#[derive(Debug, Args)]
pub(crate) struct ChangeTarget {
    /// Namespace.
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Proposal ID.
    #[arg(value_name = "ID")]
    pub(crate) id: String,
}

#[derive(Debug, Args)]
pub(crate) struct Decide {
    #[command(flatten)]
    pub(crate) target: ChangeTarget,
    /// Reason for the decision.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) comment: String,
    /// Idempotency key. Retries with the same key within 10 minutes are applied only once.
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    pub(crate) idempotency_key: String,
}
