//! Bounded-staleness reads and resolves from random nodes, mixed with linearizable resolves.

use jepsen_lite::history::{Call, Read};
use rand::Rng as _;

use super::{Worker, Workload};

pub(super) const CLIENTS: u64 = 3;
const KEYS: u64 = 3;
const BOUNDS_MS: [u64; 3] = [300, 1000, 3000];

pub(super) async fn work(mut worker: Worker) {
    while worker.keep_running().await {
        let key = Workload::Staleness.key(format!("s{}", worker.rng.random_range(0..KEYS)));
        let call = if worker.roll() < 30 {
            Call::set(key, worker.unique())
        } else {
            let bound = BOUNDS_MS[worker.rng.random_range(0..BOUNDS_MS.len())];
            let read = Read { max_staleness_ms: Some(bound), ..Read::CACHED };
            let scope = Workload::Staleness.scope();
            match worker.roll() {
                0..50 => Call::get(key, read),
                50..85 => Call::Resolve { scope, read },
                _ => Call::Resolve { scope, read: Read::LINEARIZABLE },
            }
        };
        worker.call(call).await;
    }
}
