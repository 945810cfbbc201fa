//! Runs a single workload against one system and measures the servers' resource usage.
//!
//! In closed-loop mode, each client waits for a response before sending its next request. This
//! hides stalls, because a stalled server also stops the requests that would expose it (coordinated
//! omission). In open-loop mode, requests arrive at a fixed rate and latency is measured from each
//! request's scheduled time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::delivery::Deliveries;
use crate::histogram::{Histogram, Quantiles};
use crate::pace::{Arrivals, Window};
use crate::process;
use crate::system::{Link, NAMESPACE, Reads, Remote, System, Target, choose};
use crate::values::{NUMBERED_BYTES_MIN, numbered, random};

/// With a single shared connection, HTTP/2 flow control would become the bottleneck.
const CLIENTS_PER_CONNECTION: usize = 8;
const PRELOAD_IN_FLIGHT: usize = 64;
/// How long to wait for outstanding responses and watch events after a run.
const DRAIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(10);

/// The client workload.
#[derive(Debug, Clone, Copy, Args, Serialize)]
pub struct Load {
    /// Nodes to send requests to
    #[arg(long, value_enum, default_value_t = Target::All)]
    pub target: Target,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = positive)]
    pub clients: usize,
    /// Percentage of requests that are reads; the rest are writes
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=100))]
    pub reads_percent: u8,
    /// Read consistency
    #[arg(long, value_enum, default_value_t = Reads::Linearizable)]
    pub reads: Reads,
    /// Send a fixed number of requests per second (open loop) [default: as fast as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// Number of watch streams, spread across all nodes
    #[arg(long, value_name = "N", default_value_t = 0, requires = "rate")]
    pub watchers: usize,
}

/// The data set size and run duration.
#[derive(Debug, Clone, Copy, Args, Serialize)]
pub struct Scale {
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u32).range(2..))]
    pub value_bytes: u32,
    /// Number of keys, all written before the run starts
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = positive)]
    pub keys: usize,
    /// Duration of the measurement
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// Warmup time before the measurement starts
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    pub warmup: u32,
    /// Random seed for key selection
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
}

impl Scale {
    pub fn value_bytes(&self) -> usize {
        self.value_bytes as usize
    }
}

pub fn positive(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err("must be a positive integer".to_owned()),
    }
}

/// The result of a run.
#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    /// The number of successful requests in the measurement window.
    pub operations: u64,
    pub ops_per_second: f64,
    pub latency: Quantiles,
    pub read_latency: Quantiles,
    pub write_latency: Quantiles,
    /// Latency from a write's scheduled time until the last watcher received it.
    pub last_watcher: Quantiles,
    /// Total user and system CPU time across all servers, per operation.
    pub server_cpu_us_per_op: Option<f64>,
    /// Total resident memory across all servers at the end of the run.
    pub server_rss_bytes: Option<u64>,
    pub errors: u64,
    pub first_error: Option<String>,
    /// The number of requests still outstanding when the drain timeout expired.
    pub unanswered: u64,
    /// The number of acknowledged writes that at least one watcher didn't receive.
    pub undelivered: u64,
}

impl Outcome {
    pub fn failures(&self) -> u64 {
        self.errors + self.unanswered + self.undelivered
    }
}

#[derive(Debug, Default)]
struct Tally {
    completed: u64,
    reads: Histogram,
    writes: Histogram,
    errors: u64,
    first_error: Option<String>,
}

impl Tally {
    fn outcome(&self, seconds: u32, server_cpu_us: Option<f64>) -> Outcome {
        let mut all = self.reads.clone();
        all += &self.writes;
        #[allow(clippy::cast_precision_loss, reason = "operation counts are far below 2^52")]
        let operations = self.completed as f64;
        Outcome {
            operations: self.completed,
            ops_per_second: operations / f64::from(seconds),
            latency: all.quantiles(),
            read_latency: self.reads.quantiles(),
            write_latency: self.writes.quantiles(),
            server_cpu_us_per_op: server_cpu_us.map(|cpu_us| cpu_us / operations),
            errors: self.errors,
            first_error: self.first_error.clone(),
            ..Outcome::default()
        }
    }
}

struct Client {
    link: Link,
    rng: StdRng,
    load: Load,
    scale: Scale,
    window: Window,
    arrivals: Option<Arc<Arrivals>>,
    deliveries: Option<Arc<Deliveries>>,
    tally: Arc<Mutex<Tally>>,
}

fn lock(tally: &Mutex<Tally>) -> MutexGuard<'_, Tally> {
    tally.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Client {
    async fn run(mut self) {
        while let Some((number, due)) = self.next().await {
            let read = self.rng.random_range(0..100) < self.load.reads_percent;
            let result = if read { self.read().await } else { self.write(number, due).await };
            let now = Instant::now();
            let mut tally = lock(&self.tally);
            tally.completed += u64::from(result.is_ok() && self.window.contains(now));
            // Open-loop runs count requests scheduled in the window. Closed-loop runs count
            // requests completed in it.
            if self.window.contains(if self.arrivals.is_some() { due } else { now }) {
                match result {
                    Ok(()) if read => tally.reads.record(now - due),
                    Ok(()) => tally.writes.record(now - due),
                    Err(error) => {
                        tally.errors += 1;
                        tally.first_error.get_or_insert_with(|| format!("{error:#}"));
                    }
                }
            }
        }
    }

    async fn next(&self) -> Option<(u64, Instant)> {
        match &self.arrivals {
            Some(arrivals) => arrivals.next().await,
            None => Some((0, Instant::now())).filter(|(_, now)| *now < self.window.to),
        }
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        let key = self.rng.random_range(0..self.scale.keys);
        self.link.get(key, self.load.reads).await
    }

    async fn write(&mut self, number: u64, due: Instant) -> anyhow::Result<()> {
        let key = self.rng.random_range(0..self.scale.keys);
        let Some(deliveries) = &self.deliveries else {
            let value = random(&mut self.rng, self.scale.value_bytes());
            return self.link.put(key, value).await;
        };
        let value = numbered(&mut self.rng, self.scale.value_bytes(), number);
        deliveries.sending(number, due);
        self.link.put(key, value).await?;
        deliveries.acknowledged(number);
        Ok(())
    }
}

/// Runs a workload against `nodes`, measuring the resource usage of the processes in `pids`.
pub async fn run(
    system: System,
    nodes: &[Remote],
    load: Load,
    scale: Scale,
    pids: &[i32],
) -> anyhow::Result<Outcome> {
    anyhow::ensure!(
        load.watchers == 0 || scale.value_bytes() >= NUMBERED_BYTES_MIN,
        "--watchers requires --value-bytes of at least {NUMBERED_BYTES_MIN}"
    );
    let links = connect(system, &choose(system, nodes, load.target).await?, load.clients).await?;
    let mut watches = Vec::with_capacity(load.watchers);
    for mut link in connect(system, nodes, load.watchers).await? {
        watches.push(link.watch(NAMESPACE).await?);
    }

    let first = Instant::now();
    let from = first + Duration::from_secs(scale.warmup.into());
    let window = Window { from, to: from + Duration::from_secs(scale.seconds.into()) };
    let tally = Arc::new(Mutex::new(Tally::default()));
    let deliveries = (load.watchers > 0).then(|| Arc::new(Deliveries::new(load.watchers, window)));
    let mut watchers = JoinSet::new();
    for (mut watch, deliveries) in watches.into_iter().zip(deliveries.iter().cycle().cloned()) {
        watchers.spawn(async move {
            // A failed watch shows up as undelivered writes.
            while let Some(Ok(numbers)) = watch.next().await {
                numbers.into_iter().for_each(|number| deliveries.seen(number));
            }
        });
    }
    let total = |rate: u32| u64::from(rate) * u64::from(scale.warmup + scale.seconds);
    let start = |rate| Arrivals::start(first, rate, total(rate), load.clients);
    let arrivals = load.rate.map(start).transpose()?;
    let mut clients = JoinSet::new();
    for (number, link) in (0..).zip(links) {
        let client = Client {
            link,
            rng: StdRng::seed_from_u64(scale.seed.wrapping_add(number)),
            load,
            scale,
            window,
            arrivals: arrivals.clone(),
            deliveries: deliveries.clone(),
            tally: Arc::clone(&tally),
        };
        clients.spawn(client.run());
    }

    tokio::time::sleep_until(window.from.into()).await;
    let before = process::cpu_us(pids)?;
    tokio::time::sleep_until(window.to.into()).await;
    let (after, server_rss_bytes) = (process::cpu_us(pids)?, process::rss_bytes(pids)?);
    let deadline = window.to + DRAIN;
    while tokio::time::timeout_at(deadline.into(), clients.join_next())
        .await
        .is_ok_and(|client| client.is_some())
    {}
    let missing = || deliveries.as_ref().map_or(0, |deliveries| deliveries.missing());
    while missing() > 0 && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }

    let outcome =
        lock(&tally).outcome(scale.seconds, before.zip(after).map(|(from, to)| to - from));
    let completed = outcome.latency.count + outcome.errors;
    let due = |rate| u64::from(rate) * u64::from(scale.seconds);
    Ok(Outcome {
        last_watcher: deliveries.as_ref().map(|all| all.last().quantiles()).unwrap_or_default(),
        server_rss_bytes,
        unanswered: load
            .rate
            .map_or(clients.len() as u64, |rate| due(rate).saturating_sub(completed)),
        undelivered: missing(),
        ..outcome
    })
}

/// Writes every key once.
pub async fn preload(system: System, nodes: &[Remote], scale: Scale) -> anyhow::Result<()> {
    write_in_turn(system, nodes, scale, scale.keys, PRELOAD_IN_FLIGHT).await
}

/// Makes a store old. The concurrency is high, so that this is quick on a distant cluster too.
pub async fn age(
    system: System,
    leader: &Remote,
    scale: Scale,
    writes: usize,
) -> anyhow::Result<()> {
    const IN_FLIGHT: usize = 512;
    write_in_turn(system, std::slice::from_ref(leader), scale, writes, IN_FLIGHT).await
}

/// Writes one key after another, and starts again after the last one.
async fn write_in_turn(
    system: System,
    nodes: &[Remote],
    scale: Scale,
    writes: usize,
    in_flight: usize,
) -> anyhow::Result<()> {
    let links = connect(system, nodes, in_flight).await?;
    stream::iter((0..scale.keys).cycle().take(writes).zip(links.iter().cycle()).map(Ok))
        .try_for_each_concurrent(in_flight, |(key, link)| {
            let mut link = link.clone();
            let value = random(&mut rand::rng(), scale.value_bytes());
            async move { link.put(key, value).await.context("failed to preload keys") }
        })
        .await
}

/// Opens one link per client, spread evenly across the nodes. gRPC links share connections.
async fn connect(system: System, nodes: &[Remote], clients: usize) -> anyhow::Result<Vec<Link>> {
    let shared = clients.div_ceil(CLIENTS_PER_CONNECTION).next_multiple_of(nodes.len().max(1));
    let connections = if system == system.over_http() { clients } else { shared.min(clients) };
    let mut links = Vec::with_capacity(clients);
    for node in nodes.iter().cycle().take(connections) {
        links.push(Link::open(system, node).await?);
    }
    Ok(links.iter().cycle().take(clients).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    const PUT: Load = Load {
        target: Target::All,
        clients: 4,
        reads_percent: 50,
        reads: Reads::Cached,
        rate: None,
        watchers: 0,
    };
    const SCALE: Scale = Scale { value_bytes: 64, keys: 10, seconds: 1, warmup: 0, seed: 1 };

    /// Starts a mock node that delays request number `slow` by `pause` and responds to all others
    /// immediately.
    async fn node(slow: u64, pause: Duration) -> Vec<Remote> {
        let requests = Arc::new(AtomicU64::new(0));
        let handler = move || {
            let number = requests.fetch_add(1, Ordering::Relaxed);
            async move { tokio::time::sleep(if number == slow { pause } else { Duration::ZERO }).await }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Remote::plaintext(listener.local_addr().unwrap());
        let router = axum::Router::new().fallback(handler);
        tokio::spawn(async move { axum::serve(listener, router).await });
        vec![address]
    }

    async fn outcome(nodes: &[Remote], load: Load) -> Outcome {
        run(System::LlmConfigHttp, nodes, load, SCALE, &[]).await.unwrap()
    }

    #[tokio::test]
    async fn closed_loop_counts_reads_and_writes() {
        let result = outcome(&node(u64::MAX, Duration::ZERO).await, PUT).await;
        assert!(result.read_latency.count > 0 && result.write_latency.count > 0, "{result:?}");
        assert_eq!((result.errors, result.unanswered), (0, 0), "{result:?}");
        assert!(result.server_cpu_us_per_op.is_none());
    }

    #[tokio::test]
    async fn open_loop_counts_requests_delayed_by_stall() {
        let stall = Duration::from_millis(300);
        let closed = Load { clients: 1, ..PUT };
        let open = Load { rate: Some(200), ..closed };
        let result = outcome(&node(50, stall).await, open).await;
        assert_eq!(
            (result.latency.count, result.errors, result.unanswered),
            (200, 0, 0),
            "{result:?}"
        );
        // 60 of the 200 requests were scheduled during the stall. A closed loop would have sent
        // only one.
        assert!(result.latency.p99_ms > Some(250.0), "{result:?}");
        let result = outcome(&node(50, stall).await, closed).await;
        // On a busy machine, a closed loop sends so few requests that the stalled one is its p99.
        assert!(result.latency.p99_ms < Some(250.0) || result.latency.count <= 100, "{result:?}");
    }

    #[tokio::test]
    async fn reports_outstanding_requests() {
        let nodes = node(50, 2 * DRAIN).await;
        let result = outcome(&nodes, Load { clients: 1, rate: Some(100), ..PUT }).await;
        assert_eq!((result.latency.count, result.unanswered), (50, 50), "{result:?}");
    }

    #[tokio::test]
    async fn counts_connection_failures_as_errors() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = [Remote::plaintext(listener.local_addr().unwrap())];
        drop(listener);
        let result = outcome(&nodes, Load { rate: Some(100), ..PUT }).await;
        assert_eq!((result.operations, result.errors), (0, 100), "{result:?}");
    }
}
