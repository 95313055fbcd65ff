//! Handles the connection's side of a blocking command, such as `BLPOP`.
//!
//! ```text
//!   sent --nothing to take--> parked: the socket is still read, so that a close is seen after any pipelined input
//!     |                         |
//!     +------------+------------+
//!                  +-- deliver: the client is connected, and gets the reply
//!                  +-- abandon: the client has closed its side; its later requests are dropped
//! ```
//!
//! A closed socket and a half-closed one look the same from here. Both count as gone, as in Redis.
//!
//! Lives here: the connection's state during a wait. Not here: the order of waiters (`shared::waiters`), their deadlines
//! (`node::redis::txn::blocking`).

use std::sync::atomic::Ordering::Relaxed;

use super::multi_core;
use super::route::{Request, Routed};
use crate::buffer::Buffer;
use crate::call::{batch, flag};
use crate::command::{Call, Command, Control, Together, Verb};
use crate::limits;
use crate::protocol::Framing;
use crate::routing::Ticket;
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::{self, Outcome};
use crate::runtime::connection::input::Input;
use crate::runtime::connection::replies::Replies;
use crate::runtime::connection::{Connection, Conversation};
use crate::runtime::context::Context;
use crate::runtime::mesh::record::ReplyBytes;
use crate::runtime::os::sys;
use crate::runtime::shared::disk_watermarks::Scope;
use crate::runtime::shared::requests::{OwnedControl, OwnedTogether};

/// A blocking command that has no reply yet.
#[derive(Clone, Copy)]
pub(in crate::runtime) struct KeyWait {
    /// Number of the command in the registry.
    pub number: u16,
    /// The first attempt found nothing, and the client is registered as a waiter.
    pub is_parked: bool,
    /// A core of a ring makes the first attempt. The client has no place among the waiters before it is parked.
    pub is_core_job: bool,
    pub ticket: Ticket,
}

impl KeyWait {
    /// Returns the wait that this request begins, if it is a blocking command.
    pub fn of(control: &OwnedControl, ticket: Ticket, context: &Context) -> Option<Self> {
        let OwnedControl::Together(OwnedTogether::Call { batch, may_wait: true }) = control else { return None };
        let (call, _) = batch::calls(&batch.bytes).next()?;
        Some(Self { number: call.number, is_parked: false, is_core_job: context.shard.cluster.is_some(), ticket })
    }
}

/// Whether a core may put this client into the table of waiters. One whose input has ended is closed when the thread parks it.
pub(super) fn may_park(client: &ClientState) -> bool {
    !(client.input.ended || client.input.closing)
}

/// Records that this core has put the client into the table of waiters.
pub(super) fn note_parked(
    client: &mut ClientState,
    requester: &Requester<'_>,
    call: Call,
    framing: &Framing<'_>,
    context: &mut Context,
) {
    let wait = KeyWait { number: call.number, is_parked: true, is_core_job: false, ticket: client.next_ticket(requester) };
    (client.key_wait, client.has_given_way, client.timed_command) = (Some(wait), false, None);
    client.await_thread(&framing.head, Scope::Named, context);
    client.replies.number_last(call.number);
    context.commands.count(call.number.into(), false);
}

/// Parks the client of a command that found nothing on this core, or hands it to the transaction thread. Then it marks the keys as
/// awaited at once, before that thread wakes.
#[cold]
pub(in crate::runtime::connection) fn begin(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    (call, words): (Call, &[u8]),
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let routed = Routed::new(Request::Call { call, words }, requester, framing, context);
    if let Some(outcome) = multi_core::execute(client, requester, routed, framing, context, output) {
        return outcome;
    }
    let outcome =
        dispatch::ask_control(client, requester, &Control::Together(Together::Call { call, words }), framing, context);
    if let Some(wait) = client.key_wait {
        context.commands.count(wait.number.into(), false);
        context.shard.engine.start_awaiting_keys_of(command);
    }
    outcome
}

/// The state of a client, looked up by the ticket of its wait.
pub(in crate::runtime) enum Waiter<'a> {
    Waiting(&'a mut KeyWait),
    /// The client was just found to be gone. Its connection must be flushed so that it closes.
    Gone,
    /// The connection has no such wait.
    Absent,
}

/// Checks whether the client of this ticket still waits. Also asks the kernel, which sees a close before the core has read it.
pub(in crate::runtime) fn waiter(connection: &mut Connection, ticket: Ticket) -> Waiter<'_> {
    let Conversation::Client(client) = &mut connection.conversation else { return Waiter::Absent };
    if client.key_wait.is_none_or(|wait| wait.ticket != ticket) {
        return Waiter::Absent;
    }
    if client.input.ended || client.input.closing || sys::has_input_ended(connection.descriptor) {
        abandon(client);
        return Waiter::Gone;
    }
    client.key_wait.as_mut().map_or(Waiter::Absent, Waiter::Waiting)
}

/// Notes that the transaction thread makes the first attempt at a client's blocking command, if it has one.
pub(in crate::runtime) fn note_left_to_thread(connection: &mut Connection) {
    if let Some(wait) = connection.client_mut().and_then(|client| client.key_wait.as_mut()) {
        wait.is_core_job = false;
    }
}

/// The number of a client's blocking command, once later clients queue behind it.
pub(crate) fn queued_command(connection: &Connection) -> Option<u16> {
    connection.key_waiter().filter(|_| {
        connection.client().and_then(|client| client.key_wait).is_some_and(|wait| wait.is_parked || !wait.is_core_job)
    })
}

/// Closes the connection of a waiting client that has gone.
pub(in crate::runtime::connection) fn abandon(client: &mut ClientState) {
    (client.control_pending, client.input.blocked, client.input.closing) = (false, false, true);
    (client.replies, client.input.bytes) = (Replies::default(), Vec::new());
}

/// Removes the client from the waiters, if it is one.
pub(in crate::runtime::connection) fn withdraw(client: &mut ClientState, context: &Context) {
    if let Some(KeyWait { ticket, .. }) = client.key_wait.take() {
        let ordered = context.mesh.shared.services.ordered.get().filter(|_| client.ordered.is_some());
        let client = (context.shard.id, ticket.connection, ticket.generation);
        context.mesh.shared.services.blocked.withdrawals_count.fetch_add(1, Relaxed);
        context.tell_together(Ticket::NOBODY, OwnedTogether::Unblock { client, is_error: false });
        ordered.into_iter().for_each(|ordered| {
            crate::runtime::connection::ordered::unblock(ordered, (client.0, Ticket::NOBODY), client, false)
        });
    }
}

/// Ends a wait with an error when too much input has piled up after it. Pausing the reads instead would hide a close of the socket.
pub(in crate::runtime::connection) fn bound_input(client: &mut ClientState, context: &Context, output: &mut Buffer) {
    let Some(KeyWait { ticket, is_parked: true, .. }) = client.key_wait else { return };
    let is_crowded = Input::is_crowded(context);
    if client.input.bytes.len() > if is_crowded { limits::INPUT_PAUSE_BYTES } else { INPUT_BYTES_MAX } {
        withdraw(client, context);
        client.control_answered(false);
        client.replies.fill(ticket.slot, ReplyBytes::Inline(if client.is_control_quiet { b"" } else { TOO_MUCH_INPUT }));
        client.replies.flush(output);
    }
}

/// In a ring, lets this node's blocked clients go before a command on their keys. Returns true if the command must be retried after
/// them.
///
/// A standalone node does not need this: its engine locks such a key from the push on.
#[inline]
pub(in crate::runtime::connection) fn gives_way(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    context: &Context,
) -> bool {
    (client.has_given_way | context.shard.engine.awaits_any()) && ask_waiters(client, requester, command, context)
}

#[cold]
fn ask_waiters(client: &mut ClientState, requester: &Requester<'_>, command: &Command<'_>, context: &Context) -> bool {
    if std::mem::take(&mut client.has_given_way) || !client.session.is_resp() {
        return false;
    }
    let adds = |number| context.protocol.registry.spec(number).is_some_and(|spec| spec.flags & flag::DENYOOM != 0);
    if matches!(command.verb, Verb::Call(call) if !call.has_more_keys && adds(call.number)) {
        return false;
    }
    let hashes = context.shard.engine.awaited_among(command);
    if hashes.is_empty() {
        return false;
    }
    // An earlier request of this client may be the push.
    if client.replies.is_empty() {
        context.tell_together(client.next_ticket(requester), OwnedTogether::Arrived { hashes });
        client.replies.push_waiting(None, None);
        (client.control_pending, client.has_given_way) = (true, true);
    }
    true
}

/// The most input that is buffered after a blocked command, in bytes: half of what a core buffers for all its clients.
const INPUT_BYTES_MAX: usize = limits::HELD_BYTES_MAX / 2;
const TOO_MUCH_INPUT: &[u8] =
    b"-UNBLOCKED too many requests were sent behind this blocking command; read its answer before sending more\r\n";
