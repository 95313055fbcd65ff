//! Stores one shard's records in a log of segments, which are leased from the arena and wait in eviction queues.
//!
//! ```text
//!   small: |seg|->|seg|->|value|->|seg*|        new items; a tenth of the memory or more  seg* = open: records are appended
//!   main:  |seg|->|value|->|seg|-> ... ->|seg*| items that were used again                value = a long one by itself
//!   free:  |seg| |seg| |page| |page| ...        leased and empty, kept in advance
//! ```
//!
//! ```text
//!   segment = | record | record | record | ... | rest |       records of one TTL group, in order of writing
//!
//!   value up to            it lies in
//!   1/16 of a segment      its record
//!   96 KiB                 whole pages; the remainder lies in the record
//!   --max_item_size        a body: memory of its own, which is received into and sent from
//!   any length             the structure of a type, on the heap, charged to the arena with the size that it reports
//! ```
//!
//! Each queue is FIFO over all TTL groups; others hold `keep` databases and stubs. A long value is an extent of its own, so that it
//! is evicted alone and weighed by its bytes. Its record (header, key, number of the extent) lies in a segment like any other.
//!
//! Lives here: the locations of bytes, live and dead counts. Submodules: `extent` (metadata), `queues` (order), `holes` (reuse of
//! dead records), `lazy_free` (freeing in pieces), `oversized` (records of long keys), `prefetch`, `structures`.
//! Not here: keys (`index`), victims (`eviction`), the record layout (`item`).
//! Unsafe lives here: records are read and written at addresses computed from their location.

use std::ptr::NonNull;
use std::sync::Arc;

use slab::Slab;

use super::compaction::{CompactionCandidates, EIGHTHS_MAX, Threshold};
use super::item::{self, EXTENT_ID_BYTES, Record, UNIT_BYTES};
use crate::arena::{self, Arena, Body, PAGE_BYTES, PAGE_NUMBER_BYTES, PAGES_HEAD_BYTES, Pages, Segment};
use crate::command::Value;
use crate::engine::direct::{DirectMistake, Exposed};
use crate::key::Key;
use crate::limits;
use crate::time::{Expiry, Seconds};
use crate::version::Version;

mod extent;
mod holes;
mod lazy_free;
mod oversized;
mod prefetch;
mod queues;
mod structures;

use self::lazy_free::Leaving;
use extent::{Content, QueueTime, eighths};
pub(in crate::engine) use extent::{Extent, Queue, State, expiry_max_of};
use holes::{BIRTHS, Hole, Holes};
use oversized::Oversized;
pub(in crate::engine) use prefetch::prefetch_record;
use queues::Queues;

/// The start of a record, in units of 2 bytes from the arena's base. Locations behind the last segment name oversized records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Location(pub u64);

/// The log.
pub(in crate::engine) struct Log {
    arena: Arc<Arena>,
    base: NonNull<u8>,
    segment_shift: u32,
    /// Segment size less one.
    segment_mask: usize,
    /// Offset from `base` at which the arena's segments end.
    end_bytes: usize,
    extents: Slab<Extent>,
    /// For each segment of the arena, its extent + 1 if this log owns it, or else 0. Most segments are never owned, and zeros
    /// take no memory until they are written.
    owner: Vec<u32>,
    queues: Queues,
    open: [[u32; GROUPS_MAX]; Queue::ALL.len()],
    free: Vec<Segment>,
    free_pages: Vec<u32>,
    /// Bytes of sealed segments, and the live ones among them.
    sealed_bytes: usize,
    sealed_live_bytes: usize,
    /// Segments with many dead bytes.
    candidates: CompactionCandidates,
    /// Dead records that new ones of the same length may reuse.
    holes: Holes,
    births: u32,
    /// Segments that hold records.
    segments_count: usize,
    /// TTL groups in use.
    groups: u32,
    /// Cores that share the arena.
    cores: usize,
    /// Bytes of long values.
    values_bytes: usize,
    /// Bytes of oversized records, dead ones included.
    oversized_bytes: usize,
    /// Bytes of live records.
    pub live_bytes: usize,
    /// Removed long structures that are still being freed.
    pub leaving: Leaving,
    /// `None` unless other cores read these records.
    exposed: Option<Arc<Exposed>>,
}

// SAFETY: `base` points into the arena that `arena` keeps mapped; the segments behind it belong to this value alone.
unsafe impl Send for Log {}

impl Log {
    pub fn new(arena: &Arc<Arena>, cores: u16) -> Self {
        Self {
            base: arena.base(),
            segment_shift: arena.segment_bytes().trailing_zeros(),
            segment_mask: arena.segment_bytes() - 1,
            end_bytes: arena.segments_count() as usize * arena.segment_bytes(),
            extents: Slab::new(),
            owner: vec![0; arena.segments_count() as usize],
            queues: Queues::new(arena),
            open: [[NONE; GROUPS_MAX]; _],
            free: Vec::new(),
            free_pages: Vec::new(),
            sealed_bytes: 0,
            sealed_live_bytes: 0,
            candidates: CompactionCandidates::default(),
            holes: Holes::default(),
            births: 0,
            segments_count: 0,
            groups: 1,
            cores: usize::from(cores.max(1)),
            values_bytes: 0,
            oversized_bytes: 0,
            live_bytes: 0,
            leaving: Leaving::new(arena),
            arena: arena.clone(),
            exposed: None,
        }
    }

    /// Closes the stripe of a record before every change of it from now on: see `direct`.
    pub fn expose(&mut self, exposed: &Arc<Exposed>) {
        self.exposed = Some(exposed.clone());
    }

    pub fn segment_bytes(&self) -> usize {
        self.segment_mask + 1
    }

    /// Longest record that holds its whole value; a longer value becomes an extent. Records of up to half a segment would leave a
    /// quarter of it empty, which no compaction frees.
    pub fn record_bytes_max(&self) -> usize {
        self.segment_bytes() / limits::RECORDS_PER_SEGMENT_MIN
    }

    /// Bytes of the arena that the log holds: segments, oversized records, pages and long values, free ones included.
    pub fn held_bytes(&self) -> usize {
        let units_bytes = (self.segments_count + self.free.len()) * self.segment_bytes() + self.free_pages.len() * PAGE_BYTES;
        units_bytes + self.oversized_bytes + self.values_bytes
    }

    /// Bytes of long values.
    pub fn values_bytes(&self) -> usize {
        self.values_bytes
    }

    /// Live records, counted one segment after the other: for tests.
    pub fn live_items(&self) -> u64 {
        self.extents.iter().map(|(_, extent)| u64::from(extent.live_items)).sum()
    }

    /// Segments that hold records.
    pub fn segments_count(&self) -> usize {
        self.segments_count
    }

    /// Free segments at hand.
    pub fn free_count(&self) -> usize {
        self.free.len()
    }

    /// Bytes in a queue.
    pub fn queue_bytes(&self, queue: Queue) -> usize {
        self.queues.bytes(queue)
    }

    #[inline]
    pub fn extent(&self, id: u32) -> &Extent {
        &self.extents[id as usize]
    }

    #[inline]
    pub fn extent_mut(&mut self, id: u32) -> &mut Extent {
        &mut self.extents[id as usize]
    }

    /// Numbers of all extents are below this.
    pub fn extents_end(&self) -> usize {
        self.extents.capacity()
    }

    /// The extent of this number if there is one.
    pub fn extent_if(&self, id: usize) -> Option<&Extent> {
        self.extents.get(id)
    }

    /// The TTL group of an item. Groups are powers of two of the remaining TTL, and as many as the segments allow.
    pub fn group_of(&self, expiry: Expiry, now: Seconds) -> u8 {
        let groups = self.groups;
        match expiry.remaining(now) {
            Some(left) if groups > 1 => (1 + left.max(1).ilog2().min(LOG_TTL_MAX) * (groups - 1) / (LOG_TTL_MAX + 1)) as u8,
            _ => 0,
        }
    }

    #[inline]
    fn owner_index(&self, location: Location) -> usize {
        (location.0 as usize * UNIT_BYTES) >> self.segment_shift
    }

    /// The segment that a record lies in.
    #[inline]
    pub fn extent_of(&self, location: Location) -> u32 {
        self.owner.get(self.owner_index(location)).map_or_else(|| self.oversized_id(location), |owner| owner.wrapping_sub(1))
    }

    /// See [`prefetch_record`].
    #[inline]
    pub fn prefetch(&self, location: Location) {
        prefetch_record(self.base.as_ptr(), location);
    }

    /// A pointer to `bytes` bytes at a location. Asserts that they all lie in its segment.
    #[inline(always)]
    fn pointer(&self, location: Location, bytes: usize) -> *mut u8 {
        let offset = location.0 as usize * UNIT_BYTES;
        if self.is_oversized_at(location) {
            return self.oversized_pointer(location, bytes);
        }
        assert!((offset & self.segment_mask) + bytes <= self.segment_mask + 1);
        debug_assert_ne!(self.owner[offset >> self.segment_shift], 0);
        // SAFETY: the segment lies inside the mapping (its start was checked to) and the bytes inside the segment.
        unsafe { self.base.as_ptr().add(offset) }
    }

    /// The record at a location that came from the index or from a walk over a segment.
    #[inline]
    pub fn record(&self, location: Location) -> Record<'_> {
        if self.is_oversized_at(location) {
            return Record::new(self.oversized_record(location));
        }
        let head = self.pointer(location, item::HEADER_BYTES);
        // SAFETY: in bounds (asserted); segments of the log belong to it, their bytes are initialised, and `&self` keeps
        // writers out.
        let header = unsafe { std::slice::from_raw_parts(head, item::HEADER_BYTES) };
        let bytes = item::size_by_header(header).unwrap_or_else(|front_bytes| {
            // SAFETY: as above, for more bytes, which are asserted to be in bounds as well.
            item::size(unsafe { std::slice::from_raw_parts(self.pointer(location, front_bytes), front_bytes) })
        });
        let within = (location.0 as usize * UNIT_BYTES) & self.segment_mask;
        assert!(within + bytes <= self.segment_mask + 1);
        // SAFETY: as above, for the length in the header, which was asserted to stay inside the segment.
        Record::new(unsafe { std::slice::from_raw_parts(head, bytes) })
    }

    /// The record at a location, for a caller that has just read its length.
    #[inline]
    pub fn record_of(&self, location: Location, bytes: usize) -> Record<'_> {
        Record::new(self.front(location, bytes))
    }

    /// The header of an existing record, for changing it.
    #[inline]
    pub fn header_mut(&mut self, location: Location) -> &mut [u8] {
        self.front_mut(location, item::HEADER_BYTES)
    }

    /// Notes a use of a record.
    #[inline(always)]
    pub fn note_use(&mut self, location: Location, now: Seconds) {
        item::note_use(self.room_mut(location, item::HEADER_BYTES), now);
    }

    /// The bytes of an existing record, for a change that keeps its length.
    #[inline]
    pub fn record_mut(&mut self, location: Location) -> &mut [u8] {
        let bytes = self.record(location).record_bytes();
        self.front_mut(location, bytes)
    }

    /// The first bytes of an existing record.
    #[inline(always)]
    pub fn front(&self, location: Location, bytes: usize) -> &[u8] {
        // SAFETY: in bounds (asserted in `pointer`); as in `record`.
        unsafe { std::slice::from_raw_parts(self.pointer(location, bytes), bytes) }
    }

    /// The first bytes of an existing record, to change. Closes its stripe to other cores, as every change but a use must.
    #[inline(always)]
    pub fn front_mut(&mut self, location: Location, bytes: usize) -> &mut [u8] {
        if self.exposed.is_some() {
            self.close_stripe(location);
        }
        self.room_mut(location, bytes)
    }

    #[inline(never)]
    fn close_stripe(&self, location: Location) {
        if let Some(exposed) = self.exposed.as_ref().filter(|_| !DirectMistake::RecordNotClosed.is_planted()) {
            exposed.close_stripe(exposed.hasher.hash(&Key::new(self.record(location).key())));
        }
    }

    /// The bytes from a record to the end of its segment, for a caller that finds the record's length itself. `None` for an
    /// oversized record.
    #[inline(always)]
    pub fn rest(&self, location: Location) -> Option<&[u8]> {
        self.rest_bytes(location).map(|bytes| self.front(location, bytes))
    }

    /// The same bytes, for `item::note_use`.
    #[inline(always)]
    pub fn rest_mut(&mut self, location: Location) -> Option<&mut [u8]> {
        self.rest_bytes(location).map(|bytes| self.room_mut(location, bytes))
    }

    #[inline(always)]
    fn rest_bytes(&self, location: Location) -> Option<usize> {
        (!self.is_oversized_at(location))
            .then(|| self.segment_mask + 1 - ((location.0 as usize * UNIT_BYTES) & self.segment_mask))
    }

    /// The space that `append` gave, for a record of exactly `bytes`. Once indexed, only `item::note_use` may change it.
    #[inline]
    pub fn room_mut(&mut self, location: Location, bytes: usize) -> &mut [u8] {
        // SAFETY: in bounds (asserted in `pointer`), ours alone, and `&mut self` makes this the only reference.
        unsafe { std::slice::from_raw_parts_mut(self.pointer(location, bytes), bytes) }
    }

    /// Copies a record, or a part of one, to another record.
    pub fn copy(&mut self, source: Location, offset: usize, target: Location, target_offset: usize, bytes: usize) {
        let from = self.pointer(source, offset + bytes);
        let to = self.pointer(target, target_offset + bytes);
        assert!(source != target);
        // SAFETY: both ranges are in bounds (asserted) and belong to two different records, so they do not overlap; `&mut
        // self` keeps others out.
        unsafe { std::ptr::copy_nonoverlapping(from.add(offset), to.add(target_offset), bytes) };
    }

    /// The value of a record, without a copy. Of a value on flash, only the length: see `Engine::value`.
    #[inline]
    pub fn value<'l>(&'l self, record: Record<'l>) -> Value<'l> {
        if record.is_extended() { self.extended_value(record) } else { Value::Bytes(record.value()) }
    }

    #[cold]
    fn extended_value<'l>(&'l self, record: Record<'l>) -> Value<'l> {
        let Some(id) = record.extent() else {
            return Value::Dropped { bytes: record.stub().map_or(0, |stub| stub.value_bytes as usize) };
        };
        match &self.extents[id as usize].content {
            Content::Body(body, _) => Value::Body(body),
            // SAFETY: the record's pages are leased until its extent is removed, which takes `&mut self`.
            Content::Pages(..) => Value::Pages(unsafe { Pages::new(&self.arena, &record.value()[EXTENT_ID_BYTES..]) }),
            Content::Large(Some(large), ..) => Value::Large(&**large),
            // A command has taken the structure out, and only that command sees this value.
            Content::Large(None, ..) => Value::EMPTY,
            Content::Segment(_) | Content::Oversized(_) => unreachable!("a record names an extent that is no value"),
        }
    }

    /// Bytes that an item takes outside its record.
    #[inline]
    pub fn extent_bytes(&self, record: Record<'_>) -> usize {
        if record.is_extended() { self.footprint_of(record) } else { 0 }
    }

    #[cold]
    fn footprint_of(&self, record: Record<'_>) -> usize {
        record.extent().map_or(0, |id| self.footprint_bytes(id))
    }

    /// Bytes of the arena that an extent takes.
    pub fn footprint_bytes(&self, id: u32) -> usize {
        self.extent(id).footprint_bytes(self.segment_bytes())
    }

    /// Whether `append` will succeed. `spare` free segments are not to be touched.
    #[inline]
    pub fn has_room(&self, queue: Queue, group: u8, bytes: usize, spare: usize) -> bool {
        self.fits_open(queue, group, bytes) || self.free.len() > spare
    }

    #[inline]
    pub fn fits_open(&self, queue: Queue, group: u8, bytes: usize) -> bool {
        let id = self.open[queue as usize][group as usize];
        id != NONE && self.extents[id as usize].used_bytes as usize + bytes <= self.segment_bytes() && !self.is_oversized(bytes)
    }

    /// Allocates a record at the end of its queue and group. `has_room` must hold, and the caller must write the record at once.
    pub fn append(&mut self, queue: Queue, group: u8, bytes: usize, expiry: Expiry, version: Version) -> Location {
        debug_assert_eq!(bytes % UNIT_BYTES, 0);
        if !self.fits_open(queue, group, bytes) {
            if self.is_oversized(bytes) {
                return self.append_oversized(queue, group, bytes, expiry, version);
            }
            self.seal(queue, group);
            self.open(queue, group);
        }
        let id = self.open[queue as usize][group as usize];
        let segment_bytes = self.segment_bytes();
        let extent = &mut self.extents[id as usize];
        let Content::Segment(segment) = &extent.content else { unreachable!("an open extent is a segment") };
        let offset = segment.index() as usize * segment_bytes + extent.used_bytes as usize;
        extent.used_bytes += bytes as u32;
        extent.add_record(bytes, expiry_max_of(expiry), version);
        self.live_bytes += bytes;
        Location((offset / UNIT_BYTES) as u64)
    }

    /// Closes the open segment of a queue and group to new records. It goes to the end of its queue, or the newest items of a group
    /// that fills slowly would be the next victims.
    pub fn seal(&mut self, queue: Queue, group: u8) {
        let id = std::mem::replace(&mut self.open[queue as usize][group as usize], NONE);
        if id == NONE {
            return;
        }
        self.pass(id, queue);
        self.count_sealed(id);
    }

    fn count_sealed(&mut self, id: u32) {
        let extent = &mut self.extents[id as usize];
        extent.state = State::Sealed;
        self.sealed_bytes += extent.footprint_bytes(self.segment_mask + 1);
        self.sealed_live_bytes += extent.live_bytes as usize;
        self.candidates.put(id, extent.live_eighths(self.segment_shift));
    }

    fn open(&mut self, queue: Queue, group: u8) {
        let Some(segment) = self.free.pop() else { unreachable!("append without room") };
        let index = segment.index() as usize;
        let id = self.add(Content::Segment(segment), queue, group, State::Open);
        self.owner[index] = id + 1;
        self.open[queue as usize][group as usize] = id;
        self.segments_count += 1;
        // Use as many groups as this shard's segments, or its share of all segments, can keep open.
        let share = self.arena.limit_bytes() / self.cores / self.segment_bytes();
        self.groups = (share.max(self.segments_count) / SEGMENTS_PER_GROUP).clamp(1, GROUPS_MAX) as u32;
    }

    fn add(&mut self, content: Content, queue: Queue, group: u8, state: State) -> u32 {
        self.births = (self.births + 1) % BIRTHS;
        let id = self.extents.insert(Extent {
            content,
            queue,
            group,
            state,
            birth: self.births,
            used_bytes: 0,
            live_bytes: 0,
            live_items: 0,
            heads_bytes: 0,
            expiry_max_s: 0,
            expiry_min_s: NEVER_S,
            scan_at_s: NEVER_S,
            queued_at: QueueTime::default(),
            version_max: Version::NONE,
            previous: NONE,
            next: NONE,
        }) as u32;
        self.candidates.expect(id);
        self.queues.push(queue, id, &mut self.extents);
        id
    }

    /// Moves an extent to the end of a queue.
    pub fn pass(&mut self, id: u32, queue: Queue) {
        self.queues.unlink(id, &mut self.extents);
        self.queues.push(queue, id, &mut self.extents);
    }

    /// The time that an extent has waited in its queue, by this shard's `QueueTime`.
    pub fn age_of(&self, id: u32) -> u64 {
        self.queues.clock_bytes - self.extent(id).queued_at.shard_bytes
    }

    /// See [`Queues::oldest`].
    pub fn oldest(&self, queue: Queue) -> Option<u32> {
        self.queues.oldest(queue, &self.extents)
    }

    /// Takes a segment out of its queue, to be emptied record by record.
    pub fn start_draining(&mut self, id: u32) {
        let (queue, group) = (self.extents[id as usize].queue, self.extents[id as usize].group);
        if self.open[queue as usize][group as usize] == id {
            self.seal(queue, group);
        }
        self.queues.unlink(id, &mut self.extents);
        self.candidates.take(id);
        let extent = &mut self.extents[id as usize];
        extent.state = State::Draining;
        self.sealed_bytes -= extent.footprint_bytes(self.segment_mask + 1);
        self.sealed_live_bytes -= extent.live_bytes as usize;
    }

    /// Puts a partly drained segment back at the end of its queue, with its remaining records.
    pub fn stop_draining(&mut self, id: u32) {
        self.count_sealed(id);
        self.queues.push(self.extent(id).queue, id, &mut self.extents);
    }

    /// Frees a segment that was drained.
    pub fn finish_draining(&mut self, id: u32) {
        let extent = self.extents.remove(id as usize);
        assert!(extent.state == State::Draining && extent.live_items == 0 && extent.live_bytes == 0);
        let segment = match extent.content {
            Content::Segment(segment) => segment,
            Content::Oversized(record) => return self.release_oversized(&record),
            _ => unreachable!("only segments are drained"),
        };
        self.owner[segment.index() as usize] = 0;
        self.segments_count -= 1;
        if DirectMistake::ReuseWaits.is_planted() {
            return std::mem::forget(segment);
        }
        self.free.push(segment);
    }

    /// The location of the record at `offset` in a segment, and the offset after it. `None` at the end.
    pub fn next_record(&self, id: u32, offset: u32) -> Option<(Location, u32)> {
        let extent = &self.extents[id as usize];
        if offset >= extent.used_bytes {
            return None;
        }
        let location = match &extent.content {
            Content::Segment(segment) => {
                Location(((segment.index() as usize * self.segment_bytes() + offset as usize) / UNIT_BYTES) as u64)
            }
            Content::Oversized(_) => self.oversized_location(id),
            _ => return None,
        };
        Some((location, offset + self.record(location).record_bytes() as u32))
    }

    /// Counts a record as dead. The caller has removed or moved its slot, and removes its body if it had one.
    pub fn kill(&mut self, location: Location) {
        let record = self.record(location);
        let (bytes, extended, has_type_field) =
            (record.record_bytes() as u32, record.extent().is_some(), record.has_type_field());
        let id = self.extent_of(location);
        let extent = &mut self.extents[id as usize];
        if has_type_field && extent.state != State::Draining && !extent.queue.is_cold() {
            self.holes.put(bytes as usize, Hole { location, birth: extent.birth });
        }
        extent.heads_bytes -= if extended { bytes } else { 0 };
        let before = eighths(extent.live_bytes, self.segment_shift);
        extent.live_bytes -= bytes;
        extent.live_items -= 1;
        self.live_bytes -= bytes as usize;
        if extent.state != State::Sealed {
            return;
        }
        self.sealed_live_bytes -= bytes as usize;
        let after = eighths(extent.live_bytes, self.segment_shift);
        if after < before || extent.live_items == 0 {
            self.candidates.put(id, after);
        }
    }

    /// A sealed segment with many dead bytes. With `all_dead`, when there is no space for copies, only a wholly dead one.
    pub fn sparsest(&self, all_dead: bool) -> Option<u32> {
        let dead_bytes = self.sealed_bytes - self.sealed_live_bytes;
        // With less than two segments of dead bytes, compaction would copy without end and free no segment.
        let much_is_dead = !all_dead && dead_bytes > (self.sealed_bytes / DEAD_PART).max(2 << self.segment_shift);
        let threshold = if much_is_dead { Threshold::SevenEighths } else { Threshold::Half };
        self.candidates.first(threshold).filter(|&id| !all_dead || self.extents[id as usize].live_items == 0)
    }

    /// Whether a sealed segment has enough dead bytes to be compacted at all.
    pub fn is_sparse(&self, id: u32) -> bool {
        self.candidates.eighths(id).is_some()
    }

    /// A sealed segment that is worth compacting while memory is not short. `is_quiet`: nothing has been written for a while.
    pub fn dispensable(&self, is_quiet: bool) -> Option<u32> {
        let dead_bytes = self.sealed_bytes - self.sealed_live_bytes;
        self.candidates.first(if is_quiet && dead_bytes > 2 << self.segment_shift {
            Threshold::SevenEighths
        } else if is_quiet || 3 * dead_bytes > self.sealed_bytes {
            Threshold::Half
        } else {
            Threshold::Eighth
        })
    }

    /// Allocates a record in a hole of this length. The caller must write the record at once.
    pub fn fill_hole(&mut self, queue: Queue, group: u8, bytes: usize, expiry: Expiry, version: Version) -> Option<Location> {
        for _ in 0..HOLES_TRIED_MAX {
            let hole = self.holes.take(bytes)?;
            let id = self.extent_of(hole.location);
            let Some(extent) = self.extents.get_mut(id as usize).filter(|extent| extent.birth == hole.birth) else { continue };
            let expiry_max_s = expiry_max_of(expiry);
            let is_alike = queue.is_kept() == extent.queue.is_kept()
                && !extent.queue.is_cold()
                && (group == extent.group || expiry_max_s <= extent.expiry_max_s);
            if !is_alike || extent.state == State::Draining {
                continue;
            }
            extent.add_record(bytes, expiry_max_s, version);
            self.live_bytes += bytes;
            if extent.state == State::Sealed {
                self.sealed_live_bytes += bytes;
                self.candidates.put(id, extent.live_eighths(self.segment_shift));
            }
            return Some(hole.location);
        }
        None
    }

    /// Checks that the holes of existing segments are dead, and have the length of their class.
    pub(super) fn verify_holes(&self, live: &mut impl FnMut(Location) -> bool) {
        for (class, hole) in self.holes.each() {
            let extent = self.extents.get(self.extent_of(hole.location) as usize);
            if extent.is_some_and(|extent| extent.birth == hole.birth) {
                assert!(!live(hole.location), "a hole is in use");
                assert_eq!(item::length_class(self.record(hole.location).record_bytes()), Some(class));
            }
        }
    }

    /// Adds the extent of a body whose record lies at `location`.
    pub fn add_body(&mut self, body: Arc<Body>, queue: Queue, location: Location) -> u32 {
        self.values_bytes += body.footprint_bytes();
        self.count_head(location);
        self.add(Content::Body(body, location), queue, 0, State::Sealed)
    }

    /// Appends `tail` to a record's body. False, with nothing changed, if it has none, a reader holds it or the arena is full.
    pub fn extend_body(&mut self, location: Location, tail: Value<'_>) -> bool {
        let Some(id) = self.record(location).extent() else { return false };
        let Extent { content: Content::Body(body, _), queue, .. } = &mut self.extents[id as usize] else { return false };
        let Some(body) = Arc::get_mut(body) else { return false };
        let (mut at, before) = (body.len(), body.footprint_bytes());
        if !body.grow(tail.len()) {
            return false;
        }
        tail.each_slice(|slice| {
            body.write(at, slice);
            at += slice.len();
        });
        self.queues.resize(*queue, before, body.footprint_bytes());
        self.values_bytes += body.footprint_bytes() - before;
        true
    }

    /// Adds the extent of a value of `count` pages whose record lies at `location`.
    pub fn add_pages(&mut self, count: u32, queue: Queue, location: Location) -> u32 {
        self.values_bytes += count as usize * PAGE_BYTES;
        self.count_head(location);
        self.add(Content::Pages(count, location), queue, 0, State::Sealed)
    }

    fn count_head(&mut self, location: Location) {
        let bytes = self.record(location).record_bytes() as u32;
        let id = self.extent_of(location);
        self.extents[id as usize].heads_bytes += bytes;
    }

    /// Releases the long value of the record at `location`. Readers that hold a body keep it; pages are free at once.
    pub fn remove_extent(&mut self, location: Location) {
        let Some(id) = self.record(location).extent() else { return };
        self.queues.unlink(id, &mut self.extents);
        let extent = self.extents.remove(id as usize);
        self.values_bytes -= extent.footprint_bytes(self.segment_bytes());
        if let Content::Large(large, bytes, _) = extent.content {
            match large {
                Some(large) => self.leaving.push(large, bytes),
                None => self.arena.discharge(bytes),
            }
        } else if let Content::Pages(count, _) = extent.content {
            let record = self.record(location);
            let table = &record.value()[EXTENT_ID_BYTES + PAGES_HEAD_BYTES..][..count as usize * PAGE_NUMBER_BYTES];
            let freed: arrayvec::ArrayVec<u32, VALUE_PAGES_MAX> = arena::page_numbers(table).collect();
            self.free_pages.extend(freed);
        }
    }

    /// Stores the new location of a long value's record in its extent.
    pub fn move_extent(&mut self, id: u32, location: Location) {
        self.count_head(location);
        let content = &mut self.extents[id as usize].content;
        if let Content::Body(_, place) | Content::Pages(_, place) | Content::Large(_, _, place) = content {
            *place = location;
        }
    }

    /// Free pages at hand.
    pub fn free_pages_count(&self) -> usize {
        self.free_pages.len()
    }

    /// Leases pages until `count` are at hand. False when the arena has not as many.
    pub fn lease_pages(&mut self, count: usize) -> bool {
        self.arena.lease_pages(&mut self.free_pages, count)
    }

    /// Gives all free pages but `kept` back to the arena. Returns their bytes.
    pub fn give_pages_back(&mut self, kept: usize) -> usize {
        self.arena.give_pages(&mut self.free_pages, kept)
    }

    /// Writes a value into free pages. The record at `location` gets, from `value_offset` on: the number of the extent, the
    /// length, the numbers of the pages, and the remainder. `lease_pages` must have leased enough pages.
    pub fn write_pages(&mut self, value: Value<'_>, id: u32, location: Location, value_offset: usize) {
        let pages = value.len() / PAGE_BYTES;
        let table: arrayvec::ArrayVec<u32, VALUE_PAGES_MAX> = self.free_pages.drain(self.free_pages.len() - pages..).collect();
        let arena = self.arena.clone();
        let record = &mut self.record_mut(location)[value_offset..];
        let (head, rest) = record.split_at_mut(EXTENT_ID_BYTES + PAGES_HEAD_BYTES);
        head[..EXTENT_ID_BYTES].copy_from_slice(&id.to_le_bytes());
        head[EXTENT_ID_BYTES..].copy_from_slice(&(value.len() as u32).to_le_bytes());
        let (numbers, mut rest) = rest.split_at_mut(pages * PAGE_NUMBER_BYTES);
        for (number, room) in table.iter().zip(numbers.as_chunks_mut::<PAGE_NUMBER_BYTES>().0) {
            *room = number.to_le_bytes();
        }
        let mut offset = 0;
        value.each_slice(|mut slice| {
            while offset < pages * PAGE_BYTES && !slice.is_empty() {
                let count = slice.len().min(PAGE_BYTES - offset % PAGE_BYTES);
                let page = arena.page(table[offset / PAGE_BYTES]);
                // SAFETY: the page is leased and in no other record; the bytes stay inside it. The source does not overlap it,
                // because every value of this engine has other pages.
                unsafe { std::ptr::copy_nonoverlapping(slice.as_ptr(), page.as_ptr().add(offset % PAGE_BYTES), count) };
                (offset, slice) = (offset + count, &slice[count..]);
            }
            let (front, behind) = std::mem::take(&mut rest).split_at_mut(slice.len());
            front.copy_from_slice(slice);
            rest = behind;
        });
    }

    /// Overwrites a part of a value in place; the part must lie within the value. Returns false, and changes nothing, if a reader
    /// still holds the value. A value in a record or in pages is read only through `&self`.
    pub fn overwrite(&mut self, location: Location, at: usize, bytes: &[u8]) -> bool {
        let record = self.record(location);
        let (value_offset, record_bytes) = (record.value_offset(), record.record_bytes());
        if !record.is_extended() {
            self.front_mut(location, record_bytes)[value_offset + at..][..bytes.len()].copy_from_slice(bytes);
            return true;
        }
        let Some(id) = record.extent() else { return false };
        match &mut self.extents[id as usize].content {
            Content::Body(body, _) => Arc::get_mut(body).map(|body| body.write(at, bytes)).is_some(),
            Content::Pages(..) => {
                self.overwrite_pages(location, value_offset + EXTENT_ID_BYTES + PAGES_HEAD_BYTES, at, bytes);
                true
            }
            Content::Segment(_) | Content::Oversized(_) | Content::Large(..) => false,
        }
    }

    /// Overwrites a part of a value in pages, whose numbers are at `table_offset` in the record.
    fn overwrite_pages(&mut self, location: Location, table_offset: usize, mut at: usize, mut bytes: &[u8]) {
        self.close_stripe(location);
        let arena = self.arena.clone();
        let Value::Pages(value) = self.value(self.record(location)) else { return };
        let table: arrayvec::ArrayVec<u32, VALUE_PAGES_MAX> = value.numbers().collect();
        assert!(at + bytes.len() <= value.len());
        while let Some(number) = table.get(at / PAGE_BYTES).filter(|_| !bytes.is_empty()) {
            let (here, behind) = bytes.split_at(bytes.len().min(PAGE_BYTES - at % PAGE_BYTES));
            // SAFETY: the page is leased and this record's alone; the bytes stay inside it; `&mut self` keeps readers out.
            unsafe {
                let page = arena.page(*number).as_ptr().add(at % PAGE_BYTES);
                std::ptr::copy_nonoverlapping(here.as_ptr(), page, here.len());
            }
            (at, bytes) = (at + here.len(), behind);
        }
        let rest_offset = table_offset + table.len() * PAGE_NUMBER_BYTES;
        let rest_at = at.saturating_sub(table.len() * PAGE_BYTES);
        self.record_mut(location)[rest_offset + rest_at..][..bytes.len()].copy_from_slice(bytes);
    }

    /// Leases one more segment.
    pub fn lease(&mut self) -> bool {
        self.arena.lease().map(|segment| self.free.push(segment)).is_some()
    }

    /// Gives a free segment back to the arena, but keeps `spare`. Returns its bytes, 0 if there was none.
    pub fn give_back(&mut self, spare: usize) -> usize {
        if self.free.len() <= spare {
            return 0;
        }
        self.free.pop().map_or(0, |_| self.segment_bytes())
    }

    /// Checks lists and sums. Compares live counts with `live(location)`, which says whether the index points to a record.
    pub fn verify(&self, mut live: impl FnMut(Location) -> bool) {
        let mut queued = self.queues.verify(&self.extents);
        let (mut segments_bytes, mut values_bytes, mut live_bytes) = (0, 0, 0);
        let mut numbers = self.free_pages.clone();
        let mut sealed = (0, 0);
        for (id, extent) in &self.extents {
            queued += usize::from(extent.state == State::Draining);
            if let Some(location) = extent.value_record() {
                values_bytes += extent.footprint_bytes(self.segment_bytes());
                assert!(live(location) && self.record(location).extent() == Some(id as u32));
                if let Value::Pages(pages) = self.value(self.record(location)) {
                    numbers.extend(pages.numbers());
                }
                continue;
            }
            segments_bytes += extent.footprint_bytes(self.segment_bytes());
            let alive = extent.live_eighths(self.segment_shift);
            let listed = (extent.state == State::Sealed && alive < EIGHTHS_MAX).then_some(alive);
            assert_eq!(self.candidates.eighths(id as u32), listed);
            if extent.state == State::Sealed {
                sealed = (sealed.0 + extent.footprint_bytes(self.segment_bytes()), sealed.1 + extent.live_bytes as usize);
            }
            let (mut offset, mut items, mut bytes, mut heads_bytes) = (0, 0, 0, 0);
            while let Some((location, next)) = self.next_record(id as u32, offset) {
                assert_eq!(self.extent_of(location), id as u32);
                if live(location) {
                    let record = self.record(location);
                    assert!(expiry_max_of(record.expiry()) <= extent.expiry_max_s && record.version() <= extent.version_max);
                    let lasts = expiry_max_of(record.expiry()) == NEVER_S;
                    assert!(extent.expiry_min_s != NEVER_S || lasts || record.extent().is_some() || record.is_tombstone());
                    (items, bytes) = (items + 1, bytes + record.record_bytes() as u32);
                    heads_bytes += if record.extent().is_some() { record.record_bytes() as u32 } else { 0 };
                }
                offset = next;
            }
            assert_eq!((items, bytes, heads_bytes), (extent.live_items, extent.live_bytes, extent.heads_bytes));
            live_bytes += bytes as usize;
        }
        self.verify_holes(&mut live);
        assert_eq!(queued, self.extents.len());
        assert_eq!(sealed, (self.sealed_bytes, self.sealed_live_bytes));
        assert_eq!(segments_bytes, self.segments_count * self.segment_bytes() + self.oversized_bytes);
        assert_eq!((values_bytes, live_bytes), (self.values_bytes, self.live_bytes));
        let pages = numbers.len();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), pages, "a page belongs to two values");
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        let mut pages = std::mem::take(&mut self.free_pages);
        for (_, extent) in &self.extents {
            if let Content::Large(_, bytes, _) = extent.content {
                self.arena.discharge(bytes);
            } else if let Some(location) = extent.value_record()
                && let Value::Pages(value) = self.value(self.record(location))
            {
                pages.extend(value.numbers());
            }
        }
        self.arena.give_pages(&mut pages, 0);
        self.arena.discharge(self.oversized_bytes);
    }
}

/// Segments that are at least half live are compacted while more than one part in this many of all sealed bytes is dead.
const DEAD_PART: usize = 8;
/// Holes that one write tries: many may be invalid.
const HOLES_TRIED_MAX: usize = 8;

/// Pages of the longest value that is kept in pages.
pub(super) const VALUE_PAGES_MAX: usize = limits::COPIED_VALUE_BYTES_MAX / PAGE_BYTES;
/// No extent.
pub(in crate::engine) const NONE: u32 = u32::MAX;
/// Later than any expiry.
pub(in crate::engine) const NEVER_S: u32 = u32::MAX;
/// TTL groups at most: one without expiry, one for each power of two seconds to 2^22 (48 days).
const GROUPS_MAX: usize = 24;
const LOG_TTL_MAX: u32 = 22;
/// Each group keeps two segments open; this many segments per group keep their unused space below 3 %.
const SEGMENTS_PER_GROUP: usize = 32;
/// Bits of a location: 256 GiB of records on a node. Units of 4 bytes would reach twice as far and pad every item by 1.5 bytes
/// instead of 0.5.
pub(super) const LOCATION_BITS: u32 = 37;
const _: () = assert!(arena::SEGMENTS_BYTES_MAX <= UNIT_BYTES << LOCATION_BITS);
