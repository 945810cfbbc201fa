//! Splits valid JSON into tokens without allocating.

/// Iterates over brackets, string literals and other literals. Skips whitespace, commas and colons.
pub(super) struct Tokens<'j>(pub(super) &'j str);

impl<'j> Iterator for Tokens<'j> {
    type Item = &'j str;

    fn next(&mut self) -> Option<&'j str> {
        let bytes = self.0.as_bytes();
        let start = bytes.iter().position(|byte| !is_separator(*byte))?;
        let mut end = start + 1;
        match bytes[start] {
            b'[' | b']' | b'{' | b'}' => {}
            b'"' => {
                while *bytes.get(end)? != b'"' {
                    end += if bytes[end] == b'\\' { 2 } else { 1 };
                }
                end += 1;
            }
            _ => {
                while bytes.get(end).is_some_and(|byte| !ends_literal(*byte)) {
                    end += 1;
                }
            }
        }
        let token = self.0.get(start..end)?;
        self.0 = self.0.get(end..)?;
        Some(token)
    }
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b',' | b':') || byte.is_ascii_whitespace()
}

fn ends_literal(byte: u8) -> bool {
    matches!(byte, b']' | b'}') || is_separator(byte)
}

/// Decodes a string literal. Returns `None` for another token, and for an unpaired surrogate.
pub(super) fn string(token: &str) -> Option<String> {
    serde_json::from_str(token).ok()
}
