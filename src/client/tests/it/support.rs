//! Shared test helpers and imports.

use std::path::PathBuf;
use std::sync::Arc;
pub(crate) use std::time::{Duration, Instant};

pub(crate) use llm_config_client::*;
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

pub(crate) use crate::fake::proxy::{Mode, Proxy};
pub(crate) use crate::fake::*;

const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("timed out")
}

pub(crate) async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Binds a listener to a free loopback port and returns it with its address.
pub(crate) async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    (listener, endpoint)
}

pub(crate) async fn closed_port() -> String {
    listen().await.1
}

pub(crate) fn get() -> v1::GetRequest {
    v1::GetRequest { namespace: "n".into(), key: "k".into(), ..Default::default() }
}

pub(crate) fn code(error: &Error) -> &str {
    &error.rejection().unwrap_or_else(|| panic!("{error}")).code
}

/// Captures this thread's log output in a file until the guard is dropped.
pub(crate) fn log() -> (NamedTempFile, impl Drop) {
    // With only one subscriber, tracing caches callsite interest from whichever thread hits it
    // first, which could disable the event for all threads.
    drop(tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new()));
    let file = NamedTempFile::new().unwrap();
    let writer = Arc::new(file.reopen().unwrap());
    let subscriber = tracing_subscriber::fmt().with_ansi(false);
    (file, tracing::subscriber::set_default(subscriber.with_writer(writer).finish()))
}

/// A file path inside a temporary directory.
pub(crate) struct TempPath {
    _directory: tempfile::TempDir,
    pub path: PathBuf,
}

impl TempPath {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { path: directory.path().join("file"), _directory: directory }
    }

    pub(crate) fn with(text: &str) -> Self {
        let file = Self::new();
        std::fs::write(&file.path, text).unwrap();
        file
    }
}
