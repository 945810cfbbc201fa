//! The table of custom environments.
//!
//! Removing an environment keeps its history, which becomes readable again if the same name is added.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

use crate::access::Scope;
use crate::command::{Operation, TxnOp};
use crate::deleted::WithDeleted;
use crate::feature::Feature;
use crate::identity::{self, IdentityOperation};
use crate::outcome::{Outcome, Rejection};
use crate::query::{self, QueryResult};
use crate::record::{NamespaceCount, Record, corrupt};
use crate::{
    Environment, InvalidArgument, Meta, Namespace, Order, Overlay, Reader, StoreError, approvals,
    keys, limits, policy,
};

/// A number for each environment, such as its entry count.
pub type PerEnvironment = BTreeMap<Environment, u64>;

/// The number of entries in each custom environment.
#[derive(Clone, PartialEq, Message)]
struct Table {
    #[prost(btree_map = "string, uint64", tag = "1")]
    entries: BTreeMap<String, u64>,
}

impl Record for Table {
    const TABLE: &'static str = "environments";
    const FORMAT: u8 = Feature::CustomEnvironments.format();
}

impl Table {
    fn load<R: Reader + ?Sized>(reader: &R) -> Result<Self, StoreError> {
        reader.get(&[keys::ENVIRONMENTS])?.map_or_else(|| Ok(Self::default()), Self::from_bytes)
    }

    fn store<R: Reader + ?Sized>(&self, store: &mut Overlay<'_, R>) {
        store.put(vec![keys::ENVIRONMENTS], self.to_bytes());
    }
}

/// Returns the custom environments and their entry counts.
pub fn custom<R: Reader + ?Sized>(reader: &R) -> Result<PerEnvironment, StoreError> {
    parse_names(Table::load(reader)?.entries).map_err(corrupt::<Table>)
}

/// Returns the number of entries in every environment.
pub fn entry_counts<R: Reader + ?Sized>(reader: &R) -> QueryResult<PerEnvironment> {
    let built_in = Environment::BUILT_IN.into_iter().zip(query::meta(reader)?.active);
    Ok(built_in.chain(custom(reader)?).collect())
}

pub(crate) fn parse_names(
    counts: BTreeMap<String, u64>,
) -> Result<PerEnvironment, InvalidArgument> {
    counts.into_iter().map(|(name, count)| Ok((Environment::parse(&name)?, count))).collect()
}

/// Returns the built-in environments, followed by the custom ones.
pub fn all<R: Reader + ?Sized>(reader: &R) -> Result<Vec<Environment>, StoreError> {
    Ok(Environment::BUILT_IN.into_iter().chain(custom(reader)?.into_keys()).collect())
}

/// Like [`all`], but omits the custom environments in which a namespace has no entry or deletion.
/// They serve the same values as base.
pub fn used_by<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
) -> Result<Vec<Environment>, StoreError> {
    let mut used = Environment::BUILT_IN.to_vec();
    // Most clusters have no custom environment, and a lookup costs less than a scan.
    if reader.get(&[keys::ENVIRONMENTS])?.is_none() {
        return Ok(used);
    }
    let (start, end) = keys::custom_heads(namespace);
    let mut next = Some(start);
    while let Some(from) = next.take() {
        WithDeleted(reader).scan(&from, &end, Order::Ascending, &mut |key, _| {
            let environment = keys::head_address(key)?.environment;
            used.push(environment);
            next = Some(keys::head_range(namespace, environment, "", None).1);
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok(used)
}

/// Returns the error for an environment that is not one of `known`.
pub fn unknown(
    field: &'static str,
    environment: Environment,
    known: &[Environment],
) -> InvalidArgument {
    let names = Vec::from_iter(known.iter().map(Environment::as_str)).join(", ");
    let reason = format!(
        "unknown environment \"{environment}\"; expected one of: {names}. To create it, run `llm-config env add {environment}`"
    );
    InvalidArgument::new(field, reason)
}

impl Operation {
    /// Returns the custom environments that the operation refers to, and the field that names them.
    pub fn custom_environments(&self) -> (&'static str, Vec<Environment>) {
        fn custom(all: impl IntoIterator<Item = Environment>) -> Vec<Environment> {
            all.into_iter().filter(Environment::is_custom).collect()
        }
        let scoped = |scope: &Scope| custom(scope.environments.iter().copied());
        match self {
            Self::Set(set) => ("env", custom([set.address.environment])),
            Self::Delete(delete) => ("env", custom([delete.address.environment])),
            Self::Rollback(rollback) => ("env", custom([rollback.address.environment])),
            Self::Txn(txn) => {
                let operations = txn.success.iter().chain(&txn.failure).map(TxnOp::address);
                let addresses = txn.compare.iter().map(|at| &at.address).chain(operations);
                ("env", custom(addresses.map(|address| address.environment)))
            }
            Self::SetPolicy(set) => ("env", custom([set.scope.environment])),
            Self::CreateToken(token) => ("environments", scoped(&token.scope)),
            Self::PutRole(role) => (
                "environments",
                role.grants.iter().flat_map(|grant| scoped(&grant.scope)).collect(),
            ),
            Self::Identity(
                IdentityOperation::CreateBinding(binding)
                | IdentityOperation::PutBinding(binding)
                | IdentityOperation::UpdateBinding(binding),
            ) => ("environments", scoped(&binding.scope)),
            _ => ("env", Vec::new()),
        }
    }
}

/// Rejects an operation whose environment was removed after the service checked it.
pub(crate) fn check<R: Reader + ?Sized>(reader: &R, operation: &Operation) -> QueryResult<()> {
    let (field, named) = operation.custom_environments();
    let known = if named.is_empty() { Vec::new() } else { all(reader)? };
    match named.into_iter().find(|environment| known.binary_search(environment).is_err()) {
        Some(missing) => Err(Rejection::from(unknown(field, missing, &known)).into()),
        None => Ok(()),
    }
}

/// Returns the error for a new environment whose name doesn't parse.
pub fn invalid_name() -> InvalidArgument {
    let max = limits::ENVIRONMENT_BYTES_MAX;
    let reason =
        format!("must be 1 to {max} lowercase letters, digits and '-', and start with a letter");
    InvalidArgument::new("name", reason)
}

/// Checks the name of an environment to add or remove. The SDKs reject such misspellings when
/// they serve fixed values, where they have no server to ask.
pub(crate) fn validate(environment: Environment) -> Result<(), InvalidArgument> {
    let name = environment.as_str();
    let omits_a_letter =
        |word: &&str| (0..word.len()).any(|at| [&word[..at], &word[at + 1..]].concat() == name);
    let swaps_two_letters = |word: &&str| {
        (1..word.len()).any(|at| {
            [&word[..at - 1], &word[at..=at], &word[at - 1..at], &word[at + 1..]].concat() == name
        })
    };
    let words = ["base", "development", "dev", "staging", "stage", "production", "prod", "edge"];
    let reason =
        match words.into_iter().find(|word| omits_a_letter(word) || swaps_two_letters(word)) {
            _ if !environment.is_custom() => format!("{name} is a built-in environment"),
            Some(word) => format!("{name} is too similar to the built-in name {word}"),
            None => return Ok(()),
        };
    Err(InvalidArgument::new("name", reason))
}

/// Adds an environment. Adding it again has no effect.
pub(crate) fn add<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    environment: Environment,
) -> QueryResult<Outcome> {
    let mut table = Table::load(&*store)?;
    if !table.entries.contains_key(environment.as_str()) {
        let (count, max) = (table.entries.len() as u64, limits::CUSTOM_ENVIRONMENTS_MAX);
        Rejection::check_capacity("number of custom environments", count, max)?;
        table.entries.insert(environment.to_string(), 0);
        table.store(store);
        meta.policy_revision += 1;
    }
    Ok(Outcome::Done)
}

pub(crate) fn remove<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    environment: Environment,
) -> QueryResult<Outcome> {
    let mut table = Table::load(&*store)?;
    table.entries.remove(environment.as_str()).ok_or(Rejection::NotFound)?;
    let users = users(&*store, meta, environment)?;
    if !users.is_empty() {
        return Err(Rejection::from(in_use(environment, &users)).into());
    }
    table.store(store);
    meta.policy_revision += 1;
    Ok(Outcome::Done)
}

/// Something that refers to an environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum User {
    /// The entries in a namespace, which one command can delete.
    Entries(Namespace),
    /// The description of anything else, such as `role ci`.
    Other(String),
}

/// Returns the error for removing an environment that `users` still refer to.
pub fn in_use(environment: Environment, users: &[User]) -> InvalidArgument {
    const LISTED: usize = 10;
    let (listed, others) = users.split_at(users.len().min(LISTED));
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    let hint = if users.iter().any(|user| matches!(user, User::Entries(_))) {
        format!(". To delete entries, run `llm-config delete NS --all --env {environment}`")
    } else {
        String::new()
    };
    let describe = |user: &User| match user {
        User::Entries(namespace) => format!("the entries in {namespace}"),
        User::Other(description) => description.clone(),
    };
    let listed = Vec::from_iter(listed.iter().map(describe)).join(", ");
    let reason = format!("{environment} is still in use; first remove {listed}{more}{hint}");
    InvalidArgument::new("name", reason)
}

/// Lists everything in the store that refers to an environment.
pub fn users<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
    environment: Environment,
) -> Result<Vec<User>, StoreError> {
    let mut users = Vec::new();
    let (from, to) = keys::namespace_range("", None);
    reader.scan(&from, &to, Order::Ascending, &mut |key, value| {
        let counts = NamespaceCount::from_bytes(Bytes::copy_from_slice(value))?.entries()?;
        if counts.contains_key(&environment) {
            let namespace = keys::namespace_name(key)?;
            users.push(match namespace.proposal_target() {
                Some(target) => User::Other(format!("the proposals for {target}")),
                None => User::Entries(namespace),
            });
        }
        Ok(ControlFlow::Continue(()))
    })?;
    for scope in approvals::all(reader)?.into_iter().map(|policy| policy.scope) {
        if scope.environment == environment {
            users.push(User::Other(format!("the approval policy for {}", scope.name())));
        }
    }
    let has = |scope: &Scope| scope.environments.contains(&environment);
    let mut roles = policy::roles(reader)?;
    roles.retain(|role| role.grants.iter().any(|grant| has(&grant.scope)));
    users.extend(roles.iter().map(|role| User::Other(format!("role {}", role.name))));
    let mut bindings = identity::bindings(reader)?;
    bindings.retain(|binding| has(&binding.scope) && !binding.is_expired(meta.last_time_ms));
    users.extend(bindings.iter().map(|binding| User::Other(format!("binding {}", binding.name))));
    let mut tokens = policy::tokens(reader)?;
    tokens.retain(|token| has(&token.scope) && !token.is_expired(meta.last_time_ms));
    users.extend(
        tokens.iter().map(|token| User::Other(format!("token {} ({})", token.name, token.id))),
    );
    Ok(users)
}

/// Changes the entry count of an environment.
pub(crate) fn adjust_count<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    environment: Environment,
    adjust: impl Fn(&mut u64),
) -> Result<(), StoreError> {
    if let Some(count) = meta.active.get_mut(environment.index()) {
        adjust(count);
        return Ok(());
    }
    let mut table = Table::load(&*store)?;
    table.entries.entry(environment.to_string()).and_modify(adjust);
    table.store(store);
    Ok(())
}
