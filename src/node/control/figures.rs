//! Figures of the cores and of the process, for `stats`, INFO and the admin listener alike.
//!
//! Lives here: the figures, their sums and differences. Not here: their names in a protocol (`memcached::stats`, `redis`, `admin::metrics`).
//! Unsafe lives here: one foreign call that reads the process's CPU time.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::engine::Statistics;
use crate::metrics::Counters;
use crate::time::Timestamp;

/// Names and values, in order.
pub type Lines = Vec<(String, String)>;

/// The figures of one core at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoreFigures {
    /// Its counters.
    pub counters: Counters,
    /// Its engine's figures.
    pub engine: Statistics,
    /// Connections now.
    pub connections: u32,
}

/// The figures of all cores together.
pub fn totals(cores: &[CoreFigures]) -> (Counters, Statistics) {
    let (mut counters, mut engine) = (Counters::default(), Statistics::default());
    for core in cores {
        counters.add(&core.counters);
        add(&mut engine, &core.engine);
    }
    (counters, engine)
}

/// Adds one engine's figures to a total.
fn add(total: &mut Statistics, other: &Statistics) {
    total.items_count += other.items_count;
    total.items_total += other.items_total;
    total.item_bytes += other.item_bytes;
    total.index_bytes += other.index_bytes;
    total.segment_bytes += other.segment_bytes;
    total.kept_bytes += other.kept_bytes;
    total.evicted += other.evicted;
    total.evicted_unfetched += other.evicted_unfetched;
    total.evicted_nonzero += other.evicted_nonzero;
    total.evicted_time_s = total.evicted_time_s.max(other.evicted_time_s);
    total.expired += other.expired;
    total.expired_unfetched += other.expired_unfetched;
    total.out_of_memory += other.out_of_memory;
    total.found_expired += other.found_expired;
    total.found_flushed += other.found_flushed;
}

/// The figures of an engine counted from an earlier moment on; what is now stays as it is.
pub fn since(now: &Statistics, before: &Statistics) -> Statistics {
    Statistics {
        items_total: now.items_total - before.items_total,
        evicted: now.evicted - before.evicted,
        evicted_unfetched: now.evicted_unfetched - before.evicted_unfetched,
        evicted_nonzero: now.evicted_nonzero - before.evicted_nonzero,
        evicted_time_s: if now.evicted > before.evicted { now.evicted_time_s } else { 0 },
        expired: now.expired - before.expired,
        expired_unfetched: now.expired_unfetched - before.expired_unfetched,
        out_of_memory: now.out_of_memory - before.out_of_memory,
        found_expired: now.found_expired - before.found_expired,
        found_flushed: now.found_flushed - before.found_flushed,
        ..*now
    }
}

/// The figures of the process at one moment.
#[derive(Clone, Debug, Default)]
pub struct ProcessFigures {
    /// Process id.
    pub pid: u32,
    /// Seconds since start.
    pub uptime_s: u64,
    /// Unix time in seconds.
    pub time_s: u64,
    /// CPU time in user mode, in microseconds.
    pub user_us: u64,
    /// CPU time in the kernel, in microseconds.
    pub system_us: u64,
    /// Memory limit now, in bytes.
    pub limit_bytes: u64,
    /// The statistics of `watch`.
    pub watch: WatchFigures,
}

impl ProcessFigures {
    /// The figures of this process at this moment, started at `started`, with this memory limit. One system call.
    pub fn take(now: Timestamp, started: Timestamp, limit_bytes: usize, watch: WatchFigures) -> Self {
        let (user_us, system_us) = cpu_time_us();
        Self {
            pid: std::process::id(),
            uptime_s: now.unix_ms.saturating_sub(started.unix_ms) / 1000,
            time_s: now.unix_ms / 1000,
            user_us,
            system_us,
            limit_bytes: limit_bytes as u64,
            watch,
        }
    }
}

/// CPU time of the process in user mode and in the kernel.
fn cpu_time_us() -> (u64, u64) {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the struct lives across the call, and all zero is a value of it.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr());
        usage.assume_init()
    };
    let us = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    (us(usage.ru_utime), us(usage.ru_stime))
}

/// Resident memory of this process, in bytes; 0 where it cannot be read.
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

/// Totals of what was noted and sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchFigures {
    /// Events taken from the cores.
    pub written: u64,
    /// Events for which a core had no room.
    pub dropped: u64,
    /// Lines sent to watchers.
    pub sent: u64,
    /// Lines that watchers did not take in time.
    pub skipped: u64,
    /// Watchers now.
    pub watchers: u64,
}

/// The running counts behind [`WatchFigures`].
#[derive(Default)]
pub(in crate::node) struct WatchTotals {
    pub written: AtomicU64,
    pub dropped: AtomicU64,
    pub sent: AtomicU64,
    pub skipped: AtomicU64,
}

impl WatchTotals {
    /// Counts from here on.
    pub fn reset(&self) {
        let Self { written, dropped, sent, skipped } = self;
        [written, dropped, sent, skipped].into_iter().for_each(|total| total.store(0, Ordering::Relaxed));
    }
}
