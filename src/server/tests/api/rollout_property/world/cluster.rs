//! Changes the leader, compacts the change log, and backs up and restores the cluster.

use std::collections::BTreeMap;
use std::net::TcpListener;

use llm_config_replica::{RestoreTarget, restore};
use llm_config_service::{CompactRequest, RolloutScheduler};

use super::World;
use crate::support::{Api, Cluster, Options};

impl World {
    pub(super) async fn change_leader(&mut self) {
        self.cluster.change_leader().await;
        (self.scheduler, self.is_new_leader) = (RolloutScheduler::default(), true);
    }

    /// Purges all deleted entries, including the history of ended rollouts.
    pub(super) async fn compact(&mut self) {
        // A deleted entry must outlive the round that stores the pause that it causes.
        self.rounds(true).await;
        let node = self.node();
        let revision = Some(node.service.replica().view().revision().unwrap() + 1);
        node.service.compact(&node.context(), CompactRequest { revision }).await.unwrap();
    }

    pub(super) async fn back_up(&mut self) {
        let response = self.node().post("/api/v1/admin/backup", "").await;
        assert_eq!(response.status, 200, "{}", response.text());
        self.backup = Some((response.body, self.model.clone()));
    }

    /// Replaces the cluster with a new one from the last backup, if there is one.
    pub(super) async fn restore(&mut self) {
        let Some((backup, model)) = self.backup.take() else { return };
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.backup");
        std::fs::write(&file, backup).unwrap();
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        let members: BTreeMap<_, _> = (1..).zip(listeners.iter().map(address)).collect();
        let (mut nodes, options) =
            (Vec::new(), Options::with(|options| options.schedules_rollouts = false));
        for (node_id, listener) in (1..).zip(listeners) {
            let data_dir = dir.path().join(format!("node-{node_id}"));
            let (initial_cluster, token) = (members.clone(), String::new());
            restore(&file, &RestoreTarget { data_dir, node_id, initial_cluster, token }).unwrap();
            nodes.push(Api::start(node_id, listener, BTreeMap::new(), dir.path(), &options).await);
        }
        let old = std::mem::replace(&mut self.cluster, Cluster { nodes, dir });
        self.stopping.spawn_blocking(|| drop(old));
        self.cluster.leader().await;
        (self.model, self.scheduler) = (model.restored(), RolloutScheduler::default());
    }
}
