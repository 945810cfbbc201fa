//! Reads the candidate of `rollout start`, in the same way as `set` reads a value.

use crate::args::Candidate;
use crate::commands::value::{self, Argument};

/// Returns the candidate as JSON.
pub(super) fn read(args: &Candidate, key: &str) -> anyhow::Result<String> {
    let argument = Argument {
        value: &args.value,
        key,
        format: args.format,
        is_string: args.string,
        is_secret: false,
    };
    let json = argument.read()?;
    if args.string && args.value == "-" {
        value::warn_if_blank(&json);
    }
    Ok(json)
}
