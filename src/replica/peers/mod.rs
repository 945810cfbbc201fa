//! Per-peer state: addresses, clocks, and last contact times.
//!
//! # Bounded staleness
//!
//! A cached read can set a staleness bound, which requires the result to include every write
//! acknowledged longer ago than the bound. The node serves such reads without contacting its peers,
//! so it must always have an upper bound on the staleness of its state.
//!
//! **On the leader.** Each acknowledged message proves that the follower still recognized this
//! leader when the message was *sent* ([`quorum_contact`]). No other leader can have committed
//! anything before the latest instant confirmed by a quorum. Once the leader has applied all of its
//! committed entries, its state is current as of that instant.
//!
//! **On a follower.** Every message from the leader carries the commit index, the send time, and
//! the time since a quorum last confirmed the leader. A follower that has applied that commit index
//! has every write acknowledged up to that point (`local::Contacts`). A lagging follower remembers
//! the commit index until it has applied it. Its state is then current as of that message, not as
//! of the present. Messages from a new leader prove nothing until the leader has committed an entry
//! in its own term.
//!
//! **Clocks.** Staleness does not depend on wall clocks. The leader expresses the send time in
//! terms of the *follower's* monotonic clock, using a lower bound derived from the follower's last
//! response. Queuing delays and process pauses can therefore make a node overestimate its
//! staleness, but never underestimate it.
//!
//! Wall clocks only serve to compute the time that a majority of members agree on ([`clocks`]). That
//! time is stamped on log entries, and the service uses it for every expiry.

pub(crate) mod addresses;
pub(crate) mod clocks;
pub(crate) mod leader_silence;
pub(crate) mod quorum_contact;
pub(crate) mod voters;
