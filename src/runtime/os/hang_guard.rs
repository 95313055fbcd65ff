//! Ends a test program that hangs, since `cargo test` has no timeout. Only in test programs, which include this file. It has one
//! unsafe attribute.
//!
//! Each test runs on a thread of its own. If no thread begins or ends for three minutes, only tests that hang are left, and the test
//! runner has named them by then. `PBCACHE_TEST_TIMEOUT=SECONDS` replaces the three minutes; 0 means never.
//!
//! Lives here: the limit for tests without child processes. Not here: that for the others (`watchdog` of `tests/support`).
#![allow(clippy::disallowed_methods)] // it must wait and read

use std::ffi::OsString;
use std::io::Write;
use std::time::{Duration, Instant};

/// The loader calls this before `main`: the test runner has no hook.
// SAFETY: the section holds pointers to C functions, and `start` needs nothing that `main` sets up.
#[unsafe(link_section = ".init_array")]
#[used]
static START: extern "C" fn() = start;

extern "C" fn start() {
    let seconds = std::env::var("PBCACHE_TEST_TIMEOUT").ok().and_then(|text| text.parse().ok()).unwrap_or(TIMEOUT_SECONDS);
    if seconds > 0 {
        std::thread::spawn(move || watch(Duration::from_secs(seconds)));
    }
}

fn watch(timeout: Duration) {
    let (mut known, mut changed_at) = (Vec::new(), Instant::now());
    while changed_at.elapsed() < timeout {
        std::thread::sleep(timeout / 18);
        let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        let threads: Vec<OsString> = tasks.map(|task| task.file_name()).collect();
        if threads != known {
            (known, changed_at) = (threads, Instant::now());
        }
    }
    // The test runner would capture the output of `eprintln!`.
    _ = writeln!(std::io::stderr(), "no test has ended for {timeout:?} (PBCACHE_TEST_TIMEOUT): all tests of this program stop");
    std::process::exit(101);
}

const TIMEOUT_SECONDS: u64 = 180;
