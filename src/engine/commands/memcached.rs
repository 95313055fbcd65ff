//! Executes memcached's commands on the items of one shard: get, store, delete, arithmetic, touch and inspect.
//!
//! A write secures its memory first. That may evict the very item that the write has found, so the write then repeats its lookup.
//!
//! Lives here: the verbs. Not here: writing an item (`store::put`), freeing memory (`eviction::reclaim`), the record layout
//! (`store::item`).
//! The rules follow memcached's doc/protocol.txt and release 1.6.18; `tests/core/engine/model/oracle.rs` states them simply.

use std::borrow::Cow;

use super::number;
use super::touch::Touch;
use crate::call::{Fault, Kind};
use crate::command::{Arithmetic, Command, Delete, Error, Get, Item, Reply, Store, StoreMode, Typing, Value, Verb};
use crate::engine::Engine;
use crate::engine::store::index::{Ghost, IndexPlace, Slot};
use crate::engine::store::item::{self, Record, Stamp};
use crate::engine::store::segment::{self, Location, Queue};
use crate::engine::store::write::{Source, Write};
use crate::key::Key;
use crate::limits;
use crate::time::{Expiry, Exptime, Seconds, Timestamp};
use crate::version::Version;

/// The index slot and the record of a readable item.
#[derive(Clone, Copy)]
pub(in crate::engine) struct Found {
    pub place: IndexPlace,
    pub location: Location,
}

/// Why a value was not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Refusal {
    /// The error is final.
    Final(Error),
    /// The next tick may free memory.
    Busy,
    /// Memory was freed, which may have evicted the item that was found: repeat the lookup.
    Again,
}

/// The decision of a store command: write an item, or only reply.
enum Plan<'a> {
    Write(Write<'a>),
    Answer(Reply<'static>),
}

impl Engine {
    /// Executes a command whose key is in plain bytes.
    #[inline]
    pub(in crate::engine) fn run<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        debug_assert_eq!(command.key.hash, Key::new(command.key.bytes).hash);
        if now != self.now {
            self.advance(now);
        }
        #[cfg(feature = "planted_faults")]
        self.spill_for_test();
        if self.listeners.is_active()
            | !self.lent.is_empty()
            | self.journal.is_guarding
            | self.has_upstreams()
            | self.unsaved.is_some()
        {
            return self.run_beside_loads(command, now);
        }
        self.run_plain(command, now)
    }

    /// Executes a command like `run`, but skips the hooks for listeners, key locks, the disk and upstreams.
    #[inline]
    pub(in crate::engine) fn run_plain<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        // Match by reference: copying a verb that was just written stalls on its many small fields.
        match &command.verb {
            Verb::Get(get) => self.get(&command.key, get, now),
            Verb::Store(store) => self.store(&command.key, store, command.value, now),
            Verb::Delete(delete) => self.delete(&command.key, *delete, now),
            Verb::Arithmetic(arithmetic) => self.arithmetic(&command.key, *arithmetic, now),
            &Verb::Touch(exptime) => self.touch(&command.key, exptime, now),
            Verb::Inspect => self.inspect(&command.key, now),
            Verb::Call(call) => self.call(&command.key, *call, command.value, now),
        }
    }

    /// Finds the item of a key. An expired or flushed item is removed, and counts as absent.
    #[inline]
    pub(in crate::engine) fn find(&mut self, hash: u64, key: &[u8], now: Seconds) -> Option<Found> {
        if self.has_upstream(key) {
            self.before_find(hash, key);
        }
        let (log, mut record_bytes) = (&self.log, 0);
        let place = self.index.find(hash, |location| {
            let record = log.record(location);
            record_bytes = record.record_bytes();
            record.key() == key
        })?;
        let location = self.index.slot(place).location();
        let record = log.record_of(location, record_bytes);
        if record.has_ended(self.now) || record.version() < self.fence || record.is_tombstone() || self.is_covered(record) {
            self.found_hidden(Found { place, location }, hash, now);
            return None;
        }
        Some(Found { place, location })
    }

    /// Removes an expired or flushed item that a command has found, and counts it in the statistics. A tombstone stays.
    #[cold]
    fn found_hidden(&mut self, found: Found, hash: u64, now: Seconds) {
        if self.log.record(found.location).is_tombstone() {
            return;
        }
        let expired = self.log.record(found.location).has_ended(self.now);
        self.statistics.found_expired += u64::from(expired);
        self.statistics.found_flushed += u64::from(!expired);
        self.remove_unreadable(found, hash, now);
    }

    #[cold]
    pub(in crate::engine) fn remove_unreadable(&mut self, found: Found, hash: u64, now: Seconds) {
        if self.is_covered(self.log.record(found.location)) {
            return self.remove_covered(found, hash);
        }
        let expired = self.log.record(found.location).has_ended(self.now.max(Timestamp::from_seconds(now.0)));
        if expired && self.listeners.is_active() {
            self.tell_expired(found.location);
        }
        if expired {
            self.note_expiry(found.location, hash);
        }
        self.statistics.expired += u64::from(expired);
        self.statistics.expired_unfetched += u64::from(expired && !self.index.slot(found.place).fetched());
        if expired && self.expire_to_tombstone(found, now) {
            return;
        }
        self.reap(found.location);
        let used = self.index.slot(found.place).frequency() > 0 || self.queue_of(found.location) == Queue::Main;
        let returns = expired && used && !self.log.record(found.location).is_tombstone();
        self.remove_as(found, hash, returns.then_some(Ghost::Expired));
    }

    /// Removes an item with this hash, and leaves no ghost.
    pub(in crate::engine) fn remove(&mut self, found: Found, hash: u64) {
        self.note_removal(found.location, hash);
        self.remove_as(found, hash, None);
    }

    /// Bytes that an item takes in the log. The size of a structure may exceed the range of `Item::total_bytes`.
    pub(in crate::engine) fn footprint_bytes(&self, location: Location) -> usize {
        let record = self.log.record(location);
        record.record_bytes() + self.log.extent_bytes(record)
    }

    /// The item of a slot, as a reply shows it.
    #[inline]
    pub(in crate::engine) fn item(&self, slot: Slot, now: Seconds) -> Item<'_> {
        self.item_of(self.log.record(slot.location()), slot.fetched(), now)
    }

    /// The item in a record, as a reply shows it.
    #[inline]
    fn item_of<'e>(&'e self, record: Record<'e>, fetched: bool, now: Seconds) -> Item<'e> {
        let expiry = record.life_end();
        Item {
            value: self.value(record),
            client_flags: record.client_flags(),
            cas: record.cas(),
            expiry,
            // Hide a TTL that is only the cache's: a client may write it back.
            remaining_s: expiry.remaining(now).filter(|_| !self.is_cache_life(record)),
            total_bytes: (record.record_bytes() + self.log.extent_bytes(record)) as u32,
            stored_bytes: 0,
            created: false,
            fetched,
            idle_s: record.idle_s(now),
            won: false,
            stale: record.stale(),
            token_sent: record.token_sent(),
        }
    }

    #[inline]
    fn get<'e>(&'e mut self, key: &Key<'_>, get: &Get, now: Timestamp) -> Reply<'e> {
        let seconds = now.seconds();
        let hash = self.index.hash(key);
        let (log, mut record_bytes) = (&self.log, 0);
        let found = self.index.find(hash, |location| {
            let record = log.record(location);
            record_bytes = record.record_bytes();
            record.key() == key.bytes
        });
        let Some(place) = found else {
            self.queue_size.note_miss(&mut self.index, hash);
            return self.get_absent(key, get, now);
        };
        let slot = self.index.slot(place);
        let location = slot.location();
        let floor = self.floor_of(key);
        let header = self.log.front(location, record_bytes);
        if item::is_special(header, seconds, floor) {
            let record = self.log.record_of(location, record_bytes);
            if record.is_tombstone() || record.version() < self.fence || record.has_ended(now) || self.is_covered(record) {
                self.found_hidden(Found { place, location }, hash, seconds);
                return self.get_absent(key, get, now);
            }
            if record.typing().kind != Kind::STRING {
                // It still counts as a use, as in Redis: `TOUCH` takes this path.
                if !get.peek {
                    self.log.note_use(location, seconds);
                    self.index.touch(place, true);
                }
                return Reply::Error(Error::WrongType);
            }
            if record.stub().is_some() && !self.defer_get() {
                match self.find_value(hash, key.bytes, now) {
                    Ok(Some(_)) => {}
                    Ok(None) => return self.get_absent(key, get, now),
                    Err(refusal) => return refusal.reply(),
                }
            }
        }
        let header = self.log.front(location, record_bytes);
        let writes = get.touch.is_some() || get.recache.is_some();
        if writes || get.peek || (get.meta && item::is_marked(header)) {
            return self.get_unusual(key, Found { place, location }, *get, now);
        }
        let idle_s = item::idle_s(header, seconds);
        self.log.note_use(location, seconds);
        self.index.touch(place, true);
        let record = self.log.record_of(location, record_bytes);
        Reply::Item(Item { idle_s, ..self.item_of(record, slot.fetched(), seconds) })
    }

    /// Handles a get that missed.
    fn get_absent<'e>(&'e mut self, key: &Key<'_>, get: &Get, now: Timestamp) -> Reply<'e> {
        match get.vivify {
            Some(exptime) => self.vivify(key, exptime, *get, now),
            None => Reply::NotFound,
        }
    }

    /// Handles a get that also writes, or that asks for the item's earlier state.
    fn get_unusual<'e>(&'e mut self, key: &Key<'_>, mut found: Found, get: Get, moment: Timestamp) -> Reply<'e> {
        let now = moment.seconds();
        let slot = self.index.slot(found.place);
        let before = self.item(slot, now);
        let (fetched, idle_s, remaining_s, token_sent) = (before.fetched, before.idle_s, before.remaining_s, before.token_sent);
        let mut won = false;
        if get.meta && !token_sent {
            let left_s = match get.touch {
                Some(exptime) if !get.recache_before => exptime.expiry(now).remaining(now),
                _ => remaining_s,
            };
            let least_s = get.recache.and_then(|exptime| exptime.expiry(now).remaining(now));
            let due = matches!((left_s, least_s), (Some(left), Some(least)) if left < least);
            won = before.stale || due;
        }
        if let Some(exptime) = get.touch {
            found = match self.touch_found(key, found, Touch { expiry: exptime.expiry(now), wins: won }, moment) {
                Ok(Some(found)) => found,
                Ok(None) => return self.get_absent(key, &get, moment),
                Err(refusal) => return refusal.reply(),
            };
        } else if won {
            item::set_token_sent(self.log.header_mut(found.location));
            self.bump_version(found.location, moment);
        }
        if !get.peek {
            self.index.touch(found.place, true);
            self.log.note_use(found.location, now);
        }
        let mut item = Item { won, token_sent, fetched, idle_s, ..self.item(self.index.slot(found.place), now) };
        if get.remaining_before {
            item.remaining_s = remaining_s;
        }
        Reply::Item(item)
    }

    /// Creates an empty item for a get that missed; this client wins the right to fill it.
    fn vivify<'e>(&'e mut self, key: &Key<'_>, exptime: Exptime, get: Get, now: Timestamp) -> Reply<'e> {
        let hash = self.index.hash(key);
        let mut write = Write::new(key.bytes, hash, None, Source::New(Value::EMPTY));
        (write.expiry, write.cas_override) = (exptime.expiry(now.seconds()), get.cas_new);
        // The read that creates an item is its first use.
        (write.token_sent, write.fetched) = (true, !get.peek);
        if let Err(refusal) = self.put_absent(&write, now) {
            return refusal.reply();
        }
        let log = &self.log;
        let Some(place) = self.index.find(hash, |location| log.record(location).key() == key.bytes) else {
            return Reply::NotFound;
        };
        Reply::Item(Item { won: true, token_sent: false, fetched: false, ..self.item(self.index.slot(place), now.seconds()) })
    }

    /// As `set_expiry`, with the milliseconds of `typing`. The record must have a type field if those are not 0.
    pub(in crate::engine) fn set_deadline(&mut self, found: Found, expiry: Expiry, typing: Typing, now: Timestamp) -> Location {
        let location = self.set_expiry(found, expiry, now.seconds());
        item::set_early(self.log.record_mut(location), typing.early_ms);
        location
    }

    /// Sets the expiry of an item, and moves it to its TTL group if that is cheap. Returns its location afterwards.
    pub(in crate::engine) fn set_expiry(&mut self, found: Found, expiry: Expiry, now: Seconds) -> Location {
        self.counts.set_expiry(self.log.record(found.location), expiry);
        item::set_expiry(self.log.header_mut(found.location), expiry);
        if self.log.record(found.location).typing().early_ms != 0 {
            item::set_early(self.log.record_mut(found.location), 0);
        }
        let group = self.log.group_of(expiry, now);
        let id = self.log.extent_of(found.location);
        let extent = self.log.extent(id);
        let (queue, latest_s) = (extent.queue, segment::expiry_max_of(expiry));
        if latest_s > extent.expiry_max_s && group != extent.group && self.relocate(found, queue, group, self.spare()) {
            return self.index.slot(found.place).location();
        }
        self.log.extent_mut(id).note_expiry(latest_s);
        found.location
    }

    /// Moves a record to the open segment of a queue and group. Returns false, and changes nothing, if there is no space.
    pub(in crate::engine) fn relocate(&mut self, found: Found, queue: Queue, group: u8, spare: usize) -> bool {
        let record = self.log.record(found.location);
        let (bytes, stamp) = (record.record_bytes(), record.stamp());
        let extent = record.extent();
        if !self.log.has_room(queue, group, bytes, spare) {
            return false;
        }
        let target = self.log.append(queue, group, bytes, stamp.expiry, stamp.version);
        self.log.copy(found.location, 0, target, 0, bytes);
        self.log.kill(found.location);
        self.statistics.moved_bytes += bytes as u64;
        let slot = self.index.slot(found.place);
        self.index.update(found.place, Slot::live(target, slot.frequency(), slot.fetched()));
        if let Some(id) = extent {
            self.log.move_extent(id, target);
        }
        true
    }

    fn store<'e>(&'e mut self, key: &Key<'_>, store: &Store, value: Value<'_>, now: Timestamp) -> Reply<'e> {
        let reply = self.try_store(key, store, value, now);
        if store.remove_on_failure && matches!(reply, Reply::Error(_)) {
            let hash = self.index.hash(key);
            if let Some(found) = self.find(hash, key.bytes, now.seconds()) {
                self.delete_found(key.bytes, hash, found, now);
            }
        }
        if let Reply::Error(Error::OutOfMemory) = reply { Reply::Error(self.memory_error()) } else { reply }
    }

    fn try_store(&mut self, key: &Key<'_>, store: &Store, value: Value<'_>, now: Timestamp) -> Reply<'static> {
        if limits::item_total_bytes(key.bytes.len(), value.len()) > self.options.item_bytes_max as usize {
            return Reply::Error(Error::TooLarge);
        }
        if let Value::Dropped { .. } = value {
            self.statistics.out_of_memory += 1;
            return Reply::Error(Error::OutOfMemory);
        }
        let hash = self.index.hash(key);
        for _ in 0..TRIES_MAX {
            let found = match store.mode {
                StoreMode::Append | StoreMode::Prepend => self.find_value(hash, key.bytes, now),
                _ => Ok(self.find(hash, key.bytes, now.seconds())),
            };
            let found = match found {
                Ok(found) => found,
                Err(refusal) => return refusal.reply(),
            };
            let plan = match found {
                Some(found) => self.plan_present(key.bytes, hash, found, store, value, now),
                None => plan_absent(key.bytes, hash, store, value, now),
            };
            let write = match plan {
                Plan::Write(write) => write,
                Plan::Answer(reply) => return reply,
            };
            let stored_bytes = self.source_bytes(&write) as u32;
            match self.put(&write, now) {
                Ok(version) => {
                    let cas = write.cas_override.unwrap_or(version.bits());
                    return Reply::Stored(Item { stored_bytes, created: found.is_none(), ..Item::with_cas(cas) });
                }
                Err(Refusal::Again) => {}
                Err(refusal) => return refusal.reply(),
            }
        }
        Reply::Busy
    }

    fn plan_present<'a>(
        &mut self,
        key: &'a [u8],
        hash: u64,
        found: Found,
        store: &Store,
        value: Value<'a>,
        now: Timestamp,
    ) -> Plan<'a> {
        let record = self.log.record(found.location);
        let cas = record.cas();
        let mut write = Write::new(key, hash, Some(found), Source::New(value));
        write.cas_override = store.cas_new;
        if let StoreMode::Append | StoreMode::Prepend = store.mode {
            if record.typing().kind != Kind::STRING {
                return Plan::Answer(Reply::Error(Error::WrongType));
            }
            // A CAS of 0 means that none was given.
            if store.compare.is_some_and(|compare| compare != 0 && compare != cas) {
                return Plan::Answer(Reply::Exists);
            }
            write.source = if store.mode == StoreMode::Append { Source::Append(value) } else { Source::Prepend(value) };
            (write.client_flags, write.expiry, write.typing) =
                (record.client_flags(), self.client_expiry(record), record.typing());
            if limits::item_total_bytes(key.len(), self.source_bytes(&write)) > self.options.item_bytes_max as usize {
                return Plan::Answer(Reply::NotStored);
            }
            return Plan::Write(write);
        }
        if store.mode == StoreMode::Add {
            self.index.touch(found.place, false);
            self.log.note_use(found.location, now.seconds());
            return Plan::Answer(Reply::NotStored);
        }
        (write.client_flags, write.expiry) = (store.client_flags, store.exptime.expiry(now.seconds()));
        write.typing.early_ms = store.exptime.early_ms();
        if let Some(compare) = store.compare.filter(|&compare| compare == 0 || compare != cas) {
            if !store.invalidate || compare == 0 || compare > cas {
                return Plan::Answer(Reply::Exists);
            }
            // The CAS is outdated: store the value, but mark the item stale and keep its expiry.
            (write.expiry, write.stale, write.token_sent) = (self.client_expiry(record), true, record.token_sent());
            write.typing.early_ms = record.typing().early_ms;
        }
        Plan::Write(write)
    }

    fn delete<'e>(&mut self, key: &Key<'_>, delete: Delete, now: Timestamp) -> Reply<'e> {
        let hash = self.index.hash(key);
        let Some(found) = self.find(hash, key.bytes, now.seconds()) else { return Reply::NotFound };
        let record = self.log.record(found.location);
        if delete.compare.is_some_and(|compare| compare != record.cas()) {
            return Reply::Exists;
        }
        if !delete.invalidate && !delete.drop_value {
            return self.delete_found(key.bytes, hash, found, now);
        }
        let new_expiry = delete.touch.map(|exptime| exptime.expiry(now.seconds()));
        if new_expiry.is_some() && !delete.drop_value && record.typing().kind == Kind::EXPIRING_HASH {
            return Reply::Error(Error::WrongType);
        }
        if !delete.drop_value && delete.cas_new.is_none() && record.cas_override().is_none() {
            self.mark_stale(found, new_expiry, now);
            return Reply::Deleted;
        }
        for _ in 0..TRIES_MAX {
            let Some(found) = self.find(hash, key.bytes, now.seconds()) else { return Reply::NotFound };
            let record = self.log.record(found.location);
            let mut write = Write::new(key.bytes, hash, Some(found), Source::New(Value::EMPTY));
            (write.stale, write.cas_override) = (delete.invalidate, delete.cas_new);
            if !delete.invalidate {
                // `md x` alone keeps the CAS, as in memcached 1.6.45.
                write.cas_override = delete.cas_new.or(Some(record.cas()));
            }
            write.expiry = new_expiry.unwrap_or(Expiry::NEVER);
            if !delete.drop_value {
                write.client_flags = record.client_flags();
                write.expiry = new_expiry.unwrap_or(record.expiry());
                write.typing =
                    Typing { early_ms: if new_expiry.is_some() { 0 } else { record.typing().early_ms }, ..record.typing() };
                write.fetched = self.index.slot(found.place).fetched();
                write.source = Source::Append(Value::EMPTY);
            }
            match self.put(&write, now) {
                Ok(_) => return Reply::Deleted,
                Err(Refusal::Again) => {}
                Err(refusal) => return refusal.reply(),
            }
        }
        Reply::Busy
    }

    /// `md I`: gives the item a new version, marks it stale and clears its win token, in place.
    fn mark_stale(&mut self, found: Found, expiry: Option<Expiry>, now: Timestamp) {
        let stamp = self.log.record(found.location).stamp();
        let version = self.next_version(now);
        self.note_restamp(found.location, version, None);
        let id = self.log.extent_of(found.location);
        let extent = self.log.extent_mut(id);
        extent.version_max = extent.version_max.max(version);
        item::restamp(self.log.header_mut(found.location), Stamp { version, stale: true, token_sent: false, ..stamp });
        if let Some(expiry) = expiry {
            self.set_expiry(found, expiry, now.seconds());
        }
    }

    fn arithmetic<'e>(&mut self, key: &Key<'_>, arithmetic: Arithmetic, now: Timestamp) -> Reply<'e> {
        let hash = self.index.hash(key);
        for _ in 0..TRIES_MAX {
            let found = match self.find_value(hash, key.bytes, now) {
                Ok(Some(found)) => found,
                Ok(None) => return self.create_number(key, hash, arithmetic, now),
                Err(refusal) => return refusal.reply(),
            };
            let record = self.log.record(found.location);
            if record.typing().kind != Kind::STRING {
                return Reply::Error(Error::WrongType);
            }
            let old = self.value(record);
            if old.is_empty() || old.len() > limits::INLINE_VALUE_BYTES_MAX {
                return Reply::Error(Error::NonNumeric);
            }
            let old = if let Value::Bytes(bytes) = old { Cow::Borrowed(bytes) } else { Cow::Owned(old.to_vec()) };
            if arithmetic.compare.is_some_and(|compare| compare != 0 && compare != record.cas()) {
                return Reply::Exists;
            }
            let Some(before) = number::parse(&old) else { return Reply::Error(Error::NonNumeric) };
            let after = number::apply(before, arithmetic.delta, arithmetic.decrement);
            let mut digits = itoa::Buffer::new();
            let digits = digits.format(after).as_bytes();
            // A shorter number is padded with spaces, and counts as the same item; a longer one makes a new item.
            let (mut short, long);
            let (text, same) = match old.len() {
                bytes if bytes <= digits.len() => (digits, bytes == digits.len()),
                bytes if bytes <= number::DIGITS_MAX => {
                    short = [b' '; number::DIGITS_MAX];
                    short[..digits.len()].copy_from_slice(digits);
                    (&short[..bytes], true)
                }
                bytes => {
                    long = padded_number(digits, bytes);
                    (&long[..], true)
                }
            };
            let expiry = self.client_expiry(record);
            let before_s = expiry.remaining(now.seconds());
            let mut write = Write::new(key.bytes, hash, Some(found), Source::New(Value::Bytes(text)));
            (write.client_flags, write.cas_override) = (record.client_flags(), arithmetic.cas_new);
            write.expiry = arithmetic.touch.map_or(expiry, |exptime| exptime.expiry(now.seconds()));
            write.typing.early_ms = if arithmetic.touch.is_some() { 0 } else { record.typing().early_ms };
            (write.stale, write.token_sent) = (same && record.stale(), same && record.token_sent());
            write.fetched = same && self.index.slot(found.place).fetched();
            let before_s = arithmetic.remaining_before.then_some(before_s);
            match self.put(&write, now) {
                Ok(version) => {
                    self.statistics.items_total -= u64::from(same);
                    return numbered(&write, after, version, before_s, now.seconds());
                }
                Err(Refusal::Again) => {}
                Err(refusal) => return refusal.reply(),
            }
        }
        Reply::Busy
    }

    fn create_number<'e>(&mut self, key: &Key<'_>, hash: u64, arithmetic: Arithmetic, now: Timestamp) -> Reply<'e> {
        let Some(exptime) = arithmetic.vivify else { return Reply::NotFound };
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(arithmetic.initial).as_bytes();
        let mut write = Write::new(key.bytes, hash, None, Source::New(Value::Bytes(digits)));
        (write.expiry, write.cas_override) = (exptime.expiry(now.seconds()), arithmetic.cas_new);
        write.typing.early_ms = exptime.early_ms();
        match self.put_absent(&write, now) {
            Ok(version) => created(numbered(&write, arithmetic.initial, version, None, now.seconds())),
            Err(refusal) => refusal.reply(),
        }
    }

    fn touch<'e>(&mut self, key: &Key<'_>, exptime: Exptime, now: Timestamp) -> Reply<'e> {
        let seconds = now.seconds();
        let hash = self.index.hash(key);
        let Some(found) = self.find(hash, key.bytes, seconds) else { return Reply::NotFound };
        // The expiry of such a hash is part of its value.
        if self.log.record(found.location).typing().kind == Kind::EXPIRING_HASH {
            return Reply::Error(Error::WrongType);
        }
        let found = match self.touch_found(key, found, Touch { expiry: exptime.expiry(seconds), wins: false }, now) {
            Ok(Some(found)) => found,
            Ok(None) => return Reply::NotFound,
            Err(refusal) => return refusal.reply(),
        };
        self.index.touch(found.place, true);
        self.log.note_use(found.location, seconds);
        let item = self.item(self.index.slot(found.place), seconds);
        Reply::Touched(Item {
            client_flags: item.client_flags,
            expiry: item.expiry,
            remaining_s: item.remaining_s,
            ..Item::with_cas(item.cas)
        })
    }

    fn inspect<'e>(&'e mut self, key: &Key<'_>, now: Timestamp) -> Reply<'e> {
        let hash = self.index.hash(key);
        let found = self.find(hash, key.bytes, now.seconds());
        self.lookups.count(found.is_some());
        found.map_or(Reply::NotFound, |found| Reply::Item(self.item(self.index.slot(found.place), now.seconds())))
    }
}

impl Refusal {
    /// Converts the refusal to the error of a Redis command.
    pub(in crate::engine) fn fault(self) -> Fault {
        if let Refusal::Final(_) = self { Fault::Full } else { Fault::Busy }
    }

    pub(in crate::engine) fn reply<'e>(self) -> Reply<'e> {
        match self {
            Refusal::Final(error) => Reply::Error(error),
            Refusal::Busy | Refusal::Again => Reply::Busy,
        }
    }
}

/// Plans a store for an absent key.
fn plan_absent<'a>(key: &'a [u8], hash: u64, store: &Store, value: Value<'a>, now: Timestamp) -> Plan<'a> {
    let exptime = match store.mode {
        StoreMode::Add => store.exptime,
        StoreMode::Set if store.compare.is_none() => store.exptime,
        StoreMode::Replace if store.compare.is_none() => return Plan::Answer(Reply::NotStored),
        StoreMode::Set | StoreMode::Replace => return Plan::Answer(Reply::NotFound),
        StoreMode::Append | StoreMode::Prepend => match store.vivify {
            Some(exptime) if store.compare.is_none_or(|compare| compare == 0) => exptime,
            _ => return Plan::Answer(Reply::NotStored),
        },
    };
    let mut write = Write::new(key, hash, None, Source::New(value));
    (write.client_flags, write.cas_override) = (store.client_flags, store.cas_new);
    (write.expiry, write.typing.early_ms) = (exptime.expiry(now.seconds()), exptime.early_ms());
    Plan::Write(write)
}

fn numbered<'e>(write: &Write<'_>, number: u64, version: Version, before_s: Option<Option<u32>>, now: Seconds) -> Reply<'e> {
    let item = Item {
        expiry: write.expiry,
        remaining_s: before_s.unwrap_or(write.expiry.remaining(now)),
        ..Item::with_cas(write.cas_override.unwrap_or(version.bits()))
    };
    Reply::Number { number, item, created: false }
}

fn created(reply: Reply<'_>) -> Reply<'_> {
    match reply {
        Reply::Number { number, item, .. } => Reply::Number { number, item, created: true },
        reply => reply,
    }
}

/// Pads a number to a length that no number has. This is rare enough to allocate.
#[cold]
fn padded_number(digits: &[u8], bytes: usize) -> Vec<u8> {
    let mut text = digits.to_vec();
    text.resize(bytes, b' ');
    text
}

/// Most lookups of one write. Before each retry, memory was freed for the write, so one retry normally succeeds.
pub(in crate::engine) const TRIES_MAX: usize = 8;
