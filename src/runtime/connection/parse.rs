//! From a client's bytes to its requests, in batches.
//!
//! ```text
//!   received bytes --> (input: a request that was cut) --> Session::step --> batch of up to 16 --> prefetch --> dispatch
//! ```
//!
//! Bytes are parsed in the receive buffer; only an unfinished or blocked rest is copied. A request that cannot be executed now is not
//! kept: the session returns to the mark in front of it, and parses it again in a later turn.
//!
//! Plain gets and sets (`fast_path`) and short Redis commands (`redis::fast_path`) have loops of their own, which are tried before each batch.
//! So has a client whose requests need a verdict (`users`).
//!
//! Lives here: this loop and its bounds. Not here: the protocols (`protocol`), execution (`dispatch`), large values (`bodies`).

use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use super::client::{ClientState, Requester};
use super::dispatch::{self, Outcome};
use super::input::Input;
use super::redis::txn::postponed;
use super::redis::{self, blocking, long_request, monitor, pipeline_order};
use super::{Flow, bodies, fast_path, flash, http, users};
use crate::buffer::Buffer;
use crate::protocol::http::GivenUp;
use crate::protocol::{self, Session, Step};
use crate::runtime::connection::large_value::Receiving;
use crate::runtime::context::Context;
use crate::runtime::shared::requests::Pause;
use crate::{call, limits};

/// Handles `fresh` bytes behind what is waiting. Replies that are due go to `output`.
#[inline]
pub(super) fn receive(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    fresh: &[u8],
    context: &mut Context,
    output: &mut Buffer,
) -> Flow {
    if client.watching {
        return Flow::Blocked;
    }
    if client.control_pending {
        return receive_pending(client, fresh, context, output);
    }
    (client.input.blocked, client.input.waits_for_ring) = (false, false);
    if client.long_request.is_some() && !long_request::admit(client, fresh.len(), context, output) {
        client.buffer(fresh, context);
        return Flow::Blocked;
    }
    client.input.note_receipt(fresh, context);
    if context.shard.engine.has_flash() {
        client.replies.expect_cold(context.shard.engine.longest_cold_bytes());
    }
    let undecided = client.session.is_fresh();
    if undecided || client.http.applies {
        client.session.set_moment(context.now.seconds().0, context.mesh.shared.leaving.load(Relaxed));
        client.session.lacks_share = context.mesh.shared.services.ring.lacks_share(context.shard.cluster.is_some());
    }
    let (bytes_start, bodies_start) = (output.bytes.len(), output.bodies.len());
    consume(client, requester, fresh, context, output);
    if client.session.is_resp() {
        context.mesh.sequencer.has_redis_clients = true;
    }
    if client.replies.awaited_keys_count() > 0 || client.replies.is_midway {
        pipeline_order::end_receive(client, requester, context);
    }
    if !client.control_pending {
        client.replies.close_batch(output, bytes_start, bodies_start);
    }
    client.http.applies |= undecided && client.session.is_http();
    if client.http.applies {
        http::note_progress(client, context);
        // The request may have been a probe, which a node of an explicit list passes only after it has looked for the others.
        if client.session.lacks_share {
            context.mesh.shared.services.ring.ask_filled();
        }
    }
    if long_request::may_apply(client) {
        long_request::measure(client, context);
    }
    if client.input.blocked {
        client.input.needed = 0;
        client.count_held(context);
        return Flow::Blocked;
    }
    if !client.input.closing {
        refuse_long_request(client, context, output);
    }
    client.input.closing |= client.input.ended;
    if client.input.closing { Flow::Closing } else { Flow::Read }
}

/// Executes the requests in the kept input and in `fresh`, and keeps the rest.
#[inline(always)]
fn consume(client: &mut ClientState, requester: &mut Requester<'_>, fresh: &[u8], context: &mut Context, output: &mut Buffer) {
    let output_start = output.total_bytes();
    if client.input.bytes.is_empty() {
        let consumed = advance(client, requester, fresh, context, output, output_start);
        if client.input.closing {
            client.http.lingers |= client.session.is_http() && consumed < fresh.len();
        } else if consumed < fresh.len() {
            client.input.bytes.extend_from_slice(&fresh[consumed..]);
        }
    } else {
        client.input.bytes.extend_from_slice(fresh);
        if client.input.bytes.len() >= client.input.needed {
            let mut input = std::mem::take(&mut client.input.bytes);
            let consumed = advance(client, requester, &input, context, output, output_start);
            input.drain(..consumed);
            client.http.lingers |= client.session.is_http() && client.input.closing && !input.is_empty();
            if input.capacity() > limits::INPUT_SHORT_BYTES && input.len() < input.capacity() / 4 {
                input.shrink_to_fit();
            }
            if !input.is_empty() || input.capacity() <= limits::INPUT_KEPT_BYTES_MAX {
                client.input.bytes = input;
            }
        }
    }
}

/// As `receive`, while the control plane has not answered.
#[cold]
fn receive_pending(client: &mut ClientState, fresh: &[u8], context: &Context, output: &mut Buffer) -> Flow {
    client.buffer(fresh, context);
    blocking::bound_input(client, context, output);
    Flow::Blocked
}

/// Parses and executes from the front of `input`; returns how much was used up.
fn advance(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    input: &[u8],
    context: &mut Context,
    output: &mut Buffer,
    output_start: usize,
) -> usize {
    let mut at = 0;
    loop {
        if client.receiving.is_some() {
            at += bodies::fill(client, &input[at..], context);
            match bodies::finish(client, requester, context, output) {
                Some(Outcome::Done) => {}
                Some(Outcome::Blocked) => {
                    client.input.blocked = true;
                    return at;
                }
                // More words behind the value have come already.
                None if at < input.len() => continue,
                None => {
                    client.input.needed = 1;
                    return at;
                }
            }
        }
        match run_batches(client, requester, input, &mut at, context, output, output_start) {
            Stop::Incomplete(needed) => {
                client.input.needed = needed;
                return at;
            }
            Stop::Blocked => {
                client.input.blocked = true;
                return at;
            }
            Stop::Close => {
                client.input.closing = true;
                client.http.lingers = client.session.is_cut_short();
                context.shard.counters.http_refused += u64::from(client.session.has_refused());
                return at;
            }
            Stop::Body { head, body, tail } => {
                monitor::show_head(client, requester, &input[at..at + head], context);
                client.receiving = Some(Box::new(Receiving::new(&input[at..at + head], body, tail)));
                client.http.midway = false;
                at += head;
            }
            Stop::Chunked { head } => {
                let bytes_max = client.session.options().item_bytes_max as usize;
                client.receiving = Some(Box::new(Receiving::chunked(&input[at..at + head], bytes_max)));
                client.http.midway = false;
                at += head;
            }
        }
    }
}

/// Steps over whole requests in batches: parse up to 16, let the engine prefetch, execute in order.
fn run_batches(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    input: &[u8],
    at: &mut usize,
    context: &mut Context,
    output: &mut Buffer,
    output_start: usize,
) -> Stop {
    loop {
        if client.unfinished.is_some() && matches!(finish_transaction(client, requester, context, output), Outcome::Blocked) {
            return Stop::Blocked;
        }
        if !client.gate.is_open(context) {
            match users::run(client, requester, input, at, context, output, output_start) {
                Some(stop) => return stop,
                None => continue,
            }
        }
        let output_end = output_start + context.output_bytes_max();
        if takes_shortcuts(client, context) || samples_plainly(client, context) {
            let start = *at;
            let mut outcome = fast_path::run(client, requester, input, at, context, output, output_end);
            if matches!(outcome, Outcome::Done) && input.get(*at) == Some(&b'*') {
                outcome = redis::fast_path::run(client, requester, input, at, context, output, output_end);
            }
            match outcome {
                Outcome::Blocked => return Stop::Blocked,
                Outcome::Done if *at == input.len() && *at > start => return Stop::Incomplete(1),
                Outcome::Done => {}
            }
        }
        let mut batch = Batch::new();
        let (end, stop) = plan(&mut client.session, input, *at, &mut batch);
        client.last_command = if batch.is_empty() { client.last_command } else { context.now };
        client.http.midway &= batch.is_empty();
        if batch.len() > 1 {
            context.shard.prepare(batch.iter().filter_map(|planned| planned.step.key()));
        }
        let is_unusual = is_unusual(client, context);
        for (index, planned) in batch.iter().enumerate() {
            if output.total_bytes() >= output_end
                || client.control_pending
                || client.replies.are_enough()
                || matches!(take_planned(client, requester, (planned, input), is_unusual, context, output), Outcome::Blocked)
            {
                let later = batch[index + 1..].iter().filter_map(|planned| match &planned.step {
                    Step::Command { command, .. } => Some(command),
                    _ => None,
                });
                flash::read_ahead(client, later, context);
                client.session.return_to(planned.before);
                *at = planned.offset_before;
                return Stop::Blocked;
            }
        }
        *at = end;
        if client.control_pending {
            return Stop::Blocked;
        }
        // Behind a question that was answered at once, it goes on.
        if let Some(stop) = stop.filter(|stop| !matches!(stop, Stop::Blocked)) {
            return stop;
        }
    }
}

/// Executes the postponed commands of a transaction.
#[cold]
fn finish_transaction(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    postponed::advance(client, requester, output, |client, requester, request, part| {
        let mut at = 0;
        client.input.closing |= matches!(run_batches(client, requester, request, &mut at, context, part, 0), Stop::Close);
        at > 0
    })
}

/// Whether each command of this client may have to wait for the end of a pause, or is measured or monitored.
#[inline(always)]
pub(super) fn is_unusual(client: &ClientState, context: &Context) -> bool {
    (context.pause != Pause::No || context.slow.is_exact() || call::monitor::is_on()) && client.session.is_resp()
}

/// Whether plain requests and short commands may take their own loops, which nobody observes.
#[inline(always)]
pub(super) fn takes_shortcuts(client: &ClientState, context: &Context) -> bool {
    !(context.shard.observer.is_on() || client.control_pending || is_unusual(client, context))
}

/// Whether the loop of plain requests may run although a sample for the top keys is due: it takes that sample itself. Not in a ring,
/// where the key may be another node's, and not for a Redis client, whose other loops take none.
#[inline(always)]
fn samples_plainly(client: &ClientState, context: &Context) -> bool {
    context.shard.observer.only_samples()
        && context.shard.cluster.is_none()
        && !(client.control_pending || client.session.is_resp())
}

/// Executes one step that was planned in `input`, or sends it on its way.
#[inline(always)]
pub(super) fn take_planned(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    (planned, input): (&Planned<'_>, &[u8]),
    is_unusual: bool,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    if (is_unusual && redis::pause(client, &planned.step, context))
        || matches!(dispatch::take_step(client, requester, &planned.step, context, output), Outcome::Blocked)
    {
        return Outcome::Blocked;
    }
    if is_unusual && call::monitor::is_on() {
        monitor::show_step(client, requester, planned, input, context);
    }
    if is_unusual && !client.control_pending {
        context.note_exactly(&input[planned.offset_before..], requester.descriptor);
    }
    Outcome::Done
}

/// Fills a batch with the requests from `at` on. Returns where they end, and why if the batch is the last one.
#[inline]
fn plan<'a>(session: &mut Session, input: &'a [u8], mut at: usize, batch: &mut Batch<'a>) -> (usize, Option<Stop>) {
    let mut stop = None;
    while !batch.is_full() && stop.is_none() {
        // Made in its place: a step is long, and a move of it is a copy.
        batch.push(Planned { before: session.mark(), offset_before: at, step: session.step(&input[at..]) });
        let (consumed, is_request) = match &batch[batch.len() - 1].step {
            Step::Command { consumed, .. } => {
                // Only HTTP has a step that needs no input.
                stop = (at + consumed == input.len() && !session.is_http()).then_some(Stop::Incomplete(1));
                (*consumed, true)
            }
            Step::Reply { consumed, close, .. } => {
                stop = close.then_some(Stop::Close);
                (*consumed, true)
            }
            Step::Control { consumed, .. } => {
                stop = Some(Stop::Blocked);
                (*consumed, true)
            }
            Step::Skip { consumed } => (*consumed, false),
            step => {
                stop = Stop::before(step);
                (0, false)
            }
        };
        at += consumed;
        batch.truncate(batch.len() - usize::from(!is_request));
    }
    (at, stop)
}

/// A request that is long and not complete, on a core that holds too much already: it ends here, as on memcached.
#[inline]
fn refuse_long_request(client: &mut ClientState, context: &Context, output: &mut Buffer) {
    client.count_held(context);
    // Only an unauthenticated client beyond its budget is closing here.
    if !(client.input.closing || Input::is_crowded(context)) {
        return;
    }
    // A head that is long and not whole carries no value: it is not waited for while others are.
    let is_head = client.session.is_http() && client.receiving.is_none() && !client.session.awaits_value(&client.input.bytes);
    let short_bytes = if is_head { limits::LINE_BYTES_MAX } else { limits::INPUT_SHORT_BYTES };
    if client.input.closing || client.input.held > short_bytes {
        if client.session.is_http() && client.replies.is_empty() {
            client.session.give_up(GivenUp::Crowded, output);
            client.http.lingers = true;
            // Others wait for this room, not for the end of this connection.
            (client.receiving, client.input.bytes) = (None, Vec::new());
            client.count_held(context);
        } else if client.session.is_resp() {
            let has_turn = client.replies.is_empty() && !client.replies.are_gathering();
            let refusal = match context.mesh.shared.services.refusals.takes_long_values() {
                _ if client.input.closing => RESP_UNAUTHENTICATED_REFUSED,
                false => RESP_REFUSED,
                true => RESP_LONG_VALUES_REFUSED,
            };
            output.put(if has_turn { refusal } else { b"" });
        } else if !client.session.is_binary() && client.replies.is_empty() {
            output.put(b"SERVER_ERROR out of memory reading request\r\n");
        }
        client.input.closing = true;
    }
}

type Batch<'a> = ArrayVec<Planned<'a>, { limits::BATCH_COMMANDS_MAX }>;

/// One step made ahead of execution.
pub(super) struct Planned<'a> {
    pub before: protocol::Mark,
    pub offset_before: usize,
    pub step: Step<'a>,
}

/// Why parsing stopped.
pub(super) enum Stop {
    Incomplete(usize),
    Blocked,
    Body { head: usize, body: usize, tail: usize },
    Chunked { head: usize },
    Close,
}

impl Stop {
    /// Why parsing stops in front of what such a step tells; `None` for a step that is a request.
    pub fn before(step: &Step<'_>) -> Option<Self> {
        Some(match *step {
            Step::Incomplete { needed } => Self::Incomplete(needed),
            Step::Body { head, body, tail } => Self::Body { head, body, tail },
            Step::Chunked { head } => Self::Chunked { head },
            _ => return None,
        })
    }
}

const RESP_UNAUTHENTICATED_REFUSED: &[u8] =
    b"-ERR out of memory reading request: too many clients have not logged in; log in first\r\n";
const RESP_REFUSED: &[u8] =
    b"-ERR out of memory reading request: a core buffers at most 8 MB of unfinished requests; send shorter commands, or raise --max_item_size\r\n";
/// The error for too long a request on a node that takes long values.
const RESP_LONG_VALUES_REFUSED: &[u8] =
    b"-ERR out of memory reading request: unfinished requests exceed the free memory, or twice --max_item_size; send shorter commands\r\n";
