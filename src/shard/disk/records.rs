//! The engine's words as records of the storage, which knows no engine.
//!
//! Lives here: that table, and the topics of notes, which are part of the format. Not here: bytes (`disk`), the way back (`loader`).

use crate::disk::Record;
use crate::engine::{FenceId, FenceScope, Noted, Part};
use crate::key::PARTITIONS_COUNT;
use crate::time::Timestamp;
use crate::version::Version;

/// The parts of a structure follow. The note's bytes are the key, and its version names the copy.
pub(in crate::shard) const BEGIN: u8 = 0;
/// A record was deleted with the note's version. Its bytes are the key of the record's tombstone.
pub(in crate::shard) const COVER: u8 = 5;
/// The fence of a cache beside kept databases has the note's version. Its two bytes are the partition, the lower one first.
const CACHE_FENCE: u8 = 6;
/// The string of the note's version follows, and later changes may move its expiry. The note has no bytes.
pub(super) const RENEWABLE: u8 = 7;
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
        Noted::Renewable(version) => Record::Note { topic: RENEWABLE, version, bytes: &[] },
        Noted::Begin { key, copy } => Record::Note { topic: BEGIN, version: copy, bytes: key },
        Noted::Part(replica, Part { index, is_last, total_bytes }) => Record::Part { replica, index, is_last, total_bytes },
        Noted::Change { replica, base } => Record::Change { replica, base },
        Noted::Dropped(key) => Record::Dropped { key, version: Version::NONE },
        Noted::Cover(bytes, version) => Record::Note { topic: COVER, version, bytes },
        Noted::Fence(version) => Record::Fence(version),
        Noted::PlannedFlush(at) => Record::FlushAt(at.unwrap_or(NO_FLUSH)),
        Noted::PartitionFence(FenceId { partition, scope }, version) => match scope {
            FenceScope::All => Record::PartitionFence { partition, version },
            FenceScope::Cache => Record::Note { topic: CACHE_FENCE, version, bytes: &PARTITIONS[partition as usize] },
        },
        Noted::Unsaved(bytes) => Record::Note { topic: UNSAVED, version: Version::NONE, bytes },
        Noted::Ring(bytes) => Record::Note { topic: RING, version: Version::NONE, bytes },
    }
}

/// The fence that a record sets, if it is one of a partition.
pub(super) fn partition_fence(record: &Record<'_>) -> Option<(FenceId, Version)> {
    match *record {
        Record::PartitionFence { partition, version } => Some((FenceId { partition, scope: FenceScope::All }, version)),
        Record::Note { topic: CACHE_FENCE, version, bytes: &[low, high] } => {
            Some((FenceId { partition: u16::from_le_bytes([low, high]).into(), scope: FenceScope::Cache }, version))
        }
        _ => None,
    }
}

/// The bytes of each partition's number, for a note to borrow.
static PARTITIONS: [[u8; 2]; PARTITIONS_COUNT as usize] = {
    let (mut numbers, mut partition) = ([[0; 2]; PARTITIONS_COUNT as usize], 0);
    while partition < numbers.len() {
        numbers[partition] = (partition as u16).to_le_bytes();
        partition += 1;
    }
    numbers
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_of_a_cache_fence_keeps_its_bytes() {
        let (id, version) = (FenceId { partition: 0x0a0b, scope: FenceScope::Cache }, Version::from_bits(7));
        let note = record(Noted::PartitionFence(id, version));
        assert!(matches!(note, Record::Note { topic: 6, bytes: [0x0b, 0x0a], .. }));
        assert_eq!(partition_fence(&note), Some((id, version)));
    }
}
