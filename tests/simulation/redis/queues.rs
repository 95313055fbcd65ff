//! Queues and transfers over several keys, by clients at all nodes, while a node dies, stands still or loses links; and reads of a hot key.
//!
//! ```text
//!   producers --RPUSH--> jobs --LMOVE, BLMOVE--> taken --BLPOP--> workers        MULTI DECR a INCR b EXEC     MULTI GET a GET b EXEC
//! ```
//!
//! | law | |
//! |---|---|
//! | `never-lost` | an acknowledged element is in a list or with a worker, but for one for each pop that was not answered |
//! | `each-once` | it is there once, but for one more for each move that has said that it may be done in part, or whose node died |
//! | `in-order` | the elements of one producer keep their order |
//! | `whole` | the transfers that were acknowledged are in both counters |
//! | `alone` | until a fault, no command fails, is overtaken or sees half a transfer |
//! | `holds-end` | after the fault every key answers |
//!
//! Lives here: these clients and laws. Not here: how a job is driven (`several`), clients that wait (`tests/torture`).

use std::collections::{BTreeMap, BTreeSet};

use pbcache::call::Protocol;
use pbcache::call::databases::{Databases, Properties};
use pbcache::cluster::{Mistake, Origin};
use pbcache::protocol::{Options, Session, Step};
use pbcache::routing::Ticket;
use pbcache::types::holding::{self, Failure, Job};
use pbcache::types::several::Trouble;

use super::scripts::Script;
use super::several::{Ended, Holders, batch_of};
use crate::releases::builds::Build;
use crate::stories::coordinators::Way;
use crate::stories::{Story, plan_of};
use crate::world::{Plan, World};
use crate::{Random, seeds};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Push,
    Move,
    Transfer,
    Audit,
    Pop,
}

/// The role of each client. Only every third run has the last one: a pop without an answer would excuse a loss.
const ROLES: [Role; 9] =
    [Role::Push, Role::Push, Role::Move, Role::Move, Role::Move, Role::Transfer, Role::Transfer, Role::Audit, Role::Pop];

/// Planted mistakes: of the coordinators, and of the holders.
type Mistakes = (Option<Mistake>, Option<holding::Mistake>);

/// A ring with its clients.
struct Run {
    world: World,
    holders: Holders<usize>,
    mistake: Option<holding::Mistake>,
    /// In front of every key: a tag in every other run.
    prefix: String,
    /// By client that waits for an answer: its node, and the number of its request.
    asking: BTreeMap<usize, (usize, usize)>,
    serial: usize,
    /// Transfers, audits and some moves are scripts.
    has_scripts: bool,
    is_calm: bool,
    is_stopped: bool,
    /// The keys are those of a `keep` database, and the network may split.
    is_kept: bool,
    /// Two nodes may have answered for one cached key, and then the later write wins.
    was_parted: bool,
    /// The producer of each acknowledged element.
    pushed: BTreeMap<usize, usize>,
    popped: Vec<usize>,
    transfers: usize,
    /// Requests of which the client cannot know what became of them.
    doubts: Vec<Role>,
    broken: Vec<String>,
}

impl Run {
    fn new(seed: u64, (planted, mistake): Mistakes, builds: Vec<Build>) -> Self {
        let mut random = Random(seed);
        let cores = (0..3 + random.below(2)).map(|_| 1 + random.below(2) as u16).collect();
        Self {
            world: World::of_builds(plan_of(cores, 2 + random.below(2) as usize, planted), builds, seed),
            holders: Holders::default(),
            mistake,
            prefix: if seed.is_multiple_of(2) { format!("{seed}:") } else { format!("{{{seed}}}") },
            asking: BTreeMap::new(),
            serial: 0,
            has_scripts: false,
            is_calm: true,
            is_stopped: false,
            is_kept: false,
            was_parted: false,
            pushed: BTreeMap::new(),
            popped: Vec::new(),
            transfers: 0,
            doubts: Vec::new(),
            broken: Vec::new(),
        }
    }

    /// Sends commands whose keys are marked with `@`.
    fn send(&mut self, client: usize, node: usize, commands: &str) {
        let (batch, mistake) = (batch_of(&commands.replace('@', &self.prefix)), self.mistake);
        let transaction = commands.contains(';').then_some(Protocol::Resp2);
        self.holders.begin(&mut self.world, node, client, |mut wire| async move {
            holding::execute(&mut wire, Job { mistake, ..Job::new(pbcache::types::built_in(), &batch, transaction) }).await
        });
    }

    fn act(&mut self, client: usize) {
        let node = self.world.random.below(self.world.nodes.len() as u64) as usize;
        if !self.world.nodes[node].alive || self.world.nodes[node].paused_until > self.world.now {
            return self.world.wake_client(client, self.world.now + 1);
        }
        self.serial += 1;
        self.asking.insert(client, (node, self.serial));
        let script = match ROLES[client] {
            // Without a tag a transaction is among them, so that holders of both kinds meet.
            Role::Transfer if self.serial.is_multiple_of(4) && !self.prefix.starts_with('{') => None,
            Role::Transfer => Some(Script::Transfer { is_closed: client.is_multiple_of(2) }),
            Role::Audit => Some(Script::Audit),
            Role::Move if client.is_multiple_of(2) => Some(Script::Move),
            _ => None,
        };
        if let Some(script) = script.filter(|_| self.has_scripts) {
            return self.holders.begin(&mut self.world, node, client, |wire| script.run(wire, self.prefix.clone()));
        }
        let commands = match ROLES[client] {
            // Long enough that the lists outgrow what is copied as a whole.
            Role::Push => &format!("rpush @jobs {:0400}", self.serial),
            Role::Move if client.is_multiple_of(2) => "lmove @jobs @taken left right",
            Role::Move => "blmove @jobs @taken left right 0",
            Role::Transfer if client.is_multiple_of(2) => "decr @a; incr @b",
            Role::Transfer => "incr @b; decr @a",
            Role::Audit => "get @a; get @b",
            Role::Pop => "blpop @urgent @taken 0",
        };
        self.send(client, node, commands);
    }

    fn note(&mut self, Ended { client, result, was_overtaken }: Ended<usize>) {
        let ((_, serial), role) = (self.asking.remove(&client).unwrap(), ROLES[client]);
        let result = result.map(|bytes| numbers(&bytes));
        let is_half = role == Role::Audit && result.as_ref().is_ok_and(|both| both.first() != both.get(1));
        if self.is_calm && (result.is_err() || was_overtaken || is_half) {
            self.broken.push(format!("alone: {role:?} got {result:?}, overtaken: {was_overtaken}"));
        }
        match (role, result) {
            (Role::Push, Ok(_)) => _ = self.pushed.insert(serial, client),
            (Role::Pop, Ok(element)) => self.popped.extend(element),
            (Role::Transfer, Ok(_)) => self.transfers += 1,
            (_, Err(Failure::Trouble(Trouble::Half | Trouble::Unknown))) => self.doubts.push(role),
            _ => {}
        }
        let pause_ms = self.world.random.below(if role == Role::Pop { 200 } else { 20 });
        self.world.wake_client(client, self.world.now + pause_ms);
    }

    fn take_ended(&mut self) -> Vec<Ended<usize>> {
        let answers = std::mem::take(&mut self.world.answers).into_iter();
        answers.filter_map(|((holder, _), slot, bytes)| self.holders.answer(&mut self.world, holder, slot, &bytes)).collect()
    }

    fn advance(&mut self, ms: u64) {
        let end = self.world.now + ms;
        while self.world.step(end) {
            self.take_ended().into_iter().for_each(|ended| self.note(ended));
            let due = std::mem::take(&mut self.world.due);
            if !self.is_stopped {
                due.into_iter().for_each(|client| self.act(client));
            }
        }
    }

    fn fault(&mut self) {
        let victim = self.world.random.below(self.world.nodes.len() as u64) as usize;
        let length_ms = 100 + self.world.random.below(2500);
        self.is_calm = false;
        match self.world.random.below(if self.is_kept { 8 } else { 4 }) {
            kind @ 4.. => {
                // One link, or all links of a node.
                let others = (1..if kind == 4 { 2 } else { self.world.nodes.len() }).map(|step| victim + step);
                for other in others.map(|other| other % self.world.nodes.len()).collect::<Vec<_>>() {
                    (self.world.cut[victim][other], self.world.cut[other][victim]) = (true, true);
                }
                self.advance(length_ms);
                self.world.cut.iter_mut().for_each(|row| row.fill(false));
                self.advance(2000);
            }
            0 => {
                self.world.nodes[victim].paused_until = self.world.now + length_ms;
                self.advance(length_ms);
            }
            1 => (0..20).for_each(|_| {
                self.world.break_link();
                self.advance(40);
                self.was_parted |= !self.is_kept && self.world.somebody_is_alone();
            }),
            _ => {
                self.world.crash(victim);
                for (&client, _) in self.asking.iter().filter(|(_, (node, _))| *node == victim) {
                    self.doubts.push(ROLES[client]);
                    self.world.wake_client(client, self.world.now + 1);
                }
                self.asking.retain(|_, (node, _)| *node != victim);
                self.advance(length_ms);
                self.world.restart(victim);
            }
        }
    }

    /// The numbers in the answer to a read, once the clients have stopped.
    fn read(&mut self, command: &str) -> Result<Vec<usize>, String> {
        self.ask(0, command)
    }

    /// The same for any command at any node.
    fn ask(&mut self, node: usize, command: &str) -> Result<Vec<usize>, String> {
        self.send(0, node, command);
        let end = self.world.now + 10_000;
        while self.world.step(end) {
            self.world.due.clear();
            if let Some(Ended { result, .. }) = self.take_ended().pop() {
                return result.map(|bytes| numbers(&bytes)).map_err(|failure| format!("{command}: {failure:?}"));
            }
        }
        Err(format!("{command}: no answer"))
    }

    fn judge(&mut self) -> Result<(), String> {
        let all = [self.popped.clone(), self.read("lrange @taken 0 -1")?, self.read("lrange @jobs 0 -1")?].concat();
        let counters = [self.read("get @a")?, self.read("get @b")?].concat();
        let doubts = |role| self.doubts.iter().filter(|doubt| **doubt == role).count();
        let mut seen = BTreeSet::new();
        let (first, twice): (Vec<usize>, Vec<usize>) = all.iter().partition(|element| seen.insert(**element));
        let lost: Vec<&usize> = self.pushed.keys().filter(|element| !seen.contains(element)).collect();
        let is_sorted = |producer| first.iter().filter(|element| self.pushed.get(element) == Some(&producer)).is_sorted();
        let transfers = self.transfers..=self.transfers + doubts(Role::Transfer);
        let laws = [
            (lost.len() <= doubts(Role::Pop), format!("never-lost: {lost:?}")),
            (twice.len() <= doubts(Role::Move), format!("each-once: {twice:?}")),
            (is_sorted(0) && is_sorted(1), format!("in-order: {first:?}")),
            (
                counters.iter().filter(|count| transfers.contains(count)).count() == 2,
                format!("whole: {counters:?} of {transfers:?}"),
            ),
        ];
        self.broken.extend(laws.into_iter().filter(|(holds, _)| !holds && !self.was_parted).map(|(_, sentence)| sentence));
        Ok(())
    }
}

/// The strings of an answer that are numbers, without their signs.
pub fn numbers(answer: &[u8]) -> Vec<usize> {
    String::from_utf8_lossy(answer).lines().filter_map(|line| line.trim_start_matches('-').parse().ok()).collect()
}

/// Runs one seed; what is broken.
fn run(seed: u64, mistakes: Mistakes) -> Vec<String> {
    play(Run::new(seed, mistakes, Vec::new()), seed)
}

/// The same with scripts.
pub fn run_with_scripts(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    play(Run { has_scripts: true, ..Run::new(seed, (mistake, None), Vec::new()) }, seed)
}

fn play(mut run: Run, seed: u64) -> Vec<String> {
    (0..ROLES.len() - usize::from(!seed.is_multiple_of(3))).for_each(|client| run.world.wake_client(client, 10));
    run.advance(700);
    run.fault();
    run.advance(500);
    run.is_stopped = true;
    while !run.asking.is_empty() && run.world.now < 30_000 {
        run.advance(100);
    }
    let ended = if run.asking.is_empty() { run.judge() } else { Err(format!("{:?} got no answer", run.asking)) };
    run.broken.extend(ended.err().map(|why| format!("holds-end: {why}")));
    run.broken.append(&mut run.world.broken);
    run.broken
}

/// Symptom: clients at different nodes lost, doubled or halved up to a fifth of their moves and transactions. Cause: keys were written one after
/// the other, and nothing was held. Cure: holds, groups, and additions before removals.
#[test]
#[ignore = "slow"]
fn each_element_is_there_once_and_in_order_whoever_dies() {
    let runs = seeds::sample(400).into_iter().map(|seed| (seed, run(seed, (None, None))));
    let failures: Vec<_> = runs.filter(|(_, broken)| !broken.is_empty()).collect();
    assert!(failures.is_empty(), "SIMULATION_SEED and what it breaks: {failures:?}");
}

#[test]
#[ignore = "slow"]
fn a_kept_queue_needs_no_excuse_when_nodes_are_cut_off() {
    let run = |seed: u64, mistake| {
        let mut run = Run { is_kept: true, has_scripts: seed.is_multiple_of(5), ..Run::new(seed, (mistake, None), Vec::new()) };
        run.world.keep(Box::leak(Box::new(Databases::with([(0, Properties { is_together: false, is_kept: true })]))));
        play(run, seed)
    };
    let loses = |seed| run(seed, Some(Mistake::MinorityServes)).iter().any(|sentence| sentence.starts_with("never-lost"));
    seeds::first_that_breaks("never-lost", 0, loses);
    let runs = seeds::sample(200).into_iter().map(|seed| (seed, run(seed, None)));
    let failures: Vec<_> = runs.filter(|(_, broken)| !broken.is_empty()).collect();
    assert!(failures.is_empty(), "SIMULATION_SEED and what it breaks: {failures:?}");
}

#[test]
#[ignore = "slow"]
fn with_nodes_of_protocol_6_clients_come_between_and_nothing_is_lost() {
    for seed in seeds::sample(60) {
        let builds = [Build::of_protocol_6, Build::current, Build::current, Build::of_protocol_6].map(|build| build(1 << 20));
        let broken = play(Run::new(seed, (None, None), builds.into()), seed);
        assert!(broken.iter().all(|sentence| sentence.starts_with("alone")), "SIMULATION_SEED={seed}: {broken:?}");
    }
}

/// Some seed from `first` on, of the same parity, breaks the law with the mistakes and none without them.
fn law_sees(law: &str, first: u64, mistakes: Mistakes) {
    let breaks = |seed: &u64| run(*seed, mistakes).iter().any(|sentence| sentence.starts_with(law));
    let seed = (first..first + 600).step_by(2).find(breaks).unwrap_or_else(|| panic!("no seed breaks the law {law}"));
    println!("with {mistakes:?} the law {law} is broken by seed {seed}");
    assert_eq!(run(seed, (None, None)), [""; 0]);
}

#[test]
fn keys_that_are_not_held_are_caught() {
    law_sees("alone", 0, (Some(Mistake::HoldsForgotten), None));
}

#[test]
fn holds_that_outlive_their_holder_are_caught() {
    law_sees("holds-end", 6, (Some(Mistake::HoldsEndless), None));
}

#[test]
fn a_removal_before_the_addition_is_caught() {
    law_sees("never-lost", 10, (None, Some(holding::Mistake::RemovesFirst)));
}

#[test]
fn an_addition_that_is_not_undone_is_caught() {
    law_sees("each-once", 0, (Some(Mistake::HoldsForgotten), Some(holding::Mistake::NotUndone)));
}

#[test]
fn a_group_whose_second_key_is_not_copied_is_caught() {
    law_sees("whole", 11, (Some(Mistake::SecondKeyForgotten), None));
}

/// Symptom: an acknowledged element was in neither list (seed 10150771). Cause: the coordinator died when its move had reached only the third
/// owner. The next one trusted the third one's lease, and overwrote the target list; the shorter source list came as a hint later.
/// Cure: the other owners are read until their uncommitted replicas have become hints.
#[test]
fn the_next_coordinator_builds_on_a_move_that_only_the_third_owner_has() {
    let tell = |mistake, restarts, after_ms| {
        let world = World::of_builds(Plan { handoff_rate: 50, ..plan_of(vec![1; 3], 3, mistake) }, Vec::new(), 1);
        let mut run = Run { world, prefix: "{300}".into(), is_stopped: true, ..Run::new(1, (None, None), Vec::new()) };
        let [first, second, _] = run.world.owners_of(&run.prefix)[..] else { panic!("three owners") };
        // They make a refill slow.
        let ballast: Vec<String> = (0..100).map(|number| format!("ballast{number}")).collect();
        ballast.iter().for_each(|key| _ = run.ask(first, &format!("set {key} x")).unwrap());
        run.ask(first, "rpush @jobs 1 2").unwrap();
        run.ask(first, "rpush @taken 0").unwrap();
        // Only a coordinator asks for leases.
        let keys = [first, second].map(|node| ballast.iter().find(|key| run.world.owners_of(key)[0] == node).unwrap());
        let read_for = |run: &mut Run, ms: u64| {
            let end = run.world.now + ms;
            while run.world.now < end {
                run.advance(50);
                keys.iter().for_each(|key| _ = run.ask(second, &format!("get {key}")));
            }
        };
        read_for(&mut run, 1000);
        run.world.delay_all(Way::Questions((first, 0), second), 60_000);
        run.send(1, first, "lmove @jobs @taken left right");
        run.advance(20);
        run.world.crash(first);
        if restarts {
            run.advance(10);
            run.world.restart(first);
        }
        read_for(&mut run, after_ms);
        run.ask(second, "rpush @taken 3").unwrap();
        run.advance(5000);
        ["lrange @taken 0 -1", "lrange @jobs 0 -1"].map(|command| run.ask(second, command).unwrap()).concat()
    };
    for restarts in [false, true] {
        for after_ms in (100..2000).step_by(200) {
            assert_eq!(tell(None, restarts, after_ms), [0, 1, 3, 2], "restarts: {restarts}, after {after_ms} ms");
        }
        assert_eq!(tell(Some(Mistake::UncommittedUnread), restarts, 500), [0, 3, 2], "restarts: {restarts}");
    }
}

/// Symptom: a node that had stood still answered with old values of keys that share a tag, and a move wrote an old list over the new one. Cause:
/// missing keys are announced by routing hash, and the arrival of the newest counted for all. Cure: such a hash is in doubt until all have come.
#[test]
fn a_node_that_is_back_asks_for_every_missing_key_of_a_tag() {
    let mut story = Story::of_plan(Plan { handoff_rate: 10, ..plan_of(vec![1; 2], 2, None) });
    let owner = story.world.owners_of("{tag}")[0];
    let set_all = |story: &mut Story, value: &str| {
        for number in 0..100 {
            assert_eq!(story.ask(1 - owner, &format!("set {{tag}}{number} 0 0 3\r\n{value}\r\n")), "STORED");
        }
    };
    set_all(&mut story, "old");
    story.world.nodes[owner].paused_until = story.world.now + 2000;
    set_all(&mut story, "new");
    story.pause(story.world.nodes[owner].paused_until - story.world.now);
    for number in [99; 20].into_iter().chain((0..99).rev()) {
        story.pause(20);
        assert!(story.ask(owner, &format!("get {{tag}}{number}\r\n")).contains("new"), "key {number}");
    }
}

/// A ring with one copy, in which `hot` is `old`; its owner, and another node.
fn hot_key(mistake: Option<Mistake>) -> (Story, usize, usize) {
    let mut story = Story::begin(1, mistake);
    let owner = story.world.owners_of("hot")[0];
    assert_eq!(story.ask((owner + 1) % 3, "set hot 0 0 3\r\nold\r\n"), "STORED");
    (story, owner, (owner + 1) % 3)
}

/// Requests of clients that come to a node in one turn. Each has its place among them as its number.
fn send_at_once(world: &mut World, node: usize, requests: impl Iterator<Item = (u32, String)>) {
    world.with_turn(node, 0, |turn| {
        for (slot, (connection, text)) in (0..).zip(requests) {
            let Step::Command { command, framing, .. } = Session::new(Options::default()).step(text.as_bytes()) else {
                panic!("{text}")
            };
            let origin = Origin::Connection(Ticket { connection, generation: 0, slot, descriptor: 0 });
            assert!(turn.submit(origin, &command, framing.head, framing.words));
        }
    });
}

/// The answers of the next second, by client and number.
fn answers(world: &mut World) -> BTreeMap<(usize, u32), String> {
    let (end, mut answers) = (world.now + 1000, BTreeMap::new());
    while world.step(end) {
        answers.extend(
            world.answers.drain(..).map(|((client, _), slot, bytes)| ((client, slot), String::from_utf8(bytes).unwrap())),
        );
    }
    answers
}

/// Symptom: 3,000 clients that read one key through another node got misses. Cause: each request walked the chain of the key, and each answer woke
/// all that waited, until the core counted as away. Cure: shared answers, and neither walks nor wakes.
#[test]
fn ten_thousand_reads_of_one_key_share_few_requests() {
    let (mut story, owner, other) = hot_key(None);
    send_at_once(&mut story.world, other, (1..=10_000).map(|client| (client, "get hot\r\n".into())));
    assert_eq!(answers(&mut story.world).values().filter(|answer| answer.contains("old")).count(), 10_000);
    let served = story.world.nodes[owner].cores[0].cluster.as_ref().unwrap().figures.served;
    assert!(served < 500, "{served} requests");
}

#[test]
fn beyond_the_window_of_a_link_each_client_of_a_hot_key_keeps_its_order() {
    let (mut story, _, other) = hot_key(None);
    assert_eq!(story.ask(other, "set hot 0 0 1\r\n0\r\n"), "STORED");
    let mut random = Random(1);
    let request = |_| (random.below(1000) as u32, if random.below(3) == 0 { "incr hot 1\r\n" } else { "get hot\r\n" }.into());
    send_at_once(&mut story.world, other, (0..9000).map(request));
    let seen = answers(&mut story.world).into_iter().map(|((client, _), answer)| (client, numbers(answer.as_bytes())[0]));
    let seen: Vec<(usize, usize)> = seen.collect();
    assert!(seen.len() == 9000 && seen.is_sorted());
}

#[test]
fn a_read_that_shares_an_answer_from_before_an_acknowledged_write_is_caught() {
    let tell = |mistake| {
        let (mut story, owner, other) = hot_key(mistake);
        story.world.delay_all(Way::Answers(owner, (other, 0)), 100);
        send_at_once(&mut story.world, other, (1..=100).map(|client| (client, "get hot\r\n".into())));
        story.pause(20);
        assert_eq!(story.ask(owner, "set hot 0 0 3\r\nnew\r\n"), "STORED");
        send_at_once(&mut story.world, other, [(101, "get hot\r\n".into())].into_iter());
        answers(&mut story.world)[&(101, 0)].contains("new")
    };
    assert!(tell(None) && !tell(Some(Mistake::SharedLate)));
}
