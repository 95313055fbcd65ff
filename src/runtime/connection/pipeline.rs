//! The requests of a client that writes a whole pipeline before it reads any answer.
//!
//! ```text
//!   output stalls --1 to 2 s--> the socket is read on, into chunks --+-- the client reads: the chunks are parsed, in order
//!                                                                    +-- no room for 5 s: requests are dropped; an error ends the answers
//! ```
//!
//! Back-pressure alone would have both sides wait for ever, each in its write. A client that reads while it writes never stalls, so it
//! gets back-pressure and displaces no items. Chunks stay apart from the conversation's input, which is moved each time that a part is parsed.
//!
//! Lives here: the chunks, their bound, the refusal. Not here: noticing a stall (`io::event_loop::send`), parsing (`parse`).

use std::collections::VecDeque;

use super::client::{ClientState, Requester};
use super::{Flow, parse};
use crate::arena::deferred;
use crate::buffer::Buffer;
use crate::limits;
use crate::runtime::context::Context;
use crate::users::UserId;

/// Requests that were read ahead. They come behind the conversation's input, and count in `Context::held_bytes`.
#[derive(Default)]
pub(super) struct Pipeline {
    chunks: VecDeque<Vec<u8>>,
    state: State,
    /// The client has closed its output behind the last chunk.
    pub has_ended: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// The client reads answers, so back-pressure works.
    #[default]
    Draining,
    /// It reads nothing, and its socket is read.
    Filling,
    /// It reads nothing, and there has been no room for so many seconds.
    Full(u32),
    /// Its input is dropped, so that its write ends and it reads the error.
    Refused,
}

impl Pipeline {
    /// Whether a client may take memory for one: not before its login.
    pub fn is_allowed(client: &ClientState, context: &Context) -> bool {
        !client.input.closing && (client.gate.is_open(context) || client.session.login.user != UserId::NOBODY)
    }

    pub fn takes_input(&self) -> bool {
        matches!(self.state, State::Filling | State::Refused) && !self.has_ended
    }

    /// The client has taken no output for another second.
    pub fn handle_stall(&mut self, context: &Context) {
        // The long ones go first, and make room for the others.
        let timeout_s = if self.chunks.len() >= LONG_CHUNKS_COUNT { TIMEOUT_LONG_S } else { TIMEOUT_SHORT_S };
        self.state = match self.state {
            State::Filling | State::Refused => self.state,
            _ if self.has_ended || has_room(context) => State::Filling,
            State::Draining => State::Full(0),
            State::Full(seconds) if seconds + 1 < timeout_s => State::Full(seconds + 1),
            State::Full(_) => {
                self.release(context);
                State::Refused
            }
        };
    }

    /// The client has taken some output.
    pub fn handle_progress(&mut self) {
        if self.state != State::Refused {
            self.state = State::Draining;
        }
    }

    pub fn push(&mut self, bytes: &[u8], context: &Context) {
        if self.state == State::Refused {
            return;
        }
        for piece in bytes.chunks(CHUNK_BYTES) {
            let room_bytes = self.chunks.back().map_or(0, |last| CHUNK_BYTES - last.len());
            let (front, rest) = piece.split_at(room_bytes.min(piece.len()));
            self.chunks.back_mut().into_iter().for_each(|last| last.extend_from_slice(front));
            if !rest.is_empty() {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                chunk.extend_from_slice(rest);
                self.chunks.push_back(chunk);
                context.held_bytes.update(|held| held + CHUNK_BYTES);
            }
        }
        if self.state == State::Filling && !has_room(context) {
            self.state = State::Full(0);
        }
    }

    /// Drops all chunks.
    pub fn release(&mut self, context: &Context) {
        context.held_bytes.update(|held| held - std::mem::take(&mut self.chunks).len() * CHUNK_BYTES);
    }

    /// Whether the conversation can go on without it.
    pub fn is_spent(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Goes on with the conversation, for one turn's output.
    pub fn feed(
        &mut self,
        client: &mut ClientState,
        requester: &mut Requester<'_>,
        context: &mut Context,
        output: &mut Buffer,
    ) -> Flow {
        if self.state == State::Refused {
            return refuse(client, output);
        }
        let output_end = output.total_bytes() + context.output_bytes_max();
        let mut flow = parse::receive(client, requester, &[], context, output);
        for _ in 0..TURN_CHUNKS_MAX {
            // A client that waits for a key has a bound of its own for the requests behind.
            if !((flow == Flow::Read && output.total_bytes() < output_end) || client.is_parked()) {
                break;
            }
            let Some(chunk) = self.chunks.pop_front() else { break };
            context.held_bytes.update(|held| held - CHUNK_BYTES);
            flow = parse::receive(client, requester, &chunk, context, output);
        }
        if flow == Flow::Closing || (self.has_ended && client.key_wait.is_some()) {
            self.release(context);
        }
        if self.is_spent() && self.has_ended {
            client.end_of_input();
            return if client.input.closing { Flow::Closing } else { flow };
        }
        if flow == Flow::Read && !self.is_spent() {
            client.input.blocked = true;
            return Flow::Blocked;
        }
        flow
    }
}

/// Ends the conversation behind the answers that are under way.
fn refuse(client: &mut ClientState, output: &mut Buffer) -> Flow {
    let session = &client.session;
    let code: &[u8] = if session.is_resp() { b"-ERR " } else { b"SERVER_ERROR " };
    // These two have no error outside of an answer.
    if !session.is_binary() && !session.is_http() {
        client.replies.push_bytes(|bytes| bytes.extend_from_slice(&[code, TOO_LONG].concat()));
        client.flush(output);
    }
    (client.input.blocked, client.input.closing) = (false, true);
    Flow::Closing
}

/// Pipelines stop at half of the room for connections: the rest is for subscribers.
fn has_room(context: &Context) -> bool {
    context.arena.buffered_bytes() < deferred::bytes_max(&context.arena) / 2
}

/// Length of a chunk: it needs no mapping of its own, and is parsed within a turn.
const CHUNK_BYTES: usize = limits::HEAP_MAPPED_BYTES / 2;
/// Chunks that one turn parses: 1 MiB, as in a burst of the pump.
const TURN_CHUNKS_MAX: usize = 32;
/// A pipeline of so many chunks is long.
const LONG_CHUNKS_COUNT: usize = 32;
/// Seconds without room and without progress after which a long pipeline is refused, and a short one.
const TIMEOUT_LONG_S: u32 = 5;
const TIMEOUT_SHORT_S: u32 = 30;
const TOO_LONG: &[u8] =
    b"the pipeline is longer than the memory allows, and was not executed from here on; read answers while sending requests\r\n";
