//! Changes of the ring, with faults, under a random combination of features.
//!
//! | feature | adds |
//! |---|---|
//! | kept | no item may be evicted |
//! | logs | on all nodes, or on some: then a receiver may have none |
//! | full disks | a node's disk takes nothing for a while, in the middle of the change |
//! | backups | a node that dies comes back with an earlier copy of its folder |
//! | pins | a pin changes beside the change of the nodes |
//! | upstream | writers behind, with the laws of `saved` |
//! | records | deletes of whole records, with the laws of `records` |
//! | flash | on most nodes, all values are cold before each command, and reads are slow |
//! | ordered | Raft groups on the same nodes, with the laws of `ordered` |
//!
//! The usual clients work too, and all their laws hold. In the end, nodes that all sync each write also lose their power at once.
//!
//! SWAPDB is no feature here: a ring refuses it, and a node with exchanged databases lets no other one join (`tests/cluster/redis/databases.rs`).
//!
//! Lives here: the choice, and the run. Not here: each feature's clients and laws, tables and faults (`ring`).

use std::panic::AssertUnwindSafe;

use pbcache::cluster::Mistake;
use pbcache::engine::Mode;
use pbcache::ordered;
use pbcache::storage::Syncing;

use super::room::keep_all;
use super::{FAULTS, Fault, ROLES, Role, Tables, begin_change, end_changes, fault, growing, hold, node_with, pins};
use crate::clients::Clients;
use crate::features::records::RecordClients;
use crate::features::saved::{self, Savers};
use crate::ordered::Groups;
use crate::stories::{Story, plan_of};
use crate::world::flash::FlashFile;
use crate::world::{Plan, World};
use crate::{Random, advance, conclude, plan, seeds, settle};

/// Seeds of a whole run.
const SEEDS_COUNT: usize = 100;

/// The clients of single features, which work beside the usual ones.
#[derive(Default)]
pub struct Beside {
    savers: Option<Savers>,
    records: Option<RecordClients>,
    groups: Option<Groups>,
}

impl Beside {
    /// The number under which they are woken.
    pub const CLIENT: usize = 999;

    pub fn act(&mut self, world: &mut World, is_stopped: bool) {
        if let Some(savers) = &mut self.savers {
            (savers.is_writing, savers.failing_percent) = (!is_stopped, if is_stopped { 0 } else { 40 });
            savers.step(world);
        }
        self.records.iter_mut().filter(|_| !is_stopped).for_each(|records| records.step(world));
        self.groups.iter_mut().for_each(|groups| groups.follow(world));
        world.wake_client(Self::CLIENT, world.now + 10);
    }

    pub fn holds_group(&self, node: usize) -> bool {
        self.groups.as_ref().is_some_and(|groups| groups.holds_any(node))
    }

    pub fn answer(&mut self, world: &mut World, connection: usize, number: u32, reply: &[u8]) {
        if saved::CONNECTIONS.contains(&connection) {
            self.savers.as_mut().unwrap().take_answer(world, connection, number, reply);
        } else {
            self.records.as_mut().unwrap().take_answer(world, connection, number, reply);
        }
    }
}

#[derive(Debug)]
struct Features {
    is_kept: bool,
    /// By node.
    syncing: Vec<Option<Syncing>>,
    fills_disks: bool,
    has_backups: bool,
    has_pins: bool,
    has_upstream: bool,
    has_records: bool,
    has_ordered: bool,
    /// The nodes with a flash tier.
    flash: Vec<usize>,
}

impl Features {
    fn draw(random: &mut Random, nodes_count: usize, has_flash: bool) -> Self {
        let modes = [None, Some(Syncing::Always), Some(Syncing::EverySecond)];
        let common = [0, 1, 1, 2, 3][random.below(5) as usize];
        let syncing = (0..nodes_count).map(|_| *modes.get(common).unwrap_or(&modes[random.below(3) as usize])).collect();
        let [is_kept, fills_disks, has_backups, has_pins, has_upstream, has_records, has_ordered] =
            [(); 7].map(|()| random.below(2) == 0);
        let flash = (0..nodes_count).filter(|_| has_flash && random.below(4) > 0).collect();
        // An earlier copy of a log points at flash that was written again since. Real backups hold whole values.
        let has_backups = has_backups && !has_flash;
        Self { is_kept, syncing, fills_disks, has_backups, has_pins, has_upstream, has_records, has_ordered, flash }
    }
}

struct Run {
    features: Features,
    world: World,
    tables: Tables,
    clients: Clients,
    broken: Vec<String>,
}

impl Run {
    fn new(seed: u64, mistake: Option<Mistake>, has_flash: bool) -> Self {
        let (mut plan, _) = plan(seed);
        plan.nodes = plan.nodes.min(5);
        growing(&mut plan);
        (plan.memory_bytes, plan.keys, plan.mistake) = (16 << 20, plan.keys.min(400), mistake);
        let features = Features::draw(&mut Random(!seed), plan.nodes + plan.spare, has_flash);
        if features.has_upstream || features.has_records {
            // Their laws go by real time, while between the sides of a split the clocks decide which write was later.
            plan.skew_ms.fill(0);
        }
        let mut world = World::new(plan, seed);
        if features.is_kept {
            keep_all(&mut world);
        }
        (world.outfit.syncing, world.outfit.saving) = (features.syncing.clone(), features.has_upstream.then_some(Mode::Behind));
        world.outfit.flash = features.flash.iter().map(|&node| (node, FlashFile::eager())).collect();
        (0..world.nodes.len()).for_each(|node| world.furnish(node));
        let (tables, mut clients) = (Tables::new(&mut world), Clients::new(3, world.plan.keys, 20, false));
        clients.use_types(&world.plan);
        clients.beside.savers = features.has_upstream.then(|| Savers::new(Mode::Behind));
        clients.beside.records = features.has_records.then(RecordClients::default);
        clients.beside.groups = features.has_ordered.then(|| Groups::new(seed, None));
        (clients.steady, clients.sound) = (false, None);
        world.wake_client(Beside::CLIENT, 10);
        Self { features, world, tables, clients, broken: Vec::new() }
    }

    fn pass(&mut self, ms_max: u64) {
        let end = self.world.now + self.world.random.below(ms_max);
        self.tables.advance(&mut self.world, &mut self.clients, end);
    }

    /// Waits for rest, and then has all records read.
    fn rest(&mut self) {
        settle(&mut self.world, &mut self.clients, &mut self.broken);
        self.clients.beside.savers.iter_mut().for_each(|savers| savers.touches = true);
        let Some(records) = &mut self.clients.beside.records else { return };
        records.is_sound = true;
        records.read_all(&mut self.world);
        let end = self.world.now + 200;
        advance(&mut self.world, &mut self.clients, end);
        self.clients.beside.records.iter_mut().for_each(|records| records.is_sound = false);
    }

    fn change(&mut self, round: usize) {
        self.pass(600);
        let Self { features, world, tables, .. } = self;
        // An earlier folder loses what only its node had.
        if features.has_backups && world.plan.redundancy > 1 {
            let folders = (0..).zip(&world.nodes).filter_map(|(node, it)| Some((node, it.disks.as_ref()?.folder.clone())));
            world.outfit.backups = folders.collect();
        }
        let change = begin_change(world, tables);
        if features.has_pins {
            // Under `only`, nodes could not leave.
            let set = pins::draw(world).map(|(nodes, _)| (nodes, false));
            pins::ask(world, tables, pins::RANGES[round % 2], &set);
        }
        if features.fills_disks && world.random.below(2) == 0 {
            self.fill_disk(change.driver);
        }
        // An order dies with the one node that knows of it: it has 50 ms to reach the others.
        let end = self.world.now + self.world.random.below(600).max(50);
        let Self { world, tables, clients, broken, .. } = self;
        tables.advance(world, clients, end);
        let kind = (ROLES[world.random.below(3) as usize], FAULTS[(world.random.below(7) as usize).saturating_sub(2)]);
        let may_split = !matches!(kind.1, Fault::Killed | Fault::Paused);
        clients.beside.savers.iter_mut().for_each(|savers| savers.touches = !may_split);
        fault(world, clients, tables, kind, change.driver);
        broken.extend(end_changes(world, clients, tables, &[change]));
    }

    fn fill_disk(&mut self, driver: usize) {
        let role = [Role::Driver, Role::Third][self.world.random.below(2) as usize];
        let node = node_with(role, &mut self.world, driver);
        let Some(disks) = &mut self.world.nodes[node].disks else { return };
        disks.folder.device.capacity_bytes = 0;
        if std::env::var_os("SIMULATION_TRACE").is_some() {
            println!("{} the disk of {node} is full", self.world.now);
        }
        self.pass(6000);
        self.world.nodes[node].disks.iter_mut().for_each(|disks| disks.folder.device.capacity_bytes = u64::MAX);
        // The runtime holds answers until the log has caught up; the simulator must not cut the power before.
        let end = self.world.now + 1500;
        self.tables.advance(&mut self.world, &mut self.clients, end);
    }

    /// All nodes lose their power, and start one after the other with the tables that they had.
    fn black_out(&mut self) {
        let Self { world, tables, clients, .. } = self;
        world.outfit.backups.clear();
        let members = world.members.clone();
        if !members.iter().all(|&node| world.keeps_all(node)) {
            return;
        }
        members.iter().for_each(|&node| world.crash(node));
        for node in members {
            let end = world.now + 200 + world.random.below(500);
            advance(world, clients, end);
            world.begins_with.insert(node, tables.tables[node].clone());
            world.revive(node);
        }
    }
}

/// The broken laws.
fn run(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    judge(Run::new(seed, mistake, false))
}

fn judge(mut run: Run) -> Vec<String> {
    for round in 0..2 {
        run.rest();
        if run.broken.is_empty() {
            run.change(round);
        }
    }
    if run.broken.is_empty() {
        run.black_out();
        run.rest();
        let Run { world, clients, broken, .. } = &mut run;
        broken.extend(clients.beside.groups.take().into_iter().flat_map(|groups| groups.judge(world)));
        broken.extend(conclude(world, clients, false));
        clients.beside.savers.iter_mut().for_each(|savers| savers.judge(world));
        broken.extend(clients.beside.records.iter().flat_map(RecordClients::broken));
        broken.append(&mut world.broken);
    }
    // Both sides of a split save their writes, each in its own order.
    run.broken.retain(|sentence| !sentence.starts_with("in-order"));
    if !run.broken.is_empty() {
        let (features, plan) = (&run.features, &run.world.plan);
        run.broken.insert(0, format!("{} copies, {} bytes of hints, {features:?}", plan.redundancy, plan.handoff_bytes));
    }
    run.broken
}

#[test]
#[ignore = "slow"]
fn the_laws_hold_for_any_features_together() {
    hold(&seeds::sample(SEEDS_COUNT), |seed| run(seed, None));
}

/// A test of its own, so that the noted seeds of the others keep their runs.
#[test]
#[ignore = "slow"]
fn the_laws_hold_for_any_features_with_flash() {
    hold(&seeds::fresh(SEEDS_COUNT / 2), |seed| judge(Run::new(seed, None, true)));
}

/// Symptom: a joiner kept an old value that the other owners had replaced. Cause: the coordinator died with the copy for it, when it was whole
/// already. Cure: while data moves, the others bring the share of a lost node to every next owner again.
#[test]
fn a_next_owner_gets_the_writes_whose_copies_died_with_their_coordinator() {
    assert_eq!(run(5_200_383, None), [""; 0]);
}

/// Symptom: an old value came back at an owner. Cause: its successor had expired before it was saved, and went without a tombstone when it was.
/// Cure: it leaves one.
#[test]
#[ignore = "slow"]
fn a_write_that_expired_before_it_was_saved_keeps_older_copies_away() {
    assert_eq!(run(300_061, None), [""; 0]);
}

/// Symptom: a stand-in kept an old value for good. Cause: its entry had put the item back while the write was on its way to the upstream, and
/// only entries that a coordinator released let their items go. Cure: all do.
#[test]
#[ignore = "slow"]
fn a_stand_in_drops_an_item_that_it_has_saved_itself() {
    assert_eq!(run(500_015, None), [""; 0]);
}

/// Symptom: with three copies and hardly any memory for hints, a leave never ended under load. Cause: each copy that was not yet committed
/// became a hint, and so a dirty partition. Cure: such copies have some memory in any case.
#[test]
#[ignore = "slow"]
fn a_change_ends_under_load_without_memory_for_hints() {
    assert_eq!(run(300_082, None), [""; 0]);
}

/// The laws of the single features see their mistakes here too.
#[test]
#[ignore = "slow"]
fn mistakes_of_single_features_are_caught() {
    for (law, seed, mistake) in [("saved", 8, Mistake::SavedWhenSent), ("record-", 0, Mistake::RecordNotMerged)] {
        seeds::first_that_breaks(law, seed, |seed| run(seed, Some(mistake)).iter().any(|sentence| sentence.starts_with(law)));
    }
}

#[test]
#[ignore = "slow"]
fn a_mistake_of_ordered_groups_is_caught() {
    seeds::first_that_breaks("O2", 51, |seed| {
        let mut run = Run::new(seed, None, false);
        run.clients.beside.groups = Some(Groups::new(seed, Some(ordered::Mistake::AnswerBeforeCommit)));
        // A mistake may end in a panic of Raft before a law sees it.
        let broken = std::panic::catch_unwind(AssertUnwindSafe(|| judge(run))).unwrap_or_default();
        broken.iter().any(|sentence| sentence.starts_with("O2"))
    });
}

/// Symptom: repair counted a stale item, which is to mean a bug. Cause: it took a write for old by the time of day, but the coordinator's clock was
/// behind, and the copy still under way. Cure: it goes by readings of the version clock.
#[test]
fn repair_takes_no_copy_under_way_for_a_stale_item() {
    let mut plan = Plan { repair_ms: 1000, ..plan_of(vec![1; 2], 2, None) };
    for fast in 0..2 {
        plan.skew_ms = (0..2).map(|node| if node == fast { 30_000 } else { 0 }).collect();
        let mut story = Story::of_plan(plan.clone());
        let keys = (0..40).map(|number| format!("key{number}"));
        let keys: Vec<String> = keys.filter(|key| story.world.owners_of(key)[0] != fast).collect();
        story.world.jitter_ms = 30;
        keys.iter().cycle().take(600).for_each(|key| _ = story.ask(1 - fast, &format!("set {key} 0 0 1\r\nv\r\n")));
        let figures = story.world.nodes.iter().map(|node| node.cores[0].cluster.as_ref().unwrap().figures);
        assert!(figures.into_iter().all(|figures| figures.repair_rounds > 5 && figures.repair_stale_found == 0));
    }
}

/// Symptom: a kept item was lost when a node regained its bucket. Cause: the sender had not ended a filling from a layout in which that node
/// still owned the bucket, and so sent nothing. Cure: a filling remembers the layouts that have passed since.
#[test]
#[ignore = "slow"]
fn a_node_that_regains_a_bucket_gets_its_items() {
    assert_eq!(run(1_206_031, None), [""; 0]);
}
