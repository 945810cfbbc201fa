//! Notifies the server of applied changes.

use llm_config_domain::{Change, Reader};
use llm_config_proto::internal::{BackupReport, MembershipReport};

use crate::storage::engine::Op;

/// Receives every change in log order, after the change is stored and before the writer receives a
/// response.
///
/// Notifications run on the apply thread and must not block.
pub trait Observer: Send + Sync + 'static {
    /// Called for each command that modified the state. All of its changes share the same revision.
    fn applied(&self, revision: u64, changes: &[Change]);

    /// Called when the access policy, schemas or keys may have changed. `state` contains the new
    /// values. This is the first notification for a batch.
    ///
    /// `changed` contains all of the batch's writes, which never delete a range. It is `None` if any
    /// record may have changed, such as after a snapshot is installed.
    fn access_changed(&self, state: &dyn Reader, changed: Option<&[Op]>);

    /// Called when a snapshot has replaced the state. Implementations must discard anything derived
    /// from the old state.
    fn reset(&self, revision: u64);

    /// Called after a batch that erased old values. Implementations must discard their copies.
    fn erased(&self) {}

    /// Called after a member was added, removed, promoted, demoted or moved.
    fn members_changed(&self) {}

    /// Clears the cache on behalf of `actor` and returns the number of entries removed. May be
    /// called from any thread.
    fn clear_cache(&self, _actor: &str) -> u64 {
        0
    }

    /// Handles another member's query about this node's clients. This method is allowed to block.
    fn clients(&self, _query: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// Returns the status of this node's backups, for reporting to other members.
    fn backups(&self) -> Option<BackupReport> {
        None
    }

    /// Returns this node's part in automatic membership, for reporting to other members.
    fn membership(&self) -> Option<MembershipReport> {
        None
    }

    /// Returns the names of this node's master keys, current key first, for reporting to other
    /// members.
    fn master_keys(&self) -> Vec<String> {
        Vec::new()
    }
}
