//! What others are told of keys: what has happened to them, and that what a client has read is not so any more.
//!
//! ```text
//!   write, eviction, end of a key --+-- events     notify-keyspace-events      --> who listens to channels
//!                                   +-- changes    keys that clients have read --> who reads with CLIENT TRACKING
//! ```
//!
//! Off unless somebody asks: then a command of any door passes by here, and pays for it. Commands of Redis clients tell their events themselves
//! (`types`); the others, and what no command does, are told here.
//!
//! Keys end when somebody comes upon them, or with all others of their segment. While somebody wants to hear of it, the engine looks for them.
//!
//! Lives here: what is told, and who has read which key. Not here: who hears it (`node::redis::channels`, `node::redis::tracking`).
//! Events and their names are those of redis.io, *Redis keyspace notifications*; the table of readers follows *Client-side caching*.

use std::collections::HashMap;

use super::execute::Found;
use super::segment::Location;
use super::{Cursor, Engine};
use crate::call::{Event, Random, batch};
use crate::command::{Call, Command, Reply, StoreMode, Verb};
use crate::key::{Key, KeyBuffer, KeyName, database_of};
use crate::limits;
use crate::routing::Reader;
use crate::time::{Exptime, Timestamp};

/// Something that clients have read has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalidated {
    /// The key.
    pub key: KeyName,
    /// Who has read it since it last changed.
    pub readers: Vec<Reader>,
    /// Descriptor of who has changed it; -1 for nobody.
    pub writer: i32,
}

/// What clients want to be told of: the same on all cores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Some want to hear of the keys that they read.
    pub reads: bool,
    /// Some want to hear of all keys that begin like this.
    pub prefixes: Vec<Box<[u8]>>,
    /// How many keys are remembered.
    pub keys_max: usize,
}

/// Who has read which keys.
#[derive(Debug, Default)]
pub(super) struct Readers {
    wanted: Wanted,
    entries: Vec<Entry>,
    /// By the hash of the whole key, where its entry is.
    places: HashMap<u64, u32, ahash::RandomState>,
    /// Readers of all keys together.
    count: usize,
    /// What the entries take, and what of it is charged to the memory of items.
    bytes: usize,
    charged_bytes: usize,
    changes: Vec<Invalidated>,
}

#[derive(Debug)]
struct Entry {
    hash: u64,
    key: Box<[u8]>,
    /// In order.
    readers: Vec<Reader>,
}

/// How far a look at all keys has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reaping {
    cursor: Cursor,
    /// When the next one may begin.
    pause_until_ms: u64,
}

/// Bytes of an entry beside its key and readers, about.
const ENTRY_BYTES: usize = size_of::<Entry>() + 24;

impl Readers {
    /// Remembers that a client has read a key.
    fn add(&mut self, key: &Key<'_>, reader: Reader) {
        let hash = key.whole_hash();
        match self.places.get(&hash).copied() {
            Some(place) if *self.entries[place as usize].key == *key.bytes => {
                let readers = &mut self.entries[place as usize].readers;
                if let Err(at) = readers.binary_search(&reader) {
                    readers.insert(at, reader);
                    self.count += 1;
                    self.bytes += size_of::<Reader>();
                }
                return;
            }
            // Another key with the same hash: its readers are told, and it goes.
            Some(place) => self.change(place, -1),
            None => {}
        }
        self.places.insert(hash, self.entries.len() as u32);
        self.bytes += ENTRY_BYTES + key.bytes.len() + size_of::<Reader>();
        self.entries.push(Entry { hash, key: key.bytes.into(), readers: vec![reader] });
        self.count += 1;
    }

    /// Forgets an entry, and tells its readers.
    fn change(&mut self, place: u32, writer: i32) {
        let Entry { hash, key, readers } = self.entries.swap_remove(place as usize);
        self.places.remove(&hash);
        if let Some(moved) = self.entries.get(place as usize) {
            self.places.insert(moved.hash, place);
        }
        self.count -= readers.len();
        self.bytes -= ENTRY_BYTES + key.len() + readers.len() * size_of::<Reader>();
        let (database, name) = database_of(&key);
        self.changes.push(Invalidated { key: KeyName { database, name: name.into() }, readers, writer });
    }

    /// A key has changed.
    fn note(&mut self, key: &[u8], writer: i32) {
        let (database, name) = database_of(key);
        let place = self.places.get(&Key::new(key).whole_hash()).copied();
        match place.filter(|place| *self.entries[*place as usize].key == *key) {
            Some(place) => self.change(place, writer),
            None if self.wanted.prefixes.iter().any(|prefix| name.starts_with(prefix)) => {
                self.changes.push(Invalidated { key: KeyName { database, name: name.into() }, readers: Vec::new(), writer });
            }
            None => {}
        }
    }

    /// Forgets some keys where there are too many, as if they had changed.
    fn make_room(&mut self, bytes_max: usize, random: &mut Random) {
        let is_full = |readers: &Self| {
            let keys_max = readers.wanted.keys_max;
            readers.entries.len() > keys_max
                || readers.count > keys_max.saturating_mul(limits::READERS_PER_KEY)
                || readers.bytes > bytes_max
        };
        while !self.entries.is_empty() && is_full(self) {
            self.change(random.below(self.entries.len()) as u32, -1);
        }
    }
}

impl Engine {
    /// Tells what happens to keys from now on, or does not; `reaps` looks for those that have ended.
    pub fn listen(&mut self, listens: bool, reaps: bool) {
        self.has_listeners = listens;
        self.reaping = reaps.then(Reaping::default);
        self.is_told = listens || self.readers.is_some();
    }

    /// Tells what changes of what clients have read, or of what they want to hear of, from now on.
    pub fn track(&mut self, wanted: &Wanted) {
        if !wanted.reads && wanted.prefixes.is_empty() {
            self.forget_readers();
            self.readers = None;
        } else {
            self.readers.get_or_insert_default().wanted = wanted.clone();
        }
        self.is_told = self.has_listeners || self.readers.is_some();
    }

    /// Everything was flushed: nobody has read anything.
    pub fn forget_readers(&mut self) {
        if let Some(readers) = &mut self.readers {
            self.arena.discharge(readers.charged_bytes);
            let wanted = std::mem::take(&mut readers.wanted);
            **readers = Readers { wanted, ..Readers::default() };
        }
    }

    /// How many keys have readers, how many readers all of them together, and how many prefixes are wanted.
    pub fn tracked_counts(&self) -> [usize; 3] {
        let counts = |readers: &Readers| [readers.entries.len(), readers.count, readers.wanted.prefixes.len()];
        self.readers.as_deref().map_or([0; 3], counts)
    }

    /// Whether there is anything to be told.
    #[inline]
    pub fn has_news(&self) -> bool {
        let has_changes = || self.readers.as_ref().is_some_and(|readers| !readers.changes.is_empty());
        !self.events.is_empty() || !self.arrived.is_empty() || has_changes()
    }

    /// What has changed since this was last asked.
    pub fn take_changes(&mut self) -> Option<Vec<Invalidated>> {
        let changes = &mut self.readers.as_mut()?.changes;
        (!changes.is_empty()).then(|| std::mem::take(changes))
    }

    /// Who reads with the next command.
    pub fn set_reader(&mut self, reader: Reader) {
        self.reader = reader;
    }

    /// The descriptor of who writes with the next commands.
    pub fn set_writer(&mut self, descriptor: i32) {
        self.writer = descriptor;
    }

    /// Deletes a key without a word to those who listen: all of its database go. False if that must wait.
    pub fn delete_unheard(&mut self, command: &Command<'_>, now: Timestamp) -> bool {
        // The thread that serves waiters may itself wait for this flush, in a transaction.
        if !self.lent.is_empty() {
            self.release_key(command.key.whole_hash());
        }
        let is_told = std::mem::take(&mut self.is_told);
        let is_done = !matches!(self.execute(command, now), Reply::Busy);
        self.is_told = is_told;
        is_done
    }

    /// As `run`, where others are told, or keys are lent.
    #[cold]
    pub(super) fn run_told<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        if !self.lent.is_empty() && self.is_lent(command) {
            return Reply::Busy;
        }
        match &command.verb {
            Verb::Get(get) if get.touch.is_some() || get.vivify.is_some() => self.note_change(command.key.bytes),
            Verb::Store(_) | Verb::Delete(_) | Verb::Arithmetic(_) | Verb::Touch(_) if self.is_told => {
                let reply = match self.run_plain(command, now) {
                    Reply::Stored(item) => Reply::Stored(item),
                    Reply::Number { number, item, created } => Reply::Number { number, item, created },
                    Reply::Touched(item) => Reply::Touched(item),
                    Reply::Deleted => Reply::Deleted,
                    Reply::NotStored => Reply::NotStored,
                    Reply::Exists => Reply::Exists,
                    Reply::Error(error) => Reply::Error(error),
                    Reply::Busy => Reply::Busy,
                    // Nothing else comes of a write.
                    _ => Reply::NotFound,
                };
                self.tell_write(command, &reply);
                return reply;
            }
            _ => {}
        }
        self.run_plain(command, now)
    }

    /// Tells what a write has done, in the words that Redis has for its own.
    fn tell_write(&mut self, command: &Command<'_>, reply: &Reply<'_>) {
        let (class, name, exptime) = match (&command.verb, reply) {
            (Verb::Store(store), Reply::Stored(_)) => match store.mode {
                StoreMode::Append | StoreMode::Prepend => (b'$', "append", Exptime::NEVER),
                _ => (b'$', "set", store.exptime),
            },
            (Verb::Store(store), Reply::Error(_)) if store.remove_on_failure => (b'g', "del", Exptime::NEVER),
            // It is still there, though it counts as stale, or is empty.
            (Verb::Delete(delete), Reply::Deleted) if delete.invalidate || delete.drop_value => {
                return self.note_change(command.key.bytes);
            }
            (Verb::Delete(_), Reply::Deleted) => (b'g', "del", Exptime::NEVER),
            (Verb::Arithmetic(_), Reply::Number { .. }) => (b'$', "incrby", Exptime::NEVER),
            (Verb::Touch(Exptime::NEVER), Reply::Touched(_)) => (b'g', "persist", Exptime::NEVER),
            (Verb::Touch(_), Reply::Touched(_)) => (b'g', "expire", Exptime::NEVER),
            _ => return,
        };
        self.note_change(command.key.bytes);
        self.tell(class, name, command.key.bytes);
        if exptime != Exptime::NEVER {
            self.tell(b'g', "expire", command.key.bytes);
        }
    }

    fn tell(&mut self, class: u8, name: &'static str, key: &[u8]) {
        if self.has_listeners {
            let (place, key) = database_of(key);
            self.events.push(Event { class, name, database: self.numbers.number_of(place), key: key.into() });
        }
    }

    /// Tells that a key is about to go of which no command says so.
    #[cold]
    pub(super) fn tell_gone(&mut self, location: Location, class: u8, name: &'static str) {
        let record = self.log.record(location);
        if !record.is_tombstone() {
            let key: Box<[u8]> = record.key().into();
            let writer = std::mem::replace(&mut self.writer, -1);
            self.note_change(&key);
            self.writer = writer;
            self.tell(class, name, &key);
        }
    }

    /// A key has changed, or is about to.
    #[inline]
    pub(super) fn note_change(&mut self, key: &[u8]) {
        if let Some(readers) = &mut self.readers {
            readers.note(key, self.writer);
        }
    }

    /// Remembers who has read the keys of a command.
    pub(super) fn note_reads(&mut self, call: Call, words: &[u8]) {
        let (registry, reader) = (self.registry, self.reader);
        _ = batch::each_key(registry, call, words, |database, name| self.note_read(name, database, reader));
    }

    /// Remembers that a client has read a key.
    pub fn note_read(&mut self, name: &[u8], database: u8, reader: Reader) {
        let bytes_max = self.share_bytes() / limits::READERS_PART;
        let mut buffer = KeyBuffer::new();
        let Some(key) = Key::in_database(name, database, &mut buffer) else { return };
        let Some(readers) = self.readers.as_mut().filter(|readers| readers.wanted.reads) else { return };
        readers.add(&key, reader);
        readers.make_room(bytes_max, &mut self.random);
        let wanted = readers.bytes.next_multiple_of(limits::HELD_BYTES_STEP);
        if wanted > readers.charged_bytes {
            self.arena.charge_used(wanted - readers.charged_bytes);
        } else {
            self.arena.discharge(readers.charged_bytes - wanted);
        }
        readers.charged_bytes = wanted;
    }

    /// Removes keys that have ended, some at a time, where somebody wants to hear of it. Returns whether there is more to look at now.
    #[cold]
    pub(super) fn reap_ended(&mut self, now: Timestamp) -> bool {
        let Some(mut reaping) = self.reaping.take() else { return false };
        let mut is_under_way = false;
        if now.unix_ms >= reaping.pause_until_ms {
            let (mut ended, walked) = (Vec::new(), self.walked);
            let next = self.walk_lines(reaping.cursor, now, REAPED_AT_ONCE, &mut |engine, slot| {
                let record = engine.log.record(slot.location());
                if record.has_ended(now) && !record.is_tombstone() {
                    ended.push(slot.location());
                }
            });
            // A walk of its own: it begins again where the index has shrunk.
            self.walked = walked;
            for location in ended {
                let hash = self.hash_at(location);
                if let Some(place) = self.place_of(location, hash) {
                    self.remove_unreadable(Found { place, location }, hash, now.seconds());
                }
            }
            is_under_way = next.is_some();
            reaping.cursor = next.unwrap_or_default();
            if !is_under_way {
                let pause_ms = (self.index.live as u64 / REAPED_PER_MS).max(REAP_PAUSE_MS);
                reaping.pause_until_ms = now.unix_ms + pause_ms;
            }
        }
        self.reaping = Some(reaping);
        is_under_way
    }
}

/// Keys that are looked at in one tick: about 20 us.
const REAPED_AT_ONCE: u32 = 512;
/// How many keys a millisecond are looked at, on average: about a tenth of a core's time.
const REAPED_PER_MS: u64 = 2000;
/// Least time from one look at all keys to the next, in milliseconds.
const REAP_PAUSE_MS: u64 = 100;
