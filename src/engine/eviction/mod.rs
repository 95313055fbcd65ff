//! Chooses the items to evict when memory is needed, and drains their segments.
//!
//! ```text
//!   new item --> small queue --(used again)-------> main queue --(counter > 0: back to the end, counter - 1)--+
//!                    |                                  ^  |                                                  |
//!                    +--> evicted, a ghost stays        |  +--> evicted, a ghost stays                        |
//!   key with a ghost -----------------------------------+<----------------------------------------------------+
//! ```
//!
//! ```text
//!   draining a segment:   | kept | dead | evicted | kept | not examined yet |       in slices, or at once when a store waits
//!                           v                       v
//!                        copied to the open segment of its queue and group
//! ```
//!
//! Memory comes first from expired items (`expired`) and mostly dead segments (`store::compaction`), then from the queue whose oldest
//! extent is more overdue (`queue_size`). Only a use, or a ghost, takes an item to main, so items that are never used leave in the
//! order of their arrival.
//!
//! A store fails only if its item cannot fit. While it waits for memory, every second segment raises the number of uses that a
//! record needs to stay, and after six, whole segments are evicted. So one call drains a few segments at most.
//!
//! A long value lies outside its record, the head, and has its own position in the queue: evicting large items first would lose
//! the popular ones. A segment that holds almost only heads moves to the end unchanged, because draining it would evict hundreds
//! of values. A head that is moved keeps its counter until the value itself is examined.
//!
//! An item that expires in main, or in small after a use, also leaves a ghost: when it is stored again, it starts in main, which
//! saves 1 to 2 % of the misses. Once main seems stale, the counters of reinserted items are reset to 0, so that formerly popular
//! items leave after one lap.
//!
//! With a flash tier, an unused item is spilled instead of evicted: see `flash::spill`.
//!
//! Submodules: `reclaim` decides how much memory to free, `maintenance` runs the background work, and `crawler` removes single
//! expired items. `queue_size` sizes the two queues, and `rebalance` moves memory between shards. `noeviction` protects `keep`
//! databases and spills their values, `volatile` evicts only items with an expiry, and `fields` frees the expired fields of hashes.
//! `examined` lists the outcomes for the replicas of a ring, and `clock_steps` moves expiries when the system's clock jumps.
//!
//! Lives here: choosing victims, draining. Not here: whether memory is short (`reclaim`), the queues (`store::segment`).
//! The policy is S3-FIFO (SOSP'23), applied to segments; grouping by TTL follows Segcache (NSDI'21).

mod clock_steps;
pub(super) mod crawler;
pub(super) mod examined;
mod expired;
pub(super) mod fields;
pub(super) mod maintenance;
mod noeviction;
pub(super) mod queue_size;
pub(super) mod rebalance;
pub(super) mod reclaim;
#[cfg(test)]
mod tests;
pub(super) mod volatile;

use self::queue_size::QueueSize;
use super::Engine;
use super::commands::memcached::Found;
use super::flash::Readiness;
use super::store::index::{Ghost, IndexPlace, Slot};
use super::store::segment::{self, Location, Queue};
use crate::key::Key;
use crate::time::{Expiry, Seconds, Timestamp};

/// A segment being emptied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Drain {
    id: u32,
    /// Offset after the last record that was examined.
    offset: u32,
    pub reason: Reason,
}

/// Why a segment is drained, which decides whether its readable items stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// Nothing in it is readable any more.
    Expired,
    /// It is mostly dead: all live items are moved.
    Compaction,
    /// It is the oldest of its queue: items that were used stay.
    Eviction,
    /// Like `Eviction`, but used items are evicted too, so that memory is certain to be freed.
    Purge,
}

/// The queues from which victims are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supply {
    Usual,
    /// The queue of `keep` databases, whose values can only be spilled.
    Kept,
}

impl Engine {
    /// Continues the running drain, or starts on a new victim, until its memory is freed or `is_enough` holds. Returns false if
    /// there is no victim.
    pub(super) fn free_one(&mut self, supply: Supply, now: Seconds, mut is_enough: impl FnMut(&mut Self) -> bool) -> bool {
        if self.drain.is_none() && !self.choose(supply, now) {
            return false;
        }
        // With a flash tier, purging a compacted cold segment would evict stubs that have room.
        if self.drains_count >= DRAINS_BEFORE_PURGE
            && let Some(drain) = self.drain.as_mut().filter(|drain| self.flash.is_none() || drain.reason == Reason::Eviction)
        {
            drain.reason = Reason::Purge;
        }
        let is_draining = self.drain.is_some();
        while self.drain.is_some() && !is_enough(self) {
            self.drain_slice(SLICE, now);
        }
        self.drains_count += u32::from(is_draining);
        true
    }

    /// Returns to normal eviction after memory was freed: used items stay again.
    pub(super) fn end_purge(&mut self) {
        self.drains_count = 0;
        if let Some(drain) = &mut self.drain
            && drain.reason == Reason::Purge
        {
            drain.reason = Reason::Eviction;
        }
    }

    /// Frees a segment or some long values without evicting a readable item. Returns false if there are none; that takes O(1),
    /// except for one sweep of all extents each second.
    pub(super) fn free_dead(&mut self, now: Timestamp) -> bool {
        let values_bytes = self.log.values_bytes();
        while self.drain.is_none() && self.sweep(now) {
            if self.log.values_bytes() < values_bytes {
                return true;
            }
        }
        if self.drain.is_none() && !self.compact() {
            return false;
        }
        while self.drain.is_some() {
            self.drain_slice(SLICE, now.seconds());
        }
        true
    }

    /// Starts to compact a segment with many dead bytes. False if there is none.
    pub(super) fn compact(&mut self) -> bool {
        self.log.sparsest(self.log.free_count() == 0).map(|id| self.start(id, Reason::Compaction)).is_some()
    }

    /// Whether the extent of this number is a segment in which nothing is readable.
    pub(super) fn is_expired(&self, id: usize, now: Seconds) -> bool {
        self.log.extent_if(id).is_some_and(|extent| {
            extent.value_record().is_none()
                && extent.state != segment::State::Draining
                && extent.used_bytes > 0
                && (extent.expiry_max_s <= now.0 || extent.version_max < self.fence)
        })
    }

    /// Begins to drain a segment.
    pub(super) fn start(&mut self, id: u32, reason: Reason) {
        debug_assert!(self.drain.is_none());
        self.log.start_draining(id);
        self.drain = Some(Drain { id, offset: 0, reason });
    }

    /// Puts the segment that is being drained back into its queue.
    pub(super) fn stop_drain(&mut self) {
        if let Some(drain) = self.drain.take() {
            self.log.stop_draining(drain.id);
        }
    }

    /// Picks the next victim and starts to drain it; a long value is evicted at once. False if there is no victim, or if it must
    /// wait for the flash tier.
    pub(super) fn choose(&mut self, supply: Supply, now: Seconds) -> bool {
        if self.free_expired(now) {
            return true;
        }
        for _ in 0..VALUES_PASSED_MAX {
            let Some(id) = self.next_victim(supply).filter(|id| self.may_examine(*id)) else { return false };
            self.note_victim(id);
            let extent = self.log.extent(id);
            let (queue, is_sealed) = (extent.queue, extent.state == segment::State::Sealed);
            match extent.value_record() {
                // Draining would gain nothing: its records are evicted with their long values.
                None if extent.is_of_heads() && is_sealed && !queue.is_cold() => self.log.pass(id, queue.warm()),
                None if is_sealed && self.spills_from(queue) && self.holds_nothing_to_spill(id) => {
                    self.log.pass(id, queue.resident())
                }
                None => {
                    self.start(id, Reason::Eviction);
                    return true;
                }
                Some(location) => {
                    if self.keep_or_evict_value(id, location, now) {
                        return true;
                    }
                }
            }
        }
        // Every long value was used lately: evict the oldest extent anyway.
        let oldest = match supply {
            Supply::Usual => self.log.oldest(Queue::Main).or_else(|| self.log.oldest(Queue::Small)),
            Supply::Kept => self.log.oldest(Queue::Kept),
        };
        let Some(id) = oldest.filter(|id| self.may_examine(*id)) else { return false };
        match self.log.extent(id).value_record() {
            None => self.start(id, Reason::Eviction),
            Some(location) => {
                let hash = self.hash_at(location);
                self.place_of(location, hash).map(|place| self.evict_value(id, Found { place, location }, hash));
            }
        }
        true
    }

    /// The next extent to examine.
    fn next_victim(&self, supply: Supply) -> Option<u32> {
        if let Some(queue) = self.laps.catching_up {
            return self.log.oldest(queue).filter(|&id| !self.is_newest_of_queue(id));
        }
        if supply == Supply::Kept {
            return self.log.oldest(Queue::Kept);
        }
        let cold = self.cold_victim();
        if cold.is_some() && self.are_cold_queues_over() {
            return cold;
        }
        let (small, main) = (self.log.oldest(Queue::Small), self.log.oldest(Queue::Main));
        let age_of = |id: u32| self.queue_size.weigh(self.log.extent(id).queue, self.log.age_of(id));
        let is_small_short = QueueSize::is_small_short(self.log.queue_bytes(Queue::Small), self.log.queue_bytes(Queue::Main));
        if is_small_short || main.map(age_of) > small.map(age_of) { main.or(small) } else { small }.or(cold)
    }

    /// Whether the unused items of a queue go to the flash tier or to the resident queue, instead of being evicted.
    #[inline]
    fn spills_from(&self, queue: Queue) -> bool {
        self.has_flash() && !queue.is_cold()
    }

    /// Whether a victim may be examined now. A cache evicts while the flash tier is hindered; precious items then stay.
    fn may_examine(&mut self, id: u32) -> bool {
        let queue = self.log.extent(id).queue;
        let is_precious = self.is_precious_queue(queue);
        if self.defers_eviction() {
            return false;
        }
        !self.spills_from(queue)
            || match self.flash_readiness(is_precious) {
                Readiness::Ready => true,
                Readiness::Waiting => false,
                Readiness::Hindered(_) => !is_precious,
            }
    }

    /// Evicts a long value, or moves it to the end of a queue. True if memory was freed.
    fn keep_or_evict_value(&mut self, id: u32, location: Location, now: Seconds) -> bool {
        self.statistics.judged += 1;
        let hash = self.hash_at(location);
        let Some(place) = self.place_of(location, hash) else { unreachable!("a long value without a slot") };
        if self.log.record(location).unreadable(now, self.fence) {
            self.remove_unreadable(Found { place, location }, hash, now);
            return true;
        }
        let slot = self.index.slot(place);
        let queue = self.log.extent(id).queue;
        let record = self.log.record(location);
        if slot.frequency() < self.uses_needed(queue, self.log.extent_bytes(record)) && !self.is_unsaved(record.key()) {
            return self.evict_value(id, Found { place, location }, hash);
        }
        self.count_lap(place, queue);
        self.log.pass(id, queue.warm());
        false
    }

    /// Evicts or spills an unused long value. False if that has freed no memory.
    fn evict_value(&mut self, id: u32, found: Found, hash: u64) -> bool {
        let queue = self.log.extent(id).queue;
        if !self.spills_from(queue) {
            self.evict(found.place, hash, true);
        } else if self.can_spill(self.log.record(found.location)) {
            return self.spill_or_evict(found, hash);
        } else {
            self.log.pass(id, queue.resident());
            return false;
        }
        true
    }

    /// Whether tombstones take more than their share of the memory.
    fn has_many_tombstones(&self) -> bool {
        self.tombstones.bytes > self.share_bytes() / TOMBSTONES_PART
    }

    /// The hash of the record at a location.
    #[inline]
    pub(in crate::engine) fn hash_at(&self, location: Location) -> u64 {
        self.index.hash(&Key::new(self.log.record(location).key()))
    }

    /// The slot of the record with this hash at a location, if the record is live.
    #[inline]
    pub(super) fn place_of(&self, location: Location, hash: u64) -> Option<IndexPlace> {
        self.index.find(hash, |candidate| candidate == location)
    }

    /// Evicts an item. `ghost` says that the hash is the item's own, so that a ghost may be left.
    pub(super) fn evict(&mut self, place: IndexPlace, hash: u64, ghost: bool) {
        let slot = self.index.slot(place);
        self.note_eviction(slot);
        let location = slot.location();
        if self.listeners.is_active() {
            self.tell_gone(location, b'e', "evicted");
        }
        let record = self.log.record(location);
        self.statistics.evicted += 1;
        self.statistics.evicted_unfetched += u64::from(!slot.fetched());
        self.statistics.evicted_nonzero += u64::from(record.expiry() != Expiry::NEVER);
        self.statistics.evicted_time_s = u64::from(record.idle_s(self.now.seconds()));
        let (bytes, queue) = (record.record_bytes() + self.log.extent_bytes(record), self.queue_of(location));
        let queue = if queue == Queue::Small { queue } else { Queue::Main };
        if queue == Queue::Main || slot.frequency() > 0 || self.lists_unused() {
            self.note_examined(location, 0);
        }
        self.note_loss(location);
        self.reap(location);
        self.queue_size.evicted(queue, bytes, self.log.held_bytes());
        self.remove_as(Found { place, location }, hash, ghost.then_some(Ghost::Evicted(queue)));
    }

    /// Removes an item with this hash, and leaves `ghost` if one is given.
    pub(super) fn remove_as(&mut self, found: Found, hash: u64, ghost: Option<Ghost>) {
        self.unschedule_fields(found.location);
        self.end_backing(found.location);
        let record = self.log.record(found.location);
        self.counts.remove(record, hash);
        if record.is_tombstone() {
            self.uncount_tombstone(found.location);
        } else if record.is_extended() {
            self.release_value(found.location);
        }
        self.log.kill(found.location);
        match ghost {
            Some(ghost) => self.index.remove_to_ghost(found.place, hash, ghost),
            None => self.index.remove(found.place, hash),
        }
    }

    /// Uses that an item of this many bytes needs to stay: an item that displaces several others must be worth several. The
    /// exception is a main queue that seems stale. Its counters restart at each lap, and no item would be used that often in one
    /// lap.
    fn uses_needed(&self, queue: Queue, bytes: usize) -> u32 {
        if queue == Queue::Main && self.queue_size.main_is_stale() {
            return 1;
        }
        let (items, all_bytes) = (self.index.live, self.log.live_bytes + self.log.values_bytes());
        match bytes.saturating_mul(items) {
            product if product <= LARGE_MEANS.saturating_mul(all_bytes) => 1,
            product if product <= HUGE_MEANS.saturating_mul(all_bytes) => 2,
            _ => 3,
        }
    }

    /// Uses that an item needs beyond those, while a store waits for memory.
    fn uses_more(&self) -> u32 {
        self.drains_count / DRAINS_PER_USE
    }

    /// The queue of an item. For a long value, that is the queue of its extent, not of its record.
    pub(super) fn queue_of(&self, location: Location) -> Queue {
        let record = self.log.record(location);
        let id = record.extent().unwrap_or_else(|| self.log.extent_of(location));
        self.log.extent(id).queue
    }

    /// Lowers the counter of an item that has stayed when its turn in `queue` came.
    #[inline]
    fn count_lap(&mut self, place: IndexPlace, queue: Queue) {
        let slot = self.index.slot(place);
        if slot.frequency() > 0 {
            self.note_examined(slot.location(), slot.frequency());
        }
        let frequency =
            if queue == Queue::Small || self.queue_size.main_is_stale() { 0 } else { slot.frequency().saturating_sub(1) };
        self.index.update(place, Slot::live(slot.location(), frequency, slot.fetched()));
    }

    /// Examines up to `budget` records of the segment being drained, and frees the segment when all are done.
    pub(super) fn drain_slice(&mut self, budget: u32, now: Seconds) {
        let Some(mut drain) = self.drain else { return };
        let mut left = budget;
        let (mut next, mut offset) = self.look_ahead(drain.id, drain.offset, left.min(BATCH));
        while left > 0 && self.log.extent(drain.id).live_items > 0 {
            let batch = next;
            debug_assert!(!batch.is_empty(), "live records that no slot knows");
            if batch.is_empty() {
                self.drain = None;
                return self.log.stop_draining(drain.id);
            }
            drain.offset = offset;
            left -= batch.len() as u32;
            // Prefetch the index lines of the next batch while this one is examined.
            (next, offset) = self.look_ahead(drain.id, offset, left.min(BATCH));
            self.index.prefetch_behind(batch.iter().map(|&(_, hash)| hash));
            for &(location, hash) in &batch {
                if !self.keep_or_evict(location, hash, drain.reason, now) {
                    self.drain = None;
                    return self.log.stop_draining(drain.id);
                }
            }
        }
        if self.log.extent(drain.id).live_items == 0 {
            self.drain = None;
            self.log.finish_draining(drain.id);
        } else {
            self.drain = Some(drain);
        }
    }

    /// Returns the next records of a segment with their hashes, and the offset after them. Prefetches their index lines.
    pub(super) fn look_ahead(&self, id: u32, mut offset: u32, count: u32) -> (Batch, u32) {
        let mut batch = Batch::new();
        while batch.len() < count as usize
            && let Some((location, next)) = self.log.next_record(id, offset)
        {
            let hash = self.hash_at(location);
            self.index.prefetch(&self.index.start_probe(hash));
            batch.push((location, hash));
            offset = next;
        }
        (batch, offset)
    }

    /// Moves a record that must not be evicted, or whose eviction would also drop a long value.
    fn move_precious(&mut self, found: Found, queue: Queue, group: u8) -> bool {
        self.relocate(found, queue, group, 0) || (self.lease_for_drain() && self.relocate(found, queue, group, 0))
    }

    /// Works like `keep_or_evict` for a readable record that may go to the flash tier.
    #[inline(never)]
    fn keep_or_spill(&mut self, found: Found, hash: u64, reason: Reason) -> bool {
        let (record, extent) = (self.log.record(found.location), self.log.extent(self.log.extent_of(found.location)));
        let (queue, group, uses) = (extent.queue, extent.group, self.index.slot(found.place).frequency());
        let (is_head, can_spill) = (record.is_extended(), self.can_spill(record));
        let is_used = reason == Reason::Eviction && uses >= self.uses_needed(queue, record.record_bytes()) + self.uses_more();
        if !is_head && is_used && self.move_precious(found, queue.warm(), group) {
            self.count_lap(found.place, queue);
            return true;
        }
        if !is_head && can_spill {
            return self.spill_or_evict(found, hash);
        }
        // A head follows its long value, so that a queue without values to spill becomes empty.
        let target = if is_head && !self.queue_of(found.location).is_cold() { queue.warm() } else { queue.resident() };
        if self.relocate(found, target, group, 0) || (self.lease_beyond_limit() && self.relocate(found, target, group, 0)) {
            return true;
        }
        let may_evict = !self.is_precious_queue(queue);
        may_evict.then(|| self.evict(found.place, hash, true)).is_some()
    }

    /// Moves or evicts one record of the segment being drained. False if there is no space for a record that must stay.
    fn keep_or_evict(&mut self, location: Location, hash: u64, reason: Reason, now: Seconds) -> bool {
        self.statistics.judged += 1;
        let Some(place) = self.place_of(location, hash) else { return true };
        let record = self.log.record(location);
        if record.unreadable(now, self.fence) || self.is_covered(record) {
            self.remove_unreadable(Found { place, location }, hash, now);
            return true;
        }
        let slot = self.index.slot(place);
        let extent = self.log.extent(self.log.extent_of(location));
        let queue = extent.queue;
        if self.spills_from(queue) && matches!(reason, Reason::Eviction | Reason::Purge) {
            return self.keep_or_spill(Found { place, location }, hash, reason);
        }
        if self.is_precious_queue(queue) {
            // All records of a segment go to one group, so they need at most one new segment.
            let group = extent.group;
            return self.move_precious(Found { place, location }, queue, group);
        }
        let (extended, is_stub) = (record.extent().is_some(), record.stub().is_some());
        // Group by the remaining TTL, which may be much shorter than when the item was written.
        let group = self.log.group_of(record.expiry(), now);
        let is_retained = record.is_tombstone() && self.retains_tombstone(record);
        let stays = match reason {
            Reason::Expired | Reason::Compaction => true,
            // A long value has its own position in the queue.
            _ if extended || is_retained || self.is_unsaved(record.key()) => true,
            Reason::Purge => false,
            Reason::Eviction if record.is_tombstone() && !self.has_many_tombstones() => true,
            Reason::Eviction => slot.frequency() >= self.uses_needed(queue, record.record_bytes()) + self.uses_more(),
        };
        let target = if reason == Reason::Eviction && !is_stub { Queue::Main } else { queue };
        let found = Found { place, location };
        let is_moved = match extended || is_retained || (stays && queue.is_cold()) {
            true => self.move_precious(found, target, group),
            false => {
                stays
                    && (self.relocate(found, target, group, 0) || (self.lease_free() && self.relocate(found, target, group, 0)))
            }
        };
        if !is_moved {
            self.evict(place, hash, true);
            return true;
        }
        // For a long value only the head was moved: its counter changes when the value is examined.
        if reason == Reason::Eviction && !extended {
            self.count_lap(place, queue);
        }
        true
    }
}

/// Records of a segment with their hashes.
pub(super) type Batch = arrayvec::ArrayVec<(Location, u64), { BATCH as usize }>;

/// An item counts as large, or huge, from this many times the mean size on. Miss ratios with Meta's sizes, without / with the
/// rule: kvcache .2741 / .2713, graph objects .4560 / .4508, associations .3689 / .3640. Factors of 2 and 8 give .2681, .4481,
/// .3635, but adapt slowly to values three times as long, which then count as large: 1.033 to 1.098 times the misses of a fresh
/// cache, instead of 1.035.
const LARGE_MEANS: usize = 4;
const HUGE_MEANS: usize = 16;
/// Tombstones stay until they expire, as long as they take at most one part in this many of the shard's share.
const TOMBSTONES_PART: usize = 16;
/// While one store waits for memory, an item needs one more use to stay after each this many segments.
const DRAINS_PER_USE: u32 = 2;
/// Segments that one store may drain normally; further ones are evicted whole, so that memory is freed.
const DRAINS_BEFORE_PURGE: u32 = 6;
/// Long values in a row that may be spared because they were used. Each is spared at most four times.
const VALUES_PASSED_MAX: usize = 1024;
/// Records whose index lines are fetched together.
const BATCH: u32 = 16;
/// Records after which a waiting store checks whether it has enough memory.
const SLICE: u32 = 4 * BATCH;
