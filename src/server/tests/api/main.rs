//! Tests the HTTP and gRPC APIs against in-process nodes.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests report failures by panicking"
)]

mod access_matrix;
mod cache;
mod console;
mod environments;
mod grpc_api;
mod grpc_export;
mod grpc_requests;
mod grpc_rollouts;
mod grpc_security;
mod http_access;
mod http_backup;
mod http_browser;
mod http_changes;
mod http_clients;
mod http_cluster;
mod http_compression;
mod http_contract;
mod http_inheritance;
mod http_inputs;
mod http_layers;
mod http_lockouts;
mod http_openapi;
mod http_openfeature;
mod http_overridden;
mod http_plans;
mod http_references;
mod http_rollout_entries;
mod http_rollouts;
mod http_schemas;
mod http_tenants;
mod http_watch;
mod http_withheld;
mod key_rotation;
mod large_reads;
mod metrics;
mod notifications;
mod parity;
mod plans;
mod reference;
mod repeated_puts;
mod rollout_gate;
mod rollout_guard;
mod rollout_holds;
mod rollout_property;
mod rollout_rejections;
mod sample_data;
mod search;
mod sign_in;
mod support;
