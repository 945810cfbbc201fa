//! Node storage: the Raft log, the applied state, the latest snapshot, and the node identity.

pub(crate) mod checksum;
pub(crate) mod directory;
pub(crate) mod engine;
pub(crate) mod enrollment;
pub(crate) mod format_1;
pub(crate) mod hang;
mod head_cache;
pub(crate) mod keys;
pub(crate) mod log;
pub(crate) mod purge_guard;
pub(crate) mod rocks;
pub(crate) mod segments;
pub(crate) mod snapshot;
pub(crate) mod space;
pub(crate) mod state;
pub(crate) mod usage;
pub(crate) mod view;
mod wal;
pub(crate) mod watermark;
pub(crate) mod writer;
