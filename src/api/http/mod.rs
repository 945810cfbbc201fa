//! The HTTP server, which combines the `/api/v1` endpoints, API docs, health checks and frontend
//! routes.

mod alerts;
mod audit;
mod backup;
pub mod body;
mod browser;
pub mod call;
mod changes;
mod clients;
mod cluster;
mod compression;
mod configs;
mod environments;
mod frontend;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod headers;
mod history;
mod identity;
mod intents;
mod join;
mod listings;
mod members;
mod middleware;
mod openapi;
mod openfeature;
mod params;
pub mod path;
mod plans;
mod policies;
pub mod problem;
mod render;
mod resolve;
mod rollouts;
mod schemas;
mod security;
mod txn;
mod unready;
mod watch;

use axum::Router;
use axum::extract::Request;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use axum::routing::{get, post};
use llm_config_service::error::ServiceError;
use llm_config_service::{JOIN_ROUTE, Service};
use utoipa_swagger_ui::{Config, SwaggerUi};

use crate::health;
use problem::Failure;

pub use browser::Browser;
pub use frontend::Frontend;
pub use openapi::document;
pub use unready::{error_response, unready, unready_with};

pub type HandlerResult = Result<Response, Failure>;

/// Builds the router for everything except metrics. `pages` contains the routes of the frontend
/// `F`.
pub fn router<F: Frontend>(service: Service, browser: &Browser, pages: Router<Service>) -> Router {
    let api = Router::from(openapi::routes());
    // The webhook's route would otherwise hide the rollout of a key named `alerts`.
    let api = api.route(alerts::ROUTE, get(rollouts::get));
    let api: Router = api.route(JOIN_ROUTE, post(join::join)).with_state(service.clone());
    // Disable the default validator, which would send this node's address to a third party.
    let swagger_config = Config::from("/openapi.json").validator_url("none");
    let router = Router::new()
        .merge(api)
        .merge(health::router(service.clone()))
        .merge(pages.with_state(service.clone()))
        .route("/openapi.json", get(openapi::json))
        .merge(SwaggerUi::new("/docs").config(swagger_config))
        .method_not_allowed_fallback(method_not_allowed)
        .fallback(not_found)
        .layer(from_fn_with_state((service, browser.clone()), middleware::handle::<F>));
    browser.protect(router)
}

async fn not_found(request: Request) -> Failure {
    let short_path: String = request.uri().path().chars().take(256).collect();
    let what = format!(
        "there is no path {short_path}; encode '/' in a namespace or key as %2F (see /docs)"
    );
    Failure(ServiceError::NotFound { what, revision: None })
}

async fn method_not_allowed(request: Request) -> Failure {
    let method = request.method().as_str().chars().take(32).collect();
    Failure(ServiceError::MethodNotAllowed { method })
}
