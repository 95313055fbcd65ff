//! Makes `KEYS`, `DBSIZE`, `FLUSHDB` and `FLUSHALL` atomic on a standalone node, alone or in a transaction, with a global lock.
//!
//! ```text
//!   control thread --request--> transaction thread: global lock --> the control thread answers --> unlock
//! ```
//!
//! All Redis clients wait while the lock is held, so a scan of many keys runs without it, core by core.
//!
//! Lives here: which commands take the lock, and the wait for it. Not here: the lock (`runtime::sequencer`), the commands
//! (`node::redis::keyspace`).

use super::{Transactions, blocking, local, mixed};
use crate::call::batch::{self, Batch};
use crate::call::builtin::query::{Keyspace, Query};
use crate::node::control::Cores;
use crate::node::redis::definitions::query_of;
use crate::node::redis::key_counts::{Census, WALKED_KEYS_MAX};
use crate::runtime::sequencer::GlobalLock;
use crate::runtime::shared::sequencer_faults::OrderFault;

/// Whether a standalone node can take the global lock. A long script would delay it.
pub(in crate::node::redis) fn is_possible(cores: &Cores) -> bool {
    !cores.shared.services.scripts.runs.has_busy()
}

/// Whether a command on the database with this id is fast enough for all Redis clients to wait for it.
pub(in crate::node::redis) fn is_short(query: Keyspace, database: u8, cores: &Cores) -> bool {
    Census::take(cores).is_some_and(|census| {
        let needs_no_walk = match query {
            Keyspace::FlushDb => census.tallies.keys().all(|place| *place == database),
            Keyspace::DbSize => census.suffices(),
            _ => false,
        };
        needs_no_walk || census.keys_count() <= WALKED_KEYS_MAX
    })
}

/// Executes one command on all keys under the lock, and returns its reply.
pub(super) fn answer(transactions: &mut Transactions, batch: &Batch) -> Vec<u8> {
    match lock(transactions, batch) {
        Ok(_lock) => batch::calls(&batch.bytes).flat_map(|(call, words)| mixed::ask(transactions, call, words)).collect(),
        Err(refusal) => refusal,
    }
}

/// Whether a transaction with commands for the control plane needs the lock, and may take it. It needs none if only one run of
/// its commands touches keys.
pub(super) fn is_wanted_by(transactions: &Transactions, batch: &Batch, has_watches: bool) -> bool {
    let Transactions { cores, registry, .. } = transactions;
    let (mut runs_count, mut is_in_run, mut walks) = (usize::from(has_watches), has_watches, Vec::new());
    let mut has_flush = false;
    for (call, _) in batch::calls(&batch.bytes) {
        let is_on_keys = !mixed::is_for_control(registry, call);
        runs_count += usize::from(is_on_keys && !is_in_run);
        is_in_run = is_on_keys;
        match registry.spec(call.number).filter(|_| !is_on_keys).and_then(|spec| query_of(spec.name)) {
            Some(Query::Keyspace(query)) if !walks.contains(&(query, call.database)) => walks.push((query, call.database)),
            Some(Query::FlushAll) => has_flush = true,
            _ => {}
        }
    }
    // All Redis clients would wait for an upstream that a command on keys may call.
    let may_call_upstream = runs_count > 0 && !cores.shared.services.upstreams.rules().is_empty();
    (runs_count > 1 || has_flush || !walks.is_empty())
        && !may_call_upstream
        && is_possible(cores)
        && walks.into_iter().all(|(query, database)| is_short(query, database, cores))
}

/// Takes the lock for these commands; `None` if the node has joined a ring meanwhile. The error is the client's reply.
pub(super) fn lock(transactions: &mut Transactions, batch: &Batch) -> Result<Option<GlobalLock>, Vec<u8>> {
    let shared = transactions.cores.shared.clone();
    let sequencer = shared.services.sequencer.get();
    let Some(sequencer) = sequencer.filter(|_| !transactions.is_ring() && !OrderFault::NoGlobalLock.is_planted()) else {
        return Ok(None);
    };
    let lock = GlobalLock::submit(sequencer, &shared);
    if !local::await_batches(
        transactions,
        (0..shared.cores.len()).collect(),
        crate::runtime::core::Core::run_batches_now,
        || shared.services.scripts.runs.has_busy(),
    ) {
        return Err(local::busy());
    }
    // To clients, a push just before the lock has already served its waiter. A flush must not remove that element.
    if local::Demand::of(transactions.registry, batch).writes {
        blocking::serve_all(transactions);
    }
    Ok(Some(lock))
}
