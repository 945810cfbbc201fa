//! The rules for the empty, masked, referenced, unchanged and detected secrets in an imported file.
//!
//! The service applies them to imports from the console and the plan API. The CLI applies them
//! itself, because it imports in several transactions.

use crate::credentials::{self, credential_paths, is_guessed_credential};
use crate::json::{MASK, RawValue, same_text};
use crate::variables::PREFIX;

/// Returns whether `json` is an empty or whitespace-only string, which usually comes from an unset
/// variable.
#[must_use]
pub fn is_blank(json: &str) -> bool {
    serde_json::from_str::<String>(json).is_ok_and(|text| text.trim().is_empty())
}

/// Returns whether the string `text` only works after another tool has resolved a reference in it. That
/// includes a credential such as `postgres://app:hunter@${HOST}`.
#[must_use]
pub fn is_reference(key: &str, text: &str) -> bool {
    !key.starts_with(PREFIX) && credentials::is_reference(text)
}

/// Like [`is_reference`], for any JSON value.
#[must_use]
pub fn is_reference_json(key: &str, json: &str) -> bool {
    serde_json::from_str::<String>(json).is_ok_and(|text| is_reference(key, &text))
}

/// The warning for [`Decision::SkipReference`]. It follows the key.
pub const SKIPPED_REFERENCE: &str = "was skipped, because a reference such as ${NAME} never replaces \
    a secret; to change the secret, set it directly";

/// The credentials in a value.
#[derive(Debug, PartialEq, Eq)]
pub enum Detected {
    /// The value has no credential.
    Nothing,
    /// The value is a credential, and can be stored as a secret.
    Secret,
    /// The paths of credentials that can't be encrypted, because a secret is a string with its own key.
    Unsupported(Vec<String>),
}

/// Finds the credentials in an entry's value.
#[must_use]
pub fn detect(key: &str, json: &str) -> Detected {
    let Ok(value) = RawValue::parse(json) else { return Detected::Nothing };
    let paths = credential_paths(key, value);
    if paths.is_empty() {
        Detected::Nothing
    } else if value.get().starts_with('"') {
        Detected::Secret
    } else {
        Detected::Unsupported(paths)
    }
}

/// The warning about a value for which [`stays_plaintext`] is true. It follows the key.
pub const STAYS_PLAINTEXT: &str = "might be a credential, but is unchanged, so it stays in plaintext; \
    if it is one, store it as a secret and rotate it";

/// Returns whether detection leaves a value alone, although it might be a credential. `stored` is
/// the environment's own plaintext value.
///
/// A name such as `EXPERIMENT_SALT` can also belong to a setting. If an unchanged file encrypted it,
/// running applications without `reveal` would suddenly read a mask.
#[must_use]
pub fn stays_plaintext(key: &str, json: &str, stored: &str) -> bool {
    let text = serde_json::from_str::<String>(json);
    text.is_ok_and(|text| is_guessed_credential(key, &text)) && same_text(stored, json)
}

/// What the environment has for a key before the import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Current<'a> {
    /// A secret, which can be inherited. Its replacement is a secret too.
    Secret,
    /// No secret is served, but the entry was one when it was deleted. Its next value is a secret too.
    DeletedSecret,
    /// The environment's own plaintext value, as JSON.
    Plaintext(&'a str),
    /// No value, or an inherited plaintext value.
    Unset,
}

/// Why a value should be encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encryption {
    /// The value is only encrypted if it replaces a secret.
    Inherited,
    /// The value was recognized as a credential.
    Detected,
    /// The user marked the value as a secret.
    Requested,
}

/// What an import does with a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The entry already has this plaintext value.
    Unchanged,
    /// The value is a mask, so the secret stays as it is.
    KeepSecret,
    /// The value is a reference, which must not take the place of a secret.
    SkipReference,
    /// The value is written in plaintext.
    WritePlaintext,
    /// The value is encrypted and written, unless the service finds that it is the stored secret.
    WriteSecret {
        /// Whether the write has the `secret` flag.
        is_declared: bool,
    },
    /// The value is a mask, but there is no secret to keep.
    RejectMask,
    /// The value would be an empty secret.
    RejectEmpty,
}

/// Decides what an import does with the value `json` of the entry `key`. It must be compact.
#[must_use]
pub fn decide(
    key: &str,
    json: &str,
    current: Current<'_>,
    encryption: Encryption,
    allow_empty: bool,
) -> Decision {
    if json == MASK {
        return if current == Current::Secret {
            Decision::KeepSecret
        } else {
            Decision::RejectMask
        };
    }
    let replaces_secret = matches!(current, Current::Secret | Current::DeletedSecret);
    if replaces_secret && is_reference_json(key, json) {
        return Decision::SkipReference;
    }
    if !replaces_secret && encryption == Encryption::Inherited {
        return match current {
            Current::Plaintext(stored) if same_text(stored, json) => Decision::Unchanged,
            _ => Decision::WritePlaintext,
        };
    }
    if is_blank(json) && !allow_empty {
        return Decision::RejectEmpty;
    }
    // Declaring an existing secret rotates it without approval, which only the user can request.
    Decision::WriteSecret { is_declared: encryption == Encryption::Requested || !replaces_secret }
}
