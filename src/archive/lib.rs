//! The backup file format: a complete, sorted and checksummed snapshot of the store.
//!
//! ```text
//! magic         "LLMCONF-BACKUP\n"
//! format        u32
//! length        u32, followed by the JSON manifest
//! checksum      u32, CRC-32 of everything before it
//! block         01, length u32, pairs (key length u32, value length u32, key, value), CRC-32 of the block
//!  …
//! end           02, pair count u64, total key and value bytes u64, SHA-256 of everything before it
//! ```
//!
//! Integers are little-endian. Keys are unique and in ascending order. Trailing data is not
//! allowed. In format 2, each block's pairs are a raw DEFLATE stream, and the block's length and
//! checksum describe the compressed bytes.
//!
//! Callers should read a file in two passes: first with [`verify`], so that data from a truncated
//! or corrupt file is never used, and then with [`Reader`]. Only [`verify_restorable`] interprets
//! keys and values, so an older CLI can still copy a newer cluster's backups.
#![forbid(unsafe_code)]
#![deny(missing_docs, clippy::unwrap_used, clippy::expect_used)]

mod error;
mod format;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod manifest;
mod reader;
mod restorable;
mod writer;

pub use error::ArchiveError;
pub use format::{
    BLOCK_BYTES, COMPRESSED_FORMAT, FORMAT, KEY_BYTES_MAX, MANIFEST_BYTES_MAX, VALUE_BYTES_MAX,
};
pub use manifest::{Manifest, Summary};
pub use reader::{Pair, Reader, verify};
pub use restorable::{check_restorable, verify_restorable};
pub use writer::Writer;
