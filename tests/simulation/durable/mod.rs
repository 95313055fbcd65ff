//! A real engine with its log on the simulated disk, under random commands and losses of power.
//!
//! | law | says |
//! |---|---|
//! | prefix | a start gives the memory of the end of one turn, no earlier than the last durable one. So no answered write is lost, no delete undone, no transaction halved, and collections are equal |
//! | reads | in `always`, a reply that may leave at once shows the durable state of its key |
//! | versions | a start gives no version twice, even if the versions are ahead of the time |
//! | cores | a start changes no file, and other cores find the same items together |
//!
//! Lives here: the laws and their planted mistakes. Not here: machinery (`node`, `commands`), single cases (`stories`), values on flash (`flash`), faults of files (`disk`).

mod commands;
mod flash;
mod node;
mod records;
mod renewals;
mod rewrites;
mod stories;

use pbcache::call::images::Images;
use pbcache::engine::JournalMistake;
use pbcache::shard::Shard;
use pbcache::storage::Syncing;
use pbcache::time::Timestamp;
use pbcache::version::Version;

use crate::{Random, seeds};
use node::{Node, Setup, State, state};

/// The name of a broken law, and the evidence.
type Breach = (&'static str, String);

struct Run {
    node: Node,
    random: Random,
    evicts: bool,
    /// The last durable turn and all later ones: their position and the memory at their end.
    turns: Vec<(u64, State)>,
    latest: State,
    loan: Option<Images>,
    write: Write,
}

/// Tries one random write.
type Write = fn(&mut Shard, &mut Random, Timestamp);

fn run(seed: u64, mistake: Option<JournalMistake>) -> Result<(), Breach> {
    run_writes(seed, mistake, commands::write)
}

fn run_writes(seed: u64, mistake: Option<JournalMistake>, write: Write) -> Result<(), Breach> {
    run_on(Setup { mistake, ..Setup::default() }, seed, write).map(drop)
}

/// Returns the number of rewrites of the log.
fn run_on(setup: Setup, seed: u64, write: Write) -> Result<u64, Breach> {
    let evicts = seed % 4 == 3;
    let setup = Setup {
        syncing: if seed % 3 == 2 { Syncing::EverySecond } else { Syncing::Always },
        memory_bytes: if evicts { 768 << 10 } else { 32 << 20 },
        has_tombstones: seed % 5 == 4,
        ..setup
    };
    let mut run = Run {
        node: Node::new(setup),
        random: Random(seed),
        evicts,
        turns: Vec::new(),
        latest: State::new(),
        loan: None,
        write,
    };
    run.node.shard.engine.observe(Version::first_at(node::START.plus_ms(seed % 2 * 60_000)));
    run.node.ask("SET k0 first");
    run.node.sync();
    let mut rewrites_count = 0;
    for _ in 0..5 {
        run.latest = run.node.state();
        run.turns = vec![(0, run.latest.clone())];
        for _ in 0..run.random.below(160) {
            run.turn()?;
        }
        rewrites_count += run.node.disk.storage().status().rewrites_count;
        run.crash()?;
    }
    Ok(rewrites_count)
}

impl Run {
    fn turn(&mut self) -> Result<(), Breach> {
        let Self { node, random, latest, loan, write, .. } = self;
        node.now = node.now.plus_ms(random.below(30));
        for _ in 0..random.below(8) {
            write(&mut node.shard, random, node.now);
        }
        if let Some(images) = loan.take_if(|_| random.below(2) == 0) {
            commands::give_back(&mut node.shard, images, &commands::loan_lines(random), node.now);
        }
        if loan.is_none() && random.below(6) == 0 {
            *latest = state(&mut node.shard, node.now, latest);
            *loan = Some(commands::lend(&mut node.shard, node.now));
        }
        if random.below(40) == 0 {
            node.disk.storage_mut().clean_all();
        }
        node.turn(random.below(40));
        *latest = state(&mut node.shard, node.now, latest);
        self.turns.push((node.shard.engine.journal_position(), latest.clone()));
        let durable_count = self.turns.partition_point(|(position, _)| *position <= node.shard.engine.durable_position());
        self.turns.drain(..durable_count - 1);
        self.read()
    }

    fn read(&mut self) -> Result<(), Breach> {
        let (key, Node { shard, now, .. }) = (commands::word("?", &mut self.random), &mut self.node);
        shard.engine.take_shown();
        let leaves = node::ask(shard, 0, &format!("STRLEN {key}"), *now).is_some() && shard.engine.take_shown() == 0;
        let (shown, durable) = (self.latest.get(&key), self.turns[0].1.get(&key).filter(|facts| facts.lasts(*now)));
        check("reads", !(leaves && shard.engine.holds_answers()) || shown == durable, || {
            format!("{key}: {shown:?}, {durable:?}")
        })
    }

    fn crash(&mut self) -> Result<(), Breach> {
        let Node { setup, files, now, shard, .. } = &mut self.node;
        if self.random.below(4) > 0 {
            files.reseed(self.random.draw());
            files.lose_power();
        }
        let (roomy, at_once) = (Setup { memory_bytes: 32 << 20, ..*setup }, now.plus_ms(1));
        let first = roomy.load(files, 1, &[], at_once).unwrap().0.engine.new_version(at_once);
        check("versions", first > shard.engine.clock(), || format!("{first:?} behind {:?}", shard.engine.clock()))?;
        *now = now.plus_ms(self.random.below(1500));
        let mut found = State::new();
        for core in 0..2 {
            found.extend(state(&mut roomy.on_core(core, 2).load(files, 1, &[], *now).unwrap().0, *now, &State::new()));
        }
        let fewest = self.turns.iter().map(|(_, turn)| differences(turn, &found, *now)).min_by_key(Vec::len).unwrap();
        check("prefix", fewest.is_empty(), || fewest.join("\n"))?;
        self.loan = None;
        self.node.restart();
        let back = self.node.state();
        found.retain(|key, _| !self.evicts || back.contains_key(key));
        let differences = differences(&found, &back, self.node.now);
        check("cores", differences.is_empty(), || differences.join("\n"))
    }
}

fn differences(before: &State, after: &State, now: Timestamp) -> Vec<String> {
    let pairs =
        before.keys().chain(after.keys()).map(|key| (key, before.get(key).filter(|facts| facts.lasts(now)), after.get(key)));
    pairs.filter(|(_, before, after)| before != after).map(|pair| format!("{pair:?}")).collect()
}

fn check(law: &'static str, holds: bool, evidence: impl FnOnce() -> String) -> Result<(), Breach> {
    if holds { Ok(()) } else { Err((law, evidence())) }
}

#[test]
#[ignore = "slow"]
fn a_start_gives_back_the_memory_of_a_turn_that_is_no_older_than_the_durable_one() {
    for seed in seeds::sample(20) {
        println!("seed {seed}");
        if let Err((law, evidence)) = run(seed, None) {
            panic!("seed {seed} breaks the law {law}:\n{evidence}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_start_gives_back_streams_with_their_groups() {
    for seed in seeds::sample(8).into_iter().take(2) {
        assert_eq!(run_writes(seed, None, commands::write_stream), Ok(()), "seed {seed}");
    }
    let run = |seed| run_writes(seed, Some(JournalMistake::ChangesNotFollowed), commands::write_stream);
    seeds::first_that_breaks("prefix", 0, |seed| run(seed).is_err_and(|(broken, _)| broken == "prefix"));
}

#[test]
fn each_planted_mistake_of_the_journal_breaks_its_law() {
    for (mistake, law, noted) in [
        (JournalMistake::EvictionUnlogged, "prefix", 3),
        (JournalMistake::ReadNotHeld, "reads", 0),
        (JournalMistake::StructureNotMoved, "prefix", 1),
        (JournalMistake::ChangesNotFollowed, "prefix", 6),
        (JournalMistake::NoVersionLimit, "versions", 5),
        (JournalMistake::TurnSplit, "prefix", 0),
    ] {
        println!("{mistake:?}");
        seeds::first_that_breaks(law, noted, |seed| run(seed, Some(mistake)).is_err_and(|(broken, _)| broken == law));
    }
}
