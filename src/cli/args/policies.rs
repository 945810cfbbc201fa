//! Arguments for `policy` and `--bypass`.

use clap::{Args, Subcommand};

pub(super) const EXAMPLES: &str = "\
Examples:
  llm-config policy set shop --env production --approvals 2 --check evals
  llm-config policy show shop/assistant --env production
  llm-config rollback shop/assistant model 3 --env production --bypass 'incident 4711'";

/// The server's limit. A much longer reason would exceed the header size and close the connection.
const REASON_BYTES_MAX: usize = 1_024;

#[derive(Debug, Args)]
pub(crate) struct Bypass {
    /// Bypass the approval policy, and record this reason in the audit log. Requires the `bypass`
    /// permission.
    #[arg(id = "bypass", long = "bypass", value_name = "REASON", value_parser = reason)]
    pub(crate) reason: Option<Box<str>>,
}

fn reason(text: &str) -> Result<Box<str>, String> {
    let is_valid = !text.trim().is_empty() && text.len() <= REASON_BYTES_MAX;
    is_valid
        .then(|| text.into())
        .ok_or(format!("expected a reason of 1 to {REASON_BYTES_MAX} bytes"))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Policies {
    /// Protect an environment of a namespace and its children.
    ///
    /// The policy also covers the environments that inherit from --env, so `--env base` protects
    /// all of them. Replaces the policy for the same namespace and environment; removing a
    /// requirement needs --bypass. Requires the `write` and `bypass` permissions.
    Set {
        /// Namespace, or '*' for all namespaces.
        #[arg(value_name = "NS")]
        namespace: String,
        /// Number of people who must approve a proposal.
        #[arg(long, value_name = "N", default_value_t = 1)]
        approvals: u32,
        /// Token or workload binding of an automated check that must also approve. That name stops
        /// counting as a person in NS, until `policy forget-check`. Can be repeated.
        #[arg(long = "check", alias = "checks", value_name = "NAME", value_delimiter = ',')]
        checks: Vec<String>,
        /// Comment to record in the audit log.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        comment: String,
        #[command(flatten)]
        bypass: Bypass,
    },
    /// Show what a change needs, which policies apply, and who can approve or bypass.
    #[command(alias = "get")]
    Show {
        /// Namespace.
        #[arg(value_name = "NS")]
        namespace: String,
    },
    /// List enforced and advisory policies, in all environments unless --env is set.
    List,
    /// Delete an enforced policy. Requires --bypass.
    Delete {
        /// Namespace, or '*' for the policy that covers all namespaces.
        #[arg(value_name = "NS")]
        namespace: String,
        #[command(flatten)]
        bypass: Bypass,
    },
    /// Let a name that was passed to --check count as a person again.
    ///
    /// The name stays a check under the policies that still list it. Requires the `auth` permission.
    ForgetCheck {
        /// Name of the person's token.
        #[arg(value_name = "NAME")]
        name: String,
    },
}
