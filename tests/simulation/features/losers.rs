//! The law `loser-kept`: with `--conflicts keep`, every member that one side of a split has added to a set that both sides wrote is in the
//! winner or in a loser, whichever node is asked; and after the resolution, all members are in the set and no node holds a loser.
//!
//! Lives here: runs by seed, their planted mistakes, and stories of deletes and bounds. Not here: detection (`conflicts`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pbcache::cluster::{Conflicts, Mistake};
use pbcache::key::Key;

use super::conflicts::{cut, report_of};
use crate::redis::typed;
use crate::stories::{Story, plan_of};
use crate::world::flash::FlashFile;
use crate::world::{Plan, World};
use crate::{Random, seeds};

const KEYS_COUNT: u64 = 24;
const SEEDS_COUNT: usize = 30;

struct Ring {
    story: Story,
    reports: Vec<Arc<Conflicts>>,
    /// The writes so far, by their numbers, which are also their members.
    writes: Vec<Write>,
}

#[derive(Clone, Copy)]
struct Write {
    key: u64,
    node: usize,
    is_acknowledged: bool,
}

impl Ring {
    fn new(plan: Plan, seed: u64) -> Self {
        Self::with_flash(plan, seed, false)
    }

    /// With `has_flash`, all values are cold before each command.
    fn with_flash(plan: Plan, seed: u64, has_flash: bool) -> Self {
        let mut world = World::new(plan, seed);
        for node in (0..world.nodes.len()).filter(|_| has_flash) {
            world.outfit.flash.insert(node, FlashFile::eager());
            world.furnish(node);
        }
        let reports: Vec<_> = (0..world.nodes.len()).map(|node| report_of(&mut world, node)).collect();
        reports.iter().for_each(|report| report.keep(vec![0]));
        Self { story: Story::of_world(world), reports, writes: Vec::new() }
    }

    /// The texts and numbers of an answer.
    fn say(&mut self, node: usize, command: &str) -> Vec<String> {
        let answer = self.story.ask(node, &typed::words(&command.split(' ').collect::<Vec<_>>()));
        answer.lines().filter(|line| !line.starts_with(['*', '$'])).map(String::from).collect()
    }

    /// Adds members to random sets at random nodes for a while.
    fn write(&mut self, ms: u64, pause_ms: u64) {
        let world = &mut self.story.world;
        let end = world.now + ms;
        while world.now < end {
            let (key, node) = (world.random.below(KEYS_COUNT), world.random.below(world.nodes.len() as u64) as usize);
            let words = typed::words(&["SADD", &format!("k{key}"), &format!("m{}", self.writes.len())]);
            world.request(node, 0, (node, 0), self.writes.len() as u32, words.as_bytes());
            self.writes.push(Write { key, node, is_acknowledged: false });
            let next = end.min(world.now + 1 + world.random.below(2 * pause_ms));
            while world.step(next) {
                for (_, number, answer) in world.answers.drain(..) {
                    self.writes[number as usize].is_acknowledged = answer.starts_with(b":");
                }
            }
        }
    }

    /// Lets each node write on its own side of a split, and heals it.
    fn split(&mut self, commands: &[(usize, &str)]) {
        cut(&mut self.story.world, |node| node == 0);
        // The first write of each side ends with the link that it waits for.
        for node in [0, 0, 1, 1] {
            self.say(node, &format!("SET side{node} 1"));
        }
        for &(node, command) in commands {
            assert!(!self.say(node, command)[0].starts_with('-'), "{command}");
            self.story.pause(5);
        }
        cut(&mut self.story.world, |_| true);
        self.story.world.stir();
        self.story.pause(6000);
    }

    /// The types and values of a key's versions, the winner first.
    fn siblings(&mut self, node: usize, key: &str) -> String {
        let words = self.say(node, &format!("CONFLICT GET {key}"));
        let is_shown =
            |word: &&String| !NAMES.contains(&word.as_str()) && !word.starts_with(|first: char| first.is_ascii_digit());
        words.iter().filter(is_shown).cloned().collect::<Vec<_>>().join(" ")
    }

    fn holders_count(&mut self, key: &str) -> usize {
        let (world, stored) = (&mut self.story.world, [b"\0\x7f\xff\0\xf1{", key.as_bytes(), b"}"].concat());
        let holds = |node: &usize| {
            let now = world.clock(*node);
            world.nodes[*node].cores.iter_mut().any(|core| core.engine.contains(&Key::new(&stored), now))
        };
        (0..self.reports.len()).filter(holds).count()
    }

    fn not_kept_count(&self) -> u64 {
        self.reports.iter().map(|report| report.not_kept_count()).sum()
    }
}

const NAMES: [&str; 7] = ["versions", "winner", "losers", "version", "type", "expires_ms", "value"];

/// The breaches of the law in one run. A third of the runs have flash.
fn breaches(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    breaches_with(seed, mistake, seed % 3 == 2)
}

/// In half of the runs, writes go on while the split heals.
fn breaches_with(seed: u64, mistake: Option<Mistake>, has_flash: bool) -> Vec<String> {
    let mut random = Random(seed);
    let cores: Vec<u16> = (0..3 + random.below(3)).map(|_| 1 + random.below(2) as u16).collect();
    let (nodes_count, redundancy) = (cores.len(), 1 + random.below(3) as usize);
    let skew_ms = cores.iter().map(|_| random.below(seed % 2 * 10_000 + 1) as i64).collect();
    let mut ring = Ring::with_flash(Plan { skew_ms, ..plan_of(cores, redundancy, mistake) }, seed, has_flash);
    let left_count = 1 + random.below(nodes_count as u64 - 1) as usize;
    ring.write(500, 10);
    let first = ring.writes.len();
    cut(&mut ring.story.world, |node| node < left_count);
    ring.write(4000, 20);
    let mut added = BTreeMap::<u64, [BTreeSet<String>; 2]>::new();
    for (number, write) in ring.writes.iter().enumerate().skip(first).filter(|(_, write)| write.is_acknowledged) {
        added.entry(write.key).or_default()[usize::from(write.node < left_count)].insert(format!("m{number}"));
    }
    cut(&mut ring.story.world, |_| true);
    ring.story.world.stir();
    ring.write(if seed % 4 < 2 { 3000 } else { 0 }, 30);
    ring.story.pause(8000);
    added.retain(|_, sides| sides.iter().all(|members| !members.is_empty()));
    assert!(!added.is_empty(), "seed {seed} has no conflict");
    let mut breaches = ring.story.world.broken.iter().map(|broken| format!("{broken:?}")).collect::<Vec<_>>();
    for (key, sides) in added {
        let key = format!("k{key}");
        let shown = ring.say(random.below(nodes_count as u64) as usize, &format!("CONFLICT GET {key}"));
        let lost: Vec<_> = sides.iter().flatten().filter(|member| !shown.contains(member)).collect();
        if !lost.is_empty() || ring.holders_count(&key) < redundancy {
            breaches.push(format!("{key} has {} holders of losers, and lacks {lost:?}", ring.holders_count(&key)));
            continue;
        }
        let members: BTreeSet<String> = shown.iter().filter(|word| word.starts_with('m')).cloned().collect();
        let resolve = format!("CONFLICT RESOLVE {key} {} SET {}", shown[1], Vec::from_iter(members.clone()).join(" "));
        let answers = [(); 2].map(|()| ring.say(random.below(nodes_count as u64) as usize, &resolve).concat());
        let is_merged = BTreeSet::from_iter(ring.say(0, &format!("SMEMBERS {key}"))) == members;
        if answers != [":1", ":0"] || !is_merged || ring.holders_count(&key) > 0 {
            breaches.push(format!("{key} is not resolved: {answers:?}"));
        }
    }
    breaches.extend((ring.not_kept_count() > 0).then(|| format!("{} losers are not kept", ring.not_kept_count())));
    breaches
}

#[test]
#[ignore = "slow"]
fn no_write_of_a_split_is_lost_and_a_resolution_removes_every_loser() {
    let count = seeds::number("LOSERS_SEEDS").map_or(SEEDS_COUNT, |count| count as usize);
    let runs = seeds::sample(count).into_iter().map(|seed| (seed, breaches(seed, None)));
    let failures: Vec<_> = runs.filter(|(_, breaches)| !breaches.is_empty()).collect();
    assert!(failures.is_empty(), "loser-kept: {failures:#?}");
}

/// Such a write overwrote the other side's value unread, when the split healed during its wait.
#[test]
fn a_write_that_waits_for_flash_reads_the_nodes_that_have_returned() {
    for seed in [5, 8, 76, 172] {
        assert_eq!(breaches_with(seed, None, true), [""; 0], "seed {seed}");
    }
}

/// A core noted the absence of such a node on its first link, and forgot it when it learned of the node's other cores.
#[test]
fn a_split_from_a_node_whose_cores_are_unknown_keeps_its_losers() {
    for cores in [vec![2, 2], vec![1, 3], vec![3, 2]] {
        let mut ring = Ring::new(plan_of(cores.clone(), 1, None), 1);
        let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
        let writes: Vec<_> = keys.iter().flat_map(|key| [0, 1].map(|node| (node, format!("SET {key} v{node}")))).collect();
        ring.split(&writes.iter().map(|(node, command)| (*node, command.as_str())).collect::<Vec<_>>());
        assert_eq!(keys.map(|key| ring.siblings(0, key)), ["string v1 string v0"; 8], "{cores:?}");
    }
}

#[test]
fn a_replaced_write_that_is_forgotten_and_a_resolution_without_replicas_are_caught() {
    for (mistake, symptom) in [(Mistake::ReplacedForgotten, "lacks"), (Mistake::ResolutionUncopied, "not resolved")] {
        seeds::first_that_breaks("loser-kept", 0, |seed| breaches(seed, Some(mistake)).concat().contains(symptom));
    }
}

/// Each name has another first owner, so either node judges, and either one loses.
#[test]
fn a_delete_of_a_key_or_its_record_wins_or_loses_like_a_write() {
    for (name, has_flash) in ["a", "b", "c", "d", "e", "f"].into_iter().flat_map(|name| [(name, false), (name, true)]) {
        let mut ring = Ring::with_flash(plan_of(vec![1, 2], 2, None), 1, has_flash);
        let [early, late, covered, outliving] =
            ["early", "late", "covered", "outliving"].map(|suffix| format!("{{{name}{suffix}}}:k"));
        [&early, &late, &covered, &outliving].iter().for_each(|key| _ = ring.say(0, &format!("SET {key} old")));
        ring.story.pause(1000);
        ring.split(&[
            (0, &format!("DEL {early}")),
            (1, &format!("SET {early} new")),
            (0, &format!("SET {late} new")),
            (1, &format!("DEL {late}")),
            (0, &format!("SET {covered} new")),
            (1, &format!("RECORD DEL {name}covered")),
            (0, &format!("RECORD DEL {name}outliving")),
            (1, &format!("SET {outliving} new")),
            // The write before it spills.
            (0, "SET last 1"),
        ]);
        let shown = [&early, &late, &covered, &outliving].map(|key| ring.siblings(1, key));
        assert_eq!(shown, ["string new none", "none string new", "none string new", "string new none"], "{name}, {has_flash}");
        assert_eq!(ring.not_kept_count(), 0);
    }
}

/// Symptom: an idle worker on one side of a split erased the entries of the other side. Cause: its empty poll noted the consumer's time,
/// and so was the later write. Cure: it writes nothing while a node is down.
#[test]
fn an_empty_poll_is_no_write_in_a_split() {
    for key in ["a", "b", "c", "d"] {
        let mut ring = Ring::new(plan_of(vec![1, 2], 2, None), 1);
        let poll = format!("XREADGROUP GROUP workers idle STREAMS {key} >");
        assert_eq!(ring.say(0, &format!("XGROUP CREATE {key} workers $ MKSTREAM")), ["+OK"]);
        ring.say(0, &poll);
        ring.story.pause(1000);
        cut(&mut ring.story.world, |node| node == 0);
        for node in [1, 1, 0, 0] {
            ring.say(node, &format!("EXISTS {key}"));
        }
        assert_eq!(ring.say(1, &format!("XADD {key} 1-1 job 1")), ["1-1"]);
        ring.story.pause(100);
        assert_eq!(ring.say(0, &poll), [""; 0]);
        cut(&mut ring.story.world, |_| true);
        ring.story.world.stir();
        ring.story.pause(6000);
        assert_eq!(ring.say(0, &format!("XLEN {key}")), [":1"], "{key}");
        // In a calm ring, a poll shows that its consumer is alive.
        ring.say(0, &poll);
        ring.story.pause(6000);
        ring.say(0, &poll);
        let consumer = ring.say(0, &format!("XINFO CONSUMERS {key} workers"));
        assert!(consumer[5][1..].parse::<u64>().unwrap() < 1000, "{consumer:?}");
    }
}

#[test]
fn a_key_collects_eight_losers_and_the_ninth_is_counted() {
    let mut ring = Ring::new(plan_of(vec![1, 1], 2, None), 1);
    for round in 0..9 {
        assert_eq!(ring.not_kept_count(), 0);
        ring.split(&[(round % 2, &format!("SET k l{round}")), (1 - round % 2, "SET k won")]);
    }
    let losers: String = (0..8).map(|round| format!(" string l{round}")).collect();
    assert_eq!((ring.siblings(0, "k"), ring.not_kept_count()), (format!("string won{losers}"), 1));
}

/// A core of 16 MiB keeps 1 MiB of losers.
#[test]
fn losers_beyond_the_bytes_of_a_core_are_counted_until_a_resolution_makes_room() {
    let mut ring = Ring::new(plan_of(vec![1, 1], 2, None), 1);
    let lose = |ring: &mut Ring, key: &str| {
        ring.split(&[(0, &format!("SETRANGE {key} 400000 x")), (1, &format!("SET {key} won"))]);
        (ring.holders_count(key), ring.not_kept_count())
    };
    assert_eq!(["a", "b", "c"].map(|key| lose(&mut ring, key)), [(2, 0), (2, 0), (0, 1)]);
    let versions = ring.say(0, "CONFLICT GET a").swap_remove(1);
    assert_eq!(ring.say(1, &format!("CONFLICT RESOLVE a {versions} DEL")), [":1"]);
    assert_eq!(lose(&mut ring, "d"), (2, 1));
}

#[test]
fn a_split_in_three_keeps_two_losers() {
    for (key, redundancy) in ["a", "b", "c", "d", "e", "f"].into_iter().zip([1, 2, 3].into_iter().cycle()) {
        let mut ring = Ring::new(plan_of(vec![1, 2, 1], redundancy, None), 1);
        ring.write(300, 10);
        for (from, row) in ring.story.world.cut.iter_mut().enumerate() {
            row.iter_mut().enumerate().for_each(|(to, is_cut)| *is_cut = from != to);
        }
        ring.write(3000, 20);
        ring.story.pause(3000);
        for node in 0..3 {
            assert_eq!(ring.say(node, &format!("SET {key} v{node}")), ["+OK"]);
            ring.story.pause(5);
        }
        cut(&mut ring.story.world, |_| true);
        ring.story.world.stir();
        ring.story.pause(8000);
        let shown = ring.siblings(0, key);
        assert!(["string v2 string v0 string v1", "string v2 string v1 string v0"].contains(&shown.as_str()), "{key}: {shown}");
        assert_eq!(ring.not_kept_count(), 0, "{key}");
    }
}

#[test]
fn a_coordinator_that_has_lost_its_memory_reads_the_losers_from_a_replica() {
    let mut ring = Ring::new(Plan { handoff_rate: 1, ..plan_of(vec![1, 1], 2, None) }, 1);
    ring.split(&[(0, "SET k lost"), (1, "SET k won")]);
    ring.story.pause(10_000);
    // The refill of these keys takes long.
    ring.write(500, 5);
    ring.story.pause(500);
    let first = ring.story.world.owners_of("k")[0];
    ring.story.world.crash(first);
    ring.story.world.restart(first);
    assert_eq!(ring.holders_count("k"), 1);
    assert_eq!(ring.siblings(first, "k"), "string won string lost");
}
