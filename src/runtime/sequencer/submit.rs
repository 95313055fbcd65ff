//! From the requests that the connections of a core have collected to the queues of their keys' cores.
//!
//! ```text
//!   a connection's batch --+-- one request, for another core --> the mesh: nothing follows it, so it needs no place in the order
//!                          +-- a key is claimed, or a disk is behind --> it waits here, and holds up no other client
//!                          +-- sorted by core, with those of the other connections --> submitted --> executed on borrowed engines
//! ```
//!
//! Lives here: this choice, once or twice in a turn. Not here: which requests of a connection are ready (`connection::redis::pipeline_order`).

use std::sync::atomic::Ordering::Relaxed;

use super::{Batch, Claims, Endpoint, Entry, Role, Sequencer, Use};
use crate::buffer::Buffer;
use crate::call::scripts::BUSY;
use crate::command::{Error, Reply};
use crate::engine::{DISK_SLOW, is_wide};
use crate::routing::Ticket;
use crate::runtime::connection::Connection;
use crate::runtime::connection::redis::pipeline_order::Staging;
use crate::runtime::context::Context;
use crate::runtime::core::Core;
use crate::runtime::mesh::CoreSet;
use crate::runtime::mesh::record::{ReplyBytes, Request};
use crate::sync::lock;
use crate::{limits, protocol};

/// The reply to one key of a command that is not submitted.
struct Refused {
    ticket: Ticket,
    reply: Buffer,
}

impl Refused {
    #[cold]
    fn of(batch: &Batch, entry: &Entry, line: &'static str) -> Self {
        let mut reply = Buffer::default();
        protocol::encode(&batch.request(entry).framing, b"", &Reply::Error(Error::Line(line)), &mut reply);
        Self { ticket: entry.ticket, reply }
    }
}

impl Core {
    /// Submits the requests that are ready. Returns whether there were any.
    pub(super) fn submit_batches(&mut self) -> bool {
        // Messages of scripts that have run here come before those of later scripts elsewhere.
        self.context.tell_news();
        self.context.mesh.sequencer.bound_spares(self.context.arena.limit_bytes());
        let (shared, mut any) = (self.context.mesh.sequencer.shared.clone(), false);
        let mut staged = std::mem::take(&mut self.context.mesh.sequencer.staged);
        self.context.mesh.sequencer.written = self.context.shard.engine.has_events_of_writes().then(Vec::new);
        let (claims, mut refused) = (shared.claims(), Vec::new());
        staged.retain(|&id| {
            let Some(connection) = self.connections.get_mut(id as usize) else { return false };
            if connection.drop_cut_command() {
                self.to_flush.push(id);
                any = true;
            }
            let (count, has_unsynced) = (connection.ready_count(), connection.held.is_some());
            let Some(staging) = connection.staging() else { return false };
            // Its requests were answered where they were staged.
            if staging.is_emptied() {
                staging
                    .replace(None, &self.context)
                    .into_iter()
                    .for_each(|batch| self.context.mesh.sequencer.recycle(Use::Staged, batch));
                self.to_flush.push(id);
                any = true;
            }
            any |= count > 0 && send(staging, count, has_unsynced, &claims, &mut self.context, &mut refused);
            staging.batch.is_some()
        });
        let (endpoint, mut targets) = (&mut self.context.mesh.sequencer, CoreSet::default());
        endpoint.staged = staged;
        if !endpoint.outgoing.is_empty() {
            let mut queues = lock(&shared.queues);
            shared.enqueue(&mut queues, endpoint.outgoing.drain(..).inspect(|batch| targets.insert(batch.target.0.into())));
            shared.guard_reads(&mut queues, endpoint.id, targets);
            // After the batches are pending: a write that does not wait for them must not get a place behind them.
            if let Some(written) = endpoint.written.take().filter(|written| !written.is_empty()) {
                self.context.mesh.shared.services.channels.order.reserve(&written);
            }
        }
        drop(claims);
        refused.into_iter().for_each(|Refused { ticket, reply }| self.place(ticket, ReplyBytes::Inline(&reply.bytes)));
        targets.remove(self.id().0.into());
        targets.members().for_each(|target| self.borrow_or_wake(target));
        any
    }

    /// See [`Endpoint::has_staged`].
    #[inline]
    pub(crate) fn has_staged(&self) -> bool {
        self.context.mesh.sequencer.has_staged()
    }

    /// Whether a connection has requests that the next turn would submit.
    pub(super) fn has_ready_batches(&self) -> bool {
        self.staged_connections().any(|connection| connection.has_news_for_sequencer())
    }

    /// Whether requests wait for a claim or a disk, whose end wakes nobody.
    pub(super) fn has_delayed_batches(&self) -> bool {
        self.staged_connections().any(|connection| connection.is_delayed())
    }

    fn staged_connections(&self) -> impl Iterator<Item = &Connection> {
        self.context.mesh.sequencer.staged.iter().filter_map(|&id| self.connections.get(id as usize))
    }
}

/// Sends the first `count` requests of a connection on their way. False if they must wait. `has_unsynced`: earlier answers wait for a disk.
fn send(
    staging: &mut Staging,
    count: usize,
    has_unsynced: bool,
    claims: &Claims,
    context: &mut Context,
    refused: &mut Vec<Refused>,
) -> bool {
    let Some(batch) = &staging.batch else { return false };
    let (ready, rest) = batch.entries().split_at(count);
    if context.shard.engine.holds_answers()
        && spans_cores(ready, has_unsynced)
        && !context.mesh.sequencer.epochs().admit_spanning(context.at)
    {
        // The log that lacks a series asks for the epoch, and its core may be asleep.
        if staging.delayed_since.is_none() {
            staging.delayed_since = Some(context.at);
            context.mesh.shared.cores.iter().for_each(|core| core.ring_doorbell());
        }
        return false;
    }
    if is_locked_by_script(context) && ready.iter().all(|entry| entry.role == Role::Alone) {
        refused.extend(ready.iter().map(|entry| Refused::of(batch, entry, BUSY)));
    } else if !hop(batch, ready, context) {
        let endpoint = &mut context.mesh.sequencer;
        let is_claimed = has_claimed_key(batch, ready, claims);
        let is_overdue = is_claimed || waits_for_disk(ready, &endpoint.shared);
        // A transaction waits on for its keys, because only a part of it would fail.
        let mut waits_on = || {
            context.at < *staging.delayed_since.get_or_insert(context.at) + limits::STARVED_MS_MAX
                || (is_claimed && ready.iter().any(|entry| entry.role != Role::Alone))
        };
        match is_overdue {
            false => ready.iter().for_each(|entry| outgoing(endpoint, entry).push_from(batch, entry, false)),
            true if waits_on() => return false,
            true => send_overdue(batch, ready, claims, endpoint, refused),
        }
    }
    let endpoint = &mut context.mesh.sequencer;
    let kept = (!rest.is_empty()).then(|| {
        let mut kept = endpoint.take_spare(Use::Staged, endpoint.id);
        rest.iter().for_each(|entry| kept.push_from(batch, entry, false));
        kept
    });
    staging.replace(kept, context).into_iter().for_each(|sent| context.mesh.sequencer.recycle(Use::Staged, sent));
    true
}

/// Sends requests that may wait no longer, and fail where they would have to. A write of several keys would fail in part, so it is
/// refused here.
#[cold]
fn send_overdue(batch: &Batch, ready: &[Entry], claims: &Claims, endpoint: &mut Endpoint, refused: &mut Vec<Refused>) {
    for command in ready.split_inclusive(|entry| !entry.has_more()) {
        let refusal = match command {
            [first, _, ..] if first.writes && has_claimed_key(batch, command, claims) => Some(BUSY),
            [_, _, ..] if waits_for_disk(command, &endpoint.shared) => Some(DISK_SLOW),
            _ => None,
        };
        for entry in command {
            match refusal {
                Some(line) => refused.push(Refused::of(batch, entry, line)),
                None => outgoing(endpoint, entry).push_from(batch, entry, entry.role == Role::Alone),
            }
        }
    }
}

/// Whether a script has held the global lock, or kept it waiting, beyond `busy-reply-threshold`.
fn is_locked_by_script(context: &Context) -> bool {
    context.mesh.sequencer.locked_since.is_some() && context.mesh.shared.services.scripts.runs.has_busy()
}

/// Whether a crash could keep one of these writes without an earlier one of their connection, unless the logs have epochs.
fn spans_cores(ready: &[Entry], has_unsynced: bool) -> bool {
    let mut writes = ready.iter().filter(|entry| entry.writes);
    writes.next().is_some_and(|first| has_unsynced || writes.any(|entry| entry.core != first.core || entry.role != Role::Alone))
}

/// Sends a single request for another core through the mesh. False if it is none, or finds no room.
fn hop(batch: &Batch, ready: &[Entry], context: &mut Context) -> bool {
    let [entry] = ready else { return false };
    // In the mesh it could wait behind ever new stalled requests. In the sequencer it has its place among them.
    if entry.core == context.shard.id || (context.shard.engine.has_flash() && context.mesh.sequencer.is_pending(entry.core)) {
        return false;
    }
    let plain = batch.plain_request(entry);
    if plain.is_some_and(|request| context.mesh.request_plain(entry.core, entry.ticket, &request, &batch.key(entry))) {
        return true;
    }
    let Request { ticket, repeated_since, command, framing } = batch.request(entry);
    context.mesh.request(entry.core, ticket, repeated_since, &command, &framing)
}

/// Whether a request would be `Busy` at its core, and so hold up all Redis clients there. One with several keys may name any.
fn has_claimed_key(batch: &Batch, entries: &[Entry], claims: &Claims) -> bool {
    !claims.hashes.is_empty()
        && entries.iter().any(|entry| batch.verb(entry).is_some_and(is_wide) || claims.hashes.contains(&entry.hash))
}

/// Whether the disk of a write is behind. A transaction was admitted before that.
fn waits_for_disk(entries: &[Entry], sequencer: &Sequencer) -> bool {
    entries
        .iter()
        .any(|entry| entry.writes && entry.role == Role::Alone && sequencer.signals(entry.core).is_behind.load(Relaxed))
}

/// The part of this submission to which a request must be added.
fn outgoing<'e>(endpoint: &'e mut Endpoint, entry: &Entry) -> &'e mut Batch {
    if let Some(written) = endpoint.written.as_mut().filter(|_| entry.writes) {
        written.push(entry.core);
    }
    let index = endpoint.outgoing.binary_search_by_key(&entry.core.0, |batch| batch.target.0).unwrap_or_else(|index| {
        let mut batch = endpoint.take_spare(Use::Sorted, entry.core);
        batch.has_event_slots = endpoint.written.is_some();
        endpoint.outgoing.insert(index, batch);
        index
    });
    &mut endpoint.outgoing[index]
}
