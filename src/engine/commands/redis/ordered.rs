//! Bounds the time, memory and reply of a request to an ordered database, and keeps other scripts away from ordered keys.
//!
//! The thread of such an engine also sends the heartbeats of all Raft groups. So a request has little time, and one that exceeds
//! a bound is aborted. The engine's owner rolls its writes back.
//!
//! Lives here: the bounds, and their check at each command of a script. Not here: the rule for keys
//! (`call::databases::hash_tag`), the rollback (`crate::ordered`).

use crate::call::databases::hash_tag::{self, Home};
use crate::call::scripts::{Step, Timeout};
use crate::call::{Fault, flag};
use crate::engine::Engine;

/// The bounds of the running request.
#[derive(Clone, Copy)]
pub(crate) struct Confinement {
    pub home: Home,
    pub room: Room,
    /// Live bytes of the engine above which the memory is exhausted: a short request can add gigabytes.
    pub live_bytes_max: u64,
    /// Time that its scripts have used so far, and that they may use.
    pub spent_ms: u64,
    pub timeout: Timeout,
    /// The request was aborted.
    pub is_broken: bool,
}

/// The memory that is left for ordered keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Enough,
    /// Requests that add data are refused. A script that has begun to write continues.
    Scarce,
    /// Even a script that has begun to write cannot add data.
    Gone,
}

impl Confinement {
    /// Time for all scripts of one request on the ordered thread.
    pub const TIMEOUT: Timeout = Timeout { ms: 100, is_trial: false };
    /// Longest reply, in bytes: it is kept whole, and may go through the Raft log.
    pub const ANSWER_BYTES_MAX: usize = 64 << 20;

    pub fn new(home: Home, room: Room, live_bytes_max: u64) -> Self {
        Self { home, room, live_bytes_max, spent_ms: 0, timeout: Self::TIMEOUT, is_broken: false }
    }

    pub fn is_out_of_time(&self) -> bool {
        self.spent_ms > self.timeout.ms
    }
}

impl Engine {
    /// Sets the bounds of the next requests, and returns those of the last one.
    pub(crate) fn confine(&mut self, confinement: Option<Confinement>) -> Option<Confinement> {
        std::mem::replace(&mut self.confinement, confinement)
    }

    /// Whether a transaction must be aborted: its reply of `answer_bytes` is too long, or it has exhausted the memory.
    #[inline]
    pub(super) fn is_broken_off(&mut self, answer_bytes: usize) -> bool {
        let Some(confinement) = self.confinement else { return false };
        let is_broken = confinement.is_broken
            || answer_bytes > Confinement::ANSWER_BYTES_MAX
            || self.live_bytes() > confinement.live_bytes_max;
        self.confinement = Some(Confinement { is_broken, ..confinement });
        is_broken
    }

    /// Whether a script may run a command, on a node with ordered databases.
    #[inline(never)]
    pub(super) fn check_step(&self, step: &Step<'_>, database: u8) -> Result<(), Fault> {
        let home = self.confinement.map(|confinement| confinement.home);
        hash_tag::check_step(&self.numbers.ordered, home, database, step).map_err(Fault::Line)?;
        let may_grow = match self.room() {
            Room::Enough => true,
            Room::Scarce => step.must_go_on() || counts_down(step),
            Room::Gone => false,
        };
        if may_grow || step.spec.flags & flag::DENYOOM == 0 { Ok(()) } else { Err(Fault::Full) }
    }

    pub(super) fn room(&self) -> Room {
        match self.confinement {
            None => Room::Enough,
            Some(confinement) if self.live_bytes() > confinement.live_bytes_max => Room::Gone,
            Some(confinement) => confinement.room,
        }
    }
}

/// Whether a command decrements a counter. Scripts that release a reentrant lock or a semaphore begin with such a command.
fn counts_down(step: &Step<'_>) -> bool {
    step.spec.name == "decr" || (step.spec.name == "hincrby" && step.words.last().is_some_and(|word| word.starts_with(b"-")))
}
