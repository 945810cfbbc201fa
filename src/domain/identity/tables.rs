//! Reads the tables of bindings, blocks and users, and builds their index keys.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::{Binding, BindingKind, Block, Profile, User, UserId, UserKey, normalize_name};
use crate::access::{Credential, Token};
use crate::feature::Feature;
use crate::query::QueryResult;
use crate::record::Record;
use crate::store::{self, Order, Reader, StoreError};
use crate::{keys, wire};

/// The kind of value that an index row is filed under. The numbers are part of the stored keys.
#[derive(Clone, Copy)]
pub(super) enum Term {
    /// A subject, which refers to its bindings.
    Subject = 1,
    /// A group, which refers to its bindings.
    Group,
    /// A user name, which refers to users, subject tokens or bindings that aren't pinned yet.
    Name,
    /// A subject, which refers to the subject tokens that are pinned to it.
    Pin,
    /// An issuer that has had a binding. These rows are never deleted.
    Issuer,
    /// The setting for [`super::suspension`].
    Suspension,
}

impl Term {
    pub(super) fn hash(self, issuer: &str, value: &str) -> [u8; 16] {
        let hasher = Sha256::new_with_prefix([self as u8]).chain_update(issuer).chain_update([0]);
        let digest = match self {
            Self::Name => hasher.chain_update(normalize_name(value)),
            _ => hasher.chain_update(value),
        };
        let digest = digest.finalize();
        std::array::from_fn(|index| digest[index])
    }
}

/// An index row, which contains the storage key of a record.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Reference {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
}

impl Record for Reference {
    const TABLE: &'static str = "identity index";
    const FORMAT: u8 = Feature::Users.format();
}

impl Record for User {
    const TABLE: &'static str = "users";

    fn format(&self) -> u8 {
        if self.authenticated_at_ms > 0 { Feature::TokenSuspension } else { Feature::Users }
            .format()
    }
}

impl Record for Block {
    const TABLE: &'static str = "blocks";
    const FORMAT: u8 = Feature::Users.format();
}

impl Binding {
    pub(super) fn term(&self) -> [u8; 16] {
        match self.kind {
            BindingKind::Group => Term::Group.hash(&self.issuer, &self.subject),
            _ if self.subject.is_empty() => Term::Name.hash(&self.issuer, &self.user_name),
            _ => Term::Subject.hash(&self.issuer, &self.subject),
        }
    }
}

/// Returns the records that are filed under `term` in an index table.
fn lookup<R: Reader + ?Sized, T>(
    reader: &R,
    table: u8,
    term: [u8; 16],
    decode: fn(Bytes) -> Result<T, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let references = store::all(reader, keys::index_range(table, &term), Reference::from_bytes)?;
    let missing = || StoreError::Corrupt("an identity index refers to a missing record".into());
    references.iter().map(|row| decode(reader.get(&row.key)?.ok_or_else(missing)?)).collect()
}

pub(super) fn bindings_for<R: Reader + ?Sized>(
    reader: &R,
    term: [u8; 16],
) -> Result<Vec<Binding>, StoreError> {
    lookup(reader, keys::GRANT_INDEX, term, wire::Binding::read)
}

/// Returns the user and workload bindings for a subject, sorted by name.
pub fn bindings_of<R: Reader + ?Sized>(
    reader: &R,
    id: &UserId,
) -> Result<Vec<Binding>, StoreError> {
    bindings_for(reader, id.key())
}

pub(super) fn pinned_tokens<R: Reader + ?Sized>(
    reader: &R,
    id: &UserId,
) -> Result<Vec<Token>, StoreError> {
    lookup(reader, keys::GRANT_INDEX, Term::Pin.hash(&id.issuer, &id.subject), wire::Token::read)
}

pub(super) fn issuer_marker(issuer: &str) -> Vec<u8> {
    keys::index(keys::GRANT_INDEX, &Term::Issuer.hash(issuer, ""), &[])
}

/// Returns whether the issuer has ever had a binding.
pub fn has_had_bindings<R: Reader + ?Sized>(reader: &R, issuer: &str) -> Result<bool, StoreError> {
    Ok(reader.get(&issuer_marker(issuer))?.is_some())
}

/// Returns whether a binding is waiting to be pinned to a user with this name.
pub fn has_pending_bindings<R: Reader + ?Sized>(
    reader: &R,
    profile: &Profile,
) -> Result<bool, StoreError> {
    Ok(!bindings_for(reader, Term::Name.hash(&profile.id.issuer, &profile.name))?.is_empty())
}

/// Returns whether the group has a binding.
pub fn is_bound_group<R: Reader + ?Sized>(
    reader: &R,
    issuer: &str,
    group: &str,
) -> Result<bool, StoreError> {
    Ok(!bindings_for(reader, Term::Group.hash(issuer, group))?.is_empty())
}

/// Looks up a binding by name.
pub fn binding<R: Reader + ?Sized>(reader: &R, name: &str) -> Result<Option<Binding>, StoreError> {
    reader.get(&keys::binding(name))?.map(wire::Binding::read).transpose()
}

/// Returns all bindings, sorted by name.
pub fn bindings<R: Reader + ?Sized>(reader: &R) -> Result<Vec<Binding>, StoreError> {
    store::all(reader, keys::all(keys::BINDINGS), wire::Binding::read)
}

/// Returns the user's block, if there is one.
pub fn block<R: Reader + ?Sized>(reader: &R, key: &UserKey) -> Result<Option<Block>, StoreError> {
    reader.get(&keys::block(key))?.map(Block::from_bytes).transpose()
}

/// Looks up a user.
pub fn user<R: Reader + ?Sized>(reader: &R, key: &UserKey) -> Result<Option<User>, StoreError> {
    reader.get(&keys::user(key))?.map(User::from_bytes).transpose()
}

/// Returns up to `limit` users in key order, resuming after `after`.
pub fn users<R: Reader + ?Sized>(
    reader: &R,
    after: Option<&UserKey>,
    limit: usize,
) -> Result<Vec<User>, StoreError> {
    let (from, to) = keys::user_range(after);
    let mut users = Vec::new();
    reader.scan(&from, &to, Order::Ascending, &mut |_, value| {
        users.push(User::from_bytes(Bytes::copy_from_slice(value))?);
        Ok(if users.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(users)
}

/// Returns the issuer's users who have this name.
pub fn users_named<R: Reader + ?Sized>(
    reader: &R,
    issuer: &str,
    name: &str,
) -> Result<Vec<User>, StoreError> {
    lookup(reader, keys::USER_INDEX, Term::Name.hash(issuer, name), User::from_bytes)
}

/// Returns the users of any issuer who have this subject. Approvals from before format 6 don't
/// record the issuer.
pub fn users_with_subject<R: Reader + ?Sized>(
    reader: &R,
    subject: &str,
) -> Result<Vec<User>, StoreError> {
    lookup(reader, keys::USER_INDEX, Term::Subject.hash("", subject), User::from_bytes)
}

/// Returns the subject token that was created for a user's name.
pub fn subject_token<R: Reader + ?Sized>(reader: &R, name: &str) -> QueryResult<Option<Token>> {
    let tokens: Vec<Token> =
        lookup(reader, keys::SUBJECT_TOKENS, Term::Name.hash("", name), wire::Token::read)?;
    let credential = Credential::Subject(normalize_name(name));
    Ok(tokens.into_iter().find(|token| token.credential == credential))
}
