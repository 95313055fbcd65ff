//! Keeps each record that is too long to share a segment on the heap, as an extent of its own.
//!
//! ```text
//!   locations:   | segment 0 | segment 1 | .. | last segment | extent 0 | extent 1 | ..      one unit for each number of an extent
//! ```
//!
//! Only a long key makes a record that long, and only a node with small segments has any. In segments such records would leave up to
//! half of the memory empty, which no compaction frees, and the longest would not fit at all. For eviction, expiry and compaction,
//! an oversized record is a sealed segment with one record. Other cores do not read it directly: they ask its owner.
//!
//! Lives here: the memory and the locations of these records. Not here: their queues and counts (`segment`).
//! Unsafe lives here: the bytes of a record are lent through a shared reference, like those of a segment.

use std::cell::Cell;

use super::{Content, Location, Log, Queue, State, UNIT_BYTES, expiry_max_of};
use crate::arena::PAGE_BYTES;
use crate::limits;
use crate::time::Expiry;
use crate::version::Version;

/// The bytes of one record. They are cells, so that `Log::pointer` may give a pointer for writing.
pub(super) struct Oversized(Box<[Cell<u8>]>);

impl Oversized {
    pub fn footprint_bytes(&self) -> usize {
        footprint_bytes(self.0.len())
    }
}

/// The memory that a block of the heap takes. A long one is mapped by itself, in whole pages.
fn footprint_bytes(bytes: usize) -> usize {
    let block_bytes = bytes + BLOCK_HEAD_BYTES;
    if block_bytes >= limits::HEAP_MAPPED_BYTES { block_bytes.next_multiple_of(PAGE_BYTES) } else { block_bytes }
}

impl Log {
    /// Whether a record of this length lies outside the segments.
    #[inline]
    pub(super) fn is_oversized(&self, record_bytes: usize) -> bool {
        record_bytes > self.segment_bytes() / SHARED_PART
    }

    /// Free segments beyond one that pay for a record. Only the longest keys need any, and only with the smallest segments.
    #[inline]
    pub fn more_segments(&self, record_bytes: usize) -> usize {
        (record_bytes + BLOCK_HEAD_BYTES) >> self.segment_shift
    }

    #[inline(always)]
    pub(super) fn is_oversized_at(&self, location: Location) -> bool {
        location.0 as usize * UNIT_BYTES >= self.end_bytes
    }

    pub(super) fn oversized_location(&self, id: u32) -> Location {
        Location((self.end_bytes / UNIT_BYTES) as u64 + u64::from(id))
    }

    #[inline]
    pub(super) fn oversized_id(&self, location: Location) -> u32 {
        (location.0 - self.oversized_location(0).0) as u32
    }

    fn oversized_at(&self, location: Location) -> &[Cell<u8>] {
        let Content::Oversized(Oversized(bytes)) = &self.extent(self.oversized_id(location)).content else {
            unreachable!("a location behind the segments names an oversized record")
        };
        bytes
    }

    /// A pointer to the first `bytes` bytes of a record. Asserts that it has as many.
    #[cold]
    #[inline(never)]
    pub(super) fn oversized_pointer(&self, location: Location, bytes: usize) -> *mut u8 {
        self.oversized_at(location)[..bytes].as_ptr().cast::<u8>().cast_mut()
    }

    #[cold]
    #[inline(never)]
    pub(super) fn oversized_record(&self, location: Location) -> &[u8] {
        let bytes = self.oversized_at(location);
        // SAFETY: a cell has the layout of its byte, and every write to a record takes `&mut self`.
        unsafe { std::slice::from_raw_parts(bytes.as_ptr().cast(), bytes.len()) }
    }

    /// `append` for an oversized record. If the arena is full, free segments pay for it. A record that is moved may exceed the
    /// limit by a few kilobytes, until its old copy is freed.
    #[cold]
    pub(super) fn append_oversized(
        &mut self,
        queue: Queue,
        group: u8,
        bytes: usize,
        expiry: Expiry,
        version: Version,
    ) -> Location {
        let footprint_bytes = footprint_bytes(bytes);
        if !self.arena.charge(footprint_bytes) {
            // Other cores must not lease the segments before the record has their bytes.
            self.arena.charge_used(footprint_bytes);
            for _ in 0..=self.more_segments(bytes) {
                self.give_back(0);
            }
        }
        let record = Oversized(vec![Cell::new(0); bytes].into());
        let id = self.add(Content::Oversized(record), queue, group, State::Sealed);
        let extent = self.extent_mut(id);
        extent.used_bytes = bytes as u32;
        extent.add_record(bytes, expiry_max_of(expiry), version);
        self.live_bytes += bytes;
        self.oversized_bytes += footprint_bytes;
        self.count_sealed(id);
        self.oversized_location(id)
    }

    /// Gives back the memory of a record whose extent was drained.
    #[cold]
    pub(super) fn release_oversized(&mut self, record: &Oversized) {
        self.oversized_bytes -= record.footprint_bytes();
        self.arena.discharge(record.footprint_bytes());
    }
}

/// The allocator's bytes beside a block, at most.
const BLOCK_HEAD_BYTES: usize = 32;
/// A record in a segment takes at most one part in this many of it. So less than that stays empty at its end, which is too little
/// for compaction.
const SHARED_PART: usize = 8;
// The largest segments take every record, so no location behind them is needed. Beside its key, a record has a header, and less
// than a page of its value with the numbers of the other pages.
const _: () = assert!(limits::ITEM_KEY_BYTES_MAX + 2 * PAGE_BYTES <= limits::SEGMENT_BYTES_MAX / SHARED_PART);
const _: () = assert!(UNIT_BYTES << u32::BITS <= crate::arena::OVERSIZED_ADDRESS_BYTES);
