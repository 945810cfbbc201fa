//! Creates and parses token strings.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use llm_config_domain::{Credential, Token};
use llm_config_oidc::TOKEN_BYTES_MAX;
use sha2::{Digest, Sha256};

use crate::error::{Result, ServiceError};

/// The prefix of every built-in token, which lets secret scanners detect leaked tokens.
const PREFIX: &str = "lcm_";
const ID_BYTES: usize = 9;
const SECRET_BYTES: usize = 32;
/// The maximum token length, sized for JWTs from external issuers.
pub const TOKEN_TEXT_BYTES_MAX: usize = TOKEN_BYTES_MAX;

/// A newly generated token. Only the hash is stored; the token string is shown once.
pub struct NewToken {
    pub id: String,
    pub prefix: String,
    pub text: String,
    pub hash: [u8; 32],
}

pub fn new_token() -> Result<NewToken> {
    let mut random = [0; ID_BYTES + SECRET_BYTES];
    let result = SystemRandom::new().fill(&mut random);
    result.map_err(|_| ServiceError::internal("failed to generate random bytes"))?;
    let (id, secret) = random.split_at(ID_BYTES);
    let id = URL_SAFE_NO_PAD.encode(id);
    let prefix = format!("{PREFIX}{id}");
    let text = format!("{prefix}_{}", URL_SAFE_NO_PAD.encode(secret));
    let hash = fingerprint(&text);
    Ok(NewToken { id, prefix, text, hash })
}

/// Hashes a token for storage. No salt is needed because a generated token has 256 bits of entropy.
pub fn fingerprint(text: &str) -> [u8; 32] {
    Sha256::digest(text.as_bytes()).into()
}

/// Extracts the ID from a built-in token.
pub(super) fn id_of(text: &str) -> Option<&str> {
    let rest = text.strip_prefix(PREFIX)?;
    // Split by length, because the ID can contain the separator.
    let (id, secret) = rest.split_at_checked(ID_BYTES * 4 / 3)?;
    secret.starts_with('_').then_some(id)
}

/// Returns whether `text` is the string that the cluster generated for `token`. An operator's token
/// gets its random ID after it was chosen, so it never contains that ID, whatever its form.
pub(super) fn is_generated(text: &str, token: &Token) -> bool {
    let Credential::Hash(stored) = &token.credential else { return false };
    id_of(text) == Some(token.id.as_str())
        && verify_slices_are_equal(stored, &fingerprint(text)).is_ok()
}

/// Extracts the bearer token from an `Authorization` header (RFC 6750, section 2.1).
pub fn bearer(header: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(header).ok()?.trim();
    let (scheme, token) = text.split_once(' ')?;
    let token = token.trim_start();
    let is_printable = token.bytes().all(|byte| byte.is_ascii_graphic());
    let is_valid = (1..=TOKEN_TEXT_BYTES_MAX).contains(&token.len()) && is_printable;
    (scheme.eq_ignore_ascii_case("bearer") && is_valid).then_some(token)
}

/// Returns whether the token has the three dot-separated parts of a JWT (RFC 7519). Built-in tokens
/// never contain dots.
pub(super) fn looks_like_jwt(text: &str) -> bool {
    !text.starts_with(PREFIX) && text.split('.').count() == 3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_random_prefixed_tokens() {
        let (one, other) = (new_token().unwrap(), new_token().unwrap());
        assert_ne!(one.text, other.text);
        assert!(one.text.starts_with(&one.prefix) && one.prefix.ends_with(&one.id));
        assert_eq!(one.text.len(), PREFIX.len() + 12 + 1 + 43);
        assert_eq!(one.hash, fingerprint(&one.text));
        assert!(!looks_like_jwt(&one.text));
        assert_eq!(id_of(&one.text), Some(one.id.as_str()));
        assert_eq!(id_of("lcm_guess"), None);
    }

    #[test]
    fn parses_bearer_header() {
        assert_eq!(bearer(b"Bearer abc"), Some("abc"));
        assert_eq!(bearer(b"bearer  a.b-c_~+/="), Some("a.b-c_~+/="));
        for bad in
            [&b""[..], b"Bearer", b"Bearer ", b"Basic abc", b"Bearer a b", b"Bearer \xff", b"abc"]
        {
            assert_eq!(bearer(bad), None, "{bad:?}");
        }
        let long = format!("Bearer {}", "x".repeat(TOKEN_TEXT_BYTES_MAX + 1));
        assert_eq!(bearer(long.as_bytes()), None);
    }
}
