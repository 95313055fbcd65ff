//! Restores items from the records of a log or a snapshot.
//!
//! The last record of a key decides, whatever its version: a log has the states of a key in the order in which memory had them,
//! and a ring may replace an item with an older tombstone. Recovery never waits for other cores to free memory, because they may
//! not tick yet. It overdraws the memory limit instead.
//!
//! A replay of stubs does not spill, because no region is known to be free before all cores have loaded. It needs little more memory
//! than the run did: the stub of a value follows as soon as its buffer was written. That excess is spilled after the start.
//! With less memory than the run had, the node frees the regions that no record names, and the replay spills into them. A core
//! that loads late may find all memory taken by values that the others spill only after the start.
//!
//! Lives here: the engine's part of recovery, and which items fit.
//! Not here: files, other core counts, moved databases (`shard::Loader`).

use super::Entries;
use crate::call::{Kind, Large};
use crate::command::{Replica, Value};
use crate::engine::commands::memcached::{Found, Refusal, TRIES_MAX};
use crate::engine::flash::{Readiness, Stub};
use crate::engine::replication::VERSION_END;
use crate::engine::replication::deltas::patches::Base;
use crate::engine::store::index::Slot;
use crate::engine::store::write::{Source, Write};
use crate::engine::{Cursor, Engine, Merge};
use crate::key::Key;
use crate::limits;
use crate::time::{Expiry, Timestamp};
use crate::version::Version;

/// The result of restoring one record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restored {
    Taken,
    /// Taken, and the key had the same version already.
    Repeated,
    /// The item does not fit, and the key is now absent.
    Skipped,
}

/// Items that may not be evicted need more memory than their limit.
pub(crate) struct Overflow {
    pub needed_bytes: usize,
    pub room_bytes: usize,
    /// True for the items of `keep` databases; false for all items, under `-M`.
    pub is_kept: bool,
}

impl Engine {
    /// Begins recovery. The journal records the keys that are evicted from now on, because the log still has them.
    pub(crate) fn begin_loading(&mut self, now: Timestamp) {
        self.advance(now);
        self.journal.is_loading = true;
    }

    /// Runs the last changes of recovery, and returns all entries that the loaded log lacks.
    pub(crate) fn finish_loading(&mut self, changes: impl FnOnce(&mut Self)) -> Entries {
        (self.journal.is_loading, self.journal.is_on) = (false, true);
        changes(self);
        let mut entries = std::mem::take(&mut self.journal.entries);
        self.journal.chains.is_on = true;
        entries.chains = Some(Box::new(std::mem::take(&mut self.journal.chains)));
        self.close_journal();
        (self.journal.changes_count, self.statistics.out_of_memory, self.written) = (0, 0, None);
        entries
    }

    /// Sets the time at which the following records are restored.
    pub(crate) fn set_time(&mut self, now: Timestamp) {
        self.advance(now);
    }

    /// Whether a clock can have issued this version.
    pub(crate) fn is_possible(version: Version) -> bool {
        version < VERSION_END
    }

    /// Whether an item of this key may not be left out.
    pub(crate) fn is_precious(&self, key: &Key<'_>) -> bool {
        self.precious().contains(key.bytes)
    }

    /// Restores an item or a tombstone.
    #[inline]
    pub(crate) fn restore_item(&mut self, replica: &Replica<'_>) -> Restored {
        if replica.value.len() > limits::INLINE_VALUE_BYTES_MAX {
            self.end_presizing_for(replica.value.len());
        }
        self.restore(replica, None)
    }

    /// Restores an item from a record whose value is its stub. `None` if that names no place in this engine's flash tier.
    pub(crate) fn restore_stub(&mut self, replica: &Replica<'_>) -> Option<Restored> {
        let is_sound =
            |stub: &Stub| !replica.tombstone && stub.deadlines.is_some() == (replica.typing.kind == Kind::EXPIRING_HASH);
        let stub = Stub::of_value(replica.value).filter(is_sound)?;
        let is_held = self.hold_region_of(&stub, self.is_precious(&replica.key), replica.version.given_at());
        is_held.then(|| self.restore(replica, Some(stub)))
    }

    /// Whether a replay should overdraw the memory instead of evicting values that will be spilled after the start.
    pub(in crate::engine) fn defers_eviction(&self) -> bool {
        self.journal.is_loading && self.cannot_spill_yet() && self.arena.excess_bytes() < self.deferred_bytes_max()
    }

    /// Whether a replay should overdraw the memory instead of evicting stubs and short items, because other cores hold this one's share.
    pub(in crate::engine) fn spares_cold_queues(&self) -> bool {
        self.journal.is_loading
            && !(self.cannot_spill_yet() || matches!(self.readiness_now(false), Readiness::Hindered(_)))
            && self.held_bytes() < self.share_bytes()
            && self.arena.excess_bytes() < self.deferred_bytes_max() + self.overdraft_bytes_max()
    }

    /// The excess of a replay that cannot spill yet. The buffers are still empty, and the values that the run had in them are whole.
    fn deferred_bytes_max(&self) -> usize {
        self.overdraft_bytes_max() + self.flash_buffers_bytes()
    }

    /// Whether a replay that cannot spill needs more memory than that of an unchanged node would.
    pub(crate) fn needs_regions_early(&mut self) -> bool {
        self.note_kept();
        self.cannot_spill_yet() && self.overdrawn_bytes() > self.overdraft_bytes_max() / 2 + self.flash_buffers_bytes()
    }

    #[inline]
    fn restore(&mut self, replica: &Replica<'_>, stub: Option<Stub>) -> Restored {
        let (has_expired, is_alone) = (replica.expiry.expired(self.now.seconds()), self.options.replication.is_none());
        if has_expired && !replica.tombstone && !is_alone {
            return self.restore_item(&self.tombstone(replica.key, replica.version, self.now));
        }
        if has_expired || (replica.tombstone && is_alone) {
            self.forget(&replica.key, self.now);
            return Restored::Taken;
        }
        let value_bytes = stub.map_or(replica.value.len(), |stub| stub.value_bytes as usize);
        let bytes = limits::item_total_bytes(replica.key.bytes.len(), value_bytes);
        let is_too_long = bytes > self.options.item_bytes_max as usize && replica.typing.kind == Kind::STRING;
        // Other nodes could not receive it. A standalone node keeps it: one start with a forgotten option must not delete it.
        if is_too_long && !is_alone && !self.is_precious(&replica.key) {
            return self.skip(&replica.key);
        }
        self.put_restored(replica, stub).unwrap_or_else(|| self.overdraw_restored(replica, stub, bytes))
    }

    #[cold]
    fn overdraw_restored(&mut self, replica: &Replica<'_>, stub: Option<Stub>, bytes: usize) -> Restored {
        let may_overdraw = self.may_overdraw_for(&replica.key, bytes);
        let restored = if may_overdraw { self.overdraw(|engine| engine.put_restored(replica, stub)) } else { None };
        restored.unwrap_or_else(|| self.skip(&replica.key))
    }

    /// Whether an item of `bytes` may exceed the memory limit, after this core has freed all that it can.
    pub(super) fn may_overdraw_for(&mut self, key: &Key<'_>, bytes: usize) -> bool {
        self.is_precious(key)
            || self.defers_eviction()
            || self.arena.excess_bytes() + bytes <= self.overdraft_bytes_max()
            // Other cores may hold the whole overdraft until the start. This one adds little: its next item spills this one.
            || self.flash_readiness(false) == Readiness::Ready
    }

    #[inline]
    fn put_restored(&mut self, replica: &Replica<'_>, stub: Option<Stub>) -> Option<Restored> {
        let hash = self.index.hash(&replica.key);
        // A version that patches have produced is not a second copy in the log.
        let was_patched = self.journal.chains.end(replica.key.bytes);
        let is_put = match stub {
            None => self.put_new_string(replica, hash),
            Some(stub) => self.put_new_stub(replica, hash, stub),
        };
        if is_put { Some(Restored::Taken) } else { self.put_any_restored(replica, stub, hash, was_patched) }
    }

    /// Fast path for the stub of a new key. False if nothing was written.
    #[inline]
    fn put_new_stub(&mut self, replica: &Replica<'_>, hash: u64, stub: Stub) -> bool {
        let write = Write::new(replica.key.bytes, hash, None, Source::New(Value::EMPTY)).like(replica);
        self.index.first_match(hash).is_none() && self.put_stub(&write, stub, self.now).is_ok()
    }

    #[inline(never)]
    pub(super) fn put_any_restored(
        &mut self,
        replica: &Replica<'_>,
        stub: Option<Stub>,
        hash: u64,
        was_patched: bool,
    ) -> Option<Restored> {
        for _ in 0..TRIES_MAX {
            let here =
                self.locate(hash, replica.key.bytes, self.now.seconds()).map(|(place, location)| Found { place, location });
            let is_repeated = here.is_some_and(|Found { location, .. }| {
                let record = self.log.record(location);
                // Cleaning drops the whole record of a spilled value anyway.
                let is_spill = stub.is_some() && record.stub().is_none();
                record.version() == replica.version && !self.log.is_large(location) && !was_patched && !is_spill
            });
            let found = here.filter(|found| !self.log.record(found.location).is_tombstone());
            let write = Write::new(replica.key.bytes, hash, found, Source::New(replica.value)).like(replica);
            let written = match stub {
                None => self.put(&write, self.now),
                Some(stub) => self.put_stub(&write, stub, self.now),
            };
            match written {
                Ok(_) => {
                    if let Some(Found { place, .. }) = found.filter(|_| stub.is_some()) {
                        // An overwrite counts as a use, but a spill is none.
                        self.index.update(place, Slot::live(self.index.slot(place).location(), 0, false));
                    }
                    self.purge_restored(replica);
                    return Some(if is_repeated { Restored::Repeated } else { Restored::Taken });
                }
                Err(Refusal::Again) => {}
                Err(_) => break,
            }
        }
        None
    }

    /// Frees expired fields at once: the log still has those that were freed before, so they may exceed the memory.
    fn purge_restored(&mut self, replica: &Replica<'_>) {
        if replica.typing.kind == Kind::EXPIRING_HASH {
            self.purge_fields(self.index.hash(&replica.key), usize::MAX, self.now);
        }
    }

    /// Leaves out an item that the log has.
    pub(crate) fn skip(&mut self, key: &Key<'_>) -> Restored {
        self.forget(key, self.now);
        self.journal.enter_loss(key.bytes, self.index.hash(key));
        // Other nodes may have the key, and this count is how the cluster layer learns of that.
        self.statistics.evicted += 1;
        Restored::Skipped
    }

    /// Whether the memory could hold this structure if it held nothing else.
    pub(crate) fn could_hold(&self, large: &dyn Large) -> bool {
        large.footprint_bytes() <= self.arena.limit_bytes()
    }

    /// Restores a structure that was read from the copy named `copy`.
    pub(crate) fn restore_structure(&mut self, replica: &Replica<'_>, large: Box<dyn Large>, copy: Version) -> Restored {
        self.forget(&replica.key, self.now);
        self.end_presizing_for(large.footprint_bytes());
        let merged = self.overdraw(|engine| engine.keep_structure(replica, large, engine.now));
        let Some(found) = self.structure_at(&replica.key, replica.version).filter(|_| merged == Merge::Taken) else {
            return self.skip(&replica.key);
        };
        self.log.set_copy_name(found.location, copy);
        self.purge_restored(replica);
        self.note_length(&replica.key, replica.version);
        Restored::Taken
    }

    /// Applies changes to a structure or a string of the version `base`. False if that version is not
    /// here: a later copy may follow.
    pub(crate) fn restore_changes(&mut self, replica: &Replica<'_>, base: Version) -> bool {
        if replica.typing.kind == Kind::STRING {
            return self.restore_patches(replica, base);
        }
        let is_taken = match self.structure_at(&replica.key, base) {
            Some(_) => self.merge_changes(replica, base, self.now) == Some(Merge::Taken),
            None => self.has_stubs() && self.restore_changes_of_stub(replica, base),
        };
        self.note_length(&replica.key, replica.version);
        is_taken
    }

    /// Works like `restore_changes` for a structure that the replay has spilled.
    #[cold]
    fn restore_changes_of_stub(&mut self, replica: &Replica<'_>, base: Version) -> bool {
        let found =
            self.find_base(Base { key: replica.key.bytes, hash: self.index.hash(&replica.key), version: base }, self.now);
        if found.is_none_or(|found| self.log.record(found.location).stub().is_none()) {
            return false;
        }
        // The new structure does not know the name of its copy.
        self.journal.has_unlogged_forms = true;
        let merged = self.overdraw(|engine| {
            engine.recall(&replica.key, base).ok()?;
            engine.merge_changes(replica, base, engine.now)
        });
        if merged != Some(Merge::Taken) {
            self.give_up_changes(&replica.key);
        }
        merged == Some(Merge::Taken)
    }

    /// Leaves out an item whose logged changes cannot be applied.
    pub(super) fn give_up_changes(&mut self, key: &Key<'_>) {
        self.journal.has_lost_precious |= self.is_precious(key);
        self.skip(key);
    }

    /// Expires an item that the replay has kept past its expiry. The log gets an entry, or each later replay would keep it too.
    pub(crate) fn end_prolonged(&mut self, key: &Key<'_>, version: Version) {
        let (hash, now) = (self.index.hash(key), self.now.seconds());
        if let Some(found) = self.find_base(Base { key: key.bytes, hash, version }, self.now) {
            self.set_expiry(found, Expiry(now.0), now);
            self.find(hash, key.bytes, now);
            self.journal.enter_loss(key.bytes, hash);
        }
    }

    fn structure_at(&mut self, key: &Key<'_>, version: Version) -> Option<Found> {
        let base = Base { key: key.bytes, hash: self.index.hash(key), version };
        self.find_base(base, self.now).filter(|found| self.log.is_large(found.location))
    }

    /// Commands check the length of structures only once there is a long one.
    fn note_length(&mut self, key: &Key<'_>, version: Version) {
        if let Some(found) = self.structure_at(key, version) {
            let record = self.log.record(found.location);
            self.has_long |= self.log.value(record).len() > self.collection_bytes_max(record.typing().kind) / 2;
        }
    }

    /// Removes the records below the version `fence` whose keys satisfy `is_meant`. O(items).
    pub(crate) fn remove_below(&mut self, fence: Version, is_meant: impl Fn(&[u8]) -> bool) {
        let (mut next, mut flushed) = (Some(Cursor::default()), Vec::new());
        while let Some(cursor) = next {
            next = self.walk_lines(cursor, self.now, REMOVED_AT_ONCE, &mut |engine, slot| {
                let record = engine.log.record(slot.location());
                if record.version() < fence && is_meant(record.key()) {
                    flushed.push(slot.location());
                }
            });
            for location in flushed.drain(..) {
                let hash = self.hash_at(location);
                if let Some(place) = self.place_of(location, hash) {
                    self.remove(Found { place, location }, hash);
                }
            }
        }
        self.walked = None;
    }

    /// The number of index lines: the cost of a scan, however few items there are.
    pub(crate) fn lines_count(&self) -> usize {
        self.index.count
    }

    /// Checks whether the node's items that may not be evicted exceed `factor` times their limit, plus the overdraft
    /// that a running node may have.
    pub(crate) fn overflow(&mut self, factor: usize) -> Option<Overflow> {
        self.note_kept();
        let kept = Overflow { needed_bytes: self.arena.kept_bytes(), room_bytes: self.arena.kept_bytes_max(), is_kept: true };
        let all = Overflow { needed_bytes: self.arena.used_bytes(), room_bytes: self.arena.limit_bytes(), is_kept: false };
        if self.journal.has_lost_precious {
            let bound = if self.options.eviction_disabled { all } else { kept };
            return Some(Overflow { needed_bytes: bound.needed_bytes.max(bound.room_bytes + 1), ..bound });
        }
        let mut bounds = std::iter::once(kept).chain(self.options.eviction_disabled.then_some(all));
        bounds.find(|bound| bound.needed_bytes > factor * bound.room_bytes + self.overdraft_bytes_max())
    }
}

/// Records that `remove_below` collects before it removes them.
const REMOVED_AT_ONCE: u32 = 256;

#[cfg(all(test, feature = "planted_faults"))]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::arena::Arena;
    use crate::engine::Options;
    use crate::engine::flash::simulated::{self, Disk, Tier};

    const NOW: Timestamp = Timestamp { unix_ms: 1_800_000_000_000 };
    const MEMORY_BYTES: usize = 16 << 20;
    const ITEMS_COUNT: usize = 4000;

    /// Loads a core whose neighbour has taken all memory and the overdraft. Returns its items, and checks the memory that they add.
    fn count_loaded_late(has_flash: bool) -> u64 {
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 2, eviction_disabled: false, replication: None };
        let arena = Arena::new(MEMORY_BYTES, 2 * MEMORY_BYTES, 2).unwrap();
        let mut engine = Engine::with_secret(options, arena.clone(), [1, 2]);
        if has_flash {
            let tier = Tier::new(Arc::new(Disk::default()), 64, 1 << 20, 2);
            let options =
                simulated::Options { value_bytes_min: 512, is_compressed: false, write_bytes_per_s: 0, is_durable: true };
            tier.attach(&mut engine, options, false);
            tier.open();
        }
        engine.begin_loading(NOW);
        engine.set_blocking_on_flash(true);
        arena.charge_used(MEMORY_BYTES + engine.overdraft_bytes_max());
        let before_bytes = arena.used_bytes();
        for number in 0..ITEMS_COUNT {
            // The short values cannot spill.
            let (name, value) =
                (format!("key{number}"), Value::Bytes(&[b'v'; 16_000][..if number % 4 == 0 { 16_000 } else { 200 }]));
            engine.restore_item(&Replica::string(Key::new(name.as_bytes()), value, 0, Version::first_at(NOW), Expiry::NEVER));
            assert!(arena.used_bytes() <= before_bytes + (2 << 20), "item {number}: {}", arena.used_bytes() - before_bytes);
        }
        engine.statistics().items_count
    }

    /// Symptom: a cache that started with less memory lacked up to two thirds of its items, while its flash file had room.
    #[test]
    fn a_core_that_loads_last_spills_what_the_memory_cannot_hold() {
        assert_eq!([true, false].map(count_loaded_late), [ITEMS_COUNT as u64, 0]);
    }
}
