//! Values in the application's code, for a start without a cluster or a cache file.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::entries::Priority;
use super::state::{Resolution, State};
use super::{Context, FALLBACK, Live, Source, in_memory};
use crate::Prompt;
use crate::error::Error;
use crate::v1::ResolvedValue;

pub(super) struct Fallback {
    pub(super) resolution: Resolution,
    /// Whether each value has a namespace, as set by [`Live::tenant_fallback`].
    pub(super) is_grouped: bool,
}

impl Fallback {
    fn new(mut resolution: Resolution, layers: &str, is_grouped: bool) -> Self {
        layers.clone_into(&mut resolution.resolved.namespace);
        for value in &mut resolution.resolved.values {
            FALLBACK.clone_into(&mut Arc::make_mut(value).source);
        }
        Self { resolution, is_grouped }
    }

    /// Returns the text and chat prompts, sorted by key and then by priority.
    pub(super) fn prompts(&self) -> Vec<Arc<ResolvedValue>> {
        let resolved = &self.resolution.resolved;
        let mut prompts = resolved.values.clone();
        prompts.retain(|entry| {
            entry.value.starts_with(b"\"") || serde_json::from_slice::<Prompt>(&entry.value).is_ok()
        });
        let priority = Priority { layers: &resolved.namespace, environments: Vec::new() };
        prompts.sort_by_cached_key(|entry| (entry.key.clone(), priority.layer(&entry.namespace)));
        prompts
    }

    /// Deserializes the values as a single config.
    pub(super) fn into_state<T: DeserializeOwned>(
        self,
        context: &Arc<Context>,
    ) -> Result<State<T>, Error> {
        if self.is_grouped {
            let reason = "requires a multi-tenant config; use `fallback` instead".to_owned();
            return Err(Error::InvalidArgument { field: "tenant_fallback", reason });
        }
        State::of(Arc::new(self.resolution), Source::Fallback, context).map_err(invalid)
    }
}

/// Omits the values, which may contain secrets.
impl fmt::Debug for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fallback").finish_non_exhaustive()
    }
}

impl<T> Live<T> {
    /// Sets a map of keys to values to start with if neither the cluster nor a cache file is
    /// available. The config switches to the cluster's values as soon as it can.
    ///
    /// [`Config::prompt`](crate::Config::prompt) also uses a fallback prompt while its entry doesn't
    /// exist.
    ///
    /// Every start validates these values. They are never written to the cache file. With
    /// [`Live::tenants`], all tenants share them.
    pub fn fallback<V: Serialize + ?Sized>(mut self, values: &V) -> Self {
        let values = in_memory::resolution(values, 0);
        self.fallback =
            Some(values.map(|values| Fallback::new(values, self.namespace.name(), false)));
        self
    }

    /// Like [`Live::fallback`], but for [`Live::tenants`] only, with the values grouped by namespace:
    /// `{"shop": {"model": "small"}, "tenants/acme": {"model": "large"}}`.
    pub fn tenant_fallback<V: Serialize + ?Sized>(mut self, namespaces: &V) -> Self {
        let values = in_memory::grouped(namespaces, 0);
        self.fallback =
            Some(values.map(|values| Fallback::new(values, self.namespace.name(), true)));
        self
    }
}

pub(super) fn invalid(error: Error) -> Error {
    Error::InvalidArgument { field: "fallback", reason: error.to_string() }
}
