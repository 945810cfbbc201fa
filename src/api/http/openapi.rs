//! API route registration and OpenAPI document generation.

use std::sync::LazyLock;

use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use llm_config_api_types::Entry;
use llm_config_service::Service;
use utoipa::OpenApi;
use utoipa::openapi::path::{
    HttpMethod, OperationBuilder, Parameter, ParameterBuilder, ParameterIn, PathItem,
};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ContentBuilder, ObjectBuilder, OpenApi as Document, Required, ResponseBuilder, Type,
};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::problem::Problem;
use super::{
    alerts, audit, backup, changes, clients, cluster, configs, environments, history, identity,
    listings, members, openfeature, plans, policies, resolve, rollouts, schemas, security, txn,
    watch,
};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "LLM Config Manager",
        description = "A replicated configuration store. Errors are returned as RFC 9457 problem \
                       details. Every response includes the `X-Request-Id`, `X-Config-Cluster`, \
                       `X-Config-Node`, `X-Config-Leader` (if known) and `X-Config-Revision` \
                       headers. Responses of 8 KiB or more are compressed if the request has \
                       `Accept-Encoding: gzip`, unless they contain revealed secrets.",
    ),
    components(schemas(Problem, Entry)),
    tags(
        (name = "configs", description = "Configuration entries"),
        (name = "plans", description = "Previews, promotions and reverts"),
        (name = "rollouts", description = "Gradual rollouts of new values"),
        (name = "changes", description = "Proposals and approvals"),
        (name = "clients", description = "Client status reports"),
        (name = "schemas", description = "JSON Schemas for validating values"),
        (name = "cluster", description = "Cluster membership, backups and maintenance"),
        (name = "access", description = "Tokens, roles, bans and encryption keys"),
        (name = "audit", description = "The audit log"),
        (name = "health", description = "Health checks for load balancers, orchestrators and monitoring"),
    )
)]
struct Base;

/// Returns the `/api/v1` routes along with their OpenAPI definitions.
pub(super) fn routes() -> OpenApiRouter<Service> {
    let mut document = Base::openapi();
    describe_health(&mut document);
    OpenApiRouter::with_openapi(document)
        .routes(routes!(configs::get, configs::set, configs::delete))
        .routes(routes!(configs::rollback))
        .routes(routes!(history::history))
        .routes(routes!(history::diff))
        .routes(routes!(history::erase))
        .routes(routes!(environments::list))
        .routes(routes!(environments::add, environments::remove))
        .routes(routes!(listings::list))
        .routes(routes!(listings::search))
        .routes(routes!(listings::namespaces))
        .routes(routes!(listings::tenant_entries))
        .routes(routes!(resolve::resolve))
        .routes(routes!(openfeature::evaluate))
        .routes(routes!(openfeature::evaluate_all))
        .routes(routes!(rollouts::list))
        .routes(routes!(rollouts::get))
        .routes(routes!(rollouts::start))
        .routes(routes!(rollouts::advance))
        .routes(routes!(rollouts::pause))
        .routes(routes!(rollouts::resume))
        .routes(routes!(rollouts::promote))
        .routes(routes!(rollouts::abort))
        .routes(routes!(alerts::webhook))
        .routes(routes!(txn::txn))
        .routes(routes!(plans::get))
        .routes(routes!(plans::apply))
        .routes(routes!(plans::list_revisions))
        .routes(routes!(watch::watch))
        .routes(routes!(changes::list_all))
        .routes(routes!(changes::list, changes::propose))
        .routes(routes!(changes::get, changes::decide))
        .routes(routes!(policies::list))
        .routes(routes!(policies::forget_check))
        .routes(routes!(policies::get, policies::set, policies::delete))
        .routes(routes!(clients::list))
        .routes(routes!(clients::report, clients::leave))
        .routes(routes!(schemas::list))
        .routes(routes!(schemas::get, schemas::put, schemas::delete))
        .routes(routes!(cluster::cluster))
        .routes(routes!(cluster::compact))
        .routes(routes!(cluster::clear_cache))
        .routes(routes!(members::add))
        .routes(routes!(members::remove))
        .routes(routes!(members::promote))
        .routes(routes!(members::demote))
        .routes(routes!(members::replace))
        .routes(routes!(members::transfer_leader))
        .routes(routes!(cluster::finalize))
        .routes(routes!(cluster::update_membership))
        .routes(routes!(backup::backup))
        .routes(routes!(backup::list, backup::keep))
        .routes(routes!(backup::off_site, backup::upload))
        .routes(routes!(security::create_token, security::tokens))
        .routes(routes!(security::revoke_token))
        .routes(routes!(identity::create_binding, identity::bindings))
        .routes(routes!(identity::binding, identity::put_binding, identity::delete_binding))
        .routes(routes!(identity::suspension, identity::set_suspension))
        .routes(routes!(identity::users))
        .routes(routes!(identity::block_user))
        .routes(routes!(identity::unblock_user))
        .routes(routes!(identity::delete_user))
        .routes(routes!(security::roles))
        .routes(routes!(security::role, security::put_role, security::delete_role))
        .routes(routes!(security::who_am_i))
        .routes(routes!(security::bans))
        .routes(routes!(security::lift_ban))
        .routes(routes!(security::keys))
        .routes(routes!(security::key_status))
        .routes(routes!(security::rotate_keys))
        .routes(routes!(audit::audit))
        .routes(routes!(audit::verify))
        .routes(routes!(audit::retention, audit::set_retention))
}

pub fn document() -> Document {
    finalize(routes().into_openapi())
}

/// Serves the document. Only its JSON is kept, because the structs take several megabytes.
pub(super) async fn json() -> impl IntoResponse {
    static JSON: LazyLock<String> = LazyLock::new(|| serde_json::json!(document()).to_string());
    ([(CONTENT_TYPE, "application/json")], JSON.as_str())
}

/// Finalizes the document by adding unique operation IDs, security requirements and the timeout
/// header.
fn finalize(mut document: Document) -> Document {
    // Strip axum's wildcard marker, which is not valid in OpenAPI paths.
    let paths = std::mem::take(&mut document.paths.paths);
    document.paths.paths =
        paths.into_iter().map(|(path, item)| (path.replace("{*", "{"), item)).collect();
    let bearer = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    let components = document.components.get_or_insert_default();
    components.security_schemes.insert("token".to_owned(), bearer.into());
    for (path, item) in &mut document.paths.paths {
        if let (Some(put), Some(post)) = (&item.put, &mut item.post)
            && put.operation_id == post.operation_id
        {
            // The handler serves both PUT and POST, but operation IDs must be unique.
            post.operation_id = post.operation_id.take().map(|id| id + "ByPost");
        }
        let operations =
            [&mut item.get, &mut item.put, &mut item.post, &mut item.delete].into_iter().flatten();
        for operation in operations.filter(|_| path.starts_with("/api/")) {
            let token = SecurityRequirement::new("token", Vec::<String>::new());
            operation.security = Some(vec![token]);
            operation.parameters.get_or_insert_default().push(timeout_header().into());
        }
    }
    document
}

fn timeout_header() -> Parameter {
    let description = "The client timeout in milliseconds. The node stops waiting for a leader or \
                       revision up to 500 ms before the timeout so that it can return an error in \
                       time. This header cannot extend the server's request timeout and does not \
                       close streams.";
    ParameterBuilder::new()
        .name("X-Config-Timeout-Ms")
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(description))
        .schema(Some(ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1))))
        .build()
}

fn describe_health(document: &mut Document) {
    let checks = [
        (
            "/health",
            "health",
            "Returns 200 if the node is healthy or degraded, and 503 if it is unhealthy",
        ),
        ("/health/live", "live", "Returns 200 if the process is running"),
        (
            "/health/ready",
            "ready",
            "Returns 200 if the node has a leader and is caught up, and 503 otherwise",
        ),
        ("/health/leader", "leader", "Returns 200 if the node is the leader, and 503 otherwise"),
    ];
    for (path, id, summary) in checks {
        let response = |description: &str| {
            let content = ContentBuilder::new().schema(Some(health_schema())).build();
            ResponseBuilder::new()
                .description(description)
                .content("application/json", content)
                .build()
        };
        let operation = OperationBuilder::new()
            .tag("health")
            .operation_id(Some(id))
            .summary(Some(summary))
            .response("200", response("The check passed"))
            .response("503", response("The check failed"))
            .build();
        document.paths.paths.insert(path.to_owned(), PathItem::new(HttpMethod::Get, operation));
    }
}

fn health_schema() -> utoipa::openapi::Object {
    ObjectBuilder::new().schema_type(Type::Object).build()
}
