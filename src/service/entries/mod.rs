//! Reads, lists, searches and writes entries.

pub(crate) mod diff;
pub(crate) mod dry_run;
pub(crate) mod export;
pub(crate) mod flags;
pub(crate) mod layers;
pub(crate) mod list;
pub(crate) mod read;
pub(crate) mod requests;
pub(crate) mod resolve;
pub(crate) mod resolve_cache;
pub(crate) mod search;
pub(crate) mod served;
pub(crate) mod summaries;
pub(crate) mod tenants;
pub(crate) mod write;
