//! The storage key layout. All storage keys are built and parsed in this module.
//!
//! | table          | key                                                   | record         |
//! |----------------|-------------------------------------------------------|----------------|
//! | heads          | `10` namespace `00` environment key                   | Head           |
//! | versions       | `11` namespace `00` environment key `00` version      | Version        |
//! | changes        | `12` revision sequence                                | ChangeRecord   |
//! | namespaces     | `13` namespace                                        | NamespaceCount |
//! | requests       | `14` actor `00` idempotency key                       | Request        |
//! | request expiry | `15` time actor `00` idempotency key                  | (empty)        |
//! | nodes          | `16` id                                               | Node           |
//! | meta           | `17`                                                  | Meta           |
//! | tokens         | `18` id                                               | Token          |
//! | roles          | `19` name                                             | Role           |
//! | bans           | `1a` network address                                  | Ban            |
//! | data keys      | `1b` owner `00` version                               | DataKey        |
//! | sealed         | `1c` namespace `00` key version, environment, key `00` version | (empty) |
//! | audit          | `1d` sequence                                         | Audit          |
//! | schemas        | `1e` namespace `00` key                               | Schema         |
//! | requesters     | `1f` actor                                            | Requester      |
//! | deletions      | `20` namespace `00` environment                       | Deletions      |
//! | ended rollouts | `21` namespace `00` environment key                   | Ended          |
//! | policies       | `22` `01` namespace                                   | Policies       |
//! | check names    | `22` `02` name                                        | (format only)  |
//! | bindings       | `23` name                                             | Binding        |
//! | grant index    | `24` term hash, key of a binding or token             | Reference      |
//! | blocks         | `25` user hash                                        | Block          |
//! | users          | `26` user hash                                        | User           |
//! | user index     | `27` term hash, key of a user                         | Reference      |
//! | ban expiry     | `28` time, network address                            | (empty)        |
//! | subject tokens | `29` term hash, key of a token                        | Reference      |
//! | audit index    | `2c` level block                                      | Summary        |
//! | membership     | `2d`                                                  | IntendedMembership |
//! | environments   | `2e`                                                  | Table          |
//! | creators       | `2f` key of a binding or token                        | UserId         |
//! | access history | `30` sequence                                         | EventRecord    |
//! | deleted heads  | `31` namespace `00` environment key                   | Head           |
//! | deletion queue | `32` namespace `00` environment position              | Queued         |
//!
//! An environment is its code. A custom environment's code is followed by its name and `00`.
//!
//! Integers are big-endian so that keys sort numerically. Names cannot contain control characters,
//! so `00` is a safe terminator.

use arrayvec::ArrayVec;

use crate::limits::ENVIRONMENT_BYTES_MAX;
use crate::names::{Address, Environment, Key, Namespace};
use crate::store::{DOMAIN_FIRST, StoreError};

const HEADS: u8 = 0x10;
pub(crate) const VERSIONS: u8 = 0x11;
const CHANGES: u8 = 0x12;
const NAMESPACES: u8 = 0x13;
const REQUESTS: u8 = 0x14;
const REQUEST_EXPIRY: u8 = 0x15;
pub(crate) const NODES: u8 = 0x16;
const META: u8 = 0x17;
pub(crate) const TOKENS: u8 = 0x18;
pub(crate) const ROLES: u8 = 0x19;
pub(crate) const BANS: u8 = 0x1a;
pub(crate) const DATA_KEYS: u8 = 0x1b;
const SEALED: u8 = 0x1c;
const AUDIT: u8 = 0x1d;
pub(crate) const SCHEMAS: u8 = 0x1e;
const REQUESTERS: u8 = 0x1f;
pub(crate) const DELETIONS: u8 = 0x20;
const ENDED_ROLLOUTS: u8 = 0x21;
const APPROVAL_POLICIES: u8 = 0x22;
pub(crate) const BINDINGS: u8 = 0x23;
pub(crate) const GRANT_INDEX: u8 = 0x24;
pub(crate) const BLOCKS: u8 = 0x25;
pub(crate) const USERS: u8 = 0x26;
pub(crate) const USER_INDEX: u8 = 0x27;
const BAN_EXPIRY: u8 = 0x28;
pub(crate) const SUBJECT_TOKENS: u8 = 0x29;
const AUDIT_INDEX: u8 = 0x2c;
pub(crate) const MEMBERSHIP: u8 = 0x2d;
pub(crate) const ENVIRONMENTS: u8 = 0x2e;
const CREATORS: u8 = 0x2f;
pub(crate) const ACCESS_HISTORY: u8 = 0x30;
const DELETED_HEADS: u8 = 0x31;
const DELETION_QUEUE: u8 = 0x32;

const END: u8 = 0;

/// Returns the name of the table that `key` belongs to, for error messages.
pub(crate) fn table(key: &[u8]) -> Option<&'static str> {
    Some(match *key.first()? {
        HEADS => "heads",
        VERSIONS => "versions",
        CHANGES => "changes",
        NAMESPACES => "namespaces",
        REQUESTS => "requests",
        REQUEST_EXPIRY => "request expiry",
        NODES => "nodes",
        MEMBERSHIP => "membership",
        ENVIRONMENTS => "environments",
        CREATORS => "creators",
        ACCESS_HISTORY => "access history",
        META => "meta",
        TOKENS => "tokens",
        ROLES => "roles",
        BANS => "bans",
        DATA_KEYS => "data keys",
        SEALED => "sealed",
        AUDIT => "audit",
        AUDIT_INDEX => "audit index",
        SCHEMAS => "schemas",
        REQUESTERS => "requesters",
        DELETIONS => "deletions",
        DELETED_HEADS => "deleted heads",
        DELETION_QUEUE => "deletion queue",
        ENDED_ROLLOUTS => "ended rollouts",
        APPROVAL_POLICIES => "approval policies",
        BINDINGS => "bindings",
        GRANT_INDEX => "grant index",
        BLOCKS => "blocks",
        USERS => "users",
        USER_INDEX => "user index",
        BAN_EXPIRY => "ban expiry",
        SUBJECT_TOKENS => "subject tokens",
        other if other < DOMAIN_FIRST => return None,
        _ => "unknown",
    })
}

fn join(table: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(table);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

fn encoded(environment: Environment) -> ArrayVec<u8, { ENVIRONMENT_BYTES_MAX + 2 }> {
    let name = environment.custom_name().into_iter().flat_map(|name| name.bytes().chain([END]));
    [environment.code()].into_iter().chain(name).collect()
}

/// Decodes the environment at the start of `bytes`, and returns it with the remaining bytes.
fn split_environment(bytes: &[u8]) -> Option<(Environment, &[u8])> {
    let (code, rest) = bytes.split_first()?;
    let name = || str::from_utf8(rest.split(|byte| *byte == END).next()?).ok();
    let environment = Environment::decode((*code).into(), name)?;
    Some((environment, bytes.get(encoded(environment).len()..)?))
}

fn corrupt(table: &str) -> StoreError {
    StoreError::Corrupt(format!("invalid key in the {table} table"))
}

/// Returns the smallest key greater than all keys that start with `prefix`.
fn after_prefix(mut prefix: Vec<u8>) -> Vec<u8> {
    while let Some(last) = prefix.pop() {
        if last < u8::MAX {
            prefix.push(last + 1);
            break;
        }
    }
    prefix
}

/// Returns the range of keys with the prefix `start`, resuming after the key `after` if set.
fn page(start: Vec<u8>, after: Option<Vec<u8>>) -> (Vec<u8>, Vec<u8>) {
    let end = after_prefix(start.clone());
    (after.map(successor).unwrap_or_default().max(start), end)
}

/// Returns the smallest key greater than `key`.
pub(crate) fn successor(mut key: Vec<u8>) -> Vec<u8> {
    key.push(END);
    key
}

/// Returns the key range of an entire table.
pub(crate) fn all(table: u8) -> (Vec<u8>, Vec<u8>) {
    (vec![table], vec![table + 1])
}

/// Returns the range of a table's records whose names start with `prefix` and sort after `after`.
pub(crate) fn name_range(table: u8, prefix: &str, after: Option<&[u8]>) -> (Vec<u8>, Vec<u8>) {
    page(join(table, &[prefix.as_bytes()]), after.map(|name| join(table, &[name])))
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

fn last_number(storage_key: &[u8]) -> Option<u64> {
    storage_key.last_chunk().copied().map(u64::from_be_bytes)
}

pub(crate) fn head(address: &Address) -> Vec<u8> {
    heads(&address.namespace, address.environment, address.key.as_str())
}

/// Returns whether the key belongs to a table that most entry writes read.
pub(crate) fn is_read_by_writes(storage_key: &[u8]) -> bool {
    matches!(
        storage_key.first(),
        Some(&(HEADS | META | NAMESPACES | REQUESTERS | DELETIONS | ENVIRONMENTS))
    )
}

fn heads(namespace: &Namespace, environment: Environment, key: &str) -> Vec<u8> {
    join(HEADS, &[namespace.as_str().as_bytes(), &[END], &encoded(environment), key.as_bytes()])
}

/// Returns the range of heads in a namespace and environment, limited to keys that start with
/// `prefix` and sort after `after`.
pub(crate) fn head_range(
    namespace: &Namespace,
    environment: Environment,
    prefix: &str,
    after: Option<&Key>,
) -> (Vec<u8>, Vec<u8>) {
    let head_for = |key| heads(namespace, environment, key);
    page(head_for(prefix), after.map(|key| head_for(key.as_str())))
}

/// Returns the range of heads in all namespaces that start with `prefix`, resuming after `after` if
/// set.
pub(crate) fn all_heads(prefix: &str, after: Option<&Address>) -> (Vec<u8>, Vec<u8>) {
    page(join(HEADS, &[prefix.as_bytes()]), after.map(head))
}

/// Returns the range of a namespace's heads in all custom environments.
pub(crate) fn custom_heads(namespace: &Namespace) -> (Vec<u8>, Vec<u8>) {
    page(join(HEADS, &[namespace.as_str().as_bytes(), &[END, Environment::CUSTOM_CODE]]), None)
}

/// Returns the range of a namespace's heads in all environments.
pub(crate) fn heads_of(namespace: &Namespace) -> (Vec<u8>, Vec<u8>) {
    page(join(HEADS, &[namespace.as_str().as_bytes(), &[END]]), None)
}

/// Returns the ranges of heads in a namespace and in its descendants.
pub(crate) fn heads_within(root: &Namespace) -> [(Vec<u8>, Vec<u8>); 2] {
    [END, b'/'].map(|next| page(join(HEADS, &[root.as_str().as_bytes(), &[next]]), None))
}

/// Decodes the namespace and the environment that follow the table's prefix.
fn scope(storage_key: &[u8]) -> Option<(Namespace, Environment)> {
    let end = storage_key.iter().position(|byte| *byte == END)?;
    let namespace = Namespace::parse(std::str::from_utf8(storage_key.get(1..end)?).ok()?).ok()?;
    Some((namespace, split_environment(storage_key.get(end + 1..)?)?.0))
}

pub(crate) fn head_address(storage_key: &[u8]) -> Result<Address, StoreError> {
    let (namespace, environment) = scope(storage_key).ok_or_else(|| corrupt("heads"))?;
    Ok(Address { key: head_key(&namespace, storage_key)?, namespace, environment })
}

/// Extracts the entry key from a head's storage key.
pub(crate) fn head_key(namespace: &Namespace, storage_key: &[u8]) -> Result<Key, StoreError> {
    let key = storage_key.get(1 + namespace.as_str().len() + 1..).and_then(split_environment);
    key.and_then(|(_, key)| std::str::from_utf8(key).ok())
        .and_then(|key| Key::parse(key).ok())
        .ok_or_else(|| corrupt("heads"))
}

pub(crate) fn version(address: &Address, version: u64) -> Vec<u8> {
    join(
        VERSIONS,
        &[
            address.namespace.as_str().as_bytes(),
            &[END],
            &encoded(address.environment),
            address.key.as_str().as_bytes(),
            &[END],
            &version.to_be_bytes(),
        ],
    )
}

/// Extracts the namespace from a version's storage key.
pub(crate) fn version_namespace(storage_key: &[u8]) -> Result<Namespace, StoreError> {
    Ok(scope(storage_key).ok_or_else(|| corrupt("versions"))?.0)
}

/// Extracts the version number from a version's storage key.
pub(crate) fn version_number(storage_key: &[u8]) -> Result<u64, StoreError> {
    last_number(storage_key).ok_or_else(|| corrupt("versions"))
}

pub(crate) fn change(revision: u64, sequence: u32) -> Vec<u8> {
    join(CHANGES, &[&revision.to_be_bytes(), &sequence.to_be_bytes()])
}

/// Returns the exclusive upper bound of the changes table.
pub(crate) fn changes_end() -> Vec<u8> {
    vec![CHANGES + 1]
}

/// Extracts the revision from a change's storage key.
pub(crate) fn change_revision(storage_key: &[u8]) -> Result<u64, StoreError> {
    storage_key.get(1..9).and_then(number).ok_or_else(|| corrupt("changes"))
}

/// Extracts a change's position within its revision from its storage key.
pub(crate) fn change_sequence(storage_key: &[u8]) -> Result<u32, StoreError> {
    storage_key
        .last_chunk()
        .map(|bytes| u32::from_be_bytes(*bytes))
        .ok_or_else(|| corrupt("changes"))
}

pub(crate) fn namespace(namespace: &Namespace) -> Vec<u8> {
    join(NAMESPACES, &[namespace.as_str().as_bytes()])
}

/// Returns the range of namespaces that start with `prefix` and sort after `after`.
pub(crate) fn namespace_range(prefix: &str, after: Option<&Namespace>) -> (Vec<u8>, Vec<u8>) {
    page(join(NAMESPACES, &[prefix.as_bytes()]), after.map(self::namespace))
}

/// Returns the ranges that contain a namespace and its descendants.
pub(crate) fn namespaces_within(root: &Namespace) -> [(Vec<u8>, Vec<u8>); 2] {
    let followed_by = |next| join(NAMESPACES, &[root.as_str().as_bytes(), &[next]]);
    [(namespace(root), followed_by(END)), page(followed_by(b'/'), None)]
}

/// Extracts the namespace from a key in the namespaces table.
pub(crate) fn namespace_name(storage_key: &[u8]) -> Result<Namespace, StoreError> {
    let name = storage_key.get(1..).and_then(|name| std::str::from_utf8(name).ok());
    name.and_then(|name| Namespace::parse(name).ok()).ok_or_else(|| corrupt("namespaces"))
}

pub(crate) fn request(actor: &str, key: &str) -> Vec<u8> {
    join(REQUESTS, &[actor.as_bytes(), &[END], key.as_bytes()])
}

pub(crate) fn request_expiry(time_ms: u64, actor: &str, key: &str) -> Vec<u8> {
    join(REQUEST_EXPIRY, &[&time_ms.to_be_bytes(), actor.as_bytes(), &[END], key.as_bytes()])
}

/// Returns the range of expiry records starting at `from_ms`.
pub(crate) fn request_expiry_range(from_ms: u64) -> (Vec<u8>, Vec<u8>) {
    (join(REQUEST_EXPIRY, &[&from_ms.to_be_bytes()]), vec![REQUEST_EXPIRY + 1])
}

/// Parses an expiry key into its timestamp and the storage key of the corresponding request record.
pub(crate) fn expiring_request(storage_key: &[u8]) -> Result<(u64, Vec<u8>), StoreError> {
    let time = storage_key.get(1..9).and_then(number);
    match (time, storage_key.get(9..)) {
        (Some(time), Some(request)) => Ok((time, join(REQUESTS, &[request]))),
        _ => Err(corrupt("request expiry")),
    }
}

pub(crate) fn requester(actor: &[u8]) -> Vec<u8> {
    join(REQUESTERS, &[actor])
}

/// Extracts the actor from an expiry key.
pub(crate) fn expiring_actor(storage_key: &[u8]) -> Result<&[u8], StoreError> {
    let rest = storage_key.get(9..).ok_or_else(|| corrupt("request expiry"))?;
    rest.split(|byte| *byte == END).next().ok_or_else(|| corrupt("request expiry"))
}

/// Returns the key of the record that tracks the deleted entries in a namespace and environment.
pub(crate) fn deletions(Address { namespace, environment, .. }: &Address) -> Vec<u8> {
    join(DELETIONS, &[namespace.as_str().as_bytes(), &[END], &encoded(*environment)])
}

/// Returns an address in the namespace and environment that a key in the deletions table is for.
pub(crate) fn deletions_scope(storage_key: &[u8]) -> Result<Address, StoreError> {
    let (namespace, environment) = scope(storage_key).ok_or_else(|| corrupt("deletions"))?;
    Ok(namespace.any_key(environment))
}

pub(crate) fn deletion(Address { namespace, environment, .. }: &Address, position: u64) -> Vec<u8> {
    let namespace = namespace.as_str().as_bytes();
    join(DELETION_QUEUE, &[namespace, &[END], &encoded(*environment), &position.to_be_bytes()])
}

/// Extracts the position from a key in the deletion queue.
pub(crate) fn deletion_position(storage_key: &[u8]) -> Result<u64, StoreError> {
    last_number(storage_key).ok_or_else(|| corrupt("deletion queue"))
}

pub(crate) fn deleted_head(address: &Address) -> Vec<u8> {
    in_deleted_heads(&head(address))
}

/// Moves a key or a bound from the heads table to the table of deleted heads.
pub(crate) fn in_deleted_heads(storage_key: &[u8]) -> Vec<u8> {
    match storage_key.split_first() {
        Some((&HEADS, rest)) => join(DELETED_HEADS, &[rest]),
        // The end of the table.
        _ => all(DELETED_HEADS).1,
    }
}

/// Moves a key from the table of deleted heads to the heads table.
pub(crate) fn in_heads(storage_key: &[u8]) -> Vec<u8> {
    join(HEADS, &[storage_key.get(1..).unwrap_or_default()])
}

pub(crate) fn ended_rollouts(Address { namespace, key, environment }: &Address) -> Vec<u8> {
    let (namespace, key) = (namespace.as_str().as_bytes(), key.as_str().as_bytes());
    join(ENDED_ROLLOUTS, &[namespace, &[END], &encoded(*environment), key])
}

pub(crate) fn node(id: u64) -> Vec<u8> {
    join(NODES, &[&id.to_be_bytes()])
}

pub(crate) fn meta() -> Vec<u8> {
    vec![META]
}

/// Returns whether this is the key of the metadata record.
pub(crate) fn is_meta(storage_key: &[u8]) -> bool {
    storage_key == [META]
}

pub(crate) fn token(id: &str) -> Vec<u8> {
    join(TOKENS, &[id.as_bytes()])
}

pub(crate) fn role(name: &str) -> Vec<u8> {
    join(ROLES, &[name.as_bytes()])
}

pub(crate) fn binding(name: &str) -> Vec<u8> {
    join(BINDINGS, &[name.as_bytes()])
}

pub(crate) fn block(user: &[u8; 16]) -> Vec<u8> {
    join(BLOCKS, &[user])
}

pub(crate) fn user(user: &[u8; 16]) -> Vec<u8> {
    join(USERS, &[user])
}

/// Returns the range of users that sort after `after`.
pub(crate) fn user_range(after: Option<&[u8; 16]>) -> (Vec<u8>, Vec<u8>) {
    page(vec![USERS], after.map(user))
}

/// Returns the key of the index row that files the record at `target` under `term`.
pub(crate) fn index(table: u8, term: &[u8; 16], target: &[u8]) -> Vec<u8> {
    join(table, &[term, target])
}

/// Returns the range of index rows for a term.
pub(crate) fn index_range(table: u8, term: &[u8; 16]) -> (Vec<u8>, Vec<u8>) {
    page(join(table, &[term]), None)
}

/// Returns the start of the [`index_range`] that contains an index row.
pub(crate) fn index_start(storage_key: &[u8]) -> &[u8] {
    storage_key.get(..1 + 16).unwrap_or(storage_key)
}

pub(crate) fn creator(record_key: &[u8]) -> Vec<u8> {
    join(CREATORS, &[record_key])
}

pub(crate) fn access_event(sequence: u64) -> Vec<u8> {
    join(ACCESS_HISTORY, &[&sequence.to_be_bytes()])
}

/// Extracts the sequence number from a key in the access history.
pub(crate) fn access_event_sequence(storage_key: &[u8]) -> Result<u64, StoreError> {
    storage_key.get(1..).and_then(number).ok_or_else(|| corrupt("access history"))
}

pub(crate) fn ban_expiry(until_ms: u64, address: &str) -> Vec<u8> {
    join(BAN_EXPIRY, &[&until_ms.to_be_bytes(), address.as_bytes()])
}

/// Returns the storage key of the ban that an expiry row refers to.
pub(crate) fn expiring_ban(storage_key: &[u8]) -> Result<Vec<u8>, StoreError> {
    Ok(join(BANS, &[storage_key.get(9..).ok_or_else(|| corrupt("ban expiry"))?]))
}

pub(crate) fn ban(address: &str) -> Vec<u8> {
    join(BANS, &[address.as_bytes()])
}

pub(crate) fn data_key(owner: &str, version: u32) -> Vec<u8> {
    join(DATA_KEYS, &[owner.as_bytes(), &[END], &version.to_be_bytes()])
}

/// Extracts the owner from a data key's storage key. Returns `None` for all other tables.
pub fn data_key_owner(storage_key: &[u8]) -> Option<&str> {
    let (owner, _version) = storage_key.strip_prefix(&[DATA_KEYS])?.split_last_chunk::<5>()?;
    std::str::from_utf8(owner).ok()
}

/// Returns the range of an owner's data keys.
pub(crate) fn data_keys_of(owner: &str) -> (Vec<u8>, Vec<u8>) {
    let start = join(DATA_KEYS, &[owner.as_bytes(), &[END]]);
    let end = after_prefix(start.clone());
    (start, end)
}

/// Returns the index key that links a secret version to its data key.
pub(crate) fn sealed(address: &Address, key_version: u32, version: u64) -> Vec<u8> {
    join(
        SEALED,
        &[
            address.namespace.as_str().as_bytes(),
            &[END],
            &key_version.to_be_bytes(),
            &encoded(address.environment),
            address.key.as_str().as_bytes(),
            &[END],
            &version.to_be_bytes(),
        ],
    )
}

/// Returns the range of index rows for a data key.
pub(crate) fn sealed_with(namespace: &str, key_version: u32) -> (Vec<u8>, Vec<u8>) {
    let start = join(SEALED, &[namespace.as_bytes(), &[END], &key_version.to_be_bytes()]);
    let end = after_prefix(start.clone());
    (start, end)
}

/// Extracts the entry address and version from an index key.
pub(crate) fn sealed_version(
    namespace: &str,
    storage_key: &[u8],
) -> Result<(Address, u64), StoreError> {
    let parts = || {
        let rest = storage_key.get(1 + namespace.len() + 1 + 4..)?;
        let (environment, rest) = split_environment(rest)?;
        let (key, version) = rest.split_at_checked(rest.len().checked_sub(9)?)?;
        let address = Address {
            namespace: Namespace::parse(namespace).ok()?,
            key: Key::parse(std::str::from_utf8(key).ok()?).ok()?,
            environment,
        };
        Some((address, number(version.get(1..)?)?))
    };
    parts().ok_or_else(|| corrupt("sealed"))
}

pub(crate) fn audit(sequence: u64) -> Vec<u8> {
    join(AUDIT, &[&sequence.to_be_bytes()])
}

pub(crate) fn audit_summary(level: u8, block: u64) -> Vec<u8> {
    join(AUDIT_INDEX, &[&[level], &block.to_be_bytes()])
}

/// Returns the exclusive upper bound of the audit table.
pub(crate) fn audits_end() -> Vec<u8> {
    vec![AUDIT + 1]
}

/// Extracts the sequence number from an audit record's storage key.
pub(crate) fn audit_sequence(storage_key: &[u8]) -> Result<u64, StoreError> {
    storage_key.get(1..).and_then(number).ok_or_else(|| corrupt("audit"))
}

pub(crate) fn schema(namespace: &Namespace, key: &str) -> Vec<u8> {
    join(SCHEMAS, &[namespace.as_str().as_bytes(), &[END], key.as_bytes()])
}

pub(crate) fn approval_policies(namespace: &str) -> Vec<u8> {
    join(APPROVAL_POLICIES, &[&[1], namespace.as_bytes()])
}

pub(crate) fn approval_policy_range(prefix: &str) -> (Vec<u8>, Vec<u8>) {
    page(approval_policies(prefix), None)
}

/// Returns the key that marks a name as a check in all namespaces.
pub(crate) fn check_name(name: &str) -> Vec<u8> {
    join(APPROVAL_POLICIES, &[&[2], name.as_bytes()])
}

/// Returns the key that marks a name as a check in a namespace and its descendants.
pub(crate) fn scoped_check_name(name: &str, namespace: &str) -> Vec<u8> {
    join(APPROVAL_POLICIES, &[&[3], name.as_bytes(), &[END], namespace.as_bytes()])
}

pub(crate) fn scoped_check_range(name: &str) -> (Vec<u8>, Vec<u8>) {
    page(scoped_check_name(name, ""), None)
}

/// Returns the range of schemas in a namespace, limited to keys that start with `prefix` and sort
/// after `after`.
pub(crate) fn schema_range(
    namespace: &Namespace,
    prefix: &str,
    after: Option<&Key>,
) -> (Vec<u8>, Vec<u8>) {
    page(schema(namespace, prefix), after.map(|key| schema(namespace, key.as_str())))
}

/// Determines how a record is handled when restoring into a different cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Store data, which is copied unchanged.
    Store,
    /// Node registrations, which are specific to the original cluster.
    Nodes,
    /// The metadata record, which mixes store data and cluster identity.
    Meta,
}

/// Classifies a record by its table.
pub(crate) fn owner(key: &[u8]) -> Result<Owner, StoreError> {
    match key.first() {
        Some(
            &(HEADS | VERSIONS | CHANGES | NAMESPACES | REQUESTS | REQUEST_EXPIRY | TOKENS | ROLES
            | BANS | DATA_KEYS | SEALED | AUDIT | SCHEMAS | REQUESTERS | DELETIONS
            | ENDED_ROLLOUTS | APPROVAL_POLICIES),
        ) => Ok(Owner::Store),
        Some(&(BINDINGS | GRANT_INDEX | BLOCKS | USERS | USER_INDEX)) => Ok(Owner::Store),
        Some(&(BAN_EXPIRY | SUBJECT_TOKENS | DELETED_HEADS | DELETION_QUEUE)) => Ok(Owner::Store),
        Some(&(AUDIT_INDEX | ENVIRONMENTS | CREATORS | ACCESS_HISTORY)) => Ok(Owner::Store),
        Some(&(NODES | MEMBERSHIP)) => Ok(Owner::Nodes),
        Some(&META) => Ok(Owner::Meta),
        table => Err(StoreError::Corrupt(format!(
            "unknown table {table:02x?}; upgrade to the release that wrote this data, or later"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_prefix_upper_bound() {
        assert_eq!(after_prefix(vec![1, 2]), [1, 3]);
        assert_eq!(after_prefix(vec![1, 0xff, 0xff]), [2]);
    }

    #[test]
    fn custom_environments_round_trip_and_sort_by_name() {
        let addresses =
            ["edge", "qa", "qa-2", "qa2"].map(|name| Address::parse("a", "k", name).unwrap());
        assert!(addresses.is_sorted() && addresses.each_ref().map(head).is_sorted());
        for address in addresses {
            assert_eq!(head_address(&head(&address)), Ok(address.clone()));
            assert_eq!(sealed_version("a", &sealed(&address, 3, 7)), Ok((address, 7)));
        }
    }

    #[test]
    fn ranges_exclude_adjacent_names() {
        let parse = |namespace: &str| Namespace::parse(namespace).unwrap();
        let (from, to) = head_range(&parse("a"), Environment::Base, "k", None);
        let inside = head(&Address::parse("a", "k/1", "base").unwrap());
        assert!(from <= inside && inside < to);
        for outside in
            [("a", "l", "base"), ("a", "k", "dev"), ("a/b", "k", "base"), ("a-", "k", "base")]
        {
            let key = head(&Address::parse(outside.0, outside.1, outside.2).unwrap());
            assert!(key < from || to <= key, "{outside:?}");
        }
        let entry = Address::parse("a", "k", "base").unwrap();
        assert_eq!(head_key(&entry.namespace, &head(&entry)), Ok(entry.key.clone()));
        assert_eq!(version_number(&version(&entry, 7)), Ok(7));
        assert!(version(&entry, 255) < version(&entry, 256));
        assert_eq!(sealed_version("a", &sealed(&entry, 3, 7)), Ok((entry.clone(), 7)));
        let (from, to) = sealed_with("a", 3);
        assert!(
            from < sealed(&entry, 3, 7) && sealed(&entry, 3, 7) < to && to <= sealed(&entry, 4, 0)
        );
        assert_eq!(audit_sequence(&audit(258)), Ok(258));
        assert_eq!(expiring_request(&request_expiry(5, "a", "k")), Ok((5, request("a", "k"))));
    }
}
