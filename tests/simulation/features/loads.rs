//! Read-through in a ring, with a source that answers what it had when it was asked, some time later.
//!
//! ```text
//!   one-load      in a calm ring, readers of one absent key at all nodes make one call
//!   no-old-fill   a writer changes the source, and then deletes, sets or flushes: no read that begins after the answer shows an older value
//! ```
//!
//! Lives here: the source, these laws and their planted mistakes, and the life of a loaded value in exact time. Not here: the ring (`world`).

use std::collections::BTreeMap;

use pbcache::engine::LoadMistake;
use pbcache::key::Key;
use pbcache::shard::simulated_loads::{self, Asked};
use pbcache::upstream::Loaded;

use crate::seeds;
use crate::stories::plan_of;
use crate::world::{Plan, World};

/// A ring with a source.
struct Stage {
    world: World,
    rule: String,
    mistake: Option<LoadMistake>,
    /// `None` for a key whose loads fail.
    source: BTreeMap<String, Option<Loaded>>,
    /// Least and greatest time of a call, in milliseconds.
    delay_ms: (u64, u64),
    calls: Vec<Pending>,
    calls_count: usize,
    asked_count: u32,
    answers: BTreeMap<u32, Vec<u8>>,
}

/// A call whose answer is on its way.
struct Pending {
    due: u64,
    node: usize,
    incarnation: u64,
    core: usize,
    asked: Asked,
    loaded: Option<Loaded>,
}

impl Stage {
    fn new(plan: Plan, seed: u64, rule: &str, mistake: Option<LoadMistake>) -> Self {
        let (world, source, answers) = (World::new(plan, seed), BTreeMap::new(), BTreeMap::new());
        let (rule, calls) = (rule.to_string(), Vec::new());
        let mut stage =
            Self { world, rule, mistake, source, delay_ms: (50, 50), calls, calls_count: 0, asked_count: 0, answers };
        (0..stage.world.nodes.len()).for_each(|node| stage.configure(node));
        stage
    }

    /// Three nodes of one core with two copies.
    fn small(rule: &str) -> Self {
        Self::new(plan_of(vec![1; 3], 2, None), 1, rule, None)
    }

    fn configure(&mut self, node: usize) {
        self.world.nodes[node].cores.iter_mut().for_each(|shard| simulated_loads::configure(shard, &self.rule, self.mistake));
    }

    fn put(&mut self, key: &str, value: &str) {
        self.source.insert(key.into(), Some(Loaded::value(value)));
    }

    fn runs(&self, node: usize) -> bool {
        self.world.nodes[node].alive && self.world.nodes[node].paused_until <= self.world.now
    }

    /// Sends a request over a connection of its own, and gives its number.
    fn send(&mut self, node: usize, text: &str) -> u32 {
        self.asked_count += 1;
        let core = self.asked_count as usize % self.world.nodes[node].cores.len();
        self.world.request(node, core, (self.asked_count as usize, 0), self.asked_count, text.as_bytes());
        self.asked_count
    }

    fn ask(&mut self, node: usize, text: &str) -> String {
        let number = self.send(node, text);
        self.answer_of(number)
    }

    fn answer_of(&mut self, number: u32) -> String {
        for _ in 0..8000 {
            if let Some(answer) = self.answers.remove(&number) {
                return String::from_utf8(answer).unwrap().trim_end().into();
            }
            self.pass(1);
        }
        panic!("no answer within 8 s");
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms {
            let end = self.world.now + 1;
            loop {
                self.answers.extend(self.world.answers.drain(..).map(|(_, number, bytes)| (number, bytes)));
                if !self.world.step(end) {
                    break;
                }
            }
            self.world.now = end;
            self.finish_calls();
            for node in (0..self.world.nodes.len()).filter(|&node| self.runs(node)).collect::<Vec<_>>() {
                (0..self.world.nodes[node].cores.len()).for_each(|core| self.attend(node, core));
            }
        }
    }

    fn finish_calls(&mut self) {
        for call in std::mem::take(&mut self.calls) {
            if call.due > self.world.now || !self.runs(call.node) {
                self.calls.push(call);
            } else if call.incarnation == self.world.nodes[call.node].incarnation {
                let (now, at) = (self.world.clock(call.node), self.world.moment());
                simulated_loads::finish(&mut self.world.nodes[call.node].cores[call.core], &call.asked, call.loaded, now, at);
                self.world.with_turn(call.node, call.core, |_| {});
            }
        }
    }

    fn attend(&mut self, node: usize, core: usize) {
        let (now, at) = (self.world.clock(node), self.world.moment());
        let Some(new) = simulated_loads::attend(&mut self.world.nodes[node].cores[core], now, at) else { return };
        for asked in new {
            let loaded = self.source.get(str::from_utf8(&asked.name).unwrap()).cloned().unwrap_or(Some(Loaded::Absent));
            let due = self.world.now + self.delay_ms.0 + self.world.random.below(self.delay_ms.1 - self.delay_ms.0 + 1);
            self.calls.push(Pending { due, node, incarnation: self.world.nodes[node].incarnation, core, asked, loaded });
            self.calls_count += 1;
        }
        self.world.with_turn(node, core, |_| {});
    }
}

/// The calls that 1,000 readers of one key make, who come over 200 ms to a ring that has been idle.
fn calls_of_a_crowd(seed: u64, mistake: Option<LoadMistake>) -> usize {
    let redundancy = 1 + seed as usize % 3;
    let mut stage = Stage::new(plan_of(vec![1, 2, 3, 1], redundancy, None), seed, "k", mistake);
    let key = format!("k{seed}");
    stage.put(&key, "v");
    stage.delay_ms = (1, 100);
    let mut numbers = Vec::new();
    for reader in 0..1000 {
        numbers.push(stage.send(reader % 4, &format!("mg {key} v\r\n")));
        stage.pass(u64::from(reader % 5 == 4));
    }
    numbers.into_iter().for_each(|number| assert_eq!(stage.answer_of(number), "VA 1\r\nv", "seed {seed}"));
    stage.pass(50);
    for node in stage.world.owners_of(&key) {
        let now = stage.world.clock(node);
        let has_copy =
            stage.world.nodes[node].cores.iter_mut().any(|core| core.engine.contains(&Key::new(key.as_bytes()), now));
        assert!(has_copy, "seed {seed}: the owner {node} has no copy");
    }
    stage.calls_count
}

#[test]
#[ignore = "slow"]
fn one_load() {
    seeds::sample(24).into_iter().for_each(|seed| assert_eq!(calls_of_a_crowd(seed, None), 1, "seed {seed}"));
    seeds::first_that_breaks("one-load", 0, |seed| calls_of_a_crowd(seed, Some(LoadMistake::Unshared)) > 1);
}

/// One writer and many readers of `KEYS` keys, whose values are rising numbers.
struct Race {
    stage: Stage,
    /// By key, the number in the source, and the greatest whose write was answered.
    numbers: [u64; KEYS],
    floors: [u64; KEYS],
    /// The writer's request, its node, and its key; `None` for a flush.
    write: Option<(u32, usize, Option<usize>)>,
    /// Reads under way, with the floor at their start.
    reads: BTreeMap<u32, u64>,
    hits_count: usize,
    old_count: usize,
}

const KEYS: usize = 3;

impl Race {
    fn raise(&mut self, key: usize) {
        self.numbers[key] += 1;
        self.stage.put(&format!("k{key}"), &self.numbers[key].to_string());
    }

    fn act(&mut self, may_flush: bool) {
        let random = &mut self.stage.world.random;
        let (node, key, choice) = (random.below(3) as usize, random.below(KEYS as u64) as usize, random.below(200));
        match choice {
            _ if !self.stage.runs(node) => {}
            0 if self.write.is_none() && may_flush => {
                (0..KEYS).for_each(|key| self.raise(key));
                self.stage.asked_count += 1;
                self.stage.world.flush(node, (0, 0), self.stage.asked_count);
                self.write = Some((self.stage.asked_count, node, None));
            }
            1..6 if self.write.is_none() => {
                self.raise(key);
                let value = self.numbers[key].to_string();
                let set = format!("set k{key} 0 1 {}\r\n{value}\r\n", value.len());
                let text = if choice == 1 { set } else { format!("delete k{key}\r\n") };
                self.write = Some((self.stage.send(node, &text), node, Some(key)));
            }
            160.. => _ = self.reads.insert(self.stage.send(node, &format!("mg k{key} v\r\n")), self.floors[key]),
            _ => {}
        }
    }

    fn judge(&mut self) {
        for (number, answer) in std::mem::take(&mut self.stage.answers) {
            let text = String::from_utf8_lossy(&answer);
            match (self.write.take_if(|(asked, ..)| *asked == number), self.reads.remove(&number)) {
                (Some(_), _) if text.starts_with("SERVER_ERROR") => {}
                (Some((_, _, Some(key))), _) => self.floors[key] = self.numbers[key],
                (Some((_, node, None)), _) => {
                    self.stage.world.raise_fences(node, u64::from_le_bytes(answer[..].try_into().unwrap()));
                    self.floors = self.numbers;
                }
                (None, Some(floor)) if text.starts_with("VA ") => {
                    self.hits_count += 1;
                    self.old_count += usize::from(text.lines().nth(1).unwrap().parse::<u64>().unwrap() < floor);
                }
                _ => {}
            }
        }
    }
}

/// How many reads have shown an old value. With two seeds of three a node stands still or dies, and the clocks differ.
fn old_reads(seed: u64, mistake: Option<LoadMistake>) -> usize {
    let fault = seed % 3;
    let mut plan = plan_of(vec![1, 2, 1], if fault == 0 { 1 + seed as usize / 3 % 3 } else { 2 }, None);
    plan.skew_ms = vec![0, 700 * fault as i64, -700 * fault as i64];
    let mut stage = Stage::new(plan, seed, "k/ttl=1/stale=1/stale_if_away=5", mistake);
    stage.delay_ms = (1, if seed.is_multiple_of(2) { 100 } else { 900 });
    let (reads, floors) = (BTreeMap::new(), [0; KEYS]);
    let mut race = Race { stage, numbers: floors, floors, write: None, reads, hits_count: 0, old_count: 0 };
    (0..KEYS).for_each(|key| race.raise(key));
    let victim = race.stage.world.random.below(3) as usize;
    for ms in 0..5000 {
        let world = &mut race.stage.world;
        match (fault, ms) {
            (1, 1000) => world.nodes[victim].paused_until = world.now + 1500,
            (2, 1000) => {
                world.crash(victim);
                race.write.take_if(|(_, node, _)| *node == victim);
            }
            (2, 2500) => {
                world.restart(victim);
                race.stage.configure(victim);
            }
            _ => {}
        }
        race.act(fault == 0);
        race.stage.pass(1);
        race.judge();
    }
    assert!(race.hits_count > 300 && race.stage.calls_count > 5, "seed {seed}: hardly anything was loaded");
    race.old_count
}

#[test]
#[ignore = "slow"]
fn no_old_fill() {
    seeds::sample(48).into_iter().for_each(|seed| assert_eq!(old_reads(seed, None), 0, "seed {seed}"));
}

#[test]
fn no_old_fill_catches_its_mistakes() {
    for mistake in [LoadMistake::VersionAtEnd, LoadMistake::WriteUnnoticed, LoadMistake::FlushUnnoticed] {
        seeds::first_that_breaks("no-old-fill", 0, |seed| old_reads(seed, Some(mistake)) > 0);
    }
}

#[test]
fn a_value_is_fresh_then_stale_then_good_only_while_its_source_is_away() {
    let mut stage = Stage::small("k/ttl=2/stale=2/stale_if_away=5");
    stage.put("k", "1");
    assert_eq!(stage.ask(0, "mg k v t\r\n"), "VA 1 t2\r\n1");
    stage.put("k", "2");
    stage.pass(1000);
    assert_eq!((stage.ask(1, "mg k v t\r\n").as_str(), stage.calls_count), ("VA 1 t1\r\n1", 1));
    stage.pass(1000);
    assert_eq!(stage.ask(2, "me k\r\n"), "EN");
    assert_eq!(stage.ask(2, "mg k v t\r\n"), "VA 1 t0\r\n1");
    stage.pass(100);
    assert_eq!((stage.ask(0, "mg k v t\r\n").as_str(), stage.calls_count), ("VA 1 t2\r\n2", 2));
    stage.put("k", "3");
    stage.pass(4000);
    assert_eq!((stage.ask(0, "mg k v\r\n").as_str(), stage.calls_count), ("VA 1\r\n3", 3));
    // The other owner's copy has the same life.
    stage.pass(100);
    let coordinator = stage.world.owners_of("k")[0];
    stage.world.crash(coordinator);
    stage.source.insert("k".into(), None);
    stage.pass(4000);
    assert_eq!((stage.ask((coordinator + 1) % 3, "mg k v t\r\n").as_str(), stage.calls_count), ("VA 1 t0\r\n3", 4));
    stage.pass(3000);
    assert_eq!(stage.ask((coordinator + 1) % 3, "mg k v\r\n"), "EN");
}

#[test]
fn an_absence_is_remembered_for_its_time_and_a_wait_ends_at_its_time() {
    let mut stage = Stage::small("k/absent=2/timeout_ms=300");
    assert_eq!(stage.ask(0, "mg k v\r\n"), "EN");
    stage.put("k", "1");
    stage.pass(1900);
    assert_eq!((stage.ask(1, "mg k v\r\n").as_str(), stage.calls_count), ("EN", 1));
    stage.pass(100);
    stage.delay_ms = (1000, 1000);
    let start = stage.world.now;
    assert_eq!(stage.ask(2, "mg k v\r\n"), "EN");
    assert!((300..350).contains(&(stage.world.now - start)));
    // Nobody waits for a load that is overdue, and it fills the cache all the same.
    assert_eq!(stage.ask(0, "mg k v\r\n"), "EN");
    assert!(stage.world.now - start < 400);
    stage.pass(1000);
    assert_eq!((stage.ask(1, "mg k v\r\n").as_str(), stage.calls_count), ("VA 1\r\n1", 2));
}

#[test]
fn a_value_without_a_life_is_never_older_than_its_reader() {
    let mut stage = Stage::small("k");
    let fleeting = |value: &str| Some(Loaded::Value { bytes: value.into(), client_flags: 0, ttl_s: Some(0) });
    stage.source.insert("k".into(), fleeting("1"));
    let early = stage.send(0, "mg k v\r\n");
    while stage.calls_count == 0 {
        stage.pass(1);
    }
    stage.source.insert("k".into(), fleeting("2"));
    let late: Vec<u32> = (0..30).map(|reader| stage.send(reader % 3, "mg k v\r\n")).collect();
    assert_eq!(stage.answer_of(early), "VA 1\r\n1");
    late.into_iter().for_each(|number| assert_eq!(stage.answer_of(number), "VA 1\r\n2"));
    assert_eq!((stage.ask(0, "me k\r\n").as_str(), stage.calls_count), ("EN", 2));
}

#[test]
fn a_record_is_a_hash_whose_life_a_write_keeps() {
    for fields_count in [2, 1000] {
        let mut stage = Stage::new(Plan { typed: true, ..plan_of(vec![1; 3], 2, None) }, 1, "k/stale=100", None);
        let fields = (0..fields_count).map(|number| (format!("f{number}").into(), format!("v{number}").into())).collect();
        stage.source.insert("k".into(), Some(Loaded::Record(fields, Some(5))));
        let redis = |words: &str| {
            let words: Vec<&str> = words.split(' ').collect();
            words.iter().fold(format!("*{}\r\n", words.len()), |text, word| text + &format!("${}\r\n{word}\r\n", word.len()))
        };
        let waiting = ["HGET k f1", "HLEN k", "GET k"].map(|words| stage.send(0, &redis(words)));
        let [field, length, string] = waiting.map(|number| stage.answer_of(number));
        assert_eq!((field.as_str(), length), ("$2\r\nv1", format!(":{fields_count}")));
        assert!(string.starts_with("-WRONGTYPE"), "{string}");
        for (words, answer) in [("HGET k f0", "$2\r\nv0"), ("TTL k", ":5"), ("HSET k g 1", ":1"), ("TTL k", ":5")] {
            assert_eq!(stage.ask(1, &redis(words)), answer, "{words}");
        }
        assert_eq!(stage.calls_count, 1);
        stage.pass(5000);
        assert_eq!(stage.ask(2, &redis("HGET k g")), "$-1", "what a client has written has no stale time");
    }
}

#[test]
fn a_write_that_builds_on_the_value_of_a_written_upstream_waits_for_it() {
    for redundancy in [1, 2] {
        let mut stage = Stage::new(plan_of(vec![1; 3], redundancy, None), 1, "k/write=through/absent=0", None);
        stage.put("k", "10");
        stage.source.insert("kf".into(), None);
        let numbers = [0, 1, 2].map(|node| stage.send(node, "incr k 1\r\n"));
        let mut sums = numbers.map(|number| stage.answer_of(number));
        sums.sort();
        assert_eq!((sums, stage.calls_count), (["11", "12", "13"].map(String::from), 1));
        assert_eq!(stage.ask(0, "add ka 0 0 1\r\n1\r\n"), "STORED");
        assert!(stage.ask(1, "add kf 0 0 1\r\n1\r\n").starts_with("SERVER_ERROR UPSTREAMAWAY "));
        assert_eq!((stage.ask(2, "set kf 0 0 1\r\n1\r\n").as_str(), stage.calls_count), ("STORED", 3));
    }
}

#[test]
fn beyond_the_bound_of_a_connection_a_read_is_a_miss_at_once() {
    let mut stage = Stage::small("k/timeout_ms=4000");
    stage.put("k", "1");
    stage.delay_ms = (1000, 1000);
    let other = (stage.world.owners_of("k")[0] + 1) % 3;
    // Reads with different opaques share no request between the nodes.
    let numbers: Vec<u32> = (0..1100).map(|reader| stage.send(other, &format!("mg k v O{reader}\r\n"))).collect();
    stage.pass(500);
    assert_eq!(stage.answers.len(), 1100 - 1024);
    assert_eq!(numbers.into_iter().filter(|&number| stage.answer_of(number).starts_with("VA ")).count(), 1024);
}
