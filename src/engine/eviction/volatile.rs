//! Evicts only items with an expiry, like Redis' `maxmemory-policy volatile-*`.
//!
//! ```text
//!   a sample of the extents with expiring items --> the one of the lowest rank --> no other core has a much lower one? --> examine it
//!
//!   rank, by `Order`:   the time at which it entered its queue     unused items are evicted in place, used ones stay in main
//!                       its nearest expiry                         items that expire about as soon are evicted in place
//! ```
//!
//! Under this policy the engine behaves as if eviction were disabled (`reclaim`), with one more source of dead memory. Compaction
//! then frees the segment, so an item without an expiry is never lost for lack of space.
//!
//! Shares of the memory would not balance the cores, because items without an expiry may fill any part of each. So each core
//! publishes the rank of its next victim, and leaves the eviction to cores with lower ones.
//!
//! Lives here: the policy, and the choice of victims under it. Not here: the usual eviction (`eviction`), compaction (`store::compaction`).
//! Sampling follows Redis' `src/evict.c`, with extents in place of keys.

use super::Reason;
use crate::arena::PAGE_BYTES;
use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::engine::flash::Hindrance;
use crate::engine::store::segment::{Location, NEVER_S, Queue, State, expiry_max_of};
use crate::time::Seconds;

/// Which items may be evicted, outside the databases that are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Victims {
    All,
    Expiring(Order),
    None,
}

/// Which of the items with an expiry go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    LeastUsed,
    NearestExpiry,
}

/// The state of a volatile policy.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Hand {
    order: Order,
    /// The extent that was sampled last.
    id: usize,
    /// Extents in a row in which a waiting write has found no victim.
    spared_count: u32,
}

/// How far a core may evict ahead of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// A tick frees memory in advance.
    Ahead,
    /// A write lacks memory.
    Write,
    /// A write has waited for the other cores in vain.
    Overdue,
}

/// An extent with items to evict. Lower ranks go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    rank: u64,
    id: u32,
}

/// The test by which the items of a victim are evicted.
#[derive(Clone, Copy)]
enum Limit {
    Uses(u32),
    Expiry(Seconds),
}

impl Engine {
    /// Sets the eviction policy, which replaces `Options::eviction_disabled`. All engines of a node must get the same one.
    pub(crate) fn choose_victims(&mut self, victims: Victims) {
        if self.options.eviction_disabled && victims == Victims::All {
            self.demote_regions();
        }
        self.options.eviction_disabled = victims != Victims::All;
        self.may_refuse = self.keeps || self.options.eviction_disabled;
        self.hand = if let Victims::Expiring(order) = victims { Some(Hand { order, id: 0, spared_count: 0 }) } else { None };
        self.publish_rank();
        // Withdraw the claim, which would stay for ever: no shard evicts for it any more.
        self.arena.note_claim(std::mem::take(&mut self.claimed_bytes), 0);
    }

    /// Whether `evict_expiring` has anything to evict.
    pub(super) fn has_expiring(&self) -> bool {
        self.hand.is_some() && self.counts.expiring_places().any(|place| !self.numbers.is_kept(place))
    }

    /// Tells the other cores the rank of this core's next victim.
    pub(super) fn publish_rank(&mut self) {
        self.next_candidate();
    }

    /// Examines the items with an expiry in a segment, or some long values. False if there are none, if another core has much
    /// better victims, or if any core can spill instead.
    pub(super) fn evict_expiring(&mut self, urgency: Urgency, now: Seconds) -> bool {
        let Some(Hand { order, spared_count, .. }) = self.hand else { return false };
        if self.spills_beside(self.options.core) || self.precious_supply(true).is_some() {
            return false;
        }
        if self.free_expired(now) {
            return true;
        }
        let Some(candidate) = self.next_candidate() else { return false };
        if !self.is_first(order, candidate, urgency, now) {
            // The request wakes the other cores, and doubles the margin so that they may then sleep for a while.
            self.arena.want(self.expiring_margin_bytes());
            return false;
        }
        // The longer a write waits in vain, the fewer items stay.
        let is_waiting = urgency != Urgency::Ahead;
        let pressure = if is_waiting { (spared_count / SPARED_PER_USE).min(PRESSURE_MAX) } else { 0 };
        let limit = match order {
            Order::LeastUsed => Limit::Uses(pressure),
            Order::NearestExpiry => {
                let left_s = self.nearest_expiry_s(candidate.id).saturating_sub(now.0).saturating_add(1);
                Limit::Expiry(Seconds(now.0.saturating_add(left_s.saturating_add(left_s / 2).saturating_mul(1 << pressure))))
            }
        };
        let evicted_count = self.statistics.evicted;
        match self.log.extent(candidate.id).value_record() {
            Some(_) => self.judge_values(candidate.id, limit, now),
            None => self.judge_segment(candidate.id, limit, now),
        }
        if let Some(hand) = &mut self.hand {
            hand.spared_count = if self.statistics.evicted > evicted_count { 0 } else { spared_count + u32::from(is_waiting) };
        }
        true
    }

    /// Bytes that the node keeps free under a volatile policy.
    pub(super) fn expiring_margin_bytes(&self) -> usize {
        let segment_bytes = self.log.segment_bytes();
        (usize::from(self.options.cores) * segment_bytes).min(self.arena.limit_bytes() / MARGIN_PART).max(segment_bytes)
    }

    /// Samples the extents, and publishes the rank of the best one.
    fn next_candidate(&mut self) -> Option<Candidate> {
        let Hand { order, mut id, spared_count } = self.hand?;
        let end = if self.has_expiring() { self.log.extents_end() } else { 0 };
        // Neighbours have similar ages. A prime stride avoids them, and reaches every extent.
        let sampled = (0..end).filter_map(|_| {
            id = (id + STRIDE) % end;
            self.candidate(id, order)
        });
        let best = sampled.take(SAMPLES_COUNT).min();
        self.hand = Some(Hand { order, id, spared_count });
        self.arena.note_victim_rank(self.options.core, best.map_or(u64::MAX, |best| best.rank));
        best
    }

    fn candidate(&self, id: usize, order: Order) -> Option<Candidate> {
        let extent = self.log.extent_if(id).filter(|extent| extent.state != State::Draining && !extent.queue.is_kept())?;
        let expiry_s = Some(self.nearest_expiry_s(id as u32)).filter(|&second| second != NEVER_S)?;
        let rank = match order {
            // Open segments hold the newest items, and free nothing before they are full.
            _ if extent.state == State::Open => u64::MAX - 1,
            Order::LeastUsed => {
                let clock = self.arena.queue_clock();
                clock.saturating_sub(self.queue_size.weigh(extent.queue, clock.saturating_sub(extent.queued_at.node_bytes)))
            }
            Order::NearestExpiry => expiry_s.into(),
        };
        Some(Candidate { rank, id: id as u32 })
    }

    /// No item that may be evicted from an extent expires earlier. `NEVER_S` if it has none.
    fn nearest_expiry_s(&self, id: u32) -> u32 {
        let extent = self.log.extent(id);
        match extent.value_record() {
            Some(location) if self.is_volatile(location) => expiry_max_of(self.log.record(location).expiry()),
            Some(_) => NEVER_S,
            None => extent.expiry_min_s,
        }
    }

    /// Whether a candidate's rank exceeds the lowest of all cores by at most a part of its own age.
    fn is_first(&self, order: Order, Candidate { id, rank }: Candidate, urgency: Urgency, now: Seconds) -> bool {
        let age = match order {
            Order::LeastUsed => self.arena.queue_clock().saturating_sub(rank),
            Order::NearestExpiry => {
                let extent = self.log.extent(id);
                let newest = extent.value_record().map_or(extent.version_max, |location| self.log.record(location).version());
                now.0.saturating_sub(newest.given_at().seconds().0).into()
            }
        };
        let slack = match urgency {
            Urgency::Ahead => age / 8,
            Urgency::Write => age / 2,
            Urgency::Overdue => u64::MAX,
        };
        rank <= self.arena.lowest_victim_rank().saturating_add(slack)
    }

    /// Examines a long value and those behind it in its queue. They share the cost of the sample, and the segments of their heads.
    fn judge_values(&mut self, first: u32, limit: Limit, now: Seconds) {
        let (cause, began) = (self.volatile_hindrance(), self.arena.queue_clock());
        let (mut next, mut left_bytes) = (Some(first), RUN_SEGMENTS * self.log.segment_bytes());
        while let Some(id) = next.filter(|&id| left_bytes > 0 && self.log.extent(id).queued_at.node_bytes <= began) {
            next = self.log.extent(id).behind();
            let value = self.log.extent(id).value_record().filter(|&location| self.is_volatile(location));
            left_bytes = left_bytes.saturating_sub(value.map_or(PAGE_BYTES, |location| self.footprint_bytes(location)));
            if value.is_some_and(|location| self.judge_expiring(location, limit, cause, now)) {
                self.pass_examined(id);
            }
        }
    }

    /// Moves an extent that was examined to the end of the queue for used items.
    fn pass_examined(&mut self, id: u32) {
        let queue = self.log.extent(id).queue;
        self.log.pass(id, if queue.is_cold() { queue } else { Queue::Main });
    }

    fn judge_segment(&mut self, id: u32, limit: Limit, now: Seconds) {
        let (cause, mut offset, mut expiry_min_s) = (self.volatile_hindrance(), 0, NEVER_S);
        while let Some((location, next)) = self.log.next_record(id, offset) {
            let record = self.log.record(location);
            let expiry_s = expiry_max_of(record.expiry());
            // A long value is examined with its own extent, and a tombstone is needed until it expires.
            let may_go = record.extent().is_none() && !record.is_tombstone() && self.is_volatile(location);
            if may_go && self.judge_expiring(location, limit, cause, now) {
                expiry_min_s = expiry_min_s.min(expiry_s);
            }
            offset = next;
        }
        self.log.extent_mut(id).expiry_min_s = expiry_min_s;
        if self.log.extent(id).state == State::Sealed {
            self.pass_examined(id);
            // Otherwise the holes would stay until an eighth of the memory is dead.
            if self.log.is_sparse(id) && self.log.free_count() > 0 {
                self.start(id, Reason::Compaction);
            }
        }
    }

    /// Evicts a record with an expiry, or counts its lap. Returns whether it stays.
    fn judge_expiring(&mut self, location: Location, limit: Limit, cause: Hindrance, now: Seconds) -> bool {
        self.statistics.judged += 1;
        let hash = self.hash_at(location);
        let Some(place) = self.place_of(location, hash) else { return false };
        let record = self.log.record(location);
        let is_victim = match limit {
            Limit::Uses(uses_max) => self.index.slot(place).frequency() <= uses_max,
            Limit::Expiry(latest) => record.expiry().0 <= latest.0,
        };
        if record.unreadable(now, self.fence) {
            self.remove_unreadable(Found { place, location }, hash, now);
        } else if is_victim {
            self.evict_for(Found { place, location }, hash, cause);
        } else {
            self.count_lap(place, self.queue_of(location));
            return true;
        }
        false
    }
}

/// The best of this many extents is among the best sixteenth, on average.
const SAMPLES_COUNT: usize = 16;
/// Long values are examined in runs of as many bytes as this many segments have.
const RUN_SEGMENTS: usize = 2;
/// A waiting write asks for one more use, or twice the time to live, after each this many extents without a victim.
const SPARED_PER_USE: u32 = 4;
/// No use counter is higher.
const PRESSURE_MAX: u32 = 3;
/// A prime near 2^32 over the golden ratio.
const STRIDE: usize = 2_654_435_761;
/// The margin is at most one part in this many of the memory.
const MARGIN_PART: usize = 64;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Order, Victims};
    use crate::arena::Arena;
    use crate::command::{Command, Delete, Get, Reply, Store, Value, Verb};
    use crate::engine::{Engine, Options};
    use crate::key::Key;
    use crate::random::Random;
    use crate::time::{Exptime, Timestamp};

    const NOW: Timestamp = Timestamp { unix_ms: 1_700_000_000_000 };

    /// Whether the command has found or stored its item; `None` if it is refused.
    fn run(engine: &mut Engine, number: u64, verb: Verb, value: &[u8]) -> Option<bool> {
        let name = number.to_string();
        for _ in 0..1000 {
            match engine.execute(&Command { key: Key::new(name.as_bytes()), verb, value: Value::Bytes(value) }, NOW) {
                Reply::Busy => _ = engine.tick(NOW, 64),
                Reply::Error(_) => return None,
                reply => return Some(!matches!(reply, Reply::NotFound)),
            }
        }
        panic!("key {number} starves");
    }

    #[test]
    #[ignore = "slow"]
    fn items_without_an_expiry_stay_and_no_store_is_refused_while_they_fit() {
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
        let mut engine = Engine::with_secret(options, Arena::new(8 << 20, 8 << 20, 1).unwrap(), [1, 2]);
        engine.choose_victims(Victims::Expiring(Order::LeastUsed));
        let (mut random, mut lasting, value) = (Random(7), BTreeSet::new(), [0; 100_000]);
        for round in 0..60_000 {
            let (number, expires) = (random.below(12_000), random.below(8) > 0);
            let exptime = if expires { Exptime(1000) } else { Exptime::NEVER };
            let length = if random.below(500) == 0 { 100_000 } else { [300, 2000][number as usize % 2] };
            let (verb, value, sets_expiry) = match random.below(10) {
                0 => (Verb::Delete(Delete::default()), &[][..], false),
                1 | 2 => (Verb::Get(Get { touch: Some(exptime), ..Get::default() }), &[][..], true),
                _ => (Verb::Store(Store { exptime, ..Store::default() }), &value[..length], true),
            };
            let is_there = run(&mut engine, number, verb, value).unwrap_or_else(|| panic!("refused in round {round}"));
            assert!(is_there || !lasting.contains(&number), "key {number} is lost");
            _ = if is_there && sets_expiry && !expires { lasting.insert(number) } else { lasting.remove(&number) };
            if round % 2000 == 0 {
                engine.verify();
            }
        }
        assert!(engine.statistics().evicted > 5000 && engine.statistics().evicted == engine.statistics().evicted_nonzero);
    }
}
