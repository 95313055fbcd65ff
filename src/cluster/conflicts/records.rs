//! A write on one side of a split, and the delete of its whole record on the other.
//!
//! ```text
//!   N deletes the record, S writes a key:   N judges the run of S against its delete, as against a tombstone of the key
//!   N writes a key, S deletes the record:   S cannot name the key, so N judges each write of its own in that record
//! ```
//!
//! Lives here: these two cases. Not here: every other verdict (`conflicts`), the delete itself (`engine::replication::record_tombstones`).

use super::absences::Absence;
use super::own_writes::{OwnWrite, own_write, written};
use super::runs::Written;
use super::{Conflict, losers, replaced};
use crate::call::databases::records::Record;
use crate::cluster::Turn;
use crate::engine::Covered;
use crate::key::{Key, KeyScratch, database_of};
use crate::version::Version;

/// The last write of a key here. A delete of its record by this core counts as one.
pub(super) fn last_write(turn: &mut Turn<'_>, key: &Key<'_>) -> Option<Written> {
    let here = turn.engine.header_of(key, turn.now).map(|here| written(&here));
    let version = turn.engine.record_deleted_at(key);
    let is_deleted = version > here.map_or(Version::NONE, |here| here.version) && is_own_delete(turn, key, version);
    if is_deleted { Some(Written { version, cas: 0, is_deleted }) } else { here }
}

/// Judges the items that the deletes of records have removed or left since the last tick.
pub(super) fn tick(turn: &mut Turn<'_>) {
    let splits = &turn.cluster.splits;
    let value_bytes_max = if splits.report.keeps_any() { turn.engine.losers_bytes_max() } else { 0 };
    let (covered, missed_count) = turn.engine.take_covered(!splits.absences.is_empty(), value_bytes_max);
    (0..missed_count).for_each(|_| turn.cluster.splits.report.note_unchecked());
    covered.iter().for_each(|covered| judge(turn, covered));
}

fn judge(turn: &mut Turn<'_>, &Covered { ref key, version, deleted_at, ref loser }: &Covered) {
    let key = Key::new(key);
    let (is_kept, has_won) = (turn.cluster.splits.report.keeps_key(key.bytes), version > deleted_at);
    if is_kept && !has_won {
        replaced::add(turn, &key, version, |_| loser.clone());
    }
    let Some(own) = own_write(turn, &key, Written { version, cas: 0, is_deleted: false }) else { return };
    // Only the first owner judges here: it hears of any other node's writes by their runs.
    if is_own_delete(turn, &key, deleted_at) || turn.owners(turn.bucket_of(key.hash)).first() != Some(&turn.me()) {
        return;
    }
    // A crawl that begins anew lists a survivor again.
    if turn.cluster.splits.own.get(&key.whole_hash()).is_some_and(|known| has_won && known.counted == deleted_at) {
        return;
    }
    let has_both = |absence: &&Absence| absence.spans_own(version) && absence.meets_theirs(deleted_at, deleted_at);
    let Some(absence) = turn.cluster.splits.absences.iter().find(has_both) else { return };
    let node = turn.cluster.view.id_of(turn.cluster.links.link(absence.link).node).as_str().into();
    let (place, name) = database_of(key.bytes);
    turn.cluster.splits.report.note(Conflict { place, name: name.into(), node, unix_ms: turn.now.unix_ms, has_won });
    if has_won {
        on_delete_lost(turn, &key, OwnWrite { counted: deleted_at, ..own });
    } else if is_kept {
        losers::keep(turn, key.bytes, version, loser.clone());
    }
}

/// Handles a write that has outlived the other side's delete of its record, the version `counted`.
fn on_delete_lost(turn: &mut Turn<'_>, key: &Key<'_>, own: OwnWrite) {
    let winner =
        turn.engine.header_of(key, turn.now).map(|here| written(&here)).filter(|here| here.version == own.written.version);
    let splits = &mut turn.cluster.splits;
    if let Some(winner) = winner {
        splits.remember(key.whole_hash(), OwnWrite { written: winner, ..own });
        splits.own.entry(key.whole_hash()).and_modify(|known| known.counted = own.counted);
        splits.reload(key.bytes, winner);
    }
    if splits.report.keeps_key(key.bytes) {
        losers::keep(turn, key.bytes, own.counted, Some(crate::call::losers::encode_delete(own.counted)));
    }
}

/// Whether this core has given the delete of a key's record its version. Two nodes may have the same bits.
fn is_own_delete(turn: &Turn<'_>, key: &Key<'_>, version: Version) -> bool {
    let taken =
        |record: Record<'_>| turn.cluster.splits.taken.get(&record.tombstone(&mut KeyScratch::new()).whole_hash()).copied();
    turn.engine.may_have_given(version) && Record::of_key(key.bytes).and_then(taken) != Some(version)
}
