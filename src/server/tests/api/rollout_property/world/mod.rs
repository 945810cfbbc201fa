//! Applies each operation to both the cluster and the model, and compares them.

mod cluster;
mod entries;
mod rollouts;
mod timer;

use std::collections::BTreeMap;

use llm_config_domain::{Entry, query};
use llm_config_service::{ReportRequest, RolloutAction, RolloutScheduler, RolloutState, Target};
use llm_config_values::rollout::in_share;
use tokio::task::JoinSet;

use super::Situation;
use super::model::{CLIENTS, KEYS, Model, Place, STEPS, Site, ValueId};
use super::operations::Operation;
use crate::support::rollouts::target;
use crate::support::*;

pub struct World {
    pub model: Model,
    pub situations: BTreeMap<Situation, u32>,
    cluster: Cluster,
    /// Replaced clusters stop in the background, because their last leader waits for a successor.
    stopping: JoinSet<()>,
    /// Each seed has its own namespaces, so that the seeds can share a cluster.
    seed: u64,
    /// The index of the node that receives the current operation.
    node: usize,
    last_value: ValueId,
    scheduler: RolloutScheduler,
    is_new_leader: bool,
    /// The time that the scheduler has skipped.
    ahead: Duration,
    backup: Option<(Vec<u8>, Model)>,
}

/// Formats a value. The reformatted text is the same JSON value after another tool has rewritten it.
fn value_json(value: ValueId, reformat: bool) -> String {
    match reformat {
        false => format!(r#"{{"id":{value},"temperature":1.0}}"#),
        true => format!(r#"{{ "temperature": 1, "\u0069d": {value} }}"#),
    }
}

fn parse(entry: &Entry) -> Option<Value> {
    Some(entry.value.as_ref()?.json()?.to_json())
}

fn value_id(json: &Value) -> ValueId {
    json["id"].as_u64().unwrap()
}

impl World {
    pub async fn new(cluster: Cluster, seed: u64) -> Self {
        let mut world = World {
            model: Model::default(),
            situations: BTreeMap::new(),
            cluster,
            stopping: JoinSet::new(),
            seed,
            node: 0,
            last_value: 0,
            scheduler: RolloutScheduler::default(),
            is_new_leader: false,
            ahead: Duration::ZERO,
            backup: None,
        };
        for key in KEYS {
            world.set(Site(Place::Base, key)).await;
        }
        world.check().await;
        world
    }

    /// Removes the seed's rollouts and clients from the cluster.
    pub async fn finish(mut self) -> Cluster {
        for site in Vec::from_iter(self.model.rollouts.keys().copied()) {
            self.update(site, RolloutAction::Abort, false).await;
        }
        for client in 0..CLIENTS.len() {
            self.leave(client).await;
        }
        self.stopping.join_all().await;
        self.cluster
    }

    pub async fn run(&mut self, operation: Operation, node: usize) {
        self.node = node;
        self.node().active_rollouts().await;
        match operation {
            Operation::Start { site, repeat, via } => self.start(site, repeat, via).await,
            Operation::Update { site, action, force } => self.update(site, action, force).await,
            Operation::Write { site, action } => self.write(site, action).await,
            Operation::Alert(site) => self.alert(site).await,
            Operation::Set(site) => self.set(site).await,
            Operation::Delete(site) => self.delete(site).await,
            Operation::RollBack(site, versions) => self.roll_back(site, versions).await,
            Operation::RollBackRollout(site, versions) => {
                self.roll_back_rollout(site, versions).await;
            }
            Operation::Export(place) => self.model.export(place),
            Operation::Import { export, reformat } => self.import(export, reformat).await,
            Operation::Compact => self.compact().await,
            Operation::Backup => self.back_up().await,
            Operation::Restore => self.restore().await,
            Operation::Report { client, breaks_on } => {
                let candidate = breaks_on.map(|site| self.model.rollouts[&site].candidate);
                self.model.unparsable[client].extend(candidate);
                self.report(client).await;
            }
            Operation::Fix { client } => {
                self.model.unparsable[client].clear();
                self.report(client).await;
            }
            Operation::ChangeLeader => self.change_leader().await,
            Operation::Round { is_due } => self.rounds(is_due).await,
            Operation::Settle => self.settle().await,
        }
        self.check().await;
    }

    /// Checks that the cluster has exactly the model's values and rollouts.
    async fn check(&self) {
        let node = self.node();
        let found = node.active_rollouts().await.into_iter().map(|status| {
            let candidate = value_id(&serde_json::from_str(status.value.get()).unwrap());
            let percent = status.percent.as_u64().unwrap();
            (status.address, (status.id, candidate, percent, status.state))
        });
        let expected = self.model.rollouts.iter().map(|(site, rollout)| {
            let state = rollout.pause.map_or(RolloutState::Running, |_| RolloutState::Paused);
            let address = self.target(*site).parse().unwrap();
            (address, (rollout.id, rollout.candidate, rollout.percent, state))
        });
        assert_eq!(BTreeMap::from_iter(found), BTreeMap::from_iter(expected), "rollouts");

        for place in [Place::Team, Place::Production, Place::Base] {
            for site in KEYS.map(|key| Site(place, key)) {
                let value = self.get(&self.target(site)).as_ref().and_then(parse);
                let expected = self.model.values.get(&site).copied();
                assert_eq!(value.as_ref().map(value_id), expected, "the value at {site:?}");
            }
        }

        for (site, rollout) in &self.model.rollouts {
            if self.model.has_stable_value(*site) {
                let mut users = (0..u32::MAX).map(|number| format!("user-{number}"));
                let user = users.find(|user| in_share(&STEPS[0].into(), site.1, user));
                let (context, target) = (node.context(), self.target(*site));
                let flag = node.service.flag(&context, target, user.as_deref()).await.unwrap().flag;
                assert_eq!(flag.variant, format!("rollout@{}", rollout.id), "label at {site:?}");
            }
        }
    }

    /// Sends a client's report to the current node.
    async fn report(&mut self, client: usize) {
        self.leave(client).await;
        let problem = self.model.load(client).map(|key| format!("rollout/{key}: invalid type"));
        let layers = CLIENTS[client].iter().map(|place| self.target(Site(*place, "")).namespace);
        let mut layers = Vec::from_iter(layers);
        layers.dedup();
        let report = ReportRequest {
            namespace: layers.join(","),
            environment: self.target(Site(CLIENTS[client][0], "")).environment,
            id: client.to_string(),
            problem: problem.unwrap_or_default(),
            ..Default::default()
        };
        self.node().report_now(report).await;
    }

    /// Removes a client's earlier report, which would otherwise take real time to expire.
    async fn leave(&self, client: usize) {
        for node in &self.cluster.nodes {
            node.service.leave(&node.context(), &client.to_string()).await;
        }
    }

    fn node(&self) -> &Api {
        &self.cluster.nodes[self.node]
    }

    fn target(&self, Site(place, key): Site) -> Target {
        let (namespace, environment) = match place {
            Place::Team => ("team", "production"),
            Place::Production => ("app", "production"),
            Place::Base => ("app", "base"),
        };
        target(&format!("{namespace}-{}", self.seed), key, environment)
    }

    fn get(&self, target: &Target) -> Option<Entry> {
        query::get(&self.node().service.replica().view(), &target.parse().unwrap()).unwrap()
    }

    fn version(&self, target: &Target) -> u64 {
        self.get(target).map_or(0, |entry| entry.version)
    }

    fn new_value(&mut self) -> ValueId {
        self.last_value += 1;
        self.last_value
    }

    fn count(&mut self, situation: Situation) {
        *self.situations.entry(situation).or_default() += 1;
    }
}
