//! A replicated state machine that uses openraft for consensus and RocksDB for storage.
//!
//! This is the only crate that depends on openraft or RocksDB, and none of their types appear in
//! its public API. A suggested reading order:
//!
//! 1. [`Replica`]: the public API.
//! 2. `requests`: the write path and linearizable reads.
//! 3. `storage`: the durable log and state.
//! 4. `network`: the transport between nodes.
//! 5. `peers`: freshness proofs.
//! 6. `cluster`: bootstrap, membership, and elections.
//! 7. `progress`: the evidence for readiness and health.
//! 8. [`fitness`]: the verdict on each member, and who may move a vote or the lead.
//!
//! The `requests`, `peers`, `cluster`, `progress`, and `fitness` modules each begin with a design overview.

// `testing` shares helpers with the integration tests in `tests`, which import this crate by name.
#[cfg(test)]
extern crate self as llm_config_replica;

mod backup;
mod batch;
mod cluster;
mod config;
mod error;
mod failpoint;
pub mod fitness;
mod format;
mod lifecycle;
mod local;
mod network;
mod node;
mod observer;
mod peers;
mod platform;
mod progress;
mod replica;
mod requests;
mod service;
#[cfg(feature = "simulation")]
pub mod simulation;
mod status;
mod storage;
#[cfg(test)]
mod testing;
mod timings;
mod types;

pub use backup::BackupError;
pub use backup::receipt::RestoreReceipt;
pub use backup::recover::{Recovery, recover};
pub use backup::restore::{RestoreTarget, Restored, restore};
pub use cluster::lineage::is_restored_from;
pub use cluster::membership::{MemberChange, MemberError};
pub use cluster::upgrade::UpgradeStatus;
pub use config::{Advertise, Config, Join, Tuning};
pub use error::{ProposeError, ReadError, StartError};
pub use observer::Observer;
pub use peers::clocks::ClusterClock;
pub use platform::wall_clock_ms;
pub use progress::{ClusterProgress, WriteStall};
pub use replica::Replica;
pub use status::{EngineStats, Member, Probe, Readings, Replay, Role, SpaceStats, Stats, Status};
pub use storage::directory::is_generated_name;
pub use storage::engine::Op;
pub use storage::enrollment::{Disk, Enrollment};
pub use storage::view::View;
pub use timings::{DurationSample, PeerSample, SnapshotSample};
