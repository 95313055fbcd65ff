//! Ends a test that hangs, since `cargo test` has no timeout. `PBCACHE_TEST_TIMEOUT=SECONDS` replaces the three minutes; 0 means never.
//!
//! The time runs from a thread's first process, port or address. At its end the thread's processes are killed, which wakes a test that
//! is blocked on them, and the test fails. A thread cannot be killed: if it still runs ten seconds later, the test program exits.
//!
//! Lives here: the limit on a whole test. Not here: the limits of single waits (`wait`).

use std::io::Write;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Thread, ThreadId};
use std::time::Duration;

struct Watched {
    pid: u32,
    owner: ThreadId,
    has_timed_out: bool,
}

static PROCESSES: Mutex<Vec<Watched>> = Mutex::new(Vec::new());

thread_local! {
    /// The end of the thread closes this channel, which dismisses its watchdog.
    static ALIVE: Option<Sender<()>> = start();
}

/// Starts the calling thread's time, unless it runs already.
pub fn arm() {
    ALIVE.with(|_| ());
}

pub(crate) fn register(pid: u32) {
    arm();
    PROCESSES.lock().unwrap().push(Watched { pid, owner: std::thread::current().id(), has_timed_out: false });
}

/// Forgets a process, and tells whether its test has timed out.
pub(crate) fn unregister(pid: u32) -> bool {
    let mut processes = PROCESSES.lock().unwrap();
    let index = processes.iter().position(|process| process.pid == pid);
    index.is_some_and(|index| processes.remove(index).has_timed_out)
}

fn start() -> Option<Sender<()>> {
    let seconds = std::env::var("PBCACHE_TEST_TIMEOUT").map_or(TIMEOUT_SECONDS, |text| text.parse().expect("seconds"));
    let test = std::thread::current();
    // A bench runs on the main thread, and may take long.
    if seconds == 0 || test.name() == Some("main") {
        return None;
    }
    let (sender, receiver) = channel();
    std::thread::spawn(move || watch(&test, &receiver, Duration::from_secs(seconds)));
    Some(sender)
}

fn watch(test: &Thread, alive: &Receiver<()>, timeout: Duration) {
    let outlasts = |time| alive.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
    if !outlasts(timeout) {
        return;
    }
    // The test runner would capture the output of `eprintln!`.
    let name = test.name().unwrap_or("a thread of a test");
    _ = writeln!(std::io::stderr(), "{name} has timed out after {timeout:?} (PBCACHE_TEST_TIMEOUT)");
    PROCESSES.lock().unwrap().iter_mut().filter(|process| process.owner == test.id()).for_each(kill);
    if outlasts(GRACE) {
        _ = writeln!(std::io::stderr(), "{name} does not end: all tests of this program stop");
        let mut processes = PROCESSES.lock().unwrap();
        processes.iter_mut().for_each(kill);
        std::process::exit(101);
    }
}

fn kill(process: &mut Watched) {
    process.has_timed_out = true;
    let (mut info, events) = (std::mem::MaybeUninit::zeroed(), libc::WEXITED | libc::WNOHANG | libc::WNOWAIT);
    // SAFETY: `info` lives across the call. `waitid` fails for a child that was reaped, whose id may be a stranger's by now.
    unsafe {
        if libc::waitid(libc::P_PID, process.pid, info.as_mut_ptr(), events) == 0 {
            libc::kill(process.pid as i32, libc::SIGKILL);
        }
    }
}

const TIMEOUT_SECONDS: u64 = 180;
const GRACE: Duration = Duration::from_secs(10);
