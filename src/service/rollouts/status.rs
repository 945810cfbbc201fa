//! Reads the state of rollouts.

use llm_config_domain::effects::{Point, State, reaches};
use llm_config_domain::rollouts::{self, Evidence, Found, PauseKind, subject};
use llm_config_domain::{Action, Address, Entry, Lifecycle, Need, Value};
use llm_config_replica::View;
use llm_config_values::json::RawValue;
use llm_config_values::rollout::{Labels, Next, Rollout, is_promotion_comment, reason};
use serde_json::Number;

use crate::error::{Result, ServiceError};
use crate::history::wrote;
use crate::request::{Listed, PageOptions, ReadOptions, Target, named};
use crate::workflows::{Inherited, Workflow, WorkflowQuery};
use crate::{Context, Service};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RolloutState {
    Running,
    Paused,
    Promoted,
    Aborted,
}

impl RolloutState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Promoted => "promoted",
            Self::Aborted => "aborted",
        }
    }

    pub fn has_ended(self) -> bool {
        matches!(self, Self::Promoted | Self::Aborted)
    }
}

/// A rollout, evaluated against the current state. The fields are documented in `rollout.proto`.
#[derive(Debug, Clone)]
pub struct RolloutStatus {
    pub id: u64,
    /// The address of the stable entry.
    pub address: Address,
    pub state: RolloutState,
    pub reason: String,
    pub value: Box<RawValue>,
    pub percent: Number,
    pub steps: Vec<Number>,
    pub every_seconds: Option<u64>,
    pub bake_seconds: Option<u64>,
    pub abort_on: Vec<Labels>,
    pub next_percent: Option<Number>,
    pub next_at_ms: Option<u64>,
    pub started_by: String,
    pub started_at_ms: u64,
    pub updated_by: String,
    pub updated_at_ms: u64,
    pub comment: String,
    pub promoted_version: Option<u64>,
    pub version: u64,
    pub revision: u64,
    pub guarded: bool,
    pub evidence: Option<Evidence>,
    pub waiting_for: String,
    pub pause_kind: PauseKind,
    pub ignored_tokens: Vec<String>,
    /// The last version of `rollout/KEY` that contains this rollout.
    pub step: Entry,
    pub(super) lifecycle: Lifecycle,
}

/// An empty namespace or environment matches all of them.
#[derive(Debug, Clone, Default)]
pub struct ListRolloutsRequest {
    pub namespace: String,
    pub environment: String,
    /// List ended rollouts, newest first, instead of running and paused ones.
    pub ended: bool,
    pub page: PageOptions,
}

impl RolloutStatus {
    /// Reads the rollout with this ID at `address` (`rollout/KEY`), or the most recent one.
    pub(super) fn find(view: &View, address: &Address, id: Option<u64>) -> Result<Option<Self>> {
        rollouts::find(view, address, id)?.map(|found| Self::of(view, found)).transpose()
    }

    pub(super) fn of(view: &View, Found { step, end }: Found) -> Result<Self> {
        let (rollout, address) = (plan(&step)?, subject(&step.address).ok_or_else(not_a_rollout)?);
        let lifecycle = rollouts::lifecycle(view, &step)?;
        let (state, why) = match &end {
            None => match rollouts::pause_reason(view, &step, &lifecycle)? {
                Some(reason) => (RolloutState::Paused, reason),
                None => (RolloutState::Running, String::new()),
            },
            Some(end) if !end.deleted() => (RolloutState::Aborted, "it was overwritten".into()),
            Some(end) if was_promoted(view, end, &address, &rollout)? => {
                (RolloutState::Promoted, String::new())
            }
            Some(end) => (RolloutState::Aborted, end.comment.clone()),
        };
        let next = rollout.next().filter(|_| state == RolloutState::Running);
        let last = end.as_ref().unwrap_or(&step);
        let promoted_version = last.rollout.as_ref().map(|lifecycle| lifecycle.promoted_version);
        let mut pause_kind = PauseKind::Unspecified;
        if state == RolloutState::Paused {
            pause_kind = rollouts::pause_kind(view, &lifecycle)?;
        }
        // A write that replaces a rollout has the lifecycle of another one, or none.
        let last_lifecycle = last.rollout.as_deref().filter(|found| found.id == lifecycle.id);
        let evidence = last_lifecycle.unwrap_or(&lifecycle).evidence;
        Ok(Self {
            guarded: lifecycle.is_guarded,
            evidence: lifecycle.is_guarded.then(|| evidence.unwrap_or_default()),
            waiting_for: String::new(),
            pause_kind,
            ignored_tokens: lifecycle.ignored_tokens.clone(),
            id: lifecycle.id,
            address,
            state,
            reason: why,
            value: rollout.value.to_owned(),
            next_percent: rollout.next_share().filter(|_| end.is_none()).cloned(),
            next_at_ms: next.map(|(seconds, _)| {
                step.updated_at_ms.saturating_add(seconds.saturating_mul(1_000))
            }),
            percent: rollout.share,
            steps: rollout.steps,
            every_seconds: rollout.every,
            bake_seconds: rollout.bake,
            abort_on: rollout.abort_on,
            started_by: step.created_by.clone(),
            started_at_ms: step.created_at_ms,
            updated_by: last.updated_by.clone(),
            updated_at_ms: last.updated_at_ms,
            comment: reason(&step.comment, &step.created_by).to_owned(),
            promoted_version: promoted_version.filter(|version| *version > 0),
            version: last.version,
            revision: last.revision,
            step,
            lifecycle,
        })
    }

    /// Returns the step that the timer takes next.
    pub(super) fn next(&self) -> Next {
        self.next_percent.clone().map_or(Next::Promotion, Next::Share)
    }

    /// Removes everything that requires the `read` permission.
    pub(super) fn redacted(self) -> Self {
        let step = Entry { value: None, rollout: None, ..self.step };
        Self {
            value: RawValue::NULL.to_owned(),
            comment: String::new(),
            evidence: None,
            waiting_for: String::new(),
            ignored_tokens: Vec::new(),
            step,
            ..self
        }
    }
}

/// Parses a version that is known to contain a rollout.
pub(super) fn plan(step: &Entry) -> Result<Rollout<'_>> {
    let json = step.value.as_ref().and_then(Value::json);
    json.and_then(|json| Rollout::read(json.as_bytes())).ok_or_else(not_a_rollout)
}

fn not_a_rollout() -> ServiceError {
    ServiceError::internal("entry is not a rollout")
}

pub(super) fn no_rollout(stable: &Address, id: Option<u64>) -> ServiceError {
    let id = id.map(|id| format!(" {id}")).unwrap_or_default();
    ServiceError::NotFound { what: format!("{stable} has no rollout{id}"), revision: None }
}

/// Returns whether the tombstone `end` belongs to a promotion. Tombstones from older releases don't
/// record this, so their outcome comes from the history or, once that is pruned, from the comment.
fn was_promoted(view: &View, end: &Entry, stable: &Address, rollout: &Rollout<'_>) -> Result<bool> {
    if let Some(lifecycle) = &end.rollout {
        return Ok(lifecycle.promoted_version > 0);
    }
    let promoted = wrote(view, end.revision, stable, Some(rollout.value.get()))?;
    Ok(promoted.unwrap_or_else(|| is_promotion_comment(&end.comment)))
}

impl Service {
    /// Returns the rollout of the entry `target` that has this ID, or the most recent one.
    pub async fn get_rollout(
        &self,
        context: &Context,
        target: &Target,
        id: Option<u64>,
        read: &ReadOptions,
    ) -> Result<RolloutStatus> {
        let work = async {
            let stable = target.parse()?;
            self.fresh(context, read, &[Need::at(Action::Read, &stable)]).await?;
            // A key near the length limit can't have a rollout.
            let address = target.rollout().parse().map_err(|_| no_rollout(&stable, id))?;
            let find = move |view: &View, _| RolloutStatus::find(view, &address, id);
            let status = self.on_view(context, find).await?;
            let missing = || match id {
                Some(_) => no_rollout(&stable, id),
                None => self.no_own_rollout(context, &stable),
            };
            let mut status = self.with_schema_check(context, status.ok_or_else(missing)?).await?;
            self.add_evidence(std::slice::from_mut(&mut status)).await;
            Ok(status)
        };
        self.counted(context, "get", work).await
    }

    pub(super) fn no_own_rollout(&self, context: &Context, stable: &Address) -> ServiceError {
        let what = format!("{}{}", no_rollout(stable, None), self.inherited_hint(context, stable));
        ServiceError::NotFound { what, revision: None }
    }

    /// Points to the rollout that `stable` inherits. Returns an empty string if there is none.
    pub(super) fn inherited_hint(&self, context: &Context, stable: &Address) -> String {
        let served = State::at(&self.replica().view(), Point::NOW).served(stable);
        match served.ok().and_then(|served| served.rollout) {
            Some(entry)
                if context.caller.rights.satisfies(&Need::at(Action::Read, &entry.address)) =>
            {
                format!(
                    "; it inherits a rollout from {0}, so specify the environment {0}",
                    entry.address.environment
                )
            }
            _ => String::new(),
        }
    }

    /// Lists the rollouts that the caller can read. An environment has only its own rollouts.
    pub async fn list_rollouts(
        &self,
        context: &Context,
        request: ListRolloutsRequest,
    ) -> Result<Listed<RolloutStatus>> {
        self.list_rollouts_with(context, request, Inherited::Excluded).await
    }

    /// Like [`Self::list_rollouts`], but can include the inherited rollouts that the environment
    /// doesn't override.
    pub async fn list_rollouts_with(
        &self,
        context: &Context,
        request: ListRolloutsRequest,
        inherited: Inherited,
    ) -> Result<Listed<RolloutStatus>> {
        let work = async {
            let ListRolloutsRequest { namespace, environment, ended, page } = request;
            let reader = named(&environment).filter(|_| !environment.is_empty());
            let kind = Workflow::Rollout;
            let query = WorkflowQuery { kind, namespace, environment, inherited, ended, page };
            let read = move |view: &View, address: &Address| {
                if let Some((stable, reader)) = subject(address).zip(reader)
                    && !reaches(view, &stable, reader)?
                {
                    return Ok(None);
                }
                let status = RolloutStatus::find(view, address, None)?;
                let status = status.filter(|status| status.state.has_ended() == ended);
                Ok(status.map(|status| (status.step.size(), status)))
            };
            let mut listed = self.list_workflows(context, query, read).await?;
            for status in std::mem::take(&mut listed.items) {
                listed.items.push(self.with_schema_check(context, status).await?);
            }
            self.add_evidence(&mut listed.items).await;
            Ok(listed)
        };
        self.counted(context, "list", work).await
    }

    /// Reports a running rollout as paused while its candidate doesn't match the entry's schema,
    /// because every step would be rejected.
    pub(super) async fn with_schema_check(
        &self,
        context: &Context,
        mut status: RolloutStatus,
    ) -> Result<RolloutStatus> {
        self.try_schema_check(context, &mut status).await?;
        Ok(status)
    }

    /// Returns false if the check had to be skipped. Checking references requires a leader, but reads
    /// must work without one.
    pub(super) async fn try_schema_check(
        &self,
        context: &Context,
        status: &mut RolloutStatus,
    ) -> Result<bool> {
        if status.state != RolloutState::Running {
            return Ok(true);
        }
        if !self.replica().status().has_quorum {
            return Ok(false);
        }
        let violations = match self.check_candidate(context, &status.address, &status.value).await {
            Err(error) if error.retryable() => return Ok(false),
            violations => violations?,
        };
        if let Some(first) = violations.first() {
            status.state = RolloutState::Paused;
            status.reason = format!("schema violation at {}: {}", first.path, first.message);
            status.pause_kind = PauseKind::Schema;
            status.next_at_ms = None;
        }
        Ok(true)
    }
}
