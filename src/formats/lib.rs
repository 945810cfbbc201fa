//! Converts between files and entries: JSON, YAML, TOML, `.env`, LiteLLM and Langfuse.
//!
//! The CLI and the console both import through this crate, so a file gives the same entries, warnings
//! and errors in both. The crate does no I/O. A file's name only selects its format, and its contents
//! can't refer to other files or to environment variables.
//!
//! [`detect`] selects the format, and [`document`] converts the file. [`credentials`] and [`rollouts`] then
//! handle the entries that aren't written as they are. [`upload`] adds the limits that a server needs.

pub mod credentials;
pub mod detect;
pub mod document;
pub mod dotenv;
mod langfuse;
pub mod litellm;
pub mod rollouts;
pub mod size;
mod stack;
mod toml;
pub mod upload;
pub mod variables;
pub mod warnings;
pub mod yaml;
