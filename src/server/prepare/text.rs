//! Reads the operator's text files, and quotes values for the generated ones.

use std::path::Path;

const FILE_BYTES_MAX: u64 = 64 << 10;

/// Reads a small file. Errors never include its contents.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    llm_config_text::read_file(path, FILE_BYTES_MAX).map_err(|error| error.to_string())
}

/// Quotes a value so that sh and systemd both read it literally. Simple values stay unquoted,
/// because `docker run --env-file` doesn't remove quotes.
pub(super) fn quote(value: &str) -> String {
    if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%+,-./:=@_".contains(&byte)) {
        return value.to_owned();
    }
    if !value.contains('\'') {
        return format!("'{value}'");
    }
    let mut escaped = String::new();
    for character in value.chars() {
        if matches!(character, '"' | '\\' | '`' | '$') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    format!("\"{escaped}\"")
}
