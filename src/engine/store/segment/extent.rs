//! Describes an extent, the unit of eviction: one segment of the log, or one long value.
//!
//! ```text
//!   open --full--> sealed ---chosen---> draining --> free
//!                     ^-- no space for live records ---'
//! ```
//!
//! Lives here: the metadata of an extent. Not here: the queues (`queues`), records in a segment (`segment`).

use std::sync::Arc;

use super::{Location, Oversized};
use crate::arena::{Body, PAGE_BYTES, Segment};
use crate::call::Large;
use crate::time::Expiry;
use crate::version::Version;

/// Which queue an extent waits in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Queue {
    /// For items that have not been used again yet.
    Small,
    /// For items that have been used again.
    Main,
    /// For items of databases that are never evicted: only dead records are freed.
    Kept,
    /// With a flash tier: for stubs.
    Cold,
    /// The cold and the resident queue of the databases that are never evicted.
    KeptCold,
    /// With a flash tier: for unused items that cannot spill.
    Resident,
}

impl Queue {
    pub const ALL: [Self; 6] = [Self::Small, Self::Main, Self::Kept, Self::Cold, Self::KeptCold, Self::Resident];

    #[inline]
    pub fn is_kept(self) -> bool {
        matches!(self, Self::Kept | Self::KeptCold)
    }

    #[inline]
    pub fn is_cold(self) -> bool {
        matches!(self, Self::Cold | Self::KeptCold | Self::Resident)
    }

    /// The queue for an item of this one that has been used.
    #[inline]
    pub fn warm(self) -> Self {
        if self.is_kept() { Self::Kept } else { Self::Main }
    }

    /// The queue for an unused item of this one that cannot spill.
    pub fn resident(self) -> Self {
        if self.is_kept() { Self::KeptCold } else { Self::Resident }
    }

    /// The queue for the stub of an item of this one.
    pub fn cold(self) -> Self {
        if self.is_kept() { Self::KeptCold } else { Self::Cold }
    }
}

/// The stage of an extent's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum State {
    /// Records are appended to it.
    Open,
    /// It waits in its queue.
    Sealed,
    /// It is out of its queue and being emptied.
    Draining,
}

/// One segment of the log, or one long value.
pub(in crate::engine) struct Extent {
    pub(super) content: Content,
    pub queue: Queue,
    pub group: u8,
    pub state: State,
    /// Generation: distinguishes this extent from earlier ones with the same number.
    pub birth: u32,
    /// Bytes from the start that hold records, dead ones included.
    pub used_bytes: u32,
    pub live_bytes: u32,
    pub live_items: u32,
    /// Bytes of live records whose values are extents.
    pub(super) heads_bytes: u32,
    /// No record expires later; `NEVER_S` if one never does.
    pub expiry_max_s: u32,
    /// No short item in it expires earlier; `NEVER_S` if none has an expiry.
    pub expiry_min_s: u32,
    /// The second from which a search for its expired items is worthwhile.
    pub scan_at_s: u32,
    /// When it came to the end of its queue.
    pub queued_at: QueueTime,
    /// No record has a higher version. A structure has no records, and keeps `Log::copy_name` here.
    pub version_max: Version,
    pub(super) previous: u32,
    pub(super) next: u32,
}

/// A moment, counted in the bytes that have come to the end of a queue. So ages do not depend on the load's pace or pauses.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct QueueTime {
    /// Compares the queues of one shard, which may be alone in moving many items.
    pub shard_bytes: u64,
    /// Compares shards.
    pub node_bytes: u64,
}

/// The contents of an extent.
pub(super) enum Content {
    Segment(Segment),
    /// One record that is too long to share a segment. It counts as a sealed segment of its own length.
    Oversized(Oversized),
    /// The value, and the location of its record.
    Body(Arc<Body>, Location),
    /// The number of pages, and the location of the record that lists them.
    Pages(u32, Location),
    /// The structure of a Redis type, its last measured bytes, and the location of its record. `None` while a command changes it.
    Large(Option<Box<dyn Large>>, usize, Location),
}

impl Extent {
    /// Bytes of the arena that it takes.
    pub(super) fn footprint_bytes(&self, segment_bytes: usize) -> usize {
        match &self.content {
            Content::Segment(_) => segment_bytes,
            Content::Oversized(record) => record.footprint_bytes(),
            Content::Body(body, _) => body.footprint_bytes(),
            Content::Pages(count, _) => *count as usize * PAGE_BYTES,
            Content::Large(_, bytes, _) => *bytes,
        }
    }

    /// Counts a record of `bytes` that is written to this segment.
    #[inline]
    pub(super) fn add_record(&mut self, bytes: usize, expiry_max_s: u32, version: Version) {
        self.live_bytes += bytes as u32;
        self.live_items += 1;
        self.note_expiry(expiry_max_s);
        self.version_max = self.version_max.max(version);
    }

    /// The eighths of this segment that are live. A live oversized record has nothing to compact.
    #[inline]
    pub(super) fn live_eighths(&self, segment_shift: u32) -> usize {
        match self.content {
            Content::Oversized(_) => self.live_items as usize * 8,
            _ => eighths(self.live_bytes, segment_shift),
        }
    }

    /// Notes the new expiry of one of its records, in the form of `expiry_max_s`.
    #[inline]
    pub fn note_expiry(&mut self, expiry_s: u32) {
        self.expiry_max_s = self.expiry_max_s.max(expiry_s);
        self.expiry_min_s = self.expiry_min_s.min(expiry_s);
        self.scan_at_s = self.scan_at_s.min(expiry_s);
    }

    /// Whether this segment holds almost only heads, the records of long values. They are evicted with their values.
    pub fn is_of_heads(&self) -> bool {
        u64::from(self.heads_bytes) * HEADS_PART > u64::from(self.live_bytes) * (HEADS_PART - 1)
    }

    /// The next extent of its queue.
    pub fn behind(&self) -> Option<u32> {
        (self.next != super::NONE).then_some(self.next)
    }

    /// Where the record of a long value lies; `None` for a segment.
    pub fn value_record(&self) -> Option<Location> {
        match self.content {
            Content::Segment(_) | Content::Oversized(_) => None,
            Content::Body(_, location) | Content::Pages(_, location) | Content::Large(_, _, location) => Some(location),
        }
    }
}

/// Eighths of a segment that `live_bytes` fill, rounded down.
#[inline]
pub(super) fn eighths(live_bytes: u32, segment_shift: u32) -> usize {
    (live_bytes as usize * 8) >> segment_shift
}

/// An expiry as `Extent::expiry_max_s` counts it.
pub(in crate::engine) fn expiry_max_of(expiry: Expiry) -> u32 {
    if expiry == Expiry::NEVER { super::NEVER_S } else { expiry.0 }
}

/// A segment counts as one of heads if other records make up less than one part in this many of its live bytes.
const HEADS_PART: u64 = 8;
