//! Records the last durable log position in order to detect loss of the log's tail.
//!
//! A log still looks valid if its newest segment was deleted or truncated, or if it was replaced
//! with a stale copy. The watermark file stores a vote and last log ID that are known to have been
//! durable, and a node won't start if its log is behind them. The file has two checksummed slots
//! that are written alternately, so a torn write always leaves one slot intact.
//!
//! The watermark can lag the log by up to one second. Loss of entries written in that window is not
//! detected.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use llm_config_proto::internal as pb;
use openraft::LogIdOptionExt as _;

use super::segments::fill;
use crate::error::corruption_error;
use crate::format::NewerFormat;
use crate::format::codec::{
    CodecError, log_id_from_proto, log_id_to_proto, seal, unseal, vote_from_proto, vote_to_proto,
};
use crate::platform::fs::{File, OpenOptions};
use crate::platform::os::unix::fs::FileExt as _;
use crate::types::{LogId, Vote};

const SLOT_BYTES: usize = 512;

/// A vote and last log ID that are known to have been durable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) vote: Option<Vote>,
    pub(crate) last_log_id: Option<LogId>,
}

/// An open watermark file and its latest position.
#[derive(Debug)]
pub(crate) struct Watermark {
    file: File,
    path: PathBuf,
    sequence: u64,
    position: Position,
}

impl Watermark {
    /// Opens the watermark file, creating it if it doesn't exist.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        Self::from_file(file, path)
    }

    /// Opens the watermark file in read-only mode.
    pub(crate) fn open_read_only(path: &Path) -> io::Result<Self> {
        Self::from_file(File::open(path)?, path)
    }

    fn from_file(file: File, path: &Path) -> io::Result<Self> {
        let mut content = vec![0_u8; 2 * SLOT_BYTES];
        let length = fill(&file, &mut content, 0)?;
        let content = Bytes::from(content);
        let mut slots: Vec<pb::Watermark> = Vec::new();
        for start in [0, SLOT_BYTES].into_iter().filter(|start| length > *start) {
            slots.extend(read_slot(&content.slice(start..start + SLOT_BYTES))?);
        }
        let newest = slots.into_iter().max_by_key(|slot| slot.sequence);
        if newest.is_none() && length > 0 {
            return Err(corruption_error(format!("{}: both slots are corrupt", path.display())));
        }
        let slot = newest.unwrap_or_default();
        Ok(Self {
            file,
            path: path.to_owned(),
            sequence: slot.sequence,
            position: Position {
                vote: slot.vote.as_ref().map(vote_from_proto),
                last_log_id: slot.last_log_id.as_ref().map(log_id_from_proto),
            },
        })
    }

    #[cfg(test)]
    pub(crate) fn position(&self) -> Position {
        self.position
    }

    /// Writes and fsyncs a new position.
    pub(crate) fn store(&mut self, position: Position) -> io::Result<()> {
        if position == self.position && self.sequence > 0 {
            return Ok(());
        }
        let sequence = self.sequence + 1;
        let record = seal(&pb::Watermark {
            sequence,
            vote: position.vote.as_ref().map(vote_to_proto),
            last_log_id: position.last_log_id.as_ref().map(log_id_to_proto),
        });
        let mut slot = vec![0_u8; SLOT_BYTES];
        let length = u16::try_from(record.len()).map_err(io::Error::other)?;
        slot[..2].copy_from_slice(&length.to_le_bytes());
        slot[2..2 + record.len()].copy_from_slice(&record);
        let offset = if sequence.is_multiple_of(2) { 0 } else { SLOT_BYTES as u64 };
        self.file.write_all_at(&slot, offset)?;
        self.file.sync_data()?;
        self.sequence = sequence;
        self.position = position;
        Ok(())
    }

    /// Returns an error if the log, which starts after `purged`, is behind the watermark.
    pub(crate) fn check(&self, log: Position, purged: Option<LogId>) -> io::Result<()> {
        let data_loss = |what: &str, durable: String, now: String| {
            corruption_error(format!(
                "acknowledged data is missing: {what} {durable} was durable ({}), but the log has {now}. A \
                 log segment was deleted or truncated, or the directory was replaced with a stale copy. Do not start \
                 this node from this directory; replace the node, or restore the missing files",
                self.path.display()
            ))
        };
        // A snapshot can replace a shorter, uncommitted tail from a later term. The log's last ID
        // then decreases, although no committed entry is missing.
        let is_replaced = purged.next_index() > self.position.last_log_id.next_index();
        if log.last_log_id < self.position.last_log_id && !is_replaced {
            let show =
                |id: Option<LogId>| id.map_or_else(|| "none".to_owned(), |id| id.to_string());
            return Err(data_loss(
                "log ID",
                show(self.position.last_log_id),
                show(log.last_log_id),
            ));
        }
        let older = match (&log.vote, &self.position.vote) {
            (None, Some(_)) => true,
            (Some(log), Some(stored)) => log < stored,
            (_, None) => false,
        };
        if older {
            let show = |vote: Option<Vote>| {
                vote.map_or_else(|| "none".to_owned(), |vote| vote.to_string())
            };
            return Err(data_loss("vote", show(self.position.vote), show(log.vote)));
        }
        Ok(())
    }
}

/// Decodes a slot, returning `None` if it is torn. An intact slot in a newer format is an error,
/// because falling back to the other slot would use an outdated position.
fn read_slot(slot: &Bytes) -> Result<Option<pb::Watermark>, NewerFormat> {
    let length = usize::from(u16::from_le_bytes([slot[0], slot[1]]));
    if length == 0 || length + 2 > slot.len() {
        return Ok(None);
    }
    match unseal("the watermark", &slot.slice(2..2 + length)) {
        Ok(slot) => Ok(Some(slot)),
        Err(CodecError::Newer(newer)) => Err(newer),
        Err(CodecError::Malformed(_)) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::types::LeaderId;

    fn position(term: u64, index: u64) -> Position {
        let leader = LeaderId::new(term, 1);
        Position {
            vote: Some(Vote { leader_id: leader, committed: true }),
            last_log_id: Some(LogId::new(leader, index)),
        }
    }

    #[test]
    fn position_persists_across_reopen() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("watermark");
        for index in 1..5 {
            let mut watermark = Watermark::open(&path).unwrap();
            watermark.store(position(1, index)).unwrap();
            assert_eq!(Watermark::open(&path).unwrap().position(), position(1, index));
        }
    }

    #[test]
    fn falls_back_when_slot_is_torn() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("watermark");
        let mut watermark = Watermark::open(&path).unwrap();
        watermark.store(position(1, 1)).unwrap();
        watermark.store(position(1, 2)).unwrap();
        // Sequence 2 is in the first slot.
        watermark.file.write_all_at(&[0xff; 20], 4).unwrap();
        assert_eq!(Watermark::open(&path).unwrap().position(), position(1, 1));
        watermark.file.write_all_at(&[0xff; 20], SLOT_BYTES as u64 + 4).unwrap();
        assert!(Watermark::open(&path).unwrap_err().to_string().contains("both slots"));
    }

    #[test]
    fn rejects_newer_slot_format() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("watermark");
        let mut watermark = Watermark::open(&path).unwrap();
        watermark.store(position(1, 1)).unwrap();
        watermark.store(position(1, 2)).unwrap();
        // Sequence 2 is in the first slot, which starts with the length followed by the format.
        let mut slot = std::fs::read(&path).unwrap();
        let end = 2 + usize::from(u16::from_le_bytes([slot[0], slot[1]])) - 4;
        slot[2] += 1;
        let crc = crc32fast::hash(&slot[2..end]);
        slot[end..end + 4].copy_from_slice(&crc.to_le_bytes());
        watermark.file.write_all_at(&slot, 0).unwrap();
        let error = Watermark::open(&path).unwrap_err();
        assert!(NewerFormat::within(&error).is_some(), "{error}");
    }

    #[test]
    fn rejects_older_log_or_vote() {
        let dir = tempfile::tempdir().unwrap();
        let mut watermark = Watermark::open(&dir.path().join("watermark")).unwrap();
        watermark.store(position(3, 10)).unwrap();
        watermark.check(position(3, 10), None).unwrap();
        watermark.check(position(4, 5), None).unwrap();
        for log in [Position::default(), position(3, 9), position(2, 50)] {
            let error = watermark.check(log, None).unwrap_err().to_string();
            assert!(error.contains("acknowledged data is missing"), "{error}");
        }
        let mut old_vote = position(3, 10);
        old_vote.vote = Some(Vote { leader_id: LeaderId::new(2, 1), committed: true });
        assert!(watermark.check(old_vote, None).is_err());
    }

    #[test]
    fn accepts_older_log_only_if_a_snapshot_is_past_the_watermark() {
        let dir = tempfile::tempdir().unwrap();
        let mut watermark = Watermark::open(&dir.path().join("watermark")).unwrap();
        watermark.store(position(3, 10)).unwrap();
        let log = Position { vote: position(4, 0).vote, ..position(2, 50) };
        watermark.check(log, position(2, 11).last_log_id).unwrap();
        assert!(watermark.check(log, position(2, 9).last_log_id).is_err());
        let old_vote = position(2, 50);
        assert!(watermark.check(old_vote, old_vote.last_log_id).is_err());
    }
}
