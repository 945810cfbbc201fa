//! Tests for manual and scheduled backups, restoring into a new cluster, and recovering from the
//! last surviving node after quorum loss.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use llm_config_tests::{
    Cluster, Node, finish, http, server, server_path, succeed, wait_for, wait_until,
};
use serde_json::Value;

/// Number of keys that each writer cycles through.
const KEYS: u64 = 8;

fn client(cluster: &Cluster) -> Command {
    let mut command = cluster.cli();
    command.args(["--timeout", "60"]);
    command
}

pub fn create(cluster: &Cluster, file: &Path) {
    assert_eq!(succeed(client(cluster).args(["backup", "create"]).arg(file)), "");
}

fn verify(file: &Path) -> (Option<i32>, String, String) {
    finish(server().args(["backup", "verify"]).arg(file))
}

pub fn restore(file: &Path, node: &Node) -> (Option<i32>, String, String) {
    finish(
        server()
            .arg("restore")
            .arg(file)
            .arg(format!("--data-dir={}", node.data_dir.display()))
            .arg(format!("--node-id={}", node.id))
            .arg(format!("--initial-cluster={}", node.initial_cluster)),
    )
}

/// Restores a backup into a new three-node cluster, using the same commands as an operator.
fn restored(file: &Path) -> Cluster {
    let mut cluster = Cluster::new(3);
    for node in &cluster.nodes {
        let (code, stdout, stderr) = restore(file, node);
        assert_eq!(code, Some(0), "{stderr}");
        assert!(stdout.contains("new cluster"), "{stdout}");
    }
    cluster.serve();
    cluster
}

/// Acknowledged writes, as (key, version, revision, value).
type Acknowledged = Arc<Mutex<Vec<(String, u64, u64, u64)>>>;

/// Background writers, one per node.
struct Load {
    acknowledged: Acknowledged,
    stop: Arc<AtomicBool>,
    writers: Vec<thread::JoinHandle<()>>,
}

impl Load {
    fn start(addresses: &[SocketAddr]) -> Self {
        let (acknowledged, stop) = (Acknowledged::default(), Arc::new(AtomicBool::new(false)));
        let value = Arc::new(AtomicU64::new(1));
        let writers = addresses.iter().enumerate().map(|(writer, address)| {
            let (acknowledged, stop) = (acknowledged.clone(), stop.clone());
            let (address, value) = (*address, value.clone());
            thread::spawn(move || {
                let mut n = 0;
                while !stop.load(Ordering::SeqCst) {
                    let key = format!("w{writer}-{}", n % KEYS);
                    let next_value = value.fetch_add(1, Ordering::SeqCst);
                    let path = format!("/api/v1/configs/test/{key}");
                    let body = format!("{{\"value\":{next_value}}}");
                    n += 1;
                    let reply = http(address, "PUT", &path, Some(&body));
                    let Some(reply) = reply.filter(|r| matches!(r.status, 200 | 201)) else {
                        continue;
                    };
                    let entry = reply.json();
                    let number = |name: &str| entry[name].as_u64().unwrap();
                    let write = (key, number("version"), number("revision"), next_value);
                    acknowledged.lock().unwrap().push(write);
                }
            })
        });
        let writers = writers.collect();
        Self { acknowledged, stop, writers }
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    fn wait_for_more(&self, writes: usize) {
        let target = self.count() + writes;
        wait_until("writes are acknowledged", || self.count() >= target);
    }

    fn stop(self) -> Vec<(String, u64, u64, u64)> {
        self.stop.store(true, Ordering::SeqCst);
        self.writers.into_iter().for_each(|writer| writer.join().unwrap());
        self.acknowledged.lock().unwrap().clone()
    }
}

fn history(node: &Node, key: &str) -> Vec<Value> {
    let path = format!("/api/v1/configs/test/{key}/history?limit=1000");
    let reply = node.get(&path).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply.json()["items"].as_array().unwrap().clone()
}

fn cluster_ids(cluster: &Cluster) -> Vec<String> {
    let id = |node: &Node| node.cluster().unwrap()["cluster_id"].as_str().unwrap().to_owned();
    cluster.nodes.iter().map(id).collect()
}

fn first_event_id(node: &Node, from_revision: u64) -> u64 {
    let mut stream = TcpStream::connect(node.ports.http).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let path = format!("/api/v1/watch?namespace=test&from_revision={from_revision}");
    write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
    let mut id = 0;
    for line in BufReader::new(stream).lines() {
        let line = line.unwrap();
        if let Some(value) = line.strip_prefix("id: ") {
            id = value.parse().unwrap();
        }
        if line == "event: set" {
            return id;
        }
    }
    panic!("watch closed before the first event");
}

#[test]
fn backup_under_load_restores_every_version() {
    let mut old = Cluster::started(3);
    old.leader();
    let load = Load::start(&old.http_addresses());
    load.wait_for_more(150);
    let before = load.acknowledged.lock().unwrap().clone();
    let file = old.dir.path().join("store.backup");
    create(&old, &file);
    load.wait_for_more(50);
    let writes = load.stop();

    let summary = llm_config_archive::verify(&file).unwrap();
    let revision = summary.manifest.revision;
    assert!(before.iter().all(|(_, _, rev, _)| *rev <= revision), "backup misses earlier writes");
    assert!(writes.iter().any(|(_, _, rev, _)| *rev > revision), "no writes after the backup");
    let (code, stdout, stderr) = verify(&file);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stdout.contains(&summary.digest_hex()), "{stdout}");
    let stdout = succeed(client(&old).args(["backup", "verify"]).arg(&file));
    assert!(stdout.contains(&summary.digest_hex()), "{stdout}");

    let new = restored(&file);
    let (old_ids, new_ids) = (cluster_ids(&old), cluster_ids(&new));
    assert!(new_ids.iter().all(|id| *id == new_ids[0] && *id != old_ids[0]), "{new_ids:?}");
    for node in &new.nodes {
        for (key, version, rev, value) in &writes {
            let path = format!("/api/v1/configs/test/{key}?version={version}");
            let reply = node.get(&path).unwrap();
            if *rev > revision {
                assert_eq!(reply.status, 404, "{key} {version} is newer than the backup");
            } else {
                assert_eq!(reply.json()["value"], *value, "node {}: {key} {version}", node.id);
            }
        }
    }
    for key in ["w0-0", "w1-3", "w2-7"] {
        let mut expected = history(&old.nodes[0], key);
        expected.retain(|version| version["revision"].as_u64().unwrap() <= revision);
        assert!(!expected.is_empty());
        assert_eq!(history(&new.nodes[2], key), expected, "{key}");
    }
    let reply = new.nodes[1].put("w0-0", "\"after\"").filter(|reply| reply.status == 200).unwrap();
    let entry = reply.json();
    let [version, revision] = ["version", "revision"].map(|name| entry[name].as_u64().unwrap());
    assert!(writes.iter().all(|old| old.1 < version && old.2 < revision), "a number was reused");
    assert_eq!(first_event_id(&new.nodes[0], revision), revision, "watch should resume");
    // The old cluster is unaffected.
    assert_eq!(old.nodes[0].put("w0-0", "0").unwrap().status, 200);
}

#[test]
fn cli_backs_up_to_stdout_and_prints_restore_commands() {
    let cluster = Cluster::started(1);
    cluster.nodes[0].put_with_retry("k", "1");
    let output = client(&cluster).args(["backup", "create", "-"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let file = cluster.dir.path().join("with space.backup");
    std::fs::write(&file, output.stdout).unwrap();
    assert!(llm_config_archive::verify(&file).is_ok());

    let target = Cluster::new(2);
    let list = &target.nodes[0].initial_cluster;
    let (code, stdout, stderr) = finish(
        client(&cluster)
            .args(["backup", "restore"])
            .arg(&file)
            .args(["--initial-cluster", list, "--data-dir"])
            .arg(target.dir.path().join("new"))
            .args(["--cluster-token", "it's new"]),
    );
    assert_eq!((code, stdout.lines().count()), (Some(0), 2), "{stderr}");
    // Run the printed command verbatim, with the server binary on PATH.
    let dir = server_path().parent().unwrap().to_owned();
    let path = format!("{}:{}", dir.display(), std::env::var("PATH").unwrap());
    let line = stdout.lines().next().unwrap();
    let stdout = succeed(Command::new("sh").args(["-c", line]).env("PATH", path));
    assert!(stdout.contains("new cluster"), "{stdout}");
}

#[test]
fn scheduled_backups_are_pruned() {
    let cluster = Cluster::started_with(1, &["--backup-interval=1s", "--backup-keep=2"]);
    let backups = || {
        let items = cluster.nodes[0].get("/api/v1/admin/backups")?.json()["items"].clone();
        items.as_array().cloned()
    };
    let first = wait_for("the first backup exists", || backups()?.first().cloned());
    wait_for("the first backup is pruned", || {
        backups().filter(|items| items.len() == 2 && !items.contains(&first))
    });
    let stdout = succeed(client(&cluster).args(["backup", "list"]));
    assert!(stdout.lines().count() >= 2 && stdout.contains(".backup"), "{stdout}");
}

#[test]
fn rejects_truncated_or_missing_backup() {
    let cluster = Cluster::started(1);
    let dir = cluster.dir.path();
    let good = dir.join("good.backup");
    create(&cluster, &good);
    let (truncated, absent) = (dir.join("cut"), dir.join("absent"));
    let bytes = std::fs::read(&good).unwrap();
    std::fs::write(&truncated, &bytes[..bytes.len() - 1]).unwrap();
    let target = Cluster::new(3);
    let node = &target.nodes[0];
    for (path, expected, cli_code) in [(&truncated, 3, 1), (&absent, 2, 2)] {
        for (code, stdout, stderr) in [verify(path), restore(path, node)] {
            assert_eq!((code, stdout.as_str()), (Some(expected), ""), "{path:?}: {stderr}");
            assert!(stderr.contains(&*path.to_string_lossy()), "{stderr}");
        }
        let (code, _, stderr) = finish(client(&cluster).args(["backup", "verify"]).arg(path));
        assert_eq!(code, Some(cli_code), "{path:?}: {stderr}");
    }
    assert!(!node.data_dir.exists(), "the data directory should not be created");
    // Restoring into a non-empty directory also fails.
    std::fs::create_dir(&node.data_dir).unwrap();
    std::fs::write(node.data_dir.join("precious"), "text").unwrap();
    assert_eq!(restore(&good, node).0, Some(3));
}

fn recover(data_dir: &Path, extra_args: &[&str]) -> (Option<i32>, String, String) {
    let data_dir = format!("--data-dir={}", data_dir.display());
    finish(server().args(["recover", &data_dir]).args(extra_args))
}

#[test]
fn recovers_from_last_node_after_quorum_loss() {
    let mut old = Cluster::started(3);
    old.leader();
    let load = Load::start(&old.http_addresses());
    load.wait_for_more(100);
    old.nodes.iter_mut().for_each(Node::kill);
    let writes = load.stop();
    // Recover from the most up-to-date node, whose log contains every committed entry.
    let last_log_id = |node: &Node| {
        let (code, stdout, stderr) = recover(&node.data_dir, &[]);
        assert_eq!(code, Some(0), "{stderr}");
        let line = stdout.lines().find_map(|line| line.strip_prefix("last")).unwrap().to_owned();
        let numbers: Vec<u64> =
            line.split(|c: char| !c.is_ascii_digit()).filter_map(|n| n.parse().ok()).collect();
        (numbers[1], numbers[0])
    };
    let survivor = (0..3).max_by_key(|n| last_log_id(&old.nodes[*n])).unwrap();
    for other in (0..3).filter(|other| *other != survivor) {
        std::fs::remove_dir_all(&old.nodes[other].data_dir).unwrap();
    }
    let id = {
        let (code, stdout, stderr) = recover(&old.nodes[survivor].data_dir, &[]);
        assert_eq!(code, Some(0), "{stderr}");
        for word in ["MAY BE LOST", "MAY APPEAR", "Nothing was written", "committed"] {
            assert!(stdout.contains(word), "expected {word} in\n{stdout}");
        }
        let line = stdout.lines().find_map(|line| line.strip_prefix("cluster")).unwrap();
        line.trim().to_owned()
    };
    let file = old.dir.path().join("saved.backup");
    let output = format!("--output={}", file.display());
    assert_eq!(recover(&old.nodes[survivor].data_dir, &[&output]).0, Some(0));
    assert!(!file.exists(), "nothing should be written without --yes");
    let (code, stdout, stderr) = recover(&old.nodes[survivor].data_dir, &[&output, "--yes"]);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stdout.contains("wrote "), "{stdout}");
    let second_run = recover(&old.nodes[survivor].data_dir, &[&output, "--yes"]);
    assert_eq!(second_run.0, Some(2), "should not overwrite the file: {}", second_run.2);
    let summary = llm_config_archive::verify(&file).unwrap();
    assert_eq!(summary.manifest.cluster_id, id);

    let new = restored(&file);
    assert!(cluster_ids(&new).iter().all(|new| *new != id));
    for node in &new.nodes {
        for (key, version, _, value) in &writes {
            let reply = node.get(&format!("/api/v1/configs/test/{key}?version={version}")).unwrap();
            assert_eq!(reply.status, 200, "node {}: {key} {version} is lost", node.id);
            assert_eq!(reply.json()["value"], *value, "node {}: {key} {version}", node.id);
        }
    }
    new.nodes[0].put_with_retry("after", "1");
}

#[test]
fn recover_reports_the_time_of_the_newest_write() {
    let mut cluster = Cluster::started(1);
    let started_at_s = jiff::Timestamp::now().as_second();
    let now_s = || jiff::Timestamp::now().as_second();
    llm_config_tests::wait_until("the next second", || now_s() > started_at_s);
    // The state isn't flushed before the kill, so only the log has this write.
    cluster.nodes[0].put_with_retry("key", "1");
    cluster.nodes[0].kill();
    let killed_at_s = now_s();
    llm_config_tests::wait_until("the next second", || now_s() > killed_at_s);

    let (_, stdout, _) = recover(&cluster.nodes[0].data_dir, &[]);
    let line = stdout.lines().find_map(|line| line.strip_prefix("written")).expect(&stdout);
    let (time, age) = line.trim().split_once(' ').unwrap();
    let written_at_s = time.parse::<jiff::Timestamp>().unwrap().as_second();
    assert!(started_at_s < written_at_s && written_at_s <= killed_at_s, "{line}");
    assert!(age.ends_with(" ago)"), "{line}");
}

#[test]
fn recover_rejects_running_node_and_missing_directory() {
    let cluster = Cluster::started(1);
    let (code, _, stderr) = recover(&cluster.nodes[0].data_dir, &[]);
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("another process"), "{stderr}");
    let absent = cluster.dir.path().join("absent");
    assert_eq!(recover(&absent, &[]).0, Some(3));
    assert!(!absent.exists());
}

#[test]
fn restore_and_startup_keep_the_operators_files() {
    let (source, mut target) = (Cluster::started(1), Cluster::new(1));
    let root = target.nodes[0].data_dir.clone();
    std::fs::create_dir_all(root.join("backups")).unwrap();
    let backup = root.join("restore-monday.backup");
    create(&source, &backup);
    let (code, _, errors) = restore(&backup, &target.nodes[0]);
    assert_eq!(code, Some(0), "{errors}");

    let copies =
        ["restore-1", "state-copy", "snapshot-20261228", "receive-x"].map(|name| root.join(name));
    copies.iter().for_each(|copy| std::fs::create_dir(copy).unwrap());
    target.serve();
    assert!(backup.exists() && copies.iter().all(|copy| copy.exists()));
}

#[test]
fn verify_rejects_what_restore_rejects() {
    use llm_config_archive::{Reader, Writer};
    let (source, target) = (Cluster::started(1), Cluster::new(1));
    succeed(source.cli().args(["set", "n", "k", "1"]));
    let [valid, file] = ["valid", "changed"].map(|name| source.dir.path().join(name));
    create(&source, &valid);
    for (fault, message) in [
        ("newer record", "use release 9.1.0 or newer"),
        ("newer table", "use release 9.1.0 or newer"),
        ("wrong revision", "does not match the manifest"),
        ("no records", "does not match the manifest"),
    ] {
        let (mut manifest, mut reader) =
            Reader::open(std::fs::File::open(&valid).unwrap()).unwrap();
        let mut records = Vec::new();
        while let Some(pair) = reader.next_pair().unwrap() {
            records.push((pair.key.to_vec(), pair.value.to_vec()));
        }
        manifest.product_version = "9.1.0".into();
        match fault {
            "newer record" => records[0].1[0] = llm_config_domain::RECORD_FORMAT + 1,
            "newer table" => records.push((vec![0xfe], vec![1])),
            "wrong revision" => manifest.revision += 1,
            _ => records.clear(),
        }
        let mut writer = Writer::new(std::fs::File::create(&file).unwrap(), &manifest).unwrap();
        records.iter().for_each(|(key, value)| writer.pair(key, value).unwrap());
        writer.finish().unwrap();

        let in_cli = finish(source.cli().args(["backup", "verify"]).arg(&file));
        for ((code, _, errors), expected) in
            [(in_cli, 1), (verify(&file), 3), (restore(&file, &target.nodes[0]), 3)]
        {
            assert!(code == Some(expected) && errors.contains(message), "{fault}: {errors}");
        }
        assert!(!target.nodes[0].data_dir.exists());
    }
}
