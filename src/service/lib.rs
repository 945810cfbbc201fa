//! The service layer, shared by the HTTP API, the gRPC API and the console.
//!
//! Each operation is a method on [`Service`] that takes a [`Context`] and a request struct, and
//! returns a [`error::ServiceError`] on failure. Parsing, authorization, limits and consistency are
//! all handled here, so every API behaves the same way.
//!
//! `core` authorizes requests, waits for fresh state and submits commands. Each subject adds an
//! `impl Service` block on top, and only uses the modules below it. `ARCHITECTURE.md` lists the
//! layers, and `.ci/layers` enforces them.

pub mod access;
pub mod admission;
mod approvals;
pub mod auth;
pub mod backups;
mod cache;
pub mod clients;
mod cluster;
mod core;
mod entries;
pub mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod history;
pub mod large_reads;
pub mod metrics;
mod notifications;
mod plans;
mod proposals;
mod request;
pub mod request_log;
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
use llm_config_replica::{Observer as _, Replica};
use tokio::sync::Semaphore;

use crate::access::Access;
use crate::admission::Admission;
use crate::auth::limits::Limits;
use crate::backups::{BackupLimits, Backups};
use crate::cache::CacheSize;
use crate::core::Core;
use crate::core::recorder::Recorder;
use crate::metrics::Metrics;
use crate::request_log::RequestLog;
use crate::schemas::Schemas;
use crate::secrets::DataKeys;
use crate::util::single_flight::SingleFlight;

pub use self::core::Context;
pub use approvals::stored::{Change, ChangeState, Edit};
pub use auth::audit::{AuditRequest, AuditVerdict};
pub use auth::authenticate::{Admitted, AuthRequest, Denied};
pub use auth::manage::{CreateTokenRequest, CreatedToken, GrantRequest, PutRoleRequest};
pub use clients::intake::ReportRequest;
pub use clients::reports::ListClientsRequest;
pub use cluster::diagnostics::Logs;
pub use cluster::health::{ClusterHealth, NodeHealth, Usage, UsageLevel};
pub use cluster::join::{JOIN_ROUTE, JoinRequest, JoinResponse, JoinStep};
pub use cluster::maintenance::{CacheCleared, CompactAnswer, CompactRequest, OtherCacheCleared};
pub use cluster::members::AddMemberRequest;
pub use cluster::size::{LearnerState, OrchestratedSize, UpdateMembershipRequest};
pub use entries::export::Export;
pub use entries::flags::{
    Choice, Flag, FlagAnswer, Flags, FlagsAnswer, candidate_variant, stable_variant,
};
pub use entries::requests::*;
pub use entries::resolve::{Encoded, Resolution, ResolveAnswer};
pub use entries::search::{SearchRequest, searched};
pub use entries::served::{EntryCount, ServedEntry, readable_sources};
pub use entries::tenants::{TenantEntries, TenantEntriesRequest};
pub use llm_config_settings as settings;
pub use notifications::{Notifier, Webhook};
pub use plans::notices::{Notice, NoticeKind, Topic};
pub use plans::requests::*;
pub use proposals::{
    BlockedUser, DecideRequest, EffectivePolicy, Enforcement, EraseRequest, GetPolicyRequest,
    ImportScope, Override, Policies, ProposeRequest, SetPolicyRequest,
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
pub use workflows::Inherited;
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

impl std::ops::Deref for Service {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.inner.core
    }
}

struct Inner {
    core: Core,
    shared: Arc<Shared>,
    admission: Admission,
    request_log: RequestLog,
    large_reads: large_reads::LargeReads,
    /// The resolutions in use, by scope and generation.
    resolutions: SingleFlight<(entries::summaries::Scope, u64), Resolution>,
    backups: Backups,
    guards: Arc<Guards>,
    /// Allows one verification at a time, since each one scans the entire audit log.
    audit_verification: Arc<Semaphore>,
    exports: Arc<Semaphore>,
    checks: Arc<Semaphore>,
    client_lists: Arc<Semaphore>,
    client_problems: clients::SnapshotCache,
    request_timeout: Duration,
    started: Instant,
    cluster: OnceLock<HeaderValue>,
    compacting: AtomicBool,
    finalization: cluster::upgrade::Finalization,
    sample_data: AtomicBool,
    token_creation: tokio::sync::Mutex<()>,
    join_token_file: OnceLock<PathBuf>,
    /// The node's effective options as YAML, and its log.
    diagnostics: OnceLock<(String, Logs)>,
    slowness: parking_lot::Mutex<Vec<String>>,
    restart_problems: parking_lot::Mutex<std::collections::BTreeMap<&'static str, Option<String>>>,
    /// The reason that this node has not finished joining automatically.
    joining: parking_lot::Mutex<Option<String>>,
    orchestrated_size: parking_lot::Mutex<Option<OrchestratedSize>>,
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
            shared.guards().access.lockouts().restarted(Instant::now());
        }
        let guards = Arc::clone(shared.guards());
        guards.access.attach_clock(replica.clock());
        metrics.clock.attach(replica.clock());
        shared.access_changed(&replica.view(), None);
        let recorder = Recorder::new(replica.clone(), metrics.clone());
        let admission = Admission::new(limits.requests, limits.request_bytes, metrics.clone());
        let backups = Backups::new(replica.clone(), metrics.clone(), limits.backups);
        let (access, published) = (guards.access.clone(), shared.hub.head.subscribe());
        let inner = Inner {
            request_log: RequestLog::new(Arc::clone(&metrics)),
            core: Core { replica, access, metrics, recorder, published },
            shared,
            admission,
            large_reads: large_reads::LargeReads::new(limits.request_bytes),
            resolutions: SingleFlight::default(),
            backups,
            guards,
            audit_verification: Semaphore::new(1).into(),
            exports: Semaphore::new(entries::export::EXPORTS_MAX).into(),
            checks: Semaphore::new(schemas::manage::CONCURRENT_CHECKS_MAX).into(),
            client_lists: Semaphore::new(clients::reports::CONCURRENT_LISTS_MAX).into(),
            client_problems: clients::SnapshotCache::default(),
            request_timeout: limits.request_timeout,
            started: Instant::now(),
            cluster: OnceLock::new(),
            finalization: cluster::upgrade::Finalization::default(),
            compacting: AtomicBool::new(false),
            sample_data: AtomicBool::new(false),
            token_creation: tokio::sync::Mutex::new(()),
            join_token_file: OnceLock::new(),
            diagnostics: OnceLock::new(),
            slowness: parking_lot::Mutex::default(),
            restart_problems: parking_lot::Mutex::default(),
            joining: parking_lot::Mutex::default(),
            orchestrated_size: parking_lot::Mutex::default(),
        };
        Service { inner: Arc::new(inner) }
    }

    pub fn ready(&self) -> bool {
        self.replica.ready() && self.access.ready() && self.joining().is_none()
    }

    pub fn request_log(&self) -> &RequestLog {
        &self.inner.request_log
    }

    pub fn started(&self) -> Instant {
        self.inner.started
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
        self.inner.shared.lag(self.replica.applied_revision())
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
}
