//! The server-rendered web console. It contains no business logic: like the APIs, it calls the
//! service layer with the caller's permissions.
//!
//! Module dependencies flow in one direction:
//! `pages → session → editor → parts → ui → request, links, assets → prefix`.

mod assets;
mod editor;
mod links;
mod pages;
mod parts;
mod prefix;
mod request;
mod session;
mod ui;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use llm_config_api::http::Browser;
use llm_config_service::Service;
use llm_config_service::auth::jwt::BACK;
use llm_config_service::settings::SecuritySettings;

use links::{CLI_LOGIN, ROOT, SAMPLE_DATA, SIGN_IN, SIGN_OUT, SSO_START, STYLE, link, redirect};
use pages::{
    access, audit, browse, changes, clients, cluster, compare, entry, environment_list,
    environments, layers, manual, namespace, overview, policy, prompts, revert_to, revision,
    revisions, rollback, rollout_actions, rollouts, sample_data, schemas, search, transfer,
};
use session::error_page::RequestSnapshot;
use session::{cli_login, issuer};

/// Builds the node's HTTP router, which serves the API and optionally the console. Metrics are
/// routed separately.
pub fn router(service: Service, browser: &Browser, settings: &SecuritySettings) -> Router {
    let mut pages = if settings.console { routes() } else { Router::new() };
    if settings.console && service.sample_data_enabled() {
        pages = pages.route(SAMPLE_DATA, post(sample_data::load));
    }
    let clock = service.replica().clock().clone();
    let pages = pages.layer(from_fn_with_state(clock, ui::clock::provide));
    let router = llm_config_api::http::router::<RequestSnapshot>(service, browser, pages);
    prefix::mount(router, settings.console_prefix())
}

fn routes() -> Router<Service> {
    Router::new()
        .route("/", get(async || redirect(&link(&[], &[]))))
        .route("/console", get(async || redirect(&link(&[], &[]))))
        .route(ROOT, get(overview::show))
        .route(STYLE, get(assets::style))
        .route(SIGN_IN, get(session::form).post(session::sign_in))
        .route(SSO_START, get(issuer::start))
        .route(BACK, get(issuer::callback))
        .route(CLI_LOGIN, get(cli_login::start))
        .route("/console/authorize", get(cli_login::confirm).post(cli_login::authorize))
        .route(SIGN_OUT, post(session::sign_out))
        .route("/console/namespaces", get(browse::namespaces))
        .route("/console/environments", get(environment_list::show).post(environment_list::save))
        .route("/console/revision", get(revision::show))
        .route("/console/revert", get(revision::confirm_revert).post(revision::revert))
        .route("/console/revert-to", get(revert_to::namespaces))
        .route("/console/revert-to/{ns}", get(revert_to::confirm).post(revert_to::revert))
        .route("/console/manual", get(manual::index))
        .route("/console/manual/", get(manual::index))
        .route("/console/manual/{*page}", get(manual::show))
        .route("/console/search", get(search::show))
        .route("/console/new", get(editor::new))
        .route("/console/ns/{ns}", get(namespace::show))
        .route("/console/history", get(revisions::all))
        .route("/console/history/{ns}", get(revisions::show))
        .route("/console/prompts", get(prompts::show))
        .route("/console/import", get(transfer::show).post(transfer::import))
        .route("/console/import/{ns}", get(transfer::show).post(transfer::import))
        .route("/console/export/{ns}", get(transfer::export))
        .route("/console/layers", get(layers::show))
        .route("/console/compare/{ns}", get(environments::show))
        .route("/console/promote/{ns}", get(environments::confirm).post(environments::promote))
        .route("/console/changes", get(changes::all))
        .route("/console/change/{ns}/{id}", get(changes::show).post(changes::decide))
        .route("/console/policy/{ns}", get(policy::show).post(policy::save))
        .route("/console/schemas/{ns}", get(schemas::show).post(schemas::save))
        .route("/console/rollouts", get(rollouts::all))
        .route("/console/rollout/{ns}/{key}", get(rollouts::show).post(rollout_actions::act))
        .route("/console/e/{ns}/{key}", get(entry::show).post(entry::reveal))
        .route("/console/schema/{ns}/{key}", get(entry::schema))
        .route("/console/difference/{ns}/{key}", get(compare::show).post(rollback::apply))
        .route("/console/rollback/{ns}/{key}", get(rollback::confirm))
        .route("/console/delete/{ns}/{key}", get(rollback::confirm_delete).post(rollback::delete))
        .route("/console/edit/{ns}/{key}", get(editor::open).post(editor::act))
        .route("/console/clients", get(clients::show))
        .route("/console/cluster", get(cluster::show))
        .route("/console/audit", get(audit::show).post(audit::verify))
        .route("/console/audit-export", get(audit::export))
        .route("/console/access", get(access::show).post(access::act))
}
