//! The acknowledged writes of a kept database stay, whatever other databases store; and those go on being caches.
//!
//! ```text
//!   seed --> store, replace, lengthen, delete, expire in the kept database  --> Engine, Engine, ..  <-- stores in database 0, without end
//!                   |                                                             one arena
//!                   +--> a plain map of what was acknowledged: now and then, all of it must be there, byte by byte
//! ```
//!
//! The laws, for small and long values, tiny and large memories, one core and several, keys spread over them and all on one:
//! 1. What was acknowledged in a kept database is there until it is deleted or expires.
//! 2. A store there is refused only once kept items take about as much as they may, and waits for no more than `TICKS_MAX` turns.
//! 3. A store elsewhere succeeds, and is there right after it.
//!
//! `PBCACHE_SEED=n` changes what is random; `PBCACHE_LAWS=all` runs more memories and longer.

use std::collections::BTreeMap;
use std::sync::Arc;

use pbcache::arena::{Arena, Body};
use pbcache::call::databases::{Databases, Properties};
use pbcache::command::{Command, Delete, Error, Get, Reply, Store, StoreMode, Value, Verb};
use pbcache::engine::{Engine, Options, Replication};
use pbcache::key::Key;
use pbcache::limits;
use pbcache::time::{Exptime, Timestamp};
use pbcache::types;
use support::random::Random;

/// One node, and what it has acknowledged in its kept database.
struct Node {
    arena: Arc<Arena>,
    engines: Vec<Engine>,
    now: Timestamp,
    /// Where the kept database is.
    place: u8,
    /// By number of the key: length, what its bytes begin with, when it ends.
    kept: BTreeMap<u64, (usize, u8, Option<Timestamp>)>,
    refused: u64,
    /// Least bytes that were there when a store was refused, with keys.
    refused_at_bytes: usize,
    /// The refusal at which these bytes are measured again.
    measured_next: u64,
    number: u64,
}

impl Node {
    fn new(memory_bytes: usize, cores: u16, how: Properties, replication: Option<Replication>) -> Self {
        let arena = Arena::new(memory_bytes, memory_bytes, cores.into()).unwrap();
        let databases: &'static Databases = Box::leak(Box::new(Databases::with([(1, how)])));
        let engine = |core| {
            let options = Options { item_bytes_max: 128 << 20, core, cores, eviction_disabled: false, replication };
            let mut engine = Engine::with_secret(options, arena.clone(), [1, 2]);
            engine.serve(types::built_in());
            engine.number(databases);
            engine
        };
        Self {
            engines: (0..cores).map(engine).collect(),
            arena,
            now: Timestamp::from_seconds(1_700_000_000),
            place: databases.place_of(1),
            kept: BTreeMap::new(),
            refused: 0,
            refused_at_bytes: usize::MAX,
            measured_next: 0,
            number: 0,
        }
    }

    /// All cores get a turn, a millisecond later.
    fn tick(&mut self) {
        self.now = self.now.plus_ms(1);
        self.engines.iter_mut().for_each(|engine| _ = engine.tick(self.now, 64));
    }

    /// Stores a value of this length, waiting as a connection does. False if there is no memory for it.
    fn store(&mut self, (name, database): (&str, u8), length: usize, first: u8, store: Store) -> bool {
        let key = Key::named(name.as_bytes(), database).unwrap();
        let core = (key.hash % self.engines.len() as u64) as usize;
        let bytes = value(length, first);
        let mut body = None;
        for _ in 0..TICKS_MAX {
            if length > limits::INLINE_VALUE_BYTES_MAX && body.is_none() {
                match Body::lease(&self.arena, length) {
                    Some(mut leased) => {
                        leased.write(0, &bytes);
                        body = Some(Arc::new(leased));
                    }
                    None => {
                        self.arena.want(length + self.arena.segment_bytes());
                        self.tick();
                        continue;
                    }
                }
            }
            let value = body.as_ref().map_or(Value::Bytes(&bytes), Value::Body);
            match self.engines[core].execute(&Command { key, verb: Verb::Store(store), value }, self.now) {
                Reply::Stored(_) => return true,
                Reply::Error(Error::OutOfMemory) => return false,
                Reply::Busy => {}
                Reply::NotStored => panic!("{name} is gone"),
                other => panic!("{name}: {length} B are answered {other:?}"),
            }
            self.tick();
        }
        panic!(
            "{name} of database {database}: {length} B are not stored, {} of {} B are kept",
            self.arena.kept_bytes(),
            self.arena.limit_bytes()
        );
    }

    fn get(&mut self, (name, database): (&str, u8)) -> Option<Vec<u8>> {
        let key = Key::named(name.as_bytes(), database).unwrap();
        let core = (key.hash % self.engines.len() as u64) as usize;
        match self.engines[core].execute(&Command { key, verb: Verb::Get(Get::default()), value: Value::EMPTY }, self.now) {
            Reply::Item(item) => Some(item.value.to_vec()),
            _ => None,
        }
    }

    /// One command in the kept database.
    fn change_kept(&mut self, length: usize, random: &mut Random) {
        // One that ends may do so while a store waits.
        let known = self.kept.range(random.below(self.number + 1)..).find(|(_, (.., end))| end.is_none());
        let known = known.map(|(&number, &item)| (number, item));
        let (place, first) = (self.place, random.below(256) as u8);
        match (random.below(8), known) {
            (0, Some((number, _))) => {
                let name = format!("job:{number}");
                let key = Key::named(name.as_bytes(), place).unwrap();
                let core = (key.hash % self.engines.len() as u64) as usize;
                let delete = Command { key, verb: Verb::Delete(Delete::default()), value: Value::EMPTY };
                assert!(matches!(self.engines[core].execute(&delete, self.now), Reply::Deleted), "{name} is gone");
                self.kept.remove(&number);
            }
            (1, Some((number, (before, first, end)))) if before + 10 < limits::COPIED_VALUE_BYTES_MAX => {
                let append = Store { mode: StoreMode::Append, ..Store::default() };
                // The next byte of `value`, so that the result is such a value again.
                let more = value(before + 10, first)[before];
                if self.store((&format!("job:{number}"), place), 10, more, append) {
                    self.kept.insert(number, (before + 10, first, end));
                } else {
                    self.refuse();
                }
            }
            (what, known) => {
                let number = known.filter(|_| what == 2).map_or(self.number + 1, |(number, _)| number);
                self.number = self.number.max(number);
                let (life_s, now_s) = ((what == 3).then(|| 1 + random.below(4) as u32), self.now.seconds().0);
                let exptime = life_s.map_or(Exptime::NEVER, |life_s| Exptime::of_line(life_s.into()));
                if self.store((&format!("job:{number}"), place), length, first, Store { exptime, ..Store::default() }) {
                    let end = life_s.map(|life_s| Timestamp::from_seconds(now_s + life_s));
                    self.kept.insert(number, (length, first, end));
                } else {
                    self.refuse();
                }
            }
        }
    }

    fn refuse(&mut self) {
        self.refused += 1;
        if self.refused < self.measured_next {
            return;
        }
        // Measuring reads every kept item, so it is rarer where they are many.
        self.measured_next = self.refused + (self.kept.len() as u64 / 256).max(64);
        self.kept.retain(|_, (.., end)| end.is_none_or(|end| end > self.now));
        let bytes = self.kept.values().map(|(length, ..)| length + 40).sum();
        self.refused_at_bytes = self.refused_at_bytes.min(bytes);
    }

    /// Law 1.
    fn check(&mut self, name: &str) {
        let now = self.now;
        let kept: Vec<_> = self.kept.iter().map(|(&number, &item)| (number, item)).collect();
        for (number, (length, first, end)) in kept {
            if end.is_none_or(|end| end > now) {
                let found = self.get((&format!("job:{number}"), self.place));
                assert!(found.is_some(), "{name}: job {number} of {length} B is gone");
                assert!(found == Some(value(length, first)), "{name}: job {number} has other bytes");
            }
        }
        self.engines.iter().for_each(Engine::verify);
    }
}

/// Bytes that tell where they are: each is one more than the last.
fn value(length: usize, first: u8) -> Vec<u8> {
    (0..length).map(|at| first.wrapping_add(at as u8)).collect()
}

type Sizes = (&'static str, fn(&mut Random) -> usize);

const SIZES: &[Sizes] = &[
    ("10 B", |_| 10),
    ("300 B", |random| 200 + random.below(200) as usize),
    ("1 to 30 KB", |random| 1000 + random.below(29_000) as usize),
    ("50 to 150 KB", |random| 50_000 + random.below(100_000) as usize),
];

/// Fills a node several times over, with as much in the kept database as it takes.
fn run(mut node: Node, kept: Sizes, others: Sizes, seed: u64) {
    let (memory_bytes, cores) = (node.arena.limit_bytes(), node.engines.len());
    let name = format!(
        "{} MB, {cores} cores, place {}, {} kept, {} else, seed {seed}",
        memory_bytes >> 20,
        node.place,
        kept.0,
        others.0
    );
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let (mut stored, mut number) = ([0, 0], 0u64);
    let wanted = memory_bytes * if thorough() { 4 } else { 2 };
    // Tiny items take longer to fill it: the memory of those that have expired is used again.
    while stored.iter().any(|bytes| *bytes < wanted) || (node.refused == 0 && stored[0] < 2 * wanted) {
        if stored[0] <= stored[1] {
            let length = (kept.1)(&mut random).min(memory_bytes / 32);
            node.change_kept(length, &mut random);
            stored[0] += length + 60;
        } else {
            number += 1;
            let (length, text) = ((others.1)(&mut random).min(memory_bytes / 32), format!("page:{number}"));
            assert!(node.store((&text, 0), length, 7, Store::default()), "{name}: {length} B are refused elsewhere");
            assert!(node.get((&text, 0)).is_some(), "{name}: {length} B are gone at once elsewhere");
            stored[1] += length + 60;
        }
        if random.one_in(16) {
            node.tick();
        }
        if random.one_in(2000) {
            node.now = node.now.plus_ms(700);
        }
        // A check reads every kept item, so its period grows with the memory.
        if random.one_in(40_000 * memory_bytes.div_ceil(8 << 20) as u64) {
            node.check(&name);
        }
    }
    node.check(&name);
    let share = node.refused_at_bytes as f64 / memory_bytes as f64;
    println!("{name}: {} refused, from {share:.2} of the memory on", node.refused);
    assert!(node.refused > 0, "{name}: nothing is refused");
    assert!(share > REFUSED_FROM, "{name}: refused at {share:.2} of the memory");
    let arena = node.arena.clone();
    drop(node);
    assert_eq!((arena.used_bytes(), arena.kept_bytes()), (0, 0));
}

#[test]
#[ignore = "slow"]
fn what_is_kept_stays_whatever_others_store() {
    let nodes: &[(usize, u16)] =
        if thorough() { &[(1, 1), (8, 1), (8, 8), (16, 2), (64, 4)] } else { &[(1, 1), (8, 8), (8, 2)] };
    for &(memory_mb, cores) in nodes {
        // Millions of tiny ones take minutes.
        let sizes = if memory_mb > 1 && !thorough() { &SIZES[1..] } else { SIZES };
        for (index, &kept) in sizes.iter().enumerate() {
            for is_together in [false, true] {
                if thorough() || memory_mb == 1 || is_together == (cores == 2) {
                    let others = sizes[(index + usize::from(is_together) + usize::from(cores)) % sizes.len()];
                    run(
                        Node::new(memory_mb << 20, cores, Properties { is_together, is_kept: true }, None),
                        kept,
                        others,
                        seed(),
                    );
                }
            }
        }
    }
}

/// Where deleted items leave tombstones: these may go.
#[test]
#[ignore = "slow"]
fn it_stays_in_a_ring_too() {
    let replication = Some(Replication { buckets: 1000, tombstone_s: 3600, node: 1 });
    for (index, &kept) in SIZES.iter().enumerate() {
        let how = Properties { is_together: index % 2 == 0, is_kept: true };
        run(Node::new(2 << 20, 1, how, replication), kept, SIZES[1], seed());
    }
}

/// A mistake that the law must catch.
#[test]
#[should_panic(expected = "is gone")]
fn what_is_not_kept_does_not_stay() {
    run(Node::new(1 << 20, 1, Properties::default(), None), SIZES[1], SIZES[1], seed());
}

fn seed() -> u64 {
    std::env::var("PBCACHE_SEED").map_or(1, |text| text.parse().unwrap())
}

fn thorough() -> bool {
    std::env::var("PBCACHE_LAWS").is_ok_and(|value| value == "all")
}

/// Turns of all cores that a store may wait: what it needs of others is given in slices.
const TICKS_MAX: usize = 20_000;
/// Kept items must have come to this part of the memory before any is refused: what they may have, less what is dead or not filled yet.
const REFUSED_FROM: f64 = 0.3;
