//! Replicates the item that a command has written to the other owners of its key.
//!
//! ```text
//!   executed --> the first `redundancy` reachable nodes of the ranking get the item
//!                  unreachable owner   a hint, kept here and sent with every replica
//!                  acknowledged        one replica less to wait for
//!                  failed              the next node in the ranking, and a hint
//!                  newer version met   fetch it, and execute again, with all commands executed on the key meanwhile
//!
//!   send      sends one replica, whole or in parts     receive        stores the replicas of other nodes
//!   fetch     fetches and merges replicas              commit         tracks writes that may not be on every owner
//!   uses      keeps the replicas of used items         anti_entropy   compares the owners in the background
//!   backlog   keeps deltas for owners that return
//! ```
//!
//! Lives here: the replicas of one command. Not here: its execution (`coordinator`), its reply (`reply`), deliveries to an owner
//! that returns (`handoff`).

pub(super) mod anti_entropy;
pub(super) mod backlog;
pub(super) mod commit;
pub(super) mod fetch;
pub(super) mod receive;
pub(super) mod send;
pub(super) mod uses;

use arrayvec::ArrayVec;

use self::fetch::Fetched;
use self::send::Destination;
use super::coordinator::{false_misses, majority};
use super::heartbeat::Vote;
use super::links::{LinkId, Reach};
use super::mistakes::planted;
use super::reply::{self, with_command, with_plain_key};
use super::state::operations::{Attempt, Conflict, OpState, Operation, OperationId};
use super::state::requests::{Purpose, SentItem};
use super::view::{Owners, PeerId};
use super::{Ack, Cluster, Mistake, Turn, handoff};
use crate::command::{Command, Effect, Error, Verb};
use crate::limits;
use crate::peer::frame::{Along, Execute, Frame, FrameError, Outcome, PutDone, PutDoneFlags};
use crate::placement::REDUNDANCY_MAX;
use crate::protocol::Head;
use crate::resp::errors::NOT_COPIED;
use crate::txn::plan;
use crate::version::Version;

/// Sends the item that a command wrote to the nodes that need a replica and lack one.
pub(super) fn copy(turn: &mut Turn<'_>, id: OperationId) {
    let is_unsure = with_command(turn, id, |turn, execute| send_copies(turn, id, &execute.command));
    await_copies(turn, id, is_unsure == Some(true));
}

/// Replicates a write like `copy`, for a caller that has the decoded command.
#[inline]
pub(super) fn copy_command(turn: &mut Turn<'_>, id: OperationId, command: &Command<'_>) {
    let is_unsure = send_copies(turn, id, command);
    await_copies(turn, id, is_unsure);
}

/// Runs `send`, and has each node get the replicas that it sends for this routing hash as one unit.
pub(super) fn as_unit(turn: &mut Turn<'_>, hash: u64, send: impl FnOnce(&mut Turn<'_>)) {
    let Choice { chosen, .. } = choose(turn, hash, &[]);
    let pending = next_owners(turn, hash).into_iter().filter(|&node| chosen.iter().all(|&(other, _)| other != node));
    let mut links: Vec<LinkId> = pending.filter_map(|node| turn.reach(node, hash).link()).collect();
    links.extend(chosen.iter().map(|&(_, link)| link));
    let units: Vec<_> = links.into_iter().filter_map(|link| Some((link, turn.cluster.links.begin_unit(link)?))).collect();
    send(turn);
    units.into_iter().for_each(|(link, unit)| turn.cluster.links.end_unit(link, unit));
}

/// Chooses the nodes, and sends the replicas. Returns `Choice::is_unsure`.
fn send_copies(turn: &mut Turn<'_>, id: OperationId, command: &Command<'_>) -> bool {
    reply::pin(turn, id);
    let Some(op) = turn.op(id) else { return false };
    let (hash, write) = (op.hash, op.write_state());
    let failed = if write.failed.is_empty() { Vec::new() } else { write.failed.to_vec() };
    let Choice { chosen, missing, is_unsure } = choose(turn, hash, &failed);
    let pending = next_owners(turn, hash);
    let Some(op) = turn.op(id) else { return false };
    let write = op.write_state();
    // Nodes that have a replica get it again, to learn of the owners that have become unreachable since.
    if missing.len() != write.missing.len() {
        write.placed.clear();
    }
    (write.missing, write.is_unsure) = (missing.clone(), is_unsure);
    let (version, placed) = (write.version, write.placed.clone());
    hint(turn, command, version, &missing);
    commit::hide(turn, id, version);
    let has_several_copies = chosen.len() + pending.len() > 1;
    if !chosen.is_empty() && has_several_copies {
        commit::track(turn, id, version);
    }
    if chosen.is_empty() && !missing.is_empty() {
        with_plain_key(command, |key| send::note_unsent(turn, key));
    }
    let forgotten = turn.is_planted(Mistake::CopiesForgotten);
    for &(node, link) in chosen.iter().filter(|(node, _)| !placed.contains(node) && !forgotten) {
        put(turn, id, (node, link, true), command, &missing);
    }
    if !pending.is_empty() {
        let is_tracked = has_several_copies && !planted!(turn.cluster.options, NextOwnerCommits);
        let committed_through = is_tracked.then(|| commit::committed_through(turn));
        copy_to_pending(turn, id, command, &pending, Along { committed_through, ..Along::default() });
    }
    is_unsure
}

/// Answers or ends a request whose replicas were sent, if it need not wait for them.
#[inline]
fn await_copies(turn: &mut Turn<'_>, id: OperationId, is_unsure: bool) {
    let counts_pending = turn.is_planted(Mistake::PendingCounts) && turn.cluster.view.target.is_some();
    let early = turn.cluster.options.ack == Ack::One || turn.is_planted(Mistake::AckBeforeCopies) || counts_pending;
    if early {
        reply::answer(turn, id);
    }
    match turn.op(id).map(|op| op.state()) {
        Some(OpState::Writing { waiting: 0 }) if is_unsure => turn.cluster.operations.park(id),
        Some(OpState::Writing { waiting: 0 }) => end_writing(turn, id),
        _ => {}
    }
}

/// Resumes a replication that has waited to learn whether an owner is reachable.
pub(super) fn copy_again(turn: &mut Turn<'_>, id: OperationId) {
    if turn.op(id).is_some_and(|op| op.state() == OpState::Writing { waiting: 0 } && op.write_state().is_unsure) {
        copy(turn, id);
    }
}

/// Ends a request whose replicas have timed out. Each owner that has not acknowledged its replica gets a hint.
pub(super) fn abandon(turn: &mut Turn<'_>, id: OperationId) {
    let Some(op) = turn.op(id) else { return };
    let hash = op.hash;
    let (version, placed) = (op.write_state().version, op.write_state().placed.clone());
    let (bucket, me) = (turn.bucket_of(hash), turn.me());
    let owners = turn.owners(bucket);
    let lacking: ArrayVec<PeerId, REDUNDANCY_MAX> =
        owners.iter().copied().filter(|owner| *owner != me && !placed.contains(owner)).collect();
    with_command(turn, id, |turn, execute| hint(turn, &execute.command, version, &lacking));
    let vote = if lacking.is_empty() { Vote::Yes } else { may_acknowledge(turn, id) };
    acknowledge(turn, id, vote);
}

/// Ends a write that an owner lacks, once it is known whether this node is still in the majority.
#[cold]
fn finish_without_owner(turn: &mut Turn<'_>, id: OperationId) {
    match may_acknowledge(turn, id) {
        Vote::Open => {
            turn.cluster.active_now(turn.at);
            if let Some(write) = turn.op(id).map(|op| op.write_state()) {
                write.is_unsure = true;
                write.failed.retain(|_| !write.placed.is_empty());
            }
            turn.cluster.operations.park(id);
        }
        vote => acknowledge(turn, id, vote),
    }
}

/// Whether a write that an owner lacks may be acknowledged. If this node was cut off meanwhile, the majority's writes will replace it.
fn may_acknowledge(turn: &mut Turn<'_>, id: OperationId) -> Vote {
    let Some(op) = turn.op(id).filter(|op| !op.is_answered()) else { return Vote::Yes };
    let (hash, is_alone, failed) = (op.hash, op.write_state().placed.is_empty(), op.write_state().failed.to_vec());
    let executed_at = op.write_state().executed_at.max(op.started_at);
    match false_misses::needs_majority(turn, id) && !planted!(turn.cluster.options, LoneWriteAcknowledged) {
        false => Vote::Yes,
        // A node that has rejected the replica, because its disk is behind, is asked again.
        true if is_alone && failed.iter().any(|&node| turn.reach(node, hash) != Reach::Away) => Vote::Open,
        true if is_alone => Vote::No,
        true => majority::vote(turn, hash, executed_at),
    }
}

/// Replies to a write that may have fewer replicas than it should, and notes their number for WAIT.
fn acknowledge(turn: &mut Turn<'_>, id: OperationId, vote: Vote) {
    let Some(placed_count) = turn.op(id).map(|op| op.write_state().placed.len()) else { return };
    if vote != Vote::Yes {
        return reply::fail(turn, id, Error::Interrupted);
    }
    turn.cluster.fewest_replicas = Some(turn.cluster.fewest_replicas.map_or(placed_count, |count| count.min(placed_count)));
    reply::finish(turn, id);
}

/// The other nodes that need a replica.
#[derive(Default)]
struct Choice {
    /// The nodes to which a replica can be sent.
    chosen: ArrayVec<(PeerId, LinkId), REDUNDANCY_MAX>,
    /// Unreachable owners.
    missing: ArrayVec<PeerId, REDUNDANCY_MAX>,
    /// The reachability of another owner is not known yet: its link is being connected or reconnected.
    is_unsure: bool,
}

fn choose(turn: &mut Turn<'_>, hash: u64, failed: &[PeerId]) -> Choice {
    let (bucket, buckets, at) = (turn.bucket_of(hash), turn.buckets(), turn.at);
    let Cluster { cache, view, links, .. } = &mut *turn.cluster;
    let owners = view.owners(cache, bucket);
    let Choice { mut chosen, mut missing, mut is_unsure } = Choice::default();
    // This node has a replica, whether or not its place in the ranking requires one.
    let wanted = view.ring.redundancy() - 1;
    for node in view.cached_ranking(cache, bucket).filter(|&node| node != view.me) {
        let reach = match failed.contains(&node) {
            true => Reach::Away,
            false => links.reach(node, hash, buckets, at),
        };
        match reach {
            Reach::There(link) if chosen.len() < wanted || owners.contains(&node) => _ = chosen.try_push((node, link)),
            Reach::There(_) => {}
            Reach::Away if owners.contains(&node) => missing.push(node),
            Reach::Unknown if owners.contains(&node) => is_unsure = true,
            Reach::Away | Reach::Unknown => {}
        }
        if chosen.len() >= wanted && owners.iter().all(|owner| *owner == view.me || seen(*owner, &chosen, &missing)) {
            break;
        }
    }
    Choice { chosen, missing, is_unsure }
}

/// Keeps hints for the owners that lack a write.
fn hint(turn: &mut Turn<'_>, command: &Command<'_>, version: Version, missing: &[PeerId]) {
    if missing.is_empty() || turn.is_planted(Mistake::NoHints) {
        return;
    }
    let partition = turn.partition_of(command.key.hash);
    let (hints, now) = (&mut turn.cluster.hints, turn.now);
    with_plain_key(command, |key| {
        missing.iter().for_each(|node| hints.add(*node, key.bytes, version, partition, now));
    });
}

/// Sends one replica of a command's write. `has_base`: the node is believed to have the previous version.
fn put(
    turn: &mut Turn<'_>,
    id: OperationId,
    (node, link, has_base): (PeerId, LinkId, bool),
    command: &Command<'_>,
    missing: &[PeerId],
) {
    let committed_through = commit::committed_through(turn);
    let missing = if turn.is_planted(Mistake::NoHints) { &[] } else { missing };
    let Cluster { operations, view, .. } = &mut *turn.cluster;
    let attempt = operations.attempt(id);
    let Some(op) = operations.get(id) else { return };
    let OpState::Writing { waiting } = op.state() else { return };
    let committed_through = (op.write_state().uncommitted_version.is_some()).then_some(committed_through);
    let node_hashes: ArrayVec<u64, REDUNDANCY_MAX> =
        missing.iter().filter_map(|&node| Some(view.node(node)?.node_hash)).collect();
    let along = Along { missing: &node_hashes, committed_through, ..Along::default() };
    let to = Destination::new(node, link, along).with_base(has_base);
    // The item may have been evicted since. Then there is nothing to send, and a hint records that.
    let sent = with_plain_key(command, |key| send::send(turn, key, to, |_| Purpose::Copy(attempt, node)));
    let Some((version, op)) = sent.zip(turn.op(id)) else { return };
    op.write_state().sent_version = version;
    turn.cluster.figures.copies_sent += 1;
    turn.cluster.operations.set(id, OpState::Writing { waiting: waiting + 1 });
}

/// Sends the whole item to a node that lacks the base of a delta.
fn put_whole(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId) {
    let Some(op) = turn.cluster.operations.at(attempt) else { return };
    let (hash, missing) = (op.hash, op.write_state().missing.clone());
    let Reach::There(link) = turn.reach(node, hash) else {
        return on_copy_failed(turn, attempt, node);
    };
    if written_less(turn, attempt) {
        with_command(turn, attempt.id, |turn, execute| {
            put(turn, attempt.id, (node, link, false), &execute.command, &missing);
        });
        end_writing(turn, attempt.id);
    }
}

/// The other nodes that will own a hash after the ring change, and do not own it now.
fn next_owners(turn: &Turn<'_>, hash: u64) -> Owners {
    if turn.cluster.view.target.is_none() {
        return Owners::new();
    }
    turn.cluster.view.pending(turn.bucket_of(hash)).into_iter().filter(|&node| node != turn.me()).collect()
}

/// Sends a command's write to the next owners of its key. No client waits for such a replica, but the write stays uncommitted
/// until the replica has arrived or become a hint.
fn copy_to_pending(turn: &mut Turn<'_>, id: OperationId, command: &Command<'_>, pending: &[PeerId], along: Along<'_>) {
    if turn.is_planted(Mistake::PendingForgotten) {
        return;
    }
    let Some(op) = turn.op(id) else { return };
    let write = op.write_state();
    if write.sent_to_pending == write.version {
        return;
    }
    write.sent_to_pending = write.version;
    let (hash, now) = (command.key.hash, turn.now);
    for &node in pending {
        let reach = turn.reach(node, hash);
        let partition = turn.partition_of(hash);
        with_plain_key(command, |key| {
            let Reach::There(link) = reach else {
                let Some(replica) = turn.engine.header_of(key, now) else { return };
                return turn.cluster.hints.add(node, key.bytes, replica.version, partition, now);
            };
            let to = Destination::new(node, link, along).with_base(true);
            let sent = |version| Purpose::Pending(SentItem { node, key: key.bytes.into(), version, generation: 0 });
            if let Some(version) = send::send(turn, key, to, sent) {
                turn.cluster.figures.copies_sent += 1;
                handoff::begin_copy(turn, node, version);
            }
        });
    }
}

/// Handles a node's response to a replica.
pub(super) fn on_copy_answer(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId, outcome: Outcome) {
    let is_mistaken = planted!(turn.cluster.options, OwnWriteConflicts);
    let Some(op) = turn.cluster.operations.at(attempt) else { return };
    let write = op.write_state();
    // A delayed replica carries the later writes of its key, and the item that would show them as ours may be evicted by now.
    let version = if is_mistaken { write.version } else { write.version.max(write.sent_version) };
    match outcome.done {
        PutDone::Taken => placed(turn, attempt, node),
        PutDone::Kept(other) if other <= version => placed(turn, attempt, node),
        PutDone::Kept(other) => lost_to(turn, attempt, node, other),
        PutDone::Busy => {
            op.write_state().has_met_full |= outcome.flags.contains(PutDoneFlags::FULL);
            on_copy_failed(turn, attempt, node);
        }
        PutDone::Lacks => put_whole(turn, attempt, node),
    }
}

/// Counts a response to a replica. False if the request no longer waits for it.
fn written_less(turn: &mut Turn<'_>, attempt: Attempt) -> bool {
    let Some(OpState::Writing { waiting }) = turn.cluster.operations.at(attempt).map(|op| op.state()) else { return false };
    turn.cluster.operations.set(attempt.id, OpState::Writing { waiting: waiting - 1 });
    true
}

/// Records that a node has its replica, or a version that makes the replica needless.
fn placed(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId) {
    if !written_less(turn, attempt) {
        return;
    }
    turn.cluster.operations.note_seen(attempt.id);
    let Some(op) = turn.op(attempt.id) else { return };
    let _ = op.write_state().placed.try_push(node);
    end_writing(turn, attempt.id);
}

/// Handles a replica that a node could not store, or that was lost.
pub(super) fn on_copy_failed(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId) {
    if !written_less(turn, attempt) {
        return;
    }
    turn.cluster.operations.note_seen(attempt.id);
    let Some(op) = turn.op(attempt.id) else { return };
    let hash = op.hash;
    let is_unsure = turn.reach(node, hash) == Reach::Unknown;
    let Some(op) = turn.op(attempt.id) else { return };
    let write = op.write_state();
    if !is_unsure {
        let _ = write.failed.try_push(node);
    }
    match write.conflict {
        Some(_) => end_writing(turn, attempt.id),
        None => copy(turn, attempt.id),
    }
}

/// Handles a conflict: a node has a newer version of the key than the command wrote.
fn lost_to(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId, other: Version) {
    turn.engine.observe(other);
    let here = with_command(turn, attempt.id, |turn, execute| {
        with_plain_key(&execute.command, |key| {
            turn.engine.header_of(key, turn.now).map_or(Version::NONE, |replica| replica.version)
        })
    });
    let forgotten = turn.is_planted(Mistake::ConflictForgotten);
    let Some(op) = turn.cluster.operations.at(attempt) else { return };
    // A later write of ours has reached that node already.
    if forgotten || here.unwrap_or_default() >= other || op.conflicts >= limits::PEER_CONFLICTS_MAX {
        return placed(turn, attempt, node);
    }
    op.write_state().conflict = Some(Conflict::Node(node));
    written_less(turn, attempt);
    end_writing(turn, attempt.id);
}

/// Finishes a write once all its replicas are answered. After a conflict the command is executed again, unless others may have
/// read and overwritten its write: it would then reappear after theirs, or apply twice.
fn end_writing(turn: &mut Turn<'_>, id: OperationId) {
    let was_seen = turn.cluster.operations.was_seen(id);
    let Some(op) = turn.op(id).filter(|op| op.state() == OpState::Writing { waiting: 0 }) else { return };
    let write = op.write_state();
    let Some(conflict) = write.conflict.take() else {
        return match (write.is_unsure, write.has_met_full) {
            (true, _) => copy(turn, id),
            (false, true) => finish_beside_full_node(turn, id),
            (false, false) if write.missing.is_empty() => reply::finish(turn, id),
            (false, false) => finish_without_owner(turn, id),
        };
    };
    turn.cluster.figures.conflicts += 1;
    if precedes_flush(turn, id, was_seen) {
        return reply::finish(turn, id);
    }
    if was_seen {
        return if has_rival(turn, id) { reply::finish(turn, id) } else { reply::fail(turn, id, Error::Interrupted) };
    }
    let Some(op) = turn.op(id) else { return };
    op.conflicts += 1;
    op.may_be_executed = true;
    match conflict {
        Conflict::Here => turn.cluster.operations.repeat(id),
        Conflict::Node(node) => {
            turn.cluster.operations.enter(id, OpState::Refetching { node });
            refetch(turn, id, node);
        }
    }
}

/// Whether a request is a plain write of a cached key that has an owner on probation, or one that is unreachable and has not announced
/// its stop. That owner may serve its own clients, as in a split, and the later write wins: had its replica been a moment slower, this
/// write would be acknowledged already.
#[cold]
fn has_rival(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let Some(hash) = turn.op(id).filter(|op| op.effect == Effect::Write).map(|op| op.hash) else { return false };
    let is_kept =
        |turn: &mut Turn<'_>, execute: &Execute<'_>| with_plain_key(&execute.command, |key| turn.engine.is_precious(key));
    let owners = turn.owners(turn.bucket_of(hash));
    let (links, buckets) = (&turn.cluster.links, turn.buckets());
    let is_rival =
        |owner| links.is_on_probation(owner) || (links.is_known_away(owner, hash, buckets) && !links.has_ended(owner));
    owners.iter().any(|&owner| owner != turn.me() && is_rival(owner)) && with_command(turn, id, is_kept) == Some(false)
}

/// Whether a plain write has only ever lost to such a rival, unseen, and waits to run again. No node has its value, so its sender may
/// repeat it as well. The wait can be long: a sign of the rival's life holds the key up until its link has failed again.
#[cold]
pub(super) fn has_lost_to_rival(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let has_lost = |op: &mut Operation| {
        op.conflicts > 0 && op.repeated_since.is_none() && !matches!(op.state(), OpState::Refetching { .. })
    };
    turn.op(id).is_some_and(has_lost) && has_rival(turn, id)
}

/// Whether a write that has lost a conflict counts as earlier than a flush that began meanwhile, and has removed it everywhere.
/// A later write of its key may yet count so; executed again, this one would then follow that write.
#[cold]
fn precedes_flush(turn: &mut Turn<'_>, id: OperationId, was_seen: bool) -> bool {
    let fence = turn.engine.fence();
    let Some(write) = turn.op(id).map(|op| op.write_state()).filter(|write| write.version < fence) else { return false };
    (was_seen && write.was_current)
        || (!planted!(turn.cluster.options, FlushedWriteRepeated) && turn.cluster.operations.has_successor_below(id, fence))
}

/// Ends a write whose replica a full node has rejected. Unless another node stands in, the client gets the error of a full node:
/// unlike an unreachable owner, a full one may never accept its hint. Commands that free memory, or whose reply must not be lost,
/// succeed.
#[cold]
fn finish_beside_full_node(turn: &mut Turn<'_>, id: OperationId) {
    let wanted = turn.cluster.view.ring.redundancy() - 1;
    let lacks_copies = turn.op(id).is_some_and(|op| !op.is_answered() && op.write_state().placed.len() < wanted);
    let failure = with_command(turn, id, |_, execute| match Head::from_bytes(&execute.framing) {
        Some(Head::Resp(_)) => (execute.command.verb, Error::Line(NOT_COPIED)),
        _ => (execute.command.verb, Error::OutOfMemory),
    });
    match failure.filter(|_| lacks_copies) {
        Some((Verb::Store(_) | Verb::Arithmetic(_) | Verb::Call(_), error)) if !takes_away(turn, id) => {
            reply::fail(turn, id, error)
        }
        _ => reply::finish(turn, id),
    }
}

/// Whether a request's reply may hold the only copy of data that it removed: see [`plan::takes_away`].
pub(super) fn takes_away(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let takes_away = with_command(turn, id, |turn, execute| {
        let Command { verb, value, .. } = execute.command;
        matches!(verb, Verb::Call(call) if plan::takes_away(turn.engine.registry(), call, &value.joined()))
    });
    takes_away == Some(true)
}

/// Fetches a node's version of the key, which is newer than the command's write.
pub(super) fn refetch(turn: &mut Turn<'_>, id: OperationId, node: PeerId) {
    let Some(hash) = turn.op(id).map(|op| op.hash) else { return };
    let attempt = turn.cluster.operations.attempt(id);
    let Reach::There(link) = turn.reach(node, hash) else {
        return begin_anew(turn, id, Version::NONE);
    };
    with_command(turn, id, |turn, execute| fetch::fetch(turn, link, &execute.command, Purpose::Refetch(attempt, node)));
}

/// Handles the response to `refetch`.
pub(super) fn on_refetched(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId, frame: &Frame<'_>) -> Result<(), FrameError> {
    let found = fetch::take_over(turn, node, frame)?;
    if turn.cluster.operations.at(attempt).is_some() {
        match found {
            // Fetch again when there is memory.
            Fetched::Busy => turn.cluster.operations.park(attempt.id),
            Fetched::Here(version) => begin_anew(turn, attempt.id, version),
        }
    }
    Ok(())
}

/// Resolves a conflict after a node has reported its version, `found`. If that version is here now, the command is executed on
/// it. If it is `Version::NONE`, the command lost to a fence, and the local item gets a newer version.
pub(super) fn begin_anew(turn: &mut Turn<'_>, id: OperationId, found: Version) {
    let Some((version, hash)) = turn.op(id).map(|op| (op.write_state().version, op.key_hash)) else { return };
    let renewed = with_command(turn, id, |turn, execute| {
        with_plain_key(&execute.command, |plain| {
            let here = turn.engine.header_of(plain, turn.now).map(|replica| replica.version);
            let is_here = found <= version && here.is_some_and(|here| here >= version);
            if is_here { turn.engine.bump_version_of(plain, turn.now) } else { None }
        })
    });
    let Some(renewed) = renewed.flatten() else {
        // All commands executed here on this key run again, in order: the later ones were based on this one's write.
        turn.cluster.operations.repeat(id);
        for other in turn.cluster.operations.executed(hash) {
            turn.cluster.operations.note_conflict(other);
        }
        return;
    };
    // The local item includes the writes of the other requests on this key.
    for id in std::iter::once(id).chain(turn.cluster.operations.written(hash)) {
        let Some(op) = turn.op(id) else { continue };
        let write = op.write_state();
        write.version = renewed;
        write.placed.clear();
        turn.cluster.operations.enter(id, OpState::Writing { waiting: 0 });
        copy(turn, id);
    }
}

fn seen(owner: PeerId, chosen: &[(PeerId, LinkId)], missing: &[PeerId]) -> bool {
    missing.contains(&owner) || chosen.iter().any(|(node, _)| *node == owner)
}
