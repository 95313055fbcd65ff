//! Receives and stores the replicas that other nodes send to this core.
//!
//! ```text
//!   PUT, PUTS   whole                           \
//!   CHANGE      applied if its base is here      }-->  merge  -->  hints for the owners that lack it  -->  PUT_DONE
//!   PART ..     buffered until it is whole      /
//! ```
//!
//! Lives here: the four frames, and the consequences of storing a replica. Not here: the sending side (`send`), the merge
//! (`fetch`).

use arrayvec::ArrayVec;

use super::fetch::{hint_node_hashes, hint_owners, hint_pending, is_outdated, merge_arrival, merge_marked, with_overdraft};
use crate::buffer::Buffer;
use crate::cluster::disk::sync_acks;
use crate::cluster::flash::requests::{postpone_part, postpone_replica};
use crate::cluster::handoff::transfer;
use crate::cluster::mistakes::planted;
use crate::cluster::reply::reject::refuse;
use crate::cluster::{Mistake, PeerRequest, Turn, conflicts};
use crate::command::{Replica, Value};
use crate::engine::{Added, Arrival, Merge};
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, Frame, FrameError, Kind, Outcome, Outcomes, PartFlags, Put, PutDone, PutDoneFlags};
use crate::time::Monotonic;
use crate::version::Version;

/// Replicas that arrive in parts and are not complete yet.
#[derive(Default)]
pub(in crate::cluster) struct Arrivals(Vec<Arriving>);

/// One incomplete replica.
struct Arriving {
    connection: (u32, u32),
    key: Box<[u8]>,
    arrival: Arrival,
    /// The arrival time of its latest part.
    since: Monotonic,
}

impl Arrivals {
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops the incomplete replicas of a connection that has ended.
    pub(in crate::cluster) fn forget(&mut self, connection: u32, generation: u32) {
        self.0.retain(|arriving| arriving.connection != (connection, generation));
    }

    /// Drops the incomplete replicas whose next part has timed out.
    pub(in crate::cluster) fn tick(&mut self, at: Monotonic) {
        self.0.retain(|arriving| at < arriving.since + limits::PEER_OPERATION_MS_MAX);
    }
}

/// Serves a whole replica.
pub(in crate::cluster) fn serve_put(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let put = frame::read_replica(frame.meta, frame.value, turn.horizon())?;
    let refused_before = turn.engine.refused_count();
    if turn.routes.core_of(put.replica.key.hash) != turn.core {
        refuse(turn, from, output);
        return Ok(());
    }
    let waits = waits_for_sync(turn, frame, &put) && !super::uses::is_restoration(turn, from, &frame.head);
    let merge =
        |turn: &mut Turn<'_>, put: &Put<'_>| Some(merge_marked(turn, &put.replica, put.exempt, frame::is_marked(frame.meta)));
    let done = take_copy(turn, from, &frame.head, put, frame.head.flags, merge);
    if done == PutDone::Busy && postpone_replica(turn, from, frame, refused_before) {
        return Ok(());
    }
    put_done(turn, from, done, is_full(turn, frame, refused_before), (!waits).then_some(output));
    Ok(())
}

/// Serves a delta: the changes of a replica since its base version.
pub(in crate::cluster) fn serve_change(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let (mut base, put) = frame::read_change(frame.meta, frame.value, turn.horizon())?;
    let refused_before = turn.engine.refused_count();
    if turn.routes.core_of(put.replica.key.hash) != turn.core {
        refuse(turn, from, output);
        return Ok(());
    }
    if turn.is_planted(Mistake::BaseIgnored) {
        base = turn.engine.header_of(&put.replica.key, turn.now).map_or(base, |here| here.version);
    }
    let merge = |turn: &mut Turn<'_>, put: &Put<'_>| turn.engine.merge_changes(&put.replica, base, turn.now);
    let waits = waits_for_sync(turn, frame, &put);
    let done = take_copy(turn, from, &frame.head, put, 0, merge);
    if done == PutDone::Busy && postpone_replica(turn, from, frame, refused_before) {
        return Ok(());
    }
    put_done(turn, from, done, is_full(turn, frame, refused_before), (!waits).then_some(output));
    Ok(())
}

/// Serves one part of a replica.
pub(in crate::cluster) fn serve_part(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let (bytes, put) = frame::read_part(frame.meta, turn.horizon())?;
    let refused_before = turn.engine.refused_count();
    if turn.routes.core_of(put.replica.key.hash) != turn.core {
        refuse(turn, from, output);
        return Ok(());
    }
    if postpone_part(turn, from, frame, &put.replica.key) {
        return Ok(());
    }
    let waits = PartFlags::LAST.is_in(&frame.head) && waits_for_sync(turn, frame, &put);
    let done = match take_part(turn, from, frame, (bytes, &put))? {
        Came::Answer(done) => done,
        Came::Whole(arrival) => {
            let merge = |turn: &mut Turn<'_>, put: &Put<'_>| Some(merge_arrival(turn, &put.replica, arrival, put.exempt));
            take_copy(turn, from, &frame.head, put, frame::part_uses(frame.head.flags), merge)
        }
    };
    put_done(turn, from, done, is_full(turn, frame, refused_before), (!waits).then_some(output));
    Ok(())
}

/// Serves a batch of small replicas of new writes. Their items are prefetched together.
pub(in crate::cluster) fn serve_new_puts(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let mut list = frame.list()?;
    let (horizon, mut outcomes, mut waits) = (turn.horizon(), Outcomes::default(), false);
    while !list.is_empty() {
        let mut some = ArrayVec::<Put<'_>, { limits::BATCH_COMMANDS_MAX }>::new();
        while !some.is_full()
            && let Some((put, _)) = frame::read_copy(&mut list, horizon)?
        {
            turn.cluster.operations.prefetch_key(&put.replica.key);
            some.push(put);
        }
        if some.len() > outcomes.0.remaining_capacity() {
            return Err(TOO_MANY);
        }
        if some.len() > 1 {
            turn.engine.prepare(some.iter().map(|put| &put.replica.key));
        }
        for put in some.drain(..) {
            waits |= waits_for_sync(turn, frame, &put);
            let Some(outcome) = take_new_copy(turn, from, frame, put) else { return Ok(()) };
            outcomes.0.push(outcome);
        }
    }
    respond(turn, from, (Kind::PutsDone, 0), (!waits).then_some(output), |meta| outcomes.write(meta));
    Ok(())
}

/// `None` if the whole frame is postponed.
#[inline]
fn take_new_copy(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, put: Put<'_>) -> Option<Outcome> {
    if turn.routes.core_of(put.replica.key.hash) != turn.core {
        return Some(Outcome::REFUSED);
    }
    let refused_before = turn.engine.refused_count();
    let done = take_copy(turn, from, &frame.head, put, 0, merge_whole);
    if done == PutDone::Busy && postpone_replica(turn, from, frame, refused_before) {
        return None;
    }
    Some(Outcome { done, flags: refusal_flags(turn, done == PutDone::Busy, is_full(turn, frame, refused_before)) })
}

/// Serves a batch of small replicas that this node has missed.
pub(in crate::cluster) fn serve_puts(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let mut list = frame.list()?;
    let (horizon, refused_before, mut refused, mut count) = (turn.horizon(), turn.engine.refused_count(), 0u64, 0);
    while let Some((put, uses)) = frame::read_copy(&mut list, horizon)? {
        if count == frame::COPIES_COUNT_MAX {
            return Err(TOO_MANY);
        }
        let is_here = turn.routes.core_of(put.replica.key.hash) == turn.core;
        if !is_here || take_copy(turn, from, &frame.head, put, uses, merge_whole) == PutDone::Busy {
            if is_here && postpone_replica(turn, from, frame, refused_before) {
                return Ok(());
            }
            refused |= 1 << count;
        }
        count += 1;
    }
    let flags = refusal_flags(turn, refused != 0, is_full(turn, frame, refused_before));
    let output = (!turn.engine.has_journal()).then_some(output);
    respond(turn, from, (Kind::PutsDone, flags.bits()), output, |meta| {
        meta.extend_from_slice(&refused.to_le_bytes());
    });
    Ok(())
}

/// Stores a replica if it is newer than the local version, and keeps hints for the nodes that lack it. `uses` is the item's use
/// count on the sender. `merge` returns `None` if the base of a delta is missing.
fn take_copy(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    head: &frame::Head,
    mut put: Put<'_>,
    uses: u8,
    merge: impl FnOnce(&mut Turn<'_>, &Put<'_>) -> Option<Merge>,
) -> PutDone {
    if head.is_replayed() && turn.is_planted(Mistake::HintWithoutVersion) {
        put.replica.version = turn.engine.new_version(turn.now);
    }
    if let Some(committed_through) = put.committed_through {
        turn.cluster.uncommitted.commit_through(from, committed_through);
    }
    if let Value::Dropped { .. } = put.replica.value {
        return PutDone::Busy;
    }
    if from.node.is_some_and(|node| is_outdated(turn, node, &put.replica)) {
        return PutDone::Kept(put.replica.version);
    }
    note_copy(turn, from, &put);
    let done = match with_overdraft(turn, &put.replica, head.is_replayed(), |turn| merge(turn, &put)) {
        None => return PutDone::Lacks,
        Some(Merge::Taken) => PutDone::Taken,
        Some(Merge::Kept { version }) => PutDone::Kept(version),
        Some(Merge::Busy) => PutDone::Busy,
    };
    if let Some(node) = from.node.filter(|_| done != PutDone::Busy) {
        let buckets = turn.buckets();
        let (hash, version) = (put.replica.key.hash, put.replica.version);
        turn.cluster.leases.forget_missing((node, &turn.cluster.links), (hash, version), buckets);
    }
    // A replica is sent a second time if an owner has become unreachable since the first.
    if done == PutDone::Kept(put.replica.version) && !planted!(turn.cluster.options, SecondCopyIgnored) {
        hint_node_hashes(turn, &put.replica, &put.missing);
    }
    if done == PutDone::Taken {
        if uses > 0 && !put.replica.tombstone {
            turn.engine.note_uses(&put.replica.key, uses);
        }
        turn.cluster.operations.overtaken(put.replica.key.whole_hash());
        turn.cluster.figures.copies_taken += 1;
        let (me, hash) = (turn.me(), put.replica.key.hash);
        match put.missing.is_empty() {
            // A sender with another view may not know the other owners.
            _ if !turn.shares_view(head) && !turn.is_planted(Mistake::OtherViewTrusted) => hint_owners(turn, &put.replica),
            true if !turn.keeps(me, hash) => hint_owners(turn, &put.replica),
            _ => hint_node_hashes(turn, &put.replica, &put.missing),
        }
        if reaches_no_next_owner(turn, head, &put) && turn.owns(me, hash) {
            hint_pending(turn, &put.replica);
        }
        if head.is_replayed() && turn.owns(me, hash) {
            transfer::on_refilled(turn, from.node, hash);
        }
        // The sender died while this replica was in flight, and may have been refilled before it arrived.
        if let Some(node) = from.node.filter(|&node| turn.cluster.links.has_died_since(node, from.incarnation))
            && turn.owns(node, hash)
        {
            turn.hint(node, &put.replica.key, put.replica.version);
        }
        if put.committed_through.is_some() && !turn.is_planted(Mistake::AllCommitted) {
            turn.cluster.uncommitted.add(from, put.replica.version, put.replica.key.bytes, turn.at);
        }
    }
    done
}

/// Whether a replica arrives during a ring change, and its sender may not send it to the next owners too. Only the coordinator of a
/// new write does that, and it tracks such a write until it is committed.
#[inline]
fn reaches_no_next_owner(turn: &Turn<'_>, head: &frame::Head, put: &Put<'_>) -> bool {
    turn.cluster.view.target.is_some()
        && (head.is_replayed() || (put.committed_through.is_none() && !planted!(turn.cluster.options, RepairsNotPassedOn)))
}

/// The result of receiving a part.
enum Came {
    /// The replica is complete.
    Whole(Arrival),
    /// The response to send for this part.
    Answer(PutDone),
}

/// Adds a part to its replica.
///
/// # Errors
/// The part is not valid for its type of collection.
fn take_part(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    (bytes, put): (usize, &Put<'_>),
) -> Result<Came, FrameError> {
    let (connection, replica, flags) = ((from.connection, from.generation), &put.replica, PartFlags::of(&frame.head));
    let is_same = |other: &Arriving| other.connection == connection && *other.key == *replica.key.bytes;
    if flags.contains(PartFlags::FIRST) {
        turn.cluster.arrivals.0.retain(|other| !is_same(other));
        note_copy(turn, from, put);
        let is_kept =
            |here: &Replica<'_>| here.version >= replica.version || (flags.contains(PartFlags::HAS_BACKLOG) && !here.tombstone);
        if let Some(here) = turn.engine.header_of(&replica.key, turn.now).filter(is_kept) {
            return Ok(Came::Answer(PutDone::Kept(here.version)));
        }
        let has_room = turn.cluster.arrivals.0.len() < ARRIVING_MAX;
        let Some(arrival) = turn.engine.begin_arrival(replica.typing.kind, bytes).filter(|_| has_room) else {
            return Ok(Came::Answer(PutDone::Busy));
        };
        let arriving = Arriving { connection, key: replica.key.bytes.into(), arrival, since: turn.at };
        turn.cluster.arrivals.0.push(arriving);
    }
    if let Some(version) = overtaken_by(turn, from, replica) {
        turn.cluster.arrivals.0.retain(|other| !is_same(other));
        return Ok(Came::Answer(PutDone::Kept(version)));
    }
    let arriving = &mut turn.cluster.arrivals.0;
    let Some(place) = arriving.iter().position(is_same) else { return Ok(Came::Answer(PutDone::Busy)) };
    if let Value::Dropped { .. } = frame.value {
        arriving.swap_remove(place);
        return Ok(Came::Answer(PutDone::Busy));
    }
    arriving[place].since = turn.at;
    let added = with_overdraft(turn, replica, frame.head.is_replayed(), |turn| {
        turn.engine.add_part(&mut turn.cluster.arrivals.0[place].arrival, replica.typing.kind, frame.value, turn.now)
    });
    let arriving = &mut turn.cluster.arrivals.0;
    match added {
        Added::Taken if flags.contains(PartFlags::LAST) => Ok(Came::Whole(arriving.swap_remove(place).arrival)),
        Added::Taken => Ok(Came::Answer(PutDone::Taken)),
        Added::Full => {
            arriving.swap_remove(place);
            Ok(Came::Answer(PutDone::Busy))
        }
        Added::Garbled => Err(FrameError("a part of a collection that is none")),
    }
}

/// The local version, if another node has delivered the replica during its transfer. An older release could take this response for
/// that to its last part, which may have a newer version.
fn overtaken_by(turn: &mut Turn<'_>, from: PeerRequest, replica: &Replica<'_>) -> Option<Version> {
    turn.cluster.links.agreement(from.node?).filter(|agreement| agreement.has(Feature::Backlog))?;
    turn.engine.header_of(&replica.key, turn.now).map(|here| here.version).filter(|&version| version >= replica.version)
}

#[inline]
fn note_copy(turn: &mut Turn<'_>, from: PeerRequest, put: &Put<'_>) {
    if let Some(node) = from.node {
        conflicts::on_copy(turn, node, &put.replica);
    }
}

fn merge_whole(turn: &mut Turn<'_>, put: &Put<'_>) -> Option<Merge> {
    Some(merge_marked(turn, &put.replica, put.exempt, false))
}

/// Whether a replica was rejected permanently, by the engine or because its value could not be received.
fn is_full(turn: &Turn<'_>, frame: &Frame<'_>, refused_before: u64) -> bool {
    turn.engine.refused_count() > refused_before || matches!(frame.value, Value::Dropped { .. })
}

/// Whether a replica is acknowledged only when it is on disk, because no node would send it again.
#[inline]
fn waits_for_sync(turn: &Turn<'_>, frame: &Frame<'_>, put: &Put<'_>) -> bool {
    turn.engine.has_journal() && (frame.head.is_replayed() || turn.cluster.watermark.covers(put.replica.version))
}

fn put_done(turn: &mut Turn<'_>, from: PeerRequest, done: PutDone, is_full: bool, output: Option<&mut Buffer>) {
    let flags = refusal_flags(turn, done == PutDone::Busy, is_full);
    respond(turn, from, (Kind::PutDone, flags.bits()), output, |meta| done.write(meta));
}

/// The flags that say why replicas were rejected.
#[inline]
fn refusal_flags(turn: &Turn<'_>, is_refused: bool, is_full: bool) -> PutDoneFlags {
    PutDoneFlags::FULL.when(is_refused && is_full) | PutDoneFlags::DISK.when(is_refused && turn.engine.may_write().is_err())
}

/// Writes a response to `output`; without one, the response follows the next sync.
#[inline]
fn respond(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    (kind, flags): (Kind, u8),
    output: Option<&mut Buffer>,
    meta: impl FnOnce(&mut Vec<u8>),
) {
    let (head, stamp) = ((kind, flags, 0, from.id), turn.stamp());
    if let Some(output) = output {
        return frame::write(output, head, stamp, Value::EMPTY, meta);
    }
    let mut response = Buffer::default();
    frame::write(&mut response, head, stamp, Value::EMPTY, meta);
    sync_acks::send_after_sync(turn, from, response);
}

const TOO_MANY: FrameError = FrameError("more copies than an answer can tell of");
/// Most replicas that may arrive in parts at the same time. Their memory is charged as it is used.
const ARRIVING_MAX: usize = 64;
