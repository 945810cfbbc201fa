//! Validates and starts a rollout.

use bytes::Bytes;
use llm_config_domain::rollouts::{check_users, rollout};
use llm_config_domain::{Action, Address, Details, JsonValue, Need, Txn, query};
use llm_config_values::json::RawValue;
use llm_config_values::rollout::{Labels, Rollout, percent};
use serde_json::Number;

use super::actions::{Call, RolloutAnswer, addresses, conflict, number};
use super::status::RolloutStatus;
use super::{fingerprint, steps};
use crate::approvals::author_plan::AuthorPlan;
use crate::error::{Result, ServiceError};
use crate::request::Target;
use crate::{Context, Service};

const DEFAULT_STEPS: [f64; 5] = [0.0, 1.0, 10.0, 50.0, 100.0];
/// The limit in `rollout.json`.
const STEP_SECONDS_MAX: u64 = 30 * 24 * 3_600;

/// The fields are documented in `rollout.proto`.
#[derive(Debug, Clone, Default)]
pub struct StartRolloutRequest {
    /// The stable entry.
    pub target: Target,
    pub value: Bytes,
    pub steps: Vec<f64>,
    pub every_seconds: Option<u64>,
    pub bake_seconds: Option<u64>,
    pub abort_on: Vec<Labels>,
    pub users: Vec<String>,
    pub guarded: bool,
    /// If not empty, replaces the entry's description and tags at the promotion.
    pub details: Details,
    pub comment: String,
    pub propose: Option<String>,
    pub idempotency_key: Option<String>,
}

impl StartRolloutRequest {
    /// Validates the request, and returns the candidate and the steps.
    fn parse(&self) -> Result<(Box<RawValue>, Vec<Number>)> {
        self.details.validate()?;
        check_users(&self.users)?;
        let steps = rising_steps(&self.steps, !self.users.is_empty())?;
        if self.guarded && percent(&steps[0]) >= 100.0 {
            let reason = "must start below 100 in a guarded rollout, which compares the candidate \
                with the stable value";
            return Err(ServiceError::invalid("steps", reason));
        }
        for (field, seconds) in
            [("every_seconds", self.every_seconds), ("bake_seconds", self.bake_seconds)]
        {
            if seconds.is_some_and(|seconds| !(1..=STEP_SECONDS_MAX).contains(&seconds)) {
                return Err(ServiceError::invalid(field, "must be between 1 second and 30 days"));
            }
        }
        let value = RawValue::from_string(JsonValue::parse(&self.value)?.as_str().to_owned());
        Ok((value.map_err(|error| ServiceError::internal(error.to_string()))?, steps))
    }
}

impl Service {
    pub async fn start_rollout(
        &self,
        context: &Context,
        request: StartRolloutRequest,
    ) -> Result<RolloutAnswer> {
        self.start_planned_rollout(context, request, AuthorPlan::default(), || Ok(())).await
    }

    /// Like [`Self::start_rollout`], but fails if `check` does, unless the request is a retry.
    pub(crate) async fn start_planned_rollout(
        &self,
        context: &Context,
        request: StartRolloutRequest,
        author_plan: AuthorPlan,
        check: impl Fn() -> Result<()> + Sync,
    ) -> Result<RolloutAnswer> {
        let work = async {
            let (stable, address) = addresses(&request.target)?;
            let (value, steps) = request.parse()?;
            let call = Call {
                needs: vec![Need::at(Action::Read, &stable), Need::at(Action::Write, &stable)],
                stable,
                address,
                propose: request.propose.clone(),
                idempotency_key: request.idempotency_key.clone(),
                fields: fingerprint::start(&request, value.get(), &steps),
                author_plan,
            };
            let build = |_| std::future::ready(check().and_then(|()| self.start_txn(&request)));
            self.perform(context, call, build).await
        };
        self.counted(context, "txn", work).await
    }

    pub(crate) fn start_txn(&self, request: &StartRolloutRequest) -> Result<Txn> {
        let ((stable, address), (value, steps)) = (addresses(&request.target)?, request.parse()?);
        let rollout = Rollout {
            value: &value,
            from: self.check_startable(&stable, &address)?,
            share: steps[0].clone(),
            steps,
            every: request.every_seconds,
            bake: request.bake_seconds,
            abort_on: request.abort_on.clone(),
        };
        steps::start(&address, &rollout, request)
    }

    /// Returns the stable entry's version if a rollout can start.
    fn check_startable(&self, stable: &Address, address: &Address) -> Result<u64> {
        let view = self.replica().view();
        let current = RolloutStatus::find(&view, address, None)?;
        if let Some(current) = current.filter(|current| !current.state.has_ended()) {
            let (key, id) = (&stable.key, current.id);
            return conflict(format!("{key} already has rollout {id}; promote or abort it first"));
        }
        if query::get(&view, address)?.is_some_and(|entry| rollout(&entry).is_none()) {
            return conflict(format!("{} is an ordinary entry; delete it first", address.key));
        }
        let entry =
            query::resolve_entry(&view, &stable.namespace, &stable.key, stable.environment)?;
        let Some(entry) = entry else {
            let what = format!("entry {stable} not found; set a stable value first");
            return Err(ServiceError::NotFound { what, revision: None });
        };
        if entry.is_secret() || query::is_secret(&view, stable)? {
            return Err(steps::unsupported_secret());
        }
        Ok(query::current_version(&view, stable)?)
    }
}

/// Only a rollout that names users can start at 0%, which it then does by default.
fn rising_steps(steps: &[f64], has_users: bool) -> Result<Vec<Number>> {
    let mut steps =
        if steps.is_empty() { &DEFAULT_STEPS[usize::from(!has_users)..] } else { steps }.to_vec();
    steps.dedup();
    let convert = |step: &f64| match *step == 0.0 {
        true if has_users => Ok(0.into()),
        true => Err(ServiceError::invalid(
            "steps",
            "must be above 0 and at most 100, unless the rollout names users",
        )),
        false => number("steps", *step),
    };
    let numbers = steps.iter().map(convert).collect::<Result<_>>()?;
    if let Some([earlier, later]) = steps.windows(2).find(|pair| pair[0] >= pair[1]) {
        let reason = format!("must increase, but {later} follows {earlier}");
        return Err(ServiceError::invalid("steps", reason));
    }
    Ok(numbers)
}
