//! Tells the journal when a stub may stand in a log for its value.
//!
//! ```text
//!   in memory --spill--> buffered --its write ends--> durable --promotion--> in memory
//!   logged whole         logged whole                 logged as a stub       logged whole again
//! ```
//!
//! A value that cleaning moves is buffered again. The log keeps its old stub meanwhile, and `holdings` the old region.
//!
//! Lives here: the stubs whose bytes are not durable yet. Not here: their records and their replay (`engine::disk::stubs`).

use std::borrow::Cow;

use super::Flash;
use super::regions::Lane;
use super::stub::Stub;
use crate::engine::store::segment::Location;
use crate::engine::{Engine, is_planted};
use crate::time::Timestamp;

/// A value in a write buffer, and the hash of its key in the index.
pub(super) struct Unwritten {
    hash: u64,
    stub: Stub,
}

impl Engine {
    /// Remembers the new stub at a location until its bytes are durable. A log may begin meanwhile.
    pub(super) fn note_buffered(&mut self, location: Location, stub: Stub) {
        if !self.has_journal() && !self.flash.as_ref().is_some_and(|flash| flash.options.is_durable) {
            return;
        }
        let hash = self.hash_at(location);
        self.flash.iter_mut().for_each(|flash| flash.unwritten.push(Unwritten { hash, stub }));
        if is_planted!(self, StubBeforeSync) {
            self.note_new_form(location, hash);
        }
    }

    /// Journals the stubs whose buffers have been written, unless their items have changed since.
    pub(super) fn note_written_stubs(&mut self) {
        let Some(Flash { unwritten, writes, .. }) = self.flash.as_deref_mut() else { return };
        let written: Vec<_> = unwritten.extract_if(.., |value| writes.buffered(&value.stub).is_none()).collect();
        for Unwritten { hash, stub } in written {
            if let Some(found) = self.find_address(hash, stub.address) {
                self.note_new_form(found.location, hash);
            }
        }
    }

    /// Whether the bytes of a stub are only in a write buffer.
    pub(in crate::engine) fn is_buffered(&self, stub: &Stub) -> bool {
        self.buffered(stub).is_some()
    }

    /// The value of a stub that `is_buffered`.
    pub(in crate::engine) fn buffered_value(&self, stub: &Stub) -> Option<Cow<'_, [u8]>> {
        let stored = self.buffered(stub)?;
        if !stub.is_compressed() {
            return Some(Cow::Borrowed(stored));
        }
        let mut value = vec![0; stub.value_bytes as usize];
        let unpacked = lz4_flex::block::decompress_into(stored, &mut value);
        assert!(unpacked.is_ok_and(|bytes| bytes == value.len()), "a write buffer has changed");
        Some(Cow::Owned(value))
    }

    fn buffered(&self, stub: &Stub) -> Option<&[u8]> {
        self.flash.as_ref()?.writes.buffered(stub).filter(|_| !is_planted!(self, StubBeforeSync))
    }

    /// Writes all buffers with blocking calls. A value whose write fails, or is in flight already, stays buffered.
    pub(in crate::engine) fn write_buffers(&mut self) {
        self.flash.iter_mut().for_each(|flash| flash.writes.seal_all(self.now));
        self.run_flash_asks();
    }

    /// Whether the engine has a tier whose regions are not all open, because the cores are still restoring their stubs.
    pub(crate) fn awaits_regions(&self) -> bool {
        self.flash.as_ref().is_some_and(|flash| !flash.holdings.regions.is_open())
    }

    /// Whether the engine `awaits_regions`, and none was freed early.
    pub(in crate::engine) fn cannot_spill_yet(&self) -> bool {
        self.awaits_regions() && !self.has_region(Lane::Cache)
    }

    /// The memory that is charged for the buffers of all cores' tiers, whether they are in use or not.
    pub(in crate::engine) fn flash_buffers_bytes(&self) -> usize {
        self.flash.as_ref().map_or(0, |flash| flash.charge.bytes() * usize::from(self.options.cores))
    }

    /// Holds the region of a stub that recovery has read. False without a tier, or if the stub lies in none of its regions.
    pub(in crate::engine) fn hold_region_of(&mut self, stub: &Stub, is_precious: bool, written: Timestamp) -> bool {
        self.flash.as_mut().is_some_and(|flash| flash.holdings.restore(stub, is_precious, written))
    }
}
