//! Lets the read of a cold value wait in a reply slot instead of blocking its connection.
//!
//! Lives here: that step for a command that was `Busy`, and the reads for the commands behind one that must wait.
//! Not here: its rules (`engine::flash`), the reply (`core::flash`).

use super::client::ClientState;
use crate::cluster::Origin;
use crate::cluster::upstream::loads;
use crate::command::Command;
use crate::protocol::Framing;
use crate::routing::{Place, ShardId, Ticket};
use crate::runtime::context::Context;
use crate::shard::flash::{self, Moment};

/// Returns true if the engine has taken the command, and replies later to this ticket of the client's core.
#[cold]
pub(in crate::runtime) fn defer(
    context: &mut Context,
    core: ShardId,
    ticket: Ticket,
    command: &Command<'_>,
    framing: &Framing<'_>,
) -> bool {
    let request = loads::request((core, ticket), &Origin::Core(core, ticket), command, framing);
    let moment = Moment { now: context.now, at: context.at };
    context.shard.engine.has_stubs() && flash::defer(&mut context.shard, &request, framing.head, moment)
}

/// Begins the reads for the commands behind a blocked one, if that is `Busy`.
#[cold]
pub(super) fn read_ahead<'c>(client: &ClientState, commands: impl Iterator<Item = &'c Command<'c>>, context: &mut Context) {
    if client.input.starved_since.is_none() || !context.shard.engine.has_stubs() {
        return;
    }
    for command in commands {
        if context.shard.route(command.key.hash) == Place::Here {
            context.shard.engine.read_ahead(command);
        }
    }
}
