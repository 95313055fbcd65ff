//! Gives the transaction thread access to the cores' engines: directly while a core is in the kernel (a *visit*), otherwise by a
//! message.
//!
//! A visit overtakes nothing: it begins only if the core has no pending message of this thread, and no batch of the sequencer.
//!
//! Lives here: the choice between a visit and a message. Not here: the visit itself (`runtime::mesh::visits`), the work on the
//! engine (`local`, `watches`, `blocking`).

use super::{Transactions, by_core};
use crate::channel;
use crate::engine::Engine;
use crate::key::KeyName;
use crate::routing::ShardId;
use crate::runtime::core::Core;
use crate::runtime::mesh::Visit;
use crate::runtime::shared::core_set::CoreSet;
use crate::runtime::shared::requests::ChannelRequest;
use crate::runtime::shared::services::Services;
use crate::time::Timestamp;

/// An order to an engine about the key with this hash.
pub(super) type Order = fn(&mut Engine, u64, &Services);

/// Calls `question` on the engine of each key, with the key's name and database. Returns the results in the order of the keys.
pub(super) fn look<A: Default + Send + 'static>(
    transactions: &Transactions,
    keys: &[KeyName],
    question: fn(&mut Engine, &[u8], u8, Timestamp) -> A,
) -> Vec<A> {
    let keys = keys.iter().map(|key| (transactions.core_of(key), key.clone()));
    ask(transactions, keys, move |engine, key, now| question(engine, &key.name, key.database, now))
}

/// Runs `question` for each subject on its core of a standalone node, with at most one message per core. A core that has stopped
/// yields default results.
pub(super) fn ask<S: Send + 'static, A: Default + Send + 'static>(
    transactions: &Transactions,
    subjects: impl ExactSizeIterator<Item = (usize, S)>,
    question: impl Fn(&mut Engine, S, Timestamp) -> A + Copy + Send + 'static,
) -> Vec<A> {
    let mut answers: Vec<A> = std::iter::repeat_with(A::default).take(subjects.len()).collect();
    let (now, mut asked) = (transactions.cores.shared.clock.now(), Vec::new());
    let mut may_yield = true;
    for (core, subjects) in by_core(subjects.enumerate().map(|(index, (core, subject))| (core, (index, subject)))) {
        if let Some(mut visit) = visit(transactions, core, now, &mut may_yield) {
            subjects.into_iter().for_each(|(index, subject)| answers[index] = question(visit.engine(), subject, now));
            end_visit(transactions, core, visit);
            continue;
        }
        asked.push(transactions.cores.start(core, move |Core { context, .. }| {
            let answer = |(index, subject)| (index, question(&mut context.shard.engine, subject, context.now));
            let answers: Vec<_> = subjects.into_iter().map(answer).collect();
            context.tell_news();
            answers
        }));
    }
    for (index, answer) in asked.iter().filter_map(channel::receive).flatten() {
        answers[index] = answer;
    }
    answers
}

/// Runs `order` for each hash on its core, without waiting for it.
pub(super) fn tell(transactions: &Transactions, hashes: impl Iterator<Item = (usize, u64)>, order: Order) {
    for (core, hashes) in by_core(hashes) {
        let run =
            move |engine: &mut Engine, services: &Services| hashes.into_iter().for_each(|hash| order(engine, hash, services));
        match begin_visit(transactions, core, transactions.cores.shared.clock.now()) {
            Some(mut visit) => {
                run(visit.engine(), &transactions.cores.shared.services);
                end_visit(transactions, core, visit);
            }
            None => transactions
                .tell(core, move |Core { context, .. }| run(&mut context.shard.engine, &context.mesh.shared.services)),
        }
    }
}

/// Makes a core run a turn. Its doorbell alone would miss a core that is between its last turn and its sleep.
pub(super) fn wake(transactions: &Transactions, core: usize) {
    transactions.tell(core, |_| {});
}

/// Begins a visit to a core that is in the kernel. `may_yield` allows a second attempt after a yield, and is false after that.
pub(super) fn visit<'t>(
    transactions: &'t Transactions,
    core: usize,
    now: Timestamp,
    may_yield: &mut bool,
) -> Option<Visit<'t>> {
    begin_visit(transactions, core, now).or_else(|| {
        // This thread's wake-up may have taken the CPU of the core, which is about to sleep.
        (transactions.cores.inboxes.len() > 1 && std::mem::take(may_yield)).then(std::thread::yield_now)?;
        begin_visit(transactions, core, now)
    })
}

fn begin_visit(transactions: &Transactions, core: usize, now: Timestamp) -> Option<Visit<'_>> {
    let (services, id) = (&transactions.cores.shared.services, ShardId(core as u16));
    // Check the inbox first: the core handles a message that has left it before offering its engine again.
    let offers = services.multi_core.offers.get().filter(|_| transactions.cores.inboxes[core].is_empty())?;
    offers.visit(id, now).filter(|_| services.multi_core.sequencer.get().is_some_and(|sequencer| !sequencer.is_pending(id)))
}

/// Ends a visit, and sends its invalidations before the writer gets its reply. The core would send them later.
fn end_visit(transactions: &Transactions, core: usize, mut visit: Visit<'_>) {
    let changes = visit.engine().take_changes();
    // Only the owner ends the loads of locked keys, and sends writes upstream.
    let engine = visit.engine();
    let has_upstream_work = engine.has_load_news() || engine.has_load_deadlines() || engine.is_saving();
    if visit.end() || has_upstream_work {
        wake(transactions, core);
    }
    if let Some(changes) = changes {
        transactions.tell_channels(ShardId(core as u16), CoreSet::default(), ChannelRequest::Changes { changes });
    }
}
