//! Checks the connections that pings don't use, and whether new connections work.
//!
//! A firewall rule or a bad certificate only affects new connections, and a wrong MTU only affects
//! large packets. Without this check, the next election or restart would reveal them. The check also
//! keeps the append and request connections open, so that a new leader doesn't have to dial.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tonic::metadata::MetadataValue;

use crate::cluster::ping::{self, root_cause};
use crate::network::connections::{Link, LinkProblem, PeerClient, Purpose};
use crate::node::Node;

/// The metadata key that marks a link check. Its value is padding.
pub(crate) const METADATA_KEY: &str = "x-link-check";
/// Enough to fill a jumbo frame. Header compression doesn't shorten `X`.
const PADDING: [u8; 9_216] = [b'X'; 9_216];
/// One lost packet can fail an attempt.
const ATTEMPTS: u32 = 2;
/// How much longer the timeouts are for a peer that is too far away for the regular ones.
const DISTANT_FACTOR: u32 = 3;

/// Checks the link to every peer until dropped. Each peer has its own task, so that a dead one
/// doesn't delay the others.
pub(crate) async fn watch(node: Arc<Node>) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    loop {
        tokio::time::sleep(node.local.tuning.election_timeout()).await;
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        for id in node.members().into_keys() {
            // Until a ping has verified the address, it may lead to another node.
            if id != node.local.node_id() && node.local.reachable(id) {
                running.entry(id).or_insert_with(|| tasks.spawn(watch_peer(Arc::clone(&node), id)));
            }
        }
    }
}

async fn watch_peer(node: Arc<Node>, id: u64) {
    while let Some(address) = node.members().remove(&id) {
        check(&node, id, &address).await;
        tokio::time::sleep(node.local.tuning.progress_timeout()).await;
    }
}

/// Returns the members that have not responded recently, or that fail their link check.
pub(crate) fn unreachable(node: &Node) -> Vec<u64> {
    let problems = node.local.connections.link_problems();
    let peers = node.members().into_keys().filter(|id| *id != node.local.node_id());
    peers.filter(|id| !node.local.reachable(*id) || problems.contains_key(id)).collect()
}

async fn check(node: &Node, id: u64, address: &str) {
    let connections = &node.local.connections;
    let link = node.local.link(id, address);
    let probe = Probe::new(node, id, 1);
    if connections.is_ping_failing(id) {
        // A leader keeps its control connection when a ping times out, but that connection may be
        // the only problem. Its messages are small, so large ones don't have to work.
        if node.leads()
            && let Ok(mut client) = link.unshared().client(Purpose::Request)
            && probe.call(&mut client, &[]).await.is_ok()
        {
            link.reset(Purpose::Control);
        }
        return;
    }
    let try_open = async |purpose| probe.call(&mut link.client(purpose)?, &[]).await;
    let (append, request, mut new) = tokio::join!(
        try_open(Purpose::Append),
        try_open(Purpose::Request),
        probe.retry_new_connection(&link),
    );
    if new.is_none() {
        // Otherwise, a link that is always slow would never be checked.
        new = Probe::new(node, id, DISTANT_FACTOR).retry_new_connection(&link).await;
    }
    let Some(new) = new else { return };
    connections.set_link_problem(&link, new.as_ref().err());
    if new.is_err() {
        // Keep the open connections, because there is no replacement.
        return;
    }
    for (purpose, result) in [(Purpose::Append, append), (Purpose::Request, request)] {
        // The connection may only be congested. That is harmless, because its calls continue.
        if let Err(error) = result {
            tracing::info!(
                peer = id,
                address,
                reason = error,
                "reopening the {purpose} connection"
            );
            link.reset(purpose);
        }
    }
}

/// Sends test requests to one peer.
struct Probe<'a> {
    node: &'a Node,
    id: u64,
    timeout: Duration,
    /// A failed request only counts if the control connection responds within this much shorter time.
    control_timeout: Duration,
}

impl<'a> Probe<'a> {
    fn new(node: &'a Node, id: u64, timeout_factor: u32) -> Self {
        let tuning = &node.local.tuning;
        let timeout = tuning.election_timeout() * 2 * timeout_factor;
        let control_timeout = tuning.heartbeat_interval * 2 * timeout_factor;
        Self { node, id, timeout, control_timeout }
    }

    /// Returns `None` if the attempts prove nothing, because the peer is down or the link is slow.
    async fn retry_new_connection(&self, link: &Arc<Link>) -> Option<Result<(), LinkProblem>> {
        let local = &self.node.local;
        let mut result = Ok(());
        for _ in 0..ATTEMPTS {
            result = self.try_new_connection(link).await;
            if result.is_ok() {
                break;
            }
            // A peer that is shutting down closes its listener first.
            tokio::time::sleep(local.tuning.heartbeat_interval).await;
            let mut control = link.client(Purpose::Control).ok()?;
            let response = tokio::time::timeout(self.control_timeout, self.call(&mut control, &[]));
            let is_prompt = matches!(response.await, Ok(Ok(())));
            if !is_prompt || !local.progress.allowances.network().is_zero() {
                return None;
            }
        }
        Some(result)
    }

    /// Sends requests on a new connection. A handshake is not enough, because in TLS 1.3 the server
    /// rejects the client's certificate afterward.
    async fn try_new_connection(&self, link: &Link) -> Result<(), LinkProblem> {
        let client = link.unshared().client(Purpose::Request);
        let mut client = client.map_err(LinkProblem::NewConnections)?;
        self.call(&mut client, &[]).await.map_err(LinkProblem::NewConnections)?;
        self.call(&mut client, &PADDING).await.map_err(LinkProblem::LargeMessages)
    }

    async fn call(&self, client: &mut PeerClient, padding: &[u8]) -> Result<(), String> {
        let Self { node, id, timeout, .. } = *self;
        let message = ping::request(node);
        let mut request = node.request(id, message, timeout * 2);
        let padding = MetadataValue::try_from(padding).map_err(|error| error.to_string())?;
        request.metadata_mut().insert(METADATA_KEY, padding);
        let reply = tokio::time::timeout(timeout, client.identify(request))
            .await
            .map_err(|_| format!("no response within {timeout:?}"))?
            .map_err(|status| root_cause(&status))?;
        match reply.get_ref().node_id {
            other if other != id => Err(format!("reached node {other}")),
            _ => Ok(()),
        }
    }
}
