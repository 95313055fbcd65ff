//! Removes the expired items of segments that also hold live ones, so that a full shard frees those first.
//!
//! ```text
//!   a victim is needed --> a lap over the extents begins, at most once a second --> a step before each victim and in each tick
//!
//!   a segment that is due:   | live | expired | live | expired |  -->  | live |  dead  | live |  dead  |  --> compaction
//! ```
//!
//! A segment is first due at its earliest expiry, and then whenever about an eighth of its bytes has expired. So it is read about
//! ten times in its life, and never while memory is not short.
//!
//! Lives here: that lap. Not here: segments that have wholly expired (`maintenance`), exact counts of keys (`crawler`).

use crate::engine::Engine;
use crate::engine::store::segment::{Extent, Location, NEVER_S, State, expiry_max_of};
use crate::time::Seconds;

/// The progress of a lap.
#[derive(Debug, Default)]
pub(super) struct Lap {
    began: Seconds,
    /// The extent to check next; `None` between two laps.
    next: Option<usize>,
    scan: Option<Scan>,
}

/// A segment that is being read.
#[derive(Debug)]
struct Scan {
    id: u32,
    birth: u32,
    offset: u32,
    all_bytes: usize,
    /// The expiring items that stay, by the logarithm of their remaining seconds.
    classes: [Class; u32::BITS as usize],
}

#[derive(Clone, Copy, Debug)]
struct Class {
    bytes: usize,
    earliest_s: u32,
}

impl Engine {
    /// Removes the expired items of up to one segment, and starts a compaction if one is worthwhile. False if that frees no memory,
    /// so that a victim is needed.
    pub(super) fn free_expired(&mut self, now: Seconds) -> bool {
        if self.crawl.segments.next.is_none() && self.crawl.segments.began != now {
            (self.crawl.segments.began, self.crawl.segments.next) = (now, Some(0));
        }
        let values_bytes = self.log.values_bytes();
        self.step_expired(usize::MAX, now);
        self.log.values_bytes() < values_bytes || self.compact()
    }

    /// Takes a tick's step. False if no lap is under way.
    #[inline]
    pub(super) fn continue_expired(&mut self, now: Seconds) -> bool {
        self.crawl.segments.next.is_some() && {
            self.step_expired(TICK_RECORDS, now);
            true
        }
    }

    fn step_expired(&mut self, records_max: usize, now: Seconds) {
        let Some(mut scan) = self.crawl.segments.scan.take().or_else(|| self.next_scan(now)) else { return };
        if self.log.extent_if(scan.id as usize).is_none_or(|extent| extent.birth != scan.birth) {
            return;
        }
        for _ in 0..records_max {
            let Some((location, next)) = self.log.next_record(scan.id, scan.offset) else {
                let extent = self.log.extent_mut(scan.id);
                extent.scan_at_s = extent.scan_at_s.min(scan.next_second());
                return;
            };
            scan.offset = next;
            self.scan_record(&mut scan, location, now);
        }
        self.crawl.segments.scan = Some(scan);
    }

    /// Begins to read the next segment that is due, if one is near.
    fn next_scan(&mut self, now: Seconds) -> Option<Scan> {
        let first = self.crawl.segments.next?;
        let end = self.log.extents_end().min(first + STEP_EXTENTS);
        let is_due = |extent: &Extent| extent.scan_at_s <= now.0 && extent.state != State::Draining;
        let id = (first..end).find(|&id| self.log.extent_if(id).is_some_and(is_due));
        self.crawl.segments.next = id.map(|id| id + 1).or((end < self.log.extents_end()).then_some(end));
        let id = id? as u32;
        let extent = self.log.extent_mut(id);
        // Writes during the scan lower it again.
        extent.scan_at_s = NEVER_S;
        let classes = [Class { bytes: 0, earliest_s: NEVER_S }; _];
        Some(Scan { id, birth: extent.birth, offset: 0, all_bytes: 0, classes })
    }

    /// Removes an expired item, or counts one that stays. Dead records count as live, which only brings the next scan forward.
    fn scan_record(&mut self, scan: &mut Scan, location: Location, now: Seconds) {
        let record = self.log.record(location);
        if record.unreadable(now, self.fence) {
            return self.remove_dead(location, now);
        }
        // The extent that a dead record names is gone.
        if record.is_extended() && self.place_of(location, self.hash_at(location)).is_none() {
            return;
        }
        let (bytes, expiry_s) = (self.footprint_bytes(location), expiry_max_of(record.expiry()));
        scan.all_bytes += bytes;
        if expiry_s != NEVER_S {
            let class = &mut scan.classes[expiry_s.saturating_sub(now.0).max(1).ilog2() as usize];
            *class = Class { bytes: class.bytes + bytes, earliest_s: class.earliest_s.min(expiry_s) };
        }
    }
}

impl Scan {
    /// The second in which the class begins to expire that completes an eighth of the bytes, or else the last class.
    fn next_second(&self) -> u32 {
        let (mut bytes, mut second) = (0, NEVER_S);
        for class in self.classes.iter().filter(|class| class.bytes > 0) {
            (bytes, second) = (bytes + class.bytes, class.earliest_s);
            if bytes >= self.all_bytes / EXPIRED_PART {
                break;
            }
        }
        second
    }
}

/// Compaction ignores a segment with fewer dead bytes than one part in this many.
const EXPIRED_PART: usize = 8;
/// Extents checked in one step: a few microseconds.
const STEP_EXTENTS: usize = 1024;
/// Records read in one tick.
const TICK_RECORDS: usize = 256;
