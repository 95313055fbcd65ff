//! Moves values from memory to the flash tier, as the third outcome of eviction.
//!
//! ```text
//!   a record of a drained segment:   used --> stays     long enough --> spilled     too short --> the resident queue, as it is
//!                                                          '-- the tier cannot take it: evicted, or it stays if it is precious
//! ```
//!
//! Eviction itself spills, so no background thread can fall behind. It asks `flash_readiness` before it takes a victim, and a store
//! waits while the write buffers are in flight. Items of `keep` databases, and all under `-M`, are *precious*: they are drained
//! only to be spilled, and when the tier is full they stay, so that writes are refused as on a node without flash.
//!
//! The cold queue holds stubs, and the resident queue the items that cannot spill. While both take three quarters of the memory, a
//! cache evicts from the longer one: a stub frees little memory, and loses a whole value.
//!
//! Lives here: these decisions, and the exchange of a value for its stub. Not here: the order of victims (`eviction`), buffers (`writes`).

use super::mistakes::FlashMistake;
use super::regions::Lane;
use super::stub::Stub;
use super::writes::{Appending, NoRegion};
use super::{Flash, HUNG_MS, UNWRITABLE};
use crate::call::Kind;
use crate::command::{Error, Value};
use crate::engine::Engine;
use crate::engine::commands::memcached::{Found, Refusal};
use crate::engine::eviction::reclaim::Need;
use crate::engine::store::index::Slot;
use crate::engine::store::item::{self, Record, Shape};
use crate::engine::store::segment::{Location, Queue};
use crate::engine::store::write::Write;
use crate::key::KeyScratch;
use crate::limits;
use crate::time::Timestamp;
use crate::version::Version;

/// Whether the tier takes values now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Readiness {
    Ready,
    /// It will soon: a write or the cleaning is under way.
    Waiting,
    Hindered(Hindrance),
}

/// Why a value cannot be spilled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Hindrance {
    DiskFull,
    /// The disk is slow, or its writes fail.
    DiskSlow,
    WriteBudget,
    /// There is no segment for the stub.
    Memory,
}

/// The bounds of the collections that an engine spills.
#[derive(Clone, Copy)]
pub(crate) struct SpillRule {
    item_bytes_max: usize,
    collection_bytes_max: usize,
    /// In the packed form.
    structure_bytes_min: usize,
}

impl SpillRule {
    /// Whether a value is of a kind for the tier. The packed form of a structure must do wherever an item does, under any short name, and
    /// the structure that a write builds from it must stay within the bound of collections.
    pub fn takes(self, key: &[u8], kind: Kind, value: Value<'_>) -> bool {
        let Value::Large(large) = value else { return true };
        matches!(kind, Kind::HASH | Kind::EXPIRING_HASH | Kind::LIST | Kind::SET | Kind::ZSET)
            && limits::item_total_bytes(key.len().max(limits::SHORT_KEY_BYTES_MAX), large.packed_bytes()) <= self.item_bytes_max
            && (self.structure_bytes_min..=limits::SPILLED_COLLECTION_BYTES_MAX).contains(&large.packed_bytes())
            && large.footprint_bytes() <= self.collection_bytes_max / 4 * 3
    }
}

/// Methods for eviction.
impl Engine {
    /// Whether the values of a victim can be spilled now. In blocking work, waits for the disk first.
    pub(in crate::engine) fn flash_readiness(&mut self, is_precious: bool) -> Readiness {
        let readiness = self.readiness_now(is_precious);
        // A transaction cannot be retried, so it waits for the disk before its overdraft runs out.
        let is_urgent = self.credit_bytes.is_some() && self.overdrawn_bytes() > self.overdraft_bytes_max() / 2;
        if readiness != Readiness::Waiting || !(is_urgent || self.flash.as_ref().is_some_and(|flash| flash.is_blocking)) {
            return readiness;
        }
        self.run_flash_asks();
        let is_stalled = self.is_device_stalled();
        // Buffers that the runtime has in flight cannot be awaited here. The next victim gets a buffer beyond their bound.
        match self.readiness_now(is_precious) {
            Readiness::Waiting if is_stalled => Readiness::Waiting,
            Readiness::Waiting if self.has_region(lane_of(is_precious)) => Readiness::Ready,
            readiness => readiness,
        }
    }

    /// The bytes beyond the memory limit, and beyond the bound of kept items.
    pub(in crate::engine) fn overdrawn_bytes(&self) -> usize {
        self.arena.excess_bytes() + self.arena.kept_bytes().saturating_sub(self.arena.kept_bytes_max())
    }

    pub(in crate::engine) fn readiness_now(&self, is_precious: bool) -> Readiness {
        let Some(flash) = self.flash.as_deref() else { return Readiness::Hindered(Hindrance::DiskFull) };
        let (lane, timeout_ms) = (lane_of(is_precious), if is_precious { HUNG_MS } else { CACHE_TIMEOUT_MS });
        if is_precious && flash.holdings.is_kept_full() {
            return Readiness::Hindered(Hindrance::DiskFull);
        }
        let has_region = self.has_region(lane);
        if has_region && !flash.writes.is_crowded(lane) {
            return Readiness::Ready;
        }
        // A disk whose reads hang ends no write either, and cleaning frees no region.
        if flash.writes.has_failed() || flash.writes.silent_ms > timeout_ms || flash.reads.is_hung() {
            return Readiness::Hindered(Hindrance::DiskSlow);
        }
        let is_full = !has_region && (flash.holdings.regions.is_exhausted() || flash.writes.starved_ms > timeout_ms);
        if is_full { Readiness::Hindered(Hindrance::DiskFull) } else { Readiness::Waiting }
    }

    /// Whether a write to a cache may wait for the spill of kept values: no longer than for that of its own.
    pub(in crate::engine) fn spills_kept_promptly(&self) -> bool {
        let is_prompt = |flash: &Flash| flash.writes.silent_ms.max(flash.writes.starved_ms) <= CACHE_TIMEOUT_MS;
        self.flash.as_deref().is_some_and(is_prompt) && !matches!(self.readiness_now(true), Readiness::Hindered(_))
    }

    /// Whether a lane can get the disk space for any victim. The rest of its open region may be too short for a long value.
    pub(super) fn has_region(&self, lane: Lane) -> bool {
        self.flash.as_ref().is_some_and(|flash| flash.holdings.regions.can_take(lane))
    }

    /// The error for a write that has found no memory. It names the disk if that is why no value could be spilled.
    #[cold]
    pub(crate) fn memory_error(&self) -> Error {
        let is_for_disk = self.may_refuse && self.readiness_now(true) == Readiness::Hindered(Hindrance::DiskSlow);
        if is_for_disk { Error::Line(UNWRITABLE) } else { Error::OutOfMemory }
    }

    /// Whether the items of a queue may not be evicted.
    pub(in crate::engine) fn is_precious_queue(&self, queue: Queue) -> bool {
        queue.is_kept() || self.options.eviction_disabled
    }

    /// Whether a cache should evict stubs or items that cannot spill, which otherwise would leave no memory for hot values.
    pub(in crate::engine) fn are_cold_queues_over(&self) -> bool {
        let bytes = self.log.queue_bytes(Queue::Cold) + self.log.queue_bytes(Queue::Resident);
        bytes > 0 && (bytes + self.cache_index_bytes()) / COLD_QUARTERS > self.held_bytes() / 4
    }

    /// The next victim among stubs and items that cannot spill.
    pub(in crate::engine) fn cold_victim(&self) -> Option<u32> {
        let (cold_bytes, resident_bytes) = (self.log.queue_bytes(Queue::Cold), self.log.queue_bytes(Queue::Resident));
        if cold_bytes + resident_bytes == 0 || self.options.eviction_disabled || self.spares_cold_queues() {
            return None;
        }
        // Buffers may take all other memory for a moment. Evicting a few stubs for them would empty the files for nothing.
        let are_stubs_few = cold_bytes + self.cache_index_bytes() < self.share_bytes() / SPARED_STUBS_PART;
        self.log.oldest(if are_stubs_few || resident_bytes > cold_bytes { Queue::Resident } else { Queue::Cold })
    }

    fn cache_index_bytes(&self) -> usize {
        self.index.bytes() - self.kept_index_bytes()
    }

    /// Whether a segment has only records that cannot spill, so that it can join the resident queue without a copy.
    pub(in crate::engine) fn holds_nothing_to_spill(&self, id: u32) -> bool {
        let mut offset = 0;
        while let Some((location, next)) = self.log.next_record(id, offset) {
            let record = self.log.record(location);
            if record.is_extended() || self.can_spill(record) {
                return false;
            }
            offset = next;
        }
        true
    }

    /// Whether the value of a record is of a kind and a length for the tier.
    pub(in crate::engine) fn can_spill(&self, record: Record<'_>) -> bool {
        let Some(flash) = &self.flash else { return false };
        let value = self.log.value(record);
        // Background work reads the values that go to an upstream.
        !matches!(value, Value::Dropped { .. })
            && (flash.options.value_bytes_min.max(1)..=flash.holdings.regions.value_bytes_max()).contains(&value.len())
            && self.spill_rule().takes(record.key(), record.typing().kind, value)
            && !self.is_saved(record.key())
    }

    /// The kinds of values that spill, as a value that can be used during a walk.
    pub(crate) fn spill_rule(&self) -> SpillRule {
        let (item_bytes_max, collection_bytes_max) =
            (self.options.item_bytes_max as usize, self.collection_bytes_max(Kind::HASH));
        // The changes that a replay has yet to read need a structure, and one that has shrunk would come back packed.
        let structure_bytes_min = if self.is_loading() { limits::GROWN_PACKED_BYTES_MIN } else { 0 };
        SpillRule { item_bytes_max, collection_bytes_max, structure_bytes_min }
    }

    /// Spills a value of which `can_spill` holds, or evicts its item if the tier is hindered. False if it is precious and stays.
    pub(in crate::engine) fn spill_or_evict(&mut self, found: Found, hash: u64) -> bool {
        let is_precious = self.is_precious_queue(self.queue_of(found.location));
        let Err(hindrance) = self.spill(found, is_precious) else { return true };
        if !is_precious {
            self.evict_for(found, hash, hindrance);
        }
        !is_precious
    }

    /// Why a volatile policy must evict now, instead of spilling.
    pub(in crate::engine) fn volatile_hindrance(&self) -> Hindrance {
        match self.readiness_now(true) {
            Readiness::Hindered(hindrance) => hindrance,
            Readiness::Ready | Readiness::Waiting => Hindrance::Memory,
        }
    }

    /// Evicts an item. With a flash tier, counts the cause.
    pub(in crate::engine) fn evict_for(&mut self, found: Found, hash: u64, hindrance: Hindrance) {
        if let Some(flash) = &mut self.flash {
            match hindrance {
                _ if FlashMistake::EvictionNotCounted.is_planted() => {}
                Hindrance::DiskFull => {
                    flash.statistics.evicted_disk_full += 1;
                    flash.statistics.evicted_bytes +=
                        self.log.record(found.location).stub().map_or(0, |stub| stub.stored_bytes.into());
                }
                Hindrance::DiskSlow => flash.statistics.evicted_disk_slow += 1,
                Hindrance::WriteBudget => flash.statistics.evicted_write_budget += 1,
                Hindrance::Memory => {}
            }
        }
        self.evict(found.place, hash, true);
    }

    fn spill(&mut self, found: Found, is_precious: bool) -> Result<(), Hindrance> {
        if self.may_have_backing(found.location)
            && let Some(stub) = self.backing_of(self.log.record(found.location))
        {
            if !self.make_stub_room(found.location) {
                return Err(Hindrance::Memory);
            }
            // The log has this stub already.
            self.replace_with_stub(found, stub);
            return Ok(());
        }
        // A drain that has begun does not wait: it takes at most a segment of buffers more.
        if let Readiness::Hindered(hindrance) = self.readiness_now(is_precious) {
            return Err(hindrance);
        }
        let is_read = self.index.slot(found.place).fetched();
        if !is_precious && !is_read && self.flash.as_ref().is_some_and(|flash| flash.writes.is_over_budget()) {
            return Err(Hindrance::WriteBudget);
        }
        if !self.make_stub_room(found.location) {
            return Err(Hindrance::Memory);
        }
        let Some(flash) = self.flash.as_deref_mut() else { return Err(Hindrance::DiskFull) };
        let value = self.log.value(self.log.record(found.location));
        let appending = Appending { lane: lane_of(is_precious), is_compressed: flash.options.is_compressed, now: self.now };
        let stub = flash.writes.append(value, appending, &mut flash.holdings).map_err(|NoRegion| Hindrance::DiskFull)?;
        flash.statistics.spilled_count += 1;
        flash.statistics.spilled_bytes += u64::from(stub.value_bytes);
        let copy = self.log.copy_name(found.location);
        let target = self.exchange_for_stub(found, stub);
        copy.into_iter().for_each(|copy| self.note_spilled_structure(target, copy));
        Ok(())
    }

    /// Makes sure that `exchange_for_stub` finds space for this record.
    pub(super) fn make_stub_room(&mut self, location: Location) -> bool {
        let (queue, group) = (self.queue_of(location).cold(), self.log.extent(self.log.extent_of(location)).group);
        let bytes = self.log.record(location).value_offset() + STUB_BYTES_MAX;
        self.log.has_room(queue, group, bytes, 0) || self.lease_beyond_limit()
    }

    /// Works like `replace_with_stub` for a value that has just been copied to a write buffer.
    pub(super) fn exchange_for_stub(&mut self, found: Found, stub: Stub) -> Location {
        let stub = Stub { deadlines: self.deadlines_at(found.location).map(Into::into), ..stub };
        let target = self.replace_with_stub(found, stub);
        self.note_buffered(target, stub);
        target
    }

    /// Gives an item a record with this stub, and frees its old value. Nothing that a client can see changes.
    fn replace_with_stub(&mut self, found: Found, stub: Stub) -> Location {
        let (record, payload) = (self.log.record(found.location), stub.encode());
        let (queue, group) = (self.queue_of(found.location).cold(), self.log.extent(self.log.extent_of(found.location)).group);
        let shape = Shape { value_bytes: payload.len(), extended: true, ..record.exact_shape() };
        let (stamp, key) = (record.stamp(), KeyScratch::of(record.key()));
        let target = self.log.append(queue, group, shape.record_bytes(), stamp.expiry, stamp.version);
        let room = self.log.room_mut(target, shape.record_bytes());
        shape.write(room, &key, stamp);
        room[shape.value_offset()..][..payload.len()].copy_from_slice(&payload);
        self.flash.iter_mut().for_each(|flash| flash.holdings.add(&stub, &key));
        self.end_backing(found.location);
        self.replace_record(found, target);
        target
    }

    /// Points the index at a new record of the same item, which takes over the time of its last use.
    pub(super) fn replace_record(&mut self, found: Found, target: Location) {
        self.log.copy(found.location, item::MARKS.start, target, item::MARKS.start, item::MARKS.len());
        self.release_value(found.location);
        self.log.kill(found.location);
        self.index.update(found.place, Slot::live(target, 0, self.index.slot(found.place).fetched()));
    }

    /// Frees the value of a record that is about to die, if that value lies outside the record.
    #[inline(never)]
    pub(in crate::engine) fn release_value(&mut self, location: Location) {
        match (self.log.record(location).stub(), &mut self.flash) {
            (Some(_), _) if FlashMistake::StubNotReleased.is_planted() => {}
            (Some(stub), Some(flash)) => flash.holdings.remove(&stub, self.log.record(location).key()),
            _ => self.log.remove_extent(location),
        }
    }

    /// Writes an item whose value is on flash already, like `put`. The source of `write` is ignored.
    pub(in crate::engine) fn put_stub(&mut self, write: &Write<'_>, stub: Stub, now: Timestamp) -> Result<Version, Refusal> {
        let payload = stub.encode();
        let shape = Shape { extended: true, ..write.shape(payload.len()) };
        let queue = if self.is_kept(write.key) { Queue::KeptCold } else { Queue::Cold };
        let group = self.log.group_of(write.expiry, now.seconds());
        self.make_record_room(write, &Need { queue, group, record_bytes: shape.record_bytes(), pages: 0, more_bytes: 0 }, now)?;
        let version = self.version_of(write, now);
        let target = self.log.append(queue, group, shape.record_bytes(), write.expiry, version);
        let room = self.log.room_mut(target, shape.record_bytes());
        shape.write(room, write.key, write.stamp(version));
        room[shape.value_offset()..][..payload.len()].copy_from_slice(&payload);
        self.flash.iter_mut().for_each(|flash| flash.holdings.add(&stub, write.key));
        self.link(write, target);
        Ok(version)
    }
}

/// For tests that must meet cold values everywhere.
#[cfg(feature = "planted_faults")]
impl Engine {
    /// Spills all values before each command from now on.
    pub(crate) fn spill_at_once(&mut self) {
        self.flash.iter_mut().for_each(|flash| (flash.spills_at_once, flash.options.value_bytes_min) = (true, 1));
    }

    /// Spills all values and writes them to the disk, if `spill_at_once` was called.
    pub(in crate::engine) fn spill_for_test(&mut self) {
        use crate::engine::eviction::Supply;
        if !self.flash.as_ref().is_some_and(|flash| flash.spills_at_once && !flash.deferral.has_begun()) {
            return;
        }
        self.blocking_on_flash(|engine| {
            // Used items go too, as for a write that has waited long.
            engine.drains_count = TEST_ROUNDS_MAX as u32;
            for (supply, queue) in [(Supply::Usual, Queue::Small), (Supply::Usual, Queue::Main), (Supply::Kept, Queue::Kept)] {
                // Otherwise the victims could come from the cold queue.
                engine.laps.catching_up = Some(queue);
                for _ in 0..TEST_ROUNDS_MAX {
                    if engine.log.queue_bytes(queue) == 0 || !engine.free_one(supply, engine.now.seconds(), |_| false) {
                        break;
                    }
                }
            }
            engine.laps.catching_up = None;
            engine.end_purge();
            engine.flash.iter_mut().for_each(|flash| flash.writes.seal_all(engine.now));
            while let Some(flash) = engine.flash.as_deref_mut().filter(|flash| !flash.device.is_stalled())
                && let Some(ask) = flash.writes.poll(flash.options.is_durable, engine.now)
                && let Some(super::Finished { ask, result }) = flash.device.run_in_time(ask)
            {
                engine.handle_flash(ask, result);
            }
        });
    }
}

fn lane_of(is_precious: bool) -> Lane {
    if is_precious { Lane::Kept } else { Lane::Cache }
}

/// A cache evicts instead of waiting longer than this for one write or for a free region, in milliseconds.
const CACHE_TIMEOUT_MS: u64 = 500;
/// Quarters of a shard's memory that the cold queue, the resident queue and the index may take.
const COLD_QUARTERS: usize = 3;
/// Stubs are not evicted for memory while they and the index take less than one part in this many of a shard's share.
const SPARED_STUBS_PART: usize = 4;
/// The longest stub, with the padding of its record.
const STUB_BYTES_MAX: usize = Stub::BYTES_MAX + 2;
#[cfg(feature = "planted_faults")]
const TEST_ROUNDS_MAX: usize = 1000;
