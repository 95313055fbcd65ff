//! A shard with a log and a flash tier: the law `prefix` with values on flash, and starts with far more data than memory.
//!
//! Lives here: these runs, snapshots of cold values, and the bytes of a stub's record. Not here: the laws without flash (`mod`).

use std::path::Path;
use std::sync::Arc;

use pbcache::call::databases::{Databases, Properties};
use pbcache::command::Value;
use pbcache::engine::{Cursor, JournalMistake};
use pbcache::key::Key;
use pbcache::shard::{Disk, LoadError, Loaded, Saver, Shard};
use pbcache::storage::{Log, Reader, Record, Recovered, SnapshotWriter, Syncing};
use pbcache::testing::flash::{self, Tier};
use pbcache::time::Timestamp;

use super::node::{Facts, Node, START, Setup, State, ask, digest};
use super::{Breach, check, commands, differences};
use crate::disk::SimulatedDisk;
use crate::{Random, seeds};

const REGION_BYTES: u64 = 256 << 10;
const RECORDS_COUNT: u64 = 100;
const SNAPSHOT: &str = "snapshot/0";

/// The flash file of a node, and the settings of its tier.
#[derive(Clone)]
struct Device {
    disk: Arc<flash::Disk>,
    regions_count: u64,
    is_compressed: bool,
}

struct Tiered {
    node: Node,
    device: Device,
    tier: Tier,
}

struct Start {
    shard: Shard,
    loaded: Loaded,
    recovered: Recovered,
}

impl Device {
    fn new(regions_count: u64) -> Self {
        Self { disk: Arc::default(), regions_count, is_compressed: false }
    }

    fn tier(&self, cores: u16) -> Tier {
        Tier::new(self.disk.clone(), self.regions_count, REGION_BYTES, cores)
    }

    fn attach(&self, tier: &Tier, shard: &mut Shard) {
        let options =
            flash::Options { value_bytes_min: 64, is_compressed: self.is_compressed, write_bytes_per_s: 0, is_durable: true };
        tier.attach(&mut shard.engine, options, false);
    }

    fn read(
        &self,
        tier: &Tier,
        setup: Setup,
        files: &mut SimulatedDisk,
        reader: Reader,
        now: Timestamp,
    ) -> Result<Start, LoadError> {
        let mut shard = setup.shard();
        self.attach(tier, &mut shard);
        let (shard, loaded, recovered) = Setup::read_into(shard, files, vec![reader], &[], now)?;
        Ok(Start { shard, loaded, recovered })
    }
}

impl Tiered {
    fn new(setup: Setup, device: Device) -> Self {
        let (mut node, tier) = (Node::new(setup), device.tier(1));
        device.attach(&tier, &mut node.shard);
        tier.open();
        Self { node, device, tier }
    }

    /// A turn with at most so many requests of the tier and of the log.
    fn turn(&mut self, flash_asks_max: u64, log_asks_max: u64) {
        self.node.now = self.node.now.plus_ms(1);
        serve(&self.tier, &mut self.node.shard, self.node.now, flash_asks_max);
        self.node.turn(log_asks_max);
    }

    fn ask(&mut self, line: &str) -> String {
        for _ in 0..10_000 {
            match ask(&mut self.node.shard, 0, line, self.node.now) {
                Some(answer) => return answer,
                None => self.turn(u64::MAX, u64::MAX),
            }
        }
        panic!("a command waits for ever");
    }

    fn fill(&mut self, count: usize) {
        for number in 0..count {
            assert_eq!(self.ask(&format!("SET f{number} {}", format!("{number:08}").repeat(512))), "+OK");
            if number % 8 == 0 {
                self.turn(u64::MAX, u64::MAX);
            }
        }
        self.node.sync();
    }

    fn fill_collections(&mut self, count: u64) {
        for number in 0..count {
            assert_eq!(self.ask(&long_collection(number, "1")), ":3");
            self.turn(u64::MAX, u64::MAX);
        }
        self.node.sync();
    }

    /// Repeats a read until a value has returned to memory.
    fn promote(&mut self, line: &str) {
        let count = |tiered: &Self| flash::statistics(&tiered.node.shard.engine).promoted_count;
        let before = count(self);
        while count(self) == before {
            self.ask(line);
            self.turn(u64::MAX, u64::MAX);
        }
    }

    fn load(&mut self, tier: &Tier, setup: Setup) -> Result<Start, LoadError> {
        let reader = Reader::log(&mut self.node.files, Path::new("log"), setup.origin.generation, 0).unwrap();
        self.device.read(tier, setup, &mut self.node.files, reader, self.node.now)
    }

    fn restart(&mut self) {
        let (tier, setup) = (self.device.tier(1), self.node.setup);
        self.node.now = self.node.now.plus_ms(1);
        let start = self.load(&tier, setup).unwrap();
        tier.open();
        self.resume(tier, start);
    }

    fn resume(&mut self, tier: Tier, Start { shard, loaded, recovered }: Start) {
        let node = &mut self.node;
        (self.tier, node.shard) = (tier, shard);
        let log = Log::resume(node.setup.log_options(node.now), &recovered);
        node.disk = Disk::resume(&mut node.shard, log, node.setup.syncing, loaded);
        node.sync();
    }

    fn state(&mut self) -> State {
        state(&mut self.node.shard, self.node.now, &State::new())
    }

    /// Saves the shard in a file of its own. `None` if that fails.
    fn save(&mut self, mut saver: Saver) -> Option<SimulatedDisk> {
        let (mut files, Self { node, tier, .. }) = (SimulatedDisk::new(1), self);
        let mut writer = SnapshotWriter::new(Path::new(SNAPSHOT), node.setup.origin, 1);
        while !saver.step(&mut node.shard, node.now, 16 << 10, &mut |record| writer.append(&record)) {
            if saver.has_failed() {
                return None;
            }
            if saver.is_waiting() {
                serve(tier, &mut node.shard, node.now, u64::MAX);
            }
        }
        writer.finish(node.shard.engine.clock());
        while let Some(mut ask) = writer.poll() {
            let outcome = files.obey(&mut ask);
            writer.handle(ask, outcome);
        }
        Some(files)
    }
}

fn serve(tier: &Tier, shard: &mut Shard, now: Timestamp, asks_max: u64) {
    shard.engine.tick(now, 64);
    for _ in 0..asks_max {
        let Some(request) = flash::poll(&mut shard.engine) else { return };
        tier.finish(&mut shard.engine, request);
    }
}

/// Works like `node::state`, and reads the values on flash. An unreadable item is absent.
fn state(shard: &mut Shard, now: Timestamp, before: &State) -> State {
    let mut headers = Vec::new();
    shard.engine.walk_copies(Cursor::default(), now, u32::MAX, &mut |replica| {
        let facts = Facts { version: replica.version.bits(), deadline: replica.typing.deadline(replica.expiry), digest: 0 };
        headers.extend((!replica.tombstone && facts.lasts(now)).then(|| (replica.key.bytes.to_vec(), facts)));
    });
    let complete = |(key, facts): (Vec<u8>, Facts)| {
        let name = key.escape_ascii().to_string();
        let digest = match before.get(&name).filter(|old| old.version == facts.version) {
            Some(old) => old.digest,
            None => {
                digest(&shard.engine.copy_of(&Key::new(&key), now).filter(|copy| !matches!(copy.value, Value::Dropped { .. }))?)
            }
        };
        Some((name, Facts { digest, ..facts }))
    };
    headers.into_iter().filter_map(complete).collect()
}

/// A cache, a kept database, and `-M`.
fn setups() -> [Setup; 3] {
    let cache = Setup { memory_bytes: 3 << 20, disk_bytes: 256 << 20, ..Setup::default() };
    let databases = Box::leak(Box::new(Databases::with([(0, Properties { is_together: false, is_kept: true })])));
    [cache, Setup { databases, ..cache }, Setup { eviction_disabled: true, ..cache }]
}

/// Tries one command on the many keys that keep the memory full. Reads of `warm` bring a value back.
fn churn(shard: &mut Shard, random: &mut Random, warm: u64, now: Timestamp) {
    let key = random.below(400);
    let record = key % RECORDS_COUNT;
    let line = match random.below(18) {
        12 | 13 => long_collection(record, &random.below(999).to_string()),
        14 if record.is_multiple_of(8) => format!("HEXPIRE c{record} {} FIELDS 1 b", 100_000 + random.below(9)),
        14 | 15 => small_change(record, random.below(9)),
        16 | 17 => read_of(warm % RECORDS_COUNT),
        0 => format!("EXPIRE f{key} 1000"),
        1 => format!("APPEND f{key} more"),
        2..5 => format!("GET f{warm}"),
        5 => return commands::write(shard, random, now),
        _ => format!(
            "SET f{key} {}",
            (0..400).map(|_| format!("{:03}{key:>26}", random.below(999)).replace(' ', "_")).collect::<String>()
        ),
    };
    ask(shard, 0, &line, now);
}

/// Writes three elements of 4,000 bytes to a collection, whose type follows from its number.
fn long_collection(number: u64, mark: &str) -> String {
    let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(4000));
    match number % 4 {
        0 => format!("HSET c{number} a {a}{mark} b {b} c {c}"),
        1 => format!("SADD c{number} {a} {b} {c}"),
        2 => format!("ZADD c{number} {mark} {a} 1 {b} 2 {c}"),
        _ => format!("RPUSH c{number} {a}{mark} {b} {c}"),
    }
}

fn small_change(number: u64, element: u64) -> String {
    match number % 4 {
        0 => format!("HINCRBY c{number} n{element} 1"),
        1 => format!("SADD c{number} {element}"),
        2 => format!("ZINCRBY c{number} 1 {element}"),
        _ => format!("LPOP c{number}"),
    }
}

/// Reads the number of elements.
fn read_of(number: u64) -> String {
    format!("{} c{number}", ["HLEN", "SCARD", "ZCARD", "LLEN"][number as usize % 4])
}

/// Returns the tier's counts of all lives together: promoted and moved values.
fn run(seed: u64, mistake: Option<JournalMistake>) -> Result<[u64; 2], Breach> {
    let syncing = if seed.is_multiple_of(2) { Syncing::Always } else { Syncing::EverySecond };
    let setup =
        Setup { syncing, mistake, has_tombstones: seed % 5 == 4, may_rewrite: seed % 4 == 1, ..setups()[seed as usize % 3] };
    let is_compressed = seed % 7 == 3;
    let mut tiered = Tiered::new(setup, Device { is_compressed, ..Device::new(26) });
    let (mut random, mut counts) = (Random(seed), [0; 2]);
    for _ in 0..2 {
        let mut turns = vec![(0, tiered.state())];
        for turn in 0..150 + random.below(150) {
            (0..random.below(8)).for_each(|_| churn(&mut tiered.node.shard, &mut random, turn / 3, tiered.node.now));
            if random.below(60) == 0 {
                tiered.node.disk.storage_mut().clean_all();
            }
            tiered.turn(random.below(8), random.below(200));
            let Node { shard, now, .. } = &mut tiered.node;
            turns.push((shard.engine.journal_position(), state(shard, *now, &turns[turns.len() - 1].1)));
            turns.drain(..turns.partition_point(|(position, _)| *position <= shard.engine.durable_position()) - 1);
        }
        // The tier goes on while the log stands still.
        for _ in 0..random.below(2) * 600 {
            churn(&mut tiered.node.shard, &mut random, 0, tiered.node.now);
            tiered.node.now = tiered.node.now.plus_ms(1);
            serve(&tiered.tier, &mut tiered.node.shard, tiered.node.now, u64::MAX);
        }
        tiered.node.shard.engine.verify();
        let statistics = flash::statistics(&tiered.node.shard.engine);
        counts = [counts[0] + statistics.promoted_count, counts[1] + statistics.moved_count];
        crash(&mut tiered, &turns, &mut random)?;
    }
    Ok(counts)
}

fn crash(tiered: &mut Tiered, turns: &[(u64, State)], random: &mut Random) -> Result<(), Breach> {
    if random.below(4) > 0 {
        tiered.node.files.reseed(random.draw());
        tiered.node.files.lose_power();
        tiered.device.disk.cut_power();
    }
    let (tier, setup, now, mut found) = (tiered.device.tier(2), tiered.node.setup, tiered.node.now, State::new());
    for core in 0..2 {
        found.extend(state(&mut tiered.load(&tier, setup.on_core(core, 2)).unwrap().shard, now, &State::new()));
    }
    let fewest = turns.iter().map(|(_, turn)| differences(turn, &found, now)).min_by_key(Vec::len).unwrap();
    check("prefix", fewest.is_empty(), || fewest.join("\n"))?;
    let differences =
        differences(&found, &state(&mut tiered.load(&tiered.device.tier(1), setup).unwrap().shard, now, &State::new()), now);
    tiered.restart();
    check("cores", differences.is_empty(), || differences.join("\n"))
}

#[test]
#[ignore = "slow"]
fn a_start_gives_back_the_values_on_flash_of_a_turn_that_is_no_older_than_the_durable_one() {
    let mut counts = [0; 2];
    for seed in (0..3).chain(seeds::sample(1)) {
        let more = run(seed, None).unwrap_or_else(|(law, evidence)| panic!("seed {seed} breaks the law {law}:\n{evidence}"));
        counts = [counts[0] + more[0], counts[1] + more[1]];
    }
    assert!(counts.iter().all(|count| *count > 0), "promoted and moved: {counts:?}");
}

#[test]
#[ignore = "slow"]
fn each_planted_mistake_with_stubs_breaks_the_prefix() {
    for (mistake, noted) in [(JournalMistake::StubBeforeSync, 1), (JournalMistake::RegionReusedEarly, 5)] {
        println!("{mistake:?}");
        seeds::first_that_breaks("prefix", noted, |seed| run(seed, Some(mistake)).is_err_and(|(law, _)| law == "prefix"));
    }
}

/// A purge keeps the hash's version, so the log must not go on naming the value that it has outdated.
#[test]
fn cold_hashes_lose_their_expired_fields_unasked_and_keep_the_others_over_restarts() {
    for restarts_first in [false, true] {
        let mut tiered = Tiered::new(setups()[1], Device::new(64));
        let (count, long, end_ms) = (300, "x".repeat(8000), tiered.node.now.unix_ms + 900_000);
        for number in 0..count {
            tiered.ask(&format!("HSET h{number} stays {number:02000}"));
            tiered.ask(&format!("HSETEX h{number} PX 20000 FIELDS 1 goes {long}"));
            tiered.ask(&format!("PEXPIREAT h{number} {end_ms}"));
            tiered.turn(u64::MAX, u64::MAX);
        }
        tiered.fill(600);
        tiered.node.sync();
        if restarts_first {
            tiered.restart();
        }
        let statistics = |tiered: &Tiered| flash::statistics(&tiered.node.shard.engine);
        let before = statistics(&tiered);
        assert!(before.live_bytes > count * 10_000, "{before:?}");
        (0..count).for_each(|number| assert_eq!(tiered.ask(&format!("PEXPIRETIME h{number}")), format!(":{end_ms}")));
        assert_eq!(statistics(&tiered).reads_count, before.reads_count);
        tiered.promote("HLEN h0");
        tiered.node.now = tiered.node.now.plus_ms(20_000);
        (0..3000).for_each(|_| tiered.turn(u64::MAX, u64::MAX));
        // These writes spill the hashes again, and reuse their former regions.
        (0..8).for_each(|_| tiered.fill(600));
        assert!(statistics(&tiered).live_bytes < count * 2100 + 600 * 4096, "{:?}", statistics(&tiered));
        tiered.node.shard.engine.verify();
        tiered.restart();
        for number in 0..count {
            assert_eq!(tiered.ask(&format!("HSTRLEN h{number} stays")), ":2000", "h{number}");
            assert_eq!(tiered.ask(&format!("HLEN h{number}")), ":1", "h{number}");
        }
    }
}

/// Symptom: the log grew as large as the data, and a cache evicted single items. Causes: turns that filled the log's buffers left
/// none for cleaning, and the index found no memory for an overflow line. Cures: writes wait for a slice of cleaning, and for a spill.
#[test]
#[ignore = "slow"]
fn twenty_times_the_memory_comes_back_from_a_log_that_follows_the_memory() {
    for setup in setups() {
        let mut tiered = Tiered::new(Setup { may_rewrite: true, ..setup }, Device::new(400));
        tiered.fill(15_000);
        let (before, log_bytes) = (tiered.state(), tiered.node.disk.storage().status().log_bytes);
        assert_eq!(before.len(), 15_000);
        assert!(log_bytes < 8 * setup.memory_bytes as u64, "{log_bytes}");
        tiered.node.files.lose_power();
        tiered.restart();
        assert!(tiered.state() == before);
        assert_eq!((tiered.ask("SET after the_start"), tiered.node.shard.engine.evicted_count()), ("+OK".into(), 0));
    }
}

/// Symptom: a store answered OOM beside an empty file. Cause: no collection above 4,096 bytes spilled.
#[test]
fn long_collections_spill_take_one_read_and_survive_a_crash() {
    for setup in setups() {
        let mut tiered = Tiered::new(setup, Device::new(100));
        tiered.fill_collections(1000);
        let before = tiered.state();
        assert_eq!(before.len(), 1000);
        tiered.node.files.lose_power();
        tiered.device.disk.cut_power();
        tiered.restart();
        for number in 0..8 {
            assert_eq!(tiered.ask(&read_of(number)), ":3");
        }
        let statistics = flash::statistics(&tiered.node.shard.engine);
        assert_eq!((statistics.reads_count, statistics.promoted_count), (8, 0));
        assert!(tiered.state() == before);
    }
}

/// Until its stub is durable, the log has a collection only as the copy of its structure, which cleaning must not drop.
#[test]
fn cleaning_keeps_a_collection_that_is_only_in_a_write_buffer() {
    for mistake in [None, Some(JournalMistake::StructureNotMoved)] {
        let mut tiered = Tiered::new(Setup { mistake, ..setups()[1] }, Device::new(100));
        let mut number = 0;
        while flash::statistics(&tiered.node.shard.engine).spilled_count == 0 {
            tiered.ask(&long_collection(number, "1"));
            tiered.turn(0, u64::MAX);
            number += 1;
        }
        let before = tiered.state();
        tiered.node.clean_all();
        assert_eq!(flash::statistics(&tiered.node.shard.engine).written_bytes, 0);
        tiered.restart();
        assert_eq!(tiered.state() == before, mistake.is_none());
    }
}

/// Symptom: reading all values twice wrote them to the log and to flash again. Cure: a promoted value keeps its place on flash.
#[test]
fn reads_write_nothing() {
    for setup in setups() {
        let mut tiered = Tiered::new(setup, Device::new(100));
        tiered.fill(500);
        tiered.fill_collections(400);
        let read_all = |tiered: &mut Tiered| {
            for line in (0..500).map(|number| format!("GET f{number}")).chain((0..400).map(read_of)) {
                for _ in 0..2 {
                    tiered.ask(&line);
                    tiered.turn(u64::MAX, u64::MAX);
                }
            }
            let engine = &tiered.node.shard.engine;
            (flash::statistics(engine), engine.journal_position())
        };
        let (before, _) = read_all(&mut tiered);
        let (after, position) = [(); 4].map(|()| read_all(&mut tiered))[3];
        assert!(after.promoted_count > before.promoted_count + 1000, "{after:?}");
        // Each of the 900 values is written once. Only those that have returned from a write buffer are written again.
        assert!(after.spilled_count <= 920 && position <= 2 * 920, "{after:?}");
        tiered.node.shard.engine.verify();
        let state = tiered.state();
        tiered.node.clean_all();
        tiered.restart();
        assert!(tiered.state() == state);
    }
}

/// The log has only the stub of a promoted value. A change, and the reuse of its region, must each log the value whole.
#[test]
#[ignore = "slow"]
fn a_promoted_value_is_logged_whole_before_its_region_is_reused() {
    for mistake in [None, Some(JournalMistake::PromotionUnlogged)] {
        let mut tiered = Tiered::new(Setup { mistake, ..setups()[1] }, Device::new(40));
        tiered.ask(&format!("SET patched {}", "v".repeat(20_000)));
        tiered.fill_collections(2);
        tiered.fill(1000);
        let reads = ["GET patched".into(), read_of(0), read_of(1), "GET f0".into()];
        reads.iter().for_each(|line| tiered.promote(line));
        assert_eq!((tiered.ask("APPEND patched more"), tiered.ask(&small_change(0, 1))), (":20004".into(), ":1".into()));
        let mut is_whole = true;
        for number in 0..8000 {
            assert_eq!(tiered.ask(&format!("SET f{} {}", 1 + number % 999, "w".repeat(4096))), "+OK");
            tiered.ask(&reads[number % 4]);
            tiered.turn(u64::MAX, u64::MAX);
            if number % 250 == 0 {
                tiered.node.clean_all();
                let mut start = tiered.load(&tiered.device.tier(1), tiered.node.setup).unwrap();
                is_whole &= state(&mut start.shard, tiered.node.now, &State::new()) == tiered.state();
            }
        }
        assert_eq!(is_whole, mistake.is_none());
    }
}

#[test]
fn stubs_need_their_files() {
    let mut tiered = Tiered::new(setups()[0], Device::new(64));
    tiered.fill(2000);
    let setup = tiered.node.setup;
    assert_eq!(setup.load(&mut tiered.node.files, 1, &[], START).err(), Some(LoadError::NoFlash));
    assert_eq!(tiered.load(&Device::new(2).tier(1), setup).err(), Some(LoadError::OtherFlash));
}

#[test]
#[ignore = "slow"]
fn a_snapshot_has_whole_values_which_spill_while_it_loads() {
    for setup in setups() {
        let mut tiered = Tiered::new(setup, Device::new(100));
        tiered.fill(4000);
        let saver = Saver::snapshot(&mut tiered.node.shard);
        let mut files = tiered.save(saver).unwrap();
        let statistics = flash::statistics(&tiered.node.shard.engine);
        assert_eq!((statistics.blocking_reads_count, statistics.promoted_count), (0, 0));
        let (device, reader) = (Device::new(100), Reader::snapshot(&mut files, Path::new(SNAPSHOT)).unwrap());
        let tier = device.tier(1);
        tier.open();
        let mut start = device.read(&tier, setup, &mut files, reader, START).unwrap();
        assert!(state(&mut start.shard, START, &State::new()) == tiered.state());

        tiered.device.disk.fail_reads(true);
        let saver = Saver::snapshot(&mut tiered.node.shard);
        assert_eq!(tiered.save(saver).is_none(), setup.eviction_disabled || setup.databases.keep_any());
    }
}

#[test]
fn a_pour_leaves_the_values_on_flash() {
    let mut tiered = Tiered::new(setups()[1], Device::new(100));
    tiered.fill(4000);
    let (before, saver) = (tiered.state(), Saver::pouring(&mut tiered.node.shard));
    let mut files = tiered.save(saver).unwrap();
    let reader = Reader::snapshot(&mut files, Path::new(SNAPSHOT)).unwrap();
    let mut start = tiered.device.read(&tiered.device.tier(1), tiered.node.setup, &mut files, reader, START).unwrap();
    assert!(start.recovered.read_bytes < tiered.node.setup.memory_bytes as u64);
    assert!(state(&mut start.shard, START, &State::new()) == before);
}

#[test]
fn a_log_of_whole_values_may_spill_while_it_loads() {
    let mut node = Node::new(Setup { memory_bytes: 32 << 20, ..setups()[1] });
    for line in [format!("SET f# {}", "v".repeat(8000)), "APPEND f# patch".into()] {
        (0..1000).for_each(|number| _ = node.ask(&line.replace('#', &number.to_string())));
        node.sync();
    }
    (0..400).for_each(|number| _ = node.ask(&long_collection(number, "1")));
    node.sync();
    (0..400).step_by(3).for_each(|number| _ = node.ask(&small_change(number, 1)));
    node.sync();
    let (before, device) = (node.state(), Device::new(200));
    node.setup = setups()[1];
    let (tier, mut tiered) = (device.tier(1), Tiered { node, tier: device.tier(1), device });
    tier.open();
    let start = tiered.load(&tier, tiered.node.setup).unwrap();
    tiered.resume(tier, start);
    tiered.node.clean_all();
    tiered.restart();
    assert!(tiered.state() == before);
}

#[test]
fn the_bytes_of_a_stubs_record_never_change() {
    let replica = pbcache::command::Replica {
        version: pbcache::version::Version::from_bits(5),
        tombstone: false,
        expiry: pbcache::time::Expiry(9),
        value: Value::Bytes(b"stub"),
        ..Setup::default().shard().engine.tombstone(Key::new(b"k"), Default::default(), START)
    };
    let (mut writer, mut bytes) = (SnapshotWriter::new(Path::new(SNAPSHOT), Setup::default().origin, 1), Vec::new());
    writer.append(&Record::Stub { replica, uses: 2 });
    writer.finish(replica.version);
    while let Some(ask) = writer.poll() {
        let before = bytes.len();
        if let pbcache::storage::Action::Write { blocks, .. } = &ask.action {
            bytes.extend_from_slice(blocks);
        }
        writer.handle(ask, Ok(bytes.len() - before));
    }
    let record = b"\x15\0\0\x0c\x05\0\0\0\0\0\0\0\x11\x09\0\0\0\x02\x01\0kstub";
    assert!(bytes.windows(record.len()).any(|window| window == record));
}

/// Symptom: in a ring, an overwritten value came back after a restart (seed 31022007). Cause: the newer item expired on flash, and cleaning
/// dropped its stub, because a tombstone has no stub. Cure: the tombstone takes that record's place.
#[test]
fn the_tombstone_of_an_item_that_expired_on_flash_survives_cleaning() {
    let mut tiered = Tiered::new(Setup { has_tombstones: true, ..setups()[1] }, Device::new(64));
    assert_eq!(tiered.ask(&format!("SET short {} EX 60", "v".repeat(4096))), "+OK");
    tiered.fill(1000);
    tiered.node.clean_all();
    tiered.node.now = tiered.node.now.plus_ms(61_000);
    assert_eq!(tiered.ask("EXISTS short"), ":0");
    tiered.node.clean_all();
    tiered.restart();
    let copy = tiered.node.shard.engine.copy_of(&Key::new(b"short"), tiered.node.now);
    assert!(copy.is_some_and(|copy| copy.tombstone));
}
