//! Evicts only items with an expiry, like Redis' `maxmemory-policy volatile-*`.
//!
//! ```text
//!   extents by number:  | none expires | mixed | all expire | long value | open |
//!                                        ^ hand: unused items with an expiry are evicted in place, used ones lose one use
//! ```
//!
//! Under this policy the engine behaves as if eviction were disabled (`reclaim`), with one more source of dead memory. Compaction
//! then frees the segments, so an item without an expiry is never lost for lack of space. A segment without expiring items is
//! skipped in O(1).
//!
//! Lives here: the policy, and the choice of victims under it. Not here: the usual eviction (`eviction`), compaction (`store::compaction`).
//! The algorithm is CLOCK, with the use counters of the index.

use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::engine::flash::Hindrance;
use crate::engine::store::index::Slot;
use crate::engine::store::segment::{Location, State};
use crate::time::Seconds;

/// Which items may be evicted, outside the databases that are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Victims {
    All,
    Expiring,
    None,
}

impl Engine {
    /// Sets the eviction policy, which replaces `Options::eviction_disabled`. All engines of a node must get the same one.
    pub(crate) fn choose_victims(&mut self, victims: Victims) {
        if self.options.eviction_disabled && victims == Victims::All {
            self.demote_regions();
        }
        self.options.eviction_disabled = victims != Victims::All;
        self.may_refuse = self.keeps || self.options.eviction_disabled;
        self.hand = (victims == Victims::Expiring).then_some(0);
        // Withdraw the claim, which would stay for ever: no shard evicts for it any more.
        self.arena.note_claim(std::mem::take(&mut self.claimed_bytes), 0);
    }

    /// Whether `evict_expiring` has anything to evict.
    pub(super) fn has_expiring(&self) -> bool {
        self.hand.is_some() && self.counts.expiring_places().any(|place| !self.numbers.is_kept(place))
    }

    /// Evicts the expiring items with at most `uses_max` uses from the next extent that has expiring items. False if there is no
    /// such extent, or if any core can spill instead.
    pub(super) fn evict_expiring(&mut self, uses_max: u32, now: Seconds) -> bool {
        let Some(hand) = self.hand.filter(|_| self.has_expiring()) else { return false };
        if self.spills_beside(self.options.core) || self.precious_supply(true).is_some() {
            return false;
        }
        let end = self.log.extents_end();
        let lap = || (hand..end).chain(0..hand.min(end));
        // Open segments hold the newest items, and free nothing before they are full.
        let next =
            [State::Sealed, State::Open].into_iter().find_map(|state| lap().find(|&id| self.may_hold_victims(id, state)));
        let Some(id) = next else { return false };
        self.hand = Some(id + 1);
        let cause = self.volatile_hindrance();
        match self.log.extent(id as u32).value_record() {
            Some(location) => _ = self.judge_expiring(location, uses_max, cause, now),
            None => self.judge_segment(id as u32, uses_max, cause, now),
        }
        true
    }

    fn may_hold_victims(&self, id: usize, state: State) -> bool {
        self.log.extent_if(id).is_some_and(|extent| {
            let expires = |location| self.is_volatile(location);
            extent.state == state && !extent.queue.is_kept() && extent.value_record().map_or(extent.may_expire, expires)
        })
    }

    fn judge_segment(&mut self, id: u32, uses_max: u32, cause: Hindrance, now: Seconds) {
        let (mut offset, mut any_stays) = (0, false);
        while let Some((location, next)) = self.log.next_record(id, offset) {
            let record = self.log.record(location);
            // A long value is examined with its own extent, and a tombstone is needed until it expires.
            if record.extent().is_none() && !record.is_tombstone() && self.is_volatile(location) {
                any_stays |= self.judge_expiring(location, uses_max, cause, now);
            }
            offset = next;
        }
        self.log.extent_mut(id).may_expire = any_stays;
    }

    /// Evicts a record with an expiry, or decrements its uses. Returns whether it stays.
    fn judge_expiring(&mut self, location: Location, uses_max: u32, cause: Hindrance, now: Seconds) -> bool {
        self.statistics.judged += 1;
        let hash = self.hash_at(location);
        let Some(place) = self.place_of(location, hash) else { return false };
        let slot = self.index.slot(place);
        if self.log.record(location).unreadable(now, self.fence) {
            self.remove_unreadable(Found { place, location }, hash, now);
        } else if slot.frequency() <= uses_max {
            self.evict_for(Found { place, location }, hash, cause);
        } else {
            self.index.update(place, Slot::live(location, slot.frequency() - 1, slot.fetched()));
            return true;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Victims;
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
        engine.choose_victims(Victims::Expiring);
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
