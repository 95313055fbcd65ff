//! A client's request for a key of another core, answered without a message to that core.
//!
//! Such a request takes effect at once, while earlier ones of its connection may still be on their way. It must not overtake those for the
//! same routing hash, reads included, or a later get could show an older value. A Redis client's request overtakes none.
//!
//! Lives here: which requests go this way, and their counting. Not here: the way itself (`mesh::access`), the hop (`dispatch`, `fast_path`).

use super::client::{ClientState, Requester};
use super::redis;
use crate::buffer::Buffer;
use crate::command::{Command, Get, Reply, Verb};
use crate::engine::direct::{DirectMistake, Lookup, Standpoint};
use crate::key::{Encoding, Key, KeyScratch};
use crate::latency::Kind;
use crate::observe::{Client, ItemBefore};
use crate::protocol::fast_path::Request;
use crate::protocol::{Framing, Head};
use crate::routing::ShardId;
use crate::runtime::connection::fast_execute;
use crate::runtime::context::Context;

/// The outcome of a plain request.
pub(super) enum Attempt {
    Answered,
    /// The engine is offered, but the item is not plain.
    AsCommand,
    Hop,
}

/// Tries a plain request. `lookup` is its key in the index of `core`.
#[inline(always)]
pub(super) fn take_plain(
    client: &mut ClientState,
    core: ShardId,
    request: &Request<'_>,
    key: &Key<'_>,
    lookup: Option<&Lookup>,
    context: &mut Context,
    output: &mut Buffer,
) -> Attempt {
    if !may_overtake(client, key, &request.framing.head) {
        return Attempt::Hop;
    }
    let (standpoint, access, counters) = (standpoint(context), &mut context.mesh.access, &mut context.shard.counters);
    let (target, stash_start) = client.replies.target(output);
    if is_read(request, key)
        && let Some(lookup) = lookup
        && let Some(found) = access.finish(core, lookup, key, standpoint)
    {
        fast_execute::answer_get(request, found.as_ref(), counters, target);
    } else {
        match read_again_or_borrow(core, request, key, context, target) {
            Attempt::Answered => {}
            attempt => return attempt,
        }
    }
    client.replies.push_written(stash_start);
    fast_execute::count_command(request, context);
    note_answered(client, core, request.kind(), context);
    Attempt::Answered
}

/// Apart, so that the usual read stays short. A lookup fails where an earlier request of its batch has written the key.
#[inline(never)]
fn read_again_or_borrow(
    core: ShardId,
    request: &Request<'_>,
    key: &Key<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Attempt {
    let standpoint = standpoint(context);
    let Context { mesh, shard, now, .. } = context;
    if is_read(request, key)
        && let Some(found) = mesh.access.read(core, key, standpoint)
    {
        fast_execute::answer_get(request, found.as_ref(), &mut shard.counters, output);
        return Attempt::Answered;
    }
    let Some(mut borrowed) = mesh.access.borrow_for(core, key, *now) else { return Attempt::Hop };
    if fast_execute::execute_on(borrowed.engine(), request, key, *now, &mut shard.counters, output).is_err() {
        return Attempt::AsCommand;
    }
    drop(borrowed);
    mesh.access.counts.borrowed += 1;
    Attempt::Answered
}

/// Whether a direct read may answer the request.
#[inline(always)]
fn is_read(request: &Request<'_>, key: &Key<'_>) -> bool {
    request.set.is_none() && matches!(key.encoding, Encoding::Plain)
}

/// Tries any command. False if it must hop, and then it has had no effect.
#[inline(never)]
pub(super) fn take_command(
    client: &mut ClientState,
    requester: &Requester<'_>,
    core: ShardId,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> bool {
    // Watchers get their events from the key's core, in order.
    if context.shard.observer.wants_glance() || !may_overtake(client, &command.key, &framing.head) {
        return false;
    }
    let (standpoint, number) = (standpoint(context), context.number_of(&command.verb, &framing.head));
    let Context { mesh, shard, commands, now, .. } = context;
    let mut answer = |reply: &Reply<'_>| {
        shard.counters.record(&command.verb, reply);
        if shard.observer.is_on() {
            let observed = Client { descriptor: requester.descriptor, meta: framing.head.is_meta() };
            shard.observer.record(command, observed, ItemBefore::default(), reply, *now);
        }
        let has_failed = reply.is_error() && redis::count_error(reply, framing, commands);
        commands.count(number, has_failed);
        client.answer(framing, command.key.bytes, reply, output);
    };
    let mut buffer = KeyScratch::new();
    // Other gets write, or tell of earlier uses, which only the shard's writer knows.
    if matches!(command.verb, Verb::Get(get) if get == Get::default())
        && let Some(key) = command.key.decode_into(&mut buffer)
        && let Some(found) = mesh.access.read(core, &key, standpoint)
    {
        answer(&found.map_or(Reply::NotFound, Reply::Item));
    } else {
        let Some(mut borrowed) = mesh.access.borrow(core, *now) else { return false };
        let engine = borrowed.engine();
        if !engine.is_brief(command) || engine.gets_cold_value(command) {
            return false;
        }
        engine.set_writer(requester.descriptor);
        match engine.execute(command, *now) {
            Reply::Busy => return false,
            reply => answer(&reply),
        }
        drop(borrowed);
        mesh.access.counts.borrowed += 1;
    }
    note_answered(client, core, Kind::of(framing.head.door(), &command.verb), context);
    true
}

#[inline(always)]
fn may_overtake(client: &ClientState, key: &Key<'_>, head: &Head) -> bool {
    !client.replies.awaits_any()
        || !(matches!(head, Head::Resp(_)) || client.replies.may_await(key.hash))
        || DirectMistake::Overtakes.is_planted()
}

#[inline(always)]
pub(super) fn standpoint(context: &Context) -> Standpoint {
    Standpoint { now: context.now, at: context.at, view: context.shard.cluster.as_ref().map(|cluster| cluster.view.stamp()) }
}

#[inline(always)]
fn note_answered(client: &mut ClientState, core: ShardId, kind: Kind, context: &mut Context) {
    client.note_core(core);
    client.input.starved_since = None;
    context.shard.counters.requests_crossed += 1;
    context.latency.count(kind);
}
