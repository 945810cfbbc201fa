//! Connects through an HTTP proxy. HTTPS requests use a `CONNECT` tunnel. Plain HTTP requests are
//! forwarded instead, because most proxies only allow tunnels to port 443.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::{BoxError, Service, ServiceExt as _};

use super::causes;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(super) struct Connector(Arc<Matcher>);

impl Connector {
    /// Reads the proxy variables. Unlike `Matcher::from_env`, this treats an empty variable as
    /// unset and applies `NO_PROXY=*` to IP addresses too.
    pub(super) fn new(variable: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            let mut values = variable(name).into_iter().chain(variable(&name.to_lowercase()));
            values.find(|value| !value.is_empty()).unwrap_or_default().trim().to_owned()
        };
        let exempt = match read("NO_PROXY").as_str() {
            "*" => "*,0.0.0.0/0,::/0".to_owned(),
            list => list.replace("*.", "."),
        };
        let matcher = Matcher::builder().https(read("HTTPS_PROXY")).http(read("HTTP_PROXY"));
        Self(Arc::new(matcher.no(exempt).build_lossy()))
    }

    pub(super) fn proxy_for(&self, target: &Uri) -> Option<Intercept> {
        self.0.intercept(target).filter(|_| !target.host().is_some_and(is_local))
    }

    /// Returns the `Proxy-Authorization` header for a forwarded request. A tunneled request must
    /// not have this header, because the target would receive it.
    pub(super) fn forwarding_credentials(&self, target: &Uri) -> Option<HeaderValue> {
        self.proxy_for(target).filter(|_| is_plain_http(target))?.basic_auth().cloned()
    }
}

/// Returns whether `host` only has a meaning on this machine, link or Kubernetes cluster.
fn is_local(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback() || address.is_unicast_link_local(),
        Err(_) => host == "localhost" || host.ends_with(".svc") || host.ends_with(".cluster.local"),
    }
}

fn is_plain_http(url: &Uri) -> bool {
    url.scheme_str() == Some("http")
}

async fn connect(target: Uri, proxy: Option<&Intercept>) -> Result<Stream, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let is_forwarded = proxy.is_some() && is_plain_http(&target);
    let io = match proxy {
        None => tcp.oneshot(target).await?,
        Some(proxy) if !is_plain_http(proxy.uri()) => {
            return Err("unsupported scheme; expected http://HOST:PORT".into());
        }
        Some(proxy) if is_forwarded => tcp.oneshot(proxy.uri().clone()).await?,
        Some(proxy) => {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            tunnel.oneshot(target).await?
        }
    };
    Ok(Stream { io, is_forwarded })
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let proxy = self.proxy_for(&target);
        Box::pin(async move {
            let result = connect(target, proxy.as_ref()).await;
            let Some(host) = proxy.as_ref().and_then(|proxy| proxy.uri().host()) else {
                return result;
            };
            let hint = "check HTTPS_PROXY, HTTP_PROXY and NO_PROXY";
            result.map_err(|error| format!("proxy {host}: {}; {hint}", causes(&*error)).into())
        })
    }
}

pub(super) struct Stream {
    io: TokioIo<TcpStream>,
    /// Whether hyper must put the full URL in the request line.
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
