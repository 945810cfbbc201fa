//! Client options. The defaults are suitable for a single-region cluster.

use std::path::PathBuf;
use std::time::Duration;

use crate::tls::TlsOptions;
use crate::token::Token;

/// Upper bound for all durations. Adding [`Duration::MAX`] to an `Instant` would overflow.
const TIME_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Options for a [`crate::Client`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// The timeout for a call, including retries. Defaults to 15 seconds, which is longer than a
    /// leader election.
    pub timeout: Duration,
    /// How long an attempt may go without receiving data before it is abandoned. A response can
    /// take longer as long as data keeps arriving. Defaults to 4 seconds.
    pub attempt_timeout: Duration,
    /// The timeout for opening a connection. Defaults to 1 second.
    pub connect_timeout: Duration,
    /// Whether calls keep retrying unreachable nodes until the timeout, instead of failing
    /// immediately. Defaults to `true`.
    pub wait_for_ready: bool,
    /// Whether cached reads wait for the highest revision this client has seen, which guarantees
    /// that it reads its own writes. Defaults to `true`.
    pub session: bool,
    /// Whether to send writes directly to the leader. If disabled, writes go to any node, which
    /// forwards them. Defaults to `true`.
    pub follow_leader: bool,
    /// Whether to balance reads across all cluster members, rather than only the configured
    /// endpoints. Requires [`Options::follow_leader`]. Defaults to `true`.
    pub follow_members: bool,
    /// How often to refresh the member list. The minimum is 10 ms. Defaults to 30 seconds.
    pub members_interval: Duration,
    /// The session's initial revision. Set this to another process's [`crate::Client::revision`] to
    /// continue its session. Defaults to 0.
    pub starting_revision: u64,
    /// TLS options. If unset, the client reads `LLM_CONFIG_TLS_CA`, `LLM_CONFIG_TLS_CERT` and
    /// `LLM_CONFIG_TLS_KEY`. Without those, [`TlsOptions::default`] is used for `https://`
    /// endpoints, and TLS is disabled otherwise.
    pub tls: Option<TlsOptions>,
    /// The access token, if any.
    pub token: Option<Token>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(15),
            attempt_timeout: Duration::from_secs(4),
            connect_timeout: Duration::from_secs(1),
            wait_for_ready: true,
            session: true,
            follow_leader: true,
            follow_members: true,
            members_interval: Duration::from_secs(30),
            starting_revision: 0,
            tls: None,
            token: None,
        }
    }
}

/// Generates a setter for each field.
macro_rules! setters {
    ($($name:ident: $type:ty,)*) => {$(
        #[doc = concat!("Sets [`Options::", stringify!($name), "`].")]
        #[must_use]
        pub fn $name(mut self, $name: $type) -> Self {
            self.$name = $name;
            self
        }
    )*};
}

impl Options {
    setters! {
        timeout: Duration,
        attempt_timeout: Duration,
        connect_timeout: Duration,
        wait_for_ready: bool,
        session: bool,
        follow_leader: bool,
        follow_members: bool,
        members_interval: Duration,
        starting_revision: u64,
    }

    /// Clamps all durations so that adding them to an `Instant` can't overflow.
    pub(crate) fn bounded(mut self) -> Self {
        for time in [
            &mut self.timeout,
            &mut self.attempt_timeout,
            &mut self.connect_timeout,
            &mut self.members_interval,
        ] {
            *time = TIME_MAX.min(*time);
        }
        self
    }

    /// Sets [`Options::tls`]. Endpoints without a scheme then default to `https://`, and `http://`
    /// endpoints are rejected.
    #[must_use]
    pub fn tls(mut self, tls: TlsOptions) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets [`Options::token`] from a string. Use TLS to protect the token in transit.
    #[must_use]
    pub fn token(mut self, text: impl Into<String>) -> Self {
        self.token = Some(Token::text(text.into()));
        self
    }

    /// Sets [`Options::token`] from a file. The file is reloaded when it changes.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(Token::file(path.into()));
        self
    }
}
