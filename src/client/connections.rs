//! Connection management, including reloading of TLS certificates.

use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, Id};
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint};

use crate::error::Error;
use crate::options::Options;
use crate::tls::TlsOptions;

/// Keepalive interval and timeout, used to detect dead peers.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// A node needs one system call per HTTP/2 frame, and the default frame size is 16 KiB.
const FRAME_BYTES: u32 = 256 << 10;
/// How often to check the certificate files for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Settings shared by all connections.
#[derive(Debug)]
pub(crate) struct ConnectionSettings {
    connect_timeout: Duration,
    handshake_timeout: Duration,
    configured_tls: Option<TlsOptions>,
    /// The TLS options with all files loaded into memory.
    tls: Option<TlsOptions>,
    checked_at: Instant,
    /// The last reload error, used to avoid logging the same warning repeatedly.
    last_error: Option<String>,
}

/// The connections to a node, one per runtime. A connection only makes progress while its runtime
/// is running, so it can't be shared.
#[derive(Debug)]
pub(crate) struct Connections {
    endpoint: Endpoint,
    open: Vec<(Id, Channel)>,
}

impl ConnectionSettings {
    pub(crate) fn new(
        configured_tls: Option<TlsOptions>,
        options: &Options,
    ) -> Result<Self, Error> {
        Ok(Self {
            connect_timeout: options.connect_timeout,
            // The handshake takes several round trips, so allow extra time for slow links.
            handshake_timeout: options.attempt_timeout,
            tls: configured_tls.as_ref().map(TlsOptions::read).transpose()?,
            configured_tls,
            checked_at: Instant::now(),
            last_error: None,
        })
    }

    pub(crate) fn endpoint(&self, address: &str) -> Result<Endpoint, Error> {
        self.endpoint_with(self.tls.as_ref(), address)
    }

    fn endpoint_with(&self, tls: Option<&TlsOptions>, address: &str) -> Result<Endpoint, Error> {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).map_err(|error| {
            Error::InvalidEndpoint { endpoint: address.to_owned(), reason: error.to_string() }
        })?;
        let endpoint = match tls {
            Some(tls) => tls.secure(endpoint, self.handshake_timeout)?,
            None => endpoint,
        };
        Ok(endpoint
            .connect_timeout(self.connect_timeout)
            .tcp_nodelay(true)
            .max_frame_size(FRAME_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true))
    }

    /// Reloads the certificate files and returns whether they changed. If they are invalid, for
    /// example in the middle of a rotation, the previous certificates stay in use.
    pub(crate) fn has_new_certificates(&mut self) -> bool {
        let Some(configured_tls) =
            self.configured_tls.as_ref().filter(|configured_tls| configured_tls.has_files())
        else {
            return false;
        };
        if self.checked_at.elapsed() < CHECK_INTERVAL {
            return false;
        }
        // Blocking I/O is fine here: the files are small, local and rarely read.
        self.checked_at = Instant::now();
        let usable = configured_tls.read().and_then(|tls| {
            if self.tls.as_ref() != Some(&tls) {
                self.endpoint_with(Some(&tls), "localhost:1")?;
            }
            Ok(Some(tls))
        });
        match usable {
            Ok(tls) => {
                self.last_error = None;
                let is_new = self.tls != tls;
                self.tls = tls;
                is_new
            }
            Err(error) => {
                let message = error.to_string();
                if self.last_error.as_ref() != Some(&message) {
                    tracing::warn!(reason = %message, "failed to reload TLS certificates; keeping the previous ones");
                    self.last_error = Some(message);
                }
                false
            }
        }
    }
}

impl Connections {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, open: Vec::new() }
    }

    pub(crate) fn is_plaintext(&self) -> bool {
        self.endpoint.uri().scheme_str() == Some("http")
    }

    /// Forces later calls to open new connections. In-flight calls and streams are not affected.
    pub(crate) fn reset(&mut self) {
        self.open.clear();
    }

    /// Returns the current runtime's channel, which connects lazily.
    pub(crate) fn channel(&mut self) -> Channel {
        // Drop closed channels first, because Tokio may reuse the ID of a runtime that has shut
        // down.
        self.open.retain(|(_, channel)| is_open(channel));
        let runtime_id = Handle::current().id();
        if let Some((_, channel)) = self.open.iter().find(|(runtime, _)| *runtime == runtime_id) {
            return channel.clone();
        }
        let channel = self.endpoint.connect_lazy();
        self.open.push((runtime_id, channel.clone()));
        channel
    }
}

fn is_open(channel: &Channel) -> bool {
    let mut context = Context::from_waker(Waker::noop());
    !matches!(channel.clone().poll_ready(&mut context), Poll::Ready(Err(_)))
}
