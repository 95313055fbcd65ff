//! The subscriber's side of near caches: asks coordinators to invalidate keys when they change, and keeps their leases.
//!
//! ```text
//!   watch k, then read k  --one link, in this order-->  the coordinator registers this core, then answers the read
//!   poll --> invalidations + a lease from the time of the poll --> counters rise, clients are notified --> next poll acknowledges
//!   a rejection, a lost link, an expired lease --> the session ends, and with it all its permits
//! ```
//!
//! A watch goes only to the first owner of a key, and only if that node has `Feature::Readers`. Otherwise the result of the read
//! must not be cached.
//!
//! Lives here: sessions with coordinators, and this node's lease from itself. Not here: the coordinator's side (`invalidation`),
//! permits (`engine::notify::near_cache`), decoded objects (`embed::near_cache`).

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use slab::Slab;

use super::invalidation;
use crate::cluster::Turn;
use crate::cluster::coordinator::coalesce;
use crate::cluster::links::{LinkId, LinkState, Reach};
use crate::cluster::mistakes::planted;
use crate::cluster::state::requests::{Purpose, Request};
pub use crate::engine::notify::near_cache::{Forgets, Lease, Permit, Void};
use crate::key::Key;
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::{Frame, Kind};
use crate::peer::near_cache::{self as wire, Step};
use crate::time::Monotonic;

/// Receives the permit of a watch, before the reply to the following read arrives. Stays empty if the value must not be cached.
pub type Grant = Arc<OnceLock<Permit>>;

/// One core's sessions with the coordinators whose values it caches.
#[derive(Default)]
pub(in crate::cluster) struct Near {
    /// By the number of the link.
    sessions: BTreeMap<u32, Session>,
    last_serial: u64,
    asked: Slab<Asked>,
    /// When this core's lease from itself ends: see `Session::ends_at`.
    own_ends_at: Monotonic,
}

impl Near {
    #[inline]
    pub(in crate::cluster) fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }
}

struct Session {
    serial: u64,
    lease: Arc<Lease>,
    /// The end of the lease or, before the first lease, the timeout for it.
    ends_at: Monotonic,
}

/// A request in flight.
struct Asked {
    link: LinkId,
    serial: u64,
    what: What,
}

enum What {
    Poll,
    Watch { key_hash: u64, permit: Permit, grant: Option<Grant> },
    Leave,
}

/// Sends the invalidations for all changes so far, so that a client that is registered afterwards does not receive them.
pub(crate) fn prepare(turn: &mut Turn<'_>) {
    invalidation::collect(turn, None);
}

/// Subscribes to the next change of a plain key. The read must follow on this core. If no subscription is possible, clients that
/// track the key get an invalidation at once.
pub fn watch(turn: &mut Turn<'_>, key: &Key<'_>, grant: Option<Grant>) {
    let bucket = turn.bucket_of(key.hash);
    let is_watched = match turn.owners(bucket).first().copied() {
        Some(first) if first == turn.me() => watch_own(turn, key, grant),
        Some(first) => {
            let has_feature = turn.cluster.links.agreement(first).is_some_and(|agreement| agreement.has(Feature::Readers));
            match turn.reach(first, key.hash) {
                Reach::There(link) if has_feature => watch_other(turn, link, key, grant),
                _ => false,
            }
        }
        None => false,
    };
    if !is_watched {
        turn.engine.invalidate_read(key.whole_hash(), 0);
    }
}

fn watch_own(turn: &mut Turn<'_>, key: &Key<'_>, grant: Option<Grant>) -> bool {
    if !turn.takes_readers(key.hash) {
        return false;
    }
    renew_own(turn);
    if turn.engine.own_lease().is_none() {
        turn.cluster.near.own_ends_at = turn.at + limits::PEER_LEASE_MS;
        turn.cluster.readers.turn_on();
        if !turn.cluster.leases.has_all(turn.at) {
            invalidation::ask_for_leases(turn);
        }
    }
    let permit = turn.engine.watch_own(key, turn.now, turn.at);
    extend_own(turn);
    permit.map(|permit| give(grant, permit)).is_some()
}

fn give(grant: Option<Grant>, permit: Permit) {
    if let Some(grant) = grant {
        _ = grant.set(permit);
    }
}

fn watch_other(turn: &mut Turn<'_>, link: LinkId, key: &Key<'_>, grant: Option<Grant>) -> bool {
    if turn.is_draining() || turn.cluster.near.asked.len() >= ASKED_MAX {
        return false;
    }
    if turn.cluster.near.sessions.get(&link.0).is_some_and(|session| turn.at >= session.ends_at) {
        end(turn, link);
    }
    if !turn.cluster.near.sessions.contains_key(&link.0) {
        let near = &mut turn.cluster.near;
        near.last_serial += 1;
        let serial = near.last_serial;
        near.sessions.insert(link.0, Session { serial, lease: Arc::default(), ends_at: turn.at + limits::PEER_LEASE_MS });
        send(turn, Step::Open, Asked { link, serial, what: What::Poll });
    }
    let Some(Session { serial, lease, .. }) = turn.cluster.near.sessions.get(&link.0) else { return false };
    let (serial, key_hash) = (*serial, key.whole_hash());
    let permit = turn.engine.permit(lease.clone(), key_hash);
    send(turn, Step::Watch(*key), Asked { link, serial, what: What::Watch { key_hash, permit, grant } });
    // The read must not be coalesced with one that was sent before the watch.
    coalesce::close(turn.cluster);
    true
}

fn send(turn: &mut Turn<'_>, step: Step<'_>, asked: Asked) {
    let (link, serial, moment) = (asked.link, asked.serial, turn.moment());
    let purpose = Purpose::Reader(turn.cluster.near.asked.insert(asked) as u32);
    let request = Request::new(link, Kind::Sync, purpose).with_flags(wire::READER);
    turn.cluster.send(request, moment, |meta| wire::write_request(step, serial, meta));
}

/// Handles the response to a request; `None` if it was lost.
pub(in crate::cluster) fn on_answer(turn: &mut Turn<'_>, number: u32, response: Option<(&Frame<'_>, Monotonic)>) {
    let Some(Asked { link, serial, what }) = turn.cluster.near.asked.try_remove(number as usize) else { return };
    // If the session has ended, everything that this response could invalidate is void already.
    let Some(session) = turn.cluster.near.sessions.get(&link.0).filter(|session| session.serial == serial) else { return };
    let is_over = turn.at >= session.ends_at;
    let response = response.and_then(|(frame, sent_at)| Some((wire::read_response(frame)?, sent_at)));
    match (what, response) {
        (What::Poll, Some(((lease_ms, forgets), sent_at))) if !is_over => {
            for forget in forgets {
                let writer = forget.request.map_or(0, |id| writer_of(turn, link, id));
                turn.engine.forget_copies(forget.key_hash, writer);
            }
            let start = if planted!(turn.cluster.options, LeaseFromArrival) { turn.at } else { sent_at };
            go_on(turn, link, (lease_ms > 0).then(|| start + lease_ms.min(limits::PEER_LEASE_MS)));
        }
        (What::Poll, _) => end(turn, link),
        (What::Watch { key_hash, permit, grant }, Some(((life_ms @ 1.., _), sent_at))) => {
            turn.engine.note_life_of_read(key_hash, life_ms, turn.now);
            give(grant, permit.until(sent_at + life_ms));
        }
        (What::Watch { key_hash, .. }, _) => turn.engine.invalidate_read(key_hash, 0),
        (What::Leave, _) => {}
    }
}

/// The descriptor of the client whose command is in flight with this id; 0 for none.
fn writer_of(turn: &mut Turn<'_>, link: LinkId, id: u32) -> i32 {
    let Some(&Purpose::Forward(operation)) = turn.cluster.requests.purpose(link, id) else { return 0 };
    turn.op(operation).map_or(0, |op| op.origin.descriptor())
}

/// Extends the lease and polls again, or ends the session if no value is cached any more.
fn go_on(turn: &mut Turn<'_>, link: LinkId, until: Option<Monotonic>) {
    let is_tracked = turn.engine.has_tracked_reads();
    let Some(session) = turn.cluster.near.sessions.get_mut(&link.0) else { return };
    if let Some(until) = until {
        session.lease.extend(until);
        session.ends_at = session.lease.until();
    }
    let (serial, is_used) = (session.serial, is_tracked || Arc::strong_count(&session.lease) > 1);
    match is_used && turn.cluster.links.link(link).state == LinkState::Up {
        true => send(turn, Step::Poll, Asked { link, serial, what: What::Poll }),
        false => end(turn, link),
    }
}

/// Ends a session: voids the values cached from its coordinator, and notifies the coordinator.
fn end(turn: &mut Turn<'_>, link: LinkId) {
    let Some(Session { serial, lease, .. }) = turn.cluster.near.sessions.remove(&link.0) else { return };
    lease.end();
    turn.engine.lose_tracked_reads();
    if turn.cluster.links.link(link).state == LinkState::Up {
        send(turn, Step::Leave, Asked { link, serial, what: What::Leave });
    }
}

/// Ends the sessions whose leases have expired; all of them when this node stops.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    let is_over = |session: &Session| turn.at >= session.ends_at || turn.is_draining();
    let ended: Vec<u32> =
        turn.cluster.near.sessions.iter().filter(|(_, session)| is_over(session)).map(|(link, _)| *link).collect();
    ended.into_iter().for_each(|link| end(turn, LinkId(link)));
    renew_own(turn);
}

/// Ends this core's lease from itself if it has expired or is unused, and otherwise extends it.
fn renew_own(turn: &mut Turn<'_>) {
    let Some(lease) = turn.engine.own_lease() else { return };
    let is_used = Arc::strong_count(lease) > 1 || turn.engine.has_tracked_reads();
    if is_used && turn.at < turn.cluster.near.own_ends_at { extend_own(turn) } else { turn.engine.end_own_lease() }
}

/// Extends this core's lease from itself for as long as no other node can stand in for it.
fn extend_own(turn: &mut Turn<'_>) {
    if let Some(lease) = turn.engine.own_lease().filter(|_| turn.cluster.leases.has_all(turn.at)) {
        lease.extend(turn.cluster.leases.all_until().min(turn.at + limits::PEER_LEASE_MS));
        turn.cluster.near.own_ends_at = lease.until();
    }
}

/// Whether subscribers of this core, or of an owner that it has lost, may still cache values that a flush has removed.
pub fn is_flush_unconfirmed(turn: &mut Turn<'_>) -> bool {
    invalidation::are_ending(turn)
}

/// Most requests in flight of one core. Beyond it, reads continue but their results are not cached.
const ASKED_MAX: usize = 8192;
