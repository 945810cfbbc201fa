//! Reloads certificates when their files change.
//!
//! The files are polled, which works on every file system and mount type. A change is only applied
//! once two consecutive polls see the same contents, because the certificate and key are separate
//! files that can't be replaced atomically.
//!
//! A replacement is rejected if it fails a test that the working certificate passes. Other failures
//! don't count, because peers and clients may trust a CA that this node doesn't, or use another name.

use std::fmt;
use std::hash::RandomState;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::time::MissedTickBehavior;

use super::audience::{Results, Test};
use super::error::TlsError;
use super::material::{Contents, FileSet, Material};
use super::names::CertificateInfo;

/// The polling interval. A rotated certificate takes effect after two polls.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Builds a `T` from parsed certificates and keys.
type Builder<T> = Box<dyn Fn(Material) -> Result<Built<T>, TlsError> + Send + Sync>;

pub(crate) struct Built<T> {
    pub(crate) config: T,
    pub(crate) tests: Results,
}

/// A TLS configuration that is rebuilt when its files change.
pub struct Reloading<T> {
    set: FileSet,
    build: Builder<T>,
    current: RwLock<Arc<Current<T>>>,
    fingerprints: Mutex<Fingerprints>,
    /// Why the files are not in use, if the last reload failed.
    reload_error: Mutex<Option<String>>,
    hasher: RandomState,
    reloads_ok: AtomicU64,
    reloads_failed: AtomicU64,
}

struct Current<T> {
    built: Built<T>,
    info: CertificateInfo,
    first_to_expire: CertificateInfo,
    later_issuer: Option<CertificateInfo>,
}

impl<T> Current<T> {
    /// Returns why `replacement` would lock out someone who accepts this certificate.
    fn regression(&self, replacement: &Self) -> Option<String> {
        if self.info.validity_error().is_some() {
            return None;
        }
        if let Some(reason) = replacement.info.validity_error() {
            return Some(reason);
        }
        let mut passed = self.built.tests.iter().filter(|(_, result)| result.is_ok());
        passed.find_map(|(test, _)| replacement.failure(test)).cloned()
    }

    fn failure(&self, test: &Test) -> Option<&String> {
        let (_, result) = self.built.tests.iter().find(|(other, _)| other == test)?;
        result.as_ref().err()
    }

    fn warn_if_flawed(&self, set: &FileSet) {
        let file = &set.identity.certificate;
        if let Some(reason) = self.info.validity_error() {
            tracing::warn!(
                "{file}: {reason}; peers will reject it until the certificate and key files are replaced (no restart needed)"
            );
        } else if let Some(reason) = self.failure(&Test::Chain) {
            tracing::warn!("{file}: {reason}");
        }
    }
}

/// Fingerprints of the files' contents.
struct Fingerprints {
    /// The contents of the last load attempt, whether or not it succeeded.
    tried: u64,
    /// The contents seen by the last poll.
    last: u64,
}

/// Certificate reload counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reloads {
    /// The number of successful reloads.
    pub ok: u64,
    /// The number of failed reloads. The previous certificate stays in use after a failure.
    pub failed: u64,
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").field("files", &self.set.identity).finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> Reloading<T> {
    pub(crate) fn load(
        set: FileSet,
        build: impl Fn(Material) -> Result<Built<T>, TlsError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TlsError> {
        let hasher = RandomState::new();
        let contents = set.read();
        let fingerprint = contents.fingerprint(&hasher);
        let current = build_current(&set, contents, &build)?;
        Ok(Arc::new(Self {
            set,
            build: Box::new(build),
            current: RwLock::new(Arc::new(current)),
            fingerprints: Mutex::new(Fingerprints { tried: fingerprint, last: fingerprint }),
            reload_error: Mutex::default(),
            hasher,
            reloads_ok: AtomicU64::new(0),
            reloads_failed: AtomicU64::new(0),
        }))
    }

    /// Polls the files and reloads them on change until `closing` completes.
    pub async fn watch(self: Arc<Self>, closing: impl Future<Output = ()>) {
        self.watch_every(POLL_INTERVAL, closing).await;
    }

    pub(crate) async fn watch_every(
        self: Arc<Self>,
        interval: Duration,
        closing: impl Future<Output = ()>,
    ) {
        // Loading stays silent, so that the restart check can repeat it.
        self.current.read().warn_if_flawed(&self.set);
        tokio::pin!(closing);
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = &mut closing => return,
                _ = ticks.tick() => {}
            }
            let this = Arc::clone(&self);
            // File reads can block on a slow disk.
            if let Err(error) = tokio::task::spawn_blocking(move || this.poll()).await {
                tracing::error!(%error, "{}: failed to poll certificate files", self.set.identity.certificate);
            }
        }
    }

    /// Checks the files once, and reloads them if they have changed and are stable.
    pub(crate) fn poll(&self) {
        let contents = self.set.read();
        let fingerprint = contents.fingerprint(&self.hasher);
        let mut history = self.fingerprints.lock();
        let is_stable = fingerprint == history.last;
        history.last = fingerprint;
        let is_new = fingerprint != history.tried;
        // Retry a failed reload, because a certificate can become valid without a change.
        if !is_stable || (!is_new && self.reload_error.lock().is_none()) {
            return;
        }
        history.tried = fingerprint;
        let result = self.reload(contents);
        match &result {
            Ok(()) => {
                self.reloads_ok.fetch_add(1, Ordering::Relaxed);
                tracing::info!("{}: reloaded certificate", self.set.identity.certificate);
            }
            Err(error) if is_new => {
                self.reloads_failed.fetch_add(1, Ordering::Relaxed);
                tracing::error!("failed to reload certificate; keeping the previous one: {error}");
            }
            Err(_) => {}
        }
        *self.reload_error.lock() = result.err().map(|error| error.to_string());
    }

    fn reload(&self, contents: Contents) -> Result<(), TlsError> {
        let replacement = build_current(&self.set, contents, &self.build)?;
        if let Some(reason) = self.current.read().regression(&replacement) {
            return Err(TlsError::Unusable { file: self.set.identity.certificate.clone(), reason });
        }
        replacement.warn_if_flawed(&self.set);
        *self.current.write() = Arc::new(replacement);
        Ok(())
    }

    /// Describes why a process that started with these files would not work.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        if let Some(error) = &*self.reload_error.lock() {
            return Some(error.clone());
        }
        let reason = self.current.read().info.validity_error()?;
        Some(format!("{}: {reason}", self.set.identity.certificate))
    }

    /// Returns the earliest expiry time in the current certificate's chain, including its CA, in
    /// seconds since the Unix epoch.
    #[must_use]
    pub fn expires_at_s(&self) -> i64 {
        self.current.read().first_to_expire.expires_at_s
    }

    /// Returns the validity period of the certificate that expires at [`Self::expires_at_s`].
    #[must_use]
    pub fn lifetime_s(&self) -> i64 {
        self.current.read().first_to_expire.lifetime_s()
    }

    /// Returns the expiry time and the validity period of the CA that needs a renewal first, apart
    /// from the one that [`Self::expires_at_s`] reports. A short-lived certificate would otherwise hide
    /// that CA until its last renewal.
    #[must_use]
    pub fn issuer_expiry_and_lifetime_s(&self) -> Option<(i64, i64)> {
        self.current.read().later_issuer.as_ref().map(|ca| (ca.expires_at_s, ca.lifetime_s()))
    }

    /// Returns the number of successful and failed reloads.
    #[must_use]
    pub fn reloads(&self) -> Reloads {
        Reloads {
            ok: self.reloads_ok.load(Ordering::Relaxed),
            failed: self.reloads_failed.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn with<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        let current = Arc::clone(&self.current.read());
        read(&current.built.config)
    }
}

fn build_current<T>(
    set: &FileSet,
    contents: Contents,
    build: impl Fn(Material) -> Result<Built<T>, TlsError>,
) -> Result<Current<T>, TlsError> {
    let material = set.parse(contents)?;
    let info = material.info.clone();
    let first_to_expire = material.first_to_expire.clone();
    let later_issuer = material.later_issuer.clone();
    Ok(Current { built: build(material)?, info, first_to_expire, later_issuer })
}
