//! Rings whose items may not be evicted: changes with receivers of any size, and commands that build on a value while its owners are down.
//!
//! | law | holds |
//! |---|---|
//! | kept-stays | no change of the ring loses an item or hides it, whatever room its receivers have |
//! | appends-stay | with logs, no loss of power on any nodes costs an acknowledged append |
//!
//! Lives here: these runs by seed, and their planted mistakes. Not here: member tables (`ring`), disks (`world::disks`).

use pbcache::call::databases::{Databases, Properties};
use pbcache::cluster::Mistake;
use pbcache::membership::changes;
use pbcache::membership::driver::Order;
use pbcache::storage::Syncing;

use super::{Tables, hold, number_of};
use crate::stories::{Story, plan_of};
use crate::world::World;
use crate::world::disks::Folder;
use crate::{Random, seeds};

/// Seeds of a whole run.
const SEEDS_COUNT: usize = 60;
const VALUE_BYTES: usize = 20_000;

/// A ring of two to four nodes whose default database is kept.
fn kept_ring(random: &mut Random, mistake: Option<Mistake>) -> Story {
    let nodes = 2 + random.below(3) as usize;
    let mut plan = plan_of(vec![1; nodes], 1 + random.below(2) as usize, mistake);
    (plan.spare, plan.memory_bytes, plan.weights) = (1, 8 << 20, vec![1; nodes + 1]);
    plan.cores = (0..=nodes).map(|_| 1 + random.below(2) as u16).collect();
    plan.skew_ms.push(0);
    let mut world = World::new(plan, random.draw());
    keep_all(&mut world);
    Story::of_world(world)
}

pub(super) fn keep_all(world: &mut World) {
    world.keep(Box::leak(Box::new(Databases::with([(0, Properties { is_together: false, is_kept: true })]))));
}

/// Lets time pass, at most so many milliseconds, until no change is under way. False if one still is.
pub(super) fn comes_to_rest(story: &mut Story, tables: &mut Tables, ms: u64) -> bool {
    (0..ms / 10).any(|_| {
        story.pause(10);
        tables.step(&mut story.world);
        tables.are_at_rest(&story.world)
    })
}

fn lost_keys(story: &mut Story, node: usize, keys: &[String], when: &str) -> Option<String> {
    let lost = keys.iter().filter(|key| story.ask(node, &format!("get {key}\r\n")).len() < VALUE_BYTES).count();
    (lost > 0).then(|| format!("kept-stays: {lost} of {} items cannot be read {when}", keys.len()))
}

/// One change of a ring that is more or less full; the broken laws.
fn run_change(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    let mut random = Random(seed);
    let mut story = kept_ring(&mut random, mistake);
    let (mut tables, nodes) = (Tables::new(&mut story.world), story.world.nodes.len());
    let (value, count) = ("v".repeat(VALUE_BYTES), (100 + random.below(160)) * (nodes / story.world.plan.redundancy) as u64);
    let mut keys: Vec<String> = (0..count).map(|number| format!("key{number}")).collect();
    keys.retain(|key| story.ask(0, &format!("set {key} 0 0 {VALUE_BYTES}\r\n{value}\r\n")) == "STORED");
    let driver = match random.below(3) {
        0 => {
            (story.world.plan.memory_bytes, story.world.plan.weights[nodes]) = (4 << 20, 1 + random.below(4) as u32);
            tables.join(&mut story.world)
        }
        kind => {
            tables.order(&mut story.world, 1, if kind == 1 { Order::Leave } else { Order::Weight(8000) });
            1
        }
    };
    let mut broken = Vec::new();
    if !comes_to_rest(&mut story, &mut tables, 8000) {
        broken.extend(lost_keys(&mut story, 0, &keys, "while the change is held"));
        if changes::queue(&tables.tables[driver]).iter().any(|change| number_of(&change.node) == driver) {
            tables.order(&mut story.world, driver, Order::Cancel);
        }
        broken.extend((!comes_to_rest(&mut story, &mut tables, 20_000)).then(|| "changes-end: not even by a cancel".into()));
    }
    story.pause(3000);
    if !tables.members(&story.world).contains(&driver) {
        story.world.crash(driver);
    }
    broken.extend(lost_keys(&mut story, 0, &keys, "after the change"));
    broken
}

/// Appends at any running node, while nodes lose their power and start again in any order; the broken laws.
fn run_appends(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    let mut random = Random(seed);
    let mut story = kept_ring(&mut random, mistake);
    let nodes = story.world.nodes.len();
    (0..nodes).for_each(|node| story.world.start_from(node, Folder::new(Syncing::Always, seed + node as u64)));
    let (mut folders, mut acknowledged) = (vec![None; nodes], vec![Vec::new(); 8]);
    for round in 0..12 {
        for (node, folder) in folders.iter_mut().enumerate().filter(|_| round > 0 && random.below(3) == 0) {
            match folder.take() {
                Some(folder) => story.world.start_from(node, folder),
                None => *folder = Some(story.world.cut_power(node)),
            }
        }
        story.pause(random.below(1500));
        let running: Vec<usize> = (0..nodes).filter(|&node| folders[node].is_none()).collect();
        for (key, tokens) in acknowledged.iter_mut().enumerate().filter(|_| !running.is_empty()) {
            let (node, token) = (running[random.below(running.len() as u64) as usize], format!("<{round:02}>"));
            // `N` makes an item of a miss, as RPUSH does.
            if story.ask(node, &format!("ms key{key} 4 MA N0\r\n{token}\r\n")) == "HD" {
                tokens.push(token);
            }
        }
    }
    folders
        .into_iter()
        .enumerate()
        .for_each(|(node, folder)| folder.into_iter().for_each(|it| story.world.start_from(node, it)));
    story.pause(5000);
    let broken = |(key, tokens): (usize, &Vec<String>)| {
        let value = story.ask(0, &format!("get key{key}\r\n"));
        let holds = !tokens.is_empty() && tokens.iter().all(|token| value.contains(token));
        let answer = story.ask(0, &format!("append key{key} 0 0 1\r\n.\r\n"));
        (!holds || answer != "STORED").then(|| format!("appends-stay: key{key} is {value:?} after {tokens:?}, then {answer}"))
    };
    acknowledged.iter().enumerate().filter_map(broken).collect()
}

/// Symptom: a ring said "settled" after a small node had joined, and a quarter of a kept database was gone. Cause: after three walks with refused
/// items, a transfer counted as delivered. Cure: the change is held.
#[test]
#[ignore = "slow"]
fn no_change_loses_a_kept_item() {
    hold(&seeds::sample(SEEDS_COUNT), |seed| run_change(seed, None));
}

#[test]
fn a_refused_transfer_that_counts_as_delivered_is_caught() {
    seeds::first_that_breaks("kept-stays", 0, |seed| !run_change(seed, Some(Mistake::RefusalsForgotten)).is_empty());
}

/// Fills a ring of two, restarts one node with a twentieth less memory, and crashes the other; the broken law.
fn refill_of_a_full_owner(mistake: Option<Mistake>) -> Option<String> {
    let mut plan = plan_of(vec![2; 2], 2, mistake);
    plan.memory_bytes = 8 << 20;
    let mut world = World::new(plan, 1);
    keep_all(&mut world);
    let (mut story, value) = (Story::of_world(world), "v".repeat(VALUE_BYTES));
    let keys = (0..).map(|number| format!("key{number}"));
    let keys: Vec<String> =
        keys.take_while(|key| story.ask(0, &format!("set {key} 0 0 {VALUE_BYTES}\r\n{value}\r\n")) == "STORED").collect();
    story.world.crash(1);
    story.world.plan.memory_bytes -= story.world.plan.memory_bytes / 20;
    story.world.restart(1);
    story.ask(1, "get key0\r\n");
    story.pause(5000);
    story.world.crash(0);
    lost_keys(&mut story, 1, &keys, "after the refill")
}

/// Symptom: a restarted node of a full ring never got its last items. Cause: they needed a little more memory than on their sender.
/// Cure: an owner takes an overdraft for replicas that it has missed.
#[test]
fn a_full_owner_gets_all_its_items_back() {
    assert_eq!(refill_of_a_full_owner(None), None);
    assert!(refill_of_a_full_owner(Some(Mistake::ReplayWithoutOverdraft)).is_some());
}

/// Symptom: one RPUSH while the owner restarted replaced a whole durable list. Cause: a stand-in executed it on its miss, and the later write won.
/// Cure: such a command needs a witness.
#[test]
#[ignore = "slow"]
fn no_loss_of_power_costs_an_append() {
    hold(&seeds::sample(SEEDS_COUNT), |seed| run_appends(seed, None));
}

#[test]
fn a_command_that_builds_on_a_false_miss_is_caught() {
    seeds::first_that_breaks("appends-stay", 0, |seed| !run_appends(seed, Some(Mistake::FalseMissTrusted)).is_empty());
}

/// The owner of a key stands still while the next node acknowledges `<set>`, and that node loses its power before the owner goes on.
/// Returns the owner's answer to an append, and the value when the other node is back.
fn append_after_a_standstill(nodes: usize, redundancy: usize, mistake: Option<Mistake>) -> (String, String) {
    let mut story = kept_nodes_with_logs(nodes, redundancy, mistake);
    let owner = story.world.owners_of("key")[0];
    assert_eq!(story.ask(owner, "set key 0 0 5\r\n<old>\r\n"), "STORED");
    story.pause(1000);
    story.world.nodes[owner].paused_until = story.world.now + 5000;
    let other = story.world.owners_of("key").get(1).copied().unwrap_or(1 - owner.min(1));
    assert_eq!(story.ask(other, "set key 0 0 5\r\n<set>\r\n"), "STORED");
    // The simulator tells even a paused node of a broken link, so the standstill must be long enough by then.
    story.pause(2000);
    let folder = story.world.cut_power(other);
    story.pause(6000);
    let answer = story.ask(owner, "append key 0 0 5\r\n<end>\r\n");
    story.world.start_from(other, folder);
    story.pause(3000);
    assert_eq!(story.ask(owner, "append key 0 0 1\r\n.\r\n"), "STORED");
    (answer, story.ask(owner, "get key\r\n").lines().nth(1).unwrap().into())
}

fn kept_nodes_with_logs(nodes: usize, redundancy: usize, mistake: Option<Mistake>) -> Story {
    let mut world = World::new(plan_of(vec![1; nodes], redundancy, mistake), 1);
    keep_all(&mut world);
    (0..nodes).for_each(|node| world.start_from(node, Folder::new(Syncing::Always, node as u64)));
    Story::of_world(world)
}

/// Symptom: an append replaced an acknowledged write of a kept key. Cause: an owner that had stood still trusted its copy, while the only node
/// with the newer one was down. Cure: it needs a witness anew.
#[test]
fn an_owner_that_has_stood_still_builds_on_no_copy_that_may_be_old() {
    for redundancy in [1, 2] {
        let (answer, value) = append_after_a_standstill(2, redundancy, None);
        assert!(answer.starts_with("SERVER_ERROR no node"), "{answer}");
        assert_eq!(value, "<set>.");
        assert_eq!(append_after_a_standstill(2, redundancy, Some(Mistake::StandstillTrusted)).1, "<old><end>.");
    }
    assert_eq!(append_after_a_standstill(3, 2, None), ("STORED".into(), "<set><end>.".into()), "the stand-in is a witness");
}

#[test]
fn a_standstill_refuses_nothing_if_the_other_owner_died_before_it_or_well_after() {
    for dies_before in [true, false] {
        let mut story = kept_nodes_with_logs(2, 2, None);
        assert_eq!(story.ask(0, "set key 0 0 1\r\n1\r\n"), "STORED");
        story.pause(1000);
        if dies_before {
            story.world.crash(1);
            assert_eq!(story.ask(0, "incr key 0\r\n"), "1");
        }
        story.pause(3000);
        story.world.nodes[0].paused_until = story.world.now + 5000;
        story.pause(8000);
        if !dies_before {
            story.world.crash(1);
        }
        story.pause(5000);
        assert_eq!(story.ask(0, "incr key 1\r\n"), "2", "{dies_before}");
    }
}

/// With one copy, the items of a node that leaves have nowhere else to go than to their next owner.
#[test]
fn a_leave_waits_for_a_next_owner_that_is_away() {
    let mut story = (0..).map(|seed| kept_ring(&mut Random(seed), None)).find(|story| {
        let plan = &story.world.plan;
        plan.nodes == 4 && plan.redundancy == 1
    });
    let story = story.as_mut().unwrap();
    let (mut tables, value) = (Tables::new(&mut story.world), "v".repeat(VALUE_BYTES));
    let keys: Vec<String> = (0..80).map(|number| format!("key{number}")).collect();
    keys.iter().for_each(|key| assert_eq!(story.ask(0, &format!("set {key} 0 0 {VALUE_BYTES}\r\n{value}\r\n")), "STORED"));
    story.world.nodes[3].paused_until = story.world.now + 20_000;
    tables.order(&mut story.world, 1, Order::Leave);
    assert!(!comes_to_rest(story, &mut tables, 15_000));
    assert!(tables.members(&story.world).contains(&1), "it has left with items that no other node has");
    assert!(comes_to_rest(story, &mut tables, 30_000) && !tables.members(&story.world).contains(&1));
    story.world.crash(1);
    assert_eq!(lost_keys(story, 0, &keys, "after the leave"), None);
}

/// Symptom: with one copy, a node left while a next owner was down, and that one came back from its disk with older values. Cause: only items that
/// may not be evicted held a leave. Cure: a disk on either side does too, and a cache waits a while for a node that may only have paused.
#[test]
fn a_cache_waits_with_its_leave_for_a_while_and_beside_a_disk_for_good() {
    for node_with_disk in [None, Some(1), Some(2)] {
        let mut story = Story::of_plan(plan_of(vec![1; 3], 1, None));
        node_with_disk.into_iter().for_each(|node| story.world.start_from(node, Folder::new(Syncing::Always, 1)));
        let (mut tables, value) = (Tables::new(&mut story.world), "v".repeat(VALUE_BYTES));
        let keys: Vec<String> = (0..40).map(|number| format!("key{number}")).collect();
        keys.iter().for_each(|key| assert_eq!(story.ask(0, &format!("set {key} 0 0 {VALUE_BYTES}\r\n{value}\r\n")), "STORED"));
        story.world.nodes[2].paused_until = story.world.now + 30_000;
        tables.order(&mut story.world, 1, Order::Leave);
        for (ms, is_member) in [(9000, true), (15_000, node_with_disk.is_some())] {
            comes_to_rest(&mut story, &mut tables, ms);
            assert_eq!(tables.members(&story.world).contains(&1), is_member, "{node_with_disk:?}");
        }
        assert!(comes_to_rest(&mut story, &mut tables, 30_000) && !tables.members(&story.world).contains(&1));
        if node_with_disk.is_some() {
            story.world.crash(1);
            assert_eq!(lost_keys(&mut story, 0, &keys, "after the leave"), None);
        }
    }
}
