//! Tests the requests that nodes send to issuers and webhooks. A mock proxy receives all of them.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use llm_config_tests::{Cluster, assert_contains, wait_for, wait_until};
use serde_json::json;

use super::backup;

fn use_proxy(cluster: &mut Cluster, variable: &'static str) -> TcpListener {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let env = &mut cluster.nodes[0].env;
    env.extend(
        ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "no_proxy"].map(|name| (name, String::new())),
    );
    env.push((variable, format!("http://{}", proxy.local_addr().unwrap())));
    proxy
}

/// Reads the next request without responding to it.
fn receive(proxy: &TcpListener) -> (String, TcpStream) {
    let (stream, _) = wait_for("a connection to the proxy", || proxy.accept().ok());
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let (mut reader, mut request) = (BufReader::new(&stream), String::new());
    while reader.read_line(&mut request).unwrap() > 2 {}
    let length =
        request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
    (request, stream)
}

fn serve_with_webhook(cluster: &mut Cluster) -> TcpListener {
    for (name, text) in [("url", "http://chat.invalid/hunter22"), ("secret", &"hunter22".repeat(4))]
    {
        let path = cluster.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        cluster.nodes[0].extra_args.push(format!("--webhook-{name}-file={}", path.display()));
    }
    cluster.nodes[0].extra_args.push("--console-url=https://config.example".to_owned());
    let proxy = use_proxy(cluster, "http_proxy");
    cluster.serve();
    proxy
}

fn propose(cluster: &Cluster, reason: &str) {
    let body = json!({"comment": reason, "operations": [{"op": "set", "key": "k", "value": 1}]});
    let post =
        || cluster.nodes[0].request_with_retry("POST", "/api/v1/changes/app", &body.to_string());
    wait_until("the cluster accepts proposals", || post().status == 201);
}

#[test]
fn discovery_uses_https_proxy() {
    let mut cluster = Cluster::new(1);
    let proxy = use_proxy(&mut cluster, "HTTPS_PROXY");
    let issuers = "{ci: {issuer: https://ci.invalid, audience: store}}";
    cluster.nodes[0].env.push(("LLM_CONFIG_EXTRA_ISSUERS", issuers.to_owned()));
    cluster.serve();
    assert_contains(&receive(&proxy).0, "CONNECT ci.invalid:443 ");
    cluster.nodes[0].wait_for_log("failed to refresh the issuer's key set");
}

#[test]
fn undelivered_notification_survives_crash_but_not_restore() {
    let mut original = Cluster::new(1);
    let proxy = serve_with_webhook(&mut original);
    propose(&original, "first");
    let (request, connection) = receive(&proxy);
    assert_contains(&request, "POST http://chat.invalid/hunter22 ");
    assert_contains(&request, "https://config.example/console/change/app/");
    // Writes continue while the receiver hangs.
    propose(&original, "second");
    let failures = "webhook_notifications_total{result=\"failed\"}";
    assert_eq!(original.nodes[0].metric(failures), Some(0.0));

    original.nodes[0].kill();
    drop(connection);
    original.serve();
    assert_contains(&receive(&proxy).0, "Reason: `first`");
    original.nodes[0].wait_for_log("failed to send a webhook notification");
    assert!(!original.nodes[0].log().contains("hunter22"));

    let (file, mut restored) = (original.dir.path().join("store.backup"), Cluster::new(1));
    backup::create(&original, &file);
    assert_eq!(backup::restore(&file, &restored.nodes[0]).0, Some(0));
    let proxy = serve_with_webhook(&mut restored);
    propose(&restored, "third");
    assert_contains(&receive(&proxy).0, "Reason: `third`");
}
