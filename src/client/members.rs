//! Cluster membership. Membership changes are safe to retry without an idempotency key.

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::services::{cluster, debug, membership, upgrades};
use crate::v1;

impl Client {
    /// Returns the cluster status as seen by the responding node.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], or [`Error::NotSent`] if no node responded in time.
    pub async fn status(&self) -> Result<v1::StatusResponse, Error> {
        self.status_of(&Effect::Read).await
    }

    /// Returns the cluster status as seen by the leader, or by the responding node if there is no
    /// leader.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], or [`Error::NotSent`] if no node responded in time.
    pub async fn cluster(&self) -> Result<v1::StatusResponse, Error> {
        let first = self.status().await?;
        // The client learned the leader's address from the first response.
        match first.leader_id {
            Some(leader) if leader != first.node_id => {
                Ok(self.status_of(&Effect::LeaderRead).await.unwrap_or(first))
            }
            _ => Ok(first),
        }
    }

    async fn status_of(&self, effect: &Effect) -> Result<v1::StatusResponse, Error> {
        let attempt = |channel, request| async move { cluster(channel).status(request).await };
        Ok(self.call(effect, v1::StatusRequest {}, attempt).await?.into_inner())
    }

    calls! {
        call(Effect::Change) cluster;
        /// Adds a node that is waiting to join as a learner.
        member_add(MemberAddRequest) -> MemberAddResponse;
        /// Promotes a caught-up learner to a voter.
        member_promote(MemberPromoteRequest) -> MemberPromoteResponse;
        /// Demotes a voter to a learner.
        member_demote(MemberDemoteRequest) -> MemberDemoteResponse;
        /// Removes a member. Its ID cannot be reused.
        member_remove(MemberRemoveRequest) -> MemberRemoveResponse;
        /// Replaces a member with a caught-up learner.
        member_replace(MemberReplaceRequest) -> MemberReplaceResponse;
        /// Transfers leadership to another voter.
        transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse;
        /// Clears the in-memory entry cache on every member. The response lists any members that
        /// didn't respond.
        clear_cache(ClearCacheRequest) -> ClearCacheResponse;
    }

    calls! {
        call(Effect::Change) membership, revision;
        /// Sets the intended number of voters, or marks a learner as a read replica.
        update_membership(UpdateMembershipRequest) -> StatusResponse;
    }

    calls! {
        call(Effect::Read) debug, revision;
        /// Returns the options, metrics and recent log of the responding node.
        get_diagnostics(GetDiagnosticsRequest) -> Diagnostics;
        /// Turns on debug logging on the responding node for a limited time.
        set_debug_logging(SetDebugLoggingRequest) -> SetDebugLoggingResponse;
    }

    calls! {
        call(Effect::Read) upgrades, revision;
        /// Returns the state of an upgrade.
        get_upgrade(GetUpgradeRequest) -> Upgrade;
    }

    calls! {
        call(Effect::Change) upgrades, revision;
        /// Saves a backup, then activates the newest format. This cannot be undone. Repeat the call
        /// until the state is `finalized`.
        finalize_upgrade(FinalizeUpgradeRequest) -> Upgrade;
    }
}
