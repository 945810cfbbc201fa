//! Scans the two tables of heads as one.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::keys;
use crate::store::{self, Order, Reader, StoreError, Visit};

/// Many scans stop after a few heads, so the pages start small and double.
const PAGE_FIRST: usize = 4;
const PAGE_LARGEST: usize = 1_024;

/// A reader whose scans also visit the deleted heads, with the keys that they had in the heads table.
/// Only use it for ascending scans of that table.
pub(crate) struct WithDeleted<'r, R: ?Sized>(pub(crate) &'r R);

impl<R: Reader + ?Sized> Reader for WithDeleted<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        debug_assert_eq!(order, Order::Ascending);
        let mut deleted = DeletedHeads {
            reader: self.0,
            unread: Some((keys::in_deleted_heads(from), keys::in_deleted_heads(to))),
            page: VecDeque::new(),
            page_size: PAGE_FIRST,
        };
        let mut flow = ControlFlow::Continue(());
        self.0.scan(from, to, Order::Ascending, &mut |key, value| {
            flow = deleted.visit_before(key, visit)?;
            if flow.is_continue() {
                flow = visit(key, value)?;
            }
            Ok(flow)
        })?;
        if flow.is_continue() {
            let _ = deleted.visit_before(to, visit)?;
        }
        Ok(())
    }
}

struct DeletedHeads<'r, R: ?Sized> {
    reader: &'r R,
    /// The range after `page`, or `None` if that is the last page.
    unread: Option<(Vec<u8>, Vec<u8>)>,
    page: VecDeque<(Vec<u8>, Bytes)>,
    page_size: usize,
}

impl<R: Reader + ?Sized> DeletedHeads<'_, R> {
    /// Visits the remaining heads that sort before `end`.
    fn visit_before(
        &mut self,
        end: &[u8],
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        loop {
            if self.page.is_empty() {
                self.read_page()?;
            }
            let Some((key, value)) = self.page.pop_front_if(|(key, _)| key.as_slice() < end) else {
                return Ok(ControlFlow::Continue(()));
            };
            if visit(&key, &value)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }

    fn read_page(&mut self) -> Result<(), StoreError> {
        let Some((from, to)) = self.unread.take() else { return Ok(()) };
        let read = |key: &[u8], value| Ok((keys::in_heads(key), value));
        self.page = store::first(self.reader, (from, to.clone()), self.page_size, read)?.into();
        if self.page.len() == self.page_size
            && let Some((last, _)) = self.page.back()
        {
            self.unread = Some((keys::successor(keys::in_deleted_heads(last)), to));
            self.page_size = (2 * self.page_size).min(PAGE_LARGEST);
        }
        Ok(())
    }
}
