//! The node's memory for items: units of three sizes under one limit, leased to the cores and to large values.
//!
//! ```text
//!   segments 64 KiB .. 1 MiB   | seg | seg | ...          the cores' logs: small items, and the heads of large ones
//!   chunks   64 KiB            | chunk | chunk | ...      large values
//!   pages     4 KiB            |p|p|p|p| ...              what chunks would waste, and values too large for a log
//!
//!   used = leased units + charged bytes <= limit          one number bounds all; an atomic per lease, never per request
//! ```
//!
//! One pool instead of one slice a core: a 1 MiB item fits with `--memory_size 64 --cores 64`, and a core with all the keys
//! may use most of the memory. What does not live in units (indexes, hints) is charged.
//!
//! Each size has a mapping of its own, as long as the limit may ever be, of which only what is used is resident. So memory goes from
//! one size to another without a neighbour: `trim` hands the pages of free units back to the system until what is resident keeps to
//! the limit. A heap would keep what it was once given, and its holes.
//!
//! Lives here: leasing, charging, the limit. In reading order: `pool` (units of one size), `body` (large values), `lines` (tables that
//! grow in place), `charge` and `heap_gaps` (the heap), `reservation` (long requests), `tail`, `system`. Not here: what is in a segment (`engine`), who is evicted, sockets.
//! Unsafe lives here: the mappings are shared raw memory; each unit is owned by exactly one value.

use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};

use crate::limits;
use crate::sync::Padded;
use crate::time::Seconds;

pub(crate) mod blocks;
mod body;
mod charge;
pub mod deferred;
mod heap_gaps;
mod lines;
mod pool;
mod reservation;
mod system;
mod tail;

pub(crate) use blocks::Blocks;
pub use body::{Body, PAGE_BYTES, PAGE_NUMBER_BYTES, PAGES_HEAD_BYTES, Pages, page_numbers, pages_bytes};
use charge::Charges;
pub(crate) use charge::{Charge, Purpose};
use heap_gaps::HeapGaps;
pub(crate) use lines::LinesView;
pub use lines::{Line, Lines};
use pool::Pool;
use reservation::Reserved;
pub(crate) use reservation::{Reservation, Shortage};
pub use system::{prefetch, prefetch_far};
pub(crate) use system::{prefetch_for_write, system_page_bytes};
use tail::Tail;

/// The node's memory. Shared by all cores; every operation is a few atomics.
pub struct Arena {
    segments: Pool,
    segments_tail: Tail,
    chunks: Pool,
    pages: Pool,
    // The padded counters change with requests, while every turn of every core reads `wanted_bytes` and the limit.
    /// The charged bytes of collections and indexes, and those of all `charges`.
    items_heap_bytes: Padded<AtomicUsize>,
    purposes_bytes: Padded<AtomicUsize>,
    used_bytes: Padded<AtomicUsize>,
    limit_bytes: AtomicUsize,
    first_limit_bytes: usize,
    ceded_bytes: AtomicUsize,
    wanted_bytes: AtomicUsize,
    claimed_bytes: AtomicUsize,
    kept_bytes: Padded<AtomicUsize>,
    /// The usual size of the flash tier's buffers, over all cores; 0 without a tier.
    flash_bytes: AtomicUsize,
    lap_fronts: Padded<[AtomicU64; 2]>,
    queue_clock: Padded<AtomicU64>,
    /// By core, the rank of its next victim under a volatile policy.
    victim_ranks: Box<[AtomicU64]>,
    charges: Charges,
    heap_gaps: HeapGaps,
    buffered_bytes: Padded<AtomicUsize>,
    leaving_bytes: AtomicUsize,
    credit_bytes: AtomicUsize,
    reserved: Reserved,
    /// By core, the second from which it may have dead memory to give back.
    dead_from_s: Box<[AtomicU32]>,
}

// SAFETY: the mappings are plain memory; a unit's bytes are reached only through the one value that owns it, or shared and
// read-only through a `Body` in an `Arc`.
unsafe impl Send for Arena {}
// SAFETY: as above; all fields that change are atomics, or have a lock.
unsafe impl Sync for Arena {}

impl Arena {
    /// Maps room for `limit_bytes`, divided among `cores`, that can be raised later up to `ceiling_bytes`.
    ///
    /// # Errors
    /// The operating system's, when the address space cannot be had.
    pub fn new(limit_bytes: usize, ceiling_bytes: usize, cores: usize) -> std::io::Result<Arc<Self>> {
        Self::with_segments(limit_bytes, ceiling_bytes, cores, SEGMENTS_BYTES_MAX)
    }

    /// As `new`, with at most `segments_bytes` in segments.
    pub(crate) fn with_segments(
        limit_bytes: usize,
        ceiling_bytes: usize,
        cores: usize,
        segments_bytes: usize,
    ) -> std::io::Result<Arc<Self>> {
        let segment_bytes = Self::segment_bytes_for(limit_bytes, cores);
        let ceiling_bytes = ceiling_bytes.max(limit_bytes).max(segment_bytes).next_multiple_of(segment_bytes);
        let reserved_bytes = if segment_bytes < limits::SEGMENT_BYTES_MAX { OVERSIZED_ADDRESS_BYTES } else { 0 };
        let segments_bytes = segments_bytes.min(SEGMENTS_BYTES_MAX - reserved_bytes);
        Ok(Arc::new(Self {
            segments: Pool::new(segment_bytes, ceiling_bytes.min(segments_bytes), true)?,
            segments_tail: Tail::default(),
            chunks: Pool::new(body::CHUNK_BYTES, ceiling_bytes, true)?,
            // Small pages: a huge one would be resident as a whole when the first of its pages is used.
            pages: Pool::new(PAGE_BYTES, ceiling_bytes, false)?,
            items_heap_bytes: Padded::default(),
            purposes_bytes: Padded::default(),
            used_bytes: Padded::default(),
            limit_bytes: AtomicUsize::new(limit_bytes),
            first_limit_bytes: limit_bytes,
            ceded_bytes: AtomicUsize::new(0),
            wanted_bytes: AtomicUsize::new(0),
            claimed_bytes: AtomicUsize::new(0),
            kept_bytes: Padded::default(),
            flash_bytes: AtomicUsize::new(0),
            lap_fronts: Padded::default(),
            queue_clock: Padded::default(),
            victim_ranks: (0..cores).map(|_| AtomicU64::new(u64::MAX)).collect(),
            charges: Charges::default(),
            heap_gaps: HeapGaps::default(),
            buffered_bytes: Padded::default(),
            leaving_bytes: AtomicUsize::new(0),
            credit_bytes: AtomicUsize::new(0),
            reserved: Reserved::default(),
            dead_from_s: (0..cores).map(|_| AtomicU32::new(u32::MAX)).collect(),
        }))
    }

    /// Address space that the pools of an arena map.
    pub(crate) fn address_bytes(ceiling_bytes: usize) -> usize {
        ceiling_bytes.min(SEGMENTS_BYTES_MAX) + 2 * ceiling_bytes
    }

    /// Whether the system would map so many bytes now.
    pub(crate) fn probe(bytes: usize) -> std::io::Result<()> {
        // SAFETY: the whole of a fresh mapping, to which nothing refers.
        system::map(bytes).map(|base| unsafe { system::unmap(base, bytes) })
    }

    /// The segment size for a node: a power of two, at least 1,024 segments a core while that keeps them above the least size.
    pub fn segment_bytes_for(limit_bytes: usize, cores: usize) -> usize {
        let ideal = limit_bytes / (cores.max(1) * 1024);
        ideal
            .clamp(limits::SEGMENT_BYTES_MIN, limits::SEGMENT_BYTES_MAX)
            .checked_next_power_of_two()
            .unwrap_or(limits::SEGMENT_BYTES_MAX)
            .min(limits::SEGMENT_BYTES_MAX)
    }

    /// Size of every segment, in bytes; a power of two.
    pub fn segment_bytes(&self) -> usize {
        self.segments.unit_bytes()
    }

    /// Segments in the mapping, leased or not.
    pub fn segments_count(&self) -> u32 {
        self.segments.count()
    }

    /// First byte of the mapping's segments; segment `i` starts `i * segment_bytes` behind it. Aligned to 2 MiB.
    pub fn base(&self) -> NonNull<u8> {
        self.segments.start()
    }

    /// Takes a segment, or `None` when the limit is reached. Its bytes are whatever was there.
    pub fn lease(self: &Arc<Self>) -> Option<Segment> {
        if !self.count(self.segment_bytes()) {
            return None;
        }
        let Some(index) = self.take(&self.segments) else {
            self.uncount(self.segment_bytes());
            return None;
        };
        self.segments_tail.advance(self.base(), self.segments.bytes(), (index as usize + 1) * self.segment_bytes(), self);
        Some(Segment { arena: self.clone(), index })
    }

    /// Whether `touch_ahead` may have something to do.
    #[inline]
    pub(crate) fn is_touch_due(&self) -> bool {
        self.segments.unclaimed_huge_page().or_else(|| self.chunks.unclaimed_huge_page()).is_some()
    }

    /// Makes the next fresh huge page of segments or chunks resident, so that no store waits while the kernel clears its 2 MiB.
    ///
    /// Call it between requests, from any core. It costs four loads unless a pool has grown to within half a huge page of a fresh one; then one
    /// caller takes the fault. The page counts as resident, and is touched only if it fits below the limit. Small and nearly empty nodes
    /// touch nothing: they would notice the memory.
    #[inline]
    pub(crate) fn touch_ahead(&self) {
        for pool in [&self.segments, &self.chunks] {
            if let Some(offset) = pool.claim_next_huge_page()
                && offset >= TOUCH_OFFSET_MIN
                && self.limit_bytes() >= TOUCH_LIMIT_BYTES_MIN
                && self.resident_bytes() + TOUCH_ROOM_BYTES_MIN <= self.limit_bytes()
            {
                pool.touch_huge_page(offset);
            }
        }
    }

    /// Takes pages until `pages` has `count` of them. False when the limit is reached, and then nothing changed.
    pub fn lease_pages(&self, pages: &mut Vec<u32>, count: usize) -> bool {
        let before = pages.len();
        let more = count.saturating_sub(before);
        if !self.count(more * PAGE_BYTES) {
            return false;
        }
        for left in (1..=more).rev() {
            let Some(page) = self.take(&self.pages) else {
                self.uncount(left * PAGE_BYTES);
                self.give_pages(pages, before);
                return false;
            };
            pages.push(page);
        }
        true
    }

    /// Gives back all but the first `kept` of `pages`, whose content nobody needs any more. Returns their bytes.
    pub fn give_pages(&self, pages: &mut Vec<u32>, kept: usize) -> usize {
        let bytes = pages.len().saturating_sub(kept) * PAGE_BYTES;
        if bytes > 0 {
            pages.drain(kept..).for_each(|page| self.pages.give(page));
            self.uncount(bytes);
            self.trim();
        }
        bytes
    }

    /// First byte of a page.
    pub fn page(&self, index: u32) -> NonNull<u8> {
        self.pages.pointer(index)
    }

    /// Counts `bytes` that live outside the units against the limit. False (and nothing counted) when they do not fit.
    pub fn charge(&self, bytes: usize) -> bool {
        self.charge_to(&self.items_heap_bytes, bytes)
    }

    fn charge_to(&self, sum_bytes: &AtomicUsize, bytes: usize) -> bool {
        if !self.count(bytes) {
            return false;
        }
        sum_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.trim();
        true
    }

    /// Counts `bytes` that are in use already, whether they fit or not: above the limit, cores give segments back in their ticks.
    pub fn charge_used(&self, bytes: usize) {
        self.charge_used_to(&self.items_heap_bytes, bytes);
    }

    fn charge_used_to(&self, sum_bytes: &AtomicUsize, bytes: usize) {
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        sum_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.trim();
    }

    /// Gives back what `charge` or `charge_used` counted.
    pub fn discharge(&self, bytes: usize) {
        self.heap_gaps.note_peak(self.items_heap_bytes.fetch_sub(bytes, Ordering::Relaxed));
        self.uncount(bytes);
    }

    /// Memory that deferred answers keep alive, in bytes; 0 only while there are none.
    pub(crate) fn answers_bytes(&self) -> usize {
        self.charged_for(Purpose::LongReplies)
    }

    /// Requests and output that all cores hold for their connections, in bytes; each core charges its part itself.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes.load(Ordering::Relaxed)
    }

    /// A core holds `after` such bytes, and held `before`.
    pub(crate) fn note_buffered(&self, before: usize, after: usize) {
        self.buffered_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Bytes that are reserved for long requests, whether they are charged or not.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.reserved.uncharged_bytes.load(Ordering::Relaxed) + self.charged_for(Purpose::LongRequests)
    }

    /// Reserved bytes of the long requests that are being executed. Their copies need no second charge.
    pub(crate) fn running_bytes(&self) -> usize {
        self.reserved.running_bytes.load(Ordering::Relaxed)
    }

    /// Whether the node has a disk log, for whose copies a reservation must make room too.
    pub(crate) fn has_log(&self) -> bool {
        self.reserved.has_log.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_log(&self, has_log: bool) {
        self.reserved.has_log.store(has_log, Ordering::Relaxed);
    }

    /// Used bytes that live outside the units.
    pub(crate) fn charged_bytes(&self) -> usize {
        self.items_heap_bytes.load(Ordering::Relaxed) + self.purposes_bytes.load(Ordering::Relaxed)
    }

    fn count(&self, bytes: usize) -> bool {
        let limit = self.allowed_bytes();
        self.used_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |used| (used + bytes <= limit).then_some(used + bytes))
            .is_ok()
    }

    fn uncount(&self, bytes: usize) {
        let before = self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
        debug_assert!(before >= bytes);
    }

    /// Takes a unit that was counted.
    fn take(&self, pool: &Pool) -> Option<u32> {
        let (resident, index) = pool.take()?;
        if !resident {
            self.trim();
            self.watch_heap();
        }
        Some(index)
    }

    /// Hands pages of free units back to the system until what is resident keeps to the limit, and a little more: values on their way in
    /// are in units of other sizes than those that lie still, and each would take the pages of the others for a moment. Handing pages back
    /// stops all cores (TLB), and taking them again costs a fault for each.
    fn trim(&self) {
        let most_bytes = self.limit_bytes() + (self.limit_bytes() / SLACK_PART).min(SLACK_BYTES_MAX);
        let pools = [&self.segments, &self.chunks, &self.pages];
        while self.resident_bytes() > most_bytes {
            if !pools.iter().any(|pool| pool.cool()) {
                return;
            }
        }
    }

    /// Bytes of units with resident pages, and charged bytes.
    pub(crate) fn resident_bytes(&self) -> usize {
        let pools = [&self.segments, &self.chunks, &self.pages];
        pools.iter().map(|pool| pool.resident_bytes()).sum::<usize>() + self.charged_bytes()
    }

    /// Hands the pages of all free units back to the system.
    pub(crate) fn release_free(&self) {
        while [&self.segments, &self.chunks, &self.pages].iter().any(|pool| pool.cool()) {}
    }

    /// Leased units and charged bytes, in bytes.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Most bytes that may be used.
    pub fn limit_bytes(&self) -> usize {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    /// Most bytes that `set_limit` may allow.
    pub fn ceiling_bytes(&self) -> usize {
        self.chunks.bytes()
    }

    /// Changes the limit (`cache_memlimit`). Above it, cores give segments back in their ticks. False if above the ceiling.
    pub fn set_limit(&self, limit_bytes: usize) -> bool {
        if limit_bytes > self.ceiling_bytes() {
            return false;
        }
        self.limit_bytes.store(limit_bytes, Ordering::Relaxed);
        self.trim();
        true
    }

    /// Gives a part of the limit to another use within the node's memory: as much as would leave `left_bytes` of the first limit, and at most
    /// half of the present one.
    pub(crate) fn cede(&self, left_bytes: usize) {
        let limit_bytes = self.limit_bytes();
        let bytes = self.first_limit_bytes.saturating_sub(left_bytes + self.ceded_bytes()).min(limit_bytes / 2);
        self.ceded_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.set_limit(limit_bytes - bytes);
    }

    /// Bytes that `cede` has taken from the limit.
    pub(crate) fn ceded_bytes(&self) -> usize {
        self.ceded_bytes.load(Ordering::Relaxed)
    }

    /// Bytes used above the limit, after the limit was lowered.
    pub fn excess_bytes(&self) -> usize {
        self.used_bytes().saturating_sub(self.limit_bytes())
    }

    /// By how many bytes an owner may exceed the limit for replicas that it has missed.
    pub(crate) fn replay_overdraft_bytes(&self) -> usize {
        self.limit_bytes() / limits::REPLAY_OVERDRAFT_PART
    }

    /// Whether `bytes` more would exceed the limit by no more than `overdraft_bytes`.
    pub(crate) fn fits_overdraft(&self, bytes: usize, overdraft_bytes: usize) -> bool {
        self.used_bytes() + bytes <= self.limit_bytes() + overdraft_bytes
    }

    /// The limit, and the credit of writes that may not fail.
    fn allowed_bytes(&self) -> usize {
        self.limit_bytes() + self.credit_bytes.load(Ordering::Relaxed)
    }

    /// Whether `bytes` can be leased or charged now.
    pub(crate) fn has_free(&self, bytes: usize) -> bool {
        self.used_bytes().saturating_add(bytes) <= self.allowed_bytes()
    }

    /// A core may exceed the limit by `after` bytes, and could by `before`.
    pub(crate) fn note_credit(&self, before: usize, after: usize) {
        self.credit_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Runs leases that may take `bytes` more, also beyond the limit.
    pub(crate) fn with_credit<T>(&self, bytes: usize, lease: impl FnOnce() -> T) -> T {
        let credit_bytes = self.excess_bytes() + bytes;
        self.note_credit(0, credit_bytes);
        let leased = lease();
        self.note_credit(credit_bytes, 0);
        leased
    }

    /// Whether every segment is leased, whatever the limit allows: see [`SEGMENTS_BYTES_MAX`].
    pub(crate) fn is_out_of_segments(&self) -> bool {
        self.segments.is_exhausted()
    }

    /// Used bytes of removed values, which their cores free within the next ticks.
    pub(crate) fn leaving_bytes(&self) -> usize {
        self.leaving_bytes.load(Ordering::Relaxed)
    }

    /// A removed value has `after` such bytes, and had `before`.
    pub(crate) fn note_leaving(&self, before: usize, after: usize) {
        self.leaving_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// From this second on, a tick of `core` may free memory without an eviction.
    pub(crate) fn note_dead_from(&self, core: u16, second: Seconds) {
        // Written only when it changes: the cores share these lines.
        if let Some(noted) = self.dead_from_s.get(usize::from(core)).filter(|noted| noted.load(Ordering::Relaxed) != second.0) {
            noted.store(second.0, Ordering::Relaxed);
        }
    }

    /// As `note_dead_from`, unless an earlier second is noted. Only the thread that has the core's engine calls either.
    pub(crate) fn lower_dead_from(&self, core: u16, second: Seconds) {
        if let Some(noted) = self.dead_from_s.get(usize::from(core)).filter(|noted| noted.load(Ordering::Relaxed) > second.0) {
            noted.store(second.0, Ordering::Relaxed);
        }
    }

    /// Whether that second has come for any core but this one. O(cores).
    pub(crate) fn has_dead_beside(&self, core: u16, now: Seconds) -> bool {
        let mut seconds = self.dead_from_s.iter().enumerate();
        seconds.any(|(other, second)| other != usize::from(core) && second.load(Ordering::Relaxed) <= now.0)
    }

    /// Bytes of items that are never evicted, of all cores; they are among the used ones.
    pub fn kept_bytes(&self) -> usize {
        self.kept_bytes.load(Ordering::Relaxed)
    }

    /// Most bytes that such items may take: the rest is for what comes and goes. With a flash tier they may take more,
    /// because their keys bound the data on the disk, and their values can make room at any time.
    pub fn kept_bytes_max(&self) -> usize {
        let limit_bytes = self.limit_bytes();
        match self.flash_bytes.load(Ordering::Relaxed) {
            0 => limit_bytes / 4 * 3,
            flash_bytes => (limit_bytes / 8 * 7).min((limit_bytes / 16 * 15).saturating_sub(flash_bytes)),
        }
    }

    /// The flash buffers of a core usually take `after` bytes, and took `before`.
    pub(crate) fn note_flash(&self, before: usize, after: usize) {
        self.flash_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// A core has `after` such bytes, and had `before`.
    pub fn note_kept(&self, before: usize, after: usize) {
        self.kept_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Bytes that the cores above their share leave free for those below it.
    pub(crate) fn claimed_bytes(&self) -> usize {
        self.claimed_bytes.load(Ordering::Relaxed)
    }

    /// A core claims `after` such bytes, and claimed `before`.
    pub(crate) fn note_claim(&self, before: usize, after: usize) {
        self.claimed_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// How far the core that evicts most has come in one of its two queues: see `engine::eviction::rebalance`.
    pub(crate) fn lap_front(&self, queue: usize) -> u64 {
        self.lap_fronts[queue].load(Ordering::Relaxed)
    }

    /// A core has come so far. Returns the front before.
    pub(crate) fn advance_lap_front(&self, queue: usize, position: u64) -> u64 {
        self.lap_fronts[queue].fetch_max(position, Ordering::Relaxed)
    }

    /// The time by which eviction compares cores: the bytes that have come to the end of a queue, on all cores.
    pub(crate) fn queue_clock(&self) -> u64 {
        self.queue_clock.load(Ordering::Relaxed)
    }

    /// Counts an extent that comes to the end of a queue, and returns the new time.
    pub(crate) fn advance_queue_clock(&self, bytes: usize) -> u64 {
        self.queue_clock.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64
    }

    /// Publishes the rank of a core's next victim: see `engine::eviction::volatile`.
    pub(crate) fn note_victim_rank(&self, core: u16, rank: u64) {
        self.victim_ranks.get(usize::from(core)).inspect(|noted| noted.store(rank, Ordering::Relaxed));
    }

    /// The lowest of those ranks. O(cores).
    pub(crate) fn lowest_victim_rank(&self) -> u64 {
        self.victim_ranks.iter().map(|rank| rank.load(Ordering::Relaxed)).min().unwrap_or(u64::MAX)
    }

    /// Asks the cores that hold more than their share to give back `bytes`. A core that starves calls this, answers `Busy`, and
    /// tries again.
    pub fn want(&self, bytes: usize) {
        self.wanted_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// The memory that is requested and not yet granted, in bytes.
    pub fn wanted_bytes(&self) -> usize {
        self.wanted_bytes.load(Ordering::Relaxed)
    }

    /// Tells that `bytes` of the wish were given back (or are no longer wanted).
    pub fn satisfy(&self, bytes: usize) {
        let _ = self.wanted_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, |wanted| Some(wanted.saturating_sub(bytes)));
    }
}

/// Most memory of a node that lies in segments, in bytes: a slot of the index reaches no further. Memory beyond serves long values only.
pub(crate) const SEGMENTS_BYTES_MAX: usize = 256 << 30;
/// The part of that reach which small segments leave to the locations of records that are too long for them.
pub(crate) const OVERSIZED_ADDRESS_BYTES: usize = 8 << 30;
/// The memory that free units may keep resident beyond the limit: one part in so many of it, and at most so many bytes.
const SLACK_PART: usize = 32;
const SLACK_BYTES_MAX: usize = 4 << 20;
/// Least limit at which pages are touched ahead, in bytes: from here on the slack is whole.
const TOUCH_LIMIT_BYTES_MIN: usize = SLACK_BYTES_MAX * SLACK_PART;
/// A pool touches ahead only when it has grown to so many bytes.
const TOUCH_OFFSET_MIN: usize = 16 << 20;
/// Room below the limit that a touch needs, in bytes: the page, the rest of the page before it, and as much for the other pool, which another
/// core may touch at the same time.
const TOUCH_ROOM_BYTES_MIN: usize = 3 * system::HUGE_PAGE_BYTES;

/// One leased segment. Dropping it gives it back.
pub struct Segment {
    arena: Arc<Arena>,
    index: u32,
}

impl Segment {
    /// Number of the segment within the arena.
    pub fn index(&self) -> u32 {
        self.index
    }

    /// First byte.
    pub fn pointer(&self) -> NonNull<u8> {
        self.arena.segments.pointer(self.index)
    }

    /// The bytes.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the segment is ours alone, mapped, and of this length; anonymous memory is always initialised.
        unsafe { std::slice::from_raw_parts(self.pointer().as_ptr(), self.arena.segment_bytes()) }
    }

    /// The bytes, to write.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `bytes`, and `&mut self` makes this the only reference.
        unsafe { std::slice::from_raw_parts_mut(self.pointer().as_ptr(), self.arena.segment_bytes()) }
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        self.arena.segments.give(self.index);
        self.arena.uncount(self.arena.segment_bytes());
        self.arena.trim();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_leased_and_charged_stays_within_the_limit() {
        let arena = Arena::new(1 << 20, 1 << 20, 1).unwrap();
        assert!(arena.charge(65536));
        let leased: Vec<_> = std::iter::from_fn(|| arena.lease()).collect();
        assert_eq!(leased.len(), 15);
        assert!(!arena.charge(1));
        drop(leased);
        assert_eq!(arena.used_bytes(), 65536);
        assert!(arena.lease().is_some());
    }

    #[test]
    fn segments_given_back_are_leased_again_and_never_twice() {
        let arena = Arena::new(1 << 20, 1 << 20, 1).unwrap();
        for round in 0..10 {
            let leased: Vec<_> = std::iter::from_fn(|| arena.lease()).collect();
            let mut indices: Vec<_> = leased.iter().map(Segment::index).collect();
            indices.sort_unstable();
            indices.dedup();
            assert_eq!(indices.len(), 16, "round {round}");
        }
    }

    #[test]
    fn four_threads_never_share_a_segment() {
        let arena = Arena::new(4 << 20, 4 << 20, 4).unwrap();
        std::thread::scope(|scope| {
            for id in 0..4u8 {
                let arena = &arena;
                scope.spawn(move || {
                    for _ in 0..if cfg!(miri) { 20 } else { 2000 } {
                        let mut held: Vec<_> = (0..3).filter_map(|_| arena.lease()).collect();
                        held.iter_mut().for_each(|segment| segment.bytes_mut()[..64].fill(id));
                        assert!(held.iter().all(|segment| segment.bytes()[..64].iter().all(|&byte| byte == id)));
                    }
                });
            }
        });
        assert_eq!(arena.used_bytes(), 0);
    }

    #[test]
    fn a_body_reads_back_what_was_written_in_any_pieces() {
        let arena = Arena::new(4 << 20, 4 << 20, 1).unwrap();
        // In chunks and pages, and half a page.
        let length = if cfg!(miri) { 70_000 } else { 200_000 };
        let bytes: Vec<u8> = (0..777u32).map(|i| (i * 7) as u8).collect();
        let value = &bytes.repeat(length / bytes.len() + 1)[..length];
        let mut body = Body::lease(&arena, value.len()).unwrap();
        for (i, piece) in value.chunks(777).enumerate() {
            body.write(i * 777, piece);
        }
        assert_eq!(body.to_vec(), value);
        for offset in [0, 1, 65535, 65536, 65537, length - 1, length] {
            assert_eq!(body.slices(offset).collect::<Vec<_>>().concat(), &value[offset..]);
        }
        drop(body);
        assert_eq!(arena.used_bytes(), 0);
    }

    #[test]
    fn a_body_that_does_not_fit_leaves_nothing_behind() {
        let arena = Arena::new(1 << 20, 1 << 20, 1).unwrap();
        assert!(Body::lease(&arena, (1 << 20) + 1).is_none());
        assert_eq!(arena.used_bytes(), 0);
    }

    /// Leases segments of so many bytes, with a touch behind each.
    #[cfg(not(miri))]
    fn grow(arena: &Arc<Arena>, bytes: usize) -> Vec<Segment> {
        let lease = |_| arena.lease().inspect(|_| arena.touch_ahead()).unwrap();
        (0..bytes / arena.segment_bytes()).map(lease).collect()
    }

    #[test]
    #[cfg(not(miri))]
    fn a_growing_node_finds_its_next_huge_page_resident() {
        let arena = Arena::new(128 << 20, 128 << 20, 1).unwrap();
        let is_resident = |offset: usize| {
            let mut state = 0u8;
            // SAFETY: the call writes one byte for one page, and does not touch the page.
            assert_eq!(unsafe { libc::mincore(arena.base().as_ptr().wrapping_add(offset).cast(), 1, &raw mut state) }, 0);
            state & 1 == 1
        };
        let _held = grow(&arena, 20 << 20);
        assert!(!is_resident(14 << 20), "a nearly empty node touches nothing");
        assert!(is_resident(20 << 20));
        assert!(!is_resident(22 << 20));
        assert_eq!(arena.resident_bytes(), 22 << 20);
        assert_eq!(arena.used_bytes(), 20 << 20);
        arena.release_free();
        assert!(!is_resident(20 << 20));
        assert_eq!(arena.resident_bytes(), 20 << 20);
    }

    #[test]
    #[cfg(not(miri))]
    fn touched_pages_keep_to_the_limit_and_cost_no_segment() {
        let small = Arena::new(127 << 20, 256 << 20, 1).unwrap();
        let _held = grow(&small, 20 << 20);
        assert_eq!(small.resident_bytes(), 20 << 20);

        let arena = Arena::new(128 << 20, 256 << 20, 1).unwrap();
        let mut held = grow(&arena, 20 << 20);
        assert!(arena.set_limit(20 << 20));
        assert!(arena.resident_bytes() <= (20 << 20) + (20 << 20) / SLACK_PART);
        assert!(arena.set_limit(128 << 20));
        held.extend(grow(&arena, 108 << 20));
        assert_eq!(arena.resident_bytes(), 128 << 20);
        assert_eq!(held.iter().map(Segment::index).max(), Some(held.len() as u32 - 1));
    }

    #[test]
    fn a_lowered_limit_shows_its_excess() {
        let arena = Arena::new(2 << 20, 4 << 20, 1).unwrap();
        let held: Vec<_> = std::iter::from_fn(|| arena.lease()).collect();
        assert!(arena.set_limit(1 << 20));
        assert_eq!(arena.excess_bytes(), 1 << 20);
        drop(held);
        assert_eq!(arena.excess_bytes(), 0);
        assert!(!arena.set_limit(8 << 20));
    }
}
