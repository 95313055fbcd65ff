//! Supplies memcached's `watch` with evictions, which no command causes directly, and with a key's state before a command.
//!
//! Lives here: these two reports. Not here: the choice of victims (`eviction`), the use of the reports (`observe`).

use crate::command::Command;
use crate::engine::Engine;
use crate::engine::store::index::Slot;
use crate::key::{Key, KeyScratch, unescaped};
use crate::observe::events::{Batch, Events, Kinds, Lookup, What};
use crate::observe::{ItemBefore, Observer};
use crate::time::Timestamp;

impl Engine {
    /// Turns the recording of evictions on or off.
    pub fn watch_evictions(&mut self, watched: bool) {
        self.evictions = watched.then(|| {
            let mut events = Box::<Events>::default();
            events.watch(Kinds::EVICTIONS);
            events
        });
    }

    /// Takes the evictions recorded so far.
    pub fn take_evictions(&mut self) -> Batch {
        self.evictions.as_mut().map(|events| events.take()).unwrap_or_default()
    }

    /// Records the eviction of a slot's item, before the item is removed. Does nothing unless evictions are watched.
    #[inline]
    pub(in crate::engine) fn note_eviction(&mut self, slot: Slot) {
        if self.evictions.is_some() {
            self.tell_eviction(slot);
        }
    }

    #[cold]
    fn tell_eviction(&mut self, slot: Slot) {
        // The list is taken out meanwhile, because the item borrows from the engine.
        let Some(mut events) = self.evictions.take() else { return };
        let item = self.item(slot, self.now.seconds());
        let what = What::Eviction {
            fetched: item.fetched,
            ttl_s: item.remaining_s,
            idle_s: item.idle_s,
            value_bytes: item.value.len() as u32,
        };
        // No client caused it.
        events.note(what, unescaped(self.log.record(slot.location()).key()), 0, self.now);
        self.evictions = Some(events);
    }

    /// Returns the state in which a command will find its key, if the observer wants it; otherwise the default.
    #[inline]
    pub fn glance_for(&mut self, observer: &Observer, command: &Command<'_>, now: Timestamp) -> ItemBefore {
        if observer.wants_glance() { self.glance(&command.key, now) } else { ItemBefore::default() }
    }

    /// Returns the state in which a command would find this key now. Changes nothing, and does not count as a use.
    #[cold]
    fn glance(&mut self, key: &Key<'_>, now: Timestamp) -> ItemBefore {
        if now != self.now {
            self.advance(now);
        }
        let mut buffer = KeyScratch::new();
        let Some(key) = key.decode_into(&mut buffer) else { return ItemBefore::default() };
        let log = &self.log;
        let place = self.index.find(self.index.hash(&key), |location| log.record(location).key() == key.bytes);
        let Some(place) = place else { return ItemBefore::default() };
        let slot = self.index.slot(place);
        let record = self.log.record(slot.location());
        let found = match () {
            () if record.is_tombstone() => Lookup::Nothing,
            () if record.expiry().expired(now.seconds()) => Lookup::Expired,
            () if record.unreadable(now.seconds(), self.fence) || self.is_covered(record) => Lookup::Flushed,
            () => Lookup::Item,
        };
        if found != Lookup::Item {
            return ItemBefore { found, ..ItemBefore::default() };
        }
        let item = self.item(slot, now.seconds());
        ItemBefore { found, value_bytes: item.value.len() as u32, remaining_s: item.remaining_s }
    }
}
