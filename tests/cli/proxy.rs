//! A gRPC proxy that injects faults into calls to one method of a real node.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use llm_config_tests::own_ip;
use prost::Message as _;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::harness::Cli;

pub enum Fault {
    None,
    /// Forwards the request but returns a transport error to the client.
    LoseResponse,
    /// Never responds.
    Hang,
    /// Responds like a 0.6 node responds to a `.strict` path.
    Unimplemented,
    /// Rejects the request with `PAYLOAD_TOO_LARGE`.
    TooLarge,
}

/// The part of `google.rpc.Status` that carries an error code.
#[derive(prost::Message)]
struct StatusDetails {
    #[prost(message, repeated, tag = "3")]
    details: Vec<prost_types::Any>,
}

#[derive(prost::Message)]
struct ErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
}

fn too_large() -> Status {
    let info = prost_types::Any {
        type_url: "type.googleapis.com/google.rpc.ErrorInfo".to_owned(),
        value: ErrorInfo { reason: "PAYLOAD_TOO_LARGE".to_owned() }.encode_to_vec(),
    };
    let details = StatusDetails { details: vec![info] }.encode_to_vec();
    Status::with_details(Code::InvalidArgument, "the response is too large", details.into())
}

/// Starts a node behind a proxy. Returns the CLI and a counter of requests whose path contains
/// `method`.
///
/// `fault` is called before each matching request, with the request number (starting at 1) and the
/// node's HTTP address.
pub fn start(
    method: &'static str,
    fault: impl Fn(u64, SocketAddr) -> Fault + Send + Sync + 'static,
) -> (Cli, Arc<AtomicU64>) {
    let listener = TcpListener::bind((own_ip(), 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut cli = Cli::offline(1);
    cli.endpoints = listener.local_addr().unwrap().to_string();
    let node = &mut cli.cluster.nodes[0];
    // Advertise the proxy's address so that the client doesn't discover the node and bypass the
    // proxy.
    node.extra_args.push(format!("--advertise-grpc={}", cli.endpoints));
    node.serve();
    let (ports, fault, count) = (node.ports.clone(), Arc::new(fault), Arc::new(AtomicU64::new(0)));
    let counter = Arc::clone(&count);
    let serve = async move {
        let node = Channel::from_shared(format!("http://{}", ports.grpc)).unwrap().connect_lazy();
        let service = tower::service_fn(move |request: Request<Body>| {
            let fault = match request.uri().path().contains(method) {
                true => fault(counter.fetch_add(1, Ordering::SeqCst) + 1, ports.http),
                false => Fault::None,
            };
            let forward = node.clone().oneshot(request);
            async move {
                match fault {
                    Fault::None => forward.await,
                    Fault::LoseResponse => {
                        forward.await.map(|_| Status::unavailable("").into_http())
                    }
                    Fault::Hang => std::future::pending().await,
                    Fault::TooLarge => Ok(too_large().into_http()),
                    Fault::Unimplemented => {
                        let mut status = Status::unimplemented("");
                        status.metadata_mut().insert("x-request-id", "1".parse().unwrap());
                        Ok(status.into_http())
                    }
                }
            }
        });
        let incoming = TcpIncoming::from(tokio::net::TcpListener::from_std(listener).unwrap());
        Server::builder().serve_with_incoming(service, incoming).await.unwrap();
    };
    std::thread::spawn(|| tokio::runtime::Runtime::new().unwrap().block_on(serve));
    (cli, count)
}
