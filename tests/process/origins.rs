//! Tests that the origins of values survive a restore and a leader change.

use llm_config_tests::{Cluster, assert_contains, finish, succeed};

use super::auto_join::file;
use super::backup::{create, restore};

const ROUTINE: &str = "promote n --from staging --to production --accept-routine";

fn run_all(cluster: &Cluster, lines: &[&str]) {
    for line in lines {
        succeed(cluster.cli().args(line.split(' ')));
    }
}

fn stderr(cluster: &Cluster, line: &str) -> String {
    finish(cluster.cli().args(line.split(' '))).2
}

#[test]
fn origins_survive_a_restore() {
    let cluster = Cluster::started(1);
    run_all(&cluster, &["set n k 0 -e staging", "set n k 1 -e staging", ROUTINE]);
    // Staging undoes the promoted value, so only its origin makes the next promotion routine.
    run_all(&cluster, &["rollback n k -e staging", "set n k 2 -e staging", ROUTINE]);
    run_all(&cluster, &["set n k 3 -e staging", ROUTINE, "rollback n k -e production"]);

    let backup = file(&cluster, "backup");
    create(&cluster, &backup);
    let mut restored = Cluster::new(3);
    for node in &restored.nodes {
        restore(&backup, node);
    }
    restored.serve();
    // The restored value came from a promotion, so replacing it is routine.
    run_all(&restored, &["set n k 4 -e staging", ROUTINE, "set n k 3 -e staging"]);
    let leader = restored.nodes[0].cluster().unwrap()["leader_id"].as_u64().unwrap();
    restored.nodes[usize::try_from(leader).unwrap() - 1].stop();
    assert_contains(&stderr(&restored, ROUTINE), "withdrawn from production");
}
