//! Indexes the blocked clients of a node. A `Turn` here is a waiter's sequence number, not an iteration of the event loop.
//!
//! ```text
//!   key --> turns, oldest first --+
//!   earliest deadline ------------+--> turn --> waiter          every step is O(log waiters)
//!   connection -------------------+
//!   stream, wanted entries -------+
//! ```
//!
//! A connection blocks on at most one command, so `--conn_limit` bounds the table.
//!
//! The cores and the transaction thread share the table, each for a few steps at a time. The thread may wait in the middle of a request,
//! so it *claims* that request's keys: cores leave their waiters to it. Engines are locked before the table, never after it.
//!
//! Lives here: the indexes and the claims. Not here: how a waiter is served (`mesh::blocking`, `node::redis::txn::blocking`).

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::hash_filter::HashFilter;
use super::waiter_keys::{Edge, WaiterKeys};
use crate::call::batch::Batch;
use crate::key::KeyName;
use crate::routing::{Reader, ShardId, Ticket};
use crate::types::blocking::{Blocking, Want};
use crate::types::stream::Id;

/// The blocked clients of a node.
#[derive(Default)]
pub(crate) struct Waiters {
    by_turn: BTreeMap<Turn, Waiter>,
    /// Indexed first by the hash of the whole key, because a core reports only that hash when a key arrives.
    by_key: HashMap<u64, Vec<Queue>, ahash::RandomState>,
    /// The waiters in `by_key` that read streams.
    readers: HashMap<KeyName, BTreeSet<ReaderPlace>>,
    /// The number of streams that consumers of groups wait for.
    consumed_keys_count: usize,
    /// The hashes of the whole keys in `by_key`, and of the targets of moves.
    pub(super) named_keys: Arc<HashFilter>,
    pub(in crate::runtime) other_keys: WaiterKeys,
    by_client: HashMap<Reader, Turn, ahash::RandomState>,
    deadlines: BTreeSet<(Instant, Turn)>,
    last: Turn,
    /// The hashes of the keys of the thread's current request.
    claimed: HashSet<u64, ahash::RandomState>,
    /// The thread serves all waiters: clients are paused, databases are being swapped, or the node is in a ring.
    pub is_all_claimed: bool,
    /// Keys that have lost their last waiter while their engines were out of reach, by their hashes. The engines still await them.
    pub deserted: HashMap<u64, KeyName, ahash::RandomState>,
    /// Commands that put back the elements of clients that have gone, for the thread.
    pub undone: Vec<Batch>,
    /// The clients whose first attempt a core of a ring has made, for the thread to insert.
    pub newcomers: Vec<Waiter>,
    /// The jobs of a ring's cores that wait until the thread has served the waiters of their keys.
    pub yielding: Vec<Yielding>,
    /// The end of the thread's sleep.
    thread_wakes_at: Option<Instant>,
}

/// A job of a core that gives way to waiters.
pub(crate) struct Yielding {
    pub core: ShardId,
    /// Identifies the job on its core.
    pub number: u64,
    /// The whole hashes of its awaited keys.
    pub hashes: Vec<u64>,
}

/// The waiters of one key.
struct Queue {
    key: KeyName,
    turns: BTreeSet<Turn>,
}

/// A waiter's sequence number, in order of arrival.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Turn(u64);

impl Turn {
    /// Before all waiters.
    pub const FIRST: Self = Self(0);
    /// After all waiters.
    pub const LAST: Self = Self(u64::MAX);
}

/// A position among the waiters that read one stream.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReaderPlace {
    pub want: Want,
    pub turn: Turn,
}

impl ReaderPlace {
    /// Before all readers.
    pub const FIRST: Self = Self { want: Want::Behind(Id::MIN), turn: Turn::FIRST };

    /// The position after all readers that will find nothing if the one here finds nothing.
    pub fn beyond(&self) -> Self {
        Self { want: self.want.clone().max(Want::Behind(Id::MAX)), turn: Turn::LAST }
    }
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub(crate) struct Client {
    pub core: ShardId,
    pub ticket: Ticket,
}

/// A client that waits for one of its keys.
pub(crate) struct Waiter {
    pub client: Client,
    pub command: Blocking,
    /// See `Blocking::awaited_keys`.
    pub keys: Vec<KeyName>,
    pub deadline: Option<Instant>,
    /// The reply at the deadline.
    pub nothing: Vec<u8>,
}

impl Waiter {
    /// A client that waits from now on, for `timeout_ms` or for ever.
    pub fn new(client: Client, command: Blocking, timeout_ms: Option<u64>, nothing: Vec<u8>) -> Self {
        let deadline = timeout_ms.and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms)));
        Self { client, keys: command.awaited_keys(), command, deadline, nothing }
    }
}

impl Client {
    /// The client's connection.
    pub fn reader(self) -> Reader {
        (self.core, self.ticket.connection, self.ticket.generation)
    }
}

impl Waiters {
    /// Adds a waiter after all others. Calls `note_first` for each key that had no waiter before.
    pub fn insert(&mut self, waiter: Waiter, mut note_first: impl FnMut(&KeyName)) {
        self.last.0 += 1;
        waiter.command.target().into_iter().for_each(|target| self.named_keys.insert(target.hash()));
        Edge::all_of(&waiter.command).into_iter().for_each(|edge| self.other_keys.insert(edge));
        for key in &waiter.keys {
            let hash = key.hash();
            self.deserted.remove(&hash);
            let queues = self.by_key.entry(hash).or_insert_with(|| {
                self.named_keys.insert(hash);
                Vec::new()
            });
            if let Some(queue) = queues.iter_mut().find(|queue| queue.key == *key) {
                queue.turns.insert(self.last);
            } else {
                queues.push(Queue { key: key.clone(), turns: BTreeSet::from([self.last]) });
                note_first(key);
            }
        }
        for (key, want) in waiter.command.wants() {
            let readers = self.readers.entry(key).or_default();
            let had_consumer = has_consumer(readers);
            readers.insert(ReaderPlace { want, turn: self.last });
            self.consumed_keys_count += usize::from(!had_consumer && has_consumer(readers));
        }
        self.by_client.insert(waiter.client.reader(), self.last);
        self.deadlines.extend(waiter.deadline.map(|deadline| (deadline, self.last)));
        self.by_turn.insert(self.last, waiter);
    }

    /// Removes a waiter, and takes its keys. Returns those whose hash has no waiter any more.
    pub fn remove(&mut self, turn: Turn) -> Option<(Waiter, Vec<KeyName>)> {
        let mut waiter = self.by_turn.remove(&turn)?;
        self.by_client.remove(&waiter.client.reader());
        waiter.command.target().into_iter().for_each(|target| self.named_keys.remove(target.hash()));
        Edge::all_of(&waiter.command).into_iter().for_each(|edge| self.other_keys.remove(edge));
        if let Some(deadline) = waiter.deadline {
            self.deadlines.remove(&(deadline, turn));
        }
        for (key, want) in waiter.command.wants() {
            let Some(readers) = self.readers.get_mut(&key) else { continue };
            let had_consumer = has_consumer(readers);
            readers.remove(&ReaderPlace { want, turn });
            self.consumed_keys_count -= usize::from(had_consumer && !has_consumer(readers));
            if readers.is_empty() {
                self.readers.remove(&key);
            }
        }
        let mut keys = std::mem::take(&mut waiter.keys);
        keys.retain(|key| {
            let Entry::Occupied(mut queues) = self.by_key.entry(key.hash()) else { return false };
            queues.get_mut().retain_mut(|queue| !(queue.turns.remove(&turn) && queue.turns.is_empty()));
            let is_deserted = queues.get().is_empty();
            if is_deserted {
                self.named_keys.remove(queues.remove_entry().0);
            }
            is_deserted
        });
        Some((waiter, keys))
    }

    /// How many keys are awaited.
    pub fn keys_count(&self) -> usize {
        self.by_key.len()
    }

    /// How many awaited keys have a waiter that is the consumer of a group.
    pub fn consumed_keys_count(&self) -> usize {
        self.consumed_keys_count
    }

    /// The sequence numbers of all waiters, oldest first.
    pub fn turns(&self) -> Vec<Turn> {
        self.by_turn.keys().copied().collect()
    }

    /// The sequence number of a connection, if it is blocked.
    pub fn turn_of(&self, client: Reader) -> Option<Turn> {
        self.by_client.get(&client).copied()
    }

    /// The oldest waiter of a key that came after `turn`.
    pub fn behind(&self, key: &KeyName, turn: Turn) -> Option<(Turn, &Waiter)> {
        let next = self.turns_of(key)?.range(Turn(turn.0 + 1)..).next()?;
        Some((*next, self.by_turn.get(next)?))
    }

    /// The next waiter after `last` that reads this stream, ordered by the entries that it wants, then by arrival.
    pub fn next_reader(&self, key: &KeyName, last: &ReaderPlace) -> Option<(ReaderPlace, &Waiter)> {
        let place = self.readers.get(key)?.range((Bound::Excluded(last), Bound::Unbounded)).next()?;
        Some((place.clone(), self.by_turn.get(&place.turn)?))
    }

    /// Whether all waiters of a key read streams.
    pub fn has_only_readers(&self, key: &KeyName) -> bool {
        self.readers.get(key).zip(self.turns_of(key)).is_some_and(|(readers, turns)| readers.len() == turns.len())
    }

    /// Whether a client waits as the consumer of a group.
    pub fn has_consumers(&self) -> bool {
        self.consumed_keys_count > 0
    }

    /// The streams that consumers of groups wait for.
    pub fn keys_of_consumers(&self) -> Vec<KeyName> {
        let consumed = self.readers.iter().filter(|(_, readers)| has_consumer(readers));
        consumed.map(|(key, _)| key.clone()).collect()
    }

    /// Whether a consumer waits for this stream with `CLAIM`: time alone may give it entries.
    pub fn has_claimer(&self, key: &KeyName) -> bool {
        let wants = self.readers.get(key).into_iter().flatten().rev();
        let mut claims = wants.map_while(|place| if let Want::Group(_, claim_ms) = place.want { Some(claim_ms) } else { None });
        claims.any(|claim_ms| claim_ms.is_some())
    }

    /// Whether a client waits for this key.
    pub fn awaits(&self, key: &KeyName) -> bool {
        self.behind(key, Turn::FIRST).is_some()
    }

    /// Whether a client waits for a key with this hash.
    pub fn awaits_hash(&self, hash: u64) -> bool {
        self.by_key.contains_key(&hash)
    }

    /// All awaited keys, each once.
    pub fn keys(&self) -> Vec<KeyName> {
        self.by_key.values().flatten().map(|queue| queue.key.clone()).collect()
    }

    /// The awaited keys with these hashes.
    pub fn keys_with(&self, hashes: &[u64]) -> Vec<KeyName> {
        hashes.iter().filter_map(|hash| self.by_key.get(hash)).flatten().map(|queue| queue.key.clone()).collect()
    }

    /// The earliest deadline, and its waiter.
    pub fn next_deadline(&self) -> Option<(Instant, Turn)> {
        self.deadlines.first().copied()
    }

    fn turns_of(&self, key: &KeyName) -> Option<&BTreeSet<Turn>> {
        self.by_key.get(&key.hash())?.iter().find(|queue| queue.key == *key).map(|queue| &queue.turns)
    }
}

/// The sleep of the transaction thread.
impl Waiters {
    /// Returns the end of the thread's next sleep: the next deadline, or `poll_at`. An earlier plan stays even if its waiter has
    /// left, or each of a busy queue's waiters would wake the thread.
    pub fn plan_sleep(&mut self, poll_at: Option<Instant>) -> Option<Instant> {
        let planned = self.thread_wakes_at.filter(|&at| at > Instant::now());
        self.thread_wakes_at =
            [planned, self.next_deadline().map(|(deadline, _)| deadline), poll_at].into_iter().flatten().min();
        self.thread_wakes_at
    }

    /// Ends that sleep in time for a waiter that a core adds. Returns whether the thread must be woken to learn of it.
    pub fn shorten_sleep(&mut self, waiter: &Waiter) -> bool {
        let poll_at = waiter.command.is_consumer().then(|| Instant::now() + POLL_PERIOD);
        let wanted = waiter.deadline.into_iter().chain(poll_at).min();
        let earlier = wanted.filter(|&wanted| self.thread_wakes_at.is_none_or(|at| wanted < at));
        self.thread_wakes_at = earlier.or(self.thread_wakes_at);
        earlier.is_some()
    }
}

/// The claims of the transaction thread.
impl Waiters {
    pub fn claim<'k>(&mut self, keys: impl IntoIterator<Item = &'k KeyName>) {
        self.claimed.extend(keys.into_iter().map(KeyName::hash));
    }

    pub fn end_claims(&mut self) {
        self.claimed.clear();
        self.claimed.shrink_to(CLAIMED_KEPT_MAX);
    }

    /// The claimed keys whose waiters access other keys too.
    pub fn claimed_sources(&self) -> Vec<KeyName> {
        let claimed = self.claimed.iter().take_while(|_| !self.other_keys.is_empty());
        let keys = claimed.filter_map(|hash| self.by_key.get(hash)).flatten().map(|queue| &queue.key);
        keys.filter(|key| self.other_keys.is_source(key.routing_hash())).cloned().collect()
    }

    pub fn is_claimed(&self, hash: u64) -> bool {
        self.is_all_claimed || self.claimed.contains(&hash)
    }
}

impl fmt::Debug for Waiters {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Waiters").finish_non_exhaustive()
    }
}

/// Whether one of a stream's readers is the consumer of a group. Consumers sort last.
fn has_consumer(readers: &BTreeSet<ReaderPlace>) -> bool {
    matches!(readers.last(), Some(ReaderPlace { want: Want::Group(..), .. }))
}

/// Interval between two polls of the awaited keys that may change without a notification.
pub(crate) const POLL_PERIOD: Duration = Duration::from_millis(20);
/// The number of deserted keys from which the thread is woken to make their engines forget them.
pub(crate) const DESERTED_COUNT_MAX: usize = 1024;
/// The capacity that the empty set of claims keeps.
const CLAIMED_KEPT_MAX: usize = 64;
