//! Keeps the ring's work that waits for the flash tier, so that no link and no other key waits for the disk.
//!
//! | module | waits for |
//! |---|---|
//! | `commands` | a command that this core coordinates: its value, or a write buffer |
//! | `replicas` | a replica to be sent: its value |
//! | `requests` | a peer's fetch: its value. A peer's replica: a write buffer |
//! | `repair` | a value that cannot be read and may not be evicted: the other owners' replicas |
//!
//! `resume` continues all of it in the turn in which a read or write ends, and times out in the tick. Nothing changes on the wire: other
//! nodes see only that some responses come later.
//!
//! Lives here: the state. Not here: the reads (`engine::flash`).

pub(super) mod commands;
pub(super) mod repair;
pub(super) mod replicas;
pub(super) mod requests;
pub(super) mod resume;

use crate::time::Monotonic;

/// The work of one core that waits for its flash tier.
#[derive(Default)]
pub(super) struct Waits {
    pub commands: commands::Waiting,
    replicas: replicas::Postponed,
    pub requests: requests::Postponed,
    pub repairs: repair::Repairs,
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
