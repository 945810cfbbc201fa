//! Lists the access policy one page at a time.

use std::sync::Arc;

use bytes::Bytes;

use super::AccessIndex;
use super::rows::{Kind, Row};
use crate::access::{Role, Token};
use crate::command::Ban;
use crate::identity::{Binding, Block, UserId};
use crate::record::Record as _;
use crate::store::{self, StoreError};
use crate::{keys, wire};

/// Selects a page.
#[derive(Clone, Copy, Debug)]
pub struct PageQuery<'a> {
    /// The `next` position of the previous page.
    pub after: Option<&'a str>,
    /// The maximum number of items.
    pub limit: usize,
}

/// A page of records.
#[derive(Debug)]
pub struct IndexPage<T> {
    /// The records.
    pub items: Vec<T>,
    /// The position of the last record, if more records follow.
    pub next: Option<String>,
}

impl PageQuery<'_> {
    fn page<T>(
        self,
        items: impl IntoIterator<Item = T>,
        position: impl Fn(&T) -> String,
    ) -> IndexPage<T> {
        let mut rest = items.into_iter();
        let items: Vec<_> = rest.by_ref().take(self.limit).collect();
        IndexPage { next: rest.next().and(items.last()).map(position), items }
    }

    /// Parses a position that consists of a row's time, its ID and the end of its term.
    fn after_row(self, kind: Kind, term_start: &[u8]) -> Option<Row> {
        let (time_ms, rest) = self.after?.split_once('\n')?;
        let (id, term_end) = rest.split_once('\n')?;
        let term = [term_start, term_end.as_bytes()].concat();
        Some(Row::new(kind, &term, time_ms.parse().ok()?, id.into()))
    }
}

impl AccessIndex {
    /// Lists the tokens whose names start with `prefix`, sorted by name and creation time. If `owner`
    /// is set, lists only that user's personal tokens.
    pub fn token_page(
        &self,
        owner: Option<&UserId>,
        prefix: &str,
        query: PageQuery<'_>,
    ) -> IndexPage<Token> {
        let (kind, start) = match owner {
            Some(owner) => (Kind::Owner, owner.key().to_vec()),
            None => (Kind::Name, Vec::new()),
        };
        let prefix = [&start[..], prefix.as_bytes()].concat();
        let rows = self.with_prefix(kind, &prefix, query.after_row(kind, &start));
        query.page(rows.filter_map(|row| self.token(&row.id)), |token| {
            format!("{}\n{}\n{}", token.created_at_ms, token.id, token.name)
        })
    }

    /// Lists the active bans, sorted by expiration time.
    pub fn ban_page(&self, now_ms: u64, query: PageQuery<'_>) -> IndexPage<Ban> {
        let expired = Row::new(Kind::Ban, b"", now_ms, Arc::default());
        let after = query.after_row(Kind::Ban, b"").max(Some(expired));
        let rows = self.with_prefix(Kind::Ban, b"", after);
        query.page(rows.filter_map(|row| self.active_ban(&row.id, now_ms)), |ban| {
            format!("{}\n{}\n", ban.until_ms, ban.address)
        })
    }

    /// Lists the built-in and custom roles whose names start with `prefix`, sorted by name.
    pub fn role_page(&self, prefix: &str, query: PageQuery<'_>) -> IndexPage<Role> {
        let range = keys::name_range(keys::ROLES, prefix, query.after.map(str::as_bytes));
        self.record_page(range, query, wire::Role::read, |role: &Role| role.name.clone())
    }

    /// Lists the bindings whose names start with `prefix`, sorted by name.
    pub fn binding_page(&self, prefix: &str, query: PageQuery<'_>) -> IndexPage<Binding> {
        let range = keys::name_range(keys::BINDINGS, prefix, query.after.map(str::as_bytes));
        self.record_page(range, query, wire::Binding::read, |binding: &Binding| {
            binding.name.clone()
        })
    }

    /// Lists the blocks, sorted by user key.
    pub fn block_page(&self, query: PageQuery<'_>) -> IndexPage<Block> {
        let after = query.after.and_then(|key| key.parse().ok()).map(u128::to_be_bytes);
        let range = keys::name_range(keys::BLOCKS, "", after.as_ref().map(|key| &key[..]));
        self.record_page(range, query, Block::from_bytes, |block| {
            u128::from_be_bytes(block.user.key()).to_string()
        })
    }

    fn record_page<T>(
        &self,
        range: (Vec<u8>, Vec<u8>),
        query: PageQuery<'_>,
        decode: fn(Bytes) -> Result<T, StoreError>,
        position: impl Fn(&T) -> String,
    ) -> IndexPage<T> {
        let items = store::first(self, range, query.limit + 1, |_, value| decode(value));
        query.page(items.unwrap_or_default(), position)
    }
}
