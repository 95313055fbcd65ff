//! Looks up an item and decodes the layout of its record, so that a Redis command does both only once.
//!
//! ```text
//!   HSET h f v     Keys::get --> index, header --> Located --> Keys::splice: neither is read again
//! ```
//!
//! Lives here: this lookup, and those by name. Not here: how long its result is valid (`Here`), the removal of expired items (`memcached`).

use super::Here;
use crate::call::Kind;
use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::engine::store::item::Record;
use crate::key::{Key, KeyScratch};
use crate::time::Timestamp;

/// A readable item. Valid until the index or the length of a record changes.
#[derive(Clone, Copy)]
pub(in crate::engine) struct Located {
    /// Hash of the key in the index.
    pub hash: u64,
    pub found: Found,
    pub record_bytes: usize,
    /// Offset in the record of the value, or of the number of its extent.
    pub value_offset: usize,
    pub value_bytes: usize,
    pub is_extended: bool,
}

impl Located {
    #[inline(always)]
    fn new(hash: u64, found: Found, record: Record<'_>) -> Self {
        Self {
            hash,
            found,
            record_bytes: record.record_bytes(),
            value_offset: record.value_offset(),
            value_bytes: record.value().len(),
            is_extended: record.is_extended(),
        }
    }
}

impl Engine {
    /// Finds the item of a key like `find`, and decodes its record.
    #[inline(always)]
    pub(in crate::engine) fn locate_item(&mut self, key: &Key<'_>, now: Timestamp) -> Option<Located> {
        let hash = self.index.hash(key);
        if self.has_upstream(key.bytes) {
            return if self.hides_old(hash, key.bytes) { None } else { self.locate_unusual(hash, key, now) };
        }
        let Some((place, slot)) = self.index.first_match(hash) else {
            self.queue_size.note_miss(&mut self.index, hash);
            return None;
        };
        let record = self.log.record(slot.location());
        if record.key() != key.bytes
            || record.has_ended(self.now)
            || record.version() < self.floor_of(key)
            || record.is_tombstone()
        {
            return self.locate_unusual(hash, key, now);
        }
        Some(Located::new(hash, Found { place, location: slot.location() }, record))
    }

    /// The version of a key's item; 0 if the key is absent.
    pub fn version_of_name(&mut self, name: &[u8], database: u8, now: Timestamp) -> u64 {
        self.record_of_name(name, database, now).map_or(0, |record| record.version().bits())
    }

    /// The type of a key, if it exists.
    pub(crate) fn kind_of_name(&mut self, name: &[u8], database: u8, now: Timestamp) -> Option<Kind> {
        self.record_of_name(name, database, now).map(|record| record.typing().kind)
    }

    fn record_of_name(&mut self, name: &[u8], database: u8, now: Timestamp) -> Option<Record<'_>> {
        self.advance(now);
        let mut buffer = KeyScratch::new();
        let key = Key::stored_name(name, database, &mut buffer)?;
        self.show_key(key.bytes);
        let (_, found) = Here::new(self, database, now).find(&key)?;
        Some(self.log.record(found.location))
    }

    /// Slow path of `locate_item`: another key has the same tag, the item is no longer readable, or the key has an upstream.
    #[cold]
    fn locate_unusual(&mut self, hash: u64, key: &Key<'_>, now: Timestamp) -> Option<Located> {
        let found = self.find(hash, key.bytes, now.seconds())?;
        Some(Located::new(hash, found, self.log.record(found.location)))
    }
}
