//! The HTTP and gRPC APIs, health checks and metrics endpoints.
//!
//! Handlers contain no business logic. They build a service request and render the response or
//! error.

pub mod convert;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod grpc;
pub mod guarded_body;
mod gzip;
pub mod health;
pub mod http;
pub mod metrics;
pub mod request_id;
mod shared_body;
mod timeout;

pub use convert::policy::effective_policy;
pub use convert::security::record as audit_record;
