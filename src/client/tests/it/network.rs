//! Tests for network faults: dropped, stalled and slow connections, and bad leader hints.

use std::collections::BTreeMap;

use tokio::io::AsyncWriteExt as _;

use crate::support::*;

fn client(endpoints: &[String]) -> Client {
    let options = Options::default()
        .timeout(Duration::from_secs(15))
        .attempt_timeout(Duration::from_millis(400))
        .connect_timeout(Duration::from_millis(400));
    Client::with_options(endpoints, options).unwrap()
}

#[tokio::test]
async fn write_is_applied_once_when_response_is_lost() {
    let node = Fake::start().await;
    let proxy = Proxy::start(node.address, Mode::Pass).await;
    let options = Options::default().attempt_timeout(Duration::from_secs(10));
    let app = Client::with_options([proxy.endpoint()], options).unwrap().namespace("n");
    app.get::<u8>("warm").await.unwrap();

    proxy.set(Mode::HoldResponses);
    let write = tokio::spawn({
        let app = app.clone();
        async move { app.set("k", &1).await }
    });
    // Wait until the write has been applied and its response is in flight.
    wait_until("the node applies the write", || node.script(|script| script.effects.len()) == 1)
        .await;
    proxy.set(Mode::Pass);
    proxy.cut();
    write.await.unwrap().unwrap();

    let keys: Vec<String> = node.sets().into_iter().map(|set| set.idempotency_key).collect();
    assert!(keys.len() >= 2, "expected a retry: {keys:?}");
    assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
    assert_eq!(node.script(|script| script.effects.len()), 1);
}

#[tokio::test]
async fn fails_over_from_half_open_connection() {
    let node = Fake::start().await;
    let proxy = Proxy::start(node.address, Mode::HalfOpen).await;
    let quick = Options::default()
        .timeout(Duration::from_millis(900))
        .attempt_timeout(Duration::from_millis(300));
    let lone = Client::with_options([proxy.endpoint()], quick).unwrap();
    let started_at = Instant::now();
    let error = lone.namespace("n").set("k", &1).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "expected an unknown outcome: {error}");
    assert!(started_at.elapsed() < Duration::from_secs(5), "{:?}", started_at.elapsed());
    assert!(proxy.accepted() > 0);

    let both = client(&[proxy.endpoint(), node.endpoint()]);
    for _ in 0..4 {
        both.namespace("n").get::<u8>("k").await.unwrap();
    }
    both.namespace("n").set("k", &1).await.unwrap();
}

#[tokio::test]
async fn slow_response_can_exceed_attempt_timeout() {
    let node = Fake::start().await;
    node.store(5, "prompt", &format!("\"{}\"", "x".repeat(2_000_000)));
    let proxy = Proxy::start(node.address, Mode::Slow).await;
    let options = Options::default().attempt_timeout(Duration::from_secs(1));
    let app = Client::with_options([proxy.endpoint()], options).unwrap().namespace("n");
    let values = app.resolve::<BTreeMap<String, String>>().await.unwrap().value;
    assert_eq!(values["prompt"].len(), 2_000_000);
    // The overall timeout still applies.
    let options = Options::default().timeout(Duration::from_millis(500));
    let app = Client::with_options([proxy.endpoint()], options).unwrap().namespace("n");
    assert!(app.resolve::<BTreeMap<String, String>>().await.unwrap_err().is_outage());
}

#[tokio::test]
async fn accepts_maximum_durations() {
    let node = Fake::start().await;
    let options = Options::default()
        .timeout(Duration::MAX)
        .attempt_timeout(Duration::MAX)
        .connect_timeout(Duration::MAX)
        .members_interval(Duration::MAX);
    let app = node.client(options).namespace("n");
    app.get::<u8>("k").max_staleness(Duration::MAX).await.unwrap();
    node.store(5, "limit", "1");
    app.live::<BTreeMap<String, u8>>().start_timeout(Duration::MAX).await.unwrap();
}

#[tokio::test]
async fn write_survives_bad_leader_hints() {
    // A server that speaks a different protocol and sends a greeting first.
    let (smtp_listener, smtp_endpoint) = listen().await;
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = smtp_listener.accept().await {
            let _ = socket.write_all(b"220 smtp ready\r\n").await;
        }
    });
    let dead = closed_port().await;
    let long = format!("{}:1", "a".repeat(600));
    for hint in [
        &dead,
        &smtp_endpoint,
        &long,
        "user@127.0.0.1:1",
        "http://127.0.0.1:1",
        "127.0.0.1",
        "127.0.0.1:1/path",
        "no such host:1",
    ] {
        let node = Fake::start().await;
        node.set_leader(hint);
        let client = client(&[node.endpoint()]);
        for _ in 0..3 {
            let result = client.namespace("n").set("k", &1).await;
            result.unwrap_or_else(|error| panic!("{hint}: {error}"));
        }
        assert_eq!(node.script(|script| script.effects.len()), 3, "{hint}");
    }
}

#[tokio::test]
async fn write_follows_leader_changes() {
    let (a, b, c) = (Fake::start().await, Fake::start().await, Fake::start().await);
    a.set_leader(&b.endpoint()).reply([Reply::Reject("NO_LEADER")]);
    b.set_leader(&c.endpoint()).reply([Reply::Reject("NO_LEADER")]);
    c.set_leader(&c.endpoint());
    let client = client(&[a.endpoint()]);
    client.namespace("n").set("k", &1).await.unwrap();
    assert_eq!((a.sets().len(), b.sets().len(), c.sets().len()), (1, 1, 1));
    // The leader changes again while the client still points at the old one.
    c.set_leader(&b.endpoint()).reply([Reply::Reject("NO_LEADER")]);
    b.set_leader(&b.endpoint());
    client.namespace("n").set("k", &2).await.unwrap();
    assert_eq!((a.sets().len(), b.sets().len(), c.sets().len()), (1, 2, 2));
}

#[tokio::test]
async fn circular_leader_hints_back_off() {
    let (a, b) = (Fake::start().await, Fake::start().await);
    a.set_leader(&b.endpoint()).reply(std::iter::repeat_n(Reply::Reject("NO_LEADER"), 10_000));
    b.set_leader(&a.endpoint()).reply(std::iter::repeat_n(Reply::Reject("NO_LEADER"), 10_000));
    let options = Options::default().timeout(Duration::from_millis(700));
    let client = a.client(options);
    let error = client.namespace("n").set("k", &1).await.unwrap_err();
    // The deadline may interrupt an attempt, so both errors are acceptable.
    assert!(error.is_outage(), "{error}");
    let attempts = a.sets().len() + b.sets().len();
    assert!((2..=60).contains(&attempts), "expected exponential backoff: {attempts}");
}

async fn next(watch: &mut Watch) -> v1::WatchResponse {
    with_timeout(watch.next()).await.expect("the watch ended").expect("the watch failed")
}

/// Returns a change that is too large for a single packet.
fn large(revision: u64) -> v1::WatchResponse {
    let mut response = change(revision);
    for entry in response.events.iter_mut().filter_map(|event| event.entry.as_mut()) {
        entry.value = format!("\"{}\"", "x".repeat(400_000)).into();
    }
    response
}

#[tokio::test]
async fn watch_handles_fragmented_stream() {
    let node = Fake::start().await;
    node.stream(vec![change(1), large(2), change(3)], End::Open);
    let proxy = Proxy::start(node.address, Mode::Stutter).await;
    let mut watch = client(&[proxy.endpoint()]).watch_namespaces("").from_revision(1).start();
    for revision in 1..=3 {
        let expected = if revision == 2 { large(2) } else { change(revision) };
        assert_eq!(next(&mut watch).await, expected);
    }
}

#[tokio::test]
async fn watch_resumes_after_partial_message() {
    let node = Fake::start().await;
    node.notify(change(1));
    let proxy = Proxy::start(node.address, Mode::Pass).await;
    let mut watch = client(&[proxy.endpoint()]).watch_namespaces("").from_revision(1).start();
    assert_eq!(next(&mut watch).await.revision, 1);
    let half = proxy.response_bytes() + 50_000;
    proxy.set(Mode::StutterUntil(half));
    node.notify(large(2)).notify(change(3));
    let cutter = async {
        wait_until("revision 2 is partially delivered", || proxy.response_bytes() >= half).await;
        proxy.set(Mode::Pass);
        proxy.cut();
    };
    let ((), response) = tokio::join!(cutter, next(&mut watch));
    assert_eq!(response, large(2));
    assert_eq!(next(&mut watch).await, change(3));
    let from: Vec<u64> = node.watched().iter().map(|watched| watched.from_revision).collect();
    assert_eq!(from, [1, 2]);
}

#[tokio::test]
async fn watch_reconnects_after_dead_peer() {
    let node = Fake::start().await;
    node.notify(change(1));
    let proxy = Proxy::start(node.address, Mode::Pass).await;
    let mut watch = client(&[proxy.endpoint()]).watch_namespaces("").from_revision(1).start();
    assert_eq!(next(&mut watch).await.revision, 1);
    // The connection isn't closed, so only keepalive pings can detect the failure.
    proxy.set(Mode::HalfOpen);
    let before = proxy.accepted();
    node.notify(change(2));
    let heal = async {
        wait_until("the client reconnects", || proxy.accepted() > before).await;
        proxy.set(Mode::Pass);
        // Drop the connections that were opened during the outage.
        proxy.cut();
    };
    let ((), response) = tokio::join!(heal, next(&mut watch));
    assert_eq!(response.revision, 2);
}

#[tokio::test]
async fn watch_next_is_cancel_safe() {
    let node = Fake::start().await;
    node.notify(change(1));
    let mut watch = client(&[node.endpoint()]).watch_namespaces("").from_revision(1).start();
    assert_eq!(next(&mut watch).await.revision, 1);
    for revision in 2..20 {
        assert!(tokio::time::timeout(Duration::from_micros(50), watch.next()).await.is_err());
        node.notify(change(revision));
        // Poll through the `Stream` implementation this time.
        let next = futures::StreamExt::next(&mut watch).await;
        assert_eq!(next.unwrap().unwrap().revision, revision);
    }
    assert_eq!(node.watched().len(), 1);
}

#[tokio::test]
async fn write_to_http1_server_is_not_sent() {
    let (listener, endpoint) = listen().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let response = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
            let (mut input, mut output) = stream.split();
            let _written = output.write_all(response).await;
            let _closed = tokio::io::copy(&mut input, &mut tokio::io::sink()).await;
        }
    });
    let options = Options::default().timeout(Duration::from_secs(2));
    let client = Client::with_options([endpoint], options).unwrap();
    let error = client.namespace("n").set("k", &1).await.unwrap_err();
    assert!(matches!(error, Error::NotSent { .. }), "{error}");
    assert!(error.to_string().contains("does not speak gRPC"), "{error}");
}

#[tokio::test]
async fn retries_use_new_connection() {
    // A load balancer can only route new connections to a different node.
    let node = Fake::start().await;
    node.reply([Reply::Reject("NO_LEADER")]);
    node.stream(Vec::new(), End::Reject("STALE")).stream(vec![change(1)], End::Open);
    let proxy = Proxy::start(node.address, Mode::Pass).await;
    let client = Client::builder().endpoint(proxy.endpoint()).build().unwrap();
    client.get(v1::GetRequest::default()).await.unwrap();
    assert_eq!(proxy.accepted(), 2);
    next(&mut client.watch_namespaces("").from_revision(1).start()).await;
    assert_eq!(proxy.accepted(), 3);
}
