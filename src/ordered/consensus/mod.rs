//! Raft for the ordered keyspace, on the `raft` crate.
//!
//! Lives here: groups, elections, membership, the log, snapshots and messages. Not here: the effect of an entry (`state_machine`), the
//! requests of this node's clients (`client`).

pub(super) mod codec;
mod compaction;
pub(super) mod elections;
pub(super) mod group;
pub(super) mod host;
pub(super) mod jobs;
mod leader;
mod lending;
mod loading;
mod log;
pub(super) mod membership;
pub(super) mod peers;
pub(super) mod prefetch;
mod snapshot_transfer;
mod thrifty;
pub(super) mod wal;
pub(super) mod wire;
