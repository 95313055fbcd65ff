//! Gives an item the expiry of memcached's `touch` or `gat`, and keeps its CAS value.
//!
//! ```text
//!   before:   | version 7 | expiry | key | value |                 CAS 7
//!   after:    | version 9 | expiry | CAS 7 | key | value |         CAS 7
//! ```
//!
//! A log, a replica or an upstream can follow the new expiry only by a new version, and the version is the CAS value. So there the first
//! touch after a write rewrites the record with a CAS field. Later ones change it in place.
//!
//! Lives here: that choice. Not here: the replies (`memcached`), Redis' `EXPIRE` (`redis`), whose clients see no CAS value.

use super::memcached::{Found, Refusal, TRIES_MAX};
use crate::call::Kind;
use crate::command::Value;
use crate::engine::Engine;
use crate::engine::store::item::{self, Record};
use crate::engine::store::write::{Source, Write};
use crate::key::Key;
use crate::time::{Expiry, Timestamp};

/// The changes that a touch makes.
#[derive(Clone, Copy)]
pub(super) struct Touch {
    pub expiry: Expiry,
    /// The client also wins the right to fill the item.
    pub wins: bool,
}

impl Engine {
    /// Touches an item, and returns it; `None` if it was evicted to make room for its own record. After a refusal it is unchanged.
    pub(super) fn touch_found(
        &mut self,
        key: &Key<'_>,
        mut found: Found,
        touch: Touch,
        now: Timestamp,
    ) -> Result<Option<Found>, Refusal> {
        if !self.needs_cas_field(self.log.record(found.location)) {
            return Ok(Some(self.touch_in_place(found, touch, now)));
        }
        for _ in 0..TRIES_MAX {
            let Err(refusal) = self.put_with_cas(key, found, touch, now) else {
                return Ok(Some(Found { location: self.index.slot(found.place).location(), ..found }));
            };
            let Some(current) = self.find(self.index.hash(key), key.bytes, now.seconds()) else { return Ok(None) };
            match refusal {
                Refusal::Again => found = current,
                Refusal::Busy => break,
                // A full store must still prolong its sessions. A new CAS value at worst makes a client read again.
                Refusal::Final(_) => return Ok(Some(self.touch_in_place(current, touch, now))),
            }
        }
        Err(Refusal::Busy)
    }

    /// Whether a touch in place would change the CAS value of a string.
    fn needs_cas_field(&self, record: Record<'_>) -> bool {
        (self.is_followed() || self.is_saved(record.key()))
            && record.typing().kind == Kind::STRING
            && record.cas_override() != Some(record.cas())
    }

    fn touch_in_place(&mut self, found: Found, touch: Touch, now: Timestamp) -> Found {
        if touch.wins {
            item::set_token_sent(self.log.header_mut(found.location));
        }
        let location = self.set_expiry(found, touch.expiry, now.seconds());
        self.note_touch(location, now);
        Found { location, ..found }
    }

    fn put_with_cas(&mut self, key: &Key<'_>, found: Found, touch: Touch, now: Timestamp) -> Result<(), Refusal> {
        let record = self.log.record(found.location);
        let mut write = Write::new(key.bytes, self.index.hash(key), Some(found), Source::New(Value::EMPTY));
        write.prolong(record, touch.expiry);
        (write.stale, write.token_sent) = (record.stale(), record.token_sent() || touch.wins);
        (write.cas_override, write.fetched) = (Some(record.cas()), self.index.slot(found.place).fetched());
        self.put(&write, now)?;
        self.statistics.items_total -= 1;
        self.capture_expiry(key.bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Arena;
    use crate::command::{Command, Error, Item, Reply, Store, Verb};
    use crate::engine::{Options, Replication};
    use crate::time::Exptime;

    const NOW: Timestamp = Timestamp { unix_ms: 1_700_000_000_000 };

    fn member(eviction_disabled: bool) -> Engine {
        let replication = Some(Replication { buckets: 16, tombstone_s: 60, node: 0 });
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled, replication };
        Engine::with_secret(options, Arena::new(2 << 20, 2 << 20, 1).unwrap(), [1, 2])
    }

    fn run(engine: &mut Engine, number: usize, verb: Verb) -> Reply<'_> {
        engine.execute(&Command { key: Key::new(&number.to_le_bytes()), verb, value: Value::Bytes(&[b'v'; 1000]) }, NOW)
    }

    /// The CAS value of a new item; `None` if the store is full.
    fn set(engine: &mut Engine, number: usize) -> Option<u64> {
        match run(engine, number, Verb::Store(Store::default())) {
            Reply::Stored(item) => Some(item.cas),
            Reply::Error(Error::OutOfMemory) => None,
            reply => panic!("{reply:?}"),
        }
    }

    #[test]
    fn a_full_cache_keeps_the_cas_of_each_item_that_it_touches() {
        let mut engine = member(false);
        for number in 0..6000 {
            let cas = set(&mut engine, number).unwrap();
            let reply = run(&mut engine, number, Verb::Touch(Exptime(100)));
            assert!(matches!(reply, Reply::Touched(item) if item.cas == cas), "{number}: {reply:?}");
        }
        assert!(engine.evicted_count() > 0);
        engine.verify();
    }

    #[test]
    fn a_full_store_touches_every_item_and_tells_the_cas_that_holds() {
        let mut engine = member(true);
        let before: Vec<u64> = (0..).map_while(|number| set(&mut engine, number)).collect();
        let mut changed_count = 0;
        for (number, before) in before.into_iter().enumerate() {
            let Reply::Touched(Item { cas, .. }) = run(&mut engine, number, Verb::Touch(Exptime(100))) else {
                panic!("{number}")
            };
            let reply = run(&mut engine, number, Verb::Inspect);
            assert!(matches!(reply, Reply::Item(item) if item.cas == cas && item.remaining_s == Some(100)), "{reply:?}");
            changed_count += usize::from(cas != before);
        }
        assert!(changed_count > 0, "the store had room for every record");
        engine.verify();
    }
}
