//! Engines under what is hard on them: sizes that shift, and commands that nobody would send.
//!
//! ```text
//!   values of 10 B -> 100 B -> 2 KB -> 30 KB -> 300 KB -> 10 B    each more than a cache full: every store succeeds,
//!                                                                 memory stays in its bound, room is used
//!   seed -> anything, to shards that share one arena              nothing panics, what was acknowledged can be read,
//!                                                                 structures agree with themselves, all memory comes back
//! ```
//!
//! `PBCACHE_SEED=n` repeats one stream, `PBCACHE_SEEDS=n` runs the first n.
//! Lives here: laws that hold whatever comes. Not here: what exactly is answered (`model`), allocations (`allocation/engine`).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pbcache::arena::{Arena, Body};
use pbcache::command::{Arithmetic, Command, Delete, Get, Replica, Reply, Store, StoreMode, Value, Verb};
use pbcache::engine::{Cursor, Engine, Merge, Options};
use pbcache::key::Key;
use pbcache::limits;
use pbcache::time::{Expiry, Exptime, Timestamp};
use pbcache::version::Version;
use support::process;
use support::random::Random;

/// Random fields of commands.
trait Fields {
    fn number(&mut self) -> u64;
    fn maybe_number(&mut self) -> Option<u64>;
    fn exptime(&mut self) -> Exptime;
    fn maybe_exptime(&mut self) -> Option<Exptime>;
    fn bytes(&mut self, length: usize) -> Vec<u8>;
}

impl Fields for Random {
    /// A number from the borders or from anywhere.
    fn number(&mut self) -> u64 {
        let any = self.next();
        self.pick(&[0, 1, 2, u64::MAX, u64::MAX - 1, 1 << 63, any, any >> 32, any >> 56])
    }

    fn maybe_number(&mut self) -> Option<u64> {
        self.one_in(4).then(|| self.number())
    }

    fn exptime(&mut self) -> Exptime {
        let any = self.number() as i64;
        Exptime(self.pick(&[0, 0, 0, 1, 60, 2_592_000, 2_592_001, -1, 1_700_000_100, any]))
    }

    fn maybe_exptime(&mut self) -> Option<Exptime> {
        self.one_in(3).then(|| self.exptime())
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        let first = self.next();
        (0..length as u64).map(|at| (first.wrapping_add(at * at) >> 3) as u8).collect()
    }
}

/// The byte that a key's value consists of: derived from the key, so that a get can check it.
fn byte_of(number: u64) -> u8 {
    (number ^ number >> 8 ^ number >> 16) as u8
}

/// Executes with ticks between, as a core does when the answer is that memory is short for the moment.
fn execute(engine: &mut Engine, command: &Command<'_>, now: Timestamp) -> bool {
    for _ in 0..1000 {
        match engine.execute(command, now) {
            Reply::Busy => _ = engine.tick(now, 64),
            Reply::Stored(_) => return true,
            _ => return false,
        }
    }
    false
}

/// One batch of new items, and a look at each; and at older ones, so that some are worth keeping.
fn soak_batch(engine: &mut Engine, arena: &Arc<Arena>, random: &mut Random, first: u64, value_bytes: usize, now: Timestamp) {
    let names: Vec<String> = (first..first + 16).map(|number| format!("key:{number:012}")).collect();
    let keys: Vec<Key<'_>> = names.iter().map(|name| Key::new(name.as_bytes())).collect();
    engine.prepare(keys.iter());
    for (number, key) in (first..).zip(&keys) {
        let length = value_bytes / 2 + random.below(value_bytes as u64) as usize;
        let bytes = vec![byte_of(number); length];
        let body =
            (length > limits::INLINE_VALUE_BYTES_MAX).then(|| receive(engine, arena, &bytes, now).expect("room to receive"));
        let value = body.as_ref().map_or(Value::Bytes(&bytes), Value::Body);
        let store = Store { exptime: Exptime(random.pick(&[0, 300, 4000])), ..Store::default() };
        assert!(execute(engine, &Command { key: *key, verb: Verb::Store(store), value }, now), "{number} of {length} B");
        let get = Command { key: *key, verb: Verb::Get(Get::default()), value: Value::EMPTY };
        let Reply::Item(item) = engine.execute(&get, now) else { panic!("{number} is gone at once") };
        assert!(item.value.len() == length && item.value.to_vec().iter().all(|&byte| byte == byte_of(number)));
    }
    for _ in 0..16 {
        let number = first - random.below(first.min(2000) + 1);
        let name = format!("key:{number:012}");
        let get = Command { key: Key::new(name.as_bytes()), verb: Verb::Get(Get::default()), value: Value::EMPTY };
        if let Reply::Item(item) = engine.execute(&get, now) {
            assert!(item.value.to_vec().iter().all(|&byte| byte == byte_of(number)), "{number} has bytes of another");
        }
    }
    engine.tick(now, 64);
}

/// Memory with a value in it, as a connection receives it. `None` when that cannot be had.
fn receive(engine: &mut Engine, arena: &Arc<Arena>, bytes: &[u8], now: Timestamp) -> Option<Arc<Body>> {
    for _ in 0..2000 {
        if let Some(mut body) = Body::lease(arena, bytes.len()) {
            body.write(0, bytes);
            return Some(Arc::new(body));
        }
        arena.want(bytes.len() + arena.segment_bytes());
        engine.tick(now, 64);
    }
    None
}

/// Resident bytes of this process.
fn resident_bytes() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    text.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok()).unwrap_or(0) * 4096
}

#[test]
#[ignore = "slow"]
fn when_sizes_shift_no_store_fails_and_memory_stays_in_its_bound() {
    process::run_alone("engine::soak::when_sizes_shift_no_store_fails_and_memory_stays_in_its_bound", shift_sizes);
}

/// Measures the resident memory of the whole process.
fn shift_sizes() {
    const MEMORY_BYTES: usize = 16 << 20;
    let before = resident_bytes();
    let arena = Arena::new(MEMORY_BYTES, MEMORY_BYTES, 1).unwrap();
    let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
    let mut engine = Engine::with_secret(options, arena.clone(), [1, 2]);
    let mut random = Random(88_172_645_463_325_252);
    let (mut now, mut number) = (Timestamp::from_seconds(1_700_000_000), 1);
    for value_bytes in [10, 100, 2000, 30_000, 300_000, 10, 400, 60_000, 100] {
        let batches = (MEMORY_BYTES * 3 / 2 / (value_bytes + 50)).div_ceil(16);
        for _ in 0..batches {
            soak_batch(&mut engine, &arena, &mut random, number, value_bytes, now);
            (number, now) = (number + 16, now.plus_ms(10));
            assert!(arena.used_bytes() <= arena.limit_bytes());
        }
        engine.verify();
        let held = engine.statistics();
        assert_eq!(held.out_of_memory, 0, "{value_bytes}");
        let live = held.item_bytes as f64 / arena.limit_bytes() as f64;
        assert!(live > 0.6, "{value_bytes} B: live {live:.3} of {MEMORY_BYTES}, {held:?}");
    }
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown <= MEMORY_BYTES + MEMORY_BYTES / 50 + (16 << 20), "{grown} B resident for {MEMORY_BYTES}");
    drop(engine);
    assert_eq!(arena.used_bytes(), 0);
}

/// Some key: short, long, with a tag or half of one, of any bytes.
fn any_key(random: &mut Random) -> Vec<u8> {
    let number = random.below(300);
    match random.below(8) {
        0 => format!("{{{}}}{number}", number % 3).into_bytes(),
        1 => format!("{{{number}").into_bytes(),
        2 => format!("{number:0250}").into_bytes(),
        3 => (number as u16).to_le_bytes().to_vec(),
        4 => vec![number as u8],
        5 => {
            let length = random.below(limits::ITEM_KEY_BYTES_MAX as u64 + 1) as usize;
            random.bytes(length)
        }
        _ => format!("key{number}").into_bytes(),
    }
}

/// Some verb with any fields.
fn any_verb(random: &mut Random) -> Verb {
    use StoreMode::{Add, Append, Prepend, Replace, Set};
    match random.below(12) {
        0..=2 => Verb::Get(Get {
            touch: random.maybe_exptime(),
            vivify: random.maybe_exptime(),
            recache: random.maybe_exptime(),
            cas_new: random.maybe_number(),
            meta: random.one_in(2),
            peek: random.one_in(2),
            remaining_before: random.one_in(2),
            recache_before: random.one_in(2),
        }),
        3..=7 => Verb::Store(Store {
            mode: random.pick(&[Set, Set, Set, Add, Replace, Append, Prepend]),
            client_flags: random.number() as u32,
            exptime: random.exptime(),
            compare: random.maybe_number(),
            cas_new: random.maybe_number(),
            invalidate: random.one_in(4),
            vivify: random.maybe_exptime(),
            remove_on_failure: random.one_in(2),
        }),
        8 => Verb::Delete(Delete {
            compare: random.maybe_number(),
            cas_new: random.maybe_number(),
            invalidate: random.one_in(2),
            touch: random.maybe_exptime(),
            drop_value: random.one_in(2),
        }),
        9 => Verb::Arithmetic(Arithmetic {
            delta: random.number(),
            decrement: random.one_in(2),
            compare: random.maybe_number(),
            cas_new: random.maybe_number(),
            vivify: random.maybe_exptime(),
            initial: random.number(),
            touch: random.maybe_exptime(),
            meta: random.one_in(2),
            remaining_before: random.one_in(2),
        }),
        10 => Verb::Touch(random.exptime()),
        _ => Verb::Inspect,
    }
}

/// Some value: none, a number, one around the borders between records and bodies, a large one.
fn any_value(random: &mut Random) -> Vec<u8> {
    let any = random.below(2000) as usize;
    match random.below(30) {
        0 => random.number().to_string().into_bytes(),
        1 => {
            let border = random.pick(&[
                limits::INLINE_VALUE_BYTES_MAX,
                32 << 10,
                limits::SEGMENT_BYTES_MIN,
                limits::COPIED_VALUE_BYTES_MAX,
            ]);
            random.bytes(border - 40 + any % 80)
        }
        2 if random.one_in(4) => random.bytes(200_000 + any),
        3..=5 => Vec::new(),
        _ => random.bytes(any),
    }
}

struct Shards {
    arena: Arc<Arena>,
    engines: Vec<Engine>,
    now: Timestamp,
}

impl Shards {
    const COUNT: u16 = 3;
    const MEMORY_BYTES: usize = 3 << 20;

    fn new(seed: u64) -> Self {
        let arena = Arena::new(Self::MEMORY_BYTES, 2 * Self::MEMORY_BYTES, Self::COUNT.into()).unwrap();
        let shard = |core| {
            let options = Options {
                item_bytes_max: 1 << 20,
                core,
                cores: Self::COUNT,
                eviction_disabled: seed % 8 == 7,
                replication: None,
            };
            Engine::with_secret(options, arena.clone(), [seed, u64::from(core)])
        };
        Self { engines: (0..Self::COUNT).map(shard).collect(), arena, now: Timestamp::from_seconds(1_700_000_000) }
    }

    /// Something that is no command.
    fn disturb(&mut self, random: &mut Random) {
        let engine = &mut self.engines[random.below(Self::COUNT.into()) as usize];
        match random.below(40) {
            0 => self.now = self.now.plus_ms(random.pick(&[1, 1000, 61_000, 5_000_000, 900_000_000])),
            1 if random.one_in(8) => engine.flush(self.now.plus_ms(random.pick(&[0, 0, 1500]))),
            2 => _ = self.arena.set_limit(random.pick(&[2 << 20, Self::MEMORY_BYTES, 2 * Self::MEMORY_BYTES])),
            3 => {
                let from = Cursor(random.number());
                engine.walk(from, self.now, random.below(100) as u32, &mut |entry| assert!(!entry.key.is_empty()));
            }
            4..=9 => {
                let key = any_key(random);
                let bytes = random.bytes(50);
                let near = (self.now.unix_ms - 5000 + random.below(10_000)) << 16 | random.below(1 << 16);
                let incoming = Replica {
                    key: Key::new(&key),
                    value: Value::Bytes(&bytes),
                    client_flags: random.number() as u32,
                    version: Version::from_bits(if random.one_in(20) { random.number() } else { near }),
                    cas_override: random.maybe_number(),
                    expiry: Expiry(random.number() as u32),
                    stale: random.one_in(3),
                    token_sent: random.one_in(3),
                    tombstone: false,
                    typing: Default::default(),
                };
                engine.merge(&incoming, self.now);
            }
            10..=14 => {
                let keys: Vec<Vec<u8>> = (0..random.below(40)).map(|_| any_key(random)).collect();
                let keys: Vec<Key<'_>> = keys.iter().map(|key| Key::new(key)).collect();
                engine.prepare(keys.iter());
            }
            _ => _ = engine.tick(self.now, random.pick(&[0, 1, 16, 64, u32::MAX])),
        }
    }

    /// One command on one shard; what it acknowledges must be there.
    fn command(&mut self, random: &mut Random, step: &str) {
        let core = random.below(Self::COUNT.into()) as usize;
        let (plain, bytes) = (any_key(random), any_value(random));
        let text = STANDARD.encode(&plain);
        let encoded = Key::from_base64(text.as_bytes()).filter(|_| random.one_in(5));
        let key = encoded.unwrap_or(Key::new(&plain));
        let verb = any_verb(random);
        let body = match bytes.len() > limits::INLINE_VALUE_BYTES_MAX {
            true => receive(&mut self.engines[core], &self.arena, &bytes, self.now),
            false => None,
        };
        let value = match (&verb, &body) {
            (Verb::Store(_), Some(body)) => Value::Body(body),
            (Verb::Store(_), None) if bytes.len() <= limits::INLINE_VALUE_BYTES_MAX && !random.one_in(50) => {
                Value::Bytes(&bytes)
            }
            (Verb::Store(_), None) => Value::Dropped { bytes: bytes.len() },
            _ => Value::EMPTY,
        };
        let command = Command { key, verb, value };
        let stored = execute(&mut self.engines[core], &command, self.now);
        let Verb::Store(store) = verb else { return };
        if !stored || store.mode != StoreMode::Set || store.invalidate || store.exptime != Exptime::NEVER {
            return;
        }
        let get = Command { key: Key::new(&plain), verb: Verb::Inspect, value: Value::EMPTY };
        let Reply::Item(item) = self.engines[core].execute(&get, self.now) else { panic!("{step}: acknowledged and gone") };
        assert!(
            item.value.to_vec() == bytes && item.client_flags == store.client_flags,
            "{step}: other bytes than were stored"
        );
        assert!(store.cas_new.is_none_or(|cas| cas == item.cas), "{step}: another CAS than was given");
    }
}

fn run(seed: u64) {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut shards = Shards::new(seed);
    for number in 0..4000 {
        let step = format!("seed {seed} step {number}");
        let before = shards.arena.used_bytes();
        if random.one_in(3) {
            shards.disturb(&mut random);
        } else {
            shards.command(&mut random, &step);
        }
        // Above a limit that was lowered, nothing more is taken.
        assert!(shards.arena.used_bytes() <= shards.arena.limit_bytes().max(before), "{step}");
        if number % 97 == 0 {
            shards.engines.iter().for_each(Engine::verify);
        }
    }
    shards.engines.iter().for_each(Engine::verify);
    let Shards { engines, arena, .. } = shards;
    drop(engines);
    assert_eq!(arena.used_bytes(), 0, "seed {seed}: memory is not given back");
}

#[test]
fn whatever_comes_what_is_acknowledged_is_there_and_nothing_breaks() {
    let setting = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    match setting("PBCACHE_SEED") {
        Some(seed) => run(seed),
        None => (0..setting("PBCACHE_SEEDS").unwrap_or(8)).for_each(run),
    }
}

/// Symptom: a merge with the highest version made the next write overflow, and versions began anew. Cause: whatever a peer named was
/// taken for a time. Cure: what no clock gives is not taken.
#[test]
fn a_version_that_no_clock_gives_is_not_taken() {
    let mut shards = Shards::new(0);
    let (engine, now) = (&mut shards.engines[0], shards.now);
    for (version, expected) in [
        (u64::MAX, Merge::Kept { version: Version::NONE }),
        (1 << 63, Merge::Kept { version: Version::NONE }),
        ((1 << 63) - 1, Merge::Taken),
    ] {
        let incoming = Replica {
            key: Key::new(b"k"),
            value: Value::Bytes(b"v"),
            client_flags: 0,
            version: Version::from_bits(version),
            cas_override: None,
            expiry: Expiry::NEVER,
            stale: false,
            token_sent: false,
            tombstone: false,
            typing: Default::default(),
        };
        assert_eq!(engine.merge(&incoming, now), expected, "{version:#x}");
    }
    let set = Command { key: Key::new(b"k"), verb: Verb::Store(Store::default()), value: Value::Bytes(b"w") };
    let Reply::Stored(item) = engine.execute(&set, now) else { panic!("not stored") };
    assert!(item.cas >= 1 << 63);
}
