//! Shares the table of blocked clients between a node's threads.
//!
//! Lives here: the table's lock, and the facts that can be read without it. Not here: the table (`waiters`).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};

use super::hash_filter::HashFilter;
use super::waiters::Waiters;
use crate::sync::lock;

/// The clients that are blocked on keys, as with `BLPOP`.
#[derive(Debug)]
pub(crate) struct Blocked {
    waiters: Mutex<Waiters>,
    /// See `Waiters::named_keys`.
    pub(in crate::runtime) named_keys: Arc<HashFilter>,
    /// The routing hashes of the awaited keys whose waiters access other keys too.
    pub(in crate::runtime) sources: Arc<HashFilter>,
    /// The number of all awaited keys.
    pub awaited_keys_count: AtomicUsize,
    /// The number of those keys that are the stream of a blocked consumer.
    pub consumed_keys_count: AtomicUsize,
    /// The number of blocked clients that have gone, and whose withdrawal the transaction thread has not handled yet.
    pub withdrawals_count: AtomicUsize,
}

impl Default for Blocked {
    fn default() -> Self {
        let (waiters, (awaited_keys_count, consumed_keys_count, withdrawals_count)) = (Waiters::default(), Default::default());
        let (named_keys, sources) = (waiters.named_keys.clone(), waiters.other_keys.sources.clone());
        Self { waiters: Mutex::new(waiters), named_keys, sources, awaited_keys_count, consumed_keys_count, withdrawals_count }
    }
}

impl Blocked {
    /// Locks the table. The caller must not wait for an engine or a core meanwhile.
    pub fn waiters(&self) -> MutexGuard<'_, Waiters> {
        lock(&self.waiters)
    }

    /// As `waiters`, for a core. `None` while a waiter may have gone, because its connection's place may be in use again.
    pub(in crate::runtime) fn current_waiters(&self) -> Option<MutexGuard<'_, Waiters>> {
        Some(self.waiters()).filter(|waiters| !waiters.is_all_claimed && self.withdrawals_count.load(Relaxed) == 0)
    }

    /// Publishes the table's counts, for those that must not wait for it.
    pub fn count_waiters(&self, waiters: &Waiters) {
        self.awaited_keys_count.store(waiters.keys_count(), Relaxed);
        self.consumed_keys_count.store(waiters.consumed_keys_count(), Relaxed);
    }
}
