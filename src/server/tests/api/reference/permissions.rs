//! Generates `permissions.md`, and checks the other lists of permissions against [`Action`].

use std::collections::BTreeSet;

use llm_config_domain::access::{Action, Permissions, Role};
use llm_config_tests::{ROOT, cli, succeed};

use super::{check_page, table};

const INTRODUCTION: &str = "\
# Permissions and built-in roles

Role-based access control (RBAC) uses the permissions on this page. The API and the CLI call a permission an `action`.
To create tokens and custom roles, see [Authentication and RBAC](../operations/access.md).

## Permissions

";

const ROLES: &str = "\
Any authenticated caller can view the cluster status and run `llm-config whoami`.

## Built-in roles

You cannot modify or delete the built-in roles.

";

const SCOPES: &str = "\
## Scopes

A scope restricts a role's grant or a token to certain namespaces and environments.

- A namespace includes its descendants. A grant for `team` applies to `team/app`, but not to `teams`.
- If both the grant and the token have a scope, a request must be within both scopes.
- A cluster-wide permission takes effect only if neither the grant nor the token has a scope.
- A read that inherits values from other environments requires `read` in each of those environments. A token or
  binding that you restrict to an environment gets this permission automatically, if you have it yourself.
- Such a token or binding can reveal an inherited secret only while its own environment resolves to that secret.
  Overridden secrets and earlier versions require `reveal` in the environment that stores them. A role that limits
  `reveal` to one environment reveals nothing inherited, so create an application's token with `token create --app`.
- You can grant only the permissions that you have yourself.
";

const SCOPED: &str = "Namespace and environment";
const CLUSTER_WIDE: &str = "Cluster-wide";

/// Returns the scope of a permission and what it allows.
fn describe(action: Action) -> (&'static str, &'static str) {
    match action {
        Action::Read => (
            SCOPED,
            "Read, list, export and watch entries, with secrets masked. Read history, schemas, \
             rollouts, proposals and client status.",
        ),
        Action::Write => (
            SCOPED,
            "Create and update entries. With `read`, also start, advance, pause \
             and resume rollouts. Includes `propose` and `approve`. To change a schema, you need \
             `write` in every environment of its namespace.",
        ),
        Action::Delete => (
            SCOPED,
            "Delete entries. Includes `abort`. To promote a rollout, you also need \
             `read` and `write`.",
        ),
        Action::Rollback => {
            (SCOPED, "Roll back or revert entries, which also aborts their rollouts.")
        }
        Action::Reveal => (SCOPED, "Read secrets in plaintext. Also requires `read`."),
        Action::Audit => (CLUSTER_WIDE, "Read and verify the audit log."),
        Action::Auth => (
            CLUSTER_WIDE,
            "Manage tokens, roles, bans and encryption keys. Set the audit log's retention. Forget a check.",
        ),
        Action::Cluster => (
            CLUSTER_WIDE,
            "Add, replace, promote, demote and remove members. Transfer leadership, compact the \
             store and clear the cache. Collect diagnostics and turn on debug logging.",
        ),
        Action::Backup => (CLUSTER_WIDE, "Create, download and list backups."),
        Action::Propose => (
            SCOPED,
            "Create proposals and withdraw your own. Validate writes with `--dry-run` or \
             `llm-config check`. Also requires `read`.",
        ),
        Action::Approve => {
            (SCOPED, "Approve or decline other users' proposals. Also requires `read`.")
        }
        Action::Bypass => (
            SCOPED,
            "Use `write`, `delete` and `rollback` in a [protected](../guides/approvals.md) \
             environment, with a reason. With `write`, also change approval policies.",
        ),
        Action::Abort => (
            SCOPED,
            "Abort rollouts without approval, directly or through the alert webhook. Doesn't \
             require `read`.",
        ),
    }
}

#[test]
fn page_is_up_to_date() {
    let permissions = Action::ALL.map(|action| {
        let (scope, allows) = describe(action);
        [format!("`{action}`"), scope.to_owned(), allows.to_owned()]
    });
    let roles = Role::built_in().map(|role| {
        // Evaluate the grants, so that implied permissions are listed too.
        let granted = Permissions { grants: role.grants, ..Permissions::default() };
        let actions = Action::ALL.into_iter().filter(|action| granted.allow_everywhere(*action));
        let actions: Vec<_> = actions.map(|action| format!("`{action}`")).collect();
        let (initial, rest) = role.description.split_at(1);
        [format!("`{}`", role.name), initial.to_uppercase() + rest, actions.join(", ")]
    });
    let permissions = table(["Permission", "Scope", "Allowed operations"], permissions);
    let roles = table(["Role", "Description", "Permissions"], roles);
    check_page(
        "permissions.md",
        "src/domain/access.rs and src/server/tests/api/reference/permissions.rs",
        &format!("{INTRODUCTION}{permissions}{ROLES}{roles}{SCOPES}"),
    );
}

/// These lists are typed by hand because their crates cannot depend on the domain crate.
#[test]
fn openapi_proto_and_help_list_every_permission() {
    let document = serde_json::to_value(llm_config_api::http::document()).unwrap();
    let openapi = |schema: &str| {
        let actions = &document["components"]["schemas"][schema]["properties"]["actions"];
        actions["description"].as_str().unwrap().to_owned()
    };
    let proto = std::fs::read_to_string(format!("{ROOT}/proto/llmconfig/v1/security.proto"));
    let help = succeed(cli().args(["role", "put", "--help"]));
    for (place, text, start, end) in [
        ("GrantBody in OpenAPI", openapi("GrantBody"), "The allowed actions:", "."),
        ("GrantView in OpenAPI", openapi("GrantView"), "The allowed actions:", "."),
        ("security.proto", proto.unwrap(), "One or more of `", "without duplicates"),
        ("`llm-config role put --help`", help, "Actions:", "."),
    ] {
        let list = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
        let (list, _) = list.unwrap_or_else(|| panic!("{place} has no list of permissions"));
        let words = list.split(|char: char| !char.is_alphabetic() && char != '_');
        let listed: BTreeSet<_> = words.filter(|word| !["", "and", "or"].contains(word)).collect();
        assert_eq!(listed, Action::ALL.map(Action::as_str).into(), "{place}");
    }
}
