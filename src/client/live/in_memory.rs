//! A live config backed by in-memory values, for use in application tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use llm_config_values::json::RawValue;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::state::{Resolution, State, report};
use super::{Clock, Config, Origin, Problem, Source};
use crate::environment::Environment;
use crate::error::Error;
use crate::v1::{ResolveResponse, ResolvedValue};

impl<T: DeserializeOwned> Config<T> {
    /// Creates a config from a map of keys to values, for use in tests. No cluster or runtime is
    /// required.
    ///
    /// ```
    /// # use llm_config_client::{Config, Error};
    /// # use serde_json::json;
    /// #[derive(serde::Deserialize)]
    /// struct Settings {
    ///     model: String,
    /// }
    ///
    /// let config = Config::<Settings>::of(&json!({"model": "small"}))?;
    /// config.replace_values(&json!({
    ///     "model": "small",
    ///     "rollout/model": {"value": "large", "from": 1, "share": 100},
    /// }))?;
    /// assert_eq!(config.get_for("user-1").model, "large");
    ///
    /// config.replace_values(&json!({"model": 5}))?;
    /// assert_eq!(config.get().model, "small");
    /// assert!(config.status().problem.is_some());
    /// # Ok::<(), Error>(())
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Deserialize`] if the values can't be deserialized into `T`, or
    /// [`Error::InvalidArgument`] if they are not an object.
    pub fn of<V: Serialize + ?Sized>(values: &V) -> Result<Self, Error> {
        let state = State::of(Arc::new(resolution(values, 1)?), Source::Node, &Arc::default())?;
        let (sender, state) = watch::channel(state);
        let origin = Arc::new(Origin::InMemory(sender));
        Ok(Self { state, clock: Arc::new(Clock::new()), origin })
    }

    /// Replaces all values in a config created by [`Config::of`]. As with a real cluster, values
    /// that fail to deserialize are reported as a [problem](crate::LiveStatus::problem).
    ///
    /// # Errors
    /// Returns [`Error::InvalidArgument`] if the values are not an object, or if the config is
    /// backed by a cluster.
    pub fn replace_values<V: Serialize + ?Sized>(&self, values: &V) -> Result<(), Error> {
        let state = self.in_memory_state()?;
        let revision = {
            let state = state.borrow();
            let rejected = state.problem.as_ref().map_or(0, |problem| problem.revision);
            state.resolution.resolved.revision.max(rejected) + 1
        };
        let context = Arc::clone(&state.borrow().rollouts.context);
        match State::of(Arc::new(resolution(values, revision)?), Source::Node, &context) {
            Ok(fresh) => {
                let rollouts = Arc::clone(&fresh.rollouts);
                state.send_replace(fresh);
                context.failures.prune(|_| Some(Arc::clone(&rollouts)));
            }
            Err(error) => {
                report(state, |state| &mut state.problem, Problem { error, revision });
            }
        }
        Ok(())
    }

    pub(super) fn in_memory_state(&self) -> Result<&watch::Sender<State<T>>, Error> {
        match &*self.origin {
            Origin::InMemory(state) => Ok(state),
            Origin::Task(_) => {
                Err(invalid("config is backed by a cluster; write to the cluster instead"))
            }
        }
    }
}

pub(super) fn resolution<V: Serialize + ?Sized>(
    values: &V,
    revision: u64,
) -> Result<Resolution, Error> {
    Ok(from_namespaces([(String::new(), convert(values, "keys to values")?)].into(), revision))
}

/// Like [`resolution`], but for values that are grouped by namespace. A key can occur repeatedly.
pub(super) fn grouped<V: Serialize + ?Sized>(
    namespaces: &V,
    revision: u64,
) -> Result<Resolution, Error> {
    Ok(from_namespaces(convert(namespaces, "namespaces to objects")?, revision))
}

fn convert<V: DeserializeOwned>(
    values: &(impl Serialize + ?Sized),
    shape: &str,
) -> Result<BTreeMap<String, V>, Error> {
    let json = serde_json::to_string(values).map_err(|error| invalid(&error.to_string()))?;
    serde_json::from_str(&json)
        .map_err(|_| invalid(&format!("must be an object that maps {shape}")))
}

fn from_namespaces(
    namespaces: BTreeMap<String, BTreeMap<String, Box<RawValue>>>,
    revision: u64,
) -> Resolution {
    let environment = Environment::default().as_str();
    let values = namespaces.into_iter().flat_map(|(namespace, values)| {
        values.into_iter().map(move |(key, value)| ResolvedValue {
            namespace: namespace.clone(),
            key,
            value: value.get().to_owned().into(),
            source: environment.to_owned(),
            version: revision,
            ..Default::default()
        })
    });
    let resolved = ResolveResponse {
        namespace: "test".to_owned(),
        environment: environment.to_owned(),
        values: values.collect(),
        revision,
        overridden: None,
    };
    Resolution { resolved: resolved.into(), cluster: String::new(), revealed: false, etag: None }
}

pub(super) fn invalid(reason: &str) -> Error {
    Error::InvalidArgument { field: "values", reason: reason.to_owned() }
}
