//! Queues the clients of this node that block on ordered keys: BLPOP and its relatives.
//!
//! ```text
//!   first try --nothing--> a line for each key --the leader wakes it--> its first waiter tries --served--> two try --> four ..
//!                                    ^-------------------------------------------nothing---------------------------------'
//! ```
//!
//! A *line* is the queue of waiters that want the same thing from one key. A *try* is an ordinary request, so it takes effect
//! once, whichever node leads. A waiter has one try in flight at a time, and its wait does not end before that try has an
//! outcome. So no element is popped for a client that was told of a timeout. If the first waiter of a line finds nothing, so
//! would the others. So a write costs one try, however many clients wait.
//!
//! Lives here: the lines, their order and the end of a wait. Not here: the leader's part (`state_machine::request::blocking`),
//! the arguments of the commands (`types::blocking`), the socket (`runtime`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::Client;
use super::tasks::{Notice, Outbox, Purpose};
use crate::call::batch::Batch;
use crate::call::databases::hash_tag::Home;
use crate::call::{Answer, Kind, Protocol};
use crate::command::{Call, Wait};
use crate::key::KeyName;
use crate::ordered::places::{GROUPS_COUNT, group_of};
use crate::ordered::state_machine::request::{self, Outcome, Role};
use crate::routing::Reader;
use crate::time::{Monotonic, Timestamp};
use crate::types::blocking::{Blocking, Want};
use crate::types::stream::LOOK;

#[derive(Default)]
pub(super) struct Waiters {
    /// The waiters by arrival number, which this file calls `turn`.
    waiters: BTreeMap<u64, Waiter>,
    turns: BTreeMap<Reader, u64>,
    last_turn: u64,
    deadlines: BTreeSet<(Monotonic, u64)>,
    lines: BTreeMap<LineId, Line>,
    /// Lines that may be able to begin a round of tries.
    due: BTreeSet<LineId>,
    /// Wake-ups so far, by group. A wake-up can overtake the outcome of an earlier try, whose waiter may have no line yet.
    wakes_counts: BTreeMap<u8, u64>,
    /// The group whose lines were polled last.
    looked_at: u8,
}

struct Waiter {
    client: Client,
    home: Home,
    command: Blocking,
    since: Monotonic,
    /// Set when the waiter joins its lines.
    wait: Option<Wait>,
    lines: Vec<LineId>,
    /// One of its own tries has found nothing, so a null reply would be correct.
    has_missed: bool,
    trying: Option<Try>,
    /// The wait ends with the outcome of the try in flight.
    is_ending: bool,
    /// The client that sent `CLIENT UNBLOCK`, and whether it gave `ERROR`.
    unblocker: Option<(Client, bool)>,
}

enum Try {
    /// A try on all keys of the command, with the group's count of wake-ups when it began.
    Whole(u64),
    For(LineId),
}

/// The group, the hash of the whole key, and the operation that the waiters want.
pub(super) type LineId = (u8, u64, Lane);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Pop(Kind),
    Read(Want),
    /// The command of an embedding program, with its waiter's arrival number.
    Own(u64),
}

struct Line {
    key: KeyName,
    turns: BTreeSet<u64>,
    /// The key may have an element for the waiters.
    is_stirred: bool,
    /// The number of tries in the next round, and of tries in the current round that have no outcome yet.
    window: usize,
    trying_count: usize,
    /// A try of the current round has found nothing.
    has_missed: bool,
    is_looking: bool,
}

impl Waiters {
    pub fn begin(
        &mut self,
        client: Client,
        home: Home,
        command: Blocking,
        (now, at): (Timestamp, Monotonic),
        outbox: &mut Outbox,
    ) {
        self.last_turn += 1;
        let (turn, (wait, lines, has_missed, trying, is_ending, unblocker)) = (self.last_turn, Default::default());
        let waiter = Waiter { client, home, command, since: at, wait, lines, has_missed, trying, is_ending, unblocker };
        // A pop must not overtake the clients that wait for its key.
        let is_behind = waiter.wanted(turn).iter().any(|(id, _)| matches!(id.2, Lane::Pop(_)) && self.lines.contains_key(id));
        let wait = is_behind.then(|| waiter.command.wait(now)).flatten();
        self.turns.insert(waiter.reader(), turn);
        self.waiters.insert(turn, waiter);
        match wait {
            Some(wait) => self.park(turn, wait, |is_new| is_new, outbox),
            None => self.try_whole(turn, outbox),
        }
    }

    fn try_whole(&mut self, turn: u64, outbox: &mut Outbox) {
        let Some(waiter) = self.waiters.get_mut(&turn) else { return };
        let group = group_of(waiter.home.hash);
        waiter.trying = Some(Try::Whole(*self.wakes_counts.entry(group).or_default()));
        outbox.ask(
            waiter.client,
            group,
            Purpose::Try(turn),
            request::of_batch(waiter.home, Role::FirstTry, &waiter.command.batch),
        );
    }

    /// Adds a waiter to its lines. `is_stirred` receives whether a line is new, and returns whether to wake it.
    fn park(&mut self, turn: u64, wait: Wait, is_stirred: impl Fn(bool) -> bool, outbox: &mut Outbox) {
        let Some(waiter) = self.waiters.get_mut(&turn) else { return };
        waiter.wait = Some(wait);
        self.deadlines.extend(waiter.deadline().map(|deadline| (deadline, turn)));
        for (id, key) in waiter.wanted(turn) {
            let new = || Line {
                key,
                turns: BTreeSet::new(),
                is_stirred: false,
                window: 1,
                trying_count: 0,
                has_missed: false,
                is_looking: false,
            };
            let line = self.lines.entry(id.clone()).or_insert_with(new);
            line.is_stirred |= is_stirred(line.turns.is_empty());
            line.turns.insert(turn);
            self.due.insert(id.clone());
            waiter.lines.push(id);
        }
        outbox.tell(waiter.client, Notice::Parked);
    }

    /// Wakes the lines of a group's keys with these hashes, which may have been written.
    pub fn wake(&mut self, group: u8, hashes: RangeInclusive<u64>) {
        *self.wakes_counts.entry(group).or_default() += 1;
        for (id, line) in self.lines.range_mut(ids_of(group, hashes)) {
            line.is_stirred = true;
            self.due.insert(id.clone());
        }
    }

    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Starts a round of tries in each due line whose last round has ended. Otherwise a later waiter would get the element that
    /// an earlier one has just missed.
    pub fn start_tries(&mut self, outbox: &mut Outbox) {
        for id in std::mem::take(&mut self.due) {
            let Some(line) = self.lines.get_mut(&id).filter(|line| line.is_stirred && line.trying_count == 0) else { continue };
            for turn in line.turns.iter().take(line.window) {
                let Some(waiter) = self.waiters.get_mut(turn).filter(|waiter| waiter.trying.is_none()) else { break };
                waiter.trying = Some(Try::For(id.clone()));
                let body = request::of_batch(waiter.home, Role::LaterTry, &waiter.command.narrowed(&line.key));
                outbox.ask(waiter.client, id.0, Purpose::Try(*turn), body);
                (line.trying_count, line.is_stirred, line.has_missed) = (line.trying_count + 1, false, false);
            }
        }
    }

    pub fn handle_try(&mut self, turn: u64, outcome: &Outcome<'_>, outbox: &mut Outbox) {
        let Some(waiter) = self.waiters.get_mut(&turn) else { return };
        let tried = waiter.trying.take();
        self.due.extend(waiter.lines.iter().cloned());
        if let Some(Try::For(id)) = &tried
            && let Some(line) = self.lines.get_mut(id)
        {
            line.trying_count -= 1;
            line.has_missed |= matches!(outcome, Outcome::Waits(..) | Outcome::GivenUp(_));
            if line.trying_count == 0 {
                line.window = if line.has_missed { 1 } else { WINDOW_MAX.min(2 * line.window) };
                line.is_stirred |= !line.has_missed;
            }
        }
        let &Outcome::Waits(wait, words) = outcome else { return self.finish(turn, Some(outcome.text()), outbox) };
        // A try on one key says nothing about the other keys.
        waiter.has_missed |= matches!(tried, Some(Try::Whole(_))) || waiter.lines.len() == 1;
        if !words.is_empty() {
            let (call, mut batch) = (Call { is_line: false, ..waiter.command.call().0 }, Batch::default());
            batch.push(call, words);
            waiter.command.batch = batch;
        }
        match (waiter.is_ending, waiter.wait, tried) {
            (true, ..) => {
                waiter.wait.get_or_insert(wait);
                self.end(turn, outbox);
            }
            (false, None, Some(Try::Whole(wakes_count))) => {
                let was_woken = self.wakes_counts.get(&group_of(waiter.home.hash)) != Some(&wakes_count);
                self.park(turn, wait, |_| was_woken, outbox);
            }
            _ => {}
        }
    }

    /// Ends overdue waits, and polls the awaited keys of one group. Without the poll the leader would forget the keys, and a
    /// stream's consumer group may have been deleted without a wake-up.
    pub fn tick(&mut self, at: Monotonic, outbox: &mut Outbox) {
        while let Some(&(deadline, turn)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= at) {
            self.deadlines.remove(&(deadline, turn));
            let is_served = |id: &LineId| self.lines.get(id).is_some_and(|line| line.is_stirred || line.trying_count > 0);
            // The waiter's final try would overtake the waiters ahead of it.
            match self.waiters.get(&turn).is_some_and(|waiter| !waiter.has_missed && waiter.lines.iter().any(is_served)) {
                true => _ = self.deadlines.insert((at + 1, turn)),
                false => self.end(turn, outbox),
            }
        }
        self.looked_at = (self.looked_at + 1) % GROUPS_COUNT;
        for (id, line) in self.lines.range_mut(ids_of(self.looked_at, 0..=u64::MAX)) {
            let first = line.turns.first().and_then(|turn| self.waiters.get(turn));
            let Some(waiter) = first.filter(|_| !line.is_looking && line.trying_count == 0) else { continue };
            let look = match &id.2 {
                Lane::Read(want @ Want::Group(..)) => {
                    want.with_look(&line.key.name, |words| waiter.command.reading(LOOK, words))
                }
                _ => waiter.command.reading("exists", &[&line.key.name]),
            };
            line.is_looking = true;
            outbox.ask(
                waiter.client,
                id.0,
                Purpose::Look(Box::new(id.clone())),
                request::of_batch(waiter.home, Role::Look, &look),
            );
        }
    }

    /// Handles the outcome of a poll. If no quorum has replied, the waiters get that error, because another node may serve them.
    pub fn handle_look(&mut self, id: &LineId, outcome: &Outcome<'_>, outbox: &mut Outbox) {
        let Some(line) = self.lines.get_mut(id).filter(|line| line.is_looking) else { return };
        line.is_looking = false;
        if let Outcome::GivenUp(error) = outcome {
            let is_idle = |turn: &&u64| self.waiters.get(turn).is_some_and(|waiter| waiter.trying.is_none());
            let turns: Vec<u64> = line.turns.iter().filter(is_idle).copied().collect();
            turns.into_iter().for_each(|turn| self.finish(turn, Some(error), outbox));
        } else if outcome.text() != b":0\r\n" {
            line.is_stirred = true;
            self.due.insert(id.clone());
        }
    }

    pub fn unblock(&mut self, reader: Reader, unblocker: (Client, bool), outbox: &mut Outbox) {
        let Some((turn, waiter)) = self.turns.remove(&reader).and_then(|turn| Some((turn, self.waiters.get_mut(&turn)?)))
        else {
            return outbox.tell(unblocker.0, Notice::Answer(b":0\r\n".into()));
        };
        waiter.unblocker = Some(unblocker);
        self.end(turn, outbox);
    }

    /// Ends a wait with a null reply, as soon as that reply is correct.
    fn end(&mut self, turn: u64, outbox: &mut Outbox) {
        let Some(waiter) = self.waiters.get_mut(&turn) else { return };
        waiter.is_ending = true;
        match waiter.trying {
            Some(_) => {}
            None if waiter.has_missed || waiter.unblocker.is_some() => self.finish(turn, None, outbox),
            None => self.try_whole(turn, outbox),
        }
    }

    /// Removes a waiter that has no try in flight. Its client gets `answer`, or else the reply of an unserved wait.
    fn finish(&mut self, turn: u64, answer: Option<&[u8]>, outbox: &mut Outbox) {
        let Some(waiter) = self.waiters.remove(&turn) else { return };
        if self.turns.get(&waiter.reader()) == Some(&turn) {
            self.turns.remove(&waiter.reader());
        }
        waiter.deadline().into_iter().for_each(|deadline| _ = self.deadlines.remove(&(deadline, turn)));
        for id in &waiter.lines {
            if self.lines.get_mut(id).is_some_and(|line| line.turns.remove(&turn) && line.turns.is_empty()) {
                self.lines.remove(id);
            }
        }
        if let Some((unblocker, _)) = waiter.unblocker {
            outbox.tell(unblocker, Notice::Answer(if answer.is_none() { b":1\r\n" } else { b":0\r\n" }.into()));
        }
        let answer = answer.map_or_else(|| waiter.nothing(), <[u8]>::to_vec);
        outbox.tell(waiter.client, Notice::Served(answer, waiter.home, waiter.command));
    }
}

impl Waiter {
    fn reader(&self) -> Reader {
        (self.client.core, self.client.ticket.connection, self.client.ticket.generation)
    }

    /// Adds 1 ms, because the clock counts whole milliseconds and no wait may end early.
    fn deadline(&self) -> Option<Monotonic> {
        Some(self.since + self.wait?.patience_ms? + 1)
    }

    /// Returns the lines that the waiter belongs in, each with its key.
    fn wanted(&self, turn: u64) -> Vec<(LineId, KeyName)> {
        let line = |key: KeyName, lane| ((group_of(self.home.hash), key.hash(), lane), key);
        let kind = [Kind::LIST, Kind::ZSET].into_iter().find(|kind| self.command.takes(*kind));
        let lane = if self.command.is_foreign() { Some(Lane::Own(turn)) } else { kind.map(Lane::Pop) };
        match lane {
            Some(lane) => {
                let keys: BTreeSet<KeyName> = self.command.awaited_keys().into_iter().collect();
                keys.into_iter().map(|key| line(key, lane.clone())).collect()
            }
            None => self.command.wants().into_iter().map(|(key, want)| line(key, Lane::Read(want))).collect(),
        }
    }

    fn nothing(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut answer =
            Answer::new(&mut bytes, if self.command.call().0.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
        match (self.unblocker, self.wait) {
            (Some((_, true)), _) => answer.error("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
            (_, Some(Wait { null_array: false, .. })) => answer.null(),
            _ => answer.null_array(),
        }
        bytes
    }
}

fn ids_of(group: u8, hashes: RangeInclusive<u64>) -> RangeInclusive<LineId> {
    (group, *hashes.start(), Lane::Pop(Kind(0)))..=(group, *hashes.end(), Lane::Own(u64::MAX))
}

pub(super) fn put_back(client: Client, home: Home, command: &Batch, outbox: &mut Outbox) {
    outbox.ask(client, group_of(home.hash), Purpose::PutBack(1), request::of_batch(home, Role::PutBack, command));
}

/// Handles the outcome of a put-back. It retries after a timeout, because a duplicate element is better than a lost one.
pub(super) fn handle_put_back(
    (client, group, body): (Client, u8, Box<[u8]>),
    tries: u8,
    outcome: &Outcome<'_>,
    outbox: &mut Outbox,
) {
    match (outcome, outcome.text()) {
        (Outcome::GivenUp(_), _) if tries < PUT_BACK_TRIES_MAX => outbox.ask(client, group, Purpose::PutBack(tries + 1), body),
        (_, [b'-', error @ ..]) => {
            let error = String::from_utf8_lossy(error.trim_ascii_end());
            log::warn!("an ordered element was popped for a client that had gone, and putting it back was answered: {error}");
        }
        _ => {}
    }
}

/// The most tries of one line that are in flight at once.
const WINDOW_MAX: usize = 256;
/// These tries last for five minutes without a quorum.
const PUT_BACK_TRIES_MAX: u8 = 60;
