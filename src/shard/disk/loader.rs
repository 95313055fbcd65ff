//! Records of logs or snapshots back into a shard.
//!
//! ```text
//!   begin(origin) --> load, load, .. --> end        for each core that wrote; keys of other cores are passed over
//!   finish                                          fences, the clock, and whether all that must stay fits
//! ```
//!
//! Each core has its own clock, so a flush in one file says nothing about the keys of another: it removes the keys of its origin only. The
//! time stands still while a shard loads.
//!
//! Records with stubs must be loaded before the regions of the flash tier are opened. With open regions, whole values spill as they come.
//!
//! Lives here: other core counts, moved databases, the parts of structures. Not here: reading files (`disk`), memory (`engine::disk`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use arrayvec::ArrayVec;

use super::duplicates::Duplicates;
use super::records::{BEGIN, COVER, NO_FLUSH, RENEWABLE, RING, UNSAVED, partition_fence};
use crate::call::databases::records;
use crate::call::{Kind, Large};
use crate::command::{Replica, Typing, Value};
use crate::disk::{Origin, Record, Recovered};
use crate::engine::{Engine, Entries, FenceId, Overflow, Recovery, Restored, is_planted};
use crate::key::{Key, KeyScratch, database_of, losers};
use crate::limits;
use crate::routing::{Place, Routes, ShardId};
use crate::shard::Shard;
use crate::time::{Expiry, Monotonic, Timestamp};
use crate::version::Version;

/// Loads one shard that has no items and serves nobody yet.
#[derive(Default)]
pub struct Loader {
    /// Places of databases, then and now.
    moves: Vec<(u8, u8)>,
    now: Option<Timestamp>,
    source: Source,
    /// The lowest fence of the origins so far, which holds for all keys.
    fence: Option<Version>,
    planned: Option<Timestamp>,
    /// For each fence, the newest tombstone that has expired.
    partition_fences: BTreeMap<FenceId, Version>,
    /// Structures and renewable strings that are kept beyond their end, since a later change may move it.
    ended: HashMap<Box<[u8]>, Version>,
    /// Keys with a change behind damage that found no base, and with no whole value since.
    cut_keys: BTreeSet<Box<[u8]>>,
    duplicates: Duplicates,
    unsaved: Recovery,
    version_limit: Version,
    is_damaged: bool,
    skips_stubs: bool,
    skipped: u64,
    skipped_stubs: u64,
}

/// The state of the origin that is being read.
#[derive(Default)]
struct Source {
    /// The cores that there were, and the one that wrote.
    core: Option<(Routes, ShardId)>,
    fence: Version,
    planned: Option<Timestamp>,
    /// No item of it in memory is older.
    oldest: Option<Version>,
    /// The version of the last string that was announced as renewable.
    renewable: Option<Version>,
    /// Records since its flushed items were last removed.
    records_count: usize,
    /// A copy that took many turns, and one that was written at once in its middle.
    arrivals: ArrayVec<Arrival, 2>,
}

/// A structure of which some parts were read.
struct Arrival {
    key: Box<[u8]>,
    copy: Version,
    parts_count: u32,
    large: Option<Box<dyn Large>>,
}

/// The outcome of a load.
pub struct Loaded {
    /// Items in memory.
    pub items: u64,
    /// Items that were left out, because they are too long for this node or are no value of their type.
    pub skipped: u64,
    /// The part of `skipped` that [`Loader::skip_stubs`] has caused.
    pub(crate) skipped_stubs: u64,
    /// Stored keys whose later changes built on a damaged record, up to `CUT_KEYS_MAX`.
    pub(crate) cut_keys: Vec<Box<[u8]>>,
    pub(super) entries: Entries,
    pub(super) duplicates: Duplicates,
}

/// Why a node cannot start on its data. The files are unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadError {
    /// The kept databases need at least so many bytes.
    KeptTooLarge { needed_bytes: usize, room_bytes: usize },
    /// Under `-M`, the items do.
    TooLarge { needed_bytes: usize, room_bytes: usize },
    /// One item that may not be evicted finds no memory.
    NoRoom,
    /// A value is of a type that the registry lacks.
    UnknownType(Kind),
    /// So many writes behind are unsaved, and no upstream of this start takes them.
    Unsaved(usize),
    /// A value is on flash, and the node has no flash tier.
    NoFlash,
    /// A value is on flash, and outside the files of the node's tier.
    OtherFlash,
}

/// Records whose keys are prefetched together.
pub(super) type Batch<'a> = ArrayVec<Record<'a>, { limits::BATCH_COMMANDS_MAX }>;

impl Loader {
    /// `moves` has the old and the new place of each database that has moved. With any, every core must read all origins.
    pub fn new(moves: &[(u8, u8)]) -> Self {
        Self { moves: moves.to_vec(), ..Self::default() }
    }

    /// Leaves out the items whose values lie outside the shard's flash files. They count as skipped, even if they are precious.
    pub fn skip_stubs(&mut self) {
        self.skips_stubs = true;
    }

    /// The records that one core has written follow.
    pub fn begin(&mut self, shard: &mut Shard, origin: Origin, now: Timestamp) {
        shard.engine.begin_loading(*self.now.get_or_insert(now));
        let routes = Routes::new(origin.cores.max(1), origin.buckets.max(1));
        self.source = Source { core: Some((routes, ShardId(origin.core))), ..Source::default() };
    }

    /// Takes the next records of the origin.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub fn load<'a>(
        &mut self,
        shard: &mut Shard,
        records: impl Iterator<Item = Record<'a>>,
        now: Timestamp,
    ) -> Result<(), LoadError> {
        // No event loop runs the tier's I/O yet.
        let was_blocking = shard.engine.set_blocking_on_flash(true);
        let loaded = self.load_batches(shard, records, now);
        shard.engine.set_blocking_on_flash(was_blocking);
        loaded
    }

    fn load_batches<'a>(
        &mut self,
        shard: &mut Shard,
        mut records: impl Iterator<Item = Record<'a>>,
        now: Timestamp,
    ) -> Result<(), LoadError> {
        let (now, mut batch) = (*self.now.get_or_insert(now), Batch::new());
        loop {
            batch.clear();
            batch.extend(records.by_ref().take(limits::BATCH_COMMANDS_MAX));
            if batch.is_empty() {
                break;
            }
            shard.prepare(batch.iter().filter_map(key_of));
            self.source.records_count += batch.len();
            batch.iter().try_for_each(|record| self.take(shard, record, now))?;
        }
        tick(&mut shard.engine, now, TICKS_PER_LOAD);
        self.check_room(&mut shard.engine, PEAK_FACTOR, now)
    }

    /// Some of the records so far were damaged. Before that, a change without its base is no loss: a copy of its item follows.
    pub(crate) fn note_damage(&mut self) {
        self.is_damaged = true;
    }

    /// All records of the origin were given.
    pub fn end(&mut self, shard: &mut Shard, recovered: &Recovered, now: Timestamp) {
        let engine = &mut shard.engine;
        if Engine::is_possible(recovered.clock.max(recovered.version_limit())) {
            engine.observe(recovered.clock);
            self.version_limit = self.version_limit.max(recovered.version_limit());
        }
        match self.source.planned {
            // A write after that moment would have had the fence in front of it.
            Some(at) if at <= now => self.source.fence = engine.clock().next(),
            planned => self.planned = self.planned.max(planned),
        }
        self.remove_flushed(engine);
        self.fence = Some(self.fence.map_or(self.source.fence, |fence| fence.min(self.source.fence)));
        self.is_damaged |= recovered.damaged_bytes > 0;
    }

    /// All origins were read.
    ///
    /// # Errors
    /// Items that may not be evicted do not fit.
    pub fn finish(mut self, shard: &mut Shard, now: Timestamp) -> Result<Loaded, LoadError> {
        let engine = &mut shard.engine;
        engine.end_presizing();
        self.ended.iter().for_each(|(key, version)| engine.end_prolonged(&Key::new(key), *version));
        engine.restore_unsaved(std::mem::take(&mut self.unsaved)).map_err(LoadError::Unsaved)?;
        // Whole values that exceed the memory are spilled as soon as the regions are open.
        let factor = if engine.awaits_regions() { PEAK_FACTOR } else { 1 };
        engine.blocking_on_flash(|engine| self.check_room(engine, factor, now))?;
        let entries = engine.finish_loading(|engine| {
            engine.raise_fence(self.fence.unwrap_or_default());
            self.planned.into_iter().for_each(|at| engine.flush(at));
            self.partition_fences.iter().for_each(|(id, version)| engine.raise_fence_at(*id, *version));
        });
        if let Some(mut turn) = shard.turn(now, Monotonic::LONG_AGO) {
            // The other owners would send only the writes since the stop, and never the items that were left out.
            turn.finish_restore(self.is_damaged || self.skipped > 0);
        }
        if !is_planted!(shard.engine, NoVersionLimit) {
            shard.engine.observe(self.version_limit);
        }
        let (items, cut_keys) = (shard.engine.statistics().items_count, self.cut_keys.into_iter().collect());
        Ok(Loaded {
            items,
            skipped: self.skipped,
            skipped_stubs: self.skipped_stubs,
            cut_keys,
            entries,
            duplicates: self.duplicates,
        })
    }

    #[inline]
    fn take(&mut self, shard: &mut Shard, record: &Record<'_>, now: Timestamp) -> Result<(), LoadError> {
        let Some(key) = key_of(record) else {
            self.take_keyless(shard, record, now);
            return Ok(());
        };
        let mut buffer = KeyScratch::new();
        let Some(key) = self.own_key(shard, *key, &mut buffer) else { return Ok(()) };
        let engine = &mut shard.engine;
        if self.is_damaged && !matches!(record, Record::Change { .. }) {
            self.cut_keys.remove(key.bytes);
        }
        match *record {
            Record::Item { replica, uses } if Some(replica.version) == self.source.renewable && is_sound(&replica) => {
                self.take_renewable(engine, &Replica { key, ..replica }, uses, now)?
            }
            Record::Item { ref replica, uses } if is_sound(replica) && self.moves.is_empty() => {
                self.take_item(engine, replica, uses, now)?
            }
            Record::Item { replica, uses } if is_sound(&replica) => {
                self.take_item(engine, &Replica { key, ..replica }, uses, now)?
            }
            Record::Stub { replica, uses } if is_sound(&replica) => {
                self.take_stub(engine, &Replica { key, ..replica }, uses)?
            }
            Record::Part { replica, index, is_last, .. } if is_sound(&replica) => {
                self.take_part(engine, &Replica { key, ..replica }, (index, is_last), now)?;
            }
            Record::Change { replica, base } if is_sound(&replica) => {
                let replica = Replica { key, ..replica };
                if engine.restore_changes(&prolonged(&replica, now), base) {
                    self.note_end(&replica, now);
                } else if self.is_damaged {
                    self.note_cut_key(engine, &replica, now);
                }
            }
            _ => {
                engine.forget(&key, now);
                if !self.ended.is_empty() {
                    self.ended.remove(key.bytes);
                }
            }
        }
        Ok(())
    }

    #[cold]
    fn note_cut_key(&mut self, engine: &mut Engine, change: &Replica<'_>, now: Timestamp) {
        let is_new = self.cut_keys.len() < CUT_KEYS_MAX && !self.cut_keys.contains(change.key.bytes);
        // A change may follow a copy that has it already.
        if is_new && engine.copy_of(&change.key, now).is_none_or(|copy| copy.version < change.version) {
            self.cut_keys.insert(change.key.bytes.into());
        }
    }

    fn take_keyless(&mut self, shard: &mut Shard, record: &Record<'_>, now: Timestamp) {
        match *record {
            Record::Note { topic: BEGIN, version: copy, bytes } => {
                let mut buffer = KeyScratch::new();
                let Some(key) = self.own_key(shard, Key::new(bytes), &mut buffer) else { return };
                if self.source.arrivals.is_full() {
                    // A delete or a stop has cut that copy short.
                    self.source.arrivals.remove(0);
                }
                self.source.arrivals.push(Arrival { key: key.bytes.into(), copy, parts_count: 0, large: None });
            }
            Record::Note { topic: RENEWABLE, version, .. } => self.source.renewable = Some(version),
            Record::Note { topic: COVER, version, bytes } => {
                if let Some(key) = self.own_key(shard, Key::new(bytes), &mut KeyScratch::new()) {
                    shard.engine.restore_cover(key.bytes, version);
                }
            }
            Record::Note { topic: RING, bytes, .. } => {
                if let Some(mut turn) = shard.turn(now, Monotonic::LONG_AGO) {
                    turn.restore_note(bytes);
                }
            }
            Record::Note { topic: UNSAVED, bytes, .. } => {
                _ = self.unsaved.take(bytes, |key| shard.route(key.hash) == Place::Here)
            }
            Record::Fence(version) if Engine::is_possible(version) => {
                self.source.fence = self.source.fence.max(version);
                // Many flushes of few items must not cost a walk each.
                if self.source.records_count * LINES_PER_RECORD >= shard.engine.lines_count() {
                    self.remove_flushed(&mut shard.engine);
                }
            }
            Record::FlushAt(at) => self.source.planned = Some(at).filter(|at| *at != NO_FLUSH),
            _ => partition_fence(record).into_iter().for_each(|(id, version)| shard.engine.raise_fence_at(id, version)),
        }
    }

    #[inline]
    fn take_item(&mut self, engine: &mut Engine, replica: &Replica<'_>, uses: u8, now: Timestamp) -> Result<(), LoadError> {
        let kind = replica.typing.kind;
        if kind != Kind::STRING {
            let check = engine.registry().type_of(kind).ok_or(LoadError::UnknownType(kind))?.check;
            if !matches!(replica.value, Value::Bytes(packed) if check(packed)) {
                engine.skip(&replica.key);
                self.skipped += 1;
                return Ok(());
            }
        }
        if replica.tombstone {
            // A snapshot may have met keys of a record before their delete, and its tombstone afterwards.
            engine.restore_cover(replica.key.bytes, replica.version);
        }
        let restored = engine.restore_item(replica);
        if replica.tombstone && (restored == Restored::Skipped || replica.expiry.expired(now.seconds())) {
            let fence = self.partition_fences.entry(engine.fence_for(&replica.key)).or_default();
            *fence = replica.version.max(*fence);
        }
        if uses > 0 {
            engine.note_uses(&replica.key, uses);
        }
        self.count(engine, replica, restored)
    }

    #[cold]
    fn take_renewable(
        &mut self,
        engine: &mut Engine,
        replica: &Replica<'_>,
        uses: u8,
        now: Timestamp,
    ) -> Result<(), LoadError> {
        self.source.renewable = None;
        self.note_end(replica, now);
        self.take_item(engine, &prolonged(replica, now), uses, now)?;
        engine.restore_renewable(replica.key.bytes, replica.version);
        Ok(())
    }

    #[inline]
    fn take_stub(&mut self, engine: &mut Engine, replica: &Replica<'_>, uses: u8) -> Result<(), LoadError> {
        let kind = replica.typing.kind;
        if kind != Kind::STRING && engine.registry().type_of(kind).is_none() {
            return Err(LoadError::UnknownType(kind));
        }
        let Some(restored) = engine.restore_stub(replica) else {
            if self.skips_stubs {
                engine.skip(&replica.key);
                self.skipped += 1;
                self.skipped_stubs += 1;
                return Ok(());
            }
            return Err(if engine.has_flash() { LoadError::OtherFlash } else { LoadError::NoFlash });
        };
        if uses > 0 {
            engine.note_uses(&replica.key, uses);
        }
        self.count(engine, replica, restored)
    }

    fn take_part(
        &mut self,
        engine: &mut Engine,
        replica: &Replica<'_>,
        (index, is_last): (u32, bool),
        now: Timestamp,
    ) -> Result<(), LoadError> {
        let (arrivals, kind) = (&mut self.source.arrivals, replica.typing.kind);
        let Some(at) = arrivals.iter().rposition(|arrival| *arrival.key == *replica.key.bytes) else { return Ok(()) };
        let begin = engine.registry().type_of(kind).and_then(|row| row.begin).ok_or(LoadError::UnknownType(kind))?;
        let mut arrival = arrivals.remove(at);
        let mut large = arrival.large.take().unwrap_or_else(begin);
        // A part is missing only where the reader has counted damage.
        if index != arrival.parts_count || !matches!(replica.value, Value::Bytes(part) if large.change(part, true)) {
            return Ok(());
        }
        let restored = if !engine.could_hold(&*large) {
            engine.skip(&replica.key)
        } else if !is_last {
            arrivals.insert(at, Arrival { parts_count: index.saturating_add(1), large: Some(large), ..arrival });
            return Ok(());
        } else if large.change(&[], false) {
            self.note_end(replica, now);
            engine.restore_structure(&prolonged(replica, now), large, arrival.copy)
        } else {
            return Ok(());
        };
        self.count(engine, replica, restored)
    }

    #[inline]
    fn count(&mut self, engine: &Engine, replica: &Replica<'_>, restored: Restored) -> Result<(), LoadError> {
        self.source.oldest = Some(self.source.oldest.map_or(replica.version, |oldest| oldest.min(replica.version)));
        match restored {
            Restored::Taken => {}
            Restored::Repeated => self.duplicates.add(replica),
            Restored::Skipped if engine.is_precious(&replica.key) => return Err(LoadError::NoRoom),
            Restored::Skipped => self.skipped += 1,
        }
        Ok(())
    }

    fn note_end(&mut self, replica: &Replica<'_>, now: Timestamp) {
        if has_ended(replica, now) {
            self.ended.insert(replica.key.bytes.into(), replica.version);
        }
    }

    /// The key as it is stored today, if it is this shard's.
    #[inline(always)]
    fn own_key<'k>(&self, shard: &Shard, key: Key<'k>, buffer: &'k mut KeyScratch) -> Option<Key<'k>> {
        let key = if self.moves.is_empty() { key } else { moved(key, self.moves.iter().copied(), buffer)? };
        (matches!(shard.route(key.hash), Place::Here) && key.bytes.len() <= limits::ITEM_KEY_BYTES_MAX).then_some(key)
    }

    fn remove_flushed(&mut self, engine: &mut Engine) {
        let Source { core: Some((routes, core)), fence, oldest: Some(oldest), records_count, .. } = &mut self.source else {
            return;
        };
        if *oldest >= *fence {
            return;
        }
        engine.remove_below(*fence, |key| {
            let (back, mut buffer) = (self.moves.iter().map(|&(old, new)| (new, old)), KeyScratch::new());
            moved(Key::new(key), back, &mut buffer).is_some_and(|key| routes.core_of(key.hash) == *core)
        });
        (*oldest, *records_count) = (*fence, 0);
    }

    fn check_room(&mut self, engine: &mut Engine, factor: usize, now: Timestamp) -> Result<(), LoadError> {
        if engine.overflow(factor).is_none() {
            return Ok(());
        }
        self.remove_flushed(engine);
        tick(engine, now, TICKS_BEFORE_REFUSAL);
        match engine.overflow(factor) {
            None => Ok(()),
            Some(Overflow { needed_bytes, room_bytes, is_kept: true }) => {
                Err(LoadError::KeptTooLarge { needed_bytes, room_bytes })
            }
            Some(Overflow { needed_bytes, room_bytes, .. }) => Err(LoadError::TooLarge { needed_bytes, room_bytes }),
        }
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (subject, needed_bytes, room_bytes) = match *self {
            Self::KeptTooLarge { needed_bytes, room_bytes } => ("the kept databases", needed_bytes, room_bytes),
            Self::TooLarge { needed_bytes, room_bytes } => {
                ("the saved items, which -M forbids to evict,", needed_bytes, room_bytes)
            }
            Self::NoRoom => return f.write_str("a saved item that may not be evicted does not fit: raise --memory_size"),
            Self::NoFlash => return f.write_str("some saved values are on flash: start with the same --flash as before"),
            Self::OtherFlash => {
                return f
                    .write_str("some saved values lie outside the files of --flash: give the same files and sizes as before");
            }
            Self::Unsaved(count) => {
                return write!(
                    f,
                    "the log has at least {count} writes that their upstream lacks: start with the same --upstream and write=behind"
                );
            }
            Self::UnknownType(Kind(number)) => {
                return write!(
                    f,
                    "the saved items include values of an unknown type ({number}): start the program that wrote them"
                );
            }
        };
        let (needed, room) = (needed_bytes.div_ceil(1 << 20), room_bytes >> 20);
        write!(f, "{subject} need at least {needed} MiB and have room for {room}: raise --memory_size")
    }
}

impl std::error::Error for LoadError {}

/// The key whose item a record changes.
#[inline(always)]
pub(super) fn key_of<'r>(record: &'r Record<'_>) -> Option<&'r Key<'r>> {
    match record {
        Record::Item { replica, .. }
        | Record::Change { replica, .. }
        | Record::Part { replica, .. }
        | Record::Stub { replica, .. } => Some(&replica.key),
        Record::Dropped { key, .. } => Some(key),
        _ => None,
    }
}

/// The key at the place to which its database moves.
fn moved<'k>(key: Key<'k>, mut moves: impl Iterator<Item = (u8, u8)>, buffer: &'k mut KeyScratch) -> Option<Key<'k>> {
    if let Some(record) = records::Record::of_tombstone(key.bytes) {
        let place = moves.find(|(source, _)| *source == record.place).map_or(record.place, |(_, target)| target);
        return Some(records::Record { place, ..record }.tombstone(buffer));
    }
    if let Some(subject) = losers::subject_of(key.bytes) {
        let (place, name) = database_of(subject);
        let Some((_, target)) = moves.find(|(source, _)| *source == place) else { return Some(key) };
        let mut stored = KeyScratch::new();
        buffer.clear();
        losers::store(Key::stored_name(name, target, &mut stored)?.bytes, buffer)?;
        return Some(Key::new(buffer));
    }
    let (place, name) = database_of(key.bytes);
    match moves.find(|(source, _)| *source == place) {
        Some((_, target)) => Key::stored_name(name, target, buffer),
        None => Some(key),
    }
}

/// Whether an engine can have written this.
#[inline]
pub(in crate::shard) fn is_sound(replica: &Replica<'_>) -> bool {
    let is_bare = || replica.value.is_empty() && replica.typing == Typing::default();
    Engine::is_possible(replica.version) && replica.typing.early_ms < 1000 && (!replica.tombstone || is_bare())
}

fn has_ended(replica: &Replica<'_>, now: Timestamp) -> bool {
    replica.typing.deadline(replica.expiry).is_some_and(|deadline| deadline <= now.unix_ms)
}

/// The same without an end that has passed.
fn prolonged<'a>(replica: &Replica<'a>, now: Timestamp) -> Replica<'a> {
    match has_ended(replica, now) {
        true => Replica { expiry: Expiry::NEVER, typing: Typing { early_ms: 0, ..replica.typing }, ..*replica },
        false => *replica,
    }
}

/// Lets the engine free dead memory, and give other cores theirs.
fn tick(engine: &mut Engine, now: Timestamp, count_max: usize) {
    _ = (0..count_max).all(|_| engine.tick(now, TICK_BUDGET));
}

/// Items that may not be evicted may take so many times their room on the way: the cores are at different moments of their past.
const PEAK_FACTOR: usize = 2;
/// Lines of the index that a walk may visit for each record since the last walk.
const LINES_PER_RECORD: usize = 16;
const TICK_BUDGET: u32 = 256;
const TICKS_PER_LOAD: usize = 16;
const TICKS_BEFORE_REFUSAL: usize = 1 << 20;
/// Keys of a core that are remembered after damage.
const CUT_KEYS_MAX: usize = 1000;
