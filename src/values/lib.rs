//! Value handling shared by the server, the SDKs and the CLI: rollouts, prompt templates, built-in
//! schemas, JSON, YAML and diffs. This crate does no I/O and doesn't read the clock.

pub mod comments;
pub mod credentials;
pub mod diff;
pub mod dotenv;
pub mod import;
pub mod json;
pub mod providers;
pub mod rollout;
pub mod schemas;
pub mod scheme;
pub mod signs;
pub mod summary;
pub mod template;
mod typos;
pub mod variables;
pub mod yaml;

pub use typos::{closest_name, json_problem, likely_cause};

/// Quotes a name for a command that the user can paste into a shell.
#[must_use]
pub fn shell_quoted(name: &str) -> String {
    let plain = |char: char| char.is_ascii_alphanumeric() || "._-/:@%+=,[]".contains(char);
    if !name.is_empty() && !name.starts_with('-') && name.chars().all(plain) {
        return name.to_owned();
    }
    format!("'{}'", name.replace('\'', r"'\''"))
}
