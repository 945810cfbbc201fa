//! Keeps the facts about a restore in the data directory until the audit log has them.
//!
//! A restore can't append the audit record itself. The members restore the backup separately, at
//! different times and possibly with different releases, and their states must be identical.

use std::io;
use std::path::Path;

use prost::Message;

use crate::platform::fs;

pub(crate) const RECEIPT: &str = "restored-from";

/// The origin of a restored cluster.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreReceipt {
    /// The ID of the cluster that the backup was taken from.
    #[prost(string, tag = "1")]
    pub previous_cluster_id: String,
    /// The backup's revision.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The sequence number of the backup's last audit record, or 0 if it has none.
    #[prost(uint64, tag = "3")]
    pub last_audit_record: u64,
}

impl RestoreReceipt {
    /// Returns the receipt in a data directory, if there is one.
    ///
    /// # Errors
    /// Fails if the file is unreadable or corrupt.
    pub fn load(root: &Path) -> io::Result<Option<Self>> {
        match fs::read(root.join(RECEIPT)) {
            Ok(bytes) => Self::decode(&*bytes).map(Some).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes the receipt, once the audit log records the restore.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn clear(root: &Path) -> io::Result<()> {
        fs::remove_file(root.join(RECEIPT))
    }
}
