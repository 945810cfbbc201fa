//! Log segment files. Each batch is appended to the newest segment and fsynced. Purging deletes
//! whole segments.
//!
//! ```text
//! file     "llmclog", format, batches
//! batch    payload length, length checksum, changes (the payload), payload checksum
//! change   kind, followed by length-prefixed parts
//! ```
//!
//! Integers are little-endian. Checksums are CRC-32C with the high bit set. The first batch in a
//! segment records the segment's number and the length of the previous segment. It also repeats the
//! vote and log positions, so that older segments can be deleted. Zeros after the last batch are
//! preallocated space.
//!
//! A power loss can leave the last batch torn. That batch was never acknowledged, so it is safe to
//! truncate. Any other incomplete batch is treated as corruption.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use crc32c::crc32c;
use parking_lot::{Mutex, RwLock};

use super::directory::{Directory, IDENTITY, sync_dir, with_path};
use super::engine::{Engine, Op, Visit};
use super::keys;
use crate::error::corruption_error;
use crate::format::{NewerFormat, SEGMENT_FORMAT};
use crate::platform::fs::{File, OpenOptions};
use crate::platform::os::unix::fs::FileExt as _;
use crate::platform::{self, fs};
use crate::status::EngineStats;

pub(super) const EXTENSION: &str = "segment";
const MAGIC: &[u8; 7] = b"llmclog";
/// The size of the file header, which consists of the magic bytes and the format version.
const HEADER_BYTES: usize = MAGIC.len() + 1;
/// The sizes of the fields before and after a batch's payload.
const PREFIX_BYTES: usize = 8;
const SUFFIX_BYTES: usize = 4;
/// The size at which a segment is rotated. Tests use a small size to exercise rotation.
const FILE_BYTES: u64 = if cfg!(any(test, feature = "simulation")) { 4 << 10 } else { 8 << 20 };
/// The number of bytes to preallocate at a time. An fsync is faster when the file size doesn't
/// change.
const RESERVED_BYTES: u64 = FILE_BYTES / 8;
/// The maximum buffer capacity to retain between batches.
const BUFFER_BYTES: usize = 256 << 10;
/// The read buffer size for scans.
const SCAN_BYTES: usize = 64 << 10;
/// The unit of atomic disk writes.
pub(super) const SECTOR_BYTES: u64 = 512;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const DELETE_RANGE: u8 = 3;

/// The location of an entry within the segment files.
#[derive(Debug, Clone, Copy)]
struct Span {
    file: u32,
    length: u32,
    at: u64,
}

/// An in-memory index over all segment files.
#[derive(Default)]
struct Index {
    files: BTreeMap<u32, Arc<File>>,
    entries: BTreeMap<u64, Span>,
    entry_bytes: u64,
    /// Records other than entries, namely the vote and log positions.
    metadata: BTreeMap<Bytes, Bytes>,
}

/// A cursor that yields the length-prefixed parts of a payload along with their offsets.
struct Parts<'b> {
    bytes: &'b [u8],
    at: usize,
}

impl<'b> Parts<'b> {
    fn next(&mut self) -> Option<(usize, &'b [u8])> {
        let length = number(self.bytes.get(self.at..)?)? as usize;
        let begin = self.at + 4;
        let part = self.bytes.get(begin..begin.checked_add(length)?)?;
        self.at = begin + length;
        Some((begin, part))
    }
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
}

/// Reads from `offset` until `block` is full or the end of the file is reached.
pub(super) fn fill(file: &File, block: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut length = 0;
    while length < block.len() {
        match file.read_at(&mut block[length..], offset + length as u64)? {
            0 => break,
            read => length += read,
        }
    }
    Ok(length)
}

pub(super) fn is_empty(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Returns whether any sector of the fragment at `start` is all zeros, which indicates that it was
/// never written.
pub(super) fn has_empty_sector(fragment: &[u8], start: u64) -> bool {
    let end = start + fragment.len() as u64;
    let sectors = start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
    sectors.into_iter().any(|sector| {
        let part: Range<u64> =
            (sector * SECTOR_BYTES).max(start)..((sector + 1) * SECTOR_BYTES).min(end);
        // The casts are lossless because both values are offsets into `fragment`.
        is_empty(&fragment[(part.start - start) as usize..(part.end - start) as usize])
    })
}

/// Computes a checksum whose last byte is never zero, so a batch ending in a zero byte must be
/// incomplete.
fn checksum(bytes: &[u8]) -> u32 {
    crc32c(bytes) | 1 << 31
}

/// Returns the length of the batch at the start of `bytes`, or `None` if its length field is
/// corrupt.
fn batch_length(bytes: &[u8]) -> Option<usize> {
    let (length, sum) = bytes.get(..PREFIX_BYTES)?.split_at(4);
    let is_valid = number(sum)? == checksum(length);
    is_valid.then_some(PREFIX_BYTES + number(length)? as usize + SUFFIX_BYTES)
}

/// Returns the payload of the batch at the start of `bytes`, if the batch is intact.
fn intact_changes(bytes: &[u8]) -> Option<&[u8]> {
    let batch = bytes.get(PREFIX_BYTES..batch_length(bytes)?)?;
    let (changes, sum) = batch.split_at(batch.len() - SUFFIX_BYTES);
    (number(sum)? == checksum(changes)).then_some(changes)
}

/// Returns whether an incomplete batch is a torn write, meaning that part of it was never written
/// and no intact batch follows it.
fn is_torn(rest: &[u8], start: u64) -> bool {
    let batch = rest.get(..batch_length(rest).unwrap_or(PREFIX_BYTES));
    let missing = batch.is_none_or(|batch| batch.ends_with(&[0]) || has_empty_sector(batch, start));
    missing && (1..rest.len()).all(|at| intact_changes(&rest[at..]).is_none())
}

impl Index {
    /// Applies the changes stored at offset `at` of a segment. Returns `None` if they are malformed
    /// or unsupported.
    fn apply(&mut self, file: u32, at: u64, changes: &[u8]) -> Option<()> {
        let mut parts = Parts { bytes: changes, at: 0 };
        while let Some(kind) = changes.get(parts.at) {
            parts.at += 1;
            let (_, key) = parts.next()?;
            match *kind {
                PUT => {
                    let (begin, value) = parts.next()?;
                    if let Some(entry) = keys::index(key) {
                        self.remove(entry);
                        let length = u32::try_from(value.len()).ok()?;
                        self.entries.insert(entry, Span { file, length, at: at + begin as u64 });
                        self.entry_bytes += u64::from(length);
                    } else {
                        self.metadata
                            .insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                    }
                }
                DELETE => self.remove(keys::index(key)?),
                DELETE_RANGE => {
                    let (from, to) = (keys::index(key)?, keys::index(parts.next()?.1)?);
                    while let Some((entry, _)) = self.entries.range(from..to.max(from)).next() {
                        self.remove(*entry);
                    }
                }
                _ => return None,
            }
        }
        Some(())
    }

    fn remove(&mut self, entry: u64) {
        let length = self.entries.remove(&entry).map_or(0, |span| span.length);
        self.entry_bytes -= u64::from(length);
    }

    /// Builds the first batch of a new segment. `previous` is the length of the previous segment.
    fn first_batch(&self, number: u32, previous: u64) -> Vec<Op> {
        let metadata = self.metadata.iter().filter(|(key, _)| **key != keys::FILE);
        let ops = metadata.map(|(key, value)| Op::Put(key.clone(), value.clone()));
        let file = [&number.to_le_bytes()[..], &previous.to_le_bytes()].concat();
        ops.chain([Op::Put(keys::FILE, file.into())]).collect()
    }

    /// Returns whether the most recently replayed segment recorded the expected segment number and
    /// previous segment length.
    fn follows(&self, number: u32, previous: Option<u64>) -> bool {
        let file = self.metadata.get(&keys::FILE).and_then(|file| file.split_first_chunk::<4>());
        file.is_some_and(|(stored_number, length)| {
            u32::from_le_bytes(*stored_number) == number
                && previous.is_none_or(|previous| length == previous.to_le_bytes())
        })
    }

    /// Adds a segment to the index and returns the byte range of its last intact batch. The range
    /// of the first batch includes the file header.
    fn replay(&mut self, number: u32, content: &[u8]) -> io::Result<Range<usize>> {
        let is_torn_at = |at: usize| is_torn(&content[at..], at as u64);
        match content.split_at_checked(HEADER_BYTES) {
            Some((header, _)) if header.starts_with(MAGIC) && header[MAGIC.len()] > 0 => {
                let format = header[MAGIC.len()].into();
                NewerFormat::check("a log segment", format, SEGMENT_FORMAT.into())?;
            }
            _ if is_torn_at(0) => return Ok(0..0),
            _ => return Err(corruption_error("not a log segment file")),
        }
        let (mut last, mut at) = (0..0, HEADER_BYTES);
        while let Some(changes) = intact_changes(&content[at..]) {
            let begin = at + PREFIX_BYTES;
            self.apply(number, begin as u64, changes).ok_or_else(|| {
                corruption_error(format!("failed to decode batch at offset {at}"))
            })?;
            let end = begin + changes.len() + SUFFIX_BYTES;
            last = if at == HEADER_BYTES { 0..end } else { at..end };
            at = end;
        }
        if !is_empty(&content[at..]) && !is_torn_at(at) {
            return Err(corruption_error(format!("corrupt batch at offset {at}")));
        }
        Ok(last)
    }

    /// Removes and returns the segments that precede the first remaining entry.
    fn take_obsolete_files(&mut self, newest: u32) -> BTreeMap<u32, Arc<File>> {
        let first = self.entries.first_key_value().map_or(newest, |(_, span)| span.file);
        let remaining = self.files.split_off(&first);
        std::mem::replace(&mut self.files, remaining)
    }
}

/// The newest segment, which receives appends.
struct Tail {
    number: u32,
    file: Arc<File>,
    length: u64,
    /// The file is preallocated up to this offset.
    reserved: u64,
    /// The encoded form of the last batch written.
    batch: Vec<u8>,
}

impl Tail {
    /// Opens a segment and truncates everything after its last intact batch.
    fn open(dir: &Path, Newest { number, begin, batch }: &Newest) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path(dir, *number))?;
        let end = begin + batch.len() as u64;
        file.set_len(end)?;
        // Rewrite the last batch. If its fsync failed, the data may exist only in the page cache,
        // and a later fsync would not write it out.
        file.write_all_at(batch, *begin)?;
        file.sync_all()?;
        sync_dir(dir)?;
        Ok(Self::new(*number, file, end))
    }

    fn new(number: u32, file: File, length: u64) -> Self {
        Self { number, file: Arc::new(file), length, reserved: length, batch: Vec::new() }
    }

    fn create(dir: &Path, number: u32, first: &[Op]) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(true);
        let file = options.open(path(dir, number))?;
        let mut header = MAGIC.to_vec();
        header.push(SEGMENT_FORMAT);
        file.write_all_at(&header, 0)?;
        let mut tail = Self::new(number, file, header.len() as u64);
        tail.append(first)?;
        sync_dir(dir)?;
        Ok(tail)
    }

    /// Writes and fsyncs a batch. Returns the offset of its payload.
    fn append(&mut self, ops: &[Op]) -> io::Result<u64> {
        self.batch.clear();
        self.batch.shrink_to(BUFFER_BYTES);
        self.batch.resize(PREFIX_BYTES, 0);
        for op in ops {
            let (kind, parts) = match op {
                Op::Put(key, value) => (PUT, [Some(key), Some(value)]),
                Op::Delete(key) => (DELETE, [Some(key), None]),
                Op::DeleteRange(from, to) => (DELETE_RANGE, [Some(from), Some(to)]),
            };
            self.batch.push(kind);
            for part in parts.into_iter().flatten() {
                let length = u32::try_from(part.len()).map_err(io::Error::other)?;
                self.batch.extend_from_slice(&length.to_le_bytes());
                self.batch.extend_from_slice(part);
            }
        }
        let (prefix, changes) = self.batch.split_at_mut(PREFIX_BYTES);
        let length = u32::try_from(changes.len()).map_err(io::Error::other)?.to_le_bytes();
        prefix[..4].copy_from_slice(&length);
        prefix[4..].copy_from_slice(&checksum(&length).to_le_bytes());
        let sum = checksum(changes);
        self.batch.extend_from_slice(&sum.to_le_bytes());
        let end = self.length + self.batch.len() as u64;
        if end > self.reserved {
            self.reserved = end + RESERVED_BYTES;
            platform::reserve(&self.file, self.length, self.reserved);
        }
        self.file.write_all_at(&self.batch, self.length)?;
        self.file.sync_data()?;
        let begin = self.length + PREFIX_BYTES as u64;
        self.length = end;
        Ok(begin)
    }
}

fn path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:010}.{EXTENSION}"))
}

/// Returns the segment number for `path`, or `None` if it is not a segment file.
fn file_number(path: &Path) -> Option<u32> {
    let is_segment = path.extension().is_some_and(|extension| extension == EXTENSION);
    path.file_stem()?.to_str()?.parse().ok().filter(|_| is_segment)
}

/// Returns the segment files in a directory, keyed by segment number.
pub(super) fn files(dir: &Path) -> io::Result<BTreeMap<u32, PathBuf>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some(number) = file_number(&path) {
            files.insert(number, path);
        }
    }
    Ok(files)
}

/// A log storage engine backed by segment files.
pub(crate) struct Segments {
    dir: PathBuf,
    index: RwLock<Index>,
    /// The active segment, or `None` if the log is read-only.
    tail: Mutex<Option<Tail>>,
    deletions: Mutex<platform::Background>,
    // Keeps the directory locked until the files are closed.
    directory: Option<Arc<Directory>>,
}

impl Segments {
    /// Opens the log in `dir`, creating it if necessary.
    pub(crate) fn open(dir: &Path, directory: Option<Arc<Directory>>) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let (mut index, newest) = load(dir)?;
        let tail = match &newest {
            Some(newest) => Tail::open(dir, newest),
            None => Tail::create(dir, 1, &index.first_batch(1, 0)),
        };
        let tail = tail.map_err(|error| with_path(dir, error))?;
        index.files.insert(tail.number, Arc::clone(&tail.file));
        let (index, tail) = (RwLock::new(index), Mutex::new(Some(tail)));
        Ok(Self { dir: dir.to_owned(), index, tail, deletions: Mutex::default(), directory })
    }

    /// Opens a stopped node's log without modifying any files.
    pub(crate) fn open_read_only(
        dir: &Path,
        directory: Option<Arc<Directory>>,
    ) -> io::Result<Self> {
        let index = RwLock::new(load(dir)?.0);
        Ok(Self {
            dir: dir.to_owned(),
            index,
            tail: Mutex::new(None),
            deletions: Mutex::default(),
            directory,
        })
    }

    fn append(&self, batch: &[Op]) -> io::Result<()> {
        let mut tail = self.tail.lock();
        let tail = tail.as_mut().ok_or_else(|| io::Error::other("log is read-only"))?;
        if tail.length >= FILE_BYTES {
            let number = tail.number + 1;
            let first = self.index.read().first_batch(number, tail.length);
            *tail = Tail::create(&self.dir, number, &first)?;
        }
        let begin = tail.append(batch)?;
        let obsolete = {
            let mut index = self.index.write();
            index.files.entry(tail.number).or_insert_with(|| Arc::clone(&tail.file));
            let changes = &tail.batch[PREFIX_BYTES..tail.batch.len() - SUFFIX_BYTES];
            index
                .apply(tail.number, begin, changes)
                .ok_or_else(|| io::Error::other("unsupported log operation"))?;
            index.take_obsolete_files(tail.number)
        };
        if !obsolete.is_empty() {
            self.delete(obsolete);
        }
        Ok(())
    }

    /// Deletes purged segments in the background, oldest first. Deletion can take as long as a
    /// hundred fsyncs, so it must not block the batch.
    fn delete(&self, files: BTreeMap<u32, Arc<File>>) {
        let warn = |path: &Path, error: io::Error| {
            tracing::warn!(path = %path.display(), reason = %error, "failed to remove purged log segment");
        };
        let dir = self.dir.clone();
        let work = move || {
            for path in files.into_keys().map(|number| path(&dir, number)) {
                fs::remove_file(&path).unwrap_or_else(|error| warn(&path, error));
            }
        };
        self.deletions
            .lock()
            .run("raft-log-purge", work)
            .unwrap_or_else(|error| warn(&self.dir, error));
    }

    /// Adds the path to the error and reports it if it indicates corruption, which stops the node.
    fn fail(&self, error: io::Error) -> io::Error {
        if let Some(directory) = &self.directory {
            directory.report_if_corruption(&self.dir, &error);
        }
        with_path(&self.dir, error)
    }
}

/// The newest segment's number, along with the offset and contents of its last intact batch.
struct Newest {
    number: u32,
    begin: u64,
    batch: Vec<u8>,
}

/// Reads all segments and builds the index.
fn load(dir: &Path) -> io::Result<(Index, Option<Newest>)> {
    let (mut index, mut newest) = (Index::default(), None::<Newest>);
    for (number, path) in files(dir)? {
        let content = fs::read(&path).map_err(|error| with_path(&path, error))?;
        let previous = newest.as_ref().filter(|newest| newest.number + 1 == number);
        let previous = previous.map(|newest| newest.begin + newest.batch.len() as u64);
        // A segment without an intact first batch was still being created, so the previous segment
        // is the newest.
        let is_initialized = content.get(HEADER_BYTES..).and_then(intact_changes).is_some();
        if previous.is_none() && is_initialized {
            // Earlier segments were either purged or lost. Lost entries are detected later as a gap
            // in the log.
            index = Index { files: index.files, ..Index::default() };
        }
        let last = index.replay(number, &content).map_err(|error| with_path(&path, error))?;
        if !is_initialized || !is_empty(&content[last.end..]) {
            let path = path.display();
            tracing::warn!("{path}: ignoring incomplete last batch");
        }
        if !is_initialized {
            continue;
        }
        if !index.follows(number, previous) {
            let reason = "segment is out of sequence, or the previous segment is truncated";
            return Err(with_path(&path, corruption_error(reason)));
        }
        index.files.insert(number, Arc::new(File::open(&path)?));
        newest = Some(Newest { number, begin: last.start as u64, batch: content[last].to_vec() });
    }
    Ok((index, newest))
}

/// A buffered region of a segment file.
#[derive(Default)]
struct ReadBuffer {
    file: u32,
    at: u64,
    bytes: Vec<u8>,
}

impl ReadBuffer {
    fn read(&mut self, file: &File, span: Span) -> io::Result<&[u8]> {
        let length = span.length as usize;
        let within = |buffer: &Self| {
            let start = usize::try_from(span.at.checked_sub(buffer.at)?).ok()?;
            let end = start.checked_add(length)?;
            (buffer.file == span.file && end <= buffer.bytes.len()).then_some(start..end)
        };
        if within(self).is_none() {
            self.bytes.resize(length.max(SCAN_BYTES), 0);
            let read = fill(file, &mut self.bytes, span.at)?;
            self.bytes.truncate(read);
            (self.file, self.at) = (span.file, span.at);
        }
        let range = within(self)
            .ok_or_else(|| corruption_error("segment file was unexpectedly truncated"))?;
        Ok(&self.bytes[range])
    }
}

impl Engine for Segments {
    fn write(&self, batch: &[Op]) -> io::Result<()> {
        self.append(batch).map_err(|error| self.fail(error))
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.index.read().metadata.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> io::Result<()> {
        let (from, to) = (keys::index(from).unwrap_or(0), keys::index(to).unwrap_or(u64::MAX));
        // Collect all spans under one lock, so that a concurrent purge doesn't appear as a gap.
        let entries: Vec<(u64, Span, Arc<File>)> = {
            let index = self.index.read();
            let spans = index.entries.range(from..to.max(from));
            let file = |span: &Span| index.files.get(&span.file).map(Arc::clone);
            spans.filter_map(|(entry, span)| Some((*entry, *span, file(span)?))).collect()
        };
        let mut buffer = ReadBuffer::default();
        for (entry, span, file) in entries {
            let result =
                buffer.read(&file, span).and_then(|value| visit(&keys::entry(entry), value));
            if result.map_err(|error| self.fail(error))?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn files(&self) -> Vec<PathBuf> {
        self.index.read().files.keys().map(|number| path(&self.dir, *number)).collect()
    }

    fn is_deleted(&self) -> bool {
        let newest = self.index.read().files.last_key_value().map(|(number, _)| *number);
        let segment = newest.map(|number| path(&self.dir, number));
        let identity = self.directory.as_ref().map(|directory| directory.root().join(IDENTITY));
        // Other errors don't prove that the file is gone.
        [segment, identity].iter().flatten().any(|file| matches!(fs::exists(file), Ok(false)))
    }

    fn stats(&self) -> EngineStats {
        let index = self.index.read();
        EngineStats {
            estimated_keys: index.entries.len() as u64,
            live_data_bytes: index.entry_bytes,
            ..EngineStats::default()
        }
    }
}
