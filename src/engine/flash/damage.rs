//! Finds cold values whose bytes do not match their checksums, for a snapshot and for a start.
//!
//! Unlike an error of the disk, such damage does not pass, so repeating the read is of no use.
//!
//! Lives here: these two questions. Not here: a client's read of a damaged value (`access`), its repair (`replication`).

use std::cmp::Reverse;

use super::cleaning::ColdCursor;
use super::reads::Read;
use super::stub::Stub;
use crate::engine::Engine;
use crate::key::Key;

impl Engine {
    /// Whether the read table has found the value of a key damaged.
    pub(in crate::engine) fn is_value_damaged(&self, key: &Key<'_>) -> bool {
        self.find_stub(key).is_some_and(|item| self.is_read_damaged(&item.stub))
    }

    fn is_read_damaged(&self, stub: &Stub) -> bool {
        self.flash.as_ref().and_then(|flash| flash.reads.get(stub.address)).is_some_and(Read::is_damaged)
    }

    /// Whether the files lack all of this shard's newest cold values, as an earlier copy of them does. Blocks for a few reads.
    pub(crate) fn lacks_newest_values(&mut self) -> bool {
        let (stubs, Some(statistics)) = (self.newest_stubs(), self.flash.as_ref().map(|flash| flash.statistics)) else {
            return false;
        };
        // One damaged value says nothing about its file.
        let lacks_all = stubs.len() > 1 && stubs.iter().all(|stub| self.read_blocking(*stub) && self.is_read_damaged(stub));
        self.flash.iter_mut().for_each(|flash| flash.statistics = statistics);
        lacks_all
    }

    /// The stubs with the highest versions in the segments with the highest versions.
    fn newest_stubs(&self) -> Vec<Stub> {
        let is_cold_segment = |id: &usize| {
            self.log.extent_if(*id).is_some_and(|extent| extent.queue.is_cold() && extent.value_record().is_none())
        };
        let mut segments: Vec<u32> = (0..self.log.extents_end()).filter(is_cold_segment).map(|id| id as u32).collect();
        segments.sort_unstable_by_key(|id| Reverse(self.log.extent(*id).version_max));
        let mut records = Vec::new();
        for id in segments {
            for location in ColdCursor::records_of(&self.log, id as usize) {
                let record = self.log.record(location);
                let is_live =
                    || self.slot_of(record.key(), self.hash_at(location)).is_some_and(|slot| slot.location() == location);
                // The load may have spilled newer values.
                let is_saved = |stub: Stub| self.flash.as_ref().is_some_and(|flash| flash.holdings.regions.is_restored(&stub));
                if record.stub().is_some_and(is_saved) && is_live() && !self.is_flushed_or_covered(record) {
                    records.push(record);
                }
            }
            if records.len() >= NEWEST_COUNT {
                break;
            }
        }
        records.sort_unstable_by_key(|record| Reverse(record.version()));
        records.iter().take(NEWEST_COUNT).filter_map(|record| record.stub()).collect()
    }
}

/// The values of each shard that a start reads.
const NEWEST_COUNT: usize = 8;
