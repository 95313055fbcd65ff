//! The laws of direct reads on one engine, each with a fault that it must catch. A read is cut into its steps, and the writer works in between.
//!
//! Lives here: those laws. Not here: the order of a connection (`tests/core/direct.rs`), real processes (`tests/node/cores/crossing.rs`).
#![allow(clippy::disallowed_methods)] // a test may start threads

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::reader::Attempt;
use super::*;
use crate::arena::Arena;
use crate::command::{Arithmetic, Command, Delete, Get, Item, Reply, Set, Store, StoreMode, Value, Verb};
use crate::engine::{Entries, Options};
use crate::key::Key;
use crate::random::Random;
use crate::time::{Expiry, Exptime};

const START: Timestamp = Timestamp { unix_ms: 1_700_000_000_000 };
const FILLERS_COUNT: usize = if cfg!(miri) { 2 } else { 40 };

/// A shard with its writer and one reader.
struct Bench {
    engine: Engine,
    shard: Arc<Exposed>,
    reader: Reader,
    standpoint: Standpoint,
}

/// All that a get shows of an item.
#[derive(Clone, Debug, PartialEq)]
struct Shown {
    value: Vec<u8>,
    client_flags: u32,
    cas: u64,
    expiry: Expiry,
}

/// A read that is stopped between two of its steps.
struct Stopped {
    name: String,
    before: Option<Shown>,
    attempt: Attempt,
    lookup: Option<Lookup>,
}

fn shown(item: Item<'_>) -> Shown {
    Shown { value: item.value.to_vec(), client_flags: item.client_flags, cas: item.cas, expiry: item.expiry }
}

impl Bench {
    fn new(memory_bytes: usize) -> Self {
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
        let mut engine = Engine::with_secret(options, Arena::new(memory_bytes, memory_bytes, 1).unwrap(), [1, 2]);
        let shard = engine.expose();
        engine.publish(None);
        Self {
            engine,
            shard,
            reader: Reader::default(),
            standpoint: Standpoint { now: START, at: Monotonic::from_ms(1000), view: None },
        }
    }

    fn run(&mut self, name: &str, verb: Verb, value: &[u8]) -> Reply<'_> {
        self.engine.execute(&Command { key: Key::new(name.as_bytes()), verb, value: Value::Bytes(value) }, self.standpoint.now)
    }

    fn set(&mut self, name: &str, value: &[u8]) {
        assert!(matches!(self.run(name, Verb::Store(Store::default()), value), Reply::Stored(_)));
    }

    /// The item as its owner finds it.
    fn peek(&mut self, name: &str) -> Option<Shown> {
        let Reply::Item(item) = self.run(name, Verb::Get(Get { peek: true, ..Get::default() }), b"") else { return None };
        Some(shown(item))
    }

    /// The value as another core finds it; `None` in doubt.
    fn read(&mut self, name: &str) -> Option<Option<Vec<u8>>> {
        Some(self.reader.get(&self.shard, &Key::new(name.as_bytes()), self.standpoint)?.map(|item| item.value.to_vec()))
    }

    fn begin(&mut self, name: String) -> Option<Stopped> {
        let before = self.peek(&name);
        self.engine.publish(None);
        let attempt = Attempt::begin(&self.shard, self.shard.hasher.hash(&Key::new(name.as_bytes())))?;
        Some(Stopped { name, before, attempt, lookup: None })
    }

    fn finish(&mut self, stopped: &Stopped) -> Option<Option<Shown>> {
        let lookup = stopped.lookup.or_else(|| stopped.attempt.search(&self.shard))?;
        let key = Key::new(stopped.name.as_bytes());
        Some(self.reader.finish(&self.shard, &lookup, &key, self.standpoint)?.map(shown))
    }

    /// One of all the ways in which a string changes, with its record or in place.
    fn change(&mut self, name: &str, random: &mut Random) {
        let length = if random.one_in(12) { 9000 } else { random.pick(&[1, 1, 100, 100, 300]) };
        let value = vec![b'0' + random.below(10) as u8; length];
        let exptime = Exptime(random.pick(&[0, 0, 3, 1000]));
        let cas_new = random.pick(&[None, None, Some(5), Some(6)]);
        let store = Store { exptime, client_flags: random.pick(&[0, 7, 8]), cas_new, ..Store::default() };
        match random.below(10) {
            0..3 => {
                _ = self.engine.set_plain(
                    &Key::new(name.as_bytes()),
                    &Set { value: &value, client_flags: 0, exptime },
                    self.standpoint.now,
                )
            }
            3..5 => _ = self.run(name, Verb::Store(store), &value),
            5 => _ = self.run(name, Verb::Store(Store { mode: StoreMode::Append, ..store }), b"1"),
            6 => _ = self.run(name, Verb::Arithmetic(Arithmetic { delta: 1, ..Arithmetic::default() }), b""),
            7 => _ = self.run(name, Verb::Touch(exptime), b""),
            8 => _ = self.run(name, Verb::Delete(Delete { invalidate: random.one_in(2), ..Delete::default() }), b""),
            _ => {
                if let Some(located) = self.engine.locate_item(&Key::new(name.as_bytes()), self.standpoint.now) {
                    self.engine.overwrite_string(&located, 0, &value[..1], self.standpoint.now);
                }
            }
        }
    }
}

fn is_caught(mistake: DirectMistake, law: fn()) -> bool {
    let planted = move || {
        mistake.plant();
        catch_unwind(AssertUnwindSafe(law)).is_err()
    };
    std::thread::spawn(planted).join().unwrap()
}

/// Returns how many reads were answered.
fn check_stopped_reads(seed: u64, steps: usize, may_flush: bool) -> usize {
    let (mut bench, mut random) = (Bench::new(512 << 10), Random(seed));
    let (mut stopped, mut answered) = (Vec::<Stopped>::new(), 0);
    for step in 0..steps {
        let name = format!("key{}", random.below(24));
        match random.below(16) {
            0..4 => stopped.extend(bench.begin(name)),
            4..6 => stopped.iter_mut().for_each(|read| read.lookup = read.lookup.or_else(|| read.attempt.search(&bench.shard))),
            6..10 if !stopped.is_empty() => {
                let read = stopped.swap_remove(random.below(stopped.len() as u64) as usize);
                let Some(found) = bench.finish(&read) else { continue };
                assert!(found == read.before && found == bench.peek(&read.name), "seed {seed}, step {step}: {}", read.name);
                answered += 1;
            }
            10..13 => bench.change(&name, &mut random),
            // Memory fills and the index grows; then both shrink.
            13 if step / 1000 % 2 == 0 => {
                (0..FILLERS_COUNT).for_each(|at| bench.set(&format!("f{}", step * FILLERS_COUNT + at), &[0; 120]))
            }
            14 if may_flush && random.one_in(40) => bench.engine.flush(bench.standpoint.now.plus_ms(random.pick(&[0, 0, 500]))),
            // A read keeps the time at which it began.
            15 if stopped.is_empty() => bench.standpoint.now = bench.standpoint.now.plus_ms(300),
            _ => {
                bench.engine.count_uses(bench.standpoint.now);
                _ = (0..8).all(|_| bench.engine.tick(bench.standpoint.now, 256));
            }
        }
    }
    bench.engine.verify();
    answered
}

fn stopped_reads_law() {
    let (seeds, steps) = if cfg!(miri) { (1, 60) } else { (12, 4000) };
    for seed in 1..=seeds {
        assert!(check_stopped_reads(seed, steps, seed % 2 == 0) > steps / 40, "seed {seed}: hardly any read was answered");
    }
}

#[test]
fn a_read_that_is_answered_shows_what_its_key_had_all_the_while() {
    stopped_reads_law();
}

#[test]
#[cfg_attr(miri, ignore = "thousands of steps take long there")]
fn a_change_behind_an_open_stripe_is_caught() {
    for mistake in [DirectMistake::RecordNotClosed, DirectMistake::ChainNotClosed] {
        assert!(is_caught(mistake, stopped_reads_law), "{mistake:?}");
    }
}

/// Reads stop in front of the search while the index grows past a change of its stripes, and shrinks again.
fn lasting_keys_law() {
    let (mut bench, count) = (Bench::new(16 << 20), if cfg!(miri) { 20 } else { 2000 });
    let names: Vec<String> = (0..if cfg!(miri) { 4 } else { 100 }).map(|number| format!("lasting{number}")).collect();
    names.iter().for_each(|name| bench.set(name, b"here"));
    let mut lines_counts = Vec::new();
    for round in 0..40 {
        let stopped: Vec<Stopped> = names.iter().filter_map(|name| bench.begin(name.clone())).collect();
        for name in (0..count / 20).map(|at| format!("f{}-{at}", round % 20)) {
            if round < 20 { bench.set(&name, b"x") } else { _ = bench.run(&name, Verb::Delete(Delete::default()), b"") }
        }
        while bench.engine.tick(START, 64) {}
        lines_counts.push(bench.engine.index.count);
        assert!(stopped.iter().all(|read| bench.finish(read).is_none_or(|found| found == read.before)), "round {round}");
    }
    assert!(cfg!(miri) || (lines_counts[19] > 256 && lines_counts[39] == 64), "{lines_counts:?}");
}

#[test]
fn a_key_that_is_always_there_never_misses() {
    lasting_keys_law();
    assert!(cfg!(miri) || is_caught(DirectMistake::ChainNotClosed, lasting_keys_law));
}

fn flush_law() {
    let mut bench = Bench::new(1 << 20);
    for delay_ms in [0, 500] {
        bench.set("a", b"0");
        bench.engine.publish(None);
        bench.engine.flush(bench.standpoint.now.plus_ms(delay_ms));
        assert_eq!(bench.read("a"), None);
        bench.engine.publish(None);
        assert_eq!(bench.read("a").is_some(), delay_ms > 0);
        // The owner sleeps through the moment of the flush.
        bench.standpoint.now = bench.standpoint.now.plus_ms(delay_ms);
        assert_eq!(bench.read("a"), None);
    }
}

/// Symptom: a command behind `FLUSHALL` saw an old key. Cause: the flush was planned for the time of the control thread, which may be
/// ahead of a core's. Cure: it names no time.
#[test]
fn a_flush_at_once_comes_before_a_command_with_an_earlier_time() {
    let mut bench = Bench::new(1 << 20);
    bench.set("old", b"0");
    bench.engine.tick(START.plus_ms(1), 1);
    bench.engine.flush_now();
    assert_eq!(bench.engine.version_of_name(b"old", 0, START), 0);
    bench.set("new", b"1");
    assert_ne!(bench.engine.version_of_name(b"new", 0, START.plus_ms(2)), 0);
}

#[test]
fn no_read_sees_a_flushed_item() {
    flush_law();
    assert!(is_caught(DirectMistake::GateNotClosed, flush_law));
}

fn transaction_law() {
    let mut bench = Bench::new(1 << 20);
    ["a", "b"].into_iter().for_each(|name| bench.set(name, b"0"));
    bench.engine.publish(None);
    bench.set("a", b"1");
    bench.set("new", b"1");
    assert_eq!([bench.read("a"), bench.read("new"), bench.read("b")], [None, None, Some(Some(b"0".to_vec()))]);
    bench.set("b", b"1");
    bench.engine.publish_writes();
    assert_eq!([bench.read("a"), bench.read("new"), bench.read("b")], [(); 3].map(|()| Some(Some(b"1".to_vec()))));
}

#[test]
fn no_read_sees_a_write_before_its_command_has_ended() {
    transaction_law();
    assert!(is_caught(DirectMistake::ChainNotClosed, transaction_law));
}

#[test]
fn no_read_passes_while_a_key_is_lent() {
    let mut bench = Bench::new(1 << 20);
    bench.set("a", b"0");
    bench.engine.publish(None);
    let value = bench.engine.lend(b"a", 0, START);
    assert_eq!(bench.read("a"), None);
    bench.engine.publish(None);
    assert!(bench.read("a").is_none() && !bench.engine.may_be_borrowed());
    bench.engine.take_back(b"a", 0, crate::call::images::Image { value, is_changed: false }, START).unwrap();
    bench.engine.publish(None);
    assert!(bench.read("a") == Some(Some(b"0".to_vec())) && bench.engine.may_be_borrowed());
}

#[test]
fn a_borrowed_write_needs_a_turn_of_the_owner_unless_the_log_ticks() {
    let mut bench = Bench::new(16 << 20);
    let needs_turn = |bench: &mut Bench, writes: bool| {
        bench.engine.take_left_work();
        let start = bench.engine.begin_loan();
        if writes {
            bench.set("a", b"1");
        }
        let needs_turn = bench.engine.end_loan(start);
        assert_eq!(bench.engine.has_left_work(), needs_turn);
        needs_turn
    };
    assert!(!needs_turn(&mut bench, true));
    bench.engine.open_journal(Entries::default());
    assert_eq!([true, false].map(|writes| needs_turn(&mut bench, writes)), [true, false]);
    bench.engine.set_log_tick(true);
    assert!(!needs_turn(&mut bench, true));
}

#[test]
fn a_plain_request_stays_plain_beside_locked_and_tracked_keys() {
    let mut bench = Bench::new(16 << 20);
    // The first write sets up the index, which is not plain.
    bench.set("first", b"0");
    bench.engine.track(&crate::engine::Wanted { reads: true, prefixes: vec![b"page:"[..].into()], keys_max: 10 });
    bench.engine.note_read(b"read", 0, Default::default());
    bench.engine.lend(b"lent", 0, START);
    let are_plain = ["other", "read", "page:1", "lent"].map(|name| {
        let key = Key::new(name.as_bytes());
        [bench.engine.get_plain(&key, START).is_ok(), bench.engine.set_plain(&key, &Set::default(), START).is_ok()]
    });
    assert_eq!(are_plain, [[true, true], [true, false], [true, false], [false, false]]);
}

/// With a log or in a ring, each touched item has a CAS field.
#[test]
fn an_item_with_a_cas_field_takes_the_fast_paths() {
    let (mut bench, key) = (Bench::new(16 << 20), Key::new(b"k"));
    for (length, client_flags) in [(1, 0), (1, 7), (1000, 7)] {
        let value = vec![b'v'; length];
        bench.run("k", Verb::Store(Store { client_flags, cas_new: Some(5), ..Store::default() }), &value);
        let expected = Shown { value: value.clone(), client_flags, cas: 5, expiry: Expiry::NEVER };
        let stopped = bench.begin("k".into()).unwrap();
        assert_eq!(bench.finish(&stopped), Some(Some(expected.clone())));
        assert_eq!(bench.engine.get_plain(&key, START).ok().flatten().map(shown), Some(expected.clone()));
        let version = bench.engine.set_plain(&key, &Set { value: &value, client_flags, ..Set::default() }, START).ok();
        assert_eq!(bench.peek("k"), Some(Shown { cas: version.unwrap().bits(), ..expected }));
    }
}

fn durability_law() {
    let mut bench = Bench::new(1 << 20);
    let sync = |bench: &mut Bench, position| {
        bench.engine.set_durable(position);
        bench.engine.publish(None);
    };
    ["a", "b", "c"].into_iter().for_each(|name| bench.set(name, b"0"));
    bench.engine.open_journal(Entries::default());
    bench.engine.hold_answers(true);
    let position = bench.engine.journal_position();
    sync(&mut bench, position);
    bench.set("a", b"1");
    bench.engine.publish(None);
    let first = bench.engine.journal_position();
    bench.run("b", Verb::Delete(Delete::default()), b"");
    bench.engine.publish_writes();
    bench.engine.publish(None);
    assert_eq!([bench.read("a"), bench.read("b"), bench.read("c")], [None, None, Some(Some(b"0".to_vec()))]);
    sync(&mut bench, first);
    assert_eq!([bench.read("a"), bench.read("b")], [Some(Some(b"1".to_vec())), None]);
    bench.engine.flush(START);
    sync(&mut bench, first + 1);
    assert_eq!([bench.read("b"), bench.read("nothing")], [None, None]);
    let position = bench.engine.journal_position();
    sync(&mut bench, position);
    assert!(bench.read("b") == Some(None) && !bench.engine.may_be_borrowed());
}

#[test]
fn no_read_sees_a_write_that_is_not_durable() {
    durability_law();
    assert!(is_caught(DirectMistake::OpenedEarly, durability_law));
}

fn ring_law() {
    let mut bench = Bench::new(1 << 20);
    ["a", "b"].into_iter().for_each(|name| bench.set(name, b"0"));
    let lease_end = Monotonic::from_ms(1001);
    let ring =
        RingState { view: 7, lease_end, peers_up_until: lease_end, committed: bench.engine.clock(), misses: Misses::Unknown };
    bench.engine.publish(Some(ring));
    assert_eq!(bench.read("a"), None, "the reader has another view");
    bench.standpoint.view = Some(7);
    assert_eq!([bench.read("a"), bench.read("nothing")], [Some(Some(b"0".to_vec())), None]);
    assert!(bench.engine.take_was_read() && !bench.engine.take_was_read());
    bench.set("a", b"1");
    bench.engine.publish_writes();
    bench.engine.publish(Some(ring));
    assert_eq!([bench.read("a"), bench.read("b")], [None, Some(Some(b"0".to_vec()))]);
    bench.engine.publish(Some(RingState { committed: bench.engine.clock(), misses: Misses::Known, ..ring }));
    assert_eq!([bench.read("a"), bench.read("nothing")], [Some(Some(b"1".to_vec())), Some(None)]);
    bench.standpoint.at = ring.lease_end;
    assert!(bench.read("a").is_none() && !bench.engine.may_be_borrowed());
}

#[test]
fn in_a_ring_a_read_needs_the_view_the_leases_and_the_copies() {
    ring_law();
    assert!(is_caught(DirectMistake::OpenedEarly, ring_law));
}

fn stopped_reader_law() {
    let mut bench = Bench::new(1 << 20);
    bench.set("old", &[1; 9000]);
    let mut stopped = bench.begin("old".into()).unwrap();
    stopped.lookup = stopped.attempt.search(&bench.shard);
    (0..10_000).for_each(|number| bench.set(&format!("f{number}"), &vec![2; if number % 10 == 0 { 9000 } else { 200 }]));
    bench.engine.publish(None);
    assert!(bench.engine.arena.used_bytes() <= 1 << 20 && bench.peek("old").is_none());
    assert_eq!(bench.finish(&stopped), None);
}

#[test]
#[cfg_attr(miri, ignore = "thousands of stores take long there")]
fn a_stopped_reader_delays_no_store_and_keeps_no_memory() {
    stopped_reader_law();
    assert!(is_caught(DirectMistake::ReuseWaits, stopped_reader_law));
}

#[test]
fn a_use_turns_no_reader_away() {
    let mut bench = Bench::new(1 << 20);
    bench.set("a", b"0");
    let (stopped, key) = (bench.begin("a".into()).unwrap(), Key::new(b"a"));
    let later = |seconds: u64| Timestamp { unix_ms: START.unix_ms + 1000 * seconds };
    assert!(bench.read("a").is_some());
    bench.engine.count_uses(later(1));
    assert!(matches!(bench.engine.get_plain(&key, later(2)), Ok(Some(_))));
    bench.standpoint.now = later(3);
    assert!(matches!(bench.run("a", Verb::Get(Get::default()), b""), Reply::Item(_)));
    assert_eq!(bench.finish(&stopped), Some(stopped.before.clone()));
}

#[test]
fn before_a_plain_request_only_uses_of_other_keys_wait_and_only_for_a_batch() {
    let mut bench = Bench::new(1 << 20);
    let (a, b) = (Key::new(b"a"), Key::new(b"b"));
    bench.set("a", b"0");
    bench.engine.publish(None);
    assert!(bench.read("a").is_some());
    bench.engine.count_uses_before(&b, START);
    assert!(!bench.shard.uses.is_empty());
    // Otherwise the read of the old value would count as one of the new value.
    bench.engine.count_uses_before(&a, START);
    bench.set("a", b"1");
    bench.engine.count_uses(START);
    assert!(matches!(bench.run("a", Verb::Inspect, b""), Reply::Item(item) if !item.fetched));
    bench.engine.publish(None);
    (0..BATCH_COMMANDS_MAX).for_each(|_| assert!(bench.read("a").is_some()));
    bench.engine.count_uses_before(&b, START);
    assert!(matches!(bench.run("a", Verb::Inspect, b""), Reply::Item(item) if item.fetched));
}

#[test]
fn a_reader_outlives_the_engine() {
    let mut bench = Bench::new(1 << 20);
    bench.set("a", b"0");
    let Stopped { attempt, .. } = bench.begin("a".into()).unwrap();
    let Bench { engine, shard, mut reader, standpoint } = bench;
    drop(engine);
    assert!(reader.finish(&shard, &attempt.search(&shard).unwrap(), &Key::new(b"a"), standpoint).is_none());
}

/// Misses of a look-aside cache under a skewed load, whose gets are direct or the owner's.
fn misses(is_direct: bool) -> usize {
    let (mut bench, mut random, mut misses) = (Bench::new(4 << 20), Random(5), 0);
    for step in 0..300_000 {
        let name = format!("k{}", 200_000_f64.powf(random.unit()) as u64);
        let found = is_direct.then(|| bench.read(&name)).flatten().map(|found| found.is_some());
        if !found.unwrap_or_else(|| matches!(bench.run(&name, Verb::Get(Get::default()), b""), Reply::Item(_))) {
            bench.set(&name, &[0; 200]);
            misses += 1;
        }
        if step % 50 == 0 {
            bench.engine.count_uses(START);
            bench.engine.tick(START, 256);
            bench.engine.publish(None);
        }
    }
    misses
}

fn hit_ratio_law() {
    let (direct, owned) = (misses(true), misses(false));
    assert!(direct <= owned + owned / 100, "{direct} misses against {owned}");
}

#[test]
#[ignore = "slow"]
fn direct_reads_cost_at_most_one_miss_in_a_hundred() {
    hit_ratio_law();
    assert!(is_caught(DirectMistake::UsesLost, hit_ratio_law));
}

/// Miri takes the copy of a seqlock for a data race, so `tests/run miri` runs this test without that check.
#[test]
#[ignore = "slow"]
fn a_reader_that_races_with_the_writer_sees_whole_values_that_never_go_back() {
    const KEYS: u64 = 4;
    let (mut bench, writes) = (Bench::new(256 << 10), if cfg!(miri) { 24 } else { 300_000 });
    let value_of = |serial: u64| serial.to_le_bytes().repeat([2, 2, 2, 40, 600][(serial / KEYS % 5) as usize]);
    let (shard, standpoint, is_over, answered) =
        (bench.shard.clone(), bench.standpoint, AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| {
            let (mut reader, mut latest) = (Reader::default(), [0; KEYS as usize]);
            for number in (0..KEYS).cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let Some(Some(item)) = reader.get(&shard, &Key::new(&number.to_le_bytes()), standpoint) else { continue };
                let value = item.value.to_vec();
                let serial = u64::from_le_bytes(*value.first_chunk().unwrap());
                assert!(value == value_of(serial) && serial % KEYS == number && serial >= latest[number as usize]);
                latest[number as usize] = serial;
                answered.fetch_add(1, Ordering::Relaxed);
            }
        });
        let goes_on =
            |&serial: &u64| !reading.is_finished() && (serial < writes || answered.load(Ordering::Relaxed) <= writes / 100);
        for serial in (0..).take_while(goes_on) {
            let (name, value) = ((serial % KEYS).to_le_bytes(), value_of(serial));
            let command = Command { key: Key::new(&name), verb: Verb::Store(Store::default()), value: Value::Bytes(&value) };
            bench.engine.execute(&command, START);
            bench.engine.count_uses(START);
            bench.engine.tick(START, 64);
            bench.engine.publish(None);
        }
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_reader_knows_the_length_of_a_long_value_behind_a_key_of_any_length() {
    let mut bench = Bench::new(4 << 20);
    for name in [1, 100, 250].map(|length| "k".repeat(length)) {
        bench.set(&name, &[0; 20_000]);
        assert_eq!(guess_copied_bytes(&bench.shard, &Key::new(name.as_bytes())), Some(20_000), "{}", name.len());
    }
}
