//! The client and its retry loop. Each call makes one or more attempts under a single deadline.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue, MetadataMap};
use tonic::{Request, Response, Status};
use tracing::Instrument as _;

use crate::cache_fallback::CacheFallback;
use crate::connect_error::diagnose;
use crate::discovery::Discovery;
use crate::error::{Error, Rejection};
use crate::headers;
use crate::link::Link;
use crate::nodes::{Nodes, Picked};
use crate::options::Options;
use crate::retry::{Failure, backoff, classify};
use crate::services::search;
use crate::strict;
use crate::token::{Bearer, Credential, Retry};
use crate::v1::cluster_service_client::ClusterServiceClient;
use crate::v1::config_service_client::ConfigServiceClient;
use crate::v1::{self, Consistency, Entry, ReadOptions};

/// Maximum response size. Large enough for a full page of maximum-size values.
pub(crate) const RESPONSE_BYTES_MAX: usize = 160 << 20;
/// Nodes retain idempotency keys for ten minutes. The safety margin allows for network latency.
const KEY_LIFETIME: Duration = Duration::from_secs(9 * 60 + 30);
/// Minimum time needed to start another attempt. Any less, and a clean rejection could turn into a
/// timeout.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);
/// Long enough to receive a rejection, even from a node in another region.
const WRITE_ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// How often to poll for a new token.
const TOKEN_INTERVAL: Duration = Duration::from_secs(1);

/// Response header with the cluster ID.
const CLUSTER: &str = "x-config-cluster";

/// A handle to a cluster.
///
/// Cloning is cheap, and clones share their connections and session. A client is not tied to a
/// Tokio runtime: it opens separate connections for each runtime that uses it.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    /// Disables retries, for callers that implement their own.
    once: bool,
    fail_fast: bool,
    /// Sent with every request.
    headers: Arc<[(&'static str, AsciiMetadataValue)]>,
    bypass: Option<Arc<str>>,
    cache_fallback: Option<Arc<CacheFallback>>,
    /// Set by [`Client::sticky`]. Contains the node that responded last.
    sticky_node: Option<Arc<Mutex<Option<Arc<str>>>>>,
}

#[derive(Debug)]
struct Shared {
    nodes: Arc<Nodes>,
    options: Options,
    bearer: Option<Arc<Bearer>>,
    /// `None` if member discovery is disabled.
    discovery: Option<Discovery>,
    /// The highest revision seen in any response.
    revision: AtomicU64,
    /// The ID of the cluster that `revision` belongs to.
    cluster: Mutex<Option<AsciiMetadataValue>>,
    /// The number of consecutive failed reads.
    failed_reads: AtomicU32,
}

/// The kind of call, which determines how it is routed and how failures are reported.
#[derive(Debug, Clone)]
pub(crate) enum Effect {
    Read,
    /// A read that is sent to the leader, if one is known.
    LeaderRead,
    /// Opens a stream. The deadline only applies to opening it.
    Stream,
    Write {
        idempotency_key: String,
    },
    /// A write that is safe to retry without an idempotency key.
    Change,
}

impl Effect {
    fn is_write(&self) -> bool {
        matches!(self, Self::Write { .. } | Self::Change)
    }
}

/// The node and connection serving a stream. Stored as a response extension.
#[derive(Debug, Clone)]
pub(crate) struct Upstream {
    pub(crate) address: Arc<str>,
    pub(crate) link: Link,
}

/// A request with read options.
pub(crate) trait Read: Clone + 'static {
    fn options(&mut self) -> &mut Option<ReadOptions>;
}

/// A request with an idempotency key.
pub(crate) trait Write: Clone + 'static {
    fn key(&mut self) -> &mut String;
}

macro_rules! fields {
    ($trait:ident, $method:ident, $field:ident: $type:ty, $($request:ident)*) => {$(
        impl $trait for v1::$request {
            fn $method(&mut self) -> &mut $type {
                &mut self.$field
            }
        }
    )*};
}
fields! {
    Read, options, read: Option<ReadOptions>,
    GetRequest ListRequest ListNamespacesRequest HistoryRequest DiffRequest ResolveRequest ExportRequest
    GetSchemaRequest ListSchemasRequest ListAuditRequest GetChangeRequest ListChangesRequest ListClientsRequest
    GetRolloutRequest ListRolloutsRequest GetEffectivePolicyRequest ListPoliciesRequest ListTenantEntriesRequest
    SearchRequest PlanRequest ListRevisionsRequest
}
impl Read for v1::PreviewRequest {
    fn options(&mut self) -> &mut Option<ReadOptions> {
        &mut self.resolve.get_or_insert_default().read
    }
}
fields! {
    Write, key, idempotency_key: String,
    SetRequest DeleteRequest RollbackRequest TxnRequest PutSchemaRequest DeleteSchemaRequest
    ProposeRequest DecideRequest StartRolloutRequest UpdateRolloutRequest SetPolicyRequest DeletePolicyRequest
    ApplyPlanRequest
}

/// Generates methods that return the raw response message. With `revision`, the session also advances
/// to the message's revision.
macro_rules! calls {
    ($call:ident $effect:tt $service:ident;
     $($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident;)*) => {$(
        $crate::client::calls! {
            @ [] $call $effect $service $(#[$doc])* $name($request) -> $response
        }
    )*};
    ($call:ident $effect:tt $service:ident, revision;
     $($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident;)*) => {$(
        $crate::client::calls! {
            @ [revision] $call $effect $service $(#[$doc])* $name($request) -> $response
        }
    )*};
    (@ [$($revision:ident)?] $call:ident($($effect:expr)?) $service:ident
     $(#[$doc:meta])* $name:ident($request:ident) -> $response:ident) => {
        $(#[$doc])*
        ///
        /// # Errors
        /// Returns [`Error::Rejected`] or [`Error::NotSent`]. Writes may also return
        /// [`Error::OutcomeUnknown`].
        pub async fn $name(&self, request: v1::$request) -> Result<v1::$response, Error> {
            let attempt = |channel, request| async move { $service(channel).$name(request).await };
            let response = self.$call($(&$effect,)? request, attempt).await?.into_inner();
            $(self.seen(response.$revision);)?
            Ok(response)
        }
    };
}
pub(crate) use calls;

impl Client {
    /// Creates a client with default [`Options`].
    ///
    /// Each endpoint is a node's gRPC or HTTP address in the form `HOST:PORT`, optionally prefixed
    /// with `http://` or `https://`. The client connects lazily on first use.
    ///
    /// # Errors
    /// Returns [`Error::InvalidEndpoint`] or [`Error::InvalidTls`] if the configuration is invalid.
    pub fn connect<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> Result<Self, Error> {
        Self::with_options(endpoints, Options::default())
    }

    /// Like [`Client::connect`], but with custom options.
    ///
    /// # Errors
    /// Returns [`Error::InvalidEndpoint`], [`Error::InvalidTls`] or [`Error::InvalidToken`] if the
    /// configuration is invalid.
    pub fn with_options<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        options: Options,
    ) -> Result<Self, Error> {
        let mut options = options.bounded();
        // Ignoring a CA in the environment would send the token in plaintext.
        if options.tls.is_none() {
            options.tls = crate::variables::tls(crate::variables::read)?;
        }
        let bearer = options.token.as_ref().map(Bearer::new).transpose()?;
        let follow = options.follow_leader && options.follow_members;
        let discovery =
            follow.then(|| Discovery::new(options.members_interval, options.attempt_timeout));
        Ok(Self {
            shared: Arc::new(Shared {
                nodes: Arc::new(Nodes::new(endpoints, &options)?),
                bearer: bearer.map(Arc::new),
                discovery,
                revision: AtomicU64::new(options.starting_revision),
                cluster: Mutex::default(),
                failed_reads: AtomicU32::new(0),
                options,
            }),
            once: false,
            fail_fast: false,
            headers: Arc::default(),
            bypass: None,
            cache_fallback: None,
            sticky_node: None,
        })
    }

    /// Returns a clone of this client with retries disabled.
    pub(crate) fn once(&self) -> Self {
        Self { once: true, ..self.clone() }
    }

    /// Returns a clone of this client that stops retrying if it can't connect to any node.
    pub(crate) fn fail_fast(&self) -> Self {
        Self { fail_fast: true, ..self.clone() }
    }

    pub(crate) fn with_header(&self, name: &'static str, value: AsciiMetadataValue) -> Self {
        let others = self.headers.iter().filter(|(other, _)| *other != name).cloned();
        Self { headers: others.chain([(name, value)]).collect(), ..self.clone() }
    }

    pub(crate) fn with_flag(&self, name: &'static str) -> Self {
        self.with_header(name, AsciiMetadataValue::from_static("true"))
    }

    /// Returns a clone of this client that asks nodes to list overridden entries, without revealing
    /// the secrets among them.
    #[doc(hidden)] // for `export --follow`
    #[must_use]
    pub fn with_overridden(&self) -> Self {
        self.with_flag("x-config-overridden")
    }

    /// Returns a clone of this client whose writes bypass approval policies. This requires the
    /// `bypass` permission, and the reason is recorded in the audit log.
    #[must_use]
    pub fn bypass(&self, reason: &str) -> Self {
        Self { bypass: Some(reason.into()), ..self.clone() }
    }

    /// Returns a clone of this client whose reads are linearizable unless they have read options.
    /// Without a quorum, the client calls `warn` and reads from a node's cache.
    #[doc(hidden)] // for the CLI, which starts a new session for every command
    #[must_use]
    pub fn prefer_linearizable(&self, warn: fn()) -> Self {
        let fallback = CacheFallback::new(self.shared.options.timeout, warn);
        Self { cache_fallback: Some(Arc::new(fallback)), ..self.clone() }
    }

    /// Returns a clone of this client that sends all calls to one node, until that node fails or
    /// is too old for a call. During an upgrade, the node that computed a plan must also apply it,
    /// because the leader's release may compute another plan, or none.
    #[doc(hidden)] // for the CLI
    #[must_use]
    pub fn sticky(&self) -> Self {
        Self { sticky_node: Some(Arc::default()), ..self.clone() }
    }

    fn pick_sticky_node(&self) -> Option<Picked> {
        let address = self.sticky_node.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        self.nodes().pick_at(address.as_deref()?)
    }

    fn stick_to(&self, address: Option<&Arc<str>>) {
        if let Some(sticky_node) = &self.sticky_node {
            *sticky_node.lock().unwrap_or_else(PoisonError::into_inner) = address.cloned();
        }
    }

    /// Returns whether at least one node responds, and no responding node has a leader.
    async fn has_lost_quorum(&self, timeout: Duration) -> bool {
        let mut has_response = false;
        for address in self.nodes().addresses() {
            let attempt = |link, request| async move {
                ClusterServiceClient::new(link).status(request).await
            };
            let call =
                self.call_out_of_band(Some(&address), timeout, v1::StatusRequest {}, attempt);
            match call.await {
                Ok(status) if status.leader_id.is_some() => return false,
                Ok(_) => {
                    has_response = true;
                    self.nodes().mark_healthy(&address);
                }
                Err(_) => self.nodes().mark_unresponsive(&address),
            }
        }
        has_response
    }

    /// Returns the highest revision this client has seen. Reads in this session never return older
    /// data.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.shared.revision.load(Ordering::Acquire)
    }

    /// Fetches an entry. Fails with `NOT_FOUND` if it doesn't exist (see [`Error::is_not_found`]).
    /// Secrets are masked unless [`v1::GetRequest::reveal`] is set.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], or [`Error::NotSent`] if no node responded in time.
    pub async fn get(&self, request: v1::GetRequest) -> Result<Entry, Error> {
        let attempt = |channel, request| async move { config(channel).get(request).await };
        let response = self.read(&Effect::Read, request, attempt).await?;
        self.seen_entry(response.into_inner().entry)
    }

    calls! {
        read(Effect::Read) search, revision;
        /// Searches the entries that the caller can read. Continue until `next_cursor` is empty,
        /// even after an empty page.
        search(SearchRequest) -> ListResponse;
    }

    calls! {
        read(Effect::Read) config;
        /// Fetches a page of entries in a namespace and environment, sorted by key.
        list(ListRequest) -> ListResponse;
        /// Fetches a page of namespaces.
        list_namespaces(ListNamespacesRequest) -> ListNamespacesResponse;
        /// Fetches a page of an entry's versions, newest first.
        history(HistoryRequest) -> HistoryResponse;
        /// Compares an entry across two versions or two environments.
        diff(DiffRequest) -> DiffResponse;
        /// Returns the effective values of a namespace in an environment, including inherited
        /// values. Secrets are masked unless [`v1::ResolveRequest::reveal`] is set.
        resolve(ResolveRequest) -> ResolveResponse;
    }

    /// Like [`Client::resolve`], but also returns the node's warning, if any.
    #[doc(hidden)] // for the CLI
    pub async fn resolve_with_warning(
        &self,
        request: v1::ResolveRequest,
    ) -> Result<(v1::ResolveResponse, Option<String>), Error> {
        let attempt = |channel, request| async move { config(channel).resolve(request).await };
        let (metadata, response, _) =
            self.read(&Effect::Read, request, attempt).await?.into_parts();
        Ok((response, headers::warning(&metadata).map(str::to_owned)))
    }

    /// Writes an entry. As with all writes, an idempotency key is generated if the request doesn't
    /// have one.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], [`Error::NotSent`] or [`Error::OutcomeUnknown`].
    pub async fn set(&self, request: v1::SetRequest) -> Result<v1::SetResponse, Error> {
        let attempt = |channel, request| async move { config(channel).set(request).await };
        let response = self.write(request, attempt).await?.into_inner();
        self.seen(response.entry.as_ref().map_or(0, |entry| entry.revision));
        Ok(response)
    }

    /// Deletes an entry.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], [`Error::NotSent`] or [`Error::OutcomeUnknown`].
    pub async fn delete(&self, request: v1::DeleteRequest) -> Result<v1::DeleteResponse, Error> {
        let attempt = |channel, request| async move { config(channel).delete(request).await };
        let response = self.write(request, attempt).await?.into_inner();
        self.seen(response.revision);
        Ok(response)
    }

    /// Restores an earlier value by writing it as a new version.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], [`Error::NotSent`] or [`Error::OutcomeUnknown`].
    pub async fn rollback(&self, request: v1::RollbackRequest) -> Result<Entry, Error> {
        let attempt = |channel, request| async move { config(channel).rollback(request).await };
        self.seen_entry(self.write(request, attempt).await?.into_inner().entry)
    }

    /// Atomically runs either the success or the failure operations, depending on the result of the
    /// comparisons.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], [`Error::NotSent`] or [`Error::OutcomeUnknown`].
    pub async fn txn(&self, request: v1::TxnRequest) -> Result<v1::TxnResponse, Error> {
        let attempt = |channel, request| async move { config(channel).txn(request).await };
        let response = self.write(request, attempt).await?.into_inner();
        self.seen(response.revision);
        Ok(response)
    }

    calls! {
        call(Effect::LeaderRead) config;
        /// Validates a transaction without applying it. `results` is always empty.
        dry_run(TxnRequest) -> TxnResponse;
    }

    pub(crate) async fn read<Req, Resp, F, Fut>(
        &self,
        effect: &Effect,
        mut request: Req,
        attempt: F,
    ) -> Result<Response<Resp>, Error>
    where
        Req: Read,
        F: Fn(Link, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        if let Some(fallback) = &self.cache_fallback
            && request.options().is_none()
            && !fallback.is_active()
        {
            let mut latest = request.clone();
            *latest.options() = Some(linearizable(None));
            tokio::select! {
                result = self.read_in_session(effect, latest, &attempt) => return result,
                () = Box::pin(fallback.activate_when(|timeout| self.has_lost_quorum(timeout))) => {}
            }
            self.shared.failed_reads.store(0, Ordering::Relaxed);
        }
        self.read_in_session(effect, request, &attempt).await
    }

    /// Performs a read with session consistency.
    ///
    /// If the cluster was restored from a backup, it may be behind the session's revision, and
    /// reads that wait for that revision would keep timing out. To recover, every other read is
    /// made linearizable after two consecutive failures, which reveals the cluster's actual
    /// revision.
    async fn read_in_session<Req, Resp, F, Fut>(
        &self,
        effect: &Effect,
        mut request: Req,
        attempt: F,
    ) -> Result<Response<Resp>, Error>
    where
        Req: Read,
        F: Fn(Link, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let seen = self.revision();
        let read_options = *request.options();
        let mut is_linearizable = false;
        let next = || {
            let failures = self.shared.failed_reads.load(Ordering::Relaxed);
            let is_stuck = failures >= 2 && failures.is_multiple_of(2) && !self.once;
            let options = if self.shared.options.session && is_stuck {
                Some(linearizable(read_options))
            } else {
                self.in_session(read_options)
            };
            is_linearizable =
                options.is_some_and(|read| read.consistency() == Consistency::Linearizable);
            *request.options() = options;
            request.clone()
        };
        let response = self.attempts(effect, next, attempt).await?;
        if is_linearizable
            && let Some(now) = revision(response.metadata())
            && now < seen
        {
            // Reset the session, unless a newer revision was seen in the meantime.
            let (order, shared) = (Ordering::AcqRel, &self.shared);
            if shared.revision.compare_exchange(seen, now, order, Ordering::Acquire).is_ok() {
                tracing::warn!(seen, now, "cluster was restored from an older backup");
            }
        }
        Ok(response)
    }

    /// Performs a write, using the same idempotency key for every attempt.
    pub(crate) async fn write<Req, Resp, F, Fut>(
        &self,
        mut request: Req,
        attempt: F,
    ) -> Result<Response<Resp>, Error>
    where
        Req: Write,
        F: Fn(Link, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let key = request.key();
        if key.is_empty() {
            *key = uuid::Uuid::now_v7().to_string();
        }
        let effect = Effect::Write { idempotency_key: key.clone() };
        self.call(&effect, request, attempt).await
    }

    /// Retries a call until it succeeds, is rejected, or the deadline passes.
    pub(crate) async fn call<Req, Resp, F, Fut>(
        &self,
        effect: &Effect,
        request: Req,
        attempt: F,
    ) -> Result<Response<Resp>, Error>
    where
        Req: Clone + 'static,
        F: Fn(Link, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        self.attempts(effect, || request.clone(), attempt).await
    }

    async fn attempts<Req, Resp, F, Fut>(
        &self,
        effect: &Effect,
        mut next: impl FnMut() -> Req,
        attempt: F,
    ) -> Result<Response<Resp>, Error>
    where
        Req: 'static,
        F: Fn(Link, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        // Use the request's type name to identify the call without logging its contents.
        let message = std::any::type_name::<Req>().rsplit("::").next().unwrap_or_default();
        let span = tracing::debug_span!("llm_config_call", message);
        let attempts = async {
            let options = &self.shared.options;
            let mut deadline = Instant::now() + options.timeout;
            let mut lost_reason = None;
            let mut failures: u32 = 0;
            let mut node_error = None;
            let mut rejecting_nodes = 0;
            let mut failed_connections = 0;
            let mut avoided = Vec::new();
            let mut skipped_wait = None;
            loop {
                let started_at = Instant::now();
                let token = self.credential();
                let result = self
                    .attempt(effect, next(), &attempt, deadline, token.as_ref(), &mut avoided)
                    .await;
                let failure = match result {
                    Ok(response) => return Ok(response),
                    Err(failure) => failure,
                };
                let reason = failure.reason();
                if matches!(failure, Failure::Lost(_)) && lost_reason.is_none() {
                    lost_reason = Some(reason.clone());
                    deadline = deadline.min(retry_deadline(effect, started_at).unwrap_or(deadline));
                }
                let unreachable = matches!(failure, Failure::Unreachable(_));
                failed_connections = if unreachable { failed_connections + 1 } else { 0 };
                let mut needed = ATTEMPT_MIN;
                if matches!(failure, Failure::Retryable { .. }) {
                    node_error = Some(reason.clone());
                    if effect.is_write() && lost_reason.is_none() {
                        // If the deadline interrupted the next attempt, a definite rejection would
                        // become an unknown outcome.
                        needed = (started_at.elapsed() * 2).clamp(ATTEMPT_MIN, WRITE_ATTEMPT_MIN);
                    }
                }
                let mut wait = failure.wait();
                if failure.is_node_overload() {
                    // The requested delay only applies to that node.
                    if self.nodes().pick_other(&avoided).is_some() {
                        skipped_wait = Some(std::mem::take(&mut wait));
                    } else {
                        avoided.clear();
                    }
                }
                // The alternative to an overloaded node is down, which is no reason to give up.
                let mut gives_up = unreachable && !options.wait_for_ready;
                if gives_up && let Some(requested) = skipped_wait.take() {
                    wait = requested;
                    avoided.clear();
                    gives_up = false;
                }
                if strict::is_outdated_node(&failure) && self.nodes().pick_other(&avoided).is_some()
                {
                    node_error = Some(reason);
                    continue;
                }
                if let Failure::Rejected(rejection) = failure {
                    let is_node_specific = rejection.is_node_specific() && !self.once;
                    rejecting_nodes += usize::from(is_node_specific);
                    match self.after_rejection(&rejection, token.as_ref()) {
                        Retry::No
                            if is_node_specific && rejecting_nodes < self.shared.nodes.count() => {}
                        Retry::After(time) => wait = time,
                        // An earlier lost attempt may still have been applied.
                        Retry::No if lost_reason.is_some() && effect.is_write() => {
                            return Err(final_error(effect, true, reason));
                        }
                        Retry::No => return Err(rejection.into()),
                    }
                }
                let delay = wait + backoff(failures);
                failures = failures.saturating_add(1);
                let pause_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
                tracing::debug!(failures, pause_ms, %reason, "attempt failed");
                if self.once
                    || Instant::now() + delay + needed > deadline
                    || gives_up
                    || self.fail_fast
                        && failed_connections >= self.nodes().count()
                        && self.nodes().are_all_failing()
                {
                    // Prefer an error from a node over a connection error, since it explains why
                    // the cluster is unavailable. A lost attempt takes precedence over both,
                    // because it may still have been applied.
                    let node_error = node_error.filter(|_| unreachable);
                    let (is_lost, reason) = (lost_reason.is_some(), node_error.unwrap_or(reason));
                    return Err(final_error(effect, is_lost, lost_reason.unwrap_or(reason)));
                }
                tokio::time::sleep(delay).await;
            }
        };
        attempts.instrument(span).await
    }

    /// Makes a single attempt against a single node. `avoided` collects the nodes that are overloaded
    /// or too old for the call.
    async fn attempt<Req, Resp, F, Fut>(
        &self,
        effect: &Effect,
        request: Req,
        attempt: &F,
        deadline: Instant,
        credential: Option<&Credential>,
        avoided: &mut Vec<Arc<str>>,
    ) -> Result<Response<Resp>, Failure>
    where
        Req: 'static,
        F: Fn(Link, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let nodes = &self.shared.nodes;
        let to_leader =
            !matches!(effect, Effect::Read | Effect::Stream) && self.shared.options.follow_leader;
        let other =
            if avoided.is_empty() { self.pick_sticky_node() } else { nodes.pick_other(avoided) };
        let Some(node) = other.or_else(|| nodes.pick(to_leader)) else {
            return Err(Failure::Unreachable("no endpoints available".to_owned()));
        };
        let now = Instant::now();
        // This is an idle timeout. As long as data keeps arriving, the response can take until the
        // deadline.
        let idle_timeout =
            deadline.saturating_duration_since(now).min(self.shared.options.attempt_timeout);
        let is_strict = strict::is_needed(&request);
        let mut request = self.request(request, credential);
        if !matches!(effect, Effect::Stream) {
            request.set_timeout(idle_timeout);
        }
        if let Some(reason) = &self.bypass {
            let reason = BinaryMetadataValue::from_bytes(reason.as_bytes());
            request.metadata_mut().insert_bin("x-config-bypass-bin", reason);
        }
        tracing::trace!(node = %node.address, "sending request");
        let link = Link::new(node.channel).strict(is_strict);
        let result = tokio::select! {
            result = attempt(link.clone(), request) => Some(result),
            () = link.idle(idle_timeout, deadline.into()) => None,
        };
        let failure = match result {
            Some(Ok(mut response)) => {
                nodes.mark_healthy(&node.address);
                self.stick_to(Some(&node.address));
                if matches!(effect, Effect::Stream) {
                    let address = Arc::clone(&node.address);
                    response.extensions_mut().insert(Upstream { address, link });
                }
                if let (Some(bearer), Some(credential)) = (&self.shared.bearer, credential) {
                    bearer.accepted(credential);
                }
                self.observe(response.metadata());
                self.discover(&node.address);
                if matches!(effect, Effect::Read) {
                    self.shared.failed_reads.store(0, Ordering::Relaxed);
                }
                return Ok(response);
            }
            Some(Err(status)) => {
                let mut failure = classify(&status, &node.address);
                if is_strict {
                    failure = strict::explain(failure, &node.address);
                }
                // Once the client has seen a revision, the endpoints are known to speak gRPC.
                if self.revision() == 0 {
                    let diagnosis =
                        diagnose(&mut failure, &status, &node.address, node.is_plaintext, deadline);
                    // Boxed, so that this rare path doesn't enlarge the future of every call.
                    Box::pin(diagnosis).await;
                }
                match &failure {
                    Failure::Unreachable(_) | Failure::Lost(_) => {
                        nodes.mark_unresponsive(&node.address)
                    }
                    // An overloaded leader is still the leader.
                    load if load.is_overload() => nodes.mark_healthy(&node.address),
                    Failure::Retryable { code, .. } => {
                        nodes.mark_not_leader(&node.address);
                        nodes.reconnect(&node.address);
                        // The node has probably lost its quorum and would stall later calls too.
                        let has_stalled = now.elapsed() > idle_timeout / 2;
                        // A node can stay unready for days, for example with a full disk.
                        if has_stalled || code == "NOT_READY" {
                            nodes.mark_unresponsive(&node.address);
                        }
                    }
                    Failure::Rejected(rejection) if rejection.is_node_specific() => {
                        nodes.mark_unresponsive(&node.address);
                    }
                    Failure::Rejected(_) => nodes.mark_healthy(&node.address),
                }
                self.observe(status.metadata());
                failure
            }
            None => {
                nodes.mark_unresponsive(&node.address);
                Failure::Lost(format!("no response within {:.1?}", now.elapsed()))
            }
        };
        if matches!(
            (effect, &failure),
            (Effect::Read, Failure::Retryable { .. } | Failure::Lost(_))
        ) {
            self.shared.failed_reads.fetch_add(1, Ordering::Relaxed);
        }
        if !matches!(failure, Failure::Rejected(_)) && !failure.is_overload() {
            self.mark_members_outdated();
        }
        if !matches!(failure, Failure::Rejected(_)) {
            self.stick_to(None);
        }
        if failure.is_node_overload() || strict::is_outdated_node(&failure) {
            avoided.push(Arc::clone(&node.address));
        }
        Err(failure.at(&node.address))
    }

    /// Makes a single attempt that doesn't affect the session or node health tracking. The node is
    /// chosen by [`Nodes::pick_out_of_band`].
    pub(crate) async fn call_out_of_band<Req, Resp, Fut>(
        &self,
        preferred: Option<&str>,
        timeout: Duration,
        request: Req,
        attempt: impl FnOnce(Link, Request<Req>) -> Fut,
    ) -> Result<Resp, Failure>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let Some(node) = self.shared.nodes.pick_out_of_band(preferred, None) else {
            return Err(Failure::Unreachable("no endpoints available".to_owned()));
        };
        let request = self.request(request, self.credential().as_ref());
        match tokio::time::timeout(timeout, attempt(Link::new(node.channel), request)).await {
            Ok(result) => {
                result.map(Response::into_inner).map_err(|status| classify(&status, &node.address))
            }
            Err(_) => Err(Failure::Lost(format!("no response within {timeout:?}"))),
        }
    }

    fn request<Req>(&self, message: Req, credential: Option<&Credential>) -> Request<Req> {
        let mut request = Request::new(message);
        if let Some(credential) = credential {
            request.metadata_mut().insert("authorization", credential.value.clone());
        }
        for (name, value) in self.headers.iter() {
            request.metadata_mut().insert(*name, value.clone());
        }
        request
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.shared.nodes
    }

    /// Starts member discovery if it is due, after a response from `responder`.
    pub(crate) fn discover(&self, responder: &Arc<str>) {
        if let Some(discovery) = &self.shared.discovery {
            discovery.run(&self.shared.nodes, self.shared.bearer.as_ref(), responder);
        }
    }

    /// Makes discovery due, because a node has failed or has announced a membership change.
    pub(crate) fn mark_members_outdated(&self) {
        if let Some(discovery) = &self.shared.discovery {
            discovery.mark_outdated();
        }
    }

    /// Returns the current token.
    pub(crate) fn credential(&self) -> Option<Credential> {
        self.shared.bearer.as_deref().map(Bearer::credential)
    }

    /// Returns whether the token has changed since `credential` was sent.
    pub(crate) fn has_new_token(&self, credential: Option<&Credential>) -> bool {
        match (&self.shared.bearer, credential) {
            (Some(bearer), Some(credential)) => bearer.changed(credential),
            _ => false,
        }
    }

    /// Waits up to `timeout` for the token to change.
    pub(crate) async fn wait_for_new_token(
        &self,
        rejected: Option<&Credential>,
        timeout: Duration,
    ) {
        let end = Instant::now() + timeout;
        while Instant::now() < end && !self.has_new_token(rejected) {
            tokio::time::sleep(TOKEN_INTERVAL).await;
        }
    }

    fn after_rejection(&self, rejection: &Rejection, credential: Option<&Credential>) -> Retry {
        match (&self.shared.bearer, credential) {
            (Some(bearer), Some(credential)) if rejection.is_unauthenticated() => {
                bearer.rejected(credential)
            }
            _ => Retry::No,
        }
    }

    /// Updates the leader, cluster ID and revision from response metadata.
    fn observe(&self, metadata: &MetadataMap) {
        let text = |name| metadata.get(name).and_then(|value| value.to_str().ok());
        if self.shared.options.follow_leader
            && let Some(leader) = text("x-config-leader")
        {
            self.shared.nodes.learn_leader(leader);
        }
        if let Some(cluster) = metadata.get(CLUSTER) {
            // Nothing panics while holding the lock, so poisoning can be ignored.
            let mut current = self.shared.cluster.lock().unwrap_or_else(PoisonError::into_inner);
            if current.replace(cluster.clone()).is_some_and(|known| known != cluster) {
                tracing::warn!(
                    "cluster ID changed; the cluster may have been restored from a backup"
                );
                self.shared.revision.store(0, Ordering::Release);
            }
        }
        if let Some(revision) = revision(metadata) {
            self.seen(revision);
        }
    }

    pub(crate) fn seen(&self, revision: u64) {
        self.shared.revision.fetch_max(revision, Ordering::AcqRel);
    }

    fn seen_entry(&self, entry: Option<Entry>) -> Result<Entry, Error> {
        let entry = entry.ok_or(Error::Malformed { missing: "entry" })?;
        self.seen(entry.revision);
        Ok(entry)
    }

    pub(crate) fn has_session(&self) -> bool {
        self.shared.options.session
    }

    /// Sets `min_revision` on a cached read so that it waits for the session's revision.
    fn in_session(&self, read: Option<ReadOptions>) -> Option<ReadOptions> {
        let last_revision = self.revision();
        let linearizable = read.is_some_and(|read| read.consistency() == Consistency::Linearizable);
        if !self.shared.options.session || linearizable || last_revision == 0 {
            return read;
        }
        let read = read.unwrap_or_default();
        Some(ReadOptions {
            min_revision: Some(read.min_revision.unwrap_or(0).max(last_revision)),
            ..read
        })
    }
}

pub(crate) fn config(channel: Link) -> ConfigServiceClient<Link> {
    ConfigServiceClient::new(channel)
        .accept_compressed(tonic::codec::CompressionEncoding::Gzip)
        .max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Returns the cluster ID from response metadata.
pub(crate) fn cluster(metadata: &MetadataMap) -> Option<&str> {
    metadata.get(CLUSTER)?.to_str().ok()
}

fn revision(metadata: &MetadataMap) -> Option<u64> {
    metadata.get("x-config-revision")?.to_str().ok()?.parse().ok()
}

pub(crate) fn linearizable(read: Option<ReadOptions>) -> ReadOptions {
    ReadOptions { consistency: Consistency::Linearizable.into(), ..read.unwrap_or_default() }
}

/// Returns the latest time at which a lost write can be retried safely.
fn retry_deadline(effect: &Effect, first: Instant) -> Option<Instant> {
    matches!(effect, Effect::Write { .. }).then(|| first + KEY_LIFETIME)
}

/// Builds the error for a call that has run out of retries.
fn final_error(effect: &Effect, lost: bool, reason: String) -> Error {
    match effect {
        Effect::Write { idempotency_key } if lost => {
            Error::OutcomeUnknown { idempotency_key: idempotency_key.clone(), reason }
        }
        Effect::Change if lost => Error::OutcomeUnknown { idempotency_key: String::new(), reason },
        // Some server errors already include this note.
        Effect::Write { .. } | Effect::Change if !reason.contains("nothing was changed") => {
            Error::NotSent { reason: format!("{reason} (nothing was changed)") }
        }
        Effect::Write { .. }
        | Effect::Change
        | Effect::Read
        | Effect::LeaderRead
        | Effect::Stream => Error::NotSent { reason },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_deadline_applies_only_to_keyed_writes() {
        let first = Instant::now();
        let write = Effect::Write { idempotency_key: "k".to_owned() };
        assert!(retry_deadline(&write, first).unwrap() < first + Duration::from_secs(600));
        assert_eq!(retry_deadline(&Effect::Change, first), None);
    }
}
