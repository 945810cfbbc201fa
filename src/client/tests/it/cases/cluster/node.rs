//! A fake node's gRPC services. Each call is recorded as the equivalent HTTP request, because that
//! is how cases select and inspect requests.

use std::hash::{DefaultHasher, Hasher as _};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use llm_config_client::v1::client_service_server::{ClientService, ClientServiceServer};
use llm_config_client::v1::cluster_service_server::{ClusterService, ClusterServiceServer};
use llm_config_client::v1::config_service_server::{ConfigService, ConfigServiceServer};
use llm_config_client::v1::report_service_server::{ReportService, ReportServiceServer};
use llm_config_client::v1::tenant_service_server::{TenantService, TenantServiceServer};
use llm_config_client::v1::txn_op::Op;
use llm_config_client::v1::{self, Entry};
use prost::Message as _;
use serde_json::{Map, Value, json};
use tonic::metadata::{AsciiMetadataKey, MetadataMap};
use tonic::transport::server::{Router, Server};
use tonic::{Request, Response, Status};

use super::faults::{Action, Fault, problem};
use super::{Cluster, Scope, State, scripted_entry, scripted_page};
use crate::cases::expected::unquoted;
use crate::cases::responses::withheld_secrets;
use crate::cases::syntax::{Arguments, Step};
use crate::fake::{bookmark, scripted_stream, unknown_call};

type Reply<T> = Result<Response<T>, Status>;
type Stream<T> = BoxStream<'static, Result<T, Status>>;

#[derive(Clone)]
pub(super) struct Node {
    pub id: usize,
    pub cluster: Cluster,
}

/// The HTTP request that corresponds to a call.
struct Call(Value);

impl Call {
    fn new<T>(request: &Request<T>, method: &str, segments: &[&str]) -> Self {
        let escape = |text: &&str| text.replace('/', "%2F").replace(',', "%2C").replace(':', "%3A");
        let path = format!("/api/v1/{}", segments.iter().map(escape).collect::<Vec<_>>().join("/"));
        let headers = request.metadata().as_ref().iter();
        let headers: Value =
            headers.map(|(name, text)| (name.as_str(), text.to_str().ok())).collect();
        Self(json!({"method": method, "path": path, "headers": headers, "params": {}}))
    }

    fn params(mut self, params: Value) -> Self {
        for (name, value) in without_defaults(params) {
            self.0["params"][name] = unquoted(&value).into();
        }
        self
    }

    fn read(self, options: Option<v1::ReadOptions>, env: &str, reveal: bool) -> Self {
        let options = options.unwrap_or_default();
        let is_linearizable = options.consistency() == v1::Consistency::Linearizable;
        self.params(json!({
            "env": env,
            "reveal": reveal,
            "min_revision": options.min_revision,
            "consistency": is_linearizable.then_some("linearizable"),
        }))
    }
}

/// Removes the fields that an HTTP client omits.
fn without_defaults(object: Value) -> Map<String, Value> {
    let Value::Object(mut fields) = object else { unreachable!() };
    let defaults = [json!(null), json!(false), json!(0), json!(""), json!([])];
    fields.retain(|_, value| !defaults.contains(value));
    fields
}

fn scope(namespace: &str, environment: &str) -> Scope {
    Scope { namespace: namespace.to_owned(), environment: or_base(environment).parse().unwrap() }
}

fn or_base(environment: &str) -> &str {
    if environment.is_empty() { "base" } else { environment }
}

fn error(code: &str, http_status: u16) -> Status {
    problem(code, http_status, Map::new(), None)
}

impl Node {
    pub(super) fn router(self) -> Router {
        Server::builder()
            .add_service(ConfigServiceServer::new(self.clone()))
            .add_service(ClusterServiceServer::new(self.clone()))
            .add_service(ClientServiceServer::new(self.clone()))
            .add_service(TenantServiceServer::new(self.clone()))
            .add_service(ReportServiceServer::new(self))
    }

    /// Records a call, and responds with the oldest matching fault or with the result of `handle`.
    async fn serve<T>(
        &self,
        Call(mut request): Call,
        handle: impl Fn(&mut State, Action) -> Result<T, Status>,
    ) -> Reply<T> {
        request["node"] = self.id.into();
        let min_revision = unquoted(&request["params"]["min_revision"]).parse().unwrap_or(0);
        let fault = {
            let mut state = self.cluster.state();
            let fault = state.faults.iter_mut().find_map(|fault| fault.trigger(&request));
            state.record(request);
            fault.unwrap_or_default()
        };
        if let Some(step) = fault.afterwards.as_deref().map(Step::parse) {
            self.cluster.execute(step.command, &mut Arguments::parse(step.arguments));
        }
        if fault.apply {
            handle(&mut self.cluster.state(), Action::Serve)?;
        }
        if let Some(delay) = fault.delay {
            tokio::time::sleep(delay).await;
        }
        let mut reply = match fault.action.clone() {
            Action::Hang => std::future::pending().await,
            Action::Fail(status) => Err(status),
            _ if self.cluster.state().store.revision < min_revision => Err(error("STALE", 503)),
            action => handle(&mut self.cluster.state(), action).map(Response::new),
        };
        let metadata = reply.as_mut().map_or_else(Status::metadata_mut, Response::metadata_mut);
        self.add_headers(metadata, &fault);
        reply
    }

    fn add_headers(&self, metadata: &mut MetadataMap, fault: &Fault) {
        let state = self.cluster.state();
        metadata.insert("x-request-id", 1.into());
        metadata.insert("x-config-revision", state.store.revision.into());
        metadata.insert("x-config-cluster", state.settings.id.parse().unwrap());
        if let Some(leader) = state.settings.leader {
            metadata.insert("x-config-leader", state.endpoint(leader).parse().unwrap());
        }
        for (name, value) in &fault.headers {
            metadata.insert(name.parse::<AsciiMetadataKey>().unwrap(), value.parse().unwrap());
        }
    }

    /// Applies a write on any node. A repeated idempotency key returns the first result.
    async fn write(&self, mut call: Call, key: &str, mut entries: Vec<Entry>) -> Reply<Vec<Entry>> {
        call.0["headers"]["idempotency-key"] = key.into();
        for entry in &mut entries {
            entry.environment = or_base(&entry.environment).to_owned();
        }
        self.serve(call, |state, _| {
            state.settings.leader.ok_or_else(|| error("NO_LEADER", 503))?;
            if !state.results.contains_key(key) {
                let result = state.commit(entries.clone());
                state.results.insert(key.to_owned(), result);
            }
            Ok(state.results[key].clone())
        })
        .await
    }

    /// Streams the changes after a revision, and bookmarks while there are none.
    fn changes(&self, state: &State, layers: String, after: u64) -> Stream<v1::WatchResponse> {
        let first = bookmark(after.min(state.store.revision));
        let interval = Duration::from_secs_f64(state.settings.bookmark_seconds);
        let start = (self.cluster.clone(), layers, after);
        let batches = stream::unfold(start, move |(cluster, layers, after)| async move {
            let mut changed = cluster.state().changed.subscribe();
            if cluster.state().store.revision <= after {
                tokio::time::timeout(interval, changed.changed()).await.ok();
            }
            let revision = cluster.state().store.revision;
            let mut batch = cluster.state().store.changes(&layers, after);
            if batch.is_empty() {
                // Request a report, as if an operator were waiting for clients.
                batch.push(v1::WatchResponse { report: true, ..bookmark(revision) });
            }
            Some((stream::iter(batch), (cluster, layers, after.max(revision))))
        });
        stream::iter([first]).chain(batches.flatten()).map(Ok).boxed()
    }

    async fn accept_status(
        &self,
        request: Request<v1::ReportProblemsRequest>,
        status: &v1::ReportStatusRequest,
    ) -> Reply<v1::ReportResponse> {
        /// Converts a list of messages to JSON objects with the listed fields.
        macro_rules! objects {
            ($list:expr => $($field:ident),*) => {
                Value::from_iter($list.iter().map(|item| {
                    json!({$(stringify!($field): item.$field),*})
                }))
            };
        }
        let problems = request.get_ref();
        let report = problems.report.as_ref().unwrap();
        let mut body = without_defaults(json!({
            "name": report.name,
            "sdk": report.sdk,
            "cluster": report.cluster,
            "problem": report.problem,
            "refused_revision": report.refused_revision,
            "sync_error": status.sync_error,
            "withheld_secrets": withheld_secrets(&status.withheld_secrets),
            "rejections": objects!(problems.rejections => tenant, problem, revision),
            "rejected_rollouts": objects!(problems.rejected_rollouts => namespace, environment, key, id, problem),
            "predicted_rejections": status.predicted_rejections,
            "render_failures": objects!(problems.render_failures => namespace, key, problem),
            "rollout_warnings": objects!(status.rollout_warnings => namespace, environment, key, id, problem),
            "fallback_renders": status.fallback_renders,
            "outcomes": objects!(status.outcomes => namespace, environment, key, id,
                stable_uses, stable_failures, candidate_uses, candidate_failures),
            "exit": status.exit,
            "can_freeze": status.can_freeze,
        }));
        body.insert("revision".to_owned(), report.revision.into());
        if report.namespace.contains('*') {
            body.entry("rejections").or_insert(json!([]));
        }
        let mut call = Call::new(&request, "PUT", &["clients", &report.namespace, &report.id])
            .params(json!({"env": report.environment}));
        call.0["json"] = body.into();
        call.0["body"] = call.0["json"].to_string().into();
        call.0["sequence"] = status.sequence.into();
        let interval_ms = self.cluster.state().settings.report_seconds * 1000;
        self.serve(call, |state, _| {
            state.outcomes.extend_from_slice(&status.outcomes);
            Ok(v1::ReportResponse { interval_ms })
        })
        .await
    }
}

/// Generates the methods that no case calls, in the form that `async_trait` expands to.
macro_rules! unsupported {
    ($($name:ident($request:ident) -> $response:ty;)*) => {$(
        fn $name<'s: 'f, 'f>(&'s self, _: Request<v1::$request>) -> BoxFuture<'f, Reply<$response>> {
            Box::pin(async { Err(unknown_call()) })
        }
    )*};
}

#[tonic::async_trait]
impl ConfigService for Node {
    type WatchStream = Stream<v1::WatchResponse>;
    type ExportStream = Stream<v1::ExportResponse>;

    unsupported! {
        list_namespaces(ListNamespacesRequest) -> v1::ListNamespacesResponse;
        history(HistoryRequest) -> v1::HistoryResponse;
        diff(DiffRequest) -> v1::DiffResponse;
        rollback(RollbackRequest) -> v1::RollbackResponse;
        dry_run(TxnRequest) -> v1::TxnResponse;
        export(ExportRequest) -> Self::ExportStream;
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Reply<v1::GetResponse> {
        let v1::GetRequest { namespace, key, environment, read, version, reveal, .. } =
            request.get_ref();
        let call = Call::new(&request, "GET", &["configs", namespace, key]);
        let call = call.read(*read, environment, *reveal).params(json!({"version": version}));
        self.serve(call, |state, action| {
            if let Action::Reply(body) = action {
                return Ok(v1::GetResponse { entry: Some(scripted_entry(&body)) });
            }
            let entry = state.store.get([namespace, or_base(environment), key], *version);
            let entry =
                entry.filter(|entry| !entry.deleted).ok_or_else(|| error("NOT_FOUND", 404))?;
            Ok(v1::GetResponse { entry: Some(state.disclose(entry, *reveal, request.metadata())?) })
        })
        .await
    }

    /// A watch sends this request to learn the cluster's revision.
    async fn list(&self, request: Request<v1::ListRequest>) -> Reply<v1::ListResponse> {
        let v1::ListRequest { namespace, environment, limit, cursor, .. } = request.get_ref();
        let params = json!({"env": environment, "limit": limit, "cursor": cursor});
        let call = Call::new(&request, "GET", &["configs", namespace]).params(params);
        self.serve(call, |_, action| match action {
            Action::Reply(body) => Ok(scripted_page(&body)),
            _ => Ok(v1::ListResponse::default()),
        })
        .await
    }

    async fn set(&self, request: Request<v1::SetRequest>) -> Reply<v1::SetResponse> {
        let v1::SetRequest { namespace, key, environment, value, .. } = request.get_ref().clone();
        let call = Call::new(&request, "PUT", &["configs", &namespace, &key]);
        let entry = Entry { namespace, key, environment, value, ..Default::default() };
        let response = self.write(call, &request.get_ref().idempotency_key, vec![entry]).await?;
        Ok(response.map(|mut entries| v1::SetResponse { entry: entries.pop(), created: false }))
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Reply<v1::DeleteResponse> {
        let v1::DeleteRequest { namespace, key, environment, .. } = request.get_ref().clone();
        let call = Call::new(&request, "DELETE", &["configs", &namespace, &key]);
        let entry = Entry { namespace, key, environment, deleted: true, ..Default::default() };
        let response = self.write(call, &request.get_ref().idempotency_key, vec![entry]).await?;
        let Entry { version, revision, .. } = response.get_ref()[0];
        Ok(response.map(|_| v1::DeleteResponse { version, revision }))
    }

    async fn txn(&self, request: Request<v1::TxnRequest>) -> Reply<v1::TxnResponse> {
        let v1::TxnRequest { success, idempotency_key, .. } = request.get_ref().clone();
        let entries = success.into_iter().map(|operation| match operation.op {
            Some(Op::Set(v1::txn_op::Set { namespace, key, environment, value, .. })) => {
                Entry { namespace, key, environment, value, ..Default::default() }
            }
            Some(Op::Delete(v1::txn_op::Delete { namespace, key, environment, .. })) => {
                Entry { namespace, key, environment, deleted: true, ..Default::default() }
            }
            other => panic!("unsupported operation: {other:?}"),
        });
        let call = Call::new(&request, "POST", &["txn"]);
        let response = self.write(call, &idempotency_key, entries.collect()).await?;
        let revision = response.get_ref()[0].revision;
        Ok(response.map(|_| v1::TxnResponse { succeeded: true, revision, results: Vec::new() }))
    }

    async fn resolve(&self, request: Request<v1::ResolveRequest>) -> Reply<v1::ResolveResponse> {
        let v1::ResolveRequest { namespace, environment, read, reveal } = request.get_ref();
        let call =
            Call::new(&request, "GET", &["resolve", namespace]).read(*read, environment, *reveal);
        let mut response = self.serve(call, |state, _| resolve(state, &request)).await?;
        let body = response.get_mut();
        let mut hasher = DefaultHasher::new();
        hasher.write(&v1::ResolveResponse { revision: 0, ..body.clone() }.encode_to_vec());
        let etag = hasher.finish().into();
        if request.metadata().get("if-none-match") == Some(&etag) {
            (body.values, body.overridden) = (Vec::new(), None);
        }
        response.metadata_mut().insert("etag", etag);
        Ok(response)
    }

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<Self::WatchStream> {
        let v1::WatchRequest { namespace, from_revision, .. } = request.get_ref();
        let params = json!({"namespace": namespace, "from_revision": from_revision});
        self.serve(Call::new(&request, "GET", &["watch"]).params(params), |state, action| {
            let oldest = state.settings.oldest_revision;
            match action {
                Action::Stream(responses, end) => Ok(scripted_stream((responses, end))),
                _ if *from_revision < oldest => {
                    let fields = Map::from_iter([("oldest_revision".to_owned(), oldest.into())]);
                    Err(problem("REVISION_COMPACTED", 410, fields, None))
                }
                _ => Ok(self.changes(state, namespace.clone(), from_revision - 1)),
            }
        })
        .await
    }
}

fn lists_overridden<T>(state: &State, request: &Request<T>) -> bool {
    state.settings.lists_overridden && request.metadata().contains_key("x-config-overridden")
}

fn resolve(
    state: &State,
    request: &Request<v1::ResolveRequest>,
) -> Result<v1::ResolveResponse, Status> {
    let v1::ResolveRequest { namespace, environment, reveal, .. } = request.get_ref().clone();
    let (served, overridden) = state.store.resolve(&scope(&namespace, &environment));
    let disclose = |entry| state.disclose(entry, reveal, request.metadata());
    let served = served.into_iter().map(disclose).collect::<Result<Vec<_>, _>>()?;
    let values = served.into_iter().map(|entry| v1::ResolvedValue {
        rollout_users: entry.rollout_users.clone(),
        rollout_guarded: entry.rollout_guarded,
        key: entry.key.clone(),
        value: entry.value,
        source: entry.environment.clone(),
        secret: entry.secret,
        namespace: if namespace.contains(',') { entry.namespace.clone() } else { String::new() },
        version: entry.version,
        rollout_id: entry.rollout_id,
    });
    let items = overridden.into_iter().map(|entry| {
        let Entry { namespace, environment, key, version, secret, .. } = entry.clone();
        v1::OverriddenEntry { namespace, environment, key, version, secret }
    });
    let overridden = v1::OverriddenEntries { items: items.collect() };
    Ok(v1::ResolveResponse {
        values: values.collect(),
        overridden: lists_overridden(state, request).then_some(overridden),
        revision: state.store.revision,
        namespace,
        environment,
    })
}

#[tonic::async_trait]
impl TenantService for Node {
    async fn list_tenant_entries(
        &self,
        request: Request<v1::ListTenantEntriesRequest>,
    ) -> Reply<v1::ListResponse> {
        let list = request.get_ref();
        let scope = scope(&list.namespace, &list.environment);
        let call = Call::new(&request, "GET", &["tenants", &list.namespace]);
        self.serve(call.read(list.read, &list.environment, list.reveal), |state, action| {
            if let Action::Reply(body) = action {
                return Ok(scripted_page(&body));
            }
            let store = &state.store;
            let entries = match list.after_revision {
                Some(after) => store.log.iter().filter(|entry| entry.revision > after).collect(),
                None => store.entries(&scope),
            };
            let items =
                entries.into_iter().filter(|entry| scope.rank(entry).is_some()).map(|entry| {
                    let is_hidden = entry.secret
                        && lists_overridden(state, &request)
                        && store.is_unused(&scope, entry);
                    state.disclose(entry, list.reveal && !is_hidden, request.metadata())
                });
            Ok(v1::ListResponse {
                items: items.collect::<Result<_, _>>()?,
                revision: store.revision,
                ..Default::default()
            })
        })
        .await
    }
}

#[tonic::async_trait]
impl ClientService for Node {
    async fn leave(&self, request: Request<v1::LeaveRequest>) -> Reply<v1::LeaveResponse> {
        let id = &request.get_ref().id;
        let mut call = Call::new(&request, "DELETE", &["clients", id]);
        // An HTTP client deletes the path of its report, which also contains the namespace.
        if let Some(report) = self.cluster.state().received("reports", id).first() {
            call.0["path"] = report["path"].clone();
        }
        self.serve(call, |_, _| Ok(v1::LeaveResponse::default())).await
    }
}

#[tonic::async_trait]
impl ReportService for Node {
    async fn report_status(
        &self,
        request: Request<v1::ReportStatusRequest>,
    ) -> Reply<v1::ReportResponse> {
        let status = request.get_ref().clone();
        self.accept_status(request.map(|status| status.problems.unwrap()), &status).await
    }
}

#[tonic::async_trait]
impl ClusterService for Node {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Reply<v1::StatusResponse> {
        self.serve(Call::new(&request, "GET", &["cluster"]), |state, _| {
            let member =
                |&id| v1::Member { id: id as u64, grpc: state.endpoint(id), ..Default::default() };
            Ok(v1::StatusResponse {
                cluster_id: state.settings.id.clone(),
                node_id: self.id as u64,
                revision: state.store.revision,
                members: state.members.iter().map(member).collect(),
                ..Default::default()
            })
        })
        .await
    }
}
