//! Membership changes and maintenance.

pub(crate) mod join;
pub(crate) mod maintenance;
pub(crate) mod members;
mod retire;
