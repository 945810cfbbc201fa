//! The ring buffer of recent revisions.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{PULL_BYTES, PULL_REVISIONS, WatchBatch, WatchLimits};

#[derive(Default)]
pub(super) struct Ring {
    /// Consecutive revisions, each with its size in bytes.
    pub(super) batches: VecDeque<(Arc<WatchBatch>, usize)>,
    pub(super) bytes: usize,
}

impl Ring {
    pub(super) fn push(&mut self, batch: WatchBatch, limits: &WatchLimits) {
        if self.batches.back().is_some_and(|(last, _)| last.revision + 1 != batch.revision) {
            self.clear();
        }
        let bytes = batch.changes.iter().map(|change| change.entry.size()).sum();
        self.batches.push_back((Arc::new(batch), bytes));
        self.bytes += bytes;
        while self.batches.len() > limits.ring_revisions || self.bytes > limits.ring_bytes {
            let Some((_, bytes)) = self.batches.pop_front() else { break };
            self.bytes -= bytes;
        }
    }

    pub(super) fn clear(&mut self) {
        self.batches.clear();
        self.bytes = 0;
    }

    /// Returns the first batches in `next..=head`, or nothing if `next` is not in the ring.
    pub(super) fn range(&self, next: u64, head: u64) -> VecDeque<Arc<WatchBatch>> {
        let Some((first, _)) = self.batches.front() else { return VecDeque::new() };
        let Some(offset) = next.checked_sub(first.revision) else { return VecDeque::new() };
        let Ok(offset) = usize::try_from(offset) else { return VecDeque::new() };
        let mut total_bytes = 0;
        let batches = self.batches.iter().skip(offset).map_while(|(batch, bytes)| {
            let fits = total_bytes < PULL_BYTES && batch.revision <= head;
            total_bytes += bytes;
            fits.then(|| Arc::clone(batch))
        });
        batches.take(PULL_REVISIONS).collect()
    }
}
