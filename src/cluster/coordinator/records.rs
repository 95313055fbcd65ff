//! Handles the deletion of a record in a ring.
//!
//! ```text
//!   RECORD DEL R      is routed and queued as a command on R; replicas, hints and fetches carry the record's tombstone
//!   FETCH {R}:x  -->  no item here, and R was deleted  -->  FOUND: that tombstone, so the requester drops all its keys of the tag
//! ```
//!
//! Lives here: the conditions for such a delete, and that response. Not here: range tombstones
//! (`engine::replication::record_tombstones`), their key (`call::databases::records`).

use crate::call::databases::records::Record;
use crate::cluster::Turn;
use crate::cluster::mistakes::planted;
use crate::cluster::reply::with_command;
use crate::cluster::state::operations::OperationId;
use crate::cluster::view::PeerId;
use crate::command::{Effect, Error, Replica};
use crate::key::{Key, KeyScratch};
use crate::peer::agreement::Feature;
use crate::peer::frame;
use crate::resp::errors::RECORD_DEL_NOT_SHARED;
use crate::version::Version;

/// The reason why the delete of a record cannot run now.
pub(in crate::cluster) enum Obstacle {
    /// A lock holder has read a key of the record, and is about to write it.
    Hold,
    Refusal(Error),
}

/// The obstacle to executing a request now. Only the delete of a record can have one.
#[inline]
pub(in crate::cluster) fn obstacle(turn: &mut Turn<'_>, id: OperationId) -> Option<Obstacle> {
    let op = turn.op(id).filter(|op| op.effect == Effect::Once)?;
    frame::call_of(op.stored.meta()).filter(|call| call.has_more_keys)?;
    let (hash, started_at) = (op.hash, op.started_at);
    with_command(turn, id, |_, execute| Record::deleted_by(&execute.command).map(|_| ()))??;
    if turn.cluster.links.others().any(|node| is_older(turn, node)) {
        return Some(Obstacle::Refusal(Error::Line(RECORD_DEL_NOT_SHARED)));
    }
    // The holder may be waiting for the key `R`, behind this request. It then loses its lock, as if the coordinator had changed.
    (turn.at < started_at + HOLD_WAIT_MS && turn.cluster.holds.has_other(hash, 0, turn.at)).then_some(Obstacle::Hold)
}

/// For a key that is absent here, returns the tombstone of its record if the record was deleted after `lacks`. Without it, a node
/// that has missed the delete would answer with its own item.
pub(in crate::cluster) fn tombstone_for<'b>(
    turn: &Turn<'_>,
    (node, lacks): (Option<PeerId>, Option<Version>),
    key: &Key<'b>,
    buffer: &'b mut KeyScratch,
) -> Option<Replica<'b>> {
    let (known, hints) = (turn.engine.record_deleted_at(key), &turn.cluster.hints);
    let lacking = node.filter(|&node| !hints.is_clean(node));
    if (known.is_none() && lacking.is_none()) || planted!(turn.cluster.options, RecordUntold) {
        return None;
    }
    let tombstone = Record::of_key(key.bytes)?.tombstone(buffer);
    // A hint outlives its tombstone. As in a replay, it stands for the version before its own.
    let hint = lacking.and_then(|node| hints.get(node, tombstone.bytes)).filter(|_| tombstone.hash == key.hash);
    let version = known.max(hint.map_or(Version::NONE, |hint| hint.version.previous()));
    // An older release accepts only the key that it has asked for.
    let is_older = node.is_none_or(|node| is_older(turn, node));
    let (key, version) = if is_older { (*key, version.previous()) } else { (tombstone, version) };
    (version > lacks.unwrap_or_default()).then(|| turn.engine.tombstone(key, version, turn.now))
}

/// Whether a key is the tombstone of a record with this routing hash, which may answer the fetch of any key with that hash.
pub(in crate::cluster) fn is_tombstone_at(key: &Key<'_>, hash: u64) -> bool {
    key.hash == hash && Record::of_tombstone(key.bytes).is_some()
}

fn is_older(turn: &Turn<'_>, node: PeerId) -> bool {
    turn.cluster.links.agreement(node).is_some_and(|other| !other.has(Feature::Records))
}

/// Passes the injected faults for range tombstones (covers) on to the engine.
#[cfg(feature = "planted_faults")]
pub(in crate::cluster) fn plant(turn: &mut Turn<'_>) {
    use crate::cluster::Mistake;
    use crate::engine::CoverMistake;
    for (mistake, of_covers) in [
        (Mistake::RecordNotMerged, CoverMistake::NotMerged),
        (Mistake::RecordLateCopiesTaken, CoverMistake::LateCopiesTaken),
        (Mistake::RecordUnswept, CoverMistake::EndedEarly),
        (Mistake::RecordHidesLaterWrites, CoverMistake::LaterWritesHidden),
    ] {
        if turn.is_planted(mistake) {
            turn.engine.plant_in_covers(of_covers);
        }
    }
}

/// Longest wait of a delete for lock holders, in milliseconds. They take a round trip or two.
const HOLD_WAIT_MS: u64 = 200;
