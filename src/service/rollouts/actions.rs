//! Advances, pauses, resumes, promotes and aborts rollouts on request.

use llm_config_domain::rollouts::{
    Found, PauseKind, check_ignored_tokens, pause_reason, stable_change, subject,
};
use llm_config_domain::{
    Action, Address, AuditKind, Basis, Command, Environment, Need, Operation, Txn, TxnOp,
    applied_at, query,
};
use llm_config_values::rollout::{Next, key_for, percent};
use serde_json::Number;

use super::status::{RolloutState, RolloutStatus, no_rollout, plan};
use super::{fingerprint, steps};
use crate::approvals::author_plan::AuthorPlan;
use crate::approvals::stored::Change;
use crate::core::ATTEMPTS_MAX;
use crate::error::{Result, ServiceError};
use crate::proposals::PlanContext;
use crate::request::Target;
use crate::write::with_idempotency_key;
use crate::{Context, Service};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RolloutAction {
    Advance,
    Pause,
    Resume,
    Promote,
    Abort,
}

/// The fields are documented in `rollout.proto`.
#[derive(Debug, Clone, Default)]
pub struct UpdateRolloutRequest {
    /// The stable entry.
    pub target: Target,
    pub id: Option<u64>,
    pub expected_version: Option<u64>,
    pub percent: Option<f64>,
    pub force: bool,
    pub ignored_tokens: Vec<String>,
    pub comment: String,
    pub propose: Option<String>,
    pub idempotency_key: Option<String>,
}

#[derive(Debug, Clone)]
pub enum RolloutAnswer {
    Applied { rollout: Box<RolloutStatus>, revision: u64, replayed: bool },
    Proposed(Box<Change>),
}

/// The parts of a request that are handled the same way for every action.
pub(super) struct Call {
    pub(super) stable: Address,
    /// The address of `rollout/KEY`.
    pub(super) address: Address,
    /// The permissions that the action requires unless it is proposed.
    pub(super) needs: Vec<Need>,
    pub(super) propose: Option<String>,
    pub(super) idempotency_key: Option<String>,
    /// The remaining fields of the request. They tell a retry from a reused idempotency key.
    pub(super) fields: String,
    /// What a proposal tells its reviewers.
    pub(super) author_plan: AuthorPlan,
}

impl RolloutAction {
    pub fn parse(name: &str) -> Result<Self> {
        let all = [Self::Advance, Self::Pause, Self::Resume, Self::Promote, Self::Abort];
        all.into_iter().find(|action| action.as_str() == name).ok_or_else(|| {
            ServiceError::invalid("action", "must be advance, pause, resume, promote or abort")
        })
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Advance => "advance",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Promote => "promote",
            Self::Abort => "abort",
        }
    }

    /// Returns the permissions that the action requires unless it is proposed.
    pub fn permissions(self) -> &'static [Action] {
        match self {
            Self::Advance | Self::Pause | Self::Resume => &[Action::Read, Action::Write],
            Self::Promote => &[Action::Read, Action::Write, Action::Delete],
            Self::Abort => &[Action::Abort],
        }
    }

    /// Rejects the fields that would have no effect on this action.
    fn check_fields(self, request: &UpdateRolloutRequest) -> Result<()> {
        let unsupported = [
            ("percent", request.percent.is_some() && self != Self::Advance),
            ("force", request.force && matches!(self, Self::Pause | Self::Abort)),
            ("ignored_tokens", !request.ignored_tokens.is_empty() && self != Self::Resume),
            ("propose", request.propose.is_some() && matches!(self, Self::Pause | Self::Resume)),
        ];
        match unsupported.into_iter().find(|(_, is_set)| *is_set) {
            Some((field, _)) => {
                Err(ServiceError::invalid(field, format!("is not supported by {}", self.as_str())))
            }
            None => Ok(()),
        }
    }
}

impl Service {
    pub async fn update_rollout(
        &self,
        context: &Context,
        action: RolloutAction,
        request: UpdateRolloutRequest,
    ) -> Result<RolloutAnswer> {
        self.update_rollout_from(context, None, action, request).await
    }

    /// If `environment` is set, it inherits the rollout, and the caller's permissions there apply.
    pub(super) async fn update_rollout_from(
        &self,
        context: &Context,
        environment: Option<Environment>,
        action: RolloutAction,
        request: UpdateRolloutRequest,
    ) -> Result<RolloutAnswer> {
        let work = async {
            action.check_fields(&request)?;
            let (stable, address) = addresses(&request.target)?;
            let scope = stable.in_environment(environment.unwrap_or(stable.environment));
            let needs =
                Vec::from_iter(action.permissions().iter().map(|need| Need::at(*need, &scope)));
            let context =
                if scope == stable { context } else { &context.based_on(Basis::new(&needs, None)) };
            let call = Call {
                stable: stable.clone(),
                address,
                needs,
                propose: request.propose.clone(),
                idempotency_key: request.idempotency_key.clone(),
                fields: fingerprint::update(action, &request),
                author_plan: AuthorPlan::default(),
            };
            let (stable, request) = (&stable, &request);
            let build = |current: Option<RolloutStatus>| async move {
                let status = current.ok_or_else(|| self.no_own_rollout(context, stable))?;
                self.update(context, action, request, &status).await
            };
            self.perform(context, call, build).await
        };
        self.counted(context, "txn", work).await
    }

    pub(crate) async fn update_txn(
        &self,
        context: &Context,
        action: RolloutAction,
        request: &UpdateRolloutRequest,
    ) -> Result<Txn> {
        action.check_fields(request)?;
        let (stable, address) = addresses(&request.target)?;
        let status = RolloutStatus::find(&self.replica().view(), &address, None)?;
        let status = status.ok_or_else(|| self.no_own_rollout(context, &stable))?;
        self.update(context, action, request, &status).await
    }

    /// Builds the transaction for an action, if the rollout's state allows it.
    async fn update(
        &self,
        context: &Context,
        action: RolloutAction,
        request: &UpdateRolloutRequest,
        status: &RolloutStatus,
    ) -> Result<Txn> {
        let name = format!("rollout {} of {}", status.id, status.address.key);
        if let Some(id) = request.id.filter(|id| *id != status.id) {
            return conflict(format!("the most recent rollout is {name}, not rollout {id}"));
        }
        if status.state.has_ended() {
            let hint = self.inherited_hint(context, &status.address);
            return conflict(format!("{name} was already {}{hint}", status.state.as_str()));
        }
        if request.expected_version.is_some_and(|expected| expected != status.version) {
            return Err(ServiceError::conflict(status.version).expecting(request.expected_version));
        }
        let note = request.comment.as_str();
        let next = match action {
            RolloutAction::Abort => return Ok(steps::abort(status, note)),
            RolloutAction::Pause => {
                let reason = if note.trim().is_empty() {
                    format!("paused by {}", context.caller.name)
                } else {
                    note.to_owned()
                };
                return steps::pause(status, PauseKind::Manual, &reason);
            }
            RolloutAction::Resume if status.state == RolloutState::Running => {
                let status = self.with_schema_check(context, status.clone()).await?;
                return conflict(match status.state {
                    RolloutState::Paused => format!("cannot resume {name}: {}", status.reason),
                    _ => format!("{name} is not paused"),
                });
            }
            RolloutAction::Resume => return self.resume(&name, request, status).await,
            RolloutAction::Advance => Next::Share(next_percent(status, request.percent)?),
            RolloutAction::Promote => Next::Promotion,
        };
        let action = action.as_str();
        if !request.force
            && let Some(reason) = self.rejection(status).await?
        {
            return conflict(format!(
                "cannot {action} {name}: {reason}; abort the rollout, or use `force` to proceed anyway"
            ));
        }
        // The stable value may have changed while the clients were asked. Check it in the view that
        // the step is built from.
        let view = self.replica().view();
        if let Some(reason) = pause_reason(&view, &status.step, &status.lifecycle)? {
            let is_outdated =
                plan(&status.step)?.from != query::current_version(&view, &status.address)?;
            if is_outdated && next != Next::Promotion {
                return conflict(format!("{name} is paused: {reason}; resume it first"));
            }
            if !request.force {
                return conflict(format!(
                    "{name} is paused: {reason}; resume it first, or use `force` to {action} it anyway"
                ));
            }
        }
        steps::step(&view, status, next, note)
    }

    /// Builds the transaction that resumes the paused rollout called `name`.
    async fn resume(
        &self,
        name: &str,
        request: &UpdateRolloutRequest,
        status: &RolloutStatus,
    ) -> Result<Txn> {
        let mut status = status.clone();
        let mut ignored_tokens = Vec::new();
        if !request.ignored_tokens.is_empty() {
            ignored_tokens = [&status.ignored_tokens[..], &request.ignored_tokens].concat();
            ignored_tokens.sort();
            ignored_tokens.dedup();
            check_ignored_tokens(&ignored_tokens)?;
            status.lifecycle.ignored_tokens.clone_from(&ignored_tokens);
        }
        if let Some(reason) = self.running_rejection(&status).await? {
            return conflict(format!("cannot resume {name}: {reason}"));
        }
        let view = self.replica().view();
        if !request.force
            && let Some(change) = stable_change(&view, &status.step, &status.lifecycle)?
        {
            return conflict(format!(
                "cannot resume {name}: {change}, and the promotion would overwrite that change; \
                abort the rollout, or use `force` to resume it anyway"
            ));
        }
        steps::resume(&view, &status, ignored_tokens, &request.comment)
    }

    /// Commits or proposes the transaction that `build` creates from the entry's most recent
    /// rollout. If the state changes concurrently, the transaction is built again.
    pub(super) async fn perform<F: Future<Output = Result<Txn>>>(
        &self,
        context: &Context,
        call: Call,
        build: impl Fn(Option<RolloutStatus>) -> F,
    ) -> Result<RolloutAnswer> {
        let Call { stable, address, mut needs, propose, idempotency_key, fields, author_plan } =
            call;
        if propose.is_some() {
            needs = vec![Need::at(Action::Read, &stable), Need::at(Action::Propose, &stable)];
        }
        self.authorize(context, &needs).await?;
        if propose.as_ref().is_some_and(|why| why.trim().is_empty()) {
            return Err(ServiceError::invalid(
                "propose",
                "must explain the proposal to its approvers",
            ));
        }
        let get = Txn { success: vec![TxnOp::Get(address.clone())], ..Txn::default() };
        let identity = self.command(context, Operation::Txn(get), None)?;
        let parts = [fields.as_str(), propose.as_deref().unwrap_or_default()];
        let identity = with_idempotency_key(identity, idempotency_key, &parts);
        let applied = |rollout: RolloutStatus, revision, replayed| {
            let can_read = context.caller.lacks(&[Need::at(Action::Read, &stable)]).is_none();
            let rollout = Box::new(if can_read { rollout } else { rollout.redacted() });
            Ok(RolloutAnswer::Applied { rollout, revision, replayed })
        };
        for _ in 0..ATTEMPTS_MAX {
            self.catch_up(context.deadline).await?;
            let (mut current, replayed_at) = {
                let view = self.replica().view();
                (RolloutStatus::find(&view, &address, None)?, applied_at(&view, &identity)?)
            };
            match (&propose, replayed_at) {
                (Some(_), Some(revision)) => {
                    let change = self.proposed_at(revision)?;
                    return Ok(RolloutAnswer::Proposed(Box::new(change)));
                }
                (None, Some(revision)) => {
                    return applied(
                        current.ok_or_else(|| no_rollout(&stable, None))?,
                        revision,
                        true,
                    );
                }
                (_, None) => {}
            }
            self.add_evidence(current.as_mut_slice()).await;
            let txn = build(current.clone()).await?;
            if let Some(why) = &propose {
                let txn = Txn { transition: None, rollout_details: None, ..txn };
                let plan = PlanContext { purpose: None, author_plan };
                let change = self.propose_txn(context, &stable, why, &txn, plan, &identity).await;
                return Ok(RolloutAnswer::Proposed(Box::new(change.map_err(relative_paths)?)));
            }
            if let Some(found) = self.commit(context, txn, Some(&identity), current).await? {
                let status = RolloutStatus::of(&self.replica().view(), found)?;
                let revision = status.revision;
                return applied(status, revision, false);
            }
        }
        Err(ServiceError::overloaded("the rollout is being updated concurrently"))
    }

    /// Commits a transaction from `steps` that updates the rollout `before`, and returns the result.
    /// Returns `None` if the state changed concurrently.
    pub(super) async fn commit(
        &self,
        context: &Context,
        mut txn: Txn,
        identity: Option<&Command>,
        before: Option<RolloutStatus>,
    ) -> Result<Option<Found>> {
        let updated = before.as_ref().filter(|before| !before.state.has_ended());
        if let Some(evidence) = updated.and_then(|before| before.evidence) {
            txn.rollout_details.get_or_insert_default().evidence = Some(evidence);
        }
        let request = identity.and_then(|identity| identity.request.clone());
        let committed = self.commit_conditional(context, txn, request, &[AuditKind::ConfigTxn]);
        let Some(entry) = committed.await.map_err(relative_paths)? else { return Ok(None) };
        Ok(Some(match before {
            Some(before) if entry.deleted() => Found { step: before.step, end: Some(entry) },
            _ => Found { step: entry, end: None },
        }))
    }
}

/// Returns the addresses of the stable entry and of its rollout.
pub(super) fn addresses(target: &Target) -> Result<(Address, Address)> {
    let stable = target.parse()?;
    let address = target.rollout().parse().ok().filter(|address| subject(address).is_some());
    let reason =
        format!("cannot have a rollout, because it starts with {} or is too long", key_for(""));
    Ok((stable, address.ok_or_else(|| ServiceError::invalid("key", reason))?))
}

fn next_percent(status: &RolloutStatus, requested: Option<f64>) -> Result<Number> {
    let current = &status.percent;
    match (requested, &status.next_percent) {
        (Some(requested), _) if requested <= percent(current) => {
            let reason = format!("must be higher than the current {current}%");
            Err(ServiceError::invalid("percent", reason))
        }
        (Some(requested), _) => number("percent", requested),
        (None, Some(next)) => Ok(next.clone()),
        (None, None) => conflict(format!(
            "rollout {} of {} is at its last step ({current}%); promote it instead",
            status.id, status.address.key
        )),
    }
}

/// Converts a percentage to JSON. Whole numbers have no decimal point.
pub(super) fn number(field: &'static str, percent: f64) -> Result<Number> {
    let number = percent.to_string().parse().ok().filter(|_| percent > 0.0 && percent <= 100.0);
    number.ok_or_else(|| ServiceError::invalid(field, "must be above 0 and at most 100"))
}

pub(super) fn conflict<T>(reason: String) -> Result<T> {
    Err(ServiceError::RolloutConflict { reason })
}

/// Makes violation paths relative to the rollout, since the caller didn't send a transaction.
fn relative_paths(error: ServiceError) -> ServiceError {
    error.replace_in_paths("/success/0/value", "")
}
