//! Forwards a command to the node that coordinates its key, and handles the reply.
//!
//! ```text
//!   send --EXECUTE--> REPLY        the client's reply, byte for byte
//!                     REFUSED      routed again at the next tick
//!                     link lost    routed again once the other node can no longer execute it; an error if it could apply twice
//! ```
//!
//! Lives here: the conditions for sending a command, and these three outcomes. Not here: the choice of the node (`coordinator`),
//! the frame (`state::requests`), the receiver (`inbound`).

use super::{coalesce, cross_core, pins};
use crate::buffer::Buffer;
use crate::call::words::with_words;
use crate::cluster::links::{self, LinkId, LinkState};
use crate::cluster::mistakes::planted;
use crate::cluster::reply::{self, reject};
use crate::cluster::state::operations::{OpState, OperationId, PlainRef, PlainRequest, Stage};
use crate::cluster::state::requests::Forward;
use crate::cluster::txn::locks;
use crate::cluster::{Cluster, Mistake, Origin, PeerRequest, Turn, heartbeat, known_scripts, mixed_versions};
use crate::command::{Call, Command, Effect, Error, Value, Verb};
use crate::limits;
use crate::peer::frame::{Frame, FrameError, Kind, RefusedFlags};
use crate::protocol::Framing;
use crate::time::Monotonic;
use crate::version::Version;

/// Sends a command over a link, or makes it wait until it may be sent.
pub(in crate::cluster) fn send(turn: &mut Turn<'_>, id: OperationId, link: LinkId) {
    let moment = turn.moment();
    let Some(op) = turn.cluster.operations.get(id) else { return };
    let (hash, is_passed_on) = (op.hash, op.hops > 1);
    // A node that has left serves nothing. It rejects the command of a sender that does not know this yet: forwarded back, the
    // command would wait there for itself, and loop. It does so at once, because requests in flight there may wait for this
    // command. The same holds for a node that a pin excludes, which forwards beyond the last hop.
    let next = turn.cluster.links.link(link).node;
    let came_from_there = matches!(op.origin, Origin::Peer(PeerRequest { node: Some(node), .. }) if node == next);
    if came_from_there && (turn.cluster.view.me_index.is_none() || (is_passed_on && pins::is_outside(turn, hash))) {
        return reject::give_back(turn, id);
    }
    // Otherwise the request is woken when those in flight have returned.
    let Some(ahead_count) = turn.cluster.operations.may_forward(id, link) else { return };
    if coalesce::follow(turn, id, link) {
        return;
    }
    let Some(op) = turn.cluster.operations.get(id) else { return };
    let (follows, has_claim) = (ahead_count > 0, op.has_claim);
    if op.effect != Effect::Pure && moment.at >= op.deadline {
        return reject::give_back(turn, id);
    }
    if op.effect != Effect::Pure && !turn.cluster.links.may_execute(link, moment.at) {
        heartbeat::request_clock(turn, link);
        return turn.cluster.operations.park(id);
    }
    // A draining link takes no new request. It waits for the requests before it, and then goes elsewhere.
    if turn.cluster.links.is_draining(link) {
        return turn.cluster.operations.park(id);
    }
    // A lock holder ignores the window: the requests that fill it may be waiting for its lock.
    if !has_claim && !has_room(turn.cluster, link) {
        return turn.cluster.operations.stall(id, Some(link));
    }
    if !mixed_versions::admit(turn, id, link) {
        return;
    }
    if has_claim && locks::would_be_ignored(turn, id, next) {
        return locks::answer_lost(turn, id);
    }
    turn.cluster.operations.enter(id, OpState::Forwarded { link });
    let Cluster { operations, links, requests, figures, view, .. } = &mut *turn.cluster;
    let Some(op) = operations.get(id) else { return };
    figures.forwarded += 1;
    if let Some(write) = &mut op.write_state {
        write.reply.clear();
    }
    let (hops, life_ms) = (op.hops + 1, op.deadline - moment.at);
    let is_first_try = std::mem::replace(&mut op.sent_clock, moment.stamp.clock.max(Version::from_bits(1))).is_none();
    let (repeated_since, meta, value) = (op.repeated_since, op.stored.meta(), op.stored.value());
    // An earlier try may have been rejected for an unknown script.
    let abridged = is_first_try.then(|| known_scripts::abridge(turn.engine, links, link, meta, value)).flatten();
    let (is_abridged, value) = (abridged.is_some(), abridged.as_deref().map_or(value, Value::Bytes));
    let passed_on = match op.origin {
        Origin::Peer(PeerRequest { node: Some(node), .. }) => view.node(node).map(|node| node.node_hash),
        _ => None,
    };
    // The command must end within its own life, and within that of its request.
    let left_ms = life_ms.min((op.started_at + limits::PEER_OPERATION_MS_MAX) - moment.at);
    let transfer_ms = links::transfer_ms(value).min(left_ms.saturating_sub(limits::PEER_LEASE_MS));
    let command = Forward { hops, follows, life_ms, transfer_ms, repeated_since, passed_on, is_abridged, meta, value };
    requests.execute(links, link, id, command, moment);
    coalesce::on_forwarded(turn, id, ahead_count);
}

/// Forwards a command of this node's client as a plain request, which `Operations` must accept. False if `send` would not send
/// the command at once and unchanged.
#[inline(always)]
pub(super) fn send_plain(
    turn: &mut Turn<'_>,
    origin: Origin,
    command: &Command<'_>,
    framing: &Framing<'_>,
    link: LinkId,
) -> bool {
    let moment = turn.moment();
    let is_open = turn.cluster.links.link(link).state == LinkState::Up && has_room(turn.cluster, link);
    let Cluster { operations, links, requests, figures, .. } = &mut *turn.cluster;
    let is_understood = match command.verb {
        Verb::Call(call) => links.other_tables(link).is_none() && !known_scripts::may_abridge(call, command.value),
        _ => true,
    };
    if !(is_open && is_understood && (command.verb.effect() == Effect::Pure || links.may_execute(link, moment.at))) {
        return false;
    }
    let stage = Stage::Forwarded { link, sent_clock: moment.stamp.clock };
    let request = PlainRequest { origin, key_hash: command.key.whole_hash(), started_at: moment.at, stage };
    let PlainRef { attempt, command: encoded, .. } = operations.insert_plain(request, command, framing);
    let forward = Forward {
        hops: 1,
        follows: false,
        life_ms: limits::PEER_LEASE_MS,
        transfer_ms: 0,
        repeated_since: Version::NONE,
        passed_on: None,
        is_abridged: false,
        meta: encoded.meta,
        value: command.value,
    };
    requests.execute(links, link, attempt.id, forward, moment);
    figures.forwarded += 1;
    true
}

/// Whether a link takes a command now, and no earlier one waits for it.
#[inline(always)]
fn has_room(Cluster { operations, links, requests, .. }: &Cluster, link: LinkId) -> bool {
    requests.takes_command(links, link, operations.window()) && !operations.has_stalled_on(link)
}

/// Handles the reply to a forwarded command, or its rejection.
pub(in crate::cluster) fn on_reply(turn: &mut Turn<'_>, id: OperationId, frame: &Frame<'_>) {
    let Some(op) = turn.op(id).filter(|op| matches!(op.state(), OpState::Forwarded { .. })) else { return };
    if let OpState::Forwarded { link } = op.state()
        && frame.head.kind != Kind::Reply
    {
        let hash = op.hash;
        cross_core::on_refused(turn, hash, link);
        if RefusedFlags::OVERTAKEN.is_in(&frame.head) && turn.cluster.operations.is_read_before_writes(id) {
            return end_overtaken(turn, id);
        }
        turn.cluster.operations.enter(id, OpState::Waiting);
        return turn.cluster.operations.park(id);
    }
    match frame.value {
        Value::Bytes(bytes) if op.write_state.as_ref().is_none_or(|write| write.reply.bytes.is_empty()) => {
            return on_short_reply(turn, id, bytes);
        }
        value => op.write_state().reply.put_value(value),
    }
    reply::finish(turn, id);
}

/// Handles one part of a reply that is too long for one frame.
///
/// # Errors
/// The reply exceeds `limits::call_bytes_max`.
pub(in crate::cluster) fn on_reply_part(turn: &mut Turn<'_>, id: OperationId, frame: &Frame<'_>) -> Result<(), FrameError> {
    let bytes_max = limits::call_bytes_max(turn.engine.item_bytes_max());
    let Some(op) = turn.op(id).filter(|op| matches!(op.state(), OpState::Forwarded { .. })) else { return Ok(()) };
    let reply = &mut op.write_state().reply;
    if reply.total_bytes() + frame.value.len() > bytes_max {
        return Err(FrameError("a reply without end"));
    }
    reply.put_value(frame.value);
    Ok(())
}

/// Delivers a short reply, such as one of a batch, and ends its forwarded request.
#[inline]
pub(in crate::cluster) fn on_short_reply(turn: &mut Turn<'_>, id: OperationId, reply: &[u8]) {
    let Some(op) = turn.op(id).filter(|op| matches!(op.state(), OpState::Forwarded { .. })) else { return };
    let origin = op.origin;
    turn.cluster.outbox.put_bytes(origin, reply);
    reply::end(turn, id);
}

/// Handles the loss of the link that a command was sent over. Returns whether the command must be routed again.
pub(in crate::cluster) fn on_lost(turn: &mut Turn<'_>, id: OperationId, sent: bool, until: Monotonic) -> bool {
    let overtaken = sent && turn.cluster.operations.is_read_before_writes(id);
    let overtaken = overtaken && !turn.is_planted(Mistake::ReadsRepeated);
    let until = if turn.is_planted(Mistake::GivenUpEarly) { Monotonic::LONG_AGO } else { until };
    let is_once = sent && turn.op(id).is_some_and(|op| op.effect == Effect::Once) && !is_repeatable_job(turn, id);
    let Some(op) = turn.op(id).filter(|op| matches!(op.state(), OpState::Forwarded { .. })) else { return false };
    if overtaken {
        end_overtaken(turn, id);
        return false;
    }
    if sent && op.effect != Effect::Pure {
        // A meta get waits too, or it could take the right to refill a stale item from a later get. But any node may repeat it.
        op.may_be_executed |= !op.effect.is_read();
        op.not_before = until + links::transfer_ms(op.stored.value());
        if is_once {
            reply::fail(turn, id, Error::Interrupted);
            return false;
        }
        if op.effect == Effect::Write && op.repeated_since.is_none() {
            op.repeated_since = op.sent_clock.max(Version::from_bits(1));
        }
    }
    turn.cluster.operations.enter(id, OpState::Waiting);
    true
}

/// Whether a request runs a job that may take effect twice, as far as this node knows the job.
fn is_repeatable_job(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let is_repeatable = reply::with_command(turn, id, |turn, execute| match execute.command.verb {
        Verb::Call(call) if call.number != Call::EXEC => {
            with_words(&execute.command.value.joined(), call.is_line, |words| turn.engine.jobs().is_repeatable(words))
        }
        _ => false,
    });
    is_repeatable == Some(true) || planted!(turn.cluster.options, JobRepeated)
}

/// Ends a read whose reply is lost while later writes may have been executed: the value before those writes is unknown now. If a
/// peer sent the read, the peer decides, because only it knows whether the writes are of the same client.
fn end_overtaken(turn: &mut Turn<'_>, id: OperationId) {
    let Some(op) = turn.op(id) else { return };
    let Origin::Peer(from) = op.origin else { return reply::fail(turn, id, Error::Interrupted) };
    let mut frame = Buffer::default();
    reject::refuse_with(turn, from, RefusedFlags::OVERTAKEN, &mut frame);
    turn.cluster.outbox.put_frame(from, frame);
    reply::end(turn, id);
}
