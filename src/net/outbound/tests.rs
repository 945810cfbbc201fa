//! Tests for proxy selection, and for requests through a mock proxy that responds by itself.

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;
use crate::tls::{File, Files, ServerTls, outgoing};

const CREDENTIALS: &str = "proxy-authorization: basic yw5uomh1bnrlcji=";

fn connector(variables: &[(&str, &str)]) -> Connector {
    Connector::new(|name| Some(variables.iter().find(|pair| pair.0 == name)?.1.to_owned()))
}

async fn start_proxy(scheme: &str, config: ClientConfig) -> (TcpListener, External) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://ann:hunter2@{}", listener.local_addr().unwrap());
    let connector = connector(&[("HTTPS_PROXY", &url), ("HTTP_PROXY", &url)]);
    (listener, External::with(config, false, connector))
}

/// Responds to one request and returns its head in lowercase.
async fn respond(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), status: u16) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().to_ascii_lowercase().into());
    }
    let response = format!("HTTP/1.1 {status} Status\r\ncontent-length: 0\r\n\r\n");
    stream.write_all(response.as_bytes()).await.unwrap();
    head
}

fn get(client: &External, url: &str) -> tokio::task::JoinHandle<Result<u16, String>> {
    let response = client.request(Request::get(url).body(Full::default()).unwrap());
    tokio::spawn(async { Ok(response.await.map_err(|error| causes(&error))?.status().as_u16()) })
}

#[test]
fn selects_proxy_from_environment() {
    for (exempt, url, is_proxied) in [
        ("", "https://id.example", true),
        ("", "http://id.example", false),
        ("", "https://localhost:8", false),
        ("", "https://127.0.0.2", false),
        ("", "https://[::1]", false),
        ("", "https://chat.tools.svc", false),
        ("other, corp.example", "https://id.corp.example", false),
        ("*.corp.example", "https://id.corp.example", false),
        ("corp.example", "https://notcorp.example", true),
        ("192.0.2.0/24", "https://192.0.2.7", false),
        ("*", "https://192.0.2.7", false),
    ] {
        let uppercase = connector(&[("HTTPS_PROXY", "proxy:3128"), ("NO_PROXY", exempt)]);
        let lowercase =
            connector(&[("HTTPS_PROXY", ""), ("https_proxy", "proxy:3128"), ("no_proxy", exempt)]);
        for connector in [uppercase, lowercase] {
            let proxy = connector.proxy_for(&url.parse().unwrap());
            assert_eq!(proxy.is_some(), is_proxied, "{url} with NO_PROXY={exempt}");
        }
    }
}

#[tokio::test]
async fn tunnels_https_without_sending_proxy_credentials_to_target() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, pem: String| {
        std::fs::write(dir.path().join(name), pem).unwrap();
        File { option: "--test", path: dir.path().join(name) }
    };
    let pair = rcgen::generate_simple_self_signed(["id.invalid".into()]).unwrap();
    let certificate = file("certificate", pair.cert.pem());
    let key = file("key", pair.signing_key.serialize_pem());
    let (proxy, client) = start_proxy("http", outgoing("--test", &certificate.path).unwrap()).await;
    let tls = ServerTls::for_clients(Files { certificate, key }, None, Default::default()).unwrap();

    let status = get(&client, "https://id.invalid/keys");
    let (mut stream, _) = proxy.accept().await.unwrap();
    let head = respond(&mut stream, 200).await;
    assert!(head.starts_with("connect id.invalid:443 ") && head.contains(CREDENTIALS), "{head}");
    let mut stream = tls.acceptor().accept(stream).await.unwrap();
    let head = respond(&mut stream, 202).await;
    assert!(head.starts_with("get /keys ") && !head.contains("proxy-"), "{head}");
    assert_eq!(status.await.unwrap(), Ok(202));
}

#[tokio::test]
async fn forwards_plain_http() {
    let (proxy, client) = start_proxy("http", system_tls_config(false).unwrap()).await;
    let status = get(&client, "http://chat.invalid/hook");
    let head = respond(&mut proxy.accept().await.unwrap().0, 202).await;
    assert!(
        head.starts_with("get http://chat.invalid/hook ") && head.contains(CREDENTIALS),
        "{head}"
    );
    assert_eq!(status.await.unwrap(), Ok(202));
}

#[tokio::test]
async fn reports_proxy_errors_without_password() {
    for (scheme, reason) in [("http", "authorization required"), ("socks5", "unsupported scheme")] {
        let (proxy, client) = start_proxy(scheme, system_tls_config(false).unwrap()).await;
        tokio::spawn(async move { respond(&mut proxy.accept().await.unwrap().0, 407).await });
        let error = get(&client, "https://id.invalid").await.unwrap().unwrap_err();
        assert!(error.contains("proxy 127.0.0.1: ") && error.contains(reason), "{error}");
        assert!(!error.contains("hunter2") && !format!("{client:?}").contains("hunter2"));
    }
}
