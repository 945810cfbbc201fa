//! Rollouts: workflows that serve a candidate value to a growing percentage of users.

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::services::rollouts;
use crate::v1;

impl Client {
    calls! {
        write() rollouts, revision;
        /// Starts a rollout at its first step. Fails with `ROLLOUT_CONFLICT` if the entry already
        /// has one.
        start_rollout(StartRolloutRequest) -> RolloutResponse;
        /// Raises a rollout's percentage. If the rollout is paused or a client rejects the
        /// candidate, fails with `ROLLOUT_CONFLICT` unless [`v1::UpdateRolloutRequest::force`] is
        /// set.
        advance_rollout(UpdateRolloutRequest) -> RolloutResponse;
        /// Stops a rollout's timed steps. Users who have the candidate keep it.
        pause_rollout(UpdateRolloutRequest) -> RolloutResponse;
        /// Resumes a paused rollout on top of the current stable value. Fails with
        /// `ROLLOUT_CONFLICT` while a client rejects the candidate, or if the stable value has
        /// changed and [`v1::UpdateRolloutRequest::force`] is not set.
        resume_rollout(UpdateRolloutRequest) -> RolloutResponse;
        /// Writes the candidate to the entry and ends the rollout. Requires `force` in the same
        /// cases as [`Client::advance_rollout`].
        promote_rollout(UpdateRolloutRequest) -> RolloutResponse;
        /// Returns all users to the stable value and ends the rollout.
        abort_rollout(UpdateRolloutRequest) -> RolloutResponse;
    }

    calls! {
        read(Effect::Read) rollouts, revision;
        /// Fetches an entry's most recent rollout, or the rollout with the specified ID. Ended
        /// rollouts remain available for a limited time.
        get_rollout(GetRolloutRequest) -> Rollout;
        /// Fetches a page of rollouts. An empty namespace or environment matches all of them.
        list_rollouts(ListRolloutsRequest) -> ListRolloutsResponse;
        /// Like [`Client::list_rollouts`], but includes the rollouts that the environment inherits.
        list_rollouts_with_inherited(ListRolloutsRequest) -> ListRolloutsResponse;
    }
}
