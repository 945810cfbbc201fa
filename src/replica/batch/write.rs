//! In-flight writes and the results of write attempts.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use llm_config_domain::Applied;
use llm_config_proto::internal as pb;
use llm_config_proto::internal::proposed::refused::Reason;
use llm_config_proto::internal::proposed::{Outcome, Refused, Unknown};
use tokio::sync::OwnedSemaphorePermit;

use crate::error::ProposeError;

/// The admission permits for an in-flight write and its bytes. They are released when the last
/// clone is dropped.
pub(crate) type Admitted = Arc<(OwnedSemaphorePermit, OwnedSemaphorePermit)>;

/// An in-flight write. It holds its permits until its attempt completes, even if the caller has
/// stopped waiting.
pub(crate) struct Write {
    pub(crate) command: Bytes,
    pub(crate) deadline: Instant,
    pub(crate) admitted: Admitted,
}

/// The result of a single write attempt.
#[allow(
    clippy::large_enum_variant,
    reason = "the value is short-lived, and boxing would add an allocation per write"
)]
pub(crate) enum Attempt {
    Completed(Applied),
    /// The write was definitely not appended to any log.
    NotProposed(ProposeError),
    /// The write may have been appended to the log.
    Unknown,
}

impl Attempt {
    pub(crate) const NO_LEADER: Self = Self::NotProposed(ProposeError::NoLeader);

    /// Waits for the result of an attempt. If none arrives by the deadline, the outcome is unknown.
    pub(crate) async fn of(result: impl Future<Output = Option<Self>>, deadline: Instant) -> Self {
        let result = tokio::time::timeout_at(deadline.into(), result).await;
        result.ok().flatten().unwrap_or(Self::Unknown)
    }

    pub(crate) fn from_proto(reply: pb::Proposed) -> Self {
        match reply.outcome {
            Some(Outcome::Applied(applied)) => match Applied::decode(applied) {
                Ok(applied) => Self::Completed(applied),
                Err(error) => {
                    tracing::error!(%error, "failed to decode response from leader");
                    Self::Unknown
                }
            },
            Some(Outcome::Refused(rejected)) => Self::NotProposed(match rejected.reason() {
                Reason::Overloaded => ProposeError::Overloaded,
                Reason::StorageFull => ProposeError::StorageFull(rejected.message),
                Reason::Invalid => ProposeError::Invalid(rejected.message),
                Reason::NotLeader | Reason::Unspecified => ProposeError::NoLeader,
            }),
            Some(Outcome::Unknown(Unknown {})) | None => Self::Unknown,
        }
    }

    pub(crate) fn into_proto(self) -> pb::Proposed {
        let rejection = |reason: Reason, message: String| {
            Outcome::Refused(Refused { reason: reason.into(), message })
        };
        let outcome = match self {
            Self::Completed(applied) => Outcome::Applied(applied.encode()),
            Self::Unknown | Self::NotProposed(ProposeError::OutcomeUnknown) => {
                Outcome::Unknown(Unknown {})
            }
            Self::NotProposed(ProposeError::Overloaded) => {
                rejection(Reason::Overloaded, String::new())
            }
            Self::NotProposed(ProposeError::StorageFull(message)) => {
                rejection(Reason::StorageFull, message)
            }
            Self::NotProposed(ProposeError::Invalid(message)) => {
                rejection(Reason::Invalid, message)
            }
            // These errors are specific to this node, so the write can be retried on another.
            Self::NotProposed(
                ProposeError::NoLeader
                | ProposeError::NotReady
                | ProposeError::Migrating
                | ProposeError::NotFinalized
                | ProposeError::Failed(_),
            ) => rejection(Reason::NotLeader, String::new()),
        };
        pb::Proposed { outcome: Some(outcome) }
    }
}

#[cfg(test)]
mod tests {
    use llm_config_domain::Outcome as Done;

    use super::*;

    fn describe(attempt: Attempt) -> String {
        match attempt {
            Attempt::Completed(applied) => format!("{applied:?}"),
            Attempt::NotProposed(error) => format!("not proposed: {error}"),
            Attempt::Unknown => "unknown".into(),
        }
    }

    #[test]
    fn attempt_round_trips_through_proto() {
        let attempts = || {
            [
                Attempt::Completed(Applied { revision: 7, result: Ok(Done::Done), replayed: true }),
                Attempt::NotProposed(ProposeError::NoLeader),
                Attempt::NotProposed(ProposeError::Overloaded),
                Attempt::NotProposed(ProposeError::StorageFull("node 2 is out of space".into())),
                Attempt::NotProposed(ProposeError::Invalid("key: is empty".into())),
                Attempt::Unknown,
            ]
        };
        for (sent, expected) in attempts().into_iter().zip(attempts()) {
            assert_eq!(describe(Attempt::from_proto(sent.into_proto())), describe(expected));
        }
    }

    #[test]
    fn node_local_errors_are_retryable() {
        for error in [ProposeError::NotReady, ProposeError::Failed("shutting down".into())] {
            let attempt = Attempt::from_proto(Attempt::NotProposed(error).into_proto());
            assert_eq!(describe(attempt), describe(Attempt::NO_LEADER));
        }
    }

    #[test]
    fn undecodable_response_is_unknown_outcome() {
        let unreadable = Some(Outcome::Applied(Bytes::from_static(b"?")));
        for outcome in [unreadable, None] {
            assert_eq!(describe(Attempt::from_proto(pb::Proposed { outcome })), "unknown");
        }
    }
}
