//! Starts, updates and ends rollouts, through the API and by writing their entries.

use llm_config_service::RolloutAction::{self, Abort, Advance, Promote, Resume};
use llm_config_service::error::ServiceError;
use llm_config_service::{
    CompareRequest, DeleteRequest, RolloutState, SetRequest, StartRolloutRequest, TxnOpRequest,
    TxnRequest,
};
use llm_config_values::rollout::Labels;

use super::{World, value_json};
use crate::rollout_property::Situation;
use crate::rollout_property::model::{Pause, Rollout, STEPS, Site, ValueId};
use crate::rollout_property::operations::Via;
use crate::support::rollouts::{HOUR, applied};

fn alert_labels(site: Site) -> Labels {
    [("alertname".to_owned(), site.1.to_owned())].into()
}

impl World {
    /// Builds a direct write to `rollout/KEY`.
    pub(super) fn rollout_write(&self, site: Site, rollout: Rollout, reformat: bool) -> SetRequest {
        let Rollout { candidate, from, percent, .. } = rollout;
        let (value, every, key) = (value_json(candidate, reformat), HOUR.as_secs(), site.1);
        let json = format!(
            r#"{{"value": {value}, "from": {from}, "share": {percent}, "steps": {STEPS:?},
            "every": {every}, "abort_on": [{{"alertname": "{key}"}}]}}"#
        );
        let target = self.target(site).rollout();
        let expected_version = Some(self.version(&target));
        SetRequest { target, value: json.into(), expected_version, ..Default::default() }
    }

    pub(super) async fn start(&mut self, site: Site, repeat: Option<ValueId>, via: Via) {
        let candidate = repeat.unwrap_or_else(|| self.new_value());
        let from = self.version(&self.target(site));
        let is_repeat = via == Via::DirectWrite && self.model.has_ended(site, candidate, from);
        let rollout = Rollout { id: 0, candidate, from, percent: STEPS[0], pause: None };
        let (service, context) = (&self.node().service, self.node().context());
        let id = match via {
            Via::Api => {
                let request = StartRolloutRequest {
                    target: self.target(site),
                    value: value_json(candidate, false).into(),
                    steps: STEPS.map(|step| step as f64).into(),
                    every_seconds: Some(HOUR.as_secs()),
                    abort_on: vec![alert_labels(site)],
                    ..Default::default()
                };
                service.start_rollout(&context, request).await.map(|started| applied(started).id)
            }
            Via::DirectWrite => {
                let response =
                    service.set(&context, self.rollout_write(site, rollout, false)).await;
                response.map(|response| response.entry.version)
            }
        };
        assert_eq!(id.is_ok(), self.model.has_stable_value(site), "{id:?}");
        if let Ok(id) = id {
            self.model.start(site, Rollout { id, ..rollout });
            if is_repeat {
                self.model.pause(site, Pause::Repeated);
                self.count(Situation::DirectRestart);
            }
        }
    }

    pub(super) async fn update(&mut self, site: Site, action: RolloutAction, force: bool) {
        let version = self.version(&self.target(site));
        // Resuming over a new stable value needs `force`, which doesn't override a rejection.
        let sends_force = force || action == Resume;
        let result = self.node().update_rollout(self.target(site), action, sends_force).await;
        let Some(rollout) = self.model.rollouts.get(&site).copied() else {
            return assert!(result.is_err(), "updated a rollout that has ended: {result:?}");
        };
        let is_paused = rollout.pause.is_some();
        let is_gated = !force && matches!(action, Advance | Promote | Resume);
        let can_rewrite = self.model.has_stable_value(site);
        let is_allowed = match action {
            Advance => {
                let has_step = rollout.percent < 100 && can_rewrite && rollout.from == version;
                has_step && (force || !is_paused)
            }
            Promote => force || !is_paused,
            Resume => is_paused && can_rewrite,
            RolloutAction::Pause | Abort => true,
        };
        let is_blocked = is_gated && self.model.is_reported(site);
        if let Err(error) = result {
            assert!(!is_allowed || (is_gated && self.model.is_in_doubt(site)), "{error}");
            if is_allowed && is_blocked {
                assert!(matches!(error, ServiceError::RolloutConflict { .. }), "{error}");
                self.count(Situation::RejectionBlockedAction);
            }
            return;
        }
        assert!(!is_blocked, "ignored a client that rejects {rollout:?}");
        assert!(is_allowed, "{action:?} is not allowed for {rollout:?}");
        if force && is_paused {
            self.count(Situation::ForceOverrodePause);
        }
        match action {
            Advance => self.model.rollouts.extend([(site, Rollout { percent: 100, ..rollout })]),
            RolloutAction::Pause => self.model.pause(site, Pause::Requested),
            Resume => {
                if rollout.from != version {
                    self.model.ended.push((site, rollout));
                }
                self.model.rollouts.insert(site, Rollout { from: version, pause: None, ..rollout });
                self.count(Situation::Resumed);
            }
            Promote => self.end(site, RolloutState::Promoted).await,
            Abort => self.end(site, RolloutState::Aborted).await,
        }
    }

    pub(super) async fn write(&mut self, site: Site, action: RolloutAction) {
        let (rollout, stable) = (self.model.rollouts[&site], self.target(site));
        let (service, context) = (&self.node().service, self.node().context());
        let is_current = rollout.from == self.version(&stable);
        if action == Advance {
            let advanced = Rollout { percent: 100, ..rollout };
            let result = service.set(&context, self.rollout_write(site, advanced, false)).await;
            assert_eq!(
                result.is_ok(),
                is_current && self.model.has_stable_value(site),
                "{result:?}"
            );
            self.model.rollouts.extend(result.ok().map(|_| (site, advanced)));
            return;
        }
        let delete = DeleteRequest { target: stable.rollout(), ..Default::default() };
        let mut txn =
            TxnRequest { success: vec![TxnOpRequest::Delete(delete)], ..Default::default() };
        if action == Promote {
            let value = value_json(rollout.candidate, false).into();
            let set = SetRequest { target: stable.clone(), value, ..Default::default() };
            txn.success.insert(0, TxnOpRequest::Set(set));
            txn.compare.push(CompareRequest { target: stable, version: rollout.from });
        }
        if service.txn(&context, txn).await.unwrap().succeeded {
            let state =
                if action == Promote { RolloutState::Promoted } else { RolloutState::Aborted };
            self.end(site, state).await;
        }
    }

    pub(super) async fn alert(&mut self, site: Site) {
        let (node, target, alerts) = (self.node(), self.target(site), vec![alert_labels(site)]);
        let (context, namespace) = (node.context(), &target.namespace);
        let keys = node.service.abort_rollouts(&context, namespace, &target.environment, alerts);
        let mut reached = Vec::from_iter(self.model.rollouts.keys().copied());
        reached.retain(|at| self.model.reaches(*at, site));
        let expected = reached.first().map(|at| at.1);
        assert_eq!(keys.await.unwrap(), expected.as_slice());
        for site in reached {
            self.end(site, RolloutState::Aborted).await;
            self.count(Situation::WebhookAborted);
        }
    }

    /// Ends the rollouts that would hide the value that a rollback restored.
    pub(super) async fn end_hiding(&mut self, site: Site, restored: ValueId) {
        for (at, rollout) in self.model.rollouts.clone() {
            if self.model.reaches(site, at) {
                let is_promoted = at == site && rollout.candidate == restored;
                let state =
                    if is_promoted { RolloutState::Promoted } else { RolloutState::Aborted };
                self.end(at, state).await;
            }
        }
    }

    /// Ends a rollout in the model, and checks that the cluster recorded the same outcome.
    pub(super) async fn end(&mut self, site: Site, state: RolloutState) {
        let (rollout, target) = (self.model.end(site), self.target(site));
        let status = self.node().rollout(&target, Some(rollout.id)).await;
        assert_eq!(status.state, state);
        if state == RolloutState::Promoted {
            self.model.write(site, Some(rollout.candidate));
            let entry = self.get(&target).unwrap();
            assert_eq!(entry.rollout_id(), Some(rollout.id));
            assert_eq!(status.promoted_version, Some(entry.version));
        }
    }
}
