//! The one way to wait in a test: ask again until a condition holds or a timeout ends.
//!
//! Lives here: polling. Not here: the limit on a whole test (`watchdog`).

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The limit of a wait whose length the test does not judge. It is generous because tests share their CPUs.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the condition holds, and fails the test after `TIMEOUT`.
#[track_caller]
pub fn until(condition: impl FnMut() -> bool) {
    assert!(within(TIMEOUT, condition), "the condition did not come true within {TIMEOUT:?}");
}

/// Waits for a value, and fails the test with the last error after `timeout`.
#[track_caller]
pub fn until_ok<T, E: Display>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let mut last = None;
    within(timeout, || last.insert(attempt()).is_ok());
    match last.expect("one attempt at least") {
        Ok(value) => value,
        Err(error) => panic!("still after {timeout:?}: {error}"),
    }
}

/// Whether the condition comes true within `timeout`. It is asked at least once.
pub fn within(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !condition() {
        if start.elapsed() >= timeout {
            return false;
        }
        // The pause grows, so that a short wait ends promptly and a long one leaves the CPU to the nodes.
        std::thread::sleep((start.elapsed() / 16).clamp(Duration::from_millis(1), Duration::from_millis(50)));
    }
    true
}
