//! A node that refuses items which must reach it: items that may not be evicted, or any item while its disk takes no writes.
//!
//! ```text
//!   walk, with such a refusal --> its partitions stay dirty, so a change of the ring is held --> pause --> walk --> ..
//!   walk without one          --> the obstacle has gone
//!   every hint refused        --> pause --> a few hints --> pause --> ..       until one is taken
//! ```
//!
//! Other refused items count as evicted there: see `filling`.
//!
//! Lives here: the obstacle, and the pauses between walks and hints. Not here: the walks (`transfer`), the operator's sentences (`node::ring`).

use crate::time::Monotonic;

/// The reason why a node does not take what this core has for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Its memory is full of items that it may not evict, or too small for a long one.
    Memory,
    /// Its log takes no writes.
    Disk,
    /// It cannot be reached, and this node, which leaves, has the only copies.
    Away,
    /// This node cannot read an item for it from flash, and no other owner has repaired the item.
    Unreadable,
}

/// The refusals of one node since it last took everything.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The reason of the last one.
    last: Option<Obstacle>,
    /// Waiting does not help: the node has said so, or has refused too often.
    is_lasting: bool,
    /// Walks in a row with a refusal.
    walks_count: u32,
    paused_until: Monotonic,
    /// Hints in a row that found the node full.
    hints_count: usize,
    hints_paused_until: Monotonic,
}

impl Refusals {
    pub(super) fn note(&mut self, obstacle: Obstacle, is_lasting: bool) {
        self.last = Some(obstacle);
        self.is_lasting |= is_lasting;
    }

    /// A walk has ended. `is_held`: it has met a refusal.
    pub(super) fn on_walked(&mut self, is_held: bool, at: Monotonic) {
        if !is_held {
            return *self = Self::default();
        }
        self.walks_count += 1;
        self.is_lasting |= self.walks_count >= PASSING_WALKS_MAX;
        if self.is_lasting {
            self.paused_until = at + (PAUSE_MS * u64::from(self.walks_count)).min(PAUSE_MS_MAX);
        }
    }

    /// A hint was answered. Once all `pending_count` hints have found the node full, sending them again would only load both nodes.
    pub(super) fn on_hint_answered(&mut self, is_full: bool, pending_count: usize, at: Monotonic) {
        self.hints_count = if is_full { self.hints_count + 1 } else { 0 };
        self.hints_paused_until = if is_full && self.hints_count >= pending_count { at + PAUSE_MS } else { at };
    }

    pub(super) fn are_hints_paused(&self, at: Monotonic) -> bool {
        at < self.hints_paused_until
    }

    /// Whether the last walk has met a refusal.
    pub(super) fn is_held(&self) -> bool {
        self.walks_count > 0
    }

    /// Whether the next walk waits. Each one sends all items of the dirty partitions again.
    pub(super) fn is_paused(&self, at: Monotonic) -> bool {
        at < self.paused_until
    }

    /// The obstacle, if an operator must remove it.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        self.last.filter(|_| self.is_lasting)
    }
}

/// Walks with refusals that may only mean a busy moment there.
const PASSING_WALKS_MAX: u32 = 3;
/// The pause between hints, in milliseconds. The pause between walks grows by as much with each walk.
const PAUSE_MS: u64 = 250;
/// A held change goes on at most so many milliseconds after its obstacle has gone.
const PAUSE_MS_MAX: u64 = 5000;
