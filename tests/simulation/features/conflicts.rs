//! The law `conflict-seen`: every key that both sides of a split have written is named by some node, a key that one side has written
//! is not, and a ring without splits names none.
//!
//! Lives here: runs by seed, their planted mistakes, and the story of `--conflicts reload`. Not here: machinery (`world`).

use std::collections::BTreeSet;
use std::sync::Arc;

use pbcache::cluster::{Conflicts, Mistake};

use crate::redis::typed;
use crate::stories::{Story, plan_of};
use crate::world::{Plan, World};
use crate::{Random, seeds};

const KEYS_COUNT: u64 = 30;
const ONE_SIDED_COUNT: u64 = 6;
const SEEDS_COUNT: usize = 40;
/// Two nodes give versions with the same lowest bits, and one took the version of the other for its own write.
const SAME_BITS_SEEDS: [u64; 2] = [1095, 1130];

/// A ring in which keys are written at random nodes.
struct Writers {
    world: World,
    reports: Vec<Arc<Conflicts>>,
    /// The key and node of each request, by its number.
    asked: Vec<(u64, usize)>,
}

impl Writers {
    fn begin(seed: u64, mistake: Option<Mistake>) -> Self {
        let mut random = Random(seed);
        let cores: Vec<u16> = (0..3 + random.below(3)).map(|_| 1 + random.below(2) as u16).collect();
        let skew_ms = cores.iter().map(|_| random.below(seed % 2 * 10_000 + 1) as i64).collect();
        let mut world = World::new(Plan { skew_ms, ..plan_of(cores, 1 + random.below(3) as usize, mistake) }, seed);
        let reports = (0..world.nodes.len()).map(|node| report_of(&mut world, node)).collect();
        let mut writers = Self { world, reports, asked: Vec::new() };
        writers.write(500, 10);
        writers
    }

    /// Writes for a while, with pauses of about `pause_ms`. Gives key and node of the writes that began and were acknowledged meanwhile.
    fn write(&mut self, ms: u64, pause_ms: u64) -> Vec<(u64, usize)> {
        self.write_some(ms, pause_ms, |_, _| true)
    }

    /// The same with the keys that `may_write` allows at a node.
    fn write_some(&mut self, ms: u64, pause_ms: u64, may_write: impl Fn(u64, usize) -> bool) -> Vec<(u64, usize)> {
        let (world, first, mut written) = (&mut self.world, self.asked.len(), Vec::new());
        let end = world.now + ms;
        while world.now < end {
            let (key, node) = (world.random.below(KEYS_COUNT), world.random.below(world.nodes.len() as u64) as usize);
            let words: &[&str] = if key % 3 == 0 { &["HSET", &name_of(key), "f", "v"] } else { &["SET", &name_of(key), "v"] };
            if may_write(key, node) && world.nodes[node].alive && world.nodes[node].paused_until <= world.now {
                world.request(node, 0, (node, 0), self.asked.len() as u32, typed::words(words).as_bytes());
                self.asked.push((key, node));
            }
            let next = end.min(world.now + 1 + world.random.below(2 * pause_ms));
            while world.step(next) {
                let acknowledged = world.answers.drain(..).filter(|(_, _, answer)| !answer.starts_with(b"-"));
                let numbers = acknowledged.map(|(_, number, _)| number as usize).filter(|number| *number >= first);
                written.extend(numbers.map(|number| self.asked[number]));
            }
        }
        written
    }

    fn named(&self) -> BTreeSet<String> {
        self.reports.iter().flat_map(|report| report.names()).map(|name| String::from_utf8_lossy(&name).into()).collect()
    }
}

fn name_of(key: u64) -> String {
    format!("k{key}")
}

pub(super) fn report_of(world: &mut World, node: usize) -> Arc<Conflicts> {
    let report = Arc::<Conflicts>::default();
    world.nodes[node].cores.iter_mut().for_each(|core| core.cluster.as_mut().unwrap().share_conflicts(report.clone()));
    report
}

pub(super) fn cut(world: &mut World, is_left: impl Fn(usize) -> bool) {
    for (from, row) in world.cut.iter_mut().enumerate() {
        row.iter_mut().enumerate().for_each(|(to, is_cut)| *is_cut = is_left(from) != is_left(to));
    }
}

/// The keys that both sides have written and that no node names, and those that one side has written and that are named. Writes go on while
/// the split heals.
fn misjudged(seed: u64, mistake: Option<Mistake>) -> (Vec<String>, Vec<String>) {
    let mut writers = Writers::begin(seed, mistake);
    let left_count = 1 + writers.world.random.below(writers.world.nodes.len() as u64 - 1) as usize;
    // The first keys belong to one side. They rest around the beginning and the end of the split, when either side may coordinate them.
    let is_shared = |key: u64, _| key >= ONE_SIDED_COUNT;
    writers.write_some(300, 10, is_shared);
    cut(&mut writers.world, |node| node < left_count);
    let mut written =
        writers.write_some(3000, 30, |key, node| is_shared(key, node) || key.is_multiple_of(2) == (node < left_count));
    written.extend(writers.write_some(1000, 30, is_shared));
    cut(&mut writers.world, |_| true);
    writers.write_some(4000, 60, is_shared);
    let has = |key: u64, is_left: bool| written.iter().any(|&(other, node)| other == key && (node < left_count) == is_left);
    let conflicts: Vec<u64> = (0..KEYS_COUNT).filter(|&key| has(key, true) && has(key, false)).collect();
    assert!(writers.world.broken.is_empty(), "seed {seed}: {:?}", writers.world.broken);
    let named = writers.named();
    let unseen = conflicts.into_iter().map(name_of).filter(|name| !named.contains(name));
    (unseen.collect(), (0..ONE_SIDED_COUNT).map(name_of).filter(|name| named.contains(name)).collect())
}

/// The keys that are named though nodes have only stood still or died, one at a time. In half of the runs, a node that goes on
/// finds its links broken.
fn false_alarms(seed: u64, mistake: Option<Mistake>) -> BTreeSet<String> {
    let (mut writers, are_links_lost) = (Writers::begin(seed, mistake), seed % 4 >= 2);
    for round in 0..3 {
        let world = &mut writers.world;
        let (node, ms) = (world.random.below(world.nodes.len() as u64) as usize, 700 + world.random.below(1500));
        if round == 1 {
            world.crash(node);
            writers.write(ms, 10);
            writers.world.restart(node);
            writers.reports.push(report_of(&mut writers.world, node));
        } else {
            world.nodes[node].paused_until = world.now + ms;
            writers.write(ms, 10);
            (0..writers.world.nodes.len()).filter(|_| are_links_lost).for_each(|other| writers.world.break_links(node, other));
        }
        writers.write(2500, 20);
    }
    writers.named()
}

#[test]
#[ignore = "slow"]
fn a_key_is_named_if_both_sides_have_written_it_and_not_if_one_has() {
    let runs = seeds::sample(SEEDS_COUNT).into_iter().chain(SAME_BITS_SEEDS).map(|seed| (seed, misjudged(seed, None)));
    let failures: Vec<_> = runs.filter(|(_, (unseen, unfounded))| !unseen.is_empty() || !unfounded.is_empty()).collect();
    assert!(failures.is_empty(), "conflict-seen: seeds, the keys that no node names, and those named in error: {failures:?}");
}

/// Symptom: `RECORD DEL` in a split removed the other side's writes, and no node named them. Cause: only writes of one key were compared.
/// Cure: `features::conflicts::records`.
#[test]
fn a_write_is_named_if_the_other_side_has_deleted_its_record() {
    for seed in 0..4 {
        let mut world = World::new(plan_of(vec![1, 2], 2, None), seed);
        let reports = (0..2).map(|node| report_of(&mut world, node)).collect();
        let mut writers = Writers { world, reports, asked: Vec::new() };
        let say = |world: &mut World, node: usize, command: &str, records: std::ops::Range<u32>, ms: u64| {
            for record in records {
                let command = command.replace('#', &record.to_string());
                world.request(node, 0, (node, 0), 0, typed::words(&command.split(' ').collect::<Vec<_>>()).as_bytes());
                while world.answers.is_empty() {
                    world.step(world.now + 10);
                }
                assert_eq!(world.answers.remove(0).2, b"+OK\r\n", "{command}");
            }
            let end = world.now + ms;
            while world.step(end) {}
            world.now = end;
        };
        let world = &mut writers.world;
        say(world, 0, "SET {R#}:k 0", 0..12, 1000);
        say(world, 0, "SET other# 0", 0..12, 0);
        cut(world, |node| node == 0);
        say(world, 0, "SET {R#}:k 1", 0..8, 0);
        say(world, 1, "RECORD DEL R#", 0..12, 500);
        cut(world, |_| true);
        say(world, 0, "SET other# 1", 0..12, 5000);
        assert_eq!(writers.named(), (0..8).map(|record| format!("{{R{record}}}:k")).collect(), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_ring_without_splits_names_no_key() {
    let runs = seeds::sample(SEEDS_COUNT).into_iter().map(|seed| (seed, false_alarms(seed, None)));
    let failures: Vec<_> = runs.filter(|(_, named)| !named.is_empty()).collect();
    assert!(failures.is_empty(), "conflict-seen: seeds and the keys that are named: {failures:?}");
}

#[test]
fn an_absence_that_begins_anew_and_a_standstill_that_is_taken_for_a_split_are_caught() {
    seeds::first_that_breaks("conflict-seen", 0, |seed| !misjudged(seed, Some(Mistake::AbsenceRenewed)).0.is_empty());
    seeds::first_that_breaks("conflict-seen", 18, |seed| !false_alarms(seed, Some(Mistake::StandstillIgnored)).is_empty());
}

#[test]
fn reload_deletes_a_key_that_both_sides_wrote_unless_it_was_written_again() {
    let mut story = Story::of_nodes(2, 2, None);
    (0..2).for_each(|node| report_of(&mut story.world, node).configure(vec![0], false));
    let say = |story: &mut Story, node, words: &str| story.ask(node, &typed::words(&words.split(' ').collect::<Vec<_>>()));
    say(&mut story, 0, "SET gone old");
    cut(&mut story.world, |node| node == 0);
    for (node, words) in [(1, "DEL gone"), (0, "SET gone new"), (0, "SET left 0"), (1, "SET right 1")] {
        // The first write of each side ends with the link that it waits for.
        (0..2).for_each(|_| _ = say(&mut story, node, words));
    }
    for node in [0, 1] {
        ["SET both x", "HSET hash f x", "SET again x"].iter().for_each(|words| _ = say(&mut story, node, words));
    }
    cut(&mut story.world, |_| true);
    story.world.stir();
    while story.value_at(0, "right").is_none() && story.value_at(1, "left").is_none() {
        assert!(story.world.now < 30_000, "the split does not heal");
        story.pause(1);
    }
    assert_eq!(say(&mut story, 0, "SET again later"), "+OK");
    story.pause(5000);
    for node in [0, 1] {
        let values = ["both", "hash", "gone", "left", "right", "again"].map(|key| story.value_at(node, key));
        assert_eq!(values.each_ref().map(Option::as_deref), [None, None, None, Some("0"), Some("1"), Some("later")]);
    }
}
