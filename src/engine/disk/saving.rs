//! Writes unchanged items to disk: for log cleaning, snapshots, new logs and warm restarts.
//!
//! ```text
//!   cleaning   an old record --is it the key's present version?--> written again
//!   Pass       index line by index line, between requests: a snapshot, or the beginning of a new log
//!   Pour       extent by extent, oldest first, each freed when it is written: a warm restart needs the memory once
//! ```
//!
//! Lives here: these three. Not here: structures, which each leaves to a `Copier` (`structures`); when they run (`shard::disk`).

use super::entries::unhashed;
use super::{Copier, Form, Noted, Target, is_planted};
use crate::call::Kind;
use crate::command::{Replica, Value};
use crate::engine::commands::memcached::Found;
use crate::engine::eviction::Batch;
use crate::engine::store::item::Record;
use crate::engine::store::segment::{Location, Queue};
use crate::engine::{Engine, Walk};
use crate::key::Key;
use crate::time::Timestamp;
use crate::version::Version;

impl Engine {
    /// Writes the item of an old record again if it still has that version and form, or if its patches build on that version.
    pub(crate) fn save_again(&self, old: &Replica<'_>, form: Form<'_>, copier: &mut Copier, put: impl FnMut(Noted<'_>)) {
        let (key, version) = (&old.key, old.version);
        let Some(slot) = self.slot_of(key.bytes, self.index.hash(key)) else { return };
        let record = self.log.record(slot.location());
        // Each copy that is written here replaces the one before it, so the chain needs no update.
        let is_base = || self.journal.chains.copy_of(key.bytes, record.version()).is_some_and(|copy| copy <= version);
        if (record.version() != version && !is_base()) || !self.is_worth_saving(record) || !self.is_form_of(form, record) {
            return;
        }
        match self.log.copy_name(slot.location()) {
            _ if !self.is_logged_in_parts(slot.location()) => self.log_record(record, *key, self.uses_of(slot), put),
            Some(Version::NONE) => copier.push(key.bytes),
            _ => {}
        }
    }

    /// Saves the collection of a key again, if the log has it only as the copy `copy` and its changes.
    pub(crate) fn copy_again(
        &self,
        key: &[u8],
        copy: Version,
        form: Form<'_>,
        copier: &mut Copier,
        put: impl FnMut(Noted<'_>),
    ) {
        let Some(slot) = self.slot_of(key, self.index.hash(&Key::new(key))) else { return };
        let record = self.log.record(slot.location());
        if !self.is_worth_saving(record) || is_planted!(self, StructureNotMoved) {
            return;
        }
        // The start has spilled values without a journal, and a structure loses the name of its copy on flash.
        let is_unnamed = matches!(form, Form::Any) && record.typing().kind != Kind::STRING;
        if self.is_logged_in_parts(slot.location()) {
            let name = self.log.copy_name(slot.location());
            if name == Some(copy) || (is_unnamed && name == Some(Version::NONE)) {
                copier.push(key);
            }
        } else if self.is_buffered_collection(record) || (is_unnamed && self.is_on_flash(record)) {
            self.log_record(record, unhashed(key), self.uses_of(slot), put);
        }
    }

    /// Writes the fences and the planned flush.
    pub(crate) fn save_fences(&self, put: &mut dyn FnMut(Noted<'_>)) {
        put(Noted::PlannedFlush(self.planned));
        if self.fence.is_some() {
            put(Noted::Fence(self.fence));
        }
        self.fences.iter().for_each(|(id, version)| put(Noted::PartitionFence(id, version)));
    }

    pub(crate) fn planned_flush(&self) -> Option<Timestamp> {
        self.planned
    }

    /// The approximate number of bytes that a pass would write.
    #[inline]
    pub(crate) fn live_bytes(&self) -> u64 {
        (self.log.live_bytes + self.log.values_bytes()) as u64
    }

    /// The approximate number of bytes that a log needs: those of a pass, and the notes of unsaved writes.
    #[inline]
    pub(crate) fn log_need_bytes(&self) -> u64 {
        self.live_bytes() + self.unsaved_bytes() as u64
    }

    /// Whether a record must be saved. In a ring, an expired item still rejects older replicas.
    pub(super) fn is_worth_saving(&self, record: Record<'_>) -> bool {
        let guards = self.options.replication.is_some() && record.version() > self.settled;
        !self.is_flushed_or_covered(record) && (guards || !record.expiry().expired(self.now.seconds()))
    }
}

/// A scan that writes every item that exists throughout the scan.
pub(crate) struct Pass {
    walk: Walk,
    /// The records of the index lines below this one were prefetched.
    prefetched: usize,
    /// Items with a higher version are written by the journal.
    version_max: Version,
}

impl Pass {
    pub fn new(version_max: Version) -> Self {
        Self { walk: Walk::default(), prefetched: 0, version_max }
    }

    /// Writes a few items, and returns their approximate length. `None` when these were the last ones.
    pub fn step(
        &mut self,
        engine: &mut Engine,
        now: Timestamp,
        copier: &mut Copier,
        put: &mut dyn FnMut(Noted<'_>),
    ) -> Option<usize> {
        let end = self.walk.line() + LINES_AHEAD;
        for line in std::mem::replace(&mut self.prefetched, end)..end {
            engine.index.visit_line(line, |slot| engine.log.prefetch(slot.location()));
        }
        let (has_tombstones, mut bytes) = (engine.options.replication.is_some(), STEP_BYTES_MIN);
        let is_over = engine.walk_used_slots(&mut self.walk, now, STEP_ITEMS, &mut |engine, slot, replica, used| {
            if used.was_visited || (replica.tombstone && !has_tombstones) {
                return;
            }
            let is_lent = replica.typing.kind != Kind::STRING && replica.value.is_empty();
            let record = engine.log.record(slot.location());
            let is_cold = if copier.target == Target::Log { engine.is_on_flash(record) } else { record.stub().is_some() };
            match (is_cold && !replica.tombstone).then_some(record) {
                None if is_lent || matches!(replica.value, Value::Large(_)) => copier.push(replica.key.bytes),
                _ if replica.version > self.version_max && !engine.is_buffered_collection(record) => {}
                Some(_) if copier.target == Target::Snapshot => copier.cold.push(replica.key.bytes),
                Some(record) => {
                    bytes += replica.key.bytes.len() + engine.logged_bytes(record);
                    engine.save_record(record, replica.key, used.count, &mut *put);
                }
                None => {
                    bytes += replica.key.bytes.len() + replica.value.len();
                    put(Noted::Item(replica, used.count));
                }
            }
        });
        engine.journal.chains.is_on |= is_over && copier.target == Target::Log;
        (!is_over).then_some(bytes)
    }
}

/// A scan that writes every item and removes it. Nothing else may use the engine meanwhile.
#[derive(Default)]
pub(crate) struct Pour {
    /// The segment that is being emptied, and the offset after the batch.
    segment: Option<(u32, u32)>,
    /// That segment's next records, whose index lines were prefetched.
    batch: Batch,
    /// The structure that the copier was given last.
    copied: Option<Location>,
    unreleased_bytes: usize,
}

impl Pour {
    /// Begins a pour. Its stubs must stay valid, so the engine gives up no region from now on.
    pub fn new(engine: &mut Engine) -> Self {
        engine.hold_regions(true);
        engine.write_buffers();
        Self::default()
    }

    /// Writes and removes a few items, and returns their approximate length. `None` when none is left. The copier must be empty.
    pub fn step(
        &mut self,
        engine: &mut Engine,
        now: Timestamp,
        copier: &mut Copier,
        put: &mut dyn FnMut(Noted<'_>),
    ) -> Option<usize> {
        engine.advance(now);
        engine.stop_drain();
        let bytes = match self.segment {
            Some((id, offset)) => self.pour_segment(engine, (id, offset), copier, put),
            None => {
                // A successor with less memory evicts the items that it has read first.
                let id = [Queue::KeptCold, Queue::Kept, Queue::Cold, Queue::Resident, Queue::Small, Queue::Main]
                    .into_iter()
                    .find_map(|queue| engine.log.oldest(queue))?;
                match engine.log.extent(id).value_record() {
                    Some(location) => self.pour_record(engine, (location, engine.hash_at(location)), copier, put),
                    None => {
                        engine.log.start_draining(id);
                        (self.segment, self.batch) = (Some((id, 0)), Batch::new());
                        0
                    }
                }
            }
        };
        self.unreleased_bytes += bytes;
        if self.unreleased_bytes >= RELEASED_BYTES {
            self.unreleased_bytes = 0;
            while engine.log.leaving.shed() || engine.log.give_back(0) + engine.log.give_pages_back(0) > 0 {}
            engine.arena.release_free();
        }
        Some(STEP_BYTES_MIN + bytes)
    }

    fn pour_segment(
        &mut self,
        engine: &mut Engine,
        (id, offset): (u32, u32),
        copier: &mut Copier,
        put: &mut dyn FnMut(Noted<'_>),
    ) -> usize {
        engine.index.prefetch_behind(self.batch.iter().map(|&(_, hash)| hash));
        let (batch, next) = engine.look_ahead(id, offset, STEP_ITEMS);
        let mut bytes = 0;
        for record @ (Location(units), _) in self.batch.clone() {
            engine.log.prefetch(Location(units + UNITS_AHEAD));
            bytes += self.pour_record(engine, record, copier, put);
            if !copier.is_empty() {
                // The next step sees this batch again, and skips the records that are already removed.
                return bytes;
            }
        }
        (self.segment, self.batch) = (Some((id, next)), batch);
        if engine.log.extent(id).live_items == 0 {
            engine.log.finish_draining(id);
            self.segment = None;
        }
        bytes
    }

    /// Writes and removes one record, and returns the freed bytes. A structure goes to the copier on the first visit, and
    /// is removed on the second.
    #[inline]
    fn pour_record(
        &mut self,
        engine: &mut Engine,
        (location, hash): (Location, u64),
        copier: &mut Copier,
        put: &mut dyn FnMut(Noted<'_>),
    ) -> usize {
        let Some(place) = engine.place_of(location, hash) else { return 0 };
        let record = engine.log.record(location);
        if engine.is_worth_saving(record) && self.copied != Some(location) {
            if !(record.is_extended() && engine.is_logged_in_parts(location)) {
                engine.save_record(record, unhashed(record.key()), engine.uses_of(engine.index.slot(place)), put);
            } else if !engine.log.lacks_large(location) {
                self.copied = Some(location);
                copier.push(record.key());
                return 0;
            }
        }
        let bytes = record.record_bytes() + engine.log.extent_bytes(record);
        engine.remove_as(Found { place, location }, hash, None);
        bytes
    }
}

/// Items of one step.
const STEP_ITEMS: u32 = 16;
/// Index lines whose records a pass prefetches: those of about two steps.
const LINES_AHEAD: usize = 6;
/// How far ahead a pour prefetches its segment, in units of a location: three batches of small items.
const UNITS_AHEAD: u64 = 3 << 10;
/// Bytes that a step counts beside keys and values: the headers of its records, or the work of finding none.
const STEP_BYTES_MIN: usize = 256;
/// Bytes that a pour writes before it returns their memory to the operating system.
const RELEASED_BYTES: usize = 4 << 20;
