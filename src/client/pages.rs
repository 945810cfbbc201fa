//! Listings as streams, with one page in memory.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::namespace::{Freshness, Namespace, freshness};
use crate::reads::Answer;
use crate::v1;
use crate::value::Versioned;

/// A listing; see [`Namespace::list`].
#[derive(Debug)]
#[must_use = "nothing is sent before the stream is polled"]
pub struct List<T> {
    namespace: Namespace,
    request: v1::ListRequest,
    freshness: Freshness,
    type_: PhantomData<fn() -> T>,
}

/// A history; see [`Namespace::history`].
#[derive(Debug)]
#[must_use = "nothing is sent before the stream is polled"]
pub struct History<T> {
    namespace: Namespace,
    request: v1::HistoryRequest,
    freshness: Freshness,
    type_: PhantomData<fn() -> T>,
}

impl Namespace {
    /// Reads all entries, sorted by key. Pages may have different revisions;
    /// [`Client::export`](crate::Client::export) reads all entries at one revision.
    pub fn list<T: DeserializeOwned>(&self) -> List<T> {
        let request = v1::ListRequest {
            namespace: self.name().to_owned(),
            environment: self.environment_name(),
            ..Default::default()
        };
        List { namespace: self.clone(), request, freshness: self.freshness, type_: PhantomData }
    }

    /// Reads the versions of an entry, newest first. A delete has no value.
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

    /// Only keys with this prefix.
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.request.prefix = prefix.into();
        self
    }

    /// Entries in a page, 1 to 1000. Default: 100.
    pub fn page_size(mut self, entries: u32) -> Self {
        self.request.limit = entries;
        self
    }
}

impl<T> History<T> {
    freshness!();

    /// Versions in a page, 1 to 1000. Default: 100.
    pub fn page_size(mut self, versions: u32) -> Self {
        self.request.limit = versions;
        self
    }
}

impl<T: DeserializeOwned> List<T> {
    /// The entries. The stream ends after the first error.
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
    /// The versions. The stream ends after the first error.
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
                Versioned::of(entry)
            },
        )
    }
}

type Page<M> = (Vec<M>, String);

/// The items of all pages, in order; a [`Stream`]. Made by [`List::stream`], [`History::stream`] and
/// [`Namespace::changes`]. `M` is an item as the node sends it.
#[must_use = "a stream does nothing before it is polled"]
pub struct Pages<I, M = v1::Entry> {
    read: Box<dyn Fn(String) -> Answer<Page<M>> + Send>,
    turn: fn(M) -> Result<I, Error>,
    buffered: VecDeque<M>,
    /// The cursor of the next page; `None` after the last.
    next: Option<String>,
    reading: Option<Answer<Page<M>>>,
}

impl<I, M> fmt::Debug for Pages<I, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.buffered.len();
        f.debug_struct("Pages").field("buffered", &count).field("next", &self.next).finish()
    }
}

impl<I, M: Unpin> Pages<I, M> {
    pub(crate) fn new(
        read: impl Fn(String) -> Answer<Page<M>> + Send + 'static,
        turn: fn(M) -> Result<I, Error>,
    ) -> Self {
        Self {
            read: Box::new(read),
            turn,
            buffered: VecDeque::new(),
            next: Some(String::new()),
            reading: None,
        }
    }

    /// The next item; `None` after the last one and after an error. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<I, Error>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// All items that are left.
    ///
    /// # Errors
    /// The first error of the stream; [`Error::InvalidArgument`] when there are more than `max`.
    pub async fn collect_at_most(mut self, max: usize) -> Result<Vec<I>, Error> {
        let mut all = Vec::new();
        while let Some(item) = self.next().await {
            if all.len() >= max {
                return Err(Error::InvalidArgument {
                    field: "max",
                    reason: format!("there are more than {max}; read them one by one"),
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
                let item = (self.turn)(entry);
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
                    // The listing would never end.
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
