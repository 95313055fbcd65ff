//! Nodes that are gone for good are removed by the others, and stay out: tables and gossip, with faults by seed.
//!
//! ```text
//!   a node dies, or some are cut off, and go on writing --> the majority removes them, one after the other --> heal --> they join anew
//!
//!   minority-removes-nobody   who writes `removed` reaches more than half of those that own something
//!   removed-stays-out         nobody's table has a node as before its removal; it comes back with a greater epoch
//!   tables-agree              a minute after the heal, all tables are equal, and everybody is in
//! ```
//!
//! Links are what the network lets through; that copies are made again is tried elsewhere (`tests/cluster`).
//!
//! Lives here: removal, its laws, and planted mistakes. Not here: the machinery (`world`).

use std::collections::BTreeSet;

use pbcache::membership::driver::{self, Report, Reports, Start};
use pbcache::membership::gossip::Gossip;
use pbcache::membership::table::{Record, State};
use pbcache::placement::NodeId;

use super::seeds;
use super::world::{Mistake, World, id, place, tag};

/// How long a node must be gone, in virtual milliseconds.
const AFTER_MS: u64 = 20_000;

struct Ring {
    world: World,
    /// Since when a node has no link to another one.
    apart: Vec<Vec<Option<u64>>>,
    /// The removed nodes, each with its epoch.
    removed: BTreeSet<(NodeId, u32)>,
    broken: Vec<String>,
}

impl Ring {
    fn new(count: usize, seed: u64, mistake: Option<Mistake>) -> Self {
        let mut world = World::new(count, seed);
        world.mistake = mistake;
        let apart = vec![vec![None; count]; count];
        let mut ring = Self { world, apart, removed: BTreeSet::new(), broken: Vec::new() };
        ring.run(15_000);
        ring
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 1000 {
            self.world.run(1000);
            let running: Vec<usize> = (0..self.apart.len()).filter(|&node| self.world.nodes[node].runs).collect();
            running.into_iter().for_each(|node| self.look(node));
        }
    }

    /// Does the work that the control plane of a node does each second.
    fn look(&mut self, node: usize) {
        for other in 0..self.apart.len() {
            let is_linked = self.world.are_linked(node, other);
            self.apart[node][other] = if is_linked { None } else { self.apart[node][other].or(Some(self.world.now)) };
        }
        let own = self.world.nodes[node].table.get(id(node).as_str()).cloned();
        let now_ms = self.world.clock(node).unix_ms;
        if own.as_ref().is_some_and(|own| own.state == State::Removed) {
            // It ends, and is started again.
            let start =
                Start { id: id(node), address: place(node).to_string(), weight: 1, zone: String::new(), incarnation: now_ms };
            let record = driver::start_record(&self.world.nodes[node].table, &start, now_ms);
            self.world.restart(node);
            return self.world.put(node, record);
        }
        let reports = self.reports(node);
        let table = &self.world.nodes[node].table;
        if let Some(record) = driver::next_record(table, &id(node), &reports, now_ms) {
            return self.world.put(node, record);
        }
        let (swim, at) = (&self.world.nodes[node].swim, self.world.clock(node).at);
        let gone_ms = |id: &NodeId| {
            let other = number(id);
            Some(swim.gone_ms(tag(other), at)?.min(self.world.now - self.apart[node][other]?))
        };
        if let Some(record) = driver::write_off(table, &id(node), &reports, gone_ms, AFTER_MS, now_ms) {
            let serving: Vec<usize> = table.serving().map(|record| number(&record.id)).collect();
            let reached = serving.iter().filter(|&&other| other == node || self.world.are_linked(node, other)).count();
            if 2 * reached <= serving.len() {
                self.broken.push(format!("minority-removes-nobody: {node} reaches {reached} of {serving:?}"));
            }
            self.removed.insert((record.id.clone(), record.epoch));
            self.world.put(node, record);
        }
    }

    fn reports(&self, node: usize) -> Reports {
        let table = &self.world.nodes[node].table;
        let serving = |node: usize| self.world.nodes[node].table.serving().map(|record| record.id.clone()).collect::<Vec<_>>();
        let own = serving(node);
        let believes_all = self.world.mistake == Some(Mistake::MinorityRemoves);
        let report = |record: &Record| {
            let other = number(&record.id);
            let is_there = self.world.are_linked(node, other);
            let shares_view = is_there && serving(other) == own;
            (record.id.clone(), Report { is_there, shares_view, is_whole: shares_view })
        };
        let others = table.records().filter(|record| record.id != id(node) && !record.state.is_terminal());
        let mut others: Vec<_> = others.map(report).collect();
        if believes_all {
            // All but the first of those that it does not see are as good as there.
            let gone = others.iter().position(|(_, report)| !report.is_there);
            for (index, (_, report)) in others.iter_mut().enumerate() {
                if Some(index) != gone && !report.is_there {
                    *report = Report { is_there: true, shares_view: true, is_whole: true };
                }
            }
        }
        Reports { view: 1, others, is_whole: true, has_leftovers: false }
    }
}

fn number(id: &NodeId) -> usize {
    id.as_str().trim_start_matches("node-").parse().unwrap()
}

/// One seed: a fault that lasts, its end, and what is broken then.
fn run(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    let count = 4 + seed as usize % 4;
    let mut ring = Ring::new(count, seed, mistake);
    let victims = 1 + ring.world.random.below(count as u64 / 2) as usize;
    let (some, others): (Vec<usize>, Vec<usize>) = (0..count).partition(|&node| node >= count - victims);
    let dies = ring.world.random.below(3) == 0;
    if dies {
        some.iter().for_each(|&node| ring.world.crash(node));
    } else {
        ring.world.cut_between(&some, &others, true);
    }
    for _ in 0..6 {
        ring.run(15_000);
        // A node that is cut off goes on, and stamps later than its removal.
        for &node in some.iter().filter(|_| !dies) {
            let own = ring.world.nodes[node].table.get(id(node).as_str()).cloned();
            if own.is_some_and(|own| own.state == State::Normal) {
                ring.world.write(node);
            }
        }
    }
    let is_majority = 2 * others.len() > count;
    let removed = ring.removed.len();
    ring.world.cut_between(&some, &others, false);
    if dies {
        some.iter().for_each(|&node| ring.world.restart(node));
    }
    let healed = ring.removed.clone();
    ring.run(90_000);
    if is_majority && removed == 0 && mistake.is_none() {
        ring.broken.push("changes-end: nobody was removed".into());
    }
    let digests: BTreeSet<u64> = ring.world.nodes.iter().map(|node| node.table.digest()).collect();
    if digests.len() > 1 {
        ring.broken.push(format!("tables-agree: {} tables", digests.len()));
    }
    for node in &ring.world.nodes {
        for (id, epoch) in &healed {
            match node.table.get(id.as_str()) {
                Some(record) if record.epoch > *epoch || record.state == State::Removed => {}
                found => {
                    ring.broken.push(format!("removed-stays-out: {id} {:?}", found.map(|record| (record.epoch, record.state))))
                }
            }
        }
        let out: Vec<_> =
            node.table.records().filter(|record| record.state != State::Normal).map(|record| &record.id).collect();
        if !out.is_empty() {
            ring.broken.push(format!("changes-end: {out:?} are not in"));
        }
    }
    ring.broken
}

#[test]
#[ignore = "slow"]
fn who_is_removed_stays_out_and_a_minority_removes_nobody() {
    let broken: Vec<_> =
        seeds(200).into_iter().map(|seed| (seed, run(seed, None))).filter(|(_, broken)| !broken.is_empty()).collect();
    for (seed, sentences) in broken.iter().take(10) {
        println!("GOSSIP_SEED={seed}: {:?}", &sentences[..sentences.len().min(3)]);
    }
    assert!(broken.is_empty(), "{} seeds break a law", broken.len());
}

/// A planted mistake must be caught by the law that is there for it, on a seed that breaks none without it.
fn is_caught(law: &str, mistake: Mistake) {
    let breaks = |seed: u64| run(seed, Some(mistake)).iter().any(|sentence| sentence.starts_with(law));
    let seed = (1..200).find(|&seed| breaks(seed)).unwrap_or_else(|| panic!("no seed breaks the law {law}"));
    println!("the law {law} is broken by seed {seed}");
    assert!(run(seed, None).is_empty(), "seed {seed} breaks a law without the mistake, too");
}

#[test]
fn a_minority_that_removes_is_caught() {
    is_caught("minority-removes-nobody", Mistake::MinorityRemoves);
}

#[test]
fn stamps_without_epochs_are_caught() {
    is_caught("removed-stays-out", Mistake::StampOnly);
}

#[test]
fn removals_that_are_forgotten_are_caught() {
    is_caught("removed-stays-out", Mistake::TerminalForgotten);
}
