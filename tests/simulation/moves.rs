//! The items that a change of the ring sends, while nobody writes: all that must move, and no more.
//!
//! ```text
//!   some thousand items --> a node joins | leaves | weighs more | is removed | one copy more or less --> at rest: sent = owners that are new
//! ```
//!
//! Lives here: those changes, and the laws `moves-minimal` and `copies-restored`. Not here: changes while clients work, or with faults (`ring`).

use std::collections::BTreeMap;

use pbcache::cluster::Mistake;
use pbcache::key::Key;
use pbcache::membership::driver::Order;
use pbcache::membership::table::{Record, State};

use super::Random;
use super::ring::{Tables, growing};
use super::stories::plant;
use super::world::{Plan, World, id};
use super::{plan, seeds};

/// Seeds of a normal run.
const SEEDS_COUNT: usize = 60;
/// Items of a ring.
const ITEMS_COUNT: u32 = 1500;
/// A change that takes longer never ends, in virtual milliseconds.
const CHANGE_MS_MAX: u64 = 60_000;
/// Of what must move, so much may be sent, in percent.
const SENT_PERCENT_MAX: u64 = 105;

/// The owners of each item.
type Owned = BTreeMap<String, Vec<usize>>;

struct Ring {
    world: World,
    tables: Tables,
    /// The replicas that owners lacked when the last change ended.
    lacked: Option<Vec<String>>,
}

impl Ring {
    fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        Self::with_plan(seed, |plan| (plan.mistake, plan.repair_ms) = (mistake, 0))
    }

    fn with_plan(seed: u64, change: impl FnOnce(&mut Plan)) -> Self {
        let (mut plan, _) = plan(seed);
        growing(&mut plan);
        (plan.memory_bytes, plan.handoff_bytes) = (16 << 20, 1 << 20);
        plan.handoff_rate = if seed % 3 == 1 { 5000 } else { 0 };
        change(&mut plan);
        let mut world = World::new(plan, seed);
        let tables = Tables::new(&mut world);
        let mut ring = Self { world, tables, lacked: None };
        for number in 0..ITEMS_COUNT {
            let (node, text) = (number as usize % ring.world.nodes.len(), format!("set item{number} 0 0 5\r\nvalue\r\n"));
            ring.world.request(node, 0, (0, 0), number, text.as_bytes());
            ring.go_on(if number % 16 == 0 { 10 } else { 0 });
        }
        ring
    }

    fn go_on(&mut self, ms: u64) {
        let end = self.world.now + ms;
        while self.world.now < end {
            let next = end.min(self.world.now + 10);
            while self.world.step(next) {
                self.world.answers.clear();
            }
            self.tables.step(&mut self.world);
        }
    }

    /// Waits until the change has ended and nobody holds anything for anybody. False if that does not come.
    fn rest(&mut self) -> bool {
        let end = self.world.now + CHANGE_MS_MAX;
        self.lacked = None;
        while self.world.now < end {
            self.world.stir();
            self.go_on(50);
            if !self.tables.are_at_rest(&self.world) {
                continue;
            }
            self.world.members = self.tables.members(&self.world);
            if self.lacked.is_none() {
                let owned = self.owned();
                self.lacked = Some(self.lacks(&owned));
            }
            let left = |node: &usize| self.world.nodes[*node].alive && !self.world.members.contains(node);
            if let Some(node) = (0..self.world.nodes.len()).find(left) {
                // It forwards for a while, then it goes.
                self.go_on(500);
                self.world.crash(node);
            } else if self.world.is_settled() {
                // Until all have heard that each has all that it owns: a node that is lost before that is taken to owe something.
                self.world.stir();
                self.go_on(600);
                return true;
            }
        }
        false
    }

    fn owned(&self) -> Owned {
        (0..ITEMS_COUNT).map(|number| format!("item{number}")).map(|key| (key.clone(), self.world.owners_of(&key))).collect()
    }

    fn sent(&self) -> u64 {
        let cores = self.world.nodes.iter().flat_map(|node| &node.cores);
        cores.map(|core| core.cluster.as_ref().map_or(0, |cluster| cluster.figures.streamed)).sum()
    }

    /// Begins a change: what it is.
    fn change(&mut self, random: &mut Random) -> String {
        let Self { world, tables, .. } = self;
        let member = world.members[random.below(world.members.len() as u64) as usize];
        let copies = world.plan.redundancy;
        match random.below(6) {
            0 | 1 if world.nodes.len() < world.plan.nodes + world.plan.spare => format!("{} joins", tables.join(world)),
            2 if world.members.len() > 2 => {
                tables.order(world, member, Order::Leave);
                format!("{member} leaves")
            }
            3 if world.members.len() > 3 && copies > 1 => {
                self.remove(member);
                format!("{member} is removed")
            }
            4 => {
                world.plan.redundancy = if copies == 1 || random.below(2) == 0 { copies + 1 } else { copies - 1 };
                let now_ms = world.clock(member).unix_ms;
                tables.tables[member].ask_redundancy(world.plan.redundancy as u8, now_ms);
                tables.tell(world, member);
                format!("{} copies in place of {copies}", world.plan.redundancy)
            }
            _ => {
                let weight = 500 + random.below(5000) as u32;
                tables.order(world, member, Order::Weight(weight));
                format!("{member} is to weigh {weight}")
            }
        }
    }

    /// A node dies, and is removed when all others have found out.
    fn remove(&mut self, victim: usize) {
        self.world.crash(victim);
        for _ in 0..20 {
            self.world.stir();
            self.go_on(100);
        }
        self.world.members.retain(|&member| member != victim);
        let writer = self.world.members[0];
        let (now_ms, table) = (self.world.clock(writer).unix_ms, &mut self.tables.tables[writer]);
        let record = table.get(id(victim).as_str()).unwrap().clone();
        let written = table.next_written(now_ms);
        table.put(Record { state: State::Removed, is_moving: false, written, ..record }, now_ms).unwrap();
        self.tables.tell(&mut self.world, writer);
    }

    /// A node joins a ring with one copy of everything, and dies soon after. How many items are gone when it is removed.
    fn lose_joiner(mistake: Option<Mistake>) -> usize {
        let mut ring = Self::with_plan(0, |plan| {
            (plan.redundancy, plan.unowned_kept_ms, plan.mistake) = (1, 60_000, mistake);
        });
        assert!(ring.rest(), "at the beginning");
        let joiner = ring.tables.join(&mut ring.world);
        for _ in 0..200 {
            ring.go_on(50);
        }
        assert!(ring.tables.are_at_rest(&ring.world), "it has joined");
        ring.world.members = ring.tables.members(&ring.world);
        assert!(ring.owned().values().any(|owners| owners.contains(&joiner)));
        ring.remove(joiner);
        for _ in 0..100 {
            ring.go_on(50);
        }
        ring.world.members = ring.tables.members(&ring.world);
        let owned = ring.owned();
        ring.lacks(&owned).len()
    }

    /// A node is to weigh more, and starts again without its memory while it is brought what it gains. How many copies are lacking in the end.
    fn restart_gaining(seed: u64, mistake: Option<Mistake>) -> usize {
        let mut ring = Self::with_plan(seed, |plan| {
            (plan.redundancy, plan.handoff_rate, plan.repair_ms, plan.mistake) = (2, 500, 0, mistake);
        });
        assert!(ring.rest(), "at the beginning");
        let sent = ring.sent();
        ring.tables.order(&mut ring.world, 0, Order::Weight(10_000));
        while ring.sent() < sent + 50 {
            ring.go_on(10);
        }
        ring.world.crash(0);
        ring.go_on(100);
        ring.tables.restart(&mut ring.world, 0);
        assert!(ring.rest(), "seed {seed}: {}", ring.world.unsettled());
        let owned = ring.owned();
        ring.lacks(&owned).len()
    }

    fn lacks(&mut self, owned: &Owned) -> Vec<String> {
        let mut lacking = Vec::new();
        for (name, owners) in owned {
            for &owner in owners {
                let (now, key) = (self.world.clock(owner), Key::new(name.as_bytes()));
                let cores = &mut self.world.nodes[owner].cores;
                if !cores.iter_mut().any(|core| core.engine.contains(&key, now)) {
                    lacking.push(format!("{owner} lacks {name}"));
                }
            }
        }
        lacking
    }
}

/// Runs some changes; what is broken.
fn run(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    let (mut ring, mut random, mut broken) = (Ring::new(seed, mistake), Random(seed), Vec::new());
    if !ring.rest() {
        return vec![format!("hints-drain: {}", ring.world.unsettled())];
    }
    for _ in 0..4 {
        let (before, sent) = (ring.owned(), ring.sent());
        let told = ring.change(&mut random);
        if !ring.rest() {
            return vec![format!("changes-end: {told}: {}", ring.world.unsettled())];
        }
        let (after, sent) = (ring.owned(), ring.sent() - sent);
        let is_new = |key: &String, owner: &&usize| !before[key].contains(owner);
        let must: usize = after.iter().map(|(key, owners)| owners.iter().filter(|owner| is_new(key, owner)).count()).sum();
        if std::env::var_os("SIMULATION_TRACE").is_some() {
            println!("seed {seed}: {told}: {sent} sent, {must} must move");
        }
        if sent * 100 > must as u64 * SENT_PERCENT_MAX {
            broken.push(format!("moves-minimal: {told}: {sent} items were sent, {must} must move"));
        }
        // A removal ends before any node knows which items the removed node had.
        let mut lacking = ring.lacked.take().filter(|_| !told.ends_with("removed")).unwrap_or_default();
        lacking.extend(ring.lacks(&after));
        if !lacking.is_empty() {
            broken.push(format!("copies-restored: {told}: {} copies, {}", lacking.len(), lacking[0]));
        }
    }
    broken
}

#[test]
#[ignore = "slow"]
fn no_more_is_sent_than_must_move() {
    let mut failures = Vec::new();
    for seed in seeds::sample(SEEDS_COUNT) {
        failures.extend(run(seed, None).into_iter().map(|sentence| format!("SIMULATION_SEED={seed}: {sentence}")));
    }
    assert!(failures.is_empty(), "{}\n{}", failures.len(), failures.join("\n"));
    for (law, mistake) in [("moves-minimal", Mistake::AllSent), ("copies-restored", Mistake::WholeEarly)] {
        let sees = |seed: u64| run(seed, Some(mistake)).iter().any(|sentence| sentence.starts_with(law));
        assert!((0..SEEDS_COUNT as u64).any(sees), "{mistake:?} is not seen");
    }
}

/// `flap-moves-nothing`: who was away and has kept its memory is brought what was written meanwhile, key by key, and nothing else.
#[test]
#[ignore = "slow"]
fn a_node_that_was_away_for_a_while_is_brought_no_partitions() {
    for seed in 0..10 {
        let mut ring = Ring::with_plan(seed, |plan| (plan.repair_ms, plan.window_ms) = (0, 3_600_000));
        assert!(ring.rest(), "at the beginning");
        let (node, sent) = (seed as usize % ring.world.nodes.len(), ring.sent());
        ring.world.nodes[node].paused_until = ring.world.now + 5000;
        ring.go_on(2000);
        let other = (node + 1) % ring.world.nodes.len();
        for number in 0..50 {
            ring.world.request(other, 0, (0, 0), number, format!("set item{number} 0 0 3\r\nnew\r\n").as_bytes());
            ring.go_on(10);
        }
        assert!(ring.rest(), "seed {seed}: {}", ring.world.unsettled());
        assert_eq!(ring.sent(), sent, "seed {seed}: {node} was away");
        // One that has lost it gets all.
        ring.world.crash(node);
        ring.go_on(2000);
        ring.tables.restart(&mut ring.world, node);
        assert!(ring.rest() && (ring.world.plan.redundancy == 1 || ring.sent() > sent), "seed {seed}");
    }
}

/// The nodes that it took from still have what they gave to it, for a while.
#[test]
#[ignore = "slow"]
fn a_node_that_joins_and_dies_takes_nothing_with_it() {
    assert_eq!(Ring::lose_joiner(None), 0);
    assert_ne!(Ring::lose_joiner(Some(Mistake::DroppedAtOnce)), 0, "what goes at once is not missed");
}

/// `copies-restored`: what it had before, and what it had been brought, is brought again.
#[test]
fn a_node_that_starts_again_while_it_is_brought_more_gets_everything() {
    assert_eq!(Ring::restart_gaining(1, None), 0);
    assert_ne!(Ring::restart_gaining(1, Some(Mistake::CursorKept)), 0, "what goes on where it stood is not missed");
}

/// Symptom: what had expired was there again. Cause: a node had got a copy while it was about to join, and waited for its turn after that; nobody
/// told it what was written meanwhile, and in the end it owned what it had. Cure: it drops all that before it is brought anything.
#[test]
fn what_a_node_has_of_an_earlier_try_to_join_does_not_come_back() {
    let mut ring = Ring::with_plan(2, |plan| plan.repair_ms = 0);
    assert!(ring.rest(), "at the beginning");
    let member = ring.world.members[0];
    ring.tables.order(&mut ring.world, member, Order::Weight(10_000));
    ring.go_on(50);
    let joiner = ring.tables.join(&mut ring.world);
    let ghosts: Vec<String> = (0..100).map(|number| format!("ghost{number}")).collect();
    for ghost in &ghosts {
        let core = ring.world.nodes[joiner].cores[0].routes.core_of(Key::new(ghost.as_bytes()).hash);
        plant(&mut ring.world, (joiner, usize::from(core.0)), ghost, "old");
    }
    assert!(ring.rest(), "{}", ring.world.unsettled());
    assert!(ghosts.iter().any(|ghost| ring.world.owners_of(ghost).contains(&joiner)));
    let now = ring.world.clock(joiner);
    let cores = ring.world.nodes.iter_mut().flat_map(|node| &mut node.cores);
    let returned: usize =
        cores.map(|core| ghosts.iter().filter(|ghost| core.engine.contains(&Key::new(ghost.as_bytes()), now)).count()).sum();
    assert_eq!(returned, 0);
}
