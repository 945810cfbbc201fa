//! Waits until this node's state is fresh enough for a read.

use std::time::{Duration, Instant};

use llm_config_domain::Need;
use llm_config_replica::{ReadError, Replay};

use super::{Context, Core};
use crate::error::{Result, ServiceError};
use crate::request::{Consistency, ReadOptions};
use crate::request_log::{Stage, Wait};

/// How long a request waits for a starting node to learn the cluster time. That normally takes one round
/// of pings.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

impl Core {
    /// Returns the cluster time, after waiting for a starting node to check its clock. Fails with
    /// `NOT_READY` if that takes too long, so that the client tries another node.
    pub(crate) async fn settled_now_ms(&self) -> Result<u64> {
        let clock = self.replica.clock();
        if !clock.is_settled() {
            // The box keeps the futures of all other requests small.
            let wait = Box::pin(tokio::time::timeout(CLOCK_TIMEOUT, clock.settled()));
            if wait.await.is_err() {
                return Err(ServiceError::not_ready(
                    "it is starting and has not checked its clock yet",
                ));
            }
        }
        Ok(clock.now_ms())
    }

    /// Authorizes a read and waits until this node meets its freshness requirements. Permissions
    /// are checked again after waiting, since they may have changed.
    pub(crate) async fn fresh(
        &self,
        context: &Context,
        read: &ReadOptions,
        needs: &[Need],
    ) -> Result<()> {
        self.authorize(context, needs).await?;
        let linearizable = read.consistency == Consistency::Linearizable;
        self.metrics.read(linearizable);
        self.await_freshness(context, read).await?;
        if linearizable || read.min_revision.is_some() {
            self.authorize(context, needs).await?;
        }
        Ok(())
    }

    /// Sends clients to another node while this node's state falls behind the cluster's.
    pub(crate) fn check_not_paused(&self) -> Result<()> {
        if self.replica.is_paused() {
            let limit = if self.replica.stats().space.disk_full { "disk" } else { "quota" };
            return Err(ServiceError::not_ready(format!("its {limit} is full; use another node")));
        }
        Ok(())
    }

    /// Waits until this node has applied everything that was committed before the call.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> Result<()> {
        self.check_not_paused()?;
        let _wait = Wait::start(Stage::CatchUp);
        self.replica.linearizable(deadline).await.map_err(read_error)?;
        Ok(())
    }

    /// Catches up before a read that has no consistency option, so that a script sees its own writes.
    /// Without a leader, the read uses the local state.
    pub(crate) async fn try_catch_up(&self, context: &Context) -> Result<()> {
        if self.replica.leader_id().is_some() {
            // Leave time for the read itself.
            let timeout = context.deadline.saturating_duration_since(Instant::now()) / 2;
            drop(self.catch_up(Instant::now() + timeout).await);
        }
        self.check_not_paused()
    }

    /// Waits until the applied state meets the freshness requirements, or returns an error.
    async fn await_freshness(&self, context: &Context, read: &ReadOptions) -> Result<()> {
        self.check_not_paused()?;
        let replica = &self.replica;
        if read.consistency == Consistency::Linearizable {
            self.catch_up(context.deadline).await?;
        } else if replica.replay() == Replay::Running {
            return Err(ServiceError::starting());
        }
        if let Some(revision) = read.min_revision
            && replica.applied_revision() < revision
        {
            let _wait = Wait::start(Stage::CatchUp);
            replica.wait_revision(revision, context.deadline).await.map_err(read_error)?;
        }
        match read.max_staleness_ms {
            Some(limit_ms) if read.consistency == Consistency::Cached => {
                self.check_staleness(limit_ms)
            }
            _ => Ok(()),
        }
    }

    /// Returns an error if this node hasn't recovered yet, since an entry that is missing locally
    /// may exist on other nodes.
    pub(crate) fn check_absence(&self) -> Result<()> {
        if self.replica.recovered() {
            return Ok(());
        }
        let reason = "it has not reached a leader since startup and cannot confirm that the item does not exist";
        Err(ServiceError::NotReady { reason: reason.into() })
    }

    fn check_staleness(&self, limit_ms: u64) -> Result<()> {
        match self.replica.staleness() {
            Some(age) if age.as_millis() <= u128::from(limit_ms) => Ok(()),
            Some(age) => Err(ServiceError::Stale {
                reason: format!(
                    "it may be up to {} ms behind, but max_staleness_ms is {limit_ms}",
                    age.as_millis()
                ),
            }),
            None => Err(ServiceError::Stale {
                reason: "it has not caught up with a leader since startup".into(),
            }),
        }
    }

    /// Waits until the cache has reached `revision`. Storage reads must do this before responding,
    /// or a later cached read could return older data.
    pub(crate) async fn await_published(&self, context: &Context, revision: u64) -> Result<()> {
        if *self.published.borrow() < revision {
            let _wait = Wait::start(Stage::CatchUp);
            let mut published = self.published.clone();
            let reached = published.wait_for(|published| *published >= revision);
            if tokio::time::timeout_at(context.deadline.into(), reached).await.is_err() {
                return Err(ServiceError::overloaded("the cache is catching up"));
            }
        }
        Ok(())
    }
}

fn read_error(error: ReadError) -> ServiceError {
    match error {
        ReadError::NoLeader => ServiceError::NoLeader,
        ReadError::NotReady => ServiceError::starting(),
        // Linearizable reads wait for a log index, so there is no revision to report.
        ReadError::Behind { wanted: 0, .. } => {
            ServiceError::Stale { reason: "timed out waiting to catch up with the leader".into() }
        }
        ReadError::Behind { .. } => ServiceError::Stale { reason: error.to_string() },
        ReadError::Failed(reason) => {
            ServiceError::not_ready(format!("it is shutting down: {reason}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_errors_are_retryable() {
        let errors = [
            ReadError::NoLeader,
            ReadError::NotReady,
            ReadError::Behind { wanted: 9, applied: 3 },
            ReadError::Failed("disk".into()),
        ];
        let codes: Vec<_> = errors.into_iter().map(|error| read_error(error).code()).collect();
        assert_eq!(codes, ["NO_LEADER", "NOT_READY", "STALE", "NOT_READY"]);
    }
}
