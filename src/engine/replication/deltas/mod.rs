//! Replicates long collections (*structures*) by their deltas, and receives whole ones in parts.
//!
//! ```text
//!   sender  v7 --HSET--> v8    noted: v7, the changes, v8    -->   receiver  v7 --> v8    without v7 it needs the whole value
//!
//!   parts   | changes | changes | ..  -->  Arrival, charged as it grows  -->  merged as a whole, when the last part has come
//! ```
//!
//! Lives here: the deltas of the last command, and merging deltas and parts. The submodule `patches` has the deltas of
//! long strings. Not here: the bytes of changes (`types`), sending (`cluster::replication`), merging replicas that arrive
//! in one piece (`replication`).

use std::sync::Arc;

use crate::arena::Arena;
use crate::call::{Kind, Large, New};
use crate::command::{Replica, Value};
use crate::engine::commands::memcached::Found;
use crate::engine::commands::redis::Here;
use crate::engine::store::item;
use crate::engine::store::segment::Location;
use crate::engine::{Engine, Merge};
use crate::time::Timestamp;
use crate::version::Version;

pub(crate) mod patches;

/// Changes of the last command to structures and long strings.
#[derive(Debug, Default)]
pub(in crate::engine) struct Deltas {
    /// The delta of the structure that the command wrote last.
    last: Delta,
    /// The deltas of the other structures, while they are requested.
    others: Option<Vec<Delta>>,
    /// The keys of the command's scripts, while they are requested.
    pub touches: Option<crate::engine::Touches>,
    /// The change of a long string that is being written.
    pub announced: Option<patches::Announced>,
}

impl Deltas {
    /// Switches to another structure, which has the version `base`: its delta becomes the last one.
    fn turn_to(&mut self, base: Version) {
        let Some(others) = &mut self.others else { return };
        match others.iter().position(|other| other.version == base) {
            Some(index) => std::mem::swap(&mut others[index], &mut self.last),
            None if others.len() < OTHERS_MAX => others.push(std::mem::take(&mut self.last)),
            None => {}
        }
    }
}

/// The changes of one structure.
#[derive(Debug, Default)]
struct Delta {
    /// The versions before and after the changes. The latter is 0 if the changes are unknown.
    base: Version,
    version: Version,
    changes: Vec<u8>,
}

/// A structure that arrives in parts from another node. Its memory is charged to the arena.
pub struct Arrival {
    /// `None` once it is given to a record.
    large: Option<Box<dyn Large>>,
    bytes: usize,
    arena: Arc<Arena>,
}

impl std::fmt::Debug for Arrival {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Arrival({} bytes)", self.bytes)
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.arena.discharge(self.bytes);
    }
}

/// The result of adding a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    /// The part was added to the structure.
    Taken,
    /// There is no memory for the part. The structure must be dropped.
    Full,
    /// The part is malformed. The structure must be dropped.
    Garbled,
}

impl Engine {
    /// `--max_item_size`, in bytes.
    pub fn item_bytes_max(&self) -> u32 {
        self.options.item_bytes_max
    }

    /// Forgets the last delta, so that the next command's changes are not joined to it.
    pub fn forget_changes(&mut self) {
        self.deltas.last.version = Version::NONE;
    }

    /// Begins to record the deltas of all keys that the next command writes, because its replication needs them.
    pub(crate) fn note_changes_of_all_keys(&mut self) {
        self.deltas.others = Some(Vec::new());
    }

    /// Goes back to recording only the last key's delta, once those replicas are sent.
    pub(crate) fn note_changes_of_last_key(&mut self) {
        self.deltas.others = None;
    }

    /// The last command's delta for the structure that has this version now: the base version, and the
    /// changes. `None` if it is unknown.
    pub fn changes_to(&self, version: Version) -> Option<(Version, &[u8])> {
        let mut all = std::iter::once(&self.deltas.last).chain(self.deltas.others.iter().flatten());
        all.find(|delta| delta.version == version && version.is_some()).map(|delta| (delta.base, &delta.changes[..]))
    }

    /// Records that a structure got the latest version, with these `changes` since `base`. The changes of several commands
    /// are forgotten above `bytes_max`.
    pub(in crate::engine) fn note_changes(&mut self, base: Version, changes: &[u8], bytes_max: usize) {
        if ![base, self.last_version].contains(&self.deltas.last.version) {
            self.deltas.turn_to(base);
        }
        let delta = &mut self.deltas.last;
        // A transaction may change a key several times; and its new version may have been noted already.
        let goes_on = base.is_some() && (delta.version == base || delta.version == self.last_version);
        if !goes_on {
            delta.base = base;
            delta.changes.clear();
            delta.changes.shrink_to(CHANGES_KEPT_BYTES_MAX);
        }
        delta.version = self.last_version;
        delta.changes.extend_from_slice(changes);
        if delta.changes.len() > changes.len().max(bytes_max) {
            delta.version = Version::NONE;
        }
    }

    /// Frees a long delta that no later command has replaced. Its replicas were sent right after its command.
    #[inline]
    pub(in crate::engine) fn trim_delta(&mut self, now: Timestamp) {
        let delta = &mut self.deltas.last;
        if delta.changes.capacity() > CHANGES_KEPT_BYTES_MAX && delta.version.given_at().plus_ms(LONG_DELTA_MS) <= now {
            *delta = Delta::default();
        }
    }

    /// Applies a structure's changes since `base`, which are the value of `incoming`. `None` if they do not fit the local item;
    /// the sender must then send the whole value.
    pub fn merge_changes(&mut self, incoming: &Replica<'_>, base: Version, now: Timestamp) -> Option<Merge> {
        if now != self.now {
            self.advance(now);
        }
        if let Some(kept) = self.refuses(incoming.version) {
            return Some(kept);
        }
        let (seconds, hash) = (now.seconds(), self.index.hash(&incoming.key));
        let (place, location) = self.locate(hash, incoming.key.bytes, seconds)?;
        let record = self.log.record(location);
        if record.version() >= incoming.version {
            return Some(Merge::Kept { version: record.version() });
        }
        // Asking for the whole value is cheaper than a blocking read of a base on flash.
        let is_base = record.version() == base && !record.is_tombstone() && record.stub().is_none() && !incoming.tombstone;
        let marks = (record.client_flags(), record.stale(), record.token_sent(), record.typing().kind);
        let theirs = (incoming.client_flags, incoming.stale, incoming.token_sent, incoming.typing.kind);
        let takes_cas = incoming.typing.kind == Kind::STRING || record.cas_override() == incoming.cas_override;
        if !is_base || marks != theirs || !takes_cas || incoming.expiry.expired(seconds) {
            return None;
        }
        if self.log.lacks_large(location) || !self.takes_copies() {
            return Some(Merge::Busy);
        }
        let changes = incoming.value.joined();
        let found = Found { place, location };
        if incoming.typing.kind == Kind::STRING {
            return self.merge_patches(found, incoming, &changes, now);
        }
        let Some(mut large) = self.log.take_large(location) else {
            return self.grow_with(found, incoming, &changes, now);
        };
        if !large.change(&changes, false) {
            // The structure may be half changed, so this node must not serve it.
            self.log.return_large(location, large);
            self.remove(found, hash);
            return None;
        }
        self.log.return_large(location, large);
        self.note_restamp(location, incoming.version, Some(&changes));
        self.restamp_structure(found, incoming, now);
        if incoming.typing.kind == Kind::EXPIRING_HASH {
            // Changes add fewer fields than they have bytes, so no flow of them outruns the purge.
            self.purge_fields(hash, changes.len(), now);
        }
        Some(Merge::Taken)
    }

    /// Applies changes to a structure that arrived in one piece, and is still in its packed form.
    fn grow_with(&mut self, found: Found, incoming: &Replica<'_>, changes: &[u8], now: Timestamp) -> Option<Merge> {
        let packed = self.log.value(self.log.record(found.location)).to_vec();
        let New::Large(mut large) = self.registry.value(incoming.typing.kind, &packed) else { return None };
        if !large.change(changes, false) {
            return None;
        }
        Some(self.keep_structure(incoming, large, now))
    }

    /// Gives a structure that was changed in place the version and the expiry that came with the changes.
    fn restamp_structure(&mut self, found: Found, incoming: &Replica<'_>, now: Timestamp) {
        let (record, mut location) = (self.log.record(found.location), found.location);
        if (record.expiry(), record.typing()) != (incoming.expiry, incoming.typing) {
            location = self.set_deadline(found, incoming.expiry, incoming.typing, now);
        }
        self.restamp(location, incoming.version, now);
        self.observe(incoming.version);
        self.index.touch(found.place, false);
    }

    /// Gives a record a version.
    #[inline(always)]
    pub(in crate::engine) fn restamp(&mut self, location: Location, version: Version, now: Timestamp) {
        let id = self.log.extent_of(location);
        let extent = self.log.extent_mut(id);
        extent.version_max = extent.version_max.max(version);
        let header = self.log.header_mut(location);
        item::set_version(header, version);
        // A version of this moment implies the time of the last use.
        if version < Version::first_at(now) {
            item::used(header, now.seconds());
        }
    }

    /// Stores a received structure whose memory is not charged yet.
    pub(in crate::engine) fn keep_structure(&mut self, incoming: &Replica<'_>, large: Box<dyn Large>, now: Timestamp) -> Merge {
        let bytes = large.footprint_bytes();
        // The memory is in use already: the next ticks make room.
        self.arena.charge_used(bytes);
        let given = Here::new(self, 0, now).give(incoming.key, large, bytes, |write| {
            (write.client_flags, write.cas_override) = (incoming.client_flags, incoming.cas_override);
            (write.expiry, write.version) = (incoming.expiry, Some(incoming.version));
            (write.stale, write.token_sent, write.typing) = (incoming.stale, incoming.token_sent, incoming.typing);
        });
        if given.is_ok() { Merge::Taken } else { Merge::Busy }
    }

    /// Rejects a version that is older than a flush, or that no clock can have issued.
    pub(super) fn refuses(&self, version: Version) -> Option<Merge> {
        (version < self.fence || version >= super::VERSION_END).then_some(Merge::Kept { version: self.fence })
    }

    /// Begins to receive a structure of about `bytes` in parts. `None` if this node does not know its type, if that type is not
    /// sent in parts, or if the structure exceeds this node's memory.
    ///
    /// `collection_bytes_max` is no bound here: a transaction may exceed it, and refusing its replica would lose acknowledged writes.
    pub fn begin_arrival(&self, kind: Kind, bytes: usize) -> Option<Arrival> {
        let begin = self.registry.type_of(kind)?.begin.filter(|_| bytes <= self.arena.limit_bytes())?;
        Some(Arrival { large: Some(begin()), bytes: 0, arena: self.arena.clone() })
    }

    /// Adds a part to an arriving structure, or applies changes to its earlier parts.
    pub fn add_part(&mut self, arrival: &mut Arrival, _kind: Kind, part: Value<'_>, now: Timestamp) -> Added {
        let Some(large) = &mut arrival.large else { return Added::Garbled };
        let is_right = match part {
            Value::Bytes(part) => large.change(part, true),
            part => large.change(&part.to_vec(), true),
        };
        if !is_right {
            return Added::Garbled;
        }
        let (bytes, packed_bytes) = (large.footprint_bytes(), large.packed_bytes());
        if bytes.max(packed_bytes) > self.arena.limit_bytes() {
            return Added::Full;
        }
        match bytes.checked_sub(arrival.bytes) {
            None => self.arena.discharge(arrival.bytes - bytes),
            Some(more) if self.arena.charge(more) => {}
            Some(more) => {
                if self.make_arena_room(more, now).is_err() || !self.arena.charge(more) {
                    return Added::Full;
                }
            }
        }
        arrival.bytes = bytes;
        Added::Taken
    }

    /// Merges a structure whose parts have all arrived, by the rules of `merge_past`. `incoming` has no value.
    pub fn merge_arrival(&mut self, incoming: &Replica<'_>, mut arrival: Arrival, now: Timestamp, exempt: bool) -> Merge {
        if now != self.now {
            self.advance(now);
        }
        if let Some(kept) = self.refuses(incoming.version).or_else(|| self.refuses_covered(incoming)) {
            return kept;
        }
        let (seconds, hash) = (now.seconds(), self.index.hash(&incoming.key));
        match self.locate(hash, incoming.key.bytes, seconds) {
            Some((_, location)) if self.log.record(location).version() >= incoming.version => {
                return Merge::Kept { version: self.log.record(location).version() };
            }
            None if !exempt && incoming.version <= self.fence_of(&incoming.key) => {
                return Merge::Kept { version: self.fence_of(&incoming.key) };
            }
            _ => {}
        }
        if incoming.expiry.expired(seconds) {
            return self.merge_past(&self.tombstone(incoming.key, incoming.version, now), now, exempt);
        }
        if self.without_waiting(Self::pass_gate).is_err() {
            return Merge::Busy;
        }
        // An empty structure is invalid.
        let Some(large) = arrival.large.take_if(|large| large.change(&[], false)) else { return Merge::Busy };
        drop(arrival);
        self.keep_structure(incoming, large, now)
    }
}

/// The most memory for changes that is kept for the next command, in bytes.
const CHANGES_KEPT_BYTES_MAX: usize = 64 << 10;
/// The time for which a longer delta is kept, in milliseconds.
const LONG_DELTA_MS: u64 = 1000;
/// The most structures whose deltas are recorded beside the last one. Further ones are replicated whole.
const OTHERS_MAX: usize = 64;
