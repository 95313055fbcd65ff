//! The part of a round that serves the clients that wait for entries of one stream in a ring.
//!
//! ```text
//!   one probe for each group, and one for all plain readers --news--> the first reader's read --entries--> the next 2, 4, 8 .. reads
//!                                                                            +--nothing--> skip the readers that want the same
//! ```
//!
//! Most probes find nothing, and they write nothing. Plain readers with the same command share one read.
//!
//! Lives here: these steps. Not here: the round (`rounds`), the requests (`txn::stream_reads`), the replies to clients (`streams`).

use std::collections::VecDeque;

use crossbeam_channel::{Receiver, TryRecvError};

use super::supply::Supply;
use super::{Claimed, is_there, remove, streams};
use crate::call::words::split_first;
use crate::key::KeyName;
use crate::node::redis::txn::{Transactions, ring};
use crate::runtime::shared::waiters::ReaderPlace;
use crate::txn::{Request, stream_reads};
use crate::types::blocking::{Blocking, Want};
use crate::types::stream::{Id, LOOK};

/// The progress of a round among the readers of its key.
pub(super) struct Readers {
    /// The last place that has been probed; once there is news, the last that has been read.
    last: ReaderPlace,
    has_news: bool,
    probes: VecDeque<Probe>,
    /// In the order of their places.
    reads: VecDeque<Read>,
    /// The number of reads of the next wave.
    next_count: usize,
    /// For the group of the last read. Asked for only if a second consumer follows.
    supply: Option<Supply>,
}

struct Probe {
    want: Want,
    reply: Receiver<Vec<u8>>,
}

struct Read {
    /// The place of the first waiter.
    place: ReaderPlace,
    /// They have the same command. Never empty.
    waiters: Vec<Claimed>,
    awaited: VecDeque<Receiver<Vec<u8>>>,
    replies: Vec<Vec<u8>>,
}

impl Readers {
    pub fn new() -> Self {
        Self {
            last: ReaderPlace::FIRST,
            has_news: false,
            probes: VecDeque::new(),
            reads: VecDeque::new(),
            next_count: 1,
            supply: None,
        }
    }

    /// The next reply. `None` while the next reader is in an attempt on another of its keys.
    pub fn awaited(&self) -> Option<&Receiver<Vec<u8>>> {
        self.probes.front().map(|probe| &probe.reply).or_else(|| self.reads.front()?.awaited.front())
    }

    /// Takes the replies that have come, and sends the next requests. Returns false at the end.
    pub fn step(&mut self, transactions: &mut Transactions, key: &KeyName) -> bool {
        while let Some(Probe { want, reply }) = self.probes.front() {
            let Some(reply) = take(reply) else { return true };
            if is_news(want, &reply) {
                (self.has_news, self.last) = (true, ReaderPlace::FIRST);
            }
            self.probes.pop_front();
        }
        if !self.has_news {
            self.begin_probes(transactions, key);
            return !self.probes.is_empty();
        }
        while let Some(mut read) = self.reads.pop_front() {
            while let Some(reply) = read.awaited.front().and_then(take) {
                read.replies.push(reply);
                read.awaited.pop_front();
            }
            if !read.awaited.is_empty() {
                self.reads.push_front(read);
                return true;
            }
            self.conclude(transactions, key, read);
        }
        let is_behind = transactions.paused.is_none() && self.begin_wave(transactions, key);
        is_behind || !self.reads.is_empty()
    }

    fn begin_probes(&mut self, transactions: &Transactions, key: &KeyName) {
        while self.probes.len() < PROBES_COUNT_MAX {
            let Some(place) = transactions.waiters().next_reader(key, &self.last).map(|(place, _)| place) else { return };
            let look = |arguments: &[&[u8]]| stream_reads::look(transactions.registry, key.database, LOOK, arguments);
            let reply = send(transactions, place.want.with_look(&key.name, look));
            self.last = place.beyond();
            self.probes.push_back(Probe { want: place.want, reply });
        }
    }

    /// Begins the reads of the next waiters. Returns whether it has stopped at one that is in another attempt.
    fn begin_wave(&mut self, transactions: &mut Transactions, key: &KeyName) -> bool {
        let count = self.next_count;
        self.supply.take_if(Supply::is_spent);
        while let Some((place, waiter)) = Claimed::next_reader(transactions, key, &self.last) {
            if transactions.rounds.attempting.contains(&waiter.turn) {
                return true;
            }
            let (turn, command) = (waiter.turn, &waiter.command);
            self.supply.take_if(|_| place.want != self.last.want);
            let competes = command.is_consumer() && self.reads.back().is_some_and(|read| read.place.want == place.want);
            let is_full = self.reads.len() >= count || (competes && !self.supply.as_ref().is_some_and(Supply::allows_next));
            let is_shared = |read: &&mut Read| {
                read.waiters[0].command.batch == command.batch && !command.is_consumer() && !command.is_tracked()
            };
            if let Some(read) = self.reads.back_mut().filter(is_shared) {
                read.waiters.push(waiter);
            } else if is_full {
                break;
            } else if command.is_consumer() && !is_there(transactions, waiter.client) {
                remove(transactions, turn);
                continue;
            } else {
                self.claim(transactions, key, &place, command);
                let awaited = stream_reads::reads_of(command, key).into_iter().map(|read| send(transactions, read)).collect();
                self.reads.push_back(Read { place: place.clone(), waiters: vec![waiter], awaited, replies: Vec::new() });
            }
            transactions.rounds.attempting.insert(turn);
            self.last = place;
            self.next_count = (2 * count).min(super::rounds::WAVE_COUNT_MAX);
        }
        false
    }

    fn claim(&mut self, transactions: &Transactions, key: &KeyName, place: &ReaderPlace, command: &Blocking) {
        let has_next = || transactions.waiters().next_reader(key, place).is_some_and(|(next, _)| next.want == place.want);
        if self.supply.is_none() && has_next() {
            self.supply = Some(Supply::of_stream(transactions, key, &place.want));
        }
        self.supply.iter_mut().for_each(|supply| supply.claim(command));
    }

    fn conclude(&mut self, transactions: &mut Transactions, key: &KeyName, Read { place, waiters, replies, .. }: Read) {
        waiters.iter().for_each(|waiter| _ = transactions.rounds.attempting.remove(&waiter.turn));
        let command = &waiters[0].command;
        let replies = replies.into_iter().map(|reply| stream_reads::or_lost(reply, command.is_consumer()));
        let reply = stream_reads::join(replies.collect(), command);
        if streams::ends_wait(transactions, command, key, &reply) {
            waiters.into_iter().for_each(|waiter| streams::reply_to(transactions, waiter, reply.clone()));
        } else {
            (self.last, self.next_count) = (place.beyond().max(self.last.clone()), 1);
        }
    }
}

fn send(transactions: &Transactions, request: Request) -> Receiver<Vec<u8>> {
    ring::submit(&transactions.cores, transactions.core_of(&request.key), request)
}

/// `None` if the reply has not come yet. One that broke off is empty.
fn take(reply: &Receiver<Vec<u8>>) -> Option<Vec<u8>> {
    match reply.try_recv() {
        Err(TryRecvError::Empty) => None,
        reply => Some(reply.unwrap_or_default()),
    }
}

fn is_news(want: &Want, reply: &[u8]) -> bool {
    match want {
        Want::Behind(id) => split_first(reply, false).is_some_and(|(last, _)| Id::parse(last).is_ok_and(|last| last > *id)),
        Want::Group(..) => reply == b":1\r\n",
    }
}

/// The most probes of one round at once, so that all rounds together stay below the requests that a link can have in flight.
const PROBES_COUNT_MAX: usize = 16;
