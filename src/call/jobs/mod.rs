//! Jobs: named functions of the program that embeds a node, which run where their key is coordinated.
//!
//! ```text
//!   JOB RUN name key --> the key's coordinator --> Jobs: the function --> Job: reads the keys, writes to a Draft
//!                                                                    Ok --> the draft becomes the keys, as one command
//!                                                          Err or panic --> the draft is dropped
//! ```
//!
//! The name travels, so a node that only routes needs no jobs. Copies, the log and the readers of a key see an ordinary Redis command.
//!
//! Lives here: the jobs of a node, and their counts. Not here: the commands (`commands`), what a function may do (`job`), its writes
//! (`draft`), long jobs (`apart`). After Hazelcast's entry processors.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use self::job::Outcome;
use super::Fault;
use crate::statistic::{self, Statistic};

pub(crate) mod apart;
pub(crate) mod commands;
mod draft;
mod job;
mod value;

pub use job::{Job, JobError, JobResult};
pub use value::JobValue;

/// How a job is run. The default suits a short function that must not run twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobOptions {
    is_repeatable: bool,
    is_apart: bool,
    timeout: Option<Duration>,
}

impl JobOptions {
    /// The default.
    pub fn new() -> Self {
        Self::default()
    }

    /// The job may take effect twice. If its node goes away before the answer, the client's node sends it to the next one instead of
    /// answering "may have been executed". A job that runs apart is run again, up to four times, if its key was written meanwhile.
    #[must_use]
    pub fn repeatable(mut self) -> Self {
        self.is_repeatable = true;
        self
    }

    /// The job takes long, so a thread runs it on a copy of its key. Its writes count only if the key has not changed meanwhile; else the
    /// client hears `TRYAGAIN`. On several keys, and in a transaction, it runs on the core all the same.
    #[must_use]
    pub fn apart(mut self) -> Self {
        self.is_apart = true;
        self
    }

    /// The longest wait for a job that runs apart, its wait for a thread included; 60 seconds otherwise. Its client then hears `JOBFAILED`,
    /// and its writes are dropped. The function keeps its thread until it returns. A ring ends any request after 5 seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }
}

/// A function with its name.
#[doc(hidden)]
pub struct NamedJob {
    name: String,
    options: JobOptions,
    /// A function that has panicked is called again: its own state is its own concern.
    function: AssertUnwindSafe<Arc<Function>>,
}

type Function = dyn Fn(&mut Job<'_>) -> JobResult + Send + Sync;

impl NamedJob {
    /// Names a function.
    pub fn new(name: &str, options: JobOptions, function: impl Fn(&mut Job<'_>) -> JobResult + Send + Sync + 'static) -> Self {
        Self { name: name.into(), options, function: AssertUnwindSafe(Arc::new(function)) }
    }

    /// Checks the names of the jobs of a node.
    ///
    /// # Errors
    /// A sentence about the first name that is wrong.
    pub(crate) fn check(jobs: &[Self]) -> Result<(), String> {
        let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        for (index, Self { name, .. }) in jobs.iter().enumerate() {
            if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_letter) {
                return Err(format!(
                    "{name:?} is no name for a job; give 1 to {NAME_BYTES_MAX} letters, digits, '_', '-' or '.'."
                ));
            }
            if jobs[..index].iter().any(|other| other.name == *name) {
                return Err(format!("two jobs have the name {name}; give each a name of its own."));
            }
        }
        Ok(())
    }
}

impl Clone for NamedJob {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), options: self.options, function: AssertUnwindSafe(self.function.0.clone()) }
    }
}

impl PartialEq for NamedJob {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, self.options) == (&other.name, other.options) && Arc::ptr_eq(&self.function, &other.function)
    }
}

impl Eq for NamedJob {}

impl fmt::Debug for NamedJob {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "job {}", self.name)
    }
}

/// The jobs of one node, shared by its cores.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Jobs {
    table: OnceLock<Table>,
    pub(crate) apart: apart::Runs,
}

#[derive(Debug)]
struct Table {
    entries: BTreeMap<Box<[u8]>, Entry>,
    /// Microseconds that never go back.
    clock: fn() -> u64,
}

#[derive(Debug)]
struct Entry {
    job: NamedJob,
    counts: Counts,
}

/// The statistics of the runs of one job.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    runs: AtomicU64,
    failed: AtomicU64,
    panicked: AtomicU64,
    slow: AtomicU64,
    overtaken: AtomicU64,
    pub longest_us: AtomicU64,
}

impl Jobs {
    /// Gives a node its jobs, once. `clock` tells microseconds that never go back.
    pub fn install(&self, jobs: &[NamedJob], clock: fn() -> u64) {
        let entry = |job: &NamedJob| (job.name.as_bytes().into(), Entry { job: job.clone(), counts: Counts::default() });
        self.table.get_or_init(|| Table { entries: jobs.iter().map(entry).collect(), clock });
    }

    /// Names and counts, by name.
    pub(crate) fn list(&self) -> impl Iterator<Item = (&str, &Counts)> {
        self.table.get().into_iter().flat_map(|table| table.entries.values()).map(|entry| (&*entry.job.name, &entry.counts))
    }

    /// Whether these are the words of `JOB RUN` with a job that may take effect twice.
    pub(crate) fn is_repeatable(&self, words: &[&[u8]]) -> bool {
        let [command, _, name, ..] = words else { return false };
        command.eq_ignore_ascii_case(b"job") && self.find(name).is_some_and(|entry| entry.job.options.is_repeatable)
    }

    /// Whether any job runs apart.
    pub(crate) fn has_apart(&self) -> bool {
        self.table.get().is_some_and(|table| table.entries.values().any(|entry| entry.job.options.is_apart))
    }

    /// Whether the job in these words of `JOB RUN` or `JOB READ` does.
    pub(crate) fn is_apart(&self, words: &[&[u8]]) -> bool {
        matches!(words, [_, _, name, _, ..] if self.find(name).is_some_and(|entry| entry.job.options.is_apart))
    }

    /// Whether such a request may be executed now, on a key of the database at this place: see `apart`.
    pub(crate) fn admit(&self, place: u8, words: &[&[u8]], connection: u64) -> bool {
        let timeout = words.get(2).and_then(|name| self.find(name)?.job.options.timeout).unwrap_or(TIMEOUT);
        self.apart.admit((place, words), connection, self.now_us(), u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX))
    }

    fn find(&self, name: &[u8]) -> Option<&Entry> {
        self.table.get()?.entries.get(name)
    }

    fn now_us(&self) -> u64 {
        self.table.get().map_or(0, |table| (table.clock)())
    }
}

impl Counts {
    /// The statistics of one job.
    pub fn rows(&self) -> [Statistic; 5] {
        let counter = |name, help, count: &AtomicU64| statistic::counter(name, help, count.load(Relaxed));
        [
            counter("runs", "Calls of the function of a job", &self.runs),
            counter("failures", "Runs of a job that returned an error", &self.failed),
            counter("panics", "Runs of a job that panicked", &self.panicked),
            counter("slow_runs", "Runs of a job that held a core for more than 1 ms", &self.slow),
            counter("overtaken_runs", "Runs of a job apart that wrote nothing because the key had changed", &self.overtaken),
        ]
    }
}

impl Entry {
    /// Calls the function.
    fn perform(&self, mut job: Job<'_>) -> Result<Outcome, Fault> {
        self.counts.runs.fetch_add(1, Relaxed);
        // The function has only read the stored keys, so a panic leaves them whole.
        let ended = catch_unwind(AssertUnwindSafe(|| (self.job.function.0)(&mut job).map_err(|error| error.to_string())));
        let (count, how, why) = match ended {
            Ok(Ok(())) => return Ok(job.finish()),
            Ok(Err(error)) => (&self.counts.failed, "failed", error),
            Err(panic) => (&self.counts.panicked, "panicked", text_of(&*panic).into()),
        };
        count.fetch_add(1, Relaxed);
        let why: String =
            why.chars().take(REASON_CHARS_MAX).map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
        Err(Fault::Text(format!("JOBFAILED the job {} {how} and wrote nothing: {why}", self.job.name)))
    }

    /// The job has held a core for so long. A client can repeat that at will, so only every power of two is a warning.
    fn note_time(&self, took_us: u64) {
        if took_us > self.counts.longest_us.load(Relaxed) {
            self.counts.longest_us.fetch_max(took_us, Relaxed);
        }
        if took_us > SLOW_US && (self.counts.slow.fetch_add(1, Relaxed) + 1).is_power_of_two() {
            log::warn!("the job {} held its core for {took_us} us; shorten it, or run it apart", self.job.name);
        }
    }
}

fn text_of(panic: &(dyn Any + Send)) -> &str {
    panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

/// A job that holds its core for longer is slow, in microseconds: some thousand other requests have waited by then.
const SLOW_US: u64 = 1000;
const TIMEOUT: Duration = Duration::from_secs(60);
const NAME_BYTES_MAX: usize = 64;
const REASON_CHARS_MAX: usize = 512;
