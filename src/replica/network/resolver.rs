//! Resolves a peer's address without blocking connections on DNS.
//!
//! Lookups run in the background. A connection uses cached addresses and only waits for a lookup if
//! the cache is empty. As long as the peer responds to pings, the current address takes priority
//! over DNS results, which may be stale.
//!
//! A peer that restarts with a new IP can ping this node long before cached DNS records expire, so
//! the source IP of its pings is also a candidate. Behind NAT or a proxy, that IP is wrong. Only
//! probes (the connections that carry pings) use it until the peer has responded there.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

/// Minimum interval between lookups of the same name.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);
/// How long a connection waits for the first lookup. The lookup itself is not canceled.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long lookups must fail before that counts. Kubernetes caches the absence of a restarted pod's
/// name for 30 seconds.
const FAILURE_GRACE: Duration = Duration::from_secs(45);

/// Resolves `host:port` to socket addresses.
pub(crate) type Lookup =
    Box<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<String>>> + Send + Sync>;

pub(crate) struct Resolver {
    name: String,
    lookup: Lookup,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The result of the last successful lookup.
    resolved: Vec<String>,
    lookup_error: Option<String>,
    /// The start of the first lookup since the last successful one.
    failing_since: Option<Instant>,
    lookup_started_at: Option<Instant>,
    is_looking_up: bool,
    /// The address that pings were last sent to.
    in_use: Option<String>,
    /// The last address at which the expected peer responded.
    last_verified: Option<String>,
    /// Whether the expected peer responded to the last ping.
    is_verified: bool,
    /// The source IP of the peer's last ping, with the peer's port.
    ping_source: Option<String>,
    /// Whether `ping_source` has changed since the peer last responded. If not, it is either a known
    /// address or a proxy's.
    is_ping_source_new: bool,
    /// The address that the last probe connected to, or tried first if it never connected.
    last_probed: Option<String>,
}

impl Resolver {
    pub(crate) fn new(name: &str, lookup: Lookup) -> Arc<Self> {
        Arc::new(Self { name: name.to_owned(), lookup, state: watch::Sender::default() })
    }

    /// Returns the addresses to try in priority order, and starts a background lookup for the next
    /// connection. `is_probe` indicates that pings will verify the connection.
    pub(crate) async fn addresses(self: &Arc<Self>, is_probe: bool) -> io::Result<Vec<String>> {
        self.refresh();
        let mut changes = self.state.subscribe();
        let first_lookup = changes
            .wait_for(|state| !state.by_priority(is_probe).is_empty() || !state.is_looking_up);
        drop(tokio::time::timeout(FIRST_LOOKUP_TIMEOUT, first_lookup).await);
        let addresses = self.state.borrow().by_priority(is_probe);
        if addresses.is_empty() {
            return Err(io::Error::other(self.problem().unwrap_or_default()));
        }
        // An unresponsive address can use up the whole ping timeout, so the next probe must start
        // with a different one.
        if is_probe {
            self.state.send_modify(|state| state.last_probed = addresses.first().cloned());
        }
        Ok(addresses)
    }

    fn refresh(self: &Arc<Self>) {
        let is_due = self.state.send_if_modified(|state| {
            let is_due = !state.is_looking_up
                && state.lookup_started_at.is_none_or(|at| at.elapsed() >= LOOKUP_INTERVAL);
            if is_due {
                state.is_looking_up = true;
                state.lookup_started_at = Some(Instant::now());
                state.failing_since.get_or_insert_with(Instant::now);
            }
            is_due
        });
        if !is_due {
            return;
        }
        let resolver = Arc::clone(self);
        tokio::spawn(async move {
            let result = (resolver.lookup)(resolver.name.clone()).await;
            resolver.state.send_modify(|state| {
                state.is_looking_up = false;
                state.lookup_error = match result {
                    Ok(addresses) if addresses.is_empty() => Some("no addresses found".to_owned()),
                    Ok(addresses) => {
                        state.resolved = addresses;
                        state.failing_since = None;
                        None
                    }
                    Err(error) => Some(error.to_string()),
                };
            });
        });
    }

    /// Returns an error message if the last lookup failed or the current one is slow.
    pub(crate) fn problem(&self) -> Option<String> {
        let state = self.state.borrow();
        let is_slow = state.is_looking_up
            && state.lookup_started_at.is_some_and(|at| at.elapsed() >= LOOKUP_INTERVAL);
        match &state.lookup_error {
            Some(error) => Some(format!("DNS lookup failed: {error}")),
            None => is_slow.then(|| "DNS server is not responding".to_owned()),
        }
    }

    /// Like [`Self::problem`], but only once a new process would be unable to find the peer.
    pub(crate) fn lasting_problem(&self) -> Option<String> {
        let failing_since = self.state.borrow().failing_since?;
        if failing_since.elapsed() < FAILURE_GRACE {
            return None;
        }
        self.problem()
    }

    pub(crate) fn in_use(&self) -> Option<String> {
        self.state.borrow().in_use.clone()
    }

    pub(crate) fn set_in_use(&self, address: String) {
        self.state.send_modify(|state| {
            state.last_probed = Some(address.clone());
            state.in_use = Some(address);
        });
    }

    /// Records the source IP of a ping from the peer. Does nothing if the peer's address is a
    /// literal IP.
    pub(crate) fn set_ping_source(&self, ip: IpAddr) {
        let port = self.name.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let Some(port) = port.filter(|_| self.name.parse::<SocketAddr>().is_err()) else { return };
        let source = Some(SocketAddr::new(ip.to_canonical(), port).to_string());
        self.state.send_modify(|state| {
            if state.ping_source != source {
                (state.ping_source, state.is_ping_source_new) = (source, true);
                // Restart the rotation, which begins with the candidate.
                state.last_probed = None;
            }
        });
    }

    /// Returns whether the current address is known only as the source of the peer's pings.
    pub(crate) fn is_using_candidate(&self) -> bool {
        let state = self.state.borrow();
        state.in_use.is_some() && state.in_use == state.candidate()
    }

    /// Records whether the expected peer responded at the current address.
    pub(crate) fn set_verified(&self, is_verified: bool) {
        self.state.send_modify(|state| {
            state.is_verified = is_verified;
            if is_verified {
                state.last_verified.clone_from(&state.in_use);
                state.is_ping_source_new = false;
            }
        });
    }
}

impl State {
    /// Returns the source address of the peer's pings if it is new and not otherwise known.
    fn candidate(&self) -> Option<String> {
        let is_new = self.is_ping_source_new && self.ping_source != self.last_verified;
        self.ping_source.clone().filter(|source| is_new && !self.resolved.contains(source))
    }

    /// Orders the addresses with the current one first if it works. Otherwise, the last probed
    /// address goes last, so that every address is eventually tried first.
    fn by_priority(&self, is_probe: bool) -> Vec<String> {
        let mut addresses = Vec::from_iter(self.candidate().filter(|_| is_probe));
        addresses.extend_from_slice(&self.resolved);
        addresses.extend(self.last_verified.clone().filter(|last| !self.resolved.contains(last)));
        let pivot = if self.is_verified { &self.in_use } else { &self.last_probed };
        if let Some(position) = addresses.iter().position(|address| Some(address) == pivot.as_ref())
        {
            addresses.rotate_left(position + usize::from(!self.is_verified));
        }
        addresses
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// The delay and result of each mock lookup. An empty address list simulates a failure.
    type Dns = Arc<Mutex<(Duration, Vec<&'static str>)>>;

    fn resolver(addresses: &[&'static str]) -> (Arc<Resolver>, Dns) {
        let dns = Arc::new(Mutex::new((Duration::ZERO, addresses.to_vec())));
        let source = Arc::clone(&dns);
        let lookup: Lookup = Box::new(move |_| {
            let (delay, addresses) = source.lock().clone();
            Box::pin(async move {
                tokio::time::sleep(delay).await;
                if addresses.is_empty() {
                    return Err(io::Error::other("no such host"));
                }
                Ok(addresses.into_iter().map(str::to_owned).collect())
            })
        });
        (Resolver::new("peer:1", lookup), dns)
    }

    /// Waits for another lookup to finish and returns the addresses.
    async fn refreshed(resolver: &Arc<Resolver>) -> Vec<String> {
        tokio::time::sleep(LOOKUP_INTERVAL).await;
        resolver.addresses(false).await.unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
        resolver.addresses(false).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn uses_cached_address_when_dns_fails_or_hangs() {
        let (resolver, dns) = resolver(&["a"]);
        assert_eq!(resolver.addresses(false).await.unwrap(), ["a"]);
        *dns.lock() = (Duration::ZERO, vec![]);
        assert_eq!(refreshed(&resolver).await, ["a"]);
        assert_eq!(resolver.problem().unwrap(), "DNS lookup failed: no such host");

        *dns.lock() = (Duration::from_secs(60), vec!["b"]);
        tokio::time::sleep(LOOKUP_INTERVAL).await;
        let started_at = Instant::now();
        assert_eq!(resolver.addresses(false).await.unwrap(), ["a"]);
        assert_eq!(started_at.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_first_lookup_completes_in_background() {
        let (resolver, dns) = resolver(&["a"]);
        dns.lock().0 = Duration::from_secs(5);
        let error = resolver.addresses(false).await.unwrap_err();
        assert_eq!(error.to_string(), "DNS server is not responding");
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(resolver.addresses(false).await.unwrap(), ["a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn switches_address_only_after_failed_ping() {
        let (resolver, dns) = resolver(&["a"]);
        resolver.set_in_use("a".into());
        resolver.set_verified(true);
        dns.lock().1 = vec!["b"];
        assert_eq!(refreshed(&resolver).await, ["a", "b"]);
        resolver.set_verified(false);
        assert_eq!(refreshed(&resolver).await, ["b", "a"]);
        resolver.set_in_use("b".into());
        assert_eq!(refreshed(&resolver).await, ["a", "b"], "the record may be stale");
    }

    async fn probe(resolver: &Arc<Resolver>) -> Vec<String> {
        resolver.addresses(true).await.unwrap()
    }

    /// Returns a resolver whose peer responds at the address "old".
    async fn verified() -> Arc<Resolver> {
        let (resolver, _) = resolver(&["old"]);
        resolver.set_in_use(probe(&resolver).await.remove(0));
        resolver.set_verified(true);
        resolver
    }

    const SOURCE: &str = "192.0.2.7:1";

    fn receive_ping(resolver: &Resolver) {
        resolver.set_ping_source("::ffff:192.0.2.7".parse().unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn uses_ping_source_while_dns_is_stale() {
        let resolver = verified().await;
        resolver.set_verified(false);
        receive_ping(&resolver);
        assert_eq!(refreshed(&resolver).await, ["old"], "only probes use an unverified source");
        assert_eq!(probe(&resolver).await, [SOURCE, "old"]);
        resolver.set_in_use(SOURCE.into());
        assert!(resolver.is_using_candidate());
        resolver.set_verified(true);
        assert!(!resolver.is_using_candidate());
        assert_eq!(refreshed(&resolver).await, [SOURCE, "old"]);
    }

    #[tokio::test(start_paused = true)]
    async fn uses_ping_source_when_name_does_not_resolve() {
        let (resolver, _) = resolver(&[]);
        resolver.addresses(true).await.unwrap_err();
        receive_ping(&resolver);
        assert_eq!(probe(&resolver).await, [SOURCE]);
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_addresses_do_not_starve_others() {
        let (resolver, _) = resolver(&["a", "b"]);
        assert_eq!(probe(&resolver).await[0], "a");
        for expected in [SOURCE, "a", "b", SOURCE] {
            receive_ping(&resolver);
            assert_eq!(probe(&resolver).await[0], expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn discards_ping_source_once_peer_responds_elsewhere() {
        let resolver = verified().await;
        receive_ping(&resolver);
        assert_eq!(probe(&resolver).await[0], "old");
        resolver.set_verified(true);
        resolver.set_verified(false);
        receive_ping(&resolver);
        assert_eq!(probe(&resolver).await, ["old"]);
    }

    #[tokio::test(start_paused = true)]
    async fn ignores_ping_source_for_literal_ip() {
        for address in ["192.0.2.1:1", "[2001:db8::1]:1"] {
            let resolver =
                Resolver::new(address, Box::new(|name| Box::pin(async { Ok(vec![name]) })));
            receive_ping(&resolver);
            assert_eq!(probe(&resolver).await, [address]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rotates_through_all_addresses() {
        let (resolver, _) = resolver(&["a", "b", "c"]);
        for expected in ["a", "b", "c", "a"] {
            let first = resolver.addresses(false).await.unwrap().remove(0);
            assert_eq!(first, expected);
            resolver.set_in_use(first);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_failure_is_reported_although_the_cache_works() {
        let (resolver, dns) = resolver(&["a:1"]);
        let after = async |time| {
            tokio::time::sleep(time).await;
            assert_eq!(resolver.addresses(false).await.unwrap(), ["a:1"]);
            tokio::time::sleep(LOOKUP_INTERVAL).await;
            resolver.lasting_problem()
        };
        assert_eq!(after(Duration::ZERO).await, None);
        dns.lock().1.clear();
        assert_eq!(after(FAILURE_GRACE).await, None);
        assert!(after(FAILURE_GRACE).await.unwrap().contains("DNS lookup failed"));
        dns.lock().1.push("a:1");
        assert_eq!(after(Duration::ZERO).await, None);
    }
}
