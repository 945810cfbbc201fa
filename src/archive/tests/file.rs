//! Tests that backups round-trip and that truncated or corrupt files are rejected.
#![allow(clippy::unwrap_used, reason = "panicking is fine in tests")]

use std::collections::BTreeMap;
use std::io::{self, Cursor, Write};

use llm_config_archive::{
    ArchiveError, BLOCK_BYTES, KEY_BYTES_MAX, MANIFEST_BYTES_MAX, Manifest, Reader, Summary,
    VALUE_BYTES_MAX, Writer, verify,
};
use proptest::prelude::*;

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

fn manifest() -> Manifest {
    Manifest {
        product_version: "1.2.3".into(),
        cluster_id: "c".into(),
        node_id: 7,
        revision: 42,
        applied_term: 3,
        applied_index: 99,
        created_at_ms: 1_700_000_000_000,
        history_limit: 100,
        voters: BTreeMap::from([(1, "a:1".into()), (2, "b:1".into())]),
        master_keys: vec!["0123456789abcdef".into()],
    }
}

fn write(pairs: &Pairs) -> (Vec<u8>, Summary) {
    let mut file = Vec::new();
    let mut writer = Writer::new(&mut file, &manifest()).unwrap();
    for (key, value) in pairs {
        writer.pair(key, value).unwrap();
    }
    let summary = writer.finish().unwrap();
    (file, summary)
}

fn read(file: &[u8]) -> Result<(Manifest, Pairs, Summary), ArchiveError> {
    let (manifest, mut reader) = Reader::open(Cursor::new(file))?;
    let mut pairs = Pairs::new();
    while let Some(pair) = reader.next_pair()? {
        pairs.insert(pair.key.to_vec(), pair.value.to_vec());
    }
    Ok((manifest, pairs, reader.into_summary()?))
}

fn small() -> (Vec<u8>, Summary) {
    write(&Pairs::from([
        (b"\x10a".to_vec(), b"one".to_vec()),
        (b"\x11b".to_vec(), Vec::new()),
        (b"\x17".to_vec(), vec![0xff; 40]),
    ]))
}

proptest! {
    #[test]
    fn pairs_round_trip(pairs: Pairs) {
        let (file, summary) = write(&pairs);
        let (read_manifest, read_pairs, verified) = read(&file).unwrap();
        prop_assert_eq!(read_manifest, manifest());
        prop_assert_eq!(summary.pairs, pairs.len() as u64);
        prop_assert_eq!(summary.file_bytes, file.len() as u64);
        prop_assert_eq!(read_pairs, pairs);
        prop_assert_eq!(verified, summary);
    }

    #[test]
    fn rejects_arbitrary_bytes(bytes: Vec<u8>) {
        prop_assert!(read(&bytes).is_err());
        let mut file = small().0;
        file.truncate(60);
        file.extend_from_slice(&bytes);
        prop_assert!(read(&file).is_err());
    }
}

#[test]
fn multiple_blocks_and_largest_pair_round_trip() {
    let value = |length: usize| (0..length).map(|at| (at % 251) as u8).collect::<Vec<_>>();
    let pairs = Pairs::from([
        (b"\x10".to_vec(), value(BLOCK_BYTES - 9)),
        (b"\x11".to_vec(), value(VALUE_BYTES_MAX)),
        (vec![0x12; KEY_BYTES_MAX], value(BLOCK_BYTES)),
        (b"\x13".to_vec(), value(3)),
    ]);
    let (file, summary) = write(&pairs);
    let (_, read_pairs, verified) = read(&file).unwrap();
    assert!(read_pairs == pairs, "the pairs differ");
    assert_eq!(verified, summary);
}

#[test]
fn compressed_file_round_trips_and_detects_corruption() {
    let write = |pairs: &Pairs| {
        let mut file = Vec::new();
        let mut writer = Writer::compressed(&mut file, &manifest()).unwrap();
        pairs.iter().for_each(|(key, value)| writer.pair(key, value).unwrap());
        (writer.finish().unwrap(), file)
    };
    let pairs: Pairs = (0..3).map(|key| (vec![key], b"Be brief. ".repeat(60_000))).collect();
    let (summary, file) = write(&pairs);
    assert!(summary.format == 2 && file.len() < 20_000, "{summary:?}");
    assert!(read(&file).unwrap() == (manifest(), pairs, summary));

    let (_, file) = write(&Pairs::from([(vec![1], vec![2; 40])]));
    for at in 0..file.len() {
        let mut copy = file.clone();
        copy[at] ^= 3;
        assert!(read(&copy).is_err() && read(&file[..at]).is_err(), "byte {at}");
    }
}

#[test]
fn rejects_truncated_file() {
    let (file, _) = small();
    assert!(matches!(read(&[]), Err(ArchiveError::NotABackup)));
    for length in 1..file.len() {
        match read(&file[..length]) {
            Err(ArchiveError::Truncated { bytes }) => assert_eq!(bytes, length as u64),
            other => panic!("truncated to {length}: {other:?}"),
        }
    }
}

#[test]
fn rejects_corruption_at_any_offset() {
    let (file, _) = small();
    for at in 0..file.len() {
        for mask in [1, 0x80, 0xff] {
            let mut copy = file.clone();
            copy[at] ^= mask;
            assert!(read(&copy).is_err(), "byte {at}, mask {mask:#x}");
        }
    }
    for more in [&b"\0"[..], &file] {
        let longer = [&file[..], more].concat();
        assert!(matches!(read(&longer), Err(ArchiveError::Corrupt { .. })));
    }
}

#[test]
fn detects_missing_and_reordered_blocks() {
    let value = vec![b'x'; BLOCK_BYTES - 9];
    let pairs: Pairs = (0x10_u8..0x13).map(|table| (vec![table], value.clone())).collect();
    let (file, _) = write(&pairs);
    let block = 1 + 4 + BLOCK_BYTES + 4;
    let end = file.len() - (1 + 16 + 32);
    let begin = end - 3 * block;
    let part = |number: usize| &file[begin + number * block..begin + (number + 1) * block];
    for order in [&[0, 2][..], &[1, 0, 2], &[0, 0, 1, 2], &[]] {
        let mut other = file[..begin].to_vec();
        for number in order {
            other.extend_from_slice(part(*number));
        }
        other.extend_from_slice(&file[end..]);
        assert!(matches!(read(&other), Err(ArchiveError::Corrupt { .. })), "{order:?}");
    }
}

#[test]
fn rejects_unknown_magic_and_newer_format() {
    let foreign = read(b"PK\x03\x04 a zip file, or anything").unwrap_err();
    assert!(matches!(foreign, ArchiveError::NotABackup), "{foreign}");
    let (mut file, _) = small();
    file[15] = 3;
    let newer = read(&file).unwrap_err();
    assert!(matches!(newer, ArchiveError::Newer { format: 3 }), "{newer}");
    assert!(newer.to_string().contains("use the release that wrote it"), "{newer}");
}

#[test]
fn writer_rejects_unordered_and_oversized_data() {
    let mut file = Vec::new();
    let mut writer = Writer::new(&mut file, &manifest()).unwrap();
    writer.pair(b"b", b"").unwrap();
    for key in [&b"a"[..], b"b", &vec![b'c'; KEY_BYTES_MAX + 1]] {
        assert!(matches!(writer.pair(key, b""), Err(ArchiveError::InvalidInput(_))));
    }
    let long = vec![0; VALUE_BYTES_MAX + 1];
    assert!(matches!(writer.pair(b"c", &long), Err(ArchiveError::InvalidInput(_))));
    let summary = writer.finish().unwrap();
    assert_eq!(read(&file).unwrap().2, summary);

    let huge = Manifest { cluster_id: "x".repeat(MANIFEST_BYTES_MAX), ..manifest() };
    assert!(matches!(Writer::new(Vec::new(), &huge), Err(ArchiveError::InvalidInput(_))));
}

/// A writer that simulates a full disk after a fixed number of bytes.
struct FullDisk(usize);

impl Write for FullDisk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0 == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let count = bytes.len().min(self.0);
        self.0 -= count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn writer_reports_full_disk() {
    let (file, _) = small();
    for capacity in 0..file.len() {
        let result = Writer::new(FullDisk(capacity), &manifest()).and_then(|mut writer| {
            writer.pair(b"\x10a", b"one")?;
            writer.pair(b"\x11b", b"")?;
            writer.pair(b"\x17", &[0xff; 40])?;
            writer.finish()
        });
        assert!(matches!(result, Err(ArchiveError::Io(_))), "disk capacity: {capacity} bytes");
    }
}

#[test]
fn verifies_file_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    assert!(matches!(verify(&path), Err(ArchiveError::Io(_))));
    let (file, summary) = small();
    std::fs::write(&path, &file).unwrap();
    assert_eq!(verify(&path).unwrap(), summary);
    assert_eq!(summary.digest_hex().len(), 64);
    assert!(file.ends_with(&summary.digest));
    std::fs::write(&path, &file[..file.len() - 1]).unwrap();
    assert!(matches!(verify(&path), Err(ArchiveError::Truncated { .. })));
}
