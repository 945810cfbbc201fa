//! Erases a node's disk, and follows the node ID that the cluster then assigns.

use std::{fs, io};

use anyhow::Context as _;

use super::Lab;

/// The ID of a wiped node until the cluster assigns one. Clients don't use such a node.
pub(super) const UNASSIGNED_ID: u64 = 0;

impl Lab {
    /// Kills a node and erases its disk. The node joins automatically when it next starts.
    pub fn wipe(&mut self, slot: u8) -> anyhow::Result<()> {
        self.kill(slot)?;
        let node = self.node(slot)?;
        node.disk.wipe()?;
        node.id = UNASSIGNED_ID;
        node.wipes += 1;
        self.publish_targets();
        Ok(())
    }

    /// Reads a wiped node's ID from its disk, and publishes the node to clients once it has one.
    pub fn discover_id(&mut self, slot: u8) -> anyhow::Result<Option<u64>> {
        let node = self.node(slot)?;
        let path = node.data().join("identity");
        let identity = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.with_context(|| format!("failed to read {}", path.display()))?,
        };
        let id = identity.lines().find_map(|line| line.strip_prefix("node_id=")?.parse().ok());
        let id = id.with_context(|| format!("no node ID in {}", path.display()))?;
        if node.id != id {
            node.id = id;
            self.publish_targets();
        }
        Ok(Some(id))
    }
}
