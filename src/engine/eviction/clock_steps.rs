//! Moves the expiry of strings with a step of the system's clock, so that they keep their remaining life, as in memcached.
//!
//! Redis clients expect their deadlines to stay. So collections are left alone, and so are strings that end within a second.
//!
//! Lives here: the walk. Not here: noticing a step (`runtime::os::clock`), the nodes of a ring (`node::ring::clock_steps`).

use crate::command::Typing;
use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::time::{Expiry, Seconds, Timestamp};

impl Engine {
    /// Whether the wall clock has had this offset from the monotonic clock since the last `follow_clock`.
    #[inline(always)]
    pub(crate) fn has_clock_offset(&self, offset_ms: i64) -> bool {
        self.clock_offset_ms == offset_ms
    }

    /// Takes the wall clock's new offset; 0 stands for none. It must precede every other call with the new time. O(items) after a step.
    pub(crate) fn follow_clock(&mut self, offset_ms: i64, now: Timestamp) {
        let before_ms = std::mem::replace(&mut self.clock_offset_ms, offset_ms);
        let step_ms = offset_ms.saturating_sub(before_ms);
        if before_ms != 0 && offset_ms != 0 && step_ms.unsigned_abs() > STEP_MS_MAX && self.options.replication.is_none() {
            self.planned = self.planned.map(|at| Timestamp { unix_ms: at.unix_ms.saturating_add_signed(step_ms) });
            self.shift_expiries(step_ms.saturating_add(500).div_euclid(1000), now.seconds());
        }
    }

    fn shift_expiries(&mut self, step_s: i64, now: Seconds) {
        let mut locations = Vec::new();
        for line in 0..self.index.count {
            self.index.visit_line(line, |slot| {
                let record = self.log.record(slot.location());
                let is_gone = record.is_tombstone() || self.is_flushed_or_covered(record);
                if !is_gone && record.expiry() != Expiry::NEVER && record.typing() == Typing::default() {
                    locations.push(slot.location());
                }
            });
            while let Some(location) = locations.pop() {
                let end_s = i64::from(self.log.record(location).expiry().0).saturating_add(step_s);
                if let Some(place) = self.place_of(location, self.hash_at(location)) {
                    self.set_expiry(Found { place, location }, Expiry(end_s.clamp(1, u32::MAX.into()) as u32), now);
                }
            }
        }
    }
}

/// The largest step that moves no expiry, in milliseconds. memcached's own clock is no more exact.
const STEP_MS_MAX: u64 = 1000;
