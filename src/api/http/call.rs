//! An extractor for the request data that most handlers need.

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use llm_config_domain::Clearance;
use llm_config_service::auth::access::Caller;
use llm_config_service::error::ServiceError;
use llm_config_service::{Context, Service};
use serde::Serialize;

use super::headers::{bypass, caller_timeout};
use super::params::{NoParameters, ParameterSet, Query};
use super::path::Segments;
use super::problem::Failure;
use super::render;
use crate::timeout::subtract_margin;

/// An authenticated request to a route that accepts the query parameters `P`.
pub(super) struct Call<P = NoParameters> {
    pub(super) service: Service,
    pub(super) path: Segments,
    pub(super) query: Query<P>,
    caller: Caller,
    timeout: Option<Duration>,
    clearance: Option<Clearance>,
}

/// Takes the authenticated caller that the middleware stored in the request extensions.
pub fn caller(parts: &mut Parts) -> Result<Caller, ServiceError> {
    let caller = parts.extensions.remove::<Caller>();
    caller.ok_or_else(|| ServiceError::internal("route is missing authentication middleware"))
}

impl<P: ParameterSet> FromRequestParts<Service> for Call<P> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, service: &Service) -> Result<Self, Failure> {
        let caller = caller(parts)?;
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let path = Segments(parts.uri.clone());
        let timeout = caller_timeout(&parts.headers)?.map(subtract_margin);
        let clearance = bypass(&parts.headers)?;
        Ok(Call { service: service.clone(), path, query, caller, timeout, clearance })
    }
}

impl<P> Call<P> {
    /// Creates a request context for the caller. The timeout starts when this is called.
    pub(super) fn context(&self) -> Context {
        let context = self.service.context(self.caller.clone(), self.timeout);
        Context { clearance: self.clearance.clone(), ..context }
    }

    pub(super) fn respond<T: Serialize>(&self, status: StatusCode, value: &T) -> Response {
        render::serialized(status, self.service.replica().applied_revision(), value)
    }
}
