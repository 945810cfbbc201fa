//! Tests for the storage quota, the disk reserve and running out of disk space.
//!
//! The full disk tests mount a small tmpfs, which requires root. The file size limit test makes the
//! same writes fail for any user.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use llm_config_tests::{Cluster, Node, http, wait_until};

const MIB: usize = 1 << 20;

struct Disk {
    path: PathBuf,
}

impl Disk {
    fn mount(path: &Path, mib: u64) -> Self {
        std::fs::create_dir_all(path).unwrap();
        let result = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(path)
            .status();
        assert!(result.unwrap().success(), "cannot mount tmpfs");
        Self { path: path.to_owned() }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily so that a leftover process can't block cleanup.
        let result = Command::new("umount").arg("-l").arg(&self.path).status();
        assert!(
            result.is_ok_and(|status| status.success()),
            "failed to unmount {}",
            self.path.display()
        );
    }
}

/// Writes a 1 MiB value and returns the response status.
fn put_large(node: &Node, number: usize) -> Option<u16> {
    let value = format!("\"{number:08}{}\"", "x".repeat(MIB - 64));
    Some(node.put(&format!("key-{number}"), &value)?.status)
}

/// Writes values, starting at key `count`, until the node exits. Returns the total number of
/// acknowledged writes.
fn write_until_exit(node: &mut Node, mut count: usize) -> usize {
    wait_until("a failed write stops the node", || {
        assert!(count < 200, "writes should have failed by now");
        if put_large(node, count) == Some(201) {
            count += 1;
        }
        !node.running()
    });
    node.expect_exit(1);
    count
}

/// Restarts the node and checks that it has the first `count` values and accepts writes.
fn assert_recovers(node: &mut Node, count: usize) {
    node.serve();
    for number in 0..count {
        let value = node.read(&format!("key-{number}")).expect("acknowledged write was lost");
        assert!(value.as_str().unwrap().starts_with(&format!("{number:08}x")));
    }
    node.put_with_retry("after", "1");
}

#[test]
fn applies_quota_and_reserve_flags() {
    // The reserve is larger than any real disk.
    let cluster = Cluster::started_with(1, &["--storage-quota=96MiB", "--disk-reserve=1000000GiB"]);
    let node = &cluster.nodes[0];
    let reply = node.put("key", "1").unwrap();
    assert_eq!((reply.status, &reply.json()["code"]), (507, &"STORAGE_FULL".into()));
    let page = node.metrics().unwrap();
    for line in ["storage_quota_bytes 100663296", "llm_config_storage_full{cause=\"disk\"} 1"] {
        assert!(page.lines().any(|sample| sample == line), "{line}");
    }
}

#[test]
fn paused_node_sends_clients_elsewhere() {
    let mut cluster = Cluster::started(3);
    cluster.nodes[0].put_with_retry("key", "1");
    cluster.nodes[0].wait_for_value("key", 1.into());
    cluster.nodes[0].stop();
    cluster.nodes[0].extra_args.push("--disk-reserve=1000000GiB".to_owned());
    cluster.nodes[0].start();
    let (full, entry) = (&cluster.nodes[0], "/api/v1/configs/test/key");
    cluster.nodes[1].put_with_retry("key", "2");
    let is_rejected = |status, body: &str| status == 503 && body.contains("disk is full");
    for path in ["/health", "/health/ready", entry] {
        wait_until(path, || {
            full.get(path).is_some_and(|reply| is_rejected(reply.status, &reply.body))
        });
    }
    assert_eq!(full.put("key", "3").unwrap().json()["code"], "NOT_READY");
    let cli = |args: &[&str]| {
        String::from_utf8(cluster.cli().args(args).output().unwrap().stdout).unwrap()
    };
    assert_eq!(cli(&["get", "test", "key", "--consistency=cached"]).trim(), "2");
    wait_until("status counts the paused node", || {
        cli(&["status"]).contains("3 of 3 voters reachable, 2 needed: failure tolerance 0")
    });

    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    wait_until("the last node serves cached reads", || cluster.nodes[0].get_ok(entry).is_some());
}

#[test]
#[ignore = "requires root; run `make root-test`"]
fn full_disk_stops_node_without_data_loss() {
    let mut cluster = Cluster::new(1);
    let _disk = Disk::mount(&cluster.nodes[0].data_dir, 256);
    let node = &mut cluster.nodes[0];
    node.extra_args = vec!["--storage-quota=0".to_owned(), "--disk-reserve=0".to_owned()];
    let filler = node.data_dir.join("filler");
    node.serve();
    for number in 0..8 {
        assert_eq!(put_large(node, number), Some(201));
    }
    // Fills the remaining disk space.
    let fill = || {
        let status = Command::new("dd")
            .args(["if=/dev/zero", &format!("of={}", filler.display())])
            .args(["bs=64k", "oflag=append", "conv=notrunc"])
            .stderr(Stdio::null())
            .status()
            .unwrap();
        assert!(!status.success(), "dd should have run out of space");
    };
    fill();
    let count = write_until_exit(node, 8);
    // Simulate a supervisor restarting the node while the disk is still full. Fill any space that
    // was freed on exit first.
    fill();
    node.start();
    node.expect_exit(1);
    std::fs::remove_file(&filler).unwrap();
    assert_recovers(node, count);
}

#[test]
#[ignore = "requires root; run `make root-test`"]
fn backup_checks_the_space_of_a_separate_mount() {
    let cluster = Cluster::started_with(1, &["--disk-reserve=32MiB"]);
    let node = &cluster.nodes[0];
    for (mib, status) in [(16, 507), (256, 201)] {
        let _disk = Disk::mount(&node.data_dir.join("backups"), mib);
        // A scheduled backup might be running.
        wait_until(&format!("a backup to {mib} MiB returns {status}"), || {
            http(node.ports.http, "POST", "/api/v1/admin/backups", None).unwrap().status == status
        });
        node.put_with_retry("key", &mib.to_string());
    }
}

#[test]
fn file_size_limit_stops_node_without_data_loss() {
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    // The limit must be smaller than a Raft log segment.
    node.file_bytes_max = Some(6 * MIB as u64);
    node.serve();
    let count = write_until_exit(node, 0);
    assert!(count > 0, "no write was acknowledged before the node exited");
    node.file_bytes_max = None;
    assert_recovers(node, count);
}
