//! Calls the service's rollout methods directly, so that tests can also drive the scheduler.

use llm_config_service::auth::access::Caller;
use llm_config_service::error::ServiceError;
use llm_config_service::{
    Consistency, Context, ListRolloutsRequest, PageOptions, ReadOptions, ReportRequest,
    RolloutAction, RolloutAnswer, RolloutScheduler, RolloutStatus, SetRequest, Target,
    UpdateRolloutRequest,
};

use super::{Api, Cluster, Duration, wait_for};

pub const HOUR: Duration = Duration::from_secs(3_600);

const LINEARIZABLE: ReadOptions = ReadOptions {
    consistency: Consistency::Linearizable,
    min_revision: None,
    max_staleness_ms: None,
};

pub fn target(namespace: &str, key: &str, environment: &str) -> Target {
    Target { namespace: namespace.into(), key: key.into(), environment: environment.into() }
}

pub fn applied(response: RolloutAnswer) -> RolloutStatus {
    match response {
        RolloutAnswer::Applied { rollout, .. } => *rollout,
        RolloutAnswer::Proposed(change) => panic!("unexpected proposal {change:?}"),
    }
}

impl Api {
    pub fn context(&self) -> Context {
        self.service.context(Caller::anyone(), None)
    }

    pub async fn set_value(&self, target: Target, json: &str) {
        let request = SetRequest { target, value: json.to_owned().into(), ..Default::default() };
        self.service.set(&self.context(), request).await.unwrap();
    }

    pub async fn update_rollout(
        &self,
        target: Target,
        action: RolloutAction,
        force: bool,
    ) -> Result<RolloutStatus, ServiceError> {
        let request = UpdateRolloutRequest { target, force, ..Default::default() };
        self.service.update_rollout(&self.context(), action, request).await.map(applied)
    }

    pub async fn rollout(&self, target: &Target, id: Option<u64>) -> RolloutStatus {
        self.service.get_rollout(&self.context(), target, id, &LINEARIZABLE).await.unwrap()
    }

    /// Lists the running and paused rollouts, after this node has applied all earlier writes.
    pub async fn active_rollouts(&self) -> Vec<RolloutStatus> {
        let page = PageOptions { read: LINEARIZABLE, ..Default::default() };
        let request = ListRolloutsRequest { page, ..Default::default() };
        self.service.list_rollouts(&self.context(), request).await.unwrap().items
    }

    /// Runs a scheduler round as if `ahead` more time had passed.
    pub async fn run_round(&self, scheduler: &mut RolloutScheduler, ahead: Duration) {
        self.active_rollouts().await;
        scheduler.run_round(&self.service, ahead).await.unwrap();
    }

    /// Sends the report of a client that has received all earlier writes.
    pub async fn report_now(&self, report: ReportRequest) {
        let replica = self.service.replica();
        replica.linearizable(self.service.deadline(None)).await.unwrap();
        let (cluster, latest) = (replica.cluster_id().unwrap(), replica.view().revision().unwrap());
        // A client that rejects a revision stays at an earlier one.
        let (revision, refused_revision) =
            if report.problem.is_empty() { (latest, 0) } else { (1, latest) };
        let report = ReportRequest { cluster, revision, refused_revision, ..report };
        // A node rejects a report of a problem while it has no contact with the leader.
        let send = async || self.service.report(&self.context(), report.clone()).await.ok();
        wait_for("the node to accept a report", send).await;
    }
}

impl Cluster {
    /// Starts three nodes and waits until they are ready. The test runs the scheduler.
    pub async fn unscheduled() -> Self {
        let cluster = Self::start(3, |options| options.schedules_rollouts = false).await;
        for node in &cluster.nodes {
            node.wait_until_ready().await;
        }
        cluster
    }

    /// Transfers leadership and waits until all nodes know the new leader.
    pub async fn change_leader(&self) -> &Api {
        let old = self.leader().await.service.replica();
        let transfer = async || {
            old.hand_over().await;
            let leader = old.leader_id().filter(|leader| *leader != old.node_id())?;
            let knows = |node: &Api| node.service.replica().leader_id() == Some(leader);
            self.nodes.iter().all(knows).then_some(())
        };
        wait_for("a new leader", transfer).await;
        self.leader().await
    }
}
