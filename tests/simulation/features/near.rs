//! `near-fresh`: a near cache never gives a value that an acknowledged write has replaced, whichever node that write went through.
//!
//! ```text
//!   every node, a front node too, has a program that reads each millisecond: also while the node's cores stand still
//!   writers set, delete and flush through any owner                 calm -> a fault that the seed names -> calm -> the same again
//! ```
//!
//! Owners are never split from each other here: then both sides take writes, and no read is fresh.
//!
//! Lives here: the programs, their faults, the law and its planted mistakes. Not here: machinery (`world`), changes of the ring (`ring`).

use std::collections::BTreeMap;
use std::sync::Arc;

use pbcache::cluster::near::{self, Forgets, Grant, Permit};
use pbcache::cluster::{Ack, Mistake};
use pbcache::key::Key;
use pbcache::membership::driver::Order;
use pbcache::membership::table::Record;

use crate::releases::builds::Build;
use crate::ring::{Tables, growing};
use crate::stories::coordinators::Way;
use crate::world::{EPOCH_MS, Plan, World, id};
use crate::{plan, seeds};

const OWNERS_COUNT: usize = 3;
/// The node behind the owners, which they do not know.
const FRONT: usize = OWNERS_COUNT;
const KEYS_COUNT: usize = 12;
/// Kinds of faults: see `Run::fault`.
const FAULTS_COUNT: u64 = 8;

/// A write of a key; `None` removes it.
struct Write {
    value: Option<u32>,
    /// In the order of all events.
    began: u32,
    ended: Option<u32>,
}

#[derive(Default)]
struct History {
    writes: Vec<Write>,
    /// The latest beginning of an acknowledged write: what had ended before is replaced.
    replaced_before: u32,
}

/// The near cache of one node.
#[derive(Default)]
struct Program {
    forgets: Arc<Forgets>,
    kept: BTreeMap<usize, (Option<u32>, Permit)>,
    /// When it last asked for each key.
    asked: BTreeMap<usize, u64>,
}

enum Request {
    Read { node: usize, key: usize, grant: Grant },
    Write { key: usize },
    Flush { node: usize },
}

struct Run {
    world: World,
    tables: Tables,
    programs: Vec<Program>,
    histories: Vec<History>,
    /// By the event with which they began.
    requests: BTreeMap<u32, Request>,
    /// Flushes whose nodes wait for their own readers.
    flushes: Vec<(u32, usize)>,
    events: u32,
    /// A write begins in one of so many milliseconds.
    write_pause_ms: u64,
    may_flush: bool,
    fills_after_forget: bool,
    hits: Vec<u64>,
    longest_write_ms: u64,
    began_at: BTreeMap<u32, u64>,
}

impl Run {
    fn new(seed: u64, builds: Vec<Build>, change: impl FnOnce(&mut Plan)) -> Self {
        let (mut plan, _) = plan(seed);
        (plan.nodes, plan.memory_bytes, plan.handoff_bytes, plan.handoff_rate) = (OWNERS_COUNT, 16 << 20, 1 << 20, 0);
        // One copy only where no owner fails.
        plan.redundancy = if matches!(seed % FAULTS_COUNT, 0 | 1 | 2 | 7) { 1 + (seed / FAULTS_COUNT % 2) as usize } else { 2 };
        (plan.buckets, plan.window_ms) = (1000, 3_600_000);
        growing(&mut plan);
        change(&mut plan);
        let mut world = World::of_builds(plan, builds, seed);
        let mut tables = Tables::new(&mut world);
        let front = Record { id: id(FRONT), is_front: true, ..tables.tables[0].get(id(0).as_str()).unwrap().clone() };
        tables.tables.iter_mut().for_each(|table| _ = table.put(front.clone(), EPOCH_MS).unwrap());
        world.begins_with.insert(FRONT, tables.tables[0].clone());
        world.add();
        world.members.pop();
        tables.tables.push(tables.tables[0].clone());
        let absent = || History { writes: vec![Write { value: None, began: 0, ended: Some(0) }], replaced_before: 0 };
        Self {
            world,
            tables,
            programs: (0..=FRONT).map(|_| Program::default()).collect(),
            histories: (0..KEYS_COUNT).map(|_| absent()).collect(),
            requests: BTreeMap::new(),
            flushes: Vec::new(),
            events: 0,
            write_pause_ms: 15,
            may_flush: true,
            fills_after_forget: false,
            hits: vec![0; FRONT + 1],
            longest_write_ms: 0,
            began_at: BTreeMap::new(),
        }
    }

    fn runs(&self, node: usize) -> bool {
        self.world.nodes[node].alive && self.world.nodes[node].paused_until <= self.world.now
    }

    fn advance(&mut self, ms: u64) {
        for _ in 0..ms {
            let end = self.world.now + 1;
            while self.world.step(end) {
                for (_, number, bytes) in std::mem::take(&mut self.world.answers) {
                    self.answer(number, &bytes);
                }
            }
            self.tables.step(&mut self.world);
            self.confirm_flushes();
            for node in 0..=FRONT {
                (0..KEYS_COUNT).for_each(|key| self.read(node, key));
            }
            if self.world.random.below(self.write_pause_ms) == 0 {
                self.write();
            }
        }
    }

    fn begin(&mut self, request: Request) -> u32 {
        self.events += 1;
        self.requests.insert(self.events, request);
        self.events
    }

    fn read(&mut self, node: usize, key: usize) {
        let (now, at, program) = (self.world.now, self.world.moment(), &self.programs[node]);
        if !self.world.nodes[node].alive {
            return;
        }
        if let Some((value, _)) = program.kept.get(&key).filter(|(_, permit)| permit.check(&program.forgets, at).is_ok()) {
            let History { writes, replaced_before } = &self.histories[key];
            let is_fresh = |write: &Write| write.value == *value && write.ended.is_none_or(|ended| ended >= *replaced_before);
            if !writes.iter().rev().any(is_fresh) {
                self.world.broken.push(format!("near-fresh: at {now} node {node} has {value:?} of k{key}"));
            }
            self.hits[node] += 1;
            return;
        }
        if !self.runs(node) || program.asked.get(&key).is_some_and(|asked| now < asked + 40) {
            return;
        }
        let (name, grant, forgets) = (format!("k{key}"), Grant::default(), program.forgets.clone());
        let plain = Key::new(name.as_bytes());
        let core = usize::from(self.world.nodes[node].cores[0].routes.core_of(plain.hash).0);
        self.world.with_turn(node, core, |turn| {
            turn.engine.share_forgets(&forgets);
            near::watch(turn, &plain, Some(grant.clone()));
        });
        self.programs[node].asked.insert(key, now);
        let number = self.begin(Request::Read { node, key, grant });
        self.world.request(node, core, (number as usize, 0), number, format!("get {name}\r\n").as_bytes());
    }

    fn write(&mut self) {
        let node = self.world.random.below(OWNERS_COUNT as u64) as usize;
        let (key, kind) = (self.world.random.below(KEYS_COUNT as u64) as usize, self.world.random.below(80));
        if !self.runs(node) {
            return;
        }
        if kind == 0 && self.may_flush {
            let began = self.begin(Request::Flush { node });
            self.histories.iter_mut().for_each(|history| history.writes.push(Write { value: None, began, ended: None }));
            return self.world.flush(node, (began as usize, 0), began);
        }
        let began = self.begin(Request::Write { key });
        let value = (kind > 12).then_some(began);
        self.histories[key].writes.push(Write { value, began, ended: None });
        self.began_at.insert(began, self.world.now);
        let text = value.map_or(format!("delete k{key}\r\n"), |value| format!("set k{key} 0 0 8\r\n{value:08}\r\n"));
        let core = self.world.random.below(self.world.nodes[node].cores.len() as u64) as usize;
        self.world.request(node, core, (began as usize, 0), began, text.as_bytes());
    }

    fn answer(&mut self, number: u32, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        match self.requests.remove(&number) {
            Some(Request::Read { node, key, grant }) if !text.contains("ERROR") => {
                let (Some(permit), program) = (grant.get().cloned(), &mut self.programs[node]) else { return };
                let permit = if self.fills_after_forget { permit.overlooking(&program.forgets) } else { permit };
                program.kept.insert(key, (text.lines().nth(1).and_then(|line| line.parse().ok()), permit));
            }
            Some(Request::Write { key }) if !text.contains("ERROR") => {
                self.longest_write_ms = self.longest_write_ms.max(self.world.now - self.began_at[&number]);
                self.acknowledge(key, number);
            }
            Some(Request::Flush { node }) => {
                self.world.raise_fences(node, u64::from_le_bytes(bytes.try_into().unwrap()));
                self.flushes.push((number, node));
            }
            _ => {}
        }
    }

    /// As `node::ring::flush` does.
    fn confirm_flushes(&mut self) {
        for (began, node) in std::mem::take(&mut self.flushes) {
            let cores = 0..self.world.nodes[node].cores.len();
            if !self.runs(node) || cores.into_iter().any(|core| self.world.with_turn(node, core, near::is_flush_unconfirmed)) {
                self.flushes.push((began, node));
            } else {
                (0..KEYS_COUNT).for_each(|key| self.acknowledge(key, began));
            }
        }
    }

    fn acknowledge(&mut self, key: usize, began: u32) {
        self.events += 1;
        let history = &mut self.histories[key];
        history.writes.iter_mut().filter(|write| write.began == began).for_each(|write| write.ended = Some(self.events));
        history.replaced_before = history.replaced_before.max(began);
    }

    fn cut_front(&mut self, is_cut: bool) {
        (0..self.world.nodes.len()).for_each(|node| self.world.cut[node][FRONT] = is_cut && node != FRONT);
    }

    fn fault(&mut self, kind: u64) {
        let (owner, length) = (self.world.random.below(OWNERS_COUNT as u64) as usize, 100 + self.world.random.below(600));
        match kind {
            0 => self.cut_front(true),
            1 => self.world.nodes[FRONT].paused_until = self.world.now + length,
            // The last leases come late, and nothing behind them.
            2 => {
                for core in 0..self.world.nodes[FRONT].cores.len() as u16 {
                    (0..OWNERS_COUNT).for_each(|node| self.world.delay_all(Way::Answers(node, (FRONT, core)), 170));
                }
                self.advance(171);
                self.cut_front(true);
            }
            3 => self.world.nodes[owner].paused_until = self.world.now + 2 * length,
            // The front node hears nothing of it, as when a machine loses its power.
            4 => {
                let of_front = self.world.connections.iter_mut().filter(|link| link.from.0 == FRONT && link.to.0 == owner);
                of_front.for_each(|link| link.open = false);
                self.world.crash(owner);
                self.requests.retain(|_, request| !matches!(request, Request::Read { node, .. } if *node == owner));
                self.flushes.retain(|(_, node)| *node != owner);
                self.advance([5, length][length as usize % 2]);
                self.tables.restart(&mut self.world, owner);
                self.programs[owner] = Program::default();
            }
            5 => {
                self.world.jitter_ms = 40;
                for _ in 0..10 {
                    self.world.break_link();
                    self.advance(length / 10);
                }
            }
            _ => return self.change(owner),
        }
        self.advance(length);
        self.cut_front(false);
        self.world.jitter_ms = 2;
    }

    /// Keys get another coordinator, while the front node hears nothing for a while after each new view.
    fn change(&mut self, owner: usize) {
        let weight = self.tables.tables[owner].get(id(owner).as_str()).unwrap().weight;
        self.tables.order(&mut self.world, owner, Order::Weight(if weight > 10_000 { 500 } else { 30_000 }));
        let owners = |run: &Self, node: usize| run.world.nodes[node].cores[0].cluster.as_ref().unwrap().view.ring.view();
        let before = owners(self, owner);
        for _ in 0..20_000 {
            self.advance(1);
            if (0..OWNERS_COUNT).any(|node| owners(self, node) != before) {
                break;
            }
        }
        self.cut_front(true);
        self.write_pause_ms = 3;
        self.advance(400);
        self.write_pause_ms = 15;
        self.cut_front(false);
        for _ in 0..200 {
            if self.tables.are_at_rest(&self.world) {
                return;
            }
            self.advance(100);
        }
        self.world.broken.push("changes-end: the change does not end".into());
    }

    /// Plays the run, and returns the broken invariants.
    fn play(mut self, seed: u64) -> Vec<String> {
        for _ in 0..2 {
            self.advance(900);
            self.fault(seed % FAULTS_COUNT);
        }
        self.advance(1500);
        // A flush ends all leases: two of them would leave hardly any hits to count.
        self.may_flush = false;
        self.advance(500);
        self.hits.fill(0);
        self.advance(300);
        if self.hits.iter().any(|hits| *hits < 300) {
            self.world.broken.push(format!("near-hits: after the faults the nodes have {:?} hits", self.hits));
        }
        self.world.broken.truncate(3);
        self.world.broken
    }
}

fn run(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    Run::new(seed, Vec::new(), |plan| plan.mistake = mistake).play(seed)
}

/// A mistake must break the law with the faults of the noted seed.
fn is_caught(noted: u64, run_wrong: impl Fn(u64) -> Vec<String>) {
    let seed_of = |round: u64| round * FAULTS_COUNT + noted % FAULTS_COUNT;
    let breaks = |round| run_wrong(seed_of(round)).iter().any(|sentence| sentence.starts_with("near-fresh"));
    let seed = seed_of(seeds::first_that_breaks("near-fresh", noted / FAULTS_COUNT, breaks));
    assert_eq!(run(seed, None), [""; 0], "seed {seed} without the mistake");
}

#[test]
#[ignore = "slow"]
fn a_near_cache_is_never_older_than_an_acknowledged_write() {
    for seed in seeds::sample(160) {
        assert_eq!(run(seed, None), [""; 0], "SIMULATION_SEED={seed}");
    }
}

/// Symptom: a reader that was cut off kept a value for 70 ms behind an acknowledged write. Cause: the next coordinator took the write just
/// before its view changed, so it neither waited for the former one's word nor sent it a copy. Cure: the answer waits for that one's readers.
#[test]
fn a_write_that_is_ahead_of_its_coordinator_s_view_waits_for_the_former_readers() {
    assert_eq!(run(7_054_878, None), [""; 0]);
}

/// Symptom: a reader kept a value behind an acknowledged flush. Cause: its coordinator had died, and a flush waits less for a node that is
/// away than a lease lasts. Cure: the flush waits for the leases that such a node may have given.
#[test]
fn a_flush_waits_for_the_readers_of_a_dead_owner() {
    assert_eq!(run(9_000_124, None), [""; 0]);
}

/// Symptom: a reader kept a value behind an acknowledged write. Cause: its coordinator was back 111 ms after a crash, so the stand-in no longer
/// waited for the lease of its former life. Cure: all answers wait for the readers of that life.
#[test]
fn a_stand_in_waits_for_the_readers_of_an_owner_that_is_back() {
    assert_eq!(run(9_001_020, None), [""; 0]);
}

#[test]
fn a_write_that_does_not_wait_for_the_forget_is_caught() {
    is_caught(0, |seed| run(seed, Some(Mistake::ForgetNotAwaited)));
}

#[test]
fn a_lease_that_counts_from_its_arrival_is_caught() {
    is_caught(2, |seed| run(seed, Some(Mistake::LeaseFromArrival)));
}

#[test]
fn a_fill_after_a_forget_is_caught() {
    is_caught(5, |seed| Run { fills_after_forget: true, ..Run::new(seed, Vec::new(), |_| {}) }.play(seed));
}

#[test]
#[ignore = "slow"]
fn readers_that_outlive_their_coordinator_are_caught() {
    is_caught(7, |seed| run(seed, Some(Mistake::ReadersOutliveView)));
}

#[test]
fn a_copy_that_does_not_wait_for_the_forget_is_caught() {
    is_caught(6, |seed| run(seed, Some(Mistake::CopyNotHeld)));
}

#[test]
fn a_restart_that_forgets_the_readers_is_caught() {
    is_caught(4, |seed| run(seed, Some(Mistake::FormerReadersForgotten)));
}

#[test]
fn a_write_waits_for_a_dead_reader_no_longer_than_a_lease() {
    for ack in [Ack::Live, Ack::One] {
        let mut run = Run::new(8, Vec::new(), |plan| plan.ack = ack);
        run.advance(1000);
        run.longest_write_ms = 0;
        run.advance(500);
        assert!(run.longest_write_ms < 40, "{} ms in calm", run.longest_write_ms);
        run.world.crash(FRONT);
        run.advance(1000);
        // A tick and the way to the client come on top.
        assert!((150..=325).contains(&run.longest_write_ms), "{} ms", run.longest_write_ms);
        assert_eq!(run.world.broken, [""; 0]);
    }
}

#[test]
fn nothing_is_kept_of_the_keys_of_an_older_release() {
    let builds = (0..=FRONT).map(|node| if node == 0 { Build::of_protocol_6(1 << 20) } else { Build::current(1 << 20) });
    let mut run = Run::new(8, builds.collect(), |_| {});
    run.advance(1500);
    let (old, new): (Vec<usize>, Vec<usize>) = (0..KEYS_COUNT).partition(|key| run.world.owners_of(&format!("k{key}"))[0] == 0);
    assert!(!old.is_empty());
    assert_eq!(run.programs[FRONT].kept.keys().copied().collect::<Vec<_>>(), new);
    assert_eq!(run.world.broken, [""; 0]);
}
