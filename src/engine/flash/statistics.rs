//! The counts of one shard's flash tier.
//!
//! Lives here: the counts. Not here: their names for clients (`node`).

use super::ask::Errno;
use crate::engine::Engine;

/// Totals since the start, unless a field says "now".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Values on flash now, and their bytes there.
    pub values_count: u64,
    pub live_bytes: u64,
    /// Values that have left memory, and their bytes before compression.
    pub spilled_count: u64,
    pub spilled_bytes: u64,
    /// Values that cleaning has copied to another region.
    pub moved_count: u64,
    /// Values that have returned to memory because they were read again.
    pub promoted_count: u64,
    /// Bytes of successful writes, padding and cleaning included.
    pub written_bytes: u64,
    /// Finished reads of the disk, and their bytes.
    pub reads_count: u64,
    pub read_bytes: u64,
    /// Reads among them for which the core has stood still.
    pub blocking_reads_count: u64,
    /// Cold values that commands have used.
    pub hits_count: u64,
    /// Evictions by cause. The five add up to those of the engine.
    pub evicted_disk_full: u64,
    pub evicted_disk_slow: u64,
    pub evicted_write_budget: u64,
    /// Values of a cache that were dropped because they could not be read.
    pub evicted_unreadable: u64,
    /// Keys and short values have filled the memory.
    pub evicted_memory: u64,
    /// The stored bytes of the cold values among `evicted_disk_full`.
    pub evicted_bytes: u64,
    /// Reads and writes under way now, and the age of the oldest.
    pub pending_count: u64,
    pub waited_ms: u64,
    /// A failed write is being repeated now.
    pub has_failed_write: bool,
    pub read_errors_count: u64,
    pub checksum_errors_count: u64,
    pub write_errors_count: u64,
    /// The error of the last read or write that has failed.
    pub last_error: Option<Errno>,
}

impl Engine {
    /// `None` without a flash tier. O(reads under way).
    pub(crate) fn flash_statistics(&self) -> Option<Statistics> {
        let flash = self.flash.as_ref()?;
        let Statistics { evicted_disk_full, evicted_disk_slow, evicted_write_budget, evicted_unreadable, .. } =
            flash.statistics;
        let explained_count = evicted_disk_full + evicted_disk_slow + evicted_write_budget + evicted_unreadable;
        Some(Statistics {
            evicted_memory: self.statistics.evicted.saturating_sub(explained_count),
            pending_count: (flash.reads.asked_count() + flash.writes.sealed_count()) as u64,
            waited_ms: flash.writes.waited_ms(self.now).max(flash.reads.waited_ms(self.now)),
            has_failed_write: flash.writes.has_failed(),
            values_count: flash.holdings.values_count,
            live_bytes: flash.holdings.live_bytes,
            ..flash.statistics
        })
    }
}
