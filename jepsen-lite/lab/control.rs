//! HTTP requests sent by the harness. These are not recorded in the history.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde::Deserialize;
use serde_json::Value;

use super::ADMINISTRATOR;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Long enough for a membership change, which needs two rounds of replication.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: u64 = 16 * 1024 * 1024;

#[derive(Debug, Clone, Deserialize)]
pub struct View {
    pub role: String,
    pub term: u64,
    pub last_log_index: u64,
    pub applied_index: u64,
    pub failure_tolerance: usize,
    pub members: Vec<Member>,
}

impl View {
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }
}

#[derive(Debug, Clone, Deserialize)]
pub struct Member {
    pub id: u64,
    pub role: String,
    /// The member's peer address.
    pub raft: String,
    /// Whether the member has recently responded to the reporting node.
    pub reachable: bool,
    /// The last log index replicated to the member. Only reported by the leader.
    pub matched_index: Option<u64>,
}

impl Member {
    pub fn votes(&self) -> bool {
        self.role != "learner"
    }
}

pub type Response = (u16, Vec<u8>);

pub fn get(node: SocketAddr, path: &str) -> anyhow::Result<Response> {
    send(node, "GET", path, None, STATUS_TIMEOUT)
}

pub fn view(node: SocketAddr) -> anyhow::Result<View> {
    let (status, body) = get(node, "/api/v1/cluster")?;
    anyhow::ensure!(status == 200, "{node}: /cluster returned HTTP {status}");
    serde_json::from_slice(&body).with_context(|| format!("{node}: invalid /cluster response"))
}

/// Returns whether a node is ready, meaning that it has a leader and has caught up.
pub fn is_ready(node: SocketAddr) -> bool {
    get(node, "/health/ready").is_ok_and(|(status, _)| status == 200)
}

/// Fetches a JSON document.
pub fn read(node: SocketAddr, path: &str) -> anyhow::Result<Value> {
    let (status, body) = send(node, "GET", path, None, CHANGE_TIMEOUT)?;
    anyhow::ensure!(status == 200, "GET {path}: {status}: {}", String::from_utf8_lossy(&body));
    Ok(serde_json::from_slice(&body)?)
}

/// Returns the value of a metric. `name` must include the labels, if any.
pub fn metric(metrics: SocketAddr, name: &str) -> anyhow::Result<f64> {
    let (_, body) = get(metrics, "/metrics")?;
    let text = String::from_utf8_lossy(&body);
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let value = value.and_then(|value| value.trim().parse().ok());
    value.with_context(|| format!("metric {name} not found at {metrics}"))
}

/// Returns the sum of a metric across all label values.
pub fn metric_sum(metrics: SocketAddr, name: &str) -> anyhow::Result<f64> {
    let (_, body) = get(metrics, "/metrics")?;
    let text = String::from_utf8_lossy(&body);
    let value = |line: &str| line.strip_prefix(name)?.split_once("} ")?.1.parse::<f64>().ok();
    let sum = text.lines().filter_map(value).reduce(|sum, value| sum + value);
    sum.with_context(|| format!("metric {name} not found at {metrics}"))
}

pub fn change(
    node: SocketAddr,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> anyhow::Result<()> {
    change_within(CHANGE_TIMEOUT, node, method, path, body)
}

pub fn change_within(
    timeout: Duration,
    node: SocketAddr,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> anyhow::Result<()> {
    let body = body.map(Value::to_string);
    let (status, response) = send(node, method, path, body.as_deref(), timeout)?;
    if !(200..300).contains(&status) {
        bail!("{method} {path}: {status}: {}", String::from_utf8_lossy(&response));
    }
    Ok(())
}

/// Sends a request. Uses HTTP/1.0, so the response is complete when the connection closes.
fn send(
    node: SocketAddr,
    method: &str,
    path: &str,
    body: Option<&str>,
    timeout: Duration,
) -> anyhow::Result<Response> {
    let mut stream = TcpStream::connect_timeout(&node, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let mut request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {node}\r\nAuthorization: Bearer {ADMINISTRATOR}\r\nConnection: close\r\n"
    );
    if let Some(body) = body {
        request += &format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len());
    }
    request += "\r\n";
    request += body.unwrap_or_default();
    stream.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response)?;
    let end = response.windows(4).position(|window| window == b"\r\n\r\n");
    let end = end.context("incomplete response headers")?;
    let head = String::from_utf8_lossy(&response[..end]).into_owned();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.with_context(|| format!("invalid HTTP response: {head:?}"))?;
    Ok((status, response.split_off(end + 4)))
}
