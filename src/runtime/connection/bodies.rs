//! Large values on their way in: received into memory of their own, then stored as they lie.
//!
//! ```text
//!   head | value ........ | tail      Step::Body --> leased --> filled piece by piece --> Session::resume
//! ```
//!
//! Lives here: how a connection goes on with such a request. Not here: the pieces themselves (`receiving`).

use std::sync::Arc;

use super::super::context::Context;
use super::super::context::Pause;
use super::{Connection, Outcome};
use crate::arena::Body;
use crate::buffer::Buffer;
use crate::call::Fault;
use crate::protocol::Step;

/// Takes what belongs to the large value from `bytes`; returns how much. Leases its memory first.
pub(super) fn fill(connection: &mut Connection, bytes: &[u8], context: &mut Context) -> usize {
    let Some(receiving) = &mut connection.receiving else { return 0 };
    let taken = receiving.take_chunks(bytes);
    if receiving.wants_memory() {
        receiving.body = Body::lease(&context.arena, receiving.length);
        if receiving.body.is_none() {
            let made = context.shard.engine.make_body_room(receiving.length, context.now);
            receiving.is_refused = made == Err(Fault::Full);
            receiving.body = Body::lease(&context.arena, receiving.length);
        }
        if receiving.body.is_none() {
            if !receiving.is_refused {
                context.arena.want(receiving.length + context.arena.segment_bytes());
            }
            return taken;
        }
        connection.starved_since = None;
    }
    taken + receiving.fill(&bytes[taken..])
}

/// Executes the store of a large value that is complete. `None`: more bytes are needed.
pub(super) fn finish(connection: &mut Connection, id: u32, context: &mut Context, output: &mut Buffer) -> Option<Outcome> {
    let receiving = connection.receiving.as_mut()?;
    if let Some(fault) = receiving.fault {
        connection.receiving = None;
        let step = connection.session.refuse_chunked(fault);
        return Some(connection.take_step(id, &step, context, output));
    }
    if receiving.wants_memory() {
        let is_refused = receiving.is_refused || connection.starved_too_long(context.at);
        return if is_refused { refuse(connection, id, context, output) } else { Some(Outcome::Blocked) };
    }
    if !receiving.is_complete() {
        return None;
    }
    let mut receiving = connection.receiving.take()?;
    receiving.complete = receiving.complete.take().or(receiving.body.take().map(Arc::new));
    let session_before = connection.session;
    let is_held = context.pause != Pause::No && connection.session.is_resp();
    let full = connection.replies.are_enough();
    let step = match (&receiving.complete, &receiving.chunks) {
        (Some(body), _) => connection.session.resume(&receiving.head, body, &receiving.tail),
        (None, Some(chunks)) => connection.session.resume_chunked(&receiving.head, chunks.value()),
        (None, None) => return None,
    };
    // Words behind the value.
    if let Step::Incomplete { needed } = step {
        connection.session = session_before;
        receiving.tail_bytes = needed;
        connection.receiving = Some(receiving);
        return None;
    }
    let is_held = is_held && super::redis::pause(connection, &step, context);
    if full || is_held || matches!(connection.take_step(id, &step, context, output), Outcome::Blocked) {
        connection.session = session_before;
        connection.receiving = Some(receiving);
        return Some(Outcome::Blocked);
    }
    connection.midway = false;
    Some(Outcome::Done)
}

/// Answers a store for whose value there is no memory; the value is swallowed.
fn refuse(connection: &mut Connection, id: u32, context: &mut Context, output: &mut Buffer) -> Option<Outcome> {
    let receiving = connection.receiving.take()?;
    let session_before = connection.session;
    let rest = if receiving.chunks.is_some() { 0 } else { receiving.length + receiving.tail_bytes };
    let step = connection.session.refuse(&receiving.head, rest);
    // The refusal goes to the core of its key like any store, and may have to wait for that.
    if connection.replies.are_enough() || matches!(connection.take_step(id, &step, context, output), Outcome::Blocked) {
        (connection.session, connection.receiving) = (session_before, Some(receiving));
        return Some(Outcome::Blocked);
    }
    connection.starved_since = None;
    Some(Outcome::Done)
}
