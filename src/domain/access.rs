//! Authorization primitives: actions, scopes, roles, tokens and permission checks.
//!
//! The checks are pure functions, so the same code runs when a request arrives and when its command
//! is applied. Authentication is handled by the server.

use std::collections::BTreeSet;
use std::fmt;

use crate::feature::Feature;
use crate::identity::{Owner, UserId};
use crate::limits;
use crate::names::{Address, Environment, InvalidArgument, Key, Namespace, check_line};

/// An action that requires a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    /// Read entries, with secrets masked.
    Read = 1,
    /// Write entries.
    Write,
    /// Delete entries.
    Delete,
    /// Roll back entries.
    Rollback,
    /// Read secrets in plaintext.
    Reveal,
    /// Read the audit log.
    Audit,
    /// Manage tokens, roles, bans and keys.
    Auth,
    /// Manage cluster membership and storage.
    Cluster,
    /// Create backups.
    Backup,
    /// Create proposals.
    Propose,
    /// Approve or reject other users' proposals.
    Approve,
    /// Abort rollouts.
    Abort,
    /// Skip approval in a protected environment.
    Bypass,
}

impl Action {
    /// All actions, ordered by code.
    pub const ALL: [Self; 13] = [
        Self::Read,
        Self::Write,
        Self::Delete,
        Self::Rollback,
        Self::Reveal,
        Self::Audit,
        Self::Auth,
        Self::Cluster,
        Self::Backup,
        Self::Propose,
        Self::Approve,
        Self::Abort,
        Self::Bypass,
    ];

    /// The actions that have no effect in a grant that is restricted to namespaces or environments.
    pub const CLUSTER_WIDE: [Self; 4] = [Self::Audit, Self::Auth, Self::Cluster, Self::Backup];

    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Delete => "delete",
            Self::Rollback => "rollback",
            Self::Reveal => "reveal",
            Self::Audit => "audit",
            Self::Auth => "auth",
            Self::Cluster => "cluster",
            Self::Backup => "backup",
            Self::Propose => "propose",
            Self::Approve => "approve",
            Self::Abort => "abort",
            Self::Bypass => "bypass",
        }
    }

    /// Parses an action from its API name.
    pub fn parse(name: &str) -> Result<Self, InvalidArgument> {
        Self::ALL.into_iter().find(|action| action.as_str() == name).ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|action| action.as_str()).collect();
            let reason = format!("unknown action {name:?}; expected one of: {}", names.join(", "));
            InvalidArgument::new("actions", reason)
        })
    }

    /// Returns the broader action that includes this one, if any.
    pub(crate) fn implied_by(self) -> Option<Self> {
        match self {
            Self::Propose | Self::Approve => Some(Self::Write),
            Self::Abort => Some(Self::Delete),
            _ => None,
        }
    }

    /// Returns the oldest command and record format that has this action.
    fn format(self) -> u8 {
        match self {
            Self::Bypass => Feature::ApprovalPolicies.format(),
            Self::Abort => Feature::RolloutLifecycles.format(),
            Self::Propose | Self::Approve => Feature::Proposals.format(),
            _ => 2,
        }
    }

    /// Returns the numeric code used in storage. New variants must be added at the end.
    pub fn code(self) -> u32 {
        self as u32
    }

    /// Returns the action for a numeric code.
    pub fn from_code(code: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|action| action.code() == code)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The namespaces and environments that a permission applies to. An empty list matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The namespaces, including their descendants: `team` matches `team/app` but not `teams`.
    pub namespaces: Vec<Namespace>,
    /// The environments.
    pub environments: Vec<Environment>,
}

impl Scope {
    /// Returns whether the scope is unrestricted.
    pub fn is_everywhere(&self) -> bool {
        self.namespaces.is_empty() && self.environments.is_empty()
    }

    fn contains_namespace(&self, namespace: &Namespace) -> bool {
        self.namespaces.is_empty()
            || self.namespaces.iter().any(|ancestor| is_within(namespace, ancestor))
    }

    fn contains_environment(&self, environment: Environment) -> bool {
        self.environments.is_empty() || self.environments.contains(&environment)
    }

    fn contains(&self, namespace: &Namespace, environment: Environment) -> bool {
        self.contains_namespace(namespace) && self.contains_environment(environment)
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        if self.namespaces.len() > limits::SCOPE_NAMESPACES_MAX {
            let count = self.namespaces.len();
            let max = limits::SCOPE_NAMESPACES_MAX;
            let reason = format!("must have at most {max} items, got {count}");
            return Err(InvalidArgument::new("namespaces", reason));
        }
        let custom =
            BTreeSet::from_iter(self.environments.iter().filter_map(Environment::custom_name));
        if self.environments.len() > Environment::BUILT_IN.len() + custom.len() {
            return Err(InvalidArgument::new("environments", "must not contain duplicates"));
        }
        Ok(())
    }
}

/// Returns whether `namespace` is `ancestor` or one of its descendants.
fn is_within(namespace: &Namespace, ancestor: &Namespace) -> bool {
    match namespace.as_str().strip_prefix(ancestor.as_str()) {
        Some(rest) => rest.is_empty() || rest.starts_with('/'),
        None => false,
    }
}

/// A set of actions allowed within a scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The allowed actions.
    pub actions: Vec<Action>,
    /// The scope in which the actions are allowed.
    pub scope: Scope,
}

/// A named set of grants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    /// The role name.
    pub name: String,
    /// A human-readable description.
    pub description: String,
    /// The permissions granted by the role.
    pub grants: Vec<Grant>,
}

impl Role {
    /// Returns the built-in roles, which cannot be modified.
    pub fn built_in() -> [Self; 4] {
        let role = |name: &str, description: &str, actions: &[Action]| Self {
            name: name.into(),
            description: description.into(),
            grants: vec![Grant { actions: actions.to_vec(), scope: Scope::default() }],
        };
        use Action::{Audit, Delete, Read, Rollback, Write};
        [
            role("admin", "full access", &Action::ALL),
            role(
                "editor",
                "read and write entries (secrets are masked)",
                &[Read, Write, Delete, Rollback],
            ),
            role("viewer", "read entries (secrets are masked)", &[Read]),
            role("auditor", "read the audit log", &[Audit]),
        ]
    }

    /// Returns whether `name` is a built-in role.
    pub fn is_built_in(name: &str) -> bool {
        Self::built_in().iter().any(|role| role.name == name)
    }

    /// Returns the oldest command and record format that can represent this role.
    pub(crate) fn format(&self) -> u8 {
        let actions = self.grants.iter().flat_map(|grant| &grant.actions);
        actions.map(|action| action.format()).max().unwrap_or(2)
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        check_role_name("name", &self.name)?;
        if Self::is_built_in(&self.name) {
            return Err(built_in_role_error(&self.name));
        }
        if self.description.len() > limits::DESCRIPTION_BYTES_MAX {
            let reason = format!("must be at most {} bytes", limits::DESCRIPTION_BYTES_MAX);
            return Err(InvalidArgument::new("description", reason));
        }
        if self.grants.is_empty() || self.grants.len() > limits::ROLE_GRANTS_MAX {
            let reason = format!("must have between 1 and {} items", limits::ROLE_GRANTS_MAX);
            return Err(InvalidArgument::new("grants", reason));
        }
        for grant in &self.grants {
            if grant.actions.is_empty() || grant.actions.len() > Action::ALL.len() {
                return Err(InvalidArgument::new(
                    "actions",
                    "must be a non-empty list without duplicates",
                ));
            }
            grant.scope.validate()?;
        }
        Ok(())
    }
}

/// Returns the error for an attempt to modify or delete a built-in role.
pub(crate) fn built_in_role_error(name: &str) -> InvalidArgument {
    let reason = format!("built-in role {name} cannot be modified; use a different name");
    InvalidArgument::new("name", reason)
}

/// Validates a role name, which may contain only letters, digits, `.`, `_` and `-`.
pub fn check_role_name(field: &'static str, name: &str) -> Result<(), InvalidArgument> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let valid =
        (1..=limits::ROLE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    if valid && name != "." && name != ".." {
        return Ok(());
    }
    let reason =
        format!("must be 1 to {} letters, digits, '.', '_' or '-'", limits::ROLE_NAME_BYTES_MAX);
    Err(InvalidArgument::new(field, reason))
}

/// How a client proves that it owns a token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Credential {
    /// The SHA-256 hash of a bearer token. A fast hash is safe because tokens are long and random.
    Hash([u8; 32]),
    /// The name in a client certificate.
    Certificate(String),
    /// The subject of a JWT from the external issuer.
    Subject(String),
}

/// An access token, valid until it expires or is revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The token ID. IDs are never reused.
    pub id: String,
    /// The client name, recorded as the actor on requests made with this token.
    pub name: String,
    /// The first characters of the bearer token, for display. Empty for other credential types.
    pub prefix: String,
    /// The credential used to authenticate.
    pub credential: Credential,
    /// The names of the assigned roles.
    pub roles: Vec<String>,
    /// An additional restriction applied to all of the token's roles.
    pub scope: Scope,
    /// The creation time, set by `apply`.
    pub created_at_ms: u64,
    /// The actor that created the token, set by `apply`.
    pub created_by: String,
    /// The expiration time, or 0 if the token never expires.
    pub expires_at_ms: u64,
    /// Who the token belongs to.
    pub owner: Owner,
    /// Whether the token can read the environments that its scope inherits from.
    pub inherits: bool,
}

impl Token {
    /// Returns the owner if this is a personal token, which is limited to its owner's access.
    pub fn personal_owner(&self) -> Option<&UserId> {
        match (&self.owner, &self.credential) {
            (Owner::User(user), Credential::Hash(_) | Credential::Certificate(_)) => Some(user),
            _ => None,
        }
    }

    /// Applies the token's scope to the grants of its roles.
    pub fn permissions(&self, grants: Vec<Grant>) -> Permissions {
        let permissions = Permissions::new(grants, self.scope.clone());
        if self.inherits { permissions.with_inherited_reads() } else { permissions }
    }

    /// Returns whether the token is expired at `time_ms`.
    pub fn is_expired(&self, time_ms: u64) -> bool {
        self.expires_at_ms != 0 && self.expires_at_ms <= time_ms
    }

    /// Returns the time at which to start warning about expiration, one week in advance.
    ///
    /// Returns `None` if the token never expires or is valid for less than two weeks, since
    /// short-lived tokens are assumed to be renewed automatically.
    pub fn warn_from_ms(&self) -> Option<u64> {
        const WEEK_MS: u64 = 7 * 24 * 3_600 * 1_000;
        let lifetime = self.expires_at_ms.checked_sub(self.created_at_ms)?;
        (lifetime >= 2 * WEEK_MS).then(|| self.expires_at_ms - WEEK_MS)
    }

    /// Returns the oldest command and record format that can represent this token.
    pub(crate) fn format(&self) -> u8 {
        if self.inherits || self.owner != Owner::Unowned {
            return Feature::TokenOwners.format();
        }
        if matches!(self.credential, Credential::Subject(_)) {
            Feature::SubjectTokens.format()
        } else {
            2
        }
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidArgument> {
        check_line("id", &self.id, limits::TOKEN_ID_BYTES_MAX)?;
        check_line("name", &self.name, limits::TOKEN_NAME_BYTES_MAX)?;
        if self.prefix.len() > limits::TOKEN_ID_BYTES_MAX {
            return Err(InvalidArgument::new("prefix", "is too long"));
        }
        let max = limits::CREDENTIAL_NAME_BYTES_MAX;
        match &self.credential {
            Credential::Hash(_) => {}
            Credential::Certificate(name) => check_line("certificate", name, max)?,
            Credential::Subject(name) => check_line("subject", name, max)?,
        }
        if let Owner::User(user) = &self.owner {
            user.validate()?;
        }
        check_roles(&self.roles)?;
        self.scope.validate()
    }
}

/// Validates the number and names of a principal's roles. Does not check that the roles exist; that
/// happens when they are used.
pub(crate) fn check_roles(roles: &[String]) -> Result<(), InvalidArgument> {
    if roles.is_empty() || roles.len() > limits::PRINCIPAL_ROLES_MAX {
        let reason = format!("must have between 1 and {} items", limits::PRINCIPAL_ROLES_MAX);
        return Err(InvalidArgument::new("roles", reason));
    }
    roles.iter().try_for_each(|role| check_role_name("roles", role))
}

/// A principal's effective permissions: its role grants, restricted to its own scope.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The grants from all of the principal's roles.
    pub grants: Vec<Grant>,
    /// The principal's scope, which limits every grant.
    pub within: Scope,
    /// The permissions without the reads that inheritance adds, or `None` if it adds nothing.
    pub direct: Option<Box<Permissions>>,
}

impl Permissions {
    /// Restricts grants to a principal's scope.
    pub fn new(grants: Vec<Grant>, within: Scope) -> Self {
        Self { grants, within, direct: None }
    }

    /// Returns whether `action` is allowed in the given namespace and environment.
    pub fn allow(&self, action: Action, namespace: &Namespace, environment: Environment) -> bool {
        self.grant(action, |scope| scope.contains(namespace, environment))
    }

    /// Returns whether `in_scope` accepts both the principal's scope and the scope of at least one
    /// grant for `action`.
    fn grant(&self, action: Action, in_scope: impl Fn(&Scope) -> bool) -> bool {
        let includes =
            |granted: &Action| *granted == action || Some(*granted) == action.implied_by();
        let grants = |grant: &Grant| grant.actions.iter().any(includes) && in_scope(&grant.scope);
        in_scope(&self.within) && self.grants.iter().any(grants)
    }

    /// Returns whether `action` is allowed cluster-wide. Scoped permissions do not count.
    pub fn allow_everywhere(&self, action: Action) -> bool {
        self.grant(action, Scope::is_everywhere)
    }

    /// Returns whether `action` is allowed in at least one environment of `namespace`.
    pub fn allow_in_some(&self, action: Action, namespace: &Namespace) -> bool {
        self.environments().any(|environment| self.allow(action, namespace, environment))
    }

    /// Returns the built-in environments and those that a scope names. Any other environment is
    /// only allowed by permissions that also allow base.
    pub fn environments(&self) -> impl Iterator<Item = Environment> {
        let scopes = self.grants.iter().map(|grant| &grant.scope).chain([&self.within]);
        let named = scopes.flat_map(|scope| &scope.environments).copied();
        Environment::BUILT_IN.into_iter().chain(named.filter(Environment::is_custom))
    }

    /// Returns whether `action` is allowed in at least one namespace, optionally limited to
    /// `environment`.
    pub fn allow_anywhere(&self, action: Action, environment: Option<Environment>) -> bool {
        self.grant(action, |scope| environment.is_none_or(|env| scope.contains_environment(env)))
    }

    /// Returns whether these permissions satisfy `need`.
    pub fn satisfies(&self, need: &Need) -> bool {
        match need {
            Need::Everywhere(action) => self.allow_everywhere(*action),
            Need::At { action, namespace, environment }
            | Need::Entry(action, Address { namespace, environment, .. }) => {
                self.allow(*action, namespace, *environment)
            }
        }
    }

    /// Describes the first permission in `other` that `self` does not have, if any. Used to prevent
    /// privilege escalation when granting permissions.
    pub fn first_missing(&self, other: &Self) -> Option<String> {
        self.first_missing_in(other, &Vec::from_iter(other.environments()))
    }

    /// Like [`Self::first_missing`], but also notices that listing some environments doesn't cover
    /// all `environments`.
    pub fn first_missing_in(&self, other: &Self, environments: &[Environment]) -> Option<String> {
        for grant in &other.grants {
            for action in &grant.actions {
                let everywhere = other.within.is_everywhere() && grant.scope.is_everywhere();
                if everywhere && !self.allow_everywhere(*action) {
                    return Some(format!("{action} everywhere"));
                }
                let namespaces = intersection(&grant.scope.namespaces, &other.within.namespaces);
                for environment in environments {
                    let applies = grant.scope.contains_environment(*environment)
                        && other.within.contains_environment(*environment);
                    if applies
                        && let Some(missing) = self.missing_in(*action, &namespaces, *environment)
                    {
                        return Some(missing);
                    }
                }
            }
        }
        None
    }

    /// Describes the first namespace in which `action` is not allowed. If `namespaces` is `None`,
    /// the action must be allowed in all namespaces.
    fn missing_in(
        &self,
        action: Action,
        namespaces: &Option<Vec<Namespace>>,
        environment: Environment,
    ) -> Option<String> {
        let covers = |scope: &Scope, namespace: Option<&Namespace>| {
            scope.contains_environment(environment)
                && match namespace {
                    Some(namespace) => scope.contains_namespace(namespace),
                    None => scope.namespaces.is_empty(),
                }
        };
        let is_granted =
            |namespace: Option<&Namespace>| self.grant(action, |scope| covers(scope, namespace));
        match namespaces {
            None if is_granted(None) => None,
            None => Some(format!("{action} in every namespace, {environment}")),
            Some(namespaces) => namespaces
                .iter()
                .find(|namespace| !is_granted(Some(namespace)))
                .map(|namespace| format!("{action} in {namespace}, {environment}")),
        }
    }
}

/// Intersects two namespace lists. Returns `None` if both are unrestricted, and an empty list if
/// they do not overlap.
pub(crate) fn intersection(left: &[Namespace], right: &[Namespace]) -> Option<Vec<Namespace>> {
    match (left, right) {
        ([], []) => None,
        ([], only) | (only, []) => Some(only.to_vec()),
        (left, right) => {
            let mut common = Vec::new();
            for a in left {
                for b in right {
                    if is_within(a, b) {
                        common.push(a.clone());
                    } else if is_within(b, a) {
                        common.push(b.clone());
                    }
                }
            }
            Some(common)
        }
    }
}

/// A permission required by a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// A permission in a specific namespace and environment.
    At {
        /// The action.
        action: Action,
        /// The namespace.
        namespace: Namespace,
        /// The environment.
        environment: Environment,
    },
    /// A permission in the namespace and environment of an entry. The key is only used for auditing.
    Entry(Action, Address),
    /// A cluster-wide permission.
    Everywhere(Action),
}

impl Need {
    /// Returns the environment, unless it is built in.
    pub fn custom_environment(&self) -> Option<Environment> {
        match self {
            Self::At { environment, .. } | Self::Entry(_, Address { environment, .. }) => {
                Some(*environment).filter(Environment::is_custom)
            }
            Self::Everywhere(_) => None,
        }
    }

    /// Returns the permission required to perform `action` on the entry at `address`.
    pub fn at(action: Action, address: &Address) -> Self {
        Self::Entry(action, address.clone())
    }

    /// Adds the key that the request is for.
    pub fn for_key(self, key: &Key) -> Self {
        let Self::At { action, namespace, environment } = self else { return self };
        Self::Entry(action, Address { namespace, key: key.clone(), environment })
    }

    /// Returns the address to record in the audit log. The key is `*` for a whole namespace.
    pub fn address(&self) -> Option<Address> {
        match self {
            Self::At { namespace, environment, .. } => Some(namespace.any_key(*environment)),
            Self::Entry(_, address) => Some(address.clone()),
            Self::Everywhere(_) => None,
        }
    }

    /// Returns the required action.
    pub fn action(&self) -> Action {
        match self {
            Self::At { action, .. } | Self::Entry(action, _) | Self::Everywhere(action) => *action,
        }
    }
}

// Do not reword: other nodes and released clients parse this text to extract the action.
impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At { action, namespace, environment }
            | Self::Entry(action, Address { namespace, environment, .. }) => {
                write!(f, "{action} in namespace {namespace}, environment {environment}")
            }
            Self::Everywhere(action) => write!(f, "{action} without restriction"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespace(text: &str) -> Namespace {
        Namespace::parse(text).unwrap()
    }

    fn scope(namespaces: &[&str], environments: &[Environment]) -> Scope {
        Scope {
            namespaces: namespaces.iter().map(|text| namespace(text)).collect(),
            environments: environments.to_vec(),
        }
    }

    fn permissions(actions: &[Action], role_scope: Scope, within: Scope) -> Permissions {
        Permissions::new(vec![Grant { actions: actions.to_vec(), scope: role_scope }], within)
    }

    use Environment::{Base, Production};

    #[test]
    fn scope_includes_child_namespaces() {
        let team_reader = permissions(&[Action::Read], scope(&["team"], &[]), Scope::default());
        for (name, allowed) in
            [("team", true), ("team/app", true), ("teams", false), ("team-a", false), ("a", false)]
        {
            assert_eq!(team_reader.allow(Action::Read, &namespace(name), Base), allowed, "{name}");
        }
        assert!(!team_reader.allow(Action::Write, &namespace("team"), Base));
    }

    #[test]
    fn write_implies_propose_and_approve() {
        let allows = |granted, action| {
            permissions(&[granted], Scope::default(), Scope::default()).allow_everywhere(action)
        };
        assert!(allows(Action::Write, Action::Propose) && allows(Action::Write, Action::Approve));
        assert!(!allows(Action::Approve, Action::Write));
        assert!(!allows(Action::Propose, Action::Approve));
    }

    #[test]
    fn delete_implies_abort() {
        let allows = |granted, action| {
            permissions(&[granted], Scope::default(), Scope::default()).allow_everywhere(action)
        };
        assert!(allows(Action::Delete, Action::Abort));
        assert!(!allows(Action::Abort, Action::Delete) && !allows(Action::Write, Action::Abort));
    }

    #[test]
    fn requires_both_role_and_token_scope() {
        let restricted =
            permissions(&[Action::Read], scope(&["a"], &[]), scope(&[], &[Production]));
        assert!(restricted.allow(Action::Read, &namespace("a"), Production));
        assert!(!restricted.allow(Action::Read, &namespace("a"), Base));
        assert!(!restricted.allow(Action::Read, &namespace("b"), Production));
        assert!(restricted.allow_in_some(Action::Read, &namespace("a/b")));
    }

    #[test]
    fn cluster_wide_action_requires_unrestricted_scope() {
        let admin = Role::built_in()[0].grants.clone();
        let all = Permissions::new(admin.clone(), Scope::default());
        assert!(all.allow_everywhere(Action::Auth));
        for within in [scope(&["a"], &[]), scope(&[], &[Base])] {
            assert!(!Permissions::new(admin.clone(), within).allow_everywhere(Action::Auth));
        }
    }

    #[test]
    fn detects_privilege_escalation() {
        let reads = |role_scope, within| permissions(&[Action::Read], role_scope, within);
        let everywhere = reads(Scope::default(), Scope::default());
        let a_reader = reads(scope(&["a"], &[]), Scope::default());
        let ab_reader = reads(scope(&["a/b"], &[Base]), Scope::default());
        let intersected = reads(scope(&["a"], &[]), scope(&["a/b", "c"], &[Base]));
        assert_eq!(everywhere.first_missing(&a_reader), None);
        assert_eq!(a_reader.first_missing(&ab_reader), None);
        assert_eq!(a_reader.first_missing(&intersected), None, "the scopes intersect at a/b");
        assert_eq!(ab_reader.first_missing(&intersected), None);
        assert!(
            ab_reader.first_missing(&a_reader).is_some_and(|missing| missing.contains("read in a"))
        );
        assert!(
            a_reader
                .first_missing(&everywhere)
                .is_some_and(|missing| missing.contains("everywhere"))
        );
        let writes = permissions(&[Action::Write], scope(&["a"], &[]), Scope::default());
        assert!(everywhere.first_missing(&writes).is_some());
        let disjoint = reads(scope(&["a"], &[]), scope(&["b"], &[]));
        assert_eq!(
            ab_reader.first_missing(&disjoint),
            None,
            "disjoint scopes grant no permissions"
        );
        let in_every_namespace = reads(scope(&[], &[Base]), Scope::default());
        assert!(
            a_reader
                .first_missing(&in_every_namespace)
                .is_some_and(|missing| missing.contains("every namespace"))
        );
    }

    #[test]
    fn actions_have_unique_names_and_codes() {
        for action in Action::ALL {
            assert_eq!(Action::parse(action.as_str()), Ok(action));
            assert_eq!(Action::from_code(action.code()), Some(action));
        }
        assert!(Action::parse("own").unwrap_err().to_string().contains("one of: read, write"));
        assert_eq!(Action::from_code(0), None);
    }

    #[test]
    fn rejects_invalid_and_built_in_role_names() {
        for bad in ["", ".", "..", "a/b", "a b", "ü", &"x".repeat(limits::ROLE_NAME_BYTES_MAX + 1)]
        {
            assert!(check_role_name("name", bad).is_err(), "{bad}");
        }
        let role = |name: &str| Role { name: name.into(), ..Role::built_in()[2].clone() };
        assert!(role("reader").validate().is_ok());
        assert!(role("admin").validate().unwrap_err().reason.contains("built-in"));
    }
}
