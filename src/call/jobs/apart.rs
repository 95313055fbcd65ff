//! Long jobs, which run on a thread while their core serves others.
//!
//! ```text
//!   the request waits --admit--> Queued --a thread: copy the key, call the function--> Finished --admit--> the request is executed:
//!                                                                     the key has the version of the copy? its writes : TRYAGAIN
//! ```
//!
//! The request itself takes the way of any command, only later: so its writes reach copies, log and readers as those of any job. A key has
//! one run at a time. A run is known by the words of its request, because a node of a ring may send that request anew while it waits.
//!
//! A run that outlasts its timeout fails its own request and all others for its key, until it ends: it may be waiting for one of them.
//!
//! Lives here: these runs. Not here: the threads (`node::control::jobs`), where requests wait (`runtime::connection::dispatch`,
//! `cluster::coordinator`).

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use super::job::{Job, Outcome, Request};
use super::{Entry, Jobs};
use crate::call::images::{Images, Value};
use crate::call::{Deadline, Fault, Keys, Registry};
use crate::time::Timestamp;

/// The long jobs of a node that wait, run or have finished.
#[derive(Default)]
pub(crate) struct Runs {
    state: Mutex<State>,
    has_queued: Condvar,
}

#[derive(Default)]
struct State {
    /// By the name of the key.
    runs: HashMap<Box<[u8]>, Run>,
    queue: VecDeque<Task>,
    is_closed: bool,
}

struct Run {
    place: u8,
    words: Vec<Box<[u8]>>,
    /// With its moment, in microseconds.
    finished: Option<(Finished, u64)>,
    /// The connection whose request is on its way to take the result.
    taker: Option<u64>,
    /// In microseconds.
    deadline_us: u64,
    /// A request was told that it has failed, so its result counts for none.
    is_overdue: bool,
}

/// A run for a thread.
pub(crate) struct Task {
    /// Of the key's database.
    pub place: u8,
    words: Vec<Box<[u8]>>,
}

/// The result of a task on a thread.
#[allow(clippy::large_enum_variant, reason = "nearly all are `Ran`")]
pub(super) enum Finished {
    /// On a copy with this stamp.
    Ran(Stamp, Result<Outcome, Fault>),
    /// There was no copy: the core runs the job.
    Left,
}

/// The version and the end of a key, unless it is absent. memcached's `touch` may change the end alone.
type Stamp = Option<(u64, Deadline)>;

/// A key as its core has it.
pub(crate) struct Snapshot {
    pub value: Option<Value>,
    /// The number of its database.
    pub database: u8,
    pub now: Timestamp,
    pub seed: u64,
}

/// Why a core gives no snapshot.
pub(crate) enum NoCopy {
    /// A transaction on several cores has the key for a moment, or its value is being read from flash.
    Lent,
    /// The key must be loaded first, which only the request itself can wait for.
    Left,
}

impl Snapshot {
    fn stamp(&self) -> Stamp {
        self.value.as_ref().map(|value| (value.version, value.deadline))
    }
}

impl Task {
    pub fn key(&self) -> &[u8] {
        &self.words[KEY_AT]
    }

    /// Runs it on a thread. `copy` asks the key's core; it gives nothing where only the core can run the job.
    pub fn run(self, jobs: &Jobs, registry: &Registry, copy: impl Fn() -> Option<Snapshot>) {
        let words: Vec<&[u8]> = self.words.iter().map(|word| &**word).collect();
        let request = Request::on_one(&words, words[1].eq_ignore_ascii_case(b"run"));
        let mut finished = Finished::Left;
        if let Some(entry) = jobs.find(request.name) {
            for _ in 0..if entry.job.options.is_repeatable { TRIES_MAX } else { 1 } {
                let Some(snapshot) = copy() else { break };
                if matches!(finished, Finished::Ran(stamp, _) if stamp == snapshot.stamp()) {
                    break;
                }
                finished = Finished::Ran(snapshot.stamp(), perform(entry, request, registry, snapshot));
            }
        }
        if let Some(run) = jobs.apart.lock().runs.get_mut(self.key()) {
            run.finished = Some((finished, jobs.now_us()));
        }
    }
}

fn perform(entry: &Entry, request: Request<'_>, registry: &Registry, snapshot: Snapshot) -> Result<Outcome, Fault> {
    let mut images = Images::default();
    (images.now_ms, images.database) = (snapshot.now.unix_ms, snapshot.database);
    images.bring(request.keys[0], snapshot.value);
    entry.perform(Job::new(request, &mut images, registry, snapshot.now, snapshot.seed))
}

impl Runs {
    /// Whether the request of a long job may be executed now, because its result is there or overdue. Else it must come again; its run
    /// begins when its key has no other.
    pub(super) fn admit(&self, (place, words): (u8, &[&[u8]]), connection: u64, now_us: u64, timeout_us: u64) -> bool {
        let mut state = self.lock();
        let age_us = |run: &Run| run.finished.as_ref().map_or(0, |(_, finished_us)| now_us.saturating_sub(*finished_us));
        if let Some(run) = state.runs.get_mut(words[KEY_AT]) {
            let is_own = run.place == place && run.has_words(words) && run.taker.is_none_or(|taker| taker == connection);
            if run.finished.is_none() && now_us >= run.deadline_us {
                run.is_overdue = true;
                return true;
            }
            if is_own && !run.is_overdue && run.finished.is_some() && age_us(run) < OWN_RESULT_US_MAX {
                run.taker = Some(connection);
                return true;
            }
            if age_us(run) < RESULT_US_MAX {
                return false;
            }
        }
        // Their clients have gone.
        state.runs.retain(|_, run| age_us(run) < RESULT_US_MAX);
        if state.runs.len() < RUNS_MAX {
            let words: Vec<Box<[u8]>> = words.iter().map(|&word| word.into()).collect();
            let deadline_us = now_us.saturating_add(timeout_us);
            let run = Run { place, words: words.clone(), finished: None, taker: None, deadline_us, is_overdue: false };
            state.runs.insert(words[KEY_AT].clone(), run);
            state.queue.push_back(Task { place, words });
            self.has_queued.notify_one();
        }
        false
    }

    /// The result for a request that was admitted. `None` if the core must run the job.
    pub(super) fn take(&self, entry: &Entry, words: &[&[u8]], keys: &mut dyn Keys) -> Option<Result<Outcome, Fault>> {
        let (key, mut state) = (words[KEY_AT], self.lock());
        if state.runs.get(key)?.is_overdue {
            return Some(Err(Fault::Line(OVERDUE)));
        }
        state.runs.get(key).filter(|run| run.taker.is_some() && run.has_words(words))?;
        let (Finished::Ran(stamp, result), _) = state.runs.remove(key)?.finished? else { return None };
        drop(state);
        if keys.get(key).map(|stored| (stored.version, stored.deadline)) == stamp {
            return Some(result);
        }
        entry.counts.overtaken.fetch_add(1, Relaxed);
        Some(Err(Fault::Line("TRYAGAIN the key was written while the job ran, so the job wrote nothing; send it again")))
    }

    /// Waits for a task. `None` when the node stops.
    pub fn next(&self) -> Option<Task> {
        let waited = self.has_queued.wait_while(self.lock(), |state| state.queue.is_empty() && !state.is_closed);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.queue.pop_front().filter(|_| !state.is_closed)
    }

    /// The node stops: no further task begins.
    pub fn close(&self) {
        self.lock().is_closed = true;
        self.has_queued.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Run {
    fn has_words(&self, words: &[&[u8]]) -> bool {
        self.words.iter().map(|word| &**word).eq(words.iter().copied())
    }
}

impl fmt::Debug for Runs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} runs", self.lock().runs.len())
    }
}

const OVERDUE: &str =
    "JOBFAILED a job on this key has outlasted its timeout, so this one wrote nothing; a job must not wait for its own key";
/// `JOB RUN name key`.
const KEY_AT: usize = 3;
/// Runs of a repeatable job whose key is written meanwhile.
const TRIES_MAX: usize = 4;
/// Keys with a run; requests for further keys wait.
const RUNS_MAX: usize = 64;
/// How long a result keeps other requests of its key waiting, in microseconds. Its own request asks every 10 ms at least.
const RESULT_US_MAX: u64 = 3_000_000;
/// How long its own request may still take it.
const OWN_RESULT_US_MAX: u64 = 30_000_000;
