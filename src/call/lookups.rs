//! Counts the hits and misses of Redis commands that read keys, for `INFO stats`.
//!
//! Lives here: the two counters. Not here: plain gets (`metrics`), which commands count (`Work::count_reads`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The counters of one engine, or of the transaction thread. They have one writer at a time.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    hits: AtomicU64,
    misses: AtomicU64,
}

/// A reading of such counters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LookupCounts {
    pub hits: u64,
    pub misses: u64,
}

impl Lookups {
    #[inline]
    pub fn count(&self, is_hit: bool) {
        let counter = if is_hit { &self.hits } else { &self.misses };
        counter.store(counter.load(Relaxed) + 1, Relaxed);
    }

    pub fn read(&self) -> LookupCounts {
        LookupCounts { hits: self.hits.load(Relaxed), misses: self.misses.load(Relaxed) }
    }
}
