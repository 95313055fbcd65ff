//! The answers and notices of the ordered thread, as they reach their clients' core.
//!
//! Lives here: their delivery. Not here: the requests (`connection::ordered`), the thread (`runtime::ordered`).

use super::{Core, blocking};
use crate::buffer::Buffer;
use crate::limits;
use crate::ordered::{Client, Notice, Task};
use crate::runtime::connection::ordered::answer_of;
use crate::runtime::mesh::ordered::Answers;
use crate::runtime::mesh::record::ReplyBytes;

/// Puts each answer into the slot that waits for it.
pub(in crate::runtime) fn place_answers(core: &mut Core, answers: &Answers) {
    for (ticket, bytes) in answers.iter() {
        let bytes = match bytes.len() <= limits::INLINE_VALUE_BYTES_MAX {
            true => ReplyBytes::Inline(bytes),
            false => ReplyBytes::Carried(Box::new(Buffer::of(bytes.to_vec()))),
        };
        core.place(ticket, bytes);
    }
}

/// Handles a notice for a client that waits for a task.
pub(in crate::runtime) fn handle_notice(core: &mut Core, Client { ticket, .. }: Client, notice: Notice) {
    match notice {
        Notice::Parked => blocking::park(core, ticket),
        Notice::Published(events) => core.context.tell_events(events),
        Notice::Served(answer, home, command) => {
            let undo = blocking::deliver(core, ticket, answer).err().and_then(|answer| command.undo(&answer));
            if let (Some(undo), Some(handle)) = (undo, core.shared().services.ordered.get()) {
                let client = Client { core: core.id(), ticket };
                handle.order(move |thread| thread.keyspace.begin(client, Task::PutBack(home, undo)));
            }
        }
        notice => {
            let Some(connection) = core.connection_of((core.id(), ticket.connection, ticket.generation)) else { return };
            if let Some(bytes) = answer_of(connection, notice) {
                let reply = connection.end_control(Buffer::of(bytes), false);
                core.place(ticket, reply);
            }
        }
    }
}
