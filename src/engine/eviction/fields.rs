//! Frees the expired fields of hashes, without a command on their keys.
//!
//! ```text
//!   any write of a hash with deadlines --> | due | hash of the key | --a tick after `due`--> purge, tell listeners, schedule again
//! ```
//!
//! No reader sees an expired field, so a purge changes no content. It keeps the item's version, and neither other nodes nor the log
//! hear of it: each copy purges itself by its own clock. A structure stays a structure, because the changes that follow build on it.
//! A hash on flash has its first deadline in its stub, and returns to memory for the purge.
//!
//! Lives here: the schedule and the purge. Not here: the bytes of such hashes, and the reasons (`types::hash::expiring`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::arena::{Arena, Charge, Purpose};
use crate::call::field_expiry::{Deadlines, FieldExpiry};
use crate::call::{Content, Deadline, Keys as _, Kind, New};
use crate::command::Value;
use crate::engine::Engine;
use crate::engine::commands::memcached::{Found, Refusal, TRIES_MAX};
use crate::engine::commands::redis::Here;
use crate::engine::store::index::Slot;
use crate::engine::store::segment::Location;
use crate::engine::store::write::{Source, Write};
use crate::key::{Key, database_of};
use crate::limits;
use crate::time::{Expiry, Timestamp};

/// The hashes of one shard that have a field with a deadline.
pub(in crate::engine) struct Schedule {
    by_time: BTreeSet<Due>,
    /// The time of each entry of `by_time`, by its hash.
    by_hash: BTreeMap<u64, u64>,
    charge: Charge,
    purged_at: Timestamp,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            by_time: BTreeSet::default(),
            by_hash: BTreeMap::default(),
            charge: Charge::new(Purpose::FieldExpiries),
            purged_at: Timestamp::default(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    at_ms: u64,
    /// Hash of the key in the index.
    hash: u64,
}

impl Schedule {
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.charge.bytes() == 0
    }

    /// The time at which the content of a hash changes next without a write. It may have passed.
    pub fn due_of(&self, hash: u64) -> Deadline {
        self.by_hash.get(&hash).copied()
    }

    fn first_due(&self, now: Timestamp) -> Option<u64> {
        self.by_time.first().filter(|due| due.at_ms <= now.unix_ms).map(|due| due.hash)
    }

    fn set(&mut self, hash: u64, due: Deadline, arena: &Arc<Arena>) {
        let old = match due {
            Some(at_ms) => self.by_hash.insert(hash, at_ms),
            None => self.by_hash.remove(&hash),
        };
        if old == due {
            return;
        }
        old.into_iter().for_each(|at_ms| _ = self.by_time.remove(&Due { at_ms, hash }));
        self.by_time.extend(due.map(|at_ms| Due { at_ms, hash }));
        let bytes = (self.by_hash.len() * ENTRY_BYTES).next_multiple_of(CHARGE_STEP_BYTES);
        self.charge.resize(arena, bytes);
    }
}

/// The schedule.
impl Engine {
    /// Schedules a hash with deadlines that was just written.
    #[cold]
    pub(in crate::engine) fn schedule_fields(&mut self, location: Location, hash: u64) {
        let record = self.log.record(location);
        let end = record.typing().deadline(record.expiry()).unwrap_or(u64::MAX);
        let due = self.deadlines_at(location).and_then(|deadlines| deadlines.first_field).map(|first| first.min(end));
        self.fields.set(hash, due, &self.arena);
    }

    /// Takes an item off the schedule, before it is removed or overwritten.
    #[inline(always)]
    pub(in crate::engine) fn unschedule_fields(&mut self, location: Location) {
        if !self.fields.is_empty() {
            self.unschedule_if_hash(location);
        }
    }

    #[inline(never)]
    fn unschedule_if_hash(&mut self, location: Location) {
        if self.log.record(location).typing().kind == Kind::EXPIRING_HASH {
            self.fields.set(self.hash_at(location), None, &self.arena);
        }
    }

    /// Whether some hash must be purged by this time.
    pub(crate) fn has_fields_due(&self, at: Timestamp) -> bool {
        self.fields.first_due(at).is_some()
    }

    /// Whether this key's hash must be purged by this time.
    pub(crate) fn has_fields_due_in(&self, key: &Key<'_>, at: Timestamp) -> bool {
        self.fields.due_of(self.index.hash(key)).is_some_and(|due_ms| due_ms <= at.unix_ms)
    }

    /// Whether a field may have expired after `since`, and by `now`.
    pub(crate) fn may_have_expired_fields(&self, since: Timestamp, now: Timestamp) -> bool {
        now > since && (self.fields.purged_at > since || self.has_fields_due(now))
    }

    /// Whether a client has given the key an expiry. A hash may end only because all its fields do.
    pub(super) fn is_volatile(&self, location: Location) -> bool {
        self.log.record(location).expiry() != Expiry::NEVER
            && self.deadlines_at(location).is_none_or(|deadlines| deadlines.key.is_some())
    }

    /// Notifies listeners that an item has expired. A hash that ends with its last field has the events of Redis for that.
    #[cold]
    pub(in crate::engine) fn tell_expired(&mut self, location: Location) {
        let record = self.log.record(location);
        let end = record.typing().deadline(record.expiry());
        if self.deadlines_at(location).is_some_and(|deadlines| deadlines.key.is_none() || deadlines.key > end) {
            self.tell_gone(location, b'h', "hexpired");
            self.tell_gone(location, b'g', "del");
        } else {
            self.tell_gone(location, b'x', "expired");
        }
    }

    /// `None` for an item of another kind.
    pub(in crate::engine) fn deadlines_at(&self, location: Location) -> Option<Deadlines> {
        let record = self.log.record(location);
        let expiry = self.registry.field_expiry().filter(|_| record.typing().kind == Kind::EXPIRING_HASH)?;
        if let Some(stub) = record.stub() {
            return stub.deadlines.map(Into::into);
        }
        Some(match self.log.value(record) {
            Value::Bytes(packed) => (expiry.deadlines)(&Content::Packed(packed)),
            Value::Large(large) => (expiry.deadlines)(&Content::Large(large)),
            value => (expiry.deadlines)(&Content::Packed(&value.to_vec())),
        })
    }

    fn find_expiring_hash(&self, hash: u64) -> Option<Found> {
        let is_it = |location| self.log.record(location).typing().kind == Kind::EXPIRING_HASH && self.hash_at(location) == hash;
        let place = self.index.find(hash, is_it)?;
        Some(Found { place, location: self.index.slot(place).location() })
    }
}

/// The purge.
impl Engine {
    /// Purges some hashes that are due. Returns whether more are.
    #[inline(never)]
    pub(super) fn expire_fields(&mut self, now: Timestamp) -> bool {
        for _ in 0..HASHES_PER_TICK {
            let Some(hash) = self.fields.first_due(now) else { return false };
            // The entry must move even if the purge cannot run now.
            self.fields.set(hash, Some(now.unix_ms + RETRY_MS), &self.arena);
            match self.find_expiring_hash(hash) {
                None => self.fields.set(hash, None, &self.arena),
                Some(found) if self.log.lacks_large(found.location) => {}
                Some(found) if self.is_dead(found.location, now) => self.remove_unreadable(found, hash, now.seconds()),
                Some(found) if self.log.record(found.location).stub().is_some() => {
                    self.fields.set(hash, Some(now.unix_ms + COLD_RETRY_MS), &self.arena);
                    self.read_for_purge(found, hash);
                }
                Some(found) if !self.release_backing_of(found.location, hash) => {}
                Some(found) => {
                    self.grow_packed(found.location, now);
                    self.purge_fields(hash, FIELDS_PER_STEP, now);
                }
            }
        }
        self.has_fields_due(now)
    }

    /// Frees the expired fields of the hash with this hash in the index: all of a packed one, and `count_max` of a structure.
    #[cold]
    pub(in crate::engine) fn purge_fields(&mut self, hash: u64, count_max: usize, now: Timestamp) {
        let (Some(found), Some(expiry)) = (self.find_expiring_hash(hash), self.registry.field_expiry()) else { return };
        let first = self.deadlines_at(found.location).and_then(|deadlines| deadlines.first_field);
        let is_cold = self.log.record(found.location).stub().is_some();
        if is_cold || first.is_none_or(|first_ms| first_ms > now.unix_ms) || self.is_dead(found.location, now) {
            return self.schedule_fields(found.location, hash);
        }
        self.fields.purged_at = now;
        self.tell_readers(found.location);
        if self.listeners.is_active() {
            self.tell_gone(found.location, b'h', "hexpired");
        }
        match self.log.take_large(found.location) {
            Some(mut large) => {
                (expiry.purge_large)(&mut *large, now.unix_ms, count_max);
                self.log.return_large(found.location, large);
                self.schedule_fields(found.location, hash);
            }
            None => {
                // The log has this version already. Memory is lent, because the old record frees more than the new one takes.
                self.journal.unlogged_hash = Some(hash);
                self.overdraw(|engine| engine.rewrite_purged(found, hash, expiry, now));
                self.journal.unlogged_hash = None;
            }
        }
    }

    /// Puts off the purge of a hash whose value cannot be read.
    pub(in crate::engine) fn postpone_purge(&mut self, hash: u64, now: Timestamp) {
        self.fields.set(hash, Some(now.unix_ms + UNREADABLE_RETRY_MS), &self.arena);
    }

    fn is_dead(&self, location: Location, now: Timestamp) -> bool {
        let record = self.log.record(location);
        record.has_ended(now) || self.is_flushed_or_covered(record)
    }

    /// Turns a long packed form from another node into a structure, so that it is not copied for each field that expires.
    fn grow_packed(&mut self, location: Location, now: Timestamp) {
        // The log must hear of the new form, and a locked key must keep its form.
        if self.log.is_large(location) || self.journal.is_loading || !self.lent.is_empty() {
            return;
        }
        let record = self.log.record(location);
        let packed = self.log.value(record).to_vec();
        if let New::Large(large) = self.registry.value(Kind::EXPIRING_HASH, &packed) {
            let key = record.key().to_vec();
            let (database, name) = database_of(&key);
            Here::new(self, database, now).reform(name, large);
        }
    }

    /// Replaces a packed form by one without expired fields. Everything else stays, including the uses that eviction counts.
    fn rewrite_purged(&mut self, found: Found, hash: u64, expiry: FieldExpiry, now: Timestamp) {
        let (replica, slot) = (self.replica_at(found.location), self.index.slot(found.place));
        let (key, packed) = (replica.key.bytes.to_vec(), (expiry.purge_packed)(&replica.value.to_vec(), now.unix_ms));
        let write = Write::new(&key, hash, None, Source::New(Value::Bytes(&packed))).like(&replica);
        for _ in 0..TRIES_MAX {
            let Some(found) = self.find_expiring_hash(hash) else { return };
            if !matches!(self.put(&Write { found: Some(found), ..write }, now), Err(Refusal::Again)) {
                break;
            }
        }
        if let Some(Found { place, location }) = self.find_expiring_hash(hash) {
            self.index.update(place, Slot::live(location, slot.frequency(), slot.fetched()));
        }
    }
}

/// A tick purges at most this many hashes, and this many fields of each structure.
const HASHES_PER_TICK: usize = 8;
const FIELDS_PER_STEP: usize = 64;
/// The pause before a hash is tried again that a transaction holds, or for which there was no memory.
const RETRY_MS: u64 = 10;
/// The same for a hash on flash whose read has found no room or has not ended, and for one whose read has failed.
const COLD_RETRY_MS: u64 = 100;
const UNREADABLE_RETRY_MS: u64 = 60_000;
/// Bytes of an entry in two trees whose nodes are half full.
const ENTRY_BYTES: usize = 72;
/// The schedule's memory is charged in such steps, because all cores share the arena's counter.
const CHARGE_STEP_BYTES: usize = limits::HELD_BYTES_STEP / 16;
