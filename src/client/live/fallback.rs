//! Values in the application's code, for a start without a cluster or a cache file.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;

use super::state::Resolution;
use super::{Live, in_memory};
use crate::Prompt;
use crate::error::Error;
use crate::v1::ResolvedValue;

pub(super) struct Fallback(pub(super) Arc<Resolution>);

impl Fallback {
    pub(super) fn prompts(&self) -> Vec<Arc<ResolvedValue>> {
        let values = self.0.resolved.values.iter();
        values
            .filter(|value| serde_json::from_slice::<Prompt>(&value.value).is_ok())
            .cloned()
            .collect()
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
        self.fallback = Some(in_memory::resolution(values, 0).map(|mut resolution| {
            self.namespace.name().clone_into(&mut resolution.resolved.namespace);
            resolution.revealed = self.reveal;
            for value in &mut resolution.resolved.values {
                super::FALLBACK.clone_into(&mut Arc::make_mut(value).source);
            }
            Fallback(Arc::new(resolution))
        }));
        self
    }
}

pub(super) fn invalid(error: Error) -> Error {
    Error::InvalidArgument { field: "fallback", reason: error.to_string() }
}
