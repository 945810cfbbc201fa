//! A streaming backup reader that validates its input and keeps one block in memory at a time.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use flate2::bufread::DeflateDecoder;

use crate::error::ArchiveError;
use crate::format::{
    BLOCK, BLOCK_BYTES_MAX, COMPRESSED_FORMAT, Checksums, END, FORMAT, KEY_BYTES_MAX, MAGIC,
    MANIFEST_BYTES_MAX, PAIR_HEAD_BYTES, VALUE_BYTES_MAX,
};
use crate::manifest::{Manifest, Summary};

/// Buffers grow in steps of this size as data arrives, so a corrupt length can't trigger a huge
/// allocation.
const STEP_BYTES: usize = 64 << 10;

/// A key-value pair in a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pair<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
}

/// A backup reader. Each block is verified before its pairs are returned, but the file checksum is
/// only verified at the end. Call [`verify`] before acting on the data.
pub struct Reader<R: Read> {
    source: Source<R>,
    manifest: Manifest,
    format: u32,
    block: Vec<u8>,
    /// The offset of the next pair in `block`.
    position: usize,
    last_key: Option<Vec<u8>>,
    pairs: u64,
    pair_bytes: u64,
    summary: Option<Summary>,
}

impl<R: Read> std::fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("manifest", &self.manifest).finish_non_exhaustive()
    }
}

/// Reads and verifies an entire backup file.
///
/// # Errors
/// See [`ArchiveError`]. The message doesn't include the path.
pub fn verify(path: &Path) -> Result<Summary, ArchiveError> {
    let (_, mut reader) = Reader::open(BufReader::new(File::open(path)?))?;
    while reader.next_pair()?.is_some() {}
    reader.into_summary()
}

impl<R: Read> Reader<R> {
    /// Reads the backup header and manifest. `input` should be buffered.
    ///
    /// # Errors
    /// See [`ArchiveError`].
    pub fn open(input: R) -> Result<(Manifest, Self), ArchiveError> {
        let mut source = Source { input, sums: Checksums::new() };
        source.magic()?;
        let format = source.u32()?;
        match format {
            FORMAT | COMPRESSED_FORMAT => {}
            0 => return Err(source.corrupt("invalid format version 0")),
            format => return Err(ArchiveError::Newer { format }),
        }
        let length = source.u32()? as usize;
        if length > MANIFEST_BYTES_MAX {
            return Err(source.corrupt("manifest is too large"));
        }
        let mut text = Vec::new();
        source.append(&mut text, length)?;
        source.check_crc("manifest")?;
        let manifest: Manifest = serde_json::from_slice(&text)
            .map_err(|error| source.corrupt(&format!("invalid manifest: {error}")))?;
        let reader = Self {
            source,
            manifest: manifest.clone(),
            format,
            block: Vec::new(),
            position: 0,
            last_key: None,
            pairs: 0,
            pair_bytes: 0,
            summary: None,
        };
        Ok((manifest, reader))
    }

    /// Returns the next pair in key order, or `None` once the whole file has been read and
    /// verified.
    ///
    /// # Errors
    /// See [`ArchiveError`].
    pub fn next_pair(&mut self) -> Result<Option<Pair<'_>>, ArchiveError> {
        if self.position == self.block.len() && !self.next_block()? {
            return Ok(None);
        }
        let rest = &self.block[self.position..];
        let Some((pair, length)) = split_pair(rest) else {
            return Err(self.source.corrupt("invalid key or value length"));
        };
        if self.last_key.as_deref().is_some_and(|last| pair.key <= last) {
            return Err(self.source.corrupt("keys are out of order"));
        }
        let last = self.last_key.get_or_insert_default();
        last.clear();
        last.extend_from_slice(pair.key);
        self.position += length;
        self.pairs += 1;
        self.pair_bytes += (pair.key.len() + pair.value.len()) as u64;
        Ok(Some(pair))
    }

    /// Returns the file summary. Call this after [`Self::next_pair`] has returned `None`.
    ///
    /// # Errors
    /// Returns an error if the file hasn't been read to the end.
    pub fn into_summary(self) -> Result<Summary, ArchiveError> {
        self.summary.ok_or(ArchiveError::Truncated { bytes: self.source.sums.bytes })
    }

    /// Loads the next block. Returns false at the end of the file.
    fn next_block(&mut self) -> Result<bool, ArchiveError> {
        if self.summary.is_some() {
            return Ok(false);
        }
        let mut kind = [0];
        self.source.fill(&mut kind)?;
        match kind[0] {
            BLOCK => {}
            END => return self.read_trailer().map(|()| false),
            _ => return Err(self.source.corrupt("invalid block tag")),
        }
        let length = self.source.u32()? as usize;
        let is_compressed = self.format == COMPRESSED_FORMAT;
        // Compression makes random data slightly larger.
        let overhead = if is_compressed { BLOCK_BYTES_MAX / 8 } else { 0 };
        if length == 0 || length > BLOCK_BYTES_MAX + overhead {
            return Err(self.source.corrupt("invalid block length"));
        }
        self.position = 0;
        self.block.clear();
        self.block.shrink_to(2 * crate::format::BLOCK_BYTES);
        self.source.append(&mut self.block, length)?;
        self.source.check_crc("block")?;
        if is_compressed {
            let pairs = decompress(&self.block);
            self.block = pairs.ok_or_else(|| self.source.corrupt("invalid compressed block"))?;
        }
        Ok(true)
    }

    fn read_trailer(&mut self) -> Result<(), ArchiveError> {
        let (pairs, pair_bytes) = (self.source.u64()?, self.source.u64()?);
        let digest = self.source.sums.digest();
        let mut checksum = [0; 32];
        self.source.fill(&mut checksum)?;
        if checksum != digest {
            return Err(self.source.corrupt("file checksum mismatch"));
        }
        if (pairs, pair_bytes) != (self.pairs, self.pair_bytes) {
            return Err(self.source.corrupt("pair count or size mismatch"));
        }
        if !self.source.is_at_end()? {
            return Err(self.source.corrupt("unexpected trailing data"));
        }
        self.summary = Some(Summary {
            manifest: self.manifest.clone(),
            format: self.format,
            pairs,
            file_bytes: self.source.sums.bytes,
            digest,
        });
        Ok(())
    }
}

fn decompress(mut block: &[u8]) -> Option<Vec<u8>> {
    let mut pairs = Vec::new();
    DeflateDecoder::new(&mut block)
        .take(BLOCK_BYTES_MAX as u64 + 1)
        .read_to_end(&mut pairs)
        .ok()?;
    (block.is_empty() && pairs.len() <= BLOCK_BYTES_MAX).then_some(pairs)
}

/// Decodes the pair at the start of `rest` and returns it with its encoded length.
fn split_pair(rest: &[u8]) -> Option<(Pair<'_>, usize)> {
    let (head, rest) = rest.split_first_chunk::<PAIR_HEAD_BYTES>()?;
    let number = |at: usize| -> Option<usize> {
        usize::try_from(u32::from_le_bytes(head.get(at..at + 4)?.try_into().ok()?)).ok()
    };
    let (key_length, value_length) = (number(0)?, number(4)?);
    if key_length > KEY_BYTES_MAX || value_length > VALUE_BYTES_MAX {
        return None;
    }
    let (key, rest) = rest.split_at_checked(key_length)?;
    let (value, _) = rest.split_at_checked(value_length)?;
    Some((Pair { key, value }, PAIR_HEAD_BYTES + key_length + value_length))
}

/// A reader that checksums all bytes read through it.
struct Source<R: Read> {
    input: R,
    sums: Checksums,
}

impl<R: Read> Source<R> {
    fn magic(&mut self) -> Result<(), ArchiveError> {
        let mut magic = [0; MAGIC.len()];
        let read = self.read_up_to(&mut magic)?;
        if magic[..read] != MAGIC[..read] || read == 0 {
            return Err(ArchiveError::NotABackup);
        }
        self.sums.update(&magic[..read]);
        if read < MAGIC.len() { Err(self.truncated()) } else { Ok(()) }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), ArchiveError> {
        let read = self.read_up_to(buffer)?;
        self.sums.update(&buffer[..read]);
        if read < buffer.len() { Err(self.truncated()) } else { Ok(()) }
    }

    fn append(&mut self, target: &mut Vec<u8>, length: usize) -> Result<(), ArchiveError> {
        let mut remaining = length;
        while remaining > 0 {
            let from = target.len();
            let step = remaining.min(STEP_BYTES);
            target.resize(from + step, 0);
            self.fill(&mut target[from..])?;
            remaining -= step;
        }
        Ok(())
    }

    fn u32(&mut self) -> Result<u32, ArchiveError> {
        let mut bytes = [0; 4];
        self.fill(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    fn u64(&mut self) -> Result<u64, ArchiveError> {
        let mut bytes = [0; 8];
        self.fill(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    fn check_crc(&mut self, what: &str) -> Result<(), ArchiveError> {
        let crc = self.sums.take_crc();
        let trailer = self.u32()?;
        // Exclude the stored CRC from the next section's CRC.
        self.sums.take_crc();
        if trailer == crc {
            Ok(())
        } else {
            Err(self.corrupt(&format!("{what} checksum mismatch")))
        }
    }

    fn is_at_end(&mut self) -> Result<bool, ArchiveError> {
        Ok(self.read_up_to(&mut [0])? == 0)
    }

    fn read_up_to(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut length = 0;
        while length < buffer.len() {
            match self.input.read(&mut buffer[length..]) {
                Ok(0) => break,
                Ok(read) => length += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(length)
    }

    fn truncated(&self) -> ArchiveError {
        ArchiveError::Truncated { bytes: self.sums.bytes }
    }

    fn corrupt(&self, what: &str) -> ArchiveError {
        ArchiveError::Corrupt { offset: self.sums.bytes, what: what.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writer::compress;

    #[test]
    fn decompression_rejects_oversized_and_malformed_blocks() {
        let zeros = |length| compress(&vec![0; length]).unwrap();
        assert_eq!(decompress(&zeros(BLOCK_BYTES_MAX)).unwrap().len(), BLOCK_BYTES_MAX);
        for block in [zeros(BLOCK_BYTES_MAX + 1), zeros(9).repeat(2), vec![0xff; 9]] {
            assert!(decompress(&block).is_none());
        }
    }
}
