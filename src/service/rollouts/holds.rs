//! Decides when the pause for a client's prediction ends.
//!
//! Silence doesn't end a hold. The client that caused it must still be running, and must have
//! withdrawn its prediction. If it exits first, or if anything else is wrong with the rollout, the
//! hold becomes an ordinary pause, which only a user can end.

use llm_config_domain::Txn;
use llm_config_domain::rollouts::{Lifecycle, PauseKind, pause_kind, pause_reason};
use llm_config_proto::v1::ReportedClient;

use super::gate::{Verdict, predicts};
use super::status::RolloutStatus;
use super::steps;
use crate::Service;
use crate::clients::reports::Survey;
use crate::error::Result;

const RESUMES: &str = "the rollout resumes once the client renders the candidate";

impl Service {
    /// Returns the transaction that ends or updates the hold of the client `holder`, or `None` to
    /// keep waiting. `is_complete` says whether the survey has the report of every client.
    pub(super) fn review_hold(
        &self,
        status: &RolloutStatus,
        holder: &str,
        survey: &Survey,
        is_complete: bool,
    ) -> Result<Option<Txn>> {
        let verdict = self.survey_verdict(status, survey)?;
        if matches!(verdict, Verdict::Rejected(_)) {
            return pause_for(status, verdict);
        }
        let mut reports = survey.clients.iter().filter(|client| has_id(client, holder)).peekable();
        let is_running = reports.peek().is_some();
        if reports.any(|client| predicts(client, status)) {
            return Ok(None);
        }
        // The reason must identify a client that the rollout still waits for.
        if matches!(verdict, Verdict::Predicted { .. }) {
            return pause_for(status, verdict);
        }
        if !is_running || !is_complete {
            return Ok(None);
        }
        let unheld = Lifecycle { paused: String::new(), ..status.lifecycle.clone() };
        let view = self.replica().view();
        if let Some(reason) = pause_reason(&view, &status.step, &unheld)? {
            return pause(status, pause_kind(&view, &unheld)?, &reason).map(Some);
        }
        tracing::info!(rollout = %status.step.address, id = status.id, "resuming held rollout");
        steps::release(status).map(Some)
    }
}

/// Returns the pause that a verdict calls for, if any.
pub(super) fn pause_for(status: &RolloutStatus, verdict: Verdict) -> Result<Option<Txn>> {
    let txn = match verdict {
        Verdict::Predicted { reason, client } => {
            tracing::warn!(rollout = %status.step.address, id = status.id, reason, "holding rollout");
            let reason = format!("{reason}, as predicted from earlier renders; {RESUMES}");
            steps::hold(status, &reason, client)?
        }
        Verdict::Rejected(reason) | Verdict::Unconfirmed(reason) => {
            pause(status, PauseKind::Rejection, &reason)?
        }
        Verdict::Accepted | Verdict::Unseen | Verdict::Outdated => return Ok(None),
    };
    Ok(Some(txn))
}

pub(super) fn pause(status: &RolloutStatus, kind: PauseKind, reason: &str) -> Result<Txn> {
    tracing::warn!(rollout = %status.step.address, id = status.id, reason, "pausing rollout");
    steps::pause(status, kind, reason)
}

fn has_id(client: &ReportedClient, id: &str) -> bool {
    client.report.as_ref().is_some_and(|report| report.id == id)
}
