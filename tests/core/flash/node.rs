//! Engines that share an arena and a disk in memory, whose requests end late and in any order.
//!
//! Lives here: turns, and commands that wait as a connection does. Not here: any law.

use std::sync::Arc;

use pbcache::arena::Arena;
use pbcache::call::databases::{Databases, Properties};
use pbcache::command::{Command, Delete, Error, Get, Reply, Store, Value, Verb};
use pbcache::engine::{Engine, Options, Replication};
use pbcache::key::Key;
use pbcache::testing::flash::{self, Disk, Request, Statistics, Tier};
use pbcache::time::Timestamp;
use pbcache::types;
use support::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Cache,
    Keep,
    NoEviction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    OutOfMemory,
    Disk,
}

/// The value of a hit; `None` for any other success.
pub type Outcome = Result<Option<Vec<u8>>, Failure>;

pub struct Node {
    pub arena: Arc<Arena>,
    pub engines: Vec<Engine>,
    pub disk: Arc<Disk>,
    pub tier: Tier,
    /// The memory that the tier has charged at its start.
    pub tier_bytes: usize,
    /// Requests in flight, by core.
    pub requests: Vec<Vec<Request>>,
    /// One request in this many ends in a turn; none with 0.
    pub slowness: u64,
    pub random: Random,
    pub now: Timestamp,
    database: u8,
}

impl Node {
    pub fn new(mode: Mode, cores: u16, regions_count: u64) -> Self {
        Self::with_replication(mode, cores, regions_count, None)
    }

    pub fn with_replication(mode: Mode, cores: u16, regions_count: u64, replication: Option<Replication>) -> Self {
        let memory_bytes = usize::from(cores) * CORE_BYTES;
        let arena = Arena::new(memory_bytes, 2 * memory_bytes, cores.into()).unwrap();
        let properties = Properties { is_together: false, is_kept: mode == Mode::Keep };
        let databases: &'static Databases = Box::leak(Box::new(Databases::with([(1, properties)])));
        let disk = Arc::new(Disk::default());
        let tier = Tier::new(disk.clone(), regions_count, REGION_BYTES, cores);
        let (eviction_disabled, mut tier_bytes) = (mode == Mode::NoEviction, 0);
        let engine = |core| {
            let options = Options { item_bytes_max: 1 << 20, core, cores, eviction_disabled, replication };
            let mut engine = Engine::with_secret(options, arena.clone(), [1, 2]);
            engine.serve(types::built_in());
            engine.number(databases);
            let before = arena.used_bytes();
            let options =
                flash::Options { value_bytes_min: 256, is_compressed: false, write_bytes_per_s: 0, is_durable: false };
            tier.attach(&mut engine, options, false);
            tier_bytes += arena.used_bytes() - before;
            engine
        };
        let engines = (0..cores).map(engine).collect();
        tier.open();
        Self {
            arena,
            engines,
            disk,
            tier,
            tier_bytes,
            requests: (0..cores).map(|_| Vec::new()).collect(),
            slowness: 1,
            random: Random(7),
            now: Timestamp::from_seconds(1_700_000_000),
            database: if mode == Mode::Keep { databases.place_of(1) } else { 0 },
        }
    }

    /// Some requests end, and all cores get a tick, a millisecond later.
    pub fn turn(&mut self) {
        self.now = self.now.plus_ms(1);
        for (engine, requests) in self.engines.iter_mut().zip(&mut self.requests) {
            requests.extend(std::iter::from_fn(|| flash::poll(engine)));
            for _ in 0..requests.len() {
                if self.slowness > 0 && self.random.below(self.slowness) == 0 {
                    self.tier.finish(engine, requests.swap_remove(self.random.below(requests.len() as u64) as usize));
                }
            }
            engine.tick(self.now, 64);
        }
    }

    pub fn settle(&mut self) {
        (0..200).for_each(|_| self.turn());
    }

    /// Executes a command once, on the core of its key. `None` if it is `Busy`.
    pub fn attempt(&mut self, number: u64, verb: Verb, value: &[u8]) -> Option<Outcome> {
        let (name, core) = (format!("k{number}"), number as usize % self.engines.len());
        let key = Key::named(name.as_bytes(), self.database).unwrap();
        Some(match self.engines[core].execute(&Command { key, verb, value: Value::Bytes(value) }, self.now) {
            Reply::Busy => return None,
            Reply::Item(item) => Ok(Some(item.value.to_vec())),
            Reply::Encoded(bytes) => Ok(Some(bytes.to_vec())),
            Reply::Error(Error::OutOfMemory) => Err(Failure::OutOfMemory),
            Reply::Error(Error::Line(line)) if line.contains("--flash") => Err(Failure::Disk),
            Reply::Error(error) => panic!("{name}: {error:?}"),
            _ => Ok(None),
        })
    }

    pub fn run(&mut self, number: u64, verb: Verb, value: &[u8]) -> Outcome {
        for _ in 0..TURNS_MAX {
            match self.attempt(number, verb, value) {
                Some(outcome) => return outcome,
                None => self.turn(),
            }
        }
        panic!("k{number} starves: {:?}", self.statistics());
    }

    pub fn set(&mut self, number: u64, value: &[u8]) -> Outcome {
        self.run(number, Verb::Store(Store::default()), value)
    }

    pub fn get(&mut self, number: u64) -> Outcome {
        self.run(number, Verb::Get(Get::default()), &[])
    }

    pub fn delete(&mut self, number: u64) {
        assert_eq!(self.run(number, Verb::Delete(Delete::default()), &[]), Ok(None));
    }

    /// Stores the `block` of each key, with a turn after every few.
    pub fn fill(&mut self, numbers: impl Iterator<Item = u64>) {
        for (count, number) in numbers.enumerate() {
            assert_eq!(self.set(number, &block(number)), Ok(None), "k{number}: {:?}", self.statistics());
            if count % 4 == 0 {
                self.turn();
            }
        }
    }

    /// The counts of the first core.
    pub fn statistics(&self) -> Statistics {
        flash::statistics(&self.engines[0])
    }

    pub fn total(&self, count: fn(Statistics) -> u64) -> u64 {
        self.engines.iter().map(flash::statistics).map(count).sum()
    }

    pub fn evicted_count(&self) -> u64 {
        self.engines.iter().map(|engine| engine.statistics().evicted).sum()
    }
}

/// A value of 4 KiB that names its key.
pub fn block(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(512)
}

pub const REGION_BYTES: u64 = 128 << 10;
const CORE_BYTES: usize = 4 << 20;
const TURNS_MAX: usize = 5000;
