//! Caches an issuer's key set. The set is refreshed periodically, and when a token has an unknown
//! key ID, so that a rotated key works on first use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use llm_config_settings::JwtSettings;
use parking_lot::RwLock;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};

use super::JwtError;
use super::keys::KeySet;
use super::source::{self, Source, Stamp};
use super::unverified::Unverified;

/// Limits the requests that wait for one issuer, since they are not authenticated yet.
pub(super) const WAITERS_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
pub(super) struct Intervals {
    pub(super) refresh: Duration,
    /// The delay after a failed fetch.
    pub(super) retry: Duration,
    /// The minimum time between a fetch and one that an unknown key ID triggers.
    pub(super) on_demand: Duration,
    /// How often to check whether a refresh is due.
    pub(super) poll: Duration,
}

pub(super) const INTERVALS: Intervals = Intervals {
    refresh: Duration::from_secs(300),
    retry: Duration::from_secs(10),
    on_demand: Duration::from_secs(2),
    poll: Duration::from_secs(5),
};

/// Receives the result of each attempt to load a key set.
pub trait RefreshObserver: Send + Sync + 'static {
    fn keys_refreshed(&self, succeeded: bool);
}

pub(super) struct KeyCache {
    issuer_name: String,
    source: Source,
    keys: RwLock<Arc<KeySet>>,
    /// Locked for the duration of a fetch.
    state: Mutex<RefreshState>,
    is_failing: AtomicBool,
    waiters: Semaphore,
    intervals: Intervals,
    observer: Arc<dyn RefreshObserver>,
}

#[derive(Default)]
struct RefreshState {
    /// The start of the last fetch, even if it was canceled.
    attempted_at: Option<Instant>,
    /// The start of the last successful fetch.
    current_at: Option<Instant>,
    stamp: Option<Stamp>,
}

impl KeyCache {
    pub(super) fn new(
        settings: &JwtSettings,
        observer: Arc<dyn RefreshObserver>,
        intervals: Intervals,
    ) -> Result<Self, String> {
        let source = Source::new(settings)?;
        let (mut state, mut keys) = (RefreshState::default(), KeySet::default());
        if let Source::File(path) = &source {
            state.stamp = source::stamp(path);
            keys = source::read_now(path)
                .and_then(|text| KeySet::parse(&text))
                .map_err(|reason| format!("{} {source}: {reason}", settings.option("keys")))?;
            observer.keys_refreshed(true);
        }
        Ok(Self {
            issuer_name: settings.name.clone(),
            source,
            keys: RwLock::new(Arc::new(keys)),
            state: Mutex::new(state),
            is_failing: AtomicBool::new(false),
            waiters: Semaphore::new(WAITERS_MAX),
            intervals,
            observer,
        })
    }

    pub(super) fn current(&self) -> Arc<KeySet> {
        Arc::clone(&self.keys.read())
    }

    /// Returns a key set that has the token's key. A key is only reported as unknown if it is
    /// missing from a set that was fetched after the token arrived.
    pub(super) async fn for_token(&self, token: &Unverified<'_>) -> Result<Arc<KeySet>, JwtError> {
        let cached = || {
            let keys = self.current();
            keys.find(token.key_id(), token.algorithm)?;
            Ok(keys)
        };
        let unavailable = match cached() {
            Err(JwtError::KeyUnknown) => JwtError::KeyPending,
            Err(JwtError::NoKeys) => JwtError::NoKeys,
            result => return result,
        };
        // During an outage, fail immediately and leave the retries to `run`.
        if self.is_failing() {
            return Err(unavailable);
        }
        let arrived_at = Some(Instant::now());
        let _permit = self.waiters.try_acquire().map_err(|_| unavailable)?;
        let mut state = self.state.lock().await;
        if cached().is_err() && state.current_at < arrived_at && !self.is_failing() {
            if let Some(at) = state.attempted_at {
                sleep_until(at + self.intervals.on_demand).await;
            }
            self.refresh(&mut state).await;
        }
        cached().map_err(|error| if self.is_failing() { unavailable } else { error })
    }

    /// Refreshes the key set forever.
    pub(super) async fn run(&self) {
        let Intervals { refresh, retry, poll, .. } = self.intervals;
        loop {
            let mut state = self.state.lock().await;
            let is_older = |age| state.attempted_at.is_none_or(|at| at.elapsed() >= age);
            let is_due = match &self.source {
                _ if self.is_failing() => is_older(retry),
                Source::File(path) => source::stamp_of(path).await != state.stamp,
                Source::Url(..) | Source::Issuer(_) => is_older(refresh),
            };
            if is_due {
                self.refresh(&mut state).await;
            }
            drop(state);
            sleep(poll).await;
        }
    }

    fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    async fn refresh(&self, state: &mut RefreshState) {
        state.attempted_at = Some(Instant::now());
        // Stat a file before reading it so that the next poll detects a concurrent modification.
        let stamp = match &self.source {
            Source::File(path) => source::stamp_of(path).await,
            Source::Url(..) | Source::Issuer(_) => None,
        };
        let keys = self.source.read().await.and_then(|text| KeySet::parse(&text));
        self.is_failing.store(keys.is_err(), Ordering::Relaxed);
        self.observer.keys_refreshed(keys.is_ok());
        match keys {
            Ok(keys) => {
                *self.keys.write() = Arc::new(keys);
                (state.current_at, state.stamp) = (state.attempted_at, stamp);
            }
            Err(reason) => tracing::warn!(
                issuer = self.issuer_name,
                source = %self.source,
                known = self.keys.read().len(),
                "failed to refresh the issuer's key set: {reason}; continuing with the previous keys"
            ),
        }
    }
}
