//! Moves a vote from a voter to a standby. Both nodes remain members and keep their data.

use llm_config_domain::{Operation, UpdateMembership};

use super::{ActiveChange, Step, View, conflict, voters_without};
use crate::cluster::leader_transfer;
use crate::cluster::ping::ping_node;
use crate::failpoint::crash_point;
use crate::fitness::{self, Verdict};

impl ActiveChange {
    pub(super) async fn swap(&self, view: &View, old: u64, new: u64) -> Step {
        self.check_active_member(view, old)?;
        self.check_active_member(view, new)?;
        let mut voters = voters_without(view, old);
        voters.insert(new);
        if voters == view.voters {
            // An earlier attempt has made the swap, or has at least reached joint consensus.
            return self.set_voters(&voters).await;
        }
        if view.joint || !view.votes(old) || view.votes(new) {
            return conflict(format!(
                "node {new} cannot take the vote of node {old}, because the voters have changed"
            ));
        }
        self.check_eligible(view, new)?;
        self.check_available(view, new).await?;
        // Joint consensus commits nothing unless both majorities make progress.
        view.check_quorum(&view.voters, self.force)?;
        view.check_quorum(&voters, self.force)?;

        // A sole voter has no node to transfer its leadership to until after the swap.
        let is_sole_voter = view.voters.len() == 1;
        if !is_sole_voter {
            self.transfer_if_leader(view, old).await?;
        }
        let update = UpdateMembership { mark_standby: Some(old), ..Default::default() };
        self.propose(Operation::UpdateMembership(update)).await?;
        crash_point("members.standby.after");
        self.set_voters(&voters).await?;
        if is_sole_voter {
            let reason = "it no longer votes";
            leader_transfer::hand_over(&self.node, reason, self.caller_deadline).await;
        }
        tracing::info!(old, new, "moved a vote to a standby");
        Ok(())
    }

    /// Checks that node `id` has neither failed nor been told to stop since it was chosen.
    async fn check_available(&self, view: &View, id: u64) -> Step {
        let responds = ping_node(&self.node, id, &view.nodes[&id]).await.is_ok();
        let verdict = fitness::verdicts(&self.node).remove(&id);
        if !responds || !verdict.is_some_and(Verdict::is_available) {
            return conflict(format!("node {id} is stopping or has failed"));
        }
        Ok(())
    }

    /// Keeps the leader from giving a vote back to a node that an operator demotes.
    pub(super) async fn unmark_standby(&self, id: u64) -> Step {
        if !self.node.local.state.registry().intended.standbys.contains(&id) {
            return Ok(());
        }
        let update = UpdateMembership { unmark_standby: Some(id), ..Default::default() };
        self.propose(Operation::UpdateMembership(update)).await
    }
}
