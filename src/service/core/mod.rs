//! The core that every subject uses: authorization, freshness and command submission.
//!
//! [`Core`] has no reference to [`Service`], so it cannot call a subject.

mod authorize;
mod environments;
mod freshness;
pub(crate) mod recorder;
mod simulation;
mod submit;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FutureExt as _};
use llm_config_domain::{Basis, Clearance, Environment};
use llm_config_replica::{Replica, View};

use crate::Service;
use crate::access::{Access, Caller};
use crate::admission::Admission;
use crate::error::{Result, ServiceError};
use crate::metrics::Metrics;
use crate::request_log::note_operation;

pub(crate) use simulation::{failed_comparison, simulate, simulate_either_branch};
pub(crate) use submit::{ATTEMPTS_MAX, Commit};

/// The actor of commands that no user requested.
pub(crate) const SYSTEM_ACTOR: &str = "system";

pub struct Core {
    pub(crate) replica: Replica,
    pub(crate) access: Access,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) recorder: recorder::Recorder,
    /// The last revision that the cache and the watches have received.
    pub(crate) published: tokio::sync::watch::Receiver<u64>,
}

impl Core {
    /// Returns the cluster time in milliseconds since the Unix epoch. The service uses no other wall
    /// clock, so that all nodes agree on what has expired.
    pub fn now_ms(&self) -> u64 {
        self.replica.cluster_time_ms()
    }

    /// Runs a use case, and counts its result.
    ///
    /// The box hides the use case's nested futures. Otherwise, the compiler analyzes them again for
    /// every handler that awaits them, which dominates the build time of the API and the console.
    pub(crate) fn counted<'a, T>(
        &'a self,
        context: &'a Context,
        operation: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T>> {
        note_operation(operation);
        Box::pin(work.map(move |result| self.count(context, operation, result)))
    }

    /// Like [`Self::counted`], but also counts errors by environment. It doesn't allocate, because
    /// cached reads use it. Callers outside the hot paths box `work` themselves.
    pub(crate) async fn counted_in<T>(
        &self,
        context: &Context,
        operation: &'static str,
        environment: Option<Environment>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        note_operation(operation);
        let result = work.await;
        if let (Some(environment), Err(error)) = (environment, &result) {
            self.metrics.environment_error(environment, operation, error.code());
        }
        self.count(context, operation, result)
    }

    pub(crate) fn count<T>(
        &self,
        context: &Context,
        operation: &'static str,
        result: Result<T>,
    ) -> Result<T> {
        note_operation(operation);
        let result = match result {
            Err(error @ ServiceError::NotFound { .. }) => {
                Err(self.check_absence().err().unwrap_or(error))
            }
            result => result,
        };
        self.metrics.operation(operation, context.begun.elapsed());
        if let Err(error) = &result {
            self.metrics.error(operation, error.code());
        }
        result
    }

    pub(crate) fn view(&self) -> Result<(View, u64)> {
        let view = self.replica.view();
        let revision = view.revision()?;
        Ok((view, revision))
    }
}

/// Per-request state, including the caller and the deadline.
#[derive(Debug, Clone)]
pub struct Context {
    pub caller: Caller,
    pub begun: Instant,
    /// The number by which a client orders its reports and its goodbye.
    pub sequence: u64,
    pub deadline: Instant,
    /// Whether to proceed with operations that would otherwise fail with `ACCESS_AT_RISK`.
    pub force: bool,
    /// Whether a person sees each plan and can accept its conflicts, as in the console.
    pub is_interactive: bool,
    /// The grounds on which the request can change protected values.
    pub clearance: Option<Clearance>,
    /// Set by the service for the commands that it derives from a request.
    pub basis: Option<Box<Basis>>,
}

impl Context {
    pub(crate) fn based_on(&self, basis: Basis) -> Self {
        Self { basis: Some(basis.into()), ..self.clone() }
    }

    pub(crate) fn cleared(&self, clearance: Clearance) -> Self {
        Self { clearance: Some(clearance), ..self.clone() }
    }
}

impl Service {
    /// Creates a request context. Its deadline is based on `timeout`, capped at the configured
    /// request timeout.
    pub fn context(&self, caller: Caller, timeout: Option<Duration>) -> Context {
        Context {
            caller,
            begun: Instant::now(),
            sequence: 0,
            deadline: self.deadline(timeout),
            force: false,
            is_interactive: false,
            clearance: None,
            basis: None,
        }
    }

    pub(crate) fn as_system(&self) -> Context {
        let mut caller = Caller::anyone();
        caller.name = SYSTEM_ACTOR.into();
        self.context(caller, None)
    }

    pub fn deadline(&self, timeout: Option<Duration>) -> Instant {
        let timeout = timeout
            .map_or(self.inner.request_timeout, |limit| limit.min(self.inner.request_timeout));
        Instant::now() + timeout
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub fn admission(&self) -> &Admission {
        &self.inner.admission
    }
}
