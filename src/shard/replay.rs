//! An engine that copies another one record by record, as a follower of a Raft group does.
//!
//! Unlike a start from disk (`disk::Loader`), nothing may be left out or come late: each record fits, or the copy is useless.
//!
//! Lives here: records out of one engine and into another. Not here: their bytes (`disk`), their order and their time (`ordered`).

use super::disk::loader::is_sound;
use super::disk::records::{BEGIN, COVER, record};
use crate::call::{Kind, Large};
use crate::command::{Replica, Value};
use crate::disk::Record;
use crate::engine::{Copier, Engine, Noted, Pass, Restored, Target};
use crate::time::Timestamp;
use crate::version::Version;

/// Yields the changes since the last call, and returns their number. The engine's journal must be open.
pub(crate) fn drain(engine: &mut Engine, now: Timestamp, mut put: impl FnMut(Record<'_>)) -> usize {
    engine.drain_journal(now, |noted| {
        if !matches!(noted, Noted::PlannedFlush(_)) {
            put(record(noted));
        }
    })
}

/// Yields all items at once. O(items).
pub(crate) fn walk(engine: &mut Engine, now: Timestamp, mut put: impl FnMut(Record<'_>)) {
    let (mut pass, mut copier, mut has_more) = (Pass::new(Version::MAX), Copier::new(Target::Snapshot), true);
    let put = &mut |noted: Noted<'_>| put(record(noted));
    while has_more {
        has_more = pass.step(engine, now, &mut copier, put).is_some();
        while copier.step(engine, put).is_some() {}
    }
}

/// The structure whose parts are coming, with the name of its copy.
#[derive(Default)]
pub(crate) struct Replay {
    copy: Version,
    large: Option<Box<dyn Large>>,
}

impl Replay {
    /// # Errors
    /// Why the record does not fit.
    pub fn take(&mut self, engine: &mut Engine, record: &Record<'_>, now: Timestamp) -> Result<(), &'static str> {
        engine.set_time(now);
        match *record {
            Record::Item { ref replica, .. } if is_sound(replica) => return take_item(engine, replica),
            Record::Part { ref replica, is_last, .. } if is_sound(replica) => return self.take_part(engine, replica, is_last),
            Record::Change { ref replica, base } if is_sound(replica) && engine.restore_changes(replica, base) => {}
            Record::Dropped { ref key, .. } => engine.forget(key, now),
            Record::Fence(version) if Engine::is_possible(version) => engine.raise_fence(version),
            Record::Note { topic: BEGIN, version, .. } => *self = Self { copy: version, large: None },
            Record::Note { topic: COVER, version, bytes } => engine.restore_cover(bytes, version),
            _ => return Err(UNFIT),
        }
        Ok(())
    }

    fn take_part(&mut self, engine: &mut Engine, replica: &Replica<'_>, is_last: bool) -> Result<(), &'static str> {
        let begin = engine.registry().type_of(replica.typing.kind).and_then(|row| row.begin).ok_or(UNKNOWN_TYPE)?;
        let mut large = self.large.take().unwrap_or_else(begin);
        if !matches!(replica.value, Value::Bytes(part) if large.change(part, true)) || (is_last && !large.change(&[], false)) {
            return Err(UNFIT);
        }
        if !is_last {
            self.large = Some(large);
            return Ok(());
        }
        // A snapshot's copy has no name, and a leader logs a structure without one whole at its next write. All replicas have a long
        // one in this form, because the snapshot of its group was built from the log.
        let is_shared = self.copy == Version::NONE && large.packed_bytes() > SHARED_BYTES_MIN;
        taken(engine.restore_structure(replica, large, if is_shared { replica.version } else { self.copy }))
    }
}

fn take_item(engine: &mut Engine, replica: &Replica<'_>) -> Result<(), &'static str> {
    if replica.typing.kind != Kind::STRING {
        let check = engine.registry().type_of(replica.typing.kind).ok_or(UNKNOWN_TYPE)?.check;
        if !matches!(replica.value, Value::Bytes(packed) if check(packed)) {
            return Err(UNFIT);
        }
    }
    taken(engine.restore_item(replica))
}

fn taken(restored: Restored) -> Result<(), &'static str> {
    if restored == Restored::Skipped { Err("an item for which there is no memory") } else { Ok(()) }
}

const UNFIT: &str = "a record that does not fit the item";
const UNKNOWN_TYPE: &str = "a value of a type that this node lacks";
/// An ordered group with a longer structure is large.
const SHARED_BYTES_MIN: usize = 8 << 20;
