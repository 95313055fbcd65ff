//! An item that a command has found, with the layout of its record.
//!
//! ```text
//!   HSET h f v     Keys::get --> index, header --> Located --> Keys::splice: neither is read again
//! ```
//!
//! Lives here: this lookup. Not here: how long its result is valid (`calls`), the removal of items that have ended (`execute`).

use crate::engine::Engine;
use crate::engine::execute::Found;
use crate::key::Key;
use crate::time::Timestamp;

/// A readable item. Valid until the index or the length of a record changes.
#[derive(Clone, Copy)]
pub(in crate::engine) struct Located {
    /// Hash of the key in the index.
    pub hash: u64,
    pub found: Found,
    pub record_bytes: usize,
    /// Where the value, or the number of its extent, lies in the record.
    pub value_offset: usize,
    pub value_bytes: usize,
    pub is_extended: bool,
}

impl Engine {
    /// As `find`, and decodes the record.
    #[inline(always)]
    pub(super) fn locate_item(&mut self, key: &Key<'_>, now: Timestamp) -> Option<Located> {
        let (hash, mut candidate) = (self.index.hash(key), None);
        let place = self.index.find(hash, |location| {
            let record = self.log.record(location);
            candidate = Some((location, record));
            record.key() == key.bytes
        })?;
        let (location, record) = candidate?;
        if record.has_ended(self.now) || record.version() < self.fence || record.is_tombstone() {
            self.miss_hidden(hash, key, now);
            return None;
        }
        Some(Located {
            hash,
            found: Found { place, location },
            record_bytes: record.record_bytes(),
            value_offset: record.value_offset(),
            value_bytes: record.value().len(),
            is_extended: record.is_extended(),
        })
    }

    /// Lets `find` count and remove an item that is no longer readable.
    #[cold]
    fn miss_hidden(&mut self, hash: u64, key: &Key<'_>, now: Timestamp) {
        let found = self.find(hash, key.bytes, now.seconds());
        debug_assert!(found.is_none());
    }
}
