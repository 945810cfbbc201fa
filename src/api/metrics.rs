//! Endpoints served on the metrics port: `/metrics` for scraping, `/targets` for Prometheus
//! service discovery, and `/health/live`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::{StatusCode, header};
use llm_config_replica::Member;
use llm_config_service::metrics::{CONTENT_TYPE, Metrics};
use serde_json::{Value, json};

/// Builds the metrics router. `/targets` assumes that every node serves metrics on the same `port`.
pub fn router(metrics: Arc<Metrics>, port: u16) -> Router {
    let scrape = Router::new().route("/metrics", get(scrape)).with_state(Arc::clone(&metrics));
    // This port never uses TLS, so the image's health check can reach it without a TLS client.
    let scrape = scrape.route("/health/live", get(crate::health::live));
    scrape.merge(Router::new().route("/targets", get(list)).with_state((metrics, port)))
}

async fn scrape(State(metrics): State<Arc<Metrics>>) -> Response {
    let page = tokio::task::spawn_blocking(move || metrics.render().map_err(|e| e.to_string()));
    match page.await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(page) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], page).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error).into_response(),
    }
}

/// Lists the members in `http_sd_configs` format, so that Prometheus picks up membership changes
/// automatically.
async fn list(
    State((metrics, port)): State<(Arc<Metrics>, u16)>,
) -> Result<Json<Value>, StatusCode> {
    let members = metrics.members().ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(Json(json!([{"targets": targets(&members, port)}])))
}

fn targets(members: &[Member], port: u16) -> Vec<String> {
    let hosts = members.iter().filter_map(|member| member.addresses.http.rsplit_once(':'));
    hosts.map(|(host, _)| format!("{host}:{port}")).collect()
}

#[cfg(test)]
mod tests {
    use llm_config_replica::{Advertise, Role};

    use super::*;

    #[test]
    fn skips_members_without_address() {
        let member = |http: &str| Member {
            id: 1,
            role: Role::Follower,
            addresses: Advertise { http: http.to_owned(), ..Advertise::default() },
            reachable: false,
            disk_full: false,
            matched_index: None,
            version: String::new(),
        };
        let members = ["node1:8080", "", "[fd00::2]:8081"].map(member);
        assert_eq!(targets(&members, 9090), ["node1:9090", "[fd00::2]:9090"]);
    }
}
