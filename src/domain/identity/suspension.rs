//! Suspends the personal tokens of users who have stopped signing in.
//!
//! A personal token uses the groups from its owner's last sign-in, and the cluster never learns that
//! the issuer has removed a user. Without suspension, the token would keep those groups forever.

use prost::Message;

use super::User;
use super::tables::Term;
use crate::feature::Feature;
use crate::keys;
use crate::meta::Meta;
use crate::overlay::Overlay;
use crate::record::Record;
use crate::store::{Reader, StoreError};

/// The period of a new cluster.
pub const SUSPEND_AFTER_MS_DEFAULT: u64 = 30 * 24 * 3_600_000;
/// How long a sign-in lasts, and therefore how long a session can keep outdated groups.
pub const SESSION_LIFETIME_MS: u64 = 8 * 3_600_000;

/// The cluster's setting.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Suspension {
    /// How long personal tokens work after their owner's last sign-in, or 0 if they are never suspended.
    #[prost(uint64, tag = "1")]
    pub after_ms: u64,
    /// Earlier sign-ins don't count, because the cluster was restored from a backup at this time.
    #[prost(uint64, tag = "2")]
    restored_at_ms: u64,
}

impl Record for Suspension {
    const TABLE: &'static str = "token suspension";
    const FORMAT: u8 = Feature::TokenSuspension.format();
}

/// The record is in the grant index, so that nodes copy it and watches depend on it.
fn key() -> Vec<u8> {
    keys::index(keys::GRANT_INDEX, &Term::Suspension.hash("", ""), &[])
}

impl Suspension {
    /// Reads the setting.
    pub fn read<R: Reader + ?Sized>(reader: &R) -> Result<Self, StoreError> {
        Ok(reader.get(&key())?.map(Self::from_bytes).transpose()?.unwrap_or_default())
    }

    /// Returns the setting with another period. Turning suspension off forgets the restore.
    #[must_use]
    pub fn after(self, after_ms: u64) -> Self {
        if after_ms == 0 { Self::default() } else { Self { after_ms, ..self } }
    }

    /// Returns the time from which the user's personal tokens are suspended.
    pub fn starts_at_ms(self, user: &User) -> u64 {
        match user.last_sign_in_ms() {
            _ if self.after_ms == 0 => u64::MAX,
            last_ms if last_ms <= self.restored_at_ms => 0,
            last_ms => last_ms.saturating_add(self.after_ms),
        }
    }

    /// Returns the time to record for a sign-in. It is after the restore even if log time doesn't advance.
    pub(super) fn sign_in_time_ms(self, meta: &Meta) -> u64 {
        meta.last_time_ms.max(self.restored_at_ms + 1)
    }

    pub(crate) fn store<R: Reader + ?Sized>(self, store: &mut Overlay<'_, R>) {
        store.put(key(), self.to_bytes());
    }
}

/// Suspends all personal tokens, because a restore brings back the access that users have lost since
/// the backup.
pub(crate) fn after_restore<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
) -> Result<(), StoreError> {
    let suspension = Suspension::read(&*store)?;
    if suspension.after_ms > 0 {
        Suspension { restored_at_ms: suspension.sign_in_time_ms(meta), ..suspension }.store(store);
        meta.policy_revision += 1;
    }
    Ok(())
}

impl User {
    /// Returns the time at which the user last signed in or presented a JWT, or 0. Earlier formats
    /// didn't record that time, so it is then derived from the profile and the sessions.
    pub fn last_sign_in_ms(&self) -> u64 {
        if self.authenticated_at_ms > 0 {
            return self.authenticated_at_ms;
        }
        let sessions = self.sessions.iter();
        let starts =
            sessions.map(|session| session.expires_at_ms.saturating_sub(SESSION_LIFETIME_MS));
        starts.fold(self.updated_at_ms, u64::max)
    }
}
