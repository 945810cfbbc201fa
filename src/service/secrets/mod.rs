//! Connects the encryption in [`llm_config_crypto`] to requests and replication.

pub(crate) mod gate;
pub(crate) mod index;
pub(crate) mod keys;
pub(crate) mod operations;
mod retire;
mod selection;
pub(crate) mod values;
mod wrapping;

pub use llm_config_crypto::*;
pub use selection::SecretSelection;
