//! Tests for request routing, retries and error reporting.

use crate::support::*;

fn set() -> v1::SetRequest {
    let (namespace, key) = ("n".into(), "k".into());
    v1::SetRequest { namespace, key, value: "1".into(), ..Default::default() }
}

fn client(endpoints: &[String], timeout_ms: u64) -> Client {
    let options = Options::default()
        .timeout(Duration::from_millis(timeout_ms))
        .attempt_timeout(Duration::from_millis(300));
    Client::with_options(endpoints, options).unwrap()
}

#[tokio::test]
async fn writes_use_endpoints_when_follow_leader_is_disabled() {
    let (follower, leader) = (Fake::start().await, Fake::start().await);
    follower.set_leader(&leader.endpoint());
    let options = Options::default().follow_leader(false);
    let client = follower.client(options);
    client.set(set()).await.unwrap();
    client.set(set()).await.unwrap();
    assert_eq!((follower.sets().len(), leader.sets().len()), (2, 0));
}

#[tokio::test]
async fn retries_reuse_idempotency_key() {
    let node = Fake::start().await;
    node.reply([
        Reply::Reject("OVERLOADED"),
        Reply::Reject("OUTCOME_UNKNOWN"),
        Reply::Break,
        Reply::Hang,
        Reply::Done(9),
    ]);
    let client = client(&[node.endpoint()], 20_000);
    client.set(set()).await.unwrap();
    client.set(set()).await.unwrap();

    let keys: Vec<String> = node.sets().into_iter().map(|set| set.idempotency_key).collect();
    let (last, first) = keys.split_last().unwrap();
    assert_eq!(first.len(), 5);
    assert!(first.iter().all(|key| !key.is_empty() && *key == first[0]), "{keys:?}");
    assert_ne!(*last, first[0], "each write should have its own key");
}

#[tokio::test]
async fn overloaded_node_is_retried_if_the_other_one_is_down() {
    let node = Fake::start().await;
    node.set_leader(&node.endpoint());
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let endpoints = [node.endpoint(), format!("http://{closed}")];
    let client = Client::with_options(endpoints, Options::default().wait_for_ready(false)).unwrap();
    // The first call can start with the node that is down.
    if client.set(set()).await.is_err() {
        client.set(set()).await.unwrap();
    }
    node.reply([Reply::Reject("OVERLOADED")]);
    client.set(set()).await.unwrap();
}

#[tokio::test]
async fn rate_limited_write_waits_and_retries_on_leader() {
    let (follower, leader) = (Fake::start().await, Fake::start().await);
    follower.set_leader(&leader.endpoint());
    let client = client(&[follower.endpoint()], 10_000);
    client.set(set()).await.unwrap();
    let delay = Duration::from_millis(300);
    leader.reply([Reply::Limit(delay)]);
    let started_at = Instant::now();
    client.set(set()).await.unwrap();
    assert!(started_at.elapsed() >= delay, "{:?}", started_at.elapsed());
    assert_eq!((follower.sets().len(), leader.sets().len()), (1, 2));
}

#[tokio::test]
async fn fails_fast_when_retry_delay_exceeds_deadline() {
    let node = Fake::start().await;
    node.reply([Reply::Limit(Duration::from_secs(60))]);
    let started_at = Instant::now();
    let error = client(&[node.endpoint()], 10_000).set(set()).await.unwrap_err();
    assert!(matches!(error, Error::NotSent { .. }), "{error}");
    assert!(error.to_string().contains("RATE_LIMITED"), "{error}");
    assert!(started_at.elapsed() < Duration::from_secs(5), "{:?}", started_at.elapsed());
}

#[tokio::test]
async fn fails_fast_without_wait_for_ready() {
    let options = Options::default().timeout(Duration::from_secs(3600)).wait_for_ready(false);
    let client = Client::with_options([closed_port().await], options).unwrap();
    assert!(matches!(client.status().await, Err(Error::NotSent { .. })));
}

#[tokio::test]
async fn lost_response_is_outcome_unknown() {
    let node = Fake::start().await;
    node.reply([Reply::Break]).reply(std::iter::repeat_n(Reply::Reject("NO_LEADER"), 10_000));
    let error = client(&[node.endpoint()], 800).set(set()).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn disconnect_during_write_is_outcome_unknown() {
    let (listener, endpoint) = listen().await;
    tokio::spawn(async move {
        // Accept each connection, then close it.
        while let Ok((socket, _)) = listener.accept().await {
            let _ = socket.readable().await;
            drop(socket);
        }
    });
    let error = client(&[endpoint], 500).set(set()).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn reads_rotate_and_are_monotonic() {
    let (a, b) = (Fake::start().await, Fake::start().await);
    a.reply([Reply::Done(40), Reply::Done(41)]);
    b.reply([Reply::Done(40), Reply::Done(41)]);
    let client = client(&[a.endpoint(), b.endpoint()], 5_000);
    for _ in 0..4 {
        client.get(get()).await.unwrap();
    }
    assert_eq!((a.gets().len(), b.gets().len()), (2, 2));
    let min_revisions = |fake: &Fake| -> Vec<Option<u64>> {
        fake.gets().iter().map(|get| get.read.and_then(|read| read.min_revision)).collect()
    };
    let mut all = [min_revisions(&a), min_revisions(&b)].concat();
    all.sort_unstable();
    assert_eq!(all, [None, Some(40), Some(40), Some(41)]);
}

#[tokio::test]
async fn linearizable_and_sessionless_reads_omit_min_revision() {
    let node = Fake::start().await;
    node.at_revision(3);
    let options = Options::default().session(false);
    let plain = node.client(options);
    plain.get(get()).await.unwrap();
    plain.get(get()).await.unwrap();

    let session = client(&[node.endpoint()], 5_000);
    session.get(get()).await.unwrap();
    let consistency = v1::Consistency::Linearizable.into();
    let read = Some(v1::ReadOptions { consistency, ..Default::default() });
    session.get(v1::GetRequest { read, ..get() }).await.unwrap();
    assert!(node.gets().iter().all(|get| get.read.is_none_or(|read| read.min_revision.is_none())));
}

#[tokio::test]
async fn session_resets_after_restore() {
    let node = Fake::start().await;
    node.at_revision(8).reply([Reply::Reject("STALE"), Reply::Hang]);
    let options =
        Options::default().starting_revision(50).attempt_timeout(Duration::from_millis(200));
    let client = node.client(options);
    client.get(get()).await.unwrap();
    client.get(get()).await.unwrap();
    let reads: Vec<v1::ReadOptions> = node.gets().iter().filter_map(|get| get.read).collect();
    let requests: Vec<_> =
        reads.iter().map(|read| (read.consistency(), read.min_revision)).collect();
    let unspecified = v1::Consistency::Unspecified;
    let expected = [
        (unspecified, Some(50)),
        (unspecified, Some(50)),
        (v1::Consistency::Linearizable, None),
        (unspecified, Some(8)),
    ];
    assert_eq!(requests, expected);
}

#[tokio::test]
async fn session_resets_when_cluster_id_changes() {
    let node = Fake::start().await;
    let client = client(&[node.endpoint()], 5_000);
    for (cluster, revision) in [("one", 50), ("two", 8)] {
        node.at_revision(revision).script(|script| script.status.cluster_id = cluster.to_owned());
        client.set(set()).await.unwrap();
        assert_eq!(client.revision(), revision);
    }
}

fn promote() -> v1::MemberPromoteRequest {
    v1::MemberPromoteRequest { id: 4, force: false }
}

#[tokio::test]
async fn membership_change_is_retried_on_leader() {
    let (follower, leader) = (Fake::start().await, Fake::start().await);
    follower.set_leader(&leader.endpoint()).reply([Reply::Reject("NO_LEADER")]);
    leader.reply([Reply::Break, Reply::Done(1)]);
    let client = client(&[follower.endpoint()], 10_000);
    client.member_promote(promote()).await.unwrap();
    let promotions = |fake: &Fake| fake.script(|script| script.promoted.len());
    assert_eq!(promotions(&follower) + promotions(&leader), 3, "expected three attempts");
    assert!(promotions(&leader) > 0, "retries should go to the leader");
}

#[tokio::test]
async fn membership_change_distinguishes_rejected_from_lost() {
    let node = Fake::start().await;
    let client = client(&[node.endpoint()], 1_000);
    node.reply([Reply::Reject("MEMBERSHIP_CONFLICT")]);
    let error = client.member_promote(promote()).await.unwrap_err();
    assert_eq!(code(&error), "MEMBERSHIP_CONFLICT");

    // A rejection after a lost attempt is inconclusive, because the lost attempt may have
    // succeeded.
    node.reply([Reply::Break, Reply::Reject("MEMBERSHIP_CONFLICT")]);
    let unknown = client.member_promote(promote()).await.unwrap_err();
    assert!(matches!(unknown, Error::OutcomeUnknown { .. }), "{unknown}");
    assert!(unknown.to_string().contains("safe to retry"), "{unknown}");
}
