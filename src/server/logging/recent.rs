//! Keeps the latest log lines in memory for `llm-config debug`.

use std::collections::VecDeque;
use std::io::{self, Write};

use llm_config_service::request_log;
use parking_lot::Mutex;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::LINE_BYTES_MAX;

const BUFFER_BYTES_MAX: usize = 256 << 10;

/// Events, failed or slow requests, and debug lines have separate buffers. Otherwise, the requests
/// that fail in an incident would evict the lines about its cause.
static BUFFERS: [Mutex<Buffer>; 3] = [const { Mutex::new(Buffer::new()) }; 3];

struct Buffer {
    lines: VecDeque<String>,
    bytes: usize,
}

impl Buffer {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), bytes: 0 }
    }

    fn push(&mut self, line: &[u8]) {
        let line = String::from_utf8_lossy(&line[..line.len().min(LINE_BYTES_MAX)]);
        self.lines.push_back(line.trim_end().to_owned());
        self.bytes += line.trim_end().len();
        while self.bytes > BUFFER_BYTES_MAX {
            self.bytes -= self.lines.pop_front().map_or(self.bytes, |line| line.len());
        }
    }
}

/// Returns the lines in the text format, oldest first.
pub(super) fn lines() -> Vec<String> {
    let mut lines: Vec<_> = BUFFERS.iter().flat_map(|buffer| buffer.lock().lines.clone()).collect();
    // Every line starts with its time in UTC.
    lines.sort();
    lines
}

/// Chooses the buffer for each event.
pub(super) struct Recent;

/// Stores each `write` call as one line.
pub(super) struct Writer(&'static Mutex<Buffer>);

impl MakeWriter<'_> for Recent {
    type Writer = Writer;

    fn make_writer(&self) -> Writer {
        Writer(&BUFFERS[0])
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Writer {
        match event.target() {
            _ if *event.level() > Level::INFO => Writer(&BUFFERS[2]),
            request_log::TARGET => Writer(&BUFFERS[1]),
            _ => self.make_writer(),
        }
    }
}

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_requests_keeps_other_events() {
        let subscriber = tracing_subscriber::fmt().with_writer(Recent).finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!("leader changed");
            let padding = "x".repeat(1_000);
            for number in 0..1_000 {
                tracing::warn!(target: request_log::TARGET, "request {number} {padding}");
            }
        });
        let text = lines().join("\n");
        assert!(text.contains("leader changed") && text.contains("request 999 "));
        assert!(!text.contains("request 0 ") && text.len() < BUFFER_BYTES_MAX + 1_000);
    }
}
