//! Executes a client's plain gets and sets in batches.
//!
//! ```text
//!   parse up to 16 --> hash, route, prefetch (`prefetch`) --> execute here, `direct`, or send to the key's core
//! ```
//!
//! This loop does the work of `parse` and `dispatch` in about half of the instructions. A request whose item is not plain goes to
//! `dispatch` as a command, and the batch continues after it.
//!
//! Lives here: this loop. Not here: which requests are plain (`protocol::fast_path`), their execution (`fast_execute`).

use std::ops::ControlFlow;

use super::client::{ClientState, Requester};
use super::direct::{self, Attempt};
use super::dispatch::{self, Outcome};
use super::prefetch::{Target, Targets};
use super::redis::{mget, pipeline_order};
use crate::buffer::Buffer;
use crate::command::Reply;
use crate::key::{Key, KeyScratch};
use crate::limits::BATCH_COMMANDS_MAX;
use crate::observe::{Client, ItemBefore};
use crate::protocol::Head;
use crate::protocol::fast_path::{self, Batch, Request};
use crate::protocol::resp::preview;
use crate::routing::Place;
use crate::runtime::context::Context;

/// Executes the plain requests from `at` on, and advances `at` past them. Blocks when the output has `output_end` bytes.
#[inline]
pub(super) fn run(
    client: &mut ClientState,
    requester: &Requester<'_>,
    input: &[u8],
    at: &mut usize,
    context: &mut Context,
    output: &mut Buffer,
    output_end: usize,
) -> Outcome {
    run_allowed(client, requester, (input, at), context, (output, output_end), |_| true)
}

/// Executes plain requests like `run`, and stops before the first one that `is_allowed` rejects.
#[inline(always)]
pub(super) fn run_allowed(
    client: &mut ClientState,
    requester: &Requester<'_>,
    (input, at): (&[u8], &mut usize),
    context: &mut Context,
    (output, output_end): (&mut Buffer, usize),
    is_allowed: impl Fn(&Request<'_>) -> bool,
) -> Outcome {
    loop {
        let takes_snapshots = client.session.is_resp() && mget::is_possible(client, context);
        while takes_snapshots
            && output.total_bytes() < output_end
            && preview::mget_count(&input[*at..]).is_some()
            && let Some(consumed) = mget::answer(client, &input[*at..], context, output, &is_allowed)
        {
            *at += consumed;
        }
        let (before, rest, mut batch) = (client.session.mark(), &input[*at..], Batch::new());
        let consumed = fast_path::parse(&mut client.session, rest, BATCH_COMMANDS_MAX, &mut batch);
        if batch.is_empty() {
            return Outcome::Done;
        }
        (client.last_command, client.http.midway) = (context.now, false);
        let count = batch.len();
        if let Some(forbidden) = batch.iter().position(|request| !is_allowed(request)) {
            batch.truncate(forbidden);
        }
        let database = client.session.database();
        batch.truncate(count_undiverted(&batch, database, context));
        // End the batch before an `MGET`, so that the next round tries it, unless that attempt has just failed.
        let next_mget = takes_snapshots.then(|| batch.iter().position(mget::begins)).flatten().filter(|&index| index > 0);
        batch.truncate(next_mget.unwrap_or(count));
        if context.shard.observer.is_on() {
            sample(&batch, database, context);
        }
        let is_resp = batch.first().is_some_and(|request| matches!(request.framing.head, Head::Resp(_)));
        let take_batch = match (context.shard.routes.cores_count() == 1, is_resp) {
            (true, true) => take_batch::<true, true>,
            (true, false) => take_batch::<true, false>,
            (false, true) => take_batch::<false, true>,
            (false, false) => take_batch::<false, false>,
        };
        let taken = take_batch(client, requester, &batch, context, output, output_end);
        if taken < count {
            // Parse again up to the request that must wait, so that no request needs a session mark of its own.
            client.session.return_to(before);
            *at += fast_path::parse(&mut client.session, rest, taken, &mut Batch::new());
            if next_mget == Some(taken) {
                continue;
            }
            return if taken < batch.len() { Outcome::Blocked } else { Outcome::Done };
        }
        *at += consumed;
        if !batch.is_full() || *at == input.len() {
            return Outcome::Done;
        }
    }
}

/// Counts the leading requests whose keys stay in the client's database. A prefix can put a key into a pinned or an ordered one.
#[inline(always)]
pub(super) fn count_undiverted(batch: &[Request<'_>], database: u8, context: &Context) -> usize {
    let (pinned, ordered) = (&context.mesh.shared.databases.pinned, &context.protocol.numbers.ordered);
    let count = if pinned.has_prefixes() { super::pins::count_without(pinned, batch) } else { batch.len() };
    let is_unordered = |request: &&Request<'_>| ordered.place_of(database, request.name).is_none();
    if ordered.is_on() { batch[..count].iter().take_while(is_unordered).count() } else { count }
}

/// Passes requests to the observer, until it has its sample.
#[cold]
fn sample(batch: &Batch<'_>, database: u8, context: &mut Context) {
    let observer = &mut context.shard.observer;
    for request in batch {
        if observer.is_on() {
            let command = request.command(Key::named_inline(request.name, database));
            observer.record(&command, Client::default(), ItemBefore::default(), &Reply::Ok, context.now);
        }
    }
}

/// Executes or sends the requests of a batch, and returns how many it took before one had to wait. The const parameters give a
/// one-core node and a memcached client loops without the branches that they never take, which would cost registers.
#[inline(never)]
fn take_batch<const HAS_ONE_CORE: bool, const IS_RESP: bool>(
    client: &mut ClientState,
    requester: &Requester<'_>,
    batch: &Batch<'_>,
    context: &mut Context,
    output: &mut Buffer,
    output_end: usize,
) -> usize {
    let mut targets = Targets::default();
    let are_staged = IS_RESP && client.replies.awaited_keys_count() > 0 && pipeline_order::is_kept(context);
    // The core that executes a staged request prefetches for it.
    targets.prepare(context, batch, client.session.database(), !are_staged);
    for (index, request) in batch.iter().enumerate() {
        let target = if HAS_ONE_CORE { targets.get(index) } else { targets.advance(index, &context.mesh.access) };
        if output.total_bytes() >= output_end
            || client.replies.are_enough()
            || matches!(take::<HAS_ONE_CORE, IS_RESP>(client, requester, request, target, context, output), Outcome::Blocked)
        {
            return index;
        }
    }
    batch.len()
}

/// Executes one request, or sends it to the core or node of its key.
#[inline(always)]
fn take<const HAS_ONE_CORE: bool, const IS_RESP: bool>(
    client: &mut ClientState,
    requester: &Requester<'_>,
    request: &Request<'_>,
    target: &Target<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let (key, mut place, mut lookup) = (&target.key, target.place, target.lookup.as_ref());
    if context.shard.cluster.is_some() {
        let placed = match request.set.is_none() && !request.framing.head.is_meta() {
            true => dispatch::place_get_in_ring(client, requester, target, &request.framing, context),
            false => dispatch::place_in_ring(client, requester, &request.command(*key), &request.framing, context),
        };
        match placed {
            ControlFlow::Continue(in_ring) => (place, lookup) = (in_ring, lookup.filter(|_| in_ring == place)),
            ControlFlow::Break(outcome) => return outcome,
        }
    }
    let place = if HAS_ONE_CORE { Place::Here } else { place };
    let is_ordered = IS_RESP && pipeline_order::applies(client, |engine| engine.key_has_upstream(key), context);
    let stage = |client: &mut ClientState, context: &mut Context| {
        pipeline_order::stage_plain(client, requester, place, request, key, context)
    };
    // A request travels with the client's key, because another node would take stored bytes for a name of database 0.
    let mut buffer = KeyScratch::new();
    let stored = if IS_RESP { &key.stored(&mut buffer) } else { key };
    match place {
        Place::Core(_) if context.mesh.shared.services.scripts.runs.has_busy() => {}
        _ if is_ordered
            && pipeline_order::must_stage(client, place, &request.framing.head, || request.set.is_none(), context) =>
        {
            return stage(client, context);
        }
        // The replies to the pairs of an `MSET` must be combined, which the general path does.
        _ if IS_RESP && request.framing.head.part().is_some() => {}
        Place::Here => {
            let (target, stash_start) = client.replies.target(output);
            if crate::runtime::connection::fast_execute::execute(request, stored, context, target).is_ok() {
                client.replies.push_written(stash_start);
                (client.steering.1, client.input.starved_since) = (0, None);
                context.latency.count(request.kind());
                return Outcome::Done;
            }
        }
        Place::Core(core) => match direct::take_plain(client, core, request, stored, lookup, context, output) {
            Attempt::Answered => return Outcome::Done,
            Attempt::Hop if is_ordered => return stage(client, context),
            Attempt::Hop if context.mesh.request_plain(core, client.next_ticket(requester), request, key) => {
                context.shard.counters.requests_crossed += 1;
                client.await_core(core, dispatch::sent_plain(request, key, context), None);
                return Outcome::Done;
            }
            Attempt::Hop | Attempt::AsCommand => {}
        },
    }
    take_as_command(client, requester, request, key, place, context, output)
}

/// Takes the general path without routing the key again: in a ring, that would let blocked clients go first a second time.
#[cold]
#[inline(never)]
fn take_as_command(
    client: &mut ClientState,
    requester: &Requester<'_>,
    request: &Request<'_>,
    key: &Key<'_>,
    place: Place,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    dispatch::execute_at(place, client, requester, &request.command(*key), &request.framing, context, output)
}
