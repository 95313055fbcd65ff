//! The thread pool of one upstream, with its queues of loads and of writes.
//!
//! ```text
//!   loads  [k k k] --+--> a thread takes up to batch_max --> running: the `done` of each key --> the thread answers them,
//!   writes [c c]   --+                                                                           or the keeper, after call_ms
//! ```
//!
//! The thread that takes a `done` callback out of the state calls it, outside the lock. So it is called exactly once, even if
//! the source never returns.
//!
//! Lives here: threads, deadlines, counters. Not here: batches (`calls`), the circuit breaker (`health`), the sources (`sources`).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};

use super::calls::{Begun, Call, Done, Job, Jobs};
use super::change::QueuedChange;
use super::folder::Mark;
use super::health::KeyHash;
use super::revalidation::Revalidate;
use super::sources::Opened;
use crate::engine::LoadCounts;
use crate::logging::event;
use crate::sync::lock;
use crate::upstream::{Failure, Loaded, Rule, Upstream, Written};

pub(super) struct Pool {
    pub rule: Rule,
    pub batch_max: usize,
    loads_batch_max: usize,
    mark: Option<Mark>,
    /// The source's address, without secrets.
    shown: String,
    pub upstream: Arc<dyn Upstream>,
    revalidator: Option<Arc<dyn Revalidate>>,
    /// The sum of `loads_found` and `loads_absent`, for the cores to read without the lock.
    pub answers_count: AtomicU64,
    item_bytes_max: usize,
    state: Mutex<State>,
    has_jobs: Condvar,
    keeper: OnceLock<Thread>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// A key to load.
pub(crate) struct Load {
    pub key: Vec<u8>,
    /// Its stale value, if the rule revalidates and the cache still has one.
    pub stale: Option<Vec<u8>>,
}

/// Why a load or a write was not queued. Its `done` is dropped without a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The queue is full.
    Full,
    /// The upstream is unreachable, the key keeps failing, or the node is stopping. A retry may pass after `wait_ms`.
    Away { wait_ms: u32 },
}

/// The state and the counters of an upstream, for statistics.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub rule: Rule,
    /// Its address, without secrets.
    pub source: String,
    /// The mark of a folder that takes writes.
    pub mark: Option<Mark>,
    /// How long the upstream has been unreachable, for loads or for writes.
    pub away_for: Option<Duration>,
    pub threads_count: usize,
    pub running_count: usize,
    pub queued_count: usize,
    pub counters: Counters,
    /// The message and the age of the last failure.
    pub last_failure: Option<(String, Duration)>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub calls: u64,
    pub calls_us: u64,
    pub loads_found: u64,
    pub loads_absent: u64,
    pub loads_failed: u64,
    pub loaded_bytes: u64,
    pub writes_done: u64,
    pub writes_refused: u64,
    pub writes_failed: u64,
    /// Keys and changes that were not queued.
    pub shed_full: u64,
    pub shed_away: u64,
    /// How often the upstream has become unreachable.
    pub outages: u64,
    /// The cores' counters of reads that found no fresh value.
    pub reads: LoadCounts,
}

impl Counters {
    fn since(&self, earlier: &Self) -> Self {
        Self {
            calls: self.calls - earlier.calls,
            calls_us: self.calls_us - earlier.calls_us,
            loads_found: self.loads_found - earlier.loads_found,
            loads_absent: self.loads_absent - earlier.loads_absent,
            loads_failed: self.loads_failed - earlier.loads_failed,
            loaded_bytes: self.loaded_bytes - earlier.loaded_bytes,
            writes_done: self.writes_done - earlier.writes_done,
            writes_refused: self.writes_refused - earlier.writes_refused,
            writes_failed: self.writes_failed - earlier.writes_failed,
            shed_full: self.shed_full - earlier.shed_full,
            shed_away: self.shed_away - earlier.shed_away,
            outages: self.outages - earlier.outages,
            reads: self.reads.combined(earlier.reads, u64::saturating_sub),
        }
    }
}

#[derive(Default)]
struct State {
    loads: Jobs<Load, Loaded>,
    writes: Jobs<QueuedChange, Written>,
    /// Whether the last call was a write. Loads and writes alternate.
    was_write: bool,
    threads_count: usize,
    /// Threads that are not in a call.
    free_count: usize,
    counters: Counters,
    counters_at_reset: Counters,
    last_failure: Option<(String, Instant)>,
    /// The failures that were logged within `LOG_PAUSE`.
    logged: Vec<Logged>,
    is_stopped: bool,
}

struct Logged {
    reason: String,
    at: Instant,
}

impl Pool {
    pub fn new(rule: Rule, shown: String, opened: Opened, item_bytes_max: usize) -> Self {
        let Opened { upstream, batches_loads, mark, revalidator } = opened;
        let batch_max = upstream.batch_max().max(1);
        Self {
            rule,
            batch_max,
            loads_batch_max: if batches_loads { batch_max } else { 1 },
            mark,
            shown,
            upstream,
            revalidator,
            answers_count: AtomicU64::new(0),
            item_bytes_max,
            state: Mutex::default(),
            has_jobs: Condvar::new(),
            keeper: OnceLock::new(),
            threads: Mutex::default(),
        }
    }

    pub fn set_keeper(&self, keeper: Thread) {
        _ = self.keeper.set(keeper);
    }

    pub fn load(&self, mut load: Load, done: Done<Loaded>) -> Result<(), Refusal> {
        let (key, mut state, now) = (KeyHash::of(&load.key), lock(&self.state), Instant::now());
        let is_full = state.loads.queue.len() >= self.rule.queue as usize;
        state.check_room(1, is_full)?;
        state.loads.health.admit(key, now).map_err(|wait| state.shed(1, wait))?;
        // A long queue of stale values would take memory that no budget counts.
        load.stale.take_if(|_| state.loads.queue.len() >= self.rule.threads as usize);
        state.loads.queue.push_back(Job { question: load, key, done, queued_at: now });
        self.wake(state, 1);
        Ok(())
    }

    /// Loads the rule's `probe`, if it has one, and logs the result. A failure is logged and counted as that of any load.
    pub fn probe(&self) {
        let Some(probe) = &self.rule.probe else { return };
        let key = [&self.rule.prefix[..], probe].concat();
        let (subject, name) =
            (format!("the upstream of '{}' ({})", self.rule.name(), self.shown), key.escape_ascii().to_string());
        let done = move |result| match result {
            Ok(Loaded::Absent | Loaded::AbsentFor { .. }) => {
                log::warn!("{subject} does not have the key '{name}' of its probe; check the path in its URL");
            }
            Ok(_) => event!("{subject} has answered its probe"),
            Err(_) => {}
        };
        _ = self.load(Load { key, stale: None }, Box::new(done));
    }

    /// Queues changes. A queue with any room takes all of them, so that no batch is too long for it. A change whose key must
    /// wait fails without affecting the others.
    pub fn write(&self, changes: Vec<QueuedChange>, done_of: impl Fn(usize) -> Done<Written>) -> Result<(), Refusal> {
        let mut state = lock(&self.state);
        let (queue, count, now) = (&state.writes.queue, changes.len(), Instant::now());
        let queued_bytes = || queue.iter().map(|job| job.question.change.value.as_ref().map_or(0, Vec::len)).sum::<usize>();
        let is_full = queue.len() >= self.rule.queue as usize || queued_bytes() >= QUEUE_BYTES_MAX;
        state.check_room(count, is_full)?;
        let (mut held, mut refusal) = (Vec::new(), Refusal::Full);
        for (index, queued) in changes.into_iter().enumerate() {
            let key = KeyHash::of(&queued.change.key);
            match state.admit_write(key, now) {
                Ok(()) => state.writes.queue.push_back(Job { question: queued, key, done: done_of(index), queued_at: now }),
                Err(why) => {
                    held.push(index);
                    refusal = why;
                }
            }
        }
        if held.len() == count {
            return Err(refusal);
        }
        self.wake(state, (count - held.len()).div_ceil(self.batch_max));
        held.into_iter().for_each(|index| done_of(index)(Err(Failure::away("the key waits after a failure"))));
        Ok(())
    }

    fn wake(&self, state: MutexGuard<'_, State>, calls_count: usize) {
        let (lacks_threads, free_count) = (self.threads_lacking(&state) > 0, state.free_count);
        drop(state);
        (0..calls_count.min(free_count)).for_each(|_| self.has_jobs.notify_one());
        if let (true, Some(keeper)) = (lacks_threads, self.keeper.get()) {
            keeper.unpark();
        }
    }

    fn threads_lacking(&self, state: &State) -> usize {
        let writes = state.writes.queue.len().div_ceil(self.batch_max).min(self.writers_free(state));
        let calls = state.loads.queue.len().div_ceil(self.loads_batch_max) + writes;
        calls.saturating_sub(state.free_count).min(self.rule.threads as usize - state.threads_count)
    }

    /// The number of further threads that may write. If there are at least two threads, one is left for loads.
    fn writers_free(&self, state: &State) -> usize {
        (self.rule.threads as usize - 1).max(1) - state.writes.running.len()
    }

    /// One round of the keeper: starts threads, and fails jobs that have timed out. Returns whether the pool needs another round.
    pub fn keep(self: &Arc<Self>) -> bool {
        let (call_ms, now) = (self.rule.call_ms, Instant::now());
        let (limit, mut state) = (Duration::from_millis(call_ms.into()), lock(&self.state));
        let (mut loads, mut writes) = (state.loads.take_overdue(limit, now), state.writes.take_overdue(limit, now));
        let late = Failure::Away(format!("no answer within call_ms={call_ms}"));
        let is_stuck = state.loads.overdue().count() + state.writes.overdue().count() == self.rule.threads as usize;
        let has_overdue = !loads.is_empty() || !writes.is_empty();
        loads.extend(state.loads.take_expired(limit, is_stuck, now));
        writes.extend(state.writes.take_expired(limit, is_stuck, now));
        let has_failed = has_overdue || (is_stuck && !(loads.is_empty() && writes.is_empty()));
        let news = has_failed.then(|| state.note(&late, now)).flatten();
        let lacking = self.threads_lacking(&state);
        state.threads_count += lacking;
        state.free_count += lacking;
        let is_active = state.threads_count > 0;
        self.fail(state, loads, writes, &late);
        (0..lacking).for_each(|_| self.start_thread());
        self.log_failure(news);
        self.publish_health();
        is_active
    }

    fn start_thread(self: &Arc<Self>) {
        let pool = self.clone();
        match thread::Builder::new().name("pbcache-upstream".into()).spawn(move || pool.serve()) {
            Ok(thread) => {
                let mut threads = lock(&self.threads);
                threads.retain(|thread| !thread.is_finished());
                threads.push(thread);
            }
            Err(error) => {
                let mut state = lock(&self.state);
                state.threads_count -= 1;
                state.free_count -= 1;
                state.last_failure = Some((format!("no thread can be started: {error}"), Instant::now()));
            }
        }
    }

    /// The loop of a thread. It ends when the node stops, or after `IDLE_MAX` without work.
    fn serve(&self) {
        let (mut state, mut is_idle) = (lock(&self.state), false);
        while !state.is_stopped {
            let can_write = !state.writes.queue.is_empty() && self.writers_free(&state) > 0;
            let can_load = !state.loads.queue.is_empty();
            if !can_load && !can_write {
                if is_idle {
                    break;
                }
                let (woken, wait) = self.has_jobs.wait_timeout(state, IDLE_MAX).unwrap_or_else(PoisonError::into_inner);
                (state, is_idle) = (woken, wait.timed_out());
                continue;
            }
            state.free_count -= 1;
            state.was_write = can_write && !(can_load && state.was_write);
            if state.was_write {
                self.call_write(state)
            } else {
                self.call_load(state)
            }
            (state, is_idle) = (lock(&self.state), false);
        }
        state.threads_count -= 1;
        state.free_count -= 1;
    }

    fn call_load(&self, mut state: MutexGuard<'_, State>) {
        let Begun { index, questions: loads } = state.loads.begin(self.loads_batch_max, |_| true, Instant::now());
        drop(state);
        let keys: Vec<&[u8]> = loads.iter().map(|load| &load.key[..]).collect();
        let mut results = gather(keys.len(), |found| match (&self.revalidator, &loads[..]) {
            (Some(source), [Load { key, stale: Some(stale) }]) => source.reload(key, stale).map(|loaded| found(0, loaded)),
            _ => self.upstream.load(&keys, found),
        });
        for result in &mut results {
            if result.as_ref().is_ok_and(|loaded| loaded.size() > self.item_bytes_max) {
                *result = Err(super::sources::too_large(self.item_bytes_max));
            }
        }
        let mut state = lock(&self.state);
        let call = state.loads.running.remove(index);
        if !call.dones.is_empty() {
            state.loads.judge(&call, &results, Instant::now());
        }
        for result in &results[..call.dones.len()] {
            match result {
                Ok(Loaded::Absent | Loaded::AbsentFor { .. }) => state.counters.loads_absent += 1,
                Ok(_) => state.counters.loads_found += 1,
                Err(_) => state.counters.loads_failed += 1,
            }
            state.counters.loaded_bytes += result.as_ref().map_or(0, Loaded::size) as u64;
        }
        self.answers_count.store(state.counters.loads_found + state.counters.loads_absent, Ordering::Relaxed);
        self.finish(state, call, results);
    }

    fn call_write(&self, mut state: MutexGuard<'_, State>) {
        // After a stall of this node, another node may have saved newer values.
        let now = Instant::now();
        let lapsed = state.writes.take_while(|job| job.question.lease.has_lapsed(now));
        if !lapsed.is_empty() {
            state.free_count += 1;
            return self.fail(
                state,
                Vec::new(),
                lapsed,
                &Failure::Unusable("the node stood still while the write waited".into()),
            );
        }
        let Begun { index, questions: changes } =
            state.writes.begin(self.batch_max, |change| !change.lease.has_lapsed(now), now);
        drop(state);
        let changes: Vec<_> = changes.iter().map(|queued| queued.change.as_change()).collect();
        let mut results = gather(changes.len(), |written| self.upstream.write(&changes, written));
        let mut state = lock(&self.state);
        let call = state.writes.running.remove(index);
        if !call.dones.is_empty() {
            state.writes.judge(&call, &results, Instant::now());
        }
        for result in &mut results[..call.dones.len()] {
            match result {
                Ok(Written::Done) => state.counters.writes_done += 1,
                Ok(Written::Refused(reason)) => {
                    *reason = one_line(reason);
                    state.counters.writes_refused += 1;
                }
                Err(_) => state.counters.writes_failed += 1,
            }
        }
        self.finish(state, call, results);
    }

    /// Passes the results of a call to its callbacks. If the call has timed out, the keeper has called them already.
    fn finish<A>(&self, mut state: MutexGuard<'_, State>, call: Call<A>, results: Vec<Result<A, Failure>>) {
        let now = Instant::now();
        state.free_count += 1;
        state.counters.calls += 1;
        state.counters.calls_us += (now - call.began).as_micros() as u64;
        let failures = results[..call.dones.len()].iter().filter_map(|result| result.as_ref().err());
        let worst = failures.min_by_key(|failure| matches!(failure, Failure::Unusable(_)));
        let news = worst.and_then(|failure| state.note(failure, now));
        let has_changed = state.loads.has_news() || state.writes.has_news();
        drop(state);
        self.log_failure(news);
        if has_changed {
            self.publish_health();
        }
        call.dones.into_iter().zip(results).for_each(|(done, result)| done(result));
    }

    fn log_failure(&self, reason: Option<String>) {
        if let Some(reason) = reason {
            log::warn!("a call of the upstream of '{}' ({}) has failed: {reason}", self.rule.name(), self.shown);
        }
    }

    /// Logs that the upstream has become unreachable or reachable. If it is unreachable, the queued jobs of that kind fail at once.
    fn publish_health(&self) {
        let mut state = lock(&self.state);
        let (of_loads, of_writes) = (state.loads.has_news(), state.writes.has_news());
        if !of_loads && !of_writes {
            return;
        }
        let was_away = state.loads.is_told_away || state.writes.is_told_away;
        state.loads.is_told_away ^= of_loads;
        state.writes.is_told_away ^= of_writes;
        state.counters.outages += u64::from(!was_away);
        let (loads_away, writes_away) = (state.loads.is_told_away, state.writes.is_told_away);
        let reason = state.last_failure.clone().map(|(reason, _)| reason).unwrap_or_default();
        let loads = state.loads.take_while(|_| of_loads && loads_away);
        let writes = state.writes.take_while(|_| of_writes && writes_away);
        self.fail(state, loads, writes, &Failure::Away(reason.clone()));
        let (name, shown) = (self.rule.name(), &self.shown);
        for (has_news, is_away, kind) in [(of_loads, loads_away, ""), (of_writes, writes_away, " for writes")] {
            match (has_news, is_away) {
                (true, true) => log::warn!("the upstream of '{name}' ({shown}) is unreachable{kind}: {reason}"),
                (true, false) => event!("the upstream of '{name}' ({shown}) is back{kind}"),
                (false, _) => {}
            }
        }
    }

    fn fail(&self, mut state: MutexGuard<'_, State>, loads: Vec<Done<Loaded>>, writes: Vec<Done<Written>>, failure: &Failure) {
        state.counters.loads_failed += loads.len() as u64;
        state.counters.writes_failed += writes.len() as u64;
        drop(state);
        loads.into_iter().for_each(|done| done(Err(failure.clone())));
        writes.into_iter().for_each(|done| done(Err(failure.clone())));
    }

    pub fn is_stopped(&self) -> bool {
        lock(&self.state).is_stopped
    }

    pub fn report(&self) -> Report {
        let state = lock(&self.state);
        let away_since = [state.loads.health.away_since(), state.writes.health.away_since()].into_iter().flatten().min();
        Report {
            rule: self.rule.clone(),
            source: self.shown.clone(),
            mark: self.mark.clone(),
            away_for: away_since.map(|since| since.elapsed()),
            threads_count: state.threads_count,
            running_count: state.loads.running.len() + state.writes.running.len(),
            queued_count: state.loads.queue.len() + state.writes.queue.len(),
            counters: state.counters,
            last_failure: state.last_failure.as_ref().map(|(reason, at)| (reason.clone(), at.elapsed())),
        }
    }

    pub fn count_reads(&self, counts: LoadCounts) {
        let reads = &mut lock(&self.state).counters.reads;
        *reads = reads.combined(counts, u64::saturating_add);
    }

    pub fn report_since_reset(&self) -> Report {
        let earlier = lock(&self.state).counters_at_reset;
        let report = self.report();
        Report { counters: report.counters.since(&earlier), ..report }
    }

    pub fn reset_counters(&self) {
        let mut state = lock(&self.state);
        state.counters_at_reset = state.counters;
    }

    /// Fails every job, and tells the threads and the source to end.
    pub fn stop(&self) {
        let mut state = lock(&self.state);
        state.is_stopped = true;
        let (loads, writes) = (state.loads.take_all(), state.writes.take_all());
        self.fail(state, loads, writes, &Failure::away("the node stops"));
        self.has_jobs.notify_all();
        _ = catch_unwind(AssertUnwindSafe(|| self.upstream.interrupt()));
    }

    /// Waits for the threads of a stopped pool. Only those that are still in a call at `end` are left behind.
    pub fn join(&self, end: Instant) {
        let mut threads = std::mem::take(&mut *lock(&self.threads));
        threads.retain(|thread| thread.thread().id() != thread::current().id());
        loop {
            let running_count = self.report().running_count;
            threads.extract_if(.., |thread| running_count == 0 || thread.is_finished()).for_each(|thread| _ = thread.join());
            if threads.is_empty() {
                return;
            }
            if Instant::now() >= end {
                let name = self.rule.name();
                return log::warn!(
                    "{running_count} calls of the upstream of '{name}' have not returned; their threads stay behind"
                );
            }
            thread::sleep(Duration::from_millis(1));
        }
    }
}

impl State {
    /// Refuses jobs if the pool is stopped or full. Called before the breaker, so that no probe is spent on a refused job.
    fn check_room(&mut self, jobs_count: usize, is_full: bool) -> Result<(), Refusal> {
        if self.is_stopped {
            return Err(self.shed(jobs_count, Duration::from_secs(1)));
        }
        if is_full {
            self.counters.shed_full += jobs_count as u64;
            return Err(Refusal::Full);
        }
        Ok(())
    }

    fn admit_write(&mut self, key: KeyHash, now: Instant) -> Result<(), Refusal> {
        // A write that has timed out may still take effect, and must not come after a newer write of its key.
        let is_held = self.writes.overdue().any(|call| call.keys.contains(&key));
        self.check_room(1, is_held)?;
        self.writes.health.admit(key, now).map_err(|wait| self.shed(1, wait))
    }

    fn shed(&mut self, jobs_count: usize, wait: Duration) -> Refusal {
        self.counters.shed_away += jobs_count as u64;
        Refusal::Away { wait_ms: wait.as_millis() as u32 + 1 }
    }

    /// Records a failure. Returns its message if that has not been logged recently.
    fn note(&mut self, failure: &Failure, now: Instant) -> Option<String> {
        let reason = failure.to_string();
        self.last_failure = Some((reason.clone(), now));
        self.logged.retain(|logged| now.saturating_duration_since(logged.at) < LOG_PAUSE);
        if self.logged.len() >= LOGGED_MAX || self.logged.iter().any(|logged| logged.reason == reason) {
            return None;
        }
        self.logged.push(Logged { reason: reason.clone(), at: now });
        Some(reason)
    }
}

/// Makes one call, and returns exactly one result for each of its keys, whatever the source does.
fn gather<A>(count: usize, call: impl FnOnce(&mut dyn FnMut(usize, A)) -> Result<(), Failure>) -> Vec<Result<A, Failure>> {
    let mut answers: Vec<Option<A>> = (0..count).map(|_| None).collect();
    let mut take = |index: usize, answer: A| {
        if let Some(place) = answers.get_mut(index) {
            place.get_or_insert(answer);
        }
    };
    let returned = catch_unwind(AssertUnwindSafe(|| call(&mut take)));
    let failure = || match &returned {
        Ok(Ok(())) => Failure::Unusable("the upstream gave no answer for a key".into()),
        Ok(Err(Failure::Away(reason))) => Failure::Away(one_line(reason)),
        Ok(Err(Failure::Unusable(reason))) => Failure::Unusable(one_line(reason)),
        Ok(Err(failure)) => failure.clone(),
        Err(_) => Failure::away("the upstream panicked"),
    };
    answers.into_iter().map(|answer| answer.ok_or_else(failure)).collect()
}

/// Shortens a source's message to one line, for a reply or the log.
fn one_line(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

/// Most bytes of values in the queue of writes.
const QUEUE_BYTES_MAX: usize = 64 << 20;
const REASON_CHARS_MAX: usize = 200;
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A failure's message is logged once in this time, and at most `LOGGED_MAX` different messages are.
const LOG_PAUSE: Duration = Duration::from_secs(60);
const LOGGED_MAX: usize = 8;
