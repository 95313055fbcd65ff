//! The extents that hold structures: long collections on the heap, which a command takes out to change them.
//!
//! Lives here: taking and returning them, and the names of their copies on disk. Not here: freeing them (`lazy_free`).

use super::extent::Content;
use super::{Location, Log, Queue, State};
use crate::call::Large;
use crate::engine::store::item::Record;
use crate::version::Version;

impl Log {
    /// Takes the structure of a record out, to be changed. `None` if it has none.
    pub fn take_large(&mut self, location: Location) -> Option<Box<dyn Large>> {
        let id = self.record(location).extent()?;
        if let Content::Large(large, ..) = &mut self.extents[id as usize].content { large.take() } else { None }
    }

    /// Whether a record has a structure, even one that is taken out.
    pub fn is_large(&self, location: Location) -> bool {
        self.large_extent(location).is_some()
    }

    fn large_extent(&self, location: Location) -> Option<u32> {
        self.record(location).extent().filter(|id| matches!(self.extent(*id).content, Content::Large(..)))
    }

    /// The version that names a structure's full copy on disk, or `Version::NONE`. `None` if the record has no structure.
    pub fn copy_name(&self, location: Location) -> Option<Version> {
        self.large_extent(location).map(|id| self.extent(id).version_max)
    }

    /// Whether a record has a structure with such a copy.
    pub fn has_copy(&self, record: Record<'_>) -> bool {
        let extent = record.extent().map(|id| self.extent(id));
        extent.is_some_and(|extent| matches!(extent.content, Content::Large(..)) && extent.version_max.is_some())
    }

    /// Sets that name, if the record has a structure.
    pub fn set_copy_name(&mut self, location: Location, name: Version) {
        if let Some(id) = self.large_extent(location) {
            self.extent_mut(id).version_max = name;
        }
    }

    /// Whether the structure of a record is taken out.
    pub fn lacks_large(&self, location: Location) -> bool {
        self.record(location).extent().is_some_and(|id| matches!(self.extent(id).content, Content::Large(None, ..)))
    }

    /// Puts a structure back, and charges its new size even beyond the limit: the next ticks free memory.
    pub fn return_large(&mut self, location: Location, large: Box<dyn Large>) {
        let Some(id) = self.record(location).extent() else { return };
        let extent = &mut self.extents[id as usize];
        let Content::Large(place, before, _) = &mut extent.content else { return };
        let after = large.footprint_bytes();
        let was = std::mem::replace(before, after);
        *place = Some(large);
        let queue = extent.queue;
        self.queues.resize(queue, was, after);
        self.values_bytes = self.values_bytes - was + after;
        if queue.is_cold() {
            // It could not spill while it was out, or with its old length.
            self.pass(id, queue.warm());
        }
        if after > was { self.arena.charge_used(after - was) } else { self.arena.discharge(was - after) }
    }

    /// Adds the extent of a structure whose record lies at `location`, and whose memory is charged already.
    pub fn add_large(&mut self, large: Box<dyn Large>, bytes: usize, queue: Queue, location: Location) -> u32 {
        self.values_bytes += bytes;
        self.count_head(location);
        self.add(Content::Large(Some(large), bytes, location), queue, 0, State::Sealed)
    }
}
