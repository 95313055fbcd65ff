//! Rings with disks lose their power: one node, or all at once.
//!
//! All laws of `laws` hold as if nothing had happened: with `always` whichever nodes fail, with `everysec` while one other owner runs.
//! That includes D11: hints balance at every tick of every life.
//!
//! Lives here: runs by seed, and a story for each planted mistake. Not here: the disks (`world::disks`), lone nodes (`durable`).

use pbcache::call::databases::{Databases, Properties};
use pbcache::cluster::{Ack, Mistake};
use pbcache::key::{self, Key};
use pbcache::storage::Syncing;

use crate::clients::Clients;
use crate::stories::{Story, plan_of, plant};
use crate::world::disks::Folder;
use crate::world::{Plan, World};
use crate::{Random, advance, conclude, plan, seeds, settle};

/// Seeds of a whole run.
const SEEDS_COUNT: usize = 40;
/// Seeds of a normal run. Seed 7 once lost items: restored hints overflowed the shares of more cores, and their partitions were purged.
const USUAL_SEEDS: std::ops::Range<u64> = 1..8;

fn world_with_disks(plan: Plan, syncing: Syncing, seed: u64) -> World {
    let mut world = World::new(plan, seed);
    (0..world.nodes.len()).for_each(|node| world.start_from(node, Folder::new(syncing, seed + node as u64)));
    world
}

/// Three losses of power while clients work; the broken laws.
fn run(seed: u64, syncing: Syncing) -> Vec<String> {
    let (mut plan, evicts) = plan(seed);
    plan.ack = Ack::Live;
    if syncing == Syncing::EverySecond {
        plan.redundancy = plan.redundancy.max(2);
    }
    let mut world = world_with_disks(plan, syncing, seed);
    let mut clients = Clients::new(4, world.plan.keys, if evicts { 3000 } else { 20 }, seed.is_multiple_of(3));
    clients.use_types(&world.plan);
    let mut broken = Vec::new();
    for episode in 1..=3 {
        settle(&mut world, &mut clients, &mut broken);
        (clients.steady, clients.sound) = (true, Some(episode));
        work(&mut world, &mut clients, 2000);
        let first = world.random.below(world.nodes.len() as u64) as usize;
        let hits_all = syncing == Syncing::Always && world.random.below(3) > 0;
        if world.plan.redundancy == 1 {
            // A stand-in knows nothing of the keys.
            (clients.steady, clients.sound) = (false, None);
        }
        let mut folders = vec![(first, world.cut_power(first))];
        work(&mut world, &mut clients, 3000);
        if hits_all {
            folders.extend((0..world.nodes.len()).filter(|&node| node != first).map(|node| (node, world.cut_power(node))));
        }
        // Clients find out, and bytes under way are gone.
        let end = world.now + 200;
        advance(&mut world, &mut clients, end);
        for (node, folder) in folders {
            world.plan.cores[node] += u16::from(world.random.below(4) == 0);
            world.start_from(node, folder);
        }
        work(&mut world, &mut clients, 500);
    }
    broken.extend(conclude(&mut world, &mut clients, evicts));
    broken
}

fn work(world: &mut World, clients: &mut Clients, ms_max: u64) {
    let end = world.now + world.random.below(ms_max);
    advance(world, clients, end);
}

fn hold(syncing: Syncing) {
    let broken = |seed| Some(format!("SIMULATION_SEED={seed}: {}", run(seed, syncing).first()?));
    let is_chosen = ["SIMULATION_SEED", "SIMULATION_SEEDS"].iter().any(|name| std::env::var_os(name).is_some());
    let seeds = if is_chosen { seeds::sample(SEEDS_COUNT) } else { USUAL_SEEDS.collect() };
    let failures: Vec<String> = seeds.into_iter().filter_map(broken).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "slow"]
fn with_always_no_loss_of_power_costs_an_answered_write() {
    hold(Syncing::Always);
}

#[test]
#[ignore = "slow"]
fn with_everysec_the_other_owners_bring_back_the_lost_writes() {
    hold(Syncing::EverySecond);
}

impl Story {
    /// `k` is `old` on all its owners' disks. Returns the owners too.
    fn on_disks(plan: Plan, syncing: Syncing) -> (Self, Vec<usize>) {
        let mut story = Self::of_world(world_with_disks(plan, syncing, 1));
        let owners = story.world.owners_of("k");
        story.set(owners[0], "k", "old");
        story.pause(3000);
        (story, owners)
    }

    fn set(&mut self, node: usize, key: &str, value: &str) {
        assert_eq!(self.ask(node, &format!("set {key} 0 0 {}\r\n{value}\r\n", value.len())), "STORED");
    }

    /// A copy of a node's folder as it is now.
    fn folder(&self, node: usize) -> Folder {
        self.world.nodes[node].disks.as_ref().unwrap().folder.clone()
    }

    fn reboot(&mut self, node: usize) {
        let folder = self.world.cut_power(node);
        self.world.start_from(node, folder);
    }

    fn streamed(&self) -> u64 {
        let cores = self.world.nodes.iter().flat_map(|node| &node.cores);
        cores.map(|core| core.cluster.as_ref().unwrap().figures.streamed).sum()
    }

    /// The value of `k` at a node, once the ring has come to rest.
    fn outcome(&mut self, node: usize) -> Option<String> {
        self.pause(10_000);
        self.value_at(node, "k")
    }

    /// Writes so much through a node that it evicts.
    fn flood(&mut self, node: usize) {
        (0..200).for_each(|number| self.set(node, &format!("page{number}"), &"p".repeat(30_000)));
    }
}

/// The story ends with `new` in `k`, and with `old` if the mistake is planted.
#[track_caller]
fn is_caught(mistake: Mistake, tell: impl Fn(Option<Mistake>) -> Option<String>) {
    assert_eq!([tell(None), tell(Some(mistake))], [Some("new".into()), Some("old".into())]);
}

#[test]
fn a_returning_node_is_sent_only_the_writes_that_it_has_missed() {
    let (mut story, _) = Story::on_disks(plan_of(vec![1, 2, 3], 3, None), Syncing::EverySecond);
    (0..300).for_each(|number| story.set(0, &format!("key{number}"), "early"));
    story.pause(5000);
    let folder = story.world.cut_power(0);
    story.set(1, "k", "new");
    story.world.start_from(0, folder);
    assert_eq!(story.outcome(0).as_deref(), Some("new"));
    assert!((0..300).all(|number| story.value_at(0, &format!("key{number}")).is_some()));
    assert!(story.streamed() <= 4, "{} items were sent", story.streamed());
    // A lost disk is another matter.
    story.world.crash(0);
    story.world.start_from(0, Folder::new(Syncing::EverySecond, 9));
    assert_eq!(story.outcome(0).as_deref(), Some("new"));
    assert!(story.streamed() >= 300);
}

#[test]
fn a_write_that_one_log_has_lost_comes_back_from_another_owner() {
    is_caught(Mistake::LostTailUnsent, |mistake| {
        let (mut story, owners) = Story::on_disks(plan_of(vec![1; 3], 2, mistake), Syncing::EverySecond);
        let synced = story.folder(owners[1]);
        story.set(owners[0], "k", "new");
        story.world.crash(owners[1]);
        story.world.start_from(owners[1], synced);
        story.outcome(owners[1])
    });
}

#[test]
fn a_second_crash_does_not_hide_the_writes_that_the_first_has_lost() {
    is_caught(Mistake::KeptBeforeCaughtUp, |mistake| {
        let (mut story, owners) = Story::on_disks(plan_of(vec![1; 3], 2, mistake), Syncing::EverySecond);
        let synced = story.folder(owners[1]);
        story.set(owners[0], "k", "new");
        story.pause(3000);
        let witness = story.world.cut_power(owners[0]);
        story.world.crash(owners[1]);
        story.world.start_from(owners[1], synced);
        story.pause(5000);
        story.reboot(owners[1]);
        story.world.start_from(owners[0], witness);
        story.outcome(owners[1])
    });
}

#[test]
fn a_write_whose_copies_never_left_reaches_the_other_owners() {
    is_caught(Mistake::OwnTailUnsent, |mistake| {
        let (mut story, owners) = Story::on_disks(plan_of(vec![1; 3], 2, mistake), Syncing::Always);
        plant(&mut story.world, (owners[0], 0), "k", "new");
        story.world.sync_logs(owners[0]);
        story.reboot(owners[0]);
        story.outcome(owners[1])
    });
}

/// Symptom: acknowledged appends were lost with `always`. Cause: their coordinator had logged another write just before it lost its power, and the
/// stand-in's clock was behind, so that write won at the return. Cure: a stand-in's versions begin at the time of the fastest clock.
#[test]
fn a_write_that_nobody_has_heard_of_loses_to_those_of_a_stand_in_with_a_slow_clock() {
    is_caught(Mistake::LeadIgnored, |mistake| after_an_unheard_write(mistake, 0, 0));
}

/// Symptom: the same, when the crash was noticed within 3 ms. Cause: the handshake had taken longer than that, so it showed the fastest
/// clock too slow. Cure: the stand-in's versions advance while it waits for the end of the lease.
#[test]
fn a_stand_in_allows_for_a_clock_that_is_further_ahead_than_its_handshake_showed() {
    assert_eq!(after_an_unheard_write(None, 0, 80).as_deref(), Some("new"));
}

/// Symptom: the same, when the clock had gained more than 100 ms since the links were made. Cure: heartbeats carry the time.
#[test]
fn a_stand_in_knows_of_a_clock_that_has_drifted_since_its_handshake() {
    assert_eq!(after_an_unheard_write(None, 5000, 0).as_deref(), Some("new"));
}

/// An owner with a fast clock logs `old` and loses its power; its stand-in acknowledges `new`. Returns the value in the end.
/// That clock gains `drift_ms` before the last heartbeats, and `unseen_ms` after them.
fn after_an_unheard_write(mistake: Option<Mistake>, drift_ms: i64, unseen_ms: i64) -> Option<String> {
    let mut plan = plan_of(vec![1; 3], 2, mistake);
    let owners = World::new(plan.clone(), 1).owners_of("k");
    plan.skew_ms[owners[0]] = 20_000;
    let (mut story, _) = Story::on_disks(plan, Syncing::Always);
    story.world.nodes[owners[0]].skew_ms += drift_ms;
    story.ask(owners[0], "get k\r\n");
    story.pause(150);
    story.world.nodes[owners[0]].skew_ms += unseen_ms;
    story.world.request(owners[0], 0, (0, 0), 0, b"set k 0 0 3\r\nold\r\n");
    story.world.connections.iter_mut().filter(|it| it.from.0 == owners[0]).for_each(|it| it.lost = true);
    let folder = story.world.cut_power(owners[0]);
    story.set(owners[1], "k", "new");
    story.world.start_from(owners[0], folder);
    story.outcome(owners[0])
}

/// The stand-in has the only copy, and drops it when the owner confirms.
#[test]
fn a_replayed_hint_is_on_disk_before_it_is_confirmed() {
    is_caught(Mistake::ConfirmedBeforeSync, |mistake| {
        let (mut story, owners) = Story::on_disks(plan_of(vec![1; 2], 1, mistake), Syncing::EverySecond);
        let (owner, stand_in) = (owners[0], 1 - owners[0]);
        let folder = story.world.cut_power(owner);
        story.set(stand_in, "k", "new");
        story.world.start_from(owner, folder);
        let is_confirmed = |_| {
            story.pause(1);
            let cluster = story.world.nodes[stand_in].cores[0].cluster.as_ref().unwrap();
            cluster.links.others().all(|node| cluster.hints.target(node).pending() == 0)
        };
        assert!((0..10_000).any(is_confirmed));
        let mut folder = story.folder(owner);
        folder.device.lose_power();
        story.pause(2000);
        story.world.crash(owner);
        story.world.start_from(owner, folder);
        story.outcome(owner)
    });
}

/// The newer item is evicted: only its hint, or the mark of its partition, tells that the absent owner's is stale.
#[test]
#[ignore = "slow"]
fn hints_and_dirty_marks_outlive_cleaning_and_restarts() {
    let tell = |handoff_bytes, mistake| {
        let plan = Plan { handoff_bytes, memory_bytes: 4 << 20, ..plan_of(vec![1; 2], 2, mistake) };
        let (mut story, _) = Story::on_disks(plan, Syncing::Always);
        let folder = story.world.cut_power(1);
        story.set(0, "k", "new");
        story.flood(0);
        let now = story.world.clock(0);
        story.world.nodes[0].cores[0].engine.forget(&Key::new(b"k"), now);
        story.world.nodes[0].disks.as_mut().unwrap().logs[0].storage_mut().clean_all();
        story.pause(1000);
        story.world.plan.memory_bytes = 32 << 20;
        for cores in [1, 3, 2] {
            story.world.plan.cores[0] = cores;
            story.reboot(0);
        }
        story.world.start_from(1, folder);
        story.outcome(1)
    };
    for handoff_bytes in [1 << 20, 0] {
        assert_eq!([tell(handoff_bytes, None), tell(handoff_bytes, Some(Mistake::HintsUnsaved))], [None, Some("old".into())]);
    }
}

#[test]
fn an_old_backup_brings_back_no_deleted_item_and_loses_no_other() {
    let tell = |mistake| {
        let (mut story, owners) = Story::on_disks(Plan { window_ms: 1000, ..plan_of(vec![1; 3], 2, mistake) }, Syncing::Always);
        let (witness, others) = (owners[0], [owners[1], 3 - owners[0] - owners[1]]);
        let keys: Vec<String> = (0..40).map(|number| format!("key{number}")).collect();
        keys.iter().for_each(|key| story.set(0, key, "stays"));
        story.pause(20_000);
        let backups = others.map(|node| (node, story.folder(node)));
        assert_eq!(story.ask(witness, "delete k\r\n"), "DELETED");
        for _ in 0..10 {
            story.world.stir();
            story.pause(500);
        }
        story.pause(700_000);
        // The look removes the expired tombstone.
        assert_eq!(story.value_at(witness, "k"), None);
        others.iter().for_each(|&node| story.world.crash(node));
        backups.into_iter().for_each(|(node, backup)| story.world.start_from(node, backup));
        let outcome = story.outcome(owners[1]);
        assert!(keys.iter().all(|key| story.world.owners_of(key).iter().all(|&owner| story.value_at(owner, key).is_some())));
        outcome
    };
    assert_eq!([tell(None), tell(Some(Mistake::OldStateTrusted))], [None, Some("old".into())]);
}

/// Symptom: an overwritten value came back from a backup after its successor had expired. Causes: a settled item expires without a tombstone;
/// a backup counted as old only by items that had gone already, and only by those written 5 s after it. Cure: items that expire after the
/// return leave tombstones, and beside logs a write settles so late that any lost one proves the backup old.
#[test]
fn a_backup_brings_back_no_value_whose_successor_has_expired() {
    for (life_s, has_gone) in [(1, true), (13, true), (13, false)] {
        let (mut story, owners) = Story::on_disks(plan_of(vec![1; 2], 2, None), Syncing::Always);
        let backup = story.folder(owners[1]);
        assert_eq!(story.ask(owners[0], &format!("set k 0 {life_s} 3\r\nnew\r\n")), "STORED");
        for _ in 0..if has_gone { 60 } else { 23 } {
            story.world.stir();
            story.pause(500);
        }
        story.world.crash(owners[1]);
        story.pause(1500);
        story.world.start_from(owners[1], backup);
        assert_eq!(story.outcome(owners[1]), None, "{life_s} s");
    }
}

/// Symptom: a member that was restored from an old backup brought back some kept values whose successors had expired. Causes: it offered
/// the last writes before its backup to the others, and served and repaired old values until its purge. Cure: the owners reject its
/// versions that they have seen settle, and answer its fetches with tombstones.
#[test]
fn a_backup_brings_back_neither_its_last_writes_nor_the_values_that_clients_read() {
    for (is_read, cores) in [(false, 1), (true, 1), (false, 2), (true, 2)] {
        let mut story = Story::of_world(World::new(plan_of(vec![cores; 3], 2, None), 1));
        story.world.keep(Box::leak(Box::new(Databases::with([(0, Properties { is_together: false, is_kept: true })]))));
        story.world.outfit.syncing = vec![Some(Syncing::Always); 3];
        (0..3).for_each(|node| story.world.furnish(node));
        let keys: Vec<String> = (0..60).map(|number| format!("k{number}")).collect();
        keys.iter().for_each(|key| story.set(1, key, "old"));
        story.pause(if is_read { 3000 } else { 0 });
        let backup = story.folder(0);
        keys.iter().for_each(|key| assert_eq!(story.ask(1, &format!("set {key} 0 15 3\r\nnew\r\n")), "STORED"));
        for _ in 0..80 {
            story.world.stir();
            story.pause(500);
        }
        // An expired item that is still in memory would become a tombstone.
        let now = story.world.clock(0);
        for core in story.world.nodes.iter_mut().flat_map(|node| &mut node.cores) {
            assert!(keys.iter().all(|key| core.engine.copy_of(&Key::new(key.as_bytes()), now).is_none()));
        }
        story.world.crash(0);
        story.world.lag_ms = vec![vec![5; 3]; 3];
        story.world.start_from(0, backup);
        for (number, key) in keys.iter().enumerate().filter(|_| is_read) {
            story.world.request(0, 0, (1, 0), number as u32, format!("get {key}\r\n").as_bytes());
        }
        let end = story.world.now + 10_000;
        while story.world.step(end) {
            assert!(
                story.world.answers.drain(..).all(|(.., reply)| !reply.starts_with(b"VALUE")),
                "{cores} cores: a stale read"
            );
        }
        let back: Vec<_> = keys.iter().filter(|key| story.ask(1, &format!("get {key}\r\n")) != "END").collect();
        assert!(back.is_empty(), "{is_read}, {cores} cores: {back:?}");
    }
}

/// Symptom: a node with `always` lost its items after an absence longer than `--handoff_window`. Cause: its hints became dirty partitions, in
/// which the stand-in's evictions made every older item suspect. Cure: hints for a node with a disk do not expire.
#[test]
fn a_long_absence_costs_no_item_that_nobody_has_written_meanwhile() {
    let plan = Plan { window_ms: 1000, buckets: 8, memory_bytes: 4 << 20, ..plan_of(vec![1; 2], 1, None) };
    let (mut story, owners) = Story::on_disks(plan, Syncing::Always);
    let folder = story.world.cut_power(owners[0]);
    story.flood(1 - owners[0]);
    story.pause(5000);
    story.world.plan.memory_bytes = 32 << 20;
    story.world.start_from(owners[0], folder);
    assert_eq!(story.outcome(owners[0]).as_deref(), Some("old"));
}

#[test]
fn the_only_copy_in_a_kept_database_is_not_purged() {
    let databases: &Databases = Box::leak(Box::new(Databases::with([(1, Properties { is_together: false, is_kept: true })])));
    let plan = Plan { handoff_bytes: 0, buckets: 8, memory_bytes: 4 << 20, ..plan_of(vec![1; 2], 1, None) };
    let (mut story, owners) = Story::on_disks(plan, Syncing::Always);
    let job = (0..).map(|number| format!("\0\x01job{number}")).find(|job| story.world.owners_of(job) == owners).unwrap();
    plant(&mut story.world, (owners[0], 0), &job, "kept");
    story.pause(3000);
    let folder = story.world.cut_power(owners[0]);
    story.flood(1 - owners[0]);
    story.world.plan.memory_bytes = 32 << 20;
    story.world.start_from(owners[0], folder);
    story.world.nodes[owners[0]].cores[0].engine.number(databases);
    assert_eq!((story.outcome(owners[0]), story.value_at(owners[0], &job)), (None, Some("kept".into())));
}

#[test]
fn items_find_their_owners_when_all_nodes_start_with_other_weights() {
    for redundancy in [1, 2] {
        let (mut story, _) = Story::on_disks(plan_of(vec![1; 4], redundancy, None), Syncing::Always);
        let keys: Vec<String> = (0..100).map(|number| format!("key{number}")).collect();
        keys.iter().for_each(|key| story.set(0, key, "moves"));
        story.pause(3000);
        let folders = [0, 1, 2, 3].map(|node| story.world.cut_power(node));
        story.world.plan.weights = vec![9, 1, 5, 1];
        for (node, folder) in folders.into_iter().enumerate() {
            story.world.start_from(node, folder);
            story.pause(5000);
        }
        for key in &keys {
            let owners = story.world.owners_of(key);
            assert!((0..4).all(|node| story.value_at(node, key).is_some() == owners.contains(&node)), "{key}");
        }
    }
}

/// Notes are part of the disk's format: the recorded bytes never change.
#[test]
fn recorded_notes_are_restored_and_garbled_ones_do_no_harm() {
    let mut world = World::new(plan_of(vec![1; 2], 2, None), 1);
    let view = world.nodes[0].view.clone();
    let note = |kind: u8, numbers: &[u64], rest: &[u8]| -> Vec<u8> {
        [kind, 0, 0].into_iter().chain(numbers.iter().flat_map(|number| number.to_le_bytes())).chain(rest.to_vec()).collect()
    };
    let (node, partition) = (view.nodes[1].node_hash, key::partition_of(500, 1000).to_le_bytes());
    let recorded = [
        note(4, &[node, 900], b"key"),
        note(3, &[node], &[&partition[..], &801u64.to_le_bytes()].concat()),
        note(2, &[node, 77, 500, 600], &[1]),
        note(1, &[700, 33, view.id().0], &[1]),
    ];
    let restore = |world: &mut World, notes: &[Vec<u8>]| {
        let mut saved = Vec::new();
        world.with_turn(0, 0, |turn| {
            notes.iter().for_each(|note| turn.restore_note(note));
            turn.finish_restore(false);
            turn.save_notes(&mut |note| saved.push(note.to_vec()));
        });
        saved
    };
    assert_eq!(restore(&mut world, &recorded), recorded);
    let mut random = Random(1);
    let garble = |note: &Vec<u8>| {
        let mut note = note[..note.len() - random.below(3) as usize].to_vec();
        let at = random.below(note.len() as u64) as usize;
        note[at] = random.draw() as u8;
        note
    };
    world.restart(0);
    restore(&mut world, &recorded.iter().cycle().take(4000).map(garble).collect::<Vec<_>>());
    Story::of_world(world).pause(1000);
}
