//! Links a restored cluster to its predecessor, and stops the nodes that a restore left behind.
//!
//! A restored cluster's ID ends with a checksum of its predecessor's ID. Every message that includes
//! a cluster ID therefore also reports the restore, whichever release or format the sender uses.

use std::collections::BTreeSet;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::cluster::ping::PingError;
use crate::error::StartError;
use crate::node::Node;

/// The number of leading bytes that distinguish the restores of one cluster.
const UNIQUE_BYTES: usize = 10;
/// Gives a leader time to reconnect to a node that has just started.
const LEADERLESS_MIN: Duration = Duration::from_secs(3);

/// Returns the ID of a cluster that is restored from a backup of `predecessor`.
pub(crate) fn restored_id(seed: &[u8; 32], predecessor: &str) -> String {
    let unique = uuid::Builder::from_custom_bytes(std::array::from_fn(|index| seed[index]));
    with_checksum(unique.into_uuid(), predecessor).to_string()
}

/// Returns whether cluster `cluster_id` was restored from a backup of cluster `predecessor`.
#[must_use]
pub fn is_restored_from(cluster_id: &str, predecessor: &str) -> bool {
    Uuid::try_parse(cluster_id).is_ok_and(|id| id == with_checksum(id, predecessor))
}

fn with_checksum(id: Uuid, predecessor: &str) -> Uuid {
    let mut bytes = id.into_bytes();
    let (unique, checksum) = bytes.split_at_mut(UNIQUE_BYTES);
    let hash = Sha256::new().chain_update(unique).chain_update(predecessor).finalize();
    checksum.copy_from_slice(&hash[..checksum.len()]);
    Uuid::from_bytes(bytes)
}

/// Stops this node if the errors of a ping round show that its cluster was replaced. Nothing is
/// written to disk. In particular, a `removed` marker would let an automatic join discard the data.
pub(crate) fn stop_if_superseded<'a>(
    node: &Node,
    errors: impl Iterator<Item = (u64, &'a PingError)>,
) {
    let (mut restored, mut other_history) = (BTreeSet::new(), BTreeSet::new());
    for (id, error) in errors {
        match error {
            PingError::Restored(_) => restored.insert(id),
            PingError::OtherHistory => other_history.insert(id),
            _ => continue,
        };
    }
    let voters = node.voters();
    let problem = if voters.is_majority(&other_history) {
        format!(
            "nodes {other_history:?} belong to a different restore of this cluster, or have a \
            different data directory registered for this node"
        )
    } else if voters.needs_any_of(&restored) && is_leaderless(node) {
        // A drill can run at a failed member's address, so a minority of the voters proves nothing.
        format!(
            "the cluster was restored from a backup without this node, and now runs at the \
            addresses of nodes {restored:?}"
        )
    } else {
        return;
    };
    node.local.fail(StartError::DataDir(format!(
        "{}: {problem}; keep this directory if you need its data, and replace the node",
        node.directory.root().display()
    )));
}

fn is_leaderless(node: &Node) -> bool {
    let local = &node.local;
    let age = if node.leads() { local.unconfirmed() } else { local.contacts.leader_age() };
    let age = age.unwrap_or_else(|| local.contacts.started.elapsed());
    age > LEADERLESS_MIN.max(local.tuning.election_timeout_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_identifies_only_the_predecessor() {
        let (first, second) = (restored_id(&[1; 32], "old"), restored_id(&[2; 32], "old"));
        assert_eq!(
            first, "01010101-0101-8101-8101-64b0745ba37f",
            "other releases must recognize the ID"
        );
        assert!(is_restored_from(&first, "old") && is_restored_from(&second, "old"));
        for other in ["", "other", &first, &second] {
            assert!(!is_restored_from(&first, other) && !is_restored_from(other, &first));
        }
    }
}
