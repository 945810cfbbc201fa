//! Tokens that an operator provides in a file: the bootstrap token and the join token.

use std::path::Path;

use http::HeaderMap;

use super::token::{bearer, fingerprint};

const FILE_BYTES_MAX: u64 = 64 << 10;
const TEXT_BYTES_MIN: usize = 32;
const TEXT_BYTES_MAX: usize = 256;

/// Reads a token. Errors never include the file's contents.
pub fn read_token_file(path: &Path) -> Result<String, String> {
    let text = llm_config_text::read_file(path, FILE_BYTES_MAX)
        .map_err(|error| format!("{error}; specify a readable file with a single token"))?;
    let token = text.trim();
    let is_valid = (TEXT_BYTES_MIN..=TEXT_BYTES_MAX).contains(&token.len())
        && token.bytes().all(|byte| byte.is_ascii_graphic())
        && !token.contains('.');
    if !is_valid {
        return Err(format!(
            "expected a single token of {TEXT_BYTES_MIN} to {TEXT_BYTES_MAX} printable ASCII \
             characters with no dots; generate one with `openssl rand -hex 32`"
        ));
    }
    Ok(token.to_owned())
}

/// Returns whether a request presents `token`. Hashes are compared, so that the response time
/// reveals nothing about the token.
pub fn presents_token(headers: &HeaderMap, token: &str) -> bool {
    let presented = headers.get(http::header::AUTHORIZATION).and_then(|v| bearer(v.as_bytes()));
    presented.is_some_and(|presented| fingerprint(presented) == fingerprint(token))
}
