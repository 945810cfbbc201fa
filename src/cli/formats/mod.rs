//! File formats for import and export: JSON, YAML, `.env`, LiteLLM and Langfuse.

pub(crate) mod atomic_file;
pub(crate) mod document;
pub(crate) mod dotenv;
pub(crate) mod input;
pub(crate) mod langfuse;
pub(crate) mod litellm;
pub(crate) mod size;
pub(crate) mod warnings;
pub(crate) mod yaml;

const TOML_UNSUPPORTED: &str =
    "TOML is not supported; supported formats: json, yaml, dotenv, litellm, langfuse";
