//! Serves the clients that wait in a ring, on many keys at once, without waiting for the network.
//!
//! ```text
//!   begin(key) --> TYPE --a value--> the oldest waiter's attempt, as a job of its core --an element--> the next 2, 4, 8 .. attempts
//!                   |                       |
//!                   +--nothing--------------+--nothing--> the round ends --> the requests that have given way go on
//! ```
//!
//! A *round* serves the waiters of one key in their order, while the key has elements. A key has one round at a time, and a waiter one
//! attempt. A request that gives way needs a round that begins after it, because its client may just have pushed an element.
//! Several attempts at once are jobs of the key's core, so that they reach the coordinator in the order of their waiters.
//!
//! Lives here: the rounds. Not here: when one is due (`blocking`, `subscriptions`), an attempt's steps (`runtime::core::txn`), readers of
//! streams, who come first (`readers`).

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Select, TryRecvError, bounded};

use super::readers::Readers;
use super::supply::Supply;
use super::{Claimed, LOOKS_MAX, ask_kind, deliver, ends_wait, finish, is_there, read_kind, remove};
use crate::call::Kind;
use crate::channel;
use crate::key::KeyName;
use crate::node::redis::txn::{Precedence, Ran, Transactions};
use crate::runtime::core::ToCore;
use crate::runtime::core::txn::{Attempted, ForWaiter};
use crate::runtime::shared::requests::ControlRequest;
use crate::runtime::shared::waiters::{Client, Turn};
use crate::types::blocking::is_pop;

/// The rounds of a node.
#[derive(Default)]
pub(in crate::node::redis::txn) struct Rounds {
    running: HashMap<KeyName, Round>,
    /// The keys that need a further round, each with the requests that wait for its end.
    wanted: HashMap<KeyName, Vec<Arc<Follower>>>,
    /// Those of them that have no running round.
    queued: VecDeque<KeyName>,
    /// The waiters whose attempts are running.
    pub(super) attempting: BTreeSet<Turn>,
}

/// A request that gives way to the waiters of some keys. Each of their rounds holds a reference, and the last one lets it go on.
pub(super) enum Follower {
    /// A command that its core repeats after an empty reply.
    Command(Client),
    /// A job of a core, by its number.
    Job { core: usize, number: u64 },
    /// This thread itself.
    Thread,
}

struct Round {
    stage: Stage,
    followers: Vec<Arc<Follower>>,
}

enum Stage {
    Reading(Readers),
    Looking(Receiver<Vec<u8>>),
    /// Without attempts, the next waiter is in one on another of its keys.
    Attempting(Wave),
}

/// Attempts that run at once.
struct Wave {
    kind: Kind,
    /// The last waiter that the round has dealt with.
    last: Turn,
    /// Oldest waiter first.
    attempts: VecDeque<Attempt>,
    /// The number of attempts of the next wave; 0 once the key was found empty.
    next_count: usize,
    /// Asked for only if a second waiter follows.
    supply: Option<Supply>,
}

struct Attempt {
    waiter: Claimed,
    result: Receiver<Attempted>,
}

impl Stage {
    /// Whether it waits for the attempt of another round.
    fn is_behind(&self) -> bool {
        match self {
            Self::Reading(readers) => readers.awaited().is_none(),
            Self::Looking(_) => false,
            Self::Attempting(wave) => wave.attempts.is_empty(),
        }
    }
}

impl Rounds {
    pub(super) fn is_running(&self, key: &KeyName) -> bool {
        self.running.contains_key(key)
    }

    fn select(&self) -> Select<'_> {
        let mut select = Select::new();
        for round in self.running.values() {
            match &round.stage {
                Stage::Reading(readers) => _ = readers.awaited().map(|reply| select.recv(reply)),
                Stage::Looking(reply) => _ = select.recv(reply),
                Stage::Attempting(wave) => _ = wave.attempts.front().map(|attempt| select.recv(&attempt.result)),
            }
        }
        select
    }

    /// Waits for a request, and counts a reply to a round as a timeout.
    pub fn receive(&self, requests: &Receiver<ControlRequest>, timeout: Duration) -> Result<ControlRequest, RecvTimeoutError> {
        if self.running.is_empty() {
            return channel::receive_within(requests, timeout);
        }
        let mut select = self.select();
        select.recv(requests);
        _ = select.ready_timeout(timeout);
        requests
            .try_recv()
            .map_err(|error| if error.is_empty() { RecvTimeoutError::Timeout } else { RecvTimeoutError::Disconnected })
    }
}

/// Asks for a round on each of these keys. A `follower` goes on when all of them have ended.
pub(super) fn begin(transactions: &mut Transactions, keys: &[KeyName], follower: Option<Arc<Follower>>) {
    for key in if transactions.paused.is_some() { &[] } else { keys } {
        let Rounds { running, wanted, queued, .. } = &mut transactions.rounds;
        if !wanted.contains_key(key) && !running.contains_key(key) {
            // A client waits for this one, and the queue may hold the polls of all keys.
            if follower.is_some() { queued.push_front(key.clone()) } else { queued.push_back(key.clone()) }
        }
        wanted.entry(key.clone()).or_default().extend(follower.clone());
    }
    follower.into_iter().for_each(|follower| release(transactions, follower));
    start_queued(transactions);
}

/// Serves the waiters of these keys, and returns when that is done.
pub(super) fn serve(transactions: &mut Transactions, keys: &[KeyName]) {
    let follower = Arc::new(Follower::Thread);
    begin(transactions, keys, Some(follower.clone()));
    run_while(transactions, |_| Arc::strong_count(&follower) > 1);
}

/// Returns when a waiter has no attempt running. It may have been served by then.
pub(super) fn await_attempt(transactions: &mut Transactions, turn: Turn) {
    run_while(transactions, |rounds| rounds.attempting.contains(&turn));
}

fn run_while(transactions: &mut Transactions, goes_on: impl Fn(&Rounds) -> bool) {
    while goes_on(&transactions.rounds) {
        transactions.rounds.select().ready();
        advance(transactions);
    }
}

/// Continues the rounds whose replies have come.
pub(in crate::node::redis::txn) fn advance(transactions: &mut Transactions) {
    if transactions.rounds.running.is_empty() {
        return;
    }
    let asking = transactions.asking;
    step_each(transactions, |_| true);
    // No reply wakes a round that is behind an attempt, and that attempt may just have ended.
    step_each(transactions, Stage::is_behind);
    transactions.asking = asking;
    start_queued(transactions);
}

fn step_each(transactions: &mut Transactions, is_due: fn(&Stage) -> bool) {
    let rounds = Vec::from_iter(transactions.rounds.running.extract_if(|_, round| is_due(&round.stage)));
    for (key, Round { stage, followers }) in rounds {
        if let Some(stage) = step(transactions, &key, stage) {
            transactions.rounds.running.insert(key, Round { stage, followers });
            continue;
        }
        followers.into_iter().for_each(|follower| release(transactions, follower));
        if transactions.rounds.wanted.contains_key(&key) {
            transactions.rounds.queued.push_front(key);
        }
    }
}

fn start_queued(transactions: &mut Transactions) {
    while transactions.rounds.running.len() < LOOKS_MAX
        && let Some(key) = transactions.rounds.queued.pop_front()
    {
        let followers = transactions.rounds.wanted.remove(&key).unwrap_or_default();
        let mut readers = Readers::new();
        let has_readers = readers.step(transactions, &key);
        let stage = if has_readers { Stage::Reading(readers) } else { Stage::Looking(ask_kind(transactions, &key)) };
        transactions.rounds.running.insert(key, Round { stage, followers });
    }
}

/// The next stage of a round, which is the same one while its reply has not come. `None` at its end.
fn step(transactions: &mut Transactions, key: &KeyName, stage: Stage) -> Option<Stage> {
    let mut wave = match stage {
        Stage::Reading(mut readers) => {
            if readers.step(transactions, key) {
                return Some(Stage::Reading(readers));
            }
            let has_others = transactions.waiters().awaits(key) && !transactions.waiters().has_only_readers(key);
            return has_others.then(|| Stage::Looking(ask_kind(transactions, key)));
        }
        Stage::Looking(reply) => match reply.try_recv() {
            Err(TryRecvError::Empty) => return Some(Stage::Looking(reply)),
            reply => Wave {
                kind: read_kind(transactions, &reply.ok()?)?,
                last: Turn::FIRST,
                attempts: VecDeque::new(),
                next_count: 1,
                supply: None,
            },
        },
        Stage::Attempting(wave) => wave,
    };
    while let Some(Attempt { waiter, result }) = wave.attempts.front() {
        let attempted = match result.try_recv() {
            Err(TryRecvError::Empty) => return Some(Stage::Attempting(wave)),
            result => result.unwrap_or(Attempted::ClientGone),
        };
        transactions.rounds.attempting.remove(&waiter.turn);
        if !conclude(transactions, key, waiter, attempted) {
            wave.next_count = 0;
        }
        wave.attempts.pop_front();
    }
    let is_behind = transactions.paused.is_none() && begin_wave(transactions, key, &mut wave);
    (is_behind || !wave.attempts.is_empty()).then_some(Stage::Attempting(wave))
}

/// Begins the attempts of the next waiters. Returns whether it has stopped at one that is in another attempt.
fn begin_wave(transactions: &mut Transactions, key: &KeyName, wave: &mut Wave) -> bool {
    let count = wave.next_count;
    wave.supply.take_if(Supply::is_spent);
    while wave.attempts.len() < count
        && let Some(waiter) = Claimed::next(transactions, key, wave.last)
    {
        let (turn, client) = (waiter.turn, waiter.client);
        let is_one_step = is_pop(transactions.registry, &waiter.command.batch)
            || waiter.command.target().is_some_and(|target| target.routing_hash() == key.routing_hash());
        if !waiter.command.takes(wave.kind) {
            wave.last = turn;
            continue;
        }
        if transactions.rounds.attempting.contains(&turn) || !(is_one_step || wave.attempts.is_empty()) {
            return true;
        }
        if !wave.attempts.is_empty() && !wave.supply.as_ref().is_some_and(Supply::allows_next) {
            break;
        }
        wave.last = turn;
        let seen = (is_one_step && count > 1).then(|| transactions.cores.shared.clock.now());
        if seen.is_some() && !is_there(transactions, client) {
            remove(transactions, turn);
            continue;
        }
        if wave.supply.is_none() && transactions.waiters().behind(key, turn).is_some() {
            wave.supply = Some(Supply::of_collection(transactions, key, wave.kind));
        }
        wave.supply.iter_mut().for_each(|supply| supply.claim(&waiter.command));
        let core = if seen.is_some() { transactions.core_of(key) } else { client.core.0.into() };
        let (batch, (sender, result)) = (waiter.command.narrowed(key), bounded(1));
        transactions.tell(core, move |core| core.attempt_for_waiter(client, batch, ForWaiter { result: sender, seen }));
        transactions.rounds.attempting.insert(turn);
        wave.attempts.push_back(Attempt { waiter, result });
        wave.next_count = (2 * count).min(WAVE_COUNT_MAX);
        // A move to another hash tag takes locks, so a later attempt could overtake it.
        if !is_one_step {
            break;
        }
    }
    false
}

/// Ends the wait of a waiter whose attempt has found an element. Returns whether the round goes on.
fn conclude(transactions: &mut Transactions, key: &KeyName, waiter: &Claimed, attempted: Attempted) -> bool {
    let &Claimed { turn, client, ref command } = waiter;
    transactions.asking = Some(client);
    let ran = match attempted {
        Attempted::Ran(ran) => ran,
        Attempted::Declined if is_there(transactions, client) => {
            transactions.execute(&command.narrowed(key), &[], None, Precedence::Waiter { target: None })
        }
        Attempted::Declined | Attempted::ClientGone => {
            remove(transactions, turn);
            return true;
        }
    };
    match ran {
        Ran::Answered(answer) if ends_wait(transactions, command, key, &answer) => {
            finish(transactions, turn, |transactions| deliver(transactions, client, command, answer));
            true
        }
        _ if command.is_foreign() => true,
        // The key is empty, perhaps because another node's client was faster. The next element belongs to this waiter, not to a later one.
        _ => {
            transactions.active_keys.add(std::slice::from_ref(key));
            false
        }
    }
}

fn release(transactions: &Transactions, follower: Arc<Follower>) {
    match Arc::into_inner(follower) {
        Some(Follower::Command(Client { core, ticket })) => {
            transactions.cores.send(core.0.into(), ToCore::Answer { ticket, bytes: Vec::new(), close: false });
        }
        Some(Follower::Job { core, number }) => transactions.tell(core, move |core| core.start_yielded_job(number)),
        Some(Follower::Thread) | None => {}
    }
}

/// The most attempts of one round at once.
pub(super) const WAVE_COUNT_MAX: usize = 64;
