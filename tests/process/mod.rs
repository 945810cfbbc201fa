//! Tests that start, query, kill and restart real `llm-config-manager` processes.

#[path = "../../src/net/tests/authority/mod.rs"]
mod authority;
mod auto_join;
mod backup;
mod bounds;
mod canary;
mod canary_scan;
mod cli_args;
mod clients;
mod cluster;
mod cluster_identity;
mod data_dirs;
mod dev;
mod disk_full;
mod examples;
mod exit;
mod failures;
mod finalize;
mod hung_disk;
mod import;
mod live;
mod members;
mod members_crash;
mod outbound;
mod proposals;
mod replay;
mod restore;
mod rolling_restart;
mod rollout_clock;
mod rollout_safety;
mod rollouts;
mod sdk;
mod secrets;
mod stored_formats;
mod tenants;
mod tls;
