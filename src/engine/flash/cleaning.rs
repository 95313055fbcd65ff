//! Empties this shard's part of the victim regions.
//!
//! ```text
//!   scan the cold queues --> a stub in a victim --+-- expired, or an unread value of the cache's oldest region --> removed
//!                                                 +-- else: read --> appended to an open region --> its stub gets the new address
//! ```
//!
//! The files have no index: the scan finds the live values, and only those are read. So a region that has rotted can be freed too.
//! Compaction may move a stub behind the scan, which is repeated until the shard's count of live bytes in the victims is 0.
//!
//! Lives here: the scan, and moving one value. Not here: the choice of victims (`regions`), their reuse (`holdings`).

use std::collections::HashMap;

use super::Flash;
use super::ask::Urgency;
use super::backing::BackingWalk;
use super::reads::Sequel;
use super::regions::{Lane, Victim};
use super::spill::Hindrance;
use super::stub::{Address, Stub};
use super::writes::Appending;
use crate::command::Value;
use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::engine::store::segment::{Location, Log};
use crate::time::Timestamp;

/// The progress of one shard in a round of cleaning.
#[derive(Default)]
pub(super) struct Scan {
    round: u32,
    /// The victims in which this shard has had values, by region.
    victims: HashMap<u32, Victim, ahash::RandomState>,
    /// Each pass first releases the backings in the victims.
    backings: BackingWalk,
    cursor: ColdCursor,
    passes_count: u32,
    /// Values that are being read to be moved.
    moves_count: usize,
    /// Bytes of the cache's oldest regions that may still be copied because they were read.
    spared_bytes: u64,
}

/// A position among the records of the cold queues.
#[derive(Clone, Copy, Default)]
pub(super) struct ColdCursor {
    /// An extent, its `birth`, and the offset of its next record.
    extent: usize,
    birth: u32,
    offset: u32,
}

impl ColdCursor {
    pub fn is_at_end(self, log: &Log) -> bool {
        self.extent >= log.extents_end()
    }

    /// The records of one extent, if that is a cold segment.
    pub fn records_of(log: &Log, extent: usize) -> impl Iterator<Item = Location> {
        let mut cursor = Self { extent, ..Self::default() };
        std::iter::from_fn(move || {
            let location;
            (location, cursor) = cursor.step(log);
            location
        })
        .fuse()
    }

    /// The record at this position, or `None` at the end of an extent; and the next position.
    pub fn step(self, log: &Log) -> (Option<Location>, Self) {
        let extent =
            (!self.is_at_end(log)).then(|| log.extent_if(self.extent)).flatten().filter(|extent| extent.queue.is_cold());
        // Another segment may have got this number since the last step.
        let birth = extent.map(|extent| extent.birth).filter(|birth| self.offset == 0 || *birth == self.birth);
        match birth.and_then(|birth| Some((birth, log.next_record(self.extent as u32, self.offset)?))) {
            Some((birth, (location, offset))) => (Some(location), Self { birth, offset, ..self }),
            None => (None, Self { extent: self.extent + 1, ..Self::default() }),
        }
    }
}

impl Scan {
    /// Drops a victim that is empty, because it may be reused before the round ends.
    pub fn forget(&mut self, region: u32) {
        self.victims.remove(&region);
    }
}

impl Engine {
    /// Takes a step of the cleaning. Returns whether another can be taken at once.
    pub(super) fn clean_flash(&mut self, now: Timestamp) -> bool {
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        let regions = &flash.holdings.regions;
        if regions.review(now) {
            self.laps.wake_others(self.options.cores);
        }
        let (round, scan) = (regions.round(), &mut flash.scan);
        if round != scan.round {
            let own = regions.victims().into_iter().filter(|victim| flash.holdings.live_bytes_in(victim.region) > 0);
            let victims: HashMap<_, _, _> = own.map(|victim| (victim.region, victim)).collect();
            let live_bytes: u64 = victims.keys().map(|region| u64::from(flash.holdings.live_bytes_in(*region))).sum();
            *scan = Scan {
                round,
                victims,
                moves_count: scan.moves_count,
                spared_bytes: live_bytes / SPARED_PART,
                ..Scan::default()
            };
        }
        if scan.victims.is_empty() {
            return false;
        }
        if let walk @ BackingWalk::At(_) = scan.backings {
            let walk = self.release_backings(walk, is_in_victim);
            self.flash.iter_mut().for_each(|flash| flash.scan.backings = walk);
            return matches!(walk, BackingWalk::Done) || self.may_write().is_ok();
        }
        if !scan.cursor.is_at_end(&self.log) {
            return self.scan_slice(now);
        }
        if scan.moves_count > 0 {
            return false;
        }
        (scan.cursor, scan.passes_count) = (ColdCursor::default(), scan.passes_count + 1);
        scan.backings = BackingWalk::default();
        if scan.passes_count >= PASSES_MAX {
            scan.victims.drain().for_each(|(region, _)| regions.spare(region, now));
        }
        true
    }

    /// Examines some records. Returns false if the scan must wait for reads.
    fn scan_slice(&mut self, now: Timestamp) -> bool {
        let mut budget = SLICE_RECORDS;
        while budget > 0
            && let Some(flash) = self.flash.as_deref_mut().filter(|flash| !flash.scan.cursor.is_at_end(&self.log))
        {
            budget -= 1;
            let scan = &mut flash.scan;
            let (location, next) = scan.cursor.step(&self.log);
            let Some(location) = location else {
                scan.cursor = next;
                continue;
            };
            let stub = self.log.record(location).stub();
            let victim = stub.and_then(|stub| scan.victims.get(&flash.holdings.regions.region_of(&stub)?)).copied();
            if victim.is_some() && !flash.reads.has_room(Urgency::Background) {
                return false;
            }
            scan.cursor = next;
            if let Some((stub, victim)) = stub.zip(victim) {
                budget = budget.saturating_sub(RECORDS_PER_VALUE);
                self.clean_value(location, stub, victim, now);
            }
        }
        true
    }

    /// Removes the value of a stub in a victim, or begins its move.
    fn clean_value(&mut self, location: Location, stub: Stub, victim: Victim, now: Timestamp) {
        let hash = self.hash_at(location);
        let Some(place) = self.place_of(location, hash) else { return };
        let (found, record) = (Found { place, location }, self.log.record(location));
        if record.unreadable(now.seconds(), self.fence) || self.is_covered(record) {
            return self.remove_unreadable(found, hash, now.seconds());
        }
        let may_evict = victim.is_evicted && !self.is_precious_queue(self.queue_of(location));
        let Some(flash) = self.flash.as_deref_mut() else { return };
        if may_evict {
            let was_read = self.index.slot(place).frequency() > 0;
            match flash.scan.spared_bytes.checked_sub(stub.stored_bytes.into()).filter(|_| was_read) {
                Some(bytes) => flash.scan.spared_bytes = bytes,
                None => return self.evict_for(found, hash, Hindrance::DiskFull),
            }
        }
        let read = flash.reads.begin(stub, flash.writes.buffered(&stub), Urgency::Background, now);
        flash.scan.moves_count += usize::from(read.sequel.replace(Sequel::Move(hash)) != Some(Sequel::Move(hash)));
    }

    /// Copies a value that has been read to an open region. Returns false if it must wait for a write buffer.
    pub(super) fn move_value(&mut self, hash: u64, address: Address, now: Timestamp) -> bool {
        if self.flash.as_ref().is_some_and(|flash| flash.writes.is_crowded(Lane::Survivors) && !flash.writes.has_failed()) {
            return false;
        }
        self.flash.iter_mut().for_each(|flash| flash.scan.moves_count -= 1);
        let Some(found) = self.find_address(hash, address).filter(|_| !self.has_timed_out(address)) else { return true };
        let is_precious = self.is_precious_queue(self.queue_of(found.location));
        let has_room = self.make_stub_room(found.location);
        let Some(flash) = self.flash.as_deref_mut() else { return true };
        let Some(value) = flash.reads.get(address).and_then(|read| read.value()) else {
            self.give_up(found, hash);
            return true;
        };
        let lane = if is_precious { Lane::Survivors } else { Lane::Cache };
        let appending = Appending { lane, is_compressed: flash.options.is_compressed, now };
        let may_append = has_room && !flash.writes.is_crowded(Lane::Survivors);
        match may_append.then(|| flash.writes.append(Value::Bytes(value), appending, &mut flash.holdings)) {
            Some(Ok(stub)) => {
                flash.statistics.moved_count += 1;
                self.exchange_for_stub(found, stub);
            }
            // It stays where it is, and the next pass tries again.
            _ if is_precious => {}
            _ => self.evict_for(found, hash, Hindrance::DiskFull),
        }
        true
    }
}

/// Whether a value lies in a region that this shard is emptying.
pub(super) fn is_in_victim(flash: &Flash, stub: &Stub) -> bool {
    flash.holdings.regions.region_of(stub).is_some_and(|region| flash.scan.victims.contains_key(&region))
}

/// Records that one tick examines: about ten microseconds. A value in a victim counts as `RECORDS_PER_VALUE`.
const SLICE_RECORDS: usize = 2048;
const RECORDS_PER_VALUE: usize = 32;
/// Scans after which a victim that is still not empty is given up.
const PASSES_MAX: u32 = 4;
/// At most one part in this many of the cache's oldest regions is copied, so a cache writes at most 1.25 bytes for each that it spills.
const SPARED_PART: u64 = 6;
