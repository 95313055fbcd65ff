//! The sending half of a lane: from the work to bytes in an outbox, and a note of what is in flight.
//!
//! A write is begun in the ledger before its bytes are made; where another write of the key is in flight, another key is
//! written or a get is sent in its place, so that the order of writes stays certain.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Flight, FollowUp, Lane, Times, Wanted};
use crate::crossing::Side;
use crate::doors::collections::{self, Call};
use crate::doors::{Get, Store, queues, resp};
use crate::verify::Expectation;
use crate::work::arrivals::Arrivals;
use crate::work::keys::{COLLECTIONS_MAX, Distribution};
use crate::work::mix::{Kind, Subject};
use crate::work::values::{self, Label};

/// Size and time to live of an item that is stored.
#[derive(Clone, Copy)]
struct Shape {
    value_bytes: usize,
    exptime: u32,
}

impl Lane {
    /// Open loop: sends what is due, and says how long nothing will be due.
    pub fn dispatch(&mut self, arrivals: &mut Arrivals, depth: usize, end: u64) -> Duration {
        let now = self.read_clock();
        arrivals.advance(now, end, &mut self.rng);
        while let Some((intended, fresh)) = arrivals.front() {
            let Some(number) = self.free_connection(depth) else { break };
            arrivals.pop();
            if fresh {
                self.tally.lag.get_or_insert_default().record(now - intended);
            }
            self.next_request(number, Times { intended, sent: now });
            self.touch(number);
        }
        arrivals.mark_waiting();
        Duration::from_nanos(arrivals.next().saturating_sub(now).clamp(1000, 20_000_000))
    }

    fn free_connection(&mut self, depth: usize) -> Option<usize> {
        let count = self.connections.len();
        for _ in 0..count {
            let number = self.next_connection;
            self.next_connection = if number + 1 == count { 0 } else { number + 1 };
            if self.connections[number].free(depth, self.setup.churn) {
                return Some(number);
            }
        }
        None
    }

    /// Appends the next request of the work to the outbox of a connection; false if there is nothing left to do.
    #[inline]
    pub fn next_request(&mut self, number: usize, times: Times) -> bool {
        if let Some((next, last)) = self.load {
            if next < last {
                self.load = Some((next + 1, last));
                self.loaded += 1;
                self.walk_index(number, next, times);
            }
            return next < last;
        }
        if self.setup.work.trace.is_some() {
            return self.next_of_trace(number, times);
        }
        if self.requests_left == 0 {
            return false;
        }
        self.requests_left -= 1;
        let kind = self.setup.work.mix.pick(&mut self.rng);
        let index = self.pick(number, kind);
        let sent = match kind {
            Kind::Get | Kind::Gets | Kind::CounterSet | Kind::Prepare => false,
            Kind::Set => self.store_any(number, index, |index| index, times),
            Kind::Mset => self.store_many(number, index, times),
            Kind::Delete => self.delete(number, index, times),
            Kind::Touch => self.touch_item(number, index, times),
            Kind::Cas => self.gets(number, index, times),
            Kind::Hget | Kind::Hset => self.field(number, kind, index, times),
            _ => self.count_or_call(number, kind, index, times),
        };
        if !sent {
            // A get in place of a write must keep to the share of the gets.
            let index = if kind != Kind::Get && self.setup.owners.is_some() { self.pick(number, Kind::Get) } else { index };
            self.get(number, index, self.setup.work.multi_get, times);
        }
        true
    }

    /// Reads or stores whatever the work's commands find under an index.
    fn walk_index(&mut self, number: usize, index: u32, times: Times) {
        let work = self.setup.work.clone();
        let hashes = work.keys.count.min(COLLECTIONS_MAX);
        let (items, fields) = (work.mix.is_about(Subject::Item), work.mix.is_about(Subject::Field) && index < hashes);
        if self.auditing {
            if items {
                self.get(number, index, 1, times);
            }
            if fields {
                self.hget(number, work.keys.count + index, times);
            }
            return;
        }
        if items || work.mix.is_about(Subject::Counter) {
            self.store(number, index, times);
        }
        if fields {
            self.store(number, work.keys.count + index, times);
        }
        for kind in work.mix.kinds().filter(|kind| kind.subject() == Subject::Collection) {
            let collections = self.setup.ledger.collections.of(kind);
            // A load leaves every lock taken.
            if index < collections.count() && (kind != Kind::Unlock || collections.known(index) != Some(1)) {
                self.call(number, kind, index, times);
            }
        }
    }

    /// The next key for a connection: where the client knows the cores of the server, one of the side whose turn it is.
    #[inline]
    fn pick(&mut self, number: usize, kind: Kind) -> u32 {
        if self.setup.owners.is_some() {
            self.side = self.setup.crossing.next_side(kind, &mut self.connections[number].debt);
        }
        self.pick_again(number)
    }

    /// A key in place of the last one, of the same side.
    #[inline]
    fn pick_again(&mut self, number: usize) -> u32 {
        let Some(owners) = &self.setup.owners else { return self.picker.pick(&mut self.rng) };
        let target = self.connections[number].target;
        let mut index = 0;
        // Few keys may leave a side without any: then the key goes to a wrong core, which knows what to do.
        for _ in 0..PICKS_MAX {
            index = self.picker.pick(&mut self.rng);
            if (owners.target_of(index, &self.setup.work, &mut self.key) == target) == (self.side == Side::Own) {
                break;
            }
        }
        index
    }

    /// The thread's next request of the trace; false at its end.
    fn next_of_trace(&mut self, number: usize, times: Times) -> bool {
        let Some(operation) = self.setup.work.trace.as_ref().and_then(|trace| trace.operations.get(self.trace_next).copied())
        else {
            return false;
        };
        self.trace_next += self.setup.threads_count as usize;
        let shape = Shape { value_bytes: operation.value_bytes as usize, exptime: operation.exptime };
        let index = operation.index;
        let sent = match operation.kind {
            Kind::Set => self.store_shaped(number, index, shape, times),
            Kind::Delete => self.delete(number, index, times),
            _ => false,
        };
        if !sent {
            self.get(number, index, 1, times);
        }
        true
    }

    /// Sends what an answer asks for.
    pub(super) fn follow_up(&mut self, number: usize, follow_up: FollowUp, now: u64) {
        let times = Times { intended: now, sent: now };
        match follow_up {
            FollowUp::Fill(index) => {
                self.store(number, index, times);
            }
            FollowUp::Cas(index, serial, cas) => {
                let shape = self.shape(index);
                self.value(number, Kind::Cas, index, serial, shape, Some(cas));
                self.launch(number, Kind::Cas, index, 0, times);
            }
        }
    }

    #[inline]
    fn get(&mut self, number: usize, first: u32, keys: u16, times: Times) {
        let get = Get { single: keys == 1, cas: false };
        self.setup.door.get_begin(get, keys as usize, &mut self.connections[number].outbox);
        for at in 0..keys {
            let index = if at == 0 { first } else { self.pick(number, Kind::Get) };
            self.key.clear();
            self.setup.work.write_key(index, &mut self.key);
            let connection = &mut self.connections[number];
            self.setup.door.get_key(get, &self.key, &mut connection.outbox);
            let expected = self.setup.ledger.expect(index);
            connection.wanted.push_back(Wanted { index, serial: 0, expected });
        }
        let connection = &mut self.connections[number];
        connection.requests += 1;
        self.setup.door.get_end(get, &mut connection.outbox);
        connection.flights.push_back(Flight { kind: Kind::Get, times, keys, single: get.single });
    }

    /// Reads the field of a hash, or stores it.
    fn field(&mut self, number: usize, kind: Kind, index: u32, times: Times) -> bool {
        let keys = self.setup.work.keys.count;
        let field = |index| keys + index % keys.min(COLLECTIONS_MAX);
        // Where another store of the field is in flight, it is read: as with items.
        if kind == Kind::Hget || !self.store_any(number, index, field, times) {
            self.hget(number, field(index), times);
        }
        true
    }

    fn hget(&mut self, number: usize, index: u32, times: Times) {
        self.key.clear();
        self.setup.work.write_key(index, &mut self.key);
        resp::hget(&self.key, &mut self.connections[number].outbox);
        self.launch(number, Kind::Hget, index, 0, times);
    }

    /// The read half of a CAS: holds the key until the store is answered.
    fn gets(&mut self, number: usize, index: u32, times: Times) -> bool {
        let Some(serial) = self.setup.ledger.begin(index) else { return false };
        let get = Get { single: true, cas: true };
        self.key.clear();
        self.setup.work.write_key(index, &mut self.key);
        let outbox = &mut self.connections[number].outbox;
        self.setup.door.get_begin(get, 1, outbox);
        self.setup.door.get_key(get, &self.key, outbox);
        self.setup.door.get_end(get, outbox);
        self.launch(number, Kind::Gets, index, serial, times);
        true
    }

    fn store(&mut self, number: usize, index: u32, times: Times) -> bool {
        let shape = self.shape(index);
        self.store_shaped(number, index, shape, times)
    }

    /// Stores the item or field that `place` gives for a key. If that is being written and all keys are equally likely, another key does as
    /// well: so a deep pipeline of stores is not diluted with reads.
    fn store_any(&mut self, number: usize, first: u32, place: impl Fn(u32) -> u32, times: Times) -> bool {
        let tries = if self.setup.work.distribution == Distribution::Uniform { STORE_TRIES_MAX } else { 1 };
        (0..tries).any(|tried| {
            let index = if tried == 0 { first } else { self.pick_again(number) };
            self.store(number, place(index), times)
        })
    }

    /// The size of a key's value and how long the item is to live. A field has no time of its own.
    fn shape(&mut self, index: u32) -> Shape {
        let work = &self.setup.work;
        let exptime = if work.is_field(index) { 0 } else { work.ttls.pick(&mut self.rng) };
        Shape { value_bytes: work.value_bytes(index) as usize, exptime }
    }

    fn store_shaped(&mut self, number: usize, index: u32, shape: Shape, times: Times) -> bool {
        let Some(serial) = self.setup.ledger.begin(index) else { return false };
        let kind = if self.setup.work.is_field(index) { Kind::Hset } else { Kind::Set };
        self.value(number, kind, index, serial, shape, None);
        self.launch(number, kind, index, serial, times);
        true
    }

    /// Stores several keys in one request: this one and others, as far as no other write of theirs is in flight.
    fn store_many(&mut self, number: usize, first: u32, times: Times) -> bool {
        let mut writes = [(0, 0); MSET_KEYS];
        let (mut count, mut index) = (0, first);
        for _ in 0..PICKS_MAX {
            if let Some(serial) = self.setup.ledger.begin(index) {
                writes[count] = (index, serial);
                count += 1;
            }
            if count == MSET_KEYS {
                break;
            }
            index = self.pick(number, Kind::Mset);
        }
        if count == 0 {
            return false;
        }
        resp::mset_begin(count, &mut self.connections[number].outbox);
        for (index, serial) in &writes[..count] {
            let shape = Shape { exptime: 0, ..self.shape(*index) };
            self.value(number, Kind::Mset, *index, *serial, shape, None);
            let expected = self.setup.ledger.expect(*index);
            self.connections[number].wanted.push_back(Wanted { index: *index, serial: *serial, expected });
        }
        let connection = &mut self.connections[number];
        connection.requests += 1;
        connection.flights.push_back(Flight { kind: Kind::Mset, times, keys: count as u16, single: false });
        true
    }

    /// The bytes of a store, or of one pair of `mset`.
    fn value(&mut self, number: usize, kind: Kind, index: u32, serial: u32, shape: Shape, cas: Option<u64>) {
        let Shape { value_bytes, exptime } = shape;
        let work = &self.setup.work;
        let outbox = &mut self.connections[number].outbox;
        self.key.clear();
        work.write_key(index, &mut self.key);
        // A touch changes when an item ends: then the value cannot know.
        let expires =
            if exptime == 0 || self.touches { 0 } else { (self.unix_ns + self.now).div_ceil(SECOND_NS) as u32 + exptime };
        let start = outbox.len();
        match kind {
            Kind::Hset => resp::hset_begin(&self.key, value_bytes, outbox),
            Kind::Mset => resp::mset_pair(&self.key, value_bytes, outbox),
            _ => self.setup.door.store_begin(Store { key: &self.key, exptime, value_bytes, cas }, outbox),
        }
        let label = Label { writer: self.setup.ledger.writer, serial, expires };
        self.maker.write(values::key_hash(&self.key), label, value_bytes, outbox);
        self.setup.door.store_end(start, outbox);
    }

    fn delete(&mut self, number: usize, index: u32, times: Times) -> bool {
        if self.setup.ledger.begin(index).is_none() {
            return false;
        }
        self.key.clear();
        self.setup.work.write_key(index, &mut self.key);
        self.setup.door.delete(&self.key, &mut self.connections[number].outbox);
        self.launch(number, Kind::Delete, index, 0, times);
        true
    }

    fn touch_item(&mut self, number: usize, index: u32, times: Times) -> bool {
        self.key.clear();
        self.setup.work.write_key(index, &mut self.key);
        let exptime = self.setup.work.ttls.pick(&mut self.rng);
        self.setup.door.touch(&self.key, exptime, &mut self.connections[number].outbox);
        self.launch(number, Kind::Touch, index, 0, times);
        true
    }

    /// Asks a counter or a collection of its own; where a request is in flight there, another one.
    fn count_or_call(&mut self, number: usize, kind: Kind, mut index: u32, times: Times) -> bool {
        for _ in 0..TRIES_MAX {
            let sent = if kind == Kind::Incr {
                self.incr(number, index, times)
            } else {
                let count = self.setup.ledger.collections.of(kind).count();
                self.call(number, kind, index % count, times)
            };
            if sent {
                return true;
            }
            index = self.pick_again(number);
        }
        false
    }

    /// A command on a collection; false while another one may change what it holds.
    fn call(&mut self, number: usize, mut kind: Kind, index: u32, times: Times) -> bool {
        let collections = self.setup.ledger.collections.of(kind);
        let known = collections.known(index).filter(|_| collections::stands(kind));
        let (held, alone) = match known {
            Some(held) => (Some(held), false),
            None => match collections.begin(index) {
                Some(held) => (held, true),
                None => return false,
            },
        };
        let ready = held.unwrap_or(Call::prepared(kind) as u64) as u32;
        if kind == Kind::Lpop && ready == 0 {
            kind = Kind::Lpush;
        } else if kind.is_of_queues() {
            kind = queues::due(kind, ready, self.rng.u32(..));
        }
        let choice = match kind {
            Kind::Sadd => self.rng.u32(0..(ready + 1).min(collections::SET_MEMBERS_MAX)),
            Kind::Zadd => self.rng.u32(..),
            _ => 0,
        };
        let call = Call { kind, index, held: ready, choice };
        self.key.clear();
        call.write_key(&self.setup.work.keys, &mut self.key);
        let connection = &mut self.connections[number];
        let parts = match held {
            None => call.prepare(&self.key, &mut connection.outbox),
            Some(_) => queues::rewind(kind, &self.key, ready, &mut connection.outbox),
        };
        let part = Flight { kind: Kind::Prepare, times, keys: 0, single: true };
        connection.flights.extend(std::iter::repeat_n(part, parts));
        let noted = match kind {
            Kind::Xadd => self.setup.ledger.collections.newest_ids[index as usize].load(Ordering::Acquire),
            _ => ready.into(),
        };
        call.write(&self.key, &mut connection.outbox);
        connection.requests += 1;
        connection.flights.push_back(Flight { kind, times, keys: 1, single: true });
        connection.wanted.push_back(Wanted { index, serial: choice, expected: Expectation::collection(noted, alone) });
        true
    }

    /// Counts up; a counter not known yet is set to 0 instead.
    fn incr(&mut self, number: usize, index: u32, times: Times) -> bool {
        let index = index % self.setup.ledger.counters.count();
        let Some(known) = self.setup.ledger.counters.begin(index) else { return false };
        self.key.clear();
        self.setup.work.keys.write_counter(index, &mut self.key);
        let outbox = &mut self.connections[number].outbox;
        let kind = if known.is_some() {
            self.setup.door.incr(&self.key, outbox);
            Kind::Incr
        } else {
            let start = outbox.len();
            self.setup.door.store_begin(Store { key: &self.key, exptime: 0, value_bytes: 1, cas: None }, outbox);
            outbox.push(b'0');
            self.setup.door.store_end(start, outbox);
            Kind::CounterSet
        };
        self.launch(number, kind, index, 0, times);
        true
    }

    fn launch(&mut self, number: usize, kind: Kind, index: u32, serial: u32, times: Times) {
        let expected = self.setup.ledger.expect(index);
        let connection = &mut self.connections[number];
        connection.requests += 1;
        connection.wanted.push_back(Wanted { index, serial, expected });
        connection.flights.push_back(Flight { kind, times, keys: 1, single: true });
    }
}

/// Keys of an `mset`.
const MSET_KEYS: usize = 10;
/// Counters or collections that are tried, until an item is read instead.
const TRIES_MAX: usize = 32;
/// Keys that a store tries: with four of five being written, fewer than 0.1 % of the stores become reads.
const STORE_TRIES_MAX: usize = 32;
/// Draws of a key until one of the right core must come, or one that is not being written.
const PICKS_MAX: usize = 1000;
const SECOND_NS: u64 = 1_000_000_000;
