//! Authentication, rate limits, tokens, roles, users and audit queries.

pub(crate) mod audit;
pub(crate) mod authenticate;
pub mod bindings;
pub mod limits;
mod list;
mod lockout;
pub(crate) mod manage;
pub mod sessions;
pub mod suspension;
pub mod tokens;
pub mod users;

pub use crate::access::{self, peer};
pub use llm_config_oidc as jwt;
