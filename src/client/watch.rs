//! Watches. After a disconnect, a watch resumes on another node from the last delivered revision.

use std::collections::HashMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response, Status, Streaming};

use crate::client::{Client, Effect, Upstream, cluster, config, linearizable};
use crate::error::{Error, Rejection};
use crate::link::Link;
use crate::retry::{Failure, LONG_BACKOFF_MAX, backoff_within, classify};
use crate::token::Credential;
use crate::v1::{ListNamespacesRequest, ListRequest, WatchRequest, WatchResponse};

/// A watch that receives no data for this long moves to another node. Nodes send a bookmark every 4.5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time to receive a large message, provided that data keeps arriving.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

type Item = Result<WatchResponse, Error>;
/// An in-flight read. It returns ownership of the feed along with the item.
type Work = Pin<Box<dyn Future<Output = (Box<Feed>, Option<Item>)> + Send>>;

/// A [`Stream`] of changes, created by [`Client::watch`].
///
/// Each item contains all events for one revision, or is a bookmark with no events. Revisions are
/// never skipped or repeated, even across reconnects.
///
/// If the node stops responding or loses its quorum, the watch fails over to another node.
///
/// The initial connection must succeed within [`crate::Options::timeout`]. After that, the watch
/// reconnects indefinitely. The stream ends after the first error. `REVISION_COMPACTED` means that
/// changes were missed, possibly because the cluster was restored from an older backup, and that
/// you need to reload all values.
pub struct Watch {
    state: State,
}

enum State {
    Idle(Box<Feed>),
    Busy(Work),
    Ended,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.state {
            State::Idle(feed) => f.debug_tuple("Watch").field(feed).finish(),
            State::Busy(_) => f.write_str("Watch(waiting)"),
            State::Ended => f.write_str("Watch(ended)"),
        }
    }
}

impl Client {
    /// Watches for changes. The watch connects on the first call to [`Watch::next`].
    #[must_use]
    pub fn watch(&self, request: WatchRequest) -> Watch {
        Watch { state: State::Idle(Box::new(Feed::new(self.clone(), request))) }
    }

    /// Creates a watch for a live config. Outages are yielded as errors but don't end the stream.
    /// Entries only include the fields that applications need. `cluster` is the ID of the cluster that
    /// the values were loaded from.
    pub(crate) fn follow(&self, request: WatchRequest, cluster: Option<String>) -> Watch {
        let feed = Feed { is_live: true, cluster, ..Feed::new(self.clone(), request) };
        Watch { state: State::Idle(Box::new(feed)) }
    }
}

impl Watch {
    /// Returns the next item. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<WatchResponse, Error>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Sets the ID of the cluster that the starting revision came from, so that the watch also detects
    /// a restore that precedes its first connection.
    #[doc(hidden)] // for `export --follow`
    #[must_use]
    pub fn in_cluster(mut self, cluster_id: String) -> Self {
        if let State::Idle(feed) = &mut self.state {
            feed.cluster = Some(cluster_id);
        }
        self
    }

    /// Returns whether the response that was just returned is the first one after a reconnect.
    #[doc(hidden)] // for `export --follow`
    #[must_use]
    pub fn has_reconnected(&self) -> bool {
        matches!(&self.state, State::Idle(feed) if feed.has_reconnected)
    }
}

impl Stream for Watch {
    type Item = Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item>> {
        loop {
            self.state = match std::mem::replace(&mut self.state, State::Ended) {
                State::Idle(mut feed) => State::Busy(Box::pin(async move {
                    let item = feed.next().await;
                    (feed, item)
                })),
                State::Busy(mut work) => match work.as_mut().poll(context) {
                    Poll::Pending => {
                        self.state = State::Busy(work);
                        return Poll::Pending;
                    }
                    Poll::Ready((feed, item)) => {
                        if item.is_some() {
                            self.state = State::Idle(feed);
                        }
                        return Poll::Ready(item);
                    }
                },
                State::Ended => return Poll::Ready(None),
            };
        }
    }
}

/// Opens a watch stream and returns it with the node's cluster ID, if available.
async fn open_watch(
    channel: Link,
    mut request: Request<WatchRequest>,
    is_brief: bool,
) -> Result<Response<(Streaming<WatchResponse>, Option<String>)>, Status> {
    if is_brief {
        request.metadata_mut().insert("x-config-brief", AsciiMetadataValue::from_static("true"));
    }
    let stream = config(channel).watch(request).await?;
    let cluster = cluster(stream.metadata()).map(str::to_owned);
    Ok(stream.map(|stream| (stream, cluster)))
}

#[derive(Debug)]
struct Feed {
    client: Client,
    request: WatchRequest,
    stream: Option<Streaming<WatchResponse>>,
    /// The node serving the current or most recent stream.
    upstream: Option<Upstream>,
    credential: Option<Credential>,
    /// The last delivered revision, or `None` before the first connection.
    delivered: Option<u64>,
    /// The ID of the cluster that the delivered revisions came from. A restore changes the ID.
    cluster: Option<String>,
    opened: bool,
    ended: bool,
    is_live: bool,
    /// Whether the last attempt to reopen the stream failed on all nodes.
    outage: bool,
    /// The number of stream failures since the last delivered item.
    failures: u32,
    has_reconnected: bool,
    reopen_at: Option<Instant>,
}

impl Feed {
    fn new(client: Client, request: WatchRequest) -> Self {
        Self {
            client,
            delivered: request.from_revision.checked_sub(1),
            cluster: None,
            request,
            stream: None,
            upstream: None,
            credential: None,
            opened: false,
            ended: false,
            is_live: false,
            outage: false,
            failures: 0,
            has_reconnected: false,
            reopen_at: None,
        }
    }

    async fn next(&mut self) -> Option<Item> {
        loop {
            if self.ended {
                return None;
            }
            if let Err(error) = self.ensure_open().await {
                return Some(Err(error));
            }
            let (Some(stream), Some(upstream)) = (&mut self.stream, &self.upstream) else {
                self.disconnect("missing upstream node");
                continue;
            };
            let message = tokio::select! {
                biased;
                message = stream.message() => Some(message),
                () = upstream.link.idle(IDLE_TIMEOUT, Instant::now() + MESSAGE_TIMEOUT) => None,
            };
            match message {
                Some(Ok(Some(response))) => {
                    // This flag also announces a membership change.
                    if response.report {
                        self.client.mark_members_outdated();
                    }
                    self.client.discover(&upstream.address);
                    if response.revision < self.delivered.unwrap_or(0) && self.is_restored().await {
                        self.ended = true;
                        return Some(Err(self.restored().into()));
                    }
                    if let Some(response) = self.accept(response) {
                        return Some(Ok(response));
                    }
                }
                Some(Err(status)) => {
                    match classify(&status, &upstream.address) {
                        // An expired token may have been replaced.
                        Failure::Rejected(rejection)
                            if !(rejection.is_unauthenticated()
                                && self.client.has_new_token(self.credential.as_ref())) =>
                        {
                            self.ended = true;
                            return Some(Err(rejection.into()));
                        }
                        failure => self.disconnect(&failure.reason()),
                    }
                }
                Some(Ok(None)) => self.disconnect("stream closed by node"),
                None => self.disconnect("timed out waiting for bookmark"),
            }
        }
    }

    /// Opens the stream if it isn't already open.
    async fn ensure_open(&mut self) -> Result<(), Error> {
        if self.stream.is_some() {
            return Ok(());
        }
        if let Some(at) = self.reopen_at {
            tokio::time::sleep_until(at).await;
        }
        match self.open().await {
            Ok(stream) => {
                self.stream = Some(stream);
                (self.opened, self.outage) = (true, false);
                Ok(())
            }
            Err(Error::NotSent { reason }) if self.opened || self.is_live => {
                self.disconnect(&reason);
                let is_new = !std::mem::replace(&mut self.outage, true);
                if is_new && self.is_live { Err(Error::NotSent { reason }) } else { Ok(()) }
            }
            Err(error) => {
                self.ended = true;
                Err(error)
            }
        }
    }

    async fn open(&mut self) -> Result<Streaming<WatchResponse>, Error> {
        let last_revision = match self.delivered {
            Some(delivered) => delivered,
            // Pin the starting revision now, so that the stream can resume even if it breaks before
            // the first item.
            None => {
                let revision = self.client.status().await?.revision;
                revision.max(self.client.revision())
            }
        };
        self.delivered = Some(last_revision);
        self.credential = self.client.credential();
        let request =
            WatchRequest { from_revision: last_revision.saturating_add(1), ..self.request.clone() };
        // During an outage, the watch applies its own backoff, so disable the client's retries.
        let client = if self.outage { self.client.once() } else { self.client.clone() };
        let is_brief = self.is_live;
        let open = |link, request| open_watch(link, request, is_brief);
        let mut response = client.call(&Effect::Stream, request, open).await?;
        let previous = std::mem::replace(&mut self.upstream, response.extensions_mut().remove());
        if let (Some(previous), Some(current)) = (previous, &self.upstream)
            && previous.address != current.address
        {
            self.client.nodes().failed_over(&previous.address);
        }
        let (stream, cluster) = response.into_inner();
        if let Some(cluster) = cluster
            && *self.cluster.get_or_insert_with(|| cluster.clone()) != cluster
        {
            return Err(self.restored().into());
        }
        Ok(stream)
    }

    /// Returns whether the cluster is behind the last delivered revision. A lagging node also sends
    /// old bookmarks, so this is confirmed with a linearizable read.
    async fn is_restored(&self) -> bool {
        let WatchRequest { namespace, namespace_prefix, environment, .. } = self.request.clone();
        let read = Some(linearizable(None));
        let succeeded = if namespace.is_empty() {
            let request = ListNamespacesRequest {
                prefix: namespace_prefix,
                limit: 1,
                read,
                ..Default::default()
            };
            self.client.list_namespaces(request).await.is_ok()
        } else {
            // List requests don't support layers, so use the last one, which is never a pattern.
            let namespace = namespace.rsplit(',').next().unwrap_or_default().to_owned();
            let request =
                ListRequest { namespace, environment, limit: 1, read, ..Default::default() };
            self.client.list(request).await.is_ok()
        };
        succeeded && self.client.revision() < self.delivered.unwrap_or(0)
    }

    fn restored(&self) -> Rejection {
        let message = format!(
            "revision {} not found: the cluster was restored from a backup or replaced; reload all \
             values",
            self.delivered.unwrap_or(0)
        );
        Rejection::new("REVISION_COMPACTED", message, HashMap::new())
    }

    /// Filters out responses that have already been delivered.
    fn accept(&mut self, response: WatchResponse) -> Option<WatchResponse> {
        let last_revision = self.delivered.unwrap_or(0);
        let new = response.revision > last_revision;
        if !(new || (response.events.is_empty() && response.revision == last_revision)) {
            return None;
        }
        self.has_reconnected = self.failures > 0;
        self.failures = 0;
        self.delivered = Some(response.revision);
        self.client.seen(response.revision);
        Some(response)
    }

    fn disconnect(&mut self, reason: &str) {
        tracing::debug!(after = self.delivered, reason, "watch disconnected; reconnecting");
        if let (Some(_), Some(upstream)) = (self.stream.take(), &self.upstream) {
            self.client.nodes().mark_unresponsive(&upstream.address);
            self.client.nodes().reconnect(&upstream.address);
            self.client.mark_members_outdated();
        }
        self.reopen_at = Some(Instant::now() + backoff_within(self.failures, LONG_BACKOFF_MAX));
        self.failures = self.failures.saturating_add(1);
    }
}
