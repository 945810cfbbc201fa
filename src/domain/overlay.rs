//! Buffers uncommitted writes on top of a reader, so that the commands in a batch can see earlier
//! writes before they are committed.
//!
//! Each command writes to its own overlay on top of the batch overlay, which makes it easy to
//! discard a rejected command's writes. The caller bounds memory usage by limiting the batch size.

use std::iter::Peekable;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::store::{Order, Reader, StoreError, Visit, Writes, bounds};

/// A reader combined with uncommitted writes.
#[derive(Debug)]
pub struct Overlay<'a, R: Reader + ?Sized> {
    base: &'a R,
    writes: Writes,
    /// The total size of all merged writes, including writes that were later overwritten.
    bytes: usize,
}

impl<'a, R: Reader + ?Sized> Overlay<'a, R> {
    /// Creates an empty overlay.
    pub fn new(base: &'a R) -> Self {
        Self { base, writes: Writes::new(), bytes: 0 }
    }

    /// Sets a key.
    pub fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.writes.insert(key, Some(value));
    }

    /// Removes a key.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.writes.insert(key, None);
    }

    /// Merges the writes from a child overlay.
    pub(crate) fn extend(&mut self, writes: Writes) {
        let size = |(key, value): (&Vec<u8>, &Option<Bytes>)| {
            key.len() + value.as_ref().map_or(0, Bytes::len)
        };
        self.bytes += writes.iter().map(size).sum::<usize>();
        self.writes.extend(writes);
    }

    /// Returns the total size of the merged writes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how much smaller the writes make the store, counting keys and values.
    pub(crate) fn freed_bytes(&self) -> Result<u64, StoreError> {
        let mut before = 0;
        let mut after = 0;
        for (key, new_value) in &self.writes {
            before += self.base.get(key)?.map_or(0, |old_value| key.len() + old_value.len());
            after += new_value.as_ref().map_or(0, |new_value| key.len() + new_value.len());
        }
        Ok(before.saturating_sub(after) as u64)
    }

    /// Consumes the overlay and returns the writes, which must be committed atomically.
    pub fn into_writes(self) -> Writes {
        self.writes
    }
}

impl<R: Reader + ?Sized> Reader for Overlay<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.writes.get(key) {
            Some(value) => Ok(value.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        let Some(bounds) = bounds(from, to) else { return Ok(()) };
        let range = self.writes.range::<[u8], _>(bounds);
        match order {
            Order::Ascending => self.merge(range.peekable(), from, to, order, visit),
            Order::Descending => self.merge(range.rev().peekable(), from, to, order, visit),
        }
    }
}

impl<R: Reader + ?Sized> Overlay<'_, R> {
    /// Visits the base records and buffered writes in key order. A write shadows the base record
    /// with the same key.
    fn merge<'w>(
        &self,
        mut writes: Peekable<impl Iterator<Item = (&'w Vec<u8>, &'w Option<Bytes>)>>,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        let precedes = |a: &[u8], b: &[u8]| match order {
            Order::Ascending => a < b,
            Order::Descending => a > b,
        };
        let mut is_done = false;
        self.base.scan(from, to, order, &mut |key, value| {
            while let Some((new_key, new)) = writes.next_if(|(new_key, _)| precedes(new_key, key)) {
                if let Some(new) = new
                    && visit(new_key, new)?.is_break()
                {
                    is_done = true;
                    return Ok(ControlFlow::Break(()));
                }
            }
            let flow = match writes.next_if(|(new_key, _)| new_key.as_slice() == key) {
                Some((_, Some(new))) => visit(key, new)?,
                Some((_, None)) => ControlFlow::Continue(()),
                None => visit(key, value)?,
            };
            is_done = flow.is_break();
            Ok(flow)
        })?;
        if is_done {
            return Ok(());
        }
        for (new_key, new) in writes {
            if let Some(new) = new
                && visit(new_key, new)?.is_break()
            {
                break;
            }
        }
        Ok(())
    }
}
