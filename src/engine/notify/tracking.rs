//! Records which clients have read which keys, for `CLIENT TRACKING`.
//!
//! ```text
//!   read --> | key | readers | --write, expiry, eviction, or a full table--> Invalidated, and the key is forgotten
//! ```
//!
//! An expired item may stay in memory for long, so the table knows each key's deadline and needs no removal to report it.
//!
//! Lives here: the table and its memory. Not here: sending invalidations (`node::redis::tracking`).
//! The table follows redis.io, *Client-side caching*.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::arena::{Arena, Charge, Purpose};
use crate::call::databases::records::Record;
use crate::call::{Deadline, Random};
use crate::key::{Key, KeyName, database_of};
use crate::limits;
use crate::routing::Reader;
use crate::time::Timestamp;

/// A key whose value in the caches of clients is out of date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalidated {
    /// The key.
    pub key: KeyName,
    /// The clients that have read the key since its last invalidation.
    pub readers: Vec<Reader>,
    /// Descriptor of the client that wrote the key; -1 for none.
    pub writer: i32,
}

/// The invalidations that clients want. It is equal on all cores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Some clients want invalidations of the keys that they read.
    pub reads: bool,
    /// Some clients want invalidations of all keys with these prefixes.
    pub prefixes: Vec<Box<[u8]>>,
    /// The most keys that are tracked.
    pub keys_max: usize,
}

/// The table of tracked keys and their readers.
#[derive(Debug)]
pub(super) struct Readers {
    pub wanted: Wanted,
    entries: Vec<TrackedKey>,
    /// The index of each key's entry, by the hash of the whole key.
    places: HashMap<u64, u32, ahash::RandomState>,
    /// The entries that have a deadline.
    expiring: BTreeSet<Expiring>,
    /// Readers of all keys together.
    count: usize,
    /// The memory of the entries, and the amount that is charged to the memory of items.
    bytes: usize,
    charge: Charge,
    pub invalidations: Vec<Invalidated>,
}

impl Default for Readers {
    fn default() -> Self {
        Self {
            wanted: Wanted::default(),
            entries: Vec::default(),
            places: HashMap::default(),
            expiring: BTreeSet::default(),
            count: 0,
            bytes: 0,
            charge: Charge::new(Purpose::Tracking),
            invalidations: Vec::default(),
        }
    }
}

#[derive(Debug)]
struct TrackedKey {
    hash: u64,
    key: Box<[u8]>,
    /// Sorted.
    readers: Vec<Reader>,
    deadline: Deadline,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Expiring {
    at_ms: u64,
    hash: u64,
}

impl Readers {
    /// Applies new settings. A lower limit takes effect at once.
    pub fn want(&mut self, wanted: &Wanted, arena: &Arc<Arena>, random: &mut Random) {
        self.wanted = wanted.clone();
        self.trim(usize::MAX, random);
        self.charge(arena);
    }

    /// Remembers that a client has read a key. The table stays within `bytes_max`, and is charged to the arena.
    pub fn note_read(&mut self, key: &Key<'_>, reader: Reader, bytes_max: usize, arena: &Arc<Arena>, random: &mut Random) {
        if !self.wanted.reads {
            return;
        }
        self.add(key, reader);
        self.trim(bytes_max, random);
        self.charge(arena);
    }

    /// Notes when the value of a tracked key expires. An earlier deadline stays, because some client has read that value.
    pub fn note_deadline(&mut self, hash: u64, at_ms: u64) {
        let Some(&place) = self.places.get(&hash) else { return };
        let deadline = &mut self.entries[place as usize].deadline;
        if deadline.is_some_and(|known_ms| known_ms <= at_ms) {
            return;
        }
        match deadline.replace(at_ms) {
            Some(at_ms) => _ = self.expiring.remove(&Expiring { at_ms, hash }),
            None => self.bytes += EXPIRING_BYTES,
        }
        self.expiring.insert(Expiring { at_ms, hash });
    }

    /// The hash of a key whose deadline has come by this time.
    pub fn first_expired(&self, at: Timestamp) -> Option<u64> {
        self.expiring.first().filter(|first| first.at_ms <= at.unix_ms).map(|first| first.hash)
    }

    /// Invalidates some keys that have expired. Returns whether more have.
    pub fn expire(&mut self, now: Timestamp) -> bool {
        for _ in 0..EXPIRED_PER_TICK {
            let Some(hash) = self.first_expired(now) else { return false };
            self.invalidate_hash(hash, NO_WRITER);
        }
        true
    }

    fn charge(&mut self, arena: &Arc<Arena>) {
        self.charge.resize(arena, self.bytes.next_multiple_of(limits::HELD_BYTES_STEP));
    }

    /// Forgets all keys without invalidating them.
    pub fn clear(&mut self) {
        *self = Self { wanted: std::mem::take(&mut self.wanted), ..Self::default() };
    }

    /// Counts the keys, the readers of all keys together, and the prefixes.
    pub fn counts(&self) -> [usize; 3] {
        [self.entries.len(), self.count, self.wanted.prefixes.len()]
    }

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
            // Another key has the same hash: it is invalidated and removed.
            Some(place) => self.invalidate_at(place, NO_WRITER),
            None => {}
        }
        self.places.insert(hash, self.entries.len() as u32);
        self.bytes += ENTRY_BYTES + key.bytes.len() + size_of::<Reader>();
        self.entries.push(TrackedKey { hash, key: key.bytes.into(), readers: vec![reader], deadline: None });
        self.count += 1;
    }

    /// Removes an entry, and queues an invalidation for its readers.
    fn invalidate_at(&mut self, place: u32, writer: i32) {
        let TrackedKey { hash, key, readers, deadline } = self.entries.swap_remove(place as usize);
        self.places.remove(&hash);
        if let Some(at_ms) = deadline {
            self.expiring.remove(&Expiring { at_ms, hash });
            self.bytes -= EXPIRING_BYTES;
        }
        if let Some(moved) = self.entries.get(place as usize) {
            self.places.insert(moved.hash, place);
        }
        self.count -= readers.len();
        self.bytes -= ENTRY_BYTES + key.len() + readers.len() * size_of::<Reader>();
        let (database, name) = database_of(&key);
        self.invalidations.push(Invalidated { key: KeyName { database, name: name.into() }, readers, writer });
    }

    /// Whether a key may have been read, or has a wanted prefix.
    #[inline(never)]
    pub fn tracks(&self, key: &Key<'_>) -> bool {
        (!self.places.is_empty() && self.places.contains_key(&key.whole_hash())) || self.has_prefix_of(database_of(key.bytes).1)
    }

    fn has_prefix_of(&self, name: &[u8]) -> bool {
        self.wanted.prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Invalidates a key that was read, or that has a wanted prefix.
    pub fn invalidate(&mut self, key: &[u8], writer: i32) {
        let (database, name) = database_of(key);
        let place = if self.places.is_empty() { None } else { self.places.get(&Key::new(key).whole_hash()).copied() };
        match place.filter(|place| *self.entries[*place as usize].key == *key) {
            Some(place) => self.invalidate_at(place, writer),
            None if self.has_prefix_of(name) => {
                self.invalidations.push(Invalidated {
                    key: KeyName { database, name: name.into() },
                    readers: Vec::new(),
                    writer,
                });
            }
            None => {}
        }
    }

    /// Invalidates a key that was read, by the hash of the whole key.
    pub fn invalidate_hash(&mut self, hash: u64, writer: i32) {
        if let Some(&place) = self.places.get(&hash) {
            self.invalidate_at(place, writer);
        }
    }

    /// Invalidates the keys of a record that were read. O(keys).
    pub fn invalidate_record(&mut self, record: Record<'_>) {
        for place in (0..self.entries.len()).rev() {
            if record.has(&self.entries[place].key) {
                self.invalidate_at(place as u32, NO_WRITER);
            }
        }
    }

    /// Invalidates random keys while there are too many.
    fn trim(&mut self, bytes_max: usize, random: &mut Random) {
        let is_full = |readers: &Self| {
            let keys_max = readers.wanted.keys_max;
            readers.entries.len() > keys_max
                || readers.count > keys_max.saturating_mul(limits::READERS_PER_KEY)
                || readers.bytes > bytes_max
        };
        while !self.entries.is_empty() && is_full(self) {
            self.invalidate_at(random.below(self.entries.len()) as u32, NO_WRITER);
        }
    }
}

/// The approximate bytes of an entry beside its key and readers.
const ENTRY_BYTES: usize = size_of::<TrackedKey>() + 24;
/// Bytes of a deadline in a tree whose nodes are half full.
const EXPIRING_BYTES: usize = 2 * size_of::<Expiring>();
const EXPIRED_PER_TICK: usize = 256;
/// The writer of an invalidation that no client has caused.
pub(super) const NO_WRITER: i32 = -1;
