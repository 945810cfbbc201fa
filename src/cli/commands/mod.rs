//! Command implementations, with one module per command or command group.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod bans;
pub(crate) mod bindings;
pub(crate) mod changes;
pub(crate) mod check;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod contexts;
pub(crate) mod edit;
pub(crate) mod entries;
pub(crate) mod export;
pub(crate) mod follow;
pub(crate) mod import;
pub(crate) mod keys;
pub(crate) mod login;
pub(crate) mod man;
pub(crate) mod roles;
pub(crate) mod rollouts;
pub(crate) mod schema;
pub(crate) mod status;
pub(crate) mod tokens;
pub(crate) mod txn;
pub(crate) mod users;
mod value;
pub(crate) mod watch;
mod workflow;
