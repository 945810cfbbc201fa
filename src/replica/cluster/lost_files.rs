//! Detects files that were deleted from the data directory while the node is running.
//!
//! Open files keep working after they are deleted, so nothing else would fail until the next start.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::ping::ping_voters;
use crate::error::StartError;
use crate::network::peer_identity::should_log;
use crate::node::Node;
use crate::platform::fs;
use crate::storage::directory::{SNAPSHOT_POINTER, STATE_POINTER};
use crate::storage::hang::PROBE_FILE;

const INTERVAL: Duration = Duration::from_millis(250);
/// One command may be deleting every node's directory. An idle peer takes a second to notice.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Describes the problem if new entries would be lost at the next start.
pub(crate) fn data_loss(node: &Node) -> Option<String> {
    // A leader that is elected now can't commit its first entry, so it serves no linearizable read.
    let advice = "keep this node running, and save its data with `llm-config backup create` \
                  (if that fails, add `--consistency cached`)";
    node.log.stats().is_deleted().then(|| describe(node, advice))
}

/// Returns whether this leader must not hand over. If the other voters have lost their files too, no
/// successor could serve a linearizable backup. If they haven't, [`watch`] stops this node.
pub(crate) fn must_keep_leading(node: &Node) -> bool {
    node.log.stats().is_deleted()
}

fn describe(node: &Node, advice: &str) -> String {
    let root = node.directory.root().display();
    format!("{root}: the identity file or the log was deleted or moved; {advice}")
}

/// Stops a node that has lost its files, if the cluster can continue without it. Otherwise, the
/// node keeps serving reads, because its open files may be the last copy of the data.
pub(crate) async fn watch(node: &Node) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !node.log.stats().is_deleted() {
            continue;
        }
        tokio::time::sleep(GRACE_PERIOD).await;
        let is_expendable = has_intact_majority(node).await;
        // The files may have been moved back in the meantime.
        let Some(problem) = data_loss(node) else { continue };
        if is_expendable {
            let reason = describe(node, "put the files back, or replace this node");
            node.local.fail(StartError::DataDir(reason));
        } else if should_log(&problem) {
            tracing::error!(problem, "this node's open files may be the last copy of the data");
        }
    }
}

/// Returns whether a majority of the voters still have their files, and therefore every committed
/// entry. Earlier pings don't count, because they may predate the deletion.
async fn has_intact_majority(node: &Node) -> bool {
    let mut replies = ping_voters(node).await;
    replies.retain(|_, reply| !reply.has_lost_files);
    node.voters().is_majority(&replies.into_keys().collect())
}

/// Checks that the files for the next start exist, and that it could create more.
/// This function performs blocking I/O.
pub(crate) fn check(node: &Node) -> Result<(), String> {
    if let Some(problem) = data_loss(node) {
        return Err(problem);
    }
    node.directory.read_identity().map_err(|error| error.to_string())?;
    let list = || required_files(node).map_err(|error| error.to_string());
    for path in list()? {
        // A compaction or a snapshot may have replaced the file in the meantime.
        if let Err(error) = fs::File::open(&path)
            && list()?.contains(&path)
        {
            return Err(format!("{}: {error}; restore it, or replace this node", path.display()));
        }
    }
    // A start creates files, which fails on a volume that is read-only or has no inodes left.
    let root = node.directory.root();
    let probe = root.join(PROBE_FILE);
    let result = fs::File::create(&probe).and_then(|_| fs::remove_file(&probe));
    result.map_err(|error| format!("{}: cannot create a file: {error}", root.display()))
}

fn required_files(node: &Node) -> io::Result<Vec<PathBuf>> {
    let mut files = node.log.files();
    files.push(node.directory.root().join(STATE_POINTER));
    for pointer in [STATE_POINTER, SNAPSHOT_POINTER] {
        let Some(database) = node.directory.pointer(pointer)? else { continue };
        let current = database.join("CURRENT");
        // This file contains the name of RocksDB's manifest. If it is unreadable, the caller says so.
        let manifest = fs::read_to_string(&current).map(|name| database.join(name.trim_end()));
        files.push(current);
        files.extend(manifest);
    }
    #[cfg(not(feature = "simulation"))]
    {
        let state = node.local.state.current();
        let tables = state.db().live_files().map_err(io::Error::other)?;
        let names = tables.iter().map(|table| table.name.trim_start_matches('/'));
        files.extend(names.map(|name| state.path().join(name)));
    }
    Ok(files)
}
