//! Makes the commands about all keys atomic on a standalone node, alone, in a transaction or in a script, with a global lock.
//!
//! ```text
//!   request --> transaction thread: global lock --> its commands, and their walks over the cores --> unlock --> reply
//! ```
//!
//! All Redis clients wait while the lock is held, as they do for such a command in Redis.
//!
//! Lives here: which transactions take the lock, and the wait for it. Not here: the lock (`runtime::sequencer`), the commands
//! (`node::redis::keyspace`).

use super::{Transactions, blocking, local, mixed};
use crate::call::batch::{self, Batch};
use crate::call::builtin::query::Query;
use crate::node::redis::definitions::query_of;
use crate::runtime::core::Core;
use crate::runtime::sequencer::GlobalLock;
use crate::runtime::shared::sequencer_faults::OrderFault;

/// Executes one command on all keys under the lock, and returns its reply.
pub(super) fn answer(transactions: &mut Transactions, batch: &Batch) -> Vec<u8> {
    let (call, words) = batch::calls(&batch.bytes).next().unwrap_or_default();
    if lock_for(transactions, batch) { mixed::ask(transactions, call, words) } else { local::busy() }
}

/// Whether a transaction with commands for the control plane needs the lock. It needs none if only one run of its commands touches
/// keys.
pub(super) fn is_wanted_by(transactions: &Transactions, batch: &Batch, has_watches: bool) -> bool {
    let (mut runs_count, mut is_in_run) = (usize::from(has_watches), has_watches);
    batch::calls(&batch.bytes).any(|(call, _)| {
        let is_on_keys = !mixed::is_for_control(transactions.registry, call);
        runs_count += usize::from(is_on_keys && !is_in_run);
        is_in_run = is_on_keys;
        runs_count > 1 || transactions.registry.spec(call.number).is_some_and(|spec| is_about_all_keys(spec.name))
    })
}

pub(super) fn is_about_all_keys(name: &str) -> bool {
    matches!(query_of(name), Some(Query::Keyspace(_) | Query::FlushAll))
}

/// As `lock`, before the first of these commands.
pub(super) fn lock_for(transactions: &mut Transactions, batch: &Batch) -> bool {
    let is_locked = lock(transactions);
    // To clients, a push just before the lock has already served its waiter. A flush must not remove that element.
    if is_locked && !transactions.is_ring() && local::Demand::of(transactions.registry, batch).writes {
        blocking::serve_all(transactions);
    }
    is_locked
}

/// Takes the lock until the end of the current request; a node that has joined a ring has none. False if a long script blocks a core.
pub(super) fn lock(transactions: &Transactions) -> bool {
    let shared = &transactions.cores.shared;
    let is_needed =
        !(transactions.global_lock.get().is_some() || transactions.is_ring() || OrderFault::NoGlobalLock.is_planted());
    let Some(sequencer) = shared.services.multi_core.sequencer.get().filter(|_| is_needed) else { return true };
    let is_busy = || (0..shared.cores.len() as u16).any(|core| shared.services.scripts.runs.is_busy(core));
    if is_busy() {
        return false;
    }
    let lock = GlobalLock::submit(sequencer, shared);
    local::await_batches(transactions, (0..shared.cores.len()).collect(), Core::run_batches_now, is_busy)
        && transactions.global_lock.set(lock).is_ok()
}
