//! Random pipelines of several clients at once, and a search for one order of their commands that explains all answers.
//!
//! ```text
//!   round:  each client sends a pipeline --> all answers are read --> one more client reads all keys --> judged --> next round
//! ```
//!
//! The order must keep that of each pipeline, and that of the rounds: strict serializability, as far as these clients can tell.
//! The state after a crash or in a backup must lie on the way of such an order, also if the crash comes within a round.
//! `ONE_SERVER_ROUNDS` asks for more rounds.
//!
//! Lives here: the commands, their model, the search. Not here: single stories (`one_server`).

mod setups;
mod slow_writes;

use std::collections::HashSet;

use support::node::Node;
use support::random::Random;
use support::redis::Redis;

use super::{ALWAYS, ALWAYS_ON_FOUR, start, tool};
use crate::disk::folder::Site;

const KEYS_COUNT: usize = 6;
const QUEUES_COUNT: usize = 3;
const CLIENTS_COUNT: usize = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    values: [Option<u64>; KEYS_COUNT],
    /// Of lists whose elements are all alike.
    lengths: [u64; QUEUES_COUNT],
}

#[derive(Clone, Debug)]
enum Command {
    Set(usize, u64),
    Get(usize),
    Increment(usize),
    SetAll(Vec<usize>, u64),
    GetAll(Vec<usize>),
    Delete(Vec<usize>),
    Rename(usize, usize),
    /// A transaction that sets the first key and reads the second.
    Transaction(usize, usize, u64),
    /// A script that copies the first key to the second. With `true` it builds their names, so it reaches them one by one.
    Copy(usize, usize, bool),
    /// Watches and reads the first key, and then sets the second in a transaction.
    Watch(usize, usize, u64),
    Push(usize),
    /// A pop that blocks for a moment.
    Pop(usize),
    /// The same with a move to the next queue.
    Move(usize),
    /// `DBSIZE`.
    Count,
    /// `KEYS`, without the queues.
    Names,
    /// `FLUSHALL`, or `FLUSHDB`.
    Flush(&'static str),
    /// A transaction that sets the first key, counts all, and sets the second.
    CountBetween(usize, usize, u64),
}

/// A command with its answer.
#[derive(Clone, Debug)]
struct Call(Command, String);

impl Command {
    fn draw(random: &mut Random) -> Self {
        let (key, value) = (random.below(KEYS_COUNT as u64) as usize, random.below(1_000_000));
        let other = (key + 1 + random.below(KEYS_COUNT as u64 - 1) as usize) % KEYS_COUNT;
        let several = (0..2 + random.below(5) as usize).map(|step| (key + step) % KEYS_COUNT).collect();
        let queue = key % QUEUES_COUNT;
        match random.below(31) {
            0..5 => Self::Set(key, value),
            5..9 => Self::Get(key),
            9 => Self::Increment(key),
            10..13 => Self::SetAll(several, value),
            13..16 => Self::GetAll(several),
            16 => Self::Delete(several),
            17 => Self::Rename(key, other),
            18 | 25 | 26 => Self::Transaction(key, other, value),
            19 => Self::Copy(key, other, random.one_in(2)),
            20 => Self::Watch(key, other, value),
            21 => Self::Push(queue),
            22 | 23 => Self::Pop(queue),
            24 => Self::Move(queue),
            27 => Self::Count,
            28 => Self::Names,
            29 => Self::Flush(random.pick(&["FLUSHALL", "FLUSHDB"])),
            _ => Self::CountBetween(key, other, value),
        }
    }

    fn requests(&self) -> String {
        let words = |keys: &[usize], behind: &str| keys.iter().map(|key| format!(" k{key}{behind}")).collect::<String>();
        // No other client may see the first write.
        let copy = |source, target| {
            format!(
                "EVAL return({{redis.call('set',{target},-1),redis.call('set',{target},redis.call('get',{source})or(0))}})[2]"
            )
        };
        match self {
            Self::Set(key, value) => format!("SET k{key} {value}"),
            Self::Get(key) => format!("GET k{key}"),
            Self::Increment(key) => format!("INCR k{key}"),
            Self::SetAll(keys, value) => format!("MSET{}", words(keys, &format!(" {value}"))),
            Self::GetAll(keys) => format!("MGET{}", words(keys, "")),
            Self::Delete(keys) => format!("DEL{}", words(keys, "")),
            Self::Rename(key, other) => format!("RENAME k{key} k{other}"),
            Self::Transaction(key, other, value) => format!("MULTI; SET k{key} {value}; GET k{other}; EXEC"),
            Self::Copy(key, other, false) => format!("{} 2 k{key} k{other}", copy("KEYS[1]", "KEYS[2]")),
            Self::Copy(key, other, true) => format!("{} 0 {key} {other}", copy("'k'..ARGV[1]", "'k'..ARGV[2]")),
            Self::Watch(key, other, value) => format!("WATCH k{key}; GET k{key}; MULTI; SET k{other} {value}; EXEC"),
            Self::Push(queue) => format!("RPUSH q{queue} job"),
            Self::Pop(queue) => format!("BLPOP q{queue} 0.001"),
            Self::Move(queue) => format!("BRPOPLPUSH q{queue} q{} 0.001", (queue + 1) % QUEUES_COUNT),
            Self::Count => "DBSIZE".into(),
            Self::Names => "KEYS k*".into(),
            Self::Flush(name) => (*name).into(),
            Self::CountBetween(key, other, value) => format!("MULTI; SET k{key} {value}; DBSIZE; SET k{other} {value}; EXEC"),
        }
    }

    /// Reads the answers to `requests`. Of a watch whose transaction has failed, only the read is left.
    fn answered(self, client: &mut Redis) -> Call {
        let mut answers: Vec<String> = self.requests().split("; ").map(|_| client.answer()).collect();
        match self {
            Self::Watch(key, ..) if answers[4] == "nil" => Call(Self::Get(key), answers.remove(1)),
            Self::Watch(..) => Call(self, answers.remove(1)),
            _ => Call(self, answers.pop().unwrap()),
        }
    }

    /// The answer of one server.
    fn apply(&self, State { values: state, lengths }: &mut State) -> String {
        let show = |value: Option<u64>| value.map_or("nil".into(), |value| value.to_string());
        let queues_count = lengths.iter().filter(|length| **length > 0).count();
        match *self {
            Self::Count => return (state.iter().flatten().count() + queues_count).to_string(),
            Self::Names => {
                let present = (0..KEYS_COUNT).filter(|&key| state[key].is_some());
                return present.map(|key| format!("k{key}")).collect::<Vec<_>>().join(" ");
            }
            Self::Flush(_) => (*state, *lengths) = Default::default(),
            Self::CountBetween(key, other, value) => {
                state[key] = Some(value);
                let count = state.iter().flatten().count() + queues_count;
                state[other] = Some(value);
                return format!("OK {count} OK");
            }
            Self::Get(key) => return show(state[key]),
            Self::GetAll(ref keys) => return keys.iter().map(|&key| show(state[key])).collect::<Vec<_>>().join(" "),
            Self::Delete(ref keys) => return keys.iter().filter(|&&key| state[key].take().is_some()).count().to_string(),
            Self::Increment(key) => return state[key].insert(state[key].unwrap_or(0) + 1).to_string(),
            Self::Rename(key, _) if state[key].is_none() => return "ERR no such key".into(),
            Self::Rename(key, other) => state[other] = state[key].take(),
            Self::Set(key, value) => state[key] = Some(value),
            Self::SetAll(ref keys, value) => keys.iter().for_each(|&key| state[key] = Some(value)),
            Self::Copy(key, other, _) => state[other] = state[key].or(Some(0)),
            Self::Transaction(key, other, value) => {
                state[key] = Some(value);
                return format!("OK {}", show(state[other]));
            }
            Self::Watch(key, other, value) => {
                state[other] = Some(value);
                return show(state[key]);
            }
            Self::Push(queue) => {
                lengths[queue] += 1;
                return lengths[queue].to_string();
            }
            Self::Pop(queue) | Self::Move(queue) if lengths[queue] == 0 => return "nil".into(),
            Self::Pop(queue) => {
                lengths[queue] -= 1;
                return format!("q{queue} job");
            }
            Self::Move(queue) => {
                lengths[queue] -= 1;
                lengths[(queue + 1) % QUEUES_COUNT] += 1;
                return "job".into();
            }
        }
        "OK".into()
    }
}

/// The pipelines of all clients between two moments of rest.
#[derive(Debug)]
struct Round {
    start: State,
    pipelines: Vec<Vec<Call>>,
    end: State,
}

impl Round {
    fn has_order(&self) -> bool {
        self.passes(self.start)
    }

    /// Whether the pipelines can be merged into one order that leads from the start through `cut` to the end.
    fn passes(&self, cut: State) -> bool {
        let (mut open, mut seen) = (vec![(vec![0; self.pipelines.len()], self.start, self.start == cut)], HashSet::new());
        while let Some((places, state, has_passed)) = open.pop() {
            let is_complete = places.iter().zip(&self.pipelines).all(|(place, pipeline)| *place == pipeline.len());
            if has_passed && is_complete && state == self.end {
                return true;
            }
            for (client, pipeline) in self.pipelines.iter().enumerate() {
                let Some(Call(command, answer)) = pipeline.get(places[client]) else { continue };
                let (mut places, mut state) = (places.clone(), state);
                places[client] += 1;
                let is_possible = command.apply(&mut state) == *answer;
                let next = (places, state, has_passed || state == cut);
                if is_possible && seen.insert(next.clone()) {
                    open.push(next);
                }
            }
        }
        false
    }
}

/// Whether some beginnings of the pipelines, merged into one order, lead from `start` to `end`. They have the answered commands.
fn has_beginning(start: State, answered: &Call, pipelines: &[Vec<Command>], end: State) -> bool {
    let (mut open, mut seen) = (vec![(vec![0; pipelines.len()], start)], HashSet::new());
    while let Some((places, state)) = open.pop() {
        if places[0] > 0 && state == end {
            return true;
        }
        for (client, pipeline) in pipelines.iter().enumerate() {
            let Some(command) = pipeline.get(places[client]) else { continue };
            let (mut later, mut changed) = (places.clone(), state);
            later[client] += 1;
            let outcomes = match command {
                _ if client == 0 && places[0] == 0 => {
                    Vec::from_iter((answered.0.apply(&mut changed) == answered.1).then_some(changed))
                }
                _ => {
                    command.apply(&mut changed);
                    // A transaction with a watch may have failed.
                    [changed].into_iter().chain(matches!(command, Command::Watch(..)).then_some(state)).collect()
                }
            };
            open.extend(outcomes.into_iter().map(|state| (later.clone(), state)).filter(|next| seen.insert(next.clone())));
        }
    }
    false
}

/// The clients of one node.
struct Players {
    seed: u64,
    random: Random,
    clients: [Redis; CLIENTS_COUNT],
    reader: Redis,
    state: State,
}

impl Players {
    fn new(server: &Node, seed: u64) -> Self {
        let (clients, mut reader) = ([(); CLIENTS_COUNT].map(|()| server.redis()), server.redis());
        Self { seed, random: Random(seed), clients, state: read_state(&mut reader), reader }
    }

    /// Plays a round and judges it.
    fn play(&mut self) -> Round {
        let round = self.record();
        assert!(round.has_order(), "seed {}: {round:?}", self.seed);
        round
    }

    fn send(&mut self) -> [Vec<Command>; CLIENTS_COUNT] {
        self.clients.each_mut().map(|client| {
            let commands: Vec<Command> = (0..=self.random.below(5)).map(|_| Command::draw(&mut self.random)).collect();
            client.send(&commands.iter().map(Command::requests).collect::<Vec<_>>().join("; "));
            commands
        })
    }

    fn record(&mut self) -> Round {
        // Beside a key of another database, `FLUSHDB` deletes key by key.
        if self.random.one_in(4) {
            assert_eq!(self.reader.ask("SELECT 1; SET other 1; SELECT 0"), "OK; OK; OK");
        }
        let sent = self.send();
        let answered = |(commands, client): (Vec<Command>, &mut Redis)| {
            commands.into_iter().map(|command| command.answered(client)).collect()
        };
        let pipelines = sent.into_iter().zip(&mut self.clients).map(answered).collect();
        let round = Round { start: self.state, pipelines, end: read_state(&mut self.reader) };
        self.state = round.end;
        round
    }
}

fn read_state(reader: &mut Redis) -> State {
    read_state_of(reader, "")
}

/// The state of the keys whose names begin with a hash tag.
fn read_state_of(reader: &mut Redis, tag: &str) -> State {
    let keys: String = (0..KEYS_COUNT).map(|key| format!(" {tag}k{key}")).collect();
    let values: Vec<_> = reader.ask(&format!("MGET{keys}")).split(' ').map(|value| value.parse().ok()).collect();
    let lengths = std::array::from_fn(|queue| reader.ask(&format!("LLEN {tag}q{queue}")).parse().unwrap());
    State { values: values.try_into().unwrap(), lengths }
}

fn rounds_count() -> u64 {
    std::env::var("ONE_SERVER_ROUNDS").map_or(600, |count| count.parse().unwrap())
}

fn judge(server: &Node, seed: u64) {
    let mut players = Players::new(server, seed);
    (0..rounds_count()).for_each(|_| drop(players.play()));
}

/// Starts a node on a folder that these rounds have left, and judges its state.
fn judge_folder(site: &Site, options: &str, rounds: &[Round]) {
    let state = read_state(&mut site.start(options).server.redis());
    assert!(rounds.iter().rev().any(|round| round.passes(state)), "{options}: {state:?} is not in {rounds:?}");
}

/// Symptom: a reader saw a pipeline's last write without its first, and two `MSET`s left a mixture. Cause: each core executed its part
/// when it came. Cure: the sequencer.
#[test]
#[ignore = "slow"]
fn the_commands_of_all_clients_have_one_order() {
    let options = ["--cores 4", "--cores 8", "--cores 4 --crossing read", "--cores 3 --crossing hop", "--cores 4 --io epoll"];
    (1..).zip(options).for_each(|(seed, options)| judge(&start(options), seed));
}

#[test]
#[ignore = "slow"]
fn the_commands_have_one_order_with_a_log() {
    let site = Site::new();
    judge(&site.start("--cores 4 --durability everysec").server, 11);
    let run = site.start(ALWAYS_ON_FOUR);
    let mut players = Players::new(&run.server, 14);
    (0..rounds_count() / 4).for_each(|_| drop(players.play()));
}

#[test]
#[ignore = "slow"]
fn the_commands_have_one_order_when_half_of_all_borrows_fail() {
    for (seed, options) in (15..).zip(["--cores 8", "--cores 4 --durability everysec --disable_evictions"]) {
        let site = Site::new();
        site.switch("failing_borrows", true);
        judge(&site.start(options).server, seed);
    }
}

#[test]
#[ignore = "slow"]
fn the_commands_have_one_order_when_direct_requests_pause() {
    for (seed, fault) in (17..).zip(["slow_reads", "slow_writes"]) {
        let site = Site::new();
        site.switch(fault, true);
        let run = site.start("--cores 8");
        let mut players = Players::new(&run.server, seed);
        (0..rounds_count() / 3).for_each(|_| drop(players.play()));
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_leaves_a_state_of_that_order() {
    for options in ["--cores 4 --durability everysec", "--cores 8 --durability everysec"] {
        let site = Site::new();
        for seed in 0..rounds_count() / 100 {
            judge_folder(&site, options, &play_and_crash(&site, options, seed));
        }
    }
}

fn play_and_crash(site: &Site, options: &str, seed: u64) -> Vec<Round> {
    let run = site.start(options);
    let mut players = Players::new(&run.server, seed);
    // The second sync is one of a series of epochs for sure.
    (0..2).for_each(|_| assert!(players.reader.ask("SELECT 1; INCR syncs; SELECT 0; WAITAOF 1 0 0").ends_with("1 0")));
    (0..5 + seed % 7).map(|_| players.play()).collect()
}

/// Kills a node in `always` at the first answer of a round. Returns whether the next start has a beginning of that round.
fn keeps_beginning_of_round(site: &Site, options: &str, seed: u64) -> bool {
    let run = site.start(options);
    let mut players = Players::new(&run.server, seed);
    (0..seed % 3).for_each(|_| drop(players.play()));
    let sent = players.send();
    let answered = sent[0][0].clone().answered(&mut players.clients[0]);
    drop(run);
    has_beginning(players.state, &answered, &sent, read_state(&mut site.start(options).server.redis()))
}

/// Symptom: in `always`, a crash tore an unanswered `MSET` or script. Cause: each log was synced by itself. Cure: epochs.
#[test]
#[ignore = "slow"]
fn a_crash_within_a_round_leaves_a_beginning_of_it() {
    for options in [ALWAYS_ON_FOUR, "--cores 8 --durability always"] {
        let site = Site::new();
        (0..rounds_count() / 60)
            .for_each(|seed| assert!(keeps_beginning_of_round(&site, options, seed), "{options}: seed {seed}"));
    }
}

#[test]
#[ignore = "slow"]
fn logs_that_are_synced_by_themselves_are_caught() {
    let site = Site::new();
    site.switch("no_epochs", true);
    let caught = (0..500).find(|&seed| !keeps_beginning_of_round(&site, "--cores 8 --durability always", seed));
    println!("caught in crash {}", caught.unwrap());
}

#[test]
#[ignore = "slow"]
fn a_node_that_keeps_no_order_or_ignores_watches_or_the_global_lock_is_caught() {
    for (fault, cores) in [("unordered", 4), ("unordered", 8), ("blind_watch", 4), ("no_global_lock", 4)] {
        let site = Site::new();
        site.switch(fault, true);
        let run = site.start(&format!("--cores {cores}"));
        let mut players = Players::new(&run.server, 13);
        let caught = (0..20_000).find(|_| !players.record().has_order());
        println!("{fault} on {cores} cores is caught in round {}", caught.expect(fault));
    }
}

#[test]
#[ignore = "slow"]
fn logs_that_end_by_themselves_are_caught() {
    let (site, options) = (Site::new(), "--cores 8 --durability everysec");
    site.switch("no_epochs", true);
    let is_caught = |seed: &u64| {
        let rounds = play_and_crash(&site, options, *seed);
        let state = read_state(&mut site.start(options).server.redis());
        !rounds.iter().any(|round| round.passes(state))
    };
    println!("caught in crash {}", (0..200).find(is_caught).unwrap());
}

#[test]
#[ignore = "slow"]
fn a_backup_has_a_state_of_that_order() {
    for options in ["--cores 4 --durability everysec", "--cores 8 --durability everysec", ALWAYS] {
        let site = Site::new();
        let run = site.start(options);
        let mut players = Players::new(&run.server, 12);
        let back_up = |_| {
            let (copy, mut rounds) = (Site::new(), Vec::new());
            std::thread::scope(|scope| {
                let backup = scope.spawn(|| tool("backup", &copy, Some(&site)).unwrap());
                while rounds.is_empty() || !backup.is_finished() {
                    rounds.push(players.play());
                }
            });
            (copy, rounds)
        };
        let backups: Vec<_> = (0..rounds_count() / 150).map(back_up).collect();
        drop(run);
        backups.iter().for_each(|(copy, rounds)| judge_folder(copy, options, rounds));
    }
}

#[test]
fn the_search_finds_no_order_for_a_mixture_an_overtaken_write_or_a_hole() {
    let call = |command, answer: &str| Call(command, answer.into());
    let state =
        |first, second| State { values: std::array::from_fn(|key| [first, second].get(key).copied()), ..State::default() };
    let round = |pipelines: &[Vec<Call>], end| Round { start: State::default(), pipelines: pipelines.to_vec(), end };
    let msets = [1, 2].map(|value| vec![call(Command::SetAll(vec![0, 1], value), "OK")]);
    assert!(round(&msets, state(1, 1)).has_order() && !round(&msets, state(1, 2)).has_order());
    assert!(round(&msets, state(1, 1)).passes(state(2, 2)) && !round(&msets, state(1, 1)).passes(state(1, 2)));
    let writes = [Command::SetAll(vec![0, 1], 1), Command::Set(0, 2), Command::Set(1, 2)].map(|write| call(write, "OK"));
    let writes = round(&[writes.into()], state(2, 2));
    assert!(writes.passes(state(2, 1)) && !writes.passes(state(1, 2)));
    for (first, is_possible) in [("1", true), ("nil", false)] {
        let writes = vec![call(Command::Set(0, 1), "OK"), call(Command::Set(1, 1), "OK")];
        let reads = vec![call(Command::Get(1), "1"), call(Command::Get(0), first)];
        assert_eq!(round(&[writes, reads], state(1, 1)).has_order(), is_possible);
    }
}
