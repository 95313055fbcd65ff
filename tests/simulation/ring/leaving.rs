//! A node leaves while one of the next owners is out of its reach.
//!
//! Symptom: that owner served old values or none, though another owner had the right ones (seed 31028115). Cause: the leave does not wait
//! for an unreachable node, and the leaver took its share and its hints along. Cure: that node asks the other owners again.
//!
//! Lives here: this story, at every phase of the leave. Not here: random faults (`mod`).

use std::collections::BTreeSet;

use pbcache::cluster::Mistake;
use pbcache::membership::driver::Order;
use pbcache::membership::table::Table;

use super::Tables;
use super::room::comes_to_rest;
use crate::stories::{Story, plan_of};
use crate::world::{World, id};

const LEAVER: usize = 1;
const RECEIVER: usize = 0;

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
    let others = match outage {
        Outage::Cut => LEAVER..LEAVER + 1,
        Outage::Split => 1..4,
        Outage::Paused => 0..0,
    };
    others.for_each(|other| (story.world.cut[other][RECEIVER], story.world.cut[RECEIVER][other]) = (true, true));
    if matches!(outage, Outage::Paused) {
        story.world.nodes[RECEIVER].paused_until = story.world.now + 20_000;
    }
    set_all(&mut story.world, &mut tables, rewritten, "new");
    pass(&mut story.world, &mut tables, 12_000);
    if !tables.serves(LEAVER) {
        story.world.crash(LEAVER);
        // A cut only delays bytes, but these have no sender any more.
        story.world.connections.iter_mut().for_each(|connection| connection.lost |= connection.from.0 == LEAVER);
    }
    story.world.cut.iter_mut().for_each(|row| row.fill(false));
    assert!(comes_to_rest(&mut story, &mut tables, 60_000));
    pass(&mut story.world, &mut tables, 20_000);
    story.world.members = tables.members(&story.world);
    let lacks = |key: &String| {
        let owners = story.world.owners_of(key);
        owners.into_iter().filter(|&owner| story.value_at(owner, key).as_deref() != Some("new")).count()
    };
    keys.iter().map(lacks).sum()
}

#[test]
fn an_owner_that_a_leaver_cannot_reach_gets_its_items_from_the_others() {
    for outage in OUTAGES {
        let sum = |mistake| (0..400).step_by(80).map(|ms| lacking_count(outage, Begin::AfterMs(ms), mistake)).sum::<usize>();
        assert!(sum(None) == 0 && sum(Some(Mistake::LeaverTrusted)) > 0, "{outage:?}");
    }
}

#[test]
fn the_last_writes_of_a_leaver_reach_an_owner_that_it_cannot_reach() {
    let sum = |mistake| OUTAGES.map(|outage| lacking_count(outage, Begin::WhenAllIsMoved, mistake)).iter().sum::<usize>();
    let mistakes = [None, Some(Mistake::LeaverCommits), Some(Mistake::SecondCopyIgnored)];
    assert_eq!(mistakes.map(|mistake| sum(mistake).min(1)), [0, 1, 1]);
}
