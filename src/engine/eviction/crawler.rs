//! Crawls the index to remove expired and flushed items, and the keys of deleted records, that lie among live items.
//!
//! ```text
//!   keys are counted, a record is deleted, writes are about to be refused,
//!   or clients want the event `expired`                                    --> first step at once --> a step each tick --> pause
//! ```
//!
//! A cache needs no crawl, because it frees such items by segment (`expired`). So a crawl runs only on demand, and not before the
//! earliest expiry.
//!
//! Lives here: the crawl and its pace. Not here: whole segments that have expired (`maintenance`), the counts
//! (`store::key_counts`).
//! The name is that of memcached's LRU crawler.

use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::engine::store::segment::{Location, NEVER_S, expiry_max_of};
use crate::time::{Seconds, Timestamp};

/// The progress of a crawl.
#[derive(Debug, Default)]
pub(in crate::engine) struct Crawl {
    /// The next line of the index, which does not shrink meanwhile.
    line: Option<usize>,
    /// When the last crawl ended.
    ended: Timestamp,
    /// The dead items of one line.
    dead: Vec<Location>,
    /// A crawl begins whenever a key may have expired.
    pub is_continuous: bool,
    /// The separate crawl over segments, for eviction.
    pub(super) segments: super::expired::Lap,
}

impl Crawl {
    pub fn is_under_way(&self) -> bool {
        self.line.is_some()
    }
}

impl Engine {
    /// Starts a crawl if one is due. Returns whether all counted keys are readable now.
    pub(in crate::engine) fn start_crawl(&mut self, now: Timestamp) -> bool {
        if !self.may_have_dead(now) {
            return true;
        }
        let is_small = self.index.count <= FIRST_LINES;
        if !is_small && (self.crawl.is_under_way() || !self.has_crawl_paused(now)) {
            return false;
        }
        self.begin_crawl(now, FIRST_LINES);
        is_small
    }

    /// A key may expire within the second before its stored expiry, which is rounded up.
    fn may_have_dead(&self, now: Timestamp) -> bool {
        self.counts.earliest_s <= now.seconds().0.saturating_add(1)
    }

    pub(in crate::engine) fn has_crawl_paused(&self, now: Timestamp) -> bool {
        now.unix_ms.abs_diff(self.crawl.ended.unix_ms) >= (self.index.count / LINES_PER_MS) as u64
    }

    /// Starts a crawl at the first line, with a first step of `lines` lines.
    pub(in crate::engine) fn begin_crawl(&mut self, now: Timestamp, lines: usize) {
        self.counts.earliest_crawled_s = NEVER_S;
        self.covers.begin_crawl();
        self.crawl_lines(0, lines, now);
    }

    /// Takes a step of the running crawl, or begins a continuous one that is due. False if there is neither.
    pub(in crate::engine) fn continue_crawl(&mut self, now: Timestamp) -> bool {
        match self.crawl.line {
            Some(line) => self.crawl_lines(line, TICK_LINES, now),
            None if self.crawl.is_continuous && self.is_next_crawl_due(now) => self.begin_crawl(now, TICK_LINES),
            None => return false,
        }
        true
    }

    fn is_next_crawl_due(&self, now: Timestamp) -> bool {
        self.may_have_dead(now)
            && self.has_crawl_paused(now)
            && now.unix_ms.abs_diff(self.crawl.ended.unix_ms) >= CONTINUOUS_PAUSE_MS_MIN
    }

    fn crawl_lines(&mut self, first: usize, count: usize, now: Timestamp) {
        let end = self.index.count.min(first + count);
        let mut dead = std::mem::take(&mut self.crawl.dead);
        for line in first..end {
            // The records of a later line load meanwhile.
            self.index.visit_line(line + AHEAD_LINES, |slot| self.log.prefetch(slot.location()));
            let (mut earliest_s, mut survivors) = (self.counts.earliest_crawled_s, Vec::new());
            self.index.visit_line(line, |slot| {
                let record = self.log.record(slot.location());
                if record.has_ended(now) || self.is_flushed_or_covered(record) {
                    dead.push(slot.location());
                } else if !record.is_tombstone() {
                    earliest_s = earliest_s.min(expiry_max_of(record.expiry()));
                    survivors.extend(self.outlived_delete(record));
                }
            });
            self.counts.earliest_crawled_s = earliest_s;
            survivors.into_iter().for_each(|item| self.list_covered(item));
            while let Some(location) = dead.pop() {
                self.remove_dead(location, now.seconds());
            }
        }
        self.crawl.dead = dead;
        self.crawl.line = (end < self.index.count).then_some(end);
        if !self.crawl.is_under_way() {
            (self.counts.earliest_s, self.crawl.ended) = (self.counts.earliest_crawled_s, now);
            self.end_crawled_covers();
        }
    }

    /// Removes the expired or flushed item at a location.
    pub(super) fn remove_dead(&mut self, location: Location, now: Seconds) {
        let hash = self.hash_at(location);
        if let Some(place) = self.place_of(location, hash) {
            self.remove_unreadable(Found { place, location }, hash, now);
        }
    }
}

/// Lines of the first step, about 4,000 keys: a small shard is crawled at once.
const FIRST_LINES: usize = 700;
/// Lines of a step in a tick.
pub(in crate::engine) const TICK_LINES: usize = 32;
/// The distance at which records are prefetched, in lines.
const AHEAD_LINES: usize = 2;
/// The shortest pause between two continuous crawls.
const CONTINUOUS_PAUSE_MS_MIN: u64 = 100;
/// The pause between two crawls is one millisecond per this many lines. Their 600 keys, at a cache miss each, take 6 % of that.
const LINES_PER_MS: usize = 100;
