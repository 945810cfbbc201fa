//! Reads the operator's text files, and quotes values for the generated ones.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 64 << 10;

/// Reads a small UTF-8 file. Errors never include its contents.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("file is larger than {FILE_BYTES_MAX} bytes"));
    }
    let text = String::from_utf8(bytes).map_err(|_| "file is not encoded as UTF-8".to_owned())?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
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
