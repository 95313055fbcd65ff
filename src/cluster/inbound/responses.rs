//! Dispatches the responses of other nodes, handles requests that are lost with a link, and retries or times out waiting
//! requests.
//!
//! ```text
//!   response  --> by its purpose:  command | fetch | replica | flush | hint | ..     --> the request continues
//!   link lost --> by purpose too, in send order:  a command that the peer may have executed waits until the peer no longer can
//!   tick      --> parked requests are retried; those that are too old fail
//! ```
//!
//! Lives here: the dispatch. Not here: the next steps of a request (`coordinator`, `replication`, `handoff`, `flush`).

use crate::cluster::coordinator::{self, coalesce, fast_path, forward, records};
use crate::cluster::links::{LinkId, LinkState, Symptom};
use crate::cluster::mistakes::planted;
use crate::cluster::near_cache::subscriber;
use crate::cluster::replication::{self, anti_entropy, send, uses};
use crate::cluster::state::operations::{Attempt, OpState, OperationId};
use crate::cluster::state::output::ReplySink;
use crate::cluster::state::requests::{InFlight, Purpose};
use crate::cluster::txn::locks;
use crate::cluster::view::PeerId;
use crate::cluster::{
    Mistake, Origin, Turn, blocking, conflicts, drain, flash, flush, handoff, heartbeat, mixed_versions, reply,
};
use crate::command::{Error, Value};
use crate::limits;
use crate::peer::frame::{self, Frame, FrameError, Kind, Outcome, Outcomes, PutDone, ReplyFlags, ReportFlags};
use crate::peer::near_cache::WAKEUPS_ID;
use crate::time::Monotonic;
use crate::version::Version;

/// Handles a frame that answers one or several requests of this core. Returns a symptom if its sender must be declared down.
///
/// # Errors
/// The frame answers no request, or is malformed.
pub(in crate::cluster) fn respond(
    turn: &mut Turn<'_>,
    link: LinkId,
    frame: &Frame<'_>,
    clients: &mut ReplySink<'_>,
) -> Result<Option<Symptom>, FrameError> {
    turn.observe_head(&frame.head);
    conflicts::on_response(turn, link, frame.head.clock);
    if frame.head.kind == Kind::GoAway {
        drain::on_go_away(turn, link);
        retry(turn);
        return Ok(None);
    }
    if frame.head.id == WAKEUPS_ID && frame.head.kind == Kind::Differ {
        blocking::on_wakeups(turn, frame);
        return Ok(None);
    }
    if turn.cluster.links.is_draining(link) {
        return respond_late(turn, link, frame).map(|()| None);
    }
    let waited_for_clock = !turn.cluster.links.may_execute(link, turn.at);
    turn.cluster.links.note_clock(link, frame.head.sent_ms, turn.at);
    if frame.head.kind == Kind::Reply && ReplyFlags::MORE.is_in(&frame.head) {
        return reply_in_part(turn, link, frame).map(|()| None);
    }
    let shares_view = turn.shares_view(&frame.head);
    if !shares_view {
        turn.cluster.leases.end(link);
        turn.cluster.progress.note_other_view(link, turn.at);
    }
    let (was_full, mut may_coordinate, mut unfit) = (turn.cluster.requests.is_full(), false, None);
    if frame.head.kind == Kind::Replies {
        reply_all(turn, link, frame, clients)?;
    } else {
        check_answer(turn, link, frame)?;
        let Some(in_flight) = turn.cluster.answered(link, frame.head.id, turn.at) else {
            return Err(FrameError("an answer that nobody waits for"));
        };
        if matches!(frame.head.kind, Kind::Found | Kind::Done) {
            turn.cluster.links.note_view(link, frame.head.view, &turn.cluster.view);
            if shares_view || turn.is_planted(Mistake::OtherViewHeard) {
                turn.cluster.progress.note(link, ReportFlags::of(&frame.head));
                may_coordinate = turn.cluster.progress.end_former(&turn.cluster.links, &turn.cluster.operations, turn.at);
            }
            heartbeat::note_reports(turn, link, frame, &in_flight.purpose, in_flight.sent_at);
            update_lease(turn, link, frame, (&in_flight, shares_view));
            unfit = score_heartbeat(turn, link, frame, &in_flight);
        }
        // A full link carries no heartbeats, but its commands come back as late. On another link they may have waited for a lock.
        if frame.head.kind == Kind::Refused
            && turn.cluster.links.link(link).outstanding > limits::PEER_WINDOW / 2
            && turn.cluster.links.is_late(link, in_flight.sent_at, turn.at)
        {
            turn.cluster.operations.on_congestion();
        }
        dispatch(turn, in_flight.purpose, in_flight.sent_at, frame, waited_for_clock)?;
    }
    if may_coordinate || (was_full && !turn.cluster.requests.is_full()) {
        retry(turn);
    } else if turn.cluster.operations.has_stalled_on(link)
        && !turn.cluster.requests.is_full()
        && turn.cluster.links.link(link).outstanding <= limits::PEER_WINDOW / 2
        && turn.cluster.links.commands_count(link) <= turn.cluster.operations.window() / 2
    {
        retry_stalled(turn, Some(link));
    }
    Ok(unfit)
}

/// Scores a response if it answers a heartbeat. Returns a symptom if its sender must be declared down.
fn score_heartbeat(turn: &mut Turn<'_>, link: LinkId, frame: &Frame<'_>, in_flight: &InFlight) -> Option<Symptom> {
    let is_scored = matches!(in_flight.purpose, Purpose::Sync) && turn.cluster.links.link(link).state == LinkState::Up;
    if !is_scored || planted!(turn.cluster.options, SlowPeerAwaited) {
        return None;
    }
    if turn.cluster.links.is_congested(link, in_flight.sent_at, turn.at, turn.cluster.operations.may_cause_queue()) {
        turn.cluster.operations.on_congestion();
    }
    let symptom = heartbeat::symptom_of(turn, link, frame, in_flight.sent_at);
    if symptom.is_some() && turn.cluster.operations() > 0 {
        // A core that only forwards sends no heartbeats to the other peers, and could not compare.
        turn.cluster.active_now(turn.at);
    }
    turn.cluster.links.score(link, symptom, in_flight.sent_at, turn.at)
}

/// Handles a response of a node that is stopping or has left the ring. Its leases and reports are ignored.
fn respond_late(turn: &mut Turn<'_>, link: LinkId, frame: &Frame<'_>) -> Result<(), FrameError> {
    if frame.head.kind == Kind::Reply && ReplyFlags::MORE.is_in(&frame.head) {
        reply_in_part(turn, link, frame)?;
    } else if frame.head.kind == Kind::Replies {
        reply_all(turn, link, frame, &mut |_, _| false)?;
    } else {
        check_answer(turn, link, frame)?;
        // The other requests to a node that has left the ring were given up already.
        if let Some(in_flight) = turn.cluster.answered(link, frame.head.id, turn.at) {
            dispatch(turn, in_flight.purpose, in_flight.sent_at, frame, false)?;
        }
    }
    retry(turn);
    Ok(())
}

/// Handles one part of a long reply.
fn reply_in_part(turn: &mut Turn<'_>, link: LinkId, frame: &Frame<'_>) -> Result<(), FrameError> {
    let Some(Purpose::Forward(operation)) = turn.cluster.requests.purpose(link, frame.head.id) else {
        return Err(FrameError("a reply to what is no command"));
    };
    let operation = *operation;
    turn.cluster.links.goes_on(link, turn.at);
    forward::on_reply_part(turn, operation, frame)?;
    coalesce::followers(turn, operation).into_iter().try_for_each(|id| forward::on_reply_part(turn, id, frame))
}

/// Handles a batch of replies. Their requests have left the CPU cache during the round trip, and are prefetched together.
fn reply_all(turn: &mut Turn<'_>, link: LinkId, frame: &Frame<'_>, clients: &mut ReplySink<'_>) -> Result<(), FrameError> {
    let Value::Bytes(mut replies) = frame.value else { return Err(FrameError("replies beyond their bounds")) };
    let mut ahead = replies;
    while let Ok(Some((id, _))) = frame::read_reply(&mut ahead)
        && let Some(&Purpose::Forward(operation)) = turn.cluster.requests.purpose(link, id)
    {
        turn.cluster.operations.prefetch(operation);
    }
    while let Some((id, bytes)) = frame::read_reply(&mut replies)? {
        // Check before the request counts as answered, so that after an error it is lost with the link.
        let Some(&Purpose::Forward(operation)) = turn.cluster.requests.purpose(link, id) else {
            return Err(FrameError("a reply to what is no command"));
        };
        turn.cluster.answered(link, id, turn.at);
        match turn.cluster.operations.end_plain(operation) {
            Some(Origin::Connection(ticket)) if clients(ticket, bytes) => {}
            Some(origin) => turn.cluster.outbox.put_bytes(origin, bytes),
            None => coalesce::conclude(turn, operation, |turn, id| forward::on_short_reply(turn, id, bytes)),
        }
    }
    Ok(())
}

/// Updates the lease from a link's core according to its response.
fn update_lease(turn: &mut Turn<'_>, link: LinkId, frame: &Frame<'_>, (in_flight, shares_view): (&InFlight, bool)) {
    // A lease under another view is void: its holder may own keys that the grantor does not know of.
    if ReportFlags::LEASE.is_in(&frame.head) && shares_view && handoff::refill::accepts_lease(turn, link, in_flight.sent_at) {
        turn.cluster.leases.granted(link, &turn.cluster.links, in_flight.sent_at, turn.at);
        let is_clean = ReportFlags::CLEAN.is_in(&frame.head);
        if is_clean && !turn.is_planted(Mistake::MissingKept) {
            turn.cluster.leases.forget_all_missing(link, in_flight.sent_at);
        }
    } else if matches!(in_flight.purpose, Purpose::Read(..) | Purpose::Sync) {
        turn.cluster.leases.end(link);
    }
}

/// Passes a response to the module that waits for it.
fn dispatch(
    turn: &mut Turn<'_>,
    purpose: Purpose,
    sent_at: Monotonic,
    frame: &Frame<'_>,
    waited_for_clock: bool,
) -> Result<(), FrameError> {
    match purpose {
        Purpose::Forward(leader) => coalesce::conclude(turn, leader, |turn, id| match frame.value {
            // A deferred body can be read only once.
            Value::Body(body) if id != leader && body.is_deferred() => forward_lost(turn, id, true, turn.at),
            _ => forward::on_reply(turn, id, frame),
        }),
        Purpose::Read(attempt, node) => return coordinator::on_found(turn, attempt, node, frame),
        Purpose::Refetch(attempt, node) => return replication::on_refetched(turn, attempt, node, frame),
        Purpose::Unreadable(node, key) => return replication::fetch::on_repair_answer(turn, node, &key, frame),
        Purpose::Copy(attempt, node) => replication::on_copy_answer(turn, attempt, node, Outcome::of(frame, turn.horizon())?),
        Purpose::Copies(node, attempts) => return on_copies_answer(turn, node, attempts, frame),
        Purpose::Fence(number, round) => return flush::on_answer(turn, number, round, frame),
        Purpose::Pending(sent) => return handoff::on_copied(turn, &sent, frame),
        Purpose::Repair => {}
        Purpose::Subscription(key_hash) => blocking::on_answer(turn, key_hash, Some(frame)),
        Purpose::Reader(number) => subscriber::on_answer(turn, number, Some((frame, sent_at))),
        Purpose::Unsaved(link, list) => crate::cluster::upstream::writes::on_answer(turn, link, &list, frame),
        Purpose::Runs(link) => {
            conflicts::delivery::on_verdicts(turn, link, frame);
            conflicts::on_runs_answer(turn, link, frame.head.kind == Kind::Differ);
        }
        Purpose::Loser(serial) => conflicts::delivery::on_loser_answer(turn, serial, frame.head.kind == Kind::Differ),
        Purpose::Sync if waited_for_clock => retry(turn),
        Purpose::Sync => {}
        Purpose::Probe(node, bytes) => mixed_versions::on_probed(turn, node, bytes, Some(frame)),
        Purpose::Replay(sent) => return handoff::on_replayed(turn, &sent, frame, sent_at),
        Purpose::Stream(sent) => return handoff::on_streamed(turn, &sent, frame, sent_at),
        Purpose::Part(serial) => {
            for purpose in send::on_answer(turn, serial, frame)? {
                dispatch(turn, purpose, sent_at, frame, false)?;
            }
        }
        Purpose::Digests(node, partitions) => return anti_entropy::on_digests_answer(turn, node, &partitions, frame),
        Purpose::Versions(node, list) => return anti_entropy::on_versions_answer(turn, node, &list, frame),
        Purpose::Uses(node, list) => return uses::on_answer(turn, node, &list, frame),
        Purpose::Begin(node, generation) => handoff::on_begin_answer(turn, node, generation, frame.head.kind == Kind::Done),
        Purpose::Missing(node, generation) => handoff::on_missing_answer(turn, node, generation, frame.head.kind == Kind::Done),
        Purpose::Purged(node, generation, partitions) => {
            handoff::on_purged_answer(turn, node, generation, &partitions, frame.head.kind == Kind::Done)
        }
    }
    Ok(())
}

/// Handles the response to a batch of replicas. Their requests have left the CPU cache during the round trip, and are prefetched
/// together.
fn on_copies_answer(turn: &mut Turn<'_>, node: PeerId, attempts: Vec<Attempt>, frame: &Frame<'_>) -> Result<(), FrameError> {
    let Outcomes(outcomes) = Outcomes::of(frame, attempts.len(), turn.horizon())?;
    attempts.iter().for_each(|attempt| turn.cluster.operations.prefetch(attempt.id));
    attempts.iter().for_each(|attempt| turn.cluster.operations.prefetch_write(attempt.id));
    for (&attempt, outcome) in attempts.iter().zip(&outcomes) {
        if !(outcome.done == PutDone::Taken && fast_path::on_taken(turn, attempt, node)) {
            replication::on_copy_answer(turn, attempt, node, *outcome);
        }
    }
    turn.cluster.requests.recycle(attempts);
    Ok(())
}

/// Validates a response before its request counts as answered. After an error the request is then lost with the link, like all
/// others in flight there.
fn check_answer(turn: &mut Turn<'_>, link: LinkId, frame: &Frame<'_>) -> Result<(), FrameError> {
    let horizon = turn.horizon();
    let attempt = match turn.cluster.requests.purpose(link, frame.head.id) {
        Some(Purpose::Copy(..) | Purpose::Pending(_) | Purpose::Replay(_) | Purpose::Part(_)) => {
            return PutDone::of(frame, horizon).map(drop);
        }
        Some(Purpose::Copies(_, attempts)) => return Outcomes::of(frame, attempts.len(), horizon).map(drop),
        Some(Purpose::Digests(_, partitions)) => return frame::differing(frame, partitions.len()).map(drop),
        Some(Purpose::Versions(_, list) | Purpose::Uses(_, list)) => return frame::differing(frame, list.len()).map(drop),
        Some(Purpose::Stream(_)) => return frame::refused_copies(frame, horizon).map(drop),
        Some(Purpose::Fence(..)) if frame.head.kind == Kind::Done => {
            return frame::read_version(frame.meta, horizon).map(drop);
        }
        Some(Purpose::Read(attempt, _) | Purpose::Refetch(attempt, _)) => *attempt,
        _ => return Ok(()),
    };
    if frame.head.kind == Kind::Found && !frame.meta.is_empty() {
        let key = frame::read_replica(frame.meta, frame.value, horizon)?.replica.key;
        // A command may ask for the losers of its key too.
        let key = crate::key::losers::subject_of(key.bytes).map_or(key, crate::key::Key::new);
        let is_other = turn
            .cluster
            .operations
            .at(attempt)
            .is_some_and(|op| op.key_hash != key.whole_hash() && !records::is_tombstone_at(&key, op.hash));
        if is_other || turn.routes.core_of(key.hash) != turn.core {
            return Err(FrameError("a key that it was not asked for"));
        }
    }
    Ok(())
}

/// Handles a request that was lost with its link. If `sent`, it may have arrived, and the peer may execute it up to `until`.
pub(in crate::cluster) fn lost(turn: &mut Turn<'_>, purpose: Purpose, sent: bool, until: Monotonic) {
    match purpose {
        Purpose::Forward(id) => coalesce::conclude(turn, id, |turn, id| forward_lost(turn, id, sent, until)),
        Purpose::Read(attempt, node) => coordinator::on_read_lost(turn, attempt, node),
        // The node with the newer item is unreachable: the local item gets a newer version than that one.
        Purpose::Refetch(attempt, _) if turn.cluster.operations.at(attempt).is_some() => {
            replication::begin_anew(turn, attempt.id, Version::NONE)
        }
        Purpose::Refetch(..) => {}
        Purpose::Unreadable(_, key) => flash::repair::on_lost(turn, &key),
        Purpose::Subscription(key_hash) => blocking::on_answer(turn, key_hash, None),
        Purpose::Reader(number) => subscriber::on_answer(turn, number, None),
        Purpose::Copy(attempt, node) => replication::on_copy_failed(turn, attempt, node),
        Purpose::Copies(node, attempts) => {
            attempts.into_iter().for_each(|attempt| replication::on_copy_failed(turn, attempt, node))
        }
        Purpose::Fence(number, round) => flush::on_failed(turn, number, round),
        Purpose::Pending(sent) => handoff::on_copy_lost(turn, &sent),
        Purpose::Repair | Purpose::Sync | Purpose::Digests(..) | Purpose::Unsaved(..) | Purpose::Uses(..) => {}
        Purpose::Runs(link) => conflicts::on_runs_answer(turn, link, false),
        Purpose::Loser(serial) => conflicts::delivery::on_loser_answer(turn, serial, false),
        Purpose::Probe(node, bytes) => mixed_versions::on_probed(turn, node, bytes, None),
        Purpose::Versions(..) => turn.cluster.repair.answered(),
        Purpose::Replay(sent) => handoff::on_replay_lost(turn, &sent),
        Purpose::Stream(sent) => handoff::on_stream_lost(turn, &sent),
        Purpose::Part(serial) => {
            send::on_lost(turn, serial).into_iter().for_each(|purpose| lost(turn, purpose, sent, until));
        }
        Purpose::Begin(node, generation) => handoff::on_begin_answer(turn, node, generation, false),
        // The announcement is void anyway, because its link is lost.
        Purpose::Missing(node, generation) => handoff::on_missing_answer(turn, node, generation, true),
        Purpose::Purged(node, generation, partitions) => handoff::on_purged_answer(turn, node, generation, &partitions, false),
    }
}

fn forward_lost(turn: &mut Turn<'_>, id: OperationId, sent: bool, until: Monotonic) {
    if forward::on_lost(turn, id, sent, until) {
        coordinator::try_again(turn, id);
    }
}

/// Retries all waiting requests, after an event that may change their routes.
pub(in crate::cluster) fn retry(turn: &mut Turn<'_>) {
    retry_stalled(turn, None);
    retry_parked(turn);
}

/// Retries the parked requests. The stalled ones are retried only once a sweep, because responses resume them.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    if turn.at >= turn.cluster.swept_at + SWEEP_MS {
        retry_stalled(turn, None);
    }
    retry_parked(turn);
}

/// Sends stalled requests over a link until it is full again. Without a link, routes all of them again.
fn retry_stalled(turn: &mut Turn<'_>, link: Option<LinkId>) {
    let mut stalled = turn.cluster.operations.take_stalled(link);
    stalled.retain(|entry| match link {
        Some(link) if entry.link.is_some_and(|own| own != link) => true,
        Some(link) if !turn.cluster.requests.takes_command(&turn.cluster.links, link, turn.cluster.operations.window()) => {
            turn.cluster.operations.note_full(entry.link);
            true
        }
        _ => {
            turn.cluster.operations.is_still_stalled(entry.id) && {
                coordinator::try_again(turn, entry.id);
                turn.cluster.operations.is_still_stalled(entry.id)
            }
        }
    });
    turn.cluster.operations.return_stalled(stalled);
}

/// Retries the parked requests, and ends those that have timed out.
fn retry_parked(turn: &mut Turn<'_>) {
    let at = turn.at;
    for purpose in send::take_failed(turn) {
        lost(turn, purpose, true, at);
    }
    turn.cluster.flash.commands.clear();
    for id in turn.cluster.operations.take_parked() {
        coordinator::try_again(turn, id);
    }
    flush::retry(turn);
    coordinator::advance_woken(turn);
    if turn.at < turn.cluster.swept_at + SWEEP_MS {
        return;
    }
    turn.cluster.swept_at = turn.at;
    locks::sweep(turn);
    turn.cluster.proposals.sweep(turn.at);
    let began = turn.at.minus_ms(limits::PEER_OPERATION_MS_MAX);
    for id in turn.cluster.operations.older_than(began) {
        let Some(op) = turn.op(id) else { continue };
        match op.state() {
            OpState::Writing { .. } => replication::abandon(turn, id),
            // A dependent request ends with its write.
            OpState::Dependent { .. } => {}
            OpState::Forwarded { .. } if op.effect.is_read() => reply::fail(turn, id, Error::Unreachable),
            OpState::Forwarded { .. } | OpState::Refetching { .. } => reply::fail(turn, id, Error::Interrupted),
            _ if op.may_be_executed => reply::fail(turn, id, Error::Interrupted),
            _ => reply::fail(turn, id, Error::Unreachable),
        }
    }
    coordinator::advance_woken(turn);
}

/// Interval of the search for timed-out requests, in milliseconds.
const SWEEP_MS: u64 = 100;
