//! Logs to stderr as text or JSON, through a bounded queue and a writer thread.
//!
//! A blocked stderr must not stall the node, so lines are dropped when the queue is full and the
//! number of dropped lines is logged later. Log rotation and shipping are out of scope.
//!
//! Debug logging never applies to dependencies, which could log headers or message contents.

mod recent;

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::Duration;

use llm_config_service::Logs;
use llm_config_service::metrics::DROPPED_LOG_LINES;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

pub use llm_config_service::settings::LogFormat as Format;

const QUEUE_LINES_MAX: usize = 8_192;
/// Longer lines are truncated, which bounds the queue's memory usage.
const LINE_BYTES_MAX: usize = 16 << 10;
/// How long to wait for queued lines to be written at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<SyncSender<Message>> = OnceLock::new();
/// The configured level, and the handle that replaces the filter.
static FILTER: OnceLock<(LevelFilter, reload::Handle<Targets, Registry>)> = OnceLock::new();
static IS_DEBUGGING: AtomicBool = AtomicBool::new(false);
/// The task that turns debug logging off.
static DEBUG_TIMER: Mutex<Option<AbortHandle>> = Mutex::new(None);

pub(crate) const LOGS: Logs = Logs { recent: recent::lines, debug_for };

enum Message {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

pub fn dropped_lines() -> u64 {
    DROPPED_LOG_LINES.load(Ordering::Relaxed)
}

pub fn init(format: Format, level: LevelFilter) -> io::Result<()> {
    let (sender, receiver) = sync_channel(QUEUE_LINES_MAX);
    if QUEUE.set(sender).is_err() {
        return Ok(());
    }
    thread::Builder::new()
        .name("log-writer".to_owned())
        .spawn(move || write_lines(&receiver, io::stderr()))?;
    let (filter, handle) = reload::Layer::new(targets(level));
    FILTER.get_or_init(|| (level, handle));
    let stderr = (|| Line).with_filter(move |event: &Metadata<'_>| {
        *event.level() <= level || IS_DEBUGGING.load(Ordering::Relaxed)
    });
    let stderr = match format {
        Format::Text => fmt::layer().with_ansi(use_color()).with_writer(stderr).boxed(),
        Format::Json => fmt::layer().json().flatten_event(true).with_writer(stderr).boxed(),
    };
    let recent = fmt::layer().with_ansi(false).with_writer(recent::Recent);
    // This only fails if a subscriber is already installed, in which case events go to that
    // subscriber.
    let _already_set = Registry::default().with(filter).with(stderr).with(recent).try_init();
    Ok(())
}

fn targets(level: LevelFilter) -> Targets {
    Targets::new()
        .with_default(library_level(level))
        // openraft logs an error for every request to a stopping node. This is redundant: the
        // caller receives the error and the replica logs the cause.
        .with_target("openraft::raft::raft_inner", LevelFilter::OFF)
        // The recent lines include `INFO`, even if stderr doesn't.
        .with_target("llm_config", level.max(LevelFilter::INFO))
}

/// Returns the log level for third-party crates. They are quieter than our own because they log
/// expected conditions, such as a peer restarting. Release builds have no `TRACE` level.
fn library_level(level: LevelFilter) -> LevelFilter {
    if level == LevelFilter::TRACE { LevelFilter::WARN } else { level.min(LevelFilter::ERROR) }
}

/// Turns on debug logging for `duration` from now. Zero restores the configured level.
fn debug_for(duration: Duration) {
    let mut timer = DEBUG_TIMER.lock();
    if let Some(previous) = timer.take() {
        previous.abort();
    }
    set_debugging(!duration.is_zero());
    if !duration.is_zero() {
        let task = tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            // An abort can't stop a task that is already running.
            let timer = DEBUG_TIMER.lock();
            if timer.as_ref().is_some_and(|timer| timer.id() == tokio::task::id()) {
                set_debugging(false);
            }
        });
        *timer = Some(task.abort_handle());
    }
}

fn set_debugging(is_on: bool) {
    let Some((configured, filter)) = FILTER.get() else { return };
    let level = if is_on { LevelFilter::DEBUG.max(*configured) } else { *configured };
    // This only fails if another subscriber is installed.
    let _not_installed = filter.reload(targets(level));
    if IS_DEBUGGING.swap(is_on, Ordering::Relaxed) && !is_on {
        tracing::info!("turned off debug logging");
    }
}

/// Returns whether logging has been initialized.
pub fn runs() -> bool {
    QUEUE.get().is_some()
}

/// Blocks until all queued lines have been written or the flush times out.
pub fn flush() {
    let Some(queue) = QUEUE.get() else { return };
    let (ack, wait) = sync_channel(1);
    if queue.try_send(Message::Flush(ack)).is_ok() {
        // On timeout, stderr is not being read and the remaining lines are lost.
        let _timed_out = wait.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Prints a user-facing message regardless of the log level. Never blocks once logging is
/// initialized.
pub fn say(message: &str) {
    match QUEUE.get() {
        Some(queue) => enqueue(queue, format!("{message}\n").into_bytes()),
        // stderr may be closed; there is no other way to report this.
        None => drop(writeln!(io::stderr(), "{message}")),
    }
}

fn use_color() -> bool {
    io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

fn enqueue(queue: &SyncSender<Message>, mut line: Vec<u8>) {
    if line.len() > LINE_BYTES_MAX {
        line.truncate(LINE_BYTES_MAX);
        line.extend_from_slice(b" [truncated]\n");
    }
    if let Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) =
        queue.try_send(Message::Line(line))
    {
        DROPPED_LOG_LINES.fetch_add(1, Ordering::Relaxed);
    }
}

/// Runs the writer thread until all senders are dropped.
fn write_lines(receiver: &Receiver<Message>, mut out: impl Write) {
    let mut last_total = 0;
    while let Ok(message) = receiver.recv() {
        match message {
            Message::Line(line) => {
                let _closed = out.write_all(&line);
            }
            Message::Flush(ack) => {
                let _closed = out.flush();
                let _disconnected = ack.try_send(());
            }
        }
        let total = dropped_lines();
        if total > last_total {
            let _closed = writeln!(
                out,
                "{} log lines were dropped because stderr is too slow",
                total - last_total
            );
            last_total = total;
        }
    }
}

/// A writer that enqueues each `write` call as one log line. The formatter makes exactly one call
/// per event.
struct Line;

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(queue) = QUEUE.get() {
            enqueue(queue, bytes.to_vec());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Logs panics in the configured format.
pub fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let reason = panic.payload_as_str().unwrap_or("no message");
        tracing::event!(Level::ERROR, place, reason, "task panicked");
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_lines_without_blocking() {
        let (sender, receiver) = sync_channel(2);
        let before = dropped_lines();
        for _ in 0..5 {
            enqueue(&sender, b"line\n".to_vec());
        }
        assert_eq!(dropped_lines() - before, 3);
        drop(sender);
        let mut out = Vec::new();
        write_lines(&receiver, &mut out);
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text.matches("line\n").count(), 2);
        assert!(text.contains("log lines were dropped"), "{text}");
    }

    #[test]
    fn library_level_follows_configured_level() {
        for (level, libraries) in [
            (LevelFilter::OFF, LevelFilter::OFF),
            (LevelFilter::INFO, LevelFilter::ERROR),
            (LevelFilter::TRACE, LevelFilter::WARN),
        ] {
            assert_eq!(library_level(level), libraries);
        }
    }

    /// `tracing` skips an event with one comparison if it is above the current maximum level.
    #[tokio::test(start_paused = true)]
    async fn debug_logging_raises_maximum_level_until_it_expires() {
        init(Format::Text, LevelFilter::ERROR).unwrap();
        assert_eq!(LevelFilter::current(), LevelFilter::INFO);
        debug_for(Duration::from_secs(10));
        debug_for(Duration::from_secs(60));
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(LevelFilter::current(), LevelFilter::DEBUG);
        assert!(!tracing::enabled!(target: "h2::codec", Level::WARN));
        tokio::time::sleep(Duration::from_secs(31)).await;
        assert_eq!(LevelFilter::current(), LevelFilter::INFO);
    }

    #[test]
    fn truncates_long_lines() {
        let (sender, receiver) = sync_channel(1);
        enqueue(&sender, vec![b'x'; LINE_BYTES_MAX + 1]);
        let Ok(Message::Line(line)) = receiver.recv() else { panic!("no line") };
        assert!(line.ends_with(b" [truncated]\n") && line.len() < LINE_BYTES_MAX + 16);
    }
}
