//! Wakes clients that block on a key in a ring: the key's first owner notifies their nodes of its next change.
//!
//! ```text
//!   waiter's core --subscribe(k), then a check of k, over one link--> the first owner registers the subscriber
//!                 <--wake-up(k), when k changes, or when the owner can no longer report changes--
//! ```
//!
//! Every subscription ends in a wake-up, and a wake-up only asks the subscriber to check the key again. So a subscription needs
//! no lease: no write waits for it, and an idle ring sleeps. A subscriber pings each of its owners once a second, because a
//! stand-in knows of no subscriptions.
//!
//! Lives here: the subscriber's and the owner's side. Not here: the keys that have subscribers (`engine::notify::near_cache`),
//! the wire format (`peer::near_cache`), the choice of keys to subscribe to (`node::redis::txn::blocking`).

use std::collections::BTreeMap;

use super::coordinator::coalesce;
use super::links::{LinkId, LinkState, Reach};
use super::state::requests::{Purpose, Request};
use super::{PeerRequest, Turn, heartbeat};
use crate::buffer::Buffer;
use crate::command::Value;
use crate::engine::notify::near_cache::{Change, OWN_SUBSCRIBER, ReaderId};
use crate::key::Key;
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, Frame, FrameError, Kind};
use crate::peer::near_cache::{self as wire, Forget};
use crate::time::Monotonic;

/// The subscriptions that this core has made, and those that it serves.
#[derive(Default)]
pub(super) struct Wakeups {
    /// For each link with subscriptions of this core, by link number: the latest time at which they may end.
    links: BTreeMap<u32, Monotonic>,
    pinged_at: Monotonic,
    /// Hashes of the keys that this node must check again. An empty list means all keys.
    woken: Option<Vec<u64>>,
    /// The connections of other nodes that have subscribed here; `None` for this core itself.
    subscribers: BTreeMap<ReaderId, Option<PeerRequest>>,
    /// The wall-clock period (`PERIOD_MS`) in which the first of them subscribed.
    period: u64,
}

impl Wakeups {
    #[inline]
    pub(super) fn has_woken(&self) -> bool {
        self.woken.is_some()
    }

    fn wake(&mut self, key_hash: u64) {
        match &mut self.woken {
            None => self.woken = Some(vec![key_hash]),
            Some(all) if all.is_empty() => {}
            Some(hashes) => hashes.push(key_hash),
        }
    }

    fn wake_all(&mut self) {
        self.woken = Some(Vec::new());
    }

    /// Forgets all subscriptions, wakes this core's own, and returns the subscribers that it has served.
    fn end_all(&mut self) -> BTreeMap<ReaderId, Option<PeerRequest>> {
        if self.subscribers.contains_key(&OWN_SUBSCRIBER) || !self.links.is_empty() {
            self.wake_all();
        }
        self.links.clear();
        std::mem::take(&mut self.subscribers)
    }
}

/// Takes the hashes of the keys to check again. An empty list means all keys.
#[inline]
pub(crate) fn take_woken(turn: &mut Turn<'_>) -> Option<Vec<u64>> {
    turn.cluster.wakeups.woken.take()
}

/// Subscribes to the next change of a plain key. The caller must then check the key from this core.
pub(crate) fn subscribe(turn: &mut Turn<'_>, key: &Key<'_>) {
    let bucket = turn.bucket_of(key.hash);
    let is_subscribed = match turn.owners(bucket).first().copied() {
        Some(first) if first == turn.me() => note(turn, key, None),
        Some(first) if turn.cluster.links.agreement(first).is_some_and(|agreement| agreement.has(Feature::Wakeups)) => {
            matches!(turn.reach(first, key.hash), Reach::There(link) if send(turn, link, key))
        }
        _ => false,
    };
    if !is_subscribed {
        turn.cluster.wakeups.wake(key.whole_hash());
    }
}

fn send(turn: &mut Turn<'_>, link: LinkId, key: &Key<'_>) -> bool {
    if turn.cluster.links.link(link).state != LinkState::Up || !turn.cluster.requests.has_room(&turn.cluster.links, link) {
        return false;
    }
    let request = Request::new(link, Kind::Sync, Purpose::Subscription(key.whole_hash())).with_flags(wire::SUBSCRIPTION);
    turn.cluster.send(request, turn.moment(), |meta| meta.extend_from_slice(key.bytes));
    turn.cluster.wakeups.links.insert(link.0, turn.at + 2 * PERIOD_MS);
    // The check of the key must not be coalesced with a read that was sent before the subscription.
    coalesce::close(turn.cluster);
    true
}

/// Handles the response to a subscription; `None` if it was lost.
pub(super) fn on_answer(turn: &mut Turn<'_>, key_hash: u64, response: Option<&Frame<'_>>) {
    if response.is_none_or(|frame| frame.head.kind != Kind::Differ) {
        turn.cluster.wakeups.wake(key_hash);
    }
}

/// Handles the wake-ups that an owner has sent.
pub(super) fn on_wakeups(turn: &mut Turn<'_>, frame: &Frame<'_>) {
    let wakeups = &mut turn.cluster.wakeups;
    let mut keys = wire::read_response(frame).into_iter().flat_map(|(_, forgets)| forgets).peekable();
    if keys.peek().is_none() {
        wakeups.wake_all();
    }
    keys.for_each(|forget| wakeups.wake(forget.key_hash));
}

pub(super) fn on_link_lost(turn: &mut Turn<'_>, link: LinkId) {
    if turn.cluster.wakeups.links.remove(&link.0).is_some() {
        turn.cluster.wakeups.wake_all();
    }
}

/// Serves the subscription of another node.
///
/// # Errors
/// The frame has no key.
pub(super) fn serve(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
    let kind = if note(turn, &frame::read_key(frame.meta)?, Some(from)) { Kind::Differ } else { Kind::Refused };
    frame::write(output, (kind, 0, 0, from.id), turn.stamp(), Value::EMPTY, |_| {});
    Ok(())
}

/// Registers a subscriber. False if this core cannot report the key's next change: another core coordinates the key, or the key
/// is about to expire.
fn note(turn: &mut Turn<'_>, key: &Key<'_>, from: Option<PeerRequest>) -> bool {
    if !turn.takes_readers(key.hash) {
        return false;
    }
    let wakeups = &mut turn.cluster.wakeups;
    if wakeups.subscribers.is_empty() {
        wakeups.period = turn.now.unix_ms / PERIOD_MS;
    }
    let id = from.map_or(OWN_SUBSCRIBER, |from| subscriber_of(from.connection));
    wakeups.subscribers.insert(id, from);
    turn.engine.add_reader(key, id, turn.now) > PERIOD_MS
}

/// The subscriber id of a connection. A later connection with the same index gets the earlier one's wake-ups, and ignores them.
fn subscriber_of(connection: u32) -> ReaderId {
    OWN_SUBSCRIBER.saturating_add(1).saturating_add(connection)
}

/// Sends wake-ups to the subscribers of the keys that have changed.
pub(super) fn tell(turn: &mut Turn<'_>, mut changes: Vec<Change>) {
    changes.sort_unstable_by_key(|change| change.reader);
    for changes in changes.chunk_by(|one, other| one.reader == other.reader) {
        match turn.cluster.wakeups.subscribers.get(&changes[0].reader) {
            Some(None) => changes.iter().for_each(|change| turn.cluster.wakeups.wake(change.key_hash)),
            Some(&Some(to)) => changes.chunks(wire::FORGETS_MAX).for_each(|changes| put(turn, to, changes)),
            None => {}
        }
    }
}

fn put(turn: &mut Turn<'_>, to: PeerRequest, changes: &[Change]) {
    let (mut frame, keys) =
        (Buffer::default(), changes.iter().map(|change| Forget { key_hash: change.key_hash, request: None }));
    wire::write_response(wire::WAKEUPS_ID, turn.stamp(), 0, keys, &mut frame);
    turn.cluster.outbox.put_frame(to, frame);
}

/// Ends all subscriptions that this core serves or has made: any key may have changed, or may get another owner.
pub(super) fn end_all(turn: &mut Turn<'_>) {
    let subscribers = turn.cluster.wakeups.end_all();
    if !subscribers.is_empty() {
        turn.engine.take_subscriptions();
    }
    subscribers.into_values().flatten().for_each(|to| put(turn, to, &[]));
}

/// Pings the owners, and ends the subscriptions of a past period.
pub(super) fn tick(turn: &mut Turn<'_>) {
    let (at, wakeups) = (turn.at, &mut turn.cluster.wakeups);
    if !wakeups.links.is_empty() && at >= wakeups.pinged_at + PING_MS {
        wakeups.pinged_at = at;
        wakeups.links.retain(|_, until| at < *until);
        let is_up = |link: &LinkId| turn.cluster.links.link(*link).state == LinkState::Up;
        let links: Vec<LinkId> = turn.cluster.wakeups.links.keys().copied().map(LinkId).filter(is_up).collect();
        links.into_iter().for_each(|link| heartbeat::send(turn, link));
    }
    if !turn.cluster.wakeups.subscribers.is_empty() && turn.cluster.wakeups.period != turn.now.unix_ms / PERIOD_MS {
        let ended = turn.engine.take_subscriptions();
        tell(turn, ended);
        turn.cluster.wakeups.subscribers.clear();
    }
}

/// Subscriptions end with each wall-clock period of this length, in milliseconds, because those of a client that has left are
/// never cancelled. All nodes renew theirs at the same time, so the ring sleeps in between.
const PERIOD_MS: u64 = 60_000;
/// Interval between two pings, in milliseconds. A sleeping core wakes once a second.
const PING_MS: u64 = 900;

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: a core without subscriptions pinged their owners for up to two minutes. Cause: a short circuit kept its links if it
    /// had also subscribed to a key of its own. Cure: the links are always cleared.
    #[test]
    fn the_end_of_all_subscriptions_leaves_no_link() {
        for (has_own, has_link) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut wakeups = Wakeups::default();
            wakeups.subscribers.extend(has_own.then_some((OWN_SUBSCRIBER, None)));
            wakeups.links.extend(has_link.then_some((0, Monotonic::default())));
            assert_eq!(wakeups.end_all().len(), usize::from(has_own));
            assert!(wakeups.links.is_empty() && wakeups.subscribers.is_empty(), "own: {has_own}, link: {has_link}");
            assert_eq!(wakeups.woken, (has_own || has_link).then(Vec::new));
        }
    }
}
