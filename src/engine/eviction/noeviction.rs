//! Protects the items of kept databases (`--database N=keep`) from eviction, and counts their memory.
//!
//! ```text
//!   small: |seg|seg*|    main: |seg|value|seg*|    <-- victims come from here
//!   kept:  |seg|value|seg|seg*|                    <-- only dead segments and dead records are freed, even if a write waits
//!
//!   memory of the node:  | kept: three quarters at most | everything else, free segments, other indexes |
//! ```
//!
//! Kept items have their own queue, which never supplies a victim. Above their bound, a store that needs more kept memory is
//! refused; below it, the other queues of all cores evict for the store. The shares of cores count only memory that is not kept:
//! a core with a kept database may hold most of the memory, and its other items are not evicted first because of that.
//!
//! A kept segment with many dead bytes is compacted like others, but its records must find space elsewhere. If they do not, it
//! returns to its queue with the remaining records. A new key is refused if its index chain is full of kept items.
//!
//! With a flash tier, the queues of such items do supply victims, whose values are spilled. Each core does so ahead of need.
//! Their bound is then up to seven eighths.
//!
//! Lives here: which items are kept, and their bytes. Not here: refusals (`reclaim`), draining segments (`eviction`), which
//! databases are kept (`call::databases`).

use super::Supply;
use crate::arena::PAGE_BYTES;
use crate::call::Kind;
use crate::call::databases::Databases;
use crate::command::Replica;
use crate::engine::Engine;
use crate::engine::flash::Readiness;
use crate::engine::store::put::Form;
use crate::engine::store::segment::Queue;
use crate::engine::store::write::Write;
use crate::key::database_of;
use crate::time::{Expiry, Seconds};

/// The keys whose items may not be evicted: those of kept databases, and all with `-M`.
#[derive(Clone, Copy)]
pub(crate) struct Precious {
    is_all: bool,
    evicts_expiring: bool,
    databases: &'static Databases,
}

impl Precious {
    pub(crate) fn contains(self, key: &[u8]) -> bool {
        self.is_all || self.databases.is_kept(database_of(key).0)
    }

    /// Works like `contains` for all keys of the database with this id.
    pub(crate) fn contains_database(self, place: u8) -> bool {
        self.is_all || self.databases.is_kept(place)
    }

    /// Whether the item of such a key is evicted after all if it has an expiry: see `volatile`.
    pub(crate) fn evicts_if_expiring(self, key: &[u8]) -> bool {
        self.evicts_expiring && !self.databases.is_kept(database_of(key).0)
    }

    /// Whether this very item may be evicted. The expiry of a hash may be that of its last field, which does not count.
    pub(crate) fn may_evict(self, item: &Replica<'_>) -> bool {
        let expires = item.expiry != Expiry::NEVER && item.typing.kind != Kind::EXPIRING_HASH;
        !self.contains(item.key.bytes) || (expires && self.evicts_if_expiring(item.key.bytes))
    }
}

impl Engine {
    /// The test of `is_precious` as a value, which can be used during a walk.
    pub(crate) fn precious(&self) -> Precious {
        Precious { is_all: self.options.eviction_disabled, evicts_expiring: self.hand.is_some(), databases: self.numbers }
    }

    /// Whether any keys are protected from eviction.
    #[inline]
    pub(crate) fn has_precious(&self) -> bool {
        self.may_refuse
    }

    /// Whether the item of a key stays until it is deleted or expires.
    #[inline]
    pub fn is_kept(&self, key: &[u8]) -> bool {
        self.keeps && self.numbers.is_kept(database_of(key).0)
    }

    /// Bytes that kept items take, including their part of the index.
    pub(in crate::engine) fn kept_bytes(&self) -> usize {
        if self.keeps { self.kept_queues_bytes() + self.kept_index_bytes() } else { 0 }
    }

    /// The part of the index that counts for kept items.
    pub(in crate::engine) fn kept_index_bytes(&self) -> usize {
        (self.index.bytes() as u128 * self.kept_queues_bytes() as u128 / self.log.held_bytes().max(1) as u128) as usize
    }

    fn kept_queues_bytes(&self) -> usize {
        self.log.queue_bytes(Queue::Kept) + self.log.queue_bytes(Queue::KeptCold)
    }

    /// Publishes this shard's kept bytes to the other cores.
    pub(in crate::engine) fn note_kept(&mut self) {
        let bytes = self.kept_bytes();
        let before = std::mem::replace(&mut self.kept_bytes_noted, bytes);
        if before != bytes {
            self.arena.note_kept(before, bytes);
        }
    }

    /// Bytes by which a write increases the memory that the key's value takes outside its record.
    #[inline]
    pub(in crate::engine) fn more_bytes(&self, write: &Write<'_>, form: &Form) -> usize {
        let bytes = match form {
            Form::Record => return 0,
            Form::Pages(count) => *count * PAGE_BYTES,
            Form::Body(body) => body.footprint_bytes(),
            Form::Large(bytes) => *bytes,
        };
        let before = write.found().map_or(0, |found| self.log.extent_bytes(self.log.record(found.location)));
        bytes.saturating_sub(before)
    }
}

/// Spilling the values that may not be evicted.
impl Engine {
    /// The queues whose values can be spilled for a write, unless the flash tier is hindered. `may_keep`: the write lacks memory,
    /// and not room within the bound of kept items.
    pub(super) fn precious_supply(&mut self, may_keep: bool) -> Option<Supply> {
        if !self.has_flash() {
            return None;
        }
        let (usual_bytes, kept_bytes) =
            (self.log.queue_bytes(Queue::Small) + self.log.queue_bytes(Queue::Main), self.log.queue_bytes(Queue::Kept));
        let is_usual = may_keep && self.options.eviction_disabled && usual_bytes > kept_bytes;
        let supply = if is_usual { Some(Supply::Usual) } else { (kept_bytes > 0).then_some(Supply::Kept) };
        supply.filter(|_| !matches!(self.flash_readiness(true), Readiness::Hindered(_)))
    }

    /// The queues that give memory for a write that may evict. Kept values are spilled first while they take more memory than
    /// all other items, which would otherwise be evicted although the files have room.
    #[inline]
    pub(super) fn supply(&self) -> Supply {
        if !self.keeps || !self.has_flash() {
            return Supply::Usual;
        }
        let has_more_kept = self.log.queue_bytes(Queue::Kept) > self.held_bytes();
        if (has_more_kept && self.spills_kept_promptly()) || self.spares_tombstones() { Supply::Kept } else { Supply::Usual }
    }

    /// Whether only a few tombstones could be evicted, and some core can spill instead. Evicting them frees next to nothing,
    /// and leaves fences in their place, so a write rather waits for the disk.
    fn spares_tombstones(&self) -> bool {
        let can_spill = match self.log.queue_bytes(Queue::Kept) {
            0 => self.spills_beside(self.options.core),
            _ => !matches!(self.readiness_now(true), Readiness::Hindered(_)),
        };
        self.tombstones.count > 0
            && !self.has_many_tombstones()
            && can_spill
            && self.counts.places().all(|place| self.numbers.is_kept(place))
    }

    /// Whether this shard could spill for a write, even if none lacks memory yet.
    pub(super) fn can_spill_precious(&mut self) -> bool {
        self.precious_supply(self.precious_shortage().unwrap_or(true)).is_some()
    }

    /// Whether a core other than this one has published that it can spill.
    pub(super) fn spills_beside(&self, core: u16) -> bool {
        self.has_flash() && self.arena.has_dead_beside(core, SPILLING)
    }

    /// The queues from which this shard should spill in its tick, so that the writes of all cores find memory.
    pub(super) fn supply_ahead(&mut self) -> Option<Supply> {
        let may_keep = self.precious_shortage()?;
        // A shard with few values keeps them, unless a write waits.
        let (own_bytes, all_bytes) = match may_keep {
            true => (self.log.held_bytes() + self.index.bytes(), self.arena.used_bytes()),
            false => (self.kept_bytes(), self.arena.kept_bytes()),
        };
        let is_due = 2 * own_bytes * usize::from(self.options.cores) >= all_bytes || self.arena.wanted_bytes() > 0;
        if is_due { self.precious_supply(may_keep) } else { None }
    }

    /// Whether spills must make room for items that may not be evicted: `Some(false)` within the bound of kept items, `Some(true)`
    /// within the memory, as for `precious_supply`.
    pub(super) fn precious_shortage(&self) -> Option<bool> {
        if !self.has_flash() || !self.may_refuse {
            return None;
        }
        let (arena, cores) = (&self.arena, usize::from(self.options.cores));
        let wanted_bytes = Some(arena.wanted_bytes()).filter(|bytes| *bytes <= arena.limit_bytes()).unwrap_or(0);
        let margin = (AHEAD_SEGMENTS * cores * self.log.segment_bytes()).min(arena.limit_bytes() / 16) + wanted_bytes;
        if self.keeps && arena.kept_bytes() + margin > arena.kept_bytes_max() {
            return Some(false);
        }
        (self.options.eviction_disabled && !arena.has_free(margin)).then_some(true)
    }
}

/// With a flash tier, only a core that can spill publishes this second for its dead memory.
pub(super) const SPILLING: Seconds = Seconds(0);
/// Segments for each core that spills keep free.
const AHEAD_SEGMENTS: usize = 4;
