//! Appends to a long string in place, without copying the string.
//!
//! ```text
//!   body:  | chunk | chunk | page | pa.. |  + tail        the chunks stay; the record gets a new version in place
//! ```
//!
//! A string in a record or in pages, 96 KiB at most, is rewritten instead. So is a string that a reader still holds.
//!
//! Lives here: when a body may grow. Not here: its memory (`arena`), all other writes (`put`).

use super::index::Slot;
use super::item;
use super::write::{Source, Write};
use crate::call::{Kind, Splice};
use crate::command::Value;
use crate::engine::Engine;
use crate::engine::commands::memcached::{Found, Refusal};
use crate::engine::replication::deltas::patches::Base;
use crate::limits;
use crate::time::Timestamp;
use crate::version::Version;

impl Engine {
    /// Executes a write that only appends to a body. Returns `None`, and changes nothing, if the item must be rewritten.
    #[cold]
    pub(super) fn append_in_place(&mut self, write: &Write<'_>, now: Timestamp) -> Option<Version> {
        let (Source::Append(tail), Some(Found { place, location })) = (write.source, write.found) else { return None };
        let record = self.log.record(location);
        let is_alike = (record.client_flags(), record.cas_override(), record.expiry(), record.typing())
            == (write.client_flags, write.cas_override, write.expiry, write.typing);
        if !is_alike || (self.is_kept(write.key) && !self.may_keep_bytes(tail.len())) || !self.log.extend_body(location, tail) {
            return None;
        }
        let version = self.version_of(write, now);
        self.note_restamp(location, version, None);
        item::restamp(self.log.header_mut(location), write.stamp(version));
        self.restamp(location, version, now);
        self.index.update(place, Slot::live(location, self.index.slot(place).frequency(), write.fetched));
        self.index.touch(place, false);
        self.statistics.items_total += 1;
        Some(version)
    }

    /// `splice` for a long string, or for any value outside its record. Succeeds only if it appends to a string.
    #[cold]
    pub(super) fn splice_long(
        &mut self,
        (key, hash): (&[u8], u64),
        found: Found,
        splice: &Splice<'_>,
        now: Timestamp,
    ) -> Result<bool, Refusal> {
        let Splice { front: [], front_bytes: 0, at, removed: 0, pieces: [tail, [], [], []] } = *splice else {
            return Ok(false);
        };
        let record = self.log.record(found.location);
        if record.typing().kind != Kind::STRING
            || at != self.log.value(record).len()
            || limits::item_total_bytes(key.len(), at + tail.len()) > self.options.item_bytes_max as usize
        {
            return Ok(false);
        }
        self.rewrite(Base { key, hash, version: record.version() }, Source::Append(Value::Bytes(tail)), None, now)
    }
}
