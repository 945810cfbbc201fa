//! Tests that a 0.6 node never receives a field that it would ignore.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::support::*;

const PLAIN: &str = "/llmconfig.v1.RolloutService/StartRollout";
const STRICT: &str = "/llmconfig.v1.RolloutService/StartRollout.strict";

/// Records each path, and responds with `PERMISSION_DENIED` to the paths that it knows.
#[derive(Clone)]
struct Node {
    knows_strict_paths: bool,
    paths: Arc<Mutex<Vec<String>>>,
}

impl Node {
    fn start(knows_strict_paths: bool) -> (Self, String) {
        let node = Self { knows_strict_paths, paths: Arc::default() };
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        tokio::spawn(Server::builder().serve_with_incoming(node.clone(), incoming));
        (node, address)
    }

    fn paths(&self) -> Vec<String> {
        self.paths.lock().unwrap().clone()
    }
}

impl Service<http::Request<Body>> for Node {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        self.paths.lock().unwrap().push(path.to_owned());
        let is_known = self.knows_strict_paths || path == PLAIN;
        let status = if is_known { Status::permission_denied("") } else { unknown_call() };
        ready(Ok(status.into_http()))
    }
}

async fn start_rollout(client: &Client, guarded: bool) -> Rejection {
    let request = v1::StartRolloutRequest { guarded, ..Default::default() };
    client.start_rollout(request).await.unwrap_err().rejection().unwrap().clone()
}

#[tokio::test]
async fn only_a_new_field_requires_upgraded_nodes() {
    let (node, address) = Node::start(false);
    let client = Client::connect([address]).unwrap();
    assert_eq!(start_rollout(&client, false).await.code, "PERMISSION_DENIED");
    let rejection = start_rollout(&client, true).await;
    assert_eq!(rejection.code, "UPGRADE_PENDING");
    assert!(rejection.message.ends_with("upgrade the nodes"), "{rejection}");
    assert_eq!(node.paths(), [PLAIN, STRICT]);
}

#[tokio::test]
async fn strict_request_moves_to_an_upgraded_node() {
    let (outdated, outdated_address) = Node::start(false);
    let (upgraded, upgraded_address) = Node::start(true);
    let client = Client::connect([outdated_address, upgraded_address]).unwrap();
    for _ in 0..4 {
        assert_eq!(start_rollout(&client, true).await.code, "PERMISSION_DENIED");
    }
    assert!(outdated.paths().iter().all(|path| path == STRICT));
    assert_eq!(upgraded.paths(), [STRICT; 4]);
}
