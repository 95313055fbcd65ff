//! Sets aside the requests of a batch that wait for the flash tier, so that those of other clients proceed.
//!
//! ```text
//!   batch:  | A: HSET cold | A: INCR n | B: GET hot | C: GET n |   -->   stalled: | A: HSET cold | A: INCR n | C: GET n |
//! ```
//!
//! A request stays behind the stalled ones of its connection, and behind those with one of its keys, unless both only read. So the
//! result is that of the sequencer's order. The requests of one connection in a batch stay behind together, so that the parts of a
//! command are not divided. A task or a lock waits for all stalled requests. Their values are read ahead meanwhile.
//!
//! Lives here: the stalled requests, and which others must follow them. Not here: their execution (`execute`).

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering::Release;

use super::{Batch, Role, Use};
use crate::command::Command;
use crate::engine::{Engine, is_wide};
use crate::limits;
use crate::routing::{ShardId, Ticket};
use crate::runtime::core::Core;
use crate::time::Monotonic;

/// The stalled requests of one core. Their batches count as pending, and as writing.
#[derive(Default)]
pub(super) struct Stalled {
    /// Oldest first.
    batches: Vec<Batch>,
    connections: HashSet<(ShardId, u32), ahash::RandomState>,
    /// Whether one of the requests writes a key, by the hash of the whole key.
    keys: HashMap<u64, bool, ahash::RandomState>,
    /// One of the requests may access keys that it does not name.
    has_unnamed_keys: bool,
}

impl Stalled {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub fn batches_count(&self) -> usize {
        self.batches.len()
    }

    pub fn requests_count(&self) -> usize {
        self.batches.iter().map(|batch| batch.entries().len()).sum()
    }

    /// Takes all batches out for a retry.
    pub fn take(&mut self) -> Vec<Batch> {
        std::mem::take(self).batches
    }

    /// Whether a request of a client of `source` must stay behind the stalled ones.
    pub fn holds_back(&self, engine: &Engine, source: ShardId, ticket: Ticket, command: &Command<'_>) -> bool {
        let (writes, mut shares_key) = (!command.verb.effect().is_read(), false);
        engine.each_hash(command, |hash| shares_key |= self.keys.get(&hash).is_some_and(|is_written| *is_written || writes));
        shares_key
            || self.has_unnamed_keys
            || self.connections.contains(&(source, ticket.connection))
            || engine.has_unnamed_keys(command)
    }
}

impl Core {
    /// Sets the next requests of a batch aside if they must follow stalled ones, or begin a transaction whose values are cold.
    /// Returns `None` if the next request is to be executed, and otherwise the result of `stall`.
    #[inline(never)]
    pub(super) fn stall_ahead(&mut self, batch: &mut Batch, is_resumed: bool) -> Option<bool> {
        let (engine, stalled) = (&mut self.context.shard.engine, &self.context.mesh.sequencer.stalled);
        let (first, command_of) = (batch.entries().get(batch.done_count)?, |entry| batch.request(entry).command);
        if first.role == Role::Alone && stalled.is_empty() {
            return None;
        }
        let before = batch.entries()[..batch.done_count].last().filter(|_| !is_resumed);
        let before = before.filter(|before| before.ticket.connection == first.ticket.connection);
        let is_held_back = |entry| stalled.holds_back(engine, batch.source, first.ticket, &command_of(entry));
        if before.is_none() && !stalled.is_empty() && batch.next_of_connection().iter().any(is_held_back) {
            return Some(self.stall(batch, None));
        }
        if first.role == Role::Alone || !engine.has_stubs() {
            return None;
        }
        // The commands of a transaction run in one turn: the log and blocked clients must not see a part of it.
        let is_first_part = !before.is_some_and(|before| before.is_part_with(first));
        if is_first_part && !engine.read_together(batch.next_parts().iter().map(command_of)) {
            let since = batch.starved_since.unwrap_or(self.context.at);
            return (self.context.at < since + limits::STARVED_MS_MAX).then(|| self.stall(batch, Some(since)));
        }
        if batch.starved_since.is_none_or(|since| self.context.at < since + limits::STARVED_MS_MAX) {
            engine.load_for(&command_of(first));
        }
        None
    }

    /// Sets aside the next request of a batch, which is `Busy` since `starved_since` or held back, and the later ones of its
    /// connection. Returns false if too much is stalled, or their events have slots that must be filled in order: the request then
    /// holds up all batches.
    #[cold]
    pub(super) fn stall(&mut self, batch: &mut Batch, starved_since: Option<Monotonic>) -> bool {
        let (engine, endpoint) = (&mut self.context.shard.engine, &mut self.context.mesh.sequencer);
        let has_slots = batch.has_event_slots && batch.next_of_connection().iter().any(|entry| entry.writes);
        if has_slots || endpoint.stalled.batches.iter().map(Batch::bytes).sum::<usize>() >= BYTES_MAX {
            batch.starved_since = starved_since.or(batch.starved_since);
            return false;
        }
        let mut own = endpoint.stalled.batches.pop_if(|last| last.source == batch.source).unwrap_or_else(|| {
            let (mut own, signals) = (endpoint.take_spare(Use::Sorted, endpoint.id), endpoint.shared.signals(endpoint.id));
            (own.source, own.is_exclusive) = (batch.source, true);
            signals.pending_count.fetch_add(1, Release);
            signals.exclusive_count.fetch_add(1, Release);
            own
        });
        let (stalled, start) = (&mut endpoint.stalled, own.entries().len());
        for entry in batch.next_of_connection() {
            let command = batch.request(entry).command;
            engine.read_ahead(&command);
            engine.each_hash(&command, |hash| *stalled.keys.entry(hash).or_default() |= entry.writes);
            stalled.has_unnamed_keys |= engine.has_unnamed_keys(&command);
            stalled.connections.insert((batch.source, entry.ticket.connection));
            own.push_from(batch, entry, entry.is_overdue);
        }
        batch.done_count += own.entries().len() - start;
        own.starved_since = own.starved_since.or(starved_since);
        stalled.batches.push(own);
        true
    }

    /// Whether a stalled request may name a key that the transaction thread has claimed.
    pub(super) fn stalls_claimed_key(&self) -> bool {
        let endpoint = &self.context.mesh.sequencer;
        let claims = endpoint.shared.claims();
        endpoint.stalled.batches.iter().any(|batch| {
            batch.entries().iter().any(|entry| batch.verb(entry).is_some_and(is_wide) || claims.hashes.contains(&entry.hash))
        })
    }
}

/// The memory of the stalled requests of one core, from which no more are set aside.
const BYTES_MAX: usize = 1 << 20;
