//! Lists the commands that are `Busy` for the flash tier, and keeps them from building on a failed read.
//!
//! ```text
//!   the read has failed --+-- a cache: the item is evicted, and the other owners are read, as for any evicted item
//!                         +-- else: the command waits for `repair`; if that fails too, the engine answers with an error
//! ```
//!
//! Each command waits in the chain of its key, so the reads of different keys overlap.
//!
//! Lives here: these lists and this check. Not here: the retries (`resume`), the execution (`coordinator`).

use std::collections::VecDeque;

use super::repair;
use crate::cluster::Turn;
use crate::cluster::reply::{with_command, with_plain_key};
use crate::cluster::state::operations::{OperationId, ReadScope};
use crate::command::{Command, Error, Verb};
use crate::engine::flash::{Fetch, Presence, SLOW, UNREADABLE, Urgency};
use crate::key::{Key, database_of};
use crate::peer::frame::Execute;
use crate::txn::lock_request::Claim;

/// Parked requests that need not wait for the next tick.
#[derive(Default)]
pub(in crate::cluster) struct Waiting {
    /// Those that wait for the end of a read or a write.
    pub(super) started: Vec<OperationId>,
    /// Those whose read has found no room in the read table, oldest first. There may be thousands.
    pub(super) queued: VecDeque<OperationId>,
}

impl Waiting {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.started.is_empty() && self.queued.is_empty()
    }

    /// Forgets all requests, because all parked ones are about to be retried.
    pub(in crate::cluster) fn clear(&mut self) {
        self.started.clear();
        self.queued.clear();
    }
}

/// The decision about a command on a core with cold values.
pub(in crate::cluster) enum Verdict {
    Execute,
    /// It is `Busy`. With this error if it has waited too long.
    Later(Error),
    Fail(Error),
}

/// Notes a request that was parked because it is `Busy`.
#[cold]
pub(in crate::cluster) fn wait(turn: &mut Turn<'_>, id: OperationId) {
    let presence = with_command(turn, id, |turn, execute| with_plain_key(&execute.command, |key| turn.engine.presence(key)));
    let waiting = &mut turn.cluster.flash.commands;
    if presence == Some(Presence::Unread) { waiting.queued.push_back(id) } else { waiting.started.push(id) }
}

/// Whether a read must become an operation, which asks the other owners if the disk fails.
#[inline]
pub(in crate::cluster) fn needs_operation(turn: &Turn<'_>, command: &Command<'_>) -> bool {
    turn.engine.has_stubs() && with_plain_key(command, |key| turn.engine.presence(key)) != Presence::NotCold
}

/// Decides whether a command may be executed now.
#[inline(never)]
pub(in crate::cluster) fn admit(turn: &mut Turn<'_>, id: OperationId, execute: &Execute<'_>) -> Verdict {
    let command = &execute.command;
    with_plain_key(command, |key| {
        if awaits_other_owners(turn, key) {
            turn.op(id).into_iter().for_each(|op| op.scope = ReadScope::Nobody);
            return Verdict::Later(Error::Line(UNREADABLE));
        }
        // The replica of the new version carries the value, so a write must not succeed unless that can be read.
        let is_replicated = turn.cluster.view.ring.redundancy() > 1 && keeps_value(turn, command);
        let takes_lock = Claim::intent_of(&command.verb, execute.words).needs_value;
        if !is_replicated && !takes_lock {
            return Verdict::Execute;
        }
        match turn.engine.fetch_replica(key, Urgency::Client, turn.now) {
            Fetch::Ready if takes_lock => {
                // The holder's write then finds the value in the read table.
                let (database, name) = database_of(key.bytes);
                turn.engine.read_name_ahead(name, database);
                Verdict::Execute
            }
            Fetch::Ready | Fetch::Evicted => Verdict::Execute,
            Fetch::Waiting => Verdict::Later(Error::Line(SLOW)),
            Fetch::Unreadable => Verdict::Fail(Error::Line(UNREADABLE)),
        }
    })
}

/// Whether the read of a key has failed, and other owners may still supply its value. Evicts the item of a cache.
pub(in crate::cluster) fn awaits_other_owners(turn: &mut Turn<'_>, key: &Key<'_>) -> bool {
    turn.engine.presence(key) == Presence::Failed
        && (turn.engine.fetch_replica(key, Urgency::Client, turn.now) == Fetch::Evicted || repair::ask(turn, key))
}

/// Whether a command may give an item a new version without reading or replacing its value.
fn keeps_value(turn: &Turn<'_>, command: &Command<'_>) -> bool {
    match command.verb {
        Verb::Touch(_) => true,
        Verb::Delete(delete) => delete.invalidate && !delete.drop_value,
        Verb::Call(call) if call.writes => turn
            .engine
            .registry()
            .spec(call.number)
            .is_some_and(|spec| matches!(spec.name, "expire" | "pexpire" | "expireat" | "pexpireat" | "persist")),
        _ => false,
    }
}
