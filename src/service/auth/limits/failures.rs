//! Tracks authentication failures and rate-limited requests per address over a one-minute window to
//! decide when to ban an address.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use llm_config_domain::bans::FAILED_AUTHENTICATION;

use super::bounded::Bounded;

/// An address is banned after this many rate-limited requests per minute.
const LIMITED_MAX: u32 = 1_000;
/// The window is a ring buffer of slots, so old counts expire one slot at a time.
const SLOTS: usize = 12;
const SLOT: Duration = Duration::from_secs(60 / SLOTS as u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BanOrder {
    /// The IPv4 address or IPv6 /64 network address to ban. See `ClientAddress::bucket_key`.
    pub address: IpAddr,
    pub reason: BanReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BanReason {
    FailedAuthentication,
    /// The client had 1,000 requests rate limited within one minute.
    TooManyRequests,
}

impl BanReason {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::FailedAuthentication => FAILED_AUTHENTICATION,
            Self::TooManyRequests => "too many requests",
        }
    }
}

#[derive(Default)]
struct Offender {
    failed: SlidingWindow,
    limited: SlidingWindow,
    rejected: VecDeque<u64>,
}

/// The number of rejected credentials to remember per address. Retrying the same token does not
/// count as guessing.
const REJECTED_MAX: usize = 32;

pub(super) struct Offenses {
    hasher: RandomState,
    offenders: Bounded<IpAddr, Offender>,
    failures_max: u32,
    started: Instant,
}

impl Offenses {
    /// Creates a tracker that bans an address after `failures_max` authentication failures. Returns
    /// `None` if bans are disabled.
    pub(super) fn new(failures_max: u32, addresses_max: usize) -> Option<Self> {
        (failures_max > 0).then(|| Self {
            offenders: Bounded::new(addresses_max),
            failures_max,
            hasher: RandomState::new(),
            started: Instant::now(),
        })
    }

    /// Records an authentication failure. Repeated attempts with the same credentials count once.
    pub(super) fn failed(
        &self,
        address: IpAddr,
        credentials: impl Hash,
        now: Instant,
    ) -> Option<BanOrder> {
        let slot = self.slot(now);
        let credentials = self.hasher.hash_one(credentials);
        let should_ban = self.offenders.with(&address, Offender::default, |offender| {
            if offender.rejected.contains(&credentials) {
                return false;
            }
            if offender.rejected.len() == REJECTED_MAX {
                offender.rejected.pop_front();
            }
            offender.rejected.push_back(credentials);
            offender.failed.reaches(self.failures_max, slot)
        });
        should_ban.then_some(BanOrder { address, reason: BanReason::FailedAuthentication })
    }

    pub(super) fn limited(&self, address: IpAddr, now: Instant) -> Option<BanOrder> {
        let slot = self.slot(now);
        let should_ban = self.offenders.with(&address, Offender::default, |offender| {
            offender.limited.reaches(LIMITED_MAX, slot)
        });
        should_ban.then_some(BanOrder { address, reason: BanReason::TooManyRequests })
    }

    fn slot(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.started).as_secs() / SLOT.as_secs()
    }
}

#[derive(Default)]
struct SlidingWindow {
    counts: [u32; SLOTS],
    newest: u64,
}

impl SlidingWindow {
    /// Increments the count. If it reaches `max`, resets it and returns `true`.
    fn reaches(&mut self, max: u32, slot: u64) -> bool {
        let gap = slot.saturating_sub(self.newest).min(SLOTS as u64);
        for over in 0..gap {
            self.counts[index(slot - over)] = 0;
        }
        // Requests can be recorded out of order. Attribute late ones to the newest slot.
        self.newest = self.newest.max(slot);
        let count = &mut self.counts[index(self.newest)];
        *count = count.saturating_add(1);
        let full = self.counts.iter().fold(0_u32, |sum, count| sum.saturating_add(*count)) >= max;
        if full {
            self.counts = [0; SLOTS];
        }
        full
    }
}

fn index(slot: u64) -> usize {
    (slot % SLOTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    fn offenses(failures_max: u32) -> Offenses {
        Offenses::new(failures_max, 1_000).unwrap()
    }

    fn guess() -> u64 {
        static GUESSES: AtomicU64 = AtomicU64::new(0);
        GUESSES.fetch_add(1, Ordering::Relaxed)
    }

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn bans_at_threshold_and_resets_count() {
        let offenses = offenses(3);
        let now = offenses.started;
        for _ in 0..2 {
            assert_eq!(offenses.failed(ADDRESS, guess(), now), None);
            assert_eq!(offenses.failed(ADDRESS, guess(), now), None);
            let order = offenses.failed(ADDRESS, guess(), now).unwrap();
            assert_eq!((order.address, order.reason), (ADDRESS, BanReason::FailedAuthentication));
        }
    }

    #[test]
    fn repeated_credentials_count_once() {
        let offenses = offenses(2);
        for _ in 0..100 {
            assert_eq!(offenses.failed(ADDRESS, "expired", offenses.started), None);
        }
        assert!(offenses.failed(ADDRESS, "guess", offenses.started).is_some());
    }

    #[test]
    fn failures_expire_after_one_minute() {
        let offenses = offenses(3);
        let started_at = offenses.started;
        assert_eq!(offenses.failed(ADDRESS, guess(), started_at), None);
        assert_eq!(offenses.failed(ADDRESS, guess(), started_at + seconds(30)), None);
        // The first failure has expired by now, but the second has not.
        assert_eq!(offenses.failed(ADDRESS, guess(), started_at + seconds(60)), None);
        assert!(offenses.failed(ADDRESS, guess(), started_at + seconds(84)).is_some());
        // After a long pause, all slots have expired.
        for pause in (0..55).chain(60..140) {
            let offenses = self::offenses(2);
            assert_eq!(offenses.failed(ADDRESS, guess(), offenses.started), None, "{pause}");
            let order = offenses.failed(ADDRESS, guess(), offenses.started + seconds(pause));
            assert_eq!(order.is_some(), pause < 60, "{pause}");
        }
    }

    #[test]
    fn addresses_and_kinds_have_separate_counts() {
        let offenses = offenses(2);
        let (now, other) = (offenses.started, "2001:db8::".parse().unwrap());
        assert_eq!(offenses.failed(ADDRESS, guess(), now), None);
        assert_eq!(offenses.failed(other, guess(), now), None);
        assert_eq!(offenses.limited(ADDRESS, now), None);
        assert!(offenses.failed(other, guess(), now).is_some());
    }

    #[test]
    fn bans_after_too_many_rate_limited_requests() {
        let offenses = offenses(10);
        let now = offenses.started;
        for _ in 0..LIMITED_MAX - 1 {
            assert_eq!(offenses.limited(ADDRESS, now), None);
        }
        let order = offenses.limited(ADDRESS, now + seconds(50)).unwrap();
        assert_eq!(order.reason, BanReason::TooManyRequests);
        assert_eq!(offenses.limited(ADDRESS, now + seconds(50)), None);
    }

    #[test]
    fn late_counts_do_not_panic() {
        let offenses = offenses(2);
        assert_eq!(offenses.failed(ADDRESS, guess(), offenses.started + seconds(20)), None);
        assert!(offenses.failed(ADDRESS, guess(), offenses.started).is_some());
    }
}
