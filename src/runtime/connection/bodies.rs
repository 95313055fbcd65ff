//! Large values on their way in: received into memory of their own, then stored as they lie.
//!
//! ```text
//!   head | value ........ | tail      Step::Body --> leased --> filled piece by piece --> Session::resume
//! ```
//!
//! Lives here: how a connection goes on with such a request. Not here: the pieces themselves (`large_value`).

use std::sync::Arc;

use super::client::{ClientState, Requester};
use super::dispatch::{self, Outcome};
use super::redis;
use crate::arena::Body;
use crate::buffer::Buffer;
use crate::call::Fault;
use crate::protocol::Step;
use crate::runtime::context::Context;
use crate::runtime::shared::requests::Pause;

/// Takes what belongs to the large value from `bytes`; returns how much. Leases its memory first.
pub(super) fn fill(client: &mut ClientState, bytes: &[u8], context: &mut Context) -> usize {
    let Some(receiving) = &mut client.receiving else { return 0 };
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
        client.input.starved_since = None;
    }
    taken + receiving.fill(&bytes[taken..])
}

/// Executes the store of a large value that is complete. `None`: more bytes are needed.
pub(super) fn finish(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    let receiving = client.receiving.as_mut()?;
    if let Some(fault) = receiving.fault {
        client.receiving = None;
        let step = client.session.refuse_chunked(fault);
        return Some(dispatch::take_step(client, requester, &step, context, output));
    }
    if receiving.wants_memory() {
        let is_refused = receiving.is_refused || client.input.starved_too_long(context.at);
        return if is_refused { refuse(client, requester, context, output) } else { Some(Outcome::Blocked) };
    }
    if !receiving.is_complete() {
        return None;
    }
    let mut receiving = client.receiving.take()?;
    receiving.complete = receiving.complete.take().or(receiving.body.take().map(Arc::new));
    let session_before = client.session;
    let is_held = context.pause != Pause::No && client.session.is_resp();
    let full = client.replies.are_enough();
    let step = match (&receiving.complete, &receiving.chunks) {
        (Some(body), _) => client.session.resume(&receiving.head, body, &receiving.tail),
        (None, Some(chunks)) => client.session.resume_chunked(&receiving.head, chunks.value()),
        (None, None) => return None,
    };
    // Words behind the value.
    if let Step::Incomplete { needed } = step {
        client.session = session_before;
        receiving.tail_bytes = needed;
        client.receiving = Some(receiving);
        return None;
    }
    let is_held = is_held && redis::pause(client, &step, context);
    if full || is_held || matches!(dispatch::take_step(client, requester, &step, context, output), Outcome::Blocked) {
        client.session = session_before;
        client.receiving = Some(receiving);
        return Some(Outcome::Blocked);
    }
    let share_bytes = context.arena.limit_bytes() / usize::from(context.shard.routes.cores_count());
    client.replies.note_large_value(receiving.length, share_bytes / UNANSWERED_PART);
    client.http.midway = false;
    Some(Outcome::Done)
}

/// Answers a store for whose value there is no memory; the value is swallowed.
fn refuse(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    let receiving = client.receiving.take()?;
    let session_before = client.session;
    let rest = if receiving.chunks.is_some() { 0 } else { receiving.length + receiving.tail_bytes };
    let step = client.session.refuse(&receiving.head, rest);
    // The refusal goes to the core of its key like any store, and may have to wait for that.
    if client.replies.are_enough() || matches!(dispatch::take_step(client, requester, &step, context, output), Outcome::Blocked)
    {
        (client.session, client.receiving) = (session_before, Some(receiving));
        return Some(Outcome::Blocked);
    }
    client.input.starved_since = None;
    Some(Outcome::Done)
}

/// Pipelines keep at most one part in this many of the memory in large values that are not stored yet.
const UNANSWERED_PART: usize = 8;
