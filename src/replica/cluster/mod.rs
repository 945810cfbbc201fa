//! Cluster lifecycle: bootstrap, membership changes, and elections.
//!
//! # Overview
//!
//! **Bootstrap** ([`bootstrap`]). Every initial member is configured with the same member list and
//! writes the same first log entry, so the nodes can start in any order. The first leader then
//! proposes the cluster ID. Each node registers its addresses and the ID of its data directory. A
//! node ID is permanently bound to that directory: a voter that loses its disk also loses its
//! voting record, so it must rejoin with a new ID.
//!
//! **Migration** ([`migration`]). A cluster below the base format activates it before any other write.
//!
//! **Membership** ([`membership`]). The leader executes one membership change at a time. A new node
//! joins as a learner and is promoted to voter once it has caught up. A node is marked as removed
//! in the state machine before it leaves the Raft membership. Changes are idempotent: completed
//! steps are skipped, and an interrupted change is completed by the next leader.
//!
//! **Shutdown** ([`safe_stop`]). A voter can delay its shutdown until the quorum no longer needs it.
//!
//! **Leader failover.** There are five cases, from least to most disruptive:
//!
//! - The leader shuts down, or its disk fails. It transfers leadership to the best voter
//!   ([`leader_transfer`]). Writes are delayed by one round trip.
//! - The leader process exits, so connections to its port fail with "connection refused". A
//!   follower that detects this releases the leader lease and starts an election immediately
//!   ([`leader_failure`]).
//! - The leader's machine or network fails. There is no connection error, so followers start an
//!   election after the election timeout.
//! - The leader's heartbeats arrive, but its writes are stuck. It asks another voter to campaign
//!   ([`resign`]).
//! - Disks are slow. A vote only counts once it is durable, so elections are extended to match disk
//!   latency ([`election`]).
//!
//! In every case, the new leader is chosen by a regular Raft election, which begins with a pre-vote
//! unless the old leader asked for it. These optimizations only make the election start sooner.

pub(crate) mod background;
pub(crate) mod bootstrap;
pub(crate) mod caches;
pub(crate) mod clients;
pub(crate) mod comparison;
pub(crate) mod confirmed;
mod discard;
pub(crate) mod election;
pub(crate) mod full_disk;
pub(crate) mod hung_disk;
pub(crate) mod leader_change;
pub(crate) mod leader_failure;
pub(crate) mod leader_transfer;
pub(crate) mod lineage;
pub(crate) mod links;
pub(crate) mod log_retention;
pub(crate) mod lost_files;
pub(crate) mod membership;
pub(crate) mod migration;
pub(crate) mod ping;
pub(crate) mod reports;
pub(crate) mod resign;
pub(crate) mod safe_stop;
mod sweep;
pub(crate) mod upgrade;
mod usage;
