//! Node lifecycle: binds the listeners, starts the replica and the service, and shuts them down in
//! order.

mod activity;
mod auto_join;
mod certificates;
mod discovery;
mod health_log;
mod http_or_grpc;
mod inputs;
mod joining;
mod listener;
mod placeholder;
mod restart_check;
mod slowness;
mod sockets;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use llm_config_api::{grpc, health, http};
use llm_config_domain::{PerEnvironment, audit, environments, query};
use llm_config_net::tls::TlsError;
use llm_config_replica::{Advertise, Config, Replica, StartError, Tuning};
use llm_config_service::backups::BackupLimits;
use llm_config_service::metrics::{HealthSample, Metrics, NodeSample, Waiting};
use llm_config_service::settings::Settings;
use llm_config_service::util::ticks::next_round;
use llm_config_service::watch::WatchLimits;
use llm_config_service::{Guards, Notifier, Service, ServiceLimits, Shared};
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::kubernetes::tasks as kubernetes;
use certificates::Certificates;
use health_log::HealthLog;
use http_or_grpc::HttpOrGrpc;
use inputs::Inputs;
use listener::Listener;
use restart_check::RestartCheck;

pub(crate) use auto_join::{BOOTSTRAP_CONTENT_TYPE, BOOTSTRAP_ROUTE, RestoredBackup};
pub use restart_check::LoadSettings;
pub use sockets::Sockets;

pub const CLIENT_CONNECTIONS_MAX: usize = 8_192;
const METRICS_CONNECTIONS_MAX: usize = 64;
const LOG_BYTES_MAX: u64 = 1 << 30;
/// How long to wait for in-flight requests during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the replica to transfer leadership, flush and close.
const REPLICA_STOP_TIMEOUT: Duration = Duration::from_secs(15);
const HUNG_STOP_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The listen address is already in use or is not a local address.
    #[error(
        "{flag} {address}: failed to listen ({source}); free the address or use a different one"
    )]
    Bind { flag: &'static str, address: SocketAddr, source: std::io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Replica(#[from] StartError),
}

impl NodeError {
    /// Returns the process exit code: 1 for runtime errors, 2 for usage errors and 3 for data
    /// directory errors.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Bind { .. } | Self::Replica(StartError::Runtime(_)) => 1,
            Self::Tls(_) | Self::Replica(StartError::Usage(_)) => 2,
            Self::Replica(StartError::DataDir(_)) => 3,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// The address of the REST API and health checks. It also accepts gRPC.
    pub http: SocketAddr,
    pub metrics: SocketAddr,
    pub grpc: SocketAddr,
    pub raft: SocketAddr,
}

/// What a node is assembled from. Tests adjust these where [`Settings`] has no option.
pub struct Parts {
    pub replica: Config,
    pub guards: Arc<Guards>,
    pub service: ServiceLimits,
    pub watch: WatchLimits,
    pub rotates_keys: bool,
    pub schedules_rollouts: bool,
    /// Loads the settings that the next start would have, if they can differ from the current ones.
    pub next_settings: Option<LoadSettings>,
}

type Adjust<'a> = Box<dyn FnOnce(&mut Parts) + Send + 'a>;

/// A running node. Its large futures are boxed; see [`Replica`] for the rationale.
pub struct Node {
    addresses: Addresses,
    replica: Replica,
    service: Service,
    health: grpc::HealthReporter,
    running: Running,
}

/// The node's background tasks and their cancellation tokens.
#[derive(Clone, Default)]
struct Running {
    tasks: TaskTracker,
    /// Stops accepting connections and requests, but lets in-flight requests finish.
    closing: CancellationToken,
    /// Closes all connections.
    abort: CancellationToken,
}

impl Running {
    fn spawn<F>(&self, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(task(self.closing.clone()));
    }
}

impl Node {
    /// Opens the data directory and starts serving. Does not wait for a leader to be elected.
    pub fn start(settings: &Settings, sockets: Sockets) -> BoxFuture<'_, Result<Self, NodeError>> {
        Self::start_with(settings, sockets, Box::new(|_| ()))
    }

    /// Like [`Self::start`], but calls `adjust` before the node is assembled.
    pub fn start_with<'a>(
        settings: &'a Settings,
        sockets: Sockets,
        adjust: Adjust<'a>,
    ) -> BoxFuture<'a, Result<Self, NodeError>> {
        Box::pin(Self::open(settings, sockets, adjust))
    }

    async fn open(
        settings: &Settings,
        sockets: Sockets,
        adjust: Adjust<'_>,
    ) -> Result<Self, NodeError> {
        let addresses = sockets.addresses;
        let metrics = Arc::new(Metrics::new());
        let running = Running::default();
        let cancel_on_error = running.closing.clone().drop_guard();
        inputs::warn_if_plaintext(settings);
        let inputs = Inputs::load(settings, advertise(settings, addresses), Arc::clone(&metrics))?;
        let guards = inputs.guards(settings, &metrics, &running);
        let Inputs { masters, webhook, bootstrap, mut joiner, .. } = inputs;
        let notifier = webhook.map(|webhook| match &settings.security.webhook_events {
            Some(events) => Notifier::with_events(webhook, events),
            None => Notifier::new(webhook),
        });
        let statefulset = settings.membership.kubernetes_statefulset.as_ref();
        if let Some((name, file)) = statefulset.zip(settings.membership.join_token_file.clone()) {
            running.spawn(|closing| kubernetes::provide_join_token(name.clone(), file, closing));
        }
        let settings = &match &mut joiner {
            Some(joiner) => auto_join::enroll(joiner, settings, &sockets).await?,
            None => settings.clone(),
        };
        let certificates = Certificates::load(settings)?;
        certificates.watch(&metrics, &running);
        let cache_bytes = usize::try_from(settings.cache_bytes).unwrap_or(usize::MAX);
        let join = joining::join(settings, &sockets).await?;
        let Sockets { http, metrics: metrics_socket, grpc, raft, .. } = sockets;
        let mut config = replica_config(settings, addresses, raft);
        config.tls = certificates.nodes.clone();
        config.join = join;
        let add = joining::add_command(settings, &config.advertise);
        let backups = BackupLimits {
            keep: settings.backup_keep,
            disk_reserve_bytes: settings.disk_reserve,
            ..BackupLimits::default()
        };
        let limits = ServiceLimits {
            request_timeout: settings.request_timeout,
            backups,
            ..ServiceLimits::default()
        };
        let mut parts = Parts {
            replica: config,
            guards,
            service: limits,
            watch: watch_limits(settings),
            rotates_keys: true,
            schedules_rollouts: true,
            next_settings: None,
        };
        adjust(&mut parts);
        let shared = Shared::new(cache_bytes, parts.watch, parts.guards, Arc::clone(&metrics));
        let replica = Replica::start(parts.replica, shared.clone()).await?;
        let service = Service::new(replica.clone(), shared, Arc::clone(&metrics), parts.service);
        let options = settings.to_yaml().unwrap_or_else(|error| error.to_string());
        service.enable_diagnostics(options, crate::logging::LOGS);
        if settings.security.sample_data {
            service.enable_sample_data();
        }
        if let Some(token_file) = &settings.membership.join_token_file {
            service.enable_joins(token_file.clone());
        }
        match joiner {
            Some(joiner) => {
                running.spawn(|closing| auto_join::complete(joiner, service.clone(), closing));
            }
            None => running.spawn(|closing| joining::announce(replica.clone(), add, closing)),
        }
        running.spawn(|closing| {
            service.clone().run_reconciliation(settings.membership.clone(), closing)
        });
        if let Some(name) = statefulset {
            running.spawn(|closing| kubernetes::record_cluster(name.clone(), closing));
            running.spawn(|closing| {
                kubernetes::follow_replicas(name.clone(), service.clone(), closing)
            });
        }
        if let Some(off_site) = settings.off_site.clone() {
            running.spawn(|closing| service.clone().run_uploads(off_site, closing));
        }
        let restart_check = RestartCheck {
            service: service.clone(),
            settings: settings.clone(),
            addresses,
            certificates: certificates.clone(),
            masters,
            next_settings: parts.next_settings,
        };
        restart_check.start(&running);
        let latest = Arc::new(Mutex::new(Sample::default()));
        metrics.sample_with({
            let (service, latest) = (service.clone(), Arc::clone(&latest));
            move || sample(&service, latest.lock().clone())
        });
        running.spawn(|closing| measure(service.clone(), latest, closing));
        running.spawn(|closing| {
            let (heartbeat, election) = (settings.heartbeat_interval, settings.election_timeout);
            slowness::watch(service.clone(), heartbeat, election, closing)
        });
        let (gateway, health) = grpc::gateway(&service);
        register_routes(&metrics);
        let router =
            llm_config_console::router(service.clone(), &browser(settings), &settings.security);
        // Serve both protocols on both ports, since the two are easy to mix up.
        let both = HttpOrGrpc { http: router, grpc: gateway };
        for (name, socket) in [("http", http), ("grpc", grpc)] {
            let (router, tls) = (both.clone(), certificates.clients.clone());
            Listener::new(name, router, tls, CLIENT_CONNECTIONS_MAX, &metrics, &running)
                .start(socket)?;
        }
        serve_metrics(metrics_socket, addresses, &metrics, &running)?;
        running.spawn(|closing| grpc::report_health(service.clone(), health.clone(), closing));
        if let Some(bootstrap) = bootstrap {
            running.spawn(|closing| bootstrap.run(replica.clone(), closing));
        }
        if parts.rotates_keys {
            running.spawn(|closing| service.clone().run_rotation(closing));
        }
        if parts.schedules_rollouts {
            running.spawn(|closing| service.clone().run_rollouts(closing));
        }
        running.spawn(|closing| service.clone().audit_restore(closing));
        running.spawn(|closing| service.clone().run_clients(closing));
        running.spawn(|closing| service.clone().run_auto_finalization(closing));
        if let Some(notifier) = notifier {
            running.spawn(|closing| notifier.run(service.clone(), closing));
        }
        let backups = service.backups().clone();
        running.spawn(|closing| backups.run(settings.backup_interval, closing));
        tracing::info!(node_id = settings.node_id, http = %addresses.http, metrics = %addresses.metrics,
            grpc = %addresses.grpc, raft = %addresses.raft, data_dir = %settings.data_dir.display(), "node started");
        // Startup succeeded, so keep the tasks running until shutdown.
        cancel_on_error.disarm();
        Ok(Self { addresses, replica, service, health, running })
    }

    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Resolves when the node has failed and the process must exit.
    pub async fn failure(&self) -> NodeError {
        self.replica.failure().await.into()
    }

    /// Returns whether the cluster replaced this node without an operator, because the node was down or
    /// its volume failed to mount. The cluster still needs a node here, and a restart rejoins it.
    pub async fn should_rejoin(&self, settings: &Settings) -> bool {
        match auto_join::Joiner::new(settings, advertise(settings, self.addresses)) {
            Ok(Some(joiner)) => auto_join::has_successor(joiner, &self.replica).await,
            _ => false,
        }
    }

    /// Keeps serving while a standby takes this node's vote, for at most `limit` while the cluster
    /// needs this node for its quorum, and while clients fetch the new member list.
    pub async fn wait_until_dispensable(&self, limit: Duration) {
        let steps = async {
            self.service.hand_over_vote().await;
            self.replica.wait_until_dispensable(limit).await;
            self.service.wait_for_discovery().await;
        };
        tokio::select! {
            () = Box::pin(steps) => {}
            // This includes the node's removal from the cluster.
            _ = self.replica.failure() => {}
        }
    }

    /// Returns the timeout for [`Self::stop`]. It is shorter if the disk is hung, because the node
    /// can then only transfer leadership and finish requests.
    pub fn stop_timeout(&self) -> Duration {
        match self.replica.hung_disk() {
            Some(_) => HUNG_STOP_TIMEOUT,
            None => DRAIN_TIMEOUT + REPLICA_STOP_TIMEOUT + HUNG_STOP_TIMEOUT,
        }
    }

    /// Stops accepting requests and waits for in-flight requests to finish. The replica keeps
    /// running.
    pub(crate) async fn drain(&self) {
        self.running.closing.cancel();
        self.service.stop_watches();
        self.service.backups().stop();
        self.running.tasks.close();
        self.running.tasks.wait().await;
    }

    /// Shuts the node down. Leadership is transferred first so that slow clients cannot delay it,
    /// then requests are drained and storage is closed.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Running { tasks, closing, abort } = self.running;
            closing.cancel();
            self.service.stop_watches();
            self.service.backups().stop();
            grpc::end_health_watches(self.health).await;
            tasks.close();
            let (_, drained) =
                tokio::join!(self.replica.hand_over(), timeout(DRAIN_TIMEOUT, tasks.wait()));
            if drained.is_err() {
                tracing::warn!(
                    open = tasks.len(),
                    "aborting in-flight requests after {DRAIN_TIMEOUT:?}"
                );
                abort.cancel();
                tasks.wait().await;
            }
            self.service.metrics().stop_sampling();
            if timeout(REPLICA_STOP_TIMEOUT, self.replica.shutdown()).await.is_err() {
                tracing::warn!(
                    "replica shutdown timed out after {REPLICA_STOP_TIMEOUT:?}; the Raft log is already durable"
                );
            }
        })
    }
}

/// The metrics listener never uses TLS: scrapers have no certificates, and metrics contain no
/// secrets.
fn serve_metrics(
    socket: TcpListener,
    addresses: Addresses,
    metrics: &Arc<Metrics>,
    running: &Running,
) -> Result<(), StartError> {
    let scrapes = llm_config_api::metrics::router(Arc::clone(metrics), addresses.metrics.port());
    let router = http::Browser::default().protect(scrapes);
    Listener::new("metrics", router, None, METRICS_CONNECTIONS_MAX, metrics, running).start(socket)
}

/// Scales the staleness limit with the election timeout so that watches survive an election.
fn watch_limits(settings: &Settings) -> WatchLimits {
    let limits = WatchLimits::default();
    WatchLimits { staleness_max: limits.staleness_max.max(settings.election_timeout * 4), ..limits }
}

fn browser(settings: &Settings) -> http::Browser {
    http::Browser::new(&settings.security.cors_origins)
}

/// Returns the advertised addresses. Falling back to the bound address is safe because validation
/// rejects wildcard addresses that have no advertised address.
fn advertise(settings: &Settings, addresses: Addresses) -> Advertise {
    let address = |advertised: &Option<String>, bound: SocketAddr| {
        advertised.clone().unwrap_or_else(|| bound.to_string())
    };
    Advertise {
        http: address(&settings.advertise_http, addresses.http),
        grpc: address(&settings.advertise_grpc, addresses.grpc),
        raft: address(&settings.advertise_raft, addresses.raft),
    }
}

fn replica_config(settings: &Settings, addresses: Addresses, raft: TcpListener) -> Config {
    Config {
        node_id: settings.node_id,
        data_dir: settings.data_dir.clone(),
        raft_listener: raft,
        advertise: advertise(settings, addresses),
        initial_cluster: settings.initial_cluster.clone(),
        peer_addresses: settings.peer_addresses.clone(),
        join: None,
        tls: None,
        history_limit: settings.history_limit,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        tuning: tuning(settings),
    }
}

/// Limits the Raft log to a quarter of the storage quota, leaving the rest for the state machine.
fn log_bytes_max(storage_quota: u64) -> u64 {
    match storage_quota {
        0 => LOG_BYTES_MAX,
        quota => (quota / 4).min(LOG_BYTES_MAX),
    }
}

/// Builds the replica tuning parameters. With environment variables, tests can override the state
/// comparison interval and, in debug builds, the snapshot interval and the size of the change log.
fn tuning(settings: &Settings) -> Tuning {
    let mut tuning = Tuning {
        storage_quota_bytes: settings.storage_quota,
        disk_reserve_bytes: settings.disk_reserve,
        log_bytes_max: log_bytes_max(settings.storage_quota),
        auto_finalize_after: settings.auto_finalize_after,
        heartbeat_interval: settings.heartbeat_interval,
        ..Tuning::default().with_election_timeout(settings.election_timeout)
    };
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    if let Some(entries) =
        number("LLM_CONFIG_TEST_SNAPSHOT_ENTRIES").filter(|_| cfg!(debug_assertions))
    {
        (tuning.snapshot_log_entries, tuning.log_entries_kept) = (entries, entries / 4);
    }
    if cfg!(debug_assertions) {
        tuning.change_log_entries_max = number("LLM_CONFIG_TEST_CHANGE_LOG_ENTRIES");
    }
    if let Some(seconds) = number("LLM_CONFIG_TEST_COMPARISON_SECONDS") {
        tuning.comparison_interval = Duration::from_secs(seconds);
    }
    tuning
}

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Default)]
struct Sample {
    active: Option<PerEnvironment>,
    audit: Option<audit::AuditUsage>,
    health: Option<HealthSample>,
}

/// Samples storage in the background so that metrics scrapes never contend with requests for locks.
async fn measure(service: Service, latest: Arc<Mutex<Sample>>, closing: CancellationToken) {
    let mut health_log = HealthLog::default();
    loop {
        let replica = service.replica();
        let is_joining = service.joining().is_some() || replica.awaits_cluster();
        service.metrics().waiting(match is_joining {
            true => Some(Waiting::Joining),
            false => replica.cluster_id().is_none().then_some(Waiting::Bootstrap),
        });
        let source = service.clone();
        let task = tokio::task::spawn_blocking(move || {
            let meta = query::meta(&source.replica().view()).ok();
            if let Some(meta) = &meta {
                source.metrics().sample_backups(&meta.backups);
            }
            let active = environments::entry_counts(&source.replica().view()).ok();
            let audit = audit::usage(&source.replica().view()).ok();
            let (health, problems) = health::look(&source);
            (Sample { active, audit, health: Some(health) }, problems)
        });
        match task.await {
            Ok((new_sample, problems)) => {
                *latest.lock() = new_sample;
                health_log.update(problems, service.metrics().faults(), Instant::now());
            }
            Err(error) => tracing::error!(%error, "health check failed"),
        }
        if !next_round(SAMPLE_INTERVAL, &closing).await {
            return;
        }
    }
}

fn sample(service: &Service, latest: Sample) -> NodeSample {
    let replica = service.replica();
    service.metrics().progress(replica.node_id(), &replica.progress());
    service.metrics().restart_problems(service.restart_problems().len());
    NodeSample {
        status: replica.status(),
        stats: replica.stats(),
        readings: replica.readings(),
        ready: service.ready(),
        leader_contact_age: replica.leader_contact_age(),
        active: latest.active,
        audit: latest.audit,
        health: latest.health,
        admitted: service.admission().usage(),
        watchers_max: service.watches_max(),
        cache: service.cache_size(),
    }
}

/// Registers every route in the OpenAPI document so that its metrics exist before the first
/// request.
fn register_routes(metrics: &Metrics) {
    for (route, item) in http::document().paths.paths {
        let methods =
            [("GET", item.get), ("PUT", item.put), ("POST", item.post), ("DELETE", item.delete)];
        for (method, _) in methods.into_iter().filter(|(_, operation)| operation.is_some()) {
            metrics.http_known_route(method, &route);
        }
    }
}
