//! Detects files that were deleted from the data directory while the node is running.
//!
//! Open files keep working after they are deleted, so nothing else would fail until the next start.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::StartError;
use crate::node::Node;
use crate::platform::fs;
use crate::storage::directory::{SNAPSHOT_POINTER, STATE_POINTER};

const INTERVAL: Duration = Duration::from_millis(250);

/// Describes the problem if new entries would be lost at the next start.
pub(crate) fn data_loss(node: &Node) -> Option<String> {
    if !node.log.stats().is_deleted() {
        return None;
    }
    let advice = if is_only_voter(node) {
        "keep this node running, and save its data with `llm-config backup create`"
    } else {
        "put the files back, or replace this node"
    };
    let root = node.directory.root().display();
    Some(format!("{root}: the identity file or the log was deleted or moved; {advice}"))
}

/// Stops a node that has lost its files. The only voter keeps serving reads, because its open files
/// may be the last copy of the data.
pub(crate) async fn watch(node: &Node) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Some(problem) = data_loss(node)
            && !is_only_voter(node)
        {
            node.local.fail(StartError::DataDir(problem));
        }
    }
}

fn is_only_voter(node: &Node) -> bool {
    node.voters().is_majority(&[node.local.node_id()].into())
}

/// Checks that the files for the next start exist. This function performs blocking I/O.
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
    Ok(())
}

fn required_files(node: &Node) -> io::Result<Vec<PathBuf>> {
    let mut files = node.log.files();
    files.push(node.directory.root().join(STATE_POINTER));
    for pointer in [STATE_POINTER, SNAPSHOT_POINTER] {
        files.extend(node.directory.pointer(pointer)?.map(|database| database.join("CURRENT")));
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
