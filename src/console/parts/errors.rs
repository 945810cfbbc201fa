//! Decides which errors a form shows next to the user's input.

use llm_config_service::error::{Result, ServiceError};

/// Returns the message of an error that the user can fix in the form. Passes on any other error.
pub(crate) fn correctable(error: ServiceError) -> Result<String> {
    match error {
        ServiceError::InvalidArgument { .. }
        | ServiceError::PayloadTooLarge { .. }
        | ServiceError::NotFound { .. }
        | ServiceError::PermissionDenied { action: None, .. } => Ok(error.to_string()),
        _ => Err(error),
    }
}
