//! The engine's words as records of the storage, which knows no engine.
//!
//! Lives here: that table, and the topics of notes, which are part of the format. Not here: bytes (`disk`), the way back (`loader`).

use crate::disk::Record;
use crate::engine::{Noted, Part};
use crate::time::Timestamp;
use crate::version::Version;

/// The parts of a structure follow. The note's bytes are the key, and its version names the copy.
pub(in crate::shard) const BEGIN: u8 = 0;
/// A record was deleted with the note's version. Its bytes are the key of the record's tombstone.
pub(in crate::shard) const COVER: u8 = 5;
/// Bytes of the cluster.
pub(super) const RING: u8 = 64;
/// A write that its upstream lacks.
pub(super) const UNSAVED: u8 = 65;
/// The moment in a `Record::FlushAt` that cancels a planned flush.
pub(super) const NO_FLUSH: Timestamp = Timestamp { unix_ms: 0 };

#[inline(always)]
pub(in crate::shard) fn record(noted: Noted<'_>) -> Record<'_> {
    match noted {
        Noted::Item(replica, uses) => Record::Item { replica, uses },
        Noted::Stub(replica, uses) => Record::Stub { replica, uses },
        Noted::Begin { key, copy } => Record::Note { topic: BEGIN, version: copy, bytes: key },
        Noted::Part(replica, Part { index, is_last, total_bytes }) => Record::Part { replica, index, is_last, total_bytes },
        Noted::Change { replica, base } => Record::Change { replica, base },
        Noted::Dropped(key) => Record::Dropped { key, version: Version::NONE },
        Noted::Cover(bytes, version) => Record::Note { topic: COVER, version, bytes },
        Noted::Fence(version) => Record::Fence(version),
        Noted::PlannedFlush(at) => Record::FlushAt(at.unwrap_or(NO_FLUSH)),
        Noted::PartitionFence(partition, version) => Record::PartitionFence { partition, version },
        Noted::Unsaved(bytes) => Record::Note { topic: UNSAVED, version: Version::NONE, bytes },
        Noted::Ring(bytes) => Record::Note { topic: RING, version: Version::NONE, bytes },
    }
}
