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
use llm_config_proto::v1;
use llm_config_service::Service;
use llm_config_service::admission::Permit;
use llm_config_service::clients::REPORT_BYTES_MAX;
use llm_config_service::request_log::{self, Protocol};
use tonic::body::Body as TonicBody;
use tonic::service::Routes;
use tower::Service as _;

use super::bounds::{self, AdmittedCall};
use super::call::Handlers;
use super::large_response::LargeResponse;
use super::metadata::ResponseMetadata;
use super::paths::{self, PathKind};
use super::{HealthReporter, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX};
use crate::guarded_body::{GuardedBody, guard_body};
use crate::request_id::RequestId;

/// Declares the public services, each with its maximum request size.
macro_rules! services {
    ($($module:ident::$server:ident($request_bytes:expr),)*) => {
        /// The services that report a health status. The empty name refers to the node as a whole.
        pub(super) const HEALTH_NAMES: &[&str] = &["", $(v1::$module::SERVICE_NAME),*];

        impl Inner {
            async fn route(&self, request: Request<Full<Bytes>>) -> Response<TonicBody> {
                unwrap_infallible(match request.uri().path().split('/').nth(1) {
                    $(Some(v1::$module::SERVICE_NAME) => {
                        let mut server = v1::$module::$server::from_arc(Arc::clone(&self.handlers))
                            .max_decoding_message_size($request_bytes)
                            .max_encoding_message_size(RESPONSE_BYTES_MAX);
                        server.call(request).await
                    })*
                    _ => self.fallback.clone().call(request.map(TonicBody::new)).await,
                })
            }
        }
    };
}

services! {
    config_service_server::ConfigServiceServer(REQUEST_BYTES_MAX),
    cluster_service_server::ClusterServiceServer(REQUEST_BYTES_MAX),
    backup_service_server::BackupServiceServer(REQUEST_BYTES_MAX),
    off_site_backup_service_server::OffSiteBackupServiceServer(REQUEST_BYTES_MAX),
    backup_copy_service_server::BackupCopyServiceServer(REQUEST_BYTES_MAX),
    security_service_server::SecurityServiceServer(REQUEST_BYTES_MAX),
    identity_service_server::IdentityServiceServer(REQUEST_BYTES_MAX),
    schema_service_server::SchemaServiceServer(REQUEST_BYTES_MAX),
    change_service_server::ChangeServiceServer(REQUEST_BYTES_MAX),
    client_service_server::ClientServiceServer(REQUEST_BYTES_MAX),
    debug_service_server::DebugServiceServer(REQUEST_BYTES_MAX),
    environment_service_server::EnvironmentServiceServer(REQUEST_BYTES_MAX),
    erasure_service_server::ErasureServiceServer(REQUEST_BYTES_MAX),
    membership_service_server::MembershipServiceServer(REQUEST_BYTES_MAX),
    plan_service_server::PlanServiceServer(REQUEST_BYTES_MAX),
    policy_service_server::PolicyServiceServer(REQUEST_BYTES_MAX),
    upgrade_service_server::UpgradeServiceServer(REQUEST_BYTES_MAX),
    report_service_server::ReportServiceServer(REPORT_BYTES_MAX),
    rollout_service_server::RolloutServiceServer(REQUEST_BYTES_MAX),
    search_service_server::SearchServiceServer(REQUEST_BYTES_MAX),
    tenant_service_server::TenantServiceServer(REPORT_BYTES_MAX),
}

/// A response that holds an admission permit until its body has been sent.
pub type Answer = Response<GuardedBody<TonicBody, Option<Permit>>>;

#[derive(Clone)]
pub struct Gateway {
    inner: Arc<Inner>,
}

struct Inner {
    service: Service,
    metadata: ResponseMetadata,
    handlers: Arc<Handlers>,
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
    let inner = Inner {
        metadata: ResponseMetadata::new(service.clone()),
        handlers: Arc::new(Handlers(service.clone())),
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
    async fn handle<B>(&self, mut request: Request<B>) -> Answer
    where
        B: Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + Unpin + 'static,
    {
        let started_at = Instant::now();
        let id = RequestId::of(request.headers());
        let path_kind = paths::normalize(request.uri_mut());
        let method = super::metadata::method(request.uri().path());
        let logged = self.service.request_log().start(Protocol::Grpc, method, id.text());
        let mut response = if bounds::is_bounded(request.uri().path()) {
            self.handle_public(request, path_kind, &id).await
        } else {
            let request = request.map(TonicBody::new);
            guard_body(unwrap_infallible(self.fallback.clone().call(request).await), None, charge)
        };
        self.metadata.complete(response.headers_mut(), method, id, started_at);
        logged.responded();
        response
    }

    /// Runs admission control, reads the request message and dispatches the call to a public
    /// service.
    async fn handle_public<B>(
        &self,
        request: Request<B>,
        path_kind: PathKind,
        id: &RequestId,
    ) -> Answer
    where
        B: Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + Unpin,
    {
        let is_watch = bounds::is_watch(request.uri().path());
        let (mut parts, body) = request.into_parts();
        let AdmittedCall { caller, message, permit, rate_limit } =
            match bounds::admit(&self.service, &parts, path_kind, body, id).await {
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
        Box::pin(request_log::scope(async move { Ok(inner.handle(request).await) }))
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
