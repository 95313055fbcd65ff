//! Where a client's request is executed.
//!
//! ```text
//!   command --+-- the key is on this core  --> shard, answered at once
//!             +-- on another core          --> `direct`, or mesh                  \
//!             +-- behind a Redis client's  --> `redis::pipeline_order`, sequencer  |
//!             +-- other nodes have a part  --> cluster                             > a slot in `Replies` waits for the answer
//!   request to the node as a whole         --> control plane                      /
//! ```
//!
//! Lives here: this choice. Not here: parsing (`parse`), commands that only Redis has (`redis`), the effect of a command (`shard`).

use std::ops::ControlFlow;

use super::client::{ClientState, Requester};
use super::prefetch::Target;
use super::redis::route::Request;
use super::redis::txn::postponed;
use super::redis::{self, blocking, pipeline_order, scripts};
use super::replies::SentCommand;
use super::{direct, flash, ordered, pins, upstream};
use crate::buffer::Buffer;
use crate::cluster::coordinator::plain_gets::{self, FirstOwner};
use crate::cluster::txn::mset_sender::{self, Taken};
use crate::cluster::{Origin, Turn};
use crate::command::{Call, Command, Control, Error, Reply, Together, Value, Verb};
use crate::engine::{Admission, UPSTREAM_AWAY, is_wide};
use crate::key::Key;
use crate::latency::Kind;
use crate::observe::Client;
use crate::protocol::{self, Framing, Head, Step, resp};
use crate::routing::Place;
use crate::runtime::context::{Context, Sent};
use crate::runtime::core::upstream_writes;
use crate::runtime::shared::requests::{ControlRequest, OwnedControl};
use crate::version::Version;

/// The outcome of one command.
pub(super) enum Outcome {
    Done,
    Blocked,
}

/// Executes one request, or sends it on its way.
#[inline]
pub(super) fn take_step(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    step: &Step<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    match step {
        Step::Control { control: Control::Server(question), framing, .. } if client.session.is_queueing() => {
            postponed::queue(client, question, framing, output)
        }
        &Step::Control { control: control @ Control::Together(Together::Exec { .. }), ref framing, consumed }
            if client.session.has_postponed() =>
        {
            postponed::begin(client, framing, |client, framing, answer| {
                take_whole(client, requester, &Step::Control { control, framing: *framing, consumed }, context, answer)
            })
        }
        _ => take_whole(client, requester, step, context, output),
    }
}

/// The same for a request whose answer needs no postponed command.
#[inline]
fn take_whole(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    step: &Step<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    if let Step::Control { control, framing, .. } = step
        && context.protocol.numbers.ordered.is_on()
        && let Some(outcome) = ordered::control(client, requester, control, framing, context, output)
    {
        return outcome;
    }
    if context.shard.engine.has_writing_upstreams()
        && let Some(outcome) = redis::upstream::advance(client, requester, step, context, output)
    {
        return outcome;
    }
    match step {
        Step::Control { control, .. } if pipeline_order::waits_for_keys(client, control) => Outcome::Blocked,
        Step::Command { command, framing, .. } if context.mesh.shared.databases.pinned.has_prefixes() => {
            let databases = context.mesh.shared.databases;
            let run = |command: &Command<'_>| execute(client, requester, command, framing, context, output);
            pins::with_database(&databases.pinned, command, framing, run)
        }
        Step::Command { command, framing, .. } => execute(client, requester, command, framing, context, output),
        Step::Reply { framing, .. } if redis::awaits_earlier_pushes(client, requester, &framing.head, context) => {
            Outcome::Blocked
        }
        Step::Reply { reply, framing, .. } => answer_at_once(client, reply, framing, context, output),
        Step::Control { control: Control::Together(Together::Exec { count, is_resp3, watches }), framing, .. } => {
            redis::execute_transaction(client, requester, (*count, *is_resp3, *watches), framing, context, output)
        }
        Step::Control {
            control: control @ Control::Together(Together::Watch { database, words, is_line }), framing, ..
        } => {
            let request = Request::Watch { database: *database, words, is_line: *is_line };
            redis::watch(client, requester, (control, request), framing, context, output)
        }
        Step::Control { control: control @ Control::Together(Together::Unwatch), framing, .. } => {
            redis::watch(client, requester, (control, Request::Unwatch), framing, context, output)
        }
        Step::Control { control: Control::Server(question), framing, .. } => {
            redis::ask_server(client, requester, question, framing, context, output)
        }
        Step::Control { control: Control::Channels(_), .. } if context.mesh.shared.services.channels.is_full() => {
            Outcome::Blocked
        }
        Step::Control { control: Control::Channels(channels), .. }
            if !channels.listens
                && client.listening.is_some()
                && redis::gets_invalidations(requester)
                && redis::awaits_messages(client, requester, context) =>
        {
            Outcome::Blocked
        }
        Step::Control { control: Control::Channels(channels), framing, .. } => {
            redis::count(&Reply::Ok, framing, context);
            redis::change_listening(client, requester, *channels, context);
            client.replies.flush(output);
            Outcome::Done
        }
        Step::Control { control, framing, .. } => ask_control(client, requester, control, framing, context),
        Step::Skip { .. } | Step::Incomplete { .. } | Step::Body { .. } | Step::Chunked { .. } => Outcome::Done,
    }
}

/// Sends a reply that the parser has made.
#[inline]
fn answer_at_once(
    client: &mut ClientState,
    reply: &Reply<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    redis::mset::check_reply(client, reply, &framing.head, context);
    redis::count(reply, framing, context);
    client.answer(framing, b"", reply, output);
    Outcome::Done
}

/// Executes a command here, or sends it to the core or the node that has its key.
pub(super) fn execute(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    if context.protocol.numbers.ordered.is_on()
        && let Some(outcome) = ordered::execute(client, requester, command, framing, context, output)
    {
        return outcome;
    }
    if let Verb::Call(call) = command.verb
        && call.is_unusual()
        && let Some(outcome) = redis::execute(client, requester, call, command, framing, context, output)
    {
        return outcome;
    }
    execute_routed(client, requester, command, framing, context, output)
}

/// As `execute`, by the key alone.
#[inline(always)]
pub(super) fn execute_routed(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let place = match context.shard.cluster.is_some() {
        false if context.shard.engine.is_job_apart(command) && waits_for_job(client, requester, command, context) => {
            return Outcome::Blocked;
        }
        false if context.shard.engine.meets_upstream(command) && is_wide(&command.verb) && framing.head.part().is_none() => {
            return execute_wide(client, requester, command, framing, context, output);
        }
        false => context.shard.route(command.key.hash),
        true => match place_in_ring(client, requester, command, framing, context) {
            ControlFlow::Continue(place) => place,
            ControlFlow::Break(outcome) => return outcome,
        },
    };
    execute_at(place, client, requester, command, framing, context, output)
}

/// Executes a command whose core is known.
#[inline(always)]
pub(super) fn execute_at(
    place: Place,
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let is_ordered = matches!(framing.head, Head::Resp(_))
        && pipeline_order::applies(client, |engine| engine.meets_upstream(command), context);
    if is_ordered
        && redis::may_reach_other_keys(command, context)
        && let Some(outcome) = redis::execute_by_route(client, requester, command, framing, context, output)
    {
        return outcome;
    }
    // The events of this client's earlier commands go first. They need their place before `must_stage` looks: a write that overtakes
    // a later submission also overtakes the events behind it.
    if matches!(place, Place::Core(_)) {
        context.tell_changes();
    }
    match place {
        Place::Core(core)
            if context.mesh.shared.services.scripts.runs.is_busy(core.0)
                && !(is_ordered && pipeline_order::is_among_parts(client, &framing.head)) =>
        {
            scripts::refuse_as_busy(client, command, framing, context, output)
        }
        _ if is_ordered
            && pipeline_order::must_stage(client, place, &framing.head, || command.verb.effect().is_read(), context) =>
        {
            pipeline_order::stage(client, requester, place, (command, framing), context)
        }
        Place::Here => execute_here(client, requester, command, framing, context, output),
        Place::Core(core) if direct::take_command(client, requester, core, command, framing, context, output) => Outcome::Done,
        Place::Core(_) if is_ordered => pipeline_order::stage(client, requester, place, (command, framing), context),
        Place::Core(core) => {
            let ticket = client.next_ticket(requester);
            if !context.mesh.request(core, ticket, Version::NONE, command, framing) {
                return Outcome::Blocked;
            }
            context.shard.counters.requests_crossed += 1;
            client.await_core(core, sent(command, framing, context), framing.head.part());
            Outcome::Done
        }
    }
}

/// Executes a command on this core's engine.
#[inline(always)]
fn execute_here(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    client.steering.1 = 0;
    if context.shard.engine.has_upstreams()
        && let Some(outcome) = wait_for_load(client, requester, command, framing, context, output)
    {
        return outcome;
    }
    let observed = Client { descriptor: requester.descriptor, meta: framing.head.is_meta() };
    let number = context.number_of(&command.verb, &framing.head);
    let reply = match context.shard.engine.may_await(command) {
        false => context.shard.execute(command, observed, context.now),
        true => match execute_saved(client, requester, command, framing, context) {
            Some(reply) => reply,
            None => return Outcome::Done,
        },
    };
    let has_failed = reply.is_error() && redis::count_error(&reply, framing, &mut context.commands);
    if let Reply::Busy = reply {
        if flash::defer(context, context.shard.id, client.next_ticket(requester), command, framing) {
            client.replies.push_command(sent(command, framing, context), framing.head.part());
            client.input.starved_since = None;
            context.commands.count(number, false);
            return Outcome::Done;
        }
        if !client.input.starved_too_long(context.at) && !context.mesh.shared.services.scripts.runs.is_busy(context.shard.id.0)
        {
            return retry_overtaken(client, requester, command, framing, context, output);
        }
        client.answer(framing, command.key.bytes, &Reply::Error(context.starvation()), output);
    } else if matches!(reply, Reply::Wait(_))
                    // By reference: a copy of a reply just written stalls on its many small fields.
                    && let (&Verb::Call(call), Value::Bytes(words)) = (&command.verb, command.value)
    {
        return blocking::begin(client, requester, command, (call, words), framing, context, output);
    } else if client.replies.is_empty() {
        let start = output.bytes.len();
        protocol::encode(framing, command.key.bytes, &reply, output);
        if let Some(part) = framing.head.part() {
            client.replies.gather(part, start, output);
        }
    } else {
        client.replies.push(framing, command.key.bytes, &reply);
    }
    client.input.starved_since = None;
    context.commands.count(number, has_failed);
    if let Verb::Call(Call { is_heavy: true, is_line, .. }) = command.verb {
        context.note_heavy(command.value, is_line, requester.descriptor);
    }
    context.latency.count(Kind::of(framing.head.door(), &command.verb));
    if context.shard.engine.has_arrivals() {
        context.tell_changes();
    }
    Outcome::Done
}

/// Executes a write whose answer may wait for an upstream, in a slot. Returns the reply where nothing was done.
#[cold]
fn execute_saved(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
) -> Option<Reply<'static>> {
    let undone = upstream_writes::execute_for(context, (command, framing), context.shard.id, client.next_ticket(requester));
    if undone.is_none() {
        client.replies.push_command(sent(command, framing, context), framing.head.part());
        client.input.starved_since = None;
    }
    undone
}

/// The core that may execute a command of a ring node at once. Any other command is handed to the cluster, or must wait.
#[inline]
pub(super) fn place_in_ring(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
) -> ControlFlow<Outcome, Place> {
    keep_order_in_ring(client, requester, command, framing, context)?;
    match context.place(command) {
        Some(place) => ControlFlow::Continue(place),
        None => ControlFlow::Break(submit(client, requester, command, framing, context)),
    }
}

/// As `place_in_ring`, for a plain get whose key's first owner is known.
#[inline(never)]
pub(super) fn place_get_in_ring(
    client: &mut ClientState,
    requester: &Requester<'_>,
    target: &Target<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
) -> ControlFlow<Outcome, Place> {
    let (key, get) = (&target.key, || Command::plain_get(target.key));
    keep_order_in_ring(client, requester, &get(), framing, context)?;
    let Some(mut turn) = context.turn() else { return ControlFlow::Break(Outcome::Blocked) };
    match target.first_owner {
        FirstOwner::Me => {
            if let Some(place) = plain_gets::place(&mut turn, key) {
                return ControlFlow::Continue(place);
            }
        }
        FirstOwner::Other(owner) => {
            let ticket = client.next_ticket(requester);
            if !must_queue(client, &turn, &get()) && plain_gets::forward(&mut turn, ticket, key, framing, owner) {
                return ControlFlow::Break(await_ring(client, &get(), framing, context));
            }
        }
        FirstOwner::Nobody => {}
    }
    ControlFlow::Break(submit(client, requester, &get(), framing, context))
}

/// Breaks for a command that must wait for earlier requests, and for a pair of an `MSET`, which is handed over with the others.
#[inline(always)]
fn keep_order_in_ring(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
) -> ControlFlow<Outcome> {
    if pipeline_order::waits_in_ring(client, command, &framing.head, context)
        || blocking::gives_way(client, requester, command, context)
    {
        return ControlFlow::Break(Outcome::Blocked);
    }
    if let Head::Resp(head) = framing.head
        && (head.has_more() || client.replies.is_midway)
        && let Some(outcome) = submit_pair(client, requester, command, head, context)
    {
        return ControlFlow::Break(outcome);
    }
    ControlFlow::Continue(())
}

/// Lets a command on a key of this core wait for an upstream. `None` if it is to be executed now.
#[cold]
fn wait_for_load(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    match upstream::admit(context, (context.shard.id, client.next_ticket(requester)), command, framing) {
        Admission::Now => return None,
        Admission::Later => return Some(Outcome::Blocked),
        Admission::Kept => client.replies.push_command(sent(command, framing, context), framing.head.part()),
        Admission::Refused => client.answer(framing, command.key.bytes, &Reply::Error(Error::Line(UPSTREAM_AWAY)), output),
    }
    Some(Outcome::Done)
}

/// Executes a command on several keys of a standalone node, one of which may have an upstream. It stands in no key's queue, so it waits here for the requests before
/// it, which may stand in one. At the other core it would hold up all clients of this one. Others of its kind need no such wait.
#[cold]
fn execute_wide(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    if client.replies.awaits_unmarked() {
        return Outcome::Blocked;
    }
    let outcome = execute_at(context.shard.route(command.key.hash), client, requester, command, framing, context, output);
    client.replies.mark();
    outcome
}

/// Whether a long job of a standalone node is still to run. Its copy of the key must have what this connection has written before.
#[cold]
fn waits_for_job(client: &ClientState, requester: &Requester<'_>, command: &Command<'_>, context: &Context) -> bool {
    let connection = u64::from(context.shard.id.0) << 32 | u64::from(requester.id);
    !client.replies.is_empty() || context.shard.engine.waits_for_job(command, connection)
}

/// A command was `Busy`: it waits, unless only later pushes are in its way.
#[cold]
fn retry_overtaken(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let waited_ms = client.input.starved_since.map_or(0, |since| context.at - since);
    match context.shard.engine.lift_later_holds(command, waited_ms) {
        true => execute(client, requester, command, framing, context, output),
        false => Outcome::Blocked,
    }
}

/// Hands a command over in which other nodes have a part.
fn submit(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
) -> Outcome {
    let origin = Origin::Connection(client.next_ticket(requester));
    let Some(mut turn) = context.turn() else { return Outcome::Blocked };
    if must_queue(client, &turn, command) || !turn.submit(origin, command, framing.head, framing.words) {
        return Outcome::Blocked;
    }
    await_ring(client, command, framing, context)
}

/// Whether a command waits behind other clients for room in the ring's table of requests, and notes that for the event loop.
#[inline(always)]
fn must_queue(client: &mut ClientState, turn: &Turn<'_>, command: &Command<'_>) -> bool {
    // The embedding program has no place in the event loop's queue, and would starve behind it.
    client.input.waits_for_ring = turn.must_queue(command) && !client.gate.is_trusted;
    client.input.waits_for_ring
}

/// Hands a pair of an `MSET` over. `None` for any other command, and for a key with an upstream, which may undo the write that
/// outranks the pair.
#[inline(never)]
fn submit_pair(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    head: resp::Head,
    context: &mut Context,
) -> Option<Outcome> {
    let is_pair = matches!(command.verb, Verb::Store(_)) && (head.has_more() || head.ends_mset());
    let mut turn = context.turn()?;
    if !is_pair || turn.engine.key_has_upstream(&command.key) {
        if std::mem::take(&mut client.replies.is_midway) {
            mset_sender::end(&mut turn, requester.id);
        }
        return None;
    }
    if !client.replies.is_midway && must_queue(client, &turn, command) {
        return Some(Outcome::Blocked);
    }
    let taken = mset_sender::submit(&mut turn, client.next_ticket(requester), command, head);
    client.replies.is_midway = taken == Taken::Midway;
    Some(match taken {
        Taken::No => Outcome::Blocked,
        Taken::Midway | Taken::Last => await_ring(client, command, &Framing { head: Head::Resp(head), words: b"" }, context),
    })
}

/// The cluster has taken a command.
#[inline(always)]
fn await_ring(client: &mut ClientState, command: &Command<'_>, framing: &Framing<'_>, context: &mut Context) -> Outcome {
    await_elsewhere(client, command, framing, context);
    client.steering.1 = 0;
    Outcome::Done
}

/// Adds the slot of a command that no core of this node will count, and counts it.
#[inline(always)]
pub(super) fn await_elsewhere(client: &mut ClientState, command: &Command<'_>, framing: &Framing<'_>, context: &mut Context) {
    let sent = sent(command, framing, context);
    client.replies.push_command(sent, framing.head.part());
    context.commands.count(sent.number.into(), false);
}

/// Control requests are barriers: nothing before is unanswered, nothing behind is parsed until the answer is there. So
/// `flush_all` takes effect between its neighbours, on all cores.
pub(super) fn ask_control(
    client: &mut ClientState,
    requester: &Requester<'_>,
    control: &Control<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
) -> Outcome {
    if !client.replies.is_empty() {
        return Outcome::Blocked;
    }
    await_control(client, requester, control.into(), framing, context)
}

/// Sends a request to the control plane, and waits.
pub(super) fn await_control(
    client: &mut ClientState,
    requester: &Requester<'_>,
    control: OwnedControl,
    framing: &Framing<'_>,
    context: &mut Context,
) -> Outcome {
    let ticket = client.next_ticket(requester);
    (client.key_wait, client.has_given_way) = (blocking::KeyWait::of(&control, ticket, context), false);
    client.await_thread(&framing.head, control.scope(), context);
    client.timed_command = redis::timed_command(&control, &framing.head, context.protocol.registry);
    client.timed_command.into_iter().for_each(|number| context.commands.pass_on(number.into()));
    if let Some(number) = client.timed_command.or(client.key_wait.map(|wait| wait.number)) {
        client.replies.number_last(number);
    }
    let request = ControlRequest { core: context.shard.id, ticket, control, framing: framing.head };
    match request.control {
        OwnedControl::Together(_) if context.shard.cluster.is_some() => context.mesh.ring_jobs.push(request),
        _ => context.ask(request),
    }
    Outcome::Done
}

/// The record of a command that is forwarded in this loop iteration.
#[inline]
pub(super) fn sent(command: &Command<'_>, framing: &Framing<'_>, context: &Context) -> SentCommand {
    let kind = Kind::of(framing.head.door(), &command.verb);
    let number = context.number_of(&command.verb, &framing.head) as u16;
    SentCommand { sent: Sent { kind, hash: (command.key.hash >> 32) as u32, ns: context.ns }, number }
}

/// The same for a plain request.
#[inline(always)]
pub(super) fn sent_plain(request: &protocol::fast_path::Request<'_>, key: &Key<'_>, context: &Context) -> SentCommand {
    let number = Context::number_of_head(&context.protocol, &request.framing.head) as u16;
    SentCommand { sent: Sent { kind: request.kind(), hash: (key.hash >> 32) as u32, ns: context.ns }, number }
}
