//! Finds the namespaces whose versions use the most space.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use crate::keys;
use crate::names::Namespace;
use crate::store::{Order, Reader, StoreError};

const LISTED: usize = 5;
const STEP_BYTES: u64 = 4 << 20;

/// A scan of all versions. Each step can use a new view, so that no view keeps old files on disk.
#[derive(Debug)]
pub struct UsageScan {
    next: Vec<u8>,
    /// The largest namespaces that are complete.
    largest: Vec<(Namespace, u64)>,
    current: Option<(Namespace, u64)>,
}

impl Default for UsageScan {
    fn default() -> Self {
        Self { next: keys::all(keys::VERSIONS).0, largest: Vec::new(), current: None }
    }
}

impl UsageScan {
    /// Reads a few megabytes. At the end, returns the largest namespaces with the uncompressed size of
    /// their stored versions, largest first.
    pub fn step<R: Reader + ?Sized>(
        &mut self,
        reader: &R,
    ) -> Result<Option<Vec<(Namespace, u64)>>, StoreError> {
        let mut read_bytes = 0;
        let mut is_complete = true;
        let from = self.next.clone();
        reader.scan(&from, &keys::all(keys::VERSIONS).1, Order::Ascending, &mut |key, value| {
            if read_bytes >= STEP_BYTES {
                self.next = key.to_vec();
                is_complete = false;
                return Ok(ControlFlow::Break(()));
            }
            let bytes = (key.len() + value.len()) as u64;
            read_bytes += bytes;
            let namespace = keys::version_namespace(key)?;
            match &mut self.current {
                Some((current, total)) if *current == namespace => *total += bytes,
                _ => self.continue_with(Some((namespace, bytes))),
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if !is_complete {
            return Ok(None);
        }
        self.continue_with(None);
        Ok(Some(std::mem::take(&mut self.largest)))
    }

    fn continue_with(&mut self, next: Option<(Namespace, u64)>) {
        self.largest.extend(std::mem::replace(&mut self.current, next));
        self.largest.sort_by_key(|(_, bytes)| Reverse(*bytes));
        self.largest.truncate(LISTED);
    }
}
