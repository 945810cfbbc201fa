//! The pool of peer connections shared by all outgoing RPCs.
//!
//! Pings keep the control connection to each member open, so an election doesn't have to wait for a
//! DNS lookup or a handshake. A connection to the wrong node looks healthy at the HTTP/2 level, so
//! it has to be dropped explicitly.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use llm_config_proto::internal::replication_client::ReplicationClient;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Code;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::Service;

use super::peer_tls;
use super::resolver::Resolver;
use crate::config::Tuning;
use crate::local::Secure;
use crate::platform;

/// Maximum size of a message between nodes. This is larger than any payload limit.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// HTTP/2 ping interval. Pings let an idle connection detect a dead peer (see `platform::connect`).
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// A ping can be queued behind in-flight data. Two 4 MiB windows take 7 seconds at 10 Mbit/s.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const STREAM_WINDOW_BYTES: u32 = 2 << 20;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Idle timeout for connections to nodes that are not members.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type PeerClient = ReplicationClient<PeerChannel>;

/// The traffic class of a connection. Each peer has one connection per class, so that small
/// messages are never queued behind large ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Heartbeats, votes and pings.
    Control,
    Append,
    Snapshot,
    /// Forwarded writes and other calls made on behalf of clients.
    Request,
}

impl std::fmt::Display for Purpose {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Control => "control",
            Self::Append => "append",
            Self::Snapshot => "snapshot",
            Self::Request => "request",
        })
    }
}

/// A failed link check, and its cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkProblem {
    #[error("new connections fail ({0}); check the firewall and the peer certificates")]
    NewConnections(String),
    #[error("small messages arrive, but large ones don't ({0}); check the MTU")]
    LargeMessages(String),
}

/// The current errors of one peer, from most to least informative. Each starts with the address.
#[derive(Default)]
struct Errors {
    ping: Option<String>,
    /// See `cluster::links`.
    link_check: Option<String>,
    drops_large_messages: bool,
    /// Cached addresses keep working, so this only matters to the next process.
    dns: Option<String>,
    calls: Option<FailedCalls>,
    /// When the last failure of a forwarded write expires.
    forward_failing_until: Option<Instant>,
}

/// A series of failed calls on connections other than the control connection.
struct FailedCalls {
    last_error: String,
    expires_at: Instant,
    /// The first failure after this time is logged. `None` once it has been.
    log_after: Option<Instant>,
}

impl Errors {
    fn recent_call(&self) -> Option<&String> {
        let calls = self.calls.as_ref()?;
        (Instant::now() < calls.expires_at).then_some(&calls.last_error)
    }

    /// Adds a failure to the current series, or starts a new one. Returns whether to log it.
    fn add_call(&mut self, mut failure: FailedCalls, now: Instant) -> bool {
        if let Some(series) = &self.calls
            && now < series.expires_at
        {
            failure.log_after = series.log_after;
        }
        let should_log = failure.log_after.take_if(|time| *time <= now).is_some();
        self.calls = Some(failure);
        should_log
    }
}

/// Links and their last-used times, keyed by node ID and address.
type Links = BTreeMap<(u64, String), (Arc<Link>, Instant)>;

pub(crate) struct Connections {
    secure: Option<Arc<Secure>>,
    connect_timeout: Duration,
    /// How long a failed call is reported. A lasting fault fails again sooner than this.
    call_error_lifetime: Duration,
    links: Mutex<Links>,
    errors: Mutex<BTreeMap<u64, Errors>>,
}

impl Connections {
    pub(crate) fn new(secure: Option<Arc<Secure>>, tuning: &Tuning) -> Self {
        Self {
            secure,
            connect_timeout: tuning.election_timeout_min,
            call_error_lifetime: tuning.progress_timeout() * 2,
            links: Mutex::default(),
            errors: Mutex::default(),
        }
    }

    pub(crate) fn link(&self, target: u64, address: &str) -> Arc<Link> {
        let new_link = || {
            let dialer = Dialer {
                target,
                address: address.to_owned(),
                resolver: Resolver::new(
                    address,
                    Box::new(|name| Box::pin(platform::resolve(name))),
                ),
                secure: self.secure.clone(),
                timeout: self.connect_timeout,
            };
            Arc::new(Link { dialer: Arc::new(dialer), channels: Mutex::default() })
        };
        let now = Instant::now();
        let mut links = self.links.lock();
        let (link, used_at) =
            links.entry((target, address.to_owned())).or_insert_with(|| (new_link(), now));
        *used_at = now;
        Arc::clone(link)
    }

    /// Records the source IP of a ping from the node that this node dials at `address`.
    pub(crate) fn record_ping_source(&self, node_id: u64, address: &str, ip: IpAddr) {
        if let Some((link, _)) = self.links.lock().get(&(node_id, address.to_owned())) {
            link.dialer.resolver.set_ping_source(ip);
        }
    }

    /// Records the result of a ping.
    pub(crate) fn pinged(&self, link: &Link, error: Option<&str>) {
        let Dialer { target, address, resolver, .. } = &*link.dialer;
        resolver.set_verified(error.is_none());
        let Some(error) = error else {
            self.errors.lock().entry(*target).or_default().ping = None;
            return;
        };
        // A leader otherwise keeps its connection after a timeout, but this one may lead to a proxy
        // that never responds.
        if resolver.is_using_candidate() {
            link.reset(Purpose::Control);
        }
        let dns_problem = resolver.problem().filter(|problem| !error.contains(problem));
        let dns_problem = dns_problem.map_or_else(String::new, |problem| format!(" ({problem})"));
        // An unreachable peer explains every other error.
        let ping = Some(format!("{address}: {error}{dns_problem}"));
        self.errors.lock().insert(*target, Errors { ping, ..Errors::default() });
    }

    pub(crate) fn is_ping_failing(&self, id: u64) -> bool {
        self.errors.lock().get(&id).is_some_and(|errors| errors.ping.is_some())
    }

    /// Records the result of a link check.
    pub(crate) fn set_link_problem(&self, link: &Link, problem: Option<&LinkProblem>) {
        let Dialer { target, address, resolver, .. } = &*link.dialer;
        let mut errors = self.errors.lock();
        let errors = errors.entry(*target).or_default();
        errors.dns = resolver.lasting_problem().map(|problem| format!("{address}: {problem}"));
        errors.drops_large_messages = matches!(problem, Some(LinkProblem::LargeMessages(_)));
        errors.link_check = problem.map(|problem| format!("{address}: {problem}"));
    }

    /// Records a failed call to a peer that responds to pings, and logs a lasting series once.
    pub(crate) fn call_failed(&self, link: &Link, purpose: Purpose, error: &str) {
        let Dialer { target, address, .. } = &*link.dialer;
        let mut errors = self.errors.lock();
        let Some(errors) = errors.get_mut(target).filter(|errors| errors.ping.is_none()) else {
            return;
        };
        let now = Instant::now();
        let expires_at = now + self.call_error_lifetime;
        if purpose == Purpose::Request {
            errors.forward_failing_until = Some(expires_at);
        }
        let failure = FailedCalls {
            last_error: format!("{address}: {purpose} connection: {error}"),
            expires_at,
            // Calls also fail when a peer restarts, until a failed ping ends the series.
            log_after: Some(now + self.call_error_lifetime / 2),
        };
        if errors.add_call(failure, now) {
            tracing::warn!(
                peer = target,
                address,
                reason = error,
                "calls on the {purpose} connection keep failing"
            );
        }
    }

    /// Returns whether writes for node `id` are failing, and a new connection wouldn't help.
    pub(crate) fn cannot_forward_to(&self, id: u64) -> bool {
        self.errors.lock().get(&id).is_some_and(|errors| {
            let is_failing =
                errors.forward_failing_until.is_some_and(|until| Instant::now() < until);
            is_failing && errors.link_check.is_some()
        })
    }

    /// Returns the peers that no large message reaches, even on an open connection.
    pub(crate) fn dropping_large_messages(&self) -> BTreeSet<u64> {
        let errors = self.errors.lock();
        errors.iter().filter(|(_, errors)| errors.drops_large_messages).map(|(id, _)| *id).collect()
    }

    /// Returns the most informative error for each peer that has one.
    pub(crate) fn errors(&self) -> BTreeMap<u64, String> {
        let best = |(id, errors): (&u64, &Errors)| {
            let error = errors.ping.as_ref().or(errors.link_check.as_ref());
            Some((*id, error.or(errors.recent_call())?.clone()))
        };
        self.errors.lock().iter().filter_map(best).collect()
    }

    /// Returns the peers that respond to pings, but fail their link check.
    pub(crate) fn link_problems(&self) -> BTreeMap<u64, String> {
        let errors = self.errors.lock();
        errors.iter().filter_map(|(id, errors)| Some((*id, errors.link_check.clone()?))).collect()
    }

    pub(crate) fn dns_problems(&self) -> BTreeMap<u64, String> {
        let errors = self.errors.lock();
        errors.iter().filter_map(|(id, errors)| Some((*id, errors.dns.clone()?))).collect()
    }

    /// Drops the errors and idle connections of nodes that are not members.
    pub(crate) fn prune(&self, members: &BTreeSet<u64>) {
        self.errors.lock().retain(|id, _| members.contains(id));
        let mut links = self.links.lock();
        links.retain(|(id, _), (_, used_at)| {
            members.contains(id) || used_at.elapsed() < IDLE_TIMEOUT
        });
    }
}

/// The set of connections to one node at one address.
pub(crate) struct Link {
    dialer: Arc<Dialer>,
    /// Each channel and its ID.
    channels: Mutex<BTreeMap<Purpose, (Channel, u64)>>,
}

impl Link {
    /// Returns a client that connects lazily, reusing an open connection if there is one. Fails if
    /// the address is malformed.
    pub(crate) fn client(self: &Arc<Self>, purpose: Purpose) -> Result<PeerClient, String> {
        let mut channels = self.channels.lock();
        let (channel, _) = match channels.get(&purpose) {
            Some(channel) => channel,
            None => {
                static NEXT_ID: AtomicU64 = AtomicU64::new(0);
                let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
                channels.entry(purpose).or_insert((self.dialer.channel(purpose)?, id))
            }
        };
        let channel = PeerChannel { channel: channel.clone(), link: Arc::clone(self), purpose };
        Ok(ReplicationClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Returns a value that changes when the connection for `purpose` is reset.
    fn connection_id(&self, purpose: Purpose) -> Option<u64> {
        self.channels.lock().get(&purpose).map(|(_, id)| *id)
    }

    /// Returns a link to the same peer with its own connections, which close when it is dropped.
    pub(crate) fn unshared(&self) -> Arc<Self> {
        Arc::new(Self { dialer: Arc::clone(&self.dialer), channels: Mutex::default() })
    }

    /// Forces subsequent calls to open new connections. In-flight calls are not interrupted.
    pub(crate) fn disconnect(&self) {
        self.channels.lock().clear();
    }

    /// Forces subsequent calls for `purpose` to open a new connection.
    pub(crate) fn reset(&self, purpose: Purpose) {
        self.channels.lock().remove(&purpose);
    }

    /// Returns whether the peer's host is reachable but nothing is listening at the current
    /// address.
    pub(crate) async fn is_refused(&self) -> bool {
        let Some(address) = self.dialer.resolver.in_use() else { return false };
        let result = platform::connect(&address, self.dialer.timeout).await;
        result.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// The connection that a long-lived stream was opened on. Resetting a connection doesn't interrupt
/// its streams, so each stream must notice the replacement and reopen.
#[derive(Clone)]
pub(crate) struct StreamConnection {
    link: Arc<Link>,
    purpose: Purpose,
    id: Option<u64>,
}

impl StreamConnection {
    /// Returns the connection that [`Link::client`] has just used for `purpose`.
    pub(crate) fn current(link: Arc<Link>, purpose: Purpose) -> Self {
        let id = link.connection_id(purpose);
        Self { link, purpose, id }
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.link
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.link.connection_id(self.purpose) != self.id
    }
}

/// A channel that removes itself from its link if the remote end is not the expected node.
pub(crate) struct PeerChannel {
    channel: Channel,
    link: Arc<Link>,
    purpose: Purpose,
}

impl Service<http::Request<Body>> for PeerChannel {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (response, link, purpose) =
            (self.channel.call(request), Arc::clone(&self.link), self.purpose);
        Box::pin(async move {
            let response = response.await?;
            // The wrong node fails the identity check, and an unrelated service returns
            // `Unimplemented`.
            let code = response.headers().get("grpc-status");
            let code = code.map(|code| Code::from_bytes(code.as_bytes()));
            if !response.status().is_success()
                || matches!(code, Some(Code::FailedPrecondition | Code::Unimplemented))
            {
                link.reset(purpose);
            }
            Ok(response)
        })
    }
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Opens connections to a single node.
struct Dialer {
    target: u64,
    address: String,
    resolver: Arc<Resolver>,
    secure: Option<Arc<Secure>>,
    /// TCP connect timeout per IP address, excluding the DNS lookup.
    timeout: Duration,
}

impl Dialer {
    fn channel(self: &Arc<Self>, purpose: Purpose) -> Result<Channel, String> {
        // Use the `http` scheme even with TLS, because the connector performs the handshake.
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address))
            .map_err(|error| format!("invalid address {}: {error}", self.address))?
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let dialer = Arc::clone(self);
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let dialer = Arc::clone(&dialer);
            async move { dialer.dial(purpose).await.map(TokioIo::new) }
        })))
    }

    async fn dial(&self, purpose: Purpose) -> io::Result<Box<dyn Socket>> {
        let mut first_error = None;
        // Pings only verify the address of the control connection.
        let is_probe = purpose == Purpose::Control;
        for address in self.resolver.addresses(is_probe).await? {
            match self.connect(&address).await {
                Ok(socket) => {
                    if is_probe {
                        self.resolver.set_in_use(address);
                    }
                    return Ok(socket);
                }
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Socket>> {
        let socket = platform::connect(address, self.timeout).await?;
        let Some(secure) = &self.secure else { return Ok(Box::new(socket)) };
        // The TLS handshake takes up to two round trips, plus CPU time on both sides.
        let handshake = peer_tls::connect(secure, self.target, &self.address, socket);
        Ok(Box::new(tokio::time::timeout(self.timeout * 2, handshake).await??))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times of the failures that are logged, in seconds.
    fn logged(failures: &[u64]) -> Vec<u64> {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut errors = Errors::default();
        let mut logged = Vec::new();
        for &time in failures {
            let failure = FailedCalls {
                last_error: String::new(),
                expires_at: at(time + 10),
                log_after: Some(at(time + 5)),
            };
            if errors.add_call(failure, at(time)) {
                logged.push(time);
            }
        }
        logged
    }

    #[test]
    fn brief_call_failures_are_not_logged() {
        assert!(logged(&[0, 0, 1, 60, 61]).is_empty());
    }

    #[test]
    fn lasting_call_failures_are_logged_once_per_series() {
        assert_eq!(logged(&[0, 3, 6, 9, 18, 27, 60, 66, 69]), [6, 66]);
    }
}
