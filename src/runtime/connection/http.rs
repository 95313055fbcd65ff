//! Deadlines of HTTP clients.
//!
//! A client has `limits::HTTP_IDLE_S_MAX` between two requests, and `limits::HTTP_REQUEST_S_MAX` for a request, plus time for its body.
//! Time in which the client waits for the node does not count.
//!
//! Lives here: when a client is overdue, and its last answer. Not here: timers and closing (`io::event_loop`).

use super::client::ClientState;
use crate::buffer::Buffer;
use crate::limits;
use crate::metrics::Counters;
use crate::protocol::Session;
use crate::protocol::http::GivenUp;
use crate::runtime::context::Context;

/// An HTTP client's progress, from which its deadline follows.
#[derive(Default)]
pub(super) struct Deadlines {
    /// The client speaks HTTP, or may do so.
    pub applies: bool,
    /// The client is in the middle of a request.
    pub midway: bool,
    /// Further input is read and dropped before the socket is closed.
    pub lingers: bool,
    /// Start of the request, or of the silence, in seconds of `Context::second`.
    since_s: u32,
    /// Length of a refused body when its request began.
    swallowed_bytes: usize,
}

impl Deadlines {
    /// For a client that comes to this core at this second of `Context::second`.
    pub fn new(session: &Session, second: u32) -> Self {
        Self { applies: session.is_http(), since_s: second, ..Self::default() }
    }
}

/// Notes since when the client is in the middle of a request, or is not.
#[cold]
pub(super) fn note_progress(client: &mut ClientState, context: &mut Context) {
    context.serves_http = true;
    let is_midway = client.receiving.is_some() || !client.input.bytes.is_empty() || client.session.is_swallowing();
    if !is_midway || !client.http.midway || client.input.blocked {
        client.http.since_s = context.second();
        client.http.swallowed_bytes = client.session.swallowed_bytes() as usize;
    }
    client.http.midway = is_midway;
}

/// Whether an HTTP client has been silent, or slow with its request, for longer than it may.
pub(super) fn is_overdue(client: &ClientState, second: u32) -> bool {
    if !client.http.applies || client.input.closing || client.input.blocked || !client.session.is_http() || !client.is_drained()
    {
        return false;
    }
    let body_bytes = match &client.receiving {
        Some(receiving) => receiving.known_bytes(),
        None if client.session.awaits_value(&client.input.bytes) => client.input.needed,
        None => client.http.swallowed_bytes,
    };
    let timeout_s = match client.http.midway {
        true => limits::HTTP_REQUEST_S_MAX.saturating_add((body_bytes / limits::HTTP_BODY_BYTES_PER_S) as u32),
        false => limits::HTTP_IDLE_S_MAX,
    };
    second > client.http.since_s.saturating_add(timeout_s)
}

/// Ends the conversation with an HTTP client that is overdue: with words, if it is in the middle of a request.
pub(super) fn time_out(client: &mut ClientState, counters: &mut Counters, output: &mut Buffer) {
    if client.http.midway {
        client.session.give_up(GivenUp::Late, output);
        client.http.lingers = true;
        counters.http_late += 1;
    } else {
        counters.idle_kicks += 1;
    }
    (client.receiving, client.input.bytes) = (None, Vec::new());
    client.input.closing = true;
}
