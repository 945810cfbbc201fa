//! Restores state into a new cluster. The new cluster has its own ID and node records, and
//! remembers the restored revision, which pauses the rollouts in the backup.

use bytes::Bytes;

use crate::keys;
use crate::meta::Meta;
use crate::record::check_format;
use crate::store::StoreError;

/// Returns the value to store for a record in the new cluster. Returns `None` for the old cluster's
/// node records, which are dropped.
///
/// # Errors
/// Fails if the record cannot be decoded or belongs to an unknown table.
pub fn adopt(key: &[u8], value: &[u8], cluster_id: &str) -> Result<Option<Bytes>, StoreError> {
    check_format(key, value)?;
    let value = Bytes::copy_from_slice(value);
    match keys::owner(key)? {
        keys::Owner::Store => Ok(Some(value)),
        keys::Owner::Nodes => Ok(None),
        keys::Owner::Meta => {
            let mut meta = Meta::from_record(Some(value))?;
            meta.cluster_id = Some(cluster_id.to_owned());
            meta.restored_revision = meta.revision;
            Ok(Some(meta.to_record()))
        }
    }
}

/// Checks that [`adopt`] accepts a record. Returns the metadata if this is its record.
pub fn check(key: &[u8], value: &[u8]) -> Result<Option<Meta>, StoreError> {
    adopt(key, value, "")?;
    match keys::owner(key)? {
        keys::Owner::Meta => Meta::from_record(Some(Bytes::copy_from_slice(value))).map(Some),
        keys::Owner::Store | keys::Owner::Nodes => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{BootstrapCluster, Command, Node, Operation};
    use crate::query;
    use crate::store::{DOMAIN_END, DOMAIN_FIRST, MemoryStore, Order, Reader};

    #[test]
    fn replaces_cluster_id_and_drops_nodes() {
        let mut old = MemoryStore::default();
        let operations = [
            Operation::BootstrapCluster(BootstrapCluster {
                cluster_id: "old".into(),
                history_limit: 7,
            }),
            Operation::RegisterNode(Node {
                id: 1,
                incarnation: "disk".into(),
                http: "a:1".into(),
                grpc: "a:2".into(),
                raft: "a:3".into(),
                version: "0".into(),
            }),
        ];
        for operation in operations {
            old.apply(5, &Command::new("test", operation)).unwrap();
        }
        let mut writes = crate::Writes::new();
        old.scan(&[DOMAIN_FIRST], &[DOMAIN_END], Order::Ascending, &mut |key, value| {
            if let Some(value) = adopt(key, value, "new")? {
                writes.insert(key.to_vec(), Some(value));
            }
            Ok(std::ops::ControlFlow::Continue(()))
        })
        .unwrap();
        let mut new = MemoryStore::default();
        new.apply_writes(writes);
        assert!(query::nodes(&new).unwrap().is_empty());
        let meta = Meta { cluster_id: Some("new".into()), ..query::meta(&old).unwrap() };
        assert_eq!(query::meta(&new).unwrap(), meta);
    }

    #[test]
    fn rejects_unknown_table() {
        let error = adopt(&[0xfe, 1], b"", "new").unwrap_err().to_string();
        assert!(error.contains("release"), "{error}");
        assert!(adopt(&[], b"", "new").is_err());
    }
}
