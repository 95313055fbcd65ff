//! Runs the engine's background work in short ticks, so that stores need not wait for it.
//!
//! ```text
//!   tick:  grow or shrink the index, free a piece of a removed structure, purge hashes, invalidate expired tracked keys,
//!          take a step of the crawl and of `expired`; then
//!          continue the running drain
//!          else once a second: sweep the segments for expired ones, and drain them
//!          else give memory back to other cores    (node over its limit, or a core in need, and this one is above its share)
//!          else keep a few segments free           (only when the arena has none)
//!          else compact segments that are nearly dead, or half dead while nothing is written
//! ```
//!
//! Lives here: `tick`, the walk over all items, resizing the index. Not here: whether memory is short (`reclaim`), draining a
//! segment (`eviction`).

use super::Reason;
use crate::engine::store::index::Slot;
use crate::engine::store::segment::Extent;
use crate::engine::{Cursor, Engine};
use crate::key::Key;
use crate::time::Timestamp;

/// The progress of the sweep for expired segments.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct Sweep {
    second: u32,
    next: usize,
}

impl Sweep {
    /// The second in which the next sweep begins.
    pub fn next_second(&self) -> u32 {
        self.second.saturating_add(1)
    }
}

impl Engine {
    pub(in crate::engine) fn upkeep(&mut self, now: Timestamp, budget: u32) -> bool {
        if now != self.now {
            self.advance(now);
        }
        self.long_answer.forget();
        self.feed_index();
        let has_more = self.shrink_index(now)
            | self.log.leaving.shed()
            | (!self.fields.is_empty() && self.expire_fields(now))
            | self.listeners.expire_reads(now)
            | self.continue_crawl(now)
            | self.continue_expired(now.seconds())
            | self.sweep_covers(now)
            | self.free_ahead(now, budget)
            | (self.has_flash() && self.tick_flash(now));
        if self.may_refuse {
            self.note_kept();
            self.note_dead();
        }
        has_more || self.is_sweeping()
    }

    /// Checks some extents for expiry; all are checked once a second. Returns false when this second's sweep is over.
    pub(in crate::engine) fn sweep(&mut self, now: Timestamp) -> bool {
        let seconds = now.seconds();
        if !self.is_sweeping() {
            if self.sweep.second == seconds.0 {
                return false;
            }
            self.sweep = Sweep { second: seconds.0, next: 0 };
            self.publish_rank();
            if self.is_near_refusal() {
                self.start_crawl(now);
            }
        }
        let end = self.log.extents_end().min(self.sweep.next + SWEEP_EXTENTS);
        while self.sweep.next < end && self.drain.is_none() {
            let id = self.sweep.next;
            self.sweep.next += 1;
            if self.is_expired(id, seconds) {
                self.start(id as u32, Reason::Expired);
            } else if self.may_refuse
                && let Some(location) = self.log.extent_if(id).and_then(Extent::value_record)
                && self.log.record(location).unreadable(seconds, self.fence)
            {
                // No eviction will reach this long value.
                self.remove_dead(location, seconds);
            }
        }
        true
    }

    pub(super) fn is_sweeping(&self) -> bool {
        self.sweep.next < self.log.extents_end()
    }

    /// Restarts the sweep after a flush if writes may be refused, so that the flushed memory is not held until the next second.
    pub(in crate::engine) fn sweep_again(&mut self) {
        if self.may_refuse {
            self.sweep.next = 0;
            self.note_dead();
        }
    }

    /// Splits lines while there are too many items for them.
    pub(in crate::engine) fn grow_index(&mut self) {
        for _ in 0..SPLITS_MAX {
            if !self.index.crowded() || !self.split_line() {
                return;
            }
        }
    }

    /// Merges some lines if there are far too many. Not during a walk, which would miss items that move behind its cursor.
    fn shrink_index(&mut self, now: Timestamp) -> bool {
        let walked = self.walked.is_some_and(|at| now.unix_ms.saturating_sub(at.unix_ms) < WALK_PAUSE_MS);
        let may_shrink = !(walked || self.crawl.is_under_way() || self.is_presized());
        may_shrink && (0..MERGES_MAX).all(|_| self.index.is_sparse() && self.merge_line())
    }

    pub(in crate::engine) fn merge_line(&mut self) -> bool {
        let (log, index) = (&self.log, &mut self.index);
        let hasher = index.hasher();
        index.shrink(|location| hasher.hash(&Key::new(log.record(location).key())))
    }

    pub(in crate::engine) fn split_line(&mut self) -> bool {
        let (log, index) = (&self.log, &mut self.index);
        let hasher = index.hasher();
        index.grow(|location| hasher.hash(&Key::new(log.record(location).key())))
    }

    pub(in crate::engine) fn walk_lines(
        &mut self,
        cursor: Cursor,
        now: Timestamp,
        budget: u32,
        visit: &mut dyn FnMut(&Self, Slot),
    ) -> Option<Cursor> {
        if now != self.now {
            self.advance(now);
        }
        // The low half is the line, the high half the count of merges: after a merge, items may have moved behind the cursor.
        let same = (cursor.0 >> 32) as u32 == self.index.merges;
        let mut line = if same { cursor.0 as u32 as usize } else { 0 };
        self.walked = Some(now);
        let mut visited = 0;
        while visited < budget.max(1) {
            self.index.visit_line(line + WALK_AHEAD_LINES, |slot: Slot| self.log.prefetch(slot.location()));
            let there = self.index.visit_line(line, |slot: Slot| {
                visited += 1;
                visit(self, slot);
            });
            if !there {
                return None;
            }
            line += 1;
            visited += 1;
        }
        Some(Cursor(u64::from(self.index.merges) << 32 | line as u64))
    }
}

/// Lines by which a walk prefetches its items, which lie anywhere in memory: about 20 items.
const WALK_AHEAD_LINES: usize = 4;
/// Extents checked in one tick: about 100 ns.
const SWEEP_EXTENTS: usize = 64;
/// Lines merged in one tick: about 200 ns each.
const MERGES_MAX: usize = 16;
/// How long after a walk's last step the index does not shrink, in milliseconds. A walk that pauses longer starts again.
const WALK_PAUSE_MS: u64 = 60_000;
/// Lines split after one insertion or in one tick: about 100 ns each.
const SPLITS_MAX: usize = 4;
