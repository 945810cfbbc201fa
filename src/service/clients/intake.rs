//! Checks and stores client reports.

use std::time::{Duration, Instant};

use llm_config_domain::{Address, Key, Namespace};
use llm_config_proto::internal::process::Exit;
use llm_config_proto::v1::{
    self, RejectedRollout, RenderFailure, ReportedClient, RolloutOutcomes, WithheldSecret,
};

use super::order::Sent;
use super::outcomes::{OUTCOMES_MAX, Reported, Reporter};
use super::reports::needs;
use super::{ClientScope, REJECTIONS_MAX, TenantRejection};
use crate::access::CallerKind;
use crate::access::application::{ID_BYTES_MAX, NAME_BYTES_MAX, single_line};
use crate::error::{Result, ServiceError};
use crate::util::ticks::to_tick;
use crate::{Context, Service};

const SDK_BYTES_MAX: usize = 32;
const PROBLEM_BYTES_MAX: usize = 256;
const REJECTED_ROLLOUTS_MAX: usize = 64;
const ROLLOUT_WARNINGS_MAX: usize = 8;
const RENDER_FAILURES_MAX: usize = 8;
const WITHHELD_SECRETS_MAX: usize = 8;

/// A client's report on the values it is serving. The fields are documented in `client.proto` and
/// `report.proto`.
#[derive(Debug, Clone, Default)]
pub struct ReportRequest {
    pub namespace: String,
    pub environment: String,
    pub id: String,
    pub name: String,
    pub sdk: String,
    pub cluster: String,
    pub revision: u64,
    pub problem: String,
    pub refused_revision: u64,
    pub without_fallback: bool,
    pub rejections: Vec<TenantRejection>,
    pub rejected_rollouts: Vec<RejectedRollout>,
    pub predicted_rejections: Vec<u32>,
    pub render_failures: Vec<RenderFailure>,
    pub withheld_secrets: Vec<WithheldSecret>,
    pub sync_error: String,
    pub outcomes: Vec<RolloutOutcomes>,
    pub exit: String,
    pub can_freeze: bool,
    pub rollout_warnings: Vec<RejectedRollout>,
    pub fallback_renders: Vec<u32>,
}

impl Service {
    /// Stores a client report and returns the time until the next one is due.
    ///
    /// Reports are excluded from the operation metrics, where their volume would dilute the error
    /// rate.
    pub async fn report(&self, context: &Context, request: ReportRequest) -> Result<Duration> {
        // Nodes store and exchange reports as protobuf messages.
        let mut report = v1::ReportRequest {
            name: single_line(
                if request.name.is_empty() { &request.id } else { &request.name },
                NAME_BYTES_MAX,
            ),
            sdk: single_line(&request.sdk, SDK_BYTES_MAX),
            cluster: single_line(&request.cluster, ID_BYTES_MAX),
            problem: single_line(&request.problem, PROBLEM_BYTES_MAX),
            namespace: request.namespace,
            environment: request.environment,
            id: request.id,
            revision: request.revision,
            refused_revision: request.refused_revision,
            without_fallback: request.without_fallback,
        };
        let scope = ClientScope::of(&report)?;
        if !(1..=ID_BYTES_MAX).contains(&report.id.len()) {
            return Err(ServiceError::invalid(
                "id",
                format!("must be between 1 and {ID_BYTES_MAX} bytes long"),
            ));
        }
        let rejections = checked_rejections(request.rejections, &scope)?;
        let mut rejected_rollouts =
            checked_rollouts("rejected_rollouts", request.rejected_rollouts, &scope)?;
        let mut rollout_warnings =
            checked_rollouts("rollout_warnings", request.rollout_warnings, &scope)?;
        rollout_warnings.truncate(ROLLOUT_WARNINGS_MAX);
        let outcomes = request.outcomes.iter().take(OUTCOMES_MAX).map(Reported::parse);
        let outcomes = outcomes.collect::<Result<Vec<_>>>()?;
        let exit = parse_exit(&request.exit, request.can_freeze)?;
        let predicted_rollouts = predicted(&rejected_rollouts, &request.predicted_rejections);
        self.authorize(context, &needs(&scope)).await?;
        report.environment = scope.environment().as_str().to_owned();
        if let Some(first) = rejected_rollouts.first()
            && report.problem.is_empty()
            && rejections.is_empty()
        {
            report.problem.clone_from(&first.problem);
        }
        let has_problem = !report.problem.is_empty() || !rejections.is_empty();
        let (listed, applied_revision) =
            (rejected_rollouts.len(), self.replica().applied_revision());
        let mut has_unlisted = |report: &v1::ReportRequest| -> Result<bool> {
            if listed > 0 {
                return Ok(listed == REJECTED_ROLLOUTS_MAX && !report.problem.is_empty());
            }
            let Some(mut parsed) = self.parse_rejection(report)? else { return Ok(false) };
            // A node that lags behind the client could blame the wrong rollout.
            if self.seen_revision(report) <= Some(applied_revision) {
                parsed.retain(|rollout| !rejected_rollouts.contains(rollout));
                rejected_rollouts.extend(parsed);
                rejected_rollouts.truncate(REJECTED_ROLLOUTS_MAX);
            }
            Ok(true)
        };
        let may_reject_others = has_unlisted(&report)?;
        let rejections = rejections.into_iter().map(|rejection| {
            has_unlisted(&rejection.report(&report)).map(|unlisted| (rejection, unlisted))
        });
        let rejections = rejections.collect::<Result<_>>()?;
        tracing::debug!(
            client = report.name,
            namespace = report.namespace,
            revision = report.revision,
            is_rejecting = has_problem,
            "received client report"
        );
        self.access.lockouts().recovered(&report.id);
        let mut withheld_secrets = request.withheld_secrets;
        withheld_secrets.retain(|secret| is_in_scope(&secret.namespace, &secret.key, &scope));
        withheld_secrets.truncate(WITHHELD_SECRETS_MAX);
        let warning = context.caller.environment_warning(&scope.layers[0], scope.environment());
        let fallbacks = request.fallback_renders.iter();
        let fallbacks = fallbacks.filter_map(|at| request.render_failures.get(*at as usize));
        let fallback_renders = checked_failures(fallbacks.cloned(), &scope);
        // The leader can't see this report if this node is cut off, so send the client elsewhere.
        let is_guarded = !outcomes.is_empty();
        let is_misdirected = (has_problem || is_guarded) && !self.replica().ready();
        let clients = &self.inner.shared.clients;
        let guarded_interval = clients.guarded_interval();
        // The client sends its counts again after an error.
        if is_guarded && !is_misdirected {
            let reporter = Reporter {
                caller: &context.caller,
                scope: &scope,
                id: &report.id,
                name: &report.name,
                exit,
                interval: guarded_interval,
            };
            let view = self.replica().view();
            self.inner.shared.outcomes.record(&view, &reporter, outcomes, Instant::now())?;
        }
        let message = ReportedClient {
            report: Some(report),
            principal: single_line(&context.caller.name, ID_BYTES_MAX),
            address: context.caller.source_text(),
            node: self.replica().node_id(),
            wanted_revision: self.inner.shared.last_changes.known(&scope).unwrap_or(0),
            rejected_rollouts,
            predicted_rollouts,
            may_reject_others,
            is_multi_tenant: scope.parent.is_some(),
            rollout_warnings,
            render_failures: checked_failures(request.render_failures.into_iter(), &scope),
            fallback_renders,
            withheld_secrets,
            sync_error: single_line(&request.sync_error, PROBLEM_BYTES_MAX),
            warning: warning.unwrap_or_default(),
            received_revision: applied_revision,
            token_id: context.caller.token_id().map(str::to_owned),
            is_personal: context.caller.user.is_some()
                && context.caller.kind != CallerKind::Service,
            ..Default::default()
        };
        let principal = &context.caller.principal;
        let sent = Sent::of(context);
        let interval = clients.record(principal, message, scope, rejections, is_guarded, sent);
        if is_misdirected {
            return Err(ServiceError::not_ready("it is not in contact with the leader"));
        }
        let interval = if is_guarded { guarded_interval } else { interval };
        // Add jitter so that clients that started together don't report in lockstep.
        Ok(to_tick(context.begun, interval.mul_f64(rand::random_range(0.9..=1.0))))
    }
}

fn parse_exit(exit: &str, can_freeze: bool) -> Result<Exit> {
    match exit {
        "" if can_freeze => Ok(Exit::Expected),
        "" => Ok(Exit::Unknown),
        "expected" => Ok(Exit::Expected),
        "crash" => Ok(Exit::Crash),
        _ => Err(ServiceError::invalid("exit", "must be expected or crash")),
    }
}

fn checked_rejections(
    mut rejections: Vec<TenantRejection>,
    scope: &ClientScope,
) -> Result<Vec<TenantRejection>> {
    let invalid = |reason: &str| ServiceError::invalid("rejections", reason);
    if rejections.len() > REJECTIONS_MAX {
        return Err(invalid(&format!("must have at most {REJECTIONS_MAX} items")));
    }
    for TenantRejection { tenant, problem, .. } in &mut rejections {
        let parent = scope.parent.as_ref().ok_or_else(|| invalid("requires a tenant pattern"))?;
        let namespace = Namespace::parse(&format!("{parent}/{tenant}"));
        let is_tenant = namespace.is_ok_and(|namespace| scope.tenant(&namespace).is_some());
        if problem.is_empty() || !(is_tenant || tenant.is_empty()) {
            return Err(invalid("each item needs a valid tenant name and a problem"));
        }
        *problem = single_line(problem, PROBLEM_BYTES_MAX);
    }
    Ok(rejections)
}

fn checked_rollouts(
    field: &'static str,
    mut rollouts: Vec<RejectedRollout>,
    scope: &ClientScope,
) -> Result<Vec<RejectedRollout>> {
    rollouts.truncate(REJECTED_ROLLOUTS_MAX);
    for RejectedRollout { namespace, environment, key, problem, .. } in &mut rollouts {
        let address = Address::parse(namespace, key, environment)?;
        if problem.is_empty() || !scope.has(Some(&address.namespace), Some(address.environment)) {
            let reason = "each item needs a problem, and a rollout that the client reads";
            return Err(ServiceError::invalid(field, reason));
        }
        *environment = address.environment.to_string();
        *problem = single_line(problem, PROBLEM_BYTES_MAX);
    }
    Ok(rollouts)
}

/// Returns the rollouts that are rejected only at these positions. Another tenant of the client can
/// have a real problem with the same rollout.
fn predicted(rejected: &[RejectedRollout], positions: &[u32]) -> Vec<RejectedRollout> {
    let mut predicted = Vec::new();
    let mut failed = Vec::new();
    for (position, rollout) in (0..).zip(rejected) {
        let rollout = RejectedRollout { problem: String::new(), ..rollout.clone() };
        if positions.contains(&position) {
            predicted.push(rollout);
        } else {
            failed.push(rollout);
        }
    }
    predicted.retain(|rollout| !failed.contains(rollout));
    predicted
}

/// An application can ask for any key, so invalid items are dropped instead of hiding the client.
fn checked_failures(
    failures: impl Iterator<Item = RenderFailure>,
    scope: &ClientScope,
) -> Vec<RenderFailure> {
    let valid = failures.filter(|failure| is_in_scope(&failure.namespace, &failure.key, scope));
    let shorten = |failure: RenderFailure| RenderFailure {
        problem: single_line(&failure.problem, PROBLEM_BYTES_MAX),
        ..failure
    };
    valid.take(RENDER_FAILURES_MAX).map(shorten).collect()
}

fn is_in_scope(namespace: &str, key: &str, scope: &ClientScope) -> bool {
    Key::parse(key).is_ok()
        && Namespace::parse(namespace).is_ok_and(|name| scope.has(Some(&name), None))
}
