//! Routes a command to the coordinator of its key, and executes it if this core is that coordinator.
//!
//! ```text
//!   submit --> which node is the first reachable one in the key's ranking?
//!                another node  --> forward: EXECUTE over the link; its reply is the client's reply
//!                this one      --> coordinate:   read    --> execute --> replicate --> reply
//!                                                |           |           |
//!                              peers may have a newer        engine      the item, not the command, to the first `redundancy`
//!                              version, or one we lack                   reachable nodes; hints for unreachable owners
//!
//!   forward      sends a command to its coordinator       coalesce       merges forwarded reads of a hot key
//!   cross_core   routes keys of other cores               fast_path      coordinates a set as a plain request
//!   reads        chooses the peers to read; read repair   false_misses   stops writes that would build on a false miss
//!   records      deletes of records                       pins           requests at a node that a pin excludes
//!   plain_gets   these steps, inlined for a plain get     majority       stops a minority from building on kept values
//!   starvation   ends the wait of a `Busy` request        long_commands  leaves them to the core's own thread
//! ```
//!
//! A request is forwarded at most twice: from the client's node to the node that it considers the coordinator, and from there to
//! the node that this one considers the coordinator. The last node must execute it, unless the view that makes it the coordinator
//! has yet to arrive (`inbound`), or the key is kept (`majority`). A request that was given up is executed at most once more. Its receiver executes it only for a
//! limited time after the sender last heard from that receiver (`Operation::deadline`), and only after that time does the sender
//! try another node (`Operation::not_before`). If a node that became unreachable may have executed the request, it is not
//! executed again where it could apply twice.
//!
//! Lives here: the life cycle of one request. Not here: the table of requests and their order (`state::operations`), requests and
//! responses of other nodes (`inbound`), later deliveries (`handoff`), flushes (`flush`), links (`links`).
//! After Dynamo (SOSP'07, 4.5 and 4.6), with one coordinator per key: the first reachable node of its ranking.

pub(super) mod coalesce;
pub(crate) mod cross_core;
pub(super) mod false_misses;
pub(super) mod fast_path;
pub(super) mod forward;
pub(super) mod long_commands;
pub(super) mod majority;
mod pins;
pub(crate) mod plain_gets;
pub(super) mod reads;
pub(super) mod records;
pub(super) mod starvation;

use self::cross_core::Way;
use self::records::Obstacle;
use self::starvation::{has_outwaited_log, has_timed_out};
use super::drain::Drain;
use super::flash::commands::Verdict;
use super::links::{LinkId, Reach};
use super::mistakes::planted;
use super::near_cache::invalidation;
use super::replication::fetch::{self, Fetched};
use super::reply::{self, reject, with_command, with_plain_key};
use super::state::operations::{
    Ahead, Attempt, NewOperation, OpState, Operation, OperationId, Passage, PlainRequest, READ_PEERS_MAX, ReadScope, Stage,
};
use super::state::requests::Purpose;
use super::txn::mset_ranks::{self, RankedSet};
use super::txn::{locks, same_tag};
use super::upstream::{loads, replies};
use super::view::PeerId;
use super::{Cluster, Mistake, Origin, Turn, conflicts, flash, replication};
use crate::call::databases::records::Record;
use crate::command::{Command, Effect, Error, Reply, Verb};
use crate::engine::flash::{Fetch, Urgency};
use crate::key::Encoding;
use crate::observe::Client;
use crate::peer::frame::{self, FoundFlags, Frame, FrameError};
use crate::protocol::{self, Framing, Head};
use crate::resp::errors::LONG_KEYS_NOT_SHARED;
use crate::routing::{Place, ShardId};
use crate::time::Monotonic;
use crate::txn::lock_request::Claim;
use crate::version::Version;

/// The node that handles a request next.
pub(super) enum Direction {
    Me,
    Node(LinkId),
    /// Undecided until the state of a node is known, or a lease has ended.
    Later,
    /// A pin allows only nodes that are unreachable.
    Nobody,
}

/// The result of an attempt to execute a command.
enum Outcome {
    Done,
    Busy,
    /// The command was not executed: see `may_repeat`.
    Overtaken,
    /// The request waits for a load, and has left its chain.
    Loading,
    /// The request keeps its place until the writes before it are replicated.
    AfterCopies,
    Copy,
    /// The command has written its key, and removed the losers of a conflict.
    Resolved,
}

/// The place that can execute a command at once, without a message to another node; `None` if there is none.
#[inline]
pub(super) fn place(turn: &mut Turn<'_>, command: &Command<'_>) -> Option<Place> {
    let bucket = turn.bucket_of(command.key.hash);
    let cluster = &mut *turn.cluster;
    let owners = cluster.cache.recall(&cluster.view.ring, bucket);
    let is_mine = cluster.view.me_index.is_some() && owners.first().copied() == cluster.view.me_index;
    if !is_mine || cluster.drain != Drain::No || cluster.operations.has(&command.key) || cluster.holds.has(&command.key) {
        return None;
    }
    let core = turn.routes.core_of(command.key.hash);
    if core != turn.core {
        return Some(Place::Core(core));
    }
    let owners_count = owners.len();
    cluster.active_now(turn.at);
    if !cluster.leases.has_all(turn.at) || turn.is_missing(command.key.hash) || invalidation::may_hold(turn, command) {
        return None;
    }
    if (turn.engine.has_upstreams() && turn.engine.may_wait_for_load(command, turn.now))
        || long_commands::must_wait(turn, command)
    {
        return None;
    }
    // During a ring change, a write also goes to the next owners, and may have to wait for the former coordinator.
    let is_only_mine = owners_count == 1 && !turn.cluster.is_changing() && !Claim::is_in(&command.verb);
    let is_only_mine = is_only_mine && !turn.engine.may_await(command) && !mset_ranks::concern(turn, command);
    let is_only_mine = is_only_mine && !false_misses::are_away(turn, command);
    if (is_only_mine && Record::deleted_by(command).is_none() && !turn.engine.is_job_apart(command))
        || (is_plain_get(&command.verb) && reads::is_local(turn, command) && !flash::commands::needs_operation(turn, command))
    {
        return Some(Place::Here);
    }
    None
}

/// Whether a verb is a get without options.
#[inline(always)]
pub(super) fn is_plain_get(verb: &Verb) -> bool {
    matches!(verb, Verb::Get(get) if get.is_plain())
}

/// Accepts a request of any origin. False if too many requests are in progress.
pub(super) fn take(
    turn: &mut Turn<'_>,
    origin: Origin,
    passage: Passage,
    command: &Command<'_>,
    framing: Head,
    words: &[u8],
) -> bool {
    if take_plain(turn, origin, passage, command, &Framing { head: framing, words }) {
        return true;
    }
    // The requests that fill the table may be waiting for this very lock holder.
    if turn.cluster.operations.is_full() && !(has_claim(turn, origin, command, words) && turn.cluster.operations.has_reserve())
    {
        return false;
    }
    let id = insert(turn, origin, passage, command, framing, words);
    if turn.engine.peers.refuse_name(command.key.bytes) {
        reply::fail(turn, id, Error::Line(LONG_KEYS_NOT_SHARED));
    } else if !matches!(command.verb, Verb::Get(_)) && passage.repeated_since.is_none() && may_run_at_once(turn, id, command) {
        run_at_once(turn, id, &frame::Execute { command: *command, framing: framing.to_bytes(), words });
    } else {
        advance(turn, id);
    }
    true
}

/// Accepts a request as a plain request (`state::operations::fast_path`). Returns false, without any effect, if it needs an
/// operation.
#[inline]
fn take_plain(turn: &mut Turn<'_>, origin: Origin, passage: Passage, command: &Command<'_>, framing: &Framing<'_>) -> bool {
    if passage.repeated_since.is_some() || Claim::is_in(&command.verb) {
        return false;
    }
    let (hash, key_hash) = (command.key.hash, command.key.whole_hash());
    if !turn.cluster.takes_plain(key_hash, command, framing.words) {
        return false;
    }
    let (core, bucket) = (turn.routes.core_of(hash), turn.bucket_of(hash));
    let Cluster { cache, view, .. } = &mut *turn.cluster;
    if core == turn.core && cache.recall(&view.ring, bucket).first().copied() == view.me_index {
        return fast_path::write(turn, origin, passage, command, framing);
    }
    if matches!(origin, Origin::Peer(_)) || passage.hops > 0 {
        return false;
    }
    match direct_anywhere(turn, hash, 0, command.verb.effect() == Effect::Pure) {
        Direction::Node(link) => forward::send_plain(turn, origin, command, framing, link),
        Direction::Me if core != turn.core => {
            let request = PlainRequest { origin, key_hash, started_at: turn.at, stage: Stage::Moved { core } };
            let id = turn.cluster.operations.insert_plain(request, command, framing).attempt.id;
            turn.cluster.outbox.put_moved(core, id);
            true
        }
        _ => false,
    }
}

/// Whether `advance` would execute a new request without waiting or reading peers: the usual write in a stable ring.
#[inline]
fn may_run_at_once(turn: &mut Turn<'_>, id: OperationId, command: &Command<'_>) -> bool {
    let cluster = &*turn.cluster;
    let is_simple = !matches!(command.verb, Verb::Call(call) if call.has_more_keys) && !Claim::is_in(&command.verb);
    cluster.is_calm()
        && is_simple
        && turn.routes.core_of(command.key.hash) == turn.core
        && cluster.operations.is_alone(id)
        && command.key.encoding == Encoding::Plain
        && match command.verb.needs_present() {
            true => reads::is_known(turn, &command.key),
            false => reads::is_current(turn, command.key.hash),
        }
        && !false_misses::are_away(turn, command)
        && majority::is_certain(turn)
        && !long_commands::must_wait(turn, command)
}

/// Runs the steps of `advance` for a request that passed `may_run_at_once`, without decoding its command for each step.
fn run_at_once(turn: &mut Turn<'_>, id: OperationId, execute: &frame::Execute<'_>) {
    turn.cluster.active_now(turn.at);
    let known_until = turn.cluster.leases.all_until();
    let Some(op) = turn.op(id) else { return };
    (op.scope, op.known_until) = (ReadScope::All, known_until);
    match execute_by_rank(turn, id, execute) {
        Outcome::Copy => {
            invalidation::collect(turn, Some(id));
            turn.cluster.operations.enter(id, OpState::Writing { waiting: 0 });
            replication::copy_command(turn, id, &execute.command);
        }
        outcome => go_on(turn, id, outcome),
    }
}

#[inline(always)]
fn has_claim(turn: &Turn<'_>, origin: Origin, command: &Command<'_>, words: &[u8]) -> bool {
    Claim::is_in(&command.verb) && locks::is_heeded(turn, origin, words)
}

/// Puts a request into its chain, where it waits for `try_again`.
#[inline(always)]
pub(super) fn insert(
    turn: &mut Turn<'_>,
    origin: Origin,
    passage: Passage,
    command: &Command<'_>,
    framing: Head,
    words: &[u8],
) -> OperationId {
    let has_claim = has_claim(turn, origin, command, words);
    let mut stored = turn.cluster.operations.spare();
    stored.keep(command, framing, words);
    let (hash, key_hash) = (command.key.hash, command.key.whole_hash());
    // A client's MSET proposal may be repeated after a lost link, like its set.
    let is_proposal = has_claim && passage.hops == 0 && matches!(Claim::from_words(words), Some((_, Claim::Propose)));
    let effect = if is_proposal { Effect::Write } else { command.verb.effect() };
    let is_first = has_claim && locks::goes_first(turn, key_hash, words);
    let new = NewOperation { origin, passage, hash, key_hash, stored, effect, has_claim, is_first };
    turn.cluster.operations.insert(new, turn.at)
}

/// Resumes the requests that an event has woken. Must be the last step in the handling of every event.
#[inline]
pub(super) fn advance_woken(turn: &mut Turn<'_>) {
    loop {
        while let Some(hash) = turn.cluster.operations.next_woken() {
            advance_chain(turn, hash);
        }
        if turn.cluster.groups.is_empty() || !same_tag::advance(turn) {
            return;
        }
    }
}

/// Resumes the waiting requests of a key, in order. A request that ends out of order wakes the chain again.
fn advance_chain(turn: &mut Turn<'_>, hash: u64) {
    let mut next = turn.cluster.operations.next_idle(hash, None);
    while let Some(id) = next.filter(|&id| turn.op(id).is_some()) {
        next = turn.cluster.operations.next_idle(hash, Some(id));
        // A request that is retried at the next tick keeps its place until then.
        if !turn.cluster.operations.asks_later(id) {
            try_again(turn, id);
        }
        // A request that is to be executed here and still waits blocks all later ones.
        if turn.op(id).is_some_and(|op| op.state() == OpState::Queued) {
            break;
        }
    }
}

/// Resumes a waiting request.
pub(super) fn try_again(turn: &mut Turn<'_>, id: OperationId) {
    match turn.op(id).map(|op| op.state()) {
        Some(OpState::Waiting) => advance(turn, id),
        Some(OpState::Stalled) => {
            turn.cluster.operations.enter(id, OpState::Waiting);
            advance(turn, id);
        }
        Some(OpState::Queued) if turn.op(id).is_some_and(|op| op.scope == ReadScope::All) => run_in_turn(turn, id),
        // Route it again, perhaps to another node, unless later requests exist: they must not overtake it.
        Some(OpState::Queued) if turn.cluster.operations.is_last(id) => {
            turn.cluster.operations.enter(id, OpState::Waiting);
            advance(turn, id);
        }
        Some(OpState::Queued) => coordinate_or_yield(turn, id),
        Some(OpState::Refetching { node }) => replication::refetch(turn, id, node),
        Some(OpState::Writing { .. }) => replication::copy_again(turn, id),
        _ => {}
    }
}

/// Routes a request from the beginning, unless it must wait for an earlier one.
fn advance(turn: &mut Turn<'_>, id: OperationId) {
    let ahead = match turn.is_planted(Mistake::OrderIgnored) {
        true => Ahead::Nobody,
        false => turn.cluster.operations.ahead(id),
    };
    let at = turn.at;
    let Some(op) = turn.op(id) else { return };
    if at < op.not_before {
        return turn.cluster.operations.park(id);
    }
    let (hash, hops, is_shareable) = (op.hash, op.hops, cross_core::is_shareable(op));
    if let (Origin::Peer(from), false, follows, key_hash) = (op.origin, op.may_be_executed, op.follows, op.key_hash) {
        // The request was being forwarded when the one before it was rejected.
        let is_refused = follows && reject::follows_refused(turn, from, follows, key_hash);
        // The sender has it executed elsewhere.
        if is_refused || turn.cluster.drain != Drain::No {
            return reject::give_back(turn, id);
        }
    }
    let core = turn.routes.core_of(hash);
    match ahead {
        // In both cases the earlier request wakes this one.
        Ahead::Waits => {}
        Ahead::Stalled => turn.cluster.operations.stall(id, None),
        // Its next hop is its last, and would execute it concurrently with the key's new coordinator.
        Ahead::Link(link) if hops + 1 == HOPS_MAX && !leads_over(turn, hash, link) => {}
        Ahead::Link(link) if core != turn.core && !cross_core::may_follow(turn, hash, is_shareable, link) => {}
        Ahead::Link(link) => forward::send(turn, id, link),
        Ahead::Core(_) if cross_core::needs_direct_links(turn) => {}
        Ahead::Core(core) => move_to(turn, id, core),
        Ahead::Here => {
            if core == turn.core && matches!(direct(turn, hash, hops), Direction::Me) {
                coordinate(turn, id);
            }
        }
        Ahead::Nobody => match direct_anywhere(turn, hash, hops, is_shareable) {
            Direction::Later => turn.cluster.operations.park(id),
            Direction::Node(link) => forward::send(turn, id, link),
            Direction::Me if core == turn.core => coordinate(turn, id),
            Direction::Me => move_to(turn, id, core),
            Direction::Nobody => pins::fail(turn, id),
        },
    }
}

/// Whether a link still leads to the coordinator of a key.
#[cold]
fn leads_over(turn: &mut Turn<'_>, hash: u64, link: LinkId) -> bool {
    matches!(direct(turn, hash, 0), Direction::Node(next) if next == link)
}

#[inline(always)]
fn first_owner(turn: &mut Turn<'_>, hash: u64) -> Option<PeerId> {
    let bucket = turn.bucket_of(hash);
    let Cluster { cache, view, .. } = &mut *turn.cluster;
    cache.recall(&view.ring, bucket).first().map(|&index| view.peer(index))
}

#[inline(always)]
fn direct(turn: &mut Turn<'_>, hash: u64, hops: u8) -> Direction {
    let first = first_owner(turn, hash);
    direct_to(turn, hash, first, hops)
}

/// As `direct`, for a key whose first owner is known.
#[inline(always)]
fn direct_to(turn: &mut Turn<'_>, hash: u64, first: Option<PeerId>, hops: u8) -> Direction {
    if hops >= HOPS_MAX && turn.cluster.view.me_index.is_some() && !pins::forwards_anyway(turn, hash) {
        return Direction::Me;
    }
    // Most of the time the first owner is another node, and reachable. That holds also for a key that others keep for this node:
    // the first owner gets no lease before it knows of a newer version.
    if let Some(first) = first.filter(|&first| first != turn.me())
        && let Reach::There(link) = turn.reach(first, hash)
    {
        return Direction::Node(link);
    }
    direct_by_ranking(turn, hash)
}

/// Finds the node that handles a request next, also on a core that does not have the key. `Me` then means the key's core.
#[inline(always)]
fn direct_anywhere(turn: &mut Turn<'_>, hash: u64, hops: u8, is_shareable: bool) -> Direction {
    let first = first_owner(turn, hash);
    direct_anywhere_to(turn, hash, first, hops, is_shareable)
}

/// As `direct_anywhere`, for a key whose first owner is known.
#[inline(always)]
fn direct_anywhere_to(turn: &mut Turn<'_>, hash: u64, first: Option<PeerId>, hops: u8, is_shareable: bool) -> Direction {
    if turn.routes.core_of(hash) == turn.core {
        return direct_to(turn, hash, first, hops);
    }
    let bucket = turn.bucket_of(hash);
    // The key's core is best informed to route a peer's read. Also, an earlier request of the same connection may still be in
    // progress on that core, and this request must follow it.
    if hops > 0 || turn.cluster.progress.was_first(bucket) {
        return Direction::Me;
    }
    match first.map_or(Way::Direct, |first| cross_core::choose(turn, hash, is_shareable, first)) {
        Way::Direct => direct_to(turn, hash, first, 0),
        Way::Shared(link) => Direction::Node(link),
        Way::Hop => Direction::Me,
    }
}

/// Finds the coordinator by walking the ranking. Needed when the first owner is this node, or is unreachable.
pub(super) fn direct_by_ranking(turn: &mut Turn<'_>, hash: u64) -> Direction {
    let (bucket, buckets, at) = (turn.bucket_of(hash), turn.buckets(), turn.at);
    let awaits_leases = !turn.is_planted(Mistake::LeaseNotAwaited);
    let Cluster { cache, view, links, leases, drain, .. } = &mut *turn.cluster;
    // A node that holds a lease may still answer on its own, even if it has left the ring.
    let mut waits_until = leases.removed_until();
    for node in view.cached_ranking(cache, bucket) {
        match drain {
            Drain::Finishing if node == view.me => return Direction::Later,
            Drain::Finished | Drain::Outside if node == view.me => continue,
            _ => {}
        }
        if node == view.me {
            let here = turn.routes.core_of(hash) == turn.core;
            let waits = at < waits_until && awaits_leases;
            return if waits && here { Direction::Later } else { Direction::Me };
        }
        match links.reach(node, hash, buckets, at) {
            Reach::There(link) => return Direction::Node(link),
            Reach::Unknown => return Direction::Later,
            Reach::Away => waits_until = waits_until.max(leases.granted_until(node)),
        }
    }
    if pins::is_outside(turn, hash) || turn.cluster.drain == Drain::Outside {
        return Direction::Nobody;
    }
    // A proxy node waits until a node that serves keys is back.
    if turn.cluster.view.me_index.is_some() { Direction::Me } else { Direction::Later }
}

/// Hands a request to this node's core for its key. The reply returns here, and later requests wait for it.
fn move_to(turn: &mut Turn<'_>, id: OperationId, core: ShardId) {
    turn.cluster.operations.enter(id, OpState::Moved { core });
    turn.cluster.outbox.put_moved(core, id);
}

/// Coordinates a request on this core: reads peers if necessary, then executes it.
fn coordinate(turn: &mut Turn<'_>, id: OperationId) {
    turn.cluster.active_now(turn.at);
    let Some(op) = turn.op(id) else { return };
    let hash = op.hash;
    if reads::may_be_coordinated_elsewhere(turn, hash) {
        return try_at_next_tick(turn, id);
    }
    // An MSET proposal concerns no item, so no peer is read for it.
    let is_proposal = matches!(locks::claim_of(turn, id), Some((_, Claim::Propose)));
    let Some(op) = turn.op(id) else { return };
    if is_proposal {
        op.scope = ReadScope::All;
    }
    if op.scope == ReadScope::All || read_others(turn, id) {
        run_in_turn(turn, id);
    }
}

/// Continues a request that must read its peers once more. If its key has another coordinator by now, routes it again.
///
/// An owner that has returned executes writes as soon as it has read the stand-in's replica. A write that the stand-in executed
/// after that would build on the same version, and one of the two would be lost.
fn coordinate_or_yield(turn: &mut Turn<'_>, id: OperationId) {
    let Some(&mut Operation { hash, hops, .. }) = turn.op(id) else { return };
    if matches!(direct(turn, hash, hops), Direction::Me) || planted!(turn.cluster.options, StandInFinishes) {
        coordinate(turn, id);
    } else if turn.cluster.operations.withdraw_from(id) {
        // The later requests on its key were withdrawn with it, so they cannot overtake it.
        advance(turn, id);
    } else {
        // A later request has been executed here, and must end first.
        try_at_next_tick(turn, id);
    }
}

/// Fetches the key from the peers that may have a newer version, or an item that is absent here. True if there are none.
fn read_others(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let needs_none = with_command(turn, id, |turn, execute| {
        let links = reads::choose_peers(turn, id, &execute.command)?;
        if !links.is_empty() {
            let waiting = links.len() as u32;
            turn.cluster.operations.enter(id, OpState::Reading { waiting });
            let attempt = turn.cluster.operations.attempt(id);
            for &(node, link) in &links {
                fetch::fetch(turn, link, &execute.command, Purpose::Read(attempt, node));
            }
            if let more @ 1.. = conflicts::commands::fetch_losers(turn, attempt, &execute.command, &links) {
                turn.cluster.operations.set(id, OpState::Reading { waiting: waiting + more });
            }
        }
        Some(links.is_empty())
    });
    if let Some(None) = needs_none {
        try_at_next_tick(turn, id);
    }
    matches!(needs_none, None | Some(Some(true)))
}

/// Handles a peer's response to the fetch that precedes a command's execution.
pub(super) fn on_found(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId, frame: &Frame<'_>) -> Result<(), FrameError> {
    let is_authoritative = FoundFlags::AUTHORITATIVE.is_in(&frame.head) && turn.shares_view(&frame.head);
    let found = fetch::take_over(turn, node, frame)?;
    let may_have_left = turn.cluster.progress.may_have_left(&turn.cluster.view, turn.at);
    let Some(op) = turn.cluster.operations.at(attempt) else { return Ok(()) };
    match found {
        _ if may_have_left => op.scope = ReadScope::Nobody,
        Fetched::Here(version) => {
            let found = &mut op.write_state().found;
            found.push((node, version));
            found.truncate(READ_PEERS_MAX);
        }
        Fetched::Busy => op.scope = ReadScope::Nobody,
    }
    if is_authoritative && op.scope == ReadScope::One {
        op.scope = ReadScope::All;
    }
    read_less(turn, attempt);
    Ok(())
}

/// Handles a fetch that was lost with its link. If the peer may still be reachable, all peers are read again.
pub(super) fn on_read_lost(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId) {
    let buckets = turn.buckets();
    let Some(op) = turn.cluster.operations.at(attempt) else { return };
    let link = turn.cluster.links.link_of(node, op.hash, buckets);
    if !turn.cluster.links.is_given_up(link) {
        op.scope = ReadScope::Nobody;
    }
    read_less(turn, attempt);
}

/// Counts one fetch as answered or lost.
fn read_less(turn: &mut Turn<'_>, attempt: Attempt) {
    let Some(OpState::Reading { waiting }) = turn.cluster.operations.at(attempt).map(|op| op.state()) else { return };
    turn.cluster.operations.set(attempt.id, OpState::Reading { waiting: waiting - 1 });
    if waiting == 1 {
        read_answered(turn, attempt.id);
    }
}

/// Retries a request at the next tick. It keeps its place in its chain.
fn try_at_next_tick(turn: &mut Turn<'_>, id: OperationId) {
    turn.cluster.operations.enter(id, OpState::Queued);
    turn.cluster.operations.park(id);
}

/// Retries a `Busy` request at the next tick, or as soon as the flash tier has made progress.
fn try_when_ready(turn: &mut Turn<'_>, id: OperationId) {
    try_at_next_tick(turn, id);
    if turn.engine.has_flash() {
        flash::commands::wait(turn, id);
    }
}

/// Continues a request after all its fetches were answered or lost.
fn read_answered(turn: &mut Turn<'_>, id: OperationId) {
    match turn.op(id).map(|op| op.scope) {
        Some(ReadScope::All) => run_in_turn(turn, id),
        Some(ReadScope::One) => coordinate_or_yield(turn, id),
        Some(ReadScope::Nobody) => {
            // There was no memory for a peer's newer version: fetch it again later.
            try_at_next_tick(turn, id);
        }
        None => {}
    }
}

/// Executes a command, or queues it until the earlier commands on its key have been executed.
fn run_in_turn(turn: &mut Turn<'_>, id: OperationId) {
    if turn.cluster.operations.may_execute(id) || turn.is_planted(Mistake::OrderIgnored) {
        return run(turn, id);
    }
    turn.cluster.operations.enter(id, OpState::Queued);
}

/// Executes the command on the local replica.
fn run(turn: &mut Turn<'_>, id: OperationId) {
    let at = turn.at;
    let Some(op) = turn.op(id) else { return };
    if op.effect != Effect::Pure && at >= op.deadline {
        return reject::give_back(turn, id);
    }
    let (hash, known_until, has_claim, is_read) = (op.hash, op.known_until, op.has_claim, op.effect.is_read());
    let has_lapsed = at >= known_until || majority::is_certain_before_votes(turn, hash);
    if long_commands::defer(turn, id) || (!turn.cluster.holds.is_empty() && waits_for_hold(turn, id)) {
        return try_at_next_tick(turn, id);
    }
    // Without this check, every request that has waited behind a lock would take a tick.
    let is_still_known =
        |turn: &mut Turn<'_>, execute: &frame::Execute<'_>| with_plain_key(&execute.command, |key| reads::is_known(turn, key));
    if has_lapsed && with_command(turn, id, is_still_known) != Some(true) {
        // This process may have been paused since.
        return begin_again(turn, id);
    }
    // A write must be replicated, so it waits while too many bytes are in flight.
    if !is_read && turn.cluster.requests.is_full() {
        return try_at_next_tick(turn, id);
    }
    if false_misses::are_away_for(turn, id) {
        return pins::fail(turn, id);
    }
    if turn.engine.has_precious() && !has_majority(turn, id) {
        return;
    }
    match records::obstacle(turn, id) {
        Some(Obstacle::Hold) => return try_at_next_tick(turn, id),
        Some(Obstacle::Refusal(error)) => return reply::fail(turn, id, error),
        None => {}
    }
    if has_claim {
        return run_claim(turn, id);
    }
    let outcome = with_command(turn, id, |turn, execute| match may_repeat(turn, id, &execute.command) {
        Some(true) => execute_by_rank(turn, id, execute),
        Some(false) => Outcome::Overtaken,
        None => Outcome::Busy,
    });
    go_on(turn, id, outcome.unwrap_or(Outcome::Done));
}

/// Has a request routed again at the next tick, and its peers read again.
fn begin_again(turn: &mut Turn<'_>, id: OperationId) {
    let Some(op) = turn.op(id) else { return };
    (op.scope, op.known_until) = (ReadScope::Nobody, Monotonic::NEVER);
    let (hash, key_hash) = (op.hash, op.key_hash);
    try_at_next_tick(turn, id);
    if majority::is_rejected(turn, hash) {
        release_senders(turn, key_hash);
    }
}

/// Returns the requests of other nodes that have waited long for a key whose coordinator is disputed. They may find another by now.
fn release_senders(turn: &mut Turn<'_>, key_hash: u64) {
    turn.cluster.operations.idle(key_hash).into_iter().for_each(|id| reject::give_back_if_old(turn, id));
}

/// Whether the rules for kept keys let a request be executed now. If not, it waits, goes elsewhere or fails.
fn has_majority(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let Some(&mut Operation { hash, key_hash, hops, .. }) = turn.op(id) else { return false };
    if (majority::is_certain(turn) && first_owner(turn, hash) == Some(turn.me())) || !false_misses::needs_majority(turn, id) {
        return true;
    }
    match majority::judge(turn, hash) {
        majority::Verdict::Execute => return true,
        majority::Verdict::Wait => {
            turn.cluster.active_now(turn.at);
            try_at_next_tick(turn, id);
            release_senders(turn, key_hash);
        }
        majority::Verdict::Reroute if hops >= HOPS_MAX => reject::give_back(turn, id),
        majority::Verdict::Reroute => begin_again(turn, id),
        majority::Verdict::Refuse => pins::fail(turn, id),
    }
    false
}

/// Executes a command that may be a set of an MSET.
fn execute_by_rank(turn: &mut Turn<'_>, id: OperationId, execute: &frame::Execute<'_>) -> Outcome {
    let Some(set) = RankedSet::of(execute) else { return execute_command(turn, id, execute) };
    let outcome = match mset_ranks::is_outranked(turn, set) {
        // The reply promises that the older value is gone, which holds once the outranking write is replicated.
        true if turn.cluster.operations.has_writing(set.key_hash) => return Outcome::AfterCopies,
        true => {
            reply::put_reply(turn, id, execute, &Reply::Ok);
            Outcome::Done
        }
        false => execute_command(turn, id, execute),
    };
    match outcome {
        Outcome::Busy => {}
        Outcome::Copy => mset_ranks::on_written(turn, set),
        _ => mset_ranks::on_unwritten(turn, set),
    }
    outcome
}

/// Whether another holder has locked the request's key. Releases the lock if the holder's requests now go to another node.
fn waits_for_hold(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let Some((hold, op)) = locks::in_the_way(turn, id).zip(turn.op(id)) else { return false };
    let (hash, key_hash) = (op.hash, op.key_hash);
    let has_moved = turn.cluster.drain != Drain::No || matches!(direct(turn, hash, 0), Direction::Node(_));
    if has_moved {
        locks::release(turn, key_hash, hold.token);
    }
    !has_moved
}

/// Executes a lock holder's request, if the condition of its lock request (`Claim`) holds.
#[cold]
fn run_claim(turn: &mut Turn<'_>, id: OperationId) {
    let execute = |turn: &mut Turn<'_>| with_command(turn, id, |turn, execute| execute_command(turn, id, execute));
    match locks::claim_of(turn, id).filter(|_| !locks::is_late_pop(turn, id)) {
        None => locks::answer_lost(turn, id),
        Some((token, Claim::Propose)) => mset_ranks::answer(turn, id, token),
        Some((token, claim @ (Claim::Group | Claim::HeldGroup | Claim::OpenGroup))) => {
            let members = match claim {
                Claim::OpenGroup => same_tag::admit_open(turn, id, token, reads::are_all_known),
                _ => same_tag::admit(turn, id, (token, claim), reads::is_member_known),
            };
            let Some(members) = members else { return locks::answer_lost(turn, id) };
            turn.engine.note_changes_of_all_keys();
            turn.engine.begin_touches();
            match (execute(turn), turn.engine.take_touches()) {
                (Some(Outcome::Busy), _) => try_when_ready(turn, id),
                (_, touches) => {
                    let members = same_tag::with_touched(turn, members, touches);
                    same_tag::copy(turn, id, token, &members);
                }
            }
            turn.engine.note_changes_of_last_key();
        }
        Some(claim) => {
            let time = locks::time_for(turn, id, claim);
            let now = std::mem::replace(&mut turn.now, time);
            let outcome = locks::admit(turn, id, claim).map(|version| {
                let outcome = execute(turn).unwrap_or(Outcome::Done);
                if !matches!(outcome, Outcome::Busy) {
                    locks::on_executed(turn, id, claim, version);
                }
                outcome
            });
            turn.now = now;
            outcome.into_iter().for_each(|outcome| go_on(turn, id, outcome));
        }
    }
}

/// Continues a request according to the outcome of its execution.
#[inline]
fn go_on(turn: &mut Turn<'_>, id: OperationId, outcome: Outcome) {
    invalidation::collect(turn, Some(id));
    match outcome {
        Outcome::Busy => try_when_ready(turn, id),
        Outcome::Done => reply::finish_unchanged(turn, id),
        Outcome::Loading => {}
        Outcome::AfterCopies => turn.cluster.operations.enter(id, OpState::Queued),
        Outcome::Resolved => conflicts::commands::copy_resolution(turn, id),
        Outcome::Overtaken => reply::fail(turn, id, Error::Interrupted),
        Outcome::Copy => {
            turn.cluster.operations.enter(id, OpState::Writing { waiting: 0 });
            replication::copy(turn, id);
        }
    }
}

/// Whether a command may be executed again after an unreachable node may have executed it. It may not if others have written its
/// key since: the older command would overwrite their write. `None` until a cold value is read.
fn may_repeat(turn: &mut Turn<'_>, id: OperationId, command: &Command<'_>) -> Option<bool> {
    let Some(since) = turn.op(id).map(|op| op.repeated_since).filter(|since| since.is_some()) else { return Some(true) };
    if turn.is_planted(Mistake::RepeatedBlindly) {
        return Some(true);
    }
    with_plain_key(command, |plain| match (turn.engine.header_of(plain, turn.now), command.verb) {
        (None, _) => Some(turn.engine.record_deleted_at(plain) <= since),
        (Some(replica), _) if replica.version <= since => Some(true),
        // A tombstone may be that of another client, which has deleted the value of this request or of a later one.
        (Some(replica), Verb::Store(_)) if !replica.tombstone => {
            match turn.engine.fetch_replica(plain, Urgency::Client, turn.now) {
                Fetch::Ready => {
                    turn.engine.header_of(plain, turn.now).map(|here| here.value.to_vec() == command.value.to_vec())
                }
                Fetch::Waiting => None,
                Fetch::Evicted | Fetch::Unreadable => Some(false),
            }
        }
        (Some(_), _) => Some(false),
    })
}

/// The outcome of a command that must not reach the engine now: it waits for a cold value, an upstream or a job, or has failed.
#[inline]
fn admit(turn: &mut Turn<'_>, id: OperationId, execute: &frame::Execute<'_>, framing: &Framing<'_>) -> Option<Outcome> {
    let command = &execute.command;
    if turn.engine.has_stubs() {
        match flash::commands::admit(turn, id, execute) {
            Verdict::Execute => {}
            Verdict::Later(_) if !turn.cluster.operations.get(id).is_some_and(|op| has_timed_out(op, turn.engine, turn.at)) => {
                return Some(Outcome::Busy);
            }
            Verdict::Later(error) | Verdict::Fail(error) => {
                reply::put_reply(turn, id, execute, &Reply::Error(error));
                return Some(Outcome::Done);
            }
        }
    }
    if turn.engine.has_upstreams() {
        match loads::admit(turn, id, command, framing) {
            loads::Verdict::Execute => {}
            loads::Verdict::Later => return Some(Outcome::Busy),
            loads::Verdict::Waits => return Some(Outcome::Loading),
            loads::Verdict::Done => return Some(Outcome::Done),
            loads::Verdict::Stored(version) => return Some(begin_copies(turn, id, version)),
        }
    }
    // The requests of a key share one chain, so no two of them check this at once.
    (turn.engine.is_job_apart(command) && turn.engine.waits_for_job(command, 0)).then_some(Outcome::Busy)
}

fn execute_command(turn: &mut Turn<'_>, id: OperationId, execute: &frame::Execute<'_>) -> Outcome {
    let Some(framing) = Head::from_bytes(&execute.framing) else { return Outcome::Done };
    let framing = Framing { head: framing, words: execute.words };
    let command = &execute.command;
    if let Some(outcome) = admit(turn, id, execute, &framing) {
        return outcome;
    }
    let base = conflicts::may_stand_in(turn).then(|| with_plain_key(command, |key| conflicts::base_of(turn, key)));
    turn.engine.poll_change();
    turn.engine.forget_changes();
    let before = turn.engine.glance_for(turn.observer, command, turn.now);
    turn.engine.open_receipt();
    let mut reply = match locks::refusal_of_log(turn, execute) {
        Some(refusal) => refusal,
        None => turn.engine.execute(command, turn.now),
    };
    let Some(op) = turn.cluster.operations.get(id) else { return Outcome::Done };
    if let Reply::Busy = reply {
        if !has_timed_out(op, turn.engine, turn.at) && !has_outwaited_log(op, turn.engine, turn.at) {
            turn.engine.close_receipt();
            return Outcome::Busy;
        }
        reply = Reply::Error(turn.engine.timeout_error());
    }
    let absent = matches!((&command.verb, &reply), (Verb::Delete(delete), Reply::NotFound) if !delete.invalidate);
    if matches!((&command.verb, &reply), (Verb::Delete(_), Reply::NotFound)) && op.repeated_since.is_some() {
        // The key may be absent because this delete was executed before.
        reply = Reply::Error(Error::Interrupted);
    }
    let Some(op) = turn.cluster.operations.get_for_write(id) else { return Outcome::Done };
    let write = op.write_state();
    write.reply.clear();
    protocol::encode(&framing, command.key.bytes, &reply, &mut write.reply);
    turn.counters.record(&command.verb, &reply);
    if turn.observer.is_on() {
        let client = Client { descriptor: op.origin.descriptor(), meta: framing.head.is_meta() };
        turn.observer.record(command, client, before, &reply, turn.now);
    }
    replies::note(turn, id, command, &framing);
    let version = match turn.engine.poll_change() {
        Some(version) => Some(version),
        // An unreachable node, an owner or its stand-in, may have the item to delete.
        None if absent && !turn.cluster.leases.all_peers_up(turn.at) => {
            let version = turn.engine.new_version(turn.now);
            with_plain_key(command, |key| turn.engine.delete_as_of(key, version, turn.now));
            Some(version)
        }
        None => None,
    };
    let Some(version) = version else {
        reads::repair(turn, id, command);
        return Outcome::Done;
    };
    turn.cluster.operations.note_repeated(id, version);
    if let Some(base) = base.flatten() {
        with_plain_key(command, |key| conflicts::on_written(turn, key, base));
    }
    if conflicts::commands::reaches_losers(turn, command) { Outcome::Resolved } else { begin_copies(turn, id, version) }
}

/// Prepares the replication of the version that a request has written.
#[inline(always)]
fn begin_copies(turn: &mut Turn<'_>, id: OperationId, version: Version) -> Outcome {
    let (was_current, at) = (turn.cluster.leases.has_all(turn.at), turn.at);
    let Some(op) = turn.op(id) else { return Outcome::Done };
    let write = op.write_state();
    (write.version, write.was_current, write.executed_at) = (version, was_current, at);
    (write.may_be_seen, write.has_met_full, write.conflict) = (false, false, None);
    write.placed.clear();
    write.failed.clear();
    write.missing.clear();
    write.found.clear();
    Outcome::Copy
}

/// Most hops of a command before it is executed: the first receiver executes or forwards it, the second executes it.
pub(super) const HOPS_MAX: u8 = 2;
