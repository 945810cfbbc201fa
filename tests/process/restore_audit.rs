//! Tests that a restore is visible in the audit log and in the command's output.

use llm_config_tests::{Cluster, Node, assert_contains, succeed, wait_until};

use super::auto_join::{bootstrap, file, waiting_nodes};
use super::backup::{create, restore};

const WARNING: &str = "dropped the target size of 3";

/// Returns the audit records of one type, once every node has dealt with the restore.
fn audit(cluster: &Cluster, kind: &str) -> String {
    let has_receipt = |node: &Node| node.data_dir.join("restored-from").exists();
    wait_until("the restore is audited", || !cluster.nodes.iter().any(has_receipt));
    succeed(cluster.cli().args(["audit", "verify"]));
    succeed(cluster.cli().args(["audit", "list", "--output", "json", "--type", kind]))
}

#[test]
fn each_restore_leaves_one_record_and_warns_about_the_target() {
    let original = Cluster::started(1);
    let node = &original.nodes[0];
    node.put_with_retry("key", "1");
    succeed(original.cli().args(["cluster", "resize", "3"]));
    let backup = file(&original, "backup");
    create(&original, &backup);
    let cluster_id = node.cluster().unwrap()["cluster_id"].as_str().unwrap().to_owned();
    let detail = format!("restored from cluster {cluster_id} at revision 1;");

    let mut first = Cluster::new(3);
    first.nodes.iter().for_each(|node| assert_contains(&restore(&backup, node).1, WARNING));
    // Two members race to append the record, and the third one starts late.
    first.nodes[0].start();
    first.nodes[1].serve();
    first.nodes[2].serve();
    assert_eq!(audit(&first, "cluster.restore").matches(&detail).count(), 1);

    succeed(first.cli().args(["cluster", "resize", "3"]));
    let backup = file(&first, "backup");
    create(&first, &backup);
    for args in [&[][..], &["--voters=1"]] {
        let mut second = waiting_nodes(1);
        second.nodes[0].start();
        let output = succeed(bootstrap(&second.nodes).arg("--from").arg(&backup).args(args));
        assert_eq!(output.contains(WARNING), args.is_empty(), "{output}");
        assert_eq!(audit(&second, "cluster.restore").matches("restored from").count(), 2);
    }
}

#[test]
fn old_backup_leaves_the_same_record() {
    let mut cluster = Cluster::new(1);
    assert_eq!(restore(&super::recorded::backup(2), &cluster.nodes[0]).0, Some(0));
    cluster.serve();
    assert_eq!(audit(&cluster, "cluster.restore").matches("restored from cluster").count(), 1);
}
