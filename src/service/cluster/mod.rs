//! Cluster health, membership changes and maintenance.

pub(crate) mod diagnostics;
mod environments;
mod handover;
pub(crate) mod health;
pub(crate) mod join;
pub(crate) mod maintenance;
pub(crate) mod members;
mod next_change;
mod observation;
mod reconcile;
mod restart;
mod restored;
mod retired;
pub(crate) mod size;
pub(crate) mod upgrade;
mod zones;
