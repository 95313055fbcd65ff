//! Commands on keys in strict order, on their way to the ordered thread. A node without ordered databases never comes here.
//!
//! Lives here: which commands these are, and their group. Not here: the rules (`call::ordered`), the batch (`runtime::ordered`).

use super::client::{ClientState, Requester};
use super::dispatch::{self, Outcome};
use crate::command::{Command, Verb};
use crate::key::{Key, KeyBuffer, database_of};
use crate::ordered::{self, Client};
use crate::protocol::Framing;
use crate::runtime::context::Context;

/// Sends a command to its group. `None` if its key is not ordered.
#[inline(never)]
pub(super) fn execute(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
) -> Option<Outcome> {
    let (mut command, mut buffer) = (*command, KeyBuffer::new());
    let (place, name) = database_of(command.key.decode(&mut buffer)?.bytes);
    let place = context.protocol.numbers.ordered.place_of(place, name)?;
    command.key = Key::named(name, place)?;
    if let Verb::Call(call) = &mut command.verb {
        if call.is_queued || call.is_message {
            return None;
        }
        call.database = place;
    }
    let (mesh, asker) = (&mut context.mesh, Client { core: context.shard.id, ticket: client.next_ticket(requester) });
    let handle = mesh.shared.services.ordered.get()?;
    if mesh.ordered.is_full(handle) {
        return Some(Outcome::Blocked);
    }
    let head = (asker, ordered::group_of(command.key.hash), handle.wishes);
    mesh.ordered.push(head, |body| ordered::write_command(&command, framing, body));
    client.replies.push_waiting(Some(dispatch::sent(&command, framing, context)), framing.head.part());
    let number = context.number_of(&command.verb, &framing.head);
    context.commands.count(number, false);
    Some(Outcome::Done)
}
