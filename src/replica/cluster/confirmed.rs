//! Prevents a node from running on a stale copy of its data directory, which is missing votes and
//! log entries that the node has already acknowledged.
//!
//! Each node tracks the latest durable position of every peer and shares these positions in ping
//! responses. At startup, a node compares its disk with the positions that its peers have recorded
//! for it. It may be unable to reach a peer that can reach it, so Raft requests carry the receiver's
//! position too. The positions are persisted in a file, which may be up to [`INTERVAL`] out of date.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use llm_config_proto::internal as pb;
use prost::Message as _;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::error::StartError;
use crate::format::codec::{log_id_from_proto, log_id_to_proto, seal, unseal};
use crate::local::Local;
use crate::node::Node;
use crate::peers::quorum_contact::Durable;
use crate::platform;
use crate::storage::directory::Directory;

const FILE: &str = "confirmed";
const METADATA_KEY: &str = "x-target-position-bin";
const INTERVAL: Duration = Duration::from_secs(5);

type Disks = BTreeMap<u64, Durable>;

fn disk_to_proto(disk: Durable) -> pb::confirmed::Disk {
    pb::confirmed::Disk { term: disk.term, last: disk.last.as_ref().map(log_id_to_proto) }
}

fn disk_from_proto(disk: pb::confirmed::Disk) -> Durable {
    Durable { term: disk.term, last: disk.last.as_ref().map(log_id_from_proto) }
}

fn to_proto(disks: Disks) -> pb::Confirmed {
    pb::Confirmed { disks: disks.into_iter().map(|(id, disk)| (id, disk_to_proto(disk))).collect() }
}

fn from_proto(message: pb::Confirmed) -> Disks {
    message.disks.into_iter().map(|(id, disk)| (id, disk_from_proto(disk))).collect()
}

/// Returns the durable positions of all nodes, including this one, for a ping response. They need
/// to be shared because followers only acknowledge entries to the leader, and the leader itself may
/// fail.
pub(crate) fn shared(node: &Node) -> pb::Confirmed {
    let mut disks = node.local.followers.disks();
    disks.insert(node.local.node_id(), node.log.durable().into());
    to_proto(disks)
}

/// Merges the positions from a peer's ping response.
pub(crate) fn learn(node: &Node, disks: pb::Confirmed) {
    for (id, Durable { term, last }) in from_proto(disks) {
        node.local.followers.record_durable(id, term, last);
    }
}

/// Loads the persisted positions. A corrupt file is treated as empty, since the positions can be
/// relearned from peers.
pub(crate) fn load(directory: &Directory) -> Disks {
    let disks = || -> io::Result<Disks> {
        let Some(content) = directory.read_file(FILE)? else { return Ok(Disks::new()) };
        Ok(from_proto(unseal("confirmed positions file", &content.into())?))
    };
    disks().unwrap_or_else(|error| {
        tracing::warn!(reason = %error, "failed to read confirmed peer positions");
        Disks::new()
    })
}

/// Persists the positions if they have changed. This function performs blocking I/O.
pub(crate) fn store(node: &Node) {
    let mut disks = node.local.followers.disks();
    let members = node.local.state.registry().nodes;
    disks.retain(|id, _| *id != node.local.node_id() && members.contains_key(id));
    if disks == load(&node.directory) {
        return;
    }
    if let Err(error) = node.directory.write_file(FILE, &seal(&to_proto(disks))) {
        tracing::warn!(reason = %error, "failed to save confirmed peer positions");
    }
}

/// Persists the positions periodically until the node stops.
pub(crate) async fn watch(node: &Arc<Node>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let handle = Arc::clone(node);
        // A panic in the task is logged, and the next iteration retries.
        drop(platform::spawn_blocking(move || store(&handle)).await);
    }
}

/// Stops this node if its disk is behind the position that a peer has recorded for it.
pub(crate) fn check(node: &Node, id: u64, reply: &pb::IdentifyReply) {
    let last = reply.confirmed_last.as_ref().map(log_id_from_proto);
    stop_if_stale(node, id, Durable { term: reply.confirmed_term, last });
}

/// Adds the position that this node has recorded for `target` to a Raft request.
pub(crate) fn stamp(local: &Local, target: u64, metadata: &mut MetadataMap) {
    let position = disk_to_proto(local.followers.disk(target)).encode_to_vec();
    metadata.insert_bin(METADATA_KEY, MetadataValue::from_bytes(&position));
}

/// Like [`check`], for a request from node `source`. Returns whether to reject the request, because
/// a vote from a stale copy could elect a leader that is missing acknowledged writes.
pub(crate) fn rejects_request(node: &Node, source: u64, metadata: &MetadataMap) -> bool {
    let is_new = node.local.cluster_id().is_none();
    if is_new {
        return false;
    }
    let bytes = metadata.get_bin(METADATA_KEY).and_then(|value| value.to_bytes().ok());
    let disk = bytes.and_then(|bytes| pb::confirmed::Disk::decode(bytes).ok());
    disk.is_some_and(|disk| stop_if_stale(node, source, disk_from_proto(disk)))
}

/// Returns whether this node's disk is behind `durable`, which node `id` has recorded.
fn stop_if_stale(node: &Node, id: u64, durable: Durable) -> bool {
    let position = node.log.position();
    let is_stale = durable.is_lost_at(position);
    if is_stale {
        let on_disk = Durable::from(position);
        node.local.fail(StartError::DataDir(format!(
            "{}: data directory is a stale copy: node {id} recorded {durable} for this node, but the \
            directory contains {on_disk}; restore the latest copy, or replace this node",
            node.directory.root().display()
        )));
    }
    is_stale
}
