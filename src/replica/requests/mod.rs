//! Handles writes and linearizable reads on any node.
//!
//! # Batching and retries
//!
//! The node that receives a write encodes the command once and sends it to the leader
//! ([`propose`]), over the network if necessary ([`forward`]). The leader passes writes to its Raft
//! core in batches ([`group`]), and openraft pipelines them. Admission limits the number and size of
//! the writes in flight.
//!
//! Each [`Attempt`](crate::batch::write::Attempt) has one of three outcomes:
//!
//! - *Completed.* The state machine applied or rejected the command. Either result is final.
//! - *Not proposed.* The command was definitely not appended to any log, because there was no
//!   leader, the leader had just stepped down, or the node was at capacity. If another leader could
//!   accept the command, the node waits for one and retries until the deadline.
//! - *Unknown.* The command was sent, but no response arrived. It may be in the log and may still
//!   be committed, so a retry could execute it twice. A command with an idempotency key is retried,
//!   because the state machine returns the original result for a duplicate. Any other command fails
//!   with `OUTCOME_UNKNOWN`.
//!
//! If one attempt has an unknown outcome and a later attempt is rejected, the overall outcome is
//! still *unknown*.
//!
//! After the leader responds to a forwarded write, the forwarding node waits briefly until it has
//! applied the new revision. This lets clients read their own writes from the node they wrote to.
//!
//! Linearizable reads use ReadIndex ([`read`]), and reads that arrive together share a round.

pub(crate) mod forward;
pub(crate) mod group;
pub(crate) mod propose;
pub(crate) mod read;
pub(crate) mod stream;
