//! Authentication, authorization, rate limits and the audit log.

pub mod access;
pub(crate) mod audit;
pub(crate) mod authenticate;
pub use llm_config_oidc as jwt;
pub mod bindings;
pub mod limits;
mod list;
mod lockout;
pub(crate) mod manage;
pub mod peer;
pub(crate) mod recorder;
pub mod sessions;
pub mod tokens;
pub mod users;
