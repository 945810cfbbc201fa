//! Decodes the bytes of a file.

use anyhow::{Context as _, bail};
use llm_config_values::json::RawValue;

/// Decodes UTF-8, or UTF-16 if the input has a byte order mark.
pub fn decode(bytes: &[u8]) -> anyhow::Result<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = bytes.as_chunks();
        let text: Result<String, _> =
            char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect();
        text.ok().filter(|_| odd.is_empty()).context("invalid UTF-16")
    };
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            bail!("UTF-32 is not supported; save the file as UTF-8")
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        bytes if bytes.contains(&0) => {
            bail!("file is binary, or UTF-16 without a byte order mark; save it as UTF-8")
        }
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => match str::from_utf8(rest) {
            Ok(text) => Ok(text.to_owned()),
            Err(error) => {
                let read = rest.split_at(error.valid_up_to()).0;
                let line = read.iter().filter(|byte| **byte == b'\n').count() + 1;
                bail!("line {line} is not UTF-8; save the file as UTF-8")
            }
        },
    }
}

/// Validates `text` as JSON and returns it as a raw value.
pub fn json(text: &str) -> anyhow::Result<&RawValue> {
    serde_json::from_str(text).map_err(|error| anyhow::anyhow!("invalid JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_by_byte_order_mark() {
        let text = "{\r\n  \"größe\": \"😀\"\r\n}\r\n";
        let units: Vec<u16> = std::iter::once(0xfeff).chain(text.encode_utf16()).collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for encoded in [[b"\xef\xbb\xbf", text.as_bytes()].concat(), little.clone(), big] {
            assert_eq!(decode(&encoded).unwrap(), text);
        }
        for (bad, cause) in [
            (&little[2..], "UTF-16 without a byte order mark"),
            (b"a: 1\nname: caf\xe9\n", "line 2"),
            (b"\xff\xfea", "invalid UTF-16"),
            (b"\xfe\xff\xd8\0", "invalid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            let result = decode(bad);
            assert!(result.is_err_and(|error| error.to_string().contains(cause)), "{bad:?}");
        }
    }
}
