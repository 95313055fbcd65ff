//! Tracks the keys of one shard that near caches hold, and invalidates them on a write.
//!
//! ```text
//!   | routing hash | hash of the key | reader | ..      any change of a key removes its entries:
//!        reader of this process  -->  the key's counter rises, before the write is answered
//!        another node            -->  a `Change`, which the cluster sends there
//!
//!   Permit:  its lease has not ended  +  the key's counter has not risen  +  the item has not expired
//! ```
//!
//! The table is told of changes at the same places as the journal, so it misses no kind of change. The threads of an embedding
//! program only read counters and leases: a core never waits for them.
//!
//! Lives here: the table, permits. Not here: other nodes (`cluster::near_cache`), decoded objects (`embed::near_cache`).

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use crate::arena::{Charge, Purpose};
use crate::engine::Engine;
use crate::engine::store::segment::Location;
use crate::key::Key;
use crate::limits;
use crate::time::{Monotonic, Timestamp};

/// Invalidation counters for all near caches of a node. Keys share counters, so a write may cost another key a miss.
pub struct Forgets(Box<[AtomicU64]>);

impl Default for Forgets {
    fn default() -> Self {
        Self((0..COUNTERS_COUNT).map(|_| AtomicU64::new(0)).collect())
    }
}

impl fmt::Debug for Forgets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Forgets")
    }
}

impl Forgets {
    #[inline]
    fn counter(&self, key_hash: u64) -> &AtomicU64 {
        &self.0[key_hash as usize % COUNTERS_COUNT]
    }
}

/// The time until which one coordinator acknowledges no write without this node's confirmation. A lease that has ended is never
/// extended: a new one replaces it.
#[derive(Debug, Default)]
pub struct Lease(AtomicU64);

impl Lease {
    /// The end of the lease. `LONG_AGO` before the first grant, and after the lease was ended.
    #[inline]
    pub fn until(&self) -> Monotonic {
        Monotonic::from_ms(self.0.load(SeqCst))
    }

    pub(crate) fn extend(&self, until: Monotonic) {
        self.0.fetch_max(until.ms(), SeqCst);
    }

    pub(crate) fn end(&self) {
        self.0.store(0, SeqCst);
    }
}

/// The right to use a cached copy of a key that was read after the permit was requested.
#[derive(Clone, Debug)]
pub struct Permit {
    lease: Arc<Lease>,
    key_hash: u64,
    forgets_count: u64,
    expires_at: Monotonic,
}

/// The reason why a cached copy may not be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Void {
    /// The key has changed, or one that shares its counter.
    Forgotten,
    /// The item has expired.
    Expired,
    /// The coordinator's lease has ended.
    LeaseEnded,
}

impl Permit {
    /// Checks the copy for a read that begins at `at`.
    ///
    /// # Errors
    /// The reason why the key must be read again.
    #[inline]
    pub fn check(&self, forgets: &Forgets, at: Monotonic) -> Result<(), Void> {
        // The lease is checked first: a core counts a response's invalidations before it takes the lease that came with them.
        match () {
            () if at >= self.lease.until() => Err(Void::LeaseEnded),
            () if forgets.counter(self.key_hash).load(SeqCst) != self.forgets_count => Err(Void::Forgotten),
            () if at >= self.expires_at => Err(Void::Expired),
            () => Ok(()),
        }
    }

    /// Limits the permit to end at `at` at the latest.
    #[must_use]
    pub fn until(self, at: Monotonic) -> Self {
        Self { expires_at: self.expires_at.min(at), ..self }
    }

    /// An injected fault: makes the permit ignore the invalidations so far.
    #[cfg(feature = "planted_faults")]
    #[must_use]
    pub fn overlooking(self, forgets: &Forgets) -> Self {
        Self { forgets_count: forgets.counter(self.key_hash).load(SeqCst), ..self }
    }
}

/// Identifies a reader that caches a key: `OWN_READER`, or a number that the cluster layer assigns.
pub(crate) type ReaderId = u32;

/// This process.
pub(crate) const OWN_READER: ReaderId = 0;

/// This process as a subscriber, which caches nothing and only waits for a change. Greater numbers are subscribers on other nodes.
pub(crate) const OWN_SUBSCRIBER: ReaderId = 1 << 31;

/// A key that a reader must invalidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Change {
    pub hash: u64,
    pub key_hash: u64,
    pub reader: ReaderId,
}

/// The keys of one engine that have readers.
pub(in crate::engine) struct NearKeys {
    /// Ordered by routing hash, so that the keys of a tag are adjacent.
    keys: BTreeSet<Change>,
    charge: Charge,
    forgets: Option<Arc<Forgets>>,
    /// This process's lease for the keys of this core.
    own_lease: Option<Arc<Lease>>,
    /// The changes that the cluster layer has not taken yet: of single keys, or of all keys.
    changes: Vec<Change>,
    have_all_changed: bool,
}

impl Default for NearKeys {
    fn default() -> Self {
        Self {
            keys: BTreeSet::default(),
            charge: Charge::new(Purpose::Tracking),
            forgets: None,
            own_lease: None,
            changes: Vec::default(),
            have_all_changed: false,
        }
    }
}

impl NearKeys {
    #[inline(always)]
    pub fn is_on(&self) -> bool {
        !self.keys.is_empty()
    }
}

impl Drop for NearKeys {
    fn drop(&mut self) {
        self.own_lease.iter().for_each(|lease| lease.end());
    }
}

/// Methods for the reader's side.
impl Engine {
    /// Counts invalidations in `forgets` from now on.
    pub fn share_forgets(&mut self, forgets: &Arc<Forgets>) {
        self.near.forgets.get_or_insert_with(|| forgets.clone());
    }

    /// Makes a permit under this lease. The next invalidation of the key ends it.
    pub(crate) fn permit(&self, lease: Arc<Lease>, key_hash: u64) -> Permit {
        let forgets_count = self.near.forgets.as_ref().map_or(0, |forgets| forgets.counter(key_hash).load(SeqCst));
        Permit { lease, key_hash, forgets_count, expires_at: Monotonic::NEVER }
    }

    /// Registers this process as a reader of a key of this core. On a standalone node the lease has no end; in a ring the cluster
    /// layer extends it. `None` if the key may not be cached.
    pub(crate) fn watch_own(&mut self, key: &Key<'_>, now: Timestamp, at: Monotonic) -> Option<Permit> {
        let life_ms = self.add_reader(key, OWN_READER, now);
        self.note_life_of_read(key.whole_hash(), life_ms, now);
        let lease = self.near.own_lease.get_or_insert_default().clone();
        if self.options.replication.is_none() {
            lease.extend(Monotonic::NEVER);
        }
        (life_ms > 0).then(|| self.permit(lease, key.whole_hash()).until(at + life_ms))
    }

    /// Has the clients that track a key told at the end of the life that `add_reader` has returned for it, here or on another node.
    pub(crate) fn note_life_of_read(&mut self, key_hash: u64, life_ms: u64, now: Timestamp) {
        // Not before the expiry, or the client would read the old value again.
        if let Some(at_ms) = life_ms.checked_add(now.unix_ms + 2 * LIFE_SLACK_MS) {
            self.listeners.note_deadline(key_hash, at_ms);
        }
    }

    pub(crate) fn own_lease(&self) -> Option<&Arc<Lease>> {
        self.near.own_lease.as_ref()
    }

    /// Invalidates the copies that this process has of the keys of this core.
    pub(crate) fn end_own_lease(&mut self) {
        if let Some(lease) = self.near.own_lease.take() {
            lease.end();
            self.listeners.lose_reads_in_ring();
        }
    }

    /// Applies a coordinator's invalidation of a key. `writer` is the descriptor of the client of this core that wrote it, or 0.
    pub(crate) fn forget_copies(&mut self, key_hash: u64, writer: i32) {
        self.count_forget(key_hash);
        self.listeners.invalidate_in_ring(key_hash, writer);
    }

    fn count_forget(&self, key_hash: u64) {
        if let Some(forgets) = &self.near.forgets {
            forgets.counter(key_hash).fetch_add(1, SeqCst);
        }
    }
}

/// Methods for the coordinator's side.
impl Engine {
    /// Registers a reader of a plain key, present or not. Returns how long the key stays unchanged
    /// without a write, in milliseconds.
    pub(crate) fn add_reader(&mut self, key: &Key<'_>, reader: ReaderId, now: Timestamp) -> u64 {
        self.advance(now);
        let found = self.locate(self.index.hash(key), key.bytes, now.seconds());
        let end_ms = match found.map(|(_, location)| self.log.record(location)).filter(|record| !record.is_tombstone()) {
            Some(record) => record.deadline(),
            // The next read may find the key in its upstream, with no change here before that.
            None => self.has_upstream(key.bytes).then_some(0),
        };
        let field_end_ms = self.fields.due_of(self.index.hash(key));
        let end_ms = end_ms.into_iter().chain(field_end_ms).chain(self.planned.map(|planned| planned.unix_ms)).min();
        let entry = Change { hash: key.hash, key_hash: key.whole_hash(), reader };
        let count_max = (self.share_bytes() / limits::READERS_PART / ENTRY_BYTES).clamp(1, ENTRIES_MAX);
        if self.near.keys.len() >= count_max && !self.near.keys.contains(&entry) {
            // Hashes are random, so the neighbour is a random victim.
            let victim = self.near.keys.range(entry..).next().or(self.near.keys.first()).copied();
            victim.into_iter().for_each(|victim| self.take_readers(victim..=victim));
        }
        self.near.keys.insert(entry);
        self.charge_readers();
        end_ms.map_or(u64::MAX, |end_ms| end_ms.saturating_sub(now.unix_ms + LIFE_SLACK_MS))
    }

    /// Whether a key with this routing hash has a reader.
    pub(crate) fn has_readers(&self, hash: u64) -> bool {
        self.near.keys.range(entries_of(hash, 0..=u64::MAX)).next().is_some()
    }

    #[inline]
    pub(crate) fn has_near_changes(&self) -> bool {
        !self.near.changes.is_empty() || self.near.have_all_changed
    }

    /// Takes the changes since the last call, and whether all keys have changed besides.
    pub(crate) fn take_near_changes(&mut self) -> (Vec<Change>, bool) {
        (std::mem::take(&mut self.near.changes), std::mem::take(&mut self.near.have_all_changed))
    }

    /// Invalidates every key of this core for every reader.
    pub(crate) fn void_copies(&mut self) {
        self.end_own_lease();
        self.near.keys.clear();
        self.charge_readers();
        self.near.have_all_changed = self.options.replication.is_some();
    }

    /// Removes the entries of all caching readers, once none of them is left. Subscribers stay. O(entries).
    pub(crate) fn clear_readers(&mut self) {
        self.near.keys.retain(|entry| entry.reader >= OWN_SUBSCRIBER);
        self.charge_readers();
    }

    /// Removes and returns the entries of all subscribers. O(entries).
    pub(crate) fn take_subscriptions(&mut self) -> Vec<Change> {
        let subscriptions = self.near.keys.iter().copied().filter(|entry| entry.reader >= OWN_SUBSCRIBER).collect();
        self.near.keys.retain(|entry| entry.reader < OWN_SUBSCRIBER);
        self.charge_readers();
        subscriptions
    }

    /// Invalidates the key of a record that has changed, or is about to.
    #[inline(always)]
    pub(in crate::engine) fn tell_readers(&mut self, location: Location) {
        if self.near.is_on() {
            self.tell_readers_at(location);
        }
    }

    #[cold]
    fn tell_readers_at(&mut self, location: Location) {
        let key = Key::new(self.log.record(location).key());
        let (hash, key_hash) = (key.hash, key.whole_hash());
        self.tell_readers_of(hash, key_hash..=key_hash);
    }

    /// Invalidates these keys of a routing hash.
    #[cold]
    pub(in crate::engine) fn tell_readers_of(&mut self, hash: u64, key_hashes: RangeInclusive<u64>) {
        let is_unused = |lease: &Arc<Lease>| Arc::strong_count(lease) == 1;
        if self.options.replication.is_none() && self.near.own_lease.as_ref().is_none_or(is_unused) {
            return self.void_copies();
        }
        self.take_readers(entries_of(hash, key_hashes));
        self.charge_readers();
    }

    fn take_readers(&mut self, entries: RangeInclusive<Change>) {
        while let Some(&change) = self.near.keys.range(entries.clone()).next() {
            self.near.keys.remove(&change);
            if change.reader == OWN_READER {
                self.count_forget(change.key_hash);
            }
            if self.options.replication.is_some() {
                self.near.changes.push(change);
            }
        }
    }

    fn charge_readers(&mut self) {
        let bytes = (self.near.keys.len() * ENTRY_BYTES).next_multiple_of(limits::HELD_BYTES_STEP);
        self.near.charge.resize(&self.arena, bytes);
    }
}

/// The range of all entries that these keys of a routing hash can have.
fn entries_of(hash: u64, key_hashes: RangeInclusive<u64>) -> RangeInclusive<Change> {
    Change { hash, key_hash: *key_hashes.start(), reader: 0 }..=Change {
        hash,
        key_hash: *key_hashes.end(),
        reader: ReaderId::MAX,
    }
}

/// Counters of a node: 4 MiB. With as many objects in its near caches, an invalidation drops one other object.
const COUNTERS_COUNT: usize = 1 << 19;
/// Subtracted from the lifetime that a reader is told, in milliseconds, because two clocks round.
const LIFE_SLACK_MS: u64 = 3;
/// Bytes of an entry in a tree whose nodes are two thirds full.
const ENTRY_BYTES: usize = 40;
/// The most entries of one core, whatever its memory, because a flush frees them all at once.
const ENTRIES_MAX: usize = 1 << 20;
