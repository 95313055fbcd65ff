//! Collects the journal entries of one turn, and converts them to log records.
//!
//! An entry names a key and its new version; the value is read from memory at the end of the turn. An entry whose version
//! is no longer the key's is skipped, because a later one follows. So a value is copied once a turn, however often it is
//! written. A short item without marks is copied into its entry instead: by the end of a long turn, or on the owner's CPU after
//! a borrower's write, its index line and its record are not in the cache.
//!
//! Lives here: the hooks that the write paths call, and `drain_journal`. Not here: copies of structures (`structures`).

use super::chains::Chains;
use super::{Noted, Part, is_planted};
use crate::call::Kind;
use crate::command::{Replica, Typing, Value};
use crate::engine::store::index::Slot;
use crate::engine::store::item::Record;
use crate::engine::store::segment::Location;
use crate::engine::store::splice::has_meta_marks;
use crate::engine::{Engine, FenceId};
use crate::key::{Encoding, Key};
use crate::time::{Expiry, Timestamp};
use crate::version::Version;

/// Changes that are not in the log yet.
#[derive(Default)]
pub(crate) struct Entries {
    list: Vec<Entry>,
    /// The key and the value of each entry, concatenated.
    bytes: Vec<u8>,
    /// The approximate length of their records.
    pub(super) record_bytes: usize,
    /// Recovery has evicted more keys than are listed.
    pub is_incomplete: bool,
    /// The chains of the log that recovery has read, for the journal that continues that log.
    pub(super) chains: Option<Box<Chains>>,
}

struct Entry {
    what: What,
    /// Hash of the key in the index.
    hash: u64,
    version: Version,
    key_bytes: usize,
    value_bytes: usize,
}

#[derive(Clone, Copy)]
pub(super) enum What {
    /// The key got the version; with none, it was removed.
    Key,
    /// The key got an item without marks, whose value is in the entry.
    Copied(Copied),
    /// Valid only while the key has the structure of this copy.
    Structure(Version, Step),
    /// The value holds the patches of a string since `base`. Valid only while the string builds on this copy.
    Patches {
        copy: Version,
        base: Version,
    },
    /// The value is the key of a deleted record's tombstone: see `replication::record_tombstones`.
    Cover,
    Fence,
    PlannedFlush,
    PartitionFence(FenceId),
    Ring,
    Unsaved,
}

/// The fields of an item whose value is in its entry.
#[derive(Clone, Copy)]
pub(super) struct Copied {
    pub client_flags: u32,
    pub expiry: Expiry,
    pub typing: Typing,
}

impl Copied {
    /// `None` for a record that must be read at the end of the turn.
    #[inline(always)]
    pub fn of(record: Record<'_>) -> Option<Self> {
        let (typing, has_marks) = (record.typing(), record.is_tombstone() || has_meta_marks(record));
        // A purge of expired fields changes a hash without an entry.
        let is_copied = !has_marks && !record.is_extended() && typing.kind != Kind::EXPIRING_HASH;
        is_copied.then(|| Self { client_flags: record.client_flags(), expiry: record.expiry(), typing })
    }
}

/// A record of a structure whose bytes are in the entry.
#[derive(Clone, Copy)]
pub(super) enum Step {
    Begin,
    Part(Part),
    Packed,
    /// The changes since a version.
    Change(Version),
}

impl Entries {
    #[inline]
    pub(super) fn push(&mut self, what: What, (key, hash): (&[u8], u64), version: Version, value: &[u8]) {
        self.list.push(Entry { what, hash, version, key_bytes: key.len(), value_bytes: value.len() });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.record_bytes += size_of::<Entry>() + key.len() + value.len();
    }

    #[inline]
    pub(super) fn ends_with(&self, hash: u64) -> bool {
        self.list.last().is_some_and(|last| last.hash == hash)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn names(&self, hash: u64) -> bool {
        self.list.iter().any(|entry| entry.hash == hash)
    }

    fn clear(&mut self) {
        self.list.clear();
        self.list.shrink_to(KEPT_BYTES_MAX / size_of::<Entry>());
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES_MAX);
        self.record_bytes = 0;
    }
}

impl Engine {
    /// Logs opaque bytes of the cluster layer, in order with the items. Does nothing without a log.
    pub fn journal_ring_note(&mut self, bytes: &[u8]) {
        self.journal.enter_keyless(What::Ring, Version::NONE, bytes);
    }

    /// Logs the opaque bytes of an unsaved upstream write. `is_awaited`: the reply of the running command waits for them.
    pub(in crate::engine) fn journal_unsaved_note(&mut self, bytes: &[u8], is_awaited: bool) {
        let shown = self.journal.shown;
        self.journal.enter_keyless(What::Unsaved, Version::NONE, bytes);
        if !is_awaited {
            self.journal.shown = shown;
        }
    }

    /// Reports a written record to the near caches and the journal.
    #[inline(always)]
    pub(in crate::engine) fn note_record(&mut self, location: Location, hash: u64) {
        self.tell_readers(location);
        self.journal.changes_count += 1;
        if self.journal.is_on {
            self.enter_record(location, hash);
        }
    }

    #[inline(never)]
    fn enter_record(&mut self, location: Location, hash: u64) {
        if self.journal.unlogged_hash == Some(hash) {
            return;
        }
        if self.deltas.announced.is_some() && self.enter_patches(location, hash, self.log.record(location).version()) {
            return;
        }
        let record = self.log.record(location);
        match Copied::of(record) {
            Some(copied) => self.journal.enter_value((record.key(), hash), record.version(), record.value(), copied),
            None => self.journal.enter_key(record.key(), hash, record.version(), self.logged_bytes(record)),
        }
    }

    /// Reports that a record is about to be deleted.
    #[inline]
    pub(in crate::engine) fn note_removal(&mut self, location: Location, hash: u64) {
        self.tell_readers(location);
        self.journal.changes_count += 1;
        if self.journal.is_on {
            self.journal.enter_key(self.log.record(location).key(), hash, Version::NONE, 0);
        }
    }

    /// Reports that a record is about to be evicted.
    #[inline]
    pub(in crate::engine) fn note_loss(&mut self, location: Location) {
        self.tell_readers(location);
        if (self.journal.is_on | self.journal.is_loading) && !is_planted!(self, EvictionUnlogged) {
            let hash = self.hash_at(location);
            self.journal.enter_loss(self.log.record(location).key(), hash);
        }
    }

    /// Reports that a record has expired. A replay keeps a structure or a chain past its expiry, which a later change may move,
    /// until an entry says that it is gone.
    pub(in crate::engine) fn note_expiry(&mut self, location: Location, hash: u64) {
        self.tell_readers(location);
        let has_chain = |record: Record<'_>| self.journal.chains.copy_of(record.key(), record.version()).is_some();
        let has_base = |record: Record<'_>| has_chain(record) || self.is_buffered_collection(record);
        if self.journal.is_on && (self.log.is_large(location) || has_base(self.log.record(location))) {
            // The entry has the record's version, for the tombstone that may replace it.
            let (record, shown) = (self.log.record(location), self.journal.shown);
            self.journal.enter_key(record.key(), hash, record.version(), 0);
            self.journal.shown = shown;
        }
    }

    pub(in crate::engine) fn note_cover(&mut self, key: &[u8], version: Version) {
        self.journal.changes_count += 1;
        self.journal.enter_keyless(What::Cover, version, key);
    }

    pub(in crate::engine) fn note_fence(&mut self) {
        self.journal.changes_count += 1;
        self.journal.enter_keyless(What::Fence, self.fence, &[]);
        self.note_planned_flush();
        self.journal.flushed = self.journal.position;
    }

    pub(in crate::engine) fn note_planned_flush(&mut self) {
        self.journal.enter_keyless(What::PlannedFlush, Version::NONE, &[]);
    }

    pub(in crate::engine) fn note_partition_fence(&mut self, id: FenceId, version: Version) {
        let shown = self.journal.shown;
        self.journal.enter_keyless(What::PartitionFence(id), version, &[]);
        self.journal.shown = shown;
    }

    /// Passes the records of all entries to `put`, in order. Returns the number of entries.
    #[inline]
    pub(crate) fn drain_journal(&mut self, now: Timestamp, mut put: impl FnMut(Noted<'_>)) -> usize {
        self.advance(now);
        let count = self.journal.entries.list.len();
        if count == 0 {
            return 0;
        }
        let mut entries = std::mem::take(&mut self.journal.entries);
        self.journal.overrun_bytes = if self.waits_for_disk() { self.journal.overrun_bytes + entries.record_bytes } else { 0 };
        let mut rest = &entries.bytes[..];
        for entry in &entries.list {
            let (key, value);
            (key, rest) = rest.split_at(entry.key_bytes);
            (value, rest) = rest.split_at(entry.value_bytes);
            match entry.what {
                What::Copied(Copied { client_flags, expiry, typing }) => {
                    let replica = Replica::string(unhashed(key), Value::Bytes(value), client_flags, entry.version, expiry);
                    put(Noted::Item(Replica { typing, ..replica }, 0));
                }
                What::Key => self.drain_key(entry, key, &mut put),
                What::Structure(copy, step) => self.step_of(entry, (copy, step), key, value).into_iter().for_each(&mut put),
                What::Patches { copy, base } => self.patches_of(entry, copy, key, value).into_iter().for_each(|replica| {
                    put(Noted::Change { replica, base });
                }),
                What::Cover => put(Noted::Cover(value, entry.version)),
                What::Fence => put(Noted::Fence(entry.version)),
                What::PlannedFlush => put(Noted::PlannedFlush(self.planned)),
                What::PartitionFence(id) => put(Noted::PartitionFence(id, entry.version)),
                What::Ring => put(Noted::Ring(value)),
                What::Unsaved => put(Noted::Unsaved(value)),
            }
        }
        entries.clear();
        self.journal.entries = entries;
        count
    }

    #[inline(always)]
    fn drain_key(&mut self, entry: &Entry, key: &[u8], put: &mut impl FnMut(Noted<'_>)) {
        let Some(slot) = self.slot_of(key, entry.hash) else { return put(Noted::Dropped(unhashed(key))) };
        let record = self.log.record(slot.location());
        if record.version() != entry.version {
            if self.journal.chains.copy_of(key, record.version()) != Some(entry.version) {
                return;
            }
            // It was patched in the same turn, and memory no longer has the copy that the patches build on.
            let is_renewable = self.journal.chains.is_renewable(key, record.version());
            self.journal.chains.begin(key, record.version(), is_renewable);
        }
        match record.is_extended().then(|| self.log.copy_name(slot.location())).flatten() {
            None => self.log_record(record, unhashed(key), 0, put),
            Some(Version::NONE) => self.log_structure(slot.location(), put),
            Some(_) => {}
        }
    }

    /// Writes an item that has no structure to the log.
    #[inline(always)]
    pub(super) fn log_record(&self, record: Record<'_>, key: Key<'_>, uses: u8, mut put: impl FnMut(Noted<'_>)) {
        if self.journal.chains.is_renewable(key.bytes, record.version()) {
            put(Noted::Renewable(record.version()));
        }
        self.save_record(record, key, uses, put);
    }

    /// Builds the record of one step of a structure. A turn is atomic, so each step may carry the expiry that the structure
    /// has at the end of the turn.
    fn step_of<'e>(
        &'e self,
        entry: &Entry,
        (copy, step): (Version, Step),
        key: &'e [u8],
        value: &'e [u8],
    ) -> Option<Noted<'e>> {
        let location = self.slot_of(key, entry.hash)?.location();
        let replica = Replica { value: Value::Bytes(value), version: entry.version, ..self.replica_at(location) };
        (self.log.copy_name(location)? == copy).then_some(match step {
            Step::Begin => Noted::Begin { key, copy },
            Step::Part(part) => Noted::Part(replica, part),
            Step::Packed => Noted::Item(replica, 0),
            Step::Change(base) => Noted::Change { replica, base },
        })
    }

    /// Builds the record of a string's patches. `None` if the string has since been logged whole or removed.
    fn patches_of<'e>(&'e self, entry: &Entry, copy: Version, key: &[u8], value: &'e [u8]) -> Option<Replica<'e>> {
        let present = self.replica_at(self.slot_of(key, entry.hash)?.location());
        let counts = !present.tombstone && self.journal.chains.copy_of(key, present.version) == Some(copy);
        counts.then_some(Replica { value: Value::Bytes(value), version: entry.version, ..present })
    }

    /// The slot of a key, readable or not. Changes nothing.
    #[inline(always)]
    pub(in crate::engine) fn slot_of(&self, key: &[u8], hash: u64) -> Option<Slot> {
        self.index.find(hash, |location| self.log.record(location).key() == key).map(|place| self.index.slot(place))
    }

    #[inline]
    pub(in crate::engine) fn replica_at(&self, location: Location) -> Replica<'_> {
        let record = self.log.record(location);
        self.replica(record, unhashed(record.key()))
    }
}

/// Makes a key without its hash, which a log record does not store.
#[inline(always)]
pub(super) fn unhashed(bytes: &[u8]) -> Key<'_> {
    Key { bytes, hash: 0, encoding: Encoding::Plain, has_hash_tag: false }
}

/// Memory that each of the two lists keeps for the next turn, in bytes.
const KEPT_BYTES_MAX: usize = 1 << 20;
