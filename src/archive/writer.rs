//! A streaming backup writer that keeps one block in memory at a time.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::DeflateEncoder;

use crate::error::ArchiveError;
use crate::format::{
    BLOCK, BLOCK_BYTES, COMPRESSED_FORMAT, Checksums, END, FORMAT, KEY_BYTES_MAX, MAGIC,
    MANIFEST_BYTES_MAX, PAIR_HEAD_BYTES, VALUE_BYTES_MAX,
};
use crate::manifest::{Manifest, Summary};

/// A backup writer. Readers reject the output unless [`Writer::finish`] is called.
pub struct Writer<W: Write> {
    out: W,
    sums: Checksums,
    manifest: Manifest,
    format: u32,
    block: Vec<u8>,
    last_key: Option<Vec<u8>>,
    pairs: u64,
    pair_bytes: u64,
}

impl<W: Write> std::fmt::Debug for Writer<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").field("pairs", &self.pairs).finish_non_exhaustive()
    }
}

impl<W: Write> Writer<W> {
    /// Starts a backup by writing the header. Writes are batched, so `out` doesn't need to be
    /// buffered.
    ///
    /// # Errors
    /// Returns an error if the write fails or the manifest is too large.
    pub fn new(out: W, manifest: &Manifest) -> Result<Self, ArchiveError> {
        Self::start(out, manifest, FORMAT)
    }

    /// Like [`Self::new`], but writes [`COMPRESSED_FORMAT`].
    ///
    /// # Errors
    /// See [`Self::new`].
    pub fn compressed(out: W, manifest: &Manifest) -> Result<Self, ArchiveError> {
        Self::start(out, manifest, COMPRESSED_FORMAT)
    }

    fn start(out: W, manifest: &Manifest, format: u32) -> Result<Self, ArchiveError> {
        let text = serde_json::to_vec(manifest).map_err(|error| {
            ArchiveError::InvalidInput(format!("failed to encode manifest: {error}"))
        })?;
        let length = checked_length("manifest", text.len(), MANIFEST_BYTES_MAX)?;
        let mut writer = Self {
            out,
            sums: Checksums::new(),
            manifest: manifest.clone(),
            format,
            block: Vec::with_capacity(BLOCK_BYTES + 1024),
            last_key: None,
            pairs: 0,
            pair_bytes: 0,
        };
        let mut head = Vec::with_capacity(MAGIC.len() + 12 + text.len());
        head.extend_from_slice(MAGIC);
        head.extend_from_slice(&format.to_le_bytes());
        head.extend_from_slice(&length.to_le_bytes());
        head.extend_from_slice(&text);
        writer.put(&head)?;
        writer.put_crc()?;
        Ok(writer)
    }

    /// Appends a pair. Keys must be added in strictly ascending order.
    ///
    /// # Errors
    /// Returns an error if the write fails, or if the pair is out of order or too large.
    pub fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), ArchiveError> {
        let key_length = checked_length("key", key.len(), KEY_BYTES_MAX)?;
        let value_length = checked_length("value", value.len(), VALUE_BYTES_MAX)?;
        if self.last_key.as_deref().is_some_and(|last| key <= last) {
            return Err(ArchiveError::InvalidInput(format!("key {key:02x?} is out of order")));
        }
        let last = self.last_key.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        self.block.extend_from_slice(&key_length.to_le_bytes());
        self.block.extend_from_slice(&value_length.to_le_bytes());
        self.block.extend_from_slice(key);
        self.block.extend_from_slice(value);
        self.pairs += 1;
        self.pair_bytes += (key.len() + value.len()) as u64;
        if self.block.len() >= BLOCK_BYTES { self.flush_block() } else { Ok(()) }
    }

    /// Writes the trailer and flushes `out`. The caller is responsible for syncing the file.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    pub fn finish(mut self) -> Result<Summary, ArchiveError> {
        self.flush_block()?;
        let mut end = vec![END];
        end.extend_from_slice(&self.pairs.to_le_bytes());
        end.extend_from_slice(&self.pair_bytes.to_le_bytes());
        self.put(&end)?;
        let digest = self.sums.digest();
        self.put(&digest)?;
        self.out.flush()?;
        Ok(Summary {
            manifest: self.manifest,
            format: self.format,
            pairs: self.pairs,
            file_bytes: self.sums.bytes,
            digest,
        })
    }

    fn flush_block(&mut self) -> Result<(), ArchiveError> {
        if self.block.is_empty() {
            return Ok(());
        }
        let block = std::mem::take(&mut self.block);
        let stored = if self.format == COMPRESSED_FORMAT { &compress(&block)? } else { &block };
        let length = u32::try_from(stored.len())
            .map_err(|_| ArchiveError::InvalidInput("block is too large".into()))?;
        self.put(&[BLOCK])?;
        self.put(&length.to_le_bytes())?;
        self.put(stored)?;
        self.put_crc()?;
        // Compressed blocks can be so small that a client would time out before a buffer fills.
        self.out.flush()?;
        self.block = block;
        self.block.clear();
        // Release the extra capacity left behind by an unusually large pair.
        self.block.shrink_to(BLOCK_BYTES + PAIR_HEAD_BYTES + KEY_BYTES_MAX);
        Ok(())
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        self.out.write_all(bytes)?;
        self.sums.update(bytes);
        Ok(())
    }

    fn put_crc(&mut self) -> Result<(), ArchiveError> {
        let crc = self.sums.take_crc();
        self.put(&crc.to_le_bytes())?;
        // Exclude the stored CRC from the next section's CRC.
        self.sums.take_crc();
        Ok(())
    }
}

pub(crate) fn compress(block: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(block)?;
    encoder.finish()
}

fn checked_length(what: &str, length: usize, max: usize) -> Result<u32, ArchiveError> {
    let fits = u32::try_from(length).ok().filter(|_| length <= max);
    fits.ok_or_else(|| {
        ArchiveError::InvalidInput(format!("{what} is too large: {length} bytes (maximum {max})"))
    })
}
