//! Manages the memory that the engines of all groups share.
//!
//! A follower must apply everything that is committed, so the arena refuses nothing. Its limit is above the need while engines
//! execute, and below it during their maintenance. Leaders enforce the bound: they refuse to add data while a host of their
//! group is full.
//!
//! Lives here: the arena, its two limits, and when a node is full. Not here: the refusal (`request`), compaction (`engine`).

use std::sync::Arc;

use crate::arena::Arena;
use crate::engine::{Engine, Room};
use crate::limits;
use crate::ordered::GROUPS_COUNT;

pub(in crate::ordered) struct Memory {
    pub arena: Arc<Arena>,
    /// `--ordered_memory`.
    pub room_bytes: usize,
    /// The bytes of the items of all groups: measured at the last tick, and adjusted by the requests since.
    pub live_bytes: usize,
    /// `live_bytes` at the last tick.
    ticked_bytes: usize,
    /// Bytes by which the entries since the last tick are longer than their requests.
    amplified_bytes: usize,
}

impl Memory {
    pub fn new(room_bytes: usize) -> std::io::Result<Self> {
        let arena = Arena::new(2 * room_bytes + OPEN_BYTES, ceiling_bytes(room_bytes), GROUPS_COUNT.into())?;
        Ok(Self { arena, room_bytes, live_bytes: 0, ticked_bytes: 0, amplified_bytes: 0 })
    }

    pub fn is_full(&self) -> bool {
        self.live_bytes >= full_bytes(self.room_bytes)
    }

    /// Returns how much room a leader has left. `is_full`: some host of its group is full.
    pub fn room(&self, is_full: bool) -> Room {
        match () {
            () if self.live_bytes >= self.room_bytes => Room::Gone,
            () if is_full || self.is_full() => Room::Scarce,
            () => Room::Enough,
        }
    }

    /// Returns the bytes that one request may add: the free memory, plus a margin for a write that repacks its value.
    pub fn spare_bytes(&self) -> usize {
        self.room_bytes.saturating_sub(self.live_bytes) + OVERDRAFT_BYTES
    }

    /// Notes that a request changed its engine's live bytes from `before` to `after`. One turn may execute thousands of requests.
    pub fn note_items(&mut self, before: u64, after: u64) {
        self.live_bytes = (self.live_bytes + after as usize).saturating_sub(before as usize);
    }

    /// Notes that a request added `bytes` more than its own length to an entry, as `COPY` and `SETRANGE` do.
    pub fn note_amplified(&mut self, bytes: usize) {
        self.amplified_bytes += bytes;
    }

    /// Whether a leader with this many uncommitted bytes accepts another request. Only busy groups wait for the others.
    pub fn admits(&self, uncommitted_bytes: usize) -> bool {
        // All leaders fill the same memory, and each learns of the others' items only at a tick.
        if self.live_bytes > self.ticked_bytes + (self.room_bytes / TICK_GROWTH_PART).max(OVERDRAFT_BYTES) {
            return false;
        }
        let is_spent = self.amplified_bytes > UNCOMMITTED_BYTES_MAX;
        uncommitted_bytes <= if is_spent { UNCOMMITTED_BYTES_FREE } else { UNCOMMITTED_BYTES_MAX }
    }

    /// Raises the arena's limit so that this many bytes of requests or records fit, in whatever form they are stored.
    pub fn reserve(&self, bytes: usize) {
        let needed_bytes = self.arena.used_bytes() + GROWTH_FACTOR * bytes + OPEN_BYTES;
        if needed_bytes > self.arena.limit_bytes() {
            self.arena.set_limit(needed_bytes.min(self.arena.ceiling_bytes()));
        }
    }

    /// Runs the engines' maintenance under the lower limit. `tidy` returns their live bytes. The limit does not fall while
    /// there is a long request, whose engine is on another thread.
    pub fn tidy(&mut self, long_requests_count: usize, tidy: impl FnOnce() -> usize) {
        let least_bytes = if long_requests_count > 0 { self.arena.limit_bytes() } else { 0 };
        let tight_bytes = self.room_bytes.max(self.live_bytes / 4 * 5) + OPEN_BYTES;
        self.arena.set_limit(least_bytes.max(tight_bytes));
        (self.live_bytes, self.amplified_bytes) = (tidy(), 0);
        self.ticked_bytes = self.live_bytes;
        self.arena.set_limit(least_bytes.max(tight_bytes + self.room_bytes));
    }
}

/// Returns the bytes of items at which a node with this `--ordered_memory` refuses to add data.
pub(crate) fn full_bytes(room_bytes: usize) -> usize {
    room_bytes / 5 * 4
}

/// Returns the address space that the groups map with this `--ordered_memory`.
pub(crate) fn address_bytes(room_bytes: usize) -> usize {
    Engine::address_bytes(ceiling_bytes(room_bytes), usize::from(GROUPS_COUNT) + SPARE_ENGINES_COUNT)
}

fn ceiling_bytes(room_bytes: usize) -> usize {
    16 * (room_bytes + OPEN_BYTES)
}

/// A group that is rebuilt or rolled back has up to three engines for a moment. The other two are for long requests, and a margin for
/// threads that start later.
const SPARE_ENGINES_COUNT: usize = 4;
/// Three open segments for each engine.
const OPEN_BYTES: usize = 3 * GROUPS_COUNT as usize * limits::SEGMENT_BYTES_MIN;
/// See [`Memory::spare_bytes`].
const OVERDRAFT_BYTES: usize = 1 << 20;
/// Between two ticks, the leaders of one node may fill `--ordered_memory` divided by this number.
const TICK_GROWTH_PART: usize = 16;
/// Requests wait beyond this many bytes, either of one group's uncommitted entries or of all groups' amplification in one tick
/// (320 MB a second).
const UNCOMMITTED_BYTES_MAX: usize = 8 << 20;
/// Uncommitted entries that any group may have, in bytes.
const UNCOMMITTED_BYTES_FREE: usize = 64 << 10;
/// A structure in memory is at most this many times as large as its records.
const GROWTH_FACTOR: usize = 8;
