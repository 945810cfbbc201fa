//! Proposes writes to the local Raft core.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::WriteResult;
use tokio::sync::oneshot;

use crate::batch::write::{Attempt, Write};
use crate::batch::{Batch, detach_after, run_worker};
use crate::node::Node;
use crate::types::{Proposal, Types};

/// How long a batch can block subsequent batches. Its responses are still delivered after this
/// timeout.
const DETACH_TIMEOUT: Duration = Duration::from_secs(1);

/// Proposes a write to the local Raft core. Dropping the future only cancels the write if it has
/// not reached the core yet.
pub(crate) async fn propose(node: &Arc<Node>, write: Write) -> Attempt {
    let deadline = write.deadline;
    let worker = || run_worker(Arc::clone(node), |node| &node.proposals, propose_batch);
    Attempt::of(node.proposals.submit(write, worker), deadline).await
}

async fn propose_batch(node: Arc<Node>, (writes, reply_to): Batch<Write, Attempt>) {
    let time_ms = node.local.clocks.now_ms();
    let (proposals, permits): (Vec<_>, Vec<_>) = writes
        .into_iter()
        .map(|write| (Proposal { time_ms, command: write.command }, write.admitted))
        .unzip();
    let result = node.raft.client_write_many(proposals).await;
    drop(permits);
    match result {
        Ok(results) => {
            detach_after(tokio::time::sleep(DETACH_TIMEOUT), send_results(results, reply_to)).await
        }
        Err(error) => tracing::warn!(reason = %error, "outcome of Raft proposals is unknown"),
    }
}

/// Delivers the result of each write to its caller.
async fn send_results(
    results: BoxStream<'static, Result<WriteResult<Types>, Fatal<Types>>>,
    reply_to: Vec<oneshot::Sender<Attempt>>,
) {
    // When the core stops, it returns an error for one write and no response for the rest.
    let mut results = results.fuse();
    for reply_to in reply_to {
        let attempt = match results.next().await {
            Some(Ok(Ok(result))) => result.response.map_or(Attempt::Unknown, Attempt::Completed),
            Some(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => Attempt::NO_LEADER,
            Some(Ok(Err(error))) => {
                tracing::warn!(reason = %error, "outcome of Raft proposal is unknown");
                Attempt::Unknown
            }
            // The Raft core has stopped. The cause is logged elsewhere.
            Some(Err(_)) | None => Attempt::Unknown,
        };
        // The caller may have timed out or been canceled.
        drop(reply_to.send(attempt));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use bytes::Bytes;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::batch::Batcher;

    #[tokio::test]
    async fn canceled_queued_write_keeps_its_permits() {
        let slots = Arc::new(Semaphore::new(2));
        let permit = || Arc::clone(&slots).try_acquire_owned().unwrap();
        let permits = Arc::new((permit(), permit()));
        let (command, deadline) = (Bytes::from_static(b"command"), Instant::now());
        let batcher = Batcher::<Write, Attempt>::new(1);
        drop(batcher.submit(Write { command, deadline, admitted: permits }, || async {}));
        assert_eq!(slots.available_permits(), 0);
        batcher.run(|_| async {}).await;
        assert_eq!(slots.available_permits(), 2);
    }

    #[tokio::test]
    async fn outcomes_are_unknown_when_core_stops() {
        let ((first, one), (second, other)) = (oneshot::channel(), oneshot::channel());
        let results = futures::stream::unfold(Some(()), |open| async move {
            open.map(|()| (Err(Fatal::Stopped), None))
        });
        send_results(results.boxed(), vec![first, second]).await;
        assert!(matches!((one.await, other.await), (Ok(Attempt::Unknown), Ok(Attempt::Unknown))));
    }
}
