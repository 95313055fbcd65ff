//! Persists hints, dirty partitions and tails, so that handoff resumes after a restart.
//!
//! ```text
//!   end of a turn    an entry for each changed hint, dirty mark and state, in the same turn of the log as the items
//!   log cleaning     an entry that is still current is written again
//!   snapshot         entries for everything
//!   start            entries in order --> hints and marks as they were, and a tail for every other node
//! ```
//!
//! The log may have lost its last hints, and replicas may have been in flight. Their versions lie above the watermark
//! (`watermark`), so the *tail*, which owners exchange after a restart, covers them.
//!
//! Lives here: writing and restoring these entries (`Note`). Not here: their format (`log_entries`), files (`crate::disk`), the
//! deliveries (`handoff`).

use std::collections::BTreeMap;

use super::log_entries::{Note, OwnState, PeerState};
use crate::cluster::handoff::hints::{Subjects, Tail};
use crate::cluster::mistakes::planted;
use crate::cluster::view::{self, PeerId};
use crate::cluster::{Turn, conflicts, handoff};
use crate::key::routing_hash;
use crate::peer::agreement::Kept;
use crate::version::Version;

/// The states that were last written to the log.
#[derive(Default)]
pub(in crate::cluster) struct Ledger {
    own: Option<OwnState>,
    /// By `PeerId`.
    peers: Vec<Option<PeerState>>,
    loaded: Loaded,
}

/// The last entries of each core of the previous run, during a start. If the number of cores has changed, several of them had a
/// part of this core's keys.
#[derive(Default)]
struct Loaded {
    own: BTreeMap<u16, OwnState>,
    peers: BTreeMap<(PeerId, u16), PeerState>,
    marks: BTreeMap<(PeerId, u32, u16), Version>,
    is_damaged: bool,
}

/// Writes a journal entry for every change since the last call. O(nodes) if there is none.
pub(in crate::cluster) fn write_changes(turn: &mut Turn<'_>) {
    let mut bytes = Vec::new();
    let mut write = |turn: &mut Turn<'_>, note: Note<'_>| {
        note.encode(turn.core.0, &mut bytes);
        turn.engine.journal_ring_note(&bytes);
    };
    let nodes = turn.cluster.view.peers_count();
    turn.cluster.ledger.peers.resize(nodes, None);
    // Include former members: the removal of their hints is logged too.
    for node in (0..nodes).map(|index| PeerId(index as u16)) {
        if let Some(subjects) = turn.cluster.hints.take_changes(node) {
            write_subjects(turn, node, &subjects, &mut write);
        }
        let state = peer_state(turn, node);
        if turn.cluster.ledger.peers[node.index()].replace(state) != Some(state) {
            write(turn, Note::Peer { node_hash: hash_of(turn, node), state });
        }
    }
    let own = own_state(turn);
    if turn.cluster.ledger.own.replace(own) != Some(own) {
        write(turn, Note::Own(own));
    }
}

/// Stops collecting changes once the log is turned off.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    if turn.cluster.ledger.own.is_some() && !turn.engine.has_journal() {
        turn.cluster.ledger = Ledger::default();
        turn.cluster.hints.ignore_changes();
    }
}

/// Passes entries for the whole state to `put`.
pub(in crate::cluster) fn write_all(turn: &mut Turn<'_>, put: &mut dyn FnMut(&[u8])) {
    let mut bytes = Vec::new();
    let mut write = |turn: &mut Turn<'_>, note: Note<'_>| {
        note.encode(turn.core.0, &mut bytes);
        put(&bytes);
    };
    for &node in turn.cluster.links.everyone().iter() {
        let subjects = turn.cluster.hints.target(node).subjects();
        write_subjects(turn, node, &subjects, &mut write);
        write(turn, Note::Peer { node_hash: hash_of(turn, node), state: peer_state(turn, node) });
    }
    write(turn, Note::Own(own_state(turn)));
}

fn write_subjects(turn: &mut Turn<'_>, node: PeerId, subjects: &Subjects, write: &mut impl FnMut(&mut Turn<'_>, Note<'_>)) {
    if planted!(turn.cluster.options, HintsUnsaved) {
        return;
    }
    let node_hash = hash_of(turn, node);
    for key in &subjects.keys {
        let version = turn.cluster.hints.get(node, key).map(|hint| hint.version);
        write(turn, Note::Hint { node_hash, key, version });
    }
    for &partition in &subjects.partitions {
        if turn.has_partition(partition) {
            let version = turn.cluster.hints.target(node).dirty_version(partition);
            write(turn, Note::Mark { node_hash, partition, version });
        }
    }
}

/// Whether an entry of the oldest log file must be written again. The removal of a hint or mark need not: no older entry is left.
pub(in crate::cluster) fn is_current(turn: &Turn<'_>, bytes: &[u8]) -> bool {
    let Ok((_, note)) = Note::decode(bytes) else { return false };
    let (hints, ledger) = (&turn.cluster.hints, &turn.cluster.ledger);
    let holds = |node_hash, holds: &dyn Fn(PeerId) -> bool| other_node(turn, node_hash).is_some_and(holds);
    match note {
        Note::Own(own) => ledger.own == Some(own),
        Note::Peer { node_hash, state } => holds(node_hash, &|node| ledger.peers.get(node.index()) == Some(&Some(state))),
        Note::Mark { version: None, .. } | Note::Hint { version: None, .. } => false,
        Note::Mark { node_hash, partition, version } => {
            holds(node_hash, &|node| hints.target(node).dirty_version(partition) == version)
        }
        Note::Hint { node_hash, key, version } => {
            holds(node_hash, &|node| hints.get(node, key).map(|hint| hint.version) == version)
        }
    }
}

/// Restores one entry of the previous run. Skips entries about other cores' keys and about former members.
pub(in crate::cluster) fn restore(turn: &mut Turn<'_>, bytes: &[u8]) {
    let Ok((core, note)) = Note::decode(bytes) else {
        turn.cluster.ledger.loaded.is_damaged = true;
        return;
    };
    match note {
        Note::Own(own) => _ = turn.cluster.ledger.loaded.own.insert(core, own),
        Note::Peer { node_hash, state } => {
            let Some(node) = other_node(turn, node_hash) else { return };
            turn.cluster.ledger.loaded.peers.insert((node, core), state);
        }
        Note::Mark { node_hash, partition, version } => {
            let Some(node) = other_node(turn, node_hash).filter(|_| turn.has_partition(partition)) else { return };
            let marks = &mut turn.cluster.ledger.loaded.marks;
            match version {
                Some(version) => marks.insert((node, partition, core), version),
                None => marks.remove(&(node, partition, core)),
            };
        }
        Note::Hint { node_hash, key, version } => {
            let hash = routing_hash(key);
            let Some(node) = other_node(turn, node_hash).filter(|_| turn.routes.core_of(hash) == turn.core) else { return };
            turn.cluster.hints.restore(node, key, version, turn.partition_of(hash), turn.now);
        }
    }
}

/// Completes the restore after all records are loaded. After damage the watermark is reset, so all owners exchange everything.
pub(in crate::cluster) fn finish_restore(turn: &mut Turn<'_>, is_damaged: bool) {
    let loaded = std::mem::take(&mut turn.cluster.ledger.loaded);
    let is_damaged = is_damaged || loaded.is_damaged;
    turn.cluster.hints.finish_restore();
    if loaded.own.is_empty() && !is_damaged && turn.engine.statistics().items_count == 0 {
        return;
    }
    let mut kept = loaded.own.values().map(|own| own.kept).reduce(Kept::least).unwrap_or_default();
    if is_damaged {
        kept.version = Version::NONE;
    }
    turn.cluster.watermark.set(kept);
    turn.cluster.restored.add(kept);
    for ((node, partition, _), version) in loaded.marks {
        turn.cluster.hints.mark(node, partition, version);
    }
    let view = turn.cluster.view.id().0;
    let is_same_ring = !loaded.own.is_empty() && loaded.own.values().all(|own| own.view == view);
    let tail = match is_same_ring {
        _ if turn.cluster.view.owns_nothing() || planted!(turn.cluster.options, OwnTailUnsent) => Tail::NONE,
        true => Tail { unsure_above: kept.version, ..Tail::NONE },
        false => Tail::EVERYTHING,
    };
    for &node in turn.cluster.links.everyone().iter() {
        let states = || loaded.peers.range((node, 0)..=(node, u16::MAX)).map(|(_, state)| state);
        let incarnation = states().map(|state| state.incarnation).reduce(|a, b| if a == b { a } else { 0 });
        turn.cluster.handoffs.set_incarnation(node, incarnation.unwrap_or(0));
        turn.cluster.hints.add_tail(node, states().map(|state| state.tail).fold(tail, Tail::union));
        if states().any(|state| state.has_lost) {
            turn.cluster.hints.note_lost(node);
        }
    }
    // If all clocks were set back, the ring's versions are still as far ahead as those on this disk.
    turn.cluster.latest_time = turn.cluster.latest_time.max(turn.engine.clock().given_at());
    conflicts::on_restored(turn);
    handoff::on_restored(turn, loaded.own.values().any(|own| own.has_lost));
}

fn own_state(turn: &Turn<'_>) -> OwnState {
    let has_lost = turn.engine.evicted_count() > 0 || turn.cluster.handoffs.has_purged();
    OwnState { kept: turn.cluster.watermark.kept(), view: turn.cluster.view.id().0, has_lost }
}

fn peer_state(turn: &Turn<'_>, node: PeerId) -> PeerState {
    let backlog = turn.cluster.hints.target(node);
    let has_lost = backlog.dirty_count() > 0 && !turn.has_all_for(node);
    PeerState { incarnation: turn.cluster.handoffs.incarnation(node), tail: backlog.tail(), has_lost }
}

fn hash_of(turn: &Turn<'_>, node: PeerId) -> u64 {
    view::node_hash(turn.cluster.view.id_of(node))
}

fn other_node(turn: &Turn<'_>, node_hash: u64) -> Option<PeerId> {
    turn.cluster.view.peer_with_hash(node_hash).filter(|&node| node != turn.me())
}
