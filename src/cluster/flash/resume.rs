//! Continues the work that waits for the flash tier, and ends it when it has waited too long.
//!
//! Lives here: the order of the queues, and their timeouts. Not here: the queues (`commands`, `replicas`, `requests`, `repair`).

use super::repair;
use super::replicas::{Outgoing, OwnedDestination, urgency};
use super::requests::{Retry, Stored};
use crate::buffer::Buffer;
use crate::cluster::coordinator::cross_core::Unpublished;
use crate::cluster::handoff::{self, TICK_MS};
use crate::cluster::inbound::responses;
use crate::cluster::links::Reach;
use crate::cluster::replication::send;
use crate::cluster::reply::reject::refuse;
use crate::cluster::state::operations::{OpState, OperationId};
use crate::cluster::state::requests::Purpose;
use crate::cluster::{PeerRequest, Turn, coordinator};
use crate::engine::flash::{Fetch, Urgency};
use crate::key::Key;
use crate::limits;
use crate::peer::frame::{Frame, Kind};

/// Continues the work whose wait may be over. Called in every turn while something waits.
#[inline(never)]
pub(in crate::cluster) fn all(turn: &mut Turn<'_>) {
    // Other cores free memory too, which this core's tier does not show.
    received_replicas(turn);
    let (progress, waits) = (turn.engine.flash_progress(), &mut turn.cluster.flash);
    if progress != waits.progress || turn.at >= waits.resumed_at + TICK_MS {
        (waits.progress, waits.resumed_at) = (progress, turn.at);
        waits.repairs.expire(turn.at);
        // Clients go first, because the read table is bounded.
        commands(turn);
        fetches(turn);
        outgoing_replicas(turn);
    }
    coordinator::advance_woken(turn);
}

fn commands(turn: &mut Turn<'_>) {
    let queued_count = turn.cluster.flash.commands.queued.len();
    for id in std::mem::take(&mut turn.cluster.flash.commands.started) {
        retry(turn, id);
    }
    for _ in 0..queued_count {
        if !turn.engine.make_read_room(Urgency::Client) {
            return;
        }
        turn.cluster.flash.commands.queued.pop_front().into_iter().for_each(|id| retry(turn, id));
    }
}

fn retry(turn: &mut Turn<'_>, id: OperationId) {
    if turn.op(id).is_some_and(|op| op.state() == OpState::Queued) {
        coordinator::try_again(turn, id);
        // Later reads of the key need the value while it is in the table.
        coordinator::advance_woken(turn);
    }
}

fn outgoing_replicas(turn: &mut Turn<'_>) {
    let all = std::mem::take(&mut turn.cluster.flash.replicas.0);
    let mut waiting: Vec<Outgoing> = all.into_iter().filter_map(|outgoing| advance(turn, outgoing)).collect();
    waiting.append(&mut turn.cluster.flash.replicas.0);
    turn.cluster.flash.replicas.0 = waiting;
}

/// Sends a replica or gives it up. Returns it if it goes on waiting.
fn advance(turn: &mut Turn<'_>, mut outgoing: Outgoing) -> Option<Outgoing> {
    let key = Key::new(&outgoing.key);
    let is_late = turn.at >= outgoing.failed_at.map_or(outgoing.since + READ_MS_MAX, |at| at + REPAIR_MS_MAX);
    if outgoing.failed_at.is_some() && !is_late && turn.cluster.flash.repairs.has(&key) {
        return Some(outgoing);
    }
    // Clients could keep the read table half full for ever.
    let may_yield = outgoing.to.is_replayed && turn.at < outgoing.since + YIELD_MS_MAX;
    match turn.engine.fetch_replica(&key, urgency(may_yield), turn.now) {
        Fetch::Ready => {
            send_now(turn, &key, &outgoing.to, outgoing.purpose);
            return None;
        }
        Fetch::Evicted => {}
        Fetch::Unreadable if !is_late => {
            repair::ask(turn, &key);
            outgoing.failed_at.get_or_insert(turn.at);
            return Some(outgoing);
        }
        Fetch::Waiting if !is_late => return Some(outgoing),
        Fetch::Waiting | Fetch::Unreadable if turn.engine.is_precious(&key) => {
            handoff::on_unreadable(turn, outgoing.to.node);
            turn.cluster.flash.unreadable_key = Some(outgoing.key);
        }
        Fetch::Waiting | Fetch::Unreadable => {}
    }
    responses::lost(turn, outgoing.purpose, true, turn.at);
    None
}

fn send_now(turn: &mut Turn<'_>, key: &Key<'_>, to: &OwnedDestination, purpose: Purpose) {
    let is_there = turn.cluster.view.has(to.node) && turn.reach(to.node, key.hash) == Reach::There(to.link);
    let Some(version) = turn.engine.header_of(key, turn.now).map(|replica| replica.version).filter(|_| is_there) else {
        return responses::lost(turn, purpose, true, turn.at);
    };
    // The key may have been written again meanwhile, and others will see that write too.
    if let Purpose::Copy(attempt, _) = purpose
        && let Some(op) = turn.cluster.operations.at(attempt)
    {
        op.write_state().sent_version = version;
    }
    send::send(turn, key, to.into(), |_| purpose);
}

/// Puts a new frame behind the postponed replicas if it has a replica too. Returns whether it has done so.
#[cold]
pub(in crate::cluster) fn queue_behind(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>) -> bool {
    let is_replica = matches!(frame.head.kind, Kind::Put | Kind::Puts | Kind::Change | Kind::Part);
    if is_replica {
        turn.cluster.flash.requests.push_replica(Stored::new(from, frame, turn.at));
        if turn.cluster.flash.requests.replicas_bytes > limits::PEER_OUTSTANDING_BYTES_MAX {
            received_replicas(turn);
        }
    }
    is_replica
}

/// Serves the postponed replicas, up to the first that must still wait. Beyond the bounds of time and memory, none waits.
fn received_replicas(turn: &mut Turn<'_>) {
    while let Some(stored) = turn.cluster.flash.requests.replicas.pop_front() {
        let has_room = turn.cluster.flash.requests.replicas_bytes <= limits::PEER_OUTSTANDING_BYTES_MAX;
        if !serve(turn, &stored, has_room && turn.at < stored.since + REPLICA_MS_MAX) {
            return turn.cluster.flash.requests.replicas.push_front(stored);
        }
        turn.cluster.flash.requests.replicas_bytes -= stored.memory_bytes();
    }
}

fn fetches(turn: &mut Turn<'_>) {
    let mut fetches = std::mem::take(&mut turn.cluster.flash.requests.fetches);
    fetches.retain(|stored| !serve(turn, stored, turn.at < stored.since + FETCH_MS_MAX));
    turn.cluster.flash.requests.fetches = fetches;
}

/// Serves a stored request. Returns false if it must wait again.
fn serve(turn: &mut Turn<'_>, stored: &Stored, may_wait: bool) -> bool {
    let from = PeerRequest { node: stored.from.node.filter(|&node| turn.cluster.view.has(node)), ..stored.from };
    let mut response = Buffer::default();
    turn.cluster.flash.requests.retry = Some(if may_wait { Retry::MayWait } else { Retry::Last });
    if turn.dispatch_request(from, &stored.frame(), &mut Unpublished, &mut response).is_err() {
        refuse(turn, from, &mut response);
    }
    if !response.bytes.is_empty() {
        turn.cluster.outbox.put_frame(from, response);
    }
    turn.cluster.flash.requests.retry.take() != Some(Retry::Waits)
}

/// A handoff leaves the read table to clients for at most this many milliseconds.
const YIELD_MS_MAX: u64 = 100;
/// Longest wait for a read, in milliseconds: a write must not time out before its replica does.
const READ_MS_MAX: u64 = limits::PEER_OPERATION_MS_MAX * 4 / 5;
/// Longest wait for a repair, in milliseconds. It also spaces the reads of a value that nobody can repair.
const REPAIR_MS_MAX: u64 = 400;
/// Longest wait of a fetch, in milliseconds. Its sender trusts the response only for the length of a lease.
const FETCH_MS_MAX: u64 = limits::PEER_LEASE_MS * 2 / 3;
/// Longest wait of a replica, in milliseconds. It is then rejected, and its sender keeps a hint.
const REPLICA_MS_MAX: u64 = 1000;
