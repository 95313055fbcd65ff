//! Tracks the clients that listen to the keys of one shard, and queues their notifications.
//!
//! ```text
//!   write, eviction, expiry --+-- events          notify-keyspace-events --> subscribers of channels
//!                             +-- invalidations   CLIENT TRACKING        --> clients that have read the key
//!                             +-- arrivals        BLPOP and relatives    --> clients that wait for the key
//! ```
//!
//! The core takes the notifications once a turn. Without listeners a command pays for the test of one flag.
//!
//! Lives here: subscriptions and pending notifications. The submodules: `keyspace_events` (which command causes which
//! notification), `tracking` (the table of `CLIENT TRACKING`), `near_cache` (keys in near caches), `watch` (memcached's `watch`).
//! Not here: items, delivery (`node::redis`).

pub(super) mod keyspace_events;
pub(crate) mod near_cache;
mod tracking;
mod watch;

use std::sync::Arc;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem;

use crate::arena::Arena;
use crate::call::databases::Databases;
use crate::call::databases::records::Record;
use crate::call::{Event, Random};
use crate::key::{Key, database_of};
use crate::routing::Reader;
use crate::time::Timestamp;

pub use self::tracking::{Invalidated, Wanted};
use self::tracking::{NO_WRITER, Readers};

/// The listeners of one shard.
#[derive(Default)]
pub(super) struct Listeners {
    /// Events or invalidations are wanted, and not muted.
    is_active: bool,
    wants_events: bool,
    /// The classes of events that nobody wants, as a set of `class_bit`s.
    unwanted_classes: u128,
    /// The event `new` is among the wanted events.
    pub wants_new_keys: bool,
    events: Vec<Event>,
    /// `None` while no client tracks keys.
    readers: Option<Box<Readers>>,
    /// The client of the running command, as a reader and by its descriptor.
    reader: Reader,
    writer: i32,
    /// In a ring, invalidations come from the keys' coordinators, and this core's own writes cause none.
    is_in_ring: bool,
    /// A coordinator can no longer send invalidations: clients must drop all keys that they have read.
    has_lost_reads: bool,
    /// Keys that clients wait for, and those among them that were written, by the hash of the whole key.
    awaited: HashMap<u64, Interest, ahash::RandomState>,
    arrived: Vec<u64>,
    /// Keys that were absent when clients began to watch them, by the same hash.
    watched: HashMap<u64, Watched, ahash::RandomState>,
}

/// Counts the writes of a watched key that was absent, because such a key has no version that could reveal a write.
#[derive(Default)]
struct Watched {
    clients_count: u32,
    writes_count: u64,
}

/// Which writes of an awaited key are arrivals.
#[derive(Clone, Copy)]
enum Interest {
    /// Only the next write, which does not lock the key.
    Once,
    /// All writes, until `stop_awaiting`.
    Lasting,
}

impl Listeners {
    pub fn new() -> Self {
        Self { writer: NO_WRITER, ..Self::default() }
    }

    /// Whether writes, evictions and expiries must be reported.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether a plain set of this key must be reported.
    #[inline(always)]
    pub fn must_hear_of(&self, key: &Key<'_>) -> bool {
        self.is_active
            && (self.wants_any(SET_CLASSES)
                || self.is_in_ring
                || self.readers.as_ref().is_some_and(|readers| readers.tracks(key)))
    }

    /// Suppresses reports until `unmute`.
    pub fn mute(&mut self) {
        self.is_active = false;
    }

    pub fn unmute(&mut self) {
        self.is_active = self.wants_events || self.readers.is_some();
    }

    #[inline]
    pub fn has_news(&self) -> bool {
        let has_invalidations = || self.readers.as_ref().is_some_and(|readers| !readers.invalidations.is_empty());
        !self.events.is_empty() || !self.arrived.is_empty() || has_invalidations() || self.has_lost_reads
    }
}

/// Keyspace events.
impl Listeners {
    pub fn want_events(&mut self, wants_events: bool) {
        self.wants_events = wants_events;
        self.unmute();
    }

    #[inline]
    pub fn wants_events(&self) -> bool {
        self.wants_events
    }

    /// Narrows the wanted events to these classes of `notify-keyspace-events`.
    pub fn want_classes(&mut self, classes: &[u8]) {
        self.unwanted_classes = !classes.iter().fold(0, |bits, &class| bits | class_bit(class));
    }

    #[inline]
    pub fn wants_class(&self, class: u8) -> bool {
        self.wants_any(class_bit(class))
    }

    /// Whether events are wanted besides those of expiries and evictions.
    pub fn wants_events_of_writes(&self) -> bool {
        self.wants_any(!NO_WRITE_CLASSES)
    }

    #[inline]
    fn wants_any(&self, classes: u128) -> bool {
        self.wants_events && classes & !self.unwanted_classes != 0
    }

    /// Adds an event on a stored key, if its class is wanted.
    pub fn notify(&mut self, class: u8, name: &'static str, key: &[u8], numbers: &Databases) {
        if self.wants_class(class) && !crate::key::losers::is_key(key) {
            let (place, key) = database_of(key);
            if numbers.has_number(place) {
                self.events.push(Event { class, name, database: numbers.number_of(place), key: key.into() });
            }
        }
    }

    /// Puts back the list to which a command has added its events from `start` on. The expiries that the command
    /// found go before those events.
    pub fn return_events(&mut self, mut events: Vec<Event>, start: usize) {
        if !self.events.is_empty() {
            events.splice(start..start, self.events.drain(..));
        }
        self.events = events;
    }

    #[inline]
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    #[inline]
    pub fn take_events(&mut self) -> Option<Vec<Event>> {
        take_any(&mut self.events)
    }
}

/// Invalidations.
impl Listeners {
    pub fn track(&mut self, wanted: &Wanted, arena: &Arc<Arena>, random: &mut Random) {
        if !wanted.reads && wanted.prefixes.is_empty() {
            self.forget_readers();
            self.readers = None;
        } else {
            self.readers.get_or_insert_default().want(wanted, arena, random);
        }
        self.unmute();
    }

    pub fn forget_readers(&mut self) {
        if let Some(readers) = &mut self.readers {
            readers.clear();
        }
    }

    pub fn tracked_counts(&self) -> [usize; 3] {
        self.readers.as_deref().map_or([0; 3], Readers::counts)
    }

    pub fn reader(&self) -> Reader {
        self.reader
    }

    pub fn set_reader(&mut self, reader: Reader) {
        self.reader = reader;
    }

    pub fn set_writer(&mut self, descriptor: i32) {
        self.writer = descriptor;
    }

    /// See [`Readers::note_read`].
    pub fn note_read(&mut self, key: &Key<'_>, reader: Reader, bytes_max: usize, arena: &Arc<Arena>, random: &mut Random) {
        if let Some(readers) = &mut self.readers {
            readers.note_read(key, reader, bytes_max, arena, random);
        }
    }

    /// See [`Readers::note_deadline`].
    pub fn note_deadline(&mut self, key_hash: u64, at_ms: u64) {
        if let Some(readers) = &mut self.readers {
            readers.note_deadline(key_hash, at_ms);
        }
    }

    pub fn has_expired_reads(&self, at: Timestamp) -> bool {
        self.readers.as_ref().is_some_and(|readers| readers.first_expired(at).is_some())
    }

    /// See [`Readers::expire`].
    pub fn expire_reads(&mut self, now: Timestamp) -> bool {
        self.readers.as_mut().is_some_and(|readers| readers.expire(now))
    }

    /// Invalidates a key that the running command writes.
    #[inline]
    pub fn invalidate(&mut self, key: &[u8]) {
        if let Some(readers) = self.readers.as_mut().filter(|_| !self.is_in_ring) {
            readers.invalidate(key, self.writer);
        }
    }

    /// Invalidates the keys of a deleted record.
    pub fn invalidate_record(&mut self, record: Record<'_>) {
        if let Some(readers) = &mut self.readers {
            readers.invalidate_record(record);
        }
    }

    /// Invalidates a key that expires or is evicted, also for the client of the running command.
    pub fn invalidate_for_all(&mut self, key: &[u8]) {
        if let Some(readers) = self.readers.as_mut().filter(|_| !self.is_in_ring) {
            readers.invalidate(key, NO_WRITER);
        }
    }

    pub fn take_invalidations(&mut self) -> Option<Vec<Invalidated>> {
        take_any(&mut self.readers.as_mut()?.invalidations)
    }
}

/// Invalidations in a ring.
impl Listeners {
    /// Switches to invalidations from coordinators. Earlier reads count as lost, because no coordinator knows of them.
    pub fn join_ring(&mut self) {
        (self.is_in_ring, self.has_lost_reads) = (true, self.readers.is_some());
    }

    /// Invalidates a key by its hash. `writer` is the descriptor of the client that wrote it, or 0.
    pub fn invalidate_in_ring(&mut self, key_hash: u64, writer: i32) {
        if let Some(readers) = &mut self.readers {
            readers.invalidate_hash(key_hash, if writer > 0 { writer } else { NO_WRITER });
        }
    }

    pub fn lose_reads_in_ring(&mut self) {
        self.has_lost_reads |= self.is_in_ring && self.tracked_counts()[0] > 0;
    }

    pub fn take_lost_reads(&mut self) -> bool {
        mem::take(&mut self.has_lost_reads)
    }

    pub fn note_ring(&mut self) {
        self.is_in_ring = true;
    }
}

/// Arrivals.
impl Listeners {
    pub fn await_once(&mut self, hash: u64) {
        self.awaited.entry(hash).or_insert(Interest::Once);
    }

    pub fn start_awaiting(&mut self, hash: u64) {
        self.awaited.insert(hash, Interest::Lasting);
    }

    pub fn stop_awaiting(&mut self, hash: u64) {
        self.awaited.remove(&hash);
    }

    #[inline]
    pub fn awaits_any(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Whether new keys must be reported: a client waits for one, or watches one that was absent.
    #[inline]
    pub fn wants_arrivals(&self) -> bool {
        self.awaits_any() || !self.watched.is_empty()
    }

    pub fn awaits(&self, hash: u64) -> bool {
        self.awaited.contains_key(&hash)
    }

    pub fn awaited(&self) -> impl Iterator<Item = u64> {
        self.awaited.keys().copied()
    }

    /// Reports that a key gets a new value. `hold` locks the key for lasting waiters, and returns false if they already
    /// know of an earlier arrival.
    pub fn note_arrival(&mut self, hash: u64, hold: impl FnOnce() -> bool) {
        self.watched.get_mut(&hash).into_iter().for_each(|watched| watched.writes_count += 1);
        let Entry::Occupied(awaited) = self.awaited.entry(hash) else { return };
        match awaited.get() {
            Interest::Once => _ = awaited.remove(),
            Interest::Lasting if hold() => {}
            Interest::Lasting => return,
        }
        self.arrived.push(hash);
    }

    #[inline]
    pub fn has_arrivals(&self) -> bool {
        !self.arrived.is_empty()
    }

    #[inline]
    pub fn take_arrived(&mut self) -> Option<Vec<u64>> {
        take_any(&mut self.arrived)
    }
}

/// `WATCH` of absent keys.
impl Listeners {
    pub fn start_watching(&mut self, hash: u64) {
        self.watched.entry(hash).or_default().clients_count += 1;
    }

    pub fn stop_watching(&mut self, hash: u64) {
        let Entry::Occupied(mut watched) = self.watched.entry(hash) else { return };
        watched.get_mut().clients_count -= 1;
        if watched.get().clients_count == 0 {
            watched.remove();
        }
        if self.watched.is_empty() {
            self.watched.shrink_to(WATCHED_KEPT_MAX);
        }
    }

    pub fn writes_count(&self, hash: u64) -> u64 {
        self.watched.get(&hash).map_or(0, |watched| watched.writes_count)
    }
}

/// The capacity that an empty table of watched keys keeps.
const WATCHED_KEPT_MAX: usize = 256;
/// The classes of the events that a plain set may cause.
const SET_CLASSES: u128 = class_bit(b'$') | class_bit(b'g') | class_bit(b'n');
/// Expiries, evictions, and the two letters that choose the channels.
const NO_WRITE_CLASSES: u128 = class_bit(b'x') | class_bit(b'e') | class_bit(b'K') | class_bit(b'E');

/// Classes are ASCII. The top bit is a mark of `keyspace_events`.
const fn class_bit(class: u8) -> u128 {
    1 << (class & 0x7f)
}

#[inline]
fn take_any<T>(news: &mut Vec<T>) -> Option<Vec<T>> {
    (!news.is_empty()).then(|| mem::take(news))
}
