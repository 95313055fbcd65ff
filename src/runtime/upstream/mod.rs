//! Calls a node's upstreams for read-through and writes, on threads of their own, and provides the built-in sources.
//!
//! ```text
//!   core --load, write--> Pool: queues --> threads --> Upstream (web, folder, s3, a program's)
//!     ^                     ^                 |
//!     |                  keeper: starts threads, fails calls that time out
//!     +------------------ done ---------------+
//! ```
//!
//! A core never starts a thread: that is slow, and the thread would inherit the core's CPU affinity.
//!
//! | submodule | job |
//! |---|---|
//! | `pool`, `calls`, `change` | one upstream's threads, its queued and running jobs, and a queued write with its lease |
//! | `health` | the circuit breaker |
//! | `sources`, `address` | open the source that a URL names |
//! | `folder`, `web`, `s3` | the built-in sources |
//! | `http`, `freshness`, `revalidation`, `connections`, `credentials` | the HTTP client that `web` and `s3` share |
//!
//! Lives here: the entry points for the cores, start and stop. Not here: a core's handling of misses, results and writes
//! (`core::upstream_loads`, `core::upstream_writes`).

mod address;
mod calls;
pub(super) mod change;
mod connections;
mod credentials;
mod folder;
mod freshness;
mod health;
mod http;
mod pool;
mod revalidation;
#[cfg(feature = "s3")]
mod s3;
mod sources;
mod web;

use std::fmt;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

pub(crate) use self::address::Address;
use self::change::QueuedChange;
use self::pool::Pool;
pub(crate) use self::pool::{Load, Refusal, Report};
pub(crate) use self::sources::{Access, Source};
use crate::engine::LoadCounts;
use crate::sync::lock;
use crate::upstream::{Failure, Loaded, Rule, Rules, Upstream, Written};

/// All upstreams of a node. A rule is named by its index in [`Upstreams::rules`].
#[derive(Default)]
pub(crate) struct Upstreams {
    started: OnceLock<Started>,
    keeper: Mutex<Option<JoinHandle<()>>>,
}

// A source that has panicked is called again, and must look after its own state. Released types that hold this one are unwind safe.
impl std::panic::UnwindSafe for Upstreams {}
impl std::panic::RefUnwindSafe for Upstreams {}

struct Started {
    rules: Rules,
    /// One for each rule.
    pools: Arc<[Arc<Pool>]>,
    access: Access,
}

/// Upstreams whose files have been read, and that have no thread yet.
pub(crate) struct Prepared(Started);

impl Prepared {
    /// Opens the sources. The error is one sentence.
    pub fn open(upstreams: &[(Rule, Source)], access: &Access, item_bytes_max: usize) -> Result<Self, String> {
        let mut pools = Vec::new();
        for (rule, source) in upstreams {
            let opened = source.open(rule, access, item_bytes_max);
            let opened = opened.map_err(|why| format!("the upstream of '{}' {why}.", rule.name()))?;
            if rule.revalidates && opened.revalidator.is_none() {
                return Err(format!("the upstream of '{}' has no ETags; remove revalidate=yes.", rule.name()));
            }
            pools.push(Arc::new(Pool::new(rule.clone(), source.to_string(), opened, item_bytes_max)));
        }
        let rules = Rules::new(upstreams.iter().map(|(rule, _)| rule.clone()).collect());
        pools.sort_by_key(|pool| rules.find(&pool.rule.prefix));
        Ok(Self(Started { rules, pools: pools.into(), access: access.clone() }))
    }

    /// The state and the counters of each upstream, like [`Upstreams::reports`].
    pub fn reports(&self) -> Vec<Report> {
        self.0.pools.iter().map(|pool| pool.report()).collect()
    }
}

impl Upstreams {
    /// Starts the keeper thread and the probes. Called once, before the cores start. A node without upstreams gets no thread.
    pub fn start(&self, Prepared(started): Prepared) -> std::io::Result<()> {
        if !started.pools.is_empty() {
            let pools = started.pools.clone();
            let keeper = thread::Builder::new().name("pbcache-sources".into()).spawn(move || keep(&pools))?;
            started.pools.iter().for_each(|pool| pool.set_keeper(keeper.thread().clone()));
            *lock(&self.keeper) = Some(keeper);
            started.pools.iter().for_each(|pool| pool.probe());
        }
        _ = self.started.set(started);
        Ok(())
    }

    /// The rules, for a core to keep. They never change.
    pub fn rules(&self) -> Rules {
        self.started.get().map(|started| started.rules.clone()).unwrap_or_default()
    }

    /// Queues the load of a key. Unless that is refused, another thread calls `done` once, after twice `call_ms` at the latest.
    ///
    /// While the upstream is unreachable, a call is let through now and then as a probe.
    pub fn load(
        &self,
        rule: usize,
        load: Load,
        done: impl FnOnce(Result<Loaded, Failure>) + Send + 'static,
    ) -> Result<(), Refusal> {
        self.pools()[rule].load(load, Box::new(done))
    }

    /// Queues these changes, as `load` does. Unless all are refused, `done` gets one result for each, in their order.
    ///
    /// Changes run concurrently, so the caller must have at most one change per key in flight.
    pub fn write(
        &self,
        rule: usize,
        changes: Vec<QueuedChange>,
        done: impl FnOnce(Vec<Result<Written, Failure>>) + Send + 'static,
    ) -> Result<(), Refusal> {
        if changes.is_empty() {
            done(Vec::new());
            return Ok(());
        }
        let gathered = Arc::new(Mutex::new((vec![Ok(Written::Done); changes.len()], changes.len(), Some(done))));
        self.pools()[rule].write(changes, |index| {
            let gathered = gathered.clone();
            Box::new(move |result| {
                let (results, missing_count, done) = &mut *lock(&gathered);
                results[index] = result;
                *missing_count -= 1;
                if let Some(done) = done.take_if(|_| *missing_count == 0) {
                    done(std::mem::take(results));
                }
            })
        })
    }

    /// Whether the upstream counts as unreachable. Only a call of `load` or `write` can end that.
    #[cfg(test)]
    pub fn is_away(&self, rule: usize) -> bool {
        self.pools()[rule].report().away_for.is_some()
    }

    /// Loads that the upstream has answered so far, with a value or with its absence. Takes no lock.
    pub fn answers_count(&self, rule: usize) -> u64 {
        self.pools()[rule].answers_count.load(Ordering::Relaxed)
    }

    /// Most keys or changes that the upstream takes in one call.
    pub fn batch_max(&self, rule: usize) -> usize {
        self.pools()[rule].batch_max
    }

    /// The source of a rule, so that the cores can ask which writes it accepts.
    pub fn source(&self, rule: usize) -> Arc<dyn Upstream> {
        self.pools()[rule].upstream.clone()
    }

    /// The state and the counters of each upstream, in the order of the rules.
    pub fn reports(&self) -> Vec<Report> {
        self.pools().iter().map(|pool| pool.report()).collect()
    }

    /// Adds a core's read counters to those of the upstream.
    pub fn count_reads(&self, rule: usize, counts: LoadCounts) {
        self.pools()[rule].count_reads(counts);
    }

    /// The state of each upstream, with its counters since `reset_counters`.
    pub fn reports_since_reset(&self) -> Vec<Report> {
        self.pools().iter().map(|pool| pool.report_since_reset()).collect()
    }

    pub fn access(&self) -> Access {
        self.started.get().map(|started| started.access.clone()).unwrap_or_default()
    }

    /// Resets the counters for `stats reset`. The metrics keep rising.
    pub fn reset_counters(&self) {
        self.pools().iter().for_each(|pool| pool.reset_counters());
    }

    /// Fails all queued and running jobs, and ends the threads. Waits `STOP_WAIT` at most for a source that hangs.
    pub fn stop(&self) {
        let Some(keeper) = lock(&self.keeper).take() else { return };
        self.pools().iter().for_each(|pool| pool.stop());
        keeper.thread().unpark();
        // A `done` may hold the last reference to the node, and drop it on the keeper's thread.
        if keeper.thread().id() != thread::current().id() {
            _ = keeper.join();
        }
        let end = Instant::now() + STOP_WAIT;
        self.pools().iter().for_each(|pool| pool.join(end));
    }

    fn pools(&self) -> &[Arc<Pool>] {
        self.started.get().map_or(&[], |started| &started.pools[..])
    }
}

impl Drop for Upstreams {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for Upstreams {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rules().fmt(formatter)
    }
}

/// The loop of the keeper thread. It sleeps while no upstream has a thread or a job.
fn keep(pools: &[Arc<Pool>]) {
    while !pools.iter().all(|pool| pool.is_stopped()) {
        match pools.iter().filter(|pool| Pool::keep(pool)).count() {
            0 => thread::park(),
            _ => thread::park_timeout(KEEPER_PAUSE),
        }
    }
}

/// The keeper's period: the longest delay before a call's timeout is noticed.
const KEEPER_PAUSE: Duration = Duration::from_millis(100);
const STOP_WAIT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
