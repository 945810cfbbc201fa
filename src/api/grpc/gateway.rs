//! The gRPC server, which routes calls and applies the common middleware.
//!
//! This is the hot path for reads and writes, so calls to the public services are dispatched with a
//! simple match on the path. tonic's router only handles health checks, reflection and unknown
//! methods.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body::Body;
use http_body_util::Full;
use llm_config_proto::v1::backup_service_server::{self as backup_server, BackupServiceServer};
use llm_config_proto::v1::change_service_server::{self as change_server, ChangeServiceServer};
use llm_config_proto::v1::client_service_server::{self as client_server, ClientServiceServer};
use llm_config_proto::v1::cluster_service_server::{self as cluster_server, ClusterServiceServer};
use llm_config_proto::v1::config_service_server::{self as config_server, ConfigServiceServer};
use llm_config_proto::v1::identity_service_server::{
    self as identity_server, IdentityServiceServer,
};
use llm_config_proto::v1::policy_service_server::{self as policy_server, PolicyServiceServer};
use llm_config_proto::v1::rollout_service_server::{self as rollout_server, RolloutServiceServer};
use llm_config_proto::v1::schema_service_server::{self as schema_server, SchemaServiceServer};
use llm_config_proto::v1::security_service_server::{
    self as security_server, SecurityServiceServer,
};
use llm_config_proto::v1::tenant_service_server::{self as tenant_server, TenantServiceServer};
use llm_config_proto::v1::upgrade_service_server::{self as upgrade_server, UpgradeServiceServer};
use llm_config_service::Service;
use llm_config_service::admission::Permit;
use llm_config_service::clients::REPORT_BYTES_MAX;
use tonic::body::Body as TonicBody;
use tonic::service::Routes;
use tower::Service as _;

use super::bounds::{self, AdmittedCall};
use super::call::Handlers;
use super::large_response::LargeResponse;
use super::metadata::ResponseMetadata;
use super::{HealthReporter, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX};
use crate::guarded_body::{GuardedBody, guard_body};
use crate::request_id::RequestId;

/// The services that report a health status. The empty name refers to the node as a whole.
pub(super) const HEALTH_NAMES: [&str; 13] = [
    "",
    config_server::SERVICE_NAME,
    cluster_server::SERVICE_NAME,
    backup_server::SERVICE_NAME,
    security_server::SERVICE_NAME,
    identity_server::SERVICE_NAME,
    schema_server::SERVICE_NAME,
    change_server::SERVICE_NAME,
    client_server::SERVICE_NAME,
    policy_server::SERVICE_NAME,
    upgrade_server::SERVICE_NAME,
    rollout_server::SERVICE_NAME,
    tenant_server::SERVICE_NAME,
];

/// A response that holds an admission permit until its body has been sent.
pub type Answer = Response<GuardedBody<TonicBody, Option<Permit>>>;

#[derive(Clone)]
pub struct Gateway {
    inner: Arc<Inner>,
}

struct Inner {
    service: Service,
    metadata: ResponseMetadata,
    config: ConfigServiceServer<Handlers>,
    cluster: ClusterServiceServer<Handlers>,
    backup: BackupServiceServer<Handlers>,
    security: SecurityServiceServer<Handlers>,
    identity: IdentityServiceServer<Handlers>,
    schema: SchemaServiceServer<Handlers>,
    change: ChangeServiceServer<Handlers>,
    client: ClientServiceServer<Handlers>,
    policy: PolicyServiceServer<Handlers>,
    upgrade: UpgradeServiceServer<Handlers>,
    rollout: RolloutServiceServer<Handlers>,
    tenant: TenantServiceServer<Handlers>,
    /// Serves health checks and reflection, and rejects unknown methods.
    fallback: Routes,
}

pub fn gateway(service: &Service) -> (Gateway, HealthReporter) {
    let (health, health_service) = tonic_health::server::health_reporter();
    let mut fallback = Routes::new(health_service);
    match reflection() {
        Ok(reflection) => fallback = fallback.add_service(reflection),
        // Should be unreachable, since the descriptors are compiled in and covered by a unit test.
        Err(error) => tracing::error!(%error, "failed to enable server reflection"),
    }
    let handlers = Handlers(service.clone());
    let inner = Inner {
        metadata: ResponseMetadata::new(service.clone()),
        config: ConfigServiceServer::new(handlers.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        cluster: ClusterServiceServer::new(handlers.clone()),
        backup: BackupServiceServer::new(handlers.clone()),
        security: SecurityServiceServer::new(handlers.clone())
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        identity: IdentityServiceServer::new(handlers.clone())
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        schema: SchemaServiceServer::new(handlers.clone())
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        change: ChangeServiceServer::new(handlers.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        client: ClientServiceServer::new(handlers.clone())
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        policy: PolicyServiceServer::new(handlers.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        upgrade: UpgradeServiceServer::new(handlers.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        rollout: RolloutServiceServer::new(handlers.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        tenant: TenantServiceServer::new(handlers.clone())
            .max_decoding_message_size(REPORT_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX),
        fallback: fallback.prepare(),
        service: service.clone(),
    };
    (Gateway { inner: Arc::new(inner) }, health)
}

fn reflection() -> Result<
    tonic_reflection::server::v1::ServerReflectionServer<
        impl tonic_reflection::server::v1::ServerReflection,
    >,
    tonic_reflection::server::Error,
> {
    // List services explicitly so the internal peer service is not exposed.
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(llm_config_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .with_service_name("grpc.health.v1.Health")
        .with_service_name("grpc.reflection.v1.ServerReflection");
    HEALTH_NAMES[1..]
        .iter()
        .fold(builder, |builder, name| builder.with_service_name(*name))
        .build_v1()
}

impl Inner {
    async fn handle<B>(&self, request: Request<B>) -> Answer
    where
        B: Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + Unpin + 'static,
    {
        let started_at = Instant::now();
        let id = RequestId::of(request.headers());
        let method = super::metadata::method(request.uri().path());
        let mut response = if bounds::is_bounded(request.uri().path()) {
            self.handle_public(request, &id).await
        } else {
            let request = request.map(TonicBody::new);
            guard_body(unwrap_infallible(self.fallback.clone().call(request).await), None, charge)
        };
        self.metadata.complete(response.headers_mut(), method, id, started_at);
        response
    }

    /// Runs admission control, reads the request message and dispatches the call to a public
    /// service.
    async fn handle_public<B>(&self, request: Request<B>, id: &RequestId) -> Answer
    where
        B: Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + Unpin,
    {
        let is_watch = bounds::is_watch(request.uri().path());
        let (mut parts, body) = request.into_parts();
        let AdmittedCall { caller, message, permit, rate_limit } =
            match bounds::admit(&self.service, &parts, body, id).await {
                Ok(admitted) => admitted,
                Err(denied) => return guard_body(bounds::deny(denied), None, charge),
            };
        parts.extensions.insert(caller);
        let mut response = self.route(Request::from_parts(parts, Full::new(message))).await;
        if let Some(rate_limit) = rate_limit {
            rate_limit.write(response.headers_mut());
        }
        if let Some(large) = response.extensions_mut().remove::<LargeResponse>() {
            return guard_body(large.complete(response).await, Some(permit), |_, _| {});
        }
        // Watches are limited separately, so they don't hold a permit.
        guard_body(response, (!is_watch).then_some(permit), charge)
    }

    async fn route(&self, request: Request<Full<Bytes>>) -> Response<TonicBody> {
        let path = request.uri().path();
        let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
        let result = match service.map(|(service, _)| service) {
            Some(config_server::SERVICE_NAME) => self.config.clone().call(request).await,
            Some(cluster_server::SERVICE_NAME) => self.cluster.clone().call(request).await,
            Some(backup_server::SERVICE_NAME) => self.backup.clone().call(request).await,
            Some(security_server::SERVICE_NAME) => self.security.clone().call(request).await,
            Some(identity_server::SERVICE_NAME) => self.identity.clone().call(request).await,
            Some(schema_server::SERVICE_NAME) => self.schema.clone().call(request).await,
            Some(change_server::SERVICE_NAME) => self.change.clone().call(request).await,
            Some(client_server::SERVICE_NAME) => self.client.clone().call(request).await,
            Some(policy_server::SERVICE_NAME) => self.policy.clone().call(request).await,
            Some(upgrade_server::SERVICE_NAME) => self.upgrade.clone().call(request).await,
            Some(rollout_server::SERVICE_NAME) => self.rollout.clone().call(request).await,
            Some(tenant_server::SERVICE_NAME) => self.tenant.clone().call(request).await,
            _ => {
                return unwrap_infallible(
                    self.fallback.clone().call(request.map(TonicBody::new)).await,
                );
            }
        };
        unwrap_infallible(result)
    }
}

fn unwrap_infallible<T>(result: Result<T, Infallible>) -> T {
    match result {
        Ok(value) => value,
        Err(never) => match never {},
    }
}

fn charge(permit: &mut Option<Permit>, bytes: usize) {
    if let Some(permit) = permit {
        permit.charge(bytes);
    }
}

impl<B> tower::Service<Request<B>> for Gateway
where
    B: Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + Unpin + 'static,
{
    type Response = Answer;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Answer, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { Ok(inner.handle(request).await) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_reflection_service() {
        assert!(reflection().is_ok());
    }
}
