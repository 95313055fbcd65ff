//! Range tombstones (*covers*) for `RECORD DEL`: one version hides all older keys of a hash tag, until a crawl has removed them.
//!
//! ```text
//!   RECORD DEL R, or its tombstone from another node, with the version v
//!      +-- the key R is deleted at once
//!      +-- cover:      | R -> v |    a key of the tag {R} below v does not exist; the cover ends with the next whole crawl
//!      +-- tombstone   in a ring: an ordinary one under a key of its own, so replication, hints and transfers carry it. It
//!                      refuses replicas of the tag's keys below v, and leaves a fence like any other
//! ```
//!
//! A cover does not depend on its tombstone, which may be evicted at once. The log has each cover as a note, and no covered
//! item is ever written after that note, or into a snapshot. So a replay in order hides the same keys, and cleaning may drop
//! the note when it reaches it.
//!
//! Lives here: the table, its limit, and the pace of its crawls. Not here: the keys of a record (`call::databases::records`), the
//! crawl (`eviction::crawler`), the ring's part (`cluster::coordinator::records`).
//! After the range tombstones of Cassandra and RocksDB.

use std::collections::HashMap;

use arrayvec::ArrayVec;

use crate::call::databases::records::Record;
use crate::call::{Fault, losers};
use crate::command::{Replica, Value};
use crate::engine::commands::memcached::{Found, Refusal};
use crate::engine::eviction::crawler::TICK_LINES;
use crate::engine::store::item;
use crate::engine::store::write::{Source, Write};
use crate::engine::{Engine, Merge};
use crate::key::{Key, KeyScratch};
use crate::limits::KEY_BYTES_MAX;
use crate::time::Timestamp;
use crate::version::Version;

/// The deleted records of one shard whose keys may still be in memory.
#[derive(Default)]
pub(in crate::engine) struct Covers {
    /// An upper bound of the versions of the current covers; none while there is no cover.
    newest: Version,
    /// The greatest version of all covers that there ever were, and so of their tombstones.
    newest_ever: Version,
    /// The covers from before the running crawl, which ends them.
    crawled: Table,
    waiting: Table,
    deleted_count: u64,
    /// Removed items that the cluster layer checks for conflicts while it remembers a split; and the number
    /// that did not fit the list.
    covered: Option<Vec<Covered>>,
    missed_count: u64,
    /// The bytes that further values in `covered` may take.
    room_bytes: usize,
    #[cfg(feature = "planted_faults")]
    mistake: Option<CoverMistake>,
}

/// An item that this node may have written, and that the delete of its record has removed, or has left because the item is newer.
pub(crate) struct Covered {
    pub key: Box<[u8]>,
    pub version: Version,
    pub deleted_at: Version,
    /// Its bytes as a loser, if they had room.
    pub loser: Option<Vec<u8>>,
}

#[derive(Default)]
struct Table {
    /// By the database's id (its place), followed by the record's name.
    versions: HashMap<Box<[u8]>, Version, ahash::RandomState>,
    /// The memory of these covers, which is charged to the arena.
    bytes: usize,
}

/// Faults that a test injects, to check that an invariant catches them.
#[cfg(feature = "planted_faults")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CoverMistake {
    NotMerged,
    LateCopiesTaken,
    EndedEarly,
    LaterWritesHidden,
}

/// Whether the covers have this injected fault. Always false without the feature `planted_faults`.
macro_rules! planted {
    ($covers:expr, $mistake:ident) => {{
        #[cfg(feature = "planted_faults")]
        let is_planted = $covers.mistake == Some(CoverMistake::$mistake);
        #[cfg(not(feature = "planted_faults"))]
        let is_planted = false;
        is_planted
    }};
}

impl Covers {
    /// The version below which the keys of a record are covered; none if they are not.
    fn version_of(&self, record: Record<'_>) -> Version {
        let id = id_of(record);
        self.waiting.versions.get(&*id).max(self.crawled.versions.get(&*id)).copied().unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        self.crawled.bytes + self.waiting.bytes
    }

    /// Assigns the waiting covers to a crawl that begins at the first line of the index.
    pub fn begin_crawl(&mut self) {
        if self.crawled.versions.is_empty() {
            return std::mem::swap(&mut self.crawled, &mut self.waiting);
        }
        let Table { versions, bytes } = std::mem::take(&mut self.waiting);
        self.crawled.versions.extend(versions);
        self.crawled.bytes += bytes;
    }
}

/// Methods for reads.
impl Engine {
    /// Whether a cover hides this stored item. An item that is newer than all covers costs one comparison.
    #[inline(always)]
    pub(in crate::engine) fn is_covered(&self, item: item::Record<'_>) -> bool {
        item.version() < self.covers.newest && self.has_cover(item.key(), item.version())
    }

    /// Whether a flush or a cover hides this stored item.
    #[inline(always)]
    pub(in crate::engine) fn is_flushed_or_covered(&self, item: item::Record<'_>) -> bool {
        item.version() < self.fence || self.is_covered(item)
    }

    #[cold]
    fn has_cover(&self, key: &[u8], version: Version) -> bool {
        Record::of_tagged(key).is_some_and(|record| version < self.covers.version_of(record))
    }

    /// The version from which on an item of this key is neither flushed nor covered.
    #[inline(always)]
    pub(in crate::engine) fn floor_of(&self, key: &Key<'_>) -> Version {
        if key.has_hash_tag { self.tagged_fence() } else { self.fence }
    }

    /// The version from which on no item with a hash tag is flushed or covered.
    #[inline(always)]
    pub(in crate::engine) fn tagged_fence(&self) -> Version {
        self.fence.max(self.covers.newest)
    }

    /// The version of the last delete of the record that a key belongs to, as long as this core knows of it.
    pub(crate) fn record_deleted_at(&self, key: &Key<'_>) -> Version {
        let record = self.covers.newest_ever.is_some().then(|| Record::of_key(key.bytes)).flatten();
        record.map_or(Version::NONE, |record| self.deleted_at(record, key.hash))
    }

    /// The version of a record's last delete. None unless its tombstone has this routing hash: in most databases
    /// the key `R` has another one.
    fn deleted_at(&self, record: Record<'_>, hash: u64) -> Version {
        let mut buffer = KeyScratch::new();
        let key = record.tombstone(&mut buffer);
        if key.hash != hash {
            return Version::NONE;
        }
        self.covers.version_of(record).max(self.stored_version(&key))
    }

    fn stored_version(&self, key: &Key<'_>) -> Version {
        let place = self.index.find(self.index.hash(key), |location| self.log.record(location).key() == key.bytes);
        place.map_or(Version::NONE, |place| self.log.record(self.index.slot(place).location()).version())
    }

    /// Rejects a replica whose record was deleted after the replica was written.
    #[inline]
    pub(super) fn refuses_covered(&self, incoming: &Replica<'_>) -> Option<Merge> {
        if incoming.version >= self.covers.newest_ever || planted!(self.covers, LateCopiesTaken) {
            return None;
        }
        let version = self.deleted_at(Record::of_tagged(incoming.key.bytes)?, incoming.key.hash);
        (incoming.version < version).then_some(Merge::Kept { version })
    }

    /// Counts the records that this core has deleted since the start, for clients or other nodes, and those whose
    /// keys may still take memory.
    pub(crate) fn deleted_records(&self) -> (u64, u64) {
        (self.covers.deleted_count, (self.covers.crawled.versions.len() + self.covers.waiting.versions.len()) as u64)
    }
}

/// Deletes.
impl Engine {
    /// Deletes a record. O(1).
    ///
    /// # Errors
    /// The table is full, a key of the database is locked (lent), or there is no memory for the tombstone.
    /// Nothing has changed then.
    pub(in crate::engine) fn delete_record(&mut self, record: Record<'_>, now: Timestamp) -> Result<(), Fault> {
        // The holder of a lock would write back what it read before the delete.
        if self.covers.bytes() >= self.covers_bytes_max() || self.lent.has_loans_in(record.place) {
            return Err(Fault::Busy);
        }
        // A dropped tombstone is sent with the version before its own, and the key `R` gets that version too. No
        // item may have either version.
        let version = self.next_version(now);
        self.observe(Version::from_bits(version.bits() + VERSIONS_GAP));
        let version = self.new_version(now);
        if self.options.replication.is_some() {
            self.put_tombstone(&record.tombstone(&mut KeyScratch::new()), version, now).map_err(Refusal::fault)?;
        }
        self.remove_record(record, version, now);
        self.written = Some(version);
        Ok(())
    }

    /// Merges the tombstone of a record from another node. No partition's fence refuses it, because the keys that it
    /// covers may be here. It is never reported as beaten by a newer version, because its sender would then delete again
    /// the keys that were written since.
    #[cold]
    pub(super) fn merge_record(&mut self, record: Record<'_>, incoming: &Replica<'_>, now: Timestamp) -> Merge {
        let version = incoming.version;
        if self.refuses(version).is_some() || version <= self.deleted_at(record, incoming.key.hash) {
            return Merge::Kept { version };
        }
        if self.covers.bytes() >= self.covers_bytes_max() || !self.takes_copies() {
            return Merge::Busy;
        }
        self.observe(version);
        self.leave_tombstone(&incoming.key, version, now);
        if !planted!(self.covers, NotMerged) {
            self.remove_record(record, version, now);
        }
        Merge::Taken
    }

    /// Restores a cover that recovery has read from disk, as a note or a tombstone. Recovery cannot wait, so it
    /// empties a full table at once.
    pub(crate) fn restore_cover(&mut self, key: &[u8], version: Version) {
        let Some(record) = Record::of_tombstone(key).filter(|_| Self::is_possible(version)) else { return };
        if self.covers.bytes() >= self.covers_bytes_max() {
            self.begin_crawl(self.now, TICK_LINES);
            while self.continue_crawl(self.now) {}
        }
        self.observe(version);
        self.cover(record, version);
    }

    fn remove_record(&mut self, record: Record<'_>, version: Version, now: Timestamp) {
        let (mut buffer, mut named) = (KeyScratch::new(), KeyScratch::new());
        let tombstone = record.tombstone(&mut buffer);
        self.note_cover(tombstone.bytes, version);
        self.cover(record, version);
        self.covers.deleted_count += 1;
        self.overtake_loads_of(tombstone.hash);
        self.listeners.invalidate_record(record);
        if self.near.is_on() {
            self.tell_readers_of(tombstone.hash, 0..=u64::MAX);
        }
        let Some(key) = Key::stored_name(record.name, record.place, &mut named).filter(|key| key.hash == tombstone.hash) else {
            return;
        };
        let hash = self.index.hash(&key);
        if let Some((place, location)) = self.locate(hash, key.bytes, now.seconds()) {
            if self.log.record(location).version() >= version {
                return;
            }
            self.remove_covered(Found { place, location }, hash);
        }
        if self.options.replication.is_some() {
            // This tombstone gets the previous version: a node that lacks the record's tombstone would
            // otherwise mistake this one for it.
            self.leave_tombstone(&key, version.previous(), now);
        }
    }

    fn cover(&mut self, record: Record<'_>, version: Version) {
        self.close_gate();
        let (covers, id) = (&mut self.covers, id_of(record));
        let version =
            if planted!(covers, LaterWritesHidden) { Version::from_bits(version.bits() + (1 << 24)) } else { version };
        (covers.newest, covers.newest_ever) = (covers.newest.max(version), covers.newest_ever.max(version));
        match covers.waiting.versions.get_mut(&*id) {
            Some(before) => *before = version.max(*before),
            None => {
                covers.waiting.versions.insert(id[..].into(), version);
                covers.waiting.bytes += ENTRY_BYTES + id.len();
                self.arena.charge_used(ENTRY_BYTES + id.len());
            }
        }
        // The key counts now include keys that nobody can read.
        (self.counts.earliest_s, self.counts.earliest_crawled_s) = (0, 0);
    }

    /// Writes a tombstone for a key that has no item. A delete must work on a full node, so it may exceed the memory limit.
    fn put_tombstone(&mut self, key: &Key<'_>, version: Version, now: Timestamp) -> Result<Version, Refusal> {
        let expiry = self.tombstone(*key, version, now).expiry;
        let mut write = Write::new(key.bytes, self.index.hash(key), None, Source::New(Value::EMPTY));
        (write.tombstone, write.expiry, write.version) = (true, expiry, Some(version));
        self.put_overdrawing(&write, now)
    }

    /// Writes an absent key, with an overdraft if nothing else helps.
    pub(in crate::engine) fn put_overdrawing(&mut self, write: &Write<'_>, now: Timestamp) -> Result<Version, Refusal> {
        match self.put_absent(write, now) {
            Err(_) if self.arena.excess_bytes() < self.overdraft_bytes_max() => {
                self.overdraw(|engine| engine.put_absent(write, now))
            }
            result => result,
        }
    }

    /// Writes a tombstone, or raises the partition's fence if that fails.
    fn leave_tombstone(&mut self, key: &Key<'_>, version: Version, now: Timestamp) {
        if self.put_tombstone(key, version, now).is_err() {
            self.raise_fence_at(self.fence_for(key), version);
        }
    }

    /// Removes an item or tombstone of a deleted record. The removal is logged, so that a release without
    /// covers does not load the item.
    #[cold]
    pub(in crate::engine) fn remove_covered(&mut self, found: Found, hash: u64) {
        if self.listeners.is_active() {
            self.tell_gone(found.location, b'g', "del");
        }
        let item = self.log.record(found.location);
        let is_listed = self.covers.covered.is_some() && !item.is_tombstone() && self.may_have_given(item.version());
        if let Some(stub) = item.stub().filter(|stub| is_listed && stub.value_bytes as usize <= self.covers.room_bytes) {
            self.read_blocking(stub);
        }
        let item = self.log.record(found.location);
        self.forgotten = self.forgotten.max(item.version());
        if is_listed {
            let deleted_at = Record::of_key(item.key()).map_or(Version::NONE, |record| self.covers.version_of(record));
            let bytes_max = self.covers.room_bytes.min(self.options.item_bytes_max as usize);
            let loser = (bytes_max > 0).then(|| losers::encode(&self.replica(item, Key::new(item.key())), bytes_max)).flatten();
            self.covers.room_bytes -= loser.as_ref().map_or(0, Vec::len);
            self.list_covered(Covered { key: item.key().into(), version: item.version(), deleted_at, loser });
        }
        self.remove(found, hash);
    }

    /// The delete that a crawl is carrying out, if the cluster layer must check this live item of its record for a conflict.
    #[inline]
    pub(in crate::engine) fn outlived_delete(&self, item: item::Record<'_>) -> Option<Covered> {
        if self.covers.covered.is_none() || self.covers.crawled.versions.is_empty() || !self.may_have_given(item.version()) {
            return None;
        }
        let record = Record::of_key(item.key())?;
        let deleted_at = *self.covers.crawled.versions.get(&*id_of(record))?;
        let is_in_record = self.deleted_at(record, Key::new(item.key()).hash) == deleted_at;
        is_in_record.then(|| Covered { key: item.key().into(), version: item.version(), deleted_at, loser: None })
    }

    pub(in crate::engine) fn list_covered(&mut self, item: Covered) {
        match self.covers.covered.as_mut().filter(|covered| covered.len() < COVERED_MAX) {
            Some(covered) => covered.push(item),
            None => self.covers.missed_count += 1,
        }
    }

    /// Takes the items that record deletes have removed or left since the last call, and the number of unlisted ones. With
    /// `goes_on`, further ones are listed, with up to `value_bytes_max` of their values.
    pub(crate) fn take_covered(&mut self, goes_on: bool, value_bytes_max: usize) -> (Vec<Covered>, u64) {
        self.covers.room_bytes = value_bytes_max;
        let covered = std::mem::replace(&mut self.covers.covered, goes_on.then(Vec::new));
        (covered.unwrap_or_default(), std::mem::take(&mut self.covers.missed_count))
    }

    fn covers_bytes_max(&self) -> usize {
        (self.limit_share_bytes() / COVERS_PART).clamp(1, COVERS_BYTES_MAX)
    }
}

/// The sweep.
impl Engine {
    /// Starts a crawl for the covers when one is due, and hurries it while the table fills. Returns whether one is under way.
    #[inline]
    pub(in crate::engine) fn sweep_covers(&mut self, now: Timestamp) -> bool {
        self.covers.newest.is_some() && self.pace_covers(now)
    }

    #[cold]
    fn pace_covers(&mut self, now: Timestamp) -> bool {
        // A log that is being loaded contains most removals itself.
        if self.is_loading() {
            return false;
        }
        if planted!(self.covers, EndedEarly) {
            self.covers.begin_crawl();
            self.end_crawled_covers();
            return false;
        }
        // Clients that track by prefix get a key's invalidation only when the key is removed.
        let is_urgent = 2 * self.covers.bytes() >= self.covers_bytes_max() || self.listeners.tracked_counts()[2] > 0;
        if !self.crawl.is_under_way() && (is_urgent || self.has_crawl_paused(now)) {
            self.begin_crawl(now, TICK_LINES);
        } else if is_urgent {
            _ = (0..URGENT_STEPS).all(|_| self.continue_crawl(now));
        }
        self.crawl.is_under_way()
    }

    /// Drops the covers of a crawl that has reached the end of the index.
    pub(in crate::engine) fn end_crawled_covers(&mut self) {
        self.arena.discharge(std::mem::take(&mut self.covers.crawled).bytes);
        if self.covers.waiting.versions.is_empty() {
            self.covers.newest = Version::NONE;
        }
    }

    /// Injects this fault from now on.
    #[cfg(feature = "planted_faults")]
    pub(crate) fn plant_in_covers(&mut self, mistake: CoverMistake) {
        self.covers.mistake = Some(mistake);
    }
}

fn id_of(record: Record<'_>) -> ArrayVec<u8, { KEY_BYTES_MAX + 1 }> {
    let mut id = ArrayVec::new();
    id.push(record.place);
    // The name of a record fits.
    _ = id.try_extend_from_slice(record.name);
    id
}

/// Most memory of the covers of one core, in bytes: some 50,000 with short names.
const COVERS_BYTES_MAX: usize = 4 << 20;
/// The covers also take at most 1 / `COVERS_PART` of the core's share of the memory.
const COVERS_PART: usize = 16;
/// The approximate bytes of a cover beside its name.
const ENTRY_BYTES: usize = 64;
/// Further steps of a crawl in a tick while the table is more than half full.
const URGENT_STEPS: usize = 7;
/// The most removed items that wait for the cluster layer's next tick.
const COVERED_MAX: usize = 4096;
/// Versions that stay unused before a record's delete.
const VERSIONS_GAP: u64 = 16;
