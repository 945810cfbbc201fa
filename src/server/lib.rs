//! The node process: binds listeners, starts the replica, the service, the APIs and the console, and stops them in order.
//!
//! The re-exports preserve the library paths of 0.6. Everything else is internal.

pub mod bootstrap;
pub mod dev;
#[doc(hidden)]
pub mod kubernetes;
pub mod logging;
pub mod node;
mod node_client;
pub mod offline;
pub mod prepare;
mod survey;

pub use llm_config_api::{grpc, guarded_body, health};
pub use llm_config_service as service;
pub use llm_config_service::auth::{access, jwt, limits, peer};
pub use llm_config_service::error::codes;
pub use llm_config_service::{admission, backups, error, schemas, secrets, settings, watch};

/// The HTTP API and the web console.
pub mod http {
    #[cfg(feature = "fuzzing")]
    pub use llm_config_api::http::fuzzing;
    pub use llm_config_api::http::{Browser, document, unready};
    pub use llm_config_console::router;
}

/// Node metrics and the routes that expose them.
pub mod metrics {
    pub use llm_config_api::metrics::router;
    pub use llm_config_service::metrics::*;
}

/// Fuzz targets for the service and API layers.
#[cfg(feature = "fuzzing")]
pub mod fuzzing {
    pub use llm_config_api::fuzzing::*;
    pub use llm_config_service::fuzzing::*;
}
