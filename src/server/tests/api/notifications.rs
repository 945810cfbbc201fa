//! Tests proposal notifications. The tests run the notifier's rounds themselves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use aws_lc_rs::hmac;
use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use llm_config_replica::{Role, wall_clock_ms};
use llm_config_service::settings::{WebhookEvents, WebhookSettings};
use llm_config_service::{Notifier, Webhook};
use parking_lot::Mutex;

use crate::support::*;

const SECRET: [u8; 32] = [7; 32];
const CONSOLE: &str = "https://config.example";
const PROPOSALS: &str = "/api/v1/changes/shop%2Fbot";

struct Receiver {
    dir: tempfile::TempDir,
    status: AtomicU16,
    /// The correctly signed messages, each with its `webhook-id` as `id`.
    messages: Mutex<Vec<Value>>,
}

impl Receiver {
    async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let url = format!("http://{}\n", listener.local_addr().unwrap());
        std::fs::write(dir.path().join("url"), url).unwrap();
        std::fs::write(dir.path().join("secret"), STANDARD.encode(SECRET)).unwrap();
        let receiver = Arc::new(Self { dir, status: 200.into(), messages: Mutex::default() });
        let state = Arc::clone(&receiver);
        let handler = async move |headers: HeaderMap, body: String| {
            let [id, time, signature] = ["id", "timestamp", "signature"]
                .map(|name| headers[format!("webhook-{name}")].to_str().unwrap());
            let key = hmac::Key::new(hmac::HMAC_SHA256, &SECRET);
            let tag = hmac::sign(&key, format!("{id}.{time}.{body}").as_bytes());
            assert_eq!(signature, format!("v1,{}", STANDARD.encode(tag)));
            let message: Value = body.parse().unwrap();
            assert_eq!(headers["content-type"], "application/json");
            assert_accepted_by_chat_services(&message);
            state.messages.lock().push(merged(message, &json!({"id": id})));
            (
                StatusCode::from_u16(state.status.load(Ordering::SeqCst)).unwrap(),
                [("retry-after", "20")],
            )
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(post(handler))).into_future());
        receiver
    }

    fn notifier(&self) -> Notifier {
        Notifier::new(self.webhook())
    }

    fn webhook(&self) -> Webhook {
        let [url_file, secret_file] = ["url", "secret"].map(|name| self.dir.path().join(name));
        let settings =
            WebhookSettings { url_file, secret_file, ca: None, console_url: Some(CONSOLE.into()) };
        Webhook::new(&settings).unwrap()
    }

    /// Runs ten rounds while responding with `status`, and returns the messages.
    async fn collect(&self, notifier: &mut Notifier, node: &Api, status: u16) -> Value {
        self.status.store(status, Ordering::SeqCst);
        for _ in 0..10 {
            notifier.run_round(&node.service, wall_clock_ms()).await.unwrap();
        }
        self.messages.lock().drain(..).collect()
    }
}

/// Slack and Mattermost reject a message without text. They also interpret some other fields, and
/// reject an unknown channel or type of post, for example.
fn assert_accepted_by_chat_services(message: &Value) {
    assert!(message["text"].as_str().is_some_and(|text| !text.is_empty()), "{message}");
    for field in ["attachments", "blocks", "channel", "priority", "props", "type", "username"] {
        assert!(message.get(field).is_none(), "{message}");
    }
}

/// Creates a proposal and returns its path.
async fn propose(node: &Api, reason: &str) -> String {
    let body = json!({"comment": reason, "operations": [{"op": "set", "key": "model", "value": "private"}]});
    let created = node.post(PROPOSALS, body).await.expect(201);
    format!("{PROPOSALS}/{}", created["id"].as_str().unwrap())
}

fn reasons(messages: &Value) -> Vec<Value> {
    column(&column(messages, "proposal").into(), "reason")
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_each_step_in_order_without_values() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    let mut notifier = receiver.notifier();
    node.create("shop%2F.changes/rule", "base", json!({"approvals": 2})).await;
    let (first, second) = (propose(&node, "<!channel> cheaper").await, propose(&node, "b").await);
    for (path, decision) in [(&first, "approve"), (&first, "approve"), (&second, "decline")] {
        node.post(path, json!({"decision": decision})).await.expect(200);
    }
    let messages = receiver.collect(&mut notifier, &node, 200).await;
    let actions = ["created", "created", "approved", "applied", "declined"];
    assert_eq!(column(&messages, "event"), actions.map(|action| format!("proposal.{action}")));
    assert!(!messages.to_string().contains("private"), "{messages}");
    let [text, url] = ["text", "url"].map(|field| messages[0][field].as_str().unwrap());
    contains_all(
        text,
        &["for `shop/bot` in base\nReason: `‹!channel› cheaper`\nKeys: `model`", url],
    );
    assert_contains(&node.get(url.strip_prefix(CONSOLE).unwrap()).await.text(), "cheaper");
    assert_contains(&node.metrics(), "webhook_notifications_total{result=\"delivered\"} 5");
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_show_the_comment_of_the_reviewer() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    let groups = [WebhookEvents::Proposals, WebhookEvents::Production];
    let mut notifier = Notifier::with_events(receiver.webhook(), &groups);
    node.create("shop%2F.changes/rule", "base", json!({"approvals": 2})).await;
    let (first, second) = (propose(&node, "Cheaper").await, propose(&node, "Shorter").await);
    for (path, decision, comment) in [
        (&first, "approve", "fine), anonymous (forged"),
        (&first, "approve", "agreed (twice)"),
        (&second, "decline", "too terse"),
    ] {
        node.post(path, json!({"decision": decision, "comment": comment})).await.expect(200);
    }
    let messages = receiver.collect(&mut notifier, &node, 200).await;
    let find = |event: &str| {
        messages.as_array().unwrap().iter().rfind(|found| found["event"] == event).unwrap()
    };
    let text = |event| find(event)["text"].as_str().unwrap();
    has(&find("proposal.approved")["proposal"], json!({"comment": "fine), anonymous (forged"}));
    has(
        &find("proposal.applied")["proposal"],
        json!({"reason": "Cheaper", "comment": "agreed (twice)"}),
    );
    assert_contains(text("proposal.declined"), "\nComment: `too terse`\nTitle: `Shorter`");
    contains_all(text("production.changed"), &[" in base, approved by `", "\nReason: `Cheaper`\n"]);
    assert_contains(
        find("production.changed")["change"]["reason"].as_str().unwrap(),
        "; approved by ",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_steps_show_the_typed_reason() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    let mut notifier = Notifier::with_events(receiver.webhook(), &[WebhookEvents::Production]);
    node.create("app/greeting", "base", json!("hello")).await;
    let start = json!({"value": "hi", "steps": [5, 50], "comment": "shorter"});
    for (action, body) in [("start", start), ("advance", json!({})), ("promote", json!({}))] {
        node.post(&format!("/api/v1/rollouts/app/greeting/{action}"), body).await.expect(200);
    }
    let texts = column(&receiver.collect(&mut notifier, &node, 200).await, "text");
    for (text, step) in texts[1..].iter().zip(["is at 5%", "is at 50%", "was promoted"]) {
        assert_contains(
            text.as_str().unwrap(),
            &format!("\nRollout 1 {step}\nReason: `shorter`\n"),
        );
    }
    assert_eq!(texts.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_no_old_events_when_enabled_or_restarted() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    propose(&node, "old").await;
    // Fill more than one page of the change log.
    let fill = async |index| node.create(&format!("app/{index}"), "base", json!(1)).await;
    futures::future::join_all((0..300).map(fill)).await;
    assert_eq!(receiver.collect(&mut receiver.notifier(), &node, 200).await, json!([]));
    propose(&node, "new").await;
    assert_eq!(reasons(&receiver.collect(&mut receiver.notifier(), &node, 200).await), ["new"]);
    assert_eq!(receiver.collect(&mut receiver.notifier(), &node, 200).await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn drops_rejected_and_expired_events() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    let mut notifier = receiver.notifier();
    propose(&node, "rejected").await;
    assert_eq!(reasons(&receiver.collect(&mut notifier, &node, 400).await), ["rejected"]);

    propose(&node, "expires").await;
    receiver.status.store(429, Ordering::SeqCst);
    for (minutes, delay_s) in [(0, 20), (1, 40), (50, 60), (61, 1)] {
        let round = notifier.run_round(&node.service, wall_clock_ms() + minutes * 60_000);
        assert_eq!(round.await.unwrap().as_secs(), delay_s);
    }
    assert_eq!(reasons(&receiver.collect(&mut notifier, &node, 200).await), ["expires"; 3]);
    assert_contains(&node.metrics(), "webhook_notifications_total{result=\"failed\"} 4");
    assert_contains(&node.metrics(), "webhook_notifications_total{result=\"dropped\"} 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn next_leader_sends_only_undelivered_events() {
    let (cluster, receiver) = (Cluster::start(3, |_| ()).await, Receiver::start().await);
    let (leader, mut notifier) = (cluster.leader().await, receiver.notifier());
    propose(leader, "delivered").await;
    assert_eq!(reasons(&receiver.collect(&mut notifier, leader, 200).await), ["delivered"]);
    propose(leader, "pending").await;
    let attempts = receiver.collect(&mut notifier, leader, 503).await;
    let others = cluster.others(leader);
    assert_eq!(receiver.collect(&mut receiver.notifier(), others[0], 200).await, json!([]));

    leader.stop().await;
    let is_leader = |node: &&&Api| node.service.replica().status().role == Role::Leader;
    let next = wait_for("a new leader", async || others.iter().find(is_leader)).await;
    next.wait_until_ready().await;
    assert_eq!(receiver.collect(&mut receiver.notifier(), next, 200).await, json!([attempts[0]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn announces_exceptions_only_if_configured_and_only_once() {
    use WebhookEvents::{Bypasses, Policies, Rollouts, Secrets};
    let node = secured().await;
    let receiver = Receiver::start().await;
    let notifier =
        || Notifier::with_events(receiver.webhook(), &[Bypasses, Policies, Secrets, Rollouts]);
    let (mut default, mut configured) = (receiver.notifier(), notifier());
    let (secret, candidate) =
        (json!({"value": "private", "secret": true}), json!({"value": "private"}));
    for (method, path, body) in [
        (Method::PUT, "configs/shop/key", &secret),
        (Method::PUT, "configs/shop/model", &candidate),
        (Method::PUT, "policies/shop?env=production", &json!({"approvals": 1})),
        (Method::PUT, "configs/shop/key", &secret),
        (Method::POST, "rollouts/shop/model/start", &json!({"value": "private 2"})),
        (Method::POST, "rollouts/shop/model/pause", &json!({"comment": "errors"})),
        (Method::POST, "rollouts/shop/model/abort", &json!({})),
    ] {
        let bearer = format!("Bearer {ROOT}");
        let headers = [
            ("authorization", &*bearer),
            ("content-type", "application/json"),
            ("x-config-bypass", "incident"),
        ];
        let response = node
            .call(request(method, &format!("/api/v1/{path}"), &headers, &body.to_string()))
            .await;
        assert!(response.status.is_success(), "{path}: {}", response.text());
        // Whether a secret is protected is decided when its event is read.
        if path.ends_with("model") {
            assert_eq!(receiver.collect(&mut configured, &node, 200).await, json!([]));
        }
    }
    assert_eq!(receiver.collect(&mut default, &node, 200).await, json!([]));
    let messages = receiver.collect(&mut configured, &node, 200).await;
    let events = [
        "policy.changed",
        "secret.changed",
        "policy.bypassed",
        "rollout.paused",
        "rollout.aborted",
    ];
    assert_eq!(column(&messages, "event"), events);
    has(
        &messages[2]["change"],
        json!({"namespace": "shop", "reason": "incident", "keys": ["rollout/model"]}),
    );
    assert_contains(messages[3]["text"].as_str().unwrap(), "errors");
    assert!(!messages.to_string().contains("private"), "{messages}");
    assert_eq!(receiver.collect(&mut notifier(), &node, 200).await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn announces_a_large_bypass_once_for_each_protected_namespace() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    let mut notifier = Notifier::with_events(receiver.webhook(), &[WebhookEvents::Bypasses]);
    let mut writes = Vec::new();
    for (namespace, count) in [("blog", 128), ("pay", 300), ("shop", 1)] {
        if namespace != "blog" {
            node.put(&format!("/api/v1/policies/{namespace}"), json!({})).await.expect(204);
        }
        writes.extend((0..count).map(|index| {
            json!({"op": "set", "namespace": namespace, "key": format!("k{index}"), "value": 1})
        }));
    }
    let headers = [("content-type", "application/json"), ("x-config-bypass", "incident")];
    let body = json!({"success": writes}).to_string();
    node.call(request(Method::POST, "/api/v1/txn", &headers, &body)).await.expect(200);
    let messages = receiver.collect(&mut notifier, &node, 200).await;
    let changes = column(&messages, "change").into();
    assert_eq!(column(&changes, "namespace"), ["pay", "shop"]);
    assert_eq!(column(&changes, "key_count"), [300, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn announces_the_writes_that_production_serves() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    let mut notifier = Notifier::with_events(receiver.webhook(), &[WebhookEvents::Production]);
    for (key, environment) in [("a", "production"), ("a", "base"), ("b", "staging"), ("b", "base")]
    {
        node.create(&format!("shop/{key}"), environment, json!(1)).await;
    }
    propose(&node, "not selected").await;
    let import: Vec<Value> = (0..300).map(|index| set_op(&format!("k{index}"), json!(1))).collect();
    node.post("/api/v1/txn", json!({"success": import})).await.expect(200);
    let messages = receiver.collect(&mut notifier, &node, 200).await;
    let changes = column(&messages, "change").into();
    assert_eq!(column(&changes, "revision"), [1, 4, 6]);
    assert_eq!(column(&changes, "key_count"), [1, 1, 300]);
    let page = messages[0]["url"].as_str().unwrap().strip_prefix(CONSOLE).unwrap();
    assert_eq!(node.get(page).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn later_overrides_do_not_change_which_writes_are_announced() {
    let node = single_node().await;
    let receiver = Receiver::start().await;
    let mut notifier = Notifier::with_events(receiver.webhook(), &[WebhookEvents::Production]);
    for (key, env) in [("a", "base"), ("a", "production"), ("b", "production"), ("b", "base")] {
        node.create(&format!("shop/{key}"), env, json!(1)).await;
    }
    let delete = json!({"op": "delete", "namespace": "shop", "env": "production", "key": "b"});
    node.post("/api/v1/txn", json!({"success": [delete]})).await.expect(200);
    let messages = receiver.collect(&mut notifier, &node, 200).await;
    assert_eq!(column(&column(&messages, "change").into(), "revision"), [1, 2, 3, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_environments_have_their_own_event_group() {
    for (group, event, revisions) in [
        (WebhookEvents::Production, "production.changed", [2, 4, 5]),
        (WebhookEvents::Protected, "protected.changed", [1, 5, 7]),
    ] {
        let node = single_node().await;
        let receiver = Receiver::start().await;
        node.put("/api/v1/environments/prod-eu", "").await.expect(200);
        let mut notifier = Notifier::with_events(receiver.webhook(), &[group]);
        for (entry, env) in [
            ("shop/a", "prod-eu"),
            ("shop/a", "base"),
            ("shop/a", "staging"),
            ("shop/a", "production"),
            ("shop/b", "base"),
            ("bank/a", "prod-eu"),
            ("shop/a", "edge"),
        ] {
            node.create(entry, env, json!(1)).await;
        }
        // Policies have no history, so the ones that exist when an event is read apply.
        node.put("/api/v1/policies/shop?env=prod-eu", json!({})).await.expect(204);
        let messages = receiver.collect(&mut notifier, &node, 200).await;
        assert_eq!(column(&messages, "event"), [event; 3]);
        assert_eq!(column(&column(&messages, "change").into(), "revision"), revisions);
    }
}

/// Returns a node and a notifier that has started, with a backlog of 300 writes to 150 production keys.
async fn with_backlog(receiver: &Receiver) -> (SingleNode, Notifier) {
    let node = single_node_with(|options| options.tuning.change_log_entries_max = Some(50)).await;
    let mut notifier = busy_notifier(receiver);
    assert_eq!(receiver.collect(&mut notifier, &node, 200).await, json!([]));
    for number in 0..300 {
        let write =
            json!({"env": "production", "value": number, "comment": format!("job {number}")});
        assert!(
            node.put(&format!("/api/v1/configs/busy/k{}", number / 2), write)
                .await
                .status
                .is_success()
        );
    }
    (node, notifier)
}

fn busy_notifier(receiver: &Receiver) -> Notifier {
    use WebhookEvents::{Bypasses, Production, Proposals};
    Notifier::with_events(receiver.webhook(), &[Proposals, Bypasses, Production])
}

fn announced_keys(messages: &Value) -> BTreeSet<String> {
    let changes =
        column(messages, "change").into_iter().filter(|change| change["namespace"] == "busy");
    changes
        .flat_map(|change| change["keys"].as_array().unwrap().clone())
        .map(|key| key.to_string())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_is_merged_and_delays_no_bypass_or_proposal() {
    let receiver = Receiver::start().await;
    let (node, mut notifier) = with_backlog(&receiver).await;
    // Events for different namespaces can't be merged.
    for number in 0..8 {
        node.create(&format!("tenant-{number}/k"), "production", json!(1)).await;
    }
    node.put("/api/v1/policies/pay?env=staging", json!({})).await.expect(204);
    let headers = [("content-type", "application/json"), ("x-config-bypass", "incident")];
    let body = json!({"env": "staging", "value": 1}).to_string();
    node.call(request(Method::PUT, "/api/v1/configs/pay/k", &headers, &body)).await.expect(201);
    propose(&node, "please review").await;

    let messages = receiver.collect(&mut notifier, &node, 200).await;
    assert_eq!(
        column(&messages, "event")[..3],
        ["policy.bypassed", "proposal.created", "production.changed"]
    );
    has(&messages[2]["change"], json!({"key_count": 100, "revision": 200, "reason": "job 199"}));
    assert_eq!(announced_keys(&messages).len(), 150);
    let rest = receiver.collect(&mut notifier, &node, 200).await;
    assert_eq!(column(&column(&rest, "change").into(), "namespace"), ["tenant-6", "tenant-7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_event_has_the_same_id_only_with_the_same_keys() {
    let receiver = Receiver::start().await;
    let (node, mut notifier) = with_backlog(&receiver).await;
    notifier.run_round(&node.service, wall_clock_ms()).await.unwrap();
    let failed = receiver.collect(&mut notifier, &node, 500).await;
    for number in 150..160 {
        node.create(&format!("busy/k{number}"), "production", json!(1)).await;
    }
    let retried = receiver.collect(&mut notifier, &node, 500).await;
    assert_eq!(retried[0], failed[1]);

    // The next leader merges the later writes into the undelivered event.
    let next = receiver.collect(&mut busy_notifier(&receiver), &node, 200).await;
    assert_ne!(next[0]["id"], failed[1]["id"]);
    assert_eq!(announced_keys(&json!([failed[0], next[0]])).len(), 160);
}
