//! Format constants, size limits and checksums shared by the reader and the writer.

use sha2::{Digest as _, Sha256};

/// The magic bytes at the start of every backup file.
pub(crate) const MAGIC: &[u8; 15] = b"LLMCONF-BACKUP\n";
/// The uncompressed format, which every release reads.
pub const FORMAT: u32 = 1;
/// The newest format, which compresses each block.
pub const COMPRESSED_FORMAT: u32 = 2;
/// The maximum manifest size in bytes.
pub const MANIFEST_BYTES_MAX: usize = 1 << 20;
/// The target block size. A block is flushed once it reaches this many bytes.
pub const BLOCK_BYTES: usize = 1 << 20;
/// The maximum key size in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;
/// The maximum value size in bytes.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

/// The size of a pair's header, which contains the key length and the value length.
pub(crate) const PAIR_HEAD_BYTES: usize = 8;
/// The maximum block size: an almost full block plus the largest possible pair.
pub(crate) const BLOCK_BYTES_MAX: usize =
    BLOCK_BYTES + PAIR_HEAD_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX;

/// The tag byte that starts a block.
pub(crate) const BLOCK: u8 = 1;
/// The tag byte that starts the trailer.
pub(crate) const END: u8 = 2;

/// Running checksums: a CRC-32 of the current section and a SHA-256 of the whole stream.
pub(crate) struct Checksums {
    crc: crc32fast::Hasher,
    sha: Sha256,
    pub(crate) bytes: u64,
}

impl Checksums {
    pub(crate) fn new() -> Self {
        Self { crc: crc32fast::Hasher::new(), sha: Sha256::new(), bytes: 0 }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.crc.update(bytes);
        self.sha.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    /// Returns the CRC of the bytes seen since the last call, and resets it.
    pub(crate) fn take_crc(&mut self) -> u32 {
        std::mem::replace(&mut self.crc, crc32fast::Hasher::new()).finalize()
    }

    pub(crate) fn digest(&self) -> [u8; 32] {
        self.sha.clone().finalize().into()
    }
}
