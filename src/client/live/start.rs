//! Starts a live config from the cluster, falling back to the cache file.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::cache_file::{CacheFile, Saved};
use super::follow::{Next, Updater};
use super::reader::Reader;
use super::state::{Resolution, State};
use super::task::Task;
use super::{Clock, Config, Live, Origin, Problem, Source, Values};
use crate::error::Error;
use crate::report::Reporter;
use crate::v1::ReportRequest;

/// How long to wait for a node before falling back to the cache file.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Errors that indicate an invalid request. Other errors, such as bans and expired tokens, fall
/// back to the cache file.
const FATAL_CODES: [&str; 3] = ["INVALID_ARGUMENT", "NOT_FOUND", "PERMISSION_DENIED"];

/// Loads the initial state and spawns the task that keeps it up to date.
pub(super) async fn start<T>(live: Live<T>) -> Result<Config<T>, Error>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    let Live { namespace, reveal, start_timeout, cache_file, cache_key, name, report, .. } = live;
    let reporter = report.then(|| {
        let report = ReportRequest {
            namespace: namespace.name().to_owned(),
            environment: namespace.environment.as_str().to_owned(),
            name,
            sdk: "rust".to_owned(),
            ..Default::default()
        };
        Reporter::new(namespace.client.clone(), report)
    });
    let file = cache_file.map(|path| {
        Arc::new(CacheFile {
            path,
            namespace: namespace.name().to_owned(),
            environment: namespace.environment.as_str(),
            revealed: reveal,
            key: cache_key,
        })
    });
    let clock = Arc::new(Clock::unconfirmed());
    let mut reader = Reader { namespace, reveal, file, clock: Arc::clone(&clock) };
    let cache = reader.load().await;
    let last_values = cache.as_ref().ok().and_then(Option::as_ref);
    // Without a cache file, rely on the client's own timeout.
    let timeout = start_timeout.or(last_values.map(|_| START_TIMEOUT)).unwrap_or(Duration::MAX);
    let result = reader.resolve(reader.namespace.freshness, false, None);
    let result = tokio::time::timeout(timeout, result).await.unwrap_or_else(|_| {
        Err(Error::NotSent { reason: format!("no node responded within {timeout:?}") })
    });
    let cluster_values = result.as_ref().ok().map(|latest| latest.resolved.clone());
    let cluster_revision = cluster_values.as_ref().map(|values| values.revision);
    let (state, next) = match result.and_then(|latest| from_cluster(latest, last_values)) {
        Ok(mut state) => {
            // Overwrite a corrupt cache file, but never a foreign one.
            state.cache_problem = match reader.file {
                Some(_) => reader.save(&state.resolution).await,
                None => cache.err(),
            };
            let values = Arc::clone(&state.resolution);
            (state, Next::Watch { after: values.resolved.revision, values: Some(values) })
        }
        Err(error) => {
            let (mut state, saved_at) = from_file(&error, cache)?;
            let revision = state.resolution.resolved.revision;
            tracing::warn!(revision, reason = %error, "starting from cache file");
            clock.begin_at(saved_at);
            let invalid_revision =
                cluster_revision.filter(|_| matches!(error, Error::Deserialize { .. }));
            let problem = Some(Problem { error, revision: invalid_revision.unwrap_or(0) });
            state.candidate_error =
                cluster_values.and_then(|values| state.rollouts.rejected_in(&values));
            match cluster_revision {
                Some(_) => state.problem = problem,
                None => state.link_problem = problem,
            }
            (state, Next::Resolve { at_least: revision, newest: true })
        }
    };
    let (state, receiver) = watch::channel(state);
    let task = Task::new(Arc::new(Updater { reader, state, reporter }), next);
    Ok(Config { state: receiver, clock, origin: Arc::new(Origin::Task(task)) })
}

/// Builds the initial state from the cluster's response. Fails if the cluster has lost the cached
/// values.
fn from_cluster<T: DeserializeOwned>(
    latest: Resolution,
    last_values: Option<&Saved>,
) -> Result<State<T>, Error> {
    let is_empty = latest.resolved.values.is_empty();
    if is_empty {
        if last_values.is_some_and(|last| last.resolution.is_lost_in(&latest)) {
            return Err(latest.lost());
        }
        let Values { namespace, environment, .. } = &latest.resolved;
        tracing::warn!(%namespace, %environment, "namespace has no entries; is the name correct?");
    }
    State::of(Arc::new(latest), Source::Node).map_err(|error| match error {
        Error::Deserialize { namespace, key, path, reason } if is_empty => {
            let reason = format!("{reason}; the namespace has no entries, is the name correct?");
            Error::Deserialize { namespace, key, path, reason }
        }
        error => error,
    })
}

/// Falls back to the cache file after `error`. Returns the cached state and the time it was saved.
fn from_file<T: DeserializeOwned>(
    error: &Error,
    cache: Result<Option<Saved>, Error>,
) -> Result<(State<T>, SystemTime), Error> {
    let is_fatal =
        error.rejection().is_some_and(|rejection| FATAL_CODES.contains(&&*rejection.code));
    let cache_problem = match cache {
        Ok(Some(saved)) if !is_fatal => match State::of(Arc::new(saved.resolution), Source::File) {
            Ok(state) => return Ok((state, saved.saved_at)),
            Err(decode_error) => decode_error,
        },
        Ok(_) => return Err(error.clone()),
        Err(problem) => problem,
    };
    Err(match error {
        error if error.is_outage() => {
            Error::NotSent { reason: format!("{error} ({cache_problem})") }
        }
        error => error.clone(),
    })
}
