//! Merges replicas of an item by version, and keeps the tombstones and fences of deleted items.
//!
//! ```text
//!   merge:      greater version > tombstone > greater (value, flags, expiry, ..)        in whichever order they arrive
//!   tombstone:  a record without a value, until it expires, or memory is needed and all of them take more than
//!               their share; then only a fence stays
//! ```
//!
//! A standalone node has neither tombstones nor such fences.
//!
//! An expired item leaves a tombstone too, if another node may still have the value that it overwrote. That is so for items above
//! the *settled* version (`settle`).
//!
//! Lives here: merge, export, tombstones. The submodules: `creations`, `deltas` (changes of long values), `fences`, `record_tombstones` (deletes
//! of whole records). Not here: which nodes hold replicas, and sending them (`cluster`).
//! Merge is the last-writer-wins register of Shapiro et al., *Conflict-free Replicated Data Types*, with a total order on ties.

mod creations;
pub(super) mod deltas;
pub(super) mod fences;
pub(super) mod record_tombstones;
pub(super) mod stopped_time;

use std::cmp::Ordering;

use super::commands::memcached::{Found, Refusal, TRIES_MAX};
use super::flash::Fetch;
use super::store::index::{IndexPlace, Slot};
use super::store::item::{Record, Shape, Stamp, TypeField};
use super::store::segment::{Location, Queue};
use super::store::versions::VersionBits;
use super::store::write::{Source, Write};
use super::{Cursor, Engine, Merge, Replication, Used};
use crate::call::Kind;
use crate::call::databases::records;
use crate::command::{Replica, Reply, Typing, Value};
use crate::key::{Key, KeyScratch};
use crate::time::{Expiry, Seconds, Timestamp};
use crate::version::Version;

/// A delta of a value: its base version, and the changes.
type Since<'a> = (Version, &'a [u8]);

impl Engine {
    /// Merges an item from elsewhere (replication, hints, transfer, restart), if it is newer than the local one: the higher
    /// version wins, at equal versions a tombstone, then the greater value bytes. Commutative, associative, idempotent.
    pub fn merge(&mut self, incoming: &Replica<'_>, now: Timestamp) -> Merge {
        self.merge_past(incoming, now, false)
    }

    /// Merges an item like `merge`. With `exempt`, the fence of its partition does not refuse it: its sender has just
    /// announced the whole partition.
    pub fn merge_past(&mut self, incoming: &Replica<'_>, now: Timestamp, exempt: bool) -> Merge {
        if now != self.now {
            self.advance(now);
        }
        let seconds = now.seconds();
        if let Some(record) = records::Record::of_tombstone(incoming.key.bytes).filter(|_| incoming.tombstone) {
            return self.merge_record(record, incoming, now);
        }
        if let Some(kept) = self.refuses(incoming.version).or_else(|| self.refuses_covered(incoming)) {
            return kept;
        }
        if !self.takes_copies() {
            return Merge::Busy;
        }
        if self.merge_plain(incoming, now).is_ok() {
            return Merge::Taken;
        }
        let hash = self.index.hash(&incoming.key);
        for _ in 0..TRIES_MAX {
            let here = self.locate(hash, incoming.key.bytes, seconds);
            if let Some((place, location)) = here.filter(|(_, location)| self.ties_with_other_stub(incoming, *location))
                && self.load(Found { place, location }, hash) == Fetch::Evicted
            {
                continue;
            }
            match here {
                Some((_, location)) if self.order(incoming, location) != Ordering::Greater => {
                    return Merge::Kept { version: self.log.record(location).version() };
                }
                None if !exempt && incoming.version <= self.fence_of(&incoming.key) => {
                    return Merge::Kept { version: self.fence_of(&incoming.key) };
                }
                _ => {}
            }
            let found = here.map(|(place, location)| Found { place, location });
            let found = found.filter(|found| !self.log.record(found.location).is_tombstone());
            if incoming.expiry.expired(seconds) {
                // The value that this expired item overwrote must still be deleted, here and when it arrives from any other node.
                if !incoming.tombstone {
                    return self.merge_past(&self.tombstone(incoming.key, incoming.version, now), now, exempt);
                }
                if let Some((place, location)) = here {
                    self.remove(Found { place, location }, hash);
                }
                self.observe(incoming.version);
                return Merge::Taken;
            }
            if self.is_beyond_overdraft(incoming.value) {
                self.statistics.out_of_memory += 1;
                return Merge::Busy;
            }
            let write = Write::new(incoming.key.bytes, hash, found, Source::New(incoming.value)).like(incoming);
            match self.put(&write, now) {
                Ok(_) => return Merge::Taken,
                Err(Refusal::Again) => {}
                Err(_) => return Merge::Busy,
            }
        }
        Merge::Busy
    }

    /// Whether a string and the local one on flash have the same version but other bytes, so that only these can order them.
    fn ties_with_other_stub(&self, incoming: &Replica<'_>, location: Location) -> bool {
        let record = self.log.record(location);
        record.version() == incoming.version
            && (incoming.typing.kind == Kind::STRING || incoming.typing.kind != record.typing().kind)
            && record.stub().is_some_and(|stub| !stub.matches(&incoming.value.to_vec()))
    }

    /// The item or tombstone of a key, as a replica. Does not count as a use. A value on flash is read by a blocking call, and
    /// is `Value::Dropped` if that fails and the item may not be evicted.
    pub fn copy_of(&mut self, key: &Key<'_>, now: Timestamp) -> Option<Replica<'_>> {
        let slot = self.slot_with_value(key, now)?;
        Some(self.incoming(slot))
    }

    /// Works like `copy_of`, but never reads a value on flash: that may be `Value::Dropped`.
    pub(crate) fn header_of(&mut self, key: &Key<'_>, now: Timestamp) -> Option<Replica<'_>> {
        if now != self.now {
            self.advance(now);
        }
        let (place, _) = self.locate(self.index.hash(key), key.bytes, now.seconds())?;
        Some(self.incoming(self.index.slot(place)))
    }

    /// The stored record of a key, even an expired one. Changes nothing, so a traced simulation runs like an untraced one.
    #[cfg(feature = "planted_faults")]
    pub fn peek(&self, key: &Key<'_>) -> Option<Replica<'_>> {
        Some(self.incoming(self.slot_of(key.bytes, self.index.hash(key))?))
    }

    #[inline]
    fn slot_with_value(&mut self, key: &Key<'_>, now: Timestamp) -> Option<Slot> {
        if now != self.now {
            self.advance(now);
        }
        let hash = self.index.hash(key);
        let (place, location) = self.locate(hash, key.bytes, now.seconds())?;
        let is_evicted = self.has_stubs() && self.load(Found { place, location }, hash) == Fetch::Evicted;
        (!is_evicted).then(|| self.index.slot(place))
    }

    /// The replica of a key, with the last command's delta if that is known.
    pub fn copy_with_changes(&mut self, key: &Key<'_>, now: Timestamp) -> Option<(Replica<'_>, Option<Since<'_>>)> {
        let slot = self.slot_with_value(key, now)?;
        let replica = self.incoming(slot);
        Some((replica, self.changes_to(replica.version)))
    }

    /// Whether a readable item of this key is here. Does not count as a use.
    pub fn contains(&mut self, key: &Key<'_>, now: Timestamp) -> bool {
        if now != self.now {
            self.advance(now);
        }
        let found = self.locate(self.index.hash(key), key.bytes, now.seconds());
        found.is_some_and(|(_, location)| !self.log.record(location).is_tombstone())
    }

    /// Whether the key's item was evicted so lately that the index still has its ghost.
    pub(crate) fn has_evicted_lately(&self, key: &Key<'_>) -> bool {
        self.index.has_evicted(self.index.hash(key))
    }

    /// Deletes the key's local item up to `version`, and leaves a tombstone of that version. A delete does this when
    /// its item is on another node.
    pub fn delete_as_of(&mut self, key: &Key<'_>, version: Version, now: Timestamp) -> Merge {
        self.without_waiting(|engine| engine.merge_past(&engine.tombstone(*key, version, now), now, true))
    }

    /// A tombstone that deletes everything up to `version`.
    pub fn tombstone<'k>(&self, key: Key<'k>, version: Version, now: Timestamp) -> Replica<'k> {
        Replica {
            key,
            value: Value::EMPTY,
            client_flags: 0,
            version,
            cas_override: None,
            expiry: self.tombstone_expiry(now),
            stale: false,
            token_sent: false,
            tombstone: true,
            typing: Typing::default(),
        }
    }

    /// Removes the item or tombstone of a key and leaves no tombstone, because other nodes have it.
    pub fn forget(&mut self, key: &Key<'_>, now: Timestamp) {
        let hash = self.index.hash(key);
        if let Some((place, location)) = self.locate(hash, key.bytes, now.seconds()) {
            self.remove(Found { place, location }, hash);
        }
    }

    /// Gives the item or tombstone of a key a new version. `None` if there is none, and for a deleted record's tombstone, whose
    /// range tombstone (cover) would keep the old version.
    pub fn bump_version_of(&mut self, key: &Key<'_>, now: Timestamp) -> Option<Version> {
        if records::Record::of_tombstone(key.bytes).is_some() {
            return None;
        }
        let hash = self.index.hash(key);
        let (_, location) = self.locate(hash, key.bytes, now.seconds())?;
        self.bump_version(location, now);
        self.poll_change()
    }

    /// Items that were evicted since start.
    #[inline]
    pub fn evicted_count(&self) -> u64 {
        self.statistics.evicted
    }

    /// Greatest version of a record that was evicted or has expired.
    pub fn forgotten(&self) -> Version {
        self.forgotten
    }

    /// Turns a possibly stale item into a miss, unless it is newer than `version`. The remaining tombstone refuses older
    /// replicas, and yields to the same item from an authoritative node. Returns whether the item was invalidated.
    pub fn invalidate_through(&mut self, key: &Key<'_>, version: Version, now: Timestamp) -> bool {
        let hash = self.index.hash(key);
        let Some((place, location)) = self.locate(hash, key.bytes, now.seconds()) else { return false };
        let record = self.log.record(location);
        let own = record.version();
        if own > version || record.is_tombstone() {
            return false;
        }
        self.remove(Found { place, location }, hash);
        self.delete_as_of(key, own.previous(), now);
        true
    }

    /// Visits all items and tombstones as replicas, and expired items as the tombstones that they will become. See `walk`.
    pub fn walk_copies(
        &mut self,
        cursor: Cursor,
        now: Timestamp,
        budget: u32,
        visit: &mut dyn FnMut(Replica<'_>),
    ) -> Option<Cursor> {
        self.walk_replicas(cursor, now, budget, &mut |_, _, replica| visit(replica))
    }

    /// Visits the replicas of `walk_copies`, each with its use count and whether it was visited before.
    /// True at the end of the walk.
    pub fn walk_used(
        &mut self,
        walk: &mut Walk,
        now: Timestamp,
        budget: u32,
        visit: &mut dyn FnMut(Replica<'_>, Used),
    ) -> bool {
        self.walk_used_slots(walk, now, budget, &mut |_, _, replica, used| visit(replica, used))
    }

    /// Works like `walk_used`, and shows each item's slot too.
    pub(super) fn walk_used_slots(
        &mut self,
        walk: &mut Walk,
        now: Timestamp,
        budget: u32,
        visit: &mut impl FnMut(&Self, Slot, Replica<'_>, Used),
    ) -> bool {
        walk.note_splits(self.index.merges, self.index.count);
        let mut visited = 0;
        while visited < budget {
            visited += 1;
            let was_visited = walk.has_visited(walk.line());
            let next = self.walk_replicas(walk.cursor, now, 1, &mut |engine, slot, replica| {
                visited += 1;
                let count = if replica.tombstone { 0 } else { engine.uses_of(slot) };
                let hash = if count > 0 { engine.index.hash(&replica.key) } else { 0 };
                visit(engine, slot, replica, Used { count, hash, was_visited });
            });
            let Some(cursor) = next else { return true };
            walk.cursor = cursor;
        }
        false
    }

    fn walk_replicas(
        &mut self,
        cursor: Cursor,
        now: Timestamp,
        budget: u32,
        visit: &mut dyn FnMut(&Self, Slot, Replica<'_>),
    ) -> Option<Cursor> {
        let seconds = now.seconds();
        self.walk_lines(cursor, now, budget, &mut |engine, slot| {
            let replica = engine.incoming(slot);
            if replica.version < engine.fence || engine.is_covered(engine.log.record(slot.location())) {
                return;
            }
            match replica.expiry.expired(seconds) {
                false => visit(engine, slot, replica),
                true if replica.version <= engine.settled => {}
                true if replica.tombstone && engine.renewal(engine.log.record(slot.location()), seconds).is_none() => {}
                true => visit(engine, slot, engine.tombstone(replica.key, replica.version, now)),
            }
        })
    }

    /// Appends the key of a `Used::hash` to `key`. False if that key is no longer here.
    pub fn key_with_hash(&self, hash: u64, key: &mut Vec<u8>) -> bool {
        let (log, hasher) = (&self.log, self.index.hasher());
        let found = self.index.find(hash, |location| hasher.hash(&Key::new(log.record(location).key())) == hash);
        let Some(place) = found else { return false };
        key.extend_from_slice(log.record(self.index.slot(place).location()).key());
        true
    }

    /// How often the item of a key was used recently, as `Used::count`.
    pub fn uses(&self, key: &Key<'_>) -> u8 {
        let log = &self.log;
        let place = self.index.find(self.index.hash(key), |location| log.record(location).key() == key.bytes);
        place.map_or(0, |place| self.uses_of(self.index.slot(place)))
    }

    /// Whether an item was used since eviction last examined it.
    pub(crate) fn is_in_use(&self, key: &Key<'_>) -> bool {
        let place = self.index.find(self.index.hash(key), |location| self.log.record(location).key() == key.bytes);
        place.is_some_and(|place| self.index.slot(place).frequency() > 0)
    }

    /// Gives a received item the use count that it had on the sender, so that eviction keeps it as long here.
    pub fn note_uses(&mut self, key: &Key<'_>, count: u8) {
        let log = &self.log;
        if let Some(place) = self.index.find(self.index.hash(key), |location| log.record(location).key() == key.bytes) {
            let slot = self.index.slot(place);
            let frequency = slot.frequency().max(u32::from(count.min(USES_MAX)));
            self.index.update(place, Slot::live(slot.location(), frequency, slot.fetched()));
        }
    }

    /// The use count that eviction goes by, in one number. An item in the main queue counts as used at least once.
    pub(super) fn uses_of(&self, slot: Slot) -> u8 {
        (slot.frequency() as u8).max(u8::from(self.queue_of(slot.location()) == Queue::Main))
    }

    /// Takes the version of the last change since the previous call, if there was one. A command changes one key at
    /// most, so a caller that polls after each command misses nothing. Merges return their own result; evictions and
    /// expiries are not changes.
    #[inline]
    pub fn poll_change(&mut self) -> Option<Version> {
        self.written.take()
    }

    /// Makes this core part of a ring: from now on deletes leave tombstones, and its versions differ from those of other nodes.
    pub fn replicate(&mut self, replication: Replication) {
        self.void_copies();
        self.listeners.join_ring();
        self.options.replication = Some(replication);
        self.version_bits = VersionBits::new(&self.options);
    }

    /// Issues a version that no write so far has, and that later writes exceed.
    pub fn new_version(&mut self, now: Timestamp) -> Version {
        let version = self.next_version(now);
        self.written = None;
        version
    }

    /// Greatest version seen: this core's clock.
    #[inline]
    pub fn clock(&self) -> Version {
        self.last_version
    }

    /// Raises the settled version. No other node has a value that a version up to `settled` has overwritten, and no such value is
    /// in flight. For versions up to `settling`, one may still be in flight.
    pub fn settle(&mut self, settled: Version, settling: Version) {
        self.settled = self.settled.max(settled);
        self.settling = self.settling.max(settling);
    }

    /// Lowers the settled version: another node has lost the writes above `kept`, and may have the values that they overwrote.
    pub(crate) fn unsettle(&mut self, kept: Version) {
        self.settled = self.settled.min(kept);
        self.settling = self.settling.min(kept);
    }

    /// Advances the clock to a version that another node has issued, so that later local versions exceed it.
    #[inline]
    pub fn observe(&mut self, version: Version) {
        self.last_version = self.last_version.max(version);
    }

    /// Flushes everything below `version`. Fences only rise.
    pub fn raise_fence(&mut self, version: Version) {
        if version > self.fence {
            self.set_fence(version);
        }
        self.observe(version);
    }

    /// Flushes all local items. Returns the fence: later writes are above it.
    pub fn flush_all(&mut self) -> Version {
        self.raise_fence(self.last_version.next());
        self.fence
    }

    /// Everything below this version was flushed.
    #[inline]
    pub fn fence(&self) -> Version {
        self.fence
    }

    fn tombstone_expiry(&self, now: Timestamp) -> Expiry {
        let life_s = self.options.replication.map_or(0, |replication| replication.tombstone_s);
        Expiry(now.seconds().0.saturating_add(life_s))
    }

    /// The next expiry of an unsettled tombstone that has expired; `None` if it ends. A short-lived one (a trace) gets the full life.
    fn renewal(&self, tombstone: Record<'_>, now: Seconds) -> Option<Expiry> {
        match self.tombstone_expiry(tombstone.version().given_at()) {
            full_life if !full_life.expired(now) => Some(full_life),
            _ => self.retains_tombstone(tombstone).then_some(Expiry(now.0.saturating_add(RENEWAL_S))),
        }
    }

    /// Finds the record of a key, tombstone or not. Removes a record that is expired, flushed, or under a range tombstone.
    pub(super) fn locate(&mut self, hash: u64, key: &[u8], now: Seconds) -> Option<(IndexPlace, Location)> {
        self.show_key(key);
        let log = &self.log;
        let place = self.index.find(hash, |location| log.record(location).key() == key)?;
        let location = self.index.slot(place).location();
        let is_readable = |now| !log.record(location).unreadable(now, self.fence);
        if (is_readable(now) || is_readable(self.time_of(key, self.now).seconds().min(now)))
            && !self.is_covered(log.record(location))
        {
            return Some((place, location));
        }
        self.remove_unreadable(Found { place, location }, hash, now);
        // An expired item may have left a tombstone.
        let log = &self.log;
        let place = self.index.find(hash, |location| log.record(location).key() == key)?;
        Some((place, self.index.slot(place).location()))
    }

    fn incoming(&self, slot: Slot) -> Replica<'_> {
        let record = self.log.record(slot.location());
        self.replica(record, Key::new(record.key()))
    }

    #[inline(always)]
    pub(super) fn replica<'e>(&'e self, record: Record<'e>, key: Key<'e>) -> Replica<'e> {
        Replica {
            key,
            value: self.value(record),
            client_flags: record.client_flags(),
            version: record.version(),
            cas_override: record.cas_override(),
            expiry: record.expiry(),
            stale: record.stale(),
            token_sent: record.token_sent(),
            tombstone: record.is_tombstone(),
            typing: record.typing(),
        }
    }

    /// Orders an incoming item against the local one. `Equal` only if they tie in every field; collections
    /// compare by length, not by bytes.
    fn order(&self, incoming: &Replica<'_>, location: Location) -> Ordering {
        let record = self.log.record(location);
        let versions = incoming.version.cmp(&record.version());
        let marks = versions.then_with(|| incoming.tombstone.cmp(&record.is_tombstone()));
        if marks != Ordering::Equal || incoming.tombstone {
            return marks;
        }
        let values = match (incoming.value, self.value(record)) {
            // One copy may have freed expired fields that the other still stores.
            _ if [incoming.typing.kind, record.typing().kind] == [Kind::EXPIRING_HASH; 2] => Ordering::Equal,
            // Equal collections may store their elements in different orders.
            (there, here) if incoming.typing.kind != Kind::STRING && incoming.typing.kind == record.typing().kind => {
                there.len().cmp(&here.len())
            }
            // The checksum on flash is that of the incoming bytes, or the local ones are unreadable.
            (_, Value::Dropped { .. }) => Ordering::Equal,
            (Value::Bytes(there), Value::Bytes(here)) => there.cmp(here),
            // Rare, and long: compared on the heap.
            (there, here) => there.to_vec().cmp(&here.to_vec()),
        };
        values.then_with(|| {
            let marks = |stale: bool, token_sent: bool, typing: Typing| (stale, token_sent, typing);
            let there = (incoming.client_flags, incoming.expiry, incoming.cas_override);
            let here = (record.client_flags(), record.expiry(), record.cas_override());
            there.cmp(&here).then_with(|| {
                let there = marks(incoming.stale, incoming.token_sent, incoming.typing);
                there.cmp(&marks(record.stale(), record.token_sent(), record.typing()))
            })
        })
    }

    /// Whether replicas or a log follow the changes of items, by their versions.
    pub(super) fn is_followed(&self) -> bool {
        self.options.replication.is_some() || self.journal.is_on
    }

    /// Gives a new version to a record that was changed in place, if replicas or a log must follow the change.
    pub(super) fn bump_version(&mut self, location: Location, now: Timestamp) {
        if self.is_followed() {
            self.renew(location, now);
            self.note_renewal(location);
        } else {
            self.journal.changes_count += 1;
            self.tell_readers(location);
        }
    }

    /// Gives a record a new version.
    #[inline]
    pub(super) fn renew(&mut self, location: Location, now: Timestamp) {
        self.renew_changed(location, Some(&[]), now);
    }

    /// Gives a record a new version. For a structure, `changes` is the delta; `None` if that is unknown.
    pub(super) fn renew_changed(&mut self, location: Location, changes: Option<&[u8]>, now: Timestamp) {
        let base =
            self.options.replication.and_then(|_| self.log.is_large(location).then(|| self.log.record(location).version()));
        let version = self.next_version(now);
        self.note_restamp(location, version, changes);
        self.restamp(location, version, now);
        if let Some(base) = base {
            self.note_changes(base, &[], usize::MAX);
        }
    }

    /// Deletes an existing item. A standalone node leaves no tombstone.
    pub(super) fn delete_found<'e>(&mut self, key: &[u8], hash: u64, found: Found, now: Timestamp) -> Reply<'e> {
        if self.options.replication.is_none() {
            self.remove(found, hash);
            return Reply::Deleted;
        }
        self.remove(found, hash);
        let mut write = Write::new(key, hash, None, Source::New(Value::EMPTY));
        (write.tombstone, write.expiry) = (true, self.tombstone_expiry(now));
        // In a full store, a fence would also refuse the hints that wait for the memory which this delete frees.
        let put = if self.options.eviction_disabled { self.put_overdrawing(&write, now) } else { self.put_absent(&write, now) };
        if put.is_err() {
            // No memory for a tombstone: the fence also refuses the item's replicas, and some others.
            let version = self.next_version(now);
            self.raise_fence_at(self.fence_for(&Key::new(key)), version);
        }
        Reply::Deleted
    }

    /// Removes the tombstone of a key that is about to be written.
    pub(super) fn clear_tombstone(&mut self, hash: u64, key: &[u8]) {
        let log = &self.log;
        if let Some(place) = self.index.find(hash, |location| log.record(location).key() == key) {
            let location = self.index.slot(place).location();
            self.remove(Found { place, location }, hash);
        }
    }

    /// Replaces an expired item with a tombstone, if other nodes may have an older item. False if the item is to be removed.
    ///
    /// A short-lived tombstone (a trace) is renewed if the ring has not settled during its life: its fence would make the next
    /// transfer purge the whole partition.
    pub(super) fn expire_to_tombstone(&mut self, found: Found, now: Seconds) -> bool {
        let record = self.log.record(found.location);
        let (version, extended, is_trace) = (record.version(), record.is_extended(), record.is_tombstone());
        if self.options.replication.is_none() || version <= self.settled {
            return false;
        }
        let expiry = match version <= self.settling {
            _ if is_trace => self.renewal(record, now),
            true => Some(Expiry(now.0.saturating_add(TRACE_S))),
            false => Some(self.tombstone_expiry(Timestamp::from_seconds(now.0))),
        };
        let Some(expiry) = expiry else { return false };
        let key = KeyScratch::of(record.key());
        let type_field = TypeField::new(Typing::default(), key.len());
        let shape = Shape { key_bytes: key.len(), type_field, tombstone: true, ..Shape::default() };
        let bytes = shape.record_bytes();
        let queue = if self.keeps { Queue::Small } else { self.queue_of(found.location) };
        let group = self.log.group_of(expiry, now);
        let is_retained = self.retains_tombstone(record);
        if !(self.log.has_room(queue, group, bytes, 0) || self.lease_free() || (is_retained && self.lease_for_drain())) {
            // The fence also refuses the older item, and some others.
            self.raise_fence_at(self.fence_for(&Key::new(&key)), version);
            return false;
        }
        let target = self.log.append(queue, group, bytes, expiry, version);
        let stamp = Stamp { version, expiry, stale: false, token_sent: false };
        shape.write(self.log.room_mut(target, bytes), &key, stamp);
        self.counts.remove(self.log.record(found.location), self.hash_at(found.location));
        if is_trace {
            self.uncount_tombstone(found.location);
        }
        if extended {
            self.release_value(found.location);
        }
        self.log.kill(found.location);
        self.index.update(found.place, Slot::live(target, 0, false));
        self.count_tombstone(&key, bytes);
        true
    }

    /// Reports that a record is about to be evicted or to expire. A tombstone leaves a fence, unless its version is settled.
    pub(super) fn reap(&mut self, location: Location) {
        self.note_unsaved_loss(location);
        let record = self.log.record(location);
        self.forgotten = self.forgotten.max(record.version());
        if record.is_tombstone() && record.version() > self.settled {
            self.raise_fence_at(self.fence_for(&Key::new(record.key())), record.version());
        }
    }
}

/// The facts about the other nodes of a ring that commands must respect.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// Another node could not keep the replica of a stream.
    pub refuses_streams: bool,
    pub missing: MissingFeatures,
    pub contested: Contested,
    /// For the pops of other nodes, which may arrive late.
    creations: creations::Creations,
}

impl Peers {
    /// Whether commands on a key of this name must fail with `LONG_KEYS_NOT_SHARED`.
    #[inline]
    pub fn refuse_name(&self, name: &[u8]) -> bool {
        name.len() > crate::limits::SHORT_NAME_BYTES_MAX && self.missing.long_keys
    }
}

/// The features that another node's release lacks. Commands must respect them on every thread, and in ordered databases.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MissingFeatures {
    /// Hashes whose fields expire; also released entries and receipts of streams.
    pub field_expiry: bool,
    /// Names above `limits::SHORT_NAME_BYTES_MAX`.
    pub long_keys: bool,
}

/// The keys that the other side of a network split may be writing now.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contested {
    pub cached: bool,
    /// Those that may not be evicted too.
    pub kept: bool,
}

/// A walk over an index that may grow meanwhile. A line that is split off a line behind the cursor holds items
/// that were visited already.
#[derive(Clone, Debug, Default)]
pub struct Walk {
    cursor: Cursor,
    /// Lines that the index had at the last step.
    lines_count: usize,
    /// The lines that were split off visited ones since the walk began, as half-open ranges.
    visited: Vec<(usize, usize)>,
}

impl Walk {
    pub(super) fn line(&self) -> usize {
        self.cursor.0 as u32 as usize
    }

    /// Records the lines that were added since the last step.
    fn note_splits(&mut self, merges: u32, lines_count: usize) {
        if (self.cursor.0 >> 32) as u32 != merges || self.lines_count == 0 {
            // The walk begins, or begins again.
            *self = Self { cursor: Cursor(u64::from(merges) << 32), lines_count, visited: Vec::new() };
        }
        for line in self.lines_count..lines_count {
            let parent = line - (1 << line.ilog2());
            if parent >= self.line() && !self.has_visited(parent) {
                continue;
            }
            match self.visited.last_mut() {
                Some((_, end)) if *end == line => *end += 1,
                _ => self.visited.push((line, line + 1)),
            }
        }
        self.lines_count = lines_count;
    }

    /// Whether the items of a newly added line were visited in another line.
    fn has_visited(&self, line: usize) -> bool {
        self.visited.iter().any(|&(first, end)| (first..end).contains(&line))
    }
}

/// No clock issues versions from here on (the year 6429). If one were accepted, no later write here could be newer.
pub(super) const VERSION_END: Version = Version::from_bits(1 << 63);

/// Greatest `Used::count`: the most that a slot of the index can store.
const USES_MAX: u8 = 3;

/// The life of an expired item's tombstone if older replicas can only be in flight, in seconds.
const TRACE_S: u32 = 10;
/// The further life of a retained tombstone at each expiry, in seconds: its memory is free so soon after the ring has settled.
const RENEWAL_S: u32 = 60;
