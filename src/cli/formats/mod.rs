//! Reads and writes files. `llm_config_formats` converts their contents.

pub(crate) mod atomic_file;
pub(crate) mod document;
pub(crate) mod input;

pub(crate) use llm_config_formats::{dotenv, litellm, size, variables, warnings, yaml};
