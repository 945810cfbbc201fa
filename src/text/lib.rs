//! Reads the text files that users write: values, options, tokens and certificates. The server, the
//! CLI and the Rust SDK all use this crate, so a file means the same to each of them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use zeroize::Zeroizing;

/// An error reading a text file. The message never quotes the file, which may contain a secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("file is larger than {bytes_max} bytes")]
    TooLarge { bytes_max: u64 },
    #[error("line {line} is not UTF-8; save the file as UTF-8")]
    Malformed { line: usize },
    #[error("file is binary, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8")]
    Binary,
}

impl Error {
    /// Returns true if the file doesn't exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// Reads and [decodes](decode) a file of at most `bytes_max` bytes.
pub fn read_file(path: impl AsRef<Path>, bytes_max: u64) -> Result<String, Error> {
    let file = File::open(path)?;
    // A pipe has no size, so `read` checks the limit too.
    if file.metadata()?.len() > bytes_max {
        return Err(Error::TooLarge { bytes_max });
    }
    read(file, bytes_max)
}

/// Reads and [decodes](decode) a stream of at most `bytes_max` bytes.
pub fn read(reader: impl Read, bytes_max: u64) -> Result<String, Error> {
    decode(&read_bytes(reader, bytes_max)?)
}

/// Like [`read_file`], but replaces invalid characters. Only PEM's ASCII blocks have a meaning, and
/// tools write the text between them in any encoding.
pub fn read_pem_file(path: impl AsRef<Path>, bytes_max: u64) -> Result<String, Error> {
    let bytes = read_bytes(File::open(path)?, bytes_max)?;
    Ok(UTF_8.decode(&bytes).0.into_owned())
}

fn read_bytes(reader: impl Read, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>, Error> {
    let mut bytes = Zeroizing::new(Vec::new());
    reader.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(Error::TooLarge { bytes_max });
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    // Other Unicode encodings decode without an error, but with a NUL beside each ASCII character.
    if text.contains('\0') {
        return Err(Error::Binary);
    }
    if is_malformed {
        let lines = text.lines().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER));
        return Err(Error::Malformed { line: lines.count() + 1 });
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\r\n  \"größe\": \"😀\"\r\n}\r\n";

    fn utf16(encode: fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once(0xfeff).chain(TEXT.encode_utf16()).flat_map(encode).collect()
    }

    #[test]
    fn decodes_by_byte_order_mark() {
        let marked = [b"\xef\xbb\xbf", TEXT.as_bytes()].concat();
        for encoded in [TEXT.into(), marked, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(&encoded).unwrap(), TEXT);
        }
    }

    #[test]
    fn rejects_other_encodings() {
        for (bytes, cause) in [
            (&utf16(u16::to_le_bytes)[2..], "UTF-16 without a byte order mark"),
            (b"a: 1\nname: caf\xe9\nb: 2\n", "line 2 is not UTF-8"),
            (b"\xff\xfea", "line 1 is not UTF-8"),
            (b"\xfe\xff\xd8\0", "line 1 is not UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn stops_reading_at_the_limit() {
        assert_eq!(read(&b"12345"[..], 5).unwrap(), "12345");
        let error = read(io::repeat(b'a'), 4).unwrap_err();
        assert_eq!(error.to_string(), "file is larger than 4 bytes");
    }

    #[test]
    fn pem_file_can_have_comments_in_any_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"\xef\xbb\xbf-----BEGIN\nfriendlyName: caf\xe9").unwrap();
        assert!(read_pem_file(&file, 99).unwrap().starts_with("-----BEGIN\n"));
    }

    #[test]
    fn reports_a_missing_file() {
        let directory = tempfile::tempdir().unwrap();
        assert!(read_file(directory.path().join("missing"), 9).unwrap_err().is_not_found());
        assert!(!read_file(directory.path(), 9).unwrap_err().is_not_found());
    }
}
