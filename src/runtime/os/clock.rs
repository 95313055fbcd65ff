//! The monotonic clock and the wall clock of a node. A core reads them once per turn, and passes the times down.
//!
//! ```text
//!   at    `Monotonic`, never goes back or jumps: deadlines, timeouts, leases
//!   now   the wall clock, a `Timestamp`: expiry, versions            = at + an offset that was measured at most a second ago
//! ```
//!
//! One reading of the system's clock gives both. A step of the wall clock shows within a second, and triggers no timeout.
//!
//! Builds with the feature `debugtime` can move, pause and resume the wall clock, so that tests of expiry need not wait.
//!
//! Lives here: the only reading of the system's clocks for items and deadlines. Not here: timers, the exptime rule (`time`).

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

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
}

const RUNNING: i64 = i64::MIN;

/// The longest tick of a Linux kernel (CONFIG_HZ=100), in nanoseconds.
pub(in crate::runtime) const TICK_NS_MAX: u64 = 10_000_000;

/// Two clocks on one system time differ by up to this, because each measures its own offset, and rounds to milliseconds.
const ROUNDING_MS: u64 = 2;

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
        };
        clock.compare();
        clock
    }
}

impl Clock {
    /// Creates a clock with the same `at`, for a user that may outlive the node.
    pub(crate) fn twin(&self) -> Self {
        Self { started: self.started, started_ns: self.started_ns, ..Self::default() }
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
        other > self.now().plus_ms(ROUNDING_MS)
    }

    #[cold]
    fn compare(&self) {
        let ns = self.ns();
        let unix_ns = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
        self.ahead_ns.store(i64::try_from(unix_ns).unwrap_or(i64::MAX) - ns as i64, Ordering::Relaxed);
        self.compared_ms.store(ns / 1_000_000, Ordering::Relaxed);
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

/// The system's wall clock, in Unix milliseconds.
pub fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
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
