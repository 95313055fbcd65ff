//! A counting filter of hashes: one thread changes it under a lock, and the cores read it without one.
//!
//! Lives here: the filter. Not here: its uses (`waiters`, `waiter_keys`).

use std::fmt;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// A multiset of hashes that may seem to contain others too.
pub(crate) struct HashFilter {
    /// The sum of `counts`, so that a reader of an empty filter needs one cache line only.
    total_count: AtomicU32,
    counts: [AtomicU32; COUNTERS_COUNT],
}

impl HashFilter {
    pub(super) fn insert(&self, hash: u64) {
        self.counters(hash).into_iter().for_each(|count| count.store(count.load(Relaxed) + 1, Relaxed));
    }

    /// Removes a hash that was inserted.
    pub(super) fn remove(&self, hash: u64) {
        self.counters(hash).into_iter().for_each(|count| count.store(count.load(Relaxed) - 1, Relaxed));
    }

    #[inline]
    pub fn may_contain(&self, hash: u64) -> bool {
        self.counters(hash).iter().all(|count| count.load(Relaxed) > 0)
    }

    #[inline]
    fn counters(&self, hash: u64) -> [&AtomicU32; 2] {
        [&self.total_count, &self.counts[hash as usize % COUNTERS_COUNT]]
    }
}

impl Default for HashFilter {
    fn default() -> Self {
        Self { total_count: AtomicU32::new(0), counts: [const { AtomicU32::new(0) }; COUNTERS_COUNT] }
    }
}

impl fmt::Debug for HashFilter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HashFilter").finish_non_exhaustive()
    }
}

/// With a hundred hashes in the filter, one other in forty seems to be there too.
const COUNTERS_COUNT: usize = 4096;
