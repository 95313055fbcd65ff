//! Get and set on plain items: strings that lie in their record, have no marks, and are far from their end.
//!
//! The header is decoded once, and only the first slot with the key's tag is looked at. Whatever else is there, and whenever somebody
//! listens to keys or has borrowed some, the answer is [`NotPlain`].
//!
//! Lives here: this shortcut, whose effects are those of `execute`. Not here: the rules for all other items (`execute`, `put`).

use super::execute::Found;
use super::index::Slot;
use super::item::{self, PlainRecord};
use super::write::{Source, Write};
use super::{Engine, segment};
use crate::command::{Item, Set, Value};
use crate::key::{Encoding, Key};
use crate::limits;
use crate::time::{Expiry, Timestamp};
use crate::version::Version;

/// The request has had no effect, and must go through `Engine::execute`.
pub(crate) struct NotPlain;

impl Engine {
    /// Reads the item of a key; `None` for a miss. Tells its value, flags, CAS and expiry, and nothing of its size or earlier uses.
    #[inline(always)]
    pub(crate) fn get_plain(&mut self, key: &Key<'_>, now: Timestamp) -> Result<Option<Item<'_>>, NotPlain> {
        let hash = self.begin_plain(key, now)?;
        self.show_key(key.bytes);
        let Some((place, slot)) = self.index.first_match(hash) else {
            return if self.has_upstream(key.bytes) { Err(NotPlain) } else { Ok(None) };
        };
        let (location, now) = (slot.location(), now.seconds());
        let floor = self.floor_of(key);
        let bytes = self.log.room_mut(location, self.log.rest(location).len());
        let record = PlainRecord::of(bytes, key.bytes, now, floor).ok_or(NotPlain)?;
        let (item, value) = (record.item(now), record.value_range());
        item::note_use(bytes, now);
        if !slot.is_saturated() {
            self.index.touch(place, true);
        }
        Ok(Some(Item { value: Value::Bytes(&bytes[value]), ..item }))
    }

    /// Stores an item and returns its version.
    #[inline(never)]
    pub(crate) fn set_plain(&mut self, key: &Key<'_>, set: &Set<'_>, now: Timestamp) -> Result<Version, NotPlain> {
        let hash = self.begin_plain(key, now)?;
        if limits::item_total_bytes(key.bytes.len(), set.value.len()) > self.options.item_bytes_max as usize
            || self.may_write().is_err()
            || self.is_saved(key.bytes)
        {
            return Err(NotPlain);
        }
        let expiry = set.exptime.expiry(now.seconds());
        let Some((place, slot)) = self.index.first_match(hash) else {
            return if self.has_upstream(key.bytes) { Err(NotPlain) } else { self.put_plain(key, hash, None, set, expiry) };
        };
        let location = slot.location();
        let floor = self.floor_of(key);
        let record = PlainRecord::of(self.log.rest(location), key.bytes, now.seconds(), floor).ok_or(NotPlain)?;
        let (old_expiry, has_shape, end) = (record.expiry(), record.has_shape_of(set), record.value_range().end);
        let id = self.log.extent_of(location);
        if !has_shape || segment::expiry_max_of(expiry) > self.log.extent(id).expiry_max_s {
            return self.put_plain(key, hash, Some(Found { place, location }), set, expiry);
        }
        if expiry != old_expiry {
            self.counts.set_expiry(self.log.record(location), expiry);
            self.log.extent_mut(id).note_expiry(segment::expiry_max_of(expiry));
        }
        let version = self.next_version(now);
        item::overwrite(self.log.front_mut(location, end), key.bytes.len(), set, version, expiry);
        let extent = self.log.extent_mut(id);
        extent.version_max = extent.version_max.max(version);
        self.index.update(place, Slot::live(location, (slot.frequency() + 1).min(3), false));
        self.statistics.items_total += 1;
        self.tell_readers(location);
        self.journal.note_set((key.bytes, hash), version, set, expiry);
        Ok(version)
    }

    /// Takes note of the time, and returns the key's hash in the index.
    #[inline(always)]
    fn begin_plain(&mut self, key: &Key<'_>, now: Timestamp) -> Result<u64, NotPlain> {
        if now != self.now {
            self.advance(now);
        }
        if self.listeners.is_active() || !self.lent.is_empty() || !matches!(key.encoding, Encoding::Plain) {
            return Err(NotPlain);
        }
        Ok(self.index.hash(key))
    }

    /// Writes a whole record, if there is room at once.
    fn put_plain(
        &mut self,
        key: &Key<'_>,
        hash: u64,
        found: Option<Found>,
        set: &Set<'_>,
        expiry: Expiry,
    ) -> Result<Version, NotPlain> {
        let mut write = Write::new(key.bytes, hash, found, Source::New(Value::Bytes(set.value)));
        (write.client_flags, write.expiry) = (set.client_flags, expiry);
        let refused_before = self.statistics.out_of_memory;
        let result = self.put(&write, self.now);
        // A refusal is counted when `execute` meets it again.
        self.statistics.out_of_memory = refused_before;
        result.map_err(|_| NotPlain)
    }
}
