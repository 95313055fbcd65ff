//! Sends the reply of a request, and releases its resources. The submodule `reject` rejects requests of other nodes.
//!
//! ```text
//!   answer: reply --> outbox; later requests may continue      end: leaves the table; releases pins and uncommitted writes
//!   finish = answer + end                                      fail = an error as the reply + finish
//! ```
//!
//! Lives here: replying and ending, pins of items that this node does not own. Not here: the steps before (`coordinator`,
//! `replication`).

pub(super) mod reject;

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::handoff::purge;
use super::mistakes::planted;
use super::near_cache::invalidation;
use super::replication::commit;
use super::state::operations::{OperationId, StoredCommand};
use super::{Cluster, Turn};
use crate::call::databases::records::Record;
use crate::command::{Command, Error, Reply};
use crate::key::{Encoding, Key, KeyScratch};
use crate::peer::frame;
use crate::protocol::{self, Framing, Head};
use crate::version::Version;

/// Items that this node stores without owning, by hash, with the number of operations that still need each.
#[derive(Default)]
pub(super) struct Pins(HashMap<u64, u32, ahash::RandomState>);

impl Pins {
    /// Adds one operation's pin of an item.
    fn add(&mut self, hash: u64) {
        *self.0.entry(hash).or_default() += 1;
    }

    /// Releases one operation's pin of an item.
    fn release(&mut self, hash: u64) {
        if let Entry::Occupied(mut count) = self.0.entry(hash) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Whether an operation needs an item.
    pub(super) fn has(&self, hash: u64) -> bool {
        self.0.contains_key(&hash)
    }
}

/// Pins the item that a command wrote on a node that does not own its key, so that it stays while its replicas are in flight.
pub(super) fn pin(turn: &mut Turn<'_>, id: OperationId) {
    let Some(hash) = turn.op(id).map(|op| op.hash) else { return };
    if turn.keeps(turn.me(), hash) {
        return;
    }
    let Cluster { operations, pins, .. } = &mut *turn.cluster;
    if let Some(op) = operations.get(id)
        && !std::mem::replace(&mut op.write_state().is_pinned, true)
    {
        pins.add(hash);
    }
}

/// Sends the reply, and those of its dependents. The request stays in the table, because its replicas may still be in flight.
pub(super) fn answer(turn: &mut Turn<'_>, id: OperationId) {
    invalidation::collect(turn, None);
    let Cluster { operations, outbox, readers, .. } = &mut *turn.cluster;
    let Some(op) = operations.get(id).filter(|op| !op.is_answered()) else { return };
    let dependents = op.take_dependents();
    if let Some(awaited) = op.write_state().awaited.take() {
        let (to, mut reply) = ((op.origin, op.hash), std::mem::take(&mut op.write_state().reply));
        operations.unchain(id);
        super::upstream::replies::answer(turn, to, &mut reply, awaited);
    } else {
        if !invalidation::hold(readers, op.hash, op.origin, &mut op.write_state().reply) {
            outbox.put(op.origin, &mut op.write_state().reply);
        }
        operations.unchain(id);
    }
    dependents.into_iter().for_each(|dependent| finish(turn, dependent));
}

/// Sends the reply, and ends the request.
pub(super) fn finish(turn: &mut Turn<'_>, id: OperationId) {
    answer(turn, id);
    end(turn, id);
}

/// Finishes a request that has changed nothing: at once, or with the unreplicated write on which its reply rests.
#[inline]
pub(super) fn finish_unchanged(turn: &mut Turn<'_>, id: OperationId) {
    if planted!(turn.cluster.options, NoOpAnsweredEarly) || !turn.cluster.operations.depend_on_write(id) {
        finish(turn, id);
    }
}

/// Ends a request that was answered, or whose sender gets another response.
#[inline]
pub(super) fn end(turn: &mut Turn<'_>, id: OperationId) {
    if turn.op(id).is_some_and(|op| op.write_state.is_some()) {
        commit::track(turn, id, Version::NONE);
        commit::hide(turn, id, Version::NONE);
        unpin(turn, id);
        turn.op(id).into_iter().for_each(|op| op.write_state().awaited = None);
    }
    turn.cluster.operations.remove(id);
}

/// Releases a request's pin. An item that this node does not own is dropped once all owners have it.
fn unpin(turn: &mut Turn<'_>, id: OperationId) {
    let Some(op) = turn.op(id).filter(|op| op.write_state.as_ref().is_some_and(|write| write.is_pinned)) else { return };
    let hash = op.hash;
    turn.cluster.pins.release(hash);
    with_command(turn, id, |turn, execute| {
        with_plain_key(&execute.command, |plain| purge::release_unowned(turn, plain.bytes));
    });
}

/// Ends a request with an error. Its dependents fail too: their replies rest on a write that may not last.
pub(super) fn fail(turn: &mut Turn<'_>, id: OperationId, error: Error) {
    let dependents = turn.op(id).map(|op| op.take_dependents()).unwrap_or_default();
    dependents.into_iter().for_each(|dependent| fail(turn, dependent, Error::Interrupted));
    turn.cluster.groups.note_failure(id, error);
    with_command(turn, id, |turn, execute| {
        put_reply(turn, id, execute, &Reply::Error(error));
        turn.cluster.figures.failed += 1;
    });
    finish(turn, id);
}

/// Sets the reply of a request that is not executed.
pub(super) fn put_reply(turn: &mut Turn<'_>, id: OperationId, execute: &frame::Execute<'_>, reply: &Reply<'_>) {
    let Some((head, op)) = Head::from_bytes(&execute.framing).zip(turn.op(id)) else { return };
    let output = &mut op.write_state().reply;
    output.clear();
    protocol::encode(&Framing { head, words: execute.words }, execute.command.key.bytes, reply, output);
}

/// Calls `with` with the command of a request. The command is taken out meanwhile, so that `with` can use the turn. `None` if the
/// request has ended, or its command is taken out already.
pub(super) fn with_command<T>(
    turn: &mut Turn<'_>,
    id: OperationId,
    with: impl FnOnce(&mut Turn<'_>, &frame::Execute<'_>) -> T,
) -> Option<T> {
    let stored = std::mem::take(&mut turn.op(id)?.stored);
    let result = stored.execute().as_ref().ok().map(|execute| with(turn, execute));
    restore_command(turn, id, stored);
    result
}

/// Puts a command that was taken out back into its request.
pub(super) fn restore_command(turn: &mut Turn<'_>, id: OperationId, stored: StoredCommand) {
    if let Some(op) = turn.op(id) {
        op.stored = stored;
    }
}

/// Calls `with` with the key in plain bytes. For the delete of a record, that is the key of its tombstone.
pub(super) fn with_plain_key<T>(command: &Command<'_>, with: impl FnOnce(&Key<'_>) -> T) -> T {
    if let Some(record) = Record::deleted_by(command) {
        return with(&record.tombstone(&mut KeyScratch::new()));
    }
    if command.key.encoding == Encoding::Plain {
        return with(&command.key);
    }
    let mut buffer = KeyScratch::new();
    match command.key.decode_into(&mut buffer) {
        Some(key) => with(&key),
        None => with(&command.key),
    }
}
