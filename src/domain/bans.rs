//! Network address bans. Bans are enforced by every node and get longer for repeat offenders.
//!
//! Individual nodes decide when to ban an address. The duration is computed in `apply`, because it
//! depends on the replicated ban history.

use bytes::Bytes;

use crate::command::{Ban, BanOrder};
use crate::feature::Feature;
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::outcome::{Outcome, Rejection};
use crate::overlay::Overlay;
use crate::query::QueryResult;
use crate::record::Record as _;
use crate::replay;
use crate::store::{self, Reader, StoreError};

/// The reason of a ban that valid credentials can pass. It is stored, so do not reword it.
pub const FAILED_AUTHENTICATION: &str = "failed authentications";

/// Bans an address. Several nodes may request the same ban, so an active ban is only replaced by a
/// stricter one.
pub(crate) fn ban<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    order: &BanOrder,
) -> QueryResult<Outcome> {
    let now_ms = meta.last_time_ms;
    let last = get(store, &order.address)?;
    if let Some(last) = last.as_ref().filter(|last| last.until_ms > now_ms)
        && !escalates(meta, last, order)
    {
        return Ok(Outcome::Banned { until_ms: last.until_ms, strikes: last.strikes });
    }
    if let Some(last) = &last {
        remove(store, last);
    } else {
        if meta.bans >= limits::BANS_MAX {
            evict_expired(store, meta)?;
        }
        Rejection::check_capacity("number of bans", meta.bans, limits::BANS_MAX)?;
        meta.bans += 1;
    }
    // Nodes can have different ban durations, and an escalation must not shorten the active ban.
    let previous_until_ms = last.as_ref().map_or(0, |last| last.until_ms);
    let previous_strikes =
        last.filter(|last| is_recent(last, now_ms)).map_or(0, |last| last.strikes);
    let doublings = previous_strikes.min(u32::BITS - 1);
    let length = order.first_ms.saturating_mul(1 << doublings).min(order.longest_ms);
    let ban = Ban {
        address: order.address.clone(),
        until_ms: now_ms.saturating_add(length).max(previous_until_ms),
        strikes: previous_strikes.saturating_add(1),
        reason: order.reason.clone(),
        since_ms: now_ms,
    };
    store.put(keys::ban(&ban.address), ban.to_bytes());
    if meta.supports(Feature::BanIndex) {
        index(store, &ban);
    }
    meta.bans_revision += 1;
    Ok(Outcome::Banned { until_ms: ban.until_ms, strikes: ban.strikes })
}

/// Returns whether `order` blocks requests that the active ban lets through.
fn escalates(meta: &Meta, active: &Ban, order: &BanOrder) -> bool {
    meta.supports(Feature::BanEscalation)
        && active.reason == FAILED_AUTHENTICATION
        && order.reason != FAILED_AUTHENTICATION
}

/// Returns whether an expired ban is recent enough to lengthen the next ban.
fn is_recent(ban: &Ban, now_ms: u64) -> bool {
    ban.until_ms.saturating_add(limits::BAN_MEMORY_MS) > now_ms
}

/// Lifts a ban and clears the address's ban history.
pub(crate) fn lift<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    address: &str,
) -> QueryResult<Outcome> {
    let ban = get(store, address)?.ok_or(Rejection::NotFound)?;
    remove(store, &ban);
    meta.bans = meta.bans.saturating_sub(1);
    meta.bans_revision += 1;
    Ok(Outcome::Done)
}

/// Evicts expired bans, oldest first.
fn evict_expired<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
) -> Result<(), StoreError> {
    let end = keys::ban_expiry(meta.last_time_ms.saturating_add(1), "");
    let mut indexed = Overlay::new(&*store);
    if !meta.supports(Feature::BanIndex) {
        replay::index_bans(&mut indexed)?;
    }
    let (range, limit) = ((keys::ban_expiry(0, ""), end), limits::EVICTIONS_PER_COMMAND_MAX);
    for row in store::first(&indexed, range, limit, |key, _| Ok(key.to_vec()))? {
        store.delete(keys::expiring_ban(&row)?);
        store.delete(row);
        meta.bans = meta.bans.saturating_sub(1);
    }
    Ok(())
}

pub(crate) fn index<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, ban: &Ban) {
    store.put(keys::ban_expiry(ban.until_ms, &ban.address), Bytes::new());
}

fn remove<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, ban: &Ban) {
    store.delete(keys::ban(&ban.address));
    store.delete(keys::ban_expiry(ban.until_ms, &ban.address));
}

pub(crate) fn get<R: Reader + ?Sized>(store: &R, address: &str) -> Result<Option<Ban>, StoreError> {
    store.get(&keys::ban(address))?.map(Ban::from_bytes).transpose()
}

/// Returns all active and expired bans, sorted by address. There are at most [`limits::BANS_MAX`].
pub fn all<R: Reader + ?Sized>(reader: &R) -> Result<Vec<Ban>, StoreError> {
    store::all(reader, keys::all(keys::BANS), Ban::from_bytes)
}
