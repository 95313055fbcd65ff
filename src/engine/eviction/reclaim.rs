//! Decides whether memory is short, how much to free, and which shard frees it.
//!
//! ```text
//!   | kept | other items, indexes | leaving | free |        missing(bytes) = used - leaving + bytes - limit
//!
//!   a write lacks memory:  1. free memory of this shard, exchanged for the kind that is needed (segment, pages, arena bytes)
//!                          2. removed structures that are still being freed ("leaving"); gaps in the heap that were filled
//!                          3. one victim, and again from 1.       if eviction is forbidden or would not help: dead memory only,
//!                                                                 and under a volatile policy the items with an expiry
//!                          4. Busy: other cores are asked         .. refused, unless another core may have dead memory
//! ```
//!
//! Every write that lacks memory goes through one loop (`gather`), and a tick evicts only while bytes are missing. So no victim
//! is chosen while the memory of an earlier one is still being freed.
//!
//! A shard asks the others for memory with a request (`Arena::want`). If it evicts while it is well below its share, it also
//! claims memory: shards above their share keep the claimed bytes free until the claim ends. A request alone ends as soon as
//! memory is given back, and a busy shard would lease that memory again first. A shard grows beyond its share if the others evict
//! far less than it does (`rebalance`).
//!
//! The writes of a transaction or multi-key command check for memory first (`ensure_room`), and then cannot fail (`overdraw`), as
//! in Redis. A replica that this owner has missed takes an overdraft if it must (`begin_replay`).
//!
//! Lives here: how much to free, shares, overdrafts, refusals. Not here: the choice of victims (`eviction`), the order of work in
//! a tick (`maintenance`).

use std::sync::Arc;

use super::noeviction::SPILLING;
use super::volatile::Urgency;
use super::{Reason, Supply};
use crate::arena::{Charge, PAGE_BYTES, Purpose};
use crate::call::{Fault, flag};
use crate::command::{Call, Error, Replica, Value};
use crate::engine::Engine;
use crate::engine::commands::memcached::Refusal;
use crate::engine::store::put::Form;
use crate::engine::store::segment::{Location, Queue};
use crate::limits;
use crate::time::{Seconds, Timestamp};

/// The memory that a store needs.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Need {
    pub queue: Queue,
    pub group: u8,
    pub record_bytes: usize,
    pub pages: usize,
    /// Bytes by which a long value exceeds the one that it replaces.
    pub more_bytes: usize,
}

/// The memory that must be freed.
#[derive(Clone, Copy)]
enum Demand<'a> {
    /// Space in the log for one record and its pages.
    Record(&'a Need),
    /// Free bytes in the arena, and a segment for their record. With `is_kept`, they must also fit within the bound of kept
    /// items.
    Bytes { bytes: usize, is_kept: bool },
}

/// Memory for one write.
impl Engine {
    /// Frees memory for about `bytes` more in the database with this id. Reserves nothing; O(1) if the memory is free already.
    ///
    /// # Errors
    /// [`Fault::Full`] if a retry will not help, or [`Fault::Busy`] until the cores have had a tick.
    pub fn ensure_room(&mut self, bytes: usize, database: u8, now: Timestamp) -> Result<(), Fault> {
        let is_kept = self.numbers.is_kept(database);
        self.provide(Demand::Bytes { bytes, is_kept }, now).map_err(Refusal::fault)
    }

    /// Final refusals of writes since the start. If this rose during a `Merge::Busy`, memory is full: a retry will not help.
    pub fn refused_count(&self) -> u64 {
        self.statistics.out_of_memory + self.journal.refused_count
    }

    /// Gives memory back to the arena until `bytes` can be leased there, for a value about to be received. Otherwise each large
    /// value would wait for a tick once memory is full. Returns false if that would take long (above
    /// `limits::MADE_SPACE_BYTES_MAX`), or if this shard holds little and other shards should free the memory.
    pub fn make_space(&mut self, bytes: usize, now: Timestamp) -> bool {
        self.make_body_room(bytes, now).is_ok()
    }

    /// Frees memory like `make_space`; [`Fault::Full`] means that waiting will not help. The store that follows counts the
    /// refusal.
    pub(crate) fn make_body_room(&mut self, bytes: usize, now: Timestamp) -> Result<(), Fault> {
        let demand = Demand::Bytes { bytes, is_kept: false };
        let is_for_ticks = bytes > limits::MADE_SPACE_BYTES_MAX || self.held_bytes() < self.share_bytes() / 2;
        if is_for_ticks && self.may_evict_for(demand) {
            return Err(Fault::Busy);
        }
        let gathered = self.gather(demand, now);
        self.end_purge();
        gathered.map_err(Refusal::fault)
    }

    /// Whether the memory for a store is available now. Leases the missing pages if the arena has them.
    pub(in crate::engine) fn has_room(&mut self, need: &Need) -> bool {
        (self.log.fits_open(need.queue, need.group, need.record_bytes) || self.log.free_count() > self.spare_beside(need))
            && (self.log.free_pages_count() >= need.pages || (self.may_lease() && self.log.lease_pages(need.pages)))
            && (!self.keeps || self.has_room_beside_kept(need))
    }

    #[cold]
    fn has_room_beside_kept(&mut self, need: &Need) -> bool {
        // Commit lines and overflow lines, each at most once.
        (0..2).all(|_| !self.index.is_short() || self.index.commit_ahead()) && self.may_keep(Demand::Record(need))
    }

    /// Frees memory for a store.
    pub(in crate::engine) fn make_room(&mut self, need: &Need, now: Timestamp) -> Result<(), Refusal> {
        self.provide(Demand::Record(need), now)
    }

    /// Gives memory back to the arena until `bytes` can be leased there.
    pub(in crate::engine) fn make_arena_room(&mut self, bytes: usize, now: Timestamp) -> Result<(), Refusal> {
        self.provide(Demand::Bytes { bytes, is_kept: false }, now)
    }

    /// Asks other cores for a body and a segment. A store that must wait drops the body that it has leased, and those bytes would
    /// seem to meet a request for the segment alone.
    #[cold]
    pub(in crate::engine) fn want_body_again(&self, form: &Form, refusal: Refusal) {
        if let (Form::Body(body), Refusal::Busy) = (form, refusal)
            && Arc::strong_count(body) == 1
        {
            self.arena.want(body.footprint_bytes() + self.log.segment_bytes());
        }
    }

    /// Charges the memory of a structure, after freeing memory if necessary.
    pub(in crate::engine) fn charge(&mut self, bytes: usize, now: Timestamp) -> Result<(), Fault> {
        if !self.arena.charge(bytes) {
            self.make_arena_room(bytes, now).map_err(Refusal::fault)?;
            // If another core has taken the memory meanwhile, the next ticks free it again.
            self.arena.charge_used(bytes);
        }
        Ok(())
    }

    /// Charges buffers in steps, without the copies for which running requests have reserved memory.
    #[inline]
    pub(crate) fn charge_buffers(&self, charge: &mut Charge, bytes: usize) {
        let unreserved_bytes = if bytes > 0 { bytes.saturating_sub(self.arena.running_bytes()) } else { 0 };
        charge.resize(&self.arena, unreserved_bytes.next_multiple_of(limits::HELD_BYTES_STEP));
    }

    /// Makes sure that the index can take a new key, on an engine where some items cannot, or need not, be evicted for it.
    #[cold]
    pub(in crate::engine) fn make_index_room(&mut self, hash: u64, now: Timestamp) -> Result<(), Refusal> {
        let has_memory = self.arena.has_free(self.log.segment_bytes());
        // With a flash tier the index grows while the memory is full, and a spill makes room for it.
        let may_evict = has_memory || !self.has_flash();
        if self.index.has_vacancy(hash)
            || (may_evict && self.index.weakest(hash, |location| self.may_evict(location)).is_some())
        {
            return Ok(());
        }
        if has_memory {
            // The chain has its maximum length: its keys were crafted to collide.
            self.statistics.out_of_memory += 1;
            return Err(FULL);
        }
        self.make_arena_room(0, now).and(Err(Refusal::Again))
    }

    /// Whether an item may be evicted for another one.
    pub(in crate::engine) fn may_evict(&self, location: Location) -> bool {
        let record = self.log.record(location);
        let is_spared = self.options.eviction_disabled && (self.hand.is_none() || !self.is_volatile(location));
        record.unreadable(self.now.seconds(), self.fence) || !(is_spared || self.is_kept(record.key()))
    }

    /// Frees memory. If that fails, takes an overdraft, asks the other cores, or counts a refusal.
    fn provide(&mut self, demand: Demand<'_>, now: Timestamp) -> Result<(), Refusal> {
        let mut gathered = self.gather(demand, now);
        if gathered.is_err_and(|refusal| self.replay_overdraws(demand, refusal)) {
            self.credit_bytes.get_or_insert(0);
        }
        if let (Err(_), Some(before)) = (gathered, self.credit_bytes) {
            let after = before + self.arena.excess_bytes() + self.bytes_of(demand) + CREDIT_SEGMENTS * self.log.segment_bytes();
            self.arena.note_credit(before, after);
            self.credit_bytes = Some(after);
            // Other cores may use up the credit: the write is then retried, and takes more.
            _ = self.gather(demand, now);
            gathered = Ok(());
        }
        self.end_purge();
        match gathered {
            // Other cores evict for this one as long as they can, so each write gets the full timeout.
            Ok(()) if self.hand.is_some() || self.has_flash() => self.waiting_since = Timestamp::default(),
            Ok(()) => {}
            Err(Refusal::Final(_)) => self.statistics.out_of_memory += 1,
            Err(_) => self.arena.want(self.request_bytes(demand)),
        }
        gathered
    }

    /// The bytes to ask of other cores. A kept value that is in memory already still needs room within the bound of kept items,
    /// which their spills can make.
    fn request_bytes(&self, demand: Demand<'_>) -> usize {
        let more_bytes = match demand {
            Demand::Record(need) if self.has_flash() && need.queue.is_kept() => need.more_bytes,
            _ => 0,
        };
        self.bytes_of(demand).max(self.log.segment_bytes() + more_bytes)
    }

    /// The loop in the head of this file. Each round frees at least a page, so the demand bounds the work.
    fn gather(&mut self, demand: Demand<'_>, now: Timestamp) -> Result<(), Refusal> {
        let mut victims = 0;
        for _ in 0..ROUNDS_MAX + self.bytes_of(demand) / PAGE_BYTES {
            let may_keep = self.may_keep(demand);
            if may_keep && self.is_met(demand) {
                return Ok(());
            }
            if may_keep && (self.exchange(demand) || self.log.leaving.shed() || self.arena.reuse_heap_gaps()) {
                continue;
            }
            let may_expire = may_keep && self.hand.is_some() && !self.exceeds_node(demand);
            if may_keep && self.may_evict_for(demand) {
                if self.held_bytes() < self.share_bytes() {
                    self.arena.want(self.log.segment_bytes());
                }
                self.claim(self.bytes_of(demand));
                // In a small memory, the buffers of the flash tier leave kept values less than their bound.
                if !(self.free_one(self.supply(), now.seconds(), |engine| engine.has_pages_for(demand))
                    || (self.has_flash() && self.free_one(Supply::Kept, now.seconds(), |_| false)))
                {
                    break;
                }
            } else if let Some(supply) =
                self.precious_supply(may_keep).filter(|_| demand.value_bytes() < self.arena.limit_bytes())
            {
                if !self.free_one(supply, now.seconds(), |_| false) {
                    break;
                }
            } else if victims >= DEAD_SEGMENTS_MAX {
                break;
            } else if !(self.free_dead(now) || (may_expire && self.evict_expiring_for_write(now))) {
                if may_keep && self.arena.waive_heap_gaps() {
                    continue;
                }
                let may_spill = self.has_flash() && demand.value_bytes() < self.arena.limit_bytes();
                return Err(if self.waits_for_others(may_expire || may_spill, now) { Refusal::Busy } else { FULL });
            }
            victims += 1;
        }
        Err(Refusal::Busy)
    }

    /// Evicts under a volatile policy. Other cores with better victims first get some time to free the memory.
    fn evict_expiring_for_write(&mut self, now: Timestamp) -> bool {
        self.evict_expiring(Urgency::Write, now.seconds())
            || (!self.waits_for_others(false, now) && self.evict_expiring(Urgency::Overdue, now.seconds()))
    }

    /// Free bytes of the arena that are certain to meet a demand.
    fn bytes_of(&self, demand: Demand<'_>) -> usize {
        self.log.segment_bytes().saturating_add(demand.value_bytes())
    }

    fn is_met(&mut self, demand: Demand<'_>) -> bool {
        let Demand::Record(need) = demand else { return self.arena.has_free(self.bytes_of(demand)) };
        // The index grows with the items of a segment, so it gets its memory first. Without eviction, the spare segment would
        // never come back.
        let spare = if self.options.eviction_disabled { self.spare() } else { 0 };
        while self.has_room(need) {
            let is_fed = !self.index.is_short() || self.index.commit_ahead() || self.log.segments_count() < SPARE_SEGMENTS_MIN;
            if is_fed || self.log.give_back(spare) == 0 {
                return true;
            }
            self.index.commit_ahead();
        }
        false
    }

    /// Whether a drain may pause, because the long values evicted so far have freed enough pages.
    fn has_pages_for(&mut self, demand: Demand<'_>) -> bool {
        match demand {
            Demand::Record(need) => need.pages > 0 && self.has_room(need),
            Demand::Bytes { .. } => self.log.free_pages_count() * PAGE_BYTES >= self.bytes_of(demand),
        }
    }

    /// Whether kept items stay within their bound with this demand.
    fn may_keep(&mut self, demand: Demand<'_>) -> bool {
        let more_bytes = match demand {
            Demand::Record(need) if need.queue.is_kept() => {
                let fits_open = self.log.fits_open(need.queue, need.group, need.record_bytes);
                need.more_bytes + if fits_open { 0 } else { self.log.segment_bytes() }
            }
            Demand::Bytes { bytes, is_kept: true } => bytes.max(1),
            _ => return true,
        };
        self.may_keep_bytes(more_bytes)
    }

    /// Whether kept items stay within their bound with `more_bytes` more.
    pub(in crate::engine) fn may_keep_bytes(&mut self, more_bytes: usize) -> bool {
        self.note_kept();
        more_bytes == 0
            || self.has_credit()
            || self.arena.kept_bytes().saturating_add(more_bytes) <= self.arena.kept_bytes_max()
    }

    /// Whether eviction is allowed, and could free enough.
    fn may_evict_for(&self, demand: Demand<'_>) -> bool {
        !self.options.eviction_disabled && !self.exceeds_node(demand)
    }

    fn exceeds_node(&self, demand: Demand<'_>) -> bool {
        matches!(demand, Demand::Bytes { bytes, .. } if bytes > self.arena.limit_bytes().saturating_sub(self.arena.kept_bytes()))
    }

    /// Whether a write that would be refused should wait for other cores to free dead memory; idle cores are asleep. With
    /// `may_expire`, they may also evict items with an expiry, or spill.
    fn waits_for_others(&mut self, may_expire: bool, now: Timestamp) -> bool {
        if !self.arena.has_dead_beside(self.options.core, now.seconds()) {
            self.waiting_since = Timestamp::default();
            return false;
        }
        if now.unix_ms.abs_diff(self.waiting_since.unix_ms) >= WAIT_PERIOD_MS {
            self.waiting_since = now;
        }
        now.unix_ms.abs_diff(self.waiting_since.unix_ms) < if may_expire { WAIT_EVICTING_MS_MAX } else { WAIT_MS_MAX }
    }

    /// Leases the missing memory, or gives free memory of one kind back to lease the other. False when neither can be done.
    fn exchange(&mut self, demand: Demand<'_>) -> bool {
        let Demand::Record(need) = demand else { return self.give_free_back() > 0 };
        let spare = self.spare_beside(need);
        if !self.log.has_room(need.queue, need.group, need.record_bytes, spare) {
            let unneeded = self.log.free_pages_count().saturating_sub(need.pages) * PAGE_BYTES;
            let given = unneeded >= self.log.segment_bytes() && self.log.give_pages_back(need.pages) > 0;
            return (given || self.may_lease()) && self.log.lease();
        }
        // The free segment that the record needs stays.
        let kept = spare + usize::from(!self.log.fits_open(need.queue, need.group, need.record_bytes));
        let given = self.log.give_back(kept) > 0;
        if given {
            self.log.lease_pages(need.pages);
        }
        given
    }

    /// Gives a free segment and all free pages back to the arena. Returns their bytes.
    fn give_free_back(&mut self) -> usize {
        self.log.give_back(self.spare()) + self.log.give_pages_back(0)
    }

    /// Leases a segment, where the arena has one for this shard.
    pub(in crate::engine) fn lease_free(&mut self) -> bool {
        self.may_lease() && self.log.lease()
    }

    /// Leases a segment even if other shards wait for memory: the drain that needs it frees another one.
    pub(in crate::engine) fn lease_for_drain(&mut self) -> bool {
        while !self.log.lease() {
            if self.log.give_pages_back(0) == 0 && !self.log.leaving.shed() {
                return false;
            }
        }
        true
    }

    /// Leases a segment for stubs, if necessary beyond the limit: without it, no spill could free memory.
    pub(in crate::engine) fn lease_beyond_limit(&mut self) -> bool {
        self.lease_for_drain() || self.arena.clone().with_credit(self.log.segment_bytes(), || self.log.lease())
    }
}

/// Memory for the writes of a transaction or multi-key command.
impl Engine {
    /// Decides whether writes of about `bytes` to the database with this id may begin.
    ///
    /// # Errors
    /// [`Fault::Full`], [`Fault::Busy`], or the error of `may_write`.
    pub(crate) fn admit(&mut self, bytes: usize, database: u8, now: Timestamp) -> Result<(), Fault> {
        self.pass_gate()?;
        self.admit_bytes(bytes, database, now)
    }

    /// Checks only the memory, for a command that has passed the disk's check of `admit` already.
    pub(crate) fn admit_bytes(&mut self, bytes: usize, database: u8, now: Timestamp) -> Result<(), Fault> {
        // If items may be evicted, each write frees its own memory.
        if self.evicts_for(database) && self.arena.excess_bytes() + bytes <= self.overdraft_bytes_max() {
            return Ok(());
        }
        self.ensure_room(bytes, database, now)
    }

    /// Runs writes that must not run out of memory. If none can be freed, they exceed the limit and the bound of kept items, up
    /// to the arena's ceiling. The caller bounds the excess by calling `ensure_room` first.
    pub fn overdraw<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        if self.credit_bytes.is_some() {
            return work(self);
        }
        self.begin_overdraft();
        let result = work(self);
        self.end_overdraft();
        result
    }

    /// Treats all writes as `overdraw` does, until `end_overdraft`.
    pub(in crate::engine) fn begin_overdraft(&mut self) {
        self.credit_bytes = Some(0);
    }

    pub(in crate::engine) fn end_overdraft(&mut self) {
        if let Some(bytes @ 1..) = self.credit_bytes.take() {
            self.arena.note_credit(bytes, 0);
            self.note_kept();
        }
    }

    /// Whether to refuse a command that may add data to a database or node that is above its bound and cannot evict. The check is
    /// needed because the growth of a long structure is measured only after the command.
    pub(in crate::engine) fn keeps_no_more(&mut self, call: Call, now: Timestamp) -> bool {
        self.registry.spec(call.number).is_some_and(|spec| spec.flags & flag::DENYOOM != 0)
            && self.refuses_growth(call.database, now)
    }

    /// Whether the database with this id is above its bound, and no memory can be freed.
    pub(crate) fn refuses_growth(&mut self, database: u8, now: Timestamp) -> bool {
        self.is_above_bound(database) && self.ensure_room(0, database, now) == Err(Fault::Full)
    }

    /// Whether the database with this id, or the node, may not evict and takes more memory than it should.
    pub(crate) fn is_above_bound(&mut self, database: u8) -> bool {
        self.note_kept();
        (self.options.eviction_disabled && self.arena.excess_bytes() > 0)
            || (self.numbers.is_kept(database) && self.arena.kept_bytes() > self.arena.kept_bytes_max())
    }

    pub(in crate::engine) fn may_overdraw(&mut self, database: u8) -> bool {
        self.note_kept();
        self.spare_bytes(database) > 0 && self.arena.excess_bytes() < self.overdraft_bytes_max()
    }

    /// Bytes by which a database can still grow, the overdraft included.
    pub(in crate::engine) fn spare_bytes(&self, database: u8) -> usize {
        let arena = &self.arena;
        let spare = |limit: usize, taken| (limit + self.overdraft_bytes_max()).saturating_sub(taken);
        let staying = if self.options.eviction_disabled { arena.used_bytes() } else { arena.kept_bytes() };
        let kept = if self.numbers.is_kept(database) { spare(arena.kept_bytes_max(), arena.kept_bytes()) } else { usize::MAX };
        spare(arena.limit_bytes(), staying).min(kept)
    }

    pub(crate) fn evicts_for(&self, database: u8) -> bool {
        !self.options.eviction_disabled && !self.numbers.is_kept(database)
    }

    pub(in crate::engine) fn overdraft_bytes_max(&self) -> usize {
        self.arena.limit_bytes() / OVERDRAFT_PART
    }
}

/// Memory for a replica that another node has acknowledged. The same items need more memory on the way than where they lie, so without
/// an overdraft a full node could not get them all back.
impl Engine {
    /// Lets the merge of a replica or of one part take an overdraft until `end_replay`, if its item may not be evicted.
    pub(crate) fn begin_replay(&mut self, replica: &Replica<'_>) {
        self.replay_overdraft_bytes = match self.is_precious(&replica.key) {
            false => 0,
            // A delete must get through where nothing else does, because it frees memory.
            true if replica.tombstone => self.overdraft_bytes_max(),
            true => self.arena.replay_overdraft_bytes(),
        };
    }

    pub(crate) fn end_replay(&mut self) {
        self.replay_overdraft_bytes = 0;
        self.end_overdraft();
    }

    /// Whether a replica's value was received with an overdraft that its item may not take.
    pub(in crate::engine) fn is_beyond_overdraft(&self, value: Value<'_>) -> bool {
        matches!(value, Value::Body(body) if body.is_overdraft) && self.arena.excess_bytes() > self.replay_overdraft_bytes
    }

    fn replay_overdraws(&self, demand: Demand<'_>, refusal: Refusal) -> bool {
        let (arena, overdraft_bytes) = (&self.arena, self.replay_overdraft_bytes);
        let kept_bytes = match demand {
            Demand::Record(need) => need.more_bytes,
            Demand::Bytes { bytes, .. } => bytes,
        };
        // With a flash tier, the replica waits for a spill instead.
        overdraft_bytes > 0
            && (refusal == FULL || !self.has_flash())
            && arena.fits_overdraft(self.bytes_of(demand), overdraft_bytes)
            && (!self.keeps || arena.kept_bytes() + kept_bytes <= arena.kept_bytes_max() + overdraft_bytes)
    }
}

/// Freeing memory in a tick: in advance, and for other cores.
impl Engine {
    /// Frees memory before a store needs it. Returns whether there may be more to do.
    pub(super) fn free_ahead(&mut self, now: Timestamp, budget: u32) -> bool {
        if self.claimed_bytes > 0 && !self.is_below_share() {
            self.arena.note_claim(std::mem::take(&mut self.claimed_bytes), 0);
        }
        if self.drain.is_none() {
            self.sweep(now);
        }
        // Without eviction no core keeps free memory, so that a full arena is a full node.
        if self.options.eviction_disabled
            && self.log.give_back(self.spare().max(self.drain.is_some().into())) + self.log.give_pages_back(0) > 0
        {
            return true;
        }
        if self.drain.is_none() && self.gives(self.owed_bytes(now), now) {
            if let bytes @ 1.. = self.give_free_back() {
                self.arena.satisfy(bytes);
                return true;
            }
            let held = self.held_bytes();
            if !(self.choose(self.supply(), now.seconds()) || (self.has_flash() && self.choose(Supply::Kept, now.seconds()))) {
                return false;
            }
            self.arena.satisfy(held.saturating_sub(self.held_bytes()));
            if self.drain.is_none() {
                return true;
            }
        }
        if self.drain.is_none() && self.catch_up(now) && self.drain.is_none() {
            return true;
        }
        if self.drain.is_none()
            && self.supply_ahead().is_some_and(|supply| self.choose(supply, now.seconds()))
            && self.drain.is_none()
        {
            return true;
        }
        if self.log.free_pages_count() > PAGES_KEPT_MAX {
            self.log.give_pages_back(PAGES_KEPT_MAX);
        }
        if self.drain.is_none() && self.short_of_free() {
            self.claim(self.log.segment_bytes());
            self.choose(self.supply(), now.seconds());
        }
        if self.drain.is_none() && !self.is_arena_full() {
            self.compact_ahead(now);
        }
        if self.drain.is_none() && !(self.is_near_refusal() && self.compact()) {
            return (self.owes_expiring() && self.evict_expiring(Urgency::Ahead, now.seconds()))
                || !self.log.leaving.is_empty();
        }
        self.drain_slice(budget, now.seconds());
        true
    }

    /// Frees memory for a busier shard: see `rebalance`. False if this shard keeps pace, or the node has enough memory.
    fn catch_up(&mut self, now: Timestamp) -> bool {
        let Some(queue) = self.lagging_queue() else { return false };
        if self.options.eviction_disabled || self.missing_bytes(self.arena.limit_bytes() / MARGIN_PART) == 0 {
            return false;
        }
        self.laps.catching_up = Some(queue);
        let has_freed = self.log.give_back(self.reserve_count()) + self.log.give_pages_back(0) > 0
            || self.choose(Supply::Usual, now.seconds());
        self.laps.catching_up = None;
        has_freed
    }

    /// Whether stores will have to free their own memory unless ticks come soon.
    pub(crate) fn wants_tick(&self) -> bool {
        self.drain.is_some() || !self.log.leaving.is_empty() || self.short_of_free() || self.has_flash_work()
    }

    /// Under a volatile policy: whether this shard should evict now, before a write has to wait, or while a write of another core
    /// waits.
    fn owes_expiring(&self) -> bool {
        self.hand.is_some() && {
            // A request that cannot be met is no reason to evict.
            let wanted = Some(self.arena.wanted_bytes())
                .filter(|bytes| !self.exceeds_node(Demand::Bytes { bytes: *bytes, is_kept: false }));
            self.missing_bytes(wanted.unwrap_or(0) + self.expiring_margin_bytes()) > 0
        }
    }

    /// Starts to compact a sparse segment although memory is not short. Recently written items tend to change again, which would
    /// waste the copying, so more is compacted while nothing is written.
    fn compact_ahead(&mut self, now: Timestamp) {
        let is_quiet = now.unix_ms.saturating_sub(self.last_version.given_at().unix_ms) >= QUIET_MS;
        if let Some(id) = self.log.dispensable(is_quiet)
            && (self.log.free_count() > 0 || self.lease_free())
        {
            self.start(id, Reason::Compaction);
        }
    }

    /// Grows the index like `grow_index`, and gives up a free segment for it if the arena is full. Small shards accept longer
    /// chains instead.
    pub(super) fn feed_index(&mut self) {
        if self.index.is_short()
            && !self.index.commit_ahead()
            && self.log.segments_count() >= RESERVE_SEGMENTS_MIN
            && self.log.give_back(self.spare()) > 0
        {
            self.index.commit_ahead();
        }
        self.grow_index();
    }

    /// Publishes the second from which other cores should wait for a tick of this core before they refuse a write.
    pub(super) fn note_dead(&mut self) {
        let can_spill = self.can_spill_precious();
        let has_free = self.log.free_count() > self.spare() || self.log.free_pages_count() > 0 || !self.log.leaving.is_empty();
        let is_draining = self.drain.is_some_and(|drain| matches!(drain.reason, Reason::Expired | Reason::Compaction));
        let is_sparse = self.is_near_refusal() && self.log.sparsest(self.log.free_count() == 0).is_some();
        let can_give = is_draining || is_sparse || self.has_expiring();
        let second = if can_spill {
            SPILLING.0
        } else if self.is_sweeping() || can_give || (has_free && self.options.eviction_disabled) {
            self.earliest_dead_s()
        } else {
            let flush_s = self.planned.map_or(u32::MAX, |at| at.seconds().0);
            self.counts.earliest_s.max(self.sweep.next_second()).min(flush_s)
        };
        self.arena.note_dead_from(self.options.core, Seconds(second));
    }

    /// Makes other cores wait for a tick of this one before they refuse a write, because its items have changed between two ticks.
    pub(in crate::engine) fn note_unknown_dead(&self) {
        self.arena.lower_dead_from(self.options.core, Seconds(self.earliest_dead_s()));
    }

    fn earliest_dead_s(&self) -> u32 {
        SPILLING.0 + u32::from(self.has_flash())
    }

    /// Bytes that the cores should give back in their ticks. Ends a request that is met, or that no allowed eviction can meet.
    fn owed_bytes(&self, now: Timestamp) -> usize {
        let wanted = self.arena.wanted_bytes();
        // Other cores lease too until the requesting core runs again, so a little more than the request must be free.
        let margin = wanted.min(self.arena.limit_bytes() / MARGIN_PART);
        if !self.options.eviction_disabled && self.missing_bytes(wanted.saturating_add(margin)) > 0 {
            return wanted.max(self.missing_bytes(0));
        }
        // A request also wakes the cores that have dead memory.
        let others_give = || self.arena.has_dead_beside(self.options.core, now.seconds());
        let stays = || match self.hand {
            _ if self.has_flash() && self.precious_shortage().is_none() => false,
            // The request stays while any core can spill for it, this one included.
            _ if self.spills_beside(u16::MAX) => true,
            // Cores with victims can always free something, so the request must end when it is met.
            Some(_) => self.owes_expiring() && (self.has_expiring() || others_give()),
            None => others_give(),
        };
        if wanted > 0 && !stays() {
            self.arena.satisfy(wanted);
        }
        0
    }

    /// Whether this shard should free a part of the bytes that all shards owe.
    fn gives(&self, owed_bytes: usize, now: Timestamp) -> bool {
        if owed_bytes == 0 || self.log.held_bytes() == 0 {
            return false;
        }
        // If this shard has only one item, stored a moment ago, that item would be evicted at once: other shards free memory
        // first.
        let age_ms = now.unix_ms.saturating_sub(self.last_version.given_at().unix_ms);
        if self.options.cores > 1 && self.index.live <= 1 && age_ms < self.only_item_ms(owed_bytes) {
            return false;
        }
        // Each core frees its part of the request, at least a segment, until it is down to its share less that part.
        let part = (owed_bytes / usize::from(self.options.cores.max(1))).max(self.log.segment_bytes());
        // The buffers of connections belong to no core, and leave each core less than its share. So a core also frees memory if
        // it holds half of an equal part of all used memory; otherwise no core would.
        let cores = usize::from(self.options.cores.max(1));
        let (held, used) = (self.held_bytes(), self.arena.used_bytes().saturating_sub(self.arena.kept_bytes()));
        held + part > self.share_bytes()
            || 2 * held * cores >= used
            || (self.log.queue_bytes(Queue::Kept) > 0 && self.supply() == Supply::Kept)
    }

    /// The time for which the only item of a shard is not evicted for the node. A long write leaves buffers of the log and gaps in the
    /// heap, which end by themselves: its item must not pay for them.
    fn only_item_ms(&self, owed_bytes: usize) -> u64 {
        let passing_bytes = self.arena.charged_for(Purpose::Log) + self.arena.charged_for(Purpose::HeapGaps);
        if owed_bytes <= passing_bytes { PASSING_SHORTAGE_MS } else { LONE_ITEM_MS }
    }

    /// Whether fewer segments are free than should be, and the arena has no more.
    fn short_of_free(&self) -> bool {
        if self.options.eviction_disabled || self.log.segments_count() < RESERVE_SEGMENTS_MIN {
            return false;
        }
        self.is_arena_full() && self.log.free_count() < self.reserve_count()
    }

    /// Segments that are kept free in advance.
    fn reserve_count(&self) -> usize {
        2 + self.log.segments_count() / RESERVE_PART
    }
}

/// Shares of the memory, and the missing bytes.
impl Engine {
    /// Whether this shard may lease more from the arena. A shard that has its share leaves the memory that another shard waits
    /// for.
    fn may_lease(&self) -> bool {
        let wanted = self.arena.wanted_bytes();
        (wanted == 0 && self.yielded_bytes() == 0)
            || self.held_bytes() < self.share_bytes()
            || self.options.eviction_disabled
            || self.has_credit()
            || self.missing_bytes(wanted.saturating_add(self.log.segment_bytes())) == 0
    }

    /// Claims `bytes` from the other shards, if this shard must evict for them while it is below its share.
    fn claim(&mut self, bytes: usize) {
        if self.options.cores > 1 && self.is_below_share() {
            let bytes = bytes + self.log.segment_bytes();
            self.arena.note_claim(std::mem::replace(&mut self.claimed_bytes, bytes), bytes);
            // Even the smallest request wakes sleeping cores.
            self.arena.want(1);
        }
    }

    fn is_below_share(&self) -> bool {
        let share = self.share_bytes();
        self.held_bytes() + self.log.segment_bytes() <= share - share / TOLERANCE_PART
    }

    /// Free bytes that this shard leaves to the claims of others.
    #[inline]
    fn yielded_bytes(&self) -> usize {
        match self.arena.claimed_bytes() {
            claimed @ 1.. if self.is_above_share() => claimed.min(self.arena.limit_bytes() / MARGIN_PART),
            _ => 0,
        }
    }

    #[cold]
    fn is_above_share(&self) -> bool {
        // A shard with nothing but a large index has no victims, and must be able to lease.
        let evictable_bytes = self.log.queue_bytes(Queue::Small) + self.log.queue_bytes(Queue::Main);
        let segment_bytes = self.log.segment_bytes();
        self.held_bytes() > self.share_bytes() + segment_bytes && evictable_bytes >= SPARE_SEGMENTS_MIN * segment_bytes
    }

    fn has_credit(&self) -> bool {
        self.credit_bytes.is_some_and(|bytes| bytes > 0)
    }

    /// Bytes that must still be evicted on this node for `bytes` to be free for this shard.
    fn missing_bytes(&self, bytes: usize) -> usize {
        let staying = self.arena.used_bytes().saturating_sub(self.arena.leaving_bytes());
        (staying + self.yielded_bytes()).saturating_add(bytes).saturating_sub(self.usable_bytes())
    }

    /// The memory limit, or less on a node that has run out of segments below the limit.
    fn usable_bytes(&self) -> usize {
        let limit = self.arena.limit_bytes();
        if self.arena.is_out_of_segments() { limit.min(self.arena.used_bytes()) } else { limit }
    }

    /// Whether one more segment requires an eviction.
    pub(in crate::engine) fn is_arena_full(&self) -> bool {
        self.missing_bytes(self.log.segment_bytes()) > 0
    }

    /// Whether writes are refused, or soon will be, unless dead memory is found.
    pub(super) fn is_near_refusal(&self) -> bool {
        let margin = self.options.item_bytes_max as usize + self.log.segment_bytes();
        (self.options.eviction_disabled && self.missing_bytes(margin) > 0)
            || self.owes_expiring()
            || (self.keeps && self.arena.kept_bytes() + margin > self.arena.kept_bytes_max())
    }

    /// Free segments that stores leave for the copies that a drain makes. A tiny shard has none to spare, and copies less.
    pub(in crate::engine) fn spare(&self) -> usize {
        usize::from(self.log.held_bytes() >= SPARE_SEGMENTS_MIN * self.log.segment_bytes())
    }

    /// Free segments that a store needs beside the one for its record.
    #[inline]
    fn spare_beside(&self, need: &Need) -> usize {
        self.spare() + self.log.more_segments(need.record_bytes)
    }

    /// Bytes of the arena that this shard holds, without kept items.
    pub(in crate::engine) fn held_bytes(&self) -> usize {
        self.log.held_bytes() + self.index.bytes() - self.kept_bytes()
    }

    /// This shard's even share of the node's memory limit, in bytes.
    pub(in crate::engine) fn limit_share_bytes(&self) -> usize {
        self.arena.limit_bytes() / usize::from(self.options.cores.max(1))
    }

    /// Bytes that this shard may hold when other shards want memory, without kept items.
    pub(in crate::engine) fn share_bytes(&self) -> usize {
        self.usable_bytes().saturating_sub(self.arena.kept_bytes()) / usize::from(self.options.cores.max(1))
    }
}

impl Demand<'_> {
    /// Bytes needed outside the record.
    fn value_bytes(self) -> usize {
        match self {
            Self::Record(need) => need.pages * PAGE_BYTES,
            Self::Bytes { bytes, .. } => bytes,
        }
    }
}

const FULL: Refusal = Refusal::Final(Error::OutOfMemory);
/// Rounds of freeing memory for one write, in addition to one for each page that it needs.
const ROUNDS_MAX: usize = 64;
/// Segments that one write compacts before it yields to other requests.
const DEAD_SEGMENTS_MAX: usize = 16;
/// Segments of credit beyond a demand: the spare one, and a step of each table of the index.
const CREDIT_SEGMENTS: usize = 3;
/// Writes wait for other cores' dead memory for at most this many milliseconds in each period. That is long enough to wake a
/// core, and cores that always have dead memory cannot delay refusals for long.
const WAIT_MS_MAX: u64 = 50;
/// The timeout under a volatile policy, where a full node is the rule and a refusal the exception.
const WAIT_EVICTING_MS_MAX: u64 = 800;
const WAIT_PERIOD_MS: u64 = 1000;
/// At most one part in this many of the memory is freed beyond a request, or kept free for claims.
const MARGIN_PART: usize = 32;
/// A shard may lack one part in this many of its share without a claim: the buffers of connections take from all shares.
const TOLERANCE_PART: usize = 8;
/// Shards with fewer segments leave none to spare.
const SPARE_SEGMENTS_MIN: usize = 4;
/// Shards with fewer segments keep none free in advance.
const RESERVE_SEGMENTS_MIN: usize = 8;
/// One free segment is kept for this many in use, in addition to two.
const RESERVE_PART: usize = 512;
/// Milliseconds for which the only item of a shard is not evicted for other shards.
const LONE_ITEM_MS: u64 = 20;
/// The same while the shortage will probably end by itself. A parked core then takes up to a second more, and a write may be waiting.
const PASSING_SHORTAGE_MS: u64 = 2000;
const _: () = assert!(PASSING_SHORTAGE_MS + 1000 < limits::STARVED_MS_MAX);
/// Time without writes after which fuller segments are compacted too, in milliseconds.
const QUIET_MS: u64 = 50;
/// Free pages that a shard keeps for its next long values.
const PAGES_KEPT_MAX: usize = 32;
/// Admitted writes may exceed the memory by one part in this many: as much as the longest collection takes.
const OVERDRAFT_PART: usize = 8;

#[cfg(test)]
mod tests {
    use crate::arena::Arena;
    use crate::command::{Command, Reply, Store, Value, Verb};
    use crate::engine::{Engine, Options};
    use crate::key::Key;
    use crate::time::Timestamp;

    const NOW: Timestamp = Timestamp { unix_ms: 1_700_000_000_000 };

    fn set(engine: &mut Engine, number: usize) -> bool {
        let (name, verb) = (number.to_string(), Verb::Store(Store::default()));
        matches!(
            engine.execute(&Command { key: Key::new(name.as_bytes()), verb, value: Value::Bytes(&[0; 2000]) }, NOW),
            Reply::Stored(_)
        )
    }

    /// Symptom: above 256 GiB each new segment made all cores give one up. Cause: shares were parts of memory that no segment can have.
    /// Cure: a node without a free segment counts as full.
    #[test]
    #[cfg_attr(miri, ignore = "thousands of stores take long there")]
    fn segments_stay_full_and_every_core_stores_where_they_end_below_the_limit() {
        let arena = Arena::with_segments(32 << 20, 32 << 20, 2, 8 << 20).unwrap();
        let options = |core| Options { item_bytes_max: 1 << 20, core, cores: 2, eviction_disabled: false, replication: None };
        let mut engines = [0, 1].map(|core| Engine::with_secret(options(core), arena.clone(), [1, 2]));
        // One core has all segments before the other begins.
        for number in 0..20_000 {
            let core = if number < 5000 { 0 } else { number % 2 };
            assert!((0..10).any(|_| {
                engines.iter_mut().for_each(|engine| _ = engine.tick(NOW, 64));
                set(&mut engines[core], number)
            }));
        }
        let held = engines.each_ref().map(|engine| engine.statistics().item_bytes);
        assert!(held.iter().sum::<u64>() > 7 << 20, "{held:?}");
    }

    /// Symptom: refusals took a whole core. Cause: each checked all extents. Cure: they share one sweep each second.
    #[test]
    #[cfg_attr(miri, ignore = "hundreds of stores take long there")]
    fn a_refusal_does_not_look_at_the_extents_again_within_a_second() {
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: true, replication: None };
        let mut engine = Engine::with_secret(options, Arena::new(1 << 20, 1 << 20, 1).unwrap(), [1, 2]);
        assert!((0..1000).any(|number| !set(&mut engine, number)));
        // Only a sweep of this extent can notice the change.
        engine.log.extent_mut(0).expiry_max_s = 1;
        assert!(!engine.free_dead(NOW));
        assert!(engine.free_dead(NOW.plus_ms(1000)));
    }
}
