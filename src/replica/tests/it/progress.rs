//! Tests faults that let heartbeats through: what the nodes report, and how they recover.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use llm_config_domain::query;
use llm_config_replica::fitness::Verdict;
use llm_config_replica::{MemberChange, MemberError, ProposeError, Replica, Tuning};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    Cluster, address, assert_contains, eventually, propose, retry, set, set_text, test_deadline,
    tuning, write,
};

/// The number of reads that a proxied connection can hold back.
const DELAYED_READS: usize = 1_024;
/// The types of the HTTP/2 frames that make up a response: `DATA` and `HEADERS`.
const RESPONSE_FRAMES: [u8; 2] = [0, 1];

/// The faults of a proxy in front of one node.
#[derive(Default)]
struct Proxy {
    /// Whether connections discard everything from their next large message on.
    drops_large: AtomicBool,
    /// Whether the open connections that have carried a large message discard all responses. They
    /// still pass HTTP/2 pings, as a service mesh would.
    mutes_open: AtomicBool,
    is_muted_connection_closed: AtomicBool,
    rejects_new: AtomicBool,
    delay_ms: AtomicU64,
    /// The rate of each connection, or 0 for no limit.
    bytes_per_second: AtomicU64,
}

impl Proxy {
    async fn serve(self: Arc<Self>, listener: TcpListener, target: String) {
        while let Ok((client, _)) = listener.accept().await {
            if !self.rejects_new.load(Ordering::Relaxed) {
                tokio::spawn(Arc::clone(&self).relay(client, target.clone()));
            }
        }
    }

    async fn relay(self: Arc<Self>, mut client: TcpStream, target: String) -> std::io::Result<()> {
        let mut server = TcpStream::connect(target).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let (queue, mut queued) = tokio::sync::mpsc::channel(DELAYED_READS);
        let this = &self;
        let can_be_muted = &AtomicBool::new(false);
        let is_muted =
            || can_be_muted.load(Ordering::Relaxed) && this.mutes_open.load(Ordering::Relaxed);
        let receive = async move {
            let mut buffer = vec![0; 64 << 10];
            let mut is_dead = false;
            while let Ok(count @ 1..) = from_client.read(&mut buffer).await {
                let is_large = count > 4_000;
                is_dead |= is_large && this.drops_large.load(Ordering::Relaxed);
                if is_large && !this.mutes_open.load(Ordering::Relaxed) {
                    can_be_muted.store(true, Ordering::Relaxed);
                }
                let delay = this.delay_ms.load(Ordering::Relaxed);
                let due = tokio::time::Instant::now() + Duration::from_millis(delay);
                if !is_dead {
                    queue.send((due, buffer[..count].to_vec())).await.unwrap();
                }
            }
            Ok(())
        };
        let deliver = async {
            while let Some((due, bytes)) = queued.recv().await {
                tokio::time::sleep_until(due).await;
                let rate = self.bytes_per_second.load(Ordering::Relaxed);
                if rate == 0 {
                    to_server.write_all(&bytes).await?;
                    continue;
                }
                for packet in bytes.chunks(4_096) {
                    tokio::time::sleep(Duration::from_millis(packet.len() as u64 * 1_000 / rate))
                        .await;
                    to_server.write_all(packet).await?;
                }
            }
            Ok(())
        };
        let respond = async {
            loop {
                let mut header = [0; 9];
                from_server.read_exact(&mut header).await?;
                let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
                let mut payload = vec![0; length as usize];
                from_server.read_exact(&mut payload).await?;
                if !(is_muted() && RESPONSE_FRAMES.contains(&header[3])) {
                    to_client.write_all(&[&header[..], &payload].concat()).await?;
                }
            }
        };
        let result = tokio::select! {
            result = futures::future::try_join(receive, deliver) => result.map(drop),
            result = respond => result,
        };
        self.is_muted_connection_closed.fetch_or(is_muted(), Ordering::Relaxed);
        result
    }
}

/// Starts three nodes behind proxies. Node 1 is the leader.
async fn start_proxied() -> (Cluster, [Arc<Proxy>; 3]) {
    let mut cluster = Cluster::prepare(3);
    let proxies: [Arc<Proxy>; 3] = Default::default();
    for (id, proxy) in (1..).zip(&proxies) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = cluster.raft_address(id).to_owned();
        cluster.reach_through(id, listener.local_addr().unwrap().to_string());
        tokio::spawn(Arc::clone(proxy).serve(listener, target));
    }
    cluster.start_all(&tuning()).await;
    cluster.all_registered().await;
    retry(cluster.node(1), MemberChange::TransferLeader { to: Some(1) }).await.unwrap();
    cluster.converged().await;
    (cluster, proxies)
}

fn prompt() -> llm_config_domain::Command {
    set_text("prompt", &format!("\"{}\"", "x".repeat(8_000))).with_request_id("prompt")
}

async fn wait_for_tolerance(cluster: &Cluster, expected: usize) {
    let matches = |node: &Replica| node.progress().failure_tolerance == expected;
    eventually("the failure tolerance is as expected", || cluster.running().all(matches)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_that_misses_one_write_is_unready_and_not_counted() {
    let (cluster, proxies) = start_proxied().await;
    proxies[2].drops_large.store(true, Ordering::Relaxed);
    propose(cluster.node(1), prompt()).await.result.unwrap();
    let is_behind = |node: &Replica| node.progress().behind.contains_key(&3);
    eventually("every node knows", || cluster.running().all(is_behind)).await;
    assert!(!cluster.node(3).ready());
    wait_for_tolerance(&cluster, 0).await;
    let error = || cluster.node(1).connection_errors().remove(&3).unwrap_or_default();
    eventually("the leader reports the cause", || error().contains("MTU")).await;
    let change = MemberChange::Remove { id: 2 };
    let removal = cluster.node(1).change_members(change, false, "test", test_deadline()).await;
    assert!(matches!(removal, Err(MemberError::QuorumAtRisk(_))), "{removal:?}");

    proxies[2].drops_large.store(false, Ordering::Relaxed);
    cluster.all_ready().await;
    query::get(&cluster.node(3).view(), &address("prompt")).unwrap();
    wait_for_tolerance(&cluster, 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_yields_without_its_undeliverable_entry() {
    let (cluster, proxies) = start_proxied().await;
    // A voter that is already behind must not prevent the election.
    proxies[2].drops_large.store(true, Ordering::Relaxed);
    propose(cluster.node(1), prompt()).await.result.unwrap();
    eventually("node 3 is behind", || cluster.node(1).progress().behind.contains_key(&3)).await;
    proxies[1].drops_large.store(true, Ordering::Relaxed);
    cluster.node(1).propose(prompt(), Instant::now() + Duration::from_secs(1)).await.unwrap_err();
    propose(cluster.node(2), set("small", 1).with_request_id("small")).await.result.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_replaces_a_silently_dead_stream() {
    let (cluster, proxies) = start_proxied().await;
    write(cluster.node(2), "before", 1).await;
    proxies[0].drops_large.store(true, Ordering::Relaxed);
    let lost = cluster.node(2).propose(prompt(), Instant::now() + Duration::from_millis(500)).await;
    assert_eq!(lost, Err(ProposeError::OutcomeUnknown));
    proxies[0].drops_large.store(false, Ordering::Relaxed);
    let deadline = test_deadline();
    while cluster.node(2).propose(prompt(), Instant::now() + Duration::from_secs(1)).await.is_err()
    {
        assert!(Instant::now() < deadline, "writes did not resume");
    }
    cluster.stop().await;
}

/// Returns the last entry that the leader knows a follower has stored.
fn acknowledged(cluster: &Cluster, id: u64) -> Option<u64> {
    cluster.node(1).status().members.iter().find(|member| member.id == id)?.matched_index
}

/// Starts a cluster whose leader gets no responses on its append connection to node 3.
async fn start_muted() -> (Cluster, [Arc<Proxy>; 3]) {
    let (cluster, proxies) = start_proxied().await;
    let before = acknowledged(&cluster, 2).max(acknowledged(&cluster, 3));
    propose(cluster.node(1), prompt()).await.result.unwrap();
    eventually("node 3 has the prompt", || acknowledged(&cluster, 3) > before).await;
    proxies[2].mutes_open.store(true, Ordering::Relaxed);
    (cluster, proxies)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_replaces_a_busy_stream_whose_responses_are_lost() {
    let (cluster, _proxies) = start_muted().await;
    let before = acknowledged(&cluster, 3);
    let deadline = test_deadline();
    let text = format!("\"{}\"", "x".repeat(8_000));
    while acknowledged(&cluster, 3) <= before {
        assert!(Instant::now() < deadline, "node 3 acknowledged no more entries");
        // Node 3 keeps receiving these writes, so it never looks idle.
        propose(cluster.node(1), set_text("prompt", &text)).await.result.unwrap();
        tokio::time::sleep(tuning().heartbeat_interval).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_replaces_an_idle_stream_whose_responses_are_lost() {
    let (cluster, proxies) = start_muted().await;
    let is_closed = || proxies[2].is_muted_connection_closed.load(Ordering::Relaxed);
    eventually("the leader closes the connection", is_closed).await;
    let before = acknowledged(&cluster, 3);
    write(cluster.node(1), "after", 1).await;
    eventually("node 3 acknowledges the write", || acknowledged(&cluster, 3) > before).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_stuck_apply_yields() {
    let cluster = Cluster::start(3).await;
    let stuck = cluster.leader().await;
    cluster.pause_apply(stuck, true);
    propose(cluster.node(stuck % 3 + 1), prompt()).await.result.unwrap();
    eventually("the old leader is behind", || !cluster.node(stuck).progress().behind.is_empty())
        .await;
    assert!(!cluster.node(stuck).ready() && cluster.node(stuck).progress().is_apply_stuck);
    cluster.pause_apply(stuck, false);
    cluster.all_ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stall_of_every_node_ends_the_quorum_but_not_readiness() {
    for size in [1, 3] {
        let cluster = Cluster::start(size).await;
        cluster.all_registered().await;
        (1..=size).for_each(|id| cluster.pause_apply(id, true));
        let observe = async {
            let is_stalled = |node: &Replica| node.ready() && !node.status().has_quorum;
            eventually("every node reports it", || cluster.running().all(is_stalled)).await;
            (1..=size).for_each(|id| cluster.pause_apply(id, false));
        };
        tokio::join!(propose(cluster.node(1), prompt()), observe);
        eventually("the stall ends", || cluster.running().all(|it| it.status().has_quorum)).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_new_connections_are_reported_while_writes_work() {
    let (cluster, proxies) = start_proxied().await;
    proxies[2].rejects_new.store(true, Ordering::Relaxed);
    let has_error = |id| cluster.node(id).connection_errors().contains_key(&3);
    eventually("both peers report the link", || has_error(1) && has_error(2)).await;
    wait_for_tolerance(&cluster, 0).await;
    propose(cluster.node(2), prompt()).await.result.unwrap();
    proxies[2].rejects_new.store(false, Ordering::Relaxed);
    wait_for_tolerance(&cluster, 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn firewall_in_front_of_distant_node_is_reported() {
    let (cluster, proxies) = start_proxied().await;
    // This is longer than a heartbeat may take.
    proxies[2].delay_ms.store(250, Ordering::Relaxed);
    proxies[2].rejects_new.store(true, Ordering::Relaxed);
    let has_problem = |node: &Replica| node.link_problems().contains_key(&3);
    eventually("a peer reports the link", || cluster.running().any(has_problem)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_turns_ready_while_writes_overlap() {
    let (mut cluster, proxies) = start_proxied().await;
    cluster.stop_node(3).await;
    proxies.iter().for_each(|proxy| proxy.delay_ms.store(150, Ordering::Relaxed));
    let leader = cluster.node(1).clone();
    // Each write starts before the previous one can commit, so the log always has an open end.
    let writer = tokio::spawn(async move {
        let mut writes = tokio::task::JoinSet::new();
        for number in 0.. {
            let leader = leader.clone();
            writes.spawn(async move { leader.propose(set("key", number), test_deadline()).await });
            tokio::time::sleep(Duration::from_millis(50)).await;
            // Don't overload a busy machine.
            if writes.len() > 5 {
                writes.join_next().await;
            }
        }
    });
    cluster.start_node(3).await.unwrap();
    eventually("node 3 is ready", || cluster.node(3).ready()).await;
    writer.abort();
    writer.await.unwrap_err();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_on_a_thin_link_receives_a_large_entry() {
    let (cluster, proxies) = start_proxied().await;
    retry(cluster.node(1), MemberChange::Demote { id: 3 }).await.unwrap();
    proxies[2].bytes_per_second.store(40_000, Ordering::Relaxed);
    propose(cluster.node(1), set_text("large", &format!("\"{}\"", "x".repeat(250_000)))).await;
    let has_entry = || query::get(&cluster.node(3).view(), &address("large")).is_ok();
    eventually("node 3 has the entry", has_entry).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_restart_is_no_failure_but_being_stuck_is() {
    let (mut cluster, _proxies) = start_proxied().await;
    let verdict = |cluster: &Cluster| cluster.node(1).assessments()[&3].verdict;
    eventually("node 3 is fit", || verdict(&cluster) == Verdict::Fit).await;
    cluster.stop_node(3).await;
    eventually("node 3 is down", || !cluster.node(1).assessments()[&3].down_for.is_zero()).await;
    cluster.start_node(3).await.unwrap();
    eventually("node 3 is back", || verdict(&cluster) != Verdict::Down).await;
    assert!(verdict(&cluster).is_available(), "{:?}", verdict(&cluster));

    eventually("node 3 is steady", || !cluster.node(1).assessments()[&3].fit_for.is_zero()).await;
    cluster.pause_apply(3, true);
    write(cluster.node(1), "missed", 1).await;
    eventually("node 3 has failed", || !cluster.node(1).assessments()[&3].failed_for.is_zero())
        .await;
    cluster.pause_apply(3, false);
    eventually("node 3 is recovering", || verdict(&cluster) == Verdict::Recovering).await;
    assert_eq!(cluster.node(1).progress().failure_tolerance, 0);
    assert_contains(&cluster.node(1).member_warnings().concat(), "node 3 failed recently");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_node_is_never_ready_with_old_values() {
    let mut cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    cluster.stop_node(3).await;
    cluster.start_node_tuned(3, Tuning { disk_reserve_bytes: u64::MAX, ..tuning() }).await.unwrap();
    eventually("node 3 is paused", || cluster.node(3).is_paused()).await;
    write(cluster.node(1), "new", 1).await;
    // The quorum needs node 3 now, which ends its pause.
    cluster.stop_node(2).await;
    eventually("node 3 is ready", || cluster.node(3).ready()).await;
    query::get(&cluster.node(3).view(), &address("new")).unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_voter_acknowledges_nothing_while_its_files_are_gone() {
    let cluster = Cluster::start(1).await;
    let node = cluster.node(1);
    for name in ["identity", "log"] {
        assert_eq!(node.check_files(), Ok(()));
        std::fs::rename(cluster.dir(1).join(name), cluster.file(name)).unwrap();
        node.propose(set("first", 1), test_deadline()).await.unwrap_err();
        let error = node.propose(set("second", 1), test_deadline()).await.unwrap_err();
        assert!(matches!(error, ProposeError::Failed(_)), "{error}");
        assert_contains(&node.check_files().unwrap_err(), "deleted or moved");
        std::fs::rename(cluster.file(name), cluster.dir(1).join(name)).unwrap();
        eventually("the files are back", || node.data_loss().is_none()).await;
        write(node, "third", 1).await;
    }
    // Permissions don't stop root, but a directory in the file's place does.
    std::fs::create_dir(cluster.dir(1).join("disk-probe")).unwrap();
    assert_contains(&node.check_files().unwrap_err(), "cannot create a file");
    let follow = |dir: &std::path::Path, pointer| {
        dir.join(std::fs::read_to_string(dir.join(pointer)).unwrap().lines().next().unwrap())
    };
    std::fs::remove_file(follow(&follow(cluster.dir(1), "CURRENT-STATE"), "CURRENT")).unwrap();
    assert_contains(&node.check_files().unwrap_err(), "MANIFEST");
    std::fs::remove_file(cluster.dir(1).join("CURRENT-STATE")).unwrap();
    assert_contains(&node.check_files().unwrap_err(), "CURRENT-STATE");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_with_peers_stops_when_its_files_are_gone() {
    let cluster = Cluster::start(3).await;
    cluster.all_registered().await;
    std::fs::remove_dir_all(cluster.dir(3).join("log")).unwrap();
    assert_contains(&cluster.exit_reason(3).await, "deleted or moved");
    cluster.stop().await;
}
