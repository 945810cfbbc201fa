//! Error types with dedicated exit codes, and helpers for inspecting server rejections.

use std::collections::HashMap;
use std::fmt;

use llm_config_client::{Error, Rejection, Violation};

/// A usage error (exit code 2).
#[derive(Debug)]
pub(crate) struct Usage(pub(crate) String);

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Usage {}

/// A `--wait` failure (exit code 3). The distinct code tells scripts not to retry the write.
#[derive(Debug)]
pub(crate) struct WaitFailed(pub(crate) String);

impl fmt::Display for WaitFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for WaitFailed {}

/// A program that `run` can't start (exit code 127 if it doesn't exist, and 126 otherwise).
#[derive(Debug)]
pub(crate) struct CannotRun(pub(crate) std::io::Error);

impl fmt::Display for CannotRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for CannotRun {}

pub(crate) fn rejection(error: &anyhow::Error) -> Option<&Rejection> {
    error.chain().find_map(|cause| cause.downcast_ref::<Error>()?.rejection())
}

pub(crate) fn is_too_large(error: &anyhow::Error) -> bool {
    rejection(error).is_some_and(|rejection| rejection.code == "PAYLOAD_TOO_LARGE")
}

pub(crate) fn violations(error: &anyhow::Error) -> &[Violation] {
    rejection(error).map_or(&[], |rejection| &rejection.violations)
}

/// Returns true if the error is a missing `write`, `delete`, `rollback` or `abort` permission.
pub(crate) fn is_write_denied(error: &anyhow::Error) -> bool {
    rejection(error).is_some_and(|Rejection { code, details, .. }| {
        code == "PERMISSION_DENIED" && denies_write(details)
    })
}

fn denies_write(details: &HashMap<String, String>) -> bool {
    let action = details.get("action").map(String::as_str);
    matches!(action, Some("write" | "delete" | "rollback" | "abort"))
}

/// Returns the index of the `success` operation that caused a transaction to be rejected.
pub(crate) fn rejected_operation(error: &Error) -> Option<usize> {
    let Rejection { details, violations, .. } = error.rejection()?;
    operation_index(details).or_else(|| {
        violations.first()?.path.strip_prefix("/success/")?.split('/').next()?.parse().ok()
    })
}

/// Reads the index from a field such as `success[7].value`.
fn operation_index(details: &HashMap<String, String>) -> Option<usize> {
    let field = details.get("field")?;
    field.split_once("success[")?.1.split_once(']')?.0.parse().ok()
}

/// Returns ` at PATH` for a JSON Pointer, or an empty string if it points to the whole value.
pub(crate) fn at_path(path: &str) -> String {
    if path.is_empty() { String::new() } else { format!(" at {path}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn details(name: &str, value: Option<&str>) -> HashMap<String, String> {
        value.map(|value| (name.to_owned(), value.to_owned())).into_iter().collect()
    }

    #[test]
    fn detects_missing_write_permission() {
        for (action, expected) in [
            (Some("write"), true),
            (Some("delete"), true),
            (Some("rollback"), true),
            (Some("read"), false),
            (None, false),
        ] {
            assert_eq!(denies_write(&details("action", action)), expected, "{action:?}");
        }
    }

    #[test]
    fn finds_rejected_operation_index() {
        for (field, expected) in
            [(Some("success[7].value"), Some(7)), (Some("compare[0].key"), None), (None, None)]
        {
            assert_eq!(operation_index(&details("field", field)), expected, "{field:?}");
        }
    }
}
