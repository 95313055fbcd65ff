//! Fetches a key from other nodes, and merges the replicas that arrive.
//!
//! ```text
//!   FETCH k  -->  FOUND: item or tombstone, with its version  -->  merge: the greatest version wins
//!                                                                  not owned here, or another view: a hint for each owner
//! ```
//!
//! Lives here: fetches and merges. Not here: the choice of the nodes to ask (`coordinator`, `replication`), the merge rule
//! (`engine::replication`).

use crate::call;
use crate::cluster::flash::repair;
use crate::cluster::links::LinkId;
use crate::cluster::mistakes::planted;
use crate::cluster::reply::with_plain_key;
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::view::PeerId;
use crate::cluster::{Turn, conflicts};
use crate::command::{Command, Replica, Value};
use crate::engine::flash::Presence;
use crate::engine::{Arrival, Merge};
use crate::peer::frame::{self, FoundFlags, Frame, FrameError, Kind};
use crate::version::Version;

/// The result of a fetch.
pub(in crate::cluster) enum Fetched {
    /// The peer has this version, which has been merged here; `Version::NONE` if the peer has nothing.
    Here(Version),
    /// The peer has a newer version, but there is no memory for it, or it is still to arrive in parts.
    Busy,
}

/// Merges a node's response to a fetch.
///
/// # Errors
/// The frame is malformed.
pub(in crate::cluster) fn take_over(turn: &mut Turn<'_>, node: PeerId, frame: &Frame<'_>) -> Result<Fetched, FrameError> {
    if frame.head.kind != Kind::Found || frame.meta.is_empty() {
        return Ok(Fetched::Here(Version::NONE));
    }
    let put = frame::read_replica(frame.meta, frame.value, turn.horizon())?;
    let (version, key, buckets) = (put.replica.version, put.replica.key, turn.buckets());
    if is_outdated(turn, node, &put.replica) {
        return Ok(Fetched::Here(Version::NONE));
    }
    conflicts::on_copy(turn, node, &put.replica);
    if FoundFlags::APART.is_in(&frame.head) {
        // The replica is sent separately. The fetch is repeated until it has arrived.
        let is_here = turn.engine.header_of(&key, turn.now).is_some_and(|here| here.version >= version);
        return Ok(if is_here { Fetched::Here(version) } else { Fetched::Busy });
    }
    let taken =
        with_overdraft(turn, &put.replica, true, |turn| merge_marked(turn, &put.replica, false, frame::is_marked(frame.meta)));
    if taken == Merge::Busy {
        return Ok(Fetched::Busy);
    }
    turn.cluster.leases.forget_missing((node, &turn.cluster.links), (key.hash, version), buckets);
    if taken == Merge::Taken {
        // A peer with another view may not know the other owners. Its own replica then arrives here as nothing new.
        let knows_owners = turn.shares_view(&frame.head) || planted!(turn.cluster.options, FetchedViewIgnored);
        match knows_owners && turn.keeps(turn.me(), key.hash) {
            true => hint_pending(turn, &put.replica),
            false => hint_owners(turn, &put.replica),
        }
        turn.cluster.operations.overtaken(key.whole_hash());
    }
    Ok(Fetched::Here(version))
}

/// Whether a replica from a node that has restored an old state would bring a key back that has gone since.
#[inline]
pub(super) fn is_outdated(turn: &mut Turn<'_>, node: PeerId, replica: &Replica<'_>) -> bool {
    replica.version <= turn.outdated_through(node, replica.key.hash) && turn.engine.header_of(&replica.key, turn.now).is_none()
}

/// Asks the core at the other end of a link for its version of a command's key.
pub(in crate::cluster) fn fetch(turn: &mut Turn<'_>, link: LinkId, command: &Command<'_>, purpose: Purpose) {
    let moment = turn.moment();
    turn.cluster.figures.consulted += 1;
    with_plain_key(command, |key| {
        turn.cluster.send(Request::new(link, Kind::Fetch, purpose), moment, |output| frame::write_key(key, output));
    });
}

/// Runs a merge, which may exceed the memory if this node owns the key and has missed the replica (`is_missed`), or for a delete.
/// A future owner gets no overdraft: its change is held instead.
#[inline]
pub(super) fn with_overdraft<T>(
    turn: &mut Turn<'_>,
    replica: &Replica<'_>,
    is_missed: bool,
    merge: impl FnOnce(&mut Turn<'_>) -> T,
) -> T {
    let may_overdraw = (is_missed || replica.tombstone)
        && turn.engine.has_precious()
        && turn.owns(turn.me(), replica.key.hash)
        && !planted!(turn.cluster.options, ReplayWithoutOverdraft);
    if may_overdraw {
        turn.engine.begin_replay(replica);
    }
    let merged = merge(turn);
    if may_overdraw {
        turn.engine.end_replay();
    }
    merged
}

/// Merges another node's replica, unless a newer version was here, is gone, and still has hints for other nodes.
pub(super) fn merge_past(turn: &mut Turn<'_>, incoming: &Replica<'_>, exempt: bool) -> Merge {
    if !is_usable(turn, incoming) {
        // Treat it as a miss, like an evicted item. Closing the link would bring the same replica again and again.
        return merge_past(turn, &turn.engine.tombstone(incoming.key, incoming.version.previous(), turn.now), exempt);
    }
    newer_and_gone(turn, incoming).unwrap_or_else(|| turn.engine.merge_past(incoming, turn.now, exempt))
}

/// Merges a replica by `merge_past`, and updates the key's unsaved write. `is_marked`: the upstream lacks the replica's write.
pub(super) fn merge_marked(turn: &mut Turn<'_>, incoming: &Replica<'_>, exempt: bool, is_marked: bool) -> Merge {
    if is_marked && !turn.engine.takes_marked() {
        return Merge::Busy;
    }
    let merged = merge_past(turn, incoming, exempt);
    match merged {
        Merge::Taken | Merge::Kept { .. } if is_marked => turn.engine.adopt(incoming),
        Merge::Taken => turn.engine.supersede(incoming.key.bytes, incoming.version),
        Merge::Kept { .. } | Merge::Busy => {}
    }
    merged
}

/// Handles an owner's response to the fetch of a key whose value cannot be read from flash.
///
/// # Errors
/// The frame is malformed.
pub(in crate::cluster) fn on_repair_answer(
    turn: &mut Turn<'_>,
    node: PeerId,
    key: &[u8],
    frame: &Frame<'_>,
) -> Result<(), FrameError> {
    repair::on_lost(turn, key);
    if frame.head.kind != Kind::Found || frame.meta.is_empty() || FoundFlags::APART.is_in(&frame.head) {
        return Ok(());
    }
    let replica = frame::read_replica(frame.meta, frame.value, turn.horizon())?.replica;
    if replica.key.bytes != key {
        return Ok(());
    }
    let is_repaired = turn.cluster.flash.repairs.has(&replica.key)
        && is_usable(turn, &replica)
        && turn.engine.repair_value(&replica, turn.now);
    turn.cluster.figures.repaired += u64::from(is_repaired);
    take_over(turn, node, frame)?;
    if is_repaired || turn.engine.presence(&replica.key) == Presence::NotCold {
        repair::end(turn, &replica.key);
    }
    Ok(())
}

/// Whether commands can work on a replica's value.
#[inline]
fn is_usable(turn: &Turn<'_>, incoming: &Replica<'_>) -> bool {
    incoming.typing.kind == call::Kind::STRING || incoming.tombstone || is_well_formed(turn, incoming)
}

/// Whether a replica's packed form is valid, which commands rely on. A type that this node lacks passes: no command reads it.
fn is_well_formed(turn: &Turn<'_>, incoming: &Replica<'_>) -> bool {
    turn.engine.registry().type_of(incoming.typing.kind).is_none_or(|row| match incoming.value {
        Value::Bytes(packed) => (row.check)(packed),
        packed => (row.check)(&packed.to_vec()),
    })
}

/// Merges a replica that has arrived in parts, with the same exception as `merge_past`.
pub(super) fn merge_arrival(turn: &mut Turn<'_>, incoming: &Replica<'_>, arrival: Arrival, exempt: bool) -> Merge {
    match newer_and_gone(turn, incoming) {
        Some(kept) => kept,
        None => turn.engine.merge_arrival(incoming, arrival, turn.now, exempt),
    }
}

fn newer_and_gone(turn: &mut Turn<'_>, incoming: &Replica<'_>) -> Option<Merge> {
    let newest = turn.cluster.hints.newest(incoming.key.bytes);
    let has_gone = newest > incoming.version && turn.engine.header_of(&incoming.key, turn.now).is_none();
    has_gone.then_some(Merge::Kept { version: newest })
}

/// Keeps hints for the nodes with these hashes: they are owners that lack the item.
pub(super) fn hint_node_hashes(turn: &mut Turn<'_>, replica: &Replica<'_>, node_hashes: &[u64]) {
    for &node_hash in node_hashes {
        hint_others(turn, replica, turn.cluster.view.peer_with_hash(node_hash));
    }
}

/// Keeps hints for the owners of a replica that this node does not own, so that they get it and it does not stay here.
pub(super) fn hint_owners(turn: &mut Turn<'_>, replica: &Replica<'_>) {
    let owners = turn.owners(turn.bucket_of(replica.key.hash));
    hint_others(turn, replica, owners);
    hint_pending(turn, replica);
}

/// Keeps a hint for each next owner. During a ring change, the nodes that fill them have not seen a replica that reaches an owner
/// from elsewhere.
pub(super) fn hint_pending(turn: &mut Turn<'_>, replica: &Replica<'_>) {
    hint_others(turn, replica, turn.cluster.view.pending(turn.bucket_of(replica.key.hash)));
}

fn hint_others(turn: &mut Turn<'_>, replica: &Replica<'_>, nodes: impl IntoIterator<Item = PeerId>) {
    let me = turn.me();
    nodes.into_iter().filter(|&node| node != me).for_each(|node| turn.hint(node, &replica.key, replica.version));
}
