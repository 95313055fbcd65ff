//! A queued write to an upstream, and the lease during which a node of a ring may send it to the source.
//!
//! ```text
//!   core:    renew   renew   renew  . . . . . . the process stalls . . . . .  renew fails: a new lease for new batches
//!   thread:        begins a call                                              has lapsed: no call
//! ```
//!
//! Another node takes over the keys of a stalled node, and may save newer values. A lease that has lapsed cannot be renewed.
//!
//! Lives here: the change and its lease. Not here: the length and renewal of a lease (`core::upstream_writes`), the check
//! before a call (`pool`).

use std::sync::{Arc, Mutex};
use std::time::Instant;

use crate::sync::lock;
use crate::upstream::OwnedChange;

/// A change that waits in a queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuedChange {
    pub change: OwnedChange,
    /// The source must not get the change once this has lapsed.
    pub lease: Lease,
}

/// The end of a lease, which its clones share. The default never lapses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lease(Option<Arc<Mutex<Instant>>>);

impl Lease {
    pub fn until(end: Instant) -> Self {
        Self(Some(Arc::new(Mutex::new(end))))
    }

    pub fn has_lapsed(&self, now: Instant) -> bool {
        self.0.as_ref().is_some_and(|end| *lock(end) <= now)
    }

    /// Extends the lease to `end`. Returns false if the lease has lapsed, or has no end.
    pub fn renew(&self, now: Instant, end: Instant) -> bool {
        self.0.as_deref().map(lock).filter(|before| now < **before).map(|mut before| *before = end).is_some()
    }
}
