//! Rings that change by their member tables, as they do in the product: a node joins, leaves, or becomes heavier, while clients work.
//!
//! ```text
//!   table of each node  --pushed to all when it changes, and at random-->  merged there  -->  view  -->  each core hears for itself
//!        ^-- next record of the node (membership::driver)  <-- reports of its cores
//! ```
//!
//! Without faults nothing may be felt: clients are judged as in calm, from the first moment of a change to its end. With a fault in the middle
//! they are judged as after any fault, and every change ends, or is written off.
//!
//! Lives here: the tables of the nodes and how they spread, changes by seed, their laws and planted mistakes. Not here: machinery (`world`).

mod combined;
mod flash;
mod leaving;
mod pins;
mod room;
mod size;

use std::collections::BTreeMap;
use std::sync::Arc;

use pbcache::cluster::view::View;
use pbcache::cluster::{Ack, Mistake};
use pbcache::membership::changes;
use pbcache::membership::codec;
use pbcache::membership::driver::{self, Absence, Order, Reports, Start};
use pbcache::membership::table::{Record, RingRecord, State, Table, Written};
use pbcache::placement::NodeId;

pub use self::combined::Beside;
use super::clients::Clients;
use super::world::{EPOCH_MS, Plan, World, id, number_of};
use super::{Random, advance, conclude, plan, seeds, settle};

/// Seeds of a normal run.
const SEEDS_COUNT: usize = 300;
/// Nodes that may join.
const SPARE_COUNT: usize = 3;
/// A change that has not ended so long after the last fault never does, in virtual milliseconds.
const CHANGE_MS_MAX: u64 = 120_000;
/// How often a node looks at the reports of its cores.
const LOOK_MS: u64 = 50;

/// The member tables of all nodes' control planes, and the tables in flight between them.
pub(super) struct Tables {
    /// By node.
    pub(super) tables: Vec<Table>,
    /// Bytes of a table, on their way: when they arrive, from whom, to whom.
    letters: Vec<(u64, usize, usize, Vec<u8>)>,
    /// When a core hears of the table of its node.
    hearings: BTreeMap<(usize, usize), u64>,
    looked: u64,
    /// By node: for how long the one is away for it whose change is the first.
    head_away: BTreeMap<usize, Absence>,
    /// Leaving nodes that still have a copy of an ordered group.
    hosts: Vec<usize>,
}

impl Tables {
    /// Every node of the world owns its share, and all know it.
    pub(super) fn new(world: &mut World) -> Self {
        let ring = RingRecord::new(1, "sim".into(), world.plan.buckets, world.plan.redundancy as u8);
        let ring = RingRecord { written: Written::at(EPOCH_MS - 60_000), ..ring };
        let mut table = Table::new(ring);
        for node in 0..world.nodes.len() {
            let joining = driver::start_record(&table, &start(world, node), EPOCH_MS);
            table.put(Record { state: State::Normal, ..joining }, EPOCH_MS).unwrap();
        }
        let tables = vec![table; world.nodes.len()];
        Self {
            tables,
            letters: Vec::new(),
            hearings: BTreeMap::new(),
            looked: 0,
            head_away: BTreeMap::new(),
            hosts: Vec::new(),
        }
    }

    /// A node that is new starts, and has asked another one for its table.
    pub(super) fn join(&mut self, world: &mut World) -> usize {
        let node = world.nodes.len();
        let seed = world.members[world.random.below(world.members.len() as u64) as usize];
        let mut table = self.tables[seed].clone();
        let record = driver::start_record(&table, &start(world, node), world.clock(seed).unix_ms);
        table.put(record, world.clock(seed).unix_ms).unwrap();
        world.begins_with.insert(node, table.clone());
        world.add();
        world.members.pop();
        world.furnish(node);
        self.tables.push(table);
        self.tell(world, node);
        node
    }

    /// A node that died starts again, and asks another one for its table.
    pub(super) fn restart(&mut self, world: &mut World, node: usize) {
        let there: Vec<usize> = (0..world.nodes.len()).filter(|&other| other != node && world.runs(other)).collect();
        let seed = there[world.random.below(there.len() as u64) as usize];
        let now_ms = world.clock(seed).unix_ms;
        let mut table = self.tables[seed].clone();
        let record = driver::start_record(&table, &start(world, node), now_ms);
        table.put(record, now_ms).unwrap();
        world.begins_with.insert(node, table.clone());
        world.revive(node);
        self.hearings.retain(|(other, _), _| *other != node);
        self.tables[node] = table;
        self.tell(world, node);
    }

    /// A node writes what its operator asks of it.
    pub(super) fn order(&mut self, world: &mut World, node: usize, order: Order) {
        let now_ms = world.clock(node).unix_ms;
        let record = driver::ordered(&self.tables[node], &id(node), order, now_ms).unwrap();
        self.tables[node].put(record, now_ms).unwrap();
        self.tell(world, node);
    }

    /// The table of a node has changed: its cores hear of it, each for itself, and the others.
    pub(super) fn tell(&mut self, world: &mut World, node: usize) {
        for core in 0..world.nodes[node].cores.len() {
            let late = [20, 20, 300][world.random.below(3) as usize];
            let moment = world.now + world.random.below(late);
            let hearing = self.hearings.entry((node, core)).or_insert(moment);
            *hearing = (*hearing).min(moment);
        }
        (0..world.nodes.len()).filter(|&other| other != node).for_each(|other| self.send(world, node, other));
    }

    fn send(&mut self, world: &mut World, from: usize, to: usize) {
        let moment = world.now + 1 + world.random.below(1 + 20 * world.jitter_ms);
        self.letters.push((moment, from, to, codec::encode(&self.tables[from])));
    }

    /// Does the work that is due.
    pub(super) fn step(&mut self, world: &mut World) {
        let now = world.now;
        let (due, later) = std::mem::take(&mut self.letters).into_iter().partition(|letter| letter.0 <= now);
        self.letters = later;
        for (_, from, to, bytes) in due {
            let lost = world.cut[from][to] || !world.runs(to) || !world.nodes[from].alive;
            if lost {
                continue;
            }
            let now_ms = world.clock(to).unix_ms;
            let table = codec::decode(&bytes, now_ms).expect("tables of honest nodes can be read");
            if self.tables[to].merge(&table, now_ms).expect("and are of this ring") {
                self.tell(world, to);
            }
        }
        let heard: Vec<(usize, usize)> = self.hearings.iter().filter(|(_, at)| **at <= now).map(|(core, _)| *core).collect();
        for (node, core) in heard.into_iter().filter(|&(node, _)| world.runs(node)).collect::<Vec<_>>() {
            self.hearings.remove(&(node, core));
            self.install(world, node, core);
        }
        if now >= self.looked + LOOK_MS {
            self.looked = now;
            (0..world.nodes.len()).filter(|&node| world.runs(node)).collect::<Vec<_>>().into_iter().for_each(|node| {
                self.look(world, node);
            });
        }
    }

    /// The view of a node's table.
    fn next_view(&self, world: &World, node: usize, view: &View) -> View {
        let table = &self.tables[node];
        let is_planted = world.plan.mistake == Some(Mistake::PinsAtOnce);
        let Some(pin) = changes::first_pin(table).filter(|_| is_planted) else { return view.next_of_table(table).unwrap() };
        let mut hasty = table.clone();
        hasty.put_pin(&pin.done());
        view.next_of_table(&hasty).unwrap()
    }

    /// A core takes the view of its node's table over, if it is another one.
    fn install(&mut self, world: &mut World, node: usize, core: usize) {
        let view = world.nodes[node].cores[core].cluster.as_ref().unwrap().view.clone();
        let next = Arc::new(self.next_view(world, node, &view));
        if next.id() != view.id() || next.nodes.len() != view.nodes.len() {
            if std::env::var_os("SIMULATION_TRACE").is_some() {
                println!("{} core {node}.{core} installs {:08x}", world.now, next.stamp());
            }
            if next.ring.view() != view.ring.view() {
                // New owners cannot tell that a backup is old: see the manual.
                world.outfit.backups.clear();
            }
            world.with_turn(node, core, |turn| turn.handle_view(next));
        }
    }

    /// A node writes its next record, if what it has heard allows it; and tells somebody what it knows.
    fn look(&mut self, world: &mut World, node: usize) {
        let cores = world.nodes[node].cores.iter().map(|core| core.cluster.as_ref().unwrap().reports());
        let Some(reports) = Reports::of_cores(cores) else { return };
        let view = self.next_view(world, node, &world.nodes[node].cores[0].cluster.as_ref().unwrap().view);
        let now_ms = world.clock(node).unix_ms;
        if view.id().0 == reports.view {
            let away_ms = self.head_away_ms(world, node, &reports);
            let next = driver::next_record(&self.tables[node], &id(node), &reports, now_ms);
            let next = next.filter(|record| record.state != State::Left || !self.hosts.contains(&node));
            let next = next.or_else(|| driver::give_up(&self.tables[node], &id(node), &reports, away_ms, now_ms));
            if let Some(record) = next {
                self.tables[node].put(record, now_ms).unwrap();
                self.tell(world, node);
            }
            let ring = driver::next_ring(&self.tables[node], &id(node), &reports);
            let pin = driver::next_pin(&self.tables[node], &id(node), &reports);
            if ring.is_some_and(|ring| self.tables[node].put_ring(&ring))
                || pin.is_some_and(|pin| self.tables[node].put_pin(&pin))
            {
                self.tell(world, node);
            }
        }
        if world.random.below(20) == 0 {
            let other = world.random.below(world.nodes.len() as u64) as usize;
            self.send(world, node, other);
        }
    }

    /// How long the node is away, for this one, whose change is the first.
    fn head_away_ms(&mut self, world: &World, node: usize, reports: &Reports) -> u64 {
        let head = changes::queue(&self.tables[node]).into_iter().next();
        let is_there = |id: &NodeId| reports.others.iter().any(|(other, report)| other == id && report.is_there);
        match head.filter(|head| head.node != id(node) && !is_there(&head.node)) {
            Some(head) => self.head_away.entry(node).or_default().note(&head.node, world.moment()),
            None => {
                self.head_away.remove(&node);
                0
            }
        }
    }

    /// Whether nothing is under way, and everybody who is there knows it.
    pub(super) fn are_at_rest(&self, world: &World) -> bool {
        let mut there = (0..world.nodes.len()).filter(|&node| world.nodes[node].alive);
        let Some(first) = there.next() else { return true };
        let digest = self.tables[first].digest();
        changes::queue(&self.tables[first]).is_empty()
            && there.all(|node| self.tables[node].digest() == digest)
            && self.hearings.is_empty()
    }

    /// The world goes on with its clients and its tables.
    fn advance(&mut self, world: &mut World, clients: &mut Clients, end: u64) {
        while world.now < end {
            let next = end.min(world.now + 10);
            advance(world, clients, next);
            let is_leaving =
                |node: usize| self.tables[node].get(id(node).as_str()).is_some_and(|own| own.state == State::Leaving);
            self.hosts = (0..world.nodes.len()).filter(|&node| is_leaving(node) && clients.beside.holds_group(node)).collect();
            self.step(world);
        }
    }

    /// Waits until the change has ended everywhere. False if it does not.
    fn wait(&mut self, world: &mut World, clients: &mut Clients) -> bool {
        let end = world.now + CHANGE_MS_MAX;
        while world.now < end {
            let next = world.now + 50;
            self.advance(world, clients, next);
            if self.are_at_rest(world) {
                return true;
            }
        }
        false
    }

    /// Whether a node owns something, as it knows itself: the others may hear of it later.
    fn serves(&self, node: usize) -> bool {
        self.tables[node].serving().any(|record| number_of(&record.id) == node)
    }

    /// The serving nodes, by the table of a live node.
    pub(super) fn members(&self, world: &World) -> Vec<usize> {
        let there = (0..world.nodes.len()).find(|&node| world.nodes[node].alive).unwrap();
        self.tables[there].serving().map(|record| number_of(&record.id)).collect()
    }
}

fn start(world: &World, node: usize) -> Start {
    let zone = if world.plan.zones == 0 { String::new() } else { format!("zone-{}", node % world.plan.zones) };
    let weight = world.plan.weights[node] * 1000;
    Start { id: id(node), address: format!("10.0.0.{node}:11211"), weight, zone, incarnation: EPOCH_MS + world.now }
}

/// A plan with nodes that may join.
pub(super) fn growing(plan: &mut Plan) {
    let mut random = Random(plan.keys ^ plan.nodes as u64 ^ (plan.skew_ms[0] as u64) << 8);
    plan.spare = SPARE_COUNT;
    for _ in 0..SPARE_COUNT {
        plan.cores.push(1 + random.below(3) as u16);
        plan.skew_ms.push(random.below(10_000) as i64 - 5000);
        plan.weights.push(1 + random.below(3) as u32);
    }
    plan.ack = Ack::Live;
}

/// A change that was asked for.
struct Change {
    /// A description of the change.
    told: String,
    /// The node whose it is.
    driver: usize,
    /// It is to leave.
    is_leave: bool,
}

/// Begins a change.
fn begin_change(world: &mut World, tables: &mut Tables) -> Change {
    let may_join = world.nodes.len() < world.plan.nodes + world.plan.spare;
    // The members that have no change of their own yet.
    let is_free = |&member: &usize| {
        let own = tables.tables[member].get(id(member).as_str());
        own.is_some_and(|own| own.state == State::Normal && own.weight == own.weight_next)
    };
    let free: Vec<usize> = world.members.iter().copied().filter(is_free).collect();
    let member = free[world.random.below(free.len() as u64) as usize];
    let kind = world.random.below(4);
    let (told, driver) = match kind {
        0 | 1 if may_join => {
            let node = tables.join(world);
            (format!("{node} joins"), node)
        }
        2 if world.members.len() > 2 => {
            tables.order(world, member, Order::Leave);
            (format!("{member} leaves"), member)
        }
        _ => {
            let weight = 500 + world.random.below(5000) as u32;
            tables.order(world, member, Order::Weight(weight));
            (format!("{member} is to weigh {weight}"), member)
        }
    };
    if std::env::var_os("SIMULATION_TRACE").is_some() {
        println!("{} change: {told}", world.now);
    }
    Change { told, driver, is_leave: kind == 2 }
}

/// Waits until the changes have ended, and lets go who has left.
fn end_changes(world: &mut World, clients: &mut Clients, tables: &mut Tables, changes: &[Change]) -> Vec<String> {
    if !tables.wait(world, clients) {
        let told: Vec<&str> = changes.iter().map(|change| change.told.as_str()).collect();
        return vec![format!("changes-end: {told:?}: {:?}; {}", changes::queue(&tables.tables[0]), world.unsettled())];
    }
    world.members = tables.members(world);
    let left = changes.iter().filter(|change| change.is_leave && !world.members.contains(&change.driver));
    let left: Vec<usize> = left.map(|change| change.driver).filter(|&node| world.nodes[node].alive).collect();
    if !left.is_empty() {
        // They forward for a while, then they go.
        let end = world.now + 500;
        tables.advance(world, clients, end);
        left.into_iter().for_each(|node| world.crash(node));
    }
    Vec::new()
}

/// Four clients that begin at once. With `evicts`, their values fill the nodes.
fn start_clients(world: &mut World, evicts: bool) -> Clients {
    let mut clients = Clients::new(4, world.plan.keys, if evicts { 3000 } else { 20 }, false);
    clients.use_types(&world.plan);
    (0..clients.clients.len()).for_each(|client| world.wake_client(client, 10 + client as u64));
    clients
}

/// Runs one seed of changes without faults; what is broken.
fn run_calm(seed: u64, change: impl FnOnce(&mut Plan)) -> Vec<String> {
    let (mut plan, evicts) = plan(seed);
    growing(&mut plan);
    change(&mut plan);
    let mut world = World::new(plan, seed);
    let mut tables = Tables::new(&mut world);
    let mut clients = start_clients(&mut world, evicts);
    let mut broken = Vec::new();
    for calm in 1..=3 {
        settle(&mut world, &mut clients, &mut broken);
        (clients.steady, clients.sound, clients.calm) = (true, Some(calm), Some(calm));
        let end = world.now + 300;
        tables.advance(&mut world, &mut clients, end);
        let change = begin_change(&mut world, &mut tables);
        broken.extend(end_changes(&mut world, &mut clients, &mut tables, &[change]));
        let end = world.now + 300;
        tables.advance(&mut world, &mut clients, end);
        clients.calm = None;
        if !broken.is_empty() {
            return broken;
        }
    }
    broken.extend(conclude(&mut world, &mut clients, evicts));
    broken
}

/// The role of a node in a change.
#[derive(Clone, Copy, Debug)]
enum Role {
    /// It is its change: the joiner, the leaver, the one that is to weigh more or less.
    Driver,
    /// It brings others what the change gives to them.
    Source,
    /// Neither, if there is such a one.
    Third,
}

/// The fault that strikes the node.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Paused,
    /// It hears the others, or some of them, and they do not hear it.
    CutOneWay,
    /// It is cut off with some of the others.
    Split,
    /// Links break, and what is sent comes late.
    Broken,
}

const ROLES: [Role; 3] = [Role::Driver, Role::Source, Role::Third];
const FAULTS: [Fault; 5] = [Fault::Killed, Fault::Paused, Fault::CutOneWay, Fault::Split, Fault::Broken];

/// A node with this role.
fn node_with(role: Role, world: &mut World, driver: usize) -> usize {
    let is_source = |node: &usize| {
        let clusters = world.nodes[*node].cores.iter().filter_map(|core| core.cluster.as_ref());
        clusters.into_iter().any(|cluster| cluster.links.others().any(|other| cluster.transfer_to(other).is_running()))
    };
    let others: Vec<usize> = (0..world.nodes.len()).filter(|&node| world.nodes[node].alive && node != driver).collect();
    let (sources, thirds): (Vec<usize>, Vec<usize>) = others.iter().partition(|node| is_source(node));
    let nodes = match role {
        // Or all others have left.
        _ if others.is_empty() => vec![driver],
        Role::Driver if world.nodes[driver].alive => vec![driver],
        Role::Source if !sources.is_empty() => sources,
        Role::Third if !thirds.is_empty() => thirds,
        _ => others,
    };
    nodes[world.random.below(nodes.len() as u64) as usize]
}

/// A fault in the middle of a change, from its beginning to its end.
fn fault(world: &mut World, clients: &mut Clients, tables: &mut Tables, (role, fault): (Role, Fault), driver: usize) {
    let (victim, length) = (node_with(role, world, driver), 200 + world.random.below(4000));
    if std::env::var_os("SIMULATION_TRACE").is_some() {
        println!("{} {role:?} {victim} is {fault:?} for {length}", world.now);
    }
    let (end, nodes) = (world.now + length, world.nodes.len());
    let copies = world.plan.redundancy.min(world.members.len());
    // A node that restarts asks another one for its table.
    let is_with_others = (0..nodes).any(|node| node != victim && world.runs(node));
    match fault {
        // With one copy a crash loses what it may lose, but for a node that owns nothing yet, or syncs each write.
        Fault::Killed if is_with_others && (copies > 1 || !tables.serves(victim) || world.keeps_all(victim)) => {
            world.crash(victim);
            // Sometimes it is back at once, with its clients, while others still find out.
            let is_short = world.random.below(3) == 0;
            tables.advance(world, clients, if is_short { end - length + length / 40 } else { end });
            tables.restart(world, victim);
            clients.move_to(victim);
        }
        Fault::Killed | Fault::Paused => {
            world.nodes[victim].paused_until = end;
            tables.advance(world, clients, end + 100);
        }
        Fault::CutOneWay => {
            let is_all = world.random.below(2) == 0;
            (0..nodes).filter(|&node| node != victim).for_each(|node| {
                world.cut[victim][node] = is_all || world.random.below(2) == 0;
            });
            tables.advance(world, clients, end);
        }
        Fault::Split => {
            let side: Vec<bool> = (0..nodes).map(|node| node == victim || world.random.below(3) == 0).collect();
            (0..nodes * nodes)
                .for_each(|pair| world.cut[pair / nodes][pair % nodes] = side[pair / nodes] != side[pair % nodes]);
            tables.advance(world, clients, end);
        }
        Fault::Broken => {
            world.jitter_ms = 60;
            for _ in 0..10 {
                world.break_link();
                let next = world.now + length / 10;
                tables.advance(world, clients, next);
            }
        }
    }
    world.jitter_ms = 2;
    world.cut.iter_mut().for_each(|row| row.fill(false));
}

/// Runs one seed of changes with a fault in each, some of them two at once; what is broken. Fifteen seeds in a row have every fault of every
/// role.
fn run_faulty(seed: u64, change: impl FnOnce(&mut Plan)) -> Vec<String> {
    let (mut plan, evicts) = plan(seed);
    growing(&mut plan);
    change(&mut plan);
    let mut world = World::new(plan, seed);
    let mut tables = Tables::new(&mut world);
    let mut clients = start_clients(&mut world, evicts);
    let mut broken = Vec::new();
    for number in 0..3 {
        settle(&mut world, &mut clients, &mut broken);
        (clients.steady, clients.sound, clients.calm) = (false, None, None);
        let end = world.now + 300;
        tables.advance(&mut world, &mut clients, end);
        let place = (seed + 7 * number) as usize;
        let kind = (ROLES[place % ROLES.len()], FAULTS[place / ROLES.len() % FAULTS.len()]);
        let mut changes = vec![begin_change(&mut world, &mut tables)];
        if (seed + number).is_multiple_of(3) {
            changes.push(begin_change(&mut world, &mut tables));
        }
        let moment = world.now + world.random.below(600);
        tables.advance(&mut world, &mut clients, moment);
        fault(&mut world, &mut clients, &mut tables, kind, changes[0].driver);
        broken.extend(end_changes(&mut world, &mut clients, &mut tables, &changes));
        if !broken.is_empty() {
            return broken;
        }
    }
    broken.extend(conclude(&mut world, &mut clients, evicts));
    broken
}

/// Every law must hold for these seeds.
fn hold(seeds: &[u64], run: impl Fn(u64) -> Vec<String> + Sync) {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(seeds.len());
    let failures = std::sync::Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let (run, failures) = (&run, &failures);
            scope.spawn(move || {
                for &seed in seeds.iter().skip(thread).step_by(threads) {
                    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed)));
                    let broken = result.unwrap_or_else(|_| vec!["a panic".into()]);
                    if !broken.is_empty() {
                        failures.lock().unwrap().push((seed, broken));
                    }
                }
            });
        }
    });
    let mut failures = failures.into_inner().unwrap();
    failures.sort();
    for (seed, broken) in failures.iter().take(12) {
        println!("SIMULATION_SEED={seed}");
        broken.iter().take(4).for_each(|sentence| println!("    {sentence}"));
    }
    assert!(failures.is_empty(), "{} of {} seeds break a law", failures.len(), seeds.len());
}

#[test]
#[ignore = "slow"]
fn nobody_feels_a_change_without_faults() {
    hold(&seeds::sample(SEEDS_COUNT), |seed| run_calm(seed, |_| {}));
}

/// Symptom: increments were interrupted during a join without faults. Cause: the joiner passed them on to the former coordinator just before its
/// view changed, and then coordinated the key beside that one, which had settled already. Cure: it waits for their answers.
#[test]
fn a_new_coordinator_waits_for_the_writes_that_it_has_passed_on() {
    assert_eq!(run_calm(30_003_067, |_| {}), [""; 0]);
}

/// Symptom: the same. Cause: later writes of a pipeline followed those that were passed on, though the view had changed. Cure: they wait for them.
#[test]
#[ignore = "slow"]
fn no_write_follows_another_to_a_former_coordinator() {
    assert_eq!(run_calm(1_309_138, |_| {}), [""; 0]);
}

/// Symptom: writes were interrupted during a change without faults. Cause: the former coordinator had the new view and the next one the old, so each
/// executed what the other passed on. Cure: the next one refuses such writes until it has the view.
#[test]
#[ignore = "slow"]
fn the_next_coordinator_executes_no_write_before_its_view_has_come() {
    assert_eq!(run_calm(100_295, |_| {}), [""; 0]);
}

/// Symptom: increments were interrupted during a leave without faults. Cause: the others had a view without the leaver, and did not wait
/// for it, while one of its cores still coordinated under the old view. Cure: that core waits when it sees a later view.
#[test]
#[ignore = "slow"]
fn a_leaver_coordinates_nothing_once_another_node_has_the_view_without_it() {
    assert_eq!(run_calm(77_000_198, |_| {}), [""; 0]);
}

/// Symptom: items had one copy in a settled ring, and were lost with it. Cause: an owner was down during all of a join, so the joiner took its
/// restart for a first meeting, and sent it nothing. Cure: a node that is first met after a change of the owners gets all that it owns.
#[test]
#[ignore = "slow"]
fn a_joiner_refills_an_owner_that_it_had_never_met() {
    assert_eq!(run_faulty(31_000_277, |_| {}), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn the_laws_hold_after_a_fault_in_every_change() {
    // Longer ones: half as many.
    hold(&seeds::sample(SEEDS_COUNT / 2), |seed| run_faulty(seed, |_| {}));
}

/// A planted mistake must be caught by the law that is there for it, on a seed that breaks none without it.
fn is_caught(law: &str, seed: u64, mistake: Mistake) {
    // The noted seed of this rare one needs a link between any two cores.
    let is_direct = mistake == Mistake::OtherViewHeard;
    let breaks = |seed: u64| {
        run_calm(seed, |plan| (plan.mistake, plan.repair_ms, plan.has_direct_links) = (Some(mistake), 0, is_direct))
            .iter()
            .any(|sentence| sentence.starts_with(law))
    };
    let seed = seeds::first_that_breaks(law, seed, breaks);
    let without = run_calm(seed, |plan| plan.has_direct_links = is_direct);
    assert!(without.is_empty(), "seed {seed} breaks a law without the mistake, too");
}

#[test]
#[ignore = "slow"]
fn writes_that_do_not_go_to_the_next_owners_are_caught() {
    is_caught("written-there", 1, Mistake::PendingForgotten);
}

#[test]
#[ignore = "slow"]
fn words_that_were_said_under_another_view_are_caught() {
    is_caught("counts-linear", 361, Mistake::OtherViewHeard);
}

#[test]
fn links_that_are_cut_under_commands_are_caught() {
    is_caught("no-errors", 3, Mistake::LinksCut);
}
