//! Shares one result among all requests that need it at the same time.

use std::collections::HashMap;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OnceCell;

type Cell<T> = OnceCell<Arc<T>>;

pub(crate) struct SingleFlight<K, T>(Mutex<HashMap<K, Weak<Cell<T>>>>);

/// A result that other requests can share. It is freed when the last lease is dropped.
#[derive(Debug)]
pub struct Lease<T> {
    value: Arc<T>,
    _cell: Arc<Cell<T>>,
}

impl<K, T> Default for SingleFlight<K, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, T> SingleFlight<K, T> {
    /// Returns the result for `key`, running `work` unless another request is computing or using
    /// that result. Errors and results without a key are never shared.
    pub(crate) async fn get<E>(
        &self,
        key: Option<K>,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Lease<T>, E> {
        let cell = key.map(|key| self.cell(key)).unwrap_or_default();
        let value = Arc::clone(cell.get_or_try_init(|| async { work.await.map(Arc::new) }).await?);
        Ok(Lease { value, _cell: cell })
    }

    fn cell(&self, key: K) -> Arc<Cell<T>> {
        let mut cells = self.0.lock();
        if let Some(cell) = cells.get(&key).and_then(Weak::upgrade) {
            return cell;
        }
        if cells.len() == cells.capacity() {
            cells.retain(|_, cell| cell.strong_count() > 0);
        }
        let cell = Arc::default();
        cells.insert(key, Arc::downgrade(&cell));
        cell
    }
}

impl<T> Deref for Lease<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Lease<T> {
    fn as_ref(&self) -> &[u8] {
        T::as_ref(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn shares_result_only_while_it_is_in_use() {
        let flights = SingleFlight::default();
        let get = |key, value| flights.get(key, async move { Ok::<u8, ()>(value) });
        assert!(flights.get(Some(0), async { Err(()) }).await.is_err());
        let leases = (get(Some(0), 1).await, get(None, 2).await);
        assert_eq!((*get(Some(0), 3).await.unwrap(), *get(None, 4).await.unwrap()), (1, 4));
        drop(leases);
        for key in 0..1_000 {
            assert_eq!(*get(Some(key), 5).await.unwrap(), 5);
        }
        assert!(flights.0.lock().len() < 10);
    }
}
