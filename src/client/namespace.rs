//! A namespace in one environment, the start of all typed calls.

use std::sync::Arc;
use std::time::Duration;

use crate::client::Client;
use crate::environment::Environment;
use crate::v1::{Consistency, ReadOptions};

/// A namespace in one environment; see [`Client::namespace`]. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Namespace {
    pub(crate) client: Client,
    pub(crate) name: Arc<str>,
    pub(crate) environment: Environment,
    pub(crate) freshness: Freshness,
}

/// An entry in a transaction; see [`Namespace::key`].
#[derive(Debug, Clone)]
pub struct Key {
    pub(crate) namespace: Arc<str>,
    pub(crate) environment: Environment,
    pub(crate) key: String,
}

impl Client {
    /// A namespace, like `shop/assistant`, in the environment `base`. The first call refuses an invalid name.
    ///
    /// Layers, like `acme/assistant,shop/assistant`, are read as one namespace, nearest first: by `live`, `resolve`,
    /// `watch`, and `get` with fallback.
    #[must_use]
    pub fn namespace(&self, name: impl Into<String>) -> Namespace {
        Namespace {
            client: self.clone(),
            name: name.into().into(),
            environment: Environment::default(),
            freshness: Freshness::default(),
        }
    }
}

impl Namespace {
    /// The same namespace in another environment.
    #[must_use]
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// An entry for a [`Transaction`](crate::Transaction).
    #[must_use]
    pub fn key(&self, key: impl Into<String>) -> Key {
        Key { namespace: Arc::clone(&self.name), environment: self.environment, key: key.into() }
    }

    pub(crate) fn environment_name(&self) -> String {
        self.environment.as_str().to_owned()
    }
}

/// The consistency of a read; by default cached within the session.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Freshness {
    pub(crate) linearizable: Option<bool>,
    pub(crate) min_revision: Option<u64>,
    pub(crate) max_staleness: Option<Duration>,
}

impl Freshness {
    pub(crate) fn options(self) -> Option<ReadOptions> {
        let consistency = match self.linearizable {
            Some(true) => Consistency::Linearizable,
            Some(false) => Consistency::Cached,
            None => Consistency::Unspecified,
        };
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let options = ReadOptions {
            consistency: consistency.into(),
            min_revision: self.min_revision,
            max_staleness_ms: self.max_staleness.map(ms),
        };
        (options != ReadOptions::default()).then_some(options)
    }
}

/// The methods of types with a `freshness`.
macro_rules! freshness {
    () => {
        /// Reads the state of one node within the session. The default.
        #[must_use = "this only sets an option"]
        pub fn cached(mut self) -> Self {
            self.freshness.linearizable = Some(false);
            self
        }

        /// Reads every change that was acknowledged before. It needs a leader.
        #[must_use = "this only sets an option"]
        pub fn linearizable(mut self) -> Self {
            self.freshness.linearizable = Some(true);
            self
        }

        /// Waits until the node has this revision.
        #[must_use = "this only sets an option"]
        pub fn min_revision(mut self, revision: u64) -> Self {
            self.freshness.min_revision = Some(revision);
            self
        }

        /// Avoids nodes whose state is older, in whole milliseconds. Without another one, the call fails with
        /// [`Error::NotSent`](crate::Error::NotSent).
        #[must_use = "this only sets an option"]
        pub fn max_staleness(mut self, staleness: std::time::Duration) -> Self {
            self.freshness.max_staleness = Some(staleness);
            self
        }
    };
}
pub(crate) use freshness;

impl Namespace {
    freshness!();
}
