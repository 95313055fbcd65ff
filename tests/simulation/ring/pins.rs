//! Pins come, change and go while clients work, with and without faults.
//!
//! `pins-kept`: all nodes compute the same owners, and these are the pin's; a pin serves only when its nodes have the items; under `only`, no
//! other node ever stores them.
//!
//! Lives here: that law and its planted mistakes. Not here: tables and faults (`ring`), the laws of clients (`laws`).

use std::collections::BTreeSet;

use pbcache::cluster::Mistake;
use pbcache::key::{partition_of_hash, routing_hash};
use pbcache::membership::pins::{Rule, Scope};
use pbcache::placement::Holders;

use super::super::clients::Clients;
use super::super::laws::copy_at;
use super::super::stories::{Story, plan_of};
use super::super::world::{World, id};
use super::super::{conclude, plan, seeds, settle};
use super::{FAULTS, ROLES, Tables, begin_change, end_changes, fault, growing, hold, start_clients};

const SEEDS_COUNT: usize = 60;
/// The partitions that are pinned; a quarter of the ring never is.
pub(super) const RANGES: [(u16, u16); 2] = [(0, 2047), (2048, 3071)];

/// The nodes of a pin, and whether it has `only`.
pub(super) type Set = Option<(Vec<usize>, bool)>;

pub(super) fn ask(world: &mut World, tables: &mut Tables, (first, last): (u16, u16), set: &Set) -> usize {
    let node = world.members[world.random.below(world.members.len() as u64) as usize];
    let holders = if world.random.below(3) == 0 { Holders::Ordered } else { Holders::Ranked };
    let rule = set.as_ref().map(|(nodes, is_only)| Rule::new(holders(nodes.iter().map(|&node| id(node)).collect()), *is_only));
    tables.tables[node].ask_pin(Scope::Partitions(first, last), rule, world.clock(node).unix_ms).unwrap();
    tables.tell(world, node);
    node
}

/// Under `only` there are enough nodes for all copies: else a crash loses what the other laws want kept.
pub(super) fn draw(world: &mut World) -> Set {
    let (is_only, mut nodes) = (world.random.below(2) == 0, world.members.clone());
    let count = if is_only { world.plan.redundancy } else { 1 } + world.random.below(2) as usize;
    while nodes.len() > count {
        nodes.swap_remove(world.random.below(nodes.len() as u64) as usize);
    }
    Some((nodes, is_only))
}

fn is_in(world: &World, key: &str, (first, last): (u16, u16)) -> bool {
    (first.into()..=last.into()).contains(&partition_of_hash(routing_hash(key.as_bytes()), world.plan.buckets))
}

/// `pins-kept` for a pin whose change has ended and whose former owners have let go. Only versions above `since` count: a late
/// copy of an old write may reach a former owner, which keeps it until all owners can be reached.
fn check(world: &mut World, clients: &Clients, range: (u16, u16), set: &Set, since: u64) -> Option<String> {
    let (nodes, is_only) = set.as_ref()?;
    let keys: BTreeSet<&String> = clients.history.iter().map(|record| &record.key).collect();
    let keys: Vec<&String> = keys.into_iter().filter(|key| is_in(world, key, range)).collect();
    let members: Vec<usize> = nodes.iter().copied().filter(|node| world.members.contains(node)).collect();
    for key in keys {
        let owners = world.owners_of(key);
        if !owners.iter().take(members.len()).all(|owner| members.contains(owner)) {
            return Some(format!("pins-kept: {key} is pinned to {nodes:?}, and owned by {owners:?}"));
        }
        let mut outsiders = (0..world.nodes.len()).filter(|node| *is_only && !nodes.contains(node));
        if let Some(node) = outsiders.find(|&node| {
            world.nodes[node].alive && copy_at(world, node, key).is_some_and(|copy| !copy.tombstone && copy.version > since)
        }) {
            return Some(format!("pins-kept: {key} is only for {nodes:?}, and {node} has it"));
        }
    }
    None
}

/// Two pins, then other changes of them and of the ring; odd seeds have a fault in each. What is broken.
fn run(seed: u64) -> Vec<String> {
    let (mut plan, evicts) = plan(seed);
    growing(&mut plan);
    plan.unowned_kept_ms = 0;
    let mut world = World::new(plan, seed);
    let (world, is_calm) = (&mut world, seed.is_multiple_of(2));
    let (mut tables, mut clients) = (Tables::new(world), start_clients(world, evicts));
    let (mut sets, mut broken): ([Set; 2], _) = ([None, None], Vec::new());
    for round in 1..=4 {
        settle(world, &mut clients, &mut broken);
        let cores = world.members.iter().flat_map(|&node| &world.nodes[node].cores);
        let since = cores.map(|core| core.engine.clock().bits()).max().unwrap_or(0);
        let calm = is_calm.then_some(round);
        (clients.steady, clients.sound, clients.calm) = (is_calm, calm, calm);
        let (changed, kept) = (round as usize % 2, (round as usize + 1) % 2);
        sets[changed] = if round > 2 && world.random.below(2) == 0 { None } else { draw(world) };
        let driver = ask(world, &mut tables, RANGES[changed], &sets[changed]);
        // No node leaves a set that has `only`.
        let is_open = sets.iter().flatten().all(|(_, is_only)| !is_only) && round <= 2;
        let changes: Vec<_> = is_open.then(|| begin_change(world, &mut tables)).into_iter().collect();
        if round == 4 && world.nodes.len() < world.plan.nodes + world.plan.spare {
            tables.join(world);
        }
        if !is_calm {
            // An order dies with the one node that knows of it: it has 50 ms to reach the others.
            let (place, moment) = (seed as usize / 2 + 7 * round as usize, world.now + world.random.below(600).max(50));
            tables.advance(world, &mut clients, moment);
            fault(world, &mut clients, &mut tables, (ROLES[place % 3], FAULTS[place / 3 % 5]), driver);
            // A node that has just left owns nothing, and is among `members` until the round ends.
            if !changes.iter().any(|change| change.is_leave) {
                broken.extend(check(world, &clients, RANGES[kept], &sets[kept], since));
            }
        }
        broken.extend(end_changes(world, &mut clients, &mut tables, &changes));
        let cores = world.members.iter().flat_map(|&node| &world.nodes[node].cores);
        if cores.map(|core| core.cluster.as_ref().unwrap().view.id().0).collect::<BTreeSet<_>>().len() > 1 {
            broken.push("pins-kept: the views of equal tables differ".into());
        }
        clients.calm = None;
        if !broken.is_empty() {
            return broken;
        }
    }
    broken.extend(conclude(world, &mut clients, evicts));
    broken.extend((0..2).filter_map(|pin| check(world, &clients, RANGES[pin], &sets[pin], 0)));
    broken
}

/// Symptom: a node kept items for good that it had ceased to own. Cause: the walk that drops them had to leave those with a request under way,
/// and its last slice forgot their partitions. Cure: they are kept for the next walk.
#[test]
#[ignore = "slow"]
fn an_item_in_use_is_dropped_by_a_later_walk() {
    assert_eq!(run(200_035), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn pins_are_kept_and_the_other_laws_hold() {
    hold(&seeds::sample(SEEDS_COUNT), run);
}

/// Symptom: items were lost in the second of two changes. Cause: one owner had skipped the view between them, so each of the two took the other
/// for the first owner, who brings them. Cure: a core that is behind also sends what is its share in the present layout.
#[test]
#[ignore = "slow"]
fn owners_that_go_by_different_layouts_do_not_leave_an_item_to_each_other() {
    assert_eq!(run(31_000_103), [""; 0]);
}

/// Symptom: with one replica, items were lost although their node had only paused. Cause: it had been brought them by a change that ended
/// during its pause, and so did the next one. It never saw itself as their owner, and left them to the former one. Cure: a core counts
/// the target of its last view as a layout that may have served.
#[test]
#[ignore = "slow"]
fn a_node_that_has_skipped_the_view_in_which_it_owned_an_item_brings_it() {
    assert_eq!(run(12_025_595), [""; 0]);
}

/// Three nodes with one copy of each of 300 items; the whole ring is being pinned to node 2 alone.
fn pinning_all(mistake: Option<Mistake>) -> (Story, Tables) {
    let mut plan = plan_of(vec![1; 3], 1, mistake);
    plan.handoff_rate = 200;
    let mut story = Story::of_plan(plan);
    let mut tables = Tables::new(&mut story.world);
    (0..300).for_each(|number| assert_eq!(story.ask(0, &format!("set k{number} 0 0 1\r\nv\r\n")), "STORED"));
    ask(&mut story.world, &mut tables, (0, 4095), &Some((vec![2], true)));
    (story, tables)
}

fn go_on_until(story: &mut Story, tables: &mut Tables, has_come: impl Fn(&World, &Tables) -> bool) {
    while !has_come(&story.world, tables) {
        assert!(story.world.now < super::CHANGE_MS_MAX, "it does not come");
        story.world.stir();
        story.pause(10);
        tables.step(&mut story.world);
    }
}

#[test]
fn a_pin_serves_when_its_nodes_have_the_items() {
    let lacking = |mistake| {
        let (mut story, mut tables) = pinning_all(mistake);
        go_on_until(&mut story, &mut tables, |world, _| (0..20).all(|number| world.owners_of(&format!("k{number}")) == [2]));
        (0..300).filter(|number| story.value_at(2, &format!("k{number}")).is_none()).count()
    };
    assert_eq!(lacking(None), 0, "pins-kept");
    assert_ne!(lacking(Some(Mistake::PinsAtOnce)), 0, "a pin that serves at once is not caught");
}

#[test]
fn nobody_stands_in_for_the_only_nodes_of_a_pin() {
    let after_crash = |mistake| {
        let (mut story, mut tables) = pinning_all(mistake);
        go_on_until(&mut story, &mut tables, |world, tables| tables.are_at_rest(world) && world.is_settled());
        story.world.crash(2);
        story.ask(0, "get new\r\n");
        let asked_at = story.world.now;
        let answer = story.ask(0, "set new 0 0 1\r\nv\r\n");
        assert!(story.world.now < asked_at + 1000, "a request waits for a node that is known to be away");
        (answer.starts_with("SERVER_ERROR"), [0, 1].iter().any(|&node| story.value_at(node, "new").is_some()))
    };
    assert_eq!(after_crash(None), (true, false), "pins-kept");
    assert_eq!(after_crash(Some(Mistake::OutsiderStandsIn)), (false, true), "a stand-in is not caught");
}
