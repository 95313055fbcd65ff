//! The global lock: all cores stop at one point of the order, so that the transaction thread is alone with the keys.
//!
//! ```text
//!   queue of core 0: | SET a | lock | SET b |        the batches ahead of the lock are executed
//!   queue of core 1: | lock | INCR c |               those behind it wait, and so does any other request of a Redis client
//! ```
//!
//! The cores go on with their turns: they answer the control plane, and the clients of other protocols. Their logs get all changes under the
//! lock as one turn, so that a crash keeps all of them or none.
//!
//! Lives here: the lock's place in the queues. Not here: which commands take it (`node::redis::txn`).
//! After Dragonfly's global transactions.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};

use super::{Batch, Sequencer};
use crate::limits;
use crate::routing::ShardId;
use crate::runtime::core::Core;
use crate::runtime::shared::Shared;
use crate::time::Monotonic;

/// Keeps the requests of Redis clients from a core's items, from the time that the core has reached it until it is dropped.
pub(crate) struct GlobalLock {
    is_held: Arc<AtomicBool>,
    shared: Arc<Shared>,
}

impl GlobalLock {
    /// Puts a lock behind the batches of all cores. `Core::run_batches_now` tells when a core has reached it.
    pub fn submit(sequencer: &Sequencer, shared: &Arc<Shared>) -> Self {
        let is_held = Arc::new(AtomicBool::new(true));
        sequencer.submit((0..shared.cores.len() as u16).map(|core| Batch::of_lock(ShardId(core), is_held.clone())));
        Self { is_held, shared: shared.clone() }
    }
}

impl Drop for GlobalLock {
    fn drop(&mut self) {
        self.is_held.store(false, Release);
        self.shared.cores.iter().for_each(|core| core.ring_doorbell());
    }
}

impl Core {
    /// Logs the turn's changes like `log_turn`, unless a global lock is held. A long lock does not keep other protocols from the disk,
    /// and many changes do not fill the memory.
    pub(in crate::runtime) fn log_turn_outside_lock(&mut self) -> bool {
        let is_within = |since: Monotonic| {
            self.context.at < since + limits::LOG_BEHIND_MS_MAX && !self.context.shard.engine.has_full_journal()
        };
        !self.context.mesh.sequencer.locked_since.is_some_and(is_within) && self.log_turn()
    }

    /// Stops at a lock, or passes it. Returns whether it is still held.
    #[cold]
    pub(super) fn stops_at(&mut self, is_held: &AtomicBool) -> bool {
        let (is_locked, since) = (is_held.load(Acquire), &mut self.context.mesh.sequencer.locked_since);
        *since = is_locked.then(|| since.unwrap_or(self.context.at));
        // Another core may have found no batch pending just before the lock came, and be about to read or borrow.
        self.context.shard.engine.close_gate();
        is_locked
    }
}
