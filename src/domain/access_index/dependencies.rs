//! Finds the records that a caller's permissions depend on, by recording what their evaluation reads.

use std::cell::RefCell;

use bytes::Bytes;

use super::AccessIndex;
use super::rows::{Kind, aliases, credential_term};
use crate::access::{Credential, Token};
use crate::command::Authorization;
use crate::identity::{self, Profile, normalize_name};
use crate::store::{Order, Reader, StoreError, Visit};
use crate::{keys, policy};

/// Identifies a record or a lookup. The record doesn't have to exist: every user depends on the
/// absence of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Dependency<'a>(Option<Kind>, &'a [u8]);

impl<'a> Dependency<'a> {
    pub(super) fn on_record(key: &'a [u8]) -> Self {
        match key {
            [keys::GRANT_INDEX, ..] => Self(None, keys::index_start(key)),
            _ => Self(None, key),
        }
    }

    pub(super) fn on_alias(alias: &'a str) -> Self {
        Self(Some(Kind::Blocked), alias.as_bytes())
    }

    pub(super) fn on_credential(credential: &'a Credential) -> Self {
        let (kind, term) = credential_term(credential);
        Self(Some(kind), term)
    }
}

impl AccessIndex {
    /// Visits the dependencies of a caller who presented the token with this ID.
    pub fn token_dependencies(&self, id: &str, now_ms: u64, mut visit: impl FnMut(Dependency<'_>)) {
        let key = self.token(id).and_then(|token| Some(token.personal_owner()?.key()));
        if let Some(owner) = key.and_then(|key| identity::user(self, &key).ok()?) {
            aliases(&owner.profile).for_each(|alias| visit(Dependency::on_alias(&alias)));
        }
        let authority = Authorization { token_id: Some(id.into()), ..Authorization::default() };
        let recorder = Recorder { index: self, visit: RefCell::new(visit) };
        drop(policy::current_permissions(&recorder, &authority, now_ms));
    }

    /// Visits the dependencies of a user, including the user's sessions. The other arguments are
    /// those of [`identity::evaluate()`].
    pub fn user_dependencies(
        &self,
        profile: &Profile,
        named_token: Option<&Token>,
        now_ms: u64,
        mut visit: impl FnMut(Dependency<'_>),
    ) {
        visit(Dependency::on_record(&keys::user(&profile.id.key())));
        aliases(profile).for_each(|alias| visit(Dependency::on_alias(&alias)));
        visit(Dependency::on_credential(&Credential::Subject(normalize_name(&profile.name))));
        let recorder = Recorder { index: self, visit: RefCell::new(visit) };
        drop(identity::evaluate(&recorder, profile, named_token, now_ms));
    }
}

struct Recorder<'a, F> {
    index: &'a AccessIndex,
    visit: RefCell<F>,
}

impl<F: FnMut(Dependency<'_>)> Reader for Recorder<'_, F> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.visit.borrow_mut()(Dependency::on_record(key));
        self.index.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        debug_assert_eq!(from.first(), Some(&keys::GRANT_INDEX), "other scans are not tracked");
        self.visit.borrow_mut()(Dependency::on_record(from));
        self.index.scan(from, to, order, visit)
    }
}
