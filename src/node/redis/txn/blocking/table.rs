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
//! Lives here: the indexes. Not here: how a waiter is served (`blocking`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::time::Instant;

use crate::key::KeyName;
use crate::routing::{Reader, ShardId, Ticket};
use crate::types::blocking::{Blocking, Want};

/// The blocked clients of a node.
#[derive(Default)]
pub(in crate::node::redis::txn) struct Waiters {
    by_turn: BTreeMap<Turn, Waiter>,
    /// Indexed first by the hash of the whole key, because a core reports only that hash when a key arrives.
    by_key: HashMap<u64, HashMap<KeyName, BTreeSet<Turn>>>,
    /// The waiters in `by_key` that read streams.
    readers: HashMap<KeyName, BTreeSet<(Want, Turn)>>,
    /// The number of streams that consumers of groups wait for.
    consumed_keys_count: usize,
    moves_count: usize,
    by_client: HashMap<Reader, Turn>,
    deadlines: BTreeSet<(Instant, Turn)>,
    last: Turn,
}

/// A waiter's sequence number, in order of arrival. The default precedes all waiters.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node::redis::txn) struct Turn(u64);

impl Turn {
    /// Before all waiters.
    pub const FIRST: Self = Self(0);
    /// After all waiters.
    pub const LAST: Self = Self(u64::MAX);
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub(in crate::node::redis::txn) struct Client {
    pub core: ShardId,
    pub ticket: Ticket,
}

/// A client that waits for one of its keys.
pub(in crate::node::redis::txn) struct Waiter {
    pub client: Client,
    pub command: Blocking,
    pub deadline: Option<Instant>,
    /// The reply at the deadline.
    pub nothing: Vec<u8>,
}

impl Client {
    /// The client's connection.
    pub fn reader(self) -> Reader {
        (self.core, self.ticket.connection, self.ticket.generation)
    }
}

impl Waiters {
    /// Adds a waiter after all others. Returns the keys that had no waiter before.
    pub fn insert(&mut self, waiter: Waiter) -> Vec<KeyName> {
        self.last.0 += 1;
        self.moves_count += usize::from(waiter.command.is_move());
        let mut keys = waiter.command.awaited_keys();
        keys.retain(|key| {
            let turns = self.by_key.entry(key.hash()).or_default().entry(key.clone()).or_default();
            turns.insert(self.last) && turns.len() == 1
        });
        for (key, want) in waiter.command.wants() {
            let readers = self.readers.entry(key).or_default();
            let had_consumer = has_consumer(readers);
            readers.insert((want, self.last));
            self.consumed_keys_count += usize::from(!had_consumer && has_consumer(readers));
        }
        self.by_client.insert(waiter.client.reader(), self.last);
        self.deadlines.extend(waiter.deadline.map(|deadline| (deadline, self.last)));
        self.by_turn.insert(self.last, waiter);
        keys
    }

    /// Removes a waiter. Also returns the keys whose hash has no waiter any more.
    pub fn remove(&mut self, turn: Turn) -> Option<(Waiter, Vec<KeyName>)> {
        let waiter = self.by_turn.remove(&turn)?;
        self.by_client.remove(&waiter.client.reader());
        self.moves_count -= usize::from(waiter.command.is_move());
        if let Some(deadline) = waiter.deadline {
            self.deadlines.remove(&(deadline, turn));
        }
        for (key, want) in waiter.command.wants() {
            let Some(readers) = self.readers.get_mut(&key) else { continue };
            let had_consumer = has_consumer(readers);
            readers.remove(&(want, turn));
            self.consumed_keys_count -= usize::from(had_consumer && !has_consumer(readers));
            if readers.is_empty() {
                self.readers.remove(&key);
            }
        }
        let mut keys = waiter.command.awaited_keys();
        keys.retain(|key| {
            let Some(named) = self.by_key.get_mut(&key.hash()) else { return false };
            if named.get_mut(key).is_some_and(|turns| turns.remove(&turn) && turns.is_empty()) {
                named.remove(key);
            }
            named.is_empty() && self.by_key.remove(&key.hash()).is_some()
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

    /// How many waiters move an element to another key.
    pub fn moves_count(&self) -> usize {
        self.moves_count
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
        let next = self.by_key.get(&key.hash())?.get(key)?.range(Turn(turn.0 + 1)..).next()?;
        Some((*next, self.by_turn.get(next)?))
    }

    /// The next waiter after `last` that reads this stream, ordered by the entries that it wants, then by arrival.
    pub fn next_reader(&self, key: &KeyName, last: &(Want, Turn)) -> Option<(Want, Turn, &Waiter)> {
        let (want, turn) = self.readers.get(key)?.range((Bound::Excluded(last), Bound::Unbounded)).next()?;
        Some((want.clone(), *turn, self.by_turn.get(turn)?))
    }

    /// Whether all waiters of a key read streams.
    pub fn has_only_readers(&self, key: &KeyName) -> bool {
        let turns = self.by_key.get(&key.hash()).and_then(|named| named.get(key));
        self.readers.get(key).zip(turns).is_some_and(|(readers, turns)| readers.len() == turns.len())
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
        let mut claims = wants.map_while(|(want, _)| if let Want::Group(_, claim_ms) = want { Some(claim_ms) } else { None });
        claims.any(Option::is_some)
    }

    /// Whether a client waits for this key.
    pub fn awaits(&self, key: &KeyName) -> bool {
        self.behind(key, Turn::default()).is_some()
    }

    /// All awaited keys, each once.
    pub fn keys(&self) -> Vec<KeyName> {
        self.by_key.values().flat_map(HashMap::keys).cloned().collect()
    }

    /// The awaited keys with these hashes.
    pub fn keys_with(&self, hashes: &[u64]) -> Vec<KeyName> {
        hashes.iter().filter_map(|hash| self.by_key.get(hash)).flat_map(HashMap::keys).cloned().collect()
    }

    /// The earliest deadline, and its waiter.
    pub fn next_deadline(&self) -> Option<(Instant, Turn)> {
        self.deadlines.first().copied()
    }
}

/// Whether one of a stream's readers is the consumer of a group. Consumers sort last.
fn has_consumer(readers: &BTreeSet<(Want, Turn)>) -> bool {
    matches!(readers.last(), Some((Want::Group(..), _)))
}
