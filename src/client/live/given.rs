//! A live configuration of given values, for tests of applications.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::watch;

use super::state::{Resolution, State, report};
use super::{Clock, Config, Origin, Problem, Source};
use crate::environment::Environment;
use crate::error::Error;
use crate::v1::{ResolveResponse, ResolvedValue};

impl<T: DeserializeOwned> Config<T> {
    /// A configuration with these values by key, for tests: without a cluster, and in no runtime.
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
    /// [`Error::Deserialize`] when the values do not fit the type, [`Error::InvalidArgument`] when they are no object.
    pub fn of<V: Serialize + ?Sized>(values: &V) -> Result<Self, Error> {
        let state = State::of(Arc::new(resolution(values, 1)?), Source::Node)?;
        let (sender, state) = watch::channel(state);
        let origin = Arc::new(Origin::Given(sender));
        Ok(Self { state, clock: Arc::new(Clock::new()), origin })
    }

    /// Replaces all values of a configuration that [`Config::of`] has made. Values that do not fit are a
    /// [problem](crate::LiveStatus::problem), as with a cluster.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] when the values are no object, or the configuration follows a cluster.
    pub fn replace_values<V: Serialize + ?Sized>(&self, values: &V) -> Result<(), Error> {
        let Origin::Given(state) = &*self.origin else {
            return Err(invalid("this configuration follows a cluster; write the entries there"));
        };
        let revision = {
            let state = state.borrow();
            let refused = state.problem.as_ref().map_or(0, |problem| problem.revision);
            state.resolution.answer.revision.max(refused) + 1
        };
        match State::of(Arc::new(resolution(values, revision)?), Source::Node) {
            Ok(fresh) => {
                state.send_replace(fresh);
            }
            Err(error) => {
                report(state, |state| &mut state.problem, Problem { error, revision });
            }
        }
        Ok(())
    }
}

fn resolution<V: Serialize + ?Sized>(values: &V, revision: u64) -> Result<Resolution, Error> {
    let json = serde_json::to_string(values).map_err(|error| invalid(&error.to_string()))?;
    let values: BTreeMap<String, Box<RawValue>> = serde_json::from_str(&json)
        .map_err(|_| invalid("must be an object, with a member for each key"))?;
    let environment = Environment::default().as_str();
    let value = |(key, value): (String, Box<RawValue>)| ResolvedValue {
        key,
        value: value.get().to_owned().into(),
        source: environment.to_owned(),
        secret: false,
        version: revision,
        namespace: String::new(),
    };
    let answer = ResolveResponse {
        namespace: "test".to_owned(),
        environment: environment.to_owned(),
        values: values.into_iter().map(value).collect(),
        revision,
    };
    Ok(Resolution { answer: answer.into(), cluster: String::new(), revealed: false, etag: None })
}

fn invalid(reason: &str) -> Error {
    Error::InvalidArgument { field: "values", reason: reason.to_owned() }
}
