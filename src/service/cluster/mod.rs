//! Cluster health, membership changes and maintenance.

pub(crate) mod diagnostics;
mod environments;
pub(crate) mod health;
pub(crate) mod join;
pub(crate) mod maintenance;
pub(crate) mod members;
mod next_change;
mod reconcile;
mod restart;
pub(crate) mod size;
pub(crate) mod upgrade;
