//! A node leaves while one of the next owners is out of its reach.
//!
//! Symptom: that owner served old values or none, though another owner had the right ones (seed 31028115). Cause: the leave does not wait
//! for an unreachable node, and the leaver took its share and its hints along. Cure: that node asks the other owners again.
//!
//! Lives here: this story at every phase of the leave, and runs by seed. Not here: faults that end before the leaver stops (`mod`).

use std::collections::BTreeSet;

use pbcache::cluster::{Ack, Mistake};
use pbcache::limits::UNOWNED_KEPT_MS;
use pbcache::membership::driver::Order;
use pbcache::membership::table::Table;

use super::room::comes_to_rest;
use super::{Tables, hold, start_clients};
use crate::stories::{Story, plan_of};
use crate::world::{Plan, World, id};
use crate::{conclude, laws, plan, seeds, settle};

/// Seeds of a whole run.
const SEEDS_COUNT: usize = 100;
const LEAVER: usize = 1;
const RECEIVER: usize = 0;
/// The leave ends within this time of an outage.
const OUTAGE_MS: u64 = 7000;

#[derive(Clone, Copy, Debug)]
enum Outage {
    /// Between the leaver and the receiver alone.
    Cut,
    /// Between the receiver and all others.
    Split,
    Paused,
}

const OUTAGES: [Outage; 3] = [Outage::Cut, Outage::Split, Outage::Paused];

/// The beginning of the outage.
#[derive(Clone, Copy)]
enum Begin {
    /// So long after the order.
    AfterMs(u64),
    WhenAllIsMoved,
}

/// Lets time pass, and returns the answers by their requests' numbers.
fn pass(world: &mut World, tables: &mut Tables, ms: u64) -> Vec<(u32, Vec<u8>)> {
    let mut answers = Vec::new();
    for _ in 0..ms / 10 {
        let end = world.now + 10;
        while world.step(end) {
            answers.extend(world.answers.drain(..).map(|(_, number, bytes)| (number, bytes)));
        }
        tables.step(world);
    }
    answers
}

/// Writes through the leaver, and repeats the writes that fail.
fn set_all(world: &mut World, tables: &mut Tables, keys: &[String], value: &str) {
    let mut unstored: BTreeSet<u32> = (0..keys.len() as u32).collect();
    for client in 0..5 {
        for &number in &unstored {
            let text = format!("set {} 0 0 3\r\n{value}\r\n", keys[number as usize]);
            world.request(LEAVER, 0, (100 * client + number as usize, 0), number, text.as_bytes());
        }
        let mut awaited_count = unstored.len();
        let end = world.now + 8000;
        while awaited_count > 0 {
            assert!(world.now < end, "a write is not answered");
            for (number, answer) in pass(world, tables, 10) {
                awaited_count -= 1;
                unstored.retain(|&other| other != number || answer != b"STORED\r\n");
            }
        }
    }
    assert!(unstored.is_empty());
}

fn begin_outage(world: &mut World, outage: Outage) {
    let others = match outage {
        Outage::Cut => LEAVER..LEAVER + 1,
        Outage::Split => LEAVER..world.nodes.len(),
        Outage::Paused => return world.nodes[RECEIVER].paused_until = world.now + 2 * OUTAGE_MS,
    };
    others.for_each(|other| (world.cut[other][RECEIVER], world.cut[RECEIVER][other]) = (true, true));
}

/// Stops the leaver, and heals the network.
fn end_outage(world: &mut World, tables: &Tables) {
    assert!(!tables.serves(LEAVER), "the leave has not ended");
    world.crash(LEAVER);
    world.members.retain(|&member| member != LEAVER);
    lose_bytes_of_leaver(world);
    world.cut.iter_mut().for_each(|row| row.fill(false));
}

/// A simulated cut only delays bytes, while a real connection times out.
fn lose_bytes_of_leaver(world: &mut World) {
    world.connections.iter_mut().for_each(|connection| connection.lost |= connection.from.0 == LEAVER);
}

/// Brings a leave to the moment before its end.
fn move_all(story: &mut Story, tables: &mut Tables) {
    let is_moving = |table: &Table| table.get(id(LEAVER).as_str()).is_some_and(|record| record.is_moving);
    while !tables.tables.iter().all(is_moving) || !tables.hearings.is_empty() {
        assert!(story.world.now < 5000, "the leave does not begin");
        pass(&mut story.world, tables, 10);
    }
    story.pause(1000);
}

/// The copies that owners lack in the end.
fn lacking_count(outage: Outage, begin: Begin, mistake: Option<Mistake>) -> usize {
    let mut story = Story::of_plan(plan_of(vec![1, 2, 1, 1], 2, mistake));
    let mut tables = Tables::new(&mut story.world);
    let keys: Vec<String> = (0..80).map(|number| format!("k{number}")).collect();
    let (rewritten, unchanged) = keys.split_at(40);
    set_all(&mut story.world, &mut tables, rewritten, "old");
    set_all(&mut story.world, &mut tables, unchanged, "new");
    tables.order(&mut story.world, LEAVER, Order::Leave);
    match begin {
        Begin::AfterMs(ms) => _ = pass(&mut story.world, &mut tables, ms),
        Begin::WhenAllIsMoved => move_all(&mut story, &mut tables),
    }
    begin_outage(&mut story.world, outage);
    set_all(&mut story.world, &mut tables, rewritten, "new");
    pass(&mut story.world, &mut tables, OUTAGE_MS);
    end_outage(&mut story.world, &tables);
    assert!(comes_to_rest(&mut story, &mut tables, 60_000));
    pass(&mut story.world, &mut tables, 20_000);
    let lacks = |key: &String| {
        let owners = story.world.owners_of(key);
        owners.into_iter().filter(|&owner| story.value_at(owner, key).as_deref() != Some("new")).count()
    };
    keys.iter().map(lacks).sum()
}

#[test]
#[ignore = "slow"]
fn an_owner_that_a_leaver_cannot_reach_gets_its_items_from_the_others() {
    let sum =
        |outage, mistake| (0..400).step_by(80).map(|ms| lacking_count(outage, Begin::AfterMs(ms), mistake)).sum::<usize>();
    assert_eq!(OUTAGES.map(|outage| sum(outage, None)), [0; 3]);
    assert!(sum(Outage::Cut, Some(Mistake::LeaverTrusted)) > 0);
}

#[test]
fn the_last_writes_of_a_leaver_reach_an_owner_that_it_cannot_reach() {
    let sum = |mistake| OUTAGES.map(|outage| lacking_count(outage, Begin::WhenAllIsMoved, mistake)).iter().sum::<usize>();
    assert_eq!([None, Some(Mistake::LeaverCommits)].map(|mistake| sum(mistake).min(1)), [0, 1]);
}

/// Symptom: an overwritten value came back (seed 33012165). Cause: the newer one had expired without a tombstone, because the ring had
/// settled without the leaver, which then sent its copy. Cure: a leaver stops sending before the others may settle.
#[test]
fn a_node_that_left_long_ago_brings_no_old_value_back() {
    let returned_count = |mistake| {
        let mut story = Story::of_plan(Plan { unowned_kept_ms: UNOWNED_KEPT_MS, ..plan_of(vec![1; 4], 2, mistake) });
        let mut tables = Tables::new(&mut story.world);
        let keys: Vec<String> = (0..40).map(|number| format!("k{number}")).collect();
        let pass_busily = |world: &mut World, tables: &mut Tables, ms: u64| {
            for _ in 0..ms / 100 {
                world.stir();
                pass(world, tables, 100);
            }
        };
        begin_outage(&mut story.world, Outage::Cut);
        set_all(&mut story.world, &mut tables, &keys, "old");
        tables.order(&mut story.world, LEAVER, Order::Leave);
        pass_busily(&mut story.world, &mut tables, UNOWNED_KEPT_MS + 2 * OUTAGE_MS);
        keys.iter().for_each(|key| assert_eq!(story.ask(RECEIVER, &format!("set {key} 0 5 3\r\nnew\r\n")), "STORED"));
        pass_busily(&mut story.world, &mut tables, OUTAGE_MS);
        lose_bytes_of_leaver(&mut story.world);
        story.world.cut.iter_mut().for_each(|row| row.fill(false));
        pass_busily(&mut story.world, &mut tables, 2 * OUTAGE_MS);
        keys.iter().filter(|key| story.value_at(RECEIVER, key).is_some()).count()
    };
    assert_eq!([None, Some(Mistake::LeaverSendsOn)].map(|mistake| returned_count(mistake).min(1)), [0, 1]);
}

/// The broken laws of a ring whose clients work through such a leave.
fn run(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    let (mut plan, evicts) = (seed..).step_by(1 << 32).map(plan).find(|(plan, _)| plan.nodes > 2).unwrap();
    (plan.redundancy, plan.ack, plan.mistake) = (plan.redundancy.max(2), Ack::Live, mistake);
    // Anti-entropy would bring the missing items too, but late.
    plan.repair_ms = 0;
    // As in the product, the others do not settle while a leaver may still send.
    plan.unowned_kept_ms = OUTAGE_MS + 1000;
    let mut world = World::new(plan, seed);
    let mut tables = Tables::new(&mut world);
    let mut clients = start_clients(&mut world, evicts);
    let mut broken = Vec::new();
    settle(&mut world, &mut clients, &mut broken);
    (clients.steady, clients.sound, clients.calm) = (false, None, None);
    let end = world.now + 500;
    tables.advance(&mut world, &mut clients, end);
    tables.order(&mut world, LEAVER, Order::Leave);
    let end = world.now + world.random.below(500);
    tables.advance(&mut world, &mut clients, end);
    begin_outage(&mut world, OUTAGES[seed as usize % OUTAGES.len()]);
    tables.advance(&mut world, &mut clients, end + 1500);
    // Later requests would repair the keys that they meet, and so would the reads of `conclude`.
    clients.stopped = true;
    tables.advance(&mut world, &mut clients, end + OUTAGE_MS);
    end_outage(&mut world, &tables);
    assert!(tables.wait(&mut world, &mut clients), "the receiver does not hear of the leave");
    settle(&mut world, &mut clients, &mut broken);
    tables.advance(&mut world, &mut clients, end + 5 * OUTAGE_MS);
    broken.extend(laws::check(&mut world, &clients, evicts));
    broken.extend(conclude(&mut world, &mut clients, evicts));
    broken
}

#[test]
#[ignore = "slow"]
fn the_laws_hold_if_a_leaver_stops_during_an_outage() {
    hold(&seeds::fresh(SEEDS_COUNT), |seed| run(seed, None));
}

#[test]
fn a_share_that_left_with_its_leaver_is_caught() {
    let is_lacking = |sentence: &String| sentence.starts_with("owners-agree");
    seeds::first_that_breaks("owners-agree", 33, |seed| run(seed, Some(Mistake::LeaverTrusted)).iter().any(is_lacking));
}

/// Symptom: an owner lacked the leaver's share. Cause: it never saw the view of the leave, so it did not ask, and another owner had
/// begun its transfer while the leaver was still a source. Cure: that owner sends the share unasked.
#[test]
fn an_owner_that_skips_the_view_of_a_leave_gets_the_share_too() {
    let seed =
        seeds::first_that_breaks("owners-agree", 32_008_441, |seed| !run(seed, Some(Mistake::LeaverUnreplaced)).is_empty());
    assert_eq!(run(seed, None), [""; 0]);
}
