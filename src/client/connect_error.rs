//! Turns connection failures into actionable error messages.
//!
//! tonic and hyper keep most of their error types private, so some causes are recognized by their
//! message. An unrecognized cause is reported as is, without a hint.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use llm_config_values::scheme::{USE_HTTP, USE_HTTPS, handshake_hint};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::{ConnectError, Status};

use crate::retry::{Failure, causes};

/// The probe only improves an error message, so it must not hold up a failover for long.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The content type and major version that start a TLS alert (RFC 8446, section 5.1).
const TLS_ALERT: [u8; 2] = [21, 3];

/// Describes a failure to open a connection to `address`.
pub(crate) fn describe(error: &ConnectError, address: &str) -> String {
    let message = error.to_string();
    // The server either ignored ALPN or rejected `h2`.
    if message.contains("HTTP/2 was not negotiated") || message.contains("NoApplicationProtocol") {
        return not_grpc(address);
    }
    if message.contains("TLS handshake timeout") {
        return format!("TLS handshake with {address} timed out");
    }
    // hyper wraps DNS and TCP errors in its own type, so a bare I/O error comes from the handshake.
    if let Some(error) = error.0.downcast_ref::<io::Error>() {
        let hint =
            if has_hung_up(error) { Some(USE_HTTP) } else { handshake_hint(&error.to_string()) };
        let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        return format!("TLS handshake with {address} failed: {error}{hint}");
    }
    let cause = causes(error).last().map(ToString::to_string).unwrap_or_default();
    if message.contains("dns error") {
        return format!("cannot connect to {address}: DNS lookup failed: {cause}");
    }
    match causes(error).find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind) {
        Some(ErrorKind::ConnectionRefused) => {
            format!("cannot connect to {address}; is the server running?")
        }
        Some(ErrorKind::TimedOut) => format!("cannot connect to {address}: connection timed out"),
        _ => format!("cannot connect to {address}: {cause}"),
    }
}

/// Describes a server or proxy that doesn't support HTTP/2.
pub(crate) fn not_grpc(address: &str) -> String {
    format!(
        "{address} does not speak gRPC; a proxy in front of the server must pass gRPC (HTTP/2) \
         through"
    )
}

/// Improves the reason for a failure at an address that isn't known to speak gRPC yet. The kind of
/// failure never changes, because a probe can't prove that an earlier write wasn't applied.
pub(crate) async fn diagnose(
    failure: &mut Failure,
    status: &Status,
    address: &str,
    is_plaintext: bool,
    deadline: Instant,
) {
    let hangup = describe_hangup(status);
    if let (Failure::Lost(reason), Some(description)) = (&mut *failure, hangup) {
        description.clone_into(reason);
    }
    // `Failure::at` adds the address to a lost attempt.
    let subject = if matches!(failure, Failure::Lost(_)) { "the server" } else { address };
    let (Failure::Lost(reason) | Failure::Unreachable(reason)) = failure else { return };
    // Depending on timing, a TLS port looks like a hangup or like an HTTP/1 server.
    let may_be_tls = hangup.is_some() || *reason == not_grpc(address);
    if !is_plaintext || !may_be_tls {
        return;
    }
    let deadline = deadline.min(Instant::now() + PROBE_TIMEOUT);
    if let Ok(Ok(true)) = tokio::time::timeout_at(deadline.into(), requires_tls(address)).await {
        *reason = format!("{subject} requires TLS; {USE_HTTPS}");
    }
}

/// Returns whether the server responds to plaintext with a TLS alert. This needs its own connection,
/// because tonic doesn't expose the bytes that it failed to parse.
async fn requires_tls(address: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(HTTP2_PREFACE).await?;
    let mut start = [0; 2];
    stream.read_exact(&mut start).await?;
    Ok(start == TLS_ALERT)
}

/// Describes a connection that closed without a response, or returns `None` for other errors.
///
/// Many HTTP/1 servers reset the connection before the client can read their error response. That
/// is indistinguishable from a crash, so the message mentions both possibilities.
fn describe_hangup(status: &Status) -> Option<&'static str> {
    let is_hangup = causes(status).any(|cause| {
        let message = cause.to_string().to_lowercase();
        ["broken pipe", "connection reset", "connection closed"].iter().any(|s| message.contains(s))
    });
    is_hangup.then_some(
        "connection closed without a response; either the server went down or it does not speak \
         gRPC. A proxy must pass gRPC (HTTP/2) through, and a TLS port requires https://",
    )
}

/// Returns whether the server closed the connection. The messages of these errors vary by platform.
fn has_hung_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mimics hyper's private connect error.
    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct HyperError(&'static str, #[source] io::Error);

    #[test]
    fn preserves_distinct_causes() {
        let hyper = |step, cause| ConnectError(Box::new(HyperError(step, cause)));
        for (error, expected) in [
            (
                hyper("dns error", io::Error::other("name not known")),
                "cannot connect to node:1: DNS lookup failed: name not known",
            ),
            (
                hyper("tcp connect error", ErrorKind::TimedOut.into()),
                "cannot connect to node:1: connection timed out",
            ),
            (
                hyper("tcp connect error", ErrorKind::HostUnreachable.into()),
                "cannot connect to node:1: host unreachable",
            ),
            (ConnectError("TLS handshake timeout.".into()), "TLS handshake with node:1 timed out"),
            (ConnectError("HTTP/2 was not negotiated.".into()), &not_grpc("node:1")),
        ] {
            assert_eq!(describe(&error, "node:1"), expected);
        }
    }
}
