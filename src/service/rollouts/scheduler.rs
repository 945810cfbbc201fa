//! Takes the timed steps of rollouts on the leader, and pauses or aborts the rollouts that must not
//! continue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _, stream};
use llm_config_domain::{Address, Change, Clearance, Compare, Txn, query};
use llm_config_proto::v1::ReportedClient;
use llm_config_replica::{Role, View};
use llm_config_values::rollout::target_key;
use tokio_util::sync::CancellationToken;

use super::gate::{Verdict, predicts};
use super::guard::Gaps;
use super::holds::{pause, pause_for};
use super::status::{RolloutState, RolloutStatus};
use super::steps;
use crate::Service;
use crate::clients::milliseconds;
use crate::clients::reports::Survey;
use crate::error::Result;
use crate::util::ticks::next_round;
use crate::workflows::Workflow;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a failed step is retried.
const RETRY_MS: u64 = 10_000;
/// Maximum time until a pause that follows from other entries is stored. The deleted entry that
/// caused it may be purged later.
const RECHECK_MS: u64 = 60_000;
/// Delay before all reports are requested again for a hold whose client is missing.
const MISSING_HOLDER_MS: u64 = 5_000;
/// The number of guarded rollouts whose records are collected at the same time.
const ASSESSED_MAX: usize = 16;
/// The time that a client needs to find another node when its report fails.
const FAILOVER: Duration = Duration::from_secs(5);

/// Counts updates of the rollout index, so that the scheduler reads it only after it has changed.
#[derive(Default)]
pub(crate) struct RolloutWrites(AtomicU64);

impl RolloutWrites {
    pub(crate) fn applied(&self, changes: &[Change]) {
        if changes.iter().any(|change| target_key(change.entry.address.key.as_str()).is_some()) {
            self.increment();
        }
    }

    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// The leader's memory between rounds. A new leader starts with none and rebuilds it.
#[derive(Debug, Default)]
pub struct RolloutScheduler {
    checks: BTreeMap<Address, Check>,
    /// The count of [`RolloutWrites`] that `checks` reflects.
    writes: Option<u64>,
    /// The earliest time in `checks`.
    next_at_ms: u64,
    /// Whether any rollout in `checks` is running.
    has_running: bool,
    /// The members at the last round.
    members: BTreeSet<u64>,
    /// The time since which each member's client reports have been missing.
    missing: BTreeMap<u64, Instant>,
    /// The time at which a member last left the cluster, taking its client reports with it.
    removed_at: Option<Instant>,
}

/// When to look at a rollout again, unless it is written before then.
#[derive(Debug, Clone, Copy)]
struct Check {
    revision: u64,
    at_ms: u64,
    /// When to judge the evidence again. Never, once the rollout is known not to be guarded.
    assess_at_ms: u64,
    /// Whether a client's rejection should prompt an earlier check.
    is_running: bool,
    is_paused: bool,
}

/// The inputs that all rollouts share in a round.
struct Round<'r> {
    now_ms: u64,
    /// The time within which every live client reports.
    report_time: Duration,
    /// Whether the clients of an unavailable node may not have reported to another node yet.
    has_blind_spot: bool,
    /// The members whose client reports are known to be missing.
    missing: &'r [u64],
    /// The clients that reject a candidate, by the namespace and key of its stable entry.
    rejections: BTreeMap<(&'r str, &'r str), Vec<&'r ReportedClient>>,
    /// The clients that rejected a candidate and exited.
    departed: &'r [ReportedClient],
}

impl Round<'_> {
    /// Returns the verdict of the rejecting clients. A newer report on another node can outdate it.
    fn verdict(&self, service: &Service, status: &RolloutStatus) -> Result<Verdict> {
        let departed = service.unhandled_departures(status, self.departed)?;
        let running = self.rejections.get(&rejection_key(&status.step.address));
        service.verdict(status, running.into_iter().flatten().copied().chain(departed))
    }

    /// Returns whether a later survey has every report that this round can wait for.
    fn is_complete(&self, survey: &Survey) -> bool {
        !self.has_blind_spot && survey.incomplete.iter().all(|node| self.missing.contains(node))
    }
}

fn rejection_key(rollout: &Address) -> (&str, &str) {
    (rollout.namespace.as_str(), target_key(rollout.key.as_str()).unwrap_or_default())
}

impl RolloutScheduler {
    /// Handles every rollout that needs attention. Clocks are read as if `ahead` more time had
    /// passed.
    pub async fn run_round(&mut self, service: &Service, ahead: Duration) -> Result<()> {
        let now = Instant::now() + ahead;
        let now_ms = service.now_ms() + milliseconds(ahead);
        let status = service.replica().status();
        let members = status.members.iter().map(|member| member.id).collect();
        if !self.members.is_subset(&members) {
            self.removed_at = Some(now);
        }
        self.members = members;
        if status.role != Role::Leader {
            self.checks.clear();
            service.inner.shared.assessments.retain(|_| false);
            self.summarize(service);
            self.writes = None;
            self.missing.clear();
            return service.load_workflows().await;
        }
        let writes = Some(service.inner.shared.rollout_writes.0.load(Ordering::SeqCst));
        if self.writes != writes {
            let active = service.active(Workflow::Rollout).await?;
            let check_of = |(address, revision): (Address, u64)| {
                let known = self.checks.get(&address).filter(|check| check.revision == revision);
                let new = Check {
                    revision,
                    at_ms: 0,
                    assess_at_ms: 0,
                    is_running: true,
                    is_paused: false,
                };
                (address, known.copied().unwrap_or(new))
            };
            self.checks = active.into_iter().map(check_of).collect();
            self.writes = writes;
            let steps: BTreeSet<_> = self.checks.values().map(|check| check.revision).collect();
            service.inner.shared.assessments.retain(|revision| steps.contains(&revision));
            self.summarize(service);
        }
        if !self.has_running && self.next_at_ms > now_ms {
            self.missing.clear();
            return Ok(());
        }

        let mut survey = service.survey(None, false).await?;
        survey.clients.retain(|client| !client.rejected_rollouts.is_empty());
        survey.departed.retain(|client| !client.rejected_rollouts.is_empty());
        let since = |node: &u64| (*node, self.missing.get(node).copied().unwrap_or(now));
        self.missing = survey.incomplete.iter().map(since).collect();
        if self.next_at_ms > now_ms && survey.clients.is_empty() && survey.departed.is_empty() {
            return Ok(());
        }
        let report_time = service.inner.shared.clients.interval() + FAILOVER;
        let mut losses = self.missing.values().chain(&self.removed_at);
        let has_blind_spot = losses.any(|since| now < *since + report_time);
        let gaps = Gaps {
            missing: self.missing.iter().map(|(node, since)| (*node, now - *since)).collect(),
            since_removal: self.removed_at.map(|removed_at| now - removed_at),
            report_time,
        };
        self.guard_all(service, &gaps, now_ms, ahead).await;
        let (missing, mut rejections) = (&survey.incomplete, BTreeMap::<_, Vec<_>>::new());
        for client in &survey.clients {
            for rollout in &client.rejected_rollouts {
                rejections.entry((&*rollout.namespace, &*rollout.key)).or_default().push(client);
            }
        }
        let departed = &survey.departed;
        for rollout in departed.iter().flat_map(|client| &client.rejected_rollouts) {
            // The key alone makes this round visit the rollout.
            rejections.entry((&*rollout.namespace, &*rollout.key)).or_default();
        }
        let round = Round { now_ms, report_time, has_blind_spot, missing, rejections, departed };
        for (address, check) in &mut self.checks {
            let is_rejected =
                check.is_running && round.rejections.contains_key(&rejection_key(address));
            if check.at_ms > now_ms && !is_rejected {
                continue;
            }
            let visited = visit(service, address, &round).await;
            check.is_paused = matches!(visited, Ok(Visited::Paused | Visited::Held { .. }));
            (check.at_ms, check.is_running) = match visited {
                Ok(Visited::Running { check_at_ms }) => (check_at_ms, true),
                Ok(Visited::Held { check_at_ms }) => (check_at_ms, false),
                Ok(Visited::Paused | Visited::Ended) => (u64::MAX, false),
                Err(error) => {
                    tracing::warn!(rollout = %address, reason = %error, "failed to update rollout; retrying");
                    (now_ms + RETRY_MS, false)
                }
            };
        }
        self.summarize(service);
        Ok(())
    }

    /// Judges the guarded rollouts concurrently, so that a slow node delays the round only once.
    async fn guard_all(&mut self, service: &Service, gaps: &Gaps, now_ms: u64, ahead: Duration) {
        // With many clients, reports are rarer and the records are larger.
        let pause = service.inner.shared.clients.guarded_interval() / 2 - ROUND_INTERVAL;
        let due = self.checks.iter_mut().filter(|(_, check)| check.assess_at_ms <= now_ms);
        let assessing = stream::iter(due).for_each_concurrent(ASSESSED_MAX, |(address, check)| async move {
            check.assess_at_ms = match guard(service, address, gaps, ahead).await {
                Ok(Guarded::Yes) => now_ms + milliseconds(pause),
                Ok(Guarded::No) => u64::MAX,
                Err(error) => {
                    tracing::warn!(rollout = %address, reason = %error, "failed to assess rollout; retrying");
                    now_ms
                }
            };
        });
        assessing.boxed().await;
    }

    fn summarize(&mut self, service: &Service) {
        let times = self.checks.values().map(|check| check.at_ms.min(check.assess_at_ms));
        self.next_at_ms = times.min().unwrap_or(u64::MAX);
        let running = self.checks.values().filter(|check| check.is_running).count();
        let paused = self.checks.values().filter(|check| check.is_paused).count();
        self.has_running = running > 0;
        service.metrics().rollouts(running, paused);
    }
}

enum Guarded {
    Yes,
    No,
}

/// Assesses a guarded rollout, and aborts it if necessary. This also applies to a paused rollout,
/// because its users keep the candidate.
async fn guard(
    service: &Service,
    address: &Address,
    gaps: &Gaps,
    ahead: Duration,
) -> Result<Guarded> {
    let status = RolloutStatus::find(&service.replica().view(), address, None)?;
    let Some(mut status) = status.filter(|status| status.guarded && !status.state.has_ended())
    else {
        return Ok(Guarded::No);
    };
    if let Some(reason) = service.assess(&mut status, gaps, ahead).await? {
        tracing::warn!(rollout = %address, id = status.id, reason, "aborting rollout");
        let reason = format!("aborted by the guard: {reason}");
        commit_as_system(service, steps::abort(&status, &reason), status).await?;
    }
    Ok(Guarded::Yes)
}

enum Visited {
    Running { check_at_ms: u64 },
    Held { check_at_ms: u64 },
    Paused,
    Ended,
}

/// Pauses a rollout or takes its next step, if necessary.
async fn visit(service: &Service, address: &Address, round: &Round<'_>) -> Result<Visited> {
    // Build the step from the same view as the status, so that its conditions cover what was checked.
    let (status, step) = {
        let view = service.replica().view();
        let Some(mut status) = RolloutStatus::find(&view, address, None)? else {
            return Ok(Visited::Ended);
        };
        let is_due = status.next_at_ms.is_some_and(|at_ms| at_ms <= round.now_ms);
        let has_evidence =
            !status.guarded || service.inner.shared.assessments.allows_step(&mut status);
        let mut step = None;
        if is_due && has_evidence {
            step = Some(Txn {
                compare: premise(&view, &status.address)?,
                ..steps::step(&view, &status, status.next(), "")?
            });
        }
        (status, step)
    };
    if status.state.has_ended() {
        return Ok(Visited::Ended);
    }
    if let Some(holder) = status.lifecycle.held_by.clone() {
        return visit_held(service, status, &holder, round).await;
    }
    if !status.lifecycle.paused.is_empty() {
        return Ok(Visited::Paused);
    }
    let txn = match step.filter(|_| !round.has_blind_spot) {
        None if status.state == RolloutState::Paused => {
            pause(&status, status.pause_kind, &status.reason)?
        }
        None => {
            let is_rejected = matches!(
                round.verdict(service, &status)?,
                Verdict::Rejected(_) | Verdict::Predicted { .. }
            );
            if is_rejected
                && let Some(pause) = pause_for(&status, service.current_verdict(&status).await?)?
            {
                pause
            } else {
                let latest_ms = round.now_ms + RECHECK_MS;
                let check_at_ms = status.next_at_ms.map_or(latest_ms, |at_ms| at_ms.min(latest_ms));
                return Ok(Visited::Running { check_at_ms });
            }
        }
        Some(step) => {
            let survey = service.survey(Some(&address.namespace), true).await?;
            let is_complete = round.is_complete(&survey);
            let patience_ms = status.updated_at_ms + milliseconds(round.report_time);
            match service.survey_verdict(&status, &survey)? {
                Verdict::Accepted if is_complete => step,
                Verdict::Unseen if is_complete && round.now_ms >= patience_ms => step,
                verdict => match pause_for(&status, verdict)? {
                    Some(pause) => pause,
                    None => return Ok(Visited::Running { check_at_ms: round.now_ms }),
                },
            }
        }
    };
    commit(service, txn, status, round).await
}

/// Ends the hold of the client `holder`, or turns it into another pause, if necessary.
async fn visit_held(
    service: &Service,
    status: RolloutStatus,
    holder: &str,
    round: &Round<'_>,
) -> Result<Visited> {
    // A hold can last for days, so avoid requesting every client's report in every round.
    // The round only has rejections, and one node can keep a prediction that another has seen withdrawn.
    let reports = service.latest_reports(holder).await?;
    let still_predicts = reports.iter().any(|client| predicts(client, &status));
    if still_predicts && !matches!(round.verdict(service, &status)?, Verdict::Rejected(_)) {
        return Ok(Visited::Held { check_at_ms: round.now_ms });
    }
    let survey = service.survey(Some(&status.address.namespace), true).await?;
    match service.review_hold(&status, holder, &survey, round.is_complete(&survey))? {
        Some(txn) => commit(service, txn, status, round).await,
        None => Ok(Visited::Held { check_at_ms: round.now_ms + MISSING_HOLDER_MS }),
    }
}

async fn commit(
    service: &Service,
    txn: Txn,
    status: RolloutStatus,
    round: &Round<'_>,
) -> Result<Visited> {
    commit_as_system(service, txn, status).await?;
    Ok(Visited::Running { check_at_ms: round.now_ms })
}

/// After a conflict, the next round starts over from the new state.
async fn commit_as_system(service: &Service, txn: Txn, status: RolloutStatus) -> Result<()> {
    let context = service.as_system().cleared(Clearance::Scheduled(()));
    service.commit(&context, txn, None, Some(status)).await.map(drop)
}

/// Returns the conditions under which the stable value, own or inherited, is still the same.
fn premise(view: &View, stable: &Address) -> Result<Vec<Compare>> {
    let mut conditions = Vec::new();
    for environment in stable.environment.lookup_order() {
        let address = Address { environment, ..stable.clone() };
        let version = query::current_version(view, &address)?;
        conditions.push(Compare { address, version });
        if version > 0 {
            break;
        }
    }
    Ok(conditions)
}

impl Service {
    pub async fn run_rollouts(self, closing: CancellationToken) {
        let mut scheduler = RolloutScheduler::default();
        while next_round(ROUND_INTERVAL, &closing).await {
            let round = scheduler.run_round(&self, Duration::ZERO);
            if let Some(Err(error)) = closing.run_until_cancelled(round).await {
                tracing::warn!(reason = %error, "failed to schedule rollouts; retrying");
            }
        }
    }
}
