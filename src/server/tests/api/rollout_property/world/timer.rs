//! Runs scheduler rounds and checks every step and pause that they cause.

use std::time::Instant;

use llm_config_service::RolloutState;

use super::World;
use crate::rollout_property::Situation;
use crate::rollout_property::model::{CLIENTS, Pause, Rollout, Site};
use crate::support::rollouts::HOUR;
use crate::support::{Duration, TEST_TIMEOUT};

impl World {
    /// Runs a round, and more if a slow peer hid a report from the leader.
    pub(super) async fn rounds(&mut self, is_due: bool) {
        self.round(is_due).await;
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.model.running().any(|site| self.model.is_reported(site)) {
            assert!(Instant::now() < deadline, "a rejected rollout is still running");
            self.round(true).await;
        }
        self.is_new_leader = false;
    }

    /// Checks that the timer finishes every rollout that nothing obstructs.
    pub(super) async fn settle(&mut self) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.model.running().next().is_some() {
            assert!(Instant::now() < deadline, "stuck: {:?}", self.model.rollouts);
            for client in 0..CLIENTS.len() {
                self.report(client).await;
            }
            self.round(true).await;
        }
    }

    async fn round(&mut self, is_due: bool) {
        self.ahead += 2 * HOUR;
        let ahead = if is_due { self.ahead } else { Duration::ZERO };
        self.cluster.leader().await.run_round(&mut self.scheduler, ahead).await;

        let (before, mut outcomes) = (self.model.clone(), Vec::new());
        for (site, rollout) in &before.rollouts {
            outcomes
                .push((*site, self.node().rollout(&self.target(*site), Some(rollout.id)).await));
        }
        // A promotion changes what clients receive, so replay the steps in their original order.
        outcomes.sort_by_key(|(_, status)| status.revision);
        for (site, status) in &outcomes {
            let rollout = before.rollouts[site];
            if status.state.has_ended() || status.percent.as_u64() != Some(rollout.percent) {
                assert!(is_due, "{rollout:?} took a step early");
                self.timed_step(*site).await;
            }
        }
        for (site, status) in outcomes {
            let Some(rollout) = self.model.rollouts.get(&site) else { continue };
            match rollout.pause {
                None if status.state == RolloutState::Paused => {
                    assert!(before.is_in_doubt(site), "paused without cause: {}", status.reason);
                    self.model.pause(site, Pause::Client);
                    self.count(Situation::RejectionPaused);
                    if self.is_new_leader {
                        self.count(Situation::RejectionPausedOnNewLeader);
                    }
                }
                Some(Pause::OwnChange) if is_due => self.count(Situation::HeldAfterOwnChange),
                Some(Pause::InheritedChange) if is_due => {
                    self.count(Situation::HeldAfterInheritedChange);
                }
                Some(Pause::Restore) if is_due => self.count(Situation::HeldAfterRestore),
                _ => {}
            }
        }
    }

    /// Checks that the timer was allowed to take a step, and applies the step to the model.
    async fn timed_step(&mut self, site: Site) {
        let rollout = self.model.rollouts[&site];
        assert_eq!(rollout.pause, None, "the paused rollout at {site:?} took a step");
        assert!(!self.model.is_rejected(site), "the rejected rollout at {site:?} took a step");
        if self.model.hides_problem(site) {
            self.count(Situation::OverrideHidRejection);
        }
        if rollout.percent < 100 {
            self.model.rollouts.insert(site, Rollout { percent: 100, ..rollout });
        } else {
            self.end(site, RolloutState::Promoted).await;
            self.count(Situation::TimerPromoted);
        }
    }
}
