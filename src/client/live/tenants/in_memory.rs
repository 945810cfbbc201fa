//! Tenants whose values come from the application's code: in its tests, or as a fallback.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Tenants;
use super::configs::Configs;
use super::store::{Scope, Store};
use crate::environment::Environment;
use crate::error::Error;
use crate::live::fallback::{self, Fallback};
use crate::live::in_memory::{grouped, invalid};
use crate::live::{Config, Values};
use crate::secrets::Secrets;
use crate::v1::Entry;

impl<T: DeserializeOwned> Tenants<T> {
    /// Creates tenants from values that are grouped by namespace, for use in tests. No cluster or
    /// runtime is required.
    ///
    /// ```
    /// # use llm_config_client::{Error, Tenants};
    /// # use serde_json::{Value, json};
    /// let values = json!({"shop": {"model": "small"}, "tenants/acme": {"model": "large"}});
    /// let tenants = Tenants::<Value>::of("tenants/*,shop", &values)?;
    /// assert_eq!(tenants.get("acme")?["model"], "large");
    /// # Ok::<(), Error>(())
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::InvalidArgument`] if the values don't match the pattern, or
    /// [`Error::Deserialize`] if neither a tenant nor the shared layers alone are valid.
    pub fn of<V: Serialize + ?Sized>(pattern: &str, namespaces: &V) -> Result<Self, Error> {
        let scope = Scope::new(pattern, Environment::default(), Secrets::Masked)?;
        let configs = Arc::new(Configs::new(scope, Arc::default()));
        let mut tenants = Self { configs, connection: Config::of(&serde_json::Map::new())? };
        tenants.replace_values(namespaces)?;
        tenants.configs.require_valid_tenant()?;
        tenants.connection.state.mark_unchanged();
        Ok(tenants)
    }

    /// Replaces all values of the tenants created by [`Tenants::of`]. As with a real cluster, values
    /// that fail to deserialize are reported as [problems](Tenants::problems).
    ///
    /// # Errors
    /// Returns [`Error::InvalidArgument`] if the values don't match the pattern, or if the tenants
    /// are backed by a cluster.
    pub fn replace_values<V: Serialize + ?Sized>(&self, namespaces: &V) -> Result<(), Error> {
        let state = self.connection.in_memory_state()?;
        let values = grouped(namespaces, self.configs.read().store.revision + 1)?;
        let mut result = Ok(());
        // The state's lock keeps concurrent calls from replacing the entries during a sweep.
        state.send_if_modified(|state| {
            result = load(&self.configs, &values.resolved);
            state.resolution = self.configs.position();
            result.is_ok()
        });
        result
    }
}

/// Validates fallback values for every tenant, and returns them as a store.
pub(super) fn fallback_store<T: DeserializeOwned>(
    scope: &Scope,
    fallback: Fallback,
) -> Result<Store, Error> {
    if !fallback.is_grouped {
        let state = fallback.into_state::<T>(&Arc::default())?;
        let mut store = Store::new(String::new());
        store.shared = Arc::new(state.resolution.resolved.values.clone());
        return Ok(store);
    }
    let configs = Configs::<T>::new(scope.clone(), Arc::default());
    load(&configs, &fallback.resolution.resolved).map_err(fallback::invalid)?;
    configs.require_valid_tenant().map_err(fallback::invalid)?;
    if let Some((problem, _)) = configs.rejections().into_values().find_map(|item| item.blocked) {
        return Err(fallback::invalid(problem.error));
    }
    store(scope, &fallback.resolution.resolved)
}

fn load<T: DeserializeOwned>(configs: &Configs<T>, values: &Values) -> Result<(), Error> {
    configs.replace(store(&configs.scope, values)?);
    configs.sweep_now();
    Ok(())
}

fn store(scope: &Scope, values: &Values) -> Result<Store, Error> {
    let entries = values.values.iter().map(|value| Entry {
        namespace: value.namespace.clone(),
        environment: value.source.clone(),
        key: value.key.clone(),
        value: value.value.clone(),
        version: value.version,
        ..Default::default()
    });
    let entries: Vec<_> = entries.collect();
    if let Some(entry) = entries.iter().find(|entry| !scope.contains(entry)) {
        return Err(invalid(&format!("namespace {:?} is not in the pattern", entry.namespace)));
    }
    let mut store = Store::new(String::new());
    store.apply(scope, &entries, values.revision);
    Ok(store)
}
