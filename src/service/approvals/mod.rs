//! Reads stored proposals and counts their approvals. The `proposals` module writes them.

pub(crate) mod advisory;
pub(crate) mod author_plan;
pub(crate) mod people;
pub(crate) mod requirements;
mod secret;
pub(crate) mod stored;
