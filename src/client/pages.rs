//! Paginated listings exposed as streams. Only one page is held in memory at a time.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::namespace::{Freshness, Namespace, freshness};
use crate::reads::CallFuture;
use crate::v1;
use crate::value::Versioned;

/// A request to list entries, created by [`Namespace::list`].
#[derive(Debug)]
#[must_use = "no request is sent until the stream is polled"]
pub struct List<T> {
    namespace: Namespace,
    request: v1::ListRequest,
    freshness: Freshness,
    type_: PhantomData<fn() -> T>,
}

/// A request to list an entry's versions, created by [`Namespace::history`].
#[derive(Debug)]
#[must_use = "no request is sent until the stream is polled"]
pub struct History<T> {
    namespace: Namespace,
    request: v1::HistoryRequest,
    freshness: Freshness,
    type_: PhantomData<fn() -> T>,
}

impl Namespace {
    /// Lists all entries, sorted by key. Each page may be read at a different revision. Use
    /// [`Client::export`](crate::Client::export) for a consistent snapshot.
    pub fn list<T: DeserializeOwned>(&self) -> List<T> {
        let request = v1::ListRequest {
            namespace: self.name().to_owned(),
            environment: self.environment_name(),
            ..Default::default()
        };
        List { namespace: self.clone(), request, freshness: self.freshness, type_: PhantomData }
    }

    /// Lists an entry's versions, newest first. Deletions have no value. Neither do erased versions,
    /// unless `T` accepts the mask, which is a string.
    pub fn history<T: DeserializeOwned>(&self, key: impl Into<String>) -> History<T> {
        let request = v1::HistoryRequest {
            namespace: self.name().to_owned(),
            key: key.into(),
            environment: self.environment_name(),
            ..Default::default()
        };
        History { namespace: self.clone(), request, freshness: self.freshness, type_: PhantomData }
    }
}

impl<T> List<T> {
    freshness!();

    /// Filters entries by key prefix.
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.request.prefix = prefix.into();
        self
    }

    /// Sets the number of entries per page, from 1 to 1000. Defaults to 100.
    pub fn page_size(mut self, entries: u32) -> Self {
        self.request.limit = entries;
        self
    }
}

impl<T> History<T> {
    freshness!();

    /// Sets the number of versions per page, from 1 to 1000. Defaults to 100.
    pub fn page_size(mut self, versions: u32) -> Self {
        self.request.limit = versions;
        self
    }
}

impl<T: DeserializeOwned> List<T> {
    /// Returns a stream of entries. The stream ends after the first error.
    pub fn stream(self) -> Pages<Versioned<T>> {
        let Self { namespace, mut request, freshness, .. } = self;
        request.read = freshness.options();
        Pages::new(
            move |cursor| {
                let client = namespace.client.clone();
                let request = v1::ListRequest { cursor, ..request.clone() };
                Box::pin(async move {
                    let page = client.list(request).await?;
                    Ok((page.items, page.next_cursor))
                })
            },
            Versioned::of,
        )
    }
}

impl<T: DeserializeOwned> History<T> {
    /// Returns a stream of versions. The stream ends after the first error.
    pub fn stream(self) -> Pages<Versioned<Option<T>>> {
        let Self { namespace, mut request, freshness, .. } = self;
        request.read = freshness.options();
        Pages::new(
            move |cursor| {
                let client = namespace.client.clone();
                let request = v1::HistoryRequest { cursor, ..request.clone() };
                Box::pin(async move {
                    let page = client.history(request).await?;
                    Ok((page.items, page.next_cursor))
                })
            },
            |entry| {
                if entry.deleted {
                    return Ok(Versioned::new(None, entry));
                }
                if entry.erased {
                    // The mask is a string, which must not end the history of another type.
                    return Ok(Versioned::new(serde_json::from_slice(&entry.value).ok(), entry));
                }
                Versioned::of(entry)
            },
        )
    }
}

type Page<M> = (Vec<M>, String);

/// A [`Stream`] over the items of a paginated listing, returned by [`List::stream`],
/// [`History::stream`] and [`Namespace::changes`]. `M` is the underlying protobuf message type.
#[must_use = "streams do nothing unless polled"]
pub struct Pages<I, M = v1::Entry> {
    read: Box<dyn Fn(String) -> CallFuture<Page<M>> + Send>,
    convert: fn(M) -> Result<I, Error>,
    buffered: VecDeque<M>,
    /// The cursor for the next page, or `None` after the last page.
    next: Option<String>,
    reading: Option<CallFuture<Page<M>>>,
}

impl<I, M> fmt::Debug for Pages<I, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.buffered.len();
        f.debug_struct("Pages").field("buffered", &count).field("next", &self.next).finish()
    }
}

impl<I, M: Unpin> Pages<I, M> {
    pub(crate) fn new(
        read: impl Fn(String) -> CallFuture<Page<M>> + Send + 'static,
        convert: fn(M) -> Result<I, Error>,
    ) -> Self {
        Self {
            read: Box::new(read),
            convert,
            buffered: VecDeque::new(),
            next: Some(String::new()),
            reading: None,
        }
    }

    /// Returns the next item, or `None` once the stream has ended or failed. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Result<I, Error>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Collects the remaining items into a vector.
    ///
    /// # Errors
    /// Returns the first error from the stream, or [`Error::InvalidArgument`] if there are more
    /// than `max` items.
    pub async fn collect_at_most(mut self, max: usize) -> Result<Vec<I>, Error> {
        let mut all = Vec::new();
        while let Some(item) = self.next().await {
            if all.len() >= max {
                return Err(Error::InvalidArgument {
                    field: "max",
                    reason: format!("more than {max} items; iterate over the stream instead"),
                });
            }
            all.push(item?);
        }
        Ok(all)
    }

    fn end(&mut self) {
        self.next = None;
        self.buffered.clear();
    }
}

impl<I, M: Unpin> Stream for Pages<I, M> {
    type Item = Result<I, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(entry) = self.buffered.pop_front() {
                let item = (self.convert)(entry);
                if item.is_err() {
                    self.end();
                }
                return Poll::Ready(Some(item));
            }
            let Some(cursor) = self.next.clone() else { return Poll::Ready(None) };
            let mut reading = match self.reading.take() {
                Some(reading) => reading,
                None => (self.read)(cursor.clone()),
            };
            match reading.as_mut().poll(context) {
                Poll::Pending => {
                    self.reading = Some(reading);
                    return Poll::Pending;
                }
                Poll::Ready(Ok((_, next))) if !next.is_empty() && next == cursor => {
                    // The cursor didn't advance, so continuing would loop forever.
                    self.end();
                    return Poll::Ready(Some(Err(Error::Malformed { missing: "next page" })));
                }
                Poll::Ready(Ok((items, next))) => {
                    self.buffered = items.into();
                    self.next = (!next.is_empty()).then_some(next);
                }
                Poll::Ready(Err(error)) => {
                    self.end();
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}
