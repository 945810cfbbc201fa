//! Tracks the secrets that a live config wants but is not allowed to reveal. No watch event announces
//! a new permission, so the config checks these secrets periodically.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::seq::IteratorRandom as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::entries::{FETCHES_MAX, layer_of};
use crate::client::Client;
use crate::secrets::is_withheld_entry;
use crate::v1::{GetRequest, ResolvedValue, WithheldSecret};

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The limit that nodes apply to a report.
const REPORTED_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Withheld {
    state: Mutex<State>,
    check_is_due: Notify,
}

#[derive(Default)]
struct State {
    secrets: BTreeSet<Address>,
    checked_at: Option<Instant>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Address {
    namespace: String,
    key: String,
    environment: String,
}

impl Withheld {
    /// Replaces the secrets and logs the new ones. Returns the list for a report.
    pub(super) fn replace(
        &self,
        denied: impl IntoIterator<Item = impl AsRef<ResolvedValue>>,
        layers: &str,
    ) -> Vec<WithheldSecret> {
        let address = |secret: &ResolvedValue| Address {
            namespace: layer_of(secret, layers).to_owned(),
            key: secret.key.clone(),
            environment: secret.source.clone(),
        };
        let secrets: BTreeSet<_> = denied.into_iter().map(|item| address(item.as_ref())).collect();
        let mut state = self.state();
        for Address { namespace, key, environment } in secrets.difference(&state.secrets) {
            tracing::warn!(%namespace, %key, %environment, "not allowed to reveal a secret; leaving it out of the values");
        }
        state.secrets = secrets;
        let reported = state.secrets.iter().take(REPORTED_MAX);
        reported
            .map(|item| WithheldSecret { namespace: item.namespace.clone(), key: item.key.clone() })
            .collect()
    }

    /// Makes a check due at the next bookmark.
    pub(super) fn on_reconnect(&self) {
        self.state().checked_at = None;
    }

    pub(super) fn on_bookmark(&self) {
        let mut state = self.state();
        let is_due = state.checked_at.is_none_or(|time| time.elapsed() >= CHECK_INTERVAL);
        if is_due && !state.secrets.is_empty() {
            state.checked_at = Some(Instant::now());
            self.check_is_due.notify_one();
        }
    }

    /// Waits until a check reveals one of the secrets.
    pub(super) async fn granted(&self, client: &Client) {
        loop {
            self.check_is_due.notified().await;
            for request in self.samples() {
                if client.get(request).await.is_ok_and(|entry| !is_withheld_entry(&entry)) {
                    return;
                }
            }
        }
    }

    /// Returns one request per namespace and environment, which is the scope of a permission.
    fn samples(&self) -> Vec<GetRequest> {
        let state = self.state();
        let scopes: BTreeMap<_, _> =
            state.secrets.iter().map(|item| ((&item.namespace, &item.environment), item)).collect();
        let requests = scopes.into_values().map(|secret| GetRequest {
            namespace: secret.namespace.clone(),
            key: secret.key.clone(),
            environment: secret.environment.clone(),
            reveal: true,
            ..Default::default()
        });
        // A random sample eventually covers every scope.
        requests.choose_multiple(&mut rand::rng(), FETCHES_MAX)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
