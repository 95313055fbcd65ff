//! Serves the requests of other nodes' cores. The submodule `responses` handles their responses to this core's requests.
//!
//! ```text
//!   EXECUTE, BATCH         execute at once if no other node is involved, else as an operation that replies later
//!   PUT(S), CHANGE, PART   merge the replica, and keep hints for the owners that lack it
//!   FETCH                  return the key's local version, or a tombstone for a version that the requester lacks
//!   SYNC                   grant a lease, if that node knows of every version that we keep for it; confirm failures
//!   MISSING                treat these keys as possibly stale until they have arrived
//!   FENCE                  flush
//!   BEGIN                  purge the old items of these partitions, then report that
//!   PURGED                 send our items of these partitions
//! ```
//!
//! Lives here: requests of peers. Not here: their replicas (`replication::receive`), our own requests (`coordinator`), the
//! sockets (`runtime::connection::peer`).

pub(super) mod responses;

use std::borrow::Cow;

use arrayvec::ArrayVec;

use super::coordinator::cross_core::{self, OtherCores};
use super::coordinator::plain_gets::{self, FirstOwner};
use super::coordinator::{self, reads, records};
use super::drain::Drain;
use super::handoff::{self, purge, transfer};
use super::links::{Fit, Reach};
use super::near_cache::invalidation;
use super::replication::{anti_entropy, receive, send, uses};
use super::reply::reject::{follows_refused, refuse, refuse_key};
use super::state::operations::Passage;
use super::{Cluster, Mistake, Origin, PeerRequest, Turn, conflicts, flash, heartbeat, known_scripts};
use crate::buffer::Buffer;
use crate::call::batch;
use crate::command::{Call, Command, Effect, Error, Get, Item, Reply, Value, Verb};
use crate::key::{Encoding, KeyScratch};
use crate::limits;
use crate::observe::Client;
use crate::peer::frame::{
    self, Along, BeginFlags, DoneFlags, Element, Execute, ExecuteFlags, FoundFlags, Frame, FrameError, Kind, OpenReplies,
    PutsFlags, ReportFlags, Stamp, VersionsFlags,
};
use crate::protocol::{self, Framing, Head};
use crate::routing::{Place, ShardId};
use crate::time::Monotonic;
use crate::txn::lock_request::Claim;
use crate::version::Version;

/// The context for answering the commands of one frame.
struct Responder<'a> {
    others: &'a mut dyn OtherCores,
    replies: ReplyWriter<'a>,
}

/// The output of a peer's connection.
struct ReplyWriter<'a> {
    output: &'a mut Buffer,
    /// The open batch of replies; `None` for a command that arrived in a frame of its own.
    open: Option<OpenReplies>,
}

/// A command of a peer that is answered at once.
#[derive(Clone, Copy)]
struct PeerCommand<'a> {
    /// The id of its request.
    id: u32,
    command: &'a Command<'a>,
    framing: &'a Framing<'a>,
}

impl ReplyWriter<'_> {
    /// Writes the reply that is in `scratch`, and empties `scratch`.
    #[inline]
    fn put(&mut self, id: u32, stamp: Stamp, scratch: &mut Buffer) {
        if !self.open.as_mut().is_some_and(|open| open.push(self.output, id, stamp, scratch)) {
            frame::write_reply(self.output, id, stamp, scratch);
        }
        scratch.clear();
    }

    /// Writes the reply to a plain get. A short one is encoded straight into its frame.
    #[inline(always)]
    fn put_read(&mut self, served: PeerCommand<'_>, stamp: Stamp, found: Option<&Item<'_>>, scratch: &mut Buffer) {
        let PeerCommand { id, command: Command { key, .. }, framing } = served;
        let value_bytes = match found {
            Some(Item { value: Value::Bytes(value), .. }) => Some(value.len()),
            Some(_) => None,
            None => Some(0),
        };
        if let (Some(value_bytes), Some(open), true) = (value_bytes, &mut self.open, framing.head.shows_little()) {
            let bytes_max = READ_FRAMING_BYTES_MAX + key.bytes.len() + framing.words.len() + value_bytes;
            if open
                .push_with(self.output, id, stamp, bytes_max, |output| protocol::encode_read(framing, key.bytes, found, output))
            {
                return;
            }
        }
        protocol::encode_read(framing, key.bytes, found, scratch);
        self.put(id, stamp, scratch);
    }
}

/// Handles a request of a peer. An immediate response goes to `output`.
///
/// # Errors
/// The frame is malformed.
pub(super) fn serve(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    others: &mut dyn OtherCores,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let ignores_deadline = turn.is_planted(Mistake::DeadlineIgnored);
    let from = PeerRequest { deadline: if ignores_deadline { Monotonic::NEVER } else { from.deadline }, ..from };
    match frame.head.kind {
        Kind::Execute if ExecuteFlags::ABRIDGED.is_in(&frame.head) && !matches!(frame.value, Value::Dropped { .. }) => {
            serve_abridged(turn, from, frame, others, output)
        }
        Kind::Execute => {
            let (repeated_since, passed_on, meta) = frame::read_history(frame.head.flags, frame.meta, turn.horizon())?;
            // The original sender is up, though it may not have made contact yet. It may have a newer version for this node.
            if let Some(node) = passed_on.and_then(|node_hash| turn.cluster.view.peer_with_hash(node_hash)) {
                turn.on_contact(node);
            }
            let execute = frame::read_execute(meta, frame.value)?;
            let follows = ExecuteFlags::FOLLOWS.is_in(&frame.head);
            let passage = Passage { follows, repeated_since, ..passage_of(turn, from, frame) };
            serve_command(turn, from, passage, &execute, &mut Responder { others, replies: ReplyWriter { output, open: None } })
        }
        Kind::Batch => {
            let replies = ReplyWriter { output, open: Some(OpenReplies::default()) };
            serve_batch(turn, from, frame, &mut Responder { others, replies })
        }
        Kind::Put => receive::serve_put(turn, from, frame, output),
        Kind::Puts if PutsFlags::NEW.is_in(&frame.head) => receive::serve_new_puts(turn, from, frame, output),
        Kind::Puts => receive::serve_puts(turn, from, frame, output),
        Kind::Change => receive::serve_change(turn, from, frame, output),
        Kind::Part => receive::serve_part(turn, from, frame, output),
        Kind::Fetch => serve_fetch(turn, from, frame, output),
        Kind::Sync => {
            let response = heartbeat::serve(turn, from, frame)?;
            done_with(turn, from, turn.engine.clock(), &response, output);
            Ok(())
        }
        Kind::Fence => {
            let version = frame::read_version(frame.meta, turn.horizon())?;
            let seen = version.max(turn.engine.clock().next());
            if !turn.is_planted(Mistake::FenceSkipped) {
                turn.engine.raise_fence(version);
            }
            done(turn, from, seen, output);
            Ok(())
        }
        Kind::Begin => serve_begin(turn, from, frame, output),
        Kind::Purged => serve_purged(turn, from, frame, output),
        Kind::Digests => anti_entropy::serve_digests(turn, from, frame, output),
        Kind::Versions if super::upstream::writes::is_question(frame) => {
            super::upstream::writes::serve(turn, from, frame, output)
        }
        Kind::Versions if conflicts::has_runs(frame) => conflicts::serve(turn, from, frame, output),
        Kind::Versions if conflicts::delivery::has_loser(frame) => conflicts::delivery::serve(turn, from, frame, output),
        Kind::Versions if VersionsFlags::USED.is_in(&frame.head) => uses::serve(turn, from, frame, output),
        Kind::Versions => anti_entropy::serve_versions(turn, from, frame, output),
        Kind::Missing => serve_missing(turn, from, frame, output),
        _ => Err(FrameError("an answer where a request was expected")),
    }
}

/// Serves a command that lacks the texts of its scripts, or rejects it if one of them is unknown here.
fn serve_abridged(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    others: &mut dyn OtherCores,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let Some(value) = known_scripts::restore(turn.engine, &frame.value.joined()) else {
        let (.., meta) = frame::read_history(frame.head.flags, frame.meta, turn.horizon())?;
        refuse_key(turn, from, frame::read_execute(meta, frame.value)?.command.key.whole_hash(), output);
        return Ok(());
    };
    let head = frame::Head { flags: frame.head.flags & !ExecuteFlags::ABRIDGED.bits(), value_bytes: value.len(), ..frame.head };
    serve(turn, from, &Frame { head, meta: frame.meta, value: Value::Bytes(&value) }, others, output)
}

/// Serves the announcement of partitions that a node is about to send whole. The response follows when their old items are
/// purged. Nothing is purged for a node that has left the ring: it may stop before it has sent the newer items.
fn serve_begin(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
    let list = frame.list()?;
    let flags = BeginFlags::of(&frame.head);
    let is_understood = !flags.contains(BeginFlags::SHARED) || turn.shares_view(&frame.head);
    if !is_understood || !purge::queue(turn, from, flags, list)? {
        refuse(turn, from, output);
    } else if from.node.is_none() {
        done(turn, from, turn.engine.clock(), output);
    }
    Ok(())
}

/// Serves a node's notice that it has purged its items of some partitions: they are sent again.
fn serve_purged(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
    let mut list = frame.list()?;
    while let Some(partition) = frame::read_partition(&mut list, turn.horizon())? {
        if let Some(node) = from.node {
            transfer::send_again(turn, node, partition.number);
        }
    }
    done(turn, from, turn.engine.clock(), output);
    Ok(())
}

/// Serves a node's list of the keys that it keeps for this node. Only these keys may be stale here.
fn serve_missing(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
    let (Some(node), Value::Bytes(mut list)) = (from.node, frame.value) else {
        refuse(turn, from, output);
        return Ok(());
    };
    let (buckets, horizon, mut taken) = (turn.buckets(), turn.horizon(), true);
    while let Some((hash, version)) = frame::read_lacking(&mut list, horizon)? {
        if turn.is_planted(Mistake::MissingIgnored) {
            continue;
        }
        taken &= turn.routes.core_of(hash) == turn.core
            && turn.cluster.leases.add_missing(turn.cluster.links.link_of(node, hash, buckets), (hash, version), turn.at);
    }
    match taken {
        true => done(turn, from, turn.engine.clock(), output),
        false => refuse(turn, from, output),
    }
    Ok(())
}

/// Serves a batch of commands in groups, and prefetches the items of a group before it executes the first command.
#[inline(never)]
fn serve_batch(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    responder: &mut Responder<'_>,
) -> Result<(), FrameError> {
    let Value::Bytes(mut batch) = frame.value else { return Err(FrameError("a batch beyond its bounds")) };
    let passage = passage_of(turn, from, frame);
    for _ in 0..=frame::BATCH_COUNT_MAX / limits::BATCH_COMMANDS_MAX {
        let mut some = ArrayVec::<Element<'_>, { limits::BATCH_COMMANDS_MAX }>::new();
        frame::read_elements(&mut batch, &mut some)?;
        if some.is_empty() {
            return Ok(());
        }
        if some.len() > 1 {
            prefetch(turn, &some, responder.others);
        }
        for &Element { id, follows, ref execute } in &some {
            let (from, passage) = (PeerRequest { id, ..from }, Passage { follows, ..passage });
            match coordinator::is_plain_get(&execute.command.verb) {
                true => serve_execute::<true>(turn, from, passage, execute, responder)?,
                false => serve_command(turn, from, passage, execute, responder)?,
            }
        }
    }
    Err(FrameError("a batch beyond its bounds"))
}

/// Prefetches the items of some commands, on whichever core they are.
#[inline]
fn prefetch(turn: &mut Turn<'_>, elements: &[Element<'_>], others: &dyn OtherCores) {
    let (routes, own) = (turn.routes, turn.core);
    let keys = elements.iter().map(|element| &element.execute.command.key);
    keys.clone().for_each(|key| turn.cluster.operations.prefetch_key(key));
    if routes.cores_count() == 1 {
        return turn.engine.prepare(keys);
    }
    let keys = keys.map(|key| (routes.core_of(key.hash), key));
    others.prefetch(&mut keys.clone().filter(|(core, _)| *core != own));
    turn.engine.prepare(keys.filter_map(|(core, key)| (core == own).then_some(key)));
}

/// The routing information of a frame's commands, as far as the frame's head has it.
#[inline]
fn passage_of(turn: &Turn<'_>, from: PeerRequest, frame: &Frame<'_>) -> Passage {
    let has_other_view = !turn.shares_view(&frame.head);
    Passage { hops: frame.head.hops, deadline: from.deadline, has_other_view, ..Passage::OWN }
}

/// Serves one command of another node.
#[inline(never)]
fn serve_command(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    passage: Passage,
    execute: &Execute<'_>,
    responder: &mut Responder<'_>,
) -> Result<(), FrameError> {
    match execute.command.verb {
        Verb::Call(call) => serve_call(turn, from, passage, (execute, call), responder),
        _ => serve_any(turn, from, passage, execute, responder),
    }
}

/// Serves a Redis command, after translating its name into this node's command number.
#[inline(never)]
fn serve_call(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    passage: Passage,
    (execute, call): (&Execute<'_>, Call),
    responder: &mut Responder<'_>,
) -> Result<(), FrameError> {
    let Command { key, value, .. } = execute.command;
    if let Value::Dropped { bytes } = value {
        let error = if bytes > turn.engine.item_bytes_max() as usize { Error::TooLarge } else { Error::OutOfMemory };
        return fail(turn, from, execute, error, responder.replies.output);
    }
    let registry = turn.engine.registry();
    // A copy of long words ends here, because the engine makes its own.
    let named = match call.number {
        Call::EXEC => batch::by_name(registry, &value.joined()).ok().map(|words| match words {
            Cow::Owned(renumbered) => (Call::EXEC, Some(renumbered)),
            Cow::Borrowed(_) => (Call::EXEC, None),
        }),
        _ => batch::number_by_name(registry, call, &value.joined()).map(|number| (number, None)),
    };
    let Some((number, renumbered)) = named else {
        return fail(turn, from, execute, Error::Line(batch::NOT_SHARED), responder.replies.output);
    };
    let value = renumbered.as_deref().map_or(value, Value::Bytes);
    let command = Command { key, verb: Verb::Call(Call { number, ..call }), value };
    serve_any(turn, from, passage, &Execute { command, ..*execute }, responder)
}

/// Answers a command with an error, without executing it.
#[cold]
fn fail(
    turn: &Turn<'_>,
    from: PeerRequest,
    execute: &Execute<'_>,
    error: Error,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let head = Head::from_bytes(&execute.framing).ok_or(FrameError("a framing of no protocol"))?;
    let mut reply = Buffer::default();
    protocol::encode(&Framing { head, words: execute.words }, execute.command.key.bytes, &Reply::Error(error), &mut reply);
    frame::write_reply(output, from.id, turn.stamp(), &mut reply);
    Ok(())
}

#[inline(never)]
fn serve_any(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    passage: Passage,
    execute: &Execute<'_>,
    responder: &mut Responder<'_>,
) -> Result<(), FrameError> {
    serve_execute::<false>(turn, from, passage, execute, responder)
}

/// Executes a command, or begins its operation. `IS_PLAIN_GET` promises that verb, and only saves the tests for other verbs.
#[inline(always)]
fn serve_execute<const IS_PLAIN_GET: bool>(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    passage: Passage,
    execute: &Execute<'_>,
    responder: &mut Responder<'_>,
) -> Result<(), FrameError> {
    let head = Head::from_bytes(&execute.framing).ok_or(FrameError("a framing of no protocol"))?;
    let command = &execute.command;
    // After the deadline the sender has given the command up, and may have had it executed elsewhere.
    let is_pure = IS_PLAIN_GET || command.verb.effect() == Effect::Pure;
    let too_late = !is_pure && turn.at >= from.deadline;
    let core = turn.routes.core_of(command.key.hash);
    let is_for_any_core = || is_pure && !passage.has_other_view && (IS_PLAIN_GET || !Claim::is_in(&command.verb));
    if too_late
        || (passage.has_other_view && !is_pure && is_early(turn, passage, command.key.hash))
        || turn.cluster.drain != Drain::No
        || (core != turn.core && !(is_for_any_core() && cross_core::is_informed(turn, core, responder.others)))
        || follows_refused(turn, from, passage.follows, command.key.whole_hash())
    {
        refuse_key(turn, from, command.key.whole_hash(), responder.replies.output);
        return Ok(());
    }
    turn.cluster.figures.served += 1;
    let framing = Framing { head, words: execute.words };
    let served = PeerCommand { id: from.id, command, framing: &framing };
    let place = match IS_PLAIN_GET {
        _ if passage.repeated_since.is_some() => None,
        true if FirstOwner::of(turn.cluster, command.key.hash) != FirstOwner::Me => None,
        true => plain_gets::place(turn, &command.key),
        false => coordinator::place(turn, command),
    };
    let is_plain_get = (IS_PLAIN_GET || coordinator::is_plain_get(&command.verb)) && !turn.observer.is_on();
    let is_answered = match place {
        Some(Place::Here) => {
            (is_plain_get && get_plain(turn, served, &mut responder.replies))
                || execute_here(turn, served, &mut responder.replies)
        }
        Some(Place::Core(core)) => is_plain_get && read_directly(turn, core, served, responder),
        None => false,
    };
    if is_answered {
        return Ok(());
    }
    let deadline = if is_pure { Monotonic::NEVER } else { passage.deadline };
    let passage = Passage { hops: passage.hops.clamp(1, coordinator::HOPS_MAX), deadline, ..passage };
    if !coordinator::take(turn, Origin::Peer(from), passage, command, head, execute.words) {
        refuse_key(turn, from, command.key.whole_hash(), responder.replies.output);
    }
    Ok(())
}

/// Whether a write has reached its key's next coordinator before the view that makes it the coordinator. At its last hop it would
/// be executed here, concurrently with the present coordinator, which still gets this node's own writes.
#[cold]
fn is_early(turn: &Turn<'_>, passage: Passage, hash: u64) -> bool {
    passage.hops >= coordinator::HOPS_MAX && turn.cluster.view.is_first_next(turn.bucket_of(hash))
}

/// Executes a command and writes its reply. False if the engine is busy.
fn execute_here(turn: &mut Turn<'_>, served: PeerCommand<'_>, replies: &mut ReplyWriter<'_>) -> bool {
    let PeerCommand { id, command, framing } = served;
    let before = turn.engine.glance_for(turn.observer, command, turn.now);
    let reply = turn.engine.execute(command, turn.now);
    if matches!(reply, Reply::Busy) {
        return false;
    }
    protocol::encode(framing, command.key.bytes, &reply, &mut turn.cluster.scratch);
    turn.counters.record(&command.verb, &reply);
    if turn.observer.is_on() {
        let client = Client { descriptor: 0, meta: framing.head.is_meta() };
        turn.observer.record(command, client, before, &reply, turn.now);
    }
    replies.put(id, turn.stamp(), &mut turn.cluster.scratch);
    true
}

/// Answers a plain get of a plain item by the engine's fast path. Returns false, without any effect, for everything else.
#[inline(always)]
fn get_plain(turn: &mut Turn<'_>, served: PeerCommand<'_>, replies: &mut ReplyWriter<'_>) -> bool {
    if !served.framing.head.shows_little() {
        return false;
    }
    let stamp = turn.stamp();
    let Ok(item) = turn.engine.get_plain(&served.command.key, turn.now) else { return false };
    turn.counters.record_get(&Get::default(), item.is_some());
    replies.put_read(served, stamp, item.as_ref(), &mut turn.cluster.scratch);
    true
}

/// Answers a plain get by a direct read of another core's memory. False if that is not possible.
#[inline]
fn read_directly(turn: &mut Turn<'_>, core: ShardId, served: PeerCommand<'_>, responder: &mut Responder<'_>) -> bool {
    let key = &served.command.key;
    if key.encoding != Encoding::Plain {
        return false;
    }
    let Some(item) = responder.others.read(core, key) else { return false };
    turn.counters.record_get(&Get::default(), item.is_some());
    responder.replies.put_read(served, turn.stamp(), item.as_ref(), &mut turn.cluster.scratch);
    true
}

fn serve_fetch(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
    let key = frame::read_key(frame.meta)?;
    if turn.routes.core_of(key.hash) != turn.core {
        refuse(turn, from, output);
        return Ok(());
    }
    if turn.engine.has_stubs() && flash::requests::postpone_fetch(turn, from, frame, &key) {
        return Ok(());
    }
    // This fetch reads the writes that are still being replicated: executed again, they would apply twice.
    turn.cluster.operations.written(key.whole_hash()).into_iter().for_each(|id| turn.cluster.operations.note_seen(id));
    let (flags, stamp) = (grant_lease(turn, from).bits() | reads::authority_flag(turn, &key).bits(), turn.stamp());
    let hops = heartbeat::vote_on(turn, from.node);
    let head = (Kind::Found, flags, hops, from.id);
    let lacks = from.node.and_then(|node| handoff::lacked_by(turn, node, &key));
    let (is_marked, is_precious) = (turn.engine.marks_copy(key.bytes, turn.now), turn.engine.is_precious(&key));
    let copy = turn.engine.header_of(&key, turn.now);
    let whole = from.node.zip(copy.as_ref().filter(|replica| !send::is_apart(replica)));
    let fit = whole.map_or(Fit::Fits, |(node, replica)| turn.cluster.links.fit(node, replica.value.len()));
    if let Some((node, replica)) = whole.filter(|_| fit == Fit::TooLong && !is_precious) {
        let version = replica.version;
        let tombstone = send::tombstone_instead(turn, node, &key, version);
        frame::write(output, head, stamp, Value::EMPTY, |meta| frame::write_replica(&tombstone, Along::default(), meta));
        return Ok(());
    }
    match copy {
        // The version of a value that is not read suffices for a requester that has it too. Any other one repeats its fetch.
        Some(replica) if send::is_apart(&replica) || fit != Fit::Fits || matches!(replica.value, Value::Dropped { .. }) => {
            let is_sent = send::is_apart(&replica) || fit != Fit::Fits;
            let head = (Kind::Found, flags | FoundFlags::APART.bits(), hops, from.id);
            frame::write(output, head, stamp, Value::EMPTY, |meta| frame::write_replica(&replica, Along::default(), meta));
            if is_sent {
                send::send_to_asker(turn, from, &key);
            }
        }
        Some(replica) => {
            frame::write(output, head, stamp, replica.value, |meta| {
                frame::write_marked(&replica, Along::default(), is_marked, meta)
            });
        }
        // The version that the requester lacks is gone from here: it must not take its own version for the newest.
        None => match records::tombstone_for(turn, (from.node, lacks), &key, &mut KeyScratch::new())
            .or_else(|| Some(turn.engine.tombstone(key, lacks?, turn.now)))
        {
            Some(replica) => {
                frame::write(output, head, stamp, Value::EMPTY, |meta| frame::write_replica(&replica, Along::default(), meta));
            }
            None => frame::write(output, head, stamp, Value::EMPTY, |_| {}),
        },
    }
    Ok(())
}

/// The flags that this core reports to a node. They grant a lease if the node is reachable and knows of every version that this
/// core keeps for it.
fn grant_lease(turn: &mut Turn<'_>, from: PeerRequest) -> ReportFlags {
    let Some(node) = from.node.filter(|_| !invalidation::is_unsettled(turn)) else { return ReportFlags::NONE };
    let Cluster { progress, links, operations, .. } = &mut *turn.cluster;
    let mut flags = progress.flags(links, operations);
    flags |= ReportFlags::SETTLED.when(turn.is_planted(Mistake::SettledEarly));
    flags |= handoff::report(turn, node);
    if !flags.contains(ReportFlags::SETTLED) || turn.cluster.handoffs.has_copies(node) {
        return flags;
    }
    let lease = handoff::lease_for(turn, node);
    if turn.reach(node, turn.own_hash()) == Reach::Away || !lease.contains(ReportFlags::LEASE) {
        return flags;
    }
    turn.cluster.leases.note_grant(node, turn.at);
    flags | lease
}

fn done(turn: &mut Turn<'_>, from: PeerRequest, version: Version, output: &mut Buffer) {
    done_with(turn, from, version, &heartbeat::Response { flags: DoneFlags::NONE, down: Vec::new() }, output);
}

fn done_with(turn: &mut Turn<'_>, from: PeerRequest, version: Version, reports: &heartbeat::Response, output: &mut Buffer) {
    let flags = grant_lease(turn, from).bits() | (heartbeat::log_flag(turn) | reports.flags).bits();
    let head = (Kind::Done, flags, heartbeat::vote_on(turn, from.node), from.id);
    frame::write(output, head, turn.stamp(), Value::Bytes(&reports.down), |meta| frame::write_version(version, meta));
}

/// Most bytes of a hit apart from its key, its echoed arguments and its value. A text hit with flags, length and CAS has 55.
const READ_FRAMING_BYTES_MAX: usize = 96;
