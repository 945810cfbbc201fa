//! Notifies the open watches whose permissions depend on a changed record.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use llm_config_domain::access_index::Dependency;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct Subscribers {
    /// Keyed by the dependency's hash and the subscription's ID. A hash collision only causes an
    /// unnecessary check.
    senders: Mutex<BTreeMap<(u64, u64), watch::Sender<()>>>,
    hasher: RandomState,
    next_id: AtomicU64,
}

impl Subscribers {
    pub(super) fn subscribe(self: &Arc<Self>) -> (Subscription, watch::Receiver<()>) {
        let (sender, receiver) = watch::channel(());
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        (Subscription { subscribers: Arc::clone(self), id, sender, hashes: Vec::new() }, receiver)
    }

    pub(super) fn notify(&self, dependency: Dependency<'_>) {
        let hash = self.hasher.hash_one(dependency);
        for (_, sender) in self.senders.lock().range((hash, 0)..=(hash, u64::MAX)) {
            sender.send_replace(());
        }
    }

    pub(super) fn notify_all(&self) {
        self.senders.lock().values().for_each(|sender| sender.send_replace(()));
    }
}

pub(super) struct Subscription {
    subscribers: Arc<Subscribers>,
    id: u64,
    sender: watch::Sender<()>,
    hashes: Vec<u64>,
}

impl Subscription {
    /// Atomically replaces the dependencies with those that `list` visits.
    pub(super) fn replace(&mut self, list: impl FnOnce(&mut dyn FnMut(Dependency<'_>))) {
        let old = std::mem::take(&mut self.hashes);
        list(&mut |dependency| self.hashes.push(self.subscribers.hasher.hash_one(dependency)));
        let mut senders = self.subscribers.senders.lock();
        for hash in old {
            senders.remove(&(hash, self.id));
        }
        senders.extend(self.hashes.iter().map(|hash| ((*hash, self.id), self.sender.clone())));
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.replace(|_| {});
    }
}
