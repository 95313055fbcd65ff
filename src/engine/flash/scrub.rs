//! Reads the cold values that may not be evicted, so that a ring repairs the damaged ones while their other replicas are sound.
//!
//! ```text
//!   a checksum fails on any core, or a week passes --> read each value, slowly --> the keys that fail --> the ring's repair
//! ```
//!
//! Damage seldom comes alone, and clients read only one replica of a key. A pass may miss the stubs that compaction moves meanwhile.
//!
//! Lives here: the passes, and the damaged keys. Not here: the repair (`cluster::flash::repair`).

use std::collections::VecDeque;

use super::ask::Urgency;
use super::cleaning::ColdCursor;
use super::reads::Sequel;
use super::stub::Address;
use crate::engine::Engine;
use crate::engine::store::segment::Location;
use crate::limits::DISK_BLOCK_BYTES;
use crate::time::Timestamp;

/// The scrub of one shard.
#[derive(Default)]
pub(super) struct Scrub {
    /// `None` between two passes.
    cursor: Option<ColdCursor>,
    /// The time since the last pass has ended, or since the start, in milliseconds.
    idle_ms: u64,
    has_run: bool,
    /// `Regions::damage_count` at the beginning of the last pass.
    damage_count: u64,
    /// The bytes that may be read now.
    budget_bytes: i64,
    /// Stored keys.
    damaged: VecDeque<Box<[u8]>>,
}

impl Scrub {
    pub fn has_work(&self) -> bool {
        self.cursor.is_some() || !self.damaged.is_empty()
    }

    pub fn pass_time(&mut self, elapsed_ms: u64) {
        self.idle_ms = self.idle_ms.saturating_add(elapsed_ms);
        self.budget_bytes =
            (self.budget_bytes + elapsed_ms.min(BURST_MS) as i64 * BYTES_PER_MS).min(BURST_MS as i64 * BYTES_PER_MS);
    }

    fn begin_if_due(&mut self, damage_count: u64) {
        let is_urgent = damage_count != self.damage_count && (!self.has_run || self.idle_ms >= PAUSE_MS);
        if self.cursor.is_none() && (is_urgent || self.idle_ms >= PERIOD_MS) {
            (self.cursor, self.damage_count, self.has_run) = (Some(ColdCursor::default()), damage_count, true);
        }
    }
}

impl Engine {
    /// Takes a stored key whose value the scrub has found unreadable.
    pub(crate) fn take_damaged_key(&mut self) -> Option<Box<[u8]>> {
        self.flash.as_mut()?.scrub.damaged.pop_front()
    }

    /// Begins some reads of the scrub.
    pub(super) fn scrub_flash(&mut self, now: Timestamp) {
        let Some(flash) = self.flash.as_deref_mut() else { return };
        if self.options.replication.is_none() || !self.may_refuse {
            // A pass that is left open would keep the core ticking.
            flash.scrub.cursor = None;
            return;
        }
        flash.scrub.begin_if_due(flash.holdings.regions.damage_count());
        for _ in 0..SLICE_RECORDS {
            let Some(flash) = self.flash.as_deref_mut() else { return };
            let (scrub, has_room) = (&mut flash.scrub, flash.reads.has_room(Urgency::Background));
            let Some(cursor) = scrub.cursor.filter(|_| has_room && scrub.budget_bytes > 0 && scrub.damaged.len() < DAMAGED_MAX)
            else {
                return;
            };
            let (location, next) = cursor.step(&self.log);
            (scrub.cursor, scrub.idle_ms) = ((!next.is_at_end(&self.log)).then_some(next), 0);
            location.into_iter().for_each(|location| self.begin_check(location, now));
        }
    }

    fn begin_check(&mut self, location: Location, now: Timestamp) {
        let Some(stub) = self.log.record(location).stub().filter(|_| self.is_precious_queue(self.queue_of(location))) else {
            return;
        };
        let hash = self.hash_at(location);
        let is_live = self.place_of(location, hash).is_some() && !self.is_flushed_or_covered(self.log.record(location));
        let Some(flash) = self.flash.as_deref_mut().filter(|flash| is_live && flash.writes.buffered(&stub).is_none()) else {
            return;
        };
        flash.scrub.budget_bytes -= i64::from(stub.stored_bytes).max(DISK_BLOCK_BYTES as i64);
        flash.reads.begin(stub, None, Urgency::Background, now).sequel.get_or_insert(Sequel::Check(hash));
    }

    /// Takes the result of a read of the scrub.
    pub(super) fn end_check(&mut self, hash: u64, address: Address) {
        let found = self.find_address(hash, address);
        let Some(flash) = self.flash.as_deref_mut() else { return };
        let has_failed = flash.reads.get(address).is_some_and(|read| read.has_failed() && !read.has_timed_out());
        flash.scrub.damaged.extend(found.filter(|_| has_failed).map(|found| self.log.record(found.location).key().into()));
    }
}

/// The speed of one core's pass: 16 MB a second.
const BYTES_PER_MS: i64 = 16_000;
const BURST_MS: u64 = 10;
/// The time between two passes, and the least such time after new damage, in milliseconds.
const PERIOD_MS: u64 = 7 * 24 * PAUSE_MS;
const PAUSE_MS: u64 = 3_600_000;
/// A pass waits while so many keys wait for their repair.
const DAMAGED_MAX: usize = 64;
/// Records that one tick examines at most.
const SLICE_RECORDS: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_begins_after_a_week_or_on_new_damage_but_not_twice_in_an_hour() {
        let mut scrub = Scrub::default();
        let mut begins = |elapsed_ms, damage_count| {
            scrub.pass_time(elapsed_ms);
            scrub.begin_if_due(damage_count);
            scrub.cursor.take().inspect(|_| scrub.idle_ms = 0).is_some()
        };
        assert_eq!(
            [begins(PERIOD_MS - 1, 0), begins(1, 0), begins(PERIOD_MS - 1, 0), begins(1, 0)],
            [false, true, false, true]
        );
        assert_eq!([begins(PAUSE_MS - 1, 1), begins(1, 1), begins(PAUSE_MS, 1)], [false, true, false]);
    }
}
