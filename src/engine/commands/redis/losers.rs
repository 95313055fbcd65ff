//! Gives commands and the ring access to the items that hold the losers of conflicts.
//!
//! Lives here: reading, removing, counting and finding them. Not here: their keys (`key::losers`), their values (`call::losers`),
//! who writes them (`cluster::conflicts`).

use super::Here;
use crate::call::Fault;
use crate::command::Value;
use crate::engine::flash::UNREADABLE;
use crate::engine::{Cursor, Engine, Entry};
use crate::key::{Key, KeyScratch, losers};
use crate::time::Timestamp;

pub(super) fn read(here: &mut Here<'_>, name: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
    let (mut stored, mut buffer) = (KeyScratch::new(), KeyScratch::new());
    let key = here.key(name, &mut stored).and_then(|subject| Key::stored_name(subject.bytes, losers::PLACE, &mut buffer));
    here.shown = None;
    key.map_or(Ok(None), |key| here.engine.read_losers(&key, here.now))
}

pub(super) fn delete(here: &mut Here<'_>, name: &[u8]) -> Option<()> {
    let (mut stored, mut buffer) = (KeyScratch::new(), KeyScratch::new());
    let key = Key::stored_name(here.key(name, &mut stored)?.bytes, losers::PLACE, &mut buffer)?;
    let (hash, found) = here.find(&key)?;
    here.engine.delete_found(key.bytes, hash, found, here.now);
    Some(())
}

/// The version of the delete of an absent key, or of its record, as long as this core knows it.
pub(super) fn version_of_delete(here: &mut Here<'_>, name: &[u8]) -> Option<u64> {
    let mut buffer = KeyScratch::new();
    let key = here.key(name, &mut buffer)?;
    here.shown = None;
    let version = here.engine.header_of(&key, here.now).map(|tombstone| tombstone.version).unwrap_or_default();
    Some(version.max(here.engine.record_deleted_at(&key)).bits())
}

impl Engine {
    /// The value of an item that holds losers. The core waits for one on flash.
    ///
    /// # Errors
    /// It cannot be read from flash.
    pub(crate) fn read_losers(&mut self, key: &Key<'_>, now: Timestamp) -> Result<Option<Vec<u8>>, Fault> {
        match self.copy_of(key, now).filter(|item| !item.tombstone).map(|item| item.value) {
            Some(Value::Dropped { .. }) => Err(Fault::Line(UNREADABLE)),
            value => Ok(value.map(|value| value.to_vec())),
        }
    }

    /// Visits the items that hold losers, as `walk` visits all others.
    pub(crate) fn walk_losers(
        &mut self,
        cursor: Cursor,
        now: Timestamp,
        budget: u32,
        visit: &mut dyn FnMut(Entry<'_>),
    ) -> Option<Cursor> {
        if self.losers_count() == 0 {
            return None;
        }
        self.walk_chosen(cursor, now, budget, losers::is_key, visit)
    }

    /// The keys that have losers on this core, replicas included. O(1).
    pub(crate) fn losers_count(&self) -> u64 {
        self.counts.keys_in(losers::PLACE)
    }

    /// The bytes by which a flash tier raises `losers_bytes_max`, for the stored losers and again for the waiting ones.
    pub(crate) fn flash_losers_bytes_max(&self) -> usize {
        self.kept_flash_share_bytes() / FLASH_PART
    }

    /// The bytes of losers up to which this core keeps further ones in one place in memory. Any single item fits.
    pub(crate) fn losers_bytes_max(&self) -> usize {
        (self.limit_share_bytes() / LOSERS_PART).max(self.options.item_bytes_max as usize)
    }
}

/// Losers take at most 1 / `LOSERS_PART` of a core's share of the memory.
const LOSERS_PART: usize = 16;
/// Losers also take up to 1 / `FLASH_PART` of its share of the room on flash.
const FLASH_PART: usize = 4;
