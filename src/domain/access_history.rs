//! A bounded log of revoked tokens and of what roles used to be able to read.
//!
//! Nodes use it to identify an application that has lost its access, and to check that the
//! application could once read the namespaces that it requests. It never grants access.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

use crate::access::{Action, Credential, Grant, Role, Token};
use crate::feature::Feature;
use crate::meta::Meta;
use crate::names::InvalidArgument;
use crate::overlay::Overlay;
use crate::record::Record;
use crate::store::{self, Order, Reader, StoreError};
use crate::{keys, limits, wire};

/// A token revocation or a role change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessEvent {
    /// The log time of the command.
    pub time_ms: u64,
    /// What the command removed or replaced.
    pub previous: Previous,
}

/// A token or role as it was before an [`AccessEvent`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Previous {
    /// A token that was revoked.
    Token(Box<Token>),
    /// A role with only its read grants. It has none if the event created the role.
    Role(Role),
}

impl Previous {
    /// Returns what the history must keep when `value` is written to `key`, or when `key` is deleted.
    fn of_write<R: Reader + ?Sized>(
        before: &R,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Self>, StoreError> {
        match key {
            [keys::TOKENS, ..] if value.is_none() => {
                let Some(record) = before.get(key)? else { return Ok(None) };
                let token: Token = wire::Token::read(record)?;
                // No client presents a subject token, so there is nothing to recognize later.
                if matches!(token.credential, Credential::Subject(_)) {
                    return Ok(None);
                }
                Ok(Some(Self::Token(Box::new(token))))
            }
            [keys::ROLES, name @ ..] => {
                let grants = stored_read_grants(before.get(key)?)?;
                if grants == stored_read_grants(value.map(Bytes::copy_from_slice))? {
                    return Ok(None);
                }
                let name = String::from_utf8_lossy(name).into_owned();
                Ok(Some(Self::Role(Role { name, description: String::new(), grants })))
            }
            _ => Ok(None),
        }
    }
}

/// Removes every action except `read` from the grants.
pub fn read_grants(grants: Vec<Grant>) -> Vec<Grant> {
    let readable = grants.into_iter().filter(|grant| grant.includes(Action::Read));
    readable.map(|grant| Grant { actions: vec![Action::Read], scope: grant.scope }).collect()
}

fn stored_read_grants(record: Option<Bytes>) -> Result<Vec<Grant>, StoreError> {
    let Some(record) = record else { return Ok(Vec::new()) };
    let role: Role = wire::Role::read(record)?;
    Ok(read_grants(role.grants))
}

/// Returns the events after `sequence` with their sequence numbers, which start at 1.
pub fn events_after<R: Reader + ?Sized>(
    reader: &R,
    sequence: u64,
) -> Result<Vec<(u64, AccessEvent)>, StoreError> {
    let (_, end) = keys::all(keys::ACCESS_HISTORY);
    let range = (keys::access_event(sequence + 1), end);
    store::first(reader, range, limits::ACCESS_HISTORY_MAX, |key, value| {
        let event: AccessEvent = EventRecord::read(value)?;
        Ok((keys::access_event_sequence(key)?, event))
    })
}

/// Updates the history for a token or role that is about to be written or deleted.
pub(crate) fn track<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &Meta,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(), StoreError> {
    if !meta.supports(Feature::AccessHistory) {
        return Ok(());
    }
    let Some(previous) = Previous::of_write(&*store, key, value)? else { return Ok(()) };
    let mut record = EventRecord { time_ms: meta.last_time_ms, token: None, role: None };
    match &previous {
        Previous::Token(token) => record.token = Some(wire::Token::from(&**token)),
        Previous::Role(role) => record.role = Some(wire::Role::from(role)),
    }
    let sequence = last_sequence(&*store)? + 1;
    store.put(keys::access_event(sequence), record.to_bytes());
    let capacity = limits::ACCESS_HISTORY_MAX as u64;
    if sequence > capacity {
        store.delete(keys::access_event(sequence - capacity));
    }
    Ok(())
}

fn last_sequence<R: Reader + ?Sized>(reader: &R) -> Result<u64, StoreError> {
    let (from, to) = keys::all(keys::ACCESS_HISTORY);
    let mut sequence = 0;
    reader.scan(&from, &to, Order::Descending, &mut |key, _| {
        sequence = keys::access_event_sequence(key)?;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(sequence)
}

/// The stored form of an [`AccessEvent`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EventRecord {
    #[prost(uint64, tag = "1")]
    time_ms: u64,
    #[prost(message, optional, tag = "2")]
    token: Option<wire::Token>,
    #[prost(message, optional, tag = "3")]
    role: Option<wire::Role>,
}

impl Record for EventRecord {
    const TABLE: &'static str = "access history";
    const FORMAT: u8 = Feature::AccessHistory.format();
}

impl TryFrom<EventRecord> for AccessEvent {
    type Error = InvalidArgument;

    fn try_from(record: EventRecord) -> Result<Self, InvalidArgument> {
        let previous = match (record.token, record.role) {
            (Some(token), None) => Previous::Token(Box::new(Token::try_from(token)?)),
            (None, Some(role)) => Previous::Role(Role::try_from(role)?),
            _ => return Err(InvalidArgument::new("event", "must have either a token or a role")),
        };
        Ok(Self { time_ms: record.time_ms, previous })
    }
}
