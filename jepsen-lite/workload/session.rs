//! Clients that read from random nodes, passing the highest revision they have seen as the minimum.

use jepsen_lite::history::{Call, Read};
use rand::Rng as _;

use super::{Worker, Workload};

pub(super) const CLIENTS: u64 = 3;
const KEYS: u64 = 6;
const CALLS_PER_SESSION: u64 = 200;

pub(super) async fn work(mut worker: Worker) {
    let (mut calls, mut seen) = (0u64, 0u64);
    while worker.keep_running().await {
        if calls.is_multiple_of(CALLS_PER_SESSION) {
            worker.client.begin_session();
            seen = 0;
        }
        calls += 1;
        let key = Workload::Session.key(format!("s{}", worker.rng.random_range(0..KEYS)));
        let call = match worker.roll() {
            0..30 => {
                let (value, request) = (worker.unique(), worker.request());
                Call::Set { key, value, expected_version: None, idempotency_key: Some(request) }
            }
            30..40 => Call::List { scope: Workload::Session.scope(), read: at_least(seen) },
            40..70 => Call::Resolve { scope: Workload::Session.scope(), read: at_least(seen) },
            _ => Call::get(key, at_least(seen)),
        };
        let revision = worker.call(call).await.and_then(|operation| operation.revision);
        seen = seen.max(revision.unwrap_or(0));
    }
}

fn at_least(revision: u64) -> Read {
    Read { min_revision: Some(revision), ..Read::CACHED }
}
