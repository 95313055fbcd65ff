//! Saves writes to their upstream in a ring: the coordinator saves, and every node with a replica remembers the write until then.
//!
//! ```text
//!   coordinator  --PUT, marked as unsaved-->  owner, stand-in, next owner       the mark goes wherever the item goes
//!                <--VERSIONS, UNSAVED------   "are you done with these?"        200 ms later, then less often
//!                --DIFFER---------------->    a byte each: pending | done, overtaken: entry ends | unknown: replica is sent again
//! ```
//!
//! A node *watches* the unsaved writes that another node must save. If it becomes the coordinator of a watched key, it saves the
//! write itself, so every write is saved at least once. Versions stay in order, because an entry ends when a newer replica
//! arrives, and because a node saves only a value that it could return to a read.
//!
//! Lives here: the choice of the saving node, and these queries. Not here: the entries (`engine::upstream::writes`), waiting
//! replies (`replies`).

use std::collections::BTreeMap;

use super::replies;
use crate::buffer::Buffer;
use crate::cluster::coordinator::{self, Direction, reads};
use crate::cluster::handoff::purge;
use crate::cluster::links::{Fit, LinkId};
use crate::cluster::mistakes::planted;
use crate::cluster::state::operations::Passage;
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::txn::same_tag;
use crate::cluster::{Cluster, PeerRequest, Turn, replication};
use crate::command::{Command, Store, StoreMode, Value, Verb};
use crate::engine::{Batch, Update};
use crate::key::{Key, KeyName, database_of};
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, Along, Frame, FrameError, Kind};
use crate::protocol::Head;

/// The node that saves the writes of a key.
enum Saver {
    Me,
    Node(LinkId),
    Unknown,
}

/// Returns the batches that this core must send now. Also queries about watched entries, and releases waiting replies.
pub(in crate::cluster) fn poll(turn: &mut Turn<'_>) -> Vec<Batch> {
    turn.engine.tend_unsaved(turn.now);
    look_at_watched(turn);
    tell_discarded(turn);
    release_finished(turn);
    save_overlapped(turn);
    replies::release(turn);
    let mut batches = Vec::new();
    for _ in 0..LOOKS_MAX {
        let Some(mut keys) = turn.engine.unsaved().and_then(|unsaved| unsaved.due_keys()) else { break };
        keys.retain(|key| may_save(turn, key));
        batches.extend(turn.engine.unsaved().and_then(|unsaved| unsaved.begin_batch(&keys)));
    }
    if planted!(turn.cluster.options, SavedWhenSent) {
        batches.iter().flat_map(|batch| &batch.changes).for_each(|change| turn.engine.release(&change.key, change.version));
    }
    batches
}

/// Whether no other node can have a newer write of a key. If one may, the entry is checked again later.
fn may_save(turn: &mut Turn<'_>, key: &[u8]) -> bool {
    if turn.engine.unsaved().is_some_and(|unsaved| unsaved.is_fresh(key)) {
        return true;
    }
    let hash = Key::new(key).hash;
    match saver_of(turn, hash) {
        Saver::Me if turn.cluster.leases.has_all(turn.at) && !turn.is_missing(hash) => return true,
        Saver::Me => {
            turn.engine.unsaved().into_iter().for_each(|unsaved| unsaved.queue(key, LOOK_AGAIN_MS));
            read_others(turn, key);
        }
        Saver::Unknown => turn.engine.unsaved().into_iter().for_each(|unsaved| unsaved.queue(key, LOOK_AGAIN_MS)),
        Saver::Node(_) => turn.engine.unsaved().into_iter().for_each(|unsaved| unsaved.watch(key)),
    }
    false
}

fn saver_of(turn: &mut Turn<'_>, hash: u64) -> Saver {
    match coordinator::direct_by_ranking(turn, hash) {
        Direction::Me if !reads::may_be_coordinated_elsewhere(turn, hash) => Saver::Me,
        Direction::Node(link) => Saver::Node(link),
        Direction::Me | Direction::Later | Direction::Nobody => Saver::Unknown,
    }
}

/// Reads a key as a client would: that brings a newer write here, or confirms the entry as the newest. Needed because a node that
/// is being filled gets no leases.
fn read_others(turn: &mut Turn<'_>, key: &[u8]) {
    turn.cluster.active_now(turn.at);
    if let Some(key) = Key::named(database_of(key).1, 0).filter(|_| turn.cluster.operations.len() < READS_MAX) {
        let command = Command { key, verb: Verb::Inspect, value: Value::EMPTY };
        coordinator::take(turn, same_tag::NOBODY, Passage::OWN, &command, Head::Text(Default::default()), b"");
    }
}

/// Takes over the watched entries that this core coordinates now, and queries the coordinators of the others.
fn look_at_watched(turn: &mut Turn<'_>) {
    let mut lists = BTreeMap::<u32, Vec<u8>>::new();
    for key in turn.engine.unsaved().map(|unsaved| unsaved.due_watched()).unwrap_or_default() {
        let Some(change) = turn.engine.change_of(&key) else { continue };
        turn.engine.unsaved().into_iter().for_each(|unsaved| unsaved.watch(&key));
        let saver = saver_of(turn, Key::new(&key).hash);
        if let (Saver::Node(_), Some(unsaved)) = (&saver, turn.engine.unsaved()) {
            // Only its coordinator keeps a refused write for the operator.
            unsaved.resume(&key);
        }
        match saver {
            Saver::Me => turn.engine.take_over_entry(&key),
            Saver::Node(link) if may_ask(turn, link, &key) => {
                let list = lists.entry(link.0).or_default();
                frame::write_version_of(&key, change.version, list);
                if list.len() > LIST_BYTES {
                    ask(turn, link, std::mem::take(list));
                }
            }
            Saver::Node(_) | Saver::Unknown => {}
        }
    }
    lists.into_iter().filter(|(_, list)| !list.is_empty()).for_each(|(link, list)| ask(turn, LinkId(link), list));
}

fn may_ask(turn: &Turn<'_>, link: LinkId, key: &[u8]) -> bool {
    let links = &turn.cluster.links;
    let node = links.link(link).node;
    links.agreement(node).is_some_and(|agreement| agreement.has(Feature::Unsaved))
        && links.takes_key(node, key)
        && turn.cluster.requests.has_room(links, link)
}

fn ask(turn: &mut Turn<'_>, link: LinkId, list: Vec<u8>) {
    let (moment, purpose) = (turn.moment(), Purpose::Unsaved(link, list.as_slice().into()));
    let request = Request::with_value(link, Kind::Versions, Value::Bytes(&list), purpose).with_flags(ASKS);
    turn.cluster.send(request, moment, |_| {});
}

/// Whether a `Versions` frame is a query about unsaved writes.
pub(in crate::cluster) fn is_question(frame: &Frame<'_>) -> bool {
    frame.head.flags & ASKS != 0
}

/// Serves another node's query about its watched entries.
pub(in crate::cluster) fn serve(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let mut list = frame.list()?;
    let mut states = Vec::new();
    while let Some((key, version)) = frame::read_version_of(&mut list, turn.horizon())? {
        let is_here = turn.routes.core_of(key.hash) == turn.core;
        let saves = is_here && turn.engine.unsaved().is_some_and(|unsaved| unsaved.rule_of(key.bytes).is_some());
        states.push(match turn.engine.change_of(key.bytes) {
            Some(change) if change.version >= version => PENDING,
            _ if !saves => PENDING,
            _ if !turn.engine.is_done_with(&key, version) => UNKNOWN,
            _ if turn.engine.is_done_with(&key, version.next()) || !turn.engine.contains(&key, turn.now) => OVERTAKEN,
            _ => DONE,
        });
    }
    frame::write(output, (Kind::Differ, 0, 0, from.id), turn.stamp(), Value::Bytes(&states), |_| {});
    Ok(())
}

/// Handles the coordinator's response to a query. Entries that it leaves open are queried again.
pub(in crate::cluster) fn on_answer(turn: &mut Turn<'_>, link: LinkId, mut list: &[u8], frame: &Frame<'_>) {
    let (Kind::Differ, Value::Bytes(states)) = (frame.head.kind, frame.value) else { return };
    for &state in states {
        let Ok(Some((key, version))) = frame::read_version_of(&mut list, turn.horizon()) else { return };
        match (state, turn.engine.change_of(key.bytes)) {
            (DONE | OVERTAKEN, Some(_)) => {
                turn.engine.release(key.bytes, version);
                // The entry may have restored an item that this node had dropped, purged or been told to discard.
                if state == OVERTAKEN && !turn.engine.is_unsaved(key.bytes) {
                    turn.engine.invalidate_through(&key, version, turn.now);
                }
            }
            (UNKNOWN, Some(change)) => send_again(turn, link, &change),
            _ => {}
        }
    }
}

/// Sends a marked replica from the entry, because a node that does not own the item may have dropped it.
fn send_again(turn: &mut Turn<'_>, link: LinkId, change: &Update) {
    let (replica, moment, node) =
        (change.replica(turn.engine.early_ms_of(change), turn.now), turn.moment(), turn.cluster.links.link(link).node);
    if turn.cluster.links.fit(node, replica.value.len()) == Fit::Fits && may_ask(turn, link, replica.key.bytes) {
        let request = Request::with_value(link, Kind::Put, replica.value, Purpose::Repair);
        turn.cluster.send(request, moment, |output| frame::write_marked(&replica, Along::default(), true, output));
    }
}

/// Makes the ring save the present value of each key whose batch was in flight while this node was paused. An empty append does
/// that at the key's coordinator, after it has read its peers. The append may be rejected for lack of a witness while a member is
/// down, so it is sent once more when all are up.
fn save_overlapped(turn: &mut Turn<'_>) {
    let Cluster { resaves, links, leases, .. } = &*turn.cluster;
    let are_all_up = leases.all_peers_up(turn.at);
    // An idle core requests no leases.
    if !resaves.is_empty() && !links.others().any(|node| links.is_lost(node)) {
        turn.cluster.active_now(turn.at);
    }
    while turn.cluster.operations.len() < READS_MAX {
        let overlapped = turn.engine.unsaved().and_then(|unsaved| unsaved.overlapped.pop());
        let Some(stored) = overlapped.or_else(|| are_all_up.then(|| turn.cluster.resaves.pop_first())?) else { return };
        if !are_all_up {
            turn.cluster.resaves.insert(stored.clone());
        }
        let Some(key) = Key::named(database_of(&stored).1, 0) else { continue };
        let verb = Verb::Store(Store { mode: StoreMode::Append, ..Store::default() });
        let command = Command { key, verb, value: Value::EMPTY };
        turn.cluster.active_now(turn.at);
        coordinator::take(turn, same_tag::NOBODY, Passage::OWN, &command, Head::Text(Default::default()), b"");
    }
}

/// Drops the items that this node does not own, and has kept only for their finished entries.
fn release_finished(turn: &mut Turn<'_>) {
    for change in turn.engine.unsaved().map(|unsaved| std::mem::take(&mut unsaved.finished)).unwrap_or_default() {
        if !turn.keeps(turn.me(), Key::new(&change.key).hash) {
            purge::release_unowned(turn, &change.key);
        }
    }
}

/// Replicates the tombstones of items that were discarded because their upstream lacks them.
fn tell_discarded(turn: &mut Turn<'_>) {
    for change in turn.engine.unsaved().map(|unsaved| std::mem::take(&mut unsaved.discarded)).unwrap_or_default() {
        let name = KeyName { database: 0, name: database_of(&change.key).1.into() };
        same_tag::begin_copy(turn, &name, change.version).into_iter().for_each(|id| replication::copy(turn, id));
    }
}

/// The flag of a `Versions` that asks about unsaved writes.
const ASKS: u8 = 0x80;
/// The coordinator's states of a write. `PENDING`: it has an entry, or saves no such key. `DONE`: it needs no entry. `UNKNOWN`:
/// it has never heard of the write. `OVERTAKEN`: it needs no entry, and has no item of that version.
const PENDING: u8 = 0;
const DONE: u8 = 1;
const UNKNOWN: u8 = 2;
const OVERTAKEN: u8 = 3;
/// A list ends with the key that takes it beyond this many bytes.
const LIST_BYTES: usize = limits::INLINE_VALUE_BYTES_MAX - limits::SHORT_KEY_BYTES_MAX - 16;
/// Most batches that one turn tries to make.
const LOOKS_MAX: usize = 64;
/// Retry interval of an entry whose coordinator is uncertain, in milliseconds. Shorter than a lease, which is the time for which
/// a read confirms the entry.
const LOOK_AGAIN_MS: u64 = 50;
/// With this many requests in progress, no key is read for its entry.
const READS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Version;

    #[test]
    fn the_bytes_of_the_question_and_its_answers_stay_as_released() {
        let mut list = Vec::new();
        frame::write_version_of(b"u:a", Version::from_bits(0x0102), &mut list);
        assert_eq!((Kind::Versions as u8, ASKS, &list[..]), (13, 0x80, &b"\x03\0u:a\x02\x01\0\0\0\0\0\0"[..]));
        assert_eq!((Kind::Differ as u8, [PENDING, DONE, UNKNOWN, OVERTAKEN]), (0x89, [0, 1, 2, 3]));
    }
}
