//! Leaves long commands to a core's own thread while another core runs its turn.
//!
//! A script on the visitor's thread would stop two cores, and a node of two could not take its `SCRIPT KILL`.
//!
//! Lives here: the deferred commands. Not here: the visit (`runtime::core::visits`), which commands are brief (`engine::direct`).

use crate::cluster::Turn;
use crate::cluster::reply::with_command;
use crate::cluster::state::operations::OperationId;
use crate::command::Command;

/// Whether a command must not be executed now.
#[inline]
pub(super) fn must_wait(turn: &Turn<'_>, command: &Command<'_>) -> bool {
    turn.cluster.is_visited && !turn.engine.is_brief(command)
}

/// Notes a request that `must_wait`, and returns whether it is one. The caller parks it.
#[inline]
pub(super) fn defer(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let waits =
        turn.cluster.is_visited && with_command(turn, id, |turn, execute| must_wait(turn, &execute.command)) == Some(true);
    let key_hash = turn.op(id).filter(|_| waits).map(|op| op.key_hash);
    turn.cluster.deferred_keys.extend(key_hash);
    waits
}

/// Wakes the deferred requests, in the order of their arrival.
pub(in crate::cluster) fn resume(turn: &mut Turn<'_>) {
    // The chain that is woken last goes on first.
    while let Some(key_hash) = turn.cluster.deferred_keys.pop() {
        turn.cluster.operations.resume(key_hash);
    }
}
