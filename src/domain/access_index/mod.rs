//! A node's in-memory copy of the access policy, which is updated one record at a time.
//!
//! The copy contains the stored bytes of all tokens, roles, bindings, blocks and bans, and the
//! profiles of the users who own personal tokens or are blocked. It is a [`Reader`], so requests are authorized by
//! the same functions as commands.
//!
//! Each record is also filed in a sorted set of rows, for example under its credential and its name.
//! A record's rows depend on that record alone, so changing a role never touches its tokens.
//!
//! An update reports the [`Dependency`] of each record that changed. An open watch only needs to be
//! authorized again if it has one of those dependencies.

mod dependencies;
mod lookup;
mod pages;
mod rows;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::access::{Role, Token};
use crate::command::Ban;
use crate::identity::{self, Block, User, UserKey};
use crate::record::Record as _;
use crate::store::{MemoryStore, Order, Reader, StoreError, Visit};
use crate::{keys, wire};
use rows::{Kind, Row};

pub use dependencies::Dependency;
pub use lookup::Holder;
pub use pages::{IndexPage, PageQuery};

/// The tables that are copied in full.
const TABLES: [u8; 6] =
    [keys::TOKENS, keys::ROLES, keys::BINDINGS, keys::GRANT_INDEX, keys::BLOCKS, keys::BANS];

/// An indexed copy of the access policy. The default value grants no access.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AccessIndex {
    records: MemoryStore,
    rows: BTreeSet<Row>,
}

/// An effect of an update. A record that is replaced is reported as removed and then as added.
#[derive(Debug)]
pub enum Update<'a> {
    /// A token was added (`true`) or removed (`false`).
    Token(&'a Token, bool),
    /// A ban was added (`true`) or removed (`false`).
    Ban(&'a Ban, bool),
    /// The permissions of the callers with this dependency may have changed.
    Changed(Dependency<'a>),
}

type Report<'r> = &'r mut dyn FnMut(Update<'_>);

impl AccessIndex {
    /// Copies the whole policy from `state`.
    pub fn load(state: &dyn Reader, report: Report<'_>) -> Result<Self, StoreError> {
        let mut index = Self::default();
        for role in Role::built_in() {
            let value = wire::Role::from(&role).to_bytes();
            index.update(state, &keys::role(&role.name), Some(&value), report)?;
        }
        for (from, to) in TABLES.map(keys::all) {
            state.scan(&from, &to, Order::Ascending, &mut |key, value| {
                index.update(state, key, Some(value), report).map(ControlFlow::Continue)
            })?;
        }
        Ok(index)
    }

    /// Applies one write of a batch. `state` already contains the whole batch. Writes to other tables
    /// are ignored, and repeating a write is harmless.
    pub fn update(
        &mut self,
        state: &dyn Reader,
        key: &[u8],
        value: Option<&[u8]>,
        report: Report<'_>,
    ) -> Result<(), StoreError> {
        match key {
            [keys::USERS, user @ ..] if let Ok(user) = user.try_into() => {
                self.copy_user(state, user, report)?;
            }
            [table, ..] if TABLES.contains(table) => {
                let old = self.records.replace(key.to_vec(), value.map(Bytes::copy_from_slice));
                if old.as_deref() == value {
                    return Ok(());
                }
                if let Some(old) = old {
                    self.update_rows(state, *table, old, false, report)?;
                }
                if let Some(new) = value {
                    self.update_rows(state, *table, Bytes::copy_from_slice(new), true, report)?;
                }
            }
            _ => return Ok(()),
        }
        report(Update::Changed(Dependency::on_record(key)));
        Ok(())
    }

    fn update_rows(
        &mut self,
        state: &dyn Reader,
        table: u8,
        record: Bytes,
        is_added: bool,
        report: Report<'_>,
    ) -> Result<(), StoreError> {
        let mut owner = None;
        let rows = match table {
            keys::TOKENS => {
                let token: Token = wire::Token::read(record)?;
                owner = token.personal_owner().map(identity::UserId::key);
                report(Update::Token(&token, is_added));
                report(Update::Changed(Dependency::on_credential(&token.credential)));
                rows::for_token(&token)
            }
            keys::BANS => {
                let ban = Ban::from_bytes(record)?;
                report(Update::Ban(&ban, is_added));
                vec![Row::new(Kind::Ban, b"", ban.until_ms, ban.address.into())]
            }
            keys::BLOCKS => {
                owner = Some(Block::from_bytes(record)?.user.key());
                Vec::new()
            }
            keys::ROLES => rows::for_role(&wire::Role::read(record)?),
            keys::BINDINGS => rows::for_binding(&wire::Binding::read(record)?),
            _ => Vec::new(),
        };
        for row in rows {
            match is_added {
                true => self.rows.insert(row),
                false => self.rows.remove(&row),
            };
        }
        owner.map_or(Ok(()), |owner| self.copy_user(state, &owner, report))
    }

    /// Copies the user's profile if the user owns a personal token or is blocked, and otherwise drops
    /// the copy.
    fn copy_user(
        &mut self,
        state: &dyn Reader,
        key: &UserKey,
        report: Report<'_>,
    ) -> Result<(), StoreError> {
        let is_owner = self.with_prefix(Kind::Owner, key, None).next().is_some();
        let is_blocked = identity::block(self, key)?.is_some();
        let new = if is_owner || is_blocked { identity::user(state, key)? } else { None };
        for (user, is_added) in [(&identity::user(self, key)?, false), (&new, is_blocked)] {
            let Some(User { profile, .. }) = user else { continue };
            for alias in rows::aliases(profile) {
                let id = [&*profile.id.issuer, &profile.id.subject].join("\n");
                let row = Row::new(Kind::Blocked, alias.as_bytes(), 0, id.into());
                if if is_added { self.rows.insert(row) } else { self.rows.remove(&row) } {
                    report(Update::Changed(Dependency::on_alias(&alias)));
                }
            }
        }
        let value = new.map(|user| {
            let updated_at_ms = user.last_sign_in_ms();
            User { profile: user.profile, updated_at_ms, ..User::default() }.to_bytes()
        });
        self.records.replace(keys::user(key), value);
        Ok(())
    }
}

impl Reader for AccessIndex {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.records.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.records.scan(from, to, order, visit)
    }
}
