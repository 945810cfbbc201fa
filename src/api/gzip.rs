//! Gzip compression for large HTTP and gRPC responses.

use std::io::Write as _;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use bytes::{Buf as _, BufMut as _, Bytes};
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// The minimum size worth compressing. Smaller responses already fit in one round trip.
pub(crate) const SIZE_MIN: u64 = 8 << 10;

/// Limits concurrent compression to half the CPUs, leaving the rest for other requests.
static SLOTS: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new(available_parallelism().map_or(1, |cpus| cpus.get().div_ceil(2)))
});

/// Compresses `content`, or returns `None` if all compression slots are in use.
pub(crate) async fn compress(content: Bytes) -> Option<Vec<u8>> {
    let slot = SLOTS.try_acquire().ok()?;
    let work = spawn_blocking(move || {
        let _slot = slot;
        let mut encoder =
            GzEncoder::new(Vec::with_capacity(content.len() / 4), Compression::fast());
        encoder.write_all(&content)?;
        encoder.finish()
    });
    work.await.ok()?.ok()
}

/// Starts a gzip stream that [`finish`] can complete many times, with different suffixes. If all
/// compression slots are in use, the stream contains `prefix` uncompressed, and the boolean is false.
pub(crate) fn start(prefix: &[u8]) -> std::io::Result<(Vec<u8>, bool)> {
    let slot = SLOTS.try_acquire();
    let level = if slot.is_ok() { Compression::fast() } else { Compression::none() };
    let mut encoder = GzEncoder::new(Vec::with_capacity(prefix.len() / 4), level);
    encoder.write_all(prefix)?;
    // Flushing ends the block on a byte boundary, so that another block can be appended.
    encoder.flush()?;
    let mut stream = std::mem::take(encoder.get_mut());
    stream.put_u32_le(crc32fast::hash(prefix));
    stream.put_u32_le(prefix.len() as u32);
    Ok((stream, slot.is_ok()))
}

/// Appends a short `suffix` to a stream from [`start`], without copying the stream.
pub(crate) fn finish(mut stream: Bytes, suffix: &[u8]) -> [Bytes; 2] {
    // A gzip stream ends with the CRC and length of its content (RFC 1952, section 2.3).
    let mut trailer = stream.split_off(stream.len() - 8);
    let mut crc = crc32fast::Hasher::new_with_initial(trailer.get_u32_le());
    crc.update(suffix);
    // Write the suffix as a final, uncompressed block (RFC 1951, section 3.2.4).
    let (mut end, length) = (vec![1], suffix.len() as u16);
    end.put_u16_le(length);
    end.put_u16_le(!length);
    end.put_slice(suffix);
    end.put_u32_le(crc.finalize());
    end.put_u32_le(trailer.get_u32_le().wrapping_add(length.into()));
    [stream, end.into()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stream_can_be_finished_with_any_suffix() {
        for count in [0, 1, 100_000] {
            let prefix: String = (0..count).map(|number| number.to_string()).collect();
            let compressed = start(prefix.as_bytes()).unwrap().0;
            let _slots = SLOTS.try_acquire_many(SLOTS.available_permits() as u32);
            for stream in [compressed, start(prefix.as_bytes()).unwrap().0].map(Bytes::from) {
                for suffix in ["", "17}"] {
                    let gzip = finish(stream.clone(), suffix.as_bytes()).concat();
                    let text = std::io::read_to_string(flate2::read::GzDecoder::new(&gzip[..]));
                    assert_eq!(text.unwrap(), format!("{prefix}{suffix}"));
                }
            }
        }
    }
}
