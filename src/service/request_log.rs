//! Logs failed and slow requests, once, with the caller and where the time went.
//!
//! Each API handles a request inside [`scope`] and holds a [`LoggedRequest`] until it responds. The
//! service adds its notes through a task-local variable, so the log also covers requests that are
//! rejected before they have a context, or that the client cancels.
//!
//! A line never contains a path or the message of a client error, because either can quote the request.

use std::cell::RefCell;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use governor::{Quota, RateLimiter};
use tracing::Level;

use crate::error::{ServiceError, codes};
use crate::metrics::Metrics;

/// The `tracing` target of every line about a request.
pub const TARGET: &str = module_path!();

/// The operations that have a latency objective. The others depend on the amount of data, or wait
/// for other nodes or clients.
const INTERACTIVE_OPERATIONS: [&str; 5] = ["get", "resolve", "set", "delete", "rollback"];
/// The threshold of the `HighLatency` alert.
const SLOW_INTERACTIVE: Duration = Duration::from_millis(200);
/// Listing clients waits more than a second for their reports.
const SLOW: Duration = Duration::from_secs(2);
/// A burst can contain this many seconds' worth of lines.
const BURST_SECONDS: u32 = 30;

tokio::task_local! {
    static NOTES: RefCell<Notes>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Http,
    Grpc,
    Console,
}

/// Something that a request waits for.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    Auth,
    CatchUp,
    Commit,
    Storage,
}

#[derive(Default)]
struct Notes {
    operation: Option<&'static str>,
    caller: Option<Arc<str>>,
    source: Option<IpAddr>,
    code: Option<&'static str>,
    server_error: Option<String>,
    /// Indexed by [`Stage`].
    waits: [Duration; 4],
    is_waiting: bool,
}

/// Runs a request's handler, and collects the notes for its [`LoggedRequest`].
pub fn scope<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    NOTES.scope(RefCell::default(), handler)
}

/// Returns `None` in a background task.
fn note<T>(update: impl FnOnce(&mut Notes) -> T) -> Option<T> {
    NOTES.try_with(|notes| update(&mut notes.borrow_mut())).ok()
}

/// Records the error that the response reports.
pub fn note_error(error: &ServiceError) {
    note(|notes| {
        notes.code = Some(error.code());
        notes.server_error = error.status().is_server_error().then(|| error.to_string());
    });
}

pub(crate) fn note_source(address: IpAddr) {
    note(|notes| notes.source = Some(address));
}

pub(crate) fn note_caller(name: &Arc<str>) {
    note(|notes| notes.caller = Some(Arc::clone(name)));
}

/// Records the request's operation. An operation that runs inside another one is ignored.
pub(crate) fn note_operation(operation: &'static str) {
    note(|notes| notes.operation = notes.operation.or(Some(operation)));
}

/// Adds the time until it is dropped to a stage. Nested waits count toward the outer stage.
pub(crate) struct Wait(Option<(Stage, Instant)>);

impl Wait {
    pub(crate) fn start(stage: Stage) -> Self {
        let was_waiting = note(|notes| std::mem::replace(&mut notes.is_waiting, true));
        Self((was_waiting == Some(false)).then(|| (stage, Instant::now())))
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let Some((stage, started_at)) = self.0 else { return };
        note(|notes| {
            notes.waits[stage as usize] += started_at.elapsed();
            notes.is_waiting = false;
        });
    }
}

type Limiter = RateLimiter<
    governor::state::NotKeyed,
    governor::state::InMemoryState,
    governor::clock::MonotonicClock,
>;

struct RateLimit {
    limiter: Limiter,
    suppressed: AtomicU64,
}

impl RateLimit {
    fn per_second(lines: u32) -> Self {
        let count = |lines| NonZeroU32::new(lines).unwrap_or(NonZeroU32::MIN);
        let quota = Quota::per_second(count(lines)).allow_burst(count(lines * BURST_SECONDS));
        let limiter = Limiter::direct_with_clock(quota, governor::clock::MonotonicClock);
        Self { limiter, suppressed: AtomicU64::new(0) }
    }

    /// If a line can be logged, returns the number of lines that were suppressed before it.
    fn admit(&self) -> Option<u64> {
        if self.limiter.check().is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}

/// Each kind of line has its own rate limit, so that an outage can't hide an internal error.
pub struct RequestLog {
    metrics: Arc<Metrics>,
    internal: RateLimit,
    failed: RateLimit,
    slow: RateLimit,
    debug: RateLimit,
}

impl RequestLog {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        let [internal, failed, slow, debug] = [10, 10, 1, 100].map(RateLimit::per_second);
        Self { metrics, internal, failed, slow, debug }
    }

    /// Starts to time a request. `route` is a route template or a gRPC method.
    pub fn start<'r>(
        &'r self,
        protocol: Protocol,
        route: &'r str,
        request_id: &Arc<str>,
    ) -> LoggedRequest<'r> {
        let (request_id, started_at) = (Arc::clone(request_id), Instant::now());
        LoggedRequest { log: self, protocol, route, request_id, started_at, has_responded: false }
    }
}

/// Logs the request when it is dropped.
pub struct LoggedRequest<'r> {
    log: &'r RequestLog,
    protocol: Protocol,
    route: &'r str,
    request_id: Arc<str>,
    started_at: Instant,
    has_responded: bool,
}

impl LoggedRequest<'_> {
    /// Without this call, the request is logged as `CANCELLED`.
    pub fn responded(mut self) {
        self.has_responded = true;
    }
}

impl Drop for LoggedRequest<'_> {
    fn drop(&mut self) {
        let (notes, log) = (note(std::mem::take).unwrap_or_default(), self.log);
        let duration = self.started_at.elapsed();
        let is_interactive = notes.operation.is_some_and(|op| INTERACTIVE_OPERATIONS.contains(&op));
        if is_interactive && self.protocol != Protocol::Console {
            log.metrics.interactive_request(self.protocol == Protocol::Grpc, duration);
        }
        let code = notes.code.unwrap_or(if self.has_responded { "OK" } else { "CANCELLED" });
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let waited = |stage: Stage| Some(ms(notes.waits[stage as usize])).filter(|ms| *ms > 0);
        macro_rules! log {
            ($level:ident, $limit:ident, $message:literal) => {
                if let Some(suppressed) = log.$limit.admit() {
                    tracing::event!(
                        Level::$level,
                        request_id = &*self.request_id,
                        caller = notes.caller.as_deref(),
                        source = notes.source.map(tracing::field::display),
                        route = self.route,
                        operation = notes.operation,
                        code,
                        duration_ms = ms(duration),
                        auth_ms = waited(Stage::Auth),
                        catch_up_ms = waited(Stage::CatchUp),
                        commit_ms = waited(Stage::Commit),
                        storage_ms = waited(Stage::Storage),
                        error = notes.server_error.as_deref(),
                        not_logged_before = (suppressed > 0).then_some(suppressed),
                        $message
                    );
                }
            };
        }
        if code == codes::INTERNAL.name {
            log!(ERROR, internal, "request failed");
        } else if notes.server_error.is_some() {
            log!(WARN, failed, "request failed");
        } else if duration >= if is_interactive { SLOW_INTERACTIVE } else { SLOW } {
            log!(WARN, slow, "slow request");
        } else if tracing::enabled!(Level::DEBUG) {
            log!(DEBUG, debug, "request completed");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::testing::assert_metrics;

    #[test]
    fn counts_cancelled_request_under_its_outer_operation() {
        let log = RequestLog::new(Arc::new(Metrics::new()));
        for operations in [["resolve", "list"], ["export", "get"]] {
            let handler = scope(async {
                let _logged = log.start(Protocol::Grpc, "/Method", &"id".into());
                operations.into_iter().for_each(note_operation);
                std::future::pending::<()>().await;
            });
            assert!(handler.now_or_never().is_none());
        }
        assert_metrics(
            &log.metrics,
            &[
                "llm_config_request_duration_seconds_count{protocol=\"grpc\"} 1",
                "llm_config_request_duration_seconds_count{protocol=\"http\"} 0",
            ],
        );
    }

    #[test]
    fn nested_wait_counts_toward_outer_stage() {
        let handler = scope(async {
            let outer = Wait::start(Stage::Auth);
            drop(Wait::start(Stage::Commit));
            std::thread::sleep(Duration::from_millis(1));
            drop(outer);
            note(|notes| (notes.waits.map(|wait| wait.is_zero()), notes.is_waiting))
        });
        assert_eq!(handler.now_or_never(), Some(Some(([false, true, true, true], false))));
    }

    #[test]
    fn rate_limit_allows_a_burst_and_counts_the_rest() {
        let limit = RateLimit::per_second(1);
        assert!((0..BURST_SECONDS).all(|_| limit.admit() == Some(0)));
        let (admitted, reported) = (0..1_000)
            .filter_map(|_| limit.admit())
            .fold((0, 0), |(lines, sum), suppressed| (lines + 1, sum + suppressed));
        assert!(admitted < 100, "{admitted}");
        assert_eq!(admitted + reported + limit.suppressed.into_inner(), 1_000);
    }
}
