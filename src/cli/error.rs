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

/// Explains the error if the server is too old for `feature`.
pub(crate) fn needs_upgrade(error: anyhow::Error, feature: &str) -> anyhow::Error {
    if !is_unimplemented(&error) {
        return error;
    }
    error.context(format!("this server version does not support {feature}; upgrade the cluster"))
}

pub(crate) fn is_unimplemented(error: &anyhow::Error) -> bool {
    rejection(error).is_some_and(|rejection| rejection.code == "UNIMPLEMENTED")
}

pub(crate) fn is_too_large(error: &anyhow::Error) -> bool {
    rejection(error).is_some_and(|rejection| rejection.code == "PAYLOAD_TOO_LARGE")
}

pub(crate) fn violations(error: &anyhow::Error) -> &[Violation] {
    rejection(error).map_or(&[], |rejection| &rejection.violations)
}

/// Returns true if the error is a missing `write`, `delete`, `rollback` or `abort` permission.
pub(crate) fn is_write_denied(error: &anyhow::Error) -> bool {
    rejection(error).is_some_and(|Rejection { code, details, message, .. }| {
        code == "PERMISSION_DENIED" && denies_write(details, message)
    })
}

fn denies_write(details: &HashMap<String, String>, message: &str) -> bool {
    ["write", "delete", "rollback", "abort"].into_iter().any(|action| match details.get("action") {
        Some(missing) => missing == action,
        // Older nodes report the action only in the message.
        None => message.contains(&format!(": {action} in namespace")),
    })
}

/// Returns the index of the `success` operation that caused a transaction to be rejected.
pub(crate) fn rejected_operation(error: &Error) -> Option<usize> {
    let Rejection { details, message, violations, .. } = error.rejection()?;
    operation_index(details, message).or_else(|| {
        violations.first()?.path.strip_prefix("/success/")?.split('/').next()?.parse().ok()
    })
}

fn operation_index(details: &HashMap<String, String>, message: &str) -> Option<usize> {
    // Older nodes report the field, like `success[7].value`, only in the message.
    let field = details.get("field").map_or(message, String::as_str);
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
        for (action, message, expected) in [
            (Some("write"), "reworded", true),
            (Some("delete"), "reworded", true),
            (Some("rollback"), "reworded", true),
            (Some("read"), "ada may not: write in namespace shop, environment base", false),
            (None, "ada is missing a permission: write in namespace shop, environment base", true),
            (None, "ada is missing a permission: read in namespace shop, environment base", false),
            // Older servers use this wording.
            (None, "ada may not: delete in namespace shop, environment base", true),
            (None, "ada may not: read in namespace shop, environment base", false),
        ] {
            let is_denied = denies_write(&details("action", action), message);
            assert_eq!(is_denied, expected, "{action:?}, {message}");
        }
    }

    #[test]
    fn finds_rejected_operation_index() {
        for (field, message, expected) in [
            (Some("success[7].value"), "reworded", Some(7)),
            (Some("compare[0].key"), "compare[0].key: \"success[3]\" is invalid", None),
            (None, "success[12].value: is too large", Some(12)),
            (None, "the quota is exceeded", None),
        ] {
            let index = operation_index(&details("field", field), message);
            assert_eq!(index, expected, "{field:?}, {message}");
        }
    }
}
