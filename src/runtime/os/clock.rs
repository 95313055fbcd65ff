//! The monotonic clock and the wall clock of a node. A core reads them once per turn, and passes the times down.
//!
//! ```text
//!   at    `Monotonic`, never goes back or jumps: deadlines, timeouts, leases
//!   now   the wall clock, a `Timestamp`: expiry, versions            = at + an offset that was measured at most a second ago
//! ```
//!
//! One reading of the system's clock gives both. A step of the wall clock shows within a second, and triggers no timeout.
//! A member of a ring holds a step back, until it learns that most members have made it too (`node::ring::clock_steps`). A standalone
//! node follows it, and moves the expiry of memcached's items with it (`engine::eviction::clock_steps`).
//!
//! Builds with the feature `debugtime` can move, pause and resume the wall clock, so that tests of expiry need not wait.
//! They can also fake a step of the system's clock, and shorten long timeouts.
//!
//! Lives here: the only reading of the system's clocks for items and deadlines. Not here: timers, the exptime rule (`time`).

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::sys;
use crate::time::{Monotonic, Timestamp};

/// Both clocks, shared by all cores.
#[derive(Debug)]
pub struct Clock {
    started: std::time::Instant,
    /// The same moment on the system's monotonic clock, in nanoseconds.
    started_ns: u64,
    /// The wall clock's offset from `ns`. In whole milliseconds, it would leave the node up to one behind a client on its machine.
    ahead_ns: AtomicI64,
    /// When that offset was measured.
    compared_ms: AtomicU64,
    /// Milliseconds added to the system's time.
    offset_ms: AtomicI64,
    /// The time at which the wall clock was paused, or `RUNNING`.
    paused_ms: AtomicI64,
    holds_steps: AtomicBool,
    shows_offset: AtomicBool,
}

/// The step of the system's clock that a member holds back, in nanoseconds. Like that clock, it concerns the whole process.
static HELD_NS: AtomicI64 = AtomicI64::new(0);
/// The step that a test has faked, in nanoseconds.
static FAKED_NS: AtomicI64 = AtomicI64::new(0);

/// The largest step that a member follows at once, in nanoseconds.
const STEP_NS_MAX: u64 = 1_000_000_000;

const RUNNING: i64 = i64::MIN;

/// The longest tick of a Linux kernel (CONFIG_HZ=100), in nanoseconds.
pub(in crate::runtime) const TICK_NS_MAX: u64 = 10_000_000;

/// How often the wall clock's offset is measured, in milliseconds.
const COMPARE_MS: u64 = 1000;

impl Default for Clock {
    fn default() -> Self {
        let clock = Self {
            started: std::time::Instant::now(),
            started_ns: sys::clock_ns(libc::CLOCK_MONOTONIC),
            ahead_ns: AtomicI64::new(0),
            compared_ms: AtomicU64::new(0),
            offset_ms: AtomicI64::new(0),
            paused_ms: AtomicI64::new(RUNNING),
            holds_steps: AtomicBool::new(false),
            shows_offset: AtomicBool::new(false),
        };
        clock.compare();
        clock
    }
}

impl Clock {
    /// Creates a clock with the same `at`, for a user that may outlive the node.
    pub(crate) fn twin(&self) -> Self {
        let mut twin = Self::default();
        (twin.started, twin.started_ns) = (self.started, self.started_ns);
        twin.compare();
        twin
    }

    /// Monotonic nanoseconds, for durations of microseconds. About 25 ns.
    pub fn ns(&self) -> u64 {
        let elapsed = self.started.elapsed();
        // The clock starts at 1 s, so that `Monotonic::LONG_AGO` is long ago.
        (elapsed.as_secs() + 1) * 1_000_000_000 + u64::from(elapsed.subsec_nanos())
    }

    /// `ns` at the kernel's last tick, of which there is one at least every [`TICK_NS_MAX`]. It reads no hardware counter.
    pub(in crate::runtime) fn coarse_ns(&self) -> u64 {
        (sys::clock_ns(libc::CLOCK_MONOTONIC_COARSE) + 1_000_000_000).saturating_sub(self.started_ns)
    }

    /// The clock of deadlines. About 25 ns.
    pub fn at(&self) -> Monotonic {
        Monotonic::from_ms(self.ns() / 1_000_000)
    }

    /// Both clocks. About 25 ns.
    pub fn read(&self) -> (Timestamp, Monotonic) {
        let (now, ns) = self.read_ns();
        (now, Monotonic::from_ms(ns / 1_000_000))
    }

    /// The wall clock, and the monotonic nanoseconds from which `at` is derived. About 25 ns.
    pub fn read_ns(&self) -> (Timestamp, u64) {
        let ns = self.ns();
        (self.wall(ns), ns)
    }

    /// The wall clock at this monotonic nanosecond.
    fn wall(&self, ns: u64) -> Timestamp {
        if ns / 1_000_000 >= self.compared_ms.load(Ordering::Relaxed) + COMPARE_MS {
            self.compare();
        }
        let system_ms = (ns as i64).saturating_add(self.ahead_ns.load(Ordering::Relaxed)) / 1_000_000;
        if !cfg!(feature = "debugtime") {
            return Timestamp { unix_ms: system_ms.max(0) as u64 };
        }
        let base_ms = match self.paused_ms.load(Ordering::Relaxed) {
            RUNNING => system_ms,
            paused => paused,
        };
        Timestamp { unix_ms: (base_ms + self.offset_ms.load(Ordering::Relaxed)).max(0) as u64 }
    }

    /// The wall clock.
    pub fn now(&self) -> Timestamp {
        self.read().0
    }

    /// Whether another node's time, read earlier, is ahead of the wall clock by more than rounding.
    pub(in crate::runtime) fn is_behind(&self, other: Timestamp) -> bool {
        other > self.now().plus_ms(Timestamp::ROUNDING_MS)
    }

    #[cold]
    fn compare(&self) {
        let ns = self.ns();
        let system_ahead_ns = system_ns() - ns as i64;
        let mut held_ns = HELD_NS.load(Ordering::Relaxed);
        if self.holds_steps.load(Ordering::Relaxed) {
            let step_ns = system_ahead_ns.saturating_sub(self.ahead_ns.load(Ordering::Relaxed));
            held_ns = if step_ns.unsigned_abs() > STEP_NS_MAX { step_ns } else { 0 };
            HELD_NS.store(held_ns, Ordering::Relaxed);
        }
        self.ahead_ns.store(system_ahead_ns.saturating_sub(held_ns), Ordering::Relaxed);
        self.compared_ms.store(ns / 1_000_000, Ordering::Relaxed);
    }

    /// From now on, memcached's items keep their remaining life over a step of the system's clock.
    pub(crate) fn keep_lifetimes(&self) {
        self.shows_offset.store(true, Ordering::Relaxed);
    }

    /// The wall clock's offset from `at`, in milliseconds, which changes with each step. It is 0 without `keep_lifetimes`.
    #[inline]
    pub(in crate::runtime) fn offset_for_expiry_ms(&self) -> i64 {
        if self.shows_offset.load(Ordering::Relaxed) { self.ahead_ns.load(Ordering::Relaxed) / 1_000_000 } else { 0 }
    }

    /// From now on, a step of the system's clock above one second takes effect only by `follow_step`.
    pub(crate) fn hold_steps(&self) {
        self.holds_steps.store(true, Ordering::Relaxed);
    }

    /// The step that is held back now, in milliseconds; 0 if there is none.
    pub(crate) fn held_step_ms(&self) -> i64 {
        self.compare();
        HELD_NS.load(Ordering::Relaxed) / 1_000_000
    }

    /// Sets the wall clock to the system's.
    pub(crate) fn follow_step(&self) {
        self.ahead_ns.store(system_ns() - self.ns() as i64, Ordering::Relaxed);
        self.compare();
    }

    /// Moves the wall clock by `seconds`. Without effect unless built with `debugtime`.
    pub fn advance(&self, seconds: i64) {
        self.offset_ms.fetch_add(seconds.saturating_mul(1000), Ordering::Relaxed);
    }

    /// Stops the wall clock.
    pub fn pause(&self) {
        self.paused_ms.store(unix_ms() as i64, Ordering::Relaxed);
    }

    /// Lets the wall clock run again, from the system's time.
    pub fn resume(&self) {
        self.paused_ms.store(RUNNING, Ordering::Relaxed);
    }
}

impl Drop for Clock {
    /// An embedded node may end before its process.
    fn drop(&mut self) {
        if *self.holds_steps.get_mut() {
            HELD_NS.store(0, Ordering::Relaxed);
        }
    }
}

/// The system's wall clock in Unix milliseconds, without a step that a member of a ring holds back.
pub fn unix_ms() -> u64 {
    (system_ns().saturating_sub(HELD_NS.load(Ordering::Relaxed)) / 1_000_000).max(0) as u64
}

/// The system's wall clock in Unix milliseconds, with all its steps.
pub(crate) fn system_ms() -> u64 {
    (system_ns() / 1_000_000).max(0) as u64
}

fn system_ns() -> i64 {
    let unix_ns = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
    let faked_ns = if cfg!(feature = "debugtime") { FAKED_NS.load(Ordering::Relaxed) } else { 0 };
    i64::try_from(unix_ns).unwrap_or(i64::MAX).saturating_add(faked_ns)
}

/// Has the system's clock appear so many seconds ahead. Without effect unless built with `debugtime`.
pub(crate) fn fake_step(seconds: i64) {
    FAKED_NS.store(seconds.saturating_mul(1_000_000_000), Ordering::Relaxed);
}

/// A long timeout, which a build with `debugtime` divides by `PBCACHE_TEST_HASTE`, so that its tests need not wait.
pub(crate) fn hastened(timeout: Duration) -> Duration {
    static DIVISOR: LazyLock<u32> =
        LazyLock::new(|| std::env::var("PBCACHE_TEST_HASTE").ok().and_then(|text| text.parse().ok()).unwrap_or(1).max(1));
    if cfg!(feature = "debugtime") { timeout / *DIVISOR } else { timeout }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: after a split, the earlier of two writes won, though the nodes had one system clock. Cause: rounding showed a peer's
    /// clock 1 ms ahead, and a stand-in added its margin of 100 ms. Cure: such a lead counts as none.
    #[test]
    fn rounding_is_no_lead() {
        let clock = Clock::default();
        assert!(!clock.is_behind(clock.now().plus_ms(2)));
        assert!(clock.is_behind(clock.now().plus_ms(60_000)));
    }

    /// Symptom: after `PEXPIREAT` 10,000 ms ahead of the client's clock, `PTTL` answered 10,001. Cause: the offset was rounded to
    /// milliseconds. Cure: it is kept in nanoseconds.
    #[test]
    fn the_wall_clock_is_never_behind_the_systems() {
        for _ in 0..20 {
            let (clock, start_ms) = (Clock::default(), unix_ms());
            while let system_ms = unix_ms()
                && system_ms < start_ms + 3
            {
                assert!(clock.now().unix_ms >= system_ms);
            }
            // The next clock begins elsewhere within a millisecond.
            std::thread::sleep(std::time::Duration::from_micros(300));
        }
    }

    /// Symptom: a step of the wall clock closed every idle client, or kept a drain from ending. Cause: timeouts were measured
    /// by it. Cure: deadlines have a clock of their own.
    #[test]
    fn a_step_of_the_wall_clock_moves_no_deadline() {
        let clock = Clock::default();
        let (before, at) = clock.read();
        // As if the system's time had been set an hour ahead since it was last compared.
        clock.ahead_ns.fetch_add(3_600_000_000_000, Ordering::Relaxed);
        let (after, later) = clock.read();
        assert!(after.unix_ms - before.unix_ms >= 3_600_000);
        assert!(later - at < 60_000, "{at:?} {later:?}");
        // After the next comparison, the wall clock is the system's again.
        clock.compared_ms.store(0, Ordering::Relaxed);
        assert!(clock.now().unix_ms.abs_diff(unix_ms()) < 60_000);
    }
}
