//! The service layer, shared by the HTTP API, the gRPC API and the console.
//!
//! Each operation is a method on [`Service`] that takes a [`Context`] and a request struct, and
//! returns a [`ServiceError`] on failure. Parsing, authorization, limits and consistency are all
//! handled here, so every API behaves the same way.
//!
//! Each directory contains the types, logic and `impl Service` block for one feature. Any module
//! may use [`Service`] and [`Shared`], which tie the features together. All other imports between
//! modules must be acyclic, which `.ci/layers` enforces.

pub mod access;
pub mod admission;
mod approvals;
pub mod auth;
pub mod backups;
mod cache;
pub mod clients;
mod cluster;
mod entries;
pub mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod history;
pub mod large_reads;
pub mod metrics;
mod notifications;
mod proposals;
mod request;
mod rollouts;
pub mod sample_data;
pub mod schemas;
pub mod secrets;
mod shared;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod util;
pub mod watch;
mod workflows;
mod write;

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::HeaderValue;
use llm_config_domain::{Clearance, Environment, Feature, query};
use llm_config_replica::{Observer as _, Replica, Status, View};

use crate::access::{Access, Caller};
use crate::admission::Admission;
use crate::auth::limits::Limits;
use crate::auth::recorder::Recorder;
use crate::backups::{BackupLimits, Backups};
use crate::cache::CacheSize;
use crate::error::{Result, ServiceError};
use crate::metrics::Metrics;
use crate::schemas::Schemas;
use crate::secrets::DataKeys;
use crate::util::single_flight::SingleFlight;

pub use approvals::stored::{Change, ChangeState, Edit};
pub use auth::audit::{AuditRequest, AuditVerdict};
pub use auth::authenticate::{Admitted, AuthRequest, Denied};
pub use auth::manage::{CreateTokenRequest, CreatedToken, GrantRequest, PutRoleRequest};
pub use clients::reports::{ListClientsRequest, ReportRequest};
pub use cluster::health::{ClusterHealth, NodeHealth, Usage, UsageLevel};
pub use cluster::join::{JOIN_ROUTE, JoinRequest, JoinResponse, JoinStep};
pub use cluster::maintenance::{CacheCleared, CompactAnswer, CompactRequest, OtherCacheCleared};
pub use cluster::members::AddMemberRequest;
pub use entries::export::Export;
pub use entries::flags::{Choice, Flag, FlagAnswer, Flags, FlagsAnswer};
pub use entries::requests::*;
pub use entries::resolve::{Resolution, ResolveAnswer};
pub use entries::search::searched;
pub use entries::tenants::{TenantEntries, TenantEntriesRequest};
pub use llm_config_settings as settings;
pub use notifications::{Notifier, Webhook};
pub use proposals::{
    DecideRequest, EffectivePolicy, GetPolicyRequest, Override, Policies, ProposeRequest,
    SetPolicyRequest,
};
pub use request::{
    Consistency, ListRequest, Listed, PageOptions, ReadOptions, Target, environment,
};
pub use rollouts::{
    ListRolloutsRequest, RolloutAction, RolloutAnswer, RolloutOverview, RolloutScheduler,
    RolloutState, RolloutStatus, StartRolloutRequest, UpdateRolloutRequest,
};
pub use schemas::requests::*;
pub use secrets::index::KeyStatus;
pub use secrets::keys::{KeyRing, KeyState, Rotation};
pub use shared::Shared;
pub use watch::WatchFrom;
pub use watch::open::WatchRequest;
pub use write::requests::*;

pub struct Guards {
    pub access: Access,
    pub limits: Limits,
    pub keys: DataKeys,
    pub schemas: Schemas,
}

#[derive(Debug, Clone, Copy)]
pub struct ServiceLimits {
    pub request_timeout: Duration,
    pub requests: usize,
    pub request_bytes: usize,
    pub backups: BackupLimits,
}

impl Default for ServiceLimits {
    fn default() -> Self {
        ServiceLimits {
            request_timeout: Duration::from_secs(5),
            requests: 4_096,
            request_bytes: 64 << 20,
            backups: BackupLimits::default(),
        }
    }
}

#[derive(Clone)]
pub struct Service {
    inner: Arc<Inner>,
}

struct Inner {
    replica: Replica,
    shared: Arc<Shared>,
    metrics: Arc<Metrics>,
    admission: Admission,
    large_reads: large_reads::LargeReads,
    /// The resolutions in use, by scope and generation.
    resolutions: SingleFlight<(entries::summaries::Scope, u64), Resolution>,
    backups: Backups,
    guards: Arc<Guards>,
    recorder: Recorder,
    audit_verification: Arc<tokio::sync::Semaphore>,
    exports: Arc<tokio::sync::Semaphore>,
    checks: Arc<tokio::sync::Semaphore>,
    client_lists: Arc<tokio::sync::Semaphore>,
    client_problems: clients::SnapshotCache,
    request_timeout: Duration,
    started: Instant,
    cluster: OnceLock<HeaderValue>,
    compacting: AtomicBool,
    finalization: cluster::upgrade::Finalization,
    sample_data: AtomicBool,
    token_creation: tokio::sync::Mutex<()>,
    legacy_rotation: parking_lot::Mutex<Option<secrets::keys::LegacyRotation>>,
    join_token_file: OnceLock<PathBuf>,
    /// The reason that this node has not finished joining automatically.
    joining: parking_lot::Mutex<Option<String>>,
}

impl Service {
    pub fn new(
        replica: Replica,
        shared: Arc<Shared>,
        metrics: Arc<Metrics>,
        limits: ServiceLimits,
    ) -> Self {
        shared.seed(replica.applied_revision());
        if replica.is_restarted() {
            shared.clients.restarted(Instant::now());
        }
        let guards = Arc::clone(shared.guards());
        shared.access_changed(&replica.view(), None);
        let recorder = Recorder::new(replica.clone(), metrics.clone());
        let admission = Admission::new(limits.requests, limits.request_bytes, metrics.clone());
        let backups = Backups::new(replica.clone(), metrics.clone(), limits.backups);
        let inner = Inner {
            replica,
            shared,
            metrics,
            admission,
            large_reads: large_reads::LargeReads::new(limits.request_bytes),
            resolutions: SingleFlight::default(),
            backups,
            guards,
            recorder,
            audit_verification: auth::audit::audit_verification(),
            exports: entries::export::slots(),
            checks: schemas::manage::slots(),
            client_lists: clients::reports::slots(),
            client_problems: clients::SnapshotCache::default(),
            request_timeout: limits.request_timeout,
            started: Instant::now(),
            cluster: OnceLock::new(),
            finalization: cluster::upgrade::Finalization::default(),
            compacting: AtomicBool::new(false),
            sample_data: AtomicBool::new(false),
            token_creation: tokio::sync::Mutex::new(()),
            legacy_rotation: parking_lot::Mutex::default(),
            join_token_file: OnceLock::new(),
            joining: parking_lot::Mutex::default(),
        };
        Service { inner: Arc::new(inner) }
    }

    /// Creates a request context. Its deadline is based on `timeout`, capped at the configured
    /// request timeout.
    pub fn context(&self, caller: Caller, timeout: Option<Duration>) -> Context {
        Context {
            caller,
            begun: Instant::now(),
            deadline: self.deadline(timeout),
            force: false,
            clearance: None,
        }
    }

    pub fn deadline(&self, timeout: Option<Duration>) -> Instant {
        let timeout = timeout
            .map_or(self.inner.request_timeout, |limit| limit.min(self.inner.request_timeout));
        Instant::now() + timeout
    }

    pub fn ready(&self) -> bool {
        self.inner.replica.ready() && self.inner.guards.access.ready() && self.joining().is_none()
    }

    pub fn replica(&self) -> &Replica {
        &self.inner.replica
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.inner.metrics
    }

    pub fn admission(&self) -> &Admission {
        &self.inner.admission
    }

    pub fn backups(&self) -> &Backups {
        &self.inner.backups
    }

    pub fn started(&self) -> Instant {
        self.inner.started
    }

    pub async fn cluster(&self, context: &Context) -> Result<Status> {
        let authorized = self.authorize(context, &[]).await;
        self.count(context, "cluster", authorized.map(|()| self.inner.replica.status()))
    }

    /// Returns the `x-config-cluster` header value, or `None` until the cluster is bootstrapped.
    /// Clients need it because revisions are only comparable within one cluster.
    pub fn cluster_header(&self) -> Option<&HeaderValue> {
        let header = &self.inner.cluster;
        if header.get().is_none() {
            let id = self.replica().cluster_id()?;
            header
                .get_or_init(|| HeaderValue::from_str(&id).unwrap_or(HeaderValue::from_static("")));
        }
        header.get()
    }

    /// Returns the number of revisions by which the cache lags storage. A lagging cache is
    /// bypassed.
    pub fn cache_lag(&self) -> u64 {
        self.inner.shared.lag(self.inner.replica.applied_revision())
    }

    pub fn cache_size(&self) -> CacheSize {
        self.inner.shared.cache.size()
    }

    pub fn watches_max(&self) -> usize {
        self.inner.shared.hub.watchers_max()
    }

    pub fn stop_watches(&self) {
        self.inner.shared.hub.stop();
    }

    async fn counted<T>(
        &self,
        context: &Context,
        operation: &'static str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.count(context, operation, work.await)
    }

    async fn counted_in<T>(
        &self,
        context: &Context,
        operation: &'static str,
        environment: Option<Environment>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let result = work.await;
        if let (Some(environment), Err(error)) = (environment, &result) {
            self.inner.metrics.environment_error(environment, operation, error.code());
        }
        self.count(context, operation, result)
    }

    fn count<T>(&self, context: &Context, operation: &'static str, result: Result<T>) -> Result<T> {
        let result = match result {
            Err(error @ ServiceError::NotFound { .. }) => {
                Err(self.check_absence().err().unwrap_or(error))
            }
            result => result,
        };
        self.inner.metrics.operation(operation, context.begun.elapsed());
        if let Err(error) = &result {
            self.inner.metrics.error(operation, error.code());
        }
        result
    }

    /// Returns whether the cluster's active format includes a feature.
    fn supports(&self, feature: Feature) -> Result<bool> {
        Ok(query::meta(&self.replica().view())?.supports(feature))
    }

    fn view(&self) -> Result<(View, u64)> {
        let view = self.inner.replica.view();
        let revision = view.revision()?;
        Ok((view, revision))
    }

    /// Waits until the cache has reached `revision`. Storage reads must do this before responding,
    /// or a later cached read could return older data.
    async fn await_published(&self, context: &Context, revision: u64) -> Result<()> {
        let shared = &self.inner.shared;
        if shared.caught_up(revision).is_some() {
            return Ok(());
        }
        tokio::time::timeout_at(context.deadline.into(), shared.hub.reached(revision))
            .await
            .map_err(|_| ServiceError::overloaded("the cache is catching up"))
    }
}

/// Per-request state, including the caller and the deadline.
#[derive(Debug, Clone)]
pub struct Context {
    pub caller: Caller,
    pub begun: Instant,
    pub deadline: Instant,
    /// Whether to proceed with operations that would otherwise fail with `ACCESS_AT_RISK`.
    pub force: bool,
    /// The grounds on which the request can change protected values.
    pub clearance: Option<Clearance>,
}

impl Context {
    fn cleared(&self, clearance: Clearance) -> Self {
        Self { clearance: Some(clearance), ..self.clone() }
    }
}
