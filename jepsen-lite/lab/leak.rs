//! Scans logs and raw disk images, including deleted files, for secrets in several encodings.

use std::collections::HashMap;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Seek as _, SeekFrom as Position};
use std::path::Path;

use anyhow::Context as _;
use rustix::fs::SeekFrom;
use rustix::io::Errno;

const CHUNK_BYTES: usize = 1 << 20;
const MATCHES_MAX: usize = 5;
const HEAD_BYTES: usize = 4;
const BLOCK_BYTES: usize = 4_096;

#[derive(Debug)]
pub struct Needles {
    all: Vec<Needle>,
    by_head: HashMap<[u8; HEAD_BYTES], Vec<usize>>,
    /// Indexed by two bytes; true if any needle starts with them. This quickly rules out almost
    /// every position.
    begins: Vec<bool>,
    longest: usize,
}

#[derive(Debug)]
struct Needle {
    encoding: &'static str,
    secret: String,
    bytes: Vec<u8>,
}

impl Needles {
    /// Builds needles for secrets, which must only contain characters that need no escaping.
    pub fn of(secrets: &[String]) -> Self {
        let mut all = Vec::new();
        for secret in secrets {
            let needle = |(encoding, bytes): (&'static str, Vec<u8>)| Needle {
                encoding,
                secret: secret.clone(),
                bytes,
            };
            all.extend(encodings(secret.as_bytes()).into_iter().map(needle));
        }
        let mut by_head: HashMap<_, Vec<usize>> = HashMap::new();
        let mut begins = vec![false; 1 << 16];
        for (index, needle) in all.iter().enumerate() {
            if let Some(head) = needle.bytes.first_chunk() {
                by_head.entry(*head).or_default().push(index);
                begins[usize::from(u16::from_be_bytes([head[0], head[1]]))] = true;
            }
        }
        let longest = all.iter().map(|needle| needle.bytes.len()).max().unwrap_or_default();
        Self { all, by_head, begins, longest }
    }

    /// Searches a file, skipping holes if it is sparse.
    pub fn file(&self, path: &Path) -> anyhow::Result<Vec<String>> {
        self.search(path).with_context(|| format!("failed to scan {}", path.display()))
    }

    fn search(&self, path: &Path) -> anyhow::Result<Vec<String>> {
        let mut file = File::open(path)?;
        let mut matches = Vec::new();
        let mut at = 0;
        loop {
            match rustix::fs::seek(&file, SeekFrom::Data(at)) {
                Ok(data) => at = data,
                Err(Errno::NXIO) => return Ok(matches),
                Err(error) => return Err(error.into()),
            }
            let end = rustix::fs::seek(&file, SeekFrom::Hole(at))?;
            file.seek(Position::Start(at))?;
            let mut tail: Vec<u8> = Vec::new();
            while at < end {
                let chunk_len = usize::try_from(end - at).unwrap_or(usize::MAX).min(CHUNK_BYTES);
                let mut bytes = tail;
                let overlap = bytes.len();
                bytes.resize(overlap + chunk_len, 0);
                match file.read_exact(&mut bytes[overlap..]) {
                    Ok(()) => {}
                    // The file was truncated during the scan.
                    Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(matches),
                    Err(error) => return Err(error.into()),
                }
                for (offset, needle) in self.bytes(&bytes) {
                    if offset + needle.bytes.len() <= overlap {
                        continue;
                    }
                    if matches.len() == MATCHES_MAX {
                        return Ok(matches);
                    }
                    let offset = at + offset as u64 - overlap as u64;
                    matches.push(format!(
                        "{} at byte {offset} of {}, as {}",
                        needle.secret,
                        path.display(),
                        needle.encoding
                    ));
                }
                at += chunk_len as u64;
                // A needle may span two chunks.
                let rest = self.longest.saturating_sub(1).min(bytes.len());
                tail = bytes.split_off(bytes.len() - rest);
            }
        }
    }

    /// Returns each match and its offset. The harness is built without optimization and scans whole
    /// disks, so the loop over the bytes avoids iterators and function calls.
    fn bytes(&self, bytes: &[u8]) -> Vec<(usize, &Needle)> {
        let begins = self.begins.as_slice();
        let mut matches = Vec::new();
        for start in (0..bytes.len()).step_by(BLOCK_BYTES) {
            // A needle can start with one zero, so the byte after the block must be zero too.
            if bytes[start..].starts_with(&[0; BLOCK_BYTES + 1]) {
                continue;
            }
            let end = (start + BLOCK_BYTES).min(bytes.len() - 1);
            let mut at = start;
            while at < end {
                if begins[(bytes[at] as usize) << 8 | bytes[at + 1] as usize] {
                    matches.extend(self.at_start_of(&bytes[at..]).map(|needle| (at, needle)));
                }
                at += 1;
            }
        }
        matches
    }

    fn at_start_of(&self, bytes: &[u8]) -> impl Iterator<Item = &Needle> {
        let candidates = bytes.first_chunk().and_then(|head| self.by_head.get(head));
        let needles = candidates.into_iter().flatten().map(|index| &self.all[*index]);
        needles.filter(move |needle| bytes.starts_with(&needle.bytes))
    }
}

/// Returns the encoded forms of a secret. Letters and digits are not escaped in JSON, URLs or
/// `Debug` output, so the plaintext form covers those.
fn encodings(secret: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let hex = |upper: bool, before: &str| {
        let digits = secret.iter().map(|byte| {
            if upper { format!("{before}{byte:02X}") } else { format!("{before}{byte:02x}") }
        });
        digits.collect::<String>().into_bytes()
    };
    let units = |to: fn(u16) -> [u8; 2]| -> Vec<u8> {
        secret.iter().flat_map(|byte| to(u16::from(*byte))).collect()
    };
    let list: Vec<String> = secret.iter().map(u8::to_string).collect();
    let mut encodings = vec![
        ("plaintext", secret.to_vec()),
        ("hex", hex(false, "")),
        ("upper-case hex", hex(true, "")),
        ("escaped JSON", hex(false, "\\u00")),
        ("upper-case escaped JSON", hex(true, "\\u00")),
        ("percent-encoding", hex(true, "%")),
        ("UTF-16", units(u16::to_le_bytes)),
        ("big-endian UTF-16", units(u16::to_be_bytes)),
        ("a byte array", list.join(", ").into_bytes()),
    ];
    for before in 0..3 {
        encodings.push(("base64", base64(secret, before)));
    }
    encodings
}

/// Base64-encodes a secret as if `before` bytes preceded it, omitting the characters that depend on
/// adjacent bytes.
fn base64(secret: &[u8], before: usize) -> Vec<u8> {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let bits: Vec<u8> = std::iter::repeat_n(&0u8, before)
        .chain(secret)
        .flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1))
        .collect();
    let digits = bits.chunks_exact(6).map(|six| {
        let value = six.iter().fold(0usize, |value, bit| value << 1 | usize::from(*bit));
        DIGITS[value]
    });
    digits.skip((before * 8).div_ceil(6)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    const SECRET: &str = "q7Gm2ZxVb0Kd8LtR5wYs1NcP";

    fn scan(bytes: &[u8]) -> Vec<String> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        Needles::of(&["another-0123456789".to_owned(), SECRET.to_owned()])
            .file(file.path())
            .unwrap()
    }

    #[test]
    fn finds_every_encoding() {
        assert!(scan(format!("\"{SECRET}:1.1\"").as_bytes())[0].ends_with("as plaintext"));
        assert_eq!(scan(&SECRET.as_bytes()[1..]), Vec::<String>::new());
        for (text, encoding) in [
            ("x7137476d325a785662304b64384c745235775973314e6350".to_owned(), "hex"),
            ("7137476D325A785662304B64384C745235775973314E6350x".to_owned(), "upper-case hex"),
            (SECRET.bytes().map(|byte| format!("\\u{byte:04x}")).collect(), "escaped JSON"),
            (SECRET.bytes().map(|byte| format!("%{byte:02X}")).collect(), "percent-encoding"),
            // Output of `printf 'q7Gm…' | base64` with zero, one and two leading bytes.
            ("cTdHbTJaeFZiMEtkOEx0UjV3WXMxTmNQ".to_owned(), "base64"),
            ("eHE3R20yWnhWYjBLZDhMdFI1d1lzMU5jUA==".to_owned(), "base64"),
            ("eHhxN0dtMlp4VmIwS2Q4THRSNXdZczFOY1A=".to_owned(), "base64"),
            (
                "[113, 55, 71, 109, 50, 90, 120, 86, 98, 48, 75, 100, 56, 76, 116, 82, 53, 119, 89, 115, 49, 78, 99, 80]"
                    .to_owned(),
                "a byte array",
            ),
        ] {
            let matches = scan(text.as_bytes());
            assert!(matches[0].ends_with(&format!("as {encoding}")), "{text}: {matches:?}");
        }
        let little: Vec<u8> = SECRET.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(scan(&little)[0].ends_with("UTF-16"));
        let big: Vec<u8> = SECRET.encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert!(scan(&big)[0].ends_with("big-endian UTF-16"));
    }

    #[test]
    fn finds_secret_across_chunks_and_after_hole() {
        for before in [0, 1, 5, SECRET.len(), 300] {
            let mut bytes = vec![b'.'; CHUNK_BYTES - before];
            bytes.extend(SECRET.as_bytes());
            bytes.resize(2 * CHUNK_BYTES, b'.');
            assert_eq!(scan(&bytes).len(), 1, "{before}");
        }
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.as_file_mut().set_len(1 << 30).unwrap();
        file.seek(Position::Start(1 << 29)).unwrap();
        file.write_all(SECRET.as_bytes()).unwrap();
        let matches = Needles::of(&[SECRET.to_owned()]).file(file.path()).unwrap();
        assert!(matches[0].contains(&format!("byte {} of", 1u64 << 29)), "{matches:?}");
    }

    #[test]
    fn has_no_false_positives() {
        assert_eq!(scan(b""), Vec::<String>::new());
        assert_eq!(scan(SECRET.to_lowercase().as_bytes()), Vec::<String>::new());
    }

    #[test]
    fn finds_secret_that_starts_in_a_block_of_zeros() {
        let mut bytes = vec![0; 2 * BLOCK_BYTES - 1];
        bytes.extend(SECRET.encode_utf16().flat_map(u16::to_be_bytes));
        assert!(scan(&bytes)[0].ends_with("big-endian UTF-16"));
    }
}
