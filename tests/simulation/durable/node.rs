//! One real shard with its log on the simulated disk.
//!
//! Lives here: starts, turns, commands, and what memory holds. Not here: laws (`mod`), single cases (`stories`).

use std::collections::BTreeMap;
use std::path::Path;

use pbcache::arena::Arena;
use pbcache::call::Kind;
use pbcache::call::databases::Databases;
use pbcache::command::{Call, Command, Replica, Reply, Value, Verb};
use pbcache::engine::{Cursor, Engine, JournalMistake, Options, Replication};
use pbcache::key::Key;
use pbcache::routing::{Routes, ShardId};
use pbcache::shard::{Disk, LoadError, Loaded, Loader, Shard};
use pbcache::storage::{Log, LogOptions, Origin, Reader, Recovered, Syncing};
use pbcache::time::{Monotonic, Timestamp};
use pbcache::types::{self, collection::entry};
use xxhash_rust::xxh3::xxh3_64;

use crate::disk::{SimulatedDisk, small_options};

pub const START: Timestamp = Timestamp { unix_ms: 1_800_000_000_000 };
const BUCKETS: u32 = 1000;

/// The options of a start.
#[derive(Clone, Copy)]
pub struct Setup {
    pub origin: Origin,
    pub syncing: Syncing,
    pub memory_bytes: usize,
    pub disk_bytes: u64,
    pub item_bytes_max: u32,
    pub databases: &'static Databases,
    pub eviction_disabled: bool,
    pub has_tombstones: bool,
    pub may_rewrite: bool,
    pub mistake: Option<JournalMistake>,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            origin: Origin { generation: 1, core: 0, cores: 1, buckets: BUCKETS },
            syncing: Syncing::Always,
            memory_bytes: 32 << 20,
            disk_bytes: 64 << 20,
            item_bytes_max: 1 << 20,
            databases: Databases::plain(),
            eviction_disabled: false,
            has_tombstones: false,
            may_rewrite: false,
            mistake: None,
        }
    }
}

impl Setup {
    pub fn on_core(self, core: u16, cores: u16) -> Self {
        Self { origin: Origin { core, cores, ..self.origin }, ..self }
    }

    pub fn shard(&self) -> Shard {
        let replication = self.has_tombstones.then_some(Replication { buckets: BUCKETS, tombstone_s: 600, node: 0 });
        let options = Options {
            item_bytes_max: self.item_bytes_max,
            core: 0,
            cores: 1,
            eviction_disabled: self.eviction_disabled,
            replication,
        };
        let mut engine =
            Engine::with_secret(options, Arena::new(self.memory_bytes, 64 << 20, 1).unwrap(), [7, 0x9e37_79b9_7f4a_7c15]);
        engine.serve(types::built_in());
        engine.number(self.databases);
        self.mistake.into_iter().for_each(|mistake| engine.plant(mistake));
        Shard::new(ShardId(self.origin.core), Routes::new(self.origin.cores, BUCKETS), engine)
    }

    pub fn log_options(&self, now: Timestamp) -> LogOptions {
        let mut options = small_options(self.origin, self.syncing, now.unix_ms);
        options.disk_bytes = self.disk_bytes;
        options
    }

    /// Loads the logs of so many cores.
    pub fn load(
        &self,
        files: &mut SimulatedDisk,
        cores: u16,
        moves: &[(u8, u8)],
        now: Timestamp,
    ) -> Result<(Shard, Loaded, Recovered), LoadError> {
        let readers =
            (0..cores).map(|core| Reader::log(files, Path::new("log"), self.origin.generation, core).unwrap()).collect();
        self.read(files, readers, moves, now)
    }

    pub fn read(
        &self,
        files: &mut SimulatedDisk,
        readers: Vec<Reader>,
        moves: &[(u8, u8)],
        now: Timestamp,
    ) -> Result<(Shard, Loaded, Recovered), LoadError> {
        Self::read_into(self.shard(), files, readers, moves, now)
    }

    pub fn read_into(
        mut shard: Shard,
        files: &mut SimulatedDisk,
        readers: Vec<Reader>,
        moves: &[(u8, u8)],
        now: Timestamp,
    ) -> Result<(Shard, Loaded, Recovered), LoadError> {
        let (mut loader, mut recovered) = (Loader::new(moves), Recovered::default());
        for mut reader in readers {
            loader.begin(&mut shard, reader.origin(), now);
            while let Some(records) = reader.next(files).unwrap() {
                loader.load(&mut shard, records, now)?;
            }
            recovered = reader.finish();
            loader.end(&mut shard, &recovered, now);
        }
        let loaded = loader.finish(&mut shard, now)?;
        shard.engine.verify();
        Ok((shard, loaded, recovered))
    }
}

pub struct Node {
    pub setup: Setup,
    pub shard: Shard,
    pub disk: Disk,
    pub files: SimulatedDisk,
    pub now: Timestamp,
}

impl Node {
    pub fn new(setup: Setup) -> Self {
        Self::on(setup, SimulatedDisk::new(1))
    }

    pub fn on(setup: Setup, files: SimulatedDisk) -> Self {
        let mut shard = setup.shard();
        let disk = Disk::new(&mut shard, Log::create(setup.log_options(START)), setup.syncing);
        let mut node = Self { setup, shard, disk, files, now: START };
        node.sync();
        node
    }

    /// Starts again on the files as they are.
    pub fn restart(&mut self) {
        self.now = self.now.plus_ms(1);
        let (shard, loaded, recovered) = self.setup.load(&mut self.files, 1, &[], self.now).unwrap();
        self.shard = shard;
        let log = Log::resume(self.setup.log_options(self.now), &recovered);
        self.disk = Disk::resume(&mut self.shard, log, self.setup.syncing, loaded);
        self.sync();
    }

    /// Syncs, loses the power for so long, and starts again.
    pub fn power_cycle(&mut self, ms: u64) {
        self.sync();
        self.files.lose_power();
        self.now = self.now.plus_ms(ms);
        self.restart();
    }

    /// Ends a turn, and lets the disk do at most so many things.
    pub fn turn(&mut self, asks_max: u64) {
        let at = Monotonic::from_ms(self.now.unix_ms);
        self.shard.engine.tick(self.now, 64);
        self.disk.allow_rewrites(self.setup.may_rewrite);
        self.disk.end_turn(&mut self.shard, self.now, at);
        for _ in 0..asks_max {
            let Some(mut ask) = self.disk.poll(at) else { return };
            let outcome = self.files.obey(&mut ask);
            self.disk.told(&mut self.shard, ask, outcome, at);
        }
    }

    pub fn turn_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..100_000 {
            self.turn(u64::MAX);
            if is_done(self) {
                return;
            }
            self.now = self.now.plus_ms(1);
        }
        panic!("the disk comes to no end");
    }

    pub fn sync(&mut self) {
        self.shard.engine.want_sync();
        self.turn_until(|node| node.disk.is_settled(&node.shard));
    }

    pub fn clean_all(&mut self) {
        self.disk.storage_mut().clean_all();
        self.turn_until(|node| !node.disk.storage().status().is_cleaning_all && node.disk.is_idle(&node.shard));
    }

    /// The answer to a command of a Redis client in the database at a place, after all waits.
    pub fn ask_in(&mut self, database: u8, line: &str) -> String {
        for _ in 0..10_000 {
            match ask(&mut self.shard, database, line, self.now) {
                Some(answer) => return answer,
                None => self.turn(u64::MAX),
            }
        }
        panic!("a command waits for ever");
    }

    pub fn ask(&mut self, line: &str) -> String {
        self.ask_in(0, line)
    }

    pub fn state(&mut self) -> State {
        state(&mut self.shard, self.now, &State::new())
    }
}

/// A line of words as a command of the registry.
pub fn call(database: u8, line: &str) -> (Call, Vec<u8>) {
    let name = line.split(' ').next().unwrap().to_lowercase();
    let subcommand = line.split(' ').nth(1).and_then(|word| types::built_in().find(&format!("{name}|{}", word.to_lowercase())));
    let number = subcommand.or_else(|| types::built_in().find(&name)).unwrap_or_else(|| panic!("no command {name}"));
    let writes = !["strlen", "llen"].contains(&name.as_str());
    let words = line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len()).into_bytes()).collect::<Vec<_>>().concat();
    (Call { number, writes, database, has_more_keys: true, ..Call::default() }, words)
}

/// The answer to a line; `None` if it must wait.
pub fn ask(shard: &mut Shard, database: u8, line: &str, now: Timestamp) -> Option<String> {
    let (call, words) = call(database, line);
    let key = Key::named(line.split(' ').nth(1).unwrap().as_bytes(), database).unwrap();
    match shard.engine.execute(&Command { key, verb: Verb::Call(call), value: Value::Bytes(&words) }, now) {
        Reply::Busy => None,
        Reply::Encoded(answer) => Some(String::from_utf8_lossy(answer).trim_end().to_owned()),
        reply => Some(format!("{reply:?}")),
    }
}

/// The readable items by their stored keys.
pub type State = BTreeMap<String, Facts>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts {
    pub version: u64,
    pub deadline: Option<u64>,
    /// Of the value and all marks.
    pub digest: u64,
}

impl Facts {
    pub fn lasts(&self, now: Timestamp) -> bool {
        self.deadline.is_none_or(|deadline| deadline > now.unix_ms)
    }
}

/// The contents of a shard. Digests are taken from `before` where the version is the same.
pub fn state(shard: &mut Shard, now: Timestamp, before: &State) -> State {
    let mut state = State::new();
    shard.engine.walk_copies(Cursor::default(), now, u32::MAX, &mut |replica| {
        let (key, version) = (replica.key.bytes.escape_ascii().to_string(), replica.version.bits());
        let digest =
            before.get(&key).filter(|facts| facts.version == version).map_or_else(|| digest(&replica), |facts| facts.digest);
        let facts = Facts { version, deadline: replica.typing.deadline(replica.expiry), digest };
        if !replica.tombstone && facts.lasts(now) {
            state.insert(key, facts);
        }
    });
    state
}

pub fn digest(replica: &Replica<'_>) -> u64 {
    let Replica { client_flags, cas_override, stale, token_sent, typing, .. } = *replica;
    let mut sum = xxh3_64(format!("{client_flags} {cas_override:?} {stale} {token_sent} {typing:?}").as_bytes());
    let value = replica.value.to_vec();
    let mut rest = &value[..];
    while !rest.is_empty() {
        // Hashes and sets have no order.
        let bytes = if matches!(typing.kind, Kind::HASH | Kind::SET) { entry::length(rest).unwrap() } else { rest.len() };
        sum = sum.wrapping_add(xxh3_64(&rest[..bytes]));
        rest = &rest[bytes..];
    }
    sum
}
