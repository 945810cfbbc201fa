//! A fake node that replays scripted responses and records the requests it receives. It doesn't
//! simulate a cluster: each test scripts the responses it needs.

pub(crate) mod proxy;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use llm_config_client::v1::config_service_server::{ConfigService, ConfigServiceServer};
use llm_config_client::v1::schema_service_server::{SchemaService, SchemaServiceServer};
use llm_config_client::v1::{self, Entry};
use llm_config_client::{Client, Options};
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Server, ServerTlsConfig};
use tonic::{Code, Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

/// A scripted response to a single request.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    /// Succeeds at the specified revision.
    Done(u64),
    /// Fails with the specified error code.
    Reject(&'static str),
    /// Fails with a rate limit error and the specified retry delay.
    Limit(Duration),
    /// Fails like a broken transport, without an API error code.
    Break,
    /// Never responds.
    Hang,
}

#[derive(Debug, Clone)]
pub(crate) enum End {
    /// The connection breaks.
    Break,
    /// The node closes the stream.
    Close,
    /// The stream fails with the specified error code.
    Reject(&'static str),
    /// The stream stays open but idle.
    Open,
}

/// Scripted responses and recorded requests.
#[derive(Debug, Default)]
pub(crate) struct Script {
    pub sets: Vec<v1::SetRequest>,
    pub gets: Vec<v1::GetRequest>,
    pub promoted: Vec<v1::MemberPromoteRequest>,
    pub lists: VecDeque<v1::ListResponse>,
    pub listed: Vec<v1::ListRequest>,
    pub histories: VecDeque<v1::HistoryResponse>,
    pub txns: VecDeque<v1::TxnResponse>,
    pub txned: Vec<v1::TxnRequest>,
    pub exports: VecDeque<(Vec<v1::ExportResponse>, End)>,
    pub exported: Vec<v1::ExportRequest>,
    pub deleted: Vec<v1::DeleteRequest>,
    pub rolled_back: Vec<v1::RollbackRequest>,
    pub resolved: Vec<v1::ResolveRequest>,
    pub schemas_put: Vec<v1::PutSchemaRequest>,
    pub schemas_deleted: Vec<v1::DeleteSchemaRequest>,
    pub schemas_listed: Vec<v1::ListSchemasRequest>,
    pub schemas_got: Vec<v1::GetSchemaRequest>,
    /// The entry returned by `get`. Defaults to an entry with the value `1`.
    pub entry: Option<Entry>,
    /// Whether to reject linearizable `resolve` requests.
    pub no_leader: bool,
    /// The idempotency keys of applied writes.
    pub effects: BTreeSet<String>,
    /// The status this node reports, including its ID and the member list.
    pub status: v1::StatusResponse,
    pub status_error: Option<(Code, &'static str)>,
    pub statuses: usize,
    pub reports: Vec<v1::ReportRequest>,
    /// The error code to reject reports with.
    pub report_error: Option<&'static str>,
}

/// An event broadcast to open watches. `None` disconnects them.
type Notification = Option<v1::WatchResponse>;

#[derive(Debug)]
struct Live {
    /// All changes so far, replayed to unscripted watches.
    log: Vec<v1::WatchResponse>,
    notifications: broadcast::Sender<Notification>,
    /// Whether to serve unscripted watches.
    enabled: bool,
    /// The resolved values for the test's environment.
    values: BTreeMap<String, Entry>,
}

impl Default for Live {
    fn default() -> Self {
        let sender = broadcast::Sender::new(1024);
        Self { log: Vec::new(), notifications: sender, enabled: false, values: BTreeMap::new() }
    }
}

#[derive(Debug, Default)]
struct State {
    script: Script,
    live: Live,
    replies: VecDeque<Reply>,
    /// The scripted responses and ending for each upcoming watch.
    watches: VecDeque<(Vec<v1::WatchResponse>, End)>,
    leader: Option<String>,
    watched: Vec<v1::WatchRequest>,
    /// The `authorization` header of each call.
    tokens: Vec<Option<String>>,
    revision: u64,
}

/// A running fake node.
#[derive(Debug, Clone)]
pub(crate) struct Fake {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Fake {
    pub(crate) async fn start() -> Self {
        Self::start_with(None).await
    }

    pub(crate) async fn start_with(tls: Option<ServerTlsConfig>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fake = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let mut server = Server::builder();
        if let Some(tls) = tls {
            server = server.tls_config(tls).unwrap();
        }
        let server = server
            .add_service(ConfigServiceServer::new(fake.clone()))
            .add_service(SchemaServiceServer::new(fake.clone()))
            .add_service(v1::cluster_service_server::ClusterServiceServer::new(fake.clone()))
            .add_service(v1::client_service_server::ClientServiceServer::new(fake.clone()))
            .add_service(v1::report_service_server::ReportServiceServer::new(fake.clone()))
            .serve_with_incoming(TcpListenerStream::new(listener));
        tokio::spawn(server);
        fake
    }

    pub(crate) fn endpoint(&self) -> String {
        self.address.to_string()
    }

    pub(crate) fn client(&self, options: Options) -> Client {
        Client::with_options([self.endpoint()], options).unwrap()
    }

    pub(crate) fn reply(&self, replies: impl IntoIterator<Item = Reply>) -> &Self {
        self.state.lock().unwrap().replies.extend(replies);
        self
    }

    pub(crate) fn stream(&self, responses: Vec<v1::WatchResponse>, end: End) -> &Self {
        self.state.lock().unwrap().watches.push_back((responses, end));
        self
    }

    pub(crate) fn clear_streams(&self) -> &Self {
        self.state.lock().unwrap().watches.clear();
        self
    }

    /// Runs a closure with access to the scripted responses and recorded requests.
    pub(crate) fn script<R>(&self, with: impl FnOnce(&mut Script) -> R) -> R {
        with(&mut self.state.lock().unwrap().script)
    }

    /// Stores a value without notifying watchers, and enables unscripted watches.
    pub(crate) fn store(&self, revision: u64, key: &str, value: &str) -> &Self {
        self.store_in("base", revision, key, value)
    }

    pub(crate) fn store_in(&self, source: &str, revision: u64, key: &str, json: &str) -> &Self {
        let mut state = self.state.lock().unwrap();
        state.revision = state.revision.max(revision);
        state.live.enabled = true;
        state.live.values.insert(key.to_owned(), stored(source, revision, key, json));
        drop(state);
        self
    }

    pub(crate) fn notify(&self, response: v1::WatchResponse) -> &Self {
        let mut state = self.state.lock().unwrap();
        state.revision = state.revision.max(response.revision);
        state.live.enabled = true;
        state.live.log.push(response.clone());
        // Ignore the error if there are no watchers.
        let _ = state.live.notifications.send(Some(response));
        drop(state);
        self
    }

    /// Updates a value in `base` and notifies watchers.
    pub(crate) fn update(&self, revision: u64, key: &str, value: &str) -> &Self {
        self.update_in("base", revision, key, value)
    }

    pub(crate) fn update_in(&self, source: &str, revision: u64, key: &str, json: &str) -> &Self {
        self.store_in(source, revision, key, json);
        self.notify(set(masked(&stored(source, revision, key, json), false)))
    }

    /// Deletes a value and notifies watchers. Assumes that no other environment has the key.
    pub(crate) fn remove(&self, source: &str, revision: u64, key: &str) -> &Self {
        self.state.lock().unwrap().live.values.remove(key);
        let mut response = set(entry_of(source, revision, key, ""));
        response.events[0].kind = v1::watch_event::Kind::Delete.into();
        self.notify(response)
    }

    /// Disconnects all open watches.
    pub(crate) fn disconnect_watches(&self) {
        let _ = self.state.lock().unwrap().live.notifications.send(None);
    }

    /// Sets this node's ID and the cluster's member list.
    pub(crate) fn set_membership(&self, id: u64, members: &[(u64, &str)]) -> &Self {
        let members = members.iter().map(|(id, address)| v1::Member {
            id: *id,
            role: "follower".into(),
            grpc: (*address).to_owned(),
            ..Default::default()
        });
        let members = members.collect();
        let status = v1::StatusResponse { node_id: id, members, ..Default::default() };
        self.script(|script| {
            script.status = v1::StatusResponse { cluster_id: "c".into(), ..status }
        });
        self
    }

    pub(crate) fn set_leader(&self, leader: &str) -> &Self {
        self.state.lock().unwrap().leader = Some(leader.to_owned());
        self
    }

    pub(crate) fn at_revision(&self, revision: u64) -> &Self {
        self.state.lock().unwrap().revision = revision;
        self
    }

    pub(crate) fn sets(&self) -> Vec<v1::SetRequest> {
        self.script(|script| script.sets.clone())
    }

    pub(crate) fn gets(&self) -> Vec<v1::GetRequest> {
        self.script(|script| script.gets.clone())
    }

    pub(crate) fn watched(&self) -> Vec<v1::WatchRequest> {
        self.state.lock().unwrap().watched.clone()
    }

    /// Returns the `authorization` header of each call.
    pub(crate) fn tokens(&self) -> Vec<Option<String>> {
        self.state.lock().unwrap().tokens.clone()
    }

    /// Serves an unscripted watch by replaying the log and then streaming new changes.
    fn unscripted_watch(
        &self,
        from: u64,
    ) -> Option<BoxStream<'static, Result<v1::WatchResponse, Status>>> {
        let state = self.state.lock().unwrap();
        if !state.live.enabled {
            return None;
        }
        let subscription = state.live.notifications.subscribe();
        let log = state.live.log.iter().filter(|response| response.revision >= from);
        let log: Vec<_> = log.cloned().map(Ok).collect();
        let upcoming = futures::stream::unfold(Some(subscription), |notifications| async move {
            let mut receiver = notifications?;
            match receiver.recv().await.ok()? {
                Some(response) => Some((Ok(response), Some(receiver))),
                None => Some((Err(Status::unknown("h2 reset")), None)),
            }
        });
        Some(futures::stream::iter(log).chain(upcoming).boxed())
    }

    fn record_token<T>(&self, request: &Request<T>) {
        let header = request.metadata().get("authorization");
        let token = header.map(|value| value.to_str().unwrap().to_owned());
        self.state.lock().unwrap().tokens.push(token);
    }

    fn respond<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        self.script(|script| {
            if !script.status.cluster_id.is_empty() {
                let cluster = script.status.cluster_id.parse().unwrap();
                response.metadata_mut().insert("x-config-cluster", cluster);
            }
        });
        response
    }

    /// Returns the next scripted reply, or success if there are none left.
    async fn play<T>(&self, build_response: impl FnOnce(u64) -> T) -> Result<Response<T>, Status> {
        let (reply, leader, revision) = {
            let mut state = self.state.lock().unwrap();
            let reply = state.replies.pop_front();
            (reply, state.leader.clone(), state.revision)
        };
        match reply.unwrap_or(Reply::Done(revision)) {
            Reply::Done(revision) => {
                let mut response = self.respond(build_response(revision));
                let metadata = response.metadata_mut();
                metadata.insert("x-config-revision", revision.into());
                if let Some(leader) = leader {
                    metadata.insert("x-config-leader", leader.parse().unwrap());
                }
                Ok(response)
            }
            Reply::Reject(code) => Err(rejection(code, leader.as_deref())),
            Reply::Limit(delay) => {
                let mut details = details_of("RATE_LIMITED");
                details.set_retry_info(Some(delay));
                Err(Status::with_error_details(Code::ResourceExhausted, "scripted", details))
            }
            Reply::Break => Err(Status::unavailable("connection reset")),
            Reply::Hang => std::future::pending().await,
        }
    }
}

/// Returns the error details that a real node would send with `code`.
fn details_of(code: &str) -> ErrorDetails {
    let retryable =
        ["NO_LEADER", "NOT_READY", "OVERLOADED", "RATE_LIMITED", "STALE", "OUTCOME_UNKNOWN"]
            .contains(&code);
    let applied = if code == "OUTCOME_UNKNOWN" { "unknown" } else { "no" };
    let details = [
        ("retryable", retryable.to_string()),
        ("applied", applied.to_owned()),
        ("current_version", "7".to_owned()),
    ];
    let details = details.map(|(name, value)| (name.to_owned(), value));
    ErrorDetails::with_error_info(code, "llmconfig", HashMap::from(details))
}

fn rejection(code: &str, leader: Option<&str>) -> Status {
    let mut status = Status::with_error_details(Code::Unavailable, "scripted", details_of(code));
    if let Some(leader) = leader {
        status.metadata_mut().insert("x-config-leader", leader.parse().unwrap());
    }
    status
}

/// Returns a test entry at `revision`.
pub(crate) fn entry(revision: u64) -> Entry {
    Entry { key: "k".into(), value: "1".into(), revision, version: revision, ..Default::default() }
}

pub(crate) fn entry_of(environment: &str, revision: u64, key: &str, json: &str) -> Entry {
    let (environment, key) = (environment.to_owned(), key.to_owned());
    Entry { environment, key, value: json.to_owned().into(), ..entry(revision) }
}

/// Returns a watch response with a single change.
pub(crate) fn change(revision: u64) -> v1::WatchResponse {
    set(entry(revision))
}

/// Returns a watch response with a set event for `entry`.
pub(crate) fn set(entry: Entry) -> v1::WatchResponse {
    let kind = v1::watch_event::Kind::Set.into();
    let revision = entry.revision;
    let events = vec![v1::WatchEvent { kind, entry: Some(entry) }];
    v1::WatchResponse { events, ..bookmark(revision) }
}

/// Returns a watch response with no events.
pub(crate) fn bookmark(revision: u64) -> v1::WatchResponse {
    v1::WatchResponse { revision, ..Default::default() }
}

/// Generates handlers that record the request in a field and build a response if the next scripted
/// reply is a success.
macro_rules! calls {
    ($($name:ident($request:ident $(=> $recorded:ident)?) -> $response:ident: $build_response:expr;)*) => {$(
        // Expanded by hand because `async_trait` can't rewrite macro invocations.
        fn $name<'s, 'f>(
            &'s self,
            request: Request<v1::$request>,
        ) -> Pin<Box<dyn Future<Output = Result<Response<v1::$response>, Status>> + Send + 'f>>
        where
            's: 'f,
            Self: 'f,
        {
            Box::pin(async move {
                self.record_token(&request);
                let request = request.into_inner();
                $(self.script(|script| script.$recorded.push(request.clone()));)?
                let build_response: fn(&mut Script, &v1::$request, u64) -> v1::$response = $build_response;
                self.play(|revision| self.script(|script| build_response(script, &request, revision))).await
            })
        }
    )*};
}

#[tonic::async_trait]
impl ConfigService for Fake {
    type WatchStream = BoxStream<'static, Result<v1::WatchResponse, Status>>;

    calls! {
        set(SetRequest => sets) -> SetResponse: |script, set, revision| {
            script.effects.insert(set.idempotency_key.clone());
            v1::SetResponse { entry: Some(entry(revision)), created: true }
        };
        delete(DeleteRequest => deleted) -> DeleteResponse:
            |_, _, revision| v1::DeleteResponse { version: 4, revision };
        rollback(RollbackRequest => rolled_back) -> RollbackResponse:
            |_, _, revision| v1::RollbackResponse { entry: Some(entry(revision)) };
        txn(TxnRequest => txned) -> TxnResponse:
            |script, _, _| script.txns.pop_front().unwrap_or_default();
        list(ListRequest => listed) -> ListResponse:
            |script, _, _| script.lists.pop_front().unwrap_or_default();
        history(HistoryRequest) -> HistoryResponse:
            |script, _, _| script.histories.pop_front().unwrap_or_default();
        list_namespaces(ListNamespacesRequest) -> ListNamespacesResponse: |_, _, _| Default::default();
        diff(DiffRequest) -> DiffResponse: |_, _, _| Default::default();
    }

    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::GetResponse>, Status> {
        self.record_token(&request);
        let request = request.into_inner();
        let value = {
            let mut state = self.state.lock().unwrap();
            state.script.gets.push(request.clone());
            let value = state.live.values.get(&request.key);
            let value = value.map(|entry| masked(entry, request.reveal));
            if value.is_none() && state.live.enabled {
                return Err(rejection("NOT_FOUND", None));
            }
            value.or_else(|| state.script.entry.clone())
        };
        let entry = |revision| value.unwrap_or_else(|| entry(revision));
        self.play(|revision| v1::GetResponse { entry: Some(entry(revision)) }).await
    }

    async fn dry_run(
        &self,
        _: Request<v1::TxnRequest>,
    ) -> Result<Response<v1::TxnResponse>, Status> {
        Err(unknown_call())
    }

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.record_token(&request);
        let request = request.into_inner();
        let from = request.from_revision;
        self.state.lock().unwrap().watched.push(request);
        let scripted = self.state.lock().unwrap().watches.pop_front();
        let stream = scripted.map(scripted_stream).or_else(|| self.unscripted_watch(from));
        Ok(self.respond(stream.ok_or_else(|| Status::unavailable("no more watches are scripted"))?))
    }

    type ExportStream = BoxStream<'static, Result<v1::ExportResponse, Status>>;

    async fn export(
        &self,
        request: Request<v1::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let script = self.script(|script| {
            script.exported.push(request.into_inner());
            script.exports.pop_front()
        });
        Ok(Response::new(scripted_stream(
            script.ok_or_else(|| Status::unavailable("not scripted"))?,
        )))
    }

    async fn resolve(
        &self,
        request: Request<v1::ResolveRequest>,
    ) -> Result<Response<v1::ResolveResponse>, Status> {
        let request = request.into_inner();
        let values = {
            let mut state = self.state.lock().unwrap();
            state.script.resolved.push(request.clone());
            if is_linearizable(&request) && state.script.no_leader {
                return Err(rejection("NO_LEADER", None));
            }
            let entries = state.live.values.values().map(|entry| masked(entry, request.reveal));
            let value = |Entry { key, value, environment: source, secret, version, .. }| {
                v1::ResolvedValue { key, value, source, secret, version, ..Default::default() }
            };
            entries.map(value).collect()
        };
        let v1::ResolveRequest { namespace, environment, .. } = request;
        self.play(|revision| v1::ResolveResponse {
            namespace,
            environment,
            values,
            revision,
            overridden: None,
        })
        .await
    }
}

pub(crate) fn is_linearizable(request: &v1::ResolveRequest) -> bool {
    request.read.is_some_and(|read| read.consistency() == v1::Consistency::Linearizable)
}

/// Builds a stored entry. The key `password` is treated as a secret.
fn stored(source: &str, revision: u64, key: &str, json: &str) -> Entry {
    Entry { secret: key == "password", ..entry_of(source, revision, key, json) }
}

/// Returns a copy of the entry, masking its secret unless `reveal` is set.
fn masked(entry: &Entry, reveal: bool) -> Entry {
    let mut entry = entry.clone();
    if entry.secret && !reveal {
        entry.value = "\"********\"".into();
    }
    entry
}

pub(crate) fn scripted_stream<T: Send + 'static>(
    (parts, end): (Vec<T>, End),
) -> BoxStream<'static, Result<T, Status>> {
    let parts = stream::iter(parts.into_iter().map(Ok));
    match end {
        End::Break => parts.chain(stream::iter([Err(Status::unknown("h2 reset"))])).boxed(),
        End::Close => parts.boxed(),
        End::Reject(code) => parts.chain(stream::iter([Err(rejection(code, None))])).boxed(),
        End::Open => parts.chain(stream::pending()).boxed(),
    }
}

#[tonic::async_trait]
impl SchemaService for Fake {
    calls! {
        put_schema(PutSchemaRequest => schemas_put) -> PutSchemaResponse:
            |_, _, _| v1::PutSchemaResponse { schema: None, created: true };
        get_schema(GetSchemaRequest => schemas_got) -> GetSchemaResponse: |_, _, _| Default::default();
        list_schemas(ListSchemasRequest => schemas_listed) -> ListSchemasResponse:
            |_, _, _| Default::default();
        delete_schema(DeleteSchemaRequest => schemas_deleted) -> DeleteSchemaResponse:
            |_, _, _| v1::DeleteSchemaResponse { version: 2 };
    }
}

#[tonic::async_trait]
impl v1::cluster_service_server::ClusterService for Fake {
    async fn status(
        &self,
        _: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let mut state = self.state.lock().unwrap();
        state.script.statuses += 1;
        if let Some((code, name)) = state.script.status_error {
            return Err(Status::with_error_details(code, "scripted", details_of(name)));
        }
        let status = state.script.status.clone();
        Ok(Response::new(v1::StatusResponse { revision: state.revision, ..status }))
    }

    calls! {
        member_promote(MemberPromoteRequest => promoted) -> MemberPromoteResponse:
            |_, _, _| Default::default();
        member_add(MemberAddRequest) -> MemberAddResponse: |_, _, _| Default::default();
        member_demote(MemberDemoteRequest) -> MemberDemoteResponse: |_, _, _| Default::default();
        member_remove(MemberRemoveRequest) -> MemberRemoveResponse: |_, _, _| Default::default();
        member_replace(MemberReplaceRequest) -> MemberReplaceResponse: |_, _, _| Default::default();
        transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse: |_, _, _| Default::default();
        clear_cache(ClearCacheRequest) -> ClearCacheResponse: |_, _, _| Default::default();
    }
}

/// Reports are sent in the background, so they don't consume scripted replies.
#[tonic::async_trait]
impl v1::report_service_server::ReportService for Fake {
    async fn report_status(
        &self,
        request: Request<v1::ReportStatusRequest>,
    ) -> Result<Response<v1::ReportResponse>, Status> {
        self.script(|script| {
            script.reports.push(request.into_inner().problems.unwrap().report.unwrap());
            if let Some(code) = script.report_error {
                return Err(rejection(code, None));
            }
            Ok(Response::new(v1::ReportResponse { interval_ms: 600_000 }))
        })
    }
}

#[tonic::async_trait]
impl v1::client_service_server::ClientService for Fake {
    async fn leave(
        &self,
        _: Request<v1::LeaveRequest>,
    ) -> Result<Response<v1::LeaveResponse>, Status> {
        Ok(Response::new(v1::LeaveResponse::default()))
    }

    async fn list_clients(
        &self,
        _: Request<v1::ListClientsRequest>,
    ) -> Result<Response<v1::ListClientsResponse>, Status> {
        Err(unknown_call())
    }
}

/// Returns the status that a node sends for an unknown method.
pub(crate) fn unknown_call() -> Status {
    let mut status = Status::unimplemented("");
    status.metadata_mut().insert("x-request-id", "1".parse().unwrap());
    status
}
