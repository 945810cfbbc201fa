//! Uses client reports to decide whether a rollout can take a step.
//!
//! A client that rejects a candidate keeps serving the stable value, so no request fails and no alert
//! fires. After a promotion, that client would be stuck, and a new process could not start.
//!
//! A client that has exited can't withdraw its rejection. It therefore pauses the rollout once, and
//! is ignored after that pause.
//!
//! A user can overrule the clients of a token, such as an idle notebook, when resuming the rollout.
//! The guard still counts their failures and crashes, because the application may have the same token.
//!
//! A client can also predict that a candidate will fail, and keep serving it. That pause is a *hold*,
//! which ends when the client withdraws its prediction. See [`super::holds`].

use std::collections::BTreeMap;

use llm_config_domain::rollouts::PauseKind;
use llm_config_domain::{Address, Lifecycle, QueryError, query};
use llm_config_proto::v1::{RejectedRollout, ReportRequest, ReportedClient};
use llm_config_replica::View;

use super::status::RolloutStatus;
use crate::Service;
use crate::access::ANONYMOUS;
use crate::clients::reports::Survey;
use crate::error::Result;
use crate::request::client_scope::ClientScope;

/// What the clients say about a candidate, from the least to the most severe.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Accepted,
    /// A client hasn't reported since the rollout started. It may have exited.
    Unseen,
    /// A client rejected some rollout in text, but hasn't reported since its configuration changed.
    Outdated,
    /// A client rejects another rollout in text. It reports one problem, so it may reject this one too.
    Unconfirmed(String),
    /// The running client with this ID predicts a failure.
    Predicted {
        reason: String,
        client: String,
    },
    Rejected(String),
}

impl Verdict {
    fn reason(self) -> Option<String> {
        match self {
            Self::Rejected(reason) | Self::Predicted { reason, .. } | Self::Unconfirmed(reason) => {
                Some(reason)
            }
            Self::Accepted | Self::Unseen | Self::Outdated => None,
        }
    }
}

impl Service {
    /// Asks all nodes whether a client rejects the candidate or may reject it, and returns the reason.
    pub(super) async fn rejection(&self, status: &RolloutStatus) -> Result<Option<String>> {
        Ok(self.current_verdict(status).await?.reason())
    }

    pub(super) async fn current_verdict(&self, status: &RolloutStatus) -> Result<Verdict> {
        // Collect all reports, because a client may have withdrawn its rejection on another node.
        let survey = self.survey(Some(&status.address.namespace), true).await?;
        self.survey_verdict(status, &survey)
    }

    /// Like [`Self::rejection`], but ignores the clients that have exited.
    pub(super) async fn running_rejection(&self, status: &RolloutStatus) -> Result<Option<String>> {
        let survey = self.survey(Some(&status.address.namespace), true).await?;
        Ok(self.verdict(status, &survey.clients)?.reason())
    }

    pub(super) fn survey_verdict(
        &self,
        status: &RolloutStatus,
        survey: &Survey,
    ) -> Result<Verdict> {
        let departed = self.unhandled_departures(status, &survey.departed)?;
        self.verdict(status, survey.clients.iter().chain(departed))
    }

    /// Returns the clients that rejected the candidate and exited, and that no pause has covered.
    pub(super) fn unhandled_departures<'r>(
        &self,
        status: &RolloutStatus,
        departed: &'r [ReportedClient],
    ) -> Result<Vec<&'r ReportedClient>> {
        let view = self.replica().view();
        let mut unhandled = Vec::new();
        for client in departed {
            if self.rejection_by(client, status).is_some()
                && !was_paused_since(&view, status, client.received_revision)?
            {
                unhandled.push(client);
            }
        }
        Ok(unhandled)
    }

    fn rejection_by<'r>(
        &self,
        client: &'r ReportedClient,
        status: &RolloutStatus,
    ) -> Option<&'r RejectedRollout> {
        let report = client.report.as_ref()?;
        let has_seen = self.seen_revision(report) >= Some(status.lifecycle.started_revision);
        client.rejected_rollouts.iter().find(|rollout| {
            is_at(rollout, &status.address)
                && (rollout.id == status.id || rollout.id == 0 && has_seen)
        })
    }

    pub(super) fn verdict<'r>(
        &self,
        status: &RolloutStatus,
        clients: impl IntoIterator<Item = &'r ReportedClient>,
    ) -> Result<Verdict> {
        let (mut verdict, view) = (Verdict::Accepted, self.replica().view());
        // Most clients read the same layers.
        let mut scopes = BTreeMap::new();
        for client in clients {
            let Some(report) = &client.report else { continue };
            if status.lifecycle.ignores(&client.principal, client.token_id.as_deref()) {
                continue;
            }
            let seen = self.seen_revision(report).unwrap_or(0);
            let has_seen = seen >= status.lifecycle.started_revision;
            let rejects_a_rollout =
                client.may_reject_others || !client.rejected_rollouts.is_empty();
            if !rejects_a_rollout && (has_seen || !report.problem.is_empty()) {
                continue;
            }
            let scope = ClientScope::of(report)?;
            let name = (&report.namespace, &report.environment, report.without_fallback);
            let receives = match scopes.get(&name) {
                Some(known) => *known,
                None => *scopes.entry(name).or_insert(scope.receives(&view, &status.step.address)?),
            };
            if !receives {
                continue;
            }
            let reason = |problem| describe(client, report, &scope, problem);
            verdict = verdict.max(match self.rejection_by(client, status) {
                Some(rejection) if predicts(client, status) => Verdict::Predicted {
                    reason: reason(&rejection.problem),
                    client: report.id.clone(),
                },
                Some(rejection) => Verdict::Rejected(reason(&rejection.problem)),
                None if !client.may_reject_others && has_seen => Verdict::Accepted,
                None if !client.may_reject_others => Verdict::Unseen,
                None if seen < self.last_change(&scope)? => Verdict::Outdated,
                None => Verdict::Unconfirmed(
                    reason(&report.problem) + "; it may also reject this candidate",
                ),
            });
        }
        Ok(verdict)
    }
}

/// Returns whether the client's rejection of the candidate is only a prediction.
pub(super) fn predicts(client: &ReportedClient, status: &RolloutStatus) -> bool {
    let is_this =
        |rollout: &RejectedRollout| is_at(rollout, &status.address) && rollout.id == status.id;
    client.predicted_rollouts.iter().any(is_this)
}

/// Returns whether the rollout was paused for a client's rejection at any time since `revision`.
/// Other pauses don't count, because the user who resumed them may never have seen a rejection.
/// Neither does a hold, until a user resumes the rollout.
fn was_paused_since(view: &View, status: &RolloutStatus, revision: u64) -> Result<bool> {
    for version in (status.id..=status.step.version).rev() {
        let step = match query::get_version(view, &status.step.address, version) {
            // Without the history, assume that a later resume followed such a pause.
            Err(QueryError::Rejected(_)) => return Ok(status.lifecycle.resumed_revision > revision),
            result => result?,
        };
        if let Some(lifecycle) = &step.rollout
            && is_paused_by_client(lifecycle)
            && (lifecycle.held_by.is_none() || status.lifecycle.resumed_revision > step.revision)
        {
            return Ok(true);
        }
        if step.revision <= revision {
            break;
        }
    }
    Ok(false)
}

fn is_paused_by_client(lifecycle: &Lifecycle) -> bool {
    match lifecycle.pause_kind() {
        // A pause that was stored before format 9 only has its reason.
        PauseKind::Unspecified => describes_rejection(&lifecycle.paused),
        kind => matches!(kind, PauseKind::Rejection | PauseKind::Prediction),
    }
}

/// Recognizes the results of [`describe`].
fn describes_rejection(reason: &str) -> bool {
    reason.starts_with("client ") && reason.contains(" rejects ")
}

fn is_at(rollout: &RejectedRollout, stable: &Address) -> bool {
    rollout.key == stable.key.as_str()
        && rollout.namespace == stable.namespace.as_str()
        && rollout.environment == stable.environment.as_str()
}

/// Describes a client and its problem to everyone who can read the rollout. Those users may not be
/// allowed to read the client's other layers.
fn describe(
    client: &ReportedClient,
    report: &ReportRequest,
    scope: &ClientScope,
    problem: &str,
) -> String {
    let ReportRequest { name, id, .. } = report;
    let credentials = match client.principal.as_str() {
        ANONYMOUS => String::new(),
        principal if client.is_personal => format!(" (personal credentials: {principal})"),
        principal => format!(" (credentials: {principal})"),
    };
    let see_clients = "it uses other layers, so see `llm-config clients` for its";
    if scope.layers.len() == 1 && scope.parent.is_none() {
        format!("client {name} rejects {problem}{credentials}")
    } else if client.is_personal || client.is_multi_tenant {
        format!("client {name} rejects a candidate value{credentials}; {see_clients} problem")
    } else {
        // The name of one tenant's service could identify that tenant to the others.
        format!("client {id} rejects a candidate value; {see_clients} name and problem")
    }
}
