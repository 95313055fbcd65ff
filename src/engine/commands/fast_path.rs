//! Fast path for get, set and merge of plain items: strings that lie in their record, have no meta marks, and do not expire
//! within a second.
//!
//! It decodes the header once, and examines only the first slot with the key's tag. It returns [`NotPlain`] for any other item,
//! for a key that is locked, and for a write of which a client must be told.
//!
//! Lives here: this shortcut, which has the same effects as `memcached` and `Engine::merge`. Not here: the rules for all other
//! items (`memcached`, `store::put`).

use super::memcached::Found;
use crate::command::{Item, Replica, Set, Typing, Value};
use crate::engine::Engine;
use crate::engine::store::index::{IndexPlace, Slot};
use crate::engine::store::item::{self, PlainRecord};
use crate::engine::store::segment::{self, Location};
use crate::engine::store::write::{Source, Write};
use crate::key::{Encoding, Key};
use crate::limits;
use crate::time::{Expiry, Timestamp};
use crate::version::Version;

/// The request has had no effect, and must go through `Engine::execute`.
pub(crate) struct NotPlain;

/// A plain item that is about to be overwritten.
#[derive(Clone, Copy)]
struct OldItem {
    version: Version,
    expiry: Expiry,
    /// The end of its value in its record.
    record_end: usize,
}

/// The item to overwrite, with its key and its entry in the index.
struct Overwrite<'a> {
    key: &'a Key<'a>,
    hash: u64,
    place: IndexPlace,
    slot: Slot,
    old: OldItem,
}

impl Engine {
    /// Reads the item of a key; `None` for a miss. Fills in its value, flags, CAS and expiry, but not its size or earlier uses.
    #[inline(always)]
    pub(crate) fn get_plain(&mut self, key: &Key<'_>, now: Timestamp) -> Result<Option<Item<'_>>, NotPlain> {
        let hash = self.begin_plain(key, now)?;
        self.show_key(key.bytes);
        let Some((place, slot)) = self.index.first_match(hash) else {
            self.queue_size.note_miss(&mut self.index, hash);
            return if self.has_upstream(key.bytes) { Err(NotPlain) } else { Ok(None) };
        };
        let (location, now) = (slot.location(), now.seconds());
        let floor = self.floor_of(key);
        let bytes = self.log.rest_mut(location).ok_or(NotPlain)?;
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
            || self.listeners.must_hear_of(key)
            || set.exptime.early_ms() != 0
        {
            return Err(NotPlain);
        }
        let expiry = set.exptime.expiry(now.seconds());
        let Some((place, slot)) = self.index.first_match(hash) else {
            return if self.has_upstream(key.bytes) { Err(NotPlain) } else { self.put_plain(key, hash, None, set, expiry) };
        };
        let found = Found { place, location: slot.location() };
        let old = self.overwritable(key, found.location, set, expiry, now)?;
        let Some(old) = old else { return self.put_plain(key, hash, Some(found), set, expiry) };
        let version = self.next_version(now);
        self.overwrite(Overwrite { key, hash, place, slot, old }, set, version, expiry);
        Ok(version)
    }

    /// Merges a replica of a string that has passed the checks of `merge`, if it is newer than a local plain item of the same
    /// shape.
    #[inline]
    pub(in crate::engine) fn merge_plain(&mut self, incoming: &Replica<'_>, now: Timestamp) -> Result<(), NotPlain> {
        let Replica { ref key, value: Value::Bytes(value), client_flags, version, expiry, cas_override: None, .. } = *incoming
        else {
            return Err(NotPlain);
        };
        let has_marks = incoming.tombstone || incoming.stale || incoming.token_sent || incoming.typing != Typing::default();
        if has_marks || expiry.expired(now.seconds()) || self.has_upstream(key.bytes) || self.listeners.must_hear_of(key) {
            return Err(NotPlain);
        }
        let (hash, set) = (self.begin_plain(key, now)?, &Set { value, client_flags, ..Set::default() });
        let (place, slot) = self.index.first_match(hash).ok_or(NotPlain)?;
        let old = self.overwritable(key, slot.location(), set, expiry, now)?.filter(|old| old.version < version);
        let old = old.ok_or(NotPlain)?;
        self.show_key(key.bytes);
        self.observe(version);
        self.overwrite(Overwrite { key, hash, place, slot, old }, set, version, expiry);
        Ok(())
    }

    /// Returns the key's plain item if `set` can overwrite it in place; `None` if the new item needs a new record.
    #[inline(always)]
    fn overwritable(
        &self,
        key: &Key<'_>,
        location: Location,
        set: &Set<'_>,
        expiry: Expiry,
        now: Timestamp,
    ) -> Result<Option<OldItem>, NotPlain> {
        let bytes = self.log.rest(location).ok_or(NotPlain)?;
        let record = PlainRecord::of(bytes, key.bytes, now.seconds(), self.floor_of(key)).ok_or(NotPlain)?;
        let old = OldItem { version: record.version(), expiry: record.expiry(), record_end: record.value_range().end };
        let extent = self.log.extent(self.log.extent_of(location));
        Ok((record.has_shape_of(set) && segment::expiry_max_of(expiry) <= extent.expiry_max_s).then_some(old))
    }

    /// Writes an item over one that is `overwritable`.
    #[inline(always)]
    fn overwrite(&mut self, target: Overwrite<'_>, set: &Set<'_>, version: Version, expiry: Expiry) {
        let Overwrite { key, hash, place, slot, old } = target;
        let location = slot.location();
        let id = self.log.extent_of(location);
        if expiry != old.expiry {
            self.counts.set_expiry(self.log.record(location), expiry);
            self.log.extent_mut(id).note_expiry(segment::expiry_max_of(expiry));
        }
        item::overwrite(self.log.front_mut(location, old.record_end), key.bytes.len(), set, version, expiry);
        let extent = self.log.extent_mut(id);
        extent.version_max = extent.version_max.max(version);
        self.index.update(place, Slot::live(location, (slot.frequency() + 1).min(3), false));
        self.statistics.items_total += 1;
        self.tell_readers(location);
        self.journal.note_set((key.bytes, hash), version, set, expiry);
    }

    /// Advances the time, checks that the fast path applies, and returns the key's hash in the index.
    #[inline(always)]
    fn begin_plain(&mut self, key: &Key<'_>, now: Timestamp) -> Result<u64, NotPlain> {
        if now != self.now {
            self.advance(now);
        }
        #[cfg(feature = "planted_faults")]
        self.spill_for_test();
        if self.lent.has(key) || !matches!(key.encoding, Encoding::Plain) {
            return Err(NotPlain);
        }
        Ok(self.index.hash(key))
    }

    /// Writes a new record, if there is space without a retry.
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
