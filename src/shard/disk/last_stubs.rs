//! Finds the stubs that a start would load from a log, without an engine.
//!
//! The region of any other stub may have been reused, so its value is neither needed nor a sign of damage.
//!
//! Lives here: the records that outdate a stub. Not here: reading the values (`node::flash::values`).

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::loader::key_of;
use super::records::{BEGIN, COVER, UNSAVED};
use crate::call::databases::records;
use crate::disk::Record;
use crate::version::Version;

/// The flushes and the deletes of records in one log. They remove items without naming their keys.
#[derive(Default)]
struct Removals {
    fence: Version,
    /// By database id, and then by the record's name.
    covers: HashMap<u8, HashMap<Box<[u8]>, Version>>,
}

impl Removals {
    /// Takes the next record of the log.
    fn take(&mut self, record: &Record<'_>) {
        let (key, version) = match *record {
            Record::Fence(version) => return self.fence = self.fence.max(version),
            Record::Note { topic: COVER, version, bytes } => (bytes, version),
            Record::Item { replica, .. } if replica.tombstone => (replica.key.bytes, replica.version),
            _ => return,
        };
        if let Some(records::Record { place, name }) = records::Record::of_tombstone(key) {
            let cover = self.covers.entry(place).or_default().entry(name.into()).or_default();
            *cover = version.max(*cover);
        }
    }

    /// Whether this version of a stored key is removed.
    fn has(&self, key: &[u8], version: Version) -> bool {
        let cover = records::Record::of_tagged(key).and_then(|record| self.covers.get(&record.place)?.get(record.name));
        version < self.fence || cover.is_some_and(|cover| version < *cover)
    }
}

/// The keys of one log whose last state is a stub.
pub(crate) struct LastStubs {
    seed: u64,
    /// The index of that stub among the log's records, by a hash of the key.
    indexes: HashMap<[u8; 16], u64, ahash::RandomState>,
    removals: Removals,
}

/// The use of a log's record in a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Copied,
    /// A stub, whose value takes its place.
    Resolved,
    Omitted,
}

impl LastStubs {
    /// Clients must not know `seed`.
    pub fn new(seed: u64) -> Self {
        Self { seed, indexes: HashMap::default(), removals: Removals::default() }
    }

    /// Takes the next record of the log.
    pub fn take(&mut self, index: u64, record: &Record<'_>) {
        self.removals.take(record);
        match record {
            Record::Stub { replica, .. } => _ = self.indexes.insert(self.hash(replica.key.bytes), index),
            Record::Item { replica, .. } | Record::Part { replica, is_last: true, .. } => {
                self.indexes.remove(&self.hash(replica.key.bytes));
            }
            Record::Dropped { key, .. } => _ = self.indexes.remove(&self.hash(key.bytes)),
            _ => {}
        }
    }

    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    /// The role of a record, once all were taken. No copied record of a key precedes its stub, so the values may be written first.
    pub fn role(&self, index: u64, record: &Record<'_>) -> Role {
        let key = match *record {
            Record::Note { topic: UNSAVED, .. } => return Role::Omitted,
            Record::Note { topic: BEGIN, bytes, .. } => Some(bytes),
            _ => key_of(record).map(|key| key.bytes),
        };
        let last = key.and_then(|key| self.indexes.get(&self.hash(key))).copied();
        match record {
            Record::Stub { replica, .. } if last == Some(index) && !self.removals.has(replica.key.bytes, replica.version) => {
                Role::Resolved
            }
            Record::Stub { .. } => Role::Omitted,
            _ if last.is_some_and(|last| index < last) => Role::Omitted,
            _ => Role::Copied,
        }
    }

    fn hash(&self, key: &[u8]) -> [u8; 16] {
        xxh3_128_with_seed(key, self.seed).to_le_bytes()
    }
}
