//! Passes `PUBLISH` and `SPUBLISH` from their connection to the broker, or to the pub/sub thread.
//!
//! Lives here: when a message is sent or must wait. Not here: the wait for other cores itself (`mesh::catch_up`), the delivery
//! (`shared::broker`).

use std::io::Write;

use arrayvec::ArrayVec;

use crate::buffer::Buffer;
use crate::call::flag;
use crate::call::words::with_words;
use crate::command::{Call, Reply};
use crate::limits;
use crate::protocol::Framing;
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::Outcome;
use crate::runtime::connection::redis::pubsub;
use crate::runtime::context::Context;

/// Publishes a message, or blocks the client if the message must wait.
pub(in crate::runtime::connection) fn publish(
    client: &mut ClientState,
    requester: &Requester<'_>,
    (call, words): (Call, &[u8]),
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    // Wait for earlier commands: a subscriber may read their writes, and must get their scripts' messages first.
    if context.mesh.shared.services.channels.is_full() || client.replies.awaited_keys_count() > 0 {
        client.replies.bar();
        return Outcome::Blocked;
    }
    if await_subscribers(client, std::iter::once((call, words)), context) {
        return Outcome::Blocked;
    }
    context.tell_news();
    let publication = pubsub::publication(call, words);
    if let Some(broker) = context.mesh.shared.free_broker() {
        let (mut to_wake, mut reply) = (Vec::new(), ArrayVec::<u8, 24>::new());
        _ = write!(reply, ":{}\r\n", broker.publish(&publication, &mut to_wake));
        to_wake.into_iter().for_each(|core| context.mesh.wake_later(core.0.into()));
        client.answer(framing, b"", &Reply::Encoded(&reply), output);
        return Outcome::Done;
    }
    let is_answered = !framing.head.is_muted();
    context.tell_channels(client.next_ticket(requester), publication.into_request(is_answered));
    if is_answered {
        client.replies.push_waiting(None, None);
    }
    Outcome::Done
}

/// Whether these commands must be retried, because one of their messages has no subscriber, and another core of a standalone node
/// may not have read an earlier `SUBSCRIBE` yet. A message with a subscriber does not wait: that would wake all cores for each
/// message. In a ring the pub/sub thread waits instead, because messages also come from other nodes.
pub(in crate::runtime::connection) fn await_subscribers<'a>(
    client: &ClientState,
    mut calls: impl Iterator<Item = (Call, &'a [u8])>,
    context: &mut Context,
) -> bool {
    let (registry, subscribers) = (context.protocol.registry, &context.mesh.shared.services.scripts.subscribers);
    let is_unheard = |(call, words): (Call, &[u8])| {
        let Some(spec) = registry.spec(call.number).filter(|spec| spec.flags & flag::PUBSUB != 0) else { return false };
        with_words(words, call.is_line, |words| {
            words.get(1).is_some_and(|channel| subscribers.receivers_count(channel, spec.name == "spublish") == 0)
        })
    };
    let received_ns = client.input.received_ns;
    context.mesh.peers_count() > 1
        && context.shard.cluster.is_none()
        && context.ns < received_ns + limits::STARVED_MS_MAX * 1_000_000
        && calls.any(is_unheard)
        && !context.mesh.have_caught_up(received_ns)
}
