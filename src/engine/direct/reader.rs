//! A get from the memory of another core's shard.
//!
//! ```text
//!   gate and stripe are open --> copy the index line --> copy the record --> both unchanged? --> judge the copy --> hit or miss
//!   `------------------ a `Lookup` -----------------'    in any doubt: `None`, and the request goes to the owner
//! ```
//!
//! The reader holds no reference into the shard, so the writer never waits and reuses memory at once. Bytes that are not yet validated
//! serve only as addresses and lengths, which are checked against the mapping. A read takes effect when it is validated, so its lookup may
//! be made ahead of earlier requests.
//!
//! Lives here: the steps of a read. Not here: the writer's duties (`direct`), the order of a connection's requests (`runtime`).
//! Unsafe lives here: records and pages are copied while their owner may write to them.

use super::DirectMistake;
use super::exposed::Exposed;
use super::seqlock::Sequence;
use super::uses::Read;
use crate::arena::{self, PAGE_BYTES, PAGE_NUMBER_BYTES, PAGES_HEAD_BYTES};
use crate::call::Kind;
use crate::command::{Item, Value};
use crate::engine::direct::Misses;
use crate::engine::store::index::{Ghost, Slot};
use crate::engine::store::item::{self, EXTENT_ID_BYTES, PlainRecord, Record, UNIT_BYTES};
use crate::engine::store::segment::{self, Location};
use crate::key::Key;
use crate::sync::{copy_racy, load_racy};
use crate::time::{Expiry, Monotonic, Seconds, Timestamp};

/// The clocks and the view of the core that reads.
#[derive(Clone, Copy)]
pub(crate) struct Standpoint {
    pub now: Timestamp,
    pub at: Monotonic,
    /// The stamp of the view by which this node is the key's first owner; `None` on a standalone node.
    pub view: Option<u32>,
}

/// The memory that one core copies other cores' items to.
#[derive(Default)]
pub(crate) struct Reader {
    front: Front,
    long: Long,
}

/// The first bytes of a record, and perhaps some behind it: the lines that are prefetched, with a key of 16 bytes and a value of 100.
type Front = [[u8; 16]; 9];

/// The memory for an item that is longer than its front.
#[derive(Default)]
struct Long {
    record: Vec<u8>,
    /// A value that lies in pages, in one piece.
    joined: Vec<u8>,
}

/// The parts of an `Item` that a read finds. They fit into registers, as a whole item does not.
struct Hit<'a> {
    value: &'a [u8],
    client_flags: u32,
    expiry: Expiry,
    cas: u64,
}

/// A read that has begun and is not validated yet.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    gate: Sequence,
    stripe: Sequence,
    hash: u64,
    lines_count: usize,
}

/// A read that has searched the index.
#[derive(Clone, Copy)]
pub(crate) struct Lookup {
    pub attempt: Attempt,
    /// The slot that has the key's tag.
    slot: Option<Slot>,
}

impl Reader {
    /// Its memory: at most that of the longest record and of the longest value in pages, twice each.
    pub fn bytes(&self) -> usize {
        self.long.record.capacity() + self.long.joined.capacity()
    }

    /// The item of a stored key: `Some(None)` for a miss, `None` in doubt. Never waits, and allocates only for a longer item than ever.
    #[inline(always)]
    pub fn get(&mut self, shard: &Exposed, key: &Key<'_>, standpoint: Standpoint) -> Option<Option<Item<'_>>> {
        self.finish(shard, &Attempt::begin(shard, shard.hasher.hash(key))?.search(shard)?, key, standpoint)
    }

    /// The rest of `get`, any time after the lookup of its key.
    #[inline(always)]
    pub fn finish(
        &mut self,
        shard: &Exposed,
        lookup: &Lookup,
        key: &Key<'_>,
        standpoint: Standpoint,
    ) -> Option<Option<Item<'_>>> {
        if !is_readable(shard, standpoint) {
            return None;
        }
        let (attempt, now) = (&lookup.attempt, standpoint.now.seconds());
        let Some(slot) = lookup.slot else {
            return attempt.confirm_miss(shard, key).map(|()| None);
        };
        let source = Source::at(shard, slot.location())?;
        // SAFETY: a source has the bytes of a front.
        self.front = unsafe { load_racy(source.start) };
        let floor = shard.floor_of(key);
        if !attempt.is_valid(shard) {
            return None;
        }
        let front = self.front.as_flattened();
        let Hit { value, client_flags, expiry, cas } = match PlainRecord::of(front, key.bytes, now, floor) {
            Some(record) => Hit::of(&record, now),
            None => self.long.read(shard, lookup, front, key, now)?,
        };
        let is_noted = slot.is_saturated() && item::is_use_noted(front, now);
        let item = Item {
            value: Value::Bytes(value),
            client_flags,
            expiry,
            remaining_s: expiry.remaining(now),
            ..Item::with_cas(cas)
        };
        (is_noted || shard.uses.push(Read::Found(attempt.hash))).then_some(Some(item))
    }
}

impl Long {
    /// A string that is not whole in its validated front, or is not plain.
    #[inline(never)]
    fn read(&mut self, shard: &Exposed, lookup: &Lookup, front: &[u8], key: &Key<'_>, now: Seconds) -> Option<Hit<'_>> {
        let (attempt, source) = (&lookup.attempt, Source::at(shard, lookup.slot?.location())?);
        let bytes = item::size_by_header(front).unwrap_or_else(|_| item::size(front));
        // A collection is not worth the copy.
        if bytes > source.left_bytes.min(shard.arena.segment_bytes()) || item::kind_of(front) != Kind::STRING {
            return None;
        }
        if DirectMistake::ReadAllocates.is_planted() {
            *self = Self::default();
        }
        self.record.clear();
        // SAFETY: the source has so many bytes.
        unsafe { append_racy(source.start, bytes, &mut self.record) };
        let floor = shard.floor_of(key);
        let record = attempt.is_valid(shard).then(|| Record::new(&self.record))?;
        if !is_ordinary(record, now) || record.version() < floor || !item::is_same_key(record.key(), key.bytes) {
            return None;
        }
        let cas = match record.cas_override() {
            None => record.version().bits(),
            Some(_) if record.grace_s() > 0 => return None,
            Some(cas) => cas,
        };
        let mut value = record.value();
        if record.is_extended() {
            // Only the owner can read a value on flash.
            record.extent()?;
            copy_pages(shard, &value[EXTENT_ID_BYTES..], &mut self.joined)?;
            value = attempt.is_valid(shard).then_some(&self.joined)?;
        }
        Some(Hit { value, client_flags: record.client_flags(), expiry: record.expiry(), cas })
    }
}

impl<'a> Hit<'a> {
    #[inline(always)]
    fn of(record: &PlainRecord<'a>, now: Seconds) -> Self {
        let Item { client_flags, expiry, cas, .. } = record.item(now);
        Self { value: record.value(), client_flags, expiry, cas }
    }
}

impl Attempt {
    /// `None` while the key with this hash of the index may be changing.
    #[inline(always)]
    pub fn begin(shard: &Exposed, hash: u64) -> Option<Self> {
        let (gate, stripe) = (shard.gate().begin()?, shard.stripe(hash).begin()?);
        Some(Self { gate, stripe, hash, lines_count: shard.lines_count() })
    }

    /// `None` where the copies of the index make no chain.
    #[inline(always)]
    pub fn search(self, shard: &Exposed) -> Option<Lookup> {
        Some(Lookup { attempt: self, slot: shard.index.first_match(self.hash, self.lines_count)? })
    }

    /// Validates a miss, and reports it if the key was evicted. `None` also if the key is worth a request to another node or an upstream.
    #[inline(always)]
    fn confirm_miss(&self, shard: &Exposed, key: &Key<'_>) -> Option<()> {
        let ghost = shard.index.ghost(self.hash, self.lines_count)?;
        let is_sure = match shard.misses() {
            Misses::Known => true,
            Misses::KnownWithoutGhost => ghost.is_none_or(|ghost| ghost == Ghost::Expired),
            Misses::Unknown => false,
        };
        let is_miss = is_sure && shard.upstreams.find_stored(key.bytes).is_none() && self.is_valid(shard);
        if is_miss && matches!(ghost, Some(Ghost::Evicted(_))) {
            shard.uses.push(Read::Missed(self.hash));
        }
        is_miss.then_some(())
    }

    #[inline(always)]
    pub fn is_valid(&self, shard: &Exposed) -> bool {
        // The stripe of a hash changes only behind the closed gate.
        shard.stripe(self.hash).is_unchanged(self.stripe) && shard.gate().is_unchanged(self.gate)
    }
}

impl Lookup {
    /// Searches for a hash of `prefetch_line`, and asks the cache for the record.
    #[inline(always)]
    pub fn ahead(shard: &Exposed, hash: u64) -> Option<Self> {
        let lookup = Attempt::begin(shard, hash)?.search(shard)?;
        if let Some(slot) = lookup.slot {
            segment::prefetch_record(shard.segments_base(), slot.location());
        }
        Some(lookup)
    }
}

/// A place among the segments of an arena, with at least the bytes of a `Front` behind it. The shard keeps them mapped.
#[derive(Clone, Copy)]
struct Source {
    start: *const u8,
    left_bytes: usize,
}

impl Source {
    #[inline(always)]
    fn at(shard: &Exposed, location: Location) -> Option<Self> {
        let offset = location.0 as usize * UNIT_BYTES;
        let left_bytes = shard.segments_bytes.checked_sub(offset).filter(|left| *left >= size_of::<Front>())?;
        Some(Self { start: shard.segments_base().wrapping_add(offset), left_bytes })
    }
}

/// Asks the cache for the index line and the stripe of a key. Returns its hash, for a [`Lookup`].
#[inline(always)]
pub(crate) fn prefetch_line(shard: &Exposed, key: &Key<'_>) -> u64 {
    let hash = shard.hasher.hash(key);
    shard.index.prefetch(hash, shard.lines_count());
    arena::prefetch(std::ptr::from_ref(shard.stripe(hash)).cast());
    hash
}

/// The bytes that a get of a stored key copies, 0 for a miss. It is not validated, so that it works while the key is being written, and may then
/// be wrong. `None` if only the owner knows it.
pub(crate) fn guess_copied_bytes(shard: &Exposed, key: &Key<'_>) -> Option<usize> {
    let Some(slot) = shard.index.first_match(shard.hasher.hash(key), shard.lines_count())? else { return Some(0) };
    let source = Source::at(shard, slot.location())?;
    // SAFETY: a source has the bytes of a front.
    let front: Front = unsafe { load_racy(source.start) };
    item::copied_bytes_by_front(front.as_flattened(), |offset| {
        // SAFETY: the block lies within the bytes that are left of the source.
        (offset + 16 <= source.left_bytes).then(|| unsafe { load_racy::<1>(source.start.add(offset))[0] })
    })
}

/// Whether the shard's rules let this reader answer. Valid only under an unchanged gate.
#[inline(always)]
fn is_readable(shard: &Exposed, standpoint: Standpoint) -> bool {
    if !shard.admits(standpoint.view, standpoint.now) {
        return false;
    }
    standpoint.view.is_none() || {
        shard.note_read();
        standpoint.at < shard.lease_end()
    }
}

/// Whether a record is a string without marks that does not end within a second.
#[inline(always)]
fn is_ordinary(record: Record<'_>, now: Seconds) -> bool {
    !(record.is_tombstone() || record.stale() || record.token_sent())
        && record.typing().kind == Kind::STRING
        && !record.expiry().expired(Seconds(now.0.saturating_add(1)))
}

/// Joins the value for which `table` stands in a validated record. `None` for a value of another form, which only its owner can find.
#[cold]
fn copy_pages(shard: &Exposed, table: &[u8], target: &mut Vec<u8>) -> Option<()> {
    let (length, table) = table.split_first_chunk::<PAGES_HEAD_BYTES>()?;
    let (numbers, rest) = table.split_at_checked(u32::from_le_bytes(*length) as usize / PAGE_BYTES * PAGE_NUMBER_BYTES)?;
    target.clear();
    for number in arena::page_numbers(numbers) {
        // SAFETY: a whole page of the arena, which `shard` keeps mapped.
        unsafe { append_racy(shard.arena.page(number).as_ptr(), PAGE_BYTES, target) };
    }
    target.extend_from_slice(rest);
    Some(())
}

/// Appends bytes that another thread may be writing.
///
/// # Safety
/// - `source` points to so many mapped bytes outside of `target`.
#[inline(always)]
unsafe fn append_racy(source: *const u8, bytes: usize, target: &mut Vec<u8>) {
    target.reserve(bytes);
    // SAFETY: the caller's promise; the room is reserved, and the copy initialises it.
    unsafe {
        copy_racy(source, target.as_mut_ptr().add(target.len()), bytes);
        target.set_len(target.len() + bytes);
    }
}
