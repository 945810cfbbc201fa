//! Crash tests for membership changes. Retrying a change after a crash at any step must complete
//! it.
//!
//! Each test reruns the test binary as a child process, which runs the whole cluster and makes one
//! change. The child aborts at the crash point specified in its environment.

use std::path::Path;
use std::time::Duration;

use llm_config_replica::{MemberChange, Replica, Role, StartError};

use crate::support::{Cluster, eventually, retry, set, test_deadline};

/// Environment variables for the child process: the change to make and the root directory.
const OPERATION: &str = "LLM_CONFIG_TEST_MEMBERS_WORK";
const ROOT: &str = "LLM_CONFIG_TEST_MEMBERS_ROOT";
/// Environment variable that sets the replica's crash point.
const CRASH_AT: &str = "LLM_CONFIG_TEST_CRASH_AT";

/// Changes that require node 4 to be started with `--join`.
const JOINING: [&str; 4] = ["add", "promote", "replace", "swap"];

/// Entry point for child processes. Does nothing when run as a regular test.
#[test]
fn child_main() {
    let (Ok(operation), Ok(root)) = (std::env::var(OPERATION), std::env::var(ROOT)) else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::prepare_in(Path::new(&root), 3);
        cluster.start_nodes(1..=3).await;
        cluster.all_ready().await;
        cluster.all_registered().await;
        cluster.node(1).propose(set("before", 1), test_deadline()).await.unwrap();
        if JOINING.contains(&operation.as_str()) {
            cluster.start_joiner(4).await;
        }
        if operation == "replace" || operation == "promote" || operation == "swap" {
            retry(cluster.node(1), cluster.add(4)).await.unwrap();
            eventually("the learner is ready", || cluster.node(4).ready()).await;
        }
        if operation == "remove-leader" {
            let to = MemberChange::TransferLeader { to: Some(3) };
            retry(cluster.node(1), to).await.unwrap();
        } else if cluster.leader().await == 3 {
            retry(cluster.node(1), MemberChange::TransferLeader { to: Some(1) }).await.unwrap();
        }
        std::fs::write(Path::new(&root).join("begun"), "").unwrap();
        retry(cluster.node(1), change_for(&operation, &cluster)).await.unwrap();
        // Keep running, since the joining or removed node may not have reached the crash point yet.
        tokio::time::sleep(Duration::from_secs(20)).await;
    });
}

fn change_for(operation: &str, cluster: &Cluster) -> MemberChange {
    match operation {
        "add" => cluster.add(4),
        "promote" => MemberChange::Promote { id: 4 },
        "demote" => MemberChange::Demote { id: 3 },
        "remove" | "remove-leader" => MemberChange::Remove { id: 3 },
        "replace" => MemberChange::Replace { old: 3, new: 4 },
        "swap" => MemberChange::Swap { old: 3, new: 4 },
        other => panic!("unknown operation: {other}"),
    }
}

fn crash(operation: &str, root: &Path, point: &str) {
    let variables =
        [(OPERATION, operation.as_ref()), (ROOT, root.as_os_str()), (CRASH_AT, point.as_ref())];
    crate::child::aborted("membership_crash::child_main", &variables);
    assert!(
        root.join("begun").exists(),
        "{operation} crashed at {point} before the change started"
    );
}

/// Returns the IDs of the voters and the learners.
fn members(replica: &Replica) -> (Vec<u64>, Vec<u64>) {
    let members = replica.status().members;
    let (learners, voters): (Vec<_>, Vec<_>) =
        members.into_iter().partition(|member| member.role == Role::Learner);
    let ids = |members: Vec<llm_config_replica::Member>| members.iter().map(|m| m.id).collect();
    (ids(voters), ids(learners))
}

async fn restart_after_crash(root: &Path, operation: &str, point: &str, removes: bool) -> Cluster {
    crash(operation, root, point);
    let mut cluster = Cluster::prepare_in(root, 3);
    for id in 1..=3 {
        match cluster.start_node(id).await {
            Ok(()) => {}
            // The node detected its removal before the crash.
            Err(StartError::DataDir(text)) if removes && id == 3 => {
                assert!(text.contains("was removed"), "{operation} at {point}: {text}");
            }
            Err(error) => panic!("{operation} at {point}: node {id} failed to start: {error}"),
        }
    }
    if JOINING.contains(&operation) {
        cluster.start_joiner(4).await;
    }
    cluster
}

async fn wait_for_members(cluster: &Cluster, voters: &[u64], learners: &[u64]) {
    eventually("all members agree on the membership", || {
        let all = voters.iter().chain(learners);
        all.into_iter().all(|id| members(cluster.node(*id)) == (voters.into(), learners.into()))
    })
    .await;
}

async fn check_completed_after_crash(
    operation: &str,
    point: &str,
    voters: &[u64],
    learners: &[u64],
) {
    eprintln!("{operation} at {point}");
    let root = tempfile::tempdir().unwrap();
    let removes = !voters.contains(&3) && !learners.contains(&3);
    let cluster = restart_after_crash(root.path(), operation, point, removes).await;
    let change = change_for(operation, &cluster);
    retry(cluster.node(1), change)
        .await
        .unwrap_or_else(|error| panic!("{operation} at {point}: {error}"));
    wait_for_members(&cluster, voters, learners).await;
    if removes && cluster.is_running(3) {
        cluster.exit_reason(3).await;
    }
    let writer = voters.iter().chain(learners).max().unwrap();
    let response = cluster.node(*writer).propose(set("before", 2), test_deadline()).await.unwrap();
    assert_eq!(response.revision, 2, "{operation} at {point}");
    cluster.stop().await;
}

/// Even without a client retry, the next leader completes a change that would otherwise reduce the
/// cluster's fault tolerance.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_leader_completes_interrupted_change() {
    for (operation, point, voters, learners) in [
        ("replace", "members.joint", &[1, 2, 4][..], &[3][..]),
        ("remove", "members.drop.before", &[1, 2], &[]),
    ] {
        let root = tempfile::tempdir().unwrap();
        let removes = learners.is_empty();
        let cluster = restart_after_crash(root.path(), operation, point, removes).await;
        wait_for_members(&cluster, voters, learners).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn add_completes_after_crash() {
    for point in [
        "members.add.before-node",
        "members.add.after-node",
        "members.join.before-identity",
        "members.join.after-identity",
        "members.add.after-learner",
    ] {
        check_completed_after_crash("add", point, &[1, 2, 3], &[4]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promote_and_demote_complete_after_crash() {
    for point in ["members.voters.before", "members.joint", "members.voters.after"] {
        check_completed_after_crash("promote", point, &[1, 2, 3, 4], &[]).await;
    }
    check_completed_after_crash("demote", "members.joint", &[1, 2], &[3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remove_completes_after_crash() {
    for point in [
        "members.mark.before",
        "members.mark.after",
        "members.joint",
        "members.drop.before",
        "members.drop.after",
        "members.removed.before-file",
        "members.removed.after-file",
    ] {
        check_completed_after_crash("remove", point, &[1, 2], &[]).await;
    }
    check_completed_after_crash("remove-leader", "members.handed-over", &[1, 2], &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replace_completes_after_crash() {
    for point in
        ["members.joint", "members.voters.after", "members.mark.after", "members.drop.before"]
    {
        check_completed_after_crash("replace", point, &[1, 2, 4], &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swap_completes_after_crash_and_leaves_a_standby() {
    check_completed_after_crash("swap", "members.standby.after", &[1, 2, 4], &[3]).await;
    // Once joint consensus has begun, the next leader needs no retry.
    let root = tempfile::tempdir().unwrap();
    let cluster = restart_after_crash(root.path(), "swap", "members.joint", false).await;
    wait_for_members(&cluster, &[1, 2, 4], &[3]).await;
    eventually("node 3 is a standby", || cluster.node(1).intended_membership().is_standby(3)).await;
    cluster.stop().await;
}
