//! The server-rendered web console. It contains no business logic: like the APIs, it calls the
//! service layer with the caller's permissions.
//!
//! Module dependencies flow in one direction:
//! `pages → session → editor → parts → ui → request, links, assets`.

mod assets;
mod editor;
mod links;
mod pages;
mod parts;
mod request;
mod session;
mod ui;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{get, post};
use llm_config_api::http::Browser;
use llm_config_service::Service;
use llm_config_service::auth::jwt::BACK;

use links::{CLI_LOGIN, ROOT, SAMPLE_DATA, SIGN_IN, SIGN_OUT, SSO_START, STYLE};
use pages::{
    access, audit, browse, changes, clients, cluster, compare, entry, environments, overview,
    policy, rollout_actions, rollouts, sample_data, search,
};
use session::error_page::RequestSnapshot;
use session::{cli_login, issuer};

/// Builds the node's HTTP router, which serves the API and optionally the console. Metrics are
/// routed separately.
pub fn router(service: Service, browser: &Browser, with_console: bool) -> Router {
    let mut pages = if with_console { routes() } else { Router::new() };
    if with_console && service.sample_data_enabled() {
        pages = pages.route(SAMPLE_DATA, post(sample_data::load));
    }
    llm_config_api::http::router::<RequestSnapshot>(service, browser, pages)
}

fn routes() -> Router<Service> {
    Router::new()
        .route("/", get(async || Redirect::to(ROOT)))
        .route("/console", get(async || Redirect::to(ROOT)))
        .route(ROOT, get(overview::show))
        .route(STYLE, get(assets::style))
        .route(SIGN_IN, get(session::form).post(session::sign_in))
        .route(SSO_START, get(issuer::start))
        .route(BACK, get(issuer::callback))
        .route(CLI_LOGIN, get(cli_login::start))
        .route("/console/authorize", get(cli_login::confirm).post(cli_login::authorize))
        .route(SIGN_OUT, post(session::sign_out))
        .route("/console/namespaces", get(browse::namespaces))
        .route("/console/revision", get(overview::revision))
        .route("/console/search", get(search::show))
        .route("/console/new", get(editor::new))
        .route("/console/ns/{ns}", get(browse::entries))
        .route("/console/compare/{ns}", get(environments::show).post(environments::promote))
        .route("/console/changes", get(changes::all))
        .route("/console/change/{ns}/{id}", get(changes::show).post(changes::decide))
        .route("/console/policy/{ns}", get(policy::show))
        .route("/console/rollouts", get(rollouts::all))
        .route("/console/rollout/{ns}/{key}", get(rollouts::show).post(rollout_actions::act))
        .route("/console/e/{ns}/{key}", get(entry::show).post(entry::reveal))
        .route("/console/schema/{ns}/{key}", get(entry::schema))
        .route("/console/difference/{ns}/{key}", get(compare::show).post(compare::roll_back))
        .route("/console/delete/{ns}/{key}", get(entry::confirm_delete).post(entry::delete))
        .route("/console/edit/{ns}/{key}", get(editor::open).post(editor::act))
        .route("/console/clients", get(clients::show))
        .route("/console/cluster", get(cluster::show))
        .route("/console/audit", get(audit::show))
        .route("/console/access", get(access::show).post(access::act))
}
