//! The execution of submitted batches: by the core of their keys, or by their sender on that core's engine while it is in the kernel.
//!
//! A request that is `Busy` holds up all batches behind it. Claims and a slow disk are waited out before the submission, so three short
//! causes remain: memory that another core is about to free, a key whose blocked clients are being served, and a `global` lock.
//! On a node with a flash tier, a request that waits for its value or for memory is `stalled` instead.
//!
//! Lives here: these two ways, and the way of the replies. Not here: the effect of one request (`core::cross_core`), the loan (`mesh::access`).

use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering::Release;

use super::{Batch, Endpoint, Entry, Role, Use};
use crate::buffer::Buffer;
use crate::command::{Command, Reply};
use crate::engine::{Engine, Gate, Prefetch};
use crate::key::KeyScratch;
use crate::metrics::Counters;
use crate::protocol::fast_path;
use crate::routing::{ShardId, Ticket};
use crate::runtime::connection::fast_execute;
use crate::runtime::context::{Context, Executor};
use crate::runtime::core::Core;
use crate::runtime::core::cross_core::Served;
use crate::runtime::mesh::record::Request;
use crate::time::{Monotonic, Timestamp};
use crate::{limits, protocol};

impl Core {
    /// Takes the replies that have come back, submits, and executes. Returns whether there was anything.
    #[inline]
    pub(in crate::runtime) fn attend_sequencer(&mut self) -> bool {
        let has_returns = self.context.mesh.sequencer.has_returns();
        if has_returns {
            self.place_returns();
        }
        let has_submitted = self.has_staged() && self.submit_batches();
        let endpoint = &self.context.mesh.sequencer;
        let (is_pending, stalled_count) =
            (endpoint.has_unstalled() && !self.context.shard.engine.is_frozen(), endpoint.stalled.requests_count());
        self.run_batches();
        has_returns || has_submitted || is_pending || self.context.mesh.sequencer.stalled.requests_count() != stalled_count
    }

    /// Whether `attend_sequencer` would find something new.
    pub(in crate::runtime) fn has_news_of_sequencer(&self) -> bool {
        let (endpoint, is_frozen) = (&self.context.mesh.sequencer, self.context.shard.engine.is_frozen());
        endpoint.has_returns()
            || (endpoint.has_unstalled() && endpoint.running.is_empty() && !is_frozen)
            || self.has_ready_batches()
    }

    /// Whether a batch must be tried again soon.
    pub(in crate::runtime) fn has_waiting_batches(&self) -> bool {
        let endpoint = &self.context.mesh.sequencer;
        !endpoint.running.is_empty() || !endpoint.stalled.is_empty() || self.has_delayed_batches()
    }

    /// Executes the batches that were submitted so far. False if one of them is `Busy`.
    #[inline]
    pub(crate) fn run_batches(&mut self) -> bool {
        !self.context.mesh.sequencer.is_pending(self.id()) || self.run_all_pending()
    }

    /// Executes the batches that a request from the mesh must follow. False if one of them is `Busy`, or holds it back.
    #[inline(never)]
    pub(in crate::runtime) fn run_batches_before(&mut self, source: ShardId, ticket: Ticket, command: &Command<'_>) -> bool {
        if !command.verb.effect().is_read() {
            self.context.mesh.sequencer.announce_writes();
        }
        let is_done = !self.context.mesh.sequencer.has_unstalled() || self.run_pending();
        let stalled = &self.context.mesh.sequencer.stalled;
        is_done && (stalled.is_empty() || !stalled.holds_back(&self.context.shard.engine, source, ticket, command))
    }

    /// As `run_batches_now`, but only the requests that may name a claimed key must have been executed.
    pub(crate) fn run_claimed_batches(&mut self) -> bool {
        self.run_batches_now() || (self.context.mesh.sequencer.running.is_empty() && !self.stalls_claimed_key())
    }

    /// As `run_batches`, ahead of blocked clients: the thread that would serve them is waiting for this. A global lock is that
    /// thread's own, so it counts as the end.
    pub(crate) fn run_batches_now(&mut self) -> bool {
        while !self.run_batches() && self.context.mesh.sequencer.locked_since.is_none() {
            let Context { mesh, shard, .. } = &mut self.context;
            let first =
                mesh.sequencer.running.front().and_then(|batch| Some(batch.request(batch.entries().get(batch.done_count)?)));
            if first.is_none_or(|request| !shard.engine.lift_later_holds(&request.command, u64::MAX)) {
                return false;
            }
        }
        true
    }

    /// Works like `run_pending`, and retries the stalled requests first. False while any remain.
    #[inline(never)]
    fn run_all_pending(&mut self) -> bool {
        let endpoint = &mut self.context.mesh.sequencer;
        if !endpoint.stalled.is_empty() {
            endpoint.stalled.take().into_iter().rev().for_each(|batch| endpoint.running.push_front(batch));
        }
        self.run_pending() && self.context.mesh.sequencer.stalled.is_empty()
    }

    #[inline(never)]
    fn run_pending(&mut self) -> bool {
        if self.context.shard.engine.is_frozen() {
            return false;
        }
        self.context.mesh.sequencer.take_submitted();
        self.context.shard.engine.count_uses(self.context.now);
        while let Some(mut batch) = self.context.mesh.sequencer.running.pop_front() {
            let is_finished = self.run_batch(&mut batch);
            self.context.shard.engine.publish_writes();
            if !is_finished {
                self.context.mesh.sequencer.running.push_front(batch);
                return false;
            }
            self.context.mesh.sequencer.shared.finish(&batch);
            // The sender need not be woken for requests that are all stalled or deferred.
            if !batch.has_replies() && self.context.shard.engine.has_flash() {
                batch.source = self.id();
            }
            if batch.source == self.id() { self.place_replies(batch) } else { self.context.mesh.sequencer.finished.push(batch) }
        }
        true
    }

    /// Goes on with a batch. False if a request is `Busy`.
    fn run_batch(&mut self, batch: &mut Batch) -> bool {
        if (batch.task.is_some() || batch.lock.is_some()) && !self.context.mesh.sequencer.stalled.is_empty() {
            return false;
        }
        if let Some(AssertUnwindSafe(task)) = batch.task.take() {
            task(self);
            self.context.mesh.sequencer.shared.tasks_count.fetch_sub(1, Release);
        }
        if batch.lock.as_ref().is_some_and(|is_held| self.stops_at(is_held)) {
            return false;
        }
        if batch.has_event_slots {
            self.context.tell_changes();
        }
        let (start, has_flash) = (batch.done_count, self.context.shard.engine.has_flash());
        while batch.done_count < batch.entries().len() {
            if has_flash && let Some(is_stalled) = self.stall_ahead(batch, batch.done_count == start) {
                if is_stalled {
                    continue;
                }
                return false;
            }
            let entry = &batch.entries()[batch.done_count];
            if (batch.done_count - start).is_multiple_of(limits::BATCH_COMMANDS_MAX) {
                let (engine, mut prefetch) = (&self.context.shard.engine, Prefetch::default());
                let next = batch.entries()[batch.done_count..].iter().take(limits::BATCH_COMMANDS_MAX);
                next.for_each(|entry| engine.prefetch_line(&batch.key(entry), &mut prefetch));
                engine.prefetch_items(&mut prefetch);
            }
            let mut starved_since = if entry.is_overdue { Some(Monotonic::LONG_AGO) } else { batch.starved_since };
            let admitted = entry.admitted_database.map(|database| self.context.shard.engine.begin_admitted(database));
            let (ticket, role, served) = (entry.ticket, entry.role, self.run_entry(batch, entry, &mut starved_since));
            admitted.into_iter().for_each(|admitted| self.context.shard.engine.end_admitted(admitted));
            match served {
                Served::Busy => {
                    // A key is locked only for a moment, and its blocked clients rely on the order of the batches.
                    if has_flash
                        && !self.context.shard.engine.is_lent(&batch.request(entry).command)
                        && self.stall(batch, starved_since)
                    {
                        continue;
                    }
                    batch.starved_since = starved_since;
                    return false;
                }
                Served::Answered => {
                    let is_unsynced = self.shows_unsynced();
                    batch.push_reply(ticket, &mut self.scratch, is_unsynced);
                }
                Served::Later => {}
            }
            if batch.has_event_slots && batch.entries()[batch.done_count].writes {
                let Context { mesh, shard, channels, .. } = &mut self.context;
                mesh.shared.tell_write(channels, shard.id, shard.engine.take_events());
            }
            // After one request has waited in vain, the others of its batch do not wait as long again.
            batch.starved_since.take_if(|since| self.context.at < *since + limits::STARVED_MS_MAX);
            batch.done_count += 1;
            if self.context.shard.engine.has_arrivals() && role == Role::Alone {
                self.context.tell_changes();
            }
        }
        true
    }

    #[inline]
    fn run_entry(&mut self, batch: &Batch, entry: &Entry, starved_since: &mut Option<Monotonic>) -> Served {
        if batch.plain_request(entry).is_some_and(|request| self.execute_plain(&request, &batch.key(entry))) {
            return Served::Answered;
        }
        if entry.role == Role::SameKey {
            self.context.shard.engine.lift_later_holds(&batch.request(entry).command, u64::MAX);
        }
        // The sender has waited for the disk already, and a wait here would put the parts of a command into two turns of the log.
        let overruns = self.context.shard.engine.waits_for_disk() && !entry.is_overdue;
        if overruns {
            self.context.shard.engine.set_gate(Gate::Open);
        }
        let served = self.execute_request(batch.source, &batch.request(entry), starved_since);
        if overruns {
            self.context.shard.engine.set_gate(Gate::Behind);
        }
        served
    }

    /// Executes the batches of a core on that core's engine, which is cheaper than its wake-up.
    pub(super) fn borrow_or_wake(&mut self, target: usize) {
        let Context { mesh, shard, commands, now, protocol: options, channels, .. } = &mut self.context;
        let (core, mut count) = (ShardId(target as u16), 0);
        if let Some(mut borrowed) = (!shard.observer.is_on()).then(|| mesh.access.borrow(core, *now)).flatten() {
            let mut executor =
                Executor { counters: &mut shard.counters, commands, options, shared: &mesh.shared, channels, now: *now };
            count = mesh.sequencer.execute_pending(core, borrowed.engine(), &mut executor);
        }
        mesh.access.counts.borrowed += count as u64;
        if mesh.sequencer.is_pending(core) {
            mesh.wake_later(target);
        }
        let own = self.id();
        while let Some(batch) = self.context.mesh.sequencer.finished.pop_if(|batch| batch.source == own) {
            self.place_replies(batch);
        }
    }

    #[inline(never)]
    fn place_returns(&mut self) {
        let mut batches = std::mem::take(&mut self.context.mesh.sequencer.outgoing);
        self.context.mesh.sequencer.take_returns(&mut batches);
        batches.drain(..).for_each(|batch| self.place_replies(batch));
        self.context.mesh.sequencer.outgoing = batches;
    }

    fn place_replies(&mut self, mut batch: Batch) {
        let target = batch.target;
        batch.drain_replies(|ticket, bytes, is_unsynced| match is_unsynced {
            true => self.place_unsynced(target, ticket, bytes),
            false => self.place(ticket, bytes),
        });
        self.context.mesh.sequencer.recycle(Use::Sorted, batch);
    }
}

impl Endpoint {
    /// Executes the pending batches of a core on its borrowed engine, as far as they are short and their requests brief. Returns the
    /// number of requests.
    pub(in crate::runtime) fn execute_pending(
        &mut self,
        core: ShardId,
        engine: &mut Engine,
        executor: &mut Executor<'_>,
    ) -> usize {
        let mut count = 0;
        while engine.may_be_borrowed()
            && self.is_pending(core)
            && let Some(mut batch) = self.shared.take_next(core)
        {
            let start = batch.done_count;
            if count + batch.entries().len() - start <= BORROWED_COUNT_MAX {
                executor.execute_brief(engine, &mut batch, &mut self.scratch);
            }
            count += batch.done_count - start;
            // Before the loan ends: the owner must find the batch in its queue, or finished.
            if batch.done_count < batch.entries().len() {
                self.shared.put_back(batch);
                break;
            }
            self.shared.finish(&batch);
            self.finished.push(batch);
        }
        count
    }
}

impl Executor<'_> {
    /// Goes on with a batch, up to the first request that needs the owner.
    fn execute_brief(&mut self, engine: &mut Engine, batch: &mut Batch, scratch: &mut Buffer) {
        let mut parts_end = 0;
        while let Some(entry) = batch.entries().get(batch.done_count) {
            let request = batch.request(entry);
            let command = &request.command;
            if batch.done_count < parts_end {
                // An earlier part may have spilled this value, and the transaction cannot wait any more.
                engine.load_for(command);
            } else if entry.role != Role::Alone && engine.has_stubs() {
                // Only the owner can wait for the values of a whole transaction.
                let is_at_hand = |command: Command<'_>| engine.is_brief(&command) && !engine.is_key_cold(&command.key);
                if !batch.next_parts().iter().all(|part| is_at_hand(batch.request(part).command)) {
                    break;
                }
                parts_end = batch.done_count + batch.next_parts().len();
            } else if !engine.is_brief(command) || engine.gets_cold_value(command) {
                break;
            }
            scratch.clear();
            engine.set_writer(entry.ticket.descriptor);
            let admitted = entry.admitted_database.map(|database| engine.begin_admitted(database));
            let is_done = execute_on(engine, batch.plain_request(entry), &request, self.now, self.counters, scratch);
            admitted.into_iter().for_each(|admitted| engine.end_admitted(admitted));
            if !is_done {
                break;
            }
            self.commands.count(Context::number_in(self.options, &command.verb, &request.framing.head), false);
            if batch.has_event_slots && entry.writes {
                self.shared.tell_write(self.channels, batch.target, engine.take_events());
            }
            batch.push_reply(entry.ticket, scratch, false);
            batch.done_count += 1;
        }
    }
}

/// Executes a request on a borrowed engine, and writes its reply. False if the request is `Busy`.
#[inline(always)]
fn execute_on(
    engine: &mut Engine,
    plain: Option<fast_path::Request<'_>>,
    Request { command, framing, .. }: &Request<'_>,
    now: Timestamp,
    counters: &mut Counters,
    output: &mut Buffer,
) -> bool {
    if let Some(plain) = plain
        && fast_execute::execute_on(engine, &plain, &command.key.stored(&mut KeyScratch::new()), now, counters, output).is_ok()
    {
        return true;
    }
    let reply = engine.execute(command, now);
    if let Reply::Busy = reply {
        return false;
    }
    counters.record(&command.verb, &reply);
    protocol::encode(framing, command.key.bytes, &reply, output);
    true
}

/// The most requests of batches in one loan: about ten microseconds. More are worth a wake-up.
const BORROWED_COUNT_MAX: usize = 64;
