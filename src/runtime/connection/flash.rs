//! Lets the read of a cold value wait in a reply slot instead of blocking its connection.
//!
//! Lives here: that step for a command that was `Busy`. Not here: its rules (`engine::flash`), the reply (`core::flash`).

use crate::cluster::Origin;
use crate::cluster::upstream::loads;
use crate::command::Command;
use crate::protocol::Framing;
use crate::routing::{ShardId, Ticket};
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
