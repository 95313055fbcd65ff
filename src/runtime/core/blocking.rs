//! Registers and wakes a blocked client (BLPOP and its relatives) on its core.
//!
//! Lives here: the steps of a wait that another thread initiates. Not here: the client's state (`connection::redis::blocking`),
//! the table of blocked clients (`shared::waiters`).

use super::Core;
use crate::buffer::Buffer;
use crate::routing::Ticket;
use crate::runtime::connection::redis::blocking::{self, KeyWait, Waiter};
use crate::runtime::shared::broker::Served;

/// Whether the client of this ticket is still blocked.
pub(crate) fn is_there(core: &mut Core, ticket: Ticket) -> bool {
    wait_of(core, ticket).is_some()
}

/// Notes that the client is registered in the table of blocked clients.
pub(crate) fn park(core: &mut Core, ticket: Ticket) {
    if let Some(wait) = wait_of(core, ticket) {
        wait.is_parked = true;
        core.to_flush.push(ticket.connection);
    }
}

/// Unblocks the client with a reply, which is sent in this turn.
///
/// # Errors
/// Returns the reply if the client has disconnected or no longer waits.
pub(crate) fn deliver(core: &mut Core, ticket: Ticket, bytes: Vec<u8>) -> Result<(), Vec<u8>> {
    if wait_of(core, ticket).is_none() {
        return Err(bytes);
    }
    core.answer_control(ticket, Buffer::of(bytes), false);
    Ok(())
}

/// Delivers the reply that a core has made. If the client has gone meanwhile, the transaction thread puts the elements back.
pub(super) fn deliver_or_undo(core: &mut Core, Served { ticket, command, bytes }: Served) {
    if let Some(undo) = deliver(core, ticket, bytes).err().and_then(|bytes| command.undo(&bytes)) {
        core.shared().services.blocked.waiters().undone.push(undo);
        core.context.wake_together();
    }
}

/// The wait of a client that is still connected. If the client has disconnected, its connection is flushed, which closes it.
fn wait_of(core: &mut Core, ticket: Ticket) -> Option<&mut KeyWait> {
    match blocking::waiter(core.connections.get_mut(ticket.connection as usize)?, ticket) {
        Waiter::Waiting(wait) => Some(wait),
        Waiter::Gone => {
            core.to_flush.push(ticket.connection);
            None
        }
        Waiter::Absent => None,
    }
}
