//! Keeps the copy on flash of a value that has returned to memory, so that reads write nothing.
//!
//! ```text
//!   stub --promotion--> in memory, with a backing --unused--> the same stub, without a write
//!                                 +-- written, or removed --> the backing is dropped
//!                                 +-- its region is a victim, or the files are nearly full --> dropped, and the value is logged whole
//! ```
//!
//! A *backing* counts as live bytes of its region, and the log keeps the item's stub. It is valid while the item has the version of
//! its promotion. Writes in place do not look for it, so an outdated one stays until its item leaves memory or its region is needed.
//!
//! Lives here: the backings, and their release. Not here: promotion (`access`), the forms of log records (`engine::disk::stubs`).

use std::collections::BTreeMap;

use super::stub::Stub;
use super::{Flash, cleaning};
use crate::engine::Engine;
use crate::engine::store::item::Record;
use crate::engine::store::segment::{Location, Queue};
use crate::key::Key;
use crate::version::Version;

/// The backings of one shard, by the hash of their key in the index.
#[derive(Default)]
pub(super) struct Backings {
    by_hash: BTreeMap<u64, Backing>,
}

#[derive(Clone, Copy)]
struct Backing {
    version: Version,
    stub: Stub,
}

/// The progress of a walk that releases backings.
#[derive(Clone, Copy)]
pub(super) enum BackingWalk {
    /// The hash at which the walk continues.
    At(u64),
    Done,
}

impl Default for BackingWalk {
    fn default() -> Self {
        Self::At(0)
    }
}

impl Backings {
    pub fn memory_bytes(&self) -> usize {
        self.by_hash.len() * ENTRY_BYTES
    }

    pub fn stubs(&self) -> impl Iterator<Item = Stub> {
        self.by_hash.values().map(|backing| backing.stub)
    }
}

impl Flash {
    /// Whether the item of a stub may keep this copy when it returns to memory.
    pub(super) fn may_back(&self, stub: &Stub) -> bool {
        self.writes.buffered(stub).is_none() && !self.holdings.is_kept_tight() && !cleaning::is_in_victim(self, stub)
    }

    pub(super) fn add_backing(&mut self, hash: u64, version: Version, stub: Stub) {
        self.drop_backing(hash);
        self.holdings.add_bytes(&stub);
        self.backings.by_hash.insert(hash, Backing { version, stub });
    }

    pub(super) fn drop_backing(&mut self, hash: u64) {
        if let Some(backing) = self.backings.by_hash.remove(&hash) {
            self.holdings.remove_bytes(&backing.stub);
        }
    }
}

impl Engine {
    /// The valid copy on flash of a value in memory.
    #[inline]
    pub(in crate::engine) fn backing_of(&self, record: Record<'_>) -> Option<Stub> {
        if self.has_backings() { self.find_backing(record) } else { None }
    }

    #[inline(never)]
    fn find_backing(&self, record: Record<'_>) -> Option<Stub> {
        let stub = self.backing_at(self.index.hash(&Key::new(record.key())), record.version())?;
        // A structure that was logged whole builds on that copy from then on.
        (!record.is_tombstone() && record.stub().is_none() && !self.log.has_copy(record)).then_some(stub)
    }

    /// The copy on flash that a key has got at this version.
    pub(in crate::engine) fn backing_at(&self, hash: u64, version: Version) -> Option<Stub> {
        let backing = self.flash.as_ref()?.backings.by_hash.get(&hash)?;
        (backing.version == version).then_some(backing.stub)
    }

    /// Drops the backing of a record that is about to be replaced or removed. The same version may return from another node.
    #[inline(always)]
    pub(in crate::engine) fn end_backing(&mut self, location: Location) {
        if self.may_have_backing(location) {
            self.drop_backing_at(location);
        }
    }

    #[inline(never)]
    fn drop_backing_at(&mut self, location: Location) {
        let hash = self.hash_at(location);
        self.flash.iter_mut().for_each(|flash| flash.drop_backing(hash));
    }

    /// False for most victims of eviction, without a search: a promoted value never enters the small queue.
    #[inline(always)]
    pub(super) fn may_have_backing(&self, location: Location) -> bool {
        self.has_backings() && {
            let is_small = self.log.extent(self.log.extent_of(location)).queue == Queue::Small;
            debug_assert!(!is_small || self.find_backing(self.log.record(location)).is_none());
            !is_small
        }
    }

    #[inline(always)]
    fn has_backings(&self) -> bool {
        self.flash.as_ref().is_some_and(|flash| !flash.backings.by_hash.is_empty())
    }

    /// Gives the space of the backings to values that have no other place. Returns whether more can be done at once.
    pub(super) fn yield_backings(&mut self) -> bool {
        let Some(flash) = self.flash.as_deref_mut().filter(|flash| flash.holdings.is_kept_tight()) else { return false };
        let walk = std::mem::take(&mut flash.yielding);
        let next @ BackingWalk::At(_) = self.release_backings(walk, |_, _| true) else { return false };
        self.flash.iter_mut().for_each(|flash| flash.yielding = next);
        self.may_write().is_ok()
    }

    /// Takes a step of a walk that releases the backings of which `is_meant` holds. It stands still while the log takes no writes.
    pub(super) fn release_backings(&mut self, walk: BackingWalk, is_meant: impl Fn(&Flash, &Stub) -> bool) -> BackingWalk {
        let BackingWalk::At(mut from) = walk else { return walk };
        let mut budget_bytes = SLICE_BYTES;
        while let Some(flash) = self.flash.as_deref()
            && let Some((&hash, &Backing { version, stub })) = flash.backings.by_hash.range(from..).next()
        {
            if budget_bytes == 0 || self.may_write().is_err() {
                return BackingWalk::At(hash);
            }
            budget_bytes = budget_bytes.saturating_sub(VISIT_BYTES);
            if is_meant(flash, &stub) {
                budget_bytes = budget_bytes.saturating_sub(stub.value_bytes as usize);
                self.release_backing(hash, version);
            }
            let Some(next) = hash.checked_add(1) else { break };
            from = next;
        }
        BackingWalk::Done
    }

    /// Releases the backing of a value that is about to change without a new version. False if the log takes no writes.
    pub(in crate::engine) fn release_backing_of(&mut self, location: Location, hash: u64) -> bool {
        let record = self.log.record(location);
        if self.backing_of(record).is_none() {
            return true;
        }
        let (version, may_write) = (record.version(), self.may_write().is_ok());
        if may_write {
            self.release_backing(hash, version);
        }
        may_write
    }

    fn release_backing(&mut self, hash: u64, version: Version) {
        let is_it = |location| self.log.record(location).version() == version && self.hash_at(location) == hash;
        let location = self.index.find(hash, is_it).map(|place| self.index.slot(place).location());
        let backed = location.filter(|location| self.backing_of(self.log.record(*location)).is_some());
        // A lent structure cannot be logged. The next walk tries again.
        if backed.is_some_and(|location| self.log.lacks_large(location)) {
            return;
        }
        self.flash.iter_mut().for_each(|flash| flash.drop_backing(hash));
        if let Some(location) = backed {
            self.note_new_form(location, hash);
        }
    }
}

/// Bytes of an entry in a tree whose nodes are two thirds full.
const ENTRY_BYTES: usize = 96;
/// Bytes of values that one step may send to the log, and the part of them that a look at one backing counts.
const SLICE_BYTES: usize = 256 << 10;
const VISIT_BYTES: usize = 512;
