//! The law `saved`: every acknowledged write reaches a source that fails at random, and the versions of a key reach it in order, while nodes
//! die, join and leave.
//!
//! Each key has one client, which waits for its answer. So the source must end with the key's last acknowledged write, or with one whose
//! outcome is unknown.
//!
//! Lives here: these clients, the source, the faults and the law. Not here: machinery (`world`).

use std::collections::BTreeMap;
use std::ops::Range;

use pbcache::cluster::{Ack, Mistake};
use pbcache::engine::{Batch, Mode, Outcome, Policy};
use pbcache::key::Key;
use pbcache::shard::Shard;
use pbcache::storage::Syncing;

use crate::stories::Story;
use crate::world::World;
use crate::world::disks::Folder;
use crate::{plan, seeds};

/// Seeds of a normal run, for each fault.
const SEEDS_COUNT: usize = 24;
/// Symptom: an older version followed a newer one. Cause: a node saved a write and died before its copy arrived. Cure: a batch waits for its copies.
const UNCOPIED_SEEDS: [u64; 3] = [5_080_001, 5_090_000, 5_100_005];
const KEYS_COUNT: usize = 24;
/// One for each key, apart from those of other clients.
pub const CONNECTIONS: Range<usize> = 1000..1000 + KEYS_COUNT;
/// The source takes up to so long for a call, which is less than the policy's timeout.
const CALL_MS_MAX: u64 = 300;
const STEP_MS: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// A node dies, and comes back empty. Then another one dies.
    Deaths,
    /// A node joins, and then another one goes.
    Changes,
    /// All nodes lose their power, and start from their logs one after the other.
    Blackout,
}

/// The value of a key; `None` where it is deleted.
type State = Option<Vec<u8>>;

#[derive(Default)]
struct Writer {
    /// The request under way: its number, its node, its deadline, and the state that it leaves unless it is a touch.
    asked: Option<(u32, usize, u64, Option<State>)>,
    acknowledged: State,
    unknown: Vec<State>,
    /// The source's state and version.
    source: (State, u64),
}

struct Call {
    core: (usize, usize),
    incarnation: u64,
    batch: Batch,
    ends_at: u64,
}

/// The writers and their source.
pub struct Savers {
    mode: Mode,
    writers: Vec<Writer>,
    calls: Vec<Call>,
    /// Of a hundred changes, so many fail.
    pub failing_percent: u64,
    pub is_writing: bool,
    /// A touch saves the value that its node has, which is an old one on the other side of a split.
    pub touches: bool,
    serial: u32,
    acknowledged_count: usize,
}

struct Run {
    world: World,
    savers: Savers,
}

pub fn equip(mode: Mode) -> impl Fn(&mut Shard) {
    move |shard| {
        shard.engine.save_to(vec![Policy {
            prefix: b"u".into(),
            mode: Some(mode),
            timeout_ms: 1000,
            batch_max: 4,
            batches_max: 2,
        }]);
    }
}

fn trace(world: &World, key: usize, line: impl FnOnce() -> String) {
    if world.traced.as_ref().is_some_and(|traced| *traced == format!("u{key}")) {
        println!("{} {}", world.now, line());
    }
}

fn running_cores(world: &World) -> Vec<(usize, usize)> {
    let running = (0..world.nodes.len()).filter(|&node| world.runs(node));
    running.flat_map(|node| (0..world.nodes[node].cores.len()).map(move |core| (node, core))).collect()
}

impl Savers {
    pub fn new(mode: Mode) -> Self {
        let writers = (0..KEYS_COUNT).map(|_| Writer::default()).collect();
        Self {
            mode,
            writers,
            calls: Vec::new(),
            failing_percent: 0,
            is_writing: true,
            touches: true,
            serial: 0,
            acknowledged_count: 0,
        }
    }

    /// Each 10 ms: idle writers may write, due calls end, and cores begin new ones.
    pub fn step(&mut self, world: &mut World) {
        (0..KEYS_COUNT).for_each(|key| self.write(world, key));
        let is_due = |call: &mut Call| call.ends_at <= world.now && world.nodes[call.core.0].paused_until <= world.now;
        let ended: Vec<Call> = self.calls.extract_if(.., is_due).collect();
        ended.into_iter().for_each(|call| self.end_call(world, call));
        running_cores(world).into_iter().for_each(|core| self.poll(world, core));
    }

    fn write(&mut self, world: &mut World, key: usize) {
        let writer = &mut self.writers[key];
        if let Some((.., state)) = writer.asked.take_if(|(_, node, until, _)| !world.nodes[*node].alive || *until <= world.now)
        {
            writer.unknown.extend(state);
        }
        let node = world.members[world.random.below(world.members.len() as u64) as usize];
        // Some keys are written rarely, so that no later write hides a lost one.
        if !self.is_writing || writer.asked.is_some() || !world.runs(node) || world.random.below(4 << (key % 6)) != 0 {
            return;
        }
        self.serial += 1;
        let value = self.serial.to_string();
        let (request, state) = match world.random.below(8) {
            0 if key.is_multiple_of(2) => (format!("delete u{key}\r\n"), Some(None)),
            1 if self.touches => (format!("touch u{key} 1\r\n"), None),
            choice => (format!("set u{key} 0 {} {}\r\n{value}\r\n", choice % 2, value.len()), Some(Some(value.into_bytes()))),
        };
        trace(world, key, || format!("client at {node}: {request:?}"));
        writer.asked = Some((self.serial, node, world.now + 6000, state));
        world.request(node, 0, (CONNECTIONS.start + key, 0), self.serial, request.as_bytes());
    }

    pub fn take_answer(&mut self, world: &mut World, connection: usize, number: u32, reply: &[u8]) {
        let key = connection - CONNECTIONS.start;
        trace(world, key, || format!("client is told {}", reply.escape_ascii()));
        let writer = &mut self.writers[key];
        let Some((.., Some(state))) = writer.asked.take_if(|asked| asked.0 == number) else { return };
        if reply.starts_with(b"SERVER_ERROR") {
            return writer.unknown.push(state);
        }
        if self.mode == Mode::Through && writer.source.0 != state {
            world.broken.push(format!("saved: the write of u{key} was answered before the source had it"));
        }
        (writer.acknowledged, self.acknowledged_count) = (state, self.acknowledged_count + 1);
    }

    fn poll(&mut self, world: &mut World, (node, core): (usize, usize)) {
        for batch in world.with_turn(node, core, |turn| turn.poll_saves()) {
            let ends_at = world.now + world.random.below(CALL_MS_MAX);
            self.calls.push(Call { core: (node, core), incarnation: world.nodes[node].incarnation, batch, ends_at });
        }
        if let Some(account) = world.nodes[node].cores[core].engine.accounts().find(|account| !account.balances()) {
            world.broken.push(format!("account: that of node {node} does not add up: {account:?}"));
        }
    }

    /// The call of a dead node still takes effect, and so does one in four that fail.
    fn end_call(&mut self, world: &mut World, Call { core: (node, core), incarnation, batch, .. }: Call) {
        let mut outcomes = Vec::new();
        for change in &batch.changes {
            let key: usize = String::from_utf8_lossy(&change.key[1..]).parse().unwrap();
            let fails = world.random.below(100) < self.failing_percent;
            outcomes.push(if fails { Outcome::Failed } else { Outcome::Done });
            trace(world, key, || format!("node {node} has sent {change:?}, which fails: {fails}"));
            if fails && world.random.below(4) != 0 {
                continue;
            }
            let source = &mut self.writers[key].source;
            // Writes through that overlap have no order: the first one has no answer yet.
            if change.version.bits() >= source.1 {
                *source = (change.value.as_deref().map(<[u8]>::to_vec), change.version.bits());
            } else if self.mode == Mode::Behind {
                world.broken.push(format!("in-order: node {node} wrote an older version of u{key} at {}", world.now));
            }
        }
        if world.nodes[node].alive && world.nodes[node].incarnation == incarnation {
            world.with_turn(node, core, |turn| turn.engine.handle_batch(&batch, &outcomes, turn.now));
        }
    }

    pub fn judge(&mut self, world: &mut World) {
        let mut cached = BTreeMap::new();
        for (node, core) in running_cores(world) {
            let now = world.clock(node);
            let engine = &mut world.nodes[node].cores[core].engine;
            for key in 0..KEYS_COUNT {
                let name = format!("u{key}");
                let copy = engine.copy_of(&Key::new(name.as_bytes()), now).filter(|copy| !copy.tombstone);
                cached.extend(copy.map(|copy| ((key, node), copy.value.to_vec())));
            }
            if let Some(account) = engine.accounts().find(|account| account.pending > 0) {
                world.broken.push(format!("drained: node {node} keeps writes for ever: {account:?}"));
            }
        }
        for (key, Writer { acknowledged, unknown, source: (source, _), .. }) in self.writers.iter().enumerate() {
            if source != acknowledged && !unknown.contains(source) {
                world.broken.push(format!("saved: the source has {source:?} of u{key}, and not {acknowledged:?}"));
            }
        }
        for ((key, node), _) in
            cached.into_iter().filter(|((key, _), value)| self.writers[*key].source.0.as_ref() != Some(value))
        {
            world.broken.push(format!("same: node {node} has a value of u{key} that the source lacks"));
        }
    }
}

impl Run {
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            let next = self.world.now + STEP_MS;
            while self.world.step(next) {
                for ((connection, _), number, reply) in std::mem::take(&mut self.world.answers) {
                    self.savers.take_answer(&mut self.world, connection, number, &reply);
                }
            }
            self.world.now = next;
            self.savers.step(&mut self.world);
        }
    }

    /// The source is away for a while, so that many writes are unsaved at the fault.
    fn pile_up(&mut self) {
        self.savers.failing_percent = 30;
        self.pass(1500);
        self.savers.failing_percent = [30, 100][self.world.random.below(2) as usize];
        self.pass(1000);
    }

    fn deaths(&mut self) {
        let first = self.world.random.below(self.world.nodes.len() as u64) as usize;
        self.world.crash(first);
        let absence_ms = self.world.random.below(3000);
        self.pass(absence_ms);
        self.world.restart(first);
        self.world.nodes[first].cores.iter_mut().for_each(equip(self.savers.mode));
        self.pass(3000);
        self.pile_up();
        self.world.crash((first + 1) % self.world.nodes.len());
    }

    fn changes(&mut self) {
        let (hearing, newcomer) = (running_cores(&self.world), self.world.add());
        self.world.nodes[newcomer].cores.iter_mut().for_each(equip(self.savers.mode));
        hearing.into_iter().for_each(|(node, core)| self.world.switch(node, core));
        self.pass(3000);
        self.pile_up();
        let gone = self.world.members.remove(0);
        self.world.crash(gone);
        running_cores(&self.world).into_iter().for_each(|(node, core)| self.world.switch(node, core));
    }

    fn blackout(&mut self) {
        let folders: Vec<Folder> = (0..self.world.nodes.len()).map(|node| self.world.cut_power(node)).collect();
        self.savers.is_writing = false;
        for (node, folder) in folders.into_iter().enumerate() {
            self.pass(500);
            self.world.start_equipped(node, folder, equip(self.savers.mode));
        }
    }
}

/// Runs one seed, and returns the broken invariants.
fn run(seed: u64, mode: Mode, fault: Fault, mistake: Option<Mistake>) -> Vec<String> {
    let (mut plan, _) = plan(seed);
    (plan.nodes, plan.spare, plan.redundancy, plan.ack, plan.mistake) = (3, 1, 2, Ack::Live, mistake);
    (plan.handoff_bytes, plan.handoff_rate, plan.window_ms) = (1 << 20, 0, 3_600_000);
    plan.cores.push(2);
    plan.skew_ms.push(0);
    plan.weights.push(1);
    let mut world = World::new(plan, seed);
    for node in 0..world.nodes.len() {
        match fault {
            Fault::Blackout => world.start_equipped(node, Folder::new(Syncing::Always, seed), equip(mode)),
            Fault::Deaths | Fault::Changes => world.nodes[node].cores.iter_mut().for_each(equip(mode)),
        }
    }
    let mut run = Run { world, savers: Savers::new(mode) };
    run.pile_up();
    match fault {
        Fault::Deaths => run.deaths(),
        Fault::Changes => run.changes(),
        Fault::Blackout => run.blackout(),
    }
    run.savers.failing_percent = 30;
    run.pass(300);
    run.savers.is_writing = false;
    run.pass(2000);
    run.savers.failing_percent = 0;
    run.pass(8000);
    run.savers.judge(&mut run.world);
    let count = run.savers.acknowledged_count;
    assert!(count > KEYS_COUNT / 2, "seed {seed}: only {count} writes were acknowledged");
    run.world.broken
}

fn holds(mode: Mode) {
    for seed in seeds::sample(SEEDS_COUNT).into_iter().chain(UNCOPIED_SEEDS) {
        for fault in [Fault::Deaths, Fault::Changes, Fault::Blackout] {
            assert_eq!(run(seed, mode, fault, None), [""; 0], "seed {seed}, {fault:?}");
        }
    }
}

fn is_caught(mistake: Mistake) {
    let breaks =
        |seed| run(seed, Mode::Behind, Fault::Deaths, Some(mistake)).iter().any(|sentence| sentence.starts_with("saved"));
    seeds::first_that_breaks("saved", 0, breaks);
}

#[test]
#[ignore = "slow"]
fn every_write_behind_reaches_the_source_in_order() {
    holds(Mode::Behind);
}

#[test]
#[ignore = "slow"]
fn a_write_through_is_answered_after_the_source_and_a_failed_one_leaves_no_value() {
    holds(Mode::Through);
}

#[test]
fn an_entry_that_ends_when_it_is_sent_is_caught() {
    is_caught(Mistake::SavedWhenSent);
}

#[test]
fn a_write_that_only_its_coordinator_remembers_is_caught() {
    is_caught(Mistake::CopiesUnmarked);
}

/// Symptom: a touch saved an old value over an acknowledged write. Cause: a stand-in built on its own copy while the owner was down. Cure: keys
/// with `write=behind` need a witness, as kept ones do.
#[test]
fn a_stand_in_does_not_build_on_a_key_whose_owner_may_have_an_unsaved_write() {
    for (mode, answers) in [(Mode::Behind, "SERVER_ERROR"), (Mode::Through, "NOT_FOUND")] {
        let mut story = Story::of_nodes(2, 1, None);
        story.world.nodes.iter_mut().flat_map(|node| &mut node.cores).for_each(equip(mode));
        let owner = story.world.owners_of("u1")[0];
        story.world.crash(owner);
        let answer = story.ask(1 - owner, "touch u1 100\r\n");
        assert!(answer.starts_with(answers), "{mode:?}: {answer}");
        assert_eq!(story.ask(1 - owner, "touch other 100\r\n"), "NOT_FOUND");
    }
}

/// Symptom: the source kept the value of a late call. Cause: the order to save the key again was refused while its owner was away. Cure: it is
/// repeated when all members are up.
#[test]
fn the_key_of_a_late_call_is_saved_again_when_its_owner_is_back() {
    let mut story = Story::of_nodes(2, 1, None);
    story.world.nodes.iter_mut().flat_map(|node| &mut node.cores).for_each(equip(Mode::Behind));
    let owner = story.world.owners_of("u1")[0];
    let saves_within = |story: &mut Story, ms: u64| {
        let mut values = Vec::new();
        for _ in 0..ms / STEP_MS {
            story.pause(STEP_MS);
            for (node, core) in running_cores(&story.world) {
                for batch in story.world.with_turn(node, core, |turn| turn.poll_saves()) {
                    values.extend(batch.changes.iter().map(|change| change.value.as_deref().unwrap().to_vec()));
                    story.world.with_turn(node, core, |turn| turn.engine.handle_batch(&batch, &[Outcome::Done], turn.now));
                }
            }
        }
        values
    };
    assert_eq!(story.ask(owner, "set u1 0 0 3\r\nnew\r\n"), "STORED");
    assert_eq!(saves_within(&mut story, 1000), [b"new"]);
    story.world.nodes[owner].paused_until = story.world.now + 4000;
    assert_eq!(story.ask(1 - owner, "get u1\r\n"), "END");
    story.world.with_turn(1 - owner, 0, |turn| turn.engine.plant_late_call(b"u1"));
    assert!(saves_within(&mut story, 2000).is_empty());
    assert_eq!(saves_within(&mut story, 6000), [b"new"]);
}

#[test]
fn a_write_goes_to_its_upstream_only_when_the_other_owner_has_it() {
    for is_cut in [false, true] {
        let mut story = Story::of_nodes(2, 2, None);
        story.world.nodes.iter_mut().flat_map(|node| &mut node.cores).for_each(equip(Mode::Behind));
        let node = story.world.owners_of("u1")[0];
        let batches_count = |story: &mut Story| -> usize {
            let cores = 0..story.world.nodes[node].cores.len();
            cores.map(|core| story.world.with_turn(node, core, |turn| turn.poll_saves()).len()).sum()
        };
        assert_eq!(story.value_at(node, "u1"), None);
        story.world.stir();
        story.pause(50);
        story.world.cut[node][1 - node] = is_cut;
        story.world.request(node, 0, (0, 0), 1, b"set u1 0 0 1\r\nv\r\n");
        story.pause(150);
        assert_eq!(batches_count(&mut story), usize::from(!is_cut));
        story.world.cut[node][1 - node] = false;
        story.pause(100);
        assert_eq!(batches_count(&mut story), usize::from(is_cut));
    }
}
