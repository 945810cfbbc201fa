//! The gRPC API, including health checks and server reflection.

mod backup;
mod bounds;
mod call;
mod change;
mod client;
mod cluster;
mod config;
mod debug;
mod environment;
mod erasure;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod gateway;
mod identity;
mod large_response;
mod metadata;
mod nested_messages;
mod off_site;
mod options;
mod paths;
mod plan;
mod policy;
mod rollout;
mod schema;
mod security;
mod tenant;
mod upgrade;

use std::time::Duration;

use http::HeaderMap;
use http::header::CONTENT_TYPE;
use llm_config_domain::limits;
use llm_config_service::Service;
use llm_config_service::util::ticks::next_round;
use tokio_util::sync::CancellationToken;
use tonic_health::ServingStatus;

pub(crate) use error::status as error_status;
pub use gateway::{Answer, Gateway, gateway};
pub use tonic_health::server::HealthReporter;

/// The response metadata key for the store revision.
const REVISION: &str = "x-config-revision";
/// The maximum command size, plus headroom for the other message fields.
const REQUEST_BYTES_MAX: usize = limits::COMMAND_BYTES_MAX + (64 << 10);
/// The maximum size of a resolved namespace, plus headroom for the other fields of each entry.
const RESPONSE_BYTES_MAX: usize = 2 * limits::RESOLVE_BYTES_MAX;
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

pub async fn report_health(service: Service, health: HealthReporter, closing: CancellationToken) {
    let mut last = None;
    loop {
        let ready = service.ready();
        if last != Some(ready) {
            set_health(
                &health,
                if ready { ServingStatus::Serving } else { ServingStatus::NotServing },
            )
            .await;
            last = Some(ready);
        }
        if !next_round(HEALTH_INTERVAL, &closing).await {
            return;
        }
    }
}

/// Marks the node as not serving and closes health watch streams so that connections can drain.
pub async fn end_health_watches(mut health: HealthReporter) {
    set_health(&health, ServingStatus::NotServing).await;
    for name in gateway::HEALTH_NAMES {
        health.clear_service_status(name).await;
    }
}

async fn set_health(health: &HealthReporter, status: ServingStatus) {
    for name in gateway::HEALTH_NAMES {
        health.set_service_status(name, status).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_grpc_content_type() {
        let with = |value: &'static str| {
            HeaderMap::from_iter([(CONTENT_TYPE, http::HeaderValue::from_static(value))])
        };
        assert!(is_grpc(&with("application/grpc")));
        assert!(is_grpc(&with("application/grpc+proto")));
        assert!(!is_grpc(&with("application/json")));
        assert!(!is_grpc(&HeaderMap::new()));
    }
}
