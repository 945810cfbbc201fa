//! Tests every route and RPC with every role, both inside and outside a token's scope.
//!
//! The expected results are in `table.txt`. To regenerate it, run `UPDATE=1 cargo test -p
//! llm-config-server --test api table`. The test fails if a route or RPC has no probe, so access to
//! each new endpoint must be reviewed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use axum::body::Body;
use futures::StreamExt as _;
use futures::stream;
use http::Request;
use llm_config_api::grpc;
use llm_config_proto::FILE_DESCRIPTOR_SET;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tower::ServiceExt as _;

use crate::support::grpc::{message, op, v1};
use crate::support::*;

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/api/access_matrix/table.txt");
/// The built-in roles, plus custom roles that cover `reveal`, `cluster`, `backup` and `abort`.
const ROLES: [&str; 7] =
    ["admin", "editor", "viewer", "auditor", "revealer", "operator", "aborter"];
/// A scope that restricted tokens can access, followed by two that they cannot.
const INSIDE: (&str, &str) = ("team/app", "production");
const OTHER_NAMESPACE: (&str, &str) = ("teams", "production");
const OTHER_ENVIRONMENT: (&str, &str) = ("team/app", "staging");
const KEY: &str = "matrix";
const CONCURRENCY: usize = 16;

struct Probe {
    name: String,
    request: ProbeRequest,
}

enum ProbeRequest {
    /// The method, path and body. The path and body can contain `{ns}` and `{env}` placeholders.
    Http(Method, String, &'static str),
    Grpc(String, fn(&str, &str) -> Vec<u8>),
}

/// One probe per line: the method, the route, an optional query or label, and a body after `<-`.
const HTTP: &str = r#"
GET /api/v1/configs/{ns}/{key} ?env={env}
GET /api/v1/configs/{ns}/{key} ?env={env}&resolve=true
GET /api/v1/configs/{ns}/{key} ?env={env}&reveal=true
PUT /api/v1/configs/{ns}/{key} <- {"value": 1, "env": "{env}"}
POST /api/v1/configs/{ns}/{key} <- {"value": 1, "env": "{env}"}
DELETE /api/v1/configs/{ns}/{key} ?env={env}&expected_version=9999
POST /api/v1/configs/{ns}/{key}/rollback/{version} ?env={env}
POST /api/v1/configs/{ns}/{key}/erase ?env={env} <- {"reason": "why", "dry_run": true}
GET /api/v1/configs/{ns}/{key}/history ?env={env}
GET /api/v1/configs/{ns}/{key}/diff ?env={env}&from=1
GET /api/v1/configs/{ns}/{key}/diff ?env_from={env}&env_to={env}
GET /api/v1/configs/{ns} ?env={env}
GET /api/v1/search ?query=matrix
GET /api/v1/namespaces
GET /api/v1/resolve/{ns} ?env={env}
GET /api/v1/resolve/{ns} ?env={env}&reveal=true
POST /api/v1/openfeature/{ns}/{env}/ofrep/v1/evaluate/flags
POST /api/v1/openfeature/{ns}/{env}/ofrep/v1/evaluate/flags/{key}
POST /api/v1/txn get <- {"success": [{"op": "get", "namespace": "{ns}", "key": "matrix", "env": "{env}"}]}
POST /api/v1/txn set <- {"success": [{"op": "set", "namespace": "{ns}", "key": "matrix", "env": "{env}", "value": 1}]}
POST /api/v1/txn compare <- {"compare": [{"namespace": "{ns}", "key": "matrix", "env": "{env}", "version": 9999}]}
POST /api/v1/txn delete in the branch not taken <- {"failure": [{"op": "delete", "namespace": "{ns}", "key": "matrix", "env": "{env}"}]}
POST /api/v1/plan write <- {"write": {"operations": [{"op": "set", "namespace": "{ns}", "key": "planned", "env": "{env}", "value": 1}]}}
POST /api/v1/plan promote <- {"promote": {"namespace": "{ns}", "from": "{env}", "to": "base"}}
POST /api/v1/plan revert_to <- {"revert_to": {"namespace": "{ns}", "env": "{env}", "revision": 3}}
POST /api/v1/plan/apply <- {"plan": {"write": {"operations": [{"op": "set", "namespace": "{ns}", "key": "planned", "env": "{env}", "value": 1}]}}}
GET /api/v1/revisions/{ns} ?env={env}&limit=1
GET /api/v1/rollouts
GET /api/v1/rollouts ?namespace={ns}&env={env}
GET /api/v1/rollouts/{ns}/{key} ?env={env}
POST /api/v1/rollouts/{ns}/{key}/start ?env={env} <- {"value": 1}
POST /api/v1/rollouts/{ns}/{key}/advance ?env={env} <- {"id": 9999}
POST /api/v1/rollouts/{ns}/{key}/pause ?env={env} <- {"id": 9999}
POST /api/v1/rollouts/{ns}/{key}/resume ?env={env} <- {"id": 9999}
POST /api/v1/rollouts/{ns}/{key}/promote ?env={env} <- {"id": 9999}
POST /api/v1/rollouts/{ns}/{key}/abort ?env={env} <- {"id": 9999}
POST /api/v1/rollouts/{ns}/alerts ?env={env} <- {"alerts": []}
POST /api/v1/changes/{ns} ?env={env} <- {"comment": "why", "operations": [{"op": "delete", "key": "absent"}]}
GET /api/v1/changes
GET /api/v1/changes/{ns} ?env={env}
GET /api/v1/changes/{ns}/{id} ?env={env}
POST /api/v1/changes/{ns}/{id} ?env={env} <- {"decision": "approve"}
GET /api/v1/resolve/{ns} ?env={env}&change=77
GET /api/v1/policies
GET /api/v1/policies/{ns} ?env={env}
DELETE /api/v1/policies/{ns} ?env={env}
PUT /api/v1/policies/{ns} ?env={env} <- {}
PUT /api/v1/clients/{ns}/{id} ?env={env} <- {"name": "n", "cluster": "c", "revision": 1}
DELETE /api/v1/clients/{ns}/{id} ?env={env}
GET /api/v1/clients ?namespace={ns}
GET /api/v1/clients
GET /api/v1/tenants/{pattern} ?env={env}
GET /api/v1/watch ?namespace={ns}&env={env}
GET /api/v1/watch
GET /api/v1/watch ?namespace_prefix=team
GET /api/v1/schemas/{ns}
GET /api/v1/schemas/{ns}/{key}
PUT /api/v1/schemas/{ns}/{key} <- {"schema": true, "expected_version": 9999}
DELETE /api/v1/schemas/{ns}/{key} ?expected_version=9999
GET /api/v1/cluster
POST /api/v1/admin/compact
POST /api/v1/admin/cache/clear
POST /api/v1/cluster/members <- {"id": 1, "raft": "127.0.0.1:1", "http": "127.0.0.1:2", "grpc": "127.0.0.1:3"}
DELETE /api/v1/cluster/members/{id}
POST /api/v1/cluster/members/{id}/promote
POST /api/v1/cluster/members/{id}/demote
POST /api/v1/cluster/members/{id}/replace <- {"with": 78}
POST /api/v1/cluster/finalize
POST /api/v1/cluster/membership <- {"target_voters": 0}
POST /api/v1/cluster/transfer-leader <- {"to": 77}
POST /api/v1/admin/backup
GET /api/v1/admin/backups
POST /api/v1/admin/backups
GET /api/v1/admin/off-site-backups
POST /api/v1/admin/off-site-backups
POST /api/v1/auth/tokens <- {"name": "created", "roles": ["viewer"], "namespaces": ["{ns}"], "environments": ["{env}"]}
GET /api/v1/auth/tokens
DELETE /api/v1/auth/tokens/{id}
POST /api/v1/auth/bindings <- {"name": "created", "group": "g", "roles": ["viewer"]}
GET /api/v1/auth/bindings
GET /api/v1/auth/bindings/{name}
PUT /api/v1/auth/bindings/{name} <- {"group": "g", "roles": ["viewer"]}
DELETE /api/v1/auth/bindings/{name}
GET /api/v1/auth/token-suspension
PUT /api/v1/auth/token-suspension <- {"after_seconds": 0}
GET /api/v1/auth/users
POST /api/v1/auth/users/block <- {"user": "unknown"}
POST /api/v1/auth/users/unblock <- {"user": "unknown"}
POST /api/v1/auth/users/delete <- {"user": "unknown"}
GET /api/v1/environments
DELETE /api/v1/auth/checks/{name}
PUT /api/v1/environments/{name}
DELETE /api/v1/environments/{name}
GET /api/v1/auth/roles
GET /api/v1/auth/roles/{name}
PUT /api/v1/auth/roles/{name} <- {"grants": [{"actions": ["read"], "namespaces": ["{ns}"], "environments": ["{env}"]}]}
DELETE /api/v1/auth/roles/{name}
GET /api/v1/auth/whoami
GET /api/v1/security/bans
DELETE /api/v1/security/bans/{ip}
GET /api/v1/admin/keys
GET /api/v1/admin/keys/status
POST /api/v1/admin/keys/rotate <- {"target": "master"}
GET /api/v1/audit ?limit=1
GET /api/v1/audit/verify
GET /api/v1/audit/retention
PUT /api/v1/audit/retention <- {"max_age_ms": 34560000000, "max_bytes": 536870912}
"#;

fn http_probe(line: &'static str) -> Probe {
    let (name, body) = line.split_once(" <- ").unwrap_or((line, ""));
    let mut words = name.splitn(3, ' ');
    let method = words.next().unwrap().parse().unwrap();
    let route = words.next().unwrap();
    let query = words.next().filter(|variant| variant.starts_with('?')).unwrap_or_default();
    Probe {
        name: name.to_owned(),
        request: ProbeRequest::Http(method, format!("{route}{query}"), body),
    }
}

fn grpc_probe(name: &str, encode: fn(&str, &str) -> Vec<u8>) -> Probe {
    let path = format!("/llmconfig.v1.{}", name.split(' ').next().unwrap());
    Probe { name: format!("rpc {name}"), request: ProbeRequest::Grpc(path, encode) }
}

/// Builds a probe from each name and request. `$ns` and `$env` are bound to the scope under test.
macro_rules! probes {
    (|$ns:ident, $env:ident| $($name:literal: $request:ident($($field:ident: $value:expr),* $(,)?);)*) => {
        vec![$(grpc_probe($name, |$ns, $env| {
            let mut request = v1::$request::default();
            $(request.$field = $value.into();)*
            request.encode_to_vec()
        }),)*]
    };
}

#[expect(unused_mut, unused_variables, reason = "all requests are built by the same macro")]
fn grpc_probes() -> Vec<Probe> {
    const MISSING_VERSION: u64 = 9_999;
    const UNKNOWN: u64 = 77;
    probes! { |ns, env|
        "SchemaService/PutSchema":
            PutSchemaRequest(namespace: ns, key: KEY, schema: "true", expected_version: MISSING_VERSION);
        "SchemaService/GetSchema": GetSchemaRequest(namespace: ns, key: KEY);
        "SchemaService/ListSchemas": ListSchemasRequest(namespace: ns);
        "SchemaService/DeleteSchema":
            DeleteSchemaRequest(namespace: ns, key: KEY, expected_version: MISSING_VERSION);
        "ConfigService/Get": GetRequest(namespace: ns, environment: env, key: KEY);
        "ConfigService/Get resolve":
            GetRequest(namespace: ns, environment: env, key: KEY, resolve: true);
        "ConfigService/Get reveal":
            GetRequest(namespace: ns, environment: env, key: KEY, reveal: true);
        "ConfigService/Set": SetRequest(namespace: ns, environment: env, key: KEY, value: "1");
        "ConfigService/Delete":
            DeleteRequest(namespace: ns, environment: env, key: KEY, expected_version: MISSING_VERSION);
        "ConfigService/List": ListRequest(namespace: ns, environment: env);
        "ConfigService/ListNamespaces": ListNamespacesRequest();
        "ConfigService/History": HistoryRequest(namespace: ns, environment: env, key: KEY);
        "ConfigService/Diff": DiffRequest(namespace: ns, environment: env, key: KEY, from: 1_u64);
        "ConfigService/Rollback":
            RollbackRequest(namespace: ns, environment: env, key: KEY, version: MISSING_VERSION);
        "ConfigService/Resolve": ResolveRequest(namespace: ns, environment: env);
        "ConfigService/Resolve reveal":
            ResolveRequest(namespace: ns, environment: env, reveal: true);
        "ConfigService/Txn": TxnRequest(success: [get(ns, env)]);
        "ConfigService/DryRun": TxnRequest(success: [get(ns, env)]);
        "ConfigService/Export": ExportRequest(namespace: ns, environment: env);
        "ConfigService/Watch": WatchRequest(namespace: ns, environment: env);
        "EnvironmentService/ListEnvironments": ListEnvironmentsRequest();
        "EnvironmentService/AddEnvironment": AddEnvironmentRequest(name: "created");
        "EnvironmentService/RemoveEnvironment": RemoveEnvironmentRequest(name: "created");
        "ErasureService/Erase":
            EraseRequest(namespace: ns, key: KEY, environment: env, reason: "why", dry_run: true);
        "SearchService/Search": SearchRequest(query: KEY);
        "PlanService/GetPlan": PlanRequest(intent: write(ns, env));
        "PlanService/ApplyPlan": ApplyPlanRequest(plan: message!(PlanRequest, intent: write(ns, env)));
        "PlanService/ListRevisions": ListRevisionsRequest(namespace: ns, environment: env, limit: 1_u32);
        "RolloutService/ListRollouts": ListRolloutsRequest(namespace: ns, environment: env);
        "RolloutService/ListRolloutsWithInherited": ListRolloutsRequest(namespace: ns, environment: env);
        "RolloutService/GetRollout": GetRolloutRequest(namespace: ns, environment: env, key: KEY);
        "RolloutService/StartRollout":
            StartRolloutRequest(namespace: ns, environment: env, key: KEY, value: "1");
        "RolloutService/AdvanceRollout":
            UpdateRolloutRequest(namespace: ns, environment: env, key: KEY, id: UNKNOWN);
        "RolloutService/PauseRollout":
            UpdateRolloutRequest(namespace: ns, environment: env, key: KEY, id: UNKNOWN);
        "RolloutService/ResumeRollout":
            UpdateRolloutRequest(namespace: ns, environment: env, key: KEY, id: UNKNOWN);
        "RolloutService/PromoteRollout":
            UpdateRolloutRequest(namespace: ns, environment: env, key: KEY, id: UNKNOWN);
        "RolloutService/AbortRollout":
            UpdateRolloutRequest(namespace: ns, environment: env, key: KEY, id: UNKNOWN);
        "ChangeService/Propose":
            ProposeRequest(namespace: ns, environment: env, comment: "why", operations: [absent()]);
        "ChangeService/Decide":
            DecideRequest(namespace: ns, environment: env, id: "77", decision: "approve");
        "ChangeService/GetChange": GetChangeRequest(namespace: ns, environment: env, id: "77");
        "ChangeService/ListChanges": ListChangesRequest(namespace: ns, environment: env);
        "ChangeService/ListChangesWithInherited": ListChangesRequest(namespace: ns, environment: env);
        "ChangeService/ListChanges all namespaces": ListChangesRequest();
        "ChangeService/Preview": PreviewRequest(
            resolve: message!(ResolveRequest, namespace: ns, environment: env), change: "77");
        "PolicyService/ListPolicies": ListPoliciesRequest();
        "PolicyService/GetEffectivePolicy": GetEffectivePolicyRequest(namespace: ns, environment: env);
        "PolicyService/DeletePolicy": DeletePolicyRequest(namespace: ns, environment: env);
        "PolicyService/ForgetCheck": ForgetCheckRequest(name: "created");
        "PolicyService/SetPolicy":
            SetPolicyRequest(namespace: format!("{ns}/protected"), environment: env);
        "ClientService/Report": ReportRequest(namespace: ns, environment: env, id: "77");
        "ReportService/ReportProblems": ReportProblemsRequest(report:
            message!(ReportRequest, namespace: ns, environment: env, id: "77"));
        "ReportService/ReportStatus": ReportStatusRequest(problems: message!(ReportProblemsRequest,
            report: message!(ReportRequest, namespace: ns, environment: env, id: "77")));
        "ClientService/Leave": LeaveRequest(id: "77");
        "ClientService/ListClients": ListClientsRequest(namespace: ns);
        "TenantService/ListTenantEntries":
            ListTenantEntriesRequest(namespace: format!("{ns}/*,{ns}"), environment: env);
        "TenantService/ReportTenants": ReportTenantsRequest(report:
            message!(ReportRequest, namespace: format!("{ns}/*,{ns}"), environment: env, id: "77"));
        "ClusterService/Status": StatusRequest();
        "ClusterService/MemberAdd": MemberAddRequest(
            id: 1_u64, raft: "127.0.0.1:1", http: "127.0.0.1:2", grpc: "127.0.0.1:3");
        "ClusterService/MemberPromote": MemberPromoteRequest(id: UNKNOWN);
        "ClusterService/MemberDemote": MemberDemoteRequest(id: UNKNOWN);
        "ClusterService/MemberRemove": MemberRemoveRequest(id: UNKNOWN);
        "ClusterService/MemberReplace": MemberReplaceRequest(old_id: UNKNOWN, new_id: 78_u64);
        "DebugService/GetDiagnostics": GetDiagnosticsRequest();
        "DebugService/SetDebugLogging": SetDebugLoggingRequest();
        "UpgradeService/GetUpgrade": GetUpgradeRequest();
        "UpgradeService/FinalizeUpgrade": FinalizeUpgradeRequest();
        "MembershipService/UpdateMembership": UpdateMembershipRequest(target_voters: Some(0));
        "ClusterService/TransferLeader": TransferLeaderRequest(to: UNKNOWN);
        "ClusterService/ClearCache": ClearCacheRequest();
        "BackupService/Create": CreateBackupRequest();
        "BackupService/List": ListBackupsRequest();
        "BackupService/Keep": KeepBackupRequest();
        "OffSiteBackupService/GetOffSiteBackups": GetOffSiteBackupsRequest();
        "OffSiteBackupService/UploadBackup": UploadBackupRequest();
        "BackupCopyService/GetBackupState": GetBackupStateRequest();
        "BackupService/Create confirmed": CreateBackupRequest(will_confirm: true);
        "BackupCopyService/ConfirmBackup": ConfirmBackupRequest();
        "IdentityService/CreateBinding workload":
            CreateBindingRequest(name: "job", workload: "job".to_owned(), roles: ["viewer".into()]);
        "IdentityService/CreateBinding":
            CreateBindingRequest(name: "created", group: "g".to_owned(), roles: ["viewer".into()]);
        "IdentityService/PutBinding":
            PutBindingRequest(name: "created", group: "g".to_owned(), roles: ["viewer".into()]);
        "IdentityService/GetBinding": GetBindingRequest(name: "unknown");
        "IdentityService/ListBindings": ListBindingsRequest();
        "IdentityService/DeleteBinding": DeleteBindingRequest(name: "unknown");
        "IdentityService/GetTokenSuspension": GetTokenSuspensionRequest();
        "IdentityService/SetTokenSuspension": SetTokenSuspensionRequest();
        "IdentityService/ListUsers": ListUsersRequest();
        "IdentityService/BlockUser": BlockUserRequest(user: "unknown");
        "IdentityService/DeleteUser": DeleteUserRequest(user: "unknown");
        "IdentityService/UnblockUser": UnblockUserRequest(user: "unknown");
        "SecurityService/CreateToken service":
            CreateTokenRequest(name: "created", roles: ["viewer".into()], service: true);
        "IdentityService/GetLoginUrl without a token": GetLoginUrlRequest();
        "IdentityService/Logout without a token": LogoutRequest();
        "SecurityService/CreateToken": CreateTokenRequest(name: "created", roles: ["viewer".into()]);
        "SecurityService/ListTokens page": ListTokensRequest(limit: 1_u32);
        "SecurityService/ListTokens": ListTokensRequest();
        "SecurityService/RevokeToken": RevokeTokenRequest(id: "unknown");
        "SecurityService/PutRole": PutRoleRequest(role: role());
        "SecurityService/GetRole": GetRoleRequest(name: "viewer");
        "SecurityService/ListRoles page": ListRolesRequest(limit: 1_u32);
        "SecurityService/ListRoles": ListRolesRequest();
        "SecurityService/DeleteRole": DeleteRoleRequest(name: "unknown");
        "SecurityService/WhoAmI": WhoAmIRequest();
        "SecurityService/ListBans": ListBansRequest();
        "SecurityService/LiftBan": LiftBanRequest(ip: "192.0.2.9");
        "SecurityService/ListAudit": ListAuditRequest(limit: 1_u32);
        "SecurityService/VerifyAudit": VerifyAuditRequest();
        "SecurityService/GetAuditRetention": GetAuditRetentionRequest();
        "SecurityService/SetAuditRetention": SetAuditRetentionRequest(retention: RETENTION);
        "SecurityService/ListKeys": ListKeysRequest();
        "SecurityService/GetKeyStatus": GetKeyStatusRequest();
        "SecurityService/RotateKeys": RotateKeysRequest(target: v1::RotationTarget::Master);
    }
}

fn get(namespace: &str, environment: &str) -> v1::TxnOp {
    let (namespace, environment) = (namespace.into(), environment.into());
    op(v1::txn_op::Op::Get(v1::txn_op::Get { namespace, key: KEY.into(), environment }))
}

fn write(namespace: &str, environment: &str) -> v1::plan_request::Intent {
    let (namespace, environment) = (namespace.into(), environment.into());
    let (key, value) = ("planned".into(), "1".into());
    let set = v1::txn_op::Set { namespace, environment, key, value, ..Default::default() };
    let operations = vec![op(v1::txn_op::Op::Set(set))];
    v1::plan_request::Intent::Write(v1::plan_request::Write { operations, ..Default::default() })
}

fn absent() -> v1::TxnOp {
    op(v1::txn_op::Op::Delete(v1::txn_op::Delete { key: "absent".into(), ..Default::default() }))
}

const RETENTION: v1::AuditRetention =
    v1::AuditRetention { max_age_ms: 34_560_000_000, max_bytes: 536_870_912 };

fn role() -> v1::Role {
    message!(Role, name: "created", grants: [message!(Grant, actions: ["read".into()])])
}

/// Returns all routes and RPCs that require a probe.
fn endpoints() -> BTreeSet<String> {
    let (mut endpoints, mut public_routes) = (BTreeSet::new(), Vec::new());
    for (route, item) in llm_config_api::http::document().paths.paths {
        let methods = [
            ("GET", item.get),
            ("PUT", item.put),
            ("POST", item.post),
            ("DELETE", item.delete),
            ("PATCH", item.patch),
        ];
        if !route.starts_with("/api/") {
            public_routes.push(route);
            continue;
        }
        for (method, _) in methods.into_iter().filter(|(_, probe)| probe.is_some()) {
            endpoints.insert(format!("{method} {route}"));
        }
    }
    public_routes.sort();
    assert_eq!(public_routes, ["/health", "/health/leader", "/health/live", "/health/ready"]);
    let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap().file;
    for file in files.iter().filter(|file| file.package() == "llmconfig.v1") {
        for service in &file.service {
            for method in &service.method {
                endpoints.insert(format!("rpc {}/{}", service.name(), method.name()));
            }
        }
    }
    endpoints
}

struct Server {
    node: SingleNode,
    grpc: grpc::Gateway,
}

impl Server {
    async fn start() -> Self {
        let node = secured().await;
        let (grpc, _) = grpc::gateway(&node.service);
        Server { node, grpc }
    }

    async fn status(&self, method: &Method, path: &str, token: &str, body: &str) -> u16 {
        self.node.send(with_token(method.clone(), path, token, body)).await.status().as_u16()
    }

    async fn rpc(&self, path: &str, message: &[u8], token: &str) -> i32 {
        let mut frame = vec![0];
        frame.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
        frame.extend(message);
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(path)
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Body::from(frame)).unwrap();
        let response = self.grpc.clone().oneshot(request).await.unwrap();
        let code = |headers: &http::HeaderMap| {
            headers.get("grpc-status").map(|code| code.to_str().unwrap().parse().unwrap())
        };
        if let Some(code) = code(response.headers()) {
            return code;
        }
        if path.ends_with("/Watch") {
            // Watch streams never finish, so don't wait for trailers.
            return 0;
        }
        let body = response.into_body().collect().await.unwrap();
        code(body.trailers().expect("missing trailers")).expect("missing grpc-status")
    }

    async fn token(&self, role: &str, restricted: bool) -> String {
        let restriction = match restricted {
            true => json!({"namespaces": ["team"], "environments": ["base", "production"]}),
            false => json!({}),
        };
        self.node.make_token(role, restriction).await.1
    }

    /// Returns `+` if the request is allowed, `-` if it is denied, and `?` if the token is unknown.
    async fn probe(&self, probe: &Probe, token: &str, scope: (&str, &str)) -> char {
        let (namespace, environment) = scope;
        match &probe.request {
            ProbeRequest::Http(method, path, body) => {
                let path = path
                    // A policy for the namespace itself would affect the other probes.
                    .replace("policies/{ns}", "policies/{ns}%2Fprotected")
                    .replace("{pattern}", "{ns}%2F*,{ns}")
                    .replace("{ns}", &namespace.replace('/', "%2F"))
                    .replace("{key}", KEY)
                    .replace("{env}", environment)
                    .replace("{version}", "9999")
                    .replace("{ip}", "192.0.2.9")
                    .replace("{name}", if *method == Method::GET { "viewer" } else { "created" });
                let id = if path.contains("/auth/tokens/") { "unknown" } else { "77" };
                let path = path.replace("{id}", id);
                let body = body.replace("{ns}", namespace).replace("{env}", environment);
                match self.status(method, &path, token, &body).await {
                    401 => '?',
                    403 => '-',
                    // These statuses mean that the request passed authorization.
                    200..=299 | 404 | 409 => '+',
                    other => panic!("{}: {path} returned {other} for {body}", probe.name),
                }
            }
            ProbeRequest::Grpc(path, encode) => {
                match self.rpc(path, &encode(namespace, environment), token).await {
                    16 => '?',
                    7 => '-',
                    // OK, not found, failed precondition, aborted.
                    0 | 5 | 9 | 10 => '+',
                    other => panic!("{}: status {other}", probe.name),
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_endpoint_rejects_an_environment_until_it_is_added() {
    let server = Server::start().await;
    let probes: Vec<_> = HTTP.trim().lines().map(http_probe).chain(grpc_probes()).collect();
    let fill = |text: &str| {
        let text =
            text.replace("policies/{ns}", "policies/other").replace("{pattern}", "{ns}%2F*,{ns}");
        let text = text.replace("{ns}", "team").replace("{key}", KEY).replace("{env}", "qa");
        text.replace("{version}", "9999").replace("{name}", "created").replace("{id}", "77")
    };
    for exists in [false, true] {
        let mut wrong = Vec::new();
        for probe in &probes {
            let is_rejected = match &probe.request {
                // A client is identified by its ID alone.
                _ if probe.name.starts_with("DELETE /api/v1/clients/") => continue,
                ProbeRequest::Http(method, path, body)
                    if [path, *body].concat().contains("{env}") =>
                {
                    server.status(method, &fill(path), ROOT, &fill(body)).await == 400
                }
                ProbeRequest::Grpc(path, encode) if encode("team", "qa") != encode("team", "") => {
                    let namespace = if path.contains("Policy") { "other" } else { "team" };
                    server.rpc(path, &encode(namespace, "qa"), ROOT).await == 3
                }
                _ => continue,
            };
            wrong.extend((is_rejected == exists).then_some(&probe.name));
        }
        assert!(wrong.is_empty(), "exists: {exists}, {wrong:?}");
        assert_eq!(server.status(&Method::PUT, "/api/v1/environments/qa", ROOT, "").await, 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn access_matches_table() {
    let probes: Vec<_> = HTTP.trim().lines().map(http_probe).chain(grpc_probes()).collect();
    let probed_endpoints: BTreeSet<String> = probes
        .iter()
        .map(|probe| probe.name.split(' ').take(2).collect::<Vec<_>>().join(" "))
        .collect();
    assert_eq!(probed_endpoints, endpoints(), "every route and RPC must have a probe");

    let server = Server::start().await;
    for (role, actions) in [
        ("revealer", json!(["read", "reveal"])),
        ("operator", json!(["cluster", "backup"])),
        ("aborter", json!(["abort"])),
    ] {
        let body = json!({"grants": [{"actions": actions}]}).to_string();
        let path = format!("/api/v1/auth/roles/{role}");
        assert_eq!(server.status(&Method::PUT, &path, ROOT, &body).await, 200);
    }
    for (namespace, environment) in [INSIDE, OTHER_NAMESPACE, OTHER_ENVIRONMENT] {
        let path = format!("/api/v1/configs/{}/{KEY}", namespace.replace('/', "%2F"));
        let body = json!({"value": 0, "env": environment}).to_string();
        assert!(server.status(&Method::PUT, &path, ROOT, &body).await < 300);
    }
    let mut tokens = BTreeMap::new();
    for role in ROLES {
        tokens.insert(role, (server.token(role, false).await, server.token(role, true).await));
    }

    let mut table = String::from(
        "# Access matrix: one line per route or RPC variant, one group per role. Each group shows four results:\n\
         #   an unrestricted token, then a token scoped to namespace team in base and production, used in scope, in another\n\
         #   namespace and in another environment. + allowed, - PERMISSION_DENIED. Requests without a token are UNAUTHENTICATED.\n\
         # Generated by `UPDATE=1 cargo test -p llm-config-server --test api table`.\n",
    );
    for probe in &probes {
        let anonymous = if probe.name.ends_with("without a token") { '+' } else { '?' };
        assert_eq!(server.probe(probe, "", INSIDE).await, anonymous, "{}", probe.name);
        assert_eq!(server.probe(probe, "wrong", INSIDE).await, anonymous, "{}", probe.name);
        let requests = ROLES.iter().flat_map(|role| {
            let (unrestricted, restricted) = &tokens[role];
            [
                (unrestricted, INSIDE),
                (restricted, INSIDE),
                (restricted, OTHER_NAMESPACE),
                (restricted, OTHER_ENVIRONMENT),
            ]
        });
        let verdicts: Vec<char> = stream::iter(requests)
            .map(|(token, scope)| server.probe(probe, token, scope))
            .buffered(CONCURRENCY)
            .collect()
            .await;
        assert!(!verdicts.contains(&'?'), "{}: {verdicts:?}", probe.name);
        write!(table, "{:<70}", probe.name).unwrap();
        for (role, results) in ROLES.iter().zip(verdicts.chunks(4)) {
            write!(table, " {role} {}", String::from_iter(results)).unwrap();
        }
        table.push('\n');
    }
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(TABLE, &table).unwrap();
    }
    let golden = std::fs::read_to_string(TABLE).unwrap_or_default();
    for (line, expected) in table.lines().zip(golden.lines()) {
        assert_eq!(
            line, expected,
            "table.txt is out of date; see the module docs to regenerate it"
        );
    }
    assert_eq!(
        table.lines().count(),
        golden.lines().count(),
        "table.txt has the wrong number of lines"
    );
}
