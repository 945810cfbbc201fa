//! Authentication, authorization, rate limits and the audit log.

pub(crate) mod audit;
pub(crate) mod authenticate;
pub mod bindings;
pub mod limits;
mod list;
mod lockout;
pub(crate) mod manage;
pub(crate) mod recorder;
pub mod sessions;
pub mod tokens;
pub mod users;

pub use crate::access::{self, peer};
pub use llm_config_oidc as jwt;
