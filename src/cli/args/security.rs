//! Arguments for `token`, `role`, `ban`, `audit` and `keys`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::Deserialize;

use super::shared::{Namespace, Read};
use super::units::{age, bytes};

#[derive(Debug, Subcommand)]
pub(crate) enum Tokens {
    /// Create a token and print it. The token is shown only once.
    ///
    /// A token cannot have more permissions than its creator. If you signed in with SSO, the token is
    /// personal: it acts for you and stops working when you lose access. For an application, pass
    /// --app and --env. For other automation, pass --service and --role.
    Create(CreateToken),
    /// List tokens. Token values are not shown.
    List,
    /// Revoke a token.
    Revoke {
        /// Token ID, or a name that only one token has.
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        force: ForceAccess,
    },
    /// Show or set when personal tokens are suspended, and list the affected tokens.
    ///
    /// A suspended token works again after its owner signs in. New clusters suspend personal tokens
    /// after 30 days without a sign-in, and after a restore.
    Suspension {
        /// Suspend personal tokens this long after their owner's last sign-in, such as 30d.
        #[arg(long, value_name = "TIME", value_parser = age)]
        after: Option<Duration>,
        /// Never suspend personal tokens.
        #[arg(long, conflicts_with = "after")]
        off: bool,
        #[command(flatten)]
        force: ForceAccess,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateToken {
    /// Name of the token's owner, shown in entry history and the audit log.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Create a service token that can read these namespaces and their children, and reveal their
    /// secrets, including inherited ones. Accepts a list of layers or a tenant pattern. Requires --env.
    #[arg(long, value_name = "NS[,NS…]", value_delimiter = ',', value_parser = app_namespace)]
    #[arg(conflicts_with_all = ["roles", "namespaces", "environments"])]
    pub(crate) app: Vec<llm_config_domain::Namespace>,
    /// Role to assign. Can be repeated. Required unless you pass --app.
    #[arg(long = "role", value_name = "ROLE", required_unless_present_any = ["app", "subject"])]
    pub(crate) roles: Vec<String>,
    /// Restrict the token to this namespace and its children. Can be repeated [default: all].
    #[arg(long = "namespace", value_name = "NS")]
    pub(crate) namespaces: Vec<String>,
    /// Restrict the token to these environments. Inherited values remain readable
    /// [default: --env if set, otherwise all].
    #[arg(long, value_name = "ENV[,ENV…]", value_delimiter = ',')]
    pub(crate) environments: Vec<String>,
    /// Token lifetime, such as 90d, 12h or 30m [default: never expires, or 30d if you don't have the
    /// `auth` permission].
    #[arg(long, value_name = "TIME", value_parser = age)]
    pub(crate) expires_in: Option<Duration>,
    /// Authenticate with a client certificate issued to this name instead of a bearer token.
    #[arg(long, value_name = "NAME")]
    pub(crate) certificate: Option<String>,
    /// Always rejected. Use `binding create --user` instead.
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) subject: Option<String>,
    /// Create a token for an application or an automated check. It doesn't depend on your access,
    /// and its approvals never count as a person's.
    #[arg(long)]
    pub(crate) service: bool,
}

/// Returns the namespace that covers a layer, which is `tenants` for `tenants/*`. Rejects `*`, which
/// the server would accept as every namespace.
fn app_namespace(layer: &str) -> Result<llm_config_domain::Namespace, String> {
    let name = layer.strip_suffix("/*").unwrap_or(layer);
    llm_config_domain::Namespace::parse(name).map_err(|error| error.to_string())
}

#[derive(Debug, Subcommand)]
pub(crate) enum Roles {
    /// List roles.
    List,
    /// Show a role.
    #[command(alias = "show")]
    Get {
        /// Role name.
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Create or replace a role.
    Put(PutRole),
    /// Delete a role. Tokens with this role lose its permissions.
    Delete {
        /// Role name.
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        force: ForceAccess,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ForceAccess {
    /// Proceed even if this locks out an administrator or their tokens, or raises a user's access.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true))]
pub(crate) struct PutRole {
    /// Role name.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Description of the role.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) description: String,
    /// Permissions to grant, such as read,write@team/app:production,staging. Can be repeated.
    /// Actions: read, write, delete, rollback, propose, approve, abort, bypass, reveal, audit, auth,
    /// cluster, backup. Omit the namespaces or environments to grant access to all of them.
    #[arg(
        long = "grant",
        value_name = "ACTION[,ACTION…][@NS[,NS…]][:ENV[,ENV…]]",
        value_parser = grant,
        group = "what"
    )]
    pub(crate) grants: Vec<Grant>,
    /// Role file in the format of `role get --output json`, or `-` for stdin.
    #[arg(long, value_name = "FILE", group = "what", conflicts_with = "description")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) force: ForceAccess,
}

/// A set of allowed actions. An empty namespace or environment list matches everything.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Grant {
    pub(crate) actions: Vec<String>,
    #[serde(default)]
    pub(crate) namespaces: Vec<String>,
    #[serde(default)]
    pub(crate) environments: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Bans {
    /// List banned IP addresses.
    List,
    /// Lift a ban.
    Lift {
        /// Banned address, as shown by `ban list`.
        #[arg(value_name = "ADDRESS")]
        address: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Audit {
    /// List audit records, newest first.
    List(ListAudit),
    /// Export all audit records, oldest first. With --output json, prints one record per line.
    Export(AuditFilter),
    /// Verify the hash chain on each endpoint. Exits with code 1 if a chain is broken or a node
    /// does not respond.
    Verify,
    /// Show or set the audit log retention limits.
    Retention(Retention),
}

#[derive(Debug, Args)]
pub(crate) struct ListAudit {
    #[command(flatten)]
    pub(crate) filter: AuditFilter,
    /// List the oldest records first.
    #[arg(long)]
    pub(crate) oldest_first: bool,
    /// Maximum number of records.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) read: Read,
}

#[derive(Debug, Args)]
pub(crate) struct AuditFilter {
    /// Filter by record type, such as config.set, secret.reveal or access.denied.
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    pub(crate) kind: String,
    /// Filter by exact actor name. A personal token's name is `OWNER via TOKEN`.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub(crate) actor: String,
    #[command(flatten)]
    pub(crate) namespace: Namespace,
    /// Filter by entry key.
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    pub(crate) key: String,
    /// Only include records at or after this time, such as 2026-01-31T12:00:00Z, or 1h for an hour ago.
    #[arg(long, alias = "since", value_name = "TIME")]
    pub(crate) from: Option<String>,
    /// Only include records before this time.
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Retention {
    /// Maximum record age, such as 400d.
    #[arg(long, value_name = "TIME", value_parser = age)]
    pub(crate) max_age: Option<Duration>,
    /// Maximum log size, such as 512MiB.
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    pub(crate) max_bytes: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Keys {
    /// List data keys and their master keys, as reported by the node that handles the request.
    List,
    /// Rotate keys without downtime.
    Rotate(RotateKeys),
    /// Show the progress of a key rotation.
    Status {
        /// Wait until all secrets are re-encrypted.
        #[arg(long)]
        wait: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RotateKeys {
    /// Keys to rotate.
    #[arg(value_enum, value_name = "TARGET")]
    pub(crate) target: RotationTarget,
    #[command(flatten)]
    pub(crate) namespace: Namespace,
    /// For `data`, discard secrets whose master key is lost so that new secrets can be written. For
    /// `master`, proceed even if a node is missing the new key.
    #[arg(long)]
    pub(crate) force: bool,
    /// Wait until all secrets are re-encrypted.
    #[arg(long)]
    pub(crate) wait: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RotationTarget {
    /// Re-encrypt each namespace's secrets with a new data key.
    Data,
    /// Rewrap the data keys with the current master key of the node that handles the request.
    Master,
}

/// Parses a `--grant` value. The syntax is unambiguous because names cannot contain `@` or `:`.
fn grant(text: &str) -> Result<Grant, String> {
    let (rest, environments) = text.split_once(':').map_or((text, None), |(a, b)| (a, Some(b)));
    let (actions, namespaces) = rest.split_once('@').map_or((rest, None), |(a, b)| (a, Some(b)));
    let list = |text: Option<&str>| -> Result<Vec<String>, String> {
        let items: Vec<_> = text.into_iter().flat_map(|text| text.split(',')).collect();
        if items.contains(&"") {
            return Err(
                "expected a grant such as read,write@team/app:production,staging".to_owned()
            );
        }
        Ok(items.into_iter().map(str::to_owned).collect())
    };
    Ok(Grant {
        actions: list(Some(actions))?,
        namespaces: list(namespaces)?,
        environments: list(environments)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_grants() {
        let parts = |text: &str| {
            let Grant { actions, namespaces, environments } = grant(text).unwrap();
            [actions, namespaces, environments].map(|items| items.join("+"))
        };
        assert_eq!(parts("read"), ["read", "", ""]);
        assert_eq!(
            parts("read,write@team/app,x:prod,edge"),
            ["read+write", "team/app+x", "prod+edge"]
        );
        assert_eq!(parts("read:prod"), ["read", "", "prod"]);
        for bad in ["", "read,", "@ns", "read@", "read@ns:", "read:"] {
            assert!(grant(bad).is_err(), "{bad}");
        }
    }
}
