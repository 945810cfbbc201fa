//! Loads a multi-tenant config, and keeps its entries, report and cache file up to date.

use std::sync::Arc;
use std::time::Duration;

use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::watch;

use super::Tenants;
use super::configs::{Configs, Rejection};
use super::in_memory::fallback_store;
use super::store::{Scope, Store};
use crate::client::{Effect, RESPONSE_BYTES_MAX};
use crate::error::Error;
use crate::live::entries::{FETCHES_MAX, changed, fetch};
use crate::live::follow::{Next, Subscriber, Updater, is_gap};
use crate::live::reader::Reader;
use crate::live::refresh::Moment;
use crate::live::start::{Setup, catch_up, from_fallback, from_file, set_up, within};
use crate::live::state::{Resolution, State, clear, describe_rejection, report};
use crate::live::task::Task;
use crate::live::withheld::Withheld;
use crate::live::{Config, Live, Origin, Problem, Source};
use crate::namespace::Freshness;
use crate::report::{Report, truncate};
use crate::v1::tenant_service_client::TenantServiceClient;
use crate::v1::{Entry, ListTenantEntriesRequest, RolloutOutcomes, TenantRejection, WatchResponse};

const PAGE_SIZE: u32 = 1_000;
/// How often a load starts again because of a compaction or a restore between two pages.
const RESTARTS_MAX: usize = 3;
/// The limit that nodes apply to a report.
const REJECTIONS_MAX: usize = 32;

struct Subscription<T> {
    updater: Updater<IgnoredAny>,
    configs: Arc<Configs<T>>,
}

/// A paginated read of the tenants' entries.
#[derive(Default)]
struct Load<'a> {
    /// The cluster and revision of the cache file, at startup.
    cached: Option<(&'a str, u64)>,
    freshness: Freshness,
    /// Disables retries.
    once: bool,
    page_timeout: Option<Duration>,
}

impl Load<'_> {
    /// Returns the entries and tombstones of all pages, with their cluster and revision.
    async fn entries(&self, reader: &Reader) -> Result<(Vec<Entry>, String, u64), Error> {
        let Reader { namespace, secrets, .. } = reader;
        let client = if self.once { namespace.client.once() } else { namespace.client.clone() };
        let (mut entries, mut cursor, mut restarts) = (Vec::new(), String::new(), 0);
        loop {
            let request = ListTenantEntriesRequest {
                namespace: namespace.name().to_owned(),
                environment: namespace.environment_name(),
                read: self.freshness.options().filter(|_| cursor.is_empty()),
                reveal: secrets.are_revealed(),
                limit: PAGE_SIZE,
                cursor: std::mem::take(&mut cursor),
                after_revision: None,
            };
            let attempt = |link, request| async move {
                let mut service =
                    TenantServiceClient::new(link).max_decoding_message_size(RESPONSE_BYTES_MAX);
                service.list_tenant_entries(request).await
            };
            let call = client.read(&Effect::Read, request, attempt);
            let (metadata, page, _) =
                match within(self.page_timeout.unwrap_or(Duration::MAX), call).await {
                    Err(error) if is_gap(&error) && restarts < RESTARTS_MAX => {
                        (entries, restarts) = (Vec::new(), restarts + 1);
                        continue;
                    }
                    response => response?.into_parts(),
                };
            entries.extend(page.items.into_iter().map(|entry| secrets.restrict_entry(entry)));
            cursor = page.next_cursor;
            if cursor.is_empty() {
                client.seen(page.revision);
                return Ok((entries, reader.record_contact(&metadata), page.revision));
            }
        }
    }

    /// Returns a new store, and whether it withholds a secret that `configs` currently serves.
    async fn store<T>(
        &self,
        reader: &Reader,
        configs: &Configs<T>,
    ) -> Result<(Store, bool), Error> {
        let (mut entries, mut cluster, mut revision) = self.entries(reader).await?;
        if let Some(freshness) =
            self.cached.and_then(|cached| catch_up((&cluster, revision), cached))
        {
            (entries, cluster, revision) = Self { freshness, ..*self }.entries(reader).await?;
        }
        if !reader.secrets.are_revealed() && entries.iter().any(|entry| entry.secret) {
            tracing::warn!(
                "secrets are masked; use `reveal` to read all of them, or preferably `secrets` for those you need"
            );
        }
        reader.check_secrets(entries.iter().map(|entry| &*entry.key));
        let mut store = Store::new(cluster);
        // A deletion on a later page can expose a secret that an earlier page has masked.
        let deletions = entries.iter().filter(|entry| entry.deleted);
        for secret in store.masked(&configs.scope, &entries, deletions) {
            entries.push(fetch(&reader.namespace.client, "", &secret, revision, true).await?);
        }
        store.apply(&configs.scope, &entries, revision);
        Ok((store, configs.read().store.loses_secret_in(&configs.scope, &entries)))
    }
}

/// Replaces all entries. If the cluster has lost them, keeps them and returns a problem.
fn replace<T>(configs: &Configs<T>, store: Store) -> Option<Problem> {
    if configs.read().store.is_lost_in(&store) {
        return Some(Problem { error: configs.position().lost(), revision: 0 });
    }
    configs.replace(store);
    None
}

pub(super) async fn start<T>(live: Live<T>) -> Result<Tenants<T>, Error>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    let scope =
        Scope::new(live.namespace.name(), &live.namespace.environment, live.secrets.clone())?;
    let Setup { reader, reporter, saver, context, cache, fallback, timeout } =
        set_up::<T, Store>(live).await?;
    let fallback = fallback.map(|values| fallback_store::<T>(&scope, values)).transpose()?;
    let configs = Arc::new(Configs::<T>::new(scope, Arc::clone(&context)));
    if let Ok(Some(saved)) = &cache {
        configs.write().store = saved.values.clone();
        // The file may have been written before a sweep had found its newest values to be valid.
        let unchecked = saved.values.unconfirmed();
        configs.check_all(&unchecked).await;
    }
    let freshness = reader.namespace.freshness;
    let saved = cache.as_ref().ok().and_then(Option::as_ref);
    let cached = saved.map(|saved| (&*saved.values.cluster, saved.values.revision));
    let load = Load { cached, freshness, once: false, page_timeout: Some(timeout) };
    let first = reader.for_start(matches!(cache, Ok(Some(_))) || fallback.is_some());
    let result = load.store(&first, &configs).await.map(|(store, _)| replace(&configs, store));
    let mut state = State::of(configs.position(), Source::Node, &Arc::default())?;
    let revision = state.resolution.resolved.revision;
    match result {
        Ok(problem) => state.problem = problem,
        Err(error) => state.link_problem = Some(Problem { error, revision: 0 }),
    }
    let next = match state.problem.as_ref().or(state.link_problem.as_ref()) {
        Some(Problem { error, .. }) => {
            state.cache_problem = cache.as_ref().err().cloned();
            if matches!(cache, Ok(Some(_))) {
                configs.sweep().await;
            }
            state.source = match from_file(error, cache, |_| configs.require_valid_tenant()) {
                Ok(((), saved_at)) => {
                    tracing::warn!(revision, reason = %error, "starting from cache file");
                    reader.clock.begin_at(saved_at);
                    Source::File
                }
                Err(error) => {
                    configs.replace(from_fallback(error, fallback)?);
                    state.resolution = configs.position();
                    Source::Fallback
                }
            };
            Next::Resolve { at_least: revision, newest: true }
        }
        None => {
            reader.clock.refresh.record_load(Moment::ago(reader.clock.age()));
            state.cache_problem = cache.err();
            Next::Watch { after: revision, values: None }
        }
    };

    configs.sweep().await;
    configs.require_valid_tenant()?;
    let (clock, source) = (Arc::clone(&reader.clock), state.source);
    let (state, receiver) = watch::channel(state);
    let updater =
        Updater { reader, state, reporter, saver, context, withheld: Withheld::default() };
    let subscription = Subscription { updater, configs: Arc::clone(&configs) };
    if source == Source::Node {
        subscription.schedule_save();
        subscription.updater.save().await;
    }
    let origin = Arc::new(Origin::Task(Task::start(Arc::new(subscription), next).await));
    Ok(Tenants { configs, connection: Config { state: receiver, clock, origin } })
}

impl<T: DeserializeOwned + Send + Sync + 'static> Subscriber for Subscription<T> {
    type Value = IgnoredAny;
    /// The file contains all tenants, so it can be large.
    const SAVE_INTERVAL: Duration = Duration::from_secs(30);

    fn updater(&self) -> &Updater<IgnoredAny> {
        &self.updater
    }

    async fn reload(&self, freshness: Freshness, once: bool) -> Result<Next, Error> {
        let load = Load { freshness, once, ..Load::default() };
        let (mut store, loses_secret) = load.store(&self.updater.reloader(), &self.configs).await?;
        if loses_secret {
            // A role mistake must not take away a working secret, so let the node fail the request.
            (store, _) = load.store(&self.updater.reader, &self.configs).await?;
        }
        let revision = store.revision;
        match replace(&self.configs, store) {
            Some(problem) => report(&self.updater.state, |state| &mut state.problem, problem),
            None => self.publish(),
        }
        Ok(Next::Watch { after: revision, values: None })
    }

    async fn apply(&self, changes: &[WatchResponse], _: Option<Arc<Resolution>>) -> Next {
        let Updater { reader, state, .. } = &self.updater;
        let revision = changes.last().map_or(0, |change| change.revision);
        let reload = Next::Resolve { at_least: revision, newest: false };
        // The stored entries are from a different cluster.
        if state.borrow().problem.is_some() {
            return reload;
        }
        for change in changes {
            let environments = reader.namespace.fallback();
            let entries =
                changed(change, &environments).map(|entry| reader.secrets.restrict_entry(entry));
            let entries = entries.filter(|entry| !self.configs.scope.is_proposal(entry)).collect();
            let Some(entries) = self.reveal(entries, change.revision).await else { return reload };
            if !entries.is_empty() {
                self.configs.apply(&entries, change.revision).await;
                self.publish();
            }
        }
        Next::Watch { after: revision, values: None }
    }

    async fn check(&self) {
        let has_deletions = !self.configs.read().store.deletions.is_empty();
        self.configs.sweep().await;
        if has_deletions && !self.configs.read().rejections.is_empty() {
            // The sweep may have removed aborted rollouts from the last valid versions.
            self.schedule_save();
        }
        self.announce_problems();
    }

    fn guarded(&self) -> Vec<RolloutOutcomes> {
        self.configs.guarded()
    }

    fn problems(&self) -> Report {
        let Updater { context, withheld, reader, .. } = &self.updater;
        context.failures.announce(self.configs.predicted());
        let (cluster, revision) = self.configs.read().swept.clone();
        let lost = describe_rejection(self.updater.state.borrow().problem.as_ref(), &[]);
        let mut all = Vec::from_iter(self.configs.rejections());
        all.sort_by_key(|(_, rejection)| rejection.rollouts.is_empty());
        let (listed, omitted) = all.split_at(all.len().min(REJECTIONS_MAX));
        let listed = listed.iter().map(|(tenant, rejection)| TenantRejection {
            tenant: tenant.clone(),
            problem: truncate(&rejection.text().unwrap_or_default()),
            revision: rejection.stuck_at().unwrap_or(revision),
        });
        // Nodes assume the worst of the omitted rejections for every tenant that isn't listed.
        let oldest =
            omitted.iter().filter_map(|(_, item)| item.stuck_at()).fold(revision, u64::min);
        let problem = lost.or_else(|| omitted.first()?.1.text());
        let rollouts = all.iter().flat_map(|(_, rejection)| &rejection.rollouts);
        let denied = self.configs.read().store.denied(&self.configs.scope);
        Report {
            cluster,
            revision: oldest,
            problem: problem.zip(Some(revision)),
            rejections: listed.collect(),
            withheld_secrets: withheld.replace(denied, reader.namespace.name()),
            ..context.failures.report(rollouts)
        }
    }
}

impl<T: Send + Sync + 'static> Subscription<T> {
    /// Adds the secrets that an update writes or exposes. Returns `None` if a reload is required.
    async fn reveal(&self, mut update: Vec<Entry>, revision: u64) -> Option<Vec<Entry>> {
        let masked = self.configs.read().store.masked(&self.configs.scope, &update, update.iter());
        if masked.len() > FETCHES_MAX {
            return None;
        }
        for secret in masked {
            let client = &self.updater.reader.withholding().namespace.client.once();
            update.push(fetch(client, "", &secret, revision, true).await.ok()?);
        }
        if self.configs.read().store.loses_secret_in(&self.configs.scope, &update) {
            return None;
        }
        Some(update)
    }

    fn publish(&self) {
        self.schedule_save();
        let resolution = self.configs.position();
        self.updater.state.send_modify(|state| {
            (state.resolution, state.source) = (resolution, Source::Node);
            clear(&mut state.problem);
            clear(&mut state.link_problem);
        });
    }

    fn schedule_save(&self) {
        let configs = Arc::clone(&self.configs);
        self.updater.saver.schedule(move || configs.read().store.clone());
    }

    fn announce_problems(&self) {
        if !std::mem::take(&mut self.configs.write().has_news) {
            return;
        }
        self.updater.state.send_modify(|_| ());
        let state = self.configs.read();
        let problems = state.rejections.values().filter_map(Rejection::problem);
        if let Some(newest) = problems.max_by_key(|problem| problem.revision) {
            let (tenants, reason) = (state.rejections.len(), &newest.error);
            tracing::warn!(tenants, %reason, "some tenants have invalid values; keeping their last valid values");
        }
    }
}
