//! Sections and actions shared by multiple pages.

pub(crate) mod attention;
pub(crate) mod confirmation;
pub(crate) mod errors;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod matrix;
pub(crate) mod paging;
pub(crate) mod plan;
pub(crate) mod policy;
pub(crate) mod proposals;
pub(crate) mod rollouts;
