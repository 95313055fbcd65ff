//! A get from the memory of another core's shard.
//!
//! ```text
//!   gate and stripe are open --> copy the index line --> copy the record --> both unchanged? --> judge the copy --> hit or miss
//!                                                        in any doubt: `None`, and the request goes to the owner
//! ```
//!
//! The reader holds no reference into the shard, so the writer never waits and reuses memory at once. Bytes that are not yet validated
//! serve only as addresses and lengths, which are checked against the mapping.
//!
//! Lives here: the steps of a read. Not here: the writer's duties (`direct`), the order of a connection's requests (`runtime`).
//! Unsafe lives here: records and pages are copied while their owner may write to them.

use super::exposed::{Exposed, Rules};
use super::seqlock::Sequence;
use crate::arena::{self, PAGE_BYTES, PAGE_NUMBER_BYTES, PAGES_HEAD_BYTES};
use crate::call::Kind;
use crate::command::{Item, Value};
use crate::engine::index::Slot;
use crate::engine::item::{self, EXTENT_ID_BYTES, Record, UNIT_BYTES};
use crate::engine::segment::{self, Location};
use crate::key::Key;
use crate::sync::{copy_racy, load_racy};
use crate::time::{Monotonic, Seconds, Timestamp};

/// The clocks and the view of the core that reads.
#[derive(Clone, Copy)]
pub(crate) struct Standpoint {
    pub now: Timestamp,
    pub at: Monotonic,
    /// The stamp of the view by which this node is the key's first owner; `None` on a lone node.
    pub view: Option<u32>,
}

/// The memory that one core copies other cores' items to.
#[derive(Default)]
pub(crate) struct Reader {
    front: Front,
    /// A record that is longer than that.
    record: Vec<u8>,
    /// A value that lies in pages, in one piece.
    joined: Vec<u8>,
}

/// The first bytes of a record, and perhaps some behind it: the lines that are prefetched, with a key of 16 bytes and a value of 100.
type Front = [[u8; 16]; 9];

/// A read that has begun and is not validated yet.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    gate: Sequence,
    stripe: Sequence,
    hash: u64,
    rules: Rules,
    lines_count: usize,
}

impl Reader {
    /// Its memory: at most that of the longest record and of the longest value in pages, twice each.
    pub fn bytes(&self) -> usize {
        self.record.capacity() + self.joined.capacity()
    }

    /// The item of a stored key: `Some(None)` for a miss, `None` in doubt. Never waits, and allocates only for a longer item than ever.
    #[inline(always)]
    pub fn get(&mut self, shard: &Exposed, key: &Key<'_>, standpoint: Standpoint) -> Option<Option<Item<'_>>> {
        self.get_kept(shard, key, standpoint, |_| {})
    }

    /// As `get`. `keep` gets the attempt, by which the read can be validated again.
    #[inline(always)]
    pub fn get_kept(
        &mut self,
        shard: &Exposed,
        key: &Key<'_>,
        standpoint: Standpoint,
        keep: impl FnOnce(Attempt),
    ) -> Option<Option<Item<'_>>> {
        let attempt = Attempt::begin(shard, key, standpoint)?;
        keep(attempt);
        self.finish(shard, attempt, attempt.search(shard)?, key, standpoint.now.seconds())
    }

    /// The rest of `get`, after any time.
    #[inline(always)]
    pub(super) fn finish(
        &mut self,
        shard: &Exposed,
        attempt: Attempt,
        slot: Option<Slot>,
        key: &Key<'_>,
        now: Seconds,
    ) -> Option<Option<Item<'_>>> {
        let Some(slot) = slot else {
            return (attempt.rules.knows_misses && attempt.is_valid(shard)).then_some(None);
        };
        let bytes = copy_record(shard, slot.location(), &mut self.front, &mut self.record)?;
        if !attempt.is_valid(shard) {
            return None;
        }
        let record = Record::new(bytes);
        let floor = if key.has_hash_tag { attempt.rules.tagged_fence } else { attempt.rules.fence };
        if !is_ordinary(record, now) || record.version() < floor || !item::is_same_key(record.key(), key.bytes) {
            return None;
        }
        let mut value = record.value();
        if record.is_extended() {
            copy_pages(shard, &value[EXTENT_ID_BYTES..], &mut self.joined)?;
            value = attempt.is_valid(shard).then_some(&self.joined)?;
        }
        let is_noted = slot.is_saturated() && item::is_use_noted(bytes, now);
        if !is_noted && !shard.uses.push(attempt.hash) {
            return None;
        }
        let (value, client_flags, expiry) = (Value::Bytes(value), record.client_flags(), record.expiry());
        Some(Some(Item {
            value,
            client_flags,
            expiry,
            remaining_s: expiry.remaining(now),
            ..Item::with_cas(record.version().bits())
        }))
    }
}

impl Attempt {
    /// `None` unless the shard may be read now.
    #[inline(always)]
    pub(super) fn begin(shard: &Exposed, key: &Key<'_>, standpoint: Standpoint) -> Option<Self> {
        let (gate, rules, hash) = (shard.gate().begin()?, shard.rules(), shard.hasher.hash(key));
        if rules.view != standpoint.view || rules.flush_at.is_some_and(|at| at <= standpoint.now) {
            return None;
        }
        if rules.view.is_some() {
            shard.note_read();
            if standpoint.at >= shard.lease_end() {
                return None;
            }
        }
        let stripe = shard.stripe(hash).begin()?;
        Some(Self { gate, stripe, hash, rules, lines_count: shard.lines_count() })
    }

    /// The slot that has the key's tag, if there is one.
    #[inline(always)]
    pub(super) fn search(&self, shard: &Exposed) -> Option<Option<Slot>> {
        shard.index.first_match(self.hash, self.lines_count)
    }

    #[inline(always)]
    pub fn is_valid(&self, shard: &Exposed) -> bool {
        // The stripe of a hash changes only behind the closed gate.
        shard.stripe(self.hash).is_unchanged(self.stripe) && shard.gate().is_unchanged(self.gate)
    }
}

/// Asks the cache for the index line and the stripe of a key. Returns its hash, for `prefetch_item`.
#[inline(always)]
pub(crate) fn prefetch_line(shard: &Exposed, key: &Key<'_>) -> u64 {
    let hash = shard.hasher.hash(key);
    shard.index.prefetch(hash, shard.lines_count());
    arena::prefetch(std::ptr::from_ref(shard.stripe(hash)).cast());
    hash
}

/// Asks the cache for the record that the index may have for a hash.
#[inline]
pub(crate) fn prefetch_item(shard: &Exposed, hash: u64) {
    if let Some(Some(slot)) = shard.index.first_match(hash, shard.lines_count()) {
        segment::prefetch_record(shard.arena.base(), slot.location());
    }
}

/// Whether a record is a string without marks or a client's CAS that does not end within a second.
#[inline(always)]
fn is_ordinary(record: Record<'_>, now: Seconds) -> bool {
    !(record.is_tombstone() || record.stale() || record.token_sent() || record.cas_override().is_some())
        && record.typing().kind == Kind::STRING
        && !record.expiry().expired(Seconds(now.0.saturating_add(1)))
}

/// Copies what may be the record of a string. `None` if it is none, or would leave the segments.
#[inline(always)]
fn copy_record<'a>(shard: &Exposed, location: Location, front: &'a mut Front, long: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let offset = location.0 as usize * UNIT_BYTES;
    let left_bytes = shard.segments_bytes.checked_sub(offset).filter(|left| *left >= size_of::<Front>())?;
    let source = shard.arena.base().as_ptr().wrapping_add(offset);
    // SAFETY: the bytes lie among the segments of the arena, which `shard` keeps mapped.
    *front = unsafe { load_racy(source) };
    let front = front.as_flattened();
    let bytes = item::size_by_header(front).unwrap_or_else(|_| item::size(front));
    if let Some(record) = front.get(..bytes) {
        return Some(record);
    }
    // A collection is not worth the copy.
    if bytes > left_bytes.min(shard.arena.segment_bytes()) || item::kind_of(front) != Kind::STRING {
        return None;
    }
    long.clear();
    // SAFETY: as above.
    unsafe { append_racy(source, bytes, long) };
    Some(long)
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
