//! Remembers the failures that only the application's requests can find: prompts that don't render,
//! and candidates that are invalid in combination. They outlive unrelated updates.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use llm_config_values::rollout::PREFIX;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::FALLBACK;
use super::candidate::{Rejected, is_same_rollout};
use super::entries::layer_of;
use super::rollouts::Rollouts;
use crate::report::{Report, truncate};
use crate::v1::{self, ResolvedValue};

/// The limits that nodes apply to a report.
const ROLLOUTS_MAX: usize = 64;
const RENDER_FAILURES_MAX: usize = 8;
/// How long a render failure is reported after it last occurred.
const RENDER_FAILURE_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Failures {
    lists: RwLock<Lists>,
    /// Set when a rollout is rejected, until the application has been notified.
    pub(super) has_news: AtomicBool,
    needs_check: Notify,
    /// The predicted rejections that have been logged.
    predicted: Mutex<Vec<Rejected>>,
}

#[derive(Default, Clone)]
struct Lists {
    /// Each item is either one rollout that failed to render, or an invalid combination.
    rollouts: Vec<Arc<[Rejected]>>,
    renders: Vec<RenderFailure>,
}

#[derive(Clone)]
struct RenderFailure {
    entry: Arc<ResolvedValue>,
    layers: String,
    text: String,
    expires_at: Instant,
}

impl Failures {
    /// Records a rollout that failed to render, or the rollouts of an invalid combination.
    pub(super) fn reject(&self, group: Vec<Rejected>) {
        let mut lists = self.write();
        let is_new = |item: &&Rejected| {
            !lists.contains(&item.entry, (group.len() > 1).then_some(&*item.layers))
        };
        let Some(reason) = group.iter().find(is_new).map(|item| item.problem.error.clone()) else {
            return;
        };
        lists.rollouts.push(group.into());
        drop(lists);
        tracing::warn!(%reason, "rejecting rollout");
        self.has_news.store(true, Ordering::Release);
        self.request_check();
    }

    /// Logs the predicted rejections that are new, and notifies the application of any change.
    pub(super) fn announce(&self, predicted: Vec<Rejected>) {
        let mut known = self.predicted.lock().unwrap_or_else(PoisonError::into_inner);
        let mut has_changed = known.len() != predicted.len();
        for new in &predicted {
            if !known.iter().any(|old| is_same_rollout(&old.entry, &new.entry)) {
                tracing::warn!(reason = %new.problem.error, "rejecting rollout");
                has_changed = true;
            }
        }
        *known = predicted;
        if has_changed {
            self.has_news.store(true, Ordering::Release);
            self.request_check();
        }
    }

    /// Records that a stable prompt failed. Repeated failures keep the first text, so that they don't
    /// cause more reports.
    pub(super) fn fail(&self, entry: &Arc<ResolvedValue>, layers: &str, text: String) {
        let expires_at = Instant::now() + RENDER_FAILURE_LIFETIME;
        let renders = &mut self.write().renders;
        if let Some(known) = renders.iter_mut().find(|known| known.entry == *entry) {
            known.expires_at = expires_at;
        } else if renders.len() < RENDER_FAILURES_MAX {
            let (entry, layers) = (Arc::clone(entry), layers.to_owned());
            renders.push(RenderFailure { entry, layers, text, expires_at });
            self.request_check();
        }
    }

    pub(super) fn has_failed_to_render(&self, rollout: &ResolvedValue) -> bool {
        self.read().contains(rollout, None)
    }

    pub(super) fn rollouts(&self) -> Vec<Arc<[Rejected]>> {
        self.read().rollouts.clone()
    }

    /// Forgets the failures that no longer apply. `served` returns the current config of some layers.
    pub(super) fn prune<T>(&self, served: impl Fn(&str) -> Option<Arc<Rollouts<T>>>) {
        // The application's `Deserialize` implementation must not run under the lock.
        let Lists { mut rollouts, mut renders } = self.read().clone();
        rollouts
            .retain(|group| served(&group[0].layers).is_none_or(|now| !now.still_rejects(group)));
        renders.retain(|old| {
            let is_own_layer = |layer: &str| layer == old.entry.namespace;
            served(&old.layers).is_none_or(|now| {
                now.stable_prompt(&old.entry.key, is_own_layer) != Some(&old.entry)
            })
        });
        let mut lists = self.write();
        lists.rollouts.retain(|group| !rollouts.iter().any(|ended| Arc::ptr_eq(ended, group)));
        lists.renders.retain(|item| {
            item.expires_at > Instant::now()
                && renders.iter().all(|ended| ended.entry != item.entry)
        });
    }

    /// Returns a report that has only the rejected rollouts and the render failures.
    pub(super) fn report<'r>(&self, rejected: impl Iterator<Item = &'r Rejected>) -> Report {
        let mut listed = Vec::new();
        let mut positions = HashMap::new();
        let mut predicted_rejections = Vec::new();
        for item in rejected.filter(|item| item.entry.source != FALLBACK) {
            let ResolvedValue { namespace, source, key, rollout_id, .. } = &*item.entry;
            let rollout = (namespace, source, key, rollout_id);
            if let Some(position) = positions.get(&rollout) {
                // A candidate that is only predicted to fail for one tenant may have failed for another.
                if !item.is_predicted {
                    predicted_rejections.retain(|predicted| predicted != position);
                }
            } else if listed.len() < ROLLOUTS_MAX {
                let position = u32::try_from(listed.len()).unwrap_or(u32::MAX);
                positions.insert(rollout, position);
                listed.push(item);
                if item.is_predicted {
                    predicted_rejections.push(position);
                }
            }
        }
        let rollouts = listed.into_iter().map(|item| v1::RejectedRollout {
            namespace: layer_of(&item.entry, &item.layers).to_owned(),
            environment: item.entry.source.clone(),
            key: item.entry.key[PREFIX.len()..].to_owned(),
            id: item.entry.rollout_id,
            problem: truncate(&item.text),
        });
        let render_failure = |item: &RenderFailure| v1::RenderFailure {
            namespace: layer_of(&item.entry, &item.layers).to_owned(),
            key: item.entry.key.clone(),
            problem: truncate(&item.text),
        };
        Report {
            rejected_rollouts: rollouts.collect(),
            predicted_rejections,
            render_failures: self.read().renders.iter().map(render_failure).collect(),
            ..Default::default()
        }
    }

    pub(super) fn request_check(&self) {
        self.needs_check.notify_one();
    }

    /// Waits until a check is requested or a render failure expires.
    pub(super) async fn check_is_due(&self) {
        let expires_at = self.read().renders.iter().map(|item| item.expires_at).min();
        let requested = self.needs_check.notified();
        match expires_at {
            Some(time) => tokio::time::timeout_at(time, requested).await.unwrap_or_default(),
            None => requested.await,
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, Lists> {
        self.lists.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Lists> {
        self.lists.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lists {
    /// A combination is only invalid in its own layers, because each tenant's can be fixed separately.
    fn contains(&self, rollout: &ResolvedValue, combined_in: Option<&str>) -> bool {
        let groups = self.rollouts.iter();
        let groups =
            groups.filter(|group| (group.len() > 1).then_some(&*group[0].layers) == combined_in);
        groups.flat_map(|group| group.iter()).any(|item| is_same_rollout(&item.entry, rollout))
    }
}
