//! Arguments for `binding` and `user`.

use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};

use super::security::ForceAccess;
use super::units::age;

#[derive(Debug, Subcommand)]
pub(crate) enum Bindings {
    /// Grant roles to a user, a group or a workload.
    ///
    /// Callers have the combined permissions of all their bindings.
    Create(Box<CreateBinding>),
    /// Create or replace a role binding without interrupting access.
    ///
    /// Replaces the whole binding, so an omitted restriction or expiration is removed. Repeating the
    /// command changes nothing. A binding for a user's name stays with the account that first had it.
    Put(Box<PutBinding>),
    /// Show a role binding.
    #[command(alias = "show")]
    Get {
        /// Binding name.
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// List role bindings.
    List,
    /// Delete a role binding.
    Delete {
        /// Binding name.
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        force: ForceAccess,
    },
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("grantee").required(true))]
pub(crate) struct BindingOptions {
    /// Binding name. A workload has this name in the history and in required checks.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// A user's email address or `sub` claim, or a name from `user list`.
    #[arg(long, value_name = "USER", group = "grantee")]
    pub(crate) user: Option<String>,
    /// A group, exactly as it appears in the issuer's roles claim.
    #[arg(long, value_name = "GROUP", group = "grantee")]
    pub(crate) group: Option<String>,
    /// The `sub` claim of an application or a CI job.
    #[arg(long, value_name = "SUBJECT", group = "grantee")]
    pub(crate) workload: Option<String>,
    /// Another claim that the workload must have, such as GitHub's `workflow_ref`. Can be repeated.
    #[arg(long = "claim", value_name = "NAME=VALUE", conflicts_with_all = ["user", "group"], value_parser = claim)]
    pub(crate) claims: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) issuer: Issuer,
    /// Role to grant. Can be repeated.
    #[arg(long = "role", value_name = "ROLE", required = true)]
    pub(crate) roles: Vec<String>,
    /// Restrict the roles to this namespace and its children. Can be repeated [default: all].
    #[arg(long = "namespace", value_name = "NS")]
    pub(crate) namespaces: Vec<String>,
    /// Restrict the roles to these environments. Inherited values remain readable [default: --env
    /// if set, otherwise all].
    #[arg(long, value_name = "ENV[,ENV…]", value_delimiter = ',')]
    pub(crate) environments: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct CreateBinding {
    #[command(flatten)]
    pub(crate) binding: BindingOptions,
    /// Binding lifetime, such as 90d, 12h or 30m [default: never expires].
    #[arg(long, value_name = "TIME", value_parser = age)]
    pub(crate) expires_in: Option<Duration>,
    #[command(flatten)]
    pub(crate) force: ForceAccess,
}

#[derive(Debug, Args)]
pub(crate) struct PutBinding {
    #[command(flatten)]
    pub(crate) binding: BindingOptions,
    /// Expiration time, such as 2030-01-31T12:00:00Z [default: never expires].
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    pub(crate) expires_at: Option<SystemTime>,
    #[command(flatten)]
    pub(crate) force: ForceAccess,
}

fn timestamp(text: &str) -> Result<SystemTime, &'static str> {
    let time = text.parse::<jiff::Timestamp>().map(SystemTime::from);
    time.map_err(|_| "expected an RFC 3339 timestamp, such as 2030-01-31T12:00:00Z")
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[derive(Debug, Args)]
pub(crate) struct Issuer {
    /// Issuer name or URL [default: the SSO issuer].
    #[arg(long, value_name = "ISSUER", default_value = "", hide_default_value = true)]
    pub(crate) issuer: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Users {
    /// List the users who have signed in or have been blocked.
    List {
        /// Show only the users with this name or subject.
        #[arg(value_name = "USER")]
        user: Option<String>,
    },
    /// Reject a user's JWTs and personal tokens, and close their sessions.
    Block {
        /// Name or subject from `user list`.
        #[arg(value_name = "USER")]
        user: String,
        /// Treat USER as a `sub` claim. Use this for a workload or a user who has never signed in.
        #[arg(long)]
        subject: bool,
        #[command(flatten)]
        issuer: Issuer,
        /// Reason to record in the audit log.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        reason: String,
        #[command(flatten)]
        force: ForceAccess,
    },
    /// Unblock a user. Their bindings and personal tokens work again.
    Unblock {
        /// Name or subject from `user list`.
        #[arg(value_name = "USER")]
        user: String,
        #[command(flatten)]
        issuer: Issuer,
    },
    /// Forget a user, so that their name can belong to a new account.
    ///
    /// Closes their sessions and revokes their personal tokens. This doesn't prevent a new sign-in;
    /// use `user block` for that. A block stays in effect for the old account.
    Delete {
        /// Name or subject from `user list`.
        #[arg(value_name = "USER")]
        user: String,
        #[command(flatten)]
        issuer: Issuer,
        #[command(flatten)]
        force: ForceAccess,
    },
}
