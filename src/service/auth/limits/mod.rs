//! Rate limits and bans, per principal and per address.

mod address;
mod bounded;
mod failures;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod rate;

use std::hash::Hash;
use std::net::IpAddr;
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use http::HeaderMap;
use ipnet::IpNet;

use crate::metrics::Metrics;
use crate::settings::SecuritySettings;
use failures::Offenses;
use rate::Buckets;

pub use address::ClientAddress;
pub use failures::{BanOrder, BanReason};
pub use rate::Decision;

/// The maximum number of principals or addresses tracked in each table.
const TRACKED_MAX: usize = 16_384;

pub struct Limits {
    principals: Option<Buckets<String>>,
    addresses: Option<Buckets<IpAddr>>,
    offenses: Option<Offenses>,
    first_ban: Duration,
    exempt: Vec<IpNet>,
    trusted_proxies: Vec<IpNet>,
    proxy_warning: Once,
    metrics: Arc<Metrics>,
}

impl Limits {
    /// Creates the limiter. No state is tracked for disabled limits.
    pub fn new(settings: &SecuritySettings, metrics: Arc<Metrics>) -> Self {
        Self {
            principals: Buckets::new(settings.limits.principal, TRACKED_MAX),
            addresses: Buckets::new(settings.limits.address, TRACKED_MAX),
            offenses: Offenses::new(settings.bans.failures, TRACKED_MAX),
            first_ban: settings.bans.duration,
            exempt: settings.limit_exempt.clone(),
            trusted_proxies: settings.trusted_proxies.clone(),
            proxy_warning: Once::new(),
            metrics,
        }
    }

    pub fn client(&self, peer: IpAddr, headers: &HeaderMap) -> ClientAddress {
        if self.trusted_proxies.is_empty() && headers.contains_key(address::FORWARDED_FOR) {
            self.proxy_warning.call_once(|| {
                tracing::warn!(
                    %peer,
                    "ignoring X-Forwarded-For; if this peer is your proxy, list it in \
                     --trusted-proxies, or all clients share its rate limit and bans"
                );
            });
        }
        ClientAddress::of(peer, headers, &self.trusted_proxies, &self.exempt)
    }

    /// Charges one request to the address's rate limit. Returns `None` if no limit applies.
    pub fn take_of_address(&self, client: ClientAddress, now: Instant) -> Option<Decision> {
        if client.is_exempt() {
            return None;
        }
        let buckets = self.addresses.as_ref()?;
        Some(self.record_decision(buckets.take(&client.bucket_key(), now), "address"))
    }

    pub fn take_of_principal(
        &self,
        principal: &str,
        client: ClientAddress,
        now: Instant,
    ) -> Option<Decision> {
        if client.is_exempt() {
            return None;
        }
        let buckets = self.principals.as_ref()?;
        Some(self.record_decision(buckets.take(principal, now), "principal"))
    }

    /// Records an unknown or forged token. Returns a ban order if the address has reached the
    /// threshold.
    pub fn note_failure(
        &self,
        client: ClientAddress,
        credentials: impl Hash,
        now: Instant,
    ) -> Option<BanOrder> {
        if client.is_exempt() {
            return None;
        }
        let offenses = self.offenses.as_ref()?;
        self.record_ban(offenses.failed(client.bucket_key(), credentials, now))
    }

    /// Records a rate-limited request. Returns a ban order if the address has reached the
    /// threshold.
    pub fn note_limited(&self, client: ClientAddress, now: Instant) -> Option<BanOrder> {
        if client.is_exempt() {
            return None;
        }
        let offenses = self.offenses.as_ref()?;
        self.record_ban(offenses.limited(client.bucket_key(), now))
    }

    /// Returns the duration of an address's first ban. The state machine computes the duration of
    /// repeat bans.
    pub fn first_ban(&self) -> Duration {
        self.first_ban
    }

    fn record_decision(&self, decision: Decision, scope: &str) -> Decision {
        if !decision.is_allowed() {
            self.metrics.rate_limited(scope);
        }
        decision
    }

    fn record_ban(&self, order: Option<BanOrder>) -> Option<BanOrder> {
        if order.is_some() {
            self.metrics.ban();
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{BanSettings, LimitSettings};
    use crate::testing::assert_metrics;

    fn limits(change: impl FnOnce(&mut SecuritySettings)) -> (Limits, Arc<Metrics>) {
        let mut settings = SecuritySettings::of_dev("unused".into());
        settings.limits = LimitSettings { principal: 1, address: 1 };
        settings.bans = BanSettings { failures: 3, duration: Duration::from_secs(60) };
        change(&mut settings);
        let metrics = Arc::new(Metrics::new());
        (Limits::new(&settings, Arc::clone(&metrics)), metrics)
    }

    fn client(limits: &Limits, ip: &str) -> ClientAddress {
        limits.client(ip.parse().unwrap(), &HeaderMap::new())
    }

    #[test]
    fn principals_and_addresses_have_separate_limits_and_metrics() {
        let (limits, metrics) = limits(|_| {});
        let (address, now) = (client(&limits, "192.0.2.1"), Instant::now());
        for _ in 0..2 {
            assert!(limits.take_of_address(address, now).unwrap().is_allowed());
            assert!(limits.take_of_principal("ann", address, now).unwrap().is_allowed());
        }
        assert!(!limits.take_of_address(address, now).unwrap().is_allowed());
        assert!(!limits.take_of_principal("ann", address, now).unwrap().is_allowed());
        assert!(limits.take_of_principal("bob", address, now).unwrap().is_allowed());
        let other_address = client(&limits, "192.0.2.2");
        assert!(limits.take_of_address(other_address, now).unwrap().is_allowed());
        for scope in ["address", "principal"] {
            assert_metrics(&metrics, &[&format!("rate_limited_total{{scope=\"{scope}\"}} 1")]);
        }
    }

    #[test]
    fn disabled_limits_are_not_tracked() {
        let (limits, metrics) = limits(|settings| {
            settings.limits = LimitSettings { principal: 0, address: 0 };
            settings.bans.failures = 0;
        });
        let (address, now) = (client(&limits, "192.0.2.1"), Instant::now());
        for guess in 0..2_000 {
            assert_eq!(limits.take_of_address(address, now), None);
            assert_eq!(limits.take_of_principal("ann", address, now), None);
            assert_eq!(limits.note_failure(address, guess, now), None);
            assert_eq!(limits.note_limited(address, now), None);
        }
        assert!(metrics.render().unwrap().contains("bans_total 0"));
    }

    #[test]
    fn exempt_address_is_not_limited_or_banned() {
        let (limits, _) = limits(|settings| {
            settings.limit_exempt = vec!["192.0.2.0/24".parse().unwrap()];
        });
        let (address, now) = (client(&limits, "192.0.2.1"), Instant::now());
        for guess in 0..10 {
            assert_eq!(limits.take_of_address(address, now), None);
            assert_eq!(limits.take_of_principal("ann", address, now), None);
            assert_eq!(limits.note_failure(address, guess, now), None);
        }
        assert!(limits.take_of_address(client(&limits, "198.51.100.1"), now).is_some());
    }

    #[test]
    fn bans_after_too_many_failures() {
        let (limits, metrics) = limits(|_| {});
        let (address, now) = (client(&limits, "192.0.2.1"), Instant::now());
        assert_eq!(limits.note_failure(address, 3, now), None);
        assert_eq!(limits.note_failure(address, 4, now), None);
        let order = limits.note_failure(address, 5, now).unwrap();
        assert_eq!(order.address, "192.0.2.1".parse::<IpAddr>().unwrap());
        assert!(metrics.render().unwrap().contains("bans_total 1"));
        assert_eq!(limits.first_ban(), Duration::from_secs(60));
    }
}
