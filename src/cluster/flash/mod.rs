//! Keeps the ring's work that waits for the flash tier, so that no link and no other key waits for the disk.
//!
//! | module | waits for |
//! |---|---|
//! | `commands` | a command that this core coordinates: its value, or a write buffer |
//! | `replicas` | a replica to be sent: its value |
//! | `requests` | a peer's fetch: its value. A peer's replica: a write buffer |
//! | `repair` | a value that cannot be read and may not be evicted: the other owners' replicas |
//!
//! All of it is resumed in the turn in which a read or write ends, and times out in the tick. Nothing changes on the wire: other
//! nodes see only that some responses come later.
//!
//! Lives here: the state, and when it is resumed. Not here: the reads (`engine::flash`).

pub(super) mod commands;
pub(super) mod repair;
pub(super) mod replicas;
pub(super) mod requests;

use super::handoff::TICK_MS;
use super::{Turn, coordinator};
use crate::time::Monotonic;

/// The work of one core that waits for its flash tier.
#[derive(Default)]
pub(super) struct Waits {
    pub commands: commands::Waiting,
    replicas: replicas::Postponed,
    pub requests: requests::Postponed,
    repairs: repair::Repairs,
    /// `Engine::flash_progress` at the last resumption, and its time.
    progress: u64,
    resumed_at: Monotonic,
    /// The last key that could not be sent to a node that lacks it.
    pub unreadable_key: Option<Box<[u8]>>,
}

impl Waits {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.replicas.is_empty() && self.requests.is_empty() && self.repairs.is_empty()
    }
}

/// Continues the work whose wait may be over. Called in every turn while something waits.
#[inline(never)]
pub(super) fn resume(turn: &mut Turn<'_>) {
    // Other cores free memory too, which this core's tier does not show.
    requests::resume_replicas(turn);
    let (progress, waits) = (turn.engine.flash_progress(), &mut turn.cluster.flash);
    if progress != waits.progress || turn.at >= waits.resumed_at + TICK_MS {
        (waits.progress, waits.resumed_at) = (progress, turn.at);
        waits.repairs.expire(turn.at);
        resume_reads(turn);
    }
    coordinator::advance_woken(turn);
}

/// Clients go first, because the read table is bounded.
fn resume_reads(turn: &mut Turn<'_>) {
    commands::resume(turn);
    requests::resume_fetches(turn);
    replicas::resume(turn);
}
