//! The coordinator's side of near caches: sends invalidations to subscribers, and delays replies until they are acknowledged.
//!
//! The code calls a subscriber a *reader*, and an invalidation a *forget*.
//!
//! ```text
//!   subscriber:   OPEN    WATCH k    POLL ........................ drops k,  POLL ......
//!   coordinator:  lease   noted      held open    SET k: executed  -> invalidate k + lease  -> acknowledged: SET is answered
//!                                                                  no poll comes: SET is answered when the earlier lease has ended
//! ```
//!
//! The subscriber polls and the coordinator responds, because owners have no links to proxy nodes. A lease comes with all
//! invalidations so far, counts from the subscriber's request, and ends no later than the leases that this core holds (`leases`).
//! So no node stands in for this core while a subscriber trusts it. Only the first owner of a key accepts subscribers.
//!
//! Every reply about a routing hash waits for that hash's invalidations, including the responses to reads and replicas. Otherwise
//! a second write, or one that another node coordinates, would be acknowledged while a subscriber still has the value that the
//! first write replaced. A flush, a new view and a stop end all sessions, and all replies wait for that.
//!
//! Lives here: sessions, and the replies that wait. Not here: the keys that have subscribers (`engine::notify::near_cache`), the
//! subscriber's side (`subscriber`), the wire format (`peer::near_cache`).
//! After Gray and Cheriton, *Leases* (SOSP'89), with the volume leases of Yin et al. (1999) and the KeepAlive of Chubby
//! (OSDI'06).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::buffer::Buffer;
use crate::cluster::links::LinkState;
use crate::cluster::mistakes::planted;
use crate::cluster::state::operations::OperationId;
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Origin, PeerRequest, Turn, blocking, heartbeat};
use crate::command::{Command, Effect, Value};
use crate::engine::notify::near_cache::{Change, OWN_READER, OWN_SUBSCRIBER, ReaderId};
use crate::key::Key;
use crate::limits;
use crate::peer::frame::{self, Frame, FrameError, Horizon, Kind, PutsFlags};
use crate::peer::near_cache::{self as wire, Forget, Step};
use crate::time::Monotonic;

/// The subscribers of one core.
#[derive(Default)]
pub(in crate::cluster) struct Readers {
    /// There are subscribers or waits. Without any, a request pays only for the test of this flag.
    is_on: bool,
    sessions: BTreeMap<ReaderId, Session>,
    /// Session ids, by connection and generation.
    ids: BTreeMap<(u32, u32), ReaderId>,
    last_id: ReaderId,
    /// The time since which this core announces to the other owners that it has sessions.
    announced_at: Monotonic,
    waits: Waits,
    /// Waits that end only by timeout.
    timed: Vec<Wait>,
    /// The number of the last wait of the sessions that the present view has ended.
    unsettled_through: u64,
    viewed_at: Option<Monotonic>,
    /// The other owners that have subscribers, each with the time at which that information expires.
    others: BTreeMap<PeerId, Monotonic>,
    /// The time until which the subscribers of a lost owner may trust it.
    orphaned_until: Monotonic,
}

impl Readers {
    /// Whether this core must tell the other owners that it has subscribers.
    pub(in crate::cluster) fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    #[inline]
    pub(in crate::cluster) fn is_on(&self) -> bool {
        self.is_on
    }

    pub(super) fn turn_on(&mut self) {
        self.is_on = true;
    }
}

/// The session of one core of another node, over one connection.
struct Session {
    /// The subscriber's number for the session.
    serial: u64,
    connection: (u32, u32),
    /// The end of the last lease.
    leased_until: Monotonic,
    /// The end of the session: that of the last lease or, before the first lease, the subscriber's timeout.
    ends_at: Monotonic,
    /// The session gets no more leases, and the subscriber must acknowledge its end.
    is_ending: bool,
    /// The poll that is held open, and when it arrived.
    poll: Option<(PeerRequest, Monotonic)>,
    /// Unsent invalidations, with the numbers of their waits.
    unsent: VecDeque<(u64, Forget)>,
    sent_through: u64,
    waits: VecDeque<Wait>,
}

/// The replies that a wait holds back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// Replies about any key.
    All,
    /// Replies about one routing hash.
    Hash(u64),
    /// The response to a batch of replicas. No wait has this scope; the waits of all hashes hold it back.
    AnyKey,
    /// Responses that would let a restarted node answer on its own.
    Node(PeerId),
}

#[derive(Clone, Copy)]
struct Wait {
    scope: Scope,
    number: u64,
    until: Monotonic,
}

/// The open waits, and the replies that they hold back.
#[derive(Default)]
struct Waits {
    open: BTreeSet<(Scope, u64)>,
    last_number: u64,
    /// Oldest first. Each reply waits only for waits that began before it, so a hot key starves no reply.
    held: Vec<Held>,
}

struct Held {
    scope: Scope,
    through: u64,
    origin: Origin,
    is_frame: bool,
    bytes: Buffer,
}

impl Waits {
    fn begin(&mut self, scope: Scope, until: Monotonic) -> Wait {
        self.last_number += 1;
        self.open.insert((scope, self.last_number));
        Wait { scope, number: self.last_number, until }
    }

    fn end(&mut self, wait: Wait) {
        self.open.remove(&(wait.scope, wait.number));
    }

    fn blocks(&self, scope: Scope) -> bool {
        is_blocked(&self.open, scope, self.last_number)
    }

    /// Whether a wait holds back the response about one of the keys of a `Puts`.
    fn blocks_a_copy(&self, frame: &Frame<'_>, horizon: Horizon) -> bool {
        let Ok(mut list) = frame.list() else { return false };
        let mut copies = std::iter::from_fn(|| frame::read_copy(&mut list, horizon).ok()?);
        !self.open.is_empty() && copies.any(|(put, _)| self.blocks(Scope::Hash(put.replica.key.hash)))
    }

    fn hold(&mut self, scope: Scope, origin: Origin, is_frame: bool, bytes: Buffer) {
        self.held.push(Held { scope, through: self.last_number, origin, is_frame, bytes });
    }
}

/// Whether a wait with a number up to `through` holds back the replies of a scope.
fn is_blocked(open: &BTreeSet<(Scope, u64)>, scope: Scope, through: u64) -> bool {
    let has = |scope| open.range((scope, 0)..=(scope, through)).next().is_some();
    match scope {
        Scope::Hash(_) => has(scope) || has(Scope::All),
        Scope::AnyKey => open.range(..(Scope::AnyKey, 0)).any(|&(_, number)| number <= through),
        Scope::All | Scope::Node(_) => has(scope),
    }
}

/// Sends the replies whose waits have ended.
fn release(turn: &mut Turn<'_>) {
    let Cluster { readers, outbox, .. } = &mut *turn.cluster;
    let Waits { open, held, .. } = &mut readers.waits;
    for Held { origin, is_frame, mut bytes, .. } in held.extract_if(.., |held| !is_blocked(open, held.scope, held.through)) {
        match origin {
            Origin::Peer(request) if is_frame => outbox.put_frame(request, bytes),
            _ => outbox.put(origin, &mut bytes),
        }
    }
}

/// Whether a command must become a request of the cluster, because its reply may have to wait.
#[inline]
pub(in crate::cluster) fn may_hold(turn: &mut Turn<'_>, command: &Command<'_>) -> bool {
    #[cold]
    fn look(turn: &mut Turn<'_>, command: &Command<'_>) -> bool {
        collect(turn, None);
        let hash = command.key.hash;
        turn.cluster.readers.waits.blocks(Scope::Hash(hash))
            || (command.verb.effect() != Effect::Pure && turn.engine.has_readers(hash))
    }
    turn.cluster.readers.is_on && look(turn, command)
}

/// Holds back the reply about a routing hash if it must wait. Returns whether it did.
#[inline]
pub(in crate::cluster) fn hold(readers: &mut Readers, hash: u64, origin: Origin, reply: &mut Buffer) -> bool {
    let is_held = readers.is_on && readers.waits.blocks(Scope::Hash(hash));
    if is_held {
        readers.waits.hold(Scope::Hash(hash), origin, false, std::mem::take(reply));
    }
    is_held
}

/// Sends invalidations for the keys that have changed since the last call. `writer` is the request that has just been executed.
#[inline]
pub(in crate::cluster) fn collect(turn: &mut Turn<'_>, writer: Option<OperationId>) {
    if turn.engine.has_near_changes() {
        collect_changes(turn, writer);
    }
}

#[cold]
fn collect_changes(turn: &mut Turn<'_>, writer: Option<OperationId>) {
    let (mut changes, have_all_changed) = turn.engine.take_near_changes();
    blocking::tell(turn, changes.extract_if(.., |change| change.reader >= OWN_SUBSCRIBER).collect());
    let writer = writer.and_then(|id| turn.op(id)).filter(|op| !op.effect.is_read()).map(|op| (op.key_hash, op.origin));
    let mut told = BTreeSet::new();
    for change in changes {
        let origin = writer.filter(|(key_hash, _)| *key_hash == change.key_hash).map(|(_, origin)| origin);
        if change.reader == OWN_READER {
            turn.engine.invalidate_read(change.key_hash, origin.map_or(0, |origin| origin.descriptor()));
        } else {
            queue_forget(turn, change, origin);
            told.insert(change.reader);
        }
    }
    if have_all_changed {
        blocking::end_all(turn);
        let ids: Vec<ReaderId> = turn.cluster.readers.sessions.keys().copied().collect();
        ids.into_iter().for_each(|id| begin_end(turn, id));
    }
    told.into_iter().for_each(|id| answer_poll(turn, id));
}

fn queue_forget(turn: &mut Turn<'_>, change: Change, writer: Option<Origin>) {
    let is_awaited = !planted!(turn.cluster.options, ForgetNotAwaited);
    let Readers { sessions, waits, .. } = &mut turn.cluster.readers;
    let Some(session) = sessions.get_mut(&change.reader).filter(|session| !session.is_ending) else { return };
    if session.unsent.len() >= UNSENT_MAX {
        return begin_end(turn, change.reader);
    }
    let request = match writer {
        Some(Origin::Peer(from)) if (from.connection, from.generation) == session.connection => Some(from.id),
        _ => None,
    };
    // Every later lease comes with this invalidation.
    let wait = waits.begin(Scope::Hash(change.hash), session.leased_until);
    session.unsent.push_back((wait.number, Forget { key_hash: change.key_hash, request }));
    if turn.at < wait.until && is_awaited { session.waits.push_back(wait) } else { waits.end(wait) }
}

/// Begins to end a session: the subscriber must drop all its cached values.
fn begin_end(turn: &mut Turn<'_>, id: ReaderId) {
    let Readers { sessions, waits, .. } = &mut turn.cluster.readers;
    let Some(session) = sessions.get_mut(&id).filter(|session| !session.is_ending) else { return };
    (session.is_ending, session.unsent) = (true, VecDeque::new());
    if turn.at < session.leased_until {
        session.waits.push_back(waits.begin(Scope::All, session.leased_until));
    }
    answer_poll(turn, id);
}

/// Removes a session whose subscriber caches nothing any more: it has said so, or its lease has ended.
fn remove(turn: &mut Turn<'_>, id: ReaderId) {
    let readers = &mut turn.cluster.readers;
    let Some(session) = readers.sessions.remove(&id) else { return };
    readers.ids.remove(&session.connection);
    session.waits.into_iter().for_each(|wait| readers.waits.end(wait));
    if let Some((from, _)) = session.poll {
        let refusal = refusal(turn, from);
        turn.cluster.outbox.put_frame(from, refusal);
    }
    release(turn);
}

fn refusal(turn: &Turn<'_>, from: PeerRequest) -> Buffer {
    let mut response = Buffer::default();
    frame::write(&mut response, (Kind::Refused, 0, 0, from.id), turn.stamp(), Value::EMPTY, |_| {});
    response
}

/// Answers the open poll of a session, if there is one.
fn answer_poll(turn: &mut Turn<'_>, id: ReaderId) {
    if let Some((from, response)) = poll_response(turn, id) {
        turn.cluster.outbox.put_frame(from, response);
    }
}

fn poll_response(turn: &mut Turn<'_>, id: ReaderId) -> Option<(PeerRequest, Buffer)> {
    let (stamp, at, held_until) = (turn.stamp(), turn.at, turn.cluster.leases.all_until());
    let Readers { sessions, announced_at, .. } = &mut turn.cluster.readers;
    let session = sessions.get_mut(&id)?;
    let (from, polled_at) = session.poll.take()?;
    if session.is_ending || at >= session.ends_at {
        return Some((from, refusal(turn, from)));
    }
    let count = session.unsent.len().min(wire::FORGETS_MAX);
    let until = held_until.min(polled_at + limits::PEER_LEASE_MS);
    // The leases of this core count only if their grantors knew of the subscribers.
    let is_leased = count == session.unsent.len() && at < until && held_until >= *announced_at + limits::PEER_LEASE_MS;
    let lease_ms = if is_leased { (until - polled_at).saturating_sub(LEASE_SLACK_MS) } else { 0 };
    if is_leased {
        session.leased_until = session.leased_until.max(until);
        session.ends_at = session.leased_until;
    }
    session.sent_through = session.unsent.range(..count).next_back().map_or(session.sent_through, |(number, _)| *number);
    let mut response = Buffer::default();
    wire::write_response(from.id, stamp, lease_ms, session.unsent.drain(..count).map(|(_, forget)| forget), &mut response);
    Some((from, response))
}

/// Whether a peer's request must go through `serve`.
#[inline]
pub(in crate::cluster) fn concern(turn: &Turn<'_>, frame: &Frame<'_>) -> bool {
    turn.cluster.readers.is_on || (frame.head.kind == Kind::Sync && frame.head.flags != 0)
}

/// Serves a subscriber's request. Passes any other request to `others`, and holds its response back if that must wait.
pub(in crate::cluster) fn serve(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
    others: impl FnOnce(&mut Turn<'_>, PeerRequest, &Frame<'_>, &mut Buffer) -> Result<(), FrameError>,
) -> Result<(), FrameError> {
    let has_flag = |flag: u8| frame.head.kind == Kind::Sync && frame.head.flags & flag != 0;
    if has_flag(wire::READER) {
        let (step, serial) = wire::read_request(frame.meta)?;
        let response = serve_reader(turn, from, step, serial);
        response.into_iter().for_each(|mut response| output.append(&mut response));
        return Ok(());
    }
    if has_flag(wire::SUBSCRIPTION) {
        return blocking::serve(turn, from, frame, output);
    }
    if let Some(node) = from.node.filter(|_| has_flag(wire::HAS_READERS)) {
        turn.cluster.readers.others.insert(node, turn.at + BELIEVED_MS);
    }
    let horizon = turn.horizon();
    let scope = match (frame.head.kind, from.node) {
        _ if !turn.cluster.readers.is_on => return others(turn, from, frame, output),
        (Kind::Put, _) => Scope::Hash(frame::read_replica(frame.meta, frame.value, horizon)?.replica.key.hash),
        (Kind::Puts, _) if PutsFlags::NEW.is_in(&frame.head) => Scope::AnyKey,
        (Kind::Change, _) => Scope::Hash(frame::read_change(frame.meta, frame.value, horizon)?.1.replica.key.hash),
        (Kind::Part, _) => Scope::Hash(frame::read_part(frame.meta, horizon)?.1.replica.key.hash),
        (Kind::Fence, _) => Scope::All,
        (Kind::Sync | Kind::Fetch, Some(node)) if turn.cluster.readers.waits.blocks(Scope::Node(node)) => Scope::Node(node),
        // Another node has written keys in this core's place.
        (Kind::Missing | Kind::Begin, _) => {
            turn.engine.void_copies();
            Scope::All
        }
        _ => return others(turn, from, frame, output),
    };
    let mut response = Buffer::default();
    others(turn, from, frame, &mut response)?;
    collect(turn, None);
    let waits = &mut turn.cluster.readers.waits;
    let is_blocked = if scope == Scope::AnyKey { waits.blocks_a_copy(frame, horizon) } else { waits.blocks(scope) };
    if is_blocked && !response.bytes.is_empty() && !planted!(turn.cluster.options, CopyNotHeld) {
        waits.hold(scope, Origin::Peer(from), true, response);
    } else {
        output.append(&mut response);
    }
    Ok(())
}

/// Serves one step of a session. Returns the response, or `None` for a poll that is held open.
fn serve_reader(turn: &mut Turn<'_>, from: PeerRequest, step: Step<'_>, serial: u64) -> Option<Buffer> {
    collect(turn, None);
    let readers = &turn.cluster.readers;
    let known = readers.ids.get(&(from.connection, from.generation)).copied();
    let id = known.filter(|id| readers.sessions.get(id).is_some_and(|session| session.serial == serial));
    let response = match (step, id) {
        (Step::Open, _) => {
            known.into_iter().for_each(|id| remove(turn, id));
            open(turn, from, serial).and_then(|id| poll_response(turn, id)).map(|(_, response)| response)
        }
        (Step::Poll, Some(id)) => return poll(turn, id, from),
        (Step::Watch(key), Some(id)) => watch(turn, id, from, &key),
        (Step::Leave, Some(id)) => {
            remove(turn, id);
            None
        }
        (_, None) => None,
    };
    Some(response.unwrap_or_else(|| refusal(turn, from)))
}

fn open(turn: &mut Turn<'_>, from: PeerRequest, serial: u64) -> Option<ReaderId> {
    let (at, is_first) = (turn.at, turn.cluster.readers.sessions.is_empty());
    if turn.is_draining() || turn.cluster.readers.sessions.len() >= SESSIONS_MAX {
        return None;
    }
    let readers = &mut turn.cluster.readers;
    readers.last_id = ((readers.last_id + 1) % OWN_SUBSCRIBER).max(OWN_READER + 1);
    let (id, connection) = (readers.last_id, (from.connection, from.generation));
    let session = Session {
        serial,
        connection,
        leased_until: Monotonic::LONG_AGO,
        ends_at: at + limits::PEER_LEASE_MS,
        is_ending: false,
        poll: Some((from, at)),
        unsent: VecDeque::new(),
        sent_through: 0,
        waits: VecDeque::new(),
    };
    readers.sessions.insert(id, session);
    readers.ids.insert(connection, id);
    readers.is_on = true;
    if is_first {
        readers.announced_at = at;
        ask_for_leases(turn);
    }
    Some(id)
}

/// Requests leases from all other owners at once, because a subscriber waits for its first lease.
pub(super) fn ask_for_leases(turn: &mut Turn<'_>) {
    turn.cluster.active_now(turn.at);
    let links = &turn.cluster.links;
    let overlapping = links.others().flat_map(|node| links.overlapping(node));
    let up: Vec<_> = overlapping.filter(|&link| links.link(link).state == LinkState::Up).collect();
    up.into_iter().for_each(|link| heartbeat::send(turn, link));
}

fn poll(turn: &mut Turn<'_>, id: ReaderId, from: PeerRequest) -> Option<Buffer> {
    // A subscriber has one poll in flight. If it sends two, each gets a response.
    answer_poll(turn, id);
    let Readers { sessions, waits, .. } = &mut turn.cluster.readers;
    let session = sessions.get_mut(&id)?;
    while let Some(wait) = session.waits.front().copied().filter(|wait| wait.number <= session.sent_through) {
        session.waits.pop_front();
        waits.end(wait);
    }
    session.poll = Some((from, turn.at));
    let is_due = session.is_ending || !session.unsent.is_empty();
    release(turn);
    if is_due { poll_response(turn, id).map(|(_, response)| response) } else { None }
}

fn watch(turn: &mut Turn<'_>, id: ReaderId, from: PeerRequest, key: &Key<'_>) -> Option<Buffer> {
    if turn.cluster.readers.sessions.get(&id)?.is_ending || !turn.takes_readers(key.hash) {
        return None;
    }
    let life_ms = turn.engine.add_reader(key, id, turn.now);
    let mut response = Buffer::default();
    wire::write_response(from.id, turn.stamp(), life_ms, std::iter::empty(), &mut response);
    Some(response)
}

/// Renews leases, and ends expired waits and sessions.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    if !turn.cluster.readers.is_on {
        return;
    }
    let (at, has_leases) = (turn.at, turn.cluster.leases.has_all(turn.at));
    let Readers { sessions, waits, timed, .. } = &mut turn.cluster.readers;
    timed.extract_if(.., |wait| at >= wait.until).for_each(|wait| waits.end(wait));
    let (mut ended, mut due) = (Vec::new(), Vec::new());
    for (&id, session) in sessions.iter_mut() {
        while let Some(wait) = session.waits.front().copied().filter(|wait| at >= wait.until) {
            session.waits.pop_front();
            waits.end(wait);
        }
        let is_urgent = has_leases && session.leased_until < at + 2 * POLL_KEPT_MS;
        ended.extend((at >= session.ends_at).then_some(id));
        due.extend(session.poll.is_some_and(|(_, polled_at)| is_urgent || at >= polled_at + POLL_KEPT_MS).then_some(id));
    }
    ended.into_iter().for_each(|id| remove(turn, id));
    due.into_iter().for_each(|id| answer_poll(turn, id));
    release(turn);
    if turn.cluster.readers.has_sessions() || turn.engine.own_lease().is_some() {
        return turn.cluster.active_now(at);
    }
    turn.engine.clear_readers();
    turn.cluster.readers.is_on = !turn.cluster.readers.waits.open.is_empty();
}

/// Ends all sessions: this core may not coordinate their keys much longer.
pub(in crate::cluster) fn end_all(turn: &mut Turn<'_>) {
    blocking::end_all(turn);
    if turn.cluster.readers.is_on {
        turn.engine.void_copies();
        collect(turn, None);
    }
}

/// Prepares for a new view, just before it is installed.
pub(in crate::cluster) fn on_view(turn: &mut Turn<'_>) {
    if !planted!(turn.cluster.options, ReadersOutliveView) {
        end_all(turn);
    }
    let readers = &mut turn.cluster.readers;
    (readers.unsettled_through, readers.viewed_at) = (readers.waits.last_number, Some(turn.at));
    await_orphans(turn);
    await_former_coordinators(turn);
}

/// Delays requests that this core now executes in the place of a node that changed its view first and forwarded them. They have
/// not waited for that node's report, and under the new view that node may get no replica whose acknowledgement it could hold
/// back.
fn await_former_coordinators(turn: &mut Turn<'_>) {
    for id in turn.cluster.operations.coordinated() {
        let Some(hash) = turn.op(id).map(|op| op.hash) else { continue };
        let bucket = turn.bucket_of(hash);
        if let Some(until) = turn.owners(bucket).first().and_then(|first| trusted_until(turn, *first)) {
            wait_until(turn, Scope::Hash(hash), until);
        }
    }
}

/// Whether a subscriber may still trust a value that this core coordinated under the previous view.
pub(in crate::cluster) fn is_unsettled(turn: &Turn<'_>) -> bool {
    let readers = &turn.cluster.readers;
    is_blocked(&readers.waits.open, Scope::All, readers.unsettled_through)
}

/// Whether subscribers have yet to acknowledge a flush, a new view or a stop. Those of a lost owner cannot be notified.
pub(super) fn are_ending(turn: &mut Turn<'_>) -> bool {
    collect(turn, None);
    turn.cluster.readers.waits.blocks(Scope::All) || turn.at < turn.cluster.readers.orphaned_until
}

/// Whether no subscriber trusts this core, and no reply waits.
pub(in crate::cluster) fn have_gone(turn: &Turn<'_>) -> bool {
    turn.cluster.readers.waits.open.is_empty()
}

/// The time until which the subscribers of another owner may trust it; `None` if it has none.
fn trusted_until(turn: &Turn<'_>, node: PeerId) -> Option<Monotonic> {
    let has_readers = turn.cluster.readers.others.get(&node).is_some_and(|until| turn.at < *until);
    Some(turn.cluster.leases.granted_until(node)).filter(|until| has_readers && turn.at < *until)
}

/// Handles the loss of a link to another owner.
pub(in crate::cluster) fn on_link_lost(turn: &mut Turn<'_>, node: PeerId) {
    if let Some(until) = trusted_until(turn, node) {
        turn.cluster.readers.orphaned_until = turn.cluster.readers.orphaned_until.max(until);
        await_orphans(turn);
    }
}

/// Holds all replies back for the subscribers of an owner that is lost during a ring change. That owner cannot end its sessions,
/// and the next owner of its keys does not wait for its report.
fn await_orphans(turn: &mut Turn<'_>) {
    let Readers { viewed_at, orphaned_until, .. } = turn.cluster.readers;
    let hold_ms = limits::VIEW_HOLD_MS_MAX + turn.cluster.links.extra_ms();
    if turn.at < orphaned_until && viewed_at.is_some_and(|at| turn.at < at + hold_ms) {
        wait_until(turn, Scope::All, orphaned_until);
    }
}

/// Handles the restart of another owner, which has forgotten its earlier subscribers: it gets no lease before theirs have ended.
/// This core sends no reply until then either: it may stand in for that owner, and no longer waits for the lease that it granted
/// to the previous incarnation.
pub(in crate::cluster) fn on_restart(turn: &mut Turn<'_>, node: PeerId) {
    if let Some(until) = trusted_until(turn, node).filter(|_| !planted!(turn.cluster.options, FormerReadersForgotten)) {
        wait_until(turn, Scope::Node(node), until);
        wait_until(turn, Scope::All, until);
    }
}

fn wait_until(turn: &mut Turn<'_>, scope: Scope, until: Monotonic) {
    let readers = &mut turn.cluster.readers;
    let wait = readers.waits.begin(scope, until);
    readers.timed.push(wait);
    readers.is_on = true;
}

/// Time for which a poll is held open while nothing changes, in milliseconds. A lease then has 200 ms left when the next one
/// comes.
const POLL_KEPT_MS: u64 = 50;
/// Time that is deducted from a subscriber's lease, in milliseconds, for the rounding and drift of two clocks.
const LEASE_SLACK_MS: u64 = 3;
/// Time for which another owner's announcement of subscribers is valid, in milliseconds: many of its heartbeats.
const BELIEVED_MS: u64 = 2000;
/// Most unsent invalidations for one subscriber. With more, it must drop all its cached values.
const UNSENT_MAX: usize = 1 << 16;
/// Most sessions of one core: 500 nodes of 8 cores. Further subscribers cache nothing.
const SESSIONS_MAX: usize = 4096;
