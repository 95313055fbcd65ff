//! Reserves memory for a long Redis request or transaction before the rest of it is read, on a node that takes long values.
//!
//! ```text
//!   8 MB have come --`measure`--> `admit` --+-- reserved --> read, executed, answered --> `release`
//!                                           +-- items can be evicted: the socket waits for that, 5 s at most
//!                                           +-- else: `OOM`, and the rest is dropped as it comes
//! ```
//!
//! The value of a plain SET needs none of this, because it is received into the memory where it stays (`bodies`).
//!
//! Lives here: which requests are long, and the number of their copies. Not here: the node's bounds (`arena::reservation`).

use crate::arena::{Reservation, Shortage};
use crate::buffer::Buffer;
use crate::call::Fault;
use crate::limits;
use crate::protocol::Step;
use crate::protocol::resp::preview;
use crate::runtime::connection::client::ClientState;
use crate::runtime::connection::input::Input;
use crate::runtime::context::Context;

/// The long request of one client.
pub(in crate::runtime::connection) struct LongRequest {
    reservation: Reservation,
    /// The length of the request as far as it is known, with the queued commands before it.
    bytes: usize,
    /// The next bytes from the socket belong to it.
    is_arriving: bool,
    is_transaction: bool,
    /// The bytes that the cores were asked to free for it.
    wanted_bytes: usize,
}

impl LongRequest {
    fn new(context: &Context) -> Box<Self> {
        Box::new(Self {
            reservation: Reservation::new(&context.arena),
            bytes: 0,
            is_arriving: false,
            is_transaction: false,
            wanted_bytes: 0,
        })
    }

    /// Whether the client's input is counted by the reservation.
    pub fn is_reserved(&self) -> bool {
        !self.reservation.is_empty()
    }

    /// Grows the reservation, and frees memory for it. [`Fault::Busy`]: a retry may succeed.
    fn grow(&mut self, context: &mut Context) -> Result<(), Fault> {
        let bytes = copies_count(context, self.is_transaction) * self.bytes;
        let mut grown = self.reservation.grow(bytes);
        if let Err(Shortage::Memory(missing_bytes)) = grown {
            if context.shard.engine.make_body_room(missing_bytes, context.now) == Err(Fault::Full) {
                return Err(Fault::Full);
            }
            grown = self.reservation.grow(bytes);
        }
        if let Err(Shortage::Memory(missing_bytes)) = grown {
            self.wanted_bytes = missing_bytes + context.arena.segment_bytes();
            context.arena.want(self.wanted_bytes);
        } else if self.wanted_bytes > 0 {
            // Each retry has renewed the whole request, so the cores would evict as much again.
            context.arena.satisfy(std::mem::take(&mut self.wanted_bytes));
        }
        grown.map_err(|_| Fault::Busy)
    }
}

/// Whether `measure` has anything to do.
#[inline(always)]
pub(in crate::runtime::connection) fn may_apply(client: &ClientState) -> bool {
    client.long_request.is_some() || client.input.needed > limits::INPUT_SHORT_BYTES || client.transaction.is_some()
}

/// Notes the length of the request or transaction that a receive has left unfinished.
#[inline(never)]
pub(in crate::runtime::connection) fn measure(client: &mut ClientState, context: &Context) {
    let is_within_call = !client.input.blocked && preview::is_within_call(&client.session);
    let (queued_bytes, needed_bytes) = (queued_bytes(client), if is_within_call { client.input.needed } else { 0 });
    // On a crowded core, many requests together are long.
    let is_long = queued_bytes + needed_bytes.min(client.input.bytes.len()) > limits::HELD_BYTES_MAX
        || (needed_bytes > limits::INPUT_SHORT_BYTES && (client.long_request.is_some() || Input::holds_much()));
    if is_long && !client.input.blocked && context.mesh.shared.services.refusals.takes_long_values() {
        let request = client.long_request.get_or_insert_with(|| LongRequest::new(context));
        (request.bytes, request.is_arriving) = (queued_bytes + needed_bytes, true);
        request.reservation.wait();
    } else if let Some(request) = &mut client.long_request {
        request.is_arriving = false;
        // A pipeline might never be without an unanswered request.
        client.replies.bar();
        release(client);
    }
}

/// Gives the memory back once the request is answered.
#[cold]
pub(in crate::runtime::connection) fn release(client: &mut ClientState) {
    let Some(request) = &client.long_request else { return };
    let kept_bytes = client.receiving.as_ref().map_or(client.input.bytes.len(), |receiving| receiving.length);
    let is_waiting = client.input.blocked && queued_bytes(client) + kept_bytes >= request.bytes;
    if request.is_arriving || is_waiting || !client.is_drained() {
        return;
    }
    client.long_request = None;
    if !client.session.is_queueing() {
        client.transaction.iter_mut().for_each(|transaction| transaction.drop_queue());
    }
}

/// Reserves the memory before `fresh_bytes` more are parsed, or refuses the request. Returns false if the client must wait.
#[cold]
pub(in crate::runtime::connection) fn admit(
    client: &mut ClientState,
    fresh_bytes: usize,
    context: &mut Context,
    output: &mut Buffer,
) -> bool {
    let Some(request) = client.long_request.as_ref().filter(|request| request.is_arriving) else { return true };
    let (bytes, may_be_whole) = (request.bytes, client.input.bytes.len() + fresh_bytes >= client.input.needed);
    match reserve(client, bytes, context) {
        Ok(()) if may_be_whole => run(client, context),
        Ok(()) => {}
        Err(Fault::Busy) => return false,
        Err(_) => refuse(client, context, output),
    }
    true
}

/// Reserves the memory for a Redis command that another protocol's long value becomes, and prepares its execution.
///
/// # Errors
/// [`Fault::Busy`] if the client must wait, otherwise [`Fault::Full`].
pub(super) fn admit_translated(client: &mut ClientState, bytes: usize, context: &mut Context) -> Result<(), Fault> {
    if bytes > limits::HELD_BYTES_MAX {
        reserve(client, bytes, context)?;
        run(client, context);
    }
    Ok(())
}

/// Reserves the copies of a request of `bytes`. [`Fault::Busy`] turns into [`Fault::Full`] when the client has waited for too long.
fn reserve(client: &mut ClientState, bytes: usize, context: &mut Context) -> Result<(), Fault> {
    // An earlier long request may still need the reservation.
    if !client.replies.is_empty() {
        return Err(Fault::Busy);
    }
    let request = client.long_request.get_or_insert_with(|| LongRequest::new(context));
    (request.bytes, request.is_transaction) = (bytes, client.session.is_queueing());
    let reserved = request.grow(context);
    if reserved == Err(Fault::Busy) && !client.input.starved_too_long(context.at) {
        return reserved;
    }
    client.input.starved_since = None;
    reserved.map_err(|_| Fault::Full)
}

fn run(client: &mut ClientState, context: &Context) {
    // In a ring the value may come back as a replica, whose frame is charged too.
    let stored_count = if context.shard.cluster.is_some() { 2 } else { 1 };
    client.long_request.iter_mut().for_each(|request| request.reservation.run(stored_count * request.bytes));
}

/// Drops the unfinished request and the queued commands. Without such a request, `EXEC` gets the error.
fn refuse(client: &mut ClientState, context: &mut Context, output: &mut Buffer) {
    client.long_request = None;
    if client.session.is_queueing() {
        client.transaction.iter_mut().for_each(|transaction| transaction.refuse());
    }
    if let Some(Step::Reply { reply, framing, consumed, .. }) = preview::give_up(&mut client.session, NO_MEMORY) {
        super::count_error(&reply, &framing, &mut context.commands);
        client.answer(&framing, b"", &reply, output);
        client.input.bytes.drain(..consumed);
        client.input.needed = 0;
    }
}

fn queued_bytes(client: &ClientState) -> usize {
    client.transaction.as_ref().filter(|_| client.session.is_queueing()).map_or(0, |transaction| transaction.queued_bytes())
}

/// The most copies of a request that exist at one time, as measured by resident memory.
fn copies_count(context: &Context, is_transaction: bool) -> usize {
    // The transaction thread may still hold its copy of the key while the log copies the stored value.
    let thread_count = usize::from(is_transaction && context.shard.routes.cores_count() > 1);
    let log_count = if context.shard.engine.has_journal() { Reservation::LOG_COPIES_COUNT + thread_count } else { 0 };
    COPIES_COUNT + log_count + if context.shard.cluster.is_some() { RING_COPIES_COUNT } else { 0 }
}

/// The request, the handler's working copy, and the stored value.
const COPIES_COUNT: usize = 3;
/// The command that is kept for a retry, and the frame for another node.
const RING_COPIES_COUNT: usize = 2;
const NO_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory': a long request needs several times its length; \
    send a shorter one, or raise --memory_size";
