//! Cluster health, membership changes and maintenance.

pub(crate) mod health;
pub(crate) mod join;
pub(crate) mod maintenance;
pub(crate) mod members;
mod retire;
pub(crate) mod upgrade;
