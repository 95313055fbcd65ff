//! Postpones the sending of a replica until its value has been read from flash.
//!
//! ```text
//!   send --> cold: the read begins --+-- read: the present version is sent, and the value stays cold
//!                                    +-- evicted, not repaired, or too slow: the replica counts as lost with its link
//! ```
//!
//! Its sender counts a postponed replica as in flight, so the window of a handoff also bounds its reads. A lost one leaves a hint
//! or a dirty partition. If its item may not be evicted, a change of the ring is held, and the operator is told the key.
//!
//! Lives here: the queue. Not here: the frames (`replication::send`), the consequences of a loss (`inbound::responses`).

use super::repair;
use crate::cluster::inbound::responses;
use crate::cluster::links::{LinkId, Reach};
use crate::cluster::replication::send::{self, Destination, OwnedDestination};
use crate::cluster::state::requests::Purpose;
use crate::cluster::{Turn, handoff};
use crate::engine::flash::{Fetch, Urgency};
use crate::key::Key;
use crate::limits;
use crate::time::Monotonic;

/// The replicas that wait for their values, oldest first.
#[derive(Default)]
pub(super) struct Postponed(Vec<Outgoing>);

struct Outgoing {
    key: Box<[u8]>,
    to: OwnedDestination,
    purpose: Purpose,
    since: Monotonic,
    /// When its read has failed.
    failed_at: Option<Monotonic>,
}

impl Postponed {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Begins to read the value of a key if it is cold. Returns whether its replica must be postponed.
#[inline(never)]
pub(in crate::cluster) fn must_wait(turn: &mut Turn<'_>, key: &Key<'_>, is_replayed: bool) -> bool {
    matches!(turn.engine.fetch_replica(key, urgency(is_replayed), turn.now), Fetch::Waiting | Fetch::Unreadable)
}

pub(in crate::cluster) fn postpone(turn: &mut Turn<'_>, key: &Key<'_>, to: &Destination<'_>, purpose: Purpose) {
    let postponed = &mut turn.cluster.flash.replicas.0;
    // Only read repairs have no bound of their own, and nothing waits for them.
    if postponed.len() < limits::PEER_OPERATIONS_MAX || !matches!(purpose, Purpose::Repair) {
        postponed.push(Outgoing { key: key.bytes.into(), to: to.into(), purpose, since: turn.at, failed_at: None });
    }
}

/// Takes the purposes of the replicas that wait for a link that is lost.
pub(in crate::cluster) fn take_lost(turn: &mut Turn<'_>, link: LinkId) -> Vec<Purpose> {
    turn.cluster.flash.replicas.0.extract_if(.., |outgoing| outgoing.to.link == link).map(|lost| lost.purpose).collect()
}

pub(super) fn resume(turn: &mut Turn<'_>) {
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
    send::send(turn, key, to.borrowed(), |_| purpose);
}

fn urgency(may_yield: bool) -> Urgency {
    if may_yield { Urgency::Background } else { Urgency::Client }
}

/// A handoff leaves the read table to clients for at most this many milliseconds.
const YIELD_MS_MAX: u64 = 100;
/// Longest wait for a read, in milliseconds: a write must not time out before its replica does.
const READ_MS_MAX: u64 = limits::PEER_OPERATION_MS_MAX * 4 / 5;
/// Longest wait for a repair, in milliseconds. It also spaces the reads of a value that nobody can repair.
const REPAIR_MS_MAX: u64 = 400;
